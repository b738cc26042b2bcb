//! Client requests: they go to the leader of their shard, on this or another node, and wait for their replies.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::machine::StateMachine;
use base::{Millis, Position, ShardId};
use replica::{Event, Freshness, Member, MemberChange, Operations, Reply, Unavailable, Wait};
use tokio::sync::{oneshot, watch};

use crate::handle::Handle;
use crate::peer::links::{Forward, Link};
use crate::requests::replies::{LaneId, ReplyTo};
use crate::state::State;

impl<S: StateMachine> Handle<S> {
    /// Proposes an operation on a shard, which must exist, and waits until it is applied. The shard's leader may be on
    /// any node. Returns the outcome and the operation's position in the log. Without a leader, the operation waits for
    /// at most the configured time.
    ///
    /// # Errors
    /// The operation was not applied, or the outcome is unknown; see [`Unavailable::is_definite`].
    pub async fn propose(&self, shard: ShardId, operation: &[u8]) -> Result<(Position, S::Outcome), Unavailable> {
        let mut operations = Operations::with_capacity(operation.len() + 1);
        operations.push(|bytes| bytes.extend_from_slice(operation));
        let (position, outcomes) = self.submit(shard, operations, None, None).await?;
        // Another release might return no outcome.
        let outcome = outcomes.into_iter().next().ok_or(Unavailable::Unknown)?;
        Ok((position, outcome))
    }

    /// Runs a query on a shard, which must exist. This node's state answers it, after it has caught up as far as
    /// `freshness` requires.
    ///
    /// # Errors
    /// The query was not answered and had no effect.
    pub async fn read(
        &self,
        shard: ShardId,
        query: S::Query,
        freshness: Freshness,
    ) -> Result<(Position, S::Answer), Unavailable> {
        self.ask(shard, query, freshness, None, None).await
    }

    /// Proposes operations on a shard and waits until they are applied. The shard's leader may be on any node. With
    /// `wait`, a single operation that finds no task waits that long for one. The call itself queues the operations, so
    /// a caller may make several calls before it awaits the first. Without a leader, the operations wait for at most
    /// the configured time.
    ///
    /// # Errors
    /// The operations were not applied, or the outcome is unknown; see [`Unavailable`].
    pub fn submit(
        &self,
        shard: ShardId,
        operations: Operations,
        wait: Option<Millis>,
        lane: Option<LaneId>,
    ) -> impl Future<Output = Result<(Position, Vec<S::Outcome>), Unavailable>> + use<S> {
        let begun = Instant::now();
        let count = operations.len();
        // A cluster of one has no other node to try.
        let again = (!self.state.is_alone).then(|| (self.clone(), operations.clone()));
        let (mut taken, first) = self.send(shard, operations, wait, lane);
        self.count(taken, count);
        async move {
            let mut reply = first.await;
            if let Some((handle, operations)) = again {
                let mut leader_wait = LeaderWait::new(&handle);
                while let Err(Unavailable::NoLeader) = reply
                    && leader_wait.wait().await
                {
                    let left = wait.map(|wait| Millis(wait.0.saturating_sub(begun.elapsed().as_millis() as u64)));
                    let (now_taken, next) = handle.send(shard, operations.clone(), left, lane);
                    handle.count(now_taken && !taken, count);
                    taken |= now_taken;
                    reply = next.await;
                }
            }
            match reply? {
                Reply::Applied { position, outcomes } => Ok((position, outcomes)),
                Reply::Unavailable(why) => Err(why),
                Reply::Answered { .. } => panic!("operations are not answered like a question"),
            }
        }
    }

    fn count(&self, taken: bool, operations: usize) {
        if taken {
            self.state.counters.operations.fetch_add(operations as u64, Ordering::Relaxed);
        }
    }

