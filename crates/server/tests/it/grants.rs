//! Every route and every message of gRPC, with every role and every pair of roles, in the queue of the worker, in
//! another queue, and in another tenant. The expected rights are the table [`ROLES`], and a pair has those of both.

use std::net::TcpListener;

use config::settings::Targets;
use futures_util::future::join_all;
use proto::producer::{self, CreateTask, ProducerEvent};
use proto::worker::{self, ServerEvent, WorkerEvent};
use serde_json::{Value, json};

use crate::call::Call;
use crate::client::{Client, Response, text};
use crate::issuer::{KeyServer, SigningKey, now};
use crate::keys::settled;
use crate::recipes::settings_of;
use crate::rights::{Group, ROUTES, reads_values};
use crate::server::Running;

/// The places of requests: a tenant and a queue.
const PLACES: [(&str, &str); 3] = [("acme", "mail"), ("acme", "pay"), ("other", "mail")];

/// What each role may do in each of the places, and on the cluster.
///
/// In a place: `r`ead, read `p`ayloads, `l`ist batches, `i`nspect policies, `c`reate and change tasks, `a`dminister,
/// `w`ork, rea`d` values. On the cluster: `s`tatus, `m`etrics, `v`iew, `j`oin, `o`perate, `R`oot.
#[rustfmt::skip]
const ROLES: [(&str, [&str; 3], &str); 13] = [
    ("unknown",          ["",        "",        ""],        ""),
    ("acme/observer",    ["rli",     "rli",     ""],        "s"),
    ("acme/viewer",      ["rplid",   "rplid",   ""],        "s"),
    ("acme/producer",    ["rplcd",   "rplcd",   ""],        "s"),
    ("acme/admin",       ["rplicad", "rplicad", ""],        "s"),
    ("mailer",           ["rpw",     "",        ""],        "s"),
    ("payer",            ["",        "rpw",     ""],        "s"),
    ("other/admin",      ["",        "",        "rplicad"], "s"),
    ("cluster-metrics",  ["",        "",        ""],        "m"),
    ("cluster-join",     ["",        "",        ""],        "j"),
    ("cluster-viewer",   ["",        "",        ""],        "smv"),
    ("cluster-operator", ["rplicad", "rplicad", "rplicad"], "smvjo"),
    ("cluster-admin",    ["rplicad", "rplicad", "rplicad"], "smvjoR"),
];

/// The codes with which the server refuses a token that lacks a right.
const REFUSALS: [&str; 9] = [
    "role_required",
    "admin_required",
    "operator_required",
    "tenant_invalid",
    "read_only_token",
    "payloads_hidden",
    "event_type_not_allowed",
    "missing_scope",
    "worker_claims_missing",
];

/// A server whose issuer gives the roles of [`ROLES`] to the groups with their names.
struct Scene {
    server: Running,
    key: SigningKey,
    _keys: KeyServer,
    /// A receiver of webhooks that never answers.
    receiver: TcpListener,
}

/// A completed task in a place, with its batch.
struct Objects {
    task: String,
    batch: String,
    hook: String,
}

impl Scene {
    async fn start(mut auth: Value) -> Scene {
        let key = SigningKey::new("one", "EdDSA");
        let keys = KeyServer::start(&[&key]).await;
        let mut rules: Vec<Value> = ["observer", "viewer", "producer", "admin"]
            .map(|role| json!({"when": {"groups": format!("{{tenant}}/{role}")}, "role": role}))
            .into();
        for (group, (tenant, queue)) in ["mailer", "payer", "foreigner"].iter().zip(PLACES) {
            rules.push(json!({"when": {"groups": group}, "tenant": tenant, "role": "worker", "queues": queue}));
        }
        for (_, role) in auth::ClusterRole::NAMES {
            rules.push(json!({"when": {"groups": format!("cluster-{role}")}, "clusterRole": role}));
        }
        auth["issuers"] = json!([keys.config("/keys", &json!({"rules": rules, "clockSkew": "0s"}))]);
        let mut settings = settings_of(&json!({"auth": auth}).to_string());
        settings.dashboard.streams_max = 10_000;
        settings.webhooks.targets = Targets::parse("127.0.0.0/8").expect("a network");
        let receiver = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let scene = Scene { server: Running::start(settings).await, key, _keys: keys, receiver };
        settled(&scene.client(&["mailer"])).await;
        scene
    }

