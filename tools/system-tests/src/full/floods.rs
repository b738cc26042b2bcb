//! One tenant fills the servers with one kind of data, while a quiet one works. Then the refusal's advice must help.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::ValueEnum;
use serde_json::{Value, json};

use crate::connections::{PAUSE, while_progressing};
use crate::full::producers::REFUSED_FOR;
use crate::full::quiet::Quiet;
use crate::full::tenant::{Offered, Tenant, completion, filler, text};
use crate::nodes::Nodes;

const FLOODER: &str = "flooder";
const QUEUE: &str = "flood";

/// How long the quiet tenant is measured: alone, and on the full servers.
const MEASURED_FOR: Duration = Duration::from_secs(8);

/// The time between two rounds of the quiet tenant.
const ROUND_PAUSE: Duration = Duration::from_millis(40);

/// What a tenant fills the servers with. The names are those of the account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Flood {
    /// Payloads of 500 bytes, each with a fairness key of its own.
    Tasks,
    /// Results of 20 kB.
    Results,
    /// Payloads of 20 kB that fail.
    DeadLetters,
    /// Completed tasks of 2 kB with idempotency keys.
    Keys,
    /// Batches with 20 waiting tasks of 20 kB.
    Batches,
    /// Values of 50 kB.
    Values,
    /// Schedules with payloads of 15 kB.
    Schedules,
    /// Policies with 1,000 weights.
    Policies,
}

struct Flooder {
    kind: Flood,
    tenant: Tenant,
    requests: u64,
    /// The batches, schedules or queues that it has created.
    names: Vec<String>,
    /// Claimed tasks whose reports were refused.
    unreported: Vec<Value>,
}

impl Flood {
    pub(super) fn name(self) -> String {
        format!("flood-{self:?}").to_lowercase()
    }

    /// Runs the case on servers that have started.
    pub(super) fn play(self, nodes: &Nodes) -> Result<()> {
        let tenant = Tenant::new(FLOODER, nodes.addrs()[0]);
        let mut flooder = Flooder { kind: self, tenant, requests: 0, names: Vec::new(), unreported: Vec::new() };
        let mut quiet = Quiet::new(nodes, ROUND_PAUSE);
        let usual = quiet.beside(|| std::thread::sleep(MEASURED_FOR)).1?;
        let mut flood = |length| {
            let (refusal, p99) = quiet.beside(|| flooder.until_refused_for(length));
            anyhow::Ok((p99?, refusal?))
        };
        flood(REFUSED_FOR)?;
        let (when_full, refusal) = flood(MEASURED_FOR)?;
        println!("full after {} requests: {refusal}", flooder.requests);
        println!(
            "p99 of the quiet tenant: {usual:.1?}, then {when_full:.1?}; ratio {:.2}",
            when_full.div_duration_f64(usual)
        );
        print!(
            "{}",
            nodes.run(["usage", "--tenant", "*"])?.lines().take(8).flat_map(|line| [line, "\n"]).collect::<String>()
        );
        self.check_account(&mut flooder.tenant)?;
        flooder.follow_advice(nodes, &refusal)
    }

    /// Checks that the flooder sees only itself, and that its flood is its largest kind in memory or on disk.
    fn check_account(self, flooder: &mut Tenant) -> Result<()> {
        let usage = flooder.get("usage")?;
        let [own] = usage["tenants"].as_array().map_or(&[][..], Vec::as_slice) else { return Err(anyhow!("{usage}")) };
        let mut sums = BTreeMap::<String, u64>::new();
        for row in own["rows"].as_array().into_iter().flatten() {
            let bytes = ["memoryBytes", "diskBytes"].map(|field| row[field].as_u64().unwrap_or(0));
            *sums.entry(format!("flood-{}", text(&row["kind"])).to_lowercase()).or_default() += bytes[0] + bytes[1];
        }
        ensure!(sums.iter().max_by_key(|(_, sum)| **sum).is_some_and(|(kind, _)| *kind == self.name()), "{sums:?}");
        Ok(())
    }
}

impl Flooder {
    /// Floods until all requests have been refused for `length`. Returns the last refusal.
    fn until_refused_for(&mut self, length: Duration) -> Result<String> {
        let mut accepted = Instant::now();
        loop {
            match self.offer()? {
                Ok(_) => accepted = Instant::now(),
                Err(refusal) if accepted.elapsed() >= length => return Ok(refusal),
                Err(_) => std::thread::sleep(PAUSE),
            }
        }
    }

