//! Output of the command line: data goes to standard output, everything else to standard error.
//!
//! A failed write is an error: it is reported once, and the exit status is not 0. If the reader closes the pipe, the
//! output ends silently and the exit status does not change.
//!
//! [`data`] prints a result; the command continues if the write fails. [`item`] prints an item of a list and ends the
//! process if the write fails. Every command calls [`end`] last.
//!
//! The modules produce the text: `table` for lists, `record` for one object, `fields` for `--field`, `names` for the
//! names of fields, `escape` for text from others, `letters` for their JSON, `repeats` for their errors, and
//! `progress` and `status_line` for waits.

pub(crate) mod escape;
pub(crate) mod fields;
pub(crate) mod letters;
mod names;
pub(crate) mod progress;
pub(crate) mod record;
pub(crate) mod repeats;
pub(crate) mod status_line;
pub(crate) mod table;

use std::io::{ErrorKind, Write};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::sync::OnceLock;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::output::escape::{escaped, escaped_json};

/// The reason why standard output is no longer writable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteFailure {
    /// The reader has closed the pipe.
    Closed,
    /// The disk is full, for example.
    Failed,
}

static WRITE_FAILURE: OnceLock<WriteFailure> = OnceLock::new();

/// Prints a result and a line break. Tables arrive escaped; JSON is escaped here.
pub(crate) fn data(text: &str) {
    status_line::clear();
    if WRITE_FAILURE.get().is_none() {
        note_failure(writeln!(std::io::stdout(), "{}", escaped_json(text)));
    }
}

/// Prints an item of a list and a line break. If the write fails, ends the process, because the remaining items could
/// not be written either.
pub(crate) fn item(text: &str) {
    data(text);
    match WRITE_FAILURE.get() {
        None => {}
        Some(WriteFailure::Closed) => exit(0),
        Some(WriteFailure::Failed) => exit(1),
    }
}

#[expect(clippy::disallowed_methods, reason = "a command that waits for a server cannot be ended in another way")]
fn exit(status: i32) -> ! {
    std::process::exit(status)
}

/// Flushes standard output and returns the exit status of the process: `status`, or a failure if data was lost.
pub(crate) fn end(status: ExitCode) -> ExitCode {
    if WRITE_FAILURE.get().is_none() {
        let mut stdout = std::io::stdout();
        note_failure(stdout.flush());
        // Some file systems report a failed write only when the file is closed.
        note_failure(stdout.as_fd().try_clone_to_owned().and_then(|copy| Ok(nix::unistd::close(copy)?)));
    }
    let is_lost = WRITE_FAILURE.get() == Some(&WriteFailure::Failed);
    if is_lost && status == ExitCode::SUCCESS { ExitCode::FAILURE } else { status }
}

fn note_failure(written: std::io::Result<()>) {
    let Err(why) = written else { return };
    let failure = if why.kind() == ErrorKind::BrokenPipe { WriteFailure::Closed } else { WriteFailure::Failed };
    if WRITE_FAILURE.set(failure).is_ok() && failure == WriteFailure::Failed {
        note(&format!("error: cannot write to standard output: {why}"));
    }
}

/// Ends the process as soon as the reader of standard output closes the pipe. For commands that stream events and may
/// print nothing for hours.
pub(crate) fn end_with_reader() {
    let watch = || {
        let stdout = std::io::stdout();
        // Without requested events, `poll` still reports a closed pipe.
        let mut watched = [PollFd::new(stdout.as_fd(), PollFlags::empty())];
        while let Err(nix::errno::Errno::EINTR) = poll(&mut watched, PollTimeout::NONE) {}
        let gone = PollFlags::POLLERR | PollFlags::POLLHUP;
        if watched[0].revents().is_some_and(|events| events.intersects(gone)) {
            exit(0);
        }
    };
    // Without the thread, the process ends at its next output.
    let _ = std::thread::Builder::new().name("codeq-reader".into()).spawn(watch);
}

/// Passes the standard error of another program on unchanged.
pub(crate) fn pass(bytes: &[u8]) {
    // There is no other place to report the error.
    let _ = std::io::stderr().write_all(bytes);
}

/// Prints a message on standard error.
pub(crate) fn note(text: &str) {
    status_line::clear();
    // There is no other place to report the error.
    let _ = writeln!(std::io::stderr(), "{}", escaped(text));
}
