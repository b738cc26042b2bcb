//! Backup and recovery with real servers and files, as docs/operate/backups.md and failures.md describe them.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use nix::sys::signal::Signal;

use crate::process::{Answer, Codeq, End, codeq, eventually, put, ready, request, run};
use crate::three::Three;

pub(crate) const TASKS: &str = "/v1/codeq/tasks";

pub(crate) fn ask(addr: &str, path: &str, body: Option<&str>) -> Answer {
    request(addr, path, None, body).expect("it answers")
}

pub(crate) fn create(addr: &str, command: &str) -> String {
    let body = format!(r#"{{"command":"{command}","payload":{{}}}}"#);
    let created = ask(addr, TASKS, Some(&body));
    assert_eq!(created.status, 202, "{created:?}");
    created.json()["id"].as_str().expect("it has an id").to_owned()
}

pub(crate) fn claim(addr: &str, command: &str) -> serde_json::Value {
    let body = format!(r#"{{"commands":["{command}"],"leaseSeconds":600,"waitSeconds":10}}"#);
    let claimed = ask(addr, &format!("{TASKS}/claim"), Some(&body));
    assert_eq!(claimed.status, 200, "{claimed:?}");
    claimed.json()
}

pub(crate) fn complete(addr: &str, task: &serde_json::Value) -> Answer {
    let id = task["id"].as_str().expect("it has an id");
    let token = &task["leaseToken"];
    let body = format!(r#"{{"status":"COMPLETED","result":{{"ok":true}},"leaseToken":{token}}}"#);
    ask(addr, &format!("{TASKS}/{id}/result"), Some(&body))
}

fn status(addr: &str, id: &str) -> serde_json::Value {
    ask(addr, &format!("{TASKS}/{id}"), None).json()["status"].clone()
}

/// Runs a command that must succeed. Returns its output.
pub(crate) fn succeed(args: &[&str]) -> String {
    let End { status, output } = run(args, &[]);
    assert_eq!(status, Some(0), "{args:?}: {output}");
    output
}

pub(crate) fn shown(path: &Path) -> String {
    path.display().to_string()
}

pub(crate) fn stop(server: Codeq) {
    let end = server.stop(Signal::SIGTERM);
    assert_eq!(end.status, Some(0), "{}", end.output);
}

/// Starts a server with two shards and tasks in all relevant states. Returns the task IDs by state, and a claimed task.
fn with_tasks(data: &str) -> (Codeq, String, [String; 2], serde_json::Value) {
    let (server, addr) = Codeq::serve(data, &["--shards", "2", "--node-id", "node-a"]);
    let done = create(&addr, "mail");
    assert_eq!(complete(&addr, &claim(&addr, "mail")).status, 200);
    create(&addr, "held");
    let held = claim(&addr, "held");
    let waiting = create(&addr, "greet");
    (server, addr, [done, waiting], held)
}

/// Goal: a backup of a running server can be inspected, verified and restored offline. Tasks keep their IDs and states.
/// Leased tasks are delivered again, old leases are invalid, and later writes are missing. A directory that is in use
/// or contains data is rejected.
#[test]
fn a_backup_is_saved_and_restored() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let path = |name: &str| shown(&folder.path().join(name));
    let (server, addr, [done, waiting], held) = with_tasks(&path("old"));
    let file = path("backup.tar");
    let saved = succeed(&["snapshot", "save", &file, "--endpoints", &addr]);
    assert!(saved.contains("3 tasks in 2 shards"), "{saved}");
    let again = run(&["snapshot", "save", &file, "--endpoints", &addr], &[]);
    assert!(again.status == Some(1) && again.output.contains("the file exists; choose another name"), "{again:?}");
    let local = succeed(&["snapshot", "save", &path("local.tar"), "--local", "--endpoints", &addr]);
    assert!(local.contains("local data of that node only"), "{local}");
    let late = create(&addr, "greet");
    let used = run(&["snapshot", "restore", &file, "--data-dir", &path("old")], &[]);
    assert!(used.status == Some(1) && used.output.contains("another process uses"), "{used:?}");
    stop(server);
    let full = run(&["snapshot", "restore", &file, "--data-dir", &path("old")], &[]);
    assert!(full.status == Some(1) && full.output.contains("contains the data of node node-a"), "{full:?}");

    let inspected = succeed(&["snapshot", "inspect", &file]);
    for text in ["3 tasks in 2 shards", "mail   COMPLETED  1", "held   LEASED", "greet  READY"] {
        let squeezed = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(squeezed(&inspected).contains(&squeezed(text)), "{text}: {inspected}");
    }
    let json: serde_json::Value =
        serde_json::from_str(&succeed(&["snapshot", "inspect", &file, "-o", "json"])).expect("it is JSON");
    assert_eq!((&json["format"], &json["node"], &json["local"]), (&1.into(), &"node-a".into(), &false.into()));
    let verified = succeed(&["snapshot", "verify", &file]);
    assert!(verified.lines().count() == 5 && verified.contains("shard-1.sqlite"), "{verified}");

    // Without a place, nothing is restored into the default directory.
    let mut nowhere = codeq(&["snapshot", "restore", &file], &[]);
    let nowhere = nowhere.current_dir(folder.path()).output().expect("the program can be run");
    let said = String::from_utf8_lossy(&nowhere.stderr);
    assert!(nowhere.status.code() == Some(2) && said.contains("Add --data-dir DIR"), "{nowhere:?}");
    assert!(!folder.path().join("data").exists());
    let restored = succeed(&["snapshot", "restore", &file, "--data-dir", &path("new")]);
    assert!(restored.contains("is now node node-a of the new cluster"), "{restored}");
    assert!(restored.contains("--raft-addr <address of this machine>:7000"), "{restored}");
    let (server, addr) = Codeq::serve(&path("new"), &["--shards", "2", "--node-id", "node-a"]);
    ready(&addr);
    assert_eq!(status(&addr, &done), "COMPLETED");
    assert_eq!(status(&addr, &waiting), "PENDING");
    let refused = complete(&addr, &held);
    assert_eq!((refused.status, &refused.json()["code"]), (409, &"lease_lost".into()), "{refused:?}");
    assert_eq!(ask(&addr, &format!("{TASKS}/{late}"), None).status, 404, "it came after the backup");
    let fresh = create(&addr, "greet");
    assert!(fresh != late && fresh != waiting);
    for _ in 0..2 {
        assert_eq!(complete(&addr, &claim(&addr, "greet")).status, 200);
    }
    assert_eq!(status(&addr, &fresh), "COMPLETED");
    let delivered = eventually("the task that was held is delivered again", || {
        let body = r#"{"commands":["held"],"waitSeconds":10}"#;
        let claimed = ask(&addr, &format!("{TASKS}/claim"), Some(body));
        (claimed.status == 200).then(|| claimed.json())
    });
    assert_eq!(delivered["id"], held["id"]);
    assert_eq!(complete(&addr, &delivered).status, 200);
    let mut server = Some(server);
    // A restart reads the incarnations before and after the restore.
    stop(server.take().expect("it runs"));
    let (server, addr) = Codeq::serve(&path("new"), &["--shards", "2"]);
    ready(&addr);
    assert_eq!((status(&addr, &done), status(&addr, &fresh)), ("COMPLETED".into(), "COMPLETED".into()));
    stop(server);
}

/// Goal: `verify` detects a flipped bit and a truncated file and names the damaged part. A damaged backup is not
/// restored.
#[test]
fn a_damaged_backup_is_refused_by_the_name_of_its_part() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let path = |name: &str| shown(&folder.path().join(name));
    let (server, addr, ..) = with_tasks(&path("data"));
    succeed(&["snapshot", "save", &path("backup.tar"), "--endpoints", &addr]);
    stop(server);
    let whole = std::fs::read(path("backup.tar")).expect("it can be read");
    let damaged = path("damaged.tar");
    let mut offset = 0;
    let mut parts = 0;
    while whole[offset] != 0 {
        let name = whole[offset..offset + 100].split(|byte| *byte == 0).next().expect("a split has a first part");
        let name = String::from_utf8_lossy(name).into_owned();
        let digits = std::str::from_utf8(&whole[offset + 124..offset + 135]).expect("a size is text");
        let length = usize::from_str_radix(digits, 8).expect("a size has octal digits");
        let mut bytes = whole.clone();
        bytes[offset + 512 + length / 2] ^= 1;
        std::fs::write(&damaged, &bytes).expect("it can be written");
        let verdict = run(&["snapshot", "verify", &damaged], &[]);
        assert_eq!(verdict.status, Some(6), "{name}: {verdict:?}");
        let line = verdict.output.lines().find(|line| line.contains("damaged")).expect("a part is damaged");
        assert!(line.contains(&name) || line.contains("SHA256SUMS"), "{name}: {line}");
        // The manifest also contains the checksums of the groups, so the list is redundant.
        if name != "SHA256SUMS" {
            let refused = run(&["snapshot", "restore", &damaged, "--data-dir", &path("never")], &[]);
            assert!(refused.status == Some(1) && refused.output.contains("cannot use backup"), "{name}: {refused:?}");
        }
        offset += 512 + length.next_multiple_of(512);
        parts += 1;
    }
    assert_eq!(parts, 4, "a manifest, two shards, the checksums");
    std::fs::write(&damaged, &whole[..whole.len() / 2]).expect("it can be written");
    let cut = run(&["snapshot", "verify", &damaged], &[]);
    assert!(cut.status == Some(6) && cut.output.contains("the file ends in the middle of"), "{cut:?}");
    // The failed attempts have left the directory unchanged.
    succeed(&["snapshot", "restore", &path("backup.tar"), "--data-dir", &path("never")]);
}

/// Goal: a server with a backup directory creates backups, reports the age of the last one, and the backups can be
/// restored. After a restart it creates no backup if a recent one exists.
#[test]
fn a_server_saves_by_itself() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let path = |name: &str| shown(&folder.path().join(name));
    std::fs::create_dir(path("backups")).expect("it can be made");
    let (server, addr, ..) = with_tasks(&path("data"));
    stop(server);
    let listed = || -> Vec<PathBuf> {
        let entries = std::fs::read_dir(path("backups")).expect("it can be listed");
        entries.map(|entry| entry.expect("it can be listed").path()).collect()
    };
    let flags = ["--shards", "2", "--backup-dir", &path("backups"), "--backup-interval", "1h", "--backup-keep", "2"];
    let (mut server, _) = Codeq::serve(&path("data"), &flags);
    server.wait_for("backup.made");
    stop(server);
    let [file] = &listed()[..] else { panic!("there is one file: {:?}", listed()) };
    assert!(succeed(&["snapshot", "restore", &shown(file), "--data-dir", &path("new")]).contains("3 tasks"), "{addr}");
    let (server, addr) = Codeq::serve(&path("data"), &flags);
    eventually("it tells the age", || {
        let metrics = ask(&addr, "/metrics", None).body;
        metrics.lines().any(|line| line.starts_with("codeq_backup_age_seconds ")).then_some(())
    });
    stop(server);
    assert_eq!(listed().len(), 1);
}

