//! The network between nodes: connections that carry packets in order and can break, netsplits, and what consensus
//! sends: messages, which can be lost, late and repeated, and snapshots, in the pieces of `replica::transfer`.
//!
//! A packet is a function that handles its contents on the receiving node. Both nodes run as long as a connection
//! exists.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ShardId;
use base::checksum::crc32c;
use bytes::Bytes;
use replica::Message;
use replica::node::MESSAGES_MAX;
use replica::transfer::{Piece, Receipt, Received, SnapshotSender};
use storage::checkpoint::Checkpoint;

use crate::link::{Connection, Link};
use crate::options::Options;
use crate::process::{Control, ReplicaEvent, State};
use crate::random::happens;
use crate::world::{Continuation, World};

/// Maximum time until a node notices a dead connection, µs.
const NOTICED_MAX: u64 = 3_000_000;

/// Bytes of a snapshot in one packet.
const CHUNK_BYTES: usize = 16 << 10;

/// Bytes of a snapshot that may be sent and not yet acknowledged.
const WINDOW_BYTES: u64 = 64 << 10;

impl World {
    fn delay(&mut self) -> u64 {
        let options = &self.options;
        let rng = &mut self.rng;
        let jitter = if options.jitter_us > 0 { rng.below(2 * options.jitter_us) } else { 0 };
        let spike = if happens(rng, options.spike) { 100_000 + rng.below(700_000) } else { 0 };
        options.latency_us + jitter + spike
    }

    pub(crate) fn connection(&self, from: usize, to: usize) -> Option<Connection> {
        let Link { up, epoch, .. } = self.links[from][to];
        up.then_some(Connection { from, to, epoch })
    }

    /// Sends a packet to one end of a connection. It is lost if the connection breaks before it arrives. Packets keep
    /// their order. During a netsplit they wait.
    fn deliver(&mut self, over: Connection, to: usize, packet: impl FnOnce(&mut World) + 'static) {
        let delay = self.delay();
        let link = &mut self.links[over.from + over.to - to][to];
        link.last = link.last.max(self.time.max(link.blocked_until) + delay);
        let arrival = link.last;
        self.plan(arrival, move |world| {
            if world.connection(over.from, over.to) == Some(over) {
                packet(world);
            }
        });
    }

    /// Sends a packet over the connection that `from` has made. Returns false if there is none.
    pub(crate) fn send(&mut self, from: usize, to: usize, packet: impl Continuation<Connection>) -> bool {
        let connection = self.connection(from, to);
        connection.map(|by| self.deliver(by, to, move |world| packet(world, by))).is_some()
    }

    /// Answers over a connection, if it still exists.
    pub(crate) fn send_back(&mut self, connection: Connection, packet: impl FnOnce(&mut World) + 'static) {
        self.deliver(connection, connection.from, packet);
    }

    /// Sends a packet without a connection.
    pub(crate) fn send_datagram(&mut self, from: usize, to: usize, packet: impl FnOnce(&mut World) + 'static) {
        if self.links[from][to].blocked_until <= self.time {
            let delay = self.delay();
            self.after(delay, packet);
        }
    }

    // Messages of consensus.

    /// The node to which a message goes. A node that is not a member here still gets answers while it is connected.
    fn receiver(&self, n: usize, id: u64) -> Option<usize> {
        let members = self.members(n)?;
        let to = self.node_of(id)?;
        (members.get(id).is_some() || !members.was_removed(id) && self.links[to][n].up).then_some(to)
    }

    pub(crate) fn send_messages(&mut self, n: usize, messages: Vec<(ShardId, Message)>) {
        if !messages.is_empty() && self.nodes[n].directory.disk.state().has_failed {
            self.violate("I9", format!("n{} sends messages after its disk has failed", n + 1));
        }
        let mut frames: BTreeMap<usize, Vec<(ShardId, Bytes)>> = BTreeMap::new();
        for (shard, message) in messages {
            match self.receiver(n, message.to()) {
                Some(to) if message.snapshot().is_some() => self.send_snapshot(n, to, shard, message),
                Some(to) => {
                    let mut bytes = Vec::with_capacity(message.size());
                    message.encode(&mut bytes);
                    self.check_sent(n, to, shard, &bytes);
                    self.fold(&[4, n as u64, to as u64, u64::from(shard.0), u64::from(crc32c(0, &bytes))]);
                    frames.entry(to).or_default().push((shard, bytes.into()));
                }
                None if message.snapshot().is_some() => self.on_snapshot_sent(n, message.to(), shard, false),
                None => {}
            }
        }
        for (to, frame) in frames {
            self.send_frame(n, to, frame);
        }
    }

