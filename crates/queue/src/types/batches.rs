//! Batches, which group tasks and let them wait for each other: their ids, operations and queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::rng::{mix, mix_all};
use base::{Index, ScheduleTime, ShardId};

use crate::types::batch_children::Recognition;
use crate::types::create::Create;
use crate::types::history::Actor;
use crate::types::id::TaskId;
use crate::types::options::{BatchPart, StoredResult, TaskMetadata};
use crate::types::task_state::State;

/// The reason of a task that was cancelled with its batch.
pub const CANCELLED: &str = "BATCH_CANCELLED";

/// The id of a batch. The first two bytes are the number of its home.
pub type BatchId = [u8; 16];

/// Formats the id of a batch as clients see it.
pub fn batch_text(id: &BatchId) -> String {
    format!("bat-{:032x}", u128::from_be_bytes(*id))
}

/// Parses the output of [`batch_text`].
pub fn batch_id(text: &str) -> Option<BatchId> {
    let digits = text.strip_prefix("bat-").filter(|digits| digits.len() == 32)?;
    let is_hex = digits.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'));
    is_hex.then(|| u128::from_str_radix(digits, 16).ok()).flatten().map(u128::to_be_bytes)
}

/// Returns an id for a batch in the shard `home`. The other bytes are those of `digest`.
pub fn new_id(home: ShardId, digest: [u8; 16]) -> BatchId {
    let mut id = digest;
    id[..2].copy_from_slice(&home.0.to_be_bytes());
    id
}

/// Returns the id of the batch that `task` has started, if it has. Logs depend on this computation.
pub(crate) fn started_by(task: TaskId) -> BatchId {
    let low = mix_all(&[task.incarnation, u64::from(task.shard.0), task.key.0]);
    new_id(task.shard, (u128::from(mix(low)) << 64 | u128::from(low)).to_be_bytes())
}

impl TaskMetadata {
    /// Replaces [`TaskMetadata::starts_batch`], if it is set, by the place of the new `task` in its batch.
    pub fn resolve_batch(&mut self, task: TaskId) {
        if std::mem::take(&mut self.starts_batch) {
            self.batch = Some(Box::new(BatchPart {
                id: batch_text(&started_by(task)).into(),
                is_admitted: true,
                reports_result: true,
                waits_for_room: true,
                ..BatchPart::default()
            }));
        }
    }
}

/// Returns the shard that stores a batch.
pub fn home_of(id: &BatchId) -> ShardId {
    ShardId(u16::from_be_bytes([id[0], id[1]]))
}

/// When a batch creates a callback task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum When {
    /// No task of the sealed batch runs or can start.
    Ended,
    /// All tasks of the sealed batch have completed.
    Succeeded,
    /// A task has failed or is dead.
    Died,
}

