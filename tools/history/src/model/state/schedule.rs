//! A schedule, and its slots that have passed.

use base::Millis;
use queue::schedules::{ContentDigest, Every, SetSchedule, Timetable};

/// Tenant, queue and name.
pub(crate) type ScheduleKey<'a> = (&'a str, &'a str, &'a str);

#[derive(Clone)]
pub(crate) struct ScheduleState<'a> {
    pub(crate) set: SetSchedule<'a>,
    pub(crate) times: Timetable<Every>,
    pub(crate) paused: bool,
    pub(crate) version: u64,
    /// All slots up to this time ran or were skipped.
    pub(crate) done: u64,
    pub(crate) next: Option<u64>,
    pub(crate) ended: bool,
    /// The key of the task of the last run.
    pub(crate) last: Option<u64>,
    pub(crate) owner: Option<&'a str>,
    /// The digest of its owner's declaration, unless a request has changed it since.
    pub(crate) declared: Option<ContentDigest>,
}

impl ScheduleState<'_> {
    /// Returns the first slot that has neither run nor been skipped. It may be after the end.
    pub(crate) fn first(&self) -> u64 {
        let Timetable { slots: Every(Millis(every)), start, .. } = self.times;
        self.next.unwrap_or(start.unwrap_or_default().0.max(self.done + 1).next_multiple_of(every))
    }
}
