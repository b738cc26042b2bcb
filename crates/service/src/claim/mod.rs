//! Leases tasks to workers.
//!
//! A transport fills a [`ClaimRequest`]. [`Claiming::check`] validates it, and [`Claiming::claim`] or, for a stream,
//! [`Claiming::claim_until_served`] submits it. Leases that do not reach their worker are released at once.

mod claiming;
mod ranking;
mod request;
mod submission;
mod undelivered;

pub use claiming::{Claimant, Claiming};
pub use request::{ClaimRequest, ValidClaim, check_instance};
pub use undelivered::{give_back, release};
