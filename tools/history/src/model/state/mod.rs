//! The state of the model. The rules that change it are in the other modules of [`crate::model`].

pub(crate) mod batch;
pub(crate) mod bulk;
pub(crate) mod exchange;
pub(crate) mod limiter;
pub(crate) mod part;
pub(crate) mod schedule;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::ShardId;
use queue::batches::{BatchId, BatchLimits, Held};
use queue::bulk::BulkId;
use queue::bulk::steps::Plan;
use queue::idempotency::SessionId;
use queue::op::Create;
use queue::options::TaskMetadata;
use queue::outcome::Totals;
use queue::queue_policy::Quota;
use queue::spread::Spread;
use queue::{Op, Outcome, Payload, Policy, State, TaskView};

use self::batch::{Batch, Closing, Edition};
use self::bulk::{Bulk, Violation};
use self::exchange::Exchange;
use self::limiter::{Access, Limiter, RateUsage, Tenant};
use self::schedule::{ScheduleKey, ScheduleState};
use crate::record::{Encoded, Run};

/// The queues of one shard.
#[derive(Clone)]
pub struct Model<'a> {
    pub(crate) shard: ShardId,
    pub(crate) incarnation: u64,
    pub(crate) due_per_entry: u32,
    pub(crate) policy: Policy,
    /// See [`Op::Conserve`].
    pub(crate) is_conserving: bool,
    /// See [`Op::AdoptRules`].
    pub(crate) has_adopted: bool,
    /// See [`Op::Adopt`].
    pub(crate) separates_suspects: bool,
    /// Index of the current entry, and the number of tasks that it has created.
    pub(crate) index: u64,
    pub(crate) created: u64,
    /// Expired tasks that claims of the entry have ended.
    pub(crate) expired: u32,
    /// Suspects that claims of the entry have delayed.
    pub(crate) delayed_suspects: u32,
    pub(crate) lease: u64,
    pub(crate) schedule: u64,
    /// The schedule stamp of the current entry, which may be earlier than the clock.
    pub(crate) stamped: u64,
    pub(crate) tasks: BTreeMap<u64, StoredTask<'a>>,
    /// Ready tasks by queue and priority, in the order in which they became ready.
    pub(crate) ready: BTreeMap<(Queue<'a>, u8), BTreeMap<u64, u64>>,
    /// The position of the next task that becomes ready.
    pub(crate) next_place: u64,
    /// The sum of all outages. Delays count it in addition to the lease clock.
    pub(crate) outages: u64,
    /// The ends of leases, of delays and of waits for a start time, as time and key.
    pub(crate) due_by_lease: BTreeSet<(u64, u64)>,
    pub(crate) due_by_delay: BTreeSet<(u64, u64)>,
    pub(crate) due_by_schedule: BTreeSet<(u64, u64)>,
    /// Times at which tasks expire, also of tasks that are leased.
    pub(crate) expiries: BTreeSet<(u64, u64)>,
    /// The live tasks with a key, and the task that has the turn of an ordering key.
    pub(crate) keyed: BTreeMap<Key<'a>, BTreeSet<u64>>,
    pub(crate) turns: BTreeMap<Key<'a>, u64>,
    /// The delayed tasks from which a redriven one has taken the turn.
    pub(crate) displaced: BTreeSet<u64>,
    /// The starts of each fairness key, where a rate limits them.
    pub(crate) starts: BTreeMap<Key<'a>, RateUsage>,
    pub(crate) bound: BTreeMap<(Queue<'a>, &'a str), Binding>,
    /// Idempotency keys in order of time, to find the expired ones.
    pub(crate) bindings: VecDeque<(u64, Queue<'a>, &'a str)>,
    /// Producer sessions by tenant and id, also those that have expired.
    pub(crate) sessions: BTreeMap<(&'a str, SessionId), Session>,
    pub(crate) queues: BTreeMap<Queue<'a>, QueueState<'a>>,
    /// The spread queues, also deleted ones.
    pub(crate) spread: BTreeMap<Queue<'a>, Spread>,
    pub(crate) tenants: BTreeMap<&'a str, Tenant>,
    /// The quotas by tenant, and the default.
    pub(crate) quotas: BTreeMap<&'a str, Quota>,
    /// Pauses with an end time: the time, and the rank of the queue.
    pub(crate) pauses: BTreeSet<(u64, usize, Queue<'a>)>,
    pub(crate) ended_pauses: u32,
    /// For each queue and priority the round in which it is served next, and for each tenant the round in which it was
    /// served last.
    pub(crate) rounds: BTreeMap<(Queue<'a>, u8), u64>,
    pub(crate) served: BTreeMap<(&'a str, u8), u64>,
    pub(crate) slices: Vec<Slice>,
    pub(crate) next_slice: u32,
    /// Bulk operations in the order in which they began.
    pub(crate) operations: Vec<Bulk<'a>>,
    pub(crate) plans: BTreeMap<BulkId, Plan>,
    /// Callbacks by task and number of its end. `None`: none are recorded yet.
    pub(crate) callbacks: Option<BTreeMap<(u64, u32), Callback>>,
    /// Whether callbacks outlive the retention time of their tasks.
    pub(crate) keeps_callbacks: bool,
    pub(crate) schedules: BTreeMap<ScheduleKey<'a>, ScheduleState<'a>>,
    pub(crate) batches: BTreeMap<BatchId, Batch<'a>>,
    pub(crate) batch_limits: BatchLimits,
    pub(crate) edition: Edition,
    /// How often a batch has entered memory.
    pub(crate) arrivals: u64,
    /// The closed batches that still have parts in memory, by [`Batch::arrival`].
    pub(crate) closing: BTreeMap<u64, Closing>,
    /// The tasks of batches that wait for room, in the order of their arrival.
    pub(crate) held_tasks: Vec<HeldTask<'a>>,
    /// The time from which no closed batch enters the latest slice.
    pub(crate) slice_of_batches: u64,
    /// By group of ids, the latest entry that created a batch that has closed since.
    pub(crate) closed_creations: BTreeMap<u8, u64>,
    pub(crate) exchange: Exchange,
    /// The effects of the last step on individual tasks, and its violation, if any.
    pub(crate) items: Vec<(Op<'a>, Outcome)>,
    pub(crate) wrong: Option<Violation>,
}

/// A queue, as tenant and command.
pub(crate) type Queue<'a> = (&'a str, &'a str);

/// A task.
#[derive(Clone)]
pub(crate) struct StoredTask<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) command: &'a str,
    pub(crate) payload: Payload,
    pub(crate) webhook: &'a str,
    pub(crate) key: Option<&'a str>,
    pub(crate) priority: u8,
    pub(crate) attempts: u32,
    pub(crate) max_attempts: u32,
    pub(crate) error: &'a str,
    pub(crate) cancel: Option<&'a str>,
    /// How many times it had ended with a webhook before its last redrive.
    pub(crate) endings: u32,
    pub(crate) options: TaskMetadata,
    pub(crate) stage: Stage<'a>,
}

impl StoredTask<'_> {
    /// Takes the payload from the record in a redrive or an amendment. The record can also drop the saved values.
    pub(crate) fn take_record(&mut self, record: &TaskView) {
        self.payload = record.payload.clone();
        if let Some(part) = &mut self.options.batch {
            part.is_detached = record.options.iter().flat_map(|all| &all.batch).any(|part| part.is_detached);
        }
        if lacks_saved(record) {
            self.options.saved.clear();
        }
    }
}

pub(crate) fn lacks_saved(task: &TaskView) -> bool {
    task.options.as_ref().is_none_or(|options| options.saved.is_empty())
}

/// A task of a batch that waits for room.
#[derive(Clone)]
pub(crate) struct HeldTask<'a> {
    pub(crate) create: Create<'a>,
    /// The last report to its batch.
    pub(crate) report: Held,
}

impl<'a> HeldTask<'a> {
    pub(crate) fn queue(&self) -> Queue<'a> {
        (self.create.tenant, self.create.command)
    }
}

