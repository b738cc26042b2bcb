//! Compares the memory of this node with its budget, and finds the member that has too little for more state.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use base::Mono;
use base::machine::StateMachine;

use crate::health::alarms::AlarmKind;
use crate::health::exchange::report_to_all;
use crate::health::overdraft::Overdraft;
use crate::health::report::{Report, is_late};
use crate::health::state::HealthState;
use crate::state::State;

/// Share of the budget above which idle readers of checkpoints free their caches, in percent.
const SCARCE_PERCENT: u64 = 40;

/// Share of the budget above which the node raises `memory-low`, in percent.
const LOW_PERCENT: u64 = 60;

/// Share of the budget above which the node raises `memory-critical`, in percent. The rest is for requests in
/// progress, for the work that ends tasks, for tables that double their size, and for the replay of the log at a start.
const CRITICAL_PERCENT: u64 = 70;

/// Share of the budget above which a leader drops the log that it keeps for slow members, in percent. Below it, the
/// refusal of new tasks lets them catch up. Without that pause, each snapshot could be outdated when it has arrived.
const SHORT_PERCENT: u64 = 80;

/// Share of the budget at which the [margin](crate::Overdraft) behind [`CRITICAL_PERCENT`] ends, in percent.
const EXHAUSTED_PERCENT: u64 = 90;

/// An alarm clears this far below its limit, in percent of the budget, so that it does not come and go.
const MARGIN_PERCENT: u64 = 5;

/// A member needs far more memory than another one if it needs more than this share of it, in percent. A start alone
/// can add a quarter.
const BLOATED_PERCENT: u64 = 150;

/// The memory of a node, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Memory {
    pub(crate) used: u64,
    pub(crate) budget: u64,
}

impl Memory {
    /// Whether the use exceeds `percent` of the budget. `exceeded`: the result of the previous check.
    fn exceeds(self, percent: u64, exceeded: bool) -> bool {
        let percent = if exceeded { percent - MARGIN_PERCENT } else { percent };
        self.used > self.budget / 100 * percent
    }
}

/// Raises or clears the alarms for memory, and reports a change to the other members at once.
pub(crate) fn check_memory<S: StateMachine>(state: &State<S>, memory: Memory) {
    let now = state.clock.now().mono;
    state.health.memory_used.store(memory.used, Ordering::Relaxed);
    state.health.memory_budget.store(memory.budget, Ordering::Relaxed);
    state.health.is_short_of_memory.store(memory.exceeds(SHORT_PERCENT, false), Ordering::Relaxed);
    let refusal = match state.is_bloated() {
        true => "the other members need far less, so only this node refuses new tasks; restart it",
        false => "new tasks are refused, first those of the largest tenant",
    };
    let reserved = state.health.reserved_memory.load(Ordering::Relaxed);
    let needed = Memory { used: memory.used + reserved, ..memory };
    storage::checkpoint::set_memory_is_scarce(needed.exceeds(SCARCE_PERCENT, false));
    let mut has_changed = false;
    for (alarm, percent, effect) in [
        (AlarmKind::MemoryLow, LOW_PERCENT, format!("new tasks are refused above {CRITICAL_PERCENT} %")),
        (AlarmKind::MemoryCritical, CRITICAL_PERCENT, refusal.into()),
    ] {
        let exceeded = state.health.alarms.is_raised(alarm);
        let exceeds = needed.exceeds(percent, exceeded);
        let text = || {
            let more = if reserved >> 20 > 0 {
                format!(", and accepted tasks need {} more", reserved >> 20)
            } else {
                String::new()
            };
            format!("{} of {} MiB of memory are in use{more}; {effect}", memory.used >> 20, memory.budget >> 20)
        };
        state.health.alarms.set(alarm, exceeds.then(text), now, &state.events);
        has_changed |= exceeds != exceeded;
    }
    if has_changed {
        state.health.suspect_lack_of_memory();
        report_to_all(state);
    }
}

impl HealthState {
    pub(crate) fn memory_overdraft(&self) -> Overdraft {
        let percent = self.memory_budget.load(Ordering::Relaxed) / 100;
        let needed = self.memory().unwrap_or(0) + self.reserved_memory.load(Ordering::Relaxed);
        let margin = percent * (EXHAUSTED_PERCENT - CRITICAL_PERCENT);
        let used = if margin > 0 { needed.saturating_sub(percent * CRITICAL_PERCENT) } else { 0 };
        Overdraft { used, margin, unsaved: 0 }
    }
}

impl<S: StateMachine> State<S> {
    /// Whether this node's memory is almost full, although a majority of the voters needs far less.
    pub(crate) fn is_bloated(&self) -> bool {
        self.health.alarms.is_raised(AlarmKind::MemoryCritical)
            && self.exceeds_majority(self.health.memory(), &self.health.reports.lock())
    }

    /// Whether `used` bytes are far more than a majority of the voters needs. All members hold the same state, so the
    /// rest has a cause that only this member has.
    fn exceeds_majority(&self, used: Option<u64>, reports: &BTreeMap<u64, (Mono, Report)>) -> bool {
        let memory_of = |id: u64| if id == self.me { self.health.memory() } else { reports.get(&id)?.1.memory };
        let needs_less =
            |id: u64| memory_of(id).zip(used).is_some_and(|(other, used)| other / 100 * BLOATED_PERCENT < used);
        self.membership.is_majority(needs_less)
    }

    /// A member with the alarm `memory-critical`. Another member does not count if its report is outdated, or if it is
    /// a follower that is ill: it must not stop the others.
    pub(crate) fn who_lacks_memory(&self) -> Option<u64> {
        // Called for every new task.
        if !self.health.may_lack_memory.load(Ordering::Relaxed) {
            return None;
        }
        let now = self.clock.now().mono;
        let is_me = |_: &u64| self.health.alarms.is_raised(AlarmKind::MemoryCritical);
        let own_sync = self.health.observed.lock().disk.sync;
        let reports = self.health.reports.lock();
        let lacks = |id: u64, (at, report): &(Mono, Report)| {
            let is_ill = || report.vitals().has_bad_disk(own_sync) || self.exceeds_majority(report.memory, &reports);
            let counts = || {
                !is_late(now - *at, self.peers.config.health_interval) && (self.requests.routes.leads(id) || !is_ill())
            };
            report.has(AlarmKind::MemoryCritical) && counts()
        };
        let other = || reports.iter().find(|(id, reported)| lacks(**id, reported)).map(|(id, _)| *id);
        let who = Some(self.me).filter(is_me).or_else(other);
        self.health.may_lack_memory.store(who.is_some(), Ordering::Relaxed);
        who
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alarm_clears_below_its_limit() {
        let exceeds = |used, exceeded| Memory { used, budget: 1_000 }.exceeds(CRITICAL_PERCENT, exceeded);
        assert_eq!([700, 701].map(|used| exceeds(used, false)), [false, true]);
        assert_eq!([651, 650].map(|used| exceeds(used, true)), [true, false]);
    }
}
