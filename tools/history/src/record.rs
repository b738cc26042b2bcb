//! The lines of a history.
//!
//! The recorder assigns numbers to names: tenants, queues, workers and idempotency keys. A `name` line gives the text
//! of a name for reports. Payloads, results and texts are digests ([`Digest::of`]). Times on the test clock are in
//! microseconds. Durations and timestamps are in milliseconds, as in the log.
//!
//! Lines may be in any order.

use serde::{Deserialize, Serialize};

/// A line of a history.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Line {
    /// The description of the run; one per history.
    Run(Box<Run>),
    /// The text of a name.
    Name(NameText),
    /// An operation as its client observed it.
    Op(Box<Op>),
    /// A period in which a careful worker was working on a task.
    Work(Work),
    /// An entry that a node has applied.
    Log(Box<Entry>),
    /// An entry that a node has applied, whose content is in another node's `log` line.
    Held(EntryDigest),
    /// The final state of a shard on a node.
    Export(Box<Export>),
    /// A fault that was injected into the cluster. Used only in reports.
    Fault(Event),
    /// Any other information for reports.
    Note(Event),
}

/// The description of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The command that repeats the run. Used only in reports.
    pub reproduce: String,
    /// Number of shards. Each must have an export.
    pub shards: u16,
    /// The cluster's incarnation, which is an input of the random backoff.
    pub incarnation: u64,
    /// ρ: the maximum drift of a node's monotonic clock, in parts per million.
    pub drift_ppm: u32,
    /// Maximum number of due tasks that one entry processes before its operations.
    pub due_per_entry: u32,
    /// The limits of batches.
    pub batch_limits: BatchLimits,
    /// The policy until the first `Configure` in a shard's log.
    pub policy: Policy,
    /// Minimum number of answered operations. With fewer the verdict is inconclusive.
    pub operations_min: u32,
    /// Time on the test clock when the last fault ended and only honest workers remained. Absent: the faults never
    /// ended, and liveness is not checked.
    pub healed: Option<u64>,
}

/// The number of a tenant, a queue, a worker or an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Name(pub u32);

/// The text of a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameText {
    /// The name.
    pub name: Name,
    /// Its text.
    pub text: String,
}

/// A 64-bit digest of some bytes. [`Digest::EMPTY`] stands for no bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Digest(pub u64);

impl Digest {
    /// The digest of no bytes.
    pub const EMPTY: Digest = Digest(0);

    /// Returns the digest of some bytes. Two different texts collide with a probability of 2^-64. The digest does not
    /// resist deliberate collisions.
    pub fn of(bytes: &[u8]) -> Digest {
        if bytes.is_empty() {
            return Digest::EMPTY;
        }
        let words = bytes.chunks(8).map(|chunk| {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            u64::from_le_bytes(word)
        });
        let hash = words.fold(bytes.len() as u64, |hash, word| base::rng::mix_all(&[hash, word]));
        Digest(hash.max(1))
    }
}

/// A task: its shard and its key in the shard. The key is the index of the entry that created the task × 65,536 + the
/// task's rank among the creations of that entry. For an id of another incarnation of the cluster, recorders write a
/// key that no entry can have, such as `u64::MAX`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Task {
    /// The shard.
    pub shard: u16,
    /// The key.
    pub key: u64,
}

/// A lease token, which identifies a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token {
    /// Number of the attempt.
    pub attempt: u32,
    /// Index of the entry that granted the lease.
    pub index: u64,
    /// The secret part, truncated to 64 bits.
    pub suffix: u64,
}

/// A point in a shard's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The shard.
    pub shard: u16,
    /// Term of the entry.
    pub term: u32,
    /// Index of the entry.
    pub index: u64,
}

/// An operation as its client observed it.
///
/// A client has at most one open operation. The items of a batch, and the requests to several shards, are parts of one
/// operation: they have the same number and may overlap.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Op {
    /// Number of the operation, unique in the history and not 0.
    pub number: u64,
    /// Number of the part.
    pub part: u16,
    /// The client that sent the operation.
    pub client: u32,
    /// The client's session. Positions must not decrease within a session. An `AtLeast` read names a position that the
    /// session has seen.
    pub session: u32,
    /// The node that received the request.
    pub node: u16,
    /// Time on the test clock when the client sent the request, in µs.
    pub t0: u64,
    /// Time on the test clock when the client received the answer or gave up, in µs. Absent: neither happened before
    /// the end of the run. An operation with unknown outcome may still take effect later.
    pub t1: Option<u64>,
    /// The requested operation.
    pub call: Call,
    /// The outcome.
    pub outcome: Outcome,
}

