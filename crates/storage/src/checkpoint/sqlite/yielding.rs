//! Lets the writer of a checkpoint give way to the threads that serve requests.
//!
//! Without a free core, such a thread waits until the writer's time slice of some milliseconds has ended. A lower
//! priority would let other programs starve the writer. So it yields between its statements, for at most half its time.

use std::cell::Cell;
use std::time::Instant;

/// The earliest time of the next yield.
#[derive(Default)]
pub(super) struct Yielding(Cell<Option<Instant>>);

impl Yielding {
    pub(super) fn maybe_yield(&self) {
        let before = Instant::now();
        if self.0.get() <= Some(before) {
            std::thread::yield_now();
            self.0.set(Some(before + 2 * before.elapsed()));
        }
    }
}
