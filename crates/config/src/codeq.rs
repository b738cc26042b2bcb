//! Translates codeQ's names for settings, in the environment and in the configuration file, and a few environment
//! variables of other programs.
//!
//! Notices list the names in use by kind: translated, different from codeQ, without effect, and redundant.

use std::net::Ipv6Addr;

use crate::kinds::{Kind, PEER_PORT, boolean};
use crate::notice::Notice;
use crate::table::ratio;
use crate::values::Origin;

/// A name from codeQ or another program.
#[derive(Debug)]
pub(crate) struct Name {
    /// Environment variable, or empty. A trailing `*` matches all variables with this prefix.
    pub(crate) variable: &'static str,
    /// Key in the configuration file, or empty. A trailing `*` matches all keys with this prefix.
    pub(crate) key: &'static str,
    becomes: Becomes,
}

/// How a name is translated.
#[derive(Debug)]
enum Becomes {
    /// To a setting. `changed` describes a difference from codeQ.
    Setting { name: &'static str, form: Form, changed: Option<&'static str> },
    /// To several settings, from the members of `PERSISTENCE_CONFIG`.
    Persistence,
    /// The host of `http.addr`, with the port in `PORT`.
    Host,
    /// An election timer. The larger of the two values applies.
    Election,
    /// To a setting, unless that is set otherwise.
    Fallback(&'static str),
    /// To a part of the short form of a `jwks` provider. Without effect if another provider is set or if there is no
    /// key set.
    Issuer(&'static str),
    /// To the key set and the issuer of producers, unless they are set.
    IdentityService,
    /// The peer listen host, from another program.
    Bind,
    /// An initial member, from the same program. Ignored without `Bind`.
    Founder,
    /// To a setting, from another program.
    Foreign(&'static str),
    /// Ignored, for this reason.
    Ignored(&'static str),
    /// A feature that is always on. `false` causes a warning.
    Always(&'static str),
    /// Ignored if the value is one of `allowed`, otherwise refused.
    Only { allowed: &'static [&'static str], why: &'static str, refused: &'static str },
}

/// Format of the value.
#[derive(Clone, Copy, Debug)]
enum Form {
    /// The same as ours.
    Same,
    /// A storage provider. `pebble` selects `sqlite`.
    Provider,
    /// True or false, which select one of these values.
    Switch(&'static str, &'static str),
    /// A port.
    Port,
    /// An integer. As in codeQ, the default applies if it is not positive.
    Count,
    /// Seconds, with the same rule.
    Seconds,
    /// Milliseconds, with the same rule.
    Millis,
    /// A number above 0, up to 1. As in codeQ, the default applies to others.
    Ratio,
}

/// A name that is set.
#[derive(Debug)]
pub(crate) struct Used {
    pub(crate) name: &'static Name,
    /// Environment variable or key.
    pub(crate) shown: String,
    pub(crate) text: String,
    pub(crate) origin: Origin,
}

impl Used {
    /// The name, with its line if it is set in a file.
    fn place(&self) -> String {
        match &self.origin {
            Origin::Codeq(_) | Origin::Environment(_) => self.shown.clone(),
            origin => format!("{} ({origin})", self.shown),
        }
    }
}

/// The result of the translation.
#[derive(Debug, Default)]
pub(crate) struct Translated {
    /// Names of settings, with values and origins.
    pub(crate) given: Vec<(&'static str, String, Origin)>,
    pub(crate) notices: Vec<Notice>,
    pub(crate) problems: Vec<String>,
    mapped: Vec<String>,
    changed: Vec<String>,
    ignored: Vec<String>,
    needless: Vec<String>,
    foreign: Vec<String>,
}

const fn same(name: &'static str) -> Becomes {
    Becomes::Setting { name, form: Form::Same, changed: None }
}

const CLIENT_TLS: Becomes = Becomes::Only {
    allowed: &["none"],
    why: "no client certificate is requested",
    refused: "not supported; use http.cert, http.key and http.clientCa, which apply to all ports for clients",
};

/// All translated names.
pub(crate) static NAMES: &[Name] = &[
    Name { variable: "CODEQ_CONFIG_PATH", key: "", becomes: same("config") },
    Name {
        variable: "PORT",
        key: "port",
        becomes: Becomes::Setting { name: "http.addr", form: Form::Port, changed: None },
    },
    Name { variable: "ENV", key: "", becomes: same("env") },
    Name { variable: "LOG_LEVEL", key: "logLevel", becomes: same("log.level") },
    Name { variable: "LOG_FORMAT", key: "logFormat", becomes: same("log.format") },
    Name {
        variable: "PERSISTENCE_PROVIDER",
        key: "persistenceProvider",
        becomes: Becomes::Setting { name: "storage.provider", form: Form::Provider, changed: None },
    },
    Name { variable: "PERSISTENCE_CONFIG", key: "persistenceConfig", becomes: Becomes::Persistence },
    Name { variable: "REDIS_ADDR", key: "redisAddr", becomes: Becomes::Ignored("no Redis") },
    Name { variable: "REDIS_PASSWORD", key: "redisPassword", becomes: Becomes::Ignored("no Redis") },
    Name { variable: "KVROCKS_PASSWORD", key: "kvrocksPassword", becomes: Becomes::Ignored("no Redis") },
    Name { variable: "RAFT_ENABLED", key: "raft.enabled", becomes: same("cluster.raft") },
    Name { variable: "RAFT_SELF_ID", key: "raft.selfId", becomes: same("cluster.nodeId") },
    Name { variable: "RAFT_PEERS", key: "raft.peers", becomes: same("cluster.initialCluster") },
    Name { variable: "RAFT_BIND_ADDR", key: "raft.bindAddr", becomes: same("cluster.raftAddr") },
    Name { variable: "RAFT_PEER_HTTP_ADDRS", key: "raft.peerHTTPAddrs", becomes: same("cluster.peerHttp") },
    Name { variable: "RAFT_BOOTSTRAP", key: "raft.bootstrap", becomes: same("cluster.bootstrap") },
    Name { variable: "RAFT_ELECTION_MS", key: "raft.electionMS", becomes: Becomes::Election },
    Name { variable: "RAFT_HEARTBEAT_MS", key: "raft.heartbeatMS", becomes: Becomes::Election },
    Name {
        variable: "RAFT_LEADER_LEASE_MS",
        key: "raft.leaderLeaseMS",
        becomes: Becomes::Setting { name: "cluster.leaderLease", form: Form::Millis, changed: None },
    },
    Name { variable: "RAFT_COMMIT_MS", key: "raft.commitMS", becomes: Becomes::Ignored("batches are not timed") },
    Name {
        variable: "RAFT_APPLY_TIMEOUT_SECONDS",
        key: "raft.applyTimeoutSeconds",
        becomes: Becomes::Setting {
            name: "cluster.proposeTimeout",
            form: Form::Seconds,
            changed: Some("it limits the total wait of a request"),
        },
    },
    Name {
        variable: "RAFT_MUX_ENABLED",
        key: "raft.muxEnabled",
        becomes: Becomes::Always("all shards share one port"),
    },
    Name {
        variable: "RAFT_TOPIC_CATALOG_PROTOCOL",
        key: "raft.topicCatalogProtocol",
        becomes: Becomes::Only {
            allowed: &["v1"],
            why: "topics are always replicated",
            refused: "only v1 is supported",
        },
    },
    Name {
        variable: "CLUSTER_ENABLED",
        key: "cluster.enabled",
        becomes: Becomes::Only {
            allowed: &["false", "0", "no", "off"],
            why: "no ring mode",
            refused: "codeQ's ring mode is not supported; use RAFT_PEERS",
        },
    },
    Name { variable: "CLUSTER_SELF_ID", key: "cluster.selfId", becomes: Becomes::Ignored("no ring mode") },
    Name { variable: "CLUSTER_GRPC_ADDR", key: "cluster.grpcAddr", becomes: Becomes::Ignored("no ring mode") },
    Name { variable: "CLUSTER_NODES", key: "cluster.nodes", becomes: Becomes::Ignored("no ring mode") },
    Name {
        variable: "",
        key: "sharding.enabled",
        becomes: Becomes::Only {
            allowed: &["false", "0", "no", "off"],
            why: "no Redis",
            refused: "sharding over Redis back ends is not supported; use `shards`",
        },
    },
    Name { variable: "", key: "sharding.*", becomes: Becomes::Ignored("no Redis") },
    Name { variable: "PRODUCER_AUTH_PROVIDER", key: "producerAuthProvider", becomes: same("auth.producer.provider") },
    Name { variable: "PRODUCER_AUTH_CONFIG", key: "producerAuthConfig", becomes: same("auth.producer.config") },
    Name { variable: "WORKER_AUTH_PROVIDER", key: "workerAuthProvider", becomes: same("auth.worker.provider") },
    Name { variable: "WORKER_AUTH_CONFIG", key: "workerAuthConfig", becomes: same("auth.worker.config") },
    Name { variable: "IDENTITY_SERVICE_URL", key: "identityServiceUrl", becomes: Becomes::IdentityService },
    Name { variable: "IDENTITY_JWKS_URL", key: "identityJwksUrl", becomes: Becomes::Issuer("auth.producer.jwks.url") },
    Name { variable: "IDENTITY_ISSUER", key: "identityIssuer", becomes: Becomes::Issuer("auth.producer.jwks.issuer") },
    Name {
        variable: "IDENTITY_AUDIENCE",
        key: "identityAudience",
        becomes: Becomes::Issuer("auth.producer.jwks.audience"),
    },
    Name { variable: "WORKER_JWKS_URL", key: "workerJwksUrl", becomes: Becomes::Issuer("auth.worker.jwks.url") },
    Name { variable: "WORKER_ISSUER", key: "workerIssuer", becomes: Becomes::Issuer("auth.worker.jwks.issuer") },
    Name { variable: "WORKER_AUDIENCE", key: "workerAudience", becomes: Becomes::Issuer("auth.worker.jwks.audience") },
    Name {
        variable: "ALLOWED_CLOCK_SKEW_SECONDS",
        key: "allowedClockSkewSeconds",
        becomes: Becomes::Setting {
            name: "auth.clockSkew",
            form: Form::Seconds,
            changed: Some("codeQ refuses expired tokens at once"),
        },
    },
    Name {
        variable: "IDENTITY_SERVICE_API_KEY",
        key: "identityServiceApiKey",
        becomes: Becomes::Ignored("the server never used it"),
    },
    Name {
        variable: "ALLOW_PRODUCER_AS_WORKER",
        key: "allowProducerAsWorker",
        becomes: same("auth.allowProducerAsWorker"),
    },
    Name {
        variable: "MAX_ATTEMPTS_DEFAULT",
        key: "maxAttemptsDefault",
        becomes: Becomes::Setting {
            name: "queue.maxAttempts",
            form: Form::Count,
            changed: Some("it is the number of deliveries"),
        },
    },
    Name { variable: "BACKOFF_POLICY", key: "backoffPolicy", becomes: same("queue.backoff.policy") },
    Name {
        variable: "BACKOFF_BASE_SECONDS",
        key: "backoffBaseSeconds",
        becomes: Becomes::Setting { name: "queue.backoff.base", form: Form::Seconds, changed: None },
    },
    Name {
        variable: "BACKOFF_MAX_SECONDS",
        key: "backoffMaxSeconds",
        becomes: Becomes::Setting { name: "queue.backoff.max", form: Form::Seconds, changed: None },
    },
    Name {
        variable: "DEFAULT_LEASE_SECONDS",
        key: "defaultLeaseSeconds",
        becomes: Becomes::Setting { name: "queue.lease.default", form: Form::Seconds, changed: None },
    },
    Name {
        variable: "REQUEUE_INSPECT_LIMIT",
        key: "requeueInspectLimit",
        becomes: Becomes::Ignored("no batch inspection"),
    },
    Name { variable: "TIMEZONE", key: "timezone", becomes: Becomes::Ignored("times are UTC") },
    Name {
        variable: "WORKER_STREAM_ADDR",
        key: "workerStreamAddr",
        becomes: Becomes::Setting {
            name: "grpc.workerAddr",
            form: Form::Same,
            changed: Some("it serves producers too"),
        },
    },
    Name {
        variable: "PRODUCER_STREAM_ADDR",
        key: "producerStreamAddr",
        becomes: Becomes::Setting {
            name: "grpc.producerAddr",
            form: Form::Same,
            changed: Some("it serves workers too"),
        },
    },
    Name {
        variable: "LOCAL_ARTIFACTS_DIR",
        key: "localArtifactsDir",
        becomes: Becomes::Setting {
            name: "artifacts.dir",
            form: Form::Same,
            changed: Some("used only if artifacts.mode is directory"),
        },
    },
    Name { variable: "WEBHOOK_HMAC_SECRET", key: "webhookHmacSecret", becomes: same("webhook.hmacSecret") },
    Name {
        variable: "SUBSCRIPTION_MIN_INTERVAL_SECONDS",
        key: "subscriptionMinIntervalSeconds",
        becomes: Becomes::Setting {
            name: "subscriptions.minInterval",
            form: Form::Seconds,
            changed: Some("it is in force"),
        },
    },
    Name {
        variable: "SUBSCRIPTION_CLEANUP_INTERVAL_SECONDS",
        key: "subscriptionCleanupIntervalSeconds",
        becomes: Becomes::Ignored("subscriptions end exactly on time"),
    },
    Name {
        variable: "RESULT_WEBHOOK_MAX_ATTEMPTS",
        key: "resultWebhookMaxAttempts",
        becomes: Becomes::Setting { name: "webhook.maxAttempts", form: Form::Count, changed: None },
    },
    Name {
        variable: "RESULT_WEBHOOK_BASE_BACKOFF_SECONDS",
        key: "resultWebhookBaseBackoffSeconds",
        becomes: Becomes::Setting { name: "webhook.backoffBase", form: Form::Seconds, changed: None },
    },
    Name {
        variable: "RESULT_WEBHOOK_MAX_BACKOFF_SECONDS",
        key: "resultWebhookMaxBackoffSeconds",
        becomes: Becomes::Setting { name: "webhook.backoffMax", form: Form::Seconds, changed: None },
    },
    Name { variable: "TRACING_ENABLED", key: "tracingEnabled", becomes: same("tracing.enabled") },
    Name { variable: "TRACING_SERVICE_NAME", key: "tracingServiceName", becomes: same("tracing.serviceName") },
    Name { variable: "TRACING_OTLP_ENDPOINT", key: "tracingOtlpEndpoint", becomes: same("tracing.otlpEndpoint") },
    Name { variable: "TRACING_OTLP_INSECURE", key: "tracingOtlpInsecure", becomes: same("tracing.otlpInsecure") },
    Name {
        variable: "TRACING_SAMPLE_RATIO",
        key: "tracingSampleRatio",
        becomes: Becomes::Setting { name: "tracing.sampleRatio", form: Form::Ratio, changed: None },
    },
    Name { variable: "OTEL_SERVICE_NAME", key: "", becomes: Becomes::Fallback("tracing.serviceName") },
    Name { variable: "OTEL_EXPORTER_OTLP_ENDPOINT", key: "", becomes: Becomes::Fallback("tracing.otlpEndpoint") },
    Name { variable: "OTEL_EXPORTER_OTLP_INSECURE", key: "", becomes: Becomes::Fallback("tracing.otlpInsecure") },
    Name { variable: "BIND_ADDR", key: "", becomes: Becomes::Host },
    Name { variable: "DEV_ALLOW_ROLE_HEADER", key: "", becomes: same("auth.trustRoleHeader") },
    Name {
        variable: "CONSOLE_ENABLED",
        key: "",
        becomes: Becomes::Setting { name: "ui", form: Form::Switch("full", "off"), changed: None },
    },
    Name {
        variable: "WEBHOOKS_DENY_PRIVATE_NETWORKS",
        key: "",
        becomes: Becomes::Setting { name: "webhook.targets", form: Form::Switch("public", "any"), changed: None },
    },
    Name {
        variable: "RATE_LIMIT_PRODUCER_REQUESTS_PER_MINUTE",
        key: "",
        becomes: same("rateLimit.producer.requestsPerMinute"),
    },
    Name { variable: "RATE_LIMIT_PRODUCER_BURST_SIZE", key: "", becomes: same("rateLimit.producer.burstSize") },
    Name {
        variable: "RATE_LIMIT_WORKER_REQUESTS_PER_MINUTE",
        key: "",
        becomes: same("rateLimit.worker.requestsPerMinute"),
    },
    Name { variable: "RATE_LIMIT_WORKER_BURST_SIZE", key: "", becomes: same("rateLimit.worker.burstSize") },
    Name {
        variable: "RATE_LIMIT_ADMIN_REQUESTS_PER_MINUTE",
        key: "",
        becomes: same("rateLimit.admin.requestsPerMinute"),
    },
    Name { variable: "RATE_LIMIT_ADMIN_BURST_SIZE", key: "", becomes: same("rateLimit.admin.burstSize") },
    Name {
        variable: "RATE_LIMIT_WEBHOOK_REQUESTS_PER_MINUTE",
        key: "",
        becomes: same("rateLimit.webhook.requestsPerMinute"),
    },
    Name { variable: "RATE_LIMIT_WEBHOOK_BURST_SIZE", key: "", becomes: same("rateLimit.webhook.burstSize") },
    Name {
        variable: "WEBHOOKS_ALLOWED_SCHEMES",
        key: "",
        becomes: Becomes::Only {
            allowed: &["http,https", "https,http"],
            why: "both are allowed",
            refused: "not supported; use webhook.requireTls",
        },
    },
    Name {
        variable: "WEBHOOKS_ALLOWED_HOSTS",
        key: "",
        becomes: Becomes::Only {
            allowed: &[],
            why: "",
            refused: "not supported; name networks in webhook.targets, or use webhook.proxy",
        },
    },
    Name {
        variable: "TOPIC_CONTROLLER_AUTHORITY_URL",
        key: "",
        becomes: Becomes::Only { allowed: &[], why: "", refused: "not supported; use a token with the role admin" },
    },
    Name { variable: "TLS_DEFAULT_*", key: "", becomes: CLIENT_TLS },
    Name { variable: "TLS_HTTP_*", key: "", becomes: CLIENT_TLS },
    Name { variable: "TLS_WORKER_STREAM_*", key: "", becomes: CLIENT_TLS },
    Name { variable: "TLS_PRODUCER_STREAM_*", key: "", becomes: CLIENT_TLS },
    Name {
        variable: "TLS_RAFT_*",
        key: "",
        becomes: Becomes::Only {
            allowed: &["none", "off", "false"],
            why: "no encryption is requested",
            refused: "not supported; use cluster.peerCert, cluster.peerKey and cluster.peerCa",
        },
    },
    Name {
        variable: "RAFT_ALLOW_INSECURE",
        key: "",
        becomes: Becomes::Ignored("the peer port needs a secret or certificates"),
    },
    Name { variable: "CODEQ_PPROF", key: "", becomes: Becomes::Ignored("no profiler in this version") },
    Name { variable: "RAFT", key: "", becomes: Becomes::Foreign("cluster.raft") },
    Name { variable: "RAFT_NODES", key: "", becomes: Becomes::Foreign("cluster.initialCluster") },
    Name { variable: "BIND", key: "", becomes: Becomes::Bind },
    Name { variable: "NODE1", key: "", becomes: Becomes::Founder },
    Name { variable: "NODE2", key: "", becomes: Becomes::Founder },
    Name { variable: "NODE3", key: "", becomes: Becomes::Founder },
    Name { variable: "NODE4", key: "", becomes: Becomes::Founder },
    Name { variable: "NODE5", key: "", becomes: Becomes::Founder },
    Name { variable: "NODE6", key: "", becomes: Becomes::Founder },
    Name { variable: "NODE7", key: "", becomes: Becomes::Founder },
    Name { variable: "NODE8", key: "", becomes: Becomes::Founder },
    Name { variable: "NODE9", key: "", becomes: Becomes::Founder },
    Name { variable: "CODEQ_PPROF_ADDR", key: "", becomes: Becomes::Ignored("no profiler in this version") },
];

/// Keys in codeQ's example file that codeQ itself ignores.
const HINTS: [(&str, &str); 4] = [
    ("retentionSeconds", "codeQ ignores this key; see queue.retention.completed, .failed and .deadLettered"),
    ("cleanupIntervalSeconds", "codeQ ignores this key; finished tasks are deleted automatically"),
    ("auth.jwt", "codeQ ignores this key; see auth.producer and auth.worker"),
    ("webhookHandlers", "codeQ ignores this key"),
];

/// The name with this key.
pub(crate) fn by_key(key: &str) -> Option<&'static Name> {
    NAMES.iter().find(|name| matches(name.key, key))
}

/// Whether a variable or a key of the table stands for `given`.
pub(crate) fn matches(pattern: &str, given: &str) -> bool {
    pattern.strip_suffix('*').map_or(!pattern.is_empty() && pattern == given, |prefix| given.starts_with(prefix))
}

/// All translated keys.
pub(crate) fn keys() -> impl Iterator<Item = &'static str> {
    NAMES.iter().map(|name| name.key).filter(|key| !key.is_empty())
}

/// The configuration file named by codeQ's variable. Needed before the translation, because the file can contain
/// further names.
pub(crate) fn config_path(used: &[Used]) -> Option<String> {
    used.iter().find(|used| used.name.variable == "CODEQ_CONFIG_PATH").map(|used| used.text.trim().to_owned())
}

/// Advice for a key that codeQ itself ignores.
pub(crate) fn hint(key: &str) -> Option<&'static str> {
    HINTS.iter().find(|(known, _)| *known == key).map(|(_, hint)| *hint)
}

/// codeQ's names for a setting: environment variables, then keys.
pub(crate) fn names_of(setting: &str) -> Vec<&'static str> {
    let is_one = |name: &&Name| match name.becomes {
        Becomes::Setting { name, .. } | Becomes::Issuer(name) | Becomes::Fallback(name) => name == setting,
        Becomes::IdentityService => ["auth.producer.jwks.url", "auth.producer.jwks.issuer"].contains(&setting),
        Becomes::Host => setting == "http.addr",
        Becomes::Persistence => ["dataDir", "shards", "storage.durability"].contains(&setting),
        Becomes::Election => ["cluster.electionTimeout", "cluster.heartbeat"].contains(&setting),
        _ => false,
    };
    let names = || NAMES.iter().filter(is_one);
    let variables = names().map(|name| name.variable);
    variables.chain(names().map(|name| name.key)).filter(|name| !name.is_empty()).collect()
}

/// Environment variables of other programs for a setting.
pub(crate) fn foreign_names_of(setting: &str) -> impl Iterator<Item = &'static str> {
    let is_one = move |name: &&Name| match name.becomes {
        Becomes::Foreign(name) => name == setting,
        Becomes::Bind => setting == "cluster.raftAddr",
        Becomes::Founder => setting == "cluster.initialCluster",
        _ => false,
    };
    NAMES.iter().filter(is_one).map(|name| name.variable)
}

