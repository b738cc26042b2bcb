//! The lifecycle of tasks: lease expiry, retries, dead letters, delays, order, and waiting claims.

use base::Millis;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use crate::client::{Client, Response, now, text, time};
use crate::server::{Running, settings, settings_with_clock};

/// Posts to a route in the background.
fn spawn(client: &Client, path: &str, body: Value) -> JoinHandle<Response> {
    let (client, path) = (client.clone(), path.to_owned());
    tokio::spawn(async move { client.post(&path, body).await })
}

async fn answer(waiting: JoinHandle<Response>) -> Response {
    waiting.await.expect("the client runs")
}

/// Goal: a worker claims a task and fails, and a second worker, whose claim has waited since before the lease expired,
/// receives the task. The server gets no other operation in between, so only the passage of time moves the task.
#[tokio::test]
async fn the_task_of_a_dead_worker_is_delivered_again() {
    let (settings, clock) = settings_with_clock();
    let server = Running::start(settings).await;
    let client = server.client();
    let id = client.create(json!({"command": "mail", "payload": 1})).await;
    client.post("/tasks/claim", json!({"leaseSeconds": 1})).await.expect(200);
    let [operations, entries] = ["codeq_operations_total", "codeq_log_entries_total"];
    let before = [client.metric(operations).await, client.metric(entries).await];
    let waiting = spawn(&client, "/tasks/claim", json!({"commands": ["mail"], "waitSeconds": 30}));
    client.until_waiting(1).await;
    // The lease of 1 s ends, and then the backoff of 100 ms.
    clock.advance(Millis(1_000));
    client.until_metric(entries, before[1] + 1.0).await;
    clock.advance(Millis(99));
    assert_eq!(client.task(&id).await["state"], "DELAYED");
    clock.advance(Millis(1));
    let task = answer(waiting).await.expect(200);
    assert_eq!((text(&task, "id"), &task["attempts"]), (&*id, &json!(2)));
    assert_eq!(text(&task, "lastError"), "LEASE_EXPIRED");

    // The claim was tried twice: at once, and after the wait. The log has only entries for the end of the lease, the
    // end of the delay, and the claim.
    assert_eq!(client.metric(operations).await - before[0], 2.0);
    assert!(client.metric(entries).await - before[1] <= 3.0, "an idle server writes no entries");
    server.stop().await;
}

/// Goal: a task keeps the trace context of its creation until after its end, in answers and in lists. It does not
/// belong to the request that an idempotency key binds. A malformed context is ignored.
#[tokio::test]
async fn a_task_keeps_its_trace_context() {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let server = Running::open().await;
    let (plain, malformed) = (server.client(), server.client().header("traceparent", "00-0-0-01"));
    let traced = server.client().header("traceparent", PARENT).header("tracestate", "a=1");
    let check = |task: &Value| {
        assert_eq!((text(task, "traceParent"), text(task, "traceState")), (PARENT, "a=1"), "{task}");
    };
    let body = json!({"command": "mail", "payload": 1, "idempotencyKey": "k"});
    let created = traced.post("/tasks", body.clone()).await.expect(202);
    check(&created);
    check(&plain.post("/tasks", body).await.expect(202));
    let batch = json!({"tasks": [{"command": "print", "payload": 1}]});
    check(&traced.post("/tasks/batch", batch).await.expect(200)["results"][0]["task"]);
    let claimed = plain.post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
    check(&claimed);
    let id = text(&created, "id");
    plain.post(&format!("/tasks/{id}/result"), json!({"status": "COMPLETED", "result": 1})).await.expect(200);
    check(&plain.task(id).await);
    let listed = plain.get("/v1/codeq/tasks?consistency=linearizable&wait=30s").await.expect(200);
    let tasks = listed["tasks"].as_array().expect("a list");
    assert_eq!(tasks.len(), 2);
    tasks.iter().for_each(check);
    let without = malformed.post("/tasks", json!({"command": "mail", "payload": 1})).await.expect(202);
    assert!(without.get("traceParent").is_none(), "{without}");
    server.stop().await;
}

