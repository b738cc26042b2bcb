//! Single sign-on to the dashboard.
//!
//! 1. `start` returns the provider's page, which the browser opens.
//! 2. The provider sends the browser back to the dashboard's page `sso/callback`, which passes its query to `finish`.
//!    The redirect itself cannot finish: it comes from another site, so it has no cookies.
//! 3. `finish` stores the token in the same cookie as a pasted one, and `refresh` replaces it before it expires.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::v1::dashboard::session::{SsoOffer, SsoRedirect, SsoSession};
use api::v1::{NoBody, SsoFinishBody, SsoStartBody};
use api::{ApiResult, Code, Problem};
use auth::Action;
use config::settings::{SsoSettings, SsoToken};
use hyper::Method;
use service::checks::no_unknown_field;
use service::error::invalid_body;
use url::form_urlencoded;

use crate::call::Call;
use crate::cookies::{Cookie, Jar};
use crate::credentials::check_is_dashboard;
use crate::dashboard::files::check_has_dashboard;
use crate::oidc::attempt::{Attempt, random};
use crate::oidc::claims::Claims;
use crate::oidc::provider::{Provider, Refusal, Tokens};
use crate::reply::Reply;
use crate::rights::Rights;
use crate::route::{ResponseBody, Route, ready};
use crate::state::HttpState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/ui/sso", Action::Open, |ctx, _, _| ready(offer(&ctx.state)))
            .named("getSso", "Read whether the dashboard offers single sign-on")
            .returns::<SsoOffer>(200),
        Route::new(Method::POST, "/ui/sso/start", Action::Open, |ctx, call, _| Box::pin(start(&ctx.state, call)))
            .named("startSso", "Start a single sign-on to the dashboard")
            .may_take::<SsoStartBody<'_>>()
            .returns::<SsoRedirect>(200),
        Route::new(Method::POST, "/ui/sso/finish", Action::Open, |ctx, call, _| Box::pin(finish(&ctx.state, call)))
            .named("finishSso", "Finish a single sign-on with the identity provider's answer")
            .takes::<SsoFinishBody<'_>>()
            .responds(204, ResponseBody::Nothing),
        Route::new(Method::POST, "/ui/sso/refresh", Action::Open, |ctx, call, _| Box::pin(refresh(&ctx.state, call)))
            .named("refreshSso", "Renew the token of a single sign-on")
            .may_take::<NoBody<'_>>()
            .responds(204, ResponseBody::Nothing),
    ]
}

fn offer(state: &HttpState) -> ApiResult<Reply> {
    check_has_dashboard(&state.settings)?;
    let issuer = state.sso.as_ref().map(|provider| provider.settings.issuer.name().into());
    Ok(Reply::of(200, &SsoOffer { issuer }))
}

async fn start(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    let provider = provider_for(state, call)?;
    let body: SsoStartBody<'_> = call.json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let mut jar = state.jar(&call.head, call.from);
    let secret = jar.get(Cookie::Secret).unwrap_or_else(random);
    jar.set(Cookie::Secret, &secret)?;
    let prompt = (body.ask_for_account == Some(true)).then_some("login");
    let url = provider.discover().await?.sign_in_page(&Attempt::start(&secret), &callback(state, call), prompt)?;
    Ok(Reply::of(200, &SsoRedirect { url: url.into() }).headers(jar.into_headers()))
}

