//! Converts the reports of the consensus module into events, in the terms of the Raft paper.

use base::{Index, Millis, ShardId, Term};
use replica::{Cause, EventKind, GroupEvent, Members, Reason, Role, StepDown, VoteResponse};

use crate::events::{Draft, Level, Value, role_name};

/// Context for the text and the fields of an event.
pub(crate) struct EventContext<'a> {
    pub(crate) me: u64,
    pub(crate) group: ShardId,
    /// Returns the name of a member.
    pub(crate) name_of: &'a dyn Fn(u64) -> String,
    /// Duration of a Raft tick.
    pub(crate) tick: Millis,
    /// Reason for the current leadership transfer, if any: a constant of [`why`].
    pub(crate) hands_over: &'static str,
    /// Time since the start of the leadership transfer of this group.
    pub(crate) handing_for: Option<Millis>,
    /// Time since the last contact with the previous leader.
    pub(crate) since_contact: Option<Millis>,
    /// Time since this node first requested votes.
    pub(crate) asking_for: Option<Millis>,
    /// Time since this node requested votes in this term.
    pub(crate) requested_for: Option<Millis>,
}

/// Reasons for a leadership transfer.
pub(crate) mod why {
    /// The node is shutting down.
    pub(crate) const SHUTDOWN: &str = "shutdown";
    /// An operator requested the transfer.
    pub(crate) const OPERATOR: &str = "operator";
    /// The node's disk is full or slow, its data is damaged, or it needs far more memory than the others.
    pub(crate) const STORAGE: &str = "storage";
    /// The node is no longer a voter.
    pub(crate) const REMOVED: &str = "removed";
    /// Leaders are balanced across the nodes.
    pub(crate) const BALANCE: &str = "balance";

    /// Returns the text for a reason.
    pub(crate) fn sentence(reason: &str) -> &'static str {
        match reason {
            SHUTDOWN => "node shutdown",
            STORAGE => "full or slow disk, stalls, damaged data or full memory",
            REMOVED => "no longer a voter",
            BALANCE => "leader balancing",
            _ => "operator request",
        }
    }
}

/// Election attempts up to this number are kept. Of later attempts, only those reported at their normal level are kept.
const ATTEMPTS_KEPT: u64 = 64;

/// Reports an event that repeats with each election attempt at its normal level only for attempts 1, 2, 4, 8 and so on.
fn repeated(attempt: u64, draft: Draft) -> Draft {
    match attempt {
        group_event if group_event.is_power_of_two() => draft,
        few if few <= ATTEMPTS_KEPT => Draft { level: Level::Debug, ..draft },
        _ => Draft { level: Level::Debug, ..draft }.unkept(),
    }
}

