//! `codeq worker run`: runs an external program for each task: payload on standard input, result from standard output,
//! the exit status decides. With `--url` it posts each task to a web application instead. `codeq worker list` and
//! `drain` are in `processes`.
//!
//! | module | purpose |
//! |---|---|
//! | `program` | finds the program, runs it for a task and maps its exit status to an outcome |
//! | `environment` | the variables that describe a task to its program |
//! | `guard` | kills the programs of a killed worker |
//! | `stderr` | passes on the standard error of programs, and logs it |
//! | `application` | posts a task to a web application and maps the response to an outcome |
//! | `posted` | the body of that request |
//! | `result` | turns output into a result |
//! | `messages` | prints failed attempts, connection problems, new queues and the summary |
//! | `shutdown` | handles signals |

mod application;
mod environment;
mod guard;
mod messages;
mod posted;
mod processes;
mod program;
mod result;
mod shutdown;
mod stderr;

use std::convert::Infallible;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::anyhow;
use clap::{Args, Subcommand};
use client::{Client, Failure, Job};
use serde_json::value::RawValue;
use tokio::sync::{Notify, watch};

use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::tokens::Side;
use crate::tasks::call::{CommandError, call_as};
use crate::tasks::worker::application::Application;
use crate::tasks::worker::messages::Messages;
use crate::tasks::worker::program::Program;
use crate::tasks::worker::shutdown::{Shutdown, Signals};

/// Time to return tasks to the server when the worker stops immediately. A claim over HTTP takes up to 2 s of it.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Subcommand)]
pub(crate) enum WorkerCommand {
    /// Run a program or call a URL for each task, until a signal stops the worker.
    ///
    /// The program reads the payload from standard input. Its standard output becomes the result: a JSON object is
    /// stored unchanged, other text as {"output": …}. Its exit status determines the outcome: 0 completes the task; 65
    /// fails it permanently; 75 returns it to the queue without counting the attempt; any other status fails the
    /// attempt, and the task is retried while attempts remain. The end of its standard error becomes the error message,
    /// and all of it the stack. The worker also prints it, and stores it as the log of the attempt (`codeq task logs`).
    ///
    /// The worker extends the lease while the program runs. The program receives SIGTERM if the lease is lost, the task
    /// is cancelled or the worker stops.
    ///
    /// With --url, the worker posts each task as JSON instead. The response determines the outcome: 2xx completes the
    /// task, with the body as its result; 429 or Retry-After delays it without counting the attempt; any other response
    /// fails the attempt.
    ///
    /// SIGINT (Ctrl-C), SIGTERM or SIGHUP stops the worker: it claims no more tasks and waits for running programs. A
    /// second SIGINT or SIGTERM kills them and returns their tasks to the queue. After `codeq worker drain`, the worker
    /// waits for running programs without a time limit, and exits.
    ///
    /// Environment of the program: CODEQ_TASK_ID, CODEQ_TASK_COMMAND (the queue), CODEQ_TASK_ATTEMPT,
    /// CODEQ_TASK_MAX_ATTEMPTS, CODEQ_TASK_PRIORITY, CODEQ_TASK_TENANT, CODEQ_TASK_CREATED_AT, CODEQ_LEASE_TOKEN. If
    /// the task has them: CODEQ_TASK_BATCH_ID, CODEQ_TASK_DEPENDS_ON_FILE (a JSON file with the outcomes of its
    /// dependencies), CODEQ_TASK_SCHEDULE_ID, CODEQ_TASK_SCHEDULED_FOR, CODEQ_TASK_TRACEPARENT, CODEQ_TASK_LABELS (a
    /// JSON object), CODEQ_TASK_IDEMPOTENCY_KEY, CODEQ_TASK_EXPIRES_AT, CODEQ_TASK_LAST_ERROR, CODEQ_TASK_PROGRESS,
    /// CODEQ_TASK_PROGRESS_TEXT. With a named profile, the program also gets the worker's servers and token.
    #[command(after_help = "Examples:\n  \
        codeq worker run mail --slots 4 -- ./send-mail\n  \
        codeq worker run sums -- sh -c 'jq -r .path | xargs sha256sum'\n  \
        codeq worker run mail --url http://127.0.0.1:8000/tasks --secret-file secret\n\n\
        Exit status:\n  \
        0  stopped by a signal or --tasks, or drained; the server has received all outcomes\n  \
        1  cannot start the program, request rejected, or an outcome was lost")]
    Run(Box<RunArgs>),
    /// List the processes of workers, with their hosts, versions, queues, slots and running tasks.
    ///
    /// The list has the processes that hold tasks, or have sent a request to any node within the last hour. A process
    /// is working if it holds tasks, waiting if it waits for one, and otherwise inactive: it may have ended. After
    /// `codeq worker drain`, it is draining, and drained once it holds no tasks.
    #[command(after_help = "Examples:\n  codeq worker list\n  codeq worker list mail --field instance,tasks")]
    List(Box<processes::ListArgs>),
    /// Order the process of a worker to claim no more tasks, finish its running ones and exit.
    ///
    /// The command returns at once. The order does not affect a later process with the same name.
    #[command(after_help = "Example:\n  codeq worker drain web-1:4711")]
    Drain(Box<processes::DrainArgs>),
    /// Kill the programs of a worker that was killed. Workers start this command.
    #[command(hide = true)]
    Guard,
}

