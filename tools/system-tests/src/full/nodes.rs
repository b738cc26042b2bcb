//! One node or three, each with a hard limit of memory and a disk of its own, and the figures of their use.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Folder, status_bytes};

use crate::cap::MemoryCap;
use crate::cluster::{Cluster, NAMES, NODES};
use crate::connections::Servers;
use crate::disks::Disk;
use crate::full::kinds::{CLAIM_COUNT_MAX, CREATE_COUNT_MAX, QUEUE};

const MEMORY_BYTES: u64 = 256 << 20;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);

/// Lines of each node's log that a failure shows.
const TAIL_LINES: usize = 15;

/// The nodes of a case.
pub(super) struct Nodes {
    /// Declared first, so that the nodes end before their disks are unmounted. A single node uses its first place.
    cluster: Cluster,
    disks: Vec<Disk>,
    caps: Vec<MemoryCap>,
    /// Holds the disks.
    _folder: Folder,
    /// The process ids of the running nodes.
    processes: Vec<u32>,
    pub(super) servers: Arc<Servers>,
}

/// The extremes over all nodes and phases, and the length of each phase.
#[derive(Default)]
pub(super) struct Figures {
    anonymous_bytes_max: u64,
    free_bytes_min: Option<u64>,
    phases: Vec<String>,
}

impl Nodes {
    /// Mounts the disks, without starting the nodes.
    pub(super) fn new(codeq: &Path, name: &str, count: usize, disk_bytes: u64) -> Result<Nodes> {
        ensure!(count == 1 || count == NODES, "the number of nodes is {count}; use 1 or {NODES}");
        let name = format!("full-{name}");
        let folder = Folder::new(&name)?;
        let mut cluster = Cluster::new(codeq, &name, false)?.with_defaults().with_disk_thresholds();
        let (mut disks, mut caps) = (Vec::new(), Vec::new());
        for (place, node) in NAMES.iter().enumerate().take(count) {
            let disk = Disk::mount(folder.within(node), disk_bytes)?;
            cluster.keeps_data_in(place, disk.folder().join("data"));
            disks.push(disk);
            caps.push(MemoryCap::new(&format!("{name}-{node}"), MEMORY_BYTES));
        }
        let servers = Servers::new((0..count).map(|place| cluster.addr(place)).collect(), QUEUE).into();
        Ok(Nodes { cluster, disks, caps, _folder: folder, processes: Vec::new(), servers })
    }

    /// Starts all nodes without waiting.
    pub(super) fn spawn(&mut self) -> Result<()> {
        for (place, cap) in self.caps.iter().enumerate() {
            let mut command = cap.command(self.cluster.program());
            // The checks switch these limits off for other tests.
            command.env_remove("CODEQ_DISK_LOW").env_remove("CODEQ_DISK_CRITICAL");
            if self.caps.len() == 1 {
                command.args(["serve", "--http-addr", &self.cluster.addr(place).to_string()]);
                command.arg("--data-dir").arg(self.cluster.data(place));
            } else {
                self.cluster.arguments(&mut command, place);
                command.args(["--election-timeout", "3s"]);
            }
            command.args(["--limits-batch-create", &CREATE_COUNT_MAX.to_string()]);
            command.args(["--limits-batch-claim", &CLAIM_COUNT_MAX.to_string()]);
            self.cluster.spawn_as(place, command)?;
            self.processes.push(self.cluster.process(place)?);
        }
        Ok(())
    }

    pub(super) fn wait_until_ready(&self) -> Result<()> {
        self.servers.connections().iter_mut().try_for_each(|connection| connection.get("/readyz").map(drop))
    }

    /// Sends SIGKILL to all nodes. Fails if one has already exited.
    pub(super) fn kill(&mut self) -> Result<()> {
        self.processes.clear();
        (0..self.caps.len()).try_for_each(|place| self.cluster.kill(place))
    }

    /// Runs a command line that begins with `codeq`.
    pub(super) fn run(&self, line: &str) -> Result<()> {
        let arguments: Vec<&str> = line.split_whitespace().skip(1).chain(["--timeout", "2m"]).collect();
        self.cluster.command(0, &arguments).map(drop)
    }

    /// Returns the space that files take on the fullest disk.
    pub(super) fn used_mib(&self) -> Result<u64> {
        self.disks.iter().try_fold(0_u64, |most, disk| Ok(most.max(disk.used_bytes()? >> 20)))
    }

    /// Runs `work` and measures the nodes meanwhile. If a node exits, the requests of `work` fail at once.
    pub(super) fn phase<T>(&self, name: &str, figures: &mut Figures, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let Nodes { processes, disks, servers, .. } = self;
        let begun = Instant::now();
        let sampled = &mut *figures;
        let outcome = std::thread::scope(move |scope| {
            let (_working, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                let mut is_working = true;
                while is_working {
                    is_working = ended.recv_timeout(SAMPLE_INTERVAL) == Err(RecvTimeoutError::Timeout);
                    servers.abort_on(sampled.sample(processes, disks));
                }
            });
            work()
        });
        figures.phases.push(format!("{name} {:.1}", begun.elapsed().as_secs_f64()));
        servers.check().and(outcome).with_context(|| format!("phase {name}"))
    }

    /// Prints the end of each node's log, and the status of the nodes that have exited.
    pub(super) fn print_logs(&mut self) {
        for (place, name) in NAMES.iter().enumerate().take(self.caps.len()) {
            if self.processes.get(place).is_some_and(|process| anonymous_bytes(*process).is_none()) {
                match self.cluster.wait_until_ended(place) {
                    Ok((Some(status), _)) => println!("{name} exited with status {status}"),
                    Ok((None, _)) => println!("a signal ended {name}, as it does at the limit of memory"),
                    Err(error) => println!("{name}: {error:#}"),
                }
            }
            let path = self.cluster.log(place);
            let log = std::fs::read_to_string(&path).unwrap_or_else(|error| error.to_string());
            let lines: Vec<&str> = log.lines().collect();
            let tail = lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n    ");
            println!("the end of {}:\n    {tail}", path.display());
        }
    }
}

impl Figures {
    fn sample(&mut self, processes: &[u32], disks: &[Disk]) -> Result<()> {
        for ((process, disk), name) in processes.iter().zip(disks).zip(NAMES) {
            let free = disk.free_bytes()?;
            self.free_bytes_min = Some(self.free_bytes_min.unwrap_or(free).min(free));
            let anonymous = anonymous_bytes(*process).with_context(|| format!("{name} has exited"))?;
            self.anonymous_bytes_max = self.anonymous_bytes_max.max(anonymous);
        }
        Ok(())
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (memory, free) = (self.anonymous_bytes_max >> 20, self.free_bytes_min.unwrap_or(0) >> 20);
        write!(f, "peak memory {memory} MiB; least free disk {free} MiB; seconds: {}", self.phases.join(", "))
    }
}

/// Returns the anonymous memory of a process, or `None` if it has exited.
fn anonymous_bytes(process: u32) -> Option<u64> {
    status_bytes(process, "RssAnon").ok()
}
