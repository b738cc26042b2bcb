//! The state that the threads of a node share: the loop, the connections to other nodes, and the callers. A single node
//! without a peer address has all of it too, but no other members.
//!
//! Each folder defines its part in `state.rs`, and adds the methods of its subject that need several parts.

use std::path::Path;
use std::sync::Arc;

use base::ScheduleTime;
use base::machine::StateMachine;
use replica::ShardThreads;
use replica::forming::Greeting;
use storage::identity::Identity;

use crate::admin::state::AdminState;
use crate::backup::state::BackupState;
use crate::checkpoints::state::CheckpointState;
use crate::clock::Clock;
use crate::config::{Compensate, NodeConfig, StartOptions};
use crate::driver::inbox::Inbox;
use crate::driver::state::PublishedState;
use crate::events::Events;
use crate::health::state::HealthState;
use crate::membership::state::MembershipState;
use crate::metrics::counters::Counters;
use crate::peer::state::PeerState;
use crate::requests::state::RequestState;

pub(crate) struct State<S: StateMachine> {
    /// This node's Raft id.
    pub(crate) me: u64,
    /// The node has no peer address and is a cluster by itself.
    pub(crate) is_alone: bool,
    pub(crate) shard_threads: ShardThreads,
    pub(crate) clock: Clock,
    pub(crate) inbox: Arc<Inbox<S>>,
    pub(crate) published: PublishedState,
    pub(crate) requests: RequestState<S>,
    pub(crate) checkpoints: CheckpointState,
    pub(crate) peers: PeerState<S>,
    pub(crate) membership: MembershipState,
    pub(crate) health: Arc<HealthState>,
    pub(crate) admin: AdminState,
    pub(crate) backups: BackupState,
    pub(crate) events: Events,
    pub(crate) counters: Counters,
}

impl<S: StateMachine> State<S> {
    /// The state of a node that starts. `directory`: its data directory; `own`: its greeting.
    pub(crate) fn new(
        config: &NodeConfig,
        identity: &Identity,
        directory: Option<&Path>,
        own: Greeting,
        events: Events,
        compensate: Compensate<S>,
        options: StartOptions,
    ) -> State<S> {
        let StartOptions { scrub_interval, accepted_secret, shard_threads } = options;
        let cores = || std::thread::available_parallelism().map_or(1, usize::from);
        State {
            me: own.me.id,
            is_alone: config.peers.is_none(),
            shard_threads: ShardThreads::new(shard_threads.unwrap_or_else(cores), config.shards),
            clock: config.clock.clone(),
            inbox: Arc::new(Inbox::new(config.shards, config.inbox_depth)),
            published: PublishedState::new(config.clock.now().mono),
            requests: RequestState::new(config.shards, compensate),
            checkpoints: CheckpointState::new(directory, config.shards, scrub_interval),
            peers: PeerState::new(config, accepted_secret),
            membership: MembershipState::new(config, identity, own),
            health: Arc::new(HealthState::new(&config.data, identity)),
            admin: AdminState::default(),
            backups: BackupState::new(directory),
            events,
            counters: Counters::default(),
        }
    }

    /// The time on which the voters agree, or this node's wall time while it knows no better.
    pub(crate) fn time(&self) -> ScheduleTime {
        let now = self.clock.now();
        self.health.observed.lock().agreement.time(now).unwrap_or(now.wall)
    }

    pub(crate) fn clock_ahead(&self) -> i64 {
        let now = self.clock.now();
        self.health.observed.lock().agreement.clock_ahead(now)
    }
}
