//! Starts and stops the servers under test.

use std::net::SocketAddr;
use std::path::Path;

use auth::rate_limits::Rates;
use auth::{AuthSettings, OpenMode, Provider, Rules};
use base::Millis;
use cluster::{Clock, Data, NodeConfig, Room};
use config::files::Files;
use config::settings::{
    ArtifactSettings, BackupSettings, DashboardMode, DashboardSettings, Dialect, GrpcSettings, HttpSettings, Limits,
    Names, Release, Settings, WebhookSettings,
};
use harness::PATIENCE;
use queue::policy::LeaseBounds;
use queue::{Backoff, BackoffPolicy, Policy};
use server::{Exit, Server};

use crate::client::Client;
use crate::faults;

/// A time limit of the server that only a fault reaches.
pub(crate) const LONG: Millis = Millis(60_000);

/// A running server.
pub(crate) struct Running {
    server: Server,
}

impl Running {
    /// Starts a server and waits until it accepts writes.
    pub(crate) async fn start(settings: Settings) -> Running {
        let running = Running::starting(settings);
        running.server.node().ready().await;
        running
    }

    /// Starts a server without waiting until it is ready.
    pub(crate) fn starting(settings: Settings) -> Running {
        faults::watch();
        Running { server: Server::start(settings).expect("it starts") }
    }

    /// Starts a server in memory that requires no tokens.
    pub(crate) async fn open() -> Running {
        Running::start(settings()).await
    }

    /// The address of the server.
    pub(crate) fn addr(&self) -> SocketAddr {
        self.server.addr()
    }

    /// The node of the server.
    pub(crate) fn node(&self) -> &cluster::Handle<queue::QueueMachine> {
        self.server.node()
    }

    /// The addresses that serve only gRPC.
    pub(crate) fn grpc_addrs(&self) -> &[SocketAddr] {
        self.server.grpc_addrs()
    }

    /// Applies the settings that can change while the server runs.
    pub(crate) fn follow(&self, settings: &Settings) {
        self.server.follow()(settings);
    }

    /// A client without a token.
    pub(crate) fn client(&self) -> Client {
        Client::of(self.server.addr())
    }

    /// A client with this token.
    pub(crate) fn with_token(&self, token: &str) -> Client {
        self.client().header("Authorization", &format!("Bearer {token}"))
    }

    /// Waits until the server has stopped by itself.
    pub(crate) async fn failed(mut self) -> Exit {
        let failed = tokio::time::timeout(PATIENCE, self.server.failed()).await;
        failed.expect("it stops")
    }

    /// Stops the server and checks that it stopped without an error.
    pub(crate) async fn stop(self) {
        self.stopped().await.expect("it stops");
        faults::assert_none();
    }

    /// Stops the server and returns the result.
    pub(crate) async fn stopped(self) -> Result<(), Exit> {
        self.server.stop().await
    }
}

/// Settings of a server in memory without tokens, with short leases and a backoff of 100 ms.
pub(crate) fn settings() -> Settings {
    Settings {
        node: NodeConfig {
            segment_bytes: 1 << 20,
            checkpoint_interval: Millis(200),
            checkpoint_log_bytes: 1 << 20,
            url: "http://127.0.0.1:0".into(),
            trailing_log_bytes: 64 << 20,
            leader_wait: LONG,
            propose_timeout: LONG,
            // Disable the check for free disk space, so that the tests do not depend on this machine's disk.
            disk_low: Room::Bytes(0),
            disk_critical: Room::Bytes(0),
            ..NodeConfig::new("n1", Data::Memory)
        },
        policy: Policy {
            lease: LeaseBounds { min: Millis(50), ..Policy::default().lease },
            backoff: Backoff { policy: BackoffPolicy::Fixed, base: Millis(100), max: Millis::from_secs(900) },
            ..Policy::default()
        },
        spreads_queues: false,
        http: HttpSettings {
            addr: "127.0.0.1:0".parse().expect("an address"),
            client_addr: None,
            header_timeout: LONG,
            body_timeout: LONG,
            idle_timeout: Millis(120_000),
            header_bytes_max: 32 << 10,
            connections_max: 10_000,
            threads: 2,
            dialect: Dialect::Native,
            trusts_role_header: false,
        },
        shard_threads: Some(2),
        scrub_interval: Millis::from_secs(6 * 3600),
        accepted_secret: None,
        join_timeout: None,
        auth: AuthSettings { open: Some(OpenMode { names: Vec::new() }), ..AuthSettings::default() },
        limits: Limits {
            names: Names::Plain,
            body_bytes_max: 64 << 10,
            payload_bytes_max: 4 << 10,
            result_bytes_max: 4 << 10,
            result_reserve_bytes: 1 << 20,
            batch_create_max: 100,
            batch_results_max: 100,
            batch_claim_max: 100,
            delay_max: Millis::from_secs(3650 * 86_400),
            waiters_max: 10_000,
            waiters_per_tenant_max: 2_000,
            live_tasks_max: 0,
            pending_body_bytes_max: 1 << 30,
            // All tests share this process.
            memory_budget: None,
            memory_budget_is_default: false,
            bulk_rate_max: 500,
            payload_cache_bytes: 64 << 20,
            event_streams_max: 1_000,
            events_max: 100_000,
            events_kept_for: Millis(3_600_000),
        },
        rates: Rates::default(),
        artifacts: ArtifactSettings::default(),
        webhooks: WebhookSettings::default(),
        tracing: None,
        leader_lease: Millis(400),
        backup: BackupSettings { directory: None, interval: Millis(60_000), keep: 1 },
        follower_redirects: false,
        grpc: GrpcSettings {
            on_http_port: true,
            addrs: Vec::new(),
            receive_bytes_max: 4 << 20,
            reply_bytes_max: 4032 << 10,
            batch_max: 256,
            ready_per_stream_max: 10_000,
            events_in_work_max: 1024,
            streams_max: 10_000,
            stream_window: 1 << 20,
            connection_window: 8 << 20,
            ping_interval: Millis(30_000),
            drain_grace: Millis(300),
            release: Release::Unsent,
        },
        drain_delay: Millis(0),
        drain_timeout: Millis(5_000),
        metrics_enabled: true,
        read_only: false,
        files: Files::default(),
        metrics_commands_max: 1_000,
        metrics_by_tenant: false,
        shown: Vec::new(),
        raft: true,
        dashboard: DashboardSettings {
            mode: DashboardMode::Full,
            trusted_proxies: Vec::new(),
            streams_max: 100,
            sso: None,
        },
    }
}

/// Settings of a server whose clock only the test advances, and that clock.
pub(crate) fn settings_with_clock() -> (Settings, Clock) {
    let (mut settings, clock) = (settings(), Clock::manual());
    settings.node.clock = clock.clone();
    (settings, clock)
}

/// Settings of a server with its data on disk.
pub(crate) fn settings_in(directory: &Path) -> Settings {
    let mut settings = settings();
    settings.node.data = Data::Directory(directory.to_owned());
    settings
}

/// Settings of a server with these token providers.
pub(crate) fn settings_with_tokens(producer: Option<&str>, worker: Option<&str>) -> Settings {
    let provider = |config| self::provider("static", config);
    let auth =
        AuthSettings { producer: producer.map(provider), worker: worker.map(provider), ..AuthSettings::default() };
    Settings { auth, ..settings() }
}

/// An authentication provider with this configuration.
pub(crate) fn provider(kind: &str, config: &str) -> Provider {
    Provider::from_config(kind, config, &Rules::default()).expect("it is a configuration")
}
