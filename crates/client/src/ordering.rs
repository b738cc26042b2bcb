//! What [`Client::create_all`](crate::Client::create_all) and a producer share to keep the order of an ordering key.
//!
//! A server can refuse one task of a call for now and accept the next one. So a call has at most one task of a key, and
//! the next task of that key waits for its result.

use std::collections::HashMap;

use crate::error::Error;
use crate::task::NewTask;

/// A queue and an ordering key.
pub(crate) type Key = (String, String);

pub(crate) fn key_of(task: &NewTask) -> Option<Key> {
    let extra = task.extra.as_deref()?;
    // The server orders debounced tasks by their idempotency key.
    let debounced = task.idempotency_key.as_ref().filter(|_| extra.idempotency_mode.as_deref() == Some("debounce"));
    let key = debounced.or(extra.ordering_key.as_ref()).filter(|key| !key.is_empty())?;
    Some((task.command.trim().to_lowercase(), key.clone()))
}

/// Whether the caller may send the task again. Later tasks of its key would then have overtaken it.
pub(crate) fn may_be_retried(error: &Error) -> bool {
    matches!(error, Error::Unavailable(_) | Error::Unknown(_))
}

/// The error of a task that waited behind a failed one.
pub(crate) fn held_up() -> Error {
    Error::Unavailable("the client has not sent this task, because an earlier one of its ordering key failed".into())
}

/// Divides a list into rounds, and gives each task its index. Round `n` has task `n` of each key, and the first round
/// also has the tasks without a key.
pub(crate) fn rounds(tasks: impl Iterator<Item = NewTask>) -> Vec<Vec<(usize, NewTask)>> {
    let (mut rounds, mut latest) = (vec![Vec::new()], HashMap::new());
    for (index, task) in tasks.enumerate() {
        let round = key_of(&task).map_or(0, |key| *latest.entry(key).and_modify(|round| *round += 1).or_insert(0));
        if round == rounds.len() {
            rounds.push(Vec::new());
        }
        rounds[round].push((index, task));
    }
    rounds
}
