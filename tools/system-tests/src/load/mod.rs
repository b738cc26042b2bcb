//! The load: connections that create and process tasks while faults are injected, and record the responses.
//!
//! A connection follows the documented protocol. It retries a definitely rejected request at another server. It repeats
//! a request with unknown outcome if the request is idempotent, and otherwise records the outcome as unknown. Any other
//! response is a violation.

pub(crate) mod verdict;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, ensure};
use base::rng::SplitMix;
use harness::{Answer, Client, Unknown};
use serde_json::{Value, json};

use crate::connections::lock;
use crate::ledger::attempts::{Grant, command_of, payload_of, result_of};
use crate::ledger::{Id, Ledger, Number, id, text};

/// State that the connections share.
pub(crate) struct Shared {
    /// Addresses of the servers. Some may be down.
    servers: Mutex<Vec<SocketAddr>>,
    /// Set when the connections no longer create tasks and only process the remaining ones.
    draining: AtomicBool,
    stopped: AtomicBool,
    is_slowed: AtomicBool,
    /// Approximate number of tasks that are created and not completed.
    waiting: AtomicI64,
    pub(crate) commands: u64,
    /// Whether some claims name no queue, and so take tasks of any queue.
    claims_anywhere: bool,
    writes: Mutex<Vec<Write>>,
    ledger: Mutex<Ledger>,
}

/// An acknowledged creation or result.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Write {
    /// When the last attempt of the request was sent.
    pub(crate) sent: Instant,
    pub(crate) acknowledged: Instant,
    /// The task's queue, below [`Shared::commands`].
    pub(crate) queue: u64,
}

/// Above this number of waiting tasks, the connections create no more.
const WAITING_MAX: i64 = 20_000;

/// Length of a lease: longer than a restart, but short enough that the tasks of dead workers soon become available.
const LEASE: Duration = Duration::from_secs(3);

/// A lease may seem shorter by this much, because the client measures it from outside.
const LEASE_MARGIN: Duration = Duration::from_millis(200);

/// Wait after a rejected request.
const PAUSE: Duration = Duration::from_millis(2);

/// Wait between two steps after [`Shared::slow_down`].
const SLOW_PAUSE: Duration = Duration::from_millis(25);

/// Wait after no server accepted a connection.
const RECONNECT_DELAY: Duration = Duration::from_millis(20);

/// A connection that moved to another server returns to its own after about this many requests.
const RETURNS_ONE_IN: u64 = 100;

/// One in this many created tasks is read at another server immediately.
const READ_ONE_IN: u64 = 16;

/// Idempotency keys that a connection keeps to repeat their creations later.
const KEYS_KEPT: usize = 64;

impl Shared {
    pub(crate) fn new(commands: u64, servers: &[SocketAddr]) -> Shared {
        Shared {
            servers: Mutex::new(servers.to_vec()),
            draining: AtomicBool::new(false),
            stopped: AtomicBool::new(false),
            is_slowed: AtomicBool::new(false),
            waiting: AtomicI64::new(0),
            commands,
            claims_anywhere: true,
            writes: Mutex::default(),
            ledger: Mutex::default(),
        }
    }

    /// Keeps the load from claiming the tasks of other clients.
    pub(crate) fn in_own_queues(self) -> Shared {
        Shared { claims_anywhere: false, ..self }
    }

    fn servers(&self) -> MutexGuard<'_, Vec<SocketAddr>> {
        self.servers.lock().expect("nothing panics while it holds this lock")
    }

    /// Replaces the list of servers with this address.
    pub(crate) fn serves_at(&self, addr: SocketAddr) {
        *self.servers() = vec![addr];
    }

    /// Makes the connections pause between their steps, so that a long scenario leaves fewer tasks to read back.
    pub(crate) fn slow_down(&self) {
        self.is_slowed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
    }

    /// Returns the writes that were acknowledged since the last call.
    pub(crate) fn take_writes(&self) -> Vec<Write> {
        std::mem::take(&mut *self.writes.lock().expect("nothing panics while it holds this lock"))
    }

    fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Connects to the preferred server or to the next one that accepts. Returns the connection and the server's index,
    /// or `None` after the end of the load.
    fn connect(&self, preferred: usize) -> Option<(Client, usize)> {
        while !self.is_stopped() {
            let addrs = self.servers().clone();
            for place in (0..addrs.len()).map(|further| (preferred + further) % addrs.len()) {
                if let Ok(client) = Client::connect(addrs[place]) {
                    return Some((client, place));
                }
            }
            std::thread::sleep(RECONNECT_DELAY);
        }
        None
    }
}

