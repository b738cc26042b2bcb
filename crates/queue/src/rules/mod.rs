//! The operations on tasks and on the policies of queues.
//!
//! Each rule checks whether the operation is allowed, makes transitions of the `TaskStore`, and returns the outcome. It
//! takes times and randomness only from the entry.

pub(crate) mod annotate;
pub(crate) mod cancel;
pub(crate) mod claim;
pub(crate) mod create;
pub(crate) mod delete;
pub(crate) mod demand;
pub(crate) mod edit;
pub(crate) mod lease;
pub(crate) mod limits;
pub(crate) mod policy;
pub(crate) mod redrive;
