//! Compares the memory of this node with its budget, and finds the member that has too little for more state.

use std::sync::atomic::Ordering;

use base::machine::StateMachine;

use crate::health::alarms::Alarm;
use crate::health::exchange::report_to_all;
use crate::state::State;

/// Share of the budget above which the node raises `memory-low`, in percent.
const LOW_PERCENT: u64 = 60;

/// Share of the budget above which the node raises `memory-critical`, in percent. The rest is for requests in
/// progress, for the work that ends tasks, for tables that double their size, and for the replay of the log at a start.
const CRITICAL_PERCENT: u64 = 70;

/// Share of the budget above which a leader drops the log that it keeps for slow members, in percent. Below it, the
/// refusal of new tasks lets them catch up. Without that pause, each snapshot could be outdated when it has arrived.
const SHORT_PERCENT: u64 = 80;

/// An alarm clears this far below its limit, in percent of the budget, so that it does not come and go.
const MARGIN_PERCENT: u64 = 5;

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
    state.memory_used.store(memory.used, Ordering::Relaxed);
    state.memory_budget.store(memory.budget, Ordering::Relaxed);
    state.is_short_of_memory.store(memory.exceeds(SHORT_PERCENT, false), Ordering::Relaxed);
    let refusal = match state.is_bloated() {
        true => "the other members need far less, so only this node refuses new tasks; restart it",
        false => "new tasks are refused",
    };
    let mut has_changed = false;
    for (alarm, percent, effect) in [
        (Alarm::MemoryLow, LOW_PERCENT, format!("new tasks are refused above {CRITICAL_PERCENT} %")),
        (Alarm::MemoryCritical, CRITICAL_PERCENT, refusal.into()),
    ] {
        let exceeded = state.alarms.is_raised(alarm);
        let exceeds = memory.exceeds(percent, exceeded);
        let text = || format!("{} of {} MiB of memory are in use; {effect}", memory.used >> 20, memory.budget >> 20);
        state.alarms.set(alarm, exceeds.then(text), now, &state.events);
        has_changed |= exceeds != exceeded;
    }
    if has_changed {
        state.suspect_lack_of_memory();
        report_to_all(state);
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
