//! This node's reports of its health to the other members.

use std::sync::atomic::Ordering;

use base::machine::StateMachine;
use base::{Mono, Term};

use crate::health::alarms::Alarm;
use crate::health::report::{Report, Urgent};
use crate::peer::links::Link;
use crate::peer::wire::PROTOCOL;
use crate::state::State;
use crate::status::BUILD;

/// This node's current health report.
fn report<S: StateMachine>(state: &State<S>) -> Report {
    let moved = state.moved();
    let missing = state.missing();
    let now = state.clock.now();
    let status = state.status.borrow();
    Report {
        build: BUILD.into(),
        protocol: PROTOCOL,
        uptime: now.mono - Mono(0),
        kind: state.kind.clone(),
        paths: state.paths.clone(),
        log_bytes: state.counters.log_size.load(Ordering::Relaxed),
        term: status.shards.first().map_or(Term(0), |shard| shard.consensus.term),
        applied: status.shards.iter().map(|shard| shard.applied).collect(),
        zone: state.peers.zone.clone(),
        wall: now.wall,
        free_bytes: state.space.lock().free,
        alarms: state.alarms.all(now.mono),
        moved,
        missing,
        measured: *state.measured.lock(),
        notes: state.notes.get().map(|notes| notes().into()).unwrap_or_default(),
    }
}

/// Sends this node's health report to one member.
pub(crate) fn report_to<S: StateMachine>(state: &State<S>, link: &Link<S>) {
    link.put_report(&report(state), &state.diagnosis());
}

/// Sends this node's health report to every connected member.
pub(crate) fn report_to_all<S: StateMachine>(state: &State<S>) {
    let report = report(state);
    let diagnosis = state.diagnosis();
    state.links.all().iter().for_each(|link| link.put_report(&report, &diagnosis));
}

/// Sends this node's health report to the members whose last one is outdated in an [`Urgent`] part.
pub(crate) fn report_changes<S: StateMachine>(state: &State<S>) {
    let urgent = Urgent::new(&state.missing(), &state.diagnosis().findings.behind);
    state.links.all().iter().filter(|link| link.lacks_report(&urgent)).for_each(|link| report_to(state, link));
}

/// Raises an alarm of this node, or clears it if there is no `text`. Tells the other members about a change at once.
pub(crate) fn announce<S: StateMachine>(state: &State<S>, alarm: impl Into<Alarm>, text: Option<String>) {
    if state.alarms.set(alarm, text, state.clock.monotonic(), &state.events) {
        report_to_all(state);
    }
}
