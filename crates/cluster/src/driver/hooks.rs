//! The hooks, as the loop and its pool call them.

use std::sync::Arc;

use base::machine::StateMachine;
use parking_lot::Mutex;

use crate::config::Observe;

/// The hooks of the main loop.
pub(crate) struct LoopHooks<S: StateMachine> {
    pub(crate) prepare: Box<dyn Fn(&mut S) + Send>,
    pub(crate) observe: Arc<SharedObserver<S>>,
}

/// The hook for signals, for all threads that apply entries. It runs on one of them at a time.
pub(crate) struct SharedObserver<S: StateMachine>(Mutex<Observe<S>>);

impl<S: StateMachine> SharedObserver<S> {
    pub(crate) fn new(observe: Observe<S>) -> Arc<SharedObserver<S>> {
        Arc::new(SharedObserver(Mutex::new(observe)))
    }

    /// Passes the signals to the hook, and drops those that it leaves.
    pub(crate) fn take(&self, signals: &mut Vec<S::Signal>) {
        if !signals.is_empty() {
            (self.0.lock())(signals);
            signals.clear();
        }
    }
}
