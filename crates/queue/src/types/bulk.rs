//! Bulk operations, which change many tasks in steps: their requests and their progress.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Index, ScheduleTime};
use serde::{Deserialize, Serialize};

use crate::types::id::TaskId;
use crate::types::task_state::State;

/// Maximum number of operations that a shard stores, including ended ones.
pub const OPERATIONS_MAX: usize = 1_000;

/// Number of example tasks that a dry run returns.
pub const SAMPLES_MAX: usize = 20;

/// The id of an operation. The client chooses it at random.
pub type BulkId = [u8; 16];

/// Formats the id of an operation as clients see it.
pub fn operation_text(id: &BulkId) -> String {
    format!("op-{:032x}", u128::from_be_bytes(*id))
}

/// The kind of a bulk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BulkKind {
    /// Redrives ended tasks, and makes delayed ones ready.
    DeadRedrive,
    /// Deletes dead tasks.
    DeadPurge,
    /// Deletes delayed and ready tasks.
    QueuePurge,
    /// Cancels tasks.
    Cancel,
}

impl BulkKind {
    /// All kinds in the order of the variants, with their names in the API.
    pub const NAMES: [(BulkKind, &'static str); 4] = [
        (BulkKind::DeadRedrive, "dlq.redrive"),
        (BulkKind::DeadPurge, "dlq.purge"),
        (BulkKind::QueuePurge, "queue.purge"),
        (BulkKind::Cancel, "tasks.cancel"),
    ];

    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Returns the kind with this name.
    pub fn from_name(name: &str) -> Option<BulkKind> {
        Self::NAMES.iter().find(|(_, known)| *known == name).map(|(kind, _)| *kind)
    }

    /// Returns the states of the tasks that it changes, unless the request names others.
    pub fn states(self) -> &'static [State] {
        match self {
            BulkKind::DeadRedrive | BulkKind::DeadPurge => &[State::Dead],
            BulkKind::QueuePurge => &[State::Ready, State::Delayed],
            BulkKind::Cancel => &[State::Ready, State::Delayed, State::Leased],
        }
    }
}

/// The state of a bulk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BulkState {
    /// In progress.
    Running,
    /// Stopped by a client. It can be resumed.
    Stopped,
    /// Completed.
    Succeeded,
    /// Failed.
    Failed,
}

impl BulkState {
    /// All states in the order of the variants, with their names in the API.
    pub const NAMES: [(BulkState, &'static str); 4] = [
        (BulkState::Running, "RUNNING"),
        (BulkState::Stopped, "STOPPED"),
        (BulkState::Succeeded, "SUCCEEDED"),
        (BulkState::Failed, "FAILED"),
    ];

    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Returns the state with this name.
    pub fn from_name(name: &str) -> Option<BulkState> {
        Self::NAMES.iter().find(|(_, known)| *known == name).map(|(state, _)| *state)
    }
}

/// A bulk operation, or the part of it that one shard has processed.
#[derive(Clone, Debug, PartialEq)]
pub struct Operation {
    /// The id.
    pub id: BulkId,
    /// The tenant of the tasks.
    pub tenant: Arc<str>,
    /// The kind.
    pub kind: BulkKind,
    /// The queues to which the operation is restricted. If empty, all queues of the tenant.
    pub commands: Vec<Arc<str>>,
    /// The request as sent by the client.
    pub request: Arc<[u8]>,
    /// Counts the tasks without changing them.
    pub dry_run: bool,
    /// The name of the client that requested it.
    pub by: Arc<str>,
    /// The state.
    pub state: BulkState,
    /// The entry that began the operation.
    pub begun: Index,
    /// The position at which the next step continues, in an encoding that only the creator of the steps reads. Empty at
    /// the beginning.
    pub cursor: Arc<[u8]>,
    /// The number of applied steps.
    pub steps: u64,
    /// The number of tasks processed.
    pub processed: u64,
    /// The number of tasks changed, or that a dry run would change.
    pub changed: u64,
    /// The number of tasks that could not be changed.
    pub skipped: u64,
    /// The estimated number of tasks, if known.
    pub estimated_total: Option<u64>,
    /// Examples of tasks that a dry run would change.
    pub samples: Vec<TaskId>,
    /// The start time.
    pub started_at: ScheduleTime,
    /// The time of the last progress.
    pub updated_at: ScheduleTime,
    /// The end time.
    pub finished_at: Option<ScheduleTime>,
    /// The reason of a failure. May be empty.
    pub error: Arc<str>,
    /// `None` unless the operation is [checked](BulkStart::is_checked).
    pub details: Option<Box<BulkDetails>>,
}

/// What a checked operation records beyond its counters. Checkpoints contain it as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct BulkDetails {
    /// The number of skipped tasks, by the name of the reason in the API.
    pub skipped_by: BTreeMap<String, u64>,
    /// The number of changed tasks that belong to a batch.
    pub in_batches: u64,
    /// What the next task waits for: at most one limit in each shard.
    pub held_by: Vec<Hold>,
}

