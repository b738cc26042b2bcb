//! Administrative actions on a cluster of three: leadership transfers and membership changes. Writes continue during
//! each action, and an action that would lose the quorum is rejected with the numbers of voters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use codeq_cluster::backup::NoBackup;
use codeq_cluster::forming::Plan;
use codeq_cluster::{
    Actor, Data, HOLD, Handle, Millis, Node, NodeConfig, Numbers, PeerConfig, Refused, Retired, Right, ShardId,
    StartError, Target,
};
use harness::PATIENCE;

use crate::register::Register;
use crate::three_nodes::{LONG, NAMES, SHARD, Three, eventually, free_addrs, hooks, read, write};

/// Writes through a node until it receives the stop signal. Every write must succeed. Returns the written lines.
fn load(node: &Handle<Register>) -> (Arc<AtomicBool>, tokio::task::JoinHandle<Vec<String>>) {
    let stop = Arc::new(AtomicBool::new(false));
    let node = node.clone();
    let stopped = stop.clone();
    let writing = tokio::spawn(async move {
        let mut written = Vec::new();
        while !stopped.load(Ordering::Relaxed) {
            let line = format!("line {}", written.len());
            write(&node, &line).await.expect("no write fails");
            written.push(line);
        }
        written
    });
    (stop, writing)
}

async fn retired(node: &Handle<Register>) -> Retired {
    let told = tokio::time::timeout(PATIENCE, node.retired()).await;
    told.expect("a node that can be reached is notified")
}

/// Goal: any node can request a leadership transfer to a given target, and writes continue without errors. A node that
/// stepped down does not become leader again during the hold time, and a target that cannot lead is rejected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_under_load() {
    let three = Three::begin().await;
    let (stop, writing) = load(three.node(0));
    for round in 0..6 {
        let target = (three.leader() + 1 + round % 2) % 3;
        let asked = (target + 1) % 3;
        let done = three.node(asked).hand_over(None, &Target::named(NAMES[target]), LONG).await.expect("it is there");
        assert_eq!(done.leader, NAMES[target]);
        let node = three.node(asked);
        eventually("the asked node has heard", || node.leader(SHARD) == three.node(target).id()).await;
    }
    let before = three.leader();
    let done = three.node((before + 1) % 3).step_down(HOLD).await.expect("two others are there");
    assert_ne!(done.leader, NAMES[before]);
    let best = three.node(before).hand_over(None, &Target::default(), LONG).await.expect("another voter is there");
    assert_ne!(best.leader, done.leader);
    stop.store(true, Ordering::Relaxed);
    let written = writing.await.expect("no write fails");
    assert_eq!(read(three.node(1)).await, written);
    let nobody = three.node(0).hand_over(None, &Target::named("z"), LONG).await;
    assert_eq!(nobody, Err(Refused::UnknownMember("z".into())));
}

/// Goal: after a demotion of the leader, another node leads. The demoted member stays a learner until an operator
/// promotes it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_is_taken_and_given_back_under_load() {
    let three = Three::begin().await;
    let demoted = three.leader();
    let (stop, writing) = load(three.node(demoted));
    let id = three.node(demoted).id();
    let done = three.node(demoted).demote(NAMES[demoted], false).await.expect("two of two are there");
    assert_ne!(done.leader, NAMES[demoted]);
    let other = three.node((demoted + 1) % 3).clone();
    let votes = || other.members().configuration.voters.contains(&id);
    eventually("it votes no more", || !votes()).await;
    // Longer than the time after which a learner is promoted automatically.
    let seen = other.inspect().uptime;
    eventually("time has passed", || other.inspect().uptime.0 > seen.0 + 1_000).await;
    assert!(!votes(), "it waits for an operator");
    let leads = three.node(demoted).hand_over(None, &Target::named(NAMES[demoted]), LONG).await;
    assert_eq!(leads, Err(Refused::NotVoter(NAMES[demoted].into())));
    three.node(demoted).promote(NAMES[demoted]).await.expect("it has caught up");
    eventually("it votes again", votes).await;
    stop.store(true, Ordering::Relaxed);
    let written = writing.await.expect("no write fails");
    assert_eq!(read(&other).await, written);
}

/// Goal: every member receives health reports from every other member, repeatedly.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_report_how_they_are() {
    let three = Three::begin().await;
    for place in 0..3 {
        let node = three.node(place).clone();
        let all =
            || node.inspect().reports.into_values().filter(|(_, report)| report.uptime > Millis(500)).count() == 2;
        eventually("later reports of both others", all).await;
        let shown =
            codeq_cluster::http::serve(&node, "/cluster/health-reports", "", None).expect("there is such a page");
        assert!(shown.status == 200 && shown.text().matches("\"fresh\":true").count() == 2, "{}", shown.text());
        assert!(node.inspect().nodes().nodes.iter().all(|node| node.build.is_some() && node.storage.is_some()));
    }
}

