//! The row of a live task in a checkpoint.

use std::sync::Arc;

use base::codec::Malformed;
use base::rows::{Row, RowWriter, Value};
use base::{Index, LeaseTime, ScheduleTime};

use crate::format::history::History;
use crate::format::record;
use crate::state::dirty::SaveState;
use crate::state::extras::Extras;
use crate::state::packed::Field;
use crate::state::task::{Due, Lease, LeaseDetails, Slot, Stage, Task};
use crate::task::store::TaskStore;
use crate::types::id::TaskKey;
use crate::types::task::{PRIORITIES, Payload};
use crate::types::task_state::State;

/// The place of all held tasks in their rows. It is greater than those in the ready lists, so `listing` returns held
/// tasks last.
pub(super) const HELD: u64 = 1 << 57;

impl TaskStore {
    pub(super) fn live_row(&self, task: &Task, row: &mut RowWriter<'_>) {
        let queue = &self.tasks.queues[task.queue as usize];
        row.text(&queue.tenant);
        row.text(&queue.command);
        row.text(task.state().name());
        row.number(u64::from(task.priority));
        row.number(u64::from(task.attempts));
        row.number(u64::from(task.max_attempts));
        row.number(task.created_at.0);
        row.number(task.updated_at.0);
        let (place, due) = match &task.stage {
            Stage::Ready { place, .. } => (Some(*place), None),
            Stage::Delayed(due) => (None, Some(*due)),
            Stage::Held => (Some(HELD), None),
            Stage::Leased(lease) => (None, Some(Due::Lease(lease.deadline))),
        };
        row.maybe_number(place);
        let (lease, schedule) = match due {
            None => (None, None),
            Some(Due::Lease(time)) => (Some(time.0), None),
            Some(Due::Schedule(time)) => (None, Some(time.0)),
        };
        row.maybe_number(lease);
        row.maybe_number(schedule);
        match task.lease() {
            None => (0..4).for_each(|_| row.value(Value::Null)),
            Some(lease) => {
                row.text(&lease.worker);
                row.number(lease.index.0);
                row.value(Value::Blob(&lease.suffix));
                row.number(lease.until.0);
            }
        }
        row.number(u64::from(task.cancel_requested));
        row.maybe_text(task.reports().map_or("", |reports| &reports.cancel_reason));
        for field in [Field::LastError, Field::Webhook, Field::IdempotencyKey] {
            row.maybe_text(task.text(field).unwrap_or_default());
        }
        row.number(task.payload.len() as u64);
        row.maybe_blob(task.history());
        record::put_options(task.options().as_deref(), row);
        let details = task.lease().and_then(|lease| lease.details.as_ref());
        row.added_text(details.map_or("", |details| &details.instance));
        row.added_number(details.and_then(|details| details.latest).map(|time| time.0));
        row.added_number(self.has_turn(task).then_some(1));
        row.added_number(details.is_some_and(|details| details.is_prefetched).then_some(1));
    }
}

/// A decoded row.
pub(super) struct LiveRow<'a> {
    pub(super) tenant: &'a str,
    pub(super) command: &'a str,
    /// The reader must set the number of its queue.
    pub(super) task: Task,
    /// Whether the task has the turn of its ordering key.
    pub(super) has_turn: bool,
}

impl LiveRow<'_> {
    pub(super) fn read(key: u64, row: Row<'_>) -> Result<LiveRow<'_>, Malformed> {
        let row = &mut row.reader();
        let (tenant, command) = (row.text()?, row.text()?);
        let state = State::from_name(row.text()?).ok_or(Malformed)?;
        let priority: u8 = row.narrow()?;
        let attempts = row.narrow()?;
        let max_attempts = row.narrow()?;
        let created_at = ScheduleTime(row.number()?);
        let updated_at = ScheduleTime(row.number()?);
        let place = row.maybe_number()?;
        let due = match (row.maybe_number()?, row.maybe_number()?) {
            (Some(lease), None) => Some(Due::Lease(LeaseTime(lease))),
            (None, Some(schedule)) => Some(Due::Schedule(ScheduleTime(schedule))),
            (None, None) => None,
            (Some(_), Some(_)) => return Err(Malformed),
        };
        let worker: Arc<str> = row.text()?.into();
        let index = row.maybe_number()?;
        let suffix = row.maybe_array()?;
        let until = row.maybe_number()?;
        let mut stage = match (state, place, due) {
            (State::Ready, Some(HELD), None) => Stage::Held,
            (State::Ready, Some(place), None) => Stage::Ready { place, before: Slot::NONE, after: Slot::NONE },
            (State::Delayed, None, Some(due)) => Stage::Delayed(due),
            (State::Leased, None, Some(Due::Lease(deadline))) => Stage::Leased(Box::new(Lease {
                worker,
                index: Index(index.ok_or(Malformed)?),
                suffix: suffix.ok_or(Malformed)?,
                deadline,
                until: ScheduleTime(until.ok_or(Malformed)?),
                since: None,
                details: None,
            })),
            _ => return Err(Malformed),
        };
        let cancel_requested = row.number()? != 0;
        let cancel_reason = row.text()?;
        let texts =
            [(Field::LastError, row.text()?), (Field::Webhook, row.text()?), (Field::IdempotencyKey, row.text()?)];
        let payload = Payload::Stored(row.narrow()?);
        let history = History::read(row.maybe_bytes()?.unwrap_or_default(), (TaskKey(key).index(), created_at))?;
        let mut extras = Extras::new(&texts, record::options(row)?.map(Arc::unwrap_or_clone), history);
        if !cancel_reason.is_empty() {
            extras.change_reports(|reports| reports.cancel_reason = cancel_reason.into());
        }
        let instance = row.added_text()?.into();
        let latest = row.added_number()?.map(LeaseTime);
        let has_turn = row.added_number()?.is_some();
        let is_prefetched = row.added_number()?.is_some();
        if let Stage::Leased(lease) = &mut stage {
            lease.details = LeaseDetails { instance, latest, is_prefetched }.stored();
        }
        if usize::from(priority) >= PRIORITIES || !row.is_empty() {
            return Err(Malformed);
        }
        let task = Task {
            key,
            created_at,
            updated_at,
            payload,
            stage,
            extras: extras.stored(),
            queue: u32::MAX,
            attempts,
            max_attempts,
            priority,
            cancel_requested,
            saving: SaveState { row: true, payload: true, ..SaveState::default() },
        };
        Ok(LiveRow { tenant, command, task, has_turn })
    }
}
