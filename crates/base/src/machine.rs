//! The interface between a state machine and the replica that runs it.
//!
//! A state machine uses no clock, disk, socket or randomness. The replica applies the operations of committed entries
//! in order. Outcomes and state depend only on those entries, so all replicas of a shard agree.

use crate::channel::{Channels, Delivered};
use crate::codec::Malformed;
use crate::rows::{Changes, RowLookup, RowSource, Schema, Unreadable};
use crate::{Incarnation, Index, LeaseTime, Millis, ScheduleTime, ShardId, Stamps, Term};

/// The shard and the cluster that a state machine serves.
#[derive(Clone, Copy, Debug)]
pub struct ShardInfo {
    /// The shard.
    pub shard: ShardId,
    /// The incarnation of the cluster for new entries.
    pub incarnation: Incarnation,
}

/// The metadata of an entry.
#[derive(Clone, Copy, Debug)]
pub struct EntryInfo {
    /// Its term.
    pub term: Term,
    /// Its index.
    pub index: Index,
    /// The clocks of the entry's leader. The state machine forces them to be non-decreasing.
    pub stamps: Stamps,
    /// 128 random bits from the leader's operating system, the only source of randomness for apply.
    pub seed: [u8; 16],
}

/// An event for which requests can wait, such as a new task in a queue or the end of a task. If two events share a
/// number, requests may wake up without need.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WaitKey(pub u64);

/// The effects of applying an entry, in addition to the outcomes of its operations.
pub struct Effects<S: StateMachine> {
    /// Events that occurred. The replica wakes the requests that wait for them.
    pub woken: Vec<WaitKey>,
    /// Signals for observers, such as measurements.
    pub signals: Vec<S::Signal>,
}

impl<S: StateMachine> Default for Effects<S> {
    fn default() -> Self {
        Effects { woken: Vec::new(), signals: Vec::new() }
    }
}

/// The time at which the state machine needs an entry even if no client writes. Times are readings of the clocks in
/// entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NextDue {
    /// The earliest deadline on the lease clock.
    pub lease: Option<LeaseTime>,
    /// The earliest deadline on the schedule clock.
    pub schedule: Option<ScheduleTime>,
    /// The last entry reached `limits::DUE_PER_ENTRY` and left due work.
    pub overdue: bool,
}

/// The decision whether to propose an operation.
pub enum Admission<O> {
    /// Propose it.
    Propose,
    /// The operation would have no effect now. Answer with this outcome, or wait for one of the listed keys.
    Nothing(O),
    /// Refuse the operation with this outcome without writing it to the log.
    Refuse(O),
}

/// An event for the operator's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The stable, dotted name of the event, such as `queue.leases.resumed`.
    pub name: &'static str,
    /// The message.
    pub text: String,
    /// Numeric fields. Their names contain the unit.
    pub fields: Vec<(&'static str, u64)>,
}

/// This version does not know a committed operation. The replica must stop, because it would diverge from the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownOperation;

impl From<Malformed> for UnknownOperation {
    fn from(Malformed: Malformed) -> Self {
        UnknownOperation
    }
}

/// Reads rows that a state machine has left in its checkpoint. It runs on another thread, with one version of the
/// checkpoint: that of the last [`StateMachine::saved`] before its creation, or a later one.
pub type Fetch<S> = Box<dyn FnOnce(&mut dyn RowLookup) -> Fetched<S> + Send>;

/// Gives the rows of a [`Fetch`] to the state machine that has created it, between two entries. After an error, the
/// machine has the rows that were intact, and asks for the others only if they are needed again.
pub type Fetched<S> = Box<dyn FnOnce(&mut S) -> Result<(), Unreadable> + Send>;

