//! The subject of the conformance scenarios. The protocol is described in sdks/conformance/README.md.

#![expect(clippy::print_stdout, reason = "the protocol uses standard output")]

use std::collections::BTreeMap;
use std::io::BufRead;
use std::sync::OnceLock;
use std::time::{Duration, UNIX_EPOCH};

use codeq_client::{
    BatchResult, Builder, Client, Error, Failure, Job, NewSchedule, NewTask, Paging, Producer, Stop, Task,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::sync::oneshot::{Sender, channel};
use tokio::task::JoinHandle;

/// Time that running handlers have after `stop`. A worker of this SDK is given it at the start, before the runner names
/// `graceMs`. It is longer than the handlers that may finish, and shorter than those that must be interrupted.
const DRAIN: Duration = Duration::from_secs(5);

/// A command of the runner.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Command {
    id: u64,
    #[serde(flatten)]
    request: Request,
}

#[derive(Deserialize)]
#[serde(tag = "command", rename_all = "camelCase", rename_all_fields = "camelCase")]
enum Request {
    Create {
        queue: String,
        payload: Value,
        priority: Option<u8>,
        delay_ms: Option<u64>,
        max_attempts: Option<u32>,
        key: Option<String>,
        key_mode: Option<String>,
        attempt_timeout_ms: Option<u64>,
        trace_parent: Option<String>,
        timeout_ms: Option<u64>,
        #[serde(default)]
        fresh: bool,
        #[serde(default)]
        shared: bool,
    },
    CreateTyped {
        queue: String,
        version: u8,
        dry: bool,
        days: i64,
        #[serde(default)]
        notify: bool,
    },
    CreateMany {
        queue: String,
        payloads: Vec<Value>,
        timeout_ms: Option<u64>,
    },
    Abort {
        call: u64,
    },
    Await {
        task: String,
        timeout_ms: u64,
    },
    Cancel {
        task: String,
    },
    Schedule(Schedule),
    Work {
        queues: Vec<String>,
        slots: usize,
        lease_ms: u64,
        #[serde(default)]
        count_interrupted: bool,
        #[serde(default)]
        default_stop: bool,
        many: Option<usize>,
        version: Option<u8>,
        owner: Option<String>,
        #[serde(default)]
        schedules: Vec<Schedule>,
    },
    Stop,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Schedule {
    queue: String,
    name: String,
    interval_ms: u64,
    payload: Value,
}

impl Schedule {
    fn build(&self) -> Result<NewSchedule, Error> {
        let task = NewTask::new(&self.queue, &self.payload)?;
        Ok(NewSchedule::every(&self.name, Duration::from_millis(self.interval_ms), task))
    }
}

/// The payload of the typed handler in version 1 of the application.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct OptionsV1 {
    dry: bool,
    days: i64,
}

/// The same in version 2.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct OptionsV2 {
    dry: bool,
    days: i64,
    notify: bool,
}

/// The payload of a task.
#[derive(Deserialize)]
struct Payload {
    /// The lines that the handler logs first.
    #[serde(default)]
    log: Vec<String>,
    #[serde(flatten)]
    act: Act,
}

impl Payload {
    /// Logs the lines, and returns what the handler does next.
    fn begin(self, job: &Job) -> Act {
        self.log.iter().for_each(|line| job.log(line));
        self.act
    }
}

/// What a handler does.
#[derive(Deserialize)]
#[serde(tag = "act", rename_all = "camelCase", rename_all_fields = "camelCase")]
enum Act {
    Return { value: Value },
    Fail { error: String },
    Retry { error: String, after_ms: Option<u64> },
    Throw { error: String },
    Release,
    Sleep { ms: u64, value: Value },
    Hang { ms: u64 },
    Progress,
    Create { queue: String, payload: Value },
    Inputs,
    Collect { queues: Vec<String> },
    Large { bytes: usize },
    Garble { in_result: Option<bool> },
    Describe,
    Nothing,
}

/// A running worker.
struct Worker {
    stop: Sender<()>,
    ended: JoinHandle<()>,
}

