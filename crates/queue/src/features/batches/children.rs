//! Adds the children of a running task, unless an earlier request of the task has added them.
//!
//! A child batch without a key is registered under one of its tasks, its *anchor*. A request that has all its tasks
//! therefore finds it without a search, however many child batches the task has.

use crate::features::batches::batch::{Batch, Source};
use crate::features::batches::header::Header;
use crate::features::batches::names::Scope;
use crate::features::batches::part::{Asker, Part, Recognised, Stage, Tracking};
use crate::features::batches::update::BatchUpdate;
use crate::types::batch_children::{ChildMatch, Identity, Recognition};
use crate::types::batch_limits::BatchLimit;
use crate::types::batches::{AddTasks, Addition, BatchId, Parent, PartRun, Standing};
use crate::types::rejection::Rejection;

/// Maximum number of child batches whose tasks are compared with those of a request. It has the anchors of several only
/// if they overlap.
const COMPARED_MAX: usize = 4;

/// A child batch that may be the one in a request.
#[derive(Clone, Copy)]
struct Candidate {
    id: BatchId,
    /// Its number in its parent.
    number: u32,
    recognised: Recognised,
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
    fn candidate(&self, key: &[u8; 16]) -> Option<Candidate> {
        let (number, recognised) = self.recognise(key)?;
        Some(Candidate { id: self.part(number).child()?, number, recognised })
    }

    /// Returns for each task that the batch has already whether its content is the same.
    fn compare(&self, tasks: &[Identity]) -> impl Iterator<Item = bool> {
        tasks.iter().filter_map(|task| Some(self.recognise(&task.key)?.1.identity == *task))
    }

    /// Returns whether this attempt has already asked for all children in a request.
    fn has_asked(&self, request: &AddTasks<'_>) -> bool {
        let Some(recognition) = request.recognition.as_deref() else { return false };
        let is_own = |known: &Recognised| known.asker.attempt == recognition.attempt;
        if let Some(ChildMatch::Content { .. }) = recognition.batch {
            return self.equal_batch(recognition).is_some_and(|child| is_own(&child.recognised));
        }
        let known = |number: Option<u32>| self.part(number?).tracking.recognised.as_deref();
        let has_tasks = !request.is_new && !recognition.tasks.is_empty();
        has_tasks && self.find_children(request).into_iter().all(|number| known(number).is_some_and(is_own))
    }

    /// Returns the child batch that has the same content as that of a request.
    fn equal_batch(&self, recognition: &Recognition) -> Option<Candidate> {
        let (keys, content) = anchors(recognition);
        keys.iter().filter_map(|key| self.candidate(key)).find(|child| child.recognised.identity.content == content)
    }

    /// Records that an attempt has asked for a child batch with this content.
    fn claim(&mut self, child: Candidate, content: u64, asker: Asker) {
        let identity = Identity { content, ..child.recognised.identity };
        self.set_recognised(child.number, Recognised { identity, asker });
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
                may_double = parts.iter().any(|part| batch.has_unclaimed_sibling(part));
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
        if let (Some(child), Some(ChildMatch::Content { whole, .. })) =
            (batch.equal_batch(recognition), recognition.batch)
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

    /// Adds the missing tasks to the child batch of an earlier request. `None` if no child batch matches.
    fn extend_child_batch(&mut self, request: &AddTasks<'_>, parent_row: u64) -> Result<Option<Addition>, Rejection> {
        let Some(recognition) = request.recognition.as_deref() else { return Ok(None) };
        let (resident, (keys, content)) = (&self.batches.resident, anchors(recognition));
        let (parent, has_key) = (resident.get(parent_row), matches!(recognition.batch, Some(ChildMatch::Key(_))));
        let is_unclaimed = |child: &Candidate| has_key || child.recognised.asker.attempt != recognition.attempt;
        let candidates = keys.iter().filter_map(|key| parent.candidate(key)).filter(is_unclaimed);
        let mut found = None;
        for child in candidates.take(COMPARED_MAX) {
            if self.batches.archive.dormant(&child.id).is_some() {
                return Ok(Some(Addition::Dormant(child.id)));
            }
            let row = resident.row_of(&child.id);
            let is_contained =
                |batch: &Batch| batch.compare(&recognition.tasks).filter(|same| *same).count() == batch.sums().given;
            if has_key || row.is_some_and(|row| is_contained(resident.get(row))) {
                found = Some((child, row));
                break;
            }
        }
        let Some((child, row)) = found else { return Ok(None) };
        let counts = parent.part(child.number).tracking.standing == Standing::Counted;
        let Some(row) = row.filter(|row| counts && !resident.get(*row).header.is_cancelled) else {
            return Ok(Some(Addition::Done { id: child.id, has_discarded: true }));
        };
        let kept = if has_key { child.recognised.identity.content } else { content };
        let has_discarded = kept != content || resident.get(row).compare(&recognition.tasks).any(|is_same| !is_same);
        let omits_tasks = resident.get(row).compare(&recognition.tasks).count() < resident.get(row).sums().given;
        let may_double = omits_tasks && child.recognised.asker.attempt != recognition.attempt;
        let parts = resident.get(row).parts_of(request, None)?;
        if !parts.is_empty() {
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
        header.details.added_by = request.recognition.as_ref().and_then(|recognition| recognition.task);
        if header.details.ancestors.len() > batches.limits.depth {
            return Err(Rejection::BatchLimit(BatchLimit::Depth));
        }
        let recognised = request.recognition.as_deref().and_then(|recognition| {
            let (keys, content) = anchors(recognition);
            let key = keys.into_iter().find(|key| parent.recognise(key).is_none())?;
            Some(Box::new(Recognised { identity: Identity { key, content }, asker: Asker::of(request) }))
        });
        let started_at = scope.and(Some(self.now)).unwrap_or_default();
        let is_discarded = scope.is_some_and(|adder| parent.is_discarded(adder));
        let lacks_key =
            request.recognition.as_ref().is_some_and(|all| matches!(all.batch, Some(ChildMatch::Content { .. })));
        let may_double = lacks_key && scope.is_some_and(|adder| parent.has_unclaimed_batch(adder, Asker::of(request)));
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
