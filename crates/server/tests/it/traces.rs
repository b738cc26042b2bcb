//! Traces of tasks, as an OpenTelemetry collector on loopback receives them.

use config::settings::Protocol;
use proto::producer::{self, CreateTask, ProducerEvent};
use serde_json::json;

use crate::call::Call;
use crate::client::text;
use crate::collector::{Answer, Collector};
use crate::server::Running;

/// Goal: the trace of a producer continues through the creation of a task to each attempt, and reaches the worker.
#[tokio::test]
async fn a_task_continues_the_trace_of_its_producer() {
    let mut collector = Collector::start(Protocol::Grpc, &[]).await;
    let server = Running::start(collector.settings()).await;
    let client = server.client();
    let (trace, caller) = ("0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331");
    let maker = client.header("traceparent", &format!("00-{trace}-{caller}-01")).header("tracestate", "a=1,b=2");
    let id = maker.create(json!({"command": "mail", "payload": 1})).await;
    let claim = async || client.post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
    let task = claim().await;
    let nack = json!({"delaySeconds": 0, "reason": "busy", "errorType": "SmtpBusy"});
    client.post(&format!("/tasks/{id}/nack"), nack).await.expect(200);
    claim().await;
    let result = json!({"status": "COMPLETED", "result": {}});
    client.post(&format!("/tasks/{id}/result"), result).await.expect(200);
    let spans = collector.spans(3).await;
    let names: Vec<&str> = spans.iter().map(|span| &*span.name).collect();
    assert_eq!(names, ["POST /v1/codeq/tasks", "process mail", "process mail"]);
    assert!(spans.iter().all(|span| span.trace == trace && span.state == "a=1,b=2"), "{spans:?}");
    let [creation, attempts @ ..] = &spans[..] else { panic!("{spans:?}") };
    assert_eq!((&*creation.parent, creation.attribute("http.response.status_code")), (caller, "202"));
    assert_eq!((creation.attribute("url.scheme"), creation.attribute("url.path")), ("http", "/v1/codeq/tasks"));
    assert!(attempts.iter().any(|span| span.has_failed && span.attribute("error.type") == "SmtpBusy"), "{spans:?}");
    assert_eq!(text(&task, "traceParent"), format!("00-{trace}-{}-01", creation.id), "the worker gets the context");
    assert!(attempts.iter().all(|span| span.parent == creation.id && span.attribute("messaging.message.id") == id));
    assert_eq!(creation.attribute("service.name"), "queue");
    assert_eq!(creation.attribute("service.instance.id"), collector.settings().node.name);
    assert!(attempts.iter().all(|span| span.attribute("messaging.operation.name") == "process"));
    let mut outcomes: Vec<_> = attempts
        .iter()
        .map(|span| (span.attribute("codeq.attempt"), span.attribute("codeq.outcome"), span.has_failed))
        .collect();
    outcomes.sort_unstable();
    assert_eq!(outcomes, [("1", "retry", true), ("2", "completed", false)]);
    assert_eq!(client.metric("codeq_trace_spans_total{outcome=\"dropped\"}").await, 0.0);
    server.stop().await;
}

/// Goal: a task from a stream begins a trace if its producer names none. A trace that its producer does not record is
/// left alone.
#[tokio::test]
async fn tasks_from_streams_are_traced() {
    let mut collector = Collector::start(Protocol::Grpc, &[]).await;
    let server = Running::start(collector.settings()).await;
    let mut maker = Call::producer(server.addr(), producer::Hello::default()).await;
    let unrecorded = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00";
    for trace_parent in [unrecorded, ""] {
        let task = CreateTask { command: "mail", trace_parent, ..Default::default() };
        maker.produce(&ProducerEvent::CreateTask(task));
        maker.next().await;
    }
    let spans = collector.spans(1).await;
    assert_eq!((&*spans[0].name, &*spans[0].parent), ("create mail", ""));
    let conventions = ["system", "operation.name", "operation.type", "destination.name"];
    let values = conventions.map(|name| spans[0].attribute(&format!("messaging.{name}")));
    assert_eq!(values, ["codeq", "create", "create", "mail"]);
    let first = server.client().post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
    assert_eq!(text(&first, "traceParent"), unrecorded);
    let second = server.client().post("/tasks/claim", json!({"commands": ["mail"]})).await.expect(200);
    assert_eq!(text(&second, "traceParent"), format!("00-{}-{}-01", spans[0].trace, spans[0].id));
    assert_eq!(text(&second, "id"), spans[0].attribute("messaging.message.id"));
    server.stop().await;
}

/// Goal: a task that a schedule creates has a trace, which begins with its creation.
#[tokio::test]
async fn tasks_of_schedules_are_traced() {
    let mut collector = Collector::start(Protocol::Http, &[]).await;
    let server = Running::start(collector.settings()).await;
    let client = server.client();
    // The request itself is not recorded.
    let unrecorded = client.header("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00");
    let schedule = json!({"intervalSeconds": 1, "task": {"payload": 1}}).to_string();
    unrecorded.send("PUT", "/v1/codeq/schedules/mail/often", Some(schedule.as_bytes())).await.expect(201);
    let task = client.post("/tasks/claim", json!({"commands": ["mail"], "waitSeconds": 30})).await.expect(200);
    let id = text(&task, "id");
    client.post(&format!("/tasks/{id}/result"), json!({"status": "COMPLETED", "result": {}})).await.expect(200);
    let spans = collector.spans(2).await;
    let [creation, attempt] = &spans[..] else { panic!("{spans:?}") };
    assert_eq!([&creation.name, &creation.parent, creation.attribute("codeq.schedule")], ["create mail", "", "often"]);
    assert_eq!([&attempt.name, &attempt.trace, &attempt.parent], ["process mail", &creation.trace, &creation.id]);
    assert_eq!(attempt.attribute("messaging.message.id"), id);
    server.stop().await;
}

/// Goal: spans wait for a collector that is away for longer than the exporter tries. Those that it refuses or rejects
/// count as dropped, and are not sent again.
#[tokio::test]
async fn spans_wait_for_the_collector_and_rejected_ones_are_counted() {
    let check = async |protocol| {
        let answers = [&[Answer::Refuse, Answer::RejectOne][..], &[Answer::Unavailable; 5]].concat();
        let mut collector = Collector::start(protocol, &answers).await;
        let server = Running::start(collector.settings()).await;
        let client = server.client();
        for _ in 0..3 {
            let task = client.post("/tasks", json!({"command": "mail", "payload": 1})).await.expect(202);
            assert!(text(&task, "traceParent").contains(&collector.spans(1).await[0].id), "{protocol:?}");
        }
        // The third call has its answer by now, so the two before it are counted.
        assert_eq!(client.metric("codeq_trace_spans_total{outcome=\"dropped\"}").await, 2.0, "{protocol:?}");
        server.stop().await;
    };
    tokio::join!(check(Protocol::Grpc), check(Protocol::Http));
}
