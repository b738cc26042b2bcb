//! A start with an incomplete log. Such a member may have forgotten entries and votes that it has acknowledged, so it
//! must never take part again.
//!
//! The node asks the other members to admit it under a new id, like a node with an empty disk. Only a leader with a
//! majority admits it, and that leader has every committed entry. Until then the data directory stays as it is, because
//! it may hold the only copy of some tasks. Afterwards the old data remains in a folder.

use base::machine::StateMachine;
use base::{Incarnation, ScheduleTime, ShardId};
use replica::Members;
use replica::forming::Plan;
use storage::StorageError;
use storage::aside::checkpoint_file;
use storage::checkpoint::CheckpointFile;
use storage::disk::RealDisk;
use storage::identity::{DataDir, Identity};

use crate::config::PeerConfig;
use crate::events::{Draft, Level};
use crate::start::identity::random_incarnation;

/// If the log is incomplete and the node knows other nodes, changes `identity` and `peers` to those of a node that
/// joins them, and returns the text of the alarm. A node that knows no others fails when it opens the log.
pub(crate) fn prepare_succession<S: StateMachine>(
    directory: &DataDir,
    identity: &mut Identity,
    peers: &mut PeerConfig,
) -> Result<Option<String>, StorageError> {
    let extent = identity.log_extent(RealDisk::new(directory.path()));
    let Some(what) = extent.missing(&directory.log_disk()?)? else { return Ok(None) };
    let file = CheckpointFile::open(&checkpoint_file(directory.path(), ShardId(0)), S::schema());
    let members = file.ok().and_then(|file| Members::decode(&file.meta().configuration).ok()).unwrap_or_default();
    let others = members.iter().filter(|member| member.id != identity.incarnation.0 && !member.peer.is_empty());
    peers.addresses.extend(others.map(|member| member.peer.clone()));
    if peers.addresses.iter().all(|address| *address == peers.advertise) {
        return Ok(None);
    }
    (peers.plan, peers.bootstrap) = (Plan::Join, false);
    (identity.incarnation, identity.cluster, identity.cluster_incarnation) = (random_incarnation(), 0, Incarnation(0));
    Ok(Some(format!(
        "the log in {} is incomplete ({what}); this node neither votes nor serves until the others have rebuilt it. If \
         they have no majority, keep this directory and run `codeq recover plan`",
        directory.path().display()
    )))
}

/// Moves the old data into a folder, after the node was admitted. Returns the event for that.
pub(crate) fn succeed(directory: &DataDir, now: ScheduleTime) -> Result<Draft, StorageError> {
    let kept = directory.move_aside(&format!("incomplete-{}", now.0))?;
    let text = format!("the incomplete data remains in {}; delete it when you no longer need it", kept.display());
    Ok(Draft::new(Level::Warn, "storage.set_aside", text))
}
