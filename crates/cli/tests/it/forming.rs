//! First starts of nodes with conflicting or redundant settings.

use std::os::unix::fs::PermissionsExt;

use nix::sys::signal::Signal;

use crate::cluster::stop;
use crate::process::{Codeq, ready, request, run};
use crate::three::{NAMES, Three};

/// Goal: nodes with different expected cluster sizes do not form a cluster, and both report the setting with both
/// values. A recovery does not take their empty directories for damaged ones.
#[test]
fn nodes_that_do_not_fit_together_say_why() {
    let three = Three::new();
    let (one, other) = (three.peer(0), three.peer(1));
    let mut nodes = vec![
        three.start(0, &["--bootstrap-expect", "3", "--join", &other]),
        three.start(1, &["--bootstrap-expect", "2", "--join", &one]),
    ];
    for node in &mut nodes {
        let line = node.wait_for("cluster.bootstrapExpect is");
        assert!(line.contains('3') && line.contains('2'), "{line}");
    }
    for place in 0..2 {
        assert_eq!(request(&three.addr(place), "/readyz", None, None).expect("it answers").status, 503);
    }
    stop(nodes);
    let refused = run(&["recover", "apply", &three.folder.path().join(NAMES[0]).display().to_string()], &[]);
    assert!(refused.status == Some(1) && refused.output.contains("has not joined a cluster"), "{refused:?}");
}

/// Goal: `/readyz` names each wrong setting of a founder, which joins with the same directory after the correction.
#[test]
fn a_founder_with_wrong_settings_can_be_corrected() {
    let three = Three::new();
    let listed = ["--initial-cluster", &three.list()];
    let mut nodes: Vec<Codeq> = (0..2).map(|place| three.start(place, &listed)).collect();
    for (wrong, reason) in [("--cluster-token=other", "cluster.clusterToken is"), ("--shards=2", "started with shards")]
    {
        let founder = three.start(2, &[&listed[..], &[wrong]].concat());
        (0..3).for_each(|place| three.waits_for(place, reason));
        stop(vec![founder]);
    }
    nodes.push(three.start(2, &listed));
    (0..3).for_each(|place| ready(&three.addr(place)));
    stop(nodes);
}

/// Goal: if all nodes have the flag to bootstrap a cluster, they still form a single cluster, and a log line states
/// that one such node is enough. At later starts the flag has no effect, which is logged.
#[test]
fn several_may_be_told_to_propose() {
    let three = Three::new();
    let list = three.list();
    let flags = ["--initial-cluster", &list, "--bootstrap", "true"];
    let mut nodes: Vec<Codeq> = (0..3).map(|place| three.start(place, &flags)).collect();
    (0..3).for_each(|place| ready(&three.addr(place)));
    let clusters = [0, 1, 2].map(|place| three.members(place)["clusterId"].clone());
    assert!(clusters[0].is_string() && clusters.iter().all(|cluster| *cluster == clusters[0]), "{clusters:?}");
    nodes.iter_mut().for_each(Codeq::skip);
    assert!(nodes.iter().any(|node| node.output.contains("raft.bootstrap.several")), "nobody warns");

    assert_eq!(nodes.remove(0).stop(Signal::SIGTERM).status, Some(0));
    let mut again = three.start(0, &[&flags[..], &["--raft-status-log", "100ms"]].concat());
    again.wait_for("leader is node-");
    assert_eq!(again.output.matches("already belongs to a cluster").count(), 1, "{}", again.output);
    nodes.push(again);
    stop(nodes);
}

/// Goal: a node without the cluster secret logs why the others do not admit it.
#[test]
fn a_node_without_the_secret_says_so() {
    let three = Three::new();
    let secret = three.folder.path().join("secret");
    std::fs::write(&secret, "a-long-enough-secret").expect("it can be written");
    std::fs::set_permissions(&secret, std::fs::Permissions::from_mode(0o600)).expect("they can be set");
    let first = three.start(0, &["--cluster-secret-file", &secret.display().to_string()]);
    ready(&three.addr(0));
    let mut second = three.start(1, &["--join", &three.peer(0)]);
    let line = second.wait_for("has a cluster secret");
    assert!(line.contains("set the same cluster.clusterSecret on this node"), "{line}");
    drop(second.stop(Signal::SIGKILL));
    stop(vec![first]);
}
