//! Decides which state of a shard counts when the members' [digests](crate::digests) differ.
//!
//! A member that differs from a voter has a *dispute* with it. Both then serve nothing of the shard and send no
//! snapshot. Each keeps the dispute in its [`Record`], so neither an absence nor a restart ends it. Only this does:
//!
//! | event | result |
//! |---|---|
//! | a majority of the voters has one state | the members with another one are outvoted |
//! | one party finds damage in this shard | the other one serves, and rebuilds it |
//! | an operator trusts one party | its opponents are outvoted |
//! | the parties agree again, or the opponent is no longer a voter | there is nothing to decide |
//!
//! A snapshot copies a wrong state like a right one. So a copy has no vote until other voters have confirmed it.

mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use base::Index;
use consensus::Configuration;

pub use self::record::Record;
use crate::digests::Digests;

/// What a member reports about its state of one shard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Testimony {
    /// Its latest digests.
    pub digests: Digests,
    /// Its part in disputes.
    pub record: Record,
    /// It has found damage in the checkpoint of this shard.
    pub is_damaged: bool,
}

/// Why an operator cannot trust a member's state of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Untrustworthy {
    /// Its checkpoint is damaged, so it could not rebuild the others.
    Damaged,
    /// It has no leader, or lacks entries that only an outvoted member could send.
    Behind,
    /// It could not lead.
    Learner,
}

/// The testimonies about one shard that a member has.
pub(crate) struct Hearing<'a> {
    pub(crate) me: u64,
    pub(crate) own: &'a Testimony,
    /// Those of the other members that are present.
    pub(crate) others: BTreeMap<u64, &'a Testimony>,
    pub(crate) group: &'a Configuration,
}

