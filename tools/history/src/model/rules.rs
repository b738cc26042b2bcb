//! The policies of queues, and the limits of tenants. The limits of running tasks are computed from the leases each
//! time, not from counters.

use std::collections::BTreeSet;

use base::Millis;
use queue::op::{Claim, Create};
use queue::policy::LeaseBounds;
use queue::queue_policy::{PolicyView, QueueLimits, QueuePolicy, TenantLimits};
use queue::{Outcome, Policy, Rejection};

use super::options::{idempotency_key, inherit};
use super::state::limiter::{Access, Limiter, Tenant};
use super::state::{Model, Queue, QueueState, Stage};
use crate::modelled::NO_TIME;

/// What a rate closes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RateScope<'a> {
    /// A queue, with its rank.
    Queue(usize, Queue<'a>),
    /// A tenant, with its rank.
    Tenant(usize, &'a str),
    /// The fairness key of this task.
    Key(u64),
}

impl<'a> Model<'a> {
    pub(super) fn rules(&self, queue: Queue<'a>) -> Option<&QueuePolicy> {
        self.queues.get(&queue)?.limiter.as_ref().map(|limiter| &limiter.rules)
    }

    /// Returns the general policy with the changes that the policy of a queue makes.
    pub(super) fn policy_of(&self, queue: Queue<'a>) -> Policy {
        let general = self.policy;
        let Some(rules) = self.rules(queue) else { return general };
        let min = rules.lease.min.unwrap_or(general.lease.min);
        let max = rules.lease.max.unwrap_or(general.lease.max.max(min)).min(rules.max_run.unwrap_or(Millis(u64::MAX)));
        let default = rules.lease.default.unwrap_or(general.lease.default);
        Policy {
            lease: LeaseBounds { default, min: min.min(max), max },
            max_attempts: rules.max_attempts.unwrap_or(general.max_attempts),
            backoff: inherit(rules.backoff, general.backoff),
            ..general
        }
    }

    pub(super) fn rule(
        &mut self,
        queue: Queue<'a>,
        rules: Option<&QueuePolicy>,
        expected: Option<u64>,
    ) -> Result<Outcome, Rejection> {
        let before = self.queues.get(&queue).and_then(|numbers| numbers.limiter.clone());
        let current = before.as_ref().map_or(0, |before| before.version);
        if expected.is_some_and(|expected| expected != current) {
            return Err(Rejection::VersionMismatch { current });
        }
        let created = before.is_none();
        let Some(rules) = rules else {
            if !created {
                self.open(queue).limiter = None;
                self.change_rate_of_keys(queue, None);
                self.follow(queue);
                self.balance_queue(queue);
            }
            return Ok(Outcome::Done);
        };
        self.spread_by_policy(queue, rules)?;
        let view =
            |version| PolicyView { policy: rules.clone().into(), version, created_at: NO_TIME, updated_at: NO_TIME };
        if before.as_ref().is_some_and(|before| before.rules == *rules) {
            return Ok(Outcome::PolicySet { policy: view(current), created: false });
        }
        let limiter = Limiter::new(rules, before.as_ref(), self.lease);
        self.open(queue).limiter = Some(limiter);
        self.change_rate_of_keys(queue, before.and_then(|before| before.rules.limits.rate_per_key));
        self.follow(queue);
        self.balance_queue(queue);
        Ok(Outcome::PolicySet { policy: view(current + 1), created })
    }

    /// Replaces the limits of all queues of a tenant together.
    pub(super) fn limit(&mut self, tenant: &'a str, TenantLimits { in_flight, rate }: TenantLimits) -> Outcome {
        let limits = QueueLimits { in_flight, rate, ..QueueLimits::default() };
        let rules = &QueuePolicy { limits, ..QueuePolicy::default() };
        let before = self.tenants.get(&tenant).and_then(|tenant| tenant.limiter.clone());
        if before.as_ref().map_or(&QueuePolicy::default(), |before| &before.rules) != rules {
            let limiter = (*rules != QueuePolicy::default()).then(|| Limiter::new(rules, before.as_ref(), self.lease));
            self.open_tenant(tenant).limiter = limiter;
        }
        Outcome::Done
    }

    /// Returns a tenant. A tenant exists from its first queue or limit.
    pub(super) fn open_tenant(&mut self, tenant: &'a str) -> &mut Tenant {
        let rank = self.tenants.len();
        self.tenants.entry(tenant).or_insert(Tenant { rank, limiter: None })
    }

    /// Whether a tenant has reached one of its limits.
    pub(super) fn is_full_tenant(&self, tenant: &'a str) -> bool {
        let Some(limiter) = self.tenants.get(&tenant).and_then(|tenant| tenant.limiter.as_ref()) else { return false };
        let items = self.due_by_lease.iter().map(|(_, key)| &self.tasks[key]);
        let leased = items.filter(|item| item.tenant == tenant && matches!(item.stage, Stage::Leased { .. }));
        limiter.is_closed(leased.count() as u64)
    }

    /// Refuses a new task in a full queue, or of a tenant that has reached its quota.
    pub(super) fn check_room(&self, queue: Queue<'a>) -> Result<(), Rejection> {
        let waiting = self.depth(queue);
        let waiting = waiting.delayed + waiting.ready.iter().sum::<u64>();
        let most = self.rules(queue).and_then(|rules| rules.limits.pending);
        if most.is_some_and(|most| waiting >= most) { Err(Rejection::QueueFull) } else { self.check_quota(queue.0) }
    }

    /// Also refuses a creation whose fairness key is full.
    pub(super) fn check_room_for(&self, create: &Create<'a>) -> Result<(), Rejection> {
        let queue = (create.tenant, create.command);
        self.check_room(queue)?;
        self.check_room_of_key(create)
    }

    pub(super) fn check_room_of_key(&self, create: &Create<'a>) -> Result<(), Rejection> {
        let queue = (create.tenant, create.command);
        let name = create.options.as_ref().and_then(|options| options.fairness_key.as_deref());
        match name.zip(self.rules(queue).and_then(|rules| rules.limits.pending_per_key)) {
            Some((name, most)) if self.pending_of_key(queue, name) >= most => Err(Rejection::KeyFull),
            _ => Ok(()),
        }
    }

    /// Returns the rejection of a creation whose queue or fairness key is full.
    pub fn full_for(&self, create: &Create<'a>) -> Option<Rejection> {
        let queue = (create.tenant, create.command);
        let is_repeat = idempotency_key(create).is_some_and(|key| self.bound.contains_key(&(queue, key)))
            || self.answer_of_session(create).is_some();
        let is_full = |rejection: &Rejection| matches!(rejection, Rejection::QueueFull | Rejection::KeyFull);
        self.check_room_for(create).err().filter(|rejection| !is_repeat && is_full(rejection))
    }

    /// Returns the number of leases of a queue, and their holders: workers with their instances.
    fn holders(&self, queue: Queue<'a>) -> (u64, BTreeSet<(&'a str, &'a str)>) {
        let leased = self.due_by_lease.iter().filter_map(|(_, key)| {
            let item = &self.tasks[key];
            match item.stage {
                Stage::Leased { worker, instance, .. } if (item.tenant, item.command) == queue => {
                    Some((worker, instance))
                }
                _ => None,
            }
        });
        let leased: Vec<_> = leased.collect();
        (leased.len() as u64, leased.into_iter().collect())
    }

    /// Determines who finds the tasks of a queue, after a change. A queue that everyone finds again continues with the
    /// current round.
    pub(super) fn follow(&mut self, queue: Queue<'a>) {
        let Some(numbers) = self.queues.get(&queue) else { return };
        let access = match numbers {
            QueueState { pause: Some(_), .. } => Access::Nobody,
            QueueState { limiter: Some(limiter), .. } => {
                let (leases, holders) = self.holders(queue);
                if limiter.is_closed(leases) {
                    Access::Nobody
                } else if limiter.rules.limits.consumers.is_some_and(|most| holders.len() as u64 >= most) {
                    Access::Holders
                } else {
                    Access::Everyone
                }
            }
            _ => Access::Everyone,
        };
        let before = std::mem::replace(&mut self.open(queue).access, access);
        if access == Access::Everyone && before != access {
            for priority in 0..10 {
                if self.ready.get(&(queue, priority)).is_some_and(|list| !list.is_empty()) {
                    self.join_round(queue, priority);
                }
            }
        }
    }

    /// Whether the worker of a claim finds the tasks of a queue.
    pub(super) fn admits(&self, queue: Queue<'a>, claim: &Claim<'a>) -> bool {
        match self.queues.get(&queue).map(|numbers| numbers.access) {
            None | Some(Access::Nobody) => false,
            Some(Access::Holders) => self.holders(queue).1.contains(&(claim.worker, claim.instance)),
            Some(Access::Everyone) => true,
        }
    }

    /// Counts the start of a task.
    pub(super) fn started(&mut self, queue: Queue<'a>) {
        let now = self.lease;
        self.open_tenant(queue.0).limiter.iter_mut().for_each(|limiter| limiter.start(now));
        self.open(queue).limiter.iter_mut().for_each(|limiter| limiter.start(now));
        self.follow(queue);
    }

    /// Opens queues, tenants and fairness keys whose rate allows another start, up to the limit per entry. Returns
    /// their number.
    pub(super) fn open_rates(&mut self, at_most: u32) -> u32 {
        let mut due = self.due_openings();
        due.sort_unstable();
        due.truncate(at_most as usize);
        for (_, opening) in &due {
            match opening {
                RateScope::Queue(_, queue) => {
                    self.open(*queue).limiter.as_mut().expect("it is closed by its rate").closed_until = None;
                    self.follow(*queue);
                }
                RateScope::Tenant(_, tenant) => {
                    self.open_tenant(tenant).limiter.as_mut().expect("it is closed by its rate").closed_until = None;
                }
                RateScope::Key(task) => self.balance(*task),
            }
        }
        due.len() as u32
    }

    /// Returns what is closed although its rate allows another start, with the time since when it does.
    pub(super) fn due_openings(&self) -> Vec<(u64, RateScope<'a>)> {
        let queues = self.queues.iter().filter_map(|(queue, numbers)| {
            Some((numbers.limiter.as_ref()?.closed_until?, RateScope::Queue(numbers.rank, *queue)))
        });
        let tenants = self.tenants.iter().filter_map(|(tenant, Tenant { rank, limiter })| {
            Some((limiter.as_ref()?.closed_until?, RateScope::Tenant(*rank, tenant)))
        });
        let keys = self.waiting_keys().map(|(time, task)| (time, RateScope::Key(task)));
        queues.chain(tenants).chain(keys).filter(|(time, _)| *time <= self.lease).collect()
    }
}
