//! Runs `codeq` processes for tests. Any error fails the test.

use std::cell::RefCell;
use std::net::ToSocketAddrs;
use std::process::{Command, Stdio};

use anyhow::Context;
pub(crate) use harness::{End, Signal};
use harness::{PATIENCE, Process, free_addrs};

/// Timeouts of a server that a stall of a few seconds does not reach.
const PATIENT: [(&str, &str); 4] = [
    ("CODEQ_ELECTION_TIMEOUT", "3s"),
    ("CODEQ_LEADER_LEASE", "2500ms"),
    ("CODEQ_LEADER_WAIT", "15s"),
    ("CODEQ_PROPOSE_TIMEOUT", "1m"),
];

/// The commands for tasks, which take `--timeout`, except in the forms of codeQ.
const REMOTE: [&str; 11] =
    ["task", "queue", "tenant", "batch", "schedule", "dlq", "webhook", "operation", "worker", "export", "import"];
const OF_CODEQ: [&str; 2] = ["--event", "inspect"];

thread_local! {
    /// The last response or command output that this test has received, for the message of [`eventually`].
    static LAST_SEEN: RefCell<String> = const { RefCell::new(String::new()) };
}

/// A process that is killed when this value is dropped.
pub(crate) struct Codeq {
    process: Process,
    /// Output lines that were read.
    read: usize,
    /// The output that was read.
    pub(crate) output: String,
}

/// A command with only this environment.
pub(crate) fn codeq(args: &[&str], environment: &[(&str, &str)]) -> Command {
    prepared(Command::new(env!("CARGO_BIN_EXE_codeq")), args, environment)
}

fn prepared(mut command: Command, args: &[&str], environment: &[(&str, &str)]) -> Command {
    let mut args = args.to_vec();
    // A busy machine exceeds the default time limit. A test that waits for the limit sets it.
    let has_limit =
        args.first().is_some_and(|command| REMOTE.contains(command)) && !args.iter().any(|arg| OF_CODEQ.contains(arg));
    let by_variable = (has_limit && environment.iter().any(|(name, _)| *name == "CODEQ_ENDPOINTS")).then_some(0);
    if let Some(place) = args.iter().position(|arg| *arg == "--endpoints").or(by_variable)
        && !args.iter().any(|arg| arg.starts_with("--timeout"))
    {
        args.insert(place, "--timeout=1m");
    }
    command.args(&args).env_clear();
    if args.first() == Some(&"serve") {
        // Tests do not depend on free disk space, unless they set these limits.
        command.envs([("CODEQ_DISK_LOW", "0"), ("CODEQ_DISK_CRITICAL", "0"), ("CODEQ_DRAIN_DELAY", "0")]);
    }
    if matches!(args.first(), Some(&"serve" | &"dev")) {
        command.envs(PATIENT);
    }
    command.envs(environment.iter().copied());
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs a command to its end.
pub(crate) fn run(args: &[&str], environment: &[(&str, &str)]) -> End {
    Codeq::start(args, environment).end()
}

impl Codeq {
    pub(crate) fn start(args: &[&str], environment: &[(&str, &str)]) -> Codeq {
        Codeq::spawn(codeq(args, environment))
    }

    pub(crate) fn spawn(command: Command) -> Codeq {
        let process = Process::start(command, None).expect("the program can be run");
        Codeq { process, read: 0, output: String::new() }
    }

    /// Starts a server on a free port of this machine with this data directory, and waits until it is ready.
    pub(crate) fn serve(directory: &str, more: &[&str]) -> (Codeq, String) {
        Codeq::serve_with(Command::new(env!("CARGO_BIN_EXE_codeq")), directory, more)
    }

    /// Like [`Codeq::serve`], after a command of the shell such as `ulimit`.
    pub(crate) fn serve_after(setup: &str, directory: &str, more: &[&str]) -> (Codeq, String) {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &format!(r#"{setup} && exec "$0" "$@""#), env!("CARGO_BIN_EXE_codeq")]);
        Codeq::serve_with(shell, directory, more)
    }

    fn serve_with(program: Command, directory: &str, more: &[&str]) -> (Codeq, String) {
        let mut args = vec!["serve", "--http-addr", "127.0.0.1:0", "--data-dir", directory];
        args.extend(more);
        let mut server = Codeq::spawn(prepared(program, &args, &[]));
        let line = server.wait_for("server.started");
        let addr = line.split("http://").nth(1).expect("the line names the address");
        let addr = addr.split(',').next().expect("a split has a first part").to_owned();
        (server, addr)
    }

    /// Waits for a line that contains this text.
    pub(crate) fn wait_for(&mut self, text: &str) -> String {
        self.wait_for_one(&[text])
    }

    /// Waits for a line that contains one of these texts.
    pub(crate) fn wait_for_one(&mut self, texts: &[&str]) -> String {
        let (read, line) = self.process.line(self.read, texts, PATIENCE).unwrap_or_else(|error| panic!("{error:#}"));
        self.read_until(read);
        line
    }

    /// Skips the output so far.
    pub(crate) fn skip(&mut self) {
        self.read_until(usize::MAX);
    }

    fn read_until(&mut self, read: usize) {
        for line in self.process.lines().into_iter().take(read).skip(self.read) {
            self.output += &(line + "\n");
            self.read += 1;
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        self.process.signal(signal).expect("the process runs");
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    /// Waits until the process ends.
    pub(crate) fn end(mut self) -> End {
        let end = self.process.end(PATIENCE).unwrap_or_else(|error| panic!("{error:#}"));
        LAST_SEEN.set(format!("{end:?}"));
        end
    }

    /// Sends a signal and waits until the process ends.
    pub(crate) fn stop(self, signal: Signal) -> End {
        self.signal(signal);
        self.end()
    }
}

/// The response of a server.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) body: String,
}

impl Answer {
    pub(crate) fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// Sends a request on a new connection. With a body it is a POST request.
pub(crate) fn request(addr: &str, path: &str, token: Option<&str>, body: Option<&str>) -> anyhow::Result<Answer> {
    let method = if body.is_some() { "POST" } else { "GET" };
    send(method, addr, path, token, body.unwrap_or_default())
}

/// Sends a PUT request without a body.
pub(crate) fn put(addr: &str, path: &str) -> Answer {
    send("PUT", addr, path, None, "").expect("it answers")
}

/// Sends a request with this method on a new connection.
pub(crate) fn send(method: &str, addr: &str, path: &str, token: Option<&str>, body: &str) -> anyhow::Result<Answer> {
    let addr = addr.to_socket_addrs()?.next().context("a name has an address")?;
    let answer = harness::ask(addr, method, path, token, body).inspect_err(|error| LAST_SEEN.set(error.to_string()))?;
    LAST_SEEN.set(answer.to_string());
    Ok(Answer { status: answer.status, body: answer.text() })
}

/// Returns free ports.
pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    let addrs = free_addrs(N).expect("there are as many");
    std::array::from_fn(|place| addrs[place].port())
}

/// Repeats `look` until it returns a value. For state that a process does not report.
pub(crate) fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let attempt = || look().with_context(|| format!("{what}: the last answer is {}", LAST_SEEN.take()));
    harness::eventually(PATIENCE, attempt).unwrap_or_else(|error| panic!("{error:#}"))
}

/// Waits until a server is ready.
pub(crate) fn ready(addr: &str) {
    let is_ready = || request(addr, "/readyz?verbose", None, None).ok().filter(|answer| answer.status == 200);
    eventually(&format!("{addr} is ready"), is_ready);
}
