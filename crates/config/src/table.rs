//! The table of settings. Flags, help texts, environment variables, file keys, `codeq config show` and
//! `codeq config template` are derived from it.
//!
//! To add a setting, add a row here and a line in `build.rs` that uses its value. A test fails if either is missing. If
//! codeQ has a name for the setting, also add a row in `codeq.rs`.

use base::limits::{ENTRY_OPERATIONS_MAX, SHARDS_MAX};
use cluster::Room;
use cluster::forming::FOUNDERS_MAX;
use queue::policy::ATTEMPTS_MAX;

use crate::kinds::{Choices, DAY, GIB, HOUR, KIB, Kind, MIB, MINUTE, NODE_ID, Rule, SECOND, TIB, networks, size};
use crate::settings::sso;
use crate::settings::targets::Targets;
use crate::settings::traces::{Endpoint, PAIRS, pairs};
use crate::settings::webhooks::Proxy;
use auth::{is_tenant, key_set_url};

/// A setting.
#[derive(Debug)]
pub struct Setting {
    /// Name in files and messages. Never `port`, `port.*` or `service.*`, because Kubernetes sets environment variables
    /// with these names.
    pub name: &'static str,
    /// Flag without the dashes, if it cannot be derived from the name.
    pub flag: Option<&'static str>,
    /// Type, with the allowed values.
    pub kind: Kind,
    /// Default value.
    pub default: Default,
    /// Where it applies, and when it can change.
    pub scope: Scope,
    /// Description: a noun phrase or an imperative, without a period at the end.
    pub meaning: &'static str,
}

impl Setting {
    /// Returns what separates the items, if the value is a list in one text. A file can also have an array of them.
    pub(crate) fn separator(&self) -> Option<&'static str> {
        match self.name {
            "http.trustedProxies"
            | "log.level"
            | "tracing.otlpHeaders"
            | "tracing.resourceAttributes"
            | "webhook.targets" => Some(","),
            "sso.parameters" => Some("&"),
            "sso.scopes" => Some(" "),
            "webhook.previousSecrets" | "webhook.tenantKeys" | "webhook.tenantSecrets" => Some("\n"),
            _ => None,
        }
    }
}

/// The default of a setting.
#[derive(Clone, Copy, Debug)]
pub enum Default {
    /// A constant.
    Is(&'static str),
    /// No value.
    Absent,
    /// Derived from other settings or the environment; described in words.
    Computed(&'static str),
}

/// Where a setting applies, and when it can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Applies to this process. Changes take effect at a restart.
    Node,
    /// Applies to this process. Changes in the configuration file take effect at a reload.
    Live,
    /// Applies to all replicas. The leader writes its value to the log, and every replica uses the value from the log.
    Cluster,
    /// Recorded when the data directory is created. Cannot change afterwards.
    Fixed,
}

/// A group of settings.
#[derive(Debug)]
pub struct Section {
    /// Heading.
    pub title: &'static str,
    /// Settings of the group.
    pub settings: &'static [Setting],
}

/// All settings, in display order.
pub fn settings() -> impl Iterator<Item = &'static Setting> {
    SECTIONS.iter().flat_map(|section| section.settings)
}

/// The setting with this name.
pub fn setting(name: &str) -> Option<&'static Setting> {
    settings().find(|setting| setting.name == name)
}

/// Flags of other programs that are accepted as aliases, with the name of the setting.
pub static FLAG_ALIASES: &[(&str, &str)] = &[
    ("name", "cluster.nodeId"),
    ("api-addr", "http.addr"),
    ("port", "http.addr"),
    ("client-url", "http.clientAddr"),
    ("advertise-client-url", "publicUrl"),
    ("peer-url", "cluster.raftAddr"),
    ("advertise-peer-url", "cluster.raftAdvertise"),
    ("initial-cluster-token", "cluster.clusterToken"),
];

/// The setting of a flag or flag alias.
pub fn by_flag(flag: &str) -> Option<&'static Setting> {
    let own = settings().find(|setting| setting.flag() == flag);
    own.or_else(|| FLAG_ALIASES.iter().find(|(alias, _)| *alias == flag).and_then(|(_, name)| setting(name)))
}

impl Setting {
    /// Flag without the dashes: the name in kebab case, without `cluster.`. The flag of a secret ends with `-file`,
    /// since its value is a path.
    pub fn flag(&self) -> String {
        let flag = match self.flag {
            Some(flag) => flag.into(),
            None => kebab(self.name.strip_prefix("cluster.").unwrap_or(self.name)),
        };
        if self.kind.is_secret() { flag + "-file" } else { flag }
    }

    /// Environment variable.
    pub fn variable(&self) -> String {
        let flag = self.flag();
        let name = if self.kind.is_secret() { flag.trim_end_matches("-file") } else { &flag };
        format!("CODEQ_{}", name.replace('-', "_").to_ascii_uppercase())
    }

    /// Environment variable with the path of a file that contains the value. Only for secrets.
    pub fn file_variable(&self) -> Option<String> {
        self.kind.is_secret().then(|| self.variable() + "_FILE")
    }

    /// File key with the path of a file that contains the value. Only for secrets.
    pub fn file_key(&self) -> Option<String> {
        self.kind.is_secret().then(|| format!("{}File", self.name))
    }
}

impl Scope {
    /// Name in the documentation.
    pub fn name(self) -> &'static str {
        match self {
            Scope::Node => "node",
            Scope::Live => "live",
            Scope::Cluster => "cluster",
            Scope::Fixed => "fixed",
        }
    }
}

/// Converts `http.maxHeaderBytes` to `http-max-header-bytes`.
fn kebab(name: &str) -> String {
    let mut kebab = String::new();
    for char in name.chars() {
        match char {
            '.' => kebab.push('-'),
            upper if upper.is_ascii_uppercase() => {
                kebab.push('-');
                kebab.push(upper.to_ascii_lowercase());
            }
            other => kebab.push(other),
        }
    }
    kebab
}

