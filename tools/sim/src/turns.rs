//! The loop of a process: its turns, and the jobs that a server performs on other threads.

use std::error::Error;
use std::mem::take;

use base::Millis;
use base::machine::{ShardInfo, StateMachine};
use replica::node::Done;
use replica::restores::settle;
use replica::{EventKind, GroupEvent, Halt, Job, LogJob, Now, Transition, Write};
use storage::checkpoint::Checkpoint;

use crate::checkpoint::stage;
use crate::process::{Control, Node, State, usage};
use crate::restores::IN_MEMORY;
use crate::start::prepare;
use crate::world::World;

/// Maximum time of a sync or job, µs: less than a cluster may be without a leader, as a job can begin before the heal.
const DISK_MAX: u64 = 10_000_000;

/// Maximum time from the first durable checkpoint of a round to a power failure that hits the rest of the round, µs.
const ROUND_BEGINS: u64 = 8_000;

/// Maximum number of turns without a sleep. Nodes collect rows and serve requests in far fewer.
const TURNS_WITHOUT_SLEEP_MAX: u32 = 1_000;

impl World {
    /// Begins a turn soon, if the loop of the node sleeps.
    pub(crate) fn wake(&mut self, n: usize) {
        self.turn_by(n, self.time + 5);
    }

    fn turn_by(&mut self, n: usize, time: u64) {
        let now = self.time;
        let Some(process) = self.nodes[n].process_mut() else { return };
        let at = time.max(process.busy_until);
        if process.turn_at.is_none_or(|planned| at < planned) {
            process.turn_at = Some(at);
            self.after_on(n, at - now, move |world| world.on_turn(n));
        }
    }

    fn slowness(&self, n: usize) -> u64 {
        self.nodes[n].slow.at(self.time).unwrap_or(1)
    }

    fn on_turn(&mut self, n: usize) {
        let time = self.time;
        let cost = 15 * self.slowness(n);
        let now = self.nodes[n].clock.now(time);
        let process = self.process(n);
        // An earlier turn may have replaced this one.
        if process.turn_at.take_if(|at| *at <= time).is_none() {
            return;
        }
        process.node.read_clock(now);
        process.busy_until = time + cost;
        process.last_turn = now.mono;
        if let Err(why) = self.turn(n, now) {
            self.stop(n, &why);
        }
    }

    fn turn(&mut self, n: usize, now: Now) -> Result<(), Box<dyn Error>> {
        self.begin_turn(n, now)?;
        if self.violation.is_some() {
            return Ok(());
        }
        let process = self.process(n);
        process.node.runner.checkpoint(now, false, &mut process.executor, &mut process.jobs);
        for event in process.inbox.take_signalled() {
            event(self);
        }
        (0..self.options.shard_threads().count()).for_each(|thread| self.begin_job(n, thread));
        self.begin_fetches(n);
        self.begin_spills(n);
        self.rest(n)
    }

    /// Writes the records of a job of the log. Turns continue until its sync ends.
    fn begin_logging(&mut self, n: usize, job: LogJob) -> Result<(), Box<dyn Error>> {
        let Node { state: State::Running(process), directory, slow_disk, .. } = &mut self.nodes[n] else {
            return Ok(());
        };
        let mean = if job.syncs { self.options.sync_us + slow_disk.at(self.time).unwrap_or(0) } else { 20 };
        for log in directory.written.values_mut() {
            log.in_job = (log.entries.keys().next_back().copied().unwrap_or_default(), log.term);
        }
        process.logging_since = Some(self.time);
        let written = process.log.write(job);
        directory.log_grew_to(process.log.stats().bytes);
        written?;
        let length = self.duration(n, mean);
        self.after_disk(n, length, move |world| world.end_logging(n));
        self.die_in(n, "K06-write", length);
        Ok(())
    }

