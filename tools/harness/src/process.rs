//! A process and its output.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// A running process. Dropping it kills the process.
#[derive(Debug)]
pub struct Process {
    child: Child,
    output: Arc<Output>,
}

/// How a process ended.
#[derive(Debug)]
pub struct End {
    /// The exit status, or `None` if a signal ended the process.
    pub status: Option<i32>,
    /// The complete output.
    pub output: String,
}

#[derive(Debug, Default)]
struct Output {
    printed: Mutex<Printed>,
    news: Condvar,
}

#[derive(Debug, Default)]
struct Printed {
    /// The last lines of the output.
    lines: VecDeque<String>,
    /// Number of earlier lines that were dropped.
    gone: usize,
    /// Number of pipes that are still open.
    open: usize,
}

/// Maximum number of lines in memory: enough for the whole log of a test, or the end of a long run.
const LINES_KEPT: usize = 20_000;

const FREE: &str = "nothing panics while it holds this lock";

impl Process {
    /// Starts a program without standard input. Keeps its output in memory and appends it to `file`.
    ///
    /// # Errors
    /// Fails if the program cannot be started or the file cannot be opened.
    pub fn start(command: Command, file: Option<&Path>) -> Result<Process> {
        Process::spawn(command, Stdio::null(), file)
    }

    /// Like [`Process::start`], and also returns the standard input of the program.
    ///
    /// # Errors
    /// Fails if the program cannot be started or the file cannot be opened.
    pub fn with_input(command: Command, file: Option<&Path>) -> Result<(Process, ChildStdin)> {
        let mut process = Process::spawn(command, Stdio::piped(), file)?;
        let input = process.child.stdin.take().context("the process has no standard input")?;
        Ok((process, input))
    }

    fn spawn(mut command: Command, input: Stdio, file: Option<&Path>) -> Result<Process> {
        let open = |path: &Path| File::options().create(true).append(true).open(path);
        let file = file.map(open).transpose().context("cannot open the file for the program's output")?;
        command.stdin(input).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().with_context(|| format!("cannot start {command:?}"))?;
        let output = Arc::new(Output::default());
        let pipes: [Option<Box<dyn Read + Send>>; 2] = [
            child.stdout.take().map(|pipe| Box::new(pipe) as Box<dyn Read + Send>),
            child.stderr.take().map(|pipe| Box::new(pipe) as Box<dyn Read + Send>),
        ];
        output.lock().open = pipes.len();
        let file = file.map(Arc::new);
        for pipe in pipes.into_iter().flatten() {
            let output = output.clone();
            let file = file.clone();
            std::thread::spawn(move || {
                for line in BufReader::new(pipe).lines().map_while(Result::ok) {
                    if let Some(mut file) = file.as_deref() {
                        // Ignore errors: the file is only for debugging.
                        let _ = writeln!(file, "{line}");
                    }
                    output.change(|printed| printed.add(line));
                }
                output.change(|printed| printed.open -= 1);
            });
        }
        Ok(Process { child, output })
    }

    /// The process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal to the process.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn signal(&self, signal: Signal) -> Result<()> {
        kill(Pid::from_raw(self.id().cast_signed()), signal).with_context(|| format!("cannot send {signal}"))
    }

    /// Returns the lines of the output so far.
    pub fn lines(&self) -> Vec<String> {
        self.output.lock().lines.iter().cloned().collect()
    }

    /// Returns the output so far.
    pub fn printed(&self) -> String {
        self.lines().join("\n")
    }

    /// Waits for the next line after the first `after` lines that contains one of `texts`. Returns its number and its
    /// text.
    ///
    /// # Errors
    /// Fails if the output ends or `longest` passes before there is such a line.
    pub fn line(&self, after: usize, texts: &[&str], longest: Duration) -> Result<(usize, String)> {
        let begun = Instant::now();
        let mut printed = self.output.lock();
        loop {
            let mut later = printed.lines.iter().enumerate().skip(after.saturating_sub(printed.gone));
            let found = later.find(|(_, line)| texts.iter().any(|text| line.contains(text)));
            if let Some((place, line)) = found {
                return Ok((printed.gone + place + 1, line.clone()));
            }
            let left = longest.saturating_sub(begun.elapsed());
            if left.is_zero() || printed.open == 0 {
                drop(printed);
                let why =
                    if left.is_zero() { format!("within {longest:?}") } else { "and the output has ended".into() };
                bail!("no line contains any of {texts:?} {why}:\n{}", self.printed());
            }
            printed = self.output.news.wait_timeout(printed, left).expect(FREE).0;
        }
    }

    /// Returns the resident memory (VmRSS) in bytes.
    ///
    /// # Errors
    /// Fails if `/proc` has no such value.
    pub fn resident_bytes(&self) -> Result<u64> {
        status_bytes(self.id(), "VmRSS")
    }

    /// Whether the process has exited.
    ///
    /// # Errors
    /// Fails if the operating system does not report the status.
    pub fn has_ended(&mut self) -> Result<bool> {
        Ok(self.child.try_wait()?.is_some())
    }

    /// Waits until the process exits by itself.
    ///
    /// # Errors
    /// Fails if the process is still running after `longest`.
    pub fn end(&mut self, longest: Duration) -> Result<End> {
        let printed = self.output.lock();
        let (printed, _) =
            self.output.news.wait_timeout_while(printed, longest, |printed| printed.open > 0).expect(FREE);
        let is_over = printed.open == 0;
        drop(printed);
        ensure!(is_over, "the process is still running after {longest:?}:\n{}", self.printed());
        Ok(End { status: self.child.wait()?.code(), output: self.printed() + "\n" })
    }

    /// Sends SIGKILL and waits until the process has exited.
    ///
    /// # Errors
    /// Fails if the process had already exited by itself.
    pub fn kill(mut self) -> Result<()> {
        if let Some(status) = self.child.try_wait()? {
            bail!("the process had already exited ({status}):\n{}", self.printed());
        }
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            // Print the output if the test panics, because it is needed to find the cause.
            let _ = writeln!(std::io::stderr(), "output of process {}:\n{}", self.id(), self.printed());
        }
    }
}

