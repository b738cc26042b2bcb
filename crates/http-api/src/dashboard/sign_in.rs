//! Signing in to the dashboard. The browser keeps the token in a cookie, so every node of the cluster accepts it, and
//! the server stores nothing.

use api::ApiResult;
use api::v1::dashboard::session::{Me, Mode, Permission, Permissions, SignIn, SsoSession};
use api::v1::{NoBody, SignInBody};
use auth::{Action, Principal};
use cluster::view::BUILD;
use config::settings::DashboardMode;
use hyper::Method;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use service::checks::no_unknown_field;
use service::error::invalid_body;

use crate::call::Call;
use crate::cookies::Cookie;
use crate::credentials::{Token, check_is_dashboard};
use crate::dashboard::files::check_has_dashboard;
use crate::dashboard::sso::{end_single_sign_on, session};
use crate::reply::Reply;
use crate::rights::Rights;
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
        Route::new(Method::POST, "/ui/login", Action::Open, |ctx, call, _| Box::pin(sign_in(&ctx.state, call)))
            .named("signIn", "Sign in to the dashboard")
            .takes::<SignInBody<'_>>()
            .returns::<Me>(200),
        Route::new(Method::POST, "/ui/logout", Action::Open, |ctx, call, _| ready(sign_out(&ctx.state, call)))
            .named("signOut", "Sign out of the dashboard")
            .may_take::<NoBody<'_>>()
            .responds(204, ResponseBody::Nothing),
        Route::new(Method::GET, "/ui/me", Action::ViewStatus, |ctx, call, _| ready(me(&ctx.state, call)))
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
    let principal = state.auth.authenticate(Action::ViewStatus, &rights.credentials()).await?;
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
    let permission = |action: Action, changes: Changes| {
        let reason = match changes {
            Changes::Tasks | Changes::Cluster if is_read_only => {
                Some("the dashboard of this node is read-only (ui)".into())
            }
            Changes::Cluster if settings.read_only => {
                Some("this node accepts no cluster actions (readOnly); use another node".into())
            }
            // Such a token is unknown to the provider of producers, which would call it invalid.
            _ if principal.tenant.is_empty() && action.is_of_tenant() => Some(principal.no_tenant().detail),
            _ => rights.refusal(action),
        };
        Permission { allowed: reason.is_none(), reason }
    };
    let me = Me {
        subject: principal.subject.to_string(),
        tenant_id: principal.tenant.to_string(),
        tenants: principal.choice_of_tenants().into_iter().map(str::to_owned).collect(),
        cluster_role: principal.cluster_role().map(|role| role.name()),
        sign_in,
        sso,
        node: state.node().identity().node.clone(),
        cluster_id: state.node().cluster().map(|cluster| cluster.id.to_string()),
        build: BUILD,
        ui: if is_read_only { Mode::ReadOnly } else { Mode::Full },
        public_url: settings.node.url.clone(),
        permissions: Permissions {
            view: permission(Action::List, Changes::Nothing),
            view_payloads: permission(Action::ReadPayloads, Changes::Nothing),
            produce: permission(Action::Manage, Changes::Tasks),
            inspect: permission(Action::Inspect, Changes::Nothing),
            operate: permission(Action::Control, Changes::Tasks),
            administer: permission(Action::Administer, Changes::Tasks),
            delete: permission(Action::Administer, Changes::Tasks),
            cluster_view: permission(Action::ViewCluster, Changes::Nothing),
            cluster_operate: permission(Action::Operate, Changes::Cluster),
            cluster_admin: permission(Action::AdministerCluster, Changes::Cluster),
        },
    };
    Reply::of(200, &me).headers([(CACHE_CONTROL, HeaderValue::from_static("no-store"))])
}
