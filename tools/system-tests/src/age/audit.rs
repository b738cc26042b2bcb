//! Reads what has become due, and samples of what must still exist.

use anyhow::Result;
use serde_json::{Value, json};

use crate::age::clock::MARGIN;
use crate::age::run::{Run, Stage, TENANTS, Task};

/// The states for the outcomes in [`crate::age::lifetimes::Kept`].
const STATES: [&str; 3] = ["COMPLETED", "FAILED", "DEAD"];

impl Run {
    /// Checks everything whose time has come.
    pub(super) fn audit(&mut self) -> Result<()> {
        let now = self.servers.clock.now();
        for number in 0..self.tasks.len() {
            match self.tasks[number].stage {
                Stage::Delayed { between: [_, time], by } if time + MARGIN < now.wall => {
                    let promise = if by == "runAt" { "a task is ready at its runAt" } else { "a delay ends on time" };
                    self.await_task(number, (promise, now.wall - time), Stage::Waiting, |it| it["state"] != "DELAYED")?;
                }
                Stage::Leased(lease) if lease.is_over(now) => {
                    self.await_task(number, ("a lease ends", 0), Stage::Waiting, |it| it["state"] != "LEASED")?;
                }
                Stage::Ended(kept) => {
                    let late = kept.overdue(now, now.running <= self.deletions_wait_until);
                    let promise =
                        if kept.is_general { "the settings' retention ends" } else { "a queue's retention ends" };
                    // Only a much worse case is worth another request.
                    if late > self.findings.get(promise).map_or(0, |(most, _)| 2 * most) {
                        self.await_task(number, (promise, late), Stage::Over, Value::is_null)?;
                    }
                }
                _ => {}
            }
        }
        (0..TENANTS).try_for_each(|tenant| self.check_schedule(tenant))?;
        self.check_samples(2)
    }

    /// Waits until a task `is_right`, and then gives it the `next` stage.
    fn await_task(
        &mut self,
        number: usize,
        (promise, late): (&'static str, u64),
        next: Stage,
        is_right: impl Fn(&Value) -> bool,
    ) -> Result<()> {
        let Task { tenant, id, .. } = self.tasks[number].clone();
        let is_kept = self.soon(promise, |run| Ok(is_right(&run.servers.task(tenant, &id)?)))?;
        if !is_kept {
            self.report_task(promise, late, number);
        }
        if is_kept || matches!(next, Stage::Waiting) {
            self.tasks[number].stage = next;
        }
        Ok(())
    }

    /// Checks some ended tasks, whose retention or key still holds, and a value.
    pub(super) fn check_samples(&mut self, count: usize) -> Result<()> {
        for _ in 0..count {
            let Some(number) = self.some_task() else { continue };
            let Task { tenant, id, key, stage: Stage::Ended(kept), .. } = self.tasks[number].clone() else { continue };
            let (found, now) = (self.servers.task(tenant, &id)?, self.servers.clock.now());
            if !found.is_null() && found["state"] != STATES[kept.outcome] {
                self.report_task("a task has one result", 0, number);
            } else if found.is_null() && (kept.holds(now) || key.is_some_and(|(_, key)| key.holds(now))) {
                let early = (kept.ended + kept.least).saturating_sub(now.wall);
                self.report_task("a task lasts for its retention and its key", early, number);
                self.tasks[number].stage = Stage::Over;
                self.reuse_key(number)?;
            }
        }
        let chosen = self.values.iter().nth(self.dice.0.below(self.values.len() as u64 + 1) as usize);
        let Some((&(tenant, key), &span)) = chosen else { return Ok(()) };
        let promise = "a value lasts for its time";
        let is_kept = self.soon(promise, |run| {
            let reply = run.servers.expect(tenant, "POST", "values/read", &json!({ "keys": [key.to_string()] }))?;
            let exists = reply.body["values"][0]["value"] == key;
            Ok(if exists { !span.is_over(reply.at[0]) } else { !span.holds(reply.at[1]) })
        })?;
        if !is_kept {
            self.report(promise, 0, &format!("value {key} of tenant {tenant}, {span:?}"));
        }
        Ok(())
    }

    fn check_schedule(&mut self, tenant: usize) -> Result<()> {
        let (promise, now) = ("a schedule runs", self.servers.clock.now().wall);
        let late = |run: &Run| run.schedules[tenant].map_or(0, |it| now.saturating_sub(it.last + it.interval + MARGIN));
        if late(self) > 0 && !self.soon(promise, |run| run.work(tenant).map(|_| late(run) == 0))? {
            self.report(promise, late(self), &format!("the schedule of tenant {tenant}"));
        }
        Ok(())
    }

    /// Returns whether a task lacks its result or the call of its webhook.
    pub(super) fn is_unfinished(&self, task: &Task) -> bool {
        let waits = matches!(task.stage, Stage::Delayed { .. } | Stage::Waiting | Stage::Leased(_));
        let has_expired = task.expires.is_some_and(|[time, _]| time <= self.servers.clock.now().wall);
        (waits && !has_expired && !task.may_die) || (task.owes_call && !self.receiver.has_accepted(&task.id))
    }
}
