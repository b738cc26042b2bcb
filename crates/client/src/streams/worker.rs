//! The stream of a worker.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::{Duration, UNIX_EPOCH};

use data_encoding::BASE64;
use proto::framed;
use proto::worker::{self as wire, ServerEvent, WorkerEvent};
use serde_json::value::{RawValue, to_raw_value};

use crate::artifact::NewArtifact;
use crate::outcome::{Extended, Report, ReportAck, Settled};
use crate::request::USER_AGENT_NAME;
use crate::streams::open::{Event, Identity, NoReply, OpenStream, Service};
use crate::task::{State, Task};

/// Time limit of a request for tasks. The server answers it when a task is ready; pings show that the server is there.
const FOREVER: Duration = Duration::from_secs(30 * 24 * 3600);

/// The service for workers.
pub(crate) struct WorkerService;

/// Identifies a reply. A batch is identified by its first task.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Key {
    Tasks(u64),
    Reports(String),
    Leases(String),
}

/// The tasks of a claim. Boxed, because they are large and move several times on their way to a handler.
pub(crate) type Claimed = Vec<Box<Task>>;

pub(crate) enum Reply {
    Tasks(Claimed),
    Reports(Vec<Result<ReportAck, NoReply>>),
    /// `None` for refused extensions.
    Leases(Vec<Option<Extended>>),
}

impl Service for WorkerService {
    const PATH: &'static str = wire::STREAM;
    type Key = Key;
    type Reply = Reply;
    type Hello = ();

    fn write_hello(Identity { instance, slots }: &Identity, out: &mut Vec<u8>) {
        let features = vec!["drain", "heartbeat-batch", "ready-errors", "withdraw"];
        // The request has the token in a header, like every other one.
        let hello = wire::Hello { features, instance, slots: *slots, client: USER_AGENT_NAME, ..Default::default() };
        framed(out, |out| WorkerEvent::Hello(hello).write(out));
    }

    fn read_hello(message: &[u8]) -> Option<((), u32)> {
        match ServerEvent::read(message) {
            Ok(Some(ServerEvent::HelloAck(hello))) if hello.features.contains(&"withdraw") => {
                Some(((), hello.max_message_bytes))
            }
            _ => None,
        }
    }

    fn read(message: &[u8]) -> Event<WorkerService> {
        let (key, reply) = match ServerEvent::read(message) {
            Ok(Some(ServerEvent::TaskBatch(batch))) => {
                (Key::Tasks(batch.ready_id), Reply::Tasks(batch.tasks.iter().map(task).collect()))
            }
            Ok(Some(ServerEvent::TaskAssignment(assignment))) => {
                (Key::Tasks(assignment.ready_id), Reply::Tasks(assignment.task.iter().map(task).collect()))
            }
            Ok(Some(ServerEvent::ResultAckBatch(batch))) => {
                let Some(first) = batch.acks.first() else { return Event::Other };
                let ack = |ack: &wire::ResultAck<'_>| {
                    ack.ok
                        .then(|| ReportAck { settled: Settled::of_status(ack.outcome), delay_ms: ack.applied_delay_ms })
                        .ok_or(NoReply { maybe_done: !ack.definite })
                };
                (Key::Reports(first.task_id.into()), Reply::Reports(batch.acks.iter().map(ack).collect()))
            }
            Ok(Some(ServerEvent::HeartbeatAckBatch(batch))) => {
                let Some(first) = batch.acks.first() else { return Event::Other };
                let extended = |ack: &wire::HeartbeatAck<'_>| {
                    ack.ok.then_some(Extended { lease_ms: ack.lease_ms, cancel_requested: ack.cancel_requested })
                };
                (Key::Leases(first.task_id.into()), Reply::Leases(batch.acks.iter().map(extended).collect()))
            }
            // The client takes back one request at a time. The server serves a request that it does not list.
            Ok(Some(ServerEvent::Withdrawn(withdrawn))) => {
                return withdrawn.ready_ids.first().map_or(Event::Other, |id| Event::Refused(Key::Tasks(*id)));
            }
            Ok(Some(ServerEvent::ServerError(error))) if error.ready_id > 0 => {
                return Event::Refused(Key::Tasks(error.ready_id));
            }
            Ok(Some(ServerEvent::Drain(_))) => return Event::Drain,
            _ => return Event::Other,
        };
        Event::Reply(key, reply)
    }

    fn is_answered_while_draining(key: &Key) -> bool {
        !matches!(key, Key::Tasks(_))
    }

    /// Releases the tasks.
    fn on_unclaimed_reply(reply: Reply, out: &mut Vec<u8>) {
        let Reply::Tasks(tasks) = reply else { return };
        for Task { id, lease_token, .. } in tasks.iter().map(Box::as_ref) {
            let abandon = wire::Abandon { task_id: id, lease_token, ..Default::default() };
            framed(out, |out| WorkerEvent::Abandon(abandon).write(out));
        }
    }
}

impl OpenStream<WorkerService> {
    /// Waits until tasks are ready, and claims up to `count` of them from the queues `commands`. Several queues are
    /// served by priority. Returns `None` if the server refuses that or the stream ends. When `enough` resolves, takes
    /// the claim back: the result is then `None`, or the tasks that the server had claimed already.
    pub(crate) async fn claim(
        &self,
        commands: &[&str],
        count: usize,
        lease: Duration,
        enough: impl Future<Output = ()>,
    ) -> Option<Claimed> {
        let ready_id = self.numbers(1);
        let ready = wire::Ready {
            commands: commands.to_vec(),
            count: i32::try_from(count).unwrap_or(i32::MAX),
            ready_id,
            order: if commands.len() > 1 { "priority" } else { "request" },
            lease_ms: Some(lease.as_millis() as u64),
            ..Default::default()
        };
        let mut asking = pin!(self.ask(Key::Tasks(ready_id), FOREVER, |out| WorkerEvent::Ready(ready).write(out)));
        let reply = tokio::select! {
            biased;
            reply = &mut asking => reply,
            () = enough => {
                self.send(|out| WorkerEvent::Withdraw(wire::Withdraw { ready_ids: vec![ready_id] }).write(out));
                asking.await
            }
        };
        match reply {
            Ok(Reply::Tasks(tasks)) => Some(tasks),
            _ => None,
        }
    }

