//! Output to a full disk and to a closed pipe.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Stdio};

use nix::sys::signal::Signal;

use crate::process::{Codeq, codeq, eventually, request};

/// Runs a command with its standard output on a full disk.
#[track_caller]
fn fails_on_a_full_disk(args: &[&str], environment: &[(&str, &str)]) {
    let full = File::options().write(true).open("/dev/full").expect("Linux has it");
    let end = codeq(args, environment).stdout(full).output().expect("the program can be run");
    let said = String::from_utf8_lossy(&end.stderr);
    assert_eq!(end.status.code(), Some(1), "{args:?}: {said}");
    assert!(said.contains("cannot write to standard output: No space left"), "{args:?}: {said}");
    assert_eq!(said.matches("cannot write").count(), 1, "{args:?}: {said}");
}

/// Goal: a command fails if its output cannot be written.
#[test]
fn lost_output_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let (server, addr) = Codeq::serve(&data, &[]);
    let environment = [("CODEQ_ENDPOINTS", &*addr), ("CODEQ_DATA_DIR", &data)];
    let created = codeq(&["task", "create", "mail", "1"], &environment).output().expect("it runs");
    assert!(created.status.success(), "{created:?}");
    for args in [
        &["config", "template"][..],
        &["config", "show"],
        &["completion", "bash"],
        &["help"],
        &["task", "create", "--help"],
        &["--version"],
        &["version"],
        &["task", "create", "mail", "2"],
        &["task", "list"],
        &["task", "list", "-o", "json"],
        &["queue", "get", "mail"],
        &["member", "list"],
        &["status"],
        &["health"],
        &["cluster", "events"],
        &["debug", "db", "dump"],
        &["debug", "db", "tables"],
    ] {
        fails_on_a_full_disk(args, &environment);
    }
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}

/// The exit status and the standard error.
fn end(mut child: Child) -> (Option<i32>, String) {
    let status = eventually("it ends", || child.try_wait().expect("it can be waited for"));
    let mut said = String::new();
    child.stderr.take().expect("it is piped").read_to_string(&mut said).expect("it is text");
    (status.code(), said)
}

/// Goal: a command ends immediately and silently when its reader closes the pipe, even if it has nothing to print.
#[test]
fn a_closed_pipe_ends_a_command() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data").display().to_string();
    let (server, addr) = Codeq::serve(&data, &[]);
    let streams = || {
        let metrics = request(&addr, "/metrics", None, None).ok()?;
        let line = metrics.body.lines().find(|line| line.starts_with("codeq_event_streams "))?;
        line.rsplit(' ').next()?.parse::<u32>().ok()
    };
    let start = |args: &[&str]| {
        let args = [args, &["--endpoints", &addr]].concat();
        codeq(&args, &[]).spawn().expect("the program can be run")
    };
    // A stream in which nothing happens.
    let mut idle = start(&["events"]);
    eventually("the events are followed", || (streams()? == 1).then_some(()));
    drop(idle.stdout.take());
    assert_eq!(end(idle), (Some(0), String::new()));
    for args in
        [&["monitor", "--level", "error"][..], &["cluster", "events", "--follow"], &["member", "list", "--watch"]]
    {
        let mut idle = start(args);
        drop(idle.stdout.take());
        assert_eq!(end(idle), (Some(0), String::new()), "{args:?}");
    }
    // One of whose events only the first is read.
    let mut read = start(&["events", "-o", "json"]);
    eventually("the events are followed", || (streams()? == 1).then_some(()));
    let body = r#"{"command":"mail","payload":1}"#;
    assert_eq!(request(&addr, "/v1/codeq/tasks", None, Some(body)).unwrap().status, 202);
    let mut line = String::new();
    BufReader::new(read.stdout.take().expect("it is piped")).read_line(&mut line).expect("it is text");
    assert!(line.contains("task.created"), "{line}");
    assert_eq!(end(read), (Some(0), String::new()));
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}

/// Goal: a long output ends when its reader ends, and exit statuses do not depend on the reader.
#[test]
fn the_end_of_a_long_output_need_not_be_read() {
    let mut long = codeq(&["config", "template"], &[]).stdout(Stdio::piped()).spawn().expect("it runs");
    drop(long.stdout.take());
    assert_eq!(end(long), (Some(0), String::new()));
    let mut unread = codeq(&["config", "show", "--http-addr", "nowhere"], &[]).spawn().expect("it runs");
    drop(unread.stdout.take());
    let (status, said) = end(unread);
    assert!(status == Some(2) && said.contains("--http-addr"), "{said}");
}

/// Goal: `config show` prints settings of any length.
#[test]
fn a_long_setting_is_shown() {
    let long = "x".repeat(70_000);
    let end = codeq(&["config", "show", "--origin", "--data-dir", &long], &[]).output().expect("it runs");
    assert!(String::from_utf8_lossy(&end.stdout).contains(&long), "{:?}", end.status);
}
