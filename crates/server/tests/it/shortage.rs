//! What could fill the memory or the disk, and what continues while they are full.

use base::Millis;
use cluster::Room;
use harness::until;
use serde_json::{Value, json};

use crate::client::{Client, Response, text};
use crate::server::{Running, settings, settings_in, settings_with_clock};

async fn create_tasks(client: &Client, count: usize, payload_bytes: usize) {
    for _ in 0..count {
        client.create(json!({"command": "mail", "payload": "x".repeat(payload_bytes)})).await;
    }
}

async fn put(client: &Client, path: &str, body: Value) -> Response {
    client.send("PUT", path, Some(body.to_string().as_bytes())).await
}

/// Claims a task of the queue `mail`, and returns its id.
async fn claim(client: &Client) -> String {
    let claim = json!({"commands": ["mail"], "leaseSeconds": 600, "waitSeconds": 30});
    text(&client.post("/tasks/claim", claim).await.expect(200), "id").to_owned()
}

async fn complete_next(client: &Client) {
    let path = format!("/tasks/{}/result", claim(client).await);
    client.post(&path, json!({"status": "COMPLETED", "result": {}})).await.expect(200);
}

/// Fails an attempt of the next task with a long error. Returns the response and the task.
async fn fail_next(client: &Client) -> (Value, Value) {
    let id = claim(client).await;
    let nack = json!({"reason": format!("first{}last", "x".repeat(9_000)), "delaySeconds": 600});
    (client.post(&format!("/tasks/{id}/nack"), nack).await.expect(200), client.task(&id).await)
}

/// Reports the use of a budget that is large beside the reserves of the tasks.
fn use_memory(server: &Running, percent: u64) {
    server.node().set_memory(percent << 20, 100 << 20);
}

#[tokio::test]
async fn lists_and_labels_are_limited_while_they_are_read() {
    let mut large = settings();
    large.limits.body_bytes_max = 1 << 20;
    let server = Running::start(large).await;
    let client = server.client();
    let empty = |count| vec![json!({}); count];
    for (path, body) in [
        ("/tasks/batch", json!({"tasks": empty(25_001)})),
        ("/tasks/claim", json!({"commands": vec!["mail"; 25_001]})),
        ("/tasks/batch/results", json!({"results": vec![json!({"artifacts": empty(1_000)}); 25]})),
    ] {
        let problem = client.post(path, body).await.problem(400, "batch_too_large");
        assert_eq!(problem["detail"], "a list in the body has more than 25000 items");
    }
    let claim = json!({"commands": vec!["mail"; 40_000]});
    let problem = client.post("/tasks/claim", claim).await.problem(413, "body_too_large");
    assert_eq!(problem["detail"], "a body has at most 262144 bytes (the limit of routes without payloads)");
    let patch = async |policy: Value| {
        client.send("PATCH", "/v1/codeq/admin/topics/mail", Some(policy.to_string().as_bytes())).await
    };
    let weights: serde_json::Map<_, _> = (0..1_000).map(|key| (format!("{key:0128}"), json!(100))).collect();
    patch(json!({"fairnessWeights": weights})).await.expect(201);
    let problem = patch(json!({"priorityTiers": empty(5_000)})).await.problem(400, "invalid_body");
    assert_eq!(problem["detail"], "the body has more than 5000 values");
    let task = json!({"command": "mail", "payload": 1, "labels": {"a": "x".repeat(64 << 10)}});
    let problem = client.post("/tasks", task).await.problem(400, "invalid_field");
    assert!(text(&problem, "detail").starts_with("labels has 65544 bytes"), "{problem}");
    server.stop().await;
}

