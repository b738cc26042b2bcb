//! Callbacks: the results of tasks, sent to receivers on loopback.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use auth::AuthSettings;
use base::Millis;
use config::settings::{Secrets, Settings, Targets, WebhookSettings};
use config::signing::Secret;
use harness::{PATIENCE, until};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::mpsc;

use crate::client::{Client, text};
use crate::rights::tokens;
use crate::server::{Running, provider, settings, settings_in};

const SECRET: &str = "whsec_c2VjcmV0cyBvZiB0ZXN0cyBhcmUgbm90IHNlY3JldHM=";

const MINUTE: u64 = 60_000;

/// A call as the receiver sees it.
pub(crate) struct Received {
    pub(crate) headers: String,
    pub(crate) body: Value,
    raw: String,
    from: SocketAddr,
}

impl Received {
    /// Whether the reference library of Standard Webhooks accepts the call.
    fn is_signed_with(&self, secret: &str) -> bool {
        let pairs = self.headers.lines().filter_map(|line| line.split_once(": "));
        let headers = pairs.map(|(name, value)| {
            (name.parse::<hyper::header::HeaderName>().expect("a name"), value.parse().expect("a value"))
        });
        standardwebhooks::Webhook::new(secret)
            .expect("a secret")
            .verify(self.raw.as_bytes(), &headers.collect())
            .is_ok()
    }

    fn header(&self, name: &str) -> &str {
        let line = self.headers.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        line.unwrap_or_else(|| panic!("no header {name} in {}", self.headers))
    }
}

/// A receiver of webhooks on loopback.
pub(crate) struct Receiver {
    pub(crate) url: String,
    calls: mpsc::UnboundedReceiver<Received>,
}

impl Receiver {
    /// Starts a receiver that answers the calls with these statuses, and further ones with the last of them. 0: it
    /// never answers. 429 asks for a delay of two hours.
    pub(crate) async fn start(statuses: &'static [u16]) -> Receiver {
        Receiver::on(TcpListener::bind("127.0.0.1:0").await.expect("a port is free"), statuses)
    }

    fn on(listener: TcpListener, statuses: &'static [u16]) -> Receiver {
        let url = format!("http://{}/hook", listener.local_addr().expect("it listens"));
        let (sender, calls) = mpsc::unbounded_channel();
        let statuses = Arc::new(Statuses(statuses, AtomicUsize::new(0)));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, statuses.clone(), sender.clone()));
            }
        });
        Receiver { url, calls }
    }

    /// The next call.
    pub(crate) async fn call(&mut self) -> Received {
        let call = tokio::time::timeout(PATIENCE, self.calls.recv()).await;
        call.expect("a call arrives").expect("the receiver is running")
    }

    pub(crate) fn has_call(&mut self) -> bool {
        self.calls.try_recv().is_ok()
    }
}

/// Serves the calls of one connection.
async fn serve(mut stream: TcpStream, statuses: Arc<Statuses>, calls: mpsc::UnboundedSender<Received>) {
    let mut bytes = Vec::new();
    while stream.read_buf(&mut bytes).await.unwrap_or(0) > 0 {
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let Some((headers, raw)) = text.split_once("\r\n\r\n") else { continue };
        let Ok(body) = serde_json::from_str(raw) else { continue };
        bytes.clear();
        let status = statuses.next();
        let from = stream.peer_addr().expect("it is connected");
        // The test may have ended.
        let _ = calls.send(Received { headers: headers.to_owned(), body, raw: raw.to_owned(), from });
        if status != 0 {
            let wait = if status == 429 { "Retry-After: 7200\r\n" } else { "" };
            let _ =
                stream.write_all(format!("HTTP/1.1 {status} S\r\n{wait}Content-Length: 0\r\n\r\n").as_bytes()).await;
        }
    }
}

