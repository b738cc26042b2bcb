//! Builds the settings of a node from defaults and checks that they are consistent. [`NodeConfig`] has all settings.
//!
//! A node without peers that stores its data in memory: `Node::<M>::builder(Data::Memory).name("a").start()`. One of
//! three nodes that form a cluster:
//!
//! ```no_run
//! # use codeq_cluster::{Data, Node, Operations, Simple, SimpleMachine};
//! # fn start<M: SimpleMachine>() -> Result<(), codeq_cluster::StartError> {
//! let node = Node::<Simple<M>>::builder(Data::Directory("data".into()))
//!     .name("a")
//!     .peers([("a", "10.0.0.1:7000"), ("b", "10.0.0.2:7000"), ("c", "10.0.0.3:7000")])
//!     .secret(b"known to these three")
//!     .start()?;
//! # Ok(())
//! # }
//! ```
//!
//! The settings can stay the same on every start. Once the data directory belongs to a cluster, the node ignores the
//! settings that form a cluster. Addresses and timeouts always come from the settings.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use base::machine::StateMachine;
use base::{Millis, ShardId, limits};
use replica::forming::{FOUNDERS_MAX, Plan};
use replica::{Operations, Reply};
use storage::identity::recorded;
use tls::PeerTls;

use crate::clock::Clock;
use crate::config::{Data, Durability, Hooks, NodeConfig, PeerConfig, StartOptions};
use crate::errors::StartError;
use crate::membership::tokens::JoinSecret;
use crate::start::node::Node;

/// Settings of a node before its start. Created by [`Node::builder`].
pub struct Builder<S: StateMachine> {
    config: NodeConfig,
    hooks: Hooks<S>,
    options: StartOptions,
    name: Option<String>,
    listen: Option<SocketAddr>,
    advertise: Option<String>,
    /// Name and address of each founding node.
    peers: Vec<(String, String)>,
    expected: Option<usize>,
    join: Vec<String>,
    label: String,
    secret: Option<Arc<[u8]>>,
    token: Option<JoinSecret>,
    replica: bool,
    tls: Option<Arc<PeerTls>>,
    admits_anybody: bool,
}

impl<S: StateMachine> Node<S> {
    /// Creates a builder with default settings for a node that stores its data in `data`.
    pub fn builder(data: Data) -> Builder<S> {
        Builder::new(data)
    }
}

impl<S: StateMachine> Builder<S> {
    fn new(data: Data) -> Builder<S> {
        Builder {
            config: NodeConfig::new("", data),
            hooks: Hooks::default(),
            options: StartOptions::default(),
            name: None,
            listen: None,
            advertise: None,
            peers: Vec::new(),
            expected: None,
            join: Vec::new(),
            label: "cluster".into(),
            secret: None,
            token: None,
            replica: false,
            tls: None,
            admits_anybody: false,
        }
    }

    /// Sets the node's name, unique in its cluster: 1-63 of `[A-Za-z0-9._-]`. Default: the name in the data directory.
    /// A new data directory requires a name.
    #[must_use]
    pub fn name(mut self, name: &str) -> Self {
        self.name = Some(name.into());
        self
    }

    /// Sets the address on which the node accepts peer connections. Port 0 selects a free port. Default: the address of
    /// the node's own entry in [`peers`](Builder::peers). Without either, the node runs without peers.
    #[must_use]
    pub fn listen(mut self, addr: SocketAddr) -> Self {
        self.listen = Some(addr);
        self
    }

    /// Sets the peer address that the node announces: `host:port`. Default: the node's own entry in
    /// [`peers`](Builder::peers), otherwise the listen address.
    #[must_use]
    pub fn advertise(mut self, address: &str) -> Self {
        self.advertise = Some(address.into());
        self
    }

    /// Sets the URL under which clients reach the node.
    #[must_use]
    pub fn url(mut self, url: &str) -> Self {
        self.config.url = url.into();
        self
    }

    /// Forms a cluster with these nodes once all of them are reachable. Each entry is a name and `host:port`. The list
    /// includes this node and must be the same on every node.
    #[must_use]
    pub fn peers<N: Into<String>, A: Into<String>>(mut self, peers: impl IntoIterator<Item = (N, A)>) -> Self {
        self.peers = peers.into_iter().map(|(name, address)| (name.into(), address.into())).collect();
        self
    }

    /// Forms a cluster of `nodes` nodes, including this one, that find each other through the addresses in
    /// [`join`](Builder::join).
    #[must_use]
    pub fn expect(mut self, nodes: usize) -> Self {
        self.expected = Some(nodes);
        self
    }

    /// Joins the cluster of the nodes at these addresses: `host:port`. The node retries until it is admitted. The list
    /// may include its own address.
    #[must_use]
    pub fn join<A: Into<String>>(mut self, addresses: impl IntoIterator<Item = A>) -> Self {
        self.join = addresses.into_iter().map(Into::into).collect();
        self
    }