async fn finish(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    let body: SsoFinishBody<'_> = call.required_json()?;
    no_unknown_field(body.unknown.as_deref())?;
    let provider = provider_for(state, call)?;
    let query = body.query.as_deref().ok_or_else(|| invalid_body("query is required"))?;
    let mut answer: BTreeMap<String, String> = form_urlencoded::parse(query.as_bytes()).into_owned().collect();
    let mut jar = state.jar(&call.head, call.from);
    let secret = jar.get(Cookie::Secret);
    let attempt = secret.as_deref().and_then(|secret| Attempt::resume(secret, answer.get("state")?));
    let attempt = attempt.ok_or_else(|| invalid("this browser has not started this sign-in, or it blocks cookies"))?;
    if answer.get("iss").is_some_and(|issuer| issuer != provider.settings.issuer.name()) {
        return Err(invalid("the answer is from another identity provider"));
    }
    if let Some(error) = answer.remove("error") {
        return Err(Refusal { error, error_description: answer.remove("error_description") }.problem());
    }
    let code = answer.get("code").ok_or_else(|| invalid("the identity provider has sent no code"))?;
    let tokens = provider.discover().await?.redeem(&attempt, &callback(state, call), code).await?;
    let user = user_of(&provider.settings, &tokens)?;
    let user = user.ok_or_else(|| invalid("the identity provider has issued no ID token"))?;
    if user.text("nonce") != Some(attempt.nonce().as_str()) {
        return Err(invalid("the ID token belongs to another sign-in (nonce)"));
    }
    if tokens.refresh.is_none() {
        jar.remove(Cookie::Refresh);
    }
    let token = &store(&provider.settings, &tokens, &mut jar)?;
    let rights = Rights::of_token(&state.auth, token, call.from);
    let principal = state.auth.authenticate(Action::ViewStatus, &rights.credentials()).await;
    let claims = Claims::of_session(&provider.settings, token);
    // An access token can lack the name that the ID token has.
    let name = if provider.settings.token == SsoToken::Id { claims.name() } else { user.name() };
    let principal = principal.map_err(|problem| no_access(name, &claims, problem))?;
    let (subject, tenant) = (&*principal.subject, &*principal.tenant);
    tracing::info!(event = "sso.signed_in", name, subject, tenant, from = %call.from, "a user has signed in");
    Ok(Reply::empty(204).headers(jar.into_headers()))
}

/// Replaces the token. The next request verifies the new one: a refusal here would lose a rotated refresh token.
async fn refresh(state: &HttpState, call: &Call) -> ApiResult<Reply> {
    let provider = provider_for(state, call)?;
    call.no_body()?;
    let mut jar = state.jar(&call.head, call.from);
    let Some(refresh_token) = jar.get(Cookie::Refresh) else {
        return Err(Box::new(Problem::new(Code::MissingCredentials, "this browser has no refresh token; sign in")));
    };
    let current = jar.get(Cookie::Token).unwrap_or_default();
    let before = Claims::of(&current);
    let is_due = before.as_ref().is_none_or(|claims| claims.renew_in_ms(observe::clock::now()) == Some(0));
    // Another tab has renewed the token already.
    if !is_due && Rights::of_token(&state.auth, &current, call.from).refusal(Action::ViewStatus).is_none() {
        return Ok(Reply::empty(204));
    }
    let tokens = provider.discover().await?.refresh(&refresh_token).await?;
    if user_of(&provider.settings, &tokens)?.is_none() && provider.settings.token == SsoToken::Id {
        // OpenID Connect Core, section 12.2, allows this. The session then lasts as long as its token.
        jar.remove(Cookie::Refresh);
        return Ok(Reply::empty(204).headers(jar.into_headers()));
    }
    let after = Claims::of(&store(&provider.settings, &tokens, &mut jar)?);
    if before.zip(after).is_some_and(|(before, after)| before.text("sub") != after.text("sub")) {
        return Err(invalid("the new token belongs to another user"));
    }
    Ok(Reply::empty(204).headers(jar.into_headers()))
}

/// The session of an authenticated request, if its cookie has a token of the provider.
pub(super) fn session(state: &HttpState, call: &Call) -> Option<SsoSession> {
    let settings = &state.sso.as_ref()?.settings;
    let jar = state.jar(&call.head, call.from);
    let claims = Claims::of_session(settings, &jar.get(Cookie::Token)?);
    let renew_in_ms = jar.get(Cookie::Refresh).and_then(|_| claims.renew_in_ms(observe::clock::now()));
    let is_of_provider = renew_in_ms.is_some() || claims.text("iss") == Some(settings.issuer.name());
    is_of_provider.then(|| SsoSession { name: claims.name().into(), renew_in_ms })
}

