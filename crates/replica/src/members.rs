//! The members of a group with their names and addresses, and the removed members. Entries of the log change them, so
//! all replicas agree on them at each index. A checkpoint stores them together with the group's elections.

use std::collections::{BTreeMap, BTreeSet};

use base::Incarnation;
use base::codec::{Malformed, Reader, Write};
use consensus::{Configuration, MemberChange};

use crate::elections::Elections;
use crate::restores::steps::Restores;
use crate::tokens::{Joining, Tokens};

/// A member's record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// Incarnation of its data directory, which is its Raft id.
    pub id: u64,
    /// Its name, unique among the members; 1-63 of `[A-Za-z0-9._-]`.
    pub name: String,
    /// Address for other nodes, `host:port`. Empty if it has none.
    pub peer: String,
    /// URL for clients. Empty if it is unknown.
    pub url: String,
}

impl Member {
    /// Appends the record's bytes.
    pub fn put(&self, bytes: &mut Vec<u8>) {
        bytes.put_u64(self.id);
        for text in [&self.name, &self.peer, &self.url] {
            bytes.put_bytes(text.as_bytes());
        }
    }

    /// Reads the format of [`Member::put`].
    ///
    /// # Errors
    /// The bytes are not a member.
    pub fn read(reader: &mut Reader<'_>) -> Result<Member, Malformed> {
        let id = reader.u64()?;
        let mut text = || reader.text().map(String::from);
        Ok(Member { id, name: text()?, peer: text()?, url: text()? })
    }
}

/// Maximum number of removed members in the record. Older ones count as unknown instead of removed.
const REMOVED_MAX: usize = 1_000;

/// The members of a group at some index.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    /// The voters and learners.
    pub configuration: Configuration,
    known: BTreeMap<u64, Member>,
    /// Ids in the order of removal.
    removed: Vec<u64>,
    /// The group's elections.
    pub(crate) elections: Elections,
    /// Learners that were voters or were admitted as replicas. Only an operator promotes them.
    demoted: BTreeSet<u64>,
    /// Learners that replace another member once they have caught up, with the id of that member.
    successions: BTreeMap<u64, u64>,
    /// The group's restores.
    pub(crate) restores: Restores,
    /// The cluster's join tokens.
    pub(crate) tokens: Tokens,
}

impl Members {
    /// Returns a group with these members, all of them voters.
    pub fn of_voters(voters: impl IntoIterator<Item = Member>) -> Members {
        let known: BTreeMap<u64, Member> = voters.into_iter().map(|member| (member.id, member)).collect();
        let configuration = Configuration { voters: known.keys().copied().collect(), ..Configuration::default() };
        Members { configuration, known, ..Members::default() }
    }

    /// Returns the record of a member.
    pub fn get(&self, id: u64) -> Option<&Member> {
        self.known.get(&id)
    }

