//! The requests of producers and workers.
//!
//! This code is not optimised, but the standard library's search for one character is. So it splits the frequent
//! responses at their braces, and parses only those with a problem.

use std::fmt;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Answer, PATIENCE, eventually};
use serde_json::Value;

use crate::connections::{Connection, is_item_unavailable, strings, while_progressing};
use crate::ledger::Ids;
use crate::ledger::order::{ID_BYTES, ID_PREFIX_BYTES, Place};

/// The highest value of `limits.batchClaim`.
pub(super) const CLAIM_COUNT: u64 = 100;

/// The length of the number of an ordering key, which follows the rank in a payload.
pub(super) const KEY_DIGITS: usize = 4;

/// The length of delays and leases. No run lasts this long, so only the test ends them.
pub(super) const DELAY: Duration = Duration::from_secs(12 * 3_600);

/// The servers refuse tasks for lack of disk space, with this detail.
#[derive(Debug)]
pub(super) struct DiskFull(pub(super) String);

impl fmt::Display for DiskFull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for DiskFull {}

/// The outcome of a creation.
#[derive(Default)]
pub(super) struct Created {
    pub(super) places: Ids,
    pub(super) id_prefix: Option<String>,
    /// The most tasks that it can have created without an acknowledgement.
    pub(super) doubtful: u64,
    /// Why some tasks are not acknowledged.
    pub(super) refusal: Option<String>,
}

/// The tasks of a claim.
pub(super) struct Claimed {
    /// The index of its entry.
    pub(super) index: u64,
    pub(super) places: Ids,
    /// A JSON object for each task, which completes it.
    pub(super) results: Vec<String>,
    /// The tasks whose payloads name an ordering key, each with the number of that key.
    pub(super) ordered: Vec<(usize, Place)>,
}