struct Statuses(&'static [u16], AtomicUsize);

impl Statuses {
    fn next(&self) -> u16 {
        self.0[self.1.fetch_add(1, Ordering::Relaxed).min(self.0.len() - 1)]
    }
}

/// Settings with short delays that allow loopback.
pub(crate) fn with_loopback(settings: Settings) -> Settings {
    let webhooks = WebhookSettings {
        targets: Targets::parse("127.0.0.0/8").expect("it is a network"),
        backoff_base: Millis(10),
        tries_max: 3,
        secrets: Secrets { shared: vec![Secret::new(SECRET)], ..Secrets::default() },
        subscription_interval: Millis(0),
        ..WebhookSettings::default()
    };
    Settings { webhooks, ..settings }
}

/// Settings that allow loopback, with the default delays and a long time limit.
fn patient(settings: Settings) -> Settings {
    let (mut settings, defaults) = (with_loopback(settings), WebhookSettings::default());
    let webhooks = &mut settings.webhooks;
    (webhooks.backoff_base, webhooks.tries_max) = (defaults.backoff_base, defaults.tries_max);
    webhooks.timeout = Millis(5 * MINUTE);
    settings
}

/// Waits until the results that `query` selects meet a condition.
async fn until_listed(client: &Client, query: &str, is_met: impl Fn(&[Value]) -> bool) {
    let path = format!("/v1/codeq/webhooks?consistency=linearizable&{query}");
    let page = async || client.get(&path).await.expect(200);
    until("the list is as expected", page, |page| is_met(page["webhooks"].as_array().expect("a list"))).await;
}

async fn create(client: &Client, url: &str) -> String {
    client.create(json!({"command": "mail", "payload": 1, "maxAttempts": 1, "webhook": url})).await
}

async fn complete(client: &Client, id: &str) {
    client.post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
    let result = json!({"status": "COMPLETED", "result": {"sent": true}});
    client.post(&format!("/tasks/{id}/result"), result).await.expect(200);
}

/// Waits for this number of entries of a type in the history of a task.
async fn until_noted(client: &Client, id: &str, name: &str, count: usize) -> Value {
    let found = async || {
        let history = client.get(&format!("/v1/codeq/tasks/{id}/history")).await.expect(200);
        let entries = history["entries"].as_array().expect("there are entries");
        entries.iter().filter(|entry| entry["type"] == name).cloned().collect::<Vec<Value>>()
    };
    until(name, found, |found| found.len() >= count).await.swap_remove(count - 1)
}

/// Goal: the other cluster has announced the end of an imported dead letter, so only its next end calls the webhook.
#[tokio::test]
async fn an_imported_dead_letter_calls_back_only_after_a_redrive() {
    let server = Running::start(with_loopback(settings())).await;
    let client = server.client();
    let mut receiver = Receiver::start(&[204]).await;
    let task = json!({"command": "mail", "payload": 1, "webhook": receiver.url, "idempotencyKey": "k"});
    let delayed = json!({"command": "mail", "payload": 2, "delaySeconds": 5});
    let letters =
        json!({"tasks": [{"task": task, "dead": true, "attempts": 2, "error": "no"}, {"task": delayed, "dead": true}]});

    let first = client.post("/tasks/import", letters.clone()).await.expect(200);
    let second = client.post("/tasks/import", letters).await.expect(200);

    let id = text(&first["results"][0], "id");
    assert_eq!(first["results"][1]["field"], "tasks[1].task.runAt", "{first}");
    assert_eq!(second["results"][0], json!({"id": id, "replayed": true}));
    let dead = client.task(id).await;
    assert_eq!((text(&dead, "state"), text(&dead, "error"), &dead["attempts"]), ("DEAD", "no", &json!(2)));
    client.post(&format!("/tasks/{id}/redrive"), json!({})).await.expect(200);
    complete(&client, id).await;
    assert_eq!(text(&receiver.call().await.body, "status"), "COMPLETED");
    server.stop().await;
}

/// Goal: the receiver gets the result of a task with all headers, also after failed tries, and the outcome is in the
/// history and in the metrics once.
#[tokio::test]
async fn results_are_delivered_and_retried() {
    let server = Running::start(with_loopback(settings())).await;
    let client = server.client();
    let mut receiver = Receiver::start(&[500, 302, 204]).await;
    let traced = client.header("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01");
    let id = create(&traced, &receiver.url).await;
    complete(&client, &id).await;
    let mut ids = Vec::new();
    for _ in 0..3 {
        let call = receiver.call().await;
        let body = &call.body;
        assert_eq!([text(body, "taskId"), text(body, "eventType"), text(body, "status")], [&*id, "mail", "COMPLETED"]);
        assert_eq!(
            (&body["result"], text(body, "state"), &body["attempts"]),
            (&json!({"sent": true}), "COMPLETED", &json!(1))
        );
        assert!(body["error"] == "" && body["artifacts"].is_null() && body["completedAt"].is_string());
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, SECRET.as_bytes());
        let tag = ring::hmac::sign(&key, format!("{}.{}", call.header("x-codeq-timestamp"), call.raw).as_bytes());
        assert_eq!(call.header("x-codeq-signature"), data_encoding::HEXLOWER.encode(tag.as_ref()));
        assert!(call.is_signed_with(SECRET));
        assert!(call.header("traceparent").contains("0af7651916cd43dd8448eb211c80319c"));
        ids.push(call.header("webhook-id").to_owned());
    }
    assert_eq!(ids, vec![format!("res-{id}-1"); 3]);
    assert_eq!(text(&until_noted(&client, &id, "webhook_delivered", 1).await, "reason"), "status 204");
    let delivered = "codeq_webhook_deliveries_total{kind=\"task_result\",command=\"mail\",outcome=\"success\"}";
    assert_eq!(client.metric(delivered).await, 1.0);
    let listed = client.get("/v1/codeq/webhooks?consistency=linearizable").await.expect(200);
    assert_eq!(listed["webhooks"], json!([]));
    server.stop().await;
}

