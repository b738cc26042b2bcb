//! Staged parts of a backup: files next to a node's data that replace its checkpoints when the log says so.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};

use base::machine::{ShardInfo, StateMachine};
use base::rows::Unreadable;
use base::{Incarnation, ShardId};
use parking_lot::Mutex;
use replica::leadership::RECORDS;
use replica::{Members, RestoreId, restores};
use sha2::{Digest, Sha256};
use storage::StorageError;
use storage::backup::{BackupFile, NewFile};
use storage::checkpoint::{Checkpoint, Meta, SqliteCheckpoint, verify_file};
use storage::staging::{StagedPart, staged};

use crate::backup::test_load::test_load;
use crate::health::alarms::Alarms;
use crate::http::manifest::SavedGroup;

/// The staged parts of this node.
pub(crate) struct Staging {
    /// The directory for the parts; `None`: this node keeps its data in memory.
    pub(crate) directory: Option<PathBuf>,
    parts: Mutex<Parts>,
}

struct Parts {
    incoming: BTreeMap<ShardId, IncomingPart>,
    ready: BTreeMap<ShardId, StagedPart>,
}

/// A part that this node is receiving.
struct IncomingPart {
    part: StagedPart,
    file: NewFile,
    received: u64,
    hash: Sha256,
}

/// A piece of a part.
pub(crate) struct Piece<'a> {
    pub(crate) id: RestoreId,
    pub(crate) shard: ShardId,
    /// Bytes of the whole part.
    pub(crate) length: u64,
    pub(crate) sha256: [u8; 32],
    pub(crate) offset: u64,
    pub(crate) bytes: &'a [u8],
}

/// The progress of a part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum StagingProgress {
    /// The number of bytes received so far.
    Received(u64),
    /// The part is staged.
    Staged,
    /// The part cannot be staged, with the reason.
    Refused(String),
}

impl Staging {
    pub(crate) fn new(directory: Option<&Path>) -> Staging {
        let parts = Mutex::new(Parts { incoming: BTreeMap::new(), ready: BTreeMap::new() });
        Staging { directory: directory.map(Path::to_owned), parts }
    }

    fn part(&self, id: RestoreId, shard: ShardId) -> Option<StagedPart> {
        Some(StagedPart::new(self.directory.as_deref()?, id.begun, id.incarnation, shard))
    }