    /// Returns all members, by id.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.known.values()
    }

    /// Returns the member with this name.
    pub fn named(&self, name: &str) -> Option<&Member> {
        self.known.values().find(|member| member.name == name)
    }

    /// Returns the group's elections.
    pub fn elections(&self) -> &Elections {
        &self.elections
    }

    /// Returns the group's restores.
    pub fn restores(&self) -> &Restores {
        &self.restores
    }

    /// Returns the cluster's join tokens.
    pub fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// Returns the incarnation of the cluster: that of its last restore or, without a restore, `founded`.
    pub fn incarnation(&self, founded: Incarnation) -> Incarnation {
        self.restores.done.map_or(founded, |id| id.incarnation)
    }

    /// Returns the difference between an index in the state machine and the index of the same entry in the log. A
    /// restore can change it.
    pub fn ahead(&self) -> i64 {
        self.restores.ahead
    }

    /// Returns the same members for a state whose indexes are higher than those of the log by `entries`.
    #[must_use]
    pub fn ahead_by(mut self, entries: i64) -> Members {
        self.restores.ahead = entries;
        self
    }

    /// Returns whether `id` is a removed member.
    pub fn was_removed(&self, id: u64) -> bool {
        self.removed.contains(&id)
    }

    /// Returns whether the member is a learner because it was demoted or admitted as a replica. Making it a learner
    /// again clears this. The last voter has the mark if two demotions have raced, but consensus keeps it a voter.
    pub fn is_demoted(&self, id: u64) -> bool {
        self.demoted.contains(&id) && !self.configuration.voters.contains(&id)
    }

    /// Returns the members that this one replaces: the one that it was assigned to replace, and earlier data
    /// directories with the same name.
    pub fn predecessors(&self, id: u64) -> Vec<u64> {
        let name = self.get(id).map(|member| &member.name);
        let named = self.known.values().filter(|other| other.id != id && Some(&other.name) == name);
        self.successions.get(&id).copied().into_iter().chain(named.map(|other| other.id)).collect()
    }

    /// Keeps the learners among `ids` from becoming voters until an operator promotes them.
    pub(crate) fn keep_from_voting(&mut self, ids: impl IntoIterator<Item = u64>) {
        let learners = &self.configuration.learners;
        self.demoted.extend(ids.into_iter().filter(|id| learners.contains(id)));
    }

    /// Applies the changes and records of an entry, after consensus has changed the configuration.
    pub(crate) fn apply(&mut self, changes: &[MemberChange], records: Vec<Member>, configuration: Configuration) {
        for member in records {
            self.known.insert(member.id, member);
        }
        for change in changes {
            match *change {
                MemberChange::AddLearner(id) if self.configuration.voters.contains(&id) => {
                    self.demoted.insert(id);
                }
                MemberChange::AddSuccessor { id, of } => {
                    self.demoted.remove(&id);
                    self.successions.insert(id, of);
                }
                MemberChange::AddLearner(id) | MemberChange::AddVoter(id) | MemberChange::Remove(id) => {
                    self.demoted.remove(&id);
                    self.successions.remove(&id);
                }
            }
        }
        let present: BTreeSet<u64> = configuration.members().into_iter().collect();
        for change in changes {
            if let MemberChange::Remove(id) = change
                && !present.contains(id)
            {
                self.removed.push(*id);
            }
        }
        // A replaced voter remains a member until an entry without changes ends the change in progress.
        let gone = self.known.keys().filter(|id| !present.contains(id) && !self.removed.contains(id));
        self.removed.extend(gone.copied().collect::<Vec<u64>>());
        if self.removed.len() > REMOVED_MAX {
            self.removed.drain(..self.removed.len() - REMOVED_MAX);
        }
        self.known.retain(|id, _| present.contains(id));
        self.successions.retain(|id, of| configuration.learners.contains(id) && present.contains(of));
        self.configuration = configuration;
    }

    /// Encodes the members for a checkpoint.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.put_bytes(&self.configuration.encode());
        bytes.put_bytes(&encode_records(self.known.values()));
        bytes.put_varint(self.removed.len() as u64);
        self.removed.iter().for_each(|id| bytes.put_u64(*id));
        self.elections.encode(&mut bytes);
        let more = !self.restores.is_initial() || !self.tokens.is_initial();
        // These fields are usually empty. Trailing empty fields are omitted.
        self.demoted.iter().for_each(|id| bytes.put_u64(*id));
        if !self.successions.is_empty() || more {
            // No member has the id 0. It marks the beginning of the pairs.
            bytes.put_u64(0);
            self.successions.iter().for_each(|(id, of)| [id, of].into_iter().for_each(|id| bytes.put_u64(*id)));
        }
        if more {
            // A second 0 marks the end of the pairs.
            bytes.put_u64(0);
            self.restores.encode(&mut bytes);
        }
        if !self.tokens.is_initial() {
            self.tokens.encode(&mut bytes);
        }
        bytes
    }

    /// Reads the format of [`Members::encode`].
    ///
    /// # Errors
    /// The bytes have another format.
    pub fn decode(bytes: &[u8]) -> Result<Members, Malformed> {
        let mut reader = Reader::new(bytes);
        let configuration = Configuration::decode(reader.bytes()?)?;
        let known = decode_records(reader.bytes()?)?.into_iter().map(|member| (member.id, member)).collect();
        let removed = (0..reader.varint()?).map(|_| reader.u64()).collect::<Result<_, _>>()?;
        // Checkpoints of earlier builds end here.
        let elections = if reader.is_empty() { Elections::default() } else { Elections::decode(&mut reader)? };
        let mut demoted = BTreeSet::new();
        let mut successions = BTreeMap::new();
        while !reader.is_empty() {
            match reader.u64()? {
                0 => break,
                id => demoted.insert(id),
            };
        }
        let mut restores = Restores::default();
        let mut tokens = Tokens::default();
        while !reader.is_empty() {
            match reader.u64()? {
                0 => {
                    restores = Restores::decode(&mut reader)?;
                    if !reader.is_empty() {
                        tokens = Tokens::decode(&mut reader)?;
                    }
                    if !reader.is_empty() {
                        return Err(Malformed);
                    }
                }
                id => drop(successions.insert(id, reader.u64()?)),
            }
        }
        Ok(Members { configuration, known, removed, elections, demoted, successions, restores, tokens })
    }
}

