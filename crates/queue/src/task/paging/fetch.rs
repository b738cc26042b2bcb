//! Reads and decodes tasks that are paged out. This runs outside the loop, and sees no state but its request.

use std::ops::ControlFlow;
use std::sync::Arc;

use base::codec::Malformed;
use base::rows::{IndexRange, Row, RowLookup, RowVisitor, TableId, Unreadable, Value};

use crate::format::record::{self, RecordPlace};
use crate::format::tables::{LIVE, PAYLOADS, TABLES};
use crate::state::ended::Redrivable;
use crate::state::paging::Scope;
use crate::state::queue::QueueName;
use crate::state::task::{Stage, Task};
use crate::state::window::{Order, Position, Sequence};
use crate::task::live_row::{HELD, LiveRow};
use crate::types::id::TaskId;
use crate::types::task::Payload;
use crate::types::task_state::State;

/// A fetch begins no further row after this number of rows, or of their bytes.
pub(super) const ROWS_MAX: usize = 1_024;
pub(super) const BYTES_MAX: usize = 4 << 20;

/// What a fetch reads.
pub(crate) struct Request {
    pub(super) tasks: Vec<(TaskId, Scope)>,
    /// Leased and held tasks that are paged out, so their rows must exist.
    pub(super) known: Vec<u64>,
    /// The slices with tasks that can be redriven, the newest first.
    pub(super) slices: Vec<RecordPlace>,
    pub(super) walks: Vec<Walk>,
    /// The room for the payloads of ready tasks, which spare their claims a read.
    pub(super) payload_bytes: usize,
}

/// The next rows behind a frontier.
pub(super) struct Walk {
    /// `None`: the tasks that expire.
    pub(super) of: Option<(Sequence, Arc<QueueName>)>,
    /// The frontier. The fetch moves it to the last row that it has read.
    pub(super) after: Position,
    pub(super) rows_max: usize,
}

/// Why a walk has stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    Limit,
    End,
    Damage,
}

/// What a fetch has read.
#[derive(Default)]
pub(crate) struct Found {
    pub(super) live: Vec<(Arc<QueueName>, Task)>,
    pub(super) ended: Vec<(u64, Redrivable)>,
    pub(super) searched: Vec<(u64, Scope)>,
    pub(super) walks: Vec<(Walk, Stop)>,
    pub(super) damage: Option<Unreadable>,
    bytes: usize,
}

impl Request {
    /// Reads up to the limits. A damaged row affects only the search or the walk that meets it.
    pub(crate) fn read(self, rows: &mut dyn RowLookup) -> Found {
        let mut found = Found::default();
        for (id, scope) in self.tasks {
            if found.has_room() {
                match found.search(rows, id, if scope == Scope::Ended { &self.slices } else { &[] }) {
                    Ok(()) => found.searched.push((id.key.0, scope)),
                    Err(damage) => found.damage = Some(damage),
                }
            }
        }
        let named = found.live.len();
        for key in self.known {
            if found.has_room() {
                found.damage = found.read_known(rows, key).err().or(found.damage.take());
            }
        }
        for walk in self.walks {
            if found.has_room() {
                found.walk(rows, walk);
            }
        }
        add_payloads(rows, found.live[named..].iter_mut().map(|(_, task)| task), self.payload_bytes);
        found
    }
}

impl Found {
    fn has_room(&self) -> bool {
        self.live.len() < ROWS_MAX && self.bytes < BYTES_MAX
    }

    /// Looks for a task among the live ones, and then in `slices`.
    fn search(&mut self, rows: &mut dyn RowLookup, id: TaskId, slices: &[RecordPlace]) -> Result<(), Unreadable> {
        let key = id.key.0;
        if let Some(row) = rows.get(LIVE, 0, key as i64)? {
            return self.add_live(key, row).map_err(|Malformed| invalid_row(LIVE, key));
        }
        for place in slices {
            if let Some(row) = rows.get(place.table, place.slice, key as i64)? {
                self.bytes += row.0.len();
                let ended = record::decode(row.0, id).and_then(|task| Redrivable::of(task, *place));
                self.ended.push((key, ended.map_err(|Malformed| invalid_row(place.table, key))?));
                break;
            }
        }
        Ok(())
    }

