//! Starts and ends the processes of nodes, and checks the data that a process finds in its directory.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Display;

use base::machine::ShardInfo;
use base::rng::SplitMix;
use base::{Incarnation, Millis, ShardId};
use queue::admission::Footprint;
use queue::policy::{LeaseBounds, Retention};
use queue::{Backoff, BackoffPolicy, Policy, QueueMachine};
use replica::forming::{Forming, Greeting, Plan, Proposal};
use replica::leadership::{Promotion, RECORDS};
use replica::node::NodeConfig;
use replica::transfer::SnapshotReceiver;
use replica::triage::Vitals;
use replica::{LogWriter, RestoreShard, RunnerConfig, first_checkpoint};
use storage::checkpoint::Checkpoint;
use storage::wal::{Options as WalOptions, Wal};

use crate::checkpoint::SimCheckpoint;
use crate::disk::Survival;
use crate::drivers::DUTIES;
use crate::illness::REPORT_INTERVAL;
use crate::observed::FIRST_ENTRY;
use crate::options::Options;
use crate::process::{Inbox, Process, State, usage};
use crate::threads::{JobQueues, Shuffled};
use crate::world::World;

/// Minimum length of a lease, ms.
pub(crate) const LEASE_MIN: u64 = 50;

/// What a save may need in a run with pressure, by node. A few changes reach each limit.
const SAVES_MAX: [Footprint; 3] = [
    Footprint { memory: 16 << 10, disk: 16 << 10 },
    Footprint { memory: 2 << 10, disk: 256 << 10 },
    Footprint { memory: 8 << 10, disk: 64 << 10 },
];

/// The memory for tasks in a run with paging, by node, in bytes: none, enough for a few, and no limit.
const RESIDENT_BYTES_MAX: [u64; 3] = [0, 2 << 10, u64::MAX];

/// Maximum size of a spill in a run with paging, in bytes. A chunk then has only a few entries.
const SPILL_BYTES_MAX: u64 = 64 << 10;

/// The queue settings of a run.
pub(crate) fn policy(options: &Options) -> Policy {
    let kept = Millis(options.retention_ms);
    Policy {
        lease: LeaseBounds { default: Millis(options.lease_ms), min: Millis(LEASE_MIN), max: Millis(60_000) },
        max_attempts: options.max_attempts as u32,
        backoff: Backoff {
            policy: BackoffPolicy::NAMES[options.backoff_kind as usize % BackoffPolicy::NAMES.len()].0,
            base: Millis(options.backoff_ms),
            max: Millis(10_000),
        },
        idempotency_window: Millis(options.key_window_ms),
        retention: Retention { completed: kept, failed: kept, dead: kept },
        error_bytes_max: 1_024,
        history_entries_max: 6,
    }
}

/// Configures a new or restored state machine of the node `n`.
pub(crate) fn prepare(options: &Options, n: usize, machine: &mut QueueMachine) {
    machine.set_own_policy(policy(options));
    machine.limit_live_tasks(options.live_tasks_max);
    machine.limit_payload_memory(options.payload_memory);
    machine.limit_due(options.due_per_entry as usize);
    machine.limit_batches(crate::batches::LIMITS);
    if options.pressure > 0 {
        machine.limit_saves(SAVES_MAX[n % SAVES_MAX.len()]);
    }
    if options.has_paging() {
        machine.limit_resident(RESIDENT_BYTES_MAX[n % RESIDENT_BYTES_MAX.len()]);
    }
}

fn node_config(id: u64, seed: u64, options: &Options) -> NodeConfig {
    NodeConfig {
        id,
        seed,
        election_timeout: Millis(options.election_ms),
        heartbeat: Millis(options.heartbeat_ms),
        entry_operations_max: options.entry_operations as usize,
        entry_bytes_max: 256 << 10,
        message_bytes_max: options.message_bytes,
        leader_wait: Millis(options.leader_wait_ms),
        trailing_bytes: options.trailing_bytes,
        spill_bytes_max: if options.has_paging() { SPILL_BYTES_MAX } else { 0 },
        runner: RunnerConfig {
            checkpoint_interval: Millis(options.checkpoint_ms),
            checkpoint_log_bytes: options.checkpoint_log_bytes,
            buffered: None,
            threads: options.shard_threads(),
        },
        promotion: Promotion { lag: 20, after: Millis(500) },
        report_interval: REPORT_INTERVAL,
    }
}

