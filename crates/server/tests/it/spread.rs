//! Queues that are spread over four shards.

use std::collections::BTreeSet;

use config::settings::Settings;
use harness::until;
use queue::TaskId;
use serde_json::{Value, json};

use crate::bulk::{claim, ended, numbers};
use crate::client::{Client, Response, text};
use crate::events::Stream;
use crate::server::{Running, settings, settings_in};

async fn start(mut settings: Settings) -> (Running, Client) {
    settings.node.shards = 4;
    let server = Running::start(settings).await;
    let client = server.client();
    (server, client)
}

async fn patch(client: &Client, command: &str, changes: Value) -> Response {
    client.send("PATCH", &format!("/v1/codeq/admin/topics/{command}"), Some(changes.to_string().as_bytes())).await
}

async fn spread_mail(client: &Client) {
    assert_eq!(patch(client, "mail", json!({"spread": true})).await.expect(201)["policy"], json!({"spread": true}));
}

async fn read(client: &Client, path: &str) -> Value {
    client.get(&format!("/v1/codeq{path}")).await.expect(200)
}

/// Creates `count` tasks of `mail` one by one, each with the fields for its number.
async fn fill(client: &Client, count: u64, fields: impl Fn(u64) -> Value) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 0..count {
        let mut task = fields(number);
        (task["command"], task["payload"]) = (json!("mail"), json!(number));
        ids.push(client.create(task).await);
    }
    ids
}

fn plain(_: u64) -> Value {
    json!({})
}

/// Returns the fields of a task in this run of a producer session.
fn in_session(run: u64) -> Value {
    let key = format!("codeq-session:{:032x}:{}:1", 7, run * 128 + 1);
    json!({"command": "mail", "payload": run, "idempotencyKey": key})
}

async fn create_together(client: &Client, tasks: impl Iterator<Item = Value>) -> Vec<String> {
    let created = client.post("/tasks/batch", json!({"tasks": Vec::from_iter(tasks)})).await.expect(200);
    created["results"].as_array().expect("a list").iter().map(|item| text(&item["task"], "id").to_owned()).collect()
}

fn shard_count(ids: &[String]) -> usize {
    ids.iter().map(|id| id.parse::<TaskId>().expect("an id").shard).collect::<BTreeSet<_>>().len()
}