/// Goal: while a client that does not read holds the room for responses, small responses do not wait for it.
#[tokio::test]
async fn small_responses_do_not_wait_for_large_ones() {
    let mut small = settings();
    let limits = &mut small.limits;
    (limits.pending_body_bytes_max, limits.body_bytes_max, limits.payload_bytes_max) = (1 << 20, 4 << 20, 3 << 20);
    let server = Running::start(small).await;
    let client = server.client();
    // A page of two such tasks exceeds the buffers of a socket.
    create_tasks(&client, 2, (3 << 20) - 100).await;
    let batch = client.post("/batches", json!({"tasks": [{"command": "other", "payload": 1}]})).await.expect(201);
    let large = "/v1/codeq/tasks?command=mail&include=payload&consistency=linearizable&wait=30s";
    let mut slow = client.connect().await;
    slow.write(&client.request("GET", large, None)).await;
    assert_eq!(slow.head().await.status, 200);
    for path in ["tasks?command=other&include=payload", "dlq", &format!("batches/{}/results", text(&batch, "batchId"))]
    {
        client.get(&format!("/v1/codeq/{path}")).await.expect(200);
    }
    client.get(large).await.problem(503, "overloaded");
    drop(slow);
    client.get(large).await.expect(200);
    server.stop().await;
}

/// Goal: while memory is full, retries keep a short error, and no claim of any tenant is refused.
#[tokio::test]
async fn failing_workers_continue_while_memory_is_full() {
    let server = Running::open().await;
    let (client, other) = (server.client(), server.client().header("Codeq-Tenant", "acme"));
    create_tasks(&client, 40, 1).await;
    create_tasks(&other, 40, 1).await;
    use_memory(&server, 75);
    for _ in 0..40 {
        let (answer, task) = fail_next(&client).await;
        assert_eq!(answer["warnings"][0]["field"], "reason");
        let error = text(&task, "lastError");
        assert!(error.len() <= 256 && error.starts_with("first") && error.ends_with("last"), "{error}");
        claim(&other).await;
    }
    server.stop().await;
}

