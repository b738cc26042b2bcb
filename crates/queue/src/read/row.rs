//! The columns of a task that a list reads from a checkpoint.

use std::sync::Arc;

use base::codec::Malformed;
use base::rows::{Projection, Row};
use base::{Index, ScheduleTime, Stamps};

use crate::format::tables::{COMPLETED, DEAD, FAILED, LIVE, TABLES};
use crate::state::task::{Due, estimate};
use crate::types::id::TaskId;
use crate::types::options::TaskMetadata;
use crate::types::task::{Payload, TaskView};
use crate::types::task_state::State;

/// The columns of a row that a search reads: all except payload and result.
pub(crate) struct ScannedTask<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) command: &'a str,
    pub(crate) state: State,
    pub(crate) priority: u8,
    pub(crate) attempts: u32,
    pub(crate) max_attempts: u32,
    pub(crate) created_at: u64,
    pub(crate) updated_at: u64,
    pub(crate) error: &'a str,
    pub(crate) webhook: &'a str,
    pub(crate) idempotency_key: &'a str,
    pub(crate) options: Option<Arc<TaskMetadata>>,
    pub(crate) payload_bytes: u32,
    pub(crate) finished_at: Option<u64>,
    pub(crate) ended_at: Option<u64>,
    pub(crate) worker: &'a str,
    pub(crate) instance: &'a str,
    pub(crate) lease_until: Option<u64>,
    pub(crate) run_at: Option<u64>,
    pub(crate) cancel_requested: bool,
    pub(crate) has_turn: bool,
}

const OF_ALL: [&str; 7] = ["tenant", "command", "state", "priority", "attempts", "max_attempts", "created_at"];
const OF_LIVE: [&str; 13] = [
    "updated_at",
    "error",
    "webhook",
    "idempotency_key",
    "options",
    "payload_bytes",
    "due_lease",
    "due_schedule",
    "worker",
    "instance",
    "lease_until",
    "cancel_requested",
    "has_turn",
];
const OF_ENDED: [&str; 6] = ["finished_at", "error", "webhook", "idempotency_key", "options", "ended_at"];

/// Returns the values that [`ScannedTask::read`] needs from the rows of a table.
pub(crate) fn scanned_columns(table: u8) -> Vec<Projection> {
    let columns = &TABLES[usize::from(table)];
    let own: &[&str] = if table == LIVE { &OF_LIVE } else { &OF_ENDED };
    let names = OF_ALL.iter().chain(own);
    let mut wanted: Vec<Projection> = names.map(|name| Projection::Value(columns.column(name))).collect();
    if table != LIVE {
        wanted.push(Projection::Bytes(columns.column("payload")));
    }
    wanted
}

impl<'a> ScannedTask<'a> {
    /// Reads the values of [`scanned_columns`]. `clocks` are those of the checkpoint.
    pub(crate) fn read(table: u8, row: Row<'a>, clocks: Stamps) -> Result<ScannedTask<'a>, Malformed> {
        let mut row = row.reader();
        let r = &mut row;
        let mut task_row = ScannedTask {
            tenant: r.text()?,
            command: r.text()?,
            state: State::from_name(r.text()?).ok_or(Malformed)?,
            priority: r.narrow()?,
            attempts: r.narrow()?,
            max_attempts: r.narrow()?,
            created_at: r.number()?,
            updated_at: r.number()?,
            error: r.text()?,
            webhook: r.text()?,
            idempotency_key: r.text()?,
            options: TaskMetadata::from_json(r.text()?)?,
            payload_bytes: 0,
            finished_at: None,
            ended_at: None,
            worker: "",
            instance: "",
            lease_until: None,
            run_at: None,
            cancel_requested: false,
            has_turn: false,
        };
        match table {
            LIVE => {
                task_row.payload_bytes = r.narrow()?;
                let due = match (r.maybe_number()?, r.maybe_number()?) {
                    (Some(lease), None) => Some(Due::Lease(base::LeaseTime(lease))),
                    (None, Some(schedule)) => Some(Due::Schedule(ScheduleTime(schedule))),
                    (None, None) => None,
                    (Some(_), Some(_)) => return Err(Malformed),
                };
                task_row.run_at = due.filter(|_| task_row.state == State::Delayed).map(|due| estimate(due, clocks).0);
                task_row.worker = r.text()?;
                task_row.instance = r.text()?;
                task_row.lease_until = r.maybe_number()?;
                task_row.cancel_requested = r.number()? != 0;
                task_row.has_turn = r.maybe_number()?.is_some();
            }
            COMPLETED | FAILED | DEAD => {
                task_row.finished_at = Some(task_row.updated_at);
                task_row.ended_at = Some(r.number()?);
                task_row.payload_bytes = r.narrow()?;
            }
            _ => return Err(Malformed),
        }
        Ok(task_row)
    }

    /// Returns the label of a dead letter.
    pub(super) fn label(&self) -> Option<&str> {
        self.options.as_ref()?.dead_letter_topic.as_deref()
    }

    /// Returns the name of the schedule that created the task.
    pub(super) fn schedule(&self) -> Option<&str> {
        self.options.as_ref()?.scheduled.as_ref().map(|scheduled| &*scheduled.name)
    }

    /// Returns whether the task belongs to this batch or to one of its descendants.
    pub(super) fn is_in_batch(&self, id: &str) -> bool {
        let part = self.options.as_ref().and_then(|options| options.batch.as_deref());
        part.is_some_and(|part| part.ancestors.iter().chain([&part.id]).any(|batch| **batch == *id))
    }

    /// Returns the value of a label that the task has.
    pub(super) fn labelled(&self, name: &str) -> Option<&str> {
        self.options.as_ref()?.labels.get(name).map(|value| &**value)
    }

    /// Returns the visible properties of the task, with only the length of its payload.
    pub(crate) fn view(&self, id: TaskId) -> TaskView {
        TaskView {
            id,
            tenant: self.tenant.into(),
            command: self.command.into(),
            payload: Payload::Stored(self.payload_bytes),
            priority: self.priority,
            state: self.state,
            worker: (self.state == State::Leased).then(|| self.worker.into()),
            instance: (!self.instance.is_empty()).then(|| self.instance.into()),
            lease_until: self.lease_until.map(ScheduleTime),
            attempts: self.attempts,
            max_attempts: self.max_attempts,
            error: self.error.into(),
            run_at: self.run_at.map(ScheduleTime),
            created_at: ScheduleTime(self.created_at),
            updated_at: ScheduleTime(self.updated_at),
            finished_at: self.finished_at.map(ScheduleTime),
            ended_at: self.ended_at.map(Index),
            result: None,
            webhook: self.webhook.into(),
            idempotency_key: self.idempotency_key.into(),
            cancel_requested: self.cancel_requested,
            options: self.options.clone(),
            history: Vec::new(),
        }
    }
}