#[derive(Clone)]
pub(crate) enum Stage<'a> {
    DelayedByLease(u64),
    DelayedBySchedule(u64),
    Ready {
        place: u64,
    },
    /// Ready, but other tasks with the same keys come first.
    Held,
    /// Between two stages.
    Away,
    Leased {
        worker: &'a str,
        instance: &'a str,
        attempt: u32,
        index: u64,
        suffix: Option<[u8; 16]>,
        deadline: u64,
        /// Extensions do not move the deadline beyond this time.
        latest: u64,
        is_prefetched: bool,
    },
    Ended {
        state: State,
        at: u64,
        result: Option<&'a [u8]>,
        slice: u32,
    },
}

#[derive(Clone)]
pub(crate) struct Binding {
    pub(crate) task: u64,
    pub(crate) content: Encoded,
    pub(crate) since: u64,
}

#[derive(Clone, Default)]
pub(crate) struct Session {
    pub(crate) floor: u64,
    /// The key of its first task, and the entry of its last one.
    pub(crate) first: u64,
    pub(crate) used: u64,
    /// When it expires, on the lease clock.
    pub(crate) ends: u64,
    /// The task and the request of each sequence from the floor on.
    pub(crate) tasks: BTreeMap<u64, (u64, Encoded)>,
}