impl When {
    /// All values in the order of the variants, with their names in the API.
    pub const NAMES: [(When, &'static str); 3] =
        [(When::Ended, "ended"), (When::Succeeded, "succeeded"), (When::Died, "died")];

    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

/// What happens to a task if one on which it depends fails, is dead or is cancelled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IfFailed {
    /// It waits until that task is redriven and completes.
    #[default]
    Wait,
    /// It is cancelled, until that task is redriven or skipped.
    Cancel,
    /// It starts nevertheless.
    Run,
}

impl IfFailed {
    /// All values in the order of the variants, with their names in the API.
    pub const NAMES: [(IfFailed, &'static str); 3] =
        [(IfFailed::Wait, "wait"), (IfFailed::Cancel, "cancel"), (IfFailed::Run, "run")];
}

/// The state of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BatchState {
    /// A producer can add tasks.
    Open,
    /// It is sealed, and tasks run or can start.
    Running,
    /// All tasks have completed.
    Succeeded,
    /// No task runs or can start, and not all have completed. A redrive can continue it.
    Failed,
    /// It was cancelled.
    Cancelled,
}

impl BatchState {
    /// All values in the order of the variants, with their names in the API.
    pub const NAMES: [(BatchState, &'static str); 5] = [
        (BatchState::Open, "OPEN"),
        (BatchState::Running, "RUNNING"),
        (BatchState::Succeeded, "SUCCEEDED"),
        (BatchState::Failed, "FAILED"),
        (BatchState::Cancelled, "CANCELLED"),
    ];

    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }

    /// Returns the state that has this name in the API.
    pub fn from_name(name: &str) -> Option<BatchState> {
        Self::NAMES.iter().find(|(_, known)| *known == name).map(|(state, _)| *state)
    }

    /// Returns whether the batch has ended or is cancelled.
    pub fn has_ended(self) -> bool {
        !matches!(self, BatchState::Open | BatchState::Running)
    }
}

/// What people know a batch by.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Description {
    /// Its name, which need not be unique. May be empty.
    pub name: Box<str>,
    /// Names with values, for searches.
    pub labels: BTreeMap<Box<str>, Box<str>>,
}

/// An operation on a batch.
#[derive(Clone, Debug, PartialEq)]
pub enum BatchOp<'a> {
    /// Adds tasks to a batch.
    Add(AddTasks<'a>),
    /// Cancels a batch: waiting tasks do not start, and the others are cancelled.
    Cancel {
        /// The tenant.
        tenant: &'a str,
        /// The batch.
        id: BatchId,
    },
    /// Tells a batch about a change of one of its tasks.
    Report(Report),
    /// Replaces the rules of version 0.3 by those of 0.4, for good. Only old logs have it.
    Adopt,
    /// Returns a dormant batch to memory.
    Wake {
        /// The batch.
        id: BatchId,
        /// Its last change, which identifies the record.
        updated_at: ScheduleTime,
        /// The batch, from [`crate::batches::record::StoredBatch::record`].
        record: &'a [u8],
    },
    /// Ends a batch that has been idle for [`crate::batches::BatchLimits::kept_for`], and of whose tasks none can be
    /// redriven any more.
    Expire {
        /// The batch.
        id: BatchId,
        /// Its last change, as the leader has read it.
        updated_at: ScheduleTime,
        /// As in [`BatchOp::Wake`]. Empty for a resident batch.
        record: &'a [u8],
    },
    /// Replaces all earlier rules by those of version 0.5, for good. The following operations need them.
    AdoptReruns,
    /// Tells a batch that one of its tasks waits for room in its queue.
    Held(Held),
    /// Asks the shard of a queue to drop a task that waits for room. Has no effect on any other task.
    Withdraw {
        /// The batch.
        id: BatchId,
        /// The number of the task in the batch.
        number: u32,
    },
    /// Cancels a task that waits for other tasks. Its dependents follow their `ifFailed`.
    CancelWaiting {
        /// The tenant.
        tenant: &'a str,
        /// The batch.
        id: BatchId,
        /// The number of the task in the batch.
        number: u32,
    },
    /// Prepares tasks to run again, or runs one again.
    Rerun(Rerun<'a>),
    /// Lets a batch continue without a task that waits or has ended without completing.
    Skip {
        /// The tenant.
        tenant: &'a str,
        /// The batch.
        id: BatchId,
        /// The number of the task in the batch.
        number: u32,
    },
}

/// A limit for which a task of a batch waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoomLimit {
    /// The delayed and ready tasks of its queue.
    Pending,
    /// The live tasks of its tenant.
    Tasks,
    /// The size of their payloads.
    Bytes,
}

impl RoomLimit {
    /// All values in the order of the variants, with their names in the API.
    pub const NAMES: [(RoomLimit, &'static str); 3] =
        [(RoomLimit::Pending, "maxPending"), (RoomLimit::Tasks, "maxTasks"), (RoomLimit::Bytes, "maxBytes")];

    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        Self::NAMES[self as usize].1
    }
}

/// A task that waits for room in the shard of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    /// The batch.
    pub id: BatchId,
    /// The number of the task in the batch.
    pub number: u32,
    /// The limit that is reached.
    pub limit: RoomLimit,
    /// The size of its creation.
    pub bytes: u32,
}

/// One run of a task of a batch. Each run is a task with its own id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartRun {
    /// The number of the task in the batch.
    pub number: u32,
    /// The number of its earlier runs. For the parent of a child, this is its *generation*, which also counts the edits
    /// of its payload.
    pub run: u32,
}

/// A part of a request to run a task again. Its definitions can fill several operations, and the last one has `from`.
#[derive(Clone, Debug, PartialEq)]
pub struct Rerun<'a> {
    /// The tenant.
    pub tenant: &'a str,
    /// The batch.
    pub id: BatchId,
    /// The tasks that the batch must be able to create again, by their numbers.
    pub definitions: Vec<(u32, Create<'a>)>,
    /// The ended run to discard, with all that follows from it.
    pub from: Option<PartRun>,
}

/// Whether the current run of a task counts for its batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Standing {
    /// It counts.
    #[default]
    Counted,
    /// `ifFailed` has cancelled it. It waits again when that failure is gone.
    Blocked,
    /// Its inputs have changed. If the batch has its definition, it is cancelled, and waits again when it has ended.
    Outdated,
    /// Its inputs have changed, but the batch lacks its definition. It counts as a failure.
    Lost,
    /// The batch continues without it. If it has dependents, it first waits for its own dependencies.
    Skipped,
    /// The run that has added it was discarded, or has received another payload.
    Superseded,
}

