//! The events and effects of a replica.

use base::log::{Entry, HardState, SpillJob};
use base::machine::{Notice, StateMachine};
use base::{Index, LeaseTime, Millis, Mono, Position, ScheduleTime, ShardId, Term};
use consensus::{GroupEvent, MemberChange, Message, SnapshotOf, Ticket};

use crate::batch::Operations;
use crate::elections::{Election, Elections};
use crate::fetch::FetchJob;
use crate::members::{Member, Members};
use crate::restores::steps::{RestoreId, RestoreStep};
use crate::tokens::{Joining, TokenStep};

/// The current time, read by the driver.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// Monotonic time.
    pub mono: Mono,
    /// Wall time, which can jump.
    pub wall: ScheduleTime,
    /// Total time for which the machine has slept. Monotonic time does not include it.
    pub slept: Millis,
}

/// The client that gets a reply. The replica returns it with the reply, and only checks whether it is still connected.
pub trait Client {
    /// Returns whether the client has disconnected.
    fn is_gone(&self) -> bool;

    /// Returns when the member that has forwarded the request last sent anything. `None` for a client of this node, and
    /// for one that is gone.
    fn heard(&self) -> Option<Mono> {
        None
    }
}

/// How long a request waits for work or for a better answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Wait {
    /// Id of the request for [`Event::Forget`], unique on this node.
    pub id: u64,
    /// Maximum time to wait, from now on.
    pub up_to: Millis,
}

/// The required freshness of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The answer reflects every write that was acknowledged before the request.
    Linearizable,
    /// The answer reflects at least this entry. 0 accepts the current state of this node.
    AtLeast {
        /// The entry.
        index: Index,
        /// Maximum time to wait for the entry.
        up_to: Millis,
    },
}

impl Freshness {
    /// Answers at once from the current state of this node, which may lack acknowledged writes.
    pub const STALE: Freshness = Freshness::AtLeast { index: Index(0), up_to: Millis(0) };
}

/// The events that a replica handles.
pub enum Event<S: StateMachine, C> {
    /// Operations of one client on one shard.
    Submit {
        /// The shard.
        shard: ShardId,
        /// The operations, which enter one entry together.
        operations: Operations,
        /// How long to wait if the operations find no work.
        wait: Option<Wait>,
        /// The client that gets the reply.
        client: C,
    },
    /// A query on one shard.
    Ask {
        /// The shard.
        shard: ShardId,
        /// The query.
        query: S::Query,
        /// The required freshness of the answer.
        freshness: Freshness,
        /// How long to wait for a better answer.
        wait: Option<Wait>,
        /// The client that gets the reply.
        client: C,
    },
    /// The client of a waiting request has disconnected.
    Forget {
        /// The shard of the request.
        shard: ShardId,
        /// Id of the waiting request.
        wait: u64,
    },
    /// A message from another member.
    Message {
        /// The group it belongs to.
        shard: ShardId,
        /// The message.
        message: Message,
    },
    /// Changes the members of a group. The reply has no outcomes and is sent once this node has applied the change.
    Change {
        /// The group.
        shard: ShardId,
        /// Changes that take effect together. If empty, only the records change.
        changes: Vec<MemberChange>,
        /// New records of members.
        records: Vec<Member>,
        /// The client that gets the reply, if there is one.
        client: Option<C>,
    },
    /// Changes the members of group 0 like [`Event::Change`], if `admission` is still valid when the entry is applied.
    /// Otherwise nothing changes.
    Admit {
        /// Changes that take effect together. If empty, the newcomer is already a member.
        changes: Vec<MemberChange>,
        /// New record of the newcomer.
        newcomer: Member,
        /// How the newcomer is admitted.
        admission: Joining,
        /// The client that gets the reply.
        client: C,
    },
    /// Creates or revokes a join token in group 0. The reply has no outcomes and is sent once this node has applied the
    /// entry.
    Token {
        /// The step.
        step: TokenStep,
        /// The client that gets the reply.
        client: C,
    },
    /// Records an election that this node has won, or completes its record. Does nothing if this node no longer leads
    /// in that term.
    Elected {
        /// The group.
        shard: ShardId,
        /// The election.
        election: Election,
    },
    /// Proposes a step of a restore. The reply has no outcomes and is sent once this node has applied the step.
    Restore {
        /// The group.
        shard: ShardId,
        /// The step.
        step: RestoreStep,
        /// The client that gets the reply.
        client: C,
    },
    /// Transfers the leadership of a group, if this node leads it.
    Transfer {
        /// The group.
        shard: ShardId,
        /// Id of the voter that becomes the leader.
        to: u64,
    },
    /// Messages to a member could not be delivered.
    Unreachable {
        /// The member.
        member: u64,
    },
    /// All connections with a member have closed, and an attempt to connect to it has failed. The groups that it leads
    /// elect another leader at once.
    Closed {
        /// The member.
        member: u64,
    },
    /// The transfer of a snapshot to a member has ended.
    SnapshotSent {
        /// The group.
        shard: ShardId,
        /// The member.
        to: u64,
        /// Whether the member has received the snapshot.
        arrived: bool,
    },
    /// One tick of consensus time has passed.
    Tick,
    /// The node stops and ends all waiting requests.
    Drain,
}

