//! Where the requests of a node go, and where their replies return.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::Millis;
use base::machine::StateMachine;
use parking_lot::Mutex;
use replica::Wait;

use crate::config::Compensate;
use crate::requests::compensations::Compensations;
use crate::requests::replies::ReplyQueue;
use crate::requests::routes::Routes;

pub(crate) struct RequestState<S: StateMachine> {
    pub(crate) routes: Routes,
    pub(crate) lanes: Mutex<Vec<Arc<ReplyQueue<S>>>>,
    pub(super) compensate: Compensate<S>,
    pub(super) compensations: Compensations<S>,
    next_wait: AtomicU64,
}

impl<S: StateMachine> RequestState<S> {
    pub(crate) fn new(shards: u16, compensate: Compensate<S>) -> RequestState<S> {
        RequestState {
            routes: Routes::new(shards),
            lanes: Mutex::default(),
            compensate,
            compensations: Compensations::new(),
            next_wait: AtomicU64::new(1),
        }
    }

    pub(crate) fn new_wait(&self, up_to: Millis) -> Wait {
        Wait { id: self.next_wait.fetch_add(1, Ordering::Relaxed), up_to }
    }
}
