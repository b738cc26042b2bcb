//! Limits that cannot be configured. Each one bounds a quantity that could grow. The settings table contains the limits
//! of settings.

use crate::Millis;

/// Maximum number of shards in a cluster.
pub const SHARDS_MAX: u16 = 64;

/// Maximum number of operations in a log entry. Overrides the setting. The index of an operation and the due phase must
/// fit into 16 bits.
pub const ENTRY_OPERATIONS_MAX: usize = 32_768;

/// Maximum number of due tasks that an entry processes before its operations. The next entry processes the remaining
/// ones.
pub const DUE_PER_ENTRY: usize = 4_096;

/// The same once a shard allows paging: the entry waits for these tasks, and memory must hold them all.
pub const PAGED_DUE_PER_ENTRY: usize = 512;

/// Maximum number of entries that one turn of the loop proposes for a shard before one sync.
pub const ENTRIES_PER_TURN: usize = 8;

/// Number of operations in a turn of an originator, such as a tenant, while several originators wait. A request with
/// more operations uses up the next turns too.
pub const TURN_OPERATIONS: usize = 32;

/// Time for which originators count as active after operations of several ones have waited together. Meanwhile each
/// turn of the loop proposes only one entry, with at most [`SHARED_OPERATIONS`].
pub const SHARED_FOR: Millis = Millis(1_000);

/// Maximum number of operations in an entry while several originators are active: for each of those that wait, and each
/// millisecond that has begun since the last entry. An operation of one originator then waits for few operations of
/// others, and so does its reply. A slow disk still gets large entries.
pub const SHARED_OPERATIONS: usize = 64;

/// Maximum number of requests of an originator that wait for an entry of a shard. Further ones are refused.
pub const WAITING_PER_ORIGINATOR: usize = 8_192;

/// Maximum number of requests that wait for an entry of a shard. Further ones stay in the inbox, which refuses requests
/// when it is full.
pub const WAITING_MAX: usize = 4 * WAITING_PER_ORIGINATOR;

/// Operations wait until a majority has the previous batch, but at most for this time after it.
pub const BATCH_HELD_MAX: Millis = Millis(2);

/// The same while an entry waits for rows. Further entries would queue behind it, each with a fetch of its own.
pub const BATCH_HELD_BY_FETCH_MAX: Millis = Millis(100);

/// If a leader loses its role, its pending requests wait at most this long for a new leader, which determines their
/// outcome. After that, their outcome is unknown.
pub const LEADERLESS_MAX: Millis = Millis(2_000);

/// Maximum number of bytes proposed but not applied, per shard. Further operations wait.
pub const UNAPPLIED_BYTES_MAX: u64 = 64 << 20;

/// Maximum number of bytes of log entries that a shard keeps for a connected member that lacks them, even if a
/// checkpoint contains them. Overrides the setting. The entries after a snapshot must remain while the member receives
/// it. Otherwise the member would need another snapshot.
pub const PRESENT_LOG_BYTES_MAX: u64 = 512 << 20;

/// Maximum number of bytes of log entries in a shard's [spill](crate::log::SpillJob).
pub const SPILL_BYTES_MAX: u64 = 16 << 30;

/// Maximum number of bytes of entries in a consensus message. A larger entry is sent alone.
pub const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// Maximum size of a frame between nodes, in bytes: the largest request plus 1 MiB for its envelope.
pub const FRAME_BYTES_MAX: usize = (256 << 20) + (1 << 20);
