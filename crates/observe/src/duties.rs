//! What the background duties report for the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::Millis;
use parking_lot::Mutex;

use crate::clock::now;

/// The kind of an outgoing call, for metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallKind {
    /// The notification of a subscription.
    QueueReady,
    /// The callback with the result of a task.
    TaskResult,
}

/// Maximum number of counts of calls. Further queues are counted as `other`.
const COUNTS_MAX: usize = 10_000;

/// Numbers for the metrics.
#[derive(Default)]
pub struct CallCounts {
    calls: Mutex<BTreeMap<(CallKind, Arc<str>, bool), u64>>,
    subscriptions: Mutex<BTreeMap<Arc<str>, u64>>,
}

impl CallCounts {
    /// Counts a call, and returns the number of such calls.
    pub fn add(&self, kind: CallKind, command: &Arc<str>, is_delivered: bool) -> u64 {
        let mut calls = self.calls.lock();
        let mut key = (kind, command.clone(), is_delivered);
        if calls.len() >= COUNTS_MAX && !calls.contains_key(&key) {
            key.1 = "other".into();
        }
        *calls.entry(key).and_modify(|count| *count += 1).or_insert(1)
    }

    /// Returns the finished calls: kind, queue, outcome and number.
    pub fn calls(&self) -> Vec<(&'static str, Arc<str>, &'static str, u64)> {
        let calls = self.calls.lock();
        let row = |((kind, command, is_delivered), count): (&(CallKind, Arc<str>, bool), &u64)| {
            let kind = if *kind == CallKind::TaskResult { "task_result" } else { "queue_ready" };
            (kind, command.clone(), if *is_delivered { "success" } else { "failure" }, *count)
        };
        calls.iter().map(row).collect()
    }

    /// Replaces the number of subscriptions by queue.
    pub fn set_subscriptions(&self, counts: BTreeMap<Arc<str>, u64>) {
        *self.subscriptions.lock() = counts;
    }

    /// Returns the number of subscriptions by queue.
    pub fn subscriptions(&self) -> BTreeMap<Arc<str>, u64> {
        self.subscriptions.lock().clone()
    }
}

/// Start time of the last successful backup, in milliseconds since the Unix epoch. 0 if unknown.
#[derive(Debug, Default)]
pub struct LastBackup(AtomicU64);

impl LastBackup {
    /// Records a backup that this node began at `time`.
    pub fn set(&self, time: u64) {
        self.0.store(time, Ordering::Relaxed);
    }

    /// Records a backup of `time` that was found in the directory, unless a later one is known.
    pub fn found(&self, time: u64) {
        self.0.fetch_max(time, Ordering::Relaxed);
    }

    /// Age of the last backup. `None` if there is none.
    pub fn age(&self) -> Option<Millis> {
        let last = self.0.load(Ordering::Relaxed);
        (last > 0).then(|| Millis(now().saturating_sub(last)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_queues_are_counted_together() {
        let counts = CallCounts::default();
        let add = |number: usize| counts.add(CallKind::TaskResult, &number.to_string().into(), true);
        assert!((0..=COUNTS_MAX).all(|number| add(number) == 1));
        assert_eq!([add(0), add(COUNTS_MAX + 1)], [2, 2]);
        assert_eq!(counts.calls().len(), COUNTS_MAX + 1);
    }
}
