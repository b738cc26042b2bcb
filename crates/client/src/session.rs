//! The producer session, which makes a repeated creation harmless without a key per task on the server.
//!
//! A task without an idempotency key gets the key `codeq-session:SESSION:SEQUENCE:FLOOR`. The floor is the lowest
//! sequence that the client may still send, so the server forgets all below it. An older server takes the text for an
//! ordinary key.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use crate::lock::lock;
use crate::task::NewTask;

/// The beginning of each key of a session.
pub(crate) const KEY_PREFIX: &str = "codeq-session:";

/// Numbers the tasks of one client.
pub(crate) struct ProducerSession {
    sequences: Mutex<Sequences>,
}

struct Sequences {
    id: Arc<str>,
    next: u64,
    /// The first sequence of each call that has not ended.
    unsettled: BTreeSet<u64>,
}

/// Holds the floor below the tasks of one call. If it is dropped without [`Unsettled::settle`], the outcome of the call
/// is unknown. The floor then never passes its tasks, and later tasks get a new session.
#[must_use]
pub(crate) struct Unsettled<'a> {
    session: &'a ProducerSession,
    id: Arc<str>,
    first: u64,
    is_settled: bool,
}

impl ProducerSession {
    pub(crate) fn new() -> ProducerSession {
        ProducerSession { sequences: Mutex::new(Sequences::new()) }
    }

    /// Gives a key to each task of one call that has none.
    pub(crate) fn add_keys(&self, tasks: &mut [NewTask]) -> Unsettled<'_> {
        let (id, first, floor) = self.reserve(tasks.len().max(1) as u64);
        let (start, end) = (format!("{KEY_PREFIX}{id}:"), format!(":{floor}"));
        for (task, sequence) in tasks.iter_mut().zip(first..) {
            task.idempotency_key.get_or_insert_with(|| match task.extra.idempotency_mode {
                // A mode applies to ordinary keys only.
                Some(_) => crate::key::ascending(),
                None => [start.as_str(), &sequence.to_string(), &end].concat(),
            });
        }
        Unsettled { session: self, id, first, is_settled: false }
    }

    /// Returns the session, the first of `count` new sequences, and the floor.
    fn reserve(&self, count: u64) -> (Arc<str>, u64, u64) {
        let mut sequences = lock(&self.sequences);
        let first = sequences.next;
        let floor = sequences.unsettled.first().copied().unwrap_or(first);
        sequences.next += count;
        sequences.unsettled.insert(first);
        (sequences.id.clone(), first, floor)
    }
}

impl Sequences {
    fn new() -> Sequences {
        Sequences { id: crate::key::ascending().into(), next: 1, unsettled: BTreeSet::new() }
    }
}

impl Unsettled<'_> {
    /// Ends the call. `is_definite` says whether all its tasks have a definite answer.
    pub(crate) fn settle(mut self, is_definite: bool) {
        self.is_settled = is_definite;
    }
}

impl Drop for Unsettled<'_> {
    fn drop(&mut self) {
        let mut sequences = lock(&self.session.sequences);
        if sequences.id != self.id {
            return;
        }
        if self.is_settled {
            sequences.unsettled.remove(&self.first);
        } else {
            *sequences = Sequences::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::task::IdempotencyMode;

    fn task() -> NewTask {
        NewTask::new("mail", &1).expect("it is JSON")
    }

    /// Begins a call with two tasks. Returns their keys as `SEQUENCE:FLOOR`.
    fn call(session: &ProducerSession) -> ([String; 2], Unsettled<'_>) {
        let mut tasks = [task(), task()];
        let unsettled = session.add_keys(&mut tasks);
        let start = format!("{KEY_PREFIX}{}:", unsettled.id);
        (tasks.map(|task| task.idempotency_key.expect("it has a key").replace(&start, "")), unsettled)
    }

    fn settled_call(session: &ProducerSession) -> [String; 2] {
        let (keys, unsettled) = call(session);
        unsettled.settle(true);
        keys
    }

    #[test]
    fn an_unknown_outcome_begins_a_new_session() {
        let session = ProducerSession::new();
        let [(_, earlier), (_, unknown)] = [call(&session), call(&session)];
        drop(unknown);
        let (keys, later) = call(&session);
        assert_eq!(keys, ["1:1", "2:1"]);
        assert_ne!(later.id, earlier.id);
        earlier.settle(true);
        assert_eq!(settled_call(&session), ["3:1", "4:1"]);
    }

    #[test]
    fn the_floor_waits_for_the_oldest_call() {
        let session = ProducerSession::new();
        let (keys, oldest) = call(&session);
        assert_eq!(keys, ["1:1", "2:1"]);
        assert_eq!(settled_call(&session), ["3:1", "4:1"]);
        let (keys, third) = call(&session);
        assert_eq!(keys, ["5:1", "6:1"]);
        oldest.settle(true);
        assert_eq!(settled_call(&session), ["7:5", "8:5"]);
        third.settle(true);
        assert_eq!(settled_call(&session), ["9:9", "10:9"]);
    }

    #[test]
    fn own_keys_and_modes_are_outside_the_session() {
        let mut tasks = [task().idempotency_key("own"), task().idempotency_mode(IdempotencyMode::Replace)];
        drop(ProducerSession::new().add_keys(&mut tasks));
        let [own, generated] = tasks.map(|task| task.idempotency_key.expect("it has a key"));
        assert_eq!((own.as_str(), generated.len()), ("own", 32));
    }
}
