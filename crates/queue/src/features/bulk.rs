//! Bulk operations, which change many tasks in steps: their progress and results.
//!
//! The state machine stores the record of each operation and applies its steps. The leader of the shard finds the next
//! tasks in a checkpoint. Each step names the number of steps before it, so that a step proposed twice, or by two
//! leaders, is applied once. An operation affects only tasks that existed when it began. A task that was already
//! changed no longer matches. A step of a checked redrive ends before the first task for which there is no room.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::rows::{Changes, RowSource, Unreadable};
use base::{Millis, ScheduleTime};

use crate::features::access::TaskControl;
use crate::features::feature::Feature;
use crate::format::fields::put_or_delete;
use crate::format::shard_row::ShardRow;
use crate::format::tables::OPERATIONS;
use crate::format::{bulk, codec};
use crate::rules::limits::limit_of;
use crate::state::ids::TaskIds;
use crate::task::context::{Context, TaskObserver};
use crate::types::bulk::{
    BulkDetails, BulkId, BulkKind, BulkStart, BulkState, BulkStep, Hold, OPERATIONS_MAX, Operation, SAMPLES_MAX,
};
use crate::types::id::TaskKey;
use crate::types::op::Op;
use crate::types::outcome::Outcome;
use crate::types::rejection::Rejection;
use crate::types::stats::Depth;

/// Above this number, the oldest ended operations are [outdated](Operations::outdated), so that there is room for new
/// ones.
const RETAINED_MAX: usize = 900;

/// Time for which an ended operation is kept, and the shorter time for a dry run.
const KEPT: Millis = Millis(7 * 24 * 3_600_000);
const DRY_RUN_KEPT: Millis = Millis(10 * 60_000);

/// The bulk operations of a shard.
#[derive(Default)]
pub(crate) struct BulkOperations {
    /// Operations in the order in which they began.
    all: BTreeMap<u64, Operation>,
    numbers: BTreeMap<BulkId, u64>,
    /// Ended operations by end time.
    ended: BTreeSet<(ScheduleTime, u64)>,
    /// Operations whose rows in the checkpoint are outdated.
    changed: BTreeSet<u64>,
}

impl BulkOperations {
    fn find(&self, tenant: &str, id: &BulkId) -> Result<u64, Rejection> {
        let number = self.numbers.get(id).filter(|number| *self.all[number].tenant == *tenant);
        number.copied().ok_or(Rejection::NoOperation)
    }

    /// Returns the operations of a tenant, or of all tenants, in the order in which they began.
    pub(crate) fn of<'a>(&'a self, tenant: Option<&'a str>) -> impl Iterator<Item = &'a Operation> {
        self.all.values().filter(move |operation| tenant.is_none_or(|tenant| *operation.tenant == *tenant))
    }

    /// Returns the ended operations that no longer need to be kept at the time `now`.
    pub(crate) fn outdated(&self, now: ScheduleTime) -> impl Iterator<Item = &Operation> {
        let surplus = self.all.len().saturating_sub(RETAINED_MAX);
        let ended = self.ended.iter().enumerate().map(|(place, (end, number))| (place, *end, &self.all[number]));
        let is_outdated = move |(place, end, operation): &(usize, ScheduleTime, &Operation)| {
            *place < surplus || (operation.dry_run && *end + DRY_RUN_KEPT <= now)
        };
        ended.filter(is_outdated).map(|(.., operation)| operation)
    }

    /// Returns the limits for which the running operations of each tenant wait.
    pub(crate) fn awaited(&self) -> BTreeMap<Arc<str>, Vec<Hold>> {
        let mut awaited: BTreeMap<Arc<str>, Vec<Hold>> = BTreeMap::new();
        for operation in self.all.values().filter(|operation| operation.state == BulkState::Running) {
            for hold in operation.held_by() {
                awaited.entry(operation.tenant.clone()).or_default().push(hold.clone());
            }
        }
        awaited
    }

