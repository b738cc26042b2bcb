//! What a member and its peers say about it while it starts, catches up, or cannot keep a connection.

use std::net::SocketAddr;

use base::{Index, Millis};
use codeq_cluster::{Handle, NodeConfig, PeerConfig};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::register::Register;
use crate::three_nodes::{NAMES, Three, eventually, write};

fn is_ready(node: &Handle<Register>) -> bool {
    codeq_cluster::http::serve(node, "/readyz", "", None).expect("there is such a page").status == 200
}

fn applied(node: &Handle<Register>) -> Index {
    node.status().shards.first().map_or(Index(0), |shard| shard.applied)
}

/// Starts three nodes whose next report by interval comes only after the test has ended.
async fn without_regular_reports() -> Three {
    let mut three = Three::prepare();
    for place in 0..3 {
        let config = three.config(place);
        let peers = config.peers.clone().map(|peers| PeerConfig { health_interval: Millis(3_600_000), ..peers });
        three.start_with(place, NodeConfig { peers, ..config });
    }
    three.ready().await;
    three
}

/// Goal: no member stays `failed` after the founding because of a report from before all were connected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_is_healthy_without_a_second_round_of_reports() {
    for _ in 0..8 {
        let three = without_regular_reports().await;
        for node in (0..3).map(|place| three.node(place)) {
            eventually("the cluster is healthy", || node.inspect().health().status == "healthy").await;
        }
    }
}

/// Goal: a member that lacks a few large entries is neither ready nor counted by the check before another member's
/// stop, until it has installed the snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_counts_only_after_it_has_caught_up() {
    let mut three = Three::begin().await;
    let leader = three.node(three.leader()).clone();
    let away = (three.leader() + 1) % 3;
    let other = (three.leader() + 2) % 3;
    eventually("it has applied an entry", || applied(three.node(away)) > Index(0)).await;
    three.stop(away).await;
    for _ in 0..100 {
        write(&leader, &"x".repeat(100_000)).await.expect("two of three go on");
    }
    eventually("the log no longer has the entries", || leader.status().shards[0].consensus.first > Index(50)).await;
    let written = applied(&leader);
    three.start(away);
    let member = three.node(away);
    let other = three.node(other);
    let may_stop = |node: &Handle<Register>| node.if_stopped(&leader.identity().node).is_ok_and(|left| left.decides());
    eventually("every gate passes", || {
        let gates = [is_ready(member), member.is_ready(), may_stop(member), may_stop(other), may_stop(&leader)];
        assert!(applied(member) >= written || gates == [false; 5], "it is behind, but passes {gates:?}");
        gates == [true; 5]
    })
    .await;
}

/// Goal: the search for a stopped member does not make the others forget each other's reports. Method: no report by
/// interval could repair that, and the first search begins within a second.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_search_for_a_member_does_not_disturb_the_others() {
    let mut three = without_regular_reports().await;
    let (node, other) = (three.node(0).clone(), three.node(1).inspect().id);
    let has_reported = || !node.inspect().unreported.contains(&other);
    eventually("the other has reported", has_reported).await;
    three.stop(2).await;
    let stopped = three.time.clock.monotonic();
    eventually("the first search is over", || {
        assert!(has_reported(), "the report of the other is forgotten");
        three.time.clock.monotonic() - stopped > Millis(1_500)
    })
    .await;
}

/// Forwards each connection to `target`, and closes it after the handshake. Counts the connections that it has closed.
async fn brief_relay(target: SocketAddr) -> (SocketAddr, watch::Receiver<usize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    let addr = listener.local_addr().expect("it is bound");
    let (closed, count) = watch::channel(0);
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let closed = closed.clone();
            tokio::spawn(async move {
                if relay_handshake(client, target).await.is_ok() {
                    closed.send_modify(|count| *count += 1);
                }
            });
        }
    });
    (addr, count)
}

/// Passes on the client's hello and proof, and returns when the client sends a further frame.
async fn relay_handshake(mut client: TcpStream, target: SocketAddr) -> std::io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    let (mut from_client, mut to_client) = client.split();
    let (mut from_server, mut to_server) = server.split();
    let handshake = async {
        for _ in 0..2 {
            let length = from_client.read_u32_le().await?;
            let mut checksum_and_content = vec![0; 4 + length as usize];
            from_client.read_exact(&mut checksum_and_content).await?;
            to_server.write_all(&[&length.to_le_bytes()[..], &checksum_and_content].concat()).await?;
        }
        from_client.read_u8().await.map(drop)
    };
    tokio::select! {
        ended = handshake => ended,
        _ = tokio::io::copy(&mut from_server, &mut to_client) => Err(std::io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Goal: a connection that ends after each handshake does not add two lines to the log every time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_keeps_ending_is_logged_at_intervals() {
    let mut three = Three::prepare();
    let own = three.config(2).peers.expect("it has peers").listen;
    let (relay, mut closed) = brief_relay(own).await;
    for place in 0..3 {
        let config = three.config(place);
        let mut peers = config.peers.clone().expect("it has peers");
        if place == 2 {
            peers.advertise = relay.to_string();
        }
        peers.addresses[2] = relay.to_string();
        three.start_with(place, NodeConfig { peers: Some(peers), ..config });
    }
    let node = three.node(0);
    let is_about_it = |event: &codeq_cluster::events::Event| event.text.starts_with(&format!("peer {} ", NAMES[2]));
    let lines = || node.events(0, usize::MAX, is_about_it).len();
    eventually("the first connections are logged", || lines() >= 6).await;
    let before = *closed.borrow();
    // Two nodes dial through the relay, so each would log 20 more lines.
    closed.wait_for(|count| *count >= before + 20).await.expect("the relay runs");
    assert!(lines() <= 10, "{:?}", node.events(0, usize::MAX, is_about_it));
}

/// Goal: two readers of the health state take its locks in one order. Otherwise the whole node stops for good.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inspections_and_admissions_do_not_block_each_other() {
    let three = Three::begin().await;
    let (inspected, admitting) = (three.node(0).clone(), three.node(0).clone());
    let inspections = std::thread::spawn(move || (0..5_000).for_each(|_| drop(inspected.inspect())));
    let admissions = std::thread::spawn(move || {
        while !inspections.is_finished() {
            admitting.disk_headroom();
        }
    });
    harness::until("both end", async || admissions.is_finished(), |has_ended| *has_ended).await;
}
