//! A real node, and a member of any version that the test plays frame by frame.

use base::codec::{Malformed, Write};
use base::machine::{EntryInfo, UnknownOperation};
use harness::until;
use replica::forming::Greeting;
use replica::{Member, Operations};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

use crate::health::report::Report;
use crate::membership::admission::AdmissionRequest;
use crate::peer::connection::refused;
use crate::peer::wire::{FrameReader, Frames, Hello, Kind, PROTOCOL};
use crate::{Clock, Data, Freshness, Handle, Node, PeerConfig, ShardId, Simple, SimpleMachine};

/// The bytes of all applied operations.
#[derive(Default)]
struct Journal(Vec<u8>);

impl SimpleMachine for Journal {
    type Query = ();
    type Answer = Vec<u8>;

    fn apply(&mut self, operation: &[u8], _entry: &EntryInfo) -> Result<Vec<u8>, UnknownOperation> {
        self.0.extend_from_slice(operation);
        Ok(Vec::new())
    }

    fn query(&self, (): &()) -> Vec<u8> {
        self.snapshot()
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn restore(snapshot: &[u8]) -> Result<Journal, Malformed> {
        Ok(Journal(snapshot.to_vec()))
    }
}

struct PlayedMember {
    node: Handle<Simple<Journal>>,
    hello: Hello,
    listener: TcpListener,
}

impl PlayedMember {
    async fn join(node: &Handle<Simple<Journal>>) -> PlayedMember {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let me =
            Member { id: 2, name: "b".into(), peer: listener.local_addr().unwrap().to_string(), url: String::new() };
        let greeting = Greeting { me, ..node.state.membership.greeting() };
        let mut hello = Hello { protocol: PROTOCOL, nonce: [0; 16], to: 0, greeting };
        let cluster = hello.greeting.cluster.take();
        let request = AdmissionRequest::new(&PeerConfig::alone(), &hello, &hello);
        let mut member = PlayedMember { node: node.clone(), hello, listener };
        let ask = || async {
            member.dial(|frames| frames.put(Kind::Ask, |body| request.encode(body))).await.next().await.unwrap().0
        };
        until("the admission", ask, |answer| *answer == Kind::Admitted).await;
        member.hello.greeting.cluster = cluster;
        member
    }

    /// Connects, forwards `build` as an operation, and only then reports it as the version.
    async fn start_as(&self, build: &str) -> FrameReader<TcpStream> {
        let mut operations = Operations::default();
        operations.push(|bytes| bytes.extend_from_slice(build.as_bytes()));
        let report = Report { build: build.into(), wall: self.node.time(), ..Report::default() };
        self.dial(|frames| {
            frames.put(Kind::Forward, |body| {
                let (request, shard, wait) = (1, 0, 0);
                body.put_varint(request);
                body.put_u16(shard);
                body.put_varint(wait);
                operations.encode(body);
            });
            frames.put(Kind::Report, |body| body.extend(report.encode()));
        })
        .await
    }

    async fn dial(&self, more: impl FnOnce(&mut Frames)) -> FrameReader<TcpStream> {
        self.greet(TcpStream::connect(self.node.peer_addr().unwrap()).await.unwrap(), more).await
    }

    async fn accept(&self) -> FrameReader<TcpStream> {
        self.greet(self.listener.accept().await.unwrap().0, |_| {}).await
    }

    async fn greet(&self, mut stream: TcpStream, more: impl FnOnce(&mut Frames)) -> FrameReader<TcpStream> {
        let mut frames = Frames::default();
        frames.put(Kind::Hello, |body| self.hello.encode(body));
        more(&mut frames);
        stream.write_all(frames.bytes()).await.unwrap();
        let mut reader = FrameReader::new(stream);
        assert_eq!(reader.next().await.unwrap().0, Kind::Hello);
        reader
    }
}

/// Goal: an unsupported member has no effect and receives nothing, both nodes learn the remedy, and the refusal ends
/// with the upgrade. The clock stands still, so no connection ends by silence.
#[tokio::test]
async fn a_member_is_refused_until_it_runs_a_supported_version() {
    let builder = Node::builder(Data::Memory).name("a").clock(Clock::manual()).admit_anybody();
    let running = builder.listen(([127, 0, 0, 1], 0).into()).start().unwrap();
    let node = running.handle();
    node.ready().await;
    let member = PlayedMember::join(node).await;
    let mut earlier = member.accept().await;

    for build in ["0.1.0", "0.5.0"] {
        let (kind, body) = member.start_as(build).await.next().await.unwrap();
        assert_eq!(kind, Kind::Refused);
        let text = refused(&body).to_string();
        assert!(text.starts_with(&format!("version: b runs version {build}")) && text.contains("0.6 first"), "{text}");
    }
    until("the end of the earlier connection", || async { node.state.peers.is_up()(2) }, |is_up| !is_up).await;
    while earlier.next().await.is_ok() {}
    assert!(member.accept().await.next().await.is_err(), "the node sends only its hello");
    let logged = || async { format!("{:?}", node.events(0, 100, |_| true)) };
    until("the remedy in the log", logged, |events| events.contains("0.6 first")).await;

    let mut upgraded = member.start_as("0.6.0").await;
    assert_eq!(upgraded.next().await.unwrap().0, Kind::Answer);
    until("a frame of the node", || async { member.accept().await.next().await.ok() }, Option::is_some).await;
    let (_, applied) = node.ask(ShardId(0), (), Freshness::Linearizable, None, None).await.unwrap();
    assert_eq!(applied, b"0.6.0");
    node.stop();
}
