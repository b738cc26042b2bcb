//! What memory contains of ended tasks.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::Index;
use base::codec::Malformed;
use base::map::IdMap;
use base::rows::TableId;

use crate::format::record::{Record, RecordPlace, stored_bytes};
use crate::state::ledger::Ledger;
use crate::state::queue::QueueName;
use crate::state::slice::Slice;
use crate::types::task::TaskView;

/// The location of an ended task that can be redriven.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Redrivable {
    pub(crate) slice: u32,
    pub(crate) table: TableId,
    /// The entry that ended the task or last changed its record.
    pub(crate) ended_at: Index,
    /// What it counts in the ledger.
    pub(crate) bytes: u32,
    /// The queue of a failed or cancelled task may have been deleted.
    pub(crate) queue: Arc<QueueName>,
}

/// An ended task whose current record is not in the checkpoint yet.
#[derive(Clone, Debug)]
pub(crate) struct UnsavedRecord {
    pub(crate) record: Record,
    pub(crate) slice: u32,
    pub(crate) table: TableId,
    /// Whether the checkpoint contains an older record, or will contain one after the save in progress.
    pub(crate) is_saved: bool,
    /// The contents of the task's artifacts, unless the checkpoint has them.
    pub(crate) contents: Option<Arc<[u8]>>,
}

/// The ended tasks, as far as they are known in memory.
#[derive(Default)]
pub(crate) struct EndedTasks {
    pub(crate) slices: Vec<Slice>,
    pub(crate) next_slice: u32,
    /// A hash table would need three times its size to grow, and would keep its memory after a purge.
    pub(crate) redrivable: BTreeMap<u64, Redrivable>,
    /// The number of dead letters by queue and slice.
    pub(crate) dead: BTreeMap<(u32, u32), u64>,
    pub(crate) ledger: Ledger,
    /// Tasks that ended since the last freeze.
    pub(crate) recent: IdMap<UnsavedRecord>,
    /// The size of the records that those tasks got at their end, in bytes.
    pub(crate) recent_bytes: usize,
    /// Tasks that ended before the last freeze and are being saved.
    pub(crate) saving: IdMap<UnsavedRecord>,
    /// For encoding records.
    pub(crate) buffer: Vec<u8>,
}

impl EndedTasks {
    /// Returns the number of tasks that can be redriven.
    pub(crate) fn count(&self) -> u64 {
        let [_, failed, dead] = self.ledger.totals();
        failed.tasks + dead.tasks
    }

    /// Returns whether the locations of some of them are only in the checkpoint.
    pub(crate) fn has_paged(&self) -> bool {
        self.count() > self.redrivable.len() as u64
    }

    /// Returns whether a task has a record that readers of the checkpoint may not see yet.
    pub(crate) fn is_unsaved(&self, key: u64) -> bool {
        self.recent.contains_key(&key) || self.saving.contains_key(&key)
    }
}

impl Redrivable {
    /// Returns the location of a task whose record is in the checkpoint.
    pub(crate) fn of(task: TaskView, RecordPlace { table, slice }: RecordPlace) -> Result<Redrivable, Malformed> {
        let (bytes, ended_at) = (stored_bytes(&task), task.ended_at.ok_or(Malformed)?);
        let queue = Arc::new(QueueName { tenant: task.tenant, command: task.command });
        Ok(Redrivable { slice, table, ended_at, bytes, queue })
    }
}