/// Goal: after the last try, and after 410, the callback has failed. It is listed, and can be repeated under the same
/// id.
#[tokio::test]
async fn failed_results_are_listed_and_repeated() {
    let server = Running::start(with_loopback(settings())).await;
    let client = server.client();
    let (mut broken, mut gone) = (Receiver::start(&[500, 500, 500, 200]).await, Receiver::start(&[410]).await);
    let [first, second] = [create(&client, &broken.url).await, create(&client, &gone.url).await];
    client.post(&format!("/tasks/{first}/cancel"), json!({"reason": "typo"})).await.expect(200);
    client.post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
    client.post(&format!("/tasks/{second}/nack"), json!({"reason": "broken"})).await.expect(200);
    assert_eq!(text(&gone.call().await.body, "state"), "DEAD");
    for _ in 0..3 {
        let body = broken.call().await.body;
        assert_eq!(
            [text(&body, "state"), text(&body, "status"), text(&body, "error")],
            ["CANCELLED", "FAILED", "typo"]
        );
    }
    until_noted(&client, &first, "webhook_failed", 1).await;
    until_noted(&client, &second, "webhook_failed", 1).await;
    let failed = "/v1/codeq/webhooks?state=FAILED&consistency=linearizable";
    let listed = client.get(&format!("{failed}&limit=1")).await.expect(200);
    assert_eq!(
        [text(&listed["webhooks"][0], "taskId"), text(&listed["webhooks"][0], "error")],
        [&*first, "status 500"]
    );
    let rest = client.get(&format!("{failed}&limit=1&cursor={}", text(&listed, "nextCursor"))).await.expect(200);
    assert_eq!((text(&rest["webhooks"][0], "taskId"), &rest["webhooks"][0]["tries"]), (&*second, &json!(1)));
    let again = client.post(&format!("/tasks/{first}/redeliver"), json!({})).await.expect(202);
    assert_eq!(text(&again, "webhookId"), format!("res-{first}-1"));
    assert_eq!(broken.call().await.header("webhook-id"), format!("res-{first}-1"));
    until_noted(&client, &first, "webhook_delivered", 1).await;
    assert!(!gone.has_call());
    let live = create(&client, &gone.url).await;
    client.post(&format!("/tasks/{live}/redeliver"), json!({})).await.problem(409, "not_finished");
    server.stop().await;
}

