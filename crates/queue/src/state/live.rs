//! The live tasks of a shard, with their queues and indexes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::machine::{NextDue, WaitKey};
use base::map::IdMap;
use base::{Index, LeaseTime};

use crate::format::backlog::Sizes;
use crate::state::deadlines::DueIndex;
use crate::state::dirty::{DirtyMark, DirtySet};
use crate::state::extras::Extras;
use crate::state::lanes::FullCredits;
use crate::state::limiter::Openings;
use crate::state::pause::Pauses;
use crate::state::queue::{Queue, RECENT_RESULTS, Supplier, Tenant};
use crate::state::queue_table::QueueTable;
use crate::state::slab::Slab;
use crate::state::task::{Slot, Task};
use crate::types::admission::RESERVED_RESULT_BYTES;
use crate::types::task::Payload;

/// The live tasks of a shard, with their queues and indexes.
pub(crate) struct LiveTasks {
    pub(crate) slab: Slab,
    /// Position of the next task that becomes ready.
    pub(crate) next_place: u64,
    pub(crate) queues: QueueTable,
    pub(crate) tenants: Vec<Tenant>,
    pub(crate) tenant_ids: BTreeMap<Arc<str>, u32>,
    /// The queues and tenants that can serve waiting claims, by wait key.
    pub(crate) suppliers: IdMap<Supplier>,
    pub(crate) due: DueIndex,
    pub(crate) pauses: Pauses,
    pub(crate) openings: Openings,
    pub(crate) full_credits: FullCredits,
    /// The number of queues with a policy of their own.
    pub(crate) policies: usize,
    /// The number of tenants with limits.
    pub(crate) limited_tenants: usize,
    /// The number of quotas: those of tenants, and the default.
    pub(crate) quotas: usize,
    /// The same for stored bytes.
    pub(crate) storage_quotas: usize,
    /// The sums of all live tasks, and of those that are only in the checkpoint.
    pub(crate) sizes: Sizes,
    pub(crate) paged: Sizes,
    /// The sum of [`Queue::expected_results`].
    pub(crate) expected_results: u64,
    /// The entry with [`crate::Op::AdoptRules`].
    pub(crate) adopted_in: Option<Index>,
    /// Queues whose tasks more workers find than before. Claims that wait for them are not woken yet.
    pub(crate) opened: Vec<u32>,
    /// The same for tenants that have room again.
    pub(crate) opened_tenants: Vec<u32>,
    /// Keys of waiting claims that have to wait for other keys now.
    pub(crate) moved: Vec<WaitKey>,
    pub(crate) changed: DirtySet,
}

impl LiveTasks {
    /// Creates a shard without tasks. `next_place` is the position of the next task that becomes ready.
    pub(crate) fn new(next_place: u64) -> LiveTasks {
        LiveTasks {
            slab: Slab::default(),
            next_place,
            queues: QueueTable::default(),
            tenants: Vec::new(),
            tenant_ids: BTreeMap::new(),
            suppliers: IdMap::default(),
            due: DueIndex::default(),
            pauses: Pauses::default(),
            openings: Openings::default(),
            full_credits: FullCredits::default(),
            policies: 0,
            limited_tenants: 0,
            quotas: 0,
            storage_quotas: 0,
            sizes: Sizes::default(),
            paged: Sizes::default(),
            expected_results: 0,
            adopted_in: None,
            opened: Vec::new(),
            opened_tenants: Vec::new(),
            moved: Vec::new(),
            changed: DirtySet::default(),
        }
    }

    /// Returns the number of live tasks.
    pub(crate) fn len(&self) -> usize {
        self.slab.len() + self.paged.tasks as usize
    }

    /// Returns the sums of the tasks in memory.
    pub(crate) fn resident(&self) -> Sizes {
        let mut sizes = self.sizes;
        sizes.change(self.paged, u64::saturating_sub);
        sizes
    }

    pub(crate) fn find(&self, key: u64) -> Option<Slot> {
        self.slab.find(key)
    }

    pub(crate) fn get(&self, slot: Slot) -> &Task {
        self.slab.get(slot)
    }

    /// Returns the position of the next task that becomes ready.
    pub(crate) fn next_place(&self) -> u64 {
        self.next_place
    }

    /// Returns all queues.
    pub(crate) fn queues(&self) -> &QueueTable {
        &self.queues
    }

    pub(crate) fn queue(&self, queue: u32) -> &Queue {
        &self.queues[queue as usize]
    }

    /// Returns whether the shard has never had a queue, a limit or a quota.
    pub(crate) fn is_untouched(&self) -> bool {
        self.tenants.is_empty()
    }

    pub(crate) fn tenant(&self, tenant: &str) -> Option<&Tenant> {
        self.tenant_ids.get(tenant).map(|owner| &self.tenants[*owner as usize])
    }

