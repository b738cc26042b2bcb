//! Limits the memory that requests in progress hold together. A request reserves its part before it reads or parses,
//! and waits for its turn if there is no room.

use std::sync::Arc;
use std::time::Duration;

use api::{ApiResult, Code, Problem};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Up to this size, a request needs no reservation, so that small ones never wait for large ones.
pub(crate) const UNCOUNTED_MAX: usize = 64 << 10;

/// Longest wait for room. It is shorter than the time limits of the clients.
const WAIT_MAX: Duration = Duration::from_secs(8);

/// The rooms of a server. Each has its own, so that clients that read slowly do not delay claims.
pub struct Rooms {
    /// For the payloads that claims load from the checkpoints.
    pub(crate) claims: Room,
    /// For the parsed tasks of batches.
    pub(crate) batches: Room,
    /// For responses, until the client has received them.
    pub(crate) responses: Room,
}

impl Rooms {
    /// Returns rooms of `bytes_max` bytes each.
    pub fn new(bytes_max: usize) -> Rooms {
        Rooms { claims: Room::new(bytes_max), batches: Room::new(bytes_max), responses: Room::new(bytes_max) }
    }
}

/// Memory that the requests of all threads share.
pub(crate) struct Room {
    /// Has a permit for each KiB.
    free: Arc<Semaphore>,
    kib_max: u32,
}

/// A part of a room. It is free again when its last copy is dropped.
#[derive(Clone, Debug, Default)]
pub struct Reservation(Option<Arc<Mutex<OwnedSemaphorePermit>>>);

impl Room {
    fn new(bytes_max: usize) -> Room {
        let kib_max = u32::try_from(bytes_max >> 10).unwrap_or(u32::MAX);
        Room { free: Arc::new(Semaphore::new(kib_max as usize)), kib_max }
    }

    /// Reserves `bytes` if they are free now.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        if bytes <= UNCOUNTED_MAX {
            return Some(Reservation::default());
        }
        self.free.clone().try_acquire_many_owned(self.kib(bytes)).ok().map(Reservation::of)
    }

    /// Waits for room for `bytes`, without a time limit.
    pub(crate) async fn wait_for(&self, bytes: usize) -> Reservation {
        match self.try_reserve(bytes) {
            Some(reservation) => reservation,
            None => {
                Reservation::of(self.free.clone().acquire_many_owned(self.kib(bytes)).await.expect("it stays open"))
            }
        }
    }

    /// Waits for room for `bytes`, for at most [`WAIT_MAX`].
    pub(crate) async fn reserve(&self, bytes: usize) -> ApiResult<Reservation> {
        tokio::time::timeout(WAIT_MAX, self.wait_for(bytes)).await.map_err(|_| {
            let detail = "the server is serving too many large requests (limits.pendingBodyBytes); retry the request";
            Box::new(Problem::new(Code::Overloaded, detail).retry_after(1000))
        })
    }

    /// Runs `whole`, a read of up to `bytes`, with room for it. If there is none now, first tries `if_small`: the same
    /// read, which gives up beyond [`UNCOUNTED_MAX`].
    pub(crate) async fn read<T>(
        &self,
        bytes: usize,
        if_small: impl Future<Output = ApiResult<Option<T>>>,
        whole: impl Future<Output = ApiResult<T>>,
    ) -> ApiResult<(T, Reservation)> {
        let room = match self.try_reserve(bytes) {
            Some(room) => room,
            None => match if_small.await? {
                Some(small) => return Ok((small, Reservation::default())),
                None => self.reserve(bytes).await?,
            },
        };
        Ok((whole.await?, room))
    }

    /// A request that needs more than the whole room gets all of it.
    fn kib(&self, bytes: usize) -> u32 {
        u32::try_from(bytes >> 10).unwrap_or(u32::MAX).min(self.kib_max)
    }
}

impl Reservation {
    fn of(permit: OwnedSemaphorePermit) -> Reservation {
        Reservation(Some(Arc::new(Mutex::new(permit))))
    }

    /// Whether it holds any room.
    pub fn is_counted(&self) -> bool {
        self.0.is_some()
    }

    /// Returns the room beyond `bytes`.
    pub fn shrink_to(&self, bytes: usize) {
        let Some(mut permit) = self.0.as_deref().map(Mutex::lock) else { return };
        let surplus = permit.num_permits().saturating_sub(bytes >> 10);
        drop(permit.split(surplus));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_requests_take_turns() {
        let room = Room::new(16 << 20);
        let first = room.try_reserve(10 << 20).unwrap();
        assert!(room.try_reserve(10 << 20).is_none());
        let second = room.try_reserve(6 << 20).unwrap();
        assert!(room.try_reserve(UNCOUNTED_MAX).is_some() && room.try_reserve(1 << 20).is_none());
        first.shrink_to(9 << 20);
        assert!(room.try_reserve(1 << 20).is_some() && room.try_reserve(2 << 20).is_none());
        drop((first, second));
        assert!(room.try_reserve(100 << 20).is_some());
    }
}
