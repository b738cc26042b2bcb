//! `codeq task`.

use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Command, Output, Stdio};
use std::thread::JoinHandle;

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::process::{Codeq, End, codeq, eventually, request, run};

/// A server with storage in memory, and its client commands.
pub(crate) struct MemoryServer {
    url: String,
    server: Codeq,
}

impl MemoryServer {
    pub(crate) fn start(more: &[&str]) -> MemoryServer {
        let mut args = vec!["serve", "--http-addr", "127.0.0.1:0", "--storage", "memory"];
        args.extend(more);
        let mut server = Codeq::start(&args, &[]);
        let line = server.wait_for("server.started");
        let addr = line.split("http://").nth(1).and_then(|rest| rest.split(',').next());
        MemoryServer { url: format!("http://{}", addr.expect("the line names the address")), server }
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) fn run(&self, args: &[&str]) -> End {
        run(args, &[("CODEQ_ENDPOINTS", &self.url)])
    }

    /// The output of a successful command, whose arguments are the words of `line`.
    #[track_caller]
    pub(crate) fn line(&self, line: &str) -> String {
        let end = self.run(&line.split_whitespace().collect::<Vec<_>>());
        assert_eq!(end.status, Some(0), "{line}: {end:?}");
        end.output
    }

    /// The JSON value that a command prints.
    #[track_caller]
    pub(crate) fn json(&self, args: &[&str]) -> Value {
        let mut command = codeq(&[args, &["-o", "json"]].concat(), &[("CODEQ_ENDPOINTS", &self.url)]);
        let end = command.output().expect("the program can be run");
        assert!(end.status.success(), "{end:?}");
        serde_json::from_slice(&end.stdout).unwrap_or_else(|why| panic!("{why}: {end:?}"))
    }

    /// Creates a task and returns its ID.
    pub(crate) fn create(&self, command: &str, payload: &str, more: &[&str]) -> String {
        let task = self.json(&[&["task", "create", command, payload], more].concat());
        task["id"].as_str().expect("it has an id").to_owned()
    }

    pub(crate) fn state(&self, id: &str) -> Value {
        self.json(&["task", "get", id])["state"].clone()
    }

    /// Starts a worker with this shell command.
    pub(crate) fn worker(&self, queue: &str, more: &[&str], line: &str) -> Codeq {
        let args = [&["worker", "run", "--queue", queue], more, &["--", "sh", "-c", line]].concat();
        Codeq::start(&args, &[("CODEQ_ENDPOINTS", &self.url), ("PATH", "/usr/bin:/bin")])
    }

    /// Runs a command with this standard input.
    pub(crate) fn with_input(&self, args: &[&str], input: impl Into<Vec<u8>>) -> Output {
        self.start_with_input(args, input).join().expect("it ends")
    }

    pub(crate) fn start_with_input(&self, args: &[&str], input: impl Into<Vec<u8>>) -> JoinHandle<Output> {
        feed(codeq(args, &[("CODEQ_ENDPOINTS", &self.url)]), input)
    }

    pub(crate) fn stop(self) {
        assert_eq!(self.server.stop(Signal::SIGTERM).status, Some(0));
    }
}

/// Starts a command with this standard input.
pub(crate) fn feed(mut command: Command, input: impl Into<Vec<u8>>) -> JoinHandle<Output> {
    let mut child = command.stdin(Stdio::piped()).spawn().expect("the program can be run");
    let (mut stdin, input) = (child.stdin.take().expect("it is piped"), input.into());
    // The command prints while it reads.
    std::thread::spawn(move || stdin.write_all(&input).expect("it reads"));
    std::thread::spawn(move || child.wait_with_output().expect("it can be waited for"))
}

