//! Batches: tasks that belong together, depend on each other, and have callback tasks.
//!
//! The state machine keeps only resident batches in memory ([`queue::batches`]), so the service reads the others from
//! the checkpoint and returns them to the state machine when they must change.
//!
//! Reading order: `service` has the requests of producers, `children` those of running tasks, with their `identities`,
//! and `reruns` those of operators. `members` checks their tasks, `changes` applies them, and `stored` finds a batch.
//! `reads`, `items` and `list` return batches in the shapes of `resources`, `inputs` resolves the results on which a
//! task depends, `bars` says whether a task may be redriven, and `edits` passes its new payload to its batch.

pub mod bars;
mod changes;
mod children;
pub(crate) mod choices;
pub(crate) mod edits;
mod identities;
pub(crate) mod inputs;
mod items;
mod list;
mod members;
mod reads;
mod reruns;
mod resources;
mod service;
pub mod stored;

pub use items::{MemberQuery, ResultQuery};
pub use list::add_condition;
pub use service::{Batches, Submission};
