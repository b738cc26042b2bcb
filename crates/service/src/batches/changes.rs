//! Submits the changes of a batch. A request returns after its change has reached the queues of all tasks, so that a
//! later request of the client finds it there. It does not wait for a shard that has reached its limit of live tasks.

use std::sync::Arc;
use std::time::Duration;

use api::v1::resources::Batch;
use api::{ApiResult, Code, Problem};
use base::{Index, Millis, Position, ShardId};
use cluster::{Freshness, Unavailable};
use queue::admission::Demand;
use queue::batches::record::Found;
use queue::batches::{AddTasks, Addition, BatchId, BatchOp, BatchView, COMPARED_MAX, batch_text, home_of};
use queue::{Edition, Rejection, TaskId};

use crate::batches::resources::batch_to_api;
use crate::batches::stored::{TRIES_MAX, find, not_found, page, summary_of, wake};
use crate::error::unavailable;
use crate::reading::after_write;
use crate::shards::{Applied, Shards};
use crate::writing::refusal;
use crate::writing::wait_for_delivery;
use crate::{operations, queries};

/// Time after which a request that waits for its tasks asks whether their shard is full.
const FULL_INTERVAL: Duration = Duration::from_millis(100);

/// A batch that has received a request, and for the request of a task how it relates to the earlier ones.
pub(super) struct Added {
    pub(super) position: Position,
    pub(super) batch: BatchView,
    pub(super) addition: Option<Addition>,
}

impl Added {
    fn new((position, batch): (Position, BatchView), addition: Option<Addition>) -> Added {
        Added { position, batch, addition }
    }

    pub(super) fn into_response(self) -> (Position, Batch) {
        (self.position, batch_to_api(&self.batch))
    }
}

/// A change of one batch.
pub(super) struct Change<'a> {
    pub(super) shards: &'a Shards,
    pub(super) tenant: &'a Arc<str>,
    pub(super) id: BatchId,
}

