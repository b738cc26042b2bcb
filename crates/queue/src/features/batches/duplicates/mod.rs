//! Decides whether a child that a running task adds is a duplicate of one that the task has added before.
//!
//! A task that is retried sends its children again, and each child must run once. The request has a digest of each
//! child ([`Recognition`]), and the batch keeps a [`fingerprint`] of each. The first of these rules that fits decides:
//!
//! 1. A child batch without a key is a duplicate of the child batch with the same content ([`Batch::find_repeat`]).
//! 2. A request whose key the batch knows is a duplicate of that request.
//! 3. A child batch with a key is the child batch with that key, which gets the tasks that it lacks
//!    ([`find_child_batch`]).
//! 4. Any other child batch is the one of another attempt whose tasks it contains, or else the only one with which it
//!    shares a task.
//! 5. A task with a key or an occurrence is a duplicate of the task with that identity ([`index`]).
//! 6. Any other task is a duplicate of an equal task for which this attempt has not asked yet.
//!
//! Any other child is new. If it resembles a child that only earlier attempts have asked for, the client gets a
//! warning.
//!
//! A child batch without a key is registered under one of its tasks, its *anchor*. A request that has all its tasks
//! therefore finds it without a search, however many child batches the task has. A request with fewer tasks is compared
//! with the first child batches that have its *frame*: the same name, labels and callbacks.

pub(super) mod fingerprint;
pub(super) mod index;

use std::collections::BTreeSet;

use crate::features::batches::batch::Batch;
use crate::features::batches::duplicates::fingerprint::{Asker, Context, Recognised};
use crate::features::batches::duplicates::index::{Likeness, adder_of};
use crate::features::batches::part::Part;
use crate::features::batches::store::Batches;
use crate::types::batch_children::{COMPARED_MAX, ChildMatch, Identity, Recognition};
use crate::types::batches::{AddTasks, BatchId, PartRun};
use crate::types::rejection::Rejection;

/// [`COMPARED_MAX`] for a request of version 0.5.
const COMPARED_IN_0_5: usize = 4;

/// A child batch that may be the one in a request.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub(super) id: BatchId,
    /// Its number in its parent.
    pub(super) number: u32,
    recognised: Recognised,
}

/// How a whole request has taken effect before.
#[derive(Clone, Copy)]
pub(super) enum Repeat {
    /// It has no digests of its children, and the batch knows its key.
    Key,
    /// It means this child batch. `content` is the digest in the request.
    ChildBatch { child: Candidate, content: u64 },
    /// Its tasks exist. `has_discarded`: the first request with its key had other content.
    Tasks { has_discarded: bool },
}

/// What a request means for the child batch that it has matched.
pub(super) struct Extension {
    /// The digest of the content by which later requests find the child batch.
    pub(super) kept: u64,
    /// Some content of the request has no effect.
    pub(super) has_discarded: bool,
    /// The request omits tasks of an earlier attempt, so its new tasks may repeat their work.
    pub(super) may_double: bool,
}

impl Candidate {
    /// `batch` is this child batch, and `new` has the tasks of the request that it lacks.
    pub(super) fn extension(self, batch: &Batch, recognition: &Recognition, new: &[Part]) -> Extension {
        let (has_key, (_, content)) = (has_key(recognition), anchors(recognition));
        let kept = if has_key { self.recognised.identity.content } else { content };
        let omits_tasks = batch.compare(&recognition.tasks).count() < batch.sums().given;
        let is_retry = self.recognised.asker.attempt != recognition.attempt;
        Extension {
            kept,
            has_discarded: kept != content || batch.has_other_content(recognition),
            may_double: omits_tasks && is_retry && (has_key || !new.is_empty()),
        }
    }
}

/// A child batch, and its row if it is in memory.
pub(super) type Found = (Candidate, Option<u64>);

fn has_key(recognition: &Recognition) -> bool {
    matches!(recognition.batch, Some(ChildMatch::Key(_)))
}

/// Returns the run that sends a child batch without a key, and the frame. `None` for a request of version 0.5.
fn frame_of(request: &AddTasks<'_>) -> Option<(PartRun, Likeness)> {
    let context = Context::of(request).filter(|context| context.frame != 0)?;
    Some((adder_of(request)?, Likeness::Batch(context.frame)))
}

