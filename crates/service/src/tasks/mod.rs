//! Reads, cancels, edits and redrives single tasks.

mod artifacts;
mod changes;
mod references;
mod service;

pub use artifacts::Download;
pub(crate) use changes::{clears_saved, keeps_attempts};
pub use references::Referenced;
pub use service::{Tasks, Wait, WaitFor};
