//! The settings that all shards of a replica share.

use base::Millis;

/// Configuration of a replica.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaConfig {
    /// This node's Raft id, not 0.
    pub id: u64,
    /// Seed of the election timeouts. It is random in production and fixed in the simulator.
    pub seed: u64,
    /// Election timeout in ticks, drawn at random between this value and twice this value.
    pub election_ticks: usize,
    /// Ticks between heartbeats.
    pub heartbeat_ticks: usize,
    /// Maximum number of operations in an entry, 1 to `limits::ENTRY_OPERATIONS_MAX`. A larger request gets an entry of
    /// its own.
    pub entry_operations_max: usize,
    /// Maximum size of the operations in an entry, in bytes. A larger request gets an entry of its own.
    pub entry_bytes_max: usize,
    /// Maximum size of the entries in a message, in bytes. A larger entry gets a message of its own.
    pub message_bytes_max: u64,
    /// How often a leader confirms its leadership with a quorum.
    pub lease_renewal: Millis,
    /// How long a query waits for a leader.
    pub leader_wait: Millis,
    /// Size of the applied log that is kept for members that lag behind, in bytes. A member that lacks more gets a
    /// snapshot.
    pub trailing_bytes: u64,
    /// Maximum size of a shard's [spill](base::log::SpillJob), in bytes. 0 keeps those entries in memory.
    pub spill_bytes_max: u64,
}
