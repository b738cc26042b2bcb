//! A batch as clients see it.

use crate::features::batches::batch::Batch;
use crate::features::batches::part::Part;
use crate::types::batches::{BatchOf, BatchView, PartView};

impl Batch {
    /// Returns the batch without its tasks.
    pub(super) fn summary(&self) -> BatchView {
        let header = &self.header;
        let called = self.callbacks().iter().map(|number| self.part(*number)).filter(|part| !part.is_waiting());
        BatchView {
            id: header.id,
            tenant: header.tenant.clone(),
            description: header.details.description.clone(),
            parent: header.details.ancestors.last().copied(),
            state: self.state(),
            is_sealed: header.is_sealed,
            is_cancelled: header.is_cancelled,
            counts: self.sums().counts,
            parts: self.parts().len() as u32,
            in_transit: self.in_transit(),
            shards: self.shards().clone(),
            called: called.filter_map(|part| Some((part.when?, part.task()))).collect(),
            tasks: Vec::new(),
            created_at: header.created_at,
            updated_at: header.updated_at,
        }
    }

    pub(super) fn view(&self, of: &BatchOf) -> BatchView {
        BatchView { tasks: views(0, self.parts(), of), ..self.summary() }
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
        has_started: !part.is_waiting(),
        task: part.task(),
        child: part.child(),
        state: part.ending(),
        result: part.stored_result(),
    };
    selected.filter(|(_, part)| part.when.is_none()).take(of.limit).map(view).collect()
}