/// Goal: a completed task that is sent again keeps its one record, whichever slice has it.
#[tokio::test]
async fn a_redelivery_finds_the_record_of_a_completed_task() {
    let server = Running::start(with_loopback(settings())).await;
    let (client, receiver) = (server.client(), Receiver::start(&[200; 4]).await);
    for key in [None, Some("once")] {
        let task = json!({"command": "mail", "payload": 1, "webhook": receiver.url, "idempotencyKey": key});
        let id = client.create(task).await;
        client.post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
        client.post(&format!("/tasks/{id}/result"), json!({"status": "COMPLETED", "result": {}})).await.expect(200);
        until_noted(&client, &id, "webhook_delivered", 1).await;
        client.change_policy("mail", json!({"retentionSeconds": 3_600})).await;
        client.post(&format!("/tasks/{id}/redeliver"), json!({})).await.expect(202);
        until_noted(&client, &id, "webhook_delivered", 2).await;
    }
    let listed = client.get("/v1/codeq/tasks?consistency=linearizable").await.expect(200);
    assert_eq!(listed["tasks"].as_array().map(Vec::len), Some(2), "{listed}");
    server.stop().await;
}

/// Goal: a receiver that never answers delays neither other receivers nor requests, and its callback survives a
/// restart.
#[tokio::test]
async fn a_hanging_receiver_delays_only_itself() {
    let directory = tempfile::tempdir().expect("a directory");
    let server = Running::start(with_loopback(settings_in(directory.path()))).await;
    let client = server.client();
    server.follow(&patient(settings()));
    let (mut hanging, mut quick) = (Receiver::start(&[0, 0, 0, 0, 200]).await, Receiver::start(&[200]).await);
    let mut stuck = Vec::new();
    for _ in 0..6 {
        let id = create(&client, &hanging.url).await;
        client.post(&format!("/tasks/{id}/cancel"), json!({})).await.expect(200);
        stuck.push(id);
    }
    for _ in 0..4 {
        hanging.call().await;
    }
    let id = create(&client, &quick.url).await;
    complete(&client, &id).await;
    assert_eq!(text(&quick.call().await.body, "taskId"), id);
    until_noted(&client, &id, "webhook_delivered", 1).await;
    let beside = create(&client, &format!("{}/other", hanging.url)).await;
    complete(&client, &beside).await;
    assert_eq!(text(&hanging.call().await.body, "taskId"), beside);
    until_noted(&client, &beside, "webhook_delivered", 1).await;
    assert!(!hanging.has_call(), "a path that has not answered has at most four calls at a time");
    server.stop().await;

    let server = Running::start(with_loopback(settings_in(directory.path()))).await;
    let mut arrived = Vec::new();
    for _ in &stuck {
        arrived.push(text(&hanging.call().await.body, "taskId").to_owned());
    }
    arrived.sort();
    assert_eq!(arrived, stuck);
    for id in &stuck {
        until_noted(&server.client(), id, "webhook_delivered", 1).await;
    }
    assert!(!quick.has_call(), "what was delivered is not sent again");
    server.stop().await;
}

/// Goal: changed settings apply to new tasks and to calls without a restart.
#[tokio::test]
async fn settings_change_while_the_server_runs() {
    let server = Running::open().await;
    let client = server.client();
    let mut receiver = Receiver::start(&[204]).await;
    let task = json!({"command": "mail", "payload": 1, "webhook": receiver.url});
    client.post("/tasks", task).await.problem(400, "webhook_target_forbidden");
    server.follow(&with_loopback(settings()));
    let id = create(&client, &receiver.url).await;
    complete(&client, &id).await;
    let call = receiver.call().await;
    assert_eq!((text(&call.body, "taskId"), call.header("x-codeq-signature").len()), (&*id, 64));
    server.stop().await;
}

