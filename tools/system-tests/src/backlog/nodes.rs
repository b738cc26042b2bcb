//! One node or three with a hard limit of memory, on the disk of the build folder, and the figures of their use.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use harness::{PATIENCE, eventually, printed, processor_seconds, status_bytes};

use crate::backlog::queue::Queue;
use crate::cap::MemoryCap;
use crate::cluster::{Ailments, Cluster, NAMES, NODES};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

/// Nodes with the default settings, except that requests may have as many tasks as possible.
pub struct Nodes {
    /// Declared first, so that the nodes end before their control groups. A single node uses its first place.
    cluster: Cluster,
    caps: Vec<MemoryCap>,
    /// Further arguments for the nodes that start from now on.
    pub options: Vec<&'static str>,
    /// Whether a single node refuses tasks when the disk of this machine is almost full.
    pub(super) watches_disk: bool,
    /// The time in which a member must catch up.
    pub(super) patience: Duration,
}

/// The figures of a start, until all nodes are ready.
pub struct Start {
    took: Duration,
    /// The anonymous memory of the largest node.
    pub(super) mib: f64,
    /// The mean over the nodes.
    pub(super) processor_seconds: f64,
}

impl Nodes {
    /// Prepares the nodes without starting them.
    ///
    /// # Errors
    /// Fails if `count` is neither 1 nor 3, or without a C compiler.
    pub fn new(codeq: &Path, name: &str, count: usize, memory_bytes: u64) -> Result<Nodes> {
        ensure!(count == 1 || count == NODES, "the number of nodes is {count}; use 1 or {NODES}");
        Ok(Nodes {
            cluster: Cluster::new(codeq, name, false)?.with_defaults().with_ailments()?,
            caps: NAMES[..count].iter().map(|node| MemoryCap::new(&format!("{name}-{node}"), memory_bytes)).collect(),
            options: vec!["--limits-batch-create=1000", "--limits-batch-claim=100"],
            watches_disk: false,
            patience: PATIENCE,
        })
    }

    /// The HTTP addresses of the nodes.
    pub fn addrs(&self) -> Vec<SocketAddr> {
        (0..self.caps.len()).map(|place| self.cluster.addr(place)).collect()
    }

    /// Waits for a leader and returns its place.
    ///
    /// # Errors
    /// Fails after [`PATIENCE`].
    pub fn leader(&self) -> Result<usize> {
        if self.caps.len() == 1 { Ok(0) } else { self.cluster.leader() }
    }

    /// Starts all nodes and waits until they are ready.
    ///
    /// # Errors
    /// Fails if a node does not start.
    pub fn start(&mut self) -> Result<Start> {
        let (begun, count) = (Instant::now(), self.caps.len());
        (0..count).try_for_each(|place| self.spawn(place))?;
        self.wait_until_whole()?;
        let seconds = (0..count).map(|place| processor_seconds(self.cluster.process(place)?)).sum::<Result<f64>>()?;
        Ok(Start { took: begun.elapsed(), mib: self.memory_mib()?, processor_seconds: seconds / count as f64 })
    }

    /// Kills all nodes and starts them again.
    ///
    /// # Errors
    /// Fails if a node has exited or does not start.
    pub fn restart(&mut self) -> Result<Start> {
        (0..self.caps.len()).try_for_each(|place| self.cluster.kill(place))?;
        self.start()
    }

    /// Restarts all nodes with wall clocks that show the end of an outage of this length.
    pub(super) fn restart_later(&mut self, outage: Duration) -> Result<()> {
        let ailments = Ailments { clock_seconds: outage.as_secs().cast_signed(), ..Ailments::default() };
        for place in 0..self.caps.len() {
            self.cluster.kill(place)?;
            self.cluster.afflict(place, ailments)?;
        }
        // The drain begins while the delayed tasks become ready.
        (0..self.caps.len()).try_for_each(|place| self.spawn(place))
    }

    /// Makes all nodes write a checkpoint.
    ///
    /// # Errors
    /// Fails if a node writes none.
    pub fn save(&self) -> Result<()> {
        eventually(PATIENCE, || self.cluster.command(0, &["snapshot", "trigger", "--timeout", "2m"])).map(drop)
    }

    /// Saves a backup, which the command also verifies, and deletes it.
    pub(super) fn back_up(&mut self, queue: &Queue) -> Result<()> {
        let file = self.cluster.folder().within("backup.tar");
        let mut save = Command::new(self.cluster.program());
        save.args(["snapshot", "save"]).arg(&file).env_clear();
        save.args(["--timeout", "2m", "--endpoints", &self.cluster.addr(0).to_string()]);
        let (saved, _) = self.watch("backup", queue, || printed(&mut save))?;
        println!("{}", saved.trim_end());
        Ok(std::fs::remove_file(file)?)
    }

