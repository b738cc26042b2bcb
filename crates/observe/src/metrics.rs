//! Collects metrics and writes the response of `/metrics`. [`families`] defines the names, types, labels and
//! descriptions.

mod selection;
mod usage;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use base::Millis;
use cluster::view::{Contact, Inspection};
use cluster::{Handle, Histogram, Role};
use parking_lot::Mutex;
use queue::outcome::QueueStats;
use queue::{QueueMachine, Signal, State, Transition};

use crate::duties::{CallCounts, LastBackup};
use crate::families::{self, Family};
use crate::observer::Observer;
use crate::traces::Traces;
use auth::rate_limits::RateLimits;

/// Upper bounds of the latency buckets, in seconds.
const LATENCY_BUCKETS: [f64; 14] =
    [0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0, 3600.0];

/// Task metrics by queue name.
pub struct Metrics {
    commands: Mutex<BTreeMap<Queue, Counts>>,
    /// Maximum number of queues. Further ones are counted as `other`. `selection` chooses them.
    commands_max: usize,
    by_tenant: bool,
    /// Number of live tasks that this node has only on disk.
    pub tasks_paged: AtomicU64,
    /// Number of batches that have not ended, in the shards that this node leads.
    pub batches_open: AtomicU64,
    /// Age of the oldest of them.
    pub batch_oldest_age_ms: AtomicU64,
    /// Number of schedules that cannot create a due task, in the shards that this node leads.
    pub schedules_blocked: AtomicU64,
    /// Number of producer sessions in all shards.
    pub sessions: AtomicU64,
    /// Number of producer sessions that the shards have forgotten early.
    pub sessions_forgotten: AtomicU64,
    /// Number of this node's settings for which a leader has other values.
    pub(crate) settings_overridden: AtomicU64,
    /// The calls of webhooks, and the subscriptions.
    pub calls: CallCounts,
    /// The last automatic backup.
    pub last_backup: LastBackup,
}

/// The label values that identify a queue.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Queue {
    command: Arc<str>,
    /// `None`: the queues of all tenants with this name are counted together.
    tenant: Option<Arc<str>>,
}

impl Queue {
    /// The label values of a sample, with those of the family's labels after `command`.
    fn with<'a>(&'a self, others: &[&'a str]) -> Vec<&'a str> {
        std::iter::once(&*self.command).chain(others.iter().copied()).chain(self.tenant.as_deref()).collect()
    }
}

#[derive(Default)]
struct Counts {
    created: u64,
    claimed: u64,
    expired: u64,
    completed: Latency,
    failed: Latency,
}

/// The time from creation to finish, as a histogram.
#[derive(Default)]
struct Latency {
    buckets: [u64; LATENCY_BUCKETS.len()],
    count: u64,
    sum_ms: u64,
}

impl Metrics {
    /// Creates metrics for at most `commands_max` queues. `by_tenant`: they have the label `tenant`.
    pub fn new(commands_max: usize, by_tenant: bool) -> Metrics {
        Metrics {
            commands: Mutex::new(BTreeMap::new()),
            commands_max,
            by_tenant,
            tasks_paged: AtomicU64::new(0),
            batches_open: AtomicU64::new(0),
            batch_oldest_age_ms: AtomicU64::new(0),
            schedules_blocked: AtomicU64::new(0),
            sessions: AtomicU64::new(0),
            sessions_forgotten: AtomicU64::new(0),
            settings_overridden: AtomicU64::new(0),
            calls: CallCounts::default(),
            last_backup: LastBackup::default(),
        }
    }

    fn labels(&self, tenant: &Arc<str>, command: &Arc<str>) -> Queue {
        Queue { command: command.clone(), tenant: self.by_tenant.then(|| tenant.clone()) }
    }

    /// The labels of all queues without series of their own.
    fn others(&self) -> Queue {
        self.labels(&"other".into(), &"other".into())
    }

