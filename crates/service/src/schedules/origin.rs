//! Decides whether an interval counts from the start of its request, or from the stored one.
//!
//! Programs set their schedules whenever they start, some with the present as `startAt`. So a start that has passed
//! postpones no run.

use base::ScheduleTime;
use queue::schedules::{SetSchedule, Slots, TaskSchedule};

use crate::schedules::rule::RuleText;
use crate::shards::Shards;
use crate::warnings::Warnings;

/// Returns whether [`rule_to_store`] needs the stored schedule.
pub(super) fn depends_on_stored(set: &SetSchedule<'_>) -> bool {
    let rule = decode(set.rule);
    rule.interval_ms.is_some() && rule.start_ms.is_some()
}

/// Returns the rule of `set`, or with a warning one that keeps the start of the `stored` schedule.
pub(super) fn rule_to_store(
    shards: &Shards,
    set: &SetSchedule<'_>,
    stored: Option<&TaskSchedule>,
    warnings: &Warnings,
) -> String {
    let (new, stored) = (decode(set.rule), stored.map(|stored| decode(&stored.rule)).unwrap_or_default());
    let Some(kept) = with_stored_start(&new, &stored, shards.now()) else { return new.encode() };
    let detail = format!(
        "{} keeps its former start, because this one has passed and would postpone the next run; to move the runs, \
         give a start in the future",
        set.name
    );
    warnings.add("startAt", detail);
    kept.encode()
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

fn decode(rule: &str) -> RuleText {
    RuleText::decode(rule).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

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
