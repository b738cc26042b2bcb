//! Starts the parts of a server in order, and stops them.

use std::net::SocketAddr;
use std::sync::Arc;

use api::ApiResult;
use auth::Authenticator;
use auth::rate_limits::RateLimits;
use background::{Background, Signals};
use base::Millis;
use cluster::{Data, DiskDefaults, Handle, Hooks, LocalSocket, Node, NodeError, Reply};
use config::reload::Reload;
use config::settings::Settings;
use grpc_api::GrpcApi;
use http_api::HttpApi;
use observe::Observer;
use observe::activity::recent::RecentActivity;
use observe::charts::Charts;
use observe::feed::Feed;
use observe::live::Live;
use observe::live::policy::PolicyWatch;
use observe::metrics::Metrics;
use observe::traces::Traces;
use queue::QueueMachine;
use queue::admission::Footprint;
use service::claim::give_back;
use service::room::Rooms;
use service::shards::{Knowledge, Shards};
use service::shared_state::SharedState;
use service::webhooks::Webhooks;
use tokio::sync::Semaphore;
use transport::{Listener, Threads};

use crate::descriptors::fit_connections;
use crate::exit::Exit;
use crate::handlers::{Handlers, Protocols, transport_options};
use crate::unjoined;

/// The tasks that wait for the next save may take 1/`SAVE_PART` of the memory budget.
const SAVE_PART: u64 = 32;

/// Tasks that could be only on disk may take 1/`RESIDENT_PART` of the memory budget, up to the maximum in bytes.
const RESIDENT_PART: u64 = 32;
const RESIDENT_BYTES_MAX: u64 = 64 << 20;

/// A running server.
pub struct Server {
    node: Node<QueueMachine>,
    shared: Arc<SharedState>,
    traces: Arc<Traces>,
    reload: Arc<Reload>,
    /// The threads that serve connections.
    threads: Threads,
    background: Background,
    /// Dropping it removes the socket from the data directory.
    socket: Option<LocalSocket>,
    addresses: Addresses,
}

/// Where a server listens.
struct Addresses {
    http: SocketAddr,
    /// The ports that serve only gRPC.
    grpc: Vec<SocketAddr>,
}

