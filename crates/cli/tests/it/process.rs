//! Runs `codeq` processes for tests. Any error fails the test.

use std::net::ToSocketAddrs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::Context;
pub(crate) use harness::{End, Signal};
use harness::{Process, free_addrs};

/// Time limit for a line, a response or the end of a process.
const LONG: Duration = Duration::from_secs(60);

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
    command.args(args).env_clear();
    if args.first() == Some(&"serve") {
        // Tests do not depend on free disk space, unless they set these limits.
        command.envs([("CODEQ_DISK_LOW", "0"), ("CODEQ_DISK_CRITICAL", "0"), ("CODEQ_DRAIN_DELAY", "0")]);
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

    fn spawn(command: Command) -> Codeq {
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
        let (read, line) = self.process.line(self.read, texts, LONG).unwrap_or_else(|error| panic!("{error:#}"));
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
        self.process.end(LONG).unwrap_or_else(|error| panic!("{error:#}"))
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
    let answer = harness::ask(addr, method, path, token, body)?;
    Ok(Answer { status: answer.status, body: answer.text() })
}

/// Returns free ports.
pub(crate) fn free_ports<const N: usize>() -> [u16; N] {
    let addrs = free_addrs(N).expect("there are as many");
    std::array::from_fn(|place| addrs[place].port())
}

/// Repeats `look` until it returns a value. For state that a process does not report.
pub(crate) fn eventually<T>(what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    until_ok(|| ask().with_context(|| format!("it never came to this: {what}")))
}

/// Repeats `ask` until it succeeds. Panics with its last error at the time limit.
fn until_ok<T>(mut ask: impl FnMut() -> anyhow::Result<T>) -> T {
    let attempt = || {
        let begun = Instant::now();
        // A question may start a process. Leave most of the time to the servers and the other tests.
        ask().inspect_err(|_| std::thread::sleep((begun.elapsed() * 3).min(Duration::from_millis(250))))
    };
    harness::eventually(LONG, attempt).unwrap_or_else(|error| panic!("{error:#}"))
}

/// Waits until a server is ready.
pub(crate) fn ready(addr: &str) {
    until_ok(|| {
        let answer = request(addr, "/readyz?verbose", None, None).with_context(|| format!("{addr} does not answer"))?;
        anyhow::ensure!(answer.status == 200, "{addr} is not ready: {}", answer.body);
        Ok(())
    });
}
