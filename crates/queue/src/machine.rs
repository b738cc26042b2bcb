//! The state machine of a shard: the order in which an entry is applied, and the dispatch of its operations.

use std::sync::Arc;

use base::channel::{Channels, Delivered};
use base::codec::Malformed;
use base::machine::{
    Admission, Effects, EntryInfo, Fetch, NextDue, Notice, ShardInfo, StateMachine, UnknownOperation, WaitKey,
};
use base::rows::{Changes, RowSource, Schema, Unreadable};
use base::{Incarnation, Index, Millis, ShardId, Stamps};

use crate::arrival::Arrival;
use crate::features::access::{QueueRoom, TaskControl, TaskRecords};
use crate::features::feature::Feature;
use crate::features::list::Features;
use crate::features::outbox;
use crate::format::create::{is_creation, plain_creation};
use crate::format::tables::SCHEMA;
use crate::format::{codec, outcome_codec};
use crate::mirror;
use crate::reach::References;
use crate::read::capacity::{Capacity, NodeLimits};
use crate::read::query;
use crate::rules::limits::queue_refusal;
use crate::rules::{cancel, claim, create, delete, edit, lease, policy, redrive};
use crate::state::paging::Scope;
use crate::state::wait_keys::work_of;
use crate::task::entry::earliest;
use crate::task::restore;
use crate::task::store::TaskStore;
use crate::types::admission::Footprint;
use crate::types::batch_limits::BatchLimits;
use crate::types::batches::BatchOp;
use crate::types::callbacks::CallbackOp;
use crate::types::edition::Edition;
use crate::types::id::shard_of;
use crate::types::op::Op;
use crate::types::outcome::Outcome;
use crate::types::policy::Policy;
use crate::types::query::{Answer, Query};
use crate::types::rejection::Rejection;
use crate::types::signal::Signal;
use crate::types::spread::QueuePart;

/// The queues of a shard: a deterministic state machine. See the documentation of the crate for the reading order.
pub struct QueueMachine {
    store: TaskStore,
    features: Features,
    node_limits: NodeLimits,
    /// The settings of this node. When it becomes leader, it makes them the settings of the shard. Not replicated.
    own_policy: Option<Policy>,
    /// The number of shards of the cluster. Apply does not use it.
    shard_count: u16,
    /// Tasks, keys and values share one fetch.
    is_fetching: bool,
}

impl QueueMachine {
    /// Rejects creations before they are proposed if `live_tasks_max` tasks are live. 0 disables the limit.
    pub fn limit_live_tasks(&mut self, live_tasks_max: u64) {
        self.node_limits.live_tasks = live_tasks_max;
    }

    /// Limits the disk space that a task reserves for its result. Not replicated.
    pub fn limit_result_reserve(&mut self, bytes_max: u64) {
        self.node_limits.result_bytes = Some(bytes_max);
    }

    /// Sets the maximum number of delays and leases that end at the start of an entry, at least 1. Default:
    /// `limits::DUE_PER_ENTRY`. All replicas of a shard must use the same number.
    pub fn limit_due(&mut self, due_per_entry: usize) {
        self.store.limit_due(due_per_entry.max(1));
    }

    /// Replaces the limits of batches. All replicas of a shard must use the same ones.
    pub fn limit_batches(&mut self, limits: BatchLimits) {
        self.features.observers.batches.limits = limits;
    }

    /// Limits the memory for payloads of live tasks to `bytes_max`. Further payloads are kept only in the checkpoint,
    /// as soon as it contains them.
    pub fn limit_payload_memory(&mut self, bytes_max: u64) {
        self.store.limit_payload_memory(bytes_max);
    }

    /// Limits the memory for tasks that could be only in the checkpoint to `bytes_max`, without their payloads, and
    /// that for idempotency keys to the same. For tasks, it has an effect after [`Op::AllowPaging`].
    pub fn limit_resident(&mut self, bytes_max: u64) {
        self.store.limit_resident(bytes_max);
    }

