//! Alarms about queues: conditions that need an operator although every node works.

use queue::outcome::QueueStats;

/// Time for which ready tasks wait without any claim before this is an alarm, in milliseconds.
const UNCLAIMED_MS: u64 = 2 * 60_000;

/// Number of tasks that become dead letters within the points of a queue before this is an alarm.
const DEAD_MIN: u64 = 10;

/// An alarm. Its text contains no number that changes, so that equal alarms have equal texts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alarm {
    /// A stable name, such as `no-claims`.
    pub kind: &'static str,
    /// The member that raised it. Empty: it concerns a queue.
    pub member: String,
    /// The queue. Empty: it concerns a member or the cluster.
    pub command: String,
    /// The description for operators.
    pub text: String,
    /// The time at which the condition began, in milliseconds since the Unix epoch.
    pub since: u64,
}

/// What this node has seen of a queue.
#[derive(Debug)]
pub(crate) struct AlarmState {
    /// The time of the last claim, or the time since which this node observes the queue.
    claimed_at: u64,
    /// The time at which dead letters began to grow.
    dead_since: Option<u64>,
}

impl AlarmState {
    pub(crate) fn new(now: u64) -> AlarmState {
        AlarmState { claimed_at: now, dead_since: None }
    }

    /// Observes a change of the queue.
    pub(crate) fn note(&mut self, before: &QueueStats, after: &QueueStats, now: u64) {
        if before.totals.claimed != after.totals.claimed {
            self.claimed_at = now;
        }
    }

    /// The conditions of the queue. `died` is the number of tasks that became dead letters within its points.
    pub(crate) fn alarms(&mut self, stats: &QueueStats, died: u64, now: u64) -> Vec<Alarm> {
        let mut alarms = Vec::new();
        let mut alarm = |kind, text: String, since| {
            let command = stats.command.to_string();
            alarms.push(Alarm { kind, member: String::new(), command, text, since });
        };
        if let Some(ready_since) = stats.oldest_ready.filter(|_| stats.pause.is_none()) {
            let since = ready_since.0.max(self.claimed_at);
            if now.saturating_sub(since) >= UNCLAIMED_MS {
                alarm("no-claims", format!("tasks of {} are ready, and no worker claims them", stats.command), since);
            }
        }
        match died >= DEAD_MIN {
            true => {
                let since = *self.dead_since.get_or_insert(now);
                alarm("dead-letters", format!("tasks of {} become dead letters", stats.command), since);
            }
            false => self.dead_since = None,
        }
        alarms
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use base::ScheduleTime;
    use queue::outcome::{Depth, PauseView, Totals};

    use super::*;

    /// Goal: unclaimed and dying tasks raise their alarm, and a paused queue may wait.
    #[test]
    fn queues_in_trouble_are_reported() {
        let idle = QueueStats {
            tenant: "acme".into(),
            command: "mail".into(),
            depth: Depth::default(),
            totals: Totals::default(),
            oldest_ready: Some(ScheduleTime(1_000)),
            ..QueueStats::default()
        };
        let mut watch = AlarmState::new(5_000);
        let kinds = |watch: &mut AlarmState, stats: &QueueStats, died: u64, now: u64| {
            watch.alarms(stats, died, now).iter().map(|alarm| (alarm.kind, alarm.since)).collect::<Vec<_>>()
        };
        assert_eq!(kinds(&mut watch, &idle, 0, 124_999), []);
        assert_eq!(kinds(&mut watch, &idle, 0, 125_000), [("no-claims", 5_000)]);
        let claimed = QueueStats { totals: Totals { claimed: 1, ..Totals::default() }, ..idle.clone() };
        watch.note(&idle, &claimed, 125_000);
        assert_eq!(kinds(&mut watch, &claimed, 10, 130_000), [("dead-letters", 130_000)]);
        assert_eq!(kinds(&mut watch, &claimed, 11, 140_000), [("dead-letters", 130_000)]);
        let pause = PauseView { until: None, reason: Arc::default(), by: Arc::default() };
        assert_eq!(kinds(&mut watch, &QueueStats { pause: Some(pause), ..claimed }, 0, 900_000), []);
    }
}
