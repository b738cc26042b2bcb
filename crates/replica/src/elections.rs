//! The elections of a group. An entry stores one record for each term with a leader, so all replicas have the same
//! records.
//!
//! ```text
//! entry    kind (1 byte: election), then the record
//! record   version (1), term, leader, its name, previous leader or 0, its name, cause (1), votes that suffice,
//!          attempts, number of votes, and for each the member, its name and the reason (1); when it was won, then
//!          detect, elect, ready and traffic
//! ```
//!
//! Ids take 8 bytes. Names have a length prefix. All other numbers are varints. An unknown duration is 0; any other one
//! is stored plus one. The leader writes the record after the first entry of its term, and again with all durations
//! once it accepts writes. The record of an early election has 0 attempts instead of a cause of its own.

use std::collections::VecDeque;
use std::sync::Arc;

use base::codec::{Malformed, Reader, Write};
use base::{Millis, ScheduleTime, Term};
use consensus::codec::ELECTION;
use consensus::{Cause, Reason};

/// Maximum number of elections in the record. It is the same on every replica, so it is not a setting.
const ELECTIONS_MAX: usize = 500;

/// Maximum number of votes in a record. No group has more voters.
const VOTES_MAX: usize = 64;

/// A won election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Election {
    /// Number of the election in the group, from 1. A proposed record has 0.
    pub number: u64,
    /// The term that the election began.
    pub term: Term,
    /// Id and name of the winner.
    pub leader: (u64, String),
    /// Id and name of the previous leader, as far as the winner knew. The id is 0 if there was none.
    pub previous: (u64, String),
    /// The cause of the election.
    pub cause: Cause,
    /// Number of votes that sufficed.
    pub needed: u64,
    /// Number of the winner's attempts since the last leader. 0 if the election [was early](Election::is_early).
    pub attempts: u64,
    /// The answers that the winner received before it had won, its own vote included.
    pub votes: Vec<Vote>,
    /// Time of the victory on the winner's wall clock.
    pub won_at: ScheduleTime,
    /// Time from the last contact with the previous leader to the winner's first campaign.
    pub detect: Option<Millis>,
    /// Time from that campaign to the victory.
    pub elect: Option<Millis>,
    /// Time from the victory until the winner accepted writes.
    pub ready: Option<Millis>,
    /// Time between the last write of the previous term and the first one of this term, if there were writes in the
    /// last second before the leader was lost.
    pub traffic: Option<Millis>,
}

/// A vote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vote {
    /// Id of the voter.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// The reason for the answer. [`Reason::Ok`] is a vote for the winner.
    pub reason: Reason,
}

const VERSION: u8 = 1;

impl Election {
    /// Returns the time without writes: `traffic` or, if that is unknown, the sum of `detect`, `elect` and `ready`.
    pub fn outage(&self) -> Option<Millis> {
        let contact = || Some(self.detect? + self.elect? + self.ready?);
        self.traffic.or_else(contact)
    }

    /// Returns whether the election began without a timeout, because the previous leader's connections had closed.
    pub fn is_early(&self) -> bool {
        self.attempts == 0
    }

    /// Returns an entry with this record.
    pub(crate) fn entry(&self) -> Vec<u8> {
        let mut bytes = vec![ELECTION];
        self.encode(&mut bytes);
        bytes
    }

    /// Appends the record's bytes without its number.
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_u8(VERSION);
        bytes.put_varint(self.term.0);
        for (id, name) in [&self.leader, &self.previous] {
            bytes.put_u64(*id);
            bytes.put_bytes(name.as_bytes());
        }
        bytes.put_u8(self.cause.code());
        bytes.put_varint(self.needed);
        bytes.put_varint(self.attempts);
        bytes.put_varint(self.votes.len() as u64);
        for vote in &self.votes {
            bytes.put_u64(vote.id);
            bytes.put_bytes(vote.name.as_bytes());
            bytes.put_u8(vote.reason.code());
        }
        bytes.put_varint(self.won_at.0);
        for duration in [self.detect, self.elect, self.ready, self.traffic] {
            bytes.put_option(duration.map(|duration| duration.0));
        }
    }

    /// Reads the format of [`Election::encode`]. The number is 0.
    ///
    /// # Errors
    /// The bytes have another format.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Election, Malformed> {
        if reader.u8()? != VERSION {
            return Err(Malformed);
        }
        let term = Term(reader.varint()?);
        let leader = named(reader)?;
        let previous = named(reader)?;
        let cause = Cause::of_code(reader.u8()?).ok_or(Malformed)?;
        let needed = reader.varint()?;
        let attempts = reader.varint()?;
        let count = reader.varint()?;
        if count > VOTES_MAX as u64 {
            return Err(Malformed);
        }
        let mut votes = Vec::new();
        for _ in 0..count {
            let (id, name) = named(reader)?;
            votes.push(Vote { id, name, reason: Reason::of_code(reader.u8()?) });
        }
        let won_at = ScheduleTime(reader.varint()?);
        let mut duration = || Ok(reader.option()?.map(Millis));
        let detect = duration()?;
        let elect = duration()?;
        let ready = duration()?;
        let traffic = duration()?;
        let number = 0;
        Ok(Election {
            number,
            term,
            leader,
            previous,
            cause,
            needed,
            attempts,
            votes,
            won_at,
            detect,
            elect,
            ready,
            traffic,
        })
    }
}

