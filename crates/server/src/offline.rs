//! Functions on the data of a stopped server: backups, recovery, and inspection of checkpoints.

mod salvage;

use std::path::Path;

use base::{ScheduleTime, ShardId};
use cluster::StorageError;
pub use cluster::backup::{
    Consistency, Manifest, NewFile, SavedGroup, Verdict, WholeFile, consistency, inspect, verify, verify_stream,
};
pub use cluster::recovery::{CheckpointFile, Choice, NewCluster, Recovery, Survivor, checkpoint_file, choose};
use queue::admission::Footprint;
use queue::{QueueMachine, schema};

/// The memory that a recovery allows for each of: tasks that can be paged out, payloads, and unsaved changes. In bytes.
const RECOVERY_BYTES_MAX: u64 = 8 << 20;

/// Restores a backup into an empty directory, as a cluster with the single member `node`.
///
/// # Errors
/// The backup or the directory cannot be used.
pub fn restore(
    backup: &Path,
    directory: &Path,
    node: &str,
    now: ScheduleTime,
) -> Result<(NewCluster, Manifest), StorageError> {
    cluster::recovery::restore::<QueueMachine>(backup, directory, node, now)
}

/// The time at which a backup was made, in RFC 3339.
#[must_use]
pub fn created_at(backup: &Manifest) -> String {
    api::time::format(backup.created_at_ms).map(char::from).iter().collect()
}

/// Inspects the data of a stopped node whose cluster has lost its quorum.
///
/// # Errors
/// The directory cannot be used.
pub fn look(directory: &Path) -> Result<Survivor, StorageError> {
    Survivor::look::<QueueMachine>(directory)
}

/// Inspects the data of a stopped node for a recovery that drops its damaged rows.
///
/// # Errors
/// The directory cannot be used.
pub fn look_despite_damage(directory: &Path) -> Result<Survivor, StorageError> {
    Survivor::look_despite_damage::<QueueMachine>(directory, salvage::mend)
}

/// Turns the survivor `target` into a single-node cluster. `sources` names the survivor from which each group is
/// copied.
///
/// # Errors
/// The data cannot be read, or the disk failed or is full.
pub fn recover(
    survivors: &[Survivor],
    target: usize,
    sources: &[usize],
    now: ScheduleTime,
) -> Result<Recovery, StorageError> {
    cluster::recovery::recover_prepared(survivors, target, sources, now, |machine: &mut QueueMachine| {
        machine.limit_resident(RECOVERY_BYTES_MAX);
        machine.limit_payload_memory(RECOVERY_BYTES_MAX);
        machine.limit_saves(Footprint { memory: RECOVERY_BYTES_MAX, disk: u64::MAX });
    })
}

/// Opens the checkpoint of a shard for reading. The server can be running.
///
/// # Errors
/// The checkpoint does not exist or cannot be read.
pub fn checkpoint(directory: &Path, shard: ShardId) -> Result<CheckpointFile, StorageError> {
    CheckpointFile::open(&checkpoint_file(directory, shard), schema())
}

/// The number of shards in a data directory. `None` if the directory does not belong to a node.
///
/// # Errors
/// The identity file cannot be read.
pub fn shards(directory: &Path) -> Result<Option<u16>, StorageError> {
    Ok(cluster::recorded_identity(directory)?.map(|identity| identity.shards))
}