static ENV: Rule = Rule { allowed: "1 to 32 characters", fits: |text| (1..=32).contains(&text.chars().count()) };

static TENANT: Rule = Rule { allowed: "2 to 63 characters of a-z, 0-9 and -, starting with a letter", fits: is_tenant };

static LABEL: Rule = Rule { allowed: "1 to 63 characters", fits: |text| (1..=63).contains(&text.chars().count()) };

static ROOM: Rule = Rule { allowed: "0% to 50%, or a size such as 2GiB", fits: |text| room(text).is_some() };

/// Parses an amount of free space: a percentage of the disk, or a size.
pub(crate) fn room(text: &str) -> Option<Room> {
    match text.strip_suffix('%') {
        Some(percent) => percent.parse().ok().filter(|percent| *percent <= 50).map(Room::Percent),
        None => size(text).map(Room::Bytes),
    }
}

static ARTIFACTS: Choices =
    Choices { known: &[("replicated", "replicated"), ("directory", "directory")], refused: &[] };

static TARGETS: Rule = Rule {
    allowed: "public, any, or networks such as 10.1.0.0/16 separated by commas",
    fits: |text| Targets::parse(text).is_some(),
};

static PROXY: Rule = Rule { allowed: "a URL such as http://proxy:3128", fits: |text| Proxy::parse(text).is_some() };

static COLLECTOR: Rule =
    Rule { allowed: "host:port, or an http:// or https:// URL", fits: |text| Endpoint::read(text).is_some() };

static OTLP_PROTOCOL: Choices =
    Choices { known: &[("grpc", "grpc"), ("http/protobuf", "http/protobuf")], refused: &[] };

static OTLP_COMPRESSION: Choices = Choices { known: &[("none", "none"), ("gzip", "gzip")], refused: &[] };

static ATTRIBUTES: Rule = Rule { allowed: PAIRS, fits: |text| pairs(text).is_some() };

static RATIO: Rule = Rule { allowed: "a number from 0 to 1", fits: |text| ratio(text).is_some() };

/// Parses a share: from 0 to 1.
pub(crate) fn ratio(text: &str) -> Option<f64> {
    text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio))
}

static NETWORKS: Rule = Rule {
    allowed: "IP addresses or networks such as 10.0.0.0/8, separated by commas",
    fits: |text| networks(text).is_some(),
};

static DASHBOARD: Choices =
    Choices { known: &[("full", "full"), ("read-only", "read-only"), ("off", "off")], refused: &[] };

static SSO_SCOPES: Rule = Rule { allowed: "openid and further scopes, separated by spaces", fits: sso::are_scopes };
static SSO_PARAMETERS: Rule = Rule {
    allowed: "name=value pairs separated by &, except those that the server sets, such as scope and state",
    fits: |text| sso::parameters(text).is_some(),
};
static DEFAULTS: Choices = Choices {
    known: &[("auto", "auto"), ("0.5", "auto")],
    refused: &[(
        "0.4",
        "these defaults no longer exist; let your programs send savedState, force, whenFull and onRedrive as the \
         changelog of 0.7.0 describes, then remove this setting",
    )],
};
static SSO_TOKEN: Choices = Choices { known: &[("id", "id"), ("access", "access")], refused: &[] };
static CLUSTER_STATE: Choices = Choices { known: &[("new", "new"), ("existing", "existing")], refused: &[] };

static LEVEL: Choices = Choices {
    known: &[
        ("off", "off"),
        ("error", "error"),
        ("warn", "warn"),
        ("info", "info"),
        ("debug", "debug"),
        ("trace", "trace"),
    ],
    refused: &[],
};

static LOG_FORMAT: Choices = Choices { known: &[("text", "text"), ("json", "json"), ("human", "text")], refused: &[] };

static AUTH_MODE: Choices =
    Choices { known: &[("auto", "auto"), ("configured", "configured"), ("open", "open")], refused: &[] };

static PROVIDER: Choices = Choices {
    known: &[("static", "static"), ("jwks", "jwks"), ("multi", "multi"), ("composite", "multi")],
    refused: &[],
};

static KEY_SET: Rule =
    Rule { allowed: "an http:// or https:// URL with a host", fits: |text| key_set_url(text).is_some() };

static CLAIM: Rule =
    Rule { allowed: "1 to 2,000 characters", fits: |text| (1..=2_000).contains(&text.chars().count()) };

static STORAGE: Choices = Choices {
    known: &[("sqlite", "sqlite"), ("memory", "memory"), ("pebble", "sqlite")],
    refused: &[("redis", "Redis storage is not supported; use sqlite, which stores data in `dataDir`")],
};

static DURABILITY: Choices = Choices { known: &[("fsync", "fsync"), ("buffered", "buffered")], refused: &[] };

static RELEASE: Choices = Choices { known: &[("unsent", "unsent"), ("all", "all"), ("none", "none")], refused: &[] };

static FOLLOWER_WRITES: Choices = Choices { known: &[("forward", "forward"), ("redirect", "redirect")], refused: &[] };

static DIALECT: Choices = Choices { known: &[("native", "native"), ("codeq", "codeq")], refused: &[] };

static BACKOFF: Choices = Choices {
    known: &[
        ("fixed", "fixed"),
        ("linear", "linear"),
        ("exponential", "exponential"),
        ("exp_equal_jitter", "exp_equal_jitter"),
        ("exp_full_jitter", "exp_full_jitter"),
    ],
    refused: &[],
};

/// Maximum of a rate limit.
const RATE_MAX: u64 = 10_000_000;

