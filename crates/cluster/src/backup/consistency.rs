//! Decides whether the checkpoints of all shards fit together, and prepares them for a new incarnation.
//!
//! In a new incarnation, a shard accepts any message as the next one of a channel ([`base::channel`]), so delivery
//! continues from any checkpoints. Each message takes effect once if the checkpoints are a consistent cut, and if no
//! sender has a message left that its receiver has applied. Backups, offline restores and recoveries drop those.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base::ShardId;
use base::channel::Cut;
use base::machine::StateMachine;
use base::rows::{Changes, RowSource, Unreadable};
use replica::Members;
use storage::StorageError;
use storage::aside::checkpoint_file;
use storage::checkpoint::{Checkpoint, Meta, SqliteCheckpoint};

use crate::backup::staging::damaged;

/// Whether the shards of a backup fit together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// After a restore, each message between shards takes effect once.
    Consistent,
    /// A shard lags behind the others. After a restore, some messages between shards are lost or repeated.
    Inconsistent,
    /// A release before 0.4 made the backup, with each shard at another moment. After a restore, the messages that were
    /// under way at that time can be lost or repeated.
    Unknown,
}

/// A shard's checkpoint.
pub(crate) struct Part<'a> {
    /// The file, for messages.
    pub(crate) path: PathBuf,
    pub(crate) meta: Meta,
    pub(crate) rows: &'a mut dyn RowSource,
}

/// How the checkpoints of all shards fit together.
pub(crate) struct Alignment {
    /// The shards that lack an entry whose consequence another shard has. Empty if the cut is consistent.
    pub(crate) lagging: BTreeSet<ShardId>,
    /// The changes that drop the delivered messages of each shard.
    pub(crate) changes: BTreeMap<ShardId, Changes>,
}

/// Compares the checkpoints of all shards.
pub(crate) fn align<S: StateMachine>(mut parts: BTreeMap<ShardId, Part<'_>>) -> Result<Alignment, StorageError> {
    let mut cut = Cut::default();
    let mut restores = BTreeMap::new();
    for (shard, Part { path, meta, rows }) in &mut parts {
        let channels = S::saved_channels(*rows).map_err(|Unreadable(what)| damaged(path, &what))?;
        cut.0.insert(*shard, channels);
        let members = Members::decode(&meta.configuration);
        restores.insert(*shard, members.map_err(|_| damaged(path, "its members cannot be decoded"))?.restores().done);
    }
    let mut lagging = cut.lagging();
    // The shards complete a restore one after the other.
    let latest = restores.values().max().copied().flatten();
    lagging.extend(restores.iter().filter(|(_, done)| **done != latest).map(|(shard, _)| *shard));
    let mut changes = BTreeMap::new();
    for (shard, Part { path, rows, .. }) in &mut parts {
        let listed = S::drop_delivered(*rows, &cut.delivered(*shard), changes.entry(*shard).or_default());
        listed.map_err(|Unreadable(what)| damaged(path, &what))?;
    }
    Ok(Alignment { lagging, changes })
}

/// Drops the delivered messages from the checkpoints in a data directory. Returns the lagging shards.
pub(crate) fn align_files<S: StateMachine>(
    directory: &Path,
    shards: &[ShardId],
) -> Result<BTreeSet<ShardId>, StorageError> {
    let open = |shard: &ShardId| SqliteCheckpoint::open(&checkpoint_file(directory, *shard), S::schema());
    let mut files: Vec<SqliteCheckpoint> = shards.iter().map(open).collect::<Result<_, _>>()?;
    let mut metas = BTreeMap::new();
    for (shard, file) in shards.iter().zip(&files) {
        let missing = || damaged(&checkpoint_file(directory, *shard), "it contains no committed checkpoint");
        metas.insert(*shard, file.meta()?.ok_or_else(missing)?);
    }
    let mut sources: Vec<_> = files.iter_mut().map(Checkpoint::rows).collect();
    let parts = shards.iter().zip(&mut sources).map(|(shard, rows)| {
        (*shard, Part { path: checkpoint_file(directory, *shard), meta: metas[shard].clone(), rows: &mut **rows })
    });
    let Alignment { lagging, changes } = align::<S>(parts.collect())?;
    drop(sources);
    for (shard, mut file) in shards.iter().zip(files) {
        file.write(&changes[shard])?;
        file.commit(&metas[shard])?;
        file.close()?;
    }
    Ok(lagging)
}

/// Says which shards lag, such as `shards 1, 3 lag behind the others`.
pub(crate) fn describe(lagging: &BTreeSet<ShardId>) -> String {
    let numbers: Vec<String> = lagging.iter().map(ToString::to_string).collect();
    match &numbers[..] {
        [number] => format!("shard {number} lags behind the others"),
        _ => format!("shards {} lag behind the others", numbers.join(", ")),
    }
}
