//! `codeq task edit|redrive|cancel|cancel-many`.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, bail};
use api::json::{Int, Seconds, Text};
use api::v1::{EditBody, RedriveBody};
use clap::Args;
use client::{AnyRequest, Client, Repeat};

use crate::exit::failed;
use crate::remote::tokens::Side;
use crate::tasks::call::CommandError;
use crate::tasks::filter::{SelectionArgs, StateArgs};
use crate::tasks::input::read_json;
use crate::tasks::operation::{BulkArgs, run_bulk};
use crate::tasks::task::target::{TaskArgs, post};

#[derive(Args)]
pub(crate) struct EditArgs {
    /// Priority, 0 to 9. Tasks with priority 9 are claimed first.
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=9))]
    priority: Option<u8>,
    /// Delay before the task becomes ready. 0s makes it ready immediately.
    #[arg(long, value_parser = crate::duration::duration, conflicts_with = "run_at")]
    delay: Option<Duration>,
    /// Time at which the task becomes ready (RFC 3339).
    #[arg(long, value_name = "TIME")]
    run_at: Option<String>,
    #[command(flatten)]
    input: InputArgs,
    /// Maximum number of attempts.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    max_attempts: Option<u32>,
    /// URL that receives the result. An empty value removes it.
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    #[command(flatten)]
    task: TaskArgs,
}

#[derive(Args)]
pub(crate) struct RedriveOneArgs {
    #[command(flatten)]
    input: InputArgs,
    /// Ignore unique keys, ordering keys, the size of payloads and the state of batches.
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(hide_possible_values = true)]
    force: Option<bool>,
    #[command(flatten)]
    task: TaskArgs,
}

/// What the next attempt receives.
#[derive(Args)]
struct InputArgs {
    /// New payload: any JSON value except null, or `-` for standard input.
    #[arg(long, value_name = "JSON")]
    payload: Option<String>,
    /// Keep or clear the saved steps. Default: clear them if the payload changes.
    #[arg(long, value_name = "CHOICE", value_parser = ["keep", "clear"])]
    saved_state: Option<String>,
}

#[derive(Args)]
pub(crate) struct CancelManyArgs {
    /// Reason, stored with each task.
    #[arg(long, default_value = "")]
    pub(super) reason: String,
    /// Also cancel leased tasks. Their leases end immediately, and the server rejects later results from the workers.
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) states: StateArgs,
    #[command(flatten)]
    pub(super) filter: SelectionArgs,
    #[command(flatten)]
    pub(super) bulk: BulkArgs,
}

#[derive(Args)]
pub(crate) struct CancelArgs {
    /// Reason, stored with the task.
    #[arg(long, default_value = "")]
    pub(super) reason: String,
    /// End the lease immediately. The server rejects later results from the worker.
    #[arg(long)]
    pub(super) force: bool,
    #[command(flatten)]
    pub(super) task: TaskArgs,
}

pub(super) async fn cancel_many(client: Client, args: &CancelManyArgs) -> Result<(), CommandError> {
    let mut filter = args.filter.conditions(&client).await?;
    filter.extend(args.states.pairs());
    let options = [("reason", args.reason.as_str().into()), ("force", args.force.into())];
    run_bulk(&client, "/v1/codeq/tasks/cancel", &args.bulk, &filter, &options).await
}

pub(super) fn redrive(RedriveOneArgs { input, force, task }: &RedriveOneArgs) -> ExitCode {
    let payload = match input.payload.as_deref().map(|text| read_json("payload", text)).transpose() {
        Ok(payload) => payload,
        Err(error) => return failed(&format!("{error:#}")),
    };
    let saved_state = input.saved_state.as_deref().map(Text::from);
    let body = RedriveBody { payload: payload.as_deref(), saved_state, force: *force, ..RedriveBody::default() };
    post(Side::Producer, task, "/redrive", &body, Repeat::IfDefinite)
}

pub(super) fn edit(args: &EditArgs) -> ExitCode {
    let body = match changes(args) {
        Ok(body) => body,
        Err(error) => return failed(&format!("{error:#}")),
    };
    args.task.run(Side::Producer, async |client, task| {
        args.task.call.print(&client.send(AnyRequest::patch(&task.path(""), body.clone(), Repeat::Always)).await?);
        Ok(())
    })
}

/// The body of an edit.
fn changes(args: &EditArgs) -> Result<String> {
    let payload = args.input.payload.as_deref().map(|text| read_json("payload", text)).transpose()?;
    let body = serde_json::to_string(&EditBody {
        priority: args.priority.map(|priority| Int(priority.into())),
        delay: args.delay.map(Seconds::from),
        run_at: args.run_at.as_deref().map(Text::from),
        max_attempts: args.max_attempts.map(|attempts| Int(attempts.into())),
        webhook: args.webhook.as_deref().map(Text::from),
        payload: payload.as_deref(),
        saved_state: args.input.saved_state.as_deref().map(Text::from),
        ..EditBody::default()
    })?;
    if body == "{}" {
        bail!("no changes given: set at least one option, see codeq task edit --help");
    }
    Ok(body)
}
