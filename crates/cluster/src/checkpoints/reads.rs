//! Reads that do not go through the loop: single rows and scans of checkpoints.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::machine::StateMachine;
use base::rows::TableId;
use base::{Millis, Position, ShardId};
use replica::{NodeControl, ShardStatus};
use storage::StorageError;
use storage::checkpoint::StoredRow;
use tokio::sync::oneshot;

use crate::checkpoints::readers::RowsUnavailable;
use crate::checkpoints::scans::{Readers, TimeLimit, VisibleIndexes};
use crate::handle::Handle;
use crate::status::Stage;

/// Longest time that a reader which accepts a recent state waits for the newest one.
const NEWEST_WAIT: Duration = Duration::from_millis(5);

/// Greatest age of a recent state.
const RECENT: Millis = Millis(500);

impl<S: StateMachine> Handle<S> {
    /// Finds a row in a shard's last checkpoint. Searches `tables` in order. A damaged row raises an alarm.
    ///
    /// # Errors
    /// The row could not be read.
    pub async fn find_row(
        &self,
        shard: ShardId,
        tables: &[TableId],
        key: i64,
    ) -> Result<Option<(TableId, StoredRow)>, RowsUnavailable> {
        let rows = self.state.checkpoints.rows.lock().clone();
        rows.ok_or(RowsUnavailable::NotRunning)?.find(shard, tables, key).await
    }

    /// Makes everything applied until now visible to [`Handle::look`], within `up_to`. Returns false if it takes
    /// longer.
    pub async fn show(&self, up_to: Millis) -> bool {
        let (done, shown) = oneshot::channel();
        self.state.inbox.control(NodeControl::Show(Box::new(move || {
            // The caller may no longer wait.
            let _ = done.send(());
        })));
        matches!(tokio::time::timeout(up_to.to_std(), shown).await, Ok(Ok(())))
    }

    /// Whether [`Handle::look`] sees the operation at this position.
    pub fn has_shown(&self, position: Position) -> bool {
        self.state.checkpoints.visibility.get(position.shard).is_some_and(|(index, _)| index >= position.index)
    }

    /// Scans this node's checkpoints on a separate thread. `read` gets all checkpoints and its time limit. Until the
    /// last call, it may return `None`; it is then called again with more time and the checkpoints as of that moment.
    ///
    /// # Errors
    /// Too many scans wait, or the checkpoints cannot be read.
    pub async fn look<T: Send + 'static>(
        &self,
        read: impl FnMut(&mut Readers, &TimeLimit) -> Result<Option<T>, StorageError> + Send + 'static,
    ) -> Result<T, RowsUnavailable> {
        if self.state.checkpoints.damage.has_divergence() || self.state.health.has_dispute.load(Ordering::Relaxed) {
            return Err(RowsUnavailable::Failed);
        }
        let rows = self.state.checkpoints.rows.lock().clone();
        let looked = rows.ok_or(RowsUnavailable::NotRunning)?.scans.look(read).await;
        // A thread that has ended sends no answer.
        looked.map_err(|why| if self.stage() == Stage::Stopped { RowsUnavailable::NotRunning } else { why })
    }

    /// How long the state at `position`, which a scan has read, has been outdated on this node.
    pub fn shown_age(&self, position: Position) -> Millis {
        let applied = |status: &ShardStatus| status.shard == position.shard && status.applied <= position.index;
        match self.state.checkpoints.visibility.get(position.shard) {
            Some((index, _))
                if index <= position.index && self.state.published.status.borrow().shards.iter().any(applied) =>
            {
                Millis(0)
            }
            Some((_, at)) => self.state.clock.now().mono - at,
            None => Millis(0),
        }
    }

    /// Marks a checkpoint as damaged, because it lacks a row or has one that the state machine cannot have written.
    pub fn row_is_damaged(&self, shard: ShardId, table: TableId, key: i64) {
        let rows = self.state.checkpoints.rows.lock().clone();
        if let Some(rows) = rows {
            rows.damaged(shard, S::schema().tables[usize::from(table)].name, key);
        }
    }

    /// Makes the applied state of these shards visible to [`Handle::look`]. If that takes more than a few milliseconds,
    /// a state at most half a second old is enough. Returns false if neither is visible within `up_to`.
    pub async fn show_recent(&self, shards: &[ShardId], up_to: Millis) -> bool {
        let state = &self.state;
        let asked = self.state.clock.now().mono;
        let mut newest = pin!(self.show(up_to));
        if let Ok(is_shown) = tokio::time::timeout(NEWEST_WAIT, &mut newest).await {
            return is_shown;
        }
        let is_recent = |states: &VisibleIndexes, shard: ShardId| {
            let Some((index, at)) = states.get(&shard) else { return false };
            let status = state.published.status.borrow();
            let has_more = status.shards.iter().any(|status| status.shard == shard && status.applied > *index);
            // A state without later entries is the current one.
            asked - *at <= RECENT || (asked - status.at <= RECENT && !has_more)
        };
        let mut shown = state.checkpoints.visibility.changes();
        let recent = shown.wait_for(|states| shards.iter().all(|shard| is_recent(states, *shard)));
        tokio::select! {
            is_shown = newest => is_shown,
            _ = recent => true,
        }
    }
}
