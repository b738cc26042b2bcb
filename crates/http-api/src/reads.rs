//! What all reads share: the parameters of consistency and of pages, and the headers of their replies.

use std::borrow::Cow;

use api::names::{self, Mistake};
use api::{ApiResult, Code, Problem};
use base::Millis;
use hyper::Method;
use serde::Serialize;
use service::cursor::{LIMIT_DEFAULT, LIMIT_MAX, ListId, PageRequest};
use service::dialect;
use service::filter::{bad, unknown_parameter};
use service::reading::{Consistency, Observed, ReadOptions};

use crate::call::Call;
use crate::reply::Reply;

/// Query parameters of reads of a single task. These reads ignore other parameters.
const PARAMETERS_OF_READS: [&str; 6] = ["consistency", "maxStaleness", "minPosition", "wait", "waitFor", "waitSeconds"];

/// Reads `consistency`, `minPosition`, `maxStaleness` and `wait`. The first two can also be headers.
pub(crate) fn read_options(call: &Call) -> ApiResult<ReadOptions> {
    check_spelling(call)?;
    let consistency = match call.query_or_header("consistency", "x-codeq-consistency").as_deref() {
        None => None,
        Some("linearizable" | "leader") => Some(Consistency::Linearizable),
        Some("stale") => Some(Consistency::Stale),
        Some(other) => {
            let detail = format!("consistency must be linearizable, leader or stale, not {other:?}");
            return Err(Box::new(Problem::new(Code::InvalidConsistency, detail).field("consistency")));
        }
    };
    Ok(ReadOptions {
        consistency,
        min_position: call.query_or_header("minPosition", "x-codeq-min-position").map(Cow::into_owned),
        staleness_max: duration(call, "maxStaleness")?,
        wait: duration(call, "wait")?,
    })
}

/// The same as [`read_options`], for a route that has no parameters of its own.
pub(crate) fn only_read_options(call: &Call) -> ApiResult<ReadOptions> {
    check_parameters(call)?;
    read_options(call)
}

/// Rejects a parameter whose name is a misspelling of a known parameter of reads.
fn check_spelling(call: &Call) -> ApiResult<()> {
    let is_number = |text: &str| text.is_empty() || text.parse::<f64>().is_ok();
    if call.query("waitSeconds").is_some_and(|text| !is_number(&text)) {
        call.warnings.add("waitSeconds", "waitSeconds is not a number, so the request did not wait");
    }
    let mut mistakes =
        call.pairs().filter_map(|(name, _)| Mistake::of(name, names::meaning(name, &PARAMETERS_OF_READS)));
    mistakes.try_for_each(|mistake| dialect::check(call.dialect, &mistake, &call.warnings))
}

/// Returns whether a query parameter sets the freshness or the tenant of a read. All reads accept these parameters.
pub(crate) fn is_reading(name: &str) -> bool {
    matches!(name, "consistency" | "minPosition" | "maxStaleness" | "wait" | "tenant")
}

/// Rejects query parameters other than those that all reads or all writes accept.
pub(crate) fn check_parameters(call: &Call) -> ApiResult<()> {
    let is_write = call.head.method != Method::GET;
    own_parameters(call, |name, _| if is_write && name == "redirect" { Ok(()) } else { Err(unknown_parameter(name)) })
}

/// Passes the name and the value of each parameter to `read`, except those that all reads accept.
pub(crate) fn own_parameters(call: &Call, mut read: impl FnMut(&str, &str) -> ApiResult<()>) -> ApiResult<()> {
    call.parameters().filter(|(name, _)| !is_reading(name)).try_for_each(|(name, value)| read(&name, &value))
}

/// Returns the identity of the list that the tenant reads under the name `route`. Cursors depend on this name.
pub(crate) fn list_id(call: &Call, route: &str) -> ListId {
    ListId::new(route, &call.principal.tenant)
}

/// Reads `limit` and `cursor`, and passes the other parameters of a list to `read`.
pub(crate) fn page_request(
    call: &Call,
    list: ListId,
    mut read: impl FnMut(&str, &str) -> ApiResult<()>,
) -> ApiResult<PageRequest> {
    let mut page = PageRequest { list, limit: LIMIT_DEFAULT, cursor: None };
    own_parameters(call, |name, value| {
        match name {
            "limit" => page.limit = read_limit(value)?,
            "cursor" => page.cursor = Some(value.to_owned()),
            // It neither selects nor orders items, so it can differ from page to page.
            "include" => read(name, value)?,
            _ => {
                read(name, value)?;
                page.list.parameter(name, value);
            }
        }
        Ok(())
    })?;
    Ok(page)
}

