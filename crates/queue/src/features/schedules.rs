//! Schedules: tasks that the server creates at the times of a cron expression or at an interval.
//!
//! A schedule belongs to the shard of its queue. The leader of the shard finds its slots, the times at which it runs,
//! because the rules of time zones differ between versions of the program. It proposes steps: create the task of a
//! slot, and remember the next slot. A step names the version of the schedule that it is based on, so that a step
//! proposed twice, or by two leaders, is applied once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use base::machine::NextDue;
use base::rows::{Changes, RowSource, Unreadable};
use base::{Index, ScheduleTime, Stamps};

use crate::features::access::TaskControl;
use crate::features::feature::Feature;
use crate::format::create::encoded_creation;
use crate::format::fields::put_or_delete;
use crate::format::shard_row::ShardRow;
use crate::format::tables::SCHEDULES;
use crate::format::{codec, schedules};
use crate::state::ids::TaskIds;
use crate::task::context::{Context, TaskObserver};
use crate::types::create::{Create, ReadyAt};
use crate::types::id::TaskKey;
use crate::types::outcome::Outcome;
use crate::types::owners::SetOwned;
use crate::types::rejection::Rejection;
use crate::types::schedules::{
    ContentDigest, DuePlace, FEW_MAX, Next, OF_TENANT_MAX, SCHEDULES_MAX, ScheduleKey, ScheduleName, ScheduleOp,
    SchedulePage, ScheduleStep, SchedulesOf, SetSchedule, TaskSchedule, scheduled,
};
use crate::types::signal::Signal;

/// Maximum number of rows that a freeze lists itself. Later turns list the others.
const FREEZE_ROWS_MAX: usize = 256;

/// Size from which a part of a save takes no further row, in bytes.
const PART_BYTES_MAX: usize = 256 << 10;

/// What a schedule counts beyond its request and its task, in bytes.
const SCHEDULE_BYTES: usize = 1_000;

/// The schedules of a shard.
#[derive(Default)]
pub(crate) struct Schedules {
    /// Schedules by row, in the order of their creation.
    all: BTreeMap<u64, TaskSchedule>,
    rows: BTreeMap<ScheduleKey, u64>,
    /// Schedules that are neither paused nor ended, by the time at which they need a leader.
    due: BTreeSet<DuePlace>,
    /// Schedules that have an owner, as (tenant, owner, row).
    owned: BTreeSet<(Arc<str>, Arc<str>, u64)>,
    /// Of each tenant that has a schedule.
    usage: BTreeMap<Arc<str>, Usage>,
    /// Rows that have changed since the last freeze.
    changed: BTreeSet<u64>,
    /// Rows that the save in progress has yet to list. They have not changed since its freeze.
    frozen: BTreeSet<u64>,
    /// Rows of that save that were copied before a change.
    copied: Changes,
}

/// The number and the size of schedules.
#[derive(Default)]
struct Usage {
    count: usize,
    bytes: usize,
}

fn stored_bytes(schedule: &TaskSchedule) -> usize {
    SCHEDULE_BYTES + schedule.request.len() + schedule.task.len()
}

/// What a [`SetOwned`] changes.
struct Difference {
    /// The places in the operation of the schedules to set.
    to_set: Vec<usize>,
    /// The rows of the schedules to delete.
    to_delete: BTreeSet<u64>,
}

/// Returns why the task of a schedule would be refused now.
type RefusalOfRun<'a> = &'a dyn Fn(&TaskSchedule) -> Option<Rejection>;

impl Schedules {
    /// Returns the tenants that have a schedule.
    pub(crate) fn tenants(&self) -> impl Iterator<Item = &Arc<str>> {
        self.usage.keys()
    }

