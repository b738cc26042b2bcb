//! What this node's live figures add to the state machine: rates, series, and lists in other orders than by name.

use std::collections::VecDeque;
use std::sync::Arc;

use api::ApiResult;
use api::time::Time;
use api::v1::resources::{PerSecond, Queue, QueueSeries, ReadyAge};
use base::codec::Malformed;
use base::{Millis, Position};
use cluster::{Freshness, Unavailable};
use observe::live::queues::{List, POINT_MS, Point, QueueRank};
use observe::live::{Figures, Live};
use queue::outcome::QueueStats;

use crate::cursor::{PageRequest, decode_name};
use crate::error::unavailable;
use crate::queries;
use crate::queues::listing::StatsPage;
use crate::reading::{LastContact, Observed, Reading};
use crate::shards::Shards;
use crate::waiting::Waiting;

/// Upper bounds of the ages of ready tasks: 1 s to 1 day.
static AGES: [Millis; 7] = [
    Millis(1_000),
    Millis(10_000),
    Millis(60_000),
    Millis(10 * 60_000),
    Millis(3_600_000),
    Millis(6 * 3_600_000),
    Millis(24 * 3_600_000),
];

/// What a response includes beside the statistics of a queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Include {
    /// The activity of the last five minutes.
    pub series: bool,
    /// The ready tasks by age.
    pub ages: bool,
}

/// The recent activity of a queue.
#[derive(Default)]
struct Activity {
    /// Tasks created and ended in 10 seconds.
    rates: Option<[u64; 2]>,
    series: Option<QueueSeries>,
}

#[derive(Clone)]
pub(super) struct LiveFigures {
    pub(super) shards: Shards,
    pub(super) live: Arc<Live>,
    pub(super) waiting: Arc<Waiting>,
}

impl LiveFigures {
    /// Lists the selected queues of a tenant.
    pub(super) async fn list(
        &self,
        reading: &Reading<'_>,
        tenant: &Arc<str>,
        selection: List,
        page: &PageRequest,
    ) -> ApiResult<Observed<StatsPage>> {
        let after = page.start(decode_place)?;
        let age = self.catch_up(reading).await?;
        let (tenant, page) = (tenant.clone(), page.clone());
        let read = move |figures: &mut Figures| {
            let mut places = figures.queues.listed(&tenant, &selection, after.as_ref(), page.limit + 1).places;
            let next_cursor = page.cut(&mut places, |(key, command), place| {
                place.extend(key.to_le_bytes());
                place.extend(command.as_bytes());
            });
            let tenant = figures.queues.tenant(&tenant);
            let queues = places.iter().filter_map(|(_, command)| Some(tenant?.queue(command)?.stats.clone())).collect();
            let value = StatsPage { queues, next_cursor, is_partial: figures.queues.is_partial() };
            Observed { positions: figures.positions.values().copied().collect(), age, ..Observed::new(value) }
        };
        self.live.read(read).await
    }

    /// Waits until the figures show the state that a request requires.
    async fn catch_up(&self, reading: &Reading<'_>) -> ApiResult<Option<LastContact>> {
        let (mut required, mut age) = (Vec::new(), None);
        for shard in self.shards.all() {
            if !reading.takes_any() {
                required.push(reading.read(shard, queries::policy()).await?.0);
            }
            age = age.max(reading.age(shard, Millis(0))?);
        }
        let mut ticks = self.live.ticks();
        let caught_up = async {
            loop {
                let required = required.clone();
                let is_current = move |figures: &mut Figures| {
                    let is_reached = |required: &Position| {
                        figures.positions.get(&required.shard).is_some_and(|own| own.index >= required.index)
                    };
                    required.iter().all(is_reached)
                };
                if self.live.read(is_current).await? || ticks.changed().await.is_err() {
                    return Ok(age);
                }
            }
        };
        let caught_up = tokio::time::timeout(reading.wait().to_std(), caught_up).await;
        caught_up.unwrap_or_else(|_| Err(unavailable(Unavailable::TooStale)))
    }

    /// Returns a queue as the API shows it.
    pub(super) async fn describe_one(&self, stats: &QueueStats, include: Include) -> Queue {
        self.describe(std::slice::from_ref(stats), include).await.remove(0)
    }

