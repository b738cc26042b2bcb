//! Single sign-on with providers that nodes reach in other ways than browsers, or that keep claims out of their tokens.

use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use crate::client::{Response, text};
use crate::issuer::{KeyServer, now, response};
use crate::keys::settled;
use crate::recipes::settings_of;
use crate::server::Running;
use crate::sso::{DISCOVERY, Scene, changed, check, configuration};

/// Checks that a user can sign in, and that the provider's tokens are accepted.
async fn check_works(mut scene: Scene) {
    assert_eq!(settled(&scene.server.with_token(&scene.token(&json!({})))).await.status, 200);
    assert_eq!(scene.sign_in(&json!({})).await.status, 204);
    assert_eq!(scene.browser().get("/ui/me").await.expect(200)["tenantId"], "acme");
    scene.server.stop().await;
}

/// Starts a proxy that connects every tunnel to `target`, and returns its URL.
async fn tunnel_to(target: &KeyServer) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let url = format!("http://{}", listener.local_addr().expect("an address"));
    let target = target.url("").replace("https://", "");
    tokio::spawn(async move {
        loop {
            let mut client = BufReader::new(listener.accept().await.expect("a connection").0);
            let mut head = String::new();
            while client.read_line(&mut head).await.expect("a line") > "\r\n".len() {}
            assert!(head.starts_with("CONNECT 127.0.0.1:"), "{head}");
            let mut server = TcpStream::connect(&target).await.expect("the provider listens");
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.expect("the client waits");
            tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
        }
    });
    url
}

/// Goal: keys and sign-ins pass the proxy. The issuer's own address has a server that speaks no TLS.
#[tokio::test]
async fn the_provider_is_behind_a_proxy() {
    let ca_file = tempfile::NamedTempFile::new().expect("a file");
    let provider = KeyServer::start_encrypted(ca_file.path()).await;
    let issuer = KeyServer::start(&[]).await.url("").replace("http:", "https:");
    let members = json!({"proxy": tunnel_to(&provider).await, "caFile": ca_file.path()});
    check_works(Scene::of(provider, &issuer, &members).await).await;
}

/// Goal: browsers use the issuer's address and nodes the other one, whichever of them the document names.
#[tokio::test]
async fn nodes_reach_the_provider_at_another_address() {
    let (public, inner) = (KeyServer::start(&[]).await, KeyServer::start(&[]).await);
    for named in [&public, &inner] {
        let members = json!({"discoveryUrl": inner.url(DISCOVERY)});
        let mut scene = Scene::of(inner.clone(), &public.url(""), &members).await;
        scene.describe(&json!({
            "authorization_endpoint": named.url("/authorize"),
            "token_endpoint": named.url("/token"),
            "jwks_uri": named.url("/keys"),
        }));
        let redirect = scene.post("/ui/sso/start", json!({})).await.expect(200);
        assert!(text(&redirect, "url").starts_with(&public.url("/authorize?")), "{redirect}");
        check_works(scene).await;
    }
    assert_eq!(public.requests(), 0);
}

/// Goal: `caFile` applies to keys and sign-ins, with an authority or with the provider's own certificate. Without it,
/// the error names it.
#[tokio::test]
async fn the_provider_has_a_private_certificate() {
    let [authority, own] = [(); 2].map(|()| tempfile::NamedTempFile::new().expect("a file"));
    let signed = KeyServer::start_encrypted(authority.path()).await;
    let self_signed = KeyServer::start_self_signed(own.path()).await;
    for (provider, right, wrong) in [(signed, &authority, &own), (self_signed, &own, &authority)] {
        let issuer = provider.url("");
        let mut scene = Scene::of(provider.clone(), &issuer, &json!({"caFile": wrong.path()})).await;
        check(&scene.post("/ui/sso/start", json!({})).await, 503, "sso_unavailable", "into the issuer's caFile");
        scene.server.stop().await;
        check_works(Scene::of(provider, &issuer, &json!({"caFile": right.path()})).await).await;
    }
}

fn with_user_info() -> Value {
    json!({"userInfo": true, "rules": [{"when": {"groups": "developers"}, "tenant": "shop", "role": "admin"}]})
}

async fn scene_with_user_info() -> Scene {
    let provider = KeyServer::start(&[]).await;
    let issuer = provider.url("");
    Scene::of(provider, &issuer, &with_user_info()).await
}

fn describe_user(scene: &Scene, claims: &Value) {
    scene.provider.set("/userinfo", Some(&response("200 OK", &claims.to_string())));
}

/// Signs in with an ID token that has these claims, and with the access token `opaque`.
async fn sign_in(scene: &mut Scene, claims: &Value) -> Response {
    assert_ne!(settled(&scene.server.with_token(&scene.token(&json!({})))).await.status, 401);
    let attempt = scene.begin(json!({})).await;
    let token = scene.token(&changed(json!({"nonce": attempt["nonce"], "at_hash": hash_of("opaque")}), claims));
    scene.issue(&json!({"id_token": token, "access_token": "opaque", "refresh_token": "first"}));
    scene.finish(&attempt, "code=c").await
}

fn hash_of(access_token: &str) -> String {
    BASE64URL_NOPAD.encode(&Sha256::digest(access_token)[..16])
}

