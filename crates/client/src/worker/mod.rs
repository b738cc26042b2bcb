//! A worker: claims tasks, runs a handler for each, extends their leases, reports their outcomes and shuts down without
//! losing tasks.
//!
//! | module | purpose |
//! |---|---|
//! | `claim` | claims as many tasks as there are free slots; waits at the server while no task is ready |
//! | `job` | what a handler receives |
//! | `failure` | what a handler returns |
//! | `handler` | hides the types of the program's functions |
//! | `middleware` | code that runs around every handler |
//! | `gatherer` | collects the tasks for a handler of many tasks |
//! | `attempt` | runs the handlers |
//! | `panics` | turns a panic into a failure |
//! | `settle` | reports and counts the outcomes of attempts |
//! | `reports` | sends outcomes to the server in batches |
//! | `lease` | when a lease is due or lost |
//! | `leases` | the leases in progress; notifies a handler that lost its lease |
//! | `heartbeats` | extends the leases |
//! | `log_buffer` | the bounded log of an attempt |
//! | `logs` | sends the logs to the server |
//! | `schedules` | declares the schedules of the program |
//! | `stop` | asks a handler to stop |
//! | `event` | events for the log and the program |
//! | `instance` | the default name of the process |
//! | `state` | what these parts share |
//!
//! **Shutdown** has three phases. First, the worker stops claiming tasks, and running handlers have
//! [`WorkerBuilder::drain`] to finish. Then the worker asks the remaining handlers to stop, and they have
//! [`WorkerBuilder::stop`] to do so. Finally, the worker drops the remaining handlers at their next await point and
//! releases their tasks, whose attempts do not count. The worker extends leases during all phases and reports all
//! outcomes before it ends. If an administrator drains the process, the first phase has no time limit until the program
//! begins a shutdown.

mod attempt;
mod capacity;
mod children;
mod claim;
mod event;
mod failure;
mod gatherer;
mod handler;
mod heartbeats;
mod instance;
mod job;
mod lease;
mod leases;
mod log_buffer;
mod logs;
mod middleware;
mod panics;
mod reports;
mod schedules;
mod settle;
mod state;
mod steps;
mod stop;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::Duration;

use api::Code;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::client::Client;
use crate::error::Error;
use crate::schedules::NewSchedule;
use crate::streams::{Identity, Stream};
use crate::worker::gatherer::Gatherer;
use crate::worker::handler::{Handler, ManyHandler};
use crate::worker::middleware::Middleware;
use crate::worker::reports::Reports;
use crate::worker::state::{Counts, Many, OnEvent, Phase, QueueHandler, WorkerState};

pub use event::{AfterFailure, WorkerEvent};
pub use failure::Failure;
pub use job::Job;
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
    handlers: BTreeMap<String, AddedHandler>,
    middleware: Vec<Middleware>,
    slots: Option<u32>,
    lease: Duration,
    instance: String,
    drain: Duration,
    stop: Duration,
    counts_interrupted: bool,
    on_event: OnEvent,
    /// The schedules by their owner.
    schedules: BTreeMap<String, Vec<NewSchedule>>,
}

/// A handler as the program has added it.
enum AddedHandler {
    One(Handler),
    Many { handler: ManyHandler, size: u32, wait: Duration },
}

/// Default number of slots.
const SLOTS: u32 = 8;

/// Converts a number of tasks to the range of slots.
fn task_count(count: usize) -> u32 {
    u32::try_from(count.clamp(1, Semaphore::MAX_PERMITS)).unwrap_or(u32::MAX)
}

impl Client {
    /// Configures a worker. Add a handler for each queue with [`WorkerBuilder::handle`].
    pub fn worker(&self) -> WorkerBuilder {
        WorkerBuilder {
            client: self.clone(),
            handlers: BTreeMap::new(),
            middleware: Vec::new(),
            slots: None,
            lease: Duration::from_secs(30),
            instance: instance::of_this_process(),
            drain: Duration::from_secs(25),
            stop: Duration::from_secs(3),
            counts_interrupted: false,
            on_event: Box::new(|_| {}),
            schedules: BTreeMap::new(),
        }
    }
}

