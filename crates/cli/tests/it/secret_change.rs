//! Three nodes change their cluster secret one by one, and blame the secret only if it differs.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Result, ensure};
use parking_lot::RwLock;

use crate::cluster::{TASKS, stop};
use crate::process::{Codeq, Signal, eventually, ready, request, run};
use crate::three::Three;

/// The names of a node's own secret and of the one that it also accepts.
type Secrets = (Option<&'static str>, Option<&'static str>);

/// The cluster gets its first secret in two rounds of restarts, and another one in three.
const ROUNDS: [Secrets; 5] = [
    (None, Some("old")),
    (Some("old"), None),
    (Some("old"), Some("new")),
    (Some("new"), Some("old")),
    (Some("new"), None),
];

/// Clients behind a load balancer, which sends nothing to the node that restarts. No request is repeated.
#[derive(Default)]
struct Load {
    /// The node that restarts. A client holds the lock during a request.
    away: RwLock<Option<usize>>,
    is_over: AtomicBool,
    /// Number of successful requests.
    requests: AtomicU64,
    slowest_ms: AtomicU64,
}

impl Load {
    fn post(&self, three: &Three, path: &str, body: &str) -> Result<serde_json::Value> {
        let away = self.away.read();
        let turn = self.requests.load(Ordering::Relaxed) as usize;
        let place = if Some(turn % 3) == *away { (turn + 1) % 3 } else { turn % 3 };
        let begun = Instant::now();
        let answer = request(&three.addr(place), &format!("{TASKS}{path}"), None, Some(body))?;
        ensure!([200, 202].contains(&answer.status), "{path} at node {place}, while {away:?} restarts: {answer:?}");
        self.slowest_ms.fetch_max(begun.elapsed().as_millis() as u64, Ordering::Relaxed);
        self.requests.fetch_add(1, Ordering::Relaxed);
        Ok(answer.json())
    }

    /// Creates, claims and completes tasks until the load is over or a request fails.
    fn run_client(&self, three: &Three, queue: &str) -> Result<()> {
        while !self.is_over.load(Ordering::Relaxed) {
            let created = self.post(three, "", &format!(r#"{{"command":"{queue}","payload":1}}"#))?;
            let claimed = self.post(three, "/claim", &format!(r#"{{"commands":["{queue}"]}}"#))?;
            ensure!(claimed["id"] == created["id"], "created {created}, claimed {claimed}");
            let path = format!("/{}/result", created["id"].as_str().expect("a text"));
            self.post(three, &path, r#"{"status":"COMPLETED","result":{}}"#)?;
        }
        Ok(())
    }
}

/// Ends the load also if the test fails.
struct Ending<'a>(&'a Load);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

fn create_secrets(three: &Three) {
    for name in ["old", "new"] {
        let out = three.folder.path().join(name).display().to_string();
        assert_eq!(run(&["credentials", "create", "--only", "cluster-secret", "--out", &out], &[]).status, Some(0));
    }
}

fn start(three: &Three, place: usize, (own, accepted): Secrets) -> Codeq {
    let flag = |flag: &str, name: &str| format!("--{flag}={}/{name}/cluster-secret", three.folder.path().display());
    let mut flags = vec![format!("--initial-cluster={}", three.list())];
    flags.extend(own.map(|name| flag("cluster-secret-file", name)));
    flags.extend(accepted.map(|name| flag("accepted-secret-file", name)));
    three.start(place, &Vec::from_iter(flags.iter().map(String::as_str)))
}

/// Waits until every node is ready and reaches the two others.
fn wait_until_whole(three: &Three) {
    for addr in (0..3).map(|place| three.addr(place)) {
        ready(&addr);
        eventually("a node reaches all voters", || {
            let nodes = request(&addr, "/cluster/nodes", None, None).ok()?.json();
            (nodes["quorum"]["reachable"] == 3).then_some(())
        });
    }
}

/// Goal: a cluster gets its first secret and then another one, without a failed request and without a refused
/// connection. Afterwards a node with the old secret is refused, and the log names the remedy.
#[test]
#[expect(clippy::print_stdout, reason = "the figures of the run, for --nocapture")]
fn the_secret_changes_without_a_failed_request() {
    let three = Three::new();
    create_secrets(&three);
    let mut nodes = Vec::from_iter((0..3).map(|place| start(&three, place, (None, None))));
    wait_until_whole(&three);

    let (load, begun) = (Load::default(), Instant::now());
    std::thread::scope(|scope| {
        let (load, three) = (&load, &three);
        let ending = Ending(load);
        let clients = ["a", "b", "c", "d"].map(|queue| scope.spawn(move || load.run_client(three, queue)));
        for (secrets, place) in ROUNDS.into_iter().flat_map(|secrets| (0..3).map(move |place| (secrets, place))) {
            *load.away.write() = Some(place);
            let end = nodes.remove(place).stop(Signal::SIGTERM);
            assert!(end.status == Some(0) && !end.output.contains("bad-secret"), "{}", end.output);
            nodes.insert(place, start(three, place, secrets));
            wait_until_whole(three);
            *load.away.write() = None;
            let enough = load.requests.load(Ordering::Relaxed) + 30;
            let has_failed = || clients.iter().any(std::thread::ScopedJoinHandle::is_finished);
            eventually("all nodes serve", || {
                (load.requests.load(Ordering::Relaxed) >= enough || has_failed()).then_some(())
            });
        }
        drop(ending);
        for client in clients {
            client.join().unwrap().expect("no request fails");
        }
    });
    let (requests, slowest_ms) = (load.requests.into_inner(), load.slowest_ms.into_inner());
    println!("15 restarts in {:.1?}: {requests} requests, none failed, slowest {slowest_ms} ms", begun.elapsed());

    stop(vec![nodes.remove(2)]);
    let mut outdated = start(&three, 2, (Some("old"), None));
    for node in [&mut outdated, &mut nodes[0]] {
        let line = node.wait_for("bad-secret");
        assert!(line.contains("cluster.acceptedSecret"), "{line}");
    }
    nodes[1].wait_for("refused a connection from 127.0.0.1: node-c has no cluster secret or a different one");
}

/// Goal: after a freeze, a node finds greetings whose senders have given up. It does not blame their secret.
#[test]
fn an_abandoned_handshake_is_not_a_wrong_secret() {
    let three = Three::new();
    create_secrets(&three);
    let read_all = |mut stream: TcpStream| {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        bytes
    };
    let frozen = TcpListener::bind(three.peer(1)).unwrap();
    let _sender = start(&three, 0, (Some("old"), None));
    let greeting = read_all(frozen.accept().unwrap().0);
    drop(frozen);

    let _thawed = start(&three, 1, (Some("old"), None));
    let answer = eventually("the node answers the greeting", || {
        let mut stream = TcpStream::connect(three.peer(1)).ok()?;
        stream.write_all(&greeting).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        Some(String::from_utf8_lossy(&read_all(stream)).into_owned())
    });
    assert!(answer.contains("node-b") && !answer.contains("bad-secret"), "{answer:?}");
}