/// The queues of a batch's three tasks and of its callback.
const STEPS: [&str; 4] = ["fetch", "render", "publish", "ended"];

/// Creates a batch whose tasks depend on each other in a chain.
fn create_chain(addr: &str) {
    // A restore ends the leases, and their tasks return after this delay.
    let retry = serde_json::json!({"policy": "fixed", "baseSeconds": 1});
    let batch = serde_json::json!({
        "tasks": [
            {"name": "a", "command": STEPS[0], "payload": 1, "retry": retry},
            {"name": "b", "command": STEPS[1], "payload": 1, "retry": retry, "dependsOn": ["a"]},
            {"name": "c", "command": STEPS[2], "payload": 1, "retry": retry, "dependsOn": ["b"]},
        ],
        "callbacks": {"ended": {"command": STEPS[3], "payload": 1, "retry": retry}},
    });
    let created = ask(addr, "/v1/codeq/batches", Some(&batch.to_string()));
    assert!(created.status < 300, "{created:?}");
}

/// Completes the tasks that are ready in a queue.
fn work_off(addr: &str, command: &str) {
    let body = format!(r#"{{"commands":["{command}"],"leaseSeconds":600}}"#);
    loop {
        let claimed = ask(addr, &format!("{TASKS}/claim"), Some(&body));
        if claimed.status == 204 {
            return;
        }
        assert_eq!(claimed.status, 200, "{claimed:?}");
        assert_eq!(complete(addr, &claimed.json()).status, 200);
    }
}

/// A queue that is spread over all shards.
const SPREAD: &str = "wide";

/// Saves a backup into each file while clients create chains and complete their tasks. They also create tasks in
/// [`SPREAD`], and pause and resume it.
fn save_under_load(addrs: &[String], files: &[String]) {
    let is_done = AtomicBool::new(false);
    let chains = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for addr in addrs.iter().cycle().take(4) {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    create_chain(addr);
                    let task = format!(r#"{{"command":"{SPREAD}","payload":1}}"#);
                    assert_eq!(ask(addr, TASKS, Some(&task)).status, 202);
                    for change in ["pause", "resume"] {
                        assert_eq!(ask(addr, &format!("/v1/codeq/queues/{SPREAD}/{change}"), Some("{}")).status, 200);
                    }
                    STEPS.iter().for_each(|command| work_off(addr, command));
                    chains.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        let saving = scope.spawn(|| {
            for (file, addr) in files.iter().zip(addrs.iter().cycle()) {
                let before = chains.load(Ordering::Relaxed);
                eventually("batches run", || (chains.load(Ordering::Relaxed) > before + 4).then_some(()));
                succeed(&["snapshot", "save", file, "--endpoints", addr]);
            }
        });
        let saved = saving.join();
        is_done.store(true, Ordering::Relaxed);
        saved.expect("the backups are saved");
    });
}

/// Restores backups that were made under load. After each one, every chain must run to its end with one task in each
/// queue.
fn check_chains_after_restores(addrs: &[String], folder: &Path) {
    let files: Vec<String> = (0..3).map(|number| shown(&folder.join(format!("backup-{number}.tar")))).collect();
    let addr = &addrs[0];
    succeed(&["queue", "policy", "set", SPREAD, "--spread", "true", "--endpoints", addr, "--timeout", "2m"]);
    save_under_load(addrs, &files);
    for file in &files {
        succeed(&["snapshot", "restore", file, "--yes", "--endpoints", addr]);
        addrs.iter().for_each(|addr| ready(addr));
        eventually("each queue has completed one task of each batch", || {
            STEPS.iter().for_each(|command| work_off(addr, command));
            let queues = STEPS.map(|command| ask(addr, &format!("/v1/codeq/queues/{command}"), None).json());
            let batches = &queues[0]["enqueuedTotal"];
            let is_even =
                |queue: &serde_json::Value| queue["enqueuedTotal"] == *batches && queue["completedTotal"] == *batches;
            (batches.is_u64() && queues.iter().all(is_even)).then_some(())
        });
        // On a busy machine, a write to all shards can outlast the default.
        succeed(&["queue", "resume", SPREAD, "--endpoints", addr, "--timeout", "2m"]);
        work_off(addr, SPREAD);
        let queue = ask(addr, &format!("/v1/codeq/queues/{SPREAD}"), None).json();
        assert!(queue["spread"] == true && queue["completedTotal"] == queue["enqueuedTotal"], "{queue}");
    }
}

/// Goal: batches that change during a backup of several shards continue after its restore.
#[test]
fn running_batches_survive_a_restore() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (server, addr) = Codeq::serve(&shown(&folder.path().join("data")), &["--shards", "4"]);
    ready(&addr);
    check_chains_after_restores(&[addr], folder.path());
    stop(server);
}