    /// Sets the label of the cluster. Nodes with different labels do not connect. The label is not a secret.
    #[must_use]
    pub fn label(mut self, label: &str) -> Self {
        self.label = label.into();
        self
    }

    /// Sets the shared secret with which peers authenticate each other. A node that has the secret can join the
    /// cluster.
    #[must_use]
    pub fn secret(mut self, secret: &[u8]) -> Self {
        self.secret = Some(secret.into());
        self
    }

    /// Sets a further secret that peers may prove. To change the secret without an outage, restart the nodes one by one
    /// three times: with the new secret here, then with the two secrets exchanged, then without the old one. A cluster
    /// without a secret gets its first one in the same way.
    #[must_use]
    pub fn accepted_secret(mut self, secret: &[u8]) -> Self {
        self.options.accepted_secret = Some(secret.into());
        self
    }

    /// Sets the join token with which the node requests admission.
    #[must_use]
    pub fn token(mut self, token: JoinSecret) -> Self {
        self.token = Some(token);
        self
    }

    /// Joins as a learner, which replicates the log and does not vote until an operator promotes it.
    #[must_use]
    pub fn replica(mut self) -> Self {
        self.replica = true;
        self
    }

    /// Encrypts peer connections with TLS. All members must use TLS. A node with a certificate of the authority can
    /// join the cluster.
    #[must_use]
    pub fn tls(mut self, tls: Arc<PeerTls>) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Admits every node with the same label, without a secret. Use this only in trusted networks.
    #[must_use]
    pub fn admit_anybody(mut self) -> Self {
        self.admits_anybody = true;
        self
    }

    /// Sets the number of Raft groups, 1 to 64, each with its own state machine. Fixed when the data directory is
    /// created. Default: 1.
    #[must_use]
    pub fn shards(mut self, shards: u16) -> Self {
        self.config.shards = shards;
        self
    }

    /// Sets when the node acknowledges an operation. Default: after it is synced to disk.
    #[must_use]
    pub fn durability(mut self, durability: Durability) -> Self {
        self.config.durability = durability;
        self
    }

    /// Sets the election timeout and the heartbeat interval. The actual election timeout is random, from `election` to
    /// twice `election`. `heartbeat` is at most a fifth of `election`. Default: 500 ms and 100 ms.
    #[must_use]
    pub fn timeouts(mut self, election: Millis, heartbeat: Millis) -> Self {
        (self.config.election_timeout, self.config.heartbeat) = (election, heartbeat);
        self
    }

    /// Sets how long a request waits for a leader before the node rejects it. Default: 2 s.
    #[must_use]
    pub fn leader_wait(mut self, longest: Millis) -> Self {
        self.config.leader_wait = longest;
        self
    }

    /// Sets how long a request waits until its entry is applied. After that its outcome is unknown. Default: 10 s.
    #[must_use]
    pub fn propose_timeout(mut self, longest: Millis) -> Self {
        self.config.propose_timeout = longest;
        self
    }

    /// Sets the clock for the node's decisions, such as [`Clock::manual`] in a test. Default: the machine's clocks.
    #[must_use]
    pub fn clock(mut self, clock: Clock) -> Self {
        self.config.clock = clock;
        self
    }

    /// Sets a hook that applies local settings to a state machine after a restore. These settings must not change the
    /// result of operations.
    #[must_use]
    pub fn prepare(mut self, prepare: impl Fn(&mut S) + Send + 'static) -> Self {
        self.hooks.prepare = Box::new(prepare);
        self
    }

    /// Sets a hook that receives the signals of applied entries.
    #[must_use]
    pub fn observe(mut self, observe: impl FnMut(&mut Vec<S::Signal>) + Send + 'static) -> Self {
        self.hooks.observe = Box::new(observe);
        self
    }

    /// Sets a hook that returns the operations to propose when a reply cannot be delivered because the client has
    /// disconnected.
    #[must_use]
    pub fn undelivered(
        mut self,
        undo: impl Fn(Reply<S>) -> Vec<(ShardId, Operations)> + Send + Sync + 'static,
    ) -> Self {
        self.hooks.undelivered = Box::new(undo);
        self
    }

    /// Starts the node. On return, the node has locked its data directory and accepts peer connections. It loads its
    /// data and connects to its peers in the background; see [`Handle::ready`](crate::Handle::ready).
    ///
    /// # Errors
    /// The settings conflict, the data directory is not usable, or the address is in use.
    pub fn start(self) -> Result<Node<S>, StartError> {
        let options = self.options.clone();
        let (config, hooks) = self.into_config()?;
        Node::start_with(config, hooks, options)
    }

