//! `codeq worker`.

use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;

use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::signal::unix::SignalKind;

use crate::process::eventually;
use crate::task::MemoryServer;
use crate::vocabulary::words;

/// Creates a named pipe in this directory. Opening it blocks until the other end is open.
fn pipe(folder: &Path, name: &str) -> String {
    let path = folder.join(name).display().to_string();
    let made = std::process::Command::new("mkfifo").arg(&path).status().expect("the program is there");
    assert!(made.success());
    path
}

/// The state and the attempts of a task.
fn shown(server: &MemoryServer, id: &str) -> (String, u64) {
    let task = server.json(&["task", "get", id]);
    (task["state"].as_str().expect("it has one").to_owned(), task["attempts"].as_u64().unwrap_or_default())
}

/// Goal: the exit status of a program determines the outcome of its task, its standard output the result, and its
/// standard error the reason.
#[test]
fn programs_work_on_tasks() {
    let server = MemoryServer::start(&["--queue-backoff-policy", "fixed", "--queue-backoff-base", "1ms"]);
    let line = r#"read payload
        case $payload in
        1) echo '{"id":"'$CODEQ_TASK_ID'"}' ;;
        2) echo plain; echo text ;;
        3) printf '\033[2Jnever' >&2; exit 65 ;;
        4) exit 7 ;;
        5) head -c 1100000 /dev/zero | tr '\0' x ;;
        esac"#;
    let ids: Vec<String> = ["1", "2", "3", "4", "5"].map(|n| server.create("work", n, &["--max-attempts", "2"])).into();
    // One of them takes two runs.
    let worker = server.worker("work", &["--slots", "2", "--tasks", "6"], line);
    let end = worker.end();
    assert_eq!(end.status, Some(0), "{end:?}");
    for line in [
        format!("task {}: attempt 1 of 2 failed: exit status 65: \\u{{1b}}[2Jnever; the task has failed", ids[2]),
        format!("task {}: attempt 1 of 2 failed: exit status 7; next attempt in ", ids[3]),
        format!("task {}: attempt 2 of 2 failed: exit status 7; no attempts are left, the task is dead", ids[3]),
        "2 completed, 2 failed, 1 dead, 0 cancelled, 1 to be retried, 0 returned, 0 lost".into(),
    ] {
        assert!(end.output.contains(&line), "{line}: {end:?}");
    }
    let ended = ids.iter().map(|id| {
        let task = server.json(&["task", "get", id]);
        let end = server.run(&["task", "watch", id, "-o", "json"]);
        let result: Value = serde_json::from_str(&end.output).unwrap();
        (task["state"].clone(), result["result"].clone(), result["error"].clone())
    });
    let ended: Vec<_> = ended.collect();
    assert_eq!(ended[0], ("COMPLETED".into(), serde_json::json!({"id": ids[0]}), Value::Null));
    assert_eq!(ended[1], ("COMPLETED".into(), serde_json::json!({"output": "plain\ntext"}), Value::Null));
    assert_eq!(ended[2], ("FAILED".into(), Value::Null, "exit status 65: \u{1b}[2Jnever".into()));
    assert_eq!(ended[3], ("DEAD".into(), Value::Null, "exit status 7".into()));
    assert_eq!(ended[4].0, "FAILED");
    assert!(ended[4].2.as_str().is_some_and(|error| error.starts_with("result_too_large: ")), "{}", ended[4].2);
    server.stop();
}