    fn hook(&self) -> String {
        format!("http://{}", self.receiver.local_addr().expect("an address"))
    }

    /// All tokens have the same subject, so its name does not keep them from each other's leases.
    fn token(&self, groups: &[&str]) -> String {
        self.key.token(&json!({"groups": groups}))
    }

    fn client(&self, groups: &[&str]) -> Client {
        self.server.with_token(&self.token(groups))
    }

    async fn fill(&self, (tenant, queue): (&str, &str)) -> Objects {
        let client = self.client(&["cluster-admin", "mailer", "payer", "foreigner"]).header("Codeq-Tenant", tenant);
        let task = json!({"command": queue, "payload": secret((tenant, queue))});
        let schedule = json!({"cron": "0 0 1 1 *", "task": task}).to_string();
        client.send("PUT", &format!("/v1/codeq/schedules/{queue}/yearly"), Some(schedule.as_bytes())).await.expect(201);
        let batch = client.post("/batches", json!({"tasks": [task]})).await.expect(201);
        let claimed = client.post("/tasks/claim", json!({"commands": [queue], "waitSeconds": 20})).await.expect(200);
        let result = json!({"status": "COMPLETED", "result": secret((tenant, queue))});
        client.post(&format!("/tasks/{}/result", text(&claimed, "id")), result).await.expect(200);
        Objects { task: text(&claimed, "id").into(), batch: text(&batch, "batchId").into(), hook: self.hook() }
    }
}

fn secret((tenant, queue): (&str, &str)) -> String {
    format!("secret of {tenant}.{queue}")
}

/// The right that a route requires, and whether it concerns a tenant.
fn right_of(group: Group, route: &str) -> Option<(char, bool)> {
    let is_status = !route.contains("/v1/codeq/")
        || ["/whoami", "/raft/status", "/overview", "/overview/chart", "/stream"]
            .iter()
            .any(|end| route.ends_with(end));
    let shows_payloads = ["/result", "/results", "/logs", "/artifacts/{name}"].iter().any(|end| route.ends_with(end));
    Some(match group {
        Group::Open | Group::SignIn => return None,
        Group::Any if is_status => ('s', false),
        Group::Any if shows_payloads => ('p', true),
        Group::Any if ["GET /v1/codeq/batches", "GET /v1/codeq/usage"].contains(&route) => ('l', true),
        Group::Any => ('r', true),
        Group::Producer if reads_values(route) => ('d', true),
        Group::Producer => ('c', true),
        Group::Admin => (if route.starts_with("GET") { 'i' } else { 'a' }, true),
        Group::Claim | Group::Heartbeat | Group::Abandon | Group::Nack | Group::Result | Group::Subscribe => {
            ('w', true)
        }
        Group::Metrics => ('m', false),
        Group::Viewer => ('v', false),
        Group::Join => ('j', false),
        Group::Operator => ('o', false),
        Group::Root => ('R', false),
    })
}

