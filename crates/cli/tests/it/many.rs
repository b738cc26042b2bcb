//! Queues, dead tasks and bulk operations on the command line.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::process::{Codeq, request};
use crate::task::MemoryServer;

/// The first column, without the header.
fn first_cells(output: &str) -> Vec<&str> {
    output.lines().skip(1).filter_map(|line| line.split_whitespace().next()).collect()
}

/// Creates `count` dead tasks in a queue.
fn dead(server: &MemoryServer, queue: &str, count: usize) -> Vec<String> {
    let die = |number: usize| {
        let id = server.create(queue, &number.to_string(), &["--max-attempts", "1"]);
        let task = server.json(&["task", "claim", queue]);
        let token = task["leaseToken"].as_str().expect("it has a token").to_owned();
        let reason = format!("timeout after {number} ms\u{1b}[2J");
        assert_eq!(server.run(&["task", "nack", &id, "--lease-token", &token, "--reason", &reason]).status, Some(0));
        id
    };
    (0..count).map(die).collect()
}

/// Goal: workers cannot claim tasks from a paused queue, and the list shows the queue with its reason until it is
/// resumed.
#[test]
fn a_queue_is_paused_and_resumed() {
    let server = MemoryServer::start(&[]);
    server.create("mail", "1", &[]);
    let paused = server.json(&["queue", "pause", "mail", "--reason", "relay down", "--for", "1h"]);
    assert_eq!((&paused["paused"], &paused["pauseReason"]), (&true.into(), &"relay down".into()));
    assert_eq!(server.run(&["task", "claim", "mail"]).status, Some(10));
    let end = server.run(&["queue", "list", "--paused"]);
    assert!(end.output.contains("relay down"), "{end:?}");
    assert_eq!(server.json(&["queue", "resume", "mail"])["paused"], Value::Bool(false));
    assert_eq!(first_cells(&server.run(&["queue", "list", "--paused"]).output).len(), 0);
    assert_eq!(first_cells(&server.run(&["queue", "list", "--non-empty"]).output), ["mail"]);
    assert_eq!(server.run(&["task", "claim", "mail"]).status, Some(0));
    assert_eq!(server.run(&["queue", "pause", "no such name"]).status, Some(1));
    assert_eq!(server.run(&["queue", "pause", "mail", "--for", "40d"]).status, Some(1));
    server.stop();
}

/// Goal: a list includes the effects of earlier commands, even while the server indexes thousands of new tasks.
#[test]
fn a_list_shows_what_was_just_written() {
    let server = MemoryServer::start(&[]);
    let import = server.start_with_input(&["task", "create", "import", "--lines"], "1\n".repeat(5_000));
    for number in 0..15 {
        let queue = format!("own-{number}");
        let id = server.create(&queue, "1", &[]);
        let listed = server.run(&["task", "list", "--queue", &queue]);
        assert_eq!(first_cells(&listed.output), [id.as_str()], "{listed:?}");
        let queues = server.run(&["queue", "list", "--prefix", &queue]);
        assert_eq!(first_cells(&queues.output), [queue.as_str()], "{queues:?}");
    }
    assert!(import.join().expect("it ends").status.success());
    server.stop();
}

