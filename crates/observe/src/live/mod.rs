//! Live figures for dashboards: every queue with its rates, and the last 15 minutes of each tenant.
//!
//! The [`Sampler`] owns the figures. Once a second it asks the node which queues have changed, so the work depends on
//! the activity and not on the number of queues, tasks or dashboards. A request sends it a function that reads the
//! figures; no thread waits for a lock. The sampler also passes the activity of each second to the charts.
//!
//! Reading order: [`queues`], [`series`], [`alarms`], [`policy`].

pub mod alarms;
mod parts;
pub mod policy;
pub mod queues;
pub mod series;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::{Code, Problem};
use base::{Position, ShardId};
use cluster::{Freshness, Handle, Stage};
use queue::outcome::Since;
use queue::{Answer, Query, QueueMachine};
use tokio::sync::{mpsc, oneshot, watch};

use crate::activity::recent::{Period, RecentActivity};
use crate::activity::{Activity, Backlog, Subject};
use crate::charts::Recorder;
pub use crate::clock::now;
use crate::live::alarms::Alarm;
use crate::live::policy::PolicyWatch;
use crate::live::queues::{OfTenant, POINT_MS, Queues};
use crate::live::series::{Sample, Series};
use api::ApiResult;

/// Time between two ticks.
const TICK_MS: u64 = 1_000;

/// If the wall clock is set back by more than this, the series begin anew. Otherwise they wait until it has passed the
/// last sample.
const CLOCK_MS: u64 = 10_000;

/// Number of changed queues in one answer of the node. Its loop serves other requests between two answers.
const QUEUES_AT_ONCE: usize = 1_000;

/// Average number of queues that the listings of a shard may read in a tick. A listing is necessary when more queues
/// have changed since the last tick than the node remembers. With very many queues, the figures are then some seconds
/// old, but the node's loop stays free for tasks.
const LISTED_PER_TICK: u64 = 30_000;

/// Maximum number of requests that wait for the figures.
const WAITING_MAX: usize = 1_000;

/// Time between two tries to confirm that the node has caught up.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(100);

type Read = Box<dyn FnOnce(&mut Figures) + Send>;

/// Access to the figures.
pub struct Live {
    reads: mpsc::Sender<Read>,
    ticks: watch::Receiver<u64>,
}

/// The figures, as of the last tick.
pub struct Figures {
    node: Handle<QueueMachine>,
    recent: Arc<RecentActivity>,
    charts: Recorder,
    /// The queues with their rates.
    pub queues: Queues,
    /// The history of each tenant.
    pub series: Series,
    /// The state of each shard that the figures show.
    pub positions: BTreeMap<ShardId, Position>,
    since: BTreeMap<ShardId, Since>,
    /// The tick in which the last listing of each shard began, and the number of queues that it has read.
    listed: BTreeMap<ShardId, (u64, u64)>,
    /// Number of the last tick.
    pub tick: u64,
    /// The time of the last tick, in milliseconds since the Unix epoch.
    pub now: u64,
    health: Option<(u64, Arc<Health>)>,
}

/// The health of the cluster.
#[derive(Debug, Default)]
pub struct Health {
    /// `healthy`, `degraded` or `unavailable`.
    pub status: &'static str,
    /// The state of the quorum, in a sentence.
    pub summary: String,
    /// The name of the leader, if there is one.
    pub leader: Option<String>,
    /// The alarms of the members, and groups without a leader.
    pub alarms: Vec<Alarm>,
}

impl Live {
    /// Returns the access to the figures, and the sampler that must run to answer it.
    pub fn new(
        node: Handle<QueueMachine>,
        recent: Arc<RecentActivity>,
        charts: Recorder,
        policy: PolicyWatch,
    ) -> (Live, Sampler) {
        let (reads, requests) = mpsc::channel(WAITING_MAX);
        let (sender, ticks) = watch::channel(0);
        let figures = Figures {
            node,
            recent,
            charts,
            queues: Queues::default(),
            series: Series::default(),
            positions: BTreeMap::new(),
            since: BTreeMap::new(),
            listed: BTreeMap::new(),
            tick: 0,
            now: now(),
            health: None,
        };
        (Live { reads, ticks }, Sampler { figures, policy, requests, ticks: sender })
    }