/// Calls a route about the objects in `queue`. Returns whether the request names the queue or an object in it. Changes
/// that would destroy the objects have an invalid body, which the server reads only after it has checked the rights.
async fn call(client: &Client, route: &str, queue: &str, objects: &Objects) -> (Response, bool) {
    let (method, template) = route.split_once(' ').expect("a method and a path");
    let (id, short) = (&objects.task, route.replace("/v1/codeq", ""));
    let body = match &*short {
        "POST /tasks" => json!({"command": queue, "payload": 1}),
        "POST /tasks/batch" => json!({"tasks": [{"command": queue}]}),
        "POST /tasks/claim" | "POST /tasks/claim/batch" => json!({"commands": [queue], "count": 1}),
        "POST /tasks/batch/heartbeat" => json!({"heartbeats": [{"taskId": id}]}),
        "POST /tasks/batch/results" => json!({"results": [{"taskId": id, "status": "COMPLETED"}]}),
        "POST /tasks/{id}/result" => json!({"status": "COMPLETED"}),
        "POST /tasks/{id}/save" => json!({"state": {"a": 1}}),
        "POST /tasks/{id}/logs" => json!({"text": "a", "offset": 0}),
        "POST /tasks/{id}/children" => json!({"tasks": []}),
        "POST /tasks/{id}/heartbeat" | "POST /tasks/{id}/nack" | "POST /tasks/{id}/abandon" => json!({}),
        "POST /tasks/{id}/start" | "POST /tasks/{id}/resubmit" => json!({}),
        "POST /workers/subscriptions" => json!({"callbackUrl": objects.hook, "eventTypes": [queue]}),
        _ => json!([]),
    };
    let query = match &*short {
        "GET /tasks" => "?include=payload,result&state=COMPLETED",
        _ => "",
    };
    let path = template
        .replace("batches/{id}", &format!("batches/{}", objects.batch))
        .replace("tasks/{id}", &format!("tasks/{id}"))
        .replace("{command}", queue)
        .replace("{name}", if method == "GET" { "yearly" } else { "other" })
        .replace("{node}", "n1")
        .replace("{question}", "raft-status")
        .replace(['{', '}'], "");
    let is_named =
        body.is_object() || ["tasks/{id}", "batches/{id}", "{command}"].iter().any(|part| route.contains(part));
    let body = body.to_string();
    let body = (!["GET", "DELETE"].contains(&method)).then_some(body.as_bytes());
    (client.send(method, &(path + query), body).await, is_named)
}

/// The rights of a token in the places, and on the cluster.
struct Rights([String; 3], String);

impl Rights {
    /// Whether it has `right` in a place. A request that names no queue needs it in any queue of the tenant.
    fn has(&self, right: char, place: usize, is_named: bool) -> bool {
        let counts = |other: &usize| *other == place || !is_named && PLACES[*other].0 == PLACES[place].0;
        (0..PLACES.len()).filter(counts).any(|other| self.0[other].contains(right))
    }
}

async fn check_http(scene: &Scene, groups: &[&str], rights: &Rights, objects: &[Objects]) {
    let client = scene.client(groups);
    // The totals are those of one tenant, which a token with several must name.
    let own = (0..PLACES.len()).find(|place| !rights.0[*place].is_empty());
    let for_cluster = own.map_or_else(|| client.clone(), |place| client.header("Codeq-Tenant", PLACES[place].0));
    for (group, route) in ROUTES {
        let Some((right, is_of_tenant)) = right_of(*group, route) else { continue };
        for (place, (tenant, queue)) in PLACES.into_iter().enumerate().take(if is_of_tenant { 3 } else { 1 }) {
            let client = if is_of_tenant { client.header("Codeq-Tenant", tenant) } else { for_cluster.clone() };
            let (answer, is_named) = call(&client, route, queue, &objects[place]).await;
            let body = String::from_utf8_lossy(&answer.body);
            let is_refused =
                answer.status == 401 || REFUSALS.iter().any(|code| body.contains(&format!("\"code\":\"{code}\"")));
            let expected = if is_of_tenant { rights.has(right, place, is_named) } else { rights.1.contains(right) };
            assert_eq!(!is_refused, expected, "{groups:?}, {route} in {tenant}.{queue}: {} {body}", answer.status);
            let is_full_list = ["GET /v1/codeq/tasks", "GET /v1/codeq/schedules"].contains(route) && !is_refused;
            for (other, of) in PLACES.into_iter().enumerate() {
                let (is_shown, may) = (body.contains(&secret(of)), rights.has('p', other, true));
                assert!(may || !is_shown, "{groups:?}, {route} shows {of:?}: {body}");
                assert!(
                    !(is_full_list && of.0 == tenant && may) || is_shown,
                    "{groups:?}, {route} lacks {of:?}: {body}"
                );
            }
        }
    }
}