impl Name {
    /// Whether the name alone sets this setting.
    fn sets(&self, setting: &str) -> bool {
        matches!(self.becomes, Becomes::Setting { name, .. } | Becomes::Issuer(name) if name == setting)
    }

    /// Whether the name is from codeQ rather than another program.
    pub(crate) fn is_codeq(&self) -> bool {
        !matches!(self.becomes, Becomes::Bind | Becomes::Founder | Becomes::Foreign(_))
    }

    /// Whether the value can contain a secret.
    pub(crate) fn is_secret(&self) -> bool {
        match &self.becomes {
            Becomes::Setting { name, .. } => {
                super::table::setting(name).is_some_and(|setting| setting.kind.is_secret())
            }
            Becomes::Persistence => true,
            _ => self.key.ends_with("Password") || self.key.ends_with("Secret") || self.key.ends_with("ApiKey"),
        }
    }
}

/// Translates the names in use to settings. `is_ours` returns whether a setting is set under its own name.
pub(crate) fn translate(used: &[Used], is_ours: &dyn Fn(&str) -> bool) -> Translated {
    let mut out = Translated::default();
    let is_set = |setting: &str| is_ours(setting) || used.iter().any(|used| used.name.sets(setting));
    let has_service = used.iter().any(|used| matches!(used.name.becomes, Becomes::IdentityService));
    let has_effect = |setting: &str| is_set(setting) || (has_service && setting == "auth.producer.jwks.url");
    let has_host = used.iter().any(|used| matches!(used.name.becomes, Becomes::Host));
    let mut election: Vec<(&Used, u64)> = Vec::new();
    for one in used {
        let Used { name, shown, text, .. } = one;
        let text = text.trim();
        match &name.becomes {
            Becomes::Setting { form: Form::Port, .. } if has_host => {}
            Becomes::Setting { name, form, changed } => out.setting(name, *form, *changed, one),
            Becomes::Host => out.host(one, used),
            Becomes::Persistence => out.persistence(one),
            Becomes::Issuer(name) => match needless(name, &has_effect) {
                Some(why) => out.needless.push(format!("{shown} ({why})")),
                None => out.setting(name, Form::Same, None, one),
            },
            Becomes::Fallback(name) if is_set(name) => out.needless.push(format!("{shown} ({name} is set)")),
            Becomes::Fallback(name) => {
                match super::table::setting(name).and_then(|setting| setting.kind.parse(text).err()) {
                    // The value is for other programs too.
                    Some(why) => out.ignored.push(format!("{shown} ({name}: {why})")),
                    None => out.setting(name, Form::Same, None, one),
                }
            }
            Becomes::IdentityService => out.identity_service(one, &is_set),
            Becomes::Election => election.extend(out.positive(one).map(|millis| (one, millis))),
            Becomes::Bind => out.bind(one, used),
            // `bind` reads it.
            Becomes::Founder => {}
            Becomes::Foreign(setting) => out.foreign(setting, text.into(), one),
            Becomes::Ignored(why) => out.ignored.push(format!("{shown} ({why})")),
            Becomes::Always(why) => match boolean(text) {
                Some(true) => out.needless.push(format!("{shown} ({why})")),
                Some(false) => out.ignored.push(format!("{shown} ({why})")),
                None => out.problems.push(format!("{} is {text:?}: expected true or false", one.place())),
            },
            Becomes::Only { allowed, why, .. } if allowed.contains(&text.to_ascii_lowercase().as_str()) => {
                out.needless.push(format!("{shown} ({why})"));
            }
            Becomes::Only { refused, .. } => out.problems.push(format!("{} is {text:?}: {refused}", one.place())),
        }
    }
    // The environment takes precedence over the file.
    let rank = election.iter().map(|(one, _)| one.origin.rank()).max();
    election.retain(|(one, _)| Some(one.origin.rank()) == rank);
    if let Some((one, millis)) = election.iter().max_by_key(|(_, millis)| millis) {
        let names: Vec<&str> = election.iter().map(|(used, _)| used.shown.as_str()).collect();
        out.given.push(("cluster.electionTimeout", format!("{millis}ms"), one.origin.clone()));
        out.given.push(("cluster.heartbeat", format!("{}ms", millis / 5), one.origin.clone()));
        let how = "the larger value sets cluster.electionTimeout, a fifth of it cluster.heartbeat";
        out.changed.push(format!("{} ({how})", names.join(" and ")));
    }
    out.tell();
    out
}

