//! Forms entries from the queued operations, and proposes them.

use base::codec::Write as _;
use base::limits::{
    BATCH_HELD_BY_FETCH_MAX, BATCH_HELD_MAX, ENTRIES_PER_TURN, SHARED_FOR, SHARED_OPERATIONS, UNAPPLIED_BYTES_MAX,
};
use base::machine::{EntryInfo, StateMachine};
use base::{Millis, Mono};
use consensus::Refused;

use crate::batch::{Operations, Pending, Refusals, put_header};
use crate::deadlines::{Clocks, next_proposal};
use crate::event::{Client, Effects, Now, Transition};
use crate::outages::correction;
use crate::pacing;
use crate::shard::Shard;
use crate::shard::requests::{Proposal, unavailable};

impl<S: StateMachine, C: Client> Shard<S, C> {
    /// Proposes the waiting operations, or an empty entry if a deadline is due.
    pub(super) fn propose(&mut self, now: Now, seeds: &mut impl FnMut() -> [u8; 16], fx: &mut Effects<S, C>) {
        if !self.may_stamp() {
            return;
        }
        let due = self.batch.is_empty() && self.next_proposal(now).is_some_and(|moment| moment <= now.mono);
        let next_batch = self.next_batch().is_some_and(|moment| moment <= now.mono);
        let agreed = self.agreed(now);
        let Some(stamps) = self.stamper.as_mut().map(|stamper| stamper.stamp(agreed)) else { return };
        let term = self.status.term;
        let mut header = EntryInfo { term, index: self.group.status().last, stamps, seed: [0; 16] };
        let mut entries = 0;
        if self.batch.is_shared() {
            self.shared_until = now.mono + SHARED_FOR;
        }
        let mut entries_max = if self.pacing.awaited().is_some() { 1 } else { ENTRIES_PER_TURN };
        let mut operations_max = self.config.entry_operations_max;
        if now.mono < self.shared_until {
            entries_max = 1;
            let begun_millis = 1 + (now.mono - self.last_batch).0.min(1_000) as usize;
            operations_max = operations_max.min(SHARED_OPERATIONS * begun_millis * self.batch.originators());
        }
        while (due && entries == 0)
            || (next_batch
                && !self.batch.is_empty()
                && entries < entries_max
                && self.unapplied_bytes < UNAPPLIED_BYTES_MAX)
        {
            entries += 1;
            header.index = header.index.next();
            header.seed = seeds();
            let formed = self.batch.form(&header, operations_max, self.config.entry_bytes_max, S::ends_entry);
            let bytes = formed.data.len() as u64;
            match self.group.propose(term, formed.data) {
                Ok(()) => {
                    self.proposed_stamps = header.stamps;
                    self.last_batch = now.mono;
                    self.unapplied_bytes += bytes;
                    self.pacing.proposed += bytes;
                    let operations = formed.requests.iter().map(|request| request.count).sum();
                    fx.proposed.push((self.id, header.index, operations));
                    self.proposals.push_back(Proposal { index: header.index, term, bytes, requests: formed.requests });
                }
                Err(refused) => return self.fail(formed.requests, unavailable(refused), fx),
            }
        }
    }

    /// Returns when the waiting operations may be proposed, if there are any: as soon as no earlier proposal is in
    /// progress, but at the latest [`BATCH_HELD_MAX`] after the last one. Operations that arrive until then make the
    /// entry larger. Each small entry would cost every member a sync and a message.
    ///
    /// Returns `None` while [`UNAPPLIED_BYTES_MAX`] is reached, until the next applied entry, and while the shard is
    /// stalled.
    pub(super) fn next_batch(&self) -> Option<Mono> {
        let held_max = if self.paging.holds_entry() { BATCH_HELD_BY_FETCH_MAX } else { BATCH_HELD_MAX };
        let held_until = match self.pacing.awaited() {
            Some(_) => self.last_batch + pacing::PAUSE_MAX,
            None if self.proposals.is_empty() => Mono(0),
            None => self.last_batch + held_max,
        };
        let has_capacity = self.unapplied_bytes < UNAPPLIED_BYTES_MAX && !self.is_stalled;
        (!self.batch.is_empty() && self.may_stamp() && has_capacity).then_some(held_until)
    }

