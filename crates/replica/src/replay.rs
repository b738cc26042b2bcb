//! Applies entries to a state machine without a group, to recover the data of the last remaining member of a cluster.

use base::Position;
use base::log::Entry;
use base::machine::{Effects, EntryInfo, StateMachine};
use base::rows::Unreadable;
use consensus::codec::{ELECTION, MEMBERS, OPERATIONS, RESTORE, TOKEN};
use consensus::decode_changes;
use storage::StorageError;
use storage::checkpoint::RowReader;

use crate::batch::{operations, read_entry};
use crate::members::Members;
use crate::restores::RestoreStep;
use crate::shard::Fault;

/// A state machine that applies entries, whether or not they were committed.
pub struct Replay<S> {
    /// The state.
    pub machine: S,
    /// Its position.
    pub applied: Position,
    /// Its members. Changes of members have no effect, because the caller defines those of the new cluster.
    pub members: Members,
    /// A reader of its checkpoint.
    pub reader: Box<dyn RowReader>,
}

/// Why an entry cannot be replayed.
#[derive(Debug)]
pub enum ReplayError {
    /// It cannot be decoded, or this build does not know its kind.
    Fault(Fault),
    /// It needs rows that are missing or invalid.
    Unreadable(Unreadable),
    /// The checkpoint cannot be read.
    Storage(StorageError),
}

impl From<Fault> for ReplayError {
    fn from(fault: Fault) -> ReplayError {
        ReplayError::Fault(fault)
    }
}

impl<S: StateMachine> Replay<S> {
    /// Applies the next entry.
    ///
    /// # Errors
    /// See [`ReplayError`].
    pub fn apply(&mut self, entry: &Entry) -> Result<(), ReplayError> {
        let fault = Fault { shard: self.applied.shard, index: entry.index };
        match entry.data.first() {
            None | Some(&ELECTION | &TOKEN) => {}
            Some(&OPERATIONS) => {
                let index = self.members.restores.seen(entry.index);
                let (header, rest) = read_entry(index, &entry.data).map_err(|_| fault)?;
                // The stamps of another term's leader are invalid in this term.
                if header.term == entry.term {
                    let all = operations(rest).collect::<Result<Vec<_>, _>>().map_err(|_| fault)?;
                    self.apply_operations(&header, &all, fault)?;
                }
            }
            Some(&MEMBERS) => drop(decode_changes(&entry.data).map_err(|_| fault)?),
            // The log does not contain the data of a committed restore.
            Some(&RESTORE) => match RestoreStep::decode(&entry.data[1..]) {
                Ok(RestoreStep::Begin(_) | RestoreStep::Abort(_)) => {}
                Ok(RestoreStep::Commit(_)) | Err(_) => return Err(fault.into()),
            },
            Some(_) => return Err(fault.into()),
        }
        (self.applied.term, self.applied.index) = (entry.term, entry.index);
        Ok(())
    }

    /// Applies `corrections`, if there are any, as one more entry that does not advance the clocks.
    ///
    /// # Errors
    /// See [`ReplayError`].
    pub fn correct(&mut self, corrections: &[Vec<u8>]) -> Result<(), ReplayError> {
        if corrections.is_empty() {
            return Ok(());
        }
        self.applied.index = self.applied.index.next();
        let Position { shard, term, index } = self.applied;
        let stamps = self.machine.stamps();
        let header = EntryInfo { term, index: self.members.restores.seen(index), stamps, seed: [0; 16] };
        let all: Vec<&[u8]> = corrections.iter().map(Vec::as_slice).collect();
        self.apply_operations(&header, &all, Fault { shard, index })
    }

    fn apply_operations(&mut self, header: &EntryInfo, all: &[&[u8]], fault: Fault) -> Result<(), ReplayError> {
        while !self.machine.prepare_entry(header, all.iter().copied()) {
            if let Some(fetch) = self.machine.page() {
                let (fetched, read) = self.reader.fetch(fetch);
                read.map_err(ReplayError::Storage)?;
                fetched(&mut self.machine).map_err(ReplayError::Unreadable)?;
            }
        }
        // There are no waiting requests and no observers.
        let mut effects = Effects { woken: Vec::new(), signals: Vec::new() };
        self.machine.begin_entry(header, &mut effects);
        for operation in all {
            self.machine.apply(operation, &mut effects).map_err(|_| fault)?;
        }
        Ok(())
    }
}
