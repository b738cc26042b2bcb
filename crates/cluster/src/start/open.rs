//! Opens a node's stored data: its log and the checkpoint of each shard.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::ShardId;
use base::machine::{ShardInfo, StateMachine};
use consensus::LostLog;
use replica::forming::{ClusterId, Proposal};
use replica::{RestoreShard, first_checkpoint, restore};
use storage::StorageError;
use storage::aside::checkpoint_file;
use storage::checkpoint::{Checkpoint, MemoryCheckpoint, RowReader, Snapshots, SqliteCheckpoint};
use storage::disk::Disk;
use storage::identity::Identity;
use storage::wal::{Options, Wal};

use crate::checkpoints::readers::{READERS, checkpoint_name, readers, retry_while_locked};
use crate::errors::NodeError;
use crate::health::full_disk::FullDisk;

/// Size of the first segment of a new log, in bytes. A node with little load needs no more.
const FIRST_SEGMENT_BYTES: u64 = 1 << 20;

/// The opened data of a node.
pub(crate) struct StoredData<S, D: Disk> {
    pub(crate) wal: Wal<D>,
    pub(crate) shards: BTreeMap<ShardId, RestoreShard<S>>,
    pub(crate) checkpoints: BTreeMap<ShardId, Box<dyn Checkpoint>>,
    pub(crate) readers: [BTreeMap<ShardId, Box<dyn RowReader>>; READERS],
    pub(crate) snapshots: BTreeMap<ShardId, Arc<dyn Snapshots>>,
}

/// Opens log and checkpoints, and restores every shard's state. The disks are the folder of the log and the data
/// directory.
pub(crate) fn open<S: StateMachine, D: Disk>(
    [disk, directory]: [D; 2],
    full: &FullDisk,
    identity: &Identity,
    founding: Option<&Proposal>,
    segment_bytes: u64,
    mut progress: impl FnMut(String),
) -> Result<StoredData<S, D>, NodeError> {
    progress("reading the log".into());
    let options = Options { first_segment_bytes: FIRST_SEGMENT_BYTES, segment_bytes };
    let (folder, extent) = (full.directory.as_deref(), identity.log_extent(directory));
    let open_log = || {
        let open = if full.measures_critical() { Wal::open_conserving } else { Wal::open };
        open(disk.clone(), extent.clone(), options).inspect_err(|error| note_wait(error, &mut progress))
    };
    let (wal, mut recovered) = full.retry(open_log).map_err(NodeError::Storage)?;
    if recovered.torn_bytes > 0 {
        tracing::info!(
            event = "storage.tail_cut",
            bytes = recovered.torn_bytes,
            "removed an incomplete write from the end of the log; it was never acknowledged"
        );
    }
    let mut opened = StoredData {
        wal,
        shards: BTreeMap::new(),
        checkpoints: BTreeMap::new(),
        readers: Default::default(),
        snapshots: BTreeMap::new(),
    };
    for number in 0..identity.shards {
        let shard = ShardId(number);
        progress(format!("loading the checkpoint of shard {number}, {} in all", identity.shards));
        let file = folder.map(|folder| checkpoint_file(folder, shard));
        let name = checkpoint_name(folder, shard);
        let mut checkpoint: Box<dyn Checkpoint> = match &file {
            Some(file) => {
                let attempt = || {
                    let opened = retry_while_locked(|| SqliteCheckpoint::open(file, S::schema()));
                    opened.inspect_err(|error| note_wait(error, &mut progress))
                };
                Box::new(full.retry(attempt).map_err(NodeError::Storage)?)
            }
            None => Box::new(MemoryCheckpoint::new(S::schema())),
        };
        let log = recovered.shards.remove(&shard).unwrap_or_default();
        let info = ShardInfo { shard, incarnation: identity.cluster_incarnation };
        let restored = restore(info, &mut *checkpoint, &name, log, |checkpoint| {
            let meta = first_checkpoint(founding, ClusterId(identity.cluster));
            retry_while_locked(|| checkpoint.commit(&meta)).map(|()| meta)
        });
        let readers = readers(&*checkpoint).map_err(NodeError::Storage)?;
        for (all, reader) in opened.readers.iter_mut().zip(readers) {
            all.insert(shard, reader);
        }
        opened.snapshots.insert(shard, checkpoint.snapshots());
        opened.checkpoints.insert(shard, checkpoint);
        opened.shards.insert(shard, restored.map_err(NodeError::Storage)?);
    }
    Ok(opened)
}

fn note_wait(error: &StorageError, progress: &mut impl FnMut(String)) {
    if error.is_full() {
        progress("waiting for free disk space".into());
    }
}

/// The error for a shard's log that lacks required entries.
pub(crate) fn lost_log(folder: Option<&Path>, shard: ShardId, lost: LostLog) -> NodeError {
    let file = folder.map_or_else(|| "the log in memory".into(), |folder| folder.join("wal").display().to_string());
    NodeError::Storage(replica::lost_log(file, shard, lost))
}