impl WorkerBuilder {
    /// Sets the number of tasks that the worker processes concurrently. Default: 8, or the largest `size` of
    /// [`WorkerBuilder::handle_many`] if that is more.
    #[must_use]
    pub fn slots(mut self, slots: usize) -> WorkerBuilder {
        self.slots = Some(task_count(slots));
        self
    }

    /// Sets the length of the leases. If the worker crashes, another worker can claim its tasks after this time. The
    /// worker extends each lease after a third of its length. Default: 30 s.
    #[must_use]
    pub fn lease(mut self, lease: Duration) -> WorkerBuilder {
        self.lease = lease;
        self
    }

    /// Sets the name of this process, see [`Claim::instance`](crate::Claim::instance). Default: `HOST:PID`.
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

    /// Sets how long handlers may continue after the worker asked them to stop. Default: 3 s.
    #[must_use]
    pub fn stop(mut self, longest: Duration) -> WorkerBuilder {
        self.stop = longest;
        self
    }

    /// Sets whether an attempt that the shutdown interrupts fails, and thus counts. A task in its last attempt then
    /// becomes a dead letter instead of running again. Default: the worker releases the task.
    #[must_use]
    pub fn count_interrupted(mut self, counts: bool) -> WorkerBuilder {
        self.counts_interrupted = counts;
        self
    }

    /// Sets a function that receives each event of the worker, for messages or metrics. The function must return
    /// quickly. The worker also logs these events with the crate `tracing`.
    #[must_use]
    pub fn on_event(mut self, report: impl Fn(&WorkerEvent) + Send + Sync + 'static) -> WorkerBuilder {
        self.on_event = Box::new(report);
        self
    }

    /// Adds schedules of `owner`, such as the name of the application. The worker [declares](Client::declare_schedules)
    /// them at its start and while it runs, which deletes the owner's other schedules. It logs failures and retries.
    #[must_use]
    pub fn schedules(mut self, owner: &str, schedules: impl IntoIterator<Item = NewSchedule>) -> WorkerBuilder {
        self.schedules.entry(owner.into()).or_default().extend(schedules);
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
        self.handlers.insert(command.into(), AddedHandler::One(handler::of_one(handler)));
        self
    }

    /// Adds a handler that takes up to `size` tasks of the queue `command` at once, for example for one database
    /// statement. After the first task, the worker waits up to `wait` for further ones. Each task occupies a slot, so
    /// twice as many slots as `size` let the worker claim tasks during a call.
    ///
    /// The handler returns one result for each task, in their order, or a failure for all. A panic or another number of
    /// results fails the attempts of all. A task whose payload does not match `P` fails alone, before the call.
    #[must_use]
    pub fn handle_many<P, R, F, W>(mut self, command: &str, size: usize, wait: Duration, handler: F) -> WorkerBuilder
    where
        P: DeserializeOwned,
        R: Serialize,
        F: Fn(Vec<(P, Job)>) -> W + Send + Sync + 'static,
        W: Future<Output = Result<Vec<Result<R, Failure>>, Failure>> + Send + 'static,
    {
        let added = AddedHandler::Many { handler: handler::of_many(handler), size: task_count(size), wait };
        self.handlers.insert(command.into(), added);
        self
    }