impl Server {
    /// Opens the ports and starts the node. Until the node has loaded its data, requests fail with 503.
    ///
    /// # Errors
    /// A port or the data directory is not available.
    pub fn start(mut settings: Settings) -> Result<Server, Exit> {
        let mut listener = Listener::default();
        let addresses = bind_ports(&mut listener, &settings)?;
        if let Some(host) = settings.node.url.strip_suffix(":0") {
            settings.node.url = format!("{host}:{}", addresses.http.port());
        }
        fit_connections(&mut settings, system::descriptor_limit());
        if let Some(budget) = settings.limits.memory_budget {
            cluster::limit_page_caches(config::page_cache_bytes(budget, settings.node.shards.into()));
            cluster::limit_filters(config::filter_bytes(budget, settings.node.shards.into()));
        }
        let settings = Arc::new(settings);

        // The node, and what follows its state machine.
        let signals = Arc::new(Signals::default());
        let feed = Arc::new(Feed::new(settings.limits.events_max, settings.limits.events_kept_for));
        let webhooks = Arc::new(Webhooks::new(settings.webhooks.clone()));
        let (traces, spans) = Traces::new(settings.tracing.as_ref());
        let traces = Arc::new(traces);
        let recent = Arc::new(RecentActivity::default());
        let metrics = Arc::new(Metrics::new(settings.metrics_commands_max, settings.metrics_by_tenant));
        let mut observers: Vec<Arc<dyn Observer>> =
            vec![signals.clone(), feed.clone(), traces.clone(), recent.clone(), metrics.clone()];
        let knowledge = Knowledge { epochs: Arc::default(), spread: Arc::default() };
        if settings.node.shards > 1 {
            observers.push(knowledge.spread.clone());
        }
        let hooks = hooks(&settings, knowledge.clone(), observers);
        let mut options = cluster::StartOptions::default();
        options.scrub_interval = settings.scrub_interval;
        options.shard_threads = settings.shard_threads;
        options.accepted_secret.clone_from(&settings.accepted_secret);
        let node = Node::start_with(settings.node.clone(), hooks, options).map_err(Exit::Start)?;
        let handle = node.handle().clone();

        // What the services, the duties and both APIs share.
        let (charts, recorder, chart_writer) = Charts::new(settings.node.data.clone(), settings.node.clock.clone());
        let policy = PolicyWatch::new(settings.policy, metrics.clone());
        let (live, sampler) = Live::new(handle.clone(), recent, recorder, policy);
        let shared = Arc::new(SharedState {
            shards: Shards::new(handle.clone(), &settings.node, knowledge),
            settings: settings.clone(),
            webhooks,
            waiting: Arc::default(),
            rooms: Arc::new(Rooms::new(settings.limits.pending_body_bytes_max)),
            batch_queues: Arc::default(),
            workers: Arc::default(),
            live: Arc::new(live),
            charts: Arc::new(charts),
            feed,
            wake_bulk: Arc::default(),
            lifecycle: Arc::default(),
        });
        let workers = shared.workers.clone();
        handle.report_with(move || workers.notes());
        let workers = shared.workers.clone();
        handle.on_notes(move |notes| workers.drains.adopt(notes));
        let auth = Arc::new(Authenticator::new(settings.auth.clone()));
        let rate_limits = Arc::new(RateLimits::new(settings.rates));
        let reload = Arc::new(Reload::new(settings.files.clone()));

        let connections = listener.connections();
        let background = Background::start(background::Dependencies {
            shared: &shared,
            signals: &signals,
            metrics: &metrics,
            rate_limits: &rate_limits,
            reload: &reload,
            sampler,
            chart_writer,
            spans,
            shed: Box::new(move |bytes_max| connections.shed(bytes_max)),
        })
        .map_err(Exit::no_thread)?;

        // The APIs, and the threads that serve them.
        let grpc_streams = Arc::new(Semaphore::new(settings.grpc.streams_max));
        let grpc = Arc::new(GrpcApi::new(grpc_api::Dependencies {
            state: shared.clone(),
            auth: auth.clone(),
            rate_limits: rate_limits.clone(),
            traces: traces.clone(),
            streams: grpc_streams.clone(),
        }));
        let http = HttpApi::new(http_api::Dependencies {
            shared: shared.clone(),
            auth,
            rate_limits,
            metrics,
            traces: traces.clone(),
            reload: reload.clone(),
            grpc_streams,
            connections: listener.connections(),
        });
        let socket = bind_socket(&mut listener, &settings.node.data);
        let handlers = move || Handlers::new(&handle, &http, &grpc);
        let threads = listener.start(transport_options(&settings), handlers).map_err(Exit::no_thread)?;
        Ok(Server { node, shared, traces, reload, threads, background, socket, addresses })
    }

    /// The listen address.
    pub fn addr(&self) -> SocketAddr {
        self.addresses.http
    }

    /// The addresses that serve only gRPC, in the order of the settings.
    pub fn grpc_addrs(&self) -> &[SocketAddr] {
        &self.addresses.grpc
    }

    /// Reloads files.
    pub fn reload(&self) -> &Arc<Reload> {
        &self.reload
    }

    /// Applies the settings that can change while the server runs: those of webhooks and subscriptions, and the share
    /// of recorded traces.
    pub fn follow(&self) -> impl Fn(&Settings) + Send + Sync + use<> {
        let (webhooks, traces) = (self.shared.webhooks.clone(), self.traces.clone());
        move |settings| {
            webhooks.set_settings(&settings.webhooks);
            if let Some(tracing) = &settings.tracing {
                traces.set_ratio(tracing.ratio);
            }
        }
    }

    /// Describes how a node that does not belong to a cluster yet will join or create one. `None` if it belongs to one.
    pub fn waits(&self) -> Option<String> {
        unjoined::describe(self.node(), &self.shared.settings, self.addr())
    }

    /// The cluster node.
    pub fn node(&self) -> &Handle<QueueMachine> {
        self.node.handle()
    }

    /// Advances the clock of a single node, for tests. Returns when the due delays and leases have ended, and the due
    /// schedules have run.
    ///
    /// # Errors
    /// The node does not accept writes.
    pub async fn advance(&self, by: Millis) -> ApiResult<()> {
        self.shared.settings.node.clock.advance(by);
        background::catch_up(&self.shared.shards).await
    }

