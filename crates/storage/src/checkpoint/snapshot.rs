//! Snapshots: checkpoints that one node sends to another.
//!
//! The sender announces the length and the SHA-256 of a snapshot before its bytes, so that an interrupted transfer can
//! resume. The receiver stores the bytes beside the checkpoint and verifies them. Only
//! [`crate::checkpoint::Checkpoint::install`] replaces the checkpoint.

use std::path::Path;

use base::codec::Malformed;
use base::rows::{Changes, Row, RowLookup, RowSource, TableId, Unreadable};
use base::rowstore::RowStore;
use sha2::{Digest, Sha256};

use crate::StorageError;
use crate::checkpoint::meta::{Counted, Meta};
use crate::checkpoint::sqlite::staged::StagedFile;

/// Identifies a snapshot. Equal values mean equal bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Position and members of the snapshot.
    pub meta: Meta,
    /// Size in bytes.
    pub length: u64,
    /// SHA-256 of the bytes.
    pub sha256: [u8; 32],
}

impl Snapshot {
    fn refused(&self, what: impl Into<String>) -> StorageError {
        StorageError::BadSnapshot { index: self.meta.index, term: self.meta.term, what: what.into() }
    }
}

/// Sends and receives snapshots of one shard's checkpoint, and verifies it. All methods can run on any thread while the
/// checkpoint is written.
pub trait Snapshots: Send + Sync {
    /// Opens the current version of the checkpoint, which takes milliseconds.
    ///
    /// # Errors
    /// The disk failed, the checkpoint is damaged, or there is no checkpoint yet.
    fn pin(&self) -> Result<Box<dyn Pinned>, StorageError>;

    /// Copies the current version of the checkpoint, see [`Pinned::copy`].
    ///
    /// # Errors
    /// The disk failed or is full, the checkpoint is damaged, or there is no checkpoint yet.
    fn take(&self) -> Result<Outgoing, StorageError> {
        self.pin()?.copy(&Changes::default())
    }

    /// Begins to receive the announced snapshot.
    ///
    /// # Errors
    /// The disk failed.
    fn begin(&self, snapshot: &Snapshot) -> Result<Incoming, StorageError>;

    /// Continues the transfer `earlier` if it is of the same snapshot. Otherwise drops it and begins a new one.
    ///
    /// # Errors
    /// The disk failed.
    fn receive(&self, snapshot: &Snapshot, earlier: Option<Incoming>) -> Result<Incoming, StorageError> {
        match earlier {
            Some(earlier) if earlier.snapshot == *snapshot => Ok(earlier),
            _ => self.begin(snapshot),
        }
    }

    /// Verifies some rows from `cursor` on, which takes milliseconds. Calls from the default cursor to the end verify
    /// every row that exists all that time.
    ///
    /// # Errors
    /// The checkpoint is damaged, or the disk failed.
    fn scrub(&self, cursor: ScrubCursor) -> Result<Scrubbed, StorageError>;
}

/// One version of a checkpoint. Later checkpoints and installations do not change it. The old versions of changed rows
/// use disk space until it and its copy are dropped. If they nearly fill the disk, reads of the copy fail.
pub trait Pinned: RowSource + Send {
    /// Returns the path of the checkpoint, for messages.
    fn path(&self) -> &Path;

    /// Returns the position and the members of this version.
    fn meta(&self) -> &Meta;

    /// Verifies this version, and returns a copy without the rows that `deletions` deletes. The copy is computed as it
    /// is read: it takes no disk space, and contains no deleted data. The time depends on the checkpoint's size.
    ///
    /// # Errors
    /// The disk failed or is full, the checkpoint is damaged, or `deletions` has other changes.
    fn copy(self: Box<Self>, deletions: &Changes) -> Result<Outgoing, StorageError>;
}

/// The next row that [`Snapshots::scrub`] verifies. The default is the first row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubCursor {
    pub(super) table: TableId,
    pub(super) slice: u32,
    pub(super) key: i64,
}

impl Default for ScrubCursor {
    fn default() -> ScrubCursor {
        ScrubCursor { table: 0, slice: 0, key: i64::MIN }
    }
}

/// The result of a call of [`Snapshots::scrub`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scrubbed {
    /// Size of the verified rows in bytes.
    pub bytes: u64,
    /// Where to continue. `None` after the last row.
    pub next: Option<ScrubCursor>,
}

/// Size of the buffer for computing a SHA-256, in bytes.
const CHUNK: usize = 1 << 20;

/// Provides the bytes of a snapshot.
pub(super) trait Source: Send + Sync {
    /// Returns the number of bytes.
    fn length(&self) -> u64;
    /// Fills `buffer` with the bytes at `offset`.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<(), StorageError>;
    /// See [`Outgoing::counts`].
    fn counts(&self) -> Result<Vec<Counted>, StorageError>;
}

/// A copy of a checkpoint, to be sent. It keeps its version pinned until it is dropped.
pub struct Outgoing {
    snapshot: Snapshot,
    source: Box<dyn Source>,
}

impl Outgoing {
    pub(super) fn new(meta: Meta, source: Box<dyn Source>) -> Result<Outgoing, StorageError> {
        let length = source.length();
        let mut outgoing = Outgoing { snapshot: Snapshot { meta, length, sha256: [0; 32] }, source };
        let mut hash = Sha256::new();
        let mut buffer = vec![0; CHUNK];
        let mut offset = 0;
        while offset < length {
            let read = outgoing.read_at(offset, &mut buffer)?;
            hash.update(&buffer[..read]);
            offset += read as u64;
        }
        outgoing.snapshot.sha256 = hash.finalize().into();
        Ok(outgoing)
    }

