//! Routes that only the dashboard calls.

pub(crate) mod chart;
pub(crate) mod files;
pub(crate) mod overview;
pub(crate) mod sign_in;
pub(crate) mod sso;
pub(crate) mod stream;
