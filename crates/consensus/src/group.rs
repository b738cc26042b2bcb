//! One Raft group.

mod early;
mod guards;
mod reads;
mod snapshots;
mod spills;
mod syncs;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use base::limits::PRESENT_LOG_BYTES_MAX;
use base::log::{Entry, HardState};
use base::{Index, ShardId, Term};
use raft::eraftpb::MessageType;
use raft::{Config, ProgressState, RawNode, ReadOnlyOption, StateRole};
use slog::{Discard, Logger, o};

use crate::codec::{LEAVE, Message, SnapshotOf, from_log, to_log};
use crate::configuration::{Configuration, MemberChange, decode_changes, encode_changes, to_raft_change};
use crate::events::{EventRecorder, GroupEvent, MessageSummary, Trigger};
use crate::log::Log;
use crate::role::Role;
use crate::spill::Spilling;
use crate::timeouts::{TimeoutInputs, election_ticks};
use crate::unsynced::Unsynced;
use crate::vacancy::EarlyElection;

/// Configuration of a group.
#[derive(Clone, Copy, Debug)]
pub struct GroupConfig {
    /// The shard of the group.
    pub shard: ShardId,
    /// This node's Raft id: the incarnation of its data directory, not 0.
    pub id: u64,
    /// Seed of the election timeouts.
    pub seed: u64,
    /// Election timeout in ticks, drawn at random between this value and twice this value. It must exceed
    /// `heartbeat_ticks`.
    pub election_ticks: usize,
    /// Ticks between a leader's heartbeats, at least 1.
    pub heartbeat_ticks: usize,
    /// Maximum size of proposed entries that are not committed, in bytes. The group refuses proposals beyond it.
    pub uncommitted_bytes_max: u64,
    /// Maximum size of the entries in a message, in bytes. A larger entry gets a message of its own.
    pub message_bytes_max: u64,
}

/// The state of a group at start.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// The members at `applied`.
    pub configuration: Configuration,
    /// The last entry that the checkpoint covers.
    pub applied: Index,
    /// Its term.
    pub applied_term: Term,
    /// The last hard state in the log.
    pub hard_state: HardState,
    /// The entries after `applied`, without gaps.
    pub entries: Vec<Entry>,
}

/// Status of a group on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    /// This node's role.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// Id of the leader. 0 if none is known.
    pub leader: u64,
    /// Id of the member that this node voted for in this term. 0 if it has not voted.
    pub vote: u64,
    /// The last entry known to be committed.
    pub commit: Index,
    /// The last entry of this node's log.
    pub last: Index,
    /// The first entry that this node can still send.
    pub first: Index,
}

/// Identifies a [`Work`]. Later ones have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The output of a group. Handle the fields in their order.
#[derive(Debug, Default)]
pub struct Work {
    /// Ticket for [`Group::on_synced`].
    pub ticket: Option<Ticket>,
    /// Messages that can be sent at once.
    pub messages: Vec<Message>,
    /// A snapshot that replaces the state and the log. The group is paused until the snapshot is installed and both
    /// [`Group::on_synced`] and [`Group::on_applied`] were called.
    pub snapshot: Option<SnapshotOf>,
    /// Write this to the log before `entries`.
    pub hard_state: Option<HardState>,
    /// Write these to the log.
    pub entries: Vec<Entry>,
    /// Send these only after `hard_state`, `entries` and all earlier writes are synced, and after the call of
    /// [`Group::on_synced`].
    pub messages_after_sync: Vec<Message>,
    /// Committed entries to apply, in order. They are durable on a majority.
    pub committed: Vec<Entry>,
    /// Contexts of confirmed reads, each with the index that must be applied before the answer.
    pub reads: Vec<(Vec<u8>, Index)>,
}

/// This node does not lead the group. The call had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotLeader;

