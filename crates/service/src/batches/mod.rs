//! Batches: tasks that belong together, depend on each other, and have callback tasks.
//!
//! The state machine keeps only resident batches in memory ([`queue::batches`]), so the service reads the others from
//! the checkpoint and returns them to the state machine when they must change.
//!
//! Reading order: `service` has the requests of producers and `children` those of running tasks, `members` checks
//! their tasks, `changes` applies them, and `stored` finds a batch. `reads` and `list` return batches in the shapes of
//! `resources`, and `inputs` resolves the results on which a task depends.

mod changes;
mod children;
pub(crate) mod inputs;
mod list;
mod members;
mod reads;
mod resources;
mod service;
pub mod stored;

pub use list::add_condition;
pub use service::{Batches, Submission};