/// Returns the keys under which the child batch of a request can be registered, and the digest of its content.
fn anchors(recognition: &Recognition) -> (Vec<[u8; 16]>, u64) {
    match recognition.batch {
        None => (Vec::new(), 0),
        Some(ChildMatch::Key(identity)) => (vec![identity.key], identity.content),
        Some(ChildMatch::Content { frame, whole }) => {
            let anchor = |task: &Identity| (u128::from_be_bytes(frame) ^ u128::from_be_bytes(task.key)).to_be_bytes();
            (recognition.tasks.iter().map(anchor).chain([whole.key]).collect(), whole.content)
        }
    }
}

/// Finds the child batch of an earlier request, and its row if it is in memory. `Err`: this one must wake first.
pub(super) fn find_child_batch(
    batches: &Batches,
    request: &AddTasks<'_>,
    parent: &Batch,
) -> Result<Option<Found>, BatchId> {
    let Some(recognition) = request.recognition.as_deref() else { return Ok(None) };
    let (resident, mut sharing) = (&batches.resident, Vec::new());
    for child in parent.candidates_to_compare(request) {
        if batches.archive.dormant(&child.id).is_some() {
            return Err(child.id);
        }
        let row = resident.row_of(&child.id);
        let shared: Vec<bool> = row.iter().flat_map(|row| resident.get(*row).compare(&recognition.tasks)).collect();
        let is_contained = |row| shared.iter().filter(|same| **same).count() == resident.get(row).sums().given;
        if has_key(recognition) || (!shared.is_empty() && row.is_some_and(is_contained)) {
            return Ok(Some((child, row)));
        }
        let overlaps = row.is_some_and(|row| resident.get(row).shares_work(request, recognition));
        let is_smaller = !shared.is_empty() && shared.len() == recognition.tasks.len();
        sharing.extend((is_smaller || overlaps).then_some((child, row)));
    }
    Ok(sharing.pop().filter(|_| sharing.is_empty() && recognition.saved.is_some()))
}

impl Batch {
    /// Returns how a request has taken effect as a whole, if it has.
    ///
    /// # Errors
    /// Another request has its key.
    pub(super) fn find_repeat(&self, request: &AddTasks<'_>) -> Result<Option<Repeat>, Rejection> {
        let Some(recognition) = request.recognition.as_deref() else {
            return Ok(self.knows(request)?.then_some(Repeat::Key));
        };
        if let (Some(child), Some(ChildMatch::Content { whole, .. })) = (self.equal_batch(request), recognition.batch) {
            return Ok(Some(Repeat::ChildBatch { child, content: whole.content }));
        }
        let Some(body) = self.request(&request.key) else { return Ok(None) };
        // Other requests of this attempt can have matched the equal tasks that this one has added in an earlier one.
        if *body == request.body && !recognition.unnumbered.is_empty() && self.find_children(request).contains(&None) {
            return Ok(None);
        }
        // Version 0.4 has recorded zeros instead of a digest.
        Ok(Some(Repeat::Tasks { has_discarded: ![request.body, [0; 16]].contains(body) }))
    }

    /// Returns the fingerprint of a new child batch, with the first of its anchors that no other child has.
    pub(super) fn fingerprint_of_batch(&self, request: &AddTasks<'_>) -> Option<Recognised> {
        let (keys, content) = anchors(request.recognition.as_deref()?);
        let key = keys.into_iter().find(|key| self.recognise(key).is_none())?;
        Some(Recognised::new(Identity { key, content }, request))
    }

    /// Returns whether a task of a request has the key of an existing one, but other content.
    pub(super) fn has_other_content(&self, recognition: &Recognition) -> bool {
        self.compare(&recognition.tasks).any(|is_same| !is_same)
    }

    fn candidate(&self, number: u32) -> Option<Candidate> {
        let part = self.part(number);
        Some(Candidate { id: part.child()?, number, recognised: *part.tracking.recognised.as_deref()? })
    }

    /// Returns the child batches whose anchors are in a request.
    fn anchored(&self, request: &AddTasks<'_>) -> impl Iterator<Item = Candidate> {
        let keys = request.recognition.as_deref().map(|recognition| anchors(recognition).0).unwrap_or_default();
        keys.into_iter().filter_map(|key| self.candidate(self.child_index().with_key(&key)?))
    }

