//! What the state machine asks of every feature.

use base::Stamps;
use base::machine::NextDue;
use base::rows::{Changes, RowSource, Unreadable};

use crate::format::shard_row::ShardRow;
use crate::state::ids::TaskIds;
use crate::task::context::Context;

/// A part of the replicated state beside the tasks. A feature must say how it is saved and restored; the other methods
/// have no effect by default.
pub(crate) trait Feature {
    /// Returns whether the feature stores nothing that a client has caused.
    fn is_untouched(&self) -> bool;

    /// Lists the rows that changed since the previous call, and fills in the feature's columns of the shard's row.
    fn save(&mut self, changes: &mut Changes, shard_row: &mut ShardRow);

    /// Lists about `rows_max` of the rows that [`Feature::save`] has left for later turns, as they were at that call.
    /// Returns true if none is left.
    fn collect(&mut self, _rows_max: usize, _changes: &mut Changes) -> bool {
        true
    }

    /// Restores the feature from a checkpoint. `self` has its default value.
    fn restore(&mut self, rows: &mut dyn RowSource, ids: &TaskIds) -> Result<(), Unreadable>;

    /// Ends a save after it is durable. Returns the data that was kept for readers, so that another thread can drop it.
    fn saved(&mut self) -> Option<Box<dyn Send>> {
        None
    }

    /// Lists the changes of a checkpoint for a new incarnation of the cluster. `self` has its default value.
    fn renew(&self, _rows: &mut dyn RowSource, _changes: &mut Changes) -> Result<(), Unreadable> {
        Ok(())
    }

    /// Called at the start of each entry, before tasks come due. `previous` are the clocks of the entry before it.
    fn begin_entry(&mut self, _previous: Stamps, _ctx: &mut Context<'_>) {}

    /// Removes what has outlived its time. Called in each entry, after tasks came due and before the operations.
    fn tidy(&mut self, _ctx: &mut Context<'_>) {}

    /// Returns when the feature needs an entry even if no client sends an operation.
    fn next_due(&self, _now: Stamps) -> NextDue {
        NextDue::default()
    }
}