    pub(super) fn next_proposal(&mut self, now: Now) -> Option<Mono> {
        // A tick notices the end of a transfer.
        if !self.may_stamp() || self.group.is_transferring() || self.is_blocked() || self.record.is_disputed() {
            return None;
        }
        let agreed = self.agreed(now);
        let present = self.stamper.as_mut()?.stamp(agreed);
        let clocks = Clocks { proposed: self.proposed_stamps, applied: self.applied_stamps, present };
        // Consensus refuses the proposals of a leader that has applied its own removal. Its successor handles what is
        // due.
        let is_member = || self.members.configuration.members().contains(&self.status.leader);
        next_proposal(self.machine.as_ref()?.next_due(), &clocks, now.mono)
            .filter(|moment| *moment > now.mono || is_member())
    }

    /// Proposes the machine's operations for a new term and for a step of the clock, before all others. Their entry
    /// repeats the last stamps, because an entry first applies what is due, and they change what that is.
    pub(super) fn propose_opening(
        &mut self,
        now: Now,
        seeds: &mut impl FnMut() -> [u8; 16],
        fx: &mut Effects<S, C>,
    ) -> Result<(), Refused> {
        let (stepped, doubt) = (self.stepped(), self.agreement.doubt());
        let ends_doubt = self.time_doubt > Millis(0) && self.agreement.is_settled();
        if !self.may_stamp() || (!self.must_open && stepped == Millis(0) && !ends_doubt) {
            return Ok(());
        }
        let doubted = if self.must_open { self.loaded().time_doubt() } else { self.time_doubt };
        let (machine, is_alone) = (self.loaded(), self.members.configuration.members().len() == 1);
        let upgrading = if self.must_open { machine.upgrading(is_alone) } else { Vec::new() };
        let [mut opening, mut doubting, mut postponing, mut counting] = Default::default();
        let opens = self.must_open && machine.opening(&mut opening);
        let doubts = doubt != doubted && machine.doubting_time(doubt, &mut doubting);
        let (step, corrected) = (self.agreed(now).wall - self.proposed_stamps.schedule, correction(stepped, doubted));
        let outage = self.outages.outage(Millis(stepped.0 - corrected.0));
        // At an election, the clocks of a majority confirm the step if they agree.
        let is_confirmed = self.must_open && !is_alone && self.agreement.is_settled() && corrected == Millis(0);
        let postpones = self.outages.postpones_deletion(stepped, is_confirmed)
            && machine.before_unconfirmed_step(step, &mut postponing);
        let counts = outage > Millis(0) && machine.after_outage(outage, &mut counting);
        let others = [(opens, opening), (doubts, doubting), (postpones, postponing), (counts, counting)];
        let mut operations = upgrading;
        operations.extend(others.into_iter().filter_map(|(is_due, operation)| is_due.then_some(operation)));
        let proposes = !operations.is_empty();
        if proposes {
            let (term, index) = (self.status.term, self.group.status().last.next());
            let mut entry = Vec::new();
            put_header(&EntryInfo { term, index, stamps: self.proposed_stamps, seed: seeds() }, &mut entry);
            operations.iter().for_each(|operation| entry.put_bytes(operation));
            self.group.propose(term, entry)?;
            fx.transitions.extend(postpones.then_some(Transition::Stepped { shard: self.id, by: stepped }));
        }
        if proposes || !self.must_open {
            // An entry without operations follows. It has the new time, and applies what is due.
            self.propose_soon(
                Operations::default(),
                Pending { client: None, count: 0, retry: None, refused: Refusals::default() },
            );
        }
        (self.must_open, self.time_doubt) = (false, doubt);
        self.stamper.iter_mut().for_each(|stamper| stamper.stepped = Millis(0));
        self.outages.on_running();
        Ok(())
    }
}
