//! Validates combinations of settings, and builds the server's configuration from them.

use std::path::Path;

use base::Millis;
use cluster::{Clock, Durability, Identity, NodeConfig, Room};
use queue::policy::{LeaseBounds, Retention};
use queue::{Backoff, BackoffPolicy, Policy};

use crate::access::{self, Access};
use crate::cluster::Meeting;
use crate::files::Files;
use crate::kinds::{DAY, KIB, LEVELS, networks};
use crate::notice::{Notice, Refused};
use crate::settings::{
    ArtifactSettings, BackupSettings, DashboardMode, DashboardSettings, Dialect, GrpcSettings, HttpSettings, Limits,
    Release, Settings, TraceSettings,
};
use crate::sources::Reading;
use crate::table::room;
use crate::values::{Origin, Values};
use crate::{cluster as cluster_settings, dialect, disk, ineffective, literals, memory, show, sso, traces, webhooks};
use auth::rate_limits::{Rate, Rates};

/// Default leader lease, unless the election timeout requires a shorter one.
const LEADER_LEASE: Millis = Millis(400);

/// The retention of dead letters without a time: a thousand years, which members of every release can apply.
const UNTIL_HANDLED: Millis = Millis(1_000 * 365 * DAY);

/// The configuration of a server process.
#[derive(Clone, Debug)]
pub struct Configuration {
    /// Settings of the server.
    pub settings: Settings,
    /// Settings of the process log.
    pub log: LogSettings,
    /// Name of this deployment.
    pub env: String,
    /// The dialect, and the reason for it. `None` for the default.
    pub dialect: Option<Notice>,
    /// Notices for the operator, in order.
    pub notices: Vec<Notice>,
}

/// Settings of the process log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// A level, then `target=level` pairs, separated by commas.
    pub filter: String,
    /// Format. `None` means text on a terminal, otherwise JSON.
    pub format: Option<LogFormat>,
    /// Whether the user has set a level or the format.
    pub is_given: bool,
}

/// Log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// Plain text.
    Text,
    /// One JSON object per line.
    Json,
}

impl Reading {
    /// Validates the settings, including against the identity recorded in the data directory, and builds the
    /// configuration.
    ///
    /// # Errors
    /// All problems with the settings.
    pub fn configuration(&self) -> Result<Configuration, Refused> {
        let values = &self.values;
        let (mut notices, mut problems) = (self.notices.clone(), self.problems.clone());
        literals::check(values, &self.tagged_names, &mut notices, &mut problems);
        let access = access::decide(values, &mut notices, &mut problems);
        // An unreadable directory is reported when the server starts.
        let recorded = cluster::recorded_identity(values.text("dataDir").as_ref()).ok().flatten();
        let meeting = cluster_settings::decide(values, &access, recorded.as_ref(), &mut notices, &mut problems);
        let tracing = traces::decide(values, &mut notices, &mut problems);
        check_combinations(values, &mut problems);
        webhooks::check(values, &mut notices, &mut problems);
        sso::check(values, &access.auth, &mut problems);
        memory::check(values, memory::limit(), &mut notices, &mut problems);
        if let Some(recorded) = &recorded {
            check_directory(values, recorded, &mut problems);
        }
        access::judge_weaknesses(values, &mut notices, &mut problems);
        if !problems.is_empty() {
            return Err(Refused(problems));
        }
        if values.text("storage.durability") == "buffered" {
            let text = format!(
                "{}: a power failure can lose acknowledged writes since the last sync",
                values.told("storage.durability")
            );
            notices.push(Notice::warning(text));
        }
        notices.extend(ineffective::notices(values));
        if trusts_role_header(values) && access.auth.open.is_none() {
            let text = "the request header X-Role: ADMIN makes every producer an administrator of its tenant, as in \
                        codeQ (auth.trustRoleHeader)";
            notices.push(Notice::info(text));
        }
        let log = LogSettings {
            filter: log_filter(values),
            format: values
                .maybe_text("log.format")
                .map(|name| if name == "json" { LogFormat::Json } else { LogFormat::Text }),
            is_given: ["log.level", "log.raftLevel", "log.format"].iter().any(|name| values.is_given(name)),
        };
        Ok(Configuration {
            settings: settings_of(values, access, meeting, tracing),
            log,
            env: values.text("env").into(),
            dialect: dialect::notice(values, self.inferred_dialect.as_ref()),
            notices,
        })
    }
}

