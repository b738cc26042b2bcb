//! Adds and removes members, and changes leaders. Any node accepts these requests, and responds when the action is
//! complete.

use api::v1::cluster::members::{
    ACTION_MS_MAX, ADDRESSES_MAX, ActionDone, AddedMember, FailedContact, JoinRequest, Joined, LeaveRequest,
    MemberRequest, QuorumCheck, QuorumNumbers, ReplaceRequest, StepDownRequest, TransferRequest, TrustRequest,
};
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::{Millis, ShardId};
use cluster::{HOLD, Numbers, Refused, Stage, TRANSFER_MAX, Target};
use hyper::Method;
use service::shards::{Node, Shards};

use crate::call::Call;
use crate::cluster::actions::{body, perform, problem, reply};
use crate::reply::Reply;
use crate::route::{Route, ready};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/cluster/join", Action::Join, |ctx, call, _| Box::pin(join(ctx.shards.node(), call)))
            .named("joinCluster", "Make this node known to other nodes")
            .audited("members")
            .takes::<JoinRequest>()
            .returns::<Joined>(200),
        Route::new(Method::GET, "/cluster/check/quorum", Action::ViewStatus, |ctx, call, _| {
            ready(check_quorum(&ctx.shards, call))
        })
        .named("checkQuorum", "Check whether the cluster keeps its majority without a node")
        .query(&["node"])
        .returns::<QuorumCheck>(200)
        .returns::<QuorumCheck>(409),
        Route::new(Method::POST, "/cluster/leave", Action::Operate, |ctx, call, _| Box::pin(leave(&ctx.shards, call)))
            .named("leaveCluster", "Leave the cluster")
            .audited("members")
            .query(&["actionWait"])
            .may_take::<LeaveRequest>()
            .returns::<ActionDone>(200),
        Route::new(Method::POST, "/cluster/members", Action::Operate, |ctx, call, _| Box::pin(add(&ctx.shards, call)))
            .named("addMember", "Add a member")
            .audited("members")
            .query(&["actionWait"])
            .takes::<MemberRequest>()
            .returns::<AddedMember>(200),
        Route::new(Method::DELETE, "/cluster/members/{node}", Action::Operate, |ctx, call, node| {
            Box::pin(remove(&ctx.shards, call, node))
        })
        .named("removeMember", "Remove a member")
        .audited("member")
        .query(&["force", "actionWait"])
        .returns::<ActionDone>(200),
        Route::new(Method::POST, "/cluster/members/{node}/demote", Action::Operate, |ctx, call, node| {
            Box::pin(demote(&ctx.shards, call, node))
        })
        .named("demoteMember", "Make a voter a learner")
        .audited("member")
        .query(&["actionWait"])
        .may_take::<LeaveRequest>()
        .returns::<ActionDone>(200),
        Route::new(Method::POST, "/cluster/members/{node}/promote", Action::Operate, |ctx, call, node| {
            Box::pin(promote(&ctx.shards, call, node))
        })
        .named("promoteMember", "Make a learner a voter")
        .audited("member")
        .query(&["actionWait"])
        .returns::<ActionDone>(200),
        Route::new(Method::POST, "/cluster/members/{node}/replace", Action::Operate, |ctx, call, node| {
            Box::pin(replace(&ctx.shards, call, node))
        })
        .named("replaceMember", "Replace a member by another node")
        .audited("member")
        .query(&["actionWait"])
        .takes::<ReplaceRequest>()
        .returns::<ActionDone>(200),
        Route::new(Method::POST, "/cluster/members/{node}/trust", Action::AdministerCluster, |ctx, call, node| {
            Box::pin(trust(&ctx.shards, call, node))
        })
        .named("trustMember", "Keep a member's state when replicas differ")
        .audited("member")
        .query(&["actionWait"])
        .may_take::<TrustRequest>()
        .returns::<ActionDone>(200),
        Route::new(Method::POST, "/cluster/leader/transfer", Action::Operate, |ctx, call, _| {
            Box::pin(transfer(&ctx.shards, call))
        })
        .named("transferLeadership", "Transfer leadership")
        .audited("leader")
        .query(&["actionWait"])
        .may_take::<TransferRequest>()
        .returns::<ActionDone>(200),
        Route::new(Method::POST, "/cluster/leader/step-down", Action::Operate, |ctx, call, _| {
            Box::pin(step_down(&ctx.shards, call))
        })
        .named("stepDown", "Step down as leader")
        .audited("leader")
        .query(&["actionWait"])
        .may_take::<StepDownRequest>()
        .returns::<ActionDone>(200),
    ]
}

