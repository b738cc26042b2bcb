//! Restores a shard at start from its checkpoint and the entries in the log after it.

use base::machine::{ShardInfo, StateMachine};
use base::rows::Unreadable;
use base::{Index, ShardId, Term};
use consensus::LostLog;
use storage::StorageError;
use storage::checkpoint::{Checkpoint, Meta};
use storage::wal::ShardLog;

use crate::disputes::Record;
use crate::event::Write;
use crate::forming::{ClusterId, Proposal};
use crate::members::Members;
use crate::replica::RestoreShard;

/// The last index of a founder's shard until that has a leader.
pub(crate) const FOUNDED: Index = Index(1);

/// Returns the position and the members of a shard's first checkpoint. In a founder, the founders are the voters and
/// take the place of the first entry, so that later members receive them with a snapshot. In a node that has joined
/// `cluster` later, the checkpoint is empty.
pub fn first_checkpoint(founding: Option<&Proposal>, cluster: ClusterId) -> Meta {
    match founding.filter(|founding| founding.cluster == cluster) {
        Some(founding) => {
            let founders = Members::of_voters(founding.founders.iter().cloned());
            Meta { index: FOUNDED, term: Term(1), configuration: founders.encode() }
        }
        None => Meta { configuration: Members::default().encode(), ..Meta::default() },
    }
}

/// Reads a shard's checkpoint, which messages call `name`. If there is none, `found` creates the first one durably and
/// returns its position.
///
/// # Errors
/// The disk failed, or the checkpoint or the log is damaged.
pub fn restore<S: StateMachine>(
    info: ShardInfo,
    checkpoint: &mut dyn Checkpoint,
    name: &str,
    mut log: ShardLog,
    found: impl FnOnce(&mut dyn Checkpoint) -> Result<Meta, StorageError>,
) -> Result<RestoreShard<S>, StorageError> {
    let damaged = |what: String| StorageError::Damaged { file: name.into(), offset: None, what };
    let meta = match checkpoint.meta()? {
        Some(meta) => meta,
        // The checkpoint is created before the first write to the log. A log with entries but without a checkpoint has
        // lost it.
        None if !log.entries.is_empty() => {
            return Err(damaged("the checkpoint is empty, but the log has entries that follow one".into()));
        }
        None => found(checkpoint)?,
    };
    let members =
        Members::decode(&meta.configuration).map_err(|_| damaged("invalid members in table checkpoint".into()))?;
    let info = ShardInfo { incarnation: members.incarnation(info.incarnation), ..info };
    let machine = S::restore(info, &mut *checkpoint.rows()).map_err(|Unreadable(what)| damaged(what))?;
    let log_leads_here = log.drop_until(meta.index, meta.term);
    if !log_leads_here {
        // The log is about to drop the entries that follow an earlier checkpoint, so a power failure must not restore
        // that checkpoint.
        checkpoint.commit(&meta)?;
    }
    Ok(RestoreShard {
        machine,
        index: meta.index,
        term: meta.term,
        members,
        hard_state: log.hard_state,
        entries: log.entries,
        record: Record::default(),
        log_leads_here,
    })
}

impl<S> RestoreShard<S> {
    /// Returns the write that prepares the log for entries that follow the checkpoint. The process that installed a
    /// snapshot may have stopped before it.
    pub(crate) fn restart(&self, shard: ShardId) -> Option<Write> {
        (!self.log_leads_here).then_some(Write::Restart(shard, self.index, self.term))
    }
}

/// Returns the error for a log `file` that lacks entries.
pub fn lost_log(file: String, shard: base::ShardId, lost: LostLog) -> StorageError {
    let what = match lost {
        LostLog::Gap { missing } => format!("entry {missing} of shard {shard} is missing"),
        LostLog::Short { last, committed } => {
            format!("the log of shard {shard} ends at entry {last}, but entry {committed} was committed")
        }
        LostLog::Replaced { index } => {
            let what = format!(
                "the leader of shard {shard} lacks the committed entry {index}: the members that elected it have lost \
                 acknowledged writes, as after a rollback of their disks, or a power failure with storage.durability: \
                 buffered. This node may hold the only copy: keep its data directory, stop all nodes and run `codeq \
                 recover plan` on each"
            );
            return StorageError::Foreign { directory: file, what };
        }
    };
    StorageError::Damaged { file, offset: None, what }
}
