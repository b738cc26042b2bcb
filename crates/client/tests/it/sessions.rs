//! Tests producer sessions with short-lived clients and with copies of a process.

use std::sync::{Arc, Mutex};

use codeq_client::{Client, Code, Error, NewTask};
use codeq_testserver::TestServer;
use serde_json::json;

use crate::scripted::{Scripted, problem};
use crate::streams::until_streamed;

fn task() -> NewTask {
    NewTask::new("copied", &1).expect("it is JSON")
}

/// A key with a high floor imitates a copy that is ahead. Single tasks, lists and streams each meet one.
#[tokio::test]
async fn a_copy_that_lags_begins_a_new_session() {
    let server = TestServer::start().await;
    let last = Arc::new(Mutex::new(String::new()));
    let record = last.clone();
    let builder = Client::builder([server.url()]).after_create(move |task, _| {
        *record.lock().unwrap() = json!(task)["idempotencyKey"].as_str().unwrap().split(':').nth(1).unwrap().into();
    });
    let session = || last.lock().unwrap().clone();
    let keyed = |number: u64| task().idempotency_key(&format!("codeq-session:{}:{number}:{number}", session()));

    builder.clone().build().unwrap().create(task()).await.unwrap();
    let (first, client) = (session(), builder.build().unwrap());
    client.create(task()).await.unwrap();
    assert_eq!(session(), first, "clients share their session");

    client.create(keyed(1 << 52)).await.unwrap();
    let settled = keyed(1);
    client.create(task()).await.unwrap();
    assert_ne!(session(), first);
    for _ in 0..2 {
        client.create(keyed(1 << 52)).await.unwrap();
        let results = client.create_all([task(), task()]).await;
        assert!(results.iter().all(Result::is_ok), "{results:?}");
        until_streamed(&client, &client).await;
    }
    assert!(client.create(settled).await.unwrap_err().is(Code::SequenceSettled), "a key of the program stays");
    assert_eq!(client.queue("copied").await.unwrap().ready, 10);
    server.stop().await;
}

#[tokio::test]
async fn a_task_that_may_exist_gets_no_second_key() {
    for is_list in [false, true] {
        let server = Scripted::start(|seen, earlier| match earlier {
            0 => (502, json!({})),
            _ if seen.head.contains("/batch") => (200, json!({"results": [problem(409, "sequence_settled").1]})),
            _ => problem(409, "sequence_settled"),
        })
        .await;
        let client = Client::new(&server.url).unwrap();
        let result = if is_list { client.create_all([task()]).await.remove(0) } else { client.create(task()).await };
        assert!(matches!(result, Err(Error::Unknown(_))), "{result:?}");
        let seen = server.seen("POST");
        assert!(seen.iter().all(|each| each.body == seen[0].body), "{seen:?}");
    }
}