/// Goal: the same holds for the backups of each member, whether it leads all shards, some or none.
#[test]
fn running_batches_survive_a_restore_of_a_cluster() {
    let three = Three::with_two_shards();
    let _nodes = three.start_all();
    check_chains_after_restores(&[0, 1, 2].map(|place| three.addr(place)), three.folder.path());
}

/// Goal: three idle nodes save checkpoints with the same index and rows. `debug db` finds the files and tables, and its
/// copies are complete.
#[test]
fn checkpoints_of_three_nodes_are_the_same() {
    let three = Three::with_two_shards();
    let nodes = three.start_all();
    let ids: Vec<String> =
        (0..60).map(|number| create(&three.addr(number % 3), ["mail", "greet"][number % 2])).collect();
    for number in 0..20 {
        assert_eq!(complete(&three.addr((number + 1) % 3), &claim(&three.addr(number % 3), "mail")).status, 200);
    }
    // A linearizable read makes every node catch up.
    for (number, id) in ids.iter().enumerate() {
        (0..3).for_each(|place| assert_ne!(status(&three.addr((number + place) % 3), id), "FAILED"));
    }
    let dump = |place: usize| {
        let data = shown(&three.data(place));
        assert!(succeed(&["debug", "db", "check", "--data-dir", &data]).contains("shard 1: ok"), "it is checked");
        // The indexes are compared below. An election between two dumps raises them, and changes no row.
        let dump = succeed(&["debug", "db", "dump", "--data-dir", &data]);
        dump.split_inclusive('\n').filter(|line| !line.starts_with("-- applied index")).collect::<String>()
    };
    let triggered = succeed(&["snapshot", "trigger", "--endpoints", &three.addr(1)]);
    let indexes = |name: &str| -> Vec<String> {
        let lines = triggered.lines().filter_map(|line| line.strip_prefix(name)).map(str::to_owned);
        lines.collect()
    };
    assert!(indexes("node-a").len() == 2 && indexes("node-a") == indexes("node-b"), "{triggered}");
    assert_eq!(indexes("node-a"), indexes("node-c"));
    let dumps: Vec<String> = (0..3).map(dump).collect();
    let has = |text: &str| dumps[0].contains(text);
    assert!(has("INSERT INTO live VALUES(") && has("INSERT INTO completed_"), "{}", dumps[0]);
    assert!(dumps[0] == dumps[1] && dumps[0] == dumps[2], "{}\n---\n{}\n---\n{}", dumps[0], dumps[1], dumps[2]);

    let data = shown(&three.data(0));
    let file = succeed(&["debug", "db", "path", "--shard", "1", "--data-dir", &data]);
    assert!(Path::new(file.trim()).exists(), "{file}");
    let tables = succeed(&["debug", "db", "tables", "--data-dir", &data]);
    assert!(tables.contains("live") && tables.contains("payloads"), "{tables}");
    let copy = shown(&three.folder.path().join("copy.sqlite"));
    succeed(&["debug", "db", "copy", &copy, "--shard", "1", "--data-dir", &data]);
    assert!(std::fs::read(&copy).expect("it can be read").starts_with(b"SQLite format 3"));
    let nowhere = run(&["debug", "db", "tables", "--shard", "2", "--data-dir", &data], &[]);
    assert!(nowhere.status == Some(1) && nowhere.output.contains("there is no shard 2"), "{nowhere:?}");
    nodes.into_iter().for_each(stop);
}

