//! `codeq export` and `codeq import`: move the work of one tenant or of all to another cluster, through the API.
//!
//! `file` defines the lines of the file. The export decides everything: `queue_export` the order of the tasks, and
//! `source_task` their fields. The import sends the lines in their order: `destination` chooses the tenant, `delivery`
//! has the requests for tasks, and `receipt` records a complete import. `dashboard_export` converts the
//! dashboard's file of dead letters.

mod dashboard_export;
mod delivery;
mod destination;
mod export;
mod file;
mod import;
mod queue_export;
mod receipt;
mod source_task;

pub(crate) use export::{ExportArgs, export};
pub(crate) use import::{ImportArgs, import};
