//! Tokens of an issuer with a key set: algorithms, claims, rotation, and what happens while the key server is away.

use auth::AuthSettings;
use config::settings::Settings;
use harness::until;
use serde_json::{Value, json};

use crate::client::{Client, Response, text};
use crate::issuer::{ISSUER, KeyServer, SigningKey, now, response, unsigned, with_claims};
use crate::recipes::settings_of;
use crate::server::{Running, provider, settings};

/// The claims of a worker with all rights.
fn of_a_worker() -> Value {
    json!({"scope": "codeq:claim codeq:result", "eventTypes": ["*"]})
}

/// A server whose producers and workers have tokens of one issuer. Producers can also use the token `static`.
async fn start(keys: &KeyServer, more: &Value) -> Running {
    let jwks = keys.config("/keys", more);
    let multi = json!({"providers": [
        {"type": "jwks", "config": jwks},
        {"type": "static", "config": {"token": "static", "subject": "acme"}},
    ]});
    let auth = AuthSettings {
        producer: Some(provider("multi", &multi.to_string())),
        worker: Some(provider("jwks", &jwks.to_string())),
        ..AuthSettings::default()
    };
    Running::start(Settings { auth, ..settings() }).await
}

/// The first response to `whoami` that is not 503: on a busy machine, keys can arrive later than a request waits.
pub(crate) async fn settled(client: &Client) -> Response {
    until("the keys arrive", || client.get("/v1/codeq/whoami"), |response| response.status != 503).await
}

async fn status(server: &Running, token: &str) -> u16 {
    settled(&server.with_token(token)).await.status
}

/// The statuses of requests that are sent together.
async fn statuses(server: &Running, tokens: impl Iterator<Item = String>) -> Vec<u16> {
    let ask = |token: String| {
        let client = server.with_token(&token);
        async move { settled(&client).await.status }
    };
    tokens.map(ask).collect::<tokio::task::JoinSet<u16>>().join_all().await
}

async fn explain(server: &Running, token: &str) -> Value {
    server.with_token(token).get("/v1/codeq/whoami/explain").await.expect(200)
}

/// Goal: the server accepts the listed algorithms, RSA by default, and no key with another algorithm than its own.
#[tokio::test]
async fn algorithms_must_be_listed() {
    let names = ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "EdDSA"];
    let all = names.map(|name| SigningKey::new(name, name));
    let keys = KeyServer::start(&all.each_ref()).await;
    for (listed, count) in [(json!({}), 3), (json!({"algorithms": names}), names.len())] {
        let server = start(&keys, &listed).await;
        for (number, key) in all.iter().enumerate() {
            let expected = if number < count { 200 } else { 401 };
            assert_eq!(status(&server, &key.token(&json!({}))).await, expected, "{} with {listed}", key.algorithm);
        }
        server.stop().await;
    }
}

/// Goal: the claims of a token are its rights, in all forms of lists.
#[tokio::test]
async fn claims_are_rights() {
    let key = SigningKey::new("one", "RS256");
    let keys = KeyServer::start(&[&key]).await;
    let server = start(&keys, &json!({})).await;
    for (claims, expected) in [
        (of_a_worker(), json!({"scopes": ["codeq:claim", "codeq:result"], "eventTypes": ["*"], "roles": []})),
        (
            json!({"scp": ["codeq:claim"], "eventTypes": ["a", "b"]}),
            json!({"scopes": ["codeq:claim"], "eventTypes": ["a", "b"]}),
        ),
        (
            json!({"role": "ADMIN", "tid": null, "organizationId": "other"}),
            json!({"roles": ["admin"], "tenantId": "other"}),
        ),
        (json!({"clusterRole": "viewer", "aud": ["x", "tasks"]}), json!({"clusterRole": "viewer", "subject": "ann"})),
        (json!({"exp": now() - 30, "nbf": now() + 30}), json!({"tenantId": "acme"})),
    ] {
        let rights = server.with_token(&key.token(&claims)).get("/v1/codeq/whoami").await.expect(200);
        for (name, value) in expected.as_object().expect("an object") {
            assert_eq!(rights[name], *value, "{name} of {claims}");
        }
    }
    let worker = server.with_token(&key.token(&of_a_worker()));
    assert_eq!(worker.post("/tasks/claim", json!({})).await.status, 204);
    worker.post("/tasks/x/nack", json!({})).await.problem(403, "missing_scope");
    let nameless = json!({"scope": "codeq:claim", "eventTypes": "*", "sub": null});
    let refused = server.with_token(&key.token(&nameless)).post("/tasks/claim", json!({})).await;
    assert_eq!(refused.problem(401, "invalid_credentials")["error"], "workerId is required");
    let torn = key.token(&json!({"tenantId": "other"}));
    server.with_token(&torn).get("/v1/codeq/whoami").await.problem(403, "tenant_invalid");
    server.stop().await;
}