/// Goal: private addresses are refused, in every notation, when a task is created or edited and when a worker
/// subscribes.
#[tokio::test]
async fn private_targets_are_refused() {
    let server = Running::open().await;
    let client = server.client();
    let mut receiver = Receiver::start(&[200]).await;
    for host in ["127.0.0.1", "0x7f.1", "2130706433", "[::ffff:127.0.0.1]"] {
        let url = receiver.url.replace("127.0.0.1", host);
        let task = json!({"command": "mail", "payload": 1, "webhook": url});
        let refused = client.post("/tasks", task.clone()).await.problem(400, "webhook_target_forbidden");
        assert_eq!(text(&refused, "field"), "webhook");
        let batch = client.post("/tasks/batch", json!({"tasks": [task]})).await.expect(200);
        assert_eq!(text(&batch["results"][0], "code"), "webhook_target_forbidden");
        let subscribe = json!({"callbackUrl": url});
        client.post("/workers/subscriptions", subscribe).await.problem(400, "webhook_target_forbidden");
    }
    let id = client.create(json!({"command": "mail", "payload": 1})).await;
    let edit = json!({"webhook": receiver.url}).to_string();
    let edited = client.send("PATCH", &format!("/v1/codeq/tasks/{id}"), Some(edit.as_bytes())).await;
    edited.problem(400, "webhook_target_forbidden");
    assert!(!receiver.has_call());
    server.stop().await;
}

/// Goal: many tasks end at once, and each result arrives exactly once if nothing fails.
#[tokio::test]
async fn each_result_arrives_once() {
    let server = Running::start(with_loopback(settings())).await;
    let client = Arc::new(server.client());
    let mut receiver = Receiver::start(&[200]).await;
    let task = json!({"command": "mail", "payload": 1, "webhook": receiver.url});
    let created = client.post("/tasks/batch", json!({"tasks": vec![task; 60]})).await.expect(200);
    let ids = created["results"].as_array().expect("a list").iter().map(|item| text(&item["task"], "id").to_owned());
    let ids: Vec<String> = ids.collect();
    for id in &ids {
        client.post(&format!("/tasks/{id}/cancel"), json!({})).await.expect(200);
    }
    let mut arrived = Vec::new();
    for _ in &ids {
        arrived.push(text(&receiver.call().await.body, "taskId").to_owned());
    }
    arrived.sort();
    assert_eq!(arrived, ids);
    for id in &ids {
        until_noted(&client, id, "webhook_delivered", 1).await;
    }
    assert!(!receiver.has_call());
    server.stop().await;
}

/// Goal: with the default delays, a receiver that is down for an hour gets every result afterwards, although the
/// server has restarted and the retention has deleted the tasks. The reference library accepts each call.
#[tokio::test]
async fn a_receiver_that_is_down_for_an_hour_gets_every_result() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut settings = patient(settings_in(directory.path()));
    settings.policy.retention.completed = Millis(MINUTE);
    let clock = settings.node.clock.clone();
    let mut server = Running::start(settings.clone()).await;
    // The port is taken, and refuses connections until it listens.
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}?no=path", socket.local_addr().unwrap());
    let mut ids = Vec::new();
    for round in 0..12 {
        let client = server.client();
        ids.push(create(&client, &url).await);
        complete(&client, &ids[round]).await;
        let is_tried = |all: &[Value]| all.len() > round && all[0]["tries"].as_u64() > Some(round.min(6) as u64);
        until_listed(&client, "state=PENDING", is_tried).await;
        if round == 8 {
            server.stop().await;
            clock.advance(Millis(5 * MINUTE));
            server = Running::start(settings.clone()).await;
        } else {
            clock.advance(Millis(5 * MINUTE));
        }
    }
    let client = server.client();
    client.until_gone(&ids[11]).await;
    let mut receiver = Receiver::on(socket.listen(64).unwrap(), &[204]);
    let mut arrived = Vec::new();
    while arrived.len() < ids.len() {
        clock.advance(Millis(10 * MINUTE));
        let Ok(call) = tokio::time::timeout(std::time::Duration::from_millis(200), receiver.call()).await else {
            continue;
        };
        assert!(call.is_signed_with(SECRET) && call.body["result"] == json!({"sent": true}), "{}", call.raw);
        arrived.push(text(&call.body, "taskId").to_owned());
    }
    arrived.sort();
    assert_eq!(arrived, ids);
    until_listed(&client, "", <[Value]>::is_empty).await;
    server.stop().await;
}