/// The log lacks entries that it must contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LostLog {
    /// An entry between the checkpoint and the end of the log is missing.
    Gap {
        /// The first missing entry.
        missing: Index,
    },
    /// The log ends before an entry that is known to be committed.
    Short {
        /// The last entry of the log.
        last: Index,
        /// The committed entry.
        committed: Index,
    },
    /// The leader has another entry in place of a committed one, so a majority has lost acknowledged entries.
    Replaced {
        /// The committed entry.
        index: Index,
    },
}

/// Why a proposal was refused. The call had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// This node does not lead, or is transferring its leadership.
    NotLeader,
    /// Too many proposed entries are not committed yet.
    Busy,
}

/// A leader's view of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Id of the member.
    pub id: u64,
    /// Whether the member is a learner.
    pub learner: bool,
    /// The last entry up to which the member's log matches the leader's.
    pub matched: Index,
    /// The next entry to send to the member.
    pub next: Index,
    /// Whether the leader has heard from the member within an election timeout and two heartbeats. Always true for the
    /// leader itself.
    pub active: bool,
    /// Whether the leader knows where the member's log ends and sends entries continuously.
    pub replicating: bool,
    /// Index of the snapshot that the member is waiting for.
    pub snapshot: Option<Index>,
    /// Whether the member's disk is full or does not respond, see [`Group::set_full`]. Such a member should not lead.
    pub full: bool,
}

/// Number of additional election timeouts that a node waits before it campaigns while it avoids leading.
const EXTRA_TIMEOUTS: usize = 4;

/// One Raft group of one shard, on one node.
pub struct Group {
    node: RawNode<Log>,
    config: GroupConfig,
    campaigns: u64,
    last_role: StateRole,
    ticks: u64,
    /// The tick at which this leader last heard from each member.
    heard: BTreeMap<u64, u64>,
    /// The commit index that this leader sent with its last entries.
    events: u64,
    /// Whether this node avoids campaigning.
    out: bool,
    /// Number of ticks that this node has delayed its campaign.
    left: usize,
    /// The tick at which this node last became the leader.
    led_since: u64,
    /// Members with full disks.
    full: BTreeSet<u64>,
    /// Members with full disks to which this leader sends no entries and no snapshots.
    spared: BTreeSet<u64>,
    recorder: EventRecorder,
    /// The loss of entries that a message from the leader has revealed.
    lost: Option<LostLog>,
    /// Whether the last request for a snapshot came from [`Group::want_snapshot`].
    wants_snapshot: bool,
    early: EarlyElection,
    unsynced: Unsynced,
    /// Number of contexts of reads that this group has marked.
    read_serial: u64,
    /// Number of ticks for which this node has led since it applied its own removal.
    removed_ticks: usize,
    spilling: Spilling,
}

