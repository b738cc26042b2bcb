//! Limits the memory of the payloads that claims load from the checkpoints at the same time.

use tokio::sync::{Semaphore, SemaphorePermit};

/// The room for these payloads, for all threads.
pub struct PayloadLoads {
    /// Has a permit for each KiB.
    room: Semaphore,
    kib_max: u32,
}

impl PayloadLoads {
    /// Returns room for `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> PayloadLoads {
        let kib_max = u32::try_from(bytes_max >> 10).unwrap_or(u32::MAX);
        PayloadLoads { room: Semaphore::new(kib_max as usize), kib_max }
    }

    /// Waits for room for `bytes`. A claim that needs more than all the room gets all of it.
    pub(crate) async fn reserve(&self, bytes: usize) -> SemaphorePermit<'_> {
        let kib = u32::try_from(bytes >> 10).unwrap_or(u32::MAX).min(self.kib_max);
        self.room.acquire_many(kib).await.expect("the semaphore is never closed")
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn large_loads_take_turns() {
        let loads = PayloadLoads::new(16 << 20);
        let first = loads.reserve(10 << 20).now_or_never().unwrap();
        assert!(loads.reserve(10 << 20).now_or_never().is_none());
        assert!(loads.reserve(6 << 20).now_or_never().is_some());
        drop(first);
        assert!(loads.reserve(100 << 20).now_or_never().is_some());
    }
}
