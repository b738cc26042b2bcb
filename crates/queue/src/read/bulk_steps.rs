//! Creates the steps of bulk operations. The leader of a shard finds the next tasks in a checkpoint and proposes a
//! change for each. The state machine stores the progress, so that a new leader continues with the same plan.
//!
//! A step of a redrive does not end between two tasks with the same ordering key, because a newer task of that key
//! could start before the next step. For this, the leader looks as far ahead as a step can be long.
//!
//! Beyond that, a newer live task can start between two steps. Holding it back would stall the operation for good if
//! such tasks fill the queue or the quota for which it waits.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::{Millis, ShardId};

use crate::format::{codec, record};
use crate::read::filter::Filter;
use crate::read::listing::{Listing, Reached};
use crate::read::order::{Order, Place, Search, decode_places, encode_places};
use crate::types::bulk::{BulkId, BulkKind, BulkStart, BulkStep, ItemNote, Operation, SAMPLES_MAX};
use crate::types::create::ReadyAt;
use crate::types::id::TaskId;
use crate::types::idempotency;
use crate::types::op::{Delete, Edit, Op, Redrive};
use crate::types::options::TaskMetadata;
use crate::types::task::TaskView;

/// Maximum number of tasks in a step, and in a step of a dry run.
const STEP_MAX: usize = 500;
const COUNTED_MAX: usize = 5_000;

/// Minimum time between two steps of an operation.
const STEP: Duration = Duration::from_millis(100);

/// The parsed request of a bulk operation.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The kind.
    pub kind: BulkKind,
    /// The tasks to change. Contains only states that the kind can process.
    pub filter: Filter,
    /// Whether redriven tasks keep their number of attempts.
    pub keep_attempts: bool,
    /// Whether redriven tasks lose their saved state.
    pub clears_saved: bool,
    /// The new priority of redriven tasks, if it changes.
    pub priority: Option<u8>,
    /// Delay until redriven tasks are ready.
    pub delay: Millis,
    /// The reason of a cancellation.
    pub reason: String,
    /// Whether leased tasks are cancelled immediately, or redriven tasks only need room.
    pub force: bool,
    /// Whether a checked redrive waits for room. Otherwise it skips the task.
    pub waits_for_room: bool,
    /// Maximum number of tasks per second, at least 1.
    pub rate: u64,
    /// Counts the tasks without changing them.
    pub dry_run: bool,
    /// See [`BulkStart::is_checked`].
    pub is_checked: bool,
}

/// The next tasks of a bulk operation.
#[derive(Clone, Debug)]
pub struct Page {
    /// The tasks.
    pub tasks: Vec<TaskView>,
    /// The positions at which the next page begins.
    pub places: BTreeMap<ShardId, Place>,
    /// Whether this is the last page.
    pub is_last: bool,
    /// The tasks whose batches do not allow a redrive. The leader adds them if [`Plan::asks_batches`].
    pub barred: BTreeSet<TaskId>,
}

/// What the leader knows beyond the last step.
#[derive(Clone, Debug, Default)]
pub struct Ahead {
    /// A number of steps, and the positions up to which no task matched after them.
    searched: Option<(u64, BTreeMap<ShardId, Place>)>,
    /// The number of tasks that the rate allows in a step.
    limit: usize,
    /// The last search began with tasks that have an ordering key.
    is_ordered: bool,
}

impl Ahead {
    /// Creates the search for the next tasks of an operation, and returns the minimum time from its step to the next
    /// one. `shards`: the number of shards that share the rate.
    pub fn search(&mut self, plan: &Plan, operation: &Operation, shards: usize) -> (Listing, Duration) {
        let (limit, pace) = plan.pace(shards);
        self.limit = limit;
        let limit = if self.is_ordered { STEP_MAX } else { limit };
        (plan.listing(limit, self.places(operation.steps, &operation.cursor)), pace)
    }

    /// Creates the page for the next step from the result of a search. Returns `None` if it needs another search.
    pub fn page(
        &mut self,
        operation: &Operation,
        found: Vec<TaskView>,
        places: BTreeMap<ShardId, Place>,
        reached: &Reached,
    ) -> Option<Page> {
        let mut page = Page::of(operation, found, places, reached);
        if page.tasks.is_empty() && !page.is_last {
            self.found_nothing(operation.steps, page.places);
            return None;
        }
        if operation.readmits() && self.limit < STEP_MAX {
            let has_looked_ahead = self.is_ordered;
            self.is_ordered = page.tasks.iter().take(self.limit).any(|task| ordering_key(task).is_some());
            if self.is_ordered && !has_looked_ahead && !page.is_last {
                self.found_nothing(operation.steps, places_before(&page.tasks[0]));
                return None;
            }
            page.shorten(self.limit);
        }
        Some(page)
    }

    /// Records that a search after step number `steps` found no tasks up to `places`.
    fn found_nothing(&mut self, steps: u64, places: BTreeMap<ShardId, Place>) {
        self.searched = Some((steps, places));
    }

