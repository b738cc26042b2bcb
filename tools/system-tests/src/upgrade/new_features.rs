//! The features of version 0.5, on data of 0.4: they wait while a member is older, and work after the upgrade.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, eventually};
use serde_json::{Value, json};

use crate::cluster::ask_until_served;
use crate::features::client::Retrying;
use crate::features::expect;
use crate::upgrade::workflow::batch_path;

const GROUPS: &str = "/v1/codeq/dlq/groups?command=new-groups&consistency=linearizable";
const SCHEDULE: &str = "/v1/codeq/schedules/new-owned/yearly";

/// A failed batch, a delayed task, two dead letters that differ in a status code, and a queue to spread.
pub(super) struct NewFeatures {
    servers: Vec<SocketAddr>,
    /// The path of the batch.
    batch: String,
    /// The path of a batch whose child batches have ended.
    nested: String,
    /// The fingerprint of the one group in which the release shows both dead letters.
    fingerprint: String,
}

impl NewFeatures {
    /// Creates the data while all `servers` run the release.
    pub(super) fn prepare(servers: &[SocketAddr]) -> Result<NewFeatures> {
        let client = Retrying(servers.to_vec());
        let batch = json!({ "tasks": [
            { "name": "wrong", "command": "new-rerun", "payload": 1 },
            { "name": "dead", "command": "new-skip", "payload": 1, "maxAttempts": 2 },
            { "command": "new-join", "payload": 1, "dependsOn": ["wrong", "dead"] },
        ] });
        let batch = batch_path(&client.post_once("new-features", "/v1/codeq/batches", &batch)?["batchId"])?;
        client.complete(&client.claim("new-rerun")?, &json!({ "run": 1 }))?;
        client.exhaust("new-skip", "planned")?;
        eventually(PATIENCE, || expect(&client.get(&batch)?, "/state", &json!("FAILED")))?;
        client.create("new-delayed", json!({ "command": "new-delayed", "payload": 1, "delaySeconds": 86_400 }))?;
        create_in_session(&client, 0..4)?;
        for status in [402, 503] {
            let task = json!({ "command": "new-groups", "payload": 1, "maxAttempts": 2 });
            client.create(&format!("new-groups-{status}"), task)?;
            client.exhaust("new-groups", &format!("payment provider answered {status}"))?;
        }
        let groups = client.get(GROUPS)?;
        let fingerprint = groups["groups"][0]["fingerprint"].as_str().context("there is no group")?.to_owned();
        Ok(NewFeatures { servers: servers.to_vec(), batch, nested: finish_child_batches(&client)?, fingerprint })
    }

