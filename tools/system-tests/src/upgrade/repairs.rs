//! Reruns, skips, owners of schedules, spread queues and groups of errors, on the data of an earlier state.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::features::client::Retrying;
use crate::features::expect;
use crate::upgrade::workflow::batch_path;

/// A failed batch, a delayed task, two dead letters that differ in a status code, and a queue to spread.
pub(super) struct Repairs {
    servers: Vec<SocketAddr>,
    /// Keeps the names of queues and keys apart from those of other states.
    state: usize,
    /// The path of the batch.
    batch: String,
    /// The path of a batch whose child batches have ended.
    nested: String,
}

impl Repairs {
    /// Creates the data. Successive states use different servers first.
    pub(super) fn prepare(servers: &[SocketAddr], state: usize) -> Result<Repairs> {
        let mut client = Retrying(servers.to_vec());
        client.0.rotate_left(state % servers.len());
        let batch = json!({ "tasks": [
            { "name": "wrong", "command": name(state, "rerun"), "payload": 1 },
            { "name": "dead", "command": name(state, "skip"), "payload": 1, "maxAttempts": 2 },
            { "command": name(state, "join"), "payload": 1, "dependsOn": ["wrong", "dead"] },
        ] });
        let batch = batch_path(&client.post_once(&name(state, "features"), "/v1/codeq/batches", &batch)?["batchId"])?;
        client.complete(&client.claim(&name(state, "rerun"))?, &json!({ "run": 1 }))?;
        client.exhaust(&name(state, "skip"), "planned")?;
        eventually(PATIENCE, || expect(&client.get(&batch)?, "/state", &json!("FAILED")))?;
        client.create(
            &name(state, "delayed"),
            json!({ "command": name(state, "delayed"), "payload": 1, "delaySeconds": 86_400 }),
        )?;
        create_in_session(&client, state, 0..4)?;
        for status in [402, 503] {
            let task = json!({ "command": name(state, "groups"), "payload": 1, "maxAttempts": 2 });
            client.create(&format!("repair-{state}-groups-{status}"), task)?;
            client.exhaust(&name(state, "groups"), &format!("payment provider answered {status}"))?;
        }
        let nested = finish_child_batches(&client, state)?;
        Ok(Repairs { servers: client.0, state, batch, nested })
    }

