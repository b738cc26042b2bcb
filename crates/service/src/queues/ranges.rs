//! Checks the numbers and durations in policies and limits.

use std::ops::RangeInclusive;

use api::v1::limits::CLAIM_INTERVAL_SECONDS_MAX;
use api::v1::resources::LIMIT_MAX;
use api::{ApiResult, Code, Problem};
use base::Millis;
use queue::queue_policy::Rate;

/// Returns the problem for a value that breaks the rule of its field.
pub(super) fn broken(field: &str, rule: &str) -> Box<Problem> {
    let problem = Problem::new(Code::PolicyInvalid, format!("{field} must {rule}"));
    Box::new(problem.error(format!("invalid {field}: must {rule}")).field(field))
}

/// Maximum burst of a rate that has an interval. The credit of a larger one could overflow.
const SLOW_BURST_MAX: u64 = 1_000_000;

/// Checks a rate: the fields of its starts per minute, of its interval and of its burst, with their values.
pub(super) fn read_rate(fields: [(&str, Option<i64>); 3]) -> ApiResult<Option<Rate>> {
    let [(per_minute, starts), (interval, seconds), (burst, at_once)] = fields;
    let (starts, seconds) =
        (limit(per_minute, starts, LIMIT_MAX)?, limit(interval, seconds, CLAIM_INTERVAL_SECONDS_MAX)?);
    let at_once = limit(burst, at_once, if seconds.is_some() { SLOW_BURST_MAX } else { LIMIT_MAX })?;
    match (starts, seconds, at_once.map(|at_once| at_once as u32)) {
        (None, None, None) => Ok(None),
        (Some(_), Some(_), _) => Err(broken(interval, &format!("be absent if {per_minute} is set"))),
        (Some(starts), None, Some(burst)) => Ok(Some(Rate::per_minute(starts as u32, burst))),
        (None, Some(seconds), Some(burst)) => Ok(Some(Rate { starts: 1, period: Millis::from_secs(seconds), burst })),
        (None, None, Some(_)) => Err(broken(per_minute, &format!("be set if {burst} is set"))),
        (Some(_), None, None) => Err(broken(burst, &format!("be set if {per_minute} is set"))),
        (None, Some(_), None) => Err(broken(burst, &format!("be set if {interval} is set"))),
    }
}

/// The inverse of [`read_rate`]. An interval of 60 s reads as one start a minute.
pub(super) fn rate_to_api(rate: Option<Rate>) -> [Option<i64>; 3] {
    let Some(Rate { starts, period, burst }) = rate else { return [None; 3] };
    let is_per_minute = period == Rate::MINUTE;
    let seconds = (period.0 / u64::from(starts) / 1000) as i64;
    [is_per_minute.then_some(starts.into()), (!is_per_minute).then_some(seconds), Some(burst.into())]
}

/// Checks a limit. 0 is refused, because some users would expect it to stop the queue and others to remove the limit.
pub(super) fn limit(field: &str, value: Option<i64>, most: u64) -> ApiResult<Option<u64>> {
    let check = |value: i64| {
        let number = u64::try_from(value).ok().filter(|number| (1..=most).contains(number));
        number.ok_or_else(|| broken(field, &format!("be between 1 and {most}, or absent for no limit")))
    };
    value.map(check).transpose()
}

/// Checks a number. 0 means that the field is not set.
pub(super) fn count(field: &str, value: i64, most: u64) -> ApiResult<Option<u64>> {
    let number = u64::try_from(value).ok().filter(|number| *number <= most);
    let number = number.ok_or_else(|| broken(field, &format!("be between 0 and {most}")))?;
    Ok(Some(number).filter(|number| *number > 0))
}

/// Checks a duration in seconds. 0 means that the field is not set.
pub(super) fn length(field: &str, seconds: f64, range: RangeInclusive<Millis>) -> ApiResult<Option<Millis>> {
    if seconds == 0.0 {
        return Ok(None);
    }
    let ms = Some((seconds * 1000.0).round()).filter(|ms| *ms > 0.0).map(|ms| Millis(ms as u64));
    let (least, most) = (range.start().0 as f64 / 1000.0, range.end().0 / 1000);
    let rule = || broken(field, &format!("be 0, or between {least} and {most} seconds"));
    ms.filter(|ms| range.contains(ms)).ok_or_else(rule).map(Some)
}

/// The inverse of [`length`].
pub(super) fn seconds(length: Option<Millis>) -> f64 {
    length.unwrap_or_default().0 as f64 / 1000.0
}
