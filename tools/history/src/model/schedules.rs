//! Schedules. The server finds their slots. The model knows the timetable of a schedule, and checks that each slot runs
//! once or is reported as skipped.

use super::state::bulk::Violation;
use super::state::schedule::{ScheduleKey, ScheduleState};
use super::state::{Model, Stage};
use crate::record::{
    Answer, Create, Name, ReadyAt, Rejection, ScheduleCall, ScheduleStep, SetSchedule, Slots, Timetable,
};

impl Model {
    /// Returns the state of the schedules, ordered by tenant, queue and name.
    pub fn schedules(&self) -> impl Iterator<Item = Slots> {
        self.schedules.iter().map(|((tenant, command, name), schedule)| Slots {
            tenant: *tenant,
            command: *command,
            name: *name,
            version: schedule.version,
            paused: schedule.paused,
            next: schedule.next,
            ended: schedule.ended,
        })
    }

    pub(super) fn schedule_call(&mut self, call: &ScheduleCall) -> Result<Answer, Rejection> {
        let now = self.schedule;
        let base = self.index * 65_536;
        match call {
            ScheduleCall::Set(set) => self.set_schedule(set, None),
            ScheduleCall::SetOwned { tenant, owner, takes_over, schedules } => {
                let is_listed = |key: ScheduleKey| schedules.iter().any(|(_, set)| key_of(set) == key);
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
            }
            ScheduleCall::Pause { tenant, command, name, paused } => {
                let known = self.schedules.get_mut(&(*tenant, *command, *name)).ok_or(Rejection::NoSchedule)?;
                if known.paused != *paused {
                    known.version = base.max(known.version + 1);
                    known.paused = *paused;
                    if !*paused {
                        known.done = now;
                        known.next = None;
                        known.ended = false;
                    }
                }
            }
            ScheduleCall::Remove { tenant, command, name } => {
                self.schedules.remove(&(*tenant, *command, *name)).ok_or(Rejection::NoSchedule)?;
            }
            ScheduleCall::Step(step) => return self.step_schedule(step),
        }
        Ok(Answer::Done)
    }

    /// `declaration`: an owner and a digest, of which at least one is new for the schedule.
    fn set_schedule(&mut self, set: &SetSchedule, declaration: Option<(Name, u64)>) {
        let (owner, declared) = declaration.unzip();
        let mut new = ScheduleState {
            create: set.create.clone(),
            rest: set.rest,
            times: set.times,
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
            if owner.is_none() && (&known.create, known.times, known.rest) == (&set.create, set.times, set.rest) {
                return;
            }
            if known.times == set.times {
                (new.done, new.next, new.ended) = (known.done, known.next, known.ended);
            }
            (new.paused, new.last, new.owner) = (known.paused, known.last, owner.or(known.owner));
            new.version = new.version.max(known.version + 1);
        }
        self.schedules.insert(key_of(set), new);
    }

    fn step_schedule(&mut self, step: &ScheduleStep) -> Result<Answer, Rejection> {
        let key = (step.tenant, step.command, step.name);
        let known = self.schedules.get(&key).ok_or(Rejection::NoSchedule)?.clone();
        if known.paused || known.version != step.version {
            return Err(Rejection::RecordChanged);
        }
        let last_task = known.last.and_then(|key| self.tasks.get(&key));
        let overlaps = last_task.is_some_and(|task| !matches!(task.stage, Stage::Ended { .. }));
        let answer = match step.run.filter(|_| !(overlaps && known.times.skips_overlap)) {
            None => Answer::Done,
            Some(slot) => self.create(&Create { schedule: ReadyAt::At(slot), ..known.create.clone() })?,
        };
        self.wrong = self.check_slots(&known, step);
        let version = (self.index * 65_536).max(known.version + 1);
        let last = if let Answer::Created { task, .. } = &answer { Some(task.key) } else { known.last };
        let (next, ended) = (step.next, step.next.is_none());
        self.schedules.insert(key, ScheduleState { version, next, ended, last, ..known });
        Ok(answer)
    }

    /// Checks that a step covers all slots before the next one, and none before its time or outside the timetable.
    fn check_slots(&self, known: &ScheduleState, step: &ScheduleStep) -> Option<Violation> {
        let first = known.first();
        let Timetable { every, end, .. } = known.times;
        let beyond = end.map(|end| (end + 1).next_multiple_of(every).max(first));
        let next = step.next.or(beyond).unwrap_or(0);
        let last = next.saturating_sub(every);
        let skipped = match step.run {
            Some(slot) if slot > first => Some((first, slot - every)),
            None if last >= first => Some((first, last)),
            _ => None,
        };
        let is_right = next.is_multiple_of(every)
            && next >= first
            && step.next.zip(end).is_none_or(|(next, end)| next <= end)
            && step.run.is_none_or(|slot| slot >= first && slot == last)
            && (last < first || last <= self.schedule)
            && step.skipped == skipped;
        let what =
            || format!("the first slot that has not run is {first}, in {:?}, but the step is {step:?}", known.times);
        (!is_right).then(|| ("S21", what(), None))
    }
}

fn key_of(set: &SetSchedule) -> ScheduleKey {
    (set.create.tenant, set.create.command, set.name)
}
