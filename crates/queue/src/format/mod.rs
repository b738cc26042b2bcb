//! The bytes of operations, outcomes, events and checkpoint rows.
//!
//! Logs, checkpoints and members of older versions depend on them, so a released format never changes.
//! `testdata/golden/` has an example of each.
//!
//! A row that mirrors private state is encoded beside that state, in `state`, `task` or `features`. `tables` lists the
//! columns of all rows.

pub(crate) mod artifacts;
pub(crate) mod attempt;
pub(crate) mod backlog;
pub(crate) mod batches;
pub(crate) mod bulk;
pub(crate) mod callbacks;
mod claim;
pub mod codec;
pub(crate) mod create;
pub(crate) mod events;
pub(crate) mod fields;
pub(crate) mod history;
pub(crate) mod outbox;
pub(crate) mod outcome_codec;
pub(crate) mod owners;
pub(crate) mod policy;
pub mod record;
pub(crate) mod schedules;
pub(crate) mod shard_row;
pub(crate) mod spread;
pub(crate) mod subscriptions;
pub(crate) mod tables;
pub(crate) mod values;