/// Each row is a setting: scope, name, optional flag, type, default and description.
macro_rules! sections {
    ($($title:literal {
        $($scope:ident $name:literal $(as $flag:literal)?: $kind:expr, $default:expr, $meaning:literal;)*
    })*) => {
        &[$(Section { title: $title, settings: &[$(Setting {
            name: $name,
            flag: [$(Some($flag),)? None][0],
            kind: $kind,
            default: $default,
            scope: Scope::$scope,
            meaning: $meaning,
        }),*] }),*]
    };
}

use self::Default::{Absent, Computed, Is};
use Kind::{
    Addr, Bool, Choice, Duration, Hosts, Int, Json, Levels, Nodes, Path, Reach, Secret, SecretJson, Size, Text, Url,
    Urls,
};

/// All settings by group.
pub static SECTIONS: &[Section] = sections! {
    "Process, logs and metrics" {
        Node "config": Path, Absent, "Configuration file: .yaml, .yml, .toml or .json";
        Node "env": Text(&ENV), Is("dev"),
            "Name of this deployment. Any value except dev requires credentials. If it is set to dev, weak credentials \
             and an open peer port are allowed";
        Node "dataDir": Path, Is("./data"), "Data directory of this node. Only one process can use it at a time";
        Live "log.level": Levels, Is("info"),
            "Log level. If no log setting is given, a terminal shows a summary, warnings and errors instead of the log";
        Live "log.raftLevel" as "raft-log-level": Choice(&LEVEL), Computed("value of log.level"), "Log level of Raft";
        Node "log.format": Choice(&LOG_FORMAT), Computed("text on a terminal, otherwise json"), "Log format";
        Node "metrics.enabled": Bool, Is("true"), "Serve /metrics";
        Node "metrics.requireToken": Bool, Is("true"),
            "Must be true: on a server with credentials, /metrics needs a token with a cluster role such as metrics";
        Node "readOnly": Bool, Is("false"), "Refuse cluster operations at this node. Task requests still work";
        Node "metrics.maxCommands": Int(10, 100_000), Is("1000"),
            "Maximum number of queue names in the metric label command. Further queues are counted as other";
        Node "metrics.tenantLabel": Bool, Is("false"),
            "Add the label tenant to the metrics of queues. Further queues are then counted as other in the tenant \
             other";
        Node "tracing.enabled": Bool, Is("false"),
            "Send traces of tasks, from their creation to the end of their last attempt, to an OpenTelemetry collector";
        Node "tracing.serviceName": Text(&LABEL), Is("codeq"), "Name of this server in traces";
        Node "tracing.resourceAttributes": Text(&ATTRIBUTES), Absent, "Further attributes of this server in traces";
        Node "tracing.otlpProtocol": Choice(&OTLP_PROTOCOL), Is("grpc"), "Protocol of the collector";
        Node "tracing.otlpEndpoint": Text(&COLLECTOR), Is("localhost:4317"),
            "Address of the collector. With http/protobuf, /v1/traces is appended, and the default is \
             http://localhost:4318";
        Node "tracing.otlpTracesEndpoint": Text(&COLLECTOR), Absent,
            "Complete URL for traces, to which nothing is appended. It replaces tracing.otlpEndpoint";
        Node "tracing.otlpHeaders": Secret(1), Absent,
            "the headers for the collector: name=value pairs, separated by commas and percent-encoded";
        Node "tracing.otlpTimeout": Duration(1, 10 * MINUTE), Is("10s"), "Time limit of a call to the collector";
        Node "tracing.otlpCompression": Choice(&OTLP_COMPRESSION), Is("none"), "Compression of calls to the collector";
        Node "tracing.otlpCa": Path, Absent,
            "Authorities of the collector's certificate, as PEM. Without it, those of the system are trusted";
        Node "tracing.otlpCert": Path, Absent, "Client certificate for the collector, as PEM";
        Node "tracing.otlpKey": Path, Absent, "Private key of tracing.otlpCert, as PEM";
        Node "tracing.otlpInsecure": Bool, Is("false"),
            "Connect to the collector without encryption. A URL in tracing.otlpEndpoint decides this by its scheme";
        Live "tracing.sampleRatio": Text(&RATIO), Is("1"),
            "Share of the traces that are recorded, among those that begin at this server";
        Node "tracing.followParent": Bool, Is("true"),
            "Record a client's trace if the client records it. Otherwise tracing.sampleRatio applies to all traces";
    }
    "HTTP" {
        Node "http.addr": Addr, Is(":8080"),
            "HTTP listen address. An empty host means all IPv4 interfaces if credentials are configured or insecure is \
             set, otherwise loopback";
        Node "http.clientAddr": Addr, Absent, "Additional HTTP listen address. If http.addr is not set, the only one";
        Node "http.advertise": Reach, Computed("host of http.addr, cluster.raftAdvertise or this machine, with the \
            port of http.addr"),
            "HTTP address that this node announces to other nodes and clients";
        Node "publicUrl": Url, Computed("this node's entry in cluster.peerHttp, otherwise built from http.advertise"),
            "URL under which clients reach this node";
        Node "http.headerTimeout": Duration(100, 5 * MINUTE), Is("5s"),
            "Time limit for receiving the headers of a request";
        Node "http.bodyTimeout": Duration(SECOND, 10 * MINUTE), Is("30s"),
            "Time limit for receiving the body of a request";
        Node "http.idleTimeout": Duration(SECOND, HOUR), Is("2m"), "Time after which an idle connection is closed";
        Node "http.maxHeaderBytes": Size(4 * KIB, MIB), Is("32KiB"), "Maximum total size of the headers of a request";
        Node "http.maxConnections": Int(10, 1_000_000), Is("30000"),
            "Maximum number of open HTTP connections, reduced to what the limit of open files allows. At the limit, \
             new connections wait";
        Node "http.cert": Path, Absent,
            "Certificate file (PEM) for HTTPS. Without it, the server uses plain HTTP. Reloaded when it changes";
        Node "http.key": Path, Absent, "Private key file (PEM) of http.cert";
        Node "http.clientCa": Path, Absent,
            "File (PEM) with the certificate authorities for client certificates. If set, every client must present a \
             certificate";
        Node "http.threads": Int(1, 256), Computed("number of CPU cores"),
            "Number of threads that serve HTTP connections";
        Node "http.dialect": Choice(&DIALECT), Is("native"),
            "Conventions of requests and responses where codeQ differs from this server. codeq: a payload is returned \
             as a string, among others. The request header Codeq-Payload (json or string) chooses for one request. \
             codeQ's settings select codeq: PERSISTENCE_PROVIDER=pebble, or REDIS_ADDR without PERSISTENCE_PROVIDER";
        Node "followerWrites": Choice(&FOLLOWER_WRITES), Is("forward"),
            "Handling of write requests for a shard that another node leads: forward them to the leader, or redirect \
             the client (307) to its public URL";
        Node "drainDelay": Duration(0, 5 * MINUTE), Is("2s"),
            "Time between SIGTERM and shutdown in which a cluster member still serves requests while /readyz returns \
             503, so that load balancers remove it";
        Node "drainTimeout": Duration(0, 5 * MINUTE), Is("5s"), "Time limit for requests in progress at shutdown";
    }
    "Web dashboard" {
        Node "ui": Choice(&DASHBOARD), Is("full"),
            "Web dashboard under /ui/. read-only: refuse changes that it requests; off: do not serve it";
        Node "http.trustedProxies": Text(&NETWORKS), Absent,
            "Reverse proxies whose headers X-Forwarded-Prefix and X-Forwarded-Proto are trusted";
        Node "limits.dashboardStreams": Int(1, 10_000), Is("100"),
            "Maximum number of live connections of dashboards to this node. Further dashboards poll";
        Node "sso.issuer": Text(&KEY_SET), Absent,
            "URL of the OpenID Connect provider for single sign-on. It must be one of auth.issuers";
        Node "sso.clientId": Text(&CLAIM), Absent, "Client id of the dashboard at sso.issuer";
        Node "sso.clientSecret": Secret(1), Absent, "the secret of sso.clientId, unless it is a public client";
        Node "sso.scopes": Text(&SSO_SCOPES), Is("openid profile email"), "Scopes that single sign-on requests";
        Node "sso.parameters": Text(&SSO_PARAMETERS), Absent,
            "Further parameters of the authorisation request, such as prompt=consent";
        Node "sso.token": Choice(&SSO_TOKEN), Is("id"),
            "Token of single sign-on that gives the user's rights: the ID token, or the access token";
    }
    "gRPC" {
        Node "grpc.onHttpPort": Bool, Is("true"), "Serve gRPC on the HTTP addresses too";
        Node "grpc.workerAddr": Addr, Absent, "Additional listen address for gRPC alone. It serves workers and \
            producers";
        Node "grpc.producerAddr": Addr, Absent, "Another listen address for gRPC alone. Can be the same as \
            grpc.workerAddr";
        Node "grpc.maxReceiveBytes": Size(64 * KIB, 64 * MIB), Is("4MiB"), "Maximum size of a received message";
        Node "grpc.maxReplyBytes": Size(256 * KIB, 64 * MIB), Is("4032KiB"),
            "Maximum size of a sent message. Most gRPC clients accept 4 MiB";
        Node "grpc.maxBatch": Int(1, 10_000), Is("256"), "Maximum number of tasks in a message to a worker";
        Node "grpc.maxReadyPerStream": Int(1, 1_000_000), Is("10000"),
            "Maximum number of open requests for tasks of a worker stream";
        Node "grpc.maxEventsInWork": Int(16, 65_536), Is("1024"),
            "Number of unanswered events of a stream at which the server stops to read further ones";
        Node "grpc.maxStreams": Int(1, 1_000_000), Is("25000"),
            "Maximum number of worker and producer streams on this node";
        Node "grpc.streamWindow": Size(64 * KIB, 16 * MIB), Is("1MiB"),
            "HTTP/2: bytes that a client may send on a stream before the server has read them";
        Node "grpc.connectionWindow": Size(64 * KIB, 256 * MIB), Is("8MiB"),
            "The same for all streams of a connection. The default is at most 1/128 of memory.budget";
        Node "grpc.pingInterval": Duration(5 * SECOND, HOUR), Is("30s"),
            "HTTP/2: interval at which the server checks whether a client answers. It closes the connection after 10 s \
             without an answer";
        Node "grpc.drainGrace": Duration(0, 5 * MINUTE), Is("3s"),
            "Time at shutdown in which workers can report the tasks that they have. At most drainTimeout";
        Node "grpc.enforceTokenExpiry": Bool, Is("true"),
            "Must be true: a stream ends when its token has expired or is no longer accepted";
        Node "grpc.releaseOnDisconnect": Choice(&RELEASE), Is("unsent"),
            "Leases that end with the stream of their worker: unsent (tasks that the worker has not received), all or \
             none. The other tasks are delivered again when their leases expire";
    }
    "Authentication" {
        Node "auth.mode": Choice(&AUTH_MODE), Is("auto"),
            "Authentication mode. auto: no token needed on loopback if no credentials are configured; configured: \
             always require a token; open: never require one";
        Node "insecure": Bool, Is("false"),
            "For demonstrations: allow weak credentials and an open peer port. Without credentials, serve requests \
             without a token, as auth.mode = open does";
        Node "auth.strict": Bool, Is("false"),
            "Refuse weak credentials and an open peer port also in a demonstration, and webhooks without https";
        Node "auth.issuers": Json, Absent,
            "Issuers whose tokens producers, workers and people can use: a list of objects with issuer, audience and \
             rules";
        Node "auth.producer.provider": Choice(&PROVIDER), Absent, "Authentication provider for producers";
        Node "auth.producer.config": SecretJson, Absent, "the configuration of auth.producer.provider";
        Node "auth.producer.jwks.url": Text(&KEY_SET), Absent,
            "URL of the key set of the producers' issuer. With issuer and audience, the short form of a jwks provider";
        Node "auth.producer.jwks.issuer": Text(&CLAIM), Absent, "Issuer (iss) of producer tokens";
        Node "auth.producer.jwks.audience": Text(&CLAIM), Absent, "Audience (aud) of producer tokens";
        Node "auth.worker.provider": Choice(&PROVIDER), Absent, "Authentication provider for workers";
        Node "auth.worker.config": SecretJson, Absent, "the configuration of auth.worker.provider";
        Node "auth.worker.jwks.url": Text(&KEY_SET), Absent,
            "URL of the key set of the workers' issuer, as for producers";
        Node "auth.worker.jwks.issuer": Text(&CLAIM), Absent, "Issuer (iss) of worker tokens";
        Node "auth.worker.jwks.audience": Text(&CLAIM), Is("codeq-worker"), "Audience (aud) of worker tokens";
        Node "auth.clockSkew": Duration(0, 10 * MINUTE), Is("1m"),
            "Tolerance for the clocks of issuers, for tokens that have expired or are not valid yet";
        Node "auth.adminIsOperator": Bool, Is("false"), "Give administrators of a tenant the cluster role operator";
        Node "auth.tokensFile" as "tokens-file": Path, Absent,
            "File of cluster tokens: a role, a name and the SHA-256 of a token on each line. Reloaded when it changes";
        Node "auth.wideReads": Bool, Computed("true if http.dialect is codeq and auth.strict is not set"),
            "Let the token of a worker read tasks, batches, schedules and queues outside its own queues, by id or name";
        Node "auth.trustRoleHeader": Bool, Computed("true if http.dialect is codeq and env is set to dev"),
            "Let the header X-Role: ADMIN make a producer an administrator of its tenant, as codeQ does in development";
        Node "auth.allowProducerAsWorker": Bool, Is("false"), "Accept producer tokens on worker routes, for all queues";
        Node "auth.defaultTenant": Text(&TENANT), Computed("subject of the token"),
            "Tenant of tokens without a tenant claim. Without it, such a token of an issuer is refused";
    }
    "Storage and cluster" {
        Fixed "storage.provider" as "storage": Choice(&STORAGE), Is("sqlite"),
            "Storage for tasks. memory loses all tasks at a restart";
        Node "storage.durability": Choice(&DURABILITY), Is("fsync"),
            "fsync: sync the log to disk before each response; buffered: sync in the background, so that a power \
             failure can lose the latest acknowledged writes";
        Node "storage.bufferedSyncInterval": Duration(1, 50), Is("50ms"),
            "Maximum time between syncs if storage.durability is buffered";
        Fixed "shards": Int(1, SHARDS_MAX as u64), Is("1"),
            "Number of shards. Each shard is a Raft group, and a queue belongs to one shard unless it is spread";
        Node "spreadQueues": Bool, Is("false"),
            "Spread each new queue over all shards, unless its policy forbids it. A spread queue has no exact \
             order. A limit on its tasks returns it to one shard";
        Node "shardThreads": Int(1, 256), Computed("number of CPU cores"),
            "Number of shards that can apply entries, write checkpoints and read rows at the same time";
        Node "storage.segmentBytes": Size(MIB, GIB), Is("64MiB"),
            "Maximum size of a log segment. A new log starts with 1 MiB. The default is at most 1/32 of \
             memory.budget and 1/64 of the disk";
        Node "storage.checkpointInterval": Duration(500, 10 * MINUTE), Is("5s"), "Maximum time between checkpoints";
        Node "storage.checkpointLogBytes": Size(MIB, 8 * GIB), Is("64MiB"),
            "Log size since the last checkpoint that triggers the next one. The default is at most 1/32 of \
             memory.budget and 1/64 of the disk";
        Node "storage.scrubInterval": Duration(0, 365 * DAY), Is("6h"),
            "Time between two background checks of all stored rows. The first one begins at the start. 0 disables them";
        Node "storage.payloadCacheBytes": Size(8 * MIB, TIB), Is("256MiB"),
            "Memory for the payloads of waiting tasks. The default is at most 1/8 of memory.budget";
        Node "storage.trailingLogBytes": Size(0, 64 * GIB), Is("256MiB"),
            "Log per shard that is kept after a checkpoint, for members that lag behind. By default, all shards \
             together keep at most 1/8 of memory.budget and 1/16 of the disk";
        Node "storage.resultReserveBytes": Size(0, 256 * MIB), Is("1MiB"),
            "Maximum disk space that a task reserves for its result. Within this limit, it reserves the size of its \
             payload up to 16KiB, or that of the recent results of its queue. It always reserves 256 bytes";
        Node "storage.diskLow" as "disk-low": Text(&ROOM), Computed("10%, at most 10GiB; on a small disk 128MiB, at \
            most 15%"),
            "Free space below which this node raises an alarm. The cluster refuses new tasks unless a majority of the \
             voters has more than this. 0 disables the check";
        Node "storage.diskCritical" as "disk-critical": Text(&ROOM), Computed("3%, at most 3GiB; on a small disk \
            32MiB, at most 5%"),
            "Free space below which this node leads no shard, and stores no new entries while the other voters form a \
             majority. 0 disables the check";
        Node "backup.dir": Path, Absent, "Existing directory to which the leader writes automatic backups";
        Node "backup.interval": Duration(MINUTE, 30 * DAY), Is("1h"),
            "Time between automatic backups. A backup is skipped if nothing has changed";
        Node "backup.keep": Int(1, 10_000), Is("24"), "Number of automatic backups to keep. The oldest are deleted";
        Fixed "cluster.nodeId": Text(&NODE_ID), Computed("name in the data directory, otherwise the host name"),
            "Name of this node, unique in the cluster";
        Node "cluster.raft": Bool, Is("true"),
            "Allow this node to be a member of a cluster. false: always a single node, without a peer port";
        Node "cluster.bootstrap": Bool, Is("false"),
            "Create a new cluster. Without cluster.initialCluster, this node first searches for a cluster at the \
             addresses in cluster.join for 10 s. Ignored if the data directory already belongs to a cluster";
        Node "cluster.initialCluster": Nodes, Absent,
            "Initial members of a new cluster, including this node. Must be the same on all of them";
        Node "cluster.peerHttp": Urls, Absent, "Public URLs of the nodes. This node uses its own entry as publicUrl";
        Node "cluster.raftAddr": Addr, Computed("port of this node in cluster.initialCluster, else :7000; closed \
            without cluster settings"),
            "Listen address for peers, for all shards. An empty host means all IPv4 interfaces";
        Node "cluster.raftAdvertise": Reach, Computed("this node's entry in cluster.initialCluster, otherwise \
            cluster.raftAddr"),
            "Peer address that this node announces to other nodes";
        Node "cluster.clusterToken": Text(&LABEL), Is("codeq"),
            "Label of the cluster, not a secret. Nodes with different labels do not connect to each other";
        Node "cluster.clusterSecret": Secret(16), Absent, "the shared secret of the cluster. A node that has it can \
            join";
        Node "cluster.acceptedSecret": Secret(16), Absent,
            "a second cluster secret that other nodes may use, while cluster.clusterSecret is changed node by node";
        Node "cluster.peerCert": Path, Absent,
            "Certificate file (PEM) of this node for peer connections, which are then encrypted and mutually \
             authenticated. Reloaded when it changes";
        Node "cluster.peerKey": Path, Absent, "Private key file (PEM) of cluster.peerCert";
        Node "cluster.peerCa": Path, Absent, "File (PEM) with the certificate authorities for peer certificates";
        Node "cluster.initialClusterState": Choice(&CLUSTER_STATE), Is("new"),
            "existing: join a cluster, never create one";
        Node "cluster.bootstrapExpect": Int(0, FOUNDERS_MAX as u64), Is("0"),
            "Create a cluster as soon as this number of nodes has connected. 1: alone, after a search of 10 s for a \
             cluster at the addresses in cluster.join. 0 disables this";
        Node "cluster.join": Hosts, Absent,
            "Peer addresses of nodes to join. This node creates no cluster unless cluster.initialCluster, \
             cluster.bootstrapExpect or cluster.bootstrap is set";
        Node "cluster.joinTimeout": Duration(SECOND, DAY), Absent,
            "Time after which a node that has not joined a cluster exits with status 3";
        Node "cluster.joinToken": Secret(16), Absent,
            "the join token with which this node joins a cluster. Create one with codeq token create";
        Node "cluster.replica": Bool, Is("false"), "Join as a non-voting member, until an operator promotes this node";
        Node "cluster.electionTimeout": Duration(50, MINUTE), Is("500ms"),
            "Minimum time without a leader before a node starts an election. The actual time is random, up to twice \
             this value";
        Node "cluster.heartbeat": Duration(10, 12 * SECOND), Is("100ms"),
            "Interval between heartbeats of the leader. At most a fifth of cluster.electionTimeout";
        Node "cluster.leaderLease": Duration(10, MINUTE), Computed("400ms, but at most 80% of cluster.electionTimeout"),
            "Time for which health checks and the status trust a leader after a majority has answered it. Must be less \
             than cluster.electionTimeout";
        Node "cluster.leaderWait": Duration(0, MINUTE), Is("2s"),
            "Maximum time that a request waits for a leader before it fails with 503";
        Node "cluster.proposeTimeout": Duration(100, 5 * MINUTE), Is("10s"),
            "Maximum time that a request waits for its commit before it fails with 504";
        Node "cluster.promoteLag": Int(0, 1_000_000), Is("1000"),
            "Maximum number of entries that a learner may lag behind to become a voter";
        Node "cluster.promoteAfter": Duration(0, 10 * MINUTE), Is("1s"),
            "Time for which a learner must stay within cluster.promoteLag before it becomes a voter";
        Node "cluster.healthInterval": Duration(100, 10 * MINUTE), Is("5s"),
            "Interval at which a member reports its health to the others";
        Node "cluster.zone": Text(&LABEL), Is("dc1"),
            "Data centre or rack of this node, shown as DC. Leadership can be transferred to a zone";
        Node "cluster.raftStatusLog": Duration(0, 60 * MINUTE), Computed("5s if BIND is set, otherwise 0"),
            "Interval at which the log reports the leader and this node's progress. 0 disables the report";
        Node "cluster.eventsMax": Int(100, 100_000), Is("10000"),
            "Number of cluster events that this node keeps. The oldest are deleted";
        Node "raft.maxEntryOps": Int(1, ENTRY_OPERATIONS_MAX as u64), Is("512"),
            "Maximum number of operations in a log entry";
        Node "raft.maxEntryBytes": Size(4 * KIB, 8 * MIB), Is("256KiB"),
            "Maximum size of the operations in a log entry. A larger operation gets an entry of its own";
    }
    "Queue defaults" {
        Cluster "queue.lease.default": Duration(100, 7 * DAY), Is("5m"),
            "Lease duration of a claim that does not specify one";
        Cluster "queue.lease.min": Duration(100, HOUR), Is("1s"),
            "Minimum lease duration. Shorter requests are raised to it";
        Cluster "queue.lease.max": Duration(SECOND, 7 * DAY), Is("12h"),
            "Maximum lease duration. Longer requests are reduced to it";
        Cluster "queue.maxAttempts": Int(1, ATTEMPTS_MAX as u64), Is("5"),
            "Maximum number of deliveries of a task that does not specify one";
        Cluster "queue.backoff.policy": Choice(&BACKOFF), Is("exp_full_jitter"), "Growth of the delay between attempts";
        Cluster "queue.backoff.base": Duration(1, DAY), Is("5s"), "Delay after the first failed attempt, before jitter";
        Cluster "queue.backoff.max": Duration(1, 7 * DAY), Is("15m"),
            "Maximum delay between attempts, unless the worker or the task names another one";
        Cluster "queue.idempotencyWindow": Duration(MINUTE, 30 * DAY), Is("1d"),
            "Time for which a repeated idempotency key returns the first task";
        Cluster "history.maxEntries": Int(0, queue::history::ENTRIES_MAX as u64), Is("200"),
            "Maximum number of entries in the history of a task. Entries in the middle are dropped first. 0 disables \
             the history";
        Node "defaults": Choice(&DEFAULTS), Is("auto"),
            "Obsolete: requests have the same defaults on every server. Asking for others prevents the start";
        Node "queue.maxDelay": Duration(HOUR, 36_500 * DAY), Is("3650d"), "Maximum delay of a task";
        Cluster "queue.retention.completed": Duration(MINUTE, 3650 * DAY), Is("1d"),
            "Time for which completed tasks are kept";
        Cluster "queue.retention.failed": Duration(MINUTE, 3650 * DAY), Is("7d"),
            "Time for which failed and cancelled tasks are kept";
        Cluster "queue.retention.deadLettered": Duration(MINUTE, 3650 * DAY), Absent,
            "Time for which dead letters are kept. Without it, they stay until they are redriven or purged";
    }
    "Limits" {
        Node "memory.budget": Size(0, 64 * TIB), Computed("smallest of the limits of the control group and the \
            process, and the machine's memory"),
            "Memory that this node may use. Above 60% it raises an alarm, and above 70% the cluster refuses new tasks. \
             A small budget reduces the defaults of caches and buffers. 0 disables the budget";
        Node "limits.maxBodyBytes": Size(64 * KIB, 256 * MIB), Is("16MiB"), "Maximum size of a request body";
        Node "limits.pendingBodyBytes": Size(MIB, TIB), Is("1GiB"),
            "Maximum total size of the request bodies above 16KiB that this node receives or serves at one time. \
             Further ones fail with 503. A claim gets at most 1/256 of it, or 64KiB. The default is at most 1/16 of \
             memory.budget";
        Node "limits.maxPayloadBytes": Size(KIB, 3 * MIB), Is("1MiB"), "Maximum size of the payload of a task";
        Node "limits.maxResultBytes": Size(KIB, 3 * MIB), Is("1MiB"), "Maximum size of the result of a task";
        Cluster "limits.maxErrorBytes": Size(256, 64 * KIB), Is("16KiB"),
            "Maximum length of an error message of a task. Longer ones are truncated";
        Node "limits.batchCreate": Int(1, 1000), Is("100"), "Maximum number of tasks in a batch creation";
        Node "limits.batchResults": Int(1, 1000), Is("100"), "Maximum number of results in a batch";
        Node "limits.batchClaim": Int(1, 100), Is("100"), "Maximum number of tasks that a claim gets";
        Node "limits.maxArtifacts": Int(0, 1000), Is("20"), "Maximum number of artifacts in a result";
        Node "limits.maxArtifactBytes": Size(KIB, 8 * MIB), Is("1MiB"), "Maximum size of an artifact";
        Node "artifacts.mode": Choice(&ARTIFACTS), Is("replicated"),
            "Storage of artifacts. replicated: all members store them; directory: files in artifacts.dir, on the node \
             that receives the result. Such files are not replicated, not part of backups, and never deleted";
        Node "artifacts.dir": Path, Absent, "Directory of artifacts if artifacts.mode is directory. Default: artifacts \
            in dataDir";
        Node "limits.inboxDepth": Int(64, 1_000_000), Is("4096"),
            "Maximum number of pending requests per shard. Further requests fail with 503";
        Node "limits.waiters": Int(1, 1_000_000), Is("10000"),
            "Maximum number of claims that wait on this node, and separately of requests that wait for a result. \
             Tenants with less than an equal share may exceed it by a fifth";
        Node "limits.waitersPerTenant": Int(1, 1_000_000), Computed("value of limits.waiters"),
            "Maximum number of long polls of a tenant on this node, for each of the two kinds";
        Node "limits.eventStreams": Int(1, 100_000), Is("1000"), "Maximum number of task event streams on this node";
        Node "events.maxEntries": Int(1_000, 100_000_000), Is("50000"),
            "Number of task events per shard that this node keeps in memory, for clients that resume a stream. An \
             event takes about 110 bytes";
        Node "events.retention": Duration(MINUTE, 7 * DAY), Is("1h"),
            "Time for which this node keeps task events in memory";
        Node "limits.maxLiveTasks": Int(0, 2_000_000_000), Is("0"),
            "Maximum number of live tasks per shard. Further tasks are refused with 507. 0 means no limit";
        Node "operations.maxRate": Int(1, 100_000), Is("50000"),
            "Maximum rate of a bulk operation, in tasks per second. Purges run at this rate by default";
    }
    "Rate limits" {
        Node "rateLimit.producer.requestsPerMinute": Int(0, RATE_MAX), Is("0"),
            "Number of requests a minute with which a token can create tasks at this node. 0 means no limit";
        Node "rateLimit.producer.burstSize": Int(0, RATE_MAX), Is("0"),
            "Number of these requests that a token can make at once";
        Node "rateLimit.worker.requestsPerMinute": Int(0, RATE_MAX), Is("0"),
            "Number of requests a minute with which a token can claim tasks at this node. 0 means no limit";
        Node "rateLimit.worker.burstSize": Int(0, RATE_MAX), Is("0"),
            "Number of these requests that a token can make at once";
        Node "rateLimit.admin.requestsPerMinute": Int(0, RATE_MAX), Is("0"),
            "Number of bulk operations a minute that a token can start at this node. 0 means no limit";
        Node "rateLimit.admin.burstSize": Int(0, RATE_MAX), Is("0"),
            "Number of bulk operations that a token can start at once";
        Node "rateLimit.webhook.requestsPerMinute": Int(0, RATE_MAX), Is("0"),
            "Number of calls a minute that this node sends to a webhook URL. Further results wait, further \
             notifications are dropped. 0 means no limit";
        Node "rateLimit.webhook.burstSize": Int(0, RATE_MAX), Is("0"),
            "Number of these calls that a URL can receive at once";
    }
    "Webhooks and subscriptions" {
        Live "webhook.hmacSecret": Secret(1), Absent,
            "Secret that signs the outgoing calls of all tenants, best whsec_ and Base64";
        Live "webhook.previousSecrets": Secret(0), Absent,
            "Earlier secrets, one on each line. Calls are signed with them too, so that receivers can change the \
             secret later";
        Live "webhook.tenantKeys": Secret(0), Absent,
            "Keys from which the secret of each tenant is derived, one on each line, the current one first. No \
             receiver may know them. Without any secret, the cluster generates one";
        Live "webhook.tenantSecrets": Secret(0), Absent,
            "Lines with a tenant and a secret, the current one first. They replace the derived secrets of that tenant";
        Live "webhook.targets": Text(&TARGETS), Is("public"),
            "Addresses that webhooks may reach. public: no private, loopback or link-local addresses; a list of \
             networks adds to them; any: all addresses";
        Live "webhook.proxy": Text(&PROXY), Absent,
            "HTTP proxy that receives all outgoing calls. It resolves the names of hosts, so webhook.targets applies \
             only to URLs with an address";
        Live "webhook.requireTls": Bool, Computed("value of auth.strict"),
            "Refuse webhook URLs that do not begin with https";
        Live "webhook.timeout": Duration(100, 5 * MINUTE), Is("15s"), "Time limit of an outgoing call";
        Live "webhook.maxAttempts": Int(1, 100), Is("40"),
            "Maximum number of tries to deliver the result of a task to its webhook";
        Live "webhook.backoffBase": Duration(10, HOUR), Is("2s"),
            "Delay after the first failed try. It doubles with each further one";
        Live "webhook.backoffMax": Duration(10, DAY), Is("1h"),
            "Maximum delay between two tries, unless the receiver asks for a longer one";
        Live "webhook.concurrency": Int(1, 10_000), Is("64"),
            "Maximum number of outgoing calls of this node at one time. One receiver gets up to half of them";
        Live "subscriptions.ttl": Duration(10 * SECOND, DAY), Is("5m"),
            "Duration of a subscription that does not specify one";
        Live "subscriptions.minInterval": Duration(0, HOUR), Is("5s"),
            "Minimum time between two notifications of a subscription that does not specify one";
        Live "subscriptions.maxPerTenant": Int(1, 1_000_000), Is("10000"),
            "Maximum number of subscriptions of a tenant";
    }
};

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_of_flags_and_variables_follow_from_the_name() {
        let names = |name: &str| {
            let setting = setting(name).expect("the table has it");
            (setting.flag(), setting.variable())
        };
        let expect = |flag: &str, variable: &str| (flag.to_owned(), variable.to_owned());
        assert_eq!(names("http.maxHeaderBytes"), expect("http-max-header-bytes", "CODEQ_HTTP_MAX_HEADER_BYTES"));
        assert_eq!(names("cluster.nodeId"), expect("node-id", "CODEQ_NODE_ID"));
        assert_eq!(names("storage.provider"), expect("storage", "CODEQ_STORAGE"));
        assert_eq!(names("log.raftLevel"), expect("raft-log-level", "CODEQ_RAFT_LOG_LEVEL"));
        assert_eq!(names("auth.worker.config"), expect("auth-worker-config-file", "CODEQ_AUTH_WORKER_CONFIG"));
        let secret = setting("auth.worker.config").expect("the table has it");
        assert_eq!(secret.file_variable().as_deref(), Some("CODEQ_AUTH_WORKER_CONFIG_FILE"));
        assert_eq!(secret.file_key().as_deref(), Some("auth.worker.configFile"));
    }

    #[test]
    fn no_name_is_there_twice_or_one_that_kubernetes_would_set() {
        let mut seen = BTreeSet::new();
        for setting in settings() {
            let aliases =
                FLAG_ALIASES.iter().filter(|(_, name)| *name == setting.name).map(|(alias, _)| (*alias).into());
            let names = [setting.name.to_owned(), setting.flag(), setting.variable()].into_iter().chain(aliases);
            for name in names.collect::<BTreeSet<String>>() {
                assert!(seen.insert(name.clone()), "{name} is a duplicate");
            }
            let first = setting.name.split('.').next().expect("a split has a first part");
            assert!(!["port", "service"].contains(&first), "{}", setting.name);
        }
        assert!(FLAG_ALIASES.iter().all(|(alias, name)| by_flag(alias).is_some_and(|setting| setting.name == *name)));
    }

    #[test]
    fn defaults_are_allowed_values() {
        for setting in settings() {
            if let Default::Is(text) = setting.default {
                let value = setting.kind.parse(text).unwrap_or_else(|why| panic!("{}: {why}", setting.name));
                assert_eq!(value.to_string(), text, "{} is displayed differently", setting.name);
            }
        }
    }

    /// Goal: every synonym of a choice maps to a canonical value.
    #[test]
    fn words_are_sound() {
        for setting in settings() {
            let Kind::Choice(words) = setting.kind else { continue };
            for (word, meaning) in words.known {
                assert!(words.known.contains(&(meaning, meaning)), "{}: {word}", setting.name);
            }
        }
    }
}
