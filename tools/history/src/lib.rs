//! Checks recorded histories: whether the clients' observations, the committed log and the final state of the nodes are
//! consistent.
//!
//! This crate shares no code with the server. From `base` it uses only ids and numbers. The recorder converts its
//! observations into the lines of [`record`]; this crate does not parse the server's formats.
//!
//! Reading order: [`record`] defines the lines of a history, [`model`] is the reference model of the rules, and
//! [`judge`] compares the two in several passes, one file each.

pub mod record;

mod blame;
mod finding;
mod form;
mod heal;
mod history;
mod judge;
pub mod model;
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