/// Goal: a token that is wrong in one respect is refused. The client learns only whether a valid token has expired.
#[tokio::test]
async fn a_wrong_token_is_refused() {
    let [key, other] = ["one", "other"].map(|id| SigningKey::new(id, "ES256"));
    let rsa = SigningKey::new("rsa", "RS256");
    let keys = KeyServer::start(&[&key, &rsa]).await;
    let server = start(&keys, &json!({"algorithms": ["ES256", "RS256"]})).await;
    let claims = with_claims(&json!({}));
    let header = |changed: Value| {
        let mut header = json!({"alg": "ES256", "kid": "one"});
        changed.as_object().expect("an object").iter().for_each(|(name, value)| header[name] = value.clone());
        key.sign(&header, &claims)
    };
    let valid = key.token(&json!({}));
    let (message, signature) = valid.rsplit_once('.').expect("a token has a signature");
    // The secret of HS256 is the public key, which everybody knows.
    let public = rsa.jwk()["n"].to_string();
    let by_secret = unsigned(&json!({"alg": "HS256", "kid": "rsa"}), &claims);
    let secret = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, public.as_bytes());
    let mac = data_encoding::BASE64URL_NOPAD.encode(ring::hmac::sign(&secret, by_secret.as_bytes()).as_ref());
    let wrong = [
        ("no signature", format!("{message}.")),
        (
            "another payload",
            format!(
                "{}.{signature}",
                unsigned(&json!({"alg": "ES256", "kid": "one"}), &with_claims(&json!({"sub": "eve"})))
            ),
        ),
        ("no algorithm", format!("{}.", unsigned(&json!({"alg": "none", "kid": "one"}), &claims))),
        ("a shared secret", format!("{by_secret}.{mac}")),
        ("another family", header(json!({"kid": "rsa"}))),
        ("another algorithm", header(json!({"alg": "RS256"}))),
        ("a stranger's key", other.sign(&json!({"alg": "ES256", "kid": "one"}), &claims)),
        ("an own key", other.sign(&json!({"alg": "ES256", "kid": "one", "jwk": other.jwk()}), &claims)),
        ("an unknown key", other.token(&json!({}))),
        ("a stranger's key without an id", other.sign(&json!({"alg": "ES256"}), &claims)),
        ("a long key id", header(json!({"kid": "x".repeat(129)}))),
        ("an extension", header(json!({"crit": ["exp"]}))),
        ("another type", header(json!({"typ": "id+jwt"}))),
        ("another issuer", key.token(&json!({"iss": "https://evil.example"}))),
        ("a list of issuers", key.token(&json!({"iss": [ISSUER]}))),
        ("another audience", key.token(&json!({"aud": ["x", "tasks2"]}))),
        ("no audience", key.token(&json!({"aud": null}))),
        ("not valid yet", key.token(&json!({"nbf": now() + 600}))),
        ("no expiry time", key.token(&json!({"exp": null}))),
        ("an expiry time as text", key.token(&json!({"exp": "never"}))),
        ("too long", key.token(&json!({"x": "x".repeat(auth::TOKEN_BYTES_MAX * 3 / 4)}))),
        ("a fourth part", format!("{valid}.x")),
        ("padding", format!("{valid}=")),
    ];
    for (number, (what, token)) in wrong.iter().enumerate() {
        // Each from its own address, so that the attempts are not limited.
        let client = server.with_token(token).from([127, 0, 1, number as u8]);
        let problem = settled(&client).await.problem(401, "invalid_credentials");
        assert_eq!(problem["error"], "invalid token", "{what}");
    }
    let expired = server.with_token(&key.token(&json!({"exp": now() - 61}))).get("/v1/codeq/whoami").await;
    assert_eq!(expired.problem(401, "token_expired")["error"], "invalid token");
    assert_eq!(status(&server, &valid).await, 200);
    server.stop().await;
}

