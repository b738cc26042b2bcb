//! Handles a recall: another cluster has this node's name among its members, see [`replica::recall`]. The loop decides,
//! because only the loop stores data.

use base::ShardId;
use base::machine::StateMachine;
use replica::leadership::RECORDS;
use replica::recall::{Recall, Verdict};
use replica::{Event, Node, Now, Unavailable};

use crate::events::{Draft, Level};
use crate::requests::replies::ReplyTo;
use crate::state::State;

/// Recalls that this node has received.
#[derive(Default)]
pub(super) struct ReceivedRecalls {
    /// The recall to decide on.
    pub(super) heard: Option<Recall>,
    /// Why this node refuses requests until an operator has decided; `None`: it accepts them.
    pub(super) halted: Option<String>,
    /// The last message that was logged.
    said: String,
    /// The waiting claims were ended, so that their clients ask another node.
    drained: bool,
}

impl ReceivedRecalls {
    /// Returns the other cluster if this node must join it now: no client has stored data here, and no request is in
    /// progress.
    pub(super) fn follow<S: StateMachine>(
        &mut self,
        now: Now,
        node: &mut Node<S, ReplyTo<S>>,
        state: &State<S>,
    ) -> Option<Recall> {
        let recall = self.heard.take().filter(|_| self.halted.is_none())?;
        let me = state.membership.greeting().me;
        let cluster = state.membership.cluster()?;
        let is_untouched = is_untouched(node);
        match recall.judge(&me, (cluster.id, node.runner.replica.members(RECORDS)), is_untouched) {
            Verdict::Nothing => {}
            Verdict::Return if self.drained && is_settled(node) => {
                refuse_requests(state);
                return Some(recall);
            }
            Verdict::Return => {
                // Waiting claims end first. If a client stores something meanwhile, it is kept and this node does not
                // join the other cluster.
                if !std::mem::replace(&mut self.drained, true) {
                    node.runner.on_event(now, Event::Drain);
                }
                self.heard = Some(recall);
            }
            Verdict::Halt(why) => {
                node.runner.on_event(now, Event::Drain);
                self.log(state, Level::Error, format!("this node refuses requests: {why}"));
                self.halted = Some(why);
            }
            Verdict::Warn(what) => self.log(state, Level::Warn, what),
        }
        None
    }

    fn log<S: StateMachine>(&mut self, state: &State<S>, level: Level, text: String) {
        if self.said != text {
            state.events.emit(Draft::new(level, "raft.recalled", &*text));
            self.said = text;
        }
    }
}

/// Whether no client has ever stored anything in this node's cluster.
fn is_untouched<S: StateMachine>(node: &Node<S, ReplyTo<S>>) -> bool {
    let replica = &node.runner.replica;
    let shards = replica.shards();
    replica.members(RECORDS).tokens().iter().next().is_none()
        && shards.into_iter().all(|shard| replica.machine(shard).is_some_and(S::is_untouched))
}

/// Whether all accepted requests are applied.
fn is_settled<S: StateMachine>(node: &Node<S, ReplyTo<S>>) -> bool {
    let is_applied = |shard: &replica::ShardStatus| shard.applied == shard.consensus.last;
    node.runner.replica.is_idle() && node.runner.replica.status().iter().all(is_applied)
}

/// Refuses the queued requests. They have had no effect.
pub(super) fn refuse_requests<S: StateMachine>(state: &State<S>) {
    for shard in (0..).map(ShardId).take_while(|shard| state.inbox.has(*shard)) {
        while let Some(event) = state.inbox.pop(shard) {
            if let Event::Submit { client, .. } | Event::Ask { client, .. } = event {
                state.refuse([(client, Unavailable::NoLeader)]);
            }
        }
    }
}
