//! Files that `codeq export` of a release has written. Today's `codeq import` creates everything in them.
//!
//! The name of each file in `testdata/exports/` has the version and the option of the export. The file of 0.4.0 has no
//! counts. Up to 0.5.0, policies come before schedules.

use serde_json::{Value, json};

use crate::backup::{TASKS, ask, shown};
use crate::released::{keep_released, list};
use crate::task::MemoryServer;

/// The tenant for the files that name none.
const TENANT: &str = "moved";

/// Goal: a file of one tenant arrives whole in the tenant of the command.
#[test]
fn an_export_of_one_tenant_is_imported() {
    for name in ["0.4.0", "0.5.0", "0.6.0", "0.6.0-dead-letters"] {
        check_import(name, &["--tenant", TENANT]);
    }
}

/// Goal: a file of all tenants arrives whole, each part in its tenant.
#[test]
fn an_export_of_all_tenants_is_imported() {
    check_import("0.6.0-all-tenants", &[]);
}

/// Imports a file into a new server, and finds each of its lines there.
fn check_import(name: &str, options: &[&str]) {
    let text = std::fs::read_to_string(format!("testdata/exports/{name}.jsonl")).expect("the file exists");
    // The import records its position beside the file.
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("export.jsonl");
    std::fs::write(&file, &text).expect("the file can be copied");
    let server = MemoryServer::start(&["--shards", "3"]);
    let end = server.run(&[&["import", &shown(&file)], options].concat());
    assert_eq!(end.status, Some(0), "{name}: {}", end.output);

    let addr = server.url().trim_start_matches("http://");
    let mut tenant = TENANT.to_owned();
    for line in text.lines() {
        let line: Value = serde_json::from_str(line).expect("it is JSON");
        match field(&line, "type") {
            "begin" | "end" => {}
            "tenant" => field(&line, "name").clone_into(&mut tenant),
            _ => {
                let (mut found, expected) = arrived(addr, &tenant, &line);
                keep_released(&mut found, &expected);
                assert_eq!(found, expected, "{name}: {line}");
            }
        }
    }
}

/// Returns what the server has for a line, and the fields that the line demands of it.
fn arrived(addr: &str, tenant: &str, line: &Value) -> (Value, Value) {
    let get = |path: String| ask(addr, &format!("/v1/codeq/{path}"), None).json();
    let of_queue = |route: &str, rest: &str| get(format!("{route}/{}{rest}?tenant={tenant}", field(line, "queue")));
    match field(line, "type") {
        "task" | "deadLetter" => task(addr, tenant, line),
        "pause" => (of_queue("queues", ""), json!({"paused": true, "pauseReason": line["reason"]})),
        "policy" => (of_queue("admin/topics", "")["policy"].take(), line["policy"].clone()),
        "schedule" => (of_queue("schedules", &format!("/{}", field(line, "name"))), schedule(line)),
        "limits" => {
            let route = match field(line, "kind") {
                "running" => "",
                "quota" => "/quota",
                _ => "/storage",
            };
            (get(format!("tenants/{}{route}", field(line, "tenant"))), line["values"].clone())
        }
        other => panic!("the test does not know lines of type {other}"),
    }
}

/// Like [`arrived`], for a task or a dead letter.
fn task(addr: &str, tenant: &str, line: &Value) -> (Value, Value) {
    let path = format!("{TASKS}?tenant={tenant}&command={}", field(line, "queue"));
    let mut tasks = list(addr, &format!("{path}&include=payload&order=created&consistency=linearizable&"), "tasks");
    tasks.retain(|task| task["idempotencyKey"] == line["options"]["idempotencyKey"]);
    let [mut found] = <[Value; 1]>::try_from(tasks).unwrap_or_else(|tasks| panic!("{line} has become {tasks:?}"));
    found["isDead"] = json!(found["state"] == "DEAD");
    let mut expected = json!({"payload": embedded(line, "payload"), "isDead": line["type"] == "deadLetter"});
    for (name, value) in ["options", "failure"].into_iter().filter_map(|part| line[part].as_object()).flatten() {
        let is_retry = name == "error" && line["type"] == "task";
        expected[if is_retry { "lastError" } else { name }] = value.clone();
    }
    if let Some(trace) = line["headers"].get("traceparent") {
        expected["traceParent"] = trace.clone();
    }
    (found, expected)
}

/// Returns the fields of an imported schedule.
fn schedule(line: &Value) -> Value {
    let mut expected = line["rule"].clone();
    (expected["paused"], expected["task"]) = (line["paused"].clone(), embedded(line, "task"));
    // A daily interval that counts from 1970 keeps its times: it starts at the next midnight.
    if expected["intervalSeconds"] == 86_400 && line["countsFromStart"] != true {
        expected["startAt"] = json!("2100-01-02T00:00:00.000Z");
    }
    expected
}

fn field<'a>(line: &'a Value, name: &str) -> &'a str {
    line[name].as_str().unwrap_or_else(|| panic!("{line} lacks {name}"))
}

/// Returns a JSON value that the line contains as a string.
fn embedded(line: &Value, name: &str) -> Value {
    serde_json::from_str(field(line, name)).expect("it is JSON")
}
