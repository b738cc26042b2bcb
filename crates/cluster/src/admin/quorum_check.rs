//! Calculates whether every group keeps its quorum after a change. Pure: it takes the voters, the live members and the
//! change, and returns numbers.

use std::fmt;

use base::ShardId;

/// A change to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The member stops voting.
    Unvote(u64),
    /// The member remains a voter and is down for a while.
    Stop(u64),
    /// The member becomes a voter.
    Vote(u64),
    /// A member replaces a voter and is up.
    Succeed {
        /// The voter that is replaced.
        of: u64,
        /// The new voter.
        by: u64,
    },
}

/// The quorum numbers of a group after a change; of several groups, those of the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Numbers {
    /// The group.
    pub group: u16,
    /// Number of voters.
    pub voters: usize,
    /// Number of voters that were in contact recently.
    pub alive: usize,
    /// Number of voters that form a quorum; 1 if there are no voters.
    pub needed: usize,
}

impl Numbers {
    /// Whether the group has a quorum.
    pub fn decides(&self) -> bool {
        self.alive >= self.needed
    }

    /// How many more voters may fail.
    pub fn tolerance(&self) -> usize {
        self.alive.saturating_sub(self.needed)
    }
}

impl fmt::Display for Numbers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Numbers { group, voters, alive, needed } = self;
        match (voters, self.decides()) {
            (0, _) => write!(f, "shard {group} would have no voter left"),
            (_, true) => {
                let tolerance = self.tolerance();
                write!(
                    f,
                    "{alive} of {voters} voters available, {needed} needed for a quorum, failure tolerance {tolerance}"
                )
            }
            (_, false) => {
                write!(f, "shard {group} would lose its quorum: {alive} of {voters} voters available, {needed} needed")
            }
        }
    }
}

/// The quorum numbers of the worst of these groups after the step. `groups`: at least one, each with its voters.
pub(crate) fn after(groups: &[(ShardId, Vec<u64>)], step: Step, is_alive: impl Fn(u64) -> bool) -> Numbers {
    let numbers = |(group, voters): &(ShardId, Vec<u64>)| {
        let stays = |id: &&u64| match step {
            Step::Unvote(gone) | Step::Succeed { of: gone, .. } => gone != **id,
            Step::Stop(_) | Step::Vote(_) => true,
        };
        let alive = |id: &&u64| match step {
            Step::Stop(away) if away == **id => false,
            Step::Succeed { by, .. } if by == **id => true,
            _ => is_alive(**id),
        };
        let comes = match &step {
            Step::Vote(id) | Step::Succeed { by: id, .. } if !voters.contains(id) => Some(id),
            _ => None,
        };
        let voters: Vec<&u64> = voters.iter().filter(stays).chain(comes).collect();
        let there = voters.iter().filter(|id| alive(id)).count();
        Numbers { group: group.0, voters: voters.len(), alive: there, needed: voters.len() / 2 + 1 }
    };
    let margin = |numbers: &Numbers| numbers.alive as i64 - numbers.needed as i64;
    groups.iter().map(numbers).min_by_key(margin).expect("a node has a group")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(voters: &[u64], alive: &[u64], step: Step, expected: (usize, usize, usize)) {
        let numbers = after(&[(ShardId(0), voters.to_vec())], step, |id| alive.contains(&id));
        assert_eq!((numbers.voters, numbers.alive, numbers.needed), expected, "{voters:?} {alive:?} {step:?}");
    }

    /// Goal: a removed member reduces the number of voters; a member that is down counts as a voter and not as
    /// available.
    #[test]
    fn a_removed_voter_and_one_that_is_down_count_differently() {
        check(&[1, 2, 3], &[1, 2, 3], Step::Unvote(3), (2, 2, 2));
        check(&[1, 2, 3], &[1, 2], Step::Unvote(3), (2, 2, 2));
        check(&[1, 2, 3], &[1, 2], Step::Succeed { of: 3, by: 4 }, (3, 3, 2));
        check(&[1, 2, 3], &[1], Step::Succeed { of: 1, by: 4 }, (3, 1, 2));
        check(&[1, 2, 3], &[1, 2], Step::Unvote(2), (2, 1, 2));
        check(&[1, 2], &[1, 2], Step::Unvote(2), (1, 1, 1));
        check(&[1, 2], &[1], Step::Unvote(1), (1, 0, 1));
        check(&[1], &[1], Step::Unvote(1), (0, 0, 1));
        check(&[1, 2, 3, 4, 5], &[1, 2, 3], Step::Unvote(4), (4, 3, 3));
        check(&[1, 2, 3], &[1, 2, 3], Step::Unvote(9), (3, 3, 2));
        check(&[1, 2, 3], &[1, 2, 3], Step::Stop(3), (3, 2, 2));
        check(&[1], &[1], Step::Vote(2), (2, 1, 2));
        check(&[1], &[1, 2], Step::Vote(2), (2, 2, 2));
        check(&[1, 2], &[1, 2], Step::Vote(2), (2, 2, 2));
        check(&[1, 2, 3], &[1, 2], Step::Stop(2), (3, 1, 2));
        check(&[1, 2, 3], &[1, 2], Step::Stop(3), (3, 2, 2));
    }

    /// Goal: the worst group determines the result, and the text contains its numbers.
    #[test]
    fn the_worst_group_determines_the_result() {
        let groups = [(ShardId(0), vec![1, 2, 3, 4, 5]), (ShardId(1), vec![1, 3])];
        let numbers = after(&groups, Step::Unvote(3), |id| id != 1);
        assert_eq!(numbers, Numbers { group: 1, voters: 1, alive: 0, needed: 1 });
        assert!(!numbers.decides());
        assert_eq!(numbers.to_string(), "shard 1 would lose its quorum: 0 of 1 voters available, 1 needed");
        let fine = after(&groups[..1], Step::Unvote(2), |_| true);
        assert_eq!(fine.to_string(), "4 of 4 voters available, 3 needed for a quorum, failure tolerance 1");
        let last = after(&[(ShardId(0), vec![1])], Step::Unvote(1), |_| true);
        assert_eq!(last.to_string(), "shard 0 would have no voter left");
    }
}