impl Group {
    /// Returns a group that continues from the restored state.
    ///
    /// # Errors
    /// The log has a gap or ends before a committed entry, so a part of it is lost.
    ///
    /// # Panics
    /// The configuration has invalid values.
    pub fn new(config: GroupConfig, restored: &Restored) -> Result<Group, LostLog> {
        let applied = restored.applied.0;
        let gap = restored.entries.iter().zip(applied + 1..).find(|(entry, index)| entry.index.0 != *index);
        if let Some((_, index)) = gap {
            return Err(LostLog::Gap { missing: Index(index) });
        }
        let last = Index(applied + restored.entries.len() as u64);
        if restored.hard_state.commit > last {
            return Err(LostLog::Short { last, committed: restored.hard_state.commit });
        }
        let hard_state = raft::eraftpb::HardState {
            term: restored.hard_state.term.0.max(restored.applied_term.0),
            vote: restored.hard_state.vote,
            commit: restored.hard_state.commit.0.max(applied),
            ..Default::default()
        };
        let entries: VecDeque<_> = restored.entries.iter().map(from_log).collect();
        let checkpoint = SnapshotOf {
            index: restored.applied,
            term: restored.applied_term,
            configuration: restored.configuration.clone(),
        };
        let log = Log::new((applied, restored.applied_term.0), entries, hard_state, checkpoint);
        let raft_config = Config {
            id: config.id,
            election_tick: config.election_ticks,
            heartbeat_tick: config.heartbeat_ticks,
            min_election_tick: config.election_ticks,
            max_election_tick: config.election_ticks * 2,
            applied,
            max_size_per_msg: config.message_bytes_max,
            max_inflight_msgs: 256,
            check_quorum: true,
            pre_vote: true,
            // A quorum confirms reads. Clocks are not used.
            read_only_option: ReadOnlyOption::Safe,
            max_uncommitted_size: config.uncommitted_bytes_max,
            max_committed_size_per_ready: 16 << 20,
            // See `broadcast_commit`.
            skip_bcast_commit: true,
            ..Config::default()
        };
        // The core does not log. It returns its events instead.
        let silent = Logger::root(Discard, o!());
        let node = RawNode::new(&raft_config, log, &silent).expect("the configuration has been checked");
        let last_role = StateRole::Follower;
        let mut group = Group {
            unsynced: Unsynced::new(&node),
            node,
            config,
            campaigns: 0,
            last_role,
            ticks: 0,
            heard: BTreeMap::new(),
            events: 0,
            out: false,
            left: 0,
            led_since: 0,
            full: BTreeSet::new(),
            spared: BTreeSet::new(),
            recorder: EventRecorder::default(),
            lost: None,
            wants_snapshot: false,
            early: EarlyElection::default(),
            read_serial: 0,
            removed_ticks: 0,
            spilling: Spilling::default(),
        };
        group.tame_timeout();
        Ok(group)
    }

    /// Performs one tick of consensus time.
    ///
    /// Does nothing while this node must not campaign, as during the installation of a snapshot.
    pub fn tick(&mut self) {
        if self.must_not_campaign() {
            return;
        }
        self.ticks += 1;
        self.step_down_if_removed();
        self.record_active_members();
        self.leave_it_to_others();
        self.watched(&Trigger::Tick, |node| {
            node.tick();
            // The `raft` crate forgets a silent leader only when it campaigns, which a member without a vote never
            // does.
            if node.raft.state == StateRole::Follower && !node.raft.promotable() && node.raft.pass_election_timeout() {
                node.raft.leader_id = 0;
            }
        });
        self.campaign_early();
    }

    /// Delays this node's campaign instead of preventing it. Its log may be the only one with all committed entries,
    /// and then no other node can win.
    fn leave_it_to_others(&mut self) {
        let elapsed = self.node.raft.election_elapsed;
        if !self.out || self.node.raft.state != StateRole::Follower || elapsed < self.config.election_ticks {
            self.left = 0;
            return;
        }
        self.left += 1;
        if self.left <= EXTRA_TIMEOUTS * self.config.election_ticks {
            // This timeout is long enough to vote for another node but too short to campaign, see `tame_timeout`.
            self.node.raft.election_elapsed = self.config.election_ticks;
        }
    }

    /// Records which members are active. At each election timeout, the leader resets the activity flags and checks for
    /// new responses.
    fn record_active_members(&mut self) {
        if self.node.raft.state != StateRole::Leader {
            self.heard.clear();
            return;
        }
        let tracker = self.node.raft.prs();
        self.heard.retain(|id, _| tracker.get(*id).is_some());
        let there = tracker.iter().filter(|(_, progress)| progress.recent_active);
        self.heard.extend(there.map(|(id, _)| (*id, self.ticks)));
    }

    fn is_there(&self, id: u64, progress: &raft::Progress) -> bool {
        let lately = || self.heard.get(&id).is_some_and(|heard| self.ticks - heard <= self.grace());
        id == self.config.id || progress.recent_active || lately()
    }

    /// Returns the number of ticks within which every active member responds.
    fn grace(&self) -> u64 {
        2 * self.config.heartbeat_ticks as u64
    }