    /// Waits until the node stops unexpectedly.
    pub async fn failed(&mut self) -> Exit {
        match self.node.ended().await {
            Ok(()) => Exit::Node(NodeError::Panicked),
            Err(error) => Exit::Node(error),
        }
    }

    /// Gives load balancers time to remove this node before it stops: `/readyz` fails, but requests are still served
    /// until this returns. It returns immediately if the cluster has no other member, or if the node is not ready.
    pub async fn leave_rotation(&self) {
        let node = self.node.handle();
        if node.is_ready() && node.members().iter().count() > 1 {
            self.shared.lifecycle.leave();
            tokio::time::sleep(self.shared.settings.drain_delay.to_std()).await;
        }
    }

    /// Stops the server: refuses waiting requests, completes the requests in progress, and writes a final checkpoint.
    /// Requires a tokio runtime with timers.
    ///
    /// # Errors
    /// The node failed before or during the stop.
    pub async fn stop(self) -> Result<(), Exit> {
        let Server { mut node, shared, threads, mut background, socket, .. } = self;
        shared.lifecycle.drain();
        background.stop_leading();
        node.handle().drain();
        drop(socket);
        // Requests need the node and the remaining duties until they have finished.
        threads.stop(shared.settings.drain_timeout.to_std()).await;
        drop(background);
        node.handle().stop();
        node.ended().await.map_err(Exit::Node)
    }
}

fn bind_ports(listener: &mut Listener<Protocols>, settings: &Settings) -> Result<Addresses, Exit> {
    let mut bind = |addr, protocols| listener.bind(addr, protocols).map_err(|cause| Exit::Bind(addr, cause));
    let protocols = if settings.grpc.on_http_port { Protocols::Both } else { Protocols::Http };
    let http = bind(settings.http.addr, protocols)?;
    if let Some(addr) = settings.http.client_addr {
        bind(addr, protocols)?;
    }
    let grpc = settings.grpc.addrs.iter().map(|addr| bind(*addr, Protocols::Grpc)).collect::<Result<_, _>>()?;
    Ok(Addresses { http, grpc })
}

/// Creates the socket in the data directory, which the node must have locked.
fn bind_socket(listener: &mut Listener<Protocols>, data: &Data) -> Option<LocalSocket> {
    let Data::Directory(directory) = data else { return None };
    let bound = LocalSocket::bind(directory).and_then(|socket| {
        listener.add_socket(socket.listener()?, Protocols::Http);
        Ok(socket)
    });
    let text = "cannot create the socket in the data directory; commands on this machine must use HTTP";
    bound.inspect_err(|error| tracing::warn!(event = "http.no_socket", %error, "{text}")).ok()
}

/// Returns what the node calls on the thread of the shards.
fn hooks(settings: &Settings, knowledge: Knowledge, observers: Vec<Arc<dyn Observer>>) -> Hooks<QueueMachine> {
    let Settings { policy, limits, .. } = *settings;
    let payload_bytes = (limits.payload_cache_bytes / usize::from(settings.node.shards)) as u64;
    let resident_bytes = match settings.node.data {
        Data::Memory => u64::MAX,
        Data::Directory(_) => {
            let of_node = (limits.memory_budget.unwrap_or(u64::MAX) / RESIDENT_PART).min(RESIDENT_BYTES_MAX);
            of_node / u64::from(settings.node.shards)
        }
    };
    let save_max = Footprint {
        memory: limits.memory_budget.map_or(u64::MAX, |budget| budget / SAVE_PART / u64::from(settings.node.shards)),
        disk: DiskDefaults::of(&settings.node.data, settings.node.shards).save_bytes,
    };
    let shard_count = settings.node.shards;
    Hooks {
        prepare: Box::new(move |machine: &mut QueueMachine| {
            machine.set_own_policy(policy);
            machine.set_shard_count(shard_count);
            machine.limit_live_tasks(limits.live_tasks_max);
            machine.limit_result_reserve(limits.result_reserve_bytes);
            machine.limit_payload_memory(payload_bytes);
            machine.limit_resident(resident_bytes);
            machine.limit_saves(save_max);
            knowledge.load(machine);
        }),
        observe: Box::new(move |signals| observers.iter().for_each(|observer| observer.observe(signals))),
        undelivered: Box::new(|reply| match reply {
            Reply::Applied { position, outcomes } => give_back(position, &outcomes),
            _ => Vec::new(),
        }),
    }
}
