//! Three nodes as three processes, and operations on them.

pub(crate) mod ailments;
pub(crate) mod links;
mod names;

use std::net::{SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use harness::{
    Answer, Client, End, Folder, PATIENCE, Process, Server, Signal, eventually, free_addrs, printed, target,
};
use serde_json::{Value, json};

pub use crate::cluster::ailments::Ailments;
use crate::cluster::ailments::Preload;
use crate::cluster::links::Links;
pub(crate) use crate::cluster::names::NAMES;
pub use crate::cluster::names::NODES;
use crate::disks::Disk;

/// Entries that a member may lack and still count as caught up.
const LAG_MAX: u64 = 500;

/// Small segments and frequent checkpoints, so that faults also hit these. Short retries, so that the final drain is
/// short.
pub(crate) const OPTIONS: &[&str] = &[
    "--storage-segment-bytes",
    "4MiB",
    "--storage-checkpoint-interval",
    "1s",
    "--queue-backoff-policy",
    "fixed",
    "--queue-backoff-base",
    "500ms",
];

/// An election timeout that no stall of a busy machine reaches.
pub(crate) const STEADY_ELECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Three nodes of one cluster.
pub struct Cluster {
    /// Declared first, so that the nodes end before their disks are unmounted and the folder is deleted.
    nodes: Vec<Node>,
    /// Empty without [`Cluster::mount_disks`].
    pub(crate) disks: Vec<Disk>,
    folder: Folder,
    logs: PathBuf,
    ports: Ports,
    /// Whether the nodes start with a list of all members. If not, `codeq join` connects them.
    is_listed: bool,
    /// Whether the nodes watch their free disk space, as they do by default.
    pub(crate) has_disk_thresholds: bool,
    /// Whether the nodes start with [`STEADY_ELECTION_TIMEOUT`].
    is_steady: bool,
    options: Vec<String>,
    /// The proxies between the nodes, for scenarios that cut connections.
    pub(crate) links: Option<Links>,
    preload: Option<Preload>,
}

/// Reserves TCP ports against the clusters of other tests, also while no node listens on them: each cluster holds the
/// UDP ports with the same numbers.
#[derive(Default)]
struct Ports(Vec<UdpSocket>);

impl Ports {
    fn reserve(&mut self, count: usize) -> Result<Vec<SocketAddr>> {
        let mut reserve_one = || {
            let addr = free_addrs(1)?[0];
            self.0.push(UdpSocket::bind(addr)?);
            Ok(addr)
        };
        (0..count).map(|_| eventually(PATIENCE, &mut reserve_one)).collect()
    }
}

struct Node {
    codeq: PathBuf,
    http: SocketAddr,
    /// Address on which the node listens for peers.
    raft: SocketAddr,
    /// Address that the node announces to its peers.
    reach: SocketAddr,
    data: PathBuf,
    server: Option<Server>,
    paused: bool,
}

/// The state of group 0 as a node reports it.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(crate) role: String,
    pub(crate) term: u64,
    /// Whether the node leads and accepts writes.
    pub(crate) ready: bool,
    /// The logs of the members. Empty on followers.
    members: Vec<MemberLog>,
    /// Whether the node is a voter.
    pub(crate) voter: bool,
}

/// What a leader knows of a member's log.
#[derive(Clone, Debug)]
struct MemberLog {
    /// The entries that the member lacks.
    lag: u64,
    /// Whether the leader knows where the log ends.
    is_known: bool,
}

