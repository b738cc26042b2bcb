//! What all scenarios share: their settings, and the load under which they inject faults.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;
use base::rng::SplitMix;

use crate::cluster::Cluster;
use crate::load::verdict::{judge, wait_until_drained};
use crate::load::{self, Shared};

/// Settings that all scenarios share.
pub(super) struct Run {
    pub(super) codeq: PathBuf,
    pub(super) seed: u64,
    pub(super) connections: u16,
    pub(super) rounds: Option<u32>,
    pub(super) quick: bool,
}

/// Queues that the load's tasks are spread over.
pub(super) const COMMANDS: u64 = 6;

impl Run {
    pub(super) fn rounds(&self, quick: u32, long: u32) -> u32 {
        self.rounds.unwrap_or(if self.quick { quick } else { long })
    }

    pub(super) fn rng(&self) -> SplitMix {
        SplitMix::new(self.seed)
    }

    pub(super) fn codeq(&self) -> &Path {
        &self.codeq
    }

    /// Starts the nodes that are not running and puts them under load while `faults` runs. Then drains the load, kills
    /// and restarts all nodes, and compares their data with what they had acknowledged.
    ///
    /// # Errors
    /// Fails if `faults` fails, an acknowledged operation is missing or took effect twice, or a response breaks the
    /// protocol.
    pub(super) fn under_load<T>(
        &self,
        cluster: &mut Cluster,
        faults: impl FnOnce(&mut Cluster, &Shared) -> Result<T>,
    ) -> Result<T> {
        cluster.start_all()?;
        let addrs = cluster.addrs();
        let shared = Shared::new(COMMANDS, &addrs);
        let (result, ledger) = load::run(&shared, self.seed, self.connections, || {
            // The nodes need some data before the first fault.
            std::thread::sleep(WARM_UP);
            let result = faults(cluster, &shared)?;
            cluster.start_all()?;
            shared.drain();
            wait_until_drained(addrs[0], COMMANDS)?;
            Ok(result)
        })?;
        cluster.restart_all()?;
        judge(&ledger, &addrs, COMMANDS)?;
        Ok(result)
    }
}

/// Time under load before the first fault.
const WARM_UP: Duration = Duration::from_millis(500);

/// Time under load between two faults, in milliseconds: the minimum, and the range of the random part.
const CALM_MS: (u64, u64) = (100, 700);

/// Waits while the load runs undisturbed.
pub(super) fn calm(rng: &mut SplitMix) {
    std::thread::sleep(Duration::from_millis(CALM_MS.0 + rng.below(CALM_MS.1)));
}