/// Goal: a token needs no key id, a key needs none, and claims that no rule reads can have any size and shape.
#[tokio::test]
async fn unusual_tokens_are_accepted() {
    let [key, nameless] = [SigningKey::new("one", "RS256"), SigningKey::new("", "ES256")];
    let keys = KeyServer::start(&[]).await;
    let mut jwk = nameless.jwk();
    jwk["kid"] = Value::Null;
    keys.set("/keys", Some(&response("200 OK", &json!({"keys": [key.jwk(), jwk]}).to_string())));
    let server = start(&keys, &json!({"algorithms": ["RS256", "ES256"]})).await;
    let claims = with_claims(&json!({}));
    for token in [
        key.sign(&json!({"alg": "RS256"}), &claims),
        nameless.sign(&json!({"alg": "ES256"}), &claims),
        nameless.sign(&json!({"alg": "ES256", "kid": "any"}), &claims),
        key.token(&json!({"deep": [[[[[[[[[]]]]]]]]], "list": (0..300).collect::<Vec<u32>>()})),
        key.token(&json!({"long": "x".repeat(17_000)})),
    ] {
        assert_eq!(status(&server, &token).await, 200);
    }
    server.stop().await;
}

/// Goal: the first token with a new key is accepted on both sides, also if many arrive together, and right after
/// invalid tokens have caused a fetch and reached the limit of their address. Tokens of a removed key are then refused.
#[tokio::test]
async fn keys_are_rotated_without_a_refusal() {
    let [old, new] = ["old", "new"].map(|id| SigningKey::new(id, "ES256"));
    let keys = KeyServer::start(&[&old]).await;
    let begun = std::time::Instant::now();
    let server = start(&keys, &json!({"algorithms": ["ES256"]})).await;
    let (by_old, by_new) = (old.token(&json!({})), new.token(&of_a_worker()));
    assert_eq!(status(&server, &by_old).await, 200);
    let early = (0..55).map(|number| new.token(&json!({"jti": number})));
    let refused = statuses(&server, early).await;
    assert!(refused.contains(&429) && refused.iter().all(|status| [401, 429].contains(status)), "{refused:?}");
    keys.publish(&[&new]);
    let worker = server.with_token(&by_new);
    let claimed = until("the keys arrive", || worker.post("/tasks/claim", json!({})), |answer| answer.status != 503);
    assert_eq!(claimed.await.status, 204);
    assert_eq!(statuses(&server, std::iter::repeat_n(by_new, 20)).await, [200; 20]);
    assert_eq!(status(&server, "static").await, 200);
    assert_eq!(settled(&server.with_token(&by_old).from([127, 0, 1, 1])).await.status, 401);

    // The issuer replaces a key and keeps its id.
    let replaced = SigningKey::new("new", "ES256");
    keys.publish(&[&replaced]);
    assert_eq!(status(&server, &replaced.token(&json!({}))).await, 200);
    let most = 2 * (begun.elapsed().as_secs() as usize + 1);
    assert!(keys.requests() <= most, "{} requests; each side may send one a second", keys.requests());
    server.stop().await;
}

