//! Signing in to the dashboard. The browser keeps the token in a cookie, so every node of the cluster accepts it, and
//! the server stores nothing.

use api::v1::dashboard::session::{Me, Mode, Permission, Permissions, SignIn};
use api::v1::{NoBody, SignInBody};
use api::{ApiResult, Code, Problem};
use auth::{Access, Principal};
use cluster::view::BUILD;
use config::settings::DashboardMode;
use hyper::Method;
use hyper::header::{CACHE_CONTROL, HeaderValue, ORIGIN, SET_COOKIE};
use service::checks::no_unknown_field;
use service::error::invalid_body;

use crate::call::Call;
use crate::credentials::{NO_TENANT, Rights, Token, check_is_dashboard, cookie_name};
use crate::dashboard::files::check_has_dashboard;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route, ready};
use crate::state::HttpState;

/// Maximum size of a cookie's value. Browsers store 4,096 bytes with its name and attributes.
const TOKEN_BYTES_MAX: usize = 3_800;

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
    let value = escaped(token);
    if value.len() > TOKEN_BYTES_MAX {
        let detail = format!("the token has {} bytes; a cookie holds {TOKEN_BYTES_MAX}", value.len());
        return Err(Box::new(Problem::new(Code::TokenTooLong, detail).field("token")));
    }
    let rights = Rights::of_token(&state.auth, token, call.from);
    let principal = state.auth.authenticate(Access::Any, &rights.credentials()).await?;
    let reply = describe(state, &principal, &rights, SignIn::Cookie);
    Ok(reply.headers([(SET_COOKIE, cookie(state, &value, "", call))]))
}

/// Removes the cookie.
fn sign_out(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    check_is_dashboard(&state.site, &call.head)?;
    let body: NoBody<'_> = call.json()?;
    no_unknown_field(body.unknown.as_deref())?;
    Ok(Reply::empty(204).headers([(SET_COOKIE, cookie(state, "", "; Max-Age=0", call))]))
}

fn cookie(state: &HttpState, value: &str, end: &str, call: &Call) -> HeaderValue {
    let prefix = state.site.prefix(&call.head.headers, call.from);
    // The browser tells in `Origin` whether it uses TLS, also through a proxy.
    let origin = call.head.headers.get(ORIGIN).and_then(|origin| origin.to_str().ok()).unwrap_or_default();
    let secure = if origin.starts_with("https://") { "; Secure" } else { "" };
    let name = cookie_name(state.node());
    let text = format!("{name}={value}; Path={prefix}/; HttpOnly; SameSite=Strict{secure}{end}");
    HeaderValue::try_from(text).expect("the parts need no escapes")
}

fn me(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    check_has_dashboard(&state.settings)?;
    let sign_in = match Token::of(state.node(), &call.head) {
        _ if state.auth.is_open() => SignIn::None,
        Some(Token { by_cookie: true, .. }) => SignIn::Cookie,
        _ => SignIn::Header,
    };
    Ok(describe(state, &call.principal, &Rights::of(state, call), sign_in))
}

/// Returns who uses the dashboard, and what the token permits.
fn describe(state: &HttpState, principal: &Principal, rights: &Rights<'_>, sign_in: SignIn) -> Reply {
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
            _ if access == Access::Any && principal.tenant.is_empty() => Some(NO_TENANT.into()),
            _ => rights.refusal(access),
        };
        Permission { allowed: reason.is_none(), reason }
    };
    let me = Me {
        subject: principal.subject.to_string(),
        tenant_id: principal.tenant.to_string(),
        cluster_role: principal.cluster_role.map(|role| role.name()),
        sign_in,
        node: state.node().identity().node.clone(),
        cluster_id: state.node().cluster().map(|cluster| cluster.id.to_string()),
        build: BUILD,
        ui: if is_read_only { Mode::ReadOnly } else { Mode::Full },
        public_url: settings.node.url.clone(),
        permissions: Permissions {
            view: permission(Access::Any, Changes::Nothing),
            view_payloads: permission(Access::Any, Changes::Nothing),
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

/// Escapes what a cookie cannot contain.
fn escaped(token: &str) -> String {
    let mut value = String::with_capacity(token.len());
    for byte in token.bytes() {
        match byte {
            b'%' | b'"' | b',' | b';' | b'\\' | 0..=0x20 | 0x7f.. => value.push_str(&format!("%{byte:02x}")),
            _ => value.push(char::from(byte)),
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::path::decode;

    #[test]
    fn every_token_fits_a_cookie() {
        for token in ["plain.Token-1_=", "a b;c,d%41\"\\", "schlüssel"] {
            let value = escaped(token);
            assert!(value.bytes().all(|byte| byte.is_ascii_graphic() && !b"\",;\\".contains(&byte)), "{value}");
            assert_eq!(decode(&value).as_deref(), Some(token));
        }
    }
}
