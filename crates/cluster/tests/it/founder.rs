//! A founding node that lost its disk and restarts with its original settings, and several nodes that could each form a
//! cluster.

use base::{Incarnation, Millis};
use codeq_cluster::forming::Plan;
use codeq_cluster::{Data, Handle, Member, NodeConfig, Stage};
use replica::recall::Recall;
use storage::identity::{DataDir, Identity};

use crate::register::Register;
use crate::three_nodes::{NAMES, Three, eventually, read, write};

/// The first node forms a cluster without any configured address. The other nodes join it.
fn grown(three: &Three, place: usize) -> NodeConfig {
    let mut config = three.config(place);
    let peers = config.peers.as_mut().expect("it has peers");
    peers.listed = [].into();
    peers.plan = if place == 0 { Plan::List([NAMES[0].to_string()].into()) } else { Plan::Join };
    peers.addresses = if place == 0 { vec![] } else { vec![three.config(0).peers.expect("it has peers").advertise] };
    config
}

async fn grow() -> Three {
    let mut three = Three::prepare();
    for place in 0..3 {
        three.start_with(place, grown(&three, place));
        let node = three.node(0).clone();
        eventually("it votes", || node.members().configuration.voters.len() == place + 1).await;
    }
    three.ready().await;
    three
}

async fn votes_again(three: &Three) {
    let founder = three.node(0).id();
    let other = three.node(1).clone();
    let is_back = || {
        let voters = other.members().configuration.voters;
        voters.len() == 3 && voters.contains(&founder)
    };
    eventually("the founder votes again, and its old data directory does not", is_back).await;
    three.ready().await;
}

/// Goal: a founding node that lost its disk does not form a second cluster, although no addresses are configured.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_lost_its_disk_takes_its_old_place() {
    let mut three = grow().await;
    write(three.node(1), "before").await.expect("all are there");
    let cluster = three.node(1).cluster();
    three.stop(0).await;
    three.wipe(0);
    three.start_with(0, grown(&three, 0));
    votes_again(&three).await;
    assert_eq!(three.node(0).cluster(), cluster);
    write(three.node(0), "after").await.expect("all are there");
    assert_eq!(read(three.node(0)).await, ["before", "after"]);
    // From here on the node is a member of that cluster.
    three.stop(0).await;
    three.start_with(0, grown(&three, 0));
    three.ready().await;
    assert_eq!(read(three.node(0)).await, ["before", "after"]);
}

fn halted(node: &Handle<Register>) -> Option<String> {
    match node.stage() {
        Stage::Unjoined(why) => Some(why),
        _ => None,
    }
}

/// Goal: the data acknowledged in the second cluster is kept, the second cluster accepts no further requests, and the
/// message names both clusters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_with_data_in_a_second_cluster_keeps_it_and_takes_no_more() {
    let mut three = grow().await;
    write(three.node(1), "first cluster").await.expect("all are there");
    let first = three.node(1).cluster().expect("it belongs to one");
    for place in 0..3 {
        three.stop(place).await;
    }
    three.wipe(0);
    // The node will reject a request only after it has waited this long for a leader.
    three.start_with(0, NodeConfig { leader_wait: Millis(1_000), ..grown(&three, 0) });
    three.node(0).ready().await;
    write(three.node(0), "second cluster").await.expect("it is a cluster of one");
    let second = three.node(0).cluster().expect("it belongs to one");
    assert_ne!(first.id, second.id);
    three.start_with(1, grown(&three, 1));
    three.start_with(2, grown(&three, 2));
    let node = three.node(0).clone();
    eventually("it takes no requests", || halted(&node).is_some()).await;
    let why = halted(&node).expect("it was so a moment ago");
    for part in [first.id.to_string(), second.id.to_string(), "codeq member remove a".into()] {
        assert!(why.contains(&part), "{part}: {why}");
    }
    write(&node, "refused").await.expect_err("it takes no requests");
    write(three.node(1), "goes on").await.expect("two of three go on");
    assert_eq!(read(three.node(2)).await, ["first cluster", "goes on"]);
    // Without the other nodes it still has its data.
    for place in 0..3 {
        three.stop(place).await;
    }
    three.start_with(0, grown(&three, 0));
    three.node(0).ready().await;
    assert_eq!(read(three.node(0)).await, ["second cluster"]);
}

