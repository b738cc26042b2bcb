//! Single sign-on with a provider that answers wrongly. The dashboard's browser tests use a real one.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::client::{Client, Response, text};
use crate::dashboard::page;
use crate::issuer::{AUDIENCE, KeyServer, SigningKey, now, response};
use crate::recipes::settings_of;
use crate::server::Running;

pub(crate) const DISCOVERY: &str = "/.well-known/openid-configuration";

/// A server, its identity provider, and the cookies of a browser.
pub(crate) struct Scene {
    pub(crate) server: Running,
    pub(crate) provider: KeyServer,
    key: SigningKey,
    pub(crate) issuer: String,
    pub(crate) cookies: BTreeMap<String, String>,
}

/// The configuration file of a server with single sign-on at an issuer with further `members`.
pub(crate) fn configuration(issuer: &str, members: &Value) -> String {
    let sso = json!({"issuer": issuer, "clientId": AUDIENCE, "clientSecret": "hidden", "parameters": "prompt=consent"});
    let issuer = changed(
        json!({"issuer": issuer, "audience": AUDIENCE, "rules": [{"when": {"tid": "{tenant}"}, "role": "producer"}]}),
        members,
    );
    json!({"sso": sso, "auth": {"issuers": [issuer]}}).to_string()
}

/// Publishes the discovery document of `issuer` with these changes.
fn describe(provider: &KeyServer, issuer: &str, changes: &Value) {
    let document = json!({
        "issuer": issuer,
        "authorization_endpoint": format!("{issuer}/authorize"),
        "token_endpoint": format!("{issuer}/token"),
        "userinfo_endpoint": format!("{issuer}/userinfo"),
        "jwks_uri": format!("{issuer}/keys"),
    });
    provider.set(DISCOVERY, Some(&response("200 OK", &changed(document, changes).to_string())));
}

impl Scene {
    async fn start() -> Scene {
        let provider = KeyServer::start(&[]).await;
        let (issuer, members) = (provider.url(""), json!({"jwksUrl": provider.url("/keys")}));
        Scene::of(provider, &issuer, &members).await
    }

    /// Starts a server whose issuer has further `members`. `provider` answers for that issuer.
    pub(crate) async fn of(provider: KeyServer, issuer: &str, members: &Value) -> Scene {
        let key = SigningKey::new("one", "EdDSA");
        provider.publish(&[&key]);
        describe(&provider, issuer, &json!({}));
        let server = Running::start(settings_of(&configuration(issuer, members))).await;
        Scene { server, provider, key, issuer: issuer.into(), cookies: BTreeMap::new() }
    }

    pub(crate) fn describe(&self, changes: &Value) {
        describe(&self.provider, &self.issuer, changes);
    }

    pub(crate) fn token(&self, claims: &Value) -> String {
        self.key.token(&changed(json!({"iss": self.issuer}), claims))
    }

    pub(crate) fn issue(&self, tokens: &Value) {
        self.provider.set("/token", Some(&response("200 OK", &tokens.to_string())));
    }

    pub(crate) fn browser(&self) -> Client {
        let cookies: Vec<String> = self.cookies.iter().map(|(name, value)| format!("{name}={value}")).collect();
        page(&self.server, &self.server.client()).header("Cookie", &cookies.join("; "))
    }

    /// Sends a request as the dashboard does, and stores the cookies of the response.
    pub(crate) async fn post(&mut self, path: &str, body: Value) -> Response {
        let answer = self.browser().send("POST", path, Some(body.to_string().as_bytes())).await;
        for (_, line) in answer.headers.iter().filter(|(name, _)| name == "set-cookie") {
            assert!(line.len() < 4096 && line.contains("; HttpOnly; SameSite=Strict"), "{line}");
            let (name, value) = line.split(';').next().and_then(|pair| pair.split_once('=')).expect("a cookie");
            self.cookies.insert(name.into(), value.into());
        }
        self.cookies.retain(|_, value| !value.is_empty());
        answer
    }

    /// Starts a sign-in, and returns the parameters of the provider's page.
    pub(crate) async fn begin(&mut self, body: Value) -> Value {
        let redirect = self.post("/ui/sso/start", body).await.expect(200);
        let (_, query) = text(&redirect, "url").split_once('?').expect("a query");
        query.split('&').map(|pair| pair.split_once('=').expect("a value")).collect()
    }

