//! Task filters, which lists and bulk operations share.

use std::convert::Infallible;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use client::Client;
use serde_json::{Map, Value};

use crate::tasks::call::CommandError;
use crate::tasks::short_id;
use crate::tasks::spelling::warn_if_unknown;

/// Help heading of the filter options.
pub(crate) const HEADING: &str = "Task filters";

/// Conditions by their names on the wire.
pub(crate) type Conditions = Vec<(&'static str, String)>;

/// The filter of a command whose arguments are queues.
#[derive(Args)]
pub(crate) struct SelectionArgs {
    /// Only tasks of these queues, as with --queue.
    #[arg(value_name = "QUEUE", value_parser = no_flag)]
    named_queues: Vec<String>,
    #[command(flatten)]
    filter: FilterArgs,
}

/// After `--`, a flag such as `--dry-run` would pass for a queue, and the command would run without it.
fn no_flag(text: &str) -> Result<String, &'static str> {
    if text.starts_with('-') {
        Err("put flags before --, and name such a queue with --queue=NAME")
    } else {
        Ok(text.into())
    }
}

/// Filter options. A task must match all of them. An option given several times matches any of its values.
#[derive(Args)]
pub(crate) struct FilterArgs {
    /// Queue; can be repeated.
    #[arg(help_heading = HEADING, short, long = "queue", value_name = "QUEUE")]
    queues: Vec<String>,
    /// Task ID or short ID; can be repeated.
    #[arg(help_heading = HEADING, long = "id", value_name = "ID")]
    ids: Vec<String>,
    /// Worker that holds the lease; can be repeated.
    #[arg(help_heading = HEADING, long = "worker", value_name = "WORKER")]
    workers: Vec<String>,
    /// Worker process that holds the lease, as shown by `codeq worker list`.
    #[arg(help_heading = HEADING, long, value_name = "NAME")]
    instance: Option<String>,
    /// Text in the payload, case-insensitive.
    #[arg(help_heading = HEADING, long, value_name = "TEXT", allow_negative_numbers = true)]
    payload_contains: Option<String>,
    /// Field of the payload and its value, for example order.id:100015. If repeated, a task must have all of them.
    #[arg(help_heading = HEADING, long = "payload-field", value_name = "PATH:VALUE")]
    payload_fields: Vec<String>,
    /// Schedule that created the task.
    #[arg(help_heading = HEADING, long, value_name = "NAME")]
    schedule: Option<String>,
    /// Batch of the task, or a batch that contains that one.
    #[arg(help_heading = HEADING, long, value_name = "ID")]
    batch: Option<String>,
    /// Priority or range, for example 5 or 3-9.
    #[arg(help_heading = HEADING, long, value_name = "N|N-N")]
    priority_is: Option<String>,
    /// Number of attempts or range, for example 5 or 3-9.
    #[arg(help_heading = HEADING, long, value_name = "N|N-N")]
    attempts_are: Option<String>,
    /// Created at or after this time: RFC 3339, a date in UTC such as 2026-12-26, or a duration such as 1h for that
    /// long ago.
    #[arg(help_heading = HEADING, long, value_name = "TIME", value_parser = past_time)]
    created_after: Option<String>,
    /// Created before this time.
    #[arg(help_heading = HEADING, long, value_name = "TIME", value_parser = past_time)]
    created_before: Option<String>,
    /// Finished at or after this time.
    #[arg(help_heading = HEADING, long, value_name = "TIME", value_parser = past_time)]
    finished_after: Option<String>,
    /// Finished before this time.
    #[arg(help_heading = HEADING, long, value_name = "TIME", value_parser = past_time)]
    finished_before: Option<String>,
    /// Ready at or after this time. A duration counts from now into the future.
    #[arg(help_heading = HEADING, long, value_name = "TIME", value_parser = future_time)]
    run_after: Option<String>,
    /// Ready before this time.
    #[arg(help_heading = HEADING, long, value_name = "TIME", value_parser = future_time)]
    run_before: Option<String>,
    /// Idempotency key. Requires exactly one --queue.
    #[arg(help_heading = HEADING, long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Text in the error message, case-insensitive.
    #[arg(help_heading = HEADING, long, value_name = "TEXT")]
    error_contains: Option<String>,
    /// Fingerprint of the error's group or variant, as shown by `codeq dlq groups`.
    #[arg(help_heading = HEADING, long, value_name = "HEX")]
    fingerprint: Option<String>,
    /// Label of dead letters, from the policy of their queue.
    #[arg(help_heading = HEADING, long, value_name = "NAME")]
    dead_letter_label: Option<String>,
    /// Label, for example region:eu. If repeated, a task must have all labels.
    #[arg(help_heading = HEADING, long = "label", value_name = "NAME:VALUE")]
    labels: Vec<String>,
}

/// The queue of a list that can select only one.
#[derive(Args)]
pub(crate) struct OneQueueArgs {
    /// Only items of this queue.
    #[arg(value_name = "QUEUE", conflicts_with = "queue")]
    named_queue: Option<String>,
    /// The same as an option.
    #[arg(long, value_name = "QUEUE")]
    queue: Option<String>,
}

impl OneQueueArgs {
    pub(crate) fn name(&self) -> Option<&str> {
        self.named_queue.as_deref().or(self.queue.as_deref())
    }
}

