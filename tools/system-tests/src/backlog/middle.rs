//! Lists, reads, edits and cancels tasks that are only on disk.

use anyhow::{Context, Result, ensure};
use serde_json::json;

use crate::backlog::queue::Queue;
use crate::connections::Connection;
use crate::ledger::order::{Place, READY};

/// Tasks that are listed: more than a head in memory, and more than a page.
const LISTED: usize = 1_000;

/// Checks ready and delayed tasks. One of each moves to the front of the queue, and one is cancelled.
pub(super) fn check(queue: &Queue) -> Result<()> {
    let mut connection = queue.servers.roaming(0);
    check_list(queue, &mut connection, "READY", READY)?;
    check_list(queue, &mut connection, "DELAYED", READY + 1)?;
    for (state, rank, new_rank) in [("READY", READY, 0_u64), ("DELAYED", READY + 2, 1)] {
        // Three tasks, because each request brings its task into memory.
        let take = || queue.servers.ledger().take_middle(rank);
        let (read, edited, cancelled) = (take()?, take()?, take()?);
        check_task(queue, read, state, rank)?;

        let edit = json!({ "priority": 9 - new_rank, "delaySeconds": 0, "payload": format!("{new_rank} edited") });
        let answer = connection.send("PATCH", &queue.path_of(edited), &edit.to_string())?;
        check_task(queue, edited, "READY", new_rank).with_context(|| format!("the edit returned {answer}"))?;

        let answer = connection.send("POST", &format!("{}/cancel", queue.path_of(cancelled)), "{}")?;
        check_task(queue, cancelled, "CANCELLED", rank)
            .with_context(|| format!("the cancellation returned {answer}"))?;

        let mut ledger = queue.servers.ledger();
        ledger.put_back(read, rank);
        ledger.put_back(edited, new_rank);
        ledger.cancelled += 1;
    }
    queue.check_counts()
}

/// Reads a task at each node.
fn check_task(queue: &Queue, place: Place, state: &str, rank: u64) -> Result<()> {
    for mut connection in queue.servers.connections() {
        let task = connection.get(&queue.path_of(place))?.json()?;
        let has_payload = task["payload"].as_str().is_some_and(|payload| payload.starts_with(&rank.to_string()));
        let is_right = task["state"] == state && has_payload && task["labels"]["region"] == "eu-west";
        ensure!(is_right, "expected a labelled task of rank {rank} that is {state}, found {task}");
    }
    Ok(())
}

/// Checks that the list of a state begins with the tasks of `rank`, in their order.
fn check_list(queue: &Queue, connection: &mut Connection<'_>, state: &str, rank: u64) -> Result<()> {
    let mut expected = queue.servers.ledger().of_rank(rank).take(LISTED).peekable();
    let mut doubtful = queue.servers.ledger().doubtful_tasks;
    let name = &queue.servers.queue;
    let list = format!("/v1/codeq/tasks?command={name}&state={state}&order=queue&limit=500&consistency=linearizable");
    let mut path = list.clone();
    loop {
        let page = connection.get(&path)?.json()?;
        for task in page["tasks"].as_array().context("the page has no tasks")? {
            let place = Place::new(rank, task["id"].as_str().context("a task has no id")?)?;
            if expected.next_if_eq(&place).is_none() {
                doubtful = doubtful.checked_sub(1).with_context(|| format!("{list} has {place} too early"))?;
            }
            if expected.peek().is_none() {
                return Ok(());
            }
        }
        let cursor = page["nextCursor"].as_str().with_context(|| format!("{list} lacks tasks"))?;
        path = format!("{list}&cursor={cursor}");
    }
}
