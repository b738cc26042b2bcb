//! `codeq value`: values with an expiry, such as the results of Celery.

use std::process::ExitCode;
use std::time::Duration;

use api::json::to_vec;
use api::v1::values::{CleanUpValuesBody, ValuesCleanedUp};
use clap::{Args, Subcommand};
use client::{AnyRequest, Client, Repeat};

use crate::duration::duration;
use crate::output;
use crate::output::progress::Progress;
use crate::output::record::{Format, render};
use crate::tasks::call::{CallArgs, CommandError, deletion};

#[derive(Subcommand)]
pub(crate) enum ValueCommand {
    /// Delete values before they expire. This includes unread results of Celery, and the parts of running chords.
    #[command(after_help = "Example:\n  codeq value cleanup --older-than 12h")]
    Cleanup(CleanupArgs),
}

#[derive(Args)]
pub(crate) struct CleanupArgs {
    /// Delete the values that were written at least this long ago. 0s means all.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    older_than: Duration,
    #[command(flatten)]
    call: CallArgs,
}

pub(crate) fn run(ValueCommand::Cleanup(args): &ValueCommand) -> ExitCode {
    deletion(&args.call.endpoint, Some("values".into()), |client| clean_up(client, args))
}

async fn clean_up(client: Client, args: &CleanupArgs) -> Result<(), CommandError> {
    let (mut totals, mut progress) = (ValuesCleanedUp::default(), Progress::new());
    loop {
        let (older_than, cursor) = (Some(args.older_than.into()), totals.next_cursor.as_deref().map(Into::into));
        let body = to_vec(&CleanUpValuesBody { older_than, cursor, ..CleanUpValuesBody::default() });
        let request = AnyRequest::post("/v1/codeq/admin/values/cleanup", body, Repeat::Always);
        let step: ValuesCleanedUp = client.send(request).await?.json()?;
        totals = ValuesCleanedUp { deleted: totals.deleted + step.deleted, kept: totals.kept + step.kept, ..step };
        if totals.next_cursor.is_none() {
            break;
        }
        progress.show(&format!("{} deleted", totals.deleted));
    }
    drop(progress);
    let ValuesCleanedUp { deleted, kept, .. } = totals;
    output::data(&match args.call.format() {
        Format::Table if kept == 0 => format!("values deleted: {deleted}"),
        Format::Table => format!(
            "values deleted: {deleted}\n\
             values kept: {kept}, because they were written before version 0.6; --older-than 0s deletes them"
        ),
        format => render(&to_vec(&totals), format),
    });
    Ok(())
}