/// Goal: a step of a right clock causes no correction of the timestamps of calls.
#[tokio::test]
async fn a_step_of_the_clock_is_not_taken_for_a_wrong_clock() {
    let settings = settings();
    let clock = settings.node.clock.clone();
    let server = Running::start(settings).await;
    let steps = std::thread::spawn(move || (0..100_000).for_each(|_| clock.advance(Millis(1))));
    loop {
        assert_eq!(server.node().clock_ahead(), 0);
        if steps.is_finished() {
            break;
        }
    }
    server.stop().await;
}

/// Goal: `Retry-After` delays the next try beyond the server's own delay, and a redelivery ends the wait.
#[tokio::test]
async fn retry_after_is_followed() {
    let settings = with_loopback(settings());
    let clock = settings.node.clock.clone();
    let server = Running::start(settings).await;
    let client = server.client();
    let mut receiver = Receiver::start(&[429, 204, 429, 204]).await;
    let id = create(&client, &receiver.url).await;
    complete(&client, &id).await;
    receiver.call().await;
    until_listed(&client, "", |all| all[0]["tries"] == 1).await;
    clock.advance(Millis(100 * MINUTE));
    let later = create(&client, &receiver.url).await;
    complete(&client, &later).await;
    assert_eq!(text(&receiver.call().await.body, "taskId"), later);
    clock.advance(Millis(45 * MINUTE));
    assert_eq!(text(&receiver.call().await.body, "taskId"), id);
    until_listed(&client, "", |all| all.len() == 1 && all[0]["tries"] == 2).await;
    assert_eq!(client.post("/webhooks/redeliver", json!({"state": "PENDING"})).await.expect(200)["redelivered"], 1);
    until_noted(&client, &id, "webhook_delivered", 1).await;
    server.stop().await;
}

/// Goal: a result that fails after the retention time of its task can still be sent again.
#[tokio::test]
async fn a_failed_result_outlives_its_task() {
    let settings = with_loopback(settings());
    let (clock, kept) = (settings.node.clock.clone(), settings.policy.retention.completed);
    let server = Running::start(patient(settings.clone())).await;
    let client = server.client();
    let mut receiver = Receiver::start(&[429, 429, 410, 204]).await;
    let id = create(&client, &receiver.url).await;
    complete(&client, &id).await;
    until_listed(&client, "", |all| all[0]["tries"] == 1).await;
    clock.advance(Millis(2 * kept.0));
    until_listed(&client, "", |all| all[0]["tries"] == 2).await;
    client.until_gone(&id).await;
    clock.advance(kept);
    until_listed(&client, "state=FAILED", |all| all.len() == 1).await;
    client.post(&format!("/tasks/{id}/redeliver"), json!({})).await.expect(202);
    for _ in 0..4 {
        assert_eq!(receiver.call().await.body["result"], json!({"sent": true}));
    }
    server.stop().await;
}

/// Starts a server whose tokens `acme` and `other` are administrators of these tenants.
async fn with_tenants(settings: Settings) -> Running {
    let rows = ["acme", "other"].map(|name| (name, name, &[][..], &[][..], json!({"role": "admin"})));
    let auth = AuthSettings { producer: Some(provider("multi", &tokens(&rows, &[]))), ..AuthSettings::default() };
    Running::start(Settings { auth, ..settings }).await
}

async fn cancelled(client: &Client, url: &str) -> String {
    let id = create(client, url).await;
    client.post(&format!("/tasks/{id}/cancel"), json!({})).await.expect(200);
    id
}