    /// Reads the figures.
    pub async fn read<T: Send + 'static>(&self, read: impl FnOnce(&mut Figures) -> T + Send + 'static) -> ApiResult<T> {
        let (sender, answer) = oneshot::channel();
        let request: Read = Box::new(move |figures| {
            // The client may have disconnected.
            let _ = sender.send(read(figures));
        });
        let overloaded = || {
            let detail = "too many dashboards read the figures of this node; retry, or use another node";
            Box::new(Problem::new(Code::Overloaded, detail).retry_after(1000))
        };
        self.reads.try_send(request).map_err(|_| overloaded())?;
        answer.await.map_err(|_| overloaded())
    }

    /// The number of the last tick, and a notification of each further one.
    pub fn ticks(&self) -> watch::Receiver<u64> {
        self.ticks.clone()
    }
}

/// Owns the figures.
pub struct Sampler {
    figures: Figures,
    policy: PolicyWatch,
    requests: mpsc::Receiver<Read>,
    ticks: watch::Sender<u64>,
}

impl Sampler {
    /// Updates the figures at each tick, and answers requests in between. Returns when [`Live`] is dropped.
    pub async fn serve(&mut self) {
        let (node, recent) = (self.figures.node.clone(), self.figures.recent.clone());
        let begin = async {
            catch_up(&node).await;
            recent.begin();
            std::future::pending().await
        };
        tokio::select! {
            () = begin => {}
            () = self.follow() => {}
        }
    }

    /// Passes the activity since the last tick to the charts.
    pub async fn flush(&mut self) {
        if let Some(period) = self.figures.recent.take() {
            self.figures.charts.record_last(period).await;
        }
    }

    async fn follow(&mut self) {
        let Sampler { figures, policy, requests, ticks } = self;
        loop {
            // Samples end at full seconds, so that those of several nodes can be compared.
            let next = tokio::time::sleep(Duration::from_millis(TICK_MS - now() % TICK_MS));
            tokio::pin!(next);
            loop {
                tokio::select! {
                    () = &mut next => break,
                    request = requests.recv() => match request {
                        Some(request) => request(figures),
                        None => return,
                    }
                }
            }
            figures.update().await;
            ticks.send_replace(figures.tick);
            policy.look(&figures.node).await;
        }
    }
}

/// Waits until the observers have received the signals of all entries that were committed before the node started.
async fn catch_up(node: &Handle<QueueMachine>) {
    node.ready().await;
    for shard in (0..node.identity().shards).map(ShardId) {
        // The node can answer the first read before it passes on the signals of the same turn.
        for freshness in [Freshness::Linearizable, Freshness::STALE] {
            while node.read(shard, Query::Policy, freshness).await.is_err() {
                tokio::time::sleep(CATCH_UP_PAUSE).await;
            }
        }
    }
}

impl Figures {
    async fn update(&mut self) {
        let restored = self.recent.take_restored();
        self.since.retain(|shard, _| !restored.contains(shard));
        let before = std::mem::replace(&mut self.now, now().next_multiple_of(TICK_MS / 2) / TICK_MS * TICK_MS);
        self.tick += 1;
        let is_later = self.now > before;
        if self.now + CLOCK_MS < before {
            self.series = Series::default();
        }
        if matches!(self.node.stage(), Stage::Running | Stage::Draining) {
            for shard in (0..self.node.identity().shards).map(ShardId) {
                self.read_changes(shard).await;
            }
            let ends_points = is_later && self.now / POINT_MS != before / POINT_MS;
            if self.queues.look(self.tick, self.now, ends_points) {
                self.since.clear();
            }
            if is_later {
                match self.recent.take() {
                    Some(period) => {
                        let backlogs = self.sample(&period);
                        let census = if ends_points { self.queues.census() } else { Vec::new() };
                        self.charts.record(period, backlogs, census);
                    }
                    // A node without a leader still shows its tasks.
                    None if !self.node.is_ready() => drop(self.sample(&Period::default())),
                    // The first sample of a ready node tells clients that it counts events.
                    None => {}
                }
            }
        }
    }

