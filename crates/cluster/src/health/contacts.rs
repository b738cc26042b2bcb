//! Detects connections that work in one direction only or not at all, and members whose health reports have stopped.

use std::collections::BTreeMap;

use base::machine::StateMachine;
use base::{Millis, Mono};

use crate::events::reminders::{Notification, Reminder};
use crate::events::{Draft, Level};
use crate::health::alarms::AlarmKind;
use crate::health::exchange::announce;
use crate::health::members::fresh_reports;
use crate::health::report::is_late;
use crate::state::State;
use crate::status::Trouble;

/// Time after which a one-way connection is logged. Before that, the connection in the other direction may still be
/// opening.
const LOG_AFTER: Millis = Millis(3_000);

/// One-way connections by member: start time and log state.
#[derive(Default)]
pub(super) struct OneWay(BTreeMap<u64, (Mono, Reminder)>);

impl OneWay {
    pub(super) fn check(
        &mut self,
        now: Mono,
        troubles: &BTreeMap<u64, Trouble>,
        name: impl Fn(u64) -> String,
    ) -> Vec<Draft> {
        let mut drafts = Vec::new();
        let text = |id: &u64| match troubles.get(id) {
            Some(Trouble::OneWay(text)) => Some(text),
            _ => None,
        };
        for id in troubles.keys().filter(|id| text(id).is_some()) {
            let (since, reminder) = self.0.entry(*id).or_insert((now, Reminder::default()));
            if let (Some(text), Some(said)) = (text(id), reminder.check(now, now - *since >= LOG_AFTER)) {
                let name = name(*id);
                let draft = Draft::new(Level::Warn, "raft.peer.oneway", format!("{name} {text}"));
                let draft = draft.with("peer", name).with("sinceMs", (now - *since).0);
                drafts.push(if said == Notification::Began { draft } else { draft.unkept() });
            }
        }
        self.0.retain(|id, _| text(id).is_some());
        drafts
    }
}

/// The members that are running but not present for this node, each with the start of that condition.
#[derive(Default)]
pub(super) struct BrokenLinks(BTreeMap<u64, Mono>);

impl BrokenLinks {
    /// Sets the alarm. A member is running if it has a connection in one direction, or if another voter reaches it.
    /// A learner's report proves nothing: until it has caught up, it may not know the member, and cannot miss it.
    pub(super) fn check<S: StateMachine>(&mut self, state: &State<S>, now: Mono, troubles: &BTreeMap<u64, Trouble>) {
        let mut missing = state.missing();
        if !missing.is_empty() {
            let mut reports = fresh_reports(state);
            let voters = state.membership.members().configuration.voters;
            reports.retain(|id, _| voters.contains(id) && missing.iter().all(|missed| missed.id != *id));
            let is_reached = |id| reports.values().any(|report| report.missing.iter().all(|missed| missed.id != id));
            missing.retain(|one| matches!(troubles.get(&one.id), Some(Trouble::OneWay(_))) || is_reached(one.id));
        }
        self.0.retain(|id, _| missing.iter().any(|missed| missed.id == *id));
        missing.retain(|missed| now - *self.0.entry(missed.id).or_insert(now) >= LOG_AFTER);
        let text = missing.first().map(|missed| {
            let why = if missed.why.is_empty() { "nothing arrives from it" } else { &missed.why };
            format!(
                "the link with {} is broken ({why}); check the network and its address",
                state.membership.name(missed.id)
            )
        });
        announce(state, AlarmKind::LinkBroken, text);
    }
}

/// Logs the members whose health reports have stopped or resumed.
pub(super) fn log_silent<S: StateMachine>(state: &State<S>, now: Mono, silent: &mut BTreeMap<u64, Reminder>) {
    let reports = state.reports();
    silent.retain(|id, _| reports.contains_key(id));
    for (id, (age, _)) in reports {
        let is_late = is_late(age, state.peers.config.health_interval);
        let Some(said) = silent.entry(id).or_default().check(now, is_late) else { continue };
        let member = state.membership.name(id);
        let draft = match said {
            Notification::Began | Notification::Lasts(_) => {
                let text = format!("no health report from {member} for {} ms", age.0);
                Draft::new(Level::Warn, "cluster.node.unhealthy", text).with("why", "health reports have stopped")
            }
            Notification::Ended(_) => {
                let text = format!("health reports from {member} have resumed");
                Draft::new(Level::Info, "cluster.node.healthy", text).with("why", "health reports have resumed")
            }
        };
        state.events.emit(draft.with("member", member).with("lastReportMs", age.0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a one-way connection is logged with its address after `LOG_AFTER`, and not at every check.
    #[test]
    fn a_connection_that_works_one_way_is_logged_once_it_lasts() {
        let mut one_way = OneWay::default();
        let mut look = |ms: u64, trouble: Option<Trouble>| -> Vec<String> {
            let troubles = trouble.map(|trouble| (7, trouble)).into_iter().collect();
            let drafts = one_way.check(Mono(ms), &troubles, |_| "node-c".into());
            drafts.into_iter().map(|draft| draft.text).collect()
        };
        let trouble = || Some(Trouble::OneWay("cannot be reached at c:7000".into()));
        assert!(look(0, trouble()).is_empty());
        assert_eq!(look(3_000, trouble()), ["node-c cannot be reached at c:7000"]);
        assert!(look(3_250, trouble()).is_empty());
        assert!(look(3_500, Some(Trouble::Silent("it is gone".into()))).is_empty());
        assert!(look(4_000, trouble()).is_empty(), "the time starts again");
    }
}
