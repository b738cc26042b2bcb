//! The rare properties of a task in requests and responses.

use std::collections::BTreeMap;

use api::json::Seconds;
use api::v1::limits::{ATTEMPT_SECONDS_MAX, LABEL_VALUE_BYTES_MAX, LABELS_MAX, TASK_KEY_BYTES_MAX};
use api::v1::{CreateBody, TopicBackoff};
use api::{ApiResult, Code, Problem};
use base::{Millis, ScheduleTime};
use queue::idempotency::{SessionKey, scope_digest};
use queue::op::ReadyAt;
use queue::options::{IdempotencyMode, TaskMetadata};
use queue::queue_policy::OwnBackoff;

use crate::checks::RequestedTime;
use crate::queues::backoff::read_backoff;
use crate::warnings::Warnings;

/// Maximum time from the creation of a task to its expiry: ten years.
const EXPIRY_MAX: Millis = Millis(3_650 * 86_400_000);
/// Maximum length of a label's name in bytes.
const LABEL_NAME_MAX: usize = 128;

/// The problem for an invalid value.
fn bad(field: &str, detail: impl Into<String>) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidField, detail.into()).field(field))
}

/// The rare properties that a producer chooses for a new task. Empty texts count as absent.
#[derive(Default)]
pub struct RequestedOptions<'a> {
    /// The delays between attempts.
    pub retry: Option<Field<'a, TopicBackoff>>,
    /// The time of the expiry. Takes precedence over `expires_in`.
    pub expires_at: Option<RequestedTime<'a>>,
    /// The time from the creation to the expiry.
    pub expires_in: Option<Seconds>,
    /// The time limit of each attempt.
    pub attempt_timeout: Option<Seconds>,
    /// Names and values by which lists find the task.
    pub labels: Option<Field<'a, Labels>>,
    /// The name of an [`IdempotencyMode`].
    pub idempotency_mode: &'a str,
    /// The text of a [`SessionKey`], for a task with a mode.
    pub session_key: &'a str,
    /// Tasks with the same key run one after the other.
    pub ordering_key: &'a str,
    /// Tasks with different keys take turns.
    pub fairness_key: &'a str,
}

type Labels = BTreeMap<Box<str>, Box<str>>;

/// More than any valid labels need. A longer text is not parsed, because its map would take ten times the memory.
const LABELS_JSON_BYTES_MAX: usize = 64 << 10;

/// Maximum size of the field `retry`, which has three short members.
const RETRY_JSON_BYTES_MAX: usize = 4 << 10;

/// A property that has members.
pub enum Field<'a, T> {
    /// JSON that is not parsed yet, so that an error can name the property.
    Json(&'a str),
    /// The value.
    Value(T),
}

impl<T> Field<'_, T> {
    fn read(self, parse: fn(&str) -> ApiResult<T>) -> ApiResult<T> {
        match self {
            Field::Json(json) => parse(json),
            Field::Value(value) => Ok(value),
        }
    }
}

