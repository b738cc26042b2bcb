//! A new task as a producer sends it, and its checks.

use api::json::Seconds;
use api::v1::limits::IDEMPOTENCY_KEY_BYTES_MAX;
use api::v1::{CreateBody, Misplaced};
use api::{ApiResult, Code, Problem};
use base::ScheduleTime;
use config::settings::Limits;
use queue::op::{Create, ReadyAt};
use queue::options::PayloadEncoding;
use queue::policy::ATTEMPTS_MAX;

use crate::caller::Caller;
use crate::checks::{self, RequestedTime};
use crate::create::webhooks::check_url;
use crate::dialect;
use crate::error::{MapField, invalid_body};
use crate::options::RequestedOptions;
use crate::warnings::Warnings;

/// A new task that is not checked yet.
#[derive(Default)]
pub struct NewTask<'a> {
    /// The name of the queue. Required.
    pub command: &'a str,
    /// The payload as it was sent. Required.
    pub payload: Option<&'a [u8]>,
    /// For a payload that is not JSON: its encoding, and the JSON string that stands for it.
    pub encoded_payload: Option<(PayloadEncoding, &'a str)>,
    /// The time at which the task becomes ready. Takes precedence over `delay`.
    pub run_at: Option<RequestedTime<'a>>,
    /// The time until the task becomes ready.
    pub delay: Option<Seconds>,
    /// The URL that receives the result. May be empty.
    pub webhook: &'a str,
    /// The idempotency key of the task. White space counts as absent.
    pub key: Option<&'a str>,
    /// The idempotency key of the request. If the task has one too, both must be equal.
    pub request_key: Option<&'a str>,
    /// Any number. Values out of range become the nearest allowed one.
    pub priority: i64,
    /// Any number. 0 and negative values select the default.
    pub max_attempts: i64,
    /// The rare properties.
    pub options: RequestedOptions<'a>,
}

impl<'a> NewTask<'a> {
    /// Reads a task from JSON.
    ///
    /// # Errors
    /// The body has a field that belongs to another kind of request.
    pub fn of_body(body: &'a CreateBody<'_>, warnings: &Warnings) -> ApiResult<NewTask<'a>> {
        body.check_misplaced()?;
        body.unknown.iter().for_each(|name| warnings.unknown(name));
        Ok(NewTask {
            command: body.command.as_deref().unwrap_or_default(),
            payload: body.payload.map(|payload| payload.0.get().as_bytes()),
            encoded_payload: None,
            run_at: RequestedTime::of_field(body.run_at.as_deref()),
            delay: body.delay,
            webhook: body.webhook.as_deref().unwrap_or_default(),
            key: body.idempotency_key.as_deref(),
            request_key: None,
            priority: body.priority.map_or(0, |priority| priority.0),
            max_attempts: body.max_attempts.map_or(0, |attempts| attempts.0),
            options: RequestedOptions::of_body(body),
        })
    }

    /// Converts the task to an operation and its idempotency key. A task with several mistakes gets the error that
    /// codeQ would return, so the order of the checks matters.
    pub(super) fn check(
        self,
        caller: Caller<'a>,
        limits: &Limits,
        now: ScheduleTime,
    ) -> ApiResult<(Create<'a>, Option<&'a str>)> {
        let warnings = caller.warnings;
        let command = check_command(self.command, caller, limits)?;
        let payload = self.payload.ok_or_else(|| {
            invalid_body("payload is required; it can be any JSON value, including null").map_field("payload")
        })?;
        let payload = checks::payload(payload, limits)?;
        let schedule = check_start(self.run_at, self.delay, caller, limits, now)?;
        let webhook = check_url(self.webhook)?;
        let key = check_key(own_key(self.key), self.request_key)?;
        let mut options = self.options.check(key, schedule, now, warnings)?;
        options.payload_encoding = self.encoded_payload.map(|(encoding, _)| encoding);
        let create = Create {
            tenant: caller.tenant(),
            command,
            priority: checks::nearest_priority(self.priority, warnings),
            payload: self.encoded_payload.map_or(payload, |(_, text)| text.as_bytes()),
            schedule,
            webhook,
            max_attempts: nearest_attempts(self.max_attempts, warnings),
            key: None,
            options: options.stored(),
        };
        Ok((create, key))
    }
}

