//! The lines of a history, which may be in any order. Operations and answers have the types of `queue`.
//!
//! Times on the test clock are in microseconds. Durations and timestamps are in milliseconds, as in the log.

use std::collections::BTreeMap;
use std::fmt;

use base::{Millis, Position, ScheduleTime, ShardId};
use queue::batches::BatchLimits;
use queue::bulk::steps::Plan;
use queue::bulk::{BulkId, Operation};
use queue::outcome::QueueStats;
use queue::schedules::{Every, Timetable};
use queue::{LeaseToken, Op, Outcome, Policy, Query, TaskId, TaskView, codec};

/// A line of a history.
#[derive(Clone, Debug)]
pub enum Line {
    /// The description of the run; one per history.
    Run(Box<Run>),
    /// An operation as its client observed it.
    Op(Box<Observation>),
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
}

/// The description of a run.
#[derive(Clone, Debug)]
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
    /// The plans of bulk operations. The log has only their requests, which `queue` does not parse.
    pub plans: BTreeMap<BulkId, Plan>,
    /// Minimum number of answered operations. With fewer the verdict is inconclusive.
    pub operations_min: u32,
    /// Time on the test clock when the last fault ended and only honest workers remained. Absent: the faults never
    /// ended, and liveness is not checked.
    pub healed: Option<u64>,
}

/// An operation as its client observed it.
///
/// A client has at most one open operation. The items of a batch, and the requests to several shards, are parts of one
/// operation: they have the same number and may overlap.
#[derive(Clone, Debug)]
pub struct Observation {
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
    pub outcome: Received,
}

/// What a client has requested.
#[derive(Clone, Debug)]
pub enum Call {
    /// An operation for the log of a shard.
    Write(ShardId, Encoded),
    /// A read of a task, of the statistics of a queue, or of a tenant's bulk operations.
    Read(Query, Consistency),
}

impl Call {
    /// Returns the operation of a write.
    pub fn op(&self) -> Option<Op<'_>> {
        match self {
            Call::Write(_, encoded) => Some(encoded.op()),
            Call::Read(..) => None,
        }
    }
}

/// An operation as the log stores it.
#[derive(Clone, PartialEq, Eq)]
pub struct Encoded(pub Vec<u8>);

impl Encoded {
    /// Encodes an operation. Panics if that changes it, because the server and the model would make the same mistake.
    pub fn of(op: &Op<'_>) -> Encoded {
        let mut bytes = Vec::new();
        codec::encode(op, &mut bytes);
        assert_eq!(decode(&bytes), *op, "the codec has changed an operation");
        Encoded(bytes)
    }

    /// Returns the operation.
    pub fn op(&self) -> Op<'_> {
        decode(&self.0)
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.op().fmt(f)
    }
}

/// Decodes an operation. Panics if it is malformed.
pub fn decode(op: &[u8]) -> Op<'_> {
    codec::decode(op).expect("the operations of a history are valid")
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Consistency {
    /// The read reflects every operation that was acknowledged before it.
    Linearizable,
    /// The read reflects at least the entry with this index.
    AtLeast(u64),
    /// The read may reflect any state.
    Stale,
}

/// What a client has received for its operation.
#[derive(Clone, Debug, PartialEq)]
pub enum Received {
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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// There is no leader.
    NoLeader,
    /// The server has too many requests in progress or too much data.
    Overloaded,
    /// The node is shutting down.
    Draining,
    /// The node did not reach the required entry in time.
    TooStale,
}

/// The content of a response.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// The outcome of a write.
    Applied(Outcome),
    /// The task that was read.
    Found(Box<TaskView>),
    /// The tenant has no task with this id.
    Missing,
    /// The statistics of a queue.
    Stats(Box<QueueStats>),
    /// The bulk operations in the order in which they began.
    Operations(Vec<Operation>),
}

/// A period in which a worker was working on a task. The worker stops before its lease can expire.
#[derive(Clone, Debug)]
pub struct Work {
    /// The worker.
    pub worker: String,
    /// The task.
    pub task: TaskId,
    /// The lease token.
    pub token: LeaseToken,
    /// Start on the test clock, in µs.
    pub from: u64,
    /// End on the test clock, in µs.
    pub to: u64,
}

