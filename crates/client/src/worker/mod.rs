//! A worker: claims tasks, runs a handler for each, extends their leases, reports their outcomes and shuts down without losing tasks.
//!
//! | module | purpose |
//! |---|---|
//! | `claim` | claims as many tasks as there are free slots; waits at the server while no task is ready |
//! | `job` | runs one handler and reports its outcome |
//! | `leases` | extends the leases; notifies a handler that lost its lease |
//! | `stop` | asks a handler to stop |
//! | `reports` | sends outcomes to the server in batches |
//! | `event` | events for the log and the program |
//!
//! **Shutdown** has three phases. First, the worker stops claiming tasks, and running handlers have [`WorkerBuilder::drain`] to finish.
//! Then the worker asks the remaining handlers to stop, and they have [`WorkerBuilder::stop`] to do so. Finally, the worker drops the
//! remaining handlers at their next await point and releases their tasks, whose attempts do not count. The worker extends leases during all
//! phases and reports all outcomes before it ends.

mod claim;
mod event;
mod job;
mod leases;
mod reports;
mod stop;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::Client;
use crate::error::Error;
use crate::routes::Outcome;
use crate::streams::{Stream, Working};
use leases::Leases;
use reports::Reports;

pub use event::{AfterFailure, WorkerEvent};
pub use job::{Failure, Job};
pub use stop::Stop;

/// The future of a running handler.
type Ended = Pin<Box<dyn Future<Output = Verdict> + Send>>;
type Handler = Box<dyn Fn(Job) -> Ended + Send + Sync>;

/// What the worker reports to the server after a handler has ended.
enum Verdict {
    Tell(Outcome),
    /// Release the task.
    Release,
    /// Return the task for later.
    Snooze(Duration),
}

/// Configures a worker: its queues, handlers and limits. Created by [`Client::worker`].
///
/// ```
/// # async fn example(client: codeq_client::Client, stop: impl Future<Output = ()>) -> Result<(), codeq_client::Error> {
/// use codeq_client::{Failure, Job};
///
/// #[derive(serde::Deserialize)]
/// struct Mail {
///     to: String,
/// }
///
/// let worker = client.worker().slots(32).handle("mail", |mail: Mail, job: Job| async move {
///     if mail.to.is_empty() {
///         return Err(Failure::permanent("no recipient"));
///     }
///     println!("{} gets mail, attempt {}", mail.to, job.attempt());
///     Ok(serde_json::json!({"sent": true}))
/// });
/// let summary = worker.run(stop).await?;
/// println!("{} done", summary.completed);
/// # assert_eq!((summary.completed, summary.failed), (1, 1));
/// # Ok(())
/// # }
/// # let runtime = tokio::runtime::Runtime::new().expect("a runtime");
/// # runtime.block_on(async {
/// #     let server = codeq_testserver::TestServer::start().await;
/// #     let client = server.client();
/// #     let mut ids = Vec::new();
/// #     for to in ["ada", ""] {
/// #         let task = codeq_client::NewTask::new("mail", &serde_json::json!({"to": to})).expect("it is JSON");
/// #         ids.push(client.create(task).await.expect("it is created").task.id);
/// #     }
/// #     let both = client.clone();
/// #     let stop = async move {
/// #         for id in ids {
/// #             both.finished(&id, std::time::Duration::from_secs(30)).await.expect("it answers").expect("it ends");
/// #         }
/// #     };
/// #     example(client, stop).await.expect("it runs");
/// #     server.stop().await;
/// # });
/// ```
pub struct WorkerBuilder {
    client: Client,
    handlers: BTreeMap<String, Handler>,
    slots: usize,
    lease: Duration,
    instance: String,
    drain: Duration,
    stop: Duration,
    on_event: OnEvent,
}

type OnEvent = Box<dyn Fn(&WorkerEvent) + Send + Sync>;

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
struct Counts {
    completed: AtomicU64,
    failed: AtomicU64,
    retried: AtomicU64,
    released: AtomicU64,
    lost: AtomicU64,
}

