//! Recovery from checkpoints of which no intact copy exists: their damaged rows are dropped, and the application makes
//! the remaining rows consistent again.

use std::path::Path;

use base::ShardId;
use base::machine::StateMachine;
use base::rows::{Changes, RowSource, Unreadable};
use storage::StorageError;
pub use storage::checkpoint::DroppedRow;
use storage::checkpoint::{Checkpoint, SqliteCheckpoint, drop_damaged_rows, miscounted_tables};

use crate::backup::staging::damaged;

/// Decides how a shard continues without its dropped rows, given the remaining ones. Fails if it cannot.
pub type Mend = fn(ShardId, &[DroppedRow], &mut dyn RowSource) -> Result<Mended, Unreadable>;

/// The result of a [`Mend`].
#[derive(Default)]
pub struct Mended {
    /// Changes after which the state machine can be restored from the rows.
    pub changes: Changes,
    /// Operations to apply after the entries of the log.
    pub operations: Vec<Vec<u8>>,
    /// For the operator: what was lost, one line each.
    pub losses: Vec<String>,
}

/// Drops the damaged rows of the copy at `path`, and writes the changes of `mend` to it.
pub(crate) fn salvage<S: StateMachine>(path: &Path, shard: ShardId, mend: Mend) -> Result<Mended, StorageError> {
    let miscounted = miscounted_tables(path)?;
    let dropped = drop_damaged_rows(path, S::schema())?;
    let mut checkpoint = SqliteCheckpoint::open(path, S::schema())?;
    let meta = checkpoint.meta()?.ok_or_else(|| damaged(path, "it contains no committed checkpoint"))?;
    let mut mended = mend(shard, &dropped, &mut *checkpoint.rows()).map_err(|Unreadable(what)| damaged(path, &what))?;
    mended.losses.extend(miscounted.iter().map(|what| format!("rows of shard {shard} have vanished: {what}")));
    checkpoint.write(&mended.changes)?;
    checkpoint.commit(&meta)?;
    checkpoint.close()?;
    Ok(mended)
}
