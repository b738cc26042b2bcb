//! Schedules: tasks that the server creates at the times of a cron expression or at an interval.

mod cron;
mod request;
pub mod rule;
mod service;
mod view;

use api::{Code, Problem};

pub use request::ScheduleFields;
pub use service::{NewSchedule, ScheduleRef, Schedules, StoredSchedule};

fn invalid(field: &str, detail: impl Into<String>) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidSchedule, detail.into()).field(field))
}
