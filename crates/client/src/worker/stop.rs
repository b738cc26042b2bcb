//! The signal that asks the handler of one task to stop.

use std::pin::pin;
use std::sync::Mutex;

use tokio::sync::Notify;

use crate::lock::lock;

/// The reason why a handler should stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The lease has expired, or expires before the worker can extend it. Another worker may already have the task. The
    /// handler should cause no further effects outside, and the server will most likely refuse its result. A lease also
    /// ends with the time limit of the attempt.
    LeaseLost,
    /// A client asked to cancel the task. The handler may still complete it. With any other outcome, the task ends as
    /// cancelled.
    Cancelled,
    /// The worker is shutting down. It releases tasks whose handlers do not finish in time.
    WorkerEnds,
}

/// The reason to stop, once there is one. Each task has a signal, and a `watch` channel takes too long to create and to
/// drop.
#[derive(Debug, Default)]
pub(super) struct Signal {
    reason: Mutex<Option<Stop>>,
    changed: Notify,
}

impl Signal {
    pub(super) fn get(&self) -> Option<Stop> {
        *lock(&self.reason)
    }

    /// Sets the reason. Only a lost lease replaces another one. Returns true if the reason has changed.
    pub(super) fn raise(&self, why: Stop) -> bool {
        let mut reason = lock(&self.reason);
        let has_changed = reason.is_none_or(|known| known != why && why == Stop::LeaseLost);
        if has_changed {
            *reason = Some(why);
            drop(reason);
            self.changed.notify_waiters();
        }
        has_changed
    }

    /// Waits for a reason for which `counts` holds.
    pub(super) async fn wait_for(&self, counts: fn(&Stop) -> bool) -> Stop {
        loop {
            // It notices changes from its creation on.
            let changed = pin!(self.changed.notified());
            match self.get().filter(counts) {
                Some(why) => return why,
                None => changed.await,
            }
        }
    }
}