impl Change<'_> {
    /// Creates the batch, or adds tasks to it.
    pub(super) async fn add(&self, mut request: AddTasks<'_>) -> ApiResult<Added> {
        if !self.shards.has_adopted(self.home(), Edition::V7) {
            // A leader of 0.6 leaves this to the first batch of the shard.
            self.submit(BatchOp::AdoptReruns).await?.1.map_err(|rejection| refusal(&rejection))?;
        }
        // An outdated state costs one more try, because the state machine checks `absent_at`.
        let mut freshness = Freshness::STALE;
        // Each child batch that is compared may have to wake.
        for _ in 0..TRIES_MAX + if request.parent.is_some() { COMPARED_MAX } else { 0 } {
            // The parent of a child batch remembers the request.
            if request.is_new && request.parent.is_none() {
                match self.find(freshness).await? {
                    (position, Some(closed @ Found::Closed(_))) => {
                        return self.repeat(position, &closed, &request).await;
                    }
                    (position, _) => request.absent_at = position.index.max(Index(1)),
                }
            }
            let applied = self.shards.submit(self.home(), &operations::add_to_batch(request.clone())).await?;
            match applied {
                (position, Ok(None)) => return Ok(Added::new(self.delivered(position, false).await?, None)),
                (
                    position,
                    Ok(how @ Some(Addition::Done { id, .. } | Addition::Unmatched(id) | Addition::Repeated(id))),
                ) => {
                    return Ok(Added::new(Change { id, ..*self }.delivered(position, false).await?, how));
                }
                (position, Ok(Some(Addition::Dormant(id)))) => wake(self.shards, id, self.at_least(position)).await?,
                (_, Err(Rejection::RecordChanged)) => {}
                // The report of the redrive of the parent task wakes its batch.
                (_, Err(rejection)) if request.parent.is_some() => return Err(refusal(&rejection)),
                (position, Err(Rejection::BatchDormant)) => self.wake(position).await?,
                (position, Err(Rejection::NoBatch)) => {
                    let (_, found) = self.find(self.at_least(position)).await?;
                    return self.repeat(position, &found.ok_or_else(not_found)?, &request).await;
                }
                (_, Err(rejection)) => return Err(refusal(&rejection)),
            }
            freshness = Freshness::Linearizable;
        }
        Err(unavailable(Unavailable::Overloaded))
    }

    /// Cancels the batch. Also returns whether it was closed, and so has stayed as it is.
    pub(super) async fn cancel(&self) -> ApiResult<((Position, BatchView), bool)> {
        for _ in 0..TRIES_MAX {
            match self.submit(BatchOp::Cancel { tenant: self.tenant, id: self.id }).await? {
                (position, Ok(())) => return Ok((self.delivered(position, true).await?, false)),
                (position, Err(Rejection::BatchDormant)) => self.wake(position).await?,
                (position, Err(Rejection::NoBatch)) => {
                    return match self.find(self.at_least(position)).await? {
                        (_, Some(closed @ Found::Closed(_))) => {
                            Ok(((position, closed.view(&summary_of(self.id))), true))
                        }
                        _ => Err(not_found()),
                    };
                }
                (_, Err(rejection)) => return Err(refusal(&rejection)),
            }
        }
        Err(unavailable(Unavailable::Overloaded))
    }

    /// Applies a rerun or a skip that the caller has checked against the batch.
    pub(super) async fn repair(&self, op: BatchOp<'_>) -> ApiResult<Position> {
        for _ in 0..TRIES_MAX {
            match self.submit(op.clone()).await? {
                (position, Ok(())) => return Ok(position),
                (position, Err(Rejection::BatchDormant)) => self.wake(position).await?,
                (_, Err(Rejection::NoBatch)) => {
                    let detail = "the batch has ended for good, so it cannot change; create another one";
                    return Err(Box::new(Problem::new(Code::BatchSealed, detail)));
                }
                // The batch has changed since the check, so a repeated request gets the reason.
                (_, Err(Rejection::RecordChanged)) => break,
                (_, Err(rejection)) => return Err(refusal(&rejection)),
            }
        }
        Err(unavailable(Unavailable::Overloaded))
    }

    /// Returns whether `request` cannot add tasks, because it is a repetition or the batch is closed.
    pub(super) async fn adds_nothing(&self, request: &AddTasks<'_>) -> ApiResult<bool> {
        let (position, Some(found)) = self.find(Freshness::Linearizable).await? else { return Ok(false) };
        Ok(match found {
            _ if request.is_new => true,
            Found::Closed(_) => true,
            Found::Dormant(stored) => stored.has_request(&request.key),
            Found::Resident(_) => {
                let question = queries::batch_request(self.id, request.key);
                self.shards.read(self.home(), question, self.at_least(position)).await?.1
            }
        })
    }

    /// Returns whether `task` is a callback task of the batch.
    pub(super) async fn has_called(&self, task: TaskId) -> ApiResult<bool> {
        let (_, found) = self.find(Freshness::Linearizable).await?;
        let called = found.map(|found| found.view(&summary_of(self.id)).called).unwrap_or_default();
        Ok(called.iter().any(|(_, called)| *called == Some(task)))
    }

    fn home(&self) -> ShardId {
        home_of(&self.id)
    }

    fn at_least(&self, position: Position) -> Freshness {
        after_write(self.shards, position)
    }

    /// Returns the maximum time for which the change may make no progress.
    fn patience(&self) -> Millis {
        self.shards.propose_timeout()
    }

    async fn submit(&self, op: BatchOp<'_>) -> ApiResult<Applied<()>> {
        self.shards.submit(self.home(), &operations::batch(op)).await
    }

    /// Finds the batch if it belongs to the tenant.
    async fn find(&self, freshness: Freshness) -> ApiResult<(Position, Option<Found>)> {
        let of = summary_of(self.id);
        let (position, found) = find(self.shards, &of, freshness, None).await?;
        Ok((position, found.filter(|found| found.view(&of).tenant == *self.tenant)))
    }

    async fn wake(&self, dormant_at: Position) -> ApiResult<()> {
        let freshness = self.at_least(dormant_at);
        self.find(freshness).await?.1.ok_or_else(not_found)?;
        wake(self.shards, self.id, freshness).await
    }

    /// Answers a request to a batch that the state machine does not know.
    async fn repeat(&self, position: Position, found: &Found, request: &AddTasks<'_>) -> ApiResult<Added> {
        let Found::Closed(stored) = found else { return Err(not_found()) };
        let mut outcome = stored.check_repeat(request);
        let mut pages = stored.pages(0);
        // The last requests are the most likely to be repeated.
        while let (Err(Rejection::BatchSealed), Some(number)) = (outcome, pages.next_back()) {
            let is_known = page(self.shards, self.id, number).await?.knows(request);
            outcome = is_known.and_then(|is_known| if is_known { Ok(()) } else { outcome });
        }
        outcome.map_err(|rejection| refusal(&rejection))?;
        Ok(Added { position, batch: found.view(&summary_of(self.id)), addition: None })
    }

    /// Waits until the change at `position` has reached the queues, and returns the batch.
    pub(super) async fn delivered(
        &self,
        position: Position,
        is_cancellation: bool,
    ) -> ApiResult<(Position, BatchView)> {
        let view = self.wait_for_queues(self.at_least(position), is_cancellation).await.map_err(|why| {
            let detail = format!(
                "batch {} has stored the change and will pass it on, but it has not reached all queues yet: {}",
                batch_text(&self.id),
                why.detail
            );
            Box::new(Problem::new(Code::OutcomeUnknown, detail))
        })?;
        Ok((position, view))
    }

    async fn wait_for_queues(&self, freshness: Freshness, is_cancellation: bool) -> ApiResult<BatchView> {
        let mut view = self.view(freshness, None).await?;
        // A batch cancels its tasks in steps, and each only after the task's queue has reported its id.
        while is_cancellation && view.in_transit > 0 {
            let before = view.in_transit;
            view = self.view(freshness, Some(self.patience())).await?;
            if view.in_transit >= before {
                return Err(stalled());
            }
        }
        let (_, marks) = self.shards.read(self.home(), queries::unconfirmed(), freshness).await?;
        for mark in marks.into_iter().filter(|mark| view.shards.contains(&mark.to)) {
            let receiver = mark.to;
            let delivery = wait_for_delivery(self.shards, self.home(), mark, freshness, self.patience());
            tokio::select! {
                is_delivered = delivery => is_delivered?.then_some(()).ok_or_else(stalled)?,
                () = self.until_full(receiver), if !is_cancellation => {}
            }
        }
        if is_cancellation { self.view(freshness, None).await } else { Ok(view) }
    }

    /// Returns when a shard starts no further task. The caller may be the task whose end makes room.
    async fn until_full(&self, shard: ShardId) {
        loop {
            tokio::time::sleep(FULL_INTERVAL).await;
            let question = queries::refusal(self.tenant.clone(), Demand::StartsTasks);
            if matches!(self.shards.read(shard, question, Freshness::STALE).await, Ok((_, Some(_)))) {
                return;
            }
        }
    }

    async fn view(&self, freshness: Freshness, wait: Option<Millis>) -> ApiResult<BatchView> {
        let of = summary_of(self.id);
        let (_, found) = find(self.shards, &of, freshness, wait).await?;
        Ok(found.ok_or_else(not_found)?.view(&of))
    }
}

fn stalled() -> Box<Problem> {
    let detail = "a shard has no leader or no room for new tasks; repeat the request with the same Idempotency-Key";
    Box::new(Problem::new(Code::OutcomeUnknown, detail))
}
