//! Schedules, which create tasks at fixed times: their slots, operations and queries.

use std::sync::Arc;

use base::{Millis, ScheduleTime};

use crate::types::create::Create;
use crate::types::history::Actor;
use crate::types::id::TaskId;
use crate::types::options::{Scheduled, TaskMetadata};
use crate::types::rejection::Rejection;

/// Maximum number of schedules that a shard stores.
pub const SCHEDULES_MAX: usize = 1_000_000;

/// Maximum number of schedules of a tenant in a shard.
pub const OF_TENANT_MAX: usize = 250_000;

/// [`SCHEDULES_MAX`] and [`OF_TENANT_MAX`] for [`ScheduleOp::Set`].
pub(crate) const FEW_MAX: (usize, usize) = (10_000, 1_000);

/// Maximum size of a schedule's task in bytes. Limited because schedules stay in memory.
pub const TASK_BYTES_MAX: usize = 16 << 10;

/// Maximum number of missed slots that run later.
pub const MISSED_RUNS_MAX: usize = 100;

/// The latest slot is missed if it could not run within this time.
pub const LATE: Millis = Millis(60_000);

/// What happens to slots that were missed, because no leader could run them in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Missed {
    /// The latest one runs.
    Once,
    /// The latest [`MISSED_RUNS_MAX`] run.
    All,
    /// None of them runs.
    Skip,
}

impl Missed {
    /// All values in the order of the variants, with their names in the API.
    pub const NAMES: [(Missed, &'static str); 3] =
        [(Missed::Once, "once"), (Missed::All, "all"), (Missed::Skip, "skip")];

    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Returns the value with this name.
    pub fn from_name(name: &str) -> Option<Missed> {
        Self::NAMES.iter().find(|(_, known)| *known == name).map(|(missed, _)| *missed)
    }
}

/// Where a schedule continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// With the first slot after this time. A leader must find it.
    After(ScheduleTime),
    /// With this slot.
    At(ScheduleTime),
    /// Nowhere: its last slot has passed.
    Ended,
}

impl Next {
    /// Returns the time at which the schedule needs a leader.
    pub(crate) fn due(self) -> Option<ScheduleTime> {
        match self {
            Next::After(time) | Next::At(time) => Some(time),
            Next::Ended => None,
        }
    }
}

/// A schedule.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskSchedule {
    /// The tenant of the queue.
    pub tenant: Arc<str>,
    /// The name of the queue.
    pub command: Arc<str>,
    /// The name of the schedule, unique in its queue.
    pub name: Arc<str>,
    /// The rule for its slots, in an encoding that only the creator of the steps reads.
    pub rule: Arc<str>,
    /// What happens to missed slots.
    pub missed: Missed,
    /// The task as the client sent it, as JSON.
    pub request: Arc<str>,
    /// The creation of a task, encoded by `codec::encode`.
    pub(crate) task: Arc<[u8]>,
    /// Whether it is paused.
    pub is_paused: bool,
    /// Where it continues.
    pub next: Next,
    /// Rises with each change, also if the schedule is deleted and created again.
    pub version: u64,
    /// The number of slots that ran.
    pub runs: u64,
    /// The last slot that ran, and its task.
    pub last: Option<(ScheduleTime, TaskId)>,
    /// The first and the last of the slots that were skipped together last.
    pub skipped: Option<(ScheduleTime, ScheduleTime)>,
    /// The creation time.
    pub created_at: ScheduleTime,
    /// The time of the last change by a client.
    pub updated_at: ScheduleTime,
    /// The owner that has declared it.
    pub owner: Option<Arc<str>>,
    /// What the owner has declared. `None` after a client has set other content.
    pub(crate) declared: Option<ContentDigest>,
}

/// Identifies the content of a schedule or of a list of schedules, whatever its spelling. The proposing node computes
/// it.
pub type ContentDigest = [u8; 16];

/// The name of a schedule in a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScheduleName<'a> {
    /// The tenant of the queue.
    pub tenant: &'a str,
    /// The name of the queue.
    pub command: &'a str,
    /// The name of the schedule.
    pub name: &'a str,
}