/// Goal: while memory is full, a tenant whose leases take much of it claims nothing until some have ended.
#[tokio::test]
async fn leases_that_fill_the_memory_stop_only_the_claims_of_their_tenant() {
    let server = Running::open().await;
    let (client, other) = (server.client(), server.client().header("Codeq-Tenant", "acme"));
    create_tasks(&other, 1, 1).await;
    let mut leased = Vec::new();
    for _ in 0..10 {
        client
            .post("/tasks/batch", json!({"tasks": vec![json!({"command": "mail", "payload": 1}); 100]}))
            .await
            .expect(200);
        let claim = json!({"command": "mail", "count": 100, "leaseSeconds": 600});
        leased.push(client.post("/tasks/claim/batch", claim).await.expect(200));
    }
    server.node().set_memory(750 << 10, 1_000 << 10);
    let offer = async || client.post("/tasks/claim", json!({"commands": ["mail"]})).await;
    let problem = until("claims are refused", offer, |answer| answer.status != 204).await.problem(507, "no_space");
    assert!(text(&problem, "detail").contains("the leases of this tenant"), "{problem}");
    claim(&other).await;
    for task in leased[..2].iter().flat_map(|claimed| claimed["tasks"].as_array().unwrap()) {
        let path = format!("/tasks/{}/result", text(task, "id"));
        client.post(&path, json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    }
    until("claims are served", offer, |answer| answer.status == 204).await;
    server.stop().await;
}

/// Goal: the retries of many tasks stay within their reserves while memory is full, and only then.
#[tokio::test]
async fn retries_of_many_tasks_keep_little_while_memory_is_full() {
    let server = Running::open().await;
    let client = server.client();
    for _ in 0..30 {
        let tasks = vec![json!({"command": "mail", "payload": 1}); 100];
        client.post("/tasks/batch", json!({"tasks": tasks})).await.expect(200);
    }
    let retry = async || {
        let (_, task) = fail_next(&client).await;
        let history = client.get(&format!("/v1/codeq/tasks/{}/history", text(&task, "id"))).await.expect(200);
        let kinds: Vec<&str> = history["entries"].as_array().unwrap().iter().map(|entry| text(entry, "type")).collect();
        (text(&task, "lastError").to_owned(), kinds.join(" "))
    };
    use_memory(&server, 75);
    let (error, history) = until("errors shrink", &retry, |(error, _)| error.len() == 46).await;
    assert!(error.starts_with("first") && error.ends_with("..."), "{error}");
    assert_eq!(history, "created truncated");

    use_memory(&server, 50);
    let (_, history) = until("errors are long again", &retry, |(error, _)| error.len() > 256).await;
    assert_eq!(history, "created claimed retry");
    server.stop().await;
}

/// Goal: a full server answers the repeat of what it has, also in a request whose new tasks it refuses.
#[tokio::test]
async fn repeats_need_no_room() {
    const SCHEDULE: &str = "/v1/codeq/schedules/report/nightly";
    let task = |key: &str| json!({"command": "mail", "payload": 1, "idempotencyKey": key});
    let schedule = json!({"intervalSeconds": 86_400, "task": {"payload": 1}});
    for (live_tasks_max, percent) in [(0, 75), (2, 10)] {
        let mut limited = settings();
        limited.limits.live_tasks_max = live_tasks_max;
        let server = Running::start(limited).await;
        let client = server.client();
        let mut known = Vec::new();
        for key in ["a", "codeq-session:019b5c3a7e10f3a94c0d22b17e65a8c1:1:1"] {
            known.push((key, client.create(task(key)).await));
        }
        put(&client, SCHEDULE, schedule.clone()).await.expect(201);
        use_memory(&server, percent);

        client.post("/tasks", task("new")).await.problem(507, "no_space");
        for (key, id) in known {
            assert_eq!(client.create(task(key)).await, id);
            let mixed = json!({"tasks": [{"command": "mail", "payload": 2}, task("new"), task(key), task("last")]});
            let answer = client.post("/tasks/batch", mixed).await.expect(200);
            assert_eq!(answer["results"][2]["task"]["id"], id, "{answer}");
            assert_eq!([0_usize, 1, 3].map(|index| text(&answer["results"][index], "code")), ["no_space"; 3]);
        }
        put(&client, SCHEDULE, schedule.clone()).await.expect(200);
        assert_eq!(client.depths("mail").await, [2, 0, 0, 0]);
        server.stop().await;
    }
}

/// Goal: a refusal names what uses the memory, and a command that frees it. Method: the budget is so small that a few
/// tasks explain its use.
#[tokio::test]
async fn a_refusal_names_the_cause_and_a_command() {
    let server = Running::open().await;
    let client = server.client();
    let task = json!({"command": "mail", "payload": 1});
    let mut ids = Vec::new();
    for _ in 0..20 {
        ids.push(client.create(task.clone()).await);
    }
    server.node().set_memory(75, 100);
    let refusal =
        async || text(&client.post("/tasks", task.clone()).await.problem(507, "no_space"), "detail").to_owned();
    let detail = until("live tasks are named", &refusal, |detail| detail.contains("waiting tasks")).await;
    assert!(detail.contains("memory.budget") && detail.contains("`codeq queue purge"), "{detail}");
    for id in ids {
        client.post(&format!("/tasks/{id}/cancel"), json!({})).await.expect(200);
    }
    let detail = until("ended tasks are named", &refusal, |detail| detail.contains("finished tasks")).await;
    assert!(detail.contains("`codeq task cleanup --older-than 0s`"), "{detail}");
    server.stop().await;
}

/// Goal: ended tasks stop a tenant that is within its quota of live tasks, also after a restart, until a cleanup.
/// Repeats and other tenants continue.
#[tokio::test]
async fn ended_tasks_count_for_the_quota_of_stored_bytes() {
    const STORAGE: &str = "/v1/codeq/tenants/default/storage";
    let directory = tempfile::tempdir().expect("a directory");
    let start = async || {
        let mut two = settings_in(directory.path());
        two.node.shards = 2;
        Running::start(two).await
    };
    let server = start().await;
    let client = server.client();
    for most in [-1, 0, 1] {
        put(&client, STORAGE, json!({"maxBytes": most})).await.problem(422, "policy_invalid");
    }
    put(&client, STORAGE, json!({"maxTasks": 4})).await.problem(400, "invalid_body");
    put(&client, "/v1/codeq/tenants/default/quota", json!({"maxBytes": 10_000})).await.expect(200);
    put(&client, "/v1/codeq/tenants/*/storage", json!({"maxBytes": 2_000})).await.expect(200);
    let own = json!({"maxBytes": 20_000});
    assert_eq!(put(&client, STORAGE, own.clone()).await.expect(200), own);
    let keyed = json!({"command": "mail", "payload": 1, "idempotencyKey": "a"});
    let first = client.create(keyed.clone()).await;
    complete_next(&client).await;
    for _ in 0..3 {
        create_tasks(&client, 1, 4_000).await;
        complete_next(&client).await;
    }
    let usage = client.get(STORAGE).await.expect(200);
    assert!(usage["bytes"].as_u64() > Some(12_000) && usage["endedBytes"] == usage["bytes"], "{usage}");
    assert!(usage["liveBytes"] == 0 && usage["own"] == own && usage["shards"][1]["maxBytes"] == 10_000, "{usage}");
    let task = json!({"command": "mail", "payload": 1});
    let refused = client.post("/tasks", task.clone()).await.problem(429, "quota_exceeded");
    assert!(refused["definite"] == true && text(&refused, "detail").contains("codeq task cleanup"), "{refused}");
    assert_eq!(client.create(keyed).await, first);
    client.header("Codeq-Tenant", "acme").create(task.clone()).await;
    let other = client.get("/v1/codeq/tenants/acme/storage").await.expect(200);
    assert!(
        other["liveBytes"].as_u64() > Some(0) && other["maxBytes"] == 2_000 && other["own"] == json!({}),
        "{other}"
    );
    server.stop().await;

    let server = start().await;
    let client = server.client();
    assert_eq!(client.get(STORAGE).await.expect(200), usage);
    client.post("/tasks", task.clone()).await.problem(429, "quota_exceeded");
    let all = json!({"olderThanSeconds": 0, "keyed": true});
    assert_eq!(client.post("/admin/tasks/cleanup", all).await.expect(200)["deleted"], 4);
    assert_eq!(client.get(STORAGE).await.expect(200)["bytes"], 0);
    client.create(task).await;
    server.stop().await;
}

#[tokio::test]
async fn a_redrive_needs_room_for_a_larger_payload() {
    let server = Running::open().await;
    let client = server.client();
    let id = client.create(json!({"command": "mail", "payload": 1})).await;
    client.post(&format!("/tasks/{id}/cancel"), json!({})).await.expect(200);
    put(&client, "/v1/codeq/tenants/default/storage", json!({"maxBytes": 100})).await.expect(200);
    let path = format!("/tasks/{id}/redrive");
    client.post(&path, json!({"payload": 22})).await.problem(429, "quota_exceeded");
    client.post(&path, json!({"payload": 2})).await.expect(200);
    server.stop().await;
}

#[tokio::test]
async fn an_accepted_batch_ends_on_a_full_disk() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(settings_in(directory.path())).await;
    let tasks = json!({"tasks": [
        {"command": "mail", "payload": 1, "name": "a"},
        {"command": "mail", "payload": 2, "name": "b", "dependsOn": ["a"]},
        {"command": "mail", "payload": 3, "dependsOn": ["a", "b"]},
    ]});
    let batch = server.client().post("/batches", tasks.clone()).await.expect(201);
    server.stop().await;
    let mut full = settings_in(directory.path());
    full.node.disk_low = Room::Percent(100);
    let server = Running::start(full).await;
    let client = server.client();
    until("the disk is full", async || server.node().lacks_room(), Option::is_some).await;
    let refused = client.post("/batches", tasks).await.problem(507, "no_space");
    assert!(text(&refused, "detail").contains("storage.diskLow"), "{refused}");
    for _ in 0..3 {
        complete_next(&client).await;
    }
    let path = format!("/v1/codeq/batches/{}", text(&batch, "batchId"));
    until("the batch ends", async || client.get(&path).await.expect(200), |batch| batch["state"] == "SUCCEEDED").await;
    server.stop().await;
}

