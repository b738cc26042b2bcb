//! The leader's duties for batches: wake dormant batches whose tasks were redriven, report those that have not ended,
//! and end batches that nothing can continue.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::ApiResult;
use base::{Millis, Mono, ScheduleTime, ShardId};
use cluster::{Clock, Freshness};
use futures_util::future::join_all;
use observe::metrics::Metrics;
use queue::batches::record::Found;
use queue::batches::{BatchDuties, BatchId, BatchLimits, BatchOf, BatchOp, BatchView, batch_text, home_of};
use queue::{State, TaskId};
use service::batches::stored;
use service::find::{self, Search};
use service::shards::Shards;
use service::{operations, queries};

use crate::runner::Duty;
use crate::wakeup::Wakeup;

/// Interval between two reviews of the idle batches of a shard, on its schedule clock.
const REVIEW_INTERVAL: Millis = Millis(3_600_000);

/// Running time without reviews after a start, and after a longer step of the time than this. An expiry is final, so
/// producers must be able to continue their batches first, and an operator to correct a wrong date.
const GRACE_PERIOD: Millis = Millis(3_600_000);

/// Number of tasks of a batch that a review reads at a time.
const REVIEWED_PER_READ: usize = 1_000;

/// Wakes the batches that the state machine names, and sets the metrics.
pub(super) struct BatchWaking {
    shards: Shards,
    wakeup: Wakeup,
    metrics: Arc<Metrics>,
}

impl BatchWaking {
    pub(super) fn new(shards: Shards, wakeup: Wakeup, metrics: Arc<Metrics>) -> BatchWaking {
        BatchWaking { shards, wakeup, metrics }
    }
}

impl Duty for BatchWaking {
    async fn run(&mut self) {
        let shards = &self.shards;
        loop {
            let mut has_woken = false;
            let (mut not_ended, mut age) = (0, Millis(0));
            for shard in shards.led() {
                let Some(duties) = duties(shards, shard).await else { continue };
                not_ended += duties.not_ended as u64;
                age = duties
                    .oldest_not_ended
                    .map_or(age, |created_at| age.max(shards.now().max(created_at) - created_at));
                let waking = duties.to_wake.iter().map(|id| stored::wake(shards, *id, Freshness::STALE));
                has_woken |= join_all(waking).await.iter().any(Result::is_ok);
            }
            self.metrics.batches_open.store(not_ended, Ordering::Relaxed);
            self.metrics.batch_oldest_age_ms.store(age.0, Ordering::Relaxed);
            if !has_woken {
                self.wakeup.wait().await;
            }
        }
    }
}

/// Reviews the idle batches of each shard once an hour.
pub(super) struct BatchReview {
    shards: Shards,
    reviewed_at: BTreeMap<ShardId, ScheduleTime>,
    clock: Clock,
    /// The last readings of the cluster's time and of the monotonic clock.
    last_seen: (ScheduleTime, Mono),
    grace_ends: Mono,
}

impl BatchReview {
    pub(super) fn new(shards: Shards, clock: Clock) -> BatchReview {
        let last_seen = (shards.now(), clock.monotonic());
        BatchReview { shards, reviewed_at: BTreeMap::new(), clock, last_seen, grace_ends: last_seen.1 + GRACE_PERIOD }
    }

    /// Notices a step of the time, and returns whether the [`GRACE_PERIOD`] is over.
    fn is_time_steady(&mut self) -> bool {
        // A pause between the readings must not look like a step.
        let (before, time, after) = (self.clock.monotonic(), self.shards.now(), self.clock.monotonic());
        let (last_time, last_mono) = std::mem::replace(&mut self.last_seen, (time, before));
        if time - last_time > after - last_mono + GRACE_PERIOD {
            self.grace_ends = after + GRACE_PERIOD;
        }
        after >= self.grace_ends
    }
}

impl Duty for BatchReview {
    async fn run(&mut self) {
        // Only time makes a review due, so no signal wakes it.
        let wakeup = Wakeup::default();
        loop {
            for shard in Vec::from_iter(self.shards.led()) {
                let Some(BatchDuties { now, .. }) = duties(&self.shards, shard).await else { continue };
                let is_due = self.reviewed_at.get(&shard).is_none_or(|last| *last + REVIEW_INTERVAL <= now);
                if self.is_time_steady() && is_due && review_shard(&self.shards, shard).await {
                    self.reviewed_at.insert(shard, now);
                }
            }
            wakeup.wait().await;
        }
    }
}

async fn duties(shards: &Shards, shard: ShardId) -> Option<BatchDuties> {
    shards.read(shard, queries::batch_duties(), Freshness::STALE).await.ok().map(|(_, duties)| duties)
}

