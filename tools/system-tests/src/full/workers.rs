//! Drains the queue, and checks that every acknowledged task has ended.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};

use crate::connections::{Connection, PAUSE, is_item_unavailable, lock, strings, while_progressing};
use crate::full::kinds::{Kind, QUEUE};
use crate::full::producers::Producers;
use crate::ledger::{Ids, id, text};

const WORKERS: usize = 100;

/// The tasks of a claim whose response was lost return after this time, which must be below [`harness::PATIENCE`].
const LEASE_SECONDS: u64 = 60;

/// Runs workers until no task is left, and compares the ended tasks with the acknowledged ones.
pub(super) fn drain(kind: Kind, producers: &Producers) -> Result<()> {
    let servers = &producers.servers;
    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        for number in 0..WORKERS {
            scope.spawn(move || {
                let mut worker = Worker::new(servers.connection(number), kind);
                while !is_over.load(Ordering::Relaxed) && servers.check().is_ok() {
                    servers.abort_on(worker.work().map(|ids| servers.ledger().delivered.append(&ids)));
                }
            });
        }
        servers.abort_on(wait_until_ended(&mut servers.connection(0), kind, producers));
        is_over.store(true, Ordering::Relaxed);
    });
    servers.check()?;
    let ledger = servers.ledger().clone();
    let mut connection = servers.connection(0);
    for id in ledger.expected.without(&ledger.delivered).map(text) {
        // A failing task also ends if the responses to both of its claims are lost.
        let task = connection.send("GET", &format!("/v1/codeq/tasks/{id}"), "")?;
        ensure!(task.json()?["state"] == "DEAD", "no worker received the acknowledged task {id}: {task}");
    }
    Ok(())
}

/// Waits until all batches have succeeded and the queue is empty. Checks that all its tasks have ended as reported.
fn wait_until_ended(connection: &mut Connection<'_>, kind: Kind, producers: &Producers) -> Result<()> {
    let total = if kind == Kind::Failing { "deadTotal" } else { "completedTotal" };
    let batches = lock(&producers.batches).clone();
    let mut batches = batches.as_slice();
    while_progressing(|| {
        while let [id, later @ ..] = batches {
            let batch = connection.get(&format!("/v1/codeq/batches/{id}"))?.json()?;
            if batch["state"] == "RUNNING" {
                break;
            }
            let is_complete = batch["state"] == "SUCCEEDED" && batch["counts"]["completed"] == kind.create_count();
            ensure!(is_complete, "a batch has ended as {batch}");
            batches = later;
        }
        let [ready, delayed, leased, claims, created, ended] =
            connection.counts(["ready", "delayed", "inProgress", "claimedTotal", "enqueuedTotal", total])?;
        if ready + delayed + leased > 0 || !batches.is_empty() {
            let tasks = format!("{ready} ready, {delayed} delayed and {leased} leased tasks");
            return Ok(ControlFlow::Continue(format!("{tasks} and {} batches after {claims} grants", batches.len())));
        }
        let acknowledged = producers.task_count() as u64;
        ensure!(
            ended == created && ended >= acknowledged,
            "{acknowledged} tasks were acknowledged; the empty queue has enqueuedTotal {created} and {total} {ended}"
        );
        Ok(ControlFlow::Break(()))
    })
}

/// A worker that ends each attempt at once. It fails on any 507.
pub(super) struct Worker<'a> {
    connection: Connection<'a>,
    claim: String,
    /// The JSON members that all results have.
    members: String,
}

impl<'a> Worker<'a> {
    pub(super) fn new(connection: Connection<'a>, kind: Kind) -> Worker<'a> {
        let count = kind.claim_count();
        let claim =
            format!(r#"{{"command":"{QUEUE}","count":{count},"leaseSeconds":{LEASE_SECONDS},"waitSeconds":1}}"#);
        Worker { connection, claim, members: kind.result_members() }
    }

    /// Sends one claim and reports its tasks. Returns their ids.
    pub(super) fn work(&mut self) -> Result<Ids> {
        let answer = self.connection.send("POST", "/v1/codeq/tasks/claim/batch", &self.claim)?;
        ensure!([200, 204].contains(&answer.status), "a claim returned {answer}");
        let (ids, tokens) = (strings(&answer, "id")?, strings(&answer, "leaseToken")?);
        ensure!(ids.len() == tokens.len(), "a claim has {} ids and {} tokens: {answer}", ids.len(), tokens.len());
        let members = &self.members;
        let leases = ids.iter().zip(tokens);
        let mut results: Vec<String> =
            leases.map(|(id, token)| format!(r#"{{"taskId":"{id}","leaseToken":"{token}",{members}}}"#)).collect();
        while !results.is_empty() {
            results = self.report(results)?;
        }
        let mut delivered = Ids::default();
        ids.into_iter().try_for_each(|text| id(text).map(|id| delivered.push(id)))?;
        Ok(delivered)
    }

    /// Sends results, and returns those that must be sent again.
    fn report(&mut self, results: Vec<String>) -> Result<Vec<String>> {
        let body = format!(r#"{{"results":[{}]}}"#, results.join(","));
        let answer = self.connection.send("POST", "/v1/codeq/tasks/batch/results", &body)?;
        ensure!(answer.status == 200, "the results returned {answer}");
        let mut again = Vec::new();
        if strings(&answer, "code")?.is_empty() {
            return Ok(again);
        }
        let whole = answer.json()?;
        let items = whole["results"].as_array().context("the response has no results")?;
        for (result, item) in results.into_iter().zip(items) {
            if is_item_unavailable(item) {
                again.push(result);
            } else {
                // The lease has expired, or an earlier try has ended the task, whose retention may be over too.
                let is_late = item["status"] == 409 || item["status"] == 404;
                ensure!(item["code"].is_null() || is_late, "a result returned {item}");
            }
        }
        std::thread::sleep(PAUSE);
        Ok(again)
    }
}
