//! The producers and the workers of one long queue.

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::backlog::keys::{self, Keys, Turns};
use crate::backlog::requests::{self, CLAIM_COUNT, DELAY, DiskFull, KEY_DIGITS};
use crate::connections::{Connection, Servers, lock, while_progressing};
use crate::ledger::Claim;
use crate::ledger::order::{DUE_TIMES, Place, READY};

const PRODUCERS: usize = 3;
const WORKERS: usize = 12;

/// A disk counts as full when it has refused a request for this long. A checkpoint can make room until then.
const FULL_FOR: Duration = Duration::from_secs(15);

/// The kind of tasks in a queue.
pub struct Shape {
    payload_bytes: usize,
    /// A JSON member with a leading comma, or nothing.
    labels: String,
    is_half_delayed: bool,
    keys: Keys,
    /// Tasks in a request.
    create_count: u64,
}

impl Shape {
    /// Ready tasks without options, in requests of `create_count`.
    pub fn plain(payload_bytes: usize, create_count: u64) -> Shape {
        Shape { payload_bytes, labels: String::new(), is_half_delayed: false, keys: Keys::None, create_count }
    }

    /// Gives each task a key.
    pub fn with(self, keys: Keys) -> Shape {
        Shape { keys, ..self }
    }

    /// Small tasks with three labels. Those of every second request are delayed.
    pub(super) fn half_delayed() -> Shape {
        let labels = r#","labels":{"region":"eu-west","plan":"free","source":"import"}"#.to_owned();
        Shape { labels, is_half_delayed: true, ..Shape::plain(16, 1_000) }
    }

    /// The least memory of a [heavy](Shape::heavy) task.
    pub(crate) const HEAVY_BYTES: u64 = 16 * (100 + 128);

