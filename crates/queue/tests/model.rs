//! Compares the state machine with the reference model of crate `history`. Both apply the same random operations, and
//! their outcomes must be equal. The history of each task must lead to its state.
//!
//! A sequence has the operations of version 0.5 from its start, from some step on, or never.
//!
//! Sometimes the state machine writes a checkpoint while operations continue, and restarts from the checkpoint and the
//! later operations. `CODEQ_MODEL_SEED=<n>` changes the seed, `CODEQ_MODEL_CASES=<n>` the number of sequences. 400 of
//! them have at least 100,000 operations; `cargo xtask explore` runs 4,000. A failing sequence is shrunk.

#[expect(dead_code, reason = "the other tests use all of it")]
#[path = "it/support.rs"]
mod support;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::machine::StateMachine;
use base::rows::Changes;
use base::rowstore::StoreLook;
use base::{Millis, ScheduleTime, ShardId};
use history::model::{BatchStatus, Model, Slots};
use history::modelled::Modelled;
use history::record::{self, Due, Encoded, Run};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use queue::batches::record::Found;
use queue::batches::{
    AddTasks, BatchId, BatchLimits, BatchOf, BatchOp, BatchView, DependsOn, IfFailed, NewPart, Parent, PartView,
    Report, When, batch_text, new_id,
};
use queue::bulk::steps::{Page, Plan};
use queue::bulk::{BulkId, BulkKind, BulkState};
use queue::history::{HistoryKind, entries};
use queue::idempotency::SessionKey;
use queue::listing::decode_places;
use queue::op::{
    Amend, Claim, ClaimOrder, Create, Credential, Discard, Edit, End, LeaseRef, ReadyAt, Redrive, SetPolicy,
};
use queue::options::{BatchPart, IdempotencyMode, LastAttempt, TaskMetadata};
use queue::outbox::{Delivery, OutboxOp};
use queue::outcome::{Outcome, Query, State, TaskView};
use queue::policy::{LeaseBounds, Retention};
use queue::queue_policy::{OwnBackoff, OwnLease, QueueLimits, QueuePolicy, Quota, Rate, TenantLimits};
use queue::schedules::{Every, Missed, Next, ScheduleName, ScheduleOp, SchedulesOf, SetOwned, SetSchedule, Timetable};
use queue::search::Filter;
use queue::webhooks::{Callback, CallbackEnd, CallbackOp, CallbacksOf};
use queue::{
    Backoff, BackoffPolicy, LeaseToken, Op, Payload, Policy, QueueMachine, TaskId, TaskKey, codec, idempotency,
};
use sim::reruns;

use crate::support::{INFO, Shard};

const START: u64 = 1_000_000;

const TENANTS: [&str; 2] = ["acme", "other"];
const COMMANDS: [&str; 3] = ["a", "b", "c"];
const WORKERS: [&str; 2] = ["w1", "w2"];
const KEYS: [&str; 2] = ["k1", "k2"];
const PAYLOADS: [&str; 2] = ["000", "1"];
/// Limits that the steps reach. A waiting task has about 20 bytes.
const BATCH_LIMITS: BatchLimits = BatchLimits {
    tasks: 6,
    bytes: 135,
    after_all: 2,
    depth: 1,
    tenant_batches: 2,
    tenant_tasks: 14,
    tenant_bytes: 220,
    idle_for: Millis(3_000),
    dormant_bytes: 85,
    dormant_tasks: 4,
    step: 2,
    kept_for: Millis(21_000),
};
/// Names of tasks in batches. The first one stands for no name.
const NAMES: [&str; 4] = ["", "a", "b", "c"];

/// A random step. Numbers select one of the existing tasks, modulo their count.
#[derive(Clone, Debug)]
enum Step {
    /// Creates five tasks whose leases have expired twice, and claims twice from their queue.
    Suspects {
        command: u8,
        fairness_key: Option<u8>,
        max: u32,
    },
    Create {
        tenant: u8,
        command: u8,
        priority: u8,
        schedule: u8,
        key: Option<u8>,
        /// Without a key, or with a mode: a sequence of a producer session, and the distance of the floor from it.
        session: Option<(u8, u8)>,
        body: u8,
        max: Option<u8>,
        options: Option<Box<TaskMetadata>>,
    },
    Claim {
        tenant: u8,
        worker: u8,
        instance: bool,
        commands: Vec<u8>,
        order: u8,
        count: u8,
        lease: Option<u16>,
    },
    Extend {
        task: u16,
        by: Option<u16>,
        progress: Option<u8>,
        as_token: Option<u16>,
        worker: u8,
    },
    Release {
        task: u16,
        delay: Option<u16>,
        as_token: Option<u16>,
        worker: u8,
    },
    Nack {
        task: u16,
        delay: Option<u16>,
        why: bool,
        as_token: Option<u16>,
        worker: u8,
    },
    End {
        task: u16,
        fail: bool,
        as_token: Option<u16>,
        worker: u8,
    },
    Cancel {
        task: u16,
        force: bool,
        why: bool,
        foreign: bool,
    },
    Redrive {
        task: u16,
        keep: bool,
        delay: u8,
        priority: Option<u8>,
        payload: Option<u8>,
    },
    Edit {
        task: u16,
        priority: Option<u8>,
        schedule: Option<u8>,
        payload: Option<u8>,
        max: Option<u8>,
        webhook: Option<bool>,
    },
    /// Deletes a completed task.
    Discard {
        task: u16,
    },
    /// Changes the record of a dead task, as read now or earlier.
    Amend {
        task: u16,
        payload: u8,
        max: Option<u8>,
        late: bool,
    },
    Pause {
        tenant: u8,
        command: u8,
        length: Option<u16>,
    },
    Resume {
        tenant: u8,
        command: u8,
    },
    /// Sets the policy of a queue, or removes it.
    Rule {
        tenant: u8,
        command: u8,
        policy: Option<Box<QueuePolicy>>,
        version: Option<u8>,
    },
    /// Sets the limits of a tenant, or removes them.
    Limit {
        tenant: u8,
        limits: TenantLimits,
    },
    /// Sets the quota of a tenant or the default, or removes it.
    Quota {
        tenant: Option<u8>,
        quota: Quota,
    },
    /// Deletes a queue. `is_drained`: its live tasks are cancelled first.
    DeleteQueue {
        tenant: u8,
        command: u8,
        is_drained: bool,
    },
    /// Begins a bulk operation.
    Begin {
        tenant: u8,
        command: Option<u8>,
        kind: u8,
        one_state: bool,
        attempts: Option<u8>,
        flags: u8,
    },
    /// Stops or resumes a bulk operation.
    Turn {
        which: u16,
        stop: bool,
    },
    /// Proposes the next step of a bulk operation for at most `limit` tasks. `twice`: a second leader proposes the same
    /// step.
    Meet {
        which: u16,
        limit: u8,
        twice: bool,
    },
    /// Records a try of a callback: it is delivered, fails, or is retried. `late`: with an outdated record.
    Call {
        which: u16,
        how: u8,
        late: bool,
    },
    /// Creates, pauses, resumes or deletes a schedule.
    Schedule {
        tenant: u8,
        command: u8,
        how: u8,
        times: Timetable<Every>,
        missed: u8,
    },
    /// Takes the steps of the due schedules. `twice`: a second leader proposes the same steps.
    Drive {
        twice: bool,
    },
    /// Creates a batch, adds tasks to it, or cancels it. A task has a name, the name of one before it, a shard, and
    /// a number that selects what happens after failures. With `how` from 8 on, a task of the batch sends the request.
    Batch {
        tenant: u8,
        which: u8,
        how: u8,
        tasks: Vec<(u8, u8, bool, u8)>,
        sealed: bool,
    },
    /// Does what the leader does for batches: leaves the rules of version 0.3, wakes a batch, or lets one expire.
    Upkeep {
        which: u8,
        what: u8,
    },
    /// Acts on a part of any batch: a worker serves its queue, or it is redriven, skipped or run again.
    Part {
        which: u16,
        how: u8,
    },
    /// Forgets the producer sessions that have been idle for this number of entries.
    Forget {
        idle: u8,
        keep: u8,
    },
    /// Sends the operations in the outbox. `twice`: a second leader sends the same ones.
    Send {
        twice: bool,
    },
    /// Applies an operation from another shard: a report about one of the batches here, or a task of a batch there.
    Arrive {
        which: u8,
        number: u8,
        state: u8,
    },
    Configure {
        backoff: u8,
        kept: u8,
    },
    Advance {
        lease: u16,
        schedule: u16,
    },
    /// Begins a checkpoint with this number of rows per step, and restarts from it.
    Save {
        rows: u8,
    },
}