/// Copies a directory recursively, without sockets.
fn copy_folder(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).expect("it can be made");
    for entry in std::fs::read_dir(from).expect("it can be listed") {
        let path = entry.expect("it can be listed").path();
        let to = to.join(path.file_name().expect("it has a name"));
        if path.is_dir() {
            copy_folder(&path, &to);
        } else if path.is_file() {
            std::fs::copy(&path, &to).expect("it can be copied");
        }
    }
}

/// Goal: an interruption of `recover apply` or of an offline restore at any step leaves the old directory, the new one,
/// or one that no node starts with until the command is repeated. The test creates each intermediate state from the
/// files before and after.
#[test]
fn an_interrupted_recovery_leaves_the_old_or_the_new() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let within = |name: &str| folder.path().join(name);
    let path = |name: &str| shown(&within(name));
    let (server, addr, [done, waiting], _) = with_tasks(&path("old"));
    succeed(&["snapshot", "save", &path("backup.tar"), "--endpoints", &addr]);
    drop(server.stop(Signal::SIGKILL));
    let has_all = |name: &str| {
        let (server, addr) = Codeq::serve(&path(name), &["--shards", "2", "--node-id", "node-a"]);
        ready(&addr);
        let found = [status(&addr, &done), status(&addr, &waiting)];
        assert_eq!(found, ["COMPLETED", "PENDING"], "{name}");
        stop(server);
    };
    let is_refused = |name: &str| {
        let end = run(&["serve", "--http-addr", "127.0.0.1:0", "--data-dir", &path(name)], &[]);
        assert!(end.status == Some(8) && end.output.contains("no identity"), "{name}: {end:?}");
        end.output
    };
    let remove = |name: &str, files: &[&str]| {
        for file in files {
            std::fs::remove_file(within(name).join(file)).unwrap_or_else(|error| panic!("{name}: {file}: {error}"));
        }
    };

    // Interrupted while copying or staging: the remaining files do no harm.
    copy_folder(&within("old"), &within("staging"));
    let partial = within("staging").join("before-recovery-1");
    std::fs::create_dir(&partial).expect("it can be made");
    std::fs::write(partial.join("shard-0.sqlite"), b"half").expect("it can be written");
    std::fs::write(within("staging").join("recovered-1.sqlite"), b"half").expect("it can be written");
    copy_folder(&within("staging"), &within("applied"));
    has_all("staging");
    let applied = succeed(&["recover", "apply", &path("applied")]);
    assert!(applied.contains("is now node node-a of the new cluster"), "{applied}");
    let mut copies =
        std::fs::read_dir(within("applied")).expect("it can be listed").map(|entry| entry.expect("listed").path());
    let is_copy =
        |copy: &PathBuf| copy.file_name().is_some_and(|name| name.to_string_lossy().starts_with("before-recovery-"));
    let copy =
        copies.find(|copy| is_copy(copy) && !copy.ends_with("before-recovery-1")).expect("what was there is kept");

    // Four states: the old identity removed, the old log removed, one new checkpoint in place, both in place without an
    // identity.
    let put = |name: &str, shard: u16| {
        let file = format!("shard-{shard}.sqlite");
        std::fs::copy(within("applied").join(&file), within(name).join(&file)).expect("it can be copied");
    };
    let folder_of_copy = copy.file_name().expect("it has a name").to_string_lossy().into_owned();
    copy_folder(&within("old"), &within("midway"));
    copy_folder(&copy, &within("midway").join(&folder_of_copy));
    std::fs::write(within("midway").join("recovering"), &folder_of_copy).expect("it can be written");
    // The repeated command finishes.
    let mut count = 0;
    let mut finishes = || {
        count += 1;
        let said = is_refused("midway");
        assert!(said.contains("`codeq recover apply` was interrupted; run that command again"), "{said}");
        let name = format!("again-{count}");
        copy_folder(&within("midway"), &within(&name));
        let applied = succeed(&["recover", "apply", &path(&name)]);
        assert!(applied.contains(&folder_of_copy), "it goes on with the same copy: {applied}");
        assert!(!within(&name).join("recovering").exists(), "it is over");
        has_all(&name);
    };
    // Until the old data is removed, the directory belongs to the old node, even if the marker file exists.
    copy_folder(&within("midway"), &within("marked"));
    has_all("marked");
    assert!(!within("marked").join("recovering").exists(), "a node that starts has nothing to finish");
    remove("midway", &["identity"]);
    finishes();
    remove("midway", &["founding"]);
    finishes();
    std::fs::remove_dir_all(within("midway").join("wal")).expect("it can be removed");
    finishes();
    put("midway", 0);
    finishes();
    put("midway", 1);
    finishes();
    std::fs::copy(within("applied").join("founding"), within("midway").join("founding")).expect("it can be copied");
    finishes();
    // The copy is complete.
    copy_folder(&copy, &within("kept"));
    has_all("kept");
    has_all("applied");

    // An interrupted offline restore: some or all checkpoints are in place, but no identity.
    succeed(&["snapshot", "restore", &path("backup.tar"), "--data-dir", &path("restored")]);
    std::fs::create_dir(within("begun")).expect("it can be made");
    put("begun", 0);
    drop(is_refused("begun"));
    put("begun", 1);
    drop(is_refused("begun"));
    std::fs::remove_dir_all(within("begun")).expect("it can be removed");
    succeed(&["snapshot", "restore", &path("backup.tar"), "--data-dir", &path("begun")]);
    has_all("begun");
    has_all("restored");
}