    fn forget(&mut self, number: u64) {
        let operation = self.all.remove(&number).expect("what has ended is known");
        self.numbers.remove(&operation.id);
        self.ended.remove(&(operation.finished_at.expect("it has ended"), number));
        self.changed.insert(number);
    }

    /// Adds an operation, from a checkpoint or a new one.
    fn insert(&mut self, number: u64, operation: Operation) {
        self.numbers.insert(operation.id, number);
        self.ended.extend(operation.finished_at.map(|end| (end, number)));
        self.all.insert(number, operation);
    }

    /// Begins an operation. A repeated request has no effect.
    pub(crate) fn start(
        &mut self,
        start: &BulkStart<'_>,
        tasks: &mut TaskControl<'_, impl TaskObserver>,
    ) -> Result<Outcome, Rejection> {
        if self.find(start.tenant, &start.id).is_ok() {
            return Ok(Outcome::Done);
        }
        self.refuse_conflict(start.tenant, start.kind, &start.commands)?;
        if self.all.len() >= OPERATIONS_MAX || self.numbers.contains_key(&start.id) {
            return Err(Rejection::TooManyOperations);
        }
        let number = self.all.last_key_value().map_or(1, |(last, _)| last + 1);
        let now = tasks.context().clocks.schedule;
        let operation = Operation {
            id: start.id,
            tenant: start.tenant.into(),
            kind: start.kind,
            commands: start.commands.iter().map(|command| Arc::from(*command)).collect(),
            request: start.request.into(),
            dry_run: start.dry_run,
            by: tasks.truncate_error(start.by).into(),
            state: BulkState::Running,
            begun: tasks.context().index,
            cursor: Arc::default(),
            steps: 0,
            processed: 0,
            changed: 0,
            skipped: 0,
            estimated_total: start
                .takes_all
                .then(|| tasks.count(start.tenant, &start.commands, |depth| affected(start.kind, depth))),
            samples: Vec::new(),
            started_at: now,
            updated_at: now,
            finished_at: None,
            error: Arc::default(),
            details: start.is_checked.then(Box::default),
        };
        tasks.events().started(&operation);
        self.insert(number, operation);
        self.changed.insert(number);
        Ok(Outcome::Done)
    }

    fn refuse_conflict(&self, tenant: &str, kind: BulkKind, commands: &[&str]) -> Result<(), Rejection> {
        match self.all.values().find(|operation| operation.overlaps(tenant, kind, commands)) {
            Some(operation) => Err(Rejection::OperationConflict { with: operation.id }),
            None => Ok(()),
        }
    }

    /// Refuses an encoded step that would only find the limit for which its operation waits, to spare the log.
    pub(crate) fn refusal(&self, bytes: &[u8], hold_of: impl Fn(TaskKey) -> Option<Hold>) -> Option<Rejection> {
        let step = codec::decode_step_with_notes(bytes)?;
        let operation = &self.all[&self.find(step.tenant, &step.id).ok()?];
        let Ok(Op::Readmit(first) | Op::Redrive(first)) = codec::decode(step.items.first()?) else { return None };
        operation.held_by().contains(&hold_of(first.task)?).then_some(Rejection::OperationState)
    }

