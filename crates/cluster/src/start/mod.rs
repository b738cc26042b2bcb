//! The start and the stop of a node.
//!
//! `builder` and `disk_defaults` make the settings. `node` locks the data directory, compares its `identity` with the
//! settings, and starts all threads. A node with an `incomplete_log` joins again as a new member. The loop then loads
//! the log and the checkpoints (`open`).

pub(crate) mod builder;
pub(crate) mod disk_defaults;
pub(crate) mod identity;
pub(crate) mod incomplete_log;
pub(crate) mod node;
pub(crate) mod open;