/// Goal: after SIGTERM, the worker claims no more tasks and waits for running programs. When the time limit ends, it
/// stops the remaining programs and returns their tasks.
#[test]
fn a_worker_that_is_asked_to_stop_loses_nothing() {
    let server = MemoryServer::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let go = folder.path().join("go");
    let ids = ["quick", "polite", "stubborn"].map(|kind| server.create("work", &format!("\"{kind}\""), &[]));
    let line = format!(
        r#"read payload; echo "began $payload" >&2
        case $payload in
        *quick*) while ! test -e {go}; do sleep 0.02; done; echo done ;;
        *polite*) trap 'exit 75' TERM; while :; do sleep 0.02; done ;;
        *) trap '' TERM; while :; do sleep 0.02; done ;;
        esac"#,
        go = go.display()
    );
    let mut worker = server.worker("work", &["--slots", "3", "--drain", "3s", "--stop", "3s"], &line);
    for _ in 0..3 {
        worker.wait_for("began");
    }
    worker.signal(Signal::SIGTERM);
    worker.wait_for("stopping");
    std::fs::write(&go, "").unwrap();
    let end = worker.end();
    assert_eq!(end.status, Some(0), "{end:?}");
    assert!(
        end.output.contains("1 completed, 0 failed, 0 dead, 0 cancelled, 0 to be retried, 2 returned, 0 lost"),
        "{end:?}"
    );
    let attempts = |id| server.json(&["task", "get", id])["attempts"].clone();
    assert_eq!(server.state(&ids[0]), "COMPLETED");
    assert_eq!([server.state(&ids[1]), server.state(&ids[2])], ["READY", "READY"]);
    assert_eq!([attempts(&ids[1]), attempts(&ids[2])], [Value::Null, Value::Null], "no attempt is counted");
    server.stop();
}

/// Goal: if a worker is killed, its program is killed as well, the lease ends and another worker completes the task.
#[test]
fn a_task_of_a_killed_worker_is_done_by_another() {
    let server = MemoryServer::start(&["--queue-backoff-policy", "fixed", "--queue-backoff-base", "1ms"]);
    let folder = tempfile::tempdir().unwrap();
    let held = pipe(folder.path(), "held");
    let id = server.create("work", "1", &[]);
    let mut first = server.worker("work", &["--lease", "6s"], &format!("echo began >&2; exec sleep 600 > {held}"));
    // The worker forwards the output of a program only after it has registered the program with its guard.
    first.wait_for("began");
    let mut held = File::open(held).unwrap();
    drop(first);
    assert_eq!(held.read_to_end(&mut Vec::new()).unwrap(), 0, "the pipe closes when the program has ended");
    let second = server.worker("work", &["--tasks", "1"], "echo $CODEQ_TASK_ATTEMPT");
    assert_eq!(second.end().status, Some(0));
    let task = server.json(&["task", "get", &id]);
    assert_eq!((&task["state"], &task["attempts"]), (&"COMPLETED".into(), &2.into()));
    server.stop();
}

/// Goal: `task create --wait` prints the result that a worker reports, and its exit status tells whether the task
/// completed.
#[test]
fn a_new_task_is_waited_for() {
    let server = MemoryServer::start(&[]);
    let worker = server.worker("work", &["--tasks", "2"], "read n; test $n = 1 || exit 65; echo done");
    let done = server.json(&["task", "create", "work", "1", "--wait"]);
    assert_eq!((&done["status"], &done["result"]), (&"COMPLETED".into(), &serde_json::json!({"output": "done"})));
    assert_eq!(server.run(&["task", "create", "work", "2", "--wait=1m"]).status, Some(1));
    assert_eq!(worker.end().status, Some(0));
    server.stop();
}

/// Goal: the worker extends a lease while its program runs, and stops the program of a cancelled task.
#[test]
fn a_lease_is_kept_and_a_cancelled_program_stops() {
    let server = MemoryServer::start(&[]);
    let id = server.create("work", "1", &[]);
    let mut worker = server.worker("work", &["--lease", "6s", "--tasks", "1"], "echo began >&2; exec sleep 600");
    worker.wait_for("began");
    let until = || server.json(&["task", "get", &id])["leaseUntil"].as_str().expect("it is held").to_owned();
    let first = until();
    eventually("the lease is extended", || (until() > first).then_some(()));
    assert_eq!(server.json(&["task", "cancel", &id])["cancelRequested"], true);
    let end = worker.end();
    assert_eq!(end.status, Some(0), "{end:?}");
    assert!(end.output.contains("attempt 1 of 5 stopped; the task is cancelled"), "{end:?}");
    assert_eq!(server.state(&id), "CANCELLED");
    server.stop();
}

