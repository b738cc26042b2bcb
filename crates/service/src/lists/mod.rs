//! Lists, searches and groups tasks.

mod checkpoints;
mod family;
mod groups;
mod service;
mod waiting;

pub(crate) use checkpoints::{Rows, make_visible, oldest_match, scan, search, search_visible};
pub(crate) use family::outermost;
pub use service::{FoundTasks, Include, Lists, TaskList};
pub use waiting::{NamedStates, waiting_to_api};
