//! The statistics of queues.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::ScheduleTime;

use crate::types::queue_policy::PolicyView;
use crate::types::task::PRIORITIES;

/// The number of tasks of a queue, by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Depth {
    /// Ready tasks by priority.
    pub ready: [u64; PRIORITIES],
    /// Delayed tasks.
    pub delayed: u64,
    /// The delayed tasks that wait after a failed attempt.
    pub retrying: u64,
    /// Leased tasks.
    pub leased: u64,
    /// Dead letters within their retention time.
    pub dead: u64,
}

impl Depth {
    /// Returns the number of ready tasks of all priorities.
    pub fn ready_total(&self) -> u64 {
        self.ready.iter().sum()
    }

    /// Returns whether there are no live tasks and no dead letters.
    pub fn is_empty(&self) -> bool {
        *self == Depth::default()
    }

    fn add(&mut self, Depth { ready, delayed, retrying, leased, dead }: &Depth) {
        self.ready.iter_mut().zip(ready).for_each(|(sum, tasks)| *sum += tasks);
        self.delayed += delayed;
        self.retrying += retrying;
        self.leased += leased;
        self.dead += dead;
    }
}

/// What a shard has for a claim. A node compares the offers of several shards to choose one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offer {
    /// The priority of the task that the claim would get first.
    pub priority: usize,
    /// The time at which that task became ready.
    pub ready_since: ScheduleTime,
    /// The number of the claim's queues with ready tasks of that priority.
    pub queues: usize,
    /// The ready tasks of the claim's queues by priority. Counting can stop at the number that the claim asks for.
    pub ready: [u64; PRIORITIES],
}

/// The counters of a queue since its creation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Tasks created, without repeated creations.
    pub created: u64,
    /// Tasks claimed.
    pub claimed: u64,
    /// Tasks completed.
    pub completed: u64,
    /// Tasks failed.
    pub failed: u64,
    /// Tasks that became dead letters.
    pub dead: u64,
    /// Tasks cancelled.
    pub cancelled: u64,
    /// Leases expired.
    pub expired: u64,
}

impl Totals {
    /// Adds the counters of another part of the same queue.
    pub fn add(&mut self, Totals { created, claimed, completed, failed, dead, cancelled, expired }: &Totals) {
        self.created += created;
        self.claimed += claimed;
        self.completed += completed;
        self.failed += failed;
        self.dead += dead;
        self.cancelled += cancelled;
        self.expired += expired;
    }
}

/// The pause of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PauseView {
    /// The end of the pause, estimated on the schedule clock. `None` if it has no end.
    pub until: Option<ScheduleTime>,
    /// The reason, for people. May be empty.
    pub reason: Arc<str>,
    /// The name of the operator who paused the queue.
    pub by: Arc<str>,
}

/// The statistics of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueStats {
    /// The tenant of the queue.
    pub tenant: Arc<str>,
    /// The name of the queue.
    pub command: Arc<str>,
    /// The number of tasks, by state.
    pub depth: Depth,
    /// The counters.
    pub totals: Totals,
    /// The time at which the oldest ready task became ready.
    pub oldest_ready: Option<ScheduleTime>,
    /// The time at which the next delayed task becomes ready, estimated on the schedule clock.
    pub next_due: Option<ScheduleTime>,
    /// The number of workers that hold leases of the queue.
    pub consumers: u64,
    /// The pause, if the queue is paused.
    pub pause: Option<PauseView>,
    /// The policy, if the queue has one of its own.
    pub policy: Option<PolicyView>,
    /// The time of the last change. 0 if there was none.
    pub updated_at: ScheduleTime,
    /// Whether the queue is spread. A shard then reports only its part, and only the home reports the policy.
    pub is_spread: bool,
    /// Whether the spread queue has returned to its home. The other shards can still have its tasks.
    pub has_returned: bool,
    /// For a spread queue, a number for each of the `consumers`, so that a sum counts each once.
    pub holders: BTreeSet<u64>,
}

impl QueueStats {
    /// Adds another part of the same queue.
    pub fn add(&mut self, part: &QueueStats) {
        let earlier = |one: Option<ScheduleTime>, other| one.into_iter().chain(other).min();
        self.depth.add(&part.depth);
        self.totals.add(&part.totals);
        self.oldest_ready = earlier(self.oldest_ready, part.oldest_ready);
        self.next_due = earlier(self.next_due, part.next_due);
        self.holders.extend(&part.holders);
        self.consumers = self.consumers.max(self.holders.len() as u64);
        self.pause = self.pause.take().or_else(|| part.pause.clone());
        self.policy = self.policy.take().or_else(|| part.policy.clone());
        self.updated_at = self.updated_at.max(part.updated_at);
        self.is_spread |= part.is_spread;
        self.has_returned |= part.has_returned;
    }

    /// Adds up the parts of each queue. Returns the queues by name, then by tenant.
    pub fn merged(parts: impl IntoIterator<Item = QueueStats>) -> Vec<QueueStats> {
        let mut queues: Vec<QueueStats> = parts.into_iter().collect();
        queues.sort_by(|one, other| (&one.command, &one.tenant).cmp(&(&other.command, &other.tenant)));
        queues.dedup_by(|part, sum| {
            let is_same = part.command == sum.command && part.tenant == sum.tenant;
            if is_same {
                sum.add(part);
            }
            is_same
        });
        queues
    }
}

/// The leases of a queue that a worker holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    /// The worker's name.
    pub worker: Arc<str>,
    /// The name of its process. May be empty.
    pub instance: Arc<str>,
    /// The name of the queue.
    pub command: Arc<str>,
    /// The number of leases.
    pub leases: u64,
    /// The time of the last claim.
    pub claimed_at: ScheduleTime,
    /// The time of the last claim, or of the last extension of a lease.
    pub seen_at: ScheduleTime,
}