    /// The counters of a queue, or of all others if there are too many.
    fn counts<'a>(
        &self,
        queues: &'a mut BTreeMap<Queue, Counts>,
        tenant: &Arc<str>,
        command: &Arc<str>,
    ) -> &'a mut Counts {
        let mut queue = self.labels(tenant, command);
        if queues.len() >= self.commands_max && !queues.contains_key(&queue) {
            queue = self.others();
        }
        queues.entry(queue).or_default()
    }

    /// Writes all metrics in the Prometheus text format.
    pub fn render(
        &self,
        queues: &[QueueStats],
        node: &Handle<QueueMachine>,
        waiting: usize,
        (event_streams, grpc_streams): (usize, usize),
        backup: Option<Millis>,
    ) -> String {
        let mut out = String::with_capacity(16 << 10);
        let selected = self.select(queues, crate::clock::now());
        self.render_commands(&mut out);
        self.render_depths(&mut out, queues, &selected);
        one(&mut out, &families::TASKS_PAGED, self.tasks_paged.load(Relaxed) as f64);
        one(&mut out, &families::BATCHES_OPEN, self.batches_open.load(Relaxed) as f64);
        one(&mut out, &families::BATCH_OLDEST_AGE, self.batch_oldest_age_ms.load(Relaxed) as f64 / 1000.0);
        one(&mut out, &families::SCHEDULES_BLOCKED, self.schedules_blocked.load(Relaxed) as f64);
        one(&mut out, &families::SESSIONS, self.sessions.load(Relaxed) as f64);
        one(&mut out, &families::SESSIONS_FORGOTTEN, self.sessions_forgotten.load(Relaxed) as f64);
        one(&mut out, &families::SETTINGS_OVERRIDDEN, self.settings_overridden.load(Relaxed) as f64);
        render_node(&mut out, node, waiting);
        one(&mut out, &families::EVENT_STREAMS, event_streams as f64);
        one(&mut out, &families::GRPC_STREAMS, grpc_streams as f64);
        let alarms = node.inspect().alarms();
        head(&mut out, &families::ALARMS);
        for name in cluster::AlarmKind::ALL.iter().map(|kind| kind.name()) {
            let raised = alarms.iter().filter(|alarm| alarm.kind == name).count();
            line(&mut out, &families::ALARMS, &[name], raised as f64);
        }
        if let Some(age) = backup {
            one(&mut out, &families::BACKUP_AGE, age.0 as f64 / 1e3);
        }
        out
    }

    fn render_commands(&self, out: &mut String) {
        let commands = self.commands.lock();
        let mut counter = |family: &Family, value: &dyn Fn(&Counts) -> u64| {
            head(out, family);
            for (queue, counts) in commands.iter() {
                line(out, family, &queue.with(&[]), value(counts) as f64);
            }
        };
        counter(&families::CREATED, &|counts| counts.created);
        counter(&families::CLAIMED, &|counts| counts.claimed);
        counter(&families::EXPIRED, &|counts| counts.expired);
        let ended = |counts: &Counts| [("COMPLETED", counts.completed.count), ("FAILED", counts.failed.count)];
        head(out, &families::COMPLETED);
        for (queue, counts) in commands.iter() {
            for (status, count) in ended(counts) {
                line(out, &families::COMPLETED, &queue.with(&[status]), count as f64);
            }
        }
        head(out, &families::LATENCY);
        for (queue, counts) in commands.iter() {
            for (status, latency) in [("COMPLETED", &counts.completed), ("FAILED", &counts.failed)] {
                let mut below = 0;
                let buckets = LATENCY_BUCKETS.iter().zip(latency.buckets).map(|(bound, count)| {
                    below += count;
                    (*bound, below)
                });
                let sum = latency.sum_ms as f64 / 1000.0;
                buckets_of(out, &families::LATENCY, &queue.with(&[status]), buckets, (latency.count, sum));
            }
        }
    }

    fn render_depths(&self, out: &mut String, queues: &[QueueStats], selected: &BTreeSet<Queue>) {
        let now = crate::clock::now();
        // The number of tasks by state, and the age of the oldest ready one.
        let mut depths: BTreeMap<Queue, ([u64; 4], Option<u64>)> = BTreeMap::new();
        for queue in queues {
            let depth = &queue.depth;
            let labels = Some(self.labels(&queue.tenant, &queue.command)).filter(|labels| selected.contains(labels));
            let (sums, oldest) = depths.entry(labels.unwrap_or_else(|| self.others())).or_default();
            for (sum, count) in sums.iter_mut().zip([depth.ready_total(), depth.delayed, depth.leased, depth.dead]) {
                *sum += count;
            }
            *oldest = (*oldest).max(queue.oldest_ready.map(|since| now.saturating_sub(since.0)));
        }
        head(out, &families::QUEUE_DEPTH);
        for (queue, (counts, _)) in &depths {
            for (state, count) in ["ready", "delayed", "in_progress", "dlq"].into_iter().zip(counts) {
                line(out, &families::QUEUE_DEPTH, &queue.with(&[state]), *count as f64);
            }
        }
        head(out, &families::DLQ_DEPTH);
        for (queue, (counts, _)) in &depths {
            line(out, &families::DLQ_DEPTH, &queue.with(&[]), counts[3] as f64);
        }
        head(out, &families::OLDEST_READY);
        for (queue, (_, oldest)) in &depths {
            if let Some(age) = oldest {
                line(out, &families::OLDEST_READY, &queue.with(&[]), *age as f64 / 1e3);
            }
        }
    }
}