/// A requested operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Call {
    /// Create a task.
    Create(Create),
    /// Claim ready tasks.
    Claim(Box<Claim>),
    /// Extend a lease.
    Extend {
        /// The lease.
        lease: Lease,
        /// New length from now, in ms. Absent: the default.
        length: Option<u64>,
        /// The progress of the attempt, if the worker reports it.
        progress: Option<u8>,
    },
    /// Save a value for later attempts.
    Save {
        /// The lease.
        lease: Lease,
        /// Digests of the names and the values.
        values: Vec<(Digest, Digest)>,
    },
    /// Add text to the log of the attempt.
    Log {
        /// The lease.
        lease: Lease,
        /// The position of the text in the log. `None`: its end.
        offset: Option<u64>,
        /// The length of the text.
        bytes: u64,
    },
    /// Release a task without counting the attempt.
    Release {
        /// The lease.
        lease: Lease,
        /// Delay until the task is ready, in ms.
        delay: u64,
    },
    /// Report a failed attempt.
    Nack {
        /// The lease.
        lease: Lease,
        /// Delay until the next attempt, in ms. Absent: the policy's backoff.
        delay: Option<u64>,
        /// The maximum of the backoff does not limit the delay.
        is_exact: bool,
        /// The reason.
        reason: Digest,
    },
    /// Complete a task.
    Complete {
        /// The lease.
        lease: Lease,
        /// The result.
        result: Digest,
        /// The error text, if any.
        error: Digest,
    },
    /// Fail a task permanently.
    Fail {
        /// The lease.
        lease: Lease,
        /// The result, if any.
        result: Option<Digest>,
        /// The reason.
        error: Digest,
    },
    /// Cancel a task.
    Cancel {
        /// The tenant.
        tenant: Name,
        /// The task.
        task: Task,
        /// The reason.
        reason: Digest,
        /// Whether to cancel the task even if it is leased.
        force: bool,
    },
    /// Redrive an ended task.
    Redrive(Redrive),
    /// Edit a waiting task.
    Edit(Edit),
    /// Amend the record of a dead task.
    Amend(Amend),
    /// Pause a queue, so that claims skip it.
    Pause {
        /// The tenant.
        tenant: Name,
        /// The queue.
        command: Name,
        /// Length of the pause in ms. Absent: no end.
        length: Option<u64>,
        /// The reason.
        reason: Digest,
    },
    /// Resume a queue.
    Resume {
        /// The tenant.
        tenant: Name,
        /// The queue.
        command: Name,
    },
    /// Set or remove the policy of a queue.
    SetPolicy {
        /// The tenant.
        tenant: Name,
        /// The queue.
        command: Name,
        /// The new policy. Absent: remove it.
        rules: Option<Box<QueuePolicy>>,
        /// Only if the policy has this version; 0: only if there is none.
        version: Option<u64>,
    },
    /// Replace the limits of all queues of a tenant together.
    LimitTenant {
        /// The tenant.
        tenant: Name,
        /// The new limits: `in_flight` and `rate`.
        rules: Box<QueuePolicy>,
    },
    /// Replace the quota of a tenant.
    SetQuota {
        /// The tenant. `None`: the default for all tenants.
        tenant: Option<Name>,
        /// Maximum number of live tasks.
        tasks: Option<u64>,
        /// Maximum size of their payloads together.
        bytes: Option<u64>,
    },
    /// Delete an empty queue.
    DeleteQueue {
        /// The tenant.
        tenant: Name,
        /// The queue.
        command: Name,
    },
    /// Start a bulk operation.
    BulkStart(Box<BulkStart>),
    /// Stop, resume or delete a bulk operation.
    BulkSetState {
        /// The tenant.
        tenant: Name,
        /// The bulk operation.
        operation: u64,
        /// The new state: running or stopped. `Succeeded` deletes an operation that has ended.
        to: BulkState,
    },
    /// The next step of a bulk operation. Only the server requests it, so there is no `op` line.
    BulkStep(Box<BulkStep>),
    /// Delete a task. Only steps of bulk operations contain it.
    Delete(Delete),
    /// Delete a completed task before its retention time is over.
    Discard {
        /// The tenant.
        tenant: Name,
        /// The task.
        task: Task,
        /// The time at which it was completed.
        finished_at: u64,
        /// The idempotency key, which becomes available again.
        key: Option<Name>,
    },
    /// Record callbacks, or what happened to one. Only the server requests it, so there is no `op` line.
    Callback(CallbackCall),
    /// Change a schedule or run its slots. Only the server requests it, so there is no `op` line.
    Schedule(Box<ScheduleCall>),
    /// Change a batch. Only the server requests it, so there is no `op` line.
    Batch(Box<BatchCall>),
    /// Apply operations that a shard has sent to this one. Only the server requests it, so there is no `op` line.
    Deliver {
        /// The sender.
        from: u16,
        /// The number of the first operation.
        first: u64,
        /// The operations.
        items: Vec<Call>,
        /// Their sizes in bytes, with which tasks count while they wait for room.
        sizes: Vec<u64>,
    },
    /// Forget sent operations that a shard has received. Only the server requests it, so there is no `op` line.
    Confirm {
        /// The receiver.
        by: u16,
        /// The number of the last one.
        last: u64,
    },
    /// Change the policy. Only the server requests it, so there is no `op` line.
    Configure(Box<Policy>),
    /// Delay deletions before a step of this many ms. There is no `op` line.
    PostponeDeletion(u64),
    /// Set the schedule clock to that of the entry. There is no `op` line.
    ResetTime,
    /// Begin or end a time in which a task that returns to its queue loses its progress. There is no `op` line.
    Conserve(bool),
    /// Change a quota of stored bytes, which refuses operations only before the log. There is no `op` line.
    SetStorageQuota,
    /// Let replicas keep tasks only on disk. No answer depends on it, and there is no `op` line.
    AllowPaging,
    /// Spread a queue that has never had a task. There is no `op` line.
    SpreadIfNew {
        /// The tenant.
        tenant: Name,
        /// The queue.
        command: Name,
        /// The number of shards.
        shards: u16,
    },
    /// Copy the state of a spread queue from its home. Only a delivery contains it.
    Mirror(Box<Mirror>),
    /// Decide which list of schedules an owner may set. It changes no schedule, and there is no `op` line.
    Declare,
    /// An operation on values or channels. It changes no task, and there is no `op` line.
    BesideTasks,
    /// Remove the producer sessions that have been idle longest. There is no `op` line.
    ForgetSessions {
        /// Sessions that have created a task after this entry stay.
        idle_since: u64,
        /// At least this number of sessions stay.
        keep: u64,
    },
    /// Read a task.
    Read {
        /// The tenant.
        tenant: Name,
        /// The task.
        task: Task,
        /// The required consistency.
        level: Consistency,
    },
    /// Read the statistics of a queue.
    Stats {
        /// The tenant.
        tenant: Name,
        /// The queue.
        command: Name,
        /// The required consistency.
        level: Consistency,
    },
    /// Read the state of a tenant's bulk operations on a shard.
    Operations {
        /// The tenant.
        tenant: Name,
        /// The required consistency.
        level: Consistency,
    },
}

