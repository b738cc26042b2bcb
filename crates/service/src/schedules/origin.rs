//! Decides whether an interval counts from the start of its schedule, from an earlier start, or from the Unix epoch.
//!
//! Programs set their schedules whenever they start, some with the present as `startAt`. So a stored schedule that
//! ignores its start keeps its times until its interval changes, and a start that has passed postpones no run.

use api::ApiResult;
use base::ScheduleTime;
use queue::schedules::{SetSchedule, Slots, TaskSchedule};
use queue::version::V0_5;

use crate::schedules::rule::RuleText;
use crate::shards::Shards;
use crate::warnings::Warnings;

/// Returns whether [`rule_to_store`] needs the stored schedule.
pub(super) fn depends_on_stored(set: &SetSchedule<'_>) -> bool {
    let rule = decode(set.rule);
    rule.interval_ms.is_some() && rule.start_ms.is_some()
}

/// Returns the rule of `set`, or with a warning one that counts from another time. `set` replaces `stored`.
pub(super) fn rule_to_store(
    shards: &Shards,
    set: &SetSchedule<'_>,
    stored: Option<&TaskSchedule>,
    warnings: &Warnings,
) -> ApiResult<String> {
    let (mut new, stored) = (decode(set.rule), stored.map(|stored| decode(&stored.rule)).unwrap_or_default());
    let switches = match new.asks_for_start.take() {
        Some(true) => stored.starts_between_multiples() && !stored.counts_from_start,
        Some(false) => stored.counts_from_start,
        None => false,
    };
    let stored = if switches { RuleText::default() } else { stored };
    if let Some(cause) = why_from_epoch(&new, &stored, shards.node().behind(V0_5)) {
        let older = RuleText { counts_from_start: false, ..new.clone() };
        if older.parse().is_err() {
            // No multiple lies between the start and the end, so version 0.4 refused this rule.
            return shards.versions().require(V0_5).map(|()| new.encode());
        }
        let detail = format!(
            "the interval of {} counts from 1970 and not from startAt, because {cause}; to change that, set it with \
             countsFromStart when all members run version 0.6 or later",
            set.name
        );
        warnings.add("startAt", detail);
        return Ok(older.encode());
    }
    let Some(kept) = with_stored_start(&new, &stored, shards.now()) else { return Ok(new.encode()) };
    let detail = format!(
        "{} keeps its former start, because this one has passed and would postpone the next run; to move the runs, \
         give a start in the future",
        set.name
    );
    warnings.add("startAt", detail);
    Ok(kept.encode())
}

/// Returns the new rule with the times of the stored one, if its own start has passed and would postpone the next run.
fn with_stored_start(new: &RuleText, stored: &RuleText, now: ScheduleTime) -> Option<RuleText> {
    let has_passed = new.start_ms.is_some_and(|start| start <= now.0);
    if !has_passed || new.interval_ms.is_none() || new.interval_ms != stored.interval_ms {
        return None;
    }
    let kept = RuleText { start_ms: stored.start_ms, counts_from_start: stored.counts_from_start, ..new.clone() };
    let next = |rule: &RuleText| rule.parse().ok()?.after(now);
    (next(&kept)? < next(new).unwrap_or(ScheduleTime(u64::MAX))).then_some(kept)
}

/// `behind` describes a member that may be older than version 0.5.
fn why_from_epoch(new: &RuleText, stored: &RuleText, behind: Option<String>) -> Option<String> {
    // A stored rule that counts from its start proves the upgrade, also while a member has not reported its version.
    if !new.counts_from_start || stored.counts_from_start {
        None
    } else if stored.starts_between_multiples() && stored.interval_ms == new.interval_ms {
        Some("the stored schedule keeps its times".into())
    } else {
        behind
    }
}

fn decode(rule: &str) -> RuleText {
    serde_json::from_str(rule).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_schedules_keep_their_times() {
        let old = |interval, start| RuleText { interval_ms: Some(interval), start_ms: start, ..RuleText::default() };
        let new = RuleText { counts_from_start: true, ..old(60_000, Some(7)) };
        // Whether the interval counts from the epoch: without an older member, and with one.
        for (stored, expected) in [
            (RuleText::default(), [false, true]),
            (old(60_000, None), [false, true]),
            (old(30_000, Some(7)), [false, true]),
            (old(60_000, Some(7)), [true, true]),
            (old(60_000, Some(8)), [true, true]),
            (new.clone(), [false, false]),
        ] {
            let causes = [None, Some("b is older".to_owned())].map(|behind| why_from_epoch(&new, &stored, behind));
            assert_eq!(causes.map(|cause| cause.is_some()), expected, "{stored:?}");
        }
    }

    #[test]
    fn a_start_that_has_passed_postpones_no_run() {
        let every_minute = |start| RuleText {
            interval_ms: Some(60_000),
            time_zone: "UTC".into(),
            start_ms: Some(start),
            counts_from_start: true,
            ..RuleText::default()
        };
        let (stored, now) = (every_minute(30_000), ScheduleTime(100_000));
        let kept = |new: RuleText| with_stored_start(&new, &stored, now);
        assert_eq!(kept(every_minute(100_000)), Some(stored.clone()), "the present");
        assert_eq!(kept(every_minute(35_000)), Some(stored.clone()), "a later phase");
        assert_eq!(kept(every_minute(25_000)), None, "an earlier phase");
        assert_eq!(kept(every_minute(200_000)), None, "the future");
        assert_eq!(kept(RuleText { interval_ms: Some(90_000), ..every_minute(100_000) }), None, "another interval");
    }
}