/// Goal: every operation on an expired lease is refused with a stable code, with and without the lease token.
#[tokio::test]
async fn a_late_worker_is_refused() {
    let server = Running::open().await;
    let client = server.client();
    let id = client.create(json!({"command": "mail", "payload": 1})).await;
    let first = client.post("/tasks/claim", json!({"leaseSeconds": 0.05})).await.expect(200);
    let second = client.post("/tasks/claim", json!({"waitSeconds": 30})).await.expect(200);
    let old = text(&first, "leaseToken");
    assert_ne!(old, text(&second, "leaseToken"));
    let calls = [
        ("heartbeat", json!({"leaseToken": old})),
        ("abandon", json!({"leaseToken": old})),
        ("nack", json!({"leaseToken": old})),
        ("result", json!({"leaseToken": old, "status": "COMPLETED", "result": {}})),
        ("result", json!({"leaseToken": old, "status": "FAILED", "error": "no"})),
        ("result", json!({"leaseToken": old, "status": "FAILED", "error": "no", "retryable": true})),
        // The check of the lease comes before the check of the result.
        ("result", json!({"leaseToken": old, "status": "nonsense"})),
    ];
    for (call, body) in &calls {
        let problem = client.post(&format!("/tasks/{id}/{call}"), body.clone()).await.problem(409, "lease_lost");
        assert_eq!(text(&problem, "error"), "not-owner", "another worker holds the lease");
    }
    assert_eq!(text(&client.task(&id).await, "state"), "LEASED");
    let done = json!({"status": "COMPLETED", "result": {}, "leaseToken": second["leaseToken"]});
    client.post(&format!("/tasks/{id}/result"), done).await.expect(200);
    for (call, body) in &calls {
        let problem = client.post(&format!("/tasks/{id}/{call}"), body.clone()).await.problem(409, "lease_lost");
        assert_eq!(text(&problem, "error"), "not-in-progress");
        let mut without = body.clone();
        without.as_object_mut().expect("an object").remove("leaseToken");
        let problem = client.post(&format!("/tasks/{id}/{call}"), without).await.problem(409, "not_in_progress");
        assert_eq!(text(&problem, "error"), "not-in-progress");
    }
    assert_eq!(text(&client.task(&id).await, "state"), "COMPLETED");
    server.stop().await;
}

/// Goal: an expired lease is invalid even if no other worker has claimed the task, also for requests without a lease
/// token.
#[tokio::test]
async fn a_late_result_is_refused_while_nobody_holds_the_task() {
    let mut settings = settings();
    settings.policy.backoff.base = Millis::from_secs(600);
    let server = Running::start(settings).await;
    let client = server.client();
    let id = client.create(json!({"command": "mail", "payload": 1})).await;
    let claimed = client.post("/tasks/claim", json!({"leaseSeconds": 0.05})).await.expect(200);
    // A task of another queue becomes due after the lease has expired. Claiming it shows that this time has come.
    client.create(json!({"command": "clock", "payload": 1, "delaySeconds": 0.06})).await;
    client.post("/tasks/claim", json!({"commands": ["clock"], "waitSeconds": 30})).await.expect(200);
    let path = format!("/tasks/{id}/result");
    let done = json!({"status": "COMPLETED", "result": {}, "leaseToken": claimed["leaseToken"]});
    let problem = client.post(&path, done).await.problem(409, "lease_lost");
    assert_eq!(text(&problem, "error"), "not-in-progress");
    client.post(&path, json!({"status": "COMPLETED", "result": {}})).await.problem(409, "not_in_progress");
    let task = client.task(&id).await;
    assert_eq!((text(&task, "state"), text(&task, "lastError")), ("DELAYED", "LEASE_EXPIRED"));
    server.stop().await;
}

