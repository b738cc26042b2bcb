//! The result of a task.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::json::{self, RawJson, Writer};
use crate::json_enum;
use crate::time::Time;
use crate::v1::task::fields::Id;
use crate::v1::task::record::{is_zero, maybe_text};

/// The result of a task.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(deny_unknown_fields)]
pub struct ResultRecord<'a> {
    /// The id of the task.
    pub task_id: Id,
    /// How the task ended.
    pub status: ResultStatus,
    /// The result, with its original bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<RawJson<'a>>,
    /// The error message.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub error: &'a str,
    /// The class of the exception behind `error`, if the worker reported it.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub error_type: &'a str,
    /// The stack trace of that exception. A line in its middle says if bytes are missing.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub error_stack: &'a str,
    /// The files of the result.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub artifacts: Vec<Artifact<'a>>,
    /// The time at which the task ended.
    pub completed_at: Time,
    /// The number of the delivery that ended the task, if one did.
    #[serde(skip_serializing_if = "is_zero")]
    pub attempt: u32,
}

/// A file of a result.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
#[schemars(!default, deny_unknown_fields)]
pub struct Artifact<'a> {
    /// The name, unique in the result.
    pub name: &'a str,
    /// Where clients read it.
    pub url: &'a str,
    /// The media type.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<&'a str>,
    /// The size in bytes, if the server stores the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
}

json_enum! {
    /// How a task ended.
    pub enum ResultStatus {
        /// It completed.
        Completed = "COMPLETED",
        /// It failed, is dead, or was cancelled.
        Failed = "FAILED",
    }
}

impl ResultRecord<'_> {
    /// Appends the same bytes as [`json::append`], without parsing the result. For the responses to workers.
    pub fn write(&self, out: &mut Vec<u8>) {
        let mut object = Writer::object(out);
        object.plain("taskId", self.task_id.as_str());
        object.plain("status", self.status.name());
        if let Some(RawJson(result)) = self.result {
            object.raw("result", result);
        }
        maybe_text(&mut object, "error", self.error);
        maybe_text(&mut object, "errorType", self.error_type);
        maybe_text(&mut object, "errorStack", self.error_stack);
        if !self.artifacts.is_empty() {
            object.value("artifacts", |out| json::append(&self.artifacts, out));
        }
        object.time("completedAt", self.completed_at.0);
        if self.attempt > 0 {
            object.number("attempt", self.attempt.into());
        }
        object.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writer_and_serde_give_equal_bytes() {
        for is_full in [true, false] {
            let artifact = Artifact { name: "a", url: "/a", content_type: Some("text/plain"), size: Some(3) };
            let record = ResultRecord {
                task_id: Id::new(*b"7b06e441-4628-8000-8000-000000030000"),
                status: ResultStatus::Failed,
                result: is_full.then_some(RawJson(b"[1, 2]")),
                error: if is_full { "a \"text\"" } else { "" },
                error_type: if is_full { "KeyError" } else { "" },
                error_stack: if is_full { "at\nat" } else { "" },
                artifacts: is_full.then_some(artifact).into_iter().collect(),
                completed_at: Time(1),
                attempt: is_full.into(),
            };
            let mut by_hand = Vec::new();
            record.write(&mut by_hand);
            assert_eq!(String::from_utf8(by_hand), String::from_utf8(json::to_vec(&record)));
        }
    }
}