    /// Limits what the changes for one save may need. From half of it on the machine wants a save, and at the limit its
    /// replica applies no entry until a save has begun.
    pub fn limit_saves(&mut self, save_max: Footprint) {
        self.store.limit_saves(save_max);
        self.features.values.save_max = Some(save_max);
    }

    /// Sets the settings that this node gives the shard when it becomes leader.
    pub fn set_own_policy(&mut self, policy: Policy) {
        self.own_policy = Some(policy);
    }

    /// Sets the number of shards, so that this one can refuse the tasks of queues that it does not have.
    pub fn set_shard_count(&mut self, shard_count: u16) {
        self.shard_count = shard_count;
    }

    /// Returns the shard.
    pub fn shard(&self) -> ShardId {
        self.store.ids().shard
    }

    /// Returns the incarnations in task ids, each with the first task key for which it is used, ascending. Only a
    /// restore adds one.
    pub fn epochs(&self) -> &[(u64, u64)] {
        &self.store.ids().epochs
    }

    /// Returns the edition of the shard.
    pub fn edition(&self) -> Edition {
        self.store.edition()
    }

    /// Returns whether the data comes directly from version 0.4 or earlier. Until [`Op::AdoptRules`] has decided that
    /// for all replicas, this one judges by its file.
    pub fn is_from_0_4(&self) -> bool {
        self.store.is_from_0_4()
    }

    /// Returns the shard's parts of spread queues. [`Signal::Spread`] reports further ones.
    pub fn spread_parts(&self) -> impl Iterator<Item = &Arc<QueuePart>> {
        self.store.parts().all()
    }

