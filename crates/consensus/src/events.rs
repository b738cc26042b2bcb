//! The events of a group, as values without timestamps: campaigns, votes, elections, and the reasons for lost
//! leadership.
//!
//! The `raft` crate does not report these events. The group derives them: it compares its state before and after each
//! call, and examines the messages to be sent. This module makes no decisions.

use std::collections::{BTreeMap, BTreeSet};

use base::{Index, Term};
use raft::eraftpb::{Message, MessageType};
use raft::{RawNode, StateRole};

use crate::log::Log;
use crate::role::Role;

/// An event, with the node's state after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupEvent {
    /// The node's term after the event.
    pub term: Term,
    /// The node's role after the event.
    pub role: Role,
    /// The event.
    pub event_kind: EventKind,
}

/// The kinds of events. Members are named by their ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The node has not heard from a leader for an election timeout.
    HeartbeatTimeout {
        /// Id of the previous leader. 0 if there was none.
        last_leader: u64,
        /// How long the node has waited, in ticks.
        ticks: usize,
        /// Number of the attempt that follows. It counts from 1 since the last leader.
        attempt: u64,
    },
    /// The leader's connections have closed, and it accepts no new one. An early election follows.
    LeaderClosed {
        /// Id of the leader.
        leader: u64,
    },
    /// The node begins a pre-vote.
    PreVoteStarted {
        /// Number of the attempt. It counts from 1 since the last leader.
        attempt: u64,
        /// Number of votes that suffice.
        needed: usize,
    },
    /// A member has answered the pre-vote.
    PreVote(VoteResponse),
    /// The node has won the pre-vote.
    PreVoteWon {
        /// Number of votes for the node.
        tally: usize,
        /// Number of votes that suffice.
        needed: usize,
    },
    /// The node has lost the pre-vote, or got too few answers in time.
    PreVoteLost {
        /// Number of votes for the node.
        tally: usize,
        /// Number of votes that suffice.
        needed: usize,
        /// Number of this attempt. It counts from 1 since the last leader.
        attempt: u64,
    },
    /// The node is a candidate in a new term.
    Candidate {
        /// The cause of the election.
        cause: Cause,
        /// Whether the election is an early one, whatever `cause` says.
        is_early: bool,
        /// Number of the attempt. It counts from 1 since the last leader.
        attempt: u64,
        /// Number of votes that suffice.
        needed: usize,
        /// The last entry of the node's log.
        last: Index,
        /// The term of that entry.
        last_term: Term,
    },
    /// The node requests a member's vote.
    VoteRequested {
        /// The member.
        to: u64,
    },
    /// The node has answered a request for its vote.
    VoteCast {
        /// The candidate.
        to: u64,
        /// The term of the vote.
        term: Term,
        /// Whether this is a pre-vote.
        pre: bool,
        /// The reason for the answer. [`Reason::Ok`] is a vote for the candidate.
        reason: Reason,
    },
    /// A member, or the node itself, has answered the request for its vote.
    Vote(VoteResponse),
    /// The node has won the election.
    Won(Won),
    /// The election has ended without a leader.
    ElectionTimeout {
        /// Number of votes for the node.
        tally: usize,
        /// Number of votes that suffice.
        needed: usize,
        /// Whether a member voted for another candidate.
        split: bool,
    },
    /// The node's role has changed.
    Role {
        /// The previous role.
        from: Role,
        /// The new role.
        to: Role,
    },
    /// Another member has a higher term.
    TermRaised {
        /// Id of that member.
        from: u64,
        /// The previous term.
        old: Term,
    },
    /// The node no longer leads.
    StepDown {
        /// The reason.
        reason: StepDown,
    },
    /// The node knows the leader of this term for the first time.
    LeaderElected {
        /// Id of the leader, which can be the node itself.
        leader: u64,
        /// Id of the previous leader. 0 if there was none.
        previous: u64,
    },
    /// The node no longer knows a leader because another member is campaigning, or because this learner receives no
    /// heartbeats.
    LeaderLost {
        /// Id of the previous leader.
        leader: u64,
    },
    /// The node has received the leader's first entries of this term.
    FirstAppend {
        /// The leader.
        from: u64,
        /// The entry that precedes them.
        index: Index,
    },
    /// The node leads and begins to send entries to this member.
    ReplicationStarted {
        /// The member.
        peer: u64,
        /// The first entry to send.
        next: Index,
    },
    /// The node no longer sends entries to this member: it no longer leads, or the member was removed.
    ReplicationStopped {
        /// The member.
        peer: u64,
    },
    /// The leader's entries conflict with uncommitted entries at the end of the node's log, which are dropped.
    Conflict {
        /// The leader.
        from: u64,
        /// The first dropped entry.
        index: Index,
    },
    /// The node begins to transfer its leadership.
    TransferStarted {
        /// Id of the new leader.
        to: u64,
    },
    /// The transfer of leadership has failed, and the node continues to lead.
    TransferFailed {
        /// Id of the intended leader.
        to: u64,
    },
}

