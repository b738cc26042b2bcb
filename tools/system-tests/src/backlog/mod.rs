//! Fills nodes that have little memory with a backlog, measures their memory and their start, and drains them while
//! leaders are killed. `docs/internals/faults.md` lists the steps.
//!
//! Reading order: `queue` (the clients), `requests`, `keys`, `middle`. An upgrade scenario and the benchmarks use
//! the same clients.

mod keys;
mod middle;
mod queue;
mod requests;

use std::num::NonZeroU64;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use harness::PATIENCE;

pub use crate::backlog::keys::Keys;
pub use crate::backlog::queue::{Queue, Shape};
use crate::backlog::requests::{DELAY, DiskFull};
pub use crate::backlog::requests::{paged_tasks, wait_until_paged};
use crate::cluster::{Ailments, Cluster, NAMES, NODES};
pub use crate::nodes::{Nodes, Start};

const NAME: &str = "backlog";

const TASKS: u64 = 10_000_000;

/// The number of customers with one task each, beside the one that floods the queue.
const SMALL_CUSTOMERS: u64 = 1_000;

/// The number of tasks whose creation is timed, at the beginning and at the end of a fill.
const TIMED_TASKS: u64 = 100_000;

/// The hard limit of each node's memory.
pub const MEMORY_BYTES: u64 = 256 << 20;

/// A node with that memory holds fewer saved tasks than this.
const RESIDENT_TASKS_MAX: u64 = 70_000;

/// The bound on the memory of the whole backlog, as a multiple of that of a tenth.
const RATIO_MAX: f64 = 1.3;

/// The manual says that the filter of an idempotency key takes 2.3 bytes.
const FILTER_MIB_PER_KEY: f64 = 2.3 / (1 << 20) as f64;

const FIGURES: [&str; 3] =
    ["peak memory of the fill, MiB", "memory after a start, MiB", "processor time of a start, s"];

/// The options of a run.
#[derive(Args)]
pub struct BacklogOptions {
    /// Number of tasks. With fairness or ordering keys, the default is three million.
    #[arg(long, default_value_t = TASKS, value_parser = clap::value_parser!(u64).range(20_000..))]
    #[arg(default_value_ifs = [("keys", "fairness", "3000000"), ("keys", "ordering", "3000000")])]
    tasks: u64,
    /// The key that each task has.
    #[arg(long, value_enum, default_value_t = Keys::None)]
    keys: Keys,
    /// Number of nodes: 1 or 3.
    #[arg(long, default_value_t = NODES)]
    nodes: usize,
    /// Number of starts whose figures are averaged.
    #[arg(long, default_value = "5")]
    starts: NonZeroU64,
    /// Number of leaders that are killed during the drain.
    #[arg(long, default_value_t = 5)]
    kills: u64,
    /// Take no backup. It needs twice the disk space of a node.
    #[arg(long)]
    no_backup: bool,
    /// Replace no node.
    #[arg(long)]
    no_replace: bool,
    /// Only fill one node, until it has all tasks or reports a full disk, and restart it.
    #[arg(long, conflicts_with_all = ["nodes", "kills", "no_backup", "no_replace"])]
    fill_only: bool,
}

/// Runs the test, and prints each figure at once.
///
/// # Errors
/// Fails if a node exits, if a task is lost, repeated or out of order, or if the memory grows with the backlog.
pub fn test(codeq: &Path, options: &BacklogOptions) -> Result<()> {
    run(codeq, options).with_context(|| format!("the nodes' logs are in {}", Cluster::logs(NAME).display()))
}