    /// Replaces a follower by an empty node, and waits until that one votes.
    pub(super) fn replace_follower(&mut self) -> Result<()> {
        let (begun, place) = (Instant::now(), Cluster::others(self.cluster.leader()?)[0]);
        println!("replacing {}", NAMES[place]);
        self.cluster.kill(place)?;
        self.cluster.wipe(place)?;
        self.spawn(place)?;
        let peak = self.wait_until_whole()?;
        println!("replacement: took {:.1?}; peak memory {peak:.0} MiB", begun.elapsed());
        Ok(())
    }

    /// Completes `count` tasks. After half of them, kills the leader and starts it again.
    pub(super) fn take_and_kill_leader(&mut self, queue: &Queue, count: u64) -> Result<()> {
        let mut kill_at = Some(queue.delivered() + count / 2);
        let kill = |nodes: &mut Nodes| -> Result<()> {
            if kill_at.take_if(|at| queue.delivered() >= *at).is_none() {
                return Ok(());
            }
            let leader = nodes.leader()?;
            nodes.cluster.kill(leader)?;
            println!("killed the leader {}", NAMES[leader]);
            nodes.spawn(leader)
        };
        self.watch_with("drain", queue, || queue.take(count, None), kill)?;
        ensure!(kill_at.is_none(), "claims find no task: {queue}");
        self.wait_until_whole().map(drop)
    }

    /// Runs `work` and prints its progress. Also returns the peak of a node's memory, in MiB.
    pub(super) fn watch<T: Send>(
        &mut self,
        name: &str,
        queue: &Queue,
        work: impl FnOnce() -> Result<T> + Send,
    ) -> Result<(T, f64)> {
        self.watch_with(name, queue, work, |_| Ok(()))
    }

    /// Calls `meanwhile` at each sample, and after the end of `work`. If a node exits, all requests fail at once.
    fn watch_with<T: Send>(
        &mut self,
        name: &str,
        queue: &Queue,
        work: impl FnOnce() -> Result<T> + Send,
        mut meanwhile: impl FnMut(&mut Nodes) -> Result<()>,
    ) -> Result<(T, f64)> {
        let (begun, mut peak, mut next_print) = (Instant::now(), 0.0_f64, PRINT_INTERVAL);
        let outcome = std::thread::scope(|scope| {
            let working = scope.spawn(work);
            let mut is_over = false;
            while !is_over && queue.servers.check().is_ok() {
                std::thread::sleep(SAMPLE_INTERVAL);
                is_over = working.is_finished();
                queue.servers.abort_on(self.memory_mib().map(|mib| peak = peak.max(mib)));
                queue.servers.abort_on(meanwhile(self));
                if is_over || begun.elapsed() >= next_print {
                    next_print += PRINT_INTERVAL;
                    let verb = if is_over { "took" } else { "at" };
                    println!("{name}: {verb} {:.1?}; peak memory {peak:.0} MiB; {queue}", begun.elapsed());
                }
            }
            working.join().expect("no client panics")
        });
        Ok((queue.servers.check().and(outcome).with_context(|| format!("phase {name} ({queue})"))?, peak))
    }

    fn spawn(&mut self, place: usize) -> Result<()> {
        let mut command = self.caps[place].command(self.cluster.program());
        if self.caps.len() == 1 {
            command.args(["serve", "--http-addr", &self.cluster.addr(place).to_string()]);
            command.arg("--data-dir").arg(self.cluster.data(place));
            if !self.watches_disk {
                command.args(["--disk-low", "0", "--disk-critical", "0"]);
            }
        } else {
            self.cluster.arguments(&mut command, place);
        }
        command.args(&self.options);
        self.cluster.preload(&mut command, place);
        self.cluster.spawn_as(place, command)
    }

    /// Waits until all nodes are ready and have caught up. Returns the peak of a node's memory, in MiB.
    pub(super) fn wait_until_whole(&mut self) -> Result<f64> {
        let (count, mut peak) = (self.caps.len(), 0.0_f64);
        eventually(self.patience, || {
            match self.memory_mib() {
                Ok(mib) => peak = peak.max(mib),
                Err(exited) => return Ok(Err(exited)),
            }
            for (place, name) in NAMES.iter().enumerate().take(count) {
                let ready = self.cluster.get(place, "/readyz")?;
                ensure!(ready.status == 200, "{name} is not ready: {ready}");
            }
            ensure!(count == 1 || self.cluster.is_whole(), "a member has not caught up");
            Ok(Ok(peak))
        })?
    }

    /// Returns the anonymous memory of the largest node.
    fn memory_mib(&mut self) -> Result<f64> {
        let mut most = 0_u64;
        for (place, name) in NAMES.iter().enumerate().take(self.caps.len()) {
            let exited = |_| anyhow!("{name} has exited; if its log names no cause, it has exceeded its memory");
            most = most.max(status_bytes(self.cluster.process(place)?, "RssAnon").map_err(exited)?);
        }
        Ok(most as f64 / (1024.0 * 1024.0))
    }
}

impl fmt::Display for Start {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ready after {:.2?}, processor time {:.2} s, {:.0} MiB", self.took, self.processor_seconds, self.mib)
    }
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
