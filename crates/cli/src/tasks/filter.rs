//! Task filters, which lists and bulk operations share.

use clap::Args;
use client::path_segment;
use serde_json::{Map, Value};

/// Help heading of the filter options.
pub(crate) const HEADING: &str = "Task filters";

/// Filter options. A task must match all of them. An option given several times matches any of its values.
#[derive(Args)]
pub(crate) struct FilterArgs {
    /// Queue; can be repeated.
    #[arg(help_heading = HEADING, short, long = "queue", value_name = "QUEUE")]
    queues: Vec<String>,
    /// Task ID; can be repeated.
    #[arg(help_heading = HEADING, long = "id", value_name = "ID")]
    ids: Vec<String>,
    /// Worker that holds the lease; can be repeated.
    #[arg(help_heading = HEADING, long = "worker", value_name = "WORKER")]
    workers: Vec<String>,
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
    /// Created at or after this time (RFC 3339).
    #[arg(help_heading = HEADING, long, value_name = "TIME")]
    created_after: Option<String>,
    /// Created before this time.
    #[arg(help_heading = HEADING, long, value_name = "TIME")]
    created_before: Option<String>,
    /// Finished at or after this time.
    #[arg(help_heading = HEADING, long, value_name = "TIME")]
    finished_after: Option<String>,
    /// Finished before this time.
    #[arg(help_heading = HEADING, long, value_name = "TIME")]
    finished_before: Option<String>,
    /// Ready at or after this time.
    #[arg(help_heading = HEADING, long, value_name = "TIME")]
    run_after: Option<String>,
    /// Ready before this time.
    #[arg(help_heading = HEADING, long, value_name = "TIME")]
    run_before: Option<String>,
    /// Idempotency key. Requires exactly one --queue.
    #[arg(help_heading = HEADING, long, value_name = "KEY")]
    idempotency_key: Option<String>,
    /// Text in the error message, case-insensitive.
    #[arg(help_heading = HEADING, long, value_name = "TEXT")]
    error_contains: Option<String>,
    /// Fingerprint of the error, as shown by `codeq dlq groups`.
    #[arg(help_heading = HEADING, long, value_name = "HEX")]
    fingerprint: Option<String>,
    /// Label of dead letters, from the policy of their queue.
    #[arg(help_heading = HEADING, long, value_name = "NAME")]
    topic: Option<String>,
    /// Label, for example region:eu. If repeated, a task must have all labels.
    #[arg(help_heading = HEADING, long = "label", value_name = "NAME:VALUE")]
    labels: Vec<String>,
}

/// A state of a task.
#[derive(Args)]
pub(crate) struct StateArgs {
    /// Task state; can be repeated.
    #[arg(help_heading = HEADING, long = "state", value_name = "STATE", ignore_case = true)]
    #[arg(value_parser = ["DELAYED", "READY", "LEASED", "COMPLETED", "FAILED", "DEAD", "CANCELLED"])]
    states: Vec<String>,
}

impl StateArgs {
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.states.iter().map(|state| ("state", state.to_ascii_uppercase()))
    }
}

impl FilterArgs {
    /// The conditions by their names on the wire.
    pub(crate) fn pairs(&self) -> Vec<(&'static str, String)> {
        let many =
            [("command", &self.queues), ("ids", &self.ids), ("workerId", &self.workers), ("label", &self.labels)];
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
            ("topic", &self.topic),
        ];
        let many = many.into_iter().flat_map(|(name, values)| values.iter().map(move |value| (name, value.clone())));
        many.chain(one.into_iter().filter_map(|(name, value)| Some((name, value.clone()?)))).collect()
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

/// A path with these parameters.
pub(crate) fn path_with(path: &str, pairs: &[(&'static str, String)]) -> String {
    let pairs: Vec<String> = pairs.iter().map(|(name, value)| format!("{name}={}", path_segment(value))).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_parameters_and_members() {
        let pairs = [("command", "a".to_owned()), ("command", "b".to_owned()), ("errorContains", "no way".to_owned())];
        assert_eq!(path_with("/x", &pairs), "/x?command=a&command=b&errorContains=no%20way");
        assert_eq!(as_object(&pairs), serde_json::json!({"command": ["a", "b"], "errorContains": "no way"}));
        assert_eq!((path_with("/x", &[]), as_object(&[])), ("/x".to_owned(), serde_json::json!({})));
    }
}
