//! Reads a task, and waits for it.

use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use base::Millis;
use cluster::Unavailable;
use config::settings::Settings;
use queue::TaskView;
use queue::options::TaskMetadata;

use crate::batch_queues::BatchQueues;
use crate::caller::Caller;
use crate::create::WebhookGate;
use crate::error::{LegacyErrorText, task_not_found, unavailable};
use crate::lifecycle::Lifecycle;
use crate::lookup::Search;
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::room::Rooms;
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::waiting::{WaitTarget, Waiting};
use crate::wire::has_ended;
use crate::{find, queries, sight};

/// Maximum wait for a task to end or change.
pub(super) const WAIT_MAX: Millis = Millis(60_000);

/// Reads, cancels, edits and redrives single tasks.
pub struct Tasks {
    pub(super) shards: Shards,
    pub(super) settings: Arc<Settings>,
    pub(super) webhooks: WebhookGate,
    pub(super) rooms: Arc<Rooms>,
    pub(super) batch_queues: Arc<BatchQueues>,
    pub(super) waiting: Arc<Waiting>,
    pub(super) lifecycle: Arc<Lifecycle>,
}

/// How a read waits if the task has not ended.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    /// The maximum time. 0 returns the task at once.
    pub up_to: Millis,
    /// The event that ends the wait.
    pub until: WaitFor,
}

/// The event for which a read waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitFor {
    /// The end of the task.
    End,
    /// A change after the position that the read requires.
    Change,
}

impl Tasks {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Tasks {
        Tasks {
            shards: shards.clone(),
            settings: shared.settings.clone(),
            webhooks: WebhookGate::new(shared, shards),
            rooms: shared.rooms.clone(),
            batch_queues: shared.batch_queues.clone(),
            waiting: shared.waiting.clone(),
            lifecycle: shared.lifecycle.clone(),
        }
    }

    /// Reads a task.
    pub async fn read(
        &self,
        caller: Caller<'_>,
        id: &str,
        wait: Wait,
        options: &ReadOptions,
    ) -> ApiResult<Observed<Arc<TaskView>>> {
        self.read_as(LegacyErrorText::Tasks, caller, id, wait, options).await
    }

    /// Reads a task that has ended, or that ends within `wait`.
    pub async fn read_ended(
        &self,
        caller: Caller<'_>,
        id: &str,
        wait: Millis,
        options: &ReadOptions,
    ) -> ApiResult<Observed<Arc<TaskView>>> {
        let wait = Wait { up_to: wait, until: WaitFor::End };
        let task = self.read_as(LegacyErrorText::Results, caller, id, wait, options).await?;
        if !has_ended(task.value.state) {
            let detail = "the task has not ended yet; set waitSeconds to wait for its result";
            return Err(Box::new(Problem::new(Code::ResultNotFound, detail).error("result not found")));
        }
        Ok(task)
    }

    async fn read_as(
        &self,
        error_text: LegacyErrorText,
        caller: Caller<'_>,
        id: &str,
        wait: Wait,
        options: &ReadOptions,
    ) -> ApiResult<Observed<Arc<TaskView>>> {
        let (tenant, id) = (caller.tenant(), self.shards.task_id(id, error_text)?);
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        let question = match (wait.until, reading.index(id.shard)) {
            (WaitFor::End, _) => queries::task(tenant.clone(), id, true),
            (WaitFor::Change, Some(index)) => queries::task_after(tenant.clone(), id, index),
            (WaitFor::Change, None) => {
                let detail = "waitFor=change requires minPosition, the position of the state that the client has read";
                return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field("minPosition")));
            }
        };
        self.shards.check_running()?;
        let freshness = reading.freshness(id.shard);
        let (mut position, mut task) = find::task(&self.shards, tenant, id, freshness).await?;
        if let Some(task) = &task {
            sight::check_task_or_batch(&self.shards, &self.batch_queues, caller, task).await?;
        }
        if wait.up_to > Millis(0) && task.take_if(|task| !has_ended(task.state)).is_some() {
            if self.lifecycle.is_draining() {
                return Err(unavailable(Unavailable::Draining));
            }
            let limits = &self.settings.limits;
            let _waiter =
                self.waiting.enter(tenant, WaitTarget::Change, limits.waiters_max, limits.waiters_per_tenant_max)?;
            let search = Search { tenant, id, question, freshness, wait: Some(wait.up_to.min(WAIT_MAX)) };
            (position, task) = find::by_question(&self.shards, search).await?;
        }
        let bytes = task.as_deref().map_or(0, response_bytes);
        let room = match self.rooms.responses.try_reserve(bytes) {
            Some(room) => room,
            None => {
                // A request that waits holds no payload.
                drop(task);
                let room = Box::pin(self.rooms.responses.reserve(bytes)).await?;
                (position, task) = Box::pin(find::task(&self.shards, tenant, id, freshness)).await?;
                room
            }
        };
        Ok(Observed { room, ..reading.observed(position, task.ok_or_else(|| task_not_found(error_text))?)? })
    }
}

/// The size of the large parts of a task.
fn response_bytes(task: &TaskView) -> usize {
    let result = task.result.as_deref().map_or(0, <[u8]>::len);
    task.payload.len() + result + task.options.as_deref().map_or(0, TaskMetadata::size)
}
