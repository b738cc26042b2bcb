//! Snapshots for a member of an older version, which cannot read the checkpoints of an upgraded node.
//!
//! The leader sends such a member no snapshot. It transfers the shard to a voter that can, so that a member can catch
//! up or return to its former version during an upgrade. Without such a voter, the member must be upgraded.

use std::sync::Arc;

use base::machine::StateMachine;
use base::{Incarnation, ShardId};
use replica::Progress;
use replica::leadership::successor;

use crate::admin::action::{Action, Actor, TRANSFER_MAX, Target};
use crate::admin::execute::perform;
use crate::events::{Draft, Level};
use crate::membership::versions::{Version, parse};
use crate::peer::links::Link;
use crate::state::State;
use crate::status::BUILD;

/// Entries that a voter may lack to take over the shard. Writes wait while it catches up.
const LAG_MAX: u64 = 100;

/// Returns whether the member of `link` is too old for this node's snapshots. If so, finds another leader for `shard`.
pub(crate) async fn refer_if_older<S: StateMachine>(state: &Arc<State<S>>, link: &Link<S>, shard: ShardId) -> bool {
    let needed = S::checkpoints_since().min(parse(BUILD));
    let Some(version) = link.version().filter(|version| *version < needed) else { return false };
    let progress = state.published.status.borrow().progress.get(&shard).cloned().unwrap_or_default();
    let version_of = |id: u64| state.peers.links.get(id).filter(|link| link.is_up())?.version();
    let peer = state.membership.name(link.id);
    let (major, minor) = version;
    let cause =
        format!("{peer} needs a snapshot of shard {shard}, but version {major}.{minor} cannot read this node's");
    let sender = sender(state.me, link.id, progress, version_of);
    let (level, remedy) = match sender {
        Some(sender) => (Level::Info, format!("transferring the leadership to {}", state.membership.name(sender))),
        None => (Level::Warn, format!("upgrade {peer}")),
    };
    let draft = Draft::new(level, "raft.snapshot.failed", format!("{cause}; {remedy}")).with("peer", &*peer);
    state.events.emit(draft.repeats(format!("{peer} {shard} {remedy}")));
    if let Some(sender) = sender {
        let to = Target::named(&Incarnation(sender).to_string());
        // After a failure, consensus asks for the snapshot again.
        let _ = perform(state, &Actor::node(), &Action::Transfer { group: shard, to, longest: TRANSFER_MAX }).await;
    }
    true
}

/// Returns a voter that has caught up and whose version is not later than that of the member `receiver`.
fn sender(
    me: u64,
    receiver: u64,
    mut progress: Vec<Progress>,
    version_of: impl Fn(u64) -> Option<Version>,
) -> Option<u64> {
    let readable = version_of(receiver)?;
    let can_send = |id: u64| id != receiver && version_of(id).is_some_and(|version| version <= readable);
    // This node stays in the list, because the lag of the others is measured against it.
    progress.retain(|member| member.id == me || can_send(member.id));
    successor(me, &progress, LAG_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Index;

    /// Goal: member 3 of version 0.6 gets its snapshot from member 2 only if that one is not later and has caught up.
    #[test]
    fn the_sender_is_a_current_voter_that_is_not_later_than_the_receiver() {
        let member = |id: u64, matched: u64| Progress {
            id,
            learner: false,
            matched: Index(matched),
            next: Index(matched + 1),
            active: true,
            replicating: true,
            snapshot: None,
            full: false,
        };
        let chosen = |version: Option<Version>, matched: u64| {
            let progress = vec![member(1, 1_000), member(2, matched), member(3, 0)];
            sender(1, 3, progress, |id| if id == 2 { version } else { Some((0, 6)) })
        };
        assert_eq!([chosen(Some((0, 6)), 990), chosen(Some((0, 6)), 1_000)], [Some(2); 2]);
        assert_eq!([chosen(Some((0, 7)), 1_000), chosen(None, 1_000), chosen(Some((0, 6)), 500)], [None; 3]);
    }
}
