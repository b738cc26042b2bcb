//! Queues with their ready lists, and the tenants that own them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::machine::WaitKey;
use base::{Index, LeaseTime, ScheduleTime};

use crate::format::backlog::Sizes;
use crate::state::deadlines::Delayed;
use crate::state::dirty::DirtyMark;
use crate::state::holders::Holders;
use crate::state::lanes::KeyedTasks;
use crate::state::limiter::{Access, QueueLimiter, TenantLimiter};
use crate::state::paging::{HELD_BYTES, HOLDER_BYTES, LEASE_BYTES, LINE_BYTES, RESIDENT_BYTES};
use crate::state::pause::Pause;
use crate::state::task::Slot;
use crate::state::wait_keys::{work_in, work_of};
use crate::state::window::{Order, Window};
use crate::types::queue_policy::{Quota, Usage};
use crate::types::spread::QueuePart;
use crate::types::stats::{Depth, Totals};
use crate::types::task::PRIORITIES;

/// Maximum number of queues in a shard. A queue exists from its first task until it is deleted. Further queues are
/// refused.
pub const QUEUES_MAX: usize = 1_000_000;

/// A limit or a quota adds a tenant only below this number of tenants. Unit tests cannot afford that many.
pub(crate) const LIMITED_TENANTS_MAX: usize = if cfg!(test) { 100 } else { QUEUES_MAX };

/// Maximum number of tenants in a shard.
pub(crate) const TENANTS_MAX: usize = 2 * QUEUES_MAX;

/// The number of results whose average size predicts the next ones of a queue.
pub(crate) const RECENT_RESULTS: u64 = 64;

/// The tenant and the name of a queue, for records that can outlive it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueueName {
    pub(crate) tenant: Arc<str>,
    pub(crate) command: Arc<str>,
}

/// A queue, identified by tenant and name.
pub(crate) struct Queue {
    pub(crate) tenant: Arc<str>,
    pub(crate) command: Arc<str>,
    /// The same names, shared with its ended tasks.
    pub(crate) name: Arc<QueueName>,
    /// The index in `LiveTasks::tenants`.
    pub(crate) owner: u32,
    pub(crate) lists: [List; PRIORITIES],
    pub(crate) delayed: Delayed,
    /// For each of those that continues on disk, what memory has of it.
    pub(crate) windows: BTreeMap<Order, Window>,
    /// The sums of its live tasks, and of those that are only in the checkpoint.
    pub(crate) sizes: Sizes,
    pub(crate) paged: Sizes,
    /// A moving sum of about [`RECENT_RESULTS`] results, without what any task reserves, in bytes. Not saved.
    pub(crate) recent_results: u64,
    pub(crate) holders: Holders,
    pub(crate) counters: Counters,
    /// The pause, if the queue is paused.
    pub(crate) pause: Option<Box<Pause>>,
    /// The queue's own policy with its limits, if it has one.
    pub(crate) limiter: Option<Box<QueueLimiter>>,
    /// The tasks with keys, if it had any.
    pub(crate) keyed: Option<Box<KeyedTasks>>,
    /// Set if the queue is spread.
    pub(crate) part: Option<Arc<QueuePart>>,
    /// Who finds its ready tasks.
    pub(crate) access: Access,
    /// Its part of the tenant's `ready`.
    pub(crate) offered: usize,
    /// The time of the last change.
    pub(crate) updated_at: ScheduleTime,
    /// The last entry that changed the queue. 0 if none did since the state was restored.
    pub(crate) changed_in: Index,
    /// Whether the queue has changed since it was saved.
    pub(crate) mark: DirtyMark,
    /// The keys for which claims of this queue and claims of any queue of the tenant wait.
    pub(crate) wait_keys: [WaitKey; 2],
}

/// The numbers of a queue that follow from no index in memory.
#[derive(Default)]
pub(crate) struct Counters {
    /// The number of dead tasks.
    pub(crate) dead: u64,
    pub(crate) totals: Totals,
}

/// Ready tasks of one queue and priority, the oldest position first.
#[derive(Clone, Copy)]
pub(crate) struct List {
    pub(crate) head: Slot,
    pub(crate) tail: Slot,
    pub(crate) length: u32,
    /// The round in which this list is served next.
    pub(crate) round: u64,
}

