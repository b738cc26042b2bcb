//! The channels of a snapshot transfer, and the sender's copies of checkpoints.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::{Index, ShardId};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use replica::transfer::Receipt;
use storage::StorageError;
use storage::checkpoint::{Outgoing, Snapshots};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Time without progress after which a copy is released, if no attempt to send it has done so.
const ABANDONED_AFTER: Duration = Duration::from_secs(30);

/// A shard, and the member that receives its snapshot.
pub(crate) type Destination = (ShardId, u64);

/// Copies of checkpoints, kept so that a transfer can resume after a broken connection. Each member has its own,
/// because a copy is fast only for one reader. A copy keeps old versions of rows on the disk.
#[derive(Default)]
pub(crate) struct SnapshotCopies {
    /// Each copy with the time of its last progress.
    copies: Mutex<BTreeMap<Destination, (Arc<Outgoing>, Instant)>>,
    /// Locked while a copy is taken, to limit the load.
    taking: Mutex<()>,
}

impl SnapshotCopies {
    /// A copy of the shard's checkpoint that the log, which starts at `first`, continues.
    pub(crate) fn get(
        &self,
        to: Destination,
        first: Index,
        snapshots: &dyn Snapshots,
    ) -> Result<Arc<Outgoing>, StorageError> {
        let known = self.copies.lock().get(&to).map(|(copy, _)| copy.clone());
        // The log must still contain the entry after the copy.
        if let Some(copy) = known.filter(|copy| copy.snapshot().meta.index.next() >= first) {
            return Ok(copy);
        }
        self.release(to);
        let _taking = self.taking.lock();
        let copy = Arc::new(snapshots.take()?);
        self.copies.lock().insert(to, (copy.clone(), Instant::now()));
        Ok(copy)
    }

    /// Notes that the member has received further bytes.
    pub(crate) fn on_progress(&self, to: Destination) {
        self.copies.lock().entry(to).and_modify(|(_, progress)| *progress = Instant::now());
    }

    /// Returns the time since the last progress of a copy.
    pub(crate) fn stalled_for(&self, to: Destination) -> Duration {
        self.copies.lock().get(&to).map_or(Duration::ZERO, |(_, progress)| progress.elapsed())
    }

    pub(crate) fn release(&self, to: Destination) {
        self.copies.lock().remove(&to);
    }

    /// Releases the copies whose members have not returned.
    pub(crate) fn release_abandoned(&self, now: Instant) {
        self.copies.lock().retain(|_, (_, progress)| now.saturating_duration_since(*progress) < ABANDONED_AFTER);
    }
}

/// A received piece, and the channel for its receipt.
pub(crate) struct Piece {
    pub(crate) body: Bytes,
    pub(crate) answer: UnboundedSender<(ShardId, Receipt)>,
}

/// The receipts of one transfer.
pub(crate) type Receipts = UnboundedReceiver<Receipt>;

/// The transfers to one member, at most one for each shard. A transfer runs until its [`Receipts`] are dropped, so no
/// attempt can end another one.
#[derive(Default)]
pub(crate) struct Transfers(Mutex<BTreeMap<ShardId, UnboundedSender<Receipt>>>);

impl Transfers {
    /// Starts a transfer, unless one of this shard is running.
    pub(crate) fn begin(&self, shard: ShardId) -> Option<Receipts> {
        let mut running = self.running();
        let Entry::Vacant(place) = running.entry(shard) else { return None };
        let (sender, receipts) = unbounded_channel();
        place.insert(sender);
        Some(receipts)
    }

    pub(crate) fn is_running(&self, shard: ShardId) -> bool {
        self.running().contains_key(&shard)
    }

    /// Passes a receipt to the running transfer of the shard.
    pub(crate) fn on_receipt(&self, shard: ShardId, receipt: Receipt) {
        if let Some(transfer) = self.running().get(&shard) {
            // An error means that the transfer has ended.
            let _ = transfer.send(receipt);
        }
    }

    /// Ends all transfers, because their connection has ended.
    pub(crate) fn abort_all(&self) {
        self.0.lock().clear();
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<ShardId, UnboundedSender<Receipt>>> {
        let mut transfers = self.0.lock();
        transfers.retain(|_, transfer| !transfer.is_closed());
        transfers
    }
}

#[cfg(test)]
mod tests {
    use base::rows::Schema;
    use storage::checkpoint::{Checkpoint, MemoryCheckpoint, Meta};

    use super::*;

    /// Goal: neither a refused attempt nor one from an earlier connection ends the running transfer.
    #[test]
    fn an_attempt_ends_only_its_own_transfer() {
        let (transfers, shard) = (Transfers::default(), ShardId(0));
        let aborted = transfers.begin(shard).unwrap();
        transfers.abort_all();
        assert!(aborted.is_closed());
        let mut running = transfers.begin(shard).unwrap();
        drop(aborted);
        assert!(transfers.begin(shard).is_none() && transfers.is_running(shard));
        transfers.on_receipt(shard, Receipt::Installed);
        assert_eq!(running.try_recv(), Ok(Receipt::Installed));
        drop(running);
        assert!(!transfers.is_running(shard) && transfers.begin(shard).is_some());
    }

    /// Goal: a copy serves the next attempt for the same member, and does not outlast a member that stays away.
    #[test]
    fn a_copy_is_kept_for_a_while() {
        let mut checkpoint = MemoryCheckpoint::new(Schema { tables: &[], views: &[] });
        checkpoint.commit(&Meta::default()).expect("it is in memory");
        let copies = SnapshotCopies::default();
        let get = |member| copies.get((ShardId(0), member), Index(1), &checkpoint).expect("it is in memory");
        let first = get(2);
        copies.release_abandoned(Instant::now());
        assert!(Arc::ptr_eq(&first, &get(2)) && !Arc::ptr_eq(&first, &get(3)));
        copies.release_abandoned(Instant::now() + ABANDONED_AFTER);
        assert_eq!(Arc::strong_count(&first), 1);
    }
}
