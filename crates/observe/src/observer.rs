//! The interface between the state machine and those who follow it.

use queue::Signal;

/// Receives the signals of applied entries.
pub trait Observer: Send + Sync {
    /// Runs on a thread that applies entries, so it must do little work and never wait.
    fn observe(&self, signals: &[Signal]);
}