static WORKER: Mutex<Option<Worker>> = Mutex::const_new(None);

/// The clients for commands with a time limit, by its milliseconds.
static HASTY: Mutex<BTreeMap<u64, Client>> = Mutex::const_new(BTreeMap::new());

/// Only the tasks of a producer share requests.
static PRODUCER: OnceLock<Producer> = OnceLock::new();

/// Aborts each running command, by its id.
static ABORTS: Mutex<BTreeMap<u64, Sender<()>>> = Mutex::const_new(BTreeMap::new());

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).with_max_level(tracing::Level::WARN).init();
    let client = Client::from_env().build()?;
    let (lines, mut received) = tokio::sync::mpsc::unbounded_channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines().map_while(Result::ok) {
            let command: Command = serde_json::from_str(&line).expect("the runner writes commands");
            if lines.send(command).is_err() {
                break;
            }
        }
    });
    while let Some(Command { id, request }) = received.recv().await {
        let client = client.clone();
        let (abort, aborted) = channel();
        ABORTS.lock().await.insert(id, abort);
        tokio::spawn(async move {
            let mut reply = tokio::select! {
                reply = run(&client, request) => reply.unwrap_or_else(
                    |error| json!({"code": error.code(), "definite": error.is_definite(), "error": error.to_string()}),
                ),
                _ = aborted => json!({"code": "aborted", "definite": false}),
            };
            ABORTS.lock().await.remove(&id);
            reply["id"] = id.into();
            println!("{reply}");
        });
    }
    Ok(())
}

