//! Shows on standard error what a command waits for.
//!
//! A terminal gets one line that each update overwrites, and that disappears before any other output. A file or a pipe
//! gets a line of its own for a change, but only if the command waits for long.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use crate::output;
use crate::output::escape::escaped_line;
use crate::output::status_line::{clear, overwrite};
use crate::output::table::shortened;

/// Minimum time before the first line in a file or a pipe, and between two lines.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

const BAR_CELLS: u64 = 20;

/// Draws a progress bar.
pub(crate) fn bar(done: u64, total: u64) -> String {
    let filled = done.min(total) * BAR_CELLS / total.max(1);
    format!("[{:.<width$}]", "#".repeat(filled as usize), width = BAR_CELLS as usize)
}

/// The progress of one wait. Dropping it clears the line.
pub(crate) struct Progress {
    /// The latest line in a file or a pipe, and its time.
    printed: (String, Instant),
}

impl Progress {
    pub(crate) fn new() -> Progress {
        Progress { printed: (String::new(), Instant::now()) }
    }

    pub(crate) fn show(&mut self, text: &str) {
        let text = escaped_line(text);
        if std::io::stderr().is_terminal() {
            // A line that wraps cannot be overwritten. Some terminals do not know their size.
            let width = crossterm::terminal::window_size().map_or(0, |size| usize::from(size.columns));
            overwrite(&shortened(&text, if width > 1 { width - 1 } else { usize::MAX }));
        } else if self.is_due(&text, Instant::now()) {
            output::note(&text);
        }
    }

    fn is_due(&mut self, text: &str, now: Instant) -> bool {
        let is_due = text != self.printed.0 && now >= self.printed.1 + LINE_INTERVAL;
        if is_due {
            self.printed = (text.to_owned(), now);
        }
        is_due
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_gets_only_changes_and_few_of_them() {
        let mut progress = Progress::new();
        let begun = progress.printed.1;
        let updates = [(1, "a"), (5, "a"), (6, "b"), (10, "c"), (60, "c")];
        let due = updates.map(|(second, text)| progress.is_due(text, begun + Duration::from_secs(second)));
        assert_eq!(due, [false, true, false, true, false]);
    }
}
