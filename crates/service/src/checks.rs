//! Checks of the values that several kinds of requests have.

use api::json::{Int, Seconds};
use api::v1::limits::PRIORITY_MAX;
use api::v1::values::KEY_BYTES_MAX;
use api::{ApiResult, Code, Problem};
use base::{Millis, ScheduleTime};
use config::settings::Limits;
use queue::op::ReadyAt;

use crate::error::{MapField, batch_too_large, invalid_body};
use crate::warnings::Warnings;

/// A time as a client sends it.
#[derive(Clone, Copy, Debug)]
pub enum RequestedTime<'a> {
    /// A text that should have the format of RFC 3339.
    Text(&'a str),
    /// A time.
    At(ScheduleTime),
}

impl<'a> RequestedTime<'a> {
    /// Returns the time in a field. An empty text counts as absent.
    pub fn of_field(text: Option<&'a str>) -> Option<RequestedTime<'a>> {
        text.filter(|text| !text.is_empty()).map(RequestedTime::Text)
    }

    /// Returns the time, or `None` if the text is malformed.
    pub fn parse(self) -> Option<ScheduleTime> {
        match self {
            RequestedTime::Text(text) => api::time::parse(text).map(ScheduleTime),
            RequestedTime::At(time) => Some(time),
        }
    }
}

/// Returns when a task becomes ready. `run_at` takes precedence over `delay`.
///
/// # Errors
/// The time is malformed, or one of both is out of range.
pub fn ready_at(
    run_at: Option<RequestedTime<'_>>,
    Seconds(delay): Seconds,
    limits: &Limits,
    now: ScheduleTime,
) -> ApiResult<ReadyAt> {
    let most = limits.delay_max;
    let in_range = |time: RequestedTime<'_>| time.parse().filter(|time| *time - now <= most);
    let run_at = run_at.map(|time| in_range(time).ok_or_else(|| invalid_run_at(limits))).transpose()?;
    if delay < 0 || delay as u64 > most.0 {
        let detail = format!("delaySeconds must be between 0 and {} (queue.maxDelay)", most.0 / 1000);
        let problem = Problem::new(Code::InvalidDelay, detail).error("invalid 'delaySeconds' (must be >= 0)");
        return Err(Box::new(problem.field("delaySeconds")));
    }
    Ok(match (run_at, delay) {
        (Some(time), _) => ReadyAt::At(time),
        (None, 0) => ReadyAt::Now,
        (None, delay) => ReadyAt::After(Millis(delay as u64)),
    })
}

/// Warns of a delay beside a time. codeQ accepts both, and uses the time.
pub fn warn_of_both_times(start: ReadyAt, delay: Option<Seconds>, warnings: &Warnings) {
    if let (ReadyAt::At(_), Some(Seconds(1..))) = (start, delay) {
        warnings.add("delaySeconds", "delaySeconds has no effect beside runAt");
    }
}

fn invalid_run_at(limits: &Limits) -> Box<Problem> {
    let days = limits.delay_max.0 / 86_400_000;
    let detail = format!("runAt must be an RFC 3339 time at most {days} days in the future (queue.maxDelay)");
    Box::new(Problem::new(Code::InvalidRunAt, detail).error("invalid 'runAt' (use RFC3339)").field("runAt"))
}

/// Returns the time until a task that returns to its queue is ready. An absent delay is 0.
///
/// # Errors
/// The delay is out of range.
pub fn delay(delay: Option<Seconds>, limits: &Limits) -> ApiResult<Millis> {
    let delay = u64::try_from(delay.map_or(0, |Seconds(ms)| ms)).ok().map(Millis);
    delay.filter(|delay| *delay <= limits.delay_max).ok_or_else(|| {
        let detail = "delaySeconds must be between 0 and queue.maxDelay";
        Box::new(Problem::new(Code::InvalidDelay, detail).field("delaySeconds"))
    })
}

/// Returns the length of a lease. `None` selects the default, as do 0 and negative values.
pub fn lease_length(length: Option<Seconds>) -> Option<Millis> {
    length.map(|Seconds(ms)| ms).filter(|ms| *ms > 0).map(|ms| Millis(ms as u64))
}

/// Returns the bytes of a payload.
///
/// # Errors
/// The payload is too large.
pub fn payload<'a>(payload: &'a (impl AsRef<[u8]> + ?Sized), limits: &Limits) -> ApiResult<&'a [u8]> {
    let payload = payload.as_ref();
    if payload.len() > limits.payload_bytes_max {
        let (size, most) = (payload.len(), limits.payload_bytes_max);
        let detail = format!("payload has {size} bytes; the maximum is {most} (limits.maxPayloadBytes)");
        return Err(Box::new(Problem::new(Code::PayloadTooLarge, detail).field("payload")));
    }
    Ok(payload)
}

/// Returns the allowed priority that is nearest to `requested`. codeQ accepts any number.
pub fn nearest_priority(requested: i64, warnings: &Warnings) -> u8 {
    let priority = requested.clamp(0, PRIORITY_MAX.into());
    warnings.changed("priority", requested, priority, "priorities are 0 to 9");
    priority as u8
}

/// Warns of an error or a reason of which the task keeps only the first `bytes_max` bytes.
pub fn error_length(field: &'static str, text: &str, bytes_max: usize, warnings: &Warnings) {
    if text.len() > bytes_max {
        warnings.add(field, format!("the task keeps the first {bytes_max} bytes of {field} (limits.maxErrorBytes)"));
    }
}

/// Returns the items of the list in `field`.
///
/// # Errors
/// The list is absent or empty, or has more than `most` items.
pub fn list<'a, T>(field: &str, items: Option<&'a [T]>, most: usize) -> ApiResult<&'a [T]> {
    match items.unwrap_or_default() {
        [] => Err(invalid_body(format!("{field} is required and must not be empty")).map_field(field)),
        items if items.len() > most => Err(batch_too_large(most)),
        items => Ok(items),
    }
}

/// Returns the problem for a field that breaks a `rule`, such as "must be positive".
pub(crate) fn invalid_field(field: &str, rule: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidField, format!("{field} {rule}")).field(field))
}

/// Returns the key or the name in a required field.
pub(crate) fn key<'a>(field: &str, text: Option<&'a str>) -> ApiResult<&'a str> {
    let valid = text.filter(|text| (1..=KEY_BYTES_MAX).contains(&text.len()));
    valid.ok_or_else(|| invalid_field(field, &format!("must have 1 to {KEY_BYTES_MAX} bytes")))
}

/// Returns the number in an optional field that cannot be negative.
pub(crate) fn unsigned(field: &str, number: Option<Int>) -> ApiResult<Option<u64>> {
    number.map(|Int(number)| number.try_into().map_err(|_| invalid_field(field, "must not be negative"))).transpose()
}

/// Refuses an unknown field. Only routes that codeQ does not have use this check; the others accept unknown fields.
///
/// # Errors
/// There is such a field.
pub fn no_unknown_field(unknown: Option<&str>) -> ApiResult<()> {
    let Some(name) = unknown else { return Ok(()) };
    let name: String = name.chars().take(100).collect();
    Err(Box::new(Problem::new(Code::InvalidField, format!("this route has no field {name:?}")).field(name)))
}

/// Returns whether the bytes are one JSON value that the API accepts.
pub fn is_json(bytes: &[u8]) -> bool {
    // The parser does not validate texts that it skips.
    std::str::from_utf8(bytes).is_ok_and(|text| serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok())
        && !api::json::is_too_deep(bytes)
}
