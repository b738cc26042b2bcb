//! The history of a task: its events since its creation.

use std::sync::Arc;

use api::v1::resources::{Actor, AttemptLog, History, HistoryEntry, TaskLogs};
use api::{ApiResult, Code, Problem};
use auth::{Action, Principal};
use base::codec::{Malformed, Reader, Write};
use base::{Index, Millis, Position};
use cluster::Freshness;
use queue::history::{Entry, HistoryKind, Terms, entries, numbered};
use queue::{TaskId, TaskView};

use crate::cursor::PageRequest;
use crate::lookup::{self, Search};
use crate::reading::after_write;
use crate::shards::Shards;
use crate::{queries, wire};

/// The number of a history entry: the index of its log entry, and its place among those with that index.
pub(super) type EntryNumber = (Index, u32);

/// A task with its history, without its payload.
pub struct TaskHistory {
    /// The position at which it was read.
    pub position: Position,
    /// The task.
    pub task: Arc<TaskView>,
    /// Index of the last entry that the state machine had applied when the task was read.
    pub applied: Option<Index>,
    terms: Terms,
}

/// Reads a task with its history. With `wait`, waits until the task changes after the given index, or until the given
/// time has passed.
pub(super) async fn read(
    shards: &Shards,
    tenant: &Arc<str>,
    id: TaskId,
    freshness: Freshness,
    wait: Option<(Index, Millis)>,
) -> ApiResult<Option<TaskHistory>> {
    let (after, wait) = wait.unzip();
    let search = Search { tenant, id, question: queries::history(tenant.clone(), id, after), freshness, wait };
    let (position, Some(task)) = lookup::without_payload(shards, &search).await? else { return Ok(None) };
    // A node that has applied `position` knows the terms of the task's entries.
    let (_, (terms, applied)) = shards.read(id.shard, queries::terms(), after_write(shards, position)).await?;
    Ok(Some(TaskHistory { position, task, applied, terms }))
}

impl TaskHistory {
    /// Returns the position of an entry in the log.
    pub(super) fn position_of(&self, entry: &Entry<'_>) -> Position {
        self.position_at(entry.index)
    }

    fn position_at(&self, index: Index) -> Position {
        Position { shard: self.task.id.shard, term: self.terms.of(index), index }
    }

    /// Returns the logs of the attempts.
    pub(super) fn logs(&self) -> TaskLogs {
        let Some(stored) = self.task.options.as_ref().and_then(|options| options.logs.as_deref()) else {
            return TaskLogs::default();
        };
        let logs = stored.kept.iter().map(|log| AttemptLog {
            attempt: log.attempt,
            position: self.position_at(Index(log.claim)).to_string(),
            instance: log.instance.to_string(),
            started_at: wire::time(log.started_at),
            text: log.text(),
            omitted_bytes: log.missing,
        });
        TaskLogs { logs: logs.collect(), omitted_logs: stored.dropped }
    }

    /// Returns the page that follows the entry `after`.
    pub(super) fn page(
        &self,
        after: Option<EntryNumber>,
        page: &PageRequest,
        principal: &Principal,
    ) -> ApiResult<History> {
        let all = entries(&self.task).map_err(|_| {
            tracing::error!(event = "storage.history", task = %self.task.id, "cannot read the history of a task");
            Box::new(Problem::new(Code::Internal, "the history of the task is damaged; see the server's log"))
        })?;
        let mut later: Vec<_> = numbered(all).filter(|(number, _)| after.is_none_or(|after| *number > after)).collect();
        let next_cursor = page.cut(&mut later, |((index, place), _), bytes| {
            bytes.put_varint(index.0);
            bytes.put_varint(u64::from(*place));
        });
        let shown = |entry| entry_to_api(entry, self.position_of(entry), principal, &self.task.command);
        let entries = later.iter().map(|(_, entry)| shown(entry)).collect();
        Ok(History { entries, next_cursor })
    }
}

pub(super) fn decode_number(bytes: &[u8]) -> Result<EntryNumber, Malformed> {
    let mut reader = Reader::new(bytes);
    Ok((Index(reader.varint()?), reader.narrow()?))
}

/// Returns an entry of a task in `queue`, as `principal` may read it.
pub(super) fn entry_to_api(entry: &Entry<'_>, position: Position, principal: &Principal, queue: &str) -> HistoryEntry {
    let readable = |text: &str| if principal.may_in(Action::ReadPayloads, queue) { text.into() } else { String::new() };
    let kind = entry.what.name();
    if entry.what == HistoryKind::Truncated {
        return HistoryEntry { kind, count: Some(entry.count), ..HistoryEntry::default() };
    }
    HistoryEntry {
        position: Some(position.to_string()),
        at: Some(wire::time(entry.at)),
        kind,
        actor: Some(Actor {
            kind: entry.actor.name(),
            worker_id: entry.worker.into(),
            instance: entry.instance.into(),
        }),
        from: entry.from.map(wire::state),
        to: entry.to.map(wire::state),
        attempt: Some(entry.attempt),
        reason: readable(entry.reason),
        error_type: entry.details.kind.into(),
        error_stack: readable(entry.details.stack),
        delay_ms: entry.delay.map(|delay| delay.0),
        lease_ms: entry.lease.map(|lease| lease.0),
        count: Some(entry.count).filter(|count| *count != 1),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Goal: the schema allows exactly the names that the state machine has.
    #[test]
    fn the_schema_has_all_kinds_and_actors() {
        let schema = schemars::schema_for!(HistoryEntry).to_value();
        assert_eq!(schema["properties"]["type"]["enum"], json!(HistoryKind::NAMES.map(|(_, name)| name)));
        let actors = json!(queue::history::Actor::NAMES.map(|(_, name)| name));
        assert_eq!(schema["$defs"]["Actor"]["properties"]["kind"]["enum"], actors);
    }
}
