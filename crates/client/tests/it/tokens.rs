//! Tests tokens that change, against a server that accepts one token at a time.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use codeq_client::{Client, Code, NewTask, Paging};
use codeq_testserver::TestServer;

#[tokio::test]
async fn a_refused_request_is_repeated_with_a_renewed_token() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, r#"{"token": "new", "subject": "shop", "raw": {"tenantId": "shop"}}"#).unwrap();
    let known = file.path().to_str().unwrap();
    let server = TestServer::with(&[("auth.producer.provider", "static"), ("auth.producer.config", known)]).await;
    let client = |stale_answers: usize| {
        let asked = Arc::new(AtomicUsize::new(0));
        let token = move || if asked.fetch_add(1, Ordering::SeqCst) < stale_answers { "old" } else { "new" };
        Client::builder([server.url()]).token_with(move || Ok::<_, Infallible>(token().into())).build().unwrap()
    };
    let task = || NewTask::new("mail", &1).unwrap();
    // The builder and the first request get the stale token.
    client(2).create(task()).await.expect("the second try has the new token");
    let refused = client(usize::MAX).create(task()).await.expect_err("the token stays wrong");
    assert!(refused.is(Code::InvalidCredentials), "{refused}");

    let token = tempfile::NamedTempFile::new().unwrap();
    let following = || Client::builder([server.url()]).token_file(token.path()).build();
    assert!(following().expect_err("there is no token yet").to_string().ends_with("is empty"));
    std::fs::write(&token, "old\n").unwrap();
    let client = following().unwrap();
    assert!(client.create(task()).await.is_err());
    std::fs::write(&token, "new\n").unwrap();
    client.create(task()).await.expect("the client reads the file again");
    server.stop().await;
}

#[tokio::test]
async fn a_call_outlasts_a_failure_of_the_token_function() {
    let server = TestServer::start().await;
    let asked = AtomicUsize::new(0);
    // The builder asks first.
    let token = move || if asked.fetch_add(1, Ordering::SeqCst) == 1 { Err("away") } else { Ok("any".into()) };
    let client = Client::builder([server.url()]).token_with(token).build().unwrap();
    client.queues("", &Paging::default()).await.expect("the second attempt has a token");
    server.stop().await;
}

tokio::task_local! {
    static TENANT: &'static str;
}

/// Goal: a function that chooses the token by its caller puts no task into the tenant of another caller.
#[tokio::test]
async fn each_call_stays_in_the_tenant_of_its_token() {
    let token = |name| format!(r#"{{"token": "{name}", "raw": {{"tenantId": "{name}", "role": "admin"}}}}"#);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!(r#"{{"tokens": [{}, {}]}}"#, token("acme"), token("globex"))).unwrap();
    let known = file.path().to_str().unwrap();
    let server = TestServer::with(&[("auth.producer.provider", "static"), ("auth.producer.config", known)]).await;
    let task = || NewTask::new("mail", &1).unwrap();
    let of_caller = || TENANT.try_with(|tenant| tenant.to_string());

    let builder = Client::builder([server.url()]).token_with(of_caller).patience(Duration::ZERO);
    let client = TENANT.sync_scope("acme", || builder.build().unwrap());
    let without_tenant = client.create(task()).await.unwrap_err();
    assert!(without_tenant.to_string().contains("cannot get a token"), "{without_tenant}");

    // The stream opens in the background, where the function returns its default.
    let with_default = move || Ok::<_, Infallible>(of_caller().unwrap_or_else(|_| "acme".into()));
    let client = Client::builder([server.url()]).token_with(with_default).build().unwrap();
    for _ in 0..20 {
        assert!(TENANT.scope("globex", client.create_all(vec![task()])).await[0].is_ok());
    }
    for (tenant, ready) in [("acme", 0), ("globex", 20)] {
        assert_eq!(TENANT.scope(tenant, client.queue("mail")).await.unwrap().ready, ready, "{tenant}");
    }
    server.stop().await;
}