/// Goal: neither a redrive nor the reason of a cancellation takes the space that accepted tasks have reserved.
#[tokio::test]
async fn a_full_disk_takes_no_redrive_and_no_long_reason() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(settings_in(directory.path())).await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        ids.push(server.client().create(json!({"command": "mail", "payload": 1})).await);
    }
    server.stop().await;
    let mut full = settings_in(directory.path());
    full.node.disk_low = Room::Percent(100);
    let server = Running::start(full).await;
    let client = server.client();
    until("the disk is full", async || server.node().lacks_room(), Option::is_some).await;
    let reason = format!("first{}last", "x".repeat(1_000));
    client.post(&format!("/tasks/{}/cancel", ids[0]), json!({"reason": reason})).await.expect(200);
    client.post("/tasks/cancel", json!({"filter": {"command": "mail"}, "reason": reason})).await.expect(202);
    for id in &ids {
        let task = until("it is cancelled", async || client.task(id).await, |task| task["state"] == "CANCELLED").await;
        let error = text(&task, "error");
        assert!(error.len() <= 128 && error.starts_with("first") && error.ends_with("last"), "{error}");
        client.post(&format!("/tasks/{id}/redrive"), json!({})).await.problem(507, "no_space");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_claim_gets_a_share_of_the_room_for_bodies() {
    for (room_mib, count) in [(1, 3), (32, 6), (1_024, 10)] {
        let mut own = settings();
        (own.limits.pending_body_bytes_max, own.limits.payload_bytes_max) = (room_mib << 20, 32 << 10);
        let server = Running::start(own).await;
        let client = server.client();
        create_tasks(&client, 10, 20_000).await;
        let answer = client.post("/tasks/claim/batch", json!({"count": 10})).await.expect(200);
        assert_eq!(answer["tasks"].as_array().unwrap().len(), count, "{room_mib} MiB");
        server.stop().await;
    }
}

/// Goal: a nearly full disk refuses a result that is large for the free space, and keeps the lease. Method: the alarm
/// is raised at any free space, and the test reserves that space. The server soon replaces the reserve by its own.
#[tokio::test]
async fn a_full_disk_accepts_only_small_results() {
    let directory = tempfile::tempdir_in("/dev/shm").expect("a directory");
    let server = Running::start(settings_in(directory.path())).await;
    create_tasks(&server.client(), 20, 20).await;
    server.stop().await;
    let mut full = settings_in(directory.path());
    full.node.disk_low = Room::Percent(100);
    let server = Running::start(full).await;
    let client = server.client();
    until("the alarm is raised", async || server.node().lacks_room(), Option::is_some).await;
    let (_, total) = server.node().disk_space().expect("it is measured");

    let large = json!({"status": "COMPLETED", "result": {"a": "x".repeat(4_000)}});
    let report = async |reserved_bytes| {
        let task = client.post("/tasks/claim", json!({"leaseSeconds": 600})).await.expect(200);
        let path = format!("/tasks/{}/result", text(&task, "id"));
        server.node().reserve(0, reserved_bytes);
        (client.post(&path, large.clone()).await, path)
    };
    report(0).await.0.expect(200);
    let (answer, path) = until("a refusal", async || report(total).await, |(answer, _)| answer.status != 200).await;
    assert_eq!(answer.problem(507, "no_space")["definite"], true);
    server.node().reserve(0, total);
    client.post(&path, json!({"status": "COMPLETED", "result": {"a": 1}})).await.expect(200);
    server.stop().await;
}

/// Goal: a quota that values have filled names their cleanup. When it keeps refusing, an alarm counts the tenant, until
/// the refusals have ended.
#[tokio::test]
async fn a_quota_that_keeps_refusing_raises_an_alarm() {
    let (settings, clock) = settings_with_clock();
    let server = Running::start(settings).await;
    let (operator, client) = (server.client(), server.client().header("Codeq-Tenant", "acme"));
    put(&operator, "/v1/codeq/tenants/acme/storage", json!({"maxBytes": 2_000})).await.expect(200);
    let value = |key| json!({"key": key, "value": "x".repeat(4_000), "ttlSeconds": 3_600});
    client.post("/values/put", value("a")).await.expect(200);
    let refused = client.post("/values/put", value("b")).await.problem(429, "quota_exceeded");
    assert!(text(&refused, "detail").contains("`codeq value cleanup --older-than 0s`"), "{refused}");
    clock.advance(Millis(10_000));
    let task = json!({"command": "mail", "payload": 1});
    client.post("/tasks", task.clone()).await.problem(429, "quota_exceeded");
    operator.until_alarm("quota-reached", true).await;
    let status = operator.get("/cluster/status").await.text();
    assert!(status.contains("keeps refusing 1 of the tenants") && !status.contains("acme"), "{status}");
    assert_eq!(operator.get("/cluster/health").await.expect(200)["status"], "healthy");

    client.post("/admin/values/cleanup", json!({"olderThanSeconds": 0})).await.expect(200);
    client.create(task).await;
    clock.advance(Millis(30_000));
    operator.until_alarm("quota-reached", false).await;
    server.stop().await;
}
