//! The health of this node and of the other members.
//!
//! The `monitor` periodically checks the `disk`, the `contacts` and the `members`; the application measures the
//! `memory`. Lasting problems become `alarms`. Each node puts them into its health `report`, which the members
//! `exchange` outside the Raft log. [`replica::triage`] decides what a node does about a problem, and [`crate::view`]
//! shows the results.

pub(crate) mod alarms;
mod contacts;
pub(crate) mod disk;
pub(crate) mod exchange;
pub(crate) mod full_disk;
mod fullness;
mod members;
pub(crate) mod memory;
pub(crate) mod monitor;
pub(crate) mod overdraft;
pub(crate) mod report;
mod stalls;
pub(crate) mod state;
