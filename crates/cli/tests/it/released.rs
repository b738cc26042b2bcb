//! Data that a released program has written. A later program opens it, and nothing is lost.
//!
//! `testdata/format-1.tar.gz` is the work of 0.1.0 (commit 23faf58), which was killed while it ran: a data directory of
//! two shards with entries behind the checkpoints, a backup that was saved before the last of them, and `expected.json`
//! with the answers of that program to [`read`]. The archive has tasks in every state, also edited and redriven ones,
//! their histories, idempotency keys, paused queues and stopped operations.
//!
//! `testdata/format-2.tar.gz` has the same parts, from 0.3.0 (commit 4039923). Its checkpoints and its log both have
//! policies, options of tasks, schedules, batches, callbacks, subscriptions and artifacts. `answers` in `expected.json`
//! has the responses about them, by path.
//!
//! `testdata/format-3.tar.gz` has the same parts, from 0.4.0 (commit 9188b32). Its checkpoints and its log both have
//! named and child batches, saved state, logs, errors with a type and a stack, producer sessions, quotas, slow rates
//! and schedules with a start and an end.
//!
//! `testdata/format-3-first.tar.gz` is from the first commit that wrote format 3, 802e01b. It has resident, dormant and
//! closed batches, stored results, and delays above the maximum of the backoff.
//!
//! `testdata/format-4.tar.gz` is from 0.5.0 (commit 0bc8750). Its checkpoints and its log both have spread queues,
//! reruns, children, owners of schedules, values and quotas of stored bytes. `reads` in `expected.json` has the path,
//! the body and the response of requests for values.
//!
//! `testdata/format-4-first.tar.gz` is from the first commit that wrote format 4, 95eac17. It has ended tasks whose
//! payloads have stayed in their table, and stored bytes with their quotas.
//!
//! `testdata/format-5-first.tar.gz` is from the first commit that wrote format 5, 73fc925. It has outages, digests, and
//! keys and slices with the times of their queues.
//!
//! `testdata/format-5.tar.gz` is from 0.6.0 (commit 0ccf4c99). Its checkpoints and its log both have the features of
//! the other archives, and also debounced, prefetched and resubmitted tasks, queues that are no longer spread, and
//! intervals with and without `countsFromStart`. `stopped` in `expected.json` has the tenant and the id of purges that
//! were stopped, without a filter or with a null condition. The search of a bulk operation writes a checkpoint without
//! syncing it. The archive has the last synced checkpoints, as after a power loss, so these operations are replayed.
//!
//! `testdata/format-6-first.tar.gz` is from commit f9afaec7, which has converted the data of `format-5.tar.gz`. Its
//! log has the adoption of edition 7, and tasks and a batch after it. Its backup has that edition.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use anyhow::Context;
use flate2::read::GzDecoder;
use nix::sys::signal::Signal;
use serde_json::{Map, Value, json};

use crate::backup::{TASKS, ask};
use crate::process::{Codeq, eventually, ready, run};

/// The settings with which the data were written, as far as they determine how long it is kept.
pub(crate) const KEPT: [&str; 10] = [
    "--shards",
    "2",
    "--queue-retention-completed",
    "3650d",
    "--queue-retention-failed",
    "3650d",
    "--queue-retention-dead-lettered",
    "3650d",
    "--queue-idempotency-window",
    "30d",
];

/// The archives, by the part of their name that follows `format-`.
const FORMATS: [&str; 9] = ["1", "2", "3-first", "3", "4-first", "4", "5-first", "5", "6-first"];

const DONE: &str = r#"{"status":"COMPLETED","result":{}}"#;

/// Extracts the archive. Returns the folder and the answers of the earlier program.
pub(crate) fn unpack(format: &str) -> (tempfile::TempDir, Value) {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let archive = std::fs::read(format!("testdata/format-{format}.tar.gz")).expect("the archive exists");
    let mut bytes = Vec::new();
    GzDecoder::new(&archive[..]).read_to_end(&mut bytes).expect("it can be decompressed");
    tar::Archive::new(&bytes[..]).unpack(folder.path()).expect("it can be extracted");
    let expected = std::fs::read(folder.path().join("expected.json")).expect("it was extracted");
    (folder, serde_json::from_slice(&expected).expect("it is JSON"))
}

