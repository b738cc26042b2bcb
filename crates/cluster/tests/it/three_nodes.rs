//! A cluster of three nodes: forming it, writes and reads through any node, the failure of one node and its return.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use base::{Millis, ShardId};
use codeq_cluster::forming::Plan;
use codeq_cluster::{Data, Freshness, Handle, Hooks, Node, NodeConfig, Operations, PeerConfig, Room, Unavailable};
use harness::{PATIENCE, until};

use crate::register::Register;
use crate::time::Time;

pub(crate) const SHARD: ShardId = ShardId(0);
pub(crate) const NAMES: [&str; 3] = ["a", "b", "c"];

/// A limit for requests and leadership transfers, in real time, that only a fault reaches.
pub(crate) const LONG: Millis = Millis(50_000);

pub(crate) struct Three {
    pub(crate) folder: tempfile::TempDir,
    addrs: Vec<SocketAddr>,
    shards: u16,
    leader_wait: Millis,
    pub(crate) time: Time,
    pub(crate) nodes: Vec<Option<Node<Register>>>,
}

/// Returns loopback addresses that stay free until a test uses them.
pub(crate) fn free_addrs(count: usize) -> Vec<SocketAddr> {
    harness::free_addrs(count).expect("ports are free")
}

pub(crate) fn config(folder: &Path, place: usize, addrs: &[SocketAddr]) -> NodeConfig {
    NodeConfig {
        peers: Some(PeerConfig {
            listen: addrs[place],
            advertise: addrs[place].to_string(),
            label: "test".into(),
            secret: Some(Arc::from(*b"secret")),
            tls: None,
            token: None,
            replica: false,
            plan: Plan::List(NAMES.iter().map(|name| name.to_string()).collect()),
            addresses: addrs.iter().map(SocketAddr::to_string).collect(),
            bootstrap: false,
            listed: NAMES.map(Into::into).into(),
            admits_anybody: false,
            promote_lag: 100,
            promote_after: Millis(100),
            health_interval: Millis(200),
            zone: String::new(),
        }),
        segment_bytes: 1 << 20,
        checkpoint_interval: Millis(500),
        checkpoint_log_bytes: 1 << 20,
        inbox_depth: 1024,
        leader_wait: LONG,
        propose_timeout: LONG,
        trailing_log_bytes: 1 << 20,

        // The tests must not depend on the free disk space of this machine.
        disk_low: Room::Bytes(0),
        disk_critical: Room::Bytes(0),
        ..NodeConfig::new(NAMES[place], Data::Directory(folder.join(NAMES[place])))
    }
}

pub(crate) fn start(config: NodeConfig) -> Node<Register> {
    Node::start(config, hooks()).expect("the node starts")
}

pub(crate) fn hooks() -> Hooks<Register> {
    Hooks { prepare: Box::new(|_| {}), observe: Box::new(|_| {}), undelivered: Box::new(|_| Vec::new()) }
}

pub(crate) async fn write(node: &Handle<Register>, line: &str) -> Result<u64, Unavailable> {
    write_to(node, SHARD, line).await
}

pub(crate) async fn write_to(node: &Handle<Register>, shard: ShardId, line: &str) -> Result<u64, Unavailable> {
    let mut operations = Operations::default();
    operations.push(|bytes| bytes.extend_from_slice(line.as_bytes()));
    node.submit(shard, operations, None, None).await.map(|(_, outcomes)| outcomes[0])
}

pub(crate) async fn read(node: &Handle<Register>) -> Vec<String> {
    let asked = node.ask(SHARD, (), Freshness::Linearizable, None, None).await;
    asked.expect("there is a leader").1
}

impl Three {
    pub(crate) async fn begin() -> Three {
        Three::with_shards(1).await
    }

    /// Prepares three nodes without starting them.
    pub(crate) fn prepare() -> Three {
        crate::log();
        let folder = tempfile::tempdir().expect("a folder can be made");
        Three {
            folder,
            addrs: free_addrs(3),
            shards: 1,
            leader_wait: LONG,
            time: Time::start(),
            nodes: vec![None, None, None],
        }
    }

    pub(crate) async fn with_shards(shards: u16) -> Three {
        Three { shards, ..Three::prepare() }.started().await
    }

    /// Starts nodes for a test in which a request waits for a leader in vain. They reject it after 5 s.
    pub(crate) async fn impatient() -> Three {
        Three { leader_wait: Millis(5_000), ..Three::prepare() }.started().await
    }

    async fn started(mut self) -> Three {
        (0..3).for_each(|place| self.start(place));
        self.ready().await;
        self.connected().await;
        self
    }

    pub(crate) fn start(&mut self, place: usize) {
        self.start_with(place, self.config(place));
    }

    pub(crate) fn start_with(&mut self, place: usize, config: NodeConfig) {
        self.nodes[place] = Some(self.start_another(config));
    }

