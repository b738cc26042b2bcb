//! Start, stop and startup errors of a server.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::channel;

use nix::sys::signal::Signal;

use crate::process::{Codeq, End, codeq, free_ports, request, run};

const CREATE: &str = r#"{"command":"greet","payload":{"n":1}}"#;

/// Goal: the error is a single line without a backtrace.
fn refused(args: &[&str], status: i32) -> End {
    let end = run(args, &[]);
    assert_eq!(end.status, Some(status), "{end:?}");
    assert_eq!(end.output.lines().filter(|line| line.contains("\"level\":\"error\"")).count(), 1, "{end:?}");
    assert!(!end.output.contains("panicked"), "{end:?}");
    end
}

fn directory(folder: &tempfile::TempDir) -> String {
    folder.path().join("data").display().to_string()
}

/// Goal: a server with only the environment of codeQ accepts the tokens of codeQ.
#[test]
fn codeq_s_environment_starts_it_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let persistence = format!(r#"{{"path": "{}", "numShards": 4}}"#, directory(&folder));
    let producer =
        r#"{"token": "dev-token", "subject": "producer", "raw": {"tenantId": "dev-tenant", "role": "ADMIN"}}"#;
    let worker = concat!(
        r#"{"token": "dev-token", "subject": "worker", "eventTypes": ["*"], "scopes": ["codeq:claim", "#,
        r#""codeq:result"], "raw": {"tenantId": "dev-tenant"}}"#,
    );
    // Another process may take the free port first.
    let (mut server, addr) = loop {
        let [port, peers] = free_ports().map(|port| port.to_string());
        let (bind, list) = (format!(":{peers}"), format!("node-a=node-a:{peers}"));
        let environment = [
            ("PORT", port.as_str()),
            ("ENV", "dev"),
            ("LOG_LEVEL", "info"),
            ("LOG_FORMAT", "json"),
            ("PERSISTENCE_PROVIDER", "pebble"),
            ("PERSISTENCE_CONFIG", &persistence),
            ("RAFT_ENABLED", "true"),
            ("RAFT_SELF_ID", "node-a"),
            ("RAFT_BIND_ADDR", bind.as_str()),
            ("RAFT_PEERS", &list),
            ("RAFT_BOOTSTRAP", "true"),
            ("RAFT_MUX_ENABLED", "true"),
            ("PRODUCER_AUTH_PROVIDER", "static"),
            ("PRODUCER_AUTH_CONFIG", producer),
            ("WORKER_AUTH_PROVIDER", "static"),
            ("WORKER_AUTH_CONFIG", worker),
            ("DEFAULT_LEASE_SECONDS", "60"),
            ("REDIS_ADDR", "redis:6379"),
            ("TIMEZONE", "UTC"),
        ];
        let mut server = Codeq::start(&["serve"], &environment);
        // Raft lines appear regardless of LOG_LEVEL.
        let line = server.wait_for_one(&["raft.leader.ready", "is in use"]);
        if !line.contains("is in use") {
            break (server, format!("127.0.0.1:{port}"));
        }
    };
    while server.output.matches("raft.leader.ready").count() < 4 {
        server.wait_for("raft.leader.ready");
    }
    for line in server.output.lines() {
        let line: serde_json::Value = serde_json::from_str(line).expect("every line is JSON");
        assert!(["ts", "level", "target", "msg"].iter().all(|name| line[name].is_string()), "{line}");
    }
    assert!(server.output.contains("appears in public examples"), "{}", server.output);
    assert_eq!(request(&addr, "/v1/codeq/tasks", None, Some(CREATE)).unwrap().status, 401);
    let created = request(&addr, "/v1/codeq/tasks", Some("dev-token"), Some(CREATE)).unwrap();
    assert_eq!((created.status, &created.json()["tenantId"]), (202, &"dev-tenant".into()));
    let claimed = request(&addr, "/v1/codeq/tasks/claim", Some("dev-token"), Some("{}")).unwrap().json();
    assert_eq!(claimed["id"], created.json()["id"]);
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}

/// Goal: the first log line describes the server.
#[test]
fn the_start_line_says_what_it_does() {
    let folder = tempfile::tempdir().unwrap();
    let directory = directory(&folder);
    let (server, addr) =
        Codeq::serve(&directory, &["--shards", "2", "--node-id", "node-a", "--storage-durability", "buffered"]);
    let line = server.output.lines().last().expect("there are lines").to_owned();
    let line: serde_json::Value = serde_json::from_str(&line).expect("it is JSON");
    let expected = format!(
        "node node-a listens on http://{addr}, data in {directory}, 2 shards, durability buffered, synced every \
         50ms, single node, open to users of this machine"
    );
    assert_eq!(line["msg"], expected);
    assert!(!addr.ends_with(":0"));
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}

