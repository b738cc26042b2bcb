//! Prints one batch.

use api::v1::resources::{Batch, BatchCounts, BatchHold};
use client::{Answer, AnyRequest, Client};

use crate::output::record::Record;
use crate::output::table::{cell, cells, columns};
use crate::tasks::batch::target::BatchArgs;
use crate::tasks::call::{CallArgs, CommandError};

pub(super) async fn get(client: Client, target: &BatchArgs) -> Result<(), CommandError> {
    print_batch(&client.send(AnyRequest::get(&target.path(""))).await?, &target.call)
}

pub(crate) fn print_batch(answer: &Answer, args: &CallArgs) -> Result<(), CommandError> {
    args.print_as(answer, |batch: &Batch<String>| to_text(Record::parse(&answer.body).unwrap_or_default(), batch))
}

/// Replaces the JSON in the fields of a batch with text.
fn to_text(mut record: Record, batch: &Batch<String>) -> String {
    if let Some((_, text)) = record.field("counts") {
        let counts = by_state(&batch.counts).into_iter().filter(|(count, _)| *count > 0);
        *text = cell(&counts.map(|(count, state)| format!("{count} {state}")).collect::<Vec<_>>().join(", "));
    }
    if let Some((_, text)) = record.field("labels") {
        *text = batch.labels.iter().map(|(name, value)| format!("{name}:{value}")).collect::<Vec<_>>().join(", ");
    }
    for name in ["called", "callbacks", "heldBy"] {
        record.remove(name);
    }
    // Old stored batches record only the callback tasks that have started.
    let callbacks: Vec<Vec<String>> = if batch.callbacks.is_empty() {
        batch.called.iter().map(|task| cells![task.when, task.task_id]).collect()
    } else {
        batch.callbacks.iter().map(|task| cells![task.when, task.command, task.state, task.task_id]).collect()
    };
    for line in columns(&callbacks) {
        record.push("callback", line);
    }
    for BatchHold { command, limit, tasks } in &batch.held_by {
        record.push("heldBy", format!("{limit}: {tasks} waiting for room in queue {command}"));
    }
    record.to_text()
}

pub(super) fn by_state(counts: &BatchCounts) -> [(u64, &'static str); 7] {
    [
        (counts.waiting, "waiting"),
        (counts.active, "active"),
        (counts.completed, "completed"),
        (counts.failed, "failed"),
        (counts.dead, "dead"),
        (counts.cancelled, "cancelled"),
        (counts.skipped.unwrap_or_default(), "skipped"),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(json: &str) -> Vec<String> {
        let text = to_text(Record::parse(json.as_bytes()).unwrap(), &serde_json::from_str(json).unwrap());
        text.lines().map(str::to_owned).collect()
    }

    #[test]
    fn a_table_has_no_json() {
        let batch = r#"{"labels": {"by": "ada"}, "counts": {"waiting": 3, "dead": 0, "skipped": 1}, "called": [],
            "callbacks": [{"when": "ended", "command": "mail", "state": "WAITING"}],
            "heldBy": [{"command": "video", "limit": "maxPending", "tasks": 3}]}"#;
        let expected = [
            "labels    by:ada",
            "counts    3 waiting, 1 skipped",
            "callback  ended  mail  WAITING  -",
            "heldBy    maxPending: 3 waiting for room in queue video",
        ];
        assert_eq!(lines(batch), expected);
        assert_eq!(lines(r#"{"called": [{"when": "died", "taskId": "t"}]}"#), ["callback  died  t"]);
    }
}