/// An operation on a schedule, which creates tasks at the multiples of an interval.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ScheduleCall {
    /// Create or replace a schedule.
    Set(SetSchedule),
    /// Replace all schedules of an owner.
    SetOwned {
        /// The tenant.
        tenant: Name,
        /// The owner.
        owner: Name,
        /// Whether it takes schedules from other owners.
        takes_over: bool,
        /// The schedules, each with the digest of its declaration.
        schedules: Vec<(u64, SetSchedule)>,
    },
    /// Pause or resume a schedule.
    Pause {
        /// The tenant.
        tenant: Name,
        /// The queue.
        command: Name,
        /// The name of the schedule.
        name: Name,
        /// Whether it is paused.
        paused: bool,
    },
    /// Delete a schedule.
    Remove {
        /// The tenant.
        tenant: Name,
        /// The queue.
        command: Name,
        /// The name of the schedule.
        name: Name,
    },
    /// Run or skip slots.
    Step(ScheduleStep),
}

/// The properties of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SetSchedule {
    /// Its name.
    pub name: Name,
    /// When it runs.
    pub times: Timetable,
    /// Digest of its other properties.
    pub rest: Digest,
    /// The tasks that it creates.
    pub create: Create,
}

/// A step of a schedule. Times are in ms since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ScheduleStep {
    /// The tenant.
    pub tenant: Name,
    /// The queue.
    pub command: Name,
    /// The name of the schedule.
    pub name: Name,
    /// The version of the schedule on which the step is based.
    pub version: u64,
    /// The slot for which it creates a task.
    pub run: Option<u64>,
    /// The first and the last of the slots that it skips.
    pub skipped: Option<(u64, u64)>,
    /// The next slot. `None`: the schedule ends.
    pub next: Option<u64>,
}

/// When a schedule runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Timetable {
    /// Time between two slots in ms.
    pub every: u64,
    /// No slot is earlier.
    pub start: Option<u64>,
    /// No slot is later.
    pub end: Option<u64>,
    /// Whether a slot is skipped while the task of the last run has not ended.
    pub skips_overlap: bool,
}

/// An operation on a batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BatchCall {
    /// Add tasks.
    Add(AddTasks),
    /// Cancel it.
    Cancel {
        /// The tenant.
        tenant: Name,
        /// The batch.
        id: u64,
    },
    /// Tell it about a change of one of its tasks.
    Report(Report),
    /// Leave the rules of version 0.3.
    Adopt,
    /// Return a dormant batch to memory.
    Wake {
        /// The batch.
        id: u64,
        /// Its last change.
        updated_at: u64,
    },
    /// End an idle batch.
    Expire {
        /// The batch.
        id: u64,
        /// Its last change.
        updated_at: u64,
        /// Whether the operation carries the record of a dormant batch.
        has_record: bool,
    },
    /// Adopt the rules of version 0.5.
    AdoptReruns,
    /// Tell it that one of its tasks waits for room.
    Held(Held),
    /// Drop a task that waits for room.
    Withdraw {
        /// The batch.
        id: u64,
        /// The number of the task in the batch.
        number: u32,
    },
    /// Run a task again.
    Rerun(Rerun),
    /// Continue without a task.
    Skip {
        /// The tenant.
        tenant: Name,
        /// The batch.
        id: u64,
        /// The number of the task in the batch.
        number: u32,
    },
}

/// A task of a batch that waits for room in the shard of its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Held {
    /// The batch.
    pub id: u64,
    /// The number of the task in the batch.
    pub number: u32,
    /// The rejection that another task would receive.
    pub limit: Rejection,
    /// The size of its creation.
    pub bytes: u64,
}

/// A request to run a task of a batch again.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Rerun {
    /// The tenant.
    pub tenant: Name,
    /// The batch.
    pub id: u64,
    /// The tasks that the batch must be able to create again: number, creation and size.
    pub definitions: Vec<(u32, Create, u64)>,
    /// The number and the run of the task. Absent: the batch only keeps the definitions.
    pub from: Option<(u32, u32)>,
}

/// The limits of batches in a shard that has left the rules of version 0.3. Times are milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchLimits {
    /// Tasks of a batch, without callback tasks.
    pub tasks: u64,
    /// Bytes that wait in a batch.
    pub bytes: u64,
    /// Tasks of a batch that depend on all.
    pub after_all: u64,
    /// Batches that contain a batch.
    pub depth: u64,
    /// Batches of a tenant in memory.
    pub tenant_batches: u64,
    /// Their tasks and callback tasks.
    pub tenant_tasks: u64,
    /// The bytes that wait in them.
    pub tenant_bytes: u64,
    /// Time after which an idle batch becomes dormant.
    pub idle_for: u64,
    /// Bytes that wait in a dormant batch.
    pub dormant_bytes: u64,
    /// Tasks of a dormant batch.
    pub dormant_tasks: u64,
    /// Tasks on which a batch decides at a time.
    pub step: u64,
    /// Time for which a closed batch is kept, and after which an idle one can expire.
    pub kept_for: u64,
}

/// One of the [`BatchLimits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BatchLimit {
    /// Tasks of a batch.
    Tasks,
    /// Bytes of a batch.
    Bytes,
    /// Batches of a tenant.
    TenantBatches,
    /// Tasks of a tenant.
    TenantTasks,
    /// Bytes of a tenant.
    TenantBytes,
    /// Tasks that depend on all.
    AfterAll,
    /// Batches that contain a batch.
    Depth,
}

