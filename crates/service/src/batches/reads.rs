//! Reads one batch: its state, its tasks and their results.

use std::pin::pin;

use api::v1::resources::{Batch, BatchResultPage, BatchTaskPage};
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::codec::{Reader, Write};
use cluster::Freshness;
use futures_util::{StreamExt, stream};
use queue::Rejection;
use queue::admission::{Demand, Shortage};
use queue::batches::{BatchId, BatchOf, BatchView, PartView, Standing, batch_text, home_of};

use crate::batches::items::{Item, MemberQuery, ResultQuery};
use crate::batches::resources::batch_to_api;
use crate::batches::service::Batches;
use crate::batches::stored::{self, TASKS_PER_READ, not_found, summary_of};
use crate::caller::Caller;
use crate::cursor::PageRequest;
use crate::holds::Holds;
use crate::queries;
use crate::reading::{Consistency, Observed, ReadOptions};
use crate::room::{Reservation, UNCOUNTED_MAX};
use crate::sight::has_task_in;

/// Size of the results, payloads and errors after which a page ends, in bytes.
const PAGE_BYTES_MAX: usize = 4 << 20;

/// Number of items that a request reads at a time.
pub(super) const CONCURRENT_READS: usize = 16;

/// The memory that a page reserves: for itself, and for the items that it has read beyond its end.
const RESERVED_BYTES: usize = 2 * PAGE_BYTES_MAX;

/// Number of further reads after which a page ends although it is not full.
const READS_PER_PAGE_MAX: usize = 20;

/// A batch with the tasks of a page.
struct Selection {
    batch: BatchView,
    /// The number at which the search continues after all of them.
    next: Option<u32>,
}

impl Selection {
    /// Returns the cursor of the page after the first `count` tasks.
    fn cursor_after(&self, count: usize, page: &PageRequest) -> Option<String> {
        let mut place = Vec::new();
        place.put_u32(self.batch.tasks.get(count).map(|next| next.number).or(self.next)?);
        Some(page.cursor_at(&place))
    }
}

impl Batches {
    /// Reads a batch.
    pub async fn read(&self, caller: Caller<'_>, id: &str, options: &ReadOptions) -> ApiResult<Observed<Batch>> {
        let mut batch = self.view(caller, &summary_of(self.read_id(id)?), options).await?;
        Holds::new(&self.shards).update_batch(&mut batch.value).await;
        let is_running = batch.value.counts.active > 0;
        let children_refused =
            if is_running { self.refusal_of_children(caller, self.read_id(id)?).await } else { None };
        Ok(batch.map(|batch| Batch { children_refused, ..batch_to_api(&batch) }))
    }

