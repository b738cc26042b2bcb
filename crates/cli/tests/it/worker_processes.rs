//! The processes of workers: how they are listed and drained.

use nix::sys::signal::Signal;

use crate::cluster::{TASKS, stop};
use crate::process::{Codeq, eventually, ready, request};
use crate::three::Three;

/// Sends a claim of the process `host-N:1`, and returns the status.
fn claim(addr: &str, number: usize, wait_seconds: u32) -> u16 {
    let mut client = harness::Client::connect(addr.parse().expect("it is an address")).expect("it listens");
    let profile = format!("host=host-{number}.workers.example, slots=8, run={number:032}");
    let body = format!(r#"{{"commands":["mail"],"instance":"host-{number}:1","waitSeconds":{wait_seconds}}}"#);
    let path = format!("{TASKS}/claim");
    client.send_with("POST", &path, &[("Codeq-Worker", &profile)], &body).expect("it answers").status
}

/// Goal: every node lists the processes of all nodes. An order to drain ends a waiting claim at another node, and
/// reaches a node that was away, even if the node that received the order has gone.
#[test]
fn every_node_lists_and_drains_every_process() {
    let three = Three::new();
    let list = three.list();
    let start = |place| three.start(place, &["--initial-cluster", &list, "--health-interval", "500ms"]);
    let mut nodes: Vec<Codeq> = (0..3).map(start).collect();
    (0..3).for_each(|place| ready(&three.addr(place)));
    let addr = three.addr(1);
    (1..300).for_each(|number| assert_eq!(claim(&addr, number, 0), 204));
    let waiting = std::thread::spawn(move || claim(&addr, 0, 30));
    eventually("another node lists all processes", || {
        let listed = request(&three.addr(0), "/v1/codeq/workers", None, None).ok()?.json();
        let all = listed["workers"][0]["instances"].as_array()?;
        (all.len() == 300 && all[0]["waiting"] == 1 && all[0]["nodes"][0] == "node-b").then_some(())
    });
    let drain = |number: usize| {
        let path = format!("/v1/codeq/workers/host-{number}:1/drain");
        assert_eq!(request(&three.addr(0), &path, None, Some("{}")).expect("it answers").status, 202);
    };
    drain(0);
    assert_eq!(waiting.join().expect("it does not panic"), 409);

    nodes.remove(2).stop(Signal::SIGTERM);
    drain(1);
    eventually("the second node has the order", || (claim(&three.addr(1), 1, 0) == 409).then_some(()));
    nodes.remove(0).stop(Signal::SIGKILL);
    nodes.push(start(2));
    ready(&three.addr(2));
    eventually("the third node has the order", || (claim(&three.addr(2), 1, 0) == 409).then_some(()));
    eventually("other processes still claim", || (claim(&three.addr(2), 2, 0) == 204).then_some(()));
    stop(nodes);
}