/// Goal: if two survivors of a cluster are both recovered by mistake, they form two separate clusters. Each has all
/// acknowledged writes from before and none of the other cluster. Both reject a node of the old cluster, which reports
/// that it has no majority and how to recover.
#[test]
fn two_that_were_recovered_by_mistake_refuse_each_other() {
    let three = Three::with_two_shards();
    let mut nodes = three.start_all();
    let before: Vec<String> = (0..6).map(|number| create(&three.addr(number % 3), "mail")).collect();
    // A linearizable read makes them catch up.
    (1..3).for_each(|place| before.iter().for_each(|id| assert_eq!(status(&three.addr(place), id), "PENDING")));
    nodes.drain(..).for_each(|node| drop(node.stop(Signal::SIGKILL)));
    for place in 1..3 {
        succeed(&["recover", "apply", &shown(&three.data(place))]);
    }
    let mut nodes: Vec<Codeq> = (1..3).map(|place| three.start(place, &[])).collect();
    (1..3).for_each(|place| ready(&three.addr(place)));
    let fresh = [1, 2].map(|place| create(&three.addr(place), "greet"));
    let mut old = three.start(0, &[]);
    for node in &mut nodes {
        let line = node.wait_for("raft.peer.rejected");
        assert!(line.contains("node-a") && line.contains("cluster-id-mismatch"), "{line}");
    }
    let added = run(&["member", "add", &three.peer(2), "--endpoints", &three.addr(1)], &[]);
    assert!(added.status.is_some_and(|status| status != 0), "{added:?}");
    let health = eventually("the old one says what to do", || {
        let answer = request(&three.addr(0), "/cluster/health", None, None).ok()?;
        answer.body.contains("codeq recover plan").then_some(answer)
    });
    assert_eq!((health.status, &health.json()["status"]), (503, &"unavailable".into()), "{health:?}");
    let told = run(&["status", "--endpoints", &three.addr(0)], &[]);
    assert!(told.output.contains("codeq recover plan") && told.output.contains("quorum lost"), "{told:?}");
    assert!(ask(&three.addr(0), "/web/status", None).body.contains("codeq recover plan"));
    let cluster = |place: usize| ask(&three.addr(place), "/cluster/nodes", None).json()["clusterId"].clone();
    assert!(cluster(0) != cluster(1) && cluster(0) != cluster(2) && cluster(1) != cluster(2));
    for (place, own) in [(1, 0), (2, 1)] {
        let addr = three.addr(place);
        let members = ask(&addr, "/cluster/nodes", None).json();
        assert_eq!((&members["quorum"]["voters"], &members["quorum"]["needed"]), (&1.into(), &1.into()), "{members}");
        before.iter().for_each(|id| assert_eq!(status(&addr, id), "PENDING", "{id}"));
        assert_eq!(status(&addr, &fresh[own]), "PENDING");
        assert_eq!(ask(&addr, &format!("{TASKS}/{}", fresh[1 - own]), None).status, 404, "it is the other one's");
    }
    old.skip();
    nodes.into_iter().chain([old]).for_each(stop);
}

