//! Event streams of the command line during server failures.

use nix::sys::signal::Signal;
use serde_json::Value;

use crate::cluster::TASKS;
use crate::process::{Codeq, End, eventually, ready, request};
use crate::three::Three;

fn create(addr: &str, key: &str) -> String {
    let body = format!(r#"{{"command":"mail","payload":{{}},"idempotencyKey":"{key}"}}"#);
    let created = eventually("a task is created", || {
        request(addr, TASKS, None, Some(&body)).ok().filter(|answer| answer.status < 300)
    });
    created.json()["id"].as_str().expect("it has an id").to_owned()
}

/// Goal: `codeq events` and `codeq cluster events --follow` print each event exactly once, even if the server is killed
/// and events occur while the client is disconnected.
#[test]
fn events_are_followed_from_node_to_node() {
    let three = Three::new();
    let list = three.list();
    let listed = ["--initial-cluster", &list];
    let mut nodes: Vec<Codeq> = (0..3).map(|place| three.start(place, &listed)).collect();
    (0..3).for_each(|place| ready(&three.addr(place)));
    let all = (0..3).map(|place| three.addr(place)).collect::<Vec<_>>().join(",");
    let args = ["events", "-o", "json", "--type", "task.created", "--queue", "mail", "--endpoints", &all];
    let mut follower = Codeq::start(&args, &[]);
    eventually("somebody follows", || {
        let metrics = request(&three.addr(0), "/metrics", None, None).ok()?;
        metrics.body.contains("codeq_event_streams 1").then_some(())
    });
    let first = create(&three.addr(1), "first");
    follower.wait_for(&first);
    nodes.remove(0).stop(Signal::SIGKILL);
    let mut made = vec![first];
    made.extend((0..20).map(|number| create(&three.addr(1), &format!("k{number}"))));
    let last = made.last().expect("some were made").clone();
    follower.wait_for(&last);
    let End { output, .. } = follower.stop(Signal::SIGTERM);
    let told: Vec<Value> = output.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
    let ids: Vec<&str> = told.iter().map(|event| event["data"]["taskId"].as_str().expect("it has one")).collect();
    assert_eq!(ids, made, "{output}");
    let mut numbers: Vec<&str> = told.iter().map(|event| event["id"].as_str().expect("it has one")).collect();
    numbers.dedup();
    assert_eq!(numbers.len(), made.len(), "{output}");
    crate::cluster::stop(nodes);
}
