//! A task of the source cluster, and the creation that continues it in another one.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::tasks::moving::file::{Fields, JsonText, Task};

/// The fields of a task that a creation has under the same name.
const OPTIONS: [&str; 8] =
    ["priority", "webhook", "retry", "expiresAt", "attemptTimeoutSeconds", "labels", "orderingKey", "fairnessKey"];

/// The fields of a task that a creation has as headers.
const HEADERS: [(&str, &str); 2] = [("traceParent", "traceparent"), ("traceState", "tracestate")];

/// The start of the keys of producer sessions. Servers before 0.4 show them, and they are no names of tasks.
const SESSION_KEY_PREFIX: &str = "codeq-session:";

/// An object of the API whose members keep their bytes.
#[derive(serde::Deserialize)]
pub(super) struct RawObject(BTreeMap<String, Box<RawValue>>);

impl RawObject {
    pub(super) fn get<T: DeserializeOwned>(&self, name: &str) -> Option<T> {
        serde_json::from_str(self.0.get(name)?.get()).ok()
    }

    /// Returns a text, or an empty one if the member is absent.
    pub(super) fn text(&self, name: &str) -> String {
        self.get(name).unwrap_or_default()
    }

    /// Returns a number, or 0 if the member is absent.
    pub(super) fn number(&self, name: &str) -> u64 {
        self.get(name).unwrap_or_default()
    }

    pub(super) fn json(&self, name: &str) -> anyhow::Result<JsonText> {
        self.0.get(name).cloned().map(JsonText).ok_or_else(|| anyhow::anyhow!("the server has not sent a {name}"))
    }

    /// Returns those of the members `names` that are present.
    pub(super) fn fields(&self, names: &[&str]) -> Fields {
        names.iter().filter_map(|&name| Some((name.to_owned(), self.get(name)?))).collect()
    }
}

/// A task of the source cluster.
#[derive(serde::Deserialize)]
pub(super) struct SourceTask(pub(super) RawObject);

impl SourceTask {
    pub(super) fn id(&self) -> String {
        self.0.text("id")
    }

    pub(super) fn ordering_key(&self) -> Option<String> {
        self.0.get("orderingKey")
    }

    /// Returns the idempotency key that its producer has chosen.
    pub(super) fn own_key(&self) -> Option<String> {
        self.0.get::<String>("idempotencyKey").filter(|key| !key.starts_with(SESSION_KEY_PREFIX))
    }

    fn is_leased(&self) -> bool {
        self.0.text("state") == "LEASED"
    }

    /// Returns the properties that cannot move, each with what `--force` makes of it.
    pub(super) fn obstacles(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let all = [
            (self.is_leased(), "is leased", "it moves as a ready task, and can run twice"),
            (!self.0.text("batchId").is_empty(), "belongs to a batch", "it moves without the batch and its inputs"),
            (
                self.0.get("savedStateOmitted") == Some(true),
                "has saved state",
                "it moves without it, and repeats its steps",
            ),
            (!self.0.text("payloadEncoding").is_empty(), "has a binary payload", "the payload becomes a base64 string"),
        ];
        all.into_iter().filter_map(|(applies, what, effect)| applies.then_some((what, effect)))
    }

    /// Returns the creation of the task. Without `key`, it gets one from its id, so that an import can be repeated.
    pub(super) fn creation(&self, key: Option<String>, run_at: Option<String>) -> anyhow::Result<Task> {
        let mut options = self.0.fields(&OPTIONS);
        // The attempt of a leased task does not count, as after a release.
        let used = self.0.number("attempts").saturating_sub(self.is_leased().into());
        options.insert("maxAttempts".into(), self.0.number("maxAttempts").saturating_sub(used).max(1).into());
        options.extend(run_at.map(|time| ("runAt".into(), time.into())));
        // `replace` binds a key for as long as `untilEnded`, but a repeated import would replace the task.
        if key.is_some() && matches!(self.0.text("idempotencyMode").as_str(), "untilEnded" | "replace") {
            options.insert("idempotencyMode".into(), "untilEnded".into());
        }
        options.insert("idempotencyKey".into(), Value::String(key.unwrap_or_else(|| format!("import:{}", self.id()))));
        let headers = HEADERS.iter().filter_map(|&(field, header)| Some((header.to_owned(), self.0.get(field)?)));
        Ok(Task {
            id: self.id(),
            queue: self.0.text("command"),
            payload: self.0.json("payload")?,
            options,
            headers: headers.collect(),
        })
    }
}
