//! When a member with a damaged checkpoint may wait for a snapshot, and for how long.
//!
//! The member keeps its identity, its votes and its log until the snapshot is installed, and consensus accepts only a
//! snapshot that covers the whole log. So the member forgets nothing that it has acknowledged. While it waits for the
//! snapshot, it stores no new entries; so it waits only while the other members can commit without it.

use std::collections::{BTreeMap, BTreeSet};

use base::{Millis, Mono, ShardId};
use consensus::Configuration;

/// A member waits this long for a snapshot, plus the time for its checkpoints at [`BYTES_PER_MS_MIN`].
const ATTEMPT_MIN: Millis = Millis(60_000);
const BYTES_PER_MS_MIN: u64 = 4 << 10;

/// Time between two attempts, in which the member catches up with the log.
const ATTEMPT_PAUSE: Millis = Millis(10_000);

/// The attempts of the damaged shards.
#[derive(Default)]
pub(super) struct Rebuilds(BTreeMap<ShardId, Attempts>);

impl Rebuilds {
    /// Returns whether a shard waits for a snapshot now. `may_wait`: it is damaged, and the others can spare it.
    pub(super) fn is_on(&mut self, now: Mono, shard: ShardId, may_wait: bool, checkpoint_bytes: u64) -> bool {
        if may_wait {
            let limit = Millis(ATTEMPT_MIN.0 + checkpoint_bytes / BYTES_PER_MS_MIN);
            return self.0.entry(shard).or_default().is_on(now, limit);
        }
        self.0.entry(shard).and_modify(|attempts| attempts.since = None);
        false
    }

    /// Forgets the attempts of shards that are intact again.
    pub(super) fn retain(&mut self, damaged: &BTreeSet<ShardId>) {
        self.0.retain(|shard, _| damaged.contains(shard));
    }
}

/// The attempts to get a snapshot. The leader may be unable to send one, and this member to store it.
#[derive(Default)]
struct Attempts {
    /// Start of the current attempt.
    since: Option<Mono>,
    failed: u32,
}

impl Attempts {
    /// Returns whether an attempt runs now. The first one lasts for `limit`, each later one twice as long as the last.
    fn is_on(&mut self, now: Mono, limit: Millis) -> bool {
        let since = *self.since.get_or_insert(now);
        if now >= since && now - since >= Millis(limit.0 << self.failed.min(10)) {
            (self.since, self.failed) = (Some(now + ATTEMPT_PAUSE), self.failed + 1);
        }
        self.since <= Some(now)
    }
}

/// The other members that are present and can store entries, according to their health reports.
#[derive(Default)]
pub(super) struct Others {
    pub(super) intact: BTreeSet<u64>,
    pub(super) damaged: BTreeSet<u64>,
}

impl Others {
    /// Returns the same members, divided by another test.
    pub(super) fn by(&self, is_intact: impl Fn(&u64) -> bool) -> Others {
        let (intact, damaged) = self.intact.union(&self.damaged).copied().partition(is_intact);
        Others { intact, damaged }
    }

    /// Whether the member `me` can wait for a snapshot from `leader`.
    pub(super) fn can_spare(&self, me: u64, leader: u64, configuration: &Configuration) -> bool {
        // Damaged members with lower ids go first, so they may be waiting too.
        let stores = |id: u64| self.intact.contains(&id) || (self.damaged.contains(&id) && id > me);
        // Of two voters, neither can ever be spared. Their writes wait for the snapshot.
        let mut voters = configuration.voters.iter().chain(&configuration.voters_outgoing);
        let are_all_there = voters.all(|id| *id == me || stores(*id));
        self.intact.contains(&leader) && (configuration.is_majority(stores) || are_all_there)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a member waits for a snapshot only from an intact leader, and only while the others commit without it.
    /// Method: member 1 leads.
    #[test]
    fn a_rebuild_leaves_a_quorum() {
        let can = |me: u64, voters: u64, intact: &[u64], damaged: &[u64]| {
            let configuration = Configuration { voters: (1..=voters).collect(), ..Configuration::default() };
            let others =
                Others { intact: intact.iter().copied().collect(), damaged: damaged.iter().copied().collect() };
            others.can_spare(me, 1, &configuration)
        };
        assert!(can(2, 3, &[1, 3], &[]));
        assert!(!can(2, 3, &[1], &[]), "the third voter is down");
        assert!(!can(2, 3, &[3], &[1]), "the leader is damaged");
        assert!(can(2, 3, &[1], &[3]) && !can(3, 3, &[1], &[2]), "two damaged members take turns");
        assert!(can(2, 2, &[1], &[]), "two voters have no other way");
    }

    /// Goal: a member whose snapshot does not arrive stores entries again for a while, and then waits twice as long.
    #[test]
    fn attempts_are_limited() {
        let mut attempts = Attempts::default();
        let is_on = |second: u64| attempts.is_on(Mono(second * 1_000), ATTEMPT_MIN);
        assert_eq!([0, 59, 60, 69, 70, 189, 190].map(is_on), [true, true, false, false, true, true, false]);
    }
}