/// An answer to a request for a vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoteResponse {
    /// Id of the member that answered.
    pub from: u64,
    /// The reason. [`Reason::Ok`] is a vote for this node.
    pub reason: Reason,
    /// Number of votes for this node so far.
    pub tally: usize,
    /// Number of votes that suffice.
    pub needed: usize,
}

/// Details of a won election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Won {
    /// The cause of the election.
    pub cause: Cause,
    /// Whether the election was an early one, whatever `cause` says.
    pub is_early: bool,
    /// Number of votes for this node.
    pub tally: usize,
    /// Number of votes that suffice.
    pub needed: usize,
    /// The answers that were known at that time, by member id.
    pub votes: Vec<(u64, Reason)>,
    /// Number of this node's attempts since the last leader.
    pub attempts: u64,
    /// Id of the previous leader, as far as this node knows. 0 if there was none.
    pub previous: u64,
}

/// The cause of a campaign. Election records store these variants, and an early election has none of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The node did not hear from a leader.
    Timeout,
    /// An earlier election ended without a leader.
    Retry,
    /// The leader has transferred its leadership to the node.
    Transfer,
    /// The node does not wait for a timeout, because it is alone or the first one of a new cluster.
    Bootstrap,
}

/// The reason for which a vote was granted or refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The vote was granted.
    Ok,
    /// The member has voted for another candidate in this term.
    AlreadyVoted,
    /// The member has heard from a leader recently. It does not answer such a request.
    HaveLeader,
    /// The candidate's log lacks entries.
    LogBehind,
    /// The member knows a later term.
    OldTerm,
    /// The member gave no reason.
    Unknown,
}

/// Why a leader no longer leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepDown {
    /// No majority has answered for an election timeout.
    QuorumLost,
    /// Another member knows a later term.
    HigherTerm,
    /// The leader has transferred its leadership.
    Transfer,
}

const CAUSES: [Cause; 4] = [Cause::Timeout, Cause::Retry, Cause::Transfer, Cause::Bootstrap];

impl Cause {
    /// Returns the cause's code in entries.
    pub fn code(self) -> u8 {
        CAUSES.iter().position(|known| *known == self).expect("all are listed") as u8
    }

    /// Returns the cause with this code.
    pub fn of_code(code: u8) -> Option<Cause> {
        CAUSES.get(usize::from(code)).copied()
    }
}

const REASONS: [Reason; 6] =
    [Reason::Ok, Reason::AlreadyVoted, Reason::HaveLeader, Reason::LogBehind, Reason::OldTerm, Reason::Unknown];

impl Reason {
    /// Returns the reason's code in messages and entries.
    pub fn code(self) -> u8 {
        REASONS.iter().position(|known| *known == self).expect("all are listed") as u8
    }

    /// Returns the reason with this code. Codes of later builds return `Unknown`.
    pub fn of_code(code: u8) -> Reason {
        REASONS.get(usize::from(code)).copied().unwrap_or(Reason::Unknown)
    }
}

/// The state before a call.
pub(crate) struct PriorState {
    role: StateRole,
    term: u64,
    leader: u64,
    vote: u64,
    timeout: usize,
    transferee: Option<u64>,
    sent: usize,
    /// Whether the leader's connections have closed.
    is_vacant: bool,
}

/// The kind of a call.
pub(crate) enum Trigger {
    Tick,
    Campaign,
    Closed,
    Step(MessageSummary),
}

/// The relevant fields of a message.
pub(crate) struct MessageSummary {
    kind: MessageType,
    from: u64,
    term: u64,
    index: u64,
    log_term: u64,
    reason: Reason,
    /// The first entry of the log that conflicts with the message.
    conflict: Option<u64>,
}

/// Returns the first entry of the log that conflicts with a leader's message, if the preceding entry matches.
fn conflict(node: &RawNode<Log>, message: &Message) -> Option<u64> {
    let log = &node.raft.raft_log;
    let is_append = message.get_msg_type() == MessageType::MsgAppend && message.term >= node.raft.term;
    if !is_append || !log.match_term(message.index, message.log_term) {
        return None;
    }
    let overlap = message.entries.iter().take_while(|entry| entry.index <= log.last_index());
    overlap.filter(|entry| !log.match_term(entry.index, entry.term)).map(|entry| entry.index).next()
}