fn run(codeq: &Path, options: &BacklogOptions) -> Result<()> {
    let mut nodes = Nodes::new(codeq, NAME, if options.fill_only { 1 } else { options.nodes }, MEMORY_BYTES)?;
    nodes.cluster = nodes.cluster.with_ailments()?;
    nodes.cluster.has_disk_thresholds = options.fill_only;
    // A snapshot reports no progress, so the patience grows with its size.
    nodes.patience = PATIENCE * u32::try_from(1 + options.tasks / 1_000_000)?;
    nodes.start()?;
    let shape = if options.keys == Keys::None { Shape::half_delayed() } else { Shape::plain(16, 1_000) };
    let queue = Queue::new(nodes.addrs(), NAME, shape.with(options.keys));
    if options.keys == Keys::Fairness {
        // The flood has the first turn, and the next one after all others.
        queue.add_early(0, 1, |_| "flood".to_owned())?;
    }
    let timed = TIMED_TASKS.min(options.tasks / 20);
    let first_rate = creation_rate(&mut nodes, &queue, timed)?;
    let tenth = grow(&mut nodes, &queue, options.tasks / 10, options)?;
    let whole = grow(&mut nodes, &queue, options.tasks, options)?;
    let mut grown = Vec::new();
    let filters_mib = if options.keys == Keys::Idempotency { options.tasks as f64 * FILTER_MIB_PER_KEY } else { 0.0 };
    for ((name, tenth), whole) in FIGURES.into_iter().zip(tenth).zip(whole) {
        println!("{name}: {tenth:.2}, then {whole:.2}; ratio {:.2}", whole / tenth);
        grown.extend((name.ends_with("MiB") && whole - filters_mib > tenth * RATIO_MAX).then_some(name));
    }
    if options.fill_only {
        return Ok(());
    }
    let last_rate = creation_rate(&mut nodes, &queue, timed)?;
    let warm_rate = creation_rate(&mut nodes, &queue, timed)?;
    for (rate, when) in [(last_rate, "directly after a start"), (warm_rate, "afterwards")] {
        println!("creations per second: {first_rate:.0}, then {rate:.0} {when}; ratio {:.2}", rate / first_rate);
    }
    println!("{}", queue.servers.ledger());
    match options.keys {
        Keys::None => nodes.watch("list, read, edit and cancel", &queue.servers, || middle::check(&queue))?.0,
        Keys::Fairness => queue.add_early(1, SMALL_CUSTOMERS, |number| format!("customer-{number}"))?,
        Keys::Ordering => {}
        Keys::Idempotency => println!("{} repeated keys have returned their waiting tasks", queue.repeat_keys()?),
    }
    if !options.no_backup {
        // The command also verifies the backup.
        let file = nodes.cluster.folder().within("backup.tar").display().to_string();
        print!("{}", nodes.watch("backup", &queue.servers, || nodes.run(["snapshot", "save", &file]))?.0);
        std::fs::remove_file(file)?;
    }
    if !options.no_replace && options.nodes == NODES {
        let (begun, peak) = (Instant::now(), nodes.replace(Cluster::others(nodes.leader()?)[0])?);
        println!("replacement: took {:.1?}; peak memory {peak:.0} MiB", begun.elapsed());
        queue.check_counts()?;
    }
    // The wall clocks show the end of a long outage, and the drain begins while the delayed tasks become ready.
    nodes.kill_all()?;
    let later = Ailments { clock_seconds: DELAY.as_secs().cast_signed() + 3_600, ..Ailments::default() };
    (0..options.nodes).try_for_each(|place| nodes.cluster.afflict(place, later))?;
    nodes.spawn_all()?;
    for _ in 0..options.kills {
        take_and_kill_leader(&mut nodes, &queue, options.tasks / (options.kills + 1))?;
    }
    let (lost, _) = nodes.watch("drain", &queue.servers, || queue.drain())?;
    println!("each task was delivered once and in order; {lost} returned after a claim without a response");
    if options.keys == Keys::Idempotency {
        println!("{} repeated keys have returned their completed tasks", queue.repeat_keys()?);
    }
    // A tenth of a smaller backlog does not fill the caches. Tasks that wait behind a key keep some bytes in memory.
    let is_bounded = options.tasks >= TASKS && matches!(options.keys, Keys::None | Keys::Idempotency);
    ensure!(grown.is_empty() || !is_bounded, "these ratios exceed {RATIO_MAX}: {}", grown.join("; "));
    Ok(())
}

/// Creates `count` tasks, and returns their number per second. The time includes their checkpoint.
fn creation_rate(nodes: &mut Nodes, queue: &Queue, count: u64) -> Result<f64> {
    let begun = Instant::now();
    nodes.watch("fill", &queue.servers, || queue.fill(count, None))?;
    nodes.save()?;
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}

/// Completes `count` tasks. After half of them, kills the leader and starts it again.
fn take_and_kill_leader(nodes: &mut Nodes, queue: &Queue, count: u64) -> Result<()> {
    let kill_at = queue.delivered() + count / 2;
    std::thread::scope(|scope| {
        let workers = scope.spawn(|| queue.servers.abort_on(queue.take(count, None).map(drop)));
        let (leader, _) = nodes.watch("drain", &queue.servers, || {
            while queue.delivered() < kill_at && !workers.is_finished() {
                std::thread::sleep(Duration::from_millis(50));
            }
            ensure!(queue.delivered() >= kill_at, "claims find no task");
            nodes.leader()
        })?;
        println!("killing the leader {}", NAMES[leader]);
        queue.servers.abort_on(nodes.crash(leader));
        nodes.watch("drain", &queue.servers, || workers.join().map_err(|_| anyhow!("a worker panicked")))
    })?;
    nodes.wait_until_whole().map(drop)
}

/// Fills the queue up to `tasks`, restarts the nodes, and returns the [`FIGURES`].
fn grow(nodes: &mut Nodes, queue: &Queue, tasks: u64, options: &BacklogOptions) -> Result<[f64; 3]> {
    let ((), peak_mib) = nodes.watch("fill", &queue.servers, || match queue.fill(tasks - queue.created(), None) {
        Err(error) if options.fill_only && error.is::<DiskFull>() => {
            println!("{error}");
            Ok(())
        }
        filled => filled,
    })?;
    // The fill needs only a majority, so a follower can be a whole snapshot behind.
    let peak_mib = peak_mib.max(nodes.wait_until_whole()?);
    let tasks = queue.created();
    wait_until_paged(&nodes.addrs(), tasks.saturating_sub(RESIDENT_TASKS_MAX))?;
    // This start replays a log of any length, so the ratios use the later ones.
    println!("{tasks} tasks, start after the fill: {}", nodes.restart()?);
    nodes.save()?;
    let (mut mib, mut seconds) = (0.0, 0.0);
    for _ in 0..options.starts.get() {
        let start = nodes.restart()?;
        println!("{tasks} tasks, start after a checkpoint: {start}");
        mib += start.mib;
        seconds += start.processor_seconds;
    }
    queue.check_counts()?;
    if tasks > RESIDENT_TASKS_MAX {
        // More than either half, so ready and delayed tasks are both on disk.
        wait_until_paged(&nodes.addrs(), tasks / 4 * 3)?;
    }
    let starts = options.starts.get() as f64;
    Ok([peak_mib, mib / starts, seconds / starts])
}
