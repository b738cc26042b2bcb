//! The simulated world: true time, planned events, nodes, links and clients. It runs in one thread, from one seed.
//!
//! The next event is the one with the least time, and among those the one that was planned first. The seed initialises
//! all generators of random numbers, so a seed defines a run.

use std::collections::{BTreeMap, BTreeSet};

use base::ShardId;
use base::machine::StateMachine;
use base::rng::{SplitMix, mix, mix_all};
use consensus::Configuration;
use queue::bulk::BulkId;
use queue::bulk::steps::Plan;
use replica::Members;
use replica::leadership::RECORDS;
use storage::checkpoint::MemoryCheckpoint;

use crate::address::AddressSettings;
use crate::clients::state::Clients;
use crate::clock::Clock;
use crate::directory::Directory;
use crate::link::Link;
use crate::observed::Observations;
use crate::options::Options;
use crate::process::{Control, Node, Process, Replica};
use crate::request::Request;
use crate::wrong_states::Divergences;

/// A run with more events hangs.
const EVENTS_MAX: u64 = 30_000_000;

/// An event is a function of the world. It runs at its planned time.
pub(crate) type Event = Box<dyn FnOnce(&mut World)>;

/// Handles a value later, such as the response to a request.
pub(crate) trait Continuation<T>: FnOnce(&mut World, T) + 'static {}
impl<T, F: FnOnce(&mut World, T) + 'static> Continuation<T> for F {}

/// A violated property.
pub struct Violation {
    /// The property, as in `docs/internals/simulation.md`.
    pub id: String,
    /// The property, the true time, and what violates it.
    pub text: String,
}

/// The state of the nemesis.
pub(crate) struct Faults {
    pub(crate) rng: SplitMix,
    /// Members that are being removed. Some groups may still count their votes.
    pub(crate) leaving: BTreeSet<u64>,
    /// The node whose clock is wrong by far.
    pub(crate) wrong_clock: Option<usize>,
    /// Sum of the other jumps of wall clocks into the future, in ms. They may hit a majority.
    pub(crate) jumped: u64,
}

/// See the module's documentation. Times are in µs.
pub struct World {
    pub(crate) options: Options,
    pub(crate) time: u64,
    /// By time and order of planning.
    events: BTreeMap<(u64, u64), Event>,
    planned: u64,
    /// A hash of all events and messages. Equal runs have equal digests.
    pub digest: u64,
    pub(crate) rng: SplitMix,
    pub(crate) nodes: Vec<Node>,
    /// Nodes by Raft id, including ids of data directories that are gone.
    pub(crate) ids: BTreeMap<u64, usize>,
    /// By the dialling node, then the dialled one.
    pub(crate) links: Vec<Vec<Link>>,
    pub(crate) observed: Observations,
    /// Clients' requests in progress, by number.
    pub(crate) requests: BTreeMap<u64, Request>,
    pub(crate) clients: Clients,
    pub(crate) faults: Faults,
    pub(crate) divergences: Divergences,
    /// Plans of bulk operations. Their requests in the log are not parsed.
    pub(crate) plans: BTreeMap<BulkId, Plan>,
    pub(crate) lines: Vec<history::record::Line>,
    /// The first violation.
    pub violation: Option<Violation>,
    /// No new faults begin.
    pub(crate) quiet: bool,
    /// Nodes start only as a scenario says.
    pub(crate) is_scripted: bool,
    /// When all faults were healed.
    pub(crate) healed: Option<u64>,
    /// No task waited at the last check of the drain.
    pub(crate) is_drained: bool,
    pub(crate) backup: Option<BTreeMap<ShardId, MemoryCheckpoint>>,
    /// Prints the events of a run for debugging.
    pub(crate) tracer: Option<fn(&str)>,
    /// How often each mark was reached, and each fault happened.
    pub reached: BTreeMap<String, u64>,
}

