//! Files of a data directory: the write-ahead log, checkpoints, backups. No other crate opens these files.
//!
//! A data directory holds one write-ahead log ([`wal`]) for all shards of a node, one SQLite file per shard with its
//! last checkpoint ([`checkpoint`]), the node's [`identity`], and a lock file. An operation is durable when its entry
//! is synced in the log. A restart reads the checkpoints and replays the entries after them. Another node receives a
//! checkpoint as a snapshot and installs it in place of its own. A [`backup`] holds copies of all checkpoints; a
//! restore keeps its parts in [`staging`] until they replace the checkpoints.
//!
//! [`dispute`] keeps what a member knows about differences between replicas.
//! [`kept`] names and finds scheduled backups. [`records`] keep events for operators, and [`charts`] the history of
//! the dashboard. Nothing else depends on them.
//!
//! The log uses the [`disk::Disk`] trait, so that a simulator can lose, tear and damage data. Storage never repairs or
//! deletes damaged data silently: it returns [`StorageError::Damaged`], and the node reports it.

pub mod aside;
pub mod backup;
pub mod charts;
pub mod checkpoint;
mod connection;
pub mod disk;
pub mod dispute;
mod error;
pub mod identity;
pub mod kept;
pub mod records;
pub mod socket;
pub mod space;
pub mod spill;
pub mod staging;
pub mod wal;

// Links the functions with which SQLite allocates.
use mimalloc as _;

pub use error::StorageError;