impl MessageSummary {
    pub(crate) fn of(message: &Message, node: &RawNode<Log>) -> MessageSummary {
        let reason = match (message.reject, message.context.first()) {
            (false, _) => Reason::Ok,
            (true, Some(code)) => Reason::of_code(*code),
            (true, None) => Reason::Unknown,
        };
        MessageSummary {
            kind: message.get_msg_type(),
            from: message.from,
            term: message.term,
            index: message.index,
            log_term: message.log_term,
            reason,
            conflict: conflict(node, message),
        }
    }
}

/// The state from which the events of a group are derived.
#[derive(Default)]
pub(crate) struct EventRecorder {
    events: Vec<GroupEvent>,
    /// Number of this node's campaigns since the last leader.
    attempts: u64,
    /// Answers to the current request.
    votes: BTreeMap<u64, Reason>,
    cause: Option<Cause>,
    /// Whether the last candidacy was an early one.
    is_early: bool,
    /// Id of the last known leader.
    leader: u64,
    /// The terms of the last known leader and of its last received entries.
    elected: u64,
    appended: u64,
    /// Ids of the members to which this leader sends entries.
    replicated: BTreeSet<u64>,
}

impl EventRecorder {
    pub(crate) fn take(&mut self) -> Vec<GroupEvent> {
        std::mem::take(&mut self.events)
    }

    pub(crate) fn before(node: &RawNode<Log>, is_vacant: bool) -> PriorState {
        let raft = &node.raft;
        PriorState {
            role: raft.state,
            term: raft.term,
            leader: raft.leader_id,
            vote: raft.vote,
            timeout: raft.randomized_election_timeout(),
            transferee: raft.lead_transferee,
            sent: raft.msgs.len(),
            is_vacant,
        }
    }

    fn record(&mut self, node: &RawNode<Log>, event_kind: EventKind) {
        let term = Term(node.raft.term);
        let role = node.raft.state.into();
        self.events.push(GroupEvent { term, role, event_kind });
    }

    pub(crate) fn transfer(&mut self, node: &RawNode<Log>, to: u64) {
        if node.raft.lead_transferee == Some(to) {
            self.record(node, EventKind::TransferStarted { to });
        }
    }

    /// Derives the events of a call.
    pub(crate) fn after(&mut self, before: &PriorState, trigger: &Trigger, node: &mut RawNode<Log>) {
        if let Trigger::Step(summary) = trigger {
            match summary.kind {
                MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => self.on_asked(before, summary, node),
                MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse => {
                    self.on_answered(before, summary, node);
                }
                _ => {}
            }
        }
        let node = &*node;
        let raft = &node.raft;
        let asked = |kind| raft.msgs.get(before.sent..).is_some_and(|new| new.iter().any(|m| m.get_msg_type() == kind));
        let quiet = (before.role, before.term, before.leader) == (raft.state, raft.term, raft.leader_id);
        let campaigns = !matches!(trigger, Trigger::Step(_)) && before.role != StateRole::Leader;
        if !quiet || (campaigns && asked(MessageType::MsgRequestPreVote)) {
            self.on_campaign(before, trigger, node, asked(MessageType::MsgRequestPreVote));
            self.on_role(before, trigger, node);
            self.on_leader(before, trigger, node);
        }
        if let Trigger::Step(summary) = trigger
            && summary.kind == MessageType::MsgAppend
            && (summary.from, summary.term) == (raft.leader_id, raft.term)
            && self.appended != raft.term
        {
            self.appended = raft.term;
            self.record(node, EventKind::FirstAppend { from: summary.from, index: Index(summary.index) });
        }
        if let Trigger::Step(MessageSummary { conflict: Some(index), from, .. }) = trigger {
            self.record(node, EventKind::Conflict { from: *from, index: Index(*index) });
        }
        if let (Some(to), None) = (before.transferee, raft.lead_transferee)
            && (raft.state, raft.term) == (StateRole::Leader, before.term)
        {
            self.record(node, EventKind::TransferFailed { to });
        }
    }

    /// Records a change in the members to which this leader sends entries.
    pub(crate) fn follow_members(&mut self, node: &RawNode<Log>) {
        let raft = &node.raft;
        let mut peers = BTreeMap::new();
        if raft.state == StateRole::Leader {
            peers.extend(raft.prs().iter().filter(|(id, _)| **id != raft.id).map(|(id, peer)| (*id, peer.next_idx)));
        }
        let before = std::mem::replace(&mut self.replicated, peers.keys().copied().collect());
        for peer in before.iter().filter(|peer| !peers.contains_key(peer)) {
            self.record(node, EventKind::ReplicationStopped { peer: *peer });
        }
        for (peer, next) in peers.into_iter().filter(|(peer, _)| !before.contains(peer)) {
            self.record(node, EventKind::ReplicationStarted { peer, next: Index(next) });
        }
    }

