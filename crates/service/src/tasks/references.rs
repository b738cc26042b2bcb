//! Finds a task by its place in its batch, before and after it has entered its queue.

use std::time::{Duration, Instant};

use api::{ApiResult, Code, Problem};
use base::{Millis, Position};
use cluster::Unavailable;
use queue::TaskId;
use queue::batches::{BatchOf, BatchView, PartView, home_of};
use queue::listing::{Reference, Surroundings, WaitingTask};

use crate::batches::stored;
use crate::caller::Caller;
use crate::error::{LegacyErrorText, damaged, task_not_found, unavailable};
use crate::holds::Holds;
use crate::reading::{Consistency, Observed, ReadOptions, Reading};
use crate::tasks::service::{Tasks, WAIT_MAX};
use crate::waiting::WaitTarget;
use crate::{lists, queries, sight};

/// The pauses between the reads of a task that has not started. They double, because a batch wakes no request for it.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Maximum wait for a task that is between its batch and its queue, beyond the wait of the request.
const TRANSIT_MAX: Duration = Duration::from_secs(5);

/// The task behind a reference.
pub enum Referenced {
    /// It has an id, which the caller may not be allowed to read.
    Started {
        /// The id of its last run.
        id: TaskId,
        /// The rest of the request's wait.
        wait: Millis,
    },
    /// It waits in its batch.
    Waiting(Box<Observed<WaitingTask>>),
}

impl Tasks {
    /// Finds a task by its reference. Waits up to `wait` for it to enter its queue.
    pub async fn resolve(
        &self,
        caller: Caller<'_>,
        reference: Reference,
        wait: Millis,
        options: &ReadOptions,
    ) -> ApiResult<Referenced> {
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        self.shards.check_running()?;
        let (began, wait) = (Instant::now(), Duration::from_millis(wait.min(WAIT_MAX).0));
        let (mut pause, mut waiter) = (PAUSE_MIN, None);
        loop {
            let (position, batch, part) = self.part(caller, reference, &reading).await?;
            let left = wait.saturating_sub(began.elapsed());
            if let Some(id) = part.task {
                return Ok(Referenced::Started { id, wait: Millis(left.as_millis() as u64) });
            }
            if part.state.is_some() || part.child.is_some() {
                return Err(not_found());
            }
            // The first read checks the caller's rights, and the last one returns the task.
            if (waiter.is_none() || left.is_zero())
                && let Some(task) = self.waiting_task(caller, &batch, &part, &reading).await?
                && left.is_zero()
            {
                let room = self.rooms.responses.reserve(task.task.payload.len()).await?;
                return Ok(Referenced::Waiting(Box::new(Observed { room, ..reading.observed(position, task)? })));
            }
            // A request that waits holds no payload.
            drop(part);
            if began.elapsed() >= wait + TRANSIT_MAX {
                let detail = "the task has left its batch, and its queue has not reported it yet; repeat the request";
                return Err(Box::new(Problem::new(Code::TooStale, detail).retry_after(1000)));
            }
            if self.lifecycle.is_draining() {
                return Err(unavailable(Unavailable::Draining));
            }
            if waiter.is_none() {
                let limits = &self.settings.limits;
                let (most, of_tenant) = (limits.waiters_max, limits.waiters_per_tenant_max);
                waiter = Some(self.waiting.enter(caller.tenant(), WaitTarget::Change, most, of_tenant)?);
            }
            tokio::time::sleep(if left.is_zero() { pause } else { pause.min(left) }).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    async fn part(
        &self,
        caller: Caller<'_>,
        reference: Reference,
        reading: &Reading<'_>,
    ) -> ApiResult<(Position, BatchView, PartView)> {
        let (home, of) = (home_of(&reference.batch), BatchOf { id: reference.batch, from: reference.number, limit: 1 });
        if home.0 >= self.shards.count() {
            return Err(not_found());
        }
        let (position, found) = stored::find(&self.shards, &of, reading.freshness(home), None).await?;
        let mut batch = stored::view(&self.shards, &found.ok_or_else(not_found)?, &of).await?;
        let part = batch.tasks.pop().filter(|part| part.number == reference.number && batch.tenant == *caller.tenant());
        Ok((position, batch, part.ok_or_else(not_found)?))
    }

    /// Reads the task of a part that has no id, and checks the caller's rights. `None` if it is in transit.
    async fn waiting_task(
        &self,
        caller: Caller<'_>,
        batch: &BatchView,
        part: &PartView,
        reading: &Reading<'_>,
    ) -> ApiResult<Option<WaitingTask>> {
        let definition = match part.held {
            Some(_) => reading.read(part.shard, queries::held_task(batch.id, part.number)).await?.1,
            None => part.definition.clone().filter(|_| !part.has_started),
        };
        let Some(definition) = definition else { return Ok(None) };
        let parent = match part.parent {
            Some(number) => self.part(caller, Reference { batch: batch.id, number }, reading).await?.2.task,
            None => None,
        };
        // Rights depend only on the outermost batch.
        let outermost = lists::outermost(&self.shards, batch, reading.freshness(home_of(&batch.id))).await?;
        let ancestors = outermost.as_slice();
        let around = Surroundings { batch: batch.id, ancestors, created_at: batch.created_at, parent };
        let mut waiting = around.task(part, &definition).map_err(|_| Box::new(damaged()))?;
        sight::check_task_or_batch(&self.shards, &self.batch_queues, caller, &waiting.task).await?;
        Holds::new(&self.shards).update_part(&batch.tenant, &mut waiting.part).await;
        Ok(Some(waiting))
    }
}

/// It is the same for all causes, because the caller may have no right to the batch.
fn not_found() -> Box<Problem> {
    let detail = "this tenant has no task with this reference, or it was cancelled or skipped before it started; list \
                  the tasks of its batch";
    Box::new(Problem { detail: detail.into(), ..*task_not_found(LegacyErrorText::Tasks) })
}
