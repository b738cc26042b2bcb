//! What memory has of a long sequence of waiting tasks. `task::paging` defines sequences and windows.

use std::collections::BTreeMap;

use base::ScheduleTime;

use crate::state::task::{Due, Slot, Stage, Task};
use crate::types::task::PRIORITIES;

/// The rank of a task in an index: its place, due time or expiry, and then its key.
pub(crate) type Position = (u64, u64);

/// Precedes all tasks. No task has the key 0.
pub(crate) const START: Position = (0, 0);

/// One of the orders in which the tasks of a queue wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Order {
    /// The ready list of this priority.
    Ready(u8),
    /// The delayed tasks of each clock.
    Lease,
    Schedule,
}

impl Order {
    pub(crate) fn all() -> impl Iterator<Item = Order> {
        (0..PRIORITIES as u8).map(Order::Ready).chain([Order::Lease, Order::Schedule])
    }
}

/// The tasks of a queue that wait in one order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Sequence {
    pub(crate) queue: u32,
    pub(crate) order: Order,
}

/// Returns where a task waits. `None` if it is in no window: leased, or ready with keys.
pub(crate) fn position_of(task: &Task) -> Option<(Sequence, Position)> {
    let (order, rank) = match task.stage {
        Stage::Ready { place, .. } if !task.has_keys() => (Order::Ready(task.priority), place),
        Stage::Delayed(Due::Lease(time)) => (Order::Lease, time.0),
        Stage::Delayed(Due::Schedule(time)) => (Order::Schedule, time.0),
        Stage::Ready { .. } | Stage::Held | Stage::Leased(_) => return None,
    };
    Some((Sequence { queue: task.queue, order }, (rank, task.key)))
}

/// The state of a sequence whose tasks can be paged out. No number here includes ready tasks with keys.
#[derive(Default)]
pub(crate) struct Window {
    /// All tasks up to this position are in memory.
    pub(crate) frontier: Position,
    /// The number of those tasks. At least 1 while a task is paged out.
    pub(crate) head: usize,
    /// The number of tasks that are only in the checkpoint.
    pub(crate) paged: u64,
    /// Ready tasks that were fetched from behind the frontier. They enter the list when it passes them.
    pub(crate) strays: BTreeMap<Position, Slot>,
    /// The length of the head that entries have asked for since the last sweep.
    pub(crate) target: usize,
    /// No task that is paged out has changed after this time.
    pub(crate) newest: ScheduleTime,
    /// The row after the frontier is unreadable, so only an entry that needs it fetches it again.
    pub(crate) is_damaged: bool,
}

impl Window {
    /// Returns the number of tasks that the ready list or the index of delays lacks.
    pub(crate) fn unlisted(&self) -> u64 {
        self.paged + self.strays.len() as u64
    }
}