/// Goal: a list of the server includes changes older than half a second, for any number of new tasks.
#[test]
fn a_list_is_half_a_second_old_at_most() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let data = folder.path().join("data").display().to_string();
    // No checkpoint is due: only a list makes the server show what is new.
    let rare = ["--storage-checkpoint-interval", "10m", "--storage-checkpoint-log-bytes", "1GiB"];
    let (server, addr) = Codeq::serve(&data, &rare);
    let create = |payload: &str| {
        let task = format!(r#"{{"command":"mail","payload":{payload}}}"#);
        let batch = format!(r#"{{"tasks":[{}]}}"#, vec![task; 100].join(","));
        let answer = request(&addr, "/v1/codeq/tasks/batch", None, Some(&batch)).expect("it answers").json();
        answer["results"][0]["task"]["id"].as_str().unwrap_or_else(|| panic!("{answer}")).to_owned()
    };
    let (first, created) = (create("1"), Instant::now());
    while created.elapsed() < Duration::from_millis(600) {
        create("2");
    }
    let listed = request(&addr, &format!("/v1/codeq/tasks?ids={first}&wait=60s"), None, None).expect("it answers");
    assert_eq!(listed.json()["tasks"][0]["id"], first.as_str(), "{listed:?}");
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}

/// Goal: dead tasks are listed, grouped, redriven and deleted. Deletion requires confirmation.
#[test]
fn dead_letters_are_looked_through_redriven_and_purged() {
    let server = MemoryServer::start(&[]);
    let ids = dead(&server, "mail", 3);
    dead(&server, "sms", 2);
    let listed = server.run(&["dlq", "list", "--queue", "mail"]);
    assert_eq!(first_cells(&listed.output), ids.iter().rev().map(String::as_str).collect::<Vec<_>>(), "{listed:?}");
    assert!(listed.output.contains(r"ms\u{1b}[2J"), "no control character reaches a terminal: {listed:?}");
    let one = server.run(&["dlq", "list", "--limit", "1"]);
    assert!(one.output.contains("--limit"), "{one:?}");
    let groups = server.run(&["dlq", "groups"]);
    let fingerprints = first_cells(&groups.output);
    assert_eq!(fingerprints.len(), (1 + 3) + (1 + 2), "two groups with their variants: {groups:?}");
    let counted = server.json(&["dlq", "redrive", "--dry-run"]);
    assert_eq!((&counted["changed"], &counted["state"]), (&5.into(), &"SUCCEEDED".into()));
    let back = server.json(&["dlq", "redrive", "--fingerprint", fingerprints[0], "--priority", "9"]);
    assert_eq!(back["changed"], 3, "{back}");
    assert_eq!(server.state(&ids[0]), "READY");
    let refused = server.run(&["dlq", "purge"]);
    assert_eq!(refused.status, Some(1), "{refused:?}");
    assert!(refused.output.contains("add --yes to confirm"), "{refused:?}");
    let begun = server.json(&["dlq", "purge", "--all", "--yes", "--detach"]);
    let id = begun["operationId"].as_str().expect("it has an id");
    assert_eq!(server.json(&["operation", "get", id, "--wait"])["changed"], 2);
    assert_eq!(first_cells(&server.run(&["operation", "list"]).output).len(), 3);
    assert_eq!(server.run(&["operation", "stop", id]).status, Some(1), "it has ended");
    assert_eq!(server.run(&["operation", "get", "op-1"]).status, Some(10));
    server.stop();
}

/// Goal: tasks are filtered, edited, cancelled in bulk and purged.
#[test]
fn tasks_are_listed_edited_cancelled_and_purged() {
    let server = MemoryServer::start(&[]);
    let ids: Vec<String> = (0..3).map(|n| server.create("mail", &n.to_string(), &[])).collect();
    let other = server.create("sms", "1", &["--delay", "1h"]);
    let edited = server.json(&["task", "edit", &ids[0], "--priority", "9", "--payload", "[12345678901234567890123]"]);
    assert_eq!(edited["priority"], 9);
    let shown = server.run(&["task", "get", &ids[0], "-o", "json"]);
    assert!(shown.output.contains("[12345678901234567890123]"), "{shown:?}");
    assert_eq!(server.run(&["task", "edit", &ids[0]]).status, Some(1), "nothing is to be changed");
    let listed = server.run(&["task", "list", "--queue", "mail", "--state", "ready"]);
    assert_eq!(first_cells(&listed.output), ids.iter().rev().map(String::as_str).collect::<Vec<_>>(), "{listed:?}");
    assert_eq!(first_cells(&server.run(&["task", "list", "--state", "DELAYED"]).output), [other.as_str()]);
    let lines = server.run(&["task", "list", "--priority-is", "9", "-o", "json"]).output;
    let task: Value = serde_json::from_str(lines.trim()).expect("one task in a line");
    assert_eq!(task["id"], ids[0].as_str());
    assert_eq!(server.run(&["task", "cancel-many"]).status, Some(1), "all tasks of the tenant are too many");
    let cancelled = server.json(&["task", "cancel-many", "--queue", "mail", "--priority-is", "0", "--reason", "typo"]);
    assert_eq!(cancelled["changed"], 2);
    assert_eq!((server.state(&ids[1]), server.state(&ids[0])), ("CANCELLED".into(), "READY".into()));
    let refused = server.run(&["queue", "purge", "sms"]);
    assert_eq!(refused.status, Some(1), "{refused:?}");
    assert_eq!(server.json(&["queue", "purge", "sms", "--yes", "--state", "ready"])["changed"], 0);
    assert_eq!(server.json(&["queue", "purge", "sms", "--yes"])["changed"], 1);
    assert_eq!(server.run(&["task", "get", &other]).status, Some(10));
    server.stop();
}
