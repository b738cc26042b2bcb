//! Writes the tasks that a worker receives.

use bytes::Bytes;
use proto::worker::{self as wire, ServerEvent};
use proto::{Timestamp, framed};
use queue::Payload;
use queue::options::TaskMetadata;
use queue::outcome::Grant;
use service::wire::{batch_of, dependencies_of, saved_state_of, slot_of, str_of, trace_parent, trace_state};

use crate::payload;
use crate::worker::claims::Served;

/// Returns the message with the tasks for a request of `worker`.
pub(super) fn write(served: &Served, worker: &str) -> Bytes {
    let Served { id, is_single, position, ref grants } = *served;
    let position_text = position.to_string();
    let mut message = Vec::with_capacity(512 * grants.len());
    let mut token = String::new();
    framed(&mut message, |out| match &**grants {
        [grant] if is_single => {
            with_task(grant, worker, &position_text, &mut token, |task| {
                let task = wire::TaskAssignment { task: Some(task), ready_id: id };
                ServerEvent::TaskAssignment(task).write(out);
            });
        }
        grants => ServerEvent::write_tasks(id, out, |list| {
            for grant in grants {
                with_task(grant, worker, &position_text, &mut token, |task| list.add(&task));
            }
        }),
    });
    Bytes::from(message)
}

/// Passes a leased task to `write`. `token` is memory for the text of its token.
fn with_task(grant: &Grant, worker: &str, position: &str, token: &mut String, write: impl FnOnce(wire::Task<'_>)) {
    use std::fmt::Write;
    let Grant { task, token: proof, length } = grant;
    token.clear();
    write!(token, "{proof}").expect("a string takes all");
    let options = task.options.as_deref();
    let payload = match &task.payload {
        Payload::Resident(bytes) => payload::decode(bytes, options.and_then(|options| options.payload_encoding)),
        Payload::Stored(_) => panic!("claims load the payloads"),
    };
    let (id, until) = (task.id.text(), api::time::format(task.lease_until.unwrap_or_default().0));
    let (depends_on, saved_state) = (dependencies_of(options), saved_state_of(options));
    let mut sent = wire::Task {
        id: str_of(&id),
        command: &task.command,
        payload: &payload,
        priority: task.priority.into(),
        webhook: &task.webhook,
        max_attempts: i32::try_from(task.max_attempts).unwrap_or(i32::MAX),
        status: "IN_PROGRESS",
        worker_id: worker,
        lease_until: std::str::from_utf8(&until).expect("digits are text"),
        attempts: i32::try_from(task.attempts).unwrap_or(i32::MAX),
        tenant_id: &task.tenant,
        created_at: Some(Timestamp::from_millis(task.created_at.0)),
        updated_at: Some(Timestamp::from_millis(task.updated_at.0)),
        lease_token: token,
        lease_ms: length.0,
        position,
        idempotency_key: &task.idempotency_key,
        trace_parent: trace_parent(options),
        trace_state: trace_state(options),
        last_error: &task.error,
        schedule_id: slot_of(options).0,
        scheduled_for_ms: slot_of(options).1.unwrap_or_default(),
        batch_id: batch_of(options),
        depends_on_json: depends_on.as_deref().unwrap_or_default(),
        saved_state_json: saved_state.as_deref().unwrap_or_default(),
        ..Default::default()
    };
    if let Some(options) = options {
        add_options(options, &mut sent);
    }
    write(sent);
}

/// Adds the rare properties of a task that a worker can use.
fn add_options<'a>(options: &'a TaskMetadata, task: &mut wire::Task<'a>) {
    let text = |text: &'a Option<Box<str>>| text.as_deref().unwrap_or_default();
    task.ordering_key = text(&options.ordering_key);
    task.fairness_key = text(&options.fairness_key);
    task.labels = options.labels.iter().map(|(name, value)| wire::Label { name, value }).collect();
    let details = TaskMetadata::error_details(Some(options));
    (task.error_type, task.error_stack) = (details.kind, details.stack);
    task.expires_at_ms = options.expires_at.map_or(0, |time| time.0);
    task.attempt_timeout_ms = options.attempt_timeout.map_or(0, |length| length.0);
    if let Some(progress) = &options.progress {
        (task.progress, task.progress_text) = (Some(progress.percent.into()), &progress.text);
    }
}
