//! Keeps the tasks of an ordering key in the order in which a producer has received them.
//!
//! Calls overtake each other, and a server can refuse one task of a call for now and accept the next one. So only one
//! task of a key is in flight: it has the key's *turn*, and the others wait here until it has a result.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::error::Error;
use crate::hooks::Hooks;
use crate::lock::lock;
use crate::streams::Receipt;
use crate::task::NewTask;

/// A queue and an ordering key.
type Key = (String, String);

/// What a ticket receives.
pub(super) type Outcome = Result<Box<(Receipt, NewTask)>, Error>;

#[derive(Debug)]
pub(super) struct QueuedTask {
    pub(super) task: NewTask,
    pub(super) ticket: oneshot::Sender<Outcome>,
    pub(super) permit: OwnedSemaphorePermit,
    /// Only while a task with an ordering key is in flight.
    pub(super) turn: Option<Box<Turn>>,
}

impl QueuedTask {
    pub(super) fn conclude(self, hooks: &Hooks, result: Result<Receipt, Error>) {
        let QueuedTask { task, ticket, permit, turn } = self;
        if let Some(turn) = turn {
            turn.end(&result);
        }
        let result = hooks.after_receipt(&task, result);
        // The send fails if the caller dropped the ticket.
        let _ = ticket.send(result.map(|receipt| Box::new((receipt, task))));
        drop(permit);
    }
}

/// The entrance to the tasks that a producer can send.
#[derive(Debug)]
pub(super) struct Order {
    sendable: mpsc::UnboundedSender<QueuedTask>,
    /// Each key that has a task in flight, with the tasks behind it.
    waiting: Mutex<HashMap<Key, VecDeque<QueuedTask>>>,
    hooks: Hooks,
}

/// The turn of a key. Dropping it passes it to the next task if it is settled, and otherwise fails the waiting tasks.
#[derive(Debug)]
pub(super) struct Turn {
    order: Arc<Order>,
    key: Key,
    is_settled: bool,
}

impl Order {
    pub(super) fn new(sendable: mpsc::UnboundedSender<QueuedTask>, hooks: Hooks) -> Arc<Order> {
        Arc::new(Order { sendable, waiting: Mutex::default(), hooks })
    }

    /// Passes the task on, at once or after the earlier tasks of its key.
    pub(super) fn admit(self: &Arc<Order>, queued: QueuedTask) {
        let key = key_of(&queued.task);
        if let Some(key) = &key {
            match lock(&self.waiting).entry(key.clone()) {
                Entry::Occupied(mut behind) => return behind.get_mut().push_back(queued),
                Entry::Vacant(free) => free.insert(VecDeque::new()),
            };
        }
        self.release(queued, key);
    }

    fn release(self: &Arc<Order>, queued: QueuedTask, key: Option<Key>) {
        let turn = key.map(|key| Box::new(Turn { order: self.clone(), key, is_settled: false }));
        // If the runtime is shutting down, the ticket returns an error.
        let _ = self.sendable.send(QueuedTask { turn, ..queued });
    }
}

impl Turn {
    /// Ends the turn. Later tasks follow one that exists or is invalid, but not one that the caller may send again.
    fn end<T>(mut self, result: &Result<T, Error>) {
        self.is_settled = !matches!(result, Err(Error::Unavailable(_) | Error::Unknown(_)));
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut waiting = lock(&self.order.waiting);
        if self.is_settled
            && let Some(next) = waiting.get_mut(&self.key).and_then(VecDeque::pop_front)
        {
            drop(waiting);
            return self.order.release(next, Some(std::mem::take(&mut self.key)));
        }
        let behind = waiting.remove(&self.key).unwrap_or_default();
        drop(waiting);
        for queued in behind {
            let why = "the client has not sent this task, because an earlier one of its ordering key failed";
            queued.conclude(&self.order.hooks, Err(Error::Unavailable(why.into())));
        }
    }
}

fn key_of(task: &NewTask) -> Option<Key> {
    let extra = task.extra.as_deref()?;
    // The server orders debounced tasks by their idempotency key.
    let debounced = task.idempotency_key.as_ref().filter(|_| extra.idempotency_mode.as_deref() == Some("debounce"));
    let key = debounced.or(extra.ordering_key.as_ref()).filter(|key| !key.is_empty())?;
    Some((task.command.trim().to_lowercase(), key.clone()))
}