/// The state that the parts of a running worker share.
struct Crew {
    client: Client,
    stream: Stream<Working>,
    handlers: BTreeMap<String, Handler>,
    lease: Duration,
    instance: String,
    slots: Arc<Semaphore>,
    leases: Leases,
    reports: Reports,
    counts: Counts,
    phase: watch::Sender<Phase>,
    on_event: OnEvent,
    /// Whether the worker is unable to claim tasks because no server accepts claims.
    cannot_claim: AtomicBool,
    /// Number of consecutive tasks that were released.
    releases_in_a_row: AtomicU32,
}

impl Crew {
    fn emit(&self, event: &WorkerEvent) {
        event.log();
        (self.on_event)(event);
    }

    /// Emits an event when servers stop or resume accepting claims. Concurrent claims emit it only once.
    fn heard(&self, failure: Option<Error>) {
        if self.cannot_claim.swap(failure.is_some(), Ordering::Relaxed) != failure.is_some() {
            self.emit(&failure.map_or(WorkerEvent::ClaimsAgain, |error| WorkerEvent::CannotClaim { error }));
        }
    }
}

/// The shutdown phase of a worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Working,
    /// The worker claims no more tasks.
    Draining,
    /// The worker asks handlers to stop.
    Stopping,
    /// The worker drops handlers.
    Dropping,
}

impl Client {
    /// Configures a worker. Add a handler for each queue with [`WorkerBuilder::handle`].
    pub fn worker(&self) -> WorkerBuilder {
        WorkerBuilder {
            client: self.clone(),
            handlers: BTreeMap::new(),
            slots: 8,
            lease: Duration::from_secs(30),
            instance: String::new(),
            drain: Duration::from_secs(25),
            stop: Duration::from_secs(5),
            on_event: Box::new(|_| {}),
        }
    }
}

impl WorkerBuilder {
    /// Sets the number of tasks that the worker processes concurrently. Default: 8.
    #[must_use]
    pub fn slots(mut self, slots: usize) -> WorkerBuilder {
        self.slots = slots.clamp(1, Semaphore::MAX_PERMITS);
        self
    }

