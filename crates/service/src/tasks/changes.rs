//! Cancels, edits and redrives a task.

use std::ops::RangeInclusive;
use std::sync::Arc;

use api::json::{Int, Seconds};
use api::v1::{CancelBody, EditBody, RedriveBody};
use api::{ApiResult, Code, Problem};
use base::Position;
use base::rows::RowWriter;
use cluster::Freshness;
use queue::admission::{Demand, Pressure};
use queue::op::{Amend, Edit, Redrive};
use queue::policy::ATTEMPTS_MAX;
use queue::{Payload, Rejection, State, TaskId, TaskView, record};

use crate::admission::Refusal;
use crate::caller::Caller;
use crate::checks::{self, RequestedTime};
use crate::error::{LegacyErrorText, after_effect, task_not_found};
use crate::operations::{self, Cancellation};
use crate::tasks::service::Tasks;
use crate::wire::has_ended;
use crate::writing::refusal;
use crate::{find, queries};

/// How many times to read the record of an ended task and try to replace it, if it changes in between.
const RECORD_TRIES: u32 = 3;

impl Tasks {
    /// Cancels a task, or asks its worker to stop. Repeating a cancellation succeeds.
    pub async fn cancel(
        &self,
        caller: Caller<'_>,
        id: &str,
        body: &CancelBody<'_>,
    ) -> ApiResult<(Position, Cancellation)> {
        let id = self.shards.task_id(id, LegacyErrorText::Tasks)?;
        let reason = body.reason.as_deref().unwrap_or("");
        checks::error_length("reason", reason, self.settings.policy.error_bytes_max, caller.warnings);
        self.shards.check_running()?;
        let cancel = operations::cancel(caller.tenant(), id.key, reason, body.force.unwrap_or(false));
        let (position, outcome) = self.shards.submit(id.shard, &cancel).await?;
        let whole = |task| self.with_payload(position, task, "the task was cancelled, or its worker was asked to stop");
        match outcome {
            Ok(Cancellation::Cancelled(task)) => Ok((position, Cancellation::Cancelled(whole(task).await?))),
            Ok(Cancellation::Requested(task)) => Ok((position, Cancellation::Requested(whole(task).await?))),
            Err(Rejection::NotLive) => match self.current(caller, id).await? {
                (position, task) if task.state == State::Cancelled => Ok((position, Cancellation::Cancelled(task))),
                _ => Err(already_finished("the task has ended; read its result")),
            },
            Err(rejection) => Err(refusal(&rejection)),
        }
    }

    /// Returns a failed, dead or cancelled task to its queue.
    pub async fn redrive(
        &self,
        caller: Caller<'_>,
        id: &str,
        body: &RedriveBody<'_>,
    ) -> ApiResult<(Position, Arc<TaskView>)> {
        let limits = &self.settings.limits;
        let keep_attempts = keeps_attempts(body.attempts.as_deref())?;
        let delay = checks::delay(body.delay, limits)?;
        let payload = body.payload.map(|payload| checks::payload(payload.get(), limits)).transpose()?;
        let id = self.shards.task_id(id, LegacyErrorText::Tasks)?;
        let priority = body.priority.map(|Int(priority)| checks::nearest_priority(priority, caller.warnings));
        for _ in 0..RECORD_TRIES {
            let (_, task) = self.current(caller, id).await?;
            if !has_ended(task.state) {
                return Err(refusal(&Rejection::NotEnded));
            }
            if task.state == State::Completed {
                return Err(already_finished("the task is completed; a completed task cannot be redriven"));
            }
            self.shards.check_running()?;
            self.admit_payload(&task, payload).await?;
            let redrive = Redrive {
                tenant: caller.tenant(),
                task: id.key,
                ended_at: task.ended_at.unwrap_or_default(),
                record: &changed_record(&task, payload, None),
                keep_attempts,
                delay,
                priority,
            };
            match self.shards.submit(id.shard, &operations::redrive(redrive)).await? {
                (position, Ok(task)) => return Ok((position, task)),
                (_, Err(Rejection::RecordChanged | Rejection::NotLive)) => {}
                (_, Err(rejection)) => return Err(refusal(&rejection)),
            }
        }
        Err(refusal(&Rejection::RecordChanged))
    }

    /// Edits a task that is not leased, or a dead task before its redrive.
    pub async fn edit(
        &self,
        caller: Caller<'_>,
        id: &str,
        body: &EditBody<'_>,
    ) -> ApiResult<(Position, Arc<TaskView>)> {
        let id = self.shards.task_id(id, LegacyErrorText::Tasks)?;
        let edit = self.check_edit(caller, id, body)?;
        if edit.webhook.is_some_and(|url| !url.is_empty()) {
            self.webhooks.prepare(id.shard).await;
        }
        self.shards.check_running()?;
        match self.shards.submit(id.shard, &operations::edit(edit.clone())).await? {
            (position, Ok(task)) => {
                if let Some(requested) = edit.max_attempts {
                    let rule = "a waiting task has at least one more attempt";
                    caller.warnings.changed("maxAttempts", requested, task.max_attempts, rule);
                }
                Ok((position, self.with_payload(position, task, "the task was edited").await?))
            }
            (_, Err(Rejection::NotLive)) => self.amend(caller, id, &edit).await,
            (_, Err(rejection)) => Err(refusal(&rejection)),
        }
    }

