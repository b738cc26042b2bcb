//! The timeouts that close a stuck connection.
//!
//! Each connection records its activity. One task per thread checks every second whether a connection has exceeded a
//! timeout. A timer for each request would cost more than the request itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

use crate::footprint::{Candidate, Footprint};
use crate::options::Options;

/// Interval between checks of all connections.
const POLL_INTERVAL: Duration = Duration::from_millis(1_000);
/// The server closes a connection if the client does not read a response for this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The activity of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConnectionState {
    /// Waiting for a request.
    Idle,
    /// Reading the head of a request.
    Head,
    /// Serving a request. Its body and its wait have limits of their own.
    Serving,
}

/// The state of a connection that the watcher checks. Times are milliseconds since the thread started, as the watcher
/// last read the clock. This is precise enough, because the limits are seconds.
pub(crate) struct Watched {
    /// The activity in the lowest two bits, and its start time in the others.
    state: AtomicU64,
    /// Number of requests being served. HTTP/2 serves several at a time.
    serving: AtomicUsize,
    /// The time since which the client has not read the response, or 0 if it reads.
    stuck: AtomicU64,
    /// The same for the replies of streams. A client can stop reading them while the connection has other traffic.
    unread: AtomicU64,
    clock: Arc<AtomicU64>,
    opened: Instant,
    pub(crate) footprint: Footprint,
    /// Closes the connection immediately.
    pub(crate) close: Order,
    /// Closes the connection after the requests that it serves.
    pub(crate) finish: Order,
}

/// An order to the task of a connection. The task checks it whenever it runs, so this takes no lock, unlike Tokio's
/// `Notify`.
#[derive(Default)]
pub(crate) struct Order {
    is_given: AtomicBool,
    task: AtomicWaker,
}

impl Order {
    pub(crate) fn give(&self) {
        self.is_given.store(true, Ordering::Release);
        self.task.wake();
    }