impl EventContext<'_> {
    fn who(&self, id: u64) -> String {
        if id == self.me { "itself".into() } else { (self.name_of)(id) }
    }

    fn name(&self, id: u64) -> String {
        if id == 0 { String::new() } else { (self.name_of)(id) }
    }

    /// Creates the event for a report.
    pub(crate) fn event(&self, group_event: &GroupEvent) -> Draft {
        self.draft(group_event).of(self.group, group_event.term, group_event.role)
    }

    fn draft(&self, group_event: &GroupEvent) -> Draft {
        use Level::{Debug, Info, Warn};
        let term = group_event.term;
        match &group_event.event_kind {
            EventKind::HeartbeatTimeout { last_leader, ticks, attempt } => {
                let timeout = self.tick.0 * *ticks as u64;
                let since = self.since_contact.map_or(timeout, |since| since.0);
                let draft = Draft::new(
                    Warn,
                    "raft.heartbeat.timeout",
                    format!("heartbeat timeout after {since} ms without a leader"),
                )
                .with("lastLeader", self.name(*last_leader))
                .with("sinceContactMs", since)
                .with("timeoutMs", timeout);
                repeated(*attempt, draft)
            }
            EventKind::LeaderClosed { leader } => {
                let leader = self.name(*leader);
                Draft::new(Warn, "raft.leader.closed", format!("leader {leader} lost: its connections have closed"))
                    .with("lastLeader", leader)
                    .with("sinceContactMs", self.since_contact.unwrap_or_default().0)
            }
            EventKind::PreVoteStarted { attempt, needed } => {
                let draft =
                    Draft::new(Info, "raft.prevote.started", format!("pre-vote started, {needed} votes needed"));
                repeated(*attempt, draft.with("attempt", *attempt).with("needed", *needed))
            }
            EventKind::PreVote(answered) if answered.reason == Reason::Ok => {
                answer(self, "raft.prevote.granted", "pre-vote", *answered)
            }
            EventKind::PreVote(answered) => answer(self, "raft.prevote.denied", "pre-vote", *answered),
            EventKind::PreVoteWon { tally, needed } => {
                Draft::new(Info, "raft.prevote.won", "pre-vote won").with("tally", *tally).with("needed", *needed)
            }
            EventKind::PreVoteLost { tally, needed, attempt } => {
                let draft =
                    Draft::new(Info, "raft.prevote.lost", format!("pre-vote lost, {tally} of {needed} votes needed"));
                repeated(*attempt, draft.with("tally", *tally).with("needed", *needed).with("attempt", *attempt))
            }
            EventKind::Candidate { cause, is_early, attempt, needed, last, last_term } => {
                Draft::new(Info, "raft.candidate", format!("candidate in term {term}, votes needed: {needed}"))
                    .with("cause", cause_name(*cause, *is_early))
                    .with("attempt", *attempt)
                    .with("needed", *needed)
                    .with("lastIndex", last.0)
                    .with("lastTerm", last_term.0)
            }
            EventKind::VoteRequested { to } => {
                let to = self.name(*to);
                Draft::new(Debug, "raft.vote.requested", format!("requested vote from {to} in term {term}"))
                    .with("to", to)
            }
            EventKind::VoteCast { to, term, pre, reason } => self.cast(*to, *term, *pre, *reason),
            EventKind::Vote(answered) => {
                let draft = answer(self, "raft.vote.received", "vote", *answered);
                match self.requested_for.filter(|_| answered.from != self.me) {
                    Some(rtt) => draft.with("rttMs", rtt.0),
                    None => draft,
                }
            }
            EventKind::Won(won) => {
                let duration = self.asking_for.unwrap_or_default().0;
                let granted = won.votes.iter().filter(|(_, reason)| *reason == Reason::Ok);
                let mut from: Vec<String> = granted.map(|(id, _)| self.name(*id)).collect();
                from.sort_unstable();
                let text = format!("election won in term {term}, tally {}, {duration} ms", won.tally);
                Draft::new(Info, "raft.election.won", text)
                    .with("tally", won.tally)
                    .with("needed", won.needed)
                    .with("votesFrom", from)
                    .with("attempts", won.attempts)
                    .with("durationMs", duration)
            }
            EventKind::ElectionTimeout { tally, needed, split } => {
                let how = if *split { ", the vote is split" } else { "" };
                let text = format!("election timeout, {tally} of {needed} votes needed{how}");
                Draft::new(Warn, "raft.election.timeout", text)
                    .with("tally", *tally)
                    .with("needed", *needed)
                    .with("split", *split)
            }
            EventKind::Role { from, to } => {
                // The vote events already show the changes that lead to a candidacy.
                let matters = [*from, *to].contains(&Role::Leader) || (*from, *to) == (Role::Candidate, Role::Follower);
                let level = if matters { Info } else { Debug };
                let reason = match (from, to) {
                    (Role::Leader, _) => "stepped down",
                    (_, Role::Leader) => "elected",
                    (_, Role::PreCandidate) => "no contact with a leader",
                    (_, Role::Candidate) => "pre-vote won",
                    (_, Role::Follower) => "another node is leader or candidate",
                };
                let (from, to) = (role_name(*from), role_name(*to));
                Draft::new(level, "raft.role", format!("role {from} → {to}"))
                    .with("from", from)
                    .with("to", to)
                    .with("reason", reason)
            }
            EventKind::TermRaised { from, old } => {
                let from = self.name(*from);
                Draft::new(Info, "raft.term.raised", format!("term {old} → {term}, heard from {from}"))
                    .with("from", from)
                    .with("oldTerm", old.0)
                    .with("newTerm", term.0)
            }
            EventKind::StepDown { reason } => {
                let (level, reason, words) = match reason {
                    StepDown::QuorumLost => (Warn, "quorum-lost", "no response from a quorum".into()),
                    StepDown::HigherTerm => (Warn, "higher-term", "another node has a higher term".into()),
                    StepDown::Transfer => {
                        let why = why::sentence(self.hands_over);
                        (Info, self.hands_over, format!("leadership transferred ({why})"))
                    }
                };
                Draft::new(level, "raft.leader.stepdown", format!("leader stepped down: {words}"))
                    .with("reason", reason)
            }
            EventKind::LeaderElected { leader, previous } => {
                let leader = self.name(*leader);
                Draft::new(Info, "raft.leader.elected", format!("elected leader {leader} in term {term}"))
                    .with("leader", leader)
                    .with("previous", self.name(*previous))
                    .with("leaderlessMs", self.since_contact.unwrap_or_default().0)
            }
            EventKind::LeaderLost { leader } => {
                let leader = self.name(*leader);
                Draft::new(
                    Warn,
                    "raft.leader.lost",
                    format!("leader {leader} lost: it sends no heartbeats, or an election has started"),
                )
                .with("leader", leader)
                .with("lastContactMs", self.since_contact.unwrap_or_default().0)
            }
            EventKind::FirstAppend { from, index } => {
                let from = self.name(*from);
                Draft::new(Info, "raft.append.first", format!("received append entries from {from} in term {term}"))
                    .with("from", from)
                    .with("index", index.0)
            }
            EventKind::ReplicationStarted { peer, next } => {
                let peer = self.name(*peer);
                Draft::new(Info, "raft.replication.started", format!("replication to {peer} started"))
                    .with("peer", peer)
                    .with("next", next.0)
            }
            EventKind::ReplicationStopped { peer } => {
                let peer = self.name(*peer);
                Draft::new(Info, "raft.replication.stopped", format!("replication to {peer} stopped"))
                    .with("peer", peer)
            }
            EventKind::Conflict { from, index } => {
                let peer = self.name(*from);
                let text = format!(
                    "log conflicts with leader {peer} from index {index}; this node drops its uncommitted entries from \
                     there"
                );
                Draft::new(Warn, "raft.replication.conflict", text).with("peer", peer).with("truncatedFrom", index.0)
            }
            EventKind::TransferStarted { to } => {
                let to = self.name(*to);
                let why = why::sentence(self.hands_over);
                Draft::new(Info, "raft.transfer.started", format!("transferring leadership to {to} ({why})"))
                    .with("to", to)
                    .with("by", self.name(self.me))
                    .with("reason", self.hands_over)
            }
            EventKind::TransferFailed { to } => {
                let to = self.name(*to);
                let took = self.handing_for.unwrap_or_default().0;
                let text = format!("leadership transfer to {to} failed after {took} ms; this node remains leader");
                Draft::new(Warn, "raft.transfer.failed", text)
                    .with("to", to)
                    .with("by", self.name(self.me))
                    .with("durationMs", took)
                    .with("reason", self.hands_over)
            }
        }
    }

    fn cast(&self, to: u64, term: Term, pre: bool, reason: Reason) -> Draft {
        let to = self.name(to);
        let kind = if pre { "pre-vote" } else { "vote" };
        let granted = reason == Reason::Ok;
        // A node with a leader repeatedly rejects pre-votes, so these rejections are logged at debug level.
        let level = if granted || pre { Level::Debug } else { Level::Info };
        let text = match granted {
            true => format!("{kind} for {to} in term {term}"),
            false => format!("no {kind} for {to} in term {term}: {}", reason_name(reason)),
        };
        Draft::new(level, "raft.vote.cast", text)
            .with("for", to)
            .with("granted", granted)
            .with("pre", pre)
            .with("inTerm", term.0)
            .with("reason", reason_name(reason))
    }
}

