//! Limits the memory that the bodies of all requests in progress take together.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

/// Bodies up to this size are not counted, so that claims and small results never compete with large uploads.
pub(crate) const UNCOUNTED_MAX: usize = 16 << 10;

/// The bytes of the large bodies that are being received or served.
pub(crate) struct PendingBodies {
    bytes: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl PendingBodies {
    pub(crate) fn new(bytes_max: usize) -> PendingBodies {
        PendingBodies { bytes: Arc::default(), bytes_max }
    }

    /// Returns an empty body.
    pub(crate) fn begin(&self) -> PendingBody<'_> {
        PendingBody { all: self, pieces: Vec::new(), length: 0, counted: 0 }
    }
}

/// A body that is being received. Only received bytes count, so a client cannot reserve memory with a header.
pub(crate) struct PendingBody<'a> {
    all: &'a PendingBodies,
    pieces: Vec<Bytes>,
    /// The total size of `pieces`.
    length: usize,
    /// The part of [`PendingBodies::bytes`] that belongs to this body.
    counted: usize,
}

impl PendingBody<'_> {
    /// Appends `piece`. Returns `None`, and frees the body, if all bodies together would exceed the limit. A single
    /// body may exceed it.
    pub(crate) fn with(mut self, piece: Bytes) -> Option<Self> {
        let length = self.length + piece.len();
        if length > UNCOUNTED_MAX {
            let others = self.all.bytes.fetch_add(length - self.counted, Ordering::Relaxed) - self.counted;
            self.counted = length;
            if others > 0 && others + length > self.all.bytes_max {
                return None;
            }
        }
        self.pieces.push(piece);
        self.length = length;
        Some(self)
    }

    /// Returns the whole body, copied out of the connection's buffers. It counts until its last copy is dropped.
    pub(crate) fn finish(mut self) -> Bytes {
        let received = self.pieces.concat();
        match std::mem::take(&mut self.counted) {
            0 => received.into(),
            _ => Bytes::from_owner(CountedBody { received, all: self.all.bytes.clone() }),
        }
    }
}

impl Drop for PendingBody<'_> {
    fn drop(&mut self) {
        if self.counted > 0 {
            self.all.bytes.fetch_sub(self.counted, Ordering::Relaxed);
        }
    }
}

/// A whole body that is part of [`PendingBodies::bytes`].
struct CountedBody {
    received: Vec<u8>,
    all: Arc<AtomicUsize>,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.received
    }
}

impl Drop for CountedBody {
    fn drop(&mut self) {
        self.all.fetch_sub(self.received.len(), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: at the limit, a further large body is refused and a small one is not. Every way in which a body ends
    /// returns its bytes.
    #[test]
    fn large_bodies_share_the_limit() {
        let bodies = PendingBodies::new(100 << 10);
        let receive =
            |kib: usize| (0..kib).try_fold(bodies.begin(), |body, _| body.with(Bytes::from_static(&[7; 1 << 10])));
        let served = receive(60).unwrap().finish();
        assert_eq!(served, vec![7; 60 << 10]);
        assert!(receive(41).is_none());
        let unfinished = receive(40).unwrap();
        assert!(receive(17).is_none() && receive(16).is_some());
        drop((served, unfinished));
        assert!(receive(500).is_some(), "a single body may exceed the limit");
        assert_eq!(bodies.bytes.load(Ordering::Relaxed), 0);
    }
}