    /// Starts a node that shares the time of the three.
    pub(crate) fn start_another(&self, config: NodeConfig) -> Node<Register> {
        let node = start(NodeConfig { clock: self.time.clock.clone(), ..config });
        self.time.wait_for(node.handle());
        node
    }

    pub(crate) fn node(&self, place: usize) -> &Handle<Register> {
        self.nodes[place].as_ref().expect("it runs").handle()
    }

    pub(crate) async fn ready(&self) {
        for node in self.nodes.iter().flatten() {
            let ready = tokio::time::timeout(PATIENCE, node.handle().ready()).await;
            ready.expect("a cluster of three becomes ready");
        }
    }

    /// Waits until each of the three nodes reaches the other two. A node is ready once it reaches the leader.
    pub(crate) async fn connected(&self) {
        for node in (0..3).map(|place| self.node(place)) {
            let is_connected = || {
                let look = node.inspect();
                look.quorum().reachable == 3 && look.contacts.values().filter(|contact| contact.connected).count() == 2
            };
            eventually("all nodes are connected", is_connected).await;
        }
    }

    pub(crate) async fn stop(&mut self, place: usize) {
        let mut node = self.nodes[place].take().expect("it runs");
        node.handle().stop();
        node.ended().await.expect("it stops without a fault");
    }

    /// Gives a stopped node a new address that the other nodes do not know.
    pub(crate) fn start_elsewhere(&mut self, place: usize) {
        let addr = free_addrs(1)[0];
        let config = self.config(place);
        let peers = PeerConfig {
            listen: addr,
            advertise: addr.to_string(),
            addresses: Vec::new(),
            ..config.peers.expect("it has peers")
        };
        self.start_with(place, NodeConfig { peers: Some(peers), ..config });
    }

    /// Deletes the data directory of a stopped node.
    pub(crate) fn wipe(&self, place: usize) {
        std::fs::remove_dir_all(self.folder.path().join(NAMES[place])).expect("it has a data directory");
    }

    /// The settings of a node.
    pub(crate) fn config(&self, place: usize) -> NodeConfig {
        let Three { shards, leader_wait, .. } = *self;
        NodeConfig { shards, leader_wait, ..config(self.folder.path(), place, &self.addrs) }
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        (0..3).filter(|place| self.nodes[*place].is_some()).collect()
    }

    pub(crate) fn term(&self) -> u64 {
        let terms = self.running().into_iter().map(|place| self.node(place).status().shards[0].consensus.term.0);
        terms.max().expect("one runs")
    }

    pub(crate) fn leader(&self) -> usize {
        let leader = self.nodes.iter().flatten().next().expect("one runs").handle().leader(SHARD);
        let leads = |node: &Option<Node<Register>>| node.as_ref().is_some_and(|node| node.handle().id() == leader);
        self.nodes.iter().position(leads).expect("the leader runs")
    }
}

/// Goal: a new member gets its snapshots from an idle cluster, even if a checkpoint began after the entry that adds the
/// member was written but before it was applied. Method: a checkpoint is due at every write. Only some runs have this
/// order.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_checkpoint_without_the_new_member_is_followed_by_another() {
    let mut three = Three { shards: 2, ..Three::prepare() };
    let eager = |config| NodeConfig { checkpoint_interval: Millis(1), ..config };
    (0..3).for_each(|place| three.start_with(place, eager(three.config(place))));
    three.ready().await;
    let leader = three.leader();
    for place in [(leader + 1) % 3, (leader + 2) % 3] {
        three.stop(place).await;
        three.wipe(place);
        three.start_with(place, eager(three.config(place)));
        let node = three.node(leader);
        let new = three.node(place).id();
        eventually("it votes in every group", || node.status().voters.values().all(|all| all.contains(&new))).await;
        let may_stop = |name: &&str| node.if_stopped(name).is_ok_and(|left| left.decides());
        eventually("the change has ended, and any member may stop", || NAMES.iter().all(may_stop)).await;
    }
}

/// Goal: any node accepts a write and returns it in the next read. After the leader stops, the other two nodes
/// continue. The stopped node catches up after its restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_node_serves_and_one_may_go() {
    let mut three = Three::begin().await;
    let mut expected = Vec::new();
    for round in 0..20 {
        let line = format!("line {round}");
        let count = write(three.node(round % 3), &line).await.expect("it is written");
        expected.push(line);
        assert_eq!(count as usize, expected.len());
        assert_eq!(read(three.node((round + 1) % 3)).await, expected, "a read at any node reflects it");
    }
    let leader = three.leader();
    three.stop(leader).await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    for (round, place) in others.into_iter().cycle().take(10).enumerate() {
        let line = format!("without {leader}, {round}");
        write(three.node(place), &line).await.expect("two of three go on");
        expected.push(line);
    }
    three.start(leader);
    three.ready().await;
    assert_eq!(read(three.node(leader)).await, expected);
    for place in 0..3 {
        three.stop(place).await;
    }
    // Restarts all nodes at the same time from their files.
    (0..3).for_each(|place| three.start(place));
    three.ready().await;
    assert_eq!(read(three.node(0)).await, expected);
}