    /// Reports outcomes. Returns `None` for each refused one.
    pub(crate) async fn report(
        &self,
        reports: &[Report<'_>],
        longest: Duration,
    ) -> Result<Vec<Result<ReportAck, NoReply>>, NoReply> {
        let key = Key::Reports(reports.first().map_or(String::new(), |report| report.task_id.into()));
        let results = wire::ResultBatch { results: reports.iter().map(Report::message).collect() };
        match self.ask(key, longest, |out| WorkerEvent::ResultBatch(results).write(out)).await? {
            Reply::Reports(ack) if ack.len() == reports.len() => Ok(ack),
            _ => Err(NoReply { maybe_done: true }),
        }
    }

    /// Extends leases, given by task and token. Returns `None` for each refused extension.
    pub(crate) async fn extend(
        &self,
        leases: &[(&str, &str)],
        length: Duration,
        longest: Duration,
    ) -> Result<Vec<Option<Extended>>, NoReply> {
        let key = Key::Leases(leases.first().map_or(String::new(), |(task, _)| (*task).into()));
        let extend_ms = Some(length.as_millis() as u64);
        let heartbeats = leases.iter().map(|(task_id, lease_token)| wire::Heartbeat {
            task_id,
            lease_token,
            extend_ms,
            ..Default::default()
        });
        let batch = wire::HeartbeatBatch { heartbeats: heartbeats.collect() };
        match self.ask(key, longest, |out| WorkerEvent::HeartbeatBatch(batch).write(out)).await? {
            Reply::Leases(extended) if extended.len() == leases.len() => Ok(extended),
            _ => Err(NoReply { maybe_done: true }),
        }
    }
}

impl Report<'_> {
    fn message(&self) -> wire::Result<'_> {
        wire::Result {
            task_id: self.task_id,
            lease_token: self.lease_token,
            status: self.status,
            result_json: self.result.map_or(b"", |result| result.get().as_bytes()),
            error: self.error.unwrap_or_default(),
            error_type: self.error_type,
            error_stack: self.error_stack,
            retryable: self.retryable.unwrap_or_default(),
            delay_ms: self.delay_seconds.map(|seconds| (seconds * 1000.0).round() as u64),
            artifacts: self.artifacts.iter().map(artifact).collect(),
        }
    }
}

fn artifact(NewArtifact { name, content_type, content, url }: &NewArtifact) -> wire::Artifact<'_> {
    wire::Artifact { name, url, content, content_type }
}

fn task(task: &wire::Task<'_>) -> Box<Task> {
    let time = |ms| UNIX_EPOCH + Duration::from_millis(ms);
    Box::new(Task {
        id: task.id.into(),
        command: task.command.into(),
        payload: Some(json(task.payload)),
        state: State::Leased,
        priority: u8::try_from(task.priority).unwrap_or_default(),
        attempts: u32::try_from(task.attempts).unwrap_or_default(),
        max_attempts: u32::try_from(task.max_attempts).unwrap_or_default(),
        worker_id: task.worker_id.into(),
        error: String::new(),
        last_error: task.last_error.into(),
        tenant_id: task.tenant_id.into(),
        idempotency_key: task.idempotency_key.into(),
        trace_parent: task.trace_parent.into(),
        created_at: time(task.created_at.as_ref().map_or(0, |time| time.as_millis())),
        run_at: None,
        finished_at: None,
        cancel_requested: false,
        schedule_id: task.schedule_id.into(),
        scheduled_for: (task.scheduled_for_ms > 0).then(|| time(task.scheduled_for_ms)),
        batch_id: task.batch_id.into(),
        depends_on: match task.depends_on_json {
            [] => Vec::new(),
            json => serde_json::from_slice(json).unwrap_or_default(),
        },
        lease_token: task.lease_token.into(),
        lease_ms: task.lease_ms,
        expires_at: (task.expires_at_ms > 0).then(|| time(task.expires_at_ms)),
        labels: task.labels.iter().map(|label| (label.name.into(), label.value.into())).collect(),
        progress: task.progress.and_then(|percent| u8::try_from(percent).ok()),
        progress_text: task.progress_text.into(),
        error_type: task.error_type.into(),
        error_stack: task.error_stack.into(),
        ordering_key: task.ordering_key.into(),
        fairness_key: task.fairness_key.into(),
        webhook: task.webhook.into(),
        attempt_timeout_seconds: (task.attempt_timeout_ms > 0).then(|| task.attempt_timeout_ms as f64 / 1000.0),
        result: None,
        saved_state: match task.saved_state_json {
            [] => BTreeMap::new(),
            json => serde_json::from_slice(json).unwrap_or_default(),
        },
        instance: String::new(),
        has_logs: false,
        redacted: false,
        parent_task_id: String::new(),
        waiting: None,
    })
}

/// Returns a payload as the HTTP API shows it: bytes that are not JSON become a string.
fn json(payload: &[u8]) -> Box<RawValue> {
    serde_json::from_slice(payload).unwrap_or_else(|_| {
        let text = match std::str::from_utf8(payload) {
            Ok(text) => to_raw_value(text),
            Err(_) => to_raw_value(&BASE64.encode(payload)),
        };
        text.expect("a string is JSON")
    })
}