fn settings_of(values: &Values, access: Access, mut meeting: Meeting, tracing: Option<TraceSettings>) -> Settings {
    let Access { addr, client_addr, grpc_addrs, auth, encryption, roles } = access;
    let sso = sso::settings(values, &auth);
    let dialect = dialect_of(values);
    Settings {
        files: Files { peers: meeting.encryption.take(), http: encryption, roles },
        node: node_of(values, meeting),
        shard_threads: values.maybe_number("shardThreads").map(|threads| threads as usize),
        scrub_interval: values.duration("storage.scrubInterval"),
        accepted_secret: values.maybe_text("cluster.acceptedSecret").map(|secret| secret.as_bytes().into()),
        join_timeout: values.maybe_duration("cluster.joinTimeout"),
        policy: policy_of(values),
        http: HttpSettings {
            addr,
            client_addr,
            header_timeout: values.duration("http.headerTimeout"),
            body_timeout: values.duration("http.bodyTimeout"),
            idle_timeout: values.duration("http.idleTimeout"),
            header_bytes_max: values.count("http.maxHeaderBytes"),
            connections_max: values.count("http.maxConnections"),
            threads: match values.maybe_number("http.threads") {
                Some(threads) => threads as usize,
                None => std::thread::available_parallelism().map_or(1, usize::from),
            },
            dialect,
            trusts_role_header: trusts_role_header(values),
        },
        grpc: GrpcSettings {
            on_http_port: values.flag("grpc.onHttpPort"),
            addrs: grpc_addrs,
            receive_bytes_max: values.count("grpc.maxReceiveBytes"),
            reply_bytes_max: values.count("grpc.maxReplyBytes"),
            batch_max: u16::try_from(values.number("grpc.maxBatch")).expect("the table bounds it"),
            ready_per_stream_max: values.count("grpc.maxReadyPerStream"),
            events_in_work_max: values.count("grpc.maxEventsInWork"),
            streams_max: values.count("grpc.maxStreams"),
            stream_window: u32::try_from(values.number("grpc.streamWindow")).expect("the table bounds it"),
            connection_window: u32::try_from(values.number("grpc.connectionWindow")).expect("the table bounds it"),
            ping_interval: values.duration("grpc.pingInterval"),
            drain_grace: values.duration("grpc.drainGrace").min(values.duration("drainTimeout")),
            release: match values.text("grpc.releaseOnDisconnect") {
                "all" => Release::All,
                "none" => Release::None,
                _ => Release::Unsent,
            },
        },
        auth,
        limits: Limits {
            names: dialect.names(),
            body_bytes_max: values.count("limits.maxBodyBytes"),
            payload_bytes_max: values.count("limits.maxPayloadBytes"),
            result_bytes_max: values.count("limits.maxResultBytes"),
            batch_create_max: values.count("limits.batchCreate"),
            batch_results_max: values.count("limits.batchResults"),
            batch_claim_max: values.count("limits.batchClaim"),
            delay_max: values.duration("queue.maxDelay"),
            waiters_max: values.count("limits.waiters"),
            waiters_per_tenant_max: values
                .maybe_number("limits.waitersPerTenant")
                .unwrap_or(values.number("limits.waiters")) as usize,
            result_reserve_bytes: values.number("storage.resultReserveBytes"),
            live_tasks_max: values.number("limits.maxLiveTasks"),
            bulk_rate_max: values.number("operations.maxRate"),
            event_streams_max: values.count("limits.eventStreams"),
            events_max: values.count("events.maxEntries"),
            events_kept_for: values.duration("events.retention"),
            payload_cache_bytes: values.count("storage.payloadCacheBytes"),
            pending_body_bytes_max: values.count("limits.pendingBodyBytes"),
            memory_budget: Some(values.number("memory.budget")).filter(|budget| *budget > 0),
            memory_budget_is_default: !values.is_given("memory.budget"),
        },
        rates: Rates {
            producer: rate(values, "producer"),
            worker: rate(values, "worker"),
            admin: rate(values, "admin"),
            webhook: rate(values, "webhook"),
        },
        artifacts: ArtifactSettings {
            directory: (values.text("artifacts.mode") == "directory").then(|| {
                match values.maybe_text("artifacts.dir") {
                    Some(directory) => directory.into(),
                    None => Path::new(values.text("dataDir")).join("artifacts"),
                }
            }),
            count_max: values.count("limits.maxArtifacts"),
            bytes_max: values.count("limits.maxArtifactBytes"),
        },
        webhooks: webhooks::settings_of(values),
        tracing,
        follower_redirects: values.text("followerWrites") == "redirect",
        leader_lease: leader_lease(values),
        backup: BackupSettings {
            directory: values.maybe_text("backup.dir").map(Into::into),
            interval: values.duration("backup.interval"),
            keep: values.count("backup.keep"),
        },
        drain_delay: values.duration("drainDelay"),
        drain_timeout: values.duration("drainTimeout"),
        metrics_enabled: values.flag("metrics.enabled"),
        read_only: values.flag("readOnly"),
        spreads_queues: values.flag("spreadQueues"),
        metrics_commands_max: values.count("metrics.maxCommands"),
        metrics_by_tenant: values.flag("metrics.tenantLabel"),
        shown: show::list(values),
        raft: values.flag("cluster.raft"),
        dashboard: DashboardSettings {
            mode: match values.text("ui") {
                "read-only" => DashboardMode::ReadOnly,
                "off" => DashboardMode::Off,
                _ => DashboardMode::Full,
            },
            sso,
            trusted_proxies: values.maybe_text("http.trustedProxies").and_then(networks).unwrap_or_default(),
            streams_max: values.count("limits.dashboardStreams"),
        },
    }
}