/// Goal: a redelivery by filter sends exactly the tenant's failed results that meet its conditions.
#[tokio::test]
async fn failed_results_are_redelivered_by_filter() {
    let server = with_tenants(with_loopback(settings())).await;
    let (acme, other) = (server.with_token("acme"), server.with_token("other"));
    let mut receiver = Receiver::start(&[410, 410, 410, 204]).await;
    let prefix = format!("{}/a", receiver.url);
    let mut ids = Vec::new();
    for (client, url) in [(&acme, &prefix), (&acme, &receiver.url.clone()), (&other, &prefix)] {
        let id = cancelled(client, url).await;
        receiver.call().await;
        until_noted(client, &id, "webhook_failed", 1).await;
        ids.push(id);
    }
    for (body, matched, redelivered) in [
        (json!({"dryRun": true}), 2, 0),
        (json!({"command": "print"}), 0, 0),
        (json!({"finishedBefore": "2020-01-01T00:00:00Z"}), 0, 0),
        (json!({"command": "mail", "urlPrefix": prefix, "finishedAfter": "2020-01-01T00:00:00Z"}), 1, 1),
    ] {
        let counts = acme.post("/webhooks/redeliver", body).await.expect(200);
        assert_eq!(counts, json!({"matched": matched, "redelivered": redelivered}));
    }
    assert_eq!(receiver.call().await.header("webhook-id"), format!("res-{}-1", ids[0]));
    acme.post("/webhooks/redeliver", json!({"state": "DEAD"})).await.problem(400, "invalid_filter");
    acme.post("/webhooks/redeliver", json!({"queue": "mail"})).await.problem(400, "invalid_field");
    server.stop().await;
}

/// Goal: a tenant's secret verifies only its own calls, the old one still does after a rotation, and the shared secret
/// is never shown. Calls to one receiver share a connection.
#[tokio::test]
async fn each_tenant_has_its_own_secret() {
    let mut settings = with_loopback(settings());
    let server = with_tenants(settings.clone()).await;
    let (acme, other) = (server.with_token("acme"), server.with_token("other"));
    acme.post("/webhooks/secret", json!({})).await.problem(409, "no_webhook_secret");
    let secret = async |client: &Client| {
        text(&client.post("/webhooks/secret", json!({})).await.expect(200), "secret").to_owned()
    };
    settings.webhooks.secrets.tenant_keys = vec![Secret::new("the first key of the tenants")];
    server.follow(&settings);
    let old = secret(&acme).await;
    settings.webhooks.secrets.tenant_keys.insert(0, Secret::new("the second key of the tenants"));
    server.follow(&settings);
    let (new, foreign) = (secret(&acme).await, secret(&other).await);
    assert_ne!(old, new);
    let (mut receiver, mut last) = (Receiver::start(&[204]).await, None);
    loop {
        let id = cancelled(&acme, &receiver.url).await;
        let call = receiver.call().await;
        assert_eq!(
            [&*old, &*new, SECRET, &*foreign].map(|secret| call.is_signed_with(secret)),
            [true, true, true, false]
        );
        until_noted(&acme, &id, "webhook_delivered", 1).await;
        // On a slow machine, an idle connection can expire.
        if last.replace(call.from) == Some(call.from) {
            break;
        }
    }
    server.stop().await;
}

/// Goal: without any secret in the settings, each tenant has one, which outlasts a restart.
#[tokio::test]
async fn the_cluster_generates_its_key() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut settings = with_loopback(settings_in(directory.path()));
    settings.webhooks.secrets = Secrets::default();
    let (mut receiver, mut calls) = (Receiver::start(&[204]).await, Vec::new());
    for _ in 0..2 {
        let server = with_tenants(settings.clone()).await;
        let id = cancelled(&server.with_token("acme"), &receiver.url).await;
        calls.push(receiver.call().await);
        until_noted(&server.with_token("acme"), &id, "webhook_delivered", 1).await;
        for tenant in ["acme", "other"] {
            let shown = server.with_token(tenant).post("/webhooks/secret", json!({})).await.expect(200);
            assert!(calls.iter().all(|call| call.is_signed_with(text(&shown, "secret")) == (tenant == "acme")));
        }
        server.stop().await;
    }
}
