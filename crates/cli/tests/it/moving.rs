//! Export and import between two servers, and the commands that delete queues and set quotas.

use serde_json::{Value, json};

use crate::process::request;
use crate::task::MemoryServer;
use crate::test_server::Fixture;

/// Runs a command that must succeed, and returns its output.
#[track_caller]
fn run(server: &MemoryServer, args: &[&str]) -> String {
    // On a busy machine, a request of an import can outlast the default.
    let end = server.run(&[args, &["--timeout", "2m"]].concat());
    assert_eq!(end.status, Some(0), "{end:?}");
    end.output
}

/// Runs a command that must fail with this text.
#[track_caller]
fn fails(server: &MemoryServer, args: &[&str], text: &str) {
    let end = server.run(args);
    assert!(end.status != Some(0) && format!("{end:?}").contains(text), "{end:?}");
}

fn post(server: &MemoryServer, path: &str, body: &str) -> Value {
    let addr = server.url().trim_start_matches("http://");
    let answer = request(addr, &format!("/v1/codeq{path}"), None, Some(body)).expect("the server answers");
    assert!(answer.status < 300, "{}", answer.json());
    answer.json()
}

/// Claims a task, and ends its attempt with this command.
fn attempt(server: &MemoryServer, queue: &str, command: &[&str]) -> Value {
    let task = server.json(&["task", "claim", queue]);
    let [id, token] = ["id", "leaseToken"].map(|name| task[name].as_str().expect("the claim has it"));
    run(server, &[&["task", command[0], id, "--lease-token", token], &command[1..]].concat());
    task
}

/// Returns the tasks of a queue, oldest first.
fn tasks(server: &MemoryServer, queue: &str) -> Vec<Value> {
    let path =
        format!("/v1/codeq/tasks?command={queue}&order=created&include=payload&consistency=linearizable&wait=10s");
    let page = request(server.url().trim_start_matches("http://"), &path, None, None).expect("the server answers");
    page.json()["tasks"].as_array().expect("it is a page").clone()
}

/// Goal: options, due times, remaining attempts, policies, pauses and schedules arrive in a cluster with other shards.
#[test]
fn tasks_keep_their_options() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("tasks.jsonl").display().to_string();
    let (source, target) = (MemoryServer::start(&[]), MemoryServer::start(&["--shards", "3"]));
    let options = json!({
        "command": "full", "priority": 7, "maxAttempts": 9, "webhook": "https://example.com/done",
        "delaySeconds": 3_600, "expiresInSeconds": 300_000_000, "attemptTimeoutSeconds": 1.5,
        "retry": {"policy": "fixed", "baseSeconds": 2}, "labels": {"a": "b"}, "orderingKey": "o", "fairnessKey": "f",
        "idempotencyKey": "k", "idempotencyMode": "untilEnded",
    });
    post(&source, "/tasks", &options.to_string().replacen('{', "{\"payload\": {\"n\":\n1.50},", 1));
    for payload in ["1", "2"] {
        source.create("retried", payload, &["--ordering-key", "o", "--max-attempts", "3"]);
    }
    attempt(&source, "retried", &["nack", "--delay", "10m"]);
    run(
        &source,
        &["queue", "policy", "set", "full", "--max-attempts", "2", "--priority-tiers", "1", "--max-in-flight", "4"],
    );
    run(&source, &["queue", "pause", "full", "--reason", "moving"]);
    run(&source, &["schedule", "set", "report", "daily", "[1]", "--cron", "0 7 * * *", "--time-zone", "Europe/Berlin"]);
    run(&source, &["schedule", "pause", "report", "daily"]);

    assert!(run(&source, &["export", &file]).contains("exported: tasks 3, policies 1, schedules 1"));
    assert!(run(&target, &["import", &file]).contains("imported: tasks 3, policies 1, schedules 1"));
    let without = |mut object: Value, names: &[&str]| {
        object.as_object_mut().expect("it is an object").retain(|name, _| !names.contains(&name.as_str()));
        object
    };
    let same = |read: &dyn Fn(&MemoryServer) -> Value| {
        let [before, after] =
            [&source, &target].map(|server| without(read(server), &["id", "createdAt", "updatedAt", "runAt"]));
        assert_eq!(before, after);
    };
    same(&|server| tasks(server, "full").remove(0));
    same(&|server| server.json(&["queue", "policy", "get", "full"]));
    same(&|server| server.json(&["schedule", "show", "report", "daily"]));
    assert_eq!(target.json(&["queue", "get", "full"])["pauseReason"], "moving");
    let retried = tasks(&target, "retried");
    let found: Vec<_> =
        retried.iter().map(|task| json!([task["payload"], task["attempts"], task["maxAttempts"]])).collect();
    assert_eq!(found, [json!([1, 1, 3]), json!([2, null, 3])]);
    // The retry still holds up its key. The end of a delay is converted between two clocks, each rounded on its own.
    let due = |task: &Value| task["runAt"].as_str().and_then(api::time::parse).expect("it is delayed");
    for queue in ["full", "retried"] {
        let before = due(&tasks(&source, queue)[0]);
        assert!(due(&tasks(&target, queue)[0]).abs_diff(before) <= 1, "{queue}");
        assert_eq!(target.run(&["task", "claim", queue]).status, Some(10));
    }
    let id = tasks(&target, "full")[0]["id"].as_str().expect("it has an id").to_owned();
    assert!(run(&target, &["task", "get", &id, "-o", "json"]).contains("1.50"), "the payload keeps its text");
    source.stop();
    target.stop();
}