/// The code of the first answer after the greeting. `None`: the server refuses the stream.
async fn grpc_code(scene: &Scene, path: &str, tenant: &str, send: impl FnOnce(&Call)) -> Option<String> {
    let mut call = Call::open_with(scene.server.addr(), path, 1 << 20, &[("codeq-tenant", tenant)]).await;
    send(&call);
    call.maybe_next().await?;
    let message = call.next().await;
    call.cut();
    if path == producer::STREAM {
        let Ok(Some(producer::ServerEvent::CreateAck(ack))) = producer::ServerEvent::read(&message) else { panic!() };
        return Some(ack.code.into());
    }
    Some(match ServerEvent::read(&message).expect("an event").expect("an event") {
        ServerEvent::ResultAck(ack) => ack.code.into(),
        ServerEvent::HeartbeatAck(ack) => ack.code.into(),
        ServerEvent::NackAck(ack) => ack.code.into(),
        ServerEvent::AbandonAck(ack) => ack.code.into(),
        ServerEvent::ResultAckBatch(batch) => batch.acks[0].code.into(),
        ServerEvent::HeartbeatAckBatch(batch) => batch.acks[0].code.into(),
        ServerEvent::ServerError(error) => error.error_code.into(),
        _ => String::new(),
    })
}

async fn check_grpc(scene: &Scene, groups: &[&str], rights: &Rights, objects: &[Objects]) {
    let token = &*scene.token(groups);
    let is_allowed = |code: &Option<String>| code.as_deref().is_some_and(|code| !REFUSALS.contains(&code));
    for (place, (tenant, queue)) in PLACES.into_iter().enumerate() {
        let code = grpc_code(scene, producer::STREAM, tenant, |call| {
            call.produce(&ProducerEvent::Hello(producer::Hello { token, ..Default::default() }));
            call.produce(&ProducerEvent::CreateTask(CreateTask { command: queue, ..Default::default() }));
        });
        let code = code.await;
        assert_eq!(is_allowed(&code), rights.has('c', place, true), "{groups:?} creates in {tenant}.{queue}: {code:?}");

        let task_id = &*objects[place].task;
        let result = worker::Result { task_id, status: "COMPLETED", ..Default::default() };
        let heartbeat = worker::Heartbeat { task_id, ..Default::default() };
        for event in [
            WorkerEvent::Ready(worker::Ready { commands: vec![queue], ready_id: 1, ..Default::default() }),
            WorkerEvent::ResultBatch(worker::ResultBatch { results: vec![result.clone()] }),
            WorkerEvent::Result(result),
            WorkerEvent::HeartbeatBatch(worker::HeartbeatBatch { heartbeats: vec![heartbeat.clone()] }),
            WorkerEvent::Heartbeat(heartbeat),
            WorkerEvent::Nack(worker::Nack { task_id, ..Default::default() }),
            WorkerEvent::Abandon(worker::Abandon { task_id, ..Default::default() }),
        ] {
            let code = grpc_code(scene, worker::STREAM, tenant, |call| {
                let features = vec!["ready-errors", "withdraw", "heartbeat-batch"];
                call.work(&WorkerEvent::Hello(worker::Hello { token, features, ..Default::default() }));
                call.work(&event);
                // A request for tasks has no answer while the queue is empty.
                if matches!(event, WorkerEvent::Ready(_)) {
                    call.work(&WorkerEvent::Withdraw(worker::Withdraw { ready_ids: vec![1] }));
                }
            });
            let code = code.await;
            assert_eq!(is_allowed(&code), rights.has('w', place, true), "{groups:?}, {tenant}: {event:?}: {code:?}");
        }
    }
}

