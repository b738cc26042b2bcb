//! Handles what the other threads report to the loop: finished jobs, failures and commands.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::machine::StateMachine;
use base::rows::Unreadable;
use base::{Millis, ShardId};
use replica::leadership::RECORDS;
use replica::node::Done;
use replica::{Event, FetchResult, Installed, Logged, Members, NodeControl, Now};
use storage::StorageError;
use storage::checkpoint::RowReader;

use crate::checkpoints::readers::{READERS, checkpoint_name};
use crate::driver::Driver;
use crate::driver::inbox::{Control, Saved};
use crate::errors::NodeError;
use crate::events::{Draft, Level};
use crate::health::alarms::AlarmKind;
use crate::health::exchange::announce;
use crate::requests::replies::ReplyTo;

impl<S: StateMachine> Driver<S> {
    pub(super) fn take_controls(&mut self, now: Now) -> Result<(), NodeError> {
        while let Some(control) = self.state.inbox.pop_control() {
            match control {
                Control::Node(control) => drop(self.take(now, control)),
                Control::Logged(logged, took) => self.on_logged(now, logged, took),
                Control::Fetched(result, failure) => self.on_fetched(now, result, failure)?,
                Control::Recalled(recall) => self.recall.heard = Some(*recall),
                Control::Transfer(shard, to) => {
                    self.requested_transfers.insert(shard);
                    self.node.runner.on_event(now, Event::Transfer { shard, to });
                }
                Control::Installed(shard, machine, readers) => self.on_installed(now, shard, machine, readers),
                // The operator may no longer wait.
                Control::Trust(shard, who, reply) => drop(reply.send(self.trust(shard, &who))),
                Control::StillRestoring(id) => {
                    if self.node.runner.replica.members(RECORDS).restores().last == Some(id) {
                        self.restore_heard = now.mono;
                    }
                }
                Control::Restored(shard, machine, members, readers) => {
                    self.on_restored(now, shard, machine, members, readers);
                }
                Control::Stop => self.stop(now),
                Control::Saved(saved) => self.on_saved(now, &saved),
                Control::Failed(failure) => return Err(NodeError::Storage(failure)),
            }
        }
        Ok(())
    }

    pub(super) fn take(&mut self, now: Now, control: NodeControl<S, ReplyTo<S>>) -> Option<Done> {
        if matches!(control, NodeControl::Drain) && self.leads() {
            self.last_led = Some(Instant::now());
        }
        self.node.take(now, control, &self.prepare, &mut self.background)
    }

    pub(super) fn on_logged(&mut self, now: Now, mut logged: Logged, took: Duration) {
        self.logging_since = None;
        self.state.counters.entries.fetch_add(logged.entries as u64, Ordering::Relaxed);
        self.state.counters.on_logged(&logged.stats);
        if logged.has_synced {
            self.state.counters.sync_time.record_duration(took);
            self.log_slow(took);
        }
        if let Some(incomplete) = logged.incomplete.take() {
            // The state in memory is complete, so a last checkpoint keeps all that was applied.
            announce(&self.state, AlarmKind::LogIncomplete, Some(incomplete.to_string()));
            self.incomplete = Some(incomplete);
            self.stop(now);
        }
        self.take(now, NodeControl::Logged(logged, Millis(took.as_millis() as u64)));
    }

    /// Ends a fetch. The node continues with a damaged or locked checkpoint file, and stops after any other failure.
    fn on_fetched(&mut self, now: Now, result: FetchResult<S>, failure: Option<StorageError>) -> Result<(), NodeError> {
        let shard = result.shard;
        // A failure in a replaced file says nothing about the new one.
        let Some(Done::Fetched(loaded)) = self.take(now, NodeControl::Fetched(result)) else { return Ok(()) };
        let invalid = loaded.err().map(|Unreadable(what)| {
            let file = checkpoint_name(self.folder.as_deref(), shard);
            StorageError::Damaged { file, offset: None, what }
        });
        let Some(failure) = failure.or(invalid) else { return Ok(()) };
        if matches!(failure, StorageError::Busy { .. }) {
            tracing::warn!(event = "storage.busy", "{failure}; until it is released, requests that need its rows wait");
        } else if !self.state.checkpoints.damage.note(&failure) {
            return Err(NodeError::Storage(failure));
        }
        Ok(())
    }

    fn on_saved(&mut self, now: Now, saved: &Saved) {
        let Saved { shard, index, took } = *saved;
        let done = self.take(now, NodeControl::Saved(shard, index));
        self.note_shown(shard);
        let Some(Done::Saved) = done else { return };
        self.state.counters.checkpoint_time.record_duration(took);
        let taken = Draft::new(Level::Debug, "raft.snapshot.taken", format!("checkpoint at {index}"))
            .with("index", index.0)
            .with("durationMs", took.as_millis() as u64);
        let (term, role) = self.term_and_role(shard);
        self.state.events.emit(taken.of(shard, term, role).unkept());
    }

    fn on_installed(&mut self, now: Now, shard: ShardId, machine: Box<S>, readers: [Box<dyn RowReader>; READERS]) {
        self.replace_readers(shard, readers);
        self.on_replaced(shard);
        let Some(Done::Installed(Installed { index, term, took })) =
            self.take(now, NodeControl::Installed(shard, machine))
        else {
            return;
        };
        self.note_shown(shard);
        let installed =
            Draft::new(Level::Info, "raft.snapshot.installed", format!("installed a snapshot at index {index}"))
                .with("index", index.0)
                .with("snapshotTerm", term.0)
                .with("durationMs", took.0);
        let (own_term, role) = self.term_and_role(shard);
        self.state.events.emit(installed.of(shard, own_term, role));
    }

    fn on_restored(
        &mut self,
        now: Now,
        shard: ShardId,
        machine: Box<S>,
        members: Box<Members>,
        readers: [Box<dyn RowReader>; READERS],
    ) {
        self.replace_readers(shard, readers);
        self.on_replaced(shard);
        let Some(Done::Restored(index)) = self.take(now, NodeControl::Restored(shard, machine, members)) else {
            return;
        };
        self.note_shown(shard);
        let (term, role) = self.term_and_role(shard);
        let text = format!("shard {shard} was restored from a backup, at entry {index}");
        let restored = Draft::new(Level::Info, "raft.restored", text).with("index", index.0);
        self.state.events.emit(restored.of(shard, term, role));
    }

    /// Lets all threads read a shard's new checkpoint. Call it before the new state machine can fetch.
    fn replace_readers(&self, shard: ShardId, [fetching, others @ ..]: [Box<dyn RowReader>; READERS]) {
        self.fetches.replace(shard, fetching);
        if let Some(rows) = &*self.state.checkpoints.rows.lock() {
            rows.replace(shard, others);
        }
    }

    /// Publishes the index that readers of a shard's checkpoint see.
    fn note_shown(&self, shard: ShardId) {
        if let Some((index, at)) = self.node.runner.shown(shard) {
            self.state.checkpoints.visibility.set(shard, index, at);
        }
    }
}