/// Sends `count` tasks, which are JSON objects with commas between them.
pub(super) fn create(connection: &mut Connection<'_>, tasks: &str, rank: u64, count: u64) -> Result<Created> {
    let body = format!(r#"{{"tasks":[{tasks}]}}"#);
    let repeats = connection.repeats;
    let answer = send(connection, "/v1/codeq/tasks/batch", &body)?;
    let mut created = Created { doubtful: (connection.repeats - repeats) * count, ..Created::default() };
    for task in objects(&answer, r#""id":""#)? {
        created.places.push(Place::new(rank, task)?.0);
        created.id_prefix.get_or_insert_with(|| task[..ID_PREFIX_BYTES].to_owned());
    }
    if created.places.count() < count {
        let whole = answer.json()?;
        for item in items(&whole).iter().filter(|item| item["task"].is_null()) {
            ensure!(is_temporary(item) || item["status"] == 507, "a creation returned {item}");
            created.doubtful += u64::from(item["definite"] != true);
            created.refusal = Some(format!("{} {}", item["status"], item["detail"]));
        }
        ensure!(created.refusal.is_some(), "the creation of {count} tasks returned {answer}");
    }
    Ok(created)
}

/// Claims up to `count` tasks. Returns `None` if none is ready.
pub(super) fn claim(connection: &mut Connection<'_>, queue: &str, count: u64) -> Result<Option<Claimed>> {
    let body = format!(r#"{{"commands":["{queue}"],"count":{count},"leaseSeconds":{}}}"#, DELAY.as_secs());
    let answer = send(connection, "/v1/codeq/tasks/claim/batch", &body)?;
    if answer.status == 204 {
        return Ok(None);
    }
    let before_payload = format!(r#"","command":"{queue}","payload":""#);
    let (mut places, mut results, mut ordered) = (Ids::default(), Vec::new(), Vec::new());
    for task in objects(&answer, r#""id":""#)? {
        let read = || {
            let (id, rest) = task.split_at_checked(ID_BYTES)?;
            let payload = rest.strip_prefix(before_payload.as_str())?;
            let rank = payload.chars().next()?.to_digit(10)?;
            let key = payload.get(1..=KEY_DIGITS).and_then(|digits| digits.parse::<usize>().ok());
            // The name of the token has the last capital T before the labels.
            let token = rest.rsplit('T').find_map(|part| part.strip_prefix(r#"oken":""#))?.split_once('"')?.0;
            Some((id, rank, key, token))
        };
        let (id, rank, key, token) = read().with_context(|| format!("cannot read the claimed task {task}"))?;
        let place = Place::new(rank.into(), id)?;
        places.push(place.0);
        ordered.extend(key.map(|key| (key, place)));
        results.push(format!(r#"{{"taskId":"{id}","leaseToken":"{token}","status":"COMPLETED","result":{{}}}}"#));
    }
    ensure!(!results.is_empty(), "a claim returned {answer}");
    Ok(Some(Claimed { index: index_in(answer.header("codeq-position"))?, places, results, ordered }))
}

/// Sends results until all their tasks have ended.
pub(super) fn complete(connection: &mut Connection<'_>, results: &[String]) -> Result<()> {
    let body = format!(r#"{{"results":[{}]}}"#, results.join(","));
    while_progressing(|| {
        let answer = send(connection, "/v1/codeq/tasks/batch/results", &body)?;
        // Each item names its task, and so does the record of an accepted result.
        if objects(&answer, r#""taskId""#)?.count() == 2 * results.len() {
            return Ok(ControlFlow::Break(()));
        }
        let whole = answer.json()?;
        // After 409, an earlier try has ended the task. Otherwise it is delivered again, which the ledger finds.
        let Some(item) = items(&whole).iter().find(|item| !item["code"].is_null() && item["status"] != 409) else {
            return Ok(ControlFlow::Break(()));
        };
        ensure!(is_temporary(item), "a result returned {item}");
        Ok(ControlFlow::Continue(format!("a result returns {}", item["code"])))
    })
}

/// Returns up to a page of leased tasks to their queue. While no worker runs, these belong to claims without a
/// response.
pub(super) fn release_leases(connection: &mut Connection<'_>, queue: &str) -> Result<()> {
    let list = format!("/v1/codeq/tasks?command={queue}&state=LEASED&limit=500&consistency=linearizable");
    let page = connection.get(&list)?;
    for id in strings(&page, "id")? {
        let answer = send(connection, &format!("/v1/codeq/tasks/{id}/abandon"), "{}")?;
        ensure!([200, 409].contains(&answer.status), "the release of task {id} returned {answer}");
    }
    Ok(())
}

/// Returns the index of the first claim of the task at `path`. `None`: the task was released under pressure, which
/// truncates its history.
pub(super) fn first_claim(connection: &mut Connection<'_>, path: &str) -> Result<Option<u64>> {
    let history = connection.get(&format!("{path}/history"))?.json()?;
    let mut entries = history["entries"].as_array().into_iter().flatten();
    let first = entries.find(|entry| entry["type"] == "claimed" || entry["type"] == "truncated");
    let first = first.with_context(|| format!("the history of {path} has no claim: {history}"))?;
    (first["type"] == "claimed").then(|| index_in(first["position"].as_str())).transpose()
}

/// Returns the number of tasks that a node has only on disk.
///
/// # Errors
/// Fails if the node does not report it.
pub fn paged_tasks(node: SocketAddr) -> Result<u64> {
    let metrics = harness::ask(node, "GET", "/metrics", None, "")?.text();
    let value = metrics.lines().find_map(|line| line.strip_prefix("codeq_tasks_paged "));
    Ok(value.context("the metrics lack codeq_tasks_paged")?.parse::<f64>()? as u64)
}

/// Waits until each node has at least `count` tasks only on disk.
///
/// # Errors
/// Fails after [`PATIENCE`].
pub fn wait_until_paged(nodes: &[SocketAddr], count: u64) -> Result<()> {
    nodes.iter().try_for_each(|node| {
        eventually(PATIENCE, || {
            let paged = paged_tasks(*node)?;
            ensure!(paged >= count, "the node at {node} has {paged} tasks only on disk; expected at least {count}");
            Ok(())
        })
    })
}

/// Sends a POST request, and also repeats it after 429.
fn send(connection: &mut Connection<'_>, path: &str, body: &str) -> Result<Answer> {
    while_progressing(|| {
        Ok(match connection.send("POST", path, body)? {
            answer if answer.status == 429 => ControlFlow::Continue(format!("POST {path} returns 429")),
            answer => ControlFlow::Break(answer),
        })
    })
}

/// Returns the text of each object that begins with `start`: from behind that, up to the next object.
fn objects<'a>(answer: &'a Answer, start: &'a str) -> Result<impl Iterator<Item = &'a str>> {
    Ok(std::str::from_utf8(&answer.body)?.split('{').filter_map(move |object| object.strip_prefix(start)))
}

/// Returns the items of a response, or its problem as the only one.
fn items(whole: &Value) -> &[Value] {
    whole["results"].as_array().map_or(std::slice::from_ref(whole), Vec::as_slice)
}

fn is_temporary(item: &Value) -> bool {
    is_item_unavailable(item) || item["status"] == 429
}

fn index_in(position: Option<&str>) -> Result<u64> {
    let index = position.and_then(|position| position.rsplit(':').next()?.parse::<u64>().ok());
    index.with_context(|| format!("a claim has the position {position:?}"))
}
