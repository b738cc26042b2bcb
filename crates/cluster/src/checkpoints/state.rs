//! Access to the checkpoints for threads other than their writer.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::{Millis, ShardId};
use parking_lot::Mutex;
use storage::checkpoint::Snapshots;

use crate::checkpoints::damage::Damage;
use crate::checkpoints::rows::Rows;
use crate::checkpoints::scans::Visibility;

pub(crate) struct CheckpointState {
    /// The source of copies, for backups and for other members.
    snapshots: Mutex<Arc<BTreeMap<ShardId, Arc<dyn Snapshots>>>>,
    /// `None` while the loop does not run.
    pub(crate) rows: Mutex<Option<Rows>>,
    pub(crate) visibility: Visibility,
    pub(crate) damage: Arc<Damage>,
    /// Time between the starts of two passes of the scrub. 0 disables it.
    pub(crate) scrub_interval: Millis,
}

impl CheckpointState {
    pub(crate) fn new(directory: Option<&Path>, shards: u16, scrub_interval: Millis) -> CheckpointState {
        CheckpointState {
            snapshots: Mutex::default(),
            rows: Mutex::default(),
            visibility: Visibility::default(),
            damage: Arc::new(Damage::new(directory, shards)),
            scrub_interval,
        }
    }

    /// Sets the checkpoints when the node begins to run.
    pub(crate) fn set_snapshots(&self, snapshots: BTreeMap<ShardId, Arc<dyn Snapshots>>) {
        *self.snapshots.lock() = Arc::new(snapshots);
    }

    /// The checkpoints of all shards; empty: they are not open yet.
    pub(crate) fn snapshots(&self) -> Arc<BTreeMap<ShardId, Arc<dyn Snapshots>>> {
        self.snapshots.lock().clone()
    }

    /// The checkpoint of a shard, once it is open.
    pub(crate) fn snapshots_of(&self, shard: ShardId) -> Option<Arc<dyn Snapshots>> {
        self.snapshots().get(&shard).cloned()
    }
}