impl Observer for Metrics {
    fn observe(&self, signals: &[Signal]) {
        let mut commands = self.commands.lock();
        for signal in signals {
            let Signal::Tasks { ref tenant, ref command, transition, count } = *signal else { continue };
            let counts = self.counts(&mut commands, tenant, command);
            match transition {
                Transition::Created => counts.created += count,
                Transition::Claimed { .. } => counts.claimed += count,
                Transition::LeaseExpired => counts.expired += count,
                Transition::Retried => {}
                Transition::Ended { state, lived, .. } => {
                    let latency = if state == State::Completed { &mut counts.completed } else { &mut counts.failed };
                    latency.count += count;
                    latency.sum_ms += lived.0 * count;
                    let seconds = lived.0 as f64 / 1000.0;
                    if let Some(bucket) = LATENCY_BUCKETS.iter().position(|bound| seconds <= *bound) {
                        latency.buckets[bucket] += count;
                    }
                }
            }
        }
    }
}

/// Writes the remaining validity of the certificates, in seconds, by port.
pub fn render_certificates(out: &mut String, certificates: &[(&str, i64)]) {
    if certificates.is_empty() {
        return;
    }
    head(out, &families::CERTIFICATE_LEFT);
    for (port, left) in certificates {
        line(out, &families::CERTIFICATE_LEFT, &[port], *left as f64);
    }
}

/// Writes the number of requests that exceeded their rate limit.
pub fn render_rate_limits(out: &mut String, limits: &RateLimits) {
    head(out, &families::RATE_LIMITED);
    for (quota, hits) in limits.hits() {
        line(out, &families::RATE_LIMITED, &[quota.scope(), quota.name()], hits as f64);
    }
}

/// Writes the number of spans for the trace collector.
pub fn render_traces(out: &mut String, traces: &Traces) {
    let Some(crate::traces::Counts { sent, dropped }) = traces.counts() else { return };
    head(out, &families::SPANS);
    line(out, &families::SPANS, &["sent"], sent.load(Relaxed) as f64);
    line(out, &families::SPANS, &["dropped"], dropped.load(Relaxed) as f64);
}

/// Writes the outgoing calls and the subscriptions.
pub fn render_webhooks(out: &mut String, counts: &CallCounts, commands_max: usize) {
    let mut calls: BTreeMap<(&str, Arc<str>, &str), u64> = BTreeMap::new();
    for (kind, command, outcome, count) in counts.calls() {
        let command = if calls.len() < commands_max { command } else { "other".into() };
        *calls.entry((kind, command, outcome)).or_default() += count;
    }
    head(out, &families::WEBHOOKS);
    for ((kind, command, outcome), count) in &calls {
        line(out, &families::WEBHOOKS, &[kind, command, outcome], *count as f64);
    }
    head(out, &families::SUBSCRIPTIONS);
    for (command, count) in with_others(counts.subscriptions(), commands_max) {
        line(out, &families::SUBSCRIPTIONS, &[&command], count as f64);
    }
}

/// Keeps the first `commands_max` queues, and counts all further ones as `other`.
fn with_others(counts: BTreeMap<Arc<str>, u64>, commands_max: usize) -> BTreeMap<Arc<str>, u64> {
    let mut kept = BTreeMap::new();
    for (place, (command, count)) in counts.into_iter().enumerate() {
        *kept.entry(if place < commands_max { command } else { "other".into() }).or_default() += count;
    }
    kept
}

