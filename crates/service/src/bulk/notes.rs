//! What the server stores with the request of an operation: the waiting tasks that it has cancelled, and which tasks a
//! dry run has counted.

use std::collections::BTreeMap;
use std::ops::Range;

use queue::TaskView;
use queue::batches::batch_text;
use queue::bulk::Operation;
use queue::listing::Reference;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The member of the stored request that has the notes. A client's request with it is refused.
const MEMBER: &str = "codeq:notes";

/// Maximum number of ranges of waiting tasks that a dry run counts.
const RANGES_MAX: usize = 2_000;

/// The notes of an operation.
#[derive(Default, PartialEq, Serialize, Deserialize)]
pub struct Notes {
    /// The number of tasks that waited in batches.
    pub(super) waiting: u64,
    /// By batch: the numbers of the waiting tasks that the dry run has counted.
    pub(super) members: BTreeMap<String, Vec<Range<u32>>>,
    /// By shard: the entry and the time at which the dry run began. `None`: the operation has no dry run.
    pub(super) begun: Option<BTreeMap<u16, (u64, u64)>>,
    /// Whether no change of a live task can make it match.
    pub(super) is_stable: bool,
}

impl Notes {
    /// Returns the notes of a stored operation.
    pub fn of(operation: &Operation) -> Notes {
        Notes::take(&mut serde_json::from_slice(&operation.request).unwrap_or_default())
    }

    /// Removes the notes from a stored request.
    pub(super) fn take(request: &mut Value) -> Notes {
        let member = request.as_object_mut().and_then(|members| members.remove(MEMBER));
        member.and_then(|notes| serde_json::from_value(notes).ok()).unwrap_or_default()
    }

    /// Adds the notes to a request, which is an object, unless they are empty.
    pub(super) fn add_to(&self, request: &mut Value) {
        if *self != Notes::default() {
            request[MEMBER] = serde_json::json!(self);
        }
    }

    /// Records waiting tasks as counted, up to [`RANGES_MAX`], and returns their number.
    pub(super) fn count(&mut self, tasks: impl Iterator<Item = Reference>) -> u64 {
        let (mut ranges, mut count) = (0, 0);
        for Reference { batch, number } in tasks {
            let of_batch = self.members.entry(batch_text(&batch)).or_default();
            match of_batch.last_mut().filter(|last| last.end == number) {
                Some(last) => last.end += 1,
                None if ranges == RANGES_MAX => break,
                None => {
                    of_batch.push(number..number + 1);
                    ranges += 1;
                }
            }
            count += 1;
        }
        count
    }

    /// Whether the operation may take this task of a batch for having waited during its dry run.
    pub(super) fn has_member(&self, batch: &str, number: u32) -> bool {
        self.members.get(batch).is_some_and(|ranges| ranges.iter().any(|range| range.contains(&number)))
    }

    /// Whether the operation may take a task that matches now. With a dry run, it must also have matched then.
    pub fn allow(&self, task: &TaskView) -> bool {
        let Some(begun) = &self.begun else { return true };
        let (entry, time) = begun.get(&task.id.shard.0).copied().unwrap_or_default();
        if let Some(ended) = task.ended_at {
            return ended.0 < entry;
        }
        let part = task.options.as_ref().and_then(|options| options.batch.as_ref());
        (task.id.key.index().0 < entry && (self.is_stable || task.updated_at.0 <= time))
            || part.is_some_and(|part| self.has_member(&part.id, part.number))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_recorded_tasks_are_counted() {
        let (mut notes, end) = (Notes::default(), 3 * RANGES_MAX as u32);
        let pairs = (0..end + 9).filter(|number| number % 3 != 2).map(|number| Reference { batch: [7; 16], number });
        assert_eq!(notes.count(pairs), 2 * RANGES_MAX as u64);
        let found = [0, 2, end - 2, end].map(|number| notes.has_member(&batch_text(&[7; 16]), number));
        assert_eq!(found, [true, false, true, false]);
    }
}
