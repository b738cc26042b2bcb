//! TLS between members: accepted and rejected certificates with the log lines on both sides, certificate rotation on
//! running nodes, and unauthenticated clients on the peer port.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use codeq_cluster::{Builder, Data, Node, PeerPem, PeerTls};
use harness::{PATIENCE, check_duration};
use tls::{Authority, ClientTls, Issued, Usage, Validity};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::logged;
use crate::register::Register;
use crate::three_nodes::{LONG, eventually, free_addrs, write};
use crate::time::Time;

const NOW: Validity = Validity { from: -1, to: 30 };

fn authority() -> Authority {
    Authority::new("codeq", NOW).expect("there are random numbers")
}

fn member(of: &Authority, name: &str, validity: Validity) -> Issued {
    of.issue(&[name], Usage::Member, validity).expect("it is a name")
}

fn pem<'a>(own: &'a Issued, authorities: &'a str) -> PeerPem<'a> {
    PeerPem { certificate: own.certificate.as_bytes(), key: own.key.as_bytes(), authorities: authorities.as_bytes() }
}

fn tls(own: &Issued, trusted: &Authority) -> Arc<PeerTls> {
    Arc::new(PeerTls::new(pem(own, &trusted.own().certificate)).expect("it goes together"))
}

fn start(time: &Time, builder: Builder<Register>) -> Node<Register> {
    let node = builder.clock(time.clock.clone()).leader_wait(LONG).propose_timeout(LONG).start().expect("it starts");
    time.wait_for(node.handle());
    node
}

fn node(
    time: &Time,
    name: &str,
    listen: SocketAddr,
    join: Option<SocketAddr>,
    tls: Option<Arc<PeerTls>>,
) -> Node<Register> {
    let mut builder = Node::<Register>::builder(Data::Memory).name(name).listen(listen).admit_anybody();
    if let Some(first) = join {
        builder = builder.join([first.to_string()]);
    }
    if let Some(tls) = tls {
        builder = builder.tls(tls);
    }
    start(time, builder)
}

/// Returns the log lines after the first `after` lines that report a TLS rejection.
fn rejected(after: usize) -> Vec<String> {
    let is_one = |line: &String| line.contains("raft.peer.rejected") && line.contains("reason=\"tls\"");
    logged().into_iter().skip(after).filter(is_one).collect()
}

/// Goal: a node without a currently valid member certificate that has its own name and is signed by the cluster's
/// authority is rejected, and both sides log the rejection. Each case has one founding node and one joining node. In
/// the last two cases only one of them uses TLS.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_has_no_certificate_of_its_own_is_refused_on_both_sides() {
    crate::log();
    let time = Time::start();
    let ours = authority();
    let other = authority();
    let own = || Some(tls(&member(&ours, "first", NOW), &ours));
    let past = Validity { from: -30, to: -1 };
    let future = Validity { from: 1, to: 30 };
    let cases: [(&str, Option<Arc<PeerTls>>, Option<Arc<PeerTls>>); 7] = [
        ("another authority, trusted by itself", own(), Some(tls(&member(&other, "second", NOW), &other))),
        ("another authority", own(), Some(tls(&member(&other, "second", NOW), &ours))),
        ("expired", own(), Some(tls(&member(&ours, "second", past), &ours))),
        ("not valid yet", own(), Some(tls(&member(&ours, "second", future), &ours))),
        ("another node's", own(), Some(tls(&member(&ours, "third", NOW), &ours))),
        ("plain text", own(), None),
        ("plain text there", None, Some(tls(&member(&ours, "second", NOW), &ours))),
    ];
    for (case, there, here) in cases {
        let addrs = free_addrs(2);
        let before = logged().len();
        let founder = node(&time, "first", addrs[0], None, there);
        founder.handle().ready().await;
        let newcomer = node(&time, "second", addrs[1], Some(addrs[0]), here);
        eventually(case, || {
            let lines = rejected(before);
            let by_dialler = lines.iter().any(|line| line.contains("peer=\"127.0.0.1"));
            let by_listener = lines.iter().any(|line| line.contains("addr=\"127.0.0.1\""));
            by_dialler && by_listener
        })
        .await;
        assert!(newcomer.handle().cluster().is_none(), "{case}");
        assert_eq!(founder.handle().members().iter().count(), 1, "{case}");
        newcomer.shut_down().await.expect("it stops");
        founder.shut_down().await.expect("it stops");
    }
}

