//! What a node occupies.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use anyhow::Result;

use crate::age::servers::Servers;

/// Each measure, with what an idle node may have beyond a new one. Queues and their policies remain.
const MEASURES: [(&str, u64); 6] =
    [("tables", 0), ("rows", 100), ("files", 12), ("MiB of disk", 32), ("MiB of memory", 48), ("descriptors", 32)];

/// The largest values among the nodes.
#[derive(Clone, Copy, Default)]
pub(super) struct Footprint([u64; MEASURES.len()]);

impl Footprint {
    pub(super) fn of(servers: &Servers) -> Result<Footprint> {
        let cluster = &servers.cluster;
        harness::eventually(harness::PATIENCE, || cluster.command(0, &["snapshot", "trigger"]))?;
        let mut most = Footprint::default();
        for place in 0..servers.count {
            let (data, process) = (cluster.data(place), cluster.process(place)?);
            let tables = cluster.command(place, &["debug", "db", "tables", "--data-dir", &data.to_string_lossy()])?;
            let rows: Vec<u64> =
                tables.lines().filter_map(|line| line.split_whitespace().last()?.parse().ok()).collect();
            let files = sizes(data);
            let values = [
                rows.len() as u64,
                rows.iter().sum(),
                files.len() as u64,
                files.iter().sum::<u64>() >> 20,
                harness::status_bytes(process, "RssAnon")? >> 20,
                std::fs::read_dir(format!("/proc/{process}/fd"))?.count() as u64,
            ];
            most.0.iter_mut().zip(values).for_each(|(most, value)| *most = value.max(*most));
        }
        Ok(most)
    }

    pub(super) fn is_like(&self, new: &Footprint) -> bool {
        MEASURES.iter().enumerate().all(|(place, (_, more))| self.0[place] <= new.0[place] + more)
    }
}

impl std::fmt::Display for Footprint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let parts: Vec<_> = self.0.iter().zip(MEASURES).map(|(value, (name, _))| format!("{value} {name}")).collect();
        f.write_str(&parts.join(", "))
    }
}

/// Returns the disk space of each file below a path, in bytes. Files can vanish meanwhile.
fn sizes(path: &Path) -> Vec<u64> {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| sizes(&entry.path())).collect(),
        Err(_) => path.metadata().iter().map(|file| file.blocks() * 512).collect(),
    }
}