impl<'a> RequestedOptions<'a> {
    /// Returns the properties in the body of a request.
    pub(crate) fn of_body(body: &'a CreateBody<'_>) -> RequestedOptions<'a> {
        RequestedOptions {
            retry: body.retry.map(|retry| Field::Json(retry.get())),
            expires_at: RequestedTime::of_field(body.expires_at.as_deref()),
            expires_in: body.expires_in,
            attempt_timeout: body.attempt_timeout,
            labels: body.labels.map(|labels| Field::Json(labels.get())),
            idempotency_mode: body.idempotency_mode.as_deref().unwrap_or_default(),
            session_key: body.session_key.as_deref().unwrap_or_default(),
            ordering_key: body.ordering_key.as_deref().unwrap_or_default(),
            fairness_key: body.fairness_key.as_deref().unwrap_or_default(),
        }
    }

    /// Checks the properties of a task that becomes ready by `schedule`, and has the idempotency key `key`.
    pub(crate) fn check(
        self,
        key: Option<&str>,
        schedule: ReadyAt,
        now: ScheduleTime,
        warnings: &Warnings,
    ) -> ApiResult<TaskMetadata> {
        let malformed = || bad("expiresAt", "expiresAt must be an RFC 3339 time");
        let expires_at = self.expires_at.map(|time| time.parse().ok_or_else(malformed)).transpose()?;
        let retry = self.retry.map(|retry| retry.read(read_retry)).transpose()?;
        let labels = self.labels.map(|labels| labels.read(read_labels)).transpose()?.unwrap_or_default();
        if expires_at.is_some() && self.expires_in.is_some() {
            warnings.add("expiresInSeconds", "expiresInSeconds has no effect beside expiresAt");
        }
        let (expires_at, expires_in) = check_expiry(expires_at, self.expires_in, schedule, now)?;
        let attempt_timeout = match self.attempt_timeout {
            None => None,
            Some(Seconds(ms)) if (1_000..=ATTEMPT_SECONDS_MAX as i64 * 1_000).contains(&ms) => Some(Millis(ms as u64)),
            Some(_) => {
                return Err(bad("attemptTimeoutSeconds", "attemptTimeoutSeconds must be between 1 second and 30 days"));
            }
        };
        let idempotency_mode = match self.idempotency_mode {
            "" | "window" => None,
            name => {
                let mode = IdempotencyMode::NAMES.iter().find(|(_, known)| *known == name).map(|(mode, _)| *mode);
                let rule = "idempotencyMode must be window, untilEnded, replace or debounce";
                let mode = mode.ok_or_else(|| bad("idempotencyMode", rule))?;
                if key.is_none() {
                    return Err(bad("idempotencyMode", format!("idempotencyMode {name} requires an idempotencyKey")));
                }
                Some(mode)
            }
        };
        let has_effect = |session: &SessionKey| idempotency_mode.is_some() || (session.is_import() && key.is_some());
        let session_key = SessionKey::parse(self.session_key).filter(has_effect).map(Box::new);
        if session_key.is_none() && !self.session_key.is_empty() {
            let rule =
                "sessionKey has no effect: it needs an idempotencyMode, and the form of a producer session's key";
            warnings.add("sessionKey", rule);
        }
        Ok(TaskMetadata {
            retry: retry.map(|retry| check_retry(&retry)).transpose()?,
            expires_at,
            expires_in,
            attempt_timeout,
            labels: check_labels(labels)?,
            idempotency_mode,
            session_key,
            ordering_key: match key.filter(|_| idempotency_mode == Some(IdempotencyMode::Debounce)) {
                Some(key) => Some(ordering_key_of_debounced(key, self.ordering_key)?),
                None => check_key("orderingKey", self.ordering_key)?,
            },
            fairness_key: check_key("fairnessKey", self.fairness_key)?,
            ..TaskMetadata::default()
        })
    }
}

/// Returns the time of the expiry, or else the time from the creation to it.
fn check_expiry(
    expires_at: Option<ScheduleTime>,
    expires_in: Option<Seconds>,
    schedule: ReadyAt,
    now: ScheduleTime,
) -> ApiResult<(Option<ScheduleTime>, Option<Millis>)> {
    let (field, time, length) = match (expires_at, expires_in) {
        (None, None) => return Ok((None, None)),
        (None, Some(Seconds(ms))) => {
            let length = u64::try_from(ms).ok().filter(|ms| *ms > 0).map(Millis);
            let length = length.ok_or_else(|| bad("expiresInSeconds", "expiresInSeconds must be greater than 0"))?;
            ("expiresInSeconds", now + length, Some(length))
        }
        (Some(time), _) => ("expiresAt", time, None),
    };
    let start = match schedule {
        ReadyAt::Now => now,
        ReadyAt::After(delay) => now + delay,
        ReadyAt::At(time) => time.max(now),
    };
    if time <= start {
        return Err(bad(field, format!("{field} must be later than the time at which the task becomes ready")));
    }
    if time - now > EXPIRY_MAX {
        return Err(bad(field, format!("{field} must be at most ten years in the future")));
    }
    Ok(if length.is_some() { (None, length) } else { (Some(time), None) })
}

