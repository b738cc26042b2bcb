//! Runs the example as three processes and tests agreement, failover and the refusal of foreign nodes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use harness::{PATIENCE, Process, Signal, free_addrs};
use serde_json::Value;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// A node, running or stopped.
struct Node {
    name: &'static str,
    http: SocketAddr,
    peer: SocketAddr,
    data: PathBuf,
    process: Option<Process>,
}

impl Node {
    /// Starts the node with its addresses and further flags.
    fn start(&mut self, flags: &[&str]) {
        let http = self.http.to_string();
        let peer = self.peer.to_string();
        let mut command = Command::new(env!("CARGO_BIN_EXE_hello-cluster"));
        command.args(["--http", &http, "--peer", &peer, "--data"]).arg(&self.data).args(flags);
        self.process = Some(Process::start(command, None).expect("the program starts"));
    }

    fn log(&self) -> String {
        self.process.as_ref().map_or_else(String::new, Process::printed)
    }

    /// `kill -9`.
    fn kill(&mut self) {
        self.process.take().expect("it runs").kill().expect("it can be killed");
    }

    /// SIGTERM; answers the exit code.
    fn terminate(&mut self) -> Option<i32> {
        let mut process = self.process.take().expect("it runs");
        process.signal(Signal::SIGTERM).expect("it can be told");
        process.end(PATIENCE).expect("it ends").status
    }

    fn get(&self, path: &str) -> Option<(u16, String)> {
        ask(self.http, "GET", path, "")
    }

    fn json(&self, path: &str) -> Option<Value> {
        self.get(path).and_then(|(_, body)| serde_json::from_str(&body).ok())
    }

    /// Reads a value consistently, retrying until there is a leader.
    fn read(&self, cluster: &Cluster, path: &str) -> String {
        cluster.eventually(&format!("{} answers {path}", self.name), |_| {
            self.get(path).filter(|(status, _)| *status == 200).map(|(_, body)| body)
        })
    }
}

/// Sends one request on a new connection. Returns `None` if there was no answer.
fn ask(http: SocketAddr, method: &str, path: &str, body: &str) -> Option<(u16, String)> {
    harness::ask(http, method, path, None, body).ok().map(|answer| (answer.status, answer.text()))
}

/// The processes of one test.
struct Cluster {
    folder: tempfile::TempDir,
    nodes: Vec<Node>,
}

impl Cluster {
    /// Starts three nodes and waits until they are ready.
    fn begin() -> Cluster {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let mut cluster = Cluster { folder, nodes: Vec::new() };
        NAMES.into_iter().for_each(|name| cluster.add(name));
        (0..3).for_each(|place| cluster.start_listed(place));
        cluster.ready();
        cluster
    }

    fn add(&mut self, name: &'static str) {
        let addrs = free_addrs(2).expect("ports are free");
        let data = self.folder.path().join(name);
        self.nodes.push(Node { name, http: addrs[0], peer: addrs[1], data, process: None });
    }

    /// Starts a node with the flags that form the cluster.
    fn start_listed(&mut self, place: usize) {
        let list: Vec<String> = self.nodes[..3].iter().map(|node| format!("{}={}", node.name, node.peer)).collect();
        let name = self.nodes[place].name;
        self.nodes[place].start(&["--name", name, "--peers", &list.join(",")]);
    }

    fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.process.is_some())
    }

    fn ready(&self) {
        self.eventually("every node is ready", |cluster| {
            let is_ready = |node: &Node| node.get("/readyz").is_some_and(|(status, _)| status == 200);
            cluster.running().all(is_ready).then_some(())
        });
    }

    /// Checks a condition repeatedly until it holds.
    fn eventually<T>(&self, what: &str, mut look: impl FnMut(&Cluster) -> Option<T>) -> T {
        let found =
            harness::eventually(PATIENCE, || look(self).ok_or_else(|| anyhow::anyhow!("the condition does not hold")));
        found.unwrap_or_else(|_| panic!("{what}: not within {PATIENCE:?}\n{}", self.state()))
    }

    /// Returns the logs of the nodes and the state of their shards.
    fn state(&self) -> String {
        let of_node = |node: &Node| {
            let groups = node.get("/cluster/groups").map(|(_, groups)| groups).unwrap_or_default();
            format!("{}: {groups}\n{}", node.name, node.log())
        };
        self.nodes.iter().map(of_node).collect()
    }

    /// Returns the leader once all running nodes agree on it and it confirms its role.
    fn leader(&self) -> usize {
        self.eventually("all name one leader", |cluster| {
            let names: Vec<Option<String>> = cluster
                .running()
                .map(|node| node.json("/cluster/leader").and_then(|leader| Some(leader["name"].as_str()?.to_owned())))
                .collect();
            let leads = |node: &Node| node.get("/cluster/leader-check").is_some_and(|(status, _)| status == 200);
            let say_so: Vec<&str> = cluster.running().filter(|node| leads(node)).map(|node| node.name).collect();
            let agreed = say_so.len() == 1 && names.iter().all(|name| name.as_deref() == say_so.first().copied());
            say_so.first().filter(|_| agreed).and_then(|name| NAMES.iter().position(|known| known == name))
        })
    }
}

/// Name, incarnation and vote of every member, as seen by one node.
fn members(node: &Node) -> Vec<(String, String, bool)> {
    let nodes = node.json("/cluster/nodes").unwrap_or_default();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let listed = nodes["nodes"].as_array().into_iter().flatten();
    listed.map(|node| (text(&node["name"]), text(&node["id"]), node["voter"] == true)).collect()
}

fn count(node: &Node) -> Option<(u16, String)> {
    ask(node.http, "POST", "/counter", "")
}

/// All nodes agree on the members and on one leader. A value written at a follower can be read at every node. SIGTERM
/// ends a node with exit code 0. A restart needs only the addresses, because the data directory contains the name and
/// the cluster.
#[test]
fn three_nodes_agree_and_restart_without_cluster_flags() {
    let mut cluster = Cluster::begin();
    let leader = cluster.leader();
    let all = members(&cluster.nodes[0]);
    assert_eq!(all.iter().map(|(name, ..)| name.as_str()).collect::<Vec<_>>(), NAMES);
    for node in &cluster.nodes {
        assert_eq!(members(node), all, "{}", node.name);
        assert!(all.iter().all(|(_, _, voter)| *voter));
    }
    let follower = (leader + 1) % 3;
    for expected in 1..=20 {
        assert_eq!(count(&cluster.nodes[follower]), Some((200, expected.to_string())));
    }
    assert_eq!(ask(cluster.nodes[follower].http, "PUT", "/kv/color", "red"), Some((200, "red".into())));
    for node in &cluster.nodes {
        assert_eq!(node.read(&cluster, "/counter"), "20", "{}", node.name);
        assert_eq!(node.read(&cluster, "/kv/color"), "red", "{}", node.name);
        assert_eq!(node.get("/kv/size").map(|(status, _)| status), Some(404));
    }
    for node in &mut cluster.nodes {
        assert_eq!(node.terminate(), Some(0), "{}: {}", node.name, node.log());
    }
    cluster.nodes.iter_mut().for_each(|node| node.start(&[]));
    cluster.ready();
    assert_eq!(count(&cluster.nodes[follower]), Some((200, "21".into())));
    for node in &cluster.nodes {
        assert_eq!(members(node), all, "{}", node.name);
        assert_eq!(node.read(&cluster, "/counter"), "21", "{}", node.name);
    }
}

/// The numbers that a client received, each with the number of preceding requests with an unknown outcome.
#[derive(Default)]
struct Counted {
    answers: Vec<(u64, u64)>,
    unknown: u64,
}