    pub(crate) fn count(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn bytes_of(&self, tenant: &str) -> usize {
        self.usage.get(tenant).map_or(0, |usage| usage.bytes)
    }

    /// Returns whether the schedule exists, and its task would not grow.
    pub(crate) fn adds_nothing(&self, set: &SetSchedule<'_>) -> bool {
        self.find(&set.id()).is_ok_and(|row| self.all[&row].request.len() >= set.request.len())
    }

    /// Returns the schedule that an encoded step would run. It decodes no other operation.
    pub(crate) fn run_by(&self, operation: &[u8]) -> Option<&TaskSchedule> {
        let ScheduleOp::Step(step) = codec::decode_schedule_op(operation)? else { return None };
        let row = self.find(&step.of).ok().filter(|_| step.run.is_some())?;
        Some(&self.all[&row])
    }

    /// Returns the task that makes a step skip its run, if it is still live.
    pub(crate) fn overlapped(&self, step: &ScheduleStep<'_>) -> Option<TaskKey> {
        let row = self.find(&step.of).ok().filter(|_| step.skips_overlap)?;
        self.all[&row].last.map(|(_, task)| task.key)
    }

    /// Adds a schedule, from a checkpoint or a new one.
    fn insert(&mut self, row: u64, schedule: TaskSchedule) {
        self.rows.insert(schedule.key(), row);
        self.owned.extend(schedule.owner.clone().map(|owner| (schedule.tenant.clone(), owner, row)));
        let usage = self.usage.entry(schedule.tenant.clone()).or_default();
        usage.count += 1;
        usage.bytes += stored_bytes(&schedule);
        if !schedule.is_paused {
            self.due.extend(schedule.next.due().map(|time| (time, row)));
        }
        self.all.insert(row, schedule);
    }

    fn find(&self, of: &ScheduleName<'_>) -> Result<u64, Rejection> {
        let key = (of.tenant.into(), of.command.into(), of.name.into());
        self.rows.get(&key).copied().ok_or(Rejection::NoSchedule)
    }

    /// Returns whether a queue has a schedule.
    pub(crate) fn has_any(&self, tenant: &str, command: &str) -> bool {
        let first: ScheduleKey = (tenant.into(), command.into(), Arc::default());
        self.rows.range(first..).next().is_some_and(|(key, _)| *key.0 == *tenant && *key.1 == *command)
    }

    /// Marks a row for the next save. Call it before the change, which the save in progress must not see.
    fn note_change(&mut self, row: u64) {
        if self.frozen.remove(&row) {
            put_or_delete(&mut self.copied, SCHEDULES, row, self.all.get(&row), schedules::put);
        }
        self.changed.insert(row);
    }

    fn take(&mut self, row: u64) -> TaskSchedule {
        self.note_change(row);
        let schedule = self.all.remove(&row).expect("it was found");
        self.rows.remove(&schedule.key());
        if let Some(owner) = &schedule.owner {
            self.owned.remove(&(schedule.tenant.clone(), owner.clone(), row));
        }
        if let Some(time) = schedule.next.due() {
            self.due.remove(&(time, row));
        }
        let usage = self.usage.get_mut(&schedule.tenant).expect("each schedule is counted");
        usage.count -= 1;
        usage.bytes -= stored_bytes(&schedule);
        if usage.count == 0 {
            self.usage.remove(&schedule.tenant);
        }
        schedule
    }

    /// Returns the time after `now` at which the next schedule needs a leader.
    fn next_slot(&self, now: ScheduleTime) -> Option<ScheduleTime> {
        self.due.range((Bound::Excluded((now, u64::MAX)), Bound::Unbounded)).next().map(|(time, _)| *time)
    }

    fn select(&self, of: &SchedulesOf) -> Vec<TaskSchedule> {
        let empty: Arc<str> = Arc::default();
        let first = match &of.after {
            Some((command, name)) => Bound::Excluded((of.tenant.clone(), command.clone(), name.clone())),
            None => {
                let command = of.command.as_ref().unwrap_or(&empty);
                Bound::Included((of.tenant.clone(), command.clone(), of.name.clone().unwrap_or(empty.clone())))
            }
        };
        let of_tenant = self.rows.range((first, Bound::Unbounded)).take_while(|((tenant, ..), _)| *tenant == of.tenant);
        let is_asked = |(_, command, name): &ScheduleKey| {
            of.command.as_ref().is_none_or(|asked| asked == command)
                && of.name.as_ref().is_none_or(|asked| asked == name)
        };
        // The selected keys are consecutive.
        let asked = of_tenant.take_while(|(key, _)| is_asked(key)).take(of.limit);
        asked.map(|(_, row)| self.all[row].clone()).collect()
    }

    pub(crate) fn apply(
        &mut self,
        op: &ScheduleOp<'_>,
        tasks: &mut TaskControl<'_, impl TaskObserver>,
    ) -> Result<Outcome, Rejection> {
        let ctx = &mut tasks.context();
        let now = ctx.clocks.schedule;
        match op {
            ScheduleOp::Set(set) => self.set_schedule(set, None, FEW_MAX, ctx)?,
            ScheduleOp::SetAmongMany(set) => self.set_schedule(set, None, (SCHEDULES_MAX, OF_TENANT_MAX), ctx)?,
            ScheduleOp::Replace { set, version } => {
                let current = self.find(&set.id()).map_or(0, |row| self.all[&row].content_version());
                if current != *version {
                    return Err(Rejection::VersionMismatch { current });
                }
                self.set_schedule(set, None, (SCHEDULES_MAX, OF_TENANT_MAX), ctx)?;
            }
            ScheduleOp::Pause { of, is_paused } => {
                let row = self.find(of)?;
                if self.all[&row].is_paused != *is_paused {
                    let schedule = self.take(row);
                    let next = if *is_paused { schedule.next } else { Next::After(now) };
                    self.put_schedule(
                        row,
                        TaskSchedule { is_paused: *is_paused, next, updated_at: now, ..schedule },
                        ctx.index,
                    );
                    ctx.signal(Signal::Schedules);
                }
            }
            ScheduleOp::Remove(of) => {
                let row = self.find(of)?;
                self.take(row);
            }
            ScheduleOp::Step(step) => return self.step_schedule(step, tasks),
        }
        Ok(Outcome::Done)
    }

    /// Replaces the schedules of an owner. A rejection changes none.
    pub(crate) fn set_owned(&mut self, owned: &SetOwned<'_>, ctx: &mut Context<'_>) -> Result<Outcome, Rejection> {
        let Difference { to_set, to_delete } = self.difference(owned)?;
        for row in to_delete {
            self.take(row);
        }
        for place in to_set {
            let (digest, set) = &owned.schedules[place];
            self.set_schedule(set, Some((owned.owner, *digest)), (SCHEDULES_MAX, OF_TENANT_MAX), ctx)?;
        }
        Ok(Outcome::Done)
    }

    /// Returns whether [`Schedules::set_owned`] would change a schedule.
    pub(crate) fn differs(&self, owned: &SetOwned<'_>) -> Result<bool, Rejection> {
        self.difference(owned).map(|Difference { to_set, to_delete }| !to_set.is_empty() || !to_delete.is_empty())
    }

    fn difference(&self, owned: &SetOwned<'_>) -> Result<Difference, Rejection> {
        let key = |row: u64| (Arc::<str>::from(owned.tenant), Arc::<str>::from(owned.owner), row);
        let mut to_delete: BTreeSet<u64> = self.owned.range(key(0)..=key(u64::MAX)).map(|(.., row)| *row).collect();
        let (mut to_set, mut added) = (Vec::new(), 0);
        for (place, (digest, set)) in owned.schedules.iter().enumerate() {
            let Ok(row) = self.find(&set.id()) else {
                to_set.push(place);
                added += 1;
                continue;
            };
            to_delete.remove(&row);
            let known = &self.all[&row];
            let changes = match known.owner.as_deref() {
                None => true,
                Some(owner) if owner == owned.owner => known.declared != Some(*digest),
                Some(_) => owned.takes_over,
            };
            to_set.extend(changes.then_some(place));
        }
        let of_tenant = self.usage.get(owned.tenant).map_or(0, |usage| usage.count);
        let growth = usize::saturating_sub(added, to_delete.len());
        if of_tenant + growth > OF_TENANT_MAX || self.all.len() + growth > SCHEDULES_MAX {
            return Err(Rejection::TooManySchedules);
        }
        Ok(Difference { to_set, to_delete })
    }

    /// Lets the schedules that a clock has moved into the future, or past their end, continue from now. A leader finds
    /// their next slots.
    pub(crate) fn on_time_reset(&mut self, ctx: &mut Context<'_>) {
        let now = ctx.clocks.schedule;
        let is_ahead = |schedule: &TaskSchedule| schedule.next.due().is_none_or(|time| time > now);
        let ahead: Vec<u64> = self.all.iter().filter(|(_, schedule)| is_ahead(schedule)).map(|(row, _)| *row).collect();
        for row in ahead {
            let schedule = self.take(row);
            self.put_schedule(row, TaskSchedule { next: Next::After(now), ..schedule }, ctx.index);
        }
        ctx.signal(Signal::Schedules);
    }

    /// Stores a changed schedule under a new version.
    fn put_schedule(&mut self, row: u64, schedule: TaskSchedule, entry: Index) {
        let version = TaskKey::new(entry, 0).0.max(schedule.version + 1);
        self.note_change(row);
        self.insert(row, TaskSchedule { version, ..schedule });
    }

    /// Without a `declaration`, which is an owner and a digest, an existing schedule keeps its owner.
    fn set_schedule(
        &mut self,
        set: &SetSchedule<'_>,
        declaration: Option<(&str, ContentDigest)>,
        (all_max, of_tenant_max): (usize, usize),
        ctx: &mut Context<'_>,
    ) -> Result<(), Rejection> {
        let SetSchedule { name, rule, missed, request, task } = set;
        let now = ctx.clocks.schedule;
        let new = TaskSchedule {
            tenant: task.tenant.into(),
            command: task.command.into(),
            name: (*name).into(),
            rule: (*rule).into(),
            missed: *missed,
            request: (*request).into(),
            task: encoded_creation(task).into(),
            is_paused: false,
            next: Next::After(now),
            version: 0,
            runs: 0,
            last: None,
            skipped: None,
            created_at: now,
            updated_at: now,
            owner: declaration.map(|(owner, _)| owner.into()),
            declared: declaration.map(|(_, digest)| digest),
        };
        match self.find(&set.id()) {
            Ok(row) => {
                let TaskSchedule { is_paused, version, runs, last, skipped, created_at, .. } = self.all[&row];
                // A slot that is due already is not lost, unless the slots themselves change.
                let next = if self.all[&row].rule == new.rule { self.all[&row].next } else { new.next };
                let owner = new.owner.clone().or_else(|| self.all[&row].owner.clone());
                let new = TaskSchedule { is_paused, next, version, runs, last, skipped, created_at, owner, ..new };
                let (updated_at, declared) = (self.all[&row].updated_at, new.declared.or(self.all[&row].declared));
                if self.all[&row] != (TaskSchedule { updated_at, declared, ..new.clone() }) {
                    self.take(row);
                    self.put_schedule(row, new, ctx.index);
                }
            }
            Err(_) => {
                let of_tenant = self.usage.get(&new.tenant).map_or(0, |usage| usage.count);
                if of_tenant >= of_tenant_max || self.all.len() >= all_max {
                    return Err(Rejection::TooManySchedules);
                }
                let row = self.all.last_key_value().map_or(1, |(last, _)| last + 1);
                self.put_schedule(row, new, ctx.index);
            }
        }
        ctx.signal(Signal::Schedules);
        Ok(())
    }

    fn step_schedule(
        &mut self,
        step: &ScheduleStep<'_>,
        tasks: &mut TaskControl<'_, impl TaskObserver>,
    ) -> Result<Outcome, Rejection> {
        let row = self.find(&step.of)?;
        let schedule = &self.all[&row];
        if schedule.version != step.version || schedule.is_paused {
            return Err(Rejection::RecordChanged);
        }
        let mut outcome = Outcome::Done;
        let overlapped =
            schedule.last.filter(|(_, task)| step.skips_overlap && tasks.is_unfinished(&schedule.tenant, *task));
        let mut skipped = step.skipped;
        if let (Some(slot), Some((last, _))) = (step.run, overlapped) {
            // All slots since the last run form one range.
            let earlier = schedule.skipped.filter(|(first, _)| *first > last).or(step.skipped);
            skipped = Some((earlier.map_or(slot, |(first, _)| first), slot));
        } else if let Some(slot) = step.run {
            let schedule = schedule.clone();
            let task = schedule.task();
            let create = Create {
                options: scheduled(&task, &schedule.name, Some(slot)),
                // The task is never ready before its slot, whatever the clock of the leader shows.
                schedule: ReadyAt::At(slot),
                ..task
            };
            outcome = tasks.create(&create)?;
        }
        let mut schedule = self.take(row);
        if let (Some(slot), Outcome::Created(created)) = (step.run, &outcome) {
            schedule.runs += 1;
            schedule.last = Some((slot, created.id));
        }
        schedule.next = step.next.map_or(Next::Ended, Next::At);
        schedule.skipped = skipped.or(schedule.skipped);
        self.put_schedule(row, schedule, tasks.context().index);
        Ok(outcome)
    }

    pub(crate) fn page(&self, of: &SchedulesOf, now: ScheduleTime, refusal: RefusalOfRun<'_>) -> SchedulePage {
        page_of(self.select(of), None, now, refusal)
    }

    /// Returns up to `limit` schedules that need a leader now, after a place in the order of due times.
    pub(crate) fn due_page(
        &self,
        after: Option<DuePlace>,
        limit: usize,
        now: ScheduleTime,
        refusal: RefusalOfRun<'_>,
    ) -> SchedulePage {
        let first = after.map_or(Bound::Unbounded, Bound::Excluded);
        let due = self.due.range((first, Bound::Unbounded)).take_while(|(time, _)| *time <= now).take(limit);
        let due: Vec<DuePlace> = due.copied().collect();
        let found = due.iter().map(|(_, row)| self.all[row].clone()).collect();
        page_of(found, due.last().copied(), now, refusal)
    }
}

fn page_of(
    found: Vec<TaskSchedule>,
    last: Option<DuePlace>,
    now: ScheduleTime,
    refusal: RefusalOfRun<'_>,
) -> SchedulePage {
    SchedulePage { refusals: found.iter().map(refusal).collect(), found, now, last }
}

impl Feature for Schedules {
    fn is_untouched(&self) -> bool {
        self.all.is_empty()
    }

