//! The gRPC services: streams of workers and producers, health and reflection.

use std::collections::BTreeSet;

use auth::AuthSettings;
use auth::rate_limits::{Rate, Rates};
use base::Millis;
use bytes::Bytes;
use config::settings::{ArtifactSettings, Release, Settings};
use proto::producer::{self, CreateTask, CreateTaskBatch, Label, ProducerEvent, Retry};
use proto::worker::{
    self, Abandon, Heartbeat, HeartbeatBatch, Hello, Nack, Ready, Result as Done, ResultBatch, ServerEvent, Withdraw,
    WorkerEvent,
};
use proto::{Message, health, reflection};
use serde_json::{Value, json};

use crate::call::Call;
use crate::client::Client;
use crate::issuer::{KeyServer, SigningKey, now};
use crate::server::{Running, provider, settings, settings_in, settings_with_tokens};
use crate::webhooks::{Receiver, with_loopback};

const PRODUCER: &str = r#"{"token": "p-token", "subject": "maker", "raw": {"tenantId": "acme"}}"#;

fn worker_token(event_types: &[&str], scopes: &[&str]) -> String {
    let raw = json!({"tenantId": "acme"});
    json!({"token": "w-token", "subject": "w1", "eventTypes": event_types, "scopes": scopes, "raw": raw}).to_string()
}

const SCOPES: [&str; 5] = ["codeq:claim", "codeq:heartbeat", "codeq:abandon", "codeq:nack", "codeq:result"];

/// A task for the queue `mail`.
fn mail(payload: &Value) -> Value {
    json!({"command": "mail", "payload": payload})
}

/// Reads a message to a worker.
fn event(message: &Bytes) -> ServerEvent<'_> {
    ServerEvent::read(message).expect("a message").expect("an event")
}