fn named(reader: &mut Reader<'_>) -> Result<(u64, String), Malformed> {
    Ok((reader.u64()?, reader.text()?.to_owned()))
}

/// The last elections of a group. Clones are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Elections {
    /// Number of elections since the group was founded.
    total: u64,
    last: Arc<VecDeque<Election>>,
}

impl Elections {
    /// Returns the stored elections, oldest first.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = &Election> {
        self.last.iter()
    }

    /// Applies the record of an entry. A second record of the same term replaces the first one. Drops the oldest
    /// records beyond [`ELECTIONS_MAX`].
    pub(crate) fn apply(&mut self, mut election: Election) {
        let last = Arc::make_mut(&mut self.last);
        if last.back().is_some_and(|last| last.term >= election.term) {
            let known = last.back_mut().expect("it was looked at");
            // An entry contains the term in which it was proposed, so there is no record of an earlier term.
            election.number = known.number;
            *known = election;
            return;
        }
        self.total += 1;
        election.number = self.total;
        last.push_back(election);
        last.drain(..last.len().saturating_sub(ELECTIONS_MAX));
    }

    /// Appends the elections in the format of a checkpoint.
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_varint(self.total);
        bytes.put_varint(self.last.len() as u64);
        self.last.iter().for_each(|election| election.encode(bytes));
    }

    /// Reads the format of [`Elections::encode`].
    pub(crate) fn decode(reader: &mut Reader<'_>) -> Result<Elections, Malformed> {
        let total = reader.varint()?;
        let count = reader.varint()?;
        let first = total.checked_sub(count).ok_or(Malformed)?;
        if count > ELECTIONS_MAX as u64 {
            return Err(Malformed);
        }
        let mut last = VecDeque::new();
        for earlier in first..total {
            last.push_back(Election { number: earlier + 1, ..Election::decode(reader)? });
        }
        Ok(Elections { total, last: Arc::new(last) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn election(term: u64) -> Election {
        Election {
            number: 0,
            term: Term(term),
            leader: (0xb, "node-b".into()),
            previous: (0xa, "node-a".into()),
            cause: Cause::Timeout,
            needed: 2,
            attempts: 1,
            votes: vec![
                Vote { id: 0xb, name: "node-b".into(), reason: Reason::Ok },
                Vote { id: 0xc, name: "node-c".into(), reason: Reason::LogBehind },
            ],
            won_at: ScheduleTime(1_700_000_000_000),
            detect: Some(Millis(611)),
            elect: Some(Millis(38)),
            ready: None,
            traffic: None,
        }
    }

    /// Goal: this build reads the entries of all earlier builds. The golden file contains one.
    #[test]
    fn the_entry_is_the_one_of_the_golden_file() {
        let golden = include_str!("../testdata/election-v1.hex").trim();
        let entry = election(8).entry();
        let hex: String = entry.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, golden);
        let mut reader = Reader::new(&entry[1..]);
        assert_eq!(Election::decode(&mut reader), Ok(election(8)));
        assert!((1..entry.len()).all(|length| Election::decode(&mut Reader::new(&entry[1..length])).is_err()));
    }

    /// Goal: there is one record for each term, and the last ones are kept with their numbers.
    #[test]
    fn each_term_has_one_record_and_the_last_are_kept() {
        let mut elections = Elections::default();
        for term in 1..=503 {
            elections.apply(election(term));
            elections.apply(Election { ready: Some(Millis(53)), ..election(term) });
        }
        assert_eq!(elections.iter().count(), 500);
        let first = elections.iter().next().expect("some are kept");
        assert_eq!((first.number, first.term, first.outage()), (4, Term(4), Some(Millis(702))));
        let mut bytes = Vec::new();
        elections.encode(&mut bytes);
        assert_eq!(Elections::decode(&mut Reader::new(&bytes)), Ok(elections));
    }
}
