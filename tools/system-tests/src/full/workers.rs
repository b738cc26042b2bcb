//! The workers of a mix: those beside the producers, the silent ones, and those that drain the queue.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::connections::{Connection, PAUSE, Servers, is_item_unavailable, strings};
use crate::full::mix::{QUEUE, Workers};
use crate::full::producers::{Producers, REFUSED_FOR};
use crate::ledger::{Ids, id};

const FILLING_WORKERS: usize = 8;
const DRAINING_WORKERS: usize = 100;

/// The tasks of a claim whose response was lost return after this time, which must be below [`harness::PATIENCE`].
const LEASE_SECONDS: u64 = 60;

/// How long a slow worker holds its tasks.
const SLOW: Duration = Duration::from_secs(2);

/// Runs `fill`. Prompt and slow workers run beside it until the first refusal.
pub(super) fn while_filling<T>(producers: &Producers, fill: impl FnOnce() -> Result<T>) -> Result<T> {
    let (hold, part) = match producers.mix.workers {
        Workers::Prompt => (Duration::ZERO, 1),
        // They take at most a quarter, so that the servers also fill with a short retention.
        Workers::Slow => (SLOW, 4),
        Workers::Silent { .. } | Workers::Absent => return fill(),
    };
    let step = |worker: &mut Worker<'_>| {
        let is_wanted = {
            let ledger = producers.servers.ledger();
            (ledger.refused == 0).then(|| ledger.delivered.count() * part)
        };
        if is_wanted.is_some_and(|taken| taken < producers.task_count() as u64) {
            return worker.work(hold);
        }
        std::thread::sleep(PAUSE);
        Ok(Ids::default())
    };
    beside(producers, FILLING_WORKERS, step, fill)
}

/// Runs prompt workers during `wait`.
pub(super) fn while_draining<T>(producers: &Producers, wait: impl FnOnce() -> Result<T>) -> Result<T> {
    beside(producers, DRAINING_WORKERS, |worker| worker.work(Duration::ZERO), wait)
}

/// Lets `count` workers repeat `step` during `work`, and records the tasks that it returns.
fn beside<T>(
    producers: &Producers,
    count: usize,
    step: impl Fn(&mut Worker<'_>) -> Result<Ids> + Sync,
    work: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let (servers, step, is_over) = (&producers.servers, &step, &AtomicBool::new(false));
    let members = &producers.mix.result_members();
    let outcome = std::thread::scope(|scope| {
        for number in 0..count {
            scope.spawn(move || {
                let mut worker = Worker::new(servers.connection(number), members);
                while !is_over.load(Ordering::Relaxed) && servers.check().is_ok() {
                    servers.abort_on(step(&mut worker).map(|ids| servers.ledger().delivered.append(&ids)));
                }
            });
        }
        let outcome = work();
        is_over.store(true, Ordering::Relaxed);
        outcome
    });
    servers.check().and(outcome)
}

/// Claims up to `most` tasks and reports none. Returns their number when the claims have got nothing for a while.
pub(super) fn claim_silently(servers: &Servers, lease_seconds: u64, most: usize) -> Result<usize> {
    let mut worker = Worker::new(servers.connection(0), "");
    let (mut count, mut granted) = (0, Instant::now());
    while count < most && granted.elapsed() < REFUSED_FOR {
        if let tasks @ 1.. = worker.claim(lease_seconds)?.len() {
            (count, granted) = (count + tasks, Instant::now());
        }
    }
    Ok(count)
}

/// A worker that fails on any 507, except for a claim while memory is short.
pub(super) struct Worker<'a> {
    connection: Connection<'a>,
    /// The JSON members that all results have.
    members: &'a str,
}

impl<'a> Worker<'a> {
    pub(super) fn new(connection: Connection<'a>, members: &'a str) -> Worker<'a> {
        Worker { connection, members }
    }

    /// Sends one claim, and reports its tasks after the time `hold`. Returns their ids.
    pub(super) fn work(&mut self, hold: Duration) -> Result<Ids> {
        let (leases, members) = (self.claim(LEASE_SECONDS)?, self.members);
        std::thread::sleep(hold);
        let result =
            |(id, token): &(String, String)| format!(r#"{{"taskId":"{id}","leaseToken":"{token}",{members}}}"#);
        let mut results = Vec::from_iter(leases.iter().map(result));
        while !results.is_empty() {
            results = self.report(results)?;
        }
        let mut delivered = Ids::default();
        leases.iter().try_for_each(|(text, _)| id(text).map(|id| delivered.push(id)))?;
        Ok(delivered)
    }

    /// Returns the ids and the lease tokens of up to 100 tasks.
    fn claim(&mut self, lease_seconds: u64) -> Result<Vec<(String, String)>> {
        let claim = format!(r#"{{"command":"{QUEUE}","count":100,"leaseSeconds":{lease_seconds},"waitSeconds":1}}"#);
        let answer = self.connection.send("POST", "/v1/codeq/tasks/claim/batch", &claim)?;
        if answer.status == 507 && strings(&answer, "detail")?.iter().any(|detail| detail.contains("memory")) {
            std::thread::sleep(Duration::from_secs(1));
            return Ok(Vec::new());
        }
        ensure!([200, 204].contains(&answer.status), "a claim returned {answer}");
        let (ids, tokens) = (strings(&answer, "id")?, strings(&answer, "leaseToken")?);
        ensure!(ids.len() == tokens.len(), "a claim has {} ids and {} tokens: {answer}", ids.len(), tokens.len());
        Ok(ids.into_iter().zip(tokens).map(|(id, token)| (id.to_owned(), token.to_owned())).collect())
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
