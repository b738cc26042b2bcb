//! What a shard contributes to admission: its pressure, its usage, and whether an operation is a repeat.

use crate::features::list::Features;
use crate::format::backlog::Sizes;
use crate::format::codec;
use crate::format::create::plain_creation;
use crate::rules::lease::leased_slot;
use crate::rules::limits::queue_refusal;
use crate::state::paging::Scope;
use crate::state::queue::QUEUES_MAX;
use crate::task::store::TaskStore;
use crate::types::admission::{
    Demand, Level, Pressure, RESERVED_RESULT_BYTES, ShardUsage, Shortage, Storage, TASK_BYTES, admit, unused_bytes,
};
use crate::types::batches::BatchOp;
use crate::types::op::{End, Op};
use crate::types::queue_policy::QueuePolicy;
use crate::types::rejection::Rejection;
use crate::types::schedules::{ScheduleOp, TaskSchedule};

/// The limits of this node for one shard. They are not replicated.
#[derive(Clone, Copy, Default)]
pub(crate) struct NodeLimits {
    /// 0 means no limit.
    pub(crate) live_tasks: u64,
    /// Maximum size of the result that a task reserves, in bytes.
    pub(crate) result_bytes: Option<u64>,
}

impl NodeLimits {
    /// Limits the `bytes` that some tasks reserve for results beyond [`RESERVED_RESULT_BYTES`].
    fn capped(self, bytes: u64, of: Sizes) -> u64 {
        let each = self.result_bytes.unwrap_or(u64::MAX).saturating_sub(RESERVED_RESULT_BYTES as u64);
        bytes.min(each.saturating_mul(of.reserving))
    }

    /// Returns the disk space that the records of some tasks need beyond that of any task,
    /// if their results have `results` beyond [`RESERVED_RESULT_BYTES`]. A record also has the extras of its task, so
    /// even a small result can make it take a whole page.
    pub(super) fn record_bytes(self, results: u64, of: Sizes) -> u64 {
        let results = self.capped(results, of);
        results + unused_bytes(of.tasks, results + of.extras)
    }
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
            let most = pressure.quota.filter(|(_, most)| self.features.values.bytes_of(put.tenant) >= *most)?.1;
            return Some(Rejection::StorageQuota { most });
        }
        reached_limit(op.demand(), &pressure).filter(|_| !self.is_repeat(&op))
    }

    /// Returns why the shard has no room for a demand of this tenant.
    pub(crate) fn refusal_for(&self, tenant: &str, demand: Demand) -> Option<Rejection> {
        reached_limit(demand, &self.pressure(Some(tenant)))
    }

    /// Returns why the task of a schedule would be refused now, by the shard, its queue or the limits of batches.
    pub(crate) fn refusal_of_run(&self, schedule: &TaskSchedule) -> Option<Rejection> {
        let create = plain_creation(&schedule.task).expect("a schedule stores a creation");
        let of_batch = self.features.observers.batches.check_new(create.tenant).err();
        let of_batch = of_batch.filter(|_| schedule.task().starts_batch());
        let of_shard = self.refusal_for(create.tenant, Demand::AddsTasks);
        of_shard.or(of_batch).or_else(|| queue_refusal(self.store, &schedule.task))
    }

    fn pressure(&self, tenant: Option<&str>) -> Pressure {
        let (tasks, most) = (self.store.tasks().len() as u64, self.limits.live_tasks);
        Pressure {
            live_tasks: if most > 0 { Level::of_tasks(tasks, most) } else { Level::Enough },
            quota: tenant.and_then(|tenant| self.stored(tenant).reached_quota()),
            ..Pressure::default()
        }
    }

    /// Returns whether the shard has or has reserved what an operation would add, or will reject it for its task.
    pub(crate) fn is_repeat(&self, op: &Op<'_>) -> bool {
        match op {
            Op::Create(create) => self.store.knows_key_of(create) && self.store.is_answered(create),
            Op::Batch(BatchOp::Add(added)) => self.features.observers.batches.adds_nothing(added),
            Op::Schedule(ScheduleOp::Set(set) | ScheduleOp::SetAmongMany(set) | ScheduleOp::Replace { set, .. }) => {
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
            Op::EndAttempt { lease, end: End::Resubmit { payload, .. } } => leased_slot(self.store, lease)
                .ok()
                .is_none_or(|slot| payload.len() <= self.store.tasks().get(slot).payload.len()),
            Op::EndAttempt { lease, .. } => leased_slot(self.store, lease).ok().is_none_or(|slot| {
                let own = self.store.tasks().sizes_of(self.store.tasks().get(slot));
                op.demand().growth_bytes() <= RESERVED_RESULT_BYTES as u64 + self.limits.capped(own.results, own)
            }),
            // An operator must be able to pause and to limit the queues of a full server.
            Op::Pause { tenant, command, .. } => self.store.queue_id(tenant, command).is_some(),
            Op::SetPolicy(set) => self.store.queue_id(set.tenant, set.command).is_some_and(|queue| {
                let size = |policy: &QueuePolicy| policy.fairness_weights.keys().map(|name| name.len()).sum::<usize>();
                let before = self.store.queue_policy(queue).map_or(0, |own| size(own));
                set.policy.as_deref().map_or(0, size) <= before
            }),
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
        let (in_memory, held) = (tasks.resident(), self.features.held.usage());
        let dormant = self.features.observers.batches.dormant_bytes().values().sum::<usize>() as u64;
        let result_bytes = self.limits.capped(tasks.sizes.results, tasks.sizes);
        let record_bytes = self.limits.record_bytes(tasks.sizes.results, tasks.sizes);
        let of_shard = reached_limit(Demand::StartsTasks, &self.pressure(None));
        let of_queues = (tasks.queues().len() >= QUEUES_MAX).then_some(Rejection::TooManyQueues);
        ShardUsage {
            live_tasks: tasks.len() as u64,
            paged_tasks: tasks.paged.tasks,
            due_bytes: self.store.memory_of_due_keys(),
            staying_tasks: self.store.staying_tasks(),
            wants_paging: self.store.wants_paging(),
            slices: self.store.ended().slices.len(),
            retried_tasks: in_memory.errors,
            waiting_tasks: batches.waiting as u64 + held.tasks,
            unstarted_bytes: (batches.bytes + self.features.observers.outbox.bytes) as u64 + held.bytes + dormant,
            is_conserving: self.store.is_conserving(),
            sessions: self.store.session_usage(),
            waiting_bytes: batches.bytes as u64 + held.bytes,
            result_bytes,
            unused_bytes: record_bytes - result_bytes,
            expected_bytes: self.limits.record_bytes(tasks.sizes.results + tasks.expected_results, tasks.sizes)
                - record_bytes,
            unsaved_bytes: self.store.unsaved_bytes() + self.features.values.unsaved_bytes(),
            reached_limit: of_shard.or(of_queues).or_else(|| self.features.observers.batches.reached_limit()),
        }
    }
}

fn reached_limit(demand: Demand, pressure: &Pressure) -> Option<Rejection> {
    let Err(Shortage::Limit(rejection)) = admit(demand, pressure) else { return None };
    Some(rejection)
}