/// Kills the leader while a client counts at another node. A new leader is elected, and the numbers continue without
/// gaps or repeats, except for requests with an unknown outcome.
#[test]
fn a_killed_leader_takes_nothing_with_it() {
    let mut cluster = Cluster::begin();
    let leader = cluster.leader();
    let survivor = (leader + 1) % 3;
    let http = cluster.nodes[survivor].http;
    let stop = Arc::new(AtomicBool::new(false));
    let counted = Arc::new(Mutex::new(Counted::default()));
    let done = stop.clone();
    let shown = counted.clone();
    let client = std::thread::spawn(move || {
        while !done.load(Ordering::Relaxed) {
            let answer = ask(http, "POST", "/counter", "");
            let mut counted = shown.lock().expect("nobody panics with it");
            match answer {
                Some((200, number)) => {
                    let unknown = std::mem::take(&mut counted.unknown);
                    counted.answers.push((number.parse().expect("it is a number"), unknown));
                }
                // The request had no effect.
                Some((503, _)) => {}
                _ => counted.unknown += 1,
            }
        }
    });
    let answers = || counted.lock().expect("nobody panics with it").answers.len();
    cluster.eventually("the client counts", |_| (answers() >= 50).then_some(()));
    cluster.nodes[leader].kill();
    let before = answers();
    cluster.eventually("the client counts on", |_| (answers() >= before + 50).then_some(()));
    stop.store(true, Ordering::Relaxed);
    client.join().expect("the client received only expected answers");
    assert_ne!(cluster.leader(), leader);
    cluster.start_listed(leader);
    cluster.ready();
    let counted = counted.lock().expect("nobody panics with it");
    let mut last = 0;
    for (number, unknown) in &counted.answers {
        let expected = last + 1..=last + 1 + unknown;
        assert!(expected.contains(number), "{number} after {last}, with {unknown} of unknown outcome between");
        last = *number;
    }
    let read: Vec<String> = cluster.nodes.iter().map(|node| node.read(&cluster, "/counter")).collect();
    assert!(read.iter().all(|number| *number == read[0]), "{read:?}");
    let number: u64 = read[0].parse().expect("it is a number");
    assert!((last..=last + counted.unknown).contains(&number), "{number} after {last}");
}

/// The cluster refuses a node with a different label. With the right label, the node becomes a voter.
#[test]
fn another_label_never_enters() {
    let mut cluster = Cluster::begin();
    let join: Vec<String> = cluster.nodes.iter().map(|node| node.peer.to_string()).collect();
    cluster.add("d");
    let flags = ["--name", "d", "--join", &join.join(",")];
    cluster.nodes[3].start(&[flags.as_slice(), &["--label", "another"]].concat());
    let refused = "cluster-token-mismatch";
    cluster.eventually("both sides log the reason", |cluster| {
        cluster.nodes.iter().all(|node| node.log().contains(refused)).then_some(())
    });
    let stranger = &cluster.nodes[3];
    assert_eq!(stranger.get("/readyz/joined").map(|(status, _)| status), Some(503));
    assert_eq!(count(stranger).map(|(status, _)| status), Some(503), "the node has no cluster");
    assert_eq!(stranger.json("/cluster/nodes").expect("it answers")["nodes"][0]["status"], "unjoined");
    for node in &cluster.nodes[..3] {
        assert!(members(node).iter().all(|(name, ..)| NAMES.contains(&name.as_str())), "{}", node.name);
    }
    assert_eq!(cluster.nodes[3].terminate(), Some(0));
    cluster.nodes[3].start(&flags);
    cluster.eventually("it votes", |cluster| {
        let votes = |node: &Node| members(node).iter().any(|(name, _, voter)| name == "d" && *voter);
        cluster.nodes.iter().all(votes).then_some(())
    });
}

/// A node that lost its data directory rejoins under the same name. Its new incarnation takes over the vote of the old
/// one.
#[test]
fn a_wiped_node_returns_under_a_new_incarnation() {
    let mut cluster = Cluster::begin();
    assert_eq!(count(&cluster.nodes[0]), Some((200, "1".into())));
    let before = members(&cluster.nodes[0]);
    cluster.nodes[2].kill();
    std::fs::remove_dir_all(&cluster.nodes[2].data).expect("it can be removed");
    cluster.start_listed(2);
    cluster.eventually("it votes under a new incarnation", |cluster| {
        let is_so = |node: &Node| {
            let now = members(node);
            now.len() == 3 && now[..2] == before[..2] && now[2].0 == "c" && now[2].1 != before[2].1 && now[2].2
        };
        cluster.nodes.iter().all(is_so).then_some(())
    });
    cluster.ready();
    assert_eq!(cluster.nodes[2].read(&cluster, "/counter"), "1");
    assert_eq!(count(&cluster.nodes[2]), Some((200, "2".into())));
}
