//! The schedule that a command names.

use api::v1::resources::Schedule;
use clap::Args;
use client::{AnyRequest, Client, path_segment};

use crate::tasks::call::{CallArgs, CommandError};

#[derive(Args)]
pub(crate) struct ScheduleArgs {
    /// Queue name.
    #[arg(value_name = "QUEUE")]
    pub(super) command: String,
    /// Schedule name, unique in its queue.
    pub(super) name: String,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

impl ScheduleArgs {
    pub(super) fn path(&self, rest: &str) -> String {
        format!("/v1/codeq/schedules/{}/{}{rest}", path_segment(&self.command), path_segment(&self.name))
    }

    pub(super) async fn read(&self, client: &Client) -> Result<Schedule<String>, CommandError> {
        Ok(client.send(AnyRequest::get(&self.path(""))).await?.json()?)
    }
}