fn step() -> impl Strategy<Value = Step> {
    use proptest::{bool, collection, option};

    let token = || option::weighted(0.7, any::<u16>());
    prop_oneof![
        12 => (0..2u8, 0..3u8, 0..10u8, 0..10u8, option::weighted(0.3, 0..2u8), 0..2u8, option::of(1..4u8),
            option::weighted(0.4, options()), option::weighted(0.3, (1..6u8, 0..4u8)))
            .prop_map(|(tenant, command, priority, schedule, key, body, max, options, session)| Step::Create {
                tenant, command, priority: priority / 3, schedule, key, session, body, max,
                options: options.map(Box::new)
            }),
        1 => (0..3u8, option::of(0..2u8), 3..5u32)
            .prop_map(|(command, fairness_key, max)| Step::Suspects { command, fairness_key, max }),
        12 => (0..2u8, 0..2u8, bool::weighted(0.2), collection::vec(0..3u8, 0..3), 0..3u8, 1..4u8,
            option::of(0..20_000u16))
            .prop_map(|(tenant, worker, instance, commands, order, count, lease)| Step::Claim {
                tenant, worker, instance, commands, order, count, lease
            }),
        4 => (any::<u16>(), option::of(0..20_000u16), option::weighted(0.3, 0..=100u8), token(), 0..2u8)
            .prop_map(|(task, by, progress, as_token, worker)| Step::Extend { task, by, progress, as_token, worker }),
        3 => (any::<u16>(), option::of(0..9_000u16), token(), 0..2u8)
            .prop_map(|(task, delay, as_token, worker)| Step::Release { task, delay, as_token, worker }),
        4 => (any::<u16>(), option::of(0..20_000u16), any::<bool>(), token(), 0..2u8)
            .prop_map(|(task, delay, why, as_token, worker)| Step::Nack { task, delay, why, as_token, worker }),
        6 => (any::<u16>(), any::<bool>(), token(), 0..2u8)
            .prop_map(|(task, fail, as_token, worker)| Step::End { task, fail, as_token, worker }),
        2 => (any::<u16>(), any::<bool>(), any::<bool>(), bool::weighted(0.1))
            .prop_map(|(task, force, why, foreign)| Step::Cancel { task, force, why, foreign }),
        2 => (any::<u16>(), any::<bool>(), 0..4u8, option::of(0..10u8), option::weighted(0.3, 0..2u8))
            .prop_map(|(task, keep, delay, priority, payload)| Step::Redrive { task, keep, delay, priority, payload }),
        3 => (any::<u16>(), option::of(0..12u8), option::of(0..10u8),
            option::weighted(0.3, 0..2u8), option::weighted(0.2, 0..6u8), option::weighted(0.2, any::<bool>()))
            .prop_map(|(task, priority, schedule, payload, max, webhook)| Step::Edit {
                task, priority, schedule, payload, max, webhook
            }),
        2 => (any::<u16>(), 0..2u8, option::of(0..6u8), bool::weighted(0.2))
            .prop_map(|(task, payload, max, late)| Step::Amend { task, payload, max, late }),
        2 => any::<u16>().prop_map(|task| Step::Discard { task }),
        1 => (0..2u8, 0..3u8, option::of(0..8_000u16))
            .prop_map(|(tenant, command, length)| Step::Pause { tenant, command, length }),
        2 => (0..2u8, 0..3u8).prop_map(|(tenant, command)| Step::Resume { tenant, command }),
        1 => (0..2u8, 0..3u8, option::weighted(0.8, queue_policy()), option::weighted(0.2, 0..3u8))
            .prop_map(|(tenant, command, policy, version)| Step::Rule {
                tenant, command, policy: policy.map(Box::new), version
            }),
        1 => (0..2u8, queue_policy()).prop_map(|(tenant, policy)| {
            let QueueLimits { in_flight, rate, .. } = policy.limits;
            Step::Limit { tenant, limits: TenantLimits { in_flight, rate } }
        }),
        1 => (option::weighted(0.8, 0..2u8), option::weighted(0.3, 1..30u64), option::weighted(0.3, 1..60u64))
            .prop_map(|(tenant, tasks, bytes)| Step::Quota { tenant, quota: Quota { tasks, bytes } }),
        2 => (0..2u8, 0..3u8, bool::weighted(0.3))
            .prop_map(|(tenant, command, is_drained)| Step::DeleteQueue { tenant, command, is_drained }),
        1 => (0..2u8, option::of(0..3u8), 0..4u8, any::<bool>(), option::weighted(0.2, 0..2u8), 0..16u8)
            .prop_map(|(tenant, command, kind, one_state, attempts, flags)| Step::Begin {
                tenant, command, kind, one_state, attempts, flags
            }),
        1 => (any::<u16>(), any::<bool>()).prop_map(|(which, stop)| Step::Turn { which, stop }),
        3 => (any::<u16>(), 1..4u8, bool::weighted(0.1))
            .prop_map(|(which, limit, twice)| Step::Meet { which, limit, twice }),
        3 => (any::<u16>(), 0..8u8, bool::weighted(0.2))
            .prop_map(|(which, how, late)| Step::Call { which, how, late }),
        1 => (0..2u8, 0..3u8, 0..8u8, timetable(), 0..3u8)
            .prop_map(|(tenant, command, how, times, missed)| Step::Schedule { tenant, command, how, times, missed }),
        2 => any::<bool>().prop_map(|twice| Step::Drive { twice }),
        2 => (0..6u8, 0..6u8).prop_map(|(which, what)| Step::Upkeep { which, what }),
        4 => (0..2u8, 0..3u8, 0..14u8, tasks_of_batch(), any::<bool>())
            .prop_map(|(tenant, which, how, tasks, sealed)| Step::Batch { tenant, which, how, tasks, sealed }),
        5 => (any::<u16>(), 0..8u8).prop_map(|(which, how)| Step::Part { which, how }),
        1 => (0..20u8, 0..2u8).prop_map(|(idle, keep)| Step::Forget { idle, keep }),
        2 => bool::weighted(0.2).prop_map(|twice| Step::Send { twice }),
        1 => (0..6u8, 0..6u8, 0..10u8).prop_map(|(which, number, state)| Step::Arrive { which, number, state }),
        1 => (0..5u8, 0..3u8).prop_map(|(backoff, kept)| Step::Configure { backoff, kept }),
        6 => (0..8_000u16, 0..8_000u16).prop_map(|(lease, schedule)| Step::Advance { lease, schedule }),
        2 => (1..20u8).prop_map(|rows| Step::Save { rows }),
    ]
}

/// The tasks of [`Step::Batch`].
fn tasks_of_batch() -> impl Strategy<Value = Vec<(u8, u8, bool, u8)>> {
    proptest::collection::vec((0..4u8, 0..4u8, proptest::bool::weighted(0.2), 0..12u8), 0..4)
}

/// Rare properties of a task.
fn options() -> impl Strategy<Value = TaskMetadata> {
    let ms = |most: u64| proptest::option::weighted(0.3, (1..most).prop_map(Millis));
    let policy = proptest::option::weighted(0.5, (0..5usize).prop_map(|place| BackoffPolicy::NAMES[place].0));
    let retry = (policy, ms(9_000), ms(20_000)).prop_map(|(policy, base, max)| OwnBackoff {
        policy,
        base,
        max,
        keeps_base: base.is_some_and(|base| base.0.is_multiple_of(2)),
    });
    let mode = proptest::option::weighted(0.5, (0..2usize).prop_map(|place| IdempotencyMode::NAMES[place].0));
    let key = || proptest::option::weighted(0.5, (0..2usize).prop_map(|place| KEYS[place].into()));
    let rare = (proptest::option::weighted(0.3, retry), ms(20_000), ms(9_000), mode);
    let last = (0..4u32, any::<bool>()).prop_map(|(number, is_dead)| {
        Box::new(LastAttempt { is_dead, number, error: "old".into(), ..Default::default() })
    });
    (rare, key(), key(), proptest::option::weighted(0.2, last)).prop_map(
        |((retry, expires_in, attempt_timeout, mode), ordering_key, fairness_key, last_attempt)| TaskMetadata {
            retry,
            expires_in,
            attempt_timeout,
            idempotency_mode: mode.filter(|_| last_attempt.as_ref().is_none_or(|last| !last.is_dead)),
            last_attempt,
            ordering_key,
            fairness_key,
            ..TaskMetadata::default()
        },
    )
}

/// The times of a schedule. Its start and its end lie within the time that a case takes.
fn timetable() -> impl Strategy<Value = Timetable<Every>> {
    let soon = |most: u64| proptest::option::weighted(0.3, (0..most).prop_map(|s| ScheduleTime(START + s * 1_000)));
    (1..4u64, soon(20), soon(60), any::<bool>()).prop_map(|(every, start, end, skips_overlap)| Timetable {
        slots: Every(Millis(every * 2_000)),
        start,
        end,
        skips_overlap,
    })
}

