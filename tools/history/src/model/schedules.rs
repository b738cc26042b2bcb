//! Schedules. The server finds their slots. The model knows the timetable of a schedule, and checks that each slot runs
//! once or is reported as skipped.

use base::{Millis, ScheduleTime};
use queue::op::{Create, ReadyAt};
use queue::schedules::{ContentDigest, Every, ScheduleOp, ScheduleStep, SetOwned, SetSchedule, Timetable};
use queue::{Outcome, Rejection};

use super::state::bulk::Violation;
use super::state::schedule::{ScheduleKey, ScheduleState};
use super::state::{Model, Stage};
use crate::record::timetable;

/// The state of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slots<'a> {
    /// The tenant.
    pub tenant: &'a str,
    /// The queue.
    pub command: &'a str,
    /// The name of the schedule.
    pub name: &'a str,
    /// Its version.
    pub version: u64,
    /// Whether it is paused.
    pub paused: bool,
    /// The next slot, if the server has found it.
    pub next: Option<u64>,
    /// Whether the server has found that there is none.
    pub ended: bool,
}

impl<'a> Model<'a> {
    /// Returns the state of the schedules, ordered by tenant, queue and name.
    pub fn schedules(&self) -> impl Iterator<Item = Slots<'a>> {
        self.schedules.iter().map(|((tenant, command, name), schedule)| Slots {
            tenant,
            command,
            name,
            version: schedule.version,
            paused: schedule.paused,
            next: schedule.next,
            ended: schedule.ended,
        })
    }

    pub(super) fn apply_schedule_op(&mut self, op: &ScheduleOp<'a>) -> Result<Outcome, Rejection> {
        let now = self.schedule;
        let base = self.index * 65_536;
        match op {
            ScheduleOp::Set(set) | ScheduleOp::SetAmongMany(set) => self.set_schedule(set, None),
            ScheduleOp::Replace { .. } => unreachable!("the clients of a history read no versions"),
            ScheduleOp::Pause { of, is_paused } => {
                let known = self.schedules.get_mut(&(of.tenant, of.command, of.name)).ok_or(Rejection::NoSchedule)?;
                if known.paused != *is_paused {
                    known.version = base.max(known.version + 1);
                    known.paused = *is_paused;
                    if !*is_paused {
                        known.done = now;
                        known.next = None;
                        known.ended = false;
                    }
                }
            }
            ScheduleOp::Remove(of) => {
                self.schedules.remove(&(of.tenant, of.command, of.name)).ok_or(Rejection::NoSchedule)?;
            }
            ScheduleOp::Step(step) => return self.step_schedule(step),
        }
        Ok(Outcome::Done)
    }

    pub(super) fn set_owned(&mut self, SetOwned { tenant, owner, takes_over, schedules }: &SetOwned<'a>) -> Outcome {
        let is_listed = |key: ScheduleKey<'_>| schedules.iter().any(|(_, set)| key_of(set) == key);
        self.schedules.retain(|key, known| (key.0, known.owner) != (*tenant, Some(*owner)) || is_listed(*key));
        for (digest, set) in schedules {
            let changes = self.schedules.get(&key_of(set)).is_none_or(|known| match known.owner {
                Some(other) if other != *owner => *takes_over,
                _ => known.declared != Some(*digest),
            });
            if changes {
                self.set_schedule(set, Some((*owner, *digest)));
            }
        }
        Outcome::Done
    }

    /// `declaration`: an owner and a digest, of which at least one is new for the schedule.
    fn set_schedule(&mut self, set: &SetSchedule<'a>, declaration: Option<(&'a str, ContentDigest)>) {
        let (owner, declared) = declaration.unzip();
        let mut new = ScheduleState {
            set: set.clone(),
            times: timetable(set.rule),
            paused: false,
            version: (self.index * 65_536).max(1),
            done: self.schedule,
            next: None,
            ended: false,
            last: None,
            owner,
            declared,
        };
        if let Some(known) = self.schedules.get(&key_of(set)) {
            if owner.is_none() && known.set == *set {
                return;
            }
            if known.times == new.times {
                (new.done, new.next, new.ended) = (known.done, known.next, known.ended);
            }
            (new.paused, new.last, new.owner) = (known.paused, known.last, owner.or(known.owner));
            new.version = new.version.max(known.version + 1);
        }
        self.schedules.insert(key_of(set), new);
    }

    fn step_schedule(&mut self, step: &ScheduleStep<'a>) -> Result<Outcome, Rejection> {
        let key = (step.of.tenant, step.of.command, step.of.name);
        let known = self.schedules.get(&key).ok_or(Rejection::NoSchedule)?.clone();
        if known.paused || known.version != step.version {
            return Err(Rejection::RecordChanged);
        }
        let last_task = known.last.and_then(|key| self.tasks.get(&key));
        let overlaps = last_task.is_some_and(|task| !matches!(task.stage, Stage::Ended { .. }));
        let answer = match step.run.filter(|_| !(overlaps && known.times.skips_overlap)) {
            None => Outcome::Done,
            Some(slot) => self.create(&Create { schedule: ReadyAt::At(slot), ..known.set.task.clone() })?,
        };
        self.wrong = self.check_slots(&known, step);
        let version = (self.index * 65_536).max(known.version + 1);
        let last = if let Outcome::Created(new) = &answer { Some(new.id.key.0) } else { known.last };
        let (next, ended) = (step.next.map(|next| next.0), step.next.is_none());
        self.schedules.insert(key, ScheduleState { version, next, ended, last, ..known });
        Ok(answer)
    }

    /// Checks that a step covers all slots before the next one, and none before its time or outside the timetable.
    fn check_slots(&self, known: &ScheduleState<'a>, step: &ScheduleStep<'a>) -> Option<Violation> {
        let first = known.first();
        let Timetable { slots: Every(Millis(every)), end, .. } = known.times;
        let beyond = end.map(|end| (end.0 + 1).next_multiple_of(every).max(first));
        let next = step.next.map(|next| next.0).or(beyond).unwrap_or(0);
        let last = next.saturating_sub(every);
        let skipped = match step.run {
            Some(ScheduleTime(slot)) if slot > first => Some((first, slot - every)),
            None if last >= first => Some((first, last)),
            _ => None,
        };
        let is_right = next.is_multiple_of(every)
            && next >= first
            && step.next.zip(end).is_none_or(|(next, end)| next <= end)
            && step.run.is_none_or(|ScheduleTime(slot)| slot >= first && slot == last)
            && (last < first || last <= self.schedule)
            && step.skipped.map(|(first, last)| (first.0, last.0)) == skipped;
        let what =
            || format!("the first slot that has not run is {first}, in {:?}, but the step is {step:?}", known.times);
        (!is_right).then(|| ("S21", what(), None))
    }
}

fn key_of<'a>(set: &SetSchedule<'a>) -> ScheduleKey<'a> {
    (set.task.tenant, set.task.command, set.name)
}