    /// Checks the settings and converts them to the configuration of the node.
    fn into_config(mut self) -> Result<(NodeConfig, Hooks<S>), StartError> {
        self.config.name_is_given = self.name.is_some();
        self.config.name = match (self.name.take(), &self.config.data) {
            (Some(name), _) => name,
            (None, Data::Directory(path)) => {
                let recorded = recorded(path).map_err(StartError::Storage)?;
                let unnamed = || format!("the data directory {} is new: set a node name", path.display());
                recorded.ok_or_else(unnamed).map_err(StartError::Settings)?.node
            }
            (None, Data::Memory) => return refuse("a node with in-memory storage requires a name"),
        };
        self.check()?;
        self.config.peers = self.meeting()?;
        Ok((self.config, self.hooks))
    }

    fn check(&self) -> Result<(), StartError> {
        let NodeConfig { name, shards, election_timeout, heartbeat, .. } = &self.config;
        let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        if name.is_empty() || name.len() > 63 || !name.bytes().all(plain) {
            return refuse(format!("invalid node name {name:?}: use 1 to 63 letters, digits, `.`, `_` or `-`"));
        }
        if !(1..=limits::SHARDS_MAX).contains(shards) {
            return refuse(format!("invalid number of shards {shards}: use 1 to {}", limits::SHARDS_MAX));
        }
        if heartbeat.0 == 0 || heartbeat.0 > election_timeout.0 / 5 {
            return refuse(format!(
                "the heartbeat must be between 1 ms and a fifth of the election timeout of {} ms, not {} ms",
                election_timeout.0, heartbeat.0
            ));
        }
        let names: BTreeSet<&str> = self.peers.iter().map(|(name, _)| name.as_str()).collect();
        let addresses: BTreeSet<&str> = self.peers.iter().map(|(_, address)| address.as_str()).collect();
        if names.len() < self.peers.len() || addresses.len() < self.peers.len() {
            return refuse("the list of peers contains a duplicate name or address");
        }
        if !self.peers.is_empty() && !names.contains(name.as_str()) {
            return refuse(format!(
                "this node, {name}, is missing from the list of peers: {}",
                names.into_iter().collect::<Vec<_>>().join(", ")
            ));
        }
        if !self.peers.is_empty() && self.expected.is_some() {
            return refuse("peers and expect cannot be combined; set only one of them");
        }
        let founders = self.expected.unwrap_or(self.peers.len().max(1));
        if !(1..=FOUNDERS_MAX).contains(&founders) {
            return refuse(format!(
                "invalid number of founding nodes {founders}: use 1 to {FOUNDERS_MAX}; more nodes can join later"
            ));
        }
        Ok(())
    }

    /// Derives the peer settings. `None`: the node runs without peers.
    fn meeting(&mut self) -> Result<Option<PeerConfig>, StartError> {
        let name = &self.config.name;
        let own = self.peers.iter().find(|(peer, _)| peer == name).map(|(_, address)| address.clone());
        let listen = match (self.listen, &own) {
            (Some(listen), _) => listen,
            (None, Some(address)) => listener(address)?,
            (None, None) if self.join.is_empty() && self.expected.is_none() && self.advertise.is_none() => {
                return Ok(None);
            }
            (None, None) => {
                return refuse("a node in a multi-node cluster requires an address to listen on for peers");
            }
        };
        let advertise = match self.advertise.take().or(own) {
            Some(address) => address,
            None if listen.ip().is_unspecified() => {
                return refuse(format!("peers cannot reach {listen}: set advertise to a reachable address"));
            }
            None => listen.to_string(),
        };
        let unspecified = |address: &SocketAddr| address.ip().is_unspecified();
        if advertise.parse().as_ref().is_ok_and(unspecified) {
            return refuse(format!(
                "peers cannot reach {advertise}: set advertise to an address or host name of this machine"
            ));
        }
        let plan = match (self.expected, self.join.is_empty()) {
            (Some(expected), _) => Plan::Expect(expected),
            (None, _) if !self.peers.is_empty() => {
                Plan::List(self.peers.iter().map(|(name, _)| name.clone()).collect())
            }
            (None, true) => Plan::List([name.clone()].into()),
            (None, false) => Plan::Join,
        };
        let addresses = self.peers.iter().map(|(_, address)| address).chain(&self.join);
        Ok(Some(PeerConfig {
            listen,
            advertise,
            label: self.label.clone(),
            secret: self.secret.clone(),
            tls: self.tls.clone(),
            token: self.token.clone(),
            replica: self.replica,
            plan,
            addresses: addresses.cloned().collect(),
            bootstrap: false,
            listed: self.peers.iter().map(|(name, _)| name.clone()).collect(),
            admits_anybody: self.admits_anybody,
            promote_lag: 1_000,
            promote_after: Millis(1_000),
            health_interval: Millis(5_000),
            zone: String::new(),
        }))
    }
}

