//! The value of an option that sets or removes a limit.

/// The value of a limit. `None` removes the limit.
pub(super) type Limit = Option<i64>;

/// Parses a limit.
pub(super) fn limit(text: &str) -> Result<Limit, String> {
    match text.parse() {
        Ok(number @ 1..) => Ok(Some(number)),
        _ if text.eq_ignore_ascii_case("none") => Ok(None),
        _ => Err("expected at least 1, or none to remove the limit; to stop a queue, run codeq queue pause".into()),
    }
}
