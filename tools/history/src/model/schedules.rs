//! Schedules. The server finds their slots. The model knows the timetable of a schedule, and checks that each slot runs
//! once or is reported as skipped.

use super::state::bulk::Violation;
use super::state::schedule::ScheduleState;
use super::state::{Model, Stage};
use crate::record::{Answer, Create, ReadyAt, Rejection, ScheduleCall, ScheduleStep, Slots, Timetable};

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
            ScheduleCall::Set { name, times, rest, create } => {
                let key = (create.tenant, create.command, *name);
                let new = ScheduleState {
                    create: create.clone(),
                    rest: *rest,
                    times: *times,
                    paused: false,
                    version: base.max(1),
                    done: now,
                    next: None,
                    ended: false,
                    last: None,
                };
                let known = self.schedules.entry(key).or_insert_with(|| new.clone());
                if (&known.create, known.times, known.rest) != (create, *times, *rest) {
                    let ScheduleState { done, next, ended, .. } = *if known.times == *times { &*known } else { &new };
                    let version = base.max(known.version + 1);
                    *known =
                        ScheduleState { paused: known.paused, version, done, next, ended, last: known.last, ..new };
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