fn dialect_of(values: &Values) -> Dialect {
    match values.text("http.dialect") {
        "codeq" => Dialect::Codeq,
        _ => Dialect::Native,
    }
}

/// Whether codeQ's development mode is on. codeQ enables it by default; here, `env` must be set explicitly.
fn trusts_role_header(values: &Values) -> bool {
    let by_default = || dialect_of(values) == Dialect::Codeq && access::is_for_development(values);
    values.maybe_flag("auth.trustRoleHeader").unwrap_or_else(by_default)
}

/// The rate limit of a bucket. `None`: unlimited.
fn rate(values: &Values, bucket: &str) -> Option<Rate> {
    let per_minute = values.number(&format!("rateLimit.{bucket}.requestsPerMinute"));
    let burst = values.number(&format!("rateLimit.{bucket}.burstSize"));
    (per_minute > 0 && burst > 0).then_some(Rate { per_minute, burst })
}

/// Default of `cluster.raftStatusLog` if `BIND` is set. Matches the program that `BIND` comes from.
const STATUS_LOG: Millis = Millis(5_000);

fn room_of(values: &Values, name: &str) -> Option<Room> {
    values.maybe_text(name).map(|text| room(text).expect("the table bounds it"))
}

fn node_of(values: &Values, meeting: Meeting) -> NodeConfig {
    let is_beside_bind = match &values.get("cluster.raftAddr").origin {
        Origin::Codeq(name) => *name == "BIND",
        Origin::Environment(name) => name == "BIND",
        _ => false,
    };
    let disk = disk::defaults(values);
    NodeConfig {
        name: meeting.name,
        name_is_given: values.is_given("cluster.nodeId"),
        data: disk::data(values),
        is_single: !values.flag("cluster.raft"),
        peers: meeting.peers,
        url: meeting.url,
        shards: disk::shards(values),
        durability: match values.text("storage.durability") {
            "buffered" => Durability::Buffered(values.duration("storage.bufferedSyncInterval")),
            _ => Durability::Fsync,
        },
        segment_bytes: values.number("storage.segmentBytes"),
        checkpoint_interval: values.duration("storage.checkpointInterval"),
        checkpoint_log_bytes: values.number("storage.checkpointLogBytes"),
        inbox_depth: values.count("limits.inboxDepth"),
        leader_wait: values.duration("cluster.leaderWait"),
        trailing_log_bytes: values.number("storage.trailingLogBytes"),
        propose_timeout: values.duration("cluster.proposeTimeout"),
        election_timeout: values.duration("cluster.electionTimeout"),
        heartbeat: values.duration("cluster.heartbeat"),
        disk_low: room_of(values, "storage.diskLow").unwrap_or(disk.disk_low),
        disk_critical: room_of(values, "storage.diskCritical").unwrap_or(disk.disk_critical),
        status_log: values.maybe_duration("cluster.raftStatusLog").unwrap_or(if is_beside_bind {
            STATUS_LOG
        } else {
            Millis(0)
        }),
        events_max: values.count("cluster.eventsMax"),
        entry_operations_max: values.count("raft.maxEntryOps"),
        entry_bytes_max: values.count("raft.maxEntryBytes"),
        clock: Clock::default(),
    }
}

fn policy_of(values: &Values) -> Policy {
    let named = values.text("queue.backoff.policy");
    let policy = BackoffPolicy::NAMES.into_iter().find(|(_, name)| *name == named);
    Policy {
        lease: LeaseBounds {
            default: values.duration("queue.lease.default"),
            min: values.duration("queue.lease.min"),
            max: values.duration("queue.lease.max"),
        },
        max_attempts: u32::try_from(values.number("queue.maxAttempts")).expect("the table bounds it"),
        backoff: Backoff {
            policy: policy.expect("the table has the names of all policies").0,
            base: values.duration("queue.backoff.base"),
            max: values.duration("queue.backoff.max"),
        },
        idempotency_window: values.duration("queue.idempotencyWindow"),
        retention: Retention {
            completed: values.duration("queue.retention.completed"),
            failed: values.duration("queue.retention.failed"),
            dead: values.maybe_duration("queue.retention.deadLettered").unwrap_or(UNTIL_HANDLED),
        },
        error_bytes_max: values.count("limits.maxErrorBytes"),
        history_entries_max: u32::try_from(values.number("history.maxEntries")).expect("the table bounds it"),
    }
}

