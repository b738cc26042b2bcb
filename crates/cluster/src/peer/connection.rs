//! The start of a connection: both nodes identify themselves and prove it before they send anything else. See
//! `handshake` for the rules.

use std::io::{Error, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use base::Incarnation;
use base::codec::{Malformed, Reader, Write};
use base::machine::StateMachine;
use bytes::Bytes;
use replica::forming::ClusterId;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{sleep, timeout};

use crate::clock::Clock;
use crate::events::{Draft, Events, Level};
use crate::membership::admission::AdmissionRequest;
use crate::membership::discovery::{Discovery, GREETING_INTERVAL};
use crate::membership::recall;
use crate::peer::handshake::{
    CODES, NOT_LEADER, OTHER_CLUSTER, PeerKind, REMOVED, Refusal, TLS, check_certificate, judge,
};
use crate::peer::stream::{Side, Sink, Source, secure};
use crate::peer::wire::{FrameReader, Frames, Hello, Kind, PROTOCOL};
use crate::state::State;
use crate::status::Cluster;

/// Longest time for the whole handshake, and for establishing the TCP connection.
pub(super) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The silence after which a connection between members is closed.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Addresses of one DNS name that a node greets at most.
const ADDRESSES_MAX: usize = 16;

/// Longest time for a node to answer when an operator introduces another node to it.
const INTRODUCTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Longest time for the answer to a request for admission.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Pause between requests for admission.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A connection after the handshake.
pub(super) struct Connection {
    pub(super) reader: FrameReader<Source>,
    pub(super) writer: Sink,
    /// The hellos of this node and of the other one.
    pub(super) own: Hello,
    pub(super) theirs: Hello,
    pub(super) peer_kind: PeerKind,
}

/// Connects to `address` and does the handshake. `to`: the incarnation expected there; 0: any.
pub(super) async fn dial<S: StateMachine>(state: &State<S>, address: &str, to: u64) -> Result<Connection, Failure> {
    let stream = timeout(CONNECT_TIMEOUT, connect(address)).await.map_err(|_| Error::from(ErrorKind::TimedOut))??;
    timeout(HANDSHAKE_TIMEOUT, greet_there(state, stream, to)).await.map_err(|_| Error::from(ErrorKind::TimedOut))?
}

/// Tries every address of the name, which is resolved again each time.
async fn connect(address: &str) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Why no connection was made.
pub(super) enum Failure {
    Network(Error),
    Refused(Refusal),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Network(error)
    }
}

impl From<Malformed> for Failure {
    fn from(Malformed: Malformed) -> Failure {
        Failure::Network(Error::new(ErrorKind::InvalidData, "the other node sent an invalid message"))
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Failure::Network(error) => error.fmt(f),
            Failure::Refused(refusal) => write!(f, "{}: {}", refusal.code, refusal.text),
        }
    }
}

fn hello<S: StateMachine>(state: &State<S>, to: u64) -> Hello {
    Hello { protocol: PROTOCOL, nonce: state.peers.secrets.nonce(), to, greeting: state.membership.greeting() }
}

