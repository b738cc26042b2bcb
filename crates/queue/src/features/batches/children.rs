//! Adds the children of a running task to its batch, or to a child batch. [`super::duplicates`] decides which of them
//! exist already.

use crate::features::batches::batch::{Batch, Source};
use crate::features::batches::duplicates::fingerprint::Asker;
use crate::features::batches::duplicates::{Extension, Repeat, find_child_batch};
use crate::features::batches::header::Header;
use crate::features::batches::names::Scope;
use crate::features::batches::part::{Part, Stage, Tracking};
use crate::features::batches::update::BatchUpdate;
use crate::types::batch_children::Recognition;
use crate::types::batch_limits::BatchLimit;
use crate::types::batches::{AddTasks, Addition, BatchId, Parent, PartRun, Standing};
use crate::types::rejection::Rejection;

impl Addition {
    /// Discarded content is certain, so it takes precedence over a suspicion.
    fn of(id: BatchId, has_discarded: bool, may_double: bool) -> Addition {
        if may_double && !has_discarded { Addition::Unmatched(id) } else { Addition::Done { id, has_discarded } }
    }
}

impl Batch {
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
        if let Some(repeat) = self.batches.resident.get(row).find_repeat(request)? {
            return Ok(self.answer_repeat(request, row, repeat));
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
        let scope = self.batches.old_version().is_none().then_some(adder);
        if request.is_new {
            return match self.extend_child_batch(request, row)? {
                Some(addition) => Ok(addition),
                None => self.add_child_batch(request, row, scope),
            };
        }
        let has_discarded = recognition.is_some_and(|known| batch.has_other_content(known));
        let mut may_double = false;
        // An outdated task must be able to end, but its children would be superseded at once.
        if !batch.is_discarded(adder) {
            let parts = batch.parts_of(request, scope)?;
            self.batches.check_limits(request.tenant, Some(row), &parts)?;
            self.change_batch(row, |batch, rules| {
                batch.note_adder(parent.number, recognition);
                batch.match_tasks(request);
                may_double = parts.iter().any(|part| batch.may_replace_task(part));
                rules.add(batch, request, parts);
            });
        }
        Ok(Addition::of(request.id, has_discarded, may_double))
    }

    fn answer_repeat(&mut self, request: &AddTasks<'_>, row: u64, repeat: Repeat) -> Addition {
        match repeat {
            Repeat::Key => Addition::Done { id: request.id, has_discarded: false },
            Repeat::ChildBatch { child, content } => {
                self.change_batch(row, |batch, _| batch.match_batch(child, content, Asker::of(request)));
                Addition::Done { id: child.id, has_discarded: false }
            }
            Repeat::Tasks { has_discarded } => {
                self.change_batch(row, |batch, _| batch.match_tasks(request));
                Addition::Done { id: request.id, has_discarded }
            }
        }
    }

    /// Adds the missing tasks to the child batch of an earlier request. `None` if no child batch matches.
    fn extend_child_batch(&mut self, request: &AddTasks<'_>, parent_row: u64) -> Result<Option<Addition>, Rejection> {
        let (resident, parent) = (&self.batches.resident, self.batches.resident.get(parent_row));
        let (recognition, (child, row)) =
            match (request.recognition.as_deref(), find_child_batch(self.batches, request, parent)) {
                (_, Err(dormant)) => return Ok(Some(Addition::Dormant(dormant))),
                (Some(recognition), Ok(Some(found))) => (recognition, found),
                _ => return Ok(None),
            };
        let counts = parent.part(child.number).tracking.standing == Standing::Counted;
        let Some(row) = row.filter(|row| counts && !resident.get(*row).header.is_cancelled) else {
            return Ok(Some(Addition::Done { id: child.id, has_discarded: true }));
        };
        let parts = resident.get(row).parts_of(request, None)?;
        let Extension { kept, has_discarded, may_double } = child.extension(resident.get(row), recognition, &parts);
        if parts.is_empty() && recognition.saved.is_some() {
            self.change_batch(parent_row, |parent, _| parent.match_batch(child, kept, Asker::of(request)));
        } else if !parts.is_empty() {
            self.batches.check_limits(request.tenant, Some(row), &parts)?;
            // A report would come too late: the task can complete before it, and its batch would end.
            self.change_batch(parent_row, |parent, rules| {
                parent.match_batch(child, kept, Asker::of(request));
                parent.reopen_child(child.number, rules.step);
            });
            self.change_batch(row, |batch, rules| {
                batch.header.details.run.advance();
                batch.outdate_after_all(|_| true);
                batch.add(&AddTasks { key: request.key, body: request.body, ..AddTasks::default() }, parts, rules.step);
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
        let recognised = parent.fingerprint_of_batch(request).map(Box::new);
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
                parent.follow_change(rules.step);
            }
        });
        self.change_batch(row, |child, rules| rules.add(child, request, parts));
        Ok(Addition::of(request.id, false, may_double))
    }
}
