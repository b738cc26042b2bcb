//! The tasks and child batches that a running task adds, and which of them an earlier request has added.

use queue::batches::{AddTasks, Addition, BatchId, BatchLimit, ChildMatch, Identity, Parent, Recognition, Standing};
use queue::{Outcome, Rejection};

use super::state::Model;
use super::state::batch::{Batch, Edition, Residence};
use super::state::part::{Part, PartState, Recognised, Scope};

/// Maximum number of child batches whose tasks are compared with those of a request, before version 0.6 and since.
const COMPARED_MAX: [usize; 2] = [4, 16];

/// A child batch that may be the one in a request.
struct Candidate {
    id: BatchId,
    number: usize,
    known: Recognised,
    /// The same key, with the content and the attempt of the request.
    asked: Recognised,
}

impl<'a> Model<'a> {
    /// Applies the request of a running task.
    pub(super) fn add_children(&mut self, request: &AddTasks<'a>, parent: Parent) -> Result<Outcome, Rejection> {
        let Parent { batch: id, number } = parent;
        self.resident(request.tenant, id)?.ok_or(Rejection::NoBatch)?;
        if let Some(answer) = self.answer_repeat(request, id)? {
            return Ok(answer);
        }
        let (batch, recognition) = (&self.batches[&id], request.recognition.as_deref());
        let part = batch.parts.get(number as usize).ok_or(Rejection::NoBatch)?;
        if batch.cancelled || part.is_callback() {
            return Err(Rejection::BatchSealed);
        }
        let run = part.run + part.revision;
        let is_other = |all: &Recognition| all.task.zip(part.task).is_some_and(|(asks, known)| asks != known);
        if !part.runs() || part.child.is_some() || recognition.is_some_and(|all| all.run != run || is_other(all)) {
            return Err(Rejection::ParentEnded);
        }
        let scope = (self.edition == Edition::V0_5).then_some((number as usize, run));
        if request.is_new {
            return match recognition.and_then(|all| Some((all, self.find_child(request, all, batch)?))) {
                Some((all, child)) => self.extend_child(request, all, id, &child),
                None => self.add_child_batch(request, id, scope),
            };
        }
        let has_discarded = recognition.is_some_and(|all| compare(batch, all).contains(&false));
        if !batch.is_discarded(scope) {
            let parts = batch.new_parts(request, scope)?;
            self.check_batch_limits(batch, &parts)?;
            self.change_batch(id, |batch| {
                let adder = &mut batch.parts[number as usize];
                if let Some(task) = recognition.and_then(|all| all.task).filter(|_| adder.is_expected()) {
                    (adder.at, adder.task) = (PartState::Live, Some(task));
                }
                claim_tasks(batch, request);
                batch.grow(request, parts);
            });
        }
        Ok(added(request, has_discarded))
    }

    /// Answers a request that has taken effect as a whole.
    fn answer_repeat(&mut self, request: &AddTasks<'a>, id: BatchId) -> Result<Option<Outcome>, Rejection> {
        let batch = &self.batches[&id];
        let Some(all) = &request.recognition else { return Ok(batch.knows(request)?.then_some(Outcome::Done)) };
        let equal = candidates(batch, request).into_iter().find(|child| child.known.identity == child.asked.identity);
        let is_created =
            |child: &Candidate| all.saved.is_some() && child.id == request.id && batch.has_recorded(request);
        let equal = equal.or_else(|| candidates(batch, request).into_iter().find(is_created));
        let own = alike(batch, request).into_iter().filter(|child| child.known.belongs_to(request, all));
        let equal = equal.or_else(|| own.min_by_key(|child| child.known.attempt != all.attempt));
        if let Some(child) = equal.filter(|_| is_by_content(all)) {
            self.change_batch(id, |batch| batch.parts[child.number].recognised = Some(child.asked));
            return Ok(Some(Outcome::Added(Addition::Done { id: child.id, has_discarded: false })));
        }
        let Some(body) = batch.requests.get(&request.key).copied() else { return Ok(None) };
        if body == request.body && !all.unnumbered.is_empty() && batch.find_children(request).contains(&None) {
            return Ok(None);
        }
        self.change_batch(id, |batch| claim_tasks(batch, request));
        // Version 0.4 has recorded no digest.
        Ok(Some(added(request, body != request.body && body != [0; 16])))
    }