/// Reads a list with all its pages.
pub(crate) fn list(addr: &str, path: &str, name: &str) -> Vec<Value> {
    let (mut found, mut cursor) = (Vec::new(), String::new());
    loop {
        let page = ask(addr, &format!("{path}limit=500{cursor}"), None).json();
        found.extend(page[name].as_array().expect("a list").iter().cloned());
        match page["nextCursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return found,
        }
    }
}

/// Reads everything that a client can see.
fn read(addr: &str) -> Value {
    let tasks = list(addr, &format!("{TASKS}?include=payload,result&order=created&consistency=linearizable&"), "tasks");
    let id = |task: &Value| task["id"].as_str().expect("it has an id").to_owned();
    let of = |task: &Value, part: &str| ask(addr, &format!("{TASKS}/{}/{part}", id(task)), None).json();
    let told = tasks.iter().filter(|task| task["command"] != "many");
    let histories: Map<String, Value> = told.map(|task| (id(task), of(task, "history")["entries"].clone())).collect();
    let ended = tasks.iter().filter(|task| task["finishedAt"].is_string());
    let results: Map<String, Value> = ended.map(|task| (id(task), of(task, "result"))).collect();
    json!({
        "queues": list(addr, "/v1/codeq/queues?", "queues"),
        "operations": list(addr, "/v1/codeq/operations?", "operations"),
        "histories": histories,
        "results": results,
        "tasks": tasks,
    })
}

/// Removes estimates, which depend on the time of the answer.
fn without_estimates(value: &mut Value) {
    match value {
        Value::Object(members) => {
            for name in ["leaseUntil", "runAt", "nextDueAt", "oldestReadyAgeMs", "inPerSecond", "outPerSecond"] {
                members.remove(name);
            }
            members.values_mut().for_each(without_estimates);
        }
        Value::Array(items) => items.iter_mut().for_each(without_estimates),
        _ => {}
    }
}

/// Removes members that the released program did not have. Later versions may add some.
pub(crate) fn keep_released(found: &mut Value, expected: &Value) {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => {
            found.retain(|name, _| expected.contains_key(name));
            found.iter_mut().for_each(|(name, value)| keep_released(value, &expected[name]));
        }
        (Value::Array(found), Value::Array(expected)) => {
            found.iter_mut().zip(expected).for_each(|(found, expected)| keep_released(found, expected));
        }
        _ => {}
    }
}

/// Gives each schedule whose interval counts from 1970 its first run as its start, as the server does.
fn with_moved_starts(value: &mut Value) {
    if let (Some(seconds), Some(start)) = (value["intervalSeconds"].as_u64(), value["startAt"].as_str())
        && value["countsFromStart"] != true
    {
        let first = api::time::parse(start).expect("it is a time").next_multiple_of(seconds * 1_000);
        value["startAt"] = json!(api::time::Time(first));
    }
    match value {
        Value::Object(members) => members.values_mut().for_each(with_moved_starts),
        Value::Array(items) => items.iter_mut().for_each(with_moved_starts),
        _ => {}
    }
}

/// Checks that a server gives the answers of the released program. `subject` names the server in a failure.
pub(crate) fn check_answers(addr: &str, expected: &Value, subject: &str) {
    let (mut found, mut expected) = (read(addr), expected.clone());
    for answers in [&mut found, &mut expected] {
        without_estimates(answers);
        // The server forgets a finished operation after some days, and no setting prevents that.
        answers["operations"].as_array_mut().expect("a list").retain(|operation| operation["state"] != "SUCCEEDED");
    }
    keep_released(&mut found, &expected);
    for (part, found) in found.as_object().expect("an object") {
        assert_eq!(found, &expected[part], "{subject}: {part}");
    }
    if let Some(answers) = expected.get_mut("answers") {
        with_moved_starts(answers);
    }
    let answers = expected["answers"].as_object().into_iter().flatten().map(|(path, to)| (&**path, None, to));
    let reads = expected["reads"].as_array().into_iter().flatten();
    let reads = reads.map(|read| (read[0].as_str().expect("a path"), Some(read[1].to_string()), &read[2]));
    for (path, body, expected) in answers.chain(reads) {
        let mut found = ask(addr, path, body.as_deref()).json();
        keep_released(&mut found, expected);
        assert_eq!(&found, expected, "{subject}: {path}");
    }
}

