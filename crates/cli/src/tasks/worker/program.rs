//! The program that a worker runs for each task: finds and starts it, connects its input and output, and maps its exit
//! status to an outcome.
//!
//! The end of the program ends the attempt. Processes that it leaves in the background keep running if the task is
//! completed, as they do after a script in a shell. Otherwise they are killed, so that no attempt runs beside the next
//! one.

use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::metadata;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Result, bail};
use client::{Failure, Job, Stop};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::value::RawValue;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::tasks::used_steps::UsedSteps;
use crate::tasks::worker::environment::TaskEnvironment;
use crate::tasks::worker::guard::Guard;
use crate::tasks::worker::result::Output;
use crate::tasks::worker::stderr::Stderr;

/// Exit status for a task that can never succeed (from sysexits.h).
const EX_DATAERR: i32 = 65;
/// Exit status for a task that cannot run now. The attempt does not count.
const EX_TEMPFAIL: i32 = 75;
/// How long a program that cannot be started is tried again: it may just be replaced by a new version, or the machine
/// may be short of processes.
const START_TIMEOUT: Duration = Duration::from_secs(2);
const START_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The default maximum size of a pipe (`/proc/sys/fs/pipe-max-size`).
const PIPE_BYTES_MAX: usize = 1 << 20;

/// A program with its arguments.
pub(super) struct Program {
    words: Vec<String>,
    /// Changes to the environment that apply to every task.
    variables: Vec<(&'static str, Option<OsString>)>,
    guard: Guard,
    /// The reason why the program can no longer be started.
    broken: watch::Sender<Option<String>>,
}

impl Program {
    /// Looks the program up as a shell would.
    ///
    /// # Errors
    /// The program does not exist or is not executable.
    pub(super) fn find(words: &[String], variables: Vec<(&'static str, Option<OsString>)>) -> Result<Program> {
        find(&words[0], std::env::var_os("PATH").as_deref().unwrap_or("/bin:/usr/bin".as_ref()))?;
        Ok(Program { words: words.to_vec(), variables, guard: Guard::start(), broken: watch::Sender::new(None) })
    }

    /// The reason why the program can no longer be started.
    pub(super) fn is_broken(&self) -> Option<String> {
        self.broken.borrow().clone()
    }

    /// Waits until the program can no longer be started.
    pub(super) async fn broken(&self) {
        // The sender is in `self`.
        let _ = self.broken.subscribe().wait_for(Option::is_some).await;
    }

    /// Runs the program for a task.
    pub(super) async fn run(&self, payload: &RawValue, job: &Job) -> Result<Box<RawValue>, Failure> {
        let environment = TaskEnvironment::of(job)
            .map_err(|why| Failure::retry(format!("cannot pass on the results of the task's dependencies: {why}")))?;
        let Some(mut child) = self.start(&environment).await else { return Err(Failure::release()) };
        let mut group = Group::watch(&self.guard, child.id());
        let piped = "the command pipes all three";
        let mut stdin = child.stdin.take().expect(piped);
        let mut stdout = child.stdout.take().expect(piped);
        let mut stderr = child.stderr.take().expect(piped);
        let mut printed = Output::default();
        let mut errors = Stderr::default();
        let streams = async {
            let feed = async {
                // The write fails if the program does not read its input.
                let _ = stdin.write_all(payload.get().as_bytes()).await;
                drop(stdin);
            };
            tokio::join!(
                feed,
                read(&mut stdout, |piece| printed.add(piece)),
                read(&mut stderr, |piece| errors.add(piece, job))
            );
            std::future::pending::<Infallible>().await
        };
        let (status, stopped) = tokio::select! {
            ended = ended(&mut child, job, &group) => ended,
            never = streams => match never {},
        };
        read_rest(&stdout, |piece| printed.add(piece));
        read_rest(&stderr, |piece| errors.add(piece, job));
        errors.end(job);
        UsedSteps::of(&job.task().lease_token).forget();
        let status = status.map_err(|why| Failure::retry(format!("cannot wait for the program: {why}")))?;
        if status.success() {
            group.leave();
        }
        match (status.code(), stopped) {
            (Some(0), _) => printed.result("the output of the program"),
            (_, Some(Stop::WorkerEnds)) | (Some(EX_TEMPFAIL), _) => Err(Failure::release()),
            (Some(EX_DATAERR), _) => Err(failure(status, &errors).without_retry()),
            _ => Err(failure(status, &errors)),
        }
    }

    /// Starts the program. `None` if it can no longer be started.
    async fn start(&self, environment: &TaskEnvironment) -> Option<Child> {
        let begun = Instant::now();
        while self.is_broken().is_none() {
            let why = match self.command(environment).spawn() {
                Ok(child) => return Some(child),
                Err(why) => why,
            };
            if begun.elapsed() < START_TIMEOUT {
                sleep(START_RETRY_DELAY).await;
                continue;
            }
            let name = &self.words[0];
            // The system returns the same error if the interpreter of a script is missing.
            let of_interpreter = why.kind() == io::ErrorKind::NotFound && Path::new(name).exists();
            let hint = if of_interpreter { " (check the interpreter in its first line)" } else { "" };
            self.broken.send_replace(Some(format!("cannot start {name}: {why}{hint}")));
        }
        None
    }

    fn command(&self, environment: &TaskEnvironment) -> Command {
        let mut command = Command::new(&self.words[0]);
        command.args(&self.words[1..]);
        for (name, value) in self.variables.iter().chain(&environment.variables) {
            match value {
                Some(value) => command.env(name, value),
                None => command.env_remove(name),
            };
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // A group of its own keeps Ctrl-C from the program. The worker lets its programs finish.
        command.process_group(0).kill_on_drop(true);
        command
    }
}

/// The file that a shell would run for `name`. Searches the directories of `path` unless the name contains a slash.
fn find(name: &str, path: &std::ffi::OsStr) -> Result<PathBuf> {
    let places: Vec<PathBuf> = match name.contains('/') {
        true => vec![name.into()],
        false => std::env::split_paths(path).map(|folder| folder.join(name)).collect(),
    };
    let mut unfit = None;
    for place in places {
        match metadata(&place) {
            Ok(found) if found.is_dir() => unfit = unfit.or(Some(format!("{} is a directory", place.display()))),
            Ok(found) if found.permissions().mode() & 0o111 == 0 => {
                unfit = unfit.or(Some(format!("{} is not executable", place.display())));
            }
            Ok(_) => return Ok(place),
            Err(why) if why.kind() != io::ErrorKind::NotFound && name.contains('/') => {
                bail!("cannot run {name}: {why}");
            }
            Err(_) => {}
        }
    }
    match unfit {
        Some(why) => bail!("cannot run {name}: {why}"),
        None if name.contains('/') => bail!("cannot run {name}: no such file"),
        None => bail!("cannot run {name}: not found in PATH"),
    }
}

/// A program and the processes that it started. They are killed when this value is dropped or the worker is killed.
struct Group<'a> {
    guard: &'a Guard,
    id: Option<Pid>,
}

impl Group<'_> {
    fn watch(guard: &Guard, program: Option<u32>) -> Group<'_> {
        let id = program.and_then(|id| i32::try_from(id).ok()).map(Pid::from_raw);
        if let Some(id) = id {
            guard.watch(id);
        }
        Group { guard, id }
    }

