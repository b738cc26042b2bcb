//! Finds the children of a request among those that its task has added before.
//!
//! Equal tasks that the client has not numbered are interchangeable. Each request of an attempt *matches* as many of
//! them as it has, and adds the rest. The batch thus has as many as the attempt with the most. An attempt that
//! continues from saved state does not send the earlier tasks again, so only their own request matches those.

use std::collections::{BTreeMap, BTreeSet};

use base::checksum::crc32c;

use crate::features::batches::duplicates::fingerprint::{Asker, Recognised};
use crate::features::batches::part::Part;
use crate::types::batches::{AddTasks, PartRun};

/// What children have in common if one can stand for the other.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    /// The content of a task.
    Task(u64),
    /// The frame of a child batch.
    Batch(u64),
}

/// A run, the likeness of a child that it has added, who has last asked for that child, and its number.
type Match = (PartRun, Likeness, Asker, u32);

/// A run, the digests of a queue's name and of a saved state, and an attempt. Child batches have an empty name.
type Siblings = (PartRun, u32, u64, u64);

/// The recognisable parts of a batch.
#[derive(Default)]
pub(in crate::features::batches) struct ChildIndex {
    /// The first part whose identity has each key.
    keys: BTreeMap<[u8; 16], u32>,
    matches: BTreeSet<Match>,
    /// The number of matches.
    siblings: BTreeMap<Siblings, u32>,
}

fn siblings_of(adder: PartRun, command: &str, known: &Recognised) -> Siblings {
    (adder, crc32c(0, command.as_bytes()), known.context.map_or(0, |context| context.saved), known.asker.attempt)
}

fn match_of(number: u32, part: &Part) -> Option<(Match, Siblings)> {
    let (adder, known) = (part.tracking.parent?, part.tracking.recognised.as_deref()?);
    let likeness = match part.child() {
        None => Likeness::Task(known.identity.content),
        Some(_) => Likeness::Batch(known.context.map_or(0, |context| context.frame)),
    };
    Some(((adder, likeness, known.asker, number), siblings_of(adder, part.command(), known)))
}

impl ChildIndex {
    pub(in crate::features::batches) fn insert(&mut self, number: u32, part: &Part) {
        if let Some(known) = &part.tracking.recognised {
            self.keys.entry(known.identity.key).or_insert(number);
        }
        let Some((entry, siblings)) = match_of(number, part) else { return };
        self.matches.insert(entry);
        *self.siblings.entry(siblings).or_default() += 1;
    }

    pub(in crate::features::batches) fn remove(&mut self, number: u32, part: &Part) {
        let Some((entry, siblings)) = match_of(number, part) else { return };
        self.matches.remove(&entry);
        let rest = self.siblings.remove(&siblings).filter(|count| *count > 1);
        self.siblings.extend(rest.map(|count| (siblings, count - 1)));
    }

    /// Returns whether a new child may replace one for which only other attempts have asked: an equal task, or any
    /// child of its queue since the last saved state.
    pub(super) fn may_replace(&self, adder: PartRun, command: &str, new: &Recognised) -> bool {
        let (_, queue, saved, attempt) = siblings_of(adder, command, new);
        let last_saved = if saved == 0 { u64::MAX } else { saved };
        let mut siblings = self.siblings.range((adder, queue, saved, 0)..=(adder, queue, last_saved, u64::MAX));
        siblings.any(|((.., by), _)| *by != attempt)
            || self.free(adder, Likeness::Task(new.identity.content), new.asker).next().is_some()
    }

    pub(in crate::features::batches) fn with_key(&self, key: &[u8; 16]) -> Option<u32> {
        self.keys.get(key).copied()
    }

    /// Returns for each identity in a request the part that stands for it. `None`: the task is new. `is_repeat`: the
    /// batch has recorded this very request.
    pub(in crate::features::batches) fn find(
        &self,
        request: &AddTasks<'_>,
        parts: &[Part],
        is_repeat: bool,
    ) -> Vec<Option<u32>> {
        let (Some(all), Some(adder)) = (request.recognition.as_deref(), adder_of(request)) else { return Vec::new() };
        let asker = Asker::of(request);
        let is_eligible = |number: &u32| {
            let part = &parts[*number as usize];
            let is_older = part.tracking.recognised.as_deref().is_some_and(|known| known.precedes(request));
            !is_older || is_repeat || !part.name.is_empty()
        };
        let mut found: Vec<Option<u32>> = all.tasks.iter().map(|task| self.with_key(&task.key)).collect();
        let (mut equals, mut taken) = (BTreeMap::new(), BTreeSet::new());
        for place in all.unnumbered.iter().map(|place| *place as usize) {
            let Some(likeness) = all.tasks.get(place).map(|task| Likeness::Task(task.content)) else { continue };
            let (own, free) = equals.entry(likeness).or_insert_with(|| {
                let free = self.free(adder, likeness, asker).map(|(_, number)| number);
                (self.own(request, adder, likeness), free.filter(is_eligible))
            });
            // A later request can ask for the others by their occurrences.
            let preferred = found[place].filter(is_eligible).filter(|number| {
                match_of(*number, &parts[*number as usize]).is_some_and(|((by, of, last, _), _)| {
                    (by, of) == (adder, likeness) && last.attempt != asker.attempt
                })
            });
            found[place] = own.by_ref().chain(preferred).chain(free).find(|number| taken.insert(*number));
        }
        found
    }

    /// Returns the children that a request has matched in this attempt, and with saved state also in others.
    pub(super) fn own(
        &self,
        request: &AddTasks<'_>,
        adder: PartRun,
        likeness: Likeness,
    ) -> impl Iterator<Item = u32> + use<'_> {
        let asker = Asker::of(request);
        let has_saved = request.recognition.as_ref().is_some_and(|all| all.saved.unwrap_or(0) != 0);
        let earlier = has_saved.then(|| self.free(adder, likeness, asker)).into_iter().flatten();
        let earlier = earlier.filter(move |(last, _)| last.request == asker.request);
        self.matched(adder, likeness, asker, asker).chain(earlier).map(|(_, number)| number)
    }

    /// Returns the children that the attempt of `asker` has not matched.
    pub(super) fn free(&self, adder: PartRun, likeness: Likeness, asker: Asker) -> impl Iterator<Item = (Asker, u32)> {
        let below = asker.attempt.checked_sub(1).map(|last| (0, last));
        let above = asker.attempt.checked_add(1).map(|first| (first, u64::MAX));
        below.into_iter().chain(above).flat_map(move |(first, last)| {
            let (first, last) = (Asker { attempt: first, request: 0 }, Asker { attempt: last, request: u64::MAX });
            self.matched(adder, likeness, first, last)
        })
    }

    /// Returns the children that the askers from `first` to `last` have matched.
    fn matched(&self, adder: PartRun, of: Likeness, first: Asker, last: Asker) -> impl Iterator<Item = (Asker, u32)> {
        self.matches.range((adder, of, first, 0)..=(adder, of, last, u32::MAX)).map(|(.., by, number)| (*by, *number))
    }
}

/// Returns the run that sends a request.
pub(super) fn adder_of(request: &AddTasks<'_>) -> Option<PartRun> {
    Some(PartRun { number: request.parent?.number, run: request.recognition.as_ref()?.run })
}