    /// Sends messages. During the storm, each can be lost, arrive after later ones, or arrive twice.
    fn send_frame(&mut self, n: usize, to: usize, mut frame: Vec<(ShardId, Bytes)>) {
        let Options { loss, late, twice, .. } = self.options;
        let count = frame.len();
        let rng = &mut self.rng;
        frame.retain(|_| !happens(rng, loss));
        let is_lost = frame.len() < count;
        let mut again: Vec<(ShardId, Bytes)> = frame.extract_if(.., |_| happens(rng, late)).collect();
        again.extend(frame.iter().filter(|_| happens(rng, twice)).cloned());
        self.reach_if(&[(is_lost, "lost"), (!again.is_empty(), "disordered")]);
        if !again.is_empty() {
            let delay = self.rng.below(100_000);
            let connection = self.connection(n, to);
            self.after(delay, move |world| {
                if world.connection(n, to) == connection {
                    world.send(n, to, move |world, by| world.on_messages(by, &again));
                }
            });
        }
        self.send(n, to, move |world, by| world.on_messages(by, &frame));
    }

    fn on_messages(&mut self, by: Connection, frame: &[(ShardId, Bytes)]) {
        // The handshake refuses removed members.
        if self.is_removed_at(by.to, by.from) {
            return;
        }
        let messages = &mut self.process(by.to).inbox.messages;
        for (shard, bytes) in frame.iter().take(MESSAGES_MAX.saturating_sub(messages.len())) {
            messages.push_back((*shard, Message::decode(bytes).expect("encoded messages can be decoded")));
        }
        self.wake(by.to);
    }

    // Snapshots.

    /// Begins to send the checkpoint of a shard to a member.
    pub(crate) fn send_snapshot(&mut self, n: usize, to: usize, shard: ShardId, message: Message) {
        let member = message.to();
        let is_free = self.links[n][to].up && !self.process(n).sending.contains_key(&(member, shard));
        let snapshots = self.nodes[n].directory.checkpoint(shard).snapshots();
        let Some(copy) = (is_free && self.may_copy(n, shard)).then(|| snapshots.take().ok()).flatten() else {
            return self.on_snapshot_sent(n, member, shard, false);
        };
        let sending = SnapshotSender::new(shard, Arc::new(copy), message).expect("checkpoints have members");
        let first = sending.first();
        self.process(n).sending.insert((member, shard), sending);
        self.send(n, to, move |world, by| world.on_piece(by, &first.into()));
    }

    fn on_piece(&mut self, by: Connection, piece: &Bytes) {
        let piece = Piece::decode(piece).expect("encoded pieces can be decoded");
        let shard = piece.shard;
        let directory = &mut self.nodes[by.to].directory;
        let Some((_, founded)) = directory.cluster else { return };
        let snapshots = directory.checkpoint(shard).snapshots();
        let process = self.process(by.to);
        let receipt = match process.receiving.take(piece, &*snapshots, founded) {
            Ok(Received::Part(count)) => Receipt::Arrived(count),
            Ok(Received::All(mut arrived)) => {
                let installed = move |world: &mut World| world.on_receipt(by, shard, Receipt::Installed);
                let done = process.inbox.signal(move |world| world.send_back(by, installed));
                arrived.done = Box::new(move || drop(done));
                return self.control(by.to, Control::Arrived(arrived));
            }
            Err(why) => return self.violate("I5", format!("n{} refuses a snapshot: {why}", by.to + 1)),
        };
        self.send_back(by, move |world| world.on_receipt(by, shard, receipt));
    }

    fn on_receipt(&mut self, by: Connection, shard: ShardId, receipt: Receipt) {
        let n = by.from;
        let member = self.nodes[by.to].directory.id;
        let Some(sending) = self.process(n).sending.get_mut(&(member, shard)) else { return };
        let Receipt::Arrived(count) = sending.interpret(receipt) else {
            self.process(n).sending.remove(&(member, shard));
            return self.on_snapshot_sent(n, member, shard, receipt == Receipt::Installed);
        };
        sending.on_arrived(count);
        let next = || sending.next(CHUNK_BYTES, WINDOW_BYTES).expect("a copy in memory can be read");
        for piece in std::iter::from_fn(next).collect::<Vec<_>>() {
            self.send(n, by.to, move |world, by| world.on_piece(by, &piece.into()));
        }
    }

