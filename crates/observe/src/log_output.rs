//! The way of log lines to standard error. A thread of its own writes them, so a reader that stalls, such as the log
//! driver of a container, holds up nothing else. Lines that do not fit into the queue are dropped and counted.

use std::io::{self, Write};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing_appender::non_blocking::{ErrorCounter, NonBlocking, NonBlockingBuilder, WorkerGuard};

/// Maximum number of lines that wait for the output.
const LINES_MAX: usize = 10_000;

/// The output is blocked if one line takes this long.
const BLOCKED_AFTER: Duration = Duration::from_secs(2);

/// When the write in progress began.
static WRITING_SINCE: Mutex<Option<Instant>> = Mutex::new(None);
static DROPPED: OnceLock<ErrorCounter> = OnceLock::new();
static THREAD: Mutex<Option<WorkerGuard>> = Mutex::new(None);

struct TimedStderr;

impl Write for TimedStderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        *WRITING_SINCE.lock() = Some(Instant::now());
        let written = io::stderr().write(bytes);
        *WRITING_SINCE.lock() = None;
        written
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the thread, and returns a writer for whole lines that never blocks. Call it once per process.
pub fn start() -> NonBlocking {
    let builder = NonBlockingBuilder::default().buffered_lines_limit(LINES_MAX).thread_name("codeq-output");
    let (writer, thread) = builder.finish(TimedStderr);
    DROPPED.get_or_init(|| writer.error_counter());
    *THREAD.lock() = Some(thread);
    writer
}

/// Waits about a second at most until the lines in the queue are written. Call it before the process ends.
pub fn finish() {
    // With a full queue, the guard would complain on standard output, which may be the same pipe.
    drop(THREAD.lock().take_if(|_| blocked_for().is_none()));
}

/// Returns for how long the output has been blocked, if it is.
pub fn blocked_for() -> Option<Duration> {
    WRITING_SINCE.lock().map(|since| since.elapsed()).filter(|waited| *waited >= BLOCKED_AFTER)
}

/// Returns the number of lines that were dropped since the start.
pub fn dropped() -> usize {
    DROPPED.get().map_or(0, ErrorCounter::dropped_lines)
}