    /// Returns the announcement of the snapshot.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the counts of the schema's view `counts` in the pinned version. A checkpoint in memory has none.
    ///
    /// # Errors
    /// The disk failed or is full.
    pub fn counts(&self) -> Result<Vec<Counted>, StorageError> {
        self.source.counts()
    }

    /// Reads bytes from `offset` into the buffer. Returns their number, which is 0 at the end. A read that does not
    /// continue the previous one takes as long as reading all bytes before `offset`.
    ///
    /// # Errors
    /// The disk failed or is full, or the checkpoint is damaged.
    pub fn read_at(&self, offset: u64, buffer: &mut [u8]) -> Result<usize, StorageError> {
        let left = usize::try_from(self.snapshot.length.saturating_sub(offset)).unwrap_or(usize::MAX);
        let length = left.min(buffer.len());
        if length > 0 {
            self.source.read_at(offset, &mut buffer[..length])?;
        }
        Ok(length)
    }
}

/// Stores the bytes of a snapshot.
pub(super) trait Target: Send {
    /// Writes `bytes` at `offset`, which is the end of the earlier bytes.
    fn write_at(&mut self, bytes: &[u8], offset: u64) -> Result<(), StorageError>;
    /// Makes the bytes durable and opens them as a checkpoint. Damage comes from the sender.
    fn stage(self: Box<Self>) -> Result<Staged, StorageError>;
}

/// A snapshot that is being received. Dropping it removes the received bytes.
pub struct Incoming {
    snapshot: Snapshot,
    received: u64,
    hash: Sha256,
    target: Box<dyn Target>,
}

impl Incoming {
    pub(super) fn new(snapshot: &Snapshot, target: Box<dyn Target>) -> Incoming {
        Incoming { snapshot: snapshot.clone(), received: 0, hash: Sha256::new(), target }
    }

    /// Returns the announced snapshot.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the number of bytes received, which is the offset of the next ones.
    pub fn received(&self) -> u64 {
        self.received
    }

    /// Appends the next bytes.
    ///
    /// # Errors
    /// [`StorageError::BadSnapshot`] if `offset` is not the next one, or if there are more bytes than announced; or the
    /// disk failed or is full. None of the bytes count as received then.
    pub fn write(&mut self, offset: u64, bytes: &[u8]) -> Result<(), StorageError> {
        let Snapshot { length, .. } = self.snapshot;
        if offset != self.received {
            let what = format!("received bytes at offset {offset}, expected offset {}", self.received);
            return Err(self.snapshot.refused(what));
        }
        if bytes.len() as u64 > length - offset {
            return Err(self.snapshot.refused(format!("it is longer than the announced {length} bytes")));
        }
        self.target.write_at(bytes, offset)?;
        self.hash.update(bytes);
        self.received += bytes.len() as u64;
        Ok(())
    }

    /// Completes the transfer: makes the bytes durable, and verifies their length, their SHA-256, that this program can
    /// read the checkpoint, and every row.
    ///
    /// # Errors
    /// [`StorageError::BadSnapshot`], or the disk failed. Both remove the received bytes.
    pub fn finish(self) -> Result<Staged, StorageError> {
        let Incoming { snapshot, received, hash, target } = self;
        if received != snapshot.length {
            let what = format!("it ends after {received} of {} announced bytes", snapshot.length);
            return Err(snapshot.refused(what));
        }
        if hash.finalize()[..] != snapshot.sha256 {
            return Err(snapshot.refused("its SHA-256 differs from the announced one"));
        }
        let staged = target.stage().map_err(|error| match error {
            StorageError::Damaged { what, .. } | StorageError::Foreign { what, .. } => snapshot.refused(what),
            other => other,
        })?;
        if staged.meta != snapshot.meta {
            let Meta { index, term, .. } = &staged.meta;
            let what = format!("index {index}, term {term} or the members differ from the announced ones");
            return Err(snapshot.refused(what));
        }
        Ok(staged)
    }
}

/// A complete snapshot that can be installed. Dropping it removes it.
pub struct Staged {
    pub(super) meta: Meta,
    pub(super) content: Content,
}

/// The content of a snapshot, by kind of checkpoint.
pub(super) enum Content {
    File(StagedFile),
    Rows(RowStore),
}

impl Staged {
    /// Returns the position and members of the snapshot.
    pub fn meta(&self) -> &Meta {
        &self.meta
    }
}

/// A damaged row, or one that the state machine refuses, is damage from the sender. The checkpoint is still unchanged.
impl RowSource for Staged {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        match &mut self.content {
            Content::File(file) => file.for_each(table, visit),
            Content::Rows(rows) => rows.for_each(table, visit),
        }
    }

    fn lookup(&mut self) -> Option<&mut dyn RowLookup> {
        match &mut self.content {
            Content::File(file) => file.lookup(),
            Content::Rows(_) => None,
        }
    }

    fn lookup_for(&mut self, tables: &[TableId]) -> Option<&mut dyn RowLookup> {
        match &mut self.content {
            Content::File(file) => file.lookup_for(tables),
            Content::Rows(_) => None,
        }
    }

    fn first_format(&mut self) -> Option<u32> {
        match &mut self.content {
            Content::File(file) => file.first_format(),
            Content::Rows(_) => None,
        }
    }
}
