//! Signing in to the dashboard. The browser keeps the token in a cookie, so every node of the cluster accepts it, and
//! the server stores nothing.

use api::ApiResult;
use api::v1::dashboard::session::{Me, Mode, Permission, Permissions, SignIn, SsoSession};
use api::v1::{NoBody, SignInBody};
use auth::{Access, Principal, no_tenant};
use cluster::view::BUILD;
use config::settings::DashboardMode;
use hyper::Method;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use service::checks::no_unknown_field;
use service::error::invalid_body;

use crate::call::Call;
use crate::cookies::Cookie;
use crate::credentials::{Rights, Token, check_is_dashboard};
use crate::dashboard::files::check_has_dashboard;
use crate::dashboard::sso::{end_single_sign_on, session};
use crate::reply::Reply;
use crate::route::{ResponseBody, Route, ready};
use crate::state::HttpState;

/// What a permission changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Changes {
    Nothing,
    Tasks,
    Cluster,
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::POST, "/ui/login", Access::Open, |ctx, call, _| Box::pin(sign_in(&ctx.state, call)))
            .named("signIn", "Sign in to the dashboard")
            .takes::<SignInBody<'_>>()
            .returns::<Me>(200),
        Route::new(Method::POST, "/ui/logout", Access::Open, |ctx, call, _| ready(sign_out(&ctx.state, call)))
            .named("signOut", "Sign out of the dashboard")
            .may_take::<NoBody<'_>>()
            .responds(204, ResponseBody::Nothing),
        Route::new(Method::GET, "/ui/me", Access::Any, |ctx, call, _| ready(me(&ctx.state, call)))
            .named("getSession", "Read who uses the dashboard, and what it may do")
            .returns::<Me>(200),
    ]
}

/// Checks a token, and stores it in a cookie.
async fn sign_in(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    check_has_dashboard(&state.settings)?;
    let body: SignInBody<'_> = call.required_json()?;
    check_is_dashboard(&state.site, &call.head)?;
    no_unknown_field(body.unknown.as_deref())?;
    let token = body.token.as_deref().map(str::trim).filter(|token| !token.is_empty());
    let token = token.ok_or_else(|| invalid_body("token is required"))?;
    let mut jar = state.jar(&call.head, call.from);
    jar.set(Cookie::Token, token)?;
    let rights = Rights::of_token(&state.auth, token, call.from);
    let principal = state.auth.authenticate(Access::Any, &rights.credentials()).await?;
    // Otherwise an earlier single sign-on would replace this token when it expires.
    end_single_sign_on(state, &mut jar);
    Ok(describe(state, &principal, &rights, SignIn::Cookie, None).headers(jar.into_headers()))
}

/// Removes the cookies.
fn sign_out(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    check_is_dashboard(&state.site, &call.head)?;
    call.no_body()?;
    let mut jar = state.jar(&call.head, call.from);
    jar.remove(Cookie::Token);
    end_single_sign_on(state, &mut jar);
    Ok(Reply::empty(204).headers(jar.into_headers()))
}

fn me(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    check_has_dashboard(&state.settings)?;
    let sign_in = match Token::of(state.node(), &call.head) {
        _ if state.auth.is_open() => SignIn::None,
        Some(Token { by_cookie: true, .. }) => SignIn::Cookie,
        _ => SignIn::Header,
    };
    let sso = if matches!(sign_in, SignIn::Cookie) { session(state, call) } else { None };
    Ok(describe(state, &call.principal, &Rights::of(state, call), sign_in, sso))
}

/// Returns who uses the dashboard, and what the token permits.
fn describe(
    state: &HttpState,
    principal: &Principal,
    rights: &Rights<'_>,
    sign_in: SignIn,
    sso: Option<SsoSession>,
) -> Reply {
    let settings = &state.settings;
    let is_read_only = settings.dashboard.mode == DashboardMode::ReadOnly;
    let permission = |access: Access, changes: Changes| {
        let reason = match changes {
            Changes::Tasks | Changes::Cluster if is_read_only => {
                Some("the dashboard of this node is read-only (ui)".into())
            }
            Changes::Cluster if settings.read_only => {
                Some("this node accepts no cluster actions (readOnly); use another node".into())
            }
            // Such a token is unknown to the provider of producers, which would call it invalid.
            _ if principal.tenant.is_empty() && (access == Access::Any || matches!(changes, Changes::Tasks)) => {
                Some(no_tenant(principal).detail)
            }
            _ => rights.refusal(access),
        };
        Permission { allowed: reason.is_none(), reason }
    };
    let me = Me {
        subject: principal.subject.to_string(),
        tenant_id: principal.tenant.to_string(),
        cluster_role: principal.cluster_role.map(|role| role.name()),
        sign_in,
        sso,
        node: state.node().identity().node.clone(),
        cluster_id: state.node().cluster().map(|cluster| cluster.id.to_string()),
        build: BUILD,
        ui: if is_read_only { Mode::ReadOnly } else { Mode::Full },
        public_url: settings.node.url.clone(),
        permissions: Permissions {
            view: permission(Access::Any, Changes::Nothing),
            view_payloads: match principal.check_reads_payloads() {
                Ok(()) => permission(Access::Any, Changes::Nothing),
                Err(problem) => Permission { allowed: false, reason: Some(problem.detail) },
            },
            produce: permission(Access::Producer, Changes::Tasks),
            operate: permission(Access::Admin, Changes::Tasks),
            delete: permission(Access::Admin, Changes::Tasks),
            cluster_view: permission(Access::Viewer, Changes::Nothing),
            cluster_operate: permission(Access::Operator, Changes::Cluster),
            cluster_admin: permission(Access::ClusterAdmin, Changes::Cluster),
        },
    };
    Reply::of(200, &me).headers([(CACHE_CONTROL, HeaderValue::from_static("no-store"))])
}
