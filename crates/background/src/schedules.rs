//! Runs schedules. The leader of a shard finds the next slots of its schedules and proposes their steps. The progress
//! is part of the replicated state, so a new leader continues where the previous one stopped.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use api::{Code, Problem};
use base::{ScheduleTime, ShardId};
use cluster::Freshness;
use futures_util::future::join_all;
use observe::metrics::Metrics;
use queue::Rejection;
use queue::schedules::{ScheduleKey, ScheduleOp, TaskSchedule};
use service::error::{LegacyErrorText, rejected};
use service::schedules::rule::{Rule, unreadable};
use service::shards::Shards;
use service::{operations, queries};

use crate::runner::Duty;
use crate::wakeup::Wakeup;

/// Delay after a refused step, for example because the queue is full.
const AGAIN: Duration = Duration::from_secs(5);

/// Number of schedules whose steps are proposed together.
const PAGE: usize = 500;

/// Pause between two rounds for each schedule that is refused, because every round visits all of them.
const PAUSE_PER_REFUSAL: Duration = Duration::from_micros(20);

/// Number of refusals in a round from which its further pages log none. The metric counts all.
const LOGGED_MAX: usize = 100;

/// A state of a schedule. Each step and each change by a client has a new version.
type Version = (ShardId, ScheduleKey, u64);

/// A step that was not taken.
#[derive(Clone, Copy)]
struct Refusal {
    /// The time of the last attempt.
    at: Instant,
    /// What prevents the step. `None`: a passing failure, such as an election.
    cause: Option<Code>,
}

/// Schedules whose step was not taken.
type Refused = HashMap<Version, Refusal>;

/// Takes the due steps of all schedules whose shards this node leads.
pub(super) struct ScheduleSteps {
    shards: Shards,
    wakeup: Wakeup,
    /// Receives the number of schedules that cannot create their task.
    metrics: Arc<Metrics>,
}

impl ScheduleSteps {
    pub(super) fn new(shards: Shards, wakeup: Wakeup, metrics: Arc<Metrics>) -> ScheduleSteps {
        ScheduleSteps { shards, wakeup, metrics }
    }
}

impl Duty for ScheduleSteps {
    async fn run(&mut self) {
        let mut refused = Refused::new();
        loop {
            let before = std::mem::take(&mut refused);
            let mut has_changed = false;
            for shard in self.shards.led() {
                has_changed |= advance(&self.shards, shard, &before, &mut refused).await;
            }
            let blocked = refused.values().filter(|refusal| refusal.cause.is_some()).count();
            self.metrics.schedules_blocked.store(blocked as u64, Ordering::Relaxed);
            if refused.len() > PAGE {
                tokio::time::sleep((PAUSE_PER_REFUSAL * refused.len() as u32).min(AGAIN)).await;
            }
            // A step can make the next one due at once, after an outage.
            if !has_changed {
                self.wakeup.wait().await;
            }
        }
    }
}

/// Takes one step of each due schedule, beside the duty. Returns whether further steps may be due.
pub(super) async fn step_now(shards: &Shards, shard: ShardId) -> bool {
    let mut refused = Refused::new();
    let has_changed = advance(shards, shard, &Refused::new(), &mut refused).await;
    // The duty may have taken a step first.
    has_changed || refused.values().any(|refusal| refusal.cause.is_none())
}

/// Takes one step of each due schedule, and adds those that took none to `refused`. `before` has them from the previous
/// round. Returns whether a schedule has changed.
async fn advance(shards: &Shards, shard: ShardId, before: &Refused, refused: &mut Refused) -> bool {
    let (mut after, mut has_changed) = (None, false);
    loop {
        let question = queries::due_schedules(after, PAGE);
        let Ok((_, page)) = shards.read(shard, question, Freshness::STALE).await else { return false };
        let Some(last) = page.last else { return has_changed };
        let (now, is_logged) = (page.now, refused.len() < LOGGED_MAX);
        let steps = page.found.iter().map(|schedule| async move {
            let version = (shard, schedule.key(), schedule.version);
            let earlier = before.get(&version).copied();
            if let Some(recent) = earlier.filter(|earlier| earlier.at.elapsed() < AGAIN) {
                return Some((version, recent));
            }
            let problem = take_step(shards, shard, schedule, now).await.err()?;
            let cause = problem.as_ref().map(|problem| problem.code);
            if let Some(problem) = problem.filter(|_| is_logged && earlier.is_none_or(|earlier| earlier.cause != cause))
            {
                log_blocked(schedule, &problem);
            }
            Some((version, Refusal { at: Instant::now(), cause }))
        });
        for refusal in join_all(steps).await {
            has_changed |= refusal.is_none();
            refused.extend(refusal);
        }
        after = Some(last);
    }
}

/// Proposes the next step of a schedule. The error has the cause, unless the failure is a passing one.
async fn take_step(
    shards: &Shards,
    shard: ShardId,
    schedule: &TaskSchedule,
    now: ScheduleTime,
) -> Result<(), Option<Box<Problem>>> {
    let step = Rule::stored(&schedule.rule).and_then(|rule| schedule.step(&rule, now)).ok_or_else(unreadable)?;
    match shards.submit(shard, &operations::schedule(ScheduleOp::Step(step))).await {
        Ok((_, Ok(_))) => Ok(()),
        // A client has changed or deleted the schedule meanwhile.
        Ok((_, Err(Rejection::RecordChanged | Rejection::NoSchedule))) => Err(None),
        Ok((_, Err(why))) => Err(Some(rejected(&why, LegacyErrorText::Tasks, None))),
        Err(problem) => Err(Some(problem).filter(|problem| problem.code == Code::NoSpace)),
    }
}

fn log_blocked(schedule: &TaskSchedule, problem: &Problem) {
    let (TaskSchedule { tenant, command, name, .. }, code) = (schedule, problem.code.name());
    let text = format!("a schedule cannot create its task: {}", problem.detail);
    tracing::warn!(event = "schedule.blocked", %tenant, %command, schedule = %name, code, "{text}");
}
