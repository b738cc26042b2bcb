//! Orchestrator's API below `/api/`, as its clients and load balancers read it.
//!
//! Only reads are answered. Orchestrator also changes the cluster by `GET`; these paths are refused, and the error
//! names the route to use instead: a `GET` must not change a cluster.

use api::ApiResult;
use api::v1::cluster::orchestrator::{
    OrchestratorHealth, OrchestratorReport, OrchestratorResponse, OrchestratorStatus,
};
use auth::Action;
use cluster::http::{Check, checks};
use cluster::view::{Inspection, NodeView};
use cluster::{Millis, Role};
use hyper::Method;

use crate::call::Call;
use crate::path::{route_not_found, trimmed};
use crate::reply::Reply;
use crate::route::{Route, ready};
use crate::state::HttpState;

pub(crate) fn routes() -> Vec<Route> {
    let route = |path, action, id, summary| {
        Route::new(Method::GET, path, action, |ctx, call, _| ready(respond(&ctx.state, call)))
            .named(id, summary)
            .returns::<OrchestratorResponse>(200)
    };
    let open = |path, id, summary| route(path, Action::Open, id, summary);
    let with_code = "The same check, with `code` as the status of a failure";
    vec![
        open("/api/leader-check", "orchestratorCheckLeader", "Check whether this node leads"),
        open("/api/leader-check/{code}", "orchestratorCheckLeaderWithCode", with_code),
        open("/api/routed-leader-check", "orchestratorCheckRoute", "Check whether this node reaches the leader"),
        open("/api/routed-leader-check/{code}", "orchestratorCheckRouteWithCode", with_code),
        open("/api/lb-check", "orchestratorCheckProcess", "Check that the process answers"),
        open("/api/_ping", "orchestratorPing", "Check that the process answers"),
        open("/api/raft-health", "orchestratorCheckRaft", "Check that this node is a member and reaches the leader"),
        route("/api/{question}", Action::ViewStatus, "orchestratorRead", "Answer another read of orchestrator's API"),
    ]
}

/// The route that replaces an action of orchestrator's API. `None`: `path` is no such action.
pub(crate) fn action(path: &str) -> Option<&'static str> {
    let name = path.strip_prefix("/api/")?.split('/').next()?;
    Some(match name {
        "raft-yield" | "raft-yield-hint" => "POST /cluster/leader/transfer",
        "reelect" => "POST /cluster/leader/step-down",
        "raft-add-peer" => "POST /cluster/members",
        "raft-remove-peer" => "DELETE /cluster/members/{id}",
        "raft-snapshot" => "POST /cluster/snapshot/trigger",
        "reload-configuration" => "POST /cluster/reload",
        _ => return None,
    })
}

fn respond(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    let node = NodeState {
        inspection: state.node().inspect(),
        raft: state.settings.raft,
        lease: state.settings.leader_lease,
        draining: state.shared.lifecycle.is_draining(),
    };
    let path = trimmed(call.head.uri.path());
    node.respond(path).ok_or_else(|| route_not_found(path))
}

/// The state from which responses are built.
struct NodeState {
    inspection: Inspection,
    /// The node is not in single mode.
    raft: bool,
    /// How long a leader may rely on the last response of a quorum.
    lease: Millis,
    /// The server is shutting down.
    draining: bool,
}

impl NodeState {
    /// Returns the response to `path`. `None`: this server does not know the path.
    fn respond(&self, path: &str) -> Option<Reply> {
        let mut parts = path.strip_prefix("/api/")?.split('/');
        let (name, code) = (parts.next()?, parts.next());
        if parts.next().is_some() || (code.is_some() && !name.ends_with("leader-check")) {
            return None;
        }
        let failure = match code {
            None => 404,
            Some(code) => code.parse().ok().filter(|code| (400..600).contains(code))?,
        };
        Some(match name {
            "leader-check" => checked(self.leads(), failure),
            "routed-leader-check" => checked(self.leads() || self.passes(&["leader", "contact"]).is_ok(), failure),
            "lb-check" | "_ping" => text(200, "OK"),
            "health" | "status" => self.health(),
            _ if name.starts_with("raft-") => self.of_raft(name)?,
            _ => return None,
        })
    }