/// A policy of a queue with some of its fields, mostly with limits that the other steps reach.
fn queue_policy() -> impl Strategy<Value = QueuePolicy> {
    let some = |most: u64| proptest::option::weighted(0.3, 1..most);
    let ms = |most: u64| proptest::option::weighted(0.2, (1..most).prop_map(Millis));
    let rate = || {
        let rate = (1..100u32, 1..4u32, prop_oneof![Just(Rate::MINUTE), Just(Millis(200_000))]);
        let rate = rate.prop_map(|(starts, burst, period)| Rate { starts, burst, period });
        proptest::option::weighted(0.3, rate)
    };
    let limits = ((some(6), some(4), some(3), rate()), (some(3), some(3), rate()));
    let limits = limits.prop_map(|((pending, in_flight, consumers, rate), of_keys)| {
        let (pending_per_key, in_flight_per_key, rate_per_key) = of_keys;
        let of_queue = QueueLimits { pending, in_flight, consumers, rate, ..QueueLimits::default() };
        QueueLimits { pending_per_key, in_flight_per_key, rate_per_key, ..of_queue }
    });
    let backoff = proptest::option::weighted(0.2, (0..5usize).prop_map(|place| BackoffPolicy::NAMES[place].0));
    let tiers = proptest::collection::btree_set(0..=10u8, 0..3);
    let lease = (ms(20_000), ms(2_000), ms(20_000)).prop_map(|(default, min, max)| OwnLease { default, min, max });
    let weight = proptest::option::weighted(0.3, 2..4u8);
    let rest = (tiers, proptest::option::weighted(0.2, 1..4u32), ms(9_000), ms(20_000), ms(20_000), weight);
    (limits, backoff, lease, rest).prop_map(
        |(limits, policy, lease, (tiers, max_attempts, base, max, max_run, weight))| QueuePolicy {
            fairness_weights: weight.into_iter().map(|weight| (KEYS[0].into(), weight)).collect(),
            priority_tiers: tiers.into_iter().collect(),
            max_attempts,
            backoff: OwnBackoff { policy, base, max, keeps_base: base.is_some_and(|base| base.0.is_multiple_of(2)) },
            lease: OwnLease { min: lease.min.filter(|min| lease.max.is_none_or(|max| *min <= max)), ..lease },
            max_run,
            limits,
            ..QueuePolicy::default()
        },
    )
}

fn policy(backoff: BackoffPolicy, kept: u64) -> Policy {
    Policy {
        lease: LeaseBounds { default: Millis(9_000), min: Millis(1_000), max: Millis(15_000) },
        max_attempts: 2,
        backoff: Backoff { policy: backoff, base: Millis(3_000), max: Millis(10_000) },
        idempotency_window: Millis(12_000),
        retention: Retention { completed: Millis(kept), failed: Millis(kept), dead: Millis(kept * 2) },
        ..Policy::default()
    }
}

/// An entry of a task's history: the log entry, the happening, the states before and after, the attempt, and the number
/// of heartbeats.
type Line = (u64, HistoryKind, Option<State>, Option<State>, u32, u64);

/// Whether something can happen to a task in state `from` and lead to state `to`.
fn may_happen(what: HistoryKind, from: State, to: State) -> bool {
    use State::{Cancelled, Completed, Dead, Delayed, Failed, Leased, Ready};
    let waits = |state| matches!(state, Ready | Delayed);
    match what {
        HistoryKind::Ready => (from, to) == (Delayed, Ready),
        HistoryKind::Claimed => (from, to) == (Ready, Leased),
        HistoryKind::Extended | HistoryKind::CancelRequested => (from, to) == (Leased, Leased),
        HistoryKind::Released => from == Leased && waits(to),
        HistoryKind::Retry | HistoryKind::Expired => from == Leased && waits(to),
        HistoryKind::Completed => (from, to) == (Leased, Completed),
        HistoryKind::Failed => (from, to) == (Leased, Failed),
        HistoryKind::Dead => (from, to) == (Leased, Dead),
        HistoryKind::Cancelled => (waits(from) || from == Leased) && to == Cancelled,
        HistoryKind::Redriven => matches!(from, Dead | Failed | Cancelled) && waits(to),
        HistoryKind::Edited => (waits(from) && waits(to)) || (from, to) == (Dead, Dead),
        HistoryKind::ResultRefused | HistoryKind::WebhookDelivered | HistoryKind::WebhookFailed => from == to,
        HistoryKind::Created | HistoryKind::Deleted | HistoryKind::Truncated => false,
    }
}

