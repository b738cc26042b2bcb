//! Servers of other versions: their responses lack members, or have further members and names.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener};

use serde_json::{Value, json};

use crate::process::{End, run};

const ID: &str = "7b06e441-4628-8000-8000-000000030000";
const AT: &str = "2026-11-21T09:00:00.000Z";

/// Runs a command whose request gets this response.
fn run_against(command: &str, body: &Value) -> End {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}", listener.local_addr().expect("it listens"));
    let body = body.to_string();
    std::thread::spawn(move || {
        let (mut stream, _) = listener.accept()?;
        BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
        write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
        stream.shutdown(Shutdown::Write)?;
        // Closing with an unread body would reset the connection.
        std::io::copy(&mut stream, &mut std::io::sink())
    });
    let args: Vec<&str> = command.split(' ').chain(["--timeout", "5m"]).collect();
    run(&args, &[("CODEQ_ENDPOINTS", &url)])
}

/// Runs a command whose request gets the response `body`, and returns its last line with single spaces.
fn last_line(command: &str, body: &Value) -> String {
    let end = run_against(command, body);
    assert_eq!(end.status, Some(0), "{command}: {end:?}");
    end.output.lines().last().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Goal: a table shows an item with absent members, unknown members and unknown names, and JSON output keeps them.
#[test]
fn lists_show_items_of_any_version() {
    let check = |command: &str, list: &str, mut item: Value, row: &str| {
        item["later"] = json!({"a": [1]});
        let page = json!({list: [item], "later": true});
        assert_eq!(last_line(command, &page).replace(ID, "ID").replace(AT, "AT"), row);
        assert_eq!(last_line(&format!("{command} -o json"), &page), item.to_string());
    };
    let task = json!({"id": ID, "state": "NEW", "status": "NEW", "payloadEncoding": "new", "idempotencyMode": "new",
        "updatedAt": AT, "lastError": "a \"b\"\nc"});
    check("task list", "tasks", task, "ID - NEW 0 - AT a \"b\" c");
    let entry = json!({"type": "new", "to": "NEW", "actor": {"kind": "robot", "later": 1}});
    check(&format!("task history {ID}"), "entries", entry, "- new robot - NEW");
    check("queue list", "queues", json!({"command": "mail", "ready": 2}), "mail 2 0 0 0 -");
    let batch =
        json!({"state": "NEW", "counts": {"dead": 1, "later": 0}, "called": [{"when": "new"}], "createdAt": AT});
    check("batch list", "batches", batch, "- - NEW 0/1 1 AT");
    let operation = json!({"kind": "new", "state": "NEW", "startedAt": AT});
    check("operation list", "operations", operation, "- new - NEW 0 0 AT -");
    let schedule = json!({"missed": "new", "intervalSeconds": 1.5, "blocked": {"code": "new"}});
    check("schedule list", "schedules", schedule, "- - every 1.5s - blocked: new 0");
    check("webhook list", "webhooks", json!({"state": "NEW", "endedAt": AT}), "- - NEW 0 AT - -");

    let workers = json!({"workers": [{"workerId": "w", "instances": [{"later": 1}]}]});
    assert_eq!(last_line("worker list -o json", &workers), r#"{"later":1,"workerId":"w"}"#);
}

/// Goal: a script that reads only the results gets no part of a page with a missing one, unless it accepts that. Output
/// that shows the cause is complete, with a warning.
#[test]
fn a_missing_result_fails_only_as_a_field() {
    let page = json!({"results": [
        {"number": 0, "state": "COMPLETED", "result": {"n": 4711}},
        {"number": 1, "state": "COMPLETED", "resultOmitted": true},
    ]});
    for (options, status, has_result, warns) in [
        ("--field result.n", 1, false, false),
        ("-o json", 0, true, true),
        ("-o table", 0, true, true),
        ("-o json --allow-missing", 0, true, false),
        ("--field result.n --allow-missing", 0, true, false),
        ("--field state", 0, false, false),
    ] {
        let end = run_against(&format!("batch results b {options}"), &page);
        assert_eq!((end.status, end.output.contains("4711")), (Some(status), has_result), "{options}: {end:?}");
        assert_eq!(end.output.contains("warning: missing results: 1;"), warns, "{options}: {end:?}");
    }
}
