//! The loop: the thread that runs a node's replica.
//!
//! Each turn takes the queued requests, runs the replica, passes its writes to the thread of the log, and sends the
//! replies. It waits for nothing else. The writes of the turns during a sync share the next one.
//!
//! This file has the loop's state; `start` creates it, and `turn` is the loop itself. The `pool` runs the steps of busy
//! shards beside it. Other threads reach the loop through its `inbox`, and `controls` handles their reports.

mod controls;
mod disputes;
pub(crate) mod hooks;
mod illness;
pub(crate) mod inbox;
mod log;
mod pool;
mod recall;
mod reporting;
mod restores;
mod spills;
mod start;
pub(crate) mod state;
mod transitions;
mod turn;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use std::time::Instant;

use base::log::SpillJob;
use base::machine::StateMachine;
use base::{Index, Mono, ShardId};
use replica::forming::Proposal;
use replica::recall::Recall;
use replica::{LogJob, Node};
use storage::StorageError;
use storage::identity::Identity;

use crate::checkpoints::fetches::Fetches;
use crate::checkpoints::scrub::Scrub;
use crate::checkpoints::writer::CheckpointJobs;
use crate::config::NodeConfig;
use crate::driver::hooks::{LoopHooks, SharedObserver};
use crate::driver::pool::Pool;
use crate::driver::recall::ReceivedRecalls;
use crate::events::counts::Candidacies;
use crate::events::elections::Elections;
use crate::requests::replies::{Replies, ReplyTo};
use crate::state::State;

/// What the loop's thread starts with.
pub(crate) struct Start<S: StateMachine> {
    pub(crate) config: NodeConfig,
    pub(crate) state: Arc<State<S>>,
    pub(crate) hooks: LoopHooks<S>,
    pub(crate) identity: Identity,
    /// The cluster proposal that this node has accepted.
    pub(crate) founding: Option<Proposal>,
    /// The cluster was founded just now.
    pub(crate) fresh: bool,
    /// The data directory still holds an incomplete log of an earlier identity, see [`crate::start::incomplete_log`].
    pub(crate) succeeds: bool,
}

/// What a node starts again with after it has left its own cluster to join another one.
pub(crate) struct RestartState<S: StateMachine> {
    pub(crate) start: Start<S>,
    /// The other cluster.
    pub(crate) recall: Recall,
}

/// A leadership transfer in progress.
struct LeadershipTransfer {
    to: u64,
    since: Mono,
    /// A word of [`crate::events::raft::why`].
    why: &'static str,
}

pub(crate) struct Driver<S: StateMachine> {
    /// The data directory; `None`: the data is in memory.
    folder: Option<PathBuf>,
    config: NodeConfig,
    state: Arc<State<S>>,
    prepare: Box<dyn Fn(&mut S) + Send>,
    observe: Arc<SharedObserver<S>>,
    /// When the node that runs the current restore last reported.
    restore_heard: Mono,
    node: Node<S, ReplyTo<S>>,
    pool: Pool<S>,
    background: CheckpointJobs,
    fetches: Fetches<S>,
    scrub: Scrub,
    spills: Sender<(ShardId, SpillJob)>,
    log: Sender<LogJob>,
    /// When the job of the log in progress began.
    logging_since: Option<Instant>,
    /// The threads of the log, of the checkpoints, of the fetches and of the spills.
    threads: Vec<JoinHandle<()>>,
    /// Entries proposed here and not committed yet, by shard, with the time of the proposal.
    proposed: BTreeMap<ShardId, VecDeque<(Index, Instant)>>,
    /// Replies of this turn by lane.
    replies: Vec<Replies<S>>,
    /// When the leader of each shard last changed.
    leader_since: BTreeMap<ShardId, Mono>,
    /// How long elections take.
    elections: Elections,
    candidacies: Candidacies,
    next_status: Mono,
    /// Groups whose leadership this node is transferring.
    transfers: BTreeMap<ShardId, LeadershipTransfer>,
    /// Groups for which an operator has asked for a transfer.
    requested_transfers: BTreeSet<ShardId>,
    /// Groups whose configuration was logged.
    configured: BTreeSet<ShardId>,
    recall: ReceivedRecalls,
    /// The shards whose damage was reported.
    damaged: BTreeSet<ShardId>,
    /// The shards in which this node has a dispute, and since when this process knows that.
    disputed_since: BTreeMap<ShardId, Mono>,
    /// Files of the log are missing. The node stops with this error after a last checkpoint.
    incomplete: Option<StorageError>,
    stopping: bool,
    /// When this node last led a shard. `None` unless it led when it began to drain.
    last_led: Option<Instant>,
}

impl<S: StateMachine> Driver<S> {
    fn leads(&self) -> bool {
        self.node
            .runner
            .replica
            .shards()
            .into_iter()
            .any(|shard| self.node.runner.replica.leader(shard) == self.state.me)
    }
}
