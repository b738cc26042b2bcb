//! The task state machine: every rule about tasks, leases, retries, dead letters, idempotency and retention.
//!
//! [`QueueMachine`] takes operations and clock readings and returns outcomes. It uses no clock, disk, socket, thread or
//! random number of its own, so that all replicas of a shard, and every replay of its log, compute the same state.
//! Every decision that clients rely on is made in `apply`, at one position of the log.
//!
//! # Layers
//!
//! Each layer imports only the layers before it in this table, and no two files import each other.
//!
//! | layer | content |
//! |---|---|
//! | `types` | the vocabulary: ids, operations, outcomes, queries, options, policies |
//! | `format` | the bytes of operations, outcomes and checkpoint rows |
//! | `state` | the data structures in memory: tasks, queues, deadlines, limiters, slices of ended tasks |
//! | `task` | `TaskStore`, which owns that state, and the transitions that keep it consistent |
//! | `rules` | one function for each operation on tasks: what it checks, and which transitions it makes |
//! | `features` | bulk operations, callbacks, subscriptions, schedules, batches, the outbox; each has its own state |
//! | `read` | answers to queries, and lists of tasks from a checkpoint |
//! | `arrival` | creates or holds the tasks that batches send, which involves a rule and two features |
//! | `mirror` | copies the policy and the pause of a spread queue to the other shards |
//! | `reach` | the tasks that an operation can touch, which must be in memory before it is applied |
//! | `machine` | [`QueueMachine`]: the order of an entry, and the dispatch of operations |
//!
//! The layers are private. The public modules below group their items by subject.
//!
//! # One entry
//!
//! If tasks are paged out, `prepare_entry` first makes the entry wait for those that it can touch.
//!
//! 1. `begin_entry` adopts the entry's clocks. Delays and leases whose time has come end, and then each feature removes
//!    what has outlived its time. Held tasks enter the queues that have room.
//! 2. `apply` decodes one [`Op`] and passes it to its rule or its feature. The result is an [`Outcome`].
//! 3. When a task ends, the store calls a `TaskObserver` at once. The features implement it, so that the same entry
//!    records the task's callback and reports to its batch.
//! 4. After the first step and after each operation, the machine emits [`Signal`]s and names the waiting requests that
//!    can continue.
//!
//! # Invariants
//!
//! - Only `task` changes a task, a queue or an index: the fields of `TaskStore` are private to it.
//! - A feature sees its own state and the `Context` of the entry. It reaches tasks only through `features::access`.
//! - A released operation keeps its bytes, and its effect under each [`Edition`], because members of two versions apply
//!   the same log. A layer keeps the rules of earlier editions in its private module `replay`.
//!
//! Reading order: `types/op.rs` and `types/outcome.rs`, `machine.rs`, `rules/create.rs`, `task/lifecycle.rs`, and then
//! `features/feature.rs`.

mod types;

mod format;

mod state;

mod task;

mod rules;

mod features;

mod read;

mod arrival;

mod mirror;

mod reach;

mod machine;

pub use format::{codec, record};
pub use machine::QueueMachine;
pub use read::groups;
pub use state::queue::QUEUES_MAX;
pub use task::lifetime::FINE_SLICES_MAX;
pub use task::paging::start::PAGING_HEAD;
pub use types::backoff::{Backoff, BackoffPolicy};
pub use types::edition::Edition;
pub use types::id::{LeaseToken, TaskId, TaskKey};
pub use types::op::Op;
pub use types::outcome::Outcome;
pub use types::policy::Policy;
pub use types::query::{Answer, Query};
pub use types::rejection::Rejection;
pub use types::signal::{Signal, Stopping, Transition};
pub use types::task::{PRIORITIES, Payload, TaskView};
pub use types::task_state::State;
pub use types::{id, options, policy, queue_policy, spread};

/// Returns the tables and views of a shard's checkpoint.
pub fn schema() -> base::rows::Schema {
    format::tables::SCHEMA
}

