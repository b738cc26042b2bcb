//! Decides whether an interval counts from the start of its schedule, or from the Unix epoch as in version 0.4.
//!
//! Programs set their schedules whenever they start, some with the present as `startAt`. So a stored schedule that
//! ignores its start keeps its times until its interval changes.

use api::ApiResult;
use queue::schedules::{SetSchedule, TaskSchedule};
use queue::version::V0_5;

use crate::schedules::rule::RuleText;
use crate::shards::Shards;
use crate::warnings::Warnings;

/// Returns whether [`rule_to_store`] needs the stored schedule.
pub(super) fn depends_on_stored(set: &SetSchedule<'_>) -> bool {
    decode(set.rule).counts_from_start
}

/// Returns the rule of `set`, or with a warning the one that counts from the epoch. `set` replaces `stored`.
pub(super) fn rule_to_store(
    shards: &Shards,
    set: &SetSchedule<'_>,
    stored: Option<&TaskSchedule>,
    warnings: &Warnings,
) -> ApiResult<String> {
    let (new, stored) = (decode(set.rule), stored.map(|stored| decode(&stored.rule)).unwrap_or_default());
    let Some(cause) = why_from_epoch(&new, &stored, shards.node().behind(V0_5)) else { return Ok(set.rule.into()) };
    let older = RuleText { counts_from_start: false, ..new };
    if older.parse().is_err() {
        // No multiple lies between the start and the end, so version 0.4 refused this rule.
        return shards.versions().require(V0_5).map(|()| set.rule.into());
    }
    let detail = format!(
        "the interval of {} counts from 1970 and not from startAt, because {cause}; to change that, delete the \
         schedule and set it again when all members run version 0.5 or later",
        set.name
    );
    warnings.add("startAt", detail);
    Ok(older.encode())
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
}
