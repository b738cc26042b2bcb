//! One turn of the loop, from the queued events to the replies, and the decision to sleep or to stop.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base::ShardId;
use base::machine::StateMachine;
use replica::recall::Recall;
use replica::{Event, Halt, Message, NodeControl, Now};

use crate::driver::Driver;
use crate::driver::recall::refuse_requests;
use crate::errors::NodeError;
use crate::peer::snapshots;
use crate::start::open::lost_log;
use crate::status::Stage;

/// Longest sleep of the loop, so that its last turn shows whether it is alive.
const SLEEP_MAX: Duration = Duration::from_millis(1_000);

/// Time from the start of a job of the log during which requests do not wake the loop. A fast disk is done by then, so
/// the requests form one batch. On a slow disk, reads wait no longer than this.
const DOZE_MAX: Duration = Duration::from_millis(2);

/// Time for which a stopping node keeps running after it has led. It still answers the operations that it has proposed,
/// and refuses those of members that do not know the new leader yet. A closed connection would leave both unknown.
const AFTER_HAND_OVER: Duration = Duration::from_millis(250);

impl<S: StateMachine> Driver<S> {
    /// Runs the loop. Returns `Some` if this node leaves its cluster for another one that has it as a member.
    pub(super) fn turns(&mut self) -> Result<Option<Recall>, NodeError> {
        loop {
            let now = self.state.clock.now_with_sleep();
            self.node.read_clock(now);
            // A thread that ends with an error has queued it by now.
            let has_lost_thread = self.threads.iter().any(JoinHandle::is_finished);
            self.take_controls(now)?;
            if has_lost_thread {
                return Err(NodeError::Panicked);
            }
            // The acknowledgements that waited for a sync must not wait for this turn too.
            self.send_messages();
            self.tick(now);
            if let Some(recall) = self.follow_recall(now) {
                return Ok(Some(recall));
            }
            self.take_messages(now);
            self.take_requests(now);
            self.lead(now);
            let begun = Instant::now();
            let applied_before = self.node.runner.replica.applied_entries();
            let begun_turn = self.node.runner.begin(now, &mut self.pool, &mut self.background);
            begun_turn.map_err(|halt| match halt {
                Halt::Fault(fault) => NodeError::Fault(fault),
                Halt::Lost(shard, lost) => lost_log(self.folder.as_deref(), shard, lost),
            })?;
            self.write_log(now);
            self.node.runner.effects.fetches.drain(..).for_each(|job| self.fetches.queue(job));
            for job in self.node.runner.effects.spills.drain(..) {
                // If the thread has ended, the next turn notices it.
                let _ = self.spills.send(job);
            }
            self.install_restores();
            self.measure(begun, applied_before);
            self.state.counters.turns.fetch_add(1, Ordering::Relaxed);
            self.follow_transitions(now);
            self.hand_out_replies();
            self.send_messages();
            // A node that leads nothing stops after one round of checkpoints. If it waited for a checkpoint of all
            // entries, a constant stream of new ones would keep it from stopping.
            let saves_last = self.stopping && (self.leads() || !self.node.runner.has_saved_since_stop());
            // So would further rounds: on a slow disk, the next one is always due.
            if saves_last || !self.is_done() {
                self.node.runner.checkpoint(now, saves_last, &mut self.pool, &mut self.background);
            }
            if self.last_led.is_some() && self.leads() {
                self.last_led = Some(Instant::now());
            }
            if self.is_done() {
                // If the thread has ended, it has queued the reason.
                let _ = self.log.send(self.node.runner.finish());
                return Ok(None);
            }
            self.sleep_if_idle();
        }
    }

    pub(super) fn tick(&mut self, now: Now) {
        if !self.node.is_tick_due(now) {
            return;
        }
        self.examine(now);
        self.state.repeat_compensations(now.mono);
        self.abort_silent_restore(now);
        self.log_status(now);
        self.publish(self.stage());
    }

    fn follow_recall(&mut self, now: Now) -> Option<Recall> {
        let was_halted = self.recall.halted.is_some();
        let recall = if self.stopping { None } else { self.recall.follow(now, &mut self.node, &self.state) };
        if self.recall.halted.is_some() != was_halted {
            self.publish(self.stage());
        }
        recall
    }

    fn take_messages(&mut self, now: Now) {
        while let Some((shard, message)) = self.state.inbox.pop_message() {
            if message.from() == self.state.requests.routes.leader(shard) {
                self.elections.on_contact(now, shard);
            }
            self.node.runner.on_event(now, Event::Message { shard, message });
        }
    }