/// Encodes the note of an entry that changes members: their records, and how a new member is admitted.
pub(crate) fn encode_note(members: &[Member], admission: Option<&Joining>) -> Vec<u8> {
    let mut bytes = encode_records(members.iter());
    if let Some(admission) = admission {
        // No member has the id 0. It separates the records from the admission.
        bytes.put_u64(0);
        admission.encode(&mut bytes);
    }
    bytes
}

pub(crate) fn decode_note(bytes: &[u8]) -> Result<(Vec<Member>, Option<Joining>), Malformed> {
    let mut reader = Reader::new(bytes);
    let mut members = Vec::new();
    while !reader.is_empty() {
        match reader.u64()? {
            0 => {
                let admission = Joining::decode(&mut reader)?;
                reader.finish()?;
                return Ok((members, Some(admission)));
            }
            id => members.push(decode_record(id, &mut reader)?),
        }
    }
    Ok((members, None))
}

/// Encodes the records of members.
fn encode_records<'a>(members: impl Iterator<Item = &'a Member>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for member in members {
        bytes.put_u64(member.id);
        for text in [&member.name, &member.peer, &member.url] {
            bytes.put_bytes(text.as_bytes());
        }
    }
    bytes
}

fn decode_records(bytes: &[u8]) -> Result<Vec<Member>, Malformed> {
    let mut reader = Reader::new(bytes);
    let mut members = Vec::new();
    while !reader.is_empty() {
        let id = reader.u64()?;
        members.push(decode_record(id, &mut reader)?);
    }
    Ok(members)
}

