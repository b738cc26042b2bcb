//! `codeq task claim`, and the commands that extend or end a lease: the steps of a worker, by hand.

use std::process::ExitCode;
use std::time::Duration;

use api::json::{Int, Seconds, Text, to_vec};
use api::v1::task::ResultStatus;
use api::v1::{ClaimBody, HeartbeatBody, NackBody, ReleaseBody, ResultBody};
use clap::Args;
use client::{AnyRequest, Client, Repeat};
use serde::Serialize;

use crate::exit::usage_error;
use crate::output;
use crate::output::fields::items;
use crate::output::record::{Format, render};
use crate::remote::tokens::Side;
use crate::tasks::call::{CallArgs, CommandError, print_warnings};
use crate::tasks::input::read_json;
use crate::tasks::spelling::warn_if_unknown;
use crate::tasks::task::target::{TaskArgs, post};
use crate::tasks::used_steps::UsedSteps;

#[derive(Args)]
pub(crate) struct ClaimArgs {
    /// Queue names, in order of preference.
    #[arg(required = true, value_name = "QUEUE")]
    commands: Vec<String>,
    /// Maximum number of tasks to claim.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=100))]
    count: u8,
    /// Lease duration. Default: the lease duration of the queue.
    #[arg(long, value_parser = crate::duration::duration)]
    lease: Option<Duration>,
    /// Time to wait for a task, at most 30s.
    #[arg(long, default_value = "0s", value_parser = crate::duration::duration)]
    wait: Duration,
    /// Name of this worker process. The limit `max-consumers` of a queue counts processes with the same token by this
    /// name.
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

/// A claimed task.
#[derive(Args)]
pub(crate) struct LeaseArgs {
    /// Lease token from `codeq task claim`. Without it, the access token must belong to the worker that holds the
    /// lease.
    #[arg(long, env = "CODEQ_LEASE_TOKEN", hide_env_values = true)]
    pub(super) lease_token: Option<String>,
    #[command(flatten)]
    pub(super) task: TaskArgs,
}

#[derive(Args)]
pub(crate) struct HeartbeatArgs {
    /// New lease duration, from now. Default: the lease duration of the queue.
    #[arg(long, value_parser = crate::duration::duration)]
    extend: Option<Duration>,
    /// Completed part of the task in percent, shown to clients.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    progress: Option<u8>,
    /// Remark about the progress.
    #[arg(long, value_name = "TEXT", requires = "progress")]
    progress_text: Option<String>,
    #[command(flatten)]
    lease: LeaseArgs,
}

#[derive(Args)]
pub(crate) struct AbandonArgs {
    /// Delay before the task is ready again. Default: none.
    #[arg(long, value_parser = crate::duration::duration)]
    delay: Option<Duration>,
    #[command(flatten)]
    lease: LeaseArgs,
}

#[derive(Args)]
pub(crate) struct CompleteArgs {
    #[command(flatten)]
    lease: LeaseArgs,
    /// Result: a JSON object, or `-` for standard input.
    #[arg(default_value = "{}")]
    result: String,
}

#[derive(Args)]
pub(crate) struct FailArgs {
    /// Error message, stored with the task.
    #[arg(long)]
    error: String,
    #[command(flatten)]
    lease: LeaseArgs,
}

#[derive(Args)]
pub(crate) struct NackArgs {
    /// Reason, stored with the task.
    #[arg(long, default_value = "")]
    reason: String,
    /// Delay before the next attempt. Default: the backoff of the queue.
    #[arg(long, value_parser = crate::duration::duration)]
    delay: Option<Duration>,
    #[command(flatten)]
    lease: LeaseArgs,
}

impl LeaseArgs {
    /// Sends a request about a claimed task. A repetition is safe, because the first request ends the lease.
    fn send(&self, rest: &str, body: &impl Serialize) -> ExitCode {
        post(Side::Worker, &self.task, rest, body, Repeat::Always)
    }

    /// Sends the request that ends the attempt.
    fn end(&self, rest: &str, body: &impl Serialize) -> ExitCode {
        if let Some(token) = &self.lease_token {
            UsedSteps::of(token).forget();
        }
        self.send(rest, body)
    }

    fn token(&self) -> Option<Text<'_>> {
        self.lease_token.as_deref().map(Text::from)
    }
}

pub(super) async fn claim(client: Client, args: &ClaimArgs) -> Result<(), CommandError> {
    let body = ClaimBody {
        commands: Some(args.commands.iter().map(|queue| queue.as_str().into()).collect()),
        count: Some(Int(args.count.into())),
        wait: Some(args.wait.into()),
        lease: args.lease.map(Seconds::from),
        instance: args.instance.as_deref().map(Text::from),
        ..ClaimBody::default()
    };
    let request = AnyRequest::post("/v1/codeq/tasks/claim/batch", to_vec(&body), Repeat::IfDefinite);
    let answer = client.send(request.waiting(args.wait)).await?;
    if answer.status == 204 {
        for queue in &args.commands {
            warn_if_unknown(&client, queue).await;
        }
        return Err(CommandError::NotFound("no task is ready to claim".into()));
    }
    print_warnings(&answer);
    let text = String::from_utf8_lossy(&answer.body);
    let tasks = items(&text, "tasks");
    match args.call.format() {
        Format::Table => {
            let tables: Vec<String> = tasks.iter().map(|task| render(task.as_bytes(), Format::Table)).collect();
            output::data(&tables.join("\n\n"));
        }
        Format::Json => output::data(&tasks.join("\n")),
        Format::Fields(fields) => fields.print(&tasks),
    }
    Ok(())
}

pub(super) fn complete(CompleteArgs { lease, result }: &CompleteArgs) -> ExitCode {
    let result = match read_json("result", result) {
        Ok(result) => result,
        Err(error) => return usage_error(&format!("{error:#}")),
    };
    let (status, result) = (Some(ResultStatus::Completed.name().into()), Some(&*result));
    lease.end("/result", &ResultBody { status, result, lease_token: lease.token(), ..ResultBody::default() })
}

pub(super) fn fail(FailArgs { error, lease }: &FailArgs) -> ExitCode {
    let (status, error) = (Some(ResultStatus::Failed.name().into()), Some(error.as_str().into()));
    lease.end("/result", &ResultBody { status, error, lease_token: lease.token(), ..ResultBody::default() })
}

pub(super) fn nack(NackArgs { reason, delay, lease }: &NackArgs) -> ExitCode {
    let (reason, delay) = (Some(reason.as_str().into()), delay.map(Seconds::from));
    lease.end("/nack", &NackBody { reason, delay, lease_token: lease.token(), ..NackBody::default() })
}

pub(super) fn abandon(AbandonArgs { delay, lease }: &AbandonArgs) -> ExitCode {
    let delay = delay.map(Seconds::from);
    lease.end("/abandon", &ReleaseBody { delay, lease_token: lease.token(), ..ReleaseBody::default() })
}

pub(super) fn heartbeat(args: &HeartbeatArgs) -> ExitCode {
    let body = HeartbeatBody {
        extend: args.extend.map(Seconds::from),
        progress: args.progress.map(f64::from),
        progress_text: args.progress_text.as_deref().map(Text::from),
        lease_token: args.lease.token(),
        ..HeartbeatBody::default()
    };
    args.lease.send("/heartbeat", &body)
}