    fn take_requests(&mut self, now: Now) {
        if self.recall.halted.is_some() || self.incomplete.is_some() {
            return refuse_requests(&self.state);
        }
        for number in 0..self.config.shards {
            let shard = ShardId(number);
            while self.node.runner.replica.has_capacity(shard)
                && let Some(event) = self.state.inbox.pop(shard)
            {
                self.node.runner.on_event(now, event);
            }
        }
    }

    fn lead(&mut self, now: Now) {
        // A node without a peer address always leads.
        if self.state.is_alone {
            return;
        }
        let Some(moved) = self.node.lead(now) else { return };
        for record in moved {
            tracing::info!(
                target: "raft",
                event = "raft.member.address",
                member = %record.name,
                "the peer address of {} is now {}",
                record.name,
                record.peer
            );
        }
        // This node reports the transfer before any other node can see it.
        self.publish(self.stage());
    }

    fn write_log(&mut self, now: Now) {
        if let Some(job) = self.node.runner.write(now) {
            self.logging_since = Some(Instant::now());
            // If the thread has ended, the next turn notices it.
            let _ = self.log.send(job);
        }
    }

    /// Records how long this turn's apply took, and the commit time of entries committed by now.
    fn measure(&mut self, begun: Instant, applied_before: u64) {
        let counters = &self.state.counters;
        for (shard, index, operations) in self.node.runner.effects.proposed.drain(..) {
            counters.batch_operations.record(operations as u64);
            self.proposed.entry(shard).or_default().push_back((index, begun));
        }
        if self.node.runner.replica.applied_entries() == applied_before {
            return;
        }
        counters.apply_time.record_duration(begun.elapsed());
        for (shard, proposed) in &mut self.proposed {
            let applied = self.node.runner.replica.applied(*shard);
            let done = proposed.partition_point(|(index, _)| *index <= applied);
            for (_, at) in proposed.drain(..done) {
                counters.commit_time.record_duration(begun - at);
            }
        }
    }

    fn hand_out_replies(&mut self) {
        if self.node.runner.effects.replies.is_empty() {
            return;
        }
        self.state.hand_out(self.node.runner.effects.replies.drain(..), &mut self.replies);
    }

    /// Sends the messages of this turn together.
    fn send_messages(&mut self) {
        let messages = std::mem::take(&mut self.node.runner.effects.messages);
        if self.state.is_alone || messages.is_empty() {
            return;
        }
        let mut by_member: BTreeMap<u64, Vec<(ShardId, Message)>> = BTreeMap::new();
        for (shard, message) in messages {
            if message.snapshot().is_some() {
                snapshots::begin(&self.state, shard, self.node.runner.replica.first(shard), message);
                continue;
            }
            by_member.entry(message.to()).or_default().push((shard, message));
        }
        for (id, messages) in by_member {
            // Messages that cannot be sent are lost, as on any network; the leader probes the member when it is back.
            let hlc = self.state.events.hlc.last();
            let _ = self.state.peers.links.get(id).is_some_and(|link| link.send(messages, hlc));
        }
    }

    /// Sleeps until the next deadline or event if there is nothing to do.
    fn sleep_if_idle(&mut self) {
        let now = self.state.clock.now();
        let Some(wakeup) = self.node.next_wakeup(now).filter(|wakeup| *wakeup > now.mono) else { return };
        let idle = (wakeup - now.mono).to_std().min(SLEEP_MAX);
        match self.logging_since.and_then(|since| DOZE_MAX.checked_sub(since.elapsed())) {
            Some(left) => self.state.inbox.doze(idle.min(left)),
            None => self.state.inbox.sleep(idle),
        }
    }

    pub(super) fn stop(&mut self, now: Now) {
        if !std::mem::replace(&mut self.stopping, true) {
            self.take(now, NodeControl::Drain);
            self.publish(Stage::Draining);
        }
    }

    /// Whether a stopping node has finished all accepted requests and saved them in a checkpoint.
    fn is_done(&self) -> bool {
        let given_away =
            || self.node.leadership.is_given_away(self.state.clock.now(), self.state.me, &self.node.runner.replica);
        if !self.stopping || self.node.runner.is_saving() || !given_away() {
            return false;
        }
        let all_saved = self.node.runner.has_saved_all();
        if self.leads() {
            return all_saved && self.state.inbox.is_empty() && self.node.runner.replica.is_idle();
        }
        if self.last_led.is_some_and(|led| led.elapsed() < AFTER_HAND_OVER) {
            return false;
        }
        // Other members continue to write, so there would always be something to save. Those entries are in the log.
        (all_saved || self.node.runner.has_saved_since_stop()) && self.state.inbox.has_no_requests()
    }
}
