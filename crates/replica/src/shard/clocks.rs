//! The time of a shard: the wall time on which its voters agree, and the stamps of its entries.

use base::Millis;
use base::machine::{EntryInfo, StateMachine};

use crate::batch::put_header;
use crate::event::{Client, Now};
use crate::shard::Shard;
use crate::stamp::Stamped;
use crate::time::{Agreement, WallClocks};

/// Longest time without an entry while a timer runs. A process counts lease time only from its start, so a timer can
/// lose this much if a crash elects a process that is younger than the last entry.
pub(super) const UNRECORDED_MAX: Millis = Millis(5_000);

/// The same before a stop or a transfer of the leadership. A busy shard needs no additional entry then.
pub(super) const UNRECORDED_AT_END_MAX: Millis = Millis(100);

impl<S: StateMachine, C: Client> Shard<S, C> {
    /// Follows the clocks of the voters.
    pub(crate) fn agree(&mut self, now: Now, clocks: &WallClocks) {
        let was_settled = self.agreement.is_settled();
        let logged = self.applied_stamps.schedule + (now.mono - self.stamped(now).at);
        self.agreement.update(now, self.config.id, &self.members.configuration.voters, clocks, logged);
        let agreed = self.agreed(now);
        self.outages.weigh(now, self.agreement);
        if let Some(stamper) = self.stamper.as_mut().filter(|_| self.agreement.is_settled()) {
            // Otherwise the term began with the time of a majority that included a slow clock.
            stamper.step_forward(agreed, |lag| if was_settled { self.outages.step(lag) } else { lag });
        }
    }

    pub(crate) fn agreement(&self) -> Agreement {
        self.agreement
    }

    /// Returns `now` with the wall time on which the voters agree. A leader stamps nothing before it knows that time.
    pub(super) fn agreed(&self, now: Now) -> Now {
        Now { wall: self.agreement.time(now).unwrap_or_default(), ..now }
    }

    /// Returns how far the schedule clock is ahead of the agreed time in milliseconds, if this node leads.
    pub(crate) fn schedule_ahead(&mut self, now: Now) -> Option<i64> {
        let agreed = self.agreed(now);
        let schedule = self.stamper.as_mut()?.stamp(agreed).schedule.max(self.applied_stamps.schedule);
        Some(schedule.0 as i64 - agreed.wall.0 as i64)
    }

    pub(super) fn may_stamp(&self) -> bool {
        self.stamper.is_some() && !self.is_committing_restore() && !self.outages.is_in_doubt
    }

    /// Returns the steps of this leader's schedule clock that no entry has yet.
    pub(super) fn stepped(&self) -> Millis {
        self.stamper.map_or(Millis(0), |stamper| stamper.stepped)
    }

    /// Proposes an entry without operations, if a timer runs and the last entry is older than `age_max`.
    pub(super) fn record_time(&mut self, now: Now, age_max: Millis) {
        let is_old = now.mono - self.last_batch.max(self.timers_checked) > age_max;
        // The opening entry must precede new stamps, and another one follows it.
        let is_open = self.takes_writes() && !self.record.is_disputed() && self.may_stamp() && !self.must_open;
        if !is_old || !is_open || self.stepped() > Millis(0) {
            return;
        }
        self.timers_checked = now.mono;
        let (agreed, has_timers) = (self.agreed(now), self.machine.as_ref().is_some_and(S::has_timers));
        let Some(stamper) = self.stamper.as_mut().filter(|_| has_timers) else { return };
        let (term, index, stamps) = (self.status.term, self.group.status().last.next(), stamper.stamp(agreed));
        let mut entry = Vec::new();
        // Only operations use the seed.
        put_header(&EntryInfo { term, index, stamps, seed: [0; 16] }, &mut entry);
        if self.group.propose(term, entry).is_ok() {
            self.proposed_stamps = stamps;
        }
    }

    /// Transfers the leadership to the voter `to`, whose process may be younger than the last entry.
    pub(crate) fn transfer_to(&mut self, now: Now, to: u64) {
        self.record_time(now, UNRECORDED_AT_END_MAX);
        self.group.transfer_to(to);
    }

    /// Adopts the clocks of the state, after an entry or a snapshot has advanced it.
    pub(super) fn follow_stamps(&mut self, now: Now) {
        let next = self.loaded().stamps();
        self.stamped = Some(self.stamped(now).then(self.applied_stamps, next, self.applied_term, self.agreed(now)));
        self.applied_stamps = next;
    }

    pub(super) fn stamped(&self, now: Now) -> Stamped {
        self.stamped.unwrap_or(Stamped::found(now.mono))
    }
}
