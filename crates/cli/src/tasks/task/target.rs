//! The task that a command names, and requests about it.

use std::process::ExitCode;

use clap::Args;
use client::{AnyRequest, Repeat, path_segment};
use serde::Serialize;

use crate::remote::tokens::Side;
use crate::tasks::call::{CallArgs, call_as};

#[derive(Args)]
pub(crate) struct TaskArgs {
    /// Task ID.
    #[arg(env = "CODEQ_TASK_ID")]
    pub(super) id: String,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

impl TaskArgs {
    pub(super) fn path(&self, rest: &str) -> String {
        format!("/v1/codeq/tasks/{}{rest}", path_segment(&self.id))
    }
}

pub(super) fn post(side: Side, task: &TaskArgs, rest: &str, body: &impl Serialize, repeat: Repeat) -> ExitCode {
    let body = serde_json::to_string(body).expect("request bodies have string keys");
    call_as(side, &task.call.endpoint, |client| async move {
        let request = AnyRequest::post(&task.path(rest), body, repeat);
        task.call.print(&client.send(request).await?);
        Ok(())
    })
}
