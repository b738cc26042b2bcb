//! Three nodes, each with a limit of memory and a small file system of its own.

use std::path::Path;

use anyhow::Result;
use harness::Folder;
use serde_json::json;

use crate::cap::MemoryCap;
use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::disks::Disk;

/// The node that is killed.
pub(super) const KILLED: usize = 0;
/// The node that loses its data.
const REPLACED: usize = 1;
/// The node that runs from the beginning to the end.
pub(super) const MEASURED: usize = 2;

/// The shortest times that the server accepts, so that a round lasts longer than what it stores.
const SETTINGS: [(&str, &str); 10] = [
    ("--shards", "2"),
    ("--queue-retention-completed", "1m"),
    ("--queue-retention-failed", "1m"),
    ("--queue-retention-dead-lettered", "1m"),
    ("--queue-idempotency-window", "1m"),
    ("--queue-backoff-policy", "fixed"),
    ("--queue-backoff-base", "500ms"),
    ("--limits-batch-claim", "100"),
    ("--webhook-targets", "127.0.0.0/8"),
    ("--backup-keep", "1"),
];

/// A cluster whose nodes have the default limits for their memory and disks.
pub(super) struct CappedCluster {
    /// Declared first, so that the nodes end before their disks are unmounted.
    pub(super) cluster: Cluster,
    pub(super) disks: Vec<Disk>,
    caps: [MemoryCap; NODES],
    /// The limit of each node.
    pub(super) memory_bytes: u64,
    /// Holds the disks and the backups.
    _folder: Folder,
}

impl CappedCluster {
    /// Mounts the disks and starts the nodes.
    pub(super) fn start(codeq: &Path, memory_bytes: u64, disk_bytes: u64) -> Result<CappedCluster> {
        let folder = Folder::new("soak")?;
        let mut cluster = Cluster::new(codeq, "soak", false)?.with_defaults().with_disk_thresholds();
        SETTINGS.iter().for_each(|(flag, value)| cluster.option(flag, value));
        let backups = folder.within("backups");
        std::fs::create_dir(&backups)?;
        cluster.option("--backup-dir", &backups.to_string_lossy());
        cluster.option("--backup-interval", "1m");
        let disks = NAMES.iter().map(|name| Disk::mount(folder.within(name), disk_bytes));
        let disks = disks.collect::<Result<Vec<_>>>()?;
        for (place, disk) in disks.iter().enumerate() {
            cluster.keeps_data_in(place, disk.folder().join("data"));
        }
        let caps = NAMES.map(|name| MemoryCap::new(name, memory_bytes));
        let mut nodes = CappedCluster { cluster, disks, caps, memory_bytes, _folder: folder };
        (0..NODES).try_for_each(|place| nodes.spawn(place))?;
        nodes.cluster.start_all()?;
        Ok(nodes)
    }

    /// Makes a node the leader of group 0.
    pub(super) fn lead(&self, place: usize) -> Result<()> {
        wait_until("the transfer of leadership", || {
            self.cluster.post(place, "/cluster/leader/transfer", &json!({ "to": NAMES[place] }))?;
            Ok(self.cluster.leader()? == place)
        })
    }

    /// Kills a node, starts it again, and waits until it has caught up.
    pub(super) fn restart(&mut self, place: usize) -> Result<()> {
        self.cluster.kill(place)?;
        self.spawn(place)?;
        self.cluster.start_all()
    }

    /// Replaces a node by an empty one, and waits until that one votes.
    pub(super) fn replace(&mut self) -> Result<()> {
        self.cluster.kill(REPLACED)?;
        self.cluster.wipe(REPLACED)?;
        self.spawn(REPLACED)?;
        self.cluster.start_all()
    }

    fn spawn(&mut self, place: usize) -> Result<()> {
        let mut command = self.caps[place].command(self.cluster.program());
        self.cluster.arguments(&mut command, place);
        self.cluster.spawn_as(place, command)
    }
}