/// New tasks of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct AddTasks {
    /// The tenant.
    pub tenant: Name,
    /// The batch. The low 16 bits are the number of its shard, with its bytes in reversed order.
    pub id: u64,
    /// Whether the request creates the batch.
    pub is_new: bool,
    /// An entry at which no closed batch had this id.
    pub absent_at: u64,
    /// Identifies the request.
    pub key: u64,
    /// Digest of the request.
    pub body: u64,
    /// Whether these are the last tasks.
    pub is_sealed: bool,
    /// The tasks, and after them the callback tasks.
    pub tasks: Vec<NewPart>,
    /// The batch and the number of the running task that sends the request.
    pub parent: Option<(u64, u32)>,
    /// With `parent`, identifies each child on its own.
    pub recognition: Option<Recognition>,
}

/// What identifies the children in a request of a running task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Recognition {
    /// The task.
    pub task: Option<Task>,
    /// The run of the task in its batch, plus its revision.
    pub run: u32,
    /// Identifies the attempt of the task.
    pub attempt: u64,
    /// The identities of the tasks in their order. Empty if only the key of the request counts.
    pub tasks: Vec<Identity>,
    /// The places of the tasks that match any equal one for which no other request of this attempt has asked.
    pub unnumbered: Vec<u32>,
    /// The identity of the child batch.
    pub batch: Option<Identity>,
    /// For a child batch that is recognised by its content and not by a key: the digest of all but its tasks.
    pub frame: Option<u64>,
}

/// Identifies a child among those of its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Identity {
    /// Digest of the adding task, and of the child's key or else its content.
    pub key: u64,
    /// Digest of the content.
    pub content: u64,
}

/// What happens to a task if one on which it depends does not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum IfFailed {
    /// It waits.
    Wait,
    /// It is cancelled.
    Cancel,
    /// It starts.
    Run,
}

/// A new task of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NewPart {
    /// Its name in the batch.
    pub name: Option<Name>,
    /// The names of the tasks that must complete first.
    pub depends_on: Vec<(Name, IfFailed)>,
    /// It also depends on all tasks that do not wait for all.
    pub after_all: Option<IfFailed>,
    /// It is a callback task: 0 when the batch has ended, 1 when all tasks have completed, 2 when a task has died.
    pub when: Option<u8>,
    /// The shard of its queue.
    pub shard: u16,
    /// The size with which it counts while it waits.
    pub bytes: u64,
    /// The task.
    pub task: Create,
}

/// A change of a task of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    /// The batch.
    pub id: u64,
    /// The number of the task in the batch.
    pub number: u32,
    /// The task.
    pub task: Option<Task>,
    /// The state in which it ended. Absent: it is live.
    pub state: Option<State>,
    /// The run of the task. For a child batch, the number of requests that have extended it.
    pub run: u32,
    /// The revision of the task.
    pub revision: u32,
    /// The tenant of a redriven task that was created under the rules of version 0.5.
    pub tenant: Option<Name>,
}

impl Report {
    /// The `number` in a report to a child batch. With a `state`, its parent cancels it; without one, it has closed.
    pub const OF_PARENT: u32 = u32::MAX;
}

/// The state of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BatchState {
    /// The batch.
    pub id: u64,
    /// Whether tasks can no longer be added.
    pub sealed: bool,
    /// Whether it was cancelled.
    pub cancelled: bool,
    /// Number of callback tasks that have started.
    pub called: u64,
    /// Number of waiting, active, completed, failed, dead and cancelled tasks.
    pub counts: [u64; 6],
}

/// The state of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slots {
    /// The tenant.
    pub tenant: Name,
    /// The queue.
    pub command: Name,
    /// The name of the schedule.
    pub name: Name,
    /// Its version.
    pub version: u64,
    /// Whether it is paused.
    pub paused: bool,
    /// The next slot, if the server has found it.
    pub next: Option<u64>,
    /// Whether the server has found that there is none.
    pub ended: bool,
}

/// The creation of a task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Create {
    /// The tenant.
    pub tenant: Name,
    /// The queue.
    pub command: Name,
    /// Priority from 0 to 9; 9 is the most urgent.
    pub priority: u8,
    /// Digest of the payload.
    pub payload: Digest,
    /// The time at which the task becomes ready.
    pub schedule: ReadyAt,
    /// Digest of the webhook's URL.
    pub webhook: Digest,
    /// Maximum number of attempts. Absent: the policy's.
    pub max_attempts: Option<u32>,
    /// The idempotency key.
    pub key: Option<Name>,
    /// The key of a producer session, in place of an idempotency key.
    pub session: Option<SessionKey>,
    /// Rare properties.
    pub options: Options,
}

/// How the tasks of a queue are divided among the shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Spread {
    /// The shard with the policy and the keys.
    pub home: u16,
    /// The number of shards.
    pub shards: u16,
    /// The highest [`SessionKey::id`] and the highest sequence that stay in the home.
    pub last_key: ([u64; 2], u64),
}

/// The state of a spread queue in its home.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Mirror {
    /// The tenant and the name of the queue.
    pub queue: (Name, Name),
    /// The division of its tasks.
    pub spread: Spread,
    /// Its policy.
    pub rules: Option<QueuePolicy>,
    /// The remaining time of its pause in ms, and the reason.
    pub pause: Option<(Option<u64>, Digest)>,
}

/// The key of a creation in a producer session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SessionKey {
    /// The session.
    pub session: Name,
    /// The upper and the lower half of its id, which selects the shards in a spread queue.
    pub id: [u64; 2],
    /// The number of the creation.
    pub sequence: u64,
    /// The lowest sequence that the producer may still send.
    pub floor: u64,
}

/// The rare properties of a task, as far as the model knows them. Durations are in ms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Options(pub Option<Box<OptionValues>>);

