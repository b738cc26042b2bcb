//! Kills the leader while no worker runs. Ready, delayed and leased tasks must survive under the next leader.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use harness::{Client, PATIENCE};
use serde_json::json;

use crate::cluster::{Cluster, NAMES, ask_until_served};
use crate::faults::figures::Figures;
use crate::faults::run::Run;

const WAITING: usize = 50;
const DELAYED: usize = 20;
const LEASED: usize = 20;

/// Seconds of delays and leases: the minimum, and the number of different values.
const SECONDS: (u64, u64) = (3, 4);

/// Time from the end of a lease to the next attempt.
const BACKOFF: Duration = Duration::from_millis(500);

/// How early a task may seem to be granted, because two processes round to milliseconds.
const GRAIN: Duration = Duration::from_millis(2);

/// A task that must be granted.
struct Expected {
    /// The task must not be granted before this time.
    earliest: Instant,
    /// The time at which the task is due at the latest, without a fault.
    latest: Instant,
    attempt: u64,
    kind: &'static str,
}

/// Kills the leader and checks that every task is granted once and not early.
pub(super) fn take_over(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "take-over", false)?.steady();
    cluster.start_all()?;
    let [mut outages, mut late] = [(); 2].map(|()| Figures::default());
    for round in 1..=run.rounds(1, 20) {
        cluster.wait_until_whole()?;
        let leader = cluster.leader()?;
        let expected = prepare(&cluster, leader)?;
        let killed = Instant::now();
        cluster.kill(leader)?;
        let others = Cluster::others(leader);
        cluster.leader_of(&others)?;
        let outage = killed.elapsed();
        let granted = work(&others.map(|place| cluster.addr(place)), expected.len())?;
        let latest = compare(&expected, &granted)?;
        println!(
            "round {round}: killed {}, new leader after {} ms; {} tasks granted, at most {} ms late",
            NAMES[leader],
            outage.as_millis(),
            granted.len(),
            latest.as_millis()
        );
        outages.add(outage);
        late.add(latest);
        cluster.spawn(leader)?;
        cluster.wait_until_ready(leader)?;
    }
    println!("from SIGKILL of the leader until the next leader is known: {outages}");
    println!("longest delay of a task per round: {late}");
    Ok(())
}

/// Creates the tasks, and claims those that are to be leased.
fn prepare(cluster: &Cluster, leader: usize) -> Result<BTreeMap<String, Expected>> {
    let mut client = Client::connect(cluster.addr(leader))?;
    let mut expected = BTreeMap::new();
    let seconds = |number: usize| SECONDS.0 + number as u64 % SECONDS.1;
    let mut create = |body: serde_json::Value| -> Result<(String, Instant, Instant)> {
        let sent = Instant::now();
        let answer = client.post("/v1/codeq/tasks", &body.to_string())?;
        let id = answer.json()?["id"].as_str().map(str::to_owned);
        Ok((id.with_context(|| format!("a creation was answered with {answer}"))?, sent, Instant::now()))
    };
    // Create and claim the leased tasks first, so that the claims do not take the ready ones.
    for _ in 0..LEASED {
        create(json!({ "command": "take-over", "payload": {} }))?;
    }
    let mut worker = Client::connect(cluster.addr(leader))?;
    for number in 0..LEASED {
        let lease = seconds(number);
        let sent = Instant::now();
        let answer = worker
            .post("/v1/codeq/tasks/claim", &json!({ "commands": ["take-over"], "leaseSeconds": lease }).to_string())?;
        let id = answer.json()?["id"].as_str().map(str::to_owned);
        let id = id.with_context(|| format!("a claim was answered with {answer}"))?;
        let length = Duration::from_secs(lease) + BACKOFF;
        let latest = Instant::now() + length;
        expected.insert(id, Expected { earliest: sent + length, latest, attempt: 2, kind: "leased" });
    }
    for number in 0..DELAYED {
        let delay = seconds(number);
        let (id, sent, done) = create(json!({ "command": "take-over", "payload": {}, "delaySeconds": delay }))?;
        let delay = Duration::from_secs(delay);
        let task = Expected { earliest: sent + delay, latest: done + delay, attempt: 1, kind: "delayed" };
        expected.insert(id, task);
    }
    for _ in 0..WAITING {
        let (id, sent, done) = create(json!({ "command": "take-over", "payload": {} }))?;
        expected.insert(id, Expected { earliest: sent, latest: done, attempt: 1, kind: "waiting" });
    }
    Ok(expected)
}