fn decode_record(id: u64, reader: &mut Reader<'_>) -> Result<Member, Malformed> {
    let mut text = || reader.text().map(str::to_owned);
    Ok(Member { id, name: text()?, peer: text()?, url: text()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str) -> Member {
        Member { id, name: name.into(), peer: format!("{name}:7000"), url: format!("http://{name}:8080") }
    }

    fn configuration(voters: &[u64], learners: &[u64]) -> Configuration {
        Configuration { voters: voters.to_vec(), learners: learners.to_vec(), ..Configuration::default() }
    }

    #[test]
    fn members_come_change_and_go_and_read_back() {
        let mut members = Members::of_voters([member(1, "a")]);
        members.apply(&[MemberChange::AddLearner(2)], vec![member(2, "b")], configuration(&[1], &[2]));
        assert_eq!(members.named("b").map(|found| found.id), Some(2));
        members.apply(&[], vec![Member { peer: "elsewhere:7000".into(), ..member(2, "b") }], configuration(&[1], &[2]));
        assert_eq!(members.get(2).map(|found| found.peer.as_str()), Some("elsewhere:7000"));
        assert_eq!(Members::decode(&members.encode()), Ok(members.clone()));
        members.apply(&[MemberChange::Remove(2)], vec![], configuration(&[1], &[]));
        assert!(members.get(2).is_none() && members.was_removed(2) && !members.was_removed(1));
        let bytes = members.encode();
        assert_eq!(Members::decode(&bytes), Ok(members));
        let without_elections = bytes.len() - 2;
        let cut = |length: usize| Members::decode(&bytes[..length]);
        assert!((0..bytes.len()).all(|length| cut(length).is_ok() == (length == without_elections)));
    }

    /// Goal: a demoted voter stays a learner until it is made a learner again or a voter.
    #[test]
    fn who_is_demoted_waits() {
        let mut members = Members::of_voters([member(1, "a"), member(2, "b")]);
        let both = configuration(&[1], &[2]);
        members.apply(&[MemberChange::AddLearner(2)], vec![], both.clone());
        assert!(members.is_demoted(2) && !members.is_demoted(1));
        assert_eq!(Members::decode(&members.encode()), Ok(members.clone()));
        members.apply(&[MemberChange::AddLearner(2)], vec![], both.clone());
        assert!(!members.is_demoted(2));
        members.apply(&[MemberChange::AddVoter(2)], vec![], configuration(&[1, 2], &[]));
        members.apply(&[MemberChange::AddLearner(2)], vec![], both);
        members.apply(&[MemberChange::Remove(2)], vec![], configuration(&[1], &[]));
        assert!(!members.is_demoted(2));
    }

    /// Goal: after a demotion that consensus has refused, the last voter goes on leading and changing members.
    #[test]
    fn the_last_voter_is_not_demoted() {
        let mut members = Members::of_voters([member(1, "a"), member(2, "b")]);
        members.apply(&[MemberChange::AddLearner(2)], vec![], configuration(&[1], &[2]));
        members.apply(&[MemberChange::AddLearner(1)], vec![], configuration(&[1], &[2]));
        assert!(members.is_demoted(2) && !members.is_demoted(1));
    }

    /// Goal: the assignment to replace a voter survives a restart, and ends when that voter is removed otherwise.
    #[test]
    fn who_is_to_succeed_is_remembered_as_long_as_there_is_a_vote_to_take() {
        let mut members = Members::of_voters([member(1, "a"), member(2, "b")]);
        let both = configuration(&[1, 2], &[3]);
        members.apply(&[MemberChange::AddLearner(3)], vec![member(3, "c")], both.clone());
        assert!(members.predecessors(3).is_empty());
        members.apply(&[MemberChange::AddSuccessor { id: 3, of: 2 }], vec![], both.clone());
        assert_eq!(members.predecessors(3), [2]);
        assert_eq!(Members::decode(&members.encode()), Ok(members.clone()));
        let mut gone = members.clone();
        gone.apply(&[MemberChange::Remove(2)], vec![], configuration(&[1], &[3]));
        assert!(gone.predecessors(3).is_empty());
        members.apply(&[MemberChange::AddLearner(3)], vec![], both);
        assert!(members.predecessors(3).is_empty(), "it is a learner like others again");
        members.apply(&[MemberChange::AddLearner(4)], vec![member(4, "b")], configuration(&[1, 2], &[3, 4]));
        assert_eq!(members.predecessors(4), [2], "it has the name of a voter");
    }

    /// Goal: a note reads back with and without an admission. Tokens and demotions survive a restart.
    #[test]
    fn how_a_newcomer_is_admitted_reads_back() {
        let admission = Joining { token: Some(9), at: base::ScheduleTime(7), replica: true };
        for admission in [Some(admission), None] {
            let bytes = encode_note(&[member(2, "b")], admission.as_ref());
            assert_eq!(decode_note(&bytes), Ok((vec![member(2, "b")], admission)));
            assert!((1..bytes.len()).all(|length| decode_note(&bytes[..length]) != decode_note(&bytes)));
        }
        let mut members = Members::of_voters([member(1, "a")]);
        members.apply(&[MemberChange::AddLearner(2)], vec![member(2, "b")], configuration(&[1], &[2]));
        members.keep_from_voting([1, 2]);
        assert!(members.is_demoted(2) && !members.is_demoted(1), "a voter keeps its vote");
        members.tokens.admit(&Joining { token: None, ..admission });
        assert_eq!(Members::decode(&members.encode()), Ok(members));
    }

    #[test]
    fn a_removal_that_consensus_refused_removes_nobody() {
        let mut members = Members::of_voters([member(1, "a")]);
        members.apply(&[MemberChange::Remove(1)], vec![], configuration(&[1], &[]));
        assert!(members.get(1).is_some() && !members.was_removed(1));
    }

    /// Goal: a replaced voter is removed in the second step of the change, and is recorded as removed from then on.
    #[test]
    fn who_loses_its_vote_to_another_is_removed_when_the_change_is_left() {
        let mut members = Members::of_voters([member(1, "a"), member(2, "b")]);
        members.apply(&[MemberChange::AddLearner(3)], vec![member(3, "b")], configuration(&[1, 2], &[3]));
        let entered = Configuration { voters_outgoing: vec![1, 2], ..configuration(&[1, 3], &[]) };
        members.apply(&[MemberChange::AddVoter(3), MemberChange::Remove(2)], vec![], entered);
        assert!(members.get(2).is_some() && !members.was_removed(2));
        members.apply(&[], vec![], configuration(&[1, 3], &[]));
        assert!(members.get(2).is_none() && members.was_removed(2));
    }

    #[test]
    fn only_so_many_removed_members_are_remembered() {
        let mut members = Members::of_voters([member(1, "a")]);
        for id in 2..REMOVED_MAX as u64 + 3 {
            members.apply(&[MemberChange::Remove(id)], vec![], configuration(&[1], &[]));
        }
        assert!(!members.was_removed(2) && members.was_removed(3));
    }
}