/// The values of [`Options`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct OptionValues {
    /// How the delay between attempts grows.
    pub backoff: Option<Backoff>,
    /// Delay after the first failed attempt, before jitter.
    pub backoff_base: Option<u64>,
    /// Maximum delay after a failed attempt.
    pub backoff_max: Option<u64>,
    /// An inherited maximum is raised to the base.
    pub keeps_base: bool,
    /// From this time on the schedule clock, no worker gets the task.
    pub expires_at: Option<u64>,
    /// The same as a time after the creation.
    pub expires_in: Option<u64>,
    /// Maximum time from a claim to the end of its lease.
    pub attempt_timeout: Option<u64>,
    /// Digest of the labels.
    pub labels: Digest,
    /// The progress that the last worker has reported.
    pub progress: Option<u8>,
    /// The idempotency key is bound until the task has ended.
    pub unique: Option<IdempotencyMode>,
    /// Digest of the ordering key.
    pub ordering_key: Option<Digest>,
    /// Digest of the fairness key.
    pub fairness_key: Option<Digest>,
    /// The index of the last claim whose attempt has logged, and the length of its log.
    pub logged: Option<(u64, u64)>,
    /// The batch of the task, and its number there.
    pub part: Option<(u64, u32)>,
    /// The number of earlier tasks that its batch has created for this number.
    pub run: u32,
    /// How often a new payload has discarded its children.
    pub revision: u32,
    /// The task of a batch enters its queue only if that has room.
    pub waits_for_room: bool,
    /// Digests of the names and the values that its attempts have saved, ascending.
    pub saved: Vec<(Digest, Digest)>,
}

/// What happens if a task with the same idempotency key has not ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum IdempotencyMode {
    /// It is returned.
    First,
    /// The new task replaces it, unless a worker holds it.
    Last,
}

impl Options {
    /// Returns the options with these values.
    pub fn of(values: OptionValues) -> Options {
        Options((values != OptionValues::default()).then(|| Box::new(values)))
    }

    /// Returns the values.
    pub fn values(&self) -> OptionValues {
        self.0.as_deref().cloned().unwrap_or_default()
    }
}

/// The time at which a task becomes ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ReadyAt {
    /// Immediately.
    Now,
    /// After this many ms on the lease clock.
    After(u64),
    /// At this time on the schedule clock, in ms since the Unix epoch.
    At(u64),
}

/// A claim by a worker.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Claim {
    /// The tenant.
    pub tenant: Name,
    /// The worker.
    pub worker: Name,
    /// The instance of the worker.
    pub instance: Option<Name>,
    /// The queues. Empty: all queues of the tenant.
    pub commands: Vec<Name>,
    /// The order in which the queues are served.
    pub order: Order,
    /// Maximum number of tasks.
    pub count: u8,
    /// Length of the lease in ms. Absent: the default.
    pub lease: Option<u64>,
}

/// The order in which a claim serves several queues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Order {
    /// In the order of the request.
    Request,
    /// By the highest priority of any first task, then by the oldest first task.
    Priority,
    /// By the highest priority of any first task, then in turn.
    Fair,
}

/// A lease, and the proof that the caller holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lease {
    /// The tenant.
    pub tenant: Name,
    /// The task.
    pub task: Task,
    /// The proof.
    pub by: Credential,
}

/// The proof that a caller holds a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Credential {
    /// The lease token.
    Token(Token),
    /// The worker's identity only.
    Worker(Name),
    /// A token that belongs to no grant.
    Forged,
}

/// The redrive of an ended task.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Redrive {
    /// The tenant.
    pub tenant: Name,
    /// The task.
    pub task: Task,
    /// Index of the entry that ended the task, as the requester has read it. 0 in an `op` line, because the client does
    /// not know it.
    pub ended_at: u64,
    /// Whether to keep the number of attempts instead of starting at 0.
    pub keep_attempts: bool,
    /// Delay until the task becomes ready, in ms.
    pub delay: u64,
    /// The new priority, if it changes.
    pub priority: Option<u8>,
    /// Digest of the payload after the redrive: the old one or a new one.
    pub payload: Digest,
    /// The record has no saved values.
    pub clears_saved: bool,
    /// The rules of version 0.5 apply: the task takes its unique key again, and its place in its ordering key.
    pub readmits: bool,
}

/// The edit of a waiting task. Absent fields do not change.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Edit {
    /// The tenant.
    pub tenant: Name,
    /// The task.
    pub task: Task,
    /// The new priority.
    pub priority: Option<u8>,
    /// The new time at which the task becomes ready.
    pub schedule: Option<ReadyAt>,
    /// Digest of the new payload.
    pub payload: Option<Digest>,
    /// The new maximum number of attempts, but at least one more than the task has had.
    pub max_attempts: Option<u32>,
    /// Digest of the new webhook's URL.
    pub webhook: Option<Digest>,
    /// Whether the task loses its saved values.
    pub clears_saved: bool,
}

/// The amendment of a dead task's record.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Amend {
    /// The tenant.
    pub tenant: Name,
    /// The task.
    pub task: Task,
    /// Index of the entry that ended the task or last amended it, as the requester has read it. 0 in an `op` line,
    /// because the client does not know it.
    pub ended_at: u64,
    /// Digest of the payload in the new record.
    pub payload: Digest,
    /// The maximum number of attempts in the new record.
    pub max_attempts: u32,
    /// The record has no saved values.
    pub clears_saved: bool,
}

/// The action of a bulk operation on each task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BulkAction {
    /// Redrive ended tasks, and give delayed ones a new time.
    Redrive {
        /// Whether to keep the number of attempts.
        keep_attempts: bool,
        /// Delay until the tasks become ready, in ms.
        delay: u64,
        /// The new priority, if it changes.
        priority: Option<u8>,
        /// Whether the tasks lose their saved values.
        clears_saved: bool,
        /// As in [`Redrive::readmits`]. The operation then waits for room.
        readmits: bool,
    },
    /// Delete dead tasks.
    PurgeDead,
    /// Delete waiting tasks.
    Purge,
    /// Cancel tasks.
    Cancel {
        /// The reason.
        reason: Digest,
        /// Whether to cancel leased tasks too.
        force: bool,
    },
}