    /// Tells consensus the result of a transfer.
    pub(crate) fn on_snapshot_sent(&mut self, n: usize, to: u64, shard: ShardId, arrived: bool) {
        self.control(n, Control::Event(ReplicaEvent::SnapshotSent { shard, to, arrived }));
    }

    // Connections.

    /// Connects a node to all others, and again after a while.
    pub(crate) fn dial_others(&mut self, from: usize) {
        for to in (0..self.nodes.len()).filter(|to| *to != from) {
            self.connect(from, to);
        }
        let pause = 50_000 + self.rng.below(300_000);
        self.after_on(from, pause, move |world| world.dial_others(from));
    }

    /// Connects a node to another one, if that one answers.
    fn connect(&mut self, from: usize, to: usize) {
        let is_blocked = self.links[from][to].blocked_until.max(self.links[to][from].blocked_until) > self.time;
        if self.links[from][to].up || is_blocked || self.is_paused(to) || self.nodes[from].process().is_none() {
            return;
        }
        let is_refused = self.links[from][to].refused_until > self.time;
        if !is_refused && matches!(self.nodes[to].state, State::WrongCluster(_)) {
            self.recall(from, to);
        }
        if is_refused || self.nodes[to].process().is_none() || !self.dial(from, to) {
            return self.on_refused(from, to);
        }
        if self.is_removed_at(to, from) {
            return self.stop(from, &"it was removed from the cluster");
        }
        self.links[from][to].up = true;
        self.report(from, to);
        self.wake(from);
    }

    /// Handles a failed attempt to connect. It concerns only a node that follows the other one.
    fn on_refused(&mut self, from: usize, to: usize) {
        let member = self.nodes[to].directory.id;
        let follows = self.process(from).inbox.routes.values().any(|leader| *leader == member);
        if follows && !self.nodes[to].is_off && !self.links[to][from].up {
            self.control(from, Control::Event(ReplicaEvent::Closed { member }));
        }
    }

    /// Whether a node knows that another one was removed from the cluster.
    pub(crate) fn is_removed_at(&self, n: usize, other: usize) -> bool {
        self.members(n).is_some_and(|members| members.was_removed(self.nodes[other].directory.id))
    }

    /// Breaks a connection. Both nodes notice it, each after its own delay, and dial again.
    pub(crate) fn reset(&mut self, from: usize, to: usize) {
        let link = &mut self.links[from][to];
        if !link.up {
            return;
        }
        link.up = false;
        link.epoch += 1;
        link.last = 0;
        for (from, to) in [(from, to), (to, from)] {
            let delay = self.delay();
            self.after_on(from, delay, move |world| world.connect(from, to));
        }
        let member = self.nodes[to].directory.id;
        let Some(process) = self.nodes[from].process_mut() else { return };
        let sending = process.sending.extract_if(.., |(id, _), _| *id == member);
        let sending: Vec<ShardId> = sending.map(|((_, shard), _)| shard).collect();
        let lost: Vec<(u64, usize)> = process.inbox.forwarded.extract_if(.., |_, node| *node == to).collect();
        self.control(from, Control::Event(ReplicaEvent::Unreachable { member }));
        sending.into_iter().for_each(|shard| self.on_snapshot_sent(from, member, shard, false));
        lost.into_iter().for_each(|(number, _)| self.conclude(number, Err(history::record::Received::Unknown)));
    }

    /// Breaks a connection later, unless it has broken before.
    pub(crate) fn reset_after(&mut self, from: usize, to: usize, delay: u64) {
        let connection = self.connection(from, to);
        self.after(delay, move |world| {
            if world.connection(from, to) == connection {
                world.reset(from, to);
            }
        });
    }

    /// Breaks the connection from one node to another, and refuses new ones.
    pub(crate) fn reject(&mut self, from: usize, to: usize, length: u64) {
        let link = &mut self.links[from][to];
        link.refused_until = link.refused_until.max(self.time + length);
        self.reset(from, to);
    }

    /// Holds the packets from one node to another, and then delivers them. Neither node notices.
    pub(crate) fn hold(&mut self, from: usize, to: usize, length: u64) {
        let link = &mut self.links[from][to];
        link.blocked_until = link.blocked_until.max(self.time + length);
    }

    /// Blocks the way from one node to another. Nodes notice a long netsplit and close their connections.
    pub(crate) fn block(&mut self, from: usize, to: usize, length: u64) {
        let noticed = 500_000 + self.rng.below(NOTICED_MAX - 500_000);
        self.hold(from, to, length);
        if length > noticed {
            self.reset_after(from, to, noticed);
            if self.rng.one_in(2) {
                self.reset_after(to, from, noticed);
            }
        }
    }
}
