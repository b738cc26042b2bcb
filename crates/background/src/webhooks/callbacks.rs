//! Delivers one callback: reads the ended task, posts it, and records the outcome in the log.

use std::sync::Arc;
use std::time::Duration;

use api::Code;
use api::json::Writer;
use auth::rate_limits::{Client, Quota, RetryAfter};
use base::rows::{Row, RowWriter};
use base::{Index, Millis, Mono, ShardId};
use bytes::Bytes;
use cluster::Freshness;
use observe::duties::CallKind;
use queue::checkpoint::{COMPLETED, DEAD, FAILED, PAYLOADS};
use queue::webhooks::{Callback, CallbackEnd, CallbackId, CallbackOp, CallbacksOf, ending_of};
use queue::{Payload, Rejection, TaskId, TaskView, record};
use service::operations;
use service::queries::{self, Lookup};
use service::shards::Shards;
use service::wire::{artifacts_json, has_ended, state, trace_parent, trace_state};

use crate::webhooks::backoff;
use crate::webhooks::courier::Courier;
use crate::webhooks::sender::{Message, Response, Sender, reason, trace_headers};

/// Delay before an operation or a read is repeated.
const AGAIN: Duration = Duration::from_millis(200);

/// Maximum number of repetitions. After that, the callback is sent again.
const REPEATS_MAX: usize = 50;

/// The receiver's status for a webhook that no longer exists.
const GONE: u16 = 410;

/// The next step for a callback.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// It has ended.
    Over,
    /// This node seems not to lead the shard. If it does, it must read the shard's callbacks again.
    Deposed,
    /// It has had this number of tries. Try again at this time of the node's clock.
    At { due: Mono, tries: u32 },
    /// Try again after this time.
    After(Duration),
}

/// A callback that this node has to deliver. It outlives the callback's row, so that a loss can be reported.
#[derive(Clone, Debug)]
pub(super) struct PendingCallback {
    pub(super) id: CallbackId,
    pub(super) task: TaskId,
    /// The number of tries after which this one was planned.
    pub(super) tries: u32,
    tenant: Arc<str>,
    command: Arc<str>,
}

impl PendingCallback {
    pub(super) fn of(callback: &Callback) -> PendingCallback {
        let Callback { task, tries, tenant, command, .. } = callback;
        PendingCallback {
            id: callback.id(),
            task: *task,
            tries: *tries,
            tenant: tenant.clone(),
            command: command.clone(),
        }
    }
}

/// Tries to deliver a callback once. Also returns whether the receiver has answered, if it was called.
pub(super) async fn deliver(
    courier: Arc<Courier>,
    sender: Arc<Sender>,
    pending: PendingCallback,
) -> (Next, Option<bool>) {
    let (callback, view) = match prepare(&courier, &pending).await {
        Ok(prepared) => prepared,
        Err(next) => return (next, None),
    };
    let Ok(generated) = courier.webhooks.generated_secret(&courier.shards, &callback.tenant).await else {
        return (Next::After(AGAIN), None);
    };
    let options = view.options.as_deref();
    let message = Message {
        id: format!("res-{}-{}", callback.task, callback.ending),
        tenant: callback.tenant.clone(),
        generated,
        body: body(&view),
        headers: trace_headers(trace_parent(options), trace_state(options)),
        clock_ahead: courier.shards.node().clock_ahead(),
    };
    let sent = sender.post(&callback.url, &message).await;
    let has_answered = sent.is_ok();
    (record_try(&courier, &callback, sent).await, Some(has_answered))
}

/// Reads a callback and its result. The error is the next step of one that cannot be sent now.
async fn prepare(courier: &Courier, pending: &PendingCallback) -> Result<(Callback, TaskView), Next> {
    let (node, shard) = (courier.shards.node(), pending.task.shard);
    if node.leader(shard) != node.id() {
        return Err(Next::Deposed);
    }
    let callback = match find(&courier.shards, shard, pending.id).await {
        Ok(Some((callback, _))) if callback.has_failed => return Err(Next::Over),
        // The plan is older than the last try, for example because it comes from a replayed entry.
        Ok(Some((Callback { tries, .. }, wait))) if tries > pending.tries => {
            return Err(Next::At { due: courier.shards.monotonic() + wait, tries });
        }
        Ok(Some((callback, _))) => callback,
        Ok(None) => return Err(vanished(courier, pending).await),
        Err(Unreadable) => return Err(Next::After(AGAIN)),
    };
    let token = courier.rate_limits.take(Quota::TaskResult, || Client::of(&callback.url));
    token.map_err(|RetryAfter(wait)| Next::After(wait))?;
    let view = result_of(courier, &callback).await?;
    Ok((callback, view))
}