impl Output {
    fn lock(&self) -> MutexGuard<'_, Printed> {
        self.printed.lock().expect(FREE)
    }

    fn change(&self, change: impl FnOnce(&mut Printed)) {
        change(&mut self.lock());
        self.news.notify_all();
    }
}

impl Printed {
    fn add(&mut self, line: String) {
        if self.lines.len() == LINES_KEPT {
            self.lines.pop_front();
            self.gone += 1;
        }
        self.lines.push_back(line);
    }
}

/// Returns the size `name` in the status of the process `id`, such as `VmRSS`, in bytes.
///
/// # Errors
/// Fails if `/proc` has no such value.
pub fn status_bytes(id: u32, name: &str) -> Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{id}/status"))?;
    let value = status.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.strip_suffix("kB"));
    let kibibytes: u64 = value.with_context(|| format!("no {name} in /proc/{id}/status"))?.trim().parse()?;
    Ok(kibibytes << 10)
}

/// Returns the processor time that the process `id` has used so far, in seconds.
///
/// # Errors
/// Fails if `/proc` has no such value.
pub fn processor_seconds(id: u32) -> Result<f64> {
    /// The unit of the times in `/proc`, per second.
    const TICKS: f64 = 100.0;
    let stat = std::fs::read_to_string(format!("/proc/{id}/stat"))?;
    // The process name may contain spaces, so split after it. The first field behind it is field 3; user and system
    // time are fields 14 and 15.
    let (_, rest) = stat.rsplit_once(") ").context("cannot parse /proc/PID/stat")?;
    let ticks = rest.split(' ').skip(11).take(2).map(|field| field.parse::<f64>().context("ticks"));
    Ok(ticks.sum::<Result<f64>>()? / TICKS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> Process {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        Process::start(command, None).expect("there is a shell")
    }

    const LONG: Duration = Duration::from_secs(30);

    /// Goal: returns matching lines in order, each once, and does not wait for a process whose output has ended.
    #[test]
    fn lines_are_found_one_after_the_other() {
        let process = shell("echo one a; echo two; echo three a; exec sleep 60");
        let (first, line) = process.line(0, &["a"], LONG).expect("it is printed");
        assert_eq!((first, line.as_str()), (1, "one a"));
        assert_eq!(process.line(first, &["none", "a"], LONG).expect("it is printed"), (3, "three a".into()));
        assert!(process.line(3, &["a"], Duration::ZERO).is_err());
        process.kill().expect("it runs");
        assert!(shell("exit 3").line(0, &["a"], LONG).is_err());
    }

    /// Goal: returns the exit status and the complete output. A process that does not exit in time is an error.
    #[test]
    fn an_end_has_its_status_and_its_output() {
        let End { status, output } = shell("echo a; echo b >&2; exit 3").end(LONG).expect("it ends");
        assert!(status == Some(3) && output.contains("a\n") && output.contains("b\n"), "{status:?} {output}");
        let mut process = shell("exec sleep 60");
        assert!(process.end(Duration::from_millis(1)).is_err());
        process.signal(Signal::SIGTERM).expect("it runs");
        assert_eq!(process.end(LONG).expect("it ends").status, None);
    }
}