/// Goal: a missing program claims no task, and a program that disappears costs no attempt.
#[test]
fn a_program_that_cannot_be_started_costs_no_attempt() {
    let server = MemoryServer::start(&[]);
    let ids = ["1", "2"].map(|n| server.create("work", n, &[]));
    let end = server.run(&["worker", "run", "--queue", "work", "--", "./send-mial"]);
    assert_eq!(end.status, Some(1), "{end:?}");
    assert!(end.output.contains("cannot run ./send-mial: no such file"), "{end:?}");
    assert_eq!(shown(&server, &ids[0]), ("READY".into(), 0));
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("program").display().to_string();
    std::fs::write(&program, "#!/bin/sh\nrm \"$0\"\n").unwrap();
    assert!(std::process::Command::new("chmod").args(["+x", &program]).status().unwrap().success());
    let end = server.run(&["worker", "run", "--queue", "work", "--", &program]);
    assert_eq!(end.status, Some(1), "{end:?}");
    assert!(end.output.contains(&format!("cannot start {program}: No such file or directory")), "{end:?}");
    assert_eq!(ids.map(|id| shown(&server, &id)), [("COMPLETED".into(), 1), ("READY".into(), 0)]);
    server.stop();
}

/// Goal: the worker warns about a queue that has never had a task, and about a server that does not respond.
#[test]
fn a_worker_that_gets_no_tasks_says_why() {
    let server = MemoryServer::start(&[]);
    let mut worker = server.worker("mial", &[], "exit 0");
    worker.wait_for("queue mial has never had a task");
    server.stop();
    worker.wait_for("cannot claim tasks: ");
    let end = worker.stop(Signal::SIGTERM);
    assert_eq!(end.status, Some(0), "{end:?}");
}

/// Goal: a background process that keeps the standard output open does not delay the end of the attempt.
#[test]
fn the_exit_of_the_program_ends_the_attempt() {
    let server = MemoryServer::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let (there, back) = (pipe(folder.path(), "there"), pipe(folder.path(), "back"));
    let id = server.create("work", "1", &[]);
    let line = format!("(read line < {there}; echo \"$line\" > {back}) & echo started");
    assert_eq!(server.worker("work", &["--tasks", "1"], &line).end().status, Some(0));
    assert_eq!(server.json(&["task", "watch", &id])["result"], serde_json::json!({"output": "started"}));
    File::options().write(true).open(there).unwrap().write_all(b"still here\n").unwrap();
    assert_eq!(std::fs::read_to_string(back).unwrap(), "still here\n");
    server.stop();
}

/// Goal: after SIGHUP, the program finishes its task. After two SIGINT, it is killed and its task returned.
#[test]
fn one_signal_stops_a_worker_and_a_second_one_ends_it() {
    // A signal that `nohup` has made this process ignore would be ignored by the worker too; one that it handles is
    // not.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let _handled = runtime.block_on(async { tokio::signal::unix::signal(SignalKind::hangup()) }).unwrap();
    let server = MemoryServer::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let go = pipe(folder.path(), "go");
    let line = format!("echo began >&2; cat {go}");
    for (first, second) in [(Signal::SIGHUP, None), (Signal::SIGINT, Some(Signal::SIGINT))] {
        let id = server.create("work", "1", &[]);
        let mut worker = server.worker("work", &["--drain", "10m"], &line);
        worker.wait_for("began");
        worker.signal(first);
        worker.wait_for("stopping");
        match second {
            None => std::fs::write(&go, "done").unwrap(),
            Some(second) => worker.signal(second),
        }
        let end = worker.end();
        assert_eq!(end.status, Some(0), "{end:?}");
        let expected = if second.is_none() { ("COMPLETED".into(), 1) } else { ("READY".into(), 0) };
        assert_eq!(shown(&server, &id), expected);
    }
    server.stop();
}

