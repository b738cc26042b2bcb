//! Tests the typed calls for hooks, lists, queues, bulk operations, quotas, artifacts, webhooks and events.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use codeq_client::{
    Bulk, Claim, Client, Error, EventFilter, Failure, Job, NewArtifact, NewBatch, NewTask, Operation, OperationState,
    Outcome, Paging, State, TaskEdit, TaskFilter, TenantQuota, WebhookCall,
};
use codeq_testserver::TestServer;
use harness::{PATIENCE, until};
use hyper::HeaderMap;
use hyper::header::HeaderName;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::time::timeout;

use crate::between::Between;
use crate::worker::{create, patient_client};

fn task(command: &str, number: u32) -> NewTask {
    NewTask::new(command, &number).expect("it is JSON")
}

/// Claims a task and reports `outcome`.
async fn end(client: &Client, command: &str, outcome: Outcome) {
    let [task] = client.claim(&Claim::of([command])).await.expect("it answers").try_into().expect("there is one");
    client.finish(&task.id, &task.lease_token, outcome).await.expect("it is accepted");
}

/// Waits for the end of an operation, and returns the number of changed tasks.
pub(crate) async fn changed(client: &Client, started: Result<Operation, Error>) -> u64 {
    let id = started.expect("it starts").operation_id;
    let operation = async || client.operation(&id).await.expect("it is there");
    let operation = until("the operation ends", operation, |shown| shown.state != OperationState::Running).await;
    assert_eq!(operation.state, OperationState::Succeeded, "{operation:?}");
    operation.changed
}

/// Each way to create a task passes the hooks, keeps the task's own trace and reports warnings.
#[tokio::test]
async fn hooks_see_every_new_task() {
    let trace = |number: &str| format!("00-{number:0>32}-00f067aa0ba902b7-01");
    for has_streams in ["false", "true"] {
        let server = TestServer::with(&[("grpc.onHttpPort", has_streams)]).await;
        let (created, warned) = (Arc::new(Mutex::new(0)), Arc::new(Mutex::new(Vec::new())));
        let (counter, warnings) = (created.clone(), warned.clone());
        let client = Client::builder([server.url()])
            .before_create(move |task| {
                let context = trace(task.payload().get());
                task.trace_parent(&context).priority(12)
            })
            .after_create(move |_, result| *counter.lock().unwrap() += u32::from(result.is_ok()))
            .on_warning(move |warning| warnings.lock().unwrap().push(warning.field.clone()))
            .build()
            .unwrap();
        client.create(task("mail", 1)).await.unwrap();
        assert!(client.create_all([task("mail", 2), task("mail", 3)]).await.iter().all(Result::is_ok));
        client.producer().send(task("mail", 4)).await.await.unwrap();
        client.create_batch(&NewBatch::new().task(task("mail", 5))).await.unwrap();
        let claimed = client.claim(&Claim::of(["mail"]).count(10)).await.unwrap();
        let traces: Vec<String> = claimed.into_iter().map(|task| task.trace_parent).collect();
        assert_eq!(traces, ["1", "2", "3", "4", "5"].map(trace));
        assert_eq!(*created.lock().unwrap(), 4);
        let fields = warned.lock().unwrap().clone();
        assert!(fields.len() == 5 && fields.iter().all(|field| field.ends_with("priority")), "{fields:?}");
        server.stop().await;
    }
}

#[tokio::test]
async fn tasks_are_listed_edited_and_cancelled() {
    let server = TestServer::start().await;
    let client = server.client();
    client.create_all((0..5).map(|number| task("mail", number).label("odd", &format!("{} & +", number % 2)))).await;
    let even = TaskFilter::new().command("mail").state(State::Ready).label("odd", "0 & +").priority(0..=3);
    let first = client.tasks(&even.clone().with_contents(), &Paging::first(2)).await.unwrap();
    let second = client.tasks(&even.clone().with_contents(), &first.next.expect("there is more")).await.unwrap();
    let numbers: Vec<u32> = first.items.iter().chain(&second.items).map(|task| task.payload().unwrap()).collect();
    assert_eq!(numbers, [4, 2, 0]);
    let empty = client.cancel_tasks(&Bulk::of(TaskFilter::new().command(""))).await;
    assert!(matches!(empty, Err(Error::Unusable(_))), "{empty:?}");

    let id = &first.items[0].id;
    client.edit(id, &TaskEdit::new().payload(&40).unwrap().priority(7)).await.unwrap();
    let edited = client.task_details(id).await.unwrap().expect("it is there");
    assert_eq!((edited.priority, edited.payload::<u32>().unwrap()), (7, 40));
    let kinds: Vec<String> = client.history(id).await.unwrap().into_iter().map(|entry| entry.kind).collect();
    assert_eq!(kinds, ["created", "edited"]);

    changed(&client, client.cancel_tasks(&Bulk::of(even.clone()).dry_run()).await).await;
    assert_eq!(changed(&client, client.cancel_tasks(&Bulk::of(even)).await).await, 2);
    let slow = client.purge_queue("mail", &Bulk::default().rate_per_second(1)).await.unwrap().operation_id;
    assert_eq!(client.stop_operation(&slow).await.unwrap().state, OperationState::Stopped);
    assert_eq!(client.operations(&Paging::first(1)).await.unwrap().items[0].operation_id, slow);
    assert_eq!(changed(&client, client.resume_operation(&slow).await).await, 3);
    server.stop().await;
}