fn render_node(out: &mut String, node: &Handle<QueueMachine>, waiting: usize) {
    let counters = node.counters();
    let read = |counter: &AtomicU64| counter.load(Relaxed) as f64;
    one(out, &families::OPERATIONS, read(&counters.operations));
    one(out, &families::ENTRIES, read(&counters.entries));
    one(out, &families::SYNCS, read(&counters.log_syncs));
    one(out, &families::WRITTEN, read(&counters.log_bytes));
    one(out, &families::REFUSED, read(&counters.refused));
    one(out, &families::TURNS, read(&counters.turns));
    one(out, &families::INBOX_DEPTH, node.queued() as f64);
    one(out, &families::WAITERS, waiting as f64);
    head(out, &families::STORAGE);
    line(out, &families::STORAGE, &["log"], read(&counters.log_size));
    if let Some(bytes) = node.inspect().measured.checkpoint_bytes {
        line(out, &families::STORAGE, &["checkpoint"], bytes as f64);
    }
    let seconds = |micros: u64| micros as f64 / 1e6;
    histogram(out, &families::CHECKPOINT, &counters.checkpoint_time, &seconds);
    one(out, &families::SCRUBBED, read(&counters.scrubbed_bytes));
    one(out, &families::SCRUB_PASSES, read(&counters.scrub_passes));
    one(out, &families::DAMAGE_FOUND, read(&counters.damage_found));
    one(out, &families::REBUILDS, read(&counters.rebuilds));
    let count = |count: u64| count as f64;
    histogram(out, &families::COMMIT, &counters.commit_time, &seconds);
    histogram(out, &families::APPLY, &counters.apply_time, &seconds);
    histogram(out, &families::SYNC, &counters.sync_time, &seconds);
    histogram(out, &families::BATCH, &counters.batch_operations, &count);
    render_groups(out, node);
    head(out, &families::BUILD_INFO);
    line(
        out,
        &families::BUILD_INFO,
        &[env!("CARGO_PKG_VERSION"), option_env!("CODEQ_COMMIT").unwrap_or_default()],
        1.0,
    );
    head(out, &families::BUILD_DEVELOPMENT);
    line(out, &families::BUILD_DEVELOPMENT, &[], f64::from(is_development_build()));
}

/// Whether this program was built without `--release`. Only reports may depend on it.
pub fn is_development_build() -> bool {
    env!("CODEQ_BUILD_PROFILE") == "debug"
}

fn render_groups(out: &mut String, node: &Handle<QueueMachine>) {
    let look = node.inspect();
    let groups = &look.shards;
    let mut group = |family: &Family, value: &dyn Fn(&cluster::ShardStatus) -> u64| {
        head(out, family);
        for shard in groups {
            line(out, family, &[&shard.shard.to_string()], value(shard) as f64);
        }
    };
    group(&families::TERM, &|shard| shard.consensus.term.0);
    group(&families::COMMIT_INDEX, &|shard| shard.consensus.commit.0);
    group(&families::APPLIED_INDEX, &|shard| shard.applied.0);
    group(&families::CHECKPOINT_INDEX, &|shard| shard.checkpoint.0);
    group(&families::IS_LEADER, &|shard| u64::from(shard.ready));
    group(&families::SKIPPED, &|shard| shard.skipped);
    group(&families::HAS_LEADER, &|shard| u64::from(shard.consensus.leader != 0));
    head(out, &families::ROLE);
    for shard in groups {
        for (role, played) in ROLES {
            let plays = f64::from(u8::from(shard.consensus.role == played));
            line(out, &families::ROLE, &[&shard.shard.to_string(), role], plays);
        }
    }
    head(out, &families::LAST_CONTACT);
    for shard in groups {
        if let Some(heard) = node.contact_age(shard.shard) {
            line(out, &families::LAST_CONTACT, &[&shard.shard.to_string()], heard.0 as f64 / 1000.0);
        }
    }
    let quorum = look.quorum();
    let reaches = quorum.needed > 0 && quorum.reachable >= quorum.needed;
    one(out, &families::QUORUM_REACHABLE, f64::from(u8::from(reaches)));
    one(out, &families::FAILURE_TOLERANCE, quorum.failure_tolerance as f64);
    render_members(out, &look);
    let counters = node.counters();
    head(out, &families::ELECTIONS);
    for (cause, result, count) in counters.elections.all() {
        line(out, &families::ELECTIONS, &[cause, result], count as f64);
    }
    histogram(out, &families::OUTAGE, &counters.outages, &|micros| micros as f64 / 1e6);
    one(out, &families::LEADER_CHANGES, counters.leader_changes.load(Relaxed) as f64);
    one(out, &families::EVENTS_LOST, node.events_lost() as f64);
}

