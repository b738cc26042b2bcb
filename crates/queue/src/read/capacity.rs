//! What a shard contributes to admission: its pressure, its usage, and whether an operation is a repeat.

use crate::features::list::Features;
use crate::format::codec;
use crate::format::create::plain_creation;
use crate::rules::lease::leased_slot;
use crate::rules::limits::queue_refusal;
use crate::state::bindings::KEY_BYTES;
use crate::state::paging::{REDRIVABLE_BYTES, Scope};
use crate::task::store::TaskStore;
use crate::types::admission::{
    Demand, Footprint, Occupant, Pressure, ShardUsage, Shortage, Storage, TASK_BYTES, admit,
};
use crate::types::batches::BatchOp;
use crate::types::op::Op;
use crate::types::rejection::Rejection;
use crate::types::schedules::{ScheduleOp, TaskSchedule};
use crate::types::session::SESSION_BYTES;

/// The memory that a waiting task of a batch counts beyond its own size, in bytes. All can start at once, and then take
/// this much in their queues.
const WAITING_TASK_BYTES: u64 = 256;

/// An estimate of the row of an idempotency key with its index entries, in bytes.
const STORED_KEY_BYTES: u64 = 110;

/// The limits of this node for one shard. They are not replicated. 0 means no limit.
#[derive(Clone, Copy, Default)]
pub(crate) struct NodeLimits {
    pub(crate) live_tasks: u64,
    /// The size of the waiting tasks of the batches in memory, in bytes.
    pub(crate) batch_bytes: u64,
}

/// The room in a shard, as this node sees it.
pub(crate) struct Capacity<'a> {
    pub(crate) store: &'a TaskStore,
    pub(crate) features: &'a Features,
    pub(crate) limits: NodeLimits,
}

