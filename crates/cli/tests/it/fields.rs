//! `--field`.

use crate::process::codeq;
use crate::task::MemoryServer;

/// The standard output of a command that succeeds without a message. Spaces separate its arguments.
#[track_caller]
fn printed(server: &MemoryServer, command: &str) -> String {
    let args: Vec<&str> = command.split(' ').collect();
    let end = codeq(&args, &[("CODEQ_ENDPOINTS", server.url())]).output().expect("the program can be run");
    assert!(end.status.success() && end.stderr.is_empty(), "{command}: {end:?}");
    String::from_utf8(end.stdout).expect("it is text").trim_end_matches('\n').to_owned()
}

/// Goal: what one command prints with `--field` is the argument of the next one, for each kind of item.
#[test]
fn a_script_needs_no_parser() {
    let server = MemoryServer::start(&[]);
    let run = |command: &str| printed(&server, command);

    let id = run(r#"task create mail {"to":"ada"} --max-attempts 1 --field id"#);
    assert_eq!(run(&format!("task get {id} --field state,payload.to")), "READY\tada");
    let other = run("task create mail 2 --field id");
    assert_eq!(run("task list --field id"), format!("{other}\n{id}"));
    assert_eq!(run("queue list --field command,ready"), "mail\t2");
    let claimed = run("task claim mail --count 2 --field id,leaseToken");
    let leases: Vec<(&str, &str)> = claimed.lines().map(|line| line.split_once('\t').unwrap()).collect();
    assert_eq!((leases[0].0, leases[1].0), (&*id, &*other));
    assert_eq!(run(&format!("task complete {other} [1] --lease-token {} --field id", leases[1].1)), other);
    assert_eq!(run(&format!("task watch {other} --field result")), "[1]");
    run(&format!("task nack {id} --lease-token {} --reason busy", leases[0].1));
    assert_eq!(run("dlq groups --field count,command"), "1\tmail");
    let operation = run("dlq redrive --queue mail --detach --field id");
    assert_eq!(run(&format!("operation get {operation} --wait --field changed")), "1");

    let batch = run(r#"batch create {"tasks":[{"command":"resize","payload":1}]} --field id"#);
    let task = run(&format!("batch tasks {batch} --field id"));
    assert_eq!(run(&format!("task get {task} --field id,batchId")), format!("{task}\t{batch}"));
    assert_eq!(run("schedule set report nightly --every 24h --field command,name"), "report\tnightly");
    assert_eq!(run("queue policy set mail --max-in-flight 3 --field policy.limits.maxInFlight"), "3");
    assert_eq!(run("leader --field name"), run("members --field name"));
    assert_eq!(run("task list --queue mail --priority-is 8 --field id"), "");
    server.stop();
}

/// Goal: a misspelled field gets one warning, and the exit status still says that the task was created.
#[test]
fn an_absent_field_is_reported() {
    let server = MemoryServer::start(&[]);
    let created = server.run(&["task", "create", "mail", "1", "--field", "stat"]);
    assert_eq!(created.status, Some(0));
    assert!(created.output.contains("warning: the output has no field \"stat\"; it has command, "), "{created:?}");
    let lines = server.with_input(&["task", "create", "mail", "--lines", "--field", "id,stat"], "1\n2\n");
    assert_eq!(String::from_utf8_lossy(&lines.stderr), "warning: the output has no field \"stat\"; it has id\n");
    assert_eq!(String::from_utf8_lossy(&lines.stdout).matches("\t\n").count(), 2, "{lines:?}");
    assert_eq!(server.run(&["task", "list", "--field", "stat"]).output.matches("warning").count(), 1);
    assert_eq!(server.run(&["task", "list", "--field", "id", "-o", "json"]).status, Some(2));
    server.stop();
}
