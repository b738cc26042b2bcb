//! A task in a response. The types of the API borrow their texts, so this module owns them.

use std::collections::BTreeMap;

use api::v1::task::{Task, TaskOptions};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::output::table::error_cell;

/// The members of an object, with their original bytes.
pub(super) type Members = BTreeMap<String, Box<RawValue>>;

/// A task as a server has sent it.
#[derive(Deserialize)]
#[serde(try_from = "Members")]
pub(super) struct ReceivedTask {
    pub(super) members: Members,
    /// The members that are neither objects nor arrays. A payload can be nested too deeply for a `Value`.
    scalars: Value,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Waiting {
    limit: Option<String>,
    depends_on: Vec<String>,
    depends_on_all: bool,
}

impl TryFrom<Members> for ReceivedTask {
    type Error = serde_json::Error;

    fn try_from(members: Members) -> Result<ReceivedTask, serde_json::Error> {
        let scalars = members.iter().filter(|(_, json)| !json.get().starts_with(['{', '[']));
        let scalars: Value =
            scalars.filter_map(|(name, json)| Some((name, json.get().parse::<Value>().ok()?))).collect();
        Task::<&str>::deserialize(&scalars)?;
        TaskOptions::deserialize(&scalars)?;
        Ok(ReceivedTask { members, scalars })
    }
}

impl ReceivedTask {
    pub(super) fn task(&self) -> Task<'_, &str> {
        Task::deserialize(&self.scalars).expect("`try_from` has checked it")
    }

    pub(super) fn options(&self) -> TaskOptions<'_> {
        TaskOptions::deserialize(&self.scalars).expect("`try_from` has checked it")
    }

    /// Describes what the task waits for, if it waits in its batch.
    pub(super) fn waits_for(&self) -> Option<String> {
        let Waiting { limit, mut depends_on, depends_on_all } =
            serde_json::from_str(self.members.get("waiting")?.get()).ok()?;
        depends_on.extend(depends_on_all.then(|| "all other tasks of its batch".to_owned()));
        Some(match limit {
            Some(limit) => format!("room in its queue ({limit})"),
            None if depends_on.is_empty() => "its batch".into(),
            None => depends_on.join(", "),
        })
    }

    /// Formats the error as one short line. A task that has not ended has only `last_error`.
    pub(super) fn error_cell(&self) -> String {
        let task = self.task();
        error_cell(&[task.error_summary.as_deref().unwrap_or_default(), task.error, task.last_error])
    }
}
