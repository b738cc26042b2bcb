//! `codeq worker run --url`.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};

use config::signing::{self, Secret};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::process::{Codeq, eventually, free_ports};
use crate::task::MemoryServer;
use crate::test_server::Fixture;

/// A request that the application has received and not yet answered.
struct Posted {
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
    stream: TcpStream,
}

impl Posted {
    fn accept(listener: &TcpListener) -> Posted {
        let mut reader = BufReader::new(listener.accept().expect("the worker connects").0);
        let lines = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_owned(), value.to_owned()));
        let headers: BTreeMap<_, _> = lines.filter_map(header).collect();
        let mut body = vec![0; headers["content-length"].parse().expect("it is a number")];
        reader.read_exact(&mut body).expect("it sends the body");
        Posted { headers, body, stream: reader.into_inner() }
    }

    fn task(&self) -> Value {
        serde_json::from_slice(&self.body).expect("it is JSON")
    }

    /// `head` is the status, and maybe further headers.
    fn answer(mut self, head: &str, body: &str) {
        // The worker does not read all of a response that is too large.
        let _ =
            write!(self.stream, "HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    }
}

fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}/tasks", listener.local_addr().expect("it listens"));
    (listener, url)
}

fn worker(server: &MemoryServer, url: &str, more: &[&str]) -> Codeq {
    Codeq::start(&[&["worker", "run", "work", "--url", url], more].concat(), &[("CODEQ_ENDPOINTS", server.url())])
}

/// Waits until a task has this state, and returns it.
fn in_state(server: &MemoryServer, id: &str, state: &str) -> Value {
    eventually(state, || Some(server.json(&["task", "get", id])).filter(|task| task["state"] == state))
}

