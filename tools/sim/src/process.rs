//! A node: a machine with a disk and clocks, and the process that runs on it.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};

use base::machine::StateMachine;
use base::{Mono, ShardId};
use queue::admission::{Pressure, ShardUsage};
use queue::bulk::BulkId;
use queue::{Answer, Query, QueueMachine};
use replica::forming::{ClusterId, Forming};
use replica::transfer::{SnapshotReceiver, SnapshotSender};
use replica::triage::Vitals;
use replica::whereabouts::Whereabouts;
use replica::{Event, LogWriter, Message, NodeControl};

use crate::address::AddressSettings;
use crate::clock::Clock;
use crate::directory::Directory;
use crate::disk::SimDisk;
use crate::link::Connection;
use crate::threads::{JobQueues, Shuffled};
use crate::world::{self, World};

/// The client of a request to a replica. The default is the node itself.
#[derive(Clone, Default)]
pub(crate) struct Caller {
    /// Number of the client's request; 0: the node's own.
    pub number: u64,
    /// The connection over which another node has forwarded the request.
    pub by: Option<Connection>,
    /// The client has its response, or does not wait any more.
    pub gone: Rc<Cell<bool>>,
}

impl replica::Client for Caller {
    fn is_gone(&self) -> bool {
        self.gone.get()
    }
}

pub(crate) type Control = NodeControl<QueueMachine, Caller>;
pub(crate) type Replica = replica::Replica<QueueMachine, Caller>;
pub(crate) type ReplicaEvent = Event<QueueMachine, Caller>;

/// The process of a member.
pub(crate) struct Process {
    pub node: replica::Node<QueueMachine, Caller>,
    pub executor: Shuffled,
    /// Addresses of other nodes in its settings.
    pub addresses: Vec<String>,
    pub inbox: Inbox,
    /// Sent snapshots by member and shard.
    pub sending: BTreeMap<(u64, ShardId), SnapshotSender>,
    pub receiving: SnapshotReceiver,
    /// Addresses of other members, by id.
    pub whereabouts: BTreeMap<u64, Whereabouts>,
    /// Bulk operations that it runs.
    pub running_bulk: BTreeSet<(ShardId, BulkId)>,
    pub jobs: JobQueues,
    /// Number of tasks that were paged out at the last check of each current state.
    pub paged: BTreeMap<ShardId, u64>,
    /// The chunks of each spill.
    pub spills: BTreeMap<ShardId, Vec<Vec<base::log::Entry>>>,
    /// What the thread of the log has in a server.
    pub log: LogWriter<SimDisk>,
    /// When the job of the log in progress began.
    pub logging_since: Option<u64>,
    /// The flags of its last report, and when the next one is due.
    pub reported: (Vitals, u64),
    /// Its monotonic time at its last turn.
    pub last_turn: Mono,
    /// When the next turn begins.
    pub turn_at: Option<u64>,
    /// When the current turn ends.
    pub busy_until: u64,
    /// Turns since the loop has slept.
    pub turns_without_sleep: u32,
}

/// What waits for the loop of a process, and what its edge knows of requests in progress.
#[derive(Default)]
pub(crate) struct Inbox {
    pub messages: VecDeque<(ShardId, Message)>,
    pub requests: BTreeMap<ShardId, VecDeque<ReplicaEvent>>,
    pub controls: VecDeque<Control>,
    /// Leaders by shard; 0: none is known.
    pub routes: BTreeMap<ShardId, u64>,
    /// Forwarded requests by number, with the node to which they went.
    pub forwarded: BTreeMap<u64, usize>,
    /// Events that wait until another part of the process drops a value.
    waits: Vec<(Receiver<()>, world::Event)>,
}

impl Inbox {
    pub(crate) fn is_empty(&self) -> bool {
        self.controls.is_empty() && !self.has_traffic()
    }

    /// Whether messages or requests wait.
    pub(crate) fn has_traffic(&self) -> bool {
        !self.messages.is_empty() || !self.requests.values().all(VecDeque::is_empty)
    }

    /// Returns a value. The process handles `event` at the end of the turn in which the value is dropped.
    pub(crate) fn signal(&mut self, event: impl FnOnce(&mut World) + 'static) -> Sender<()> {
        let (signal, dropped) = channel();
        self.waits.push((dropped, Box::new(event)));
        signal
    }

    /// Returns the events whose values were dropped.
    pub(crate) fn take_signalled(&mut self) -> Vec<world::Event> {
        let is_over = |(dropped, _): &mut (Receiver<()>, _)| dropped.try_recv() == Err(TryRecvError::Disconnected);
        self.waits.extract_if(.., is_over).map(|(_, event)| event).collect()
    }
}

impl Process {
    /// The state of a shard. `None`: a snapshot or a backup is loaded in its place.
    pub(crate) fn machine(&self, shard: ShardId) -> Option<&QueueMachine> {
        self.node.runner.replica.machine(shard)
    }

    /// Answers a query from the state of a shard, if it has one. It finds no task that is paged out.
    pub(crate) fn query(&self, shard: ShardId, query: &Query) -> Option<Answer> {
        Some(self.machine(shard)?.query(query).0)
    }

    /// Whether a shard has a deadline on the lease clock.
    pub(crate) fn has_leases(&self, shard: ShardId) -> bool {
        self.machine(shard).is_some_and(|machine| machine.next_due().lease.is_some())
    }
}

/// What a shard keeps in memory and on disk.
pub(crate) fn usage(machine: &QueueMachine) -> ShardUsage {
    let (Answer::Usage(usage), _) = machine.query(&Query::Usage) else { panic!("each query has its own answer") };
    usage
}

/// What runs on a node.
#[derive(Default)]
pub(crate) enum State {
    #[default]
    Down,
    /// A process without a cluster.
    Forming(Box<Forming>),
    /// A process that has founded a cluster of its own by mistake.
    WrongCluster(ClusterId),
    Running(Box<Process>),
}

/// A period in which a part of a machine is slower.
#[derive(Clone, Copy, Default)]
pub(crate) struct Slowdown {
    pub by: u64,
    pub until: u64,
}

impl Slowdown {
    /// The amount, while the period lasts.
    pub(crate) fn at(self, time: u64) -> Option<u64> {
        (time < self.until).then_some(self.by)
    }
}

/// A machine.
#[derive(Default)]
pub(crate) struct Node {
    pub name: String,
    pub address: AddressSettings,
    pub directory: Directory,
    pub state: State,
    /// The last process has stopped by itself.
    pub has_stopped: bool,
    /// The machine has lost power, so it does not even refuse connections.
    pub is_off: bool,
    /// Counts processes.
    pub epoch: u32,
    pub clock: Clock,
    pub paused_until: u64,
    /// Factor by which the processor is slower.
    pub slow: Slowdown,
    /// Additional time of a sync, µs.
    pub slow_disk: Slowdown,
    /// Its disk does not respond until then.
    pub hung_until: u64,
    /// What it lacks, and until when.
    pub pressure: (Pressure, u64),
    /// The quota of stored bytes that it gives all tenants as a leader, and until when.
    pub quota: (u64, u64),
    /// The process is to be killed in its next such step.
    pub dies_at: String,
    /// The power is to fail soon after the next process has made its first checkpoint durable, but not all.
    pub fails_at_save: bool,
}

impl Node {
    /// The process, if the node is running as a member.
    pub(crate) fn process(&self) -> Option<&Process> {
        if let State::Running(process) = &self.state { Some(process) } else { None }
    }

    pub(crate) fn process_mut(&mut self) -> Option<&mut Process> {
        if let State::Running(process) = &mut self.state { Some(process) } else { None }
    }
}
