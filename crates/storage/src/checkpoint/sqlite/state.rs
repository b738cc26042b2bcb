//! The state of the connection that writes a checkpoint file.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs::File;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use base::rows::{Schema, TableId};
use rusqlite::Connection;

use crate::StorageError;
use crate::checkpoint::sqlite::held_log::HeldLog;
use crate::checkpoint::sqlite::pin::Pins;
use crate::checkpoint::sqlite::row_counts::RowCounts;
use crate::checkpoint::sqlite::runs::LastRuns;
use crate::checkpoint::sqlite::usage::Usage;
use crate::checkpoint::sqlite::yielding::Yielding;

/// One shard's checkpoint file.
pub struct SqliteCheckpoint {
    pub(super) path: PathBuf,
    pub(super) connection: Connection,
    /// The main file. Closing it releases all locks that SQLite holds on it in this process, so it outlives
    /// `connection`.
    pub(super) file: File,
    pub(super) schema: Schema,
    /// The existing tables with their slices. The slice is 0 for a table that is not sliced.
    pub(super) tables: BTreeSet<(TableId, u32)>,
    pub(super) row_counts: RowCounts,
    pub(super) last_runs: LastRuns,
    pub(super) in_transaction: bool,
    /// This transaction has added or dropped a slice.
    pub(super) views_are_stale: bool,
    /// The keys of the rows that have got an [owner](in_place) in this transaction.
    pub(super) owned: RefCell<BTreeSet<i64>>,
    /// SQLite's log may hold records of an earlier process that were not rewritten yet.
    pub(super) log_is_found: bool,
    /// Locked while the file is replaced, or opened by another thread.
    pub(super) replacing: Arc<Mutex<()>>,
    /// See [`Checkpoint::take_damage`].
    pub(super) damage: Cell<Option<StorageError>>,
    pub(super) pins: Arc<Pins>,
    pub(super) usage: Usage,
    pub(super) held_log: Option<HeldLog>,
    pub(super) yielding: Yielding,
}
