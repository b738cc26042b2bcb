//! The validated settings of a server.

pub(crate) mod sso;
pub(crate) mod targets;
pub(crate) mod traces;
pub(crate) mod webhooks;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use auth::AuthSettings;
use auth::rate_limits::Rates;
use base::Millis;
use cluster::NodeConfig;
use ipnet::IpNet;
use queue::Policy;

use crate::files::Files;
use crate::show::ShownSetting;

pub use crate::names::{Dialect, Names};
pub use sso::{ClientSecret, SsoSettings, SsoToken};
pub use targets::Targets;
pub use traces::{Collector, Pem, Protocol, TraceSettings};
pub use webhooks::{Proxy, Secrets, WebhookSettings, is_webhook, webhook_url};

/// All settings of a server.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Cluster node. Port 0 in its URL is replaced with the actual port of the listener.
    pub node: NodeConfig,
    /// Time between the starts of two passes of the scrub. 0 disables it.
    pub scrub_interval: Millis,
    /// Number of threads of each kind for the shards. `None`: the number of cores.
    pub shard_threads: Option<usize>,
    /// A cluster secret that other nodes may prove instead of this node's own.
    pub accepted_secret: Option<Arc<[u8]>>,
    /// Queue policy.
    pub policy: Policy,
    /// Whether this node spreads a queue over all shards when it receives its first task.
    pub spreads_queues: bool,
    /// HTTP listener.
    pub http: HttpSettings,
    /// Time after which a node that has not joined a cluster exits.
    pub join_timeout: Option<Millis>,
    /// Authentication.
    pub auth: AuthSettings,
    /// Limits of requests and memory.
    pub limits: Limits,
    /// Rate limits of each client.
    pub rates: Rates,
    /// Artifacts of results.
    pub artifacts: ArtifactSettings,
    /// Outgoing calls and subscriptions, at the start.
    pub webhooks: WebhookSettings,
    /// Tracing. `None`: off.
    pub tracing: Option<TraceSettings>,
    /// Whether to redirect writes to the leader instead of forwarding them.
    pub follower_redirects: bool,
    /// Time for which a leader is trusted after a quorum has answered it. Less than the election timeout.
    pub leader_lease: Millis,
    /// Files that are reloaded while the server runs.
    pub files: Files,
    /// Automatic backups.
    pub backup: BackupSettings,
    /// Time between the end of readiness and the stop, in which a member of a cluster still serves requests.
    pub drain_delay: Millis,
    /// gRPC services.
    pub grpc: GrpcSettings,
    /// Time limit for requests in progress after `drain_delay`.
    pub drain_timeout: Millis,
    /// Whether to serve `/metrics`.
    pub metrics_enabled: bool,
    /// Maximum number of values of the label `command`. Further queues are counted as `other`.
    pub metrics_commands_max: usize,
    /// Whether the metrics of queues have the label `tenant`.
    pub metrics_by_tenant: bool,
    /// Whether to refuse cluster operations.
    pub read_only: bool,
    /// All settings at the start with their origins, for display. Contains no secrets.
    pub shown: Vec<ShownSetting>,
    /// Whether clustering is enabled. Only used in the Raft status response.
    pub raft: bool,
    /// The web dashboard.
    pub dashboard: DashboardSettings,
}

/// Settings of the web dashboard.
#[derive(Clone, Debug)]
pub struct DashboardSettings {
    /// What it can do.
    pub mode: DashboardMode,
    /// Proxies whose `X-Forwarded-Prefix` and `X-Forwarded-Proto` count.
    pub trusted_proxies: Vec<IpNet>,
    /// Maximum number of open dashboards on this node.
    pub streams_max: usize,
    /// Single sign-on. `None`: off.
    pub sso: Option<SsoSettings>,
}

/// What the web dashboard can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DashboardMode {
    /// View and change.
    Full,
    /// View only.
    ReadOnly,
    /// Not served.
    Off,
}

/// Settings of the HTTP listener.
#[derive(Clone, Copy, Debug)]
pub struct HttpSettings {
    /// Listen address. Port 0 means any free port.
    pub addr: SocketAddr,
    /// Additional listen address.
    pub client_addr: Option<SocketAddr>,
    /// Time limit for the headers of a request, from its first byte.
    pub header_timeout: Millis,
    /// Time limit for the body of a request.
    pub body_timeout: Millis,
    /// Time after which an idle connection is closed.
    pub idle_timeout: Millis,
    /// Maximum total size of the headers, in bytes.
    pub header_bytes_max: usize,
    /// Maximum number of connections. At the limit, new connections wait.
    pub connections_max: usize,
    /// Number of threads, each with its own runtime.
    pub threads: usize,
    /// Conventions of the requests that choose none.
    pub dialect: Dialect,
    /// Whether the header `X-Role` can make a producer an administrator, as in codeQ's development mode.
    pub trusts_role_header: bool,
}