/// Reads the task as it ended. The error is the next step. A callback fails if its result no longer exists.
pub(super) async fn result_of(courier: &Courier, callback: &Callback) -> Result<TaskView, Next> {
    if let Some(view) = callback.recorded() {
        return Ok(view);
    }
    match same_end(&courier.shards, callback).await {
        Ok(Some(view)) => Ok(view),
        // The task was redriven or deleted since. Usually the callback has changed too.
        Ok(None) if has_task(&courier.shards, callback).await => Err(Next::After(AGAIN)),
        Ok(None) => Err(end(courier, callback, false, "the task was deleted or redriven").await),
        Err(Unreadable) => Err(Next::After(AGAIN)),
    }
}

/// Reads the task of a callback. `None`: it was deleted or redriven.
async fn same_end(shards: &Shards, callback: &Callback) -> Result<Option<TaskView>, Unreadable> {
    Ok(ended_task(shards, &callback.tenant, callback.task).await?.filter(|view| ending_of(view) == callback.ending))
}

async fn record_try(courier: &Courier, callback: &Callback, sent: Result<Response, String>) -> Next {
    let settings = courier.webhooks.settings();
    let (response, tries) = (sent.as_ref().ok().copied(), callback.tries + 1);
    let (status, reason) = (response.map(|response| response.status), reason(sent));
    let is_delivered = matches!(status, Some(200..300));
    if is_delivered || status == Some(GONE) || tries >= settings.tries_max {
        return end(courier, callback, is_delivered, &reason).await;
    }
    let asked = response.and_then(|response| response.retry_after);
    let delay = backoff::delay(&settings, tries, asked, getrandom::u64().unwrap_or_default());
    let retry = CallbackOp::Retry { id: callback.id(), tries: callback.tries, delay, error: &reason };
    let due = courier.shards.monotonic() + delay;
    match propose(&courier.shards, callback.task.shard, retry).await {
        Some(Ok(())) => Next::At { due, tries },
        Some(_) => Next::After(AGAIN),
        None => Next::Deposed,
    }
}

/// Reports a callback that was deleted with its task, by a client or by the retention of version 0.3. If the task still
/// exists, or another node leads, the callback has ended in the usual way.
async fn vanished(courier: &Courier, pending: &PendingCallback) -> Next {
    let PendingCallback { task, tenant, command, .. } = pending;
    let node = courier.shards.node();
    if node.leader(task.shard) == node.id() && matches!(ended_task(&courier.shards, tenant, *task).await, Ok(None)) {
        courier.metrics.calls.add(CallKind::TaskResult, command, false);
        let text = "the task was deleted before its callback was delivered";
        tracing::warn!(event = "webhook.dropped", %task, %command, "{text}");
    }
    Next::Over
}

/// Records the end of a callback, with an entry in the history of its task.
async fn end(courier: &Courier, callback: &Callback, is_delivered: bool, reason: &str) -> Next {
    let shards = &courier.shards;
    let (shard, id) = (callback.task.shard, callback.id());
    for _ in 0..REPEATS_MAX {
        let Ok(task) = ended_task(shards, &callback.tenant, callback.task).await else {
            tokio::time::sleep(AGAIN).await;
            continue;
        };
        let (mut record, mut ended_at) = (Vec::new(), Index(0));
        if let Some(view) = &task {
            record::encode(view, &mut RowWriter::new(&mut record));
            ended_at = view.ended_at.unwrap_or_default();
        }
        let end = CallbackEnd { id, is_delivered, reason, ended_at, record: &record };
        match propose(shards, shard, CallbackOp::End(end)).await {
            Some(Ok(())) => {
                courier.metrics.calls.add(CallKind::TaskResult, &callback.command, is_delivered);
                if !is_delivered {
                    let (task, command) = (callback.task, &callback.command);
                    tracing::warn!(event = "webhook.failed", %task, %command, reason, "a callback was not delivered");
                }
                return Next::Over;
            }
            // The task was redriven or edited since it was read.
            Some(Err(Rejection::RecordChanged)) => {}
            // Another leader has recorded the end, or the task was deleted.
            Some(_) => return Next::Over,
            None => return Next::Deposed,
        }
    }
    Next::After(AGAIN)
}

/// The state of the shard cannot be read at the moment.
struct Unreadable;