#[tokio::test]
async fn every_role_and_every_pair_has_its_rights_in_every_place() {
    let scene = Scene::start(json!({})).await;
    let mut objects = Vec::new();
    for place in PLACES {
        objects.push(scene.fill(place).await);
    }
    let lister = scene.client(&["cluster-admin"]);
    lister.get("/v1/codeq/tasks?consistency=linearizable&wait=30s").await.expect(200);
    for (number, (first, places, cluster)) in ROLES.iter().enumerate() {
        let pairs = ROLES[number..].iter().map(async |(second, more_places, more_cluster)| {
            let places = std::array::from_fn(|place| format!("{}{}", places[place], more_places[place]));
            let rights = Rights(places, format!("{cluster}{more_cluster}"));
            check_http(&scene, &[first, second], &rights, &objects).await;
            check_grpc(&scene, &[first, second], &rights, &objects).await;
        });
        join_all(pairs).await;
    }
    scene.server.stop().await;
}

/// Goal: a worker reads the results that its tasks need, from any queue, and not the payloads or logs of those tasks.
#[tokio::test]
async fn a_worker_reads_the_results_of_its_batches() {
    let scene = Scene::start(json!({})).await;
    let foreign = scene.fill(PLACES[1]).await;
    let [producer, mailer, payer] = ["acme/producer", "mailer", "payer"].map(|group| scene.client(&[group]));
    let tasks = json!([{"command": "pay", "payload": "card"}, {"command": "mail", "payload": 1, "dependsOnAll": true}]);
    let batch = producer.post("/batches", json!({"tasks": tasks})).await.expect(201);
    let claim = async |worker: &Client| worker.post("/tasks/claim", json!({"waitSeconds": 20})).await.expect(200);
    let parent = claim(&payer).await;
    let child = json!({"batch": {"tasks": [{"command": "pay", "payload": "card"}]}});
    let child = payer.post(&format!("/tasks/{}/children", text(&parent, "id")), child).await.expect(200);
    let inner = claim(&payer).await;
    for task in [&inner, &parent] {
        let result = json!({"status": "COMPLETED", "result": "receipt"});
        payer.post(&format!("/tasks/{}/result", text(task, "id")), result).await.expect(200);
    }
    let own = claim(&mailer).await;
    for has_ended in [false, true] {
        for (batch, task) in
            [(text(&batch, "batchId"), text(&parent, "id")), (text(&child, "batchId"), text(&inner, "id"))]
        {
            for path in [format!("batches/{batch}/results"), format!("tasks/{task}/result")] {
                let answer = mailer.get(&format!("/v1/codeq/{path}")).await.expect(200).to_string();
                assert!(answer.contains("receipt") && !answer.contains("card"), "{answer}");
            }
            assert_eq!(mailer.task(task).await["redacted"], true);
            mailer.get(&format!("/v1/codeq/tasks/{task}/logs")).await.problem(403, "event_type_not_allowed");
        }
        if !has_ended {
            mailer
                .post(&format!("/tasks/{}/result", text(&own, "id")), json!({"status": "COMPLETED"}))
                .await
                .expect(200);
        }
    }
    let refused = mailer.get(&format!("/v1/codeq/tasks/{}", foreign.task)).await.problem(403, "event_type_not_allowed");
    assert!(text(&refused, "detail").contains("auth.wideReads"), "{refused}");
    let listed = mailer.get("/v1/codeq/tasks?command=pay").await.expect(200);
    assert_eq!((&listed["tasks"], &listed["warnings"][0]["field"]), (&json!([]), &json!("command")));
    // This queue has a task in the batch that no worker has claimed, so the server must search for it.
    let tasks = json!([{"command": "pay", "payload": 1}, {"command": "mail", "payload": 1}]);
    let batch = producer.post("/batches", json!({"tasks": tasks})).await.expect(201);
    mailer.get(&format!("/v1/codeq/batches/{}", text(&batch, "batchId"))).await.expect(200);
    let workers = mailer.get("/v1/codeq/workers").await.text();
    assert!(workers.contains("\"mail\"") && !workers.contains("\"pay\""), "{workers}");
    scene.server.stop().await;
}

