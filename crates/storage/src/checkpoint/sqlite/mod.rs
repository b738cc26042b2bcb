//! Checkpoints in SQLite files.
//!
//! Each table has a column `key` (the primary key), the columns of its schema, and `checksum`: the CRC-32C of the key
//! and the values in the format of [`base::rows`], with the number of the row's [run](runs). A sliced table is a family
//! `name_1`, `name_2`, …, which the schema's views combine. The table `checkpoint` has one row with the index of the
//! checkpoint.
//!
//! A new row can take a value from a stored one. If that row is damaged, the new row gets an empty text instead, and
//! the complement of its checksum. The damage thus stays detectable, and checkpoints can still be written and restored.
//! A schema can also leave such values [in place](in_place).
//!
//! A schema can grow: a later version adds columns and tables. Added columns follow `checksum`, where SQLite can add
//! them without rewriting the table. Opening a file adds what is missing in one transaction. Snapshots and backups of
//! an earlier version are read as they are.
//!
//! The file uses SQLite's write-ahead mode, in which readers and the writer do not block each other. Only a second
//! writer can block. Every transaction takes the write lock when it begins, so a transaction that has begun never waits
//! for a lock.
//!
//! A transaction ends in SQLite's log without a sync, which is sufficient for readers. `commit` then syncs the log. The
//! log of an earlier process may not be durable: it was never synced, or its sync failed, after which no later sync
//! writes the same pages. So the first transaction of a process rewrites the log. Until then, SQLite does not copy the
//! log into the main file: a power failure could tear the copy, and the log would not be there to repair it.

mod caches;
mod checksums;
mod edits;
mod format;
mod held_log;
mod image;
mod in_place;
mod indexes;
mod install;
mod look;
mod lookup;
mod names;
mod open;
mod orphans;
mod pages;
mod pin;
mod reader;
mod reclaim;
mod row_counts;
mod rows;
mod runs;
mod salvage;
mod scan;
mod scrub;
mod seeks;
mod snapshot;
pub(super) mod staged;
mod state;
mod terms;
mod transactions;
mod usage;
mod verify;
mod views;
mod write;
mod writer;
mod yielding;

pub use caches::{PAGE_CACHE_BYTES_MAX, limit_filters, limit_page_caches, set_memory_is_scarce};
pub use look::CheckpointFile;
pub use salvage::{DroppedRow, drop_damaged_rows};
pub use state::SqliteCheckpoint;
pub use verify::{miscounted_tables, verify_file};