/// Goal: after an interrupted and repeated import, workers get each task once, in the same order as from the source.
#[test]
fn a_repeated_import_keeps_the_order() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("tasks.jsonl").display().to_string();
    let (source, target) = (MemoryServer::start(&[]), MemoryServer::start(&[]));
    source.create("mail", "1", &[]);
    source.create("mail", "2", &["--ordering-key", "o"]);
    source.create("mail", "3", &["--idempotency-key", "k", "--idempotency-mode", "replace"]);
    source.create("mail", "4", &["--ordering-key", "o", "--priority", "9"]);
    attempt(&source, "mail", &["abandon"]);
    source.create("mail", "5", &["--priority", "5"]);
    assert!(source.with_input(&["task", "create", "many", "--lines"], "1\n".repeat(450)).status.success());
    run(&source, &["export", &file]);

    run(&target, &["tenant", "quota", "*", "--max-tasks", "3"]);
    fails(&target, &["import", &file], "quota_exceeded");
    assert_eq!(target.json(&["tenant", "quota", "default"])["tasks"], 3);
    run(&target, &["tenant", "quota", "*", "--max-tasks", "none"]);
    assert!(run(&target, &["import", &file]).contains("tasks 452, policies 0, schedules 0; tasks that existed: 3"));
    assert!(run(&target, &["import", &file]).contains("imported: nothing"));
    for server in [source, target] {
        let order = [(); 5].map(|()| attempt(&server, "mail", &["complete"])["payload"].clone());
        assert_eq!(order, [5, 2, 4, 3, 1]);
        assert_eq!(server.run(&["task", "claim", "mail"]).status, Some(10));
        server.stop();
    }
}

#[test]
fn a_queue_with_a_limit_is_never_spread() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("tasks.jsonl").display().to_string();
    let source = MemoryServer::start(&[]);
    let target = MemoryServer::start(&["--shards", "4", "--spread-queues", "true"]);
    run(&source, &["queue", "policy", "set", "mail", "--max-in-flight", "2", "--max-pending-per-key", "1"]);
    source.create("mail", "1", &["--fairness-key", "a"]);
    let second = r#"{"command": "mail", "payload": 2, "fairnessKey": "a"}"#;
    let refused = request(source.url().trim_start_matches("http://"), "/v1/codeq/tasks", None, Some(second)).unwrap();
    assert_eq!(refused.json()["code"], "queue_full");
    source.create("print", "1", &[]);
    run(&source, &["export", &file]);

    let end = target.run(&["import", &file]);

    assert!(end.status == Some(0) && !format!("{end:?}").contains("spread"), "{end:?}");
    let spread = ["mail", "print"].map(|queue| target.json(&["queue", "get", queue])["spread"] == true);
    assert_eq!(spread, [false, true]);
    let limits = &target.json(&["queue", "policy", "get", "mail"])["policy"]["limits"];
    assert_eq!(*limits, json!({"maxInFlight": 2, "maxPendingPerKey": 1}));
    [source, target].into_iter().for_each(MemoryServer::stop);
}

