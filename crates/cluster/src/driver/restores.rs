//! The loop's part in a restore: it installs the staged files, deletes them, and aborts a restore that has stalled.

use std::sync::atomic::Ordering;

use base::Millis;
use base::machine::StateMachine;
use replica::leadership::RECORDS;
use replica::{Event, Now, RestoreStep};

use crate::driver::Driver;
use crate::requests::replies::ReplyTo;

/// The leader aborts a restore after this time without a report from the node that runs it.
const SILENCE_MAX: Millis = Millis(10_000);

impl<S: StateMachine> Driver<S> {
    /// Installs the staged parts of a backup that the log has committed.
    pub(super) fn install_restores(&mut self) {
        for swap in std::mem::take(&mut self.node.runner.effects.swaps) {
            let shard = swap.shard;
            match self.state.backups.staging.claim(swap.id, shard) {
                Some(path) => self.node.runner.swap(swap, path, &mut self.background),
                None => {
                    tracing::warn!(
                        target: "raft",
                        event = "restore.missed",
                        shard = shard.0,
                        "shard {shard} was restored from a backup that this node has not staged; requesting a snapshot"
                    );
                    self.node.runner.replica.ask_for_snapshot(shard);
                }
            }
        }
    }

    /// Deletes staged parts that are no longer needed.
    pub(super) fn forget_staged(&mut self) {
        let first = *self.node.runner.replica.members(RECORDS).restores();
        let needs = |id, shard| first.needs(id, self.node.runner.replica.members(shard).restores());
        if let Err(error) = self.state.backups.staging.forget(needs) {
            // The next start tries again.
            tracing::warn!(event = "restore.leftover", %error, "cannot remove a staged backup");
        }
    }

    pub(super) fn follow_incarnation(&self) {
        if let Some(id) = self.node.runner.replica.members(RECORDS).restores().done {
            self.state.membership.restored.store(id.incarnation.0, Ordering::Relaxed);
        }
    }

    /// Aborts a restore whose node no longer reports, if this node leads group 0.
    pub(super) fn abort_silent_restore(&mut self, now: Now) {
        let restores = *self.node.runner.replica.members(RECORDS).restores();
        let Some(id) = restores.last.filter(|_| restores.pending) else {
            self.restore_heard = now.mono;
            return;
        };
        if self.node.runner.replica.leader(RECORDS) != self.state.me {
            // A new leader waits for the full time again.
            self.restore_heard = now.mono;
        } else if now.mono - self.restore_heard >= SILENCE_MAX {
            self.restore_heard = now.mono;
            tracing::warn!(
                target: "raft",
                event = "restore.given_up",
                "restore aborted: the node that runs it has stopped reporting"
            );
            let (sender, _nobody) = tokio::sync::oneshot::channel();
            let client = ReplyTo::Local { sender, lane: None };
            let event = Event::Restore { shard: RECORDS, step: RestoreStep::Abort(id), client };
            self.node.runner.on_event(now, event);
        }
    }
}
