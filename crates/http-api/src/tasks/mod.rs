//! Routes of tasks: their creation, their leases and results, and reads of them.

pub(crate) mod artifacts;
pub(crate) mod claim;
pub(crate) mod create;
pub(crate) mod edit;
pub(crate) mod events;
pub(crate) mod groups;
pub(crate) mod history;
pub(crate) mod import;
pub(crate) mod lease;
pub(crate) mod list;
pub(crate) mod logs;
pub(crate) mod read;
pub(crate) mod result;
