//! Routes about the token of the request: its rights, and the reason why it is refused.

use api::v1::resources::{TokenExplanation, TokenPermission, Whoami};
use api::{ApiResult, Code};
use auth::{Access, Credentials, EventTypes, Principal, no_tenant, scope};
use hyper::Method;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use service::shards::Node;

use crate::call::Call;
use crate::credentials::Rights;
use crate::reads::check_parameters;
use crate::reply::Reply;
use crate::route::{Route, ready};
use crate::state::HttpState;

/// The kinds of requests that an explanation lists.
const ACTIONS: [(&str, Access); 13] = [
    ("read tasks and queues", Access::Any),
    ("create tasks", Access::Producer),
    ("claim tasks", Access::Worker(scope::CLAIM)),
    ("extend leases", Access::Worker(scope::HEARTBEAT)),
    ("release tasks", Access::Worker(scope::ABANDON)),
    ("fail attempts", Access::Worker(scope::NACK)),
    ("submit results", Access::Worker(scope::RESULT)),
    ("subscribe to queues", Access::Worker(scope::SUBSCRIBE)),
    ("read policies and operations", Access::AdminRead),
    ("administer the tenant", Access::Admin),
    ("view the cluster", Access::Viewer),
    ("operate the cluster", Access::Operator),
    ("administer the cluster", Access::ClusterAdmin),
];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/whoami", Access::Any, |ctx, call, _| ready(whoami(ctx.shards.node(), call)))
            .named("whoami", "Read the rights of the token")
            .returns::<Whoami>(200),
        Route::new(Method::GET, "/v1/codeq/whoami/explain", Access::Open, |ctx, call, _| {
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
    (action, access): (&'static str, Access),
) -> TokenPermission {
    let reason = match state.auth.allows(access, credentials) {
        // The token is valid, so only the provider of this side does not know it.
        Err(problem) if problem.code == Code::InvalidCredentials => Some(match access {
            Access::Worker(_) if owner.subject.is_empty() => "a worker's token requires a subject".into(),
            Access::Worker(_) => "the provider of workers does not accept the token".into(),
            _ => "the provider of producers does not accept the token".into(),
        }),
        Err(problem) => Some(problem.detail),
        Ok(()) if access == Access::Any && owner.tenant.is_empty() && !owner.operates() => {
            Some(no_tenant(owner).detail)
        }
        Ok(()) => None,
    };
    TokenPermission { action, allowed: reason.is_none(), reason }
}

fn rights_of(principal: &Principal, node: &Node) -> Whoami {
    let role = principal.is_admin.then_some("admin").or(principal.read_only.map(|role| role.name()));
    Whoami {
        subject: principal.subject.to_string(),
        tenant_id: principal.tenant.to_string(),
        roles: role.into_iter().collect(),
        cluster_role: principal.cluster_role.map(|role| role.name()),
        scopes: principal.scopes().map(str::to_owned).collect(),
        event_types: match &principal.event_types {
            EventTypes::Any => vec!["*".into()],
            EventTypes::Listed(listed) => listed.iter().cloned().collect(),
        },
        node: node.identity().node.to_string(),
    }
}
