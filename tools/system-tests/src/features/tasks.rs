//! Each feature of single tasks, used once and checked.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::cluster::ask_until_served;
use crate::features::client::path_of;
use crate::features::{Clients, expect};

/// Uses a feature in the queue with the given name.
type Feature = fn(&Clients, &str) -> Result<()>;

const FEATURES: [(&str, Feature); 8] = [
    ("annotations", annotations),
    ("operations", operations),
    ("options", options),
    ("policies", policies),
    ("schedules", schedules),
    ("webhooks", webhooks),
    ("artifacts", artifacts),
    ("attempts", attempts),
];

/// Uses each feature once.
///
/// # Errors
/// Fails if a feature is refused or has no effect.
pub(crate) fn check(clients: &Clients) -> Result<()> {
    FEATURES.iter().try_for_each(|(feature, check)| {
        let queue = format!("{feature}-{}", clients.name);
        check(clients, &queue).with_context(|| format!("{feature} do not work (queue {queue})"))
    })
}

/// An artifact as a result carries it.
pub(crate) fn artifact() -> Value {
    json!({ "name": "page.txt", "contentBase64": "aGVsbG8=", "contentType": "text/plain" })
}

/// Labels, progress and artifacts.
fn annotations(clients: &Clients, queue: &str) -> Result<()> {
    clients.producer.create(queue, json!({ "command": queue, "payload": 1, "labels": { "region": "eu" } }))?;
    let task = clients.worker.claim(queue)?;
    clients.worker.report(&task, "heartbeat", json!({ "progress": 50 }))?;
    let result = json!({ "status": "COMPLETED", "result": { "pages": 1 }, "artifacts": [artifact()] });
    clients.worker.report(&task, "result", result)?;
    expect(&clients.reader.get(&format!("{}/result", path_of(&task)?))?, "/result/result/pages", &json!(1))
}

/// What an operator does: cancel a task, list tasks, and ask all members for their status and events.
fn operations(clients: &Clients, queue: &str) -> Result<()> {
    let task = clients.producer.create(queue, json!({ "command": queue, "payload": 1, "delaySeconds": 600 }))?;
    let list = format!("/v1/codeq/tasks?command={queue}");
    eventually(PATIENCE, || expect(&clients.reader.get(&list)?, "/tasks/0/id", &task["id"]))?;
    clients.worker.post(&format!("{}/cancel", path_of(&task)?), &json!({}))?;
    expect(&clients.reader.get(&path_of(&task)?)?, "/state", &json!("CANCELLED"))?;
    // A busy member may miss the second that it has for its answer.
    eventually(PATIENCE, || {
        ["/cluster/status?all", "/cluster/timeline"].into_iter().try_for_each(|path| {
            let answer = harness::ask(clients.reader.0[0], "GET", path, None, "")?;
            let missing = answer.header("codeq-missing").unwrap_or_default();
            ensure!(answer.status == 200 && missing.is_empty(), "{path} lacks the members {missing:?}: {answer}");
            Ok(())
        })
    })
}

fn options(clients: &Clients, queue: &str) -> Result<()> {
    for number in [1, 2] {
        let task = json!({
            "command": queue, "payload": number, "orderingKey": "order-7", "fairnessKey": "customer-7",
            "labels": { "region": "eu" }, "expiresInSeconds": 600, "attemptTimeoutSeconds": 300,
        });
        clients.producer.create(&format!("{queue}-{number}"), task)?;
    }
    let first = clients.worker.claim(queue)?;
    expect(&first, "/payload", &json!(1))?;
    ensure!(clients.reader.try_claim(queue)?.is_null(), "two tasks with one ordering key are leased");
    clients.worker.report(&first, "heartbeat", json!({ "progress": 40, "progressText": "scene 2" }))?;
    let shown = clients.reader.get(&path_of(&first)?)?;
    expect(&shown, "/progress", &json!(40))?;
    expect(&shown, "/labels/region", &json!("eu"))?;
    clients.worker.complete(&first, &json!({}))?;
    clients.worker.complete(&clients.worker.claim(queue)?, &json!({}))
}

