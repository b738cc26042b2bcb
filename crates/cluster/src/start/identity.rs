//! The identity in a data directory: its node and its cluster, and the first contents of a new directory.

use std::path::Path;

use base::codec::Reader;
use base::{Incarnation, ScheduleTime, ShardId};
use replica::forming::{ClusterId, Proposal};
use storage::StorageError;
use storage::aside::{checkpoint_file, discard};
use storage::disk::Disk;
use storage::identity::{DataDir, Identity};

use crate::config::NodeConfig;
use crate::errors::StartError;

/// 64 random bits, not zero.
pub(crate) fn random_incarnation() -> Incarnation {
    loop {
        let bits = getrandom::u64().expect("the operating system has random numbers");
        if bits != 0 {
            return Incarnation(bits);
        }
    }
}

/// Returns the identity of a data directory. A recorded identity must fit the configuration; a new or missing directory
/// gets a new one.
pub(crate) fn identify(
    directory: Option<&DataDir>,
    config: &NodeConfig,
    now: ScheduleTime,
) -> Result<Identity, StartError> {
    let recorded = match directory {
        Some(directory) => directory.identity().map_err(StartError::Storage)?,
        None => None,
    };
    let (Some(mut identity), Some(directory)) = (recorded, directory) else {
        let identity = Identity {
            node: config.name.clone(),
            incarnation: random_incarnation(),
            cluster: 0,
            cluster_incarnation: Incarnation(0),
            shards: config.shards,
            provider: if directory.is_some() { "sqlite" } else { "memory" }.into(),
            created_at: now,
        };
        if let Some(directory) = directory {
            directory.found(&identity).map_err(StartError::Storage)?;
        }
        return Ok(identity);
    };
    directory.settled().map_err(StartError::Storage)?;
    let path = directory.path().display().to_string();
    let differs = |what: &'static str, recorded: &dyn ToString, given: &dyn ToString| {
        let (recorded, given) = (recorded.to_string(), given.to_string());
        StartError::Differs { directory: path.clone(), what, recorded, given }
    };
    if config.name_is_given && identity.node != config.name {
        return Err(differs("cluster.nodeId", &identity.node, &config.name));
    }
    if identity.shards != config.shards {
        // Until a node has accepted a cluster, it stores nothing that depends on the number.
        if identity.cluster != 0 || accepted(Some(directory)).map_err(StartError::Storage)?.is_some() {
            return Err(differs("shards", &identity.shards, &config.shards));
        }
        identity.shards = config.shards;
        directory.found(&identity).map_err(StartError::Storage)?;
    }
    Ok(identity)
}

/// The cluster proposal that a data directory has accepted.
pub(crate) fn accepted(directory: Option<&DataDir>) -> Result<Option<Proposal>, StorageError> {
    let Some(directory) = directory else { return Ok(None) };
    let Some(bytes) = directory.founding()? else { return Ok(None) };
    let mut reader = Reader::new(&bytes);
    let read = Proposal::decode(&mut reader).and_then(|proposal| reader.finish().map(|()| proposal));
    let damaged = |_| StorageError::Damaged {
        file: directory.path().join("founding").display().to_string(),
        offset: None,
        what: "it does not read back".into(),
    };
    read.map(Some).map_err(damaged)
}

/// Stores a cluster proposal that this node accepts, durably.
pub(crate) fn accept(directory: Option<&DataDir>, proposal: &Proposal) -> Result<(), StorageError> {
    let mut bytes = Vec::new();
    proposal.encode(&mut bytes);
    directory.map_or(Ok(()), |directory| directory.accept_founding(&bytes))
}

/// Records durably that the node is a member of this cluster.
pub(crate) fn join(
    directory: Option<&DataDir>,
    identity: &Identity,
    cluster: ClusterId,
    incarnation: Incarnation,
) -> Result<Identity, StorageError> {
    let joined = Identity { cluster: cluster.0, cluster_incarnation: incarnation, ..identity.clone() };
    directory.map_or(Ok(()), |directory| directory.found(&joined))?;
    Ok(joined)
}

/// Makes the node leave its cluster and ask the members in `way_back` for admission, also after a restart and whatever
/// the settings say. Only for a node whose cluster has stored nothing.
pub(crate) fn leave(
    directory: Option<&DataDir>,
    identity: &Identity,
    way_back: &Proposal,
) -> Result<Identity, StorageError> {
    accept(directory, way_back)?;
    // From here on the log and the checkpoints belong to no cluster and can be deleted.
    let left = join(directory, identity, ClusterId(0), Incarnation(0))?;
    discard_data(directory, identity.shards)?;
    Ok(left)
}

/// Deletes the log and the checkpoints of a node without a cluster.
pub(crate) fn discard_data(directory: Option<&DataDir>, shards: u16) -> Result<(), StorageError> {
    let Some(directory) = directory else { return Ok(()) };
    let disk = directory.log_disk()?;
    let failed = |doing, name: &str| {
        let file = disk.describe(name);
        move |cause| StorageError::Failed { doing, file, cause }
    };
    for name in disk.list().map_err(failed("list", ""))? {
        disk.remove(&name).map_err(failed("remove", &name))?;
    }
    disk.sync_names().map_err(failed("make durable the names in", ""))?;
    for shard in (0..shards).map(ShardId) {
        discard_checkpoint(directory.path(), shard)?;
    }
    Ok(())
}

/// Deletes a shard's checkpoint.
pub(crate) fn discard_checkpoint(directory: &Path, shard: ShardId) -> Result<(), StorageError> {
    for suffix in ["-wal", "-shm", "-journal", ""] {
        let mut name = checkpoint_file(directory, shard).into_os_string();
        name.push(suffix);
        discard(Path::new(&name))?;
    }
    Ok(())
}