/// Reviews each idle batch. Returns `false` if the node could not list them all, or no longer leads the shard.
async fn review_shard(shards: &Shards, shard: ShardId) -> bool {
    let mut after = None;
    loop {
        let Ok((_, page)) = shards.read(shard, queries::idle_batches(after), Freshness::STALE).await else {
            return false;
        };
        for id in page.found {
            let Err(problem) = review(shards, id).await else { continue };
            if !shards.led().any(|led| led == shard) {
                return false;
            }
            tracing::warn!(
                event = "batch.review_failed",
                batch = %batch_text(&id),
                error = %problem.detail,
                "cannot check whether an idle batch has expired; the server will try again in an hour"
            );
        }
        after = page.next;
        if after.is_none() {
            return true;
        }
    }
}

/// Lets an idle batch expire, unless its parent needs it or one of its tasks can continue it.
async fn review(shards: &Shards, id: BatchId) -> ApiResult<()> {
    let of = BatchOf { id, from: 0, limit: 0 };
    let (_, Some(found)) = stored::find(shards, &of, Freshness::STALE, None).await? else { return Ok(()) };
    let record = match &found {
        Found::Resident(_) => &[],
        Found::Dormant(stored) => stored.record(),
        Found::Closed(_) => return Ok(()),
    };
    let batch = found.view(&of);
    if let Some(id) = batch.parent
        && unclosed(shards, &BatchOf { id, from: 0, limit: 0 }).await?.is_some()
    {
        return Ok(());
    }
    if is_calling_back(shards, &batch).await? || can_be_redriven(shards, id).await? {
        return Ok(());
    }
    let expire = BatchOp::Expire { id, updated_at: batch.updated_at, record };
    let (_, outcome) = shards.submit(home_of(&id), &operations::batch(expire)).await?;
    if outcome.is_ok() && (!batch.is_sealed || batch.counts.waiting > 0) {
        let cause = if batch.is_sealed { "the tasks for which it waits were deleted" } else { "it was never sealed" };
        tracing::warn!(
            event = "batch.expired",
            batch = %batch_text(&id),
            tenant = %batch.tenant,
            waiting = batch.counts.waiting,
            "cancelled a batch after 7 days without a change, because {cause}"
        );
    }
    Ok(())
}

/// Returns a batch that is resident or dormant.
async fn unclosed(shards: &Shards, of: &BatchOf) -> ApiResult<Option<BatchView>> {
    let (_, found) = stored::find(shards, of, Freshness::STALE, None).await?;
    Ok(found.filter(|found| !matches!(found, Found::Closed(_))).map(|found| found.view(of)))
}

/// Returns whether a callback task can still read the results that the expiry of the batch would delete.
async fn is_calling_back(shards: &Shards, batch: &BatchView) -> ApiResult<bool> {
    // The expiry cancels such a batch, which then waits for its callback tasks.
    if !batch.is_sealed || batch.counts.waiting > 0 {
        return Ok(false);
    }
    for (_, task) in &batch.called {
        if is_unfinished(shards, &batch.tenant, *task).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether the batch or a child batch needs a task that still exists, or such a child has changed recently.
async fn can_be_redriven(shards: &Shards, outermost: BatchId) -> ApiResult<bool> {
    let mut unread = vec![(outermost, 0)];
    while let Some((id, from)) = unread.pop() {
        let Some(batch) = unclosed(shards, &BatchOf { id, from, limit: REVIEWED_PER_READ }).await? else { continue };
        if id != outermost && shards.now() < batch.updated_at + BatchLimits::DEFAULT.kept_for {
            return Ok(true);
        }
        if batch.counts.failed + batch.counts.dead + batch.counts.cancelled == 0 {
            continue;
        }
        unread.extend(batch.tasks.last().map(|last| (id, last.number + 1)));
        for part in &batch.tasks {
            if part.state == Some(State::Completed) || part.standing.is_left_out() {
                continue;
            }
            unread.extend(part.child.map(|child| (child, 0)));
            if is_unfinished(shards, &batch.tenant, part.task).await? {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Returns whether a task exists and has not completed.
async fn is_unfinished(shards: &Shards, tenant: &Arc<str>, task: Option<TaskId>) -> ApiResult<bool> {
    let Some(id) = task else { return Ok(false) };
    let question = queries::task(tenant.clone(), id, false);
    let search = Search { tenant, id, question, freshness: Freshness::Linearizable, wait: None };
    Ok(find::without_payload(shards, &search).await?.1.is_some_and(|task| task.state != State::Completed))
}