/// Goal: a task is delivered up to its maximum number of attempts, whether attempts end by expiry or by nack. Then the
/// task is dead, a waiting reader receives it, and it can be redriven.
#[tokio::test]
async fn a_task_that_never_succeeds_ends_as_a_dead_letter() {
    let server = Running::open().await;
    let client = server.client();
    let id = client.create(json!({"command": "mail", "payload": 1, "maxAttempts": 3})).await;
    let reader = tokio::spawn({
        let (client, path) = (client.clone(), format!("/v1/codeq/tasks/{id}/result?waitSeconds=60"));
        async move { client.get(&path).await }
    });
    for attempt in 1..=3 {
        // The second attempt ends with a nack. The leases of the others expire.
        let lease = if attempt == 2 { 60.0 } else { 0.05 };
        let claim = json!({"commands": ["mail"], "waitSeconds": 30, "leaseSeconds": lease});
        let task = client.post("/tasks/claim", claim).await.expect(200);
        assert_eq!((text(&task, "id"), &task["attempts"]), (&*id, &json!(attempt)));
        if attempt == 2 {
            client.post(&format!("/tasks/{id}/nack"), json!({"delaySeconds": 0, "reason": "no"})).await.expect(200);
        }
    }
    let both = answer(reader).await.expect(200);
    assert_eq!((text(&both["task"], "state"), text(&both["task"], "error")), ("DEAD", "LEASE_EXPIRED"));
    assert_eq!(
        (text(&both["result"], "status"), text(&both["result"], "error"), &both["result"]["attempt"]),
        ("FAILED", "LEASE_EXPIRED", &json!(3))
    );
    assert_eq!(client.post("/tasks/claim", json!({})).await.status, 204);
    assert_eq!(client.depths("mail").await, [0, 0, 0, 1]);
    let waiting = spawn(&client, "/tasks/claim", json!({"waitSeconds": 30}));
    client.until_waiting(1).await;
    client.post(&format!("/tasks/{id}/redrive"), json!({})).await.expect(200);
    let task = answer(waiting).await.expect(200);
    assert_eq!((text(&task, "id"), &task["attempts"]), (&*id, &json!(1)), "a redrive resets the attempts");
    server.stop().await;
}

/// Goal: delayed tasks never become ready early, and become ready without a further request.
#[tokio::test]
async fn a_delayed_task_becomes_ready_in_time() {
    let (settings, clock) = settings_with_clock();
    let server = Running::start(settings).await;
    let client = server.client();
    let deliver = async |body: Value| {
        let created = client.post("/tasks", body).await.expect(202);
        assert_eq!(text(&created, "state"), "DELAYED");
        clock.advance(Millis(299));
        assert_eq!(client.post("/tasks/claim", json!({})).await.status, 204);
        let waiting = spawn(&client, "/tasks/claim", json!({"waitSeconds": 30}));
        client.until_waiting(1).await;
        clock.advance(Millis(1));
        let task = answer(waiting).await.expect(200);
        assert_eq!((&task["id"], task.get("runAt")), (&created["id"], None));
        task
    };

    deliver(json!({"command": "mail", "payload": 1, "delaySeconds": 0.3})).await;

    let at = clock.wall().0 + 300;
    let soon = String::from_utf8(api::time::format(at).to_vec()).expect("digits");
    let task = deliver(json!({"command": "mail", "payload": 1, "runAt": soon})).await;
    assert!(time(&task, "leaseUntil") - 300_000 >= at, "the lease starts after runAt, by the server's clock: {task}");
    server.stop().await;
}

/// Goal: the task with the highest priority comes first, then the one that has been ready longest. A claim drains its
/// queues in the order of the request, unless it asks for one merged order. A claim without queues takes from all
/// queues in turn.
#[tokio::test]
async fn tasks_are_delivered_in_order() {
    let server = Running::open().await;
    let client = server.client();
    let fill = async || {
        for (command, priority) in [("a", 0), ("a", 5), ("b", 9), ("a", 5), ("b", 1), ("a", 9)] {
            let name = format!("{command}{priority}");
            client.create(json!({"command": command, "payload": name, "priority": priority})).await;
        }
    };
    let drain = async |claim: Value| {
        let mut order = String::new();
        for _ in 0..6 {
            let task = client.post("/tasks/claim", claim.clone()).await.expect(200);
            order = order + " " + text(&task, "payload");
        }
        order
    };
    for (claim, order) in [
        (json!({"commands": ["a", "b"]}), " a9 a5 a5 a0 b9 b1"),
        (json!({"commands": ["b", "a"], "order": "request"}), " b9 b1 a9 a5 a5 a0"),
        (json!({"commands": ["a", "b"], "order": "priority"}), " b9 a9 a5 a5 b1 a0"),
        (json!({}), " b9 a9 a5 a5 b1 a0"),
    ] {
        fill().await;
        assert_eq!(drain(claim.clone()).await, order, "{claim}");
    }
    // With turns, a long queue does not starve a short one of the same priority.
    for (command, count) in [("a", 4), ("b", 2)] {
        for _ in 0..count {
            client.create(json!({"command": command, "payload": command})).await;
        }
    }
    let order = drain(json!({})).await;
    assert!([" a b a b a a", " b a b a a a"].contains(&&*order), "{order}");
    server.stop().await;
}

