//! `codeq export` and `codeq import`: move the live work of a tenant to another cluster, through the ordinary routes.
//!
//! `file` defines the lines of the file. The export decides everything: `queue_export` the order of the tasks, and
//! `source_task` their fields. The import sends the lines in their order.

mod disk_set;
mod export;
mod file;
mod import;
mod queue_export;
mod source_task;

pub(crate) use export::{ExportArgs, export};
pub(crate) use import::{ImportArgs, import};
