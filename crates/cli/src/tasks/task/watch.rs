//! `codeq task watch` and `codeq task create --wait`: wait for the result of a task.

use std::cell::Cell;
use std::convert::Infallible;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use client::{Answer, AnyRequest, Client, Code};
use serde_json::value::to_raw_value;

use crate::interrupt::Notice;
use crate::output;
use crate::output::fields::find;
use crate::output::progress::Progress;
use crate::output::record::{Format, Record, render};
use crate::output::table::cell;
use crate::remote::tokens::Side;
use crate::tasks::call::CommandError;
use crate::tasks::pages::{parse, path_with};
use crate::tasks::received::{Members, ReceivedTask};
use crate::tasks::task::target::{Target, TaskArgs};

/// Interval between two queries of a task that has not ended.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(crate) struct WatchArgs {
    /// Maximum time to wait.
    #[arg(long = "for", value_name = "DURATION", default_value = "1h", value_parser = crate::duration::duration)]
    longest: Duration,
    #[command(flatten)]
    task: TaskArgs,
}

pub(super) fn watch(args: &WatchArgs) -> ExitCode {
    let completed = Cell::new(false);
    let watched = args.task.run(Side::Producer, async |client, task| {
        wait_for_result(client, task, args.longest, args.task.call.format(), &completed).await
    });
    fail_unless(completed.get(), watched)
}

/// The exit status of a command that waits for a task: a failure unless the task completed.
pub(super) fn fail_unless(completed: bool, status: ExitCode) -> ExitCode {
    if status == ExitCode::SUCCESS && !completed { ExitCode::FAILURE } else { status }
}

/// Waits up to `longest` for the end of a task, and prints its result.
pub(super) async fn wait_for_result(
    client: &Client,
    task: &Target,
    longest: Duration,
    format: Format<'_>,
    completed: &Cell<bool>,
) -> Result<(), CommandError> {
    let id = &task.id;
    let notice = Notice::new(format!(
        "the task continues; to wait again, run codeq task watch {id}; to cancel it, run codeq task cancel {id}"
    ));
    let answer = tokio::select! {
        answer = await_result(client, task, longest) => answer?,
        never = show_progress(client, task) => match never {},
    };
    drop(notice);
    let text = String::from_utf8_lossy(&answer.body);
    let [ended, result] = ["task", "result"].map(|name| find(&text, name).unwrap_or_default());
    let state = parse::<ReceivedTask>(ended)?.task().state.to_owned();
    completed.set(state == "COMPLETED");
    let body = result.as_bytes();
    match Record::parse(body).filter(|_| format == Format::Table) {
        Some(mut record) => {
            // A result calls dead and cancelled tasks failed.
            record.field("state").into_iter().for_each(|(_, text)| text.clone_from(&state));
            output::data(&record.to_text());
        }
        None if matches!(format, Format::Fields(_)) => {
            let mut members: Members = serde_json::from_slice(body).unwrap_or_default();
            members.extend(to_raw_value(&state).map(|state| ("state".to_owned(), state)));
            output::data(&render(&serde_json::to_vec(&members).expect("it was JSON"), format));
        }
        None => output::data(&render(body, format)),
    }
    Ok(())
}

async fn await_result(client: &Client, task: &Target, longest: Duration) -> Result<Answer, CommandError> {
    let begun = std::time::Instant::now();
    loop {
        let left = longest.saturating_sub(begun.elapsed());
        let wait = left.min(Duration::from_secs(60));
        let path = path_with(&task.path("/result"), &[("waitSeconds", wait.as_secs_f64().ceil().to_string())]);
        match client.send(AnyRequest::get(&path).waiting(wait)).await {
            Err(error) if error.is(Code::ResultNotFound) && left > wait => {}
            Err(error) if error.is(Code::ResultNotFound) => {
                return Err(CommandError::NotFound(format!(
                    "the task did not finish within {longest:?}; to wait again, run codeq task watch {}",
                    task.id
                )));
            }
            answer => return Ok(answer?),
        }
    }
}

async fn show_progress(client: &Client, task: &Target) -> Infallible {
    let mut progress = Progress::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // The request for the result reports errors.
        if let Ok(task) = client.send(AnyRequest::get(&task.path(""))).await.and_then(|answer| answer.json()) {
            progress.show(&activity(&task));
        }
    }
}

/// What a task does or waits for, in one line.
pub(super) fn activity(received: &ReceivedTask) -> String {
    let (task, options) = (received.task(), received.options());
    let attempt = format!("attempt {} of {}", task.attempts, task.max_attempts);
    let activity = match cell(&task.state).as_str() {
        "WAITING" => format!("waits for {}", cell(&received.waits_for())),
        "READY" => format!("waits for a worker of queue {}", cell(&task.command)),
        "DELAYED" if !task.last_error.is_empty() => format!("{attempt} failed; the next is at {}", cell(&task.run_at)),
        "DELAYED" => format!("delayed until {}", cell(&task.run_at)),
        "LEASED" => {
            let place = options.instance.map(|instance| format!(" on {instance}"));
            let percent = options.progress.map(|percent| format!(": {percent} %"));
            let remark = (!options.progress_text.is_empty()).then(|| format!(" {}", options.progress_text));
            [Some(attempt), place, percent, remark].into_iter().flatten().collect()
        }
        other => other.to_lowercase(),
    };
    format!("task {}: {activity}", cell(&task.id))
}
