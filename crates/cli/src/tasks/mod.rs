//! Commands for producers, workers and the administrators of queues. They use the routes below `/v1/codeq`.
//!
//! Each command has a module with its name. They share these:
//!
//! | module | purpose |
//! |---|---|
//! | `call` | runs a command with a client, and prints responses and errors |
//! | `input` | reads JSON from an argument, a file or standard input |
//! | `records` | reads and checks a file of records |
//! | `disk_set` | a set of texts that takes no memory |
//! | `options` | the options of new tasks |
//! | `filter`, `list` | select tasks, and print a list page by page |
//! | `pages` | reads a whole list |
//! | `received` | reads a task in a response |
//! | `short_id` | finds the task that a short ID means |
//! | `spelling` | warns about mistyped queues |
//! | `rate` | the options that limit how fast tasks start |
//! | `used_steps` | detects a repeated step in an attempt |
//!
//! `operation` also starts the bulk operations of `task`, `queue` and `dlq`. `moving` has `export` and `import`,
//! `groups` has `dlq groups`, and `policy` has `queue policy`.

pub(crate) mod batch;
pub(crate) mod call;
mod disk_set;
pub(crate) mod dlq;
pub(crate) mod events;
pub(crate) mod filter;
mod groups;
mod input;
mod limit;
mod list;
pub(crate) mod moving;
pub(crate) mod operation;
mod options;
mod pages;
pub(crate) mod policy;
pub(crate) mod queue;
mod rate;
mod received;
mod records;
pub(crate) mod relay;
pub(crate) mod schedule;
mod short_id;
mod spelling;
pub(crate) mod task;
pub(crate) mod tenant;
pub(crate) mod top;
pub(crate) mod usage;
mod used_steps;
pub(crate) mod value;
pub(crate) mod webhook;
pub(crate) mod worker;
