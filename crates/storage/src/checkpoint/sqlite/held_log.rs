//! Decides when to report a read transaction of another program that lets SQLite's log grow.
//!
//! SQLite does not name its readers. A reader is another program's if it keeps one version for longer than any query of
//! this process takes, and no snapshot or backup is in progress.

use base::{Millis, Mono};

/// Time for which a reader must keep its version before it is reported.
const HELD_MIN: Millis = Millis(10_000);

/// Size of SQLite's log from which a reader is reported, in bytes.
const LOG_BYTES_MIN: u64 = 8 << 20;

/// A reader that keeps a part of SQLite's log from being copied into the main file.
pub(super) struct HeldLog {
    /// The number of copied pages. Another number means another reader.
    copied: i64,
    log_bytes: u64,
    /// Time of the first call of [`HeldLog::is_due`].
    since: Option<Mono>,
    /// Size of the log at which the reader is reported next, in bytes.
    report_bytes: u64,
}

impl HeldLog {
    /// Returns the state after an incomplete copy of the log. `before` is the state after the previous copy.
    pub(super) fn after_copy(before: Option<HeldLog>, copied: i64, log_bytes: u64) -> HeldLog {
        match before {
            Some(same) if same.copied == copied => HeldLog { log_bytes, ..same },
            _ => HeldLog { copied, log_bytes, since: None, report_bytes: LOG_BYTES_MIN },
        }
    }

    pub(super) fn is_due(&mut self, now: Mono) -> bool {
        now - *self.since.get_or_insert(now) >= HELD_MIN && self.log_bytes >= self.report_bytes
    }

    /// Returns the size of the log in bytes, if a report is due. The next one is due at twice that size.
    pub(super) fn take_report(&mut self, now: Mono) -> Option<u64> {
        self.is_due(now).then(|| {
            self.report_bytes = 2 * self.log_bytes;
            self.log_bytes
        })
    }
}
