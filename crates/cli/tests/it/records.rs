//! Files of records: `task create --file`, `batch add --file`, and the inputs that `--lines` and `import` recognise.

use serde_json::{Value, json};

use crate::task::MemoryServer;

/// Runs the words of `line` with an input. Returns the exit status, and standard output followed by standard error.
fn send(server: &MemoryServer, line: &str, input: impl Into<Vec<u8>>) -> (i32, String) {
    let end = server.with_input(&line.split_whitespace().collect::<Vec<_>>(), input);
    (end.status.code().expect("no signal ends it"), String::from_utf8_lossy(&[end.stdout, end.stderr].concat()).into())
}

#[track_caller]
fn expect((status, output): (i32, String), expected_status: i32, parts: &[&str]) {
    assert!(status == expected_status && parts.iter().all(|part| output.contains(part)), "{status}: {output}");
}

/// The tasks of a queue with their payloads, oldest first.
fn tasks(server: &MemoryServer, queue: &str) -> Vec<Value> {
    let path =
        format!("/v1/codeq/tasks?command={queue}&order=created&include=payload&limit=200&consistency=linearizable");
    let answer = crate::process::request(&server.url()["http://".len()..], &path, None, None).expect("it answers");
    answer.json()["tasks"].as_array().expect("it is a list").clone()
}

