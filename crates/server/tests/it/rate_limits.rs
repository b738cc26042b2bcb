//! Rate limits: what counts, the response to a client that exceeds them, and what is not limited.

use auth::AuthSettings;
use auth::rate_limits::{Rate, Rates};
use config::settings::Settings;
use serde_json::json;

use crate::client::text;
use crate::server::{Running, provider, settings};

/// Goal: each token can make its burst of requests, whatever their size. After that, the server refuses them before it
/// reads the body, says when to retry, and counts them. Other tokens and other routes are not affected.
#[tokio::test]
async fn a_token_has_its_burst() {
    let member = |token: &str| {
        let claims = json!({"tenantId": "acme", "role": "admin", "clusterRole": "metrics"});
        let config = json!({"token": token, "scopes": ["codeq:claim"], "eventTypes": ["*"], "raw": claims});
        json!({"type": "static", "config": config})
    };
    let both = provider("multi", &json!({"providers": [member("one"), member("two")]}).to_string());
    let auth = AuthSettings { producer: Some(both.clone()), worker: Some(both), ..AuthSettings::default() };
    let rate = |burst| Some(Rate { per_minute: 2, burst });
    let rates = Rates { producer: rate(3), worker: rate(2), admin: rate(1), webhook: None };
    let server = Running::start(Settings { auth, rates, ..settings() }).await;
    let [one, two] = ["one", "two"].map(|token| server.with_token(token));
    let task = json!({"command": "mail", "payload": 1});
    let begun = std::time::Instant::now();
    one.create(task.clone()).await;
    one.post("/tasks/batch", json!({"tasks": [task, task, task]})).await.expect(200);
    one.post_text("/tasks", "nonsense").await.problem(400, "invalid_body");
    let refused = one.post_text("/tasks", "nonsense").await;
    let problem = refused.problem(429, "rate_limited");
    assert_eq!(
        ["error", "scope", "operation"].map(|name| text(&problem, name)),
        ["rate limit exceeded", "producer", "create_task"]
    );
    let seconds = problem["retryAfterSeconds"].as_u64().expect("a number");
    assert!(seconds <= 30 && seconds + begun.elapsed().as_secs() >= 29, "{problem}");
    assert_eq!(refused.header("ratelimit-policy"), Some("\"producer\";q=2;w=60"));
    assert_eq!(refused.header("ratelimit"), Some(&*format!("\"producer\";r=0;t={seconds}")));
    two.create(task.clone()).await;

    for (path, body, burst) in [("/tasks/claim", json!({}), 2), ("/dlq/redrive", json!({"dryRun": true}), 1)] {
        for _ in 0..burst {
            assert!(one.post(path, body.clone()).await.status < 300, "{path}");
        }
        one.post(path, body).await.problem(429, "rate_limited");
    }
    one.post("/tasks/claim/batch", json!({"count": 1})).await.problem(429, "rate_limited");
    // A request without rights is refused as such, and uses no token.
    server.with_token("three").post("/tasks", task).await.problem(401, "invalid_credentials");
    one.get("/v1/codeq/tasks").await.expect(200);
    for (labels, hits) in [
        ("scope=\"producer\",operation=\"create_task\"", 1.0),
        ("scope=\"worker\",operation=\"claim\"", 2.0),
        ("scope=\"admin\",operation=\"operation\"", 1.0),
    ] {
        assert_eq!(one.metric(&format!("codeq_rate_limit_hits_total{{{labels}}}")).await, hits, "{labels}");
    }
    server.stop().await;
}