    fn requests(&self) -> [(&'static str, String, Value); 6] {
        let delayed = json!({ "filter": { "command": "new-delayed" }, "states": ["DELAYED"] });
        let schedule = json!({ "command": "new-owned", "name": "yearly", "cron": "@yearly", "task": { "payload": 1 } });
        [
            ("POST", format!("{}/rerun", self.batch), json!({ "task": "wrong" })),
            ("POST", format!("{}/skip", self.batch), json!({ "task": "dead" })),
            ("POST", "/v1/codeq/tasks/retry".to_owned(), delayed),
            ("PUT", "/v1/codeq/schedule-owners/shop".to_owned(), json!({ "schedules": [schedule] })),
            ("PATCH", "/v1/codeq/admin/topics/new-spread".to_owned(), json!({ "spread": true })),
            ("POST", "/v1/codeq/values/put".to_owned(), json!({ "key": "new", "ttlSeconds": 60 })),
        ]
    }

    /// Checks that `upgraded` refuses each request without an effect, and that all nodes show the release's groups.
    pub(super) fn check_mixed(&self, upgraded: SocketAddr) -> Result<()> {
        for (method, path, body) in self.requests() {
            // During an election, the refusal has another reason.
            let refusal = eventually(PATIENCE, || {
                let answer = harness::ask(upgraded, method, &path, None, &body.to_string())?;
                ensure!(answer.status < 500 || answer.text().contains("runs version"), "{path} returned {answer}");
                answer.json()
            })?;
            let is_clean = refusal["code"] == "upgrade_in_progress" && refusal["definite"] == true;
            ensure!(is_clean, "a member is older, but {path} returned {refusal}");
        }
        let client = Retrying(vec![upgraded]);
        let batch = client.get(&self.batch)?;
        expect(&batch, "/state", &json!("FAILED"))?;
        ensure!(client.try_claim("new-delayed")?.is_null(), "the refused retry has started the delayed task");
        let schedule = ask_until_served(upgraded, "GET", SCHEDULE, &Value::Null)?;
        ensure!(schedule.status == 404, "the refused list has created a schedule: {schedule}");
        expect(&client.get(GROUPS)?, "/warnings/0/field", &json!("fingerprint"))?;
        self.servers.iter().try_for_each(|server| {
            let client = Retrying(vec![*server]);
            let groups = client.get(GROUPS)?;
            expect(&groups, "/groups/0/fingerprint", &json!(self.fingerprint))?;
            expect(&groups, "/groups/0/count", &json!(2))?;
            check_selects(&client, &self.fingerprint, 2)
        })
    }

    /// Checks that each request takes effect, and that the old fingerprint works beside the new ones.
    pub(super) fn check_upgraded(&self) -> Result<()> {
        let client = Retrying(self.servers.clone());
        for (method, path, body) in self.requests() {
            client.send(method, &path, &body)?;
        }
        client.complete(&client.claim("new-rerun")?, &json!({ "run": 2 }))?;
        let join = client.claim("new-join")?;
        expect(&join, "/dependsOn/0/result/run", &json!(2))?;
        expect(&join, "/dependsOn/1/skipped", &json!(true))?;
        client.complete(&join, &json!({}))?;
        eventually(PATIENCE, || expect(&client.get(&self.batch)?, "/state", &json!("SUCCEEDED")))?;
        client.complete(&client.claim("new-delayed")?, &json!({}))?;
        check_spread(&client)?;
        let results = client.get(&format!("{}/results?include=children", self.nested))?;
        expect(&results, "/results/1/result/step", &json!("new-final"))?;
        expect(&results, "/results/2/noResult", &json!(true))?;
        expect(&client.get(SCHEDULE)?, "/owner", &json!("shop"))?;
        self.servers.iter().try_for_each(|server| {
            let client = Retrying(vec![*server]);
            // A node learns of the last upgrade with the next report of that member.
            eventually(PATIENCE, || {
                let groups = client.get(GROUPS)?;
                let second = groups["groups"][1]["fingerprint"].as_str();
                check_selects(&client, second.with_context(|| format!("two errors are one group: {groups}"))?, 1)
            })?;
            check_selects(&client, &self.fingerprint, 2)
        })
    }
}

/// Runs a batch with two child batches, of which only the first has a final task. Returns its path.
fn finish_child_batches(client: &Retrying) -> Result<String> {
    let batch = json!({ "tasks": [{ "command": "new-parent", "payload": 1 }] });
    let batch = batch_path(&client.post_once("new-nested", "/v1/codeq/batches", &batch)?["batchId"])?;
    let parent = client.claim("new-parent")?;
    let inner = json!({ "command": "new-inner", "payload": 1 });
    for tasks in [json!([{ "command": "new-final", "payload": 1, "dependsOnAll": true }, inner]), json!([inner])] {
        client.report(&parent, "children", json!({ "batch": { "tasks": tasks } }))?;
    }
    client.complete(&parent, &json!({}))?;
    for step in ["new-inner", "new-inner", "new-final"] {
        client.complete(&client.claim(step)?, &json!({ "step": step }))?;
    }
    eventually(PATIENCE, || expect(&client.get(&batch)?, "/state", &json!("SUCCEEDED")))?;
    Ok(batch)
}

/// Creates one task in each of these runs of a producer session. Returns the shards in their ids.
fn create_in_session(client: &Retrying, runs: Range<u64>) -> Result<BTreeSet<String>> {
    let create = |run| {
        // The sequences exceed those of the load, which stay in the home of the queue.
        let key = format!("codeq-session:{:032x}:{}:1", u128::MAX, 10_000 + run * 128);
        let task = client.create(&key, json!({ "command": "new-spread", "payload": 1 }))?;
        Ok(task["id"].as_str().and_then(|id| id.split('-').nth(2)).context("the task has no id")?.to_owned())
    };
    runs.map(create).collect()
}

/// Checks that repeats find the tasks from before the upgrade, and that workers get new ones from all shards.
fn check_spread(client: &Retrying) -> Result<()> {
    let (old, new) = (create_in_session(client, 0..4)?, create_in_session(client, 4..8)?);
    ensure!((old.len(), new.len()) == (1, 4), "the old tasks are in the shards {old:?}, and the new ones in {new:?}");
    expect(&client.get("/v1/codeq/queues/new-spread")?, "/ready", &json!(8))?;
    (0..8).try_for_each(|_| client.complete(&client.claim("new-spread")?, &json!({})))
}

fn check_selects(client: &Retrying, fingerprint: &str, count: usize) -> Result<()> {
    let page = client.get(&format!("/v1/codeq/dlq?fingerprint={fingerprint}&consistency=linearizable"))?;
    ensure!(page["tasks"].as_array().map(Vec::len) == Some(count), "expected {count} tasks of {fingerprint}: {page}");
    Ok(())
}
