//! Proposes the entries that the state machine does not see: members, elections, join tokens and restores.

use base::machine::StateMachine;
use consensus::MemberChange;

use crate::batch::{Pending, Refusals};
use crate::elections::Election;
use crate::event::{Client, Effects, Unavailable};
use crate::restores::{RestoreStep, Restores};
use crate::shard::Shard;
use crate::shard::requests::{Proposal, refuse, unavailable};
use crate::tokens::TokenStep;

impl<S: StateMachine, C: Client> Shard<S, C> {
    /// Proposes a change of members, with a note in the format of [`decode_note`]. Only one change can be in progress:
    /// a member that has not applied the last change could still campaign with the earlier members.
    pub(crate) fn change(&mut self, changes: &[MemberChange], note: &[u8], client: Option<C>, fx: &mut Effects<S, C>) {
        let why = if !self.takes_writes() {
            Unavailable::NoLeader
        } else if self.is_held_by_restore || self.member_change.is_some() || self.members.configuration.is_changing() {
            Unavailable::Overloaded
        } else {
            match self.group.propose_members(self.status.term, changes, note) {
                Ok(()) => return self.await_change(client),
                Err(refused) => unavailable(refused),
            }
        };
        if let Some(client) = client {
            refuse(fx, client, why);
        }
    }

    fn await_change(&mut self, client: Option<C>) {
        self.member_change = Some(self.group.status().last);
        self.await_last(client);
    }

    /// Proposes the second step of a change of members as soon as the first one is applied.
    pub(super) fn leave_change(&mut self) {
        let entered = self.members.configuration.is_changing() && self.member_change.is_none();
        if entered && self.takes_writes() && self.group.propose_leaving(self.status.term).is_ok() {
            self.await_change(None);
        }
    }

    pub(crate) fn elected(&mut self, election: &Election) {
        // If this node no longer leads, the next leader records its own election.
        let _ = self.group.propose(election.term, election.entry());
    }

    /// Proposes the creation or revocation of a join token.
    pub(crate) fn token(&mut self, step: &TokenStep, client: C, fx: &mut Effects<S, C>) {
        let why = if !self.takes_writes() {
            Unavailable::NoLeader
        } else {
            match self.group.propose(self.status.term, step.entry()) {
                Ok(()) => return self.await_last(Some(client)),
                Err(refused) => unavailable(refused),
            }
        };
        refuse(fx, client, why);
    }

    /// Proposes a step of a restore.
    pub(crate) fn restore(&mut self, step: RestoreStep, client: Option<C>, fx: &mut Effects<S, C>) {
        let why = if !self.takes_writes() {
            Unavailable::NoLeader
        } else if self.restore_commit.is_some() || self.restoring.is_some() || self.member_change.is_some() {
            Unavailable::Overloaded
        } else {
            match self.group.propose(self.status.term, step.entry()) {
                Ok(()) => {
                    if let RestoreStep::Commit(_) = step {
                        self.restore_commit = Some(self.group.status().last);
                    }
                    return self.await_last(client);
                }
                Err(refused) => unavailable(refused),
            }
        };
        if let Some(client) = client {
            refuse(fx, client, why);
        }
    }

    /// Applies the restores that group 0 has recorded. While one is in progress, the shard refuses operations. If this
    /// node leads and its group has not committed a restore that group 0 has, it proposes the commit.
    pub(crate) fn follow_restores(&mut self, first: &Restores, fx: &mut Effects<S, C>) {
        let held = !first.lets_write(&self.members.restores);
        if held && !self.is_held_by_restore {
            let unproposed: Vec<_> = self.batch.drain().collect();
            self.fail(unproposed, Unavailable::Restoring, fx);
            for waiter in self.waiters.drain() {
                refuse(fx, waiter.client, Unavailable::Restoring);
            }
        }
        self.is_held_by_restore = held;
        if let (false, Some(id)) = (first.pending, first.done)
            && held
        {
            self.restore(RestoreStep::Commit(id), None, fx);
        }
    }

    /// Returns whether a new proposal could be applied to another state than the one whose clocks stamp it.
    pub(super) fn is_committing_restore(&self) -> bool {
        self.restore_commit.is_some() || self.restoring.is_some()
    }

    /// Registers a client that waits for the last proposed entry.
    fn await_last(&mut self, client: Option<C>) {
        let (index, term) = (self.group.status().last, self.status.term);
        let requests = vec![Pending { client, count: 0, retry: None, refused: Refusals::default() }];
        self.proposals.push_back(Proposal { index, term, bytes: 0, requests });
    }
}