impl World {
    pub(crate) fn greeting(&self, n: usize) -> Greeting {
        let founders = &self.nodes[..self.options.nodes as usize];
        let directory = &self.nodes[n].directory;
        // If no founder has its data any more, the founders would found another cluster.
        let may_found =
            self.observed.incarnation.is_none() || founders.iter().any(|node| node.directory.cluster.is_some());
        let plan = if self.nodes[n].address.is_alone {
            Plan::Expect(1)
        } else if n < founders.len() && may_found {
            Plan::List(founders.iter().map(|node| node.name.clone()).collect())
        } else {
            Plan::Join
        };
        Greeting {
            label: "sim".into(),
            me: self.member(n),
            shards: self.options.shards as u16,
            plan,
            bootstrap: false,
            accepted: directory.accepted.clone(),
            cluster: directory.cluster.map(|(cluster, _)| cluster),
            acquaintances: Vec::new(),
        }
    }

    /// Starts a process on a node, unless one is running.
    pub(crate) fn start(&mut self, n: usize) {
        let time = self.time;
        if !matches!(self.nodes[n].state, State::Down) {
            return;
        }
        self.replace_incomplete(n);
        let node = &mut self.nodes[n];
        node.epoch += 1;
        node.clock.restart(time);
        node.has_stopped = false;
        node.is_off = false;
        let epoch = node.epoch;
        self.ids.insert(self.nodes[n].directory.id, n);
        self.trace(|| format!("n{} starts process {epoch}", n + 1));
        if self.nodes[n].directory.cluster.is_some() {
            self.open(n, false);
        } else if self.options.nodes == 1 && n == 0 && self.observed.incarnation.is_none() {
            let incarnation = Incarnation(self.rng.next_u64().max(1));
            self.join(n, &Proposal::alone("sim", self.member(n), self.options.shards as u16, incarnation));
        } else {
            self.nodes[n].state = State::Forming(Box::new(Forming::new(self.greeting(n))));
            self.after_on(n, 0, move |world| world.greet(n));
        }
    }

    /// Makes a node a founder of a cluster.
    pub(crate) fn join(&mut self, n: usize, proposal: &Proposal) {
        let directory = &mut self.nodes[n].directory;
        directory.accepted = Some(proposal.clone());
        directory.cluster = Some((proposal.cluster, proposal.incarnation));
        self.observed.incarnation = Some(proposal.incarnation);
        if self.options.late_proposer_ms > 0 && proposal.first == self.nodes[n].name {
            self.nodes[n].paused_until = self.time + self.options.late_proposer_ms * 1_000;
        }
        self.open(n, true);
    }

    /// Opens the data of a member and runs its process.
    pub(crate) fn open(&mut self, n: usize, is_new: bool) {
        match self.try_open(n, is_new) {
            Ok(process) => {
                self.nodes[n].state = State::Running(Box::new(process));
                DUTIES.iter().for_each(|duty| self.lead(n, duty));
                self.wake(n);
                self.dial_others(n);
            }
            Err(why) => {
                if self.nodes[n].directory.damaged.is_some() {
                    self.reach("refused-damage");
                } else if !self.nodes[n].directory.disk.state().is_full {
                    self.violate("I4", format!("n{} refuses undamaged data: {why}", n + 1));
                }
                self.stop(n, &why);
            }
        }
    }