/// Runs `connections` connections while `meanwhile` runs. Returns its result and the ledger.
///
/// # Errors
/// Fails if `meanwhile` fails.
pub(crate) fn run<T>(
    shared: &Shared,
    seed: u64,
    connections: u16,
    meanwhile: impl FnOnce() -> Result<T>,
) -> Result<(T, Ledger)> {
    let result = std::thread::scope(|scope| {
        for number in 1..=u64::from(connections) {
            let connection = Connection::new(shared, seed, number);
            scope.spawn(move || connection.run());
        }
        let result = meanwhile();
        // Stop the threads even if `meanwhile` failed: the scope waits for them.
        shared.stop();
        result
    })?;
    Ok((result, std::mem::take(&mut lock(&shared.ledger))))
}

/// One connection of the load.
struct Connection<'a> {
    shared: &'a Shared,
    rng: SplitMix,
    client: Option<Client>,
    /// Index of the preferred server.
    home: usize,
    /// Index of the current server, or of the next one to try.
    place: usize,
    /// When the last request was sent.
    sent: Instant,
    next: Number,
    keys: Vec<(Number, Id)>,
}

/// The meaning of a response.
enum ResponseKind {
    Done(Value),
    /// The request had no effect.
    Refused,
    Unknown,
    /// Any other response.
    Other(Answer),
}

/// The load has ended. Requests in progress keep an unknown outcome.
struct LoadEnded;

impl<'a> Connection<'a> {
    /// Creates connection `number`. The numbers of its tasks start above `number << 40`.
    fn new(shared: &'a Shared, seed: u64, number: u64) -> Connection<'a> {
        let home = number as usize % shared.servers().len().max(1);
        Connection {
            shared,
            rng: SplitMix::new(base::rng::mix_all(&[seed, number])),
            client: None,
            home,
            place: home,
            sent: Instant::now(),
            next: number << 40,
            keys: Vec::new(),
        }
    }

    /// Runs until the load ends.
    fn run(mut self) {
        while !self.shared.is_stopped() {
            let draining = self.shared.draining.load(Ordering::Relaxed);
            if !draining && self.shared.is_slowed.load(Ordering::Relaxed) {
                std::thread::sleep(SLOW_PAUSE);
            }
            let creates = !draining && self.shared.waiting.load(Ordering::Relaxed) < WAITING_MAX;
            let step = match self.rng.below(20) {
                0..=6 if creates => self.create(),
                7..=8 if creates => self.create_batch(),
                9 if creates && !self.keys.is_empty() => self.repeat(),
                10..=13 => self.work_batch(draining),
                _ => self.work(draining),
            };
            // The loop's condition ends the loop.
            if let Err(LoadEnded) = step {
                break;
            }
        }
    }

    fn ledger(&self) -> MutexGuard<'a, Ledger> {
        lock(&self.shared.ledger)
    }

    /// Sends a request once, to a server that accepts the connection.
    fn send(&mut self, path: &str, body: &Value) -> Result<ResponseKind, LoadEnded> {
        if self.place != self.home && self.rng.one_in(RETURNS_ONE_IN) {
            self.client = None;
            self.place = self.home;
        }
        if self.client.is_none() {
            let (client, place) = self.shared.connect(self.place).ok_or(LoadEnded)?;
            self.client = Some(client);
            self.place = place;
        }
        let Some(client) = &mut self.client else { return Err(LoadEnded) };
        self.sent = Instant::now();
        let told = told(client.post(path, &body.to_string()));
        if let ResponseKind::Refused | ResponseKind::Unknown = told {
            if let ResponseKind::Refused = told {
                self.ledger().refused += 1;
            }
            // Try another server.
            self.client = None;
            self.place += 1;
            std::thread::sleep(PAUSE);
        }
        Ok(told)
    }

    /// Repeats an idempotent request until there is a response. Also returns whether an earlier attempt may have taken
    /// effect.
    fn insist(&mut self, path: &str, body: &Value) -> Result<(ResponseKind, bool), LoadEnded> {
        let mut open = false;
        loop {
            match self.send(path, body)? {
                ResponseKind::Refused => {}
                ResponseKind::Unknown => open = true,
                told => return Ok((told, open)),
            }
        }
    }

    /// Returns the body of a successful response. Records any response that is not a rejection.
    fn done(&mut self, what: &str, told: ResponseKind) -> Option<Value> {
        match told {
            ResponseKind::Done(body) => return Some(body),
            ResponseKind::Refused | ResponseKind::Unknown => {}
            ResponseKind::Other(answer) => self.ledger().wrong.push(format!("{what} returned {answer}")),
        }
        None
    }