/// A deterministic state machine. It is replicated by applying the same entries on every node.
pub trait StateMachine: Sized + Send + 'static {
    /// The outcome of an operation.
    type Outcome: Send;
    /// A read-only query.
    type Query: Clone + Send;
    /// The answer to a query.
    type Answer: Send;
    /// A signal for observers of applied entries.
    type Signal: Send;

    /// Returns the tables of the checkpoint.
    fn schema() -> Schema;

    /// Restores the state from the rows of a checkpoint. Without rows, returns the initial state.
    ///
    /// # Errors
    /// The checkpoint contains rows that this type did not write.
    fn restore(info: ShardInfo, rows: &mut dyn RowSource) -> Result<Self, Unreadable>;

    /// Lists in `changes` how the state in `rows` changes when the cluster begins a new incarnation, after a restore or
    /// a lost quorum. `first` is the index of the first entry of the new incarnation `incarnation`. Promises of the
    /// previous incarnation, such as leases, must not remain valid.
    ///
    /// # Errors
    /// The checkpoint contains rows that this type did not write.
    fn renew(
        rows: &mut dyn RowSource,
        first: Index,
        incarnation: Incarnation,
        changes: &mut Changes,
    ) -> Result<(), Unreadable> {
        let _ = (rows, first, incarnation, changes);
        Ok(())
    }

    /// Returns the channels of a state machine that sends messages between shards. A backup uses them to choose states
    /// that fit together. Such a state machine also implements [`StateMachine::saved_channels`] and
    /// [`StateMachine::drop_delivered`], and accepts any message as the next one after [`StateMachine::renew`].
    fn channels(&self) -> Channels {
        Channels::new()
    }

    /// Returns the [`StateMachine::channels`] of the state in `rows`.
    ///
    /// # Errors
    /// The checkpoint contains rows that this type did not write.
    fn saved_channels(rows: &mut dyn RowSource) -> Result<Channels, Unreadable> {
        let _ = rows;
        Ok(Channels::new())
    }

    /// Lists in `changes` how the state in `rows` forgets the messages that their receivers have applied, so that a new
    /// incarnation does not send them again.
    ///
    /// # Errors
    /// The checkpoint contains rows that this type did not write.
    fn drop_delivered(
        rows: &mut dyn RowSource,
        delivered: &Delivered,
        changes: &mut Changes,
    ) -> Result<(), Unreadable> {
        let _ = (rows, delivered, changes);
        Ok(())
    }

    /// Returns the clocks of the current entry, forced to be non-decreasing. A new leader's clocks continue from here.
    fn stamps(&self) -> Stamps;

    /// Returns whether memory has all that the next entry can touch. The replica asks directly before each
    /// [`StateMachine::begin_entry`]. If not, the entry waits for the next fetch, and the replica asks again.
    fn prepare_entry<'a>(&mut self, entry: &EntryInfo, operations: impl Iterator<Item = &'a [u8]>) -> bool {
        let _ = (entry, operations);
        true
    }

    /// Like [`StateMachine::prepare_entry`], directly before [`StateMachine::query`].
    fn prepare_query(&mut self, query: &Self::Query) -> bool {
        let _ = query;
        true
    }

    /// Evicts some saved state from memory, and returns the rows to read next. Does nothing until the last fetch has
    /// ended. The replica calls it in every turn, after it has repeated the entry and the queries that wait.
    fn page(&mut self) -> Option<Fetch<Self>> {
        None
    }

    /// Returns whether [`StateMachine::page`] has work now.
    fn wants_to_page(&self) -> bool {
        false
    }

    /// Begins an entry: adopts its clocks and processes the work that became due.
    fn begin_entry(&mut self, entry: &EntryInfo, effects: &mut Effects<Self>);

    /// Applies one operation of the current entry.
    ///
    /// # Errors
    /// This version does not know the operation.
    fn apply(&mut self, operation: &[u8], effects: &mut Effects<Self>) -> Result<Self::Outcome, UnknownOperation>;

    /// Applies an operation whose outcome no client of this node waits for, as on a follower. State and effects must be
    /// those of [`StateMachine::apply`].
    ///
    /// # Errors
    /// This version does not know the operation.
    fn follow(&mut self, operation: &[u8], effects: &mut Effects<Self>) -> Result<(), UnknownOperation> {
        self.apply(operation, effects).map(drop)
    }

    /// Returns the first program version, major and minor, that can apply this operation. A node refuses it while a
    /// member runs an older version, because that member would have to stop.
    fn since(operation: &[u8]) -> (u32, u32) {
        let _ = operation;
        (0, 0)
    }

    /// Returns a version that can apply every operation. While no member is older, [`StateMachine::since`] is not
    /// called.
    fn newest() -> (u32, u32) {
        (u32::MAX, u32::MAX)
    }

    /// Returns the first version that can read the checkpoints of this one. An older member gets no snapshot from it.
    fn checkpoints_since() -> (u32, u32) {
        Self::newest()
    }

    /// Returns the version that the applied entries require of every member. The node refuses older members.
    fn members_since(&self) -> (u32, u32) {
        (0, 0)
    }

    /// Returns a hash that is the same on all members after the same entry, also after a restart. A member whose hash
    /// differs from that of a majority is rebuilt. `None`: there is nothing to compare.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// Returns a number for the originator of an operation, such as its tenant. If more operations wait than fit into
    /// the next entry, their originators take turns. Operations with the same number keep their order. 0 stands for the
    /// server itself.
    fn originator(operation: &[u8]) -> u64 {
        let _ = operation;
        0
    }

    /// Appends the encoded `outcome` to `bytes`, for the node that forwarded the operation.
    fn encode_outcome(outcome: &Self::Outcome, bytes: &mut Vec<u8>);

    /// Decodes the output of [`StateMachine::encode_outcome`], possibly from another version.
    ///
    /// # Errors
    /// The bytes are not an outcome, or this version does not know its kind.
    fn decode_outcome(bytes: &[u8]) -> Result<Self::Outcome, Malformed>;

    /// Returns the operations that end the old rules of the shard. A new leader proposes them before
    /// [`StateMachine::opening`]. Unless it `is_alone`, every supported version must be able to apply them.
    fn upgrading(&self, is_alone: bool) -> Vec<Vec<u8>> {
        let _ = is_alone;
        Vec::new()
    }

    /// Appends to `operation` the operation that a new leader proposes first. Returns false if there is none.
    fn opening(&self, operation: &mut Vec<u8>) -> bool {
        let _ = operation;
        false
    }

    /// Appends to `operation` the operation that a leader proposes before its schedule clock makes a large `step`
    /// that nothing confirms. The date may be wrong, so the step should not cause deletions. Returns false if there is
    /// no such operation.
    fn before_unconfirmed_step(&self, step: Millis, operation: &mut Vec<u8>) -> bool {
        let _ = (step, operation);
        false
    }

    /// Appends to `operation` the operation that a leader proposes after the shard has stood still for `length`,
    /// because its nodes were stopped or asleep. It must advance the schedule clock by that time. Returns false if
    /// there is no such operation.
    fn after_outage(&self, length: Millis, operation: &mut Vec<u8>) -> bool {
        let _ = (length, operation);
        false
    }

    /// Returns by how much the schedule clock may be behind, as the last operation of
    /// [`StateMachine::doubting_time`] has said. A step by that time may correct a clock, so it is no outage.
    fn time_doubt(&self) -> Millis {
        Millis(0)
    }

    /// Appends to `operation` the operation that sets [`StateMachine::time_doubt`]. A leader proposes it when it serves
    /// with the earlier of two clocks, and with 0 when the voters agree. Returns false if there is no such operation.
    fn doubting_time(&self, by: Millis, operation: &mut Vec<u8>) -> bool {
        let _ = (by, operation);
        false
    }

    /// Returns whether an operation sets the schedule clock to that of its entry, even if that is earlier. The leader
    /// then stamps this entry and the later ones with the time of the majority.
    fn resets_time(operation: &[u8]) -> bool {
        let _ = operation;
        false
    }

    /// Returns whether no further request should follow an operation in its entry.
    fn ends_entry(operation: &[u8]) -> bool {
        let _ = operation;
        false
    }

    /// Decides whether to propose an operation. For `Nothing`, lists in `keys` the events that would change the
    /// decision.
    fn admit(&self, operation: &[u8], keys: &mut Vec<WaitKey>) -> Admission<Self::Outcome> {
        let _ = (operation, keys);
        Admission::Propose
    }

    /// Returns whether memory has all that [`StateMachine::refuse`] needs for an operation. If not, its request waits
    /// like a query.
    fn prepare_refusal(&mut self, operation: &[u8]) -> bool {
        let _ = operation;
        true
    }

    /// Returns the outcome of an operation for which this node has no room. Apply would not refuse it, so unlike after
    /// [`Admission::Refuse`], the leader leaves it out also if it proposes the other operations of its request.
    fn refuse(&self, operation: &[u8]) -> Option<Self::Outcome> {
        let _ = operation;
        None
    }

    /// Returns true if an applied operation had no effect, so that its client may continue to wait.
    fn found_nothing(&self, outcome: &Self::Outcome) -> bool {
        let _ = outcome;
        false
    }

    /// Returns how many waiting operations `key` can serve now. The replica proposes at most that many. The maximum has
    /// a special meaning: the replica asks [`StateMachine::admit`] again for each operation that waits for the key,
    /// because it may have to wait for other keys now.
    ///
    /// No query may wait for a key of operations.
    fn available(&self, key: WaitKey) -> usize {
        let _ = key;
        usize::MAX
    }

    /// Answers a query from the current state. With `Some(key)`, the client may wait for `key` to receive a newer
    /// answer.
    fn query(&self, query: &Self::Query) -> (Self::Answer, Option<WaitKey>);

    /// Returns the time at which the state machine needs an entry even if no client writes.
    fn next_due(&self) -> NextDue {
        NextDue::default()
    }

    /// Returns whether the state measures time on the lease clock. The leader then records that clock even if no client
    /// writes. It asks only every few seconds.
    fn has_timers(&self) -> bool {
        self.next_due().lease.is_some()
    }

    /// Returns true if clients have never stored data, so that the state may be replaced by that of another cluster.
    /// Returns false if this is unknown.
    fn is_untouched(&self) -> bool {
        false
    }

    /// Returns an event to log when this node becomes leader and has applied all earlier entries. It runs between two
    /// entries, so it must be fast.
    fn on_leader_ready(&self) -> Option<Notice> {
        None
    }

    /// Marks the current state for the next save. [`StateMachine::collect`] then lists the changes up to this state,
    /// regardless of entries applied later. The previous save must have ended.
    fn freeze(&mut self);

    /// Lists about `rows_max` more changes between the previous save and the frozen state. Returns true after the last
    /// one.
    fn collect(&mut self, rows_max: usize, changes: &mut Changes) -> bool;

    /// Makes the frozen state visible to readers of the checkpoint. Returns the data that was kept for readers until
    /// now. Dropping it takes time, so the caller does it outside the latency-critical path.
    fn saved(&mut self) -> Box<dyn Send>;

    /// Returns whether the next save should begin before it is due, because it frees much memory. Called in every turn
    /// of the loop.
    fn wants_save(&self) -> bool {
        false
    }

    /// Returns whether the next save must not grow. The replica then proposes and applies nothing until that save has
    /// begun. If so, [`StateMachine::wants_save`] must return true too.
    fn is_save_overdue(&self) -> bool {
        false
    }
}