/// Writes the metrics of the members, as seen by this node.
fn render_members(out: &mut String, look: &Inspection) {
    let present = present(look);
    let nodes = look.nodes().nodes;
    head(out, &families::MEMBER_HEALTHY);
    for name in present.keys() {
        let is_healthy = nodes.iter().any(|node| node.name == *name && node.healthy);
        line(out, &families::MEMBER_HEALTHY, &[name], f64::from(u8::from(is_healthy)));
    }
    let others = || present.iter().filter(|(_, id)| **id != look.id);
    let mut of_peers = |family: &Family, value: &dyn Fn(Contact) -> Option<f64>| {
        head(out, family);
        for (name, id) in others() {
            if let Some(value) = value(look.contacts.get(id).copied().unwrap_or_default()) {
                line(out, family, &[name], value);
            }
        }
    };
    of_peers(&families::PEER_UP, &|contact| Some(f64::from(u8::from(contact.connected))));
    of_peers(&families::PEER_RTT, &|contact| contact.rtt_micros.map(|micros| micros as f64 / 1e6));
    head(out, &families::PEER_LAG);
    for shard in &look.shards {
        let progress = look.progress.get(&shard.shard);
        for (name, id) in others() {
            if let Some(peer) = progress.and_then(|progress| progress.iter().find(|peer| peer.id == *id)) {
                let lag = shard.consensus.last.0.saturating_sub(peer.matched.0);
                line(out, &families::PEER_LAG, &[name, &shard.shard.to_string()], lag as f64);
            }
        }
    }
}

/// The ids of the members by name, each name once. A node that comes back with an empty directory is two members for a
/// while: the one that was heard of last counts.
fn present(look: &Inspection) -> BTreeMap<&str, u64> {
    let heard = |id: u64| look.contacts.get(&id).and_then(|contact| contact.heard).unwrap_or(Millis(u64::MAX));
    let mut present = BTreeMap::from([(&*look.name, look.id)]);
    for member in look.members.iter() {
        let id = present.entry(&*member.name).or_insert(member.id);
        if *id != look.id && heard(member.id) < heard(*id) {
            *id = member.id;
        }
    }
    present
}

/// The roles of a node in a group.
const ROLES: [(&str, Role); 4] = [
    ("leader", Role::Leader),
    ("follower", Role::Follower),
    ("candidate", Role::Candidate),
    ("pre-candidate", Role::PreCandidate),
];

/// Writes a histogram. `shown` converts a recorded value to the unit of the metric.
fn histogram(out: &mut String, family: &Family, histogram: &Histogram, shown: &dyn Fn(u64) -> f64) {
    head(out, family);
    histogram_of(out, family, &[], histogram, shown);
}

/// Writes the series of a histogram with these label values.
pub fn histogram_of(
    out: &mut String,
    family: &Family,
    values: &[&str],
    histogram: &Histogram,
    shown: &dyn Fn(u64) -> f64,
) {
    let buckets = histogram.up_to_bounds().into_iter().map(|(bound, below)| (shown(bound), below));
    let (count, sum) = histogram.totals();
    buckets_of(out, family, values, buckets, (count, shown(sum)));
}

/// Writes the series of a histogram. `buckets` has cumulative counts by upper bound, and the last argument is the total
/// count with the sum.
fn buckets_of(
    out: &mut String,
    family: &Family,
    values: &[&str],
    buckets: impl Iterator<Item = (f64, u64)>,
    (count, sum): (u64, f64),
) {
    for (bound, below) in buckets {
        sample(out, family, "_bucket", values, Some(&bound.to_string()), below as f64);
    }
    sample(out, family, "_bucket", values, Some("+Inf"), count as f64);
    sample(out, family, "_sum", values, None, sum);
    sample(out, family, "_count", values, None, count as f64);
}

/// Writes a family with a single series.
fn one(out: &mut String, family: &Family, value: f64) {
    head(out, family);
    line(out, family, &[], value);
}

/// Writes the header of a family.
pub fn head(out: &mut String, Family { name, kind, help, .. }: &Family) {
    writeln!(out, "# HELP {name} {help}\n# TYPE {name} {}", kind.name()).expect("writing to a string cannot fail");
}

