//! Routes about the token of the request: its rights, and the reason why it is refused.

use api::v1::resources::{TokenExplanation, TokenPermission, Whoami};
use api::{ApiResult, Code};
use auth::{Action, Credentials, Principal};
use hyper::Method;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use service::shards::Node;

use crate::call::Call;
use crate::reads::check_parameters;
use crate::reply::Reply;
use crate::rights::Rights;
use crate::route::{Route, ready};
use crate::state::HttpState;

/// The kinds of requests that an explanation lists.
const ACTIONS: [(&str, Action); 14] = [
    ("read tasks and queues", Action::ReadTask),
    ("create tasks", Action::Create),
    ("claim tasks", Action::Claim),
    ("extend leases", Action::Extend),
    ("release tasks", Action::Release),
    ("fail attempts", Action::Nack),
    ("submit results", Action::Complete),
    ("subscribe to queues", Action::Subscribe),
    ("read policies and operations", Action::Inspect),
    ("redrive, cancel and pause", Action::Control),
    ("administer the tenant", Action::Administer),
    ("view the cluster", Action::ViewCluster),
    ("operate the cluster", Action::Operate),
    ("administer the cluster", Action::AdministerCluster),
];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/whoami", Action::Identify, |ctx, call, _| {
            ready(whoami(ctx.shards.node(), call))
        })
        .named("whoami", "Read the rights of the token")
        .returns::<Whoami>(200),
        Route::new(Method::GET, "/v1/codeq/whoami/explain", Action::Open, |ctx, call, _| {
            Box::pin(explain(&ctx.state, call))
        })
        .named("explainToken", "Explain why the token of the request is refused, or what it may do")
        .returns::<TokenExplanation>(200),
    ]
}

fn whoami(node: &Node, call: &Call) -> ApiResult<Reply> {
    check_parameters(call)?;
    Ok(Reply::of(200, &rights_of(&call.principal, node)))
}

/// Needs no valid token, because its purpose is to explain an invalid one.
async fn explain(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    check_parameters(call)?;
    let rights = Rights::of(state, call);
    let credentials = rights.credentials();
    let (owner, diagnosis) = state.auth.explain(&credentials).await;
    let permissions =
        |owner: &Principal| ACTIONS.iter().map(|action| permission(state, &credentials, owner, *action)).collect();
    let explanation = TokenExplanation {
        accepted: owner.is_ok(),
        code: owner.as_ref().err().map(|problem| problem.code.name()),
        reason: owner.is_err().then_some(diagnosis.reason),
        claims: diagnosis.claims,
        rules: diagnosis.rules,
        rights: owner.as_deref().ok().map(|owner| rights_of(owner, state.node())),
        permissions: owner.as_deref().map(permissions).unwrap_or_default(),
    };
    Ok(Reply::of(200, &explanation).headers([(CACHE_CONTROL, HeaderValue::from_static("no-store"))]))
}

fn permission(
    state: &HttpState,
    credentials: &Credentials<'_>,
    owner: &Principal,
    (name, action): (&'static str, Action),
) -> TokenPermission {
    let reason = match state.auth.allows(action, credentials) {
        // The token is valid, so only the provider of this side does not know it.
        Err(problem) if problem.code == Code::InvalidCredentials => Some(match action.is_work() {
            true if owner.subject.is_empty() => "a worker's token requires a subject".into(),
            true => "the provider of workers does not accept the token".into(),
            false => "the provider of producers does not accept the token".into(),
        }),
        // An operator lists all tenants.
        Err(_) if action == Action::ReadTask && owner.may(Action::Operate) => None,
        Err(problem) => Some(problem.detail),
        Ok(()) => None,
    };
    TokenPermission { action: name, allowed: reason.is_none(), reason }
}

fn rights_of(principal: &Principal, node: &Node) -> Whoami {
    let texts = |texts: Vec<&str>| texts.into_iter().map(str::to_owned).collect();
    let exportable = principal.narrow(Action::ReadPayloads, principal.narrow::<String>(Action::List, None));
    Whoami {
        subject: principal.subject.to_string(),
        tenant_id: principal.tenant.to_string(),
        tenants: texts(principal.choice_of_tenants()),
        roles: principal.role().into_iter().collect(),
        cluster_role: principal.cluster_role().map(|role| role.name()),
        scopes: principal.scopes().map(str::to_owned).collect(),
        event_types: texts(principal.event_types()),
        readable_queues: exportable.map_or_else(|| vec!["*".into()], Vec::from_iter),
        node: node.identity().node.to_string(),
    }
}
