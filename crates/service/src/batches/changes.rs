//! Adds tasks to a batch and cancels it. Both return after the change has reached the queues of all its tasks, so that
//! a later request of the client finds it there.

use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use base::{Index, Millis, Position, ShardId};
use cluster::{Freshness, Unavailable};
use queue::batches::record::Found;
use queue::batches::{AddTasks, BatchId, BatchOp, BatchView, batch_text, home_of};
use queue::outbox::Mark;
use queue::{Rejection, TaskId};

use crate::batches::stored::{TRIES_MAX, find, not_found, page, summary_of, wake};
use crate::error::unavailable;
use crate::reading::after_write;
use crate::shards::{Applied, Shards};
use crate::writing::refusal;
use crate::{operations, queries};

/// A change of one batch.
pub(super) struct Change<'a> {
    pub(super) shards: &'a Shards,
    pub(super) tenant: &'a Arc<str>,
    pub(super) id: BatchId,
}

impl Change<'_> {
    /// Creates the batch, or adds tasks to it.
    pub(super) async fn add(&self, mut request: AddTasks<'_>) -> ApiResult<(Position, BatchView)> {
        // An outdated state costs one more try, because the state machine checks `absent_at`.
        let mut freshness = Freshness::STALE;
        for _ in 0..TRIES_MAX {
            // The parent of a child batch remembers the request.
            if self.adopt(freshness).await? && request.is_new && request.parent.is_none() {
                match self.find(freshness).await? {
                    (position, Some(closed @ Found::Closed(_))) => {
                        return self.repeat(position, &closed, &request).await;
                    }
                    (position, _) => request.absent_at = position.index.max(Index(1)),
                }
            }
            match self.submit(BatchOp::Add(request.clone())).await? {
                (position, Ok(())) => return self.delivered(position, false).await,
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

    /// Cancels the batch. A closed batch has nothing to cancel, and stays as it is.
    pub(super) async fn cancel(&self) -> ApiResult<(Position, BatchView)> {
        self.adopt(Freshness::STALE).await?;
        for _ in 0..TRIES_MAX {
            match self.submit(BatchOp::Cancel { tenant: self.tenant, id: self.id }).await? {
                (position, Ok(())) => return self.delivered(position, true).await,
                (position, Err(Rejection::BatchDormant)) => self.wake(position).await?,
                (position, Err(Rejection::NoBatch)) => {
                    return match self.find(self.at_least(position)).await? {
                        (_, Some(closed @ Found::Closed(_))) => Ok((position, closed.view(&summary_of(self.id)))),
                        _ => Err(not_found()),
                    };
                }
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

    /// Lets the home follow the current rules, unless a member is too old for them. Returns whether it follows them.
    async fn adopt(&self, freshness: Freshness) -> ApiResult<bool> {
        let (_, duties) = self.shards.read(self.home(), queries::batch_duties(), freshness).await?;
        if !duties.is_legacy {
            return Ok(true);
        }
        match self.submit(BatchOp::Adopt).await {
            Err(problem) if problem.code == Code::UpgradeInProgress => Ok(false),
            // A rejection means that the home follows the rules already.
            submitted => submitted.map(|_| true),
        }
    }

    async fn wake(&self, dormant_at: Position) -> ApiResult<()> {
        let freshness = self.at_least(dormant_at);
        self.find(freshness).await?.1.ok_or_else(not_found)?;
        wake(self.shards, self.id, freshness).await
    }

    /// Answers a request to a batch that the state machine does not know.
    async fn repeat(
        &self,
        position: Position,
        found: &Found,
        request: &AddTasks<'_>,
    ) -> ApiResult<(Position, BatchView)> {
        let Found::Closed(stored) = found else { return Err(not_found()) };
        let mut outcome = stored.check_repeat(request);
        let mut pages = stored.pages(0);
        // The last requests are the most likely to be repeated.
        while let (Err(Rejection::BatchSealed), Some(number)) = (outcome, pages.next_back()) {
            let is_known = page(self.shards, self.id, number).await?.knows(request);
            outcome = is_known.and_then(|is_known| if is_known { Ok(()) } else { outcome });
        }
        outcome.map_err(|rejection| refusal(&rejection))?;
        Ok((position, found.view(&summary_of(self.id))))
    }

    /// Waits until the change at `position` has reached the queues, and returns the batch.
    async fn delivered(&self, position: Position, is_cancellation: bool) -> ApiResult<(Position, BatchView)> {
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
            self.wait_for_confirmation(mark, freshness).await?;
        }
        if is_cancellation { self.view(freshness, None).await } else { Ok(view) }
    }

    async fn view(&self, freshness: Freshness, wait: Option<Millis>) -> ApiResult<BatchView> {
        let of = summary_of(self.id);
        let (_, found) = find(self.shards, &of, freshness, wait).await?;
        Ok(found.ok_or_else(not_found)?.view(&of))
    }

    async fn wait_for_confirmation(&self, mark: Mark, freshness: Freshness) -> ApiResult<()> {
        let mut before = u64::MAX;
        loop {
            let wait = (before < u64::MAX).then_some(self.patience());
            match self.shards.read_or_wait(self.home(), queries::undelivered(mark), freshness, wait).await? {
                (_, 0) => return Ok(()),
                (_, left) if left < before => before = left,
                _ => return Err(stalled()),
            }
        }
    }
}

fn stalled() -> Box<Problem> {
    let detail = "a shard has no leader or no room for new tasks; repeat the request with the same Idempotency-Key";
    Box::new(Problem::new(Code::OutcomeUnknown, detail))
}