/// [`ScheduleName`] with owned texts.
pub type ScheduleKey = (Arc<str>, Arc<str>, Arc<str>);

/// An operation on schedules.
#[derive(Clone, Debug, PartialEq)]
pub enum ScheduleOp<'a> {
    /// Replaces a schedule, or creates one while the shard has fewer than 10,000 and the tenant fewer than 1,000.
    Set(Box<SetSchedule<'a>>),
    /// The same, up to [`SCHEDULES_MAX`] and [`OF_TENANT_MAX`].
    SetAmongMany(Box<SetSchedule<'a>>),
    /// Replaces a schedule if it has this [version](TaskSchedule::content_version). With 0, only creates one.
    Replace {
        /// The new schedule.
        set: Box<SetSchedule<'a>>,
        /// The version that the client has read.
        version: u64,
    },
    /// Pauses a schedule, or resumes it with the first slot after now.
    Pause {
        /// The schedule.
        of: ScheduleName<'a>,
        /// Whether it is paused.
        is_paused: bool,
    },
    /// Deletes a schedule. Its tasks stay.
    Remove(ScheduleName<'a>),
    /// Runs or skips slots.
    Step(ScheduleStep<'a>),
}

/// A new schedule. See [`TaskSchedule`] for the fields.
#[derive(Clone, Debug, PartialEq)]
pub struct SetSchedule<'a> {
    /// The name of the schedule.
    pub name: &'a str,
    /// The rule for its slots.
    pub rule: &'a str,
    /// What happens to missed slots.
    pub missed: Missed,
    /// The task as the client sent it, as JSON.
    pub request: &'a str,
    /// The task. Names the tenant and the queue of the schedule.
    pub task: Create<'a>,
}

impl<'a> SetSchedule<'a> {
    /// Returns what identifies the schedule in its shard.
    pub(crate) fn id(&self) -> ScheduleName<'a> {
        ScheduleName { tenant: self.task.tenant, command: self.task.command, name: self.name }
    }
}

/// A step of a schedule.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ScheduleStep<'a> {
    /// The schedule.
    pub of: ScheduleName<'a>,
    /// The version that the step is based on.
    pub version: u64,
    /// The slot that runs.
    pub run: Option<ScheduleTime>,
    /// The first and the last of the slots before that are skipped.
    pub skipped: Option<(ScheduleTime, ScheduleTime)>,
    /// The next slot. `None`: the schedule ends.
    pub next: Option<ScheduleTime>,
    /// Whether `run` is skipped too if the task of the last run, or the batch that it has started, has not ended.
    pub skips_overlap: bool,
}

/// The times at which a schedule runs.
pub trait Slots {
    /// Returns the first slot after `time`.
    fn after(&self, time: ScheduleTime) -> Option<ScheduleTime>;

    /// Returns the last slot that is not after `time`.
    fn until(&self, time: ScheduleTime) -> Option<ScheduleTime>;
}

/// The slots of an interval: its multiples since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Every(pub Millis);

impl Slots for Every {
    fn after(&self, time: ScheduleTime) -> Option<ScheduleTime> {
        Some(ScheduleTime((time.0 / self.0.0 + 1).checked_mul(self.0.0)?))
    }

    fn until(&self, time: ScheduleTime) -> Option<ScheduleTime> {
        Some(ScheduleTime(time.0 / self.0.0 * self.0.0))
    }
}

/// The slots of a schedule from its start to its end, and whether its runs may overlap.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timetable<S> {
    /// All slots, also those before the start and after the end.
    pub slots: S,
    /// No slot is earlier.
    pub start: Option<ScheduleTime>,
    /// No slot is later.
    pub end: Option<ScheduleTime>,
    /// Whether a slot is skipped while the task of the last run has not ended.
    pub skips_overlap: bool,
}

impl<S> Timetable<S> {
    /// Returns the timetable in which all of these slots run.
    pub fn of(slots: S) -> Timetable<S> {
        Timetable { slots, start: None, end: None, skips_overlap: false }
    }
}