/// Runs a command and returns its reply.
async fn run(client: &Client, request: Request) -> Result<Value, Error> {
    match request {
        Request::Create {
            queue,
            payload,
            priority,
            delay_ms,
            max_attempts,
            key,
            key_mode,
            attempt_timeout_ms,
            trace_parent,
            timeout_ms,
            fresh,
            shared,
        } => {
            let mut task = NewTask::new(&queue, &payload)?;
            if let Some(priority) = priority {
                task = task.priority(priority);
            }
            if let Some(delay) = delay_ms {
                task = task.delay(Duration::from_millis(delay));
            }
            if let Some(attempts) = max_attempts {
                task = task.max_attempts(attempts);
            }
            if let Some(key) = &key {
                task = task.idempotency_key(key);
            }
            if key_mode.as_deref() == Some("debounce") {
                task = task.debounced();
            }
            if let Some(longest) = attempt_timeout_ms {
                task = task.attempt_timeout(Duration::from_millis(longest));
            }
            if let Some(context) = &trace_parent {
                task = task.trace_parent(context);
            }
            if shared {
                let ticket = PRODUCER.get_or_init(|| client.producer()).send(task).await;
                return Ok(json!({"task": ticket.await?.task.id}));
            }
            let client = if fresh { new_client(timeout_ms)? } else { within(client, timeout_ms).await? };
            Ok(json!({"task": client.create(task).await?.task.id}))
        }
        Request::CreateTyped { queue, version, dry, days, notify } => {
            let task = match version {
                1 => NewTask::new(&queue, &OptionsV1 { dry, days })?,
                _ => NewTask::new(&queue, &OptionsV2 { dry, days, notify })?,
            };
            Ok(json!({"task": client.create(task).await?.task.id}))
        }
        Request::CreateMany { queue, payloads, timeout_ms } => {
            let tasks = payloads.iter().map(|payload| NewTask::new(&queue, payload)).collect::<Result<Vec<_>, _>>()?;
            let created = within(client, timeout_ms).await?.create_all(tasks).await;
            let ids = created.into_iter().map(|created| match created {
                Ok(created) => Ok(Some(created.task.id)),
                Err(Error::Refused(_)) => Ok(None),
                Err(error) => Err(error),
            });
            Ok(json!({"tasks": ids.collect::<Result<Vec<_>, _>>()?}))
        }
        Request::Abort { call } => {
            // Dropping the sender wakes the task of the call.
            ABORTS.lock().await.remove(&call);
            Ok(json!({"ok": true}))
        }
        Request::Await { task, timeout_ms } => {
            let Some(ended) = client.ended(&task, Duration::from_millis(timeout_ms)).await? else {
                return Ok(json!({"state": null}));
            };
            Ok(json!({
                "state": format!("{:?}", ended.task.state).to_uppercase(),
                "result": ended.result.result,
                "error": ended.result.error,
                "errorType": ended.result.error_type,
                "errorStack": ended.result.error_stack,
            }))
        }
        Request::Cancel { task } => {
            let task = client.cancel(&task, "", false).await?;
            Ok(json!({"state": format!("{:?}", task.state).to_uppercase()}))
        }
        Request::Schedule(schedule) => {
            client.set_schedule(&schedule.build()?).await?;
            Ok(json!({"ok": true}))
        }
        Request::Work { queues, slots, lease_ms, count_interrupted, default_stop, many, version, owner, schedules } => {
            let mut worker = client.worker().slots(slots).lease(Duration::from_millis(lease_ms));
            worker = worker.count_interrupted(count_interrupted);
            if !default_stop {
                worker = worker.drain(DRAIN).stop(Duration::from_secs(2));
            }
            for queue in &queues {
                worker = match (version, many) {
                    (Some(1), _) => worker.handle(queue, echo::<OptionsV1>),
                    (Some(_), _) => worker.handle(queue, echo::<OptionsV2>),
                    (None, Some(size)) => worker.handle_many(queue, size, Duration::from_secs(1), handle_many),
                    (None, None) => worker.handle(queue, handle),
                };
            }
            if let Some(owner) = &owner {
                worker = worker.schedules(owner, schedules.iter().map(Schedule::build).collect::<Result<Vec<_>, _>>()?);
            }
            let (stop, stopped) = channel();
            let ended = tokio::spawn(async move {
                let mut is_stopped = false;
                let until = async {
                    // An error means that the subject ends, which also ends the worker.
                    let _ = stopped.await;
                    is_stopped = true;
                };
                let ended = worker.run(until).await;
                match ended {
                    Ok(_) if is_stopped => {}
                    Ok(_) => println!("{}", json!({"event": "drained"})),
                    Err(error) => println!("{}", json!({"event": "ended", "code": error.code()})),
                }
            });
            *WORKER.lock().await = Some(Worker { stop, ended });
            Ok(json!({"ok": true}))
        }
        Request::Stop => {
            let Worker { stop, ended } = WORKER.lock().await.take().expect("`work` comes before `stop`");
            // The worker may have ended by itself.
            let _ = stop.send(());
            ended.await.expect("the worker does not panic");
            Ok(json!({"ok": true}))
        }
    }
}

/// Returns the client for a command.
async fn within(client: &Client, timeout_ms: Option<u64>) -> Result<Client, Error> {
    let Some(timeout) = timeout_ms else { return Ok(client.clone()) };
    let new = new_client(timeout_ms)?;
    Ok(HASTY.lock().await.entry(timeout).or_insert(new).clone())
}

fn new_client(timeout_ms: Option<u64>) -> Result<Client, Error> {
    timeout_ms.map(Duration::from_millis).into_iter().fold(Client::from_env(), Builder::patience).build()
}

/// The typed handler.
async fn echo<T>(options: T, _: Job) -> Result<T, Failure> {
    Ok(options)
}

/// Processes many tasks as their payloads say.
async fn handle_many(tasks: Vec<(Payload, Job)>) -> Result<Vec<Result<Value, Failure>>, Failure> {
    let ids: Vec<&String> = tasks.iter().map(|(_, job)| &job.task().id).collect();
    println!("{}", json!({"event": "called", "tasks": ids}));
    let follow = |(payload, job): (Payload, Job)| match payload.begin(&job) {
        Act::Return { value } => Ok(value),
        Act::Fail { error } => Err(Failure::permanent(error)),
        _ => Ok(Value::Null),
    };
    Ok(tasks.into_iter().map(follow).collect())
}