/// Goal: the peer port rejects clients with a client certificate and clients without one. A client connects and sends a
/// request; it gets no response, and the connection is closed immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clients_certificate_opens_nothing_at_the_port_for_peers() {
    crate::log();
    let time = Time::start();
    let ours = authority();
    let addr = free_addrs(1)[0];
    let own = ours.issue(&["first", "127.0.0.1"], Usage::Member, NOW).expect("they are names");
    let founder = node(&time, "first", addr, None, Some(tls(&own, &ours)));
    let client = ours.issue(&["someone"], Usage::Client, NOW).expect("it is a name");
    let trusted = ours.own().certificate.as_bytes();
    let shown = Some((client.certificate.as_bytes(), client.key.as_bytes()));
    for own in [shown, None] {
        let before = logged().len();
        let client = ClientTls::new(trusted, own).expect("it goes together");
        let stream = TcpStream::connect(addr).await.expect("the node listens");
        let mut stream = client.connect("127.0.0.1", stream).await.expect("the refusal comes afterwards");
        // The node may close the connection before the request is sent.
        let _ = stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await;
        let mut answer = Vec::new();
        let begun = Instant::now();
        let ended = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut answer)).await;
        check_duration("closing", begun.elapsed(), Duration::from_secs(2)).expect("it is closed immediately");
        assert!(ended.is_ok() && answer.is_empty(), "it is closed, and says nothing: {answer:?}");
        eventually("it is logged", || !rejected(before).is_empty()).await;
    }
    founder.shut_down().await.expect("it stops");
}

/// Goal: a connection that closes during the handshake, like that of a stopping node or a TCP health check, is not
/// reported as a wrong certificate. Method: a second connection sends plain text, and its rejection must be the only
/// one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_connection_is_not_a_rejection() {
    crate::log();
    let time = Time::start();
    let ours = authority();
    let addr = free_addrs(1)[0];
    let founder = node(&time, "first", addr, None, Some(tls(&member(&ours, "first", NOW), &ours)));
    for sent in ["", "GET / HTTP/1.1\r\n\r\n"] {
        let mut stream = TcpStream::connect(addr).await.expect("the node listens");
        stream.write_all(sent.as_bytes()).await.expect("the node waits for a handshake");
        // The node may have closed or reset the connection already.
        let _ = stream.shutdown().await;
        let _ = stream.read_to_end(&mut Vec::new()).await;
    }
    let rejections = || founder.handle().events(0, usize::MAX, |event| event.name == "raft.peer.rejected");
    eventually("plain text is rejected", || rejections().iter().any(|event| event.text.contains("corrupt message")))
        .await;
    assert_eq!(rejections().len(), 1, "{:?}", rejections());
    founder.shut_down().await.expect("it stops");
}

