//! The way to the replicated state: which shard has a queue or a task, and typed operations and queries on it.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use base::{Millis, Position, ScheduleTime, ShardId};
use cluster::{Clock, Freshness, Handle, LaneId, NodeConfig, Operations, Stage, Unavailable};
use futures_util::future::{Either, FutureExt};
use queue::admission::Demand;
use queue::id::shard_of;
use queue::search::Filter;
use queue::{Edition, Op, Outcome, QueueMachine, Rejection, TaskId, codec};

use crate::admission::{Admission, Refusal};
use crate::epochs::Epochs;
use crate::error::{LegacyErrorText, rejected, task_not_found, unavailable};
use crate::operations::Proposal;
use crate::queries::{self, Question};
use crate::quota_refusals::QuotaRefusals;
use crate::spread::{SpreadQueue, SpreadQueues};

/// A node of the cluster that replicates the queues.
pub type Node = Handle<QueueMachine>;

/// The position at which an operation was applied, with its outcome.
pub type Applied<T> = (Position, Result<T, Rejection>);

/// All shards, as one thread uses them.
#[derive(Clone)]
pub struct Shards {
    node: Node,
    /// The lane on which the thread receives its replies together. `None`: each reply wakes it.
    lane: Option<LaneId>,
    epochs: Arc<Epochs>,
    spread: Arc<SpreadQueues>,
    admission: Admission,
    quota_refusals: Arc<QuotaRefusals>,
    clock: Clock,
    propose_timeout: Millis,
}

/// What a node knows about its shards without a query.
#[derive(Clone)]
pub struct Knowledge {
    /// The incarnations in task ids.
    pub epochs: Arc<Epochs>,
    /// The spread queues.
    pub spread: Arc<SpreadQueues>,
}

impl Knowledge {
    /// Replaces what is known about a shard whose state was loaded or replaced.
    pub fn load(&self, machine: &QueueMachine) {
        self.epochs.set(machine);
        self.spread.set(machine);
        if machine.shard() == ShardId(0) && machine.edition() < Edition::V7 && machine.is_from_0_4() {
            tracing::warn!(
                event = "queue.defaults.changed",
                "the data comes from version 0.4 or earlier, whose defaults no longer apply; a program that relies on \
                 them must send savedState, force, whenFull and onRedrive: see the changelog of 0.7.0"
            );
        }
    }
}

impl Shards {
    /// Returns the shards of `node`, which was started with `config`.
    pub fn new(node: Node, config: &NodeConfig, knowledge: Knowledge) -> Shards {
        let Knowledge { epochs, spread } = knowledge;
        Shards {
            admission: Admission::new(node.clone()),
            quota_refusals: Arc::default(),
            node,
            lane: None,
            epochs,
            spread,
            clock: config.clock.clone(),
            propose_timeout: config.propose_timeout,
        }
    }

    /// Returns the same shards for a thread that receives its replies on `lane`.
    pub fn on_lane(&self, lane: LaneId) -> Shards {
        Shards { lane: Some(lane), ..self.clone() }
    }

    /// Returns the node, for its members, its leaders and its checkpoints.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns whether `shard` has adopted `edition`, as far as this node has applied its log. Until then, a request
    /// proposes what the edition before would, or gets `upgrade_in_progress`.
    pub fn has_adopted(&self, shard: ShardId, edition: Edition) -> bool {
        self.node.members_since(shard) >= edition.version()
    }

    /// Returns the node's monotonic time, which tests can advance.
    pub fn monotonic(&self) -> base::Mono {
        self.clock.monotonic()
    }

    /// Returns the wall time on which the voters agree. It follows the node's clock, which tests can advance.
    pub fn now(&self) -> ScheduleTime {
        self.node.time()
    }

    /// Returns the time limit of a proposal.
    pub fn propose_timeout(&self) -> Millis {
        self.propose_timeout
    }

    /// Returns the number of shards.
    pub fn count(&self) -> u16 {
        self.node.identity().shards
    }

