//! The tasks that have arrived together on a stream, on their way through the service.

use std::sync::Arc;

use api::json::Seconds;
use api::v1::{Misplaced, TopicBackoff};
use api::{ApiResult, Problem};
use auth::{Action, Principal};
use base::ScheduleTime;
use bytes::Bytes;
use observe::traces::{OpenSpan, keep_trace};
use proto::producer::{CreateTask, ProducerEvent};
use queue::op::Create;
use queue::options::TaskMetadata;
use service::caller::Caller;
use service::checks::{RequestedTime, is_json};
use service::create::{Creations, NewTask, OwnValues, TraceContext};
use service::explain::explain;
use service::operations::Creation;
use service::options::{Field, RequestedOptions};
use service::warnings::Warnings;

use crate::payload;
use crate::producer::acks::{self, Ack, Message};
use crate::state::Grpc;

/// Tasks that are submitted together.
pub(super) struct PendingCreations {
    now: ScheduleTime,
    creations: Creations,
    messages: Vec<Message>,
    /// What the acknowledgement of each task needs. `None`: the task is refused.
    accepted: Vec<Option<(OwnValues, Warnings)>>,
    /// The spans of the tasks that belong to a trace, each with the index of its task.
    spans: Vec<(usize, OpenSpan)>,
    /// The number of tasks. An empty batch counts as one, because it needs an acknowledgement too.
    pub(super) count: usize,
}

impl PendingCreations {
    pub(super) fn new(now: ScheduleTime) -> PendingCreations {
        PendingCreations {
            now,
            creations: Creations::default(),
            messages: Vec::new(),
            accepted: Vec::new(),
            spans: Vec::new(),
            count: 0,
        }
    }

    /// Adds the tasks of a message. With a `problem`, all of them are refused.
    pub(super) fn add(
        &mut self,
        grpc: &Grpc,
        principal: &Principal,
        tasks: &[CreateTask<'_>],
        problem: Option<&Problem>,
    ) {
        let traces = &grpc.shared.traces;
        let is_traced = traces.is_on();
        for task in tasks {
            let (mut text, warnings) = (String::new(), Warnings::default());
            let checked = match problem {
                Some(problem) => Err(Box::new(problem.clone())),
                None => check(grpc, grpc.caller(principal, Action::Create, &warnings), task, self.now, &mut text),
            };
            let own_values = match checked {
                Ok(mut create) => {
                    let span = is_traced.then(|| traces.create(&mut create.options, create.command)).flatten();
                    self.spans.extend(span.map(|span| (self.accepted.len(), span)));
                    let own_values = OwnValues::of(&create);
                    grpc.creator.add(&mut self.creations, create);
                    Some(own_values)
                }
                Err(problem) => {
                    self.creations.refuse(problem);
                    None
                }
            };
            self.accepted.push(own_values.map(|own_values| (own_values, warnings)));
        }
        self.count += tasks.len().max(1);
    }

    /// Ends the message whose tasks were added last.
    pub(super) fn end_message(&mut self, bytes: Bytes, is_batch: bool, seqs: Vec<u64>) {
        self.messages.push(Message { bytes, is_batch, seqs });
    }

    /// Creates the tasks, and returns their acknowledgements as complete messages. The call itself queues the
    /// operations.
    pub(super) fn create(
        self,
        grpc: Arc<Grpc>,
        principal: Arc<Principal>,
        has_details: bool,
    ) -> impl Future<Output = Vec<u8>> + Send + 'static {
        let PendingCreations { now, creations, messages, accepted, spans, .. } = self;
        let submitted = grpc.creator.create_all(creations);
        async move {
            let items = match submitted.await {
                Ok(submitted) => submitted.items,
                Err(problem) => accepted.iter().map(|_| Err(problem.clone())).collect(),
            };
            let mut answers: Vec<ApiResult<Ack>> = Vec::with_capacity(items.len());
            // The second check of a task finds the same warnings as the first.
            let repeated = Warnings::default();
            let caller = grpc.caller(&principal, Action::Create, &repeated);
            for (index, (item, accepted)) in items.into_iter().zip(accepted).enumerate() {
                let mut text = String::new();
                let settled = match item {
                    Ok(applied) => {
                        let text = &mut text;
                        let settled = grpc
                            .creator
                            .settle(caller, applied, || check(&grpc, caller, &task_at(&messages, index), now, text));
                        settled.await
                    }
                    Err(problem) => Err(problem),
                };
                answers.push(settled.map(|(position, creation)| {
                    let mut texts = Vec::new();
                    if let Some((own_values, warnings)) = accepted {
                        match &creation {
                            Creation::New(created) => own_values.compare(created, &warnings),
                            Creation::Replayed(_) => own_values.replayed(&warnings),
                        }
                        grpc.warning_log.write(&principal.tenant, &warnings);
                        texts = warnings.texts();
                    }
                    Ack { position, creation, warnings: texts }
                }));
            }
            for (index, span) in spans {
                if let Ok(Ack { creation: Creation::New(created), .. }) = &answers[index] {
                    span.created(&grpc.shared.traces, created.id);
                }
            }
            for problem in answers.iter_mut().filter_map(|answer| answer.as_mut().err()) {
                explain(&grpc.shards, problem);
            }
            acks::write(&messages, &answers, has_details, grpc.shared.settings.grpc.reply_bytes_max)
        }
    }
}

