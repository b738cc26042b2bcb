//! A batch as clients see it.

use crate::features::batches::batch::Batch;
use crate::features::batches::part::Part;
use crate::types::batch_limits::HOLDS_SHOWN_MAX;
use crate::types::batches::{BatchOf, BatchProgress, BatchView, CallbackView, Counts, PartView, Standing};

impl Batch {
    /// Returns the batch without its tasks.
    pub(super) fn summary(&self) -> BatchView {
        let header = &self.header;
        let called = self.callbacks().iter().map(|number| self.part(*number)).filter(|part| !part.is_waiting());
        let (counts, held) = (self.sums().counts, self.sums().held as u64);
        BatchView {
            id: header.id,
            tenant: header.tenant.clone(),
            description: header.details.description.clone(),
            parent: header.details.ancestors.last().copied(),
            state: self.state(),
            is_sealed: header.is_sealed,
            is_cancelled: header.is_cancelled,
            counts: Counts { waiting: counts.waiting + held, active: counts.active - held, ..counts },
            parts: self.parts().len() as u32,
            in_transit: self.in_transit(),
            shards: self.shards().clone(),
            called: called.filter_map(|part| Some((part.when?, part.task()))).collect(),
            progress: header.details.is_current.then(|| self.progress()),
            tasks: Vec::new(),
            created_at: header.created_at,
            updated_at: header.updated_at,
        }
    }

    fn progress(&self) -> BatchProgress {
        let callback = |&number: &u32| {
            let part = self.part(number);
            let (run, state) = (part.tracking.run.0, part.ending());
            Some(CallbackView { when: part.when?, number, run, command: part.command().into(), state })
        };
        let holds = self.holds().iter().take(HOLDS_SHOWN_MAX);
        let counts = |number: &u32| self.part(*number).tracking.standing != Standing::Superseded;
        BatchProgress {
            skipped: self.sums().skipped as u64,
            held_by: holds.map(|((command, limit), tasks)| (command.clone(), *limit, *tasks)).collect(),
            callbacks: self.callbacks().iter().filter_map(callback).collect(),
            final_task: self.after_all().iter().copied().rfind(counts),
            ended_at: self.header.details.ended_at,
        }
    }

    pub(super) fn view(&self, of: &BatchOf) -> BatchView {
        BatchView { tasks: self.views(0, self.parts(), of), ..self.summary() }
    }

    /// The same as [`views`], with what the tasks inherit from this batch.
    pub(super) fn views(&self, first: u32, parts: &[Part], of: &BatchOf) -> Vec<PartView> {
        let batch_added_by = self.header.details.added_by;
        views(first, parts, of).into_iter().map(|task| PartView { batch_added_by, ..task }).collect()
    }
}

/// Returns the tasks among `parts` that `of` selects. `first` is the number of the first part.
pub(super) fn views(first: u32, parts: &[Part], of: &BatchOf) -> Vec<PartView> {
    let from = of.from.max(first);
    let selected = (from..).zip(parts.get((from - first) as usize..).unwrap_or_default());
    let view = |(number, part): (u32, &Part)| PartView {
        number,
        name: part.name.clone(),
        depends_on: part.depends_on.iter().map(|(on, _)| *on).collect(),
        is_after_all: part.after_all.is_some(),
        follows_all: part.follows_all,
        has_started: !part.is_waiting() && part.hold().is_none(),
        task: part.task(),
        child: part.child(),
        state: part.ending(),
        result: part.stored_result(),
        command: part.command().into(),
        shard: part.shard,
        parent: part.tracking.parent.map(|parent| parent.number),
        batch_added_by: None,
        // Only the requests of tasks had no digest.
        has_unknown_parent: part.tracking.parent.is_none()
            && part.origin.as_ref().is_some_and(|origin| origin.request.1 == [0; 16]),
        run: part.tracking.run.0,
        standing: part.tracking.standing,
        held: part.hold().map(|(_, limit)| limit),
        horizon: part.tracking.horizon.0,
        definition: part.definition().cloned(),
        started_at: Some(part.tracking.started_at).filter(|time| time.0 > 0),
        ended_at: Some(part.tracking.ended_at).filter(|time| time.0 > 0),
    };
    selected.filter(|(_, part)| part.when.is_none()).take(of.limit).map(view).collect()
}