/// Goal: a cluster shrinks from three nodes to one while writes continue: a follower is removed, then the leader
/// leaves. Both nodes are notified and cannot start again. The last member cannot be removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_become_one_under_load() {
    let mut three = Three::begin().await;
    let leader = three.leader();
    let gone = (leader + 1) % 3;
    let last = (leader + 2) % 3;
    let (stop, writing) = load(three.node(last));
    let done = three.node(last).remove(NAMES[gone], false).await.expect("two of two are there");
    assert!(done.position.is_some() && done.note.contains("tolerates no failure"), "{done:?}");
    assert_eq!(retired(three.node(gone)).await, Retired::Removed);
    three.stop(gone).await;
    let again = Node::<Register>::start(three.config(gone), hooks());
    assert!(matches!(again, Err(StartError::Retired { how, .. }) if how == "removed"));

    three.node(leader).leave(false).await.expect("one of one is there");
    assert_eq!(retired(three.node(leader)).await, Retired::Left);
    three.stop(leader).await;
    let again = Node::<Register>::start(three.config(leader), hooks());
    assert!(matches!(again, Err(StartError::Retired { how, .. }) if how == "left"));

    stop.store(true, Ordering::Relaxed);
    let written = writing.await.expect("no write fails");
    assert_eq!(read(three.node(last)).await, written);
    let refused = three.node(last).remove(NAMES[last], true).await;
    assert!(matches!(refused, Err(Refused::Guard(Numbers { voters: 0, .. }))), "{refused:?}");
    let unknown = three.node(last).remove(NAMES[gone], false).await;
    assert_eq!(unknown, Err(Refused::UnknownMember(NAMES[gone].into())));
}

/// Goal: with four groups and different leaders, each group can be transferred, and a member that leads some groups is
/// removed from all of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_group_follows() {
    let mut three = Three::with_shards(4).await;
    let groups: Vec<ShardId> = (0..4).map(ShardId).collect();
    let leads = |node: &Handle<Register>, id: u64| groups.iter().all(|group| node.leader(*group) == id);
    three.node(0).hand_over(None, &Target::named("b"), LONG).await.expect("it is there");
    let first = three.node(0).clone();
    let gone = three.node(2).id();
    eventually("one leads all", || leads(&first, three.node(1).id())).await;
    for group in &groups[2..] {
        first.hand_over(Some(*group), &Target::named("c"), LONG).await.expect("it is there");
    }
    let unknown = first.hand_over(Some(ShardId(4)), &Target::default(), LONG).await;
    assert_eq!(unknown, Err(Refused::UnknownGroup(4)));
    let done = first.remove("c", false).await.expect("two of two are there");
    assert!(!done.note.contains("some groups"), "{done:?}");
    assert_eq!(retired(three.node(2)).await, Retired::Removed);
    let is_out = || first.status().voters.values().all(|voters| voters.len() == 2 && !voters.contains(&gone));
    eventually("no group has it", is_out).await;
    three.stop(2).await;
    let led = || groups.iter().all(|group| ![0, gone].contains(&first.leader(*group)));
    eventually("every group is led by another", led).await;
    first.leave(false).await.expect("one of one is there");
    three.stop(0).await;
    let last = three.node(1).clone();
    eventually("the last one leads all", || last.is_ready() && leads(&last, last.id())).await;
}

/// Goal: with one voter down, an action that would lose the quorum is rejected with the numbers of voters. The removal
/// of the failed voter succeeds, and that node learns of its removal when it restarts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_is_not_removed() {
    let mut three = Three::begin().await;
    let leader = three.leader();
    let down = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    three.stop(down).await;
    let node = three.node(leader).clone();
    let risky = Numbers { group: 0, voters: 3, alive: 1, needed: 2 };
    let is_noticed = || node.inspect().quorum().reachable == 2 && node.if_stopped(NAMES[other]) == Ok(risky);
    eventually("it is taken for dead", is_noticed).await;
    let refused = three.node(leader).remove(NAMES[other], false).await;
    assert_eq!(refused, Err(Refused::Guard(Numbers { group: 0, voters: 2, alive: 1, needed: 2 })));
    let refused = three.node(other).leave(false).await;
    assert!(matches!(refused, Err(Refused::Guard(_))), "{refused:?}");
    let unreachable = three.node(other).hand_over(None, &Target::named(NAMES[down]), Millis(500)).await;
    assert!(matches!(unreachable, Err(Refused::TransferFailed(_))), "{unreachable:?}");
    write(three.node(other), "two of three go on").await.expect("nothing was changed");

    three.node(other).remove(NAMES[down], false).await.expect("two of two are there");
    three.start(down);
    assert_eq!(retired(three.node(down)).await, Retired::Removed);
    write(three.node(other), "and two of two").await.expect("they are there");
    for place in [down, leader, other] {
        three.stop(place).await;
    }
}