/// Reads a callback, and the time until its next try.
async fn find(shards: &Shards, shard: ShardId, id: CallbackId) -> Result<Option<(Callback, Millis)>, Unreadable> {
    let of = CallbacksOf { from: Some(id), limit: 1, ..CallbacksOf::default() };
    let (_, page) = shards.read(shard, queries::callbacks(of), Freshness::STALE).await.map_err(|_| Unreadable)?;
    let found = page.found.into_iter().next().filter(|callback| callback.id() == id);
    Ok(found.map(|callback| {
        let wait = callback.due - page.now;
        (callback, wait)
    }))
}

/// Reads the task of a callback with its payload and history. `None`: it is live again or was deleted.
async fn ended_task(shards: &Shards, tenant: &Arc<str>, id: TaskId) -> Result<Option<TaskView>, Unreadable> {
    let key = id.key.0 as i64;
    // The task can move from memory to the checkpoint between the two reads.
    for _ in 0..2 {
        let question = queries::task(tenant.clone(), id, false);
        let (_, lookup) = shards.read(id.shard, question, Freshness::STALE).await.map_err(|_| Unreadable)?;
        let dropped = match lookup {
            Lookup::Found(view) if !has_ended(view.state) => return Ok(None),
            Lookup::Found(view) => match &view.payload {
                Payload::Resident(_) => return Ok(Some(view.as_ref().clone())),
                Payload::Stored(_) => {
                    let found = shards.node().find_row(id.shard, &[PAYLOADS], key).await.map_err(|_| Unreadable)?;
                    let payload = found.and_then(|(_, row)| Some(Row(&row.bytes).reader().maybe_bytes().ok()??.into()));
                    match payload.map(Payload::Resident) {
                        Some(payload) => return Ok(Some(TaskView { payload, ..view.as_ref().clone() })),
                        None => continue,
                    }
                }
            },
            Lookup::NotInMemory { dropped } => dropped,
        };
        let found = shards.node().find_row(id.shard, &[COMPLETED, FAILED, DEAD], key).await.map_err(|_| Unreadable)?;
        if let Some((_, row)) = found.filter(|(_, row)| !dropped.contains(&row.slice)) {
            return record::decode(&row.bytes, id).map(Some).map_err(|_| Unreadable);
        }
    }
    Ok(None)
}

/// Whether a callback that has no record of its own still belongs to a task. Looks several times, because a task can be
/// on its way between memory and the checkpoint.
async fn has_task(shards: &Shards, callback: &Callback) -> bool {
    for _ in 0..5 {
        let again = find(shards, callback.task.shard, callback.id()).await;
        let is_same = matches!(&again, Ok(Some((again, _))) if again.record.is_none());
        if !is_same || !matches!(same_end(shards, callback).await, Ok(None)) {
            return true;
        }
        tokio::time::sleep(AGAIN).await;
    }
    false
}

/// Proposes an operation until its outcome is known. `None`: the shard cannot be reached.
async fn propose(shards: &Shards, shard: ShardId, op: CallbackOp<'_>) -> Option<Result<(), Rejection>> {
    for _ in 0..REPEATS_MAX {
        match shards.submit(shard, &operations::callback(op)).await {
            Ok((_, outcome)) => return Some(outcome),
            Err(problem) if matches!(problem.code, Code::Draining) => return None,
            Err(_) => tokio::time::sleep(AGAIN).await,
        }
    }
    None
}

/// The body of a callback.
fn body(view: &TaskView) -> Bytes {
    let mut out = Vec::with_capacity(256 + view.result.as_ref().map_or(0, |result| result.len()));
    let mut object = Writer::object(&mut out);
    object.text("taskId", &view.id.to_string());
    object.text("eventType", &view.command);
    object.text("status", state(view.state).status().name());
    object.raw("result", view.result.as_deref().unwrap_or(b"null"));
    object.text("error", &view.error);
    let details = view.error_details();
    for (name, text) in [("errorType", details.kind), ("errorStack", details.stack)] {
        if !text.is_empty() {
            object.text(name, text);
        }
    }
    let artifacts = view.options.as_ref().and_then(|options| artifacts_json(&options.artifacts));
    object.raw("artifacts", artifacts.as_deref().unwrap_or(b"null"));
    object.time("completedAt", view.finished_at.unwrap_or_default().0);
    object.text("state", view.state.name());
    object.number("attempts", u64::from(view.attempts));
    object.text("tenantId", &view.tenant);
    object.end();
    out.into()
}