/// A bulk operation, as requested from one shard.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BulkStart {
    /// The tenant.
    pub tenant: Name,
    /// Id of the operation, unique in the history.
    pub operation: u64,
    /// The action.
    pub action: BulkAction,
    /// Only tasks of these queues. Empty: all queues of the tenant.
    pub commands: Vec<Name>,
    /// Only tasks in these states.
    pub states: Vec<State>,
    /// Only tasks with a number of attempts in this range, inclusive.
    pub attempts: Option<(u32, u32)>,
    /// Only tasks with a priority in this range, inclusive.
    pub priority: Option<(u8, u8)>,
    /// Whether to count the tasks without changing them.
    pub dry_run: bool,
    /// Whether the operation processes every task in its queues that its action applies to.
    pub all: bool,
}

/// A step of a bulk operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct BulkStep {
    /// The tenant.
    pub tenant: Name,
    /// The bulk operation.
    pub operation: u64,
    /// Number of preceding steps.
    pub after: u64,
    /// Whether this is the last step.
    pub last: bool,
    /// Actions on individual tasks: [`Call::Redrive`], [`Call::Edit`], [`Call::Delete`] or [`Call::Cancel`].
    pub items: Vec<Call>,
    /// For each task whose batch does not allow its redrive, the number of `items` before it.
    pub barred: Vec<usize>,
    /// Number of tasks that the step only counts.
    pub counted: u64,
    /// Some of the counted tasks.
    pub samples: Vec<Task>,
}

/// The deletion of a waiting or dead task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Delete {
    /// The tenant.
    pub tenant: Name,
    /// The task.
    pub task: Task,
    /// Index of the entry that ended the task. Absent: the task must be waiting.
    pub ended_at: Option<u64>,
    /// The idempotency key, which becomes available again.
    pub key: Option<Name>,
}

/// An operation on the callbacks of ended tasks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CallbackCall {
    /// From now on, tasks with a webhook have a callback when they end.
    Begin,
    /// The same, and a callback that waits outlives the retention time of its task.
    Adopt,
    /// The callback stores the result, so that its task can be deleted.
    Keep {
        /// The task.
        task: Task,
        /// How many times it has ended with a webhook.
        ending: u32,
    },
    /// The tries of a waiting or failed callback begin again.
    Restart {
        /// The task.
        task: Task,
        /// How many times it has ended with a webhook.
        ending: u32,
    },
    /// A try has failed, and another one follows.
    Retry {
        /// The task.
        task: Task,
        /// How many times it has ended with a webhook.
        ending: u32,
        /// The number of tries before this one.
        tries: u32,
    },
    /// The callback was delivered, or the last try has failed.
    End {
        /// The task.
        task: Task,
        /// How many times it has ended with a webhook.
        ending: u32,
        /// The receiver has accepted it.
        delivered: bool,
        /// Index of the entry that ended the task, as the server has read it.
        ended_at: u64,
    },
}

/// A callback that is due or has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Due {
    /// The task.
    pub task: Task,
    /// How many times it has ended with a webhook.
    pub ending: u32,
    /// The number of tries. Absent: all of them failed.
    pub tries: Option<u32>,
}

/// The state of a bulk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum BulkState {
    /// The operation is running.
    Running,
    /// A client has stopped the operation.
    Stopped,
    /// The operation has processed all tasks.
    Succeeded,
}

/// The progress of a bulk operation on a shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The tenant.
    pub tenant: Name,
    /// The bulk operation.
    pub operation: u64,
    /// Its state.
    pub state: BulkState,
    /// Number of steps so far.
    pub steps: u64,
    /// Number of processed tasks.
    pub processed: u64,
    /// Number of changed tasks; in a dry run, of tasks that would change.
    pub changed: u64,
    /// Number of tasks that no longer matched.
    pub skipped: u64,
    /// Expected number of tasks, if known.
    pub expected: Option<u64>,
    /// Some of the tasks that a dry run would change.
    pub samples: Vec<Task>,
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Consistency {
    /// The read reflects every operation that was acknowledged before it.
    Linearizable,
    /// The read reflects at least the entry with this index.
    AtLeast(u64),
    /// The read may reflect any state.
    Stale,
}

/// The outcome of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The server answered. For a logged operation, the position is that of its entry.
    Answered {
        /// The position whose state the answer reflects.
        at: Position,
        /// The answer.
        answer: Answer,
    },
    /// The server rejected the operation before the log. It has no effect, now or later.
    Refused(Refusal),
    /// The server reported an unknown outcome, or the connection broke. The operation may take effect now or later.
    Unknown,
    /// The client gave up without an answer. The outcome is unknown. After the last fault has ended, this is a
    /// violation.
    Silent,
}

/// Why the server rejected an operation before the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// There is no leader.
    NoLeader,
    /// The server has too many requests in progress or too much data.
    Overloaded,
    /// The node is shutting down.
    Draining,
    /// The node did not reach the required entry in time.
    TooStale,
    /// The request is invalid.
    Invalid,
}