impl World {
    /// A world before its first event.
    pub(crate) fn new(seed: u64, options: Options) -> World {
        let mut rng = SplitMix::new(mix_all(&[seed, 1]));
        let count = (options.nodes + options.spares) as usize;
        let node = |n| {
            let directory = Directory::new(&mut rng);
            let drifts = [options.drift_ppm, options.wall_drift_ppm];
            let [drift, wall_drift] = drifts.map(|most| rng.below(2 * most + 1) as i64 - most as i64);
            let address = AddressSettings::new(n < options.nodes as usize);
            let clock = Clock::new(drift, wall_drift);
            Node { name: format!("n{}", n + 1), address, directory, clock, ..Node::default() }
        };
        let nodes = (0..count).map(node).collect();
        World {
            time: 0,
            events: BTreeMap::new(),
            planned: 0,
            digest: seed,
            nodes,
            rng,
            ids: BTreeMap::new(),
            links: vec![vec![Link::default(); count]; count],
            observed: Observations::default(),
            requests: BTreeMap::new(),
            clients: Clients::new(seed, &options),
            faults: Faults {
                rng: SplitMix::new(mix_all(&[seed, 3])),
                leaving: BTreeSet::new(),
                wrong_clock: None,
                jumped: 0,
            },
            divergences: Divergences::default(),
            plans: BTreeMap::new(),
            lines: Vec::new(),
            violation: None,
            quiet: false,
            is_scripted: false,
            healed: None,
            is_drained: false,
            backup: None,
            tracer: None,
            reached: BTreeMap::new(),
            options,
        }
    }

    // Events.

    /// Plans an event.
    pub(crate) fn plan(&mut self, time: u64, event: impl FnOnce(&mut World) + 'static) {
        self.planned += 1;
        self.events.insert((time.max(self.time), self.planned), Box::new(event));
    }

    pub(crate) fn after(&mut self, delay: u64, event: impl FnOnce(&mut World) + 'static) {
        self.plan(self.time + delay, event);
    }

    /// Plans an event that a node handles. A paused node handles it when it continues.
    pub(crate) fn arrive(&mut self, n: usize, delay: u64, event: impl FnOnce(&mut World) + 'static) {
        self.after(delay, move |world| world.handle(n, Box::new(event)));
    }

    fn handle(&mut self, n: usize, event: Event) {
        match self.is_paused(n) {
            true => self.plan(self.nodes[n].paused_until, move |world| world.handle(n, event)),
            false => event(self),
        }
    }

    pub(crate) fn is_paused(&self, n: usize) -> bool {
        self.nodes[n].paused_until > self.time
    }

    /// Plans a step of the current process of a node. A dead process never takes it.
    pub(crate) fn after_on(&mut self, n: usize, delay: u64, step: impl FnOnce(&mut World) + 'static) {
        let epoch = self.nodes[n].epoch;
        self.arrive(n, delay, move |world| {
            if world.nodes[n].epoch == epoch {
                step(world);
            }
        });
    }

    /// Runs until `time`, or until a property is violated.
    pub(crate) fn run_until(&mut self, time: u64) {
        while self.violation.is_none()
            && let Some(next) = self.events.first_entry().filter(|next| next.key().0 <= time)
        {
            let ((at, number), event) = next.remove_entry();
            self.time = at;
            self.fold(&[at, number]);
            event(self);
            if self.planned > EVENTS_MAX {
                self.violate("hang", format!("the run has more than {EVENTS_MAX} events"));
            }
        }
        self.time = self.time.max(time);
    }

    /// Runs in steps until a condition holds, or until a property is violated. Returns false after `longest`.
    pub(crate) fn wait(&mut self, longest: u64, step: u64, is_over: impl Fn(&World) -> bool) -> bool {
        let end = self.time + longest;
        while self.violation.is_none() && !is_over(self) {
            if self.time >= end {
                return false;
            }
            self.run_until(self.time + step);
        }
        true
    }

    // Results.

    /// Returns the simulated time and the number of answered requests.
    pub fn progress(&self) -> (u64, u64) {
        (self.time, self.clients.finished)
    }

    /// Records that a run has reached a mark.
    pub(crate) fn reach(&mut self, mark: &str) {
        *self.reached.entry(mark.into()).or_default() += 1;
    }

    /// Records the marks that are reached.
    pub(crate) fn reach_if(&mut self, marks: &[(bool, &str)]) {
        marks.iter().filter(|(is_reached, _)| *is_reached).for_each(|(_, mark)| self.reach(mark));
    }