/// Returns the ordering key that keeps the debounced tasks of `key` from running at the same time: that key, or its
/// digest if it is no valid ordering key.
fn ordering_key_of_debounced(key: &str, requested: &str) -> ApiResult<Box<str>> {
    let digest = || format!("{:032x}", u128::from_be_bytes(scope_digest("", "", key)));
    let ordering_key: Box<str> = if is_key(key) { key.into() } else { digest().into() };
    if !requested.is_empty() && requested != &*ordering_key {
        return Err(bad("orderingKey", "omit orderingKey: a debounced task is ordered by its idempotencyKey"));
    }
    Ok(ordering_key)
}

/// Checks an ordering key or a fairness key.
fn check_key(field: &str, key: &str) -> ApiResult<Option<Box<str>>> {
    match key {
        "" => Ok(None),
        key if is_key(key) => Ok(Some(key.into())),
        _ => Err(bad(field, format!("{field} must have at most {TASK_KEY_BYTES_MAX} bytes and no control characters"))),
    }
}

/// Whether a task can have this ordering key or fairness key.
pub(crate) fn is_key(key: &str) -> bool {
    (1..=TASK_KEY_BYTES_MAX).contains(&key.len()) && !key.chars().any(char::is_control)
}

/// Reads the delays between attempts, which have the members of `backoff` in the policy of a queue.
fn read_retry(json: &str) -> ApiResult<TopicBackoff> {
    if json.len() > RETRY_JSON_BYTES_MAX {
        return Err(bad("retry", format!("retry has {} bytes; the maximum is {RETRY_JSON_BYTES_MAX}", json.len())));
    }
    let mut unknown = None;
    let mut reader = serde_json::Deserializer::from_str(json);
    let read = serde_ignored::deserialize(&mut reader, |path| {
        unknown.get_or_insert_with(|| path.to_string());
    });
    let backoff: TopicBackoff = read.map_err(|why: serde_json::Error| bad("retry", format!("retry: {why}")))?;
    if let Some(name) = unknown {
        let name: String = name.chars().take(80).collect();
        return Err(bad("retry", format!("retry has no member {name:?}; it has policy, baseSeconds and maxSeconds")));
    }
    Ok(backoff)
}

fn check_retry(retry: &TopicBackoff) -> ApiResult<OwnBackoff> {
    read_backoff("retry", retry).map_err(|problem| {
        let Problem { field, detail, .. } = *problem;
        bad(field.as_deref().unwrap_or("retry"), detail)
    })
}

pub(crate) fn read_labels(json: &str) -> ApiResult<Labels> {
    if json.len() > LABELS_JSON_BYTES_MAX {
        return Err(bad(
            "labels",
            format!("labels has {} bytes; at most {LABELS_MAX} short ones are allowed", json.len()),
        ));
    }
    serde_json::from_str(json).map_err(|_| bad("labels", "labels must be an object of strings"))
}

pub(crate) fn check_labels(labels: Labels) -> ApiResult<Labels> {
    if labels.len() > LABELS_MAX {
        return Err(bad("labels", format!("labels can have at most {LABELS_MAX} members")));
    }
    match labels.iter().find(|(name, value)| !is_label(name, value)) {
        None => Ok(labels),
        Some(_) => Err(bad("labels", LABEL_RULE)),
    }
}

/// The rule for labels.
pub(crate) const LABEL_RULE: &str = "the name of a label must have 1 to 128 characters from A-Z, a-z, 0-9, '.', '_', \
    '-' and '/', and its value 1 to 128 bytes without control characters";

/// Whether a task can have this label.
pub(crate) fn is_label(name: &str, value: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-' | b'/');
    (1..=LABEL_NAME_MAX).contains(&name.len())
        && name.bytes().all(is_plain)
        && (1..=LABEL_VALUE_BYTES_MAX).contains(&value.len())
        && !value.chars().any(char::is_control)
}

#[cfg(test)]
mod tests {
    use api::json::Writer;

    use super::*;
    use crate::wire;