/// Writes a sample. `values` are the label values in the order of the family's labels.
pub fn line(out: &mut String, family: &Family, values: &[&str], value: f64) {
    sample(out, family, "", values, None, value);
}

/// Writes a sample. `values` are the label values in the order of the family's labels. A further one is that of the
/// label `tenant`.
fn sample(out: &mut String, family: &Family, part: &str, values: &[&str], le: Option<&str>, value: f64) {
    let count = family.labels.len();
    assert!((count..=count + 1).contains(&values.len()), "{} has its labels", family.name);
    let names = family.labels.iter().copied().chain(["tenant"]);
    let labels = names.zip(values.iter().copied()).chain(le.map(|bound| ("le", bound)));
    let labels: Vec<String> = labels.map(|(label, value)| format!("{label}=\"{}\"", escaped(value))).collect();
    let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
    writeln!(out, "{}{part}{labels} {value}", family.name).expect("writing to a string cannot fail");
}

/// Escapes a label value. codeQ's clients can use any text as the name of a queue.
fn escaped(value: &str) -> Cow<'_, str> {
    if !value.contains(['\\', '"', '\n']) {
        return value.into();
    }
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").into()
}

#[cfg(test)]
mod tests {
    use cluster::{Index, LeaseTime, Member, Members, Progress, ShardId, ShardStatus, Status, Term};

    use super::*;

    /// The status of a group that this node leads.
    fn group() -> ShardStatus {
        let (index, term) = (Index(9), Term(1));
        ShardStatus {
            shard: ShardId(0),
            consensus: Status {
                role: Role::Leader,
                term,
                leader: 1,
                vote: 1,
                commit: index,
                last: index,
                first: Index(1),
            },
            applied: index,
            applied_term: term,
            lease_clock: LeaseTime(0),
            checkpoint: index,
            ready: true,
            confirmed: None,
            alone: false,
            installing: false,
            wants_checkpoint: false,
            waiting: 0,
            skipped: 0,
            members_since: (0, 0),
        }
    }

    fn progress(id: u64) -> Progress {
        let (learner, active, replicating, full) = (false, true, true, false);
        Progress { id, learner, matched: Index(id), next: Index(9), active, replicating, full, snapshot: None }
    }

    /// Goal: each series comes once, and shows the node that runs, while a name belongs to the lost data directory and
    /// to the new one: at another member, and at the node itself.
    #[test]
    fn a_node_that_comes_back_empty_has_one_series() {
        let member = |id, name: &str| Member { id, name: name.into(), ..Member::default() };
        let heard = |ms| Contact { connected: true, heard: Some(Millis(ms)), rtt_micros: Some(1) };
        for own in ["a", "b"] {
            let mut look = Inspection::new(own);
            look.members = Members::of_voters([member(2, "b"), member(3, "b"), member(4, "b"), member(5, "c")]);
            look.contacts =
                BTreeMap::from([(2, Contact::default()), (3, heard(10)), (4, heard(60_000)), (5, heard(10))]);
            look.shards = vec![group()];
            look.progress = BTreeMap::from([(ShardId(0), [2, 3, 4, 5].map(progress).to_vec())]);
            let mut page = String::new();
            render_members(&mut page, &look);
            let samples: Vec<&str> = page.lines().filter(|line| !line.starts_with('#')).collect();
            let series: BTreeSet<&str> = samples.iter().filter_map(|line| line.split(' ').next()).collect();
            assert_eq!(series.len(), samples.len(), "{page}");
            for (sample, is_there) in [
                ("codeq_raft_peer_up{peer=\"c\"} 1", true),
                ("codeq_raft_peer_up{peer=\"b\"} 1", own == "a"),
                ("codeq_raft_peer_lag{peer=\"b\",group=\"0\"} 6", own == "a"),
            ] {
                assert_eq!(samples.contains(&sample), is_there, "{sample} in {page}");
            }
        }
    }

    #[test]
    fn subscriptions_of_further_queues_are_counted_as_other() {
        let counts = BTreeMap::from([("a".into(), 1), ("b".into(), 2), ("c".into(), 3)]);
        assert_eq!(with_others(counts, 1), BTreeMap::from([("a".into(), 1), ("other".into(), 5)]));
    }
}
