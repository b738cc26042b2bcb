//! Accepts a write. The leader refuses it, answers it from its state, lets it wait for work, or queues it for an entry.

use base::limits::{WAITING_MAX, WAITING_PER_ORIGINATOR};
use base::machine::{Admission, StateMachine};

use crate::batch::{Operations, Pending, Refusals, Retry};
use crate::event::{Client, Effects, Now, Unavailable, Wait};
use crate::shard::Shard;
use crate::shard::requests::{AwaitsRows, UnconfirmedReply, prepare_refusals, refuse};
use crate::waiters::{WaitTarget, Waiter};

impl<S: StateMachine, C: Client> Shard<S, C> {
    pub(crate) fn submit(
        &mut self,
        now: Now,
        mut operations: Operations,
        wait: Option<Wait>,
        client: C,
        fx: &mut Effects<S, C>,
    ) {
        if self.draining && wait.is_some() {
            return refuse(fx, client, Unavailable::Draining);
        }
        if self.machine.is_none() && self.takes_writes() {
            return refuse(fx, client, Unavailable::Restoring);
        }
        if self.is_held_by_restore {
            return refuse(fx, client, Unavailable::Restoring);
        }
        if !self.takes_writes() || self.record.is_disputed() {
            return refuse(fx, client, Unavailable::NoLeader);
        }
        if !prepare_refusals(self.loaded_mut(), &operations) {
            return self.await_rows(now, AwaitsRows::Write(operations, wait, client), fx);
        }
        let mut keys = Vec::new();
        let left_out = Refusals::take(self.loaded(), &mut operations);
        let mut refused = Vec::new();
        let mut nothing = None;
        for operation in operations.iter() {
            match self.loaded().admit(operation, &mut keys) {
                // The log decides about the others too.
                Admission::Propose => break,
                _ if self.lags() => break,
                Admission::Refuse(outcome) => refused.push(outcome),
                Admission::Nothing(outcome) => nothing = Some(outcome),
            }
        }
        // A refusal of one operation may be invalid once the others are applied. So the request is refused only if all
        // its operations are.
        if refused.len() == operations.len() {
            let refused = left_out.among::<S>(refused);
            return self.reply_when_confirmed(now, UnconfirmedReply::Nothing(self.position(), refused, client), fx);
        }
        let deadline = wait.filter(|_| left_out.is_empty()).map(|Wait { id, up_to }| (id, now.mono + up_to));
        match (nothing.filter(|_| operations.len() == 1 && left_out.is_empty()), deadline) {
            (Some(nothing), None) => {
                self.reply_when_confirmed(now, UnconfirmedReply::Nothing(self.position(), vec![nothing], client), fx)
            }
            (Some(nothing), Some((wait, deadline))) => {
                let rank = self.waiters.new_rank();
                let target = WaitTarget::Work { operations, nothing };
                self.waiters.park(rank, Waiter { wait, keys, deadline, client, target });
            }
            (None, deadline) => {
                let retry = deadline.map(|(wait, deadline)| Retry {
                    operations: Operations::default(),
                    wait,
                    deadline,
                    rank: self.waiters.new_rank(),
                    woken_by: None,
                });
                let count = operations.len();
                let originator = originator_of::<S>(&operations);
                if self.batch.len_of(originator) >= WAITING_PER_ORIGINATOR {
                    return refuse(fx, client, Unavailable::Overloaded);
                }
                if operations.iter().next().is_some_and(S::resets_time) {
                    let agreed = self.agreed(now);
                    self.stamper.iter_mut().for_each(|stamper| stamper.reset(agreed));
                }
                self.batch.push(
                    originator,
                    operations,
                    Pending { client: Some(client), count, retry, refused: left_out },
                );
            }
        }
    }

    /// Returns whether this node leads, has committed an entry of its term, is not transferring its leadership, and
    /// can apply entries.
    pub(super) fn takes_writes(&self) -> bool {
        self.stamper.is_some() && !self.group.is_transferring() && !self.is_blocked()
    }

    /// Returns whether the shard accepts more requests before the next turn.
    pub(crate) fn has_capacity(&self) -> bool {
        self.batch.len() < WAITING_MAX
    }

    /// Returns whether followers may have applied entries that this leader has not, because its own disk is slower.
    /// Its state then decides no request.
    pub(super) fn lags(&self) -> bool {
        self.status.commit > self.applied
    }

    /// Proposes a request with one of the next entries.
    pub(super) fn propose_soon(&mut self, operations: Operations, pending: Pending<C>) {
        self.batch.push(originator_of::<S>(&operations), operations, pending);
    }
}

fn originator_of<S: StateMachine>(operations: &Operations) -> u64 {
    operations.iter().next().map_or(0, S::originator)
}
