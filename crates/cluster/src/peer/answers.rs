//! Answers to requests that another node has forwarded: the loop queues them, and the connection's task sends them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use base::machine::StateMachine;
use base::{Mono, ShardId};
use parking_lot::Mutex;
use replica::Reply;
use tokio::sync::Notify;

/// The answers that go back on one connection.
pub(crate) struct Answers<S: StateMachine> {
    waiting: Mutex<Vec<(u64, Reply<S>)>>,
    /// Claims that wait for a task, by request number: the shard, and the id of the wait there.
    parked: Mutex<BTreeMap<u64, (ShardId, u64)>>,
    pub(crate) wake: Notify,
    closed: AtomicBool,
    /// When the last frame arrived on the connection.
    heard: AtomicU64,
}

impl<S: StateMachine> Answers<S> {
    pub(crate) fn new() -> Answers<S> {
        Answers {
            waiting: Mutex::new(Vec::new()),
            parked: Mutex::new(BTreeMap::new()),
            wake: Notify::new(),
            closed: AtomicBool::new(false),
            heard: AtomicU64::new(0),
        }
    }

    /// Queues an answer.
    ///
    /// # Errors
    /// The connection has ended; returns the reply.
    pub(crate) fn put(&self, request: u64, reply: Reply<S>) -> Result<(), Reply<S>> {
        let mut waiting = self.waiting.lock();
        if self.closed.load(Ordering::Relaxed) {
            return Err(reply);
        }
        let was_empty = waiting.is_empty();
        waiting.push((request, reply));
        drop(waiting);
        if was_empty {
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Takes all queued answers.
    pub(crate) fn take(&self) -> Vec<(u64, Reply<S>)> {
        let taken = std::mem::take(&mut *self.waiting.lock());
        if !taken.is_empty() {
            let mut parked = self.parked.lock();
            if !parked.is_empty() {
                parked.retain(|request, _| !taken.iter().any(|(answered, _)| answered == request));
            }
        }
        taken
    }

    pub(crate) fn on_heard(&self, now: Mono) {
        self.heard.store(now.0, Ordering::Relaxed);
    }

    /// When the last frame arrived, unless the connection has ended.
    pub(crate) fn heard(&self) -> Option<Mono> {
        (!self.is_closed()).then(|| Mono(self.heard.load(Ordering::Relaxed)))
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Relaxed)
    }

    /// Records that a request waits for a task.
    pub(crate) fn park(&self, request: u64, shard: ShardId, wait: u64) {
        self.parked.lock().insert(request, (shard, wait));
    }

    /// Forgets a waiting request that the other node has cancelled. Returns its shard and the id of its wait.
    pub(crate) fn unpark(&self, request: u64) -> Option<(ShardId, u64)> {
        self.parked.lock().remove(&request)
    }

    /// Closes the queue when the connection has ended. Returns the answers that were not sent and the waits to cancel.
    pub(crate) fn close(&self) -> (Vec<(u64, Reply<S>)>, Vec<(ShardId, u64)>) {
        let mut waiting = self.waiting.lock();
        self.closed.store(true, Ordering::Relaxed);
        let left = std::mem::take(&mut *waiting);
        drop(waiting);
        let mut parked = self.parked.lock();
        (left, std::mem::take(&mut *parked).into_values().collect())
    }
}