/// Removes the cookies of single sign-on, and revokes the refresh token without waiting for the provider.
pub(super) fn end_single_sign_on(state: &HttpState, jar: &mut Jar<'_>) {
    jar.remove(Cookie::Refresh);
    jar.remove(Cookie::Secret);
    let Some((provider, token)) = state.sso.as_ref().map(Arc::clone).zip(jar.get(Cookie::Refresh)) else { return };
    tokio::spawn(async move {
        if let Err(problem) = async { provider.discover().await?.revoke(&token).await }.await {
            tracing::info!(event = "sso.not_revoked", "could not revoke a refresh token: {}", problem.detail);
        }
    });
}

/// Returns the provider, if the request comes from the dashboard and this node has single sign-on.
fn provider_for<'a>(state: &'a HttpState, call: &Call) -> ApiResult<&'a Provider> {
    check_has_dashboard(&state.settings)?;
    check_is_dashboard(&state.site, &call.head)?;
    let is_off = || Box::new(Problem::new(Code::RouteNotFound, "this node has no single sign-on (sso.issuer)"));
    state.sso.as_deref().ok_or_else(is_off)
}

/// The redirect URI, at the address that the browser uses. The provider accepts only those that are registered.
fn callback(state: &HttpState, call: &Call) -> String {
    let origin = call.header("origin").unwrap_or_default();
    format!("{origin}{}/ui/sso/callback", state.site.prefix(&call.head.headers, call.from))
}

/// Returns the checked claims of the ID token, if there is one.
fn user_of(settings: &SsoSettings, tokens: &Tokens) -> ApiResult<Option<Claims>> {
    let Some(token) = &tokens.id else { return Ok(None) };
    let claims = Claims::of(token).ok_or_else(|| invalid("the ID token is not a signed JSON Web Token"))?;
    claims.check_id_token(settings).map_err(|claim| invalid(&format!("the claim {claim} of the ID token is wrong")))?;
    Ok(Some(claims))
}

/// Puts the tokens into cookies, and returns the one that gives the user's rights.
fn store(settings: &SsoSettings, tokens: &Tokens, jar: &mut Jar<'_>) -> ApiResult<String> {
    let (token, kind) = match settings.token {
        SsoToken::Id => (&tokens.id, "ID token"),
        SsoToken::Access => (&tokens.access, "access token"),
    };
    let token = token.as_deref().filter(|token| Claims::of(token).is_some()).ok_or_else(|| {
        invalid(&format!("the identity provider has issued no {kind} that is a JSON Web Token (sso.token)"))
    })?;
    let token = settings.issuer.session_token(token, tokens.access.as_deref());
    let token = token.ok_or_else(|| invalid("the identity provider has issued no access token (userInfo)"))?;
    jar.set(Cookie::Token, &token)?;
    if let Some(refresh_token) = &tokens.refresh {
        jar.set(Cookie::Refresh, refresh_token)?;
    }
    Ok(token)
}

fn invalid(detail: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::SsoInvalid, detail))
}

/// Explains and logs why the server refuses the token of a user whom the provider knows.
fn no_access(name: &str, claims: &Claims, problem: Box<Problem>) -> Box<Problem> {
    let hint = match problem.code.status() {
        401 => "an operator must check the audience in auth.issuers; the log has the reason (auth.refused)",
        403 => "ask an operator for access, or use another account",
        _ => return problem,
    };
    let (claims, why) = (claims.names().join(", "), &problem.detail);
    tracing::info!(event = "sso.no_access", name, claims, "refused a user's sign-in: {why}");
    let detail = format!("the identity provider signed in {name}, but codeq refuses: {why} (claims: {claims})");
    Box::new(Problem { hint: Some(hint.into()), ..Problem::new(Code::SsoNoAccess, detail) })
}
