//! Finds the task that a short ID means. The dashboard shows short IDs, such as `70001`.

use anyhow::anyhow;
use client::Client;

use crate::output::table::{cell, cells, columns};
use crate::tasks::call::CommandError;
use crate::tasks::pages::Pages;
use crate::tasks::received::ReceivedTask;

/// Whether `id` has the form of a short ID.
pub(super) fn is_short(id: &str) -> bool {
    (4..16).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The full ID and the tenant of a task.
pub(super) struct Found {
    pub(super) id: String,
    pub(super) tenant: String,
}

/// Finds the task with a short or a full ID, in all tenants that the client can list.
///
/// # Errors
/// No task has this ID, or several do. Each shard can have one with the same short ID.
pub(super) async fn find(client: &Client, id: &str) -> Result<Found, CommandError> {
    let condition = (if is_short(id) { "shortId" } else { "ids" }, id.to_owned());
    let tasks: Vec<ReceivedTask> = Pages::new("/v1/codeq/tasks", "tasks", vec![condition]).all(client).await?;
    match &tasks.iter().map(ReceivedTask::task).collect::<Vec<_>>()[..] {
        [] => Err(CommandError::NotFound(format!("error: no task has the ID {id}"))),
        [task] => Ok(Found { id: cell(&task.id), tenant: cell(&task.tenant_id) }),
        several => {
            let rows =
                several.iter().map(|task| cells![task.id, task.tenant_id, task.command, task.state, task.created_at]);
            let candidates = columns(&rows.collect::<Vec<_>>()).join("\n  ");
            Err(anyhow!("{} tasks have the short ID {id}; use a full ID:\n  {candidates}", several.len()).into())
        }
    }
}
