//! What a running task adds to its own batch.

use std::collections::BTreeMap;

use api::value::canonical;
use ring::digest::{SHA256, digest};
use serde::Serialize;

use crate::batch_state::Batch;
use crate::batches::{BatchTask, NewBatch, in_parts, traced};
use crate::client::Client;
use crate::connection::Answer;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::{Call, body, path_segment};

/// Tasks or a child batch that a running task adds to its batch, with [`Job::add`](crate::Job::add).
///
/// A later attempt adds only the children that are new. The server recognises each by its content, as the hooks have
/// left it. Give a task a [key](BatchTask::key) if its content differs between attempts, as a time does, or if it must
/// not count as the equal task of another call.
#[derive(Clone, Debug)]
#[must_use]
pub struct Children {
    content: Content,
    key: Option<String>,
    batch_key: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Content {
    Tasks(Vec<BatchTask>),
    Batch(NewBatch),
}

impl Children {
    /// Tasks for the same batch. Equal tasks in the list all run. A long list takes several requests.
    pub fn tasks<T: Into<BatchTask>>(tasks: impl IntoIterator<Item = T>) -> Children {
        Children { content: Content::Tasks(tasks.into_iter().map(Into::into).collect()), key: None, batch_key: None }
    }

    /// A child batch, which counts as one task of its parent. It cannot be open.
    pub fn batch(batch: NewBatch) -> Children {
        Children { content: Content::Batch(batch), key: None, batch_key: None }
    }

    /// Identifies these children together. Later ones with this key are not added, and cause a warning if they differ.
    /// Each request of a long list has its own key, so all attempts must give the list the same order.
    pub fn key(self, key: &str) -> Children {
        Children { key: Some(key.into()), ..self }
    }

    /// Identifies a child batch. A later one with this key adds the tasks that it lacks. The server refuses it for
    /// [`Children::tasks`].
    pub fn batch_key(self, key: &str) -> Children {
        Children { batch_key: Some(key.into()), ..self }
    }
}

impl Client {
    /// Adds children to the batch of the leased task `id`. Returns the id of the batch that has their tasks.
    ///
    /// # Errors
    /// See [`Error`]. `not_in_batch` if the task has no batch, `batch_sealed` if that is cancelled, `lease_lost` or
    /// `not_in_progress` if the lease has ended.
    pub async fn add_children(&self, id: &str, token: &str, children: Children) -> Result<String, Error> {
        self.add_children_with(id, token, children, |call| async move { self.call(&call).await.outcome }).await
    }

    /// Passes each request to `send`.
    pub(crate) async fn add_children_with<F: Future<Output = Result<Answer, Error>>>(
        &self,
        id: &str,
        token: &str,
        children: Children,
        send: impl Fn(Call) -> F,
    ) -> Result<String, Error> {
        let mut requests = match children.content {
            Content::Tasks(tasks) => {
                // The server compares the tasks of a request that has a key only if one of them has a key too.
                let is_compared = children.key.is_none() || tasks.iter().any(|task| task.key.is_some());
                let mut parts: Vec<_> = in_parts(self.hooked(tasks)).collect();
                if is_compared && parts.len() > 1 {
                    number_equals(&mut parts);
                }
                parts.into_iter().map(Content::Tasks).collect()
            }
            Content::Batch(batch) => vec![Content::Batch(self.hooked_batch(batch))],
        };
        if requests.is_empty() {
            requests.push(Content::Tasks(Vec::new()));
        }
        let (mut batch_id, batch_key) = (String::new(), children.batch_key.as_deref());
        for (number, content) in requests.iter().enumerate() {
            let key =
                children.key.as_ref().map(|key| if number == 0 { key.clone() } else { format!("{key}#{number}") });
            let call = self.children_call(id, &Request { lease_token: token, key, batch_key, content })?;
            batch_id = self.read::<Batch>(&send(call).await?)?.batch_id;
        }
        Ok(batch_id)
    }

    fn children_call(&self, id: &str, request: &Request<'_>) -> Result<Call, Error> {
        let (Content::Tasks(tasks) | Content::Batch(NewBatch { tasks, .. })) = request.content;
        let call =
            self.post(&format!("/v1/codeq/tasks/{}/children", path_segment(id)), body(request), Repeat::Always)?;
        Ok(traced(call, tasks))
    }
}

/// Numbers the tasks that an earlier part has too, because the server counts only within a request.
fn number_equals(parts: &mut [Vec<BatchTask>]) {
    // By the digest of a content: its first part, and its number of tasks.
    let mut seen: BTreeMap<Vec<u8>, (usize, u64)> = BTreeMap::new();
    for (number, part) in parts.iter_mut().enumerate() {
        for task in part.iter_mut().filter(|task| task.key.is_none()) {
            let json = serde_json::to_string(&*task).expect("a task has string keys");
            let content = digest(&SHA256, canonical(&json).unwrap_or(json).as_bytes());
            let (first_part, count) = seen.entry(content.as_ref().to_vec()).or_insert((number, 0));
            task.occurrence = (*first_part < number).then_some(*count);
            *count += 1;
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    lease_token: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_key: Option<&'a str>,
    #[serde(flatten)]
    content: &'a Content,
}

#[cfg(test)]
mod tests {
    use serde_json::value::RawValue;

    use super::*;
    use crate::task::NewTask;

    #[test]
    fn only_the_equals_of_earlier_parts_are_numbered() {
        let task = |json: &str| {
            let payload = RawValue::from_string(json.into()).unwrap();
            BatchTask::from(NewTask::new("a", &payload).unwrap())
        };
        let (one, same) = (r#"{"a":1,"b":2}"#, r#"{"b":2, "a":1}"#);
        let mut parts = [vec![task(one), task(one)], vec![task("3"), task(same), task(one).key("k"), task(one)]];
        number_equals(&mut parts);
        let numbers: Vec<_> = parts.iter().flatten().map(|task| task.occurrence).collect();
        assert_eq!(numbers, [None, None, None, Some(2), None, Some(3)]);
    }
}
