//! Applies committed entries, and replies to the clients that wait for them.

use base::codec::Reader;
use base::log::Entry;
use base::machine::{Effects as MachineEffects, StateMachine};
use base::{Millis, ShardId};
use consensus::codec::{ELECTION, MEMBERS, OPERATIONS, RESTORE, TOKEN};
use consensus::{Role, decode_changes};

use crate::batch::{Pending, operations, read_entry};
use crate::elections::Election;
use crate::event::{Client, Effects, Now, Reply, Swap, Transition, Unavailable};
use crate::members::decode_note;
use crate::restores::RestoreStep;
use crate::shard::requests::{Unserved, refuse};
use crate::shard::{Fault, IS_LOADED, Restoring, Shard};
use crate::tokens::{Joining, TokenStep};

impl<S: StateMachine, C: Client> Shard<S, C> {
    /// Applies committed entries, up to a restore that must be completed first.
    pub(super) fn apply_committed(&mut self, now: Now, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let before = self.applied;
        while self.may_apply()
            && !self.is_acknowledging
            && let Some(entry) = self.next_committed()
        {
            self.apply(now, &entry, fx)?;
        }
        if self.applied > before {
            self.group.on_applied(self.applied);
        }
        Ok(())
    }

    /// Returns whether the state may change. A save that is overdue holds up followers and the replay at a start too,
    /// because they have no more memory than the leader.
    pub(super) fn may_apply(&self) -> bool {
        !self.is_paused && self.restoring.is_none() && !self.is_save_overdue() && !self.paging.holds_entry()
    }

    /// Removes and returns the next committed entry, unless it must wait for a fetch.
    fn next_committed(&mut self) -> Option<Entry> {
        let entry = self.committed.front()?;
        let machine = self.machine.as_mut().expect(IS_LOADED);
        let is_ready = self.paging.prepare_entry(machine, self.members.restores.seen(entry.index), entry);
        if is_ready { self.committed.pop_front() } else { None }
    }

    fn apply(&mut self, now: Now, entry: &Entry, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let requests = self.requests_of(entry, fx);
        if entry.data.first() == Some(&RESTORE) {
            return self.apply_restore(entry, requests, fx);
        }
        self.applied = entry.index;
        self.applied_term = entry.term;
        match entry.data.first() {
            // The first entry of a new leader is empty.
            None => Ok(()),
            Some(&OPERATIONS) => self.apply_operations(now, entry, requests, fx),
            Some(&MEMBERS) => self.apply_members(entry, requests, fx),
            Some(&ELECTION) => self.apply_election(entry, fx),
            Some(&TOKEN) => self.apply_token(entry, requests, fx),
            Some(_) => Err(fault),
        }
    }