/// Goal: after the loss of two of three disks under load, `recover plan` and `recover apply` restore all acknowledged
/// writes from the log and the checkpoint of the third node. The other nodes join with empty directories.
#[test]
fn the_last_of_three_nodes_is_recovered() {
    let three = Three::with_two_shards();
    let mut nodes = three.start_all();
    let before: Vec<String> = (0..10).map(|number| create(&three.addr(number % 3), "mail")).collect();
    succeed(&["snapshot", "trigger", "--endpoints", &three.addr(2)]);
    let held = claim(&three.addr(0), "mail");
    let after: Vec<String> = (0..10).map(|number| create(&three.addr(2), ["mail", "greet"][number % 2])).collect();
    // A linearizable read makes it catch up.
    after.iter().for_each(|id| assert_eq!(status(&three.addr(2), id), "PENDING"));
    let data = shown(&three.data(2));
    let running = run(&["recover", "plan", &data], &[]);
    assert!(running.status == Some(1) && running.output.contains("another process uses"), "{running:?}");
    nodes.drain(..).for_each(|node| drop(node.stop(Signal::SIGKILL)));
    let lose_two = || (0..2).for_each(|place| std::fs::remove_dir_all(three.data(place)).expect("it can be removed"));
    lose_two();

    // Nodes without data, started with the same command, report which node has the data.
    let list = three.list();
    nodes.extend((0..3).map(|place| three.start(place, &["--initial-cluster", &list])));
    for empty in &mut nodes[..2] {
        empty.wait_for("node-c has the cluster's data but cannot reach a majority of the voters: start the missing");
    }
    nodes.drain(..).for_each(|node| drop(node.stop(Signal::SIGKILL)));
    lose_two();

    let plan = succeed(&["recover", "plan", &data]);
    for text in ["node node-c of cluster", "intact", "recommended", "possible loss", "codeq recover apply"] {
        assert!(plan.contains(text), "{text}: {plan}");
    }
    let applied = succeed(&["recover", "apply", &data]);
    let listens = format!("--raft-addr {}", three.peer(2));
    let join = format!("--join {}", three.peer(2));
    let is_new = "is now node node-c of the new cluster";
    for text in ["the old data was copied to", "before-recovery-", is_new, &listens, &join] {
        assert!(applied.contains(text), "{text}: {applied}");
    }
    nodes.push(three.start(2, &[]));
    ready(&three.addr(2));
    for id in before.iter().chain(&after) {
        let found = ask(&three.addr(2), &format!("{TASKS}/{id}"), None);
        // The old lease has ended, but remains visible until the next entry.
        let is_there = ["PENDING", "IN_PROGRESS"].iter().any(|known| found.json()["status"] == *known);
        assert!(found.status == 200 && is_there, "{id}: {found:?}");
    }
    assert_eq!(complete(&three.addr(2), &held).status, 409, "leases are over");
    let fresh = create(&three.addr(2), "greet");
    for place in 0..2 {
        nodes.push(three.start(place, &["--join", &three.peer(2)]));
        ready(&three.addr(place));
    }
    for place in 0..3 {
        assert_eq!(status(&three.addr(place), &fresh), "PENDING");
        assert_eq!(status(&three.addr(place), &after[0]), "PENDING");
    }
    nodes.into_iter().for_each(stop);
}