    fn try_open(&mut self, n: usize, is_new: bool) -> Result<Process, Box<dyn Error>> {
        let options = &self.options;
        let directory = &mut self.nodes[n].directory;
        let (cluster, incarnation) = directory.cluster.expect("a member has a cluster");
        let (wal, mut recovered) = Wal::open(
            directory.disk.clone(),
            directory.extent(),
            WalOptions { first_segment_bytes: options.segment_bytes / 4, segment_bytes: options.segment_bytes },
        )?;
        let first = first_checkpoint(directory.accepted.as_ref(), cluster);
        let mut shards = BTreeMap::new();
        let mut missed = None;
        for shard in (0..options.shards as u16).map(ShardId) {
            let new = || SimCheckpoint::new(&directory.disk);
            let checkpoint = directory.checkpoints.entry(shard).or_insert_with(new);
            checkpoint.reopen();
            let log = recovered.shards.remove(&shard).unwrap_or_default();
            let entries = log.entries.clone();
            let info = ShardInfo { shard, incarnation };
            let found = |checkpoint: &mut dyn Checkpoint| checkpoint.commit(&first).map(|()| first.clone());
            let mut restored = replica::restore::<QueueMachine>(info, checkpoint, "its checkpoint", log, found)?;
            prepare(options, n, &mut restored.machine);
            restored.record = directory.records.get(&shard).cloned().unwrap_or_default();
            let durable = checkpoint.durable().1.0;
            let written = directory.written.entry(shard).or_default();
            if let Some(problem) = written.recover(&restored, durable, entries, directory.damaged.is_some()) {
                missed = Some(format!("n{} starts with a log of shard {shard} that lacks data: {problem}", n + 1));
            }
            shards.insert(shard, restored);
        }
        directory.sealed = false;
        directory.log_bytes = wal.stats().bytes;
        let is_torn = recovered.torn_bytes > 0;
        let has_space = !directory.disk.state().is_full;
        let continues = |restored: &RestoreShard<_>| restored.index.0 >= FIRST_ENTRY && !restored.entries.is_empty();
        let is_changing = |restored: &RestoreShard<_>| {
            let configuration = &restored.members.configuration;
            configuration.is_changing() || !configuration.learners.is_empty()
        };
        let marks = [
            (is_torn, "torn-tail"),
            (shards.values().any(|restored| restored.record.is_disputed()), "dispute-restart"),
            (is_torn && shards.values().any(continues), "K10"),
            (has_space && std::mem::take(&mut directory.was_full), "K12"),
            (!is_new && shards.values().any(is_changing), "K11"),
            (shards.values().any(|restored| usage(&restored.machine).paged_tasks > 0), "paged-start"),
        ];
        let id = directory.id;
        let founded = directory.accepted.clone().filter(|_| is_new);
        self.reach_if(&marks);
        if let Some(missed) = missed {
            self.violate("I4", missed);
        }
        let config = node_config(id, self.rng.next_u64(), &self.options);
        let now = self.nodes[n].clock.now(self.time);
        let node = replica::Node::new(config, now, shards, founded.as_ref())
            .map_err(|(shard, lost)| replica::lost_log("its log".into(), shard, lost))?;
        let mut process = Process {
            node,
            executor: Shuffled { threads: config.runner.threads, rng: SplitMix::new(self.rng.next_u64()) },
            addresses: self.named_addresses(n),
            inbox: Inbox::default(),
            sending: BTreeMap::new(),
            receiving: SnapshotReceiver::default(),
            whereabouts: BTreeMap::new(),
            running_bulk: BTreeSet::new(),
            jobs: JobQueues::new(config.runner.threads),
            paged: BTreeMap::new(),
            spills: BTreeMap::new(),
            log: LogWriter::new(wal),
            logging_since: None,
            reported: (Vitals::default(), 0),
            last_turn: now.mono,
            turn_at: None,
            busy_until: self.time,
            turns_without_sleep: 0,
        };
        // Other members prove an address by reaching it. A single member has nothing to prove.
        if process.node.runner.replica.members(RECORDS).iter().all(|member| member.id == id) {
            process.node.leadership.heard(self.member(n));
        }
        Ok(process)
    }

    /// Kills the process of a node. The machine continues to run: the next process reads all that this one has written.
    pub(crate) fn kill(&mut self, n: usize) {
        if !matches!(self.nodes[n].state, State::Down) {
            self.trace(|| format!("n{} is killed", n + 1));
            self.end_process(n);
        }
    }

    /// Ends a process that stops by itself.
    pub(crate) fn stop(&mut self, n: usize, why: &dyn Display) {
        self.trace(|| format!("n{} stops: {why}", n + 1));
        let node = &mut self.nodes[n];
        node.has_stopped = true;
        node.directory.was_full = node.directory.disk.state().is_full;
        self.end_process(n);
    }

    /// Cuts the power of a node, also if no process is running. `survival`: the unsynced data that its disk keeps.
    pub(crate) fn lose_power(&mut self, n: usize, survival: Survival) {
        self.kill(n);
        self.nodes[n].is_off = true;
        let directory = &mut self.nodes[n].directory;
        directory.disk.lose_power(survival, &mut self.rng);
        directory.root.lose_power(survival, &mut self.rng);
        let lose = |undone, file: &mut SimCheckpoint| file.lose_power(survival, &mut self.rng) | undone;
        let undone = directory.checkpoints.values_mut().fold(false, lose);
        self.reach_if(&[(undone, "K27")]);
    }

    /// Ends a process: its connections break, and the results of its requests are unknown.
    fn end_process(&mut self, n: usize) {
        if let Some(process) = self.nodes[n].process() {
            let mut steps: Vec<_> = process.jobs.running().collect();
            steps.extend((steps.len() > 1).then_some("K06-threads"));
            steps.extend(process.logging_since.map(|_| "K06-write"));
            steps.into_iter().for_each(|step| self.reach(step));
        }
        let node = &mut self.nodes[n];
        node.epoch += 1;
        node.state = State::Down;
        node.directory.disk.kill(&mut self.rng);
        for other in (0..self.nodes.len()).filter(|other| *other != n) {
            self.reset(n, other);
            self.reset(other, n);
        }
        self.lose_requests_of(n);
        self.supervise(n);
    }
}
