//! Live figures for dashboards: every queue with its rates, and the counts and times of each tenant over the last day.
//!
//! The [`Sampler`] owns the figures. Once a second it asks the node which queues have changed, so the work depends on
//! the activity and not on the number of queues, tasks or dashboards. A request sends it a function that reads the
//! figures; no thread waits for a lock.
//!
//! Reading order: [`queues`], [`series`], [`times`], [`alarms`], [`policy`].

pub mod alarms;
pub mod policy;
pub mod queues;
pub mod series;
pub mod times;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::{Code, Problem};
use base::{Position, ShardId};
use cluster::{Freshness, Handle, Stage};
use queue::outcome::Since;
use queue::{Answer, Query, QueueMachine};
use tokio::sync::{mpsc, oneshot, watch};

pub use crate::clock::now;
use crate::live::alarms::Alarm;
use crate::live::policy::PolicyWatch;
use crate::live::queues::{POINT_MS, Queues};
use crate::live::series::{Sample, Series};
use crate::live::times::{Recent, TaskTimes, Times};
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

type Read = Box<dyn FnOnce(&mut Figures) + Send>;

/// Access to the figures.
pub struct Live {
    reads: mpsc::Sender<Read>,
    ticks: watch::Receiver<u64>,
}

/// The figures, as of the last tick.
pub struct Figures {
    node: Handle<QueueMachine>,
    observed: Arc<TaskTimes>,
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
    pub fn new(node: Handle<QueueMachine>, observed: Arc<TaskTimes>, policy: PolicyWatch) -> (Live, Sampler) {
        let (reads, requests) = mpsc::channel(WAITING_MAX);
        let (sender, ticks) = watch::channel(0);
        let figures = Figures {
            node,
            observed,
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

impl Figures {
    async fn update(&mut self) {
        let Recent { tenants: times, restored, .. } = self.observed.take();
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
                self.sample(&times);
                self.queues.end_tick();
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
                    self.queues.end_listing(shard);
                }
                return;
            }
        }
    }

    /// Adds a sample to the series of each tenant, and to that of all tenants together.
    fn sample(&mut self, times: &[(Arc<str>, Times)]) {
        let active = self.queues.tenants().filter(|(_, tenant)| tenant.events != [0; 7]).map(|(name, _)| name.clone());
        for tenant in active.chain([Arc::from("")]).collect::<Vec<_>>() {
            self.series.touch(&tenant, self.now);
        }
        let (mut events, mut tasks, mut oldest, mut all) = ([0; 7], [0; 5], None, Times::default());
        for (_, tenant) in self.queues.tenants() {
            events.iter_mut().zip(tenant.events).for_each(|(sum, count)| *sum += count);
            tasks.iter_mut().zip(tenant.tasks).for_each(|(sum, count)| *sum += count);
            oldest = [oldest, tenant.oldest_ready].into_iter().flatten().min();
        }
        times.iter().for_each(|(_, times)| all.add(times));
        self.series.push("", Sample::new(self.now, events, tasks, oldest), &all);
        let none = Times::default();
        for name in self.series.tenants().into_iter().filter(|name| !name.is_empty()) {
            let (events, tasks, oldest) = match self.queues.tenant(&name) {
                Some(tenant) => (tenant.events, tenant.tasks, tenant.oldest_ready),
                None => ([0; 7], [0; 5], None),
            };
            let times = times.iter().find(|(known, _)| *known == name).map_or(&none, |(_, times)| times);
            self.series.push(&name, Sample::new(self.now, events, tasks, oldest), times);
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
