//! Batch files, waiting tasks, child batches, and the repair of a batch.

use serde_json::json;

use crate::process::eventually;
use crate::task::MemoryServer;
use crate::vocabulary::words;

/// Claims a task of `queue`, and returns the arguments that name its lease.
fn claim(server: &MemoryServer, queue: &str) -> String {
    let claimed = server.line(&format!("task claim {queue} --wait 30s --field id,leaseToken"));
    words(&claimed).join(" --lease-token=")
}

fn await_state(server: &MemoryServer, batch: &str, state: &str) {
    eventually("the batch ends", || (server.json(&["batch", "get", batch])["state"] == state).then_some(()));
}

/// Goal: people see a waiting task, and scripts only on request. Its reference stays valid after a skip has started it.
#[test]
fn a_waiting_task_is_found_and_its_batch_repaired() {
    let server = MemoryServer::start(&[]);
    let tasks = json!({"tasks": [
        {"name": "a", "command": "first", "payload": 1},
        {"name": "b", "command": "last", "payload": {"order": 777_123}, "dependsOn": ["a"]},
    ]});
    let id = server.line(&format!("batch create {tasks} --field id"));
    let (id, search) = (id.trim(), "task list --payload-contains 777123");
    let reference = format!("{id}.1");
    assert_eq!(server.run(&["batch", "get", id, "--field", "heldBy"]).output.trim(), "");
    assert!(server.line(search).contains(&reference));
    assert_eq!(server.line(&format!("{search} --field id")).trim(), "");
    assert_eq!(server.line(&format!("{search} --waiting --field id")).trim(), reference);
    let shown = words(&server.line(&format!("task get {reference}"))).join(" ");
    assert!(shown.ends_with(&format!("name b waitsFor {id}.0")) && !shown.contains("warning"), "{shown}");
    let refused = server.run(&["task", "cancel", &reference]);
    assert!(refused.status == Some(10) && refused.output.contains("codeq batch skip"), "{refused:?}");

    for (error, repair) in [("once", format!("batch rerun {id} a")), ("twice", format!("batch skip {id} 0"))] {
        server.line(&format!("task fail {} --error {error}", claim(&server, "first")));
        await_state(&server, id, "FAILED");
        let failed = server.line(&format!("batch tasks {id} --state failed"));
        assert!(words(&failed).ends_with(&["first", "-", error]), "{failed}");
        assert!(server.line(&format!("batch results {id}")).contains(&format!("error: {error}")));
        server.line(&repair);
    }
    let printed = server.worker("last", &["--tasks", "1"], "cat \"$CODEQ_TASK_DEPENDS_ON_FILE\" >&2").end().output;
    assert!(printed.contains(r#""skipped":true"#), "{printed}");
    assert!(server.line(&format!("task history {reference}")).contains("completed"));
    assert_eq!(server.run(&["batch", "results", id, "--field", "result"]).status, Some(1));
    server.stop();
}

/// Goal: a second attempt adds only its new task. A child batch has a result, and is in no table of batches by default.
#[test]
fn children_are_added_once_and_have_results() {
    let server = MemoryServer::start(&[]);
    let id = server.line(r#"batch create {"tasks":[{"queue":"root","payload":1}]} --field id"#);
    let id = id.trim();
    for count in [2, 3] {
        let lease = claim(&server, "root");
        let tasks: Vec<_> = (0..count).map(|row| json!({"queue": "rows", "payload": row})).collect();
        let active = server.line(&format!("task spawn {lease} {} --field counts.active", json!({"tasks": tasks})));
        assert_eq!(active.trim(), (count + 1).to_string());
        server.line(&format!("task abandon {lease}"));
    }
    let batch = json!({"batch": {"tasks": [{"queue": "sum", "payload": 1, "dependsOnAll": true}]}});
    let child = server.line(&format!("task spawn {} {batch} --field id", claim(&server, "root")));
    server.line(&format!("task complete {} {}", claim(&server, "sum"), json!({"n": 7})));
    let results = format!("batch results {id} --include children --field result.n");
    eventually("the child batch ends", || (server.line(&results).trim() == "7").then_some(()));
    for (options, has_child) in [("", false), ("--children", true), ("-o json", true), ("--outermost -o json", false)] {
        assert_eq!(server.line(&format!("batch list {options}")).contains(child.trim()), has_child, "{options}");
    }
    server.stop();
}

#[test]
fn mistakes_in_files_are_named() {
    let server = MemoryServer::start(&[]);
    server.create("resize", "1", &[]);
    let file = tempfile::NamedTempFile::new().unwrap();
    let tasks = ["resise", "mail"].map(|queue| json!({"queue": queue, "payload": 1}));
    std::fs::write(file.path(), json!({"open": true, "tasks": tasks}).to_string()).unwrap();
    let created = server.run(&["batch", "create", file.path().to_str().unwrap()]).output;
    assert!(created.contains("did you mean resize?") && created.contains("2 active"), "{created}");

    let id = words(&created).into_iter().find(|word| word.starts_with("bat-")).unwrap();
    let lines = "{\"queue\":\"mail\",\"payload\":1}\n\n".repeat(3) + "{\"command\":7}\n";
    let refused = server.with_input(&["batch", "add", id, "--lines", "--part-size", "2"], lines);
    let message = String::from_utf8_lossy(&refused.stderr);
    assert!(message.contains("error: line 7: ") && !message.contains("line 1"), "{message}");
    server.stop();
}
