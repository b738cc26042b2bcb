//! Keeps the reserves and the account current, makes the shards conserve while there is pressure, lets them page
//! when a backlog grows, and gives them the edition of this release once all members have it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use cluster::{AlarmKind, Freshness};
use observe::metrics::Metrics;
use queue::admission::ShardUsage;
use queue::{Edition, FINE_SLICES_MAX};
use service::error::{LegacyErrorText, rejected};
use service::shards::Shards;
use service::usage::Usage;
use service::{operations, queries};
use tokio::sync::Notify;

use crate::runner::Duty;

/// Time between two readings of the usage: while it changes, and otherwise.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

/// Time between two readings of the account while nothing seems to change, and at least for each of its items.
const IDLE_ACCOUNT_INTERVAL: Duration = Duration::from_secs(10);
const PAUSE_PER_ITEM: Duration = Duration::from_micros(50);

/// A limit raises its alarm when it has been reached for `LIMIT_LASTS`, with no pause as long as `LIMIT_PAUSE`.
const LIMIT_LASTS: Duration = Duration::from_secs(10);
const LIMIT_PAUSE: Duration = Duration::from_secs(3);

/// Fewer live tasks cannot fill a node by their retries, so they keep their histories.
const CONSERVING_TASKS_MIN: u64 = 1_000;

pub(super) struct PressureWatch {
    shards: Shards,
    metrics: Arc<Metrics>,
    /// Reports a sudden growth of the memory, whose owner the account must show before a limit is reached.
    growth: Arc<Notify>,
    /// The last reading of each shard.
    usage: Vec<ShardUsage>,
    has_warned_of_slices: bool,
    /// When the account was read, and the least time until the next reading.
    account_read: Option<Instant>,
    account_pause: Duration,
    /// When a limit was first and last found reached.
    at_limit: Option<(Instant, Instant)>,
}

impl PressureWatch {
    pub(super) fn new(shards: Shards, metrics: Arc<Metrics>, growth: Arc<Notify>) -> PressureWatch {
        let usage = shards.all().map(|_| ShardUsage::default()).collect();
        PressureWatch {
            usage,
            shards,
            metrics,
            growth,
            has_warned_of_slices: false,
            account_read: None,
            account_pause: Duration::ZERO,
            at_limit: None,
        }
    }

    /// Returns whether the usage has changed.
    async fn run_once(&mut self) -> bool {
        let has_changed = self.read_usage().await;
        // The account comes first, so that each new reserve has its owner.
        self.maybe_renew_account(has_changed).await;
        let shards = &self.shards;
        shards.admission().set_usage(&self.usage);
        self.metrics.tasks_paged.store(self.usage.iter().map(|usage| usage.paged_tasks).sum(), Relaxed);
        let live_tasks: u64 = self.usage.iter().map(|usage| usage.live_tasks).sum();
        let conserves = live_tasks >= CONSERVING_TASKS_MIN && shards.admission().scarcity().is_some();
        for shard in shards.led().filter(|shard| self.usage[usize::from(shard.0)].is_conserving != conserves) {
            // The next reading shows whether it has taken effect.
            drop(shards.submit(shard, &operations::conserve(conserves)).await);
        }
        for shard in shards.led().filter(|shard| self.usage[usize::from(shard.0)].wants_paging) {
            drop(shards.submit(shard, &operations::allow_paging()).await);
        }
        // A node without peers adopts in the first entry of its term, which it may not have applied yet.
        let has_peers = shards.node().peer_addr().is_some();
        for shard in shards.led().filter(|shard| has_peers && !shards.has_adopted(*shard, Edition::NEWEST)) {
            // This is refused until every member has reported this release.
            if shards.submit(shard, &operations::adopt()).await.is_ok() {
                tracing::info!(
                    event = "queue.edition.adopted",
                    shard = shard.0,
                    "every member runs this release, so the shard follows its rules and refuses older members"
                );
            }
        }
        let is_coarse = self.usage.iter().any(|usage| usage.slices >= FINE_SLICES_MAX);
        if is_coarse && !std::mem::replace(&mut self.has_warned_of_slices, true) {
            tracing::warn!(
                event = "queue.retention.coarse",
                "a shard has {FINE_SLICES_MAX} slices of ended tasks, so further tasks can be kept for twice their \
                 retention time or idempotency window; use fewer different times in the policies of queues"
            );
        }
        has_changed
    }

    /// Returns whether the usage has changed.
    async fn read_usage(&mut self) -> bool {
        let (shards, before) = (&self.shards, self.usage.clone());
        let readings = shards.all().map(|shard| shards.read(shard, queries::usage(), Freshness::STALE));
        for (usage, reading) in self.usage.iter_mut().zip(futures_util::future::join_all(readings).await) {
            // A shard that is being replaced will need about as much as before.
            if let Ok((_, read)) = reading {
                *usage = read;
            }
        }
        self.usage != before
    }

    /// Renews the account: often while it can matter, and less often if it is large.
    async fn maybe_renew_account(&mut self, has_changed: bool) {
        let admission = self.shards.admission();
        let is_urgent = has_changed || admission.scarcity().is_some();
        let pause = if is_urgent { self.account_pause } else { self.account_pause.max(IDLE_ACCOUNT_INTERVAL) };
        if self.account_read.is_none_or(|read| read.elapsed() >= pause)
            && let Ok((account, items)) = Usage::new(&self.shards).account().await
        {
            admission.set_account(account);
            self.account_read = Some(Instant::now());
            self.account_pause = PAUSE_PER_ITEM * u32::try_from(items).unwrap_or(u32::MAX);
        }
    }

    /// Raises an alarm while a limit refuses new work in a shard that this node leads. Memory and disks have their own.
    fn check_limits(&mut self) {
        let reached =
            self.shards.led().find_map(|shard| Some((shard, self.usage[usize::from(shard.0)].reached_limit?)));
        let now = Instant::now();
        // Workers make room for moments, so the condition ends only after a pause.
        self.at_limit.take_if(|(_, last)| now - *last >= LIMIT_PAUSE);
        if let Some((shard, rejection)) = reached {
            let since = self.at_limit.map_or(now, |(since, _)| since);
            self.at_limit = Some((since, now));
            if now - since >= LIMIT_LASTS {
                let detail = rejected(&rejection, LegacyErrorText::Tasks, None).detail;
                let limit = detail.split(';').next().unwrap_or_default();
                let text = format!("shard {shard} refuses new work: {limit}; see `codeq usage --tenant '*'`");
                self.shards.node().set_alarm(AlarmKind::LimitReached, Some(text));
            }
        } else if self.at_limit.is_none() {
            self.shards.node().set_alarm(AlarmKind::LimitReached, None);
        }
    }
}

impl Duty for PressureWatch {
    async fn run(&mut self) {
        loop {
            let has_changed = self.run_once().await;
            self.check_limits();
            self.shards.node().set_alarm(AlarmKind::QuotaReached, self.shards.quota_alarm());
            let interval = if has_changed || self.account_read.is_none() { BUSY_INTERVAL } else { IDLE_INTERVAL };
            // Both outcomes begin the next reading.
            let _ = tokio::time::timeout(interval, self.growth.notified()).await;
        }
    }
}
