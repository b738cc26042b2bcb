//! Tests real clusters under load: [`faults`], [`full`], [`backlog`], [`upgrade`] and [`age`]. [`workflows`] is a
//! property test, and [`relay`] adds a [`postgres`]. `docs/internals/faults.md` describes them.
//!
//! `tests/system.rs` has one test for each scenario, and cargo-nextest runs them. The benchmarks of xtask use the same
//! [`cluster`] and [`load`].
//!
//! A slow machine makes these tests slower, never wrong. Every run makes the same assertions, and only prints
//! durations.

#![expect(clippy::print_stdout, reason = "the scenarios print their figures")]

pub mod age;
pub mod backlog;
mod cap;
pub mod cluster;
mod connections;
pub mod control_group;
mod disks;
pub mod faults;
mod features;
pub mod full;
mod ledger;
pub mod load;
mod nodes;
pub mod postgres;
pub mod relay;
pub mod upgrade;
pub mod variables;
pub mod workflows;