/// A grant: the time of its response, and its attempt.
struct Granted {
    came: Instant,
    attempt: u64,
}

/// Runs workers at these nodes until they have received `expected` tasks.
fn work(addrs: &[SocketAddr], expected: usize) -> Result<BTreeMap<String, Vec<Granted>>> {
    let granted: Mutex<BTreeMap<String, Vec<Granted>>> = Mutex::default();
    let count = || granted.lock().expect("nothing panics while it holds this lock").len();
    let begun = Instant::now();
    std::thread::scope(|scope| {
        let workers: Vec<_> = addrs
            .iter()
            .map(|addr| {
                let granted = &granted;
                let count = &count;
                scope.spawn(move || -> Result<()> {
                    while count() < expected && begun.elapsed() < PATIENCE {
                        let body = json!({ "commands": ["take-over"], "leaseSeconds": 600, "waitSeconds": 1 });
                        let answer = ask_until_served(*addr, "POST", "/v1/codeq/tasks/claim", &body)?;
                        if answer.status == 204 {
                            continue;
                        }
                        let came = Instant::now();
                        let task = answer.json()?;
                        let text = |name: &str| task[name].as_str().with_context(|| format!("{answer} has no {name}"));
                        let attempt = task["attempts"].as_u64().with_context(|| format!("{answer} has no attempts"))?;
                        let id = text("id")?.to_owned();
                        let result = json!({ "status": "COMPLETED", "result": {}, "leaseToken": text("leaseToken")? });
                        let done = ask_until_served(*addr, "POST", &format!("/v1/codeq/tasks/{id}/result"), &result)?;
                        ensure!(done.status == 200, "the result of {id} was answered with {done}");
                        let mut granted = granted.lock().expect("nothing panics while it holds this lock");
                        granted.entry(id).or_default().push(Granted { came, attempt });
                    }
                    Ok(())
                })
            })
            .collect();
        workers.into_iter().try_for_each(|worker| worker.join().map_err(|_| anyhow!("a worker panicked"))?)
    })?;
    Ok(granted.into_inner().expect("every worker has exited"))
}

/// Compares the grants with the expected tasks. Returns the longest delay.
fn compare(expected: &BTreeMap<String, Expected>, granted: &BTreeMap<String, Vec<Granted>>) -> Result<Duration> {
    let mut latest = Duration::ZERO;
    for (id, Expected { earliest, latest: due, attempt, kind }) in expected {
        let grants = granted.get(id).with_context(|| format!("the {kind} task {id} was not granted"))?;
        let [grant] = grants.as_slice() else {
            return Err(anyhow!("the {kind} task {id} was granted {} times", grants.len()));
        };
        ensure!(
            grant.attempt == *attempt,
            "the {kind} task {id} was granted as attempt {}, not {attempt}",
            grant.attempt
        );
        let early = earliest.saturating_duration_since(grant.came);
        ensure!(early <= GRAIN, "the {kind} task {id} was granted {early:?} too early");
        let late = grant.came.saturating_duration_since(*due);
        // A ready task could be claimed at any time, so it has no due time.
        if *kind != "waiting" {
            latest = latest.max(late);
        }
    }
    ensure!(granted.len() == expected.len(), "tasks were granted that no client created");
    Ok(latest)
}
