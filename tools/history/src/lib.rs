//! Checks recorded histories: whether the clients' observations, the committed log and the final state of the nodes are
//! consistent.
//!
//! This crate shares the data types and the codecs of `queue`, but none of its rules. It must not call `queue` for
//! anything that it checks, such as a backoff, a limit, a default or a transition: both would then have the same bug.
//!
//! Reading order: [`record`] defines the lines of a history, [`model`] is the reference model of the rules,
//! [`modelled`] says what it predicts, and [`judge`] compares a history with it in several passes, one file each.

pub mod record;

mod blame;
mod finding;
mod form;
mod heal;
mod history;
mod judge;
pub mod model;
pub mod modelled;
mod order;
mod place;
mod reached;
mod replay;
mod report;
mod session;

pub use finding::Summary;
pub use history::History;
pub use judge::{Verdict, judge};
pub use report::{RECORDS_MAX, Report};
