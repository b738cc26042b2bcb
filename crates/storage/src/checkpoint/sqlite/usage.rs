//! Tracks which free pages of a checkpoint file stay unused, so that `reclaim` returns only those.

use base::{Millis, Mono};

/// How much of a file and of its log is in use. Free pages count from the bottom of their stack.
#[derive(Default)]
pub(super) struct Usage {
    /// Start of the current period.
    since: Option<Mono>,
    /// Free pages that the current period has not touched.
    untouched: u64,
    /// Free pages that neither the previous nor the current period has touched.
    pub(super) idle: u64,
    /// Free pages that were returned.
    pub(super) returned: u64,
    /// Whether the last step has returned only a part of the idle pages.
    pub(super) is_unfinished: bool,
    /// Highest number of pages in SQLite's log in the previous and in the current period.
    pub(super) log_pages: [u64; 2],
    pub(super) free_pages: u64,
    /// The size of a page, if the file system has refused the last hole.
    pub(super) kept_page_bytes: u64,
}

impl Usage {
    /// Notes the current number of free pages.
    pub(super) fn on_free_pages(&mut self, count: u64) {
        self.free_pages = count;
        for pages in [&mut self.untouched, &mut self.idle, &mut self.returned] {
            *pages = count.min(*pages);
        }
    }

    pub(super) fn kept_bytes(&self) -> u64 {
        self.free_pages * self.kept_page_bytes
    }

    /// Notes the number of pages in SQLite's log after a commit.
    pub(super) fn on_commit(&mut self, log_pages: u64) {
        self.log_pages[1] = self.log_pages[1].max(log_pages);
    }

    pub(super) fn maybe_end_period(&mut self, now: Mono, period: Millis, free_pages: u64) {
        if self.since.is_none_or(|since| now - since >= period) {
            self.since = Some(now);
            self.idle = std::mem::replace(&mut self.untouched, free_pages);
            self.log_pages = [self.log_pages[1], 0];
        }
    }
}
