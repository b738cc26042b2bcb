//! Runs three nodes with capped memory and small disks in rounds, and checks that nothing is lost and that memory,
//! disk and descriptors level off.
//!
//! The SDKs produce and work all the time. Each round kills the leader and replaces a node while a backlog is on disk,
//! and then floods the cluster until it refuses tasks. Between these events it uses every feature. One node is never
//! restarted, so that its curves show any leak.
//!
//! Reading order: `traffic` (the SDKs), `flood`, `curves`.

mod curves;
mod flood;
mod traffic;

use std::collections::BTreeMap;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::backlog::{Queue, Shape, wait_until_paged};
use crate::cluster::NODES;
use crate::features::Clients;
use crate::features::batches::{Plan, StartedBatch};
use crate::features::client::Retrying;
use crate::features::tasks::{self, Features};
use crate::nodes::Nodes;
use crate::soak::curves::Curves;
use crate::soak::flood::Flood;
use crate::soak::traffic::Traffic;
use crate::variables::{self, read};

/// Default length of the run.
pub const MINUTES: u64 = 60;
/// Default time for which the features are used after each event of a round.
pub const CALM_SECONDS: u64 = 20;
/// Default memory of each node.
pub const MEMORY_MIB: u64 = 256;
/// Default disk of each node.
pub const DISK_MIB: u64 = 1024;

/// The node that is killed.
const KILLED: usize = 0;
/// The node that loses its data.
const REPLACED: usize = 1;

/// The shortest times that the server accepts, so that a round lasts longer than what it stores.
const SETTINGS: [&str; 11] = [
    "--shards=2",
    "--queue-retention-completed=1m",
    "--queue-retention-failed=1m",
    "--queue-retention-dead-lettered=1m",
    "--queue-idempotency-window=1m",
    "--queue-backoff-policy=fixed",
    "--queue-backoff-base=500ms",
    "--limits-batch-claim=100",
    "--webhook-targets=127.0.0.0/8",
    "--backup-keep=1",
    "--backup-interval=1m",
];

/// The curves need a first and a last value.
const ROUNDS_MIN: u32 = 2;

/// Runs the soak test as the [`variables`] configure it. Mounting the disks requires root.
///
/// # Errors
/// Fails if a task is lost or repeated, a feature or a node fails, or a curve does not level off.
pub fn test() -> Result<()> {
    let program = variables::program()?;
    let subjects = subjects()?;
    let minutes = read(variables::MINUTES)?.unwrap_or(MINUTES);
    let calm = Duration::from_secs(read(variables::CALM_SECONDS)?.unwrap_or(CALM_SECONDS));
    let memory_mib = read(variables::MEMORY_MIB)?.unwrap_or(MEMORY_MIB);
    let disk_mib = read(variables::DISK_MIB)?.unwrap_or(DISK_MIB);
    let mut nodes = Nodes::new(&program, "soak", NODES, memory_mib << 20)?.on_disks(disk_mib << 20)?;
    let backups = nodes.cluster.folder().within("backups");
    std::fs::create_dir(&backups)?;
    nodes.cluster.option("--backup-dir", &backups.to_string_lossy());
    nodes.options = SETTINGS.to_vec();
    nodes.start()?;
    let traffic = Traffic::start(subjects, &nodes.addrs())?;
    let mut curves = Curves::begin();
    let begun = Instant::now();
    let mut round = 0;
    while round < ROUNDS_MIN || begun.elapsed().as_secs() < minutes * 60 {
        round += 1;
        let flooded =
            play_round(&mut nodes, round, calm, memory_mib).with_context(|| format!("round {round} failed"))?;
        traffic.check_progress()?;
        curves.sample(&nodes, flooded)?;
    }
    println!("{}", traffic.finish()?);
    curves.check()
}

/// Returns each language with the command of its subject.
fn subjects() -> Result<Vec<(String, Command)>> {
    let name = variables::SUBJECTS;
    let text: String = read(name)?.with_context(|| format!("{name} is not set; `cargo xtask soak` builds the SDKs"))?;
    let subjects: BTreeMap<String, Vec<String>> =
        serde_json::from_str(&text).with_context(|| format!("cannot parse {name}"))?;
    let subject = |(language, words): (String, Vec<String>)| {
        let [folder, program, arguments @ ..] = &words[..] else { bail!("{name} has no program for {language}") };
        let mut command = Command::new(program);
        command.args(arguments).current_dir(folder);
        Ok((language, command))
    };
    subjects.into_iter().map(subject).collect()
}

/// Returns the number of tasks that the flood has created.
fn play_round(nodes: &mut Nodes, round: u32, calm: Duration, memory_mib: u64) -> Result<usize> {
    let backlog = Queue::new(nodes.addrs(), &format!("backlog-{round}"), Shape::heavy());
    // Twice as many as each of the two shards keeps in memory.
    let tasks = (memory_mib << 20) / 16 / Shape::HEAVY_BYTES;
    backlog.fill(tasks, None)?;
    wait_until_paged(&nodes.addrs(), tasks / 4)?;
    nodes.cluster.transfer(KILLED, KILLED)?;
    nodes.crash(KILLED)?;
    nodes.wait_until_whole().context("the killed leader does not return")?;
    use_features(nodes, &format!("{round}a"), calm)?;
    nodes.replace(REPLACED).context("the replaced node does not return")?;
    use_features(nodes, &format!("{round}b"), calm)?;
    backlog.check_counts()?;
    backlog.drain().context("the backlog does not drain in order")?;
    delete_queues(nodes, "backlog-")?;
    let flood = Flood::until_refused(&nodes.addrs(), round)?;
    nodes.crash(KILLED)?;
    nodes.wait_until_whole().context("a full node does not start again")?;
    let flooded = flood.drain()?;
    use_features(nodes, &format!("{round}c"), calm)?;
    Ok(flooded)
}

/// Uses every feature, again and again for `length`, each time in new queues.
fn use_features(nodes: &Nodes, name: &str, length: Duration) -> Result<()> {
    let begun = Instant::now();
    for turn in 0.. {
        let clients = Clients::new(&nodes.addrs(), turn % NODES, format!("{name}-{turn}"));
        tasks::check(Features::ALL, &clients)?;
        for plan in [Plan::Finish, Plan::Extend, Plan::Cancel] {
            StartedBatch::new(&clients, "soak", plan)?.end(&clients)?;
        }
        delete_queues(nodes, &format!("-{name}-"))?;
        if begun.elapsed() >= length {
            break;
        }
    }
    Ok(())
}

/// Deletes the queues whose names contain `part`. A schedule may have left a task in one.
fn delete_queues(nodes: &Nodes, part: &str) -> Result<()> {
    let client = Retrying(nodes.addrs());
    let page = client.get("/v1/codeq/queues?limit=200")?;
    let queues = page["queues"].as_array().context("the page has no queues")?;
    for queue in queues.iter().filter_map(|queue| queue["command"].as_str()).filter(|queue| queue.contains(part)) {
        if client.send("DELETE", &format!("/v1/codeq/queues/{queue}"), &Value::Null).is_err() {
            nodes.cluster.command(KILLED, &["queue", "delete", queue, "--purge", "--yes"])?;
        }
    }
    Ok(())
}