fn refuse<T>(what: impl Into<String>) -> Result<T, StartError> {
    Err(StartError::Settings(what.into()))
}

/// The listen address for an announced address: the same address, or, for a host name, its port on all interfaces.
fn listener(address: &str) -> Result<SocketAddr, StartError> {
    if let Ok(addr) = address.parse() {
        return Ok(addr);
    }
    let port = address.rsplit_once(':').and_then(|(host, port)| port.parse().ok().filter(|_| !host.is_empty()));
    match port {
        Some(port) => Ok(SocketAddr::from(([0, 0, 0, 0], port))),
        None => refuse(format!("invalid peer address {address:?}: use host:port")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simple::{Nothing, Simple};

    fn builder() -> Builder<Simple<Nothing>> {
        Node::builder(Data::Memory).name("a")
    }

    fn config(builder: Builder<Simple<Nothing>>) -> Result<NodeConfig, String> {
        builder.into_config().map(|(config, _)| config).map_err(|error| error.to_string())
    }

    fn meeting(builder: Builder<Simple<Nothing>>) -> PeerConfig {
        config(builder).expect("it goes together").peers.expect("it meets others")
    }

    fn addr(text: &str) -> SocketAddr {
        text.parse().expect("it is an address")
    }

    /// Goal: the peer settings follow from the few settings that are given.
    #[test]
    fn settings_say_how_a_node_meets_others() {
        assert!(config(builder()).expect("it goes together").peers.is_none());
        let founds_alone = meeting(builder().listen(addr("127.0.0.1:7000")));
        assert_eq!(founds_alone.plan, Plan::List(["a".into()].into()));
        assert_eq!(founds_alone.advertise, "127.0.0.1:7000");
        let listed = meeting(builder().peers([("a", "node-a:7000"), ("b", "node-b:7000")]));
        assert_eq!(listed.plan, Plan::List(["a".into(), "b".into()].into()));
        assert_eq!((listed.listen, listed.advertise.as_str()), (addr("0.0.0.0:7000"), "node-a:7000"));
        assert_eq!(listed.addresses, ["node-a:7000", "node-b:7000"]);
        let exact = meeting(builder().peers([("a", "10.0.0.1:7000"), ("b", "10.0.0.2:7000")]));
        assert_eq!(exact.listen, addr("10.0.0.1:7000"));
        let joins = meeting(builder().listen(addr("10.0.0.4:7000")).join(["10.0.0.1:7000"]));
        assert_eq!((joins.plan, joins.addresses), (Plan::Join, vec!["10.0.0.1:7000".into()]));
        let expects =
            meeting(builder().listen(addr("[::]:7000")).advertise("node-a:7000").join(["nodes:7000"]).expect(3));
        assert_eq!(expects.plan, Plan::Expect(3));
    }

    /// Goal: conflicting settings are rejected with one sentence, before the node changes any file.
    #[test]
    fn what_does_not_go_together_is_refused() {
        let pair = [("a", "x:1"), ("b", "y:1")];
        let cases = [
            (builder().name("a b"), "invalid node name"),
            (builder().shards(0), "invalid number of shards 0: use 1 to 64"),
            (builder().timeouts(Millis(400), Millis(100)), "the heartbeat must be"),
            (builder().name("c").peers(pair), "c, is missing from the list of peers: a, b"),
            (builder().peers([("a", "x:1"), ("b", "x:1")]), "duplicate name or address"),
            (builder().peers(pair).expect(2), "cannot be combined"),
            (builder().listen(addr("127.0.0.1:0")).expect(0), "invalid number of founding nodes 0: use 1 to 9"),
            (builder().peers([("a", "nowhere"), ("b", "y:1")]), "invalid peer address"),
            (builder().join(["x:1"]), "requires an address to listen on"),
            (builder().listen(addr("0.0.0.0:7000")), "set advertise to a reachable address"),
            (builder().listen(addr("[::1]:7000")).advertise("0.0.0.0:7000"), "peers cannot reach 0.0.0.0:7000"),
            (Node::builder(Data::Memory), "a node with in-memory storage requires a name"),
        ];
        for (builder, expected) in cases {
            let refused = config(builder).expect_err(expected);
            assert!(refused.contains(expected), "{refused}");
        }
    }

    /// Goal: the name is optional for an existing data directory, and required for a new one.
    #[test]
    fn a_data_directory_knows_the_name() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let data = Data::Directory(folder.path().join("data"));
        let unnamed = || config(Node::builder(data.clone()));
        assert!(unnamed().expect_err("it is new").contains("set a node name"));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("it can be made");
        let node = Node::<Simple<Nothing>>::builder(data.clone()).name("a").start().expect("it starts");
        runtime.block_on(node.shut_down()).expect("it stops");
        let known = unnamed().expect("it is known");
        assert_eq!((known.name.as_str(), known.name_is_given), ("a", false));
    }
}
