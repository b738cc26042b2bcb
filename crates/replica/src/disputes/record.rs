//! What a member remembers about the disputes of a shard. It has the same bytes on disk and in health reports.
//!
//! ```text
//! a flag and, if 1, copy_of (8); copied_at (varint), outvoted_at (option), opponents, overruled
//! a list of members   count (varint); for each its id (8) and an entry (varint)
//! ```

use std::collections::BTreeMap;

use base::Index;
use base::codec::{Malformed, Reader, Write};

/// The source of a copy that may come from any member. No member has this id.
const UNKNOWN_SOURCE: u64 = 0;

/// A member's part in the disputes of a shard. Each list has only voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The member that has sent this state as a snapshot, until other voters have confirmed the state.
    pub copy_of: Option<u64>,
    /// The last entry of the last snapshot. Differences before it concern a state that is gone.
    pub copied_at: Index,
    /// The voters with which this member has a dispute, each with an entry after which the states have differed.
    pub opponents: BTreeMap<u64, Index>,
    /// The former opponents against which an operator has trusted this member, until they know it.
    pub overruled: BTreeMap<u64, Index>,
    /// An entry after which this state was wrong. This lasts until the state is replaced.
    pub outvoted_at: Option<Index>,
}

impl Record {
    /// Returns the record of a member that cannot read its own. Its opponents remind it of their disputes.
    pub fn lost() -> Record {
        Record { copy_of: Some(UNKNOWN_SOURCE), ..Record::default() }
    }

    /// Returns whether the member has a dispute.
    pub fn is_disputed(&self) -> bool {
        !self.opponents.is_empty()
    }

    /// Returns whether the state is wrong, or may be. The member then serves nothing of it.
    pub fn is_in_doubt(&self) -> bool {
        self.is_disputed() || self.outvoted_at.is_some()
    }

    pub(super) fn has_vote(&self) -> bool {
        self.copy_of.is_none() && self.outvoted_at.is_none()
    }

    /// Returns the record during the installation of a snapshot. A crash can leave either state, so it fits both.
    pub(crate) fn before_copy(&self, source: u64, copied_at: Index) -> Record {
        let is_only_source = self.copy_of.is_none_or(|earlier| earlier == source);
        Record { copy_of: Some(if is_only_source { source } else { UNKNOWN_SOURCE }), copied_at, ..self.clone() }
    }

    /// Encodes the record.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_u8(u8::from(self.copy_of.is_some()));
        self.copy_of.into_iter().for_each(|source| bytes.put_u64(source));
        bytes.put_varint(self.copied_at.0);
        bytes.put_option(self.outvoted_at.map(|index| index.0));
        for members in [&self.opponents, &self.overruled] {
            bytes.put_varint(members.len() as u64);
            for (id, index) in members {
                bytes.put_u64(*id);
                bytes.put_varint(index.0);
            }
        }
        bytes
    }

    /// Decodes a record. Newer versions may append fields.
    ///
    /// # Errors
    /// The bytes are no record.
    pub fn decode(bytes: &[u8]) -> Result<Record, Malformed> {
        let mut reader = Reader::new(bytes);
        let copy_of = (reader.u8()? != 0).then(|| reader.u64()).transpose()?;
        let (copied_at, outvoted_at) = (Index(reader.varint()?), reader.option()?.map(Index));
        let mut members = || -> Result<_, Malformed> {
            (0..reader.varint()?).map(|_| Ok((reader.u64()?, Index(reader.varint()?)))).collect()
        };
        Ok(Record { copy_of, copied_at, opponents: members()?, overruled: members()?, outvoted_at })
    }
}
