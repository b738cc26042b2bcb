//! The slots of a schedule: a cron expression in a time zone, or an interval.
//!
//! The time zones are part of the program, so that all machines with the same version agree about them.

use api::v1::limits::INTERVAL_SECONDS_MAX;
use api::{ApiResult, Code, Problem};
use base::{Millis, ScheduleTime};
use croner::Cron;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};
use queue::schedules::{Every, Slots, Timetable};
use serde::{Deserialize, Serialize};

use crate::schedules::cron;
use crate::schedules::problem::invalid;

/// Range of intervals: 1 s to 366 days.
const INTERVAL: (Millis, Millis) = (Millis(1_000), Millis(INTERVAL_SECONDS_MAX * 1_000));

/// 4960-01-01. The parser's library searches up to the year 5000. All combinations of date and weekday occur in the 40
/// years before it, so a search from here finds out quickly that an expression matches no date.
const LATE: ScheduleTime = ScheduleTime(94_355_280_000_000);

/// The rule of a schedule, as the state machine stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct RuleText {
    /// The cron expression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cron: Option<String>,
    /// The interval, in ms.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) interval_ms: Option<u64>,
    /// The name of the time zone in the IANA database.
    pub(crate) time_zone: String,
    /// The start, in ms since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) start_ms: Option<u64>,
    /// The end, in ms since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) end_ms: Option<u64>,
    /// See [`Timetable::skips_overlap`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) skips_overlap: bool,
    /// Set if the start is not a multiple of the interval. Otherwise the rule [counts from 1970](RuleText::decode).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) counts_from_start: bool,
}

/// The slots of a cron expression or an interval.
#[derive(Debug)]
pub struct Rule {
    when: When,
    zone: TimeZone,
}

#[derive(Debug)]
enum When {
    Cron(Box<Cron>),
    /// The multiples of an interval since a time.
    Every(Every, ScheduleTime),
}

impl RuleText {
    /// Reads a stored rule. One that counts from 1970 gets its first run as its start, which gives the same slots.
    pub(super) fn decode(text: &str) -> Option<RuleText> {
        let mut rule: RuleText = serde_json::from_str(text).ok()?;
        if let (Some(start), Some(interval), false) = (&mut rule.start_ms, rule.interval_ms, rule.counts_from_start) {
            *start = start.checked_next_multiple_of(interval)?;
        }
        Some(rule)
    }

    /// Returns whether the rule has an interval, and a start that is not one of its multiples.
    pub(super) fn starts_between_multiples(&self) -> bool {
        self.start_ms.zip(self.interval_ms).is_some_and(|(start, interval)| !start.is_multiple_of(interval))
    }

    pub(super) fn encode(&self) -> String {
        serde_json::to_string(self).expect("texts and numbers are JSON values")
    }

    /// Parses the rule.
    ///
    /// # Errors
    /// The rule is invalid, or never has a slot.
    pub(crate) fn parse(&self) -> ApiResult<Timetable<Rule>> {
        let unknown = |_| {
            let name: String = self.time_zone.chars().take(80).collect();
            invalid("timeZone", format!("unknown time zone {name:?}; use a name such as Europe/Berlin or UTC"))
        };
        let zone = TimeZone::get(&self.time_zone).map_err(unknown)?;
        let origin = ScheduleTime(self.start_ms.unwrap_or(0));
        let when = match (&self.cron, self.interval_ms) {
            (Some(text), None) => When::Cron(Box::new(cron::parse(text)?)),
            (None, Some(ms)) if (INTERVAL.0..=INTERVAL.1).contains(&Millis(ms)) => {
                When::Every(Every(Millis(ms)), origin)
            }
            (None, Some(_)) => {
                return Err(invalid("intervalSeconds", "intervalSeconds must be from 1 to 31622400"));
            }
            _ => return Err(invalid("cron", "set either cron or intervalSeconds")),
        };
        let rule = Rule { when, zone };
        if rule.after(LATE).is_none() {
            let cron = self.cron.as_deref().unwrap_or_default();
            return Err(invalid("cron", format!("the cron expression {cron:?} matches no date")));
        }
        let (start, end) = (self.start_ms.map(ScheduleTime), self.end_ms.map(ScheduleTime));
        let times = Timetable { slots: rule, start, end, skips_overlap: self.skips_overlap };
        if start.is_some() && times.after(ScheduleTime(0)).is_none() {
            let field = if end.is_some() { "endAt" } else { "startAt" };
            return Err(invalid(field, "the schedule has no run between its start and its end"));
        }
        Ok(times)
    }
}

/// Returns the problem of a schedule whose rule this version cannot read.
pub fn unreadable() -> Box<Problem> {
    Box::new(Problem::new(Code::InvalidSchedule, "this version cannot read the times of the schedule; set it again"))
}