/// Goal: no task exists before the whole file is valid, and a file with keys can be sent again.
#[test]
fn a_file_is_checked_first_and_can_be_sent_again() {
    let server = MemoryServer::start(&[]);
    let create = "task create mail --file - --idempotency-key-column id --run-at-column at --fairness-key-column name";
    let file = "id;name;at\n007;Ada;\n008;Bob;2030-01-01T09:00:00+01:00\n";
    let wrong = format!("{file};Cy;\n007;Di;\n9;Ed;tomorrow\n10;{};\n", "x".repeat(129));
    let errors = ["line 4: the idempotency key", "line 5: an earlier", "line 6: \"tomorrow\"", "line 7: the fairness"];
    expect(send(&server, create, wrong), 1, &errors);
    expect(send(&server, &format!("{create} --expires-in 1s"), "id;name;at\n1;A;9999-01-01T00:00:00Z"), 1, &["expire"]);
    expect(send(&server, &format!("{create} --ordering-key-column nme"), file), 1, &["no record has the column"]);
    expect(send(&server, &format!("{create} --dry-run"), file), 0, &[r#""idempotencyKey":"007""#, "valid records 2"]);
    for line in ["task create mail 1 --dry-run", "task create mail --lines --dry-run", "task create mail --dry-run"] {
        expect(send(&server, line, ""), 2, &[]);
    }
    assert!(tasks(&server, "mail").is_empty());

    let file = "id;name;at\n007;Ada;\n008;Bob;2020-01-01T09:00:00+01:00\n";
    expect(send(&server, create, file), 0, &["created 2, existed 0"]);
    expect(send(&server, create, format!("{file}9;Cy;\n")), 0, &["created 1, existed 2"]);
    let corrected = format!("{}10;Di;\n", file.replace("Ada", "Ida"));
    expect(send(&server, create, corrected), 1, &["line 2: ", "task edit", "created 1, existed 1, existed with other"]);
    let tasks = tasks(&server, "mail");
    assert_eq!((tasks.len(), &tasks[0]["fairnessKey"]), (4, &json!("Ada")));
    assert_eq!(tasks[0]["payload"], json!({"id": "007", "name": "Ada", "at": ""}));
    let unique = "task create unique --file - --idempotency-key-column id --idempotency-mode until-ended -o json";
    expect(send(&server, unique, file), 0, &[r#""line":3"#, r#""existed":false"#]);
    server.stop();
}

/// Goal: status 3 promises that the command had no effect, so a script may repeat it.
#[test]
fn a_file_that_is_partly_accepted_does_not_exit_with_status_3() {
    let server = MemoryServer::start(&[]);
    server.line("queue policy set full --max-pending 2");
    let (create, file) = ("task create full --file - --timeout 1s --ordering-key-column id", "id\n1\n1\n1\n1\n1\n1\n");
    expect(send(&server, create, file), 1, &["created 2", "line 4: ", "lines 5 to 7: the client has not sent"]);
    expect(send(&server, create, file), 3, &["created 0"]);

    server.line("queue policy set parts --max-pending 2");
    let batch = server.line(r#"batch create {"open":true} --field id"#);
    let add =
        format!("batch add {} --file - --queue parts --part-size 2 --when-full refuse --timeout 1s", batch.trim());
    expect(send(&server, &add, file), 1, &["the tasks before line 4 are in the batch"]);
    expect(send(&server, &add, file), 3, &[]);
    server.stop();
}

/// Goal: a corrected record is reported in both modes, and the advice leads to a file that succeeds.
#[test]
fn a_corrected_record_is_reported_with_advice_that_works() {
    let server = MemoryServer::start(&[]);
    for mode in ["window", "until-ended"] {
        let create = format!("task create {mode} --file - --idempotency-key-column id --idempotency-mode {mode}");
        let file = "id,name\n1,Ada\n2,Bob\n3,Cy\n";
        expect(send(&server, &create, file), 0, &["created 3"]);
        let id = tasks(&server, mode)[0]["id"].as_str().unwrap().to_owned();
        let advice = format!("`codeq task edit {id}` and remove the record");
        let corrected = file.replace("Ada", "Ida").replace("Cy", "Di");
        expect(send(&server, &create, corrected), 1, &[&advice, "line 4: ", "existed 1, existed with other content 2"]);
        server.line(&format!(r#"task edit {id} --payload {{"name":"Ida","id":"1"}}"#));
        expect(send(&server, &create, file.replace("1,Ada\n", "")), 0, &["created 0, existed 2"]);
        if mode == "until-ended" {
            expect(send(&server, &create, file.replace("Ada", "Ida")), 0, &["created 0, existed 3"]);
        }
    }
    server.stop();
}

#[test]
fn a_time_of_postgresql_is_accepted() {
    let server = MemoryServer::start(&[]);
    let create = "task create mail --file - --run-at-column at --dry-run";
    expect(send(&server, create, "at\n2030-01-05 10:00:00+01\n"), 0, &[r#""runAt":"2030-01-05T10:00:00+01:00""#]);
    expect(send(&server, create, "at\n2030-01-05 10:00:00\n"), 1, &["is not an RFC 3339 time"]);
    server.stop();
}

/// Goal: a guessed encoding and a row that is probably no record are named.
#[test]
fn a_doubt_gets_a_warning() {
    let server = MemoryServer::start(&[]);
    let file = &b"name;due\nZo\xeb;1\nBob;2\nTotal;3\n"[..];
    let warnings = ["Windows-1252, line 2 has the character ë", "line 4 looks like a total", "Zoë"];
    expect(send(&server, "task create mail --file - --dry-run", file), 0, &warnings);
    let joined = "id,size\n1,\"\n2,5\"\n";
    expect(send(&server, "task create mail --file - --dry-run", joined), 0, &["quotes join lines 2 to 3"]);
    let sheet = r#"[["id","name"],["1","a"]]"#;
    expect(send(&server, "task create mail --file - --dry-run", sheet), 0, &["looks like the names of columns"]);
    for flag in ["idempotency", "ordering", "fairness"] {
        let create = format!("task create mail --file - --dry-run --{flag}-key-column id");
        for key in ["NULL", "\\N", "#N/A", "1.23457E+15"] {
            expect(send(&server, &create, format!("id\n7\n{key}\n")), 0, &[&format!("1 of 2 records: {key} looks")]);
        }
        assert!(!send(&server, &create, "id\n1e15\nnullable\n").1.contains("warning"));
    }
    server.stop();
}

/// Goal: the user learns that a key can expire while its task waits.
#[test]
fn a_start_beyond_the_idempotency_window_gets_a_warning() {
    let server = MemoryServer::start(&[]);
    server.line("queue policy set brief --idempotency-window 1h");
    for (flags, warning) in [
        ("mail --run-at-column at --dry-run", Some("line 3: the task becomes ready after its idempotency key")),
        ("mail --run-at-column at --dry-run --idempotency-mode until-ended", None),
        ("mail --delay 2h", None),
        ("brief --delay 2h", Some("which takes 1h")),
        ("mail --run-at-column at --dry-run", Some("`codeq queue policy set mail --idempotency-window DURATION`")),
    ] {
        let create = format!("task create {flags} --file - --idempotency-key-column id");
        let (status, output) = send(&server, &create, "id,at\n1,\n2,2999-01-01T00:00:00Z\n");
        let is_expected = warning.map_or(!output.contains("has expired"), |warning| output.contains(warning));
        assert!(status == 0 && is_expected, "{flags}: {output}");
    }
    server.stop();
}

/// Goal: a file leaves no gap in an ordering key. `--lines` continues after a rejected line, and says so.
#[test]
fn a_refused_record_holds_up_its_ordering_key() {
    let server = MemoryServer::start(&["--limits-max-payload-bytes", "1KiB"]);
    let input = format!("{{\"k\":1}}\n{{\"k\":1,\"x\":\"{}\"}}\n{{\"k\":1}}\n{{\"k\":2}}\n", "x".repeat(2_000));
    let held = ["line 3: the client has not sent this task", "created 2, existed 0, failed 2"];
    let (status, output) = send(&server, "task create file --file - --ordering-key-column k", input.clone());
    assert!(status != 0 && held.iter().all(|part| output.contains(part)), "{output}");
    let continued = ["warning: the ordering key continues without line 2", "1 of 4 lines failed"];
    expect(send(&server, "task create lines --lines --ordering-key k", input), 1, &continued);
    assert_eq!([tasks(&server, "file").len(), tasks(&server, "lines").len()], [2, 3]);
    server.stop();
}

/// Goal: no line can overtake one that the server may still create. Method: a server that never answers.
#[test]
fn ordered_lines_end_at_an_unknown_outcome() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let args = ["task", "create", "mail", "--lines", "--ordering-key", "k", "--timeout", "1s"];
    let mut command = crate::process::codeq(&args, &[("CODEQ_ENDPOINTS", &url)]);
    command.stderr(std::process::Stdio::piped());
    let end = crate::task::feed(command, "1\n2\n").join().unwrap();
    let output = String::from_utf8_lossy(&end.stderr);
    assert!(end.status.code() == Some(1) && output.contains("line 1: the outcome is unknown"), "{output}");
    assert!(output.contains("no later line was sent") && !output.contains("line 2"), "{output}");
}

/// Goal: the check knows the limits of a payload.
#[test]
fn a_payload_beyond_a_limit_stops_the_whole_file() {
    let server = MemoryServer::start(&[]);
    let create = "task create small --file -";
    expect(
        send(&server, create, format!("[1,\n\"{}\"]", "x".repeat(1 << 20))),
        1,
        &["line 2: ", "--max-payload-bytes"],
    );
    expect(send(&server, create, format!("[1,{}{}]", "[".repeat(126), "]".repeat(126))), 1, &["nested"]);
    server.line("queue policy set small --max-payload-bytes 10");
    expect(send(&server, create, "[1,\n\"longer than ten\"]"), 1, &["line 2: ", "the policy of the queue allows 10"]);
    assert!(tasks(&server, "small").is_empty());
    server.stop();
}

/// Goal: tasks with one ordering key are created in the order of the input.
#[test]
fn an_ordering_key_keeps_the_order_of_the_input() {
    let server = MemoryServer::start(&[]);
    let input: String = (0..200).map(|number| format!("{{\"key\":\"k\",\"n\":{number}}}\n")).collect();
    for (queue, flags) in [("lines", "--lines --ordering-key k"), ("file", "--file - --ordering-key-column key")] {
        expect(send(&server, &format!("task create {queue} {flags}"), input.clone()), 0, &[]);
        let numbers = tasks(&server, queue).into_iter().map(|task| task["payload"]["n"].as_u64());
        assert!(numbers.eq((0..200).map(Some)), "{queue}");
    }
    server.stop();
}

/// Goal: `--lines` creates no task from a fragment, and still continues after an incomplete first line.
#[test]
fn lines_refuse_a_value_of_several_lines() {
    let server = MemoryServer::start(&[]);
    let create = "task create mail --lines";
    for input in ["{\n \"tags\": [\n  \"x\",\n  \"y\"\n ]\n}\n", "[\n{\"a\":1},\n{\"a\":2}\n]\n", "{\"a\":\n1}\n2\n"] {
        expect(send(&server, create, input), 1, &["no task was created", "--file -"]);
    }
    expect(send(&server, create, "id,name\n7,Ada\n"), 1, &["hint: to read CSV", "2 of 2 lines failed"]);
    assert!(tasks(&server, "mail").is_empty());
    expect(send(&server, create, "{\"a\":\n{\"a\":2}\n{\"a\":3}\n"), 1, &["1 of 3 lines failed"]);
    expect(send(&server, create, "[{\"a\":1},{\"a\":2}]\n"), 0, &["warning: the first line is an array"]);
    assert_eq!(tasks(&server, "mail").len(), 3);
    server.stop();
}

/// Goal: a batch takes payloads or whole tasks from a file, and a key makes a repetition harmless.
#[test]
fn a_batch_takes_a_file() {
    let server = MemoryServer::start(&[]);
    let add = format!("batch add {} --file -", server.line(r#"batch create {"open":true} --field id"#).trim());
    let file = "name,user\na.mp4,ada\nb.mp4,bob\nc.mp4,ada\n";
    expect(send(&server, &add, file), 1, &["line 2: ", "give --queue"]);
    let rows = format!("{add} --queue video --ordering-key-column user --part-size 2 --idempotency-key rows");
    expect(send(&server, &rows, file), 0, &["sent 3; the batch had 0, and now has 3"]);
    expect(send(&server, &rows, file), 0, &["sent 3; the batch had 3, and now has 3"]);
    let advice = ["other content for line 4 with", "codeq task edit"];
    let (status, output) = send(&server, &rows, file.replace("c.mp4", "d.mp4"));
    assert!(status != 0 && advice.iter().all(|part| output.contains(part)) && !output.contains("repeat"), "{output}");
    expect(send(&server, &add, "[{\"queue\": \"video\",\n\"payload\": 1}]"), 0, &["now has 4"]);
    let tasks = tasks(&server, "video");
    assert_eq!((tasks.len(), &tasks[1]["orderingKey"]), (4, &json!("bob")));
    server.stop();
}

/// Goal: a mistake in a later part of a file leaves the batch empty.
#[test]
fn the_tasks_of_a_batch_are_checked_first() {
    let server = MemoryServer::start(&[]);
    let batch = server.line(r#"batch create {"open":true} --field id"#);
    let add = format!("batch add {} --file - --part-size 1", batch.trim());
    let file = |second: &str| {
        [r#""name":"a""#, second, r#""name":"c""#]
            .map(|more| format!("{{\"queue\":\"q\",\"payload\":1,{more}}}\n"))
            .concat()
    };
    for (second, error) in [
        (r#""priority":"high""#, "line 2: invalid task"),
        (r#""delay":5"#, "line 2: unknown name \"delay\"; use delaySeconds"),
        (r#""run_at":"tomorrow""#, "line 2: \"tomorrow\" is not"),
        (r#""expiresAt":"soon""#, "line 2: expiresAt"),
        (r#""labels":{"a":1}"#, "line 2: labels"),
        (r#""cron":"@daily""#, "line 2: cron"),
        (r#""name":"a""#, "line 2: an earlier record has the same name"),
        (r#""dependsOn":[7]"#, "line 2: an item of dependsOn"),
        (r#""dependsOn":["a"],"ifFailed":"skip""#, "line 2: ifFailed"),
        (r#""dependsOn":["c"]"#, "line 3: line 2 depends on \"c\""),
        (r#""dependsOn":["x"]"#, "line 2: dependsOn has \"x\""),
    ] {
        expect(send(&server, &add, file(second)), 1, &[error, "no task was created"]);
    }
    expect(send(&server, &add, file(r#""dependsOn":[{"name":"a","ifFailed":"run"}]"#)), 0, &["had 0, and now has 3"]);
    expect(send(&server, &add, r#"{"queue":"q","payload":1,"dependsOn":["c"]}"#), 0, &["now has 4"]);
    server.stop();
}

/// Goal: the import reads the dashboard's file of dead letters, also in UTF-16, and keeps their order.
#[test]
fn the_import_reads_dead_letters_of_the_dashboard() {
    let (source, target) = (MemoryServer::start(&[]), MemoryServer::start(&[]));
    for payload in ["1", "\"Zoë\""] {
        let id = source.create("mail", payload, &["--max-attempts", "1"]);
        let token = source.json(&["task", "claim", "mail"])["leaseToken"].as_str().unwrap().to_owned();
        source.line(&format!("task nack {id} --lease-token {token}"));
    }
    let file: String = tasks(&source, "mail").iter().rev().map(|task| format!("{task}\r\n")).collect();
    let utf16: Vec<u8> = format!("\u{feff}{file}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    expect(send(&target, "import -", file.replace("DEAD", "FAILED")), 1, &["only dead letters"]);
    expect(send(&target, "import -", utf16), 0, &["dead letters 2"]);
    expect(send(&target, "import -", file), 0, &["imported: nothing"]);
    let imported: Vec<Value> =
        tasks(&target, "mail").iter().map(|task| json!([task["state"], task["payload"]])).collect();
    assert_eq!(imported, [json!(["DEAD", 1]), json!(["DEAD", "Zoë"])]);
    source.stop();
    target.stop();
}
