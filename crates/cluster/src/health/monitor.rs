//! Monitoring: a node periodically checks itself and the other members, and reports problems as events, alarms and
//! health reports. The status views use these results.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use base::Mono;
use base::machine::StateMachine;

use crate::clock::interval;
use crate::health::alarms::AlarmKind;
use crate::health::contacts::{BrokenLinks, OneWay, log_silent};
use crate::health::disk::{DiskMonitor, SpaceLimits, check_disk, wait_for_check, who_lacks_room};
use crate::health::exchange::{announce, report_changes, report_to_all};
use crate::health::members::{ClusterSample, MemberMonitor, judge_as_leader};
use crate::health::stalls::{Stalls, TIMER_INTERVAL};
use crate::state::State;
use crate::status::Stage;

/// Interval between checks of the other members.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A check that is this late shows that the node itself was paused. It has not read its connections meanwhile, so
/// it would blame the others.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// Interval between checks of the alarm conditions.
const ALARM_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Checks the members in an endless loop. Sends a health report at every interval, and immediately when a member
/// becomes unreachable or reachable, falls behind or catches up.
pub(crate) async fn watch_members<S: StateMachine>(state: Arc<State<S>>) {
    let mut due = interval(state.peers.config.health_interval.to_std());
    let mut look = interval(POLL_INTERVAL);
    let mut silent = BTreeMap::new();
    let mut one_way = OneWay::default();
    let mut broken = BrokenLinks::default();
    let mut status = state.published.status.subscribe();
    let mut members = MemberMonitor::default();
    let mut stalls = Stalls::default();
    let mut stall_timer = interval(TIMER_INTERVAL);
    loop {
        let (is_due, planned) = tokio::select! {
            planned = due.tick() => (true, planned),
            planned = look.tick() => (false, planned),
            planned = stall_timer.tick() => {
                announce(&state, AlarmKind::Stalling, stalls.on_timer(planned.elapsed()));
                continue;
            }
            // The sender lives in `state`.
            _ = status.changed() => {
                report_changes(&state);
                continue;
            }
        };
        let now = state.clock.now().mono;
        if is_due {
            report_to_all(&state);
        } else {
            report_changes(&state);
        }
        let late = planned.elapsed();
        if late >= PAUSE_MIN {
            if !is_due {
                let ms = late.as_millis();
                tracing::info!(event = "node.paused", "this node was paused or overloaded for at least {ms} ms");
            }
            continue;
        }
        let troubles = state.own_troubles(now);
        broken.check(&state, now, &troubles);
        let mut drafts = one_way.check(now, &troubles, |id| state.membership.name(id));
        if is_due {
            log_silent(&state, now, &mut silent);
        } else if state.published.status.borrow().stage == Stage::Running {
            drafts.extend(members.check(&ClusterSample::of(&state)));
        }
        drafts.into_iter().for_each(|draft| state.events.emit(draft));
    }
}

/// The thread that checks the alarm conditions. It ends when this value is dropped.
pub(crate) struct AlarmMonitor {
    _stop: Sender<()>,
}

impl AlarmMonitor {
    /// Starts the thread.
    ///
    /// # Errors
    /// The operating system cannot start a thread.
    pub(crate) fn start<S: StateMachine>(
        state: Arc<State<S>>,
        directory: Option<&Path>,
        limits: SpaceLimits,
    ) -> std::io::Result<AlarmMonitor> {
        let (stop, stopped) = channel();
        let directory = directory.map(Path::to_owned);
        std::thread::Builder::new().name("codeq-alarms".into()).spawn(move || {
            let mut learners = BTreeMap::new();
            let mut reported = Vec::new();
            let mut checks = DiskMonitor::default();
            loop {
                if let Some(directory) = &directory {
                    check_disk(&state, directory, limits, &mut checks);
                }
                judge_as_leader(&state, &mut learners);
                state.health.lacks_room.store(who_lacks_room(&state).is_some(), Ordering::Relaxed);
                let raised: Vec<AlarmKind> =
                    state.health.alarms.all(Mono(0)).into_iter().map(|(kind, ..)| kind).collect();
                // Sends a changed set of alarms to the other members immediately.
                if raised != reported {
                    report_to_all(&state);
                    reported = raised;
                }
                let waited = wait_for_check(&state, directory.as_deref(), limits, &stopped, ALARM_POLL_INTERVAL);
                if waited != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        })?;
        Ok(AlarmMonitor { _stop: stop })
    }
}
