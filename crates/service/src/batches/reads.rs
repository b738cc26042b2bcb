//! Reads one batch: its state, its tasks and their results.

use std::pin::pin;

use api::v1::resources::{Batch, BatchMember, BatchResult, BatchResultPage, BatchTaskPage};
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::codec::{Reader, Write};
use cluster::Freshness;
use futures_util::{StreamExt, stream};
use queue::State;
use queue::batches::record::Found;
use queue::batches::{BatchOf, BatchView, PartView, batch_text, home_of};
use serde_json::value::RawValue;

use crate::batches::inputs::result_of;
use crate::batches::resources::{batch_to_api, part_to_api};
use crate::batches::service::Batches;
use crate::batches::stored::{self, not_found, summary_of};
use crate::caller::Caller;
use crate::cursor::PageRequest;
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::room::UNCOUNTED_MAX;
use crate::sight::has_task_in;

/// Size of the results after which a page ends, in bytes.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Number of results that a request reads at a time.
const CONCURRENT_READS: usize = 16;

/// The memory that a page of results reserves: for itself, and for the results that it has read beyond its end.
const RESULTS_BYTES: usize = 2 * PAGE_BYTES_MAX;

/// The results of the first tasks of a page.
#[derive(Default)]
struct Results {
    results: Vec<BatchResult>,
    /// The number of tasks that were read, also those without a result.
    parts: usize,
    bytes: usize,
}

impl Batches {
    /// Reads a batch.
    pub async fn read(&self, caller: Caller<'_>, id: &str, options: &ReadOptions) -> ApiResult<Observed<Batch>> {
        let batch = self.view(caller, &summary_of(self.read_id(id)?), options).await?;
        Ok(batch.map(|batch| batch_to_api(&batch)))
    }

    /// Checks that a batch exists, and that a redrive can continue it.
    pub async fn check_redrive(&self, caller: Caller<'_>, id: &str) -> ApiResult<()> {
        if self.read(caller, id, &ReadOptions::default()).await?.value.cancelled {
            let detail = "the batch is cancelled, so it cannot be redriven; create another one";
            return Err(Box::new(Problem::new(Code::BatchSealed, detail)));
        }
        Ok(())
    }

    /// Lists the tasks of a batch in their order.
    pub async fn tasks(
        &self,
        caller: Caller<'_>,
        id: &str,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<BatchTaskPage>> {
        Ok(self.page(caller, id, page, options).await?.map(|batch| BatchTaskPage {
            tasks: batch.tasks.iter().take(page.limit).map(part_to_api).collect(),
            next_cursor: batch.tasks.get(page.limit).map(|next| cursor_at(page, next)),
        }))
    }

    /// Lists the ended tasks of a batch with their results, without those that follow all.
    pub async fn results(
        &self,
        caller: Caller<'_>,
        id: &str,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<BatchResultPage>> {
        let caller = Caller { action: Action::ReadPayloads, ..caller };
        caller.principal.check(caller.action)?;
        let Observed { value: batch, positions, age, .. } = self.page(caller, id, page, options).await?;
        let parts = &batch.tasks[..batch.tasks.len().min(page.limit)];
        let read = |bytes_max, at_once| self.results_of(&batch, parts, bytes_max, at_once);
        let if_small = async { Ok(Some(read(UNCOUNTED_MAX, 1).await?).filter(|found| found.bytes < UNCOUNTED_MAX)) };
        let whole = read(PAGE_BYTES_MAX, CONCURRENT_READS);
        let (Results { results, parts, .. }, room) = self.rooms.responses.read(RESULTS_BYTES, if_small, whole).await?;
        let next_cursor = batch.tasks.get(parts).map(|next| cursor_at(page, next));
        Ok(Observed { value: BatchResultPage { results, next_cursor }, positions, age, room })
    }

    /// Reads the results of `parts`, `at_once` at a time, until they have `bytes_max`.
    async fn results_of(
        &self,
        batch: &BatchView,
        parts: &[PartView],
        bytes_max: usize,
        at_once: usize,
    ) -> ApiResult<Results> {
        let reads: Vec<_> = parts.iter().map(|part| self.result(batch, part)).collect();
        let mut reads = pin!(stream::iter(reads).buffered(at_once));
        let mut all = Results::default();
        while all.bytes < bytes_max
            && let Some(found) = reads.next().await.transpose()?
        {
            all.bytes += found.as_ref().and_then(|found| found.result.as_ref()).map_or(0, |result| result.get().len());
            all.results.extend(found);
            all.parts += 1;
        }
        Ok(all)
    }

    async fn result(&self, batch: &BatchView, part: &PartView) -> ApiResult<Option<BatchResult>> {
        if part.state.is_none() || part.follows_all {
            return Ok(None);
        }
        let completed = part.task.filter(|_| part.state == Some(State::Completed));
        let result = match completed {
            Some(task) => result_of(&self.shards, &batch.tenant, &batch.id, task, part.result).await?,
            None => None,
        };
        let result = result.and_then(|result| RawValue::from_string(result.to_string()).ok());
        let result_omitted = completed.is_some() && result.is_none();
        let BatchMember { number, name, state, task_id, child_batch_id, .. } = part_to_api(part);
        Ok(Some(BatchResult { number, name, state, task_id, child_batch_id, result, result_omitted }))
    }

    /// Returns the batch with the tasks of a page, and with the next one.
    async fn page(
        &self,
        caller: Caller<'_>,
        id: &str,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<BatchView>> {
        let id = self.read_id(id)?;
        let from = page.start(|bytes| Reader::new(bytes).u32())?.unwrap_or(0);
        self.view(caller, &BatchOf { id, from, limit: page.limit + 1 }, options).await
    }

    async fn view(&self, caller: Caller<'_>, of: &BatchOf, options: &ReadOptions) -> ApiResult<Observed<BatchView>> {
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        self.shards.check_running()?;
        let (position, found) = stored::find(&self.shards, of, reading.freshness(home_of(&of.id)), None).await?;
        let found = found.ok_or_else(not_found)?;
        let mut batch = stored::view(&self.shards, &found, of).await?;
        if batch.tenant != *caller.tenant() {
            return Err(not_found());
        }
        if let Err(refusal) = caller.principal.check_all(caller.action)
            && !self.has_task_around(caller, &batch).await?
        {
            return Err(refusal);
        }
        if matches!(found, Found::Closed(_)) {
            // It has deleted its copies of the results.
            batch.tasks.iter_mut().for_each(|part| part.result = None);
        }
        reading.observed(position, batch)
    }

    /// Whether a queue of the caller has a task in the outermost batch that contains `batch`.
    async fn has_task_around(&self, caller: Caller<'_>, batch: &BatchView) -> ApiResult<bool> {
        let (mut outermost, mut parent) = (batch.id, batch.parent);
        while let Some(id) = parent {
            let of = summary_of(id);
            let (_, found) = stored::find(&self.shards, &of, Freshness::Linearizable, None).await?;
            (outermost, parent) = (id, found.and_then(|found| found.view(&of).parent));
        }
        has_task_in(&self.shards, &self.batch_queues, caller, &batch_text(&outermost)).await
    }
}

fn cursor_at(page: &PageRequest, next: &PartView) -> String {
    let mut place = Vec::new();
    place.put_u32(next.number);
    page.cursor_at(&place)
}