impl Rule {
    /// Parses the rule of a stored schedule. A member with another version may have accepted one that this version
    /// cannot read.
    pub fn stored(text: &str) -> Option<Timetable<Rule>> {
        RuleText::decode(text)?.parse().ok()
    }

    /// Returns a time in the time zone of the rule, with its offset.
    pub(crate) fn local(&self, time: ScheduleTime) -> String {
        self.zoned(time).map_or_else(String::new, |zoned| zoned.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string())
    }

    fn zoned(&self, time: ScheduleTime) -> Option<ZonedDateTime> {
        let timestamp = Timestamp::from_millisecond(i64::try_from(time.0).ok()?).ok()?;
        Some(timestamp.to_zoned_datetime(self.zone.clone()))
    }
}

fn time(zoned: &ZonedDateTime) -> Option<ScheduleTime> {
    u64::try_from(zoned.timestamp().as_millisecond()).ok().map(ScheduleTime)
}

impl Slots for Rule {
    fn after(&self, after: ScheduleTime) -> Option<ScheduleTime> {
        match &self.when {
            When::Every(_, origin) if after < *origin => Some(*origin),
            When::Every(every, origin) => {
                every.after(ScheduleTime(after.0 - origin.0))?.0.checked_add(origin.0).map(ScheduleTime)
            }
            When::Cron(cron) => time(&cron.find_next_occurrence(&self.zoned(after)?, false).ok()?),
        }
    }

    fn until(&self, until: ScheduleTime) -> Option<ScheduleTime> {
        match &self.when {
            When::Every(every, origin) => {
                every.until(ScheduleTime(until.0.checked_sub(origin.0)?)).map(|slot| ScheduleTime(origin.0 + slot.0))
            }
            // The library's search backwards finds other slots than the one forwards in an hour that clocks repeat.
            When::Cron(_) => last_slot(|time| self.after(time), until),
        }
    }
}