/// Parses the number of items on a page. Clamps it to the allowed range.
pub(crate) fn read_limit(text: &str) -> ApiResult<usize> {
    let digits = text.strip_prefix('-').unwrap_or(text);
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(bad("limit", text, "a number"));
    }
    Ok(text.parse::<i128>().map_or(LIMIT_MAX, |number| number.clamp(1, LIMIT_MAX as i128) as usize))
}

/// Parses the value of a parameter that is `true` or `false`.
pub(crate) fn flag(name: &str, text: &str) -> ApiResult<bool> {
    text.parse().map_err(|_| bad(name, text, "true or false"))
}

fn duration(call: &Call, name: &'static str) -> ApiResult<Option<Millis>> {
    let Some(text) = call.query(name) else { return Ok(None) };
    let detail = || format!("{name} must be a duration such as 2s, not {text:?}");
    parse_duration(&text).map(Some).ok_or_else(|| Box::new(Problem::new(Code::InvalidField, detail()).field(name)))
}

/// Parses a duration such as `250ms`, `5s`, `1m` or `1h`.
fn parse_duration(text: &str) -> Option<Millis> {
    let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
    let (number, factor) = units.iter().find_map(|(unit, factor)| Some((text.strip_suffix(unit)?, *factor)))?;
    let digits = !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit());
    digits.then(|| number.parse::<u64>().ok()?.checked_mul(factor)).flatten().map(Millis)
}

/// Returns the reply to a read whose result is its body.
pub(crate) fn reply<T: Serialize>(read: &Observed<T>) -> Reply {
    with_state(Reply::of(200, &read.value), read)
}

/// Adds the positions, the age and the reserved memory of a read to a reply.
pub(crate) fn with_state<T>(reply: Reply, read: &Observed<T>) -> Reply {
    reply.at_all(read.positions.iter().copied()).age(read.age).within(&read.room)
}

/// Returns the path and the query of the page that begins at `cursor`.
pub(crate) fn next_page(call: &Call, cursor: Option<&str>) -> Option<String> {
    let cursor = format!("cursor={}", cursor?);
    let query = call.head.uri.query().unwrap_or_default();
    let others = query.split('&').filter(|pair| !pair.is_empty() && !pair.starts_with("cursor="));
    let pairs: Vec<&str> = others.chain([cursor.as_str()]).collect();
    Some(format!("{}?{}", call.head.uri.path(), pairs.join("&")))
}

/// Returns the version that the object of a change must have.
pub(crate) fn expected_version(call: &Call) -> ApiResult<Option<u64>> {
    call.header("if-match").map(read_version).transpose()
}

/// Reads the version in `If-Match`. 0 means that the object must not exist.
fn read_version(text: &str) -> ApiResult<u64> {
    let text = text.trim();
    let digits = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text);
    let number = digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()));
    number.ok_or_else(|| {
        let detail = "the header If-Match must be the version that you have read, or 0 if the object must not exist";
        Box::new(Problem::new(Code::InvalidField, detail).field("If-Match"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_clamped_and_other_texts_refused() {
        for (text, limit) in [("7", 7), ("0", 1), ("-3", 1), ("500", 500), ("501", 500), (&"9".repeat(60), 500)] {
            assert_eq!(read_limit(text), Ok(limit), "{text}");
        }
        for bad in ["", "-", "x", "1.5", "+1", "1 "] {
            assert_eq!(read_limit(bad).map_err(|problem| problem.code), Err(Code::InvalidFilter), "{bad}");
        }
    }

    #[test]
    fn durations_need_a_unit() {
        assert_eq!(parse_duration("250ms"), Some(Millis(250)));
        assert_eq!(parse_duration("2s"), Some(Millis(2_000)));
        assert_eq!(parse_duration("1m"), Some(Millis(60_000)));
        for bad in ["", "2", "s", "-1s", "1.5s", "99999999999999999999s", "2 s"] {
            assert_eq!(parse_duration(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn versions_are_numbers_with_or_without_quotes() {
        assert_eq!((read_version("3"), read_version(" \"12\" ")), (Ok(3), Ok(12)));
        for bad in ["", "*", "W/\"3\"", "-1", "+1", "99999999999999999999"] {
            assert!(read_version(bad).is_err(), "{bad}");
        }
    }
}
