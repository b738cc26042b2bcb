//! What the routes that change the cluster share: the actor, the wait, and the responses.

use api::v1::cluster::members::{ACTION_MS_MAX, ActionDone};
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::Millis;
use cluster::{Actor, Done, Numbers, Refused, Right};
use serde::Deserialize;
use service::error::invalid_body;
use service::shards::{Node, Shards};

use crate::call::Call;
use crate::reply::Reply;

/// Runs an action with the name and the rights of the request's principal, and waits for it at most `?wait=` seconds.
/// The action continues after the wait has ended.
pub(super) async fn perform<T, F>(shards: &Shards, call: &Call, action: impl FnOnce(Node) -> F) -> ApiResult<T>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Refused>> + Send + 'static,
{
    shards.check_running()?;
    let wait = read_wait(call)?;
    let action = tokio::spawn(action(on_behalf_of(shards.node(), call)));
    let outcome = match wait {
        None => action.await,
        Some(wait) => tokio::time::timeout(wait.to_std(), action).await.map_err(|_| still_in_progress(wait))?,
    };
    // The panic is already logged. The outcome of the action is unknown.
    let panicked = |_| Problem::new(Code::OutcomeUnknown, "the action ended unexpectedly; see the server's log");
    outcome.map_err(panicked)?.map_err(|refused| problem(&refused))
}

fn read_wait(call: &Call) -> ApiResult<Option<Millis>> {
    let Some(wait) = call.query("wait") else { return Ok(None) };
    match wait.trim_end_matches('s').parse::<f64>() {
        Ok(seconds) if (0.0..=ACTION_MS_MAX as f64 / 1000.0).contains(&seconds) => {
            Ok(Some(Millis((seconds * 1000.0) as u64)))
        }
        _ => {
            let detail = "wait must be a number of seconds between 0 and 3600";
            Err(Box::new(Problem::new(Code::InvalidField, detail).field("wait")))
        }
    }
}

fn still_in_progress(Millis(ms): Millis) -> Problem {
    let detail = format!(
        "the action did not finish within {ms} ms and is still in progress; list the members to see its result"
    );
    Problem::new(Code::OutcomeUnknown, detail)
}

/// Returns a handle of the node that acts with the name and the rights of the request's principal.
pub(super) fn on_behalf_of(node: &Node, call: &Call) -> Node {
    let right = match (call.principal.may(Action::AdministerCluster), call.principal.may(Action::Operate)) {
        (true, _) => Right::Administer,
        (false, true) => Right::Operate,
        (false, false) => Right::Look,
    };
    node.on_behalf_of(Actor { name: call.principal.subject.to_string(), right })
}

/// Parses the body of an action. An empty body counts as an object without fields.
pub(super) fn body<'a, T: Deserialize<'a> + Default>(call: &'a Call) -> ApiResult<T> {
    if call.body.iter().all(u8::is_ascii_whitespace) {
        return Ok(T::default());
    }
    serde_json::from_slice(&call.body).map_err(|error| invalid_body(error.to_string()))
}

/// Returns the response to a finished action.
pub(super) fn reply(done: Done) -> Reply {
    let body = ActionDone {
        ok: true,
        leader: done.leader,
        term: done.term.0,
        position: done.position.map(|position| position.to_string()),
        duration_ms: done.took.0,
        note: done.note,
    };
    Reply::of(200, &body).at_all(done.position)
}

fn fields(numbers: &Numbers) -> Vec<(&'static str, u64)> {
    let Numbers { group, voters, alive, needed } = *numbers;
    vec![("group", group.into()), ("voters", voters as u64), ("alive", alive as u64), ("needed", needed as u64)]
}

/// The problem for a refused action.
pub(super) fn problem(refused: &Refused) -> Box<Problem> {
    let code = match refused {
        Refused::SingleMode => Code::SingleMode,
        Refused::NoLeader => Code::NoLeader,
        Refused::Busy => Code::Overloaded,
        Refused::UnknownMember(_) => Code::UnknownMember,
        Refused::UnknownGroup(_) => Code::UnknownGroup,
        Refused::NotVoter(_) => Code::NotVoter,
        Refused::Guard(_) => Code::QuorumGuard,
        Refused::TransferFailed(_) => Code::TransferFailed,
        Refused::NotAdmitted(_) => Code::NotJoined,
        Refused::VotesAlready(_) | Refused::AmbiguousName(_) => Code::NameInUse,
        Refused::UnknownToken(_) => Code::UnknownToken,
        Refused::TooManyTokens(_) => Code::TooManyTokens,
        Refused::NotAllowed(_) => Code::OperatorRequired,
        Refused::NotTrusted(_) => Code::NotTrusted,
        Refused::Unknown => Code::OutcomeUnknown,
    };
    let problem = Problem::new(code, refused.to_string());
    let problem = if code.status() == 503 { problem.retry_after(1000) } else { problem };
    Box::new(match refused {
        Refused::Guard(numbers) => {
            let hint = match numbers.voters {
                0 => "the last voter cannot leave the cluster; to shut down the cluster, stop this node",
                _ => {
                    "restart a voter that is down, or remove that voter first; to skip this check, use --force \
                      (HTTP: force=true)"
                }
            };
            Problem { numbers: fields(numbers), hint: Some(hint.into()), ..problem }
        }
        Refused::NotAdmitted(_) => Problem {
            hint: Some(
                "start the node without a cluster and with this cluster's --shards, and check that this node can reach \
                 its peer address (--raft-advertise)"
                    .into(),
            ),
            ..problem
        },
        Refused::UnknownMember(_) => {
            Problem { hint: Some("run codeq member list to see the names of all members".into()), ..problem }
        }
        Refused::VotesAlready(_) => {
            let hint = "to have one member fewer, remove the other member; to replace it, start a new node";
            Problem { hint: Some(hint.into()), ..problem }
        }
        Refused::TransferFailed(_) => {
            let hint = "run codeq member list to see which members are unreachable or lack log entries";
            Problem { hint: Some(hint.into()), ..problem }
        }
        _ => problem,
    })
}
