//! The checkpoints of this node that are known to be damaged. Any thread that reads a checkpoint notes damage here; the
//! loop acts on it (`driver::illness`).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Instant;

use base::{Index, ShardId};
use parking_lot::Mutex;
use replica::disputes::Record;
use storage::StorageError;
use storage::aside::{checkpoint_file, keep_damaged};

use crate::checkpoints::readers::checkpoint_name;

/// The damage of a node's checkpoints.
pub(crate) struct Damage {
    /// The data directory. `None`: the checkpoints are in memory.
    directory: Option<PathBuf>,
    shards: u16,
    found: Mutex<BTreeMap<ShardId, Finding>>,
}

/// The latest damage that was found in a checkpoint.
#[derive(Clone)]
pub(crate) struct Finding {
    pub(crate) file: String,
    pub(crate) what: String,
    at: Instant,
    /// The rows may be readable, but the state differs from that of the majority.
    is_divergence: bool,
}

impl Damage {
    pub(crate) fn new(directory: Option<&Path>, shards: u16) -> Damage {
        Damage { directory: directory.map(Path::to_owned), shards, found: Mutex::default() }
    }

    /// Notes `error` if it is damage of a checkpoint file. Returns whether it is.
    pub(crate) fn note(&self, error: &StorageError) -> bool {
        let (StorageError::Damaged { file, what, .. }, Some(directory)) = (error, &self.directory) else {
            return false;
        };
        let is_named = |shard: &ShardId| checkpoint_file(directory, *shard).display().to_string() == *file;
        let Some(shard) = (0..self.shards).map(ShardId).find(is_named) else { return false };
        let finding = Finding { file: file.clone(), what: what.clone(), at: Instant::now(), is_divergence: false };
        self.found.lock().insert(shard, finding);
        true
    }

    /// Notes that the state of a shard differs from that of the majority. Call it with every tick: the scrub cannot see
    /// this damage, and would clear an older finding.
    pub(crate) fn note_divergence(&self, shard: ShardId, entry: Index) {
        let file = checkpoint_name(self.directory.as_deref(), shard);
        let what = format!("its state differs from that of the majority, or of a trusted member, after entry {entry}");
        self.found.lock().insert(shard, Finding { file, what, at: Instant::now(), is_divergence: true });
    }

    pub(crate) fn has_divergence(&self) -> bool {
        self.found.lock().values().any(|finding| finding.is_divergence)
    }

    /// The damaged checkpoints.
    pub(crate) fn all(&self) -> BTreeMap<ShardId, Finding> {
        self.found.lock().clone()
    }

    pub(crate) fn has(&self, shard: ShardId) -> bool {
        self.found.lock().contains_key(&shard)
    }

    /// Runs `copy`, which reads a shard's whole checkpoint, and notes the damage that it finds. Fails at once if the
    /// checkpoint is known to be damaged.
    pub(crate) fn unless_damaged<T>(
        &self,
        shard: ShardId,
        copy: impl FnOnce() -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if let Some(Finding { file, what, .. }) = self.all().remove(&shard) {
            return Err(StorageError::Damaged { file, offset: None, what });
        }
        copy().inspect_err(|error| {
            self.note(error);
        })
    }

    /// Forgets the damage of a checkpoint that was intact at `since`, unless damage was found later. Returns whether
    /// there was any to forget.
    pub(crate) fn clear(&self, shard: ShardId, since: Instant) -> bool {
        self.found.lock().extract_if(shard..=shard, |_, finding| finding.at <= since).count() > 0
    }

    /// Saves this node's part in the disputes of a shard.
    pub(crate) fn save_record(&self, shard: ShardId, record: &Record) -> Result<(), StorageError> {
        self.directory.iter().try_for_each(|directory| storage::dispute::write(directory, shard, &record.encode()))
    }

    /// Keeps a shard's checkpoint under another name if it is damaged. Call it before the checkpoint is replaced.
    pub(crate) fn keep_aside(&self, shard: ShardId) {
        let Some(directory) = self.directory.as_deref().filter(|_| self.has(shard)) else { return };
        match keep_damaged(directory, shard) {
            Ok(kept) => tracing::warn!(
                event = "storage.set_aside",
                shard = shard.0,
                "the damaged checkpoint remains as {}; delete it when you no longer need it",
                kept.display()
            ),
            // An intact member matters more than the evidence.
            Err(error) => tracing::warn!(event = "storage.set_aside", %error, "cannot keep the damaged checkpoint"),
        }
    }
}