    /// Records that the last request was acknowledged.
    fn acknowledged(&self, number: Number) {
        let write = Write { sent: self.sent, acknowledged: Instant::now(), queue: number % self.shared.commands };
        self.shared.writes.lock().expect("nothing panics while it holds this lock").push(write);
    }

    fn new_task(&mut self, keyed: bool) -> (Number, Value) {
        self.next += 1;
        let number = self.next;
        (number, self.task(number, keyed))
    }

    /// The body of a creation. It depends only on `number`, so a repeated request is identical.
    fn task(&self, number: Number, keyed: bool) -> Value {
        let command = command_of(number, self.shared.commands);
        let mut body = json!({
            "command": command, "payload": payload_of(number), "priority": number % 10, "maxAttempts": 1000,
        });
        if keyed {
            // In a spread queue, only the keys of sessions leave the home. Their floor stays, for late repeats.
            let in_session = format!("codeq-session:{:032x}:{}:1", number / 1_000, number % 1_000 + 1);
            let is_in_session = (number / self.shared.commands).is_multiple_of(2);
            body["idempotencyKey"] = json!(if is_in_session { in_session } else { format!("key-{number}") });
        }
        body
    }

    fn created(&mut self, number: Number, task: &Value) -> Option<Id> {
        let Some(id) = task["id"].as_str().and_then(|text| id(text).ok()) else {
            self.ledger().wrong.push(format!("a creation returned {task}"));
            return None;
        };
        self.ledger().on_numbered(id, number);
        self.acknowledged(number);
        self.shared.waiting.fetch_add(1, Ordering::Relaxed);
        if self.rng.one_in(READ_ONE_IN) {
            self.read_elsewhere(id);
        }
        Some(id)
    }

    /// Reads an acknowledged task at another server, which must know it.
    fn read_elsewhere(&mut self, id: Id) {
        let servers = self.shared.servers().clone();
        let addr = servers[(self.place + 1) % servers.len()];
        let path = format!("/v1/codeq/tasks/{}", text(id));
        // Ignore errors: the server may be down.
        let Ok(Ok(answer)) = Client::connect(addr).map(|mut client| client.get(&path)) else { return };
        if ![200, 503, 504].contains(&answer.status) {
            self.ledger()
                .wrong
                .push(format!("reading the acknowledged task {} at another server returned {answer}", text(id)));
        }
    }

    fn create(&mut self) -> Result<(), LoadEnded> {
        let keyed = self.rng.one_in(3);
        let (number, body) = self.new_task(keyed);
        // Unknown until there is a response, in case the load ends first.
        self.ledger().maybe_created.insert(number);
        let path = "/v1/codeq/tasks";
        let (told, _) = if keyed { self.insist(path, &body)? } else { (self.send(path, &body)?, false) };
        match told {
            ResponseKind::Done(task) => {
                self.ledger().maybe_created.remove(&number);
                let id = self.created(number, &task);
                if let Some(id) = id.filter(|_| keyed && self.keys.len() < KEYS_KEPT) {
                    self.keys.push((number, id));
                }
            }
            ResponseKind::Refused => {
                self.ledger().maybe_created.remove(&number);
            }
            ResponseKind::Unknown => {}
            ResponseKind::Other(answer) => self.ledger().wrong.push(format!("a creation returned {answer}")),
        }
        Ok(())
    }

    fn create_batch(&mut self) -> Result<(), LoadEnded> {
        let count = 2 + self.rng.below(9);
        let keyed = self.rng.one_in(3);
        let (numbers, tasks): (Vec<Number>, Vec<Value>) = (0..count).map(|_| self.new_task(keyed)).unzip();
        self.ledger().maybe_created.extend(&numbers);
        let body = json!({ "tasks": tasks });
        let path = "/v1/codeq/tasks/batch";
        let (told, open) = if keyed { self.insist(path, &body)? } else { (self.send(path, &body)?, false) };
        match told {
            ResponseKind::Done(answer) => {
                let results = answer["results"].as_array().cloned().unwrap_or_default();
                if results.len() != numbers.len() {
                    self.ledger().wrong.push(format!("a batch of {} creations returned {answer}", numbers.len()));
                }
                for (number, result) in numbers.into_iter().zip(results) {
                    // A definitely rejected item was not created. Any other item without a task stays unknown.
                    let created = result["task"].is_object();
                    if created || (!open && result["definite"] != json!(false)) {
                        self.ledger().maybe_created.remove(&number);
                    }
                    if created {
                        self.created(number, &result["task"]);
                    }
                }
            }
            ResponseKind::Refused => numbers.iter().for_each(|number| _ = self.ledger().maybe_created.remove(number)),
            ResponseKind::Unknown => {}
            ResponseKind::Other(answer) => self.ledger().wrong.push(format!("a batch of creations returned {answer}")),
        }
        Ok(())
    }