    /// Sets whether this node delays its campaigns, so that other nodes can win first. It still votes, and leads if a
    /// leader transfers leadership to it.
    pub fn stay_out(&mut self, out: bool) {
        self.out = out;
        self.tame_timeout();
    }

    /// Sets the members whose disks are full or do not respond. Call it with every tick.
    ///
    /// A leader sends these members no entries and no snapshots while the other active voters have a quorum without
    /// them. They still vote and confirm reads. When a member has space again, or is needed for a quorum, the leader
    /// sends it the missing entries.
    pub fn set_full(&mut self, full: &BTreeSet<u64>) {
        self.full.clone_from(full);
        self.choose_spared();
    }

    fn choose_spared(&mut self) {
        if self.full.is_empty() && self.spared.is_empty() {
            return;
        }
        let spared = if self.node.raft.state == StateRole::Leader { self.dispensable() } else { BTreeSet::new() };
        let before = std::mem::replace(&mut self.spared, spared);
        for member in before.difference(&self.spared) {
            // Unsent messages look like lost ones, so the leader probes the end of the member's log.
            self.node.report_unreachable(*member);
        }
    }

    /// Returns the members with full disks that are not needed for a quorum.
    fn dispensable(&self) -> BTreeSet<u64> {
        let tracker = self.node.raft.prs();
        let configuration = self.configuration();
        // A new leader has not heard from any member yet. It must not start by sending a snapshot to a full disk.
        let is_new = self.ticks - self.led_since <= self.grace();
        let is_there = |id: u64| tracker.get(id).is_some_and(|progress| is_new || self.is_there(id, progress));
        let suffices = configuration.is_majority(|id| !self.full.contains(&id) && is_there(id));
        let votes = |id: &u64| configuration.voters.contains(id) || configuration.voters_outgoing.contains(id);
        self.full.iter().copied().filter(|id| *id != self.config.id && (suffices || !votes(id))).collect()
    }

    /// Removes messages that members with full disks would have to store. Returns the members whose snapshots were
    /// removed.
    fn spare(&self, messages: &mut Vec<Message>) -> Vec<u64> {
        let mut unsent = Vec::new();
        messages.retain(|message| {
            let kind = message.0.get_msg_type();
            let stores = matches!(kind, MessageType::MsgAppend | MessageType::MsgSnapshot);
            let is_spared = stores && self.spared.contains(&message.to());
            if is_spared && kind == MessageType::MsgSnapshot {
                unsent.push(message.to());
            }
            !is_spared
        });
        unsent
    }

    /// Handles a message from another member. Ignores messages that do not match the group's state, as Raft requires.
    pub fn step(&mut self, mut message: Message) {
        if !self.guard(&mut message.0) || !self.mark_read(&mut message.0) || !self.screen(&message.0) {
            return;
        }
        self.follow_withdrawal(&message.0);
        // The only errors are for messages from unknown members and for local messages. Both are ignored.
        let summary = MessageSummary::of(&message.0, &self.node);
        self.watched(&Trigger::Step(summary), |node| drop(node.step(message.0)));
    }

    /// Returns acknowledged entries that this member no longer has. The damage was not detectable when the log was
    /// opened. The node must stop.
    pub fn lost(&self) -> Option<LostLog> {
        self.lost
    }

    /// Campaigns without waiting for the timeout. Use it when no other node can lead, such as in a group of one.
    pub fn campaign(&mut self) {
        if self.must_not_campaign() {
            return;
        }
        // The only error is for local messages from outside, which does not apply here.
        self.watched(&Trigger::Campaign, |node| drop(node.campaign()));
    }

    fn watched(&mut self, trigger: &Trigger, call: impl FnOnce(&mut RawNode<Log>)) {
        let before = EventRecorder::before(&self.node, self.is_vacant());
        call(&mut self.node);
        self.recorder.after(&before, trigger, &mut self.node);
        self.follow_vacancy();
        self.tame_timeout();
    }

