//! One shard of a replica: a Raft group, a state machine, and the requests between them.

use std::collections::{BTreeMap, VecDeque};

use base::channel::Channels;
use base::codec::{Reader, Write as _};
use base::limits::{
    BATCH_HELD_BY_FETCH_MAX, BATCH_HELD_MAX, ENTRIES_PER_TURN, LEADERLESS_MAX, SHARED_FOR, SHARED_OPERATIONS,
    UNAPPLIED_BYTES_MAX, WAITING_MAX, WAITING_PER_ORIGINATOR,
};
use base::log::{Entry, HardState};
use base::machine::{Admission, Effects as MachineEffects, EntryInfo, StateMachine, WaitKey};
use base::rows::Unreadable;
use base::{Index, Millis, Mono, Position, ShardId, Stamps, Term};
use consensus::codec::{ELECTION, MEMBERS, OPERATIONS, RESTORE, TOKEN};
use consensus::{
    Group, LostLog, MemberChange, Message, Progress, Refused, Role, SnapshotOf, Status, Ticket, decode_changes,
};

use crate::batch::{Batch, Operations, Pending, Refusals, Retry, operations, put_header, read_entry};
use crate::catch_up::{CatchUp, Followers, PROBE_INTERVAL};
use crate::config::ReplicaConfig;
use crate::deadlines::{Clocks, next_proposal};
use crate::digests::{Comparison, DigestLog, Digests, compare};
use crate::elections::Election;
use crate::event::{
    Client, Effects, Freshness, Install, MustSync, Now, Reply, ShardStatus, Swap, Transition, Unavailable, Wait, Write,
};
use crate::fetch::FetchResult;
use crate::members::{Members, decode_note};
use crate::outages::{Outages, correction};
use crate::pacing::{self, Pacing};
use crate::paging::Paging;
use crate::reads::{Late, Reads};
use crate::restores::{RestoreStep, Restores};
use crate::stamp::{Stamped, Stamper};
use crate::time::{Agreement, WallClocks};
use crate::tokens::{Joining, TokenStep};
use crate::waiters::{WaitTarget, Waiter, Waiters};
use crate::writes::in_order;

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

/// A query and its client.
pub(crate) struct ReadRequest<Q, C> {
    pub(crate) query: Q,
    pub(crate) freshness: Freshness,
    pub(crate) wait: Option<(u64, Mono)>,
    pub(crate) client: C,
}

/// A request that waits for rows of the checkpoint.
pub(crate) enum AwaitsRows<Q, C> {
    Query(ReadRequest<Q, C>),
    /// See [`StateMachine::prepare_refusal`].
    Write(Operations, Option<Wait>, C),
}

impl<Q, C> AwaitsRows<Q, C> {
    fn prepare<S: StateMachine<Query = Q>>(&self, machine: &mut S) -> bool {
        match self {
            AwaitsRows::Query(question) => machine.prepare_query(&question.query),
            AwaitsRows::Write(operations, ..) => prepare_refusals(machine, operations),
        }
    }

    fn into_client(self) -> C {
        match self {
            AwaitsRows::Query(ReadRequest { client, .. }) | AwaitsRows::Write(_, _, client) => client,
        }
    }
}

/// Prepares all operations of a request, so that one fetch serves them.
fn prepare_refusals<S: StateMachine>(machine: &mut S, operations: &Operations) -> bool {
    operations.iter().filter(|operation| !machine.prepare_refusal(operation)).count() == 0
}

/// A reply that requires a confirmation that this node still leads.
enum UnconfirmedReply<S: StateMachine, C> {
    /// The answer to a query.
    Answer(ReadRequest<S::Query, C>),
    /// The outcomes of operations that found no work or were refused.
    Nothing(Position, Vec<S::Outcome>, C),
}

/// Requests whose entry was proposed but is not applied yet.
struct Proposal<C> {
    index: Index,
    term: Term,
    bytes: u64,
    requests: Vec<Pending<C>>,
}

/// A request that found no work and may continue to wait.
struct Unserved<O, C> {
    client: C,
    retry: Retry,
    nothing: Vec<O>,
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
    comparison: Comparison,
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
    changing: Option<Index>,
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
    swapping: Option<Index>,
    /// A restore is in progress, so the shard refuses operations.
    held: bool,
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
    wrote: Option<Mono>,
    /// Value of `wrote` when the last leader was lost.
    wrote_before: Option<Mono>,
    /// The term in which operations were last applied.
    wrote_in: Term,
}

