//! The server of one seed, and the transcript of all that changes it.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use harness::{Answer, Client, PATIENCE, TestServer, eventually};
use serde_json::Value;

use crate::workflows::plan::TIMER_SECONDS;

/// The body of a success, or that of a refusal.
pub(super) type Response = Result<Value, Value>;

/// Whether a refusal is due to `maxPending` or a quota.
pub(super) fn is_for_limit(refusal: &Value) -> bool {
    refusal["status"] == 429
}

/// All paths are below `/v1/codeq`.
pub(super) struct Api {
    server: TestServer,
    client: Client,
    actions: Vec<String>,
}

impl Api {
    pub(super) fn start(codeq: &Path, shards: usize) -> Result<Api> {
        let options = format!(
            "--shards {shards} --queue-backoff-policy fixed --queue-backoff-base {TIMER_SECONDS}s \
             --queue-backoff-max {TIMER_SECONDS}s"
        );
        let server = TestServer::start(codeq, &options.split(' ').collect::<Vec<_>>())?;
        let client = Client::connect(server.server.addr())?;
        Ok(Api { server, client, actions: Vec::new() })
    }

    pub(super) fn advance(&mut self, seconds: u64) -> Result<()> {
        self.actions.push(format!("advance {seconds} s"));
        self.server.advance(Duration::from_secs(seconds))
    }

    /// Sends a change that may be refused.
    pub(super) fn offer(&mut self, method: &str, path: &str, body: &str) -> Result<Response> {
        let answer = self.ask(method, path, body)?;
        let json = if answer.status == 204 { Value::Null } else { answer.json()? };
        let named = ["code", "id", "batchId", "payload"].into_iter().filter_map(|name| json.get(name));
        let named: Vec<String> = named.map(Value::to_string).collect();
        self.actions.push(format!("{method} {path} {body} -> {} {}", answer.status, named.join(" ")));
        Ok(if answer.status < 300 { Ok(json) } else { Err(json) })
    }

    /// Sends a change that must succeed.
    pub(super) fn send(&mut self, method: &str, path: &str, body: &Value) -> Result<Value> {
        self.offer(method, path, &body.to_string())?.map_err(|refusal| anyhow!("{method} {path} returned {refusal}"))
    }

    /// Reads a resource with all acknowledged changes.
    pub(super) fn get(&mut self, path: &str) -> Result<Value> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let answer = self.ask("GET", &format!("{path}{separator}consistency=linearizable"), "")?;
        ensure!(answer.status == 200, "GET {path} returned {answer}");
        answer.json()
    }

    /// Reads all pages of the list that the last segment of `path` names. Each parameter in `query` begins with `&`.
    pub(super) fn list(&mut self, path: &str, query: &str) -> Result<Vec<Value>> {
        let name = path.rsplit('/').next().unwrap_or(path);
        let (mut items, mut cursor) = (Vec::new(), String::new());
        loop {
            let page = self.get(&format!("{path}?limit=100{query}{cursor}"))?;
            items.extend_from_slice(page[name].as_array().with_context(|| format!("{page} has no {name}"))?);
            let Some(next) = page["nextCursor"].as_str() else { return Ok(items) };
            cursor = format!("&cursor={next}");
        }
    }

    /// Repeats a request that a slow machine has refused without an effect.
    fn ask(&mut self, method: &str, path: &str, body: &str) -> Result<Answer> {
        eventually(PATIENCE, || match self.client.send(method, &format!("/v1/codeq{path}"), body) {
            Ok(answer) if answer.status == 503 => Err(anyhow!("{method} {path} returned {answer}")),
            answer => Ok(answer.with_context(|| format!("{method} {path} {body}"))),
        })?
    }

    /// Returns the actions, and the server's log.
    pub(super) fn transcript(&self) -> String {
        let mut lines = self.actions.clone();
        lines.extend(self.server.server.process.lines().into_iter().filter(|line| line != "ok"));
        format!("  {}", lines.join("\n  "))
    }
}