    /// Returns the positions at which an operation with `steps` steps continues: the end of the last search, or
    /// `cursor` if another leader has applied steps since then.
    fn places(&mut self, steps: u64, cursor: &[u8]) -> BTreeMap<ShardId, Place> {
        match self.searched.take() {
            Some((before, places)) if before == steps => places,
            _ => decode_places(cursor).unwrap_or_default(),
        }
    }
}

impl Plan {
    /// Creates the operation that begins it. `takes_all`: it affects all tasks of its queues that its kind can affect.
    pub fn begin<'a>(&'a self, id: BulkId, request: &'a [u8], takes_all: bool, by: &'a str) -> BulkStart<'a> {
        BulkStart {
            tenant: &self.filter.tenant,
            id,
            kind: self.kind,
            commands: self.commands(),
            request,
            dry_run: self.dry_run,
            takes_all,
            by,
            is_checked: self.is_checked,
        }
    }

    /// Returns the queues to which the operation is restricted. If empty, all queues of the tenant.
    pub fn commands(&self) -> Vec<&str> {
        self.filter.commands.iter().flatten().map(|command| &**command).collect()
    }

    /// Returns whether its steps need [`Page::barred`].
    pub fn asks_batches(&self) -> bool {
        self.kind == BulkKind::DeadRedrive && (self.is_checked || self.force)
    }

    /// Returns the number of tasks in a step and the time for it, if `shards` shards share the rate.
    pub fn pace(&self, shards: usize) -> (usize, Duration) {
        if self.dry_run {
            return (COUNTED_MAX, Duration::ZERO);
        }
        let rate = (self.rate as f64 / shards.max(1) as f64).max(0.1);
        let tasks = (rate * STEP.as_secs_f64()).clamp(1.0, STEP_MAX as f64).floor();
        (tasks as usize, Duration::from_secs_f64(tasks / rate))
    }

    /// Creates a list of the next tasks, at most `limit`, from `places`.
    pub fn listing(&self, limit: usize, places: BTreeMap<ShardId, Place>) -> Listing {
        let order = match self.kind {
            BulkKind::DeadRedrive if self.is_checked => Order::Created { descending: false },
            BulkKind::DeadRedrive | BulkKind::DeadPurge => Order::Finished { descending: false },
            BulkKind::QueuePurge | BulkKind::Cancel => Order::Created { descending: false },
        };
        let with_payload = self.kind == BulkKind::DeadRedrive && !self.dry_run;
        Listing::new(Search { filter: self.filter.clone(), order, limit, with_payload, with_result: false }, places)
    }

    /// Encodes the step that applies `operation` to a page of tasks.
    pub fn step(&self, operation: &Operation, page: &Page) -> Vec<u8> {
        // Before version 0.5, the steps of a dry run have only a number.
        let counted = if self.dry_run && !self.is_checked { page.tasks.len() } else { 0 };
        let mut items: Vec<(Vec<u8>, Vec<u8>, &TaskView)> = Vec::new();
        let is_barred = |id: &TaskId| !self.force && page.barred.contains(id);
        for task in &page.tasks[counted..] {
            if self.dry_run || is_barred(&task.id) {
                items.push((Vec::new(), Vec::new(), task));
            } else if let Some(item) = self.item(task, page.barred.contains(&task.id)) {
                let may_wait = operation.readmits() && self.waits_for_room;
                let cursor = if may_wait { encode_places(&places_before(task)) } else { Vec::new() };
                items.push((item, cursor, task));
            }
        }
        let notes = items.iter().map(|(_, cursor, task)| ItemNote {
            cursor,
            is_in_batch: task.options.as_ref().is_some_and(|options| options.batch.is_some()),
            is_barred: is_barred(&task.id),
        });
        let samples = page.tasks.iter().map(|task| task.id).filter(|id| !is_barred(id));
        let step = BulkStep {
            tenant: &operation.tenant,
            id: operation.id,
            after: operation.steps,
            cursor: &encode_places(&page.places),
            is_last: page.is_last,
            items: items.iter().map(|(item, ..)| item.as_slice()).collect(),
            counted: counted as u64,
            samples: samples.take(if self.dry_run { SAMPLES_MAX } else { 0 }).collect(),
            notes: if self.is_checked { notes.collect() } else { Vec::new() },
        };
        let mut bytes = Vec::new();
        codec::encode(&Op::BulkStep(step), &mut bytes);
        bytes
    }

    /// Encodes the change of one task. Returns `None` if the task needs no change.
    fn item(&self, task: &TaskView, leaves_batch: bool) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        let tenant = &*self.filter.tenant;
        let key = task.id.key;
        let scope = || idempotency::scope_digest(tenant, &task.command, &task.idempotency_key);
        match self.kind {
            BulkKind::DeadRedrive if task.ended_at.is_none() => {
                let edit = Edit {
                    version: None,
                    tenant,
                    task: key,
                    priority: self.priority,
                    schedule: Some(ReadyAt::After(self.delay)),
                    payload: None,
                    max_attempts: None,
                    webhook: None,
                };
                let op = if self.clears_saved { Op::Rewrite(edit) } else { Op::Edit(edit) };
                codec::encode(&op, &mut bytes);
            }
            BulkKind::DeadRedrive => {
                let mut task = task.clone();
                if self.clears_saved {
                    TaskMetadata::forget_saved(&mut task.options);
                }
                if leaves_batch {
                    TaskMetadata::detach(&mut task.options);
                }
                let row = record::encoded(&task);
                let redrive = Redrive {
                    tenant,
                    task: key,
                    ended_at: task.ended_at.unwrap_or_default(),
                    record: &row,
                    keep_attempts: self.keep_attempts,
                    delay: self.delay,
                    priority: self.priority,
                };
                let op = if self.is_checked && !self.force { Op::Readmit(redrive) } else { Op::Redrive(redrive) };
                codec::encode(&op, &mut bytes);
            }
            BulkKind::DeadPurge | BulkKind::QueuePurge => {
                let key_scope = (!task.idempotency_key.is_empty()).then(scope);
                let delete = Delete { tenant, task: key, ended_at: task.ended_at, key: key_scope };
                codec::encode(&Op::Delete(delete), &mut bytes);
            }
            BulkKind::Cancel if task.cancel_requested && !self.force => return None,
            BulkKind::Cancel => {
                let cancel = Op::Cancel { tenant, task: key, reason: &self.reason, force: self.force };
                codec::encode(&cancel, &mut bytes);
            }
        }
        Some(bytes)
    }
}