    /// Sends operations to the shard's leader once. Returns false if the queue was full or no leader is known.
    fn send(
        &self,
        shard: ShardId,
        operations: Operations,
        wait: Option<Millis>,
        lane: Option<LaneId>,
    ) -> (bool, impl Future<Output = Result<Reply<S>, Unavailable>> + use<S>) {
        let (sender, reply) = oneshot::channel();
        let client = ReplyTo::Local { sender, lane };
        let longest = (self.propose_timeout + wait.unwrap_or_default()).to_std();
        let leader = self.state.check_versions(&operations).and_then(|()| self.state.link_to_leader(shard));
        let sent = match leader {
            Ok(None) => {
                let wait = wait.map(|up_to| self.state.requests.new_wait(up_to));
                let event = Event::Submit { shard, operations, wait, client };
                self.queue(shard, wait, event)
            }
            Ok(Some(link)) => {
                let wait = wait.unwrap_or_default().0;
                match link.forward(Forward { shard, operations, wait, client }) {
                    Ok(request) => Ok(Some(WaitLocation::Remote { link, request })),
                    Err((_, why)) => Err(why),
                }
            }
            Err(why) => Err(why),
        };
        let state = self.state.clone();
        (sent.is_ok(), take_reply(sent.map(|waiting| PendingCall { state, reply, waiting }), longest))
    }

    /// Runs a query on this node's state of a shard. With `wait`, waits that long for a better answer. The call itself
    /// queues the query.
    ///
    /// # Errors
    /// The query was not answered; see [`Unavailable`].
    pub fn ask(
        &self,
        shard: ShardId,
        query: S::Query,
        freshness: Freshness,
        wait: Option<Millis>,
        lane: Option<LaneId>,
    ) -> impl Future<Output = Result<(Position, S::Answer), Unavailable>> + use<S> {
        let begun = Instant::now();
        let again = (!self.state.is_alone).then(|| (self.clone(), query.clone()));
        let first = self.ask_once(shard, query, freshness, wait, lane);
        async move {
            let mut reply = first.await;
            if let Some((handle, query)) = again {
                let mut leader_wait = LeaderWait::new(&handle);
                while let Err(Unavailable::NoLeader) = reply
                    && leader_wait.wait().await
                {
                    let left = wait.map(|wait| Millis(wait.0.saturating_sub(begun.elapsed().as_millis() as u64)));
                    reply = handle.ask_once(shard, query.clone(), freshness, left, lane).await;
                }
            }
            match reply? {
                Reply::Answered { position, answer } => Ok((position, answer)),
                Reply::Unavailable(why) => Err(why),
                Reply::Applied { .. } => panic!("a question is not answered like operations"),
            }
        }
    }

    fn ask_once(
        &self,
        shard: ShardId,
        query: S::Query,
        freshness: Freshness,
        wait: Option<Millis>,
        lane: Option<LaneId>,
    ) -> impl Future<Output = Result<Reply<S>, Unavailable>> + use<S> {
        let longest = (self.propose_timeout + wait.unwrap_or_default()).to_std();
        let wait = wait.map(|up_to| self.state.requests.new_wait(up_to));
        let (sender, reply) = oneshot::channel();
        let event = Event::Ask { shard, query, freshness, wait, client: ReplyTo::Local { sender, lane } };
        let sent = self.queue(shard, wait, event);
        let state = self.state.clone();
        take_reply(sent.map(|waiting| PendingCall { state, reply, waiting }), longest)
    }

    /// Queues a request for the loop.
    fn queue(
        &self,
        shard: ShardId,
        wait: Option<Wait>,
        event: Event<S, ReplyTo<S>>,
    ) -> Result<Option<WaitLocation<S>>, Unavailable> {
        if !self.state.inbox.push(shard, event) {
            self.state.counters.refused.fetch_add(1, Ordering::Relaxed);
            return Err(Unavailable::Overloaded);
        }
        Ok(wait.map(|wait| WaitLocation::Local { shard, wait: wait.id }))
    }

