//! A node as a value: a [`Runner`] with the logic for ticks, the first election, the choice of leaders, illnesses,
//! and all inputs besides client requests. The server runs it with threads, a clock and sockets. The simulator runs it
//! with a seed.

use std::collections::BTreeMap;

use base::log::Entry;
use base::machine::StateMachine;
use base::rows::Unreadable;
use base::{Index, Millis, Mono, ShardId};
use consensus::LostLog;
use storage::wal::Spare;

use crate::config::ReplicaConfig;
use crate::cut::OnCut;
use crate::digests;
use crate::disputes::{Testimony, Untrustworthy};
use crate::event::{Client, Event, Now};
use crate::fetch::{FetchResult, FetchWatch};
use crate::first_election::FirstElection;
use crate::forming::Proposal;
use crate::leadership::{Leadership, Promotion};
use crate::log::Logged;
use crate::members::{Member, Members};
use crate::replica::{Replica, RestoreShard};
use crate::runner::{Arrived, Installed, Jobs, OnSaved, OnShown, Runner, RunnerConfig};
use crate::threads::ShardThreads;
use crate::time::{OwnClock, WallClocks};
use crate::triage::{Backlog, Condition, DiskHealth, Triage, Vitals};

/// Maximum number of consensus messages that wait for a node. Further messages are dropped, as on an overloaded
/// network.
pub const MESSAGES_MAX: usize = 8_192;

/// Number of waiting jobs of a thread beyond which rows are collected later.
pub const JOBS_MAX: usize = 8;

/// Maximum length of a tick of consensus time.
const TICK_MAX: Millis = Millis(50);

/// Number of intervals between reports for which the wall time in one counts.
const REPORTS_MISSED_MAX: u64 = 3;

/// Configuration of a node.
#[derive(Clone, Copy, Debug)]
pub struct NodeConfig {
    /// This node's Raft id, not 0.
    pub id: u64,
    /// Seed of the election timeouts. It is random in production and fixed in the simulator.
    pub seed: u64,
    /// Election timeout, drawn at random between this value and twice this value.
    pub election_timeout: Millis,
    /// Time between a leader's heartbeats.
    pub heartbeat: Millis,
    /// Maximum number of operations in an entry, 1 to `limits::ENTRY_OPERATIONS_MAX`. A larger request gets an entry of
    /// its own.
    pub entry_operations_max: usize,
    /// Maximum size of the operations in an entry, in bytes. A larger request gets an entry of its own.
    pub entry_bytes_max: usize,
    /// Maximum size of the entries in a message, in bytes. A larger entry gets a message of its own.
    pub message_bytes_max: u64,
    /// How long a query waits for a leader.
    pub leader_wait: Millis,
    /// Size of the applied log that is kept for members that lag behind, in bytes. A member that lacks more gets a
    /// snapshot.
    pub trailing_bytes: u64,
    /// Maximum size of a shard's [spill](base::log::SpillJob), in bytes. 0 keeps those entries in memory.
    pub spill_bytes_max: u64,
    /// When to write checkpoints, and which writes to sync.
    pub runner: RunnerConfig,
    /// When learners become voters.
    pub promotion: Promotion,
    /// Longest time between two reports of a member's [`Vitals`].
    pub report_interval: Millis,
}