/// Returns the number of live tasks of the default tenant in each shard.
fn tasks_by_shard(server: &MemoryServer) -> Vec<u64> {
    let usage = server.json(&["tenant", "quota", "default"]);
    let shards = usage["shards"].as_array().expect("it is a list");
    shards.iter().map(|shard| shard["tasks"].as_u64().expect("it is a number")).collect()
}

/// Goal: the policy in the file or the setting spreads a queue before its tasks arrive. A repeat finds each task, also
/// after the queue has returned to its home or was spread again, and without the record of the complete import.
#[test]
fn an_import_uses_all_shards_of_a_spread_queue() {
    for by_setting in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("tasks.jsonl").display().to_string();
        let source = MemoryServer::start(&[]);
        let target = MemoryServer::start(&["--shards", "4", "--spread-queues", &by_setting.to_string()]);
        if !by_setting {
            run(&source, &["queue", "policy", "set", "mail", "--spread", "true"]);
        }
        assert!(source.with_input(&["task", "create", "mail", "--lines"], "1\n".repeat(400)).status.success());
        run(&source, &["export", &file]);

        assert!(run(&target, &["import", &file]).contains("imported: tasks 400,"));

        let divided = tasks_by_shard(&target);
        assert!(divided.iter().all(|tasks| *tasks > 40), "{divided:?}");
        for spread in ["true", "false", "true"] {
            run(&target, &["queue", "policy", "set", "mail", "--spread", spread]);
            run(&target, &["value", "cleanup", "--older-than", "0s"]);
            assert!(run(&target, &["import", &file]).contains("tasks that existed: 400"));
            assert_eq!(tasks_by_shard(&target), divided);
        }
        [source, target].into_iter().for_each(MemoryServer::stop);
    }
}

/// Goal: an import that continues a month later creates no task twice, although the first ones have run and are gone.
/// A line that the user adds is new, and so is the whole file under another name.
#[test]
fn an_import_continues_at_any_time() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tasks.jsonl");
    let (source, mut target) = (MemoryServer::start(&[]), Fixture::start(&[]));
    let url = format!("http://{}", target.addr);
    let command = |line: &str| {
        let line = format!("{line} --timeout 2m").replace("FILE", path.to_str().unwrap());
        crate::process::run(&Vec::from_iter(line.split(' ')), &[("CODEQ_ENDPOINTS", &url)]).output
    };
    assert!(source.with_input(&["task", "create", "mail", "--lines"], "1\n".repeat(450)).status.success());
    run(&source, &["export", path.to_str().unwrap()]);
    command("tenant quota * --max-tasks 250");
    assert!(command("import FILE").contains("quota_exceeded"));
    command("tenant quota * --max-tasks none");
    command("task cancel-many mail");
    assert_eq!(target.ask("advance 2592000000"), "ok");

    let output = command("import FILE");

    assert!(output.contains("tasks 200, policies 0, schedules 0; tasks that existed: 250"), "{output}");
    let whole = std::fs::read_to_string(&path).unwrap();
    let (begin, rest) = whole.split_once('\n').unwrap();
    let added = r#"{"type":"task","id":"mine","queue":"mail","payload":"2","options":{}}"#;
    std::fs::write(&path, [begin, added, rest].join("\n")).unwrap();
    let output = command("import FILE");
    assert!(output.contains("tasks 1, policies 0, schedules 0; tasks that existed: 450"), "{output}");
    assert!(command("import FILE --again second").contains("imported: tasks 451,"));
    source.stop();
    target.stop();
}

