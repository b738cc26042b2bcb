//! The problem of an invalid schedule.

use api::{Code, Problem};

pub(super) fn invalid(field: &str, detail: impl Into<String>) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidSchedule, detail.into()).field(field))
}
