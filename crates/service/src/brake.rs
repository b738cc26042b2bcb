//! Slows claims while memory is full and most attempts fail.
//!
//! A task that returns to its queue takes more memory than before, because it keeps the error. So workers that fail on
//! a whole backlog can fill the memory although no new task is accepted.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use api::{ApiResult, Code, Problem};
use parking_lot::Mutex;

use crate::shards::Shards;

/// The share that stands for all attempts.
const ALL: u32 = 1 << 16;

/// About this many of the latest attempts determine the share.
const ATTEMPTS: u32 = 16;

/// The share of retries from which memory grows, although the other tasks end.
const RETRIES_MAX: u32 = ALL / 3;

/// Time between two claims while the brake is on. Their outcomes can release it.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// The brake of one node.
#[derive(Default)]
pub struct Brake {
    /// The moving average of the retries among the attempts that ended while memory was full.
    retries: AtomicU32,
    /// When the brake last let a claim pass.
    probed: Mutex<Option<Instant>>,
}

impl Brake {
    /// Counts the end of an attempt.
    pub(crate) fn on_report(&self, shards: &Shards, is_retry: bool) {
        if shards.node().lacks_memory().is_some() {
            // Losing the update of another thread does no harm.
            let earlier = self.retries.load(Ordering::Relaxed) / ATTEMPTS * (ATTEMPTS - 1);
            self.retries.store(earlier + if is_retry { ALL / ATTEMPTS } else { 0 }, Ordering::Relaxed);
        }
    }

    /// Checks that a claim may pass.
    ///
    /// # Errors
    /// The brake is on, and another claim has passed a short time ago.
    pub(crate) fn check(&self, shards: &Shards) -> ApiResult<()> {
        if self.retries.load(Ordering::Relaxed) < RETRIES_MAX {
            return Ok(());
        }
        let mut probed = self.probed.lock();
        let Some(member) = shards.node().lacks_memory() else {
            self.retries.store(0, Ordering::Relaxed);
            *probed = None;
            return Ok(());
        };
        let detail = format!(
            "claims are slowed, because the memory of member {member} is almost full (memory.budget) and many attempts \
             fail; repair the workers, or pause or purge their queues"
        );
        match *probed {
            Some(at) if at.elapsed() < PROBE_INTERVAL => {
                return Err(Box::new(Problem::new(Code::NoSpace, detail).retry_after(1_000)));
            }
            Some(_) => {}
            None => tracing::warn!(event = "claims.slowed", "{detail}"),
        }
        *probed = Some(Instant::now());
        Ok(())
    }
}
