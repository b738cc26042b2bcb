//! Three replicas of two shards, whose messages the tests deliver. The first node leads, and the last one searches.

use base::channel::Channel;
use base::codec::Malformed;
use base::log::HardState;
use base::machine::{self, EntryInfo, ShardInfo, UnknownOperation, WaitKey};
use base::rows::{Changes, RowSource, Schema, Unreadable};
use base::{Index, ScheduleTime, Stamps, Term};
use consensus::Message;

use super::*;
use crate::step::InOrder;
use crate::time::WallClocks;
use crate::{Event, Member, Members, Operations, ReplicaConfig, RestoreShard};

const SENDER: ShardId = ShardId(0);
const RECEIVER: ShardId = ShardId(1);

const LEADER: usize = 0;
const FOLLOWER: usize = 2;

const NOW: Now = Now { mono: Mono(0), wall: ScheduleTime(0), slept: Millis(0) };

const SEND: u8 = 0;
const RECEIVE: u8 = 1;
const CONFIRM: u8 = 2;

/// Counts the messages to and from the other shard.
struct Counter {
    peer: ShardId,
    channel: Channel,
}

impl StateMachine for Counter {
    type Outcome = ();
    type Query = ();
    type Answer = ();
    type Signal = ();

    fn schema() -> Schema {
        Schema { tables: &[], views: &[] }
    }

    fn restore(info: ShardInfo, _: &mut dyn RowSource) -> Result<Counter, Unreadable> {
        Ok(Counter::new(info.shard))
    }

    fn channels(&self) -> Channels {
        Channels::from([(self.peer, self.channel)])
    }

    fn stamps(&self) -> Stamps {
        Stamps::default()
    }

    fn begin_entry(&mut self, _: &EntryInfo, _: &mut machine::Effects<Self>) {}

    fn apply(&mut self, operation: &[u8], _: &mut machine::Effects<Self>) -> Result<(), UnknownOperation> {
        match operation {
            [SEND] => self.channel.sent += 1,
            [RECEIVE] => self.channel.received += 1,
            [CONFIRM] => self.channel.confirmed += 1,
            _ => return Err(UnknownOperation),
        }
        Ok(())
    }

    fn encode_outcome((): &(), _: &mut Vec<u8>) {}

    fn decode_outcome(_: &[u8]) -> Result<(), Malformed> {
        Ok(())
    }

    fn query(&self, (): &()) -> ((), Option<WaitKey>) {
        ((), None)
    }

    fn freeze(&mut self) {}

    fn collect(&mut self, _: usize, _: &mut Changes) -> bool {
        true
    }

    fn saved(&mut self) -> Box<dyn Send> {
        Box::new(())
    }
}

impl Counter {
    fn new(shard: ShardId) -> Counter {
        Counter { peer: ShardId(1 - shard.0), channel: Channel::default() }
    }
}

struct Connected;

impl Client for Connected {
    fn is_gone(&self) -> bool {
        false
    }
}

struct Cluster {
    replicas: Vec<Replica<Counter, Connected>>,
    under_way: Vec<(ShardId, Message)>,
    /// The shards whose messages do not reach the follower yet.
    delayed: Vec<ShardId>,
}

fn replica(id: u64) -> Replica<Counter, Connected> {
    let config = ReplicaConfig {
        id,
        seed: id,
        election_ticks: 10,
        heartbeat_ticks: 1,
        entry_operations_max: 1,
        entry_bytes_max: 1 << 10,
        message_bytes_max: 1 << 20,
        lease_renewal: Millis(100),
        leader_wait: Millis(100),
        trailing_bytes: 1 << 20,
        spill_bytes_max: 0,
    };
    let shard = |shard| RestoreShard {
        machine: Counter::new(shard),
        index: Index(1),
        term: Term(1),
        members: Members::of_voters((1..=3).map(|id| Member { id, name: id.to_string(), ..Member::default() })),
        hard_state: HardState::default(),
        entries: Vec::new(),
        record: Default::default(),
        log_leads_here: true,
    };
    Replica::new(config, [SENDER, RECEIVER].map(|id| (id, shard(id)))).expect("the logs are complete")
}

impl Cluster {
    fn new() -> Cluster {
        let mut cluster =
            Cluster { replicas: (1..=3).map(replica).collect(), under_way: Vec::new(), delayed: Vec::new() };
        let mut clocks = WallClocks::new(Millis(1_000));
        (1..=3).for_each(|id| clocks.on_report(id, NOW.mono, NOW.wall));
        cluster.replicas.iter_mut().for_each(|replica| replica.agree(NOW, &clocks));
        cluster.replicas[LEADER].campaign();
        cluster.settle();
        cluster
    }

    /// Runs all replicas until only delayed messages are left.
    fn settle(&mut self) {
        loop {
            for replica in &mut self.replicas {
                let mut fx = Effects::default();
                replica.poll(NOW, &mut InOrder(|| [0; 16]), &mut fx).expect("all operations are known");
                self.under_way.extend(fx.messages);
                self.under_way.extend(replica.on_synced(fx.after_sync));
            }
            let receiver = |message: &Message| message.to() as usize - 1;
            let is_due = |(shard, message): &mut (ShardId, Message)| {
                receiver(message) != FOLLOWER || !self.delayed.contains(shard)
            };
            let due: Vec<_> = self.under_way.extract_if(.., is_due).collect();
            if due.is_empty() && !self.replicas.iter().any(|replica| replica.has_work(NOW)) {
                return;
            }
            for (shard, message) in due {
                self.replicas[receiver(&message)].on_event(
                    NOW,
                    Event::Message { shard, message },
                    &mut Effects::default(),
                );
            }
        }
    }

