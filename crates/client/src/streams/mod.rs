//! gRPC streams. Producers and workers use them where the server offers them, because a stream costs less than a
//! request for each batch.
//!
//! A stream only takes work off the HTTP calls; it replaces none of them. The client sends everything that a stream
//! does not settle over HTTP too: refused tasks and reports, and those whose acknowledgement was lost. Idempotency keys
//! and lease tokens make that safe. So errors, retries and the choice of the server are the same with and without
//! streams.
//!
//! Reading order: `open` (one open stream), then its two services: `producer` and `worker`.

mod open;
mod producer;
mod worker;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::Instant;

use crate::lock::lock;
use crate::servers::Servers;
pub(crate) use open::{Identity, NoReply, OpenStream, Service};
pub(crate) use producer::{ProducerService, Receipt};
pub(crate) use worker::{Claimed, WorkerService};

/// Time between two attempts to open a stream. Longer than an attempt takes.
const REOPEN_DELAY: Duration = Duration::from_secs(10);

/// Number of tasks or results in a message at most.
pub(crate) const MESSAGE_BATCH_MAX: usize = 256;

/// The stream of a producer or a worker.
pub(crate) struct Stream<S: Service> {
    servers: Arc<Servers>,
    slot: Arc<Mutex<Slot<S>>>,
    identity: Arc<Identity>,
}

enum Slot<S: Service> {
    Open(Arc<OpenStream<S>>),
    /// There is none until this time, unless the running attempt succeeds.
    Closed {
        until: Option<Instant>,
    },
}

impl<S: Service> Clone for Stream<S> {
    fn clone(&self) -> Stream<S> {
        Stream { servers: self.servers.clone(), slot: self.slot.clone(), identity: self.identity.clone() }
    }
}

impl<S: Service> Stream<S> {
    pub(crate) fn new(servers: Arc<Servers>, identity: Identity) -> Stream<S> {
        Stream { servers, slot: Arc::new(Mutex::new(Slot::Closed { until: None })), identity: identity.into() }
    }

    /// Opens the stream if the server offers it.
    pub(crate) async fn open(&self) {
        *lock(&self.slot) = Slot::Closed { until: Some(Instant::now() + REOPEN_DELAY) };
        if let Some(open_stream) = OpenStream::open(self.servers.clone(), &self.identity).await {
            *lock(&self.slot) = Slot::Open(Arc::new(open_stream));
        }
    }

    /// Returns the stream if it is open. Otherwise, opens it in the background, so that no call waits for it.
    pub(crate) fn get(&self) -> Option<Arc<OpenStream<S>>> {
        let mut slot = lock(&self.slot);
        match &*slot {
            Slot::Open(open_stream) if open_stream.is_open() => return Some(open_stream.clone()),
            Slot::Closed { until: Some(until) } if Instant::now() < *until => return None,
            _ => {}
        }
        *slot = Slot::Closed { until: Some(Instant::now() + REOPEN_DELAY) };
        let stream = self.clone();
        tokio::spawn(async move { stream.open().await });
        None
    }

    /// Like [`Stream::get`], but gives up a stream to another server, or with another token, than an HTTP call would
    /// use. `longest` limits each probe.
    pub(crate) async fn probed(&self, longest: Duration) -> Option<Arc<OpenStream<S>>> {
        let open_stream = self.get()?;
        if self.servers.authorization().ok()? != open_stream.authorization {
            // Callers with different tokens must not open a new stream for each call.
            *lock(&self.slot) = Slot::Closed { until: Some(Instant::now() + REOPEN_DELAY) };
            return None;
        }
        let server = self.servers.choose(&[], longest.min(self.servers.connect_timeout)).await.ok()?;
        if server == open_stream.server {
            return Some(open_stream);
        }
        *lock(&self.slot) = Slot::Closed { until: None };
        None
    }

    /// Returns the stream if it is open.
    pub(crate) fn opened(&self) -> Option<Arc<OpenStream<S>>> {
        match &*lock(&self.slot) {
            Slot::Open(open_stream) if open_stream.is_open() => Some(open_stream.clone()),
            _ => None,
        }
    }
}
