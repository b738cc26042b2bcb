//! Reads, which change nothing.
//!
//! `query` and `stats` answer from memory. `listing` reads pages of tasks from checkpoints, on any thread; `groups` and
//! `bulk_steps` build on it.

mod account;
pub mod bulk_steps;
pub(crate) mod capacity;
pub(crate) mod checkpoint;
pub(crate) mod family;
pub(crate) mod filter;
pub(crate) mod fingerprint;
mod frames;
pub mod groups;
pub(crate) mod listing;
mod message;
pub(crate) mod order;
pub(crate) mod payload_filter;
pub(crate) mod query;
pub(crate) mod row;
pub(crate) mod stats;
pub(crate) mod summary;
mod text;
pub(crate) mod values;
mod variants;
pub(crate) mod waiting_list;
pub(crate) mod waiting_task;
