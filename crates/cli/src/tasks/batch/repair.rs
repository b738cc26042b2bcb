//! `codeq batch redrive|rerun|skip`: continue a batch after a failure.

use std::process::ExitCode;

use api::v1::resources::Batch;
use clap::Args;
use client::{AnyRequest, Client, Repeat};
use serde_json::{Value, json};

use crate::output;
use crate::tasks::batch::show::print_batch;
use crate::tasks::batch::target::{BatchArgs, path_of};
use crate::tasks::call::{CommandError, call};
use crate::tasks::dlq::RedriveOptions;

#[derive(Args)]
pub(crate) struct RedriveArgs {
    /// Batch ID.
    id: String,
    #[command(flatten)]
    pub(super) options: RedriveOptions,
}

#[derive(Args)]
pub(crate) struct ChoiceArgs {
    #[command(flatten)]
    target: BatchArgs,
    /// Name or number of the task, as shown by `codeq batch tasks`. Digits always mean the number.
    task: String,
}

impl ChoiceArgs {
    pub(super) fn post(&self, rest: &str, repeat: Repeat) -> ExitCode {
        let task = self.task.parse::<u32>().map_or_else(|_| Value::from(self.task.as_str()), Value::from);
        let request = AnyRequest::post(&self.target.path(rest), json!({"task": task}).to_string(), repeat);
        let given = &self.target.call;
        call(&given.endpoint, |client| async move { print_batch(&client.send(request).await?, given) })
    }
}

pub(super) async fn redrive(client: Client, RedriveArgs { id, options }: &RedriveArgs) -> Result<(), CommandError> {
    options.run(&client, &path_of(id, "/redrive"), &[]).await?;
    // The redrive has succeeded, whatever becomes of this read.
    let batch = client.send(AnyRequest::get(&path_of(id, ""))).await;
    let batch: Batch<String> = batch.ok().and_then(|answer| answer.json().ok()).unwrap_or_default();
    if batch.state == "FAILED" && batch.counts.cancelled > 0 {
        output::note(&format!(
            "note: cancelled and expired tasks are not included; for them, run codeq batch redrive {id} \
             --state CANCELLED"
        ));
    }
    Ok(())
}