impl Hearing<'_> {
    /// Returns the next record of this member.
    pub(crate) fn decide(&self) -> Record {
        let mut record = self.own.record.clone();
        if record.outvoted_at.is_some() {
            return record;
        }
        record.copy_of.take_if(|source| self.confirms_copy(*source));
        for (opponent, at) in self.differences() {
            record.opponents.entry(opponent).or_insert(at);
        }
        record.overruled.retain(|id, at| !self.is_settled(*id, *at));
        record.opponents.retain(|id, at| !self.is_settled(*id, *at) && !self.prevails(*id, *at));
        let yields = record.opponents.keys().filter(|id| self.yields_to(**id)).find_map(|id| self.differs_from(*id));
        if let Some(at) = self.outvoted_at().or(yields) {
            return Record { opponents: BTreeMap::new(), overruled: BTreeMap::new(), outvoted_at: Some(at), ..record };
        }
        record.opponents.retain(|id, _| !self.is_overruled(*id));
        record
    }

    /// Returns whether any member differs from this one, or believes so. That member needs frequent reports.
    pub(crate) fn has_difference(&self) -> bool {
        let differs =
            |(id, theirs): (&u64, &&Testimony)| self.differs_from(*id).is_some() || theirs.record.is_disputed();
        self.own.record.is_in_doubt() || self.others.iter().any(differs)
    }

    /// Returns the members whose states differ from this one, each with an entry that has shown it. A member may have
    /// no common entry with an opponent, so it also believes the voters that have seen the difference.
    fn differences(&self) -> Vec<(u64, Index)> {
        let mut differences = Vec::new();
        for (&id, theirs) in self.others.iter().filter(|(id, _)| self.is_voter(**id)) {
            differences.extend(self.differs_from(id).map(|at| (id, at)));
            for (&opponent, &at) in &theirs.record.opponents {
                if opponent == self.me {
                    differences.extend((at > self.own.record.copied_at).then_some((id, at)));
                } else if self.agrees_with(id, at) {
                    differences.push((opponent, at));
                }
            }
        }
        differences
    }

    /// Returns whether nothing is left of the difference from the member `id` at the entry `at`.
    fn is_settled(&self, id: u64, at: Index) -> bool {
        let is_outvoted = self.others.get(&id).is_some_and(|theirs| theirs.record.outvoted_at.is_some());
        !self.is_voter(id) || is_outvoted || self.agrees_with(id, at)
    }

    /// Returns whether this state counts, although the member `id` has differed from it at the entry `at`.
    fn prevails(&self, id: u64, at: Index) -> bool {
        let is_only_damaged = !self.own.is_damaged && self.others.get(&id).is_some_and(|theirs| theirs.is_damaged);
        is_only_damaged || self.own.digests.range(at..).any(|(index, digest)| self.has_majority(*index, *digest))
    }

    /// Returns an entry at which a majority has another state, and an intact member that can replace this one.
    fn outvoted_at(&self) -> Option<Index> {
        let is_outvoted = |(index, own): &(&Index, &u64)| {
            let intact = self.others.values().filter(|theirs| !theirs.is_damaged);
            let mut digests = intact.filter_map(|theirs| theirs.digests.get(index));
            digests.any(|theirs| theirs != *own && self.has_majority(**index, *theirs))
        };
        self.own.digests.iter().find(is_outvoted).map(|(index, _)| *index)
    }

    /// Returns whether an operator has trusted the member `id` against this one. If operators have trusted both at the
    /// same time, the lower id wins, so that one state remains.
    fn yields_to(&self, id: u64) -> bool {
        let overrules_me = self.others.get(&id).is_some_and(|theirs| theirs.record.overruled.contains_key(&self.me));
        overrules_me && (id < self.me || !self.own.record.overruled.contains_key(&id))
    }

    /// Returns whether an operator has trusted this state, on any member, against the member `id`.
    fn is_overruled(&self, id: u64) -> bool {
        let overrules = |(other, theirs): (&u64, &&Testimony)| {
            theirs.record.overruled.get(&id).is_some_and(|at| self.agrees_with(*other, *at))
        };
        self.own.record.overruled.contains_key(&id) || self.others.iter().any(overrules)
    }

    /// Returns whether this copy of the state of `source` has equalled all voters, or a majority in which it takes the
    /// place of its source.
    fn confirms_copy(&self, source: u64) -> bool {
        self.own.digests.iter().any(|(index, digest)| {
            let counts = |id: u64| match id == self.me {
                true => self.is_voter(source),
                false => id != source && self.votes_for(id, *index, *digest),
            };
            let mut voters = self.group.voters.iter().chain(&self.group.voters_outgoing);
            self.group.is_majority(counts) || voters.all(|id| self.digest(*id, *index) == Some(*digest))
        })
    }

    fn has_majority(&self, index: Index, digest: u64) -> bool {
        self.group.is_majority(|id| self.votes_for(id, index, digest))
    }

    fn votes_for(&self, id: u64, index: Index, digest: u64) -> bool {
        self.digest(id, index) == Some(digest) && self.testimony(id).is_some_and(|theirs| theirs.record.has_vote())
    }

    /// Returns whether the member `id` has this state at their latest common entry, which is not before `since`.
    fn agrees_with(&self, id: u64, since: Index) -> bool {
        self.common_entries(id).next().is_some_and(|(index, is_equal)| is_equal && index >= since)
    }

    /// Returns the first common entry since which the member `id` has differed.
    fn differs_from(&self, id: u64) -> Option<Index> {
        self.common_entries(id).take_while(|(_, is_equal)| !is_equal).last().map(|(index, _)| index)
    }

    /// Returns the entries of which the member `id` has a digest too, the latest first, and whether the two are equal.
    fn common_entries(&self, id: u64) -> impl Iterator<Item = (Index, bool)> {
        self.own.digests.iter().rev().filter_map(move |(index, own)| Some((*index, self.digest(id, *index)? == *own)))
    }

    fn digest(&self, id: u64, index: Index) -> Option<u64> {
        self.testimony(id)?.digests.get(&index).copied()
    }

    fn testimony(&self, id: u64) -> Option<&Testimony> {
        if id == self.me { Some(self.own) } else { self.others.get(&id).copied() }
    }

    fn is_voter(&self, id: u64) -> bool {
        self.group.voters.contains(&id) || self.group.voters_outgoing.contains(&id)
    }
}
