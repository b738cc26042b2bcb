//! Continues and ends the requests that wait: for work, for rows, for a confirmation or for their entry.

use base::limits::LEADERLESS_MAX;
use base::machine::{Admission, StateMachine, WaitKey};

use crate::batch::{Operations, Pending, Refusals, Retry};
use crate::event::{Client, Effects, Freshness, Now, Unavailable};
use crate::reads::Late;
use crate::shard::Shard;
use crate::shard::clocks::UNRECORDED_AT_END_MAX;
use crate::shard::requests::{AwaitsRows, ReadRequest, UnconfirmedReply, Unserved, refuse};
use crate::waiters::{WaitTarget, Waiter};

impl<S: StateMachine, C: Client> Shard<S, C> {
    /// Continues waiting requests for which there is new work.
    pub(super) fn wake(&mut self, now: Now, fx: &mut Effects<S, C>) {
        let Some(machine) = &self.machine else { return };
        let keys_of = |operations: &Operations| {
            let mut keys = Vec::new();
            let operation = operations.iter().next().expect("what waits has an operation");
            matches!(machine.admit(operation, &mut keys), Admission::Nothing(_)).then_some(keys)
        };
        for (rank, key, waiter) in self.waiters.wake(now.mono, |key| machine.available(key), keys_of) {
            let Waiter { wait, deadline, client, target, .. } = waiter;
            match target {
                WaitTarget::Answer(query) => {
                    let read =
                        ReadRequest { query, freshness: Freshness::Linearizable, wait: Some((wait, deadline)), client };
                    self.reply_when_confirmed(now, UnconfirmedReply::Answer(read), fx);
                }
                WaitTarget::Work { .. } if client.is_gone() => self.waiters.settled(key),
                WaitTarget::Work { operations, .. } => {
                    let retry = Retry { operations: Operations::default(), wait, deadline, rank, woken_by: Some(key) };
                    self.propose_soon(
                        operations,
                        Pending { client: Some(client), count: 1, retry: Some(retry), refused: Refusals::default() },
                    );
                }
            }
        }
    }

    /// Puts a request that found no work back in the queue with its old rank, or proposes it again if new work has
    /// arrived since.
    pub(super) fn wait_again(&mut self, request: Unserved<S::Outcome, C>) {
        let Unserved { client, retry, nothing } = request;
        let mut keys: Vec<WaitKey> = Vec::new();
        let operation = retry.operations.iter().next().expect("what waits has an operation");
        let nothing_now = matches!(self.loaded().admit(operation, &mut keys), Admission::Nothing(_));
        let Some(nothing) = nothing.into_iter().next().filter(|_| nothing_now) else {
            let operations = retry.operations;
            let retry = Retry { operations: Operations::default(), woken_by: None, ..retry };
            return self.propose_soon(
                operations,
                Pending { client: Some(client), count: 1, retry: Some(retry), refused: Refusals::default() },
            );
        };
        let target = WaitTarget::Work { operations: retry.operations, nothing };
        let waiter = Waiter { wait: retry.wait, keys, deadline: retry.deadline, client, target };
        self.waiters.park(retry.rank, waiter);
    }

    pub(super) fn expire_requests(&mut self, now: Now, fx: &mut Effects<S, C>) {
        for waiter in self.waiters.take_late(now.mono) {
            let client = waiter.client;
            let reply = match waiter.target {
                WaitTarget::Work { operations, nothing } => {
                    let operation = operations.iter().next().expect("what waits has an operation");
                    if self.lags() || !matches!(self.loaded().admit(operation, &mut Vec::new()), Admission::Nothing(_))
                    {
                        // The available work may go to an earlier request, so the log decides.
                        self.propose_soon(
                            operations,
                            Pending { client: Some(client), count: 1, retry: None, refused: Refusals::default() },
                        );
                        continue;
                    }
                    UnconfirmedReply::Nothing(self.position(), vec![nothing], client)
                }
                WaitTarget::Answer(query) => UnconfirmedReply::Answer(ReadRequest {
                    query,
                    freshness: Freshness::Linearizable,
                    wait: None,
                    client,
                }),
            };
            self.reply_when_confirmed(now, reply, fx);
        }
        // Only a leader can determine the result of the operations that this node proposed while it led.
        if self.leaderless_since.is_some_and(|since| now.mono - since >= LEADERLESS_MAX) {
            self.give_up_proposals(fx);
        }
        if self.is_blocked() {
            self.give_up_proposals(fx);
        }
        if self.is_blocked() || self.record.is_disputed() {
            let unproposed: Vec<_> = self.batch.drain().collect();
            self.fail(unproposed, Unavailable::NoLeader, fx);
        }
        while let Some(request) = self.paging.next_late(now.mono) {
            let is_query = matches!(request, AwaitsRows::Query(_));
            refuse(fx, request.into_client(), if is_query { Unavailable::TooStale } else { Unavailable::Overloaded });
        }
        for late in self.reads.take_late(now.mono) {
            match late {
                Late::Unconfirmed(reply) => refuse(fx, reply.into_client(), Unavailable::NoLeader),
                Late::Behind(reply) => refuse(fx, reply.into_client(), Unavailable::TooStale),
            }
        }
    }

    /// Ends the requests that this node proposed while it led. It cannot learn their results in time.
    pub(crate) fn give_up_proposals(&mut self, fx: &mut Effects<S, C>) {
        let proposals = self.proposals.iter_mut();
        let requests: Vec<_> = proposals.flat_map(|entry| std::mem::take(&mut entry.requests)).collect();
        self.fail(requests, Unavailable::Unknown, fx);
    }

    pub(crate) fn forget(&mut self, wait: u64) {
        self.waiters.forget(wait);
    }

    /// Ends all waiting requests and records the time, because the node is about to stop.
    pub(crate) fn drain(&mut self, now: Now, fx: &mut Effects<S, C>) {
        self.record_time(now, UNRECORDED_AT_END_MAX);
        self.draining = true;
        for waiter in self.waiters.drain() {
            refuse(fx, waiter.client, Unavailable::Draining);
        }
    }

    pub(super) fn fail(&mut self, requests: Vec<Pending<C>>, why: Unavailable, fx: &mut Effects<S, C>) {
        for request in requests {
            if let Some(key) = request.retry.and_then(|retry| retry.woken_by) {
                self.waiters.settled(key);
            }
            if let Some(client) = request.client {
                refuse(fx, client, why);
            }
        }
    }
}
