//! Damaged checkpoints and backups with real servers, as docs/operate/failures.md describes them.

use std::path::Path;
use std::process::Command;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::backup::{TASKS, ask, claim, complete, shown, stop, succeed};
use crate::process::{Codeq, eventually, ready, request, run};
use crate::three::{NAMES, Three};

/// Without the scrub, only the action under test can find the damage.
const NO_SCRUB: [&str; 2] = ["--storage-scrub-interval", "0"];

/// Enough queues to use both shards.
pub(crate) const QUEUES: [&str; 4] = ["mail", "greet", "resize", "report"];

/// The payload that [`damage`] changes.
const VICTIM: &str = "first of its queue";

/// Creates a task with the payload [`VICTIM`] and another one in each queue. Returns the ids of the former.
fn fill(addr: &str) -> [String; 4] {
    QUEUES.map(|queue| {
        let [first, _] = [VICTIM, "second"].map(|payload| {
            let created = ask(addr, TASKS, Some(&json!({"command": queue, "payload": payload}).to_string()));
            created.json()["id"].as_str().unwrap_or_else(|| panic!("{created:?}")).to_owned()
        });
        first
    })
}

/// Flips one bit wherever a file contains `text`.
fn flip(file: &Path, text: &str) {
    let mut bytes = std::fs::read(file).expect("it can be read");
    let places: Vec<usize> = (0..bytes.len()).filter(|place| bytes[*place..].starts_with(text.as_bytes())).collect();
    assert!(!places.is_empty(), "{} does not contain {text}", file.display());
    places.into_iter().for_each(|place| bytes[place] ^= 1);
    std::fs::write(file, bytes).expect("it can be written");
}

/// Damages the payload [`VICTIM`] in both checkpoints of a stopped node.
fn damage(data: &Path) {
    for shard in ["0", "1"] {
        // The copy includes the pages in SQLite's log.
        let (file, copy) = (data.join(format!("shard-{shard}.sqlite")), data.with_extension("copy"));
        succeed(&["debug", "db", "copy", &shown(&copy), "--shard", shard, "--data-dir", &shown(data)]);
        flip(&copy, VICTIM);
        std::fs::rename(copy, &file).expect("it can be renamed");
        ["sqlite-wal", "sqlite-shm"].iter().for_each(|suffix| drop(std::fs::remove_file(file.with_extension(suffix))));
    }
}

/// Starts three nodes, fills them, and restarts those at `places` with damaged checkpoints and these flags.
fn with_damage(three: &Three, places: &[usize], flags: &[&str]) -> (Vec<Codeq>, [String; 4]) {
    let mut nodes = three.start_all();
    let victims = fill(&three.addr(0));
    succeed(&["snapshot", "trigger", "--endpoints", &three.addr(0)]);
    // All stop before any starts: a member that falls behind could get no snapshot if the others are damaged.
    places.iter().for_each(|place| nodes[*place].signal(Signal::SIGKILL));
    for &place in places {
        nodes.remove(place).end();
        damage(&three.data(place));
        nodes.insert(place, three.start(place, flags));
    }
    (0..3).for_each(|place| ready(&three.addr(place)));
    (nodes, victims)
}

fn lead(three: &Three, place: usize) {
    let args = ["leader", "transfer", NAMES[place], "--endpoints", &three.addr(0)];
    eventually("the node leads", || (run(&args, &[]).status == Some(0)).then_some(()));
}

fn is_intact(data: &Path) -> bool {
    run(&["debug", "db", "check", "--data-dir", &shown(data)], &[]).status == Some(0)
}

fn has_alarm(addr: &str) -> bool {
    ask(addr, "/cluster/alarms", None).body.contains("data-damaged")
}

pub(crate) fn task(addr: &str, id: &str) -> Value {
    ask(addr, &format!("{TASKS}/{id}"), None).json()
}

