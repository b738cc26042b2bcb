//! One node or three with a hard limit of memory, and the figures of their use.

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use harness::{PATIENCE, eventually, processor_seconds, status_bytes};

use crate::cap::MemoryCap;
use crate::cluster::{Cluster, NAMES, NODES};
use crate::connections::Servers;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

/// Lines of each node's log that a failure shows.
const TAIL_LINES: usize = 15;

/// Nodes with the default settings, except that requests may have as many tasks as possible.
pub struct Nodes {
    /// Declared first, so that the nodes end before their control groups.
    pub(crate) cluster: Cluster,
    caps: Vec<MemoryCap>,
    /// Further arguments for the nodes that start from now on.
    pub options: Vec<&'static str>,
    /// The time in which a member must catch up.
    pub(crate) patience: Duration,
}

/// The figures of a start, until all nodes are ready.
pub struct Start {
    took: Duration,
    /// The anonymous memory of the largest node.
    pub(crate) mib: f64,
    /// The mean over the nodes.
    pub(crate) processor_seconds: f64,
}

impl Nodes {
    /// Prepares the nodes without starting them.
    ///
    /// # Errors
    /// Fails if `count` is neither 1 nor 3.
    pub fn new(codeq: &Path, name: &str, count: usize, memory_bytes: u64) -> Result<Nodes> {
        ensure!(count == 1 || count == NODES, "the number of nodes is {count}; use 1 or {NODES}");
        let cluster = Cluster::new(codeq, name, false)?.with_defaults();
        Ok(Nodes {
            cluster: if count == 1 { cluster.single() } else { cluster },
            caps: NAMES[..count].iter().map(|node| MemoryCap::new(&format!("{name}-{node}"), memory_bytes)).collect(),
            options: vec!["--limits-batch-create=1000", "--limits-batch-claim=100"],
            patience: PATIENCE,
        })
    }

    /// Gives each node a disk of its own, with the default thresholds of free space.
    pub(crate) fn on_disks(mut self, bytes: u64) -> Result<Nodes> {
        self.cluster.has_disk_thresholds = true;
        self.cluster.mount_disks(bytes)?;
        Ok(self)
    }

    /// The HTTP addresses of the nodes.
    pub fn addrs(&self) -> Vec<SocketAddr> {
        self.cluster.addrs()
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
        self.spawn_all()?;
        self.wait_until_whole()?;
        let seconds = (0..count).map(|place| processor_seconds(self.cluster.process(place)?)).sum::<Result<f64>>()?;
        Ok(Start { took: begun.elapsed(), mib: self.memory_mib()?, processor_seconds: seconds / count as f64 })
    }

    /// Kills all nodes and starts them again.
    ///
    /// # Errors
    /// Fails if a node has exited or does not start.
    pub fn restart(&mut self) -> Result<Start> {
        self.kill_all()?;
        self.start()
    }

    /// Starts all nodes without waiting.
    pub(crate) fn spawn_all(&mut self) -> Result<()> {
        (0..self.caps.len()).try_for_each(|place| self.spawn(place))
    }

    /// Sends SIGKILL to all nodes. Fails if one has already exited.
    pub(crate) fn kill_all(&mut self) -> Result<()> {
        (0..self.caps.len()).try_for_each(|place| self.cluster.kill(place))
    }

    /// Kills a node and starts it again, without waiting.
    pub(crate) fn crash(&mut self, place: usize) -> Result<()> {
        self.cluster.kill(place)?;
        self.spawn(place)
    }

    /// Makes all nodes write a checkpoint.
    ///
    /// # Errors
    /// Fails if a node writes none.
    pub fn save(&self) -> Result<()> {
        eventually(PATIENCE, || self.run(["snapshot", "trigger"])).map(drop)
    }

    /// Runs a `codeq` command that may take long, and returns its output.
    pub(crate) fn run<'a>(&self, arguments: impl IntoIterator<Item = &'a str>) -> Result<String> {
        self.cluster.command(0, &Vec::from_iter(arguments.into_iter().chain(["--timeout", "2m"])))
    }

    /// Runs the words of a command that a refusal has advised, and confirms a purge.
    pub(crate) fn run_advised<'a>(&self, words: impl IntoIterator<Item = &'a str>) -> Result<String> {
        let mut arguments = Vec::from_iter(words.into_iter().skip(1));
        if arguments.contains(&"purge") {
            arguments.push("--yes");
        }
        self.run(arguments)
    }

    /// Replaces a node by an empty one, and waits until that one votes. Returns the peak of a node's memory, in MiB.
    pub(crate) fn replace(&mut self, place: usize) -> Result<f64> {
        self.cluster.kill(place)?;
        self.cluster.wipe(place)?;
        self.spawn(place)?;
        self.wait_until_whole()
    }

    /// Returns the space that files take on the fullest disk.
    pub(crate) fn used_mib(&self) -> Result<u64> {
        self.cluster.disks.iter().try_fold(0, |most, disk| Ok((disk.used_bytes()? >> 20).max(most)))
    }

    /// Runs `work` and prints its progress. Also returns the peak of a node's memory, in MiB. If a node exits, all
    /// requests to `servers` fail at once.
    pub(crate) fn watch<T>(&self, name: &str, servers: &Servers, work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
        let (begun, mut next_print, mut peak, mut free) = (Instant::now(), PRINT_INTERVAL, 0.0_f64, None::<u64>);
        let mut sample = |is_over: bool| -> Result<()> {
            peak = peak.max(self.memory_mib()?);
            for disk in &self.cluster.disks {
                free = Some(disk.free_bytes()?.min(free.unwrap_or(u64::MAX)));
            }
            if is_over || begun.elapsed() >= next_print {
                next_print += PRINT_INTERVAL;
                let (verb, took) = (if is_over { "took" } else { "at" }, begun.elapsed());
                let disk = free.map(|bytes| format!("least free disk {} MiB; ", bytes >> 20)).unwrap_or_default();
                println!("{name}: {verb} {took:.1?}; peak memory {peak:.0} MiB; {disk}{}", servers.ledger());
            }
            Ok(())
        };
        let outcome = std::thread::scope(|scope| {
            let (_working, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                    servers.abort_on(sample(false));
                }
                servers.abort_on(sample(true));
            });
            work()
        });
        Ok((servers.check().and(outcome).with_context(|| format!("phase {name} ({})", servers.ledger()))?, peak))
    }

    /// Prints the end of each node's log.
    pub(crate) fn print_logs(&self) {
        for path in (0..self.caps.len()).map(|place| self.cluster.log(place)) {
            let log = std::fs::read_to_string(&path).unwrap_or_else(|error| error.to_string());
            println!("the end of {}:", path.display());
            log.lines().skip(log.lines().count().saturating_sub(TAIL_LINES)).for_each(|line| println!("    {line}"));
        }
    }

    fn spawn(&mut self, place: usize) -> Result<()> {
        let mut command = self.caps[place].command(self.cluster.program(place));
        if !self.cluster.disks.is_empty() {
            // The checks switch these limits off for other tests.
            command.env_remove("CODEQ_DISK_LOW").env_remove("CODEQ_DISK_CRITICAL");
        }
        self.cluster.spawn_as(place, command, &self.options)
    }

    /// Waits until all nodes are ready and have caught up. Returns the peak of a node's memory, in MiB.
    pub(crate) fn wait_until_whole(&self) -> Result<f64> {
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
    fn memory_mib(&self) -> Result<f64> {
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
