//! `codeq task claim`, and the commands that extend or end a lease: the steps of a worker, by hand.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use client::{AnyRequest, Client, Repeat};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::duration::seconds;
use crate::exit::usage_error;
use crate::output;
use crate::output::record::{Format, render};
use crate::remote::tokens::Side;
use crate::tasks::call::{CallArgs, CommandError, print_warnings};
use crate::tasks::input::read_json;
use crate::tasks::spelling::warn_if_unknown;
use crate::tasks::task::target::{TaskArgs, post};

#[derive(Args)]
pub(crate) struct ClaimArgs {
    /// Queue names, in order of preference.
    #[arg(required = true, value_name = "QUEUE")]
    commands: Vec<String>,
    /// Maximum number of tasks to claim.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=10))]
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
    pub(super) extend: Option<Duration>,
    /// Completed part of the task in percent, shown to clients.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(super) progress: Option<u8>,
    /// Remark about the progress.
    #[arg(long, value_name = "TEXT", requires = "progress")]
    pub(super) progress_text: Option<String>,
    #[command(flatten)]
    pub(super) lease: LeaseArgs,
}

#[derive(Args)]
pub(crate) struct AbandonArgs {
    /// Delay before the task is ready again. Default: none.
    #[arg(long, value_parser = crate::duration::duration)]
    pub(super) delay: Option<Duration>,
    #[command(flatten)]
    pub(super) lease: LeaseArgs,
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
    pub(super) error: String,
    #[command(flatten)]
    pub(super) lease: LeaseArgs,
}

#[derive(Args)]
pub(crate) struct NackArgs {
    /// Reason, stored with the task.
    #[arg(long, default_value = "")]
    pub(super) reason: String,
    /// Delay before the next attempt. Default: the backoff of the queue.
    #[arg(long, value_parser = crate::duration::duration)]
    pub(super) delay: Option<Duration>,
    #[command(flatten)]
    pub(super) lease: LeaseArgs,
}

impl LeaseArgs {
    /// Sends a request about a claimed task. A repetition is safe, because the first request ends the lease.
    pub(super) fn send(self, rest: &str, body: Value) -> ExitCode {
        let Value::Object(mut body) = body else { unreachable!("bodies are objects") };
        body.extend(self.lease_token.map(|token| ("leaseToken".to_owned(), token.into())));
        body.retain(|_, value| !value.is_null());
        post(Side::Worker, &self.task, rest, &Value::Object(body), Repeat::Always)
    }
}

pub(super) async fn claim(client: Client, args: &ClaimArgs) -> Result<(), CommandError> {
    #[derive(Deserialize)]
    struct ClaimResponse {
        tasks: Vec<Box<RawValue>>,
    }
    let mut body = json!({
        "commands": args.commands,
        "count": args.count,
        "waitSeconds": seconds(args.wait),
        "leaseSeconds": args.lease.map(seconds),
        "instance": args.instance,
    });
    body.as_object_mut().expect("it is one").retain(|_, value| !value.is_null());
    let request = AnyRequest::post("/v1/codeq/tasks/claim/batch", body.to_string(), Repeat::IfDefinite);
    let answer = client.send(request.waiting(args.wait)).await?;
    if answer.status == 204 {
        for queue in &args.commands {
            warn_if_unknown(&client, queue).await;
        }
        return Err(CommandError::NotFound("no task is ready to claim".into()));
    }
    print_warnings(&answer);
    let ClaimResponse { tasks } = answer.json()?;
    let tasks: Vec<&str> = tasks.iter().map(|task| task.get()).collect();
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
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Completion<'a> {
        status: &'a str,
        /// Sent unchanged, so that large numbers keep their precision.
        result: Box<RawValue>,
        #[serde(skip_serializing_if = "Option::is_none")]
        lease_token: Option<&'a str>,
    }
    let result = match read_json(result) {
        Ok(result) => result,
        Err(error) => return usage_error(&format!("{error:#}")),
    };
    let body = Completion { status: "COMPLETED", result, lease_token: lease.lease_token.as_deref() };
    post(Side::Worker, &lease.task, "/result", &body, Repeat::Always)
}
