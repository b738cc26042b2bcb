//! The leader of each shard as this node knows it, to which client requests are sent.

use std::sync::atomic::{AtomicU64, Ordering};

use base::{Mono, ShardId};
use tokio::sync::watch;

pub(crate) struct Routes {
    leaders: Vec<AtomicU64>,
    /// When each leader became known, on the monotonic clock.
    since: Vec<AtomicU64>,
    /// Counts changes of leaders and of connections. Requests that wait for a leader try again at each change.
    changes: watch::Sender<u64>,
}

impl Routes {
    pub(crate) fn new(shards: u16) -> Routes {
        let zeros = || (0..shards).map(|_| AtomicU64::new(0)).collect();
        Routes { leaders: zeros(), since: zeros(), changes: watch::Sender::new(0) }
    }

    /// The leader's id; 0: none is known.
    pub(crate) fn leader(&self, shard: ShardId) -> u64 {
        self.leaders[usize::from(shard.0)].load(Ordering::Relaxed)
    }

    /// When the leader became known.
    pub(crate) fn since(&self, shard: ShardId) -> Mono {
        Mono(self.since[usize::from(shard.0)].load(Ordering::Relaxed))
    }

    /// Whether a member leads any shard.
    pub(crate) fn leads(&self, member: u64) -> bool {
        self.leaders.iter().any(|leader| leader.load(Ordering::Relaxed) == member)
    }

    pub(crate) fn set(&self, shard: ShardId, leader: u64, now: Mono) {
        if self.leader(shard) != leader {
            self.since[usize::from(shard.0)].store(now.0, Ordering::Relaxed);
            self.leaders[usize::from(shard.0)].store(leader, Ordering::Relaxed);
            self.bump();
        }
    }

    /// Notifies requests that wait for a leader.
    pub(crate) fn bump(&self) {
        self.changes.send_modify(|count| *count += 1);
    }

    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }
}
