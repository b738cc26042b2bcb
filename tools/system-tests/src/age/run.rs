//! What the test knows during a run, and the promises that it has found broken.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, anyhow};
use harness::eventually;

use crate::age::clock::DAY;
use crate::age::draw::{Dice, Times};
use crate::age::lifetimes::{Kept, Span};
use crate::age::servers::Servers;
use crate::age::webhooks::Receiver;

pub(super) const TENANTS: usize = 3;

/// The queues of each tenant. The first one is spread, so it has no limits, and gets the runs of the schedule.
pub(super) const QUEUES: [&str; 3] = ["spread", "mail", "pay"];

/// The real time within which the servers must do what is due.
const WITHIN: Duration = Duration::from_secs(30);

pub(super) struct Run {
    pub(super) servers: Servers,
    /// Decides on settings, policies, the clock and the operator. No answer of a server affects it.
    pub(super) course: Dice,
    /// Decides on tasks and workers.
    pub(super) dice: Dice,
    pub(super) settings: Times,
    pub(super) policies: [[Times; QUEUES.len()]; TENANTS],
    /// By the number in their payloads.
    pub(super) tasks: Vec<Task>,
    pub(super) schedules: [Option<Schedule>; TENANTS],
    /// The numbers of the tasks of schedules, by tenant, schedule and time.
    pub(super) slots: BTreeMap<String, usize>,
    /// By tenant and key, which is also the value.
    pub(super) values: BTreeMap<(usize, u64), Span>,
    pub(super) receiver: Receiver,
    /// After an outage of a single node, deletions wait until this running time.
    pub(super) deletions_wait_until: u64,
    /// The operator's last action, except for redrives.
    pub(super) last_action: &'static str,
    /// Workers only complete their tasks.
    pub(super) is_ending: bool,
    /// For each broken promise, the seconds by which it was missed most, and that case.
    pub(super) findings: BTreeMap<&'static str, (u64, String)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Task {
    pub(super) tenant: usize,
    pub(super) queue: usize,
    /// Empty until the server has named it.
    pub(super) id: String,
    pub(super) stage: Stage,
    /// The earliest and the latest time of its expiry.
    pub(super) expires: Option<[u64; 2]>,
    pub(super) key: Option<(String, Span)>,
    pub(super) is_in_batch: bool,
    /// The task of its batch that must end first.
    pub(super) after: Option<usize>,
    pub(super) attempts: u64,
    /// Its last attempt has begun, so the end of a lease makes it a dead letter.
    pub(super) may_die: bool,
    /// It has ended, and its webhook must get the result.
    pub(super) owes_call: bool,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum Stage {
    /// It becomes ready between these times.
    Delayed {
        between: [u64; 2],
        by: &'static str,
    },
    /// It waits for a worker, or for another task.
    #[default]
    Waiting,
    /// Its worker has vanished.
    Leased(Span),
    Ended(Kept),
    /// No worker may get it again.
    Over,
    /// A request has had an unknown outcome.
    Unknown,
}

#[derive(Clone, Copy)]
pub(super) struct Schedule {
    pub(super) number: usize,
    pub(super) interval: u64,
    /// When it was set or has last created a task.
    pub(super) last: u64,
}

impl Run {
    /// Records a broken promise, which was missed by `seconds`.
    pub(super) fn report(&mut self, promise: &'static str, seconds: u64, case: &str) {
        let case = format!("day {}, after {}: {case}", self.servers.clock.age() / DAY, self.last_action);
        if !self.findings.contains_key(promise) {
            println!("\"{promise}\" first breaks by {seconds} s on {case}");
        }
        if self.findings.get(promise).is_none_or(|(most, _)| seconds > *most) {
            self.findings.insert(promise, (seconds, case));
        }
    }

    pub(super) fn report_task(&mut self, promise: &'static str, seconds: u64, number: usize) {
        self.report(promise, seconds, &format!("{:?}", self.tasks[number]));
    }

    /// Returns whether a promise is kept in time. One that was broken before gets no time.
    pub(super) fn soon(&mut self, promise: &str, mut holds: impl FnMut(&mut Run) -> Result<bool>) -> Result<bool> {
        let longest = if self.findings.contains_key(promise) { Duration::ZERO } else { WITHIN };
        let waited = eventually(longest, || match holds(self) {
            Ok(false) => Err(anyhow!("not yet")),
            done => Ok(done),
        });
        waited.unwrap_or(Ok(false))
    }

    /// Returns one of the latest tasks, or less often an older one.
    pub(super) fn some_task(&mut self) -> Option<usize> {
        self.tasks.len().checked_sub(self.dice.size(1, self.tasks.len().max(1) as u64) as usize)
    }
}