    /// Returns the child batches that a request can mean, although their content differs.
    fn candidates_to_compare(&self, request: &AddTasks<'_>) -> Vec<Candidate> {
        let (asker, mut seen) = (Asker::of(request), BTreeSet::new());
        let is_keyed = request.recognition.as_deref().is_some_and(has_key);
        let is_open =
            |known: Recognised| is_keyed || (known.asker.attempt != asker.attempt && !known.precedes(request));
        let alike =
            frame_of(request).into_iter().flat_map(|(adder, frame)| self.child_index().free(adder, frame, asker));
        let all = self.anchored(request).chain(alike.filter_map(|(_, number)| self.candidate(number)));
        let most = if Context::of(request).is_some() { COMPARED_MAX } else { COMPARED_IN_0_5 };
        all.filter(|child| is_open(child.recognised) && seen.insert(child.number)).take(most).collect()
    }

    /// Returns whether a new child batch without a key may replace one for which only other attempts have asked.
    pub(super) fn may_replace_batch(&self, request: &AddTasks<'_>, adder: PartRun) -> bool {
        let Some(ChildMatch::Content { whole, .. }) = request.recognition.as_ref().and_then(|all| all.batch) else {
            return false;
        };
        let new = Recognised::new(whole, request);
        self.child_index().may_replace(adder, "", &new)
            || self.anchored(request).any(|child| child.recognised.asker.attempt != new.asker.attempt)
    }

    /// Returns whether a new task may replace one for which only other attempts have asked.
    pub(super) fn may_replace_task(&self, part: &Part) -> bool {
        let new = part.tracking.parent.zip(part.tracking.recognised.as_deref());
        new.is_some_and(|(adder, new)| self.child_index().may_replace(adder, part.command(), new))
    }

    /// Returns for each task that the batch has already whether its content is the same.
    fn compare(&self, tasks: &[Identity]) -> impl Iterator<Item = bool> {
        tasks.iter().filter_map(|task| Some(self.recognise(&task.key)?.1.identity == *task))
    }

    /// Returns whether a request with additional tasks still means this child batch. Different batches often have equal
    /// later steps, and without a name also an equal notification.
    fn shares_work(&self, request: &AddTasks<'_>, recognition: &Recognition) -> bool {
        let mut first_steps = request.tasks.iter().zip(&recognition.tasks).filter(|(new, _)| !new.has_dependencies());
        !request.description.name.is_empty() && first_steps.any(|(_, task)| self.recognise(&task.key).is_some())
    }

    /// Returns whether this attempt has already asked for all children in a request.
    pub(super) fn has_asked(&self, request: &AddTasks<'_>) -> bool {
        let Some(recognition) = request.recognition.as_deref() else { return false };
        let is_own = |known: &Recognised| known.asker.attempt == recognition.attempt;
        if let Some(ChildMatch::Content { .. }) = recognition.batch {
            return self.equal_batch(request).is_some_and(|child| is_own(&child.recognised));
        }
        let known = |number: Option<u32>| self.part(number?).tracking.recognised.as_deref();
        let has_tasks = !request.is_new && !recognition.tasks.is_empty();
        has_tasks && self.find_children(request).into_iter().all(|number| known(number).is_some_and(is_own))
    }

    /// Returns the child batch that has the same content as that of a request, or that this request has meant before.
    fn equal_batch(&self, request: &AddTasks<'_>) -> Option<Candidate> {
        let (_, content) = anchors(request.recognition.as_deref()?);
        let equal = self.anchored(request).find(|child| child.recognised.identity.content == content);
        let Some((adder, frame)) = frame_of(request).filter(|_| equal.is_none()) else { return equal };
        let created = self.anchored(request).find(|child| child.id == request.id && self.has_recorded(request));
        created.or_else(|| self.candidate(self.child_index().own(request, adder, frame).next()?))
    }

    /// Records that an attempt has asked for a child batch with this content.
    pub(super) fn match_batch(&mut self, child: Candidate, content: u64, asker: Asker) {
        let identity = Identity { content, ..child.recognised.identity };
        self.set_recognised(child.number, Recognised { identity, asker, ..child.recognised });
    }

    /// Records that this attempt has asked for the tasks of a request that earlier attempts have added.
    pub(super) fn match_tasks(&mut self, request: &AddTasks<'_>) {
        let asker = Asker::of(request);
        // The tasks of a child batch can be equal to some in this one.
        for number in self.find_children(request).into_iter().flatten().filter(|_| !request.is_new) {
            let known = self.part(number).tracking.recognised.as_deref().copied();
            if let Some(known) = known.filter(|known| known.asker.attempt != asker.attempt) {
                self.set_recognised(number, Recognised { asker, ..known });
            }
        }
    }
}
