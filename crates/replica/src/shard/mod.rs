//! One shard of a replica: a Raft group, a state machine, and the requests between them.
//!
//! This file has the state. A write passes through `submit`, `propose` and `apply`, and `turn` calls these steps in
//! their order. `queries` answers reads, and `waiting` holds long polls open. `control` proposes the entries about
//! members and restores, `snapshots` saves and replaces the state, and `dispute` compares it with the others.

mod apply;
mod clocks;
mod condition;
mod control;
mod dispute;
mod propose;
mod queries;
pub(crate) mod requests;
mod snapshots;
mod submit;
mod turn;
mod waiting;

use std::collections::VecDeque;

use base::channel::Channels;
use base::log::{Entry, HardState};
use base::machine::StateMachine;
use base::{Index, Millis, Mono, Position, ShardId, Stamps, Term};
use consensus::{Group, LostLog, Message, Progress, Role, SnapshotOf, Status, Ticket};

use crate::batch::{Batch, Pending};
use crate::catch_up::{CatchUp, Followers};
use crate::config::ReplicaConfig;
use crate::digests::DigestLog;
use crate::disputes::Record;
use crate::event::{Client, ShardStatus, Write};
use crate::members::Members;
use crate::outages::Outages;
use crate::pacing::Pacing;
use crate::paging::Paging;
use crate::reads::Reads;
use crate::shard::requests::{AwaitsRows, Proposal, UnconfirmedReply};
use crate::stamp::{Stamped, Stamper};
use crate::time::Agreement;
use crate::waiters::Waiters;

const IS_LOADED: &str = "a shard uses no state while it loads another one";

/// A committed entry that this build cannot apply. The node must stop, because its state would differ from that of the
/// other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The shard.
    pub shard: ShardId,
    /// The entry.
    pub index: Index,
}

/// Why a node must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Halt {
    /// An entry cannot be applied.
    Fault(Fault),
    /// A part of a shard's log is lost.
    Lost(ShardId, LostLog),
}

impl From<Fault> for Halt {
    fn from(fault: Fault) -> Halt {
        Halt::Fault(fault)
    }
}

/// A snapshot that is being installed, and the writes that must wait for it.
struct Installing {
    snapshot: SnapshotOf,
    ticket: Option<Ticket>,
    writes: Vec<Write>,
    messages_after_sync: Vec<Message>,
}

/// A restore that is being completed.
struct Restoring<C> {
    index: Index,
    term: Term,
    requests: Vec<Pending<C>>,
}

/// The initial state of a shard.
pub(crate) struct Start<S> {
    pub(crate) machine: S,
    /// The last entry that the machine has applied.
    pub(crate) applied: (Index, Term),
    pub(crate) members: Members,
    /// The hard state in the log.
    pub(crate) hard_state: HardState,
    pub(crate) record: Record,
}

pub(crate) struct Shard<S: StateMachine, C> {
    id: ShardId,
    config: ReplicaConfig,
    group: Group,
    /// `None` while a snapshot or a backup is loaded in its place. Queries wait meanwhile, and no entry is applied.
    machine: Option<S>,
    batch: Batch<C>,
    proposals: VecDeque<Proposal<C>>,
    /// When operations were last proposed.
    last_batch: Mono,
    /// When [`Shard::record_time`] last asked the machine for timers.
    timers_checked: Mono,
    /// Until when a turn proposes only one entry, because several originators use the shard.
    shared_until: Mono,
    /// Since when this node knows no leader.
    leaderless_since: Option<Mono>,
    unapplied_bytes: u64,
    /// Operations wait, because the checkpoints lag.
    pub(crate) is_stalled: bool,
    waiters: Waiters<S::Query, S::Outcome, C>,
    reads: Reads<UnconfirmedReply<S, C>>,
    pub(crate) paging: Paging<AwaitsRows<S::Query, C>>,
    catch_up: CatchUp,
    followers: Followers,
    agreement: Agreement,
    pub(crate) outages: Outages,
    digests: DigestLog,
    record: Record,
    /// The node has found damage in the checkpoint.
    pub(crate) is_damaged: bool,
    pub(crate) pacing: Pacing,
    /// Set while this node leads and accepts writes.
    stamper: Option<Stamper>,
    /// The machine's opening operation is not proposed yet, in this term or since a restore.
    must_open: bool,
    /// While this node leads: [`StateMachine::time_doubt`] after its proposals.
    time_doubt: Millis,
    status: Status,
    hard_state: HardState,
    applied: Index,
    applied_term: Term,
    applied_stamps: Stamps,
    /// The origin of `applied_stamps`. `None` before the first turn of this process.
    stamped: Option<Stamped>,
    proposed_stamps: Stamps,
    members: Members,
    /// The last entry proposed here that changes the members, until it is applied.
    member_change: Option<Index>,
    installing: Option<Installing>,
    /// Committed entries that wait for a restore, for a fetch, for the end of a pause, or for the next turn.
    committed: VecDeque<Entry>,
    /// The node searches for a cut, so only [`Shard::apply_next`] applies entries.
    is_paused: bool,
    /// This follower writes entries in this turn. The leader waits for them, so committed ones wait for the next turn.
    is_acknowledging: bool,
    /// The restore that is being completed, and the requests that wait for it.
    restoring: Option<Restoring<C>>,
    /// This node has no staged file for the restore, so it must request a snapshot from the leader.
    needs_snapshot: bool,
    /// The last entry proposed here that commits a restore, until it is applied. The clocks change with it.
    restore_commit: Option<Index>,
    /// A restore is in progress, so the shard refuses operations.
    is_held_by_restore: bool,
    /// An installed snapshot, until the writes that waited for it are synced.
    installed: Option<(Index, Ticket)>,
    /// The position of the save in progress.
    frozen: Option<SnapshotOf>,
    checkpoint: Index,
    draining: bool,
    /// This node's disk is full or hung, and the other voters suffice.
    steps_back: bool,
    skipped: u64,
    /// When operations were last applied.
    last_write: Option<Mono>,
    /// Value of `last_write` when the last leader was lost.
    last_write_of_lost_leader: Option<Mono>,
    /// The term in which operations were last applied.
    last_write_term: Term,
}

