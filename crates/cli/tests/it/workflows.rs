//! `codeq batch`, the commands by which a program extends its batch and resumes, and slow rates.

use serde_json::json;

use crate::task::MemoryServer;

/// Goal: a program that fails once after a step and after it has added a task repeats neither. The commands show the
/// batch and its results.
#[test]
fn a_program_extends_its_batch_and_resumes() {
    let server = MemoryServer::start(&["--queue-backoff-policy", "fixed", "--queue-backoff-base", "1ms"]);
    let batch = server.json(&["batch", "create", r#"{"name": "import", "open": true}"#]);
    let id = batch["batchId"].as_str().unwrap();
    let wrong = server.with_input(&["batch", "add", id, "--lines"], "{\"command\": \"root\", \"payload\": 1}\n{\n");
    assert!(String::from_utf8_lossy(&wrong.stderr).contains("line 2: invalid JSON"), "{wrong:?}");
    let wrong = server.run(&["batch", "add", id, r#"{"tasks": [{"command": "a", "payload": 1, "runAt": "soon"}]}"#]);
    assert!(wrong.output.contains("tasks[0].runAt: ") && !wrong.output.contains("--run-at"), "{wrong:?}");
    let added =
        server.with_input(&["batch", "add", id, "--lines"], "\u{feff}{\"command\": \"root\", \"payload\": 1}\r\n\r\n");
    assert!(added.status.success(), "{added:?}");
    server.json(&["batch", "seal", id]);

    let line = r#"first=$(codeq task step --name first -- echo $CODEQ_TASK_ATTEMPT) &&
        echo '{"tasks": [{"command": "leaf", "payload": 2}]}' | codeq task spawn >&2 &&
        codeq task step --name second -- test $CODEQ_TASK_ATTEMPT = 2 &&
        echo "{\"first\": $first}""#;
    let end = server
        .worker("root", &["--tasks", "2"], &line.replace("codeq ", concat!(env!("CARGO_BIN_EXE_codeq"), " ")))
        .end();
    assert!(end.output.contains("1 completed, 0 failed, 0 dead, 0 cancelled, 1 to be retried"), "{end:?}");
    assert_eq!(server.json(&["batch", "results", id])["result"], json!({"first": 1}));
    let listed = server.run(&["batch", "list", "--state", "running", "--search", "IMP"]);
    assert!(listed.output.contains(id) && listed.output.contains(" 1/2 "), "{listed:?}");

    server.worker("leaf", &["--tasks", "1"], "exit 65").end();
    assert_eq!(server.json(&["task", "list", "--batch", id, "--state", "FAILED"])["command"], "leaf");
    assert_eq!(server.json(&["batch", "redrive", id])["changed"], 1);
    server.stop();
}

/// Goal: an export does not drop the saved state of a task in silence.
#[test]
fn an_export_refuses_saved_state() {
    let server = MemoryServer::start(&[]);
    let id = server.create("long", "1", &[]);
    server.json(&["task", "claim", "long"]);
    server.json(&["task", "save", &id, r#"{"line": 5}"#]);
    server.json(&["task", "abandon", &id]);
    assert_eq!(server.json(&["task", "get", &id])["savedState"], json!({"line": 5}));
    let folder = tempfile::tempdir().unwrap();
    let refused = server.run(&["export", &folder.path().join("tasks").display().to_string()]);
    assert!(refused.status == Some(1) && refused.output.contains("has saved state"), "{refused:?}");
    server.stop();
}

/// Goal: an interval and a number per minute replace each other, for a queue and for a tenant. Another change keeps the
/// interval.
#[test]
fn a_rate_can_be_slower_than_one_a_minute() {
    let server = MemoryServer::start(&[]);
    let limits = |options: &[&str]| {
        server.json(&[&["queue", "policy", "set", "mail"], options].concat())["policy"]["limits"].clone()
    };
    limits(&["--claims-per-minute", "5", "--claim-burst", "1"]);
    limits(&["--claim-interval", "2h"]);
    assert_eq!(
        limits(&["--max-in-flight", "3"]),
        json!({"maxInFlight": 3, "claimIntervalSeconds": 7_200, "claimBurst": 1})
    );
    for _ in 0..2 {
        server.create("mail", "1", &[]);
    }
    assert_eq!([0, 1].map(|_| server.run(&["task", "claim", "mail"]).status), [Some(0), Some(10)]);
    assert_eq!(limits(&["--claim-interval", "none", "--claim-burst", "none"]), json!({"maxInFlight": 3}));
    server.json(&["tenant", "set", "acme", "--claim-interval", "10m", "--claim-burst", "2"]);
    assert_eq!(server.json(&["tenant", "get", "acme"]), json!({"claimIntervalSeconds": 600, "claimBurst": 2}));
    server.stop();
}

/// Goal: with its key, a list that a limit has interrupted continues, and adds no task twice. All results are
/// listed, not only a first page.
#[test]
fn a_key_continues_an_interrupted_list() {
    let server = MemoryServer::start(&[]);
    let create = ["batch", "create", r#"{"open": true}"#, "--idempotency-key", "import"];
    let batch = server.json(&create);
    let id = batch["batchId"].as_str().unwrap();
    assert_eq!(server.json(&create)["batchId"], id);
    server.json(&["queue", "policy", "set", "rows", "--max-payload-bytes", "2000"]);
    let line = |bytes| format!("{}\n", json!({"command": "rows", "payload": "x".repeat(bytes)}));
    let lines = [line(1).repeat(59), line(3_000)].concat();
    let add = ["batch", "add", id, "--lines", "--part-size", "20", "--idempotency-key", "rows"];
    let full = server.with_input(&add, lines.as_str());
    assert!(String::from_utf8_lossy(&full.stderr).contains("before line 41 "), "{full:?}");
    server.json(&["queue", "policy", "set", "rows", "--max-payload-bytes", "4000"]);
    assert!(server.with_input(&add, lines.as_str()).status.success());
    assert_eq!(server.json(&["batch", "cancel", id])["counts"]["cancelled"], 60);
    assert_eq!(server.run(&["batch", "results", id, "--field", "state"]).output.matches("CANCELLED").count(), 60);
    server.stop();
}

/// Goal: a step whose output could not be saved does not run.
#[test]
fn a_step_needs_a_lease_and_a_valid_name() {
    let server = MemoryServer::start(&[]);
    let id = server.create("long", "1", &[]);
    let folder = tempfile::tempdir().unwrap();
    let mark = folder.path().join("mark");
    let step = |name| server.run(&["task", "step", &id, "--name", name, "--", "touch", mark.to_str().unwrap()]).status;
    assert_ne!(step("first"), Some(0));
    server.json(&["task", "claim", "long"]);
    assert_eq!(step(""), Some(2));
    assert!(!mark.exists());
    assert_eq!(step("first"), Some(0));
    assert!(mark.exists());
    server.stop();
}

/// Goal: a second step with the same name fails, also if the first one was saved by an earlier attempt. A step that has
/// failed can be tried again, and a redrive can clear the steps.
#[test]
fn a_step_with_another_command_is_an_error() {
    let server = MemoryServer::start(&[]);
    let id = server.line("task create long 1 --field id");
    let id = id.trim();
    for (word, printed, redrive) in [
        ("one", "one", "dlq redrive --state failed".to_owned()),
        ("two", "one", "task retry-many long --saved-state clear".to_owned()),
        ("three", "three", format!("task redrive {id} --payload 2")),
        ("four", "four", format!("task redrive {id}")),
    ] {
        let token = server.line("task claim long --field leaseToken");
        let lease = format!("{id} --lease-token={}", token.trim());
        let step = |program: &str| {
            server.run(&format!("task step {lease} --name page -- {program}").split(' ').collect::<Vec<_>>())
        };
        if word == printed {
            assert_eq!(step("false").status, Some(1));
        }
        assert_eq!(step(&format!("echo {word}")).output.trim(), printed);
        let same = step(&format!("echo {word}"));
        assert!(same.status == Some(0) && same.output.contains("warning: this attempt has passed"), "{same:?}");
        assert!(same.output.lines().any(|line| line == printed), "{same:?}");
        let again = step("echo again");
        assert!(again.status == Some(1) && again.output.contains("already has a step"), "{again:?}");
        server.line(&format!("task fail {lease} --error no"));
        server.line(&redrive);
    }
    server.stop();
}
