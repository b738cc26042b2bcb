//! Routes of the cluster and of this node: members, backups, probes and metrics.

mod actions;
pub(crate) mod backups;
pub(crate) mod bundle;
pub(crate) mod history;
pub(crate) mod members;
pub(crate) mod page;
pub(crate) mod status;
pub(crate) mod time;
pub(crate) mod tokens;
pub(crate) mod views;