    /// Returns the time of the first pause, delay or lease that ends, or at which a rate allows a further start.
    pub(crate) fn next_due(&self) -> NextDue {
        let mut due = self.due.next_due();
        due.lease = due.lease.into_iter().chain(self.pauses.next()).chain(self.openings.next()).min();
        due
    }

    /// Returns whether the credit of any rate is still growing. That has no deadline while further tasks may start.
    pub(crate) fn earns_credit(&self, now: LeaseTime) -> bool {
        let of_queues = self.queues.iter().filter_map(|queue| Some(&queue.limiter.as_ref()?.gate));
        let of_tenants = self.tenants.iter().filter_map(|tenant| Some(&tenant.limiter.as_ref()?.gate));
        self.full_credits.last().is_some_and(|(time, ..)| *time > now)
            || of_queues.chain(of_tenants).any(|gate| gate.earns_credit(now))
    }

    /// Returns whether a queue of the shard has a policy of its own, or a tenant has a quota.
    pub(crate) fn has_policies(&self) -> bool {
        self.policies + self.quotas > 0
    }

    /// Returns the changes since the last save began.
    pub(crate) fn changed(&self) -> &DirtySet {
        &self.changed
    }

    /// Begins a save of the current state. Returns the changes since the previous one.
    pub(crate) fn freeze(&mut self) -> DirtySet {
        let mark = match self.changed.mark {
            DirtyMark::Even => DirtyMark::Odd,
            _ => DirtyMark::Even,
        };
        std::mem::replace(&mut self.changed, DirtySet { mark, ..DirtySet::default() })
    }

    /// Returns true if an item with this mark changed before the freeze and is not listed yet.
    pub(crate) fn is_frozen(&self, mark: DirtyMark) -> bool {
        mark != DirtyMark::Clean && mark != self.changed.mark
    }

    /// Removes the payload of a live task from memory if the checkpoint contains it.
    pub(crate) fn evict_payload(&mut self, key: u64) -> Option<Payload> {
        let slot = self.slab.find(key)?;
        let task = self.slab.get_mut(slot);
        let stored = Payload::Stored(task.payload.len() as u32);
        task.saving.payload.then(|| std::mem::replace(&mut task.payload, stored))
    }

    /// Changes the extras of a task whose change is announced.
    pub(crate) fn change_extras(&mut self, slot: Slot, change: impl FnOnce(&mut Extras)) {
        self.remove_usage(slot);
        change(self.slab.get_mut(slot).extras.get_or_insert_default());
        self.add_usage(slot);
    }

    /// Adds a task to the usage of its queue, its tenant and the shard.
    pub(crate) fn add_usage(&mut self, slot: Slot) {
        let task = self.slab.get(slot);
        self.change_usage(task.queue, self.sizes_of(task), u64::saturating_add);
    }

    /// The saved sum of extras may come from a version that packs them differently, so the sums stop at 0.
    pub(crate) fn remove_usage(&mut self, slot: Slot) {
        let task = self.slab.get(slot);
        self.change_usage(task.queue, self.sizes_of(task), u64::saturating_sub);
    }

    pub(crate) fn change_usage(&mut self, queue: u32, part: Sizes, combine: impl Fn(u64, u64) -> u64) {
        let queue = &mut self.queues[queue as usize];
        let tenant = &mut self.tenants[queue.owner as usize];
        tenant.usage.tasks = combine(tenant.usage.tasks, part.tasks);
        tenant.usage.bytes = combine(tenant.usage.bytes, part.payloads);
        tenant.extra_bytes = combine(tenant.extra_bytes, part.extras);
        self.expected_results -= queue.expected_results();
        queue.sizes.change(part, &combine);
        self.expected_results += queue.expected_results();
        self.sizes.change(part, &combine);
    }

    pub(crate) fn sizes_of(&self, task: &Task) -> Sizes {
        task.sizes(self.adopted_in)
    }

    /// Counts tasks of a queue that are paged out, or that return.
    pub(crate) fn change_paged(&mut self, queue: u32, part: Sizes, combine: impl Fn(u64, u64) -> u64) {
        self.queues[queue as usize].paged.change(part, &combine);
        self.paged.change(part, &combine);
    }

    /// Adds a result to the recent ones of its queue.
    pub(crate) fn note_result(&mut self, queue: u32, bytes: usize) {
        let queue = &mut self.queues[queue as usize];
        self.expected_results -= queue.expected_results();
        queue.recent_results += bytes.saturating_sub(RESERVED_RESULT_BYTES) as u64;
        queue.recent_results -= queue.recent_results.div_ceil(RECENT_RESULTS);
        self.expected_results += queue.expected_results();
    }

    pub(crate) fn has_storage_quotas(&self) -> bool {
        self.storage_quotas > 0
    }
}
