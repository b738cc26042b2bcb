//! `codeq events`: streams the events of tasks, queues and operations.

use std::process::ExitCode;

use api::v1::resources::{Operation, QueueEvent, TaskEvent};
use base::colour::plain;
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::output;
use crate::output::record::Format;
use crate::output::table::cell;
use crate::tasks::call::{CallArgs, call};
use crate::tasks::pages::path_with;
use crate::tasks::spelling::warn_if_unknown;

#[derive(Args)]
pub(crate) struct EventsArgs {
    /// Only events of these queues.
    #[arg(value_name = "QUEUE")]
    named_queues: Vec<String>,
    /// The same as an option; can be repeated.
    #[arg(long = "queue", alias = "command", value_name = "QUEUE")]
    queues: Vec<String>,
    /// Only events of this type, for example task.dead or queue.paused; can be repeated.
    #[arg(long = "type", value_name = "TYPE")]
    types: Vec<String>,
    /// Start after the event with this ID instead of with new events.
    #[arg(long, value_name = "ID")]
    after: Option<String>,
    #[command(flatten)]
    call: CallArgs,
}

/// Prints events until the process ends.
pub(crate) fn run(args: &EventsArgs) -> ExitCode {
    let queues = [&args.named_queues[..], &args.queues].concat();
    if !queues.is_empty() {
        let checked = call(&args.call.endpoint, |client| {
            let queues = &queues;
            async move {
                for queue in queues {
                    warn_if_unknown(&client, queue).await;
                }
                Ok(())
            }
        });
        if checked != ExitCode::SUCCESS {
            return checked;
        }
    }
    let mut pairs: Vec<(&'static str, String)> = queues.into_iter().map(|queue| ("command", queue)).collect();
    pairs.extend(args.call.endpoint.tenant().map(|tenant| ("tenant", tenant.to_owned())));
    pairs.extend(args.types.iter().map(|of| ("type", of.clone())));
    pairs.extend(args.after.iter().map(|id| ("after", id.clone())));
    let format = args.call.format();
    args.call.endpoint.follow(&path_with("/v1/codeq/events", &pairs), |event| {
        let data: Value = serde_json::from_str(event.data).unwrap_or_default();
        let json = || json!({"id": event.id, "event": event.kind, "data": data}).to_string();
        output::item(&match format {
            Format::Json => json(),
            // Each type of event has other fields, so an absent one gets no warning.
            Format::Fields(fields) => fields.line(&json()),
            Format::Table => line(event.kind, &data),
        });
    })
}

fn line(kind: &str, data: &Value) -> String {
    if kind == "gap" {
        return "gap: some events are missing because the servers no longer store them".into();
    }
    // The data is read as each shape, so that a type of a later version also shows the members that it shares.
    let TaskEvent::<&str, &str> { entry, task_id, command, .. } = TaskEvent::deserialize(data).unwrap_or_default();
    let queue = QueueEvent::<&str>::deserialize(data).unwrap_or_default();
    let operation = Operation::<&str>::deserialize(data).ok().filter(|operation| !operation.operation_id.is_empty());
    let operation = operation.as_ref();
    let mut text = format!("{}  {kind}", cell(&entry.at.or(operation.map(|operation| operation.updated_at))));
    for (name, value) in [
        ("queue", cell(&command)),
        ("task", cell(&task_id)),
        ("operation", cell(&operation.map(|operation| &operation.operation_id))),
        ("attempt", cell(&entry.attempt)),
        ("worker", cell(&entry.actor.map(|actor| actor.worker_id))),
        ("by", cell(&queue.actor.subject)),
        ("delay_ms", cell(&entry.delay_ms)),
        ("processed", cell(&operation.map(|operation| operation.processed))),
        ("reason", cell(&plain(&entry.reason))),
    ] {
        if value != "-" {
            text += &format!(" {name}={value}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_a_line() {
        let data = json!({"at": "2026-11-21T09:00:00.000Z", "command": "mail", "taskId": "x", "attempt": 2,
            "actor": {"kind": "worker", "workerId": "w1"}, "reason": "busy\nnow"});
        let expected = "2026-11-21T09:00:00.000Z  task.retry queue=mail task=x attempt=2 worker=w1 reason=busy now";
        assert_eq!(line("task.retry", &data), expected);
    }
}
