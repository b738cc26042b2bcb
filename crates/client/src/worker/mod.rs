//! A worker: claims tasks, runs a handler for each, extends their leases, reports their outcomes and shuts down without
//! losing tasks.
//!
//! | module | purpose |
//! |---|---|
//! | `claim` | claims as many tasks as there are free slots; waits at the server while no task is ready |
//! | `job` | what a handler receives and returns |
//! | `middleware` | code that runs around every handler |
//! | `attempt` | runs one handler and reports its outcome |
//! | `leases` | the leases in progress; notifies a handler that lost its lease |
//! | `heartbeats` | extends the leases |
//! | `stop` | asks a handler to stop |
//! | `reports` | sends outcomes to the server in batches |
//! | `event` | events for the log and the program |
//! | `instance` | the default name of the process |
//! | `state` | what these parts share |
//!
//! **Shutdown** has three phases. First, the worker stops claiming tasks, and running handlers have
//! [`WorkerBuilder::drain`] to finish. Then the worker asks the remaining handlers to stop, and they have
//! [`WorkerBuilder::stop`] to do so. Finally, the worker drops the remaining handlers at their next await point and
//! releases their tasks, whose attempts do not count. The worker extends leases during all phases and reports all
//! outcomes before it ends.

mod attempt;
mod claim;
mod event;
mod heartbeats;
mod instance;
mod job;
mod leases;
mod middleware;
mod reports;
mod state;
mod stop;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::Client;
use crate::error::Error;
use crate::outcome::Outcome;
use crate::streams::Stream;
use crate::worker::job::{Handler, HandlerFuture, Verdict, verdict};
use crate::worker::leases::Leases;
use crate::worker::middleware::Middleware;
use crate::worker::reports::Reports;
use crate::worker::state::{Counts, OnEvent, Phase, WorkerState};

pub use event::{AfterFailure, WorkerEvent};
pub use job::{Failure, Job};
pub use middleware::{Handled, Next};
pub use state::Summary;
pub use stop::Stop;

/// Configures a worker: its queues, handlers and limits. Created by [`Client::worker`].
///
/// ```
/// # use codeq_client::{Client, Error};
/// # async fn example(client: Client, stop: impl Future<Output = ()>) -> Result<(), Error> {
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
    middleware: Vec<Middleware>,
    slots: usize,
    lease: Duration,
    instance: String,
    drain: Duration,
    stop: Duration,
    on_event: OnEvent,
}

