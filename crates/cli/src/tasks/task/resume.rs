//! What a running task leaves for others: children in its batch, and saved state for its later attempts.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, anyhow};
use api::v1::limits::NAME_BYTES_MAX;
use clap::Args;
use client::{AnyRequest, Client, Repeat};
use serde_json::value::{RawValue, to_raw_value};

use crate::exit::usage_error;
use crate::output;
use crate::remote::tokens::Side;
use crate::tasks::batch::definition::Queues;
use crate::tasks::batch::show::print_batch;
use crate::tasks::call::CommandError;
use crate::tasks::input::{read_document, read_json};
use crate::tasks::pages::parse;
use crate::tasks::received::Members;
use crate::tasks::task::lease::LeaseArgs;
use crate::tasks::task::target::Target;
use crate::tasks::used_steps::UsedSteps;

#[derive(Args)]
pub(crate) struct SpawnArgs {
    #[command(flatten)]
    lease: LeaseArgs,
    /// JSON object with `tasks` or `batch`, a file that has it, or `-` for standard input.
    #[arg(value_name = "JSON|FILE", default_value = "-")]
    children: String,
}

#[derive(Args)]
pub(crate) struct SaveArgs {
    #[command(flatten)]
    lease: LeaseArgs,
    /// JSON object with the values by name, or `-` for standard input.
    #[arg(value_name = "JSON", default_value = "-")]
    state: String,
}

#[derive(Args)]
pub(crate) struct StepArgs {
    #[command(flatten)]
    lease: LeaseArgs,
    /// Name of the step, unique within the task. A second step with this name in one attempt is an error.
    #[arg(long, value_parser = step_name)]
    name: String,
    /// Program to run, with its arguments.
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

fn step_name(name: &str) -> Result<String, String> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len());
    is_valid.then(|| name.to_owned()).ok_or_else(|| format!("the name of a step has 1 to {NAME_BYTES_MAX} bytes"))
}

pub(super) fn spawn(SpawnArgs { lease, children }: &SpawnArgs) -> ExitCode {
    let (members, queues) = match read_children(children) {
        Ok(read) => read,
        Err(error) => return usage_error(&format!("{error:#}")),
    };
    lease.task.run(Side::Worker, async |client, task| {
        queues.check_spelling(client).await;
        let answer = client.send(request(lease, task, "/children", members.clone())).await;
        print_batch(&answer.map_err(CommandError::JsonRequest)?, &lease.task.call)
    })
}

fn read_children(text: &str) -> anyhow::Result<(Members, Queues)> {
    let (mut children, mut queues) = (read_document(text)?, Queues::default());
    queues.read_batch(&mut children);
    let mut members: Members = serde_json::from_str(children.get()).context("expected an object")?;
    if let Some(batch) = members.get_mut("batch") {
        queues.read_batch(batch);
    }
    Ok((members, queues))
}

pub(super) fn save(SaveArgs { lease, state }: &SaveArgs) -> ExitCode {
    let members = match read_json("state", state) {
        Ok(state) => Members::from([("state".into(), state)]),
        Err(error) => return usage_error(&format!("{error:#}")),
    };
    lease.task.run(Side::Worker, async |client, task| {
        let answer =
            client.send(request(lease, task, "/save", members.clone())).await.map_err(CommandError::JsonRequest)?;
        lease.task.call.print(&answer);
        Ok(())
    })
}

/// Returns a request with the lease token. Its repetition has no further effect.
fn request(lease: &LeaseArgs, task: &Target, rest: &str, mut members: Members) -> AnyRequest {
    members.extend(lease.lease_token.as_ref().map(|token| ("leaseToken".into(), json(token))));
    AnyRequest::post(&task.path(rest), json(&members).get().to_owned(), Repeat::Always)
}

fn json(value: &impl serde::Serialize) -> Box<RawValue> {
    to_raw_value(value).expect("texts and maps of them are JSON")
}

/// Runs a step. The exit status is that of its program if that fails.
pub(super) fn step(args: &StepArgs) -> ExitCode {
    let failure = Cell::new(None);
    let status = args.lease.task.run(Side::Worker, async |client, task| {
        failure.set(run_step(client, task, args).await?);
        Ok(())
    });
    failure.get().unwrap_or(status)
}

async fn run_step(
    client: &Client,
    task: &Target,
    StepArgs { lease, name, program }: &StepArgs,
) -> Result<Option<ExitCode>, CommandError> {
    let members: Members = client.send(AnyRequest::get(&task.path(""))).await?.json()?;
    let saved: Members = parse(members.get("savedState").map_or("{}", |saved| saved.get()))?;
    let used = lease.lease_token.as_deref().map(UsedSteps::of);
    match &used {
        Some(used) => used.check(name, program)?,
        None if saved.contains_key(name) => {
            output::note(&format!("warning: step {name:?} has run before; to detect a loop, set --lease-token"));
        }
        None => {}
    }
    let printed = match saved.get(name) {
        Some(value) => serde_json::from_str(value.get()).unwrap_or_else(|_| value.get().to_owned()),
        None => {
            // A save without values checks the lease, so that the step does not run if its output would be lost.
            client
                .send(request(lease, task, "/save", Members::from([("state".into(), json(&Members::new()))])))
                .await?;
            let mut command = Command::new(&program[0]);
            command.args(&program[1..]).stdin(Stdio::inherit()).stderr(Stdio::inherit());
            let output = command.output().with_context(|| format!("cannot run {}", program[0].display()))?;
            if !output.status.success() {
                print(&output.stdout)?;
                return Ok(Some(output.status.code().map_or(ExitCode::FAILURE, |code| ExitCode::from(code as u8))));
            }
            let text =
                String::from_utf8(output.stdout).map_err(|_| anyhow!("the output of step {name} is not UTF-8"))?;
            let members = Members::from([("state".into(), json(&BTreeMap::from([(name, &text)])))]);
            client.send(request(lease, task, "/save", members)).await?;
            text
        }
    };
    if let Some(used) = &used {
        used.add(name, program)?;
    }
    print(printed.as_bytes())?;
    Ok(None)
}

/// Prints the output of a program byte for byte.
fn print(bytes: &[u8]) -> anyhow::Result<()> {
    let mut stdout = std::io::stdout().lock();
    stdout.write_all(bytes).and_then(|()| stdout.flush()).context("cannot write to standard output")
}