impl<S: Slots> Slots for Timetable<S> {
    fn after(&self, time: ScheduleTime) -> Option<ScheduleTime> {
        let before_start = ScheduleTime(self.start.map_or(0, |start| start.0.saturating_sub(1)));
        self.slots.after(time.max(before_start)).filter(|slot| self.end.is_none_or(|end| *slot <= end))
    }

    fn until(&self, time: ScheduleTime) -> Option<ScheduleTime> {
        self.slots.until(self.end.map_or(time, |end| end.min(time))).filter(|slot| Some(*slot) >= self.start)
    }
}

impl TaskSchedule {
    /// Returns the version that clients see: a positive checksum of what they have set, which no run or pause changes.
    pub fn content_version(&self) -> u64 {
        let parts = [&*self.rule, self.missed.name(), &*self.request].map(str::as_bytes);
        u64::from(parts.into_iter().chain([&*self.task]).fold(0, base::checksum::crc32c)) + 1
    }

    /// Returns what identifies the schedule in its shard.
    pub fn id(&self) -> ScheduleName<'_> {
        ScheduleName { tenant: &self.tenant, command: &self.command, name: &self.name }
    }

    /// Returns [`TaskSchedule::id`] with owned texts.
    pub fn key(&self) -> ScheduleKey {
        (self.tenant.clone(), self.command.clone(), self.name.clone())
    }

    /// Returns the step that is due at the time `now`, if there is one.
    pub fn step(&self, slots: &Timetable<impl Slots>, now: ScheduleTime) -> Option<ScheduleStep<'_>> {
        let first = match self.next {
            Next::At(slot) if slot <= now => Some(slot),
            Next::At(_) | Next::Ended => return None,
            Next::After(time) => slots.after(time),
        };
        let (of, version) = (self.id(), self.version);
        let step = ScheduleStep { of, version, run: None, skipped: None, next: first, skips_overlap: false };
        let Some(first) = first.filter(|first| *first <= now) else { return Some(step) };
        let before = |slot: ScheduleTime| {
            let before = (slot > first).then(|| slots.until(ScheduleTime(slot.0 - 1)));
            before.flatten().filter(|before| *before >= first)
        };
        // The rules of a time zone may have changed since `first` was found.
        let last = slots.until(now).unwrap_or(first).max(first);
        let run = match self.missed {
            Missed::Once => Some(last),
            Missed::Skip => Some(last).filter(|last| now - *last <= LATE),
            Missed::All => std::iter::successors(Some(last), |slot| before(*slot)).take(MISSED_RUNS_MAX).last(),
        };
        let last_skipped = run.map_or(Some(last), before);
        let (skipped, next) = (last_skipped.map(|last| (first, last)), slots.after(run.unwrap_or(last)));
        Some(ScheduleStep { run, skipped, next, skips_overlap: slots.skips_overlap, ..step })
    }
}

/// Selects schedules of a shard, ordered by tenant, queue and name.
#[derive(Clone, Debug, Default)]
pub struct SchedulesOf {
    /// Only those of this tenant.
    pub tenant: Arc<str>,
    /// Only those of this queue.
    pub command: Option<Arc<str>>,
    /// Only the one with this name. Requires `command`.
    pub name: Option<Arc<str>>,
    /// Only those after this queue and name.
    pub after: Option<(Arc<str>, Arc<str>)>,
    /// Maximum number of schedules.
    pub limit: usize,
}

/// The place of a schedule in the order of due times.
pub type DuePlace = (ScheduleTime, u64);

/// Schedules of a shard.
#[derive(Clone, Debug)]
pub struct SchedulePage {
    /// The schedules.
    pub found: Vec<TaskSchedule>,
    /// For each schedule, why its task would be refused now.
    pub refusals: Vec<Option<Rejection>>,
    /// The schedule clock.
    pub now: ScheduleTime,
    /// The place of the last one, if the schedules were selected by due time.
    pub last: Option<DuePlace>,
}

