//! Lists, searches and groups tasks.

mod checkpoints;
mod service;

pub(crate) use checkpoints::{Rows, scan, search};
pub use service::{FoundTasks, Include, Lists, TaskList};