fn answer(context: &EventContext<'_>, name: &'static str, kind: &str, answered: VoteResponse) -> Draft {
    let VoteResponse { from, reason, tally, needed } = answered;
    let who = context.who(from);
    let granted = reason == Reason::Ok;
    let text = match granted {
        true => format!("{kind} granted by {who}, tally {tally}"),
        false => format!("{kind} denied by {who}: {}, tally {tally}", reason_name(reason)),
    };
    Draft::new(Level::Debug, name, text)
        .with("from", context.name(from))
        .with("granted", granted)
        .with("reason", reason_name(reason))
        .with("tally", tally)
        .with("needed", needed)
}

/// Creates the event for a completed leadership transfer.
pub(crate) fn handed_over(to: &str, by: &str, took: Millis, reason: &'static str) -> Draft {
    Draft::new(Level::Info, "raft.transfer.done", format!("leadership transferred to {to} in {} ms", took.0))
        .with("to", to)
        .with("by", by)
        .with("durationMs", took.0)
        .with("reason", reason)
}

/// Creates the event for the configuration of a group as of the entry `index`.
pub(crate) fn configuration(index: Index, members: &Members) -> Draft {
    let name_of = |id: &u64| members.get(*id).map_or_else(|| format!("{id:016x}"), |member| member.name.clone());
    let names = |ids: &[u64]| {
        let mut names: Vec<String> = ids.iter().map(name_of).collect();
        names.sort_unstable();
        names
    };
    let voters = names(&members.configuration.voters);
    let learners = names(&members.configuration.learners);
    let mut text = format!("configuration: voters {}", voters.join(", "));
    if !learners.is_empty() {
        text = format!("{text}; learners {}", learners.join(", "));
    }
    Draft::new(Level::Info, "raft.config", text)
        .with("index", index.0)
        .with("voters", Value::List(voters))
        .with("learners", Value::List(learners))
        .with("joint", members.configuration.is_changing())
}

/// All results of [`cause_name`].
pub(crate) const CAUSE_NAMES: [&str; 5] = ["timeout", "retry", "transfer", "bootstrap", "closed"];

/// Name of the cause of an election.
pub(crate) fn cause_name(cause: Cause, is_early: bool) -> &'static str {
    match cause {
        _ if is_early => "closed",
        Cause::Timeout => "timeout",
        Cause::Retry => "retry",
        Cause::Transfer => "transfer",
        Cause::Bootstrap => "bootstrap",
    }
}

/// Name of the reason for which a vote was granted or denied.
pub(crate) fn reason_name(reason: Reason) -> &'static str {
    match reason {
        Reason::Ok => "ok",
        Reason::AlreadyVoted => "already-voted",
        Reason::HaveLeader => "have-leader",
        Reason::LogBehind => "log-behind",
        Reason::OldTerm => "old-term",
        Reason::Unknown => "unknown",
    }
}