    /// Handles a request for a vote. Adds the reason to the answer.
    fn on_asked(&mut self, before: &PriorState, summary: &MessageSummary, node: &mut RawNode<Log>) {
        let pre = summary.kind == MessageType::MsgRequestPreVote;
        let is_answer = |message: &Message| {
            let kind = message.get_msg_type();
            message.to == summary.from
                && matches!(kind, MessageType::MsgRequestVoteResponse | MessageType::MsgRequestPreVoteResponse)
        };
        let is_current = node.raft.raft_log.is_up_to_date(summary.index, summary.log_term);
        let refusal = match () {
            () if summary.term < before.term => Reason::OldTerm,
            () if !is_current => Reason::LogBehind,
            () if before.vote != 0 => Reason::AlreadyVoted,
            () => Reason::HaveLeader,
        };
        let answer = node.raft.msgs.iter_mut().skip(before.sent).find(|message| is_answer(message));
        let reason = match answer {
            Some(answer) if !answer.reject => Reason::Ok,
            Some(answer) => {
                answer.context = vec![refusal.code()].into();
                refusal
            }
            // A member that hears from a leader does not answer. A request of an older term gets no answer either.
            None if summary.term < before.term => return,
            None => Reason::HaveLeader,
        };
        if before.term < summary.term && !pre && node.raft.term == summary.term {
            self.on_term(before, summary.from, node);
        }
        self.record(node, EventKind::VoteCast { to: summary.from, term: Term(summary.term), pre, reason });
    }

    fn on_answered(&mut self, before: &PriorState, summary: &MessageSummary, node: &RawNode<Log>) {
        let pre = summary.kind == MessageType::MsgRequestPreVoteResponse;
        let waits = if pre { StateRole::PreCandidate } else { StateRole::Candidate };
        // Ignore answers to an earlier request.
        let is_late = summary.term < before.term || self.votes.contains_key(&summary.from);
        if before.role != waits || is_late {
            return;
        }
        self.votes.insert(summary.from, summary.reason);
        let answered =
            VoteResponse { from: summary.from, reason: summary.reason, tally: self.tally(), needed: needed(node) };
        self.record(node, if pre { EventKind::PreVote(answered) } else { EventKind::Vote(answered) });
    }

    fn tally(&self) -> usize {
        self.votes.values().filter(|reason| **reason == Reason::Ok).count()
    }

    /// Derives the beginning and the end of a campaign.
    fn on_campaign(&mut self, before: &PriorState, trigger: &Trigger, node: &RawNode<Log>, asks: bool) {
        let raft = &node.raft;
        let needed = needed(node);
        let tally = self.tally();
        let timed_out = matches!(trigger, Trigger::Tick);
        let others = needed > 1;
        match (before.role, raft.state) {
            (StateRole::Follower, StateRole::Follower | StateRole::Leader) if !others => {}
            (StateRole::Follower, StateRole::PreCandidate | StateRole::Candidate) if timed_out => {
                self.record(
                    node,
                    EventKind::HeartbeatTimeout {
                        last_leader: before.leader,
                        ticks: before.timeout,
                        attempt: self.attempts + 1,
                    },
                );
            }
            (StateRole::PreCandidate, StateRole::Candidate) => {
                self.record(node, EventKind::PreVoteWon { tally, needed });
            }
            (StateRole::PreCandidate, StateRole::Follower | StateRole::PreCandidate) if raft.leader_id == 0 => {
                self.record(node, EventKind::PreVoteLost { tally, needed, attempt: self.attempts.max(1) });
            }
            (StateRole::Candidate, StateRole::PreCandidate) if timed_out => {
                let split = self.votes.values().any(|reason| *reason == Reason::AlreadyVoted);
                self.record(node, EventKind::ElectionTimeout { tally, needed, split });
            }
            _ => {}
        }
        if raft.state == StateRole::PreCandidate && asks {
            self.attempts += 1;
            self.cause = Some(match trigger {
                Trigger::Campaign => Cause::Bootstrap,
                _ if self.attempts > 1 => Cause::Retry,
                _ => Cause::Timeout,
            });
            self.votes = [(raft.id, Reason::Ok)].into();
            self.record(node, EventKind::PreVoteStarted { attempt: self.attempts, needed });
        }
    }