    /// Adds middleware, which runs around the handlers of all queues: for spans, metrics or error reports. It calls
    /// [`Next::run`], or answers in the handler's place. The first middleware is the outermost. The tasks for a handler
    /// of many tasks pass it one by one; those that it delays get a later call.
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
    /// If an administrator [drains](Client::drain_worker) the process, the worker claims no more tasks, waits for its
    /// handlers without a time limit, and returns `Ok`. `until` still shuts it down meanwhile.
    ///
    /// The first worker of a process adds a panic hook, which records where handlers panic and then calls the previous
    /// hook.
    ///
    /// # Errors
    /// The server refuses the worker's claims. The worker still shuts down in phases.
    pub async fn run(self, until: impl Future<Output = ()>) -> Result<Summary, Error> {
        if self.handlers.is_empty() {
            return Err(Error::Unusable("the worker has no handler; add one with `handle`".into()));
        }
        panics::install_hook();
        let largest_call = self.handlers.values().map(AddedHandler::size).fold(SLOTS, u32::max);
        let all = self.slots.unwrap_or(largest_call);
        let slots = Arc::new(Semaphore::new(all as usize));
        let handlers = self.handlers.into_iter().map(|(queue, added)| (queue, added.wrap(&self.middleware, all)));
        let identity = Identity { instance: self.instance, slots: all };
        let (reports, pending) = Reports::new();
        let (logs_begun, logs_to_send) = mpsc::unbounded_channel();
        let stream = Stream::new(self.client.servers(), identity.clone());
        stream.open().await;
        let state = Arc::new(WorkerState {
            client: self.client,
            stream: stream.clone(),
            handlers: handlers.collect(),
            lease: self.lease,
            counts_interrupted: self.counts_interrupted,
            identity,
            slots: slots.clone(),
            leases: Arc::default(),
            reports,
            logs_begun,
            log_calls: Semaphore::new(logs::CALLS_MAX),
            has_warned_of_logs: AtomicBool::new(false),
            counts: Counts::default(),
            phase: watch::Sender::new(Phase::Working),
            on_event: self.on_event,
            cannot_claim: AtomicBool::new(false),
            was_accepted: AtomicBool::new(false),
            releases_in_a_row: AtomicU32::new(0),
        });
        let _guard = ShutdownGuard(state.clone());
        // These tasks end when this future is dropped.
        let mut parts = JoinSet::new();
        parts.spawn(heartbeats::run(state.clone()));
        parts.spawn(reports::run(state.client.clone(), stream, pending));
        parts.spawn(logs::run(state.clone(), logs_to_send));
        for (owner, list) in self.schedules {
            parts.spawn(schedules::run(state.client.clone(), owner, list));
        }
        let mut claimers = JoinSet::new();
        for _ in 0..claim::claimers(all as usize) {
            claimers.spawn(claim::claim(state.clone()));
        }
        let mut until = pin!(until);
        let mut refused = tokio::select! {
            () = &mut until => None,
            ended = claimers.join_next() => ended.expect("there is one").expect("a claimer does not panic").err(),
        };
        state.phase.send_replace(Phase::Draining);
        if refused.take_if(|error| error.is(Code::WorkerDraining)).is_some() {
            state.emit(&WorkerEvent::Draining, None);
            tokio::select! {
                () = until => {}
                _ = slots.acquire_many(all) => {}
            }
        }
        for (phase, longest) in [(Phase::Stopping, self.drain), (Phase::Dropping, self.stop)] {
            if timeout(longest, slots.acquire_many(all)).await.is_ok() {
                break;
            }
            state.phase.send_replace(phase);
        }
        while claimers.join_next().await.is_some() {}
        // Report or release the remaining tasks. If no server accepts that in time, the tasks become ready again when
        // their leases expire.
        let is_done = timeout(self.stop.max(FINAL_REPORT_TIMEOUT), slots.acquire_many(all)).await.is_ok();
        let mut summary = state.counts.summary();
        if !is_done {
            summary.lost += state.leases.count() as u64;
        }
        refused.map_or(Ok(summary), Err)
    }
}

impl AddedHandler {
    /// The maximum number of tasks in a call.
    fn size(&self) -> u32 {
        match self {
            AddedHandler::One(_) => 1,
            AddedHandler::Many { size, .. } => *size,
        }
    }

    fn wrap(self, middleware: &[Middleware], slots: u32) -> QueueHandler {
        match self {
            AddedHandler::One(handler) => QueueHandler::One(middleware::wrap(handler, middleware)),
            AddedHandler::Many { handler, size, wait } => QueueHandler::Many(Arc::new(Many {
                handler: middleware::wrap_many(handler, middleware),
                gatherer: Gatherer::new(size.min(slots) as usize, wait),
            })),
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