    fn offer(&mut self) -> Result<Offered> {
        self.requests += 1;
        let name = format!("n{}", self.requests);
        let task = |bytes| json!({ "command": QUEUE, "payload": filler(bytes), "maxAttempts": 1 });
        let keyed = |bytes, field: &str, count| {
            let with_key = |number| {
                let mut task = task(bytes);
                task[field] = json!(format!("{name}-{number}"));
                task
            };
            Vec::from_iter((0..count).map(with_key))
        };
        let (method, path, body) = match self.kind {
            Flood::Tasks => return self.create(&keyed(500, "fairnessKey", 500), None),
            Flood::Results => return self.create(&vec![task(1); 20], Some(completion(20_000))),
            Flood::Keys => return self.create(&keyed(2_000, "idempotencyKey", 100), Some(completion(1))),
            Flood::DeadLetters => {
                let failure = json!({ "status": "FAILED", "retryable": true, "error": "no" });
                return self.create(&vec![task(20_000); 20], Some(failure));
            }
            Flood::Batches => {
                let mut tasks =
                    vec![json!({ "command": QUEUE, "payload": filler(20_000), "dependsOn": ["first"] }); 20];
                tasks.insert(0, json!({ "command": QUEUE, "payload": 1, "name": "first" }));
                ("POST", "batches".into(), json!({ "tasks": tasks }))
            }
            Flood::Values => {
                ("POST", "values/put".into(), json!({ "key": name, "value": filler(50_000), "ttlSeconds": 9_000 }))
            }
            Flood::Schedules => {
                let schedule = json!({ "intervalSeconds": 9_000, "task": { "payload": filler(15_000) } });
                ("PUT", format!("schedules/{QUEUE}/{name}"), schedule)
            }
            Flood::Policies => {
                let weights: BTreeMap<String, u8> = (0..1_000).map(|number| (format!("{number:0100}"), 2)).collect();
                ("PATCH", format!("admin/topics/{name}"), json!({ "fairnessWeights": weights }))
            }
        };
        let offered = self.tenant.offer(method, &path, &body)?;
        self.names.extend(offered.iter().map(|answer| answer["batchId"].as_str().map_or(name.clone(), str::to_owned)));
        Ok(offered)
    }

    /// Creates tasks. With `end`, it first ends all that it has.
    fn create(&mut self, tasks: &[Value], end: Option<Value>) -> Result<Offered> {
        let Some(end) = end else { return self.tenant.offer("POST", "tasks/batch", &json!({ "tasks": tasks })) };
        let mut refused = Vec::new();
        for task in std::mem::take(&mut self.unreported) {
            // A request that was refused in part has ended some of them.
            let is_leased =
                self.tenant.get(&format!("tasks/{}", text(&task["id"]))).is_ok_and(|now| now["state"] == "LEASED");
            if is_leased && let Err(refusal) = self.tenant.report(std::slice::from_ref(&task), &end)? {
                self.unreported.push(task);
                refused.push(refusal);
            }
        }
        if let Some(refusal) = refused.pop() {
            return Ok(Err(refusal));
        }
        let offered = self.tenant.offer("POST", "tasks/batch", &json!({ "tasks": tasks }))?;
        let claimed = if offered.is_ok() { self.tenant.claim(QUEUE, 100)? } else { Vec::new() };
        if !claimed.is_empty() && self.tenant.report(&claimed, &end)?.is_err() {
            self.unreported = claimed;
        }
        Ok(offered)
    }

    /// Runs the first command of a refusal, for one name after the other if it needs one, until a request succeeds.
    fn follow_advice(&mut self, nodes: &Nodes, refusal: &str) -> Result<()> {
        let command = refusal.split('`').nth(1).with_context(|| format!("no command is advised: {refusal}"))?;
        let placeholder = match self.kind {
            Flood::Batches => "ID",
            Flood::Schedules => "NAME",
            Flood::Policies => "QUEUE",
            _ => "",
        };
        let mut names = if placeholder.is_empty() { vec![String::new()] } else { std::mem::take(&mut self.names) };
        let count = names.len();
        while_progressing(|| {
            for name in names.split_off(names.len().saturating_sub(count.div_ceil(20))) {
                let words = command.split_whitespace().map(|word| if word == placeholder { &name } else { word });
                let words = words.map(|word| if word == "QUEUE" { QUEUE } else { word });
                nodes.run_advised(words.chain(["--tenant", FLOODER]))?;
            }
            Ok(match self.offer()? {
                Ok(_) => ControlFlow::Break(()),
                Err(_) => ControlFlow::Continue(format!("`{command}` has not helped; {} names are left", names.len())),
            })
        })?;
        println!("accepted again after running `{command}` {} times", count - names.len());
        Ok(())
    }
}
