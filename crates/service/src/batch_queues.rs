//! Remembers which queues have tasks in which outermost batches, because a search for that takes up to half a second.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use queue::TaskView;

/// Number of batches at which all are forgotten.
const BATCHES_MAX: usize = 10_000;

/// Time after which all batches are forgotten, because the id of a deleted one can be used again.
const REMEMBERED: Duration = Duration::from_secs(600);

type ByBatch = HashMap<Box<str>, BTreeSet<Arc<str>>>;

/// The queues that this node has met in batches, with the time at which it last forgot them.
#[derive(Default)]
pub struct BatchQueues(Mutex<Option<(Instant, ByBatch)>>);

impl BatchQueues {
    /// Notes the queue of a task, if it belongs to a batch. Claims do so, because their workers read next.
    pub(crate) fn note(&self, task: &TaskView) {
        let Some(batch) = outermost_batch(task) else { return };
        self.with(|known| match known.get_mut(batch) {
            Some(queues) => drop(queues.insert(task.command.clone())),
            None => drop(known.insert(batch.into(), [task.command.clone()].into())),
        });
    }

    /// Whether a wanted queue is known to have a task in `batch`.
    pub(crate) fn has(&self, batch: &str, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.with(|known| known.get(batch).into_iter().flatten().any(|queue| is_wanted(queue)))
    }

    fn with<T>(&self, access: impl FnOnce(&mut ByBatch) -> T) -> T {
        let mut all = self.0.lock();
        all.take_if(|(since, known)| known.len() >= BATCHES_MAX || since.elapsed() >= REMEMBERED);
        access(&mut all.get_or_insert_with(|| (Instant::now(), HashMap::new())).1)
    }
}

/// The id of the outermost batch around a task.
pub(crate) fn outermost_batch(task: &TaskView) -> Option<&str> {
    let part = task.options.as_ref()?.batch.as_deref()?;
    Some(part.ancestors.first().unwrap_or(&part.id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_forgotten_at_the_limit() {
        let all = BatchQueues::default();
        let add = |batch: usize| all.with(|known| known.insert(batch.to_string().into(), ["mail".into()].into()));
        for batch in 1..BATCHES_MAX {
            add(batch);
        }
        assert!(all.has("1", |queue| queue == "mail") && !all.has("1", |queue| queue == "pay"));
        add(BATCHES_MAX);
        assert!(!all.has("1", |_| true));
    }
}