/// Goal: authority and certificates can be rotated on running nodes in the documented order without losing a
/// connection. Afterwards a node that restarts with an old certificate is rejected, and one with a new certificate is
/// accepted.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_are_replaced_without_losing_a_connection() {
    crate::log();
    let time = Time::start();
    let old = authority();
    let new = authority();
    let addrs = free_addrs(3);
    let names = ["r1", "r2", "r3"];
    let shown: Vec<Arc<PeerTls>> = names.iter().map(|name| tls(&member(&old, name, NOW), &old)).collect();
    let list = || names.iter().copied().zip(addrs.iter().map(SocketAddr::to_string));
    let start = |place: usize, tls: Arc<PeerTls>| {
        let peers: Vec<(&str, String)> = list().collect();
        let builder = Node::builder(Data::Memory)
            .name(names[place])
            .peers(peers.iter().map(|(name, addr)| (*name, addr.as_str())))
            .tls(tls);
        start(&time, builder)
    };
    let nodes: Vec<Node<Register>> = (0..3).map(|place| start(place, shown[place].clone())).collect();
    for node in &nodes {
        node.handle().ready().await;
    }
    for node in nodes.iter().map(Node::handle) {
        eventually("all are connected", || {
            node.inspect().contacts.values().filter(|contact| contact.connected).count() == 2
        })
        .await;
    }
    let both = format!("{}{}", old.own().certificate, new.own().certificate);
    let downs = |nodes: &[Node<Register>]| -> usize {
        nodes.iter().map(|node| node.handle().events(0, usize::MAX, |event| event.name == "raft.peer.down").len()).sum()
    };
    let before = downs(&nodes);
    let own = |of: &Authority, place: usize| member(of, names[place], NOW);
    for (issuer, trusted) in [(&old, both.as_str()), (&new, both.as_str()), (&new, new.own().certificate.as_str())] {
        for (place, tls) in shown.iter().enumerate() {
            tls.replace(pem(&own(issuer, place), trusted)).expect("it goes together");
        }
        for node in &nodes {
            write(node.handle(), "line").await.expect("it is written");
        }
    }
    assert_eq!(downs(&nodes), before, "no connection was lost");
    let mut nodes = nodes;
    let last = nodes.pop().expect("there are three");
    last.shut_down().await.expect("it stops");
    let refusals =
        |node: &Node<Register>| node.handle().events(0, usize::MAX, |event| event.name == "raft.peer.rejected").len();
    let expired = member(&new, names[2], Validity { from: -30, to: -1 });
    for outdated in [own(&old, 2), expired] {
        let kept: Vec<usize> = nodes.iter().map(refusals).collect();
        // The others keep one event per direction for all rejections of the node, so that repeated attempts displace no
        // other events.
        for _ in 0..4 {
            let before = logged().len();
            let outdated = start(2, tls(&outdated, &new));
            eventually("what is old is refused", || {
                rejected(before).iter().any(|line| line.contains("peer=\"127.0.0.1"))
            })
            .await;
            assert!(outdated.handle().cluster().is_none());
            outdated.shut_down().await.expect("it stops");
        }
        for (node, kept) in nodes.iter().zip(kept) {
            assert!(refusals(node) <= kept + 2, "{} refusals are kept", refusals(node) - kept);
        }
    }
    let renewed = start(2, tls(&own(&new, 2), &new));
    renewed.handle().ready().await;
    write(renewed.handle(), "line").await.expect("it is written");
    for node in nodes.into_iter().chain([renewed]) {
        node.shut_down().await.expect("it stops");
    }
}

/// Goal: clients that open connections and send nothing or invalid data do not disturb the members. Connections above
/// the limit per address are closed immediately.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_strangers_is_bounded_and_disturbs_nobody() {
    crate::log();
    let time = Time::start();
    for encrypted in [false, true] {
        let ours = authority();
        let addrs = free_addrs(2);
        let own = |name: &str| encrypted.then(|| tls(&member(&ours, name, NOW), &ours));
        let founder = node(&time, "first", addrs[0], None, own("first"));
        let second = node(&time, "second", addrs[1], Some(addrs[0]), own("second"));
        second.handle().ready().await;
        let mut silent = Vec::new();
        for number in 0..200_u8 {
            let mut stream = TcpStream::connect(addrs[0]).await.expect("the node listens");
            if number.is_multiple_of(4) {
                // The node may have closed the connection already.
                let _ = stream.write_all(&[number; 4_096]).await;
            }
            silent.push(stream);
            if number.is_multiple_of(20) {
                write(second.handle(), "line").await.expect("it is written");
            }
        }
        // The node accepts connections in order, so it has seen all others when it closes this one.
        let mut last = TcpStream::connect(addrs[0]).await.expect("the node listens");
        // The node may have closed or reset the connection already.
        let _ = last.write_all(&[0xff; 4_096]).await;
        let _ = last.read_to_end(&mut Vec::new()).await;
        let mut open = 0;
        for stream in &mut silent {
            let mut byte = [0];
            let read = tokio::time::timeout(Duration::from_millis(20), stream.read(&mut byte)).await;
            open += usize::from(read.is_err());
        }
        assert!(open <= 64, "{open} strangers are waited for");
        write(second.handle(), "last").await.expect("it is written");
        second.shut_down().await.expect("it stops");
        founder.shut_down().await.expect("it stops");
    }
}