impl Cluster {
    /// Prepares three nodes without starting them.
    ///
    /// # Errors
    /// Fails if the folder cannot be created or no ports are free.
    pub fn new(codeq: &Path, scenario: &str, proxied: bool) -> Result<Cluster> {
        let folder = Folder::new(&format!("faults-{scenario}"))?;
        let logs = Cluster::logs(scenario);
        // Delete the logs of the previous run.
        let _ = std::fs::remove_dir_all(&logs);
        std::fs::create_dir_all(&logs)?;
        let mut reserved = Ports::default();
        let ports = reserved.reserve(NODES * 3)?;
        let nodes = (0..NODES).map(|place| Node {
            codeq: codeq.to_owned(),
            http: ports[place],
            raft: ports[NODES + place],
            reach: ports[NODES * if proxied { 2 } else { 1 } + place],
            data: folder.within(NAMES[place]),
            server: None,
            paused: false,
        });
        let nodes: Vec<Node> = nodes.collect();
        let links = match proxied {
            true => Some(Links::start(&nodes.iter().map(|node| (node.reach, node.raft)).collect::<Vec<_>>())?),
            false => None,
        };
        let options = OPTIONS.iter().map(|option| (*option).to_owned()).collect();
        Ok(Cluster {
            disks: Vec::new(),
            folder,
            logs,
            nodes,
            ports: reserved,
            is_steady: false,
            is_listed: true,
            has_disk_thresholds: false,
            options,
            links,
            preload: None,
        })
    }

    /// The folder of the nodes' logs in a scenario.
    pub(crate) fn logs(scenario: &str) -> PathBuf {
        target().join("faults").join(scenario)
    }

    /// Keeps the default settings.
    pub fn with_defaults(mut self) -> Cluster {
        self.options.clear();
        self
    }

    /// Starts the nodes so that [`Cluster::afflict`] works.
    ///
    /// # Errors
    /// Fails without a C compiler.
    pub fn with_ailments(mut self) -> Result<Cluster> {
        self.preload = Some(Preload::build(&self.folder)?);
        Ok(self)
    }

    /// Sets the ailments of a node. They outlast its process.
    ///
    /// # Errors
    /// Fails without [`Cluster::with_ailments`].
    pub fn afflict(&self, place: usize, ailments: Ailments) -> Result<()> {
        self.preload.as_ref().context("the cluster was started without ailments")?.set(place, ailments)
    }

    /// Returns how often the processes of a node have logged `text`.
    pub(crate) fn logged(&self, place: usize, text: &str) -> Result<usize> {
        Ok(String::from_utf8_lossy(&std::fs::read(self.log(place))?).matches(text).count())
    }

    /// The file with the output of a node.
    pub(crate) fn log(&self, place: usize) -> PathBuf {
        self.logs.join(NAMES[place]).with_extension("log")
    }

    /// Prevents elections that a stall of the machine causes. A leader whose process ends is still replaced at once.
    pub fn steady(mut self) -> Cluster {
        self.is_steady = true;
        self
    }

    /// Kills all nodes and starts them again, with the default election timeout.
    pub(crate) fn restart_all(&mut self) -> Result<()> {
        (0..NODES).try_for_each(|place| self.kill(place))?;
        self.is_steady = false;
        self.start_all()
    }

    /// Returns addresses that no other cluster uses.
    pub(crate) fn free_addrs(&mut self, count: usize) -> Result<Vec<SocketAddr>> {
        self.ports.reserve(count)
    }

    /// Keeps only the first node, as a server without peers.
    pub(crate) fn single(mut self) -> Cluster {
        self.nodes.truncate(1);
        self
    }

    /// Starts the nodes without a list of members, for `codeq join`.
    pub fn not_listed(mut self) -> Cluster {
        self.is_listed = false;
        self
    }

    /// Adds a setting for all nodes that start from now on.
    pub fn option(&mut self, flag: &str, value: &str) {
        self.options.extend([flag.to_owned(), value.to_owned()]);
    }

    /// Gives each node a disk of its own. Requires root.
    pub(crate) fn mount_disks(&mut self, bytes: u64) -> Result<()> {
        let mount = |node: &Node| Disk::mount(node.data.clone(), bytes);
        self.disks = self.nodes.iter().map(mount).collect::<Result<_>>()?;
        self.nodes.iter_mut().for_each(|node| node.data.push("data"));
        Ok(())
    }