    /// Applies the next step of an operation. A step with a different number has no effect.
    pub(crate) fn step(
        &mut self,
        step: &BulkStep<'_>,
        tasks: &mut TaskControl<'_, impl TaskObserver>,
    ) -> Result<Outcome, Rejection> {
        let number = self.find(step.tenant, &step.id)?;
        let operation = &self.all[&number];
        if operation.state != BulkState::Running || operation.steps != step.after {
            return Err(Rejection::OperationState);
        }
        tasks.act_for_bulk(step.id);
        let Applied { changed, details, rest } = apply_items(step, tasks);
        let skipped: u64 = details.skipped_by.values().sum();
        let now = tasks.context().clocks.schedule;
        let operation = self.all.get_mut(&number).expect("it was found");
        operation.steps += 1;
        operation.cursor = rest.unwrap_or(step.cursor).into();
        if let Some(sum) = &mut operation.details {
            sum.held_by.clear();
            sum.merge(details);
        }
        operation.changed += changed + step.counted;
        operation.skipped += skipped;
        operation.processed += changed + skipped + step.counted;
        let room = SAMPLES_MAX - operation.samples.len();
        operation.samples.extend(step.samples.iter().take(room));
        let is_same_second = operation.updated_at.0 / 1_000 == now.0 / 1_000;
        operation.updated_at = now;
        if step.is_last && rest.is_none() {
            operation.state = BulkState::Succeeded;
            operation.finished_at = Some(now);
            tasks.events().ended(operation);
            self.ended.insert((now, number));
        } else if !is_same_second {
            tasks.events().progress(operation);
        }
        self.changed.insert(number);
        Ok(Outcome::Done)
    }

    /// Stops, resumes, fails or forgets an operation. A repeated request has no effect.
    pub(crate) fn set_state(
        &mut self,
        tenant: &str,
        id: &BulkId,
        to: BulkState,
        error: &str,
        tasks: &mut TaskControl<'_, impl TaskObserver>,
    ) -> Result<Outcome, Rejection> {
        use BulkState::{Failed, Running, Stopped, Succeeded};
        let number = self.find(tenant, id)?;
        let operation = &self.all[&number];
        match (operation.state, to) {
            (Succeeded | Failed, Succeeded) => {
                self.forget(number);
                return Ok(Outcome::Done);
            }
            (from, to) if from == to => return Ok(Outcome::Done),
            (Running, Stopped) | (Running | Stopped, Failed) => {}
            (Stopped, Running) => {
                let commands: Vec<&str> = operation.commands.iter().map(|command| &**command).collect();
                self.refuse_conflict(tenant, operation.kind, &commands)?;
            }
            _ => return Err(Rejection::OperationState),
        }
        let error: Arc<str> = tasks.truncate_error(error).into();
        let now = tasks.context().clocks.schedule;
        let operation = self.all.get_mut(&number).expect("it was found");
        operation.state = to;
        operation.updated_at = now;
        operation.finished_at = (to == Failed).then_some(now);
        operation.error = error;
        match to {
            Failed => tasks.events().ended(operation),
            _ => tasks.events().progress(operation),
        }
        self.ended.extend(operation.finished_at.map(|end| (end, number)));
        self.changed.insert(number);
        Ok(Outcome::Done)
    }
}

/// The effect of the items of a step.
#[derive(Default)]
struct Applied<'a> {
    changed: u64,
    details: BulkDetails,
    /// The position before the first task for which there was no room.
    rest: Option<&'a [u8]>,
}

fn apply_items<'a>(step: &BulkStep<'a>, tasks: &mut TaskControl<'_, impl TaskObserver>) -> Applied<'a> {
    let mut applied = Applied::default();
    for (place, item) in step.items.iter().enumerate() {
        let note = step.notes.get(place).copied().unwrap_or_default();
        let result = match codec::decode(item) {
            _ if note.is_barred => Err("batch"),
            _ if item.is_empty() && !step.notes.is_empty() => Ok(()),
            Err(_) => Err(STATE_CHANGED),
            Ok(op) => match (tasks.change(&op), &op) {
                (Err(rejection), Op::Readmit(redrive) | Op::Redrive(redrive))
                    if limit_of(rejection).is_some() && !note.cursor.is_empty() =>
                {
                    applied.details.held_by.extend(tasks.hold_of(redrive.task));
                    applied.rest = Some(note.cursor);
                    break;
                }
                (result, _) => result.map(drop).map_err(skip_reason),
            },
        };
        match result {
            Ok(()) => {
                applied.changed += 1;
                applied.details.in_batches += u64::from(note.is_in_batch);
            }
            Err(reason) => *applied.details.skipped_by.entry(reason.into()).or_default() += 1,
        }
    }
    applied
}

