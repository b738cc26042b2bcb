//! Translates schedules, and defines the text of their rules in tests.

use base::{Millis, ScheduleTime};
use history::record as judged;
use queue::schedules::{Every, Next, ScheduleOp, SetOwned, SetSchedule, TaskSchedule, Timetable};

use crate::record::names::Names;
use crate::record::translate::Translate;

/// Returns the rule of a schedule in tests. The server's rules are in the crate `service`.
pub fn rule(Timetable { slots, start, end, skips_overlap }: Timetable<Every>) -> String {
    let [start, end] = [start, end].map(|time| time.map_or_else(String::new, |time| time.0.to_string()));
    format!("{},{start},{end},{}", slots.0.0, u8::from(skips_overlap))
}

/// The inverse of [`rule`].
pub fn timetable(rule: &str) -> Timetable<Every> {
    let fields: Vec<Option<u64>> = rule.split(',').map(|field| field.parse().ok()).collect();
    let [Some(every), start, end, overlap] = fields[..] else { unreachable!("{rule:?} is not the rule of a test") };
    let [start, end] = [start, end].map(|time| time.map(ScheduleTime));
    Timetable { slots: Every(Millis(every)), start, end, skips_overlap: overlap == Some(1) }
}

impl Translate<judged::Timetable> for Timetable<Every> {
    fn translate(&self, names: &mut Names) -> judged::Timetable {
        let (start, end) = (self.start.translate(names), self.end.translate(names));
        judged::Timetable { every: self.slots.0.0, start, end, skips_overlap: self.skips_overlap }
    }
}

impl Translate<judged::SetSchedule> for SetSchedule<'_> {
    fn translate(&self, names: &mut Names) -> judged::SetSchedule {
        judged::SetSchedule {
            name: self.name.translate(names),
            times: timetable(self.rule).translate(names),
            rest: format!("{} {}", self.missed.name(), self.request).as_str().translate(names),
            create: self.task.translate(names),
        }
    }
}

impl Translate<judged::ScheduleCall> for SetOwned<'_> {
    fn translate(&self, names: &mut Names) -> judged::ScheduleCall {
        let all = self.schedules.iter();
        judged::ScheduleCall::SetOwned {
            tenant: self.tenant.translate(names),
            owner: self.owner.translate(names),
            takes_over: self.takes_over,
            schedules: all.map(|(digest, set)| (digest.translate(names), set.translate(names))).collect(),
        }
    }
}

impl Translate<judged::ScheduleCall> for ScheduleOp<'_> {
    fn translate(&self, names: &mut Names) -> judged::ScheduleCall {
        match self {
            ScheduleOp::Set(set) | ScheduleOp::SetAmongMany(set) => judged::ScheduleCall::Set(set.translate(names)),
            ScheduleOp::Pause { of, is_paused } => judged::ScheduleCall::Pause {
                tenant: of.tenant.translate(names),
                command: of.command.translate(names),
                name: of.name.translate(names),
                paused: *is_paused,
            },
            ScheduleOp::Remove(of) => judged::ScheduleCall::Remove {
                tenant: of.tenant.translate(names),
                command: of.command.translate(names),
                name: of.name.translate(names),
            },
            ScheduleOp::Step(step) => judged::ScheduleCall::Step(judged::ScheduleStep {
                version: step.version,
                run: step.run.translate(names),
                next: step.next.translate(names),
                tenant: step.of.tenant.translate(names),
                command: step.of.command.translate(names),
                name: step.of.name.translate(names),
                skipped: step.skipped.map(|(first, last)| (first.0, last.0)),
            }),
        }
    }
}

impl Translate<judged::Slots> for TaskSchedule {
    fn translate(&self, names: &mut Names) -> judged::Slots {
        judged::Slots {
            tenant: self.tenant.translate(names),
            command: self.command.translate(names),
            name: self.name.translate(names),
            version: self.version,
            paused: self.is_paused,
            next: if let Next::At(slot) = self.next { Some(slot.0) } else { None },
            ended: self.next == Next::Ended,
        }
    }
}