    /// Returns the address on which a node listens for peers, and the address that it announces to them.
    pub fn peer_addrs(&self, place: usize) -> (SocketAddr, SocketAddr) {
        (self.nodes[place].raft, self.nodes[place].reach)
    }

    /// Sets both peer addresses, effective at the next start.
    pub(crate) fn set_peer_addrs(&mut self, place: usize, listens: SocketAddr, announces: SocketAddr) {
        self.nodes[place].raft = listens;
        self.nodes[place].reach = announces;
    }

    pub(crate) fn data(&self, place: usize) -> &Path {
        &self.nodes[place].data
    }

    /// Returns the proxies between the nodes.
    pub(crate) fn links(&self) -> Result<&Links> {
        self.links.as_ref().context("the cluster was started without proxies")
    }

    pub(crate) fn folder(&self) -> &Folder {
        &self.folder
    }

    /// Starts all nodes that are not running and waits until they are ready.
    ///
    /// # Errors
    /// Fails if a node does not start.
    pub fn start_all(&mut self) -> Result<()> {
        (0..NODES)
            .filter(|place| self.nodes[*place].server.is_none())
            .collect::<Vec<_>>()
            .into_iter()
            .try_for_each(|place| self.spawn(place))?;
        (0..NODES).try_for_each(|place| self.wait_until_ready(place))?;
        self.wait_until_whole()
    }

    /// Starts a node without waiting. The flags are the same at every start.
    ///
    /// # Errors
    /// Fails if the binary cannot be started.
    pub fn spawn(&mut self, place: usize) -> Result<()> {
        self.spawn_as(place, Command::new(self.program(place)), &[])
    }

    /// Starts a node with a `command` that ends with its program, and with additional `options`.
    ///
    /// # Errors
    /// Fails if the command cannot be started.
    pub(crate) fn spawn_as(&mut self, place: usize, mut command: Command, options: &[&str]) -> Result<()> {
        self.arguments(&mut command, place);
        command.args(options);
        self.preload.iter().for_each(|preload| preload.add_to(&mut command, place));
        let log = self.log(place);
        let node = &mut self.nodes[place];
        node.server = Some(Server::at(Process::start(command, Some(&log))?, node.http));
        node.paused = false;
        Ok(())
    }

    /// The `codeq` binary of a node.
    pub(crate) fn program(&self, place: usize) -> &Path {
        &self.nodes[place].codeq
    }

    /// Sets the binary of a node, for its next start and for the commands that are sent to it.
    pub(crate) fn install(&mut self, place: usize, codeq: &Path) {
        self.nodes[place].codeq = codeq.to_owned();
    }

    /// Appends the arguments of a node to `command`.
    fn arguments(&self, command: &mut Command, place: usize) {
        let node = &self.nodes[place];
        command.args(["serve", "--http-addr", &node.http.to_string()]);
        if !self.has_disk_thresholds {
            // The free space of this machine's disk must not affect the test.
            command.args(["--disk-low", "0", "--disk-critical", "0"]);
        }
        command.arg("--data-dir").arg(&node.data).args(&self.options);
        if self.nodes.len() == 1 {
            return;
        }
        let list: Vec<String> =
            NAMES.iter().zip(&self.nodes).map(|(name, node)| format!("{name}={}", node.reach)).collect();
        command.args(["--node-id", NAMES[place]]);
        match self.is_listed {
            true => command.args(["--initial-cluster", &list.join(",")]),
            false => command.args(["--bootstrap-expect", &NODES.to_string()]),
        };
        command.args(["--public-url", &format!("http://{}", node.http)]);
        command.args(["--raft-addr", &node.raft.to_string(), "--raft-advertise", &node.reach.to_string()]);
        if self.is_steady {
            command.args(["--election-timeout", &format!("{}s", STEADY_ELECTION_TIMEOUT.as_secs())]);
        }
    }

