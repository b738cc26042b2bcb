//! The checkpoints of a running node. Separate threads write, read and verify them, so that the loop waits for no disk.
//!
//! - Writing: `writer` performs the loop's jobs, each checkpoint in a `transaction`, and `reclaiming` returns free
//!   pages between them. `on_demand` asks for a checkpoint at once.
//! - Reading: `reads` has the methods of the handle. They use the threads in `rows` and `scans`, each with its own
//!   `readers`. The threads in `fetches` read for the state machines.
//! - Verifying: `scrub` reads all rows in the background. Every thread records what it finds in `damage`.

pub(crate) mod damage;
pub(crate) mod fetches;
pub(crate) mod on_demand;
pub(crate) mod readers;
mod reads;
pub(crate) mod reclaiming;
pub(crate) mod rows;
pub(crate) mod scans;
pub(crate) mod scrub;
pub(crate) mod state;
mod transaction;
pub(crate) mod writer;
