//! Applies entries to a state machine without a group, to recover the data of the last remaining member of a cluster.

use base::Position;
use base::log::Entry;
use base::machine::{Effects, EntryInfo, StateMachine};
use consensus::codec::{ELECTION, MEMBERS, OPERATIONS, RESTORE, TOKEN};
use consensus::decode_changes;

use crate::batch::{operations, read_entry};
use crate::members::Members;
use crate::restores::RestoreStep;
use crate::shard::Fault;

/// Applies the entries after `applied`, whether or not they were committed. Changes of members have no effect, because
/// the caller defines the members of the new cluster. `members` are those of the state. Then applies `corrections`, if
/// there are any, as one more entry that does not advance the clocks. Returns the position of the new state.
///
/// # Errors
/// An entry cannot be read, or this build does not know its kind.
pub fn replay<S: StateMachine>(
    applied: Position,
    machine: &mut S,
    members: &Members,
    entries: &[Entry],
    corrections: &[Vec<u8>],
) -> Result<Position, Fault> {
    let shard = applied.shard;
    let mut effects = Effects { woken: Vec::new(), signals: Vec::new() };
    for entry in entries {
        let fault = Fault { shard, index: entry.index };
        match entry.data.first() {
            None => {}
            Some(&OPERATIONS) => {
                let (header, rest) = read_entry(members.restores.seen(entry.index), &entry.data).map_err(|_| fault)?;
                // The stamps of another term's leader are invalid in this term.
                if header.term == entry.term {
                    machine.begin_entry(&header, &mut effects);
                    for operation in operations(rest) {
                        machine.apply(operation.map_err(|_| fault)?, &mut effects).map_err(|_| fault)?;
                    }
                }
            }
            Some(&MEMBERS) => drop(decode_changes(&entry.data).map_err(|_| fault)?),
            Some(&ELECTION | &TOKEN) => {}
            // The log does not contain the data of a committed restore.
            Some(&RESTORE) => match RestoreStep::decode(&entry.data[1..]) {
                Ok(RestoreStep::Begin(_) | RestoreStep::Abort(_)) => {}
                Ok(RestoreStep::Commit(_)) | Err(_) => return Err(fault),
            },
            Some(_) => return Err(fault),
        }
        // There are no waiting requests and no observers.
        effects.woken.clear();
        effects.signals.clear();
    }
    let last = entries.last().map_or(applied, |last| Position { shard, term: last.term, index: last.index });
    if corrections.is_empty() {
        return Ok(last);
    }
    let index = last.index.next();
    let entry =
        EntryInfo { term: last.term, index: members.restores.seen(index), stamps: machine.stamps(), seed: [0; 16] };
    machine.begin_entry(&entry, &mut effects);
    for operation in corrections {
        machine.apply(operation, &mut effects).map_err(|_| Fault { shard, index })?;
    }
    Ok(Position { index, ..last })
}