/// Introduces this node to other nodes. A node that belongs to a cluster does nothing.
async fn join(node: &Node, call: &Call) -> ApiResult<Reply> {
    let addresses = read_addresses(&call.body).ok_or_else(|| {
        let detail = format!("addresses must be a list of 1 to {ADDRESSES_MAX} strings host:port");
        Problem::new(Code::InvalidField, detail).field("addresses")
    })?;
    if node.peer_addr().is_none() {
        return Err(problem(&Refused::SingleMode));
    }
    let already_member = node.cluster().is_some();
    let outcomes = if already_member { Vec::new() } else { node.meet(&addresses).await };
    let mut joined = Joined { ok: true, already_member, waits_for: None, contacted: Vec::new(), failed: Vec::new() };
    for (address, outcome) in addresses.into_iter().zip(outcomes) {
        match outcome {
            Ok(name) => joined.contacted.push(name),
            Err(reason) => joined.failed.push(FailedContact { address, reason }),
        }
    }
    if !already_member && joined.contacted.is_empty() {
        let failed: Vec<String> = joined.failed.iter().map(|one| format!("{}: {}", one.address, one.reason)).collect();
        return Err(Box::new(Problem::new(Code::NotJoined, format!("no node answered: {}", failed.join("; ")))));
    }
    if let Stage::Unjoined(what) = node.stage() {
        joined.waits_for = Some(what);
    }
    Ok(Reply::of(200, &joined))
}

/// Reports whether a node can stop safely: 200 if the other voters that are ready have a majority, or else 409.
fn check_quorum(shards: &Shards, call: &Call) -> ApiResult<Reply> {
    shards.check_running()?;
    let node = shards.node();
    let name = call.query("node").unwrap_or(node.identity().node.as_str().into());
    let numbers = node.if_stopped(&name).map_err(|refused| problem(&refused))?;
    let others = node.inspect().nodes().nodes.into_iter().filter(|other| other.name != name && other.id != name);
    let unhealthy = others.filter(|other| other.voter && !other.healthy);
    let causes: String = unhealthy.map(|other| format!("; {}: {}", other.name, other.message)).collect();
    let Numbers { group, voters, alive, needed } = numbers;
    let check = QuorumCheck {
        safe: numbers.decides(),
        sentence: format!("without {name} {numbers}{causes}"),
        numbers: QuorumNumbers { group, voters, alive, needed },
    };
    Ok(Reply::of(if check.safe { 200 } else { Code::QuorumGuard.status() }, &check))
}

/// Removes this node from its cluster. Afterwards, its process ends.
async fn leave(shards: &Shards, call: &Call) -> ApiResult<Reply> {
    let LeaveRequest { force } = body(call)?;
    perform(shards, call, |node| async move { node.leave(force).await }).await.map(reply)
}

/// Adds a node that waits for a cluster to this cluster.
async fn add(shards: &Shards, call: &Call) -> ApiResult<Reply> {
    let MemberRequest { address, replica } = body(call)?;
    check_address(&address)?;
    let member = perform(shards, call, |node| async move { node.add(&address, replica).await }).await?;
    let added = AddedMember {
        ok: true,
        id: base::Incarnation(member.id).to_string(),
        name: member.name,
        raft_addr: member.peer,
        public_url: member.url,
        voter: shards.node().members().configuration.voters.contains(&member.id),
        note: shards.node().inspect().quorum().summary,
    };
    Ok(Reply::of(200, &added))
}

/// Removes a member. Without `force`, refuses if the cluster would lose its majority.
async fn remove(shards: &Shards, call: &Call, member: &str) -> ApiResult<Reply> {
    let force = call.query("force").is_some_and(|force| force != "false");
    let member = member.to_owned();
    perform(shards, call, |node| async move { node.remove(&member, force).await }).await.map(reply)
}

