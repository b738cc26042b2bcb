//! A shard's part in [disputes](crate::disputes).

use base::Index;
use base::machine::StateMachine;

use crate::disputes::{Hearing, Record, Testimony, Untrustworthy};
use crate::event::Client;
use crate::shard::Shard;

impl<S: StateMachine, C: Client> Shard<S, C> {
    pub(crate) fn testimony(&self) -> Testimony {
        let digests = self.digests.with_last(self.applied, self.machine.as_ref().and_then(S::digest));
        Testimony { digests, record: self.record.clone(), is_damaged: self.is_damaged }
    }

    /// Compares the state with that of the other members. Returns whether any of them differs.
    pub(crate) fn compare<'a>(&mut self, of: impl Fn(u64) -> Option<&'a Testimony>) -> bool {
        let group = &self.members.configuration;
        let others = group.members().into_iter().filter_map(|id| Some((id, of(id)?))).collect();
        let hearing = Hearing { me: self.config.id, own: &self.testimony(), others, group };
        let has_difference = hearing.has_difference();
        self.record = hearing.decide();
        has_difference
    }

    pub(crate) fn record(&self) -> &Record {
        &self.record
    }

    /// Returns whether a snapshot from the member that has reported `sender` would end a dispute without a decision.
    pub(crate) fn refuses_snapshot(&self, sender: &Testimony) -> bool {
        self.record.is_disputed() && !self.is_damaged && sender.record.is_in_doubt()
    }

    /// Takes the vote from the state, because a snapshot from the member `source` is about to replace it.
    pub(crate) fn expect_copy(&mut self, source: u64, index: Index) {
        self.record = self.record.before_copy(source, index);
    }

    /// Ends the disputes of a state that was replaced by a snapshot from the member `copy_of`, or by a backup.
    pub(crate) fn forget_disputes(&mut self, copy_of: Option<u64>) {
        (self.record, self.is_damaged) = (Record { copy_of, copied_at: self.applied, ..Record::default() }, false);
    }

    /// Checks that the other members could be rebuilt from this state. `leader` is the last report of another leader.
    pub(crate) fn check_trust(&self, leader: Option<&Testimony>) -> Result<(), Untrustworthy> {
        // The leader may be unable to commit, because it withholds the snapshots that a majority needs.
        let reached = leader.and_then(|leader| leader.digests.last_key_value());
        let is_current = self.leads() || reached.is_some_and(|(index, _)| *index <= self.applied);
        if self.is_damaged {
            Err(Untrustworthy::Damaged)
        } else if !self.members.configuration.voters.contains(&self.config.id) {
            Err(Untrustworthy::Learner)
        } else if !is_current || self.installing.is_some() {
            Err(Untrustworthy::Behind)
        } else {
            Ok(())
        }
    }

    /// Decides the dispute for this state.
    pub(crate) fn trust(&mut self) {
        self.record.overruled.append(&mut self.record.opponents);
    }
}
