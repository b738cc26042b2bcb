//! Claims tasks, checks that each may be delivered, and ends its attempt.

use anyhow::{Context, Result};
use serde_json::{Value, json};

use crate::age::clock::{DAY, HOUR, MARGIN, Moment, parsed};
use crate::age::lifetimes::{Kept, Span};
use crate::age::run::{Run, Stage, Task};

impl Run {
    /// Works until the tenant has no task for a worker. Returns whether it had any.
    pub(super) fn work(&mut self, tenant: usize) -> Result<bool> {
        let mut has_worked = false;
        loop {
            let lease = self.dice.size(600, 12 * HOUR);
            // A worker that has vanished returns as another process.
            let claim = json!({ "count": 10, "leaseSeconds": lease, "instance": self.servers.requests.to_string() });
            let reply = self.servers.expect(tenant, "POST", "tasks/claim/batch", &claim)?;
            let Some(tasks) = reply.body["tasks"].as_array() else { return Ok(has_worked) };
            has_worked = true;
            for claimed in tasks {
                let number = self.identify(tenant, claimed)?;
                self.check_delivery(number, claimed, reply.at);
                let stage = self.end_attempt(number, claimed)?.unwrap_or(Stage::Leased(Span::new(reply.at, lease)));
                let task = &mut self.tasks[number];
                if !matches!(task.stage, Stage::Unknown) {
                    task.owes_call |= matches!(stage, Stage::Ended(_)) && claimed["webhook"].is_string();
                    task.stage = stage;
                }
            }
        }
    }

    /// Returns the number of a claimed task. The run of a schedule gets a new one.
    fn identify(&mut self, tenant: usize, claimed: &Value) -> Result<usize> {
        let Some(slot) = parsed(&claimed["scheduledFor"]) else {
            return Ok(
                claimed["payload"]["number"].as_u64().with_context(|| format!("unknown task {claimed}"))? as usize
            );
        };
        if let Some(schedule) = &mut self.schedules[tenant] {
            schedule.last = schedule.last.max(parsed(&claimed["createdAt"]).unwrap_or_default());
        }
        Ok(*self.slots.entry(format!("{tenant} {} {slot}", claimed["scheduleId"])).or_insert_with(|| {
            let stage = Stage::Delayed { between: [slot; 2], by: "runAt" };
            self.tasks.push(Task { tenant, stage, is_in_batch: claimed["batchId"].is_string(), ..Task::default() });
            self.tasks.len() - 1
        }))
    }

    fn check_delivery(&mut self, number: usize, claimed: &Value, [before, after]: [Moment; 2]) {
        let (task, attempts) = (&self.tasks[number], claimed["attempts"].as_u64().unwrap_or_default());
        let has_not_run = |other: usize| self.tasks[other].attempts == 0;
        let broken = match task.stage {
            Stage::Unknown => return,
            Stage::Ended(_) | Stage::Over => Some("a task has one result"),
            Stage::Delayed { between: [time, _], .. } if after.wall + MARGIN < time => Some("no task is early"),
            Stage::Leased(lease) if lease.holds(after) => Some("a lease lasts as long as granted"),
            _ if !task.id.is_empty() && claimed["id"] != task.id => Some("a task is created once"),
            _ if claimed["tenantId"] != format!("tenant-{}", task.tenant) => Some("tenants are isolated"),
            _ if task.expires.is_some_and(|[_, time]| time + MARGIN < before.wall) => Some("no expired task runs"),
            _ if task.after.is_some_and(has_not_run) => Some("a task starts after its dependencies"),
            _ if attempts <= task.attempts || Some(attempts) > claimed["maxAttempts"].as_u64() => {
                Some("attempts count")
            }
            _ => None,
        };
        broken.into_iter().for_each(|promise| self.report_task(promise, 0, number));
        let task = &mut self.tasks[number];
        (task.id, task.attempts) = (claimed["id"].as_str().unwrap_or_default().to_owned(), attempts);
        task.may_die = claimed["maxAttempts"] == attempts;
    }

    /// Returns the next stage of a claimed task. `None`: its worker vanishes.
    fn end_attempt(&mut self, number: usize, claimed: &Value) -> Result<Option<Stage>> {
        let (verb, outcome, mut report) = match if self.is_ending { 0 } else { self.dice.0.below(40) } {
            0..16 => ("result", 0, json!({ "status": "COMPLETED", "result": { "number": number } })),
            16..25 => ("result", 1, json!({ "status": "FAILED", "error": "invalid" })),
            25..39 => ("nack", 2, json!({ "delaySeconds": self.dice.one_in(2, |dice| dice.size(1, 30 * DAY)) })),
            _ => return Ok(None),
        };
        report["leaseToken"] = claimed["leaseToken"].clone();
        let (task, id) = (&self.tasks[number], claimed["id"].as_str().unwrap_or_default());
        let reply = self.servers.expect(task.tenant, "POST", &format!("tasks/{id}/{verb}"), &report)?;
        let delay = reply.body["delayMs"].as_u64().unwrap_or_default() / 1_000;
        Ok(Some(if reply.is_repeat {
            Stage::Unknown
        } else if reply.body["status"] == "requeued" {
            Stage::Delayed { between: reply.at.map(|at| at.wall + delay), by: "delay" }
        } else {
            let times = [self.policies[task.tenant][task.queue], self.settings];
            Stage::Ended(Kept::new(reply.at, outcome, times, task.key.as_ref().map(|(_, span)| *span)))
        }))
    }
}
