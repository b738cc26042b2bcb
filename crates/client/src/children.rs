//! What a running task adds to its own batch.

use serde::Serialize;

use crate::batches::{Batch, BatchTask, NewBatch, in_parts, traced};
use crate::client::Client;
use crate::error::Error;
use crate::repeat::Repeat;
use crate::request::{body, path_segment};

/// Tasks or a child batch that a running task adds to its batch, with [`Job::add`](crate::Job::add).
///
/// Equal children of a task are added once, however many attempts it has. If their payloads can differ between
/// attempts, as times and the order of a `HashMap` do, give them a [`key`](Children::key).
#[derive(Clone, Debug)]
#[must_use]
pub struct Children {
    content: Content,
    key: Option<String>,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Content {
    Tasks(Vec<BatchTask>),
    Batch(NewBatch),
}

impl Children {
    /// Tasks for the same batch. A long list takes several requests, so each attempt must give it the same order.
    pub fn tasks<T: Into<BatchTask>>(tasks: impl IntoIterator<Item = T>) -> Children {
        Children { content: Content::Tasks(tasks.into_iter().map(Into::into).collect()), key: None }
    }

    /// A child batch, which counts as one task of its parent. It cannot be open.
    pub fn batch(batch: NewBatch) -> Children {
        Children { content: Content::Batch(batch), key: None }
    }

    /// Identifies the children by this key instead of their content. Later children with the key are not added.
    pub fn key(self, key: &str) -> Children {
        Children { key: Some(key.into()), ..self }
    }
}

impl Client {
    /// Adds children to the batch of the leased task `id`. Returns the id of the batch that has their tasks.
    ///
    /// # Errors
    /// See [`Error`]. `not_in_batch` if the task has no batch, `batch_sealed` if that is cancelled, `lease_lost` or
    /// `not_in_progress` if the lease has ended.
    pub async fn add_children(&self, id: &str, token: &str, children: Children) -> Result<String, Error> {
        let mut requests = match children.content {
            Content::Tasks(tasks) => in_parts(self.hooked(tasks)).map(Content::Tasks).collect(),
            Content::Batch(batch) => vec![Content::Batch(self.hooked_batch(batch))],
        };
        if requests.is_empty() {
            requests.push(Content::Tasks(Vec::new()));
        }
        let mut batch_id = String::new();
        for (number, content) in requests.iter().enumerate() {
            let key =
                children.key.as_ref().map(|key| if number == 0 { key.clone() } else { format!("{key}#{number}") });
            batch_id = self.send_children(id, &Request { lease_token: token, key, content }).await?;
        }
        Ok(batch_id)
    }

    async fn send_children(&self, id: &str, request: &Request<'_>) -> Result<String, Error> {
        let (Content::Tasks(tasks) | Content::Batch(NewBatch { tasks, .. })) = request.content;
        let call =
            self.post(&format!("/v1/codeq/tasks/{}/children", path_segment(id)), body(request), Repeat::Always)?;
        Ok(self.ask::<Batch>(&traced(call, tasks)).await?.batch_id)
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    lease_token: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(flatten)]
    content: &'a Content,
}
