//! `codeq task watch` and `codeq task create --wait`: wait for the result of a task.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use client::{AnyRequest, Client, Code, ResultRecord, path_segment};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::output;
use crate::output::record::{Format, render};
use crate::tasks::call::{CommandError, call};
use crate::tasks::task::target::TaskArgs;

#[derive(Args)]
pub(crate) struct WatchArgs {
    /// Maximum time to wait.
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = crate::duration::duration)]
    longest: Duration,
    #[command(flatten)]
    task: TaskArgs,
}

pub(super) fn watch(args: &WatchArgs) -> ExitCode {
    let mut completed = false;
    let TaskArgs { id, call: given } = &args.task;
    let watched =
        call(&given.endpoint, |client| wait_for_result(client, id, args.longest, given.format(), &mut completed));
    fail_unless(completed, watched)
}

/// The exit status of a command that waits for a task: a failure unless the task completed.
pub(super) fn fail_unless(completed: bool, status: ExitCode) -> ExitCode {
    if status == ExitCode::SUCCESS && !completed { ExitCode::FAILURE } else { status }
}

/// Waits up to `longest` for the end of the task `id`, and prints its result.
pub(super) async fn wait_for_result(
    client: Client,
    id: &str,
    longest: Duration,
    format: Format<'_>,
    completed: &mut bool,
) -> Result<(), CommandError> {
    #[derive(Deserialize)]
    struct ResultResponse {
        result: Box<RawValue>,
    }
    let begun = std::time::Instant::now();
    loop {
        let left = longest.saturating_sub(begun.elapsed());
        let wait = left.min(Duration::from_secs(60));
        let path = format!("/v1/codeq/tasks/{}/result?waitSeconds={}", path_segment(id), wait.as_secs_f64().ceil());
        match client.send(AnyRequest::get(&path).waiting(wait)).await {
            Ok(answer) => {
                let ResultResponse { result } = answer.json()?;
                let record: ResultRecord = serde_json::from_str(result.get()).map_err(anyhow::Error::from)?;
                *completed = record.is_completed();
                output::data(&render(result.get().as_bytes(), format));
                return Ok(());
            }
            Err(error) if error.is(Code::ResultNotFound) && left > wait => {}
            Err(error) if error.is(Code::ResultNotFound) => {
                return Err(CommandError::NotFound(format!("the task did not finish within {longest:?}")));
            }
            Err(error) => return Err(error.into()),
        }
    }
}
