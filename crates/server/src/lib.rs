//! Starts and stops a server.
//!
//! `serve` creates the node, the background duties and both APIs from the settings, and `handlers` connects the APIs
//! with the transport. [`offline`] works on the data of a node that does not run. The tests in `tests/it/` use a whole
//! server through its ports.

mod serve;

mod descriptors;
mod exit;
mod handlers;
mod test_settings;
mod unjoined;

pub mod offline;

/// The limits of a batch that the command line checks before it sends a file.
pub mod batch_limits {
    pub use queue::batches::{DEPENDENCIES_MAX, TASKS_MAX};
}

#[cfg(test)]
mod reference;

pub use exit::Exit;
pub use serve::Server;
pub use test_settings::test_inputs;

/// Types in the settings and errors of a server, so that its callers do not depend on the crate `cluster`.
pub use cluster::{Clock, Data, Durability, NodeError, Retired, Stage, StartError, StorageError, socket};
