//! Lists, searches and groups tasks.

mod checkpoints;
mod service;

pub(crate) use checkpoints::{Rows, make_visible, scan, search, search_visible};
pub use service::{FoundTasks, Include, Lists, TaskList};