impl Client {
    /// Configures a worker. Add a handler for each queue with [`WorkerBuilder::handle`].
    pub fn worker(&self) -> WorkerBuilder {
        WorkerBuilder {
            client: self.clone(),
            handlers: BTreeMap::new(),
            middleware: Vec::new(),
            slots: 8,
            lease: Duration::from_secs(30),
            instance: instance::of_this_process(),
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

    /// Sets the length of the leases. If the worker crashes, another worker can claim its tasks after this time. The
    /// worker extends each lease after a third of its length. Default: 30 s.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> WorkerBuilder {
        self.lease = lease;
        self
    }

    /// Sets the name of this process, see [`Claim::instance`](crate::Claim::instance). Default: `HOST-PID`.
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

    /// Sets a function that receives each event of the worker, for messages or metrics. The function must return
    /// quickly. The worker also logs these events with the crate `tracing`.
    #[must_use]
    pub fn on_event(mut self, report: impl Fn(&WorkerEvent) + Send + Sync + 'static) -> WorkerBuilder {
        self.on_event = Box::new(report);
        self
    }

    /// Adds a handler for the queue `command`. The handler receives the parsed payload. If the payload does not match
    /// `P`, the task fails without a retry. The value that the handler returns becomes the result of the task. See
    /// [`Failure`] for errors. If the handler panics, the attempt fails.
    #[must_use]
    pub fn handle<P, R, F, W>(mut self, command: &str, handler: F) -> WorkerBuilder
    where
        P: DeserializeOwned,
        R: Serialize,
        F: Fn(P, Job) -> W + Send + Sync + 'static,
        W: Future<Output = Result<R, Failure>> + Send + 'static,
    {
        let handler = move |job: Job| -> HandlerFuture {
            match job.task().payload::<P>() {
                Ok(payload) => {
                    let work = handler(payload, job);
                    Box::pin(async move { verdict(work.await) })
                }
                Err(why) => {
                    let text = format!("invalid payload: {why}");
                    Box::pin(std::future::ready(Verdict::Report(Outcome::Failed(text))))
                }
            }
        };
        self.handlers.insert(command.into(), Arc::new(handler));
        self
    }

    /// Adds middleware, which runs around the handlers of all queues: for spans, metrics or error reports. It calls
    /// [`Next::run`], or answers in the handler's place. The first middleware is the outermost.
    #[must_use]
    pub fn around<F, W>(mut self, middleware: F) -> WorkerBuilder
    where
        F: Fn(Job, Next) -> W + Send + Sync + 'static,
        W: Future<Output = Handled> + Send + 'static,
    {
        self.middleware.push(Arc::new(move |job, next| Box::pin(middleware(job, next))));
        self
    }

    /// Runs the worker until `until` resolves, then shuts it down in phases. If this future is dropped, the handlers
    /// are dropped too, and the worker releases their tasks if the runtime still runs.
    ///
    /// # Errors
    /// The server refuses the worker's claims. The worker still shuts down in phases.
    pub async fn run(self, until: impl Future<Output = ()>) -> Result<Summary, Error> {
        if self.handlers.is_empty() {
            return Err(Error::Unusable("the worker has no handler; add one with `handle`".into()));
        }
        let slots = Arc::new(Semaphore::new(self.slots));
        let (reports, pending) = Reports::new();
        let stream = Stream::new(self.client.servers(), &self.instance);
        stream.open().await;
        let state = Arc::new(WorkerState {
            client: self.client,
            stream: stream.clone(),
            handlers: middleware::wrap(self.handlers, &self.middleware),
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
        let _guard = ShutdownGuard(state.clone());
        // These tasks end when this future is dropped.
        let mut parts = JoinSet::new();
        parts.spawn(heartbeats::run(state.clone()));
        parts.spawn(reports::run(state.client.clone(), stream.clone(), pending));
        let mut claimers = JoinSet::new();
        for _ in 0..claim::claimers(self.slots) {
            claimers.spawn(claim::claim(state.clone()));
        }
        let refused = tokio::select! {
            () = until => None,
            ended = claimers.join_next() => Some(ended.expect("there is one").expect("a claimer does not panic")),
        };
        state.phase.send_replace(Phase::Draining);
        while claimers.join_next().await.is_some() {}
        if let Some(open_stream) = stream.opened() {
            open_stream.withdraw(FINAL_REPORT_TIMEOUT).await;
        }
        let all = u32::try_from(self.slots).unwrap_or(u32::MAX);
        for (phase, longest) in [(Phase::Stopping, self.drain), (Phase::Dropping, self.stop)] {
            if timeout(longest, slots.acquire_many(all)).await.is_ok() {
                break;
            }
            state.phase.send_replace(phase);
        }
        // Report or release the remaining tasks. If no server accepts that in time, the tasks become ready again when
        // their leases expire.
        let is_done = timeout(self.stop.max(FINAL_REPORT_TIMEOUT), slots.acquire_many(all)).await.is_ok();
        let mut summary = state.counts.summary();
        if !is_done {
            summary.lost += state.leases.count() as u64;
        }
        match refused {
            Some(Err(error)) => Err(error),
            Some(Ok(())) | None => Ok(summary),
        }
    }
}

/// Drops all handlers when the worker ends or its future is dropped.
struct ShutdownGuard(Arc<WorkerState>);

impl Drop for ShutdownGuard {
    fn drop(&mut self) {
        self.0.phase.send_replace(Phase::Dropping);
    }
}

/// Minimum time for reporting the last outcomes.
const FINAL_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

impl std::fmt::Debug for WorkerBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let commands: Vec<&String> = self.handlers.keys().collect();
        f.debug_struct("WorkerBuilder").field("commands", &commands).field("slots", &self.slots).finish_non_exhaustive()
    }
}
