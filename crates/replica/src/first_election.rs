//! The first election of a new cluster, which the founder that has proposed the cluster should win.
//!
//! The founders create their files at different speeds. So the proposer campaigns at once, and repeats this at each
//! tick during one election timeout. The others delay their campaigns by a few timeouts, as every node does that
//! avoids leading. They still elect one of themselves if the proposer has failed.

use base::machine::StateMachine;
use base::{Millis, Mono};
use consensus::Role;

use crate::event::{Client, Now};
use crate::forming::Proposal;
use crate::leadership::RECORDS;
use crate::reopen::FOUNDED;
use crate::replica::Replica;

/// A node's part in the first election.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FirstElection {
    /// It has proposed the cluster, and campaigns without a timeout until this time.
    Campaigns(Mono),
    /// It is one of the other founders.
    Defers,
    /// It has no special part, or no longer.
    Over,
}

impl FirstElection {
    /// Returns the part of the node `me`. `founded` is the cluster that it has just founded, if any.
    pub(crate) fn new(now: Now, me: u64, founded: Option<&Proposal>, election_timeout: Millis) -> FirstElection {
        let Some(Proposal { founders, first, .. }) = founded else { return FirstElection::Over };
        match founders.iter().any(|founder| founder.id == me && founder.name == *first) {
            true => FirstElection::Campaigns(now.mono + election_timeout),
            false => FirstElection::Defers,
        }
    }

    /// Returns whether the node delays its campaigns in favour of the proposer.
    pub(crate) fn defers(&self) -> bool {
        matches!(self, FirstElection::Defers)
    }

    /// Campaigns if this node is the proposer and a majority of the voters can be reached, and notices the end of the
    /// election. `is_up` returns whether the member with this id, other than this node, can be reached.
    pub(crate) fn tick<S: StateMachine, C: Client>(
        &mut self,
        now: Now,
        me: u64,
        replica: &mut Replica<S, C>,
        is_up: impl Fn(u64) -> bool,
    ) {
        match *self {
            FirstElection::Campaigns(until) => {
                let status = replica.status();
                if now.mono >= until || status.iter().all(|shard| shard.consensus.leader != 0) {
                    *self = FirstElection::Over;
                    return;
                }
                let voters = &replica.members(RECORDS).configuration.voters;
                let reachable = voters.iter().filter(|id| **id == me || is_up(**id)).count();
                let asks = status.iter().all(|shard| shard.consensus.role == Role::Candidate);
                if !asks && 2 * reachable > voters.len() {
                    replica.campaign();
                }
            }
            FirstElection::Defers => {
                let status = replica.status();
                // The log also shows a leader that was elected and lost between two ticks.
                let is_decided = status.iter().all(|shard| shard.consensus.last > FOUNDED);
                let has_campaigned = status.iter().any(|shard| shard.consensus.role != Role::Follower);
                if is_decided || has_campaigned {
                    *self = FirstElection::Over;
                }
            }
            FirstElection::Over => {}
        }
    }
}
