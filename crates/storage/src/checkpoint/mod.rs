//! Checkpoints: the state of a shard's state machine at one index, in a SQLite file that any SQLite tool can open, or
//! in memory.
//!
//! One transaction writes the changed rows and the index, so a crash leaves either the old or the new checkpoint. Every
//! row has a checksum over its key and values. A row with a wrong checksum is damage.

mod fetch;
mod interface;
mod memory;
mod meta;
mod snapshot;
mod sqlite;

pub use crate::connection::BUSY_MAX;
pub use interface::{Checkpoint, Reclaimed, RowReader, StoredRow};
pub use memory::MemoryCheckpoint;
pub use meta::{Counted, Meta};
pub use snapshot::{Incoming, Outgoing, Pinned, ScrubCursor, Scrubbed, Snapshot, Snapshots, Staged};
pub use sqlite::{
    CheckpointFile, DroppedRow, PAGE_CACHE_BYTES_MAX, SqliteCheckpoint, drop_damaged_rows, limit_filters,
    limit_page_caches, miscounted_tables, set_memory_is_scarce, verify_file,
};
