//! A task that waits in its batch, as clients see it.

use std::fmt;

use base::codec::Malformed;
use base::{Incarnation, ScheduleTime};

use crate::format::create::decode_creation;
use crate::read::filter::Filter;
use crate::read::row::ScannedTask;
use crate::types::batches::{BatchId, PartView, batch_id, batch_text};
use crate::types::create::{Create, ReadyAt};
use crate::types::id::{TaskId, TaskKey};
use crate::types::options::{BatchPart, TaskMetadata};
use crate::types::task::{Payload, TaskView};
use crate::types::task_state::State;

/// Names a task by its place in its batch, before and after it has an id. Written as `<batch>.<number>`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference {
    /// The batch.
    pub batch: BatchId,
    /// The number of the task in the batch.
    pub number: u32,
}

impl Reference {
    /// Parses a reference.
    pub fn parse(text: &str) -> Option<Reference> {
        let (batch, number) = text.split_once('.').filter(|(_, number)| !number.starts_with('+'))?;
        // No batch has a part with the last number, and ranges of parts cannot begin there.
        let number = number.parse::<u32>().ok().filter(|number| *number < u32::MAX)?;
        Some(Reference { batch: batch_id(batch)?, number })
    }
}

impl fmt::Display for Reference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", batch_text(&self.batch), self.number)
    }
}

/// A task that waits for other tasks, or for room in its queue.
#[derive(Clone, Debug)]
pub struct WaitingTask {
    /// Its reference.
    pub reference: Reference,
    /// Its part of the batch, without the definition.
    pub part: PartView,
    /// The task as its producer has defined it. The id and the state have no meaning.
    pub task: TaskView,
}

/// What a waiting task takes from its batch.
#[derive(Clone, Copy, Debug)]
pub struct Surroundings<'a> {
    /// The batch.
    pub batch: BatchId,
    /// The batches that contain it, the outermost first.
    pub ancestors: &'a [BatchId],
    /// The creation time of the batch.
    pub created_at: ScheduleTime,
    /// The task that has added the waiting one.
    pub parent: Option<TaskId>,
}

impl Surroundings<'_> {
    /// Returns the task of a part whose encoded creation is `definition`.
    ///
    /// # Errors
    /// The bytes are not a creation.
    pub fn task(&self, part: &PartView, definition: &[u8]) -> Result<WaitingTask, Malformed> {
        let create = decode_creation(definition)?;
        let columns = self.columns(part, &create).view(TaskId::new(Incarnation(0), part.shard, TaskKey(0)));
        Ok(WaitingTask {
            reference: Reference { batch: self.batch, number: part.number },
            part: PartView { definition: None, ..part.clone() },
            task: TaskView { payload: Payload::Resident(create.payload.into()), ..columns },
        })
    }

    /// Returns whether the task would match a filter if it were ready.
    pub(super) fn matches(&self, filter: &Filter, part: &PartView, create: &Create<'_>) -> bool {
        filter.matches(&self.columns(part, create))
            && (filter.payload.is_empty() || filter.payload.matches(create.payload))
    }

    fn columns<'a>(&self, part: &PartView, create: &Create<'a>) -> ScannedTask<'a> {
        let options = create.options.as_deref().cloned().unwrap_or_default();
        let batch = Some(Box::new(BatchPart {
            id: batch_text(&self.batch).into(),
            number: part.number,
            ancestors: self.ancestors.iter().map(|id| batch_text(id).into()).collect(),
            parent: self.parent.or(part.batch_added_by).map(|parent| parent.to_string().into()),
            ..BatchPart::default()
        }));
        ScannedTask {
            tenant: create.tenant,
            command: create.command,
            state: State::Ready,
            priority: create.priority,
            attempts: 0,
            max_attempts: create.max_attempts.unwrap_or(0),
            created_at: self.created_at.0,
            updated_at: self.created_at.0,
            error: "",
            webhook: create.webhook,
            idempotency_key: "",
            // A relative expiry begins when the task enters its queue.
            options: TaskMetadata { batch, expires_in: None, ..options }.stored(),
            payload_bytes: create.payload.len() as u32,
            finished_at: None,
            ended_at: None,
            worker: "",
            instance: "",
            lease_until: None,
            run_at: if let ReadyAt::At(time) = create.schedule { Some(time.0) } else { None },
            cancel_requested: false,
            has_turn: false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_read_back() {
        let reference = Reference { batch: [7; 16], number: u32::MAX - 1 };
        assert_eq!(Reference::parse(&reference.to_string()), Some(reference));
        for end in ["", ".", ".+1", ".-1", ".a", ".1.2", ".4294967295", "0.1"] {
            assert_eq!(Reference::parse(&format!("{}{end}", batch_text(&reference.batch))), None, "{end}");
        }
    }
}