/// Goal: if no directory has the latest data of every group, `recover plan` recommends none and `recover apply`
/// requires `--merge`, which combines the groups.
#[test]
fn groups_are_merged_when_no_directory_is_ahead_in_all() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let path = |name: &str| shown(&folder.path().join(name));
    let (server, ..) = with_tasks(&path("one"));
    stop(server);
    std::fs::create_dir_all(path("two/wal")).expect("it can be made");
    for part in ["", "wal"] {
        for entry in std::fs::read_dir(folder.path().join("one").join(part)).expect("it can be listed") {
            let entry = entry.expect("it can be listed");
            if entry.file_type().expect("it is known").is_file() {
                let to = folder.path().join("two").join(part).join(entry.file_name());
                std::fs::copy(entry.path(), to).expect("it can be copied");
            }
        }
    }
    // The shard follows the version in a task ID.
    let shard = |id: &str| id[15..18].to_owned();
    let mut created: Vec<String> = Vec::new();
    for (name, wanted) in [("one", "000"), ("two", "001")] {
        let (server, addr) = Codeq::serve(&path(name), &["--shards", "2"]);
        ready(&addr);
        let names = (0..).map(|number| format!("queue-{number}"));
        let found = names.map(|name| create(&addr, &name)).find(|id| shard(id) == wanted);
        created.extend(found);
        let id = created.last().expect("there is one");
        // Far more in this group than a few misses have put into the other one.
        let command = ask(&addr, &format!("{TASKS}/{id}"), None).json()["command"].as_str().map(str::to_owned);
        (0..50).for_each(|_| drop(create(&addr, command.as_deref().expect("it has a queue"))));
        stop(server);
    }
    let plan = succeed(&["recover", "plan", &path("one"), &path("two")]);
    assert!(plan.contains("with --merge: shard 0 from") && plan.contains("shard 1 from"), "{plan}");
    let refused = run(&["recover", "apply", &path("one"), &path("two")], &[]);
    assert!(refused.status == Some(1) && refused.output.contains("add --merge"), "{refused:?}");
    let applied = succeed(&["recover", "apply", &path("one"), &path("two"), "--merge"]);
    assert!(applied.contains("move") && applied.contains(&path("two")), "{applied}");
    let (server, addr) = Codeq::serve(&path("one"), &["--shards", "2"]);
    ready(&addr);
    created.iter().for_each(|id| assert_eq!(status(&addr, id), "PENDING", "{id}"));
    stop(server);
}

