//! A schedule, and its slots that have passed.

use crate::record::{Create, Digest, Name, Timetable};

/// Tenant, queue and name.
pub(crate) type ScheduleKey = (Name, Name, Name);

#[derive(Clone)]
pub(crate) struct ScheduleState {
    pub(crate) create: Create,
    pub(crate) rest: Digest,
    pub(crate) times: Timetable,
    pub(crate) paused: bool,
    pub(crate) version: u64,
    /// All slots up to this time ran or were skipped.
    pub(crate) done: u64,
    pub(crate) next: Option<u64>,
    pub(crate) ended: bool,
    /// The key of the task of the last run.
    pub(crate) last: Option<u64>,
    pub(crate) owner: Option<Name>,
    /// The digest of its owner's declaration, unless a request has changed it since.
    pub(crate) declared: Option<u64>,
}

impl ScheduleState {
    /// Returns the first slot that has neither run nor been skipped. It may be after the end.
    pub(crate) fn first(&self) -> u64 {
        let Timetable { every, start, .. } = self.times;
        self.next.unwrap_or(start.unwrap_or(0).max(self.done + 1).next_multiple_of(every))
    }
}