#[tokio::test]
async fn dead_letters_are_grouped_redriven_and_purged() {
    let server = TestServer::start().await;
    let client = server.client();
    for error in ["no toner", "no toner", "no paper"] {
        client.create(task("print", 1).max_attempts(1)).await.unwrap();
        end(&client, "print", Outcome::Retry { error: error.into(), delay: None }).await;
    }
    assert_eq!(client.workers(&Paging::default()).await.unwrap().items[0].commands, ["print"]);
    let all = TaskFilter::new();
    assert_eq!(client.dead_letters(&all, &Paging::default()).await.unwrap().items.len(), 3);
    let groups = client.dead_letter_groups(&all).await.unwrap().items;
    assert_eq!(
        groups.iter().map(|group| (&*group.error, group.count)).collect::<Vec<_>>(),
        [("no toner", 2), ("no paper", 1)]
    );
    let toner = Bulk::of(TaskFilter::new().fingerprint(&groups[0].fingerprint));
    assert_eq!(changed(&client, client.redrive_dead_letters(&toner).await).await, 2);
    assert_eq!(client.purge_dead_letters(&Bulk::of(all)).await.unwrap_err().code(), "confirmation_required");
    let no_ids = Bulk::of(TaskFilter::new().command("print").ids(Vec::<String>::new()));
    assert!(matches!(client.purge_dead_letters(&no_ids).await, Err(codeq_client::Error::Unusable(_))));
    assert_eq!(changed(&client, client.purge_dead_letters(&Bulk::all()).await).await, 1);
    server.stop().await;
}

#[tokio::test]
async fn queues_are_paused_limited_and_deleted() {
    let server = TestServer::start().await;
    let client = server.client();
    let tenant = client.create(task("mail", 1)).await.unwrap().task.tenant_id;
    let paused = client.pause_queue("mail", "repairs", Some(PATIENCE)).await.unwrap();
    assert_eq!((paused.paused, &*paused.pause_reason, paused.paused_until.is_some()), (true, "repairs", true));
    assert!(!client.resume_queue("mail").await.unwrap().paused);
    assert_eq!(client.queue_stats("mail").await.unwrap().counts.ready, 1);

    let quota = TenantQuota { max_tasks: Some(100), max_bytes: None };
    assert_eq!(client.set_quota("*", &quota).await.unwrap(), quota);
    let usage = client.quota(&tenant).await.unwrap();
    assert_eq!((usage.tasks, usage.quota, usage.own), (1, quota, TenantQuota::default()));

    assert!(matches!(client.delete_queue("mail").await, Err(Error::Refused(_))));
    assert_eq!(changed(&client, client.purge_queue("mail", &Bulk::default()).await).await, 1);
    assert_eq!(client.queues("ma", &Paging::default()).await.unwrap().items[0].counts.command, "mail");
    client.delete_queue("mail").await.unwrap();
    assert!(client.queues("", &Paging::default()).await.unwrap().items.is_empty());
    server.stop().await;
}

