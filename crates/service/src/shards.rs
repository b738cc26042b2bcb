//! The way to the replicated state: which shard has a queue or a task, and typed operations and queries on it.

use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use base::{Millis, Position, ScheduleTime, ShardId};
use cluster::{Clock, Freshness, Handle, LaneId, NodeConfig, Operations, Stage, Unavailable};
use queue::id::shard_of;
use queue::{Outcome, QueueMachine, Rejection, TaskId};

use crate::epochs::Epochs;
use crate::error::{LegacyErrorText, task_not_found, unavailable};
use crate::operations::Proposal;
use crate::queries::Question;
use crate::version_gate::VersionGate;

/// A result of up to this size is accepted however full the disk is, in bytes.
const SMALL_RESULT_BYTES: usize = 256;

/// The disk space that larger results leave free, in bytes.
const KEPT_FREE_BYTES: u64 = 32 << 20;

/// On an almost full disk, a result is accepted if this many of its size fit.
const RESULTS_THAT_FIT: u64 = 1_024;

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
    clock: Clock,
    propose_timeout: Millis,
}

impl Shards {
    /// Returns the shards of `node`, which was started with `config`.
    pub fn new(node: Node, config: &NodeConfig, epochs: Arc<Epochs>) -> Shards {
        Shards { node, lane: None, epochs, clock: config.clock.clone(), propose_timeout: config.propose_timeout }
    }

    /// Returns the same shards for a thread that receives its replies on `lane`.
    pub fn on_lane(&self, lane: LaneId) -> Shards {
        Shards { lane: Some(lane), ..self.clone() }
    }

    /// Returns the node, for its members, its leaders and its checkpoints.
    pub fn node(&self) -> &Node {
        &self.node
    }

    /// Returns the gate for requests that an older member cannot apply.
    pub(crate) fn versions(&self) -> VersionGate<'_> {
        VersionGate::of(&self.node)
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

    /// Returns the shard of a queue.
    pub fn of_queue(&self, tenant: &str, command: &str) -> ShardId {
        shard_of(tenant, command, self.count())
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

    /// Checks that the cluster has room for new tasks.
    ///
    /// # Errors
    /// The disk or the memory of a member is almost full.
    pub fn check_room(&self) -> ApiResult<()> {
        self.check_disk()?;
        self.check_memory()
    }

    /// Checks that all members have memory for more live tasks.
    ///
    /// # Errors
    /// A member is near its memory budget.
    pub fn check_memory(&self) -> ApiResult<()> {
        let Some(member) = self.node.lacks_memory() else { return Ok(()) };
        let advice = if self.node.is_bloated() { "retry at another node" } else { "retry after tasks have ended" };
        let detail = format!("the memory of member {member} is almost full (memory.budget); {advice}");
        Err(Box::new(Problem::new(Code::NoSpace, detail).retry_after(1_000)))
    }

    /// Checks that enough members have disk space for new tasks.
    ///
    /// # Errors
    /// The disk of a member is almost full.
    pub fn check_disk(&self) -> ApiResult<()> {
        let Some(member) = self.node.lacks_room() else { return Ok(()) };
        let detail = format!(
            "the disk of member {member} is almost full (storage.diskLow); free disk space there to create tasks"
        );
        Err(Box::new(Problem::new(Code::NoSpace, detail).retry_after(5_000)))
    }

    /// Checks that the disk has room for a result of `bytes` bytes. While new tasks are refused, the largest accepted
    /// result shrinks with the free space, so that results cannot fill the disk, and small ones always end their tasks.
    ///
    /// # Errors
    /// The disk is almost full, and the result is large.
    pub fn check_disk_for_result(&self, bytes: usize) -> ApiResult<()> {
        if bytes <= SMALL_RESULT_BYTES {
            return Ok(());
        }
        let Some(member) = self.node.lacks_room() else { return Ok(()) };
        let Some((free, _)) = self.node.disk_space() else { return Ok(()) };
        if bytes as u64 <= free.saturating_sub(KEPT_FREE_BYTES) / RESULTS_THAT_FIT {
            return Ok(());
        }
        let detail = format!(
            "the disk of member {member} is too full for a result of {bytes} bytes; free disk space there, and send \
             the result again"
        );
        Err(Box::new(Problem::new(Code::NoSpace, detail).retry_after(5_000)))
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
        let submitted = self.submit_all(shard, operations, None);
        let since = proposal.since();
        let outcome_type = proposal.outcome_type();
        async move {
            let (position, mut outcomes) = submitted.await.map_err(|why| self.versions().not_executed(since, why))?;
            Ok((position, outcome_type.read(outcomes.pop()).map_err(unavailable)?))
        }
    }

    /// Proposes encoded operations in one entry. With `wait`, a claim waits up to that time for a task.
    pub(crate) fn submit_all(
        &self,
        shard: ShardId,
        operations: Operations,
        wait: Option<Millis>,
    ) -> impl Future<Output = Result<(Position, Vec<Outcome>), Unavailable>> + use<> {
        self.node.submit(shard, operations, wait, self.lane)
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