fn start(data: &Path) -> (Codeq, String) {
    let (server, addr) = Codeq::serve(&data.display().to_string(), &KEPT);
    ready(&addr);
    (server, addr)
}

fn succeed(args: &[&str]) {
    let end = run(args, &[]);
    assert_eq!(end.status, Some(0), "{args:?}: {}", end.output);
}

fn stop(server: Codeq) {
    let end = server.stop(Signal::SIGTERM);
    assert_eq!(end.status, Some(0), "{}", end.output);
}

/// Goal: a data directory of each format is complete after its conversion, and again after a restart. Idempotency keys
/// and leases remain valid.
#[test]
fn a_data_directory_of_each_format_is_complete() {
    FORMATS.into_iter().for_each(check_directory);
}

fn check_directory(format: &str) {
    let (folder, expected) = unpack(format);
    for _ in 0..2 {
        let (server, addr) = start(&folder.path().join("data"));
        check_answers(&addr, &expected, &format!("format {format}"));
        stop(server);
    }
    let (server, addr) = start(&folder.path().join("data"));
    let tasks = expected["tasks"].as_array().expect("a list");
    for key in ["k1", "k3", "done2"] {
        let first = tasks.iter().find(|task| task["idempotencyKey"] == key).expect("it is there");
        let body = json!({"command": first["command"], "payload": first["payload"], "idempotencyKey": key});
        let repeated = ask(&addr, TASKS, Some(&body.to_string()));
        assert_eq!((repeated.status, &repeated.json()["id"]), (202, &first["id"]), "{repeated:?}");
    }
    let held = tasks.iter().filter(|task| task["state"] == "LEASED");
    for task in held {
        let path = format!("{TASKS}/{}/result", task["id"].as_str().expect("it has an id"));
        let completed = ask(&addr, &path, Some(DONE));
        assert_eq!(completed.status, 200, "{completed:?}");
    }
    stop(server);
}

/// Goal: a stored purge of 0.6.0 keeps its meaning, although the server refuses such a request today. It continues, and
/// deletes the remaining dead letters of its tenant and no others.
#[test]
fn the_stopped_purges_of_0_6_0_continue() {
    let (folder, expected) = unpack("5");
    let (server, addr) = start(&folder.path().join("data"));
    let dead = |tenant: &str| list(&addr, &format!("/v1/codeq/dlq?tenant={tenant}&consistency=linearizable&"), "tasks");
    let of_others = dead("default");
    let stopped: [[String; 2]; 4] = serde_json::from_value(expected["stopped"].clone()).expect("there are four");
    for [tenant, id] in stopped {
        assert!(!dead(&tenant).is_empty(), "{tenant}");
        let resumed = ask(&addr, &format!("/v1/codeq/operations/{id}/resume?tenant={tenant}"), Some(""));
        assert!(resumed.status < 300, "{resumed:?}");
        let ended = eventually("the purge ends", || {
            let operation = ask(&addr, &format!("/v1/codeq/operations/{id}?tenant={tenant}"), None).json();
            (operation["state"] != "RUNNING").then_some(operation)
        });
        assert_eq!((&ended["state"], &ended["changed"]), (&json!("SUCCEEDED"), &json!(4)), "{ended}");
        assert_eq!(dead(&tenant), [Value::Null; 0], "{tenant}");
    }
    assert_eq!(dead("default"), of_others);
    stop(server);
}

/// Goal: a node whose data had the defaults of 0.4.0 logs once that they are gone, also after a restore.
#[test]
fn the_end_of_the_old_defaults_is_logged_once() {
    for (format, had_defaults) in [("3", true), ("4", false), ("5", false)] {
        let (folder, _) = unpack(format);
        let path = |name: &str| folder.path().join(name).display().to_string();
        let restored = ["--data-dir", &path("restored"), "--node-id", "node-a"];
        succeed(&[&["snapshot", "restore", &path("backup.tar")][..], &restored].concat());
        for (data, is_first) in [("restored", true), ("restored", false), ("data", true), ("data", false)] {
            let output = start(&folder.path().join(data)).0.stop(Signal::SIGTERM).output;
            let is_logged = output.contains("queue.defaults.changed");
            assert_eq!(is_logged, had_defaults && is_first, "format {format}, {data}: {output}");
        }
    }
}

