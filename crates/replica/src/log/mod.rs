//! The way of writes from the loop to the disk. The loop never waits for the disk.
//!
//! `queue` is the loop's side: it collects writes, and holds back what depends on them. `writer` is the other side: it
//! owns the log and performs one [`LogJob`] at a time, on a thread of its own. The writes that arrive during a job form
//! the next one, so a slower disk gets larger writes and not more of them.

mod queue;
mod writer;

pub(crate) use queue::LogQueue;
pub use writer::{LogJob, LogWriter, Logged, MakeSpare};
