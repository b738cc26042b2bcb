//! Notices a process that stalls on and off, by how late its timers fire. Between the stalls it answers every check.

use std::collections::VecDeque;
use std::time::Duration;

/// Interval of the timers. The part of a stall before a timer is due remains unseen, so this is far below a stall.
pub(super) const TIMER_INTERVAL: Duration = Duration::from_millis(50);

/// Number of timers that count. They cover ten seconds of running time.
const SAMPLES: usize = 200;

/// A timer that is less late shows only a busy machine.
const STALL_MIN: Duration = Duration::from_millis(150);

/// Fewer stalls are single pauses, however long.
const STALLS_MIN: usize = 3;

/// The stalled time at which the alarm is raised, a third of all time, and below which it is cleared.
const RAISED_AT: Duration = Duration::from_secs(5);
const CLEARED_BELOW: Duration = Duration::from_secs(1);

/// How late the last timers have fired.
#[derive(Default)]
pub(super) struct Stalls {
    latest: VecDeque<Duration>,
    is_raised: bool,
}

impl Stalls {
    /// Records a timer. Returns the text of the alarm while the process is stalling.
    pub(super) fn on_timer(&mut self, late: Duration) -> Option<String> {
        self.latest.truncate(SAMPLES - 1);
        self.latest.push_front(late);
        let stalls = || self.latest.iter().copied().filter(|late| *late >= STALL_MIN);
        let stalled: Duration = stalls().sum();
        let repeated = stalled - stalls().max().unwrap_or_default();
        self.is_raised = match self.is_raised {
            true => repeated >= CLEARED_BELOW,
            false => repeated >= RAISED_AT && stalls().count() >= STALLS_MIN,
        };
        self.is_raised.then(|| {
            format!(
                "this node has stalled {} times, for at least {} of the last {} s; check the machine for swapping, a \
                 processor limit or an overloaded host",
                stalls().count(),
                stalled.as_secs(),
                (stalled + TIMER_INTERVAL * self.latest.len() as u32).as_secs()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the timers, of 1,000, at which the alarm is raised. Each is `late_ms` of its number late.
    fn raised(late_ms: impl Fn(u64) -> u64) -> Vec<u64> {
        let (mut stalls, ms) = (Stalls::default(), Duration::from_millis);
        (0..1_000).filter(|timer| stalls.on_timer(ms(late_ms(*timer))).is_some()).collect()
    }

    #[test]
    fn repeated_stalls_raise_the_alarm_also_between_them() {
        assert_eq!(raised(|timer| if timer % 30 == 0 && timer <= 300 { 2_900 } else { 0 }), Vec::from_iter(60..470));
        assert_eq!(raised(|_| 250), Vec::from_iter(20..1_000));
        // The process is stopped for 300 ms of each 600.
        assert_eq!(raised(|timer| if timer % 7 == 0 { 250 } else { 0 }), Vec::from_iter(140..1_000));
        assert!(raised(|_| 149).is_empty());
        assert!(raised(|timer| if timer % 100 == 0 { 60_000 } else { 0 }).is_empty());
    }
}
