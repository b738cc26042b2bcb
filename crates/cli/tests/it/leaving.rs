//! A planned stop from the view of load balancers: the node reports not ready before it closes its port.

use nix::sys::signal::Signal;

use crate::cluster::TASKS;
use crate::process::{Codeq, eventually, ready, request};
use crate::three::Three;

/// Longer than the timeout of any test, so that a test fails if a stop waits for it.
const DELAY: [&str; 2] = ["--drain-delay", "5m"];

/// Goal: after SIGTERM, a cluster member reports not ready but still handles requests. SIGINT and a second signal skip
/// this phase.
#[test]
fn a_member_that_stops_is_left_out_before_its_port_closes() {
    let nodes = Three::new();
    let list = nodes.list();
    let start = |place| nodes.start(place, &[&["--initial-cluster", &list], &DELAY[..]].concat());
    let [first, second, third] = [0, 1, 2].map(start);
    (0..3).for_each(|place| ready(&nodes.addr(place)));
    first.signal(Signal::SIGTERM);
    let addr = nodes.addr(0);
    eventually("the node says that it stops", || {
        let answer = request(&addr, "/readyz", None, None).expect("the port is open");
        (answer.status == 503 && answer.body.contains("the server is shutting down")).then_some(())
    });
    let created = request(&addr, TASKS, None, Some(r#"{"command":"mail","payload":1}"#)).expect("the port is open");
    assert_eq!(created.status, 202, "{created:?}");
    assert_eq!(first.stop(Signal::SIGTERM).status, Some(1), "the second signal ends it at once");
    assert_eq!(second.stop(Signal::SIGINT).status, Some(0));
    assert_eq!(third.stop(Signal::SIGINT).status, Some(0));
}

/// Goal: a single node stops without this phase, because its clients have no other node.
#[test]
fn a_single_node_stops_without_delay() {
    let folder = tempfile::tempdir().expect("a folder can be made");
    let (server, _) = Codeq::serve(&folder.path().display().to_string(), &DELAY);
    assert_eq!(server.stop(Signal::SIGTERM).status, Some(0));
}
