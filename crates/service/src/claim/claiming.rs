//! Divides claims among the shards of their queues, and prepares their tasks for the worker.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{ApiResult, Code, Problem};
use base::{Millis, Position, ShardId};
use cluster::Unavailable;
use config::settings::Limits;
use observe::workers::{Process, Profile, Run, Workers};
use queue::op::{Claim, ClaimOrder};
use queue::outcome::Grant;

use crate::batch_queues::BatchQueues;
use crate::caller::Caller;
use crate::claim::ranking::{Plan, Ranking};
use crate::claim::request::{ClaimRequest, ValidClaim};
use crate::claim::submission::{Claimed, claim_in_turn, claim_on, wait_for_tasks};
use crate::claim::undelivered::with_payloads;
use crate::error::unavailable;
use crate::lifecycle::Lifecycle;
use crate::room::{Rooms, UNCOUNTED_MAX};
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::spread::Intent;
use crate::waiting::{WaitTarget, Waiting};
use crate::warnings::Warnings;

/// Maximum wait of a request for a task.
const WAIT_MAX: Millis = Millis(30_000);
/// Time after which the waiting claim of a stream is renewed. It then loses its place in the line.
const STREAM_WAIT: Millis = Millis(3_600_000);
/// The first pause of a stream after a claim that the cluster could not accept. It doubles up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The number of claims whose tasks together fit into `limits.pendingBodyBytes`. A claim cannot reserve room like other
/// requests: it may wait for an hour, and one entry can serve all that wait.
const CONCURRENT_CLAIMS: usize = 256;

/// Leases tasks to workers.
pub struct Claiming {
    shards: Shards,
    ranking: Ranking,
    limits: Limits,
    waiting: Arc<Waiting>,
    rooms: Arc<Rooms>,
    batch_queues: Arc<BatchQueues>,
    workers: Arc<Workers>,
    lifecycle: Arc<Lifecycle>,
}

/// The worker that claims.
#[derive(Clone, Copy)]
pub struct Claimant<'a> {
    /// The tenant of the queues.
    pub tenant: &'a Arc<str>,
    /// The name that the leases have.
    pub name: &'a Arc<str>,
    /// The process, if several have the same name. May be empty.
    pub instance: &'a str,
    /// The program, as the list of workers shows it.
    pub agent: &'a str,
    /// What the process says about itself.
    pub profile: Profile<'a>,
}

impl<'a> Claimant<'a> {
    fn run(self) -> Run<'a> {
        Run { id: self.profile.run, instance: self.instance, tenant: self.tenant }
    }
}

/// A claim, divided among the shards of its queues.
#[derive(Default)]
struct Division<'a> {
    plan: Plan<'a>,
    /// Whether the offers of the shards must decide the order of the plan.
    needs_ranking: bool,
    intents: Vec<Intent>,
    /// The queues, with their tenant, that can still be spread. The plan has only their homes.
    unspread: Vec<(&'a str, &'a str)>,
}

impl<'a> Division<'a> {
    fn add(&mut self, shard: ShardId, command: &'a str, template: &Claim<'a>) {
        // In the order of the request, only consecutive queues of a shard can share a claim.
        let shared = match template.order {
            ClaimOrder::Request => self.plan.last_mut().filter(|(last, _)| *last == shard),
            ClaimOrder::Priority | ClaimOrder::Fair => self.plan.iter_mut().find(|(known, _)| *known == shard),
        };
        match shared {
            Some((_, claim)) => claim.commands.push(command),
            None => self.plan.push((shard, Claim { commands: vec![command], ..template.clone() })),
        }
    }
}

impl Claiming {
    /// Returns the service for a thread that uses `shards`.
    pub fn new(shared: &SharedState, shards: &Shards) -> Claiming {
        Claiming {
            shards: shards.clone(),
            ranking: Ranking::default(),
            limits: shared.settings.limits,
            waiting: shared.waiting.clone(),
            rooms: shared.rooms.clone(),
            batch_queues: shared.batch_queues.clone(),
            workers: shared.workers.clone(),
            lifecycle: shared.lifecycle.clone(),
        }
    }

    /// Returns the maximum number of tasks that a request claims.
    pub fn count_max(&self) -> usize {
        self.limits.batch_claim_max
    }

