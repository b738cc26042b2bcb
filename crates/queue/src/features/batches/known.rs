//! Finds the children of a request among those that its task has added before.
//!
//! Equal tasks that the client has not numbered are interchangeable. Each request of an attempt *claims* as many of
//! them as it has, and adds the rest. The batch thus has as many as the attempt with the most.

use std::collections::{BTreeMap, BTreeSet};

use base::checksum::crc32c;

use crate::features::batches::part::{Asker, Part};
use crate::types::batches::{AddTasks, PartRun};

/// A run, the content of a task that it has added, the claim on that task, and its number.
/// A child batch has no content.
type Claim = (PartRun, Option<u64>, Asker, u32);

/// The recognisable parts of a batch.
#[derive(Default)]
pub(super) struct Known {
    /// The first part whose identity has each key.
    keys: BTreeMap<[u8; 16], u32>,
    claims: BTreeSet<Claim>,
    /// The number of claims on tasks, by run, digest of the queue's name, and attempt.
    by_queue: BTreeMap<(PartRun, u32, u64), u32>,
}

fn queue_digest(part: &Part) -> u32 {
    crc32c(0, part.command().as_bytes())
}

fn claim_of(number: u32, part: &Part) -> Option<Claim> {
    let known = part.tracking.recognised.as_deref()?;
    Some((part.tracking.parent?, part.child().is_none().then_some(known.identity.content), known.asker, number))
}

impl Known {
    pub(super) fn insert(&mut self, number: u32, part: &Part) {
        if let Some(known) = &part.tracking.recognised {
            self.keys.entry(known.identity.key).or_insert(number);
        }
        let Some(claim @ (adder, content, asker, _)) = claim_of(number, part) else { return };
        self.claims.insert(claim);
        if content.is_some() {
            *self.by_queue.entry((adder, queue_digest(part), asker.attempt)).or_default() += 1;
        }
    }

    pub(super) fn remove_claim(&mut self, number: u32, part: &Part) {
        let Some(claim @ (adder, content, asker, _)) = claim_of(number, part) else { return };
        self.claims.remove(&claim);
        if content.is_some() {
            let key = (adder, queue_digest(part), asker.attempt);
            let rest = self.by_queue.remove(&key).filter(|count| *count > 1);
            self.by_queue.extend(rest.map(|count| (key, count - 1)));
        }
    }

    /// Returns whether the queue of a new task has a sibling for which only other attempts have asked.
    pub(super) fn has_unclaimed_sibling(&self, part: &Part) -> bool {
        let Some((adder, _, asker, _)) = claim_of(0, part) else { return false };
        let queue = queue_digest(part);
        self.by_queue.range((adder, queue, 0)..=(adder, queue, u64::MAX)).any(|((.., by), _)| *by != asker.attempt)
    }

    pub(super) fn with_key(&self, key: &[u8; 16]) -> Option<u32> {
        self.keys.get(key).copied()
    }

    /// Returns for each identity in a request the part that stands for it. `None`: the task is new.
    pub(super) fn find(&self, request: &AddTasks<'_>, parts: &[Part]) -> Vec<Option<u32>> {
        let (Some(all), Some(parent)) = (request.recognition.as_deref(), request.parent) else { return Vec::new() };
        let (adder, asker) = (PartRun { number: parent.number, run: all.run }, Asker::of(request));
        let mut found: Vec<Option<u32>> = all.tasks.iter().map(|task| self.with_key(&task.key)).collect();
        let (mut equals, mut taken) = (BTreeMap::new(), BTreeSet::new());
        for place in all.unnumbered.iter().map(|place| *place as usize) {
            let Some(content) = all.tasks.get(place).map(|task| Some(task.content)) else { continue };
            let (own, free) = equals
                .entry(content)
                .or_insert_with(|| (self.claimed(adder, content, asker, asker), self.free(adder, content, asker)));
            // A later request can ask for the others by their occurrences.
            let preferred = found[place].filter(|number| {
                claim_of(*number, &parts[*number as usize])
                    .is_some_and(|(by, of, last, _)| (by, of) == (adder, content) && last.attempt != asker.attempt)
            });
            found[place] = own.by_ref().chain(preferred).chain(free).find(|number| taken.insert(*number));
        }
        found
    }

    /// Returns the tasks with this content that the askers from `first` to `last` have claimed.
    fn claimed(&self, adder: PartRun, content: Option<u64>, first: Asker, last: Asker) -> impl Iterator<Item = u32> {
        self.claims.range((adder, content, first, 0)..=(adder, content, last, u32::MAX)).map(|(.., number)| *number)
    }

    /// Returns the tasks with this content that the attempt of `asker` has not claimed.
    pub(super) fn free(&self, adder: PartRun, content: Option<u64>, asker: Asker) -> impl Iterator<Item = u32> {
        let below = asker.attempt.checked_sub(1).map(|last| (0, last));
        let above = asker.attempt.checked_add(1).map(|first| (first, u64::MAX));
        below.into_iter().chain(above).flat_map(move |(first, last)| {
            let (first, last) = (Asker { attempt: first, request: 0 }, Asker { attempt: last, request: u64::MAX });
            self.claimed(adder, content, first, last)
        })
    }
}