    fn server(&mut self, place: usize) -> Result<&mut Server> {
        self.nodes[place].server.as_mut().with_context(|| format!("{} is not running", NAMES[place]))
    }

    /// Waits until a node is ready.
    ///
    /// # Errors
    /// Fails if the node exits or does not become ready in time.
    pub fn wait_until_ready(&mut self, place: usize) -> Result<()> {
        self.server(place)?.wait_until_ready()
    }

    /// Fails with the last words of a node that has exited by itself.
    pub(crate) fn check_running(&mut self) -> Result<()> {
        for (name, node) in NAMES.iter().zip(&mut self.nodes) {
            let Some(Server { process, .. }) = &mut node.server else { continue };
            ensure!(!process.has_ended()?, "{name} has exited: {}", process.lines().pop().unwrap_or_default());
        }
        Ok(())
    }

    /// Sends SIGKILL to a node.
    ///
    /// # Errors
    /// Fails if the node is not running.
    pub fn kill(&mut self, place: usize) -> Result<()> {
        let server = self.nodes[place].server.take().with_context(|| format!("{} is not running", NAMES[place]))?;
        server.process.kill()
    }

    /// Sends SIGTERM to a node.
    ///
    /// # Errors
    /// Fails if the node is not running.
    pub fn terminate(&mut self, place: usize) -> Result<()> {
        self.server(place)?.process.signal(Signal::SIGTERM)
    }

    /// Sends SIGTERM to a node, and waits until it has exited with status 0.
    pub(crate) fn stop(&mut self, place: usize) -> Result<()> {
        self.terminate(place)?;
        self.wait_until_stopped(place)
    }

    /// Waits until a node has exited after SIGTERM.
    ///
    /// # Errors
    /// Fails if the node does not exit, or exits with a status other than 0.
    pub fn wait_until_stopped(&mut self, place: usize) -> Result<()> {
        let (status, printed) = self.wait_until_ended(place)?;
        ensure!(status == Some(0), "{} exited with status {status:?}:\n{printed}", NAMES[place]);
        Ok(())
    }

    /// Waits until a node exits by itself. Returns its exit status and the end of its output.
    ///
    /// # Errors
    /// Fails if the node does not exit.
    pub(crate) fn wait_until_ended(&mut self, place: usize) -> Result<(Option<i32>, String)> {
        let End { status, output } = self.server(place)?.process.end(PATIENCE)?;
        self.nodes[place].server = None;
        Ok((status, output))
    }

    /// Sends SIGSTOP to a node.
    ///
    /// # Errors
    /// Fails if the node is not running.
    pub(crate) fn pause(&mut self, place: usize) -> Result<()> {
        self.nodes[place].paused = true;
        self.server(place)?.process.signal(Signal::SIGSTOP)
    }

    /// Sends SIGCONT to a node.
    ///
    /// # Errors
    /// Fails if the node is not running.
    pub(crate) fn resume(&mut self, place: usize) -> Result<()> {
        self.nodes[place].paused = false;
        self.server(place)?.process.signal(Signal::SIGCONT)
    }

    /// Deletes the data of a stopped node.
    ///
    /// # Errors
    /// Fails if the node is running or the data cannot be deleted.
    pub(crate) fn wipe(&mut self, place: usize) -> Result<()> {
        ensure!(self.nodes[place].server.is_none(), "cannot delete the data of {}: it is running", NAMES[place]);
        std::fs::remove_dir_all(&self.nodes[place].data).context("cannot delete a data directory")
    }

    /// Returns the process id of a node.
    ///
    /// # Errors
    /// Fails if the node is not running.
    pub fn process(&self, place: usize) -> Result<u32> {
        Ok(self.nodes[place].server.as_ref().with_context(|| format!("{} is not running", NAMES[place]))?.process.id())
    }