/// The inputs of a node, besides client requests and consensus messages.
pub enum NodeControl<S: StateMachine, C> {
    /// An event for the replica.
    Event(Event<S, C>),
    /// A snapshot has arrived.
    Arrived(Box<Arrived>),
    /// A member has sent its current record.
    Heard(Member),
    /// A member's report has arrived at this time, with its [`Replica::testimonies`].
    Reported(u64, Mono, Vitals, Vec<Testimony>),
    /// A job of the log has ended after this time.
    Logged(Logged, Millis),
    /// Transfer the leadership of all groups, and avoid leading for this time.
    StepDown(Millis),
    /// Do not rebalance the groups for a while.
    Settle,
    /// Transfer the leadership of all groups, and end all waiting requests.
    Drain,
    /// Write checkpoints of all shards now, and report their indexes.
    Save(OnSaved),
    /// Write checkpoints of all shards that fit together, for a backup.
    Cut(OnCut),
    /// Make the current state visible to readers of checkpoints.
    Show(OnShown),
    /// A checkpoint is durable or visible.
    Saved(ShardId, Index),
    /// A snapshot has become the shard's checkpoint, with this state.
    Installed(ShardId, Box<S>),
    /// A staged file has become the shard's checkpoint, with this state and these members.
    Restored(ShardId, Box<S>, Box<Members>),
    /// A spare file for the log is ready.
    Spare(Spare),
    /// A fetch has ended.
    Fetched(FetchResult<S>),
    /// A job of a spill has ended.
    Spilled(ShardId, Option<Vec<Entry>>),
}

/// The result of a job.
pub enum Done {
    /// A checkpoint is durable.
    Saved,
    /// A checkpoint is visible to readers, or another one has replaced it.
    Shown,
    /// The shard continues from a snapshot.
    Installed(Installed),
    /// The shard continues from a backup, at this entry.
    Restored(Index),
    /// The state machine has the rows of its fetch, or the checkpoint is damaged.
    Fetched(Result<(), Unreadable>),
}

/// A replica with its log, its checkpoints and its part in choosing leaders.
pub struct Node<S: StateMachine, C> {
    /// The replica with its log and its checkpoints.
    pub runner: Runner<S, C>,
    /// The node's part in choosing leaders.
    pub leadership: Leadership,
    me: u64,
    tick: Millis,
    next_tick: Mono,
    first_election: FirstElection,
    triage: Triage,
    threads: ShardThreads,
    /// One for each thread.
    fetches: Vec<FetchWatch>,
    clocks: WallClocks,
    own_clock: OwnClock,
    /// The last testimonies of each other member that is present.
    testimonies: BTreeMap<u64, Vec<Testimony>>,
    next_comparison: Mono,
    /// Some member has differed at the last comparison.
    has_difference: bool,
    has_news: bool,
}

impl<S: StateMachine, C: Client> Node<S, C> {
    /// Returns a node that continues from the restored state. `founded` is the cluster that it has just founded, if
    /// any.
    ///
    /// # Errors
    /// A shard's log lacks entries.
    pub fn new(
        config: NodeConfig,
        now: Now,
        shards: BTreeMap<ShardId, RestoreShard<S>>,
        founded: Option<&Proposal>,
    ) -> Result<Node<S, C>, (ShardId, LostLog)> {
        let tick = config.heartbeat.min(TICK_MAX);
        let restarts = shards.iter().filter_map(|(shard, restored)| restored.restart(*shard)).collect();
        // A checkpoint that was found may be one that was shown to readers and not synced, which a loss of power
        // undoes. The log can free entries only after this process has made a checkpoint durable itself.
        let kept_from = shards.keys().map(|shard| (*shard, Index::default())).collect();
        let replica = ReplicaConfig {
            id: config.id,
            seed: config.seed,
            election_ticks: config.election_timeout.0.div_ceil(tick.0) as usize,
            heartbeat_ticks: config.heartbeat.0.div_ceil(tick.0) as usize,
            entry_operations_max: config.entry_operations_max,
            entry_bytes_max: config.entry_bytes_max,
            message_bytes_max: config.message_bytes_max,
            lease_renewal: config.heartbeat,
            leader_wait: config.leader_wait,
            trailing_bytes: config.trailing_bytes,
            spill_bytes_max: config.spill_bytes_max,
        };
        let mut runner = Runner::new(config.runner, now, Replica::new(replica, shards)?, kept_from);
        runner.effects.writes = restarts;
        let clocks = WallClocks::new(Millis(config.report_interval.0.saturating_mul(REPORTS_MISSED_MAX)));
        runner.replica.agree(now, &clocks);
        Ok(Node {
            runner,
            leadership: Leadership::new(config.promotion),
            me: config.id,
            tick,
            next_tick: now.mono + tick,
            first_election: FirstElection::new(now, config.id, founded, config.election_timeout),
            triage: Triage::new(config.id, config.election_timeout),
            threads: config.runner.threads,
            fetches: (0..config.runner.threads.count()).map(|_| FetchWatch::default()).collect(),
            clocks,
            own_clock: OwnClock::new(now),
            testimonies: BTreeMap::new(),
            next_comparison: now.mono,
            has_difference: false,
            has_news: false,
        })
    }