    /// Repeats an old creation. The response must be the first task, whatever happened to the task and the server
    /// since.
    fn repeat(&mut self) -> Result<(), LoadEnded> {
        let place = self.rng.below(self.keys.len() as u64) as usize;
        let (number, first) = self.keys[place];
        let body = self.task(number, true);
        let told = self.insist("/v1/codeq/tasks", &body)?.0;
        let task = self.done("a repeated creation", told);
        if let Some(task) = task.filter(|task| task["id"].as_str().and_then(|text| id(text).ok()) != Some(first)) {
            self.ledger().wrong.push(format!("the repeated creation of {} returned {task}", text(first)));
        }
        Ok(())
    }

    fn claim_body(&mut self) -> Value {
        let count = self.rng.below(4).max(u64::from(!self.shared.claims_anywhere));
        let commands = self.shared.commands;
        // An empty list means all queues.
        let wanted: Vec<String> = (0..count).map(|_| command_of(self.rng.below(commands), commands)).collect();
        let mut body = json!({ "commands": wanted, "leaseSeconds": LEASE.as_secs() });
        if self.rng.one_in(16) {
            body["waitSeconds"] = json!(1);
        }
        body
    }

    /// Records a grant.
    fn granted(&mut self, task: &Value) -> Option<(Grant, String)> {
        let grant = || {
            let id = id(task["id"].as_str()?).ok()?;
            let attempt = u32::try_from(task["attempts"].as_u64()?).ok()?;
            let number = task["payload"]["number"].as_u64()?;
            Some((Grant { id, attempt, number }, task["leaseToken"].as_str()?.to_owned()))
        };
        let grant = grant();
        match &grant {
            Some((grant, _)) => self.ledger().on_grant(*grant),
            None => self.ledger().wrong.push(format!("a claim returned {task}")),
        }
        grant
    }

    fn work(&mut self, draining: bool) -> Result<(), LoadEnded> {
        let body = self.claim_body();
        let claimed = Instant::now();
        let told = self.send("/v1/codeq/tasks/claim", &body)?;
        let Some(task) = self.done("a claim", told) else { return Ok(()) };
        if task.is_null() {
            std::thread::sleep(PAUSE);
            return Ok(());
        }
        let Some((grant, token)) = self.granted(&task) else { return Ok(()) };
        match self.rng.below(32) {
            // Simulate a worker that dies: the task stays leased until the lease expires.
            0 if !draining => return Ok(()),
            1..=2 if !draining => return self.nack(grant, &token),
            3 => {
                let path = format!("/v1/codeq/tasks/{}/heartbeat", text(grant.id));
                let body = json!({ "leaseToken": token, "extendSeconds": LEASE.as_secs() });
                // Ignore the response: the result shows whether the lease is still valid.
                self.send(&path, &body)?;
            }
            _ => {}
        }
        self.complete(grant, &token, claimed)
    }

    fn nack(&mut self, grant: Grant, token: &str) -> Result<(), LoadEnded> {
        let path = format!("/v1/codeq/tasks/{}/nack", text(grant.id));
        let told = self.send(&path, &json!({ "leaseToken": token, "delaySeconds": 0, "reason": "as planned" }))?;
        if let ResponseKind::Other(answer) = told
            && answer.status != 409
        {
            self.ledger().wrong.push(format!("a nack returned {answer}"));
        }
        Ok(())
    }

    fn complete(&mut self, grant: Grant, token: &str, claimed: Instant) -> Result<(), LoadEnded> {
        let path = format!("/v1/codeq/tasks/{}/result", text(grant.id));
        let result = result_of(grant.number, grant.attempt);
        let body = json!({ "status": "COMPLETED", "result": result, "leaseToken": token });
        // Unknown until a response says whether the result was accepted.
        self.ledger().task(grant.id, grant.number).reported.push(grant.attempt);
        let mut tries = 0;
        loop {
            tries += 1;
            match self.send(&path, &body)? {
                ResponseKind::Done(_) => {
                    self.ledger().task(grant.id, grant.number).completed.push(grant.attempt);
                    self.acknowledged(grant.number);
                    self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
                    return Ok(());
                }
                ResponseKind::Refused | ResponseKind::Unknown => {}
                // The first attempt may have been accepted, or the lease has expired.
                ResponseKind::Other(answer) if answer.status == 409 => {
                    if tries == 1 && claimed.elapsed() + LEASE_MARGIN < LEASE {
                        let held = claimed.elapsed();
                        let what = format!("the lease of {} was lost after {held:?}: {answer}", text(grant.id));
                        self.ledger().wrong.push(what);
                    }
                    return Ok(());
                }
                ResponseKind::Other(answer) => {
                    self.ledger().wrong.push(format!("the result of {} returned {answer}", text(grant.id)));
                    return Ok(());
                }
            }
        }
    }

