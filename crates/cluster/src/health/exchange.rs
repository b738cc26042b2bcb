//! Sends this node's health reports to the other members, and receives theirs.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use base::machine::StateMachine;
use base::{Millis, Mono, Term};
use replica::NodeControl;

use crate::events::{Draft, Level};
use crate::health::alarms::AlarmKind;
use crate::health::report::{Report, UrgentFields, behind};
use crate::peer::links::Link;
use crate::peer::wire::PROTOCOL;
use crate::state::State;
use crate::status::BUILD;

/// This node's current health report.
fn report<S: StateMachine>(state: &State<S>) -> Report {
    let moved = state.moved();
    let (missing, behind, overdrafts) = (state.missing(), members_behind(state), state.overdrafts());
    let refused_snapshot = *state.health.refused_snapshot.lock();
    let sync = state.health.observed.lock().disk.sync;
    let testimonies = state.health.testimonies.lock().clone();
    let now = state.clock.now();
    let free_bytes = state.health.space.lock().free;
    let measured = *state.health.measured.lock();
    let hold = *state.health.held_until.lock() - now.mono;
    let notes = state.health.notes.get().map(|notes| notes().into()).unwrap_or_default();
    let status = state.published.status.borrow();
    Report {
        build: BUILD.into(),
        protocol: PROTOCOL,
        uptime: now.mono - Mono(0),
        kind: state.health.provider.clone(),
        paths: state.health.paths.clone(),
        log_bytes: state.counters.log_size.load(Ordering::Relaxed),
        term: status.shards.first().map_or(Term(0), |shard| shard.consensus.term),
        applied: status.shards.iter().map(|shard| shard.applied).collect(),
        zone: state.peers.config.zone.clone(),
        wall: now.wall,
        free_bytes,
        alarms: state.health.alarms.all(now.mono),
        moved,
        missing,
        measured,
        notes,
        behind,
        refused_snapshot,
        sync,
        memory: state.health.memory(),
        testimonies,
        overdrafts,
        hold,
    }
}

/// Returns [`Report::behind`] of this node.
fn members_behind<S: StateMachine>(state: &State<S>) -> Vec<(u64, String)> {
    let now = state.clock.now().mono;
    let status = state.published.status.borrow();
    let (shards, followers) = (state.published.shards_behind.lock(), state.published.followers_behind.lock());
    behind(state.me, &status.stage, now - status.at, &status.shards, &shards, &followers, &status.progress)
}

/// Sends this node's health report to one member.
pub(crate) fn report_to<S: StateMachine>(state: &State<S>, link: &Link<S>) {
    link.put_report(&report(state));
}

/// Sends this node's health report to every connected member.
pub(crate) fn report_to_all<S: StateMachine>(state: &State<S>) {
    let report = report(state);
    state.peers.links.all().iter().for_each(|link| link.put_report(&report));
}

/// Sends this node's health report to the members whose last one is outdated in an [`UrgentFields`] part.
pub(crate) fn report_changes<S: StateMachine>(state: &State<S>) {
    let urgent = UrgentFields::new(&state.missing(), &members_behind(state));
    state.peers.links.all().iter().filter(|link| link.lacks_report(&urgent)).for_each(|link| report_to(state, link));
}

/// Raises an alarm of this node, or clears it if there is no `text`. Tells the other members about a change at once.
pub(crate) fn announce<S: StateMachine>(state: &State<S>, alarm: AlarmKind, text: Option<String>) {
    if state.health.alarms.set(alarm, text, state.clock.monotonic(), &state.events) {
        report_to_all(state);
    }
}

impl<S: StateMachine> State<S> {
    /// Stores a member's health report. Reports of other nodes are dropped once the members are known.
    pub(crate) fn on_report(&self, from: u64, report: Report) {
        let members = self.membership.members();
        let own = self.membership.greeting().me;
        for moved in &report.moved {
            let Some(recorded) = members.get(moved.id).filter(|recorded| *recorded != moved) else { continue };
            if moved.id == own.id {
                // Only other members can confirm that this node answers at the address that it announces.
                if [&own.peer, &recorded.peer].contains(&&moved.peer) {
                    self.inbox.control(NodeControl::Heard(moved.clone()));
                }
            } else if let Some(link) = self.peers.links.get(moved.id).filter(|link| !link.is_up()) {
                link.on_reported_address(moved);
            }
        }
        let mut reports = self.health.reports.lock();
        let now = self.clock.now();
        self.health.may_lack_memory.fetch_or(report.has(AlarmKind::MemoryCritical), Ordering::Relaxed);
        self.inbox.control(NodeControl::Reported(from, now.mono, report.vitals(), report.testimonies.clone()));
        if members.iter().next().is_none() {
            // This node has not loaded its members yet. The next report can take long.
            reports.insert(from, (now.mono, report));
            return;
        }
        reports.retain(|id, _| members.get(*id).is_some());
        let Some(member) = members.get(from) else { return };
        if report.has(AlarmKind::SpaceLow) {
            self.health.lacks_room.store(true, Ordering::Relaxed);
        }
        let applied = report.applied.first().copied().unwrap_or_default();
        let draft =
            Draft::new(Level::Debug, "cluster.health.report", format!("received a health report from {}", member.name))
                .with("member", &*member.name)
                .with("applied", applied.0)
                .with("bytes", report.log_bytes);
        self.events.emit(draft.unkept());
        let mut skews = self.health.skews.lock();
        skews.retain(|id, _| members.get(*id).is_some());
        skews.insert(from, report.wall.0 as i64 - now.wall.0 as i64);
        reports.insert(from, (now.mono, report));
        drop((skews, reports));
        self.update_versions();
    }

    /// The last health report of each other member, and its age.
    pub(crate) fn reports(&self) -> BTreeMap<u64, (Millis, Report)> {
        let now = self.clock.now().mono;
        let reports = self.health.reports.lock();
        reports.iter().map(|(id, (at, report))| (*id, (now - *at, report.clone()))).collect()
    }

    /// Passes the last health reports to a loop that has just started.
    pub(crate) fn repeat_reports(&self) {
        for (id, (at, report)) in self.health.reports.lock().iter() {
            self.inbox.control(NodeControl::Reported(*id, *at, report.vitals(), Vec::new()));
        }
    }

    /// Whether the disk of a member does not respond, as far as this node knows.
    pub(crate) fn is_hung(&self, id: u64) -> bool {
        match id == self.me {
            true => self.health.alarms.is_raised(AlarmKind::DiskHung),
            false => self.health.reports.lock().get(&id).is_some_and(|(_, report)| report.has(AlarmKind::DiskHung)),
        }
    }
}
