//! The line of a terminal that shows progress. It is overwritten, and cleared before any other output.

use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether the cursor is in a line of progress.
static IS_SHOWN: AtomicBool = AtomicBool::new(false);

/// Removes the line of progress, if there is one.
pub(crate) fn clear() {
    if IS_SHOWN.load(Ordering::Relaxed) {
        overwrite("");
    }
}

/// Replaces the current line of the terminal.
pub(crate) fn overwrite(text: &str) {
    IS_SHOWN.store(!text.is_empty(), Ordering::Relaxed);
    // There is no other place to report the error.
    let _ = write!(std::io::stderr(), "\r\x1b[2K{text}");
}
