//! `codeq task create` for a single task.

use std::cell::Cell;
use std::time::{Duration, SystemTime};

use anyhow::ensure;
use clap::{ArgGroup, Args};
use client::{AnyRequest, Client, IdempotencyMode, NewTask, Repeat};
use serde_json::value::RawValue;

use crate::output;
use crate::output::table::cell;
use crate::tasks::call::{CallArgs, CommandError, print_warnings};
use crate::tasks::input::read_json;
use crate::tasks::options::TaskOptionArgs;
use crate::tasks::received::ReceivedTask;
use crate::tasks::records::args::RecordArgs;
use crate::tasks::spelling::warn_if_similar;
use crate::tasks::task::lines;
use crate::tasks::task::target::Target;
use crate::tasks::task::watch::wait_for_result;

#[derive(Args)]
#[command(
    group(ArgGroup::new("ordering").args(["ordering_key", "ordering_key_column"])),
    group(ArgGroup::new("fairness").args(["fairness_key", "fairness_key_column"]))
)]
pub(crate) struct CreateArgs {
    /// Queue name.
    #[arg(value_name = "QUEUE")]
    pub(super) command: String,
    /// Payload: any JSON value. Default, or with `-`: read standard input.
    #[arg(conflicts_with = "records")]
    payload: Option<String>,
    /// Create one task per line of standard input and print the task IDs. Rejected lines are reported on standard error
    /// and do not affect the others. Only tasks with an ordering key are created in the order of their lines.
    #[arg(long, conflicts_with_all = ["payload", "idempotency_key"])]
    lines: bool,
    #[command(flatten)]
    pub(super) records: RecordArgs,
    /// Column or member that has the idempotency key of each task. Sending the file again then creates only the missing
    /// tasks.
    #[arg(long, value_name = "NAME", requires = "file")]
    #[arg(conflicts_with_all = ["payload", "lines", "idempotency_key", "wait"])]
    pub(super) idempotency_key_column: Option<String>,
    #[command(flatten)]
    options: TaskOptionArgs,
    /// Delay before the task becomes ready, for example 90s, 10m or 2h.
    #[arg(long, value_parser = crate::duration::duration, conflicts_with = "run_at_column")]
    delay: Option<Duration>,
    /// Time at which the task becomes ready (RFC 3339).
    #[arg(long, value_name = "TIME", conflicts_with = "run_at_column")]
    run_at: Option<String>,
    /// Cancel the task if no worker has it at this time (RFC 3339).
    #[arg(long, value_name = "TIME", conflicts_with = "expires_in")]
    expires_at: Option<String>,
    /// Idempotency key. If a task with this key exists, print that task instead of creating another one.
    #[arg(long, conflicts_with = "records")]
    idempotency_key: Option<String>,
    /// How long the idempotency key is bound: for a time (window), until the task has ended (until-ended), or until a
    /// new task replaces this one while it waits (replace). With debounce, a new task also waits for one that runs.
    #[arg(long, value_name = "MODE", requires = "idempotency_key")]
    #[arg(value_parser = ["window", "until-ended", "replace", "debounce"])]
    idempotency_mode: Option<String>,
    /// Wait for the task to finish and print its result, as `codeq task watch` does. Default duration: 1h.
    #[arg(
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "1h",
        value_parser = crate::duration::duration,
        conflicts_with_all = ["lines", "records"]
    )]
    pub(super) wait: Option<Duration>,
    #[command(flatten)]
    pub(super) call: CallArgs,
}