/// Returns the options of a task that a schedule creates. `slot` is `None` if a client has requested the run.
pub fn scheduled(task: &Create<'_>, name: &str, slot: Option<ScheduleTime>) -> Option<Arc<TaskMetadata>> {
    let options = task.options.as_deref().cloned().unwrap_or_default();
    let scheduled = Some(Box::new(Scheduled { name: name.into(), slot: slot.map(|slot| slot.0) }));
    TaskMetadata { scheduled, ..options }.stored()
}

impl<'a> ScheduleOp<'a> {
    /// Returns the actor that requests the operation.
    pub(crate) fn actor(&self) -> Actor {
        if matches!(self, ScheduleOp::Step(_)) { Actor::System } else { Actor::Producer }
    }

    /// Returns the tenant that requests the operation. The server itself takes steps.
    pub(crate) fn tenant(&self) -> Option<&'a str> {
        match self {
            ScheduleOp::Set(set) | ScheduleOp::SetAmongMany(set) | ScheduleOp::Replace { set, .. } => {
                Some(set.task.tenant)
            }
            ScheduleOp::Pause { of, .. } | ScheduleOp::Remove(of) => Some(of.tenant),
            ScheduleOp::Step(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schedule(missed: Missed, next: Next) -> TaskSchedule {
        let text: Arc<str> = "x".into();
        TaskSchedule {
            tenant: text.clone(),
            command: text.clone(),
            name: text.clone(),
            rule: text.clone(),
            missed,
            request: text,
            task: Arc::default(),
            is_paused: false,
            next,
            version: 1,
            runs: 0,
            last: None,
            skipped: None,
            created_at: ScheduleTime(0),
            updated_at: ScheduleTime(0),
            owner: None,
            declared: None,
        }
    }

    /// Checks the step of a schedule that runs every 10 s: the slots that run and are skipped, and the next slot, in
    /// seconds.
    fn check(missed: Missed, next: Next, now: u64, expected: Option<(Option<u64>, Option<(u64, u64)>, u64)>) {
        let schedule = schedule(missed, next);
        let step = schedule.step(&Timetable::of(Every(Millis(10_000))), ScheduleTime(now * 1_000));
        let found = step.map(|step| {
            let skipped = step.skipped.map(|(first, last)| (first.0 / 1_000, last.0 / 1_000));
            (step.run.map(|slot| slot.0 / 1_000), skipped, step.next.expect("it has no end").0 / 1_000)
        });
        assert_eq!(found, expected, "{missed:?} {next:?} at {now}");
    }

    /// Goal: every slot runs or is reported as skipped, and the setting decides which of the missed ones run.
    #[test]
    fn no_slot_is_lost() {
        let at = |seconds: u64| Next::At(ScheduleTime(seconds * 1_000));
        let after = |seconds: u64| Next::After(ScheduleTime(seconds * 1_000));
        for missed in [Missed::Once, Missed::All, Missed::Skip] {
            check(missed, after(15), 15, Some((None, None, 20)));
            check(missed, at(20), 19, None);
            check(missed, at(20), 20, Some((Some(20), None, 30)));
            check(missed, after(15), 21, Some((Some(20), None, 30)));
        }
        check(Missed::Once, at(20), 3_605, Some((Some(3_600), Some((20, 3_590)), 3_610)));
        check(Missed::Skip, at(20), 3_605, Some((Some(3_600), Some((20, 3_590)), 3_610)));
        check(Missed::All, at(20), 55, Some((Some(20), None, 30)));
        check(Missed::All, at(20), 3_605, Some((Some(2_610), Some((20, 2_600)), 2_620)));
        let daily = Timetable::of(Every(Millis(86_400_000)));
        let skipping = schedule(Missed::Skip, at(86_400));
        let late = skipping.step(&daily, ScheduleTime(86_461_000)).expect("a slot is due");
        assert_eq!((late.run, late.skipped), (None, Some((ScheduleTime(86_400_000), ScheduleTime(86_400_000)))));
        assert_eq!(late.next, Some(ScheduleTime(2 * 86_400_000)));
    }
}
