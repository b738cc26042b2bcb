//! Estimates the memory that a connection holds, and chooses the connections that a server short of memory closes.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

/// Memory for the buffers of a connection, and for each request that it serves, in bytes.
const FIXED_BYTES: usize = 64 << 10;

/// The bytes of a connection that the server may still hold. Only the thread of the connection changes them.
#[derive(Default)]
pub(crate) struct Footprint {
    /// Bytes read since the connection last served no request. For a long stream, that is more than the server holds.
    received: AtomicUsize,
    /// Bytes of responses that the socket has not taken.
    unsent: AtomicUsize,
}

impl Footprint {
    pub(crate) fn on_read(&self, bytes: usize) {
        update(&self.received, |received| received.saturating_add(bytes));
    }

    pub(crate) fn on_idle(&self) {
        self.received.store(0, Ordering::Relaxed);
    }

    pub(crate) fn on_response(&self, bytes: usize) {
        update(&self.unsent, |unsent| unsent.saturating_add(bytes));
    }

    pub(crate) fn on_written(&self, bytes: usize) {
        update(&self.unsent, |unsent| unsent.saturating_sub(bytes));
    }

    /// Returns the estimate for a connection that serves `requests`.
    pub(crate) fn bytes(&self, requests: usize) -> usize {
        let held = self.received.load(Ordering::Relaxed).saturating_add(self.unsent.load(Ordering::Relaxed));
        held.saturating_add(FIXED_BYTES * (1 + requests))
    }
}

fn update(bytes: &AtomicUsize, change: impl FnOnce(usize) -> usize) {
    bytes.store(change(bytes.load(Ordering::Relaxed)), Ordering::Relaxed);
}

/// A connection that the server may close.
pub(crate) struct Candidate<C> {
    pub(crate) connection: C,
    /// The estimate of its memory.
    pub(crate) bytes: usize,
    pub(crate) opened: Instant,
    /// Whether it serves a request, and its client reads what it is sent.
    pub(crate) is_working: bool,
}

/// Returns the connections to close. The smallest ones stay, up to `bytes_max` together. So do the oldest working ones,
/// up to the same amount: if all large requests were closed, their clients would repeat them for ever.
pub(crate) fn to_close<C>(mut candidates: Vec<Candidate<C>>, bytes_max: usize) -> Vec<C> {
    candidates.sort_by_key(|candidate| (candidate.bytes, candidate.opened));
    spare(&mut candidates, bytes_max, |_| true);
    candidates.sort_by_key(|candidate| candidate.opened);
    spare(&mut candidates, bytes_max, |candidate| candidate.is_working);
    candidates.into_iter().map(|candidate| candidate.connection).collect()
}

/// Removes the first eligible candidates that fit into `room` bytes.
fn spare<C>(candidates: &mut Vec<Candidate<C>>, mut room: usize, is_eligible: impl Fn(&Candidate<C>) -> bool) {
    candidates.retain(|candidate| {
        let is_spared = is_eligible(candidate) && candidate.bytes <= room;
        if is_spared {
            room -= candidate.bytes;
        }
        !is_spared
    });
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Goal: small connections that use up the allowance do not keep every large request from ending.
    #[test]
    fn the_smallest_and_the_oldest_working_connections_stay() {
        let begun = Instant::now();
        let by_age = [(5, false), (11, true), (5, true), (4, false), (5, true), (5, true), (4, false), (4, false)];
        let candidates = (0..).zip(by_age).map(|(connection, (bytes, is_working))| Candidate {
            connection,
            bytes,
            opened: begun + Duration::from_secs(connection),
            is_working,
        });
        assert_eq!(to_close(candidates.collect(), 10), [0, 1, 5, 7]);
    }
}
