//! Decides whether a request may reach its handler.

use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use auth::rate_limits::Client;
use auth::{Action, Credentials, Principal, token_of};
use config::settings::DashboardMode;
use hyper::Method;
use hyper::header::{HOST, HeaderValue, ORIGIN};
use hyper::http::request::Parts;
use queue::search::ALL_TENANTS;
use transport::Source;

use crate::audit::Audit;
use crate::call::named_tenants;
use crate::compat::dialect::action_with_role;
use crate::context::Context;
use crate::credentials::{Token, check_is_dashboard, is_from_dashboard};
use crate::route::Matched;

/// Authenticates a request, checks its rights, and takes a token from its rate limit. Returns its action too.
pub(super) async fn admit(
    ctx: &Context,
    audit: &Audit,
    matched: &Matched<'_>,
    head: &Parts,
    from: Source,
) -> ApiResult<(Arc<Principal>, Action)> {
    let state = &*ctx.state;
    let settings = &state.settings;
    let changes = !matches!(head.method, Method::GET | Method::HEAD);
    let action = action_with_role(matched.route.action, &head.headers, settings.http.trusts_role_header);
    let is_sign_in = head.uri.path().starts_with("/ui/");
    if changes && settings.dashboard.mode == DashboardMode::ReadOnly && !is_sign_in && is_from_dashboard(&head.headers)
    {
        let detail = "the dashboard of this node is read-only (ui); use the API or the command line";
        return Err(Box::new(Problem::new(Code::DashboardReadOnly, detail)));
    }
    let token = if action == Action::Open { None } else { Token::of(state.node(), head) };
    if changes && token.as_ref().is_some_and(|token| token.by_cookie) {
        check_is_dashboard(&state.site, head)?;
    }
    let authorization = token.as_ref().map(|token| &*token.authorization);
    let by_socket = from == Source::Socket;
    // Browsers cannot connect to the socket.
    if action != Action::Open && !by_socket {
        let header = |name| head.headers.get(name).map(|value: &HeaderValue| value.to_str().unwrap_or(""));
        let host = header(HOST).or(head.uri.host());
        let foreign = header(ORIGIN).filter(|origin| !state.site.is_own(origin, host));
        state.auth.check_origin(host, foreign, changes, authorization)?;
    }
    let mut names = named_tenants(head).filter(|_| action != Action::Open);
    let tenant = names.next();
    // The parameter may choose one tenant for a client whose header names all.
    if names.any(|other| other != ALL_TENANTS && Some(other) != tenant) {
        let detail = "the request names different tenants in its URL or its headers; name one";
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("tenant")));
    }
    let principal = match authorization {
        None if by_socket => state.auth.owner(action, tenant.as_deref())?,
        _ => {
            let credentials = Credentials { authorization, tenant: tenant.as_deref(), from: from.address() };
            let authenticated = state.auth.authenticate(action, &credentials).await;
            authenticated.inspect_err(|problem| audit.record_refusal(matched, head, from, authorization, problem))?
        }
    };
    if *principal.tenant == *ALL_TENANTS && !matched.route.is_of_all_tenants {
        if tenant.is_none() {
            return Err(principal.no_tenant());
        }
        let detail = "only the usage and the lists of tasks, dead letters and queues show all tenants; name one tenant";
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("tenant")));
    }
    // An operator's token also has a tenant of its own, which is rarely the one that the operator has in mind.
    if matched.route.is_destructive && tenant.is_none() && principal.may(Action::Operate) && !state.auth.is_open() {
        Box::pin(ctx.service.queues.tenants.check_is_only(&principal.tenant)).await?;
    }
    if changes && head.headers.contains_key(hyper::header::IF_MATCH) && !matched.route.query.contains(&"ifMatch") {
        let detail = "this route checks no version, so it would also change a newer one; remove If-Match";
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("If-Match")));
    }
    if settings.read_only && matched.changes_the_cluster() {
        let detail = "this node accepts no cluster actions (readOnly); use another node";
        return Err(Box::new(Problem::new(Code::ReadOnlyNode, detail)));
    }
    if let Some(quota) = matched.route.quota {
        let limits = &state.rate_limits;
        let client = || Client::of(&token_of(authorization).unwrap_or_default());
        limits.take(quota, client).map_err(|wait| limits.problem(quota, wait))?;
    }
    Ok((principal, action))
}