    fn on_term(&mut self, before: &PriorState, from: u64, node: &RawNode<Log>) {
        self.record(node, EventKind::TermRaised { from, old: Term(before.term) });
    }

    fn on_role(&mut self, before: &PriorState, trigger: &Trigger, node: &RawNode<Log>) {
        let raft = &node.raft;
        if let Trigger::Step(summary) = trigger
            && raft.term > before.term
            && raft.state == StateRole::Follower
            && !matches!(summary.kind, MessageType::MsgRequestVote | MessageType::MsgRequestPreVote)
        {
            self.on_term(before, summary.from, node);
        }
        if before.role == StateRole::Leader && raft.state != StateRole::Leader {
            let reason = match trigger {
                Trigger::Tick | Trigger::Campaign | Trigger::Closed => StepDown::QuorumLost,
                Trigger::Step(_) if before.transferee.is_some() => StepDown::Transfer,
                Trigger::Step(_) => StepDown::HigherTerm,
            };
            self.record(node, EventKind::StepDown { reason });
        }
        let new_term = raft.term != before.term;
        if raft.state == StateRole::Candidate && (before.role != StateRole::Candidate || new_term) {
            self.on_candidate(before, trigger, node);
        }
        if raft.state == before.role {
            return;
        }
        let elected = raft.state == StateRole::Leader;
        if elected {
            // A sole voter passes through all roles in one call.
            if before.role != StateRole::Candidate {
                self.on_candidate(before, trigger, node);
            }
            let votes: Vec<(u64, Reason)> = self.votes.iter().map(|(id, reason)| (*id, *reason)).collect();
            let won = Won {
                cause: self.cause.unwrap_or(Cause::Timeout),
                is_early: self.is_early,
                tally: self.tally(),
                needed: needed(node),
                votes,
                attempts: self.attempts.max(1),
                previous: self.leader,
            };
            self.record(node, EventKind::Won(won));
        }
        self.record(node, EventKind::Role { from: before.role.into(), to: raft.state.into() });
        self.follow_members(node);
    }

    fn on_candidate(&mut self, before: &PriorState, trigger: &Trigger, node: &RawNode<Log>) {
        let raft = &node.raft;
        let handed_over = matches!(trigger, Trigger::Step(summary) if summary.kind == MessageType::MsgTimeoutNow);
        if handed_over {
            self.attempts += 1;
            self.cause = Some(Cause::Transfer);
        }
        if matches!(trigger, Trigger::Campaign) {
            self.cause = Some(Cause::Bootstrap);
        }
        self.is_early = before.is_vacant && !handed_over;
        self.votes = [(raft.id, Reason::Ok)].into();
        let candidate = EventKind::Candidate {
            cause: self.cause.unwrap_or(Cause::Timeout),
            is_early: self.is_early,
            attempt: self.attempts.max(1),
            needed: needed(node),
            last: Index(raft.raft_log.last_index()),
            last_term: Term(raft.raft_log.last_term()),
        };
        self.record(node, candidate);
        let own = VoteResponse { from: raft.id, reason: Reason::Ok, tally: 1, needed: needed(node) };
        self.record(node, EventKind::Vote(own));
        let asked = raft.msgs.iter().filter(|message| message.get_msg_type() == MessageType::MsgRequestVote);
        let asked: Vec<u64> = asked.filter(|message| message.term == raft.term).map(|message| message.to).collect();
        for to in asked {
            self.record(node, EventKind::VoteRequested { to });
        }
    }

    fn on_leader(&mut self, before: &PriorState, trigger: &Trigger, node: &RawNode<Log>) {
        let raft = &node.raft;
        let leader = raft.leader_id;
        if leader == 0 {
            if before.leader != 0 && raft.state == StateRole::Follower && before.role == StateRole::Follower {
                let leader = before.leader;
                match trigger {
                    Trigger::Closed => self.record(node, EventKind::LeaderClosed { leader }),
                    _ => self.record(node, EventKind::LeaderLost { leader }),
                }
            }
            return;
        }
        (self.attempts, self.cause) = (0, None);
        if self.elected != raft.term {
            self.elected = raft.term;
            let previous = std::mem::replace(&mut self.leader, leader);
            self.record(node, EventKind::LeaderElected { leader, previous });
        }
    }
}

/// Returns the number of votes that suffice, a majority. During a change of members, only the new voters count.
fn needed(node: &RawNode<Log>) -> usize {
    node.raft.prs().conf().to_conf_state().voters.len() / 2 + 1
}
