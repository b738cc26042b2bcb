//! Cluster operations on the command line: membership changes under load, leadership transfers and the quorum guard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use nix::sys::signal::Signal;

use crate::cluster::{TASKS, stop};
use crate::process::{Codeq, End, eventually, free_ports, ready, request};
use crate::three::Three;

/// Creates tasks until `done` is set. Every request must succeed. Returns the number of tasks.
fn load(addr: String) -> (Arc<AtomicBool>, JoinHandle<u64>) {
    let stop = Arc::new(AtomicBool::new(false));
    let stopped = stop.clone();
    let creating = std::thread::spawn(move || {
        let mut count = 0;
        while !stopped.load(Ordering::Relaxed) {
            let created = request(&addr, TASKS, None, Some(r#"{"command":"greet","payload":{}}"#)).expect("it answers");
            assert_eq!(created.status, 202, "{created:?}");
            count += 1;
        }
        count
    });
    (stop, creating)
}

fn succeeds(end: &End, text: &str) {
    assert!(end.status == Some(0) && end.output.contains(text), "{text}: {end:?}");
}

/// Goal: a cluster grows from one node to three and shrinks to one again under load, without a failed request.
/// Leadership is transferred by name and by step-down. The removed node exits with status 7, the node that leaves with
/// status 0.
#[test]
fn one_becomes_three_and_one_again_under_load() {
    let three = Three::new();
    let quick = ["--promote-after", "100ms"];
    let first = three.start(0, &[&["--bootstrap"], &quick[..]].concat());
    ready(&three.addr(0));
    let (done, creating) = load(three.addr(0));
    let founder = three.peer(0);
    let joins = [&["--join", &*founder], &quick[..]].concat();
    let mut second = three.start(1, &joins);
    let third = three.start(2, &joins);
    succeeds(&three.command(0, &["wait", "--voters", "3", "--for", "100s"]), "");
    succeeds(&three.command(0, &["wait", "--leader", "--ready"]), "");

    for name in ["node-b", "node-c", "node-b"] {
        succeeds(&three.command(2, &["leader", "transfer", name]), &format!("{name} is the leader in term"));
    }
    let shown = three.command(1, &["leader"]);
    succeeds(&shown, "Leader  Term  Since  Public URL\nnode-b  ");
    let stepped = three.command(0, &["leader", "step-down", "--hold", "1m"]);
    assert!(stepped.status == Some(0) && !stepped.output.contains("node-b"), "{stepped:?}");
    for route in ["step-down", "transfer"] {
        let late = request(&three.addr(0), &format!("/cluster/leader/{route}"), None, Some(r#"{"from": "node-b"}"#));
        assert_eq!(late.expect("it answers").json()["code"], "transfer_failed", "node-b no longer leads");
    }
    let is_held = || request(&three.addr(1), "/cluster/nodes", None, None).unwrap().body.contains("holdMs");
    eventually("node-b shows its hold", || is_held().then_some(()));
    succeeds(&three.command(0, &["leader", "transfer", "node-b"]), "node-b is the leader");
    eventually("the transfer has ended the hold", || (!is_held()).then_some(()));
    succeeds(&three.command(0, &["leader", "transfer", "node-a"]), "node-a is the leader");

    succeeds(
        &three.command(1, &["check", "quorum", "--node", "node-c"]),
        "PASS without node-c 2 of 3 voters available",
    );
    let removed = three.command(1, &["member", "remove", "node-c"]);
    succeeds(
        &removed,
        "node-c was removed: 2 voters remain, 2 are needed for a quorum; the cluster tolerates no failure",
    );
    let end = third.end();
    assert_eq!(end.status, Some(7), "{}", end.output);
    let again = three.start(2, &joins).end();
    assert!(again.status == Some(7) && again.output.contains("with an empty data directory"), "{again:?}");

    second.wait_for("raft.leader.elected");
    succeeds(&three.command(1, &["leave"]), "the server has left the cluster and stops; node-a is the leader");
    let end = second.end();
    assert_eq!(end.status, Some(0), "{}", end.output);
    let again = three.start(1, &joins).end();
    assert!(again.status == Some(7) && again.output.contains("left"), "{again:?}");
    three.has_voters(0, 1);

    done.store(true, Ordering::Relaxed);
    let created = creating.join().expect("no creation failed");
    assert!(created > 0);
    let last = three.command(0, &["member", "remove", "node-a", "--force"]);
    assert!(last.status == Some(4) && last.output.contains("no voter left"), "{last:?}");
    stop(vec![first]);
}

/// Goal: with one of three nodes down, changes that would cost the majority fail with exit status 4. The failed node
/// can be removed, and learns of its removal when it restarts. Without a majority, queries fail with exit status 3.
#[test]
fn what_would_cost_the_majority_is_refused() {
    let three = Three::new();
    let mut nodes = three.start_all();
    // A member that is still behind would fail the check below before its death is noticed.
    assert_eq!(three.command(0, &["wait", "--ready", "--voters", "3"]).status, Some(0));
    assert_eq!(nodes.remove(2).stop(Signal::SIGKILL).status, None);
    eventually("it is taken for dead", || {
        let asked = three.command(0, &["check", "quorum", "--node", "node-b"]);
        let said = "FAIL without node-b shard 0 would lose its quorum: 1 of 3 voters available, 2 needed";
        (asked.status == Some(6) && asked.output.contains(said)).then_some(())
    });
    let refused = three.command(0, &["member", "remove", "node-b"]);
    let sentence = "shard 0 would lose its quorum: 1 of 2 voters available, 2 needed (status 409)";
    assert!(refused.status == Some(4) && refused.output.contains(sentence), "{refused:?}");
    assert_eq!(three.command(1, &["leave"]).status, Some(4));
    let unknown = three.command(1, &["member", "remove", "node-x"]);
    assert!(unknown.status == Some(1) && unknown.output.contains("no member node-x"), "{unknown:?}");
    let unreachable = three.command(1, &["leader", "transfer", "node-c"]);
    assert!(unreachable.status == Some(1) && unreachable.output.contains("cannot be reached"), "{unreachable:?}");

    succeeds(&three.command(0, &["member", "remove", "node-c"]), "node-c was removed");
    let told = three.start(2, &["--initial-cluster", &three.list()]).end();
    assert_eq!(told.status, Some(7), "{}", told.output);
    assert!(told.output.contains("node-c was removed from the cluster"), "{}", told.output);

    let [nobody] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let which =
        crate::process::run(&["which-endpoint"], &[("CODEQ_ENDPOINTS", &format!("{nobody},{}", three.addr(1)))]);
    succeeds(&which, &three.addr(1));
    assert!(
        which.output.contains("the first of 2 endpoints that responds") && which.output.contains("is the leader"),
        "{which:?}"
    );
    assert_eq!(nodes.remove(1).stop(Signal::SIGKILL).status, None);
    let alone = eventually("the leader is lost", || {
        let asked = three.command(0, &["leader"]);
        asked.output.contains("quorum lost").then_some(asked)
    });
    assert_eq!(alone.status, Some(3), "{alone:?}");
    let waited = three.command(0, &["wait", "--leader", "--for", "300ms"]);
    assert!(waited.status == Some(3) && waited.output.contains("quorum lost"), "{waited:?}");
    drop(nodes);
}

/// Goal: `member add` adds a node by its address, and `members --watch` shows the change.
#[test]
fn a_waiting_node_is_added() {
    let three = Three::new();
    let first = three.start(0, &["--bootstrap", "--promote-after", "100ms"]);
    ready(&three.addr(0));
    let endpoint = three.addr(0);
    let mut watching = Codeq::start(&["member", "list", "--watch", "--endpoints", &endpoint], &[]);
    watching.wait_for("single node");
    let second = three.start(1, &["--initial-cluster-state", "existing"]);
    eventually("it waits", || request(&three.addr(1), "/readyz", None, None).ok());
    succeeds(&three.command(0, &["member", "add", &three.peer(1)]), "node-b is a member");
    succeeds(&three.command(0, &["member", "add", &three.peer(1)]), "node-b is a member");
    three.has_voters(1, 2);
    watching.wait_for("node-b");
    let [nobody] = free_ports().map(|port| format!("127.0.0.1:{port}"));
    let dead = three.command(0, &["member", "add", &nobody]);
    assert!(dead.status == Some(3) && dead.output.contains(&format!("not added: {nobody}: ")), "{dead:?}");
    assert!(dead.output.contains("hint: start the node without a cluster"), "{dead:?}");
    stop(vec![first, second]);
}

/// Goal: `member replace` replaces a node, which exits with status 7 permanently. `leader transfer --zone` selects the
/// zone, and `version --all` prints all versions.
#[test]
fn a_machine_is_replaced() {
    let three = Three::new();
    let quick = ["--promote-after", "100ms", "--health-interval", "200ms"];
    let first = three.start(0, &[&["--bootstrap"], &quick[..]].concat());
    ready(&three.addr(0));
    let founder = three.peer(0);
    let second = three.start(1, &[&["--join", &*founder, "--zone", "dc2"], &quick[..]].concat());
    three.has_voters(0, 2);
    let third = three.start(2, &[&["--initial-cluster-state", "existing", "--zone", "dc3"], &quick[..]].concat());
    eventually("it waits", || request(&three.addr(2), "/readyz", None, None).ok());
    let voter = three.command(0, &["member", "replace", "node-a", &three.peer(1)]);
    let said = "node-b is already a voter and cannot replace another member";
    assert!(voter.status == Some(1) && voter.output.contains(said), "{voter:?}");
    three.has_voters(0, 2);
    let unknown = three.command(0, &["member", "replace", "node-x", &three.peer(2)]);
    assert!(unknown.status == Some(1) && unknown.output.contains("no member node-x"), "{unknown:?}");
    succeeds(
        &three.command(0, &["member", "replace", "node-b", &three.peer(2)]),
        "node-c has replaced node-b: 2 of 2 voters available",
    );
    assert_eq!(second.end().status, Some(7));
    three.has_voters(0, 2);
    eventually("its zone is known", || {
        let members = three.command(0, &["member", "list"]).output;
        members.lines().any(|line| line.starts_with("node-c") && line.contains("  dc3  ")).then_some(())
    });
    succeeds(&three.command(0, &["leader", "transfer", "--zone", "dc3"]), "node-c is the leader in term");
    let nowhere = three.command(0, &["leader", "transfer", "--zone", "dc4"]);
    assert!(nowhere.status == Some(1) && nowhere.output.contains("no voter in zone dc4"), "{nowhere:?}");
    let version = env!("CARGO_PKG_VERSION");
    let all = three.command(2, &["version", "--all"]);
    succeeds(&all, &format!("node-a  {version}"));
    succeeds(&all, &format!("node-c  {version}"));
    let late = request(&three.addr(0), "/cluster/leader/transfer?wait=0", None, Some("{}")).expect("it answers");
    assert!(late.status == 504 && late.json()["code"] == "outcome_unknown", "{late:?}");
    stop(vec![first, third]);
}
