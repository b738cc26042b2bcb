//! Decides whether a request may reach its handler.

use std::sync::Arc;

use api::{ApiResult, Code, Problem};
use auth::rate_limits::Client;
use auth::{Access, Credentials, Principal, no_tenant, token_of};
use config::settings::DashboardMode;
use hyper::Method;
use hyper::header::{HOST, HeaderValue, ORIGIN};
use hyper::http::request::Parts;
use queue::search::ALL_TENANTS;
use transport::Source;

use crate::audit::Audit;
use crate::call::named_tenant;
use crate::compat::dialect::access_with_role;
use crate::credentials::{Token, check_is_dashboard, is_from_dashboard};
use crate::route::Matched;
use crate::state::HttpState;

/// Authenticates a request, checks its rights, and takes a token from its rate limit.
pub(super) async fn admit(
    state: &HttpState,
    audit: &Audit,
    matched: &Matched<'_>,
    head: &Parts,
    from: Source,
) -> ApiResult<Arc<Principal>> {
    let settings = &state.settings;
    let changes = !matches!(head.method, Method::GET | Method::HEAD);
    let access = match matched.route.access {
        Access::Metrics if !settings.metrics_need_token => Access::Open,
        access => access_with_role(access, &head.headers, settings.http.trusts_role_header),
    };
    let access = if access == Access::Admin && !changes { Access::AdminRead } else { access };
    let is_sign_in = head.uri.path().starts_with("/ui/");
    if changes && settings.dashboard.mode == DashboardMode::ReadOnly && !is_sign_in && is_from_dashboard(&head.headers)
    {
        let detail = "the dashboard of this node is read-only (ui); use the API or the command line";
        return Err(Box::new(Problem::new(Code::DashboardReadOnly, detail)));
    }
    let token = if access == Access::Open { None } else { Token::of(state.node(), head) };
    if changes && token.as_ref().is_some_and(|token| token.by_cookie) {
        check_is_dashboard(&state.site, head)?;
    }
    let authorization = token.as_ref().map(|token| &*token.authorization);
    let by_socket = from == Source::Socket;
    // Browsers cannot connect to the socket.
    if access != Access::Open && !by_socket {
        let header = |name| head.headers.get(name).map(|value: &HeaderValue| value.to_str().unwrap_or(""));
        let host = header(HOST).or(head.uri.host());
        let foreign = header(ORIGIN).filter(|origin| !state.site.is_own(origin, host));
        state.auth.check_origin(host, foreign, changes, authorization)?;
    }
    let tenant = if access == Access::Open { None } else { named_tenant(head) };
    let mut principal = match authorization {
        None if by_socket => state.auth.owner(access, tenant.as_deref())?,
        _ => {
            let credentials = Credentials { authorization, tenant: tenant.as_deref(), from: from.address() };
            let authenticated = state.auth.authenticate(access, &credentials).await;
            authenticated.inspect_err(|problem| audit.record_refusal(matched, head, from, authorization, problem))?
        }
    };
    // An empty list would suggest that no tenant has any tasks.
    if principal.tenant.is_empty() && matched.route.reads_a_tenant() {
        if !(principal.operates() && matched.route.shows_all_tenants()) {
            return Err(no_tenant(&principal));
        }
        principal = Arc::new(principal.in_tenant(ALL_TENANTS));
    }
    if matched.route.shows_payloads {
        principal.check_reads_payloads()?;
    }
    if *principal.tenant == *ALL_TENANTS && !matched.route.shows_all_tenants() {
        let detail = "only the lists of tasks, dead letters and queues show all tenants; name one tenant";
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("tenant")));
    }
    if settings.read_only && matched.is_action() {
        let detail = "this node accepts no cluster actions (readOnly); use another node";
        return Err(Box::new(Problem::new(Code::ReadOnlyNode, detail)));
    }
    if let Some(quota) = matched.route.quota {
        let limits = &state.rate_limits;
        let client = || Client::of(&token_of(authorization).unwrap_or_default());
        limits.take(quota, client).map_err(|wait| limits.problem(quota, wait))?;
    }
    Ok(principal)
}