    fn check_edit<'a>(&self, caller: Caller<'a>, id: TaskId, body: &'a EditBody<'_>) -> ApiResult<Edit<'a>> {
        let limits = &self.settings.limits;
        let priority = in_range("priority", body.priority, 0..=9)?;
        let max_attempts = in_range("maxAttempts", body.max_attempts, 1..=ATTEMPTS_MAX.into())?;
        let payload = body.payload.map(|payload| checks::payload(payload.get(), limits)).transpose()?;
        let run_at = RequestedTime::of_field(body.run_at.as_deref());
        let ready_at = || checks::ready_at(run_at, body.delay.unwrap_or(Seconds(0)), limits, self.shards.now());
        let schedule = (run_at.is_some() || body.delay.is_some()).then(ready_at).transpose()?;
        if let Some(schedule) = schedule {
            checks::warn_of_both_times(schedule, body.delay, caller.warnings);
        }
        let webhook = body.webhook.as_deref();
        self.webhooks.check(webhook.unwrap_or_default())?;
        Ok(Edit {
            tenant: caller.tenant(),
            task: id.key,
            priority: priority.map(|priority| priority as u8),
            schedule,
            payload,
            max_attempts: max_attempts.map(|attempts| attempts as u32),
            webhook,
        })
    }

    /// Changes the record of a dead task. The changes take effect when the task is redriven.
    async fn amend(&self, caller: Caller<'_>, id: TaskId, edit: &Edit<'_>) -> ApiResult<(Position, Arc<TaskView>)> {
        for _ in 0..RECORD_TRIES {
            let (_, task) = self.current(caller, id).await?;
            if task.state != State::Dead {
                return Err(already_finished(
                    "the task has ended and cannot be edited; redrive it, with another payload if necessary",
                ));
            }
            if edit.priority.is_some() || edit.schedule.is_some() || edit.webhook.is_some() {
                return Err(already_finished(
                    "only payload and maxAttempts of a dead task can be edited; a redrive sets priority and delay",
                ));
            }
            self.admit_payload(&task, edit.payload).await?;
            let record = &changed_record(&task, edit.payload, edit.max_attempts);
            let amend =
                Amend { tenant: edit.tenant, task: id.key, ended_at: task.ended_at.unwrap_or_default(), record };
            match self.shards.submit(id.shard, &operations::amend(amend)).await? {
                (position, Ok(task)) => return Ok((position, task)),
                (_, Err(Rejection::RecordChanged | Rejection::NotLive | Rejection::NotEnded)) => {}
                (_, Err(rejection)) => return Err(refusal(&rejection)),
            }
        }
        Err(refusal(&Rejection::RecordChanged))
    }

    /// Checks that there is room for the new payload of an ended task. The shard cannot: it lacks the former one.
    async fn admit_payload(&self, task: &TaskView, payload: Option<&[u8]>) -> ApiResult<()> {
        if payload.unwrap_or_default().len() <= task.payload.len() {
            return Ok(());
        }
        let (question, admission) = (queries::storage(task.tenant.clone()), self.shards.admission());
        let (_, stored) = self.shards.read(task.id.shard, question, Freshness::Linearizable).await?;
        let pressure = Pressure { reached_quota: stored.reached_quota(), ..admission.pressure().unwrap_or_default() };
        Refusal::under(&pressure, Demand::GrowsPayload).map_or(Ok(()), |refusal| Err(admission.problem(refusal)))
    }

    async fn current(&self, caller: Caller<'_>, id: TaskId) -> ApiResult<(Position, Arc<TaskView>)> {
        let (position, task) = find::task(&self.shards, caller.tenant(), id, Freshness::Linearizable).await?;
        Ok((position, task.ok_or_else(|| task_not_found(LegacyErrorText::Tasks))?))
    }

    /// Loads the payload of a task that a request has changed, as `effect` describes.
    async fn with_payload(&self, position: Position, task: Arc<TaskView>, effect: &str) -> ApiResult<Arc<TaskView>> {
        find::with_payload_at(&self.shards, position, task).await.map_err(|why| after_effect(effect, &why))
    }
}

/// Reads the field `attempts` of a redrive.
pub(crate) fn keeps_attempts(attempts: Option<&str>) -> ApiResult<bool> {
    match attempts {
        None | Some("" | "reset") => Ok(false),
        Some("keep") => Ok(true),
        Some(_) => Err(Box::new(Problem::new(Code::InvalidField, "attempts must be reset or keep").field("attempts"))),
    }
}

/// Returns the record of an ended task, with the given fields replaced.
fn changed_record(task: &TaskView, payload: Option<&[u8]>, max_attempts: Option<u32>) -> Vec<u8> {
    let mut task = task.clone();
    if let Some(payload) = payload {
        task.payload = Payload::Resident(payload.into());
    }
    task.max_attempts = max_attempts.unwrap_or(task.max_attempts);
    let mut row = Vec::new();
    record::encode(&task, &mut RowWriter::new(&mut row));
    row
}

fn in_range(field: &str, value: Option<Int>, range: RangeInclusive<i64>) -> ApiResult<Option<i64>> {
    match value {
        Some(Int(value)) if !range.contains(&value) => {
            let detail = format!("{field} must be between {} and {}, not {value}", range.start(), range.end());
            Err(Box::new(Problem::new(Code::InvalidField, detail).field(field)))
        }
        value => Ok(value.map(|Int(value)| value)),
    }
}

fn already_finished(detail: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::AlreadyFinished, detail))
}