    /// Returns the events since the last call, in order.
    pub fn take_events(&mut self) -> Vec<GroupEvent> {
        self.recorder.take()
    }

    /// Appends an entry to the log if this node leads in `term`. The first byte of `data` is the entry's kind, see
    /// [`crate::codec`].
    ///
    /// # Errors
    /// This node does not lead, or too many entries are uncommitted. The log is unchanged.
    pub fn propose(&mut self, term: Term, data: Vec<u8>) -> Result<(), Refused> {
        let leads = self.node.raft.state == StateRole::Leader && self.node.raft.term == term.0;
        if !leads || self.is_transferring() {
            return Err(Refused::NotLeader);
        }
        self.node.propose(Vec::new(), data).map_err(|_| Refused::Busy)?;
        self.events = self.node.raft.raft_log.committed;
        Ok(())
    }

    /// Sends the commit index to the other members, unless newly proposed entries have carried it. Call it after
    /// proposing. A separate message and its response cost as much as the entries.
    pub fn broadcast_commit(&mut self) {
        let committed = self.node.raft.raft_log.committed;
        if self.node.raft.state == StateRole::Leader && committed > self.events {
            self.events = committed;
            self.node.raft.bcast_append();
        }
    }

    /// Appends an entry that changes the members if this node leads in `term`. All changes take effect together.
    /// Without changes, the entry ends the change in progress. `note` is stored in the entry. The members change only
    /// with [`Group::apply_members`].
    ///
    /// The caller must first apply all earlier changes, including those of earlier terms.
    ///
    /// # Errors
    /// This node does not lead, or too many entries are uncommitted. The log is unchanged.
    pub fn propose_members(&mut self, term: Term, changes: &[MemberChange], note: &[u8]) -> Result<(), Refused> {
        self.propose(term, encode_changes(changes, note))
    }

    /// Ends the change in progress, see [`Group::propose_members`].
    ///
    /// # Errors
    /// This node does not lead, or too many entries are uncommitted. The log is unchanged.
    pub fn propose_leaving(&mut self, term: Term) -> Result<(), Refused> {
        self.propose(term, LEAVE.to_vec())
    }

    /// Applies a committed entry that changes the members. Call it for each such entry, in order. A change that has
    /// become invalid, such as removing the last voter, has no effect on any member.
    ///
    /// # Errors
    /// A later build made the entry.
    pub fn apply_members(&mut self, data: &[u8]) -> Result<(), base::codec::Malformed> {
        let (changes, _) = decode_changes(data)?;
        // The only errors are for invalid changes, which every member refuses.
        let _ = self.node.apply_conf_change(&to_raft_change(&changes));
        self.recorder.follow_members(&self.node);
        self.tame_timeout();
        Ok(())
    }

    /// Transfers leadership to a voter as soon as it has caught up. Proposals are refused until the transfer has
    /// succeeded, or has failed after an election timeout.
    pub fn transfer_to(&mut self, voter: u64) {
        if self.spared.contains(&voter) {
            // This voter would never catch up, and proposals would be refused until the transfer fails.
            return;
        }
        let under_way = self.is_transferring();
        self.node.transfer_leader(voter);
        if !under_way {
            self.recorder.transfer(&self.node, voter);
        }
        self.tame_timeout();
    }

    /// Handles a failed delivery to a member. The leader probes the end of the member's log before it sends more.
    pub fn on_unreachable(&mut self, member: u64) {
        self.node.report_unreachable(member);
        self.tame_timeout();
    }

    /// Returns whether this node leads, is the only voter, and has committed an entry of its term. Its reads then need
    /// no confirmation.
    pub fn is_alone(&self) -> bool {
        let voters = self.node.raft.prs().conf().voters();
        self.node.raft.state == StateRole::Leader
            && self.node.raft.commit_to_current_term()
            && voters.ids().iter().all(|voter| voter == self.config.id)
    }