    /// Returns what finds the tasks of operations, if some tasks or keys are not in memory.
    fn references(&self) -> Option<References<'_>> {
        let references = References { store: &self.store, schedules: &self.features.schedules };
        (self.store.has_paged(Scope::Ended) || self.store.has_paged_keys()).then_some(references)
    }

    /// Returns whether an operation creates a task that no claim would find here. Only a restore undoes a spreading,
    /// and a node that lags behind it still sends tasks to all shards.
    fn is_misrouted(&self, operation: &[u8]) -> bool {
        let is_foreign = |tenant, command| {
            self.store.parts().get(tenant, command).is_none()
                && shard_of(tenant, command, self.shard_count) != self.shard()
        };
        let can_be = self.shard_count > 1 && self.epochs().len() > 1 && is_creation(operation);
        can_be && plain_creation(operation).is_ok_and(|create| is_foreign(create.tenant, create.command))
    }

    fn capacity(&self) -> Capacity<'_> {
        Capacity { store: &self.store, features: &self.features, limits: self.node_limits }
    }

    /// Runs the due phase or one operation. The store borrows the buffers of `effects` meanwhile, so that no transition
    /// has to pass them on.
    fn with_effects<T>(&mut self, effects: &mut Effects<Self>, step: impl FnOnce(&mut Self) -> T) -> T {
        self.swap_effects(effects);
        let result = step(self);
        self.features.observers.flush(&mut self.store.context());
        self.store.flush();
        self.swap_effects(effects);
        result
    }

    fn swap_effects(&mut self, effects: &mut Effects<Self>) {
        let own = self.store.effects();
        std::mem::swap(&mut own.woken, &mut effects.woken);
        std::mem::swap(&mut own.signals, &mut effects.signals);
    }

    /// Passes an operation to its rule or to its feature.
    fn apply_op(&mut self, op: &Op<'_>) -> Result<Outcome, Rejection> {
        let store = &mut self.store;
        let Features { bulk, subscriptions, schedules, owners, held, values, channels, observers } = &mut self.features;
        match op {
            Op::Create(op) => create::create(store, op, observers),
            Op::Claim(op) => Ok(claim::outcome(store, op, observers)),
            Op::Extend { lease, length } => lease::extend(store, lease, *length),
            Op::Progress { lease, length, percent, text } => {
                lease::report_progress(store, lease, *length, *percent, text)
            }
            Op::Start(lease) => lease::start(store, lease),
            Op::Defer(lease) => lease::defer(store, lease),
            Op::Save { lease, values } => lease::save(store, lease, values),
            Op::Log { lease, offset, text } => lease::log(store, lease, *offset, text),
            Op::EndAttempt { lease, end } => lease::end_attempt(store, lease, end, observers),
            Op::Cancel { tenant, task, reason, force } => {
                cancel::cancel(store, tenant, *task, reason, *force, observers)
            }
            Op::Redrive(op) => redrive::redrive(store, op, observers),
            Op::Readmit(op) => redrive::readmit(store, op, observers),
            Op::Edit(op) => edit::edit(store, op, edit::Saved::Keep),
            Op::Rewrite(op) => {
                let outcome = edit::edit(store, op, edit::Saved::Clear)?;
                if let (Outcome::Edited(task), Some(_)) = (&outcome, op.payload) {
                    observers.update_batches(&store.context()).report_revision(task);
                }
                Ok(outcome)
            }
            Op::Amend(op) => edit::amend(store, op),
            Op::Delete(op) => delete::delete(store, op, observers),
            Op::Discard(op) => delete::discard(store, op, observers),

            Op::Pause { tenant, command, length, reason, by } => {
                self.mirrored(tenant, command, |store| store.pause(tenant, command, *length, reason, by))
            }
            Op::Resume { tenant, command } => self.mirrored(tenant, command, |store| Ok(store.resume(tenant, command))),
            Op::SetPolicy(op) => self.mirrored(op.tenant, op.command, |store| policy::set_policy(store, op)),
            Op::SpreadIfNew { tenant, command, shards } => {
                if policy::spread_if_new(store, tenant, command, *shards) {
                    mirror::send(store, &mut observers.outbox, tenant, command);
                }
                Ok(Outcome::Done)
            }
            Op::Mirror(op) => mirror::adopt(store, op),
            Op::LimitTenant { tenant, limits } => store.limit_tenant(tenant, *limits),
            Op::SetQuota { tenant, quota } => {
                held.on_quota_changed();
                store.set_quota(tenant, *quota)
            }
            Op::DeleteQueue { tenant, command, .. } if schedules.has_any(tenant, command) => {
                Err(Rejection::QueueHasSchedules)
            }
            Op::DeleteQueue { tenant, command, by } => match store.queue_id(tenant, command) {
                Some(queue) if held.has_any(queue) => Err(Rejection::QueueHasTasks),
                _ => self.mirrored(tenant, command, |store| store.delete_queue(tenant, command, by)),
            },
            Op::Configure(policy) => {
                store.configure(*policy);
                observers.batches.key_window = store.batch_key_window();
                Ok(Outcome::Configured)
            }
            Op::SetStorageQuota { tenant, bytes } => store.set_storage_quota(tenant, *bytes),
            Op::Conserve(begins) => {
                store.conserve(*begins);
                Ok(Outcome::Done)
            }
            Op::AllowPaging { head } => {
                store.allow_paging(*head);
                Ok(Outcome::Done)
            }
            Op::ForgetSessions { idle_since, keep } => {
                store.forget_sessions(*idle_since, *keep);
                Ok(Outcome::Done)
            }
            Op::PostponeDeletion(by) => {
                store.postpone_deletion(*by);
                observers.batches.postpone_deletion(*by);
                Ok(Outcome::Done)
            }
            Op::Adopt(edition) => {
                store.adopt(*edition);
                observers.batches.key_window = store.batch_key_window();
                observers.batches.adopt_reruns(store.entry().index, store.clocks().schedule);
                observers.callbacks.adopt();
                Ok(Outcome::Done)
            }
            Op::AdoptRules { is_from_0_4 } => {
                store.adopt_rules(*is_from_0_4);
                observers.batches.from_0_4_before = store.end_of_0_4();
                observers.batches.key_window = store.batch_key_window();
                Ok(Outcome::Done)
            }
            Op::CountOutage(length) => {
                let previous = store.clocks();
                store.count_outage(*length);
                observers.batches.on_outage(previous.schedule, *length);
                schedules.begin_entry(previous, &mut store.context());
                Ok(Outcome::Done)
            }
            Op::OfferSigningKey(key) => {
                store.offer_signing_key(*key);
                Ok(Outcome::Done)
            }
            Op::DoubtTime(by) => {
                store.doubt_time(*by);
                Ok(Outcome::Done)
            }
            Op::ResetTime => {
                store.reset_time();
                observers.batches.on_time_reset(store.clocks().schedule);
                schedules.on_time_reset(&mut store.context());
                Ok(Outcome::Done)
            }

            Op::BulkStart(op) => bulk.start(op, &mut TaskControl::new(store, observers)),
            Op::BulkStep(op) => {
                let outcome = bulk.step(op, &mut TaskControl::new(store, observers));
                held.yield_to(bulk.awaited());
                outcome
            }
            Op::BulkSetState { tenant, id, to, error } => {
                let outcome = bulk.set_state(tenant, id, *to, error, &mut TaskControl::new(store, observers));
                held.yield_to(bulk.awaited());
                outcome
            }
            Op::Callback(op) => observers.callbacks.apply(op, &mut TaskRecords::new(store)),
            Op::PutValue(op) => values.put(op, store.edition(), &mut store.context()),
            Op::DeleteValues(op) => Ok(values.delete(op, &mut store.context())),
            Op::Publish { tenant, channel, message } => {
                channels.publish(tenant, channel, message, &mut store.context());
                Ok(Outcome::Done)
            }
            Op::Subscription(op) => subscriptions.apply(op, &mut store.context()),
            Op::Schedule(op) => schedules.apply(op, &mut TaskControl::new(store, observers)),
            Op::Declare(op) => owners.declare(op, store.entry().term, store.clocks().lease),
            Op::SetOwned(op) => schedules.set_owned(op, &mut store.context()),
            Op::Batch(BatchOp::Withdraw { id, number }) => {
                Arrival { store, held, observers }.withdraw(*id, *number);
                Ok(Outcome::Done)
            }
            Op::Batch(op) => observers.update_batches(&store.context()).apply(op),
            Op::Outbox(op) => {
                let delivered = observers.outbox.apply(op, &mut store.context())?;
                delivered.iter().for_each(|operation| self.apply_delivered(operation));
                Ok(Outcome::Done)
            }
        }
    }

    /// Changes a queue, and passes the result to its other parts if it is spread.
    fn mirrored(
        &mut self,
        tenant: &str,
        command: &str,
        change: impl FnOnce(&mut TaskStore) -> Result<Outcome, Rejection>,
    ) -> Result<Outcome, Rejection> {
        let outcome = change(&mut self.store)?;
        mirror::send(&self.store, &mut self.features.observers.outbox, tenant, command);
        Ok(outcome)
    }

    /// Applies an operation that a shard has sent to this one. Shards send only the operations that are named here.
    fn apply_delivered(&mut self, operation: &[u8]) {
        match codec::decode(operation) {
            Ok(Op::Create(create)) => {
                let Features { held, observers, .. } = &mut self.features;
                Arrival { store: &mut self.store, held, observers }.receive(&create, operation);
            }
            Ok(op @ (Op::Cancel { .. } | Op::Batch(_) | Op::Mirror(_) | Op::DeleteQueue { .. })) => {
                // The task may have ended, the batch may be forgotten, and the queue may have tasks.
                let _ = self.apply_op(&op);
            }
            _ => {}
        }
    }
}