#[test]
fn a_port_in_use_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = taken.local_addr().unwrap();
    let end = refused(&["serve", "--http-addr", &addr.to_string(), "--data-dir", &directory(&folder)], 1);
    let text = format!(
        "port {} is in use ({addr}); stop the program that listens there, or choose another port with --http-addr",
        addr.port()
    );
    assert!(end.output.contains(&text), "{end:?}");
}

#[test]
fn a_directory_that_cannot_be_made_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("file");
    std::fs::write(&file, "").unwrap();
    let directory = file.join("data").display().to_string();
    let end = refused(&["serve", "--http-addr", "127.0.0.1:0", "--data-dir", &directory], 1);
    assert!(end.output.contains(&format!("cannot create the data directory {directory}: Not a directory")), "{end:?}");
}

#[test]
fn a_directory_in_use_is_named_with_its_holder() {
    let folder = tempfile::tempdir().unwrap();
    let directory = directory(&folder);
    let (server, _) = Codeq::serve(&directory, &[]);
    let end = refused(&["serve", "--http-addr", "127.0.0.1:0", "--data-dir", &directory], 1);
    let text =
        format!("another process uses this data directory ({directory}/lock is held by process {})", server.id());
    assert!(end.output.contains(&text), "{end:?}");
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}

/// Goal: settings that are fixed for a data directory cannot change. The server rejects them before it opens any file.
#[test]
fn other_fixed_settings_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let directory = directory(&folder);
    let (server, _) = Codeq::serve(&directory, &["--shards", "2", "--node-id", "node-a"]);
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
    let args =
        ["serve", "--http-addr", "127.0.0.1:0", "--data-dir", &directory, "--shards", "3", "--node-id", "node-b"];
    let end = run(&args, &[]);
    assert_eq!(end.status, Some(2), "{end:?}");
    for (given, recorded) in
        [("shards = 3 (flag --shards)", "2"), ("cluster.nodeId = node-b (flag --node-id)", "node-a")]
    {
        let text = format!(
            "{given} cannot change after the data directory is created, and dataDir = {directory} (flag --data-dir) \
             has {recorded}; use {recorded}, or another directory"
        );
        assert!(end.output.contains(&text), "{end:?}");
    }
}

#[test]
fn damaged_data_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let directory = directory(&folder);
    let (server, _) = Codeq::serve(&directory, &[]);
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
    let identity = format!("{directory}/identity");
    let text = std::fs::read_to_string(&identity).unwrap();
    std::fs::write(&identity, text.replace("shards = 1", "shards = 2")).unwrap();
    let end = refused(&["serve", "--http-addr", "127.0.0.1:0", "--data-dir", &directory], 8);
    assert!(end.output.contains(&format!("{identity} is damaged")), "{end:?}");
    // The server does not use a directory with other files either.
    std::fs::remove_file(&identity).unwrap();
    let end = refused(&["serve", "--http-addr", "127.0.0.1:0", "--data-dir", &directory], 8);
    assert!(end.output.contains("it has no identity file, but holds "), "{end:?}");
}

/// Goal: every acknowledged task exists after a restart, even if the server stopped during many writes.
#[test]
fn a_stop_under_load_is_clean_and_loses_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let directory = directory(&folder);
    let (server, addr) = Codeq::serve(&directory, &["--shards", "2"]);
    let (sender, acknowledged) = channel();
    let clients: Vec<_> = (0..4)
        .map(|number| {
            let (addr, sender) = (addr.clone(), sender.clone());
            std::thread::spawn(move || {
                let body = format!(r#"{{"command":"q{number}","payload":{{}}}}"#);
                // Until the server stops and connections fail.
                while let Ok(answer) = request(&addr, "/v1/codeq/tasks", None, Some(&body)) {
                    if answer.status == 202 {
                        sender.send(answer.json()["id"].as_str().unwrap().to_owned()).unwrap();
                    }
                }
            })
        })
        .collect();
    drop(sender);
    let mut ids: Vec<String> = acknowledged.iter().take(100).collect();
    let end = server.stop(Signal::SIGTERM);
    assert_eq!(end.status, Some(0), "{end:?}");
    assert!(!end.output.contains("\"level\":\"error\""), "{end:?}");
    clients.into_iter().for_each(|client| client.join().unwrap());
    ids.extend(acknowledged);

    let (server, addr) = Codeq::serve(&directory, &["--shards", "2"]);
    for id in ids {
        let found = request(&addr, &format!("/v1/codeq/tasks/{id}"), None, None).unwrap();
        assert_eq!(found.status, 200, "{id} is lost: {found:?}");
    }
    assert_eq!(server.stop(Signal::SIGINT).status, Some(0));
}