fn claim_once(addr: &str) -> Value {
    ask(addr, &format!("{TASKS}/claim"), Some(r#"{"commands":["mail"],"leaseSeconds":600}"#)).json()
}

/// Goal: a follower finds its damage without any request, rebuilds itself as the same member, and keeps the damaged
/// files. Its backups and its tasks are then intact.
#[test]
fn a_damaged_follower_rebuilds_itself() {
    let three = Three::with_two_shards();
    let (mut nodes, _) = with_damage(&three, &[1], &[]);
    let (addr, data) = (three.addr(1), three.data(1));
    let identity = std::fs::read(data.join("identity")).expect("it can be read");
    let said = nodes[1].wait_for("storage.damaged");
    assert!(said.contains(".sqlite is damaged") && said.contains("of table payloads has a wrong checksum"), "{said}");
    (0..2).for_each(|_| drop(nodes[1].wait_for("storage.rebuilt")));
    eventually("the alarm ends", || (!has_alarm(&addr)).then_some(()));
    assert!(is_intact(&data));
    assert_eq!(std::fs::read(data.join("identity")).expect("it can be read"), identity);
    let kept = std::fs::read(data.join("damaged-shard-0.sqlite")).expect("the damaged file is kept");
    assert!(kept.windows(VICTIM.len()).any(|window| window == b"girst of its queue"));
    assert!(ask(&addr, "/metrics", None).body.contains("codeq_rebuilds_total 2"));
    lead(&three, 1);
    succeed(&["snapshot", "save", &shown(&three.folder.path().join("backup.tar")), "--endpoints", &addr]);
    QUEUES.iter().for_each(|queue| assert_eq!(claim(&addr, queue)["payload"], VICTIM));
    nodes.into_iter().for_each(stop);
}

/// Selects the row of the task that [`with_backlog`] returns.
pub(crate) const PAGED_ROW: &str = "key = (SELECT key FROM live ORDER BY key LIMIT 1 OFFSET 999)";

/// Starts three nodes, of which the first leads. Returns them, and a task that it has only on disk.
pub(crate) fn with_backlog(three: &Three) -> (Vec<Codeq>, String) {
    const COUNT: usize = 3_000;
    let flags = [&NO_SCRUB[..], &["--memory-budget", "192MiB", "--election-timeout", "10s"]].concat();
    let (nodes, addr) = (three.start_all_in(&flags, &[]), three.addr(0));
    // With these labels, few tasks fill the memory for a backlog.
    let labels: Value = (0..16).map(|label| (format!("{label:0100}"), json!("v".repeat(128)))).collect();
    let tasks = json!({"tasks": vec![json!({"command": "mail", "payload": 1, "labels": labels}); 100]}).to_string();
    let create = |_| ask(&addr, &format!("{TASKS}/batch"), Some(&tasks)).json()["results"][99]["task"]["id"].clone();
    let last_ids: Vec<Value> = (0..COUNT / 100).map(create).collect();
    let victim = last_ids[9].as_str().expect("it was created").to_owned();
    lead(three, 0);
    eventually("the backlog is on disk", || {
        run(&["snapshot", "trigger", "--endpoints", &addr], &[]);
        let metrics = ask(&addr, "/metrics", None).body;
        let paged: usize = metrics.lines().find_map(|line| line.strip_prefix("codeq_tasks_paged "))?.parse().ok()?;
        (paged >= 1_000).then_some(())
    });
    (nodes, victim)
}

/// Changes one row of a node's checkpoint.
pub(crate) fn change_row(data: &Path, statement: &str) {
    let file = rusqlite::Connection::open(data.join("shard-0.sqlite")).expect("it opens");
    // A failing disk runs no trigger that would mark the file.
    file.set_db_config(rusqlite::config::DbConfig::SQLITE_DBCONFIG_ENABLE_TRIGGER, false).expect("it is known");
    assert_eq!(file.execute(statement, []).expect("it runs"), 1);
}

/// Checks the report of damage on a node without a scrub. If one report arrives before the other, the node has a
/// dispute for a moment, and its count of the rows can precede the majority.
fn check_found_by_digest(said: &str) {
    assert!(said.contains("differs from that of the majority") || said.contains("rows and should hold"), "{said}");
}

/// Goal: a leader that has lost a row of its backlog is outvoted and rebuilt as soon as an operation needs that row.
#[test]
fn a_member_that_differs_from_the_majority_is_rebuilt() {
    let three = Three::new();
    let ((mut nodes, victim), addr) = (with_backlog(&three), three.addr(0));
    change_row(&three.data(0), &format!("DELETE FROM live WHERE {PAGED_ROW}"));
    ask(&addr, &format!("{TASKS}/{victim}/cancel"), Some("{}"));
    let said = nodes[0].wait_for("storage.damaged");
    check_found_by_digest(&said);
    nodes[0].wait_for("storage.rebuilt");
    for place in 0..3 {
        eventually("all agree", || (task(&three.addr(place), &victim)["state"] == "CANCELLED").then_some(()));
        let rebuilds = format!("codeq_rebuilds_total {}", u8::from(place == 0));
        assert!(ask(&three.addr(place), "/metrics", None).body.contains(&rebuilds));
    }
    eventually("the alarm ends", || (!has_alarm(&addr)).then_some(()));
    nodes.into_iter().for_each(stop);
}

/// Goal: a purge also deletes the task whose row its leader has lost.
#[test]
fn a_purge_misses_no_task() {
    let three = Three::new();
    let ((mut nodes, victim), addr) = (with_backlog(&three), three.addr(1));
    change_row(&three.data(0), &format!("DELETE FROM live WHERE {PAGED_ROW}"));
    ask(&addr, "/v1/codeq/queues/mail/purge", Some(r#"{"confirm":"mail"}"#));
    let purge = eventually("the purge ends", || {
        let operations = request(&addr, "/v1/codeq/operations", None, None).ok()?.json();
        Some(operations["operations"][0].clone()).filter(|operation| operation["state"] == "SUCCEEDED")
    });
    assert_eq!(purge["changed"], 3_000, "{purge}");
    assert_eq!(ask(&addr, &format!("{TASKS}/{victim}"), None).status, 404);
    nodes[0].wait_for("storage.rebuilt");
    nodes.into_iter().for_each(stop);
}

fn put_value(addr: &str) {
    let stored = ask(addr, "/v1/codeq/values/put", Some(r#"{"key":"result","value":7,"ttlSeconds":3600}"#));
    assert_eq!(stored.status, 200, "{stored:?}");
}

fn value(addr: &str) -> Value {
    ask(addr, "/v1/codeq/values/read", Some(r#"{"keys":["result"]}"#)).json()["values"][0]["value"].clone()
}

/// Stores a value and a result, and restarts the second of three nodes without the only row of a table. Returns the
/// nodes and the completed task.
fn without_row(three: &Three, table: &str, flags: &[&str]) -> (Vec<Codeq>, String) {
    let (mut nodes, addr) = (three.start_all(), three.addr(1));
    put_value(&addr);
    ask(&addr, TASKS, Some(r#"{"command":"mail","payload":1}"#));
    let claimed = claim(&addr, "mail");
    assert_eq!(complete(&addr, &claimed).status, 200);
    let name = eventually("the node has saved both, and compares its state", || {
        run(&["snapshot", "trigger", "--endpoints", &addr], &[]);
        let file = rusqlite::Connection::open(three.data(1).join("shard-0.sqlite")).ok()?;
        let sql =
            "SELECT name FROM row_counts, shard, tasks WHERE name GLOB ? AND digest NOT NULL AND state = 'COMPLETED'";
        file.query_row(sql, [table], |row| row.get::<_, String>(0)).ok()
    });
    stop(nodes.remove(1));
    change_row(&three.data(1), &format!("DELETE FROM {name}"));
    nodes.insert(1, three.start(1, flags));
    (nodes, claimed["id"].as_str().expect("it has an id").to_owned())
}

/// Goal: a lost value or result is noticed before any write needs it, and returns.
#[test]
fn a_member_that_has_lost_a_value_or_a_result_is_rebuilt() {
    for table in ["value_heads", "completed_*"] {
        let three = Three::new();
        let ((mut nodes, id), addr) = (without_row(&three, table, &[]), three.addr(1));
        let said = nodes[1].wait_for("storage.damaged");
        assert!(said.contains("holds 0 rows and should hold 1"), "{said}");
        nodes[1].wait_for("storage.rebuilt");
        eventually("it has both", || (value(&addr) == 7 && task(&addr, &id)["state"] == "COMPLETED").then_some(()));
        nodes.into_iter().for_each(stop);
    }
}

/// Goal: a node does not take a lost result for one that has never existed.
#[test]
fn a_read_does_not_trust_a_vanished_row() {
    let three = Three::new();
    let ((mut nodes, id), addr) = (without_row(&three, "completed_*", &NO_SCRUB), three.addr(1));
    ready(&addr);
    assert_eq!(task(&addr, &id)["code"], "data_damaged");
    nodes[1].wait_for("storage.rebuilt");
    eventually("it has the task", || (task(&addr, &id)["state"] == "COMPLETED").then_some(()));
    nodes.into_iter().for_each(stop);
}

/// Goal: the first write of a lost value makes its member differ.
#[test]
fn the_digest_covers_values() {
    let three = Three::new();
    let (mut nodes, _) = without_row(&three, "value_heads", &NO_SCRUB);
    ready(&three.addr(1));
    eventually("a leader stores it", || {
        let body = r#"{"key":"result","value":8,"ttlSeconds":3600}"#;
        (request(&three.addr(0), "/v1/codeq/values/put", None, Some(body)).ok()?.status == 200).then_some(())
    });
    let said = nodes[1].wait_for("storage.damaged");
    check_found_by_digest(&said);
    nodes[1].wait_for("storage.rebuilt");
    nodes.into_iter().for_each(stop);
}

/// Goal: no backup copies the loss of a row. A recovery names the loss, and backups then work again.
#[test]
fn a_recovery_accepts_vanished_rows() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (data, backup) = (folder.path().join("data"), shown(&folder.path().join("backup.tar")));
    let (server, addr) = Codeq::serve(&shown(&data), &[]);
    put_value(&addr);
    let create = |queue| ask(&addr, TASKS, Some(&json!({"command": queue, "payload": 1}).to_string())).json();
    let [live, ended] = ["greet", "mail"].map(|queue| create(queue)["id"].as_str().expect("it has an id").to_owned());
    stop(server);
    // The payload stays in its table when its task ends.
    let (server, addr) = Codeq::serve(&shown(&data), &[]);
    assert_eq!(complete(&addr, &claim(&addr, "mail")).status, 200);
    stop(server);
    change_row(&data, "DELETE FROM value_contents");
    (0..2).for_each(|_| change_row(&data, "DELETE FROM payloads WHERE key = (SELECT min(key) FROM payloads)"));
    let (server, addr) = Codeq::serve(&shown(&data), &NO_SCRUB);
    let refused = run(&["snapshot", "save", &backup, "--endpoints", &addr], &[]);
    assert!(refused.status != Some(0) && refused.output.contains("is damaged"), "{refused:?}");
    stop(server);
    let recovered = succeed(&["recover", "apply", &shown(&data), "--drop-damaged"]);
    assert!(recovered.contains("table value_contents holds 0 rows and should hold 1"), "{recovered}");
    let (server, addr) = Codeq::serve(&shown(&data), &[]);
    assert_eq!(value(&addr), Value::Null);
    for (id, state) in [(live, "CANCELLED"), (ended, "COMPLETED")] {
        assert!(recovered.contains(&format!("task {id} has lost its payload")), "{recovered}");
        let task = task(&addr, &id);
        assert_eq!((&task["state"], task.get("payload")), (&json!(state), Some(&Value::Null)), "{task}");
    }
    succeed(&["snapshot", "save", &backup, "--endpoints", &addr]);
    stop(server);
}

/// Goal: a member whose shard has stopped at a damaged row is rebuilt, although it cannot apply the replacement of the
/// voter for which it waits.
#[test]
fn a_stopped_shard_is_rebuilt_after_a_change_of_members() {
    let three = Three::new();
    let (mut nodes, victim) = with_backlog(&three);
    lead(&three, 1);
    stop(nodes.remove(2));
    std::fs::remove_dir_all(three.data(2)).expect("it can be removed");
    change_row(&three.data(0), &format!("UPDATE live SET checksum = checksum + 1 WHERE {PAGED_ROW}"));
    ask(&three.addr(1), &format!("{TASKS}/{victim}/cancel"), Some("{}"));
    nodes[0].wait_for("storage.damaged");
    nodes.push(three.start(2, &["--initial-cluster", &three.list(), "--election-timeout", "10s"]));
    nodes[0].wait_for("storage.rebuilt");
    eventually("it has the task", || (task(&three.addr(0), &victim)["state"] == "CANCELLED").then_some(()));
    nodes.into_iter().for_each(stop);
}

/// Goal: a member that is needed for the quorum continues to store entries, is not ready, and makes no backup. It
/// rebuilds itself once the third member is back.
#[test]
fn a_rebuild_waits_until_the_member_can_be_spared() {
    let three = Three::with_two_shards();
    let (mut nodes, _) = with_damage(&three, &[1], &NO_SCRUB);
    lead(&three, 1);
    stop(nodes.remove(2));
    let (addr, file) = (three.addr(1), three.folder.path().join("backup.tar"));
    let refused = run(&["snapshot", "save", &shown(&file), "--endpoints", &addr], &[]);
    assert!(refused.status != Some(0) && refused.output.contains("is damaged") && !file.exists(), "{refused:?}");
    let leader = || ask(&addr, "/cluster/leader", None).json()["name"].clone();
    nodes[1].wait_for("transferring leadership to node-a (full or slow disk, stalls, damaged data or full memory)");
    eventually("the intact member leads", || (leader() == "node-a").then_some(()));
    // The node stays ready until a health report shows it that the new leader can serve its clients.
    eventually("the damaged member is not ready", || {
        let readiness = ask(&addr, "/readyz?verbose", None);
        (readiness.status == 503 && readiness.body.contains("is damaged")).then_some(())
    });
    let body = r#"{"command":"mail","payload":3}"#;
    eventually("writes continue", || {
        (request(&three.addr(0), TASKS, None, Some(body)).ok()?.status == 202).then_some(())
    });
    assert!(has_alarm(&addr));
    nodes.push(three.start(2, &[]));
    nodes[1].wait_for("storage.rebuilt");
    nodes.into_iter().for_each(stop);
}

/// Goal: a damaged leader does not pass its damage to a member that starts with an empty directory.
#[test]
fn a_new_member_receives_no_damage() {
    let three = Three::with_two_shards();
    let (mut nodes, victims) = with_damage(&three, &[1], &NO_SCRUB);
    lead(&three, 1);
    stop(nodes.remove(2));
    std::fs::remove_dir_all(three.data(2)).expect("it can be removed");
    nodes.push(three.start(2, &["--initial-cluster", &three.list()]));
    nodes[1].wait_for("storage.rebuilt");
    ready(&three.addr(2));
    assert!(is_intact(&three.data(2)));
    victims.iter().for_each(|id| assert_eq!(task(&three.addr(2), id)["payload"], VICTIM));
    nodes.into_iter().for_each(stop);
}

/// Goal: if the same task is damaged on all members, claims stop none of them and get the tasks behind it. A recovery
/// drops only the damaged rows, and names their tasks.
#[test]
fn damage_on_all_members_leaves_the_other_tasks_available() {
    let three = Three::with_two_shards();
    let (nodes, victims) = with_damage(&three, &[0, 1, 2], &NO_SCRUB);
    let addr = three.addr(0);
    for place in 0..3 {
        eventually("the damage is found", || {
            (task(&three.addr(place), &victims[0])["code"] == "data_damaged").then_some(())
        });
    }
    let refused =
        eventually("a claim meets the damage", || Some(claim_once(&addr)).filter(|it| it["code"] == "data_damaged"));
    assert!(refused["detail"].as_str().is_some_and(|detail| detail.contains(&victims[0])), "{refused}");
    let second = claim(&addr, "mail");
    assert_eq!(second["payload"], "second");
    assert_eq!(complete(&addr, &second).status, 200);
    (0..3).for_each(|place| ready(&three.addr(place)));
    // One of the damaged tasks ends, and the others stay live.
    ask(&addr, &format!("{TASKS}/{}/cancel", victims[1]), Some("{}"));
    succeed(&["snapshot", "trigger", "--endpoints", &addr]);
    nodes.into_iter().for_each(stop);

    let data = shown(&three.data(0));
    let refused = run(&["recover", "apply", &data], &[]);
    assert!(refused.status == Some(1) && refused.output.contains("--drop-damaged"), "{refused:?}");
    let recovered = succeed(&["recover", "apply", &data, "--drop-damaged"]);
    assert!(recovered.contains(&format!("task {} has lost its payload and is cancelled", victims[0])), "{recovered}");
    assert!(recovered.contains(&format!("task {} has lost its payload\n", victims[1])), "{recovered}");
    let (server, addr) = Codeq::serve(&data, &["--shards", "2"]);
    assert_eq!(task(&addr, &victims[0])["error"], "the payload was damaged");
    let ended = task(&addr, &victims[1]);
    assert_eq!((&ended["state"], ended.get("payload")), (&json!("CANCELLED"), Some(&json!(null))));
    QUEUES[1..].iter().for_each(|queue| assert_eq!(claim(&addr, queue)["payload"], "second"));
    succeed(&["snapshot", "save", &shown(&three.folder.path().join("backup.tar")), "--endpoints", &addr]);
    stop(server);
}

/// Goal: a server does not start with a damaged row of a live task, and starts without that task after a recovery.
#[test]
fn a_damaged_live_task_is_dropped_by_a_recovery() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (data, flags) = (folder.path().join("data"), ["--shards", "2"]);
    let (server, addr) = Codeq::serve(&shown(&data), &flags);
    for queue in QUEUES {
        for key in [VICTIM, "second"] {
            let body = json!({"command": queue, "payload": 1, "idempotencyKey": key});
            assert_eq!(ask(&addr, TASKS, Some(&body.to_string())).status, 202);
        }
    }
    stop(server);
    damage(&data);
    let start = ["serve", "--data-dir", &shown(&data), "--http-addr", "127.0.0.1:0", "--shards", "2"];
    assert_eq!(run(&start, &[]).status, Some(8));
    let recovered = succeed(&["recover", "apply", &shown(&data), "--drop-damaged"]);
    assert_eq!(recovered.matches("is lost").count(), QUEUES.len(), "{recovered}");
    let (server, addr) = Codeq::serve(&shown(&data), &flags);
    let depth = |queue| ask(&addr, &format!("/v1/codeq/admin/queues/{queue}"), None).json()["ready"].clone();
    assert_eq!(QUEUES.map(depth), [1, 1, 1, 1]);
    stop(server);
}

/// Goal: a backup that an earlier release made of damaged rows fails verification and is not restored. Method: the
/// backups of the released formats, with changed payloads and new, valid checksums.
#[test]
fn a_backup_of_damaged_rows_is_refused() {
    for format in [1, 2] {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let path = |name: &str| folder.path().join(name);
        let tool = |args: &[&str]| {
            let output = Command::new(args[0]).args(&args[1..]).current_dir(folder.path()).output().expect("it runs");
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).expect("it is text")
        };
        tool(&["tar", "xzf", &format!("{}/testdata/format-{format}.tar.gz", env!("CARGO_MANIFEST_DIR"))]);
        tool(&["tar", "xf", "backup.tar"]);
        let sum = || tool(&["sha256sum", "shard-0.sqlite"])[..64].to_owned();
        let before = sum();
        flip(&path("shard-0.sqlite"), "{\"");
        let manifest = std::fs::read_to_string(path("manifest.json")).expect("it can be read");
        std::fs::write(path("manifest.json"), manifest.replace(&before, &sum())).expect("it can be written");
        let parts = ["manifest.json", "shard-0.sqlite", "shard-1.sqlite"];
        std::fs::write(path("SHA256SUMS"), tool(&[&["sha256sum"][..], &parts].concat())).expect("it can be written");
        tool(&[&["tar", "cf", "damaged.tar"][..], &parts, &["SHA256SUMS"]].concat());

        let file = shown(&path("damaged.tar"));
        let verdict = run(&["snapshot", "verify", &file], &[]);
        assert!(verdict.status == Some(6) && verdict.output.contains("has a wrong checksum"), "{verdict:?}");
        let refused = run(&["snapshot", "restore", &file, "--data-dir", &shown(&path("new"))], &[]);
        assert!(refused.status == Some(1) && refused.output.contains("shard-0.sqlite is damaged"), "{refused:?}");
        let (server, addr) = Codeq::serve(&shown(&path("running")), &["--shards", "2"]);
        let refused = run(&["snapshot", "restore", &file, "--yes", "--endpoints", &addr], &[]);
        assert!(refused.status == Some(1) && refused.output.contains("has a wrong checksum"), "{refused:?}");
        stop(server);
    }
}
