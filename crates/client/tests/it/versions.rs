//! Tests two versions of an application side by side: their payloads and their schedules.

use std::future::ready;
use std::time::Duration;

use codeq_client::{Client, Failure, Job, NewSchedule, NewTask, WorkerBuilder};
use codeq_testserver::TestServer;
use harness::until;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::worker::{create, finished};

#[derive(Serialize, Deserialize)]
struct Old {
    days: u32,
}

#[derive(Serialize, Deserialize)]
struct New {
    days: u32,
    #[serde(default)]
    notify: bool,
}

#[tokio::test]
async fn an_added_optional_field_works_in_both_directions() {
    let server = TestServer::start().await;
    let client = server.client();
    let for_old = create(&client, "old", New { days: 90, notify: true }).await;
    let for_new = create(&client, "new", Old { days: 90 }).await;
    let worker = client.worker().handle("old", |old: Old, _: Job| ready(Ok::<_, Failure>(old)));
    let worker = worker.handle("new", |new: New, _: Job| ready(Ok::<_, Failure>(new)));
    let scenario = async {
        for (id, expected) in [(for_old, json!({"days": 90})), (for_new, json!({"days": 90, "notify": false}))] {
            assert_eq!(finished(&client, &id).await.result.result::<Value>().unwrap(), expected);
        }
    };
    worker.run(scenario).await.unwrap();
    server.stop().await;
}

fn daily(name: &str) -> [NewSchedule; 1] {
    [NewSchedule::every(name, Duration::from_secs(86_400), NewTask::new("report", &1).expect("it is JSON"))]
}

fn declaring(client: &Client, name: &str) -> WorkerBuilder {
    client.worker().schedules("shop", daily(name)).handle("report", |_: u32, _: Job| ready(Ok::<_, Failure>(())))
}

#[tokio::test]
async fn a_renamed_schedule_does_not_stay_or_return() {
    let server = TestServer::start().await;
    let client = server.client();
    let names = async || client.schedules().await.unwrap().into_iter().map(|each| each.name).collect::<Vec<_>>();
    assert!(client.declare_schedules("shop", &daily("old")).await.unwrap().is_in_effect);
    let scenario = async {
        until("the schedule is renamed", names, |names| *names == ["new"]).await;
        assert!(!client.declare_schedules("shop", &daily("old")).await.unwrap().is_in_effect);
    };
    declaring(&client, "new").run(scenario).await.unwrap();
    assert!(client.schedule("report", "old").await.unwrap().is_none());
    server.stop().await;
}
