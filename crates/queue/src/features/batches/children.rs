//! Adds the children of a running task, unless an earlier request of the task has added them.
//!
//! A child batch without a key is registered under one of its tasks, its *anchor*. A request that has all its tasks
//! therefore finds it without a search, however many child batches the task has. A request with fewer tasks is compared
//! with the first child batches that have its frame, and for which only other attempts have asked.

use std::collections::BTreeSet;

use crate::features::batches::batch::{Batch, Source};
use crate::features::batches::header::Header;
use crate::features::batches::known::{Likeness, adder_of};
use crate::features::batches::names::Scope;
use crate::features::batches::part::{Asker, Context, Part, Recognised, Stage, Tracking};
use crate::features::batches::update::BatchUpdate;
use crate::types::batch_children::{COMPARED_MAX, ChildMatch, Identity, Recognition};
use crate::types::batch_limits::BatchLimit;
use crate::types::batches::{AddTasks, Addition, BatchId, Parent, PartRun, Standing};
use crate::types::rejection::Rejection;

/// [`COMPARED_MAX`] for a request of version 0.5.
const COMPARED_IN_0_5: usize = 4;

/// A child batch that may be the one in a request.
#[derive(Clone, Copy)]
struct Candidate {
    id: BatchId,
    /// Its number in its parent.
    number: u32,
    recognised: Recognised,
}

/// A child batch, and its row if it is in memory.
type Found = (Candidate, Option<u64>);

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

impl Addition {
    /// Discarded content is certain, so it takes precedence over a suspicion.
    fn of(id: BatchId, has_discarded: bool, may_double: bool) -> Addition {
        if may_double && !has_discarded { Addition::Unmatched(id) } else { Addition::Done { id, has_discarded } }
    }
}

impl Batch {
    fn candidate(&self, number: u32) -> Option<Candidate> {
        let part = self.part(number);
        Some(Candidate { id: part.child()?, number, recognised: *part.tracking.recognised.as_deref()? })
    }

    /// Returns the child batches whose anchors are in a request.
    fn anchored(&self, request: &AddTasks<'_>) -> impl Iterator<Item = Candidate> {
        let keys = request.recognition.as_deref().map(|recognition| anchors(recognition).0).unwrap_or_default();
        keys.into_iter().filter_map(|key| self.candidate(self.known().with_key(&key)?))
    }

    /// Returns the child batches that a request can mean, although their content differs.
    fn candidates_to_compare(&self, request: &AddTasks<'_>) -> Vec<Candidate> {
        let (asker, mut seen) = (Asker::of(request), BTreeSet::new());
        let is_keyed = request.recognition.as_deref().is_some_and(has_key);
        let is_open =
            |known: Recognised| is_keyed || (known.asker.attempt != asker.attempt && !known.precedes(request));
        let alike = frame_of(request).into_iter().flat_map(|(adder, frame)| self.known().free(adder, frame, asker));
        let all = self.anchored(request).chain(alike.filter_map(|(_, number)| self.candidate(number)));
        let most = if Context::of(request).is_some() { COMPARED_MAX } else { COMPARED_IN_0_5 };
        all.filter(|child| is_open(child.recognised) && seen.insert(child.number)).take(most).collect()
    }

    /// Returns whether a new child batch without a key may replace one for which only other attempts have asked.
    fn may_replace_batch(&self, request: &AddTasks<'_>, adder: PartRun) -> bool {
        let Some(ChildMatch::Content { whole, .. }) = request.recognition.as_ref().and_then(|all| all.batch) else {
            return false;
        };
        let new = Recognised::new(whole, request);
        self.known().may_replace(adder, "", &new)
            || self.anchored(request).any(|child| child.recognised.asker.attempt != new.asker.attempt)
    }

    /// Returns whether a new task may replace one for which only other attempts have asked.
    fn may_replace_task(&self, part: &Part) -> bool {
        let new = part.tracking.parent.zip(part.tracking.recognised.as_deref());
        new.is_some_and(|(adder, new)| self.known().may_replace(adder, part.command(), new))
    }

    /// Returns for each task that the batch has already whether its content is the same.
    fn compare(&self, tasks: &[Identity]) -> impl Iterator<Item = bool> {
        tasks.iter().filter_map(|task| Some(self.recognise(&task.key)?.1.identity == *task))
    }

    /// Returns whether a request with further tasks still means this child batch. Different batches often have equal
    /// later steps, and without a name also an equal notification.
    fn shares_work(&self, request: &AddTasks<'_>, recognition: &Recognition) -> bool {
        let mut first_steps = request.tasks.iter().zip(&recognition.tasks).filter(|(new, _)| !new.has_dependencies());
        !request.description.name.is_empty() && first_steps.any(|(_, task)| self.recognise(&task.key).is_some())
    }

    /// Returns whether this attempt has already asked for all children in a request.
    fn has_asked(&self, request: &AddTasks<'_>) -> bool {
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
        created.or_else(|| self.candidate(self.known().own(request, adder, frame).next()?))
    }