#[derive(Clone, Default)]
pub(crate) struct QueueState<'a> {
    /// The lowest number that no other queue had when this one was created.
    pub(crate) rank: usize,
    /// The end time of the pause, if it has one, and its reason.
    pub(crate) pause: Option<(Option<u64>, &'a str)>,
    pub(crate) limiter: Option<Limiter>,
    pub(crate) access: Access,
    pub(crate) delayed: u64,
    /// Held tasks by priority.
    pub(crate) held: [u64; 10],
    pub(crate) leased: u64,
    pub(crate) dead: u64,
    pub(crate) totals: Totals,
}

/// The result of a task that its webhook has not accepted.
#[derive(Clone, Copy)]
pub(crate) struct Callback {
    /// `None`: all tries failed.
    pub(crate) tries: Option<u32>,
    /// Whether it has the result itself, and so does not need its task.
    pub(crate) has_record: bool,
    /// Time on the lease clock when a failed callback with a record is deleted.
    pub(crate) expires: Option<u64>,
}

/// Tasks that ended in the same way within a time slice: one sixteenth of their retention time, but at least one
/// second. They are deleted together.
#[derive(Clone)]
pub(crate) struct Slice {
    pub(crate) number: u32,
    pub(crate) kind: State,
    /// Time on the schedule clock after which no more tasks are added to the slice.
    pub(crate) closes: u64,
    /// Time on the schedule clock at which the slice is deleted, if a reset of that clock has set one.
    pub(crate) drops: Option<u64>,
    /// Time on the lease clock when the last task with an idempotency key was added. The slice is kept at least as long
    /// as that key.
    pub(crate) last_keyed: Option<u64>,
    /// Time on the schedule clock at which its first task has ended. `None` under the rules before 0.6.
    pub(crate) opens: Option<u64>,
    /// Time on the lease clock until which a step of the schedule clock keeps it.
    pub(crate) held_until: Option<u64>,
    pub(crate) members: Vec<u64>,
}

/// A key of the tasks in a queue: an ordering key, or a fairness key.
pub(crate) type Key<'a> = (Queue<'a>, Kind, Box<str>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Ordering,
    Fairness,
}

impl<'a> Model<'a> {
    /// Creates a shard without entries.
    pub fn new(shard: ShardId, run: &Run) -> Model<'a> {
        Model {
            shard,
            incarnation: run.incarnation,
            due_per_entry: run.due_per_entry,
            policy: run.policy,
            is_conserving: false,
            has_adopted: false,
            separates_suspects: false,
            outages: 0,
            due_by_delay: BTreeSet::new(),
            index: 0,
            created: 0,
            expired: 0,
            delayed_suspects: 0,
            lease: 0,
            schedule: 0,
            stamped: 0,
            tasks: BTreeMap::new(),
            ready: BTreeMap::new(),
            next_place: 1,
            due_by_lease: BTreeSet::new(),
            due_by_schedule: BTreeSet::new(),
            expiries: BTreeSet::new(),
            keyed: BTreeMap::new(),
            turns: BTreeMap::new(),
            displaced: BTreeSet::new(),
            starts: BTreeMap::new(),
            bound: BTreeMap::new(),
            bindings: VecDeque::new(),
            sessions: BTreeMap::new(),
            queues: BTreeMap::new(),
            spread: BTreeMap::new(),
            tenants: BTreeMap::new(),
            quotas: BTreeMap::new(),
            pauses: BTreeSet::new(),
            ended_pauses: 0,
            rounds: BTreeMap::new(),
            served: BTreeMap::new(),
            slices: Vec::new(),
            next_slice: 0,
            operations: Vec::new(),
            plans: run.plans.clone(),
            callbacks: None,
            keeps_callbacks: false,
            schedules: BTreeMap::new(),
            batches: BTreeMap::new(),
            batch_limits: run.batch_limits,
            edition: Edition::V0_3,
            arrivals: 0,
            closing: BTreeMap::new(),
            held_tasks: Vec::new(),
            slice_of_batches: 0,
            closed_creations: BTreeMap::new(),
            exchange: Exchange::default(),
            items: Vec::new(),
            wrong: None,
        }
    }
}