/// All states of a task.
pub(crate) const STATES: [&str; 8] =
    ["WAITING", "DELAYED", "READY", "LEASED", "COMPLETED", "FAILED", "DEAD", "CANCELLED"];

/// A state of a task.
#[derive(Args)]
pub(crate) struct StateArgs {
    /// Task state; can be repeated. Only `codeq task list` accepts WAITING.
    #[arg(help_heading = HEADING, long = "state", value_name = "STATE", ignore_case = true)]
    #[arg(value_parser = STATES)]
    states: Vec<String>,
}

impl StateArgs {
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.states.iter().map(|state| ("state", state.to_ascii_uppercase()))
    }
}

impl SelectionArgs {
    /// Describes the selected queues.
    pub(crate) fn queues(&self) -> String {
        match &[&self.named_queues[..], &self.filter.queues].concat()[..] {
            [] => "all queues".into(),
            [queue] => format!("the queue {queue}"),
            queues => format!("the queues {}", queues.join(", ")),
        }
    }

    /// As [`FilterArgs::conditions`], with the queues of the arguments.
    pub(crate) async fn conditions(&self, client: &Client) -> Result<Conditions, CommandError> {
        let mut conditions = self.filter.conditions(client).await?;
        for queue in &self.named_queues {
            warn_if_unknown(client, queue).await;
            conditions.push(("command", queue.clone()));
        }
        Ok(conditions)
    }
}

impl FilterArgs {
    /// Returns the conditions with full IDs instead of short ones, and warns about unknown queues.
    pub(crate) async fn conditions(&self, client: &Client) -> Result<Conditions, CommandError> {
        let mut conditions = self.pairs();
        for (name, value) in &mut conditions {
            match *name {
                "command" => warn_if_unknown(client, value).await,
                "ids" if short_id::is_short(value) => *value = short_id::find(client, value).await?.id,
                _ => {}
            }
        }
        Ok(conditions)
    }

    fn pairs(&self) -> Conditions {
        let many = [
            ("command", &self.queues),
            ("ids", &self.ids),
            ("workerId", &self.workers),
            ("label", &self.labels),
            ("payloadField", &self.payload_fields),
        ];
        let one = [
            ("scheduleId", &self.schedule),
            ("batchId", &self.batch),
            ("priority", &self.priority_is),
            ("attempts", &self.attempts_are),
            ("createdAfter", &self.created_after),
            ("createdBefore", &self.created_before),
            ("finishedAfter", &self.finished_after),
            ("finishedBefore", &self.finished_before),
            ("runAfter", &self.run_after),
            ("runBefore", &self.run_before),
            ("idempotencyKey", &self.idempotency_key),
            ("errorContains", &self.error_contains),
            ("fingerprint", &self.fingerprint),
            ("topic", &self.dead_letter_label),
            ("instance", &self.instance),
            ("payloadContains", &self.payload_contains),
        ];
        let many = many.into_iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value.clone())));
        many.chain(one.into_iter().filter_map(|(name, value)| Some((name, value.clone()?)))).collect()
    }
}

pub(crate) fn past_time(text: &str) -> Result<String, Infallible> {
    Ok(time(text, |ms| now_ms().saturating_sub(ms)))
}

fn future_time(text: &str) -> Result<String, Infallible> {
    Ok(time(text, |ms| now_ms().saturating_add(ms)))
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

/// Converts a date or a duration to RFC 3339. `from_now` maps the milliseconds of a duration to a time. The server
/// checks any other text.
fn time(text: &str, from_now: impl Fn(u64) -> u64) -> String {
    let date = api::time::parse(&format!("{text}T00:00:00Z"));
    match date.or_else(|| config::kinds::duration(text).map(|length| from_now(length.0))) {
        Some(ms) => String::from_utf8_lossy(&api::time::format(ms)).into_owned(),
        None => text.into(),
    }
}

/// The conditions as a JSON object.
pub(crate) fn as_object(pairs: &[(&'static str, String)]) -> Value {
    let mut object: Map<String, Value> = Map::new();
    for (name, value) in pairs {
        let values = object.entry(*name).or_insert_with(|| Value::Array(Vec::new()));
        values.as_array_mut().expect("it was made as one").push(value.as_str().into());
    }
    for value in object.values_mut() {
        if let Value::Array(values) = value
            && values.len() == 1
        {
            *value = values.remove(0);
        }
    }
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tasks::pages::path_with;

    #[test]
    fn a_time_can_be_a_date_or_a_duration() {
        let times = ["2026-12-26", "1h", "2026-12-26T10:00:00+01:00"].map(|text| time(text, |ms| 86_400_000 - ms));
        assert_eq!(times, ["2026-12-26T00:00:00.000Z", "1970-01-01T23:00:00.000Z", "2026-12-26T10:00:00+01:00"]);
    }

    #[test]
    fn conditions_are_parameters_and_members() {
        let pairs = [("command", "a".to_owned()), ("command", "b".to_owned()), ("errorContains", "no way".to_owned())];
        assert_eq!(path_with("/x", &pairs), "/x?command=a&command=b&errorContains=no%20way");
        assert_eq!(as_object(&pairs), serde_json::json!({"command": ["a", "b"], "errorContains": "no way"}));
        assert_eq!((path_with("/x", &[]), as_object(&[])), ("/x".to_owned(), serde_json::json!({})));
    }
}