/// Goal: a backup is restored into a running cluster through any node. IDs and states match the backup, old leases are
/// invalid, and later tasks are missing. The command requires a confirmation for the right cluster.
#[test]
fn a_backup_is_restored_into_a_running_cluster() {
    let three = Three::with_two_shards();
    let nodes = three.start_all();
    let done = create(&three.addr(0), "mail");
    assert_eq!(complete(&three.addr(1), &claim(&three.addr(2), "mail")).status, 200);
    create(&three.addr(1), "held");
    let held = claim(&three.addr(0), "held");
    let waiting = create(&three.addr(2), "greet");
    let file = shown(&three.folder.path().join("backup.tar"));
    succeed(&["snapshot", "save", &file, "--endpoints", &three.addr(0)]);
    let late: Vec<String> = (0..20).map(|number| create(&three.addr(number % 3), "greet")).collect();
    let unconfirmed = put(&three.addr(1), "/cluster/snapshot?confirm=0123");
    assert_eq!((unconfirmed.status, &unconfirmed.json()["code"]), (409, &"wrong_cluster".into()), "{unconfirmed:?}");
    let restored = succeed(&["snapshot", "restore", &file, "--yes", "--endpoints", &three.addr(1)]);
    assert!(restored.contains("3 tasks in 2 shards") && restored.contains("into cluster"), "{restored}");
    for place in 0..3 {
        let addr = three.addr(place);
        assert_eq!((status(&addr, &done), status(&addr, &waiting)), ("COMPLETED".into(), "PENDING".into()));
        late.iter().for_each(|id| assert_eq!(ask(&addr, &format!("{TASKS}/{id}"), None).status, 404, "{id}"));
    }
    let refused = complete(&three.addr(2), &held);
    assert_eq!((refused.status, &refused.json()["code"]), (409, &"lease_lost".into()), "{refused:?}");
    let fresh = create(&three.addr(0), "greet");
    assert!(!late.contains(&fresh));
    for _ in 0..2 {
        assert_eq!(complete(&three.addr(1), &claim(&three.addr(2), "greet")).status, 200);
    }
    assert_eq!(status(&three.addr(2), &fresh), "COMPLETED");
    nodes.into_iter().for_each(stop);
}

/// Goal: if a node is killed at any moment of a restore, all groups on all nodes contain either the old data or the
/// backup, and the cluster accepts writes.
#[test]
fn a_crash_during_a_restore_leaves_the_old_or_the_new() {
    let three = Three::with_two_shards();
    let mut nodes: Vec<Option<Codeq>> = three.start_all().into_iter().map(Some).collect();
    // Queues of both shards.
    let names: Vec<String> = (0..8).map(|number| format!("queue-{number}")).collect();
    let all = |addr: &str| -> Vec<String> { names.iter().map(|name| create(addr, name)).collect() };
    let saved = all(&three.addr(0));
    let file = shown(&three.folder.path().join("backup.tar"));
    succeed(&["snapshot", "save", &file, "--endpoints", &three.addr(0)]);
    let begun = "restore started";
    let first = "shard 0 was restored";
    let second = "shard 1 was restored";
    for (victim, moment) in [(0, begun), (0, first), (0, second), (1, first), (2, second)] {
        let later = all(&three.addr(0));
        let node = nodes[victim].as_mut().expect("it runs");
        node.skip();
        // The server that coordinates the restore logs its start.
        let asked = three.addr(if moment == begun { victim } else { (victim + 1) % 3 });
        let args = ["snapshot", "restore", &file, "--yes", "--endpoints", &asked].map(str::to_owned);
        let restoring = std::thread::spawn(move || run(&args.each_ref().map(String::as_str), &[]));
        node.wait_for(moment);
        drop(nodes[victim].take().map(|node| node.stop(Signal::SIGKILL)));
        let end = restoring.join().expect("it does not panic");
        nodes[victim] = Some(three.start(victim, &[]));
        (0..3).for_each(|place| ready(&three.addr(place)));
        eventually("the restore is decided", || {
            let body = r#"{"command":"other","payload":{}}"#;
            (request(&three.addr(victim), TASKS, None, Some(body)).ok()?.status == 202).then_some(())
        });
        let found = |place: usize, id: &String| ask(&three.addr(place), &format!("{TASKS}/{id}"), None).status;
        let is_old = found(0, &later[0]) == 200;
        for place in 0..3 {
            saved.iter().for_each(|id| assert_eq!(found(place, id), 200, "{moment}: {id} was there before: {end:?}"));
            let expected = if is_old { 200 } else { 404 };
            later.iter().for_each(|id| assert_eq!(found(place, id), expected, "{moment}, at {place}: {id}: {end:?}"));
        }
        // A decided restore is complete, and so is one that was acknowledged.
        assert!(!is_old || (moment == begun && end.status != Some(0)), "{moment}: {end:?}");
    }
    nodes.into_iter().flatten().for_each(stop);
}
