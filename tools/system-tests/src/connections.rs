//! Connections that repeat requests while the servers make progress.
//!
//! The test is not optimised and shares the processors with the servers, so it scans the frequent responses with
//! [`strings`] and parses only the rare ones.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use harness::{Answer, Client, PATIENCE};
use serde_json::Value;

use crate::cluster::is_unavailable;
use crate::ledger::Ledger;

/// The pause before a request is repeated.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

/// The addresses of the nodes, and what all their clients share.
pub(crate) struct Servers {
    addrs: Vec<SocketAddr>,
    /// The queue of the clients.
    pub(crate) queue: String,
    ledger: Mutex<Ledger>,
    /// When a node last served a request.
    served: Mutex<Instant>,
    /// The first failure, which ends all clients.
    failure: OnceLock<String>,
}

/// A connection to one node, which stays open between requests.
pub(crate) struct Connection<'a> {
    servers: &'a Servers,
    place: usize,
    /// Whether it changes to the next node after a failure.
    roams: bool,
    client: Option<Client>,
    /// The number of requests that it has sent in vain. Each may have had an effect.
    pub(crate) repeats: u64,
}

impl Servers {
    pub(crate) fn new(addrs: Vec<SocketAddr>, queue: &str) -> Servers {
        Servers {
            addrs,
            queue: queue.to_owned(),
            ledger: Mutex::default(),
            served: Mutex::new(Instant::now()),
            failure: OnceLock::new(),
        }
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.ledger)
    }

    /// Returns the connection of the client `number`. Successive clients use different nodes.
    pub(crate) fn connection(&self, number: usize) -> Connection<'_> {
        Connection { servers: self, place: number % self.addrs.len(), roams: false, client: None, repeats: 0 }
    }

    /// Like [`Servers::connection`], but each repetition goes to the next node.
    pub(crate) fn roaming(&self, number: usize) -> Connection<'_> {
        Connection { roams: true, ..self.connection(number) }
    }

    /// Returns a connection to each node.
    pub(crate) fn connections(&self) -> Vec<Connection<'_>> {
        (0..self.addrs.len()).map(|place| self.connection(place)).collect()
    }

    /// If `outcome` is an error, makes all further requests fail.
    pub(crate) fn abort_on(&self, outcome: Result<()>) {
        if let Err(error) = outcome {
            self.failure.get_or_init(|| format!("{error:#}"));
        }
    }

    /// Returns the first error that [`Servers::abort_on`] has received.
    pub(crate) fn check(&self) -> Result<()> {
        self.failure.get().map_or(Ok(()), |failure| Err(anyhow!("{failure}")))
    }
}

impl Connection<'_> {
    /// Sends a request. Repeats it after 503, 504 or a closed connection, until no client has been served for
    /// [`PATIENCE`]. A repeated creation can leave tasks that were never acknowledged.
    pub(crate) fn send(&mut self, method: &str, path: &str, body: &str) -> Result<Answer> {
        let begun = Instant::now();
        loop {
            self.servers.check()?;
            match self.send_once(method, path, body) {
                Ok(answer) => {
                    *lock(&self.servers.served) = Instant::now();
                    return Ok(answer);
                }
                Err(error) => {
                    let idle = lock(&self.servers.served).elapsed().min(begun.elapsed());
                    let addr = self.servers.addrs[self.place];
                    ensure!(idle < PATIENCE, "{method} {path} at {addr} fails for {idle:.0?}: {error:#}");
                    if self.roams {
                        (self.place, self.client) = ((self.place + 1) % self.servers.addrs.len(), None);
                    }
                    std::thread::sleep(PAUSE);
                }
            }
        }
    }

    fn send_once(&mut self, method: &str, path: &str, body: &str) -> Result<Answer> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => Client::connect(self.servers.addrs[self.place])?,
        };
        let answer = client.send(method, path, body).inspect_err(|_| self.repeats += 1)?;
        self.client = Some(client);
        self.repeats += u64::from(is_unavailable(&answer));
        ensure!(!is_unavailable(&answer), "{answer}");
        Ok(answer)
    }

    /// Sends a GET request that must succeed.
    pub(crate) fn get(&mut self, path: &str) -> Result<Answer> {
        let answer = self.send("GET", path, "")?;
        ensure!(answer.status == 200, "GET {path} returned {answer}");
        Ok(answer)
    }

    /// Returns the figures `names` of the queue, all from one moment.
    pub(crate) fn counts<const N: usize>(&mut self, names: [&str; N]) -> Result<[u64; N]> {
        let path = format!("/v1/codeq/queues/{}", self.servers.queue);
        let queue = self.get(&path)?.json()?;
        let mut counts = [0; N];
        for (count, name) in counts.iter_mut().zip(names) {
            *count = queue[name].as_u64().with_context(|| format!("the queue has no {name}: {queue}"))?;
        }
        Ok(counts)
    }
}

/// Returns the values of all string members `name` in a response, at any depth. They must contain no escapes.
pub(crate) fn strings<'a>(answer: &'a Answer, name: &str) -> Result<Vec<&'a str>> {
    let text = std::str::from_utf8(&answer.body)?;
    let marker = format!(r#""{name}":""#);
    let values = text.split(marker.as_str()).skip(1).filter_map(|rest| rest.split_once('"'));
    Ok(values.map(|(value, _)| value).collect())
}

/// Whether an item of a response says that the node could not serve it for the moment.
pub(crate) fn is_item_unavailable(item: &Value) -> bool {
    item["status"] == 503 || item["status"] == 504
}

/// Repeats `look` until it breaks. It continues with a description of the state, and each new description counts as
/// progress. Fails after [`PATIENCE`] without progress.
pub(crate) fn while_progressing<T>(mut look: impl FnMut() -> Result<ControlFlow<T, String>>) -> Result<T> {
    let mut seen = BTreeSet::new();
    let mut progressed = Instant::now();
    loop {
        match look()? {
            ControlFlow::Break(value) => return Ok(value),
            ControlFlow::Continue(state) if seen.contains(&state) => {
                ensure!(progressed.elapsed() < PATIENCE, "no progress for {PATIENCE:?}: {state}");
            }
            ControlFlow::Continue(state) => {
                seen.insert(state);
                progressed = Instant::now();
            }
        }
        std::thread::sleep(PAUSE);
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no client panics while it holds a lock")
}