    /// Begins a turn, before any input.
    pub fn read_clock(&mut self, now: Now) {
        if let Some(slept) = self.own_clock.step(now) {
            self.runner.replica.on_clock_step(now, slept);
            self.runner.replica.agree(now, &self.clocks);
            (self.has_news, self.next_tick) = (true, now.mono);
        }
    }

    /// Returns whether the other members need a report now, because the clock has stepped or the states differ. Call
    /// it after each tick.
    pub fn take_news(&mut self) -> bool {
        std::mem::take(&mut self.has_news)
    }

    /// Returns the length of a tick of consensus time.
    pub fn tick_length(&self) -> Millis {
        self.tick
    }

    /// Returns whether a tick is due.
    pub fn is_tick_due(&self, now: Now) -> bool {
        now.mono >= self.next_tick
    }

    /// Performs a tick.
    pub fn tick(&mut self, now: Now, condition: &Condition) {
        // After a pause this performs only one tick, because the node could not act during the others.
        self.next_tick = now.mono + self.tick;
        self.runner.replica.set_damaged(&condition.damaged);
        // This node may have reached the entries of a report only now.
        if now.mono >= self.next_comparison {
            self.next_comparison = now.mono + digests::INTERVAL;
            self.testimonies.retain(|member, _| condition.present.contains(member));
            self.compare();
            self.has_news |= self.has_difference;
        }
        let Runner { replica, effects, log, .. } = &mut self.runner;
        replica.agree(now, &self.clocks);
        replica.pace(now);
        let (ticks, bytes) = log.tick();
        let steps = |thread| replica.fetch_steps(|shard| self.threads.of(shard) == thread);
        let fetches = self.fetches.iter_mut().enumerate().map(|(thread, watch)| watch.tick(steps(thread)));
        let waited = Millis(self.tick.0 * fetches.fold(ticks, u64::max));
        // A write that has seen one tick may have just begun.
        let backlog = Backlog { waited, bytes: if ticks > 1 { bytes } else { 0 } };
        if self.triage.tick(now, condition, &backlog, &self.testimonies, replica, &mut self.leadership) {
            replica.give_up_proposals(effects);
        }
        replica.stay_out(self.leadership.is_out(now) || self.first_election.defers());
        self.runner.on_event(now, Event::Tick);
        self.lead_first(now, |id| condition.present.contains(&id));
    }

    /// Compares the states with the last reports. The other members learn of a new difference at once.
    fn compare(&mut self) {
        let has_difference = self.runner.replica.compare(&self.testimonies);
        self.has_news |= has_difference != std::mem::replace(&mut self.has_difference, has_difference);
    }

    fn testimony(&self, member: u64, shard: ShardId) -> Option<&Testimony> {
        self.testimonies.get(&member)?.get(usize::from(shard.0))
    }

    /// Decides the disputes of `shards` for this node's states: all of them, or none.
    ///
    /// # Errors
    /// The other members could not be rebuilt from the state of a shard.
    ///
    /// # Panics
    /// The node does not have a shard.
    pub fn trust(&mut self, shards: &[ShardId]) -> Result<(), (ShardId, Untrustworthy)> {
        for &shard in shards {
            let leader = self.testimony(self.runner.replica.leader(shard), shard);
            self.runner.replica.shard(shard).check_trust(leader).map_err(|why| (shard, why))?;
        }
        shards.iter().for_each(|shard| self.runner.replica.shard_mut(*shard).trust());
        self.has_news = true;
        Ok(())
    }