impl Standing {
    /// All values in the order of the variants.
    pub const ALL: [Standing; 6] = [
        Standing::Counted,
        Standing::Blocked,
        Standing::Outdated,
        Standing::Lost,
        Standing::Skipped,
        Standing::Superseded,
    ];

    /// Returns whether the batch can succeed without the task.
    pub fn is_left_out(self) -> bool {
        matches!(self, Standing::Skipped | Standing::Superseded)
    }
}

/// The outcome of a request with [`AddTasks::recognition`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addition {
    /// The batch has the children.
    Done {
        /// The batch that has the tasks.
        id: BatchId,
        /// Some of the request had no effect: a key belongs to other content, or the child batch cannot change.
        has_discarded: bool,
    },
    /// The batch has the children, and also some of the same kind for which only earlier attempts have asked.
    Unmatched(BatchId),
    /// Nothing is new: this attempt has already asked for all these children.
    Repeated(BatchId),
    /// Nothing has changed. This child batch must wake first, because it may be the one in the request.
    Dormant(BatchId),
}

/// New tasks of a batch. If the request is repeated, it has no further effect.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AddTasks<'a> {
    /// The tenant.
    pub tenant: &'a str,
    /// The batch.
    pub id: BatchId,
    /// Creates the batch.
    pub is_new: bool,
    /// For a new batch, an entry at which no closed batch had this id. The state machine cannot see closed batches, so
    /// it refuses the request if one may have been created since. 0 under the rules of version 0.3.
    pub absent_at: Index,
    /// Identifies the request.
    pub key: [u8; 16],
    /// Digest of the request.
    pub body: [u8; 16],
    /// No tasks can be added later.
    pub is_sealed: bool,
    /// The tasks, and after them the callback tasks.
    pub tasks: Vec<NewPart<'a>>,
    /// The name and the labels of a new batch.
    pub description: Description,
    /// A redrive in the new batch repeats nothing that has followed from the failure. Child batches inherit this.
    pub keeps_runs: bool,
    /// The running task that sends the request. It adds to its own batch even if that is sealed. A new batch becomes a
    /// child of that batch, whose home it must have.
    pub parent: Option<Parent>,
    /// With `parent`, identifies each child on its own.
    pub recognition: Option<Box<Recognition>>,
}

impl AddTasks<'_> {
    /// Returns whether the request needs more than the rules of version 0.3.
    pub fn is_extended(&self) -> bool {
        let is_extended = |new: &NewPart<'_>| {
            new.after_all.is_some() || new.depends_on.iter().any(|on| on.if_failed != IfFailed::Wait)
        };
        let has_fields = self.parent.is_some() || self.keeps_runs || self.description != Description::default();
        has_fields || self.tasks.iter().any(is_extended)
    }
}

/// A running task that adds to its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Parent {
    /// Its batch.
    pub batch: BatchId,
    /// Its number in the batch.
    pub number: u32,
}

/// A dependency of a new task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DependsOn<'a> {
    /// The name of the task that must complete first.
    pub name: &'a str,
    /// What happens if it does not complete.
    pub if_failed: IfFailed,
}

impl<'a> From<&'a str> for DependsOn<'a> {
    fn from(name: &'a str) -> DependsOn<'a> {
        DependsOn { name, if_failed: IfFailed::Wait }
    }
}

/// A new task of a batch.
#[derive(Clone, Debug, PartialEq)]
pub struct NewPart<'a> {
    /// The name by which later tasks depend on it. May be empty.
    pub name: &'a str,
    /// The tasks that must complete first.
    pub depends_on: Vec<DependsOn<'a>>,
    /// It also depends on all tasks of the sealed batch, except those that have this field or depend on one that has.
    pub after_all: Option<IfFailed>,
    /// Makes it a callback task, which does not count as a task of the batch.
    pub when: Option<When>,
    /// The shard of its queue.
    pub shard: ShardId,
    /// The task.
    pub task: Create<'a>,
}

