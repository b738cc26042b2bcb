//! Chooses the shards of new tasks, and submits again those that a shard of a spread queue has rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::{ApiResult, Problem};
use base::ShardId;
use cluster::Operations;
use queue::op::Create;
use queue::spread::{Spread, Way, way_of};
use queue::{Op, Rejection, codec};
use tokio::time::{Instant, timeout_at};

use crate::create::webhooks::WebhookGate;
use crate::multi_submit::{MultiSubmit, Submitted};
use crate::operations::{self, Creation};
use crate::shards::Shards;
use crate::spread::SpreadQueue;

/// Where the tasks of one request go in one queue.
#[derive(Clone)]
pub(super) struct Route {
    /// Only if all its parts agree.
    queue: Option<Arc<SpreadQueue>>,
    /// The shard of the tasks that any shard may create. They stay together, so that they share an entry.
    shard: ShardId,
}

impl Route {
    fn spread(&self) -> Option<Spread> {
        self.queue.as_ref()?.spread
    }

    fn way(&self, create: &Create<'_>, has_asked: bool) -> Way {
        let Some((queue, spread)) = self.queue.as_ref().zip(self.spread()) else { return Way::Any };
        way_of(spread, |shard| queue.earlier(shard), create, has_asked)
    }

    /// Returns the shard of a task, if the task needs nothing else.
    pub(super) fn shard_for(&self, create: &Create<'_>) -> Option<ShardId> {
        match self.way(create, false) {
            Way::Any => Some(self.shard),
            Way::To(shard) => Some(shard),
            Way::Ask(_) | Way::Home => None,
        }
    }
}

/// How a task was submitted.
#[derive(Clone, Copy)]
struct Sent {
    index: usize,
    /// What the node knew about its queue.
    spread: Option<Spread>,
    /// See [`Way::Ask`].
    was_question: bool,
}

impl Sent {
    fn is_rejected(&self, submitted: &Submitted<Creation>) -> bool {
        matches!(submitted.items[self.index], Ok((_, Err(Rejection::WrongShard))))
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
    /// Copies of the tasks that their shard can reject, because their queue has been spread or has moved.
    uncertain: (Operations, Vec<Sent>),
}

impl Creations {
    /// Adds a task that is refused.
    pub fn refuse(&mut self, problem: Box<Problem>) {
        self.operations.refuse(problem);
    }

    fn push(&mut self, shard: ShardId, create: Create<'_>) {
        if !create.webhook.is_empty() {
            self.with_webhooks.insert(shard);
        }
        self.operations.push(shard, &operations::create(create));
    }

    /// Returns the shards that any node may choose for the tasks.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> {
        let of_spread = self.routes.values().filter_map(Route::spread).flat_map(|spread| 0..spread.shards);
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
            Some(queue) => Route { shard: queue.next_shard(), queue: Some(queue) },
            None => Route { queue: None, shard: self.shards.home_of(tenant, command) },
        }
    }

    /// Returns whether tasks must follow an operation that spreads their queue if it is new.
    pub(super) fn tries_to_spread(&self, route: &Route) -> bool {
        self.spreads_new && route.queue.is_none()
    }

    pub(super) fn add(&self, tasks: &mut Creations, create: Create<'_>) {
        if self.shards.count() == 1 {
            return tasks.push(ShardId(0), create);
        }
        let copy = (create.key.is_some() || self.route_in(tasks, &create).queue.is_some()).then(|| create.clone());
        let sent = self.add_after(tasks, create, None);
        if let Some(create) = copy {
            tasks.uncertain.0.push(|bytes| codec::encode(&Op::Create(create), bytes));
            tasks.uncertain.1.push(sent);
        }
    }

    /// Adds a task that a shard may have rejected `before`.
    fn add_after(&self, tasks: &mut Creations, mut create: Create<'_>, before: Option<Sent>) -> Sent {
        let route = self.route_in(tasks, &create);
        let spread = route.spread();
        let way = route.way(&create, before.is_some_and(|before| before.was_question && before.spread == spread));
        let shard = match (way, spread) {
            (Way::To(shard) | Way::Ask(shard), _) => shard,
            (Way::Home, Some(spread)) => {
                Arc::make_mut(create.options.get_or_insert_default()).absent_after_moves = Some(spread.moves);
                spread.home
            }
            _ => route.shard,
        };
        let index = tasks.operations.next_index();
        tasks.push(shard, create);
        Sent { index, spread, was_question: matches!(way, Way::Ask(_)) }
    }

    /// Returns the route of a request to the queue of a task.
    fn route_in<'a>(&self, tasks: &'a mut Creations, create: &Create<'_>) -> &'a Route {
        if !tasks.routes.contains_key(create.command) {
            let route = self.route(create);
            if self.tries_to_spread(&route) {
                let spreading = operations::spread_if_new(create.tenant, create.command, self.shards.count());
                tasks.operations.precede(route.shard, &spreading);
            }
            tasks.routes.insert(create.command.into(), route);
        }
        &tasks.routes[create.command]
    }

    /// Submits tasks. The call itself queues the operations.
    pub(super) fn submit(&self, mut tasks: Creations) -> impl Future<Output = ApiResult<Submitted<Creation>>> + use<> {
        let (copies, sent) = std::mem::take(&mut tasks.uncertain);
        let router = (!sent.is_empty()).then(|| Box::new(self.clone()));
        let submitted = self.submit_once(tasks);
        async move {
            let mut submitted = submitted.await?;
            if let Some(router) = router.filter(|_| sent.iter().any(|sent| sent.is_rejected(&submitted))) {
                let rejected = sent.into_iter().zip(copies.iter()).filter(|(sent, _)| sent.is_rejected(&submitted));
                let rejected = rejected.collect();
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

    /// Submits encoded tasks again as soon as this node knows another way for them, and replaces the outcomes at their
    /// indexes. If that takes too long, they keep their rejections.
    async fn submit_again(&self, mut rejected: Vec<(Sent, &[u8])>, submitted: &mut Submitted<Creation>) {
        let deadline = Instant::now() + self.shards.propose_timeout().to_std();
        while !rejected.is_empty() {
            let (mut tasks, mut again) = (Creations::default(), Vec::new());
            for (sent, bytes) in rejected {
                let Ok(Op::Create(create)) = codec::decode(bytes) else { panic!("the copy is an encoded creation") };
                let known = || self.shards.spread_queue(create.tenant, create.command).and_then(|queue| queue.spread);
                let has_way = || (sent.was_question || known() != sent.spread).then_some(());
                let waited = timeout_at(deadline, self.shards.spread_queues().wait_for(has_way)).await;
                if waited.is_ok() && Instant::now() < deadline {
                    let next = self.add_after(&mut tasks, create, Some(sent));
                    again.push((Sent { index: sent.index, ..next }, bytes));
                }
            }
            match self.submit_once(tasks).await {
                Ok(answers) => {
                    submitted.positions.extend(answers.positions);
                    again.iter().zip(answers.items).for_each(|((sent, _), item)| submitted.items[sent.index] = item);
                }
                Err(problem) => again.iter().for_each(|(sent, _)| submitted.items[sent.index] = Err(problem.clone())),
            }
            again.retain(|(sent, _)| sent.is_rejected(submitted));
            rejected = again;
        }
    }
}