    fn signal(&self, signal: Signal) {
        if let Some(id) = self.id {
            // It may have ended already.
            let _ = killpg(id, signal);
        }
    }

    /// Lets the remaining processes run.
    fn leave(&mut self) {
        if let Some(id) = self.id.take() {
            self.guard.forget(id);
        }
    }
}

impl Drop for Group<'_> {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        self.leave();
    }
}

/// Waits for the end of the program. Sends SIGTERM if the worker has lost the task or is stopping.
async fn ended(child: &mut Child, job: &Job, group: &Group<'_>) -> (io::Result<ExitStatus>, Option<Stop>) {
    tokio::select! {
        status = child.wait() => (status, None),
        why = job.stopped() => {
            group.signal(Signal::SIGTERM);
            (child.wait().await, Some(why))
        }
    }
}

/// Reads until every writer has closed the pipe.
async fn read(from: &mut (impl AsyncRead + Unpin), mut add: impl FnMut(&[u8])) {
    let mut bytes = vec![0; 8 << 10];
    while let Ok(length @ 1..) = from.read(&mut bytes).await {
        add(&bytes[..length]);
    }
}

/// Reads the remaining data of a program that has ended, without waiting for its background processes.
fn read_rest(from: &impl AsFd, mut add: impl FnMut(&[u8])) {
    let (mut bytes, mut left) = (vec![0; 8 << 10], PIPE_BYTES_MAX);
    // The pipe is non-blocking: reading from an empty one returns an error.
    while left > 0
        && let Ok(length @ 1..) = nix::unistd::read(from, &mut bytes)
    {
        add(&bytes[..length]);
        left = left.saturating_sub(length);
    }
}

/// The failure of a program that has ended with `status`. That status is its type.
fn failure(status: ExitStatus, errors: &Stderr) -> Failure {
    let how = match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(signal)) => format!("ended by signal {signal}"),
        (None, None) => "ended".into(),
    };
    let message = match errors.message() {
        tail if tail.is_empty() => how.clone(),
        tail => format!("{how}: {tail}"),
    };
    Failure::retry(message).with_type(&how).with_stack(&errors.stack())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the search in PATH skips directories and files that are not executable, and reports them if it finds
    /// nothing else.
    #[test]
    fn a_program_is_found_as_a_shell_finds_it() {
        let folder = tempfile::tempdir().expect("there is room");
        let at = |name: &str| folder.path().join(name).display().to_string();
        std::fs::create_dir_all(at("one/program")).expect("it can be made");
        std::fs::create_dir(at("two")).expect("it can be made");
        std::fs::write(at("two/text"), "").expect("it can be written");
        std::os::unix::fs::symlink("/bin/sh", at("two/program")).expect("it can be made");
        let path = format!("{}:{}:/nonexistent", at("one"), at("two"));
        let check = |name: &str, expected: &str| {
            let found = find(name, path.as_ref()).map_or_else(|why| why.to_string(), |file| file.display().to_string());
            assert_eq!(found, expected);
        };
        check("program", &at("two/program"));
        check("text", &format!("cannot run text: {} is not executable", at("two/text")));
        check("progam", "cannot run progam: not found in PATH");
        let (folder, file) = (at("one/program"), at("two/text"));
        check(&folder, &format!("cannot run {folder}: {folder} is a directory"));
        check(&file, &format!("cannot run {file}: {file} is not executable"));
        check("./nowhere", "cannot run ./nowhere: no such file");
        check(&format!("{file}/x"), &format!("cannot run {file}/x: Not a directory (os error 20)"));
    }
}
