//! What happened to tasks in some time: counts of events, and the times for which tasks waited and ran.
//!
//! [`recent`] collects it from the signals of the state machine. Activities add up without a loss of precision, so a
//! percentile of a month is as exact as one of a second.

mod histogram;
pub mod recent;

use std::sync::Arc;

pub use histogram::Histogram;
use queue::{State, Transition};

/// A kind of event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// A task was created.
    Created,
    /// A task was claimed.
    Claimed,
    /// A task was completed.
    Completed,
    /// A worker ended a task as failed.
    Failed,
    /// A task became a dead letter.
    Dead,
    /// A task was cancelled.
    Cancelled,
    /// A lease expired.
    Expired,
    /// An attempt failed, and its task gets another one.
    Retried,
}

/// The number of kinds of events.
const EVENTS: usize = Event::Retried as usize + 1;

/// The percentiles that charts show.
const PERCENTILES: [u64; 3] = [50, 95, 99];

/// Events and times.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// The number of events, in the order of [`Event`].
    pub(crate) events: [u64; EVENTS],
    /// From ready to claimed.
    pub(crate) waited: Histogram,
    /// From the last claim to the end of the task.
    pub(crate) ran: Histogram,
}

impl Activity {
    /// Returns the number of events of one kind.
    pub fn count(&self, event: Event) -> u64 {
        self.events[event as usize]
    }

    /// Returns the number of attempts that failed or whose lease expired, whether or not their task got another one.
    pub fn failed_attempts(&self) -> u64 {
        self.count(Event::Retried) + self.count(Event::Failed) + self.count(Event::Dead)
    }

    /// Returns the 50th, 95th and 99th percentile of the waiting times, in milliseconds.
    pub fn waiting_times(&self) -> [Option<u64>; 3] {
        PERCENTILES.map(|percent| self.waited.percentile(percent))
    }

    /// Returns the same percentiles of the run times.
    pub fn run_times(&self) -> [Option<u64>; 3] {
        PERCENTILES.map(|percent| self.ran.percentile(percent))
    }

    /// Counts the same transition of `count` tasks.
    pub(crate) fn note(&mut self, transition: Transition, count: u64) {
        let event = match transition {
            Transition::Created => Event::Created,
            Transition::Claimed { .. } => Event::Claimed,
            Transition::LeaseExpired => Event::Expired,
            Transition::Retried => Event::Retried,
            Transition::Ended { state: State::Completed, .. } => Event::Completed,
            Transition::Ended { state: State::Failed, .. } => Event::Failed,
            Transition::Ended { state: State::Dead, .. } => Event::Dead,
            Transition::Ended { .. } => Event::Cancelled,
        };
        self.events[event as usize] += count;
        match transition {
            Transition::Claimed { waited } => self.waited.record(waited, count),
            Transition::Ended { ran: Some(ran), .. } => self.ran.record(ran, count),
            _ => {}
        }
    }

    pub(crate) fn add(&mut self, other: &Activity) {
        self.events.iter_mut().zip(other.events).for_each(|(sum, count)| *sum += count);
        self.waited.add(&other.waited);
        self.ran.add(&other.ran);
    }
}

/// Whose tasks an activity counts: those of a queue, of a tenant, or of all tenants, which is the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Subject {
    /// Empty: all tenants.
    pub tenant: Arc<str>,
    /// Empty: all queues of the tenant.
    pub command: Arc<str>,
}

impl Subject {
    /// All queues of a tenant, or of all tenants if `tenant` is empty.
    pub fn of_tenant(tenant: &Arc<str>) -> Subject {
        Subject { tenant: tenant.clone(), command: Arc::default() }
    }

    pub(crate) fn is_queue(&self) -> bool {
        !self.command.is_empty()
    }
}

/// The tasks of a tenant at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The tasks by state: ready, delayed, retrying, leased, dead.
    pub tasks: [u64; 5],
    /// The number of queues with ready tasks.
    pub ready_queues: u64,
    /// When the oldest ready task became ready, in milliseconds since the Unix epoch.
    pub oldest_ready: Option<u64>,
}

impl Backlog {
    pub(crate) fn plus(mut self, other: Backlog) -> Backlog {
        self.tasks.iter_mut().zip(other.tasks).for_each(|(sum, count)| *sum += count);
        self.ready_queues += other.ready_queues;
        self.oldest_ready = self.oldest_ready.into_iter().chain(other.oldest_ready).min();
        self
    }
}