/// Whether a storage provider is codeQ's embedded database.
pub(crate) fn is_pebble(provider: &str) -> bool {
    provider.trim().eq_ignore_ascii_case("pebble")
}

/// The reason why a part of the short form of a `jwks` provider has no effect.
fn needless(part: &str, is_set: &dyn Fn(&str) -> bool) -> Option<String> {
    let (side, _) = part.split_once(".jwks.")?;
    let (provider, url) = (format!("{side}.provider"), format!("{side}.jwks.url"));
    if is_set(&provider) {
        Some(format!("{provider} is set"))
    } else {
        (!is_set(&url)).then(|| format!("{url} is not set"))
    }
}

impl Translated {
    /// Translates `IDENTITY_SERVICE_URL` to the key set and the issuer of codeQ's identity service.
    fn identity_service(&mut self, used: &Used, is_set: &dyn Fn(&str) -> bool) {
        let Used { shown, text, origin, .. } = used;
        if is_set("auth.producer.provider") {
            return self.needless.push(format!("{shown} (auth.producer.provider is set)"));
        }
        let service = text.trim().trim_end_matches('/');
        let parts = [
            ("auth.producer.jwks.url", format!("{service}/v1/.well-known/jwks.json")),
            ("auth.producer.jwks.issuer", service.to_owned()),
        ];
        for (setting, value) in parts.into_iter().filter(|(setting, _)| !is_set(setting)) {
            self.mapped.push(format!("{shown} sets {setting}"));
            self.given.push((setting, value, origin.clone()));
        }
    }