impl List {
    /// Returns the task that is claimed last.
    pub(crate) fn last(&self) -> Option<Slot> {
        (self.length > 0).then_some(self.tail)
    }

    /// Returns the task that is claimed first.
    pub(crate) fn first(&self) -> Option<Slot> {
        (self.length > 0).then_some(self.head)
    }
}

/// A tenant and its queues.
#[derive(Default)]
pub(crate) struct Tenant {
    pub(crate) name: Arc<str>,
    pub(crate) queues: BTreeMap<Arc<str>, u32>,
    pub(crate) turns: [Turns; PRIORITIES],
    /// Whether its turns have changed since they were saved.
    pub(crate) mark: DirtyMark,
    /// The number of ready tasks that any worker can claim now.
    pub(crate) ready: usize,
    /// (holder, queue) for the leases of queues that limit the number of their holders.
    pub(crate) held: BTreeSet<(u64, u32)>,
    /// Its leased suspects by (holder, task key), each with the number of suspects that its holder may have, and
    /// the entry that has leased it.
    pub(crate) suspects: BTreeMap<(u64, u64), (usize, Index)>,
    /// Its limits, if it has some.
    pub(crate) limiter: Option<Box<TenantLimiter>>,
    pub(crate) quota: Quota,
    /// Not saved: it follows from its queues.
    pub(crate) usage: Usage,
    /// The size of the extras of its live tasks, and its quota of stored bytes.
    pub(crate) extra_bytes: u64,
    pub(crate) stored_bytes_max: Option<u64>,
}

impl Tenant {
    /// Returns whether the tenant has no queue, no limit and no quota.
    pub(crate) fn is_empty(&self) -> bool {
        let has_quota = self.quota != Quota::default() || self.stored_bytes_max.is_some();
        self.queues.is_empty() && self.limiter.is_none() && !has_quota
    }
}

/// The source of tasks for claims that wait for a key.
#[derive(Clone, Copy)]
pub(crate) enum Supplier {
    Queue(u32),
    /// A queue that limits the number of its holders, for workers that hold no lease of it.
    Newcomers(u32),
    Tenant(u32),
    /// A tenant with limits, for claims that wait for room in them.
    Room(u32),
}

/// The queues of a tenant with ready tasks of one priority, in turn.
#[derive(Default)]
pub(crate) struct Turns {
    /// (round, position of the first task, queue). The first entry is served next.
    pub(crate) waiting: BTreeSet<(u64, u64, u32)>,
    /// The round served last.
    pub(crate) round: u64,
}

impl Queue {
    /// Returns the sums of its tasks in memory.
    pub(crate) fn resident(&self) -> Sizes {
        let mut sizes = self.sizes;
        sizes.change(self.paged, u64::saturating_sub);
        sizes
    }

    /// Returns by how much the results of its live tasks will exceed their reserves if they are like the recent ones.
    pub(crate) fn expected_results(&self) -> u64 {
        (self.recent_results / RECENT_RESULTS * self.sizes.reserving).saturating_sub(self.sizes.results)
    }

    /// Returns the memory that its delayed tasks with keys which are paged out will take when due, in bytes.
    pub(crate) fn due_bytes(&self) -> u64 {
        let Some(delayed) = self.keyed.as_ref().map(|keyed| &keyed.paged_delayed) else { return 0 };
        let task = RESIDENT_BYTES + self.paged.extras / self.paged.tasks.max(1) + LINE_BYTES;
        delayed.tasks * HELD_BYTES + delayed.staying * task
    }

    /// Returns the memory that its leases take even if their tasks are paged out, in bytes.
    pub(crate) fn lease_bytes(&self) -> u64 {
        self.holders.leases * LEASE_BYTES + self.holders.workers() * HOLDER_BYTES
    }

    pub(crate) fn new(tenant: Arc<str>, command: Arc<str>, owner: u32) -> Queue {
        let wait_keys = [work_in(&tenant, &command), work_of(&tenant)];
        Queue {
            name: Arc::new(QueueName { tenant: tenant.clone(), command: command.clone() }),
            tenant,
            command,
            owner,
            lists: [List { head: Slot::NONE, tail: Slot::NONE, length: 0, round: 0 }; PRIORITIES],
            delayed: Delayed::default(),
            windows: BTreeMap::new(),
            sizes: Sizes::default(),
            paged: Sizes::default(),
            recent_results: 0,
            holders: Holders::default(),
            counters: Counters::default(),
            pause: None,
            limiter: None,
            keyed: None,
            part: None,
            access: Access::Everyone,
            offered: 0,
            updated_at: ScheduleTime(0),
            changed_in: Index(0),
            mark: DirtyMark::Clean,
            wait_keys,
        }
    }

