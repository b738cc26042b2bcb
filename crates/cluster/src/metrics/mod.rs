//! The counters and histograms of a node. Any thread updates them, and the application exports them.

pub(crate) mod counters;
pub(crate) mod histogram;