impl<S: StateMachine, C: Client> Shard<S, C> {
    pub(crate) fn new(id: ShardId, config: ReplicaConfig, group: Group, start: Start<S>) -> Shard<S, C> {
        let Start { machine, applied, members, hard_state, record } = start;
        let status = group.status();
        let stamps = machine.stamps();
        Shard {
            id,
            config,
            group,
            machine: Some(machine),
            batch: Batch::new(),
            proposals: VecDeque::new(),
            last_batch: Mono(0),
            timers_checked: Mono(0),
            shared_until: Mono(0),
            leaderless_since: None,
            unapplied_bytes: 0,
            is_stalled: false,
            waiters: Waiters::default(),
            reads: Reads::new(config.seed),
            paging: Paging::new(),
            catch_up: CatchUp::default(),
            followers: Followers::default(),
            agreement: Agreement::default(),
            outages: Outages::default(),
            digests: DigestLog::default(),
            record,
            is_damaged: false,
            pacing: Pacing::default(),
            stamper: None,
            must_open: false,
            time_doubt: Millis(0),
            status,
            hard_state,
            applied: applied.0,
            applied_term: applied.1,
            applied_stamps: stamps,
            stamped: None,
            proposed_stamps: stamps,
            members,
            member_change: None,
            installing: None,
            committed: VecDeque::new(),
            is_paused: false,
            is_acknowledging: false,
            restoring: None,
            needs_snapshot: false,
            restore_commit: None,
            is_held_by_restore: false,
            installed: None,
            frozen: None,
            checkpoint: applied.0,
            draining: false,
            steps_back: false,
            skipped: 0,
            last_write: None,
            last_write_of_lost_leader: None,
            last_write_term: Term(0),
        }
    }

    pub(crate) fn group_mut(&mut self) -> &mut Group {
        &mut self.group
    }

    pub(crate) fn step_back(&mut self, steps_back: bool) {
        self.steps_back = steps_back;
    }

    pub(crate) fn machine(&self) -> Option<&S> {
        self.machine.as_ref()
    }

    fn loaded(&self) -> &S {
        self.machine.as_ref().expect(IS_LOADED)
    }

    pub(crate) fn loaded_mut(&mut self) -> &mut S {
        self.machine.as_mut().expect(IS_LOADED)
    }

    pub(crate) fn status(&self) -> ShardStatus {
        ShardStatus {
            shard: self.id,
            consensus: self.group.status(),
            applied: self.applied,
            applied_term: self.applied_term,
            lease_clock: self.applied_stamps.lease,
            checkpoint: self.checkpoint,
            ready: self.takes_writes() && !self.record.is_disputed(),
            confirmed: self.reads.confirmed().filter(|_| self.status.role == Role::Leader),
            alone: self.group.is_alone(),
            installing: self.installing.is_some(),
            wants_checkpoint: self.group.wants_checkpoint(),
            waiting: self.waiters.len(),
            skipped: self.skipped,
            members_since: self.machine.as_ref().map_or((0, 0), S::members_since),
        }
    }

    pub(crate) fn applied(&self) -> Index {
        self.applied
    }

    pub(crate) fn has_entries_to_apply(&self) -> bool {
        self.group.status().commit > self.applied
    }

    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    pub(crate) fn progress(&self) -> Vec<Progress> {
        self.group.progress()
    }

    pub(crate) fn is_contested(&self) -> bool {
        self.group.is_contested()
    }

    pub(crate) fn leads(&self) -> bool {
        self.status.role == Role::Leader
    }

    pub(crate) fn is_transferring(&self) -> bool {
        self.group.is_transferring()
    }

    fn position(&self) -> Position {
        Position { shard: self.id, term: self.applied_term, index: self.applied }
    }

    pub(crate) fn channels(&self) -> Channels {
        self.machine.as_ref().map(S::channels).unwrap_or_default()
    }
}