fn ready(commands: &[&'static str], count: i32) -> WorkerEvent<'static> {
    WorkerEvent::Ready(Ready { commands: commands.to_vec(), count, ..Default::default() })
}

fn completed<'a>(task_id: &'a str, lease_token: &'a str) -> Done<'a> {
    Done { task_id, status: "COMPLETED", result_json: br#"{"done":true}"#, lease_token, ..Default::default() }
}

/// Requests one task and returns its id and lease token.
async fn receive(stream: &mut Call, command: &'static str) -> [String; 2] {
    stream.work(&ready(&[command], 1));
    let message = stream.next().await;
    let ServerEvent::TaskAssignment(worker::TaskAssignment { task: Some(task), .. }) = event(&message) else {
        panic!("not a task: {:?}", event(&message));
    };
    [task.id.to_owned(), task.lease_token.to_owned()]
}

/// Goal: a task passes through both streams, and all its properties arrive.
#[tokio::test]
async fn a_task_goes_from_stream_to_stream() {
    let receiver = Receiver::start(&[200]).await;
    let settings = settings_with_tokens(Some(PRODUCER), Some(&worker_token(&["*"], &SCOPES)));
    let server = Running::start(with_loopback(settings)).await;
    let mut worker = Call::open(server.addr(), worker::STREAM, 1 << 20).await;
    worker.work(&WorkerEvent::Hello(Hello { token: "Bearer w-token", worker_id: " host-1 ", ..Default::default() }));
    let message = worker.next().await;
    let ServerEvent::HelloAck(hello) = event(&message) else { panic!("{:?}", event(&message)) };
    assert_eq!((hello.worker_id, hello.tenant_id, hello.node_id), ("host-1", "acme", "n1"));
    worker.work(&ready(&["mail"], 0));

    let mut maker = Call::open(server.addr(), producer::STREAM, 1 << 20).await;
    maker.produce(&ProducerEvent::Hello(producer::Hello { token: "p-token", ..Default::default() }));
    let message = maker.next().await;
    let Some(producer::ServerEvent::HelloAck(hello)) = producer::ServerEvent::read(&message).expect("a message") else {
        panic!("no hello");
    };
    assert_eq!((hello.tenant_id, hello.subject), ("acme", "maker"));
    let task = CreateTask {
        seq: 7,
        command: " mail ",
        payload: b"{ \"to\": 1.50 }",
        priority: 12,
        max_attempts: 3,
        webhook: &receiver.url,
        idempotency_key: "k",
        ..Default::default()
    };
    maker.produce(&ProducerEvent::CreateTask(task));
    let message = maker.next().await;
    let Some(producer::ServerEvent::CreateAck(ack)) = producer::ServerEvent::read(&message).expect("a message") else {
        panic!("no acknowledgement");
    };
    assert_eq!((ack.seq, ack.ok, ack.error_message, ack.replayed), (7, true, "", false));
    assert_eq!(ack.warnings, ["priority: priority is 9, not 12: priorities are 0 to 9"]);
    assert_eq!(ack.created_at_ms, 0, "only a client with the feature gets details");
    let id = ack.task_id.to_owned();

    let message = worker.next().await;
    let ServerEvent::TaskAssignment(assigned) = event(&message) else { panic!("{:?}", event(&message)) };
    let task = assigned.task.expect("it contains a task");
    assert_eq!((task.id, task.command, task.payload), (&*id, "mail", &b"{ \"to\": 1.50 }"[..]));
    assert_eq!((task.priority, task.max_attempts, task.attempts), (9, 3, 1));
    assert_eq!((task.status, task.worker_id, task.tenant_id), ("IN_PROGRESS", "host-1", "acme"));
    assert_eq!((task.webhook, task.idempotency_key, task.lease_ms), (&*receiver.url, "k", 300_000));
    assert!(task.created_at.is_some() && !task.position.is_empty() && task.lease_until.ends_with('Z'));
    worker.work(&WorkerEvent::Result(completed(task.id, task.lease_token)));
    let message = worker.next().await;
    let ServerEvent::ResultAck(ack) = event(&message) else { panic!("{:?}", event(&message)) };
    assert_eq!((ack.task_id, ack.ok, ack.outcome, ack.code), (&*id, true, "finished", ""));
    assert!(!ack.position.is_empty());
    let shown = server.with_token("p-token").get(&format!("/v1/codeq/tasks/{id}/result")).await;
    assert_eq!(shown.expect(200)["result"]["result"], json!({"done": true}));

    for mut stream in [worker, maker] {
        stream.finish();
        assert_eq!(stream.end().await, (0, String::new()));
    }
    server.stop().await;
}

/// Goal: batches deliver every task once, and acknowledge the results in order.
#[tokio::test]
async fn batches_deliver_every_task_once() {
    let server = Running::open().await;
    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    let payloads: Vec<String> = (0..20).map(|number: u32| number.to_string()).collect();
    let task = |(seq, payload): (usize, &'static str)| CreateTask {
        seq: seq as u64,
        command: "mail",
        payload: payload.as_bytes(),
        ..Default::default()
    };
    let payloads: Vec<&'static str> = payloads.into_iter().map(|text| &*text.leak()).collect();
    let tasks = payloads.iter().copied().enumerate().map(task).collect();
    maker.produce(&ProducerEvent::CreateTaskBatch(CreateTaskBatch { tasks }));
    let message = maker.next().await;
    let Some(producer::ServerEvent::CreateAckBatch(batch)) = producer::ServerEvent::read(&message).expect("a message")
    else {
        panic!("no batch");
    };
    assert!(batch.acks.iter().enumerate().all(|(place, ack)| ack.ok && ack.seq == place as u64));
    assert_eq!(batch.acks.len(), 20);

    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    let (mut seen, mut sizes) = (BTreeSet::new(), Vec::new());
    while seen.len() < 20 {
        worker.work(&ready(&["mail"], 8));
        let message = worker.next().await;
        let ServerEvent::TaskBatch(batch) = event(&message) else { panic!("{:?}", event(&message)) };
        sizes.push(batch.tasks.len());
        assert!(batch.tasks.iter().all(|task| seen.insert(task.payload.to_vec())), "a task came twice");
        let results = batch.tasks.iter().map(|task| completed(task.id, task.lease_token)).collect();
        worker.work(&WorkerEvent::ResultBatch(ResultBatch { results }));
        let answer = worker.next().await;
        let ServerEvent::ResultAckBatch(acks) = event(&answer) else { panic!("{:?}", event(&answer)) };
        let ids: Vec<_> = batch.tasks.iter().map(|task| task.id).collect();
        assert_eq!(acks.acks.iter().map(|ack| ack.task_id).collect::<Vec<_>>(), ids);
        assert!(acks.acks.iter().all(|ack| ack.ok));
    }
    assert_eq!(sizes, [8, 8, 4]);
    worker.work(&WorkerEvent::ResultBatch(ResultBatch::default()));
    let answer = worker.next().await;
    assert_eq!(event(&answer), ServerEvent::ResultAckBatch(worker::ResultAckBatch::default()), "also an empty batch");
    server.stop().await;
}

/// Goal: a batch has one acknowledgement for each task, also for those that are refused.
#[tokio::test]
async fn bad_tasks_are_refused_one_by_one() {
    let mut small = settings();
    small.limits.payload_bytes_max = 100;
    let server = Running::start(small).await;
    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    let good = CreateTask { command: "mail", payload: b"1", ..Default::default() };
    let keyed = |payload| CreateTask { idempotency_key: "k", payload, ..good.clone() };
    let long_key = "k".repeat(300);
    let tasks = vec![
        good.clone(),
        CreateTask { command: " ", ..good.clone() },
        CreateTask { command: "a b", ..good.clone() },
        CreateTask { payload: &[b'1'; 101], ..good.clone() },
        CreateTask { delay_seconds: -1, ..good.clone() },
        CreateTask { delay_ms: Some(u64::MAX), ..good.clone() },
        CreateTask { run_at: Some(proto::Timestamp::from_millis(u64::MAX / 2)), ..good.clone() },
        CreateTask { webhook: "ftp://x", ..good.clone() },
        CreateTask { idempotency_key: &long_key, ..good.clone() },
        CreateTask { idempotency_mode: "replace", ..good.clone() },
        CreateTask { retry: Some(Retry { policy: "random", ..Default::default() }), ..good.clone() },
        CreateTask { labels: vec![Label { name: "a b", value: "c" }], ..good.clone() },
        CreateTask { expires_in_ms: Some(0), ..good.clone() },
        keyed(b"[1, 2]"),
        keyed(b"[1,2]"),
        keyed(b"[2]"),
        CreateTask { payload: b"", ..good.clone() },
        CreateTask { task_id: "order-7", ..good.clone() },
        CreateTask { deduplication_key: "order-7", ..good.clone() },
    ];
    let count = tasks.len();
    let batch = ProducerEvent::CreateTaskBatch(CreateTaskBatch { tasks });
    let mut message = Vec::new();
    batch.write(&mut message);
    maker.send(&message);
    let message = maker.next().await;
    let Some(producer::ServerEvent::CreateAckBatch(batch)) = producer::ServerEvent::read(&message).expect("a message")
    else {
        panic!("no batch");
    };
    let answers: Vec<_> = batch.acks.iter().map(|ack| (ack.code, ack.error_message)).collect();
    assert_eq!(answers.len(), count);
    let expected = [
        ("", ""),
        ("invalid_command", "command is required"),
        ("invalid_command", "invalid command"),
        ("payload_too_large", "payload has 101 bytes; the maximum is 100 (limits.maxPayloadBytes)"),
        ("invalid_delay", "delaySeconds must be >= 0"),
        ("invalid_delay", "delaySeconds must be >= 0"),
        ("invalid_run_at", "invalid 'runAt' (use RFC3339)"),
        ("invalid_webhook_url", "invalid webhook url"),
        ("invalid_idempotency_key", "the idempotency key must have at most 256 bytes"),
        ("invalid_field", "idempotencyMode replace requires an idempotencyKey"),
        ("invalid_field", "retry.policy must be one of fixed, linear, exponential, exp_equal_jitter, exp_full_jitter"),
        ("invalid_field", LABEL_RULE),
        ("invalid_field", "expiresInSeconds must be greater than 0"),
        ("", ""),
        ("", ""),
        ("idempotency_conflict", "idempotency conflict"),
        ("", ""),
        (
            "invalid_field",
            "taskId is not supported: the server chooses the id; use idempotencyKey to find a task again",
        ),
        ("invalid_field", "deduplicationKey is not supported; use idempotencyKey with an idempotencyMode"),
    ];
    assert_eq!(answers, expected);
    let [first, repeated, conflict] = [13, 14, 15].map(|place| (batch.acks[place].task_id, batch.acks[place].replayed));
    assert_eq!((first.1, repeated), (false, (first.0, true)), "white space does not count");
    assert_eq!(conflict.0, first.0, "it names the first task");
    assert!(batch.acks.iter().all(|ack| ack.ok != ack.definite), "every refusal is definite");
    server.stop().await;
}

/// Goal: the deadline of codeQ's newer clients, which has another field number, applies too.
#[tokio::test]
async fn the_deadline_of_codeq_is_kept() {
    let server = Running::open().await;
    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    let other = server.client().create(json!({"command": "other", "payload": 1, "expiresInSeconds": 3_600})).await;
    let deadline = server.client().task(&other).await["expiresAt"].clone();
    let codeq_expires_at = api::time::parse(deadline.as_str().expect("a time")).map(proto::Timestamp::from_millis);
    maker.produce(&ProducerEvent::CreateTask(CreateTask { command: "mail", codeq_expires_at, ..Default::default() }));
    let message = maker.next().await;
    let Ok(Some(producer::ServerEvent::CreateAck(ack))) = producer::ServerEvent::read(&message) else {
        panic!("no acknowledgement");
    };
    assert_eq!(server.client().task(ack.task_id).await["expiresAt"], deadline);
    server.stop().await;
}

/// The rule for labels, as the server explains it.
const LABEL_RULE: &str = "the name of a label must have 1 to 128 characters from A-Z, a-z, 0-9, '.', '_', '-' and '/', \
                          and its value 1 to 128 bytes without control characters";

/// Goal: a task from a stream has the same options as one from a request. A worker receives them, reports its progress
/// and snoozes the task.
#[tokio::test]
async fn options_pass_through_both_streams() {
    let server = Running::open().await;
    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    let task = CreateTask {
        command: "mail",
        payload: b"1",
        idempotency_key: "k",
        idempotency_mode: "untilEnded",
        ordering_key: "order/7",
        fairness_key: "acme",
        retry: Some(Retry { policy: "fixed", base_ms: 1_500, max_ms: 0 }),
        expires_in_ms: Some(3_600_000),
        attempt_timeout_ms: Some(60_000),
        labels: vec![Label { name: "customer", value: "7" }],
        ..Default::default()
    };
    maker.produce(&ProducerEvent::CreateTask(task));
    let message = maker.next().await;
    let Ok(Some(producer::ServerEvent::CreateAck(ack))) = producer::ServerEvent::read(&message) else {
        panic!("no acknowledgement");
    };
    assert_eq!((ack.ok, ack.error_message), (true, ""));
    let shown = server.client().task(ack.task_id).await;
    assert_eq!(shown["retry"], json!({"policy": "fixed", "baseSeconds": 1.5}));
    assert_eq!((&shown["idempotencyMode"], &shown["labels"]), (&json!("untilEnded"), &json!({"customer": "7"})));

    for attempt in 1..3 {
        worker.work(&ready(&["mail"], 1));
        let message = worker.next().await;
        let ServerEvent::TaskAssignment(assigned) = event(&message) else { panic!("{:?}", event(&message)) };
        let task = assigned.task.expect("it contains a task");
        assert_eq!((task.ordering_key, task.fairness_key, task.attempt_timeout_ms), ("order/7", "acme", 60_000));
        assert_eq!(task.labels, [worker::Label { name: "customer", value: "7" }]);
        assert!(task.expires_at_ms > 0 && task.attempts == 1, "a snooze does not count: {task:?}");
        let expected = if attempt == 1 { (None, "") } else { (Some(40), "half") };
        assert_eq!((task.progress, task.progress_text), expected);
        let (task_id, lease_token) = (task.id, task.lease_token);
        for (progress, code) in [(101, "invalid_field"), (40, "")] {
            let heartbeat = Heartbeat {
                task_id,
                lease_token,
                progress: Some(progress),
                progress_text: "half",
                ..Default::default()
            };
            worker.work(&WorkerEvent::Heartbeat(heartbeat));
            let message = worker.next().await;
            let ServerEvent::HeartbeatAck(ack) = event(&message) else { panic!("{:?}", event(&message)) };
            assert_eq!(ack.code, code);
        }
        for (delay_ms, expected) in [(u64::MAX, (false, "", "invalid_delay")), (200, (true, "requeued", ""))] {
            worker.work(&WorkerEvent::Abandon(Abandon { task_id, lease_token, delay_ms: Some(delay_ms) }));
            let (ok, how, code) = outcome(&worker.next().await);
            assert_eq!((ok, &*how, &*code), expected);
        }
        assert_eq!(server.client().task(task_id).await["state"], "DELAYED");
    }
    server.stop().await;
}

/// Goal: a payload of any bytes reaches the worker unchanged, with the trace context of its creation. The HTTP API
/// shows it as a string.
#[tokio::test]
async fn payloads_can_be_any_bytes() {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let server = Running::open().await;
    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    let payloads =
        [(&b"\xff\x00"[..], "/wA=", "base64"), (b"so \"it\" is", "so \"it\" is", "text"), (b"{\"a\": 1}", "", "")];
    for (payload, shown, encoding) in payloads {
        let task = CreateTask {
            command: "mail",
            payload,
            trace_parent: PARENT,
            trace_state: "a=1",
            idempotency_key: encoding,
            ..Default::default()
        };
        for replayed in [false, true] {
            maker.produce(&ProducerEvent::CreateTask(task.clone()));
            let message = maker.next().await;
            let Ok(Some(producer::ServerEvent::CreateAck(ack))) = producer::ServerEvent::read(&message) else {
                panic!("no acknowledgement");
            };
            assert_eq!((ack.ok, ack.replayed || encoding.is_empty()), (true, replayed || encoding.is_empty()));
        }
        worker.work(&ready(&["mail"], 1));
        let message = worker.next().await;
        let ServerEvent::TaskAssignment(assigned) = event(&message) else { panic!("{:?}", event(&message)) };
        let task = assigned.task.expect("it contains a task");
        assert_eq!((task.payload, task.trace_parent, task.trace_state), (payload, PARENT, "a=1"));
        let task = server.client().task(task.id).await;
        assert_eq!(task["payloadEncoding"].as_str().unwrap_or_default(), encoding, "{task}");
        assert!(encoding.is_empty() || task["payload"] == shown, "{task}");
    }
    server.stop().await;
}

/// Goal: after a restart, a worker gets the payloads that only the checkpoint contains.
#[tokio::test]
async fn payloads_come_from_the_checkpoint() {
    let directory = tempfile::tempdir().expect("a directory");
    let data = directory.path().join("data");
    let server = Running::start(settings_in(&data)).await;
    server.client().create(mail(&json!("stored"))).await;
    server.stop().await;
    let server = Running::start(settings_in(&data)).await;
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    worker.work(&ready(&["mail"], 1));
    let message = worker.next().await;
    let ServerEvent::TaskAssignment(assigned) = event(&message) else { panic!("{:?}", event(&message)) };
    assert_eq!(assigned.task.expect("it contains a task").payload, br#""stored""#);
    server.stop().await;
}

/// Goal: the result of a task from a stream is sent to its webhook, also if no task had one before.
#[tokio::test]
async fn results_of_tasks_from_streams_are_delivered() {
    let server = Running::start(with_loopback(settings())).await;
    let mut receiver = Receiver::start(&[204]).await;
    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    let task = CreateTask { command: "mail", webhook: &receiver.url, ..Default::default() };
    maker.produce(&ProducerEvent::CreateTask(task));
    maker.next().await;
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    let [task_id, lease_token] = receive(&mut worker, "mail").await;
    worker.work(&WorkerEvent::Result(completed(&task_id, &lease_token)));
    assert!(outcome(&worker.next().await).0);
    assert_eq!(receiver.call().await.body["taskId"], task_id);
    server.stop().await;
}

/// Goal: a result can have artifacts. Their contents are stored in the log or in a directory, and only if the task
/// accepts the result.
#[tokio::test]
async fn results_can_have_artifacts() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    for directory in [None, Some(folder.path().to_owned())] {
        let artifacts = ArtifactSettings { directory: directory.clone(), ..ArtifactSettings::default() };
        let server = Running::start(Settings { artifacts, ..settings() }).await;
        let mut worker = Call::worker(server.addr(), Hello::default()).await;
        let [kept, lost] =
            [server.client().create(mail(&json!(1))).await, server.client().create(mail(&json!(2))).await];
        let [_, token] = receive(&mut worker, "mail").await;
        let artifact = |name| worker::Artifact { name, content: b"\xffa", ..Default::default() };
        let result = |id, token, name| Done { artifacts: vec![artifact(name)], ..completed(id, token) };
        let [_, own_token] = receive(&mut worker, "mail").await;
        let refused = vec![result(&lost, &token, "b"), result(&lost, &own_token, "..")];
        for (results, expected) in
            [(refused, &["lease_lost", "invalid_artifact"][..]), (vec![result(&kept, &token, "a")], &[""])]
        {
            worker.work(&WorkerEvent::ResultBatch(ResultBatch { results }));
            let message = worker.next().await;
            let ServerEvent::ResultAckBatch(batch) = event(&message) else { panic!("{:?}", event(&message)) };
            let codes: Vec<_> = batch.acks.iter().map(|ack| ack.code).collect();
            assert_eq!(codes, expected, "{batch:?}");
        }
        match &directory {
            None => {
                let read = server.client().get(&format!("/v1/codeq/tasks/{kept}/artifacts/a")).await;
                assert_eq!((read.status, &*read.body), (200, &b"\xffa"[..]));
            }
            Some(directory) => {
                let path = |id: &str, name| directory.join("results").join(id).join(name);
                assert_eq!(std::fs::read(path(&kept, "a")).expect("it is stored"), b"\xffa");
                assert!(!path(&lost, "b").exists(), "a refused result leaves no file");
            }
        }
        server.stop().await;
    }
}

/// Goal: a worker hears at once that a client cancels its task.
#[tokio::test]
async fn a_worker_hears_of_a_cancellation() {
    let server = Running::open().await;
    let mut worker = Call::worker(server.addr(), Hello { features: vec!["cancel"], ..Default::default() }).await;
    let id = server.client().create(mail(&json!(1))).await;
    let [_, lease_token] = receive(&mut worker, "mail").await;
    for forced in [false, true] {
        server.client().post(&format!("/tasks/{id}/cancel"), json!({"reason": "typo", "force": forced})).await;
        let expected = worker::Cancel { task_id: &id, lease_token: &lease_token, reason: "typo", forced };
        let message = worker.next().await;
        assert_eq!(event(&message), ServerEvent::Cancel(expected));
    }
    server.stop().await;
}

/// Goal: a stream without a valid token ends with the status that clients of codeQ expect.
#[tokio::test]
async fn streams_need_a_token() {
    async fn refused(server: &Running, path: &str, token: &str) -> (u16, String) {
        let call = Call::open(server.addr(), path, 1 << 20).await;
        match path {
            worker::STREAM => call.work(&WorkerEvent::Hello(Hello { token, ..Default::default() })),
            _ => call.produce(&ProducerEvent::Hello(producer::Hello { token, ..Default::default() })),
        }
        call.end().await
    }
    let failed = |text: &str| (16, format!("auth failed: {text}"));
    let server = Running::start(settings_with_tokens(Some(PRODUCER), Some(&worker_token(&[], &SCOPES)))).await;
    for path in [worker::STREAM, producer::STREAM] {
        assert_eq!(refused(&server, path, "").await, failed("missing token"));
        assert_eq!(refused(&server, path, "wrong").await, failed("invalid token"));
        let call = Call::open(server.addr(), path, 1 << 20).await;
        call.work(&ready(&[], 1));
        assert_eq!(call.end().await, (9, "first event must be Hello".into()));
    }
    assert_eq!(refused(&server, worker::STREAM, "w-token").await, failed("missing eventTypes"));
    server.stop().await;
    let server = Running::start(settings_with_tokens(None, Some(&worker_token(&["*"], &[])))).await;
    assert_eq!(refused(&server, worker::STREAM, "w-token").await, failed("missing scope"));
    let missing = (16, "no producer validator configured".to_owned());
    assert_eq!(refused(&server, producer::STREAM, "w-token").await, missing);
    server.stop().await;
}

/// Goal: a stream ends when its token expires, if a setting demands that.
#[tokio::test]
async fn a_stream_can_end_with_its_token() {
    let key = SigningKey::new("one", "ES256");
    let keys = KeyServer::start(&[&key]).await;
    let tokens = provider("jwks", &keys.config("/keys", &json!({"algorithms": ["ES256"]})).to_string());
    let auth = AuthSettings { producer: Some(tokens.clone()), worker: Some(tokens), ..AuthSettings::default() };
    let server = Running::start(Settings { auth, ..settings() }).await;
    // Tokens are accepted for a minute after their expiry time.
    let claims = json!({"scope": "codeq:claim", "eventTypes": ["*"], "exp": now() - 55});
    let token = &*key.token(&claims);
    let worker = Call::worker(server.addr(), Hello { token, ..Default::default() }).await;
    let maker = Call::producer(server.addr(), producer::Hello { token, ..Default::default() }).await;
    for stream in [worker, maker] {
        assert_eq!(stream.end().await, (16, "auth failed: invalid token".into()));
    }
    server.stop().await;
}

/// Goal: each message with tasks and each request for tasks uses a token of the rate limit. A request waits for it.
#[tokio::test]
async fn streams_have_rate_limits() {
    let rate = |per_minute, burst| Some(Rate { per_minute, burst });
    let rates = Rates { producer: rate(1, 2), worker: rate(600, 1), admin: None, webhook: None };
    let server = Running::start(Settings { rates, ..settings() }).await;
    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    let task = CreateTask { command: "mail", payload: b"1", ..Default::default() };
    let tasks = vec![task.clone(), task.clone()];
    maker.produce(&ProducerEvent::CreateTaskBatch(CreateTaskBatch { tasks }));
    maker.produce(&ProducerEvent::CreateTask(task.clone()));
    maker.produce(&ProducerEvent::CreateTask(task));
    let (mut created, mut refused) = (0, Vec::new());
    while created + refused.len() < 4 {
        let message = maker.next().await;
        match producer::ServerEvent::read(&message).expect("a message").expect("an event") {
            producer::ServerEvent::CreateAckBatch(batch) => created += batch.acks.iter().filter(|ack| ack.ok).count(),
            producer::ServerEvent::CreateAck(ack) if ack.ok => created += 1,
            producer::ServerEvent::CreateAck(ack) => {
                assert!(ack.definite && ack.retry_after_ms > 1_000, "{ack:?}");
                refused.push((ack.code.to_owned(), ack.error_message.to_owned()));
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(refused, [("rate_limited".into(), "rate limit exceeded".into())]);
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    for _ in 0..created {
        receive(&mut worker, "mail").await;
    }
    server.stop().await;
}

/// Goal: a request for tasks stays open for as long as it takes.
#[tokio::test]
async fn an_idle_worker_gets_the_next_task() {
    let idle = settings();
    let clock = idle.node.clock.clone();
    let server = Running::start(idle).await;
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    worker.work(&ready(&["mail"], 1));
    server.client().until_waiting(1).await;
    for _ in 0..9 {
        clock.advance(Millis(1_000_000));
        server.client().depths("mail").await;
    }
    let id = server.client().create(mail(&json!(1))).await;
    let message = worker.next().await;
    let ServerEvent::TaskAssignment(assigned) = event(&message) else { panic!("{:?}", event(&message)) };
    assert_eq!(assigned.task.expect("it contains a task").id, id);
    server.stop().await;
}

/// Goal: an empty result, which codeQ's SDK sends for a handler without a result, completes the task.
#[tokio::test]
async fn a_result_may_be_empty() {
    let server = Running::open().await;
    let id = server.client().create(mail(&json!(1))).await;
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    let [task_id, _] = receive(&mut worker, "mail").await;
    assert_eq!(task_id, id);
    worker.work(&WorkerEvent::Result(Done { task_id: &id, status: "COMPLETED", ..Default::default() }));
    let message = worker.next().await;
    assert!(matches!(event(&message), ServerEvent::ResultAck(worker::ResultAck { ok: true, .. })));
    let shown = server.client().get(&format!("/v1/codeq/tasks/{id}/result")).await.expect(200);
    assert_eq!((&shown["task"]["state"], &shown["result"]["result"]), (&json!("COMPLETED"), &json!({})));
    server.stop().await;
}

/// Goal: no message exceeds the limit, and no task is leased that does not fit into the message.
#[tokio::test]
async fn large_tasks_come_in_several_messages() {
    const SIZE: usize = 64 << 10;
    let mut large = settings();
    (large.limits.payload_bytes_max, large.limits.body_bytes_max) = (SIZE, 2 * SIZE);
    large.grpc.reply_bytes_max = 256 << 10;
    let server = Running::start(large).await;
    let payload = json!("x".repeat(SIZE - 2));
    for _ in 0..10 {
        server.client().create(mail(&payload)).await;
    }
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    let mut left = 10;
    while left > 0 {
        worker.work(&ready(&["mail"], 256));
        let message = worker.next().await;
        let ServerEvent::TaskBatch(batch) = event(&message) else { panic!("{:?}", event(&message)) };
        assert!(message.len() <= 256 << 10);
        assert_eq!(batch.tasks.len(), left.min(3));
        left -= batch.tasks.len();
        assert_eq!(server.client().depths("mail").await, [left as u64, 0, 10 - left as u64, 0]);
    }
    server.stop().await;
}

/// Goal: tasks that a broken connection did not deliver are ready again, and their attempts do not count.
#[tokio::test]
async fn undelivered_tasks_return_at_once() {
    const SIZE: usize = 4 << 10;
    let server = Running::open().await;
    // The client accepts the first message and only a part of the second one.
    let mut worker = Call::open(server.addr(), worker::STREAM, 1 << 10).await;
    worker.work(&WorkerEvent::Hello(Hello::default()));
    worker.next().await;
    let ids = [
        server.client().create(mail(&json!("x".repeat(SIZE - 2)))).await,
        server.client().create(mail(&json!(1))).await,
    ];
    worker.work(&ready(&["mail"], 1));
    worker.work(&ready(&["mail"], 1));
    for id in &ids {
        server.client().until_state(id, "LEASED").await;
    }
    worker.cut();
    for id in &ids {
        let task = server.client().until_state(id, "READY").await;
        assert_eq!(task["attempts"], Value::Null, "{task}");
    }
    server.stop().await;
}

/// Goal: `grpc.releaseOnDisconnect` decides whether a worker that disconnects keeps its tasks.
#[tokio::test]
async fn a_setting_releases_the_leases_of_a_stream() {
    for (release, state) in [(Release::All, "READY"), (Release::None, "LEASED"), (Release::Unsent, "LEASED")] {
        let mut own = settings();
        own.grpc.release = release;
        let server = Running::start(own).await;
        let id = server.client().create(mail(&json!(1))).await;
        let mut worker = Call::worker(server.addr(), Hello::default()).await;
        receive(&mut worker, "mail").await;
        worker.finish();
        assert_eq!(worker.end().await.0, 0);
        server.client().until_state(&id, state).await;
        server.stop().await;
    }
}

/// Goal: a client without features receives only the events of codeQ, and learns that it cannot use others.
#[tokio::test]
async fn new_events_need_a_feature() {
    let server = Running::open().await;
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    worker.work(&WorkerEvent::HeartbeatBatch(HeartbeatBatch { heartbeats: vec![Heartbeat::default()] }));
    worker.work(&WorkerEvent::Withdraw(Withdraw::default()));
    for _ in 0..2 {
        assert_eq!(error(&worker.next().await), ("InvalidArgument".into(), "unknown-event".into()));
    }
    worker.work(&ready(&["mail"], 1));
    server.client().until_waiting(1).await;
    let (ended, ()) = tokio::join!(worker.rest(), server.stop());
    assert_eq!(ended, (Vec::new(), (14, "server is draining".into())));
}

/// Goal: a worker that stops with the server can report the tasks that it has.
#[tokio::test]
async fn a_worker_can_finish_while_the_server_stops() {
    let mut settings = settings();
    (settings.grpc.drain_grace, settings.drain_timeout) = (Millis(3_600_000), Millis(7_200_000));
    let server = Running::start(settings).await;
    let id = server.client().create(mail(&json!(1))).await;
    let mut worker = Call::worker(server.addr(), Hello { features: vec!["drain"], ..Default::default() }).await;
    receive(&mut worker, "mail").await;
    worker.work(&ready(&["mail"], 1));
    let finish = async {
        let message = worker.next().await;
        assert!(matches!(event(&message), ServerEvent::Drain(worker::Drain { grace_ms: 3_600_000, .. })));
        worker.work(&ready(&["mail"], 1));
        worker.work(&WorkerEvent::Result(completed(&id, "")));
        let message = worker.next().await;
        assert!(matches!(event(&message), ServerEvent::ResultAck(worker::ResultAck { ok: true, .. })));
        worker.rest().await
    };
    let (ended, ()) = tokio::join!(finish, server.stop());
    assert_eq!(ended, (Vec::new(), (14, "server is draining".into())), "it ends when the worker has no task");
}

/// The code and the text of an error event.
fn error(message: &Bytes) -> (String, String) {
    let ServerEvent::ServerError(error) = event(message) else { panic!("{:?}", event(message)) };
    (error.code.into(), error.message.into())
}

/// Whether an event succeeded, its outcome, and the code of its error.
fn outcome(message: &Bytes) -> (bool, String, String) {
    let (ok, outcome, code, definite) = match event(message) {
        ServerEvent::ResultAck(ack) => (ack.ok, ack.outcome, ack.code, ack.definite),
        ServerEvent::NackAck(ack) => (ack.ok, ack.outcome, ack.code, ack.definite),
        ServerEvent::AbandonAck(ack) => (ack.ok, ack.outcome, ack.code, ack.definite),
        ServerEvent::HeartbeatAck(ack) => (ack.ok, "", ack.code, ack.definite),
        other => panic!("{other:?}"),
    };
    assert_ne!(ok, definite, "a refusal is definite");
    (ok, outcome.into(), code.into())
}

/// Goal: each event about a task has its effect and its acknowledgement.
#[tokio::test]
async fn workers_extend_return_and_retry_tasks() {
    let server = Running::open().await;
    let mut worker =
        Call::worker(server.addr(), Hello { features: vec!["heartbeat-batch"], ..Default::default() }).await;
    let id = server.client().create(mail(&json!(1))).await;
    let good = |outcome: &str| (true, outcome.to_owned(), String::new());
    let task_id = &*id;

    let [_, lease_token] = receive(&mut worker, "mail").await;
    let lease_token = &*lease_token;
    let heartbeat = Heartbeat { task_id, extend_seconds: 600, lease_token, ..Default::default() };
    worker.work(&WorkerEvent::Heartbeat(heartbeat.clone()));
    let message = worker.next().await;
    let ServerEvent::HeartbeatAck(ack) = event(&message) else { panic!("{:?}", event(&message)) };
    assert_eq!((ack.ok, ack.lease_ms, ack.cancel_requested), (true, 600_000, false));
    server.client().post(&format!("/tasks/{id}/cancel"), json!({})).await;
    let unknown = Heartbeat { task_id: "none", ..Default::default() };
    let heartbeats = vec![heartbeat, unknown];
    worker.work(&WorkerEvent::HeartbeatBatch(HeartbeatBatch { heartbeats }));
    let message = worker.next().await;
    let ServerEvent::HeartbeatAckBatch(batch) = event(&message) else { panic!("{:?}", event(&message)) };
    let acks: Vec<_> = batch.acks.iter().map(|ack| (ack.task_id, ack.cancel_requested, ack.code)).collect();
    assert_eq!(acks, [(task_id, true, ""), ("none", false, "task_not_found")]);
    worker.work(&WorkerEvent::Abandon(Abandon { task_id, lease_token, ..Default::default() }));
    assert_eq!(outcome(&worker.next().await), good("cancelled"));

    let id = server.client().create(mail(&json!(1))).await;
    let task_id = &*id;
    receive(&mut worker, "mail").await;
    worker.work(&WorkerEvent::Abandon(Abandon { task_id, ..Default::default() }));
    assert_eq!(outcome(&worker.next().await), good("requeued"));
    for (nack, delay) in [
        (Nack { task_id, delay_seconds: Some(0), ..Default::default() }, 0),
        (Nack { task_id, delay_ms: Some(1), delay_seconds: Some(60), reason: "busy", ..Default::default() }, 1),
        (Nack { task_id, ..Default::default() }, 100),
        (Nack { task_id, delay_seconds: Some(-1), ..Default::default() }, 100),
    ] {
        receive(&mut worker, "mail").await;
        worker.work(&WorkerEvent::Nack(nack));
        let message = worker.next().await;
        let ServerEvent::NackAck(ack) = event(&message) else { panic!("{:?}", event(&message)) };
        let seconds = i32::from(delay > 0);
        assert_eq!((ack.ok, ack.applied_delay_ms, ack.applied_delay_seconds), (true, delay, seconds));
        assert_eq!((ack.outcome, ack.dlq), ("requeued", false));
    }
    receive(&mut worker, "mail").await;
    let failed = Done { task_id, status: "FAILED", error: "no", retryable: true, ..Default::default() };
    worker.work(&WorkerEvent::Result(failed));
    assert_eq!(outcome(&worker.next().await), good("dlq"), "it was the fifth attempt");
    server.stop().await;
}

/// Goal: bad input on any event gets a clear answer, changes nothing, and leaves the stream open.
#[tokio::test]
async fn bad_events_are_refused_and_the_stream_continues() {
    let server = Running::open().await;
    let id = server.client().create(mail(&json!(1))).await;
    let features = vec!["ready-errors", "heartbeat-batch", "withdraw", "unknown"];
    let mut worker = Call::worker(server.addr(), Hello { features, ..Default::default() }).await;
    receive(&mut worker, "mail").await;
    let task_id = &*id;
    let done =
        |status, result_json: &'static [u8], error| Done { task_id, status, result_json, error, ..Default::default() };
    for (result, code) in [
        (done("DONE", b"", ""), "invalid_result"),
        (done("FAILED", b"", " "), "invalid_result"),
        (Done { task_id: "", ..completed("", "") }, "task_not_found"),
        (completed(task_id, "1-1-x"), "lease_lost"),
        (completed("ba987654-3210-8005-8000-000000020000", ""), "task_not_found"),
        // An error of the lease takes precedence.
        (Done { lease_token: "x", ..done("DONE", b"", "") }, "lease_lost"),
    ] {
        worker.work(&WorkerEvent::Result(result.clone()));
        assert_eq!(outcome(&worker.next().await), (false, String::new(), code.into()), "{result:?}");
    }
    // The other events about a task, each with a task that does not exist, an id that is none, and a token of another
    // lease.
    for (task_id, lease_token, code) in [
        ("ba987654-3210-8005-8000-000000020000", "", "task_not_found"),
        ("\0", "", "task_not_found"),
        (task_id, "1-1-x", "lease_lost"),
    ] {
        for event in [
            WorkerEvent::Nack(Nack { task_id, lease_token, delay_seconds: Some(i32::MIN), ..Default::default() }),
            WorkerEvent::Heartbeat(Heartbeat { task_id, lease_token, extend_seconds: i32::MIN, ..Default::default() }),
            WorkerEvent::Abandon(Abandon { task_id, lease_token, ..Default::default() }),
        ] {
            worker.work(&event);
            assert_eq!(outcome(&worker.next().await), (false, String::new(), code.into()), "{event:?}");
        }
        let results = vec![completed(task_id, lease_token), Done::default()];
        worker.work(&WorkerEvent::ResultBatch(ResultBatch { results }));
        let message = worker.next().await;
        let ServerEvent::ResultAckBatch(batch) = event(&message) else { panic!("{:?}", event(&message)) };
        assert_eq!(batch.acks.iter().map(|ack| ack.code).collect::<Vec<_>>(), [code, "task_not_found"]);
        let heartbeats = vec![Heartbeat { task_id, lease_token, ..Default::default() }, Heartbeat::default()];
        worker.work(&WorkerEvent::HeartbeatBatch(HeartbeatBatch { heartbeats }));
        let message = worker.next().await;
        let ServerEvent::HeartbeatAckBatch(batch) = event(&message) else { panic!("{:?}", event(&message)) };
        assert_eq!(batch.acks.iter().map(|ack| ack.code).collect::<Vec<_>>(), [code, "task_not_found"]);
    }
    for (wanted, code, text) in [
        (
            Ready { commands: vec![" "], ..Default::default() },
            "InvalidArgument",
            "all names in commands are blank; send an empty list for all queues",
        ),
        (Ready { commands: vec!["a b"], ..Default::default() }, "InvalidArgument", "invalid command"),
        (Ready { order: "best", ..Default::default() }, "InvalidArgument", "order must be request or priority"),
    ] {
        worker.work(&WorkerEvent::Ready(wanted));
        assert_eq!(error(&worker.next().await), (code.into(), text.into()));
    }
    worker.work(&WorkerEvent::Hello(Hello::default()));
    assert_eq!(error(&worker.next().await), ("FailedPrecondition".into(), "already-authenticated".into()));
    for (bytes, text) in
        [(&[][..], "unknown-event"), (&[0xfa, 0x07, 0], "unknown-event"), (&[0x1a, 9], "malformed-event")]
    {
        worker.send(bytes);
        assert_eq!(error(&worker.next().await), ("InvalidArgument".into(), text.into()));
    }
    worker.work(&WorkerEvent::HeartbeatBatch(HeartbeatBatch { heartbeats: vec![Heartbeat::default(); 1001] }));
    worker.work(&WorkerEvent::Withdraw(Withdraw { ready_ids: vec![0; 1001] }));
    for _ in 0..2 {
        assert_eq!(error(&worker.next().await).1, "batch_too_large");
    }
    // The worker still has its task.
    worker.work(&WorkerEvent::Result(completed(task_id, "")));
    assert_eq!(outcome(&worker.next().await), (true, "finished".into(), String::new()));
    worker.work(&WorkerEvent::Result(completed(task_id, "")));
    assert_eq!(outcome(&worker.next().await), (false, String::new(), "not_in_progress".into()));

    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    for (bytes, text) in
        [(&[][..], "unknown-event"), (&[0x12, 9], "malformed-event"), (&[0x0a, 0], "already-authenticated")]
    {
        maker.send(bytes);
        let message = maker.next().await;
        let Some(producer::ServerEvent::ServerError(error)) = producer::ServerEvent::read(&message).expect("a message")
        else {
            panic!("no error");
        };
        assert_eq!(error.message, text);
    }
    for (command, expected) in [("", "invalid_command"), ("print", "")] {
        maker.produce(&ProducerEvent::CreateTask(CreateTask { command, payload: b"1", ..Default::default() }));
        let message = maker.next().await;
        let Ok(Some(producer::ServerEvent::CreateAck(ack))) = producer::ServerEvent::read(&message) else {
            panic!("no acknowledgement");
        };
        assert_eq!((ack.ok, ack.code), (expected.is_empty(), expected));
    }
    maker.produce(&ProducerEvent::CreateTaskBatch(CreateTaskBatch::default()));
    let message = maker.next().await;
    let empty = producer::ServerEvent::CreateAckBatch(producer::CreateAckBatch::default());
    assert_eq!(producer::ServerEvent::read(&message), Ok(Some(empty)));
    server.stop().await;
}

/// Goal: a stream that cannot continue ends with a status that says why.
#[tokio::test]
async fn streams_end_with_a_reason() {
    let mut small = settings_with_tokens(Some(PRODUCER), Some(&worker_token(&["mail"], &["codeq:claim"])));
    (small.grpc.ready_per_stream_max, small.grpc.streams_max, small.grpc.receive_bytes_max) = (2, 2, 64 << 10);
    let server = Running::start(small).await;
    let hello = || Hello { token: "w-token", ..Default::default() };
    let open = async || Call::worker(server.addr(), hello()).await;

    let worker = open().await;
    worker.work(&ready(&["print"], 1));
    assert_eq!(worker.end().await, (7, "event type not allowed".into()));
    let worker = open().await;
    (0..3).for_each(|_| worker.work(&ready(&["mail"], 1)));
    assert_eq!(worker.end().await.0, 8, "too many requests for tasks");
    let worker = open().await;
    worker.send(&vec![0; 65 << 10]);
    assert_eq!(worker.end().await.0, 8, "a large message");
    let mut worker = open().await;
    worker.send_raw(vec![0, 0, 0, 0, 9, 1]);
    worker.finish();
    assert_eq!(worker.end().await, (3, "the stream ends within a message".into()));
    let mut worker = open().await;
    worker.send_raw(vec![1, 0, 0, 0, 1, 1]);
    assert_eq!(worker.end().await, (3, "a message is not compressed with gzip".into()));
    worker = open().await;
    // Without the scope for results, only they are refused.
    worker.work(&WorkerEvent::Result(completed("x", "")));
    assert_eq!(outcome(&worker.next().await).2, "task_not_found");
    let id = server.with_token("p-token").create(mail(&json!(1))).await;
    receive(&mut worker, "mail").await;
    worker.work(&WorkerEvent::Result(completed(&id, "")));
    assert_eq!(outcome(&worker.next().await).2, "missing_scope");

    let second = open().await;
    let third = Call::open(server.addr(), worker::STREAM, 1 << 20).await;
    assert_eq!(third.end().await.0, 8, "too many streams");
    drop((worker, second));
    assert_eq!(
        Call::open(server.addr(), "/a.B/C", 1 << 20).await.end().await,
        (12, "the server has no method /a.B/C".into())
    );
    server.stop().await;
}

/// Goal: only the holder of a lease can use it, and without a token the server knows it by its stream or its name.
#[tokio::test]
async fn a_lease_belongs_to_its_worker() {
    let server = Running::open().await;
    let id = server.client().create(mail(&json!(1))).await;
    let hello = |worker_id| Hello { worker_id, ..Default::default() };
    let mut first = Call::worker(server.addr(), hello("a")).await;
    let [task_id, lease_token] = receive(&mut first, "mail").await;
    let extend =
        |lease_token| WorkerEvent::Heartbeat(Heartbeat { task_id: &task_id, lease_token, ..Default::default() });
    let code = async |stream: &mut Call, lease_token: &'static str| {
        stream.work(&extend(lease_token));
        outcome(&stream.next().await).2
    };
    let mut other = Call::worker(server.addr(), hello("b")).await;
    assert_eq!(code(&mut other, "").await, "not_owner");
    server.client().post(&format!("/tasks/{id}/heartbeat"), json!({})).await.problem(403, "not_owner");
    let mut again = Call::worker(server.addr(), hello("a")).await;
    assert_eq!(code(&mut again, "").await, "", "a worker that reconnects is known by its name");
    other.work(&extend(&lease_token));
    assert_eq!(outcome(&other.next().await).2, "", "the token is valid on any stream");

    // The same worker receives the task again on another stream. The first stream has lost its lease.
    again.work(&WorkerEvent::Abandon(Abandon { task_id: &task_id, ..Default::default() }));
    assert!(outcome(&again.next().await).0);
    receive(&mut again, "mail").await;
    assert_eq!(code(&mut first, "").await, "lease_lost");
    server.stop().await;
}

/// Goal: a worker can take back requests for tasks, and the next request is served.
#[tokio::test]
async fn requests_can_be_withdrawn() {
    let server = Running::open().await;
    let mut worker = Call::worker(server.addr(), Hello { features: vec!["withdraw"], ..Default::default() }).await;
    for ready_id in 1..=4 {
        worker.work(&WorkerEvent::Ready(Ready { commands: vec!["mail"], ready_id, ..Default::default() }));
    }
    server.client().until_waiting(4).await;
    for (asked, expected) in [(vec![2, 9], vec![2]), (vec![], vec![1, 3, 4])] {
        worker.work(&WorkerEvent::Withdraw(Withdraw { ready_ids: asked }));
        let message = worker.next().await;
        assert_eq!(event(&message), ServerEvent::Withdrawn(worker::Withdrawn { ready_ids: expected }));
    }
    server.client().until_waiting(0).await;
    server.client().create(mail(&json!(1))).await;
    worker.work(&WorkerEvent::Ready(Ready { commands: vec!["mail"], ready_id: 5, ..Default::default() }));
    let message = worker.next().await;
    assert!(matches!(event(&message), ServerEvent::TaskAssignment(worker::TaskAssignment { ready_id: 5, .. })));
    server.stop().await;
}

/// Goal: requests beyond those that a stream has in line at a time take the places of withdrawn ones.
#[tokio::test]
async fn withdrawn_requests_make_room_for_later_ones() {
    const IN_LINE_MAX: u64 = 128;
    let server = Running::open().await;
    let mut worker = Call::worker(server.addr(), Hello { features: vec!["withdraw"], ..Default::default() }).await;
    for ready_id in 1..=IN_LINE_MAX + 1 {
        worker.work(&WorkerEvent::Ready(Ready { commands: vec!["mail"], ready_id, ..Default::default() }));
    }
    server.client().until_waiting(IN_LINE_MAX as usize).await;
    let ready_ids: Vec<u64> = (1..=IN_LINE_MAX).collect();
    worker.work(&WorkerEvent::Withdraw(Withdraw { ready_ids: ready_ids.clone() }));
    let message = worker.next().await;
    assert_eq!(event(&message), ServerEvent::Withdrawn(worker::Withdrawn { ready_ids }));
    server.client().until_waiting(1).await;
    server.stop().await;
}

/// Goal: streams and long polls form one line for the tasks of a queue.
#[tokio::test]
async fn requests_are_served_in_their_order() {
    let server = Running::open().await;
    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    worker.work(&ready(&["mail"], 1));
    server.client().until_waiting(1).await;
    let client = server.client();
    let polling =
        tokio::spawn(
            async move { client.post("/tasks/claim", json!({"commands": ["mail"], "waitSeconds": 30})).await },
        );
    server.client().until_waiting(2).await;
    worker.work(&ready(&["mail"], 1));
    server.client().until_waiting(3).await;
    let mut ids = Vec::new();
    for number in 0..3 {
        ids.push(server.client().create(mail(&json!(number))).await);
    }
    let mut received = Vec::new();
    for _ in 0..2 {
        let message = worker.next().await;
        let ServerEvent::TaskAssignment(assigned) = event(&message) else { panic!("{:?}", event(&message)) };
        received.push(assigned.task.expect("it contains a task").id.to_owned());
    }
    assert_eq!(received, [&*ids[0], &ids[2]]);
    assert_eq!(polling.await.expect("it runs").expect(200)["id"], *ids[1]);
    server.stop().await;
}

/// Goal: the standard services describe the server. An address for gRPC alone serves them too, and nothing else.
#[tokio::test]
async fn the_standard_services_answer() {
    let mut own = settings();
    own.grpc.addrs = vec!["127.0.0.1:0".parse().expect("an address")];
    let server = Running::start(own).await;
    let [addr] = server.grpc_addrs() else { panic!("it has one address for gRPC alone") };
    let mut message = Vec::new();
    for (service, expected) in [("workerpb.WorkerStream", (0, Some(health::SERVING))), ("other", (5, None))] {
        let check = Call::open(*addr, health::CHECK, 1 << 20).await;
        message.clear();
        health::HealthCheckRequest { service }.write(&mut message);
        check.send(&message);
        let (messages, (status, _)) = check.rest().await;
        let shown = messages.first().map(|bytes| health::HealthCheckResponse::read(bytes).expect("a message").status);
        assert_eq!((status, shown), expected);
    }
    let mut reflect = Call::open(*addr, reflection::INFO, 1 << 20).await;
    let mut ask = async |request: reflection::ServerReflectionRequest<'_>| {
        message.clear();
        request.write(&mut message);
        reflect.send(&message);
        reflect.next().await
    };
    let services = ask(reflection::ServerReflectionRequest { list_services: Some(""), ..Default::default() }).await;
    let services = reflection::ServerReflectionResponse::read(&services).expect("a message").list_services_response;
    let names: Vec<_> = services.expect("a list").service.iter().map(|service| service.name).collect();
    assert!(names.contains(&"producerpb.ProducerStream") && names.len() == 4, "{names:?}");
    for (symbol, is_known) in [("workerpb.Task", true), ("workerpb.WorkerStream.Stream", true), ("x", false)] {
        let request =
            reflection::ServerReflectionRequest { file_containing_symbol: Some(symbol), ..Default::default() };
        let answer = ask(request).await;
        let answer = reflection::ServerReflectionResponse::read(&answer).expect("a message");
        assert_eq!(answer.file_descriptor_response.is_some(), is_known, "{symbol}");
        assert_eq!(answer.error_response.is_some(), !is_known);
    }
    let mut alpha = Call::open(*addr, reflection::INFO_ALPHA, 1 << 20).await;
    message.clear();
    reflection::ServerReflectionRequest { list_services: Some(""), ..Default::default() }.write(&mut message);
    alpha.send(&message);
    let listed = alpha.next().await;
    let listed = reflection::ServerReflectionResponse::read(&listed).expect("a message").list_services_response;
    assert_eq!(listed.expect("a list").service.len(), names.len());
    let client = crate::client::Client::of(*addr);
    assert_eq!(client.raw(&client.request("GET", "/healthz", None)).await.status, 415);
    server.stop().await;
}

/// Goal: while memory is full, a stream refuses each task definitely and stays open, and workers continue.
#[tokio::test]
async fn a_full_node_refuses_the_tasks_of_a_stream() {
    let server = server::Server::start(settings()).expect("it starts");
    server.node().ready().await;
    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    let mut create = async |seq| {
        let task = CreateTask { seq, command: "mail", payload: b"1", ..Default::default() };
        maker.produce(&ProducerEvent::CreateTask(task));
        let message = maker.next().await;
        let Ok(Some(producer::ServerEvent::CreateAck(ack))) = producer::ServerEvent::read(&message) else {
            panic!("no acknowledgement");
        };
        assert_eq!(ack.seq, seq);
        if ack.ok {
            return Ok(());
        }
        assert!(ack.definite && ack.error_message.contains("memory.budget"), "{ack:?}");
        Err(ack.code.to_owned())
    };
    assert_eq!(create(1).await, Ok(()));
    server.node().set_memory(75 << 20, 100 << 20);
    assert_eq!(create(2).await, Err("no_space".into()));

    let mut worker = Call::worker(server.addr(), Hello::default()).await;
    let [id, token] = receive(&mut worker, "mail").await;
    worker.work(&WorkerEvent::Result(completed(&id, &token)));
    let message = worker.next().await;
    assert!(matches!(event(&message), ServerEvent::ResultAck(ack) if ack.ok), "{:?}", event(&message));

    server.node().set_memory(50 << 20, 100 << 20);
    assert_eq!(create(3).await, Ok(()));
    assert_eq!(Client::of(server.addr()).depths("mail").await, [1, 0, 0, 0]);
    for mut stream in [worker, maker] {
        stream.finish();
        assert_eq!(stream.end().await, (0, String::new()));
    }
    server.stop().await.expect("it stops");
}

/// Goal: a server without memory closes the stream that holds a large part of a message, and the connection that does
/// not read its responses. It continues to serve small requests. Method: a budget that any process exceeds.
#[tokio::test]
async fn a_node_without_memory_closes_the_largest_connections() {
    use tokio::io::AsyncWriteExt;

    let directory = tempfile::tempdir().expect("a directory");
    let mut settings = settings_in(directory.path());
    (settings.limits.payload_bytes_max, settings.limits.body_bytes_max) = (1 << 20, 2 << 20);
    let server = Running::start(settings).await;
    for _ in 0..5 {
        server.client().create(mail(&json!("x".repeat(1_000_000)))).await;
    }
    server.stop().await;
    let mut settings = settings_in(directory.path());
    settings.limits.memory_budget = Some(1 << 20);
    let server = Running::start(settings).await;
    let client = server.client();
    let mut small = Call::worker(server.addr(), Hello::default()).await;
    let until_only_small_is_open = || client.until_metric("codeq_connections", 2.0);

    let large = Call::producer(server.addr(), producer::Hello::default()).await;
    let length: u32 = 4 << 20;
    large.send_raw([&[0], &length.to_be_bytes()[..], &vec![0; length as usize - 1]].concat());
    until_only_small_is_open().await;

    let mut unread = tokio::net::TcpStream::connect(server.addr()).await.expect("it listens");
    let list = client.request("GET", "/v1/codeq/tasks?command=mail&include=payload", None);
    unread.write_all(&list.repeat(20)).await.expect("it is written");
    unread.readable().await.expect("it is served");
    until_only_small_is_open().await;

    small.finish();
    assert_eq!(small.end().await, (0, String::new()));
    server.stop().await;
}