/// Goal: the setting restores the reads of single objects, and widens no list and no change.
#[tokio::test]
async fn wide_reads_are_those_of_single_objects() {
    let scene = Scene::start(json!({"wideReads": true})).await;
    let Objects { task, batch, .. } = scene.fill(PLACES[1]).await;
    let mailer = scene.client(&["mailer"]);
    for path in [format!("tasks/{task}"), format!("batches/{batch}/results"), "schedules/pay/yearly".into()] {
        assert!(mailer.get(&format!("/v1/codeq/{path}")).await.text().contains("secret of acme.pay"), "{path}");
    }
    assert_eq!(mailer.get("/v1/codeq/tasks?consistency=linearizable&wait=30s").await.expect(200)["tasks"], json!([]));
    mailer.post("/tasks/claim", json!({"commands": ["pay"]})).await.problem(403, "event_type_not_allowed");
    scene.server.stop().await;
}

/// Goal: a person with roles in two tenants learns them, and sees nothing of any tenant before choosing one.
#[tokio::test]
async fn a_token_of_two_tenants_chooses_one() {
    let scene = Scene::start(json!({})).await;
    let client = scene.client(&["acme/viewer", "other/admin"]);
    for path in ["/ui/me", "/v1/codeq/whoami"] {
        assert_eq!(client.get(path).await.expect(200)["tenants"], json!(["acme", "other"]));
    }
    for path in ["tasks", "overview", "overview/chart"] {
        let refused = client.get(&format!("/v1/codeq/{path}")).await.problem(403, "tenant_invalid");
        assert!(text(&refused, "detail").contains("acme, other"), "{refused}");
    }
    let explained = client.get("/v1/codeq/whoami/explain?tenant=other").await.expect(200);
    assert_eq!(explained["rights"]["roles"], json!(["admin"]));
    client.get("/v1/codeq/tasks?tenant=*").await.problem(403, "operator_required");
    assert_eq!(client.get("/v1/codeq/whoami?tenant=acme").await.expect(200)["roles"], json!(["viewer"]));
    scene.server.stop().await;
}

/// Goal: every kind of stream ends with its token.
#[tokio::test]
async fn streams_end_with_their_token() {
    let scene = Scene::start(json!({})).await;
    let task = scene.client(&["acme/producer"]).create(json!({"command": "mail", "payload": 1})).await;
    let paths = [
        "/v1/codeq/events",
        &format!("/v1/codeq/tasks/{task}/events"),
        "/v1/codeq/stream",
        "/cluster/monitor",
        "/cluster/events?follow",
    ];
    let expiry = now() + 5;
    let client = scene
        .server
        .with_token(&scene.key.token(&json!({"groups": ["acme/viewer", "cluster-operator"], "exp": expiry})));
    join_all(paths.map(async |path| {
        let mut connection = client.connect().await;
        connection.write(&client.request("GET", path, None)).await;
        assert_eq!(connection.head().await.status, 200, "{path}");
        connection.until("0\r\n\r\n").await;
        assert!(now() >= expiry, "{path} has ended early");
    }))
    .await;
    scene.server.stop().await;
}