/// An answer, without times that are only estimates.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The task was created.
    Created {
        /// The task.
        task: Task,
        /// Its maximum number of attempts.
        max_attempts: u32,
    },
    /// The idempotency key belongs to this earlier task.
    Replayed(Task),
    /// The granted tasks; may be empty.
    Claimed(Box<[Grant]>),
    /// The lease was extended.
    Extended {
        /// Remaining time of the lease, in ms.
        remaining: u64,
        /// Whether the worker should stop because of a cancellation.
        cancel_requested: bool,
    },
    /// The task was released and is ready again.
    Released,
    /// The attempt failed and the task will be retried.
    Retried {
        /// Delay until the next attempt, in ms.
        delay: u64,
        /// Number of attempts so far.
        attempts: u32,
    },
    /// The last attempt failed, and the task is dead.
    Deadlettered {
        /// Number of attempts.
        attempts: u32,
    },
    /// The task was completed or failed permanently.
    Finished {
        /// The attempt that ended the task.
        attempt: u32,
    },
    /// The task was cancelled.
    Cancelled,
    /// The task is leased; its worker is asked to stop.
    CancelRequested,
    /// The task was redriven.
    Redriven(Box<View>),
    /// The task was edited.
    Edited(Box<View>),
    /// The request was applied, or its state already existed.
    Done,
    /// A batch has the children of a request with a [`Recognition`].
    Added {
        /// The batch that has the tasks.
        id: u64,
        /// A key belongs to other content, so that some of the request had no effect.
        has_discarded: bool,
    },
    /// This child batch must wake first, because it may be the one in the request.
    ChildDormant(u64),
    /// The policy of the queue is in force.
    PolicySet {
        /// Its version.
        version: u64,
        /// The queue had no policy before.
        created: bool,
    },
    /// The policy was changed.
    Configured,
    /// The operation was rejected without effect.
    Rejected(Rejection),
    /// The task that was read.
    Found(Box<View>),
    /// The tenant has no task with this id.
    Missing,
    /// The statistics of a queue.
    Stats(Box<Stats>),
    /// The bulk operations in the order in which they began.
    Operations(Box<[Progress]>),
}

/// The grant of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The task after the grant.
    pub task: View,
    /// The lease token.
    pub token: Token,
    /// Length of the lease, in ms.
    pub length: u64,
}

/// Why a logged operation was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Rejection {
    /// The tenant has no live task with this id.
    NotLive,
    /// The task is not leased.
    NotLeased,
    /// Another worker holds the lease.
    NotOwner,
    /// The token is not the current one, or the lease has expired.
    LeaseLost {
        /// Whether a worker holds the lease now.
        held: bool,
    },
    /// The idempotency key belongs to a different creation.
    KeyConflict {
        /// The task of that creation.
        first: Task,
    },
    /// The sequence is below the floor of its producer session.
    SequenceSettled,
    /// The key of the task belongs to another shard of its spread queue.
    WrongShard,
    /// A spread queue cannot have the policy.
    IsSpread,
    /// The task has not ended.
    NotEnded,
    /// The task has ended again, or its record has changed, since it was read.
    RecordChanged,
    /// The task is leased.
    IsLeased,
    /// There is no such bulk operation.
    NoOperation,
    /// The bulk operation's state does not allow the request.
    OperationState,
    /// The queue has reached its limit of waiting tasks.
    QueueFull,
    /// The queue has live tasks or dead letters.
    QueueHasTasks,
    /// The queue has schedules.
    QueueHasSchedules,
    /// The tenant has reached its quota of tasks.
    TaskQuota,
    /// The tenant has reached its quota of bytes.
    ByteQuota,
    /// The policy of the queue has another version.
    VersionMismatch {
        /// The version. 0: there is no policy.
        current: u64,
    },
    /// The callback does not exist or has ended.
    NoCallback,
    /// There is no such schedule.
    NoSchedule,
    /// There is no such batch.
    NoBatch,
    /// The batch takes no more tasks.
    BatchSealed,
    /// The task that adds to its batch has ended.
    ParentEnded,
    /// Another batch has the id of the child batch.
    BatchConflict,
    /// The batch is not in memory.
    BatchDormant,
    /// The batch or its tenant has reached a limit.
    BatchLimit(BatchLimit),
    /// A task depends on one that does not come before it.
    UnknownDependency {
        /// The place of the task in the request.
        place: u32,
    },
    /// The name belongs to another task of the batch.
    DuplicateName {
        /// The place of the task in the request.
        place: u32,
    },
    /// Another bulk operation performs the same action on the same queues.
    OperationConflict {
        /// The other operation.
        with: u64,
    },
}

/// The state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum State {
    /// Waiting for its due time.
    Delayed,
    /// Available for claims.
    Ready,
    /// Leased by a worker.
    Leased,
    /// Ended with success.
    Completed,
    /// Ended because its worker reported a permanent failure.
    Failed,
    /// Ended because all attempts failed.
    Dead,
    /// Ended by a cancellation.
    Cancelled,
}

/// A task as a client can read it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    /// The task.
    pub task: Task,
    /// The tenant.
    pub tenant: Name,
    /// The queue.
    pub command: Name,
    /// Digest of the payload.
    pub payload: Digest,
    /// Priority from 0 to 9.
    pub priority: u8,
    /// The state.
    pub state: State,
    /// The worker that holds the lease.
    pub worker: Option<Name>,
    /// Number of attempts that count.
    pub attempts: u32,
    /// Maximum number of attempts.
    pub max_attempts: u32,
    /// Why the task ended or its last attempt failed.
    pub error: Digest,
    /// Index of the entry that ended the task.
    pub ended_at: Option<u64>,
    /// Digest of the result.
    pub result: Option<Digest>,
    /// Digest of the webhook's URL.
    pub webhook: Digest,
    /// The idempotency key.
    pub key: Option<Name>,
    /// Whether its worker is asked to stop.
    pub cancel_requested: bool,
    /// Rare properties.
    pub options: Options,
}

/// The statistics of a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stats {
    /// The tenant.
    pub tenant: Name,
    /// The queue.
    pub command: Name,
    /// Number of ready tasks by priority.
    pub ready: [u64; 10],
    /// Number of delayed tasks.
    pub delayed: u64,
    /// Number of leased tasks.
    pub leased: u64,
    /// Number of retained dead tasks.
    pub dead: u64,
    /// The reason of the pause, if the queue is paused.
    pub pause: Option<Digest>,
    /// Totals since the queue was created.
    pub totals: Totals,
}

/// Totals of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Totals {
    /// Created tasks, without repeated creations.
    pub created: u64,
    /// Grants.
    pub claimed: u64,
    /// Completed tasks.
    pub completed: u64,
    /// Tasks that their workers failed permanently.
    pub failed: u64,
    /// Tasks that ran out of attempts.
    pub dead: u64,
    /// Cancelled tasks.
    pub cancelled: u64,
    /// Expired leases.
    pub expired: u64,
}

