//! Runs bulk operations. The leader of a shard finds the next tasks of each operation in its checkpoint, and proposes
//! the next step. The progress is part of the replicated state, so a new leader continues where the previous one
//! stopped.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use base::rows::TableId;
use base::{Millis, Position, ShardId};
use cluster::{Freshness, Readers, TimeLimit};
use queue::TaskView;
use queue::admission::Demand;
use queue::bulk::steps::Ahead;
use queue::bulk::{BulkId, BulkKind, BulkState, Operation};
use queue::listing::{Listing, PAGE_BYTES_MAX, Place, Reached};
use service::batches::bars::redrive_bars;
use service::bulk::Notes;
use service::bulk::request::plan_of;
use service::operations::{self, Proposal};
use service::queries;
use service::shards::Shards;

use crate::runner::Duty;
use crate::wakeup::Wakeup;

/// Delay after a failed step.
const AGAIN: Duration = Duration::from_millis(200);

/// Maximum time for each wait until the readers show the state at the start of the operation.
const SHOW_MAX: Millis = Millis(2_000);

/// The tasks of a step take at most 1/`STEP_PART` of the memory budget: each thread on their way has a copy.
const STEP_PART: u64 = 256;

/// Counting the rows of the checkpoint takes at most 1/`COUNT_SHARE` of the time.
const COUNT_SHARE: u32 = 20;

/// Number of rows that the thread for short lists counts.
const QUICK_COUNT_MAX: u64 = 100_000;

/// The local state of a running operation.
struct BulkRun {
    due: Instant,
    ahead: Ahead,
    /// When the last step was proposed, and the number of processed tasks before it.
    last_step: Option<(Instant, u64)>,
    /// Position that the readers must have reached: the state when this node started to run the operation.
    needs: Position,
}

type Places = BTreeMap<ShardId, Place>;

/// Takes the due steps of the operations whose shards this node leads.
pub(super) struct BulkSteps {
    shards: Shards,
    /// Signals an operation that was started through this node.
    wakeup: Wakeup,
    /// Maximum rate of an operation whose request names none, in tasks per second.
    rate_max: u64,
    runs: HashMap<(ShardId, BulkId), BulkRun>,
    /// Whether the last count of some tables has found all their rows, and until when that result stands.
    counts: HashMap<(ShardId, Vec<TableId>), (bool, Instant)>,
}

impl Duty for BulkSteps {
    async fn run(&mut self) {
        loop {
            let due = self.turn().await;
            self.wakeup.wait_until(due).await;
        }
    }
}

impl BulkSteps {
    pub(super) fn new(shards: Shards, wakeup: Wakeup, rate_max: u64) -> BulkSteps {
        BulkSteps { shards, wakeup, rate_max, runs: HashMap::new(), counts: HashMap::new() }
    }

    /// Deletes outdated operations of a shard.
    async fn forget(&self, shard: ShardId) {
        let question = queries::outdated_bulk_operations(self.shards.now());
        let Ok((_, outdated)) = self.shards.read(shard, question, Freshness::STALE).await else { return };
        for Operation { tenant, id, .. } in &outdated {
            if !self.propose(shard, &operations::bulk_set_state(tenant, *id, BulkState::Succeeded, "")).await {
                return;
            }
        }
    }

    /// Runs every step that is due. Returns the time of the next one.
    async fn turn(&mut self) -> Option<Instant> {
        let mut running = Vec::new();
        for shard in self.shards.led() {
            self.forget(shard).await;
            let question = queries::bulk_operations(None, true);
            if let Ok((applied, found)) = self.shards.read(shard, question, Freshness::STALE).await {
                running.extend(found.into_iter().map(|operation| (applied, operation)));
            }
        }
        let known: BTreeSet<(ShardId, BulkId)> =
            running.iter().map(|(applied, operation)| (applied.shard, operation.id)).collect();
        self.runs.retain(|key, _| known.contains(key));
        for (applied, operation) in &running {
            let key = (applied.shard, operation.id);
            let begin = |due| BulkRun { due, ahead: Ahead::default(), last_step: None, needs: *applied };
            let run = self.runs.entry(key).or_insert_with(|| begin(Instant::now()));
            if run.due > Instant::now() {
                continue;
            }
            if !self.shards.node().has_shown(run.needs) {
                self.shards.node().show(SHOW_MAX).await;
            }
            if !self.shards.node().has_shown(run.needs) {
                run.due = Instant::now() + AGAIN;
            } else if !self.advance(applied.shard, operation).await
                && let Some(run) = self.runs.get_mut(&key)
            {
                *run = begin(Instant::now() + AGAIN);
            }
        }
        self.runs.values().map(|run| run.due).min()
    }