/// The state machine, the model, and what the steps refer to.
struct World {
    shard: Shard,
    model: Model<'static>,
    plans: BTreeMap<BulkId, Plan>,
    created: Vec<TaskId>,
    /// All granted tokens with their tasks, the latest one last.
    tokens: Vec<(TaskId, LeaseToken)>,
    /// Bulk operations with their tenants.
    many: Vec<(&'static str, BulkId)>,
    /// The history of each task at the last check, and the entry of that check.
    told: BTreeMap<TaskId, Vec<Line>>,
    /// The number of operations that have arrived from another shard.
    arrived: u64,
    looked_at: u64,
    /// The number of claims that have met only suspects which they could not take.
    kept_apart: u64,
    steps: u64,
    /// A save in progress: rows per step, the model at the freeze, and the collected rows.
    save: Option<(usize, Model<'static>, Changes)>,
    /// Further operations can join the last entry.
    open: bool,
    /// The steps use the operations of version 0.5.
    is_upgraded: bool,
}

impl World {
    fn new() -> World {
        let mut shard = Shard::new(START);
        // Each payload has one byte. Most payloads are only in the checkpoint once it has them.
        shard.machine.limit_payload_memory(3);
        shard.machine.limit_batches(BATCH_LIMITS);
        let settings = policy(BackoffPolicy::Fixed, 30_000);
        let run = Run {
            reproduce: String::new(),
            shards: 1,
            incarnation: INFO.incarnation.0,
            drift_ppm: 0,
            due_per_entry: base::limits::DUE_PER_ENTRY as u32,
            batch_limits: BATCH_LIMITS,
            policy: settings,
            plans: BTreeMap::new(),
            operations_min: 0,
            healed: None,
        };
        let mut world = World {
            shard,
            model: Model::new(INFO.shard, &run),
            plans: BTreeMap::new(),
            created: Vec::new(),
            tokens: Vec::new(),
            many: Vec::new(),
            told: BTreeMap::new(),
            arrived: 0,
            looked_at: 0,
            kept_apart: 0,
            steps: 0,
            save: None,
            open: false,
            is_upgraded: false,
        };
        world.apply(&Op::Configure(settings), false).expect("settings are taken");
        world.apply(&Op::Callback(CallbackOp::Begin), false).expect("callbacks are recorded");
        world
    }

    /// Returns the task with this number, mostly a recent one.
    fn some_task(&self, number: u16) -> Option<TaskId> {
        let recent = self.created.len().saturating_sub(12);
        let range = if number.is_multiple_of(8) { &self.created[..] } else { &self.created[recent..] };
        range.get(usize::from(number) % range.len().max(1)).copied()
    }

    fn tenant(&self, id: TaskId) -> Arc<str> {
        self.shard.task(id).map_or_else(|| TENANTS[0].into(), |view| view.tenant)
    }

    /// Performs a step. `joined`: in the entry of the previous step, if there is one.
    fn run(&mut self, step: &Step, joined: bool) -> Result<(), TestCaseError> {
        match step {
            Step::Advance { lease, schedule } => {
                let stamps = &mut self.shard.stamps;
                stamps.lease = stamps.lease + Millis(u64::from(*lease));
                stamps.schedule = stamps.schedule + Millis(u64::from(*schedule));
                self.begin();
            }
            Step::Save { rows } => {
                if self.save.is_none() {
                    self.shard.machine.freeze();
                    self.save = Some((usize::from(*rows), self.model.clone(), Changes::default()));
                }
                self.open = false;
            }
            _ => self.ask(step, joined)?,
        }
        self.save_a_little()?;
        self.steps += 1;
        if self.steps.is_multiple_of(8) {
            self.look_at_histories()?;
        }
        self.compare()
    }

    /// Begins an entry on both sides.
    fn begin(&mut self) {
        self.shard.tick();
        let stamps = self.shard.stamps();
        self.model.begin(self.shard.entry().0, stamps.lease.0, stamps.schedule.0);
        self.find_created();
        self.open = true;
    }

    /// Applies an operation on both sides. The outcomes must be equal.
    fn apply(&mut self, op: &Op<'_>, joined: bool) -> Result<(), TestCaseError> {
        if !(joined && self.open) {
            self.begin();
        }
        let mut outcome = self.shard.apply_here(op);
        // The model borrows from its operations. They are small, so the test never frees them.
        let mut expected = self.model.apply(&record::decode(Encoded::of(op).0.leak()));
        match (&outcome, &mut expected) {
            (Outcome::Created(created), _) => {
                prop_assert!(self.created.last().is_none_or(|last| last.key < created.id.key), "keys rise");
                self.created.push(created.id);
            }
            (Outcome::KeptApart, _) => self.kept_apart += 1,
            (Outcome::Claimed(grants), Outcome::Claimed(expected)) => {
                // The secret part of a token is random.
                for (grant, expected) in grants.iter().zip(expected.iter_mut()) {
                    let known = self.tokens.iter().any(|(_, token)| *token == grant.token);
                    prop_assert!(!known, "a token names one grant for ever");
                    self.tokens.push((grant.task.id, grant.token));
                    expected.token.suffix = grant.token.suffix;
                    self.model.learn(grant.task.id, &expected.token);
                }
            }
            _ => {}
        }
        match &mut outcome {
            Outcome::Claimed(grants) => grants.iter_mut().for_each(|grant| self.fetch(&mut grant.task)),
            Outcome::Redriven(view) | Outcome::Edited(view) => self.fetch(view),
            _ => {}
        }
        prop_assert_eq!(outcome.modelled(), expected, "{:?}", op);
        prop_assert_eq!(self.model.wrong(), None, "{:?}", op);
        Ok(())
    }

    /// Fetches a payload that may be only in the checkpoint.
    fn fetch(&self, view: &mut TaskView) {
        view.payload = Payload::Resident(self.shard.payload(view).into());
    }

    /// Half of the tasks are ready at once. The others wait for a time between the past and 8 s ahead.
    fn schedule(&self, schedule: u8) -> ReadyAt {
        let offset = u64::from(schedule % 5) * 2_000;
        let now = self.shard.stamps().schedule.0;
        match schedule {
            0..5 => ReadyAt::Now,
            5..8 => ReadyAt::After(Millis(offset)),
            _ => ReadyAt::At(ScheduleTime(now + offset - 4_000)),
        }
    }

    /// Performs a step on both sides, if it applies to an existing task.
    fn ask(&mut self, step: &Step, joined: bool) -> Result<(), TestCaseError> {
        match step {
            Step::Create { tenant, command, priority, schedule, key, session, body, max, options } => {
                let (tenant, command) = (TENANTS[usize::from(*tenant)], COMMANDS[usize::from(*command)]);
                let (payload, max_attempts) = (PAYLOADS[usize::from(*body)].as_bytes(), max.map(u32::from));
                // The schedule of a keyed creation is part of its body and must repeat exactly.
                let schedule = if key.is_some() { ReadyAt::Now } else { self.schedule(*schedule) };
                let webhook = if *priority == 1 { "http://a/" } else { "" };
                let priority = *priority;
                // Only a key can be bound until the task has ended.
                let options = options.as_deref().cloned().unwrap_or_default();
                let idempotency_mode = options.idempotency_mode.filter(|_| key.is_some());
                let session = session.map(|(sequence, lag)| {
                    let floor = sequence.saturating_sub(lag).max(1).into();
                    SessionKey { session: [7; 16], sequence: sequence.into(), floor }
                });
                let session_key = idempotency_mode.and(session).map(Box::new);
                let options = TaskMetadata { idempotency_mode, session_key, ..options }.stored();
                let (text, key) = (key.map(|key| KEYS[usize::from(key)]), None);
                let create =
                    Create { tenant, command, priority, payload, schedule, webhook, max_attempts, key, options };
                let create = match (text, session) {
                    (Some(text), _) => create.keyed(text),
                    (None, Some(key)) => {
                        // Few fields vary, so that some creations are repeats.
                        let schedule = ReadyAt::Now;
                        Create { priority: 0, webhook: "", max_attempts: None, schedule, ..create }.in_session(key)
                    }
                    (None, None) => create,
                };
                self.apply(&Op::Create(create), joined)
            }
            Step::Suspects { command, fairness_key, max } => {
                let fairness_key = fairness_key.map(|key| KEYS[usize::from(key)].into());
                let options = TaskMetadata { fairness_key, ..TaskMetadata::default() }.stored();
                let task = Create { options, ..Create::new(TENANTS[0], COMMANDS[usize::from(*command)], b"1") };
                let create = Op::Create(Create { max_attempts: Some(*max), ..support::suspect(task) });
                (0..5).try_for_each(|_| self.apply(&create, joined))?;
                let commands = vec![*command];
                let claim =
                    Step::Claim { tenant: 0, worker: 0, instance: false, commands, order: 2, count: 3, lease: None };
                (0..2).try_for_each(|_| self.ask(&claim, joined))
            }
            Step::Claim { tenant, worker, instance, commands, order, count, lease } => {
                let mut names: Vec<&str> = Vec::new();
                for command in commands.iter().map(|command| COMMANDS[usize::from(*command)]) {
                    if !names.contains(&command) {
                        names.push(command);
                    }
                }
                let order = match order {
                    _ if names.is_empty() => ClaimOrder::Fair,
                    0 => ClaimOrder::Request,
                    1 => ClaimOrder::Priority,
                    _ => ClaimOrder::Fair,
                };
                let (tenant, worker) = (TENANTS[usize::from(*tenant)], WORKERS[usize::from(*worker)]);
                let lease = lease.map(|lease| Millis(u64::from(lease)));
                let instance = if *instance { "i" } else { "" };
                let count = u16::from(*count);
                let claim = Claim {
                    tenant,
                    worker,
                    instance,
                    records_instances: count % 2 == 0,
                    free_slots: lease.filter(|lease| lease.0 % 3 > 0).map(|lease| (lease.0 / 3 % 3) as u16),
                    commands: names,
                    order,
                    count,
                    lease,
                    bytes_max: None,
                };
                self.apply(&Op::Claim(claim), joined)
            }
            Step::Extend { task, by, progress, as_token, worker } => {
                let length = by.map(|by| Millis(u64::from(by)));
                self.with_lease(*task, *as_token, *worker, joined, |lease| match *progress {
                    None => Op::Extend { lease, length },
                    Some(value) if value % 7 == 0 => Op::Start(lease),
                    Some(value) if value % 7 == 1 => Op::Defer(lease),
                    Some(value) if value % 3 == 0 => {
                        Op::Log { lease, offset: (value % 2 == 0).then_some(u64::from(value / 8)), text: "a line\n" }
                    }
                    Some(value) if value % 2 == 0 => {
                        let [name, value] = [value / 2, value / 4].map(|number| PAYLOADS[usize::from(number % 2)]);
                        Op::Save { lease, values: vec![(name, value)] }
                    }
                    Some(percent) => Op::Progress { lease, length, percent, text: "on it" },
                })
            }
            Step::Release { task, delay, as_token, worker } => {
                self.with_lease(*task, *as_token, *worker, joined, |lease| match delay {
                    None => lease.end(End::Release { delay: Millis(0) }),
                    Some(delay) => lease.end(End::Release { delay: Millis(u64::from(*delay)) }),
                })
            }
            Step::Nack { task, delay, why, as_token, worker } => {
                let delay = delay.map(|delay| Millis(if delay % 5 == 0 { 0 } else { u64::from(delay) }));
                let reason = if *why { "why" } else { "" };
                self.with_lease(*task, *as_token, *worker, joined, |lease| match delay {
                    Some(delay) if delay.0.is_multiple_of(3) => lease.end(End::Resubmit {
                        delay,
                        failure: queue::failure::Failure::plain(reason),
                        payload: PAYLOADS[delay.0 as usize % 2].as_bytes(),
                        priority: Some((delay.0 % 13) as u8).filter(|priority| *priority < 11),
                    }),
                    Some(delay) if delay.0.is_multiple_of(2) => lease.end(End::retry(delay, reason)),
                    _ => lease.end(End::nack(delay, reason)),
                })
            }
            Step::End { task, fail, as_token, worker } => {
                self.with_lease(*task, *as_token, *worker, joined, |lease| match fail {
                    true => lease.end(End::fail(None, "why")),
                    false => lease.end(End::complete(b"{}", "")),
                })
            }
            Step::Cancel { task, force, why, foreign } => {
                let Some(id) = self.some_task(*task) else { return Ok(()) };
                let owner = self.tenant(id);
                let foreigner = TENANTS.into_iter().find(|tenant| **tenant != *owner).unwrap_or_default();
                let (tenant, reason) = (if *foreign { foreigner } else { &owner }, if *why { "stop" } else { "" });
                self.apply(&Op::Cancel { tenant, task: id.key, reason, force: *force }, joined)
            }
            Step::Redrive { task, keep, delay, priority, payload } => {
                let Some(mut view) = self.some_task(*task).and_then(|id| self.shard.task(id)) else { return Ok(()) };
                self.fetch(&mut view);
                if self.is_upgraded && task.is_multiple_of(3) {
                    TaskMetadata::forget_saved(&mut view.options);
                }
                if let Some(another) = payload {
                    view.payload = Payload::Resident(PAYLOADS[usize::from(*another)].as_bytes().into());
                }
                self.redrive(&view, *keep, Millis(u64::from(*delay) * 1_000), *priority, joined)
            }
            Step::Edit { task, priority, schedule, payload, max, webhook } => {
                let Some(id) = self.some_task(*task) else { return Ok(()) };
                let tenant = self.tenant(id);
                let edit = Edit {
                    version: None,
                    tenant: &tenant,
                    task: id.key,
                    priority: *priority,
                    schedule: schedule.map(|schedule| self.schedule(schedule)),
                    payload: payload.map(|payload| PAYLOADS[usize::from(payload)].as_bytes()),
                    max_attempts: max.map(u32::from),
                    webhook: webhook.map(|webhook| if webhook { "http://a/" } else { "" }),
                };
                let op = if self.is_upgraded && payload.is_some() { Op::Rewrite(edit) } else { Op::Edit(edit) };
                self.apply(&op, joined)
            }
            Step::Amend { task, payload, max, late } => {
                let Some(mut view) = self.some_task(*task).and_then(|id| self.shard.history(id)) else { return Ok(()) };
                let ended_at = view.ended_at.unwrap_or_default();
                view.payload = Payload::Resident(PAYLOADS[usize::from(*payload)].as_bytes().into());
                view.max_attempts = max.map_or(view.max_attempts, u32::from);
                let record = self.shard.record(view.clone());
                let ended_at = if *late { base::Index(ended_at.0.saturating_sub(1)) } else { ended_at };
                let amend = Amend { tenant: &view.tenant, task: view.id.key, ended_at, record: &record };
                self.apply(&Op::Amend(amend), joined)
            }
            Step::Discard { task } => {
                let Some(view) = self.some_task(*task).and_then(|id| self.shard.task(id)) else { return Ok(()) };
                // Only a completed task can be discarded. The others are refused.
                let finished_at = view.finished_at.unwrap_or(view.updated_at);
                let TaskView { tenant, command, idempotency_key, .. } = &view;
                let key = Some(idempotency_key).filter(|key| !key.is_empty());
                let key = key.map(|key| idempotency::scope_digest(tenant, command, key));
                self.apply(&Op::Discard(Discard { tenant, task: view.id.key, finished_at, key, command: None }), joined)
            }
            Step::Pause { tenant, command, length } => {
                let (tenant, command) = (TENANTS[usize::from(*tenant)], COMMANDS[usize::from(*command)]);
                let length = length.map(|length| Millis(u64::from(length)));
                self.apply(&Op::Pause { tenant, command, length, reason: "why", by: "w1" }, joined)
            }
            Step::Resume { tenant, command } => {
                let (tenant, command) = (TENANTS[usize::from(*tenant)], COMMANDS[usize::from(*command)]);
                self.apply(&Op::Resume { tenant, command }, joined)
            }
            Step::Rule { tenant, command, policy, version } => {
                let (tenant, command) = (TENANTS[usize::from(*tenant)], COMMANDS[usize::from(*command)]);
                let (policy, version) = (policy.as_deref().cloned().map(Arc::new), version.map(u64::from));
                self.apply(&Op::SetPolicy(SetPolicy { tenant, command, policy, version, by: "w1" }), joined)
            }
            Step::Limit { tenant, limits } => {
                self.apply(&Op::LimitTenant { tenant: TENANTS[usize::from(*tenant)], limits: *limits }, joined)
            }
            Step::Quota { tenant, quota } => {
                let tenant = tenant.map_or(Quota::DEFAULT_TENANT, |tenant| TENANTS[usize::from(tenant)]);
                self.apply(&Op::SetQuota { tenant, quota: *quota }, joined)
            }
            Step::DeleteQueue { tenant, command, is_drained } => {
                let (tenant, command) = (TENANTS[usize::from(*tenant)], COMMANDS[usize::from(*command)]);
                let tasks = self.created.iter().filter(|_| *is_drained).filter_map(|id| self.shard.task(*id));
                let live = tasks.filter(|task| (&*task.tenant, &*task.command) == (tenant, command));
                for task in live.filter(|task| task.ended_at.is_none()).collect::<Vec<_>>() {
                    self.apply(&Op::Cancel { tenant, task: task.id.key, reason: "", force: true }, false)?;
                }
                self.apply(&Op::DeleteQueue { tenant, command, by: "w1" }, joined)
            }
            Step::Begin { tenant, command, kind, one_state, attempts, flags } => {
                let (kind, _) = BulkKind::NAMES[usize::from(*kind)];
                let tenant = TENANTS[usize::from(*tenant)];
                let mut filter = Filter::of(&tenant.into());
                filter.commands = command.map(|command| [COMMANDS[usize::from(command)].into()].into());
                let states = kind.states();
                filter.states = states[usize::from(*one_state && states.len() > 1)..].iter().copied().collect();
                let readmits = self.is_upgraded && kind == BulkKind::DeadRedrive;
                if readmits && !*one_state {
                    filter.states.extend([State::Failed, State::Cancelled, State::Delayed]);
                }
                filter.attempts = attempts.map(|least| u64::from(least)..=2);
                let takes_all = filter.attempts.is_none() && filter.states.len() == states.len();
                let is_set = |bit: u8| flags & bit > 0;
                let plan = Plan {
                    kind,
                    filter,
                    keep_attempts: is_set(1),
                    priority: is_set(2).then_some(7),
                    delay: Millis(if is_set(4) { 2_000 } else { 0 }),
                    reason: "stop".into(),
                    force: is_set(4),
                    rate: 100,
                    dry_run: *flags >= 14,
                    clears_saved: readmits && is_set(8),
                    waits_for_room: !is_set(2),
                    is_checked: self.is_upgraded,
                };
                let mut id = BulkId::default();
                id[0] = self.many.len() as u8;
                id[1] = (self.many.len() >> 8) as u8;
                self.many.push((tenant, id));
                self.model.learn_plan(id, plan.clone());
                self.plans.insert(id, plan.clone());
                self.apply(&Op::BulkStart(plan.begin(id, b"", takes_all, "w1")), joined)
            }
            Step::Turn { which, stop } => {
                let Some((tenant, id)) = self.some_many(*which) else { return Ok(()) };
                let to = if *stop { BulkState::Stopped } else { BulkState::Running };
                self.apply(&Op::BulkSetState { tenant, id, to, error: "" }, joined)
            }
            Step::Meet { which, limit, twice } => {
                let Some((tenant, id)) = self.some_many(*which).filter(|_| self.save.is_none()) else { return Ok(()) };
                let all = Query::Operations { tenant: Some(tenant.into()), running: false };
                let (queue::Answer::Operations(all), _) = self.shard.query(&all) else { return Ok(()) };
                let Some(operation) = all.into_iter().find(|operation| operation.id == id) else { return Ok(()) };
                self.open = false;
                self.shard.save(usize::MAX, |_| ());
                let plan = self.plans[&id].clone();
                let places = decode_places(&operation.cursor).expect("it was encoded here");
                let mut listing = plan.listing(usize::from(*limit), places);
                let mut look = StoreLook { store: &self.shard.store, schema: queue::schema() };
                let reached = listing.read(vec![(INFO.shard, &mut look)], &|| true);
                let reached = reached.expect("rows in memory can be read");
                let mut page = Page::of(&operation, listing.found, listing.places, &reached);
                if operation.readmits() {
                    page.barred = reruns::barred(&page.tasks, |id| self.batch(id));
                }
                let step = plan.step(&operation, &page);
                let step = codec::decode(&step).expect("it was encoded here");
                self.apply(&step, false)?;
                if *twice { self.apply(&step, joined) } else { Ok(()) }
            }
            Step::Call { how: 7, .. } => self.apply(&Op::Callback(CallbackOp::Adopt), joined),
            Step::Call { which, how, late } => {
                let due = self.callbacks();
                let Some(callback) = due.get(usize::from(*which) % due.len().max(1)).cloned() else { return Ok(()) };
                let (id, tries) = (callback.id(), callback.tries + u32::from(*late));
                if *how == 0 {
                    let retry = CallbackOp::Retry { id, tries, delay: Millis(1_000), error: "503" };
                    return self.apply(&Op::Callback(retry), joined);
                }
                if *how == 4 {
                    let change = if *late { CallbackOp::Remove } else { CallbackOp::Restart };
                    return self.apply(&Op::Callback(change(id)), joined);
                }
                let ended = self.shard.history(callback.task).filter(|view| view.ended_at.is_some());
                if let Some(view) = ended.as_ref().filter(|_| *how > 4) {
                    return self
                        .apply(&Op::Callback(CallbackOp::Keep { id, record: &Callback::record_of(view) }), joined);
                }
                let ended_at = ended.as_ref().and_then(|view| view.ended_at).unwrap_or_default();
                let record = ended.map(|view| self.shard.record(view)).unwrap_or_default();
                let ended_at = if *late { base::Index(ended_at.0.saturating_sub(1)) } else { ended_at };
                let end = CallbackEnd { id, is_delivered: *how > 1, reason: "200", ended_at, record: &record };
                self.apply(&Op::Callback(CallbackOp::End(end)), joined)
            }
            Step::Schedule { tenant, command, how, times, missed } => {
                let (tenant, command) = (TENANTS[usize::from(*tenant)], COMMANDS[usize::from(*command)]);
                let of = ScheduleName { tenant, command, name: "s" };
                let rule = record::rule(*times);
                let (missed, _) = Missed::NAMES[usize::from(*missed)];
                let webhook = if *how == 0 { "http://a/" } else { "" };
                let task = Create { priority: 4, webhook, ..Create::new(tenant, command, b"1") };
                let set = SetSchedule { name: "s", rule: &rule, missed, request: "{}", task };
                if self.is_upgraded && *how < 2 {
                    let (owner, takes_over) = (WORKERS[usize::from(*how)], times.skips_overlap);
                    let schedules = vec![([missed as u8; 16], set)];
                    return self.apply(&Op::SetOwned(SetOwned { tenant, owner, takes_over, schedules }), joined);
                }
                let op = match how {
                    0..4 => ScheduleOp::Set(Box::new(set)),
                    4..7 => ScheduleOp::Pause { of, is_paused: *how == 4 },
                    _ => ScheduleOp::Remove(of),
                };
                self.apply(&Op::Schedule(op), joined)
            }
            Step::Drive { twice } => {
                let due = Query::DueSchedules { after: None, limit: 2 };
                let (queue::Answer::Schedules(page), _) = self.shard.query(&due) else { return Ok(()) };
                for schedule in &page.found {
                    let times = record::timetable(&schedule.rule);
                    let step = schedule.step(&times, page.now).expect("a due schedule has a step");
                    for _ in 0..1 + u8::from(*twice) {
                        self.apply(&Op::Schedule(ScheduleOp::Step(step)), joined)?;
                    }
                }
                Ok(())
            }
            Step::Batch { tenant, which, how, tasks, sealed } => {
                let (of_tenant, id, tenant) = (*tenant, batch(*tenant, *which), TENANTS[usize::from(*tenant)]);
                if *how == 7 {
                    return self.apply(&Op::Batch(BatchOp::Cancel { tenant, id }), joined);
                }
                let part = |(name, on, is_away, failure): &(u8, u8, bool, u8)| {
                    let if_failed = IfFailed::NAMES[usize::from(*failure % 4).saturating_sub(1)].0;
                    let on = DependsOn { name: NAMES[usize::from(*on)], if_failed };
                    NewPart {
                        name: NAMES[usize::from(*name)],
                        depends_on: Some(on).filter(|on| !on.name.is_empty()).into_iter().collect(),
                        after_all: (*failure >= 9).then_some(if_failed),
                        when: None,
                        shard: ShardId(u16::from(*is_away)),
                        task: Create::new(tenant, COMMANDS[usize::from(*name) % 3], b"1"),
                    }
                };
                let is_new = !(4..12).contains(how);
                let parent = (*how >= 8).then_some(Parent { batch: id, number: u32::from(*how % 2) });
                let id = if *how >= 12 { batch(of_tenant, (*which + 1) % 3) } else { id };
                let callback = |(when, _)| NewPart { when: Some(when), ..part(&(0, 0, false, 0)) };
                let callbacks = When::NAMES.into_iter().map(callback).filter(|_| is_new);
                let tasks = tasks.iter().map(part).chain(callbacks).collect();
                let (key, body, is_sealed) = ([*how; 16], [0; 16], if parent.is_some() { is_new } else { *sealed });
                // A request that has looked before the batch was created must not create it again.
                let is_closed = matches!(self.shard.batch(&whole(id)), Some(Found::Closed(_)));
                let absent_at = if is_closed { base::Index(0) } else { self.shard.entry() };
                if is_closed && *how >= 12 {
                    // The id of a child batch is new, because it results from the id of a running task.
                    return Ok(());
                }
                let mut add = AddTasks {
                    tenant,
                    id,
                    is_new,
                    absent_at,
                    key,
                    body,
                    is_sealed,
                    tasks,
                    parent,
                    ..AddTasks::default()
                };
                add.keeps_runs = self.is_upgraded && is_new && parent.is_none() && self.steps.is_multiple_of(3);
                if let Some(parent) = parent.filter(|_| self.is_upgraded) {
                    // Some requests come from the first run of a task that has run again.
                    let run = self.part(parent.batch, parent.number).filter(|_| *sealed).map_or(0, |part| part.run);
                    reruns::identify_children(&mut add, run, self.steps);
                }
                self.apply(&Op::Batch(BatchOp::Add(add)), joined)?;
                prop_assert!(!is_closed || !matches!(self.shard.batch(&whole(id)), Some(Found::Resident(_))));
                Ok(())
            }
            Step::Upkeep { which, what } => {
                // The start of an entry can make the batch dormant. The model assumes that a wake has its record.
                let wakes = *what > 2;
                if wakes && !(joined && self.open) {
                    self.begin();
                }
                let id = batch(*which % 2, *which / 2);
                let found = self.shard.batch(&whole(id));
                let updated_at = found.as_ref().map(|found| found.view(&whole(id)).updated_at).unwrap_or_default();
                let record = if let Some(Found::Dormant(stored)) = &found { stored.record() } else { &[] };
                let op = match what {
                    0 => BatchOp::Adopt,
                    1 | 2 => BatchOp::Expire { id, updated_at, record },
                    _ => BatchOp::Wake { id, updated_at, record },
                };
                self.apply(&Op::Batch(op), joined || wakes)
            }
            Step::Part { which, how } => {
                self.act_on_part(*which, *how, joined)?;
                self.ask(&Step::Send { twice: false }, joined)
            }
            Step::Forget { .. } if !self.is_upgraded => Ok(()),
            Step::Forget { idle, keep } => {
                let idle_since = base::Index(self.shard.entry().0.saturating_sub(u64::from(*idle)));
                self.apply(&Op::ForgetSessions { idle_since, keep: u64::from(*keep) }, joined)
            }
            Step::Send { twice } => {
                let (queue::Answer::Outbox(dispatches), _) = self.shard.query(&Query::Outbox) else { return Ok(()) };
                for dispatch in dispatches {
                    if dispatch.to == INFO.shard {
                        for _ in 0..1 + u8::from(*twice) {
                            self.apply(&codec::decode(&dispatch.operation).expect("it was encoded"), joined)?;
                            self.find_created();
                        }
                    }
                    self.apply(&codec::decode(&dispatch.confirmation).expect("it was encoded"), joined)?;
                }
                Ok(())
            }
            Step::Arrive { which, number, state } => {
                let number = u32::from(*number);
                let op = if *which < 3 {
                    // The shard has created the task, or it has ended.
                    let id = batch(*state % 2, *which);
                    let Some(part) = self.away(id, number) else { return Ok(()) };
                    let (state, _) = State::NAMES[usize::from(*state) % State::NAMES.len()];
                    let state = Some(state).filter(|state| part.task.is_some() && *state > State::Leased);
                    let task = Some(TaskId::new(INFO.incarnation, ShardId(1), TaskKey(7)));
                    Op::Batch(BatchOp::Report(Report { id, number, task, state, run: part.run, ..Report::default() }))
                } else if self.is_upgraded && *state < 3 {
                    Op::Batch(BatchOp::Withdraw { id: new_id(ShardId(1), [*which; 16]), number })
                } else {
                    let id = batch_text(&new_id(ShardId(1), [*which; 16])).into();
                    let part = BatchPart { id, number, waits_for_room: self.is_upgraded, ..BatchPart::default() };
                    let options = TaskMetadata { batch: Some(Box::new(part)), ..TaskMetadata::default() }.stored();
                    Op::Create(Create { options, ..Create::new(TENANTS[0], COMMANDS[0], b"1") })
                };
                let mut bytes = Vec::new();
                codec::encode(&op, &mut bytes);
                self.arrived += 1;
                let (from, incarnation, first) = (ShardId(1), INFO.incarnation.0, self.arrived);
                let delivery = Delivery { from, incarnation, first, operations: vec![&bytes] };
                self.apply(&Op::Outbox(OutboxOp::Deliver(delivery)), joined)?;
                self.find_created();
                Ok(())
            }
            Step::Configure { backoff, kept } => {
                let (backoff, _) = BackoffPolicy::NAMES[usize::from(*backoff)];
                let settings = policy(backoff, [8_000, 30_000, 60_000][usize::from(*kept)]);
                self.apply(&Op::Configure(settings), joined)
            }
            Step::Advance { .. } | Step::Save { .. } => Ok(()),
        }
    }

    fn redrive(
        &mut self,
        view: &TaskView,
        keep_attempts: bool,
        delay: Millis,
        priority: Option<u8>,
        joined: bool,
    ) -> Result<(), TestCaseError> {
        let (tenant, task, ended_at) = (&*view.tenant, view.id.key, view.ended_at.unwrap_or_default());
        let record = self.shard.record(view.clone());
        let redrive = Redrive { tenant, task, ended_at, record: &record, keep_attempts, delay, priority };
        let op = if self.is_upgraded { Op::Readmit(redrive) } else { Op::Redrive(redrive) };
        self.apply(&op, joined)
    }

    /// Performs [`Step::Part`]. Before the upgrade, the shard must reject skips and reruns.
    fn act_on_part(&mut self, which: u16, how: u8, joined: bool) -> Result<(), TestCaseError> {
        let batches: Vec<BatchView> = (0..6).filter_map(|place| self.batch(batch(place % 2, place / 2))).collect();
        let parts: Vec<(&BatchView, &PartView)> =
            batches.iter().flat_map(|batch| batch.tasks.iter().map(move |part| (batch, part))).collect();
        let Some(&(batch, part)) = parts.get(usize::from(which) % parts.len().max(1)) else { return Ok(()) };
        let task = part.task.filter(|id| id.shard == INFO.shard).and_then(|id| self.shard.task(id));
        let op = match (how, task) {
            (1..3, None) => BatchOp::CancelWaiting { tenant: &batch.tenant, id: batch.id, number: part.number },
            (0, _) => BatchOp::Skip { tenant: &batch.tenant, id: batch.id, number: part.number },
            (_, Some(task)) if task.ended_at.is_none() => return self.serve(&task, how < 4, joined),
            (1..5, Some(task)) => return self.redrive(&task, false, Millis(0), None, joined),
            _ => reruns::rerun(batch, part),
        };
        self.apply(&Op::Batch(op), joined)
    }

    /// Claims some tasks from the queue of this one, and ends them.
    fn serve(&mut self, task: &TaskView, fails: bool, joined: bool) -> Result<(), TestCaseError> {
        let (tenant, before) = (&*task.tenant, self.tokens.len());
        let claim = Claim {
            tenant,
            worker: WORKERS[0],
            instance: "",
            records_instances: false,
            free_slots: None,
            commands: vec![&*task.command],
            order: ClaimOrder::Request,
            count: 3,
            lease: None,
            bytes_max: None,
        };
        self.apply(&Op::Claim(claim), joined)?;
        for place in before..self.tokens.len() {
            let (id, token) = self.tokens[place];
            let lease = LeaseRef { tenant, task: id.key, credential: Credential::Token(token) };
            self.apply(&lease.end(if fails { End::fail(None, "why") } else { End::complete(b"{}", "") }), joined)?;
        }
        Ok(())
    }

    fn callbacks(&self) -> Vec<Callback> {
        let of = CallbacksOf { limit: usize::MAX, ..CallbacksOf::default() };
        match self.shard.query(&Query::Callbacks(of)) {
            (queue::Answer::Callbacks(page), _) => page.found,
            _ => Vec::new(),
        }
    }

    /// Notes the tasks that the last entry has created for batches.
    fn find_created(&mut self) {
        let entry = self.shard.entry();
        let last = self.created.last().filter(|last| last.key.index() == entry).map_or(0, |last| last.key.0 as u16 + 1);
        let id = |rank| TaskId::new(INFO.incarnation, INFO.shard, TaskKey::new(entry, rank));
        let new = (last..).map(id).take_while(|id| self.shard.task(*id).is_some());
        self.created.extend(new.collect::<Vec<_>>());
    }

    /// Returns a task of a batch about which the other shard can report: it has started, and is not known to be here.
    fn away(&self, id: BatchId, number: u32) -> Option<PartView> {
        let part = self.part(id, number).filter(|part| part.has_started && part.state.is_none())?;
        part.task.is_none_or(|task| task.shard != INFO.shard).then_some(part)
    }

    fn part(&self, id: BatchId, number: u32) -> Option<PartView> {
        self.batch(id)?.tasks.into_iter().find(|part| part.number == number)
    }

    fn batch(&self, id: BatchId) -> Option<BatchView> {
        self.shard.batch(&whole(id)).map(|found| found.view(&whole(id)))
    }

    /// A live task receives the result of each task on which it depends, if that has one and still counts.
    fn check_inputs(&self, batch: &BatchView) -> Result<(), TestCaseError> {
        let is_here = |id: &TaskId| id.shard == INFO.shard;
        let live = batch.tasks.iter().filter(|part| part.state.is_none()).filter_map(|part| part.task.filter(is_here));
        for task in live.filter_map(|id| self.shard.task(id)) {
            let part = task.options.as_ref().and_then(|options| options.batch.as_ref()).expect("it is in a batch");
            for (on, input) in
                part.depends_on.iter().zip(self.shard.inputs(&task)).filter(|(on, _)| on.failure.is_none())
            {
                let id: TaskId = on.task_id.parse().expect("the id is valid");
                let counts = |other: &PartView| (other.task, other.state) == (Some(id), Some(State::Completed));
                if self.is_upgraded && !batch.tasks.iter().any(counts) {
                    continue;
                }
                prop_assert_eq!(input.is_some(), is_here(&id));
                if let Some(before) = Some(id).filter(is_here).and_then(|id| self.shard.task(id)) {
                    prop_assert_eq!(input.as_deref().map(str::as_bytes), before.result.as_deref());
                }
            }
        }
        Ok(())
    }

    /// The batches and the outbox must equal those of the model.
    fn compare_batches(&mut self) -> Result<(), TestCaseError> {
        for (tenant, which) in (0..2u8).flat_map(|tenant| (0..3u8).map(move |which| (tenant, which))) {
            let id = batch(tenant, which);
            let found = self.batch(id);
            found.iter().try_for_each(|batch| self.check_inputs(batch))?;
            let found = found.map(|view| {
                let (sealed, cancelled, called) = (view.is_sealed, view.is_cancelled, view.called.len() as u64);
                BatchStatus { sealed, cancelled, called, counts: view.counts }
            });
            prop_assert_eq!(found, self.model.batch(id));
        }
        let (queue::Answer::Outbox(dispatches), _) = self.shard.query(&Query::Outbox) else { return Ok(()) };
        let mut found = BTreeMap::new();
        for dispatch in &dispatches {
            let op = codec::decode(&dispatch.operation).expect("it was encoded");
            let Op::Outbox(OutboxOp::Deliver(Delivery { first, operations, .. })) = op else {
                return Err(TestCaseError::fail("an outbox has deliveries"));
            };
            let items = operations.into_iter().map(|item| Encoded::of(&record::decode(item).modelled()));
            found.extend((first..).zip(items).map(|(number, item)| ((dispatch.to, number), item)));
        }
        let expected: BTreeMap<_, _> = self.model.unconfirmed().map(|(place, call)| (place, call.clone())).collect();
        // A delivery has at most 500 operations.
        prop_assert!(found == expected || found.len() >= 500, "{:?} instead of {:?}", found, expected);
        Ok(())
    }

    /// Selects a bulk operation, mostly a recent one.
    fn some_many(&self, which: u16) -> Option<(&'static str, BulkId)> {
        let recent = &self.many[self.many.len().saturating_sub(3)..];
        recent.get(usize::from(which) % recent.len().max(1)).copied()
    }

    /// Performs an operation with a credential: mostly the latest token of the task, sometimes another one or a
    /// worker's name.
    fn with_lease(
        &mut self,
        number: u16,
        as_token: Option<u16>,
        worker: u8,
        joined: bool,
        op: impl Fn(LeaseRef<'_>) -> Op<'_>,
    ) -> Result<(), TestCaseError> {
        let Some(id) = self.some_task(number) else { return Ok(()) };
        let latest = self.tokens.iter().rev().find(|(task, _)| *task == id);
        let credential = match as_token {
            None => Credential::Worker(WORKERS[usize::from(worker)]),
            Some(number) if number.is_multiple_of(11) => Credential::Unknown,
            Some(number) => {
                let any = self.tokens.get(usize::from(number) % self.tokens.len().max(1));
                let chosen = if number.is_multiple_of(5) { any } else { latest.or(any) };
                chosen.map_or(Credential::Unknown, |(_, chosen)| Credential::Token(*chosen))
            }
        };
        let tenant = self.tenant(id);
        self.apply(&op(LeaseRef { tenant: &tenant, task: id.key, credential }), joined)
    }

    /// Continues a save in progress. At its end, the checkpoint must hold the state of the model at the freeze.
    fn save_a_little(&mut self) -> Result<(), TestCaseError> {
        let Some((rows, frozen, mut changes)) = self.save.take() else {
            return Ok(());
        };
        if !self.shard.machine.collect(rows, &mut changes) {
            self.save = Some((rows, frozen, changes));
            return Ok(());
        }
        self.shard.store.apply(&changes).expect("stored rows exist");
        drop(self.shard.machine.saved());
        let mut copy = Shard::new(START);
        copy.store = self.shard.store.clone();
        (copy.stamps, copy.next) = (self.shard.stamps, self.shard.next);
        copy.machine = QueueMachine::restore(INFO, &mut copy.store).expect("the checkpoint reads back");
        let unchanged = frozen.tasks().eq(self.model.tasks()) && frozen.clocks() == self.model.clocks();
        let created = self.created.clone();
        let (tokens, many, told) = (Vec::new(), Vec::new(), BTreeMap::new());
        let mut restored = World {
            shard: copy,
            model: frozen,
            plans: BTreeMap::new(),
            created,
            tokens,
            many,
            told,
            arrived: 0,
            looked_at: 0,
            kept_apart: 0,
            steps: 0,
            save: None,
            open: false,
            is_upgraded: self.is_upgraded,
        };
        restored.compare()?;
        restored.look_at_histories()?;
        // If nothing has happened since, the machine continues from its checkpoint.
        if unchanged {
            self.shard.save(usize::MAX, |_| ());
            self.shard.machine = QueueMachine::restore(INFO, &mut self.shard.store).expect("it reads back");
            self.shard.machine.limit_payload_memory(3);
            self.shard.machine.limit_batches(BATCH_LIMITS);
            self.open = false;
        }
        Ok(())
    }

    fn look_at_histories(&mut self) -> Result<(), TestCaseError> {
        self.created.clone().into_iter().try_for_each(|id| self.look_at_history(id))?;
        self.looked_at = self.shard.entry().0;
        Ok(())
    }

    /// The history of each task must lead to its state by possible happenings, and may change only at its end.
    fn look_at_history(&mut self, id: TaskId) -> Result<(), TestCaseError> {
        let Some(view) = self.shard.history(id) else {
            self.told.remove(&id);
            return Ok(());
        };
        let entries = entries(&view).expect("a history can be read");
        let line = |entry: &queue::history::Entry<'_>| {
            (entry.index.0, entry.what, entry.from, entry.to, entry.attempt, entry.count)
        };
        let lines: Vec<Line> = entries.iter().map(line).collect();
        let first = lines[0];
        prop_assert_eq!((first.0, first.1, first.2), (id.key.index().0, HistoryKind::Created, None));
        let (mut state, mut attempts, mut before) = (first.3, 0, first);
        // The history does not record that a claim delays a suspect.
        let mut error = "";
        let leads_to = |recorded: Option<State>, state: State, attempts: u32, error: &str| {
            let is_suspect = attempts >= 2 && error == "LEASE_EXPIRED";
            recorded == Some(state) || (is_suspect && (recorded, state) == (Some(State::Ready), State::Delayed))
        };
        for (entry, line) in entries.iter().zip(&lines).skip(1) {
            let (index, what, from, to, attempt, count) = *line;
            let (Some(was), Some(is)) = (from, to) else { return Err(TestCaseError::fail(format!("{lines:?}"))) };
            let is_imported = (before, index) == (first, first.0)
                && ((what, was) == (HistoryKind::Dead, State::Delayed) || (what, was) == (HistoryKind::Retry, is));
            let follows = leads_to(state, was, attempts, error);
            prop_assert!(follows && (may_happen(what, was, is) || is_imported), "{what:?} in {lines:?}");
            if matches!(what, HistoryKind::Retry | HistoryKind::Expired | HistoryKind::Dead)
                || entry.reason == "LEASE_EXPIRED"
            {
                error = entry.reason;
            }
            prop_assert!(index >= before.0 && index <= self.shard.entry().0, "{lines:?}");
            prop_assert!(entry.at <= self.shard.stamps().schedule);
            prop_assert!(count == 1 || what == HistoryKind::Extended, "{lines:?}");
            match what {
                HistoryKind::Claimed => {
                    prop_assert_eq!(attempt, attempts + 1, "{:?}", lines);
                    prop_assert!(WORKERS.contains(&entry.worker) && entry.lease.is_some());
                }
                HistoryKind::Redriven => prop_assert!(attempt == 0 || attempt == attempts, "{lines:?}"),
                // The attempt of a late result.
                HistoryKind::ResultRefused => {}
                // The attempts in another cluster.
                _ if is_imported => {}
                _ => prop_assert_eq!(attempt, attempts, "{:?}", lines),
            }
            match what {
                HistoryKind::Released => attempts -= 1,
                HistoryKind::ResultRefused => {}
                _ => attempts = attempt,
            }
            (state, before) = (to, *line);
        }
        prop_assert!(leads_to(state, view.state, attempts, &view.error), "{:?} after {lines:?}", view.state);
        prop_assert_eq!(attempts, view.attempts, "{:?}", lines);
        if let Some(told) = self.told.insert(id, lines.clone()) {
            // A heartbeat replaces the one before it.
            let same = told.iter().zip(&lines).take_while(|(told, line)| told == line).count();
            let counted = |told: &[Line]| match told {
                [(_, HistoryKind::Extended, .., count)] => {
                    lines.get(same).is_some_and(|line| line.1 == HistoryKind::Extended && line.5 > *count)
                }
                _ => false,
            };
            prop_assert!(told[same..].is_empty() || counted(&told[same..]), "{told:?} became {lines:?}");
            prop_assert!(lines[same..].iter().all(|line| line.0 >= self.looked_at), "{told:?} became {lines:?}");
        }
        Ok(())
    }

    /// All tasks and the statistics of all queues must equal those of the model.
    fn compare(&mut self) -> Result<(), TestCaseError> {
        for place in 0..self.created.len() {
            let id = self.created[place];
            let found = self.shard.task(id).map(|mut view| {
                self.fetch(&mut view);
                view.modelled()
            });
            prop_assert_eq!(found, self.model.view(id.key), "{}", id);
        }
        for tenant in TENANTS {
            for command in COMMANDS {
                let query = Query::Queue { tenant: tenant.into(), command: command.into() };
                let (queue::Answer::Queue(found), _) = self.shard.query(&query) else {
                    return Err(TestCaseError::fail("no queue"));
                };
                prop_assert_eq!(found.modelled(), self.model.stats(tenant, command));
            }
        }
        let (queue::Answer::Operations(found), _) =
            self.shard.query(&Query::Operations { tenant: None, running: false })
        else {
            return Err(TestCaseError::fail("no operations"));
        };
        prop_assert_eq!(found.modelled(), self.model.operations().collect::<Vec<_>>());
        let mut found = Vec::new();
        for tenant in TENANTS {
            let of = SchedulesOf { tenant: tenant.into(), limit: usize::MAX, ..SchedulesOf::default() };
            if let (queue::Answer::Schedules(page), _) = self.shard.query(&Query::Schedules(of)) {
                found.extend(page.found);
            }
        }
        found.sort_by_key(|schedule| schedule.key());
        let found = found.iter().map(|schedule| Slots {
            tenant: &schedule.tenant,
            command: &schedule.command,
            name: &schedule.name,
            version: schedule.version,
            paused: schedule.is_paused,
            next: if let Next::At(slot) = schedule.next { Some(slot.0) } else { None },
            ended: schedule.next == Next::Ended,
        });
        prop_assert_eq!(found.collect::<Vec<_>>(), self.model.schedules().collect::<Vec<_>>());
        let due: Vec<Due> = self.callbacks().iter().map(Due::from).collect();
        prop_assert_eq!(due, self.model.callbacks().collect::<Vec<_>>());
        self.compare_batches()
    }
}

fn whole(id: BatchId) -> BatchOf {
    BatchOf { id, from: 0, limit: usize::MAX }
}

/// The id of a batch in this shard.
fn batch(tenant: u8, which: u8) -> BatchId {
    new_id(INFO.shard, [1 + 2 * which + tenant; 16])
}

#[expect(clippy::disallowed_methods, reason = "a variable sets the number of cases")]
fn number(variable: &str, default: u64) -> u64 {
    std::env::var(variable).ok().map_or(default, |text| text.parse().expect("a number"))
}

#[test]
fn the_state_machine_and_the_reference_model_agree() {
    run_half(0);
}

#[test]
fn they_agree_in_the_other_half_of_the_cases() {
    run_half(1);
}

/// Runs half of the cases, so that two cores share them.
fn run_half(half: u8) {
    let seed = number("CODEQ_MODEL_SEED", 1);
    let cases = number("CODEQ_MODEL_CASES", 24) as u32;
    if cases < 400 && half == 0 {
        // The test harness would hide the output of `eprintln!`.
        let note = format!("sample: {cases} of 400 cases; CODEQ_MODEL_CASES=400 runs all\n");
        std::io::Write::write_all(&mut std::io::stderr(), note.as_bytes()).expect("standard error is open");
    }
    let mut bytes = [half; 32];
    bytes[..8].copy_from_slice(&seed.to_le_bytes());
    let config = Config { cases: cases.div_ceil(2), failure_persistence: None, ..Config::default() };
    let mut runner = TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, &bytes));
    let (operations, kept_apart) = (std::cell::Cell::new(0), std::cell::Cell::new(0));
    let steps = proptest::collection::vec((step(), proptest::bool::weighted(0.3)), 1..600);
    let upgrade = prop_oneof![Just(usize::MAX), Just(0usize), 0..300usize];
    let outcome = runner.run(&(upgrade, steps), |(upgrade, steps)| {
        operations.set(operations.get() + steps.len());
        let mut world = World::new();
        for (place, (step, joined)) in steps.iter().enumerate() {
            if place == upgrade {
                world.is_upgraded = true;
                world.apply(&Op::Batch(BatchOp::AdoptReruns), false)?;
            }
            if place == upgrade.saturating_mul(2) {
                world.apply(&Op::AdoptRules { is_from_0_4: false }, false)?;
            }
            if place == upgrade.saturating_add(50) {
                world.apply(&Op::Adopt(queue::Edition::NEWEST), false)?;
            }
            world.run(step, *joined)?;
        }
        kept_apart.set(kept_apart.get() + world.kept_apart);
        Ok(())
    });
    if let Err(failure) = outcome {
        panic!("{failure}\nreplay with CODEQ_MODEL_SEED={seed} CODEQ_MODEL_CASES={cases}");
    }
    assert!(cases < 400 || operations.get() >= 50_000, "only {} operations were tried", operations.get());
    assert!(cases < 400 || kept_apart.get() >= 50, "only {} claims have met suspects", kept_apart.get());
}