    /// Returns all shards.
    pub fn all(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.count()).map(ShardId)
    }

    /// Returns the shards that this node leads.
    pub fn led(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.all().filter(|shard| self.node.stage() == Stage::Running && self.node.leader(*shard) == self.node.id())
    }

    /// Returns the home of a queue: the shard with its policy, its schedules and, unless it is spread, all its tasks.
    pub fn home_of(&self, tenant: &str, command: &str) -> ShardId {
        shard_of(tenant, command, self.count())
    }

    /// Returns the shards with the tasks of a queue, as far as this node has applied their logs.
    pub fn of_queue(&self, tenant: &str, command: &str) -> impl Iterator<Item = ShardId> + use<> {
        let ShardId(home) = self.home_of(tenant, command);
        self.spread_queue(tenant, command).map_or(home..home + 1, |_| 0..self.count()).map(ShardId)
    }

    /// Like [`Shards::of_queue`], for the queues of a filter.
    pub fn of_filter(&self, filter: &Filter) -> BTreeSet<ShardId> {
        match filter.commands.as_ref().filter(|_| !filter.is_of_all()) {
            Some(commands) => commands.iter().flat_map(|command| self.of_queue(&filter.tenant, command)).collect(),
            None => self.all().collect(),
        }
    }

    /// Returns a queue if this node knows that it is spread.
    pub(crate) fn spread_queue(&self, tenant: &str, command: &str) -> Option<Arc<SpreadQueue>> {
        if self.count() == 1 { None } else { self.spread.get(tenant, command) }
    }

    pub(crate) fn spread_queues(&self) -> &SpreadQueues {
        &self.spread
    }

    /// Returns whether `id` can be the id of a task of this cluster.
    pub fn is_ours(&self, id: &TaskId) -> bool {
        if self.node.cluster().is_none() || id.shard.0 >= self.count() {
            return false;
        }
        // A node without loaded data, such as a new member, accepts every id.
        let has_data = || self.node.status().shards.iter().any(|shard| shard.shard == id.shard && shard.applied.0 > 0);
        self.epochs.is_of(id).unwrap_or(true) || !has_data()
    }

    /// Parses the id of a task.
    ///
    /// # Errors
    /// No task of this cluster can have this id, or this node belongs to no cluster yet.
    pub fn task_id(&self, text: &str, error_text: LegacyErrorText) -> ApiResult<TaskId> {
        if self.node.cluster().is_none() {
            self.check_running()?;
        }
        text.parse().ok().filter(|id| self.is_ours(id)).ok_or_else(|| task_not_found(error_text))
    }

    /// Checks that the node has its data.
    ///
    /// # Errors
    /// The node loads its data, belongs to no cluster, or has stopped.
    pub fn check_running(&self) -> ApiResult<()> {
        match self.node.stage() {
            Stage::Running | Stage::Draining => Ok(()),
            Stage::Unjoined(what) => {
                let text = match self.node.cluster() {
                    None => format!("this node belongs to no cluster yet: {what}"),
                    // The data belong to another cluster than the one that admitted this node.
                    Some(_) => format!("this node accepts no requests: {what}"),
                };
                Err(Box::new(Problem::new(Code::NotJoined, text).retry_after(1000)))
            }
            Stage::Starting(what) => {
                Err(Box::new(Problem::new(Code::NotReady, format!("the server is {what}")).retry_after(1000)))
            }
            Stage::Stopped => Err(Box::new(Problem::new(Code::Draining, "the server has stopped").retry_after(0))),
        }
    }

    /// Returns what compares demands with the memory and the disks of the members.
    pub fn admission(&self) -> &Admission {
        &self.admission
    }

    /// Returns the text of the alarm `quota-reached`, if a quota keeps refusing the requests of this node.
    pub fn quota_alarm(&self) -> Option<String> {
        self.quota_refusals.alarm(self.monotonic())
    }

    /// Returns the problem for a rejection that the service has foreseen without a proposal.
    pub(crate) fn refuse(&self, tenant: &str, rejection: &Rejection) -> Box<Problem> {
        self.quota_refusals.record(tenant, rejection, || self.monotonic());
        rejected(rejection, LegacyErrorText::Tasks, None)
    }

    /// Checks a demand for which there is no operation yet. [`Shards::submit`] checks that of each operation.
    ///
    /// # Errors
    /// There is no room.
    pub fn admit(&self, tenant: &str, demand: Demand) -> ApiResult<()> {
        let refusal = self.admission.scarcity().and_then(|scarcity| self.admission.take(&scarcity, tenant, demand));
        refusal.map_or(Ok(()), |refusal| Err(self.admission.problem(tenant, refusal)))
    }

    /// Returns `None` if there is room for all operations. Otherwise the future says for each whether it is admitted,
    /// after the shard has said which are repeats or have a reserve.
    pub(crate) fn screen(
        &self,
        shard: ShardId,
        operations: &Operations,
    ) -> Option<impl Future<Output = Vec<ApiResult<()>>> + use<>> {
        let known = self.admission.scarcity();
        let is_surge = known.is_none();
        let scarcity = known.or_else(|| self.admission.surge(operations))?;
        let (mut refusals, mut doubtful) = (Vec::new(), Vec::new());
        let mut last: Option<(&str, Refusal, Box<Problem>)> = None;
        for bytes in operations.iter() {
            let op = codec::decode(bytes).ok();
            let tenant = codec::tenant(bytes).unwrap_or_default();
            let demand = op.as_ref().map(Op::demand);
            let demand = demand.filter(|demand| !is_surge || !self.admission.fits_surge(bytes, *demand));
            let refusal = demand.and_then(|demand| self.admission.take(&scarcity, tenant, demand));
            // Other files can have taken the space that a task has reserved.
            let is_lost = |op: &Op<'_>| matches!(op, Op::EndAttempt { .. }) && self.node.is_disk_exhausted();
            let can_repeat = refusal.is_some() && op.is_some_and(|op| op.can_repeat() && !is_lost(&op));
            doubtful.extend(can_repeat.then(|| bytes.into()));
            let problem = refusal.map(|refusal| {
                last.take_if(|(of, known, _)| (*of, *known) != (tenant, refusal));
                last.get_or_insert_with(|| (tenant, refusal, self.admission.problem(tenant, refusal))).2.clone()
            });
            refusals.push((problem, can_repeat));
        }
        last?;
        let shards = self.clone();
        Some(async move {
            let repeats = match doubtful.is_empty() {
                true => Ok(Default::default()),
                false => shards.read(shard, queries::repeats(doubtful), Freshness::Linearizable).await,
            };
            let mut repeats = repeats.map(|(_, repeats)| repeats.into_iter());
            let verdict = |(refusal, can_repeat): (Option<Box<Problem>>, bool)| match refusal {
                None => Ok(()),
                Some(_) if can_repeat && repeats.as_mut().map_err(|unread| unread.clone())?.next() == Some(true) => {
                    Ok(())
                }
                Some(problem) => Err(problem),
            };
            refusals.into_iter().map(verdict).collect()
        })
    }

    /// Proposes an operation, and returns its outcome. The call itself queues the operation, so operations keep the
    /// order of the calls.
    ///
    /// # Errors
    /// The operation was not proposed, or its outcome is unknown. The code says which.
    pub fn submit<'s, T>(
        &'s self,
        shard: ShardId,
        proposal: &Proposal<'_, T>,
    ) -> impl Future<Output = ApiResult<Applied<T>>> + use<'s, T> {
        let mut operations = Operations::with_capacity(proposal.size_hint());
        operations.push(|bytes| proposal.encode(bytes));
        let submitted = match proposal.needs_admission().then(|| self.screen(shard, &operations)).flatten() {
            None => Either::Left(self.submit_all(shard, operations, None).map(Ok)),
            Some(verdicts) => Either::Right(Box::pin(async move {
                verdicts.await.into_iter().collect::<ApiResult<()>>()?;
                ApiResult::Ok(self.submit_all(shard, operations, None).await)
            })),
        };
        let outcome_type = proposal.outcome_type();
        async move {
            let (position, mut outcomes) = submitted.await?.map_err(unavailable)?;
            Ok((position, outcome_type.read(outcomes.pop()).map_err(unavailable)?))
        }
    }

    /// Proposes admitted operations in one entry. With `wait`, a claim waits up to that time for a task.
    pub(crate) fn submit_all(
        &self,
        shard: ShardId,
        operations: Operations,
        wait: Option<Millis>,
    ) -> impl Future<Output = Result<(Position, Vec<Outcome>), Unavailable>> + use<> {
        // The operations of a client's request have one tenant.
        let tenant: Option<Box<str>> = operations.iter().find_map(codec::tenant).map(Into::into);
        let (refusals, clock) = (self.quota_refusals.clone(), self.clock.clone());
        self.node.submit(shard, operations, wait, self.lane).inspect(move |submitted| {
            let (Some(tenant), Ok((_, outcomes))) = (tenant, submitted) else { return };
            for outcome in outcomes {
                if let Outcome::Rejected(rejection) = outcome {
                    refusals.record(&tenant, rejection, || clock.monotonic());
                }
            }
        })
    }

    /// Reads the state of a shard.
    ///
    /// # Errors
    /// This node does not have a state as fresh as `freshness` demands.
    pub async fn read<T>(
        &self,
        shard: ShardId,
        question: Question<T>,
        freshness: Freshness,
    ) -> ApiResult<(Position, T)> {
        self.read_or_wait(shard, question, freshness, None).await
    }

    /// Reads the state of a shard. With `wait`, waits up to that time for the change that the question names.
    ///
    /// # Errors
    /// This node does not have a state as fresh as `freshness` demands.
    pub async fn read_or_wait<T>(
        &self,
        shard: ShardId,
        question: Question<T>,
        freshness: Freshness,
        wait: Option<Millis>,
    ) -> ApiResult<(Position, T)> {
        let (query, read) = question.into_parts();
        let (position, answer) = self.node.ask(shard, query, freshness, wait, self.lane).await.map_err(unavailable)?;
        Ok((position, read(answer).ok_or_else(|| unavailable(Unavailable::Unknown))?))
    }
}