/// An entry of a shard's log as a node has applied it. The log of a node may start late and have gaps where a snapshot
/// replaced entries. Together the nodes' logs must have every entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    /// The node.
    pub node: u16,
    /// The shard.
    pub shard: u16,
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Digest of the entry's bytes.
    pub digest: u64,
    /// The operations. Absent: the entry has none, such as the first entry of a leader or a change of members.
    pub body: Option<Body>,
}

/// An entry of a node's log without its content, which must match a `log` line of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryDigest {
    /// The node.
    pub node: u16,
    /// The shard.
    pub shard: u16,
    /// Index of the entry.
    pub index: u64,
    /// Term of the entry.
    pub term: u64,
    /// Digest of the entry's bytes.
    pub digest: u64,
}

/// The content of an entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Body {
    /// The term in which the leader proposed the entry. If it differs from the entry's term, the entry has no effect,
    /// not even on the clocks.
    pub proposed_in: u64,
    /// Time on the lease clock, in ms.
    pub lease: u64,
    /// Time on the schedule clock, in ms.
    pub schedule: u64,
    /// The operations in order. Empty: the entry only advances the clocks.
    pub operations: Vec<Logged>,
}

/// An operation in the log.
#[derive(Clone, Debug, PartialEq)]
pub struct Logged {
    /// Number of the `op` line that requested the operation, if the log has it in a payload, reason or error. Otherwise
    /// 0, and the operation is matched by its parameters. This also applies to creations with a key, because a repeated
    /// creation has the same payload.
    pub number: u64,
    /// The part of that operation.
    pub part: u16,
    /// The operation.
    pub op: Encoded,
}

/// The final state of a shard on a node.
#[derive(Clone, Debug, PartialEq)]
pub struct Export {
    /// The node.
    pub node: u16,
    /// Position of the last applied entry.
    pub at: Position,
    /// Every task that a client can read, live or ended.
    pub tasks: Vec<TaskView>,
    /// Idempotency keys that are still valid.
    pub keys: Vec<KeyBinding>,
    /// Every queue that has had a task.
    pub queues: Vec<QueueStats>,
    /// Bulk operations in the order in which they began.
    pub operations: Vec<Operation>,
    /// Callbacks in the order of their tasks.
    pub callbacks: Vec<Due>,
}

/// An idempotency key and its task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyBinding {
    /// The digest of the tenant, the queue and the key.
    pub scope: [u8; 16],
    /// The first task that was created with the key.
    pub task: TaskId,
}

/// A callback that is due or has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Due {
    /// The task.
    pub task: TaskId,
    /// How many times it has ended with a webhook.
    pub ending: u32,
    /// The number of tries. Absent: all of them failed.
    pub tries: Option<u32>,
}

impl From<&queue::webhooks::Callback> for Due {
    fn from(callback: &queue::webhooks::Callback) -> Due {
        Due { task: callback.task, ending: callback.ending, tries: (!callback.has_failed).then_some(callback.tries) }
    }
}

/// An event other than an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Time on the test clock, in µs.
    pub t: u64,
    /// The description.
    pub what: String,
}

/// Returns the rule of a schedule in tests. The server's rules are in the crate `service`.
pub fn rule(Timetable { slots, start, end, skips_overlap }: Timetable<Every>) -> String {
    let [start, end] = [start, end].map(|time| time.map_or_else(String::new, |time| time.0.to_string()));
    format!("{},{start},{end},{}", slots.0.0, u8::from(skips_overlap))
}

/// The inverse of [`rule`].
pub fn timetable(rule: &str) -> Timetable<Every> {
    let fields: Vec<Option<u64>> = rule.split(',').map(|field| field.parse().ok()).collect();
    let [Some(every), start, end, overlap] = fields[..] else { unreachable!("{rule:?} is not the rule of a test") };
    let [start, end] = [start, end].map(|time| time.map(ScheduleTime));
    Timetable { slots: Every(Millis(every)), start, end, skips_overlap: overlap == Some(1) }
}
