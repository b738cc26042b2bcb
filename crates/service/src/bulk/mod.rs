//! Operations on many tasks. A client starts one; the leader of each shard runs its part in the background.

mod cleanup;
mod conditions;
mod notes;
mod parts;
pub mod request;
mod service;
pub(crate) mod values;
mod waiting;

pub use notes::Notes;
pub use parts::operation_to_api;
pub use service::{Bulk, NewOperation, OperationFilter, StateChange};