/// Goal: the batches of each format that has some run to their end, and each task receives the results that it depends
/// on.
#[test]
fn the_batches_of_each_format_continue() {
    for format in FORMATS.into_iter().filter(|format| *format != "1") {
        let (folder, expected) = unpack(format);
        let (server, addr) = start(&folder.path().join("data"));
        let paths = expected["answers"].as_object().expect("an object").keys();
        let batches: Vec<_> = paths.filter(|path| path.contains("/batches/") && path.ends_with("/tasks")).collect();
        assert!(!batches.is_empty());
        for path in batches {
            (0..3).for_each(|number| complete_part(&addr, path, number));
        }
        stop(server);
    }
}

/// Completes task `number` of a batch, after a redrive if it has failed.
fn complete_part(addr: &str, path: &str, number: usize) {
    let started =
        || Some(ask(addr, path, None).json()["tasks"][number].clone()).filter(|part| part["taskId"].is_string());
    let part = harness::eventually(harness::PATIENCE, || started().context("it waits")).expect("the task starts");
    let task = format!("{TASKS}/{}", part["taskId"].as_str().expect("it has an id"));
    match part["state"].as_str() {
        Some("COMPLETED") => return,
        Some("FAILED") => assert_eq!(ask(addr, &format!("{task}/redrive"), Some("{}")).status, 200),
        _ => {}
    }
    let claim = json!({"commands": [ask(addr, &task, None).json()["command"]], "waitSeconds": 30}).to_string();
    // The queue can have other tasks before this one.
    let claimed = std::iter::repeat_with(|| ask(addr, &format!("{TASKS}/claim"), Some(&claim)).json());
    let claimed = claimed.take(5).find(|claimed| claimed["id"] == part["taskId"]).expect("the task is ready");
    assert!(number < 2 || claimed["dependsOn"].is_array(), "the last task depends on others: {claimed}");
    assert!(claimed["dependsOn"].as_array().into_iter().flatten().all(|on| on.get("result").is_some()), "{claimed}");
    assert_eq!(ask(addr, &format!("{task}/result"), Some(DONE)).status, 200);
}

/// Goal: a backup of each format can be verified and restored. Every task of the backup is there, and no lease is
/// valid.
#[test]
fn a_backup_of_each_format_is_restored() {
    FORMATS.into_iter().for_each(check_backup);
}

fn check_backup(format: &str) {
    let (folder, expected) = unpack(format);
    let path = |name: &str| folder.path().join(name).display().to_string();
    succeed(&["snapshot", "verify", &path("backup.tar")]);
    succeed(&["snapshot", "restore", &path("backup.tar"), "--data-dir", &path("restored"), "--node-id", "node-a"]);
    let (server, addr) = start(Path::new(&path("restored")));
    let by_id = |tasks: &Value| -> BTreeMap<String, Value> {
        let tasks = tasks.as_array().expect("a list").iter().cloned();
        tasks.map(|task| (task["id"].to_string(), task)).collect()
    };
    let found = by_id(&read(&addr)["tasks"]);
    let saved = expected["saved"].as_str().expect("a time");
    let mut count = 0;
    for (id, mut expected) in by_id(&expected["tasks"]) {
        if expected["createdAt"].as_str().expect("a time") > saved {
            assert!(!found.contains_key(&id), "it came after the backup");
            continue;
        }
        let mut found = found[&id].clone();
        count += 1;
        if expected["state"] == "LEASED" {
            let late = ask(&addr, &format!("{TASKS}/{}/result", id.trim_matches('"')), Some(DONE));
            assert_eq!(late.status, 409, "the lease has ended: {late:?}");
            continue;
        }
        [&mut expected, &mut found].into_iter().for_each(without_estimates);
        assert_eq!(found, expected);
    }
    assert_eq!(count, found.len());
    stop(server);
}