/// Goal: a node shuts down while clients keep writing through the other nodes and new entries keep arriving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_while_others_write() {
    let mut three = Three::with_shards(16).await;
    let leader = three.leader();
    let (end, ended) = tokio::sync::watch::channel(());
    let writers: Vec<_> = (0..64)
        .map(|writer| {
            let leader = three.node(leader).clone();
            let ended = ended.clone();
            tokio::spawn(async move {
                while ended.has_changed().is_ok() {
                    let written = write_to(&leader, ShardId(writer % 16), &format!("line of {writer}")).await;
                    written.expect("two of three go on");
                }
            })
        })
        .collect();
    let stopped = tokio::time::timeout(PATIENCE, three.stop((leader + 1) % 3)).await;
    drop(end);
    for writer in writers {
        writer.await.expect("no write fails");
    }
    stopped.expect("a stop does not wait until nobody writes any more");
}

/// Goal: a node that was offline for longer than the retained log receives a snapshot and catches up, while the others
/// continue.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_was_away_too_long_gets_a_snapshot() {
    let mut three = Three::begin().await;
    let away = (three.leader() + 1) % 3;
    let here = three.leader();
    three.stop(away).await;
    // More than the log retains for members that are behind.
    let long = "x".repeat(20_000);
    let mut written = 0;
    while written < 4 << 20 {
        write(three.node(here), &long).await.expect("two of three go on");
        written += long.len();
    }
    eventually("a checkpoint covers what was written", || {
        let look = three.node(here).inspect();
        look.shards[0].checkpoint == look.shards[0].applied && look.shards[0].consensus.first > base::Index(50)
    })
    .await;
    write(three.node(here), "last").await.expect("two of three go on");
    three.start(away);
    three.ready().await;
    let everything = read(three.node(here)).await;
    assert_eq!(read(three.node(away)).await, everything);
    let look = three.node(away).inspect();
    assert!(look.shards[0].checkpoint > base::Index(100), "it has begun with a snapshot: {look:?}");
    // Restarts from its own files.
    three.stop(away).await;
    three.start(away);
    three.ready().await;
    assert_eq!(read(three.node(away)).await, everything);
}

/// Goal: a cluster grows from one node to three under load. New nodes join as learners and become voters. Then the
/// first node can stop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_grows_to_three() {
    let mut three = Three::prepare();
    let of = |three: &Three, place: usize| {
        let mut config = config(three.folder.path(), place, &three.addrs);
        let peers = config.peers.as_mut().expect("it has peers");
        peers.plan = if place == 0 { Plan::List([NAMES[0].to_string()].into()) } else { Plan::Join };
        peers.addresses = vec![three.addrs[0].to_string()];
        peers.admits_anybody = true;
        config
    };
    three.start_with(0, of(&three, 0));
    three.ready().await;
    // Writes continue throughout the test, and none may fail.
    let first = three.node(0).clone();
    let (end, mut ended) = tokio::sync::oneshot::channel::<()>();
    let writer = tokio::spawn(async move {
        let mut written: Vec<String> = Vec::new();
        while ended.try_recv().is_err() {
            let line = written.len().to_string();
            write(&first, &line).await.expect("it is written");
            written.push(line);
        }
        written
    });
    for place in 1..3 {
        three.start_with(place, of(&three, place));
        let votes = |node: &Handle<Register>| node.members().configuration.voters.len() == place + 1;
        eventually("the newcomer votes", || votes(three.node(0)) && votes(three.node(place))).await;
    }
    three.ready().await;
    until("writes have continued", || read(three.node(0)), |lines| lines.len() > 10).await;
    end.send(()).expect("the writer has not failed");
    let mut expected = writer.await.expect("no write has failed");

    for place in 0..3 {
        assert_eq!(read(three.node(place)).await, expected);
    }
    three.stop(0).await;
    write(three.node(1), "without the first").await.expect("two of three go on");
    expected.push("without the first".into());
    assert_eq!(read(three.node(2)).await, expected);
}

/// Waits until `is_so` is true.
pub(crate) async fn eventually(what: &str, mut is_so: impl FnMut() -> bool) {
    until(what, || std::future::ready(is_so()), |is_so| *is_so).await;
}

/// Goal: a member knows the maximum age of its state while it has contact with a leader, and not without one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_knows_how_long_ago_it_heard_from_its_leader() {
    let mut three = Three::begin().await;
    for place in 0..3 {
        let node = three.node(place).clone();

        let fresh = || node.contact_age(SHARD).is_some_and(|age| age < Millis(10_000));
        eventually("contact", fresh).await;
    }
    three.stop(0).await;
    three.stop(1).await;
    let last = three.node(2).clone();
    eventually("no leader", || last.contact_age(SHARD).is_none()).await;
}