    fn end_logging(&mut self, n: usize) -> Result<(), Box<dyn Error>> {
        let time = self.time;
        let process = self.process(n);
        let took = Millis((time - process.logging_since.unwrap_or(time)) / 1_000);
        let logged = process.log.sync()?;
        process.logging_since = None;
        if let Some(incomplete) = &logged.incomplete {
            self.violate("I4", format!("n{} misses files that nobody has touched: {incomplete}", n + 1));
        }
        if logged.has_synced {
            self.check_synced(n);
        }
        self.control(n, Control::Logged(logged, took));
        Ok(())
    }

    /// Plans the end of a step that needs the disk. A hung disk delays it. The node stops if the step fails.
    pub(crate) fn after_disk(
        &mut self,
        n: usize,
        length: u64,
        end: impl FnOnce(&mut World) -> Result<(), Box<dyn Error>> + 'static,
    ) {
        let hung = self.nodes[n].hung_until.saturating_sub(self.time);
        self.after_on(n, hung + length, move |world| end(world).unwrap_or_else(|why| world.stop(n, &why)));
    }

    /// Draws the time of a step with this mean time.
    pub(crate) fn duration(&mut self, n: usize, mean: u64) -> u64 {
        let mean = mean * self.slowness(n);
        (mean / 2 + self.rng.below(mean + 1)).min(DISK_MAX)
    }

    /// Kills a node during this step, if it is to die in one.
    fn die_in(&mut self, n: usize, step: &'static str, length: u64) {
        if self.nodes[n].dies_at == step {
            self.nodes[n].dies_at.clear();
            let moment = self.rng.below(length.max(1));
            self.after_on(n, moment, move |world| world.kill(n));
        }
    }

    fn begin_turn(&mut self, n: usize, now: Now) -> Result<(), Box<dyn Error>> {
        let condition = self.process(n).node.is_tick_due(now).then(|| self.condition(n));
        let options = &self.options;
        let State::Running(process) = &mut self.nodes[n].state else { return Ok(()) };
        let sole_fetch = process.sole_fetch();
        let mut failed_fetches = Vec::new();
        while let Some(control) = process.inbox.controls.pop_front() {
            let fetched = if let Control::Fetched(result) = &control { Some(result.shard) } else { None };
            let done = process.node.take(now, control, |machine| prepare(options, n, machine), &mut process.jobs);
            if let Some((shard, Done::Fetched(Err(why)))) = fetched.zip(done) {
                failed_fetches.push((shard, why.0));
            }
        }
        if let Some(condition) = &condition {
            process.node.tick(now, condition);
        }
        while let Some((shard, message)) = process.inbox.messages.pop_front() {
            process.node.runner.on_event(now, replica::Event::Message { shard, message });
        }
        for (shard, requests) in &mut process.inbox.requests {
            while process.node.runner.replica.has_capacity(*shard)
                && let Some(event) = requests.pop_front()
            {
                process.node.runner.on_event(now, event);
            }
        }
        process.node.lead(now);
        let begun = process.node.runner.begin(now, &mut process.executor, &mut process.jobs);
        begun.map_err(|halt| self.halt(n, halt))?;
        for (shard, why) in failed_fetches {
            self.check_failed_fetch(n, shard, &why);
        }
        if let Some(before) = sole_fetch {
            self.note_resumed(n, before);
        }
        self.note_writes(n);
        if let Some(job) = self.process(n).node.runner.write(now) {
            self.begin_logging(n, job)?;
        }
        self.swap(n);
        let process = self.process(n);
        let effects = &mut process.node.runner.effects;
        effects.signals.clear();
        effects.proposed.clear();
        let replies = take(&mut effects.replies);
        let messages = take(&mut effects.messages);
        let mut members_changed = false;
        let mut has_stepped = false;
        let mut early = Vec::new();
        for transition in take(&mut effects.transitions) {
            match transition {
                Transition::Leader { shard, leader, .. } => {
                    process.node.leadership.changed(now);
                    process.inbox.routes.insert(shard, leader);
                }
                Transition::Members { .. } => members_changed = true,
                Transition::Stepped { .. } => has_stepped = true,
                Transition::Group { shard, group_event: GroupEvent { term, event_kind: EventKind::Won(won), .. } } => {
                    early.extend(won.is_early.then_some((shard, term)));
                }
                _ => {}
            }
        }
        self.reach_if(&[(!early.is_empty(), "elected-early"), (has_stepped, "deletion-postponed")]);
        self.observed.early.extend(early);
        if members_changed {
            self.forget_staged(n);
            // A removed member learns of its removal when it connects again.
            for other in (0..self.nodes.len()).filter(|other| self.is_removed_at(n, *other)).collect::<Vec<_>>() {
                self.reset(other, n);
            }
        }
        self.follow_wrong(n);
        self.check_process(n);
        self.note_overdue(n);
        if condition.is_some() {
            self.check_hung(n);
            self.verify_disputed(n);
            self.report_if_due(n);
        }
        for (caller, reply) in replies {
            self.check_undisputed(n, &reply);
            self.on_reply(n, &caller, reply);
        }
        self.send_messages(n, messages);
        Ok(())
    }

