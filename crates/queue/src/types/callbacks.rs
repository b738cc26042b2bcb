//! Callbacks, which send the result of a task to its webhook: their operations and queries.

use std::ops::RangeInclusive;
use std::sync::Arc;

use base::{Index, LeaseTime, Millis, ScheduleTime};

use crate::types::id::{TaskId, TaskKey};
use crate::types::task::TaskView;

/// Maximum number of callbacks that wait for delivery. Beyond it, further callbacks fail at once.
pub const CALLBACKS_MAX: usize = 500_000;

/// Maximum number of failed callbacks that a shard stores for operators. The oldest are removed.
pub const FAILED_MAX: usize = 10_000;

/// Size of the records in the callbacks of a shard above which the leader adds no more. Tasks whose callbacks wait then
/// stay in the checkpoint beyond their retention time.
pub const KEPT_BYTES_MAX: usize = 64 << 20;

/// How long a failed callback with a record of its own can be restarted.
pub const FAILED_KEPT_FOR: Millis = Millis(7 * 24 * 3_600_000);

/// Identifies a callback in a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallbackId {
    /// The task.
    pub task: TaskKey,
    /// How many times the task has ended with a webhook. Greater than 1 only after a redrive.
    pub ending: u32,
}

/// A callback that waits for delivery, or has failed.
#[derive(Clone, Debug, PartialEq)]
pub struct Callback {
    /// The task.
    pub task: TaskId,
    /// See [`CallbackId::ending`].
    pub ending: u32,
    /// The tenant of the task.
    pub tenant: Arc<str>,
    /// The queue of the task.
    pub command: Arc<str>,
    /// The URL that receives the callback.
    pub url: Arc<str>,
    /// When the task ended.
    pub ended: ScheduleTime,
    /// The number of tries so far.
    pub tries: u32,
    /// The earliest time of the next try. For a failed callback with a record: when it is deleted.
    pub due: LeaseTime,
    /// The error of the last try. May be empty.
    pub error: Arc<str>,
    /// All tries failed.
    pub has_failed: bool,
    /// The record of the end, without its payload, if the task was redriven since or its retention time is over.
    /// Otherwise the task itself has it.
    pub record: Option<Arc<[u8]>>,
    /// The slice with the task's record. `None` if the task is live again or was deleted by its retention.
    pub(crate) slice: Option<u32>,
    /// The row in the checkpoint.
    pub(crate) row: u64,
}

impl Callback {
    /// Returns what identifies the callback in its shard.
    pub fn id(&self) -> CallbackId {
        CallbackId { task: self.task.key, ending: self.ending }
    }
}

/// An operation on callbacks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum CallbackOp<'a> {
    /// From now on, the shard records callbacks. Has no effect if it is repeated.
    Begin,
    /// Records a failed try.
    Retry {
        /// The callback.
        id: CallbackId,
        /// The number of tries before this one. If it is outdated, another leader has tried since.
        tries: u32,
        /// The delay until the next try.
        delay: Millis,
        /// The error, for people.
        error: &'a str,
    },
    /// Ends a callback.
    End(CallbackEnd<'a>),
    /// Sends the callback of an ended task again.
    Resend(Resend<'a>),
    /// As [`CallbackOp::Begin`], and from now on a callback that waits outlives the retention time of its task.
    Adopt,
    /// Stores the end of a task in its callback, so that the task can be deleted.
    Keep {
        /// The callback.
        id: CallbackId,
        /// The record, encoded by [`Callback::record_of`].
        record: &'a [u8],
    },
    /// Makes a waiting or failed callback due now, with all its tries.
    Restart(CallbackId),
    /// Deletes a waiting or failed callback.
    Remove(CallbackId),
}

/// The end of a callback. The operation carries the task's record, because the record is in the checkpoint and not in
/// memory.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CallbackEnd<'a> {
    /// The callback.
    pub id: CallbackId,
    /// The receiver has accepted it. Otherwise it has failed.
    pub is_delivered: bool,
    /// The status or the error, for people.
    pub reason: &'a str,
    /// The entry that ended the task or last changed its record. If there is a later one, `record` is outdated.
    pub ended_at: Index,
    /// The record, encoded by `record::encode`. Empty if the task is live again or has no history.
    pub record: &'a [u8],
}

/// Repeats the callback of an ended task.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Resend<'a> {
    /// The task's tenant.
    pub tenant: &'a str,
    /// The queue of the task.
    pub command: &'a str,
    /// The task.
    pub task: TaskKey,
    /// See [`CallbackId::ending`].
    pub ending: u32,
    /// The URL that receives the callback.
    pub url: &'a str,
    /// When the task ended.
    pub ended: ScheduleTime,
    /// The slice of a completed task. Up to version 0.5, the shard infers it from the retention time.
    pub slice: Option<u32>,
}

/// Selects callbacks of a shard, in the order of their ids.
#[derive(Clone, Debug, Default)]
pub struct CallbacksOf {
    /// Only those of this tenant.
    pub tenant: Option<Arc<str>>,
    /// Only those of this queue.
    pub command: Option<Arc<str>>,
    /// Only failed ones, or only those that wait for delivery.
    pub has_failed: Option<bool>,
    /// Only those whose URL begins with this text.
    pub url_prefix: Option<Arc<str>>,
    /// Only those whose task ended in this range of the schedule clock.
    pub ended: Option<RangeInclusive<u64>>,
    /// Instead of all other conditions: those that delay the deletion of their task until [`CallbackOp::Keep`].
    pub is_overdue: bool,
    /// The first id to examine.
    pub from: Option<CallbackId>,
    /// Maximum number of callbacks.
    pub limit: usize,
}

/// The answer to [`CallbacksOf`].
#[derive(Clone, Debug, PartialEq)]
pub struct CallbackPage {
    /// The callbacks.
    pub found: Vec<Callback>,
    /// Where the next page begins. `None` if there are no further callbacks.
    pub next: Option<CallbackId>,
    /// The lease clock. Only differences to [`Callback::due`] are meaningful.
    pub now: LeaseTime,
    /// The size of all records in callbacks. See [`KEPT_BYTES_MAX`].
    pub kept_bytes: usize,
}

/// Returns how many times a task has ended with a webhook, including its current end.
pub fn ending_of(view: &TaskView) -> u32 {
    view.options.as_ref().and_then(|options| options.endings).unwrap_or(0).saturating_add(1)
}