    /// The HTTP addresses of the nodes.
    pub fn addrs(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.http).collect()
    }

    /// The HTTP address of a node.
    pub fn addr(&self, place: usize) -> SocketAddr {
        self.nodes[place].http
    }

    /// The indexes of the other nodes.
    pub fn others(place: usize) -> [usize; NODES - 1] {
        [(place + 1) % NODES, (place + 2) % NODES]
    }

    /// Returns the node's status, or `None` if the node does not respond.
    pub(crate) fn view(&self, place: usize) -> Option<View> {
        let node = &self.nodes[place];
        node.server.as_ref().filter(|_| !node.paused)?;
        let status = Client::connect(node.http).ok()?.get("/cluster/status").ok()?.json().ok()?;
        let group = &status["groups"][0];
        let peers = group["peers"].as_array().cloned().unwrap_or_default();
        let member =
            |peer: &Value| Some(MemberLog { lag: peer["lag"].as_u64()?, is_known: peer["state"] == "replicating" });
        Some(View {
            role: group["role"].as_str()?.to_owned(),
            term: group["term"].as_u64()?,
            ready: group["ready"].as_bool()?,
            members: peers.iter().filter_map(member).collect(),
            voter: status["voter"].as_bool()?,
        })
    }

    /// Returns the highest term that a running node reports.
    pub(crate) fn term(&self) -> Result<u64> {
        (0..NODES).filter_map(|place| self.view(place)).map(|view| view.term).max().context("no node responds")
    }

    /// Runs `fault`, and checks that the leader keeps its term until every node reaches it again.
    pub(crate) fn without_election(
        &mut self,
        name: &str,
        fault: impl FnOnce(&mut Cluster) -> Result<()>,
    ) -> Result<()> {
        ensure!(self.is_steady, "a stall can cause an election, unless the cluster is steady");
        let (leader, term) = (self.leader()?, self.term()?);
        fault(self)?;
        for place in 0..NODES {
            let read = self.ask(place, "GET", "/v1/codeq/tasks?limit=1&consistency=linearizable", &Value::Null)?;
            ensure!(read.status == 200, "a read after {name} returned {read}");
        }
        self.wait_until_whole()?;
        let (next, after) = (self.leader()?, self.term()?);
        ensure!(
            (next, after) == (leader, term),
            "{} led in term {term}, but after {name}, {} leads in term {after}",
            NAMES[leader],
            NAMES[next]
        );
        println!("{name}: no election");
        Ok(())
    }

    /// Makes the node `to` the leader of group 0, by a request to the node `asked`. In a steady cluster, the first
    /// request must succeed. In any other, an election can interrupt it.
    pub(crate) fn transfer(&self, asked: usize, to: usize) -> Result<()> {
        let body = json!({ "to": NAMES[to], "timeoutMs": 2 * STEADY_ELECTION_TIMEOUT.as_millis() });
        wait_until("the transfer of leadership", || {
            let answer = self.post(asked, "/cluster/leader/transfer", &body)?;
            let is_done = answer.status == 200 && answer.json()?["leader"] == NAMES[to];
            let may_repeat = !self.is_steady && [409, 503, 504].contains(&answer.status);
            ensure!(is_done || may_repeat, "the transfer to {} returned {answer}", NAMES[to]);
            Ok(is_done)
        })
    }

    /// Returns the node among `places` that reports that it leads and accepts writes.
    pub(crate) fn leader_among(&self, places: &[usize]) -> Option<usize> {
        let leading = |place: &usize| self.view(*place).filter(|view| view.ready).map(|view| (view.term, *place));
        // A former leader that has not noticed the election yet reports a lower term.
        places.iter().filter_map(leading).max().map(|(_, place)| place)
    }

    /// Waits for a leader and returns it.
    ///
    /// # Errors
    /// Fails if there is no leader within [`PATIENCE`].
    pub fn leader(&self) -> Result<usize> {
        self.leader_of(&[0, 1, 2])
    }

    /// Waits until one of these nodes leads and returns it.
    ///
    /// # Errors
    /// Fails if none of them leads within [`PATIENCE`].
    pub(crate) fn leader_of(&self, places: &[usize]) -> Result<usize> {
        let mut leader = None;
        wait_until("a leader", || {
            leader = self.leader_among(places);
            Ok(leader.is_some())
        })?;
        leader.context("no leader")
    }

    /// Waits until one node leads and the logs of all others have caught up.
    ///
    /// # Errors
    /// Fails if this does not happen within [`PATIENCE`].
    pub fn wait_until_whole(&self) -> Result<()> {
        wait_until("three members to catch up", || Ok(self.is_whole()))
    }

    pub(crate) fn is_whole(&self) -> bool {
        let Some(leader) = self.leader_among(&[0, 1, 2]) else { return false };
        let Some(view) = self.view(leader) else { return false };
        // Until the next entry, the leader keeps probing a member that has everything.
        let close = view.members.iter().filter(|log| log.lag == 0 || (log.is_known && log.lag <= LAG_MAX));
        let voters = (0..NODES).all(|place| self.view(place).is_some_and(|view| view.voter));
        voters && view.members.len() == NODES && close.count() == NODES
    }

    /// Sends a POST request to a node on a new connection.
    ///
    /// # Errors
    /// Fails if the node does not respond.
    pub(crate) fn post(&self, place: usize, path: &str, body: &Value) -> Result<Answer> {
        Ok(Client::connect(self.nodes[place].http)?.post(path, &body.to_string())?)
    }

    /// [`ask_until_served`] at a node.
    pub(crate) fn ask(&self, place: usize, method: &str, path: &str, body: &Value) -> Result<Answer> {
        ask_until_served(self.nodes[place].http, method, path, body)
    }

    /// Runs a `codeq` command against a node and returns its output.
    ///
    /// # Errors
    /// Fails if the command fails.
    pub fn command(&self, place: usize, arguments: &[&str]) -> Result<String> {
        printed(&mut self.client(place, arguments)).with_context(|| format!("at {}", NAMES[place]))
    }

    /// Returns a command as on the machine of a node: with its program, and with the node as the endpoint.
    pub(crate) fn client(&self, place: usize, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.program(place));
        command.args(arguments).env_clear().env("CODEQ_ENDPOINTS", self.addr(place).to_string());
        command
    }

    /// Sends a GET request to a node on a new connection.
    ///
    /// # Errors
    /// Fails if the node does not respond.
    pub fn get(&self, place: usize, path: &str) -> Result<Answer> {
        Ok(Client::connect(self.nodes[place].http)?.get(path)?)
    }
}

/// Sends a request, and repeats it while the response only says that the node cannot serve it now, as during an
/// election. Repeats a request with an unknown outcome only if it is a read. `body` is null for none.
pub(crate) fn ask_until_served(addr: SocketAddr, method: &str, path: &str, body: &Value) -> Result<Answer> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    eventually(PATIENCE, || match harness::ask(addr, method, path, None, &body) {
        Ok(answer) if is_unavailable(&answer) && (method == "GET" || is_definite(&answer)) => {
            Err(anyhow!("{method} {path} returned {answer}"))
        }
        answer => Ok(answer),
    })?
}

/// Whether a node could not serve a request for the moment.
pub(crate) fn is_unavailable(answer: &Answer) -> bool {
    [503, 504].contains(&answer.status)
}

fn is_definite(answer: &Answer) -> bool {
    answer.json().is_ok_and(|problem| problem["definite"] == true)
}

/// Waits until `holds` returns true. `what` completes the sentence "waiting for".
///
/// # Errors
/// Fails after [`PATIENCE`], or if `holds` fails.
pub fn wait_until(what: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    eventually(PATIENCE, || match holds() {
        Ok(false) => Err(anyhow!("waiting for {what}")),
        done => Ok(done.map(drop)),
    })?
}
