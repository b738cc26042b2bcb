//! Bodies of the routes that the dashboard calls.

pub mod chart;
pub mod overview;
pub mod session;
pub mod stream;
