//! Command lines that probably do not mean what their author thinks.

use crate::process::{End, run};
use crate::task::MemoryServer;

fn at(server: &MemoryServer, line: &str) -> End {
    run(&Vec::from_iter(line.split(' ')), &[("CODEQ_ENDPOINTS", server.url())])
}

/// Returns all output of a command that succeeds.
#[track_caller]
fn said(server: &MemoryServer, line: &str) -> String {
    let end = at(server, line);
    assert_eq!(end.status, Some(0), "{line}: {end:?}");
    end.output.trim_end().to_owned()
}

/// Goal: a named profile decides the server, or the command is refused. It never acts at that of the environment.
#[test]
fn variables_do_not_override_a_named_profile() {
    let [production, staging] = [(); 2].map(|()| MemoryServer::start(&[]));
    let folder = tempfile::tempdir().unwrap();
    let profiles = format!("[staging]\nendpoints = ['{}']\n[nowhere]\n", staging.url());
    std::fs::write(folder.path().join("profiles.toml"), profiles).unwrap();
    let environment = [("CODEQ_ENDPOINTS", production.url()), ("CODEQ_CONFIG_DIR", folder.path().to_str().unwrap())];
    let with =
        |line: &str, more: &[(&str, &str)]| run(&Vec::from_iter(line.split(' ')), &[&environment[..], more].concat());
    let ready = || [&production, &staging].map(|server| said(server, "queue get mail --field ready"));

    said(&production, "task create mail 1");
    assert_eq!(with("task create mail 1 --profile staging", &[]).status, Some(0));
    assert_eq!(ready(), ["1", "1"]);
    assert_eq!(with("queue purge mail --yes --profile staging", &[("CODEQ_PROFILE", "nowhere")]).status, Some(0));
    for (line, more, reason) in [
        ("", &[("CODEQ_PROFILE", "staging")][..], "both CODEQ_PROFILE and CODEQ_ENDPOINTS are set"),
        (" --profile nowhere", &[], "the profile nowhere has no endpoints"),
        (" --profile=", &[], "is empty"),
    ] {
        let refused = with(&format!("queue purge mail --yes{line}"), more);
        assert!(refused.status != Some(0) && refused.output.contains(reason), "{refused:?}");
    }
    assert_eq!(ready(), ["1", "0"]);
    let by_flag = format!("queue purge mail --yes --endpoints {}", production.url());
    assert_eq!(with(&by_flag, &[("CODEQ_PROFILE", "staging")]).status, Some(0));
    assert_eq!(ready(), ["0", "0"]);
    production.stop();
    staging.stop();
}

/// Goal: the refusal of a purge with a lost condition names the flag.
#[test]
fn a_purge_without_a_condition_names_the_flag() {
    let server = MemoryServer::start(&[]);
    for (line, reason) in [
        ("dlq purge --yes", "name a queue, or add --all"),
        ("dlq purge mail --idempotency-key= --yes", "--idempotency-key has no value"),
        ("dlq purge --all --error-contains timeout --yes", "--all selects every dead letter"),
    ] {
        let refused = at(&server, line);
        assert!(refused.status != Some(0) && refused.output.contains(reason), "{line}: {refused:?}");
    }
    let scope = "dead letters of all queues in the tenant default";
    // The order between standard output and standard error is open.
    let output = said(&server, "dlq purge --all --yes --field state");
    assert!(output.contains("SUCCEEDED") && output.matches(scope).count() == 2, "{output}");
    server.stop();
}

/// Goal: `edit` keeps what it does not name, to the last digit. `set` replaces everything, and says what is lost.
#[test]
fn a_schedule_loses_nothing_in_silence() {
    let server = MemoryServer::start(&[]);
    let options = "--time-zone Europe/Berlin --overlap skip --label a:1 --backoff-base 2s --priority 3";
    assert!(
        !said(&server, &format!("schedule set report n 12345678901234567890123 --cron @daily {options}"))
            .contains("warn")
    );
    assert!(said(&server, "schedule get report n").contains("12345678901234567890123"));
    let fields = "--field timeZone,overlap,task.payload,task.labels,task.retry,task.priority";
    assert_eq!(
        said(&server, &format!("schedule edit report n --every 1h --label b:2 --backoff-max 9s {fields}")),
        "Europe/Berlin\tskip\t12345678901234567890123\t{\"a\":\"1\",\"b\":\"2\"}\t\
         {\"baseSeconds\":2,\"maxSeconds\":9}\t3"
    );
    assert_eq!(said(&server, "schedule edit report n 7 --field intervalSeconds,task.payload"), "3600\t7");
    let replaced = said(&server, "schedule set report n --cron @weekly --priority 4");
    assert!(replaced.contains("lost its former overlap, timeZone, labels, payload, retry;"), "{replaced}");
    assert!(!said(&server, "schedule set report n --cron @daily --priority 4").contains("warning"));
    assert_eq!(at(&server, "schedule edit report unknown --cron @daily").status, Some(10));
    assert_eq!(at(&server, "schedule set report n").status, Some(2));

    let tokyo = said(&server, "schedule set report t --cron @daily --time-zone Asia/Tokyo --start-at 2100-02-01");
    assert!(tokyo.contains("for Asia/Tokyo, write 2100-02-01T00:00:00+09:00"), "{tokyo}");
    server.stop();
}

#[test]
fn a_wrong_guess_leads_to_the_right_command_or_url() {
    assert!(run(&["start"], &[]).output.contains("codeq dev starts a server"));
    let server = MemoryServer::start(&[]);
    let listed = at(&server, &format!("task list --endpoints {}/ui/queues", server.url()));
    let advice = format!("the server is {}\n", server.url());
    assert!(listed.status == Some(1) && listed.output.contains(&advice), "{listed:?}");
    server.stop();
}