    /// The reason why a node stops.
    fn halt(&mut self, n: usize, halt: Halt) -> String {
        let (shard, lost) = match halt {
            Halt::Fault(fault) => return format!("entry {} of shard {} cannot be applied", fault.index, fault.shard),
            Halt::Lost(shard, lost) => (shard, lost),
        };
        let why = replica::lost_log("its log".into(), shard, lost).to_string();
        if self.nodes[n].directory.damaged.is_some() {
            self.reach("noticed-loss");
        } else {
            self.violate("I4", format!("n{}: {why}", n + 1));
        }
        why
    }

    /// Records the writes of this turn.
    fn note_writes(&mut self, n: usize) {
        let Node { state: State::Running(process), directory, .. } = &mut self.nodes[n] else { return };
        for write in &process.node.runner.effects.writes {
            match write {
                Write::Entry(shard, entry) => {
                    let log = directory.log(*shard);
                    log.proven_index = log.proven_index.min(entry.index.0 - 1);
                    log.in_job.0 = log.in_job.0.min(entry.index.0 - 1);
                    log.entries.split_off(&entry.index.0);
                    log.entries.insert(entry.index.0, (entry.clone(), false));
                }
                Write::HardState(shard, state) => directory.log(*shard).term = state.term.0,
                Write::Restart(shard, index, _) => {
                    let log = directory.log(*shard);
                    log.entries.clear();
                    log.in_job.0 = 0;
                    log.checkpoint = index.0;
                }
            }
        }
    }

    /// Plans the next turn.
    fn rest(&mut self, n: usize) -> Result<(), Box<dyn Error>> {
        let time = self.time;
        let now = self.nodes[n].clock.now(time);
        let process = self.process(n);
        let wakeup = process.node.next_wakeup(now).filter(|due| *due > now.mono && process.inbox.is_empty());
        let Some(wakeup) = wakeup else {
            process.turns_without_sleep += 1;
            if process.turns_without_sleep > TURNS_WITHOUT_SLEEP_MAX {
                self.violate("spin", format!("n{} does not sleep, although it has nothing to do", n + 1));
            }
            self.turn_by(n, time + 1);
            return Ok(());
        };
        process.turns_without_sleep = 0;
        if process.logging_since.is_none() {
            let settled = process.log.settle();
            let log_bytes = process.log.stats().bytes;
            self.nodes[n].directory.log_grew_to(log_bytes);
            settled?;
        }
        // Clocks have whole milliseconds and drift by up to 1 %. A turn that is too early only sleeps again.
        self.turn_by(n, time + 100 + (wakeup - now.mono).0 * 1_010);
        Ok(())
    }

    // Jobs.

