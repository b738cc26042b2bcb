//! Whether a shard keeps up with its log.

use base::Mono;
use base::machine::StateMachine;
use consensus::codec::MEMBERS;

use crate::event::Client;
use crate::shard::Shard;

impl<S: StateMachine, C: Client> Shard<S, C> {
    pub(crate) fn is_behind(&self) -> bool {
        self.catch_up.is_behind() || self.installing.is_some() || self.is_blocked() || self.record.is_disputed()
    }

    /// Returns whether this replica cannot serve: its next entry needs unreadable rows, or its state is wrong.
    pub(crate) fn is_blocked(&self) -> bool {
        self.paging.is_blocked() || self.record.outvoted_at.is_some()
    }

    pub(crate) fn is_save_overdue(&self) -> bool {
        self.machine.as_ref().is_some_and(S::is_save_overdue)
    }

    /// Returns whether the committed entries that wait for an overdue save exceed their limit. A follower
    /// acknowledges entries before it applies them, so nothing else slows a leader that saves faster.
    pub(crate) fn is_behind_with_saves(&self) -> bool {
        self.is_save_overdue() && self.has_too_many_committed()
    }

    /// Like [`Shard::is_behind_with_saves`], for a fetch. Damage can last, and a congested member does not vote. So
    /// this is false while there is no leader.
    pub(crate) fn is_behind_with_fetches(&self) -> bool {
        self.paging.holds_entry() && self.status.leader != 0 && self.has_too_many_committed()
    }

    /// Returns whether this follower is behind, and entries arrive faster than it applies and saves them. They stay in
    /// its memory until then, and the leader's spill can be far larger.
    pub(crate) fn is_outrun_by_spill(&self) -> bool {
        // Congestion would drop votes, and the request for a snapshot that a restore may need.
        let follows = self.status.leader != 0 && !self.leads() && self.restoring.is_none();
        let expects_spill = self.config.spill_bytes_max > 0 && self.catch_up.is_behind();
        expects_spill && follows && (self.is_stalled || self.has_too_many_committed())
    }

    fn has_too_many_committed(&self) -> bool {
        let bytes_max = (self.config.trailing_bytes / 8).max(self.config.message_bytes_max);
        self.committed.iter().map(|entry| entry.data.len() as u64).sum::<u64>() > bytes_max
    }

    /// Returns whether the members have changed in an entry that this replica cannot reach, because it is blocked.
    pub(crate) fn has_outdated_members(&self) -> bool {
        self.is_blocked() && self.committed.iter().any(|entry| entry.data.first() == Some(&MEMBERS))
    }

    pub(crate) fn followers_behind(&mut self, now: Mono) -> Vec<u64> {
        let mut others = self.group.progress();
        others.retain(|member| member.id != self.config.id);
        self.followers.behind(now, self.status.commit, &others)
    }

    /// Follows the new members. `will_vote` is false for one that stays a learner.
    pub(crate) fn pace(&mut self, now: Mono, will_vote: impl Fn(u64) -> bool) {
        let mut members = self.group.progress();
        members.retain(|member| will_vote(member.id));
        self.pacing.tick(now, self.group.status().last, &members);
    }
}