    /// Changes the members of a group that this node leads, and waits until the change is applied. Without changes,
    /// only replaces the members' records.
    ///
    /// # Errors
    /// The change was not made, or the outcome is unknown; see [`Unavailable`].
    pub async fn change_members(
        &self,
        shard: ShardId,
        changes: Vec<MemberChange>,
        records: Vec<Member>,
    ) -> Result<Position, Unavailable> {
        let (sender, reply) = oneshot::channel();
        let client = ReplyTo::Local { sender, lane: None };
        self.state.inbox.control(Event::Change { shard, changes, records, client: Some(client) });
        let pending = PendingCall { state: self.state.clone(), reply, waiting: None };
        match take_reply(Ok(pending), self.propose_timeout.to_std()).await? {
            Reply::Applied { position, .. } => Ok(position),
            Reply::Unavailable(why) => Err(why),
            Reply::Answered { .. } => panic!("a change is not answered like a question"),
        }
    }
}

/// A request that waits for its reply. If the client goes away, dropping this cancels the wait and undoes the effect of
/// a reply that has arrived.
struct PendingCall<S: StateMachine> {
    state: Arc<State<S>>,
    reply: oneshot::Receiver<Reply<S>>,
    waiting: Option<WaitLocation<S>>,
}

impl<S: StateMachine> Drop for PendingCall<S> {
    fn drop(&mut self) {
        match self.waiting.take() {
            Some(WaitLocation::Local { shard, wait }) => self.state.inbox.control(Event::Forget { shard, wait }),
            Some(WaitLocation::Remote { link, request }) => link.forget(request),
            None => {}
        }
        // From here on the sender of a reply gets it back.
        self.reply.close();
        if let Ok(reply) = self.reply.try_recv() {
            self.state.compensate(reply);
        }
    }
}

/// Waits for the reply to a request, if the request was queued.
async fn take_reply<S: StateMachine>(
    sent: Result<PendingCall<S>, Unavailable>,
    longest: Duration,
) -> Result<Reply<S>, Unavailable> {
    let mut pending = sent?;
    let outcome = tokio::time::timeout(longest, &mut pending.reply).await;
    if matches!(outcome, Ok(Ok(_))) {
        pending.waiting = None;
    }
    // The sender is dropped without a reply when the node ends.
    match outcome.map_err(|_| Unavailable::Unknown)?.map_err(|_| Unavailable::Unknown)? {
        Reply::Unavailable(why) => {
            pending.state.counters.refused.fetch_add(u64::from(why == Unavailable::Overloaded), Ordering::Relaxed);
            Err(why)
        }
        reply => Ok(reply),
    }
}

/// The wait of a request while there is no leader.
pub(crate) struct LeaderWait {
    changes: watch::Receiver<u64>,
    given_up: Instant,
    pause: Duration,
}

/// A known leader may not be ready yet, so a waiting request tries again even without a change. The pause doubles from
/// the first value to the last.
const PAUSE_FIRST: Duration = Duration::from_millis(2);
const PAUSE_LAST: Duration = Duration::from_millis(25);

impl LeaderWait {
    pub(crate) fn new<S: StateMachine>(handle: &Handle<S>) -> LeaderWait {
        let changes = handle.state.requests.routes.changes();
        LeaderWait { changes, given_up: Instant::now() + handle.leader_wait.to_std(), pause: PAUSE_FIRST }
    }

    /// Waits until the next attempt. Returns false when the time is over.
    pub(crate) async fn wait(&mut self) -> bool {
        let left = self.given_up.saturating_duration_since(Instant::now());
        // Both a change and the timeout start the next attempt.
        let has_changed = tokio::time::timeout(left.min(self.pause), self.changes.changed()).await.is_ok();
        self.pause = if has_changed { PAUSE_FIRST } else { (self.pause * 2).min(PAUSE_LAST) };
        !left.is_zero()
    }
}

/// Where a request waits, so that it can be cancelled when its client goes away.
enum WaitLocation<S: StateMachine> {
    Local { shard: ShardId, wait: u64 },
    Remote { link: Arc<Link<S>>, request: u64 },
}