/// Returns the last slot that is not after `until`. The number of calls of `after` grows with the logarithm of the
/// distance to that slot, however many slots precede it.
fn last_slot(after: impl Fn(ScheduleTime) -> Option<ScheduleTime>, until: ScheduleTime) -> Option<ScheduleTime> {
    let next = |time: ScheduleTime| after(time).filter(|slot| *slot <= until);
    let mut distances = std::iter::successors(Some(1_000), |back: &u64| (*back < until.0).then(|| back * 2));
    let mut slot = distances.find_map(|back| next(ScheduleTime(until.0.saturating_sub(back))))?;
    // No slot lies between `end` and `until`.
    let mut end = until;
    while let Some(later) = next(slot) {
        let middle = ScheduleTime(later.0.midpoint(end.0).max(later.0));
        (slot, end) = next(middle).map_or((later, middle), |found| (found, end));
    }
    Some(slot)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(cron: &str, time_zone: &str) -> RuleText {
        RuleText { cron: Some(cron.into()), time_zone: time_zone.into(), ..RuleText::default() }
    }

    fn time_of(text: &str) -> ScheduleTime {
        ScheduleTime(api::time::parse(text).expect("a time"))
    }

    /// Checks the slots after a time, in local time. The search backwards must find the same slots.
    fn check(cron: &str, time_zone: &str, after: &str, expected: &[&str]) {
        let rule = rule(cron, time_zone).parse().expect("it is valid").slots;
        let first = rule.after(time_of(after)).expect("there is a slot");
        let slots: Vec<ScheduleTime> =
            std::iter::successors(Some(first), |slot| rule.after(*slot)).take(expected.len()).collect();
        let found: Vec<String> = slots.iter().map(|slot| rule.local(*slot)).collect();
        assert_eq!(found, expected, "{cron} in {time_zone}");
        for pair in slots.windows(2) {
            assert_eq!(rule.until(ScheduleTime(pair[1].0 - 1)), Some(pair[0]), "{cron} before {}", rule.local(pair[1]));
            assert_eq!(rule.until(pair[1]), Some(pair[1]), "{cron} at {}", rule.local(pair[1]));
        }
    }

    /// Goal: when clocks are set forward, a time that does not exist runs at the end of the gap, and hourly slots
    /// continue.
    #[test]
    fn clocks_are_set_forward() {
        check(
            "30 2 * * *",
            "Europe/Berlin",
            "2026-03-27T12:00:00Z",
            &["2026-03-28T02:30:00+01:00", "2026-03-29T03:00:00+02:00", "2026-03-30T02:30:00+02:00"],
        );
        check(
            "0 * * * *",
            "America/New_York",
            "2026-03-08T05:30:00Z",
            &["2026-03-08T01:00:00-05:00", "2026-03-08T03:00:00-04:00", "2026-03-08T04:00:00-04:00"],
        );
    }

    /// Goal: when clocks are set back, a time that occurs twice runs once, and hourly slots run in both hours.
    #[test]
    fn clocks_are_set_back() {
        check(
            "30 2 * * *",
            "Europe/Berlin",
            "2026-10-24T12:00:00Z",
            &["2026-10-25T02:30:00+02:00", "2026-10-26T02:30:00+01:00"],
        );
        // The search starts in the repeated hour.
        check("30 2 * * *", "Europe/Berlin", "2026-10-25T01:10:00Z", &["2026-10-26T02:30:00+01:00"]);
        check(
            "0 * * * *",
            "Europe/Berlin",
            "2026-10-24T23:30:00Z",
            &["2026-10-25T02:00:00+02:00", "2026-10-25T02:00:00+01:00", "2026-10-25T03:00:00+01:00"],
        );
    }

    /// Goal: "every second Monday" can be set, and a stored rule that counts from 1970 keeps its slots.
    #[test]
    fn an_interval_counts_from_its_start() {
        let [start, second] = ["2027-02-01T09:00:00Z", "2027-02-15T09:00:00Z"].map(time_of);
        let stored = |more: &str| {
            let text = format!(r#"{{"intervalMs":1209600000,"timeZone":"UTC","startMs":{}{more}}}"#, start.0);
            Rule::stored(&text).expect("it is valid")
        };
        assert_eq!(stored("").after(ScheduleTime(0)), Some(time_of("2027-02-11T00:00:00Z")));
        let times = stored(r#","countsFromStart":true"#);
        assert_eq!([ScheduleTime(0), start].map(|at| times.after(at)), [Some(start), Some(second)]);
        let until = [start.0 - 1, start.0, second.0 - 1, second.0].map(|ms| times.until(ScheduleTime(ms)));
        assert_eq!(until, [None, Some(start), Some(start), Some(second)]);
    }

    #[test]
    fn rare_days_are_found() {
        check("0 0 29 2 *", "UTC", "2026-01-01T00:00:00Z", &["2028-02-29T00:00:00+00:00", "2032-02-29T00:00:00+00:00"]);
        check("0 12 L * *", "UTC", "2026-02-01T00:00:00Z", &["2026-02-28T12:00:00+00:00", "2026-03-31T12:00:00+00:00"]);
        check(
            "*/20 * * * * *",
            "UTC",
            "2026-02-01T00:00:10Z",
            &["2026-02-01T00:00:20+00:00", "2026-02-01T00:00:40+00:00"],
        );
        check("@daily", "Asia/Tokyo", "2026-02-01T00:00:00Z", &["2026-02-02T00:00:00+09:00"]);
    }

    /// Goal: the search for the previous slot takes few steps, also behind a long gap with millions of slots before it.
    #[test]
    fn the_previous_slot_is_found_without_visiting_earlier_ones() {
        for (cron, until, expected) in [
            ("* * * * 4-9 *", "2026-03-31T23:59:59.999Z", "2025-09-30T23:59:59Z"),
            ("* * * 29 2 *", "2027-06-01T00:00:00Z", "2024-02-29T23:59:59Z"),
            ("* * * * * *", "2026-04-01T00:00:00.500Z", "2026-04-01T00:00:00Z"),
        ] {
            let (rule, steps) = (rule(cron, "UTC").parse().expect("it is valid"), std::cell::Cell::new(0));
            let after = |time| {
                steps.set(steps.get() + 1);
                assert!(steps.get() < 120, "{cron} takes too many steps");
                rule.after(time)
            };
            assert_eq!(last_slot(after, time_of(until)), Some(time_of(expected)), "{cron}");
        }
    }

    #[test]
    fn impossible_rules_are_refused_with_their_field() {
        let every = |ms| RuleText { cron: None, interval_ms: Some(ms), ..rule("", "UTC") };
        for (text, field) in [
            (rule("0 0 30 2 *", "UTC"), "cron"),
            (rule("61 * * * *", "UTC"), "cron"),
            (rule("* * * *", "UTC"), "cron"),
            (rule("* * * * * * 2030", "UTC"), "cron"),
            (rule("", "UTC"), "cron"),
            (rule(&"1,".repeat(200), "UTC"), "cron"),
            (rule("0 0 * * *", "Europe/Atlantis"), "timeZone"),
            (rule("0 0 * * *", ""), "timeZone"),
            (RuleText { start_ms: Some(60_001), end_ms: Some(60_000), ..every(60_000) }, "endAt"),
            (every(999), "intervalSeconds"),
            (every(u64::MAX), "intervalSeconds"),
            (RuleText { interval_ms: Some(1_000), ..rule("0 0 * * *", "UTC") }, "cron"),
            (RuleText { time_zone: "UTC".into(), ..RuleText::default() }, "cron"),
        ] {
            let problem = text.parse().expect_err("it is invalid");
            assert_eq!((problem.code, problem.field.as_deref()), (Code::InvalidSchedule, Some(field)), "{text:?}");
        }
    }
}