/// Processes a task as its payload says, and reports events.
async fn handle(payload: Option<Payload>, job: Job) -> Result<Value, Failure> {
    const GARBLED: &str = "before \u{fffd} after";
    let act = payload.map_or(Act::Describe, |payload| payload.begin(&job));
    let _running = (!matches!(act, Act::Nothing)).then(|| Running::begin(&job));
    match act {
        Act::Nothing => Ok(Value::Null),
        Act::Return { value } => Ok(value),
        Act::Fail { error } => Err(Failure::permanent(error)),
        Act::Retry { error, after_ms: None } => Err(Failure::retry(error)),
        Act::Retry { error, after_ms: Some(after) } => Err(Failure::retry_after(Duration::from_millis(after), error)),
        Act::Throw { error } => panic!("{error}"),
        Act::Release => Err(Failure::release()),
        Act::Sleep { ms, value } => tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(ms)) => Ok(value),
            stop = job.stopped() => Err(interrupted(&job, stop)),
        },
        Act::Hang { ms } => {
            tokio::time::sleep(Duration::from_millis(ms)).await;
            Ok(Value::Null)
        }
        Act::Progress => loop {
            let _ = job.progress(50, "").await;
            tokio::select! {
                () = tokio::time::sleep(Duration::from_millis(100)) => {}
                stop = job.stopped() => return Err(interrupted(&job, stop)),
            }
        },
        Act::Create { queue, payload } => {
            Ok(json!({"task": job.client().create(NewTask::new(&queue, &payload)?).await?.task.id}))
        }
        Act::Inputs => {
            Ok(job.dependencies().await?.iter().map(|input| (&input.name, reading(input.value()))).collect())
        }
        Act::Collect { queues } => collect(&job, &queues).await,
        Act::Large { bytes } => Ok(json!({"text": "x".repeat(bytes)})),
        Act::Garble { in_result: Some(true) } => Ok(json!({"text": GARBLED})),
        Act::Garble { .. } => Err(std::io::Error::other(GARBLED).into()),
        Act::Describe => Ok(describe(job.task())),
    }
}

fn reading(value: serde_json::Result<Value>) -> Value {
    value.map_or_else(|error| json!({"error": error.to_string()}), |value| json!({"value": value}))
}

/// Returns the results of `queues` in the batch of `job`.
async fn collect(job: &Job, queues: &[String]) -> Result<Value, Failure> {
    let queues: Vec<&str> = queues.iter().map(String::as_str).collect();
    let page = job.client().batch_results_of(&job.task().batch_id, &queues, &Paging::default()).await?;
    let row = |part: &BatchResult| {
        let mut row = reading(part.completed_value());
        row["state"] = format!("{:?}", part.state).to_uppercase().into();
        (row["queue"], row["parent"]) = (json!(part.command), json!(part.parent));
        row
    };
    Ok(json!({"rows": Vec::from_iter(page.items.iter().map(row))}))
}

fn describe(task: &Task) -> Value {
    let depends_on: BTreeMap<_, _> = task.depends_on.iter().map(|other| (&other.name, &other.result)).collect();
    let scheduled_for = task.scheduled_for.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    json!({
        "dependsOn": depends_on,
        "batchId": task.batch_id,
        "scheduledForMs": scheduled_for.map(|time| time.as_millis()),
        "traceParent": task.trace_parent,
    })
}

/// Reports an interruption and ends the attempt.
fn interrupted(job: &Job, stop: Stop) -> Failure {
    let (reason, failure) = match stop {
        Stop::LeaseLost => ("lease_lost", Failure::retry("interrupted")),
        Stop::Cancelled => ("cancelled", Failure::retry("interrupted")),
        Stop::WorkerEnds => ("stopping", Failure::release()),
    };
    println!("{}", json!({"event": "interrupted", "task": job.task().id, "reason": reason}));
    failure
}

/// Reports that the handler has started, and that it has returned, also if it panics.
struct Running(String);

impl Running {
    fn begin(job: &Job) -> Running {
        let task = job.task().id.clone();
        println!("{}", json!({"event": "started", "task": task, "attempt": job.attempt()}));
        Running(task)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        println!("{}", json!({"event": "finished", "task": self.0}));
    }
}
