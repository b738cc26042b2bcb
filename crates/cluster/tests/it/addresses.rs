//! Members with wrong or changed peer addresses.

use std::net::SocketAddr;

use codeq_cluster::view::Inspection;
use codeq_cluster::{Handle, NodeConfig, Numbers, PeerConfig, Target};

use crate::register::Register;
use crate::three_nodes::{LONG, NAMES, Three, eventually, free_addrs, read, write};

/// Returns `config` with changed peer settings.
fn with_peers(config: NodeConfig, change: impl FnOnce(&mut PeerConfig)) -> NodeConfig {
    let mut peers = config.peers.expect("it has peers");
    change(&mut peers);
    NodeConfig { peers: Some(peers), ..config }
}

/// The status message for member c in a node's view.
fn message_of_c(look: &Inspection) -> String {
    let nodes = look.nodes().nodes;
    nodes.into_iter().find(|node| node.name == "c").map(|node| node.message).unwrap_or_default()
}

fn recorded(node: &Handle<Register>, place: usize) -> String {
    node.members().named(NAMES[place]).map(|member| member.peer.clone()).unwrap_or_default()
}

/// Goal: a member that can connect to the others but cannot be reached itself counts as unreachable: in the list of
/// members, in the quorum check for membership changes, and on the member itself. Both sides name the address.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_cannot_be_dialled_is_not_present() {
    let mut three = Three::prepare();
    // No process listens on this address.
    let dead = free_addrs(1)[0].to_string();
    for place in 0..3 {
        let own = three.config(place).peers.expect("it has peers").advertise;
        let config = with_peers(three.config(place), |peers| {
            let c = three.config(2).peers.expect("it has peers").advertise;
            peers.addresses.iter_mut().filter(|address| **address == c).for_each(|address| address.clone_from(&dead));
            peers.advertise = if place == 2 { dead.clone() } else { own };
        });
        three.start_with(place, config);
    }
    for place in 0..2 {
        let node = three.node(place).clone();
        node.ready().await;
        let other = NAMES[1 - place];
        eventually("c is named with its address, and does not count", || {
            let look = node.inspect();
            let quorum = look.quorum();
            (quorum.voters, quorum.reachable, quorum.failure_tolerance) == (3, 2, 0)
                && message_of_c(&look).contains(&format!("connects to {}", NAMES[place]))
                && message_of_c(&look).contains(&dead)
                && node.if_stopped(other) == Ok(Numbers { group: 0, voters: 3, alive: 1, needed: 2 })
        })
        .await;
    }
    let c = three.node(2).clone();
    eventually("c knows why it has no leader", || {
        let ready = codeq_cluster::http::serve(&c, "/readyz", "", None).expect("there is such a page");
        c.inspect().quorum().reachable == 1 && ready.status == 503 && ready.text().contains(&dead)
    })
    .await;
}

/// Goal: a member that announces an unreachable address after a restart stays connected at its recorded address, and
/// the record does not change. A new address that responds is recorded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_good_address_is_kept_until_the_new_one_has_answered() {
    let mut three = Three::begin().await;
    let good = recorded(three.node(0), 2);
    let dead = free_addrs(1)[0].to_string();
    three.stop(2).await;
    let config = with_peers(three.config(2), |peers| peers.advertise.clone_from(&dead));
    three.start_with(2, config);
    three.ready().await;
    for place in 0..2 {
        let node = three.node(place).clone();
        eventually("c is there, and its wrong address is named", || {
            let look = node.inspect();
            look.quorum().reachable == 3 && message_of_c(&look).contains(&dead)
        })
        .await;
    }
    // With each node as the leader, including c.
    for place in [2, 0, 1] {
        three.node(place).hand_over(None, &Target::named(NAMES[place]), LONG).await.ok();
        write(three.node(place), "the cluster works").await.expect("all are there");
        assert_eq!(recorded(three.node(place), 2), good);
    }
    three.stop(2).await;
    three.start_elsewhere(2);
    three.ready().await;
    let moved = three.node(2).inspect().peer;
    let node = three.node(0).clone();
    eventually("its new address is recorded", || recorded(&node, 2) == moved && moved != good).await;
}

/// Goal: after all three addresses change, the nodes find each other through the configured addresses, whether each
/// node has the full list or only one common address. The new addresses are recorded.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_whose_addresses_have_all_changed_comes_back() {
    let mut three = Three::begin().await;
    write(three.node(0), "before").await.expect("all are there");
    for known in [3, 1] {
        let addrs: Vec<SocketAddr> = free_addrs(3);
        for place in 0..3 {
            three.stop(place).await;
        }
        for place in 0..3 {
            let config = with_peers(three.config(place), |peers| {
                peers.listen = addrs[place];
                peers.advertise = addrs[place].to_string();
                peers.addresses = addrs[..known].iter().map(SocketAddr::to_string).collect();
            });
            three.start_with(place, config);
        }
        three.ready().await;
        for place in 0..3 {
            assert_eq!(read(three.node(place)).await, ["before"]);
            let node = three.node(place).clone();
            eventually("all new addresses are recorded", || {
                addrs.iter().enumerate().all(|(place, addr)| recorded(&node, place) == addr.to_string())
            })
            .await;
        }
    }
}
