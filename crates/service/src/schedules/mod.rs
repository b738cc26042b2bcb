//! Schedules: tasks that the server creates at the times of a cron expression or at an interval.

mod cron;
mod declaration;
mod origin;
mod problem;
mod request;
pub mod rule;
mod service;
mod view;

pub use request::ScheduleFields;
pub use service::{NewSchedule, ScheduleRef, Schedules, StoredSchedule};
pub use view::redact;
