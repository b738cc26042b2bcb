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
