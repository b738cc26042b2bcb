//! What the leader of a shard does beside the log, as in the server: it takes the steps of bulk operations, delivers
//! callbacks, runs schedules and starts tasks of batches. Only the log has its progress, so the next leader continues.
//!
//! The leader also changes schedules, as clients do. After the heal it deletes all schedules. Sometimes it
//! proposes a step twice, as two leaders do.

use base::{Index, Millis, ScheduleTime, ShardId};
use queue::bulk::steps::Ahead;
use queue::bulk::{BulkId, BulkKind, Operation};
use queue::op::Create;
use queue::schedules::{Every, Missed, ScheduleName, ScheduleOp, SetOwned, SetSchedule, Timetable};
use queue::webhooks::{Callback, CallbackEnd, CallbackOp, CallbacksOf};
use queue::{Answer, Op, Outcome, Query};

use crate::options::Options;
use crate::process::Process;
use crate::record::{rule, timetable};
use crate::request::{Response, ResponseBody};
use crate::reruns;
use crate::world::World;

/// A duty of a leader.
pub(crate) struct Duty {
    is_enabled: fn(&Options) -> bool,
    /// Time between two checks for work, µs.
    interval: u64,
    perform: fn(&mut World, usize, ShardId),
}

pub(crate) const DUTIES: &[Duty] = &[
    Duty { is_enabled: |options| options.operators > 0, interval: 400_000, perform: World::run_bulk },
    // Operators add webhooks by edits.
    Duty {
        is_enabled: |options| options.webhooks + options.operators > 0,
        interval: 400_000,
        perform: World::run_callbacks,
    },
    Duty { is_enabled: |options| options.schedules > 0, interval: 300_000, perform: World::run_schedules },
    Duty { is_enabled: |options| options.batches > 0, interval: 100_000, perform: World::run_batches },
    Duty { is_enabled: |options| options.pressure > 0, interval: 300_000, perform: World::run_pressure },
    Duty { is_enabled: |options| options.operators > 0, interval: 5_000_000, perform: World::run_upkeep },
    Duty { is_enabled: Options::has_paging, interval: 1_000_000, perform: World::run_paging },
    Duty {
        is_enabled: |options| options.has_spread() && options.batches == 0,
        interval: 100_000,
        perform: World::run_outbox,
    },
    Duty { is_enabled: |options| options.values > 0, interval: 100_000, perform: World::run_values },
    Duty { is_enabled: |options| options.upgrade_ms > 0, interval: 500_000, perform: World::adopt },
];

/// Delay after a failed try of a callback, and the last try.
const CALLBACK_RETRY_DELAY: Millis = Millis(500);
const TRIES_MAX: u32 = 4;

/// Number of callbacks, and of steps of schedules, that a leader handles at once.
const DUE_MAX: usize = 8;

impl Process {
    /// The operations of a shard that are running.
    pub(crate) fn bulk_operations(&mut self, shard: ShardId) -> Vec<Operation> {
        let running = Query::Operations { tenant: None, running: true };
        if let Some(Answer::Operations(found)) = self.query(shard, &running) { found } else { Vec::new() }
    }

    /// All callbacks of a shard.
    pub(crate) fn callbacks(&mut self, shard: ShardId) -> Vec<Callback> {
        let mut of = CallbacksOf { limit: usize::MAX, ..CallbacksOf::default() };
        let mut found = Vec::new();
        while let Some(Answer::Callbacks(page)) = self.query(shard, &Query::Callbacks(of.clone())) {
            found.extend(page.found);
            of.from = page.next;
            if of.from.is_none() {
                break;
            }
        }
        found
    }
}

impl World {
    /// Performs a duty for the shards that the node leads, and again after a while.
    pub(crate) fn lead(&mut self, n: usize, duty: &'static Duty) {
        if (duty.is_enabled)(&self.options) {
            for shard in self.led(n) {
                (duty.perform)(self, n, shard);
            }
            self.after_on(n, duty.interval, move |world| world.lead(n, duty));
        }
    }

    /// Begins to run new bulk operations.
    fn run_bulk(&mut self, n: usize, shard: ShardId) {
        for Operation { id, .. } in self.process(n).bulk_operations(shard) {
            if self.process(n).running_bulk.insert((shard, id)) {
                // The search must see the present state.
                self.show(n, move |world| world.take_step(n, shard, id, Ahead::default()));
            }
        }
    }

    /// Takes the next step of an operation, and then the one after that.
    fn take_step(&mut self, n: usize, shard: ShardId, id: BulkId, mut ahead: Ahead) {
        let leads = self.led(n).contains(&shard);
        let process = self.process(n);
        let mut operations = process.bulk_operations(shard).into_iter();
        let Some(operation) = operations.find(|operation| leads && operation.id == id) else {
            process.running_bulk.remove(&(shard, id));
            return;
        };
        let plan = self.plans[&id].clone();
        let epoch = self.nodes[n].epoch;
        let sharing = if plan.filter.commands.is_some() { 1 } else { self.options.shards as usize };
        let (mut listing, pace) = ahead.search(&plan, &operation, sharing);
        let pace = pace.as_micros() as u64 + 1;
        // Sometimes a search has no time and continues later.
        let has_time = !self.rng.one_in(8);
        let (_, reached) = self.nodes[n].directory.read_page(shard, &mut listing, has_time);
        let Some(mut page) = ahead.page(&operation, listing.found, listing.places, &reached) else {
            return self.after_on(n, pace, move |world| world.take_step(n, shard, id, ahead));
        };
        if plan.kind == BulkKind::Cancel && plan.force {
            self.clients.forced.extend(page.tasks.iter().map(|task| task.id));
        }
        if operation.readmits() {
            page.barred = reruns::barred(&page.tasks, |batch| self.read_batch(n, batch));
        }
        let step = plan.step(&operation, &page);
        if self.rng.one_in(20) {
            // The node repeats a step whose outcome it does not know.
            self.propose(n, shard, &step, |_, _| ());
        }
        let then = move |world: &mut World, response: Response| {
            if world.nodes[n].epoch != epoch {
                return;
            }
            if matches!(response, Ok((_, ResponseBody::Applied(outcomes))) if outcomes[0] == Outcome::Done) {
                return world.after_on(n, pace, move |world| world.take_step(n, shard, id, ahead));
            }
            // The process begins anew, with the state that it has then.
            world.reach("step-again");
            world.process(n).running_bulk.remove(&(shard, id));
        };
        self.propose(n, shard, &step, then);
    }

