//! What a thread does when its write finds no free space: it takes the reserved space, and then waits for more.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use storage::StorageError;
use storage::space::{release, space};

use crate::config::Room;
use crate::health::alarms::AlarmKind;
use crate::health::state::HealthState;

/// Time between two readings of the free space.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A write is repeated when the free space has grown by this many bytes, and after this number of readings in any case.
const GROWTH_BYTES: u64 = 64 << 10;
const POLLS_MAX: u32 = 100;

/// The disk of a node, for the threads that write to it.
#[derive(Clone)]
pub(crate) struct FullDisk {
    /// `None`: the node stores its data in memory.
    pub(crate) directory: Option<PathBuf>,
    health: Arc<HealthState>,
    /// See [`crate::NodeConfig::disk_critical`].
    critical: Room,
}

impl FullDisk {
    pub(crate) fn new(health: Arc<HealthState>, directory: Option<&Path>, critical: Room) -> FullDisk {
        FullDisk { directory: directory.map(Path::to_owned), health, critical }
    }

    /// Like [`FullDisk::is_critical`], for a start, which can precede the first check of the alarms.
    pub(crate) fn measures_critical(&self) -> bool {
        let found = self.directory.as_deref().and_then(|directory| space(directory).ok());
        self.health.is_waiting_for_space() || found.is_some_and(|found| found.free < self.critical.of(found.total))
    }

    /// Returns whether the free space is below `storage.diskCritical`, or a write has found none.
    pub(crate) fn is_critical(&self) -> bool {
        self.health.alarms.is_raised(AlarmKind::SpaceCritical)
    }

    /// Repeats `attempt` until it finds space, or the node must stop.
    pub(crate) fn retry<T>(&self, mut attempt: impl FnMut() -> Result<T, StorageError>) -> Result<T, StorageError> {
        let mut waiting = None;
        loop {
            let error = match attempt() {
                Err(error) if error.is_full() => error,
                outcome => return outcome,
            };
            let Some(directory) = &self.directory else { return Err(error) };
            if waiting.replace(self.health.waiting_writers.clone()).is_none() {
                tracing::error!(
                    event = "storage.full",
                    "{error}; the node uses its reserve or waits for space, and loses nothing"
                );
                release(directory)?;
                continue;
            }
            let free = || space(directory).map_or(0, |space| space.free);
            let wanted = free() + GROWTH_BYTES;
            for _ in (0..POLLS_MAX).take_while(|_| free() < wanted) {
                if self.health.is_stopping.load(Ordering::Relaxed) {
                    return Err(error);
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        }
    }
}