/// Goal: counts, lists, live figures, metrics and purges show one queue.
#[tokio::test]
async fn readers_see_one_queue() {
    let (server, client) = start(settings()).await;
    spread_mail(&client).await;
    assert_eq!(read(&client, "/queues?nonEmpty=true").await["queues"], json!([]));
    assert_eq!(shard_count(&fill(&client, 12, plain).await), 4);
    for _ in 0..4 {
        claim(&client, "mail").await.expect("a task is ready");
    }
    let figures = |queue: &Value| json!([queue["spread"], queue["ready"], queue["enqueuedTotal"], queue["consumers"]]);
    let queue = read(&client, "/queues/mail?include=ages").await;
    assert_eq!(figures(&queue), json!([true, 8, 12, 1]));
    assert_eq!(queue["readyAges"].as_array().unwrap().iter().filter_map(|age| age["count"].as_u64()).sum::<u64>(), 8);
    for path in ["/queues", "/queues?nonEmpty=true", "/queues?order=-ready"] {
        let listed =
            async || Vec::from_iter(read(&client, path).await["queues"].as_array().unwrap().iter().map(figures));
        until(path, listed, |listed| *listed == [figures(&queue)]).await;
    }
    assert_eq!(read(&client, "/admin/topics").await["topics"].as_array().unwrap().len(), 1);
    client.until_metric(r#"codeq_queue_depth{command="mail",queue="ready"}"#, 8.0).await;
    let ready = read(&client, "/tasks?command=mail&state=READY&order=queue&consistency=linearizable").await;
    assert_eq!(ready["tasks"].as_array().unwrap().len(), 8);
    let purge = client.post("/queues/mail/purge", json!({"confirm": "mail"})).await.expect(202);
    assert_eq!(numbers(&ended(&client, &purge).await), [8, 8, 0]);
    assert_eq!(client.depths("mail").await, [0, 0, 4, 0]);
    server.stop().await;
}

/// Goal: an urgent task comes first from every shard, and the tasks of one request stay together.
#[tokio::test]
async fn claims_find_the_most_urgent_shard() {
    let (server, client) = start(settings()).await;
    spread_mail(&client).await;
    fill(&client, 8, plain).await;
    for _ in 0..4 {
        let urgent = fill(&client, 1, |_| json!({"priority": 9})).await;
        assert_eq!(claim(&client, "mail").await.unwrap()["id"], urgent[0]);
        claim(&client, "mail").await.expect("a task is ready");
    }
    assert_eq!(shard_count(&create_together(&client, (0..20).map(|_| json!({"command": "mail"}))).await), 1);
    server.stop().await;
}

/// Goal: a claim of many tasks takes no ordinary one while another shard has an urgent one.
#[tokio::test]
async fn large_claims_stop_for_urgent_tasks() {
    let (server, client) = start(settings()).await;
    spread_mail(&client).await;
    fill(&client, 12, |number| json!({"priority": if number < 8 { 0 } else { 9 }})).await;
    for count in [1, 1, 1, 3] {
        let claimed = client.post("/tasks/claim/batch", json!({"commands": ["mail"], "count": 10})).await.expect(200);
        let tasks = claimed["tasks"].as_array().unwrap();
        assert_eq!((tasks.len(), &tasks[0]["priority"]), (count, &json!(9)));
    }
    server.stop().await;
}

/// Goal: a claim and a stream of events that began before the spreading cover all shards, and each event comes once.
#[tokio::test]
async fn waiting_clients_follow_the_spreading() {
    let (server, client) = start(settings()).await;
    let path = "/events?command=mail&type=task.created&type=queue.paused";
    let mut events = Stream::begin(&server, path, &[]).await;
    let claims = [(); 4].map(|()| {
        let (client, claim) = (client.clone(), json!({"commands": ["mail"], "waitSeconds": 30}));
        tokio::spawn(async move { client.post("/tasks/claim", claim).await.expect(200) })
    });
    client.until_waiting(4).await;
    spread_mail(&client).await;
    client.post("/queues/mail/pause", json!({})).await.expect(200);
    assert_eq!(events.next().await.unwrap().kind, "queue.paused");
    client.post("/queues/mail/resume", json!({})).await.expect(200);
    assert_eq!(shard_count(&fill(&client, 4, plain).await), 4);
    for claim in claims {
        claim.await.unwrap();
        assert_eq!(events.next().await.unwrap().kind, "task.created");
    }
    server.stop().await;
}

/// Goal: if all shards get a task at once, each waiting claim leases one, and no task is leased twice.
#[tokio::test]
async fn waiting_claims_lease_no_surplus() {
    let (server, client) = start(settings()).await;
    spread_mail(&client).await;
    for round in 0..10 {
        let claims = [(); 4].map(|()| {
            let (client, claim) = (client.clone(), json!({"commands": ["mail"], "waitSeconds": 30}));
            tokio::spawn(async move { client.post("/tasks/claim", claim).await.expect(200) })
        });
        client.until_waiting(4).await;
        assert_eq!(shard_count(&create_together(&client, (4 * round..4 * round + 4).map(in_session)).await), 4);
        for claim in claims {
            claim.await.unwrap();
        }
    }
    assert_eq!(read(&client, "/queues/mail").await["claimedTotal"], 40);
    assert_eq!(client.post("/tasks/claim", json!({"commands": ["mail"], "waitSeconds": 0.05})).await.status, 204);
    server.stop().await;
}

/// Goal: every kind of key finds its tasks from before the spreading, and later runs of a session use all shards.
#[tokio::test]
async fn keys_keep_their_tasks() {
    let (server, client) = start(settings()).await;
    let kinds: [fn(u64) -> Value; 4] = [
        in_session,
        |number| json!({"idempotencyKey": format!("plain-{number}")}),
        |number| json!({"idempotencyKey": format!("unique-{number}"), "idempotencyMode": "untilEnded"}),
        |number| json!({"idempotencyKey": format!("both-{number}"), "orderingKey": "a"}),
    ];
    let mut before = Vec::new();
    for fields in kinds {
        before.push(fill(&client, 4, fields).await);
    }
    spread_mail(&client).await;
    for (fields, first) in kinds.into_iter().zip(&before) {
        assert_eq!(fill(&client, 4, fields).await, *first);
    }
    before.push(fill(&client, 4, |_| json!({"orderingKey": "a"})).await);
    assert_eq!(shard_count(&before.concat()), 1);
    let later = create_together(&client, (4..8).map(in_session)).await;
    assert_eq!(shard_count(&later), 4);
    assert_eq!(fill(&client, 8, in_session).await[4..], later);
    server.stop().await;
}

/// Goal: the policy and the pause hold in every shard, and a deletion needs all shards empty and keeps the keys.
#[tokio::test]
async fn changes_reach_every_shard() {
    let (server, client) = start(settings()).await;
    client.post("/queues/mail/pause", json!({})).await.expect(200);
    spread_mail(&client).await;
    assert_eq!(patch(&client, "mail", json!({"maxAttempts": 2})).await.expect(200)["version"], 2);
    let ids = fill(&client, 4, in_session).await;
    assert!(claim(&client, "mail").await.is_none());
    let resumed = client.post("/queues/mail/resume", json!({})).await.expect(200);
    assert_eq!((&resumed["ready"], &resumed["paused"]), (&json!(4), &json!(false)));
    for _ in &ids {
        client.send("DELETE", "/v1/codeq/queues/mail", None).await.problem(409, "queue_not_empty");
        let task = claim(&client, "mail").await.expect("a task is ready");
        assert_eq!(task["maxAttempts"], 2);
        client
            .post(&format!("/tasks/{}/result", text(&task, "id")), json!({"status": "COMPLETED", "result": {}}))
            .await
            .expect(200);
    }
    assert_eq!(client.send("DELETE", "/v1/codeq/queues/mail", None).await.status, 204);
    assert_eq!(read(&client, "/queues").await["queues"], json!([]));
    assert_eq!(fill(&client, 4, in_session).await, ids);
    server.stop().await;
}

/// Goal: a field that needs one shard returns the queue to its home, whether the setting or the policy has spread it.
#[tokio::test]
async fn every_limit_returns_a_queue_to_its_home() {
    let (server, client) = start(Settings { spreads_queues: true, ..settings() }).await;
    let policies = [
        json!({"spread": false}),
        json!({"maxConsumers": 1}),
        json!({"limits": {"maxPending": 100}}),
        json!({"limits": {"maxInFlight": 1}}),
        json!({"limits": {"maxInFlightPerKey": 1}}),
        json!({"limits": {"claimIntervalSeconds": 90, "claimBurst": 1}}),
        json!({"limits": {"claimsPerMinutePerKey": 1, "claimBurstPerKey": 1}}),
    ];
    for (number, policy) in policies.into_iter().enumerate() {
        let command = &format!("q{number}");
        if number % 2 == 1 {
            patch(&client, command, json!({"spread": true})).await.expect(201);
        }
        let task = json!({"command": command, "payload": 1});
        client.create(task.clone()).await;
        let path = &format!("/queues/{command}");
        until("the queue is spread", || read(&client, path), |queue| queue["spread"] == true).await;

        let answer = patch(&client, command, policy.clone()).await;

        assert!(answer.text().contains("no longer spread"), "{policy}: {}", answer.text());
        assert_eq!(read(&client, path).await["spread"], Value::Null, "{policy}");
        let mut ids = Vec::new();
        for _ in 0..4 {
            ids.push(client.create(task.clone()).await);
        }
        assert_eq!(shard_count(&ids), 1, "{policy}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_limit_applies_in_each_shard_until_the_others_have_drained() {
    let (server, client) = start(settings()).await;
    spread_mail(&client).await;
    fill(&client, 4, in_session).await;

    let answer = patch(&client, "mail", json!({"limits": {"maxInFlight": 1}})).await;
    fill(&client, 4, plain).await;

    assert!(answer.text().contains("(now 3)"), "{}", answer.text());
    for expected in [4, 1] {
        let mut running = Vec::new();
        while let Some(task) = claim(&client, "mail").await {
            running.push(task);
        }
        assert_eq!(running.len(), expected);
        for task in running {
            let done = json!({"status": "COMPLETED", "result": {}});
            client.post(&format!("/tasks/{}/result", text(&task, "id")), done).await.expect(200);
        }
    }
    server.stop().await;
}

/// Goal: whenever a task was created, its repeat finds it after each later move and after a restart.
#[tokio::test]
async fn sessions_find_their_tasks_after_every_move() {
    let folder = tempfile::tempdir().unwrap();
    let (mut server, mut client) = start(settings_in(folder.path())).await;
    let mut ids = Vec::new();
    for (phase, spreads) in (0..).zip([true, false, true, false]) {
        patch(&client, "mail", json!({"spread": spreads})).await;
        if phase == 3 {
            server.stop().await;
            (server, client) = start(settings_in(folder.path())).await;
        }
        let new = create_together(&client, (4 * phase..4 * phase + 4).map(in_session)).await;
        assert_eq!(shard_count(&new), if spreads { 4 } else { 1 }, "phase {phase}");
        ids.extend(new);
        assert_eq!(fill(&client, 4 * phase + 4, in_session).await, ids, "phase {phase}");
    }
    let late = |run| json!({"idempotencyKey": format!("codeq-session:{:032x}:{}:1", 7, run * 128 + 2)});
    let late_ids = fill(&client, 4, late).await;
    assert_eq!(shard_count(&[&ids[4..8], &late_ids].concat()), 1, "new keys among the old ones go to the home too");
    assert_eq!(fill(&client, 4, late).await, late_ids);
    server.stop().await;
}

/// Goal: the setting spreads only new queues whose policies allow it, from their first request on.
#[tokio::test]
async fn the_setting_spreads_only_new_queues() {
    let folder = tempfile::tempdir().unwrap();
    let (server, client) = start(settings_in(folder.path())).await;
    client.create(json!({"command": "old", "payload": 1})).await;
    patch(&client, "exact", json!({"spread": false})).await.expect(201);
    patch(&client, "limited", json!({"maxConsumers": 1})).await.expect(201);
    server.stop().await;

    let (server, client) = start(Settings { spreads_queues: true, ..settings_in(folder.path()) }).await;
    for command in ["old", "exact", "limited"] {
        client.create(json!({"command": command, "payload": 1})).await;
        assert_eq!(read(&client, &format!("/queues/{command}")).await["spread"], Value::Null, "{command}");
    }
    let ids = create_together(&client, (0..4).map(in_session)).await;
    assert_eq!(shard_count(&ids), 4);
    server.stop().await;

    let (server, client) = start(settings_in(folder.path())).await;
    assert_eq!(fill(&client, 4, in_session).await, ids);
    assert_eq!(shard_count(&fill(&client, 4, plain).await), 4);
    server.stop().await;
}