impl StateMachine for QueueMachine {
    type Outcome = Outcome;
    type Query = Query;
    type Answer = Answer;
    type Signal = Signal;

    fn schema() -> Schema {
        SCHEMA
    }

    fn restore(info: ShardInfo, rows: &mut dyn RowSource) -> Result<QueueMachine, Unreadable> {
        let store = restore::restore(info, rows)?;
        let mut features = Features::default();
        features.restore(rows, store.ids())?;
        features.held.yield_to(features.bulk.awaited());
        features.observers.batches.key_window = store.batch_key_window();
        features.observers.batches.from_0_4_before = store.end_of_0_4();
        Ok(QueueMachine {
            store,
            features,
            node_limits: NodeLimits::default(),
            own_policy: None,
            shard_count: 1,
            is_fetching: false,
        })
    }

    fn renew(
        rows: &mut dyn RowSource,
        first: Index,
        incarnation: Incarnation,
        changes: &mut Changes,
    ) -> Result<(), Unreadable> {
        restore::renew(rows, first, incarnation, changes, |rows, changes| Features::default().renew(rows, changes))
    }

    fn channels(&self) -> Channels {
        self.features.observers.outbox.channels()
    }

    fn saved_channels(rows: &mut dyn RowSource) -> Result<Channels, Unreadable> {
        outbox::saved_channels(rows)
    }

