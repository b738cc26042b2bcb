//! Decides whether memory has all that an entry or a query can touch, and asks for the rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::Stamps;

use crate::state::key_logs::KeyScope;
use crate::state::paging::Scope;
use crate::state::queue::Queue;
use crate::state::task::{Stage, Task};
use crate::state::window::{Order, Sequence, position_of};
use crate::task::paging::turns::Rounds;
use crate::task::store::TaskStore;
use crate::types::id::TaskKey;
use crate::types::queue_policy::QueuePolicy;

/// A head is filled ahead for this number of further entries like the current one.
pub(super) const ENTRIES_AHEAD: usize = 8;

/// What the operations of an entry, or a query, can touch at most.
#[derive(Default)]
pub(crate) struct Reach<'a> {
    pub(crate) tasks: Vec<(TaskKey, Scope)>,
    /// Idempotency keys.
    pub(crate) keys: Vec<KeyScope>,
    /// The number of tasks that claims ask for or can delay, by tenant and queue. `None`: any queue.
    pub(crate) claims: BTreeMap<(&'a str, Option<&'a str>), usize>,
    /// Whether an operation can pause, limit or delete a queue.
    pub(crate) closes_queues: bool,
    /// The tenant, the queue and the new policy of each operation that sets or removes one.
    pub(crate) policies: Vec<(&'a str, &'a str, Option<Arc<QueuePolicy>>)>,
    pub(crate) claims_follow_policy: bool,
}

/// What an entry can do to the present state.
pub(super) struct Course<'a> {
    pub(super) now: Stamps,
    pub(super) reach: &'a Reach<'a>,
    /// The tasks that can leave their stage without a claim, once for each occasion.
    pub(super) leaving: Vec<u64>,
    /// The number of expired tasks that claims can end because the due phase has left them.
    passed_over: usize,
    /// Includes each queue with paged tasks from which it can claim.
    pub(super) claimed: BTreeSet<u32>,
    rounds: BTreeMap<&'a str, Rounds>,
}

impl Course<'_> {
    /// Returns the tasks in memory that can end, except expired ones without any key.
    pub(super) fn ending<'s>(&self, store: &'s TaskStore) -> impl Iterator<Item = &'s Task> {
        let (due, named) = self.leaving.split_at(self.leaving.len() - self.reach.tasks.len());
        let task = |key: &u64| Some(store.tasks.get(store.tasks.find(*key)?));
        let can_end = |task: &&Task| !matches!(task.stage, Stage::Delayed(_)) || task.has_expired(self.now.schedule);
        due.iter().filter_map(task).filter(can_end).chain(named.iter().filter_map(task))
    }

    /// Returns how many tasks its claims can remove from a queue.
    pub(super) fn claims(&self, queue: &Queue) -> usize {
        self.asked(queue, None) + self.out_of_turn(queue)
    }

    /// Returns how many of those can come from one ready list.
    pub(super) fn claims_of(&self, queue: &Queue, order: Order) -> usize {
        let turns = self.rounds.get(&*queue.tenant).map_or(usize::MAX, |rounds| rounds.turns(queue, order));
        self.asked(queue, None).min(turns) + self.out_of_turn(queue)
    }

    /// Returns how many tasks can leave a queue apart from the rounds: claims name it, or pass over its tasks.
    fn out_of_turn(&self, queue: &Queue) -> usize {
        self.asked(queue, Some(&queue.command)) + self.passed_over
    }

    fn asked(&self, queue: &Queue, command: Option<&str>) -> usize {
        self.reach.claims.get(&(&*queue.tenant, command)).copied().unwrap_or(0)
    }
}

impl TaskStore {
    /// Returns whether any task of a scope is only in the checkpoint.
    pub(crate) fn has_paged(&self, scope: Scope) -> bool {
        self.tasks.paged.tasks > 0 || (scope == Scope::Ended && self.ended.has_paged())
    }