/// Goal: a node that crashed after it abandoned its own cluster, and before another cluster admitted it, does not form
/// a third cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founder_that_died_on_its_way_back_goes_on() {
    let mut three = grow().await;
    write(three.node(1), "before").await.expect("all are there");
    three.stop(0).await;
    three.wipe(0);
    let config = grown(&three, 0);
    let Data::Directory(path) = &config.data else { panic!("it has a directory") };
    let members = three.node(1).members();
    let by: Member = members.named("b").expect("it is a member").clone();
    let cluster = three.node(1).cluster().expect("it belongs to one").id;
    let recall = Recall::of(&by, cluster, true, &members, "a").expect("a is a member");
    let directory = DataDir::open(path).expect("it is new");
    let mut bytes = Vec::new();
    recall.way_back("a", 1).encode(&mut bytes);
    let identity = Identity {
        node: "a".into(),
        incarnation: Incarnation(77),
        cluster: 0,
        cluster_incarnation: Incarnation(0),
        shards: 1,
        provider: "sqlite".into(),
        created_at: base::ScheduleTime(0),
    };
    directory.found(&identity).expect("it can be written");
    directory.accept_founding(&bytes).expect("it can be written");
    // A leftover of the abandoned cluster.
    directory.log_disk().expect("it can be made");
    std::fs::write(path.join("wal").join("0000000000000001.seg"), b"old").expect("it can be written");
    std::fs::write(path.join("shard-0.sqlite"), b"old").expect("it can be written");
    drop(directory);
    three.start_with(0, config);
    votes_again(&three).await;
    assert_eq!(three.node(0).id(), 77);
    assert_eq!(read(three.node(0)).await, ["before"]);
}

/// Goal: nodes that may each form a cluster, and that know each other's addresses, form one common cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_expect_one_and_know_each_other_are_one_cluster() {
    let mut three = Three::prepare();
    // The node that forms the cluster does not start first.
    for place in [2, 0, 1] {
        let mut config = three.config(place);
        config.peers.as_mut().expect("it has peers").plan = Plan::Expect(1);
        three.start_with(place, config);
    }
    let node = three.node(0).clone();
    eventually("all vote", || node.members().configuration.voters.len() == 3).await;
    three.ready().await;
    assert!((1..3).all(|place| three.node(place).cluster() == node.cluster()));
}

/// Goal: when the request to add a node returns, the cluster has a leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_have_just_met_are_a_cluster() {
    let mut three = Three::prepare();
    let mut addresses = Vec::new();
    for place in 0..3 {
        let mut config = three.config(place);
        let peers = config.peers.as_mut().expect("it has peers");
        (peers.plan, peers.addresses) = (Plan::Expect(3), vec![]);
        addresses.push(peers.advertise.clone());
        three.start_with(place, config);
    }
    let met = three.node(0).meet(&addresses[1..]).await;
    assert_eq!(met, [Ok("b".to_owned()), Ok("c".to_owned())]);
    assert!(three.node(0).is_ready(), "{:?}", three.node(0).stage());
    assert_eq!(three.node(0).members().configuration.voters.len(), 3);
}

/// Goal: a restarted member reports its membership immediately after the start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_restarts_knows_its_cluster_at_once() {
    let mut three = Three::begin().await;
    let cluster = three.node(0).cluster();
    assert!(cluster.is_some());
    three.stop(0).await;
    three.start(0);
    assert_eq!(three.node(0).cluster(), cluster);
}