    fn save(&mut self, changes: &mut Changes, _: &mut ShardRow) {
        self.frozen = std::mem::take(&mut self.changed);
        self.collect(FREEZE_ROWS_MAX, changes);
    }

    fn collect(&mut self, rows_max: usize, changes: &mut Changes) -> bool {
        changes.append(std::mem::take(&mut self.copied));
        let (rows_max, bytes_max) = (changes.len().saturating_add(rows_max), changes.size() + PART_BYTES_MAX);
        while changes.len() < rows_max
            && changes.size() < bytes_max
            && let Some(row) = self.frozen.pop_first()
        {
            put_or_delete(changes, SCHEDULES, row, self.all.get(&row), schedules::put);
        }
        self.frozen.is_empty()
    }

    fn restore(&mut self, rows: &mut dyn RowSource, ids: &TaskIds) -> Result<(), Unreadable> {
        rows.for_each(SCHEDULES, &mut |_, number, row| {
            self.insert(number as u64, schedules::read(&mut row.reader(), |key| ids.id(key))?);
            Ok(())
        })
    }

    /// Signals that a schedule came due since the previous entry.
    fn begin_entry(&mut self, previous: Stamps, ctx: &mut Context<'_>) {
        if !self.due.is_empty() && self.next_slot(previous.schedule).is_some_and(|time| time <= ctx.clocks.schedule) {
            ctx.signal(Signal::Schedules);
        }
    }

    fn next_due(&self, now: Stamps) -> NextDue {
        NextDue { schedule: self.next_slot(now.schedule), ..NextDue::default() }
    }
}