impl Page {
    /// Creates a page from the result of [`Plan::listing`], without tasks newer than the operation.
    pub fn of(
        operation: &Operation,
        mut tasks: Vec<TaskView>,
        places: BTreeMap<ShardId, Place>,
        reached: &Reached,
    ) -> Page {
        // The list is ordered by time, so all tasks after the first newer one are newer, too.
        let since = |task: &TaskView| task.ended_at.unwrap_or_else(|| task.id.key.index());
        let came_later = |task: &TaskView| match task.ended_at {
            Some(_) if !operation.readmits() => task.finished_at.is_some_and(|time| time > operation.started_at),
            _ => !operation.was_there(task.id.key.index()),
        };
        let is_last = *reached == Reached::End || tasks.last().is_some_and(came_later);
        tasks.retain(|task| operation.was_there(since(task)));
        Page { tasks, places, is_last, barred: BTreeSet::new() }
    }

    /// Keeps `limit` tasks, and as many more as it takes to keep those of each ordering key together.
    fn shorten(&mut self, limit: usize) {
        let keys = || self.tasks.iter().enumerate().filter_map(|(place, task)| Some((ordering_key(task)?, place)));
        let last: BTreeMap<(&str, &str), usize> = keys().collect();
        let end = keys().fold(limit, |end, (key, place)| if place < end { end.max(last[&key] + 1) } else { end });
        if let Some(next) = self.tasks.get(end) {
            self.places = places_before(next);
            self.is_last = false;
        }
        self.tasks.truncate(end);
    }
}

/// Returns the queue and the ordering key of a task that has one.
fn ordering_key(task: &TaskView) -> Option<(&str, &str)> {
    Some((&*task.command, task.options.as_ref()?.ordering_key.as_deref()?))
}

/// Returns the position from which a list in the order of creation begins with this task.
fn places_before(task: &TaskView) -> BTreeMap<ShardId, Place> {
    BTreeMap::from([(task.id.shard, Place { order: task.created_at.0 as i64, key: task.id.key.0 as i64 - 1 })])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader that searched ahead continues after the steps that another leader applied in the meantime.
    #[test]
    fn what_was_looked_at_before_a_step_is_forgotten() {
        let places = |key: i64| BTreeMap::from([(ShardId(0), Place { order: key, key })]);
        let mut ahead = Ahead::default();
        assert_eq!(ahead.places(0, &[]), BTreeMap::new());
        ahead.found_nothing(2, places(7));
        assert_eq!(ahead.places(2, &encode_places(&places(5))), places(7));
        ahead.found_nothing(2, places(7));
        assert_eq!(ahead.places(3, &encode_places(&places(9))), places(9));
    }

    #[test]
    fn shards_share_the_rate() {
        let filter = Filter::of(&"acme".into());
        let plan = Plan {
            kind: BulkKind::DeadRedrive,
            filter,
            keep_attempts: false,
            clears_saved: false,
            priority: None,
            delay: Millis(0),
            reason: String::new(),
            force: false,
            rate: 1,
            dry_run: false,
            waits_for_room: true,
            is_checked: true,
        };
        for (rate, shards, tasks, ms) in [(100, 1, 10, 100), (100, 4, 2, 80), (1, 1, 1, 1_000), (1, 4, 1, 4_000)] {
            let plan = Plan { rate, ..plan.clone() };
            assert_eq!(plan.pace(shards), (tasks, Duration::from_millis(ms)), "{rate} in {shards}");
        }
        assert_eq!(Plan { dry_run: true, ..plan }.pace(4), (COUNTED_MAX, Duration::ZERO));
    }
}