/// The operations that log entries contain.
pub mod op {
    pub use crate::types::backoff::RetryDelay;
    pub use crate::types::bulk::{BulkStart, BulkStep};
    pub use crate::types::create::*;
    pub use crate::types::op::*;
}

/// The outcomes of operations, and queries with their answers.
pub mod outcome {
    pub use crate::types::outcome::*;
    pub use crate::types::query::*;
    pub use crate::types::rejection::Rejection;
    pub use crate::types::stats::*;
    pub use crate::types::task::TaskView;
    pub use crate::types::task_state::State;
}

/// The digests and the session keys by which a repeated creation is recognised.
pub mod idempotency {
    pub use crate::types::idempotency::*;
    pub use crate::types::session::*;
}

/// What each tenant takes of a node.
pub mod account {
    pub use crate::types::account::*;
}

/// Whether there is room for an operation.
pub mod admission {
    pub use crate::types::admission::*;
}

/// The history of a task.
pub mod history {
    pub use crate::format::history::entries;
    pub use crate::types::history::*;
}

/// The types and stack traces of errors.
pub mod failure {
    pub use crate::read::summary::summary;
    pub use crate::types::failure::*;
}

/// The log lines of attempts.
pub mod logs {
    pub use crate::types::logs::*;
}

/// The events of a shard, for subscribers.
pub mod events {
    pub use crate::format::events::read;
    pub use crate::types::events::*;
}

/// Files that a worker attaches to the result of a task.
pub mod artifacts {
    pub use crate::format::artifacts::{TABLE, find};
    pub use crate::types::artifacts::*;
}

/// Operations that change many tasks in steps.
pub mod bulk {
    pub use crate::read::bulk_steps as steps;
    pub use crate::types::bulk::*;
}

/// Callbacks, which send the result of a task to its webhook.
pub mod webhooks {
    pub use crate::types::callbacks::*;
}

/// URLs that are notified when a queue has ready tasks.
pub mod subscriptions {
    pub use crate::types::subscriptions::*;
}

/// Tasks that the server creates at fixed times.
pub mod schedules {
    pub use crate::types::owners::*;
    pub use crate::types::schedules::*;
}

/// Tasks that belong together or wait for each other.
pub mod batches {
    pub use crate::features::batches::bars::{RedriveBar, redrive_bar};
    pub use crate::features::batches::plan::{RerunPlan, definition_of};
    pub use crate::features::batches::{listing, record};
    pub use crate::types::batch_children::*;
    pub use crate::types::batch_limits::*;
    pub use crate::types::batches::*;
}

/// Values that a tenant stores under keys until they expire.
pub mod values {
    pub use crate::features::values::mend::mend;
    pub use crate::format::tables::VALUE_CONTENTS;
    pub use crate::format::values::read_content;
    pub use crate::read::values::{OldValues, Written, old_values};
    pub use crate::types::values::*;
}

/// Messages for all readers in a tenant.
pub mod channels {
    pub use crate::types::channels::*;
}

/// Operations that one shard sends to another.
pub mod outbox {
    pub use crate::types::outbox::*;
}

/// The tables of a checkpoint that contain tasks, and the repair of their sums.
pub mod checkpoint {
    pub use crate::format::tables::{COMPLETED, DEAD, FAILED, LIVE, PAYLOADS};
    pub use crate::task::recount::recount;
}

/// Lists of tasks, read from checkpoints.
pub mod listing {
    pub use crate::read::checkpoint::Unlisted;
    pub use crate::read::family::Family;
    pub use crate::read::listing::{Listing, PAGE_BYTES_MAX, Reached, WaitingTasks};
    pub use crate::read::order::{Order, Place, Search, decode_places, encode_places};
    pub use crate::read::waiting_list::WaitingPlace;
    pub use crate::read::waiting_task::{Reference, Surroundings, WaitingTask};
}

/// The conditions for the tasks of a list.
pub mod search {
    pub use crate::read::filter::{ALL_TENANTS, Filter, RetainedBy};
    pub use crate::read::fingerprint::{fingerprint, is_fingerprint};
    pub use crate::read::payload_filter::{PayloadField, PayloadFilter};
}