/// A reply to a client.
pub enum Reply<S: StateMachine> {
    /// The operations were applied, or needed no entry.
    Applied {
        /// Position in the log that the outcomes reflect.
        position: Position,
        /// One outcome for each operation, in order.
        outcomes: Vec<S::Outcome>,
    },
    /// The answer to a query.
    Answered {
        /// Position in the log that the answer reflects.
        position: Position,
        /// The answer.
        answer: S::Answer,
    },
    /// The request failed, or its result is unknown.
    Unavailable(Unavailable),
}

/// Why a request failed. Except for `Unknown`, the request had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unavailable {
    /// This node does not lead the shard.
    NoLeader,
    /// Too many requests are in progress.
    Overloaded,
    /// The node is stopping.
    Draining,
    /// This node did not apply the entries that the answer must reflect, or did not read its rows, in time.
    TooStale,
    /// A restore is replacing all data.
    Restoring,
    /// A member runs an older version that cannot apply the operation.
    Upgrading,
    /// The leader was lost after the operations were proposed. They may have been applied, or may still be.
    Unknown,
}

impl Unavailable {
    /// Returns whether the request certainly had no effect, so that the client can safely repeat it.
    pub const fn is_definite(self) -> bool {
        !matches!(self, Unavailable::Unknown)
    }
}

impl std::fmt::Display for Unavailable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Unavailable::NoLeader => "the shard has no leader",
            Unavailable::Overloaded => "too many requests are waiting",
            Unavailable::Draining => "this node is stopping",
            Unavailable::TooStale => "this node did not apply the requested entry in time",
            Unavailable::Restoring => "a backup is being restored",
            Unavailable::Upgrading => "a member runs an older version that cannot apply the operation",
            Unavailable::Unknown => "the leader was lost; the result of the request is unknown",
        })
    }
}

impl std::error::Error for Unavailable {}

/// A write to the log. Writes must keep their order.
#[derive(Debug)]
pub enum Write {
    /// An entry.
    Entry(ShardId, Entry),
    /// A hard state.
    HardState(ShardId, HardState),
    /// A snapshot up to this entry has replaced the shard's log.
    Restart(ShardId, Index, Term),
}

/// A snapshot that consensus has accepted. It replaces a shard's state and log. The driver installs it as the shard's
/// checkpoint and then calls [`crate::Replica::installed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Install {
    /// The shard.
    pub shard: ShardId,
    /// The last entry that the snapshot covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
}