    /// Runs the next step of an operation. Returns `false` if it failed and must be retried.
    async fn advance(&mut self, shard: ShardId, operation: &Operation) -> bool {
        let key = (shard, operation.id);
        let mut plan = match plan_of(operation, self.rate_max) {
            Ok(plan) => plan,
            Err(problem) => {
                // A node with another version accepted the request.
                let fail =
                    operations::bulk_set_state(&operation.tenant, operation.id, BulkState::Failed, &problem.detail);
                return self.propose(shard, &fail).await;
            }
        };
        let Some(run) = self.runs.get_mut(&key) else { return false };
        let sharing = self.shards.of_filter(&plan.filter).len();
        if let Some((at, before)) = run.last_step.take().filter(|_| operation.readmits()) {
            // A step with ordering keys can be longer than the rate allows. Its pause is then longer too.
            let (limit, pace) = plan.pace(sharing);
            run.due = at + pace.mul_f64(operation.processed.saturating_sub(before) as f64 / limit as f64);
            if run.due > Instant::now() {
                return true;
            }
        }
        // Reading steps that are then refused would keep the server full.
        let returns_tasks = plan.kind == BulkKind::DeadRedrive && !plan.dry_run;
        if returns_tasks && self.shards.admit(&operation.tenant, Demand::ReturnsTasks).is_err() {
            run.due = Instant::now() + AGAIN;
            return true;
        }
        plan.reason = self.shards.admission().kept_reason(&operation.tenant, &plan.reason).into_owned();
        let (listing, pace) = run.ahead.search(&plan, operation, sharing);
        let share = self.shards.node().memory_budget().map_or(u64::MAX, |budget| budget / STEP_PART);
        let listing = listing.with_bytes_max(share.min(PAGE_BYTES_MAX as u64) as usize);
        if !self.has_all_rows(shard, listing.tables()).await {
            return false;
        }
        let Some((found, places, reached)) = self.find(shard, listing).await else { return false };
        let Some(run) = self.runs.get_mut(&key) else { return false };
        let Some(mut page) = run.ahead.page(operation, found, places, &reached) else { return true };
        let notes = Notes::of(operation);
        page.tasks.retain(|task| notes.allow(task));
        run.due = Instant::now() + pace;
        run.last_step = Some((Instant::now(), operation.processed));
        if plan.asks_batches() {
            let Ok(bars) = redrive_bars(&self.shards, &page.tasks).await else { return false };
            page.barred = bars.into_keys().collect();
        }
        if self.propose(shard, &operations::prepared(&plan.step(operation, &page))).await {
            return true;
        }
        // The shard refuses the steps of a held operation until there is room. That needs no newer checkpoint.
        let Some(run) = self.runs.get_mut(&key).filter(|_| !operation.held_by().is_empty()) else { return false };
        run.due = Instant::now() + AGAIN;
        true
    }

    async fn propose(&self, shard: ShardId, proposal: &Proposal<'_, ()>) -> bool {
        matches!(self.shards.submit(shard, proposal).await, Ok((_, Ok(()))))
    }

    /// Returns whether no row has vanished from these tables. An operation would pass the task of such a row for good,
    /// although the other members have it. The damage lets one of them take over.
    async fn has_all_rows(&mut self, shard: ShardId, tables: Vec<TableId>) -> bool {
        let (begun, key) = (Instant::now(), (shard, tables.clone()));
        if let Some((has_all, _)) = self.counts.get(&key).filter(|(_, until)| begun < *until) {
            return *has_all;
        }
        let count = move |readers: &mut Readers, time: &TimeLimit| {
            let Some(reader) = readers.get_mut(&shard) else { return Ok(Some(())) };
            let rows_max = if time.is_last() { u64::MAX } else { QUICK_COUNT_MAX };
            Ok(reader.rows.verify_row_counts(&tables, rows_max)?.then_some(()))
        };
        let has_all = self.shards.node().look(count).await.is_ok();
        self.counts.insert(key, (has_all, begun + begun.elapsed() * COUNT_SHARE));
        has_all
    }

    /// Performs a search. Returns `None` if the checkpoint cannot be read at the moment.
    async fn find(&self, shard: ShardId, mut listing: Listing) -> Option<(Vec<TaskView>, Places, Reached)> {
        let look = move |readers: &mut Readers, time: &TimeLimit| {
            let Some(reader) = readers.get_mut(&shard) else { return Ok(Some(None)) };
            match listing.read(vec![(shard, &mut *reader.rows)], &|| time.is_left()) {
                Ok(Reached::OutOfTime) if !time.is_last() => Ok(None),
                Ok(reached) => {
                    let found = std::mem::take(&mut listing.found);
                    Ok(Some(Some((found, listing.places.clone(), reached))))
                }
                Err(queue::listing::Unlisted::Rows(error)) => Err(error),
                Err(queue::listing::Unlisted::Damaged { .. }) => Ok(Some(None)),
            }
        };
        self.shards.node().look(look).await.ok().flatten()
    }
}
