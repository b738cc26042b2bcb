//! Commands for the operator of a running cluster. They use the routes below `/cluster`, and the health checks.
//!
//! | subject | modules |
//! |---|---|
//! | state | `members`, `status`, `health`, `check`, `wait`, `which_endpoint` |
//! | changes | `join`, `membership`, `leader`, `token` |
//! | data | `snapshot`, `snapshot_stream`, `checkpoint` |
//! | diagnosis | `history`, `timeline`, `monitor`, `debug`, `explain` |
//! | shared | `action` sends a change; `format` and `json` serve the output |

mod action;
pub(crate) mod check;
mod checkpoint;
pub(crate) mod debug;
mod explain;
mod format;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod join;
mod json;
pub(crate) mod leader;
pub(crate) mod members;
pub(crate) mod membership;
pub(crate) mod monitor;
pub(crate) mod snapshot;
mod snapshot_stream;
pub(crate) mod status;
mod time;
mod timeline;
pub(crate) mod token;
pub(crate) mod wait;
pub(crate) mod which_endpoint;