    /// Ready tasks with such large labels that a few thousand leave memory.
    pub(crate) fn heavy() -> Shape {
        let labels: Vec<String> = (0..16).map(|name| format!(r#""{name:0100}":"{}""#, "v".repeat(128))).collect();
        Shape { labels: format!(r#","labels":{{{}}}"#, labels.join(",")), ..Shape::plain(100, 20) }
    }
}

/// A queue, and what its clients have seen. The servers must allow claims of 100 tasks.
pub struct Queue {
    pub(super) servers: Servers,
    shape: Shape,
    begun: OffsetDateTime,
    /// What the ids of all tasks begin with.
    id_prefix: OnceLock<String>,
    was_empty: AtomicBool,
    /// The number of tasks that were sent.
    sent: AtomicU64,
    turns: Mutex<Turns>,
    /// With idempotency keys, the first task of each request, as it was sent.
    firsts: Mutex<Vec<(String, Place)>>,
}

/// Requests that several clients share.
#[derive(Clone, Copy)]
struct Plan {
    clients: usize,
    tasks: u64,
    tasks_per_request: u64,
    /// Tasks per second.
    rate: Option<u64>,
}

impl Queue {
    /// Prepares the clients of the new queue `name`.
    pub fn new(servers: Vec<SocketAddr>, name: &str, shape: Shape) -> Queue {
        Queue {
            servers: Servers::new(servers, name),
            shape,
            begun: OffsetDateTime::now_utc(),
            id_prefix: OnceLock::new(),
            was_empty: AtomicBool::new(false),
            sent: AtomicU64::new(0),
            turns: Mutex::new(Turns::new()),
            firsts: Mutex::default(),
        }
    }

    pub(super) fn created(&self) -> u64 {
        self.servers.ledger().expected.count()
    }

    pub(super) fn delivered(&self) -> u64 {
        self.servers.ledger().delivered.count()
    }

    pub(super) fn path_of(&self, place: Place) -> String {
        format!("/v1/codeq/tasks/{}", place.id(self.id_prefix.get().expect("a task was created")))
    }

    /// Creates `tasks`, at most `rate` per second.
    ///
    /// # Errors
    /// Fails if the servers keep refusing them.
    pub fn fill(&self, tasks: u64, rate: Option<u64>) -> Result<()> {
        let plan = Plan { clients: PRODUCERS, tasks, tasks_per_request: self.shape.create_count, rate };
        self.share(plan, |connection, number, count| {
            let is_delayed = self.shape.is_half_delayed && number % 2 == 1;
            // The order of the due times differs from that of the creation.
            let rank = if is_delayed { READY + DUE_TIMES - number / 2 % DUE_TIMES } else { READY };
            self.create(connection, rank, count, |number| self.shape.keys.member(number)).map(ControlFlow::Continue)
        })
    }

    /// Creates ready tasks that the rules of fairness put before those of a fill. `key` gives their fairness keys.
    pub(super) fn add_early(&self, rank: u64, count: u64, key: impl Fn(u64) -> String) -> Result<()> {
        self.create(&mut self.servers.roaming(0), rank, count, |number| format!(r#","fairnessKey":"{}""#, key(number)))
    }

    /// Repeats a task of each request with idempotency keys, and returns their number.
    pub(super) fn repeat_keys(&self) -> Result<usize> {
        let firsts = lock(&self.firsts);
        keys::repeat(&mut self.servers.roaming(0), &firsts).map(|()| firsts.len())
    }

    /// Claims and completes `tasks`, at most `rate` per second. Ends early if no task is ready. Returns their number.
    ///
    /// # Errors
    /// Fails if the servers refuse a claim or a result.
    pub fn take(&self, tasks: u64, rate: Option<u64>) -> Result<u64> {
        let before = self.delivered();
        let plan = Plan { clients: WORKERS, tasks, tasks_per_request: CLAIM_COUNT, rate };
        self.share(plan, |connection, _, count| {
            let (follows_empty, repeats) = (self.was_empty.load(SeqCst), connection.repeats);
            let claimed = requests::claim(connection, &self.servers.queue, count)?;
            self.servers.ledger().doubtful_grants += (connection.repeats - repeats) * count;
            let Some(claimed) = claimed else {
                self.was_empty.store(true, SeqCst);
                return Ok(ControlFlow::Break(()));
            };
            claimed.ordered.iter().try_for_each(|(key, place)| lock(&self.turns).on_delivery(*key, *place))?;
            self.servers.ledger().on_claim(Claim { index: claimed.index, places: claimed.places, follows_empty });
            requests::complete(connection, &claimed.results).map(ControlFlow::Continue)
        })?;
        Ok(self.delivered() - before)
    }

    /// Completes the remaining tasks, and checks all deliveries. Returns the number of tasks whose first claim had no
    /// response.
    pub(crate) fn drain(&self) -> Result<u64> {
        let mut connection = self.servers.roaming(0);
        while_progressing(|| {
            self.take(u64::MAX, None)?;
            let left = connection.counts(["ready", "delayed", "inProgress"])?;
            if left == [0; 3] {
                return Ok(ControlFlow::Break(()));
            }
            requests::release_leases(&mut connection, &self.servers.queue)?;
            Ok(ControlFlow::Continue(format!("{left:?} tasks are ready, delayed and leased")))
        })?;
        let [enqueued, completed] = connection.counts(["enqueuedTotal", "completedTotal"])?;
        // A copy, so that the progress can be read meanwhile.
        let ledger = self.servers.ledger().clone();
        let (delivered, cancelled) = (ledger.delivered.count(), ledger.cancelled);
        ledger.check_once()?;
        ensure!(
            completed == delivered && enqueued == delivered + cancelled,
            "{delivered} tasks were delivered and {cancelled} cancelled, but the queue counts {enqueued} new and \
             {completed} completed ones"
        );
        if self.shape.keys == Keys::Ordering {
            // Different keys have no order, and that within each was checked on delivery.
            return Ok(0);
        }
        ledger.check_order(|place| requests::first_claim(&mut connection, &self.path_of(place)))
    }

    /// Checks the counts at each node, before the first claim.
    pub(crate) fn check_counts(&self) -> Result<()> {
        let ([ready, delayed], doubtful, cancelled) = {
            let ledger = self.servers.ledger();
            (ledger.waiting(), ledger.doubtful_tasks, ledger.cancelled)
        };
        for mut connection in self.servers.connections() {
            let found = connection.counts(["ready", "delayed", "enqueuedTotal"])?;
            let waiting = found[0] + found[1];
            let is_explained = waiting <= ready + delayed + doubtful && waiting + cancelled == found[2];
            ensure!(
                found[0] >= ready && found[1] >= delayed && is_explained,
                "the ready, delayed and all tasks are {found:?}; expected {ready} ready, {delayed} delayed, \
                 {cancelled} cancelled, and at most {doubtful} from requests with an unknown outcome"
            );
        }
        Ok(())
    }

    /// Calls `request` with the number and the size of each request of a plan. A failure ends all clients.
    fn share(
        &self,
        plan: Plan,
        request: impl Fn(&mut Connection<'_>, u64, u64) -> Result<ControlFlow<()>> + Sync,
    ) -> Result<()> {
        let (begun, next, failure) = (Instant::now(), AtomicU64::new(0), OnceLock::<anyhow::Error>::new());
        let run = &|client: usize| {
            let mut connection = self.servers.roaming(client);
            while failure.get().is_none() {
                let number = next.fetch_add(1, SeqCst);
                let first = number * plan.tasks_per_request;
                if first >= plan.tasks {
                    return;
                }
                if let Some(rate) = plan.rate {
                    let due = Duration::from_secs_f64(first as f64 / rate as f64);
                    std::thread::sleep(due.saturating_sub(begun.elapsed()));
                }
                match request(&mut connection, number, plan.tasks_per_request.min(plan.tasks - first)) {
                    Ok(ControlFlow::Continue(())) => {}
                    Ok(ControlFlow::Break(())) => return,
                    Err(error) => {
                        failure.get_or_init(|| error);
                    }
                }
            }
        };
        std::thread::scope(|scope| {
            for client in 0..plan.clients {
                scope.spawn(move || run(client));
            }
        });
        failure.into_inner().map_or(Ok(()), Err)
    }

    /// Sends tasks until `count` are acknowledged. `key` returns the JSON member for the number of a task.
    fn create(
        &self,
        connection: &mut Connection<'_>,
        rank: u64,
        mut count: u64,
        key: impl Fn(u64) -> String,
    ) -> Result<()> {
        let (task, begun) = (self.template(rank)?, Instant::now());
        let created = while_progressing(|| {
            let first = self.sent.fetch_add(count, SeqCst);
            let tasks: Vec<String> = (first..first + count).map(|number| task(number, &key(number))).collect();
            let created = requests::create(connection, &tasks.join(","), rank, count)?;
            if self.shape.keys == Keys::Idempotency && created.refusal.is_none() {
                lock(&self.firsts).extend(created.places.iter().next().map(|id| (tasks[0].clone(), Place(id))));
            }
            if let Some(prefix) = created.id_prefix {
                self.id_prefix.get_or_init(|| prefix);
            }
            count -= created.places.count();
            let mut ledger = self.servers.ledger();
            ledger.expected.append(&created.places);
            ledger.doubtful_tasks += created.doubtful;
            let Some(refusal) = created.refusal else { return Ok(ControlFlow::Break(())) };
            if refusal.contains("storage.diskLow") && begun.elapsed() >= FULL_FOR {
                return Err(DiskFull(refusal).into());
            }
            ledger.refused += 1;
            ledger.refusal = Some(refusal);
            Ok(ControlFlow::Continue(format!("{count} tasks are refused")))
        });
        created.with_context(|| format!("the fill has ended: {}", self.servers.ledger()))
    }

    /// Returns what writes a task as JSON, from its number and its key. The payload begins with the rank, and with the
    /// number of an ordering key.
    fn template(&self, rank: u64) -> Result<impl Fn(u64, &str) -> String> {
        let (queue, labels) = (&self.servers.queue, &self.shape.labels);
        let due = self.begun + DELAY + Duration::from_secs(rank);
        let run_at = if rank > READY { format!(r#","runAt":"{}""#, due.format(&Rfc3339)?) } else { String::new() };
        let filling = "x".repeat(self.shape.payload_bytes - 3);
        let is_ordered = self.shape.keys == Keys::Ordering;
        Ok(move |number, key: &str| {
            let turn = if is_ordered { format!("{:0KEY_DIGITS$}", Keys::ordering_key(number)) } else { String::new() };
            let filling = &filling[turn.len()..];
            format!(r#"{{"command":"{queue}","payload":"{rank}{turn}{filling}"{labels}{run_at}{key}}}"#)
        })
    }
}