    /// Returns whether a query can be answered.
    pub(crate) fn prepare_query(&mut self, reach: &Reach<'_>) -> bool {
        let is_ready = self.knows_all(reach) && reach.keys.iter().all(|scope| self.knows_key(scope));
        if !is_ready {
            self.name(reach);
            self.name_keys(&reach.keys);
        }
        is_ready
    }

    /// Returns whether an entry with these stamps can be applied.
    pub(crate) fn prepare_entry(&mut self, stamps: Stamps, reach: &Reach<'_>) -> bool {
        let now =
            Stamps { lease: self.clocks.lease.max(stamps.lease), schedule: self.clocks.schedule.max(stamps.schedule) };
        self.paging.wants_expiries = !self.has_expired(now, 2 * self.due_limit());
        let course = self.course(now, reach);
        let has_heads = self.prepare_heads(&self.taken(&course));
        let has_leases =
            self.tasks.due.due_leases(now, self.due_limit()).all(|(_, key)| self.tasks.find(key).is_some());
        let has_due = has_leases && self.has_expired(now, self.due_limit());
        let has_others = has_heads && has_due && self.knows_all(reach);
        let has_bindings = self.prepare_keys(&course, has_others);
        let is_ready = self.prepare_lines(&course, has_bindings);
        if has_bindings && !is_ready {
            // Its keys must stay while it waits.
            self.prepare_keys(&course, false);
        }
        self.paging.horizon = Some(now.schedule);
        if !is_ready {
            self.name(reach);
            let leases = self.tasks.due.due_leases(now, self.due_limit());
            self.paging.due_leases = leases.map(|(deadline, key)| (key, deadline)).collect();
        }
        is_ready
    }

    /// Keeps the tasks of a waiting entry or query in memory, and has the next fetch look for the unknown ones.
    fn name(&mut self, reach: &Reach<'_>) {
        // What waits is repeated after the fetch.
        if self.paging.is_fetching {
            return;
        }
        for (key, scope) in &reach.tasks {
            self.paging.named.entry(key.0).and_modify(|widest| *widest = (*widest).max(*scope)).or_insert(*scope);
        }
    }

    fn knows_all(&self, reach: &Reach<'_>) -> bool {
        reach.tasks.iter().all(|(key, scope)| self.knows(key.0, *scope))
    }

    /// Returns whether memory has a task, or shows that the scope has no such task.
    pub(crate) fn knows(&self, key: u64, scope: Scope) -> bool {
        !self.has_paged(scope) || self.overrides_rows(key) || self.paging.searched.get(&key) >= Some(&scope)
    }

    /// Returns whether memory has the current state of a task, so that its rows do not count.
    pub(super) fn overrides_rows(&self, key: u64) -> bool {
        self.tasks.find(key).is_some()
            || self.paging.removed.contains(key)
            || self.ended.redrivable.contains_key(&key)
            || self.ended.is_unsaved(key)
    }

    /// Returns whether memory has the first `count` tasks that have expired, or all of them.
    fn has_expired(&self, now: Stamps, count: usize) -> bool {
        let Some(frontier) = self.paging.expiry_frontier.filter(|(time, _)| *time <= now.schedule.0) else {
            return true;
        };
        self.tasks.due.expiries.iter().nth(count - 1).is_some_and(|(time, key)| (time.0, *key) <= frontier)
    }

    fn course<'a>(&self, now: Stamps, reach: &'a Reach<'a>) -> Course<'a> {
        let (due, limit) = (&self.tasks.due, self.due_limit());
        let expired = due.expiries.iter().take_while(|(time, _)| *time <= now.schedule).take(limit);
        let mut leaving: Vec<u64> = expired.map(|(_, key)| *key).collect();
        let passed_over = if leaving.len() == limit { limit } else { 0 };
        match self.due_tasks(now) {
            Some(due) => leaving.extend(due),
            None => leaving.extend(due.first_delays(now, limit, |queue| &self.tasks.queue(queue).delayed)),
        }
        leaving.extend(reach.tasks.iter().map(|(key, _)| key.0));
        let rounds = self.rounds(reach, leaving.len() + passed_over);
        Course { now, reach, leaving, passed_over, claimed: self.claimed_queues(reach), rounds }
    }

