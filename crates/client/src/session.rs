//! The producer session, which makes a repeated creation harmless without a key per task on the server.
//!
//! A task without an idempotency key gets the key `codeq-session:SESSION:SEQUENCE:FLOOR`. The floor is the lowest
//! sequence that the client may still send, so the server forgets all below it. A debounced task has its own key, and
//! gets the session's in the field `sessionKey`.
//!
//! A copy of the process, such as one from a memory snapshot, has the same session. So a sequence consists of the count
//! of its task and 32 random bits.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use api::Code;

use crate::error::Error;
use crate::key::random_bits;
use crate::lock::lock;
use crate::task::NewTask;

/// The beginning of each key of a session.
pub(crate) const KEY_PREFIX: &str = "codeq-session:";

/// Counts are below this number, so that sequences are below 2⁵³.
const COUNT_END: u64 = 1 << 21;

/// Numbers the tasks that a process sends to one cluster.
#[derive(Default)]
pub(crate) struct ProducerSession {
    /// `None` until a task needs the session, so that copies of the process draw different ids.
    sequences: Mutex<Option<Sequences>>,
}

struct Sequences {
    id: Arc<str>,
    next: u64,
    /// The first count of each call that has not ended.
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
    /// Gives a key to each task of one call that has none, or is debounced.
    pub(crate) fn add_keys(&self, tasks: &mut [NewTask]) -> Unsettled<'_> {
        let (id, first, floor) = self.reserve(tasks.len().max(1) as u64);
        let (start, end) = (format!("{KEY_PREFIX}{id}:"), format!(":{}", floor << u32::BITS));
        let random = u64::from(random_bits());
        for (task, count) in tasks.iter_mut().zip(first..) {
            let sequence = (count << u32::BITS) + random;
            let key = || [start.as_str(), &sequence.to_string(), &end].concat();
            match task.extra.as_mut().filter(|extra| extra.idempotency_mode.is_some()) {
                None => task.idempotency_key.get_or_insert_with(key),
                Some(extra) => {
                    extra.session_key = (extra.idempotency_mode.as_deref() == Some("debounce")).then(key);
                    // A mode applies to ordinary keys only.
                    task.idempotency_key.get_or_insert_with(crate::key::ascending)
                }
            };
        }
        Unsettled { session: self, id, first, is_settled: false }
    }

    /// Returns the session, the first of `count` new counts, and the lowest unsettled one.
    fn reserve(&self, count: u64) -> (Arc<str>, u64, u64) {
        let mut current = lock(&self.sequences);
        let with_room = current.take().filter(|sequences| sequences.next + count <= COUNT_END);
        let sequences = current.insert(with_room.unwrap_or_else(Sequences::new));
        let first = sequences.next;
        let floor = sequences.unsettled.first().copied().unwrap_or(first);
        sequences.next += count;
        sequences.unsettled.insert(first);
        (sequences.id.clone(), first, floor)
    }
}

impl NewTask {
    /// Makes a request with this task safe to repeat with [`Client::send`](crate::Client::send): a task without an
    /// idempotency key, or a debounced one, gets the key of a new producer session. Call it after all other methods.
    /// [`Client::create`](crate::Client::create) needs no such call.
    #[must_use]
    pub fn in_new_session(mut self) -> NewTask {
        drop(ProducerSession::default().add_keys(std::slice::from_mut(&mut self)));
        self
    }
}

/// Returns a task that [`Unsettled::conclude`] has named, without the key that the session has given it.
pub(crate) fn without_key(task: NewTask) -> NewTask {
    let has_own_key = task.extra().session_key.is_some();
    NewTask { idempotency_key: task.idempotency_key.filter(|_| has_own_key), ..task }
}

impl Sequences {
    fn new() -> Sequences {
        Sequences { id: crate::key::ascending().into(), next: 1, unsettled: BTreeSet::new() }
    }
}