    /// Records a violated property. Only the first one counts.
    pub(crate) fn violate(&mut self, id: &str, what: impl Into<String>) {
        if self.violation.is_none() {
            let text = format!("{id} at {:.6} s: {}", self.time as f64 / 1e6, what.into());
            self.trace(|| text.clone());
            self.violation = Some(Violation { id: id.into(), text });
        }
    }

    pub(crate) fn trace(&mut self, what: impl FnOnce() -> String) {
        if let Some(tracer) = self.tracer {
            tracer(&format!("{:>12.6} {}", self.time as f64 / 1e6, what()));
        }
    }

    /// Traces the state of every group on every running node.
    pub(crate) fn trace_groups(&mut self) {
        for n in self.running() {
            for status in self.replica(n).map(Replica::status).unwrap_or_default() {
                let process = self.process(n);
                let replica = &process.node.runner.replica;
                let members = (replica.members(status.shard).clone(), replica.progress(status.shard));
                let stamps = process.machine(status.shard).map(StateMachine::stamps);
                let due = process.machine(status.shard).map(StateMachine::next_due);
                self.trace(|| format!("n{} {status:?} {stamps:?} {due:?} {members:?}", n + 1));
            }
        }
    }

    /// Adds numbers to the digest.
    pub(crate) fn fold(&mut self, parts: &[u64]) {
        self.digest = parts.iter().fold(self.digest, |digest, part| mix(digest.wrapping_add(*part) ^ 0x51));
    }

    /// A new number for a request.
    pub(crate) fn number(&mut self) -> u64 {
        self.planned += 1;
        self.planned
    }

    // Nodes.

    /// The process of a node that is running as a member.
    pub(crate) fn process(&mut self, n: usize) -> &mut Process {
        self.nodes[n].process_mut().expect("the node is running")
    }

    /// Passes something to the loop of a node, if it is running as a member.
    pub(crate) fn control(&mut self, n: usize, control: Control) {
        if let Some(process) = self.nodes[n].process_mut() {
            process.inbox.controls.push_back(control);
            self.wake(n);
        }
    }

    /// The replica of a node, if it is running as a member.
    pub(crate) fn replica(&self, n: usize) -> Option<&Replica> {
        self.nodes[n].process().map(|process| &process.node.runner.replica)
    }

    /// The members of the cluster, as far as a node knows.
    pub(crate) fn members(&self, n: usize) -> Option<&Members> {
        self.replica(n).map(|replica| replica.members(RECORDS))
    }

    /// The node with this data directory, if it still exists.
    pub(crate) fn node_of(&self, id: u64) -> Option<usize> {
        self.ids.get(&id).copied().filter(|n| self.nodes[*n].directory.id == id)
    }

    /// The nodes that are running as members.
    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|n| self.nodes[*n].process().is_some()).collect()
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.options.shards as u16).map(ShardId)
    }

    /// The node that leads a shard and accepts writes.
    pub(crate) fn leader(&self, shard: ShardId) -> Option<usize> {
        (0..self.nodes.len()).find(|n| self.led(*n).contains(&shard))
    }

    /// Whether all shards have leaders.
    pub(crate) fn is_led(&self) -> bool {
        self.shards().all(|shard| self.leader(shard).is_some())
    }

    /// The shards that a node leads, as far as it knows.
    pub(crate) fn led(&self, n: usize) -> Vec<ShardId> {
        let status = self.replica(n).map(Replica::status).unwrap_or_default();
        let has_state = |shard: &ShardId| self.replica(n).is_some_and(|replica| replica.machine(*shard).is_some());
        status.into_iter().filter(|status| status.ready).map(|status| status.shard).filter(has_state).collect()
    }

    /// The members of a Raft group, as its leader knows them.
    pub(crate) fn group(&self, shard: ShardId) -> Option<&Configuration> {
        self.leading(shard).map(|leader| &leader.members(shard).configuration)
    }

    /// The replica that leads a shard and accepts writes.
    pub(crate) fn leading(&self, shard: ShardId) -> Option<&Replica> {
        self.leader(shard).and_then(|n| self.replica(n))
    }
}