impl Install {
    pub(crate) fn new(shard: ShardId, snapshot: &SnapshotOf) -> Install {
        Install { shard, index: snapshot.index, term: snapshot.term }
    }
}

/// A restore that the group has committed. The driver makes the staged file the shard's checkpoint at this entry, and
/// then calls [`crate::Replica::restored`]. If this node has no staged file, the driver calls
/// [`crate::Replica::ask_for_snapshot`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Swap {
    /// The shard.
    pub shard: ShardId,
    /// The restore.
    pub id: RestoreId,
    /// The entry that commits the restore.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// The members for the checkpoint. The driver adds the offset of the restored state's indexes, see
    /// [`Members::ahead_by`].
    pub members: Members,
}

/// Which writes of a turn must be durable before the messages and replies that depend on them are sent. A sync covers
/// all earlier writes too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MustSync {
    /// None: the writes can wait for a later sync.
    #[default]
    Nothing,
    /// Entries, on which replies to clients depend. A driver whose clients accept weaker durability may confirm them
    /// after the write, without a sync.
    Entries,
    /// A term or a vote. A node that loses one can vote twice, which can elect two leaders in one term. The driver must
    /// always sync it.
    Vote,
}

/// Effects that must wait until all preceding writes are durable. Only [`crate::Replica::on_synced`] releases them.
#[derive(Debug, Default)]
pub struct AfterSync {
    pub(crate) tickets: Vec<(ShardId, Ticket)>,
    pub(crate) messages: Vec<(ShardId, Message)>,
}

impl AfterSync {
    pub(crate) fn append(&mut self, later: AfterSync) {
        self.tickets.extend(later.tickets);
        self.messages.extend(later.messages);
    }
}

/// A change of state for the log and for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transition {
    /// A group has a new leader, or this node no longer knows one.
    Leader {
        /// The group.
        shard: ShardId,
        /// Id of the leader. 0 if none is known.
        leader: u64,
        /// The current term.
        term: Term,
    },
    /// The members of a group or their records have changed.
    Members {
        /// The group.
        shard: ShardId,
        /// The new members.
        members: Box<Members>,
    },
    /// An event of consensus.
    Group {
        /// The group.
        shard: ShardId,
        /// The event.
        group_event: GroupEvent,
    },
    /// This node leads, and the first operations of its term were applied.
    FirstWrite {
        /// The group.
        shard: ShardId,
        /// The current term.
        term: Term,
        /// When operations were last applied before the previous leader was lost. `None` if none were applied since the
        /// start.
        last: Option<Mono>,
    },
    /// The schedule clock has made a large step that nothing confirms, so deletions are postponed.
    Stepped {
        /// The group.
        shard: ShardId,
        /// The length of the step.
        by: Millis,
    },
    /// An election was recorded. All replicas have the same records.
    Elections {
        /// The group.
        shard: ShardId,
        /// All recorded elections.
        elections: Elections,
    },
    /// This node leads and has committed an entry of its term, so it accepts writes.
    Ready {
        /// The group.
        shard: ShardId,
        /// The current term.
        term: Term,
        /// The first entry of the term.
        index: Index,
        /// Current value of the lease clock.
        resumed: LeaseTime,
        /// Time on the lease clock since the last entry of the previous term was stamped.
        counted: Millis,
        /// The state machine's notice.
        notice: Option<Notice>,
    },
}