/// Goal: a stop waits for requests in progress; a second signal ends the wait.
#[test]
fn a_second_signal_ends_at_once() {
    let folder = tempfile::tempdir().unwrap();
    let args = ["--drain-timeout", "5m", "--http-body-timeout", "10m"];
    let (mut server, addr) = Codeq::serve(&directory(&folder), &args);
    let mut half = TcpStream::connect(&addr).unwrap();
    let head = "Content-Length: 100\r\nExpect: 100-continue\r\n\r\n";
    write!(half, "POST /v1/codeq/tasks HTTP/1.1\r\nHost: {addr}\r\n{head}").unwrap();
    // The server requests the body, so the request is in progress.
    let mut asked = [0; 12];
    half.read_exact(&mut asked).unwrap();
    assert_eq!(&asked, b"HTTP/1.1 100");
    server.signal(Signal::SIGTERM);
    server.wait_for("server.stopping");
    let end = server.stop(Signal::SIGTERM);
    assert_eq!(end.status, Some(1), "{end:?}");
    assert!(end.output.contains("stopped immediately by a second signal"), "{end:?}");
}

/// Goal: a flag without its value does not take the next flag as its value.
#[test]
fn a_flag_is_no_value() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = codeq(&["serve", "--data-dir", "--insecure"], &[]);
    let end = command.current_dir(folder.path()).output().unwrap();
    assert!(end.status.code() == Some(2) && String::from_utf8_lossy(&end.stderr).contains("--data-dir"), "{end:?}");
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 0);
}

/// Goal: the log names the dialect at the start and, after a reload, the changed settings that need a restart.
#[test]
fn the_log_names_the_dialect_and_what_a_reload_does_not_apply() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("codeq.yaml"), "redisAddr: localhost:6379\n").expect("it can be written");
    let flags = ["serve", "--http-addr", "127.0.0.1:0", "--data-dir", &path("data"), "--config", &path("codeq.yaml")];
    let mut server = Codeq::start(&flags, &[]);
    server.wait_for("the dialect is codeq, because redisAddr is set");
    server.wait_for("server.started");
    let changed = "redisAddr: localhost:6379\nwebhook: {timeout: 1s}\nlimits: {batchClaim: 20}\n";
    std::fs::write(path("codeq.yaml"), changed).expect("it can be written");
    server.signal(Signal::SIGHUP);
    server.wait_for("these changed settings need a restart: limits.batchClaim\"");
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}

/// Goal: a newcomer sees a dozen flags, and no line about codeQ.
#[test]
fn the_first_start_is_quiet() {
    let flags = |help| run(&["serve", help], &[]).output.lines().filter(|line| line.starts_with("      --")).count();
    assert!(flags("-h") == 12 && flags("--help") > 150);
    let mut server =
        Codeq::start(&["serve", "--http-addr", "127.0.0.1:0", "--storage", "memory"], &[("LOG_LEVEL", "info")]);
    server.wait_for("server.started");
    let end = server.stop(Signal::SIGTERM);
    assert!(end.output.contains("LOG_LEVEL sets log.level") && !end.output.contains("codeQ"), "{end:?}");
}

/// Goal: the program starts with a preloaded library that uses the C library's allocator before `main`, as
/// `libfaketime` and monitoring agents do.
#[test]
fn a_preloaded_library_can_allocate_before_main() {
    let folder = tempfile::tempdir().unwrap();
    let [source, library] = ["early.c", "early.so"].map(|name| folder.path().join(name).display().to_string());
    let text = r#"#include <stdio.h>
        #include <stdlib.h>
        __attribute__((constructor)) static void early(void) {
            free(NULL);
            free(malloc(9));
            fputs("early\n", stderr);
        }"#;
    std::fs::write(&source, text).unwrap();
    let flags = ["-shared", "-fPIC", "-fno-builtin", "-o", &library, &source];
    assert!(std::process::Command::new("cc").args(flags).status().unwrap().success());
    let data = folder.path().join("data").display().to_string();
    let args = ["serve", "--http-addr", "127.0.0.1:0", "--data-dir", &data];
    let mut server = Codeq::start(&args, &[("LD_PRELOAD", &library)]);
    server.wait_for("early");
    server.wait_for("server.started");
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}