async fn greet_there<S: StateMachine>(state: &State<S>, stream: TcpStream, to: u64) -> Result<Connection, Failure> {
    let secured = secure(state.peers.config.tls.as_deref(), stream, Side::Dialled).await;
    let (reader, mut writer, facts) = secured.map_err(|error| not_encrypted(&error))?;
    let mut reader = FrameReader::new(reader);
    let own = hello(state, to);
    let mut frames = Frames::default();
    frames.put(Kind::Hello, |body| own.encode(body));
    writer.send(frames.bytes()).await?;
    let theirs = Hello::decode(&expect(&mut reader, Kind::Hello).await?)?;
    if let Err(refusal) = check_certificate(facts.as_ref(), &theirs) {
        refuse(&mut writer, &refusal).await;
        return Err(Failure::Refused(refusal));
    }
    let judged = judge(&own.greeting, &state.membership.members(), &theirs);
    if let Err(refusal) = &judged
        && refusal.code != OTHER_CLUSTER
    {
        return Err(Failure::Refused(refusal.clone()));
    }
    if let Some(proof) = state.peers.secrets.proof(&own, &theirs) {
        let given = expect(&mut reader, Kind::Proof).await?;
        if !state.peers.secrets.accepts(&own, &theirs, &given) {
            refuse(&mut writer, &bad_secret(&own)).await;
            return Err(Failure::Refused(bad_secret(&theirs)));
        }
        frames.clear();
        frames.put(Kind::Proof, |body| body.extend_from_slice(&proof));
        writer.send(frames.bytes()).await?;
    }
    match judged {
        Ok(peer_kind) => Ok(Connection { reader, writer, own, theirs, peer_kind }),
        Err(refusal) => {
            recall::send(state, &mut writer, &theirs.greeting.me.name).await;
            Err(Failure::Refused(refusal))
        }
    }
}

pub(super) async fn receive<S: StateMachine>(state: &State<S>, stream: TcpStream) -> Result<Connection, Failure> {
    stream.set_nodelay(true)?;
    let secured = secure(state.peers.config.tls.as_deref(), stream, Side::Accepted).await;
    let (reader, mut writer, facts) = secured.map_err(|error| match error.kind() {
        // A node that stops, or a TCP health check, has shown no wrong certificate.
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => Failure::Network(error),
        _ => not_encrypted(&error),
    })?;
    let mut reader = FrameReader::new(reader);
    let theirs = Hello::decode(&expect(&mut reader, Kind::Hello).await?)?;
    if let Err(refusal) = check_certificate(facts.as_ref(), &theirs) {
        refuse(&mut writer, &refusal).await;
        return Err(Failure::Refused(refusal));
    }
    let own = hello(state, theirs.greeting.me.id);
    let judged = judge(&own.greeting, &state.membership.members(), &theirs);
    let mut frames = Frames::default();
    let peer_kind = match judged {
        Ok(peer_kind) => peer_kind,
        // The refusal follows after the proofs, when the other node can trust it.
        Err(refusal) if refusal.code == REMOVED => PeerKind::Removed,
        // The other node's cluster may have this node as a member.
        Err(refusal) if refusal.code == OTHER_CLUSTER && theirs.to != 0 => PeerKind::Foreign,
        Err(refusal) => {
            refuse(&mut writer, &refusal).await;
            return Err(Failure::Refused(refusal));
        }
    };
    frames.put(Kind::Hello, |body| own.encode(body));
    let proof = state.peers.secrets.proof(&own, &theirs);
    if let Some(proof) = &proof {
        frames.put(Kind::Proof, |body| body.extend_from_slice(proof));
    }
    writer.send(frames.bytes()).await?;
    if proof.is_some() {
        let given = match expect(&mut reader, Kind::Proof).await {
            // The other node has refused this one, with the reason.
            Err(Failure::Refused(refusal)) => return Err(Failure::Refused(refusal)),
            // Such a node says so if the secrets differ. It has given up for another reason, such as a timeout.
            Err(failure) if theirs.announces_secret() => return Err(failure),
            given => given,
        };
        if !given.is_ok_and(|given| state.peers.secrets.accepts(&own, &theirs, &given)) {
            let refusal = bad_secret(&theirs);
            refuse(&mut writer, &refusal).await;
            return Err(Failure::Refused(refusal));
        }
    }
    Ok(Connection { reader, writer, own, theirs, peer_kind })
}

/// Only one node uses TLS, or one node rejects the other's certificate.
fn not_encrypted(error: &Error) -> Failure {
    Failure::Refused(Refusal {
        code: TLS,
        text: format!("TLS handshake failed: {error}; check cluster.peerCert on both nodes"),
    })
}

/// How to avoid a refusal with the code `bad-secret`.
const SECRET_CHANGE: &str =
    "To change the secret node by node, first set the new one as cluster.acceptedSecret on every node";