    fn read_known(&mut self, rows: &mut dyn RowLookup, key: u64) -> Result<(), Unreadable> {
        let row = rows.get(LIVE, 0, key as i64)?.ok_or_else(|| Unreadable(format!("table live lacks row {key}")))?;
        self.add_live(key, row).map_err(|Malformed| invalid_row(LIVE, key))
    }

    fn walk(&mut self, rows: &mut dyn RowLookup, mut walk: Walk) {
        let (mut stop, last) = (Stop::End, self.live.len() + walk.rows_max);
        let of = walk.of.as_ref().map(|(sequence, name)| (sequence.order, &**name));
        let walked = walk_after(rows, of, walk.after, &mut |rank, key, row| {
            self.add_live(key as u64, row)?;
            walk.after = (rank as u64, key as u64);
            if self.live.len() < last && self.has_room() {
                return Ok(ControlFlow::Continue(()));
            }
            stop = Stop::Limit;
            Ok(ControlFlow::Break(()))
        });
        if let Err(damage) = walked {
            (stop, self.damage) = (Stop::Damage, Some(damage));
        }
        self.walks.push((walk, stop));
    }

    fn add_live(&mut self, key: u64, row: Row<'_>) -> Result<(), Malformed> {
        let LiveRow { tenant, command, task, .. } = LiveRow::read(key, row)?;
        let name = match self.live.last() {
            Some((name, _)) if (&*name.tenant, &*name.command) == (tenant, command) => name.clone(),
            _ => Arc::new(QueueName { tenant: tenant.into(), command: command.into() }),
        };
        self.bytes += row.0.len();
        self.live.push((name, task));
        Ok(())
    }
}

/// Gives ready tasks their payloads, as far as they fit into `room`. The service reads the other payloads after it has
/// claimed their tasks, and reports damage.
fn add_payloads<'a>(rows: &mut dyn RowLookup, tasks: impl Iterator<Item = &'a mut Task>, mut room: usize) {
    for task in tasks.filter(|task| matches!(task.stage, Stage::Ready { .. } | Stage::Held)) {
        if task.payload.len() <= room
            && let Ok(Some(row)) = rows.get(PAYLOADS, 0, task.key as i64)
            && let Ok(Some(payload)) = row.reader().maybe_bytes()
            && payload.len() == task.payload.len()
        {
            room -= payload.len();
            task.payload = Payload::Resident(payload.into());
        }
    }
}

/// Visits the rows after a position: those of a queue's sequence, or those of all tasks that expire.
pub(super) fn walk_after(
    rows: &mut dyn RowLookup,
    of: Option<(Order, &QueueName)>,
    (rank, key): Position,
    visit: &mut RowVisitor<'_>,
) -> Result<(), Unreadable> {
    let after = Some((i64::try_from(rank).unwrap_or(i64::MAX), key as i64));
    let Some((order, name)) = of else { return rows.walk(&IndexRange { after, ..live_range("expiry", &[]) }, visit) };
    let (index, kind) = match order {
        Order::Ready(priority) => ("ready", Value::Int(priority.into())),
        Order::Lease => ("due_lease", Value::Text(State::Delayed.name())),
        Order::Schedule => ("due_schedule", Value::Text(State::Delayed.name())),
    };
    let group = [Value::Text(&name.tenant), Value::Text(&name.command), kind];
    rows.walk(&IndexRange { after, ..live_range(index, &group) }, &mut |rank, key, row| match order {
        Order::Ready(_) if rank as u64 == HELD => Ok(ControlFlow::Break(())),
        _ => visit(rank, key, row),
    })
}

/// Returns the entries that begin with `group` in an index of live tasks.
pub(super) fn live_range<'a>(index: &str, group: &'a [Value<'a>]) -> IndexRange<'a> {
    IndexRange { table: LIVE, index: TABLES[usize::from(LIVE)].index(index), group, after: None }
}

pub(super) fn invalid_row(table: TableId, key: u64) -> Unreadable {
    Unreadable(format!("row {key} of table {} is invalid", TABLES[usize::from(table)].name))
}

pub(super) fn missing_rows(queue: &QueueName) -> Unreadable {
    Unreadable(format!("table live lacks tasks of the queue {} of the tenant {}", queue.command, queue.tenant))
}