    fn begin_job(&mut self, n: usize, thread: usize) {
        let queue = self.nodes[n].process_mut().map(|process| &mut process.jobs.queues[thread]);
        let Some(queue) = queue.filter(|queue| queue.running.is_none()) else { return };
        let Some(job) = queue.waiting.front() else { return };
        let (mean, step) = match job {
            // It takes no time and no random number, so that a seed without disputes keeps its run.
            Job::Record(..) => {
                self.do_job(n, thread).expect("a record can be saved");
                return self.begin_job(n, thread);
            }
            Job::Write(..) => (300, "K06-rows"),
            Job::Commit(..) => (2_000, "K06-commit"),
            Job::Show(..) => (2_000, "K06-show"),
            Job::Install(..) => (self.options.install_us, "K06-install"),
            Job::Drop(..) => (1, "K06-drop"),
            Job::Restore(..) => (1, "K06-restore"),
            Job::MakeSpare(_) => (1_000, "K06-spare"),
        };
        queue.running = Some(step);
        let length = self.duration(n, mean);
        self.after_disk(n, length, move |world| {
            world.do_job(n, thread)?;
            world.begin_job(n, thread);
            world.wake(n);
            Ok(())
        });
        self.die_in(n, step, length);
    }

    fn do_job(&mut self, n: usize, thread: usize) -> Result<(), Box<dyn Error>> {
        let Node { state: State::Running(process), directory, fails_at_save, .. } = &mut self.nodes[n] else {
            return Ok(());
        };
        let queue = &mut process.jobs.queues[thread];
        queue.running = None;
        let Some(job) = queue.waiting.pop_front() else { return Ok(()) };
        let (control, mark) = match job {
            Job::Write(shard, changes) => return Ok(directory.checkpoint(shard).write(&changes)?),
            Job::Drop(..) => return Ok(()),
            Job::Record(shard, record) => {
                self.save_record(n, shard, &record);
                return Ok(());
            }
            Job::Commit(shard, meta) => {
                directory.checkpoint(shard).commit(&meta)?;
                let log = directory.log(shard);
                log.checkpoint = log.checkpoint.max(meta.index.0);
                // The invariants still need some of the entries before the checkpoint.
                log.entries = log.entries.split_off(&meta.index.0.saturating_sub(2_000));
                if take(fails_at_save) {
                    let soon = self.rng.below(ROUND_BEGINS);
                    self.after(soon, move |world| world.fail_power(n));
                }
                (Control::Saved(shard, meta.index), "checkpoint")
            }
            Job::Show(shard, meta) => {
                directory.checkpoint(shard).show(&meta)?;
                (Control::Saved(shard, meta.index), "shown")
            }
            Job::Install(info, staged) => {
                let shard = info.shard;
                let (index, term) = (staged.meta().index.0, staged.meta().term);
                let machine = directory.checkpoint(shard).replace(info, *staged)?;
                let log = directory.log(shard);
                let committed = |index| self.observed.entry(shard, index).map(|entry| entry.term);
                let mut behind = log.entries.range(log.applied + 1..);
                let differs =
                    behind.any(|(index, (entry, _))| committed(*index).is_some_and(|term| term != entry.term));
                log.checkpoint = index;
                log.applied = log.applied.max(index);
                if log.entries.get(&index).is_some_and(|(entry, _)| entry.term != term) {
                    log.entries.clear();
                }
                let is_rebuilt = directory.rotten.remove(&shard);
                let is_paged = usage(&machine).paged_tasks > 0;
                self.reach_if(&[(differs, "K05"), (is_rebuilt, "rebuilt"), (is_paged, "paged-install")]);
                self.on_copied(n, shard, machine.digest());
                (Control::Installed(shard, Box::new(machine)), "installed")
            }
            Job::Restore(_, swap) => {
                let (_, mut part) = directory.staged.remove(&swap.shard).ok_or("the staged backup is gone")?;
                let members = settle(&mut part, IN_MEMORY, &swap)?;
                let info = ShardInfo { shard: swap.shard, incarnation: swap.id.incarnation };
                let machine = directory.checkpoint(swap.shard).replace(info, stage(&part)?)?;
                directory.rotten.remove(&swap.shard);
                directory.wrong.remove(&swap.shard);
                let log = directory.log(swap.shard);
                log.checkpoint = log.checkpoint.max(swap.index.0);
                (Control::Restored(swap.shard, Box::new(machine), Box::new(members)), "swapped")
            }
            Job::MakeSpare(job) => (Control::Spare(job()?), "spare"),
        };
        self.control(n, control);
        self.reach(mark);
        Ok(())
    }
}
