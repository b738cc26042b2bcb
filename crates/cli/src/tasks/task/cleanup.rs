//! `codeq task cleanup`: deletes ended tasks before their retention time is over.

use std::time::Duration;

use api::json::{Int, to_vec};
use api::v1::CleanupBody;
use clap::Args;
use client::{AnyRequest, Client, Repeat};
use serde::{Deserialize, Serialize};

use crate::duration::duration;
use crate::output;
use crate::output::progress::Progress;
use crate::output::record::{Format, render};
use crate::tasks::call::{CallArgs, CommandError};

const TASKS_PER_REQUEST: i64 = 10_000;

#[derive(Args)]
pub(crate) struct CleanupArgs {
    /// Delete the tasks that ended at least this long ago. 0s means all.
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    older_than: Duration,
    /// Also delete dead letters.
    #[arg(long)]
    dead: bool,
    /// Also delete tasks whose idempotency keys are still bound. A repeated creation then creates a second task.
    #[arg(long)]
    keyed: bool,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Response {
    deleted: u64,
    kept: u64,
    next_cursor: Option<String>,
}

#[derive(Default, Serialize)]
struct Totals {
    deleted: u64,
    kept: u64,
}

pub(super) async fn clean_up(client: Client, args: &CleanupArgs) -> Result<(), CommandError> {
    let mut totals = Totals::default();
    let outcome = delete_all(&client, args, &mut totals).await;
    let Totals { deleted, kept } = totals;
    if outcome.is_err() && deleted > 0 {
        output::note(&format!("tasks deleted before the error: {deleted}; run the command again to continue"));
    }
    outcome?;
    output::data(&match args.call.format() {
        Format::Table if kept == 0 => format!("tasks deleted: {deleted}"),
        Format::Table => format!(
            "tasks deleted: {deleted}\n\
             tasks kept: {kept}, because their idempotency keys are still bound; --keyed deletes them"
        ),
        format => render(&to_vec(&totals), format),
    });
    Ok(())
}

async fn delete_all(client: &Client, args: &CleanupArgs, totals: &mut Totals) -> Result<(), CommandError> {
    let mut progress = Progress::new();
    let mut cursor: Option<String> = None;
    loop {
        let body = to_vec(&CleanupBody {
            limit: Some(Int(TASKS_PER_REQUEST)),
            older_than: Some(args.older_than.into()),
            dead: Some(args.dead),
            keyed: Some(args.keyed),
            cursor: cursor.as_deref().map(Into::into),
            ..CleanupBody::default()
        });
        let request = AnyRequest::post("/v1/codeq/admin/tasks/cleanup", body, Repeat::Always);
        let response: Response = client.send(request).await?.json()?;
        totals.deleted += response.deleted;
        totals.kept += response.kept;
        cursor = response.next_cursor;
        if cursor.is_none() {
            return Ok(());
        }
        progress.show(&format!("{} deleted, {} kept", totals.deleted, totals.kept));
    }
}
