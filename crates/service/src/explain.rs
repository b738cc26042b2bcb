//! Adds the state of the cluster to the errors that depend on it. Each transport calls this before it sends an error.

use api::{Code, Problem};

use crate::shards::Shards;

/// Names the leader or the lost quorum in `problem`, where they are its cause.
pub fn explain(shards: &Shards, problem: &mut Problem) {
    match problem.code {
        Code::NoLeader => {
            let look = shards.node().inspect();
            let quorum = look.quorum();
            if quorum.reachable < quorum.needed {
                problem.code = Code::Isolated;
                problem.detail = "this node cannot reach a majority of the voters; try another node".into();
            }
            problem.hint = Some(quorum.summary);
            problem.leader = look.leader().map(|leader| (leader.public_url, leader.name));
        }
        Code::NotJoined if problem.hint.is_none() => {
            problem.hint =
                Some("start the other nodes of the cluster, or name one that runs: codeq join ADDRESS".into())
        }
        Code::Draining | Code::NotReady | Code::Overloaded | Code::TooStale => {
            let look = shards.node().inspect();
            if let (Code::TooStale, Some(why)) = (problem.code, look.why_behind(look.id)) {
                problem.detail = format!("this server is {why}; use another server, or retry the request");
            }
            problem.leader = look.leader().map(|leader| (leader.public_url, leader.name));
        }
        _ => {}
    }
}
