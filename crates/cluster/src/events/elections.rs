//! Measures the phases of an election on the winning node and creates the election record.

use std::collections::BTreeMap;

use base::{Millis, Mono, ScheduleTime, ShardId, Term};
use replica::{Cause, Election, EventKind, GroupEvent, Now, Role, Vote, Won};

/// Maximum time between the last write and the loss of the leader, and between the new leader's readiness and the first
/// write, for which the gap between the two writes counts as the outage.
const TRAFFIC: Millis = Millis(1_000);

/// Times of the current or the last election of one group.
#[derive(Debug, Default)]
struct ElectionTimes {
    /// Last contact with the leader.
    contact: Option<Mono>,
    /// First vote request of this node since that contact.
    asked: Option<Mono>,
    /// Vote request of this node in the current term.
    requested: Option<Mono>,
    won: Option<Mono>,
    /// Record of the election.
    record: Option<Election>,
}

/// Election times of all groups.
#[derive(Debug, Default)]
pub(crate) struct Elections(BTreeMap<ShardId, ElectionTimes>);

impl Elections {
    /// Records a contact with the leader of a group.
    pub(crate) fn on_contact(&mut self, now: Now, group: ShardId) {
        let moments = self.0.entry(group).or_default();
        moments.contact = Some(now.mono);
        moments.asked = None;
    }

    /// Time since the last contact with the leader of a group.
    pub(crate) fn since_contact(&self, now: Now, group: ShardId) -> Option<Millis> {
        Some(now.mono - self.0.get(&group)?.contact?)
    }

    /// Time since this node first requested votes in a group.
    pub(crate) fn asking_for(&self, now: Now, group: ShardId) -> Option<Millis> {
        Some(now.mono - self.0.get(&group)?.asked?)
    }

    /// Time since this node requested votes in its current term.
    pub(crate) fn requested_for(&self, now: Now, group: ShardId) -> Option<Millis> {
        Some(now.mono - self.0.get(&group)?.requested?)
    }

    /// Updates the times from a consensus report. Returns the record to write, if any.
    pub(crate) fn on_group_event(
        &mut self,
        now: Now,
        me: u64,
        group: ShardId,
        group_event: &GroupEvent,
        name_of: &dyn Fn(u64) -> String,
    ) -> Option<Election> {
        let moments = self.0.entry(group).or_default();
        match &group_event.event_kind {
            // A leader is in contact with itself.
            EventKind::Role { from: Role::Leader, .. } => {
                moments.contact = Some(now.mono);
                moments.asked = None;
            }
            EventKind::PreVoteStarted { .. } => {
                moments.asked.get_or_insert(now.mono);
            }
            EventKind::Candidate { .. } => {
                moments.asked.get_or_insert(now.mono);
                moments.requested = Some(now.mono);
            }
            EventKind::Won(won) => {
                moments.won = Some(now.mono);
                let record = moments.record(now, me, group_event.term, won, name_of);
                moments.record = Some(record.clone());
                // A single node accepts writes immediately, and then writes the complete record.
                return (won.needed > 1).then_some(record);
            }
            _ => {}
        }
        None
    }

    /// Records that this node accepts writes in a group. Returns the time since its election, and the record to write,
    /// if any.
    pub(crate) fn on_ready(&mut self, now: Now, group: ShardId, term: Term) -> (Millis, Option<Election>) {
        let moments = self.0.entry(group).or_default();
        let since = moments.won.map_or(Millis(0), |won| now.mono - won);
        let record = moments.record.as_mut().filter(|record| record.term == term && record.ready.is_none());
        (
            since,
            record.map(|record| {
                record.ready = Some(since);
                record.clone()
            }),
        )
    }

    /// Records the first applied operations of a term. `last`: the time of the previous applied operations. Returns the
    /// record to write, if any.
    pub(crate) fn on_first_write(
        &mut self,
        now: Now,
        group: ShardId,
        term: Term,
        last: Option<Mono>,
    ) -> Option<Election> {
        let moments = self.0.get_mut(&group)?;
        let lost = moments.contact.or(moments.asked)?;
        let record = moments.record.as_mut().filter(|record| record.term == term)?;
        // A later first write does not measure the outage.
        let last = last?;
        let ready = moments.won? + record.ready?;
        if lost - last.min(lost) > TRAFFIC || now.mono - ready > TRAFFIC {
            return None;
        }
        record.traffic = Some(now.mono - last);
        Some(record.clone())
    }
}

impl ElectionTimes {
    fn record(&self, now: Now, me: u64, term: Term, won: &Won, name_of: &dyn Fn(u64) -> String) -> Election {
        let named = |id: u64| (id, if id == 0 { String::new() } else { name_of(id) });
        let vote = |(id, reason): &(u64, _)| Vote { id: *id, name: name_of(*id), reason: *reason };
        let previous = if won.cause == Cause::Bootstrap { 0 } else { won.previous };
        Election {
            number: 0,
            term,
            leader: named(me),
            previous: named(previous),
            cause: won.cause,
            needed: won.needed as u64,
            attempts: if won.is_early { 0 } else { won.attempts },
            votes: won.votes.iter().map(vote).collect(),
            won_at: ScheduleTime(now.wall.0),
            detect: self.contact.zip(self.asked).map(|(contact, asked)| asked - contact.min(asked)),
            elect: self.asked.map(|asked| now.mono - asked),
            ready: None,
            traffic: None,
        }
    }
}