pub(super) async fn create(client: Client, args: &CreateArgs, completed: &Cell<bool>) -> Result<(), CommandError> {
    warn_if_similar(&client, &args.command).await;
    if args.lines {
        let is_ordered = args.options.ordering_key.as_ref().is_some_and(|key| !key.is_empty());
        return lines::create(client, args.call.format(), is_ordered, |payload| args.task(payload)).await;
    }
    let payload = read_json("payload", args.payload.as_deref().unwrap_or("-"))?;
    let key = args.idempotency_key.clone().unwrap_or_else(client::idempotency_key);
    let task = args.task(&payload)?.idempotency_key(&key).in_new_session();
    let body = serde_json::to_string(&task).map_err(anyhow::Error::from)?;
    let answer = client.send(AnyRequest::post("/v1/codeq/tasks", body, Repeat::Always)).await?;
    if args.wait.is_none() {
        args.call.print(&answer);
    } else {
        print_warnings(&answer);
    }
    if let (true, Some(key)) = (answer.is_replayed, &args.idempotency_key) {
        output::note(&replay_note(key, &answer.json()?));
    }
    match args.wait {
        None => Ok(()),
        Some(longest) => {
            let task = Target::new(answer.json::<ReceivedTask>()?.task().id.as_str());
            wait_for_result(&client, &task, longest, args.call.format(), completed).await
        }
    }
}

/// The note that a task with this idempotency key already exists, and how to run the work again.
fn replay_note(key: &str, received: &ReceivedTask) -> String {
    let task = received.task();
    let (id, state) = (cell(&task.id), cell(&task.state));
    let again = match state.as_str() {
        "DEAD" | "FAILED" | "CANCELLED" => format!("; to run it again, use `codeq task redrive {id}`"),
        "COMPLETED" => "; a new task needs another key".into(),
        _ => String::new(),
    };
    format!("note: the idempotency key {key:?} belongs to an earlier task: {id} is {state}{again}")
}

/// Returns the time after `duration`, in milliseconds since the Unix epoch.
pub(super) fn from_now(duration: Duration) -> Option<u64> {
    SystemTime::UNIX_EPOCH.elapsed().ok()?.checked_add(duration)?.as_millis().try_into().ok()
}

impl CreateArgs {
    /// Refuses the combinations with `--file` that depend on the value of a flag.
    pub(super) fn check_file_flags(&self) -> anyhow::Result<()> {
        let mode = self.idempotency_mode.as_deref();
        ensure!(
            mode.is_none() || self.idempotency_key_column.is_some(),
            "with --file, --idempotency-mode requires --idempotency-key-column"
        );
        ensure!(
            mode != Some("debounce") || self.records.ordering_key_column.is_none(),
            "omit --ordering-key-column: a debounced task is ordered by its idempotency key"
        );
        Ok(())
    }

    /// Returns the time at which a task that is created now expires, in milliseconds since the Unix epoch.
    pub(super) fn expiry(&self) -> Option<u64> {
        match &self.expires_at {
            Some(time) => api::time::parse(time),
            None => from_now(self.options.expires_in?),
        }
    }

    /// Like [`CreateArgs::expiry`], for the time at which the task becomes ready.
    pub(super) fn start(&self) -> Option<u64> {
        match &self.run_at {
            Some(time) => api::time::parse(time),
            None => from_now(self.delay?),
        }
    }

    /// Whether a column supplies idempotency keys that are bound for a fixed time.
    pub(super) fn has_keys_with_window(&self) -> bool {
        self.idempotency_key_column.is_some() && self.idempotency_mode.as_deref().is_none_or(|mode| mode == "window")
    }

    /// Whether the server returns the existing task of a key without comparing its content.
    pub(super) fn has_keys_until_ended(&self) -> bool {
        self.idempotency_mode.as_deref() == Some("until-ended")
    }

    pub(super) fn task(&self, payload: &RawValue) -> Result<NewTask, client::Error> {
        let mut task = self.options.add_to(NewTask::new(&self.command, payload)?);
        if let Some(delay) = self.delay {
            task = task.delay(delay);
        }
        if let Some(time) = &self.run_at {
            task = task.run_at_text(time);
        }
        if let Some(time) = &self.expires_at {
            task = task.expires_at(time);
        }
        Ok(match self.idempotency_mode.as_deref() {
            Some("until-ended") => task.idempotency_mode(IdempotencyMode::UntilEnded),
            Some("replace") => task.idempotency_mode(IdempotencyMode::Replace),
            Some("debounce") => task.debounced(),
            _ => task,
        })
    }
}