    /// Sets the length of the leases. If the worker crashes, another worker can claim its tasks after this time. The worker extends each
    /// lease after a third of its length. Default: 30 s.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> WorkerBuilder {
        self.lease = lease;
        self
    }

    /// Sets the name of this process, see [`Claim::instance`](crate::Claim::instance).
    #[must_use]
    pub fn instance(mut self, name: &str) -> WorkerBuilder {
        self.instance = name.into();
        self
    }

    /// Sets how long running handlers may continue after a shutdown begins. Default: 25 s.
    #[must_use]
    pub fn drain(mut self, longest: Duration) -> WorkerBuilder {
        self.drain = longest;
        self
    }

    /// Sets how long handlers may continue after the worker asked them to stop. Default: 5 s.
    #[must_use]
    pub fn stop(mut self, longest: Duration) -> WorkerBuilder {
        self.stop = longest;
        self
    }

    /// Sets a function that receives each event of the worker, for messages or metrics. The function must return quickly. The worker also
    /// logs these events with the crate `tracing`.
    #[must_use]
    pub fn on_event(mut self, report: impl Fn(&WorkerEvent) + Send + Sync + 'static) -> WorkerBuilder {
        self.on_event = Box::new(report);
        self
    }

    /// Adds a handler for the queue `command`. The handler receives the parsed payload. If the payload does not match `P`, the task fails
    /// without a retry. The value that the handler returns becomes the result of the task. See [`Failure`] for errors. If the handler
    /// panics, the attempt fails.
    #[must_use]
    pub fn handle<P, R, F, W>(mut self, command: &str, handler: F) -> WorkerBuilder
    where
        P: DeserializeOwned,
        R: Serialize,
        F: Fn(P, Job) -> W + Send + Sync + 'static,
        W: Future<Output = Result<R, Failure>> + Send + 'static,
    {
        let handler = move |job: Job| -> Ended {
            match job.task().payload::<P>() {
                Ok(payload) => {
                    let work = handler(payload, job);
                    Box::pin(async move { job::verdict(work.await) })
                }
                Err(why) => {
                    let text = format!("invalid payload: {why}");
                    Box::pin(std::future::ready(Verdict::Tell(Outcome::Failed(text))))
                }
            }
        };
        self.handlers.insert(command.into(), Box::new(handler));
        self
    }

    /// Runs the worker until `until` resolves, then shuts it down in phases. If this future is dropped, the handlers are dropped too, and
    /// the worker releases their tasks if the runtime still runs.
    ///
    /// # Errors
    /// The server refuses the worker's claims. The worker still shuts down in phases.
    pub async fn run(self, until: impl Future<Output = ()>) -> Result<Summary, Error> {
        if self.handlers.is_empty() {
            return Err(Error::Unusable("the worker has no handler; add one with `handle`".into()));
        }
        let slots = Arc::new(Semaphore::new(self.slots));
        let (reports, to_tell) = Reports::new();
        let stream = Stream::of(&self.instance);
        stream.open(&self.client).await;
        let crew = Arc::new(Crew {
            client: self.client,
            stream: stream.clone(),
            handlers: self.handlers,
            lease: self.lease,
            instance: self.instance,
            slots: slots.clone(),
            leases: Leases::default(),
            reports,
            counts: Counts::default(),
            phase: watch::Sender::new(Phase::Working),
            on_event: self.on_event,
            cannot_claim: AtomicBool::new(false),
            releases_in_a_row: AtomicU32::new(0),
        });
        let _ending = Ending(crew.clone());
        // These tasks end when this future is dropped.
        let mut parts = JoinSet::new();
        parts.spawn(leases::keep(crew.clone()));
        parts.spawn(reports::tell(crew.client.clone(), stream.clone(), to_tell));
        let mut claimers = JoinSet::new();
        for _ in 0..claim::claimers(self.slots) {
            claimers.spawn(claim::claim(crew.clone()));
        }
        let refused = tokio::select! {
            () = until => None,
            ended = claimers.join_next() => Some(ended.expect("there is one").expect("a claimer does not panic")),
        };
        crew.phase.send_replace(Phase::Draining);
        while claimers.join_next().await.is_some() {}
        if let Some(line) = stream.opened() {
            line.withdraw(LAST_WORDS).await;
        }
        let all = u32::try_from(self.slots).unwrap_or(u32::MAX);
        for (phase, longest) in [(Phase::Stopping, self.drain), (Phase::Dropping, self.stop)] {
            if timeout(longest, slots.acquire_many(all)).await.is_ok() {
                break;
            }
            crew.phase.send_replace(phase);
        }
        // Report or release the remaining tasks. If no server accepts that in time, the tasks become ready again when their leases expire.
        let is_done = timeout(self.stop.max(LAST_WORDS), slots.acquire_many(all)).await.is_ok();
        let mut summary = crew.counts.summary();
        if !is_done {
            summary.lost += crew.leases.count() as u64;
        }
        match refused {
            Some(Err(error)) => Err(error),
            Some(Ok(())) | None => Ok(summary),
        }
    }
}

/// Drops all handlers when the worker ends or its future is dropped.
struct Ending(Arc<Crew>);

impl Drop for Ending {
    fn drop(&mut self) {
        self.0.phase.send_replace(Phase::Dropping);
    }
}

/// Minimum time for reporting the last outcomes.
const LAST_WORDS: Duration = Duration::from_secs(2);

impl Counts {
    fn summary(&self) -> Summary {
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

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

impl std::fmt::Debug for WorkerBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let commands: Vec<&String> = self.handlers.keys().collect();
        f.debug_struct("WorkerBuilder").field("commands", &commands).field("slots", &self.slots).finish_non_exhaustive()
    }
}