/// Goal: the program of a task in a batch learns the batch and the results on which it depends.
#[test]
fn a_program_gets_the_results_of_its_dependencies() {
    let server = MemoryServer::start(&[]);
    let tasks = serde_json::json!({"tasks": [
        {"name": "first", "command": "first", "payload": 1},
        {"name": "last", "command": "last", "payload": 2, "dependsOn": ["first"]},
    ]});
    let addr = server.url().trim_start_matches("http://").parse().unwrap();
    let batch = harness::ask(addr, "POST", "/v1/codeq/batches", None, &tasks.to_string()).unwrap().json().unwrap();
    assert_eq!(server.worker("first", &["--tasks", "1"], "echo done").end().status, Some(0));
    let program = "echo \"$CODEQ_TASK_BATCH_ID\" >&2; cat \"$CODEQ_TASK_DEPENDS_ON_FILE\" >&2";
    let printed = server.worker("last", &["--tasks", "1"], program).end().output;
    assert!(printed.contains(batch["batchId"].as_str().unwrap()), "{printed}");
    assert!(printed.contains(r#""result":{"output":"done"}"#), "{printed}");
    server.stop();
}

#[test]
fn a_program_sees_that_a_dependency_has_failed() {
    let server = MemoryServer::start(&[]);
    let first = r#"{"name":"a","command":"first","payload":1,"maxAttempts":1}"#;
    let last = r#"{"command":"last","payload":1,"dependsOn":["a"],"ifFailed":"run"}"#;
    server.line(&format!(r#"batch create {{"tasks":[{first},{last}]}}"#));
    assert_eq!(server.worker("first", &["--tasks", "1"], "exit 1").end().status, Some(0));
    let printed = server.worker("last", &["--tasks", "1"], "cat \"$CODEQ_TASK_DEPENDS_ON_FILE\" >&2").end().output;
    assert!(printed.contains(r#""state":"DEAD","error":""#), "{printed}");
    server.stop();
}

/// Goal: the next attempt sees the options and the last error of its task, also one with a zero byte, and the standard
/// error of a failed program becomes the stack.
#[test]
fn a_program_sees_its_task_and_leaves_a_stack() {
    let server = MemoryServer::start(&["--queue-backoff-policy", "fixed", "--queue-backoff-base", "1ms"]);
    let id = server.create("work", "1", &["--max-attempts", "2", "--priority", "3", "--label", "kind:daily"]);
    let program = r#"[ $CODEQ_TASK_ATTEMPT = 1 ] && { printf 'no\000toner' >&2; exit 7; }
        echo "$CODEQ_TASK_MAX_ATTEMPTS $CODEQ_TASK_PRIORITY $CODEQ_TASK_LABELS" >&2
        echo "$CODEQ_TASK_LAST_ERROR" >&2; exit 65"#;
    assert_eq!(server.worker("work", &["--tasks", "2"], program).end().status, Some(0));
    let task = server.json(&["task", "get", &id]);
    let stack = "2 3 {\"kind\":\"daily\"}\nexit status 7: no toner";
    assert_eq!(task["error"], format!("exit status 65: {stack}"));
    assert_eq!([&task["errorType"], &task["errorStack"]], ["exit status 65", stack]);
    server.stop();
}

/// Goal: standard error is passed on, and stored with each attempt: while the program runs, and up to its last,
/// incomplete line. A flood keeps both ends.
#[test]
fn standard_error_becomes_the_log() {
    let server = MemoryServer::start(&["--queue-backoff-policy", "fixed", "--queue-backoff-base", "1ms"]);
    let folder = tempfile::tempdir().unwrap();
    let go = pipe(folder.path(), "go");
    let id = server.create("work", "1", &[]);
    let program = format!(
        r#"[ $CODEQ_TASK_ATTEMPT = 2 ] && {{ seq 5000 >&2; echo result; exit 0; }}
        echo asking >&2; cat {go}; printf 'two\nlast' >&2; exit 1"#
    );
    let worker = server.worker("work", &["--tasks", "2"], &program);
    let log = |attempt: u32| server.line(&format!("task logs {id} --attempt {attempt}"));
    eventually("the line of a running program arrives", || log(1).contains(" asking\n").then_some(()));
    std::fs::write(&go, "").unwrap();
    let end = worker.end();
    assert!(end.status == Some(0) && end.output.contains("asking\ntwo\nlast\n"), "{:?}", end.status);
    let first = log(1);
    let lines: Vec<&str> = first.lines().map(|line| &line["12:34:56.789 ".len()..]).collect();
    assert_eq!(lines, ["asking", "two", "last"]);
    let flood = log(2);
    assert!(flood.contains(" 1\n") && flood.contains("bytes are missing") && flood.ends_with(" 5000\n"), "{flood}");
    server.stop();
}

/// Goal: the queues are the first argument or `--queue`, but not both.
#[test]
fn the_queues_are_the_first_argument() {
    let server = MemoryServer::start(&[]);
    let ids = ["mail", "sms"].map(|queue| server.create(queue, "1", &[]));
    server.line("worker run mail,sms --tasks 2 -- /bin/cat");
    assert_eq!(ids.map(|id| server.state(&id)), ["COMPLETED", "COMPLETED"]);
    for line in ["worker run -- /bin/cat", "worker run mail --queue sms -- /bin/cat", "worker run mail /bin/cat"] {
        assert_eq!(server.run(&words(line)).status, Some(2), "{line}");
    }
    server.stop();
}

/// Goal: the list shows each process. A drained one finishes its task beyond `--drain`, leaves further tasks, and exits
/// with status 0. Its successor with the same name works.
#[test]
fn a_worker_is_listed_and_drained() {
    let server = MemoryServer::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let go = pipe(folder.path(), "go");
    let running = server.create("mail", "1", &[]);
    let options = words("--instance web-1:1 --slots 2 --drain 0s");
    let mut worker = server.worker("mail,pay", &options, &format!("echo began >&2; cat {go}"));
    worker.wait_for("began");
    server.create("sms", "1", &[]);
    server.line("task claim sms --instance by-hand");
    assert_eq!(server.line("worker list --field instance,tasks"), "by-hand\t1\nweb-1:1\t1\n");
    let process = server.json(&["worker", "list", "--queue", "mail"]);
    let version = format!("codeq-rust/{}", env!("CARGO_PKG_VERSION"));
    let row = |state: &str| format!("web-1:1 {} {version} mail,pay 2 1 {state} ", process["host"].as_str().unwrap());
    let table = || words(&server.line("worker list mail")).join(" ");
    let header = "NAME HOST VERSION QUEUES SLOTS RUNNING STATE SEEN WORKER";
    assert!(table().starts_with(&format!("{header} {}", row("working"))), "{}", table());

    assert_eq!(server.run(&["worker", "drain", "web-2:2"]).status, Some(10));
    let unsupported = server.run(&["worker", "drain", "by-hand"]);
    assert!(unsupported.status == Some(1) && unsupported.output.contains("drain_unsupported"), "{unsupported:?}");
    assert!(server.line("worker drain web-1:1").starts_with("web-1:1 gets no more tasks"));
    worker.wait_for("drained by an administrator");
    let later = server.create("mail", "2", &[]);
    assert!(table().contains(&row("draining")), "{}", table());
    std::fs::write(&go, "done").unwrap();
    let end = worker.end();
    assert_eq!(end.status, Some(0), "{end:?}");
    assert_eq!([shown(&server, &running), shown(&server, &later)], [("COMPLETED".into(), 1), ("READY".into(), 0)]);
    server.line("worker run mail --instance web-1:1 --tasks 1 -- /bin/cat");
    assert_eq!(server.state(&later), "COMPLETED");
    server.stop();
}