/// A limit that leaves no room for the next task of a redrive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Hold {
    /// The queue of the task.
    pub command: String,
    /// The name of the limit in the API.
    pub limit: String,
}

impl BulkDetails {
    /// Adds the details of a further step, or of another shard.
    pub fn merge(&mut self, other: BulkDetails) {
        for (reason, count) in other.skipped_by {
            *self.skipped_by.entry(reason).or_default() += count;
        }
        self.in_batches += other.in_batches;
        self.held_by.extend(other.held_by);
    }
}

impl Operation {
    /// Returns whether it redrives tasks under the rules for new ones, in the order of their creation.
    pub fn readmits(&self) -> bool {
        self.kind == BulkKind::DeadRedrive && self.details.is_some()
    }

    /// Returns the limits for which it waits.
    pub fn held_by(&self) -> &[Hold] {
        self.details.as_deref().map(|details| details.held_by.as_slice()).unwrap_or_default()
    }

    /// Returns true if a task was in its current state when the operation began. `since` is the entry that put the task
    /// into that state.
    pub fn was_there(&self, since: Index) -> bool {
        since < self.begun
    }

    /// Returns true if the operation is in progress and has the same kind and a common queue. Empty `commands` means
    /// all queues of the tenant.
    pub fn overlaps(&self, tenant: &str, kind: BulkKind, commands: &[&str]) -> bool {
        let shares = || commands.iter().any(|command| self.commands.iter().any(|own| **own == **command));
        self.state == BulkState::Running
            && *self.tenant == *tenant
            && self.kind == kind
            && (self.commands.is_empty() || commands.is_empty() || shares())
    }
}

/// Begins a bulk operation.
#[derive(Clone, Debug, PartialEq)]
pub struct BulkStart<'a> {
    /// The tenant of the tasks.
    pub tenant: &'a str,
    /// The id of the operation.
    pub id: BulkId,
    /// The kind of the operation.
    pub kind: BulkKind,
    /// The queues to which the operation is restricted. If empty, all queues of the tenant.
    pub commands: Vec<&'a str>,
    /// The request as sent by the client.
    pub request: &'a [u8],
    /// Counts the tasks without changing them.
    pub dry_run: bool,
    /// The operation affects all tasks of its queues that its kind can affect. Their number is then known from the
    /// counters of the queues.
    pub takes_all: bool,
    /// The name of the client that requested it.
    pub by: &'a str,
    /// The operation follows the rules of version 0.5 until its end: its steps have notes, it records details, and a
    /// redrive [readmits](Operation::readmits) tasks.
    pub is_checked: bool,
}

/// A step of a bulk operation.
#[derive(Clone, Debug, PartialEq)]
pub struct BulkStep<'a> {
    /// The tenant of the operation.
    pub tenant: &'a str,
    /// The id of the operation.
    pub id: BulkId,
    /// The number of steps before this one.
    pub after: u64,
    /// The position at which the next step continues.
    pub cursor: &'a [u8],
    /// Whether this is the last step.
    pub is_last: bool,
    /// The changes, encoded by `codec::encode`: redrives, edits of delayed tasks, deletions or cancellations. A checked
    /// operation has an empty item for each task that it only counts.
    pub items: Vec<&'a [u8]>,
    /// The number of tasks without an item that a dry run would change.
    pub counted: u64,
    /// Examples of the tasks that a dry run would change.
    pub samples: Vec<TaskId>,
    /// A note for each item, if the operation is checked.
    pub notes: Vec<ItemNote<'a>>,
}

/// What the leader knows about the task of an item.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ItemNote<'a> {
    /// The position at which the operation continues if there is no room for the task. Without one, it skips the task.
    pub cursor: &'a [u8],
    /// The task belongs to a batch.
    pub is_in_batch: bool,
    /// Its batch does not allow it to run again.
    pub is_barred: bool,
}