impl Capacity<'_> {
    /// Returns why the shard has no room for an encoded operation. It decodes none while there is no pressure.
    pub(crate) fn refusal(&self, operation: &[u8]) -> Option<Rejection> {
        let tenant = self.store.tasks().has_storage_quotas().then(|| codec::tenant(operation)).flatten();
        let pressure = Some(self.pressure(tenant)).filter(|pressure| *pressure != Pressure::default())?;
        let op = codec::decode(operation).ok()?;
        if let Op::PutValue(put) = op {
            // The tasks of a tenant at its quota must still end, so only its values count here.
            let most = pressure.reached_quota.filter(|most| self.features.values.bytes_of(put.tenant) >= *most)?;
            return Some(Rejection::StorageQuota { most });
        }
        reached_limit(op.demand(), &pressure).filter(|_| !self.is_repeat(&op))
    }

    /// Returns why the shard has no room for a task of this tenant.
    pub(crate) fn refusal_for(&self, tenant: &str) -> Option<Rejection> {
        reached_limit(Demand::AddsTasks, &self.pressure(Some(tenant)))
    }

    /// Returns why the task of a schedule would be refused now, by the shard, its queue or the limits of batches.
    pub(crate) fn refusal_of_run(&self, schedule: &TaskSchedule) -> Option<Rejection> {
        let create = plain_creation(&schedule.task).expect("a schedule stores a creation");
        let of_batch = self.features.observers.batches.check_new(create.tenant).err();
        let of_batch = of_batch.filter(|_| schedule.task().starts_batch());
        self.refusal_for(create.tenant).or(of_batch).or_else(|| queue_refusal(self.store, &schedule.task))
    }

    fn pressure(&self, tenant: Option<&str>) -> Pressure {
        let is_reached = |used: u64, most: u64| most > 0 && used >= most;
        let batches = self.features.observers.batches.usage();
        let held = self.features.held.usage();
        let waiting_bytes =
            batches.bytes as u64 + held.bytes + (batches.waiting as u64 + held.tasks) * WAITING_TASK_BYTES;
        Pressure {
            has_most_tasks: is_reached(self.store.tasks().len() as u64, self.limits.live_tasks),
            has_most_waiting: is_reached(waiting_bytes, self.limits.batch_bytes),
            reached_quota: tenant.and_then(|tenant| self.stored(tenant).reached_quota()),
            ..Pressure::default()
        }
    }

    /// Returns whether the shard has what an operation would add, or will reject it for its task.
    pub(crate) fn is_repeat(&self, op: &Op<'_>) -> bool {
        match op {
            Op::Create(create) => self.store.knows_key_of(create) && self.store.is_answered(create),
            Op::Batch(BatchOp::Add(added)) => self.features.observers.batches.adds_nothing(added),
            Op::Schedule(ScheduleOp::Set(set) | ScheduleOp::SetAmongMany(set)) => {
                self.features.schedules.adds_nothing(set)
            }
            Op::SetOwned(owned) => owned.schedules.iter().all(|(_, set)| self.features.schedules.adds_nothing(set)),
            // Admission fetches no task, so it assumes that the payload grows.
            Op::Edit(edit) | Op::Rewrite(edit) if !self.store.knows(edit.task.0, Scope::Live) => false,
            Op::Edit(edit) | Op::Rewrite(edit) => self.store.live(edit.tenant, edit.task).is_none_or(|slot| {
                edit.payload.unwrap_or_default().len() <= self.store.tasks().get(slot).payload.len()
            }),
            Op::Save { lease, values } => leased_slot(self.store, lease).ok().is_none_or(|slot| {
                let saved = |name: &str| Some(self.store.tasks().get(slot).reports()?.saved.get(name)?.len());
                values.iter().all(|(name, value)| Some(value.len()) <= saved(name))
            }),
            Op::Log { lease, offset, text } => leased_slot(self.store, lease).ok().is_none_or(|slot| {
                let task = self.store.tasks().get(slot);
                let last = task.reports().and_then(|reports| reports.logs.as_ref()?.kept.last());
                let own = last.filter(|log| task.lease().is_some_and(|held| held.index.0 == log.claim));
                own.zip(*offset).is_some_and(|(log, offset)| offset.saturating_add(text.len() as u64) <= log.end())
            }),
            Op::EndAttempt { lease, .. } => leased_slot(self.store, lease).is_err(),
            _ => false,
        }
    }

    pub(crate) fn stored(&self, tenant: &str) -> Storage {
        let (stored, batches) = (self.store.stored(tenant), self.features.observers.batches.usage_of(tenant));
        let bytes = batches.bytes + self.features.observers.batches.dormant_bytes().get(tenant).unwrap_or(&0);
        let bytes = bytes + self.features.schedules.bytes_of(tenant);
        let ended = stored.ended + self.features.observers.batches.copied_bytes_of(tenant);
        let ended = ended + self.features.values.bytes_of(tenant);
        let held = self.features.held.usage_of(tenant);
        let held = held.bytes + held.tasks * TASK_BYTES;
        Storage { live: stored.live + held + bytes as u64 + batches.waiting as u64 * TASK_BYTES, ended, ..stored }
    }

    pub(crate) fn usage(&self) -> ShardUsage {
        let (tasks, batches) = (self.store.tasks(), self.features.observers.batches.usage());
        let [completed, failed, dead] = self.store.ended().ledger.totals();
        let live = tasks.len() as u64 * TASK_BYTES + tasks.sizes.extras;
        let in_memory = tasks.resident();
        let (held_memory, due_bytes) = self.store.memory_of_paged_keys();
        let live_memory = in_memory.tasks * TASK_BYTES + in_memory.extras + self.store.payload_memory() + held_memory;
        let located = |tasks: u64| tasks.min(self.store.ended().redrivable.len() as u64) * REDRIVABLE_BYTES;
        let sessions = self.store.session_usage();
        let held = self.features.held.usage();
        let resident = batches.bytes as u64 + held.bytes + (batches.tasks as u64 + held.tasks) * TASK_BYTES;
        let dormant = self.features.observers.batches.dormant_bytes().values().sum::<usize>() as u64;
        let copied = self.features.observers.batches.copied_bytes();
        let (keys, resident_keys) = self.store.key_counts();
        let both = |bytes| Footprint { memory: bytes, disk: bytes };
        ShardUsage {
            occupants: vec![
                (Occupant::LiveTasks, Footprint { memory: live_memory, disk: live + tasks.sizes.payloads }),
                (
                    Occupant::EndedTasks,
                    Footprint { memory: located(failed.tasks), disk: completed.bytes + failed.bytes },
                ),
                (Occupant::DeadLetters, Footprint { memory: located(dead.tasks), disk: dead.bytes }),
                (Occupant::Batches, Footprint { memory: resident, disk: resident + dormant + copied }),
                (Occupant::Keys, Footprint { memory: resident_keys * KEY_BYTES, disk: keys * STORED_KEY_BYTES }),
                (Occupant::Schedules, both(self.features.schedules.bytes() as u64)),
                (Occupant::Sessions, both(sessions.count * SESSION_BYTES)),
                (Occupant::Values, self.features.values.footprint()),
            ],
            live_tasks: tasks.len() as u64,
            paged_tasks: tasks.paged.tasks,
            due_bytes,
            staying_tasks: self.store.staying_tasks(),
            wants_paging: self.store.wants_paging(),
            has_old_rules: !self.store.has_adopted(),
            is_from_0_4: self.store.is_from_0_4(),
            slices: self.store.ended().slices.len(),
            retried_tasks: in_memory.errors,
            waiting_tasks: batches.waiting as u64 + held.tasks,
            unstarted_bytes: (batches.bytes + self.features.observers.outbox.bytes) as u64 + held.bytes + dormant,
            is_conserving: self.store.is_conserving(),
            sessions,
        }
    }
}

fn reached_limit(demand: Demand, pressure: &Pressure) -> Option<Rejection> {
    let Err(Shortage::Limit(rejection)) = admit(demand, pressure) else { return None };
    Some(rejection)
}
