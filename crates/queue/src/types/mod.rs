//! The vocabulary of the crate: values without state of their own. This layer imports no other.
//!
//! `op` and `outcome` define what an entry does, `query` what a client can read, and `task` what it sees of a task.
//! Each feature has a file with its operations and queries.

pub(crate) mod account;
pub(crate) mod admission;
pub(crate) mod artifacts;
pub(crate) mod backoff;
pub(crate) mod batch_children;
pub(crate) mod batch_limits;
pub(crate) mod batches;
pub(crate) mod bulk;
pub(crate) mod callbacks;
pub(crate) mod channels;
pub(crate) mod create;
pub(crate) mod edition;
pub(crate) mod events;
pub(crate) mod failure;
pub(crate) mod history;
pub mod id;
pub(crate) mod idempotency;
pub(crate) mod logs;
pub(crate) mod op;
pub mod options;
pub(crate) mod outbox;
pub(crate) mod outcome;
pub(crate) mod owners;
pub mod policy;
pub(crate) mod query;
pub mod queue_policy;
pub(crate) mod rejection;
pub(crate) mod schedules;
pub(crate) mod session;
pub(crate) mod signal;
pub mod spread;
pub(crate) mod stats;
pub(crate) mod subscriptions;
pub(crate) mod task;
pub(crate) mod task_state;
pub(crate) mod values;