/// Checks a task that is not part of a batch for the fields of batches.
///
/// # Errors
/// The task has dependencies.
pub fn check_outside_batch(body: &CreateBody<'_>, warnings: &Warnings) -> ApiResult<()> {
    if body.name.is_some() {
        warnings.add("name", "name has no effect outside a batch; use labels to find a task");
    }
    Misplaced::DependsOnAll.check(body.depends_on_all)?;
    Misplaced::IfFailed.check(body.if_failed)?;
    Misplaced::DependsOn.check(body.depends_on)
}

/// Returns the idempotency key in a field. A key of white space counts as absent.
pub fn own_key(field: Option<&str>) -> Option<&str> {
    field.filter(|key| !key.trim().is_empty())
}

fn check_command<'a>(sent: &'a str, caller: Caller<'_>, limits: &Limits) -> ApiResult<&'a str> {
    let command = dialect::queue_name(caller, limits.names, sent);
    if command.is_empty()
        && let Some(problem) = dialect::missing_queue(caller, sent)
    {
        return Err(problem);
    }
    limits.names.check(command)?;
    caller.check_queue(command).map_err(|problem| Box::new(problem.field("command")))?;
    Ok(command)
}

fn check_start(
    run_at: Option<RequestedTime<'_>>,
    delay: Option<Seconds>,
    caller: Caller<'_>,
    limits: &Limits,
    now: ScheduleTime,
) -> ApiResult<ReadyAt> {
    let start = checks::ready_at(run_at, delay.unwrap_or(Seconds(0)), limits, now).map_err(|problem| {
        let error = dialect::error_text(caller, "invalid 'delaySeconds' (must be >= 0)", "delaySeconds must be >= 0");
        if problem.code == Code::InvalidDelay { Box::new(problem.error(error)) } else { problem }
    })?;
    checks::warn_of_both_times(start, delay, caller.warnings);
    Ok(start)
}

fn check_key<'a>(of_task: Option<&'a str>, of_request: Option<&'a str>) -> ApiResult<Option<&'a str>> {
    let bad = |detail: &str| Err(Box::new(Problem::new(Code::InvalidIdempotencyKey, detail).field("idempotencyKey")));
    if of_task.zip(of_request).is_some_and(|(of_task, of_request)| of_task != of_request) {
        return bad("the header Idempotency-Key and the field idempotencyKey differ; send only one of them");
    }
    match of_task.or(of_request) {
        Some(key) if key.len() > IDEMPOTENCY_KEY_BYTES_MAX => bad("the idempotency key must have at most 256 bytes"),
        key => Ok(key),
    }
}

fn nearest_attempts(requested: i64, warnings: &Warnings) -> Option<u32> {
    if requested < 0 {
        warnings
            .add("maxAttempts", format!("maxAttempts is the default, not {requested}: attempts are always limited"));
    }
    (requested > 0).then(|| {
        let allowed = requested.min(ATTEMPTS_MAX.into());
        warnings.changed("maxAttempts", requested, allowed, "no task can have more");
        allowed as u32
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_body_and_header_must_agree() {
        assert_eq!(check_key(Some("k"), None), Ok(Some("k")));
        assert_eq!(check_key(None, Some("k")), Ok(Some("k")));
        assert_eq!(check_key(Some("k"), Some("k")), Ok(Some("k")));
        assert!(check_key(Some("a"), Some("b")).is_err());
        assert!(check_key(Some("a"), Some("a#0")).is_err());
        assert!(check_key(Some(&"k".repeat(257)), None).is_err());
    }
}
