//! gRPC streams in a cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use nix::sys::signal::Signal;
use proto::worker::{Heartbeat, Hello, Ready, ServerEvent, WorkerEvent};

use crate::call::Call;
use crate::cluster::{TASKS, stop};
use crate::process::{eventually, request};
use crate::three::Three;

/// Goal: requests for tasks outlive the leader. The new leader serves all of them, on the same connections.
#[tokio::test]
async fn requests_for_tasks_outlive_the_leader() {
    let three = Three::new();
    let mut nodes = three.start_all();
    let leads = |place: &usize| {
        request(&three.addr(*place), "/cluster/leader-check", None, None).is_ok_and(|answer| answer.status == 200)
    };
    let leader = eventually("somebody leads", || (0..3).find(leads));
    let follower = three.addr((leader + 1) % 3);
    let addr: SocketAddr = follower.parse().expect("it is an address");

    let mut streams = Vec::new();
    for _ in 0..4 {
        let mut stream = Call::worker(addr, Hello::default()).await;
        for _ in 0..250 {
            stream.work(&WorkerEvent::Ready(Ready { commands: vec!["mail"], ..Default::default() }));
        }
        // The server answers this event after it has read the requests.
        stream.work(&WorkerEvent::Heartbeat(Heartbeat { task_id: "none", ..Default::default() }));
        let answer = stream.next().await;
        assert!(matches!(ServerEvent::read(&answer), Ok(Some(ServerEvent::HeartbeatAck(_)))));
        streams.push(stream);
    }
    nodes.remove(leader).stop(Signal::SIGKILL);

    // More tasks than requests: a claim that was in progress when the leader died can hold a task until its lease ends.
    for batch in 0..11 {
        let task = |number: usize| format!(r#"{{"command":"mail","payload":1,"idempotencyKey":"{batch}-{number}"}}"#);
        let tasks: Vec<String> = (0..100).map(task).collect();
        let body = format!(r#"{{"tasks":[{}]}}"#, tasks.join(","));
        eventually("the tasks are created", || {
            let answer = request(&follower, &format!("{TASKS}/batch"), None, Some(&body)).ok()?;
            (answer.status == 200 && !answer.body.contains(r#""definite""#)).then_some(())
        });
    }
    let mut received = BTreeSet::new();
    for stream in &mut streams {
        for _ in 0..250 {
            let message = stream.next().await;
            let Ok(Some(ServerEvent::TaskAssignment(assignment))) = ServerEvent::read(&message) else {
                panic!("not a task: {:?}", ServerEvent::read(&message));
            };
            received.insert(assignment.task.expect("it contains a task").id.to_owned());
        }
    }
    assert_eq!(received.len(), 1_000, "each request got another task");
    drop(streams);
    stop(nodes);
}
