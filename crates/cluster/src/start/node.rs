//! A node: how it starts, finds its cluster, and stops.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use base::ShardId;
use base::machine::StateMachine;
use replica::Member;
use replica::forming::{ClusterId, Plan, Proposal};
use storage::StorageError;
use storage::disk::{MemoryDisk, RealDisk};
use storage::identity::DataDir;
use tokio::sync::oneshot;

use crate::config::{Data, Durability, Hooks, NodeConfig, PeerConfig, StartOptions};
use crate::driver::hooks::{LoopHooks, SharedObserver};
use crate::driver::inbox::Control;
use crate::driver::{Driver, RestartState, Start};
use crate::errors::{NodeError, StartError};
use crate::events::{Draft, Emitter, Events, Level, file as event_file};
use crate::handle::Handle;
use crate::health::alarms::AlarmKind;
use crate::health::disk::SpaceLimits;
use crate::health::monitor::{AlarmMonitor, watch_members};
use crate::http::view::About;
use crate::membership::discovery::Joined;
use crate::membership::forming::{find_cluster, own_greeting};
use crate::peer::PeerThread;
use crate::peer::request_handler;
use crate::start::identity::{accept, accepted, discard_data, identify, join, leave, random_incarnation};
use crate::start::incomplete_log::{prepare_succession, succeed};
use crate::state::State;
use crate::status::{NodeStatus, Stage};

/// A running node.
pub struct Node<S: StateMachine> {
    handle: Handle<S>,
    ended: oneshot::Receiver<Result<(), NodeError>>,
}

impl<S: StateMachine> Node<S> {
    /// Locks the data directory, checks it against the configuration, and starts the node's threads. The node loads its
    /// data in the background: see [`Handle::status`].
    ///
    /// # Errors
    /// The directory cannot be used or does not fit the configuration.
    pub fn start(config: NodeConfig, hooks: Hooks<S>) -> Result<Node<S>, StartError> {
        Node::start_with(config, hooks, StartOptions::default())
    }