/// Goal: the URL of an issuer is enough for producers and workers, beside other issuers with their own audiences.
#[tokio::test]
async fn issuers_are_discovered() {
    let key = SigningKey::new("one", "EdDSA");
    let keys = KeyServer::start(&[&key]).await;
    let [plain, other] = ["/plain", "/other/"].map(|path| keys.announce(path));
    let rules = ["producer", "worker"].map(|role| json!({"tenant": "acme", "role": role, "queues": "*"}));
    let issuers = json!([{"issuer": plain, "rules": rules}, {"issuer": other, "audience": ["a", "b"], "rules": rules}]);
    let server = Running::start(settings_of(&json!({"auth": {"issuers": issuers}}).to_string())).await;
    for (issuer, audience, expected) in [(&plain, "codeq", 200), (&other, "b", 200), (&plain, "a", 401)] {
        assert_eq!(status(&server, &key.token(&json!({"iss": issuer, "aud": audience}))).await, expected);
    }
    let claims = json!({"iss": plain, "aud": "codeq"});
    let client = server.with_token(&key.token(&claims));
    let id = client.create(json!({"command": "mail", "payload": 1})).await;
    assert_eq!(client.post("/tasks/claim", json!({})).await.expect(200)["id"], id);
    server.stop().await;
}

/// Goal: the holder of a token learns why it is refused, with the token's values, or what it may do.
#[tokio::test]
async fn tokens_are_explained() {
    let key = SigningKey::new("one", "EdDSA");
    let keys = KeyServer::start(&[&key]).await;
    let rules =
        json!([{"when": {"tid": "{tenant}"}}, {"when": {"groups": "mailers"}, "role": "worker", "queues": "mail"}]);
    let issuers = json!({"auth": {"issuers": [keys.config("/keys", &json!({"rules": rules}))]}});
    let server = Running::start(settings_of(&issuers.to_string())).await;
    let worker = key.token(&json!({"groups": ["mailers"]}));
    assert_eq!(status(&server, &worker).await, 200);
    let accepted = explain(&server, &worker).await;
    assert_eq!((&accepted["accepted"], &accepted["rules"]), (&json!(true), &json!([1, 2])));
    assert_eq!((&accepted["rights"]["eventTypes"], &accepted["claims"]["sub"]), (&json!(["mail"]), &json!("ann")));
    let permissions = accepted["permissions"].as_array().expect("a list");
    assert!(text(&permissions[1], "reason").contains("requires the role producer"), "{accepted}");
    assert_eq!(permissions[2], json!({"action": "claim tasks", "allowed": true}));
    let invalid = "invalid_credentials";
    for (token, code, reason) in [
        ("nonsense".into(), invalid, "neither a configured token nor a JSON Web Token"),
        (key.token(&json!({"iss": format!("{ISSUER}/")})), invalid, "example/\" is not configured; a configured one"),
        (key.token(&json!({"aud": "shop"})), invalid, r#"audience (aud) is ["shop"]; expected one of ["tasks"]"#),
        (key.sign(&json!({"alg": "ES512"}), &with_claims(&json!({}))), invalid, "\"ES512\" is not supported"),
        (key.token(&json!({"exp": now() - 600})), "token_expired", "it expired 6"),
        (key.token(&json!({})), "role_required", "no rule of its issuer gives it a role"),
        (key.token(&json!({"groups": "mailers", "tid": ["a1", "b1"]})), "tenant_invalid", "several tenants"),
    ] {
        let refused = explain(&server, &token).await;
        assert_eq!((&refused["accepted"], text(&refused, "code")), (&json!(false), code), "{refused}");
        assert!(text(&refused, "reason").contains(reason) && refused["rights"].is_null(), "{refused}");
    }
    server.stop().await;
}

/// Goal: without its key server, the server starts, accepts static tokens at once, and raises an alarm. Tokens of the
/// issuer get 503 until the keys arrive, and do not count as attempts. If the key server fails later, the last keys
/// stay valid.
#[tokio::test]
async fn the_server_runs_without_its_key_server() {
    let key = SigningKey::new("one", "RS256");
    let keys = KeyServer::start(&[&key]).await;
    // The key server accepts connections and does not answer.
    keys.set("/keys", None);
    let server = start(&keys, &json!({"httpTimeout": "200ms"})).await;
    let (by_key, known) = (server.with_token(&key.token(&json!({}))), server.with_token("static"));
    let waiting = tokio::spawn(async move { by_key.get("/v1/codeq/whoami").await.status });
    for _ in 0..50 {
        assert_eq!(known.get("/v1/codeq/whoami").await.status, 200);
    }
    assert_eq!(waiting.await.expect("it does not panic"), 503);
    known.until_alarm(&format!("cannot fetch the keys of {ISSUER}: no complete response within 200ms"), true).await;
    let requests = (0..60).map(|_| server.with_token(&key.token(&json!({}))));
    let requests = requests.map(|client| async move { client.get("/v1/codeq/whoami").await });
    for response in requests.collect::<tokio::task::JoinSet<Response>>().join_all().await {
        assert_eq!(response.problem(503, "issuer_unavailable")["retryAfterSeconds"], 1);
    }
    assert_eq!(status(&server, "wrong").await, 401, "the address has not reached its limit");
    server.stop().await;

    // The keys arrive after the start.
    keys.set("/keys", Some(&response("503 Service Unavailable", "")));
    let server = start(&keys, &json!({})).await;
    server.with_token("static").until_alarm("the server answers with status 503", true).await;
    keys.publish(&[&key]);
    assert_eq!(status(&server, &key.token(&json!({}))).await, 200);
    server.stop().await;

    // The key server fails after the start.
    let server = start(&keys, &json!({})).await;
    assert_eq!(status(&server, &key.token(&json!({}))).await, 200);
    keys.set("/keys", Some("nonsense"));
    let by_new = server.with_token(&SigningKey::new("two", "RS256").token(&json!({})));
    by_new.get("/v1/codeq/whoami").await.problem(503, "issuer_unavailable");
    server.with_token("static").until_alarm("its tokens are refused in 5", true).await;
    assert_eq!(status(&server, &key.token(&json!({"sub": "ben"}))).await, 200);
    server.stop().await;
}

/// Goal: a key server cannot make this server follow redirects, read endless responses, or accept unsuitable keys.
#[tokio::test]
async fn responses_of_a_key_server_are_limited() {
    let key = SigningKey::new("one", "RS256");
    let keys = KeyServer::start(&[&key]).await;
    let jwk = key.jwk();
    let with = |name: &str, value: Value| {
        let mut jwk = jwk.clone();
        jwk[name] = value;
        json!({"keys": [jwk]}).to_string()
    };
    let many: Vec<&Value> = std::iter::repeat_n(&jwk, 65).collect();
    let bodies = [
        (
            "/huge",
            response("200 OK", &format!("{{\"keys\": [\"{}\"]}}", "x".repeat(300 << 10))),
            "no complete response",
        ),
        ("/moved", response("302 Found\r\nLocation: /keys", ""), "status 302"),
        ("/page", response("200 OK", "<html>"), "not a key set"),
        ("/deep", response("200 OK", &"[".repeat(100_000)), "not a key set"),
        ("/many", response("200 OK", &json!({"keys": many}).to_string()), "65 keys"),
        ("/torn", response("200 OK", "{}")[..30].into(), "no complete response"),
        ("/encryption", response("200 OK", &with("use", json!("enc"))), "no signature key"),
        ("/secret", response("200 OK", &with("kty", json!("oct"))), "no signature key"),
        ("/other", response("200 OK", &with("alg", json!("RSA-OAEP"))), "no signature key"),
    ];
    let members = bodies.iter().map(|(path, answer, _)| {
        keys.set(path, Some(answer));
        json!({"type": "jwks", "config": keys.config(path, &json!({"issuer": path, "httpTimeout": "50s"}))})
    });
    let multi = json!({"providers": members.collect::<Vec<Value>>()}).to_string();
    let worker = provider("static", r#"{"token": "static", "subject": "acme", "eventTypes": ["*"]}"#);
    let auth =
        AuthSettings { producer: Some(provider("multi", &multi)), worker: Some(worker), ..AuthSettings::default() };
    let server = Running::start(Settings { auth, ..settings() }).await;
    let client = server.with_token("static");
    for (path, _, why) in &bodies {
        let is_reported = |alarms: &String| {
            alarms.split("; cannot").any(|text| text.contains(&format!("keys of {path}:")) && text.contains(why))
        };
        until(path, async || client.get("/cluster/alarms").await.text(), is_reported).await;
    }
    server.stop().await;
}
