//! Estimates the memory that a connection holds, and chooses the connections that a server short of memory closes.

use std::sync::atomic::{AtomicUsize, Ordering};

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

/// Returns the largest connections, without which the others take at most `bytes_max` together.
pub(crate) fn largest_beyond<C>(mut connections: Vec<(usize, C)>, bytes_max: usize) -> impl Iterator<Item = C> {
    connections.sort_by_key(|(bytes, _)| *bytes);
    let mut total = 0_usize;
    connections.into_iter().filter_map(move |(bytes, connection)| {
        total = total.saturating_add(bytes);
        (total > bytes_max).then_some(connection)
    })
}
