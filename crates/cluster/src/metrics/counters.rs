//! Counters and histograms of a node.

use std::sync::atomic::{AtomicU64, Ordering};

use storage::wal::WalStats;

use crate::events::counts::ElectionCounts;
use crate::metrics::histogram::Histogram;

/// Counts since the node started.
#[derive(Debug)]
#[non_exhaustive]
pub struct Counters {
    /// Syncs of the log.
    pub log_syncs: AtomicU64,
    /// Bytes written to the log.
    pub log_bytes: AtomicU64,
    /// Bytes of all segments of the log.
    pub log_size: AtomicU64,
    /// Entries proposed here and written.
    pub entries: AtomicU64,
    /// Accepted operations, on this node or on the leader.
    pub operations: AtomicU64,
    /// Requests refused because a queue was full.
    pub refused: AtomicU64,
    /// Duration of writing a checkpoint.
    pub checkpoint_time: Histogram,
    /// Turns of the loop.
    pub turns: AtomicU64,
    /// Elected leaders of all groups that this node has learned of.
    pub leader_changes: AtomicU64,
    /// Elections in which this node was a candidate in a new term.
    pub elections: ElectionCounts,
    /// Time from the last contact with a leader until this node, the next leader, accepted writes.
    pub outages: Histogram,
    /// Time from the proposal of an entry on this node until it is committed.
    pub commit_time: Histogram,
    /// Duration of turns that applied entries.
    pub apply_time: Histogram,
    /// Duration of writes to the log, including the sync.
    pub sync_time: Histogram,
    /// Operations in each entry proposed on this node.
    pub batch_operations: Histogram,
    /// Bytes of rows that the scrub has verified.
    pub scrubbed_bytes: AtomicU64,
    /// Passes of the scrub over all checkpoints.
    pub scrub_passes: AtomicU64,
    /// Times that a checkpoint was found to be damaged.
    pub damage_found: AtomicU64,
    /// Damaged checkpoints that were replaced.
    pub rebuilds: AtomicU64,
}

impl Counters {
    pub(crate) fn on_logged(&self, stats: &WalStats) {
        self.log_syncs.store(stats.syncs, Ordering::Relaxed);
        self.log_bytes.store(stats.bytes, Ordering::Relaxed);
        self.log_size.store(stats.size, Ordering::Relaxed);
    }
}

impl Default for Counters {
    fn default() -> Counters {
        Counters {
            log_syncs: AtomicU64::default(),
            log_bytes: AtomicU64::default(),
            log_size: AtomicU64::default(),
            entries: AtomicU64::default(),
            operations: AtomicU64::default(),
            refused: AtomicU64::default(),
            checkpoint_time: Histogram::of_durations(),
            turns: AtomicU64::default(),
            leader_changes: AtomicU64::default(),
            elections: ElectionCounts::default(),
            outages: Histogram::of_outages(),
            commit_time: Histogram::of_durations(),
            apply_time: Histogram::of_durations(),
            sync_time: Histogram::of_durations(),
            batch_operations: Histogram::of_counts(),
            scrubbed_bytes: AtomicU64::default(),
            scrub_passes: AtomicU64::default(),
            damage_found: AtomicU64::default(),
            rebuilds: AtomicU64::default(),
        }
    }
}