/// Settings of the gRPC services.
#[derive(Clone, Debug)]
pub struct GrpcSettings {
    /// Whether the HTTP ports serve gRPC too.
    pub on_http_port: bool,
    /// Listen addresses for gRPC alone.
    pub addrs: Vec<SocketAddr>,
    /// Size of a received message, in bytes.
    pub receive_bytes_max: usize,
    /// Size of a sent message, in bytes.
    pub reply_bytes_max: usize,
    /// Tasks in a message to a worker.
    pub batch_max: u16,
    /// Open requests for tasks of a stream.
    pub ready_per_stream_max: usize,
    /// Events of a stream in work. At the limit, the server reads no further ones.
    pub events_in_work_max: usize,
    /// Streams of this node.
    pub streams_max: usize,
    /// Bytes that a client may send on a stream before the server has read them.
    pub stream_window: u32,
    /// The same for all streams of a connection.
    pub connection_window: u32,
    /// Interval at which the server checks whether a client still answers.
    pub ping_interval: Millis,
    /// Time for which streams continue at a shutdown.
    pub drain_grace: Millis,
    /// Leases that end with the stream of their worker.
    pub release: Release,
}

/// The leases that the server releases when the stream of their worker ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Those of tasks that the worker has not received.
    Unsent,
    /// All.
    All,
    /// None.
    None,
}

/// Limits of requests and memory.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Queue names.
    pub names: Names,
    /// Size of a request body, in bytes.
    pub body_bytes_max: usize,
    /// Size of a payload, in bytes.
    pub payload_bytes_max: usize,
    /// Size of a result, in bytes.
    pub result_bytes_max: usize,
    /// Tasks in one batch creation.
    pub batch_create_max: usize,
    /// Results in one batch.
    pub batch_results_max: usize,
    /// Tasks in one batch claim.
    pub batch_claim_max: usize,
    /// Delay of a task.
    pub delay_max: Millis,
    /// Waiting requests (long polls) on this node. Claims and waits for results count apart.
    pub waiters_max: usize,
    /// Waiting requests of one tenant on this node.
    pub waiters_per_tenant_max: usize,
    /// The disk space that a task reserves for its result at most, in bytes.
    pub result_reserve_bytes: u64,
    /// Live tasks per shard. 0 means no limit.
    pub live_tasks_max: u64,
    /// Rate of a bulk operation, in tasks per second.
    pub bulk_rate_max: u64,
    /// Task event streams on this node.
    pub event_streams_max: usize,
    /// Task events per shard that are kept for the streams.
    pub events_max: usize,
    /// Time for which task events are kept.
    pub events_kept_for: Millis,
    /// Memory for the payloads of waiting tasks, in bytes. Divided evenly among the shards.
    pub payload_cache_bytes: usize,
    /// Total size of the large request bodies in progress, in bytes.
    pub pending_body_bytes_max: usize,
    /// Memory that the process may use, in bytes. `None`: the node does not measure it.
    pub memory_budget: Option<u64>,
    /// Whether the budget is the default, which follows the limits of the process while it runs.
    pub memory_budget_is_default: bool,
}

/// Settings of artifacts.
#[derive(Clone, Debug)]
pub struct ArtifactSettings {
    /// The directory for their contents. `None`: the log and the checkpoints contain them.
    pub directory: Option<PathBuf>,
    /// Maximum number in a result.
    pub count_max: usize,
    /// Maximum size of each in bytes.
    pub bytes_max: usize,
}

impl Default for ArtifactSettings {
    fn default() -> ArtifactSettings {
        ArtifactSettings { directory: None, count_max: 20, bytes_max: 1 << 20 }
    }
}

/// Settings of automatic backups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupSettings {
    /// Directory for the backups. `None` disables automatic backups.
    pub directory: Option<PathBuf>,
    /// Time between backups.
    pub interval: Millis,
    /// Number of backups to keep. Older ones are deleted.
    pub keep: usize,
}
