//! What a server shows about itself and its tasks.
//!
//! Most of it comes from the signals that the state machine emits when it applies an entry. Each receiver is an
//! [`Observer`].
//!
//! | module | keeps | for |
//! |---|---|---|
//! | [`metrics`], [`families`], [`duties`] | counters and histograms since the start | `/metrics` |
//! | [`resources`] | nothing: it asks the operating system | `/metrics` |
//! | [`traces`] | spans until they are sent | an OpenTelemetry collector |
//! | [`activity`] | the events and times of the current second | the next two |
//! | [`live`] | rates, series and alarms of the last minutes | dashboards |
//! | [`charts`] | the activity of the last 30 days, in a file | dashboards |
//! | [`feed`] | the latest task events | event streams |
//! | [`workers`] | the last requests of each worker | the list of workers |
//! | [`log_lines`](mod@log_lines) | the latest log lines | clients that follow the log |
//! | [`log_output`] | the log lines that are not written yet | standard error |
//!
//! All of it belongs to one node and has a limit. Only the charts survive a restart. This crate reads the node, and
//! proposes nothing.

pub mod activity;
pub mod charts;
pub mod clock;
pub mod duties;
pub mod families;
pub mod feed;
pub mod live;
pub mod log_lines;
pub mod log_output;
pub mod metrics;
mod observer;
pub mod resources;
pub mod traces;
pub mod workers;

pub use observer::Observer;