    pub(crate) async fn finish(&mut self, attempt: &Value, more: &str) -> Response {
        self.post("/ui/sso/finish", json!({"query": format!("state={}&{more}", text(attempt, "state"))})).await
    }

    /// Signs in with an ID token that has these claims.
    pub(crate) async fn sign_in(&mut self, claims: &Value) -> Response {
        let attempt = self.begin(json!({})).await;
        let token = self.token(&changed(json!({"nonce": attempt["nonce"]}), claims));
        self.issue(&json!({"id_token": token, "refresh_token": "first"}));
        self.finish(&attempt, "code=c").await
    }
}

pub(crate) fn changed(mut object: Value, changes: &Value) -> Value {
    object.as_object_mut().expect("an object").extend(changes.as_object().expect("an object").clone());
    object
}

#[track_caller]
pub(crate) fn check(answer: &Response, status: u16, code: &str, part: &str) {
    let problem = answer.problem(status, code);
    assert!(text(&problem, "detail").contains(part), "{problem}");
}

/// Goal: only the browser that started a sign-in finishes it, also after it has started another one.
#[tokio::test]
async fn an_answer_belongs_to_its_browser_and_attempt() {
    let mut scene = Scene::start().await;
    let first = scene.begin(json!({})).await;
    let second = scene.begin(json!({"askForAccount": true})).await;
    assert_eq!((text(&first, "prompt"), text(&second, "prompt")), ("consent", "login"));
    assert!(["state", "nonce", "code_challenge"].iter().all(|name| first[name] != second[name]));
    scene.issue(&json!({"id_token": scene.token(&json!({"nonce": first["nonce"]}))}));

    let own = std::mem::take(&mut scene.cookies);
    check(&scene.finish(&first, "code=c").await, 400, "sso_invalid", "has not started");
    scene.begin(json!({})).await;
    check(&scene.finish(&first, "error=access_denied").await, 400, "sso_invalid", "has not started");
    scene.cookies = own;
    check(&scene.finish(&second, "code=c").await, 400, "sso_invalid", "nonce");
    check(&scene.finish(&first, "code=c&iss=other").await, 400, "sso_invalid", "another identity provider");
    check(&scene.finish(&first, "").await, 400, "sso_invalid", "no code");
    check(&scene.finish(&first, "error=server_error").await, 503, "sso_unavailable", "server_error");
    scene.post("/ui/sso/finish", json!({})).await.problem(400, "invalid_body");
    assert_eq!(scene.finish(&first, "code=c").await.status, 204);
    assert_eq!(scene.browser().get("/ui/me").await.expect(200)["sso"], json!({"name": "ann"}));
    scene.server.stop().await;
}

/// Goal: a token that is not for this client, not valid or without rights starts no session.
#[tokio::test]
async fn wrong_tokens_start_no_session() {
    let mut scene = Scene::start().await;
    for (claims, status, code, part) in [
        (json!({"iss": "https://other.example"}), 400, "sso_invalid", "claim iss"),
        (json!({"aud": ["other"]}), 400, "sso_invalid", "claim aud"),
        (json!({"aud": [AUDIENCE, "other"], "azp": "other"}), 400, "sso_invalid", "claim azp"),
        (json!({"exp": null}), 400, "sso_invalid", "claim exp"),
        (json!({"nonce": null}), 400, "sso_invalid", "nonce"),
        (json!({"exp": now() - 600}), 403, "sso_no_access", "expired"),
        (json!({"tid": "No tenant", "email": "a@example.com"}), 403, "sso_no_access", "signed in a@example.com"),
        (json!({"padding": "x".repeat(9_000)}), 400, "token_too_long", "11400"),
    ] {
        check(&scene.sign_in(&claims).await, status, code, part);
    }
    scene.key = SigningKey::new("one", "EdDSA");
    scene.sign_in(&json!({})).await.problem(403, "sso_no_access");
    let attempt = scene.begin(json!({})).await;
    scene.issue(&json!({"access_token": "opaque"}));
    check(&scene.finish(&attempt, "code=c").await, 400, "sso_invalid", "no ID token");
    assert_eq!(scene.cookies.len(), 1, "only the secret: {:?}", scene.cookies);
    scene.server.stop().await;
}

