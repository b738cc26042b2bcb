//! The lines that a relay prints. A condition that lasts gets one line a minute.

use std::time::{Duration, Instant};

use relay::{Event, Lag};

/// Minimum time between two lines about a condition that lasts.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);

/// The lag from which the relay mentions it.
const NOTABLE_LAG_SECONDS: f64 = 10.0;

#[derive(Default)]
pub(super) struct Messages {
    /// The table and its database.
    source: String,
    relayed: usize,
    refused: usize,
    /// The text of the last failure, until the relay works again.
    failure: Option<String>,
    failures: Repeats,
    postponements: Repeats,
    warnings: Repeats,
}

/// Limits the lines of one kind, and counts those that it omits.
#[derive(Default)]
struct Repeats {
    printed_at: Option<Instant>,
    omitted: usize,
}

impl Repeats {
    fn admit(&mut self, line: String, now: Instant) -> Option<String> {
        if self.printed_at.is_some_and(|printed_at| now < printed_at + REPEAT_INTERVAL) {
            self.omitted += 1;
            return None;
        }
        self.printed_at = Some(now);
        Some(match std::mem::take(&mut self.omitted) {
            0 => line,
            omitted => format!("{line} ({omitted} similar messages omitted)"),
        })
    }
}

impl Messages {
    pub(super) fn new(source: String) -> Messages {
        Messages { source, ..Messages::default() }
    }

    /// Returns the line for an event, if it gets one.
    pub(super) fn line(&mut self, event: Event<'_>, now: Instant) -> Option<String> {
        match event {
            Event::Working => {
                self.failure = None;
                Some(format!("relaying from {}", self.source))
            }
            Event::Failed(error) => {
                let line = format!("error: {error}; retrying");
                if self.failure.replace(line.clone()).as_ref() != Some(&line) {
                    self.failures = Repeats::default();
                }
                self.failures.admit(line, now)
            }
            Event::Relayed(count) => {
                self.relayed += count;
                None
            }
            Event::Refused { row, reason } => {
                self.refused += 1;
                Some(format!("error: row {row} is refused: {reason}"))
            }
            Event::Postponed { row, reason } => {
                self.postponements.admit(format!("warning: row {row} waits: {reason}"), now)
            }
            Event::Warning(warning) => self.warnings.admit(format!("warning: {}", warning.detail), now),
            Event::Lag(lag) => (lag.refused > 0 || lag.lag_seconds >= NOTABLE_LAG_SECONDS)
                .then(|| format!("warning: {}", of_lag(&lag))),
        }
    }

    pub(super) fn summary(&self) -> String {
        format!("stopped; rows relayed: {}, refused: {}", self.relayed, self.refused)
    }
}

pub(super) fn of_lag(Lag { waiting, held, refused, lag_seconds }: &Lag) -> String {
    format!("the lag is {lag_seconds:.1} s; rows waiting: {waiting} (held: {held}), refused: {refused}")
}

#[cfg(test)]
mod tests {
    use relay::Error;

    use super::*;

    #[test]
    fn a_failure_is_printed_when_it_changes_and_then_once_a_minute() {
        let (mut messages, start) = (Messages::default(), Instant::now());
        let mut fail = |text: &str, seconds| {
            messages.line(Event::Failed(&Error::Outage(text.into())), start + Duration::from_secs(seconds))
        };
        assert_eq!(fail("a", 0).unwrap(), "error: a; retrying");
        assert_eq!(fail("b", 1).unwrap(), "error: b; retrying");
        assert_eq!([fail("b", 2), fail("b", 60)], [None, None]);
        assert_eq!(fail("b", 61).unwrap(), "error: b; retrying (2 similar messages omitted)");
    }
}
