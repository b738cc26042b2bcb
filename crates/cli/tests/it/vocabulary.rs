//! The words of the command line: synonyms, help, text output, and warnings about mistyped queues.

use serde_json::json;

use crate::process::run;
use crate::task::MemoryServer;

/// Goal: each synonym of a command or option has the output of the documented name, and no help shows it.
#[test]
fn synonyms_work() {
    let server = MemoryServer::start(&[]);
    server.line("queue policy set mail --max-attempts 1");
    let task = server.create("mail", "1", &[]);
    server.line("task claim mail");
    server.line(&format!("task nack {task}"));
    server.line("schedule set mail nightly --cron @yearly");
    let batch = server.line(r#"batch create {"tasks":[{"command":"sms","payload":1}]} --field id"#);
    let operation = server.line("dlq redrive --dry-run --field id");
    for (synonym, name, arguments) in [
        ("batch show", "batch get", batch.as_str()),
        ("schedule show", "schedule get", "mail nightly"),
        ("operation show", "operation get", &operation),
        ("members", "member list", "--field id,name"),
        ("dlq list --queue", "dlq list", "mail --field id"),
        ("task list --queue", "task list", "mail --field id"),
        ("schedule list --queue", "schedule list", "mail --field name"),
    ] {
        let [found, expected] = [synonym, name].map(|command| server.line(&format!("{command} {arguments}")));
        assert!(found == expected && !found.is_empty(), "{synonym}: {found}\n{name}: {expected}");
    }
    for (command, synonym) in [("--help", "members"), ("batch --help", "show")] {
        let help = run(&words(command), &[]).output;
        assert!(!help.lines().any(|line| line.trim_start().starts_with(synonym)), "{help}");
    }
    server.stop();
}

#[test]
fn a_word_of_the_api_is_refused_with_the_name_to_use() {
    for (command, name) in [
        ("topic list", "codeq queue policy"),
        ("queue stats mail", "codeq queue get"),
        ("dlq list --topic=lost", "--dead-letter-label"),
        ("queue policy set mail --dead-letter-topic lost", "--dead-letter-label"),
        ("schedule set mail often --every 1h --counts-from-start false", "--start-at"),
    ] {
        let refused = run(&words(&format!("{command} --endpoints unix:absent.sock")), &[]);
        let has_tip = refused.output.lines().any(|line| line.contains("tip:") && line.contains(name));
        assert!(refused.status == Some(2) && has_tip, "{command}: {refused:?}");
    }
}

#[test]
fn help_has_headings() {
    let help = run(&["--help"], &[]).output;
    assert!(help.contains("Tasks and queues:\n  task ") && help.contains("Exit status:"), "{help}");
    let help = run(&["help", "task"], &[]).output;
    assert!(help.contains("Usage: codeq task") && help.contains("Act as a worker:\n  claim "), "{help}");
    let refused = run(&["task", "delete", "70001"], &[]);
    assert!(refused.status == Some(2) && refused.output.contains("codeq task cancel"), "{refused:?}");
}

/// Goal: text has `queue` and `state`, where JSON keeps codeQ's fields.
#[test]
fn text_has_no_legacy_fields() {
    let server = MemoryServer::start(&[]);
    let policy = server.line("queue policy set mail --max-attempts 1 --lease 1m");
    assert_eq!(words(&policy)[..6], ["queue", "mail", "lease", "60s", "max-attempts", "1"]);
    let id = server.create("mail", "1", &[]);
    server.line("task claim mail");
    assert_eq!(words(&server.line(&format!("task nack {id}")))[..2], ["state", "DEAD"]);
    let task = server.line(&format!("task get {id}"));
    assert_eq!(words(&task)[2..6], ["queue", "mail", "state", "DEAD"]);
    let result = server.run(&["task", "watch", &id]).output;
    assert_eq!(words(&result)[2..4], ["state", "DEAD"]);
    for text in [policy, task, result, server.line("queue get mail")] {
        let legacy = ["command", "status", "lastKnownLocation", "resultKey", "topicName", "dlq", "inProgress"];
        assert!(!words(&text).iter().any(|word| legacy.contains(word)), "{text}");
    }
    let task = server.json(&["task", "get", &id]);
    assert_eq!([&task["command"], &task["status"], &task["lastKnownLocation"]], ["mail", "FAILED", "DLQ_SET"]);
    server.stop();
}

pub(crate) fn words(text: &str) -> Vec<&str> {
    text.split_whitespace().collect()
}

/// Goal: a command that expects a queue warns if there is none. One that creates queues warns only about a near miss.
#[test]
fn a_mistyped_queue_gets_a_warning() {
    let server = MemoryServer::start(&[]);
    server.create("mail.send", "1", &[]);
    let warning = "warning: queue mail.sned has never had a task; did you mean mail.send?";
    for command in ["queue get", "task list", "dlq redrive --queue", "queue purge --yes", "queue resume", "queue pause"]
    {
        assert!(server.line(&format!("{command} mail.sned")).contains(warning), "{command}");
        assert!(!server.line(&format!("{command} mail.send")).contains("warning"), "{command}");
    }
    assert!(server.line("dlq list other").contains("queue other has never had a task; check its name"));
    let warning = "warning: queue mail.sendd is new; did you mean mail.send?";
    assert!(server.line("task create mail.sendd 1").contains(warning));
    for command in ["task create mail.sendd 2", "task create sms 1", "queue policy set print --max-pending 9"] {
        assert!(!server.line(command).contains("warning"), "{command}");
    }
    server.stop();
}

/// Goal: a rate needs no burst, the list shows it, and the error of its removal names the missing option.
#[test]
fn a_rate_is_set_listed_and_removed() {
    let server = MemoryServer::start(&[]);
    server.line("queue policy set sms --claims-per-minute 600 --claim-interval-per-key 10m --max-in-flight-per-key 3");
    let limits = || server.json(&["queue", "policy", "get", "sms"])["policy"]["limits"].clone();
    assert_eq!([&limits()["claimBurst"], &limits()["claimBurstPerKey"]], [10, 1]);
    let listed = server.line("queue policy list");
    assert_eq!(words(listed.lines().nth(1).unwrap())[..6], ["sms", "1", "-", "600/min", "3", "1/600s"]);
    for suffix in ["", "-per-key"] {
        let command = format!("queue policy set sms --claim-interval{suffix} none");
        let (refused, missing) = (server.run(&words(&command)), format!("--claim-burst{suffix} none"));
        assert!(refused.status == Some(1) && refused.output.contains(&missing), "{refused:?}");
        server.line(&format!("{command} {missing}"));
    }
    assert_eq!(limits(), json!({"maxInFlightPerKey": 3}));
    server.stop();
}

#[test]
fn filters_accept_dates_and_durations() {
    let server = MemoryServer::start(&[]);
    let id = server.create("mail", "1", &["--delay", "5h"]);
    for filter in ["--created-after 1h", "--created-after 2001-12-26", "--run-after 4h --run-before 6h"] {
        assert_eq!(server.line(&format!("task list {filter} --field id")).trim(), id, "{filter}");
    }
    assert_eq!(server.line("task list --created-before 1h --field id").trim(), "");
    server.stop();
}
