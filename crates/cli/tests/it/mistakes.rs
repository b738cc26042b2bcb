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

/// Goal: `--profile staging` deletes nothing at the server of the environment, and other commands say where they act.
#[test]
fn a_profile_that_the_environment_overrides_deletes_nothing() {
    let [production, staging] = [(); 2].map(|()| MemoryServer::start(&[]));
    let folder = tempfile::tempdir().unwrap();
    let profiles =
        format!("[staging]\nendpoints = ['{}']\n[same]\nendpoints = ['{}/']\n", staging.url(), production.url());
    std::fs::write(folder.path().join("profiles.toml"), profiles).unwrap();
    let environment = [("CODEQ_ENDPOINTS", production.url()), ("CODEQ_CONFIG_DIR", folder.path().to_str().unwrap())];
    let with_both = |line: &str| run(&Vec::from_iter(line.split(' ')), &environment);

    let created = with_both("task create mail 1 --profile staging");
    assert!(created.status == Some(0) && created.output.contains("warning: CODEQ_ENDPOINTS"), "{created:?}");
    for line in ["queue purge mail --yes", "task cancel-many mail", "queue delete mail --yes", "schedule delete mail x"]
    {
        let stopped = with_both(&format!("{line} --profile staging"));
        assert!(stopped.status == Some(2) && stopped.output.contains("overrides the servers"), "{line}: {stopped:?}");
    }
    assert_eq!(said(&production, "queue get mail --field ready"), "1");
    let by_variable =
        run(&["queue", "purge", "mail", "--yes"], &[&environment[..], &[("CODEQ_PROFILE", "staging")]].concat());
    assert!(
        by_variable.status == Some(0) && by_variable.output.contains("warning: CODEQ_ENDPOINTS"),
        "{by_variable:?}"
    );
    for choice in ["--profile same", &format!("--profile staging --endpoints {}", production.url())] {
        let purged = with_both(&format!("queue purge mail --yes {choice}"));
        assert!(purged.status == Some(0) && !purged.output.contains("overrides"), "{choice}: {purged:?}");
    }
    production.stop();
    staging.stop();
}

/// Goal: `--profile staging` does not silently use the token of another tenant from the environment.
#[test]
fn a_token_that_the_environment_overrides_gets_a_warning() {
    let server = MemoryServer::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let token_file = folder.path().join("token");
    std::fs::write(&token_file, "own\n").unwrap();
    let profile = format!("[staging]\nendpoints = ['{}']\ntoken-file = '{}'\n", server.url(), token_file.display());
    std::fs::write(folder.path().join("profiles.toml"), profile).unwrap();
    let with = |variable, token, line: &str| {
        let line = format!("{line} --profile staging");
        let environment = [(variable, token), ("CODEQ_CONFIG_DIR", folder.path().to_str().unwrap())];
        run(&Vec::from_iter(line.split(' ')), &environment)
    };
    let purge = "queue purge mail --yes";
    for variable in ["CODEQ_TOKEN", "CODEQ_PRODUCER_TOKEN", "CODEQ_TOKEN_FILE"] {
        let warned = with(variable, "other", purge);
        assert!(warned.output.contains(&format!("warning: {variable} overrides the token")), "{warned:?}");
    }
    for (token, line) in [("own", purge), ("other", &format!("{purge} --token-file {}", token_file.display()))] {
        let purged = with("CODEQ_TOKEN", token, line);
        assert!(purged.status != Some(2) && !purged.output.contains("overrides"), "{purged:?}");
    }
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