/// Goal: the status and `Retry-After` of a response determine the outcome, and its body the result or the error.
#[test]
fn the_response_determines_the_outcome() {
    let (server, (listener, url)) = (MemoryServer::start(&[]), listen());
    let worker = worker(&server, &url, &[]);
    let answered = |head: &str, body: &str, state: &str| {
        let id = server.create("work", "1", &["--max-attempts", "1"]);
        Posted::accept(&listener).answer(head, body);
        in_state(&server, &id, state)
    };
    for (head, body, result) in [("200 OK", r#"{"sum":6}"#, json!({"sum": 6})), ("204 None", "", json!({"output": ""}))]
    {
        let task = answered(head, body, "COMPLETED");
        assert_eq!(server.json(&["task", "watch", task["id"].as_str().unwrap()])["result"], result);
    }
    for (head, seconds) in [("429 Later\r\nRetry-After: 600", 600), ("503 Away\r\nRetry-After: 9999999", 86_400)] {
        let task = answered(head, "", "DELAYED");
        assert_eq!(task["attempts"].as_u64().unwrap_or_default(), 0);
        let log = server.line(&format!("task logs {}", task["id"].as_str().unwrap()));
        assert!(log.contains(&format!("delayed by {seconds} s")), "{log}");
    }
    for (head, body, error) in [
        ("500 Error", "no such order\n", "HTTP 500: no such order"),
        ("404 Missing", "", "HTTP 404"),
        ("302 Found\r\nLocation: /login", "", "HTTP 302: the worker follows no redirects, here to /login"),
        ("502 Error", &"x".repeat(2 << 20), &format!("HTTP 502: {} [the stack has more]", "x".repeat(4_096))),
    ] {
        let task = answered(head, body, "DEAD");
        assert_eq!([&task["error"], &task["errorType"]], [error, &error[..8]]);
    }
    let task = answered("200 OK", &"x".repeat(2 << 20), "FAILED");
    assert!(task["error"].as_str().unwrap().starts_with("result_too_large: "), "{task}");

    let id = server.create("work", "1", &["--max-attempts", "1"]);
    drop(Posted::accept(&listener));
    assert_eq!(in_state(&server, &id, "DEAD")["errorType"], "no complete response");

    // After a date that has passed, and without `Retry-After`, the task soon returns in its first attempt.
    let id = server.create("work", "1", &["--max-attempts", "1"]);
    Posted::accept(&listener).answer("503 Away\r\nRetry-After: Wed, 21 Oct 2015 07:28:00 GMT", "");
    Posted::accept(&listener).answer("429 Later", "");
    let again = Posted::accept(&listener);
    assert_eq!((&again.task()["id"], &again.task()["attempts"]), (&json!(id), &json!(1)));
    again.answer("200 OK", "");
    assert_eq!(worker.stop(Signal::SIGTERM).status, Some(0));
    server.stop();
}

/// Goal: a request has the whole task and a signature for each secret, also of a file that Windows has saved.
#[test]
fn requests_are_signed() {
    let (server, (listener, url)) = (MemoryServer::start(&[]), listen());
    let secrets = ["whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "an older secret"];
    let file = tempfile::NamedTempFile::new().unwrap();
    let flags = ["--secret-file", file.path().to_str().unwrap(), "--tasks", "1"];
    let refused = worker(&server, &url, &flags).end();
    assert!(refused.status == Some(1) && refused.output.contains("is empty"), "{refused:?}");

    std::fs::write(&file, format!("\u{feff}{}\r\n\r\n{}\r\n", secrets[0], secrets[1])).unwrap();
    let id = server.create("work", r#"{"order":100015}"#, &["--label", "shop:north"]);
    let worker = worker(&server, &url, &flags);
    let posted = Posted::accept(&listener);
    let time = posted.headers["webhook-timestamp"].parse().unwrap();
    for (name, value) in signing::headers(&secrets.map(Secret::new), &id, time, &posted.body) {
        assert_eq!(posted.headers[name], value);
    }
    let task = posted.task();
    let shown = ["id", "command", "payload", "attempts", "labels"].map(|name| task[name].clone());
    assert_eq!(json!(shown), json!([id, "work", {"order": 100_015}, 1, {"shop": "north"}]));
    posted.answer("200 OK", "");
    assert_eq!(worker.end().status, Some(0));
    server.stop();
}

/// Goal: an application that is away costs no attempt, the lease is extended while it works, and a cancellation closes
/// the connection.
#[test]
fn the_worker_waits_for_the_application() {
    let (server, [port]) = (MemoryServer::start(&[]), free_ports());
    let id = server.create("work", "1", &["--max-attempts", "1"]);
    let mut worker = worker(&server, &format!("http://127.0.0.1:{port}"), &["--lease", "6s"]);
    worker.wait_for("cannot connect to the application");
    let listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
    let mut posted = Posted::accept(&listener);
    let lease_until = || server.json(&["task", "get", &id])["leaseUntil"].as_str().map(str::to_owned);
    let first = lease_until();
    eventually("the lease is extended", || (lease_until() > first).then_some(()));
    server.line(&format!("task cancel {id}"));
    assert_eq!(posted.stream.read(&mut [0]).unwrap_or_default(), 0);
    assert_eq!(in_state(&server, &id, "CANCELLED")["attempts"], 1);
    assert_eq!(worker.stop(Signal::SIGTERM).status, Some(0));
    server.stop();
}

/// Goal: a request that a stopping application has not read is repeated, but only once in an attempt.
#[test]
fn an_unread_request_is_repeated_once() {
    let (server, (listener, url)) = (MemoryServer::start(&[]), listen());
    let worker = worker(&server, &url, &[]);
    let reset = || listener.accept().unwrap().0.peek(&mut [0]).unwrap();
    let id = server.create("work", "1", &["--max-attempts", "1"]);
    reset();
    Posted::accept(&listener).answer("200 OK", "{}");
    in_state(&server, &id, "COMPLETED");
    let id = server.create("work", "2", &["--max-attempts", "1"]);
    reset();
    reset();
    in_state(&server, &id, "DEAD");
    assert_eq!(worker.stop(Signal::SIGTERM).status, Some(0));
    server.stop();
}

/// Goal: the wait for an application that is away ends before the time limit of the attempt, which would use it up.
#[test]
fn a_task_with_a_time_limit_is_returned_in_time() {
    let (server, [port]) = (MemoryServer::start(&[]), free_ports());
    let id = server.create("work", "1", &["--max-attempts", "1", "--attempt-timeout", "9s"]);
    let worker = worker(&server, &format!("http://127.0.0.1:{port}"), &[]);
    let task = || server.json(&["task", "get", &id]);
    let first = eventually("a claim", || task()["leaseUntil"].as_str().map(str::to_owned));
    let next = eventually("the lease ends", || Some(task()).filter(|task| task["leaseUntil"] != first));
    assert_ne!(next["state"], "DEAD");
    assert_eq!(worker.stop(Signal::SIGTERM).status, Some(0));
    server.stop();
}

#[test]
fn a_worker_has_either_a_program_or_a_valid_url() {
    let server = MemoryServer::start(&[]);
    for (arguments, error) in [
        ("--url 127.0.0.1:1/tasks", "begins with http://"),
        ("--url http://127.0.0.1:1 -- cat", "cannot be used with"),
        ("--secret-file secret -- cat", "cannot be used with"),
        ("--slots 1", "<PROGRAM>"),
    ] {
        let end = server.run(&[vec!["worker", "run", "work"], arguments.split(' ').collect()].concat());
        assert!(end.status == Some(2) && end.output.contains(error), "{arguments}: {end:?}");
    }
    server.stop();
}

/// Goal: a task that kills its worker is the only dead letter, although the worker has 100 slots and returns only after
/// the backoff of all tasks. After the first crash, all tasks run side by side again. Method: the other tasks complete
/// only while the deadly one does not run.
#[test]
fn a_task_that_kills_its_worker_dies_alone() {
    let mut server = Fixture::start(&[]);
    let tasks: Vec<Value> = (0..100).map(|number| json!({"command": "work", "payload": number})).collect();
    server.call("POST", "tasks/batch", &json!({"tasks": tasks}).to_string());
    let endpoint = format!("http://{}", server.addr);
    // Each worker has its own listener, because a dead one can leave requests behind.
    let start = || {
        let (listener, url) = listen();
        let args = ["worker", "run", "work", "--url", &url, "--slots", "100", "--lease", "10m"];
        (Codeq::start(&args, &[("CODEQ_ENDPOINTS", &endpoint)]), listener)
    };
    let depth = |server: &Fixture, name| server.call("GET", "admin/queues/work", "")[name].as_u64().expect("a count");
    let ((mut worker, mut listener), mut crashes, mut completed) = (start(), 0, 0);
    while completed + depth(&server, "dlq") < 100 {
        let mut running = Vec::new();
        while (running.len() as u64) < depth(&server, "inProgress").max(if crashes < 2 { 100 } else { 1 }) {
            running.push(Posted::accept(&listener));
        }
        if running.iter().any(|posted| posted.task()["payload"] == 0) {
            worker.stop(Signal::SIGKILL);
            // The leases end, and then the backoff.
            (0..2).for_each(|_| assert_eq!(server.ask("advance 3600000"), "ok"));
            ((worker, listener), crashes) = (start(), crashes + 1);
            continue;
        }
        for posted in running {
            let path = format!("tasks/{}", posted.task()["id"].as_str().expect("an id"));
            posted.answer("200 OK", "{}");
            eventually("it completes", || (server.call("GET", &path, "")["state"] == "COMPLETED").then_some(()));
            completed += 1;
        }
    }
    assert_eq!((crashes, completed), (5, 99));
    drop(worker);
    server.stop();
}