impl Unsettled<'_> {
    /// Ends the call with the results of its tasks. Returns the indexes of those that need a new key, because a copy of
    /// the process uses the session. If such a task is `maybe_done`, its result becomes an unknown outcome instead.
    pub(crate) fn conclude<T>(
        self,
        tasks: &[NewTask],
        results: &mut [Result<T, Error>],
        maybe_done: &[bool],
    ) -> Vec<usize> {
        let (mut again, mut is_definite) = (Vec::new(), true);
        for (index, result) in results.iter_mut().enumerate() {
            let Err(error) = result else { continue };
            if self.shows_copy(&tasks[index], error) {
                if maybe_done[index] {
                    *error = Error::Unknown(format!("a copy of this process has used its producer session: {error}"));
                } else {
                    again.push(index);
                }
            }
            is_definite &= error.is_definite();
        }
        self.settle(is_definite && again.is_empty());
        again
    }

    fn shows_copy(&self, task: &NewTask, error: &Error) -> bool {
        let key = task.extra().session_key.as_ref().or(task.idempotency_key.as_ref());
        let rest = key.and_then(|key| key.strip_prefix(KEY_PREFIX));
        rest.is_some_and(|rest| rest.starts_with(&*self.id))
            && (error.is(Code::SequenceSettled) || error.is(Code::IdempotencyConflict))
    }

    fn settle(mut self, keeps_session: bool) {
        self.is_settled = keeps_session;
    }
}

impl Drop for Unsettled<'_> {
    fn drop(&mut self) {
        let mut current = lock(&self.session.sequences);
        let Some(sequences) = current.as_mut().filter(|sequences| sequences.id == self.id) else { return };
        if self.is_settled {
            sequences.unsettled.remove(&self.first);
        } else {
            *current = None;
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

    /// Begins a call with two tasks. Returns the counts in their keys as `SEQUENCE:FLOOR`.
    fn call(session: &ProducerSession) -> ([String; 2], Unsettled<'_>) {
        let mut tasks = [task(), task()];
        let unsettled = session.add_keys(&mut tasks);
        let start = format!("{KEY_PREFIX}{}:", unsettled.id);
        let counts = |task: NewTask| {
            let numbers = task.idempotency_key.expect("it has a key").replace(&start, "");
            let numbers: Vec<u64> = numbers.split(':').map(|number| number.parse().expect("a number")).collect();
            assert_eq!(numbers[1] as u32, 0, "the floor has no random part");
            format!("{}:{}", numbers[0] >> 32, numbers[1] >> 32)
        };
        (tasks.map(counts), unsettled)
    }

    fn settled_call(session: &ProducerSession) -> [String; 2] {
        let (keys, unsettled) = call(session);
        unsettled.settle(true);
        keys
    }

    #[test]
    fn an_unknown_outcome_begins_a_new_session() {
        let session = ProducerSession::default();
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
        let session = ProducerSession::default();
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

    fn session_at(next: u64) -> ProducerSession {
        ProducerSession {
            sequences: Mutex::new(Some(Sequences { id: "same".into(), next, unsettled: BTreeSet::new() })),
        }
    }

    #[test]
    fn copies_of_a_session_make_different_keys() {
        let [mut one, mut other] = [[task()], [task()]];
        drop(session_at(7).add_keys(&mut one));
        drop(session_at(7).add_keys(&mut other));
        assert_ne!(one[0].idempotency_key, other[0].idempotency_key);
    }

    #[test]
    fn a_new_session_begins_after_the_last_count() {
        let session = session_at(COUNT_END - 2);
        assert_eq!(settled_call(&session), ["2097150:2097150", "2097151:2097150"]);
        assert_eq!(settled_call(&session), ["1:1", "2:1"]);
    }

    #[test]
    fn own_keys_and_modes_are_outside_the_session() {
        let mut tasks = [task().idempotency_key("own"), task().idempotency_mode(IdempotencyMode::Replace)];
        drop(ProducerSession::default().add_keys(&mut tasks));
        let [own, generated] = tasks.map(|task| task.idempotency_key.expect("it has a key"));
        assert_eq!((own.as_str(), generated.len()), ("own", 32));
    }

    #[test]
    fn a_debounced_task_keeps_its_key_beside_that_of_the_session() {
        let mut tasks = [task().idempotency_key("own").debounced()];
        drop(session_at(7).add_keys(&mut tasks));
        let [debounced] = tasks.map(without_key);
        assert_eq!(debounced.idempotency_key.as_deref(), Some("own"));
        assert!(debounced.extra().session_key.as_ref().is_some_and(|key| key.starts_with("codeq-session:same:")));
    }
}