/// Goal: waiting claims are served in order of arrival, each with a matching task.
#[tokio::test]
async fn waiting_claims_are_woken_by_what_they_wait_for() {
    let server = Running::open().await;
    let client = server.client();
    let mut waiting = Vec::new();
    for (place, commands) in [json!(["a"]), json!(["b"]), json!(["a", "b"]), json!([])].into_iter().enumerate() {
        let wait = json!({"commands": commands, "waitSeconds": 30});
        waiting.push(spawn(&client, "/tasks/claim", wait));
        client.until_waiting(place + 1).await;
    }
    let mut waiting = waiting.into_iter();
    for (command, payload) in [("a", 1), ("b", 2), ("b", 3), ("c", 4)] {
        client.create(json!({"command": command, "payload": payload})).await;
        let task = answer(waiting.next().expect("one for each")).await.expect(200);
        assert_eq!((text(&task, "command"), &task["payload"]), (command, &json!(payload)));
    }
    client.until_waiting(0).await;

    // Abandoned, retried and delayed tasks also serve waiting claims.
    let id = client.create(json!({"command": "a", "payload": 1})).await;
    client.post("/tasks/claim", json!({})).await.expect(200);
    for (call, body) in
        [("abandon", json!({})), ("nack", json!({"delaySeconds": 0})), ("nack", json!({"delaySeconds": 0.05}))]
    {
        let waiting = spawn(&client, "/tasks/claim", json!({"waitSeconds": 30}));
        client.until_waiting(1).await;
        client.post(&format!("/tasks/{id}/{call}"), body).await.expect(200);
        assert_eq!(answer(waiting).await.expect(200)["id"], *id, "{call}");
    }
    // A wait without a task ends without an error. A batch waits only for its first task.
    let before = now();
    assert_eq!(client.post("/tasks/claim", json!({"commands": ["none"], "waitSeconds": 0.2})).await.status, 204);
    assert!(now() >= before + 199);
    let waiting = spawn(&client, "/tasks/claim/batch", json!({"commands": ["a"], "count": 5, "waitSeconds": 30}));
    client.until_waiting(1).await;
    client.create(json!({"command": "a", "payload": 1})).await;
    assert_eq!(answer(waiting).await.expect(200)["tasks"].as_array().map(Vec::len), Some(1));
    server.stop().await;
}

/// Goal: a claim over several shards takes one task. A task that another shard grants in the meantime is ready again at
/// once.
#[tokio::test]
async fn a_claim_that_waits_on_several_shards_takes_one_task() {
    let mut settings = settings();
    settings.node.shards = 8;
    settings.http.threads = 1;
    let server = Running::start(settings).await;
    let client = server.client();
    let tasks: Vec<Value> =
        (0..16).map(|number| json!({"command": format!("q{number}"), "payload": 1, "delaySeconds": 0.02})).collect();
    for _ in 0..10 {
        // All tasks become due at nearly the same time, on all shards, while the claim waits.
        client.post("/tasks/batch", json!({"tasks": tasks})).await.expect(200);
        let mut seen = std::collections::BTreeSet::new();
        while seen.len() < tasks.len() {
            // A task that is not returned stays leased for five minutes. Then this claim gets no task.
            let claimed = client.post("/tasks/claim", json!({"waitSeconds": 30})).await;
            let task = claimed.expect(200);
            assert_eq!(task["attempts"], 1, "a grant that was not delivered does not count as an attempt");
            assert!(seen.insert(text(&task, "id").to_owned()), "no task is delivered twice");
        }
    }
    server.stop().await;
}

/// Goal: a client that disconnects while its claim waits does not take a task.
#[tokio::test]
async fn a_client_that_has_gone_is_given_nothing() {
    let server = Running::open().await;
    let client = server.client();
    let mut connection = client.connect().await;
    let wait = br#"{"waitSeconds":30}"#;
    connection.write(&client.request("POST", "/v1/codeq/tasks/claim", Some(wait))).await;
    client.until_waiting(1).await;
    drop(connection);
    client.until_waiting(0).await;
    client.create(json!({"command": "mail", "payload": 1})).await;
    assert_eq!(client.post("/tasks/claim", json!({})).await.expect(200)["attempts"], 1);
    server.stop().await;
}
