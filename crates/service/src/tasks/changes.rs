//! Cancels, edits and redrives a task.

use std::ops::RangeInclusive;
use std::sync::Arc;

use api::json::{Int, Seconds};
use api::v1::{CancelBody, EditBody, RedriveBody, SavedStateChoice};
use api::{ApiResult, Code, Problem};
use base::Position;
use cluster::Freshness;
use queue::admission::{Demand, Pressure};
use queue::batches::RedriveBar;
use queue::idempotency::without_space;
use queue::op::{Amend, Edit, Redrive};
use queue::options::TaskMetadata;
use queue::policy::ATTEMPTS_MAX;
use queue::{Payload, Rejection, State, TaskId, TaskView, record};

use crate::admission::Refusal;
use crate::batches::bars::redrive_bars;
use crate::batches::edits::keep_payload;
use crate::caller::Caller;
use crate::checks::{self, RequestedTime};
use crate::error::{LegacyErrorText, after_effect, outdated, task_not_found};
use crate::operations::{self, Cancellation};
use crate::tasks::service::Tasks;
use crate::warnings::Warnings;
use crate::wire::has_ended;
use crate::writing::refusal;
use crate::{find, queries};

/// How many times to read the record of an ended task and try to replace it, if it changes in between.
const RECORD_TRIES: u32 = 3;

const STEPS_CLEARED: &str =
    "the saved steps were cleared and will run again, because the payload has changed and savedState is not keep";
const DETACHED: &str = "the task runs, but its batch does not count it, because the batch is cancelled or has \
                        continued without it; to stop it, cancel the task, or the batch again";
const CHILDREN_DISCARDED: &str = "any children that the task has added are discarded before it runs again, because \
                                  the payload has changed and savedState is not keep";