    /// Records that an attempt has asked for a child batch with this content.
    fn claim(&mut self, child: Candidate, content: u64, asker: Asker) {
        let identity = Identity { content, ..child.recognised.identity };
        self.set_recognised(child.number, Recognised { identity, asker, ..child.recognised });
    }

    /// Records that this attempt has asked for the tasks of a request that earlier attempts have added.
    fn claim_tasks(&mut self, request: &AddTasks<'_>) {
        let asker = Asker::of(request);
        // The tasks of a child batch can be equal to some in this one.
        for number in self.find_children(request).into_iter().flatten().filter(|_| !request.is_new) {
            let known = self.part(number).tracking.recognised.as_deref().copied();
            if let Some(known) = known.filter(|known| known.asker.attempt != asker.attempt) {
                self.set_recognised(number, Recognised { asker, ..known });
            }
        }
    }

    /// Learns the id of a task whose request has overtaken the report of its creation, so that its children name it.
    fn note_adder(&mut self, number: u32, recognition: Option<&Recognition>) {
        if let Some(task) = recognition.and_then(|all| all.task).filter(|_| self.part(number).task().is_none()) {
            self.enter(number, Stage::Live(task));
        }
    }
}

impl BatchUpdate<'_> {
    /// Adds the tasks of a running task to its batch, or to a child batch.
    pub(super) fn add_children(&mut self, request: &AddTasks<'_>, parent: Parent) -> Result<Addition, Rejection> {
        let row = self.batches.find(request.tenant, &parent.batch)?.ok_or(Rejection::NoBatch)?;
        let has_asked = self.batches.resident.get(row).has_asked(request);
        Ok(match self.add_missing(request, parent, row)? {
            Addition::Done { id, has_discarded: false } if has_asked => Addition::Repeated(id),
            addition => addition,
        })
    }

    fn add_missing(&mut self, request: &AddTasks<'_>, parent: Parent, row: u64) -> Result<Addition, Rejection> {
        if let Some(repeat) = self.find_repeat(request, row)? {
            return Ok(repeat);
        }
        let (batch, recognition) = (self.batches.resident.get(row), request.recognition.as_deref());
        batch.check_parent(parent.number)?;
        let part = batch.part(parent.number);
        let adder = PartRun { number: parent.number, run: part.tracking.generation() };
        // The task of a discarded run can reach the same generation through an edit.
        let is_other = |all: &Recognition| all.task.zip(part.task()).is_some_and(|(asks, known)| asks != known);
        if recognition.is_some_and(|all| all.run != adder.run || is_other(all)) {
            return Err(Rejection::ParentEnded);
        }
        let scope = self.batches.rules().reruns.then_some(adder);
        if request.is_new {
            return match self.extend_child_batch(request, row)? {
                Some(addition) => Ok(addition),
                None => self.add_child_batch(request, row, scope),
            };
        }
        let has_discarded = recognition.is_some_and(|known| batch.compare(&known.tasks).any(|is_same| !is_same));
        let mut may_double = false;
        // An outdated task must be able to end, but its children would be superseded at once.
        if !batch.is_discarded(adder) {
            let parts = batch.parts_of(request, scope)?;
            self.batches.check_limits(request.tenant, Some(row), &parts)?;
            self.change_batch(row, |batch, rules| {
                batch.note_adder(parent.number, recognition);
                batch.claim_tasks(request);
                may_double = parts.iter().any(|part| batch.may_replace_task(part));
                batch.add(request, parts, rules);
            });
        }
        Ok(Addition::of(request.id, has_discarded, may_double))
    }

    /// Answers a request that has taken effect as a whole.
    fn find_repeat(&mut self, request: &AddTasks<'_>, row: u64) -> Result<Option<Addition>, Rejection> {
        let batch = self.batches.resident.get(row);
        let Some(recognition) = request.recognition.as_deref() else {
            return Ok(batch.knows(request)?.then_some(Addition::Done { id: request.id, has_discarded: false }));
        };
        if let (Some(child), Some(ChildMatch::Content { whole, .. })) = (batch.equal_batch(request), recognition.batch)
        {
            self.change_batch(row, |batch, _| batch.claim(child, whole.content, Asker::of(request)));
            return Ok(Some(Addition::Done { id: child.id, has_discarded: false }));
        }
        let Some(body) = batch.request(&request.key) else { return Ok(None) };
        // Other requests of this attempt can have claimed the equal tasks that this one has added in an earlier one.
        if *body == request.body && !recognition.unnumbered.is_empty() && batch.find_children(request).contains(&None) {
            return Ok(None);
        }
        // Version 0.4 has recorded zeros instead of a digest.
        let has_discarded = ![request.body, [0; 16]].contains(body);
        self.change_batch(row, |batch, _| batch.claim_tasks(request));
        Ok(Some(Addition::Done { id: request.id, has_discarded }))
    }

    /// Finds the child batch of an earlier request, and its row if it is in memory. `Err`: this one must wake first.
    fn find_child_batch(&self, request: &AddTasks<'_>, parent: &Batch) -> Result<Option<Found>, BatchId> {
        let Some(recognition) = request.recognition.as_deref() else { return Ok(None) };
        let (resident, mut sharing) = (&self.batches.resident, Vec::new());
        for child in parent.candidates_to_compare(request) {
            if self.batches.archive.dormant(&child.id).is_some() {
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

    /// Adds the missing tasks to the child batch of an earlier request. `None` if no child batch matches.
    fn extend_child_batch(&mut self, request: &AddTasks<'_>, parent_row: u64) -> Result<Option<Addition>, Rejection> {
        let (resident, parent) = (&self.batches.resident, self.batches.resident.get(parent_row));
        let (recognition, (child, row)) = match (request.recognition.as_deref(), self.find_child_batch(request, parent))
        {
            (_, Err(dormant)) => return Ok(Some(Addition::Dormant(dormant))),
            (Some(recognition), Ok(Some(found))) => (recognition, found),
            _ => return Ok(None),
        };
        let (has_key, (_, content)) = (has_key(recognition), anchors(recognition));
        let counts = parent.part(child.number).tracking.standing == Standing::Counted;
        let Some(row) = row.filter(|row| counts && !resident.get(*row).header.is_cancelled) else {
            return Ok(Some(Addition::Done { id: child.id, has_discarded: true }));
        };
        let kept = if has_key { child.recognised.identity.content } else { content };
        let has_discarded = kept != content || resident.get(row).compare(&recognition.tasks).any(|is_same| !is_same);
        let omits_tasks = resident.get(row).compare(&recognition.tasks).count() < resident.get(row).sums().given;
        let parts = resident.get(row).parts_of(request, None)?;
        let is_retry = child.recognised.asker.attempt != recognition.attempt;
        let may_double = omits_tasks && is_retry && (has_key || !parts.is_empty());
        if parts.is_empty() && recognition.saved.is_some() {
            self.change_batch(parent_row, |parent, _| parent.claim(child, kept, Asker::of(request)));
        } else if !parts.is_empty() {
            self.batches.check_limits(request.tenant, Some(row), &parts)?;
            // A report would come too late: the task can complete before it, and its batch would end.
            self.change_batch(parent_row, |parent, rules| {
                parent.claim(child, kept, Asker::of(request));
                parent.reopen_child(child.number, rules);
            });
            self.change_batch(row, |batch, rules| {
                batch.header.details.run += 1;
                batch.outdate_finals(|_| true);
                batch.add(&AddTasks { key: request.key, body: request.body, ..AddTasks::default() }, parts, rules);
            });
        }
        Ok(Some(Addition::of(child.id, has_discarded, may_double)))
    }

    fn add_child_batch(
        &mut self,
        request: &AddTasks<'_>,
        parent_row: u64,
        scope: Scope,
    ) -> Result<Addition, Rejection> {
        let batches = &mut self.batches;
        if batches.find(request.tenant, &request.id) != Ok(None) {
            return Err(Rejection::BatchConflict);
        }
        let parent = batches.resident.get(parent_row);
        let number = parent.parts().len() as u32;
        let mut header = Header { created_in: self.index, ..Header::new(request.id, request.tenant, self.now) };
        header.details.description = request.description.clone();
        header.details.ancestors = [&parent.header.details.ancestors[..], &[parent.header.id]].concat();
        header.details.number = number;
        header.details.keeps_runs = parent.header.details.keeps_runs;
        header.details.added_by = request.recognition.as_ref().and_then(|recognition| recognition.task);
        if header.details.ancestors.len() > batches.limits.depth {
            return Err(Rejection::BatchLimit(BatchLimit::Depth));
        }
        let recognised = request.recognition.as_deref().and_then(|recognition| {
            let (keys, content) = anchors(recognition);
            let key = keys.into_iter().find(|key| parent.recognise(key).is_none())?;
            Some(Box::new(Recognised::new(Identity { key, content }, request)))
        });
        let started_at = scope.and(Some(self.now)).unwrap_or_default();
        let is_discarded = scope.is_some_and(|adder| parent.is_discarded(adder));
        let may_double = scope.is_some_and(|adder| parent.may_replace_batch(request, adder));
        let child = Batch::new(header);
        let parts = if is_discarded { Vec::new() } else { child.parts_of(request, None)? };
        batches.check_limits(request.tenant, Some(parent_row), &[Part::new(self.shard, Stage::ChildRuns)])?;
        batches.check_limits(request.tenant, None, &parts)?;
        let row = batches.resident.insert(child);
        self.change_batch(parent_row, |parent, rules| {
            parent.add_child(request, Tracking { parent: scope, recognised, started_at, ..Tracking::default() });
            if is_discarded {
                parent.reconsider(Source::One(number));
                parent.follow_change(rules);
            }
        });
        self.change_batch(row, |child, rules| child.add(request, parts, rules));
        Ok(Addition::of(request.id, false, may_double))
    }
}