    fn drop_delivered(
        rows: &mut dyn RowSource,
        delivered: &Delivered,
        changes: &mut Changes,
    ) -> Result<(), Unreadable> {
        outbox::drop_delivered(rows, delivered, changes)
    }

    fn stamps(&self) -> Stamps {
        self.store.clocks()
    }

    fn prepare_entry<'a>(&mut self, entry: &EntryInfo, operations: impl Iterator<Item = &'a [u8]>) -> bool {
        let operations: Vec<_> = operations.collect();
        let reach = self.references().map(|references| references.of_entry(operations.iter().copied()));
        let has_tasks = reach.is_none_or(|reach| self.store.prepare_entry(entry.stamps, &reach));
        self.features.values.prepare_entry(self.store.clocks().lease.max(entry.stamps.lease), &operations, has_tasks)
    }

    fn prepare_query(&mut self, query: &Query) -> bool {
        if let Query::Values(of) = query {
            return self.features.values.prepare_query(of);
        }
        let reach = self.references().map(|references| references.of_query(query));
        reach.is_none_or(|reach| self.store.prepare_query(&reach))
    }

    fn page(&mut self) -> Option<Fetch<Self>> {
        if !self.wants_to_page() {
            return None;
        }
        let (tasks, keys, values) =
            (self.store.page(), self.store.page_keys(), self.features.values.heads.next_fetch());
        self.is_fetching = tasks.is_some() || keys.is_some() || values.is_some();
        if !self.is_fetching {
            return None;
        }
        Some(Box::new(move |rows| {
            let tasks = tasks.map(|request| request.read(rows));
            let keys = keys.map(|request| request.read(rows)).unwrap_or_default();
            let values = values.map(|request| request.read(rows)).unwrap_or_default();
            Box::new(move |machine: &mut QueueMachine| {
                machine.is_fetching = false;
                let tasks = tasks.map_or(Ok(()), |found| machine.store.load(found));
                tasks.and(machine.store.load_keys(keys)).and(machine.features.values.heads.load(values))
            })
        }))
    }

    fn wants_to_page(&self) -> bool {
        let store = &self.store;
        !self.is_fetching
            && (store.wants_to_page() || store.wants_to_page_keys() || self.features.values.heads.wants_to_page())
    }

    fn begin_entry(&mut self, entry: &EntryInfo, effects: &mut Effects<Self>) {
        self.with_effects(effects, |QueueMachine { store, features, .. }| {
            let previous = store.clocks();
            store.begin_entry(entry);
            features.begin_entry(previous, &mut store.context());
            store.apply_due(&mut features.observers);
            features.tidy(&mut store.context());
            Arrival { store, held: &mut features.held, observers: &mut features.observers }.release();
        });
    }

    fn apply(&mut self, operation: &[u8], effects: &mut Effects<Self>) -> Result<Outcome, UnknownOperation> {
        let op = codec::decode(operation)?;
        self.store.begin_op(&op);
        Ok(self.with_effects(effects, |machine| machine.apply_op(&op).unwrap_or_else(Outcome::Rejected)))
    }

    fn follow(&mut self, operation: &[u8], effects: &mut Effects<Self>) -> Result<(), UnknownOperation> {
        let op = codec::decode(operation)?;
        self.store.begin_op(&op);
        self.with_effects(effects, |machine| match &op {
            // The outcome of a claim copies all its tasks.
            Op::Claim(op) => _ = claim::claim(&mut machine.store, op, &mut machine.features.observers, |_, _| {}),
            op => drop(machine.apply_op(op)),
        });
        Ok(())
    }

    fn newest() -> (u32, u32) {
        Edition::NEWEST.version()
    }

    fn members_since(&self) -> (u32, u32) {
        self.edition().version()
    }

    fn digest(&self) -> Option<u64> {
        // A leader that has lost a schedule or a callback proposes nothing for it, so no transition would differ.
        let (schedules, callbacks) = (self.features.schedules.count(), self.features.observers.callbacks.count());
        let batches = if self.edition() < Edition::V7 { 0 } else { self.features.observers.batches.digest() };
        let features = (schedules as u64) << 32 ^ callbacks as u64 ^ self.features.values.digest() ^ batches;
        self.store.digest().map(|transitions| transitions ^ features)
    }

    fn since(operation: &[u8]) -> (u32, u32) {
        codec::decode(operation).map_or(Edition::NEWEST, |op| op.edition()).version()
    }

    fn originator(operation: &[u8]) -> u64 {
        codec::tenant(operation).map_or(0, |tenant| work_of(tenant).0)
    }

    fn encode_outcome(outcome: &Outcome, bytes: &mut Vec<u8>) {
        outcome_codec::encode(outcome, bytes);
    }

    fn decode_outcome(bytes: &[u8]) -> Result<Outcome, Malformed> {
        outcome_codec::decode(bytes)
    }

    fn upgrading(&self, is_alone: bool) -> Vec<Vec<u8>> {
        let observers = &self.features.observers;
        let adoptions = [
            (self.edition() < Edition::V6, Op::AdoptRules { is_from_0_4: self.is_from_0_4() }),
            (!observers.batches.has_adopted(), Op::Batch(BatchOp::AdoptReruns)),
            (!observers.callbacks.has_adopted(), Op::Callback(CallbackOp::Adopt)),
            (is_alone && self.edition() < Edition::NEWEST, Op::Adopt(Edition::NEWEST)),
        ];
        adoptions.iter().filter(|(is_due, _)| *is_due).map(|(_, op)| codec::encoded(op)).collect()
    }

    fn opening(&self, operation: &mut Vec<u8>) -> bool {
        let differs = self.own_policy.is_some_and(|own| own != *self.store.policy());
        if let (true, Some(own)) = (differs, self.own_policy) {
            codec::encode(&Op::Configure(own), operation);
        }
        differs
    }

    fn before_unconfirmed_step(&self, step: Millis, operation: &mut Vec<u8>) -> bool {
        let keeps_something = !self.store.ended().slices.is_empty() || self.features.observers.batches.has_closed();
        if keeps_something {
            codec::encode(&Op::PostponeDeletion(step), operation);
        }
        keeps_something
    }

    fn after_outage(&self, length: Millis, operation: &mut Vec<u8>) -> bool {
        let has_timers = self.store.tasks().len() > 0 || self.features.observers.batches.has_closed();
        // Under the earlier rules, the clock lags after sleep, so `length` is not that of the outage.
        let matters = has_timers && self.edition() >= Edition::V6;
        if matters {
            codec::encode(&Op::CountOutage(length), operation);
        }
        matters
    }

    fn time_doubt(&self) -> Millis {
        self.store.time_doubt()
    }

    fn doubting_time(&self, by: Millis, operation: &mut Vec<u8>) -> bool {
        codec::encode(&Op::DoubtTime(by), operation);
        true
    }

    fn resets_time(operation: &[u8]) -> bool {
        codec::resets_time(operation)
    }

    fn ends_entry(operation: &[u8]) -> bool {
        // Nothing in the present state bounds what claims take from each lane under a new policy.
        codec::sets_policy(operation)
    }

    fn admit(&self, operation: &[u8], keys: &mut Vec<WaitKey>) -> Admission<Outcome> {
        if let Some(claim) = codec::decode_claim(operation)
            && self.store.next_for(&claim).is_none()
        {
            self.store.claim_keys(&claim, keys);
            return Admission::Nothing(Outcome::Claimed(Vec::new()));
        }
        let refusal = if is_creation(operation) {
            queue_refusal(&self.store, operation)
        } else if let Some(schedule) = self.features.schedules.run_by(operation) {
            self.capacity().refusal_of_run(schedule)
        } else {
            self.features.bulk.refusal(operation, |task| redrive::hold_of(&self.store, task))
        };
        refusal.map_or(Admission::Propose, |rejection| Admission::Refuse(Outcome::Rejected(rejection)))
    }

    fn prepare_refusal(&mut self, operation: &[u8]) -> bool {
        let is_in_doubt =
            self.references().is_some() && is_creation(operation) && self.capacity().refusal(operation).is_some();
        !is_in_doubt || self.prepare_query(&Query::Repeats([operation.into()].into()))
    }

    fn refuse(&self, operation: &[u8]) -> Option<Outcome> {
        let misrouted = self.is_misrouted(operation).then_some(Rejection::WrongShard);
        misrouted.or_else(|| self.capacity().refusal(operation)).map(Outcome::Rejected)
    }

    fn found_nothing(&self, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::Claimed(grants) if grants.is_empty())
    }

    fn available(&self, key: WaitKey) -> usize {
        self.store.supply(key)
    }

    fn query(&self, query: &Query) -> (Answer, Option<WaitKey>) {
        query::answer(&self.store, &self.features, &self.capacity(), query)
    }

    fn next_due(&self) -> NextDue {
        let due = earliest(self.store.next_due(&self.features.observers), self.features.next_due(self.store.clocks()));
        NextDue { overdue: due.overdue || self.features.held.is_due(QueueRoom::new(&self.store)), ..due }
    }

    fn has_timers(&self) -> bool {
        self.next_due().lease.is_some() || self.store.tasks().earns_credit(self.store.clocks().lease)
    }

    fn is_untouched(&self) -> bool {
        self.store.tasks().is_untouched() && self.features.is_untouched()
    }

    fn on_leader_ready(&self) -> Option<Notice> {
        self.store.leases_resumed()
    }

    fn wants_save(&self) -> bool {
        let Features { held, observers, .. } = &self.features;
        self.store.is_worth_saving()
            || observers.batches.is_worth_saving()
            || held.is_worth_saving()
            || self.features.values.has_unsaved_share(2)
    }

    fn is_save_overdue(&self) -> bool {
        self.store.is_save_overdue() || self.features.values.has_unsaved_share(1)
    }

    fn freeze(&mut self) {
        self.store.freeze_state(|changes, shard_row| self.features.save(changes, shard_row));
    }

    fn collect(&mut self, rows_max: usize, changes: &mut Changes) -> bool {
        self.features.collect(rows_max, changes) && self.store.collect_rows(rows_max, changes)
    }

    fn saved(&mut self) -> Box<dyn Send> {
        Box::new((self.store.end_save(), self.features.saved()))
    }
}