    /// Checks a claim.
    ///
    /// # Errors
    /// The claim is invalid, or names a queue that the worker may not use.
    pub fn check<'a>(
        &self,
        caller: Caller<'a>,
        request: ClaimRequest<'a, impl Iterator<Item = &'a str>>,
    ) -> ApiResult<ValidClaim<&'a str>> {
        request.check(caller, self.limits.names)
    }

    /// Returns the shards to which a claim is submitted. The iterator does no work until it is used.
    pub fn shards_of<'a>(&'a self, tenant: &'a str, claim: &'a ValidClaim<&str>) -> impl Iterator<Item = ShardId> {
        let of_queues = claim.commands.iter().flat_map(|command| self.shards.of_queue(tenant, command));
        of_queues.chain(self.shards.all().filter(|_| claim.commands.is_empty()))
    }

    /// Claims tasks, beyond the first one at most `bytes_max` bytes. If none is ready, waits up to `wait` for one.
    ///
    /// # Errors
    /// A shard is not available, too many requests wait, the tenant has too many leases, or the process is drained.
    pub async fn claim(
        &self,
        claimant: Claimant<'_>,
        claim: &ValidClaim<&str>,
        bytes_max: Option<usize>,
        wait: Millis,
        warnings: &Warnings,
    ) -> ApiResult<Claimed> {
        self.shards.check_running()?;
        let Claimant { tenant, name, instance, agent, profile } = claimant;
        let process = Process { tenant, name, instance };
        self.workers.on_claim(process, agent, profile, &claim.commands);
        self.check_not_drained(claimant)?;
        self.shards.admission().check_claim(tenant)?;
        let divide = || self.divide(claimant, claim, bytes_max);
        let mut division = divide();
        let (mut position, mut grants) = self.claim_now(&mut division).await.map_err(unavailable)?;
        if claim.free_slots == Some(0) && wait > Millis(0) {
            // A ready task that needs a free slot would wake it again and again.
            warnings.add("waitSeconds", "waitSeconds has no effect if freeSlots is 0");
        } else if grants.is_empty() && wait > Millis(0) {
            if self.lifecycle.is_draining() {
                return Err(unavailable(Unavailable::Draining));
            }
            let Limits { waiters_max, waiters_per_tenant_max, .. } = self.limits;
            let target = WaitTarget::Work(&claim.commands);
            let _waiter = self.waiting.enter(tenant, target, waiters_max, waiters_per_tenant_max)?;
            let _waits = self.workers.wait(process);
            (position, grants) = tokio::select! {
                biased;
                claimed = self.wait(division, divide, wait.min(WAIT_MAX)) => claimed.map_err(unavailable)?,
                problem = self.drained(claimant) => return Err(problem),
            };
        }
        claim.warn_of_leases(&grants, warnings);
        Ok((position, self.deliverable(position, grants).await?))
    }

    /// Prepares tasks for their worker.
    async fn deliverable(&self, position: Position, grants: Vec<Grant>) -> ApiResult<Vec<Grant>> {
        grants.iter().for_each(|grant| self.batch_queues.note(&grant.task));
        with_payloads(&self.shards, &self.rooms.claims, position, grants).await
    }

    /// Checks that the process may claim.
    ///
    /// # Errors
    /// An administrator has drained it.
    pub fn check_not_drained(&self, claimant: Claimant<'_>) -> ApiResult<()> {
        if self.workers.drains.has(claimant.run()) { Err(worker_draining(claimant)) } else { Ok(()) }
    }

    /// Waits until an administrator drains the process, and returns the error of its claims.
    pub async fn drained(&self, claimant: Claimant<'_>) -> Box<Problem> {
        self.workers.drains.ordered(claimant.run()).await;
        worker_draining(claimant)
    }

    /// Claims at least one task for a stream, however long it takes, and at most `bytes_max` bytes of tasks. Problems
    /// that pass, such as an election, are not returned: `without_leader` receives the time for which they have lasted.
    pub async fn claim_until_served(
        &self,
        claimant: Claimant<'_>,
        claim: &ValidClaim<Box<str>>,
        bytes_max: usize,
        without_leader: impl Fn(Duration),
    ) -> Claimed {
        let ValidClaim { ref commands, order, count, free_slots, lease } = *claim;
        let commands = commands.iter().map(|command| &**command).collect();
        let claim = ValidClaim { commands, order, count, free_slots, lease };
        let Claimant { tenant, name, instance, agent, profile } = claimant;
        let process = Process { tenant, name, instance };
        let _waiter = self.waiting.enter_stream(tenant, &claim.commands);
        self.workers.on_claim(process, agent, profile, &claim.commands);
        let _waits = self.workers.wait(process);
        let mut pause = PAUSE_MIN;
        let mut leader_lost_at = None;
        loop {
            while self.shards.admission().check_claim(tenant).is_err() {
                tokio::time::sleep(PAUSE_MAX).await;
            }
            match self.wait_for_stream(|| self.divide(claimant, &claim, Some(bytes_max))).await {
                // The time of the claim is over.
                Ok((_, grants)) if grants.is_empty() => {
                    pause = PAUSE_MIN;
                    leader_lost_at = None;
                    continue;
                }
                // After an error, the tasks have returned to their queues.
                Ok((position, grants)) => {
                    if let Ok(grants) = self.deliverable(position, grants).await {
                        return (position, grants);
                    }
                }
                Err(Unavailable::NoLeader) => without_leader(leader_lost_at.get_or_insert_with(Instant::now).elapsed()),
                Err(_) => {}
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn wait_for_stream<'a>(&self, divide: impl Fn() -> Division<'a>) -> Result<Claimed, Unavailable> {
        let mut division = divide();
        if let ([(shard, claim)], []) = (&*division.plan, &*division.unspread) {
            return claim_on(&self.shards, *shard, claim, Some(STREAM_WAIT)).await;
        }
        // Boxed, because a stream keeps one of these futures for each request, and most servers have one shard.
        let on_several = Box::pin(async move {
            if division.plan.len() > 1 {
                let claimed = self.claim_now(&mut division).await?;
                if !claimed.1.is_empty() {
                    return Ok(claimed);
                }
            }
            self.wait(division, divide, STREAM_WAIT).await
        });
        on_several.await
    }

    /// Divides a claim among the shards of its queues.
    fn divide<'a>(
        &self,
        claimant: Claimant<'a>,
        claim: &ValidClaim<&'a str>,
        bytes_max: Option<usize>,
    ) -> Division<'a> {
        let share = (self.limits.pending_body_bytes_max / CONCURRENT_CLAIMS).max(UNCOUNTED_MAX);
        let template = Claim {
            tenant: claimant.tenant,
            worker: claimant.name,
            instance: claimant.instance,
            records_instances: !claimant.instance.is_empty(),
            free_slots: claim.free_slots,
            commands: Vec::new(),
            order: claim.order,
            count: claim.count,
            lease: claim.lease,
            bytes_max: bytes_max.map(|bytes| bytes.min(share) as u64),
        };
        let mut division = Division { plan: Plan::with_capacity(1), ..Division::default() };
        if claim.commands.is_empty() {
            division.plan.extend(self.shards.all().map(|shard| (shard, template.clone())));
        }
        for command in claim.commands.iter().copied() {
            if let Some(queue) = self.shards.spread_queue(claimant.tenant, command) {
                // Only the offers show where a claim would continue with less urgent tasks than another shard has.
                division.needs_ranking = claim.commands.len() == 1 && claim.count > 1 && queue.has_urgent_tasks();
                let (order, intent) = queue.order_for_claim(claim.count);
                order.into_iter().for_each(|shard| division.add(shard, command, &template));
                division.intents.push(intent);
            } else {
                division.add(self.shards.home_of(claimant.tenant, command), command, &template);
                division.unspread.extend((self.shards.count() > 1).then_some((template.tenant, command)));
            }
        }
        let compares_queues = claim.order != ClaimOrder::Request && claim.commands.len() != 1;
        division.needs_ranking |= compares_queues && division.plan.len() > 1;
        division
    }

    /// Claims tasks that are ready now. Asks one shard after the other, the best one first.
    async fn claim_now(&self, division: &mut Division<'_>) -> Result<Claimed, Unavailable> {
        let (plan, _intents) = (&division.plan, std::mem::take(&mut division.intents));
        // Boxed, because few claims need several shards.
        let ranked =
            if division.needs_ranking { Some(Box::pin(self.ranking.rank(&self.shards, plan)).await) } else { None };
        claim_in_turn(&self.shards, ranked.as_ref().unwrap_or(plan)).await
    }

    /// Waits for tasks, and divides the claim again if one of its queues is spread meanwhile.
    async fn wait<'a>(
        &self,
        mut division: Division<'a>,
        divide: impl Fn() -> Division<'a>,
        wait: Millis,
    ) -> Result<Claimed, Unavailable> {
        let begun = self.shards.monotonic();
        loop {
            division.intents.clear();
            let left = Millis(wait.0.saturating_sub((self.shards.monotonic() - begun).0).max(1));
            let spread = || division.unspread.iter().find_map(|(tenant, name)| self.shards.spread_queue(tenant, name));
            tokio::select! {
                biased;
                claimed = wait_for_tasks(&self.shards, &division.plan, left) => return claimed,
                _ = self.shards.spread_queues().wait_for(spread), if !division.unspread.is_empty() => {}
            }
            division = divide();
        }
    }
}

fn worker_draining(Claimant { instance, .. }: Claimant<'_>) -> Box<Problem> {
    let detail = format!("an administrator has drained the worker {instance}; finish the running tasks and exit");
    Box::new(Problem::new(Code::WorkerDraining, detail))
}
