//! Why did this task fail, and where did it run: searches, short IDs, stack traces and logs.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use serde_json::json;

use crate::process::{Codeq, request};
use crate::task::MemoryServer;
use crate::vocabulary::words;
use crate::waiting::OnTerminal;

/// A program that logs its order, and fails in one of five ways by the order's last digit, or completes.
const CHARGE: &str = r#"
order=$(tr -cd 0-9)
printf 'charging order %s \033[2J\n' "$order" >&2
python() { printf 'Traceback (most recent call last):\n  File "charge.py", line 7, in charge\n%s\n' "$1" >&2; exit 1; }
case $order in
  *5) python "KeyError: 'last4'" ;;
  *6) python "TimeoutError: no answer for order $order" ;;
  *7) printf 'TypeError: card is undefined\n    at charge (/app/charge.js:3:9)\n' >&2; exit 1 ;;
  *8) kill -9 $$ ;;
  *9) echo 'no such customer' >&2; exit 65 ;;
esac
"#;

/// The short form of an ID, as the dashboard shows it.
fn short(id: &str) -> String {
    let digits = id.replace('-', "");
    format!("{:0>4}", digits[17..].trim_start_matches('0'))
}

/// Goal: people read letters and no colour codes, and find tasks by what they read. Scripts get the stored bytes.
#[test]
fn escaped_letters_and_coloured_errors_are_readable() {
    let server = MemoryServer::start(&[]);
    let payload = r#"{"title":"\u0421\u0447\u0451\u0442 \ud83e\udd80\u202e","n":12345678901234567890123}"#;
    let id = server.create("bill", payload, &["--max-attempts", "1"]);
    let program = r"printf 'start\n\033[1;31mError:\033[0m card\n' >&2; exit 1";
    assert_eq!(server.worker("bill", &["--tasks", "1"], program).end().status, Some(0));

    let shown = server.line(&format!("task get {id}"));
    assert!(shown.contains(r#"{"title":"Счёт 🦀\u202e","n":12345678901234567890123}"#), "{shown}");
    assert!(shown.contains("\n  exit status 1\n  Log:\n") && shown.matches("Error: card").count() == 1, "{shown}");
    for command in [format!("task logs {id}"), format!("task history {id}"), "dlq groups".into()] {
        let text = server.line(&command);
        assert!(text.contains("Error: card") && !text.contains("[0m"), "{text}");
    }
    for (flag, text) in [("error", "Error: card"), ("error", "[1;31mError"), ("payload", "СЧЁТ 🦀")] {
        let found = server.run(&["dlq", "list", &format!("--{flag}-contains"), text, "--field", "id"]);
        assert_eq!(found.output.trim(), id, "{text}");
    }
    let fingerprint = server.line("dlq groups --field fingerprint");
    assert_eq!(server.line(&format!("dlq list --fingerprint {} --field id", fingerprint.trim())).trim(), id);

    assert_eq!(server.line(&format!("task get {id} --field payload")).trim(), payload);
    let json = server.line(&format!("task get {id} -o json"));
    assert!(json.contains(payload) && json.contains(r"\u001b[1;31mError:"), "{json}");
}

/// Goal: the fields of a task do not repeat the line that its attempt shows.
#[test]
fn an_error_of_one_line_is_shown_once() {
    let server = MemoryServer::start(&[]);
    for attempts in ["1", "2"] {
        let id = server.create(attempts, "1", &["--max-attempts", attempts, "--backoff-base", "10m"]);
        assert_eq!(server.worker(attempts, &["--tasks", "1"], "echo declined >&2; exit 1").end().status, Some(0));
        let shown = server.line(&format!("task get {id}"));
        assert_eq!(shown.matches("declined").count(), 1, "{shown}");
    }
}

/// Goal: a user finds an order by its number, reads its stack trace, its log and its host, and redrives exactly the
/// tasks with its error.
#[test]
fn a_failed_order_is_found_explained_and_redriven() {
    let server = MemoryServer::start(&[]);
    let orders: String = (100_000..100_030).map(|id| json!({"order": {"id": id}}).to_string() + "\n").collect();
    assert!(server.with_input(&["task", "create", "pay", "--lines", "--max-attempts", "1"], orders).status.success());
    for instance in ["web-1:4711", "web-2:4712"] {
        let worker = server.worker("pay", &["--instance", instance, "--tasks", "15"], CHARGE);
        assert_eq!(worker.end().status, Some(0));
    }
    let ids = |command: &str| -> BTreeSet<String> {
        server.line(&format!("{command} --field id")).lines().map(str::to_owned).collect()
    };
    let found = ids("task list --payload-contains 100015");
    assert_eq!((found.len(), &found), (1, &ids("task list pay --payload-field order.id:100015")));
    let id = found.first().unwrap();
    for list in ["task list", "dlq list"] {
        let payload = server.line(&format!("{list} --payload-contains 100015 --field payload.order.id"));
        assert_eq!(payload, "100015\n");
    }
    assert_eq!(server.run(&["task", "watch", id, "--field", "state"]).output, "DEAD\n");

    let shown = server.line(&format!("task get {}", short(id)));
    let (_, attempt) = shown.split_once("\n\nAttempt 1 failed at ").unwrap_or_else(|| panic!("{shown}"));
    let (error, log) = attempt.split_once("\n  Log:\n").unwrap_or_else(|| panic!("{shown}"));
    assert!(error.lines().next().unwrap().contains(" on web-"), "{shown}");
    assert!(
        log.contains("   File \"charge.py\", line 7, in charge\n") && log.ends_with(" KeyError: 'last4'\n"),
        "{shown}"
    );
    assert!(error.ends_with("\n  exit status 1") && shown.matches("KeyError").count() == 1, "{shown}");
    assert!(log.contains(r"charging order 100015 \u{1b}[2J") && !shown.contains('\u{1b}'), "{shown}");
    let logs = server.line(&format!("task logs {id}"));
    assert!(logs.starts_with("== Attempt 1 on web-") && logs.contains(", logged since "), "{logs}");
    assert!(logs.contains(r"charging order 100015 \u{1b}[2J"), "{logs}");

    let groups = server.line("dlq groups pay");
    assert_eq!(groups.lines().filter(|line| !line.starts_with(' ')).count(), 1 + 4, "{groups}");
    for text in ["charge (charge.js)", "no answer for order <*>", "no answer for order 100016"] {
        assert!(groups.contains(text), "{groups}");
    }
    assert_eq!(server.line("dlq groups pay --state failed --field count"), "3\n");
    let fingerprint = server.line(&format!("dlq groups --id {} --field fingerprint", short(id)));
    let same_error =
        [100_005, 100_015, 100_025].map(|order| ids(&format!("dlq list --payload-field order.id:{order}")));
    server.line(&format!("dlq redrive pay --fingerprint {fingerprint}"));
    assert_eq!(ids("task list --state READY"), same_error.into_iter().flatten().collect());
    assert_eq!(ids("dlq list").len(), 9);
    assert_eq!(server.line("task cancel-many --payload-contains 100025 --field changed").trim(), "1");
    server.stop();
}

/// Goal: `--follow` prints each line once, across attempts, and ends with the task. `task get` shows the progress of a
/// running task, and then its result and artifacts.
#[test]
fn a_running_task_is_followed() {
    let server = MemoryServer::start(&[]);
    let id = server.create("mail", "1", &[]);
    assert_eq!(server.line(&format!("task logs {id}")), "the task has no log\n");
    let post = |route: &str, body: serde_json::Value| {
        let path = format!("/v1/codeq/tasks/{id}/{route}");
        let answer = request(server.url().trim_start_matches("http://"), &path, None, Some(&body.to_string())).unwrap();
        assert_eq!(answer.status, 200, "{answer:?}");
    };
    let claim = |instance: &str| server.json(&["task", "claim", "mail", "--instance", instance])["leaseToken"].clone();
    let mut follower = Codeq::start(&["task", "logs", &id, "--follow", "--endpoints", server.url()], &[]);
    let token = claim("web-1:1");
    for line in ["one", "two"] {
        post("logs", json!({"leaseToken": token, "text": format!("line {line}\n")}));
        follower.wait_for(&format!("line {line}"));
    }
    post("heartbeat", json!({"leaseToken": token, "progress": 40, "progressText": "page 2"}));
    let shown = server.line(&format!("task get {id}"));
    assert!(shown.contains(" 40 % page 2\n") && shown.contains("Attempt 1 on web-1:1, "), "{shown}");
    assert!(shown.contains("\n  Log:\n    line one\n"), "{shown}");
    assert_eq!(server.line("task list --instance web-1:1 --field id").trim(), id);
    assert_eq!(server.line("task list --instance web-2:2 --field id").trim(), "");
    post("nack", json!({"leaseToken": token, "reason": "busy", "delaySeconds": 0}));
    let token = claim("web-2:2");
    post("logs", json!({"leaseToken": token, "text": "line three\n"}));
    let artifacts = json!([{"name": "receipt", "url": "https://example.com/receipt"}]);
    post("result", json!({"leaseToken": token, "status": "COMPLETED", "result": {"n": 7}, "artifacts": artifacts}));
    let end = follower.end();
    let lines: Vec<&str> = end.output.lines().filter_map(|line| line.strip_prefix("line ")).collect();
    assert_eq!((end.status, lines), (Some(0), vec!["one", "two", "three"]));
    assert_eq!(server.line(&format!("task logs {id} --attempt 2")), "line three\n");
    assert_eq!(server.line(&format!("task logs {id} --field attempt,instance")), "1\tweb-1:1\n2\tweb-2:2\n");
    let shown = words(&server.line(&format!("task get {id}"))).join(" ");
    for part in
        ["result {\"n\":7}", "artifact receipt https://example.com/receipt", "busy Log: line one", "2 completed"]
    {
        assert!(shown.contains(part), "{part}: {shown}");
    }
    server.stop();
}

/// Starts a server that answers every request with `page`, and returns its URL.
fn server_of(page: &serde_json::Value) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("http://{}", listener.local_addr().expect("it is bound"));
    let body = page.to_string();
    std::thread::spawn(move || {
        for mut connection in listener.incoming().map_while(Result::ok) {
            let lines = BufReader::new(connection.try_clone().expect("a descriptor is free")).lines();
            for _ in lines.map_while(Result::ok).filter(String::is_empty) {
                // The client may have ended.
                let _ = write!(connection, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            }
        }
    });
    url
}

#[test]
fn a_long_search_shows_its_progress_and_stops_at_ctrl_c() {
    let url = server_of(&json!({"tasks": [], "partial": true, "scanned": 1000, "nextCursor": "more"}));
    let mut search = OnTerminal::start(&url, "task list --payload-contains 100015");
    search.wait_for("searching: 3000 tasks examined, 0 found");
    assert_eq!(search.interrupt("the search has stopped and is incomplete"), "");
}

/// Goal: a short ID that several tasks have changes none of them, and one that none has is not found.
#[test]
fn a_short_id_must_name_one_task() {
    let ids = ["11111111-1111-8000-8000-000000070001", "22222222-2222-8001-8000-000000070001"];
    let url = server_of(&json!({"tasks": ids.map(|id| json!({"id": id, "command": "mail"}))}));
    let end = crate::process::run(&["task", "cancel", "70001", "--endpoints", &url], &[]);
    assert!(end.status == Some(1) && ids.iter().all(|id| end.output.contains(id)), "{end:?}");
    let server = MemoryServer::start(&[]);
    let id = server.create("mail", "1", &[]);
    assert_eq!(server.run(&["task", "cancel", "fffff"]).status, Some(10));
    assert_eq!(server.json(&["task", "cancel", &short(&id)])["id"], id);
    server.stop();
}
