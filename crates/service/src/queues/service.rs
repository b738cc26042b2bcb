//! Reads, pauses, resumes and deletes queues.

use std::sync::Arc;

use api::json::Seconds;
use api::v1::PauseBody;
use api::v1::limits::PAUSE_SECONDS_MAX;
use api::v1::resources::{AllDepths, Depths, Queue, QueuePage};
use api::{ApiResult, Code, Problem};
use base::{Millis, Position, ShardId};
use config::settings::Names;
use observe::live::queues::{List, Order};
use queue::Rejection;
use queue::outcome::QueueStats;
use queue::search::ALL_TENANTS;

use crate::caller::Caller;
use crate::cursor::PageRequest;
use crate::error::after_effect;
use crate::operations::{self, Pause, Proposal};
use crate::queries;
use crate::queues::figures::{Include, LiveFigures};
use crate::queues::policies::Policies;
use crate::queues::quotas::Quotas;
use crate::queues::tenants::Tenants;
use crate::queues::workers::WorkerList;
use crate::queues::{depths, listing};
use crate::reading::{Consistency, Observed, ReadOptions, after_write};
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::writing::{apply, refusal, wait_for_parts};

/// Maximum duration of a pause that has an end: 30 days.
const PAUSE_MAX: Millis = Millis(PAUSE_SECONDS_MAX * 1000);

/// Reads and administers queues.
#[derive(Clone)]
pub struct Queues {
    shards: Shards,
    names: Names,
    figures: LiveFigures,
    /// Their policies.
    pub policies: Policies,
    /// The limits of their tenants.
    pub tenants: Tenants,
    /// The quotas of their tenants.
    pub quotas: Quotas,
    /// Their workers.
    pub workers: WorkerList,
}

/// A valid request to pause, resume or delete a queue.
pub struct QueueChange<'a> {
    tenant: &'a Arc<str>,
    command: &'a str,
    proposal: Proposal<'a, ()>,
    /// The home of the queue.
    pub shard: ShardId,
}

impl Queues {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Queues {
        let names = shared.settings.limits.names;
        Queues {
            shards: shards.clone(),
            names,
            figures: LiveFigures { shards: shards.clone(), live: shared.live.clone(), waiting: shared.waiting.clone() },
            policies: Policies { shards: shards.clone(), settings: shared.settings.clone() },
            tenants: Tenants { shards: shards.clone() },
            quotas: Quotas { shards: shards.clone() },
            workers: WorkerList { shards: shards.clone(), names, own: shared.workers.clone() },
        }
    }