impl NewPart<'_> {
    pub(crate) fn has_dependencies(&self) -> bool {
        !self.depends_on.is_empty() || self.after_all.is_some()
    }
}

/// A change of a task of a batch, or of a child batch.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Report {
    /// The batch.
    pub id: BatchId,
    /// The number of the task in the batch.
    pub number: u32,
    /// The task. `None`: it is a child batch, or the shard of its queue has refused to create it.
    pub task: Option<TaskId>,
    /// The state in which it ended. `None`: it is in its queue, or leased.
    pub state: Option<State>,
    /// The result, if other tasks can need it, or the error of a task that has not completed.
    pub result: Option<Arc<[u8]>>,
    /// The run of the task. For a child batch, the number of later requests that have extended it.
    pub run: u32,
    /// The [revision](crate::options::BatchPart::revision) of the task.
    pub revision: u32,
    /// The tenant of a redriven task, with which the home can cancel it after its batch has closed.
    pub tenant: Option<Arc<str>>,
}

impl Report {
    /// The `number` in a report to a child batch about its parent. With a `state`, the parent cancels it; without one,
    /// the parent has closed. Unlike a request, a report waits until a dormant batch wakes.
    pub const OF_PARENT: u32 = u32::MAX;
}

/// The number of tasks of a batch by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Tasks that wait for others, or for room in their queues.
    pub waiting: u64,
    /// Tasks that have started.
    pub active: u64,
    /// Completed tasks.
    pub completed: u64,
    /// Failed tasks.
    pub failed: u64,
    /// Dead letters.
    pub dead: u64,
    /// Cancelled tasks.
    pub cancelled: u64,
}

impl Counts {
    /// Returns whether all tasks have completed.
    pub fn has_completed(self) -> bool {
        self == Counts { completed: self.completed, ..Counts::default() }
    }
}

/// A batch as clients see it.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchView {
    /// The id.
    pub id: BatchId,
    /// The tenant.
    pub tenant: Arc<str>,
    /// Its name and its labels.
    pub description: Description,
    /// The batch of which it is a child.
    pub parent: Option<BatchId>,
    /// Its state.
    pub state: BatchState,
    /// Whether a producer can no longer add tasks.
    pub is_sealed: bool,
    /// Whether it was cancelled.
    pub is_cancelled: bool,
    /// The number of tasks by state, without callback tasks.
    pub counts: Counts,
    /// The number of its tasks, callback tasks and child batches.
    pub parts: u32,
    /// The number of tasks whose creation their queues have not reported yet, or that a cancellation has not reached.
    pub in_transit: usize,
    /// The shards of the queues of its tasks.
    pub shards: BTreeSet<ShardId>,
    /// The callback tasks that have started, with their ids if they are known.
    pub called: Vec<(When, Option<TaskId>)>,
    /// What the batch records under the rules of version 0.5.
    pub progress: Option<BatchProgress>,
    /// Some of the tasks.
    pub tasks: Vec<PartView>,
    /// The creation time.
    pub created_at: ScheduleTime,
    /// The time of the last change.
    pub updated_at: ScheduleTime,
}

/// A queue in which tasks wait for room, with the limit and the number of tasks.
pub type Hold = (Arc<str>, RoomLimit, u64);

/// The fields of a [`BatchView`] that version 0.4 does not have.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BatchProgress {
    /// The number of skipped tasks, which are in no other count.
    pub skipped: u64,
    /// At most [`HOLDS_SHOWN_MAX`](crate::batches::HOLDS_SHOWN_MAX) queues in which its own tasks wait.
    pub held_by: Vec<Hold>,
    /// All callback tasks.
    pub callbacks: Vec<CallbackView>,
    /// The number of the last task that depends on all. Its result is that of the batch.
    pub final_task: Option<u32>,
    /// The time at which the batch has ended.
    pub ended_at: Option<ScheduleTime>,
}

/// A callback task. [`BatchView::called`] has it as soon as it has started.
#[derive(Clone, Debug, PartialEq)]
pub struct CallbackView {
    /// Its condition.
    pub when: When,
    /// Its number in the batch.
    pub number: u32,
    /// The number of its earlier runs.
    pub run: u32,
    /// As in [`PartView::command`].
    pub command: Arc<str>,
    /// The state in which it ended.
    pub state: Option<State>,
}

