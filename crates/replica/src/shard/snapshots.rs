//! Saves the state in checkpoints, and replaces it by a snapshot or a backup.

use base::log::{Entry, HardState};
use base::machine::StateMachine;
use base::{Index, Term};
use consensus::{Message, SnapshotOf, Ticket};

use crate::event::{Client, Effects, Install, MustSync, Now, Transition, Unavailable, Write};
use crate::members::Members;
use crate::shard::requests::refuse;
use crate::shard::{Installing, Restoring, Shard};
use crate::stamp::{Stamped, Stamper};
use crate::writes::in_order;

impl<S: StateMachine, C: Client> Shard<S, C> {
    pub(crate) fn wants_checkpoint(&self) -> bool {
        self.group.wants_checkpoint() || self.machine.as_ref().is_some_and(S::wants_save) || self.is_save_overdue()
    }

    pub(crate) fn freeze(&mut self) -> (Index, Term, Vec<u8>) {
        self.loaded_mut().freeze();
        let configuration = self.members.configuration.clone();
        self.frozen = Some(SnapshotOf { index: self.applied, term: self.applied_term, configuration });
        (self.applied, self.applied_term, self.members.encode())
    }

    pub(crate) fn saved(&mut self) -> Box<dyn Send> {
        let frozen = self.frozen.take().expect("a save is in progress");
        self.checkpoint = frozen.index;
        // Consensus counts a snapshot as applied only after its sync. It has dropped the entries already.
        if self.installed.is_none() {
            self.group.saved(frozen, self.config.trailing_bytes);
        }
        self.loaded_mut().saved()
    }

    pub(crate) fn shown(&mut self) -> Box<dyn Send> {
        self.frozen = None;
        self.loaded_mut().saved()
    }

    pub(crate) fn trim_log(&mut self, is_short_of_memory: bool) {
        self.group.trim_log(is_short_of_memory.then_some(self.config.trailing_bytes));
    }

    pub(crate) fn limit_spill(&mut self, is_low_on_space: bool) {
        self.group.limit_spill(if is_low_on_space { 0 } else { self.config.spill_bytes_max });
    }

    /// Gives up the state that a snapshot or a backup is about to replace.
    pub(crate) fn unload(&mut self, fx: &mut Effects<S, C>) -> Option<S> {
        // Only a leader has requests that wait for work, and a node that installs a snapshot no longer leads.
        if self.installing.is_none() {
            for waiter in self.waiters.drain() {
                refuse(fx, waiter.client, Unavailable::Restoring);
            }
        }
        self.frozen = None;
        self.paging.on_unloaded();
        self.digests = Default::default();
        self.machine.take()
    }

    pub(super) fn begin_install(
        &mut self,
        snapshot: SnapshotOf,
        ticket: Option<Ticket>,
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
        messages_after_sync: Vec<Message>,
        fx: &mut Effects<S, C>,
    ) {
        let shard = self.id;
        fx.installs.push(Install::new(shard, &snapshot));
        // The snapshot covers a restore that this turn has committed, and the entries that wait to be applied.
        fx.swaps.retain(|swap| swap.shard != shard);
        self.committed.clear();
        // The log must not refer to entries after the checkpoint before the checkpoint is installed: it would look
        // damaged. So these writes wait.
        let mut writes = vec![Write::Restart(shard, snapshot.index, snapshot.term)];
        if let Some(state) = hard_state {
            self.hard_state = state;
        }
        writes.extend(in_order(shard, hard_state, entries));
        self.installing = Some(Installing { snapshot, ticket, writes, messages_after_sync });
    }

    /// Completes the installation of a snapshot. `machine` and `members` are the content of the new checkpoint.
    pub(crate) fn installed(&mut self, now: Now, machine: S, members: Members, fx: &mut Effects<S, C>) {
        let Installing { snapshot, ticket, writes, messages_after_sync } =
            self.installing.take().expect("a snapshot is being installed");
        self.machine = Some(machine);
        self.members = members;
        // The snapshot covers these entries, including any restore.
        self.committed.clear();
        self.needs_snapshot = false;
        if let Some(Restoring { requests, .. }) = self.restoring.take() {
            self.fail(requests, Unavailable::Unknown, fx);
        }
        (self.applied, self.applied_term, self.checkpoint) = (snapshot.index, snapshot.term, snapshot.index);
        self.follow_stamps(now);
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        fx.transitions.push(Transition::Elections { shard: self.id, elections: self.members.elections.clone() });
        // This node does not learn the result of requests that the snapshot covers.
        while self.proposals.front().is_some_and(|first| first.index <= snapshot.index) {
            let covered = self.proposals.pop_front().expect("it was looked at");
            self.unapplied_bytes -= covered.bytes;
            self.fail(covered.requests, Unavailable::Unknown, fx);
        }
        let shard = self.id;
        // The snapshot may come from a leader with a new term.
        fx.must_sync = MustSync::Vote;
        fx.writes.extend(writes);
        fx.after_sync.tickets.extend(ticket.map(|ticket| (shard, ticket)));
        fx.after_sync.messages.extend(messages_after_sync.into_iter().map(|message| (shard, message)));
        self.installed = ticket.map(|ticket| (snapshot.index, ticket));
    }

    /// Requests a snapshot, because this node has no staged file for the restore.
    pub(crate) fn ask_for_snapshot(&mut self) {
        self.needs_snapshot = true;
    }

    /// Completes a restore. `machine` and `members` are the content of the new checkpoint.
    pub(crate) fn restored(&mut self, now: Now, machine: S, members: Members, fx: &mut Effects<S, C>) {
        let Restoring { index, term, requests } = self.restoring.take().expect("a restore is being finished");
        self.machine = Some(machine);
        self.members = members;
        (self.applied, self.applied_term, self.checkpoint) = (index, term, index);
        self.applied_stamps = self.loaded().stamps();
        self.proposed_stamps = self.applied_stamps;
        self.stamped = Some(Stamped::found(now.mono));
        self.outages.on_restored();
        // The clocks continue from their values in the backup.
        if self.stamper.is_some() {
            self.stamper = Some(Stamper::begin_term(self.applied_stamps, now.mono, self.agreed(now)));
            self.must_open = true;
        }
        self.group.on_applied(index);
        let configuration = self.members.configuration.clone();
        self.group.saved(SnapshotOf { index, term, configuration }, self.config.trailing_bytes);
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        self.reply_to_all(requests, fx);
    }
}
