//! What a backlog on disk costs its own workers, and the clients of other queues.

use std::fmt::Write;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use clap::Args;
use system_tests::backlog::{Keys, MEMORY_BYTES, Nodes, Queue, Shape, paged_tasks, wait_until_paged};
use system_tests::cluster::NODES;

use crate::bench::load::{median, thousands};
use crate::bench::probe::{Waits, beside};
use crate::bench::setup::{Bench, WAITING_PAYLOAD_BYTES, note};

/// With [`AMPLE_BYTES`], this many tasks stay in memory.
const TASKS: u64 = 200_000;
/// The same for tasks with a key.
const KEYED_TASKS: u64 = 140_000;
const AMPLE_BYTES: u64 = 2 << 30;

/// The length of a fill or a drain at a fixed rate.
const PHASE: Duration = Duration::from_secs(10);

#[derive(Args)]
pub(super) struct Sizes {
    /// Number of tasks for `waiting` (default: 10 million), `drain` and `other-queue` (200,000). `drain` needs 140,000
    /// to 250,000, and takes 140,000 for tasks with keys.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) tasks: Option<u64>,
    /// Number of nodes for `drain` and `other-queue`.
    #[arg(long, default_value_t = NODES)]
    nodes: usize,
    /// Number of rounds for `drain` and `other-queue`.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Tasks per second for `other-queue`.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(100..))]
    rate: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Memory,
    Disk,
}

/// Drains the same number of saved tasks from memory and from disk, in alternating runs.
pub(super) fn drain(bench: &Bench, sizes: &Sizes) -> Result<String> {
    let count = sizes.nodes;
    let rate = |source: Source, tasks: u64, keys: Keys| -> Result<f64> {
        let mut nodes = Nodes::new(&bench.codeq, "bench-drain", count, AMPLE_BYTES)?;
        // Otherwise only the restarted nodes would check all their rows during the drain.
        nodes.options.push("--storage-scrub-interval=0");
        // A restart alone does not leave all tasks on disk: it reads those with keys, and those of an unsaved log.
        nodes.options.extend((source == Source::Disk).then_some("--memory-budget=256MiB"));
        nodes.start()?;
        let queue = Queue::new(nodes.addrs(), "long", Shape::plain(WAITING_PAYLOAD_BYTES, 1_000).with(keys));
        queue.fill(tasks, None)?;
        nodes.save()?;
        if source == Source::Disk {
            nodes.restart()?;
            // Each ordering key keeps its first tasks in memory.
            wait_until_paged(&nodes.addrs(), if keys == Keys::Ordering { tasks / 2 } else { tasks / 4 * 3 })?;
        } else {
            ensure!(paged_tasks(nodes.addrs()[0])? == 0, "{tasks} tasks do not stay in memory; lower --tasks");
        }
        let begun = Instant::now();
        let rate = queue.take(tasks, None)? as f64 / begun.elapsed().as_secs_f64();
        note(&format!("drain: {source:?}, {rate:.0} tasks/s"));
        Ok(rate)
    };
    let mut rows = String::new();
    for (name, tasks, keys) in [
        ("without keys", sizes.tasks.unwrap_or(TASKS), Keys::None),
        ("one fairness key", KEYED_TASKS, Keys::Fairness),
        ("10,000 ordering keys", KEYED_TASKS, Keys::Ordering),
    ] {
        let (mut from_memory, mut from_disk) = (Vec::new(), Vec::new());
        for _ in 0..if bench.quick { 1 } else { sizes.rounds } {
            from_memory.push(rate(Source::Memory, tasks, keys)?);
            from_disk.push(rate(Source::Disk, tasks, keys)?);
        }
        let ratio = median(from_disk.iter().zip(&from_memory).map(|(disk, memory)| disk / memory).collect());
        let [memory, disk] = [from_memory, from_disk].map(|rates| thousands(median(rates) as u64));
        writeln!(rows, "| {name} | {} | {memory} | {disk} | {ratio:.2} |", thousands(tasks))?;
    }
    Ok(format!(
        "### Draining from disk\n\n\
         Workers claim and complete the saved tasks of {count} node(s), 100 at a time. The operating system has the \
         file in its cache.\nEach figure is the median of the rounds. For the drain from disk, the memory budget \
         is 256 MiB.\n\n\
         | tasks | number | from memory, tasks/s | from disk, tasks/s | ratio |\n|---|--:|--:|--:|--:|\n{rows}"
    ))
}