    /// Returns whether there is pending work.
    pub fn has_work(&self) -> bool {
        self.node.has_ready()
    }

    /// Returns the pending work. This group's log already contains the entries. [`Group::on_synced`] marks them as
    /// durable.
    pub fn work(&mut self) -> Work {
        self.unmark_reads();
        let mut messages = self.take_passing();
        if !self.node.has_ready() {
            return Work { messages, ..Work::default() };
        }
        self.choose_spared();
        let mut ready = self.node.ready();
        let ticket = Ticket(ready.number());
        messages.extend(travelling(ready.take_messages()));
        let unsent = self.spare(&mut messages);
        let mut messages_after_sync = travelling(ready.take_persisted_messages());
        let hard_state =
            ready.hs().map(|state| HardState { term: Term(state.term), vote: state.vote, commit: Index(state.commit) });
        let reads = ready.take_read_states().into_iter().map(|read| (read.request_ctx, Index(read.index))).collect();
        let entries = ready.take_entries();
        let committed = ready.take_committed_entries();
        let snapshot = Some(ready.snapshot()).filter(|snapshot| !snapshot.is_empty()).map(SnapshotOf::from_raft);
        if let Some(snapshot) = &snapshot {
            self.end_spill();
            self.node.mut_store().install(snapshot.clone());
        }
        self.unsynced.add(&self.node, ticket.0, &entries);
        // A sole voter leads before its term is durable. If it announced that and then lost the term, it would lead the
        // same term again with other entries.
        if !self.unsynced.is_vote_durable(&self.node) {
            messages_after_sync.append(&mut messages);
        }
        self.node.mut_store().append(&entries);
        let work = Work {
            ticket: Some(ticket),
            messages,
            snapshot,
            hard_state,
            entries: entries.iter().map(to_log).collect(),
            messages_after_sync,
            committed: committed.iter().map(to_log).collect(),
            reads,
        };
        self.node.advance_append_async(ready);
        for member in unsent {
            self.on_snapshot_sent(member, false);
        }
        work
    }

    /// Marks all entries up to `index` as applied.
    pub fn on_applied(&mut self, index: Index) {
        self.node.advance_apply_to(index.0);
        self.tame_timeout();
    }

    /// Handles a durable checkpoint, which can now be sent as a snapshot. Drops the entries that it covers, except
    /// those that a lagging member needs: up to `trailing_bytes`, or up to [`PRESENT_LOG_BYTES_MAX`] for an active
    /// member that receives entries while there can be no spill.
    pub fn saved(&mut self, checkpoint: SnapshotOf, trailing_bytes: u64) {
        let index = checkpoint.index.0;
        assert!(index <= self.node.raft.raft_log.applied, "only applied entries are dropped");
        self.node.mut_store().saved(checkpoint);
        self.spilling.trailing_bytes = trailing_bytes;
        self.give_up_slow_spill();
        self.compact(|group, member| {
            let is_sent = member.active && !group.spared.contains(&member.id);
            Some(if is_sent { trailing_bytes.max(PRESENT_LOG_BYTES_MAX) } else { trailing_bytes })
        });
    }

    /// Drops the entries that the last checkpoint covers and that all members have by now. With `bytes_max`, keeps at
    /// most that much of them for any member.
    pub fn trim_log(&mut self, bytes_max: Option<u64>) {
        // A resumed transfer can send an older checkpoint than the member's progress says.
        if bytes_max.is_some() || self.progress().iter().all(|member| member.snapshot.is_none()) {
            self.compact(|_, _| bytes_max);
        }
    }

    /// Drops the entries that the last checkpoint covers and that only these members lack.
    pub fn keep_no_log_for(&mut self, members: &BTreeSet<u64>) {
        self.compact(|_, member| members.contains(&member.id).then_some(0));
    }