const CHILDREN_KEPT: &str = "the task is a callback or has started before version 0.5, so its batch ignores the new \
                             payload: a later callback has the former one, and earlier children still count";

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
        let reason = self.shards.admission().kept_reason(caller.tenant(), reason);
        let cancel = operations::cancel(caller.tenant(), id.key, &reason, body.force.unwrap_or(false));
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

    /// Returns a failed, dead or cancelled task to its queue. With `version`, only if it has that one.
    pub async fn redrive(
        &self,
        caller: Caller<'_>,
        id: &str,
        body: &RedriveBody<'_>,
        version: Option<u64>,
    ) -> ApiResult<(Position, Arc<TaskView>)> {
        let limits = &self.settings.limits;
        let keep_attempts = keeps_attempts(body.attempts.as_deref())?;
        let clears = clears_saved(body.saved_state.as_deref())?;
        let delay = checks::delay(body.delay, limits)?;
        let payload = body.payload.map(|payload| checks::payload(payload.get(), limits)).transpose()?;
        let id = self.shards.task_id(id, LegacyErrorText::Tasks)?;
        let priority = body.priority.map(|Int(priority)| checks::nearest_priority(priority, caller.warnings));
        let force = body.force.unwrap_or(false);
        for _ in 0..RECORD_TRIES {
            let (_, mut task) = self.current(caller, id).await?;
            check_version(&task, version)?;
            if !has_ended(task.state) {
                return Err(refusal(&Rejection::NotEnded));
            }
            if task.state == State::Completed {
                return Err(already_finished("the task is completed; a completed task cannot be redriven"));
            }
            self.shards.check_running()?;
            self.admit_payload(&task, payload).await?;
            let bar = self.check_batch(&task, force).await?;
            if bar.is_some() {
                TaskMetadata::detach(&mut Arc::make_mut(&mut task).options);
            }
            let saved = SavedChange::of(&task, payload, clears);
            let redrive = Redrive {
                tenant: caller.tenant(),
                task: id.key,
                ended_at: task.ended_at.unwrap_or_default(),
                record: &changed_record(&task, payload, None, saved),
                keep_attempts,
                delay,
                priority,
            };
            let op = if force { operations::redrive(redrive) } else { operations::readmit(redrive) };
            match self.shards.submit(id.shard, &op).await? {
                (position, Ok(task)) => {
                    saved.warn(caller.warnings);
                    match bar {
                        Some(_) => caller.warnings.add("force", DETACHED),
                        None => keep_payload(&self.shards, &task, payload, caller.warnings).await,
                    }
                    return Ok((position, task));
                }
                (_, Err(Rejection::KeyConflict { first })) => return Err(key_taken(first)),
                (_, Err(Rejection::RecordChanged | Rejection::NotLive)) => {}
                (_, Err(rejection)) => return Err(refusal(&rejection)),
            }
        }
        Err(refusal(&Rejection::RecordChanged))
    }

    /// Refuses a task whose batch does not allow its redrive. With `force`, returns the reason instead.
    async fn check_batch(&self, task: &TaskView, force: bool) -> ApiResult<Option<RedriveBar>> {
        match redrive_bars(&self.shards, std::slice::from_ref(task)).await?.remove(&task.id) {
            Some(bar) if force => Ok(Some(bar)),
            Some(bar) => Err(Box::new(Problem::new(Code::BatchSealed, bar.reason()))),
            None => Ok(None),
        }
    }

    /// Edits a task that is not leased, or a dead task before its redrive. With `version`, only if it has that one.
    pub async fn edit(
        &self,
        caller: Caller<'_>,
        id: &str,
        body: &EditBody<'_>,
        version: Option<u64>,
    ) -> ApiResult<(Position, Arc<TaskView>)> {
        let id = self.shards.task_id(id, LegacyErrorText::Tasks)?;
        let edit = Edit { version, ..self.check_edit(caller, id, body)? };
        let clears = clears_saved(body.saved_state.as_deref())?;
        if edit.webhook.is_some_and(|url| !url.is_empty()) {
            self.webhooks.prepare(id.shard).await;
        }
        self.shards.check_running()?;
        // The shard cannot compare payloads: the former one may be only in the checkpoint.
        let saved = match (clears, edit.payload) {
            (None | Some(true), Some(_)) => SavedChange::of(&self.current(caller, id).await?.1, edit.payload, clears),
            _ => SavedChange { clears: clears == Some(true), is_unasked: false, of_children: None },
        };
        let op = if saved.clears { operations::rewrite(edit.clone()) } else { operations::edit(edit.clone()) };
        match self.shards.submit(id.shard, &op).await? {
            (position, Ok(task)) => {
                saved.warn(caller.warnings);
                keep_payload(&self.shards, &task, edit.payload, caller.warnings).await;
                if let Some(requested) = edit.max_attempts {
                    let rule = "a waiting task has at least one more attempt";
                    caller.warnings.changed("maxAttempts", requested, task.max_attempts, rule);
                }
                Ok((position, self.with_payload(position, task, "the task was edited").await?))
            }
            (_, Err(Rejection::NotLive)) => self.amend(caller, id, &edit, clears).await,
            (_, Err(Rejection::RecordChanged)) => Err(outdated("the task has changed")),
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
            version: None,
        })
    }

    /// Changes the record of a dead task. The changes take effect when the task is redriven.
    async fn amend(
        &self,
        caller: Caller<'_>,
        id: TaskId,
        edit: &Edit<'_>,
        clears: Option<bool>,
    ) -> ApiResult<(Position, Arc<TaskView>)> {
        for _ in 0..RECORD_TRIES {
            let (_, task) = self.current(caller, id).await?;
            check_version(&task, edit.version)?;
            if task.state != State::Dead {
                return Err(already_finished(
                    "the task has ended and cannot be edited; redrive it, with another payload if necessary",
                ));
            }
            if edit.priority.is_some() || edit.schedule.is_some() || edit.webhook.is_some() {
                return Err(already_finished(
                    "only payload, savedState and maxAttempts of a dead task can be edited; a redrive sets priority \
                     and delay",
                ));
            }
            self.admit_payload(&task, edit.payload).await?;
            let saved = SavedChange::of(&task, edit.payload, clears);
            let record = &changed_record(&task, edit.payload, edit.max_attempts, saved);
            let amend =
                Amend { tenant: edit.tenant, task: id.key, ended_at: task.ended_at.unwrap_or_default(), record };
            match self.shards.submit(id.shard, &operations::amend(amend)).await? {
                (position, Ok(task)) => {
                    saved.warn(caller.warnings);
                    keep_payload(&self.shards, &task, edit.payload, caller.warnings).await;
                    return Ok((position, task));
                }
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
        let of_node = admission.scarcity().map(|scarcity| scarcity.on(&task.tenant)).unwrap_or_default();
        let pressure = Pressure { quota: stored.reached_quota(), ..of_node };
        Refusal::under(&pressure, Demand::GrowsPayload)
            .map_or(Ok(()), |refusal| Err(admission.problem(&task.tenant, refusal)))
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

fn check_version(task: &TaskView, version: Option<u64>) -> ApiResult<()> {
    if version.is_none_or(|version| version == task.version()) { Ok(()) } else { Err(outdated("the task has changed")) }
}

/// Reads the field `attempts` of a redrive.
pub(crate) fn keeps_attempts(attempts: Option<&str>) -> ApiResult<bool> {
    match attempts {
        None | Some("" | "reset") => Ok(false),
        Some("keep") => Ok(true),
        Some(_) => Err(Box::new(Problem::new(Code::InvalidField, "attempts must be reset or keep").field("attempts"))),
    }
}

/// Reads the field `savedState` of an edit or a redrive.
pub(crate) fn clears_saved(choice: Option<&str>) -> ApiResult<Option<bool>> {
    let Some(name) = choice else { return Ok(None) };
    match SavedStateChoice::from_name(name) {
        Some(choice) => Ok(Some(choice == SavedStateChoice::Clear)),
        None => Err(Box::new(Problem::new(Code::InvalidField, "savedState must be keep or clear").field("savedState"))),
    }
}

/// What a request does with the saved state of its task.
#[derive(Clone, Copy)]
struct SavedChange {
    clears: bool,
    /// The task has values of another payload, and the request has not said what becomes of them.
    is_unasked: bool,
    /// The warning about the children that it may have added.
    of_children: Option<&'static str>,
}

impl SavedChange {
    /// Unless the request has `asked` to keep or clear it, a changed payload clears the state.
    fn of(task: &TaskView, payload: Option<&[u8]>, asked: Option<bool>) -> SavedChange {
        let is_same =
            |new: &[u8]| matches!(&task.payload, Payload::Resident(old) if without_space(old) == without_space(new));
        let is_new = !payload.is_none_or(is_same);
        let clears = asked.unwrap_or(is_new);
        let has_values = task.options.as_ref().is_some_and(|options| !options.saved.is_empty());
        let part = task.options.as_ref().and_then(|options| options.batch.as_ref());
        let of_children = match part.filter(|_| clears && payload.is_some()) {
            Some(part) if part.waits_for_room => (asked.is_none() && task.attempts > 0).then_some(CHILDREN_DISCARDED),
            Some(_) => Some(CHILDREN_KEPT),
            None => None,
        };
        SavedChange { clears, is_unasked: is_new && has_values && asked.is_none(), of_children }
    }

    fn warn(self, warnings: &Warnings) {
        if self.is_unasked {
            warnings.add("savedState", STEPS_CLEARED);
        }
        if let Some(detail) = self.of_children {
            warnings.add("payload", detail);
        }
    }
}

fn key_taken(holder: TaskId) -> Box<Problem> {
    let detail = format!("task {holder} holds the unique key of this task; wait until it has ended, or cancel it");
    Box::new(Problem { detail, ..*refusal(&Rejection::KeyConflict { first: holder }) })
}

/// Returns the record of an ended task, with the given fields replaced.
fn changed_record(task: &TaskView, payload: Option<&[u8]>, max_attempts: Option<u32>, saved: SavedChange) -> Vec<u8> {
    let mut task = task.clone();
    if let Some(payload) = payload {
        task.payload = Payload::Resident(payload.into());
    }
    task.max_attempts = max_attempts.unwrap_or(task.max_attempts);
    if saved.clears {
        TaskMetadata::forget_saved(&mut task.options);
        if let Some(options) = task.options.as_mut().filter(|_| payload.is_some()) {
            Arc::make_mut(options).disown_children();
        }
    }
    record::encoded(&task)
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
