//! Reads histories, and opens streams.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::v1::resources::{History, TaskLogs};
use api::{ApiResult, Code, Problem};
use base::{Index, Millis, ShardId};
use cluster::Freshness;
use config::settings::Names;
use observe::feed::Feed;
use queue::TaskId;

use crate::caller::Caller;
use crate::cursor::PageRequest;
use crate::error::{LegacyErrorText, task_not_found};
use crate::events::feed_cursor::FeedCursor;
use crate::events::feed_stream::FeedStream;
use crate::events::history::{self, TaskHistory};
use crate::events::selection::{EventFilter, Selection};
use crate::events::task_stream::{TaskStream, parse_event_id};
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::sight::check_task;

/// Follows the events of tasks and queues.
#[derive(Clone)]
pub struct Events {
    shards: Shards,
    names: Names,
    feed: Arc<Feed>,
}

impl Events {
    pub(crate) fn new(shared: &SharedState, shards: &Shards) -> Events {
        Events { shards: shards.clone(), names: shared.settings.limits.names, feed: shared.feed.clone() }
    }

    /// Parses the id of a task.
    pub fn task_id(&self, text: &str) -> ApiResult<TaskId> {
        self.shards.task_id(text, LegacyErrorText::Tasks)
    }

    /// Reads a page of the history of a task.
    pub async fn history(
        &self,
        caller: Caller<'_>,
        id: TaskId,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<History>> {
        let after = page.start(history::decode_number)?;
        self.read(caller, id, options, |found| found.page(after, page, caller.principal)).await
    }

    /// Reads the logs of a task.
    pub async fn logs(&self, caller: Caller<'_>, id: TaskId, options: &ReadOptions) -> ApiResult<Observed<TaskLogs>> {
        self.read(caller, id, options, |found| Ok(found.logs())).await
    }

    async fn read<T>(
        &self,
        caller: Caller<'_>,
        id: TaskId,
        options: &ReadOptions,
        select: impl FnOnce(&TaskHistory) -> ApiResult<T>,
    ) -> ApiResult<Observed<T>> {
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        self.shards.check_running()?;
        let found = history::read(&self.shards, caller.tenant(), id, reading.freshness(id.shard), None).await?;
        let found = found.ok_or_else(|| task_not_found(LegacyErrorText::Tasks))?;
        check_task(caller.principal, caller.action, &found.task.command)?;
        reading.observed(found.position, select(&found)?)
    }

    /// Reads a task as this node has it. With `wait`, waits until the task changes after the given index, or until the
    /// given time has passed.
    pub async fn watch(
        &self,
        tenant: &Arc<str>,
        id: TaskId,
        wait: Option<(Index, Millis)>,
    ) -> ApiResult<Option<TaskHistory>> {
        history::read(&self.shards, tenant, id, Freshness::STALE, wait).await
    }

    /// Opens the stream of a task, from its creation or after the event with the id `after`. Returns `None` if that
    /// event was the last one of an ended task.
    pub async fn follow_task(
        &self,
        caller: Caller<'_>,
        id: TaskId,
        after: Option<&str>,
        options: &ReadOptions,
    ) -> ApiResult<Option<TaskStream>> {
        let sent = after.map(|text| parse_event_id(text, id).ok_or_else(not_an_event_id)).transpose()?;
        let reading = options.reading(&self.shards, Consistency::Stale)?;
        self.shards.check_running()?;
        let read = |freshness| history::read(&self.shards, caller.tenant(), id, freshness, None);
        let found = match read(reading.freshness(id.shard)).await? {
            Some(found) => found,
            // This node may lag behind the leader.
            None => read(Freshness::Linearizable).await?.ok_or_else(|| task_not_found(LegacyErrorText::Tasks))?,
        };
        check_task(caller.principal, caller.action, &found.task.command)?;
        Ok(TaskStream::new(self.shards.clone(), caller.principal.clone(), found, sent))
    }

    /// Returns a filter that selects all events.
    pub fn filter(&self) -> EventFilter {
        EventFilter::new(self.names)
    }

    /// Opens a stream of the tenant's events, from now on or after the event with the id `after`.
    pub fn follow(&self, caller: Caller<'_>, filter: EventFilter, after: Option<&str>) -> ApiResult<FeedStream> {
        self.shards.check_running()?;
        let selection = Selection::new(caller.principal, filter);
        let homes: BTreeSet<ShardId> = match &selection.commands {
            None => self.shards.all().collect(),
            Some(commands) => commands.iter().map(|command| self.shards.home_of(caller.tenant(), command)).collect(),
        };
        let known = after.map(|id| FeedCursor::parse(id, &homes).ok_or_else(not_an_event_id)).transpose()?;
        // The stream follows all shards, because a queue can be spread while it is open.
        Ok(FeedStream::start(self.feed.clone(), selection, self.shards.all(), known.as_ref()))
    }
}

fn not_an_event_id() -> Box<Problem> {
    let detail = "after and Last-Event-ID must be the id of an event of this stream; omit them to start a new stream";
    Box::new(Problem::new(Code::InvalidCursor, detail).field("after"))
}