    /// Drops the entries that the checkpoint covers, except those that a member lacks, up to `bytes_max` of the member.
    /// The recipients of the spill get theirs from there.
    fn compact(&mut self, bytes_max: impl Fn(&Group, &Progress) -> Option<u64>) {
        self.follow_recipients();
        let log = self.node.store();
        let index = log.checkpoint().0;
        let needed_by = |member: &Progress| {
            // After a withdrawn request, the member continues from its own log.
            let snapshot = member.snapshot.filter(|_| self.requested_end(member.id).is_none());
            let has = member.matched.max(snapshot.unwrap_or_default()).0;
            has.max(bytes_max(self, member).map_or(0, |bytes| log.start_of_last(bytes, index)))
        };
        let needs_memory = |member: &&Progress| !self.spilling.recipients.contains_key(&member.id);
        let needed = self.progress().iter().filter(needs_memory).map(needed_by).min().unwrap_or(index);
        self.node.mut_store().compact(needed.min(index));
    }

    /// Returns whether a member needs a snapshot that is newer than the last checkpoint.
    pub fn wants_checkpoint(&self) -> bool {
        self.node.store().wants_checkpoint()
    }

    /// Returns the progress of all members if this node leads.
    pub fn progress(&self) -> Vec<Progress> {
        if self.node.raft.state != StateRole::Leader {
            return Vec::new();
        }
        let tracker = self.node.raft.prs();
        let view = |(id, progress): (&u64, &raft::Progress)| Progress {
            id: *id,
            learner: tracker.conf().learners().contains(id),
            matched: Index(progress.matched),
            next: Index(progress.next_idx),
            active: self.is_there(*id, progress),
            replicating: *id == self.config.id || progress.state == ProgressState::Replicate,
            snapshot: (progress.state == ProgressState::Snapshot).then_some(Index(progress.pending_snapshot)),
            full: self.full.contains(id),
        };
        let mut members: Vec<Progress> = tracker.iter().map(view).collect();
        members.sort_unstable_by_key(|member| member.id);
        members
    }

    /// Returns the group's status.
    pub fn status(&self) -> Status {
        let raft = &self.node.raft;
        Status {
            role: raft.state.into(),
            term: Term(raft.term),
            leader: raft.leader_id,
            vote: raft.vote,
            commit: Index(raft.raft_log.committed),
            last: Index(raft.raft_log.last_index()),
            first: Index(raft.raft_log.first_index()),
        }
    }

    /// Returns the members.
    pub fn configuration(&self) -> Configuration {
        Configuration::from_raft(self.node.raft.prs().conf().to_conf_state())
    }

    /// Returns whether this node is transferring its leadership.
    pub fn is_transferring(&self) -> bool {
        self.node.raft.lead_transferee.is_some()
    }

    /// Replaces the timeout that the `raft` crate has drawn. See [`crate::timeouts`].
    fn tame_timeout(&mut self) {
        let role = self.node.raft.state;
        let campaigning = |role| matches!(role, StateRole::PreCandidate | StateRole::Candidate);
        if campaigning(role) && role != self.last_role {
            self.campaigns += 1;
        }
        if role == StateRole::Leader && role != self.last_role {
            self.led_since = self.ticks;
        }
        self.last_role = role;
        let draw = TimeoutInputs {
            seed: self.config.seed,
            shard: u64::from(self.config.shard.0),
            id: self.config.id,
            term: self.node.raft.term,
            campaigns: self.campaigns,
        };
        let longest = self.config.election_ticks * 2 - 1;
        let ticks = if self.out { longest } else { election_ticks(&draw, self.config.election_ticks) };
        self.node.raft.set_randomized_election_timeout(ticks);
    }
}

/// Returns the messages for other members. The `raft` crate has already handled those to this node.
fn travelling(messages: Vec<raft::eraftpb::Message>) -> Vec<Message> {
    let travels = |message: &raft::eraftpb::Message| message.get_msg_type() != MessageType::MsgPropose;
    messages.into_iter().filter(travels).map(Message).collect()
}
