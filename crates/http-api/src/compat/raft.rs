//! codeQ's route for the state of Raft.

use api::v1::cluster::raft::{RaftGroup, RaftPeer, RaftQuorum, RaftStatus};
use auth::Action;
use cluster::ShardStatus;
use cluster::view::{Inspection, NodeView, QuorumView};
use config::settings::Dialect;
use hyper::Method;

use crate::reply::Reply;
use crate::route::{Route, ready};
use crate::state::HttpState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/raft/status", Action::Identify, |ctx, call, _| {
            ready(Ok(status(&ctx.state, call.dialect)))
        })
        .named("getRaftStatus", "Read the state of Raft, as codeQ shows it")
        .returns::<RaftStatus>(200),
    ]
}

fn status(state: &HttpState, dialect: Dialect) -> Reply {
    let inspection = state.node().inspect();
    let nodes = inspection.nodes();
    // A node in single mode reports no groups.
    let enabled = state.settings.raft;
    let QuorumView { voters, needed, reachable, failure_tolerance, .. } = nodes.quorum;
    let status = RaftStatus {
        enabled,
        leader_id: nodes.leader.unwrap_or_default(),
        peers: nodes.nodes.into_iter().map(|node| peer(node, dialect)).collect(),
        num_groups: if enabled { inspection.shards.len() } else { 0 },
        groups: enabled.then(|| inspection.shards.iter().map(|shard| group(&inspection, shard)).collect()),
        cluster_id: nodes.cluster_id.unwrap_or_default(),
        term: nodes.term,
        quorum: RaftQuorum { voters, needed, reachable, failure_tolerance },
    };
    Reply::of(200, &status)
}

fn peer(node: NodeView, dialect: Dialect) -> RaftPeer {
    RaftPeer {
        is_leader: node.status == "leader" || (node.own && node.groups_led.contains(&0)),
        id: node.name,
        bind_addr: node.raft_addr,
        http_addr: if dialect == Dialect::Codeq { node.public_url.clone() } else { node.http_addr },
        public_url: node.public_url,
        voter: node.voter,
        healthy: node.healthy,
    }
}

fn group(inspection: &Inspection, shard: &ShardStatus) -> RaftGroup {
    let leader = shard.consensus.leader;
    let has_leader = leader != 0;
    RaftGroup {
        shard_idx: shard.shard.0,
        is_leader: leader == inspection.id,
        self_id: inspection.name.clone(),
        self_addr: inspection.peer.clone(),
        leader_id: if has_leader { inspection.name_of(leader) } else { String::new() },
        leader_addr: match inspection.members.get(leader) {
            Some(member) => member.peer.clone(),
            None if leader == inspection.id => inspection.peer.clone(),
            None => String::new(),
        },
        leader_http_addr: has_leader.then(|| inspection.url_of(leader)),
        has_leader,
        term: shard.consensus.term.0,
        commit_index: shard.consensus.commit.0,
        applied_index: shard.applied.0,
        lag: shard.consensus.commit.0.saturating_sub(shard.applied.0),
    }
}