    fn setting(&mut self, setting: &'static str, form: Form, changed: Option<&str>, used: &Used) {
        let Used { shown, text, origin, .. } = used;
        let text = match form {
            Form::Same | Form::Provider => Some(text.clone()),
            Form::Switch(on, off) => match boolean(text.trim()) {
                Some(is_on) => Some(if is_on { on } else { off }.into()),
                None => return self.problems.push(format!("{} is {text:?}: expected true or false", used.place())),
            },
            Form::Port => match self.positive(used) {
                Some(port) if port > u64::from(u16::MAX) => {
                    return self.problems.push(format!("{} is {text:?}: expected a port, up to 65535", used.place()));
                }
                port => port.map(|port| format!(":{port}")),
            },
            Form::Count => self.positive(used).map(|count| count.to_string()),
            Form::Seconds => self.positive(used).map(|seconds| format!("{seconds}s")),
            Form::Millis => self.positive(used).map(|millis| format!("{millis}ms")),
            Form::Ratio if ratio(text.trim()).is_some_and(|ratio| ratio > 0.0) => Some(text.clone()),
            Form::Ratio => {
                let text =
                    format!("{} is {text:?}, which is not above 0 and up to 1; the default applies", used.place());
                self.notices.push(Notice::warning(text));
                None
            }
        };
        let Some(text) = text else { return };
        let changed = if matches!(form, Form::Provider) && is_pebble(&text) {
            Some("pebble selects sqlite; existing Pebble files are not read")
        } else {
            changed
        };
        match changed {
            Some(how) => self.changed.push(format!("{shown} sets {setting} ({how})")),
            None => self.mapped.push(format!("{shown} sets {setting}")),
        }
        self.given.push((setting, text, origin.clone()));
    }