fn bad_secret(node: &Hello) -> Refusal {
    let text = format!(
        "{} has no cluster secret or a different one; set the same cluster.clusterSecret on every node. \
         {SECRET_CHANGE}",
        node.greeting.me.name
    );
    Refusal { code: "bad-secret", text }
}

pub(super) async fn refuse(writer: &mut Sink, refusal: &Refusal) {
    let mut frames = Frames::default();
    frames.put(Kind::Refused, |body| {
        body.put_bytes(refusal.code.as_bytes());
        body.put_bytes(refusal.text.as_bytes());
    });
    // The other node may have closed the connection.
    let _ = writer.send(frames.bytes()).await;
}

/// Reads the next frame of a member, for at most [`SILENCE_MAX`].
pub(super) async fn next_frame(clock: &Clock, reader: &mut FrameReader<Source>) -> std::io::Result<(Kind, Bytes)> {
    clock.timeout(SILENCE_MAX, reader.next()).await.map_err(|_| Error::from(ErrorKind::TimedOut))?
}

/// Reads the next frame, which must be of this kind.
async fn expect(reader: &mut FrameReader<Source>, kind: Kind) -> Result<Bytes, Failure> {
    // TLS reports that the other node rejected this node's certificate only at the first read.
    let failed = |error: Error| match error.get_ref() {
        Some(cause) if cause.is::<tls::Error>() => not_encrypted(&error),
        _ => Failure::Network(error),
    };
    if kind == Kind::Hello && reader.speaks_tls().await.map_err(failed)? {
        let text = "the other node uses TLS, but cluster.peerCert is not set on this node";
        return Err(Failure::Refused(Refusal { code: TLS, text: text.into() }));
    }
    match reader.next().await.map_err(failed)? {
        (found, body) if found == kind => Ok(body),
        (Kind::Refused, body) => Err(refused(&body)),
        // A node with a secret proves it. It expects the same from this one, which has none.
        (Kind::Proof, _) => {
            let text = format!(
                "the other node has a cluster secret; set the same cluster.clusterSecret on this node. {SECRET_CHANGE}"
            );
            Err(Failure::Refused(Refusal { code: "bad-secret", text }))
        }
        _ => Err(Malformed.into()),
    }
}

impl Failure {
    /// Logs that the connection failed. `who`: the node; `level`: the level for a network failure; `is_news`: false for
    /// a network failure that was logged before.
    pub(super) fn report(&self, events: &Events, who: &str, level: Level, is_news: bool) {
        match self {
            Failure::Network(_) if !is_news => {}
            Failure::Network(error) => {
                let text = format!("cannot connect to {who}: {error}");
                events.emit(Draft::new(level, "raft.peer.unreachable", text).with("peer", who).unkept());
            }
            Failure::Refused(refusal) => {
                let rejected = Draft::new(Level::Warn, "raft.peer.rejected", &*refusal.text);
                let rejected = rejected.with("peer", who).with("reason", refusal.code);
                events.emit(rejected.repeats(format!("{who} {}", refusal.code)));
            }
        }
    }
}

/// Greets the nodes at an address repeatedly until this node belongs to a cluster. Several nodes may share a DNS name;
/// all are greeted.
pub(crate) async fn greet<S: StateMachine>(state: Arc<State<S>>, address: String) {
    let mut reported = String::new();
    while state.membership.greeting().cluster.is_none() {
        let found = resolve(&address).await;
        let mut failed = None;
        for one in &found {
            match dial(&state, one, 0).await {
                Ok(met) => {
                    reported.clear();
                    // An error means that this node belongs to a cluster by now.
                    let _ = state
                        .membership
                        .discovery
                        .send(Discovery::Greeting(Box::new(met.theirs.greeting), Some(one.clone())));
                }
                // A name may resolve to addresses that are not reachable from here.
                Err(Failure::Network(_)) if found.len() > 1 => {}
                Err(failure) => failed = Some(failure),
            }
        }
        if let Some(failure) = failed {
            let text = failure.to_string();
            failure.report(&state.events, &address, Level::Info, text != reported);
            if let Failure::Refused(refusal) = failure {
                let refused = Discovery::Refused { address: address.clone(), reason: refusal.text };
                drop(state.membership.discovery.send(refused));
            }
            reported = text;
        }
        sleep(GREETING_INTERVAL).await;
    }
}