    fn requests(&self) -> [(&'static str, String, Value); 6] {
        let state = self.state;
        let delayed = json!({ "filter": { "command": name(state, "delayed") }, "states": ["DELAYED"] });
        let owned = name(state, "owned");
        let schedule = json!({ "command": owned, "name": "yearly", "cron": "@yearly", "task": { "payload": 1 } });
        [
            ("POST", format!("{}/rerun", self.batch), json!({ "task": "wrong" })),
            ("POST", format!("{}/skip", self.batch), json!({ "task": "dead" })),
            ("POST", "/v1/codeq/tasks/retry".to_owned(), delayed),
            ("PUT", format!("/v1/codeq/schedule-owners/shop-{state}"), json!({ "schedules": [schedule] })),
            ("PATCH", format!("/v1/codeq/admin/topics/repair-{state}-spread"), json!({ "spread": true })),
            ("POST", "/v1/codeq/values/put".to_owned(), json!({ "key": name(state, "value"), "ttlSeconds": 60 })),
        ]
    }

    /// Checks that each request takes effect.
    pub(super) fn check_effects(&self) -> Result<()> {
        let state = self.state;
        let client = Retrying(self.servers.clone());
        for (method, path, body) in self.requests() {
            let answer = client.send(method, &path, &body)?;
            if answer["operationId"].is_string() {
                client.finished(&answer)?;
            }
        }
        client.complete(&client.claim(&name(state, "rerun"))?, &json!({ "run": 2 }))?;
        let join = client.claim(&name(state, "join"))?;
        expect(&join, "/dependsOn/0/result/run", &json!(2))?;
        expect(&join, "/dependsOn/1/skipped", &json!(true))?;
        client.complete(&join, &json!({}))?;
        eventually(PATIENCE, || expect(&client.get(&self.batch)?, "/state", &json!("SUCCEEDED")))?;
        client.complete(&client.claim(&name(state, "delayed"))?, &json!({}))?;
        check_spread(&client, state)?;
        let results = client.get(&format!("{}/results?include=children", self.nested))?;
        expect(&results, "/results/1/result/step", &json!("final"))?;
        expect(&results, "/results/2/noResult", &json!(true))?;
        expect(&client.get(&schedule_path(state))?, "/owner", &json!(format!("shop-{state}")))?;
        self.servers.iter().try_for_each(|server| {
            let client = Retrying(vec![*server]);
            let groups = client.get(&groups_path(state))?;
            let second = groups["groups"][1]["fingerprint"].as_str();
            check_selects(&client, state, second.with_context(|| format!("two errors are one group: {groups}"))?)
        })
    }
}

fn name(state: usize, purpose: &str) -> String {
    format!("repair-{state}-{purpose}")
}

fn groups_path(state: usize) -> String {
    format!("/v1/codeq/dlq/groups?command=repair-{state}-groups&consistency=linearizable")
}

fn schedule_path(state: usize) -> String {
    format!("/v1/codeq/schedules/repair-{state}-owned/yearly")
}

/// Runs a batch with two child batches, of which only the first has a final task. Returns its path.
fn finish_child_batches(client: &Retrying, state: usize) -> Result<String> {
    let batch = json!({ "tasks": [{ "command": name(state, "parent"), "payload": 1 }] });
    let batch = batch_path(&client.post_once(&name(state, "nested"), "/v1/codeq/batches", &batch)?["batchId"])?;
    let parent = client.claim(&name(state, "parent"))?;
    let inner = json!({ "command": name(state, "inner"), "payload": 1 });
    for tasks in
        [json!([{ "command": name(state, "final"), "payload": 1, "dependsOnAll": true }, inner]), json!([inner])]
    {
        client.report(&parent, "children", json!({ "batch": { "tasks": tasks } }))?;
    }
    client.complete(&parent, &json!({}))?;
    for step in ["inner", "inner", "final"] {
        client.complete(&client.claim(&name(state, step))?, &json!({ "step": step }))?;
    }
    eventually(PATIENCE, || expect(&client.get(&batch)?, "/state", &json!("SUCCEEDED")))?;
    Ok(batch)
}

/// Creates one task in each of these runs of a producer session. Returns the shards in their ids.
fn create_in_session(client: &Retrying, state: usize, runs: Range<u64>) -> Result<BTreeSet<String>> {
    let create = |run| {
        // The sequences exceed those of the load, the SDKs and earlier states, which stay in the home of the queue.
        let count = 100_000 * (state as u64 + 1) + run * 128;
        let key = format!("codeq-session:{:032x}:{}:1", u128::MAX, count << 32);
        let task = client.create(&key, json!({ "command": name(state, "spread"), "payload": 1 }))?;
        Ok(task["id"].as_str().and_then(|id| id.split('-').nth(2)).context("the task has no id")?.to_owned())
    };
    runs.map(create).collect()
}

/// Checks that repeats find the tasks from before the queue was spread, and that workers get new ones from all shards.
fn check_spread(client: &Retrying, state: usize) -> Result<()> {
    let (old, new) = (create_in_session(client, state, 0..4)?, create_in_session(client, state, 4..8)?);
    ensure!((old.len(), new.len()) == (1, 4), "the old tasks are in the shards {old:?}, and the new ones in {new:?}");
    expect(&client.get(&format!("/v1/codeq/queues/repair-{state}-spread"))?, "/ready", &json!(8))?;
    (0..8).try_for_each(|_| client.complete(&client.claim(&name(state, "spread"))?, &json!({})))
}

fn check_selects(client: &Retrying, state: usize, fingerprint: &str) -> Result<()> {
    let page = client.get(&format!(
        "/v1/codeq/dlq?command=repair-{state}-groups&fingerprint={fingerprint}&consistency=linearizable"
    ))?;
    ensure!(page["tasks"].as_array().map(Vec::len) == Some(1), "expected one task of {fingerprint}: {page}");
    Ok(())
}