    /// Claims several tasks and completes them in one request.
    fn work_batch(&mut self, draining: bool) -> Result<(), LoadEnded> {
        let mut body = self.claim_body();
        body["count"] = json!(1 + self.rng.below(10));
        let told = self.send("/v1/codeq/tasks/claim/batch", &body)?;
        let Some(claim) = self.done("a claim of several tasks", told) else { return Ok(()) };
        let tasks = claim["tasks"].as_array().cloned().unwrap_or_default();
        let grants: Vec<(Grant, String)> = tasks.iter().filter_map(|task| self.granted(task)).collect();
        // Simulate a worker that dies with all its tasks.
        if grants.is_empty() || (!draining && self.rng.one_in(32)) {
            return Ok(());
        }
        let results: Vec<Value> = grants
            .iter()
            .map(|(grant, token)| {
                let result = result_of(grant.number, grant.attempt);
                json!({ "taskId": text(grant.id), "status": "COMPLETED", "result": result, "leaseToken": token })
            })
            .collect();
        for (grant, _) in &grants {
            self.ledger().task(grant.id, grant.number).reported.push(grant.attempt);
        }
        let told = self.send("/v1/codeq/tasks/batch/results", &json!({ "results": results }))?;
        // Without an answer, the ledger has the results that may have been accepted. The server grants the other tasks
        // again.
        let Some(answer) = self.done("a batch of results", told) else { return Ok(()) };
        let answers = answer["results"].as_array().cloned().unwrap_or_default();
        if answers.len() != grants.len() {
            self.ledger().wrong.push(format!("a batch of {} results returned {answer}", grants.len()));
        }
        for ((grant, _), answer) in grants.iter().zip(answers) {
            if answer["error"].is_null() {
                self.ledger().task(grant.id, grant.number).completed.push(grant.attempt);
                self.acknowledged(grant.number);
                self.shared.waiting.fetch_sub(1, Ordering::Relaxed);
            }
        }
        Ok(())
    }
}

/// Interprets a response. An empty body counts as null.
fn told(answer: Result<Answer, Unknown>) -> ResponseKind {
    let Ok(answer) = answer else { return ResponseKind::Unknown };
    if answer.status == 204 {
        return ResponseKind::Done(Value::Null);
    }
    let Ok(body) = answer.json() else { return ResponseKind::Other(answer) };
    match answer.status {
        200..=299 => ResponseKind::Done(body),
        _ if body["definite"] == json!(false) => ResponseKind::Unknown,
        429 | 503 | 507 => ResponseKind::Refused,
        _ => ResponseKind::Other(answer),
    }
}

/// Tasks per request: the server's maximum.
const BATCH: u64 = 100;

/// Creates `count` equal tasks over several connections.
///
/// # Errors
/// Fails if a creation is not acknowledged.
pub fn fill(addr: SocketAddr, task: &Value, count: u64) -> Result<()> {
    fill_with(addr, |_| task.clone(), count)
}

/// Creates the tasks with the numbers from 0 to `count` over several connections.
///
/// # Errors
/// Fails if a creation is not acknowledged.
pub fn fill_with(addr: SocketAddr, task: impl Fn(u64) -> Value + Sync, count: u64) -> Result<()> {
    let next = AtomicU64::new(0);
    let create = || -> Result<()> {
        let mut client = Client::connect(addr)?;
        loop {
            let first = next.fetch_add(BATCH, Ordering::Relaxed);
            let tasks: Vec<Value> = (first..count).take(BATCH as usize).map(&task).collect();
            let size = tasks.len();
            if size == 0 {
                return Ok(());
            }
            let answer = client.post("/v1/codeq/tasks/batch", &json!({ "tasks": tasks }).to_string())?;
            let results = answer.json()?["results"].as_array().cloned().unwrap_or_default();
            let created = results.iter().filter(|result| result["task"].is_object()).count();
            ensure!(created == size, "a batch of {size} creations returned {answer}");
        }
    };
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..8).map(|_| scope.spawn(create)).collect();
        threads.into_iter().try_for_each(|thread| thread.join().map_err(|_| anyhow!("a thread panicked"))?)
    })
}
