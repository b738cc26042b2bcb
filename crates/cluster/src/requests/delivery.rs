//! Delivers replies to clients on this and on other nodes, and compensates for those that no client receives.

use std::sync::Arc;

use base::machine::StateMachine;
use base::{Mono, ShardId};
use replica::{Event, Operations, Reply, Unavailable};
use tokio::sync::oneshot;

use crate::peer::links::{Forward, Link};
use crate::requests::compensations::Attempt;
use crate::requests::replies::{Replies, ReplyTo};
use crate::state::State;

impl<S: StateMachine> State<S> {
    /// Sends replies to their clients, with one wake-up for each lane. `by_lane` must be empty, and is empty
    /// afterwards.
    pub(crate) fn hand_out(
        &self,
        replies: impl IntoIterator<Item = (ReplyTo<S>, Reply<S>)>,
        by_lane: &mut Vec<Replies<S>>,
    ) {
        let lanes = self.requests.lanes.lock();
        by_lane.resize_with(lanes.len(), Vec::new);
        let mut lost = Vec::new();
        for (client, reply) in replies {
            match client {
                ReplyTo::Local { sender, lane: Some(lane) } => by_lane[lane.0].push((sender, reply)),
                // Without a lane, the effect of a lost reply is not undone.
                ReplyTo::Local { sender, lane: None } => drop(sender.send(reply)),
                ReplyTo::Remote { answers, request } => lost.extend(answers.put(request, reply).err()),
            }
        }
        for (lane, replies) in lanes.iter().zip(by_lane) {
            if !replies.is_empty() {
                lane.put(replies);
            }
        }
        drop(lanes);
        lost.into_iter().for_each(|reply| self.compensate(reply));
    }

    /// Answers clients with an error.
    pub(crate) fn refuse(&self, clients: impl IntoIterator<Item = (ReplyTo<S>, Unavailable)>) {
        let replies = clients.into_iter().map(|(client, why)| (client, Reply::Unavailable(why)));
        self.hand_out(replies, &mut Vec::new());
    }

    /// Undoes the effect of a reply that no client has received, for example releases a lease.
    pub(crate) fn compensate(&self, reply: Reply<S>) {
        for (shard, operations) in (self.requests.compensate)(reply) {
            let attempt = self.send_compensation(shard, &operations);
            self.requests.compensations.add(self.clock.now().mono, shard, operations, attempt);
        }
    }

    /// Repeats the compensations that no leader has taken. Call it with every tick.
    pub(crate) fn repeat_compensations(&self, now: Mono) {
        let count =
            self.requests.compensations.repeat(now, |shard, operations| self.send_compensation(shard, operations));
        if count > 0 {
            let text = "no leader has confirmed that undelivered replies are undone; their leases may have to expire";
            tracing::warn!(event = "request.not_undone", count, "{text}");
        }
    }

    fn send_compensation(&self, shard: ShardId, operations: &Operations) -> Attempt<S> {
        let ((sender, reply), operations) = (oneshot::channel(), operations.clone());
        let client = ReplyTo::Local { sender, lane: None };
        let is_sent = match self.link_to_leader(shard).ok()? {
            None => self.inbox.push(shard, Event::Submit { shard, operations, wait: None, client }),
            Some(link) => link.forward(Forward { shard, operations, wait: 0, client }).is_ok(),
        };
        is_sent.then_some(reply)
    }

    /// The link to the leader of a shard; `None`: requests go to this node's loop.
    ///
    /// # Errors
    /// No leader is known, or this node has no link to it.
    pub(crate) fn link_to_leader(&self, shard: ShardId) -> Result<Option<Arc<Link<S>>>, Unavailable> {
        let leader = self.requests.routes.leader(shard);
        if self.is_alone || leader == self.me {
            return Ok(None);
        }
        self.peers.links.get(leader).map(Some).ok_or(Unavailable::NoLeader)
    }
}