/// Goal: each step of the life of a task changes the counts of its queue.
#[test]
fn a_task_goes_through_its_life_by_hand() {
    let server = MemoryServer::start(&[]);
    let stats = || {
        let stats = server.json(&["queue", "get", "mail"]);
        ["ready", "delayed", "inProgress", "dlq"].map(|name| stats[name].as_u64().expect("it is a count"))
    };
    let id = server.create("mail", r#"{"n":12345678901234567890123}"#, &["--priority", "5", "--idempotency-key", "k"]);
    assert_eq!(
        server.create("mail", r#"{"n":12345678901234567890123}"#, &["--priority", "5", "--idempotency-key", "k"]),
        id
    );
    assert_eq!(stats(), [1, 0, 0, 0]);
    let claimed = server.json(&["task", "claim", "mail", "sms", "--lease", "1m", "--wait", "5s"]);
    let token = claimed["leaseToken"].as_str().unwrap();
    assert_eq!((&claimed["id"], &claimed["leaseMs"]), (&Value::from(id.as_str()), &Value::from(60_000)));
    let held = ["--lease-token", token];
    let beat = server.json(&[&["task", "heartbeat", &id, "--extend", "2m"], &held[..]].concat());
    assert!(beat["leaseMs"].as_u64().unwrap() > 60_000, "{beat}");
    let nacked = server.json(&[&["task", "nack", &id, "--reason", "busy", "--delay", "1h"], &held[..]].concat());
    assert_eq!(nacked["status"], "requeued");
    assert_eq!(stats(), [0, 1, 0, 0]);
    let shown = server.run(&["task", "get", &id]);
    let fields: Vec<Vec<&str>> = shown.output.lines().map(|line| line.split_whitespace().collect()).collect();
    assert!(fields.contains(&vec!["payload", "{\"n\":12345678901234567890123}"]), "{}", shown.output);
    assert!(fields.contains(&vec!["lastError", "busy"]), "{}", shown.output);
    assert_eq!(server.json(&["task", "cancel", &id, "--reason", "no need"])["state"], "CANCELLED");
    assert_eq!(server.run(&["task", "watch", &id]).status, Some(1), "it was not completed");
    assert_eq!(server.json(&["task", "redrive", &id])["state"], "READY");
    let token = server.json(&["task", "claim", "mail"])["leaseToken"].as_str().unwrap().to_owned();
    assert_eq!(server.json(&["task", "abandon", &id, "--lease-token", &token])["status"], "requeued");
    let token = server.json(&["task", "claim", "mail"])["leaseToken"].as_str().unwrap().to_owned();
    let done = server.json(&["task", "complete", &id, "--lease-token", &token, r#"{"sent":true}"#]);
    assert_eq!(done["status"], "COMPLETED");
    let history = server.run(&["task", "history", &id]);
    let told: Vec<&str> = history.output.lines().filter_map(|line| line.split_whitespace().nth(1)).collect();
    let happened = ["created", "claimed", "extended", "retry", "cancelled", "redriven", "claimed", "released"];
    assert_eq!(told, [&["TYPE"], &happened[..], &["claimed", "completed"]].concat(), "{history:?}");
    assert_eq!(server.run(&["task", "history", &id, "--limit", "2", "-o", "json"]).output.lines().count(), 3);
    let watched = server.json(&["task", "watch", &id]);
    assert_eq!(watched["result"], serde_json::json!({"sent": true}));
    assert_eq!(stats(), [0, 0, 0, 0]);
    server.stop();
}

/// Goal: the tasks of a schedule have the same options as others.
#[test]
fn a_schedule_takes_the_options_of_tasks() {
    let server = MemoryServer::start(&[]);
    let options = "--priority 5 --max-attempts 3 --backoff fixed --backoff-base 30s --expires-in 1h \
                   --attempt-timeout 5m --ordering-key reports --fairness-key acme --label kind:daily";
    let options: Vec<&str> = options.split_whitespace().collect();
    let set = ["schedule", "set", "report", "nightly", "1", "--cron", "@daily"];
    server.json(&[&set[..], &options].concat());
    let run = server.json(&["schedule", "run", "report", "nightly"]);
    let created = server.json(&["task", "get", &server.create("report", "1", &options)]);
    for name in ["priority", "maxAttempts", "retry", "attemptTimeoutSeconds", "orderingKey", "fairnessKey", "labels"] {
        assert_eq!((&run[name], run[name].is_null()), (&created[name], false), "{name}");
    }
    assert!(run["expiresAt"].is_string(), "{run}");
    let refused = server.run(&[&set[..], &["--expires-in", "0s"]].concat());
    assert!(refused.output.contains("expiresInSeconds must be greater than 0"), "{refused:?}");
    server.stop();
}

/// Goal: each kind of error has its own exit status and message.
#[test]
fn exit_statuses_tell_what_went_wrong() {
    let server = MemoryServer::start(&[]);
    let unknown = "0198c4a2-0000-7000-8000-000000000000";
    let id = server.create("mail", "1", &[]);
    for (args, status, text) in [
        (&["task", "claim", "none"][..], 10, "no task is ready to claim"),
        (&["task", "get", unknown], 10, "task_not_found"),
        (&["task", "watch", &id, "--for", "0s"], 10, "the task did not finish"),
        (&["task", "complete", &id, "--lease-token", "x"], 11, "lease_lost"),
        (&["task", "create", "no such name", "1"], 1, "invalid_command"),
        (&["task", "get", ""], 2, "<ID> is empty"),
        (&["queue", "get", ""], 2, "<QUEUE> is empty"),
        (&["queue", "purge", "mail", "--yes", "--tenant", ""], 2, "--tenant <NAME> is empty"),
        (&["snapshot", "restore", "absent.tar", "--yes", "--endpoints", ""], 2, "is empty"),
        (&["queue", "create", "mail"], 2, "the first task creates its queue"),
        (&["worker", "run", "mail", "sed", "s/a/b/"], 2, "a program follows after --"),
        (&["task", "create", "mail", ""], 1, "the payload is missing"),
        (&["status", "--endpoints", "http://127.0.0.1:1"], 3, "hint: codeq dev starts a test server"),
        (&["dlq", "redrive", "mail"], 0, "no task was returned to its queue"),
        (&["task", "create", "mail", "hello"], 1, "invalid JSON"),
        (&["task", "create", "mail", "1", "--priority", "10"], 2, "--priority"),
        (&["task", "get", &id, "--endpoints", "ftp://a"], 1, "http://"),
        (&["task", "get", &id, "--endpoints", "http://127.0.0.1:1", "--timeout", "100ms"], 3, "no server answers"),
        (&["task", "get", &id, "--profile", "far"], 1, "no profile \"far\""),
    ] {
        // The environment variable would override the profile.
        let variables: &[(&str, &str)] = &[("CODEQ_ENDPOINTS", &server.url), ("CODEQ_CONFIG_DIR", "/nonexistent")];
        let is_profile = args.contains(&"--profile");
        let end = run(args, &variables[usize::from(is_profile)..]);
        assert_eq!(end.status, Some(status), "{args:?}: {end:?}");
        assert!(end.output.contains(text), "{args:?}: {end:?}");
    }
    server.stop();
}

/// Goal: `--lines` creates a task per line, and a payload can come from standard input.
#[test]
fn payloads_come_from_the_standard_input() {
    let server = MemoryServer::start(&[]);
    let lines: String = (0..2500).map(|number| format!("{{\"n\":{number}}}\n")).collect();
    let made = server.with_input(&["task", "create", "many", "--lines"], lines);
    assert!(made.status.success(), "{made:?}");
    assert_eq!(String::from_utf8_lossy(&made.stdout).lines().count(), 2500);
    assert_eq!(server.json(&["queue", "get", "many"])["ready"], 2500);
    // Several requests run concurrently, so the order of tasks without an ordering key is not defined.
    let first = server.json(&["task", "claim", "many"]);
    assert!(first["payload"]["n"].as_u64().is_some_and(|number| number < 2500), "{first}");
    let one = server.with_input(&["task", "create", "one", "-o", "json"], "[1,\n2]");
    let one: Value = serde_json::from_slice(&one.stdout).unwrap();
    assert_eq!(one["payload"], serde_json::json!([1, 2]));
    let long = format!("\"{}\"", "x".repeat(200_000));
    let printed = server.with_input(&["task", "create", "long"], long);
    assert!(printed.status.success() && printed.stdout.len() > 200_000, "{:?}", printed.status);
    server.stop();
}

/// Goal: `--lines` creates each task as soon as its line arrives. A rejected line is reported and does not affect the
/// next ones.
#[test]
fn lines_are_created_as_they_come() {
    let server = MemoryServer::start(&[]);
    let args = ["task", "create", "live", "--lines", "--endpoints", &server.url];
    let mut child = codeq(&args, &[]).stdin(Stdio::piped()).spawn().expect("the program can be run");
    let mut input = child.stdin.take().expect("it is piped");
    let [ids, errors] = [
        Box::new(child.stdout.take().expect("it is piped")) as Box<dyn Read>,
        Box::new(child.stderr.take().expect("it is piped")),
    ]
    .map(|from| BufReader::new(from).lines().map(|line| line.expect("it is text")));
    let (mut ids, mut errors) = (ids, errors);
    let mut say = |line: &str| input.write_all(line.as_bytes()).expect("it reads");
    say("{\"n\":1}\n");
    let first = ids.next().expect("the first line is a task");
    assert_eq!(server.json(&["task", "get", &first])["payload"]["n"], 1);
    say("\nhello\n{\"n\":4}\n");
    let error = errors.next().expect("the line is refused");
    assert!(error.starts_with("error: line 3: invalid JSON"), "{error}");
    let second = ids.next().expect("the line behind it is a task");
    assert_eq!(server.json(&["task", "get", &second])["payload"]["n"], 4);
    drop(input);
    assert_eq!(ids.next(), None);
    assert_eq!(errors.next().as_deref(), Some("error: 1 of 3 lines failed"));
    assert_eq!(child.wait().expect("it ends").code(), Some(1));
    // Tasks that the server rejects are also reported.
    let long = format!("1\n\"{}\"\n3\n", "x".repeat(1 << 20));
    let refused = server.with_input(&["task", "create", "long", "--lines"], long);
    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(1) && said.contains("error: line 2: payload has 1048578 bytes"), "{said}");
    assert_eq!(refused.stdout.iter().filter(|byte| **byte == b'\n').count(), 2, "{said}");
    server.stop();
}

/// Goal: payloads and tokens are read in every text encoding that editors and shells use.
#[test]
fn text_is_read_as_it_was_saved() {
    let server = MemoryServer::start(&[]);
    let utf16 =
        |text: &str| -> Vec<u8> { format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect() };
    let one = server.with_input(&["task", "create", "one", "-o", "json"], utf16("{\"name\": \"Zoë\"}\r\n"));
    let one: Value = serde_json::from_slice(&one.stdout).unwrap();
    assert_eq!(one["payload"]["name"], "Zoë");
    for form in ["\u{feff}1\r\n2\r\n".into(), utf16("1\n2\n")] {
        let made = server.with_input(&["task", "create", "lines", "--lines"], form);
        assert!(made.status.success(), "{made:?}");
    }
    assert_eq!(server.json(&["queue", "get", "lines"])["ready"], 4);
    let folder = tempfile::tempdir().unwrap();
    let token = folder.path().join("token");
    std::fs::write(&token, utf16("a-token\r\n")).unwrap();
    let end = server.run(&["queue", "get", "lines", "--token-file", &token.display().to_string()]);
    assert_eq!(end.status, Some(0), "{end:?}");
    server.stop();
}

/// Goal: creation with a used idempotency key prints a note with the existing task and its state. Standard output does
/// not change.
#[test]
fn a_repeated_key_is_pointed_out() {
    let server = MemoryServer::start(&[]);
    let args = ["task", "create", "report", "1", "--max-attempts", "1", "--idempotency-key", "nightly"];
    let id = server.create("report", "1", &args[4..]);
    let again = || {
        let end = codeq(&args, &[("CODEQ_ENDPOINTS", &server.url)]).output().expect("it runs");
        assert!(end.status.success(), "{end:?}");
        assert!(String::from_utf8_lossy(&end.stdout).contains(&id), "{end:?}");
        String::from_utf8_lossy(&end.stderr).into_owned()
    };
    assert_eq!(again(), format!("note: the idempotency key \"nightly\" belongs to an earlier task: {id} is READY\n"));
    let token = server.json(&["task", "claim", "report"])["leaseToken"].as_str().expect("it has one").to_owned();
    server.json(&["task", "nack", &id, "--lease-token", &token, "--reason", "disk full"]);
    let said = again();
    assert!(said.contains("is DEAD; to run it again, use `codeq task redrive"), "{said}");
    server.stop();
}

/// Goal: a profile sets the endpoints and the token. Flags override it.
#[test]
fn a_profile_says_which_servers() {
    let server = MemoryServer::start(&[]);
    let folder = tempfile::tempdir().unwrap();
    let profiles = format!(
        "[default]\nendpoints = [\"http://127.0.0.1:1\", \"{}\"]\n[dead]\nendpoints = [\"http://127.0.0.1:1\"]\n",
        server.url
    );
    std::fs::write(folder.path().join("profiles.toml"), profiles).unwrap();
    let directory = folder.path().display().to_string();
    let stats = |more: &[&str], environment: &[(&str, &str)]| {
        let environment = [&[("CODEQ_CONFIG_DIR", directory.as_str())], environment].concat();
        run(&[&["queue", "get", "mail", "--timeout", "4s"], more].concat(), &environment).status
    };
    assert_eq!(stats(&[], &[]), Some(0));
    assert_eq!(stats(&["--profile", "dead"], &[]), Some(3));
    assert_eq!(stats(&[], &[("CODEQ_PROFILE", "dead")]), Some(3));
    assert_eq!(stats(&["--profile", "dead", "--endpoints", &server.url], &[]), Some(0));
    server.stop();
}

/// Goal: shell completion and manual pages include every command.
#[test]
fn shells_and_man_know_the_commands() {
    let folder = tempfile::tempdir().unwrap();
    for shell in ["bash", "zsh", "fish"] {
        let script = run(&["completion", shell], &[]);
        assert_eq!(script.status, Some(0));
        assert!(script.output.contains("heartbeat"), "{shell}");
        let file = folder.path().join(shell);
        std::fs::write(&file, &script.output).unwrap();
        if shell == "bash" {
            match std::process::Command::new("bash").arg("-n").arg(&file).status() {
                Ok(checked) => assert!(checked.success()),
                // The test harness would hide the output of `eprintln!`.
                Err(error) => writeln!(std::io::stderr(), "not checked: the syntax for bash ({error})").unwrap(),
            }
        }
    }
    let pages = folder.path().join("man").display().to_string();
    assert_eq!(run(&["man", "--out", &pages], &[]).status, Some(0));
    let page = std::fs::read_to_string(folder.path().join("man/codeq-task-create.1")).unwrap();
    assert!(page.contains("codeq task create") || page.contains("codeq\\-task\\-create"), "{page}");
    assert!(folder.path().join("man/codeq.1").exists() && folder.path().join("man/codeq-worker-run.1").exists());
}

/// Goal: a limit of a queue leaves the attempts of its tasks alone, and a policy that lowers them causes a warning.
#[test]
fn a_policy_changes_attempts_only_if_it_names_them() {
    let server = MemoryServer::start(&["--queue-max-attempts", "20"]);
    let topic = server.json(&["queue", "policy", "set", "mail", "--max-in-flight", "2"]);
    assert_eq!(topic["policy"], serde_json::json!({"limits": {"maxInFlight": 2}}));
    assert_eq!(server.json(&["task", "create", "mail", "1"])["maxAttempts"], 20);
    assert_eq!(server.json(&["task", "create", "mail", "1", "--max-attempts", "25"])["maxAttempts"], 25);
    server.json(&["queue", "policy", "set", "mail", "--max-attempts", "3"]);
    for command in [
        &["task", "create", "mail"][..],
        &["task", "create", "mail", "--lines"],
        &["schedule", "set", "mail", "x", "--every", "1h"],
    ] {
        let end = server.with_input(&[command, &["--max-attempts", "25"]].concat(), "1\n");
        let warning = "warning: --max-attempts is 3, not 25: the policy of the queue allows no more\n";
        assert_eq!((end.status.code(), &*String::from_utf8_lossy(&end.stderr)), (Some(0), warning), "{command:?}");
    }
}

/// Goal: a result keeps the digits of its numbers and the order of its members.
#[test]
fn a_result_is_sent_unchanged() {
    let server = MemoryServer::start(&[]);
    let id = server.create("mail", "1", &[]);
    server.json(&["task", "claim", "mail"]);
    let result = r#"{"n":12345678901234567890123,"a":1.10}"#;
    let completed = server.run(&["task", "complete", &id, result, "--field", "result"]);
    assert_eq!(completed.output.trim_end(), result);
    server.stop();
}

/// Goal: only a debounced creation needs a producer session, without which its retry could create a second task.
#[test]
fn a_debounced_creation_has_a_session_key() {
    let server = MemoryServer::start(&[]);
    let sessions = || {
        let metrics = request(server.url().trim_start_matches("http://"), "/metrics", None, None).ok()?.body;
        metrics
            .lines()
            .find(|line| line.starts_with("codeq_producer_sessions"))?
            .rsplit(' ')
            .next()?
            .parse::<u32>()
            .ok()
    };
    server.line("task create mail 1");
    server.line("task create index 1 --idempotency-key k --idempotency-mode debounce");
    assert_eq!(eventually("a session exists", || sessions().filter(|count| *count > 0)), 1);
    server.stop();
}
