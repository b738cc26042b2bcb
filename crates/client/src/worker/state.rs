//! The state that the parts of a running worker share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::{Semaphore, watch};
use tracing::error;

use crate::client::Client;
use crate::error::Error;
use crate::error_detail::ErrorDetail;
use crate::streams::{Identity, Stream, WorkerService};
use crate::task::Task;
use crate::worker::event::WorkerEvent;
use crate::worker::gatherer::Gatherer;
use crate::worker::handler::{Handler, ManyHandler};
use crate::worker::job::Job;
use crate::worker::leases::Leases;
use crate::worker::panics;
use crate::worker::reports::Reports;

pub(super) type OnEvent = Box<dyn Fn(&WorkerEvent) + Send + Sync>;

/// The number of tasks that a worker processed, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Tasks completed.
    pub completed: u64,
    /// Tasks that ended without completing: failed, dead after the last attempt, or cancelled.
    pub failed: u64,
    /// Failed attempts that are retried.
    pub retried: u64,
    /// Released tasks.
    pub released: u64,
    /// Tasks whose lease was lost or whose outcome did not reach the server. Another worker repeats them.
    pub lost: u64,
}

/// The counters behind [`Summary`].
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) completed: AtomicU64,
    pub(super) failed: AtomicU64,
    pub(super) retried: AtomicU64,
    pub(super) released: AtomicU64,
    pub(super) lost: AtomicU64,
}

/// The handler of a queue, inside its middleware.
pub(super) enum QueueHandler {
    One(Handler),
    Many(Arc<Many>),
}

/// A handler of many tasks, and the tasks that wait for its next call.
pub(super) struct Many {
    pub(super) handler: ManyHandler,
    pub(super) gatherer: Gatherer,
}

/// The state that the parts of a running worker share.
pub(super) struct WorkerState {
    pub(super) client: Client,
    pub(super) stream: Stream<WorkerService>,
    pub(super) handlers: BTreeMap<String, QueueHandler>,
    pub(super) lease: Duration,
    /// Whether an attempt that the shutdown interrupts fails.
    pub(super) counts_interrupted: bool,
    pub(super) identity: Identity,
    pub(super) slots: Arc<Semaphore>,
    pub(super) leases: Arc<Leases>,
    pub(super) reports: Reports,
    /// Receives each job with its first log line. It holds at most one job per attempt.
    pub(super) logs_begun: UnboundedSender<Job>,
    /// Limits the requests with logs.
    pub(super) log_calls: Semaphore,
    /// Whether the worker has emitted [`WorkerEvent::LogNotSent`].
    pub(super) has_warned_of_logs: AtomicBool,
    pub(super) counts: Counts,
    pub(super) phase: watch::Sender<Phase>,
    pub(super) on_event: OnEvent,
    /// Whether the worker is unable to claim tasks because no server accepts claims.
    pub(super) cannot_claim: AtomicBool,
    /// Whether a server has ever accepted this worker.
    pub(super) was_accepted: AtomicBool,
    /// Number of consecutive tasks that were released.
    pub(super) releases_in_a_row: AtomicU32,
}

impl WorkerState {
    /// Waits until the shutdown has reached `phase`.
    pub(super) async fn reaches(&self, phase: Phase) {
        // The sender is in `self`.
        let _ = self.phase.subscribe().wait_for(|current| *current >= phase).await;
    }

    pub(super) fn is_working(&self) -> bool {
        *self.phase.borrow() == Phase::Working
    }

    /// `detail` belongs to the error of a failed attempt.
    pub(super) fn emit(&self, event: &WorkerEvent, detail: Option<&ErrorDetail>) {
        event.log(detail);
        if let Err(panic) = panics::catch(|| (self.on_event)(event)) {
            error!(name: "worker.on_event_panicked", ?panic, "the function for events has panicked");
        }
    }

    /// Records that the server has not received the outcome of an attempt.
    pub(super) fn lose(&self, task: &Task, why: String) {
        count(&self.counts.lost);
        self.emit(&WorkerEvent::OutcomeLost { task: Arc::new(task.clone()), why }, None);
    }

    /// Emits an event when servers stop or resume accepting claims. Concurrent claims emit it only once.
    pub(super) fn note_claim_result(&self, failure: Option<Error>) {
        if self.cannot_claim.swap(failure.is_some(), Ordering::Relaxed) != failure.is_some() {
            self.emit(&failure.map_or(WorkerEvent::ClaimsAgain, |error| WorkerEvent::CannotClaim { error }), None);
        }
    }
}

/// The shutdown phase of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Working,
    /// The worker claims no more tasks.
    Draining,
    /// The worker asks handlers to stop.
    Stopping,
    /// The worker drops handlers.
    Dropping,
}

impl Counts {
    pub(super) fn summary(&self) -> Summary {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        Summary {
            completed: read(&self.completed),
            failed: read(&self.failed),
            retried: read(&self.retried),
            released: read(&self.released),
            lost: read(&self.lost),
        }
    }
}

pub(super) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