    /// Returns how many tasks an entry can take from the head of each sequence that continues on disk.
    fn taken(&self, course: &Course<'_>) -> BTreeMap<Sequence, usize> {
        let mut taken = BTreeMap::new();
        let leaving = course.leaving.iter().filter_map(|key| position_of(self.tasks.get(self.tasks.find(*key)?)));
        for (sequence, position) in leaving {
            if self.window(sequence).is_some_and(|window| window.paged > 0 && position <= window.frontier) {
                *taken.entry(sequence).or_default() += 1;
            }
        }
        for &queue in &course.claimed {
            let entry = self.tasks.queue(queue);
            let mut claims = course.claims(entry);
            // Claims reach a priority only after they have taken all tasks of the higher ones.
            for (order, window) in entry.windows.range(..Order::Lease).rev().filter(|(_, window)| window.paged > 0) {
                let taken = taken.entry(Sequence { queue, order: *order }).or_default();
                let left = (window.head + window.paged as usize).saturating_sub(*taken);
                *taken += claims.min(course.claims_of(entry, *order));
                claims = claims.saturating_sub(left);
            }
        }
        taken
    }

    /// Returns the rounds of the tenants with claims of any queue. `leaving` further tasks can leave their lists.
    fn rounds<'a>(&self, reach: &Reach<'a>, leaving: usize) -> BTreeMap<&'a str, Rounds> {
        let of_tenant = |tenant: &'a str| {
            let claims = reach.claims.range((tenant, None)..).take_while(|((owner, _), _)| *owner == tenant);
            let tasks = leaving + claims.clone().map(|(_, count)| count).sum::<usize>();
            let turns = self.tasks.tenant(tenant).map(|tenant| &tenant.turns).filter(|_| claims.count() == 1);
            (tenant, Rounds::of(self.long_queues(tenant).map(|queue| self.tasks.queue(queue)), tasks, turns))
        };
        let tenants = reach.claims.keys().filter(|(_, command)| command.is_none() && !reach.closes_queues);
        tenants.map(|(tenant, _)| of_tenant(tenant)).collect()
    }

    /// Returns queues of a tenant, including all with paged tasks.
    fn long_queues(&self, tenant: &str) -> impl Iterator<Item = u32> {
        let is_own = move |queue: &u32| self.tasks.queues.get(*queue).is_some_and(|queue| *queue.tenant == *tenant);
        self.paging.queues.iter().copied().filter(is_own)
    }

    /// Returns queues from which an entry can claim, including all such queues with paged tasks.
    fn claimed_queues(&self, reach: &Reach<'_>) -> BTreeSet<u32> {
        let mut queues = BTreeSet::new();
        for (tenant, command) in reach.claims.keys() {
            match command {
                Some(command) => queues.extend(self.queue_id(tenant, command)),
                None => queues.extend(self.long_queues(tenant)),
            }
        }
        queues
    }

    /// Returns whether each head outlasts an entry, and asks for more tasks where one runs low.
    fn prepare_heads(&mut self, taken: &BTreeMap<Sequence, usize>) -> bool {
        let mut is_ready = true;
        for (sequence, count) in taken {
            let ahead_max = self.share_of(sequence.queue, taken.len().max(self.paging.draining));
            let ahead = (count * ENTRIES_AHEAD).max(self.usual_head(sequence.queue)).min(ahead_max);
            let window = self.window_mut(*sequence);
            window.target = window.target.max(count + ahead);
            let is_enough = window.head > *count;
            if !is_enough || (window.head < window.target * 2 / 3 && !window.is_damaged) {
                self.paging.short.insert(*sequence);
            }
            self.paging.awaited.extend((!is_enough).then_some(*sequence));
            is_ready &= is_enough;
        }
        is_ready
    }
}