    /// Returns the child batch that has the key of a request, or that comes from another attempt and only lacks tasks.
    /// Since version 0.6, so does the only one that has all its tasks, or that has its name and shares a first step.
    fn find_child(&self, request: &AddTasks<'a>, all: &Recognition, parent: &Batch<'a>) -> Option<Candidate> {
        let has_key = !is_by_content(all);
        let is_contained = |batch: &Batch<'_>| {
            let given = batch.parts.iter().filter(|part| part.recognised.is_some() && part.scope.is_none());
            given.count() == compare(batch, all).into_iter().filter(|is_same| *is_same).count()
        };
        let mut open: Vec<Candidate> = Vec::new();
        for child in candidates(parent, request).into_iter().chain(alike(parent, request)) {
            let is_free = has_key || (child.known.attempt != all.attempt && !child.known.is_older_than(all));
            if is_free && open.iter().all(|other| other.id != child.id) {
                open.push(child);
            }
        }
        open.truncate(COMPARED_MAX[usize::from(all.saved.is_some())]);
        let sharing = |child: &Candidate| {
            let resident = self.batches.get(&child.id).filter(|batch| batch.residence == Residence::Resident);
            resident.filter(|batch| !compare(batch, all).is_empty())
        };
        let is_it =
            |child: &Candidate| has_key || self.is_dormant(child.id) || sharing(child).is_some_and(is_contained);
        if let Some(place) = open.iter().position(is_it) {
            return Some(open.swap_remove(place));
        }
        let is_meant = |batch: &Batch<'_>| {
            let known = request.tasks.iter().zip(&all.tasks).filter(|(_, task)| batch.recognise(task.key).is_some());
            let has_first_step = known.clone().any(|(new, _)| new.depends_on.is_empty() && new.after_all.is_none());
            known.count() == all.tasks.len() || (has_first_step && !request.description.name.is_empty())
        };
        open.retain(|child| sharing(child).is_some_and(is_meant));
        if open.len() == 1 && all.saved.is_some() { open.pop() } else { None }
    }

    fn is_dormant(&self, id: BatchId) -> bool {
        self.batches.get(&id).is_some_and(|batch| batch.residence == Residence::Dormant)
    }

    fn extensible(&self, parent: &Batch<'a>, child: &Candidate) -> Option<&Batch<'a>> {
        let counts = parent.parts[child.number].standing == Standing::Counted;
        self.batches.get(&child.id).filter(|batch| counts && batch.residence == Residence::Resident && !batch.cancelled)
    }

    /// Adds the missing tasks to a child batch of the batch `id`.
    fn extend_child(
        &mut self,
        request: &AddTasks<'a>,
        all: &Recognition,
        id: BatchId,
        child: &Candidate,
    ) -> Result<Outcome, Rejection> {
        if self.is_dormant(child.id) {
            return Ok(Outcome::Added(Addition::Dormant(child.id)));
        }
        let Some(batch) = self.extensible(&self.batches[&id], child) else {
            return Ok(Outcome::Added(Addition::Done { id: child.id, has_discarded: true }));
        };
        let identity = if is_by_content(all) { child.asked.identity } else { child.known.identity };
        let has_discarded = identity != child.asked.identity || compare(batch, all).contains(&false);
        let parts = batch.new_parts(request, None)?;
        if parts.is_empty() && all.saved.is_some() {
            self.change_batch(id, |parent| {
                parent.parts[child.number].recognised = Some(Recognised { identity, ..child.asked });
            });
        } else if !parts.is_empty() {
            self.check_batch_limits(batch, &parts)?;
            self.change_batch(id, |parent| {
                let part = &mut parent.parts[child.number];
                part.recognised = Some(Recognised { identity, ..child.asked });
                part.run += 1;
                part.at = PartState::Live;
                parent.revoke(child.number);
                parent.proceed();
            });
            self.change_batch(child.id, |batch| {
                batch.run += 1;
                batch.outdate_finals(|_| true);
                batch.grow(&AddTasks { is_sealed: false, ..request.clone() }, parts);
            });
        }
        Ok(Outcome::Added(Addition::Done { id: child.id, has_discarded }))
    }

    fn add_child_batch(&mut self, request: &AddTasks<'a>, id: BatchId, scope: Scope) -> Result<Outcome, Rejection> {
        if !matches!(self.resident(request.tenant, request.id), Ok(None)) {
            return Err(Rejection::BatchConflict);
        }
        let parent = &self.batches[&id];
        if parent.depth >= self.batch_limits.depth as u64 {
            return Err(Rejection::BatchLimit(BatchLimit::Depth));
        }
        let place = (id, parent.parts.len() as u32);
        let (depth, keeps_runs) = (parent.depth + 1, parent.keeps_runs);
        let child = Batch { parent: Some(place), depth, keeps_runs, ..Batch::new(request, self.index) };
        let is_discarded = parent.is_discarded(scope);
        let parts = if is_discarded { Vec::new() } else { child.new_parts(request, None)? };
        let recognised = anchors(request).into_iter().find(|asked| parent.recognise(asked.identity.key).is_none());
        let part = Part { child: Some(request.id), at: PartState::Live, scope, recognised, ..Part::default() };
        self.check_batch_limits(parent, std::slice::from_ref(&part))?;
        self.check_batch_limits(&child, &parts)?;
        self.enter_memory(child);
        self.change_batch(id, |parent| {
            parent.parts.push(part);
            parent.requests.insert(request.key, request.body);
            if is_discarded {
                parent.proceed();
            }
        });
        self.change_batch(request.id, |child| child.grow(request, parts));
        Ok(added(request, false))
    }
}

