//! Administration: operators' actions on a running cluster, and its diagnostics.
//!
//! An `action` is a plain value. Any node accepts it, and `dispatch` sends it to the leader of the group that it
//! concerns. There, `execute` performs it, unless `quorum_check` finds that a group would lose its quorum. [`bundle`]
//! collects the diagnostics of all nodes.

pub(crate) mod action;
pub mod bundle;
mod dispatch;
pub(crate) mod execute;
pub(crate) mod quorum_check;
pub(crate) mod state;
