//! The stream of a producer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use api::v1::TopicBackoff;
use proto::producer::{self as wire, CreateTask, ProducerEvent, ServerEvent};
use proto::{Timestamp, framed};

use crate::request::USER_AGENT_NAME;
use crate::session::KEY_PREFIX;
use crate::streams::open::{Event, Identity, NoReply, OpenStream, Service};
use crate::task::{Created, NewTask, State, Task};
use crate::warning::{OnWarning, Warning};

/// The service for producers.
pub(crate) struct ProducerService;

/// What the server has said at the beginning.
#[derive(Clone)]
pub(crate) struct ProducerHello {
    tenant: Arc<str>,
    /// The server reads the rare properties of tasks.
    has_options: bool,
}

/// A created task.
#[derive(Debug)]
pub(crate) struct CreateAck {
    id: String,
    created_at_ms: u64,
    run_at_ms: u64,
    max_attempts: u32,
    warnings: Vec<Warning>,
}

/// The proof that a task exists. A [`Created`] is large, so it is built only when the caller takes it.
#[derive(Debug)]
pub(crate) enum Receipt {
    /// A stream of this tenant has acknowledged the task.
    Acknowledged(Arc<str>, CreateAck),
    /// The whole task is known.
    Described(Box<Created>),
}

impl Receipt {
    /// Returns the result for the task that was sent.
    pub(crate) fn of(self, sent: NewTask) -> Created {
        match self {
            Receipt::Acknowledged(tenant, ack) => Created { task: sent.created(ack, &tenant), is_replayed: false },
            Receipt::Described(created) => *created,
        }
    }
}

impl Service for ProducerService {
    const PATH: &'static str = wire::STREAM;
    /// Number of the first task of a batch.
    type Key = u64;
    /// An error for tasks that this batch did not create.
    type Reply = Vec<Result<CreateAck, NoReply>>;
    type Hello = ProducerHello;

    fn write_hello(_: &Identity, out: &mut Vec<u8>) {
        // The request has the token in a header, like every other one.
        let hello = wire::Hello { token: "", features: vec!["details", "drain"], client: USER_AGENT_NAME };
        framed(out, |out| ProducerEvent::Hello(hello).write(out));
    }

    fn read_hello(message: &[u8]) -> Option<(ProducerHello, u32)> {
        match ServerEvent::read(message) {
            Ok(Some(ServerEvent::HelloAck(hello))) if hello.features.contains(&"details") => {
                let has_options = hello.features.contains(&"options");
                Some((ProducerHello { tenant: hello.tenant_id.into(), has_options }, hello.max_message_bytes))
            }
            _ => None,
        }
    }

    fn read(message: &[u8]) -> Event<ProducerService> {
        match ServerEvent::read(message) {
            Ok(Some(ServerEvent::CreateAckBatch(batch))) => {
                let Some(first) = batch.acks.first() else { return Event::Other };
                let receipt = |ack: &wire::CreateAck<'_>| {
                    (ack.ok && !ack.replayed)
                        .then(|| CreateAck {
                            id: ack.task_id.into(),
                            created_at_ms: ack.created_at_ms,
                            run_at_ms: ack.run_at_ms,
                            max_attempts: ack.max_attempts,
                            warnings: ack.warnings.iter().copied().map(Warning::of_text).collect(),
                        })
                        .ok_or(NoReply { maybe_done: !ack.ok && !ack.definite })
                };
                Event::Reply(first.seq, batch.acks.iter().map(receipt).collect())
            }
            Ok(Some(ServerEvent::Drain(_))) => Event::Drain,
            _ => Event::Other,
        }
    }

    fn is_answered_while_draining(_: &u64) -> bool {
        true
    }

    fn on_unclaimed_reply(_: Vec<Result<CreateAck, NoReply>>, _: &mut Vec<u8>) {}
}

impl OpenStream<ProducerService> {
    /// Creates tasks. Returns an error for each task that was refused or existed before.
    pub(crate) async fn create(
        &self,
        tasks: &[NewTask],
        longest: Duration,
        on_warning: &OnWarning,
    ) -> Result<Vec<Result<Receipt, NoReply>>, NoReply> {
        let first = self.numbers(tasks.len());
        let ProducerHello { tenant, has_options } = &self.hello;
        let mut batch = wire::CreateTaskBatch { tasks: Vec::with_capacity(tasks.len()) };
        for (task, seq) in tasks.iter().zip(first..) {
            let Some(message) = task.message(seq, *has_options) else { return Err(NoReply { maybe_done: false }) };
            batch.tasks.push(message);
        }
        let receipts = self.ask(first, longest, |out| ProducerEvent::CreateTaskBatch(batch).write(out)).await?;
        receipts.iter().flatten().flat_map(|receipt| &receipt.warnings).for_each(&*on_warning.0);
        let mut receipts = receipts.into_iter();
        let created = |_| {
            let receipt = receipts.next().unwrap_or(Err(NoReply { maybe_done: true }));
            receipt.map(|ack| Receipt::Acknowledged(tenant.clone(), ack))
        };
        Ok(tasks.iter().map(created).collect())
    }
}