#[derive(Args)]
pub(crate) struct RunArgs {
    /// Queues to claim tasks from, separated by commas. The worker claims the most urgent task of all queues.
    #[arg(value_name = "QUEUE", required_unless_present = "queue")]
    command: Option<String>,
    /// The same as QUEUE.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', conflicts_with = "command")]
    queue: Vec<String>,
    /// Number of programs or requests that run concurrently.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=1024))]
    slots: u16,
    /// Lease duration. If the worker dies, other workers can claim its tasks after this time.
    #[arg(long, default_value = "30s", value_parser = crate::duration::duration)]
    lease: Duration,
    /// Name of this worker process. The limit `max-consumers` of a queue counts processes with the same token by this
    /// name. Default: HOST:PID.
    #[arg(long, value_name = "NAME")]
    instance: Option<String>,
    /// Time that running programs have to finish when the worker stops. Then they receive SIGTERM.
    #[arg(long, default_value = "25s", value_parser = crate::duration::duration)]
    drain: Duration,
    /// Time that programs have to exit after SIGTERM. Then the worker kills them and returns their tasks to the queue.
    #[arg(long, default_value = "3s", value_parser = crate::duration::duration)]
    stop: Duration,
    /// Count an attempt that the stop interrupts as failed, so that a task never starts more often than its attempts
    /// allow. By default, the task returns to its queue, and the attempt does not count.
    #[arg(long)]
    count_interrupted: bool,
    /// Stop after this number of tasks. Other running programs may finish.
    #[arg(long, value_name = "COUNT")]
    tasks: Option<u64>,
    /// Post each task to this endpoint of a web application, instead of running a program.
    #[arg(long, value_parser = application::url, conflicts_with = "program")]
    url: Option<reqwest::Url>,
    /// File with the secrets that sign the requests to --url, one on each line.
    #[arg(long, value_name = "FILE", conflicts_with = "program")]
    secret_file: Option<PathBuf>,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// Program to run, and its arguments.
    #[arg(last = true, required_unless_present = "url", value_name = "PROGRAM")]
    program: Vec<String>,
}

pub(crate) fn run(command: WorkerCommand) -> ExitCode {
    match command {
        WorkerCommand::Run(args) => call_as(Side::Worker, &args.endpoint, |client| until_stopped(client, &args)),
        WorkerCommand::List(args) => processes::list(&args),
        WorkerCommand::Drain(args) => processes::drain(&args),
        WorkerCommand::Guard => guard::run(),
    }
}

/// What does the work of a task.
enum Work {
    Program(Program),
    Application(Application),
}

impl Work {
    async fn run(&self, payload: &RawValue, job: &Job) -> Result<Box<RawValue>, Failure> {
        match self {
            Work::Program(program) => program.run(payload, job).await,
            Work::Application(application) => application.run(payload, job).await,
        }
    }