/// A task of a batch as clients see it.
#[derive(Clone, Debug, PartialEq)]
pub struct PartView {
    /// Its number in the batch.
    pub number: u32,
    /// Its name. May be empty.
    pub name: Arc<str>,
    /// The numbers of the tasks on which it depends.
    pub depends_on: Vec<u32>,
    /// Whether it depends on all.
    pub is_after_all: bool,
    /// Whether it depends on all, itself or through another task.
    pub follows_all: bool,
    /// Whether it has started.
    pub has_started: bool,
    /// Its id, if it is known.
    pub task: Option<TaskId>,
    /// The child batch for which it stands.
    pub child: Option<BatchId>,
    /// The state in which it ended.
    pub state: Option<State>,
    /// Where the home stores its result, or else its error, until the batch closes.
    pub result: Option<StoredResult>,
    /// Its queue. Empty for a child batch, and for a task that has started before version 0.5.
    pub command: Arc<str>,
    /// The shard of its queue.
    pub shard: ShardId,
    /// The number of the task that has added it.
    pub parent: Option<u32>,
    /// The task that has added its child batch. Unknown in the further pages of a closed batch.
    pub batch_added_by: Option<TaskId>,
    /// Whether it is the first of a request that a task has sent before version 0.5.
    pub has_unknown_parent: bool,
    /// The number of its earlier runs.
    pub run: u32,
    /// Whether its current run counts.
    pub standing: Standing,
    /// The limit for which it waits. It has not started then.
    pub held: Option<RoomLimit>,
    /// If it depends on all: the number of parts that the batch had at its start. 0 if that is unknown.
    pub horizon: u32,
    /// Its encoded creation, while it waits for other tasks or may have to run again.
    pub definition: Option<Arc<[u8]>>,
    /// The time at which it has entered its queue.
    pub started_at: Option<ScheduleTime>,
    /// The time at which it has ended.
    pub ended_at: Option<ScheduleTime>,
}

/// Selects a batch and some of its tasks.
#[derive(Clone, Debug)]
pub struct BatchOf {
    /// The batch.
    pub id: BatchId,
    /// The first task.
    pub from: u32,
    /// Maximum number of tasks.
    pub limit: usize,
}

/// What the leader of a shard must do and report for its batches.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchDuties {
    /// The number of batches in memory.
    pub resident: usize,
    /// The number of batches that have not ended.
    pub not_ended: usize,
    /// The creation time of the oldest of them.
    pub oldest_not_ended: Option<ScheduleTime>,
    /// Some of the dormant batches for which reports wait.
    pub to_wake: Vec<BatchId>,
    /// The last entry.
    pub applied: Index,
    /// Its schedule clock.
    pub now: ScheduleTime,
}

/// Batches that have been idle for [`crate::batches::BatchLimits::kept_for`].
#[derive(Clone, Debug, PartialEq)]
pub struct IdlePage {
    /// Their ids, ascending.
    pub found: Vec<BatchId>,
    /// The id after which the next page begins. `None` after the last page.
    pub next: Option<BatchId>,
}

impl<'a> BatchOp<'a> {
    /// Returns the actor that requests the operation.
    pub(crate) fn actor(&self) -> Actor {
        if matches!(self, BatchOp::Add(_) | BatchOp::Cancel { .. }) { Actor::Producer } else { Actor::System }
    }
}

/// The answer to [`Query::Batch`](crate::Query::Batch).
#[derive(Clone, Debug, PartialEq)]
pub enum Located {
    /// The batch is in memory.
    Resident(Box<BatchView>),
    /// The batch is dormant.
    Dormant {
        /// Its last change. A row with another time is outdated.
        updated_at: ScheduleTime,
        /// Its row, if the checkpoint may not contain it yet.
        row: Option<Arc<[u8]>>,
    },
    /// The batch is closed, or does not exist.
    Closed {
        /// Its row, if the checkpoint may not contain it yet.
        row: Option<Arc<[u8]>>,
        /// Rows in earlier slices have expired.
        first_slice: u32,
    },
}

/// A row of a batch that readers look for in memory before they look in the checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchRow {
    /// The result under this key.
    Result(u64),
    /// A page of the tasks of a closed batch.
    Page(BatchId, u32),
}