#[tokio::test]
async fn artifacts_arrive_as_they_were_attached() {
    for has_streams in ["false", "true"] {
        let server = TestServer::with(&[("grpc.onHttpPort", has_streams)]).await;
        let client = patient_client(&server);
        let worker = client.worker().handle("render", |bytes: usize, job: Job| async move {
            job.attach(NewArtifact::new("out/page 1.bin", vec![0xff; bytes]).content_type("image/png"));
            job.attach(NewArtifact::at("video", "https://example.org/video"));
            Ok::<_, Failure>(())
        });
        let scenario = async {
            let end = async |bytes: usize| {
                client.ended(&create(&client, "render", bytes).await, PATIENCE).await.unwrap().unwrap()
            };
            let ended = end(3).await;
            let [page, video] = &*ended.result.artifacts else { panic!("{ended:?}") };
            assert_eq!(
                (&*page.content_type, page.size, &*video.url),
                ("image/png", Some(3), "https://example.org/video")
            );
            assert_eq!(client.artifact(&ended.task.id, &page.name).await.unwrap(), [0xff; 3][..]);
            // The server refuses the first, and the client the second.
            for bytes in [(1 << 20) + 1, 10 << 20] {
                let error = end(bytes).await.result.error;
                assert!(error.starts_with("artifact_too_large: "), "{error}");
            }
        };
        worker.run(scenario).await.expect("it runs");
        server.stop().await;
    }
}

/// Receives a call of a webhook and refuses it for good.
async fn receive(listener: &TcpListener) -> (HeaderMap, Vec<u8>) {
    let mut stream = BufReader::new(listener.accept().await.expect("the server calls").0);
    let (mut headers, mut line) = (HeaderMap::new(), String::new());
    while stream.read_line(&mut line).await.expect("a line") > "\r\n".len() {
        if let Some((name, value)) = std::mem::take(&mut line).trim().split_once(": ") {
            headers.insert(name.parse::<HeaderName>().expect("a name"), value.parse().expect("a value"));
        }
    }
    let mut body = vec![0; headers["content-length"].to_str().expect("text").parse().expect("a number")];
    stream.read_exact(&mut body).await.expect("a body");
    stream.write_all(b"HTTP/1.1 410 Gone\r\nContent-Length: 0\r\nConnection: close\r\n\r\n").await.expect("it listens");
    (headers, body)
}

#[tokio::test]
async fn webhooks_are_checked_and_repeated() {
    let secret = "a secret of at least thirty-two bytes";
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, secret).unwrap();
    let path = file.path().to_str().unwrap();
    let server = TestServer::with(&[("webhook.targets", "127.0.0.0/8"), ("webhook.hmacSecret", path)]).await;
    let client = server.client();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/done", listener.local_addr().unwrap());
    let id = client.create(task("mail", 1).webhook(&url)).await.unwrap().task.id;
    end(&client, "mail", Outcome::completed(&7).unwrap()).await;
    let (headers, body) = timeout(PATIENCE, receive(&listener)).await.unwrap();
    let call = WebhookCall::read(&headers, &body, secret).unwrap();
    assert_eq!((&call.task_id, &*call.command, call.state), (&id, "mail", State::Completed));
    assert!(WebhookCall::read(&headers, &body, "another").is_err());
    let pending = async || client.pending_webhooks(&Paging::default()).await.unwrap().items;
    until("the call has failed", pending, |all| all[0].state == "FAILED").await;
    let filter = codeq_client::WebhookFilter::default().command("mail").url_prefix(&url);
    assert_eq!(client.redeliver_many(&filter.clone().pending()).await.unwrap(), 0);
    assert_eq!(client.redeliver_many(&filter.clone().finished_before(std::time::UNIX_EPOCH)).await.unwrap(), 0);
    assert_eq!(client.redeliver_many(&filter.finished_after(std::time::UNIX_EPOCH)).await.unwrap(), 1);
    timeout(PATIENCE, receive(&listener)).await.unwrap();
    until("the call has failed", pending, |all| all[0].state == "FAILED").await;
    assert_eq!(client.redeliver(&id).await.unwrap().webhook, url);
    let (headers, body) = timeout(PATIENCE, receive(&listener)).await.unwrap();
    assert_eq!(WebhookCall::read(&headers, &body, secret).unwrap().result.unwrap().get(), r#"{"value":7}"#);
    server.stop().await;
}

#[tokio::test]
async fn events_continue_after_a_broken_connection() {
    let server = TestServer::start().await;
    let (client, between) = (server.client(), Between::start(&server.url()).await);
    let watcher = Client::builder([&between.url]).timeout(Duration::MAX).build().unwrap();
    let mut events = watcher.events(EventFilter::new().command("mail").kind("task.created")).await.unwrap();
    for cuts in [0, 1, 0] {
        between.cut(cuts);
        create(&client, "other", 1).await;
        let id = create(&client, "mail", 1).await;
        let event = timeout(PATIENCE, events.next()).await.unwrap().unwrap();
        assert_eq!((&*event.kind, &*event.command, event.task_id), ("task.created", "mail", id));
    }
    assert!(matches!(watcher.events(EventFilter::new().kind("?")).await, Err(Error::Refused(_))));
    drop(events);
    server.stop().await;
}
