//! Why the wall time is ahead of a shard's clock, and what follows from that.
//!
//! | cause | evidence | schedule clock | delays | deletions |
//! |---|---|---|---|---|
//! | all nodes were stopped | this process has not seen the shard run | steps | advance | wait on a single node |
//! | a backup was restored | the log | steps | advance | wait |
//! | the shard has served with a slow clock | the log has recorded a doubt | steps | do not advance | wait |
//! | the machines slept | a clock that includes sleep | steps | advance | happen |
//! | the clocks were set, or virtual machines were frozen | none | steps, up to a week | do not advance | wait |

use base::{Millis, Mono};

use crate::event::Now;
use crate::time::{Agreement, BEHIND_LOG_MAX, SKEW_MAX};

/// The schedule clock makes up for a shorter lag by its rate.
pub(crate) const STEP_MIN: Millis = Millis(2 * SKEW_MAX.0);

/// A longer step of running clocks is probably a wrong date. Only an operator or an election follows it.
const UNEXPLAINED_STEP_MAX: Millis = Millis(7 * 24 * 3_600_000);

/// Longest step without evidence that postpones no deletion.
const HARMLESS_STEP_MAX: Millis = Millis(3_600_000);

/// How long a leader waits for the clocks of the others: after a step of its own one, and if those differ that it has
/// heard first.
const WAIT_AFTER_STEP: Millis = Millis(1_000);
const WAIT_AFTER_START: Millis = Millis(3_000);

/// Returns the part of a step that may only correct a slow clock. The log has recorded a `doubt`: another voter's clock
/// was ahead by that much. A far shorter step shows that the other clock was the wrong one.
pub(crate) fn correction(step: Millis, doubt: Millis) -> Millis {
    // The log may already have been ahead of the slow clock, which shortens the step: by as much as the other clock was
    // ahead of the log.
    if doubt > step + BEHIND_LOG_MAX + BEHIND_LOG_MAX.max(step) { Millis(0) } else { step.min(doubt) }
}

/// What a replica knows about the time since it last saw its shard run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outages {
    has_seen_it_run: bool,
    /// The state comes from a backup, and the shard has not run since.
    is_restored: bool,
    slept: Millis,
    /// When this node's wall clock last stepped.
    stepped_at: Option<Mono>,
    /// When this process first knew the clocks of a majority.
    known_since: Option<Mono>,
    /// The agreed time may be about to step, so the leader stamps nothing.
    pub(crate) is_in_doubt: bool,
}

impl Outages {
    /// Records a step of this node's wall clock, of which the machine has `slept` some or nothing.
    pub(crate) fn on_step(&mut self, now: Mono, slept: Millis) {
        (self.stepped_at, self.slept) = (Some(now), self.slept + slept);
    }

    /// Records that the shard's clocks are current.
    pub(crate) fn on_running(&mut self) {
        (self.has_seen_it_run, self.is_restored, self.slept) = (true, false, Millis(0));
    }

    /// Records that the shard continues from a backup, whose age is an outage.
    pub(crate) fn on_restored(&mut self) {
        (self.has_seen_it_run, self.is_restored) = (false, true);
    }

    /// Updates [`Outages::is_in_doubt`].
    pub(crate) fn weigh(&mut self, now: Now, agreement: Agreement) {
        self.known_since = self.known_since.or(agreement.time(now).map(|_| now.mono));
        let is_within = |since: Option<Mono>, wait| since.is_some_and(|since| now.mono - since < wait);
        self.is_in_doubt = (is_within(self.stepped_at, WAIT_AFTER_STEP) && agreement.clock_ahead(now) > 0)
            || (is_within(self.known_since, WAIT_AFTER_START) && !agreement.is_settled());
    }

    /// Returns the step of a running schedule clock that is `lag` behind the agreed time.
    pub(crate) fn step(&self, lag: Millis) -> Millis {
        if lag > STEP_MIN && lag <= self.slept + UNEXPLAINED_STEP_MAX { lag } else { Millis(0) }
    }

    /// Returns the part of a step that has passed while no node ran.
    pub(crate) fn outage(&self, step: Millis) -> Millis {
        if self.has_seen_it_run { step.min(self.slept) } else { step }
    }

    /// Returns whether deletions wait after a step. An unconfirmed step could be a wrong date, and an operator who
    /// restores an old backup needs time to redrive its tasks.
    pub(crate) fn postpones_deletion(&self, step: Millis, is_confirmed: bool) -> bool {
        step > self.slept + HARMLESS_STEP_MAX && (!is_confirmed || self.is_restored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NIGHT: Millis = Millis(8 * 3_600_000);
    const MONTH: Millis = Millis(90 * NIGHT.0);

    #[test]
    fn deletions_wait_after_a_restore_also_in_a_cluster() {
        let mut outages = Outages::default();
        assert!(!outages.postpones_deletion(MONTH, true));
        outages.on_restored();
        assert!(outages.postpones_deletion(MONTH, true));
        outages.on_running();
        assert!(!outages.postpones_deletion(MONTH, true));
    }

    #[test]
    fn a_step_corrects_at_most_the_doubt() {
        let almost = Millis(MONTH.0 - BEHIND_LOG_MAX.0);
        let steps = [NIGHT, almost, MONTH + NIGHT];
        assert_eq!(steps.map(|step| correction(step, MONTH)), [Millis(0), almost, MONTH]);
        assert_eq!(correction(NIGHT, Millis(0)), Millis(0));
        assert_eq!(correction(NIGHT, NIGHT + NIGHT), NIGHT, "the slow clock was a night behind the log");
    }

    #[test]
    fn only_a_start_and_sleep_explain_a_step() {
        let judged =
            |outages: &Outages, lag| (outages.step(lag), outages.outage(lag), outages.postpones_deletion(lag, false));
        let mut outages = Outages::default();
        assert_eq!(judged(&outages, NIGHT), (NIGHT, NIGHT, true));
        outages.on_running();
        assert_eq!(judged(&outages, NIGHT), (NIGHT, Millis(0), true));
        assert_eq!([STEP_MIN, MONTH].map(|lag| outages.step(lag)), [Millis(0); 2]);
        outages.on_step(Mono(0), MONTH);
        assert_eq!(judged(&outages, MONTH), (MONTH, MONTH, false));
        assert_eq!(judged(&outages, MONTH + NIGHT), (MONTH + NIGHT, MONTH, true));
    }
}
