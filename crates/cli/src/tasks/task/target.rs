//! The task that a command names, and requests about it.

use std::process::ExitCode;

use clap::Args;
use client::{AnyRequest, Client, Code, Repeat, path_segment};
use serde::Serialize;

use crate::remote::tokens::Side;
use crate::tasks::call::{CallArgs, CommandError, call_as};
use crate::tasks::pages::path_with;
use crate::tasks::received::ReceivedTask;
use crate::tasks::short_id::{self, Found};

#[derive(Args)]
pub(crate) struct TaskArgs {
    /// Task ID, short ID, or BATCH.NUMBER for a task of a batch.
    #[arg(env = "CODEQ_TASK_ID")]
    id: String,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

impl TaskArgs {
    /// Runs `work` for the task, as [`with_task`] does, and returns the exit status.
    pub(super) fn run(&self, side: Side, work: impl AsyncFn(&Client, &Target) -> Result<(), CommandError>) -> ExitCode {
        call_as(side, &self.call.endpoint, |client| async move {
            with_task(&client, &self.id, async |task| work(&client, task).await).await
        })
    }
}

/// A task by its full ID, or by its reference while it waits in its batch.
pub(crate) struct Target {
    pub(super) id: String,
    /// Its tenant, if that may differ from the one of the client.
    tenant: Option<String>,
}

impl Target {
    /// A task in the tenant of the client.
    pub(super) fn new(id: &str) -> Target {
        Target { id: id.into(), tenant: None }
    }

    pub(super) fn is_waiting(&self) -> bool {
        split_reference(&self.id).is_some()
    }

    pub(crate) fn path(&self, rest: &str) -> String {
        let tenant = self.tenant.clone().map(|tenant| ("tenant", tenant));
        path_with(&format!("/v1/codeq/tasks/{}{rest}", path_segment(&self.id)), tenant.as_slice())
    }
}

/// Runs `work` for the task with a reference, a full or a short ID. If the server refuses an ID because an operator has
/// named no single tenant, runs it again in the tenant of the task.
pub(crate) async fn with_task<T>(
    client: &Client,
    id: &str,
    work: impl AsyncFn(&Target) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    if let Some((batch, number)) = split_reference(id) {
        let found: ReceivedTask = client.send(AnyRequest::get(&Target::new(id).path(""))).await?.json()?;
        let task = Target::new(found.task().id.as_str());
        return match work(&task).await {
            Err(CommandError::Request(error)) if task.is_waiting() && error.is(Code::TaskNotFound) => {
                Err(CommandError::NotFound(format!(
                    "error: the task has not started; to continue without it, run codeq batch skip {batch} {number}"
                )))
            }
            done => done,
        };
    }
    if !short_id::is_short(id) {
        match work(&Target::new(id)).await {
            Err(CommandError::Request(error) | CommandError::JsonRequest(error)) if lacks_tenant(&error) => {}
            done => return done,
        }
    }
    let Found { id, tenant } = short_id::find(client, id).await?;
    work(&Target { id, tenant: Some(tenant) }).await
}

/// Returns the batch and the number in a reference.
fn split_reference(id: &str) -> Option<(&str, &str)> {
    id.split_once('.').filter(|(batch, _)| batch.starts_with("bat-"))
}

fn lacks_tenant(error: &client::Error) -> bool {
    error.is(Code::TenantInvalid) || error.problem().is_some_and(|problem| problem.field.as_deref() == Some("tenant"))
}

pub(super) fn post(side: Side, args: &TaskArgs, rest: &str, body: &impl Serialize, repeat: Repeat) -> ExitCode {
    let body = serde_json::to_string(body).expect("request bodies have string keys");
    args.run(side, async |client, task| {
        args.call.print(&client.send(AnyRequest::post(&task.path(rest), body.clone(), repeat)).await?);
        Ok(())
    })
}
