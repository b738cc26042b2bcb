//! The producer session, which makes a repeated creation harmless without a key per task on the server.
//!
//! A task without an idempotency key gets the key `codeq-session:SESSION:SEQUENCE:FLOOR`. The floor is the lowest
//! sequence that the client may still send, so the server forgets all below it. An older server takes the text for an
//! ordinary key.

use std::collections::BTreeSet;
use std::sync::Mutex;

use crate::lock::lock;
use crate::task::NewTask;

/// The beginning of each key of a session.
pub(crate) const KEY_PREFIX: &str = "codeq-session:";

/// Numbers the tasks of one client.
pub(crate) struct ProducerSession {
    id: String,
    sequences: Mutex<Sequences>,
}

struct Sequences {
    next: u64,
    /// The first sequence of each call that has not ended.
    unsettled: BTreeSet<u64>,
}

/// Holds the floor below the tasks of one call. Drop it when the call will not be sent again. That includes a call with
/// an unknown outcome, because this SDK does not show generated keys to its caller.
#[must_use]
pub(crate) struct Unsettled<'a> {
    session: &'a ProducerSession,
    first: u64,
}

impl ProducerSession {
    pub(crate) fn new() -> ProducerSession {
        let sequences = Sequences { next: 1, unsettled: BTreeSet::new() };
        ProducerSession { id: crate::key::ascending(), sequences: Mutex::new(sequences) }
    }

    /// Gives a key to each task of one call that has none.
    pub(crate) fn add_keys(&self, tasks: &mut [NewTask]) -> Unsettled<'_> {
        let (first, floor) = self.reserve(tasks.len().max(1) as u64);
        for (task, sequence) in tasks.iter_mut().zip(first..) {
            task.idempotency_key.get_or_insert_with(|| match task.extra.idempotency_mode {
                // A mode applies to ordinary keys only.
                Some(_) => crate::key::ascending(),
                None => format!("{KEY_PREFIX}{}:{sequence}:{floor}", self.id),
            });
        }
        Unsettled { session: self, first }
    }

    /// Returns the first of `count` new sequences, and the floor.
    fn reserve(&self, count: u64) -> (u64, u64) {
        let mut sequences = lock(&self.sequences);
        let first = sequences.next;
        let floor = sequences.unsettled.first().copied().unwrap_or(first);
        sequences.next += count;
        sequences.unsettled.insert(first);
        (first, floor)
    }
}

impl Drop for Unsettled<'_> {
    fn drop(&mut self) {
        lock(&self.session.sequences).unsettled.remove(&self.first);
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
        let start = format!("{KEY_PREFIX}{}:", session.id);
        (tasks.map(|task| task.idempotency_key.expect("it has a key").replace(&start, "")), unsettled)
    }

    #[test]
    fn the_floor_waits_for_the_oldest_call() {
        let session = ProducerSession::new();
        let (keys, oldest) = call(&session);
        assert_eq!(keys, ["1:1", "2:1"]);
        assert_eq!(call(&session).0, ["3:1", "4:1"]);
        let (keys, third) = call(&session);
        assert_eq!(keys, ["5:1", "6:1"]);
        drop(oldest);
        assert_eq!(call(&session).0, ["7:5", "8:5"]);
        drop(third);
        assert_eq!(call(&session).0, ["9:9", "10:9"]);
    }

    #[test]
    fn own_keys_and_modes_are_outside_the_session() {
        let mut tasks = [task().idempotency_key("own"), task().idempotency_mode(IdempotencyMode::Replace)];
        drop(ProducerSession::new().add_keys(&mut tasks));
        let [own, generated] = tasks.map(|task| task.idempotency_key.expect("it has a key"));
        assert_eq!((own.as_str(), generated.len()), ("own", 32));
    }
}
