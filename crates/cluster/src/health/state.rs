//! A node's alarms and measurements, and the last health reports of the other members.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base::{Mono, ShardId};
use parking_lot::Mutex;
use replica::disputes::Testimony;
use replica::time::Agreement;
use replica::triage::DiskHealth;
use storage::identity::Identity;
use storage::space::Space;

use crate::config::Data;
use crate::health::alarms::Alarms;
use crate::health::report::{Measured, Report};

#[derive(Default)]
pub(crate) struct HealthState {
    /// Conditions that need an operator's attention.
    pub(crate) alarms: Alarms,
    /// The last health report of each member, and when it arrived.
    pub(crate) reports: Mutex<BTreeMap<u64, (Mono, Report)>>,
    /// How far the members' clocks are ahead of this node's, in milliseconds.
    pub(super) skews: Mutex<BTreeMap<u64, i64>>,
    /// The storage provider and the data directories.
    pub(crate) provider: String,
    pub(crate) paths: Vec<String>,
    /// Returns what the application tells the other members in each health report.
    pub(crate) notes: OnceLock<Box<dyn Fn() -> Vec<u8> + Send + Sync>>,
    /// Receives the notes of each health report of another member.
    pub(crate) on_notes: OnceLock<Box<dyn Fn(&[u8]) + Send + Sync>>,
    pub(crate) observed: Mutex<Observed>,
    /// The testimonies about the shards at the last tick.
    pub(crate) testimonies: Mutex<Vec<Testimony>>,
    /// This node was a party to a dispute at the last tick.
    pub(crate) has_dispute: AtomicBool,
    /// Disk space at the last check.
    pub(crate) space: Mutex<Space>,
    /// The limit of `space-low` and the size of SQLite's logs at that check, in bytes.
    pub(super) low_bytes: AtomicU64,
    pub(crate) sqlite_log_bytes: AtomicU64,
    /// See [`storage::checkpoint::Checkpoint::kept_bytes`].
    pub(crate) kept_bytes: Mutex<BTreeMap<ShardId, u64>>,
    /// The disk space that the last offered snapshot needs, in bytes, if this node lacked it.
    pub(crate) refused_snapshot: Mutex<Option<u64>>,
    /// Other measurements of the disk at the last check.
    pub(crate) measured: Mutex<Measured>,
    /// The time until which this node avoids leading, because it has stepped down.
    pub(crate) held_until: Mutex<base::Mono>,
    /// Each thread that waits for free space has a clone.
    pub(super) waiting_writers: Arc<()>,
    /// The node must stop, so they give up.
    pub(crate) is_stopping: AtomicBool,
    /// A member may be short of disk space: new tasks must be checked.
    pub(crate) lacks_room: AtomicBool,
    /// Memory in use at the last measurement, in bytes; 0: not measured.
    pub(super) memory_used: AtomicU64,
    /// The budget of that measurement, in bytes.
    pub(crate) memory_budget: AtomicU64,
    /// See [`crate::Handle::reserve`].
    pub(crate) reserved_memory: AtomicU64,
    pub(crate) reserved_disk: AtomicU64,
    /// See [`crate::Handle::expect_disk_use`].
    pub(crate) expected_disk: AtomicU64,
    /// See [`crate::Handle::set_unsaved_bytes`].
    pub(crate) unsaved_disk: AtomicU64,
    /// A member may be short of memory. Changes only while `reports` is locked.
    pub(super) may_lack_memory: AtomicBool,
    /// This node must free memory, although the cluster refuses new tasks already.
    pub(crate) is_short_of_memory: AtomicBool,
}

impl HealthState {
    pub(crate) fn new(data: &Data, identity: &Identity) -> HealthState {
        let paths = match data {
            Data::Directory(path) => vec![path.display().to_string()],
            Data::Memory => Vec::new(),
        };
        HealthState { provider: identity.provider.clone(), paths, ..HealthState::default() }
    }

    /// How far the other members' clocks were ahead of this node's at their last report, in milliseconds. The value
    /// includes the time that the report took to arrive.
    pub(crate) fn skews(&self) -> BTreeMap<u64, i64> {
        self.skews.lock().clone()
    }

    pub(crate) fn memory(&self) -> Option<u64> {
        Some(self.memory_used.load(Ordering::Relaxed)).filter(|used| *used > 0)
    }

    /// Makes the next call of `State::who_lacks_memory` examine the alarms. Call it after this node's have changed.
    pub(crate) fn suspect_lack_of_memory(&self) {
        let _reports = self.reports.lock();
        self.may_lack_memory.store(true, Ordering::Relaxed);
    }
}

/// What the loop has observed at its last tick.
#[derive(Clone, Copy, Default)]
pub(crate) struct Observed {
    pub(crate) disk: DiskHealth,
    pub(crate) agreement: Agreement,
    /// See [`replica::Replica::schedule_ahead`].
    pub(crate) schedule_ahead: Option<i64>,
}