    /// Like [`Node::start`], with further settings.
    ///
    /// # Errors
    /// The directory cannot be used or does not fit the configuration.
    pub fn start_with(mut config: NodeConfig, hooks: Hooks<S>, options: StartOptions) -> Result<Node<S>, StartError> {
        let clock = config.clock.clone();
        let directory = match &config.data {
            Data::Memory => None,
            Data::Directory(path) => Some(Arc::new(DataDir::open(path).map_err(StartError::Storage)?)),
        };
        if let Some(directory) = &directory
            && let Some(how) = directory.retired().map_err(StartError::Storage)?
        {
            return Err(StartError::Retired { directory: directory.path().display().to_string(), how });
        }
        let mut identity = identify(directory.as_deref(), &config, clock.now().wall)?;
        if !base::is_node_name(&identity.node) {
            return Err(StartError::Settings(format!(
                "{:?} is not a valid node name; use 1 to 63 of A-Z, a-z, 0-9, . _ and -, but not . or ..",
                identity.node
            )));
        }
        let mut founding = accepted(directory.as_deref()).map_err(StartError::Storage)?;
        let mut incomplete = None;
        if let (Some(directory), Some(peers)) = (&directory, &mut config.peers) {
            incomplete = prepare_succession::<S>(directory, &mut identity, peers).map_err(StartError::Storage)?;
            founding.take_if(|_| incomplete.is_some());
        }
        let succeeds = incomplete.is_some();
        let me = Member {
            id: identity.incarnation.0,
            name: identity.node.clone(),
            peer: config.peers.as_ref().map(|peers| peers.advertise.clone()).unwrap_or_default(),
            url: config.url.clone(),
        };
        if identity.cluster == 0
            && let Some(way_back) = founding.take_if(|known| known.is_way_back())
        {
            // The process may have stopped while the node left its cluster.
            discard_data(directory.as_deref(), identity.shards).map_err(StartError::Storage)?;
            if let Some(peers) = &mut config.peers {
                peers.plan = Plan::Join;
                peers.addresses.extend(way_back.founders.into_iter().map(|member| member.peer));
            }
        }
        let plan = config.peers.as_ref().map(|peers| &peers.plan);
        let others = founding.iter().flat_map(|founding| &founding.founders).filter(|founder| founder.id != me.id);
        let others: Vec<String> = others.map(|founder| founder.name.clone()).collect();
        if identity.cluster == 0 && plan.is_none_or(|plan| plan.is_only(&me.name)) {
            // Another founder may have received the proposal, and then the cluster exists.
            if let (Some(directory), false) = (&directory, others.is_empty()) {
                return Err(StartError::Accepted { directory: directory.path().display().to_string(), others });
            }
            let label = config.peers.as_ref().map_or("", |peers| &peers.label);
            let alone = Proposal::alone(label, me.clone(), config.shards, random_incarnation());
            accept(directory.as_deref(), &alone).map_err(StartError::Storage)?;
            identity =
                join(directory.as_deref(), &identity, alone.cluster, alone.incarnation).map_err(StartError::Storage)?;
            founding = Some(alone);
        }
        let Hooks { prepare, observe, undelivered } = hooks;
        let listener = config.peers.as_ref().map(|peers| listen(peers.listen)).transpose()?;
        let listens = listener.as_ref().and_then(|listener| listener.local_addr().ok());
        let boot = getrandom::u64().expect("the operating system has random numbers");
        let kept =
            directory.as_ref().map(|directory| event_file::open(directory.path(), config.events_max)).transpose();
        let (file, kept) = kept.map_err(StartError::Storage)?.unzip();
        let who = Emitter { node: me.name.clone(), id: me.id, boot };
        let events = Events::new(who, kept.unwrap_or_default(), config.events_max);
        let keeper =
            file.map(|file| event_file::start(file, events.to_file())).transpose().map_err(StartError::Thread)?;
        let mut greeting = own_greeting(config.peers.as_ref().unwrap_or(&PeerConfig::alone()), me, identity.shards);
        if let (Some(host), Some(listens)) = (greeting.me.peer.strip_suffix(":0"), listens) {
            greeting.me.peer = format!("{host}:{}", listens.port());
        }
        greeting.accepted = founding.clone().filter(|founding| !founding.is_way_back());
        greeting.cluster = (identity.cluster != 0).then_some(ClusterId(identity.cluster));
        let folder = directory.as_deref().map(DataDir::path);
        let state = Arc::new(State::new(&config, &identity, folder, greeting, events, undelivered, options));
        state.health.alarms.set(AlarmKind::LogIncomplete, incomplete, clock.monotonic(), &state.events);
        let peers = match (listener, &config.peers) {
            (Some(listener), Some(peers)) => {
                let answer = |state, what, body| Box::pin(request_handler::answer(state, what, body)) as _;
                let started = PeerThread::start(&state, listener, answer, watch_members(state.clone()));
                Some(started.map_err(|cause| StartError::Listen(peers.listen, cause))?)
            }
            _ => None,
        };
        let about = About {
            boot,
            started_at: clock.now().wall,
            listens,
            paths: state.health.paths.clone(),
            is_single: config.is_single,
            is_buffered: config.durability != Durability::Fsync,
        };
        let handle = Handle::new(state.clone(), identity.clone(), &config, about);
        let (end, ended) = oneshot::channel();
        let hooks = LoopHooks { prepare, observe: SharedObserver::new(observe) };
        let run = move || {
            let limits = SpaceLimits { low: config.disk_low, critical: config.disk_critical };
            // Without this thread, the disk is not monitored; everything else works.
            let watch = AlarmMonitor::start(state.clone(), directory.as_deref().map(DataDir::path), limits);
            let start = Start { config, state: state.clone(), hooks, identity, founding, fresh: false, succeeds };
            let mut outcome = run_node(&directory, start);
            if let Err(NodeError::Storage(failure)) = &outcome {
                let mut failed = Draft::new(Level::Error, "storage.failed", failure.to_string());
                if let StorageError::Failed { doing, cause, .. } = failure {
                    let errno = cause.raw_os_error().unwrap_or_default();
                    failed = failed.with("op", *doing).with("errno", u64::from(errno.unsigned_abs()));
                }
                state.events.emit(failed);
            }
            if let (Some(directory), Some(retired)) = (&directory, *state.membership.retired.borrow()) {
                let marked = directory.retire(retired.word()).map_err(NodeError::Storage);
                outcome = outcome.and(marked);
            }
            if let Some(peers) = peers {
                peers.stop();
            }
            drop(watch);
            state.events.close();
            // A panic has been logged where it happened.
            let _ = keeper.map(std::thread::JoinHandle::join);
            // Releases the lock last: another process may start only after everything is closed.
            drop(directory);
            // An error means that the `Node` was dropped.
            let _ = end.send(outcome);
        };
        std::thread::Builder::new().name("codeq-loop".into()).spawn(run).map_err(StartError::Thread)?;
        Ok(Node { handle, ended })
    }

    /// The handle through which the program uses the node.
    pub fn handle(&self) -> &Handle<S> {
        &self.handle
    }

    /// Waits until the node has stopped, on request or because of a failure.
    ///
    /// # Errors
    /// The failure.
    pub async fn ended(&mut self) -> Result<(), NodeError> {
        (&mut self.ended).await.unwrap_or(Err(NodeError::Panicked))
    }

    /// Stops the node and waits for the end: the node transfers its leaderships, finishes accepted requests and writes
    /// a last checkpoint. It remains a member. If it is the leader and no other voter can take over, this takes about a
    /// second longer.
    ///
    /// # Errors
    /// A failure before the end.
    pub async fn shut_down(mut self) -> Result<(), NodeError> {
        self.handle.stop();
        self.ended().await
    }
}

