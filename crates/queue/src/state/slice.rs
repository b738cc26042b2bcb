//! A slice: a table of ended tasks that are deleted together. `task::lifetime` decides which tasks share one.

use base::codec::Malformed;
use base::rows::{Row, RowWriter, TableId};
use base::{LeaseTime, Millis, ScheduleTime, Stamps};

use crate::format::tables::{COMPLETED, DEAD, FAILED};
use crate::types::policy::{Policy, Retention};

/// A slice lasts until the retention and the idempotency keys of its tasks are over. A time from the settings is stored
/// as its beginning, so that it follows their changes. A time from a queue's policy is stored as its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Slice {
    /// The number, unique in the shard.
    pub(crate) number: u32,
    /// The table, one of three.
    pub(crate) table: TableId,
    /// No task has ended before this time. `None` in a slice from before [`crate::Op::AdoptRules`].
    pub(crate) opens: Option<ScheduleTime>,
    /// All tasks have ended before this time. The retention of the settings counts from it.
    pub(crate) closes: ScheduleTime,
    /// The end of the retention, for queues with a retention of their own, and after a reset of the clock.
    pub(crate) drops: Option<ScheduleTime>,
    /// The idempotency window of the settings counts from this time.
    pub(crate) last_keyed: Option<LeaseTime>,
    /// The end of keys with a window of their own, or of the wait after a step of the schedule clock.
    pub(crate) held_until: Option<LeaseTime>,
}

/// Returns the retention time of the settings for a table.
pub(crate) fn kept_for(table: TableId, retention: &Retention) -> Millis {
    match table {
        COMPLETED => retention.completed,
        DEAD => retention.dead,
        _ => retention.failed,
    }
}

impl Slice {
    /// Returns the time at which the retention time of its last task is over.
    pub(crate) fn ends(&self, retention: &Retention) -> ScheduleTime {
        self.drops.unwrap_or_else(|| self.closes + kept_for(self.table, retention))
    }

    /// Returns the time until which the slice stays, whatever its retention.
    pub(crate) fn released(&self, policy: &Policy) -> LeaseTime {
        self.last_keyed.map(|last| last + policy.idempotency_window).max(self.held_until).unwrap_or_default()
    }

    /// Returns the time until its deletion.
    pub(crate) fn remaining(&self, policy: &Policy, now: Stamps) -> Millis {
        (self.ends(&policy.retention) - now.schedule).max(self.released(policy) - now.lease)
    }

    /// Returns whether outages and changes of the settings affect both slices alike.
    pub(crate) fn is_like(&self, other: &Slice) -> bool {
        let kind = |of: &Slice| {
            (of.table, of.opens.is_some(), of.drops.is_some(), of.last_keyed.is_some(), of.held_until.is_some())
        };
        kind(self) == kind(other)
    }

    /// Returns this slice with the tasks of another one.
    pub(crate) fn with(self, other: &Slice) -> Slice {
        Slice {
            opens: self.opens.min(other.opens),
            closes: self.closes.max(other.closes),
            drops: self.drops.max(other.drops),
            last_keyed: self.last_keyed.max(other.last_keyed),
            held_until: self.held_until.max(other.held_until),
            ..self
        }
    }

    pub(crate) fn put(&self, row: &mut RowWriter<'_>) {
        row.number(u64::from(self.table));
        row.number(self.closes.0);
        row.maybe_number(self.last_keyed.map(|time| time.0));
        row.added_number(self.drops.map(|time| time.0));
        row.added_number(self.opens.map(|time| time.0));
        row.added_number(self.held_until.map(|time| time.0));
    }

    pub(crate) fn read(key: i64, row: Row<'_>) -> Result<Slice, Malformed> {
        let mut row = row.reader();
        Ok(Slice {
            number: u32::try_from(key).map_err(|_| Malformed)?,
            table: Some(row.narrow()?).filter(|table| [COMPLETED, FAILED, DEAD].contains(table)).ok_or(Malformed)?,
            closes: ScheduleTime(row.number()?),
            last_keyed: row.maybe_number()?.map(LeaseTime),
            drops: row.added_number()?.map(ScheduleTime),
            opens: row.added_number()?.map(ScheduleTime),
            held_until: row.added_number()?.map(LeaseTime),
        })
    }
}

/// Returns the slices of a table that can have a task that ended between `first` and `last`, both included.
pub(crate) fn ended_between(
    slices: &[Slice],
    table: TableId,
    (first, last): (ScheduleTime, ScheduleTime),
) -> impl Iterator<Item = &Slice> {
    // Up to version 0.5, each slice with the retention of the settings opens when the previous ones have closed.
    let mut closed = ScheduleTime(0);
    slices.iter().filter(move |slice| slice.table == table).filter(move |slice| {
        let opens = slice.opens.unwrap_or(if slice.drops.is_none() { closed } else { ScheduleTime(0) });
        if slice.drops.is_none() {
            closed = closed.max(slice.closes);
        }
        opens <= last && first < slice.closes
    })
}
