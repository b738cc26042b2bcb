//! The clocks for a node's decisions: log entry timestamps, consensus timeouts and the age of contacts use only these.
//! Code that only waits or measures (client timeouts, ping and write times) reads the system's clock itself.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::Thread;
use std::time::{Duration, Instant, SystemTime};

use base::{Millis, Mono, ScheduleTime};
use parking_lot::Mutex;
use replica::Now;
use tokio::time::error::Elapsed;
use tokio::time::{Interval, MissedTickBehavior, timeout};

/// The clocks for a node's decisions: the machine's clocks plus an offset for tests. Clones share the offset.
#[derive(Clone, Debug)]
pub struct Clock {
    source: Source,
    /// Milliseconds.
    ahead: Arc<AtomicU64>,
    /// The loops that use this clock.
    sleepers: Arc<Mutex<Vec<Thread>>>,
}

// The mutex hides these released traits. No panic can leave its list inconsistent.
impl UnwindSafe for Clock {}
impl RefUnwindSafe for Clock {}

#[derive(Clone, Copy, Debug)]
enum Source {
    Machine { start: Instant, start_with_sleep: Duration },
    Manual { wall_ms: u64 },
}

/// The machine's clocks; monotonic time starts now.
impl Default for Clock {
    fn default() -> Clock {
        let source = Source::Machine { start: Instant::now(), start_with_sleep: system::time_with_sleep() };
        Clock { source, ahead: Arc::default(), sleepers: Arc::default() }
    }
}

impl Clock {
    /// Returns a clock for tests that only [`Clock::advance`] moves. Its wall time starts at the machine's.
    ///
    /// Between two advances, a node sends no heartbeat and starts no election. After an advance of any length, it
    /// performs at most one tick of consensus time (50 ms). Connections to members do not time out either. The
    /// timeouts of requests use real time.
    pub fn manual() -> Clock {
        Clock { source: Source::Manual { wall_ms: machine_wall_ms() }, ..Clock::default() }
    }

    /// Moves both clocks forward by `by`, for tests of later events, and wakes the nodes that use this clock.
    pub fn advance(&self, by: Millis) {
        self.ahead.fetch_add(by.0, Ordering::Relaxed);
        self.sleepers.lock().iter().for_each(Thread::unpark);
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
        let (mono, wall) = match self.source {
            Source::Machine { start, .. } => (start.elapsed().as_millis() as u64, machine_wall_ms()),
            Source::Manual { wall_ms } => (0, wall_ms),
        };
        Now { mono: Mono(mono + ahead), wall: ScheduleTime(wall + ahead), slept: Millis(0) }
    }

    /// Like [`Clock::now`], with the time for which the machine has slept. All readings are of one moment.
    pub(crate) fn now_with_sleep(&self) -> Now {
        let Source::Machine { start, start_with_sleep } = self.source else { return self.now() };
        let read = || {
            let (before, now, awake) = (system::time_with_sleep(), self.now(), start.elapsed());
            let slept = before.saturating_sub(start_with_sleep + awake);
            (Now { slept: Millis(slept.as_millis() as u64), ..now }, system::time_with_sleep().saturating_sub(before))
        };
        match read() {
            (now, took) if took < Duration::from_millis(1) => now,
            _ => read().0,
        }
    }

    /// Waits for `work` for `longest` of real time. On a manual clock, that much must also have passed on the clock.
    pub(crate) async fn timeout<T>(&self, longest: Duration, work: impl Future<Output = T>) -> Result<T, Elapsed> {
        let is_manual = matches!(self.source, Source::Manual { .. });
        let begun = is_manual.then(|| self.monotonic());
        let mut work = std::pin::pin!(work);
        loop {
            let outcome = timeout(longest, &mut work).await;
            if outcome.is_ok() || begun.is_none_or(|begun| (self.monotonic() - begun).to_std() >= longest) {
                return outcome;
            }
        }
    }

    /// Makes every later [`Clock::advance`] unpark the calling thread.
    pub(crate) fn wake_on_advance(&self) {
        self.sleepers.lock().push(std::thread::current());
    }
}

/// Returns a timer that fires once after a pause of the process, and not once for each period that it has missed.
pub(crate) fn interval(period: Duration) -> Interval {
    let mut timer = tokio::time::interval(period);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    timer
}

fn machine_wall_ms() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}
