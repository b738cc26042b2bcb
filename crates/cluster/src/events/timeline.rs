//! Merges the events of several nodes and assigns them to elections.

use std::collections::BTreeMap;

use base::ShardId;
use replica::Election;

use crate::events::Event;

/// An election with its events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionEvents {
    /// Raft group.
    pub group: ShardId,
    /// Record of the election. Absent: no candidate has won yet, or the record has not reached this node.
    pub election: Option<Election>,
    /// Last term of the election.
    pub term: u64,
    /// Events in causal order.
    pub events: Vec<Event>,
}

/// Sorts the events of all nodes in causal order and removes duplicates.
pub fn merged(mut events: Vec<Event>) -> Vec<Event> {
    events.sort_by_key(|event| (event.hlc, event.node_id, event.seq));
    events.dedup_by_key(|event| (event.node_id, event.seq));
    events
}

/// Whether an event with this name can follow the end of an election and still belong to it.
fn is_aftermath(name: &str) -> bool {
    matches!(
        name,
        "raft.leader.elected"
            | "raft.append.first"
            | "raft.started"
            | "raft.config"
            | "raft.term.raised"
            | "raft.vote.cast"
    )
}

/// The term to which an event refers. A node that answers a pre-vote is still in an earlier term.
fn term_of(event: &Event) -> u64 {
    event.number("inTerm").unwrap_or(event.term.0)
}

/// Whether an event after the end of the election of term `settled` belongs to the next election.
fn is_new(event: &Event, settled: u64) -> bool {
    term_of(event) > settled || (term_of(event) == settled && !is_aftermath(&event.name))
}

/// Returns the recorded elections of a group with their events, followed by the unrecorded election, if there is one.
/// `events` must be sorted by [`merged`].
pub fn elections<'a>(
    group: ShardId,
    records: impl Iterator<Item = &'a Election>,
    events: &[Event],
) -> Vec<ElectionEvents> {
    let of_group: Vec<&Event> = events.iter().filter(|event| event.group == Some(group)).collect();
    // The end of each term's election. Earlier events of previous terms belong to that election.
    let mut settled: BTreeMap<u64, u64> = of_group
        .iter()
        .filter(|event| event.name == "raft.leader.ready")
        .map(|event| (event.term.0, event.hlc))
        .collect();
    // Without the events of the leader, the election ends when the first follower receives entries.
    for event in of_group.iter().filter(|event| event.name == "raft.append.first") {
        settled.entry(event.term.0).or_insert(event.hlc);
    }
    let settled_before = |term: u64| settled.range(..term).next_back().map_or((0, 0), |(term, hlc)| (*term, *hlc));
    let mut all = Vec::new();
    for record in records {
        let term = record.term.0;
        let (last_term, from) = settled_before(term);
        let to = settled.get(&term).copied().unwrap_or(u64::MAX);
        let belongs = |event: &&&Event| match term_of(event) {
            of if of == term => event.hlc <= to || is_aftermath(&event.name),
            of if of < term => event.hlc > from && event.hlc <= to && is_new(event, last_term),
            _ => false,
        };
        let events = of_group.iter().filter(belongs).map(|event| (*event).clone()).collect();
        all.push(ElectionEvents { group, election: Some(record.clone()), term, events });
    }
    let (last_term, from) = settled_before(u64::MAX);
    let open = |event: &&&Event| event.hlc > from && is_new(event, last_term);
    let events: Vec<Event> = of_group.iter().filter(open).map(|event| (*event).clone()).collect();
    if events.iter().any(|event| event.name == "raft.prevote.started" || event.name == "raft.candidate") {
        let term = events.iter().map(|event| event.term.0).max().unwrap_or_default();
        all.push(ElectionEvents { group, election: None, term, events });
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{Millis, ScheduleTime, Term};
    use replica::Cause;

    fn event(hlc: u64, node: &str, term: u64, name: &'static str) -> Event {
        Event {
            at_micros: 0,
            hlc,
            seq: hlc,
            node: node.into(),
            node_id: u64::from(node.as_bytes()[0]),
            cluster: None,
            boot: 1,
            group: Some(ShardId(0)),
            term: Term(term),
            role: None,
            name: name.into(),
            level: crate::events::Level::Info,
            text: String::new(),
            fields: Vec::new(),
        }
    }

    fn record(number: u64, term: u64) -> Election {
        Election {
            number,
            term: Term(term),
            leader: (1, "a".into()),
            previous: (0, String::new()),
            cause: Cause::Timeout,
            needed: 2,
            attempts: 1,
            votes: Vec::new(),
            won_at: ScheduleTime(0),
            detect: None,
            elect: None,
            ready: Some(Millis(1)),
            traffic: None,
        }
    }

    /// Goal: each event belongs to exactly one election, even if the events of the leader are missing. An election
    /// without a winner comes last.
    #[test]
    fn every_event_belongs_to_one_election() {
        let events = merged(vec![
            event(9, "c", 3, "raft.leader.ready"),
            event(1, "b", 1, "raft.vote.cast"),
            event(2, "b", 2, "raft.term.raised"),
            event(3, "b", 2, "raft.append.first"),
            event(4, "c", 2, "raft.append.first"),
            event(5, "c", 2, "raft.heartbeat.timeout"),
            event(6, "c", 2, "raft.prevote.started"),
            Event { fields: vec![("inTerm".into(), 3_u64.into())], ..event(7, "b", 2, "raft.vote.cast") },
            event(8, "c", 3, "raft.election.won"),
            event(8, "c", 3, "raft.election.won"),
            event(10, "b", 3, "raft.append.first"),
            event(11, "b", 3, "raft.prevote.started"),
        ]);
        assert_eq!(events.len(), 11, "none twice");
        let found = elections(ShardId(0), [record(1, 2), record(2, 3)].iter(), &events);
        let numbers = |found: &ElectionEvents| found.events.iter().map(|event| event.hlc).collect::<Vec<_>>();
        let all: Vec<(u64, bool, Vec<u64>)> =
            found.iter().map(|found| (found.term, found.election.is_some(), numbers(found))).collect();
        assert_eq!(all[0], (2, true, vec![1, 2, 3, 4]));
        assert_eq!(all[1], (3, true, vec![5, 6, 7, 8, 9, 10]));
        assert_eq!(all[2], (3, false, vec![11]));
    }
}