/// Goal: each fault of the provider is named, and only its own refusal counts as one.
#[tokio::test]
async fn faults_of_the_provider_are_named() {
    let mut scene = Scene::start().await;
    let attempt = scene.begin(json!({})).await;
    for (answer, status, code, part) in [
        (response("401 No", r#"{"error": "invalid_client"}"#), 403, "sso_refused", "invalid_client"),
        (response("429 Later", r#"{"error": "slow_down"}"#), 503, "sso_unavailable", "status 429"),
        (response("307 Moved\r\nLocation: /keys", ""), 503, "sso_unavailable", "status 307"),
        (response("200 OK", "<html>"), 503, "sso_unavailable", "invalid token response"),
    ] {
        scene.provider.set("/token", Some(&answer));
        check(&scene.finish(&attempt, "code=c").await, status, code, part);
    }
    for (changes, part) in [
        (json!({"issuer": format!("{}/", scene.issuer)}), "configure exactly this name"),
        (json!({"authorization_endpoint": "about:blank"}), "not a URL with http or https"),
        (json!({"token_endpoint": null}), "names no token_endpoint"),
        (json!({"padding": "x".repeat(256 << 10)}), "more than 262144 bytes"),
    ] {
        scene.describe(&changes);
        check(&scene.post("/ui/sso/start", json!({})).await, 503, "sso_unavailable", part);
    }
    scene.provider.set(DISCOVERY, None);
    let mut calls = JoinSet::new();
    for browser in std::iter::repeat_with(|| scene.browser()).take(33) {
        calls.spawn(async move { browser.send("POST", "/ui/sso/start", None).await });
    }
    check(&calls.join_next().await.expect("a call").expect("an answer"), 503, "sso_unavailable", "32 calls");
    drop(calls);
    scene.server.stop().await;
}

/// Goal: only a token that is due is renewed, for the same user. No part of a longer token stays behind, and a pasted
/// token ends the session.
#[tokio::test]
async fn a_session_is_renewed_when_it_is_due() {
    let mut scene = Scene::start().await;
    let browser = scene.browser();
    browser.raw(&browser.request("POST", "/ui/sso/refresh", None)).await.expect(401);
    let due = json!({"iat": now() - 3600, "exp": now() + 100, "padding": "x".repeat(4_000)});
    assert_eq!(scene.sign_in(&due).await.status, 204);
    assert_eq!(scene.browser().get("/ui/me").await.expect(200)["sso"]["renewInMs"], 0);
    assert_eq!(scene.cookies.len(), 4, "the secret, the refresh token, and the token in two parts");

    scene.issue(&json!({"id_token": scene.token(&json!({"sub": "other"}))}));
    check(&scene.post("/ui/sso/refresh", json!({})).await, 400, "sso_invalid", "another user");
    scene.issue(&json!({"id_token": scene.token(&json!({"name": "renewed"}))}));
    assert_eq!(scene.post("/ui/sso/refresh", json!({})).await.status, 204);
    assert_eq!(scene.browser().get("/ui/me").await.expect(200)["sso"]["name"], "renewed");
    assert!(scene.cookies.values().any(|value| value == "first"), "a refresh token that is not rotated stays");

    scene.provider.set("/token", Some(&response("500 Not expected", "")));
    assert_eq!(scene.post("/ui/sso/refresh", json!({})).await.status, 204);
    scene.post("/ui/login", json!({"token": scene.token(&json!({}))})).await.expect(200);
    assert_eq!(scene.cookies.len(), 1);
    scene.server.stop().await;
}

/// Goal: after a renewal without an ID token, the session lasts as long as its token, and is not renewed again.
#[tokio::test]
async fn a_renewal_needs_no_id_token() {
    let mut scene = Scene::start().await;
    assert_eq!(scene.sign_in(&json!({"iat": now() - 3600, "exp": now() + 100})).await.status, 204);
    scene.issue(&json!({"access_token": "opaque", "refresh_token": "second"}));
    assert_eq!(scene.post("/ui/sso/refresh", json!({})).await.status, 204);
    assert_eq!(scene.browser().get("/ui/me").await.expect(200)["sso"], json!({"name": "ann"}));
    assert_eq!(scene.cookies.len(), 2, "the secret and the token: {:?}", scene.cookies);
    scene.server.stop().await;
}

/// Goal: a node without single sign-on offers none.
#[tokio::test]
async fn it_is_off_by_default() {
    let server = Running::open().await;
    let browser = page(&server, &server.client());
    assert_eq!(browser.get("/ui/sso").await.expect(200), json!({}));
    check(&browser.send("POST", "/ui/sso/start", None).await, 404, "route_not_found", "sso.issuer");
    server.stop().await;
}
