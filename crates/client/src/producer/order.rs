//! Keeps the tasks of an ordering key in the order in which a producer has received them.
//!
//! Calls overtake each other. So only one task of a key is in flight: it has the key's *turn*, and the others wait here
//! until it has a result.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

use crate::error::Error;
use crate::hooks::Hooks;
use crate::lock::lock;
use crate::ordering::{Key, held_up, key_of, may_be_retried};
use crate::streams::Receipt;
use crate::task::NewTask;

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
    /// The keys that have a task in flight or are stopped.
    keys: Mutex<HashMap<Key, KeyState>>,
    /// Selects the errors that stop a key.
    stops_key: fn(&Error) -> bool,
    hooks: Hooks,
}

#[derive(Debug)]
enum KeyState {
    /// Has the tasks behind the one in flight.
    InFlight(VecDeque<QueuedTask>),
    Stopped,
}

/// The turn of a key. Dropping it carries out its sequel.
#[derive(Debug)]
pub(super) struct Turn {
    order: Arc<Order>,
    key: Key,
    sequel: Sequel,
}

/// What happens to a key after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sequel {
    /// The next task gets the turn.
    Continue,
    /// The waiting tasks fail. The caller can send them again.
    FailWaiting,
    /// The waiting tasks and all later ones fail.
    Stop,
}

impl Order {
    pub(super) fn new(
        sendable: mpsc::UnboundedSender<QueuedTask>,
        stops_key: fn(&Error) -> bool,
        hooks: Hooks,
    ) -> Arc<Order> {
        Arc::new(Order { sendable, keys: Mutex::default(), stops_key, hooks })
    }

    /// Passes the task on, at once or after the earlier tasks of its key.
    pub(super) fn admit(self: &Arc<Order>, queued: QueuedTask) {
        let key = key_of(&queued.task);
        if let Some(key) = &key {
            let mut keys = lock(&self.keys);
            match keys.get_mut(key) {
                Some(KeyState::InFlight(behind)) => return behind.push_back(queued),
                Some(KeyState::Stopped) => {
                    drop(keys);
                    return queued.conclude(&self.hooks, Err(held_up()));
                }
                None => keys.insert(key.clone(), KeyState::InFlight(VecDeque::new())),
            };
        }
        self.release(queued, key);
    }

    fn release(self: &Arc<Order>, queued: QueuedTask, key: Option<Key>) {
        let turn = key.map(|key| Box::new(Turn { order: self.clone(), key, sequel: Sequel::FailWaiting }));
        // If the runtime is shutting down, the ticket returns an error.
        let _ = self.sendable.send(QueuedTask { turn, ..queued });
    }
}

impl Turn {
    fn end<T>(mut self, result: &Result<T, Error>) {
        self.sequel = match result {
            Err(error) if (self.order.stops_key)(error) => Sequel::Stop,
            Err(error) if may_be_retried(error) => Sequel::FailWaiting,
            _ => Sequel::Continue,
        };
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let (key, mut keys) = (std::mem::take(&mut self.key), lock(&self.order.keys));
        if self.sequel == Sequel::Continue
            && let Some(KeyState::InFlight(behind)) = keys.get_mut(&key)
            && let Some(next) = behind.pop_front()
        {
            drop(keys);
            return self.order.release(next, Some(key));
        }
        let state = if self.sequel == Sequel::Stop { keys.insert(key, KeyState::Stopped) } else { keys.remove(&key) };
        drop(keys);
        if let Some(KeyState::InFlight(behind)) = state {
            behind.into_iter().for_each(|queued| queued.conclude(&self.order.hooks, Err(held_up())));
        }
    }
}