    fn of_raft(&self, name: &str) -> Option<Reply> {
        if !self.raft && RAFT_READS.contains(&name) {
            return Some(error(format!("{name}: not running with raft setup"), None));
        }
        let nodes = self.inspection.nodes();
        let (leader, leader_uri) = self.leader();
        let peers = nodes.nodes.iter().map(address).collect();
        let health = self.passes(&["joined", "leader", "contact"]);
        Some(match name {
            "raft-state" => text(200, self.state()),
            "raft-leader" => text(200, &leader),
            "raft-peers" => Reply::of(200, &OrchestratorResponse::Peers(peers)),
            "raft-health" => health.map_or_else(|why| error(why, None), |()| text(200, "healthy")),
            "raft-status" => {
                let status = OrchestratorStatus {
                    healthy: health.is_ok(),
                    is_part_of_quorum: nodes.quorum.needed > 0 && nodes.quorum.reachable >= nodes.quorum.needed,
                    leader,
                    leader_uri,
                    peers,
                    raft_advertise: self.inspection.peer.clone(),
                    raft_bind: self.inspection.about.listens.map(|listens| listens.to_string()),
                    state: self.state(),
                };
                Reply::of(200, &OrchestratorResponse::Status(status))
            }
            _ => return None,
        })
    }

    fn health(&self) -> Reply {
        let nodes = self.inspection.nodes().nodes;
        let (raft_leader, raft_leader_uri) = self.leader();
        let passed = self.passes(&[]);
        let details = Some(OrchestratorHealth {
            healthy: passed.is_ok(),
            hostname: self.inspection.name.clone(),
            is_active_node: self.leads(),
            is_raft_leader: self.leads(),
            raft_advertise: self.inspection.peer.clone(),
            raft_healthy_members: nodes.iter().filter(|node| node.healthy).map(address).collect(),
            raft_leader,
            raft_leader_uri,
        });
        match passed {
            Ok(()) => report(200, OrchestratorReport { code: "OK", details, message: "the node is healthy".into() }),
            Err(why) => error(why, details),
        }
    }

    /// Returns the address and the public URL of the leader. Both are empty if there is none.
    fn leader(&self) -> (String, String) {
        let nodes = self.inspection.nodes();
        let leader = nodes.nodes.iter().find(|node| Some(&node.name) == nodes.leader.as_ref());
        leader.map(|leader| (address(leader), leader.public_url.clone())).unwrap_or_default()
    }

    fn leads(&self) -> bool {
        !self.draining && self.inspection.lease_valid(self.lease) > Millis(0)
    }

    fn state(&self) -> &'static str {
        match self.inspection.shards.first().map(|shard| shard.consensus.role) {
            Some(Role::Leader) => "Leader",
            Some(Role::Candidate | Role::PreCandidate) => "Candidate",
            Some(Role::Follower) | None => "Follower",
        }
    }

    /// Runs the readiness checks in `named`, or all of them if it is empty. The error lists the failed checks.
    fn passes(&self, named: &[&str]) -> Result<(), String> {
        let is_named = |check: &Check| named.is_empty() || named.contains(&check.name);
        let failed = checks(&self.inspection, self.draining).into_iter().filter(|check| is_named(check) && !check.ok);
        let failed: Vec<String> = failed.map(|check| format!("{}: {}", check.name, check.text)).collect();
        if failed.is_empty() { Ok(()) } else { Err(failed.join("; ")) }
    }
}

/// Reads that fail in single mode.
const RAFT_READS: [&str; 5] = ["raft-state", "raft-leader", "raft-peers", "raft-health", "raft-status"];

/// The address of a member for other nodes, or its name in single mode.
fn address(node: &NodeView) -> String {
    if node.raft_addr.is_empty() { node.name.clone() } else { node.raft_addr.clone() }
}

/// Returns the response to a check. `failure` is its status if it does not pass.
fn checked(passes: bool, failure: u16) -> Reply {
    if passes { text(200, "OK") } else { text(failure, "Not leader") }
}

fn text(status: u16, text: &str) -> Reply {
    Reply::of(status, &OrchestratorResponse::Text(text.into()))
}

fn error(message: String, details: Option<OrchestratorHealth>) -> Reply {
    report(500, OrchestratorReport { code: "ERROR", details, message })
}

fn report(status: u16, report: OrchestratorReport) -> Reply {
    Reply::of(status, &OrchestratorResponse::Report(report))
}