/// The token in the browser's cookie.
fn session_token(scene: &Scene) -> String {
    scene.cookies.values().find(|value| value.contains('~')).expect("there is a session").clone()
}

/// Goal: groups at the UserInfo endpoint give rights. Each node asks once for each token, and a renewal asks again.
#[tokio::test]
async fn claims_come_from_the_user_info_endpoint() {
    let mut scene = scene_with_user_info().await;
    describe_user(&scene, &json!({"sub": "ann", "email": "ann@example.com", "groups": ["developers"]}));
    assert_eq!(sign_in(&mut scene, &json!({"iat": now() - 3_600, "exp": now() + 100})).await.status, 204);
    assert_eq!(scene.provider.requests_with(&["GET /userinfo ", "authorization: Bearer opaque\r\n"]), 1);
    let me = scene.browser().get("/ui/me").await.expect(200);
    assert_eq!((text(&me, "tenantId"), text(&me["sso"], "name")), ("shop", "ann@example.com"));

    let other = Running::start(settings_of(&configuration(&scene.issuer, &with_user_info()))).await;
    for _ in 0..3 {
        assert_eq!(settled(&other.with_token(&session_token(&scene))).await.expect(200)["tenantId"], "shop");
    }
    assert_eq!(scene.provider.requests_with(&["GET /userinfo "]), 2);
    other.stop().await;

    describe_user(&scene, &json!({"sub": "ann", "groups": []}));
    scene.browser().get("/ui/me").await.expect(200);
    scene.issue(&json!({"id_token": scene.token(&json!({"at_hash": hash_of("second")})), "access_token": "second"}));
    assert_eq!(scene.post("/ui/sso/refresh", json!({})).await.status, 204);
    scene.browser().get("/ui/me").await.problem(403, "role_required");
    assert_eq!(scene.provider.requests_with(&["GET /userinfo ", "authorization: Bearer second\r\n"]), 1);
    scene.server.stop().await;
}

/// Goal: only an answer about the token's user counts. A refusal names the claims, and a failure is no refusal.
#[tokio::test]
async fn wrong_user_info_starts_no_session() {
    let mut scene = scene_with_user_info().await;
    let developer = |sub: Value| response("200 OK", &json!({"sub": sub, "groups": "developers"}).to_string());
    let names = "(claims: at_hash, aud, exp, iss, nonce, sub, teams, tid)";
    for (answer, status, code, part) in [
        (response("200 OK", r#"{"sub": "ann", "teams": ["developers"]}"#), 403, "sso_no_access", names),
        (developer(json!("ben")), 403, "sso_no_access", "the token is invalid"),
        (developer(Value::Null), 403, "sso_no_access", "the token is invalid"),
        (response("401 Unauthorized", ""), 403, "sso_no_access", "the token is invalid"),
        (response("500 Broken", ""), 503, "issuer_unavailable", "status 500"),
        (response("200 OK", "a.signed.response"), 503, "issuer_unavailable", "turn off the signing"),
        (developer(json!("x".repeat(256 << 10))), 503, "issuer_unavailable", "more than 262144 bytes"),
    ] {
        scene.provider.set("/userinfo", Some(&answer));
        check(&sign_in(&mut scene, &json!({})).await, status, code, part);
    }
    check(&scene.sign_in(&json!({})).await, 400, "sso_invalid", "no access token");
    scene.describe(&json!({"userinfo_endpoint": null}));
    check(&sign_in(&mut scene, &json!({})).await, 503, "issuer_unavailable", "names no userinfo_endpoint");
    assert_eq!(scene.cookies.len(), 1, "only the secret: {:?}", scene.cookies);
    scene.server.stop().await;
}

/// Goal: the endpoint is called only for a valid token with its own access token, and only with `userInfo`.
#[tokio::test]
async fn an_access_token_belongs_to_its_token() {
    let mut scene = scene_with_user_info().await;
    describe_user(&scene, &json!({"sub": "ann", "groups": "developers"}));
    assert_eq!(sign_in(&mut scene, &json!({})).await.status, 204);
    let session = session_token(&scene);
    for (token, status, code) in [
        (session.replace("~opaque", "~of-another-application"), 401, "invalid_credentials"),
        (session.replace("~opaque", ""), 403, "role_required"),
        (format!("{}~opaque", scene.token(&json!({}))), 401, "invalid_credentials"),
        (format!("{}~opaque", scene.token(&json!({"aud": "wiki"}))), 401, "invalid_credentials"),
        (format!("{}~opaque", scene.token(&json!({"exp": now() - 600}))), 401, "token_expired"),
    ] {
        settled(&scene.server.with_token(&token)).await.problem(status, code);
    }
    let without = Running::start(settings_of(&configuration(&scene.issuer, &json!({})))).await;
    settled(&without.with_token(&session)).await.problem(401, "invalid_credentials");
    without.stop().await;
    assert_eq!(scene.provider.requests_with(&["GET /userinfo "]), 1);

    // With `sso.token: access`, the token is its own access token.
    let access = scene.token(&json!({}));
    settled(&scene.server.with_token(&format!("{access}~"))).await.expect(200);
    assert_eq!(scene.provider.requests_with(&["GET /userinfo ", &format!("Bearer {access}\r\n")]), 1);
    scene.server.stop().await;
}