    /// Returns the state of the disk at the last tick.
    pub fn disk(&self) -> DiskHealth {
        self.triage.disk()
    }

    /// Takes this node's part in the first election of a new cluster.
    pub fn lead_first(&mut self, now: Now, is_up: impl Fn(u64) -> bool) {
        self.first_election.tick(now, self.me, &mut self.runner.replica, is_up);
    }

    /// Handles an input. Returns the result of a completed job.
    pub fn take(
        &mut self,
        now: Now,
        control: NodeControl<S, C>,
        prepare: impl Fn(&mut S),
        jobs: &mut impl Jobs,
    ) -> Option<Done> {
        match control {
            NodeControl::Event(event) => self.runner.on_event(now, event),
            NodeControl::Arrived(arrived) => {
                // The transfer may have begun before the dispute.
                let shard = arrived.info.shard;
                let sender = self.testimony(arrived.message.from(), shard);
                if !sender.is_some_and(|sender| self.runner.replica.shard(shard).refuses_snapshot(sender)) {
                    self.runner.on_arrived(now, arrived);
                }
            }
            NodeControl::Heard(member) => self.leadership.heard(member),
            NodeControl::Reported(member, at, vitals, testimonies) => {
                self.testimonies.insert(member, testimonies);
                self.compare();
                self.triage.on_report(member, vitals);
                self.clocks.on_report(member, at, vitals.wall);
                self.runner.replica.agree(now, &self.clocks);
            }
            NodeControl::Logged(logged, took) => {
                if logged.has_synced {
                    self.triage.on_sync(took);
                }
                self.runner.logged(logged, jobs);
            }
            NodeControl::StepDown(hold) => self.leadership.stay_out(now, hold),
            NodeControl::Settle => self.leadership.settle(now),
            NodeControl::Drain => {
                self.leadership.give_away(now);
                self.runner.on_event(now, Event::Drain);
            }
            NodeControl::Save(done) => self.runner.request_save(done),
            NodeControl::Cut(done) => self.runner.request_cut(done),
            NodeControl::Show(done) => self.runner.request_show(done),
            NodeControl::Saved(shard, index) => {
                let is_durable = self.runner.saved(shard, index, jobs);
                return Some(if is_durable { Done::Saved } else { Done::Shown });
            }
            NodeControl::Installed(shard, mut machine) => {
                prepare(&mut machine);
                return Some(Done::Installed(self.runner.installed(now, shard, *machine)));
            }
            NodeControl::Restored(shard, mut machine, members) => {
                prepare(&mut machine);
                return Some(Done::Restored(self.runner.restored(now, shard, *machine, *members)));
            }
            NodeControl::Spare(spare) => self.runner.add_spare(spare),
            NodeControl::Fetched(result) => return self.runner.replica.on_fetched(now, result).map(Done::Fetched),
            NodeControl::Spilled(shard, result) => self.runner.replica.on_spilled(shard, result),
        }
        None
    }

    /// Performs due changes of leaders and members. Returns the changed records of members, or `None` if there was
    /// nothing to do.
    pub fn lead(&mut self, now: Now) -> Option<Vec<Member>> {
        let events = self.leadership.events(now, self.me, &self.runner.replica);
        let has_some = !events.is_empty();
        let mut moved = Vec::new();
        for event in events {
            if let Event::Change { changes, records, .. } = &event
                && changes.is_empty()
            {
                moved.extend(records.iter().cloned());
            }
            self.runner.on_event(now, event);
        }
        has_some.then_some(moved)
    }

    /// Returns when the next turn is due if no input arrives. `None` means immediately.
    pub fn next_wakeup(&mut self, now: Now) -> Option<Mono> {
        if self.runner.is_collecting() || self.runner.replica.has_work(now) {
            return None;
        }
        let wakeups = self.runner.replica.next_wakeup(now).into_iter().chain(self.runner.next_show());
        Some(wakeups.fold(self.next_tick, Mono::min))
    }
}
