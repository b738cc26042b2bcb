//! The commands, variables and profiles of codeQ's command line.

use std::os::unix::fs::PermissionsExt;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::process::{Codeq, End, codeq, run};
use crate::task::MemoryServer;

/// Runs a command and returns what it prints to standard output.
#[track_caller]
fn said(args: &[&str], environment: &[(&str, &str)]) -> String {
    let end = codeq(args, environment).output().expect("the program can be run");
    assert!(end.status.success(), "{args:?}: {end:?}");
    String::from_utf8(end.stdout).expect("it is text")
}

/// Goal: a script for codeQ creates a task, works on it and reads its result, and finds in each output what it looks
/// for there.
#[test]
fn a_script_for_codeq_runs_unchanged() {
    let server = MemoryServer::start(&[]);
    let environment = [("CODEQ_BASE_URL", server.url())];
    let inspect = || said(&["queue", "inspect", "MAIL"], &environment);
    let create =
        ["task", "create", "--event", "MAIL", "--payload", r#"{"n": 12345678901234567890}"#, "--priority", "12"];
    let created = said(&create, &environment);
    let id = created.trim().strip_prefix("[OK] Task created: ").expect("the line ends with the ID").to_owned();
    assert_eq!(inspect(), "READY: 1 | DELAYED: 0 | IN_PROGRESS: 0 | DLQ: 0\n");
    said(&[&create[..], &["--delay-seconds", "60"]].concat(), &environment);
    assert_eq!(inspect(), "READY: 1 | DELAYED: 1 | IN_PROGRESS: 0 | DLQ: 0\n");

    let task: Value = serde_json::from_str(&said(&["task", "get", &id], &environment)).expect("it is JSON");
    assert_eq!((&task["payload"], &task["priority"]), (&r#"{"n": 12345678901234567890}"#.into(), &9.into()));
    let early = run(&["task", "result", &id], &environment);
    assert!(early.status == Some(1) && early.output.contains("[ERROR] error (404)"), "{early:?}");

    let start = ["worker", "start", "--events", "OTHER,MAIL", "--concurrency=2", "--ack=complete", "--wait-seconds=9"];
    let mut worker = Codeq::start(&start, &environment);
    worker.wait_for("[INFO] Worker connected. Listening... (token: producer)");
    worker.wait_for(&format!("[OK] Task claimed: {id} (MAIL)"));
    crate::process::eventually("it is completed", || (server.state(&id) == "COMPLETED").then_some(()));
    let end = worker.stop(Signal::SIGINT);
    assert!(end.status == Some(0) && end.output.contains("[WARN] Stopping..."), "{end:?}");
    assert!(end.output.contains("warning: --wait-seconds is 2, not 9"), "{end:?}");
    let result: Value = serde_json::from_str(&said(&["task", "result", &id], &environment)).expect("it is JSON");
    assert_eq!(result["result"]["status"], "COMPLETED");
    server.stop();
}

/// Goal: a profile that codeQ wrote, or that its commands write here, chooses the server and the token for the commands
/// of both programs. Its tokens are only shown in part.
#[test]
fn profiles_of_codeq_are_used() {
    let server = MemoryServer::start(&[]);
    let home = tempfile::tempdir().expect("a folder can be made");
    let file = home.path().join(".codeq/config.yaml");
    let environment = [("HOME", home.path().to_str().expect("it is text"))];
    let init = said(&["init", "--no-prompt", "--profile", "test", "--base-url", server.url()], &environment);
    assert_eq!(init, format!("[OK] Initialized profile 'test' at {}\n", file.display()));
    assert_eq!(std::fs::metadata(&file).expect("it exists").permissions().mode() & 0o777, 0o600);
    said(&["task", "create", "--event", "mail", "--payload", "{}"], &environment);
    assert!(said(&["queue", "get", "mail"], &environment).contains("ready"));

    said(&["auth", "set", "--worker-token", "0123456789abcdef"], &environment);
    let shown = said(&["auth", "show"], &environment);
    assert!(shown.contains("codeq Profile: test") && shown.contains("0123...cdef"), "{shown}");
    assert!(!shown.contains("0123456789"), "{shown}");
    said(&["auth", "clear"], &environment);
    assert!(said(&["auth", "show"], &environment).contains("Token:    <unset>"));

    // The names of this program choose another server.
    let elsewhere = [environment[0], ("CODEQ_ENDPOINTS", "http://127.0.0.1:1")];
    assert_eq!(run(&["queue", "get", "mail", "--timeout", "1s"], &elsewhere).status, Some(3));
    server.stop();
}

/// Goal: the commands of both programs use CODEQ_ENDPOINTS, and pass over a frozen node.
#[test]
fn commands_pass_over_a_frozen_node() {
    let server = MemoryServer::start(&[]);
    let frozen = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let endpoints = format!("http://{},{}", frozen.local_addr().expect("it listens"), server.url());
    let environment = [("CODEQ_ENDPOINTS", &*endpoints)];
    said(&["task", "create", "--event", "mail", "--payload", "{}"], &environment);
    said(&["task", "create", "mail", "{}"], &environment);
    assert!(said(&["queue", "inspect", "mail"], &environment).starts_with("READY: 2 |"));
    assert_eq!(said(&["which-endpoint"], &environment).trim(), server.url());
    server.stop();
}

/// Goal: each failure of a command of codeQ has exit status 1 and says why.
#[test]
fn failures_are_reported_as_codeq_does() {
    let nowhere = [("CODEQ_BASE_URL", "http://127.0.0.1:1")];
    let fails = |args: &[&str], text: &str| {
        let End { status, output, .. } = run(args, &nowhere);
        assert!(status == Some(1) && output.contains(text), "{args:?}: {status:?} {output}");
    };
    fails(&["task", "create", "--event", "mail", "--payload", "{"], "[ERROR] invalid payload JSON");
    fails(&["task", "create", "--event", "mail", "--payload", "{}"], "[ERROR] ");
    fails(&["queue", "inspect", "mail"], "[ERROR] ");
    fails(&["auth", "set"], "[ERROR] provide --producer-token");
}
