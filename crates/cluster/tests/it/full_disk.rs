//! Members with full disks. The tests simulate a full disk with a limit above the size of any disk.

use codeq_cluster::{Freshness, Handle, Index, Millis, NodeConfig, Room, Unavailable};
use harness::{PATIENCE, until};

use crate::register::Register;
use crate::three_nodes::{SHARD, Three, eventually, read, write};

/// Starts a member that considers its disk full.
fn start_full(three: &mut Three, place: usize) {
    let always = Room::Bytes(u64::MAX);
    let config = NodeConfig { disk_low: always, disk_critical: always, ..three.config(place) };
    three.start_with(place, config);
}

/// Waits until the leader knows of `count` full disks.
async fn know_full(three: &Three, count: usize) {
    let leader = three.node(three.leader()).clone();
    let full = || leader.inspect().progress[&SHARD].iter().filter(|member| member.full).count();
    eventually("the leader knows whose disks are full", || full() == count).await;
}

async fn ask(node: &Handle<Register>) -> Result<Vec<String>, Unavailable> {
    node.ask(SHARD, (), Freshness::Linearizable, None, None).await.map(|(_, lines)| lines)
}

async fn applied_here(node: &Handle<Register>) -> Vec<String> {
    node.ask(SHARD, (), Freshness::STALE, None, None).await.expect("it runs").1
}

/// Goal: with one full disk of three the cluster keeps working. The affected member stores no new entries and catches
/// up when it has free space. If the quorum needs it, it stores entries again. The cluster rejects new tasks only if no
/// majority of the voters has free space.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_full_disk_stops_nobody() {
    let mut three = Three::begin().await;
    let leader = three.leader();
    let full = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    write(three.node(leader), "before").await.expect("all are there");
    assert_eq!(read(three.node(full)).await, ["before"]);
    three.stop(full).await;
    start_full(&mut three, full);
    three.ready().await;
    know_full(&three, 1).await;
    let mut expected = vec!["before".to_owned()];
    for round in 0..30 {
        let line = format!("line {round}");
        write(three.node(round % 3), &line).await.expect("the others go on");
        expected.push(line);
    }
    assert_eq!(read(three.node(other)).await, expected);
    assert_eq!(applied_here(three.node(full)).await, ["before"], "it stores no new entries");
    let refusal = async || ask(three.node(full)).await.err();
    until("its state is behind the others", refusal, |why| *why == Some(Unavailable::TooStale)).await;
    let node = three.node(full).clone();
    let later = Freshness::AtLeast { index: Index(1_000), up_to: Millis(3_600_000) };
    let answer = tokio::time::timeout(PATIENCE, node.ask(SHARD, (), later, None, None)).await;
    assert_eq!(answer.expect("it does not wait for entries"), Err(Unavailable::TooStale));
    let is_ready =
        || codeq_cluster::http::checks(&node.inspect(), false).iter().all(|check| check.name != "storage" || check.ok);
    eventually("it says that it is not ready", || !is_ready()).await;
    for place in 0..3 {
        let node = three.node(place).clone();
        eventually("there is room for new tasks", || node.lacks_room().is_none()).await;
    }

    three.stop(other).await;
    write(three.node(leader), "it is needed").await.expect("two of three are there");
    expected.push("it is needed".into());
    let node = three.node(full).clone();
    eventually("fewer than a majority have room", || node.lacks_room().is_some()).await;
    assert_eq!(until("it answers", || ask(&node), Result::is_ok).await.as_ref(), Ok(&expected));

    three.start(other);
    three.ready().await;
    know_full(&three, 1).await;
    write(three.node(other), "without it").await.expect("the others go on");
    expected.push("without it".into());
    three.stop(full).await;
    three.start(full);
    three.ready().await;
    assert_eq!(read(three.node(full)).await, expected, "it has caught up");
}
