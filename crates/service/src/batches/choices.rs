//! Reads the fields with which a request chooses between two behaviours of a batch.

use api::v1::{OnRedrive, WhenFull};
use api::{ApiResult, Code, Problem};

/// Reads the field `whenFull`, which a bulk redrive has too.
pub(crate) fn when_full(given: Option<&str>) -> ApiResult<WhenFull> {
    given.map_or(Some(WhenFull::Wait), WhenFull::from_name).ok_or_else(|| invalid("whenFull", "wait or refuse"))
}

/// Reads the field `onRedrive`.
pub(super) fn on_redrive(given: Option<&str>) -> ApiResult<OnRedrive> {
    given.map_or(Some(OnRedrive::Repeat), OnRedrive::from_name).ok_or_else(|| invalid("onRedrive", "repeat or keep"))
}

fn invalid(field: &str, allowed: &str) -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidField, format!("{field} must be {allowed}")).field(field))
}