/// Makes a voter a learner.
async fn demote(shards: &Shards, call: &Call, member: &str) -> ApiResult<Reply> {
    let LeaveRequest { force } = body(call)?;
    let member = member.to_owned();
    perform(shards, call, |node| async move { node.demote(&member, force).await }).await.map(reply)
}

/// Makes a member a voter, as soon as it has caught up.
async fn promote(shards: &Shards, call: &Call, member: &str) -> ApiResult<Reply> {
    let member = member.to_owned();
    perform(shards, call, |node| async move { node.promote(&member).await }).await.map(reply)
}

/// Replaces a member with another node.
async fn replace(shards: &Shards, call: &Call, member: &str) -> ApiResult<Reply> {
    let ReplaceRequest { address } = body(call)?;
    check_address(&address)?;
    let member = member.to_owned();
    perform(shards, call, |node| async move { node.replace(&member, &address).await }).await.map(reply)
}

/// Decides disputes for a member. The members that differ from it discard their states.
async fn trust(shards: &Shards, call: &Call, member: &str) -> ApiResult<Reply> {
    let TrustRequest { shard } = body(call)?;
    let member = member.to_owned();
    perform(shards, call, |node| async move { node.trust(&member, shard.map(ShardId)).await }).await.map(reply)
}

/// Transfers leadership to another node.
async fn transfer(shards: &Shards, call: &Call) -> ApiResult<Reply> {
    let TransferRequest { from, to, zone, group, timeout_ms } = body(call)?;
    check_leader(shards.node(), ShardId(group.unwrap_or(0)), from.as_deref())?;
    let timeout = time(timeout_ms, TRANSFER_MAX, "timeoutMs")?;
    if to.is_some() && zone.is_some() {
        let detail = "to and zone cannot be combined; send only one of them";
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("zone")));
    }
    let target = Target { name: to, zone };
    let hand_over = |node: Node| async move { node.hand_over(group.map(ShardId), &target, timeout).await };
    perform(shards, call, hand_over).await.map(reply)
}

/// Makes the leader step down. It does not become leader again for `holdMs`.
async fn step_down(shards: &Shards, call: &Call) -> ApiResult<Reply> {
    let StepDownRequest { from, hold_ms } = body(call)?;
    check_leader(shards.node(), ShardId(0), from.as_deref())?;
    let hold = time(hold_ms, HOLD, "holdMs")?;
    perform(shards, call, |node| async move { node.step_down(hold).await }).await.map(reply)
}

/// Refuses a request that is meant for a member which no longer leads `shard`, as far as this node knows.
fn check_leader(node: &Node, shard: ShardId, meant: Option<&str>) -> ApiResult<()> {
    let leader = || node.member(node.leader(shard)).map(|member| member.name);
    match meant.filter(|meant| leader().as_deref() != Some(meant)) {
        Some(meant) => Err(Box::new(
            Problem::new(Code::TransferFailed, format!("{meant} does not lead shard {}", shard.0)).field("from"),
        )),
        None => Ok(()),
    }
}

fn read_addresses(body: &[u8]) -> Option<Vec<String>> {
    let JoinRequest { addresses } = serde_json::from_slice(body).ok()?;
    let are_valid = addresses.iter().all(|address| is_address(address));
    ((1..=ADDRESSES_MAX).contains(&addresses.len()) && are_valid).then_some(addresses)
}

fn check_address(address: &str) -> ApiResult<()> {
    if is_address(address) {
        return Ok(());
    }
    let detail = "address must be the peer address of a node, as host:port";
    Err(Box::new(Problem::new(Code::InvalidField, detail).field("address")))
}

fn is_address(address: &str) -> bool {
    let parts = address.rsplit_once(':');
    parts.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0))
}

fn time(given: Option<u64>, default: Millis, field: &'static str) -> ApiResult<Millis> {
    match given {
        None => Ok(default),
        Some(ms) if ms <= ACTION_MS_MAX => Ok(Millis(ms)),
        Some(_) => {
            let detail = format!("{field} must be at most {} (1 hour)", ACTION_MS_MAX);
            Err(Box::new(Problem::new(Code::InvalidField, detail).field(field)))
        }
    }
}