fn policies(clients: &Clients, queue: &str) -> Result<()> {
    let path = format!("/v1/codeq/admin/topics/{queue}");
    let policy = json!({
        "priorityTiers": [0], "maxAttempts": 7, "deadLetterTopicRef": "dead", "limits": { "maxInFlight": 1 },
    });
    clients.producer.send("PUT", &path, &policy)?;
    for number in [1, 2] {
        clients.producer.create(&format!("{queue}-{number}"), json!({ "command": queue, "payload": number }))?;
    }
    let first = clients.worker.claim(queue)?;
    expect(&first, "/maxAttempts", &json!(7))?;
    ensure!(clients.reader.try_claim(queue)?.is_null(), "the queue exceeds its limit of leased tasks");
    clients.worker.complete(&first, &json!({}))?;
    clients.worker.complete(&clients.worker.claim(queue)?, &json!({}))
}

fn schedules(clients: &Clients, queue: &str) -> Result<()> {
    let path = format!("/v1/codeq/schedules/{queue}/pull");
    clients.producer.send("PUT", &path, &json!({ "intervalSeconds": 1, "task": { "payload": 1 } }))?;
    let task = clients.worker.claim(queue)?;
    expect(&task, "/scheduleId", &json!("pull"))?;
    clients.worker.complete(&task, &json!({}))?;
    clients.reader.send("DELETE", &path, &Value::Null).map(drop)
}

fn webhooks(clients: &Clients, queue: &str) -> Result<()> {
    let (addr, calls) = receive_one()?;
    clients.producer.create(queue, json!({ "command": queue, "payload": 1, "webhook": format!("http://{addr}/") }))?;
    let task = clients.worker.claim(queue)?;
    clients.worker.complete(&task, &json!({ "sent": true }))?;
    let call = calls.recv_timeout(PATIENCE).context("the webhook was not called")??;
    expect(&call, "/taskId", &task["id"])?;
    expect(&call, "/result/sent", &json!(true))
}

/// Starts a receiver for one call of a webhook. Returns its address, and the channel for the body of the call.
fn receive_one() -> Result<(SocketAddr, Receiver<Result<Value>>)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let addr = listener.local_addr()?;
    let (sender, calls) = channel();
    std::thread::spawn(move || {
        sender.send(listener.accept().map_err(Into::into).and_then(|(stream, _)| answer_call(&stream, 204)))
    });
    Ok((addr, calls))
}

/// Answers the call of a webhook with `status`, and returns its body.
pub(crate) fn answer_call(mut stream: &TcpStream, status: u16) -> Result<Value> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.to_lowercase().strip_prefix("content-length:")?.trim().parse().ok());
    let mut body = vec![0; length.context("the call has no Content-Length")?];
    reader.read_exact(&mut body)?;
    stream.write_all(format!("HTTP/1.1 {status} \r\nContent-Length: 0\r\nConnection: close\r\n\r\n").as_bytes())?;
    Ok(serde_json::from_slice(&body)?)
}

fn artifacts(clients: &Clients, queue: &str) -> Result<()> {
    clients.producer.create(queue, json!({ "command": queue, "payload": 1 }))?;
    let task = clients.worker.claim(queue)?;
    clients.worker.report(
        &task,
        "result",
        json!({ "status": "COMPLETED", "result": {}, "artifacts": [artifact()] }),
    )?;
    let file =
        ask_until_served(clients.reader.0[0], "GET", &format!("{}/artifacts/page.txt", path_of(&task)?), &Value::Null)?;
    ensure!(file.status == 200 && file.text() == "hello", "the download returned {file}");
    Ok(())
}

/// What a failed attempt leaves for the next one: its saved state, its log and the type of its error.
fn attempts(clients: &Clients, queue: &str) -> Result<()> {
    clients.producer.create(queue, json!({ "command": queue, "payload": 1 }))?;
    let first = clients.worker.claim(queue)?;
    clients.worker.report(&first, "save", json!({ "state": { "line": 5_000 } }))?;
    clients.worker.report(&first, "logs", json!({ "text": "read 5000 lines\n", "offset": 0 }))?;
    clients.worker.report(
        &first,
        "nack",
        json!({ "delaySeconds": 0, "reason": "no card", "errorType": "KeyError" }),
    )?;
    expect(&clients.reader.get(&path_of(&first)?)?, "/errorType", &json!("KeyError"))?;
    let logs = clients.reader.get(&format!("{}/logs", path_of(&first)?))?;
    ensure!(logs.to_string().contains("read 5000 lines"), "the logs lack the line of the first attempt: {logs}");
    let second = clients.worker.claim(queue)?;
    expect(&second, "/savedState/line", &json!(5_000))?;
    clients.worker.complete(&second, &json!({}))
}