    const NOW: ScheduleTime = ScheduleTime(1_767_225_600_000);

    fn read(json: &str) -> ApiResult<TaskMetadata> {
        let body: CreateBody<'_> = serde_json::from_str(json).expect("it is a body");
        RequestedOptions::of_body(&body).check(
            body.idempotency_key.as_deref(),
            ReadyAt::After(Millis(5_000)),
            NOW,
            &Warnings::default(),
        )
    }

    /// Goal: a response shows the properties as the request had them.
    #[test]
    fn options_are_shown_as_they_were_set() {
        let body = r#"{"retry":{"policy":"fixed","baseSeconds":0.5},"expiresAt":"2026-01-01T00:01:00.000Z","attemptTimeoutSeconds":1.5,"labels":{"app.kubernetes.io/name":"7","region":"eu \"west\""},"idempotencyMode":"replace","idempotencyKey":"k","orderingKey":"a/1","fairnessKey":"a"}"#;
        let mut out = Vec::new();
        let mut object = Writer::object(&mut out);
        object.members(&wire::options(&read(body).expect("it is valid"), NOW));
        object.end();
        let shown: serde_json::Value = serde_json::from_slice(&out).expect("it is JSON");
        let mut asked: serde_json::Value = serde_json::from_str(body).expect("it is JSON");
        asked.as_object_mut().expect("it is one").remove("idempotencyKey");
        assert_eq!(shown, asked);
        assert_eq!(read("{}"), Ok(TaskMetadata::default()));
        let relative = read(r#"{"expiresInSeconds": 60}"#).expect("it is valid");
        assert_eq!((relative.expires_at, relative.expires_in), (None, Some(Millis(60_000))));
    }

    #[test]
    fn invalid_options_are_refused_with_their_field() {
        let many: Vec<String> = (0..17).map(|number| format!("\"l{number}\":\"x\"")).collect();
        let many = format!("{{\"labels\":{{{}}}}}", many.join(","));
        for (body, field) in [
            (r#"{"expiresAt":"2025-12-31T23:59:59Z"}"#, "expiresAt"),
            (r#"{"expiresAt":"2026-01-01T00:00:05Z"}"#, "expiresAt"),
            (r#"{"expiresAt":"2126-01-01T00:00:05Z"}"#, "expiresAt"),
            (r#"{"expiresAt":"tomorrow"}"#, "expiresAt"),
            (r#"{"expiresInSeconds":0}"#, "expiresInSeconds"),
            (r#"{"expiresInSeconds":-1}"#, "expiresInSeconds"),
            (r#"{"expiresInSeconds":5}"#, "expiresInSeconds"),
            (r#"{"attemptTimeoutSeconds":0}"#, "attemptTimeoutSeconds"),
            (r#"{"attemptTimeoutSeconds":2592001}"#, "attemptTimeoutSeconds"),
            (r#"{"idempotencyMode":"forever","idempotencyKey":"k"}"#, "idempotencyMode"),
            (r#"{"idempotencyMode":"untilEnded"}"#, "idempotencyMode"),
            (r#"{"retry":{"policy":"random"}}"#, "retry.policy"),
            (r#"{"retry":{"baseSeconds":-1}}"#, "retry.baseSeconds"),
            (r#"{"retry":{"maxAttempts":3}}"#, "retry"),
            (r#"{"retry":3}"#, "retry"),
            (r#"{"orderingKey":"a\nb"}"#, "orderingKey"),
            (&format!(r#"{{"fairnessKey":"{}"}}"#, "k".repeat(129)), "fairnessKey"),
            (r#"{"labels":["a"]}"#, "labels"),
            (r#"{"labels":{"a":1}}"#, "labels"),
            (r#"{"labels":{"a:b":"c"}}"#, "labels"),
            (r#"{"labels":{"a":""}}"#, "labels"),
            (&many, "labels"),
        ] {
            let problem = read(body).expect_err(body);
            assert_eq!((problem.code, problem.field.as_deref()), (Code::InvalidField, Some(field)), "{body}");
        }
    }
}
