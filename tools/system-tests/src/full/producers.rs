//! Creates tasks until the servers refuse them, and records the acknowledged ones.

use std::ops::ControlFlow;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::Answer;

use crate::cluster::NODES;
use crate::connections::{Connection, PAUSE, Servers, is_item_unavailable, lock, strings, while_progressing};
use crate::full::mix::Mix;
use crate::ledger::id;

/// A server counts as full when it has refused all tasks for this long.
pub(super) const REFUSED_FOR: Duration = Duration::from_secs(3);

/// The producers of a case.
pub(super) struct Producers {
    pub(super) mix: Mix,
    /// The number of the next task, from which its keys and labels are derived.
    next: AtomicU64,
    /// Their ledger has the tasks outside batches.
    pub(super) servers: Servers,
    /// The ids of the acknowledged batches.
    pub(super) batches: Mutex<Vec<String>>,
    /// The first refusal since the last acknowledgement.
    refused_since: Mutex<Option<Instant>>,
}

impl Producers {
    pub(super) fn new(servers: Servers, mix: Mix) -> Producers {
        let (next, batches, refused_since) = Default::default();
        Producers { mix, next, servers, batches, refused_since }
    }

    /// The number of acknowledged tasks, including those in batches.
    pub(super) fn task_count(&self) -> usize {
        self.servers.ledger().expected.count() as usize + lock(&self.batches).len() * self.mix.create_count()
    }

    /// Sends a task that always has the same idempotency key, and returns its id.
    pub(super) fn create_keyed(&self, connection: &mut Connection<'_>) -> Result<String> {
        let body = format!(r#"{{{},"idempotencyKey":"first"}}"#, self.mix.common_members());
        let answer = connection.send("POST", "/v1/codeq/tasks", &body)?;
        ensure!(answer.status == 202, "the task with the first key returned {answer}");
        Ok(strings(&answer, "id")?.pop().context("the task has no id")?.to_owned())
    }

    /// Creates tasks at all nodes until they are full. Returns the detail of the last refusal.
    pub(super) fn fill(&self) -> Result<String> {
        *lock(&self.refused_since) = None;
        let (servers, last) = (&self.servers, &Mutex::new(String::new()));
        std::thread::scope(|scope| {
            for number in 0..NODES {
                scope.spawn(move || {
                    let refusal = self.fill_at(&mut servers.connection(number));
                    servers.abort_on(refusal.map(|detail| *lock(last) = detail));
                });
            }
        });
        servers.check()?;
        Ok(lock(last).clone())
    }

    fn fill_at(&self, connection: &mut Connection<'_>) -> Result<String> {
        loop {
            let Some(refusal) = self.offer_many(connection)? else { continue };
            if lock(&self.refused_since).get_or_insert_with(Instant::now).elapsed() >= REFUSED_FOR {
                return Ok(refusal);
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Sends one task, or one batch. Returns the detail of its refusal.
    pub(super) fn offer_one(&self, connection: &mut Connection<'_>) -> Result<Option<String>> {
        if self.mix.in_batches {
            return self.offer_many(connection);
        }
        self.offer(connection, "/v1/codeq/tasks", &self.tasks(1)?)
    }

    /// Sends as many tasks as a request takes. Returns the detail of a refusal, if any task was refused.
    pub(super) fn offer_many(&self, connection: &mut Connection<'_>) -> Result<Option<String>> {
        let path = if self.mix.in_batches { "/v1/codeq/batches" } else { "/v1/codeq/tasks/batch" };
        self.offer(connection, path, &format!(r#"{{"tasks":[{}]}}"#, self.tasks(self.mix.create_count())?))
    }

    fn offer(&self, connection: &mut Connection<'_>, path: &str, body: &str) -> Result<Option<String>> {
        while_progressing(|| {
            let answer = connection.send("POST", path, body)?;
            let accepted = self.record(&answer)?;
            // Only a response with status 200 has items.
            let expected = if answer.status == 200 { self.mix.create_count() } else { 1 };
            let refusal = if accepted == expected { None } else { refusal_in(&answer)? };
            if accepted == 0 && refusal.is_none() {
                return Ok(ControlFlow::Continue("all new tasks return 503 or 504".to_owned()));
            }
            self.servers.ledger().refused += u64::from(refusal.is_some());
            Ok(ControlFlow::Break(refusal))
        })
    }

    /// Adds the tasks or the batch of a response to the ledger, and returns their number.
    fn record(&self, answer: &Answer) -> Result<usize> {
        let ids = strings(answer, if self.mix.in_batches { "batchId" } else { "id" })?;
        if !ids.is_empty() {
            *lock(&self.refused_since) = None;
        }
        for text in &ids {
            match self.mix.in_batches {
                true => lock(&self.batches).push((*text).to_owned()),
                false => self.servers.ledger().expected.push(id(text)?),
            }
        }
        Ok(ids.len())
    }

    /// Returns `count` new tasks as JSON objects, separated by commas.
    fn tasks(&self, count: usize) -> Result<String> {
        self.mix.tasks(self.next.fetch_add(count as u64, Ordering::Relaxed), count)
    }
}

/// Returns the detail of a 507 for the request or for one of its items. Fails on other errors than 503 and 504.
fn refusal_in(answer: &Answer) -> Result<Option<String>> {
    let whole = answer.json()?;
    let items = whole["results"].as_array().map_or(std::slice::from_ref(&whole), Vec::as_slice);
    let mut detail = None;
    for item in items.iter().filter(|item| item["task"].is_null() && !is_item_unavailable(item)) {
        ensure!(item["status"] == 507 && item["definite"] == true, "a creation returned {item}");
        detail = Some(item["detail"].as_str().with_context(|| format!("a refusal has no detail: {item}"))?);
    }
    Ok(detail.map(String::from))
}