/// Greets the nodes at these addresses. Returns for each its name, or why it did not answer.
pub(crate) async fn introduce<S: StateMachine>(
    state: &Arc<State<S>>,
    addresses: &[String],
) -> Vec<Result<String, String>> {
    let Some(runtime) = state.peers.runtime.get() else { return Vec::new() };
    let dial = |address: &String| runtime.spawn(introduce_one(state.clone(), address.clone()));
    let dialled: Vec<_> = addresses.iter().map(dial).collect();
    let mut answers = Vec::new();
    for one in dialled {
        answers.push(one.await.unwrap_or_else(|_| Err("this node is stopping".into())));
    }
    answers
}

/// Greets the node at an address. Returns its name.
async fn introduce_one<S: StateMachine>(state: Arc<State<S>>, address: String) -> Result<String, String> {
    let met = timeout(INTRODUCTION_TIMEOUT, dial(&state, &address, 0)).await;
    match met.unwrap_or_else(|_| Err(Error::from(ErrorKind::TimedOut).into())) {
        Ok(met) => {
            let name = met.theirs.greeting.me.name.clone();
            // An error means that this node belongs to a cluster by now.
            let _ = state.membership.discovery.send(Discovery::Greeting(Box::new(met.theirs.greeting), Some(address)));
            Ok(name)
        }
        Err(failure) => Err(failure.to_string()),
    }
}

/// Asks the node at an address to admit this node to its cluster.
pub(crate) async fn ask<S: StateMachine>(state: Arc<State<S>>, address: String) {
    let request = async {
        let Connection { mut reader, mut writer, own, theirs, .. } = dial(&state, &address, 0).await?;
        let mut frames = Frames::default();
        frames.put(Kind::Ask, |body| AdmissionRequest::new(&state.peers.config, &own, &theirs).encode(body));
        writer.send(frames.bytes()).await?;
        let body = expect(&mut reader, Kind::Admitted).await?;
        let mut fields = Reader::new(&body);
        let id = ClusterId(u128::from_le_bytes(fields.array()?));
        Ok::<_, Failure>(Cluster { id, incarnation: Incarnation(fields.u64()?) })
    };
    match timeout(ADMISSION_TIMEOUT, request).await {
        Ok(Ok(cluster)) => {
            // An error means that another node has admitted this one already.
            let _ = state.membership.discovery.send(Discovery::Admitted(cluster));
        }
        // This node asks the leader as well.
        Ok(Err(Failure::Refused(refusal))) if refusal.code == NOT_LEADER => {}
        Ok(Err(Failure::Refused(refusal))) => {
            state.log_join_refusal(&refusal);
            sleep(RETRY_DELAY).await;
        }
        Ok(Err(Failure::Network(_))) | Err(_) => sleep(RETRY_DELAY).await,
    }
}

/// Resolves a name. Returns the name itself if that fails; connecting to it then reports the reason.
pub(super) async fn resolve(name: &str) -> Vec<String> {
    match timeout(CONNECT_TIMEOUT, lookup_host(name)).await {
        Ok(Ok(found)) => found.map(|one| one.to_string()).take(ADDRESSES_MAX).collect(),
        Ok(Err(_)) | Err(_) => vec![name.to_owned()],
    }
}

/// Decodes the other node's refusal.
pub(super) fn refused(body: &Bytes) -> Failure {
    let mut fields = Reader::new(body);
    let (Ok(code), Ok(text)) = (fields.text(), fields.text()) else { return Malformed.into() };
    let code = CODES.into_iter().find(|known| *known == code).unwrap_or("refused");
    Failure::Refused(Refusal { code, text: text.to_owned() })
}