    /// Sends the due callbacks.
    fn run_callbacks(&mut self, n: usize, shard: ShardId) {
        let of = CallbacksOf { has_failed: Some(false), limit: DUE_MAX, ..CallbacksOf::default() };
        let Some(Answer::Callbacks(page)) = self.process(n).query(shard, &Query::Callbacks(of)) else { return };
        for callback in page.found {
            // Without entries, the clock of the state stands still.
            let wait = 1_000 * callback.due.0.saturating_sub(page.now.0);
            self.after_on(n, wait, move |world| world.call_back(n, shard, &callback));
        }
    }

    fn call_back(&mut self, n: usize, shard: ShardId, callback: &Callback) {
        let id = callback.id();
        let tries = callback.tries;
        if self.rng.one_in(3) && tries < TRIES_MAX {
            let retry = CallbackOp::Retry { id, tries, delay: CALLBACK_RETRY_DELAY, error: "503" };
            return self.propose_op(n, shard, &Op::Callback(retry));
        }
        let query = Query::Task { tenant: callback.tenant.clone(), id: callback.task, until_ended: false };
        let Some(answer) = self.process(n).query(shard, &query) else { return };
        let view = match answer {
            Answer::Task(view) => Some(view.as_ref().clone()),
            Answer::NotLive { dropped } => self.nodes[n].directory.find_ended(callback.task, &dropped),
            _ => None,
        };
        // A redriven task has no record. That also holds if it is paged out, so the query needs no fetch.
        let mut record = Vec::new();
        let mut ended_at = Index(0);
        if let Some((mut view, at)) = view.and_then(|view| Some((view.clone(), view.ended_at?))) {
            self.fetch_payload(n, &mut view);
            record = queue::record::encoded(&view);
            ended_at = at;
        }
        let is_delivered = tries < TRIES_MAX;
        self.reach(if is_delivered { "callback" } else { "callback-failed" });
        let end = CallbackEnd { id, is_delivered, reason: "200", ended_at, record: &record };
        self.propose_op(n, shard, &Op::Callback(CallbackOp::End(end)));
    }

    /// Takes the due steps of schedules.
    fn run_schedules(&mut self, n: usize, shard: ShardId) {
        let due = Query::DueSchedules { after: None, limit: DUE_MAX };
        let Some(Answer::Schedules(page)) = self.process(n).query(shard, &due) else { return };
        if self.healed.is_none() && self.rng.one_in(10 * self.options.shards) {
            self.change_schedule(n, page.now);
        }
        for schedule in &page.found {
            if self.healed.is_some() {
                self.propose_op(n, shard, &Op::Schedule(ScheduleOp::Remove(schedule.id())));
                continue;
            }
            let Some(step) = schedule.step(&timetable(&schedule.rule), page.now) else { continue };
            self.reach_if(&[(step.next.is_none(), "schedule-ended")]);
            self.reach(if step.skipped.is_some() { "schedule-missed" } else { "schedule" });
            for _ in 0..1 + u64::from(self.rng.one_in(8)) {
                self.propose_op(n, shard, &Op::Schedule(ScheduleOp::Step(step)));
            }
        }
    }

    /// Creates, pauses, resumes or deletes a schedule of any queue, or makes it the only one of an owner.
    fn change_schedule(&mut self, n: usize, now: ScheduleTime) {
        let (tenant, command, shard) = self.some_queue();
        let rng = &mut self.rng;
        let name = ["s0", "s1"][rng.below(2) as usize];
        let what = rng.below(8);
        let slots = Every(Millis((1 + rng.below(5)) * 1_000));
        // Whole seconds, so that some are slots themselves.
        let mut soon = |most| rng.one_in(3).then(|| ScheduleTime((now.0 / 1_000 + rng.below(most)) * 1_000));
        let rule = rule(Timetable { slots, start: soon(10), end: soon(30), skips_overlap: rng.one_in(2) });
        let (missed, _) = Missed::NAMES[rng.below(Missed::NAMES.len() as u64) as usize];
        let tenant = &*tenant;
        let command = &*command;
        let of = ScheduleName { tenant, command, name };
        let task = Create::new(tenant, command, b"\"slot\"");
        let set = SetSchedule { name, rule: &rule, missed, request: "{}", task };
        if what < 2 {
            let (owner, takes_over) = (["o0", "o1"][what as usize], self.rng.one_in(2));
            let schedules = vec![([self.rng.below(3) as u8; 16], set)];
            return self.propose_op(n, shard, &Op::SetOwned(SetOwned { tenant, owner, takes_over, schedules }));
        }
        let op = match what {
            0..4 => ScheduleOp::Set(Box::new(set)),
            4..7 => ScheduleOp::Pause { of, is_paused: what == 4 },
            _ => ScheduleOp::Remove(of),
        };
        self.propose_op(n, shard, &Op::Schedule(op));
    }
}
