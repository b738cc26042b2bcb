//! The clocks for a node's decisions: log entry timestamps, consensus timeouts and the age of contacts use only these.
//! Code that only waits or measures (client timeouts, ping and write times) reads the system's clock itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Instant, SystemTime};

use base::{Millis, Mono, ScheduleTime};
use replica::Now;

/// The clocks for a node's decisions: the machine's clocks plus an offset for tests. Clones share the offset.
#[derive(Clone, Debug)]
pub struct Clock {
    start: Instant,
    /// Milliseconds.
    ahead: Arc<AtomicU64>,
}

/// The machine's clocks; monotonic time starts now.
impl Default for Clock {
    fn default() -> Clock {
        Clock { start: Instant::now(), ahead: Arc::default() }
    }
}

impl Clock {
    /// Moves both clocks forward by `by`, for tests of later events.
    pub fn advance(&self, by: Millis) {
        self.ahead.fetch_add(by.0, Ordering::Relaxed);
    }

    /// Returns the wall time.
    pub fn wall(&self) -> ScheduleTime {
        self.now().wall
    }

    /// Returns the monotonic time, which a jump of the wall clock does not affect.
    pub fn monotonic(&self) -> Mono {
        self.now().mono
    }

    pub(crate) fn now(&self) -> Now {
        let ahead = self.ahead.load(Ordering::Relaxed);
        let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let mono = self.start.elapsed().as_millis() as u64;
        Now { mono: Mono(mono + ahead), wall: ScheduleTime(wall.as_millis() as u64 + ahead) }
    }
}