    /// Returns queues as the API shows them. Figures that are not available at the moment are left out.
    pub(super) async fn describe(&self, all: &[QueueStats], include: Include) -> Vec<Queue> {
        let names: Vec<_> = all.iter().map(|stats| (stats.tenant.clone(), stats.command.clone())).collect();
        let read = move |figures: &mut Figures| {
            let activity = |(tenant, command): &(Arc<str>, Arc<str>)| {
                let queue = figures.queues.tenant(tenant).and_then(|tenant| tenant.queue(command));
                Activity {
                    rates: queue.map(|queue| queue.rates()),
                    series: queue.filter(|_| include.series).map(|queue| series_of(&queue.points, figures.now)),
                }
            };
            names.iter().map(activity).collect::<Vec<_>>()
        };
        let mut activities = self.live.read(read).await.unwrap_or_default().into_iter();
        let mut queues = Vec::with_capacity(all.len());
        for stats in all {
            let mut queue = self.queue_to_api(stats, activities.next().unwrap_or_default());
            if include.ages {
                self.add_ages(stats, &mut queue).await;
            }
            queues.push(queue);
        }
        queues
    }

    async fn add_ages(&self, stats: &QueueStats, queue: &mut Queue) {
        let bounds = AGES.iter().map(|bound| Some(bound.0)).chain([None]);
        let mut ages: Vec<ReadyAge> = bounds.map(|up_to_ms| ReadyAge { up_to_ms, count: 0 }).collect();
        for shard in self.shards.of_queue(&stats.tenant, &stats.command) {
            let question = queries::ages(stats.tenant.clone(), stats.command.clone(), &AGES);
            let Ok((_, (counts, is_estimated))) = self.shards.read(shard, question, Freshness::STALE).await else {
                return;
            };
            ages.iter_mut().zip(counts).for_each(|(age, count)| age.count += count);
            queue.ready_ages_estimated |= is_estimated;
        }
        queue.ready_ages = Some(ages);
    }

    fn queue_to_api(&self, stats: &QueueStats, activity: Activity) -> Queue {
        let QueueStats { tenant, command, depth, totals, pause, .. } = stats;
        let pause = pause.as_ref();
        Queue {
            command: command.to_string(),
            tenant_id: tenant.to_string(),
            ready: depth.ready_total(),
            delayed: depth.delayed,
            retrying: depth.retrying,
            in_progress: depth.leased,
            dlq: depth.dead,
            ready_by_priority: depth.ready,
            oldest_ready_age_ms: stats.oldest_ready.map(|since| self.shards.now().0.saturating_sub(since.0)),
            next_due_at: stats.next_due.map(|time| Time(time.0)),
            consumers: stats.consumers,
            waiters: self.waiting.for_work_of(tenant, command) as u64,
            enqueued_total: totals.created,
            completed_total: totals.completed,
            failed_total: totals.failed,
            dead_total: totals.dead,
            claimed_total: totals.claimed,
            cancelled_total: totals.cancelled,
            expired_total: totals.expired,
            shard: self.shards.home_of(tenant, command).0,
            spread: stats.is_spread && !stats.has_returned,
            in_per_second: activity.rates.map(|[created, _]| PerSecond(created)),
            out_per_second: activity.rates.map(|[_, ended]| PerSecond(ended)),
            series: activity.series,
            ready_ages: None,
            ready_ages_estimated: false,
            paused: pause.is_some(),
            paused_until: pause.and_then(|pause| pause.until).map(|time| Time(time.0)),
            pause_reason: pause.map(|pause| pause.reason.to_string()).unwrap_or_default(),
            paused_by: pause.map(|pause| pause.by.to_string()),
            updated_at: (stats.updated_at.0 > 0).then_some(Time(stats.updated_at.0)),
        }
    }
}

fn series_of(points: &VecDeque<Point>, now: u64) -> QueueSeries {
    let column = |count: fn(&Point) -> u32| points.iter().map(count).collect();
    QueueSeries {
        end: now / POINT_MS * POINT_MS,
        interval_ms: POINT_MS,
        ready: column(|point| point.ready),
        created: column(|point| point.created),
        claimed: column(|point| point.claimed),
        completed: column(|point| point.completed),
        failed: column(|point| point.failed),
        dead: column(|point| point.dead),
    }
}

/// Decodes the place of a queue: its sort key (8 bytes) and its name.
fn decode_place(bytes: &[u8]) -> Result<QueueRank, Malformed> {
    let (key, command) = bytes.split_first_chunk().ok_or(Malformed)?;
    Ok((u64::from_le_bytes(*key), decode_name(command)?.into()))
}