    /// Translates `BIND_ADDR`, and the port among `all`.
    fn host(&mut self, used: &Used, all: &[Used]) {
        let ports = all.iter().filter(|one| one.name.variable == "PORT");
        let port = ports.max_by_key(|one| one.origin.rank()).and_then(|port| self.positive(port)).unwrap_or(8080);
        let host = used.text.trim();
        let address =
            if host.parse::<Ipv6Addr>().is_ok() { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        self.mapped.push(format!("{} sets http.addr", used.shown));
        self.given.push(("http.addr", address, used.origin.clone()));
    }

    /// Parses a positive number. Otherwise adds a notice and returns `None`, because codeQ then uses its default.
    fn positive(&mut self, used: &Used) -> Option<u64> {
        let text = &used.text;
        match text.trim().parse::<i64>() {
            Ok(number) if number > 0 => u64::try_from(number).ok(),
            Ok(number) => {
                let text = format!("{} is {number}, which is treated as not set; the default applies", used.place());
                self.notices.push(Notice::warning(text));
                None
            }
            Err(_) => {
                self.problems.push(format!("{} is {text:?}: expected an integer", used.place()));
                None
            }
        }
    }

    /// Translates `PERSISTENCE_CONFIG`. Messages never contain its text, because it can contain a password.
    fn persistence(&mut self, used: &Used) {
        let (Used { shown, text, origin, .. }, at) = (used, used.place());
        let members = match serde_json::from_str::<serde_json::Map<String, serde_json::Value>>(text) {
            Ok(members) => members,
            Err(error) => {
                let place = format!("line {} column {}", error.line(), error.column());
                return self.problems.push(format!("{at}: expected a JSON object; error at {place}"));
            }
        };
        for (member, value) in members {
            let wrong = |what: &str| format!("{at}: {member} must be {what}");
            match (member.as_str(), value) {
                ("path", serde_json::Value::String(path)) => {
                    if !path.trim().is_empty() {
                        self.mapped.push(format!("{shown}.path sets dataDir"));
                        self.given.push(("dataDir", path, origin.clone()));
                    }
                }
                ("path", _) => self.problems.push(wrong("a string")),
                ("numShards", value) => match value.as_i64() {
                    Some(shards) => {
                        if shards > 1 {
                            self.changed.push(format!(
                                "{shown}.numShards sets shards (a queue uses all only with spreadQueues)"
                            ));
                        } else {
                            self.mapped.push(format!("{shown}.numShards sets shards"));
                        }
                        self.given.push(("shards", shards.max(1).to_string(), origin.clone()));
                    }
                    None => self.problems.push(wrong("an integer")),
                },
                ("fsyncOnCommit", serde_json::Value::Bool(true)) => {
                    self.mapped.push(format!("{shown}.fsyncOnCommit sets storage.durability"));
                    self.given.push(("storage.durability", "fsync".into(), origin.clone()));
                }
                ("fsyncOnCommit", serde_json::Value::Bool(false)) => {
                    self.changed.push(format!("{shown}.fsyncOnCommit sets storage.durability (codeQ ignores false)"));
                    self.given.push(("storage.durability", "buffered".into(), origin.clone()));
                }
                ("fsyncOnCommit", _) => self.problems.push(wrong("true or false")),
                ("addr" | "password", _) => self.ignored.push(format!("{shown}.{member} (no Redis)")),
                _ => self.problems.push(format!(
                    "{at}: unknown member {member}; expected path, numShards, fsyncOnCommit, addr or password"
                )),
            }
        }
    }

    fn foreign(&mut self, setting: &'static str, text: String, used: &Used) {
        self.foreign.push(format!("{} sets {setting}", used.shown));
        self.given.push((setting, text, used.origin.clone()));
    }

    /// Translates `BIND` to the peer listen address, and `NODE1` to `NODE9` to the initial members.
    fn bind(&mut self, used: &Used, all: &[Used]) {
        let host = used.text.trim();
        let is_whole = Kind::Addr.parse(host).is_ok();
        let address = match host.parse::<Ipv6Addr>() {
            Ok(v6) => format!("[{v6}]:{PEER_PORT}"),
            Err(_) if is_whole => host.into(),
            Err(_) => format!("{host}:{PEER_PORT}"),
        };
        self.foreign("cluster.raftAddr", address, used);
        let founders: Vec<&Used> = all.iter().filter(|one| matches!(one.name.becomes, Becomes::Founder)).collect();
        if let Some(first) = founders.first() {
            let names: Vec<&str> = founders.iter().map(|one| one.shown.as_str()).collect();
            self.foreign.push(format!("{} together set cluster.initialCluster", names.join(", ")));
            let list: Vec<&str> = founders.iter().map(|one| one.text.trim()).collect();
            self.given.push(("cluster.initialCluster", list.join(","), first.origin.clone()));
        }
    }

    fn tell(&mut self) {
        let kinds = [
            (false, "aliases in use", &self.mapped),
            (true, "codeQ settings that work differently here", &self.changed),
            (true, "codeQ settings without effect here", &self.ignored),
            (false, "redundant codeQ settings", &self.needless),
            (false, "settings of other programs in use", &self.foreign),
        ];
        for (is_warning, what, names) in kinds {
            if !names.is_empty() {
                let text = format!("{what}: {}", names.join(", "));
                self.notices.push(if is_warning { Notice::warning(text) } else { Notice::info(text) });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::setting;

    #[test]
    fn every_name_leads_somewhere_and_stands_there_once() {
        let mut seen = std::collections::BTreeSet::new();
        for name in NAMES {
            if let Becomes::Setting { name, .. } | Becomes::Issuer(name) | Becomes::Fallback(name) = name.becomes {
                assert!(setting(name).is_some(), "{name}");
            }
            for one in [name.variable, name.key].into_iter().filter(|one| !one.is_empty()) {
                assert!(seen.insert(one), "{one} is a duplicate");
                assert!(setting(one).is_none(), "{one} is a setting of ours");
            }
            if let Becomes::Only { allowed, .. } = name.becomes {
                assert!(allowed.iter().all(|word| boolean(word) != Some(true)), "a refused feature cannot be on");
            }
        }
    }
}