/// Goal: one export has all tenants, also one with only a schedule or a quota. Dead letters keep their errors, and
/// neither a full queue nor a quota refuses them or the live tasks.
#[test]
fn all_tenants_move_with_their_quotas_and_dead_letters() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("cluster.jsonl").display().to_string();
    let tokens = folder.path().join("tokens");
    std::fs::write(&tokens, crate::tenants::TOKENS).unwrap();
    let tokens = tokens.to_str().unwrap();
    let source = MemoryServer::start(&["--tokens-file", tokens]);
    let target = MemoryServer::start(&["--tokens-file", tokens, "--shards", "2"]);
    let operate = |server: &MemoryServer, line: &str| {
        let args: Vec<&str> = line.split(' ').chain(["--timeout", "2m"]).collect();
        let end = crate::process::run(&args, &[("CODEQ_ENDPOINTS", server.url()), ("CODEQ_TOKEN", "operator")]);
        assert_eq!(end.status, Some(0), "{line}: {end:?}");
        end.output
    };
    // An operator cannot claim, so the task dies on a server without tokens, and moves twice.
    let origin = MemoryServer::start(&[]);
    let options = ["--max-attempts", "1", "--ordering-key", "o", "--idempotency-key", "k", "--label", "a:b"];
    let id = origin.create("mail", "\"dead\"", &options);
    let task = origin.json(&["task", "claim", "mail"]);
    let stack = "line\n".repeat(1_000);
    let nack = json!({"leaseToken": task["leaseToken"], "reason": "no", "errorType": "Bounce", "errorStack": stack});
    post(&origin, &format!("/tasks/{id}/nack"), &nack.to_string());
    ["1", "2", "3"].into_iter().for_each(|payload| drop(origin.create("mail", payload, &["--ordering-key", "o"])));
    run(&origin, &["queue", "policy", "set", "mail", "--max-pending", "1", "--max-payload-bytes", "1"]);
    assert!(run(&origin, &["export", &file]).contains("without their idempotency keys (1)"));
    for line in [
        &*format!("import {file} --tenant default"),
        "task create mail 4 --tenant acme",
        "schedule set report daily 1 --every 100d --tenant planner",
        "tenant set acme --max-in-flight 6",
        "tenant quota idle --max-bytes 700",
        "tenant storage acme --max-bytes 9000000",
        "tenant quota * --max-tasks 2",
    ] {
        operate(&source, line);
    }

    let counts = "tasks 4, policies 1, schedules 1, dead letters 1, tenants 4, limits of tenants 4";
    std::fs::remove_file(&file).unwrap();
    let exported = operate(&source, &format!("export --all-tenants {file}"));
    assert!(exported.contains(counts), "{exported}");
    assert!(operate(&target, &format!("import {file}")).contains(counts));
    assert!(operate(&target, &format!("import {file}")).contains("imported: nothing"));
    fails(&target, &["import", &file, "--tenant", "acme"], "the file names its tenants");

    assert_eq!(operate(&target, "tenant list"), "acme\ndefault\nidle\nplanner\n");
    let moved = operate(&target, "dlq list --field id");
    let fields = "state,payload,attempts,maxAttempts,error,errorType,errorStack,orderingKey,labels";
    assert_eq!(
        operate(&target, &format!("task get {} --field {fields}", moved.trim())),
        run(&origin, &["task", "get", &id, "--field", fields])
    );
    let [before, after] = [&source, &target].map(|server| {
        let lines = [
            "task list --tenant default --state ready --field command,orderingKey",
            "task list --tenant acme --field command,state",
            "schedule list --tenant planner --field name",
            "tenant get acme",
            "tenant quota idle --field own,maxTasks",
            "tenant storage acme --field own",
        ];
        lines.map(|line| operate(server, line))
    });
    assert_eq!(before, after);
    [origin, source, target].into_iter().for_each(MemoryServer::stop);
}

