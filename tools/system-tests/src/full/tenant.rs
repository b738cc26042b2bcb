//! The requests of one tenant, which tell a refusal for lack of room from any other error.

use std::io::ErrorKind;
use std::net::SocketAddr;

use anyhow::{Context, Result, anyhow, ensure};
use harness::{Client, PATIENCE, eventually};
use serde_json::{Value, json};

use crate::connections::is_item_unavailable;

/// The answer to a request, or the detail of its 507.
pub(super) type Offered = std::result::Result<Value, String>;

pub(super) struct Tenant {
    name: &'static str,
    addr: SocketAddr,
    client: Option<Client>,
}

impl Tenant {
    pub(super) fn new(name: &'static str, addr: SocketAddr) -> Tenant {
        Tenant { name, addr, client: None }
    }

    /// Sends a request that may be refused, in whole or for one of its items.
    pub(super) fn offer(&mut self, method: &str, path: &str, body: &Value) -> Result<Offered> {
        self.offer_with(method, path, &[], body)
    }

    pub(super) fn offer_with(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &Value,
    ) -> Result<Offered> {
        let (path, headers) = (format!("/v1/codeq/{path}"), [&[("Codeq-Tenant", self.name)], headers].concat());
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (status, whole) = eventually(PATIENCE, || {
            let mut client = match self.client.take().map_or_else(|| Client::connect(self.addr), Ok) {
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => return Ok(Err(error)),
                client => client?,
            };
            let answer = client.send_with(method, &path, &headers, &body)?;
            self.client = Some(client);
            ensure!(![503, 504].contains(&answer.status), "{answer}");
            Ok(Ok((answer.status, answer.json().unwrap_or_default())))
        })?
        .context("the node has exited")?;
        let items = whole["results"].as_array().map_or(std::slice::from_ref(&whole), Vec::as_slice);
        if let Some(refused) = items.iter().find(|item| item["code"] == "no_space") {
            return Ok(Err(refused["detail"].as_str().context("a refusal has no detail")?.to_owned()));
        }
        let is_valid = |item: &Value| item["code"].is_null() || is_item_unavailable(item);
        ensure!(status < 300 && items.iter().all(is_valid), "{method} {path} returned {status}: {whole}");
        Ok(Ok(whole))
    }

    /// Sends a request that must succeed.
    pub(super) fn post(&mut self, path: &str, body: &Value) -> Result<Value> {
        self.offer("POST", path, body)?.map_err(|detail| anyhow!("{path} of {} was refused: {detail}", self.name))
    }

    pub(super) fn get(&mut self, path: &str) -> Result<Value> {
        self.offer("GET", path, &Value::Null)?.map_err(|detail| anyhow!("{path} was refused: {detail}"))
    }

    /// Claims up to `count` tasks, and waits a second for the first.
    pub(super) fn claim(&mut self, queue: &str, count: usize) -> Result<Vec<Value>> {
        let claim = json!({ "command": queue, "count": count, "leaseSeconds": 600, "waitSeconds": 1 });
        Ok(self.post("tasks/claim/batch", &claim)?["tasks"].as_array().cloned().unwrap_or_default())
    }

    /// Ends the attempts of claimed tasks with the fields of `end`.
    pub(super) fn report(&mut self, tasks: &[Value], end: &Value) -> Result<Offered> {
        let result = |task: &Value| {
            let mut result = end.clone();
            (result["taskId"], result["leaseToken"]) = (task["id"].clone(), task["leaseToken"].clone());
            result
        };
        self.offer("POST", "tasks/batch/results", &json!({ "results": Vec::from_iter(tasks.iter().map(result)) }))
    }

    /// Adds children to the batch of a claimed task.
    pub(super) fn add_children(&mut self, parent: &Value, tasks: &Value) -> Result<Offered> {
        let path = format!("tasks/{}/children", text(&parent["id"]));
        self.offer("POST", &path, &json!({ "leaseToken": parent["leaseToken"], "tasks": tasks }))
    }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns a JSON text of about this size.
pub(super) fn filler(bytes: usize) -> Value {
    json!("x".repeat(bytes))
}

/// Returns the fields of a completion whose result has about this size.
pub(super) fn completion(bytes: usize) -> Value {
    json!({ "status": "COMPLETED", "result": { "text": filler(bytes) } })
}