    /// Lists queues. A list in another order than by name, or by a part of the name, is up to a second old.
    pub async fn list(
        &self,
        caller: Caller<'_>,
        mut selection: List,
        include: Include,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<QueuePage>> {
        selection.commands = caller.narrow(selection.commands);
        self.shards.check_running()?;
        let reading = options.reading(&self.shards, Consistency::Stale)?;
        let tenant = caller.tenant();
        let is_by_name = selection.order == Order::Command && selection.search.is_empty();
        let found = match (is_by_name, **tenant == *ALL_TENANTS) {
            (true, false) => listing::by_name(&reading, listing::query_of(tenant, selection), page).await?,
            (false, false) => self.figures.list(&reading, tenant, selection, page).await?,
            (true, true) => listing::of_all_tenants(&reading, &selection, page).await?,
            (false, true) => {
                let detail = "a list of the queues of all tenants has no order and no search; name one tenant";
                return Err(Box::new(Problem::new(Code::InvalidFilter, detail).field("tenant")));
            }
        };
        let queues = self.figures.describe(&found.value.queues, include).await;
        Ok(found.map(|page| QueuePage { queues, next_cursor: page.next_cursor, partial: page.is_partial }))
    }

    /// Reads a queue.
    pub async fn read(
        &self,
        caller: Caller<'_>,
        command: &str,
        include: Include,
        options: &ReadOptions,
    ) -> ApiResult<Observed<Queue>> {
        let stats = self.stats(caller, command, options).await?;
        let queue = self.figures.describe_one(&stats.value, include).await;
        Ok(stats.map(|_| queue))
    }

    /// Reads the numbers of tasks in a queue.
    pub async fn depths(
        &self,
        caller: Caller<'_>,
        command: &str,
        options: &ReadOptions,
    ) -> ApiResult<Observed<Depths>> {
        Ok(self.stats(caller, command, options).await?.map(|stats| Depths {
            command: command.into(),
            ready: stats.depth.ready_total(),
            delayed: stats.depth.delayed,
            in_progress: stats.depth.leased,
            dlq: stats.depth.dead,
        }))
    }

    /// Reads the numbers of tasks in all queues, as codeQ shows them.
    pub async fn all_depths(&self, caller: Caller<'_>, options: &ReadOptions) -> ApiResult<Observed<AllDepths>> {
        self.shards.check_running()?;
        depths::read(&self.shards, &options.reading(&self.shards, Consistency::Stale)?, caller.tenant()).await
    }

    async fn stats(
        &self,
        caller: Caller<'_>,
        command: &str,
        options: &ReadOptions,
    ) -> ApiResult<Observed<Box<QueueStats>>> {
        let command = self.names.check(command)?;
        caller.check_queue(command)?;
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        self.shards.check_running()?;
        reading.queue(caller.tenant(), command).await
    }

    /// Checks a request to pause a queue, so that claims skip it.
    pub fn check_pause<'a>(
        &self,
        caller: Caller<'a>,
        command: &'a str,
        body: &'a PauseBody<'_>,
    ) -> ApiResult<QueueChange<'a>> {
        let command = self.names.check(command)?;
        let length = match body.duration {
            None => None,
            Some(Seconds(ms)) if (1..=PAUSE_MAX.0 as i64).contains(&ms) => Some(Millis(ms as u64)),
            Some(_) => {
                let detail = "durationSeconds must be greater than 0 and at most 2592000 (30 days); omit it for a \
                              pause without an end";
                return Err(Box::new(Problem::new(Code::InvalidField, detail).field("durationSeconds")));
            }
        };
        let pause = Pause { length, reason: body.reason.as_deref().unwrap_or(""), by: &caller.principal.subject };
        self.change_of(caller, command, operations::pause(caller.tenant(), command, pause))
    }

    /// Checks a request to end a pause.
    pub fn check_resume<'a>(&self, caller: Caller<'a>, command: &'a str) -> ApiResult<QueueChange<'a>> {
        let command = self.names.check(command)?;
        self.change_of(caller, command, operations::resume(caller.tenant(), command))
    }

    /// Checks a request to delete a queue.
    pub fn check_delete<'a>(&self, caller: Caller<'a>, command: &'a str) -> ApiResult<QueueChange<'a>> {
        let command = self.names.check(command)?;
        self.change_of(caller, command, operations::delete_queue(caller.tenant(), command, &caller.principal.subject))
    }

    /// Deletes a queue.
    pub async fn delete(&self, deletion: QueueChange<'_>) -> ApiResult<Position> {
        if self.shards.count() > 1 {
            // The home sees only its own tasks.
            let reading = ReadOptions::default().reading(&self.shards, Consistency::Linearizable)?;
            let queue = reading.queue(deletion.tenant, deletion.command).await?.value;
            if queue.is_spread && !queue.depth.is_empty() {
                return Err(refusal(&Rejection::QueueHasTasks));
            }
        }
        self.apply_to_all_parts(&deletion).await
    }

    async fn apply_to_all_parts(&self, change: &QueueChange<'_>) -> ApiResult<Position> {
        let (position, ()) = apply(&self.shards, change.shard, &change.proposal).await?;
        wait_for_parts(&self.shards, change.tenant, change.command, position).await?;
        Ok(position)
    }

    fn change_of<'a>(
        &self,
        caller: Caller<'a>,
        command: &'a str,
        proposal: Proposal<'a, ()>,
    ) -> ApiResult<QueueChange<'a>> {
        self.shards.check_running()?;
        Ok(QueueChange {
            tenant: caller.tenant(),
            command,
            proposal,
            shard: self.shards.home_of(caller.tenant(), command),
        })
    }

    /// Pauses or resumes a queue, and returns it.
    pub async fn change(&self, caller: Caller<'_>, change: QueueChange<'_>) -> ApiResult<(Position, Queue)> {
        let position = self.apply_to_all_parts(&change).await?;
        let question = queries::queue(caller.tenant().clone(), change.command.into());
        let read = self.shards.read(change.shard, question, after_write(&self.shards, position)).await;
        let changed = |why: Box<Problem>| after_effect("the queue was changed", &why);
        let (position, mut stats) = read.map_err(changed)?;
        if stats.is_spread {
            let reading = ReadOptions::default().reading(&self.shards, Consistency::Linearizable)?;
            stats = reading.queue(change.tenant, change.command).await.map_err(changed)?.value;
        }
        Ok((position, self.figures.describe_one(&stats, Include::default()).await))
    }
}
