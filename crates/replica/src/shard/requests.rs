//! The forms in which a shard holds a request until it can reply.

use base::machine::StateMachine;
use base::{Index, Mono, Position, Term};
use consensus::Refused;

use crate::batch::{Operations, Pending, Retry};
use crate::event::{Effects, Freshness, Reply, Unavailable, Wait};

/// A query and its client.
pub(crate) struct ReadRequest<Q, C> {
    pub(crate) query: Q,
    pub(crate) freshness: Freshness,
    pub(crate) wait: Option<(u64, Mono)>,
    pub(crate) client: C,
}

/// A request that waits for rows of the checkpoint.
pub(crate) enum AwaitsRows<Q, C> {
    Query(ReadRequest<Q, C>),
    /// See [`StateMachine::prepare_refusal`].
    Write(Operations, Option<Wait>, C),
}

impl<Q, C> AwaitsRows<Q, C> {
    pub(super) fn prepare<S: StateMachine<Query = Q>>(&self, machine: &mut S) -> bool {
        match self {
            AwaitsRows::Query(read) => machine.prepare_query(&read.query),
            AwaitsRows::Write(operations, ..) => prepare_refusals(machine, operations),
        }
    }

    pub(super) fn into_client(self) -> C {
        match self {
            AwaitsRows::Query(ReadRequest { client, .. }) | AwaitsRows::Write(_, _, client) => client,
        }
    }
}

/// Prepares all operations of a request, so that one fetch serves them.
pub(super) fn prepare_refusals<S: StateMachine>(machine: &mut S, operations: &Operations) -> bool {
    operations.iter().filter(|operation| !machine.prepare_refusal(operation)).count() == 0
}

/// A reply that requires a confirmation that this node still leads.
pub(super) enum UnconfirmedReply<S: StateMachine, C> {
    /// The answer to a query.
    Answer(ReadRequest<S::Query, C>),
    /// The outcomes of operations that found no work or were refused.
    Nothing(Position, Vec<S::Outcome>, C),
}

impl<S: StateMachine, C> UnconfirmedReply<S, C> {
    pub(super) fn into_client(self) -> C {
        match self {
            UnconfirmedReply::Answer(read) => read.client,
            UnconfirmedReply::Nothing(_, _, client) => client,
        }
    }
}

/// Requests whose entry was proposed but is not applied yet.
pub(super) struct Proposal<C> {
    pub(super) index: Index,
    pub(super) term: Term,
    pub(super) bytes: u64,
    pub(super) requests: Vec<Pending<C>>,
}

/// A request that found no work and may continue to wait.
pub(super) struct Unserved<O, C> {
    pub(super) client: C,
    pub(super) retry: Retry,
    pub(super) nothing: Vec<O>,
}

pub(super) fn unavailable(refused: Refused) -> Unavailable {
    match refused {
        Refused::NotLeader => Unavailable::NoLeader,
        Refused::Busy => Unavailable::Overloaded,
    }
}

pub(super) fn refuse<S: StateMachine, C>(fx: &mut Effects<S, C>, client: C, why: Unavailable) {
    fx.replies.push((client, Reply::Unavailable(why)));
}