    /// Returns the limit that would refuse children of the batch now.
    async fn refusal_of_children(&self, caller: Caller<'_>, id: BatchId) -> Option<&'static str> {
        // The disk stops filling just before the size of the refused requests, so a small one would still pass.
        let demand = Demand::Continues(256 << 10);
        if let Some(refusal) = self.shards.admission().refusal(caller.tenant(), demand) {
            return Some(if refusal.shortage == Shortage::Disk { "disk" } else { "memory" });
        }
        let question = queries::refusal(caller.tenant().clone(), demand);
        let rejection = self.shards.read(home_of(&id), question, Freshness::STALE).await.ok()?.1?;
        Some(if rejection == Rejection::TooManyTasks { "maxLiveTasks" } else { "storageQuota" })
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
        query: &MemberQuery,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<BatchTaskPage>> {
        if query.with_payload {
            caller.principal.check(Action::ReadPayloads)?;
        }
        let selects = |part: &PartView| query.selects(part);
        let Observed { value: mut found, positions, age, .. } =
            self.select(caller, id, &selects, page, options).await?;
        Holds::new(&self.shards).update_batch(&mut found.batch).await;
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        let items = self.items(&found.batch).map(|item| Item { freshness: reading.freshness(item.part.shard), ..item });
        let items: Vec<_> = items.collect();
        let reads = || items.iter().map(|item| item.member(caller, query)).collect::<Vec<_>>();
        let (tasks, room) = self.read_within_room(reads).await?;
        let next_cursor = found.cursor_after(tasks.len(), page);
        Ok(Observed { value: BatchTaskPage { tasks, next_cursor }, positions, age, room })
    }

    /// Lists the ended tasks of a batch with their results.
    pub async fn results(
        &self,
        caller: Caller<'_>,
        id: &str,
        query: &ResultQuery,
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<BatchResultPage>> {
        let caller = Caller { action: Action::ReadPayloads, ..caller };
        caller.principal.check(caller.action)?;
        let selects = |part: &PartView| query.selects(part);
        let Observed { value: found, positions, age, .. } = self.select(caller, id, &selects, page, options).await?;
        let reads = || self.items(&found.batch).map(|item| item.result(query)).collect::<Vec<_>>();
        let (results, room) = self.read_within_room(reads).await?;
        let next_cursor = found.cursor_after(results.len(), page);
        Ok(Observed { value: BatchResultPage { results, next_cursor }, positions, age, room })
    }

    pub(super) fn items<'a>(&'a self, batch: &'a BatchView) -> impl Iterator<Item = Item<'a>> {
        batch.tasks.iter().map(move |part| Item {
            shards: &self.shards,
            batch,
            part,
            freshness: Freshness::Linearizable,
        })
    }

    /// Reads the first items of a page, as many as fit.
    async fn read_within_room<T, F>(&self, reads: impl Fn() -> Vec<F>) -> ApiResult<(Vec<T>, Reservation)>
    where
        F: Future<Output = ApiResult<(T, usize)>>,
    {
        let if_small = async {
            let (items, bytes) = read_up_to(reads(), UNCOUNTED_MAX, 1).await?;
            ApiResult::Ok((bytes < UNCOUNTED_MAX).then_some(items))
        };
        let whole = async { ApiResult::Ok(read_up_to(reads(), PAGE_BYTES_MAX, CONCURRENT_READS).await?.0) };
        self.rooms.responses.read(RESERVED_BYTES, if_small, whole).await
    }

    /// Finds the tasks of a page. No page has those that are superseded.
    async fn select(
        &self,
        caller: Caller<'_>,
        id: &str,
        selects: &(dyn Fn(&PartView) -> bool + Sync),
        page: &PageRequest,
        options: &ReadOptions,
    ) -> ApiResult<Observed<Selection>> {
        let id = self.read_id(id)?;
        let from = page.start(|bytes| Reader::new(bytes).u32())?.unwrap_or(0);
        let mut of = BatchOf { id, from, limit: page.limit + 1 };
        let mut found = self.view(caller, &of, options).await?;
        let (mut read, mut tasks, mut reads) = (std::mem::take(&mut found.value.tasks), Vec::new(), 0);
        let unread = loop {
            let unread = read.get(of.limit - 1).map(|last| last.number + 1);
            tasks.extend(read.into_iter().filter(|part| part.standing != Standing::Superseded && selects(part)));
            let Some(from) = unread.filter(|_| tasks.len() <= page.limit && reads < READS_PER_PAGE_MAX) else {
                break unread;
            };
            of = BatchOf { id, from, limit: TASKS_PER_READ };
            read = stored::read(&self.shards, &of, Freshness::STALE).await?.ok_or_else(not_found)?.tasks;
            reads += 1;
        };
        let next = tasks.get(page.limit).map(|next: &PartView| next.number).or(unread);
        tasks.truncate(page.limit);
        Ok(found.map(|batch| Selection { batch: BatchView { tasks, ..batch }, next }))
    }

    async fn view(&self, caller: Caller<'_>, of: &BatchOf, options: &ReadOptions) -> ApiResult<Observed<BatchView>> {
        let reading = options.reading(&self.shards, Consistency::Linearizable)?;
        self.shards.check_running()?;
        let (position, found) = stored::find(&self.shards, of, reading.freshness(home_of(&of.id)), None).await?;
        let found = found.ok_or_else(not_found)?;
        let batch = stored::view(&self.shards, &found, of).await?;
        if batch.tenant != *caller.tenant() {
            return Err(not_found());
        }
        if let Err(refusal) = caller.principal.check_all(caller.action)
            && !self.has_task_around(caller, &batch).await?
        {
            return Err(refusal);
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

/// Runs `reads`, `at_once` at a time, until their items have `bytes_max`. Returns the items and their size.
pub(super) async fn read_up_to<T, F>(reads: Vec<F>, bytes_max: usize, at_once: usize) -> ApiResult<(Vec<T>, usize)>
where
    F: Future<Output = ApiResult<(T, usize)>>,
{
    let mut reads = pin!(stream::iter(reads).buffered(at_once));
    let (mut items, mut bytes) = (Vec::new(), 0);
    while bytes < bytes_max
        && let Some((item, size)) = reads.next().await.transpose()?
    {
        items.push(item);
        bytes += size;
    }
    Ok((items, bytes))
}
