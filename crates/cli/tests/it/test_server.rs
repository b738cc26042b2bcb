//! `codeq test-server`, used as the fixtures of the SDKs use it.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Stdio};

use serde_json::{Value, json};

use crate::process::{codeq, eventually, run, send};

/// A test server. It also stops after a failed test, because its input ends.
pub(crate) struct Fixture {
    child: Child,
    answers: Lines<BufReader<ChildStdout>>,
    pub(crate) addr: String,
}

impl Fixture {
    pub(crate) fn start(flags: &[&str]) -> Fixture {
        let mut command = codeq(&["test-server"], &[("CODEQ_SHARDS", "ignored")]);
        let mut child = command.args(flags).stdin(Stdio::piped()).stderr(Stdio::inherit()).spawn().expect("it starts");
        let mut answers = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let url = answers.next().expect("a line").expect("text");
        Fixture { child, answers, addr: url.strip_prefix("http://").expect("a URL").to_owned() }
    }

    pub(crate) fn ask(&mut self, line: &str) -> String {
        writeln!(self.child.stdin.as_mut().expect("a pipe"), "{line}").expect("it reads");
        self.answers.next().expect("a line").expect("text")
    }

    pub(crate) fn call(&self, method: &str, path: &str, body: &str) -> Value {
        let answer = send(method, &self.addr, &format!("/v1/codeq/{path}"), None, body).expect("it answers");
        assert!(answer.status < 300, "{answer:?}");
        answer.json()
    }

    fn has_metric(&self, sample: &str) -> bool {
        send("GET", &self.addr, "/metrics", None, "").expect("it answers").body.lines().any(|line| line == sample)
    }

    pub(crate) fn stop(mut self) {
        // Waiting closes its input.
        assert!(self.child.wait().expect("it ends").success());
    }
}

#[test]
fn an_advance_is_answered_when_delays_and_schedules_are_applied() {
    let mut server = Fixture::start(&["--shards", "2"]);
    let task = server.call("POST", "tasks", r#"{"command": "mail", "payload": 1, "delaySeconds": 3600}"#);
    server.call("PUT", "schedules/report/x", r#"{"intervalSeconds": 3600, "missed": "all", "task": {"payload": 1}}"#);
    for wrong in ["", "advance", "advance -1", "advance 1.5", "advance 18446744073709551615"] {
        assert!(server.ask(wrong).starts_with("error: "), "{wrong}");
    }
    assert_eq!(server.ask("advance 72000000"), "ok");
    // A full hour of real time may begin during the test.
    assert!(matches!(server.call("GET", "schedules/report/x", "")["runs"].as_u64(), Some(20 | 21)));
    assert_eq!(server.call("GET", &format!("tasks/{}", task["id"].as_str().expect("an id")), "")["state"], "READY");
    server.stop();
    assert_eq!(run(&["test-server", "--shards", "none"], &[]).status, Some(2));
}

/// Goal: sessions return to their share of the memory, which is 2,621 for each shard here, and the latest ones stay.
#[test]
fn idle_sessions_beyond_the_budget_are_forgotten() {
    let mut server = Fixture::start(&["--memory-budget", "256MiB", "--shards", "16"]);
    let key = |session: u32| format!("codeq-session:{session:032x}:1:1");
    let task = |session: u32| json!({"command": "mail", "payload": 1, "idempotencyKey": key(session)});
    for first in (0..2_700).step_by(100) {
        let tasks: Vec<Value> = (first..first + 100).map(task).collect();
        server.call("POST", "tasks/batch", &json!({"tasks": tasks}).to_string());
    }
    eventually("79 sessions are forgotten", || {
        assert_eq!(server.ask("advance 10000"), "ok");
        server.has_metric("codeq_producer_sessions_forgotten_total 79").then_some(())
    });
    assert!(server.has_metric("codeq_producer_sessions 2621"));
    server.call("POST", "tasks", &task(79).to_string());
    assert_eq!(server.call("GET", "queues/mail", "")["enqueuedTotal"], 2_700);
    server.stop();
}

/// Goal: a process that holds a suspect gets the task behind 300 others with one claim that does not wait. Its waiting
/// claim does not keep the suspects from a process that has begun to wait later.
#[test]
fn suspects_keep_no_process_from_its_tasks() {
    let mut server = Fixture::start(&[]);
    let claim = |server: &Fixture, instance: &str, count: u32, wait: u32| {
        let body = json!({"commands": ["work"], "instance": instance, "count": count, "waitSeconds": wait});
        let answer =
            send("POST", &server.addr, "/v1/codeq/tasks/claim/batch", None, &body.to_string()).expect("it answers");
        assert!(answer.status < 300, "{answer:?}");
        if answer.status == 204 { Vec::new() } else { answer.json()["tasks"].as_array().expect("a list").clone() }
    };
    let tasks = vec![json!({"command": "work", "payload": "suspect", "maxAttempts": 3}); 100];
    (0..3).for_each(|_| drop(server.call("POST", "tasks/batch", &json!({"tasks": tasks}).to_string())));
    for _ in 0..2 {
        (0..3).for_each(|_| assert_eq!(claim(&server, "dead", 100, 0).len(), 100));
        // The leases end, and then the backoff.
        (0..2).for_each(|_| assert_eq!(server.ask("advance 3600000"), "ok"));
    }
    server.call("POST", "tasks", r#"{"command":"work","payload":"plain"}"#);
    for payload in ["suspect", "plain"] {
        assert_eq!(claim(&server, "busy", 1, 0)[0]["payload"], payload);
    }
    std::thread::scope(|scope| {
        let busy = scope.spawn(|| claim(&server, "busy", 1, 30));
        eventually("it waits", || (server.call("GET", "workers", "")["workers"][0]["waiting"] == 1).then_some(()));
        assert_eq!(claim(&server, "idle", 1, 10).len(), 1);
        server.call("POST", "tasks", r#"{"command":"work","payload":"plain"}"#);
        assert_eq!(busy.join().expect("it is answered")[0]["payload"], "plain");
    });
    server.stop();
}
