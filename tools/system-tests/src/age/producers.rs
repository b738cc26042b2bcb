//! Creates tasks, batches, schedules and values.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::age::clock::{DAY, YEAR, formatted};
use crate::age::draw::DELAY_MAX;
use crate::age::lifetimes::Span;
use crate::age::run::{QUEUES, Run, Schedule, Stage, TENANTS, Task};

impl Run {
    /// Creates a task in each queue, and sometimes something else.
    pub(super) fn produce(&mut self) -> Result<()> {
        for tenant in 0..TENANTS {
            (0..QUEUES.len()).try_for_each(|queue| self.create(tenant, queue))?;
            match self.dice.0.below(60) {
                0 => self.set_schedule(tenant)?,
                1..5 => self.create_batch(tenant)?,
                5..12 => self.put_value(tenant)?,
                _ => {}
            }
        }
        self.some_task().map_or(Ok(()), |number| self.reuse_key(number))
    }

    /// Records a task, and returns its number and the request for it.
    fn plan(&mut self, task: Task) -> (usize, Value) {
        let (number, mut request) = (self.tasks.len(), self.dice.options());
        request["command"] = json!(QUEUES[task.queue]);
        request["payload"] = json!({ "number": number, "text": "x".repeat(self.dice.size(1, 5_000) as usize) });
        request["webhook"] = json!(self.dice.one_in(8, |_| &self.receiver.url));
        self.tasks.push(task);
        (number, request)
    }

    fn create(&mut self, tenant: usize, queue: usize) -> Result<()> {
        let (number, mut request) = self.plan(Task { tenant, queue, ..Task::default() });
        let (dice, now) = (&mut self.dice, self.servers.clock.now().wall);
        let delay = dice.one_in(3, |dice| dice.size(1, DELAY_MAX));
        let run_at = delay.and_then(|delay| dice.one_in(2, |_| now + delay));
        let expiry = dice.one_in(5, |dice| delay.unwrap_or(0) + dice.size(60, DAY));
        let expires_at = expiry.and_then(|expiry| dice.one_in(2, |_| now + expiry));
        request["runAt"] = json!(run_at.map(formatted).transpose()?);
        request["delaySeconds"] = json!(delay.filter(|_| run_at.is_none()));
        request["expiresAt"] = json!(expires_at.map(formatted).transpose()?);
        request["expiresInSeconds"] = json!(expiry.filter(|_| expires_at.is_none()));
        request["orderingKey"] = json!(dice.one_in(8, |_| format!("order-{}", number / 200)));
        request["fairnessKey"] = json!(dice.one_in(8, |dice| format!("customer-{}", dice.size(1, 1_000))));
        if !dice.0.one_in(3) {
            request["idempotencyKey"] = json!(format!("key-{number}"));
            request["idempotencyMode"] = json!(dice.one_in(8, |dice| dice.pick(&["untilEnded", "replace"])));
        }
        let reply = self.servers.send(tenant, "POST", "tasks", &request)?;
        if reply.status != 202 || reply.is_repeat {
            self.tasks[number].stage = Stage::Unknown;
            if !reply.is_repeat {
                self.report("a valid task is accepted", 0, &reply.body.to_string());
            }
            return Ok(());
        }
        let (task, after) = (&mut self.tasks[number], |seconds| [now + seconds, reply.at[1].wall + seconds]);
        task.id = reply.body["id"].as_str().unwrap_or_default().to_owned();
        task.expires = expiry.map(after);
        if let Some(delay) = delay {
            task.stage = Stage::Delayed { between: after(delay), by: if run_at.is_some() { "runAt" } else { "delay" } };
        }
        let key = request["idempotencyKey"].as_str().filter(|_| request["idempotencyMode"].is_null());
        task.key = key.map(|key| (key.to_owned(), Span::of_key(reply.at, self.policies[tenant][queue], self.settings)));
        Ok(())
    }

    /// Sends another task with the key of an earlier one.
    pub(super) fn reuse_key(&mut self, earlier: usize) -> Result<()> {
        let Task { tenant, queue, id, key: Some((key, span)), .. } = self.tasks[earlier].clone() else { return Ok(()) };
        let (number, mut request) = self.plan(Task { tenant, queue, stage: Stage::Over, ..Task::default() });
        request["idempotencyKey"] = json!(key);
        let reply = self.servers.send(tenant, "POST", "tasks", &request)?;
        let is_bound = [409, 422].contains(&reply.status) || reply.body["id"] == id;
        ensure!(is_bound || reply.status == 202, "the creation with the key {key} returned {}", reply.body);
        if is_bound && span.is_over(reply.at[0]) {
            self.report_task("a key ends with its window", 0, earlier);
        } else if !is_bound {
            if span.holds(reply.at[1]) {
                self.report_task("a key creates one task", 0, earlier);
            }
            self.tasks[earlier].key = None;
            self.tasks[number] = Task {
                id: reply.body["id"].as_str().unwrap_or_default().to_owned(),
                key: Some((key, Span::of_key(reply.at, self.policies[tenant][queue], self.settings))),
                stage: Stage::Waiting,
                ..self.tasks[number].clone()
            };
        }
        Ok(())
    }

    /// Creates a chain of two tasks and a callback task, in three queues.
    fn create_batch(&mut self, tenant: usize) -> Result<()> {
        let (start, mut after) = (self.tasks.len(), None);
        let [mut first, mut second, callback] = [0, 1, 2].map(|queue| {
            let (number, request) = self.plan(Task { tenant, queue, after, is_in_batch: true, ..Task::default() });
            after = Some(number);
            request
        });
        (first["name"], second["dependsOn"]) = (json!("first"), json!([{ "name": "first", "ifFailed": "run" }]));
        let request = json!({ "tasks": [first, second], "callbacks": { "ended": callback } });
        if self.servers.expect(tenant, "POST", "batches", &request)?.is_repeat {
            self.tasks[start..].iter_mut().for_each(|task| task.stage = Stage::Unknown);
        }
        Ok(())
    }

    fn set_schedule(&mut self, tenant: usize) -> Result<()> {
        self.delete_schedule(tenant)?;
        let (number, interval, mut task) = (self.tasks.len(), self.dice.size(1, YEAR), self.dice.options());
        task["payload"] = json!({});
        let request = json!({ "intervalSeconds": interval, "task": task, "batch": self.dice.0.one_in(4) });
        let reply = self.servers.expect(tenant, "PUT", &format!("schedules/{}/s{number}", QUEUES[0]), &request)?;
        self.schedules[tenant] = Some(Schedule { number, interval, last: reply.at[1].wall });
        Ok(())
    }

    pub(super) fn delete_schedule(&mut self, tenant: usize) -> Result<()> {
        let Some(Schedule { number, .. }) = self.schedules[tenant].take() else { return Ok(()) };
        self.servers.expect(tenant, "DELETE", &format!("schedules/{}/s{number}", QUEUES[0]), &Value::Null).map(drop)
    }

    fn put_value(&mut self, tenant: usize) -> Result<()> {
        let (key, length) = (self.dice.size(1, 1_000), self.dice.size(1, DELAY_MAX));
        let request = json!({ "key": key.to_string(), "value": key, "ttlSeconds": length });
        let reply = self.servers.expect(tenant, "POST", "values/put", &request)?;
        self.values.insert((tenant, key), Span::new(reply.at, length));
        Ok(())
    }
}