    fn submit(&mut self, node: usize, shard: ShardId, operation: u8) {
        let mut operations = Operations::default();
        operations.push(|bytes| bytes.push(operation));
        let event = Event::Submit { shard, operations, wait: None, client: Connected };
        self.replicas[node].on_event(NOW, event, &mut Effects::default());
        self.settle();
    }

    /// Sends, delivers and confirms `count` messages, one after the other.
    fn exchange(&mut self, count: usize) {
        for _ in 0..count {
            self.submit(LEADER, SENDER, SEND);
            self.submit(LEADER, RECEIVER, RECEIVE);
            self.submit(LEADER, SENDER, CONFIRM);
        }
    }

    /// Returns the numbers of the channel at a node: confirmed, received, sent.
    fn numbers(&self, node: usize) -> [u64; 3] {
        let sender = self.replicas[node].shard(SENDER).channels()[&RECEIVER];
        let receiver = self.replicas[node].shard(RECEIVER).channels()[&SENDER];
        [sender.confirmed, receiver.received, sender.sent]
    }
}

/// Lets `late` lag by two messages at the follower, and searches there while five more are exchanged. Returns the
/// numbers of the cut.
fn cut_after_lag(late: ShardId) -> [u64; 3] {
    let mut cluster = Cluster::new();
    cluster.exchange(1);
    cluster.delayed.push(late);
    cluster.exchange(2);
    let mut search = CutSearch::begin(NOW, &mut cluster.replicas[FOLLOWER]);
    assert_eq!(search.choose(NOW, &mut cluster.replicas[FOLLOWER]), []);
    cluster.exchange(5);
    cluster.delayed.clear();
    cluster.settle();
    let follower = &mut cluster.replicas[FOLLOWER];
    search.advance(NOW, follower, &mut Effects::default()).expect("all operations are known");
    assert_eq!(search.choose(NOW, follower), [SENDER, RECEIVER]);
    assert!(search.is_over(follower));
    let cut = cluster.numbers(FOLLOWER);
    cluster.settle();
    assert_eq!(cluster.numbers(FOLLOWER), [8, 8, 8], "the pause has ended");
    cut
}

/// Goal: a lagging shard catches up exactly as far as the other one needs, although later entries arrive with those.
#[test]
fn a_follower_stops_at_the_first_consistent_cut() {
    assert_eq!(cut_after_lag(RECEIVER), [3, 3, 3]);
    assert_eq!(cut_after_lag(SENDER), [2, 3, 3]);
}

/// Goal: a search does not pause the shards that the node leads.
#[test]
fn a_leader_continues_to_write() {
    let mut cluster = Cluster::new();
    let leader = &mut cluster.replicas[LEADER];
    leader.on_event(NOW, Event::Transfer { shard: RECEIVER, to: FOLLOWER as u64 + 1 }, &mut Effects::default());
    cluster.settle();
    cluster.delayed.push(SENDER);
    cluster.submit(LEADER, SENDER, SEND);
    cluster.submit(FOLLOWER, RECEIVER, RECEIVE);
    let mut search = CutSearch::begin(NOW, &mut cluster.replicas[FOLLOWER]);
    assert_eq!(search.choose(NOW, &mut cluster.replicas[FOLLOWER]), [RECEIVER]);
    cluster.submit(LEADER, SENDER, SEND);
    cluster.submit(FOLLOWER, RECEIVER, RECEIVE);
    assert_eq!(cluster.numbers(FOLLOWER), [0, 2, 0]);
    cluster.delayed.clear();
    cluster.settle();
    let follower = &mut cluster.replicas[FOLLOWER];
    search.advance(NOW, follower, &mut Effects::default()).expect("all operations are known");
    assert_eq!(search.choose(NOW, follower), [SENDER]);
    assert_eq!(cluster.numbers(FOLLOWER), [0, 2, 1], "the sender fits the receiver's frozen state");
}

/// Goal: a search for entries that do not arrive ends at its deadline.
#[test]
fn a_pause_is_limited() {
    let mut cluster = Cluster::new();
    cluster.delayed.push(RECEIVER);
    cluster.exchange(1);
    let follower = &mut cluster.replicas[FOLLOWER];
    let mut search = CutSearch::begin(NOW, follower);
    assert_eq!(search.choose(NOW, follower), []);
    assert_eq!(search.choose(Now { mono: NOW.mono + PAUSE_MAX, ..NOW }, follower), [SENDER, RECEIVER]);
    cluster.exchange(1);
    assert_eq!(cluster.numbers(FOLLOWER), [2, 0, 2]);
}

/// Goal: operations wait during a stall, and are applied after it.
#[test]
fn a_stall_holds_operations_back() {
    let mut cluster = Cluster::new();
    cluster.replicas[LEADER].stall(true);
    cluster.exchange(1);
    assert_eq!(cluster.numbers(LEADER), [0, 0, 0]);
    cluster.replicas[LEADER].stall(false);
    cluster.settle();
    assert_eq!(cluster.numbers(FOLLOWER), [1, 1, 1]);
}
