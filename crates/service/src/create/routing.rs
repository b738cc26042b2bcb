//! Chooses the shards of new tasks, and submits again those that the home of a spread queue has rejected.

use std::collections::{BTreeMap, BTreeSet};

use api::{ApiResult, Problem};
use base::ShardId;
use cluster::Operations;
use queue::op::Create;
use queue::spread::Spread;
use queue::version::V0_5;
use queue::{Op, Rejection, codec};
use tokio::time::{Instant, timeout_at};

use crate::create::webhooks::WebhookGate;
use crate::multi_submit::{MultiSubmit, Submitted};
use crate::operations::{self, Creation};
use crate::shards::Shards;

/// Where the tasks of one request go in one queue.
#[derive(Clone, Copy)]
pub(super) struct Route {
    spread: Option<Spread>,
    /// The shard of the tasks that any shard may create. They stay together, so that they share an entry.
    shard: ShardId,
}

impl Route {
    /// Returns the shard of a task.
    pub(super) fn shard_for(self, create: &Create<'_>) -> ShardId {
        self.spread.and_then(|spread| spread.shard_for(create)).unwrap_or(self.shard)
    }
}

/// New tasks of one tenant that are submitted together.
#[derive(Default)]
pub struct Creations {
    operations: MultiSubmit<Creation>,
    /// The shards of the tasks that have a webhook.
    with_webhooks: BTreeSet<ShardId>,
    /// By queue. Empty if there is one shard.
    routes: BTreeMap<Box<str>, Route>,
    /// Copies of the tasks that their home rejects if it has spread their queue, and their indexes.
    uncertain: (Operations, Vec<usize>),
}

impl Creations {
    /// Adds a task that is refused.
    pub fn refuse(&mut self, problem: Box<Problem>) {
        self.operations.refuse(problem);
    }

    /// Returns the shards that any node may choose for the tasks.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        let of_spread = self.routes.values().filter_map(|route| route.spread).flat_map(|spread| 0..spread.shards);
        self.operations.shards().chain(of_spread.map(ShardId))
    }
}

/// Takes new tasks to their shards.
#[derive(Clone)]
pub(super) struct Router {
    pub(super) shards: Shards,
    pub(super) webhooks: WebhookGate,
    /// Whether this node spreads new queues.
    pub(super) spreads_new: bool,
}

impl Router {
    /// Returns the next route to the queue of a task.
    pub(super) fn route(&self, Create { tenant, command, .. }: &Create<'_>) -> Route {
        match self.shards.spread_queue(tenant, command).filter(|queue| queue.spread.is_some()) {
            Some(queue) => Route { spread: queue.spread, shard: queue.next_shard() },
            None => Route { spread: None, shard: self.shards.home_of(tenant, command) },
        }
    }

    /// Returns whether tasks must follow an operation that spreads their queue if it is new.
    pub(super) fn tries_to_spread(&self, route: Route) -> bool {
        self.spreads_new && route.spread.is_none() && self.shards.node().behind(V0_5).is_none()
    }

    pub(super) fn add(&self, tasks: &mut Creations, create: Create<'_>) {
        let (shard, is_uncertain) = if self.shards.count() == 1 {
            (ShardId(0), false)
        } else {
            let route = tasks.routes.get(create.command).copied().unwrap_or_else(|| self.add_queue(tasks, &create));
            (route.shard_for(&create), route.spread.is_none() && create.key.is_some())
        };
        if !create.webhook.is_empty() {
            tasks.with_webhooks.insert(shard);
        }
        let proposal = operations::create(create);
        if is_uncertain {
            tasks.uncertain.0.push(|bytes| proposal.encode(bytes));
            tasks.uncertain.1.push(tasks.operations.next_index());
        }
        tasks.operations.push(shard, &proposal);
    }

    fn add_queue(&self, tasks: &mut Creations, create: &Create<'_>) -> Route {
        let route = self.route(create);
        if self.tries_to_spread(route) {
            let spreading = operations::spread_if_new(create.tenant, create.command, self.shards.count());
            tasks.operations.precede(route.shard, &spreading);
        }
        tasks.routes.insert(create.command.into(), route);
        route
    }

    /// Submits tasks. The call itself queues the operations.
    pub(super) fn submit(&self, mut tasks: Creations) -> impl Future<Output = ApiResult<Submitted<Creation>>> + use<> {
        let (copies, indexes) = std::mem::take(&mut tasks.uncertain);
        let router = (!indexes.is_empty()).then(|| Box::new(self.clone()));
        let submitted = self.submit_once(tasks);
        async move {
            let mut submitted = submitted.await?;
            let is_rejected = |index: &usize| matches!(submitted.items[*index], Ok((_, Err(Rejection::WrongShard))));
            if let Some(router) = router.filter(|_| indexes.iter().any(is_rejected)) {
                let rejected = indexes.into_iter().zip(copies.iter()).filter(|(index, _)| is_rejected(index)).collect();
                Box::pin(router.submit_again(rejected, &mut submitted)).await;
            }
            Ok(submitted)
        }
    }

    fn submit_once(&self, tasks: Creations) -> impl Future<Output = ApiResult<Submitted<Creation>>> + use<> {
        let prepared: Vec<_> = tasks.with_webhooks.into_iter().map(|shard| self.webhooks.prepare(shard)).collect();
        let submitted = tasks.operations.submit(&self.shards);
        async move {
            for prepared in prepared {
                prepared.await;
            }
            submitted.await
        }
    }

    /// Submits encoded tasks as soon as this node has all parts of their queues, and replaces the outcomes at their
    /// indexes. If that takes too long, they keep their rejections.
    async fn submit_again(&self, rejected: Vec<(usize, &[u8])>, submitted: &mut Submitted<Creation>) {
        let deadline = Instant::now() + self.shards.propose_timeout().to_std();
        let (mut tasks, mut indexes) = (Creations::default(), Vec::new());
        for (index, bytes) in rejected {
            let Ok(Op::Create(create)) = codec::decode(bytes) else { panic!("the copy is an encoded creation") };
            let spread = || self.shards.spread_queue(create.tenant, create.command)?.spread;
            if timeout_at(deadline, self.shards.spread_queues().wait_for(spread)).await.is_ok() {
                self.add(&mut tasks, create);
                indexes.push(index);
            }
        }
        match self.submit_once(tasks).await {
            Ok(again) => {
                submitted.positions.extend(again.positions);
                indexes.into_iter().zip(again.items).for_each(|(index, item)| submitted.items[index] = item);
            }
            Err(problem) => indexes.into_iter().for_each(|index| submitted.items[index] = Err(problem.clone())),
        }
    }
}