    /// Returns whether its policy and its pause are copies from another shard.
    pub(crate) fn is_mirror(&self) -> bool {
        self.part.as_ref().is_some_and(|part| !part.is_home())
    }

    /// Shows the node what a part of a spread queue offers. Called after each change of `offered`.
    #[inline]
    pub(crate) fn publish_supply(&self) {
        if let Some(part) = &self.part {
            part.set_supply(self.offered as u64, self.top_priority().unwrap_or(0) as u8);
        }
    }

    pub(crate) fn depth(&self) -> Depth {
        Depth {
            ready: std::array::from_fn(|priority| self.waiting(Order::Ready(priority as u8))),
            delayed: self.waiting(Order::Lease) + self.waiting(Order::Schedule),
            retrying: self.delayed.retrying,
            leased: self.holders.leases,
            dead: self.counters.dead,
        }
    }

    /// Returns whether it has a window, or held tasks that are paged out.
    pub(crate) fn has_paged(&self) -> bool {
        !self.windows.is_empty() || self.keyed.as_ref().is_some_and(|keyed| keyed.paged > 0)
    }

    /// Returns the number of ready and delayed tasks.
    pub(crate) fn pending(&self) -> u64 {
        self.sizes.tasks - self.holders.leases
    }

    /// Returns the number of ready tasks of a priority, or of delayed tasks of a clock.
    pub(crate) fn waiting(&self, order: Order) -> u64 {
        let indexed = match order {
            Order::Ready(priority) => u64::from(self.lists[usize::from(priority)].length + self.held(priority.into())),
            Order::Lease | Order::Schedule => self.delayed.len(order),
        };
        indexed + self.windows.get(&order).map_or(0, Window::unlisted)
    }

    /// Returns the number of ready tasks of all priorities.
    pub(crate) fn ready(&self) -> usize {
        self.listed() + (0..PRIORITIES).map(|priority| self.held(priority) as usize).sum::<usize>()
    }

    /// Returns the number of ready tasks in the lists, including their parts on disk.
    pub(crate) fn listed(&self) -> usize {
        let unlisted = self.windows.range(..Order::Lease).map(|(_, window)| window.unlisted() as usize);
        self.lists.iter().map(|list| list.length as usize).chain(unlisted).sum()
    }

    /// Returns the ready tasks with keys that can be the oldest, see [`KeyedTasks::first_of_each`].
    pub(crate) fn first_of_keys(&self) -> impl Iterator<Item = u64> {
        self.keyed.iter().flat_map(|keyed| keyed.first_of_each())
    }

    /// Returns the ready tasks that are not in the lists.
    pub(crate) fn held_tasks(&self) -> impl Iterator<Item = u64> {
        self.keyed.iter().flat_map(|keyed| keyed.held_tasks())
    }

    /// Returns the number of ready tasks that are not in the list of their priority.
    pub(crate) fn held(&self, priority: usize) -> u32 {
        self.keyed.as_ref().map_or(0, |keyed| keyed.held[priority])
    }

    /// Returns the highest priority with a ready task.
    pub(crate) fn top_priority(&self) -> Option<usize> {
        (0..PRIORITIES).rev().find(|priority| self.lists[*priority].length > 0)
    }

    /// Returns whether a worker with this number can claim from the queue.
    pub(crate) fn admits(&self, holder: impl FnOnce() -> u64) -> bool {
        match self.access {
            Access::Everyone => true,
            Access::Holders => self.holders.has(holder()),
            Access::Nobody => false,
        }
    }

    /// Returns the number of ready tasks that claims can take now.
    pub(crate) fn supply(&self, now: LeaseTime) -> usize {
        let ready = self.listed() + self.keyed.as_ref().map_or(0, |keyed| keyed.next);
        match (&self.limiter, self.access) {
            (_, Access::Nobody) => 0,
            (None, _) => ready,
            (Some(limiter), _) => ready.min(limiter.gate.room(self.holders.leases, now)),
        }
    }
}