    fn apply_operations(
        &mut self,
        now: Now,
        entry: &Entry,
        requests: Vec<Pending<C>>,
        fx: &mut Effects<S, C>,
    ) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let (header, rest) = read_entry(self.members.restores.seen(entry.index), &entry.data).map_err(|_| fault)?;
        // The stamps of another term's leader are invalid in this term.
        if header.term != entry.term {
            self.skipped += 1;
            return Ok(());
        }
        let mut effects = MachineEffects { woken: Vec::new(), signals: std::mem::take(&mut fx.signals) };
        let position = self.position();
        let machine = self.machine.as_mut().expect(IS_LOADED);
        machine.begin_entry(&header, &mut effects);
        let mut all = operations(rest);
        let mut again = Vec::new();
        for request in requests {
            let mut outcomes = Vec::with_capacity(request.count);
            for operation in all.by_ref().take(request.count) {
                let operation = operation.map_err(|_| fault)?;
                outcomes.push(machine.apply(operation, &mut effects).map_err(|_| fault)?);
            }
            let outcomes = request.refused.among::<S>(outcomes);
            let Some(client) = request.client else { continue };
            if let Some(key) = request.retry.as_ref().and_then(|retry| retry.woken_by) {
                self.waiters.settled(key);
            }
            let found_no_work = |outcomes: &[S::Outcome]| outcomes.iter().all(|outcome| machine.found_nothing(outcome));
            match request.retry {
                // The state that prevails may have another outcome.
                _ if self.record.is_in_doubt() => refuse(fx, client, Unavailable::Unknown),
                Some(retry) if retry.deadline > now.mono && found_no_work(&outcomes) && self.stamper.is_none() => {
                    // Only a leader wakes waiting requests.
                    refuse(fx, client, Unavailable::NoLeader);
                }
                Some(retry) if retry.deadline > now.mono && !self.draining && found_no_work(&outcomes) => {
                    again.push(Unserved { client, retry, nothing: outcomes });
                }
                _ => fx.replies.push((client, Reply::Applied { position, outcomes })),
            }
        }
        // No client waits for the other entries here, because another leader proposed them.
        for operation in all {
            machine.follow(operation.map_err(|_| fault)?, &mut effects).map_err(|_| fault)?;
        }
        let before = self.applied_stamps;
        self.digests.on_applied(entry.index, [before.lease, machine.stamps().lease], machine.digest());
        self.follow_stamps(now);
        let is_current = !self.catch_up.is_behind() && !self.outages.is_in_doubt && self.stepped() == Millis(0);
        if is_current && before.lease < self.applied_stamps.lease {
            self.outages.on_running();
        }
        fx.signals = effects.signals;
        for key in effects.woken {
            self.waiters.signal(key);
        }
        for request in again {
            self.wait_again(request);
        }
        if !rest.is_empty() {
            self.last_write = Some(now.mono);
            let is_first = std::mem::replace(&mut self.last_write_term, entry.term) != entry.term;
            if is_first && self.status.role == Role::Leader && self.status.term == entry.term {
                let shard = self.id;
                let term = entry.term;
                let last = self.last_write_of_lost_leader;
                fx.transitions.push(Transition::FirstWrite { shard, term, last });
            }
        }
        Ok(())
    }

    fn apply_members(&mut self, entry: &Entry, requests: Vec<Pending<C>>, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let (changes, note) = decode_changes(&entry.data).map_err(|_| fault)?;
        let (records, admission) = decode_note(note).map_err(|_| fault)?;
        // The token may have been revoked or used since the proposal. Then the node is not admitted.
        if admission.is_none_or(|admission| self.members.tokens.admit(&admission)) {
            let replicas: Vec<u64> = match admission {
                Some(Joining { replica: true, .. }) => records.iter().map(|record| record.id).collect(),
                _ => Vec::new(),
            };
            self.group.apply_members(&entry.data).map_err(|_| fault)?;
            self.members.apply(&changes, records, self.group.configuration());
            self.members.keep_from_voting(replicas);
        }
        if self.member_change.is_some_and(|index| index <= entry.index) {
            self.member_change = None;
        }
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        self.reply_to_all(requests, fx);
        Ok(())
    }

    fn apply_token(&mut self, entry: &Entry, requests: Vec<Pending<C>>, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        self.members.tokens.apply(TokenStep::decode(&entry.data[1..]).map_err(|_| fault)?);
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        self.reply_to_all(requests, fx);
        Ok(())
    }

    fn apply_restore(&mut self, entry: &Entry, requests: Vec<Pending<C>>, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let step = RestoreStep::decode(&entry.data[1..]).map_err(|_| fault)?;
        if self.restore_commit.is_some_and(|index| index <= entry.index) {
            self.restore_commit = None;
        }
        let mut members = self.members.clone();
        let swaps = members.restores.apply(step, entry.index, self.id == ShardId(0));
        if let (true, RestoreStep::Commit(id)) = (swaps, step) {
            // This entry counts as applied only once the restored state is installed.
            self.restoring = Some(Restoring { index: entry.index, term: entry.term, requests });
            fx.swaps.push(Swap { shard: self.id, id, index: entry.index, term: entry.term, members });
            return Ok(());
        }
        (self.applied, self.applied_term, self.members) = (entry.index, entry.term, members);
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        self.reply_to_all(requests, fx);
        Ok(())
    }

    fn apply_election(&mut self, entry: &Entry, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let mut reader = Reader::new(&entry.data[1..]);
        let election = Election::decode(&mut reader).map_err(|_| fault)?;
        reader.finish().map_err(|_| fault)?;
        self.members.elections.apply(election);
        fx.transitions.push(Transition::Elections { shard: self.id, elections: self.members.elections.clone() });
        Ok(())
    }

    /// Returns the requests whose entry this is. Requests of entries that were replaced in the log fail.
    fn requests_of(&mut self, entry: &Entry, fx: &mut Effects<S, C>) -> Vec<Pending<C>> {
        while let Some(first) = self.proposals.front().filter(|first| first.index <= entry.index) {
            let found = (first.index, first.term) == (entry.index, entry.term);
            let taken = self.proposals.pop_front().expect("it was looked at");
            self.unapplied_bytes -= taken.bytes;
            if found {
                return taken.requests;
            }
            self.fail(taken.requests, Unavailable::Unknown, fx);
        }
        Vec::new()
    }

    /// Replies to the clients of an entry without operations.
    pub(super) fn reply_to_all(&self, requests: Vec<Pending<C>>, fx: &mut Effects<S, C>) {
        let position = self.position();
        for client in requests.into_iter().filter_map(|request| request.client) {
            fx.replies.push((client, Reply::Applied { position, outcomes: Vec::new() }));
        }
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Applies one committed entry during a pause. Returns false if there is none that can be applied.
    pub(crate) fn apply_next(&mut self, now: Now, fx: &mut Effects<S, C>) -> Result<bool, Fault> {
        if self.restoring.is_some() {
            return Ok(false);
        }
        let Some(entry) = self.next_committed() else { return Ok(false) };
        self.apply(now, &entry, fx)?;
        if self.applied == entry.index {
            self.group.on_applied(self.applied);
        }
        Ok(true)
    }
}