    /// Waits until the worker cannot continue. It never gives up on an application.
    async fn broken(&self) {
        match self {
            Work::Program(program) => program.broken().await,
            Work::Application(_) => std::future::pending().await,
        }
    }
}

/// Handles the tasks of all queues.
struct Handler {
    work: Work,
    shutdown: watch::Receiver<Shutdown>,
    runs: AtomicU64,
    /// The value of `--tasks`.
    runs_max: Option<u64>,
    /// The value of `--count-interrupted`.
    counts_interrupted: bool,
    has_run_enough: Notify,
}

impl Handler {
    async fn handle(self: Arc<Self>, payload: Box<RawValue>, job: Job) -> Result<Box<RawValue>, Failure> {
        let outcome = tokio::select! {
            outcome = self.work.run(&payload, &job) => outcome,
            () = shutdown::requested(self.shutdown.clone(), Shutdown::Immediate) => Err(match self.counts_interrupted {
                true => Failure::retry("the worker has killed the program"),
                false => Failure::release(),
            }),
        };
        if Some(self.runs.fetch_add(1, Ordering::Relaxed) + 1) == self.runs_max {
            self.has_run_enough.notify_one();
        }
        outcome
    }
}

async fn until_stopped(client: Client, args: &RunArgs) -> Result<(), CommandError> {
    let work = match &args.url {
        Some(url) => Work::Application(Application::new(url, args.secret_file.as_deref())?),
        None => Work::Program(Program::find(&args.program, args.endpoint.variables_of_profile()?)?),
    };
    let queues = args.command.as_ref().map(|names| names.split(',').map(str::to_owned).collect());
    let queues: Vec<String> = queues.unwrap_or_else(|| args.queue.clone());
    let signals = Signals::listen().map_err(|why| anyhow!("cannot install signal handlers: {why}"))?;
    let (requests_tx, requests_rx) = watch::channel(Shutdown::NotRequested);
    tokio::spawn(signals.watch(requests_tx));
    let handler = Arc::new(Handler {
        work,
        shutdown: requests_rx.clone(),
        runs: AtomicU64::new(0),
        runs_max: args.tasks,
        counts_interrupted: args.count_interrupted,
        has_run_enough: Notify::new(),
    });
    let messages = Arc::new(Messages::default());
    let events = messages.clone();
    let mut worker = client.worker().slots(args.slots.into()).lease(args.lease).drain(args.drain).stop(args.stop);
    worker = worker.count_interrupted(args.count_interrupted);
    if let Some(name) = &args.instance {
        worker = worker.instance(name);
    }
    worker = worker.on_event(move |event| events.print(event));
    for queue in &queues {
        let handler = handler.clone();
        worker = worker.handle(queue, move |payload, job| handler.clone().handle(payload, job));
    }
    let until = async {
        tokio::select! {
            () = shutdown::requested(requests_rx.clone(), Shutdown::Graceful) => {}
            () = handler.has_run_enough.notified() => {}
            () = handler.work.broken() => {}
        }
    };
    let at_once = async {
        shutdown::requested(requests_rx.clone(), Shutdown::Immediate).await;
        tokio::time::sleep(RELEASE_TIMEOUT).await;
    };
    let new_queues = async {
        messages::warn_about_new_queues(&client, &queues).await;
        std::future::pending::<Infallible>().await
    };
    let summary = tokio::select! {
        summary = worker.run(until) => summary?,
        () = at_once => {
            let why = anyhow!("cannot return the tasks; other workers can claim them after their leases end");
            return Err(why.into());
        }
        never = new_queues => match never {},
    };
    output::note(&messages.summary(&summary));
    if let Work::Program(program) = &handler.work
        && let Some(why) = program.is_broken()
    {
        return Err(anyhow!("{why}; the worker has stopped and returned its tasks").into());
    }
    if summary.lost > 0 { Err(anyhow!("attempts whose outcome was lost: {}", summary.lost).into()) } else { Ok(()) }
}