/// Goal: the tasks of an ordering key run in the same order after a move, also with a redrive and a new task.
#[test]
fn ordering_keys_keep_their_retries_and_dead_letters_in_place() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tasks.jsonl").display().to_string();
    let (source, target) = (MemoryServer::start(&[]), MemoryServer::start(&["--shards", "2"]));
    let key = ["--ordering-key", "o"];
    source.create("mail", "1", &["--ordering-key", "o", "--max-attempts", "1"]);
    source.create("mail", "2", &key);
    source.create("mail", "3", &key);
    source.create("mail", "4", &["--ordering-key", "o", "--delay", "1h"]);
    source.create("mail", "5", &key);
    attempt(&source, "mail", &["nack"]);
    attempt(&source, "mail", &["nack", "--delay", "10m", "--reason", "busy"]);

    run(&source, &["export", &file]);
    run(&target, &["import", &file]);

    for server in [source, target] {
        server.create("mail", "6", &key);
        assert_eq!(server.run(&["task", "claim", "mail"]).status, Some(10), "the retry holds up its key");
        let all = tasks(&server, "mail");
        let task = |payload: u64| all.iter().find(|task| task["payload"] == payload).unwrap();
        assert_eq!((&task(2)["attempts"], &task(2)["lastError"]), (&json!(1), &json!("busy")));
        for (payload, action) in [(1, "redrive"), (2, "edit"), (4, "edit")] {
            let id = task(payload)["id"].as_str().unwrap();
            let when: &[&str] = if action == "edit" { &["--delay", "0s"] } else { &[] };
            run(&server, &[&["task", action, id], when].concat());
        }
        let order = [(); 6].map(|()| attempt(&server, "mail", &["complete"])["payload"].clone());
        assert_eq!(order, [1, 2, 3, 4, 5, 6]);
        server.stop();
    }
}

/// Goal: a task that has the turn keeps it, also against an older one that has become due later.
#[test]
fn the_turn_of_an_ordering_key_moves_with_its_task() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tasks.jsonl").display().to_string();
    let (source, target) = (MemoryServer::start(&[]), MemoryServer::start(&[]));
    for (queue, end) in [("ready", None), ("retried", Some("nack")), ("released", Some("abandon"))] {
        let older = source.create(queue, "1", &["--ordering-key", "o", "--delay", "1h"]);
        source.create(queue, "2", &["--ordering-key", "o"]);
        end.into_iter().for_each(|end| drop(attempt(&source, queue, &[end, "--delay", "10m"])));
        run(&source, &["task", "edit", &older, "--delay", "0s"]);
    }

    run(&source, &["export", &file, "--dead-letters"]);
    run(&target, &["import", &file]);

    for server in [source, target] {
        assert_eq!(server.json(&["task", "claim", "ready"])["payload"], 2);
        assert_eq!(server.run(&["task", "claim", "retried", "released"]).status, Some(10));
        server.stop();
    }
}

/// Goal: a policy refuses no schedule that the source has accepted, and its window applies to the imported keys.
#[test]
fn a_policy_binds_imported_keys_and_refuses_no_schedule() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("tasks.jsonl").display().to_string();
    let source = MemoryServer::start(&[]);
    let mut target = Fixture::start(&[]);
    let url = format!("http://{}", target.addr);
    let import = || crate::process::run(&["import", &file, "--timeout", "2m"], &[("CODEQ_ENDPOINTS", &url)]).output;
    run(&source, &["schedule", "set", "mail", "rare", "\"long payload\"", "--every", "100d"]);
    run(&source, &["queue", "policy", "set", "mail", "--idempotency-window", "7d", "--max-payload-bytes", "2"]);
    source.create("mail", "1", &["--idempotency-key", "k"]);

    run(&source, &["export", &file]);
    assert!(import().contains("tasks 1, policies 1, schedules 1"));

    assert_eq!(target.ask("advance 172800000"), "ok");
    let create = ["task", "create", "mail", "2", "--idempotency-key", "k"];
    assert!(crate::process::run(&create, &[("CODEQ_ENDPOINTS", &url)]).output.contains("idempotency_conflict"));
    source.stop();
    target.stop();
}

