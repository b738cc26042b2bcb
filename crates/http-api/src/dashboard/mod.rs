//! Routes that only the dashboard calls.

pub(crate) mod files;
pub(crate) mod overview;
pub(crate) mod sign_in;
pub(crate) mod stream;
