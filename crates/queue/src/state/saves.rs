//! The changes that the next checkpoint must contain, and the state of a save in progress.

use std::collections::BTreeSet;
use std::vec::IntoIter;

use base::rows::{Changes, TableId};

use crate::state::bindings::KeyRow;
use crate::state::dirty::SaveState;
use crate::state::ledger::UsageRow;
use crate::types::admission::{TASK_BYTES, unused_bytes};

/// The changes since the last freeze, without those of live tasks, queues and tenants, and the part of the frozen state
/// that is not collected yet.
#[derive(Default)]
pub(crate) struct PendingRows {
    /// Ended tasks that were redriven or deleted: (table, slice, key).
    pub(crate) returned: Vec<(TableId, u32, u64)>,
    /// The same as (key, slice). Until the next save, the checkpoint contains the outdated records of these tasks.
    pub(crate) outdated: BTreeSet<(u64, u32)>,
    /// The same for the save in progress.
    pub(crate) outdating: BTreeSet<(u64, u32)>,
    /// Ended tasks.
    pub(crate) ended: Vec<u64>,
    /// New idempotency keys, with the window of their queue if it has one of its own.
    pub(crate) keys: Vec<KeyRow>,
    pub(crate) freed_keys: Vec<u64>,
    /// Redriven tasks that hold their key again, although `freed_keys` may list them.
    pub(crate) rebound_keys: BTreeSet<u64>,
    pub(crate) slices: bool,
    pub(crate) dropped: Vec<(TableId, u32)>,
    /// The same for the save in progress.
    pub(crate) dropping: Vec<(TableId, u32)>,
    pub(crate) frozen: Option<FrozenRows>,
    /// The disk space that the next save can need until it has ended, in bytes.
    pub(crate) disk_bytes: u64,
    /// The size of the new rows of the next save and of the last one, in bytes.
    pub(crate) row_bytes: [u64; 2],
    /// The memory of the live tasks that can be paged out only after the next save, in bytes.
    pub(crate) live_bytes: u64,
    /// The number of the latest save. It wraps around, which can only keep a task in memory for another sweep.
    pub(crate) number: u8,
}

/// The size of a page of the checkpoint, in bytes.
const PAGE_BYTES: u64 = 4 << 10;

impl PendingRows {
    /// Counts a new row with texts of this size. It is written to SQLite's log, and then to the file.
    pub(crate) fn count_insertion(&mut self, bytes: usize) {
        let bytes = TASK_BYTES + bytes as u64 + unused_bytes(1, bytes as u64);
        self.row_bytes[0] += bytes;
        self.disk_bytes += 2 * bytes;
    }

    /// Counts changes of keys in a large index, in which each has a page of its own.
    pub(crate) fn count_keys(&mut self, keys: usize) {
        self.disk_bytes += keys as u64 * PAGE_BYTES;
    }

    /// Counts a change among the stored rows. It can be the only one in its page of a table, and of an index.
    pub(crate) fn count_update(&mut self) {
        self.disk_bytes += 2 * PAGE_BYTES;
    }
}

/// The part of the frozen state that is still to be collected.
pub(crate) struct FrozenRows {
    pub(crate) returned: IntoIter<(TableId, u32, u64)>,
    pub(crate) ended: IntoIter<u64>,
    pub(crate) removed: IntoIter<(u64, SaveState)>,
    pub(crate) dirty: IntoIter<u64>,
    pub(crate) keys: IntoIter<KeyRow>,
    pub(crate) freed_keys: IntoIter<u64>,
    pub(crate) queues: IntoIter<u32>,
    pub(crate) tenants: IntoIter<u32>,
    pub(crate) usage: IntoIter<UsageRow>,
    /// Rows that were written early, because the tasks, queues or clocks that they describe changed. They are listed
    /// after the rows of ended tasks.
    pub(crate) ready: Changes,
    /// The payloads of the tasks among these rows.
    pub(crate) payload_rows: Changes,
    /// Tasks whose payload row was written by this save.
    pub(crate) payloads: Vec<u64>,
}