/// Measures the requests of other queues beside a long queue and beside a short one, in alternating runs.
pub(super) fn other_queue(bench: &Bench, sizes: &Sizes) -> Result<String> {
    let (tasks, count, rate) = (sizes.tasks.unwrap_or(TASKS), sizes.nodes, sizes.rate);
    let start = |name: &str| -> Result<(Nodes, Queue)> {
        let mut nodes = Nodes::new(&bench.codeq, name, count, MEMORY_BYTES)?;
        nodes.start()?;
        let queue = Queue::new(nodes.addrs(), name, Shape::plain(WAITING_PAYLOAD_BYTES, 100));
        Ok((nodes, queue))
    };
    let (short, long) = (start("bench-short")?, start("bench-long")?);
    note(&format!("other queue: creating {tasks} tasks"));
    long.1.fill(tasks, None)?;
    long.0.save()?;
    wait_until_paged(&long.0.addrs(), tasks / 2)?;
    let seconds = bench.duration(PHASE).as_secs();
    let (mut ratios, mut rows) = ([Vec::new(), Vec::new()], String::new());
    for round in 1..=if bench.quick { 1 } else { sizes.rounds } {
        let of_short = fill_and_drain(&short, Turns { count: seconds, tasks: rate, rate })?;
        let of_long = fill_and_drain(&long, Turns { count: 1, tasks: seconds * rate, rate })?;
        for (place, phase) in ["fill", "drain"].into_iter().enumerate() {
            let (short, long) = (of_short[place].ms(99), of_long[place].ms(99));
            let row = format!("| {round} | {phase} | {short:.1} | {long:.1} | {:.2} |", long / short);
            note(&row);
            writeln!(rows, "{row}")?;
            ratios[place].push(long / short);
        }
    }
    let [fill, drain] = ratios.map(median);
    Ok(format!(
        "### Other queues beside a backlog\n\n\
         The p99 of creations in other queues, on {count} node(s) with 256 MiB each, while one queue is filled and \
         drained at {} tasks/s for {seconds} s each.\nThe long queue never has fewer than {} tasks. The short one \
         alternates between fill and drain every second.\n\
         Median ratios: **{fill:.2}** during the fill and **{drain:.2}** during the drain.\n\n\
         | round | during the | short queue, ms | long queue, ms | ratio |\n|--:|---|--:|--:|--:|\n{rows}",
        thousands(rate),
        thousands(tasks),
    ))
}

/// Each turn creates `tasks` and then completes as many, at `rate` per second.
#[derive(Clone, Copy)]
struct Turns {
    count: u64,
    tasks: u64,
    rate: u64,
}

/// Returns the waits of another client during the fills and during the drains.
fn fill_and_drain((nodes, queue): &(Nodes, Queue), Turns { count, tasks, rate }: Turns) -> Result<[Waits; 2]> {
    // A follower adds a hop, so both clusters are measured at their leaders.
    let servers = [nodes.addrs()[nodes.leader()?]];
    let (mut fills, mut drains, begun) = (Waits::default(), Waits::default(), Instant::now());
    for _ in 0..count {
        fills.merge(beside(&servers, || queue.fill(tasks, Some(rate)))?.1);
        drains.merge(beside(&servers, || queue.take(tasks, Some(rate)))?.1);
    }
    let reached = (2 * count * tasks) as f64 / begun.elapsed().as_secs_f64();
    note(&format!("other queue: the load reached {reached:.0} of {rate} tasks/s"));
    // The last checkpoint must not disturb the other cluster.
    nodes.save()?;
    Ok([fills, drains])
}
