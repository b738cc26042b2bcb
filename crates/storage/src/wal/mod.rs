//! The write-ahead log of a node: one log for all shards, with one writer that batches records into one write and one
//! sync.
//!
//! The log is a chain of segment files. Segments are pre-zeroed and recycled, so that a sync does not update the file
//! size; this halves the measured time of a sync. A new log begins with a small segment, and new segments grow with the
//! load. `record` defines the format, and `recover` reads the log.
//!
//! Invariants:
//!
//! 1. A record, and the name of its segment, are durable once the [`Wal::flush`] after its [`Wal::append`] has
//!    returned.
//! 2. Every write begins at a sector boundary after all synced bytes, so a torn write cannot damage synced bytes.
//! 3. A segment's header holds the exact end of the previous segment, so only the last segment can have a torn tail.
//! 4. Each record holds the offset up to which its segment was synced when the record was written. An invalid record
//!    below that offset is damage, not a torn tail.
//! 5. The checksum of a record covers its segment's sequence number, so records from an earlier use of the file are
//!    invalid.
//! 6. Every segment begins with the hard state of every shard, so older segments can be freed.
//! 7. After a failed write or sync, the log accepts no further writes.
//! 8. The [`ExtentFile`] names a segment before its first record is written, and until it is freed.

mod extent;
mod record;
mod recover;
mod writer;

pub(crate) use extent::EXTENT;
pub use extent::ExtentFile;
pub use recover::{Recovered, ShardLog, look};
pub use writer::{Options, Spare, SpareJob, Wal, WalStats};
