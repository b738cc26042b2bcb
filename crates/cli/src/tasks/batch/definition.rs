//! The queues in the JSON that defines a batch or its tasks.
//!
//! A task may say `queue`, as the command line does, where the API says `command`. JSON without that name keeps its
//! bytes, by which the server recognises a repeated request. The server also reports all mistakes in the structure.

use std::collections::BTreeSet;

use client::Client;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::value::{RawValue, to_raw_value};

use crate::tasks::received::Members;
use crate::tasks::spelling::warn_if_any_similar;

/// The queues of the tasks that were read. Each method that reads returns whether it has changed the JSON.
#[derive(Default)]
pub(crate) struct Queues(BTreeSet<String>);

impl Queues {
    /// Reads an object with `tasks` and `callbacks`.
    pub(crate) fn read_batch(&mut self, json: &mut Box<RawValue>) -> bool {
        edit(json, |batch: &mut Members| {
            let mut has_changed = false;
            if let Some(tasks) = batch.get_mut("tasks") {
                has_changed |= edit::<Vec<Box<RawValue>>>(tasks, |tasks| self.read_tasks(tasks.iter_mut()));
            }
            if let Some(callbacks) = batch.get_mut("callbacks") {
                has_changed |= edit::<Members>(callbacks, |callbacks| self.read_tasks(callbacks.values_mut()));
            }
            has_changed
        })
    }

    fn read_tasks<'a>(&mut self, tasks: impl Iterator<Item = &'a mut Box<RawValue>>) -> bool {
        let mut has_changed = false;
        for task in tasks {
            has_changed |= self.read_task(task);
        }
        has_changed
    }

    pub(super) fn read_task(&mut self, json: &mut Box<RawValue>) -> bool {
        edit(json, |task: &mut Members| {
            let has_command = task.keys().any(|name| name.eq_ignore_ascii_case("command"));
            let queue = if has_command { None } else { task.remove("queue") };
            let has_changed = queue.is_some();
            task.extend(queue.map(|queue| ("command".to_owned(), queue)));
            self.0.extend(task.get("command").and_then(|name| serde_json::from_str::<String>(name.get()).ok()));
            has_changed
        })
    }

    /// Warns about queues that may be mistyped.
    pub(crate) async fn check_spelling(&self, client: &Client) {
        warn_if_any_similar(client, &self.0).await;
    }
}

/// Passes `json` to `change` if it is a `T`, and replaces it if that returns true.
fn edit<T: Serialize + DeserializeOwned>(json: &mut Box<RawValue>, change: impl FnOnce(&mut T) -> bool) -> bool {
    let Ok(mut value) = serde_json::from_str::<T>(json.get()) else { return false };
    let has_changed = change(&mut value);
    if has_changed {
        *json = to_raw_value(&value).expect("it was JSON");
    }
    has_changed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(given: &str, sent: &str, names: &[&str]) {
        let (mut json, mut queues) = (RawValue::from_string(given.into()).unwrap(), Queues::default());
        queues.read_batch(&mut json);
        assert_eq!(json.get(), sent);
        assert_eq!(queues.0.iter().map(String::as_str).collect::<Vec<_>>(), names);
    }

    #[test]
    fn only_the_queue_of_a_task_is_renamed() {
        check(
            r#"{"tasks":[{"queue":"a","payload":{"queue": 1.50}}],"callbacks":{"died":{"queue":"b"}}}"#,
            r#"{"callbacks":{"died":{"command":"b"}},"tasks":[{"command":"a","payload":{"queue": 1.50}}]}"#,
            &["a", "b"],
        );
        let unchanged = r#"{"tasks": [{"queue": "b", "command": "a"}, 7], "callbacks": []}"#;
        check(unchanged, unchanged, &["a"]);
    }
}
