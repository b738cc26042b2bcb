//! Extends leases and ends attempts.
//!
//! A transport passes the fields of a worker's message to [`Reporting`], which returns a [`Report`]: the operation, or
//! the reason why there is none. [`Reporting::submit`] or [`Reporting::submit_all`] returns the answer for the worker.

mod check;
mod details;
mod log;
mod refusal;
mod reporting;
mod request;
mod resubmit;
mod save;

pub use check::{ReportChecks, warn_of_extension};
pub use details::KeptDetails;
pub use reporting::{Pending, Reported, Reporting, Reports};
pub use request::{Heartbeat, Lease, Nack, Report, TaskResult};