/// Runs a node as a member of its cluster. A node without a cluster first joins or founds one.
fn run_node<S: StateMachine>(directory: &Option<Arc<DataDir>>, mut start: Start<S>) -> Result<(), NodeError> {
    start.state.inbox.own();
    start.state.clock.wake_on_advance();
    loop {
        if start.identity.cluster == 0 && !meet_cluster(directory, &mut start)? {
            return Ok(());
        }
        start.state.set_cluster(&start.identity);
        let ended = match directory {
            None => Driver::run::<MemoryDisk>(Default::default(), None, start),
            Some(directory) => {
                let disk = directory.log_disk().map_err(NodeError::Storage)?;
                Driver::run([disk, RealDisk::new(directory.path())], Some(directory.path()), start)
            }
        };
        match ended? {
            Some(restart) => start = give_up_cluster(directory.as_deref(), restart).map_err(NodeError::Storage)?,
            None => return Ok(()),
        }
    }
}

/// Waits until the node belongs to a cluster. Returns false if the node must stop first.
fn meet_cluster<S: StateMachine>(directory: &Option<Arc<DataDir>>, start: &mut Start<S>) -> Result<bool, NodeError> {
    if start.state.is_alone {
        return Ok(true);
    }
    let keeper = directory.clone();
    let keep = Box::new(move |proposal: &Proposal| accept(keeper.as_deref(), proposal));
    let addresses = start.config.peers.iter().flat_map(|peers| peers.addresses.iter().cloned()).collect();
    let mut formed = find_cluster(&start.state, addresses, keep);
    let Some(joined) = wait_for_cluster(&start.state, &mut formed)? else { return Ok(false) };
    let (cluster, incarnation) = match &joined {
        Joined::Founded(proposal) => (proposal.cluster, proposal.incarnation),
        Joined::Admitted(cluster) => (cluster.id, cluster.incarnation),
    };
    if let Some(directory) = directory.as_deref().filter(|_| start.succeeds) {
        start.state.events.emit(succeed(directory, start.state.clock.wall()).map_err(NodeError::Storage)?);
    }
    start.identity = join(directory.as_deref(), &start.identity, cluster, incarnation).map_err(NodeError::Storage)?;
    match joined {
        Joined::Founded(proposal) => {
            let voters: Vec<String> = proposal.founders.iter().map(|founder| founder.name.clone()).collect();
            let text = format!("cluster {cluster} formed with voters {}", voters.join(", "));
            let formed = Draft::new(Level::Info, "raft.bootstrap.done", text);
            start.state.events.emit(formed.with("voters", voters).with("by", proposal.first.as_str()));
            start.founding = Some(proposal);
            start.fresh = true;
        }
        Joined::Admitted(_) => {
            let admitted = Draft::new(Level::Info, "raft.joined", format!("admitted to cluster {cluster}"));
            start.state.events.emit(admitted);
        }
    }
    Ok(true)
}

/// Makes a node leave a cluster that has stored nothing, so that it asks to join another one.
fn give_up_cluster<S: StateMachine>(
    directory: Option<&DataDir>,
    RestartState { mut start, recall }: RestartState<S>,
) -> Result<Start<S>, StorageError> {
    let way_back = recall.way_back(&start.identity.node, start.identity.shards);
    start.identity = leave(directory, &start.identity, &way_back)?;
    let text = format!(
        "{} reports that this node is a member of cluster {}; this node has stored no data yet and joins that cluster \
         again",
        recall.by, recall.cluster
    );
    start.state.events.emit(Draft::new(Level::Warn, "raft.recalled", text).with("by", &*recall.by));
    start.state.set_cluster(&start.identity);
    let now = start.state.clock.monotonic();
    (0..start.identity.shards).for_each(|shard| start.state.requests.routes.set(ShardId(shard), 0, now));
    start.state.published.status.send_modify(|status| {
        *status = NodeStatus::new(Stage::Unjoined("waiting to be admitted".into()), status.at);
    });
    if let Some(config) = &mut start.config.peers {
        config.plan = Plan::Join;
        config.bootstrap = false;
        config.addresses.extend(way_back.founders.into_iter().map(|member| member.peer));
        start.state.membership.leave_cluster(own_greeting(
            config,
            start.state.membership.greeting().me,
            start.identity.shards,
        ));
    }
    Ok(start)
}

/// Waits for the founding or admission. `None`: the node must stop first.
fn wait_for_cluster<S: StateMachine>(
    state: &State<S>,
    formed: &mut oneshot::Receiver<Result<Joined, StorageError>>,
) -> Result<Option<Joined>, NodeError> {
    loop {
        match formed.try_recv() {
            Ok(formed) => return formed.map(Some).map_err(NodeError::Storage),
            Err(oneshot::error::TryRecvError::Closed) => return Err(NodeError::Panicked),
            Err(oneshot::error::TryRecvError::Empty) => {}
        }
        while let Some(control) = state.inbox.pop_control() {
            if let Control::Stop = control {
                state.published.status.send_modify(|status| status.stage = Stage::Stopped);
                return Ok(None);
            }
        }
        // Messages and requests stay in the inbox until the loop starts, so `Inbox::sleep` would return at once.
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn listen(addr: SocketAddr) -> Result<TcpListener, StartError> {
    TcpListener::bind(addr).map_err(|cause| StartError::Listen(addr, cause))
}