/// Goal: what cannot move stops the export or is reported, and an import refuses an incomplete file as a whole.
#[test]
fn nothing_is_dropped_in_silence() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let path = folder.path().join("tasks.jsonl");
    let file = path.display().to_string();
    let (source, target) = (MemoryServer::start(&[]), MemoryServer::start(&[]));
    source.create("mail", "1", &["--max-attempts", "2"]);
    source.json(&["task", "claim", "mail"]);
    let last = r#"{"command": "part", "payload": 2, "dependsOnAll": true}"#;
    post(&source, "/batches", &format!(r#"{{"tasks": [{{"command": "part", "payload": 1}}, {last}]}}"#));
    fails(&source, &["export", &file], "is leased");
    fails(&source, &["export", &file, "--queue", "part"], "belongs to a batch");
    fails(&source, &["export", &file, "--queue", "typo"], "no queue typo");
    assert!(!path.exists());
    let forced = format!("{:?}", source.run(&["export", &file, "--force"]));
    assert!(forced.contains("can run twice") && forced.contains("without the batch"), "{forced}");
    assert!(forced.contains("other tasks do not move (1)"), "{forced}");
    fails(&source, &["export", &file, "--force"], "cannot create");

    let whole = std::fs::read_to_string(&path).expect("the file exists");
    let write = |text: &str| std::fs::write(&path, text).expect("the file can be written");
    write(whole.trim_end().rsplit_once('\n').expect("it has several lines").0);
    fails(&target, &["import", &file], "incomplete");
    write(&whole.replace(r#""payload":"1""#, r#""payload":"{""#));
    fails(&target, &["import", &file], "line 2");
    write(&whole.lines().filter(|line| !line.contains(r#""queue":"mail""#)).collect::<Vec<_>>().join("\n"));
    let edited = target.run(&["import", &file]);
    assert!(edited.status == Some(0) && edited.output.contains("is 1, but the export wrote 2"), "{edited:?}");
    assert_eq!(["mail", "part"].map(|queue| tasks(&target, queue).len()), [0, 1]);
    write(&whole.replace(r#""maxAttempts":5"#, r#""expiresAt":"2020-01-01T00:00:00Z""#));
    fails(&target, &["import", &file], "has left out task number 1");
    assert!(run(&target, &["import", &file, "--again", "rest"]).contains("expired: 1"));
    let moved = tasks(&target, "mail").remove(0);
    assert_eq!((&moved["state"], &moved["maxAttempts"]), (&json!("READY"), &json!(2)));
    source.stop();
    target.stop();
}

/// Goal: an interval counts from a date, also after a move. In a file of version 0.4, which has no counts, it keeps the
/// multiples since 1970. Blank lines do not matter.
#[test]
fn intervals_keep_their_times() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("tasks.jsonl").display().to_string();
    let server = MemoryServer::start(&[]);
    run(&server, &["schedule", "set", "report", "often", "--every", "7d", "--start-at", "2100-02-01"]);
    run(&server, &["export", &file]);
    let whole = std::fs::read_to_string(&file).expect("the file exists");
    let (uncounted, _) = whole.split_once(r#","counts":"#).expect("it has counts");
    let older = uncounted.replace(r#","countsFromStart":true"#, "") + "}";
    for (text, first) in [(whole, "2100-02-01T00:00:00.000Z"), (older, "2100-02-04T00:00:00.000Z")] {
        run(&server, &["schedule", "delete", "report", "often"]);
        std::fs::write(&file, text + "\n \r\n").expect("the file can be written");
        run(&server, &["import", &file]);
        assert_eq!(server.json(&["schedule", "get", "report", "often"])["nextRuns"][0]["at"], first);
    }
    server.stop();
}

/// Goal: `--purge` removes what prevents the deletion of a queue, in this queue only, and not while a task is leased.
#[test]
fn a_queue_is_purged_and_deleted() {
    let server = MemoryServer::start(&[]);
    for queue in ["mail", "other"] {
        server.create(queue, "1", &["--max-attempts", "1"]);
        attempt(&server, queue, &["nack"]);
        server.create(queue, "2", &["--delay", "1h"]);
        run(&server, &["schedule", "set", queue, "rare", "1", "--cron", "0 0 29 2 *"]);
    }
    let leased = server.create("mail", "3", &[]);
    server.json(&["task", "claim", "mail"]);
    fails(&server, &["queue", "delete", "mail"], "has schedules");
    fails(&server, &["queue", "delete", "mail", "--purge"], "--yes");
    fails(&server, &["queue", "delete", "mail", "--purge", "--yes"], "workers hold 1");
    run(&server, &["task", "cancel", &leased, "--force"]);
    run(&server, &["queue", "delete", "mail", "--purge", "--yes"]);
    assert_eq!(run(&server, &["queue", "list", "--field", "command,delayed,dlq"]).trim(), "other\t1\t1");
    assert_eq!(run(&server, &["schedule", "list", "--field", "command"]).trim(), "other");
    let tasks = json!([{"command": "up", "payload": 1}, {"command": "down", "payload": 2, "dependsOnAll": true}]);
    post(&server, "/batches", &json!({"tasks": tasks}).to_string());
    run(&server, &["queue", "delete", "down", "--purge", "--yes"]);
    attempt(&server, "up", &["complete"]);
    assert_eq!(server.run(&["task", "claim", "down"]).status, Some(10));
    server.stop();
}

/// Goal: a debounced key moves with its newest task, so that the next change replaces that one and runs last.
#[test]
fn a_debounced_key_stays_with_the_newest_task() {
    let [source, target] = [(); 2].map(|()| MemoryServer::start(&[]));
    let change = |server: &MemoryServer, version: &str, delay: &str| {
        let debounced = ["--idempotency-key", "k", "--idempotency-mode", "debounce"];
        run(server, &[&["task", "create", "index", version, "--delay", delay], &debounced[..]].concat());
    };
    change(&source, "1", "0s");
    let running = source.json(&["task", "claim", "index"]);
    change(&source, "2", "1h");
    let [id, token] = ["id", "leaseToken"].map(|name| running[name].as_str().expect("the claim has it"));
    run(&source, &["task", "abandon", id, "--lease-token", token]);
    let folder = tempfile::tempdir().expect("a folder can be made");
    let file = folder.path().join("tasks.jsonl").display().to_string();
    run(&source, &["export", &file]);
    run(&target, &["import", &file]);
    change(&target, "3", "0s");
    let states = tasks(&target, "index").into_iter().map(|task| format!("{} {}", task["payload"], task["state"]));
    assert_eq!(Vec::from_iter(states), [r#"1 "READY""#, r#"2 "CANCELLED""#, r#"3 "READY""#]);
    source.stop();
    target.stop();
}

/// Goal: a second export doubles no task that has run, and loses none that was cancelled after a rehearsal.
#[test]
fn another_export_of_the_same_tasks_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let [first, second, third] = ["1", "2", "3"].map(|name| folder.path().join(name).display().to_string());
    let [source, target] = [(); 2].map(|()| MemoryServer::start(&[]));
    source.create("mail", "1", &["--idempotency-key", "k"]);
    run(&source, &["export", &first]);
    run(&target, &["import", &first]);
    run(&target, &["task", "cancel-many", "mail"]);
    source.create("mail", "2", &[]);
    run(&source, &["export", &second]);

    fails(&target, &["import", &second], "may have had the same tasks of mail");
    fails(&target, &["import", &second, "--again", "real"], "belongs to a cancelled task");

    run(&target, &["task", "cleanup", "--older-than", "0s", "--keyed"]);
    run(&target, &["import", &second, "--again", "real"]);
    run(&source, &["queue", "purge", "mail", "--yes"]);
    source.create("mail", "3", &[]);
    run(&source, &["export", &third]);
    run(&target, &["import", &third]);
    assert_eq!(target.json(&["queue", "get", "mail"])["ready"], 3);
    [source, target].into_iter().for_each(MemoryServer::stop);
}