/// The reason for a task that has changed since the leader found it.
const STATE_CHANGED: &str = "stateChanged";

/// Returns the name under which an operation counts a rejected task.
fn skip_reason(rejection: Rejection) -> &'static str {
    match rejection {
        Rejection::KeyConflict { .. } => "uniqueKey",
        Rejection::PayloadTooLarge { .. } => "payloadTooLarge",
        Rejection::TooManyQueues => "tooManyQueues",
        _ if limit_of(rejection).is_some() => "full",
        _ => STATE_CHANGED,
    }
}

/// Returns how many tasks of a queue an operation of this kind can affect.
fn affected(kind: BulkKind, depth: Depth) -> u64 {
    match kind {
        BulkKind::DeadRedrive | BulkKind::DeadPurge => depth.dead,
        BulkKind::QueuePurge => depth.ready_total() + depth.delayed,
        BulkKind::Cancel => depth.ready_total() + depth.delayed + depth.leased,
    }
}

impl Feature for BulkOperations {
    fn is_untouched(&self) -> bool {
        self.all.is_empty()
    }

    fn save(&mut self, changes: &mut Changes, _: &mut ShardRow) {
        for number in std::mem::take(&mut self.changed) {
            put_or_delete(changes, OPERATIONS, number, self.all.get(&number), bulk::put);
        }
    }

    fn restore(&mut self, rows: &mut dyn RowSource, ids: &TaskIds) -> Result<(), Unreadable> {
        rows.for_each(OPERATIONS, &mut |_, number, row| {
            self.insert(number as u64, bulk::read(ids.shard, &mut row.reader())?);
            Ok(())
        })
    }

    /// Removes operations that ended long ago.
    fn tidy(&mut self, ctx: &mut Context<'_>) {
        while let Some((_, number)) = self.ended.first().copied().filter(|(end, _)| *end + KEPT <= ctx.clocks.schedule)
        {
            self.forget(number);
        }
    }
}

#[cfg(test)]
mod tests {
    use base::machine::ShardInfo;
    use base::{Incarnation, ShardId};

    use super::*;
    use crate::features::list::Observers;
    use crate::task::store::TaskStore;

    /// Records of dry runs are removed early. If there are too many records, the oldest are removed first.
    #[test]
    fn what_nobody_needs_is_outdated() {
        let mut operations = BulkOperations::default();
        let mut observers = Observers::default();
        let mut store = TaskStore::new(ShardInfo { shard: ShardId(0), incarnation: Incarnation(1) });
        let mut tasks = TaskControl::new(&mut store, &mut observers);
        let id = |number: usize| (number as u128).to_be_bytes();
        let mut end = |operations: &mut BulkOperations, number: usize, dry_run: bool| {
            let kind = BulkKind::QueuePurge;
            let id = id(number);
            let commands = vec!["a"];
            let (tenant, by, is_checked) = ("acme", "ann", true);
            let start =
                BulkStart { tenant, id, kind, commands, request: b"{}", dry_run, takes_all: false, by, is_checked };
            operations.start(&start, &mut tasks).expect("there is room");
            operations.set_state("acme", &id, BulkState::Failed, "", &mut tasks).expect("it is under way");
        };
        let outdated = |operations: &BulkOperations, now: Millis| -> Vec<BulkId> {
            operations.outdated(ScheduleTime(now.0)).map(|operation| operation.id).collect()
        };
        (0..3).for_each(|number| end(&mut operations, number, number == 1));
        assert_eq!(outdated(&operations, Millis(0)), [[0; 16]; 0]);
        assert_eq!(outdated(&operations, DRY_RUN_KEPT), [id(1)]);
        (3..RETAINED_MAX + 2).for_each(|number| end(&mut operations, number, false));
        assert_eq!(outdated(&operations, Millis(0)), [id(0), id(1)]);
    }
}