/// The output of a replica. The driver handles the fields in their order.
pub struct Effects<S: StateMachine, C> {
    /// Messages that can be sent at once, while the writes are in progress.
    pub messages: Vec<(ShardId, Message)>,
    /// Writes to the log, in order.
    pub writes: Vec<Write>,
    /// Which of the writes must be durable before `after_sync`.
    pub must_sync: MustSync,
    /// Effects to pass to [`crate::Replica::on_synced`] once the writes are durable.
    pub after_sync: AfterSync,
    /// Snapshots to install. Their shards are paused until then.
    pub installs: Vec<Install>,
    /// Restores to complete. Their shards apply no entries until then.
    pub swaps: Vec<Swap>,
    /// Reads of checkpoints. The driver passes the result of each one to [`crate::Replica::on_fetched`].
    pub fetches: Vec<FetchJob<S>>,
    /// Jobs of spills. The driver passes the result of each one to [`crate::Replica::on_spilled`].
    pub spills: Vec<(ShardId, SpillJob)>,
    /// Replies to clients.
    pub replies: Vec<(C, Reply<S>)>,
    /// Signals for observers.
    pub signals: Vec<S::Signal>,
    /// Transitions for the log and for observers.
    pub transitions: Vec<Transition>,
    /// Proposed entries with their numbers of operations.
    pub proposed: Vec<(ShardId, Index, usize)>,
}

impl<S: StateMachine, C> Default for Effects<S, C> {
    fn default() -> Self {
        Effects {
            messages: Vec::new(),
            writes: Vec::new(),
            must_sync: MustSync::Nothing,
            after_sync: AfterSync::default(),
            installs: Vec::new(),
            swaps: Vec::new(),
            fetches: Vec::new(),
            spills: Vec::new(),
            replies: Vec::new(),
            signals: Vec::new(),
            transitions: Vec::new(),
            proposed: Vec::new(),
        }
    }
}

impl<S: StateMachine, C> Effects<S, C> {
    /// Moves all effects of `later` behind these.
    pub(crate) fn append(&mut self, later: &mut Effects<S, C>) {
        let Effects {
            messages,
            writes,
            must_sync,
            after_sync,
            installs,
            swaps,
            fetches,
            spills,
            replies,
            signals,
            transitions,
            proposed,
        } = later;
        self.must_sync = self.must_sync.max(std::mem::take(must_sync));
        append(&mut self.messages, messages);
        append(&mut self.writes, writes);
        append(&mut self.after_sync.tickets, &mut after_sync.tickets);
        append(&mut self.after_sync.messages, &mut after_sync.messages);
        append(&mut self.installs, installs);
        append(&mut self.swaps, swaps);
        append(&mut self.fetches, fetches);
        append(&mut self.spills, spills);
        append(&mut self.replies, replies);
        append(&mut self.signals, signals);
        append(&mut self.transitions, transitions);
        append(&mut self.proposed, proposed);
    }
}

/// Like [`Vec::append`], but copies nothing for the first shard that has effects.
fn append<T>(all: &mut Vec<T>, later: &mut Vec<T>) {
    if all.is_empty() && !later.is_empty() { std::mem::swap(all, later) } else { all.append(later) }
}

/// Status of a shard on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardStatus {
    /// The shard.
    pub shard: ShardId,
    /// Status of the Raft group.
    pub consensus: consensus::Status,
    /// The last applied entry.
    pub applied: Index,
    /// The term of that entry.
    pub applied_term: Term,
    /// Lease clock at the time when that entry was proposed.
    pub lease_clock: LeaseTime,
    /// The last entry that the checkpoint covers.
    pub checkpoint: Index,
    /// Whether this node leads and accepts writes.
    pub ready: bool,
    /// When this leader last began a round that a quorum has confirmed. No other node can lead until one election
    /// timeout after that time.
    pub confirmed: Option<Mono>,
    /// Whether no other node can lead.
    pub alone: bool,
    /// Whether a snapshot is being installed.
    pub installing: bool,
    /// Whether a member needs a snapshot that is newer than the last checkpoint.
    pub wants_checkpoint: bool,
    /// Number of requests that wait for work or for a better answer.
    pub waiting: usize,
    /// Number of entries that were skipped because their header holds another term. More than 0 indicates a fault.
    pub skipped: u64,
    /// See [`StateMachine::members_since`]. `(0, 0)` while the state is not loaded.
    pub members_since: (u32, u32),
}