/// Reads the task at `index` again from its message.
fn task_at(messages: &[Message], mut index: usize) -> CreateTask<'_> {
    for message in messages {
        if index < message.seqs.len() {
            return match ProducerEvent::read(&message.bytes) {
                Ok(Some(ProducerEvent::CreateTask(task))) => task,
                Ok(Some(ProducerEvent::CreateTaskBatch(mut batch))) => batch.tasks.swap_remove(index),
                _ => panic!("the message was read before"),
            };
        }
        index -= message.seqs.len();
    }
    panic!("each outcome belongs to a task");
}

/// Converts a task to an operation. `text` is memory for a payload that is not JSON.
fn check<'a>(
    grpc: &Grpc,
    caller: Caller<'a>,
    task: &CreateTask<'a>,
    now: ScheduleTime,
    text: &'a mut String,
) -> ApiResult<Create<'a>> {
    for (field, value) in [(Misplaced::TaskId, task.task_id), (Misplaced::DeduplicationKey, task.deduplication_key)] {
        if !value.is_empty() {
            return Err(field.problem());
        }
    }
    // A message cannot distinguish an absent payload from an empty one.
    let payload: &[u8] = if task.payload.is_empty() { b"null" } else { task.payload };
    let mut encoded_payload = None;
    if !is_json(payload) {
        let encoding;
        (encoding, *text) = payload::encode(payload);
        encoded_payload = Some((encoding, text.as_str()));
    }
    let new = NewTask {
        command: task.command,
        payload: Some(payload),
        encoded_payload,
        run_at: task.run_at.as_ref().map(time),
        delay: Some(task.delay_ms.map_or(Seconds(i64::from(task.delay_seconds) * 1000), Seconds::from_ms)),
        webhook: task.webhook,
        key: Some(task.idempotency_key),
        request_key: None,
        priority: task.priority.into(),
        max_attempts: task.max_attempts.into(),
        options: options_of(task),
    };
    let mut trace = TraceContext::default();
    if !task.trace_parent.is_empty() {
        let mut traced = TaskMetadata::default();
        keep_trace(task.trace_parent, task.trace_state, &mut traced);
        trace = TraceContext::new(traced);
    }
    grpc.creator.check_at(now, caller, new, &trace)
}

fn options_of<'a>(task: &CreateTask<'a>) -> RequestedOptions<'a> {
    let labels = || task.labels.iter().map(|label| (label.name.into(), label.value.into())).collect();
    RequestedOptions {
        retry: task.retry.as_ref().map(|retry| {
            Field::Value(TopicBackoff {
                policy: retry.policy.into(),
                base_seconds: retry.base_ms as f64 / 1000.0,
                max_seconds: retry.max_ms as f64 / 1000.0,
            })
        }),
        expires_at: task.expires_at.as_ref().or(task.codeq_expires_at.as_ref()).map(time),
        expires_in: task.expires_in_ms.map(Seconds::from_ms),
        attempt_timeout: task.attempt_timeout_ms.map(Seconds::from_ms),
        labels: (!task.labels.is_empty()).then(|| Field::Value(labels())),
        idempotency_mode: task.idempotency_mode,
        session_key: task.session_key,
        ordering_key: task.ordering_key,
        fairness_key: task.fairness_key,
    }
}

fn time(time: &proto::Timestamp) -> RequestedTime<'static> {
    RequestedTime::At(ScheduleTime(time.as_millis()))
}