fn added(request: &AddTasks<'_>, has_discarded: bool) -> Outcome {
    if request.recognition.is_some() {
        Outcome::Added(Addition::Done { id: request.id, has_discarded })
    } else {
        Outcome::Done
    }
}

/// Returns the identities that the child batch of a request can have. Without a key, each of its tasks gives it one.
fn anchors(request: &AddTasks<'_>) -> Vec<Recognised> {
    let Some(all) = &request.recognition else { return Vec::new() };
    let asked = |identity| Recognised::new(identity, request, all);
    match all.batch {
        None => Vec::new(),
        Some(ChildMatch::Key(whole)) => vec![asked(whole)],
        Some(ChildMatch::Content { frame, whole }) => {
            let key = |task: &Identity| std::array::from_fn(|place| frame[place] ^ task.key[place]);
            all.tasks.iter().map(|task| Identity { key: key(task), ..whole }).chain([whole]).map(asked).collect()
        }
    }
}

fn is_by_content(all: &Recognition) -> bool {
    matches!(all.batch, Some(ChildMatch::Content { .. }))
}

fn candidates(parent: &Batch<'_>, request: &AddTasks<'_>) -> Vec<Candidate> {
    let candidate = |asked: Recognised| {
        let (number, known) = parent.recognise(asked.identity.key)?;
        let asked = Recognised { saved: known.saved, frame: known.frame, ..asked };
        Some(Candidate { id: parent.parts[number].child?, number, known, asked })
    };
    anchors(request).into_iter().filter_map(candidate).collect()
}

/// Returns the child batches of the same run that have the frame of a request.
fn alike(parent: &Batch<'_>, request: &AddTasks<'_>) -> Vec<Candidate> {
    let new = anchors(request).pop().filter(|new| new.frame.is_some());
    let scope = request.parent.zip(request.recognition.as_ref()).map(|(adder, all)| (adder.number as usize, all.run));
    let candidate = |(number, part): (usize, &Part<'_>)| {
        let (new, known) =
            new.zip(part.recognised).filter(|(new, known)| new.frame == known.frame && part.scope == scope)?;
        let identity = Identity { content: new.identity.content, ..known.identity };
        Some(Candidate { id: part.child?, number, known, asked: Recognised { identity, saved: known.saved, ..new } })
    };
    let mut all: Vec<Candidate> = parent.parts.iter().enumerate().filter_map(candidate).collect();
    all.sort_by_key(|child| (child.known.attempt, u128::from_le_bytes(child.known.request) as u64));
    all
}

/// Returns for each task that the batch has already whether its content is the same.
fn compare(batch: &Batch<'_>, all: &Recognition) -> Vec<bool> {
    all.tasks.iter().filter_map(|task| Some(batch.recognise(task.key)?.1.identity == *task)).collect()
}

/// Records that this attempt has asked for the tasks of a request that earlier attempts have added.
fn claim_tasks(batch: &mut Batch<'_>, request: &AddTasks<'_>) {
    let Some(all) = request.recognition.as_ref().filter(|_| !request.is_new) else { return };
    for number in batch.find_children(request).into_iter().flatten() {
        if let Some(known) = batch.parts[number].recognised.as_mut().filter(|known| known.attempt != all.attempt) {
            (known.attempt, known.request) = (all.attempt, request.body);
        }
    }
}