/// Goal: a long poll ends with its token.
#[tokio::test]
async fn long_polls_end_with_their_token() {
    let scene = Scene::start(json!({})).await;
    let task = scene.client(&["acme/producer"]).create(json!({"command": "pay", "payload": 1})).await;
    let expiry = now() + 5;
    let client =
        scene.server.with_token(&scene.key.token(&json!({"groups": ["mailer", "acme/viewer"], "exp": expiry})));
    let (path, body) = (format!("/v1/codeq/tasks/{task}?waitSeconds=30"), json!({"waitSeconds": 30}));
    let (read, claimed) = tokio::join!(client.get(&path), client.post("/tasks/claim", body));
    assert_eq!((read.status, claimed.status), (200, 204));
    assert!((expiry - 1..expiry + 20).contains(&now()), "they have waited for {} s", now() + 5 - expiry);
    scene.server.stop().await;
}

/// Goal: a worker lists, extends and deletes only subscriptions within its queues.
#[tokio::test]
async fn subscriptions_belong_to_their_queues() {
    let scene = Scene::start(json!({})).await;
    let [mailer, both] = [&["mailer"][..], &["mailer", "payer"]].map(|groups| scene.client(groups));
    let mut paths = Vec::new();
    for queues in [json!(["mail"]), json!(["pay"]), json!(null)] {
        let added =
            both.post("/workers/subscriptions", json!({"callbackUrl": scene.hook(), "eventTypes": queues})).await;
        paths.push(format!("/v1/codeq/workers/subscriptions/{}", text(&added.expect(200), "subscriptionId")));
    }
    let count = async |client: &Client| {
        client.get("/v1/codeq/workers/subscriptions").await.expect(200)["subscriptions"].as_array().map(Vec::len)
    };
    assert_eq!((count(&mailer).await, count(&both).await), (Some(1), Some(3)));
    for (path, statuses) in paths.iter().zip([(200, 204), (403, 403), (403, 403)]) {
        let extended = mailer.send("POST", &format!("{path}/heartbeat"), Some(b"{}")).await;
        assert_eq!((extended.status, mailer.send("DELETE", path, None).await.status), statuses);
    }
    scene.server.stop().await;
}

/// Goal: an observer sees where a webhook goes, and no key in its path or query.
#[tokio::test]
async fn an_observer_sees_only_the_origins_of_webhooks() {
    let scene = Scene::start(json!({})).await;
    let hook = scene.hook();
    let origin = format!("\"{hook}\"");
    let [admin, observer] = [&["acme/admin", "mailer"][..], &["acme/observer"]].map(|groups| scene.client(groups));
    let task = json!({"command": "mail", "payload": 1, "maxAttempts": 1, "webhook": format!("{hook}/KEY?key=KEY")});
    let id = admin.create(task.clone()).await;
    let schedule = json!({"cron": "0 0 1 1 *", "task": task}).to_string();
    admin.send("PUT", "/v1/codeq/schedules/mail/yearly", Some(schedule.as_bytes())).await.expect(201);
    admin.post("/tasks/claim", json!({})).await.expect(200);
    admin.post(&format!("/tasks/{id}/nack"), json!({})).await.expect(200);
    for path in [&format!("tasks/{id}"), "tasks", "dlq", "schedules", "schedules/mail/yearly", "webhooks"] {
        let path = format!("/v1/codeq/{path}?consistency=linearizable&wait=30s");
        assert!(admin.get(&path).await.text().contains("KEY"), "{path}");
        let seen = observer.get(&path).await.text();
        assert!(seen.contains(&origin) && !seen.contains("KEY"), "{seen}");
    }
    let mut stream = observer.connect().await;
    stream.write(&observer.request("GET", &format!("/v1/codeq/stream?topics=task&task={id}"), None)).await;
    assert!(!stream.until(&origin).await.contains("KEY"));
    observer.get(&format!("/v1/codeq/webhooks?urlPrefix={hook}/K")).await.problem(403, "payloads_hidden");
    observer.get(&format!("/v1/codeq/webhooks?urlPrefix={hook}/")).await.expect(200);
    scene.server.stop().await;
}
