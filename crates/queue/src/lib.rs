//! The task state machine: every rule about tasks, leases, retries, dead letters, idempotency and retention.
//!
//! [`QueueMachine`] takes operations and clock readings and returns outcomes. It uses no clock, disk, socket, thread or random number of
//! its own, so that all replicas of a shard, and every replay of its log, compute the same state. Every decision that clients rely on is
//! made in `apply`, at one position of the log.
//!
//! Reading order: [`op`] and [`outcome`] define the input and the output, `machine` applies an entry, and `task` contains the life cycle.
//! Only `task` and its children can change a live task. Each of the other modules contains one rule.

pub mod artifacts;
mod backoff;
pub mod batches;
pub mod bulk;
mod cancel;
mod changes;
pub mod checkpoint;
pub mod codec;
mod create;
mod edit;
pub mod events;
pub mod groups;
pub mod history;
pub mod id;
pub mod idempotency;
mod lease;
pub mod listing;
mod machine;
pub mod op;
pub mod options;
pub mod outbox;
pub mod outcome;
mod outcome_codec;
mod payload;
pub mod policy;
mod query;
pub mod queue_policy;
pub mod record;
mod retention;
mod rules;
pub mod schedules;
pub mod search;
pub mod subscriptions;
mod task;
pub mod version;
pub mod webhooks;

pub use backoff::{Backoff, BackoffPolicy};
pub use id::{LeaseToken, TaskId, TaskKey};
pub use machine::{QueueMachine, Signal, Stopping};
pub use op::Op;
pub use outcome::{Answer, Outcome, Query, Rejection, State, TaskView};
pub use payload::Payload;
pub use policy::Policy;
/// Returns the tables and views of a shard's checkpoint.
pub fn schema() -> base::rows::Schema {
    checkpoint::SCHEMA
}

pub use task::ready::{PRIORITIES, QUEUES_MAX};