/// The leader lease. The default stays below the election timeout.
fn leader_lease(values: &Values) -> Millis {
    let below = Millis(values.duration("cluster.electionTimeout").0 * 4 / 5);
    values.maybe_duration("cluster.leaderLease").unwrap_or(below.min(LEADER_LEASE))
}

/// Refuses contradictory combinations. Each message names both settings with their values and origins.
fn check_combinations(values: &Values, problems: &mut Vec<String>) {
    let mut ordered = |low: &str, high: &str| {
        values.refuse_if(values.duration(low) > values.duration(high), &[low, high], problems, || {
            format!("{} exceeds {}", values.told(low), values.told(high))
        });
    };
    ordered("queue.lease.min", "queue.lease.default");
    ordered("queue.lease.default", "queue.lease.max");
    ordered("queue.backoff.base", "queue.backoff.max");
    ordered("webhook.backoffBase", "webhook.backoffMax");
    for (name, remedy) in [
        ("metrics.requireToken", "give the scraper a token with the cluster role metrics"),
        ("grpc.enforceTokenExpiry", "let the clients of streams renew their tokens"),
    ] {
        values.refuse_if(!values.flag(name), &[name], problems, || {
            format!("{} is not allowed; remove it, and {remedy}", values.told(name))
        });
    }
    let (heartbeat, timeout) = ("cluster.heartbeat", "cluster.electionTimeout");
    let fifth = Millis(values.duration(timeout).0 / 5);
    values.refuse_if(values.duration(heartbeat) > fifth, &[heartbeat, timeout], problems, || {
        format!("{} exceeds a fifth of {}", values.told(heartbeat), values.told(timeout))
    });
    let lease = "cluster.leaderLease";
    let is_long = values.maybe_duration(lease).is_some_and(|length| length >= values.duration(timeout));
    values.refuse_if(is_long, &[lease, timeout], problems, || {
        format!("{} must be less than {}", values.told(lease), values.told(timeout))
    });
    for bucket in ["producer", "worker", "admin", "webhook"] {
        let names = ["requestsPerMinute", "burstSize"].map(|name| format!("rateLimit.{bucket}.{name}"));
        let [rate, burst] = names.each_ref().map(String::as_str);
        let is_half = (values.number(rate) > 0) != (values.number(burst) > 0);
        values.refuse_if(is_half, &[rate, burst], problems, || {
            format!(
                "{} requires {}: a rate limit needs both to be greater than 0, or neither",
                values.told(rate),
                values.told(burst)
            )
        });
    }
    for whole in ["limits.maxBodyBytes", "grpc.maxReceiveBytes", "grpc.maxReplyBytes"] {
        for part in ["limits.maxPayloadBytes", "limits.maxResultBytes"] {
            let room = values.number(whole).saturating_sub(64 * KIB);
            values.refuse_if(values.number(part) > room, &[part, whole], problems, || {
                format!("{} must be at least 64KiB less than {}", values.told(part), values.told(whole))
            });
        }
    }
}

/// Refuses fixed settings that differ from the data directory.
fn check_directory(values: &Values, identity: &Identity, problems: &mut Vec<String>) {
    let mut differs = |name: &str, recorded: &str| {
        let given = values.shown(name);
        values.refuse_if(given != recorded, &[name, "dataDir"], problems, || {
            let anew = match name {
                "shards" => {
                    ". To keep the tasks, move them there with codeq export --all-tenants and codeq import. With \
                     Docker Compose, docker compose down --volumes deletes them instead"
                }
                _ => "",
            };
            format!(
                "{} cannot change after the data directory is created, and {} has {recorded}; use {recorded}, or \
                 another directory{anew}",
                values.told(name),
                values.told("dataDir")
            )
        });
    };
    differs("storage.provider", &identity.provider);
    if identity.cluster != 0 {
        differs("shards", &identity.shards.to_string());
    }
    if values.is_given("cluster.nodeId") {
        differs("cluster.nodeId", &identity.node);
    }
}

/// The log filter. The target `raft` has the general level unless `log.raftLevel` is set. If the general level was set
/// under codeQ's name, `raft` logs at least at `info`, so that elections are visible.
fn log_filter(values: &Values) -> String {
    let level = values.text("log.level");
    let place = |level: &str| LEVELS.iter().position(|known| *known == level);
    let own = values.maybe_text("log.raftLevel");
    let general = level.split(',').next().unwrap_or_default();
    let raft = match own {
        Some(own) => own,
        None if values.get("log.level").as_codeq && place(general) < place("info") => "info",
        None => return level.into(),
    };
    format!("{level},raft={raft}")
}