/// The policy of all queues. Durations are in ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Policy {
    /// Default length of a lease.
    pub lease_default: u64,
    /// Minimum length of a lease.
    pub lease_min: u64,
    /// Maximum length of a lease.
    pub lease_max: u64,
    /// Default maximum number of attempts.
    pub max_attempts: u32,
    /// How the delay between attempts grows.
    pub backoff: Backoff,
    /// Delay after the first failed attempt, before jitter.
    pub backoff_base: u64,
    /// Maximum delay after a failed attempt.
    pub backoff_max: u64,
    /// How long an idempotency key is valid, on the lease clock.
    pub idempotency_window: u64,
    /// Retention time of completed tasks, on the schedule clock.
    pub completed_kept: u64,
    /// Retention time of failed and cancelled tasks.
    pub failed_kept: u64,
    /// Retention time of dead tasks.
    pub dead_kept: u64,
}

/// The policy of one queue, as far as the model knows it. Absent fields leave the general policy in force. Durations
/// are in ms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct QueuePolicy {
    /// The number of shards over which the queue is spread. 0: it must not be spread.
    pub spread: Option<u16>,
    /// The priorities of new tasks. Empty: all.
    pub tiers: Vec<u8>,
    /// Default and limit for the attempts of new tasks.
    pub max_attempts: Option<u32>,
    /// How the delay between attempts grows.
    pub backoff: Option<Backoff>,
    /// Delay after the first failed attempt, before jitter.
    pub backoff_base: Option<u64>,
    /// Maximum delay after a failed attempt.
    pub backoff_max: Option<u64>,
    /// An inherited maximum is raised to the base.
    pub keeps_base: bool,
    /// Default length of a lease.
    pub lease_default: Option<u64>,
    /// Minimum length of a lease.
    pub lease_min: Option<u64>,
    /// Maximum length of a lease.
    pub lease_max: Option<u64>,
    /// Maximum time from a claim to the end of its lease.
    pub max_run: Option<u64>,
    /// Maximum number of delayed and ready tasks.
    pub pending: Option<u64>,
    /// Maximum number of leases at one time.
    pub in_flight: Option<u64>,
    /// Maximum number of workers with leases at one time.
    pub consumers: Option<u64>,
    /// Starts in a period, starts without a pause, and the period in ms.
    pub rate: Option<(u32, u32, u64)>,
    /// Maximum number of leases of a fairness key at one time.
    pub in_flight_per_key: Option<u64>,
    /// The same for the tasks of a fairness key.
    pub rate_per_key: Option<(u32, u32, u64)>,
    /// Digests of fairness keys with their weights.
    pub weights: Vec<(Digest, u8)>,
}

/// How the delay between attempts grows. `n` is the number of the attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Backoff {
    /// min(base, max).
    Fixed,
    /// min(base × n, max).
    Linear,
    /// min(base × 2ⁿ⁻¹, max).
    Exponential,
    /// Half of `Exponential`, plus a random value from 0 to the other half.
    ExpEqualJitter,
    /// A random value from 0 to `Exponential`.
    ExpFullJitter,
}

/// A period in which a worker was working on a task. The worker stops before its lease can expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Work {
    /// The worker.
    pub worker: Name,
    /// The task.
    pub task: Task,
    /// The lease token.
    pub token: Token,
    /// Start on the test clock, in µs.
    pub from: u64,
    /// End on the test clock, in µs.
    pub to: u64,
}

/// An entry of a shard's log as a node has applied it. The log of a node may start late and have gaps where a snapshot
/// replaced entries. Together the nodes' logs must have every entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The node.
    pub node: u16,
    /// The shard.
    pub shard: u16,
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u32,
    /// Digest of the entry's bytes.
    pub digest: Digest,
    /// The operations. Absent: the entry has none, such as the first entry of a leader or a change of members.
    pub body: Option<Body>,
}

/// An entry of a node's log without its content, which must match a `log` line of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryDigest {
    /// The node.
    pub node: u16,
    /// The shard.
    pub shard: u16,
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u32,
    /// Digest of the entry's bytes.
    pub digest: Digest,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Body {
    /// The term in which the leader proposed the entry. If it differs from the entry's term, the entry has no effect,
    /// not even on the clocks.
    pub proposed_in: u32,
    /// Time on the lease clock, in ms.
    pub lease: u64,
    /// Time on the schedule clock, in ms.
    pub schedule: u64,
    /// The operations in order. Empty: the entry only advances the clocks.
    pub operations: Vec<Logged>,
}

/// An operation in the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Logged {
    /// Number of the `op` line that requested the operation, if the log has it in a payload, reason or error. Otherwise
    /// 0, and the operation is matched by its parameters. This also applies to creations with a key, because a repeated
    /// creation has the same payload.
    pub number: u64,
    /// The part of that operation.
    pub part: u16,
    /// The operation.
    pub call: Call,
}

/// The final state of a shard on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Export {
    /// The node.
    pub node: u16,
    /// Position of the last applied entry.
    pub at: Position,
    /// Every task that a client can read, live or ended.
    pub tasks: Vec<View>,
    /// Idempotency keys that are still valid.
    pub keys: Vec<KeyBinding>,
    /// Every queue that has had a task.
    pub queues: Vec<Stats>,
    /// Bulk operations in the order in which they began.
    pub operations: Vec<Progress>,
    /// Callbacks in the order of their tasks.
    pub callbacks: Vec<Due>,
}

/// An idempotency key and its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct KeyBinding {
    /// The tenant.
    pub tenant: Name,
    /// The queue.
    pub command: Name,
    /// The key.
    pub key: Name,
    /// The first task that was created with the key.
    pub task: Task,
}

/// An event other than an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Time on the test clock, in µs.
    pub t: u64,
    /// The description.
    pub what: String,
}
