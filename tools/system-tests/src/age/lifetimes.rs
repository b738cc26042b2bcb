//! How long keys, values and ended tasks must last, and when they must be gone. Source: docs/guarantees.md, and
//! "Retention" in docs/behaviour/guarantees.md.

use crate::age::clock::{MARGIN, Moment};
use crate::age::draw::Times;

/// A time that passes only while nodes run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    /// The moments before and after the request that has begun it.
    begun: [Moment; 2],
    least: u64,
    most: u64,
    /// It is the idempotency window of the settings.
    is_general: bool,
}

impl Span {
    pub(super) fn new(begun: [Moment; 2], length: u64) -> Span {
        Span { begun, least: length, most: length, is_general: false }
    }

    pub(super) fn of_key(begun: [Moment; 2], policy: Times, settings: Times) -> Span {
        let window = policy.window.or(settings.window).unwrap_or_default();
        Span { is_general: policy.window.is_none(), ..Span::new(begun, window) }
    }

    pub(super) fn holds(&self, now: Moment) -> bool {
        now.awake + MARGIN < self.begun[0].awake + self.least
    }

    pub(super) fn is_over(&self, now: Moment) -> bool {
        now.running > self.begun[1].running + self.most + MARGIN
    }

    /// Follows new settings, which cannot revive a key.
    pub(super) fn configure(&mut self, now: Moment, settings: Times) {
        if let Some(window) = settings.window.filter(|_| self.is_general) {
            (self.least, self.most) = (if self.holds(now) { window } else { 0 }, window);
        }
    }
}

/// The retention of an ended task.
#[derive(Clone, Copy, Debug)]
pub(super) struct Kept {
    /// Its place in [`Times::retention`].
    pub(super) outcome: usize,
    pub(super) ended: u64,
    pub(super) least: u64,
    /// It is a retention time of the settings.
    pub(super) is_general: bool,
    /// The task must be gone `most` after this moment.
    since: Moment,
    most: u64,
    is_keyed: bool,
}

fn with_lateness(time: u64) -> u64 {
    time + time / 16 + MARGIN
}

impl Kept {
    pub(super) fn new([before, after]: [Moment; 2], outcome: usize, times: [Times; 2], key: Option<Span>) -> Kept {
        let [own, general] = times.map(|times| times.retention[outcome]);
        let (least, key) = (own.or(general).unwrap_or_default(), key.filter(|key| !key.is_over(before)));
        let most = with_lateness(least.max(key.map_or(0, |key| key.most)));
        Kept {
            outcome,
            ended: before.wall,
            least,
            is_general: own.is_none(),
            since: after,
            most,
            is_keyed: key.is_some(),
        }
    }

    pub(super) fn holds(&self, now: Moment) -> bool {
        now.wall + MARGIN < self.ended + self.least
    }

    /// Returns for how long the task should be gone. Only running time counts with a key, and while deletions wait.
    pub(super) fn overdue(&self, now: Moment, deletions_wait: bool) -> u64 {
        let running = now.running.saturating_sub(self.since.running);
        if self.is_keyed || deletions_wait { running } else { now.wall - self.since.wall }.saturating_sub(self.most)
    }

    /// Lets the task last for at least `time` from now on without being overdue.
    pub(super) fn tolerate(&mut self, now: Moment, time: u64) {
        self.most = self.most.max(now.wall - self.since.wall + with_lateness(time));
    }

    /// Follows new settings, which cannot revive a task.
    pub(super) fn configure(&mut self, now: Moment, settings: Times) {
        if let Some(retention) = settings.retention[self.outcome].filter(|_| self.is_general) {
            self.least = if self.holds(now) { retention } else { 0 };
            self.tolerate(now, retention);
        }
        if let Some(window) = settings.window.filter(|_| self.is_keyed) {
            self.tolerate(now, window);
        }
    }
}