    /// Finds the parts that an earlier process has staged and that may still be needed, and removes the others.
    pub(crate) fn load(&self, members: &BTreeMap<ShardId, Members>) -> Result<(), StorageError> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let first = members.get(&RECORDS).map(|members| *members.restores()).unwrap_or_default();
        for part in staged(directory)? {
            let own = members.get(&part.shard).map(|members| *members.restores()).unwrap_or_default();
            if first.needs(id_of(&part), &own) {
                self.parts.lock().ready.insert(part.shard, part);
            } else {
                storage::aside::discard(&part.path)?;
            }
        }
        Ok(())
    }

    /// Writes a piece. After the last piece, stages the part, which takes time in proportion to its size.
    pub(crate) fn take<S: StateMachine>(
        &self,
        piece: &Piece<'_>,
        alarms: &Alarms,
    ) -> Result<StagingProgress, StorageError> {
        let Some(part) = self.part(piece.id, piece.shard) else {
            return Ok(StagingProgress::Refused("the member keeps its data in memory".into()));
        };
        let mut parts = self.parts.lock();
        if parts.ready.get(&piece.shard) == Some(&part) {
            return Ok(StagingProgress::Staged);
        }
        let mut incoming = match parts.incoming.remove(&piece.shard) {
            Some(incoming) if incoming.part == part => incoming,
            earlier => {
                // The earlier part's file may have the same name.
                drop(earlier);
                let file = NewFile::create(&part.path)?;
                IncomingPart { part, file, received: 0, hash: Sha256::new() }
            }
        };
        if piece.offset == incoming.received {
            let shown = incoming.file.partial().display().to_string();
            incoming.file.write_all(piece.bytes).map_err(|cause| StorageError::Failed {
                doing: "write",
                file: shown,
                cause,
            })?;
            incoming.hash.update(piece.bytes);
            incoming.received += piece.bytes.len() as u64;
        }
        if incoming.received < piece.length {
            let received = incoming.received;
            parts.incoming.insert(piece.shard, incoming);
            return Ok(StagingProgress::Received(received));
        }
        drop(parts);
        let IncomingPart { part, file, hash, .. } = incoming;
        if hash.finalize()[..] != piece.sha256 {
            return Ok(StagingProgress::Refused("the SHA-256 of the part does not match".into()));
        }
        self.stage::<S>(part, file, alarms)?;
        Ok(StagingProgress::Staged)
    }

    /// Stages a group from a backup file on this node's disk.
    pub(crate) fn copy<S: StateMachine>(
        &self,
        id: RestoreId,
        file: &BackupFile,
        group: &SavedGroup,
        alarms: &Alarms,
    ) -> Result<(), StorageError> {
        let part = file.part(&group.file).ok_or_else(|| file.refused(format!("{} is missing", group.file)))?;
        let Some(staged) = self.part(id, ShardId(group.group)) else { return Ok(()) };
        let mut to = NewFile::create(&staged.path)?;
        file.copy(part, &mut to)?;
        self.stage::<S>(staged, to, alarms)
    }

    /// Prepares a complete part to replace a checkpoint.
    fn stage<S: StateMachine>(&self, part: StagedPart, file: NewFile, alarms: &Alarms) -> Result<(), StorageError> {
        verify_file(file.partial())?;
        renew::<S>(file.partial(), &Members::default(), part.incarnation)?;
        let info = ShardInfo { shard: part.shard, incarnation: part.incarnation };
        let tried = test_load::<S>(info, &mut SqliteCheckpoint::staged(file.partial(), S::schema())?, alarms);
        tried.map_err(|Unreadable(what)| damaged(&part.path, &what))?;
        file.finish()?;
        self.parts.lock().ready.insert(part.shard, part);
        Ok(())
    }

    /// Takes the staged part of a shard, and returns its path. The file remains until it is installed.
    pub(crate) fn claim(&self, id: RestoreId, shard: ShardId) -> Option<PathBuf> {
        let mut parts = self.parts.lock();
        let is_it = parts.ready.get(&shard).is_some_and(|part| id_of(part) == id);
        if is_it { parts.ready.remove(&shard).map(|part| part.path) } else { None }
    }

    /// Deletes the parts that are no longer needed.
    pub(crate) fn forget(&self, needs: impl Fn(RestoreId, ShardId) -> bool) -> Result<(), StorageError> {
        let mut parts = self.parts.lock();
        parts.incoming.retain(|shard, incoming| needs(id_of(&incoming.part), *shard));
        let gone: Vec<_> = parts.ready.extract_if(.., |shard, part| !needs(id_of(part), *shard)).collect();
        drop(parts);
        gone.into_iter().try_for_each(|(_, part)| storage::aside::discard(&part.path))
    }
}

fn id_of(part: &StagedPart) -> RestoreId {
    RestoreId { begun: part.begun, incarnation: part.incarnation }
}

/// Replaces a checkpoint with a staged part, at the log entry in `swap`. Repeating it after a crash has no further
/// effect. Returns the state and the members in the new checkpoint.
pub(crate) fn install<S: StateMachine>(
    checkpoint: &mut dyn Checkpoint,
    path: &Path,
    swap: &replica::Swap,
) -> Result<(S, Members), StorageError> {
    let mut file = SqliteCheckpoint::open(path, S::schema())?;
    let members = restores::settle(&mut file, &path.display().to_string(), swap)?;
    file.close()?;
    let mut staged = SqliteCheckpoint::staged(path, S::schema())?;
    let info = ShardInfo { shard: swap.shard, incarnation: swap.id.incarnation };
    let machine = S::restore(info, &mut staged).map_err(|Unreadable(what)| damaged(path, &what))?;
    checkpoint.install(staged)?;
    Ok((machine, members))
}

/// Changes a checkpoint to a new incarnation of its cluster, with these members, and closes it.
pub(crate) fn renew<S: StateMachine>(
    path: &Path,
    members: &Members,
    incarnation: Incarnation,
) -> Result<Meta, StorageError> {
    let mut checkpoint = SqliteCheckpoint::open(path, S::schema())?;
    let renewed = restores::renew::<S>(&mut checkpoint, &path.display().to_string(), members, incarnation)?;
    checkpoint.close()?;
    Ok(renewed)
}

pub(crate) fn damaged(path: &Path, what: &str) -> StorageError {
    StorageError::Damaged { file: path.display().to_string(), offset: None, what: what.into() }
}