/// Goal: a new node replaces the leader while writes continue. It joins as a learner, takes over the vote in every
/// group, and the old node is notified and cannot start again. A leadership transfer can select a zone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newcomer_takes_a_members_place_under_load() {
    let mut three = Three::with_shards(2).await;
    let old = three.leader();
    let other = (old + 1) % 3;
    let asked = (old + 2) % 3;
    let folder = tempfile::tempdir().expect("a folder can be made");
    let addr = free_addrs(1)[0];
    let like = three.config(old).peers.expect("it has peers");
    let peers = PeerConfig {
        listen: addr,
        advertise: addr.to_string(),
        plan: Plan::Join,
        addresses: Vec::new(),
        zone: "dc2".into(),
        ..like
    };
    let data = Data::Directory(folder.path().join("d"));
    let newcomer = three.start_another(NodeConfig { name: "d".into(), data, peers: Some(peers), ..three.config(old) });
    let (stop, writing) = load(three.node(other));
    let gone = three.node(old).id();
    let came = newcomer.handle().id();
    let done = three.node(asked).replace(NAMES[old], &addr.to_string()).await.expect("three of three are there");
    assert!(done.note.contains("d has replaced"), "{done:?}");
    assert_eq!(retired(three.node(old)).await, Retired::Removed);
    three.stop(old).await;
    let node = three.node(asked).clone();
    let swapped = || {
        let status = node.status();
        status.voters.len() == 2 && status.voters.values().all(|all| all.contains(&came) && !all.contains(&gone))
    };
    eventually("every group has the newcomer", swapped).await;
    assert_eq!(node.members().configuration.learners, [0; 0]);
    let itself = node.replace("d", &addr.to_string()).await;
    assert!(matches!(itself, Err(Refused::NotAdmitted(_))), "{itself:?}");
    let zone = |zone: &str| Target { name: None, zone: Some(zone.into()) };
    eventually("its zone is known", || node.inspect().reports.values().any(|(_, report)| report.zone == "dc2")).await;
    assert_eq!(node.hand_over(None, &zone("dc2"), LONG).await.expect("one is there").leader, "d");
    let nowhere = node.hand_over(None, &zone("dc3"), LONG).await;
    assert!(matches!(nowhere, Err(Refused::TransferFailed(_))), "{nowhere:?}");
    stop.store(true, Ordering::Relaxed);
    let written = writing.await.expect("no write fails");
    assert_eq!(read(newcomer.handle()).await, written);
}

/// Goal: an actor with read permission is denied every action, on the leader and on a follower that would forward it.
/// An operator is denied the actions of an administrator. The cluster is unchanged afterwards.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn roles_are_looked_at_wherever_an_action_is_asked_for() {
    let three = Three::begin().await;
    let leader = three.leader();
    for place in [leader, (leader + 1) % 3] {
        let of = |name: &str, right| three.node(place).on_behalf_of(Actor { name: name.into(), right });
        let ann = of("ann", Right::Look);
        let ben = of("ben", Right::Operate);
        let other = NAMES[(leader + 2) % 3];
        let address = "127.0.0.1:1";
        let target = Target::named(other);
        let refused = [
            ann.remove(other, true).await.map(drop),
            ann.demote(other, true).await.map(drop),
            ann.promote(other).await.map(drop),
            ann.replace(other, address).await.map(drop),
            ann.add(address, false).await.map(drop),
            ann.leave(true).await.map(drop),
            ann.hand_over(None, &target, LONG).await.map(drop),
            ann.step_down(HOLD).await.map(drop),
            ann.trust(other, None).await.map(drop),
        ];
        for (number, refused) in refused.into_iter().enumerate() {
            assert_eq!(
                refused,
                Err(Refused::NotAllowed("ann does not have the required role".into())),
                "{place}: {number}"
            );
        }
        let refused = ann.checkpoint_all(&BTreeMap::new()).await;
        assert!(matches!(refused, Err(NoBackup::NotAllowed(_))), "{refused:?}");
        for handle in [&ann, &ben] {
            assert!(matches!(handle.bundle(Vec::new()).await, Err(NoBackup::NotAllowed(_))));
        }
        let saved = ben.checkpoint_all(&BTreeMap::new()).await.expect("an operator may");
        assert!(saved.iter().all(|(_, indexes)| indexes.is_some()), "{saved:?}");
    }
    assert_eq!(three.leader(), leader);
    assert_eq!(three.node(0).members().configuration.voters.len(), 3);
}