    /// Reads the queues of a shard that have changed.
    async fn read_changes(&mut self, shard: ShardId) {
        loop {
            let since = self.since.get(&shard).copied().unwrap_or(Since::BEGINNING);
            if since == Since::BEGINNING {
                let (began, count) = self.listed.get(&shard).copied().unwrap_or_default();
                if count > (self.tick - began) * LISTED_PER_TICK {
                    return;
                }
                self.listed.insert(shard, (self.tick, 0));
                self.queues.begin_listing(shard);
            }
            let query = Query::Changes { since, limit: QUEUES_AT_ONCE };
            let answer = self.node.ask(shard, query, Freshness::STALE, None, None).await;
            // The next tick tries again.
            let Ok((position, Answer::Changes { queues, next, has_more })) = answer else { return };
            let is_listing = matches!(since, Since::Queue { .. });
            if is_listing && let Some((_, count)) = self.listed.get_mut(&shard) {
                *count += queues.len() as u64;
            }
            queues.into_iter().for_each(|stats| self.queues.take(shard, stats, is_listing, self.now));
            self.positions.insert(shard, position);
            self.since.insert(shard, next);
            if !has_more {
                if is_listing {
                    self.queues.end_listing(shard, self.now);
                }
                return;
            }
        }
    }

    /// Adds a sample to the series of each tenant, and to that of all tenants together. Returns the backlogs of these
    /// tenants, and of all others with events.
    fn sample(&mut self, period: &Period) -> Vec<(Subject, Backlog)> {
        let active = period.activities.keys().filter(|subject| !subject.is_queue());
        let mut tenants: BTreeSet<_> = active.map(|subject| subject.tenant.clone()).chain([Arc::default()]).collect();
        tenants.iter().for_each(|tenant| self.series.touch(tenant, self.now));
        tenants.extend(self.series.tenants());
        let none = Activity::default();
        let mut backlogs = Vec::new();
        for tenant in tenants {
            let (subject, backlog) = (Subject::of_tenant(&tenant), self.backlog(&tenant));
            self.series.push(&tenant, Sample::new(self.now, period.activities.get(&subject).unwrap_or(&none), backlog));
            backlogs.push((subject, backlog));
        }
        backlogs
    }

    /// Returns the tasks of a tenant, or of all tenants if `tenant` is empty.
    fn backlog(&self, tenant: &str) -> Backlog {
        match tenant {
            "" => self.queues.tenants().map(|(_, queues)| queues.backlog()).fold(Backlog::default(), Backlog::plus),
            _ => self.queues.tenant(tenant).map(OfTenant::backlog).unwrap_or_default(),
        }
    }

    /// The health of the cluster, which this node determines at most once a tick.
    pub fn health(&mut self) -> Arc<Health> {
        if let Some((tick, health)) = &self.health
            && *tick == self.tick
        {
            return health.clone();
        }
        let look = self.node.inspect();
        let (health, now) = (look.health(), now());
        let alarm = |kind, member: String, text: String, since_ms: u64| {
            let since = now.saturating_sub(since_ms);
            Alarm { kind, member, command: String::new(), text, since }
        };
        let leaderless = look.shards.iter().filter(|shard| shard.consensus.leader == 0).map(|shard| {
            let since = look.leader_since.get(&shard.shard).unwrap_or(&look.uptime);
            let text = format!("group {} has no leader: reads work, writes are refused", shard.shard);
            alarm("no-leader", String::new(), text, since.0)
        });
        let of_members = look.alarms().into_iter().map(|view| alarm(view.kind, view.member, view.text, view.since_ms));
        let health = Arc::new(Health {
            status: health.status,
            summary: health.quorum.summary,
            leader: look.leader().map(|leader| leader.name),
            alarms: leaderless.chain(of_members).collect(),
        });
        self.health = Some((self.tick, health.clone()));
        health
    }
}