impl<S: StateMachine, C: Client> Shard<S, C> {
    pub(crate) fn new(id: ShardId, config: ReplicaConfig, group: Group, start: Start<S>) -> Shard<S, C> {
        let Start { machine, applied, members, hard_state } = start;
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
            comparison: Comparison::Equal,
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
            changing: None,
            installing: None,
            committed: VecDeque::new(),
            is_paused: false,
            is_acknowledging: false,
            restoring: None,
            needs_snapshot: false,
            swapping: None,
            held: false,
            installed: None,
            frozen: None,
            checkpoint: applied.0,
            draining: false,
            steps_back: false,
            skipped: 0,
            wrote: None,
            wrote_before: None,
            wrote_in: Term(0),
        }
    }

    pub(crate) fn group_mut(&mut self) -> &mut Group {
        &mut self.group
    }

    pub(crate) fn step_back(&mut self, steps_back: bool) {
        self.steps_back = steps_back;
    }

    /// Returns whether a query that needs newer entries would wait in vain.
    fn gets_no_entries(&self) -> bool {
        self.steps_back && self.status.role != Role::Leader
    }

    /// Follows the clocks of the voters.
    pub(crate) fn agree(&mut self, now: Now, clocks: &WallClocks) {
        let was_settled = self.agreement.is_settled();
        let logged = self.applied_stamps.schedule + (now.mono - self.stamped(now).at);
        self.agreement.update(now, self.config.id, &self.members.configuration.voters, clocks, logged);
        let agreed = self.agreed(now);
        self.outages.weigh(now, self.agreement);
        if let Some(stamper) = self.stamper.as_mut().filter(|_| self.agreement.is_settled()) {
            // Otherwise the term began with the time of a majority that included a slow clock.
            stamper.step_forward(agreed, |lag| if was_settled { self.outages.step(lag) } else { lag });
        }
    }

    pub(crate) fn agreement(&self) -> Agreement {
        self.agreement
    }

    /// Returns how far the schedule clock is ahead of the agreed time in milliseconds, if this node leads.
    pub(crate) fn schedule_ahead(&mut self, now: Now) -> Option<i64> {
        let agreed = self.agreed(now);
        let schedule = self.stamper.as_mut()?.stamp(agreed).schedule.max(self.applied_stamps.schedule);
        Some(schedule.0 as i64 - agreed.wall.0 as i64)
    }

    /// Returns `now` with the wall time on which the voters agree. A leader stamps nothing before it knows that time.
    fn agreed(&self, now: Now) -> Now {
        Now { wall: self.agreement.time(now).unwrap_or_default(), ..now }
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
            ready: self.takes_writes(),
            confirmed: self.reads.confirmed().filter(|_| self.status.role == Role::Leader),
            alone: self.group.is_alone(),
            installing: self.installing.is_some(),
            wants_checkpoint: self.group.wants_checkpoint(),
            waiting: self.waiters.len(),
            skipped: self.skipped,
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

    pub(crate) fn wants_checkpoint(&self) -> bool {
        self.group.wants_checkpoint() || self.machine.as_ref().is_some_and(S::wants_save) || self.is_save_overdue()
    }

    /// Returns whether the committed entries that wait for an overdue save exceed their limit. A follower
    /// acknowledges entries before it applies them, so nothing else slows a leader that saves faster.
    pub(crate) fn is_behind_with_saves(&self) -> bool {
        self.is_save_overdue() && self.has_too_many_committed()
    }

    /// Like [`Shard::is_behind_with_saves`], for a fetch. Damage can last, and a congested member does not vote. So
    /// this is false while there is no leader.
    pub(crate) fn is_behind_with_fetches(&self) -> bool {
        self.paging.holds_entry() && self.status.leader != 0 && self.has_too_many_committed()
    }

    /// Returns whether this follower is behind, and entries arrive faster than it applies and saves them. They stay in
    /// its memory until then, and the leader's spill can be far larger.
    pub(crate) fn is_outrun_by_spill(&self) -> bool {
        // Congestion would drop votes, and the request for a snapshot that a restore may need.
        let follows = self.status.leader != 0 && !self.leads() && self.restoring.is_none();
        let expects_spill = self.config.spill_bytes_max > 0 && self.catch_up.is_behind();
        expects_spill && follows && (self.is_stalled || self.has_too_many_committed())
    }

    fn has_too_many_committed(&self) -> bool {
        let bytes_max = (self.config.trailing_bytes / 8).max(self.config.message_bytes_max);
        self.committed.iter().map(|entry| entry.data.len() as u64).sum::<u64>() > bytes_max
    }

    pub(crate) fn is_save_overdue(&self) -> bool {
        self.machine.as_ref().is_some_and(S::is_save_overdue)
    }

    /// Returns whether this replica cannot serve: its next entry needs unreadable rows, or its state is wrong.
    pub(crate) fn is_blocked(&self) -> bool {
        self.paging.is_blocked() || self.is_outvoted()
    }

    /// Returns whether the members have changed in an entry that this replica cannot reach, because it is blocked.
    pub(crate) fn has_outdated_members(&self) -> bool {
        self.is_blocked() && self.committed.iter().any(|entry| entry.data.first() == Some(&MEMBERS))
    }

    fn is_outvoted(&self) -> bool {
        matches!(self.comparison, Comparison::Outvoted { .. })
    }

    pub(crate) fn digests(&self) -> Digests {
        self.digests.with_last(self.applied, self.machine.as_ref().and_then(S::digest))
    }

    pub(crate) fn comparison(&self) -> Comparison {
        self.comparison
    }

    /// Compares the state with that of the other members.
    pub(crate) fn compare<'a>(&mut self, of: impl Fn(u64) -> Option<&'a Digests>) {
        if !self.is_outvoted() {
            let group = &self.members.configuration;
            let others: BTreeMap<_, _> = group.members().into_iter().filter_map(|id| Some((id, of(id)?))).collect();
            let own = self.digests();
            self.comparison = compare(self.config.id, &own, &others, group);
            if let Comparison::Disputed { with } = self.comparison {
                self.digests.on_disputed(&own, others[&with]);
            }
        }
    }

    /// Follows the new members. `will_vote` is false for one that stays a learner.
    pub(crate) fn pace(&mut self, now: Mono, will_vote: impl Fn(u64) -> bool) {
        let mut members = self.group.progress();
        members.retain(|member| will_vote(member.id));
        self.pacing.tick(now, self.group.status().last, &members);
    }

    pub(crate) fn is_behind(&self) -> bool {
        self.catch_up.is_behind() || self.installing.is_some() || self.is_blocked()
    }

    pub(crate) fn followers_behind(&mut self, now: Mono) -> Vec<u64> {
        let mut others = self.group.progress();
        others.retain(|member| member.id != self.config.id);
        self.followers.behind(now, self.status.commit, &others)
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

    /// Returns whether the shard accepts more requests before the next turn.
    pub(crate) fn has_room(&self) -> bool {
        self.batch.len() < WAITING_MAX
    }

    // Requests.

    pub(crate) fn submit(
        &mut self,
        now: Now,
        mut operations: Operations,
        wait: Option<Wait>,
        client: C,
        fx: &mut Effects<S, C>,
    ) {
        if self.draining && wait.is_some() {
            return refuse(fx, client, Unavailable::Draining);
        }
        if self.machine.is_none() && self.takes_writes() {
            return refuse(fx, client, Unavailable::Restoring);
        }
        if self.held {
            return refuse(fx, client, Unavailable::Restoring);
        }
        if !self.takes_writes() {
            return refuse(fx, client, Unavailable::NoLeader);
        }
        if !prepare_refusals(self.loaded_mut(), &operations) {
            return self.await_rows(now, AwaitsRows::Write(operations, wait, client), fx);
        }
        let mut keys = Vec::new();
        let left_out = Refusals::take(self.loaded(), &mut operations);
        let mut refused = Vec::new();
        let mut nothing = None;
        for operation in operations.iter() {
            match self.loaded().admit(operation, &mut keys) {
                // The log decides about the others too.
                Admission::Propose => break,
                _ if self.lags() => break,
                Admission::Refuse(outcome) => refused.push(outcome),
                Admission::Nothing(outcome) => nothing = Some(outcome),
            }
        }
        // A refusal of one operation may be invalid once the others are applied. So the request is refused only if all
        // its operations are.
        if refused.len() == operations.len() {
            let refused = left_out.among::<S>(refused);
            return self.reply_when_confirmed(now, UnconfirmedReply::Nothing(self.position(), refused, client), fx);
        }
        let deadline = wait.filter(|_| left_out.is_empty()).map(|Wait { id, up_to }| (id, now.mono + up_to));
        match (nothing.filter(|_| operations.len() == 1 && left_out.is_empty()), deadline) {
            (Some(nothing), None) => {
                self.reply_when_confirmed(now, UnconfirmedReply::Nothing(self.position(), vec![nothing], client), fx)
            }
            (Some(nothing), Some((wait, deadline))) => {
                let rank = self.waiters.new_rank();
                let target = WaitTarget::Work { operations, nothing };
                self.waiters.park(rank, Waiter { wait, keys, deadline, client, target });
            }
            (None, deadline) => {
                let retry = deadline.map(|(wait, deadline)| Retry {
                    operations: Operations::default(),
                    wait,
                    deadline,
                    rank: self.waiters.new_rank(),
                    woken_by: None,
                });
                let count = operations.len();
                let originator = originator_of::<S>(&operations);
                if self.batch.len_of(originator) >= WAITING_PER_ORIGINATOR {
                    return refuse(fx, client, Unavailable::Overloaded);
                }
                if operations.iter().next().is_some_and(S::resets_time) {
                    let agreed = self.agreed(now);
                    self.stamper.iter_mut().for_each(|stamper| stamper.reset(agreed));
                }
                self.batch.push(
                    originator,
                    operations,
                    Pending { client: Some(client), count, retry, refused: left_out },
                );
            }
        }
    }

    /// Returns whether followers may have applied entries that this leader has not, because its own disk is slower.
    /// Its state then decides no request.
    fn lags(&self) -> bool {
        self.status.commit > self.applied
    }

    /// Proposes a request with one of the next entries.
    fn propose_soon(&mut self, operations: Operations, pending: Pending<C>) {
        self.batch.push(originator_of::<S>(&operations), operations, pending);
    }

    pub(crate) fn elected(&mut self, election: &Election) {
        // If this node no longer leads, the next leader records its own election.
        let _ = self.group.propose(election.term, election.entry());
    }

    /// Returns whether this node leads, has committed an entry of its term, is not transferring its leadership, and
    /// can apply entries.
    fn takes_writes(&self) -> bool {
        self.stamper.is_some() && !self.group.is_transferring() && !self.is_blocked()
    }

    /// Proposes a change of members, with a note in the format of [`decode_note`]. Only one change can be in progress:
    /// a member that has not applied the last change could still campaign with the earlier members.
    pub(crate) fn change(&mut self, changes: &[MemberChange], note: &[u8], client: Option<C>, fx: &mut Effects<S, C>) {
        let why = if !self.takes_writes() {
            Unavailable::NoLeader
        } else if self.held || self.changing.is_some() || self.members.configuration.is_changing() {
            Unavailable::Overloaded
        } else {
            match self.group.propose_members(self.status.term, changes, note) {
                Ok(()) => return self.await_change(client),
                Err(refused) => unavailable(refused),
            }
        };
        if let Some(client) = client {
            refuse(fx, client, why);
        }
    }

    fn await_change(&mut self, client: Option<C>) {
        self.changing = Some(self.group.status().last);
        self.await_last(client);
    }

    /// Registers a client that waits for the last proposed entry.
    fn await_last(&mut self, client: Option<C>) {
        let (index, term) = (self.group.status().last, self.status.term);
        let requests = vec![Pending { client, count: 0, retry: None, refused: Refusals::default() }];
        self.proposals.push_back(Proposal { index, term, bytes: 0, requests });
    }

    /// Proposes the second step of a change of members as soon as the first one is applied.
    fn leave_change(&mut self) {
        let entered = self.members.configuration.is_changing() && self.changing.is_none();
        if entered && self.takes_writes() && self.group.propose_leaving(self.status.term).is_ok() {
            self.await_change(None);
        }
    }

    /// Applies the restores that group 0 has recorded. While one is in progress, the shard refuses operations. If this
    /// node leads and its group has not committed a restore that group 0 has, it proposes the commit.
    pub(crate) fn follow_restores(&mut self, first: &Restores, fx: &mut Effects<S, C>) {
        let held = !first.lets_write(&self.members.restores);
        if held && !self.held {
            let unproposed: Vec<_> = self.batch.drain().collect();
            self.fail(unproposed, Unavailable::Restoring, fx);
            for waiter in self.waiters.drain() {
                refuse(fx, waiter.client, Unavailable::Restoring);
            }
        }
        self.held = held;
        if let (false, Some(id)) = (first.pending, first.done)
            && held
        {
            self.restore(RestoreStep::Commit(id), None, fx);
        }
    }

    /// Proposes a step of a restore.
    pub(crate) fn restore(&mut self, step: RestoreStep, client: Option<C>, fx: &mut Effects<S, C>) {
        let why = if !self.takes_writes() {
            Unavailable::NoLeader
        } else if self.swapping.is_some() || self.restoring.is_some() || self.changing.is_some() {
            Unavailable::Overloaded
        } else {
            match self.group.propose(self.status.term, step.entry()) {
                Ok(()) => {
                    if let RestoreStep::Commit(_) = step {
                        self.swapping = Some(self.group.status().last);
                    }
                    return self.await_last(client);
                }
                Err(refused) => unavailable(refused),
            }
        };
        if let Some(client) = client {
            refuse(fx, client, why);
        }
    }

    /// Proposes the creation or revocation of a join token.
    pub(crate) fn token(&mut self, step: &TokenStep, client: C, fx: &mut Effects<S, C>) {
        let why = if !self.takes_writes() {
            Unavailable::NoLeader
        } else {
            match self.group.propose(self.status.term, step.entry()) {
                Ok(()) => return self.await_last(Some(client)),
                Err(refused) => unavailable(refused),
            }
        };
        refuse(fx, client, why);
    }

    pub(crate) fn ask(&mut self, now: Now, question: ReadRequest<S::Query, C>, fx: &mut Effects<S, C>) {
        if self.draining && question.wait.is_some() {
            return refuse(fx, question.client, Unavailable::Draining);
        }
        match question.freshness {
            // The state may be current enough in a moment, so a query that would not wait for entries waits too.
            Freshness::AtLeast { index, up_to } if self.machine.is_none() => {
                let deadline = now.mono + up_to.max(self.config.leader_wait);
                self.reads.wait_for(index, deadline, UnconfirmedReply::Answer(question));
            }
            Freshness::AtLeast { index, .. } if index <= self.applied => {
                self.settle(now, UnconfirmedReply::Answer(question), fx)
            }
            Freshness::AtLeast { .. } if self.gets_no_entries() => refuse(fx, question.client, Unavailable::TooStale),
            Freshness::AtLeast { index, up_to } => {
                self.reads.wait_for(index, now.mono + up_to, UnconfirmedReply::Answer(question));
            }
            Freshness::Linearizable => self.reply_when_confirmed(now, UnconfirmedReply::Answer(question), fx),
        }
    }

    pub(crate) fn forget(&mut self, wait: u64) {
        self.waiters.forget(wait);
    }

    /// Ends all waiting requests.
    pub(crate) fn drain(&mut self, fx: &mut Effects<S, C>) {
        self.draining = true;
        for waiter in self.waiters.drain() {
            refuse(fx, waiter.client, Unavailable::Draining);
        }
    }

    /// Sends a reply that a newer leader could contradict: at once if no other node can lead, otherwise after a quorum
    /// has confirmed the leadership. Only the leader may reply that there is no work, because only the leader wakes
    /// waiting requests.
    fn reply_when_confirmed(&mut self, now: Now, reply: UnconfirmedReply<S, C>, fx: &mut Effects<S, C>) {
        // A restarted node can be the only voter before it has applied its log.
        let is_alone = self.group.is_alone() && self.stamper.is_some() && self.machine.is_some();
        let is_overtaken = || self.lags() && self.members.configuration.members().len() > 1;
        let is_answer = matches!(reply, UnconfirmedReply::Answer(_));
        if is_alone && !is_overtaken() {
            self.settle(now, reply, fx);
        } else if is_answer && (self.is_blocked() || self.gets_no_entries()) {
            refuse(fx, reply.into_client(), Unavailable::TooStale);
        } else if self.status.role == Role::Leader || is_answer {
            self.reads.gather(now.mono + self.config.leader_wait, reply);
        } else {
            refuse(fx, reply.into_client(), Unavailable::NoLeader);
        }
    }

    fn settle(&mut self, now: Now, reply: UnconfirmedReply<S, C>, fx: &mut Effects<S, C>) {
        match reply {
            _ if self.is_outvoted() => refuse(fx, reply.into_client(), Unavailable::TooStale),
            // Entries that were applied since may have added work.
            UnconfirmedReply::Nothing(position, outcomes, client) => {
                fx.replies.push((client, Reply::Applied { position, outcomes }));
            }
            UnconfirmedReply::Answer(question) => {
                if self.loaded_mut().prepare_query(&question.query) {
                    self.answer_query(question, fx);
                } else {
                    self.await_rows(now, AwaitsRows::Query(question), fx);
                }
            }
        }
    }

    fn await_rows(&mut self, now: Now, request: AwaitsRows<S::Query, C>, fx: &mut Effects<S, C>) {
        if let Some(request) = self.paging.hold_query(now.mono, request) {
            refuse(fx, request.into_client(), Unavailable::Overloaded);
        }
    }

    /// Answers a prepared query, or lets it wait for a better answer.
    fn answer_query(&mut self, question: ReadRequest<S::Query, C>, fx: &mut Effects<S, C>) {
        let ReadRequest { query, wait, client, .. } = question;
        let (answer, key) = self.loaded().query(&query);
        match key.zip(wait) {
            Some(_) if self.draining => refuse(fx, client, Unavailable::Draining),
            Some((key, (wait, deadline))) => {
                let rank = self.waiters.new_rank();
                let target = WaitTarget::Answer(query);
                self.waiters.park(rank, Waiter { wait, keys: vec![key], deadline, client, target });
            }
            None => fx.replies.push((client, Reply::Answered { position: self.position(), answer })),
        }
    }

    /// Continues the requests whose rows have arrived. The state has only advanced, so it is still fresh enough.
    fn repeat_queries(&mut self, now: Now, fx: &mut Effects<S, C>) {
        let mut passed = 0;
        while let Some(machine) = &mut self.machine
            && let Some(request) = self.paging.next_ready(&mut passed, |held| held.prepare(machine))
        {
            match request {
                AwaitsRows::Query(question) => self.answer_query(question, fx),
                AwaitsRows::Write(operations, wait, client) => self.submit(now, operations, wait, client, fx),
            }
        }
    }

    pub(crate) fn on_fetched(&mut self, now: Now, result: FetchResult<S>) -> Option<Result<(), Unreadable>> {
        self.paging.on_fetched(now.mono, self.machine.as_mut()?, result)
    }

    fn position(&self) -> Position {
        Position { shard: self.id, term: self.applied_term, index: self.applied }
    }

    // A turn.

    /// Performs all pending work: applies entries, wakes requests, proposes entries, and collects writes and messages.
    pub(crate) fn poll(
        &mut self,
        now: Now,
        seeds: &mut impl FnMut() -> [u8; 16],
        fx: &mut Effects<S, C>,
    ) -> Result<(), Halt> {
        if let Some(lost) = self.group.lost() {
            return Err(Halt::Lost(self.id, lost));
        }
        self.stamped = Some(self.stamped(now));
        if self.needs_snapshot && self.restoring.is_some() {
            // The request is repeated until consensus accepts it.
            self.needs_snapshot = !self.group.request_snapshot();
        }
        self.report_events(fx);
        if self.paging.begin_turn(now.mono) {
            self.repeat_queries(now, fx);
        }
        self.is_acknowledging = false;
        self.work(now, fx)?;
        self.follow_status(now, fx);
        self.leave_change();
        self.confirm_reads(now);
        if self.machine.is_some() {
            for reply in self.reads.take_ready(self.applied) {
                self.settle(now, reply, fx);
            }
        }
        let current_at = if self.stamper.is_some() { Some(now.mono) } else { self.reads.completed() };
        self.catch_up.update(now.mono, current_at);
        self.wake(now, fx);
        self.give_up_late(now, fx);
        match self.open(now, seeds, fx) {
            Ok(()) => self.propose(now, seeds, fx),
            Err(refused) => {
                let unproposed: Vec<_> = self.batch.drain().collect();
                self.fail(unproposed, unavailable(refused), fx);
            }
        }
        self.group.broadcast_commit();
        self.work(now, fx)?;
        if let Some(machine) = &mut self.machine {
            fx.fetches.extend(self.paging.page(now.mono, self.id, machine));
        }
        fx.spills.extend(self.group.next_spill_job().map(|job| (self.id, job)));
        Ok(())
    }

    /// Returns whether another turn has immediate work.
    pub(crate) fn has_work(&self, now: Now) -> bool {
        self.has_consensus_work()
            || self.next_batch().is_some_and(|moment| moment <= now.mono)
            || self.machine.as_ref().is_some_and(|machine| self.paging.has_work(now.mono, machine))
    }

    /// Returns whether the shard has no pending work, now or later. Operations that wait for a restore do not count.
    pub(crate) fn is_idle(&self) -> bool {
        !self.has_consensus_work()
            && !self.is_save_overdue()
            && self.paging.is_idle()
            && (self.batch.is_empty() || self.is_swapping())
    }

    fn has_consensus_work(&self) -> bool {
        self.installing.is_none() && (self.group.has_work() || (self.may_apply() && !self.committed.is_empty()))
    }

    /// Returns whether the state may change. A save that is overdue holds up followers and the replay at a start too,
    /// because they have no more room than the leader.
    fn may_apply(&self) -> bool {
        !self.is_paused && self.restoring.is_none() && !self.is_save_overdue() && !self.paging.holds_entry()
    }

    /// Returns when the next turn is due if no event arrives.
    pub(crate) fn next_wakeup(&mut self, now: Now) -> Option<Mono> {
        // While operations wait, deadlines are handled with them.
        let proposal = if self.batch.is_empty() { self.next_proposal(now) } else { self.next_batch() };
        [proposal, self.waiters.next_deadline(), self.reads.next_deadline()].into_iter().flatten().min()
    }

    fn next_proposal(&mut self, now: Now) -> Option<Mono> {
        // A tick notices the end of a transfer.
        if !self.may_stamp() || self.group.is_transferring() || self.is_blocked() {
            return None;
        }
        let agreed = self.agreed(now);
        let present = self.stamper.as_mut()?.stamp(agreed);
        let clocks = Clocks { proposed: self.proposed_stamps, applied: self.applied_stamps, present };
        // Consensus refuses the proposals of a leader that has applied its own removal. Its successor handles what is
        // due.
        let is_member = || self.members.configuration.members().contains(&self.status.leader);
        next_proposal(self.machine.as_ref()?.next_due(), &clocks, now.mono)
            .filter(|moment| *moment > now.mono || is_member())
    }

    fn may_stamp(&self) -> bool {
        self.stamper.is_some() && !self.is_swapping() && !self.outages.is_in_doubt
    }

    /// Returns the steps of this leader's schedule clock that no entry has yet.
    fn stepped(&self) -> Millis {
        self.stamper.map_or(Millis(0), |stamper| stamper.stepped)
    }

    /// Returns whether a new proposal could be applied to another state than the one whose clocks stamp it.
    fn is_swapping(&self) -> bool {
        self.swapping.is_some() || self.restoring.is_some()
    }

    fn work(&mut self, now: Now, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        self.apply_committed(now, fx)?;
        while self.installing.is_none() && self.group.has_work() {
            let mut work = self.group.work();
            let shard = self.id;
            if let Comparison::Disputed { .. } = self.comparison {
                // A copy of this state would be a second vote for it, and could outvote the only intact member.
                for withheld in work.messages.extract_if(.., |message| message.snapshot().is_some()) {
                    self.group.on_snapshot_sent(withheld.to(), false);
                }
            }
            fx.messages.extend(work.messages.into_iter().map(|message| (shard, message)));
            if let Some(snapshot) = work.snapshot {
                self.begin_install(snapshot, work.ticket, work.hard_state, work.entries, work.messages_after_sync, fx);
                return Ok(());
            }
            if !work.entries.is_empty() {
                fx.must_sync = fx.must_sync.max(MustSync::Entries);
                self.is_acknowledging = self.group.status().role == Role::Follower && !self.reads.has_open_round();
            }
            if let Some(state) = work.hard_state {
                // A lost commit index is learned again. A term and a vote must never be lost.
                if (state.term, state.vote) != (self.hard_state.term, self.hard_state.vote) {
                    fx.must_sync = MustSync::Vote;
                }
                self.hard_state = state;
            }
            fx.writes.extend(in_order(shard, work.hard_state, work.entries));
            fx.after_sync.tickets.extend(work.ticket.map(|ticket| (shard, ticket)));
            let after_sync = work.messages_after_sync.into_iter().map(|message| (shard, message));
            fx.after_sync.messages.extend(after_sync);
            for (context, index) in work.reads {
                self.reads.on_confirmed(&context, index);
            }
            self.committed.extend(work.committed);
            self.apply_committed(now, fx)?;
        }
        Ok(())
    }

    /// Applies committed entries, up to a restore that must be completed first.
    fn apply_committed(&mut self, now: Now, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let before = self.applied;
        while self.may_apply()
            && !self.is_acknowledging
            && let Some(entry) = self.next_committed()
        {
            self.apply(now, &entry, fx)?;
        }
        if self.applied > before {
            self.group.on_applied(self.applied);
        }
        Ok(())
    }

    /// Removes and returns the next committed entry, unless it must wait for a fetch.
    fn next_committed(&mut self) -> Option<Entry> {
        let entry = self.committed.front()?;
        let machine = self.machine.as_mut().expect(IS_LOADED);
        let is_ready = self.paging.prepare_entry(machine, self.members.restores.seen(entry.index), entry);
        if is_ready { self.committed.pop_front() } else { None }
    }

    fn apply(&mut self, now: Now, entry: &Entry, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let requests = self.requests_of(entry, fx);
        if entry.data.first() == Some(&RESTORE) {
            return self.apply_restore(entry, requests, fx);
        }
        self.applied = entry.index;
        self.applied_term = entry.term;
        match entry.data.first() {
            // The first entry of a new leader is empty.
            None => Ok(()),
            Some(&OPERATIONS) => self.apply_operations(now, entry, requests, fx),
            Some(&MEMBERS) => self.apply_members(entry, requests, fx),
            Some(&ELECTION) => self.apply_election(entry, fx),
            Some(&TOKEN) => self.apply_token(entry, requests, fx),
            Some(_) => Err(fault),
        }
    }

    fn apply_members(&mut self, entry: &Entry, requests: Vec<Pending<C>>, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let (changes, note) = decode_changes(&entry.data).map_err(|_| fault)?;
        let (records, admission) = decode_note(note).map_err(|_| fault)?;
        // The token may have been revoked or used since the proposal. Then the node is not admitted.
        if admission.is_none_or(|admission| self.members.tokens.admit(&admission)) {
            let replicas: Vec<u64> = match admission {
                Some(Joining { replica: true, .. }) => records.iter().map(|record| record.id).collect(),
                _ => Vec::new(),
            };
            self.group.apply_members(&entry.data).map_err(|_| fault)?;
            self.members.apply(&changes, records, self.group.configuration());
            self.members.keep_from_voting(replicas);
        }
        if self.changing.is_some_and(|index| index <= entry.index) {
            self.changing = None;
        }
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        self.answer(requests, fx);
        Ok(())
    }

    fn apply_token(&mut self, entry: &Entry, requests: Vec<Pending<C>>, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        self.members.tokens.apply(TokenStep::decode(&entry.data[1..]).map_err(|_| fault)?);
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        self.answer(requests, fx);
        Ok(())
    }

    fn apply_restore(&mut self, entry: &Entry, requests: Vec<Pending<C>>, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let step = RestoreStep::decode(&entry.data[1..]).map_err(|_| fault)?;
        if self.swapping.is_some_and(|index| index <= entry.index) {
            self.swapping = None;
        }
        let mut members = self.members.clone();
        let swaps = members.restores.apply(step, entry.index, self.id == ShardId(0));
        if let (true, RestoreStep::Commit(id)) = (swaps, step) {
            // This entry counts as applied only once the restored state is installed.
            self.restoring = Some(Restoring { index: entry.index, term: entry.term, requests });
            fx.swaps.push(Swap { shard: self.id, id, index: entry.index, term: entry.term, members });
            return Ok(());
        }
        (self.applied, self.applied_term, self.members) = (entry.index, entry.term, members);
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        self.answer(requests, fx);
        Ok(())
    }

    /// Replies to the clients of an entry without operations.
    fn answer(&self, requests: Vec<Pending<C>>, fx: &mut Effects<S, C>) {
        let position = self.position();
        for client in requests.into_iter().filter_map(|request| request.client) {
            fx.replies.push((client, Reply::Applied { position, outcomes: Vec::new() }));
        }
    }

    fn apply_election(&mut self, entry: &Entry, fx: &mut Effects<S, C>) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let mut reader = Reader::new(&entry.data[1..]);
        let election = Election::decode(&mut reader).map_err(|_| fault)?;
        reader.finish().map_err(|_| fault)?;
        self.members.elections.apply(election);
        fx.transitions.push(Transition::Elections { shard: self.id, elections: self.members.elections.clone() });
        Ok(())
    }

    fn apply_operations(
        &mut self,
        now: Now,
        entry: &Entry,
        requests: Vec<Pending<C>>,
        fx: &mut Effects<S, C>,
    ) -> Result<(), Fault> {
        let fault = Fault { shard: self.id, index: entry.index };
        let (header, rest) = read_entry(self.members.restores.seen(entry.index), &entry.data).map_err(|_| fault)?;
        // The stamps of another term's leader are invalid in this term.
        if header.term != entry.term {
            self.skipped += 1;
            return Ok(());
        }
        let mut effects = MachineEffects { woken: Vec::new(), signals: std::mem::take(&mut fx.signals) };
        let position = self.position();
        let machine = self.machine.as_mut().expect(IS_LOADED);
        machine.begin_entry(&header, &mut effects);
        let mut all = operations(rest);
        let mut again = Vec::new();
        for request in requests {
            let mut outcomes = Vec::with_capacity(request.count);
            for operation in all.by_ref().take(request.count) {
                let operation = operation.map_err(|_| fault)?;
                outcomes.push(machine.apply(operation, &mut effects).map_err(|_| fault)?);
            }
            let outcomes = request.refused.among::<S>(outcomes);
            let Some(client) = request.client else { continue };
            if let Some(key) = request.retry.as_ref().and_then(|retry| retry.woken_by) {
                self.waiters.settled(key);
            }
            let in_vain = |outcomes: &[S::Outcome]| outcomes.iter().all(|outcome| machine.found_nothing(outcome));
            match request.retry {
                Some(retry) if retry.deadline > now.mono && in_vain(&outcomes) && self.stamper.is_none() => {
                    // Only a leader wakes waiting requests.
                    refuse(fx, client, Unavailable::NoLeader);
                }
                Some(retry) if retry.deadline > now.mono && !self.draining && in_vain(&outcomes) => {
                    again.push(Unserved { client, retry, nothing: outcomes });
                }
                _ => fx.replies.push((client, Reply::Applied { position, outcomes })),
            }
        }
        // No client waits for the other entries here, because another leader proposed them.
        for operation in all {
            machine.follow(operation.map_err(|_| fault)?, &mut effects).map_err(|_| fault)?;
        }
        let before = self.applied_stamps;
        self.digests.on_applied(entry.index, [before.lease, machine.stamps().lease], machine.digest());
        self.follow_stamps(now);
        let is_current = !self.catch_up.is_behind() && !self.outages.is_in_doubt && self.stepped() == Millis(0);
        if is_current && before.lease < self.applied_stamps.lease {
            self.outages.on_running();
        }
        fx.signals = effects.signals;
        for key in effects.woken {
            self.waiters.signal(key);
        }
        for request in again {
            self.wait_again(request);
        }
        if !rest.is_empty() {
            self.wrote = Some(now.mono);
            let is_first = std::mem::replace(&mut self.wrote_in, entry.term) != entry.term;
            if is_first && self.status.role == Role::Leader && self.status.term == entry.term {
                let shard = self.id;
                let term = entry.term;
                let last = self.wrote_before;
                fx.transitions.push(Transition::FirstWrite { shard, term, last });
            }
        }
        Ok(())
    }

    /// Adopts the clocks of the state, after an entry or a snapshot has advanced it.
    fn follow_stamps(&mut self, now: Now) {
        let next = self.loaded().stamps();
        self.stamped = Some(self.stamped(now).then(self.applied_stamps, next, self.applied_term, self.agreed(now)));
        self.applied_stamps = next;
    }

    fn stamped(&self, now: Now) -> Stamped {
        self.stamped.unwrap_or(Stamped::found(now.mono))
    }

    /// Returns the requests whose entry this is. Requests of entries that were replaced in the log fail.
    fn requests_of(&mut self, entry: &Entry, fx: &mut Effects<S, C>) -> Vec<Pending<C>> {
        while let Some(first) = self.proposals.front().filter(|first| first.index <= entry.index) {
            let found = (first.index, first.term) == (entry.index, entry.term);
            let taken = self.proposals.pop_front().expect("it was looked at");
            self.unapplied_bytes -= taken.bytes;
            if found {
                return taken.requests;
            }
            self.fail(taken.requests, Unavailable::Unknown, fx);
        }
        Vec::new()
    }

    /// Puts a request that found no work back in the queue with its old rank, or proposes it again if new work has
    /// arrived since.
    fn wait_again(&mut self, request: Unserved<S::Outcome, C>) {
        let Unserved { client, retry, nothing } = request;
        let mut keys: Vec<WaitKey> = Vec::new();
        let operation = retry.operations.iter().next().expect("what waits has an operation");
        let nothing_now = matches!(self.loaded().admit(operation, &mut keys), Admission::Nothing(_));
        let Some(nothing) = nothing.into_iter().next().filter(|_| nothing_now) else {
            let operations = retry.operations;
            let retry = Retry { operations: Operations::default(), woken_by: None, ..retry };
            return self.propose_soon(
                operations,
                Pending { client: Some(client), count: 1, retry: Some(retry), refused: Refusals::default() },
            );
        };
        let target = WaitTarget::Work { operations: retry.operations, nothing };
        let waiter = Waiter { wait: retry.wait, keys, deadline: retry.deadline, client, target };
        self.waiters.park(retry.rank, waiter);
    }

    fn report_events(&mut self, fx: &mut Effects<S, C>) {
        let shard = self.id;
        fx.transitions
            .extend(self.group.take_events().into_iter().map(|group_event| Transition::Group { shard, group_event }));
    }

    /// Handles a new role, leader or term.
    fn follow_status(&mut self, now: Now, fx: &mut Effects<S, C>) {
        self.report_events(fx);
        let status = self.group.status();
        let before = std::mem::replace(&mut self.status, status);
        let shard = self.id;
        let term = status.term;
        if status.leader != before.leader || (status.leader != 0 && status.term != before.term) {
            fx.transitions.push(Transition::Leader { shard, leader: status.leader, term });
        }
        self.leaderless_since = (status.leader == 0).then(|| self.leaderless_since.unwrap_or(now.mono));
        if status.leader != before.leader && before.leader != 0 {
            self.wrote_before = self.wrote;
        }
        let leads = status.role == Role::Leader;
        if before.role == Role::Leader && (!leads || status.term != before.term) {
            self.stop_leading(fx);
        }
        // The node has applied its own first entry and thus all earlier ones: it can continue the stamps, and its reads
        // are current.
        let is_current = self.applied_term == status.term && self.machine.is_some();
        if leads && self.stamper.is_none() && is_current && self.agreement.time(now).is_some() {
            self.start_leading(self.agreed(now), fx);
        }
    }

    fn start_leading(&mut self, now: Now, fx: &mut Effects<S, C>) {
        let shard = self.id;
        let term = self.status.term;
        let index = self.applied;
        let mut stamper = Stamper::begin_term(self.applied_stamps, self.stamped(now).at, now);
        let last = self.applied_stamps.lease;
        let resumed = stamper.stamp(now).lease;
        self.stamper = Some(stamper);
        self.proposed_stamps = self.applied_stamps;
        self.must_open = true;
        let notice = self.loaded().on_leader_ready();
        fx.transitions.push(Transition::Ready { shard, term, index, resumed, counted: resumed - last, notice });
    }

    /// The next leader may still commit the proposed entries, and this node will apply them. So their clients continue
    /// to wait.
    fn stop_leading(&mut self, fx: &mut Effects<S, C>) {
        self.stamper = None;
        self.pacing = Pacing::default();
        self.changing = None;
        self.swapping = None;
        let unproposed: Vec<_> = self.batch.drain().collect();
        self.fail(unproposed, Unavailable::NoLeader, fx);
        for waiter in self.waiters.drain() {
            refuse(fx, waiter.client, Unavailable::NoLeader);
        }
        for reply in self.reads.drain() {
            refuse(fx, reply.into_client(), Unavailable::NoLeader);
        }
    }

    fn fail(&mut self, requests: Vec<Pending<C>>, why: Unavailable, fx: &mut Effects<S, C>) {
        for request in requests {
            if let Some(key) = request.retry.and_then(|retry| retry.woken_by) {
                self.waiters.settled(key);
            }
            if let Some(client) = request.client {
                refuse(fx, client, why);
            }
        }
    }

    fn confirm_reads(&mut self, now: Now) {
        // A leader without a committed entry of its term, and a member without a known leader, cannot confirm reads
        // yet.
        let asks = if self.status.role == Role::Leader { self.stamper.is_some() } else { self.status.leader != 0 };
        if !asks {
            return;
        }
        // A leader also confirms its leadership without reads, so that it knows until when it certainly leads.
        let leads = self.status.role == Role::Leader && !self.group.is_alone() && !self.is_blocked();
        let renews = leads && self.reads.is_idle_for(self.config.lease_renewal, now.mono);
        let context = match self.reads.is_gathering() || renews || self.is_probe_due(now) {
            true => Some(self.reads.begin_round(now.mono)),
            false => self.reads.repeat_round(now.mono, self.applied_term),
        };
        if let Some(context) = context {
            // If the leader is lost, the round is repeated later.
            let _ = self.group.confirm_read(context);
        }
    }

    /// Returns whether a follower should begin a round without reads, to learn whether it is behind. Until it has
    /// applied an entry of the leader's term, it knows that it is.
    fn is_probe_due(&self, now: Now) -> bool {
        let can_tell = self.status.role != Role::Leader && self.applied_term == self.status.term;
        let is_due = self.catch_up.is_behind() || self.reads.is_idle_for(PROBE_INTERVAL, now.mono);
        can_tell && is_due && !self.reads.has_open_round()
    }

    /// Continues waiting requests for which there is new work.
    fn wake(&mut self, now: Now, fx: &mut Effects<S, C>) {
        let Some(machine) = &self.machine else { return };
        let keys_of = |operations: &Operations| {
            let mut keys = Vec::new();
            let operation = operations.iter().next().expect("what waits has an operation");
            matches!(machine.admit(operation, &mut keys), Admission::Nothing(_)).then_some(keys)
        };
        for (rank, key, waiter) in self.waiters.wake(now.mono, |key| machine.available(key), keys_of) {
            let Waiter { wait, deadline, client, target, .. } = waiter;
            match target {
                WaitTarget::Answer(query) => {
                    let question =
                        ReadRequest { query, freshness: Freshness::Linearizable, wait: Some((wait, deadline)), client };
                    self.reply_when_confirmed(now, UnconfirmedReply::Answer(question), fx);
                }
                WaitTarget::Work { .. } if client.is_gone() => self.waiters.settled(key),
                WaitTarget::Work { operations, .. } => {
                    let retry = Retry { operations: Operations::default(), wait, deadline, rank, woken_by: Some(key) };
                    self.propose_soon(
                        operations,
                        Pending { client: Some(client), count: 1, retry: Some(retry), refused: Refusals::default() },
                    );
                }
            }
        }
    }

    fn give_up_late(&mut self, now: Now, fx: &mut Effects<S, C>) {
        for waiter in self.waiters.take_late(now.mono) {
            let client = waiter.client;
            let reply = match waiter.target {
                WaitTarget::Work { operations, nothing } => {
                    let operation = operations.iter().next().expect("what waits has an operation");
                    if self.lags() || !matches!(self.loaded().admit(operation, &mut Vec::new()), Admission::Nothing(_))
                    {
                        // The available work may go to an earlier request, so the log decides.
                        self.propose_soon(
                            operations,
                            Pending { client: Some(client), count: 1, retry: None, refused: Refusals::default() },
                        );
                        continue;
                    }
                    UnconfirmedReply::Nothing(self.position(), vec![nothing], client)
                }
                WaitTarget::Answer(query) => UnconfirmedReply::Answer(ReadRequest {
                    query,
                    freshness: Freshness::Linearizable,
                    wait: None,
                    client,
                }),
            };
            self.reply_when_confirmed(now, reply, fx);
        }
        // Only a leader can determine the result of the operations that this node proposed while it led.
        if self.leaderless_since.is_some_and(|since| now.mono - since >= LEADERLESS_MAX) {
            self.give_up_proposals(fx);
        }
        if self.is_blocked() {
            self.give_up_proposals(fx);
            let unproposed: Vec<_> = self.batch.drain().collect();
            self.fail(unproposed, Unavailable::NoLeader, fx);
        }
        while let Some(request) = self.paging.next_late(now.mono) {
            let is_query = matches!(request, AwaitsRows::Query(_));
            refuse(fx, request.into_client(), if is_query { Unavailable::TooStale } else { Unavailable::Overloaded });
        }
        for late in self.reads.take_late(now.mono) {
            match late {
                Late::Unconfirmed(reply) => refuse(fx, reply.into_client(), Unavailable::NoLeader),
                Late::Behind(reply) => refuse(fx, reply.into_client(), Unavailable::TooStale),
            }
        }
    }

    /// Ends the requests that this node proposed while it led. It cannot learn their results in time.
    pub(crate) fn give_up_proposals(&mut self, fx: &mut Effects<S, C>) {
        let proposals = self.proposals.iter_mut();
        let requests: Vec<_> = proposals.flat_map(|entry| std::mem::take(&mut entry.requests)).collect();
        self.fail(requests, Unavailable::Unknown, fx);
    }

    /// Returns when the waiting operations may be proposed, if there are any: as soon as no earlier proposal is in
    /// progress, but at the latest [`BATCH_HELD_MAX`] after the last one. Operations that arrive until then make the
    /// entry larger. Each small entry would cost every member a sync and a message.
    ///
    /// Returns `None` while [`UNAPPLIED_BYTES_MAX`] is reached, until the next applied entry, and while the shard is
    /// stalled.
    fn next_batch(&self) -> Option<Mono> {
        let held_max = if self.paging.holds_entry() { BATCH_HELD_BY_FETCH_MAX } else { BATCH_HELD_MAX };
        let held_until = match self.pacing.awaited() {
            Some(_) => self.last_batch + pacing::PAUSE_MAX,
            None if self.proposals.is_empty() => Mono(0),
            None => self.last_batch + held_max,
        };
        let has_room = self.unapplied_bytes < UNAPPLIED_BYTES_MAX && !self.is_stalled;
        (!self.batch.is_empty() && self.may_stamp() && has_room).then_some(held_until)
    }

    /// Proposes the machine's operations for a new term and for a step of the clock, before all others. Their entry
    /// repeats the last stamps, because an entry first applies what is due, and they change what that is.
    fn open(&mut self, now: Now, seeds: &mut impl FnMut() -> [u8; 16], fx: &mut Effects<S, C>) -> Result<(), Refused> {
        let (stepped, doubt) = (self.stepped(), self.agreement.doubt());
        let ends_doubt = self.time_doubt > Millis(0) && self.agreement.is_settled();
        if !self.may_stamp() || (!self.must_open && stepped == Millis(0) && !ends_doubt) {
            return Ok(());
        }
        let doubted = if self.must_open { self.loaded().time_doubt() } else { self.time_doubt };
        let (machine, is_alone) = (self.loaded(), self.members.configuration.members().len() == 1);
        let is_known = |operation: &[u8]| S::since(operation) <= machine.members_since();
        let [mut upgrading, mut opening, mut doubting, mut postponing, mut counting] = Default::default();
        let upgrades = self.must_open && is_alone && machine.upgrading(&mut upgrading);
        let opens = self.must_open && machine.opening(&mut opening);
        let doubts = doubt != doubted && machine.doubting_time(doubt, &mut doubting) && is_known(&doubting);
        let (step, corrected) = (self.agreed(now).wall - self.proposed_stamps.schedule, correction(stepped, doubted));
        let outage = self.outages.outage(Millis(stepped.0 - corrected.0));
        // At an election, the clocks of a majority confirm the step if they agree.
        let is_confirmed = self.must_open && !is_alone && self.agreement.is_settled() && corrected == Millis(0);
        let postpones = self.outages.postpones_deletion(stepped, is_confirmed)
            && machine.before_unconfirmed_step(step, &mut postponing)
            && (is_alone || is_known(&postponing));
        // An older version lets the clock lag after sleep, so even a single node cannot tell how long it was stopped.
        let counts = outage > Millis(0) && machine.after_outage(outage, &mut counting) && is_known(&counting);
        let operations =
            [(upgrades, upgrading), (opens, opening), (doubts, doubting), (postpones, postponing), (counts, counting)];
        let proposes = operations.iter().any(|(is_due, _)| *is_due);
        if proposes {
            let (term, index) = (self.status.term, self.group.status().last.next());
            let mut entry = Vec::new();
            put_header(&EntryInfo { term, index, stamps: self.proposed_stamps, seed: seeds() }, &mut entry);
            operations.iter().filter(|(is_due, _)| *is_due).for_each(|(_, operation)| entry.put_bytes(operation));
            self.group.propose(term, entry)?;
            fx.transitions.extend(postpones.then_some(Transition::Stepped { shard: self.id, by: stepped }));
        }
        if proposes || !self.must_open {
            // An entry without operations follows. It has the new time, and applies what is due.
            self.propose_soon(
                Operations::default(),
                Pending { client: None, count: 0, retry: None, refused: Refusals::default() },
            );
        }
        (self.must_open, self.time_doubt) = (false, doubt);
        self.stamper.iter_mut().for_each(|stamper| stamper.stepped = Millis(0));
        self.outages.on_running();
        Ok(())
    }

    /// Proposes the waiting operations, or an empty entry if a deadline is due.
    fn propose(&mut self, now: Now, seeds: &mut impl FnMut() -> [u8; 16], fx: &mut Effects<S, C>) {
        if !self.may_stamp() {
            return;
        }
        let due = self.batch.is_empty() && self.next_proposal(now).is_some_and(|moment| moment <= now.mono);
        let next_batch = self.next_batch().is_some_and(|moment| moment <= now.mono);
        let agreed = self.agreed(now);
        let Some(stamps) = self.stamper.as_mut().map(|stamper| stamper.stamp(agreed)) else { return };
        let term = self.status.term;
        let mut header = EntryInfo { term, index: self.group.status().last, stamps, seed: [0; 16] };
        let mut entries = 0;
        if self.batch.is_shared() {
            self.shared_until = now.mono + SHARED_FOR;
        }
        let mut entries_max = if self.pacing.awaited().is_some() { 1 } else { ENTRIES_PER_TURN };
        let mut operations_max = self.config.entry_operations_max;
        if now.mono < self.shared_until {
            entries_max = 1;
            let begun_millis = 1 + (now.mono - self.last_batch).0.min(1_000) as usize;
            operations_max = operations_max.min(SHARED_OPERATIONS * begun_millis * self.batch.originators());
        }
        while (due && entries == 0)
            || (next_batch
                && !self.batch.is_empty()
                && entries < entries_max
                && self.unapplied_bytes < UNAPPLIED_BYTES_MAX)
        {
            entries += 1;
            header.index = header.index.next();
            header.seed = seeds();
            let formed = self.batch.form(&header, operations_max, self.config.entry_bytes_max, S::ends_entry);
            let bytes = formed.data.len() as u64;
            match self.group.propose(term, formed.data) {
                Ok(()) => {
                    self.proposed_stamps = header.stamps;
                    self.last_batch = now.mono;
                    self.unapplied_bytes += bytes;
                    self.pacing.proposed += bytes;
                    let operations = formed.requests.iter().map(|request| request.count).sum();
                    fx.proposed.push((self.id, header.index, operations));
                    self.proposals.push_back(Proposal { index: header.index, term, bytes, requests: formed.requests });
                }
                Err(refused) => return self.fail(formed.requests, unavailable(refused), fx),
            }
        }
    }

    // Checkpoints and snapshots.

    pub(crate) fn channels(&self) -> Channels {
        self.machine.as_ref().map(S::channels).unwrap_or_default()
    }

    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    /// Applies one committed entry during a pause. Returns false if there is none that can be applied.
    pub(crate) fn apply_next(&mut self, now: Now, fx: &mut Effects<S, C>) -> Result<bool, Fault> {
        if self.restoring.is_some() {
            return Ok(false);
        }
        let Some(entry) = self.next_committed() else { return Ok(false) };
        self.apply(now, &entry, fx)?;
        if self.applied == entry.index {
            self.group.on_applied(self.applied);
        }
        Ok(true)
    }

    pub(crate) fn freeze(&mut self) -> (Index, Term, Vec<u8>) {
        self.loaded_mut().freeze();
        let configuration = self.members.configuration.clone();
        self.frozen = Some(SnapshotOf { index: self.applied, term: self.applied_term, configuration });
        (self.applied, self.applied_term, self.members.encode())
    }

    pub(crate) fn saved(&mut self) -> Box<dyn Send> {
        let frozen = self.frozen.take().expect("a save is in progress");
        self.checkpoint = frozen.index;
        // Consensus counts a snapshot as applied only after its sync. It has dropped the entries already.
        if self.installed.is_none() {
            self.group.saved(frozen, self.config.trailing_bytes);
        }
        self.loaded_mut().saved()
    }

    pub(crate) fn trim_log(&mut self, is_short_of_memory: bool) {
        self.group.trim_log(is_short_of_memory.then_some(self.config.trailing_bytes));
    }

    pub(crate) fn limit_spill(&mut self, is_low_on_space: bool) {
        self.group.limit_spill(if is_low_on_space { 0 } else { self.config.spill_bytes_max });
    }

    pub(crate) fn shown(&mut self) -> Box<dyn Send> {
        self.frozen = None;
        self.loaded_mut().saved()
    }

    /// Gives up the state that a snapshot or a backup is about to replace.
    pub(crate) fn unload(&mut self, fx: &mut Effects<S, C>) -> Option<S> {
        // Only a leader has requests that wait for work, and a node that installs a snapshot no longer leads.
        if self.installing.is_none() {
            for waiter in self.waiters.drain() {
                refuse(fx, waiter.client, Unavailable::Restoring);
            }
        }
        self.frozen = None;
        self.paging.on_unloaded();
        (self.digests, self.comparison) = Default::default();
        self.machine.take()
    }

    fn begin_install(
        &mut self,
        snapshot: SnapshotOf,
        ticket: Option<Ticket>,
        hard_state: Option<HardState>,
        entries: Vec<Entry>,
        messages_after_sync: Vec<Message>,
        fx: &mut Effects<S, C>,
    ) {
        let shard = self.id;
        fx.installs.push(Install::new(shard, &snapshot));
        // The snapshot covers a restore that this turn has committed, and the entries that wait to be applied.
        fx.swaps.retain(|swap| swap.shard != shard);
        self.committed.clear();
        // The log must not refer to entries after the checkpoint before the checkpoint is installed: it would look
        // damaged. So these writes wait.
        let mut writes = vec![Write::Restart(shard, snapshot.index, snapshot.term)];
        if let Some(state) = hard_state {
            self.hard_state = state;
        }
        writes.extend(in_order(shard, hard_state, entries));
        self.installing = Some(Installing { snapshot, ticket, writes, messages_after_sync });
    }

    /// Completes the installation of a snapshot. `machine` and `members` are the content of the new checkpoint.
    pub(crate) fn installed(&mut self, now: Now, machine: S, members: Members, fx: &mut Effects<S, C>) {
        let Installing { snapshot, ticket, writes, messages_after_sync } =
            self.installing.take().expect("a snapshot is being installed");
        self.machine = Some(machine);
        self.members = members;
        // The snapshot covers these entries, including any restore.
        self.committed.clear();
        self.needs_snapshot = false;
        if let Some(Restoring { requests, .. }) = self.restoring.take() {
            self.fail(requests, Unavailable::Unknown, fx);
        }
        (self.applied, self.applied_term, self.checkpoint) = (snapshot.index, snapshot.term, snapshot.index);
        self.follow_stamps(now);
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        fx.transitions.push(Transition::Elections { shard: self.id, elections: self.members.elections.clone() });
        // This node does not learn the result of requests that the snapshot covers.
        while self.proposals.front().is_some_and(|first| first.index <= snapshot.index) {
            let covered = self.proposals.pop_front().expect("it was looked at");
            self.unapplied_bytes -= covered.bytes;
            self.fail(covered.requests, Unavailable::Unknown, fx);
        }
        let shard = self.id;
        // The snapshot may come from a leader with a new term.
        fx.must_sync = MustSync::Vote;
        fx.writes.extend(writes);
        fx.after_sync.tickets.extend(ticket.map(|ticket| (shard, ticket)));
        fx.after_sync.messages.extend(messages_after_sync.into_iter().map(|message| (shard, message)));
        self.installed = ticket.map(|ticket| (snapshot.index, ticket));
    }

    /// Requests a snapshot, because this node has no staged file for the restore.
    pub(crate) fn ask_for_snapshot(&mut self) {
        self.needs_snapshot = true;
    }

    /// Completes a restore. `machine` and `members` are the content of the new checkpoint.
    pub(crate) fn restored(&mut self, now: Now, machine: S, members: Members, fx: &mut Effects<S, C>) {
        let Restoring { index, term, requests } = self.restoring.take().expect("a restore is being finished");
        self.machine = Some(machine);
        self.members = members;
        (self.applied, self.applied_term, self.checkpoint) = (index, term, index);
        self.applied_stamps = self.loaded().stamps();
        self.proposed_stamps = self.applied_stamps;
        self.stamped = Some(Stamped::found(now.mono));
        self.outages.on_restored();
        // The clocks continue from their values in the backup.
        if self.stamper.is_some() {
            self.stamper = Some(Stamper::begin_term(self.applied_stamps, now.mono, self.agreed(now)));
            self.must_open = true;
        }
        self.group.on_applied(index);
        let configuration = self.members.configuration.clone();
        self.group.saved(SnapshotOf { index, term, configuration }, self.config.trailing_bytes);
        fx.transitions.push(Transition::Members { shard: self.id, members: Box::new(self.members.clone()) });
        self.answer(requests, fx);
    }

    pub(crate) fn on_synced(&mut self, ticket: Ticket) {
        self.group.on_synced(ticket);
        if let Some((index, awaited)) = self.installed
            && awaited <= ticket
        {
            self.installed = None;
            self.group.on_applied(index);
        }
    }
}

fn unavailable(refused: Refused) -> Unavailable {
    match refused {
        Refused::NotLeader => Unavailable::NoLeader,
        Refused::Busy => Unavailable::Overloaded,
    }
}

impl<S: StateMachine, C> UnconfirmedReply<S, C> {
    fn into_client(self) -> C {
        match self {
            UnconfirmedReply::Answer(question) => question.client,
            UnconfirmedReply::Nothing(_, _, client) => client,
        }
    }
}

fn originator_of<S: StateMachine>(operations: &Operations) -> u64 {
    operations.iter().next().map_or(0, S::originator)
}

fn refuse<S: StateMachine, C>(fx: &mut Effects<S, C>, client: C, why: Unavailable) {
    fx.replies.push((client, Reply::Unavailable(why)));
}