/// Converts from seconds, the unit of requests.
fn ms(seconds: f64) -> u64 {
    (seconds * 1000.0).round() as u64
}

/// Converts a delay between attempts. Returns `None` if the server would refuse it.
fn delay(seconds: f64) -> Option<u64> {
    (seconds == 0.0 || seconds * 1000.0 >= 0.5).then(|| ms(seconds))
}

impl NewTask {
    /// Returns the task as a message, or `None` if a field has no equivalent there. `has_options`: the server reads
    /// rare properties.
    fn message(&self, seq: u64, has_options: bool) -> Option<CreateTask<'_>> {
        let extra = self.extra();
        if !has_options && self.extra.is_some() {
            return None;
        }
        let time = |text: &Option<String>| match text {
            Some(text) => Some(Some(Timestamp::from_millis(api::time::parse(text)?))),
            None => Some(None),
        };
        let retry = match &extra.retry {
            Some(TopicBackoff { policy, base_seconds, max_seconds }) => {
                Some(wire::Retry { policy, base_ms: delay(*base_seconds)?, max_ms: delay(*max_seconds)? })
            }
            None => None,
        };
        Some(CreateTask {
            seq,
            command: &self.command,
            payload: self.payload.get().as_bytes(),
            priority: self.priority.unwrap_or_default().into(),
            webhook: self.webhook.as_deref().unwrap_or_default(),
            max_attempts: i32::try_from(self.max_attempts.unwrap_or_default()).ok()?,
            idempotency_key: self.idempotency_key.as_deref().unwrap_or_default(),
            run_at: time(&self.run_at)?,
            trace_parent: self.trace_parent.as_deref().unwrap_or_default(),
            delay_ms: self.delay_seconds.map(ms),
            ordering_key: extra.ordering_key.as_deref().unwrap_or_default(),
            fairness_key: extra.fairness_key.as_deref().unwrap_or_default(),
            idempotency_mode: extra.idempotency_mode.as_deref().unwrap_or_default(),
            session_key: extra.session_key.as_deref().unwrap_or_default(),
            retry,
            expires_at: time(&extra.expires_at)?,
            expires_in_ms: extra.expires_in_seconds.map(ms),
            attempt_timeout_ms: extra.attempt_timeout_seconds.map(ms),
            labels: extra.labels.iter().map(|(name, value)| wire::Label { name, value }).collect(),
            ..CreateTask::default()
        })
    }

    /// Returns the task as the server has created it.
    fn created(self, receipt: CreateAck, tenant: &str) -> Task {
        let CreateAck { id, created_at_ms, run_at_ms, max_attempts, .. } = receipt;
        let time = |ms| UNIX_EPOCH + Duration::from_millis(ms);
        let extra = self.extra.map(|extra| *extra).unwrap_or_default();
        let expires_at_ms = match &extra.expires_at {
            Some(text) => api::time::parse(text),
            None => extra.expires_in_seconds.map(|seconds| created_at_ms + ms(seconds)),
        };
        let own_key = self.idempotency_key.filter(|key| !key.starts_with(KEY_PREFIX));
        Task {
            id,
            command: self.command.trim().into(),
            payload: Some(self.payload),
            state: if run_at_ms > 0 { State::Delayed } else { State::Ready },
            priority: self.priority.unwrap_or_default().min(9),
            attempts: 0,
            max_attempts,
            worker_id: String::new(),
            error: String::new(),
            last_error: String::new(),
            tenant_id: tenant.into(),
            idempotency_key: own_key.unwrap_or_default(),
            trace_parent: self.trace_parent.unwrap_or_default(),
            created_at: time(created_at_ms),
            run_at: (run_at_ms > 0).then(|| time(run_at_ms)),
            finished_at: None,
            cancel_requested: false,
            schedule_id: String::new(),
            scheduled_for: None,
            batch_id: String::new(),
            depends_on: Vec::new(),
            lease_token: String::new(),
            lease_ms: 0,
            expires_at: expires_at_ms.map(time),
            labels: extra.labels,
            progress: None,
            progress_text: String::new(),
            error_type: String::new(),
            error_stack: String::new(),
            ordering_key: extra.ordering_key.unwrap_or_default(),
            fairness_key: extra.fairness_key.unwrap_or_default(),
            webhook: self.webhook.unwrap_or_default(),
            attempt_timeout_seconds: extra.attempt_timeout_seconds,
            result: None,
            saved_state: BTreeMap::new(),
            instance: String::new(),
            has_logs: false,
            redacted: false,
            parent_task_id: String::new(),
            waiting: None,
        }
    }
}