    pub(crate) fn given(&self) -> impl Future<Output = ()> {
        std::future::poll_fn(|context| {
            self.task.register(context.waker());
            if self.is_given.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

impl Watched {
    pub(crate) fn set(&self, state: ConnectionState) {
        let now = self.clock.load(Ordering::Relaxed);
        self.state.store(now << 2 | state as u64, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> (ConnectionState, u64) {
        let bits = self.state.load(Ordering::Relaxed);
        let state = match bits & 3 {
            0 => ConnectionState::Idle,
            1 => ConnectionState::Head,
            _ => ConnectionState::Serving,
        };
        (state, bits >> 2)
    }

    /// Records whether the socket has taken a write.
    pub(crate) fn on_write(&self, is_taken: bool) {
        match (is_taken, self.stuck.load(Ordering::Relaxed)) {
            (false, 0) => self.stuck.store(self.clock.load(Ordering::Relaxed), Ordering::Relaxed),
            (true, 1..) => self.stuck.store(0, Ordering::Relaxed),
            _ => {}
        }
    }
}

/// The connections of one thread.
pub(crate) struct Connections {
    open: Mutex<BTreeMap<u64, Arc<Watched>>>,
    next: AtomicU64,
    began: Instant,
    clock: Arc<AtomicU64>,
}

impl Connections {
    pub(crate) fn new() -> Connections {
        Connections {
            open: Mutex::default(),
            next: AtomicU64::new(0),
            began: Instant::now(),
            // Not 0, because `stuck` uses 0 for a client that reads.
            clock: Arc::new(AtomicU64::new(1)),
        }
    }

    /// Closes connections that exceed a timeout. Never returns.
    pub(crate) async fn watch(self: Arc<Self>, options: Arc<Options>) {
        // Check more often if the configured timeout is short.
        let interval = POLL_INTERVAL.min(options.header_timeout / 4).max(Duration::from_millis(10));
        loop {
            tokio::time::sleep(interval).await;
            let now = 1 + self.began.elapsed().as_millis() as u64;
            self.clock.store(now, Ordering::Relaxed);
            for connection in self.open.lock().values() {
                let (state, since) = connection.get();
                let longest = match state {
                    ConnectionState::Idle => options.idle_timeout.as_millis() as u64,
                    ConnectionState::Head => options.header_timeout.as_millis() as u64,
                    ConnectionState::Serving => u64::MAX,
                };
                let is_unread = [&connection.stuck, &connection.unread].into_iter().any(|since| {
                    let since = since.load(Ordering::Relaxed);
                    since != 0 && now.saturating_sub(since) > WRITE_TIMEOUT.as_millis() as u64
                });
                if is_unread || now.saturating_sub(since) > longest {
                    connection.close.give();
                }
            }
        }
    }

    /// Closes the connections that have waited for a request for longer than `longest`.
    pub(crate) fn close_idle(&self, longest: Duration) {
        let now = self.clock.load(Ordering::Relaxed);
        for connection in self.open.lock().values() {
            let (state, since) = connection.get();
            if state == ConnectionState::Idle && now.saturating_sub(since) > longest.as_millis() as u64 {
                connection.close.give();
            }
        }
    }

    /// Closes every connection after the requests that it serves, and waits until all are closed.
    pub(crate) async fn close_all(&self) {
        loop {
            {
                let open = self.open.lock();
                if open.is_empty() {
                    return;
                }
                // Repeat this in each round, because a connection that was just accepted may appear late.
                open.values().for_each(|connection| connection.finish.give());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    pub(crate) fn enter(&self) -> (u64, Arc<Watched>) {
        let watched = Arc::new(Watched {
            state: AtomicU64::new(0),
            serving: AtomicUsize::new(0),
            stuck: AtomicU64::new(0),
            unread: AtomicU64::new(0),
            clock: self.clock.clone(),
            opened: Instant::now(),
            footprint: Footprint::default(),
            close: Order::default(),
            finish: Order::default(),
        });
        watched.set(ConnectionState::Idle);
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        self.open.lock().insert(number, watched.clone());
        (number, watched)
    }

    /// Returns the connections that were not ordered to close.
    pub(crate) fn candidates(&self) -> Vec<Candidate<Arc<Watched>>> {
        let open = self.open.lock();
        let staying = open.values().filter(|connection| !connection.close.is_given.load(Ordering::Acquire));
        let candidate = |connection: &Arc<Watched>| {
            let requests = connection.serving.load(Ordering::Relaxed);
            let reads = [&connection.stuck, &connection.unread].iter().all(|since| since.load(Ordering::Relaxed) == 0);
            Candidate {
                connection: connection.clone(),
                bytes: connection.footprint.bytes(requests),
                opened: connection.opened,
                is_working: requests > 0 && reads,
            }
        };
        staying.map(candidate).collect()
    }

    /// Forgets a connection that has closed.
    pub(crate) fn leave(&self, number: u64) {
        self.open.lock().remove(&number);
    }
}

/// Counts a request as being served until this value is dropped. That also happens when the client resets the request.
pub(crate) struct Serving(Arc<Watched>);

impl Serving {
    pub(crate) fn begin(watched: Arc<Watched>) -> Serving {
        watched.serving.fetch_add(1, Ordering::Relaxed);
        watched.set(ConnectionState::Serving);
        Serving(watched)
    }

    /// The connection has `bytes` more to send.
    pub(crate) fn responds(&self, bytes: usize) {
        self.0.footprint.on_response(bytes);
    }

    /// A reply of a stream waits for the client.
    pub(crate) fn awaits_client(&self) {
        self.0.unread.store(self.0.clock.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    /// The client can take the next reply of a stream.
    pub(crate) fn client_reads(&self) {
        self.0.unread.store(0, Ordering::Relaxed);
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        if self.0.serving.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.0.set(ConnectionState::Idle);
            self.0.footprint.on_idle();
        }
    }
}
