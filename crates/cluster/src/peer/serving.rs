//! The connections that other nodes make to this one: reads their frames and sends the answers.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use base::codec::{Malformed, Reader, Write};
use base::machine::StateMachine;
use base::{Millis, ShardId};
use bytes::Bytes;
use parking_lot::Mutex;
use replica::transfer::Receipt;
use replica::{Event, Message, Operations, Reply, Unavailable, Wait};
use tokio::net::TcpListener;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use crate::events::{Draft, Events, Level};
use crate::health::report::Report;
use crate::membership::admission::{AdmissionRequest, admit};
use crate::membership::discovery::Discovery;
use crate::membership::recall;
use crate::membership::versions::parse;
use crate::peer::answers::Answers;
use crate::peer::connection::{Connection, Failure, HANDSHAKE_TIMEOUT, next_frame, receive, refuse, refused};
use crate::peer::handshake::{NOT_LEADER, PeerKind, REMOVED, Refusal, VERSION, judge};
use crate::peer::requests::{self, REQUESTS_MAX, RequestKind};
use crate::peer::stream::Sink;
use crate::peer::transfer::Piece;
use crate::peer::version_check::read_until_report;
use crate::peer::wire::{Frames, Hello, Kind};
use crate::requests::replies::ReplyTo;
use crate::state::State;

/// Limits on connections in the handshake: in total, and from one IP address. Connections beyond the second limit are
/// closed at once, so that one address cannot block the others.
const UNFINISHED_MAX: usize = 64;
const UNFINISHED_OF_ONE_MAX: usize = 32;

/// Pause before the refusal of an unsupported member, which logs each refusal and reconnects at once.
const REFUSAL_DELAY: Duration = Duration::from_secs(1);

/// Answers a request of another member. Returns `None` if there is no answer.
pub(crate) type RequestHandler<S> =
    fn(Arc<State<S>>, RequestKind, Bytes) -> Pin<Box<dyn Future<Output = Option<Vec<u8>>> + Send>>;

fn removed(name: &str) -> Refusal {
    Refusal { code: REMOVED, text: format!("{name} was removed from the cluster") }
}

/// Admits a node or refuses it with the reason. `hellos`: the other node's hello and this node's.
async fn answer_request<S: StateMachine>(
    state: &State<S>,
    asked: &[u8],
    hellos: (&Hello, &Hello),
    mut writer: Sink,
) -> Result<(), Failure> {
    let name = &hellos.0.greeting.me.name;
    let asked = AdmissionRequest::decode(asked)?;
    match admit(state, &asked, hellos).await {
        Ok(cluster) => {
            let text = format!("admitted {name} as a learner");
            let joining = Draft::new(Level::Info, "raft.member.joining", text).with("member", &**name);
            state.events.emit(joining.with("by", state.membership.greeting().me.name));
            let mut frames = Frames::default();
            frames.put(Kind::Admitted, |body| {
                body.extend_from_slice(&cluster.id.0.to_le_bytes());
                body.put_u64(cluster.incarnation.0);
            });
            // The node asks again if this answer is lost.
            let _ = writer.send(frames.bytes()).await;
        }
        Err(refusal) => {
            refuse(&mut writer, &refusal).await;
            // The node asks the leader, or this node again.
            if refusal.code != NOT_LEADER {
                return Err(Failure::Refused(refusal));
            }
        }
    }
    Ok(())
}

/// Logs that a connection from an address was refused.
fn log_refused(refusal: &Refusal, from: IpAddr, events: &Events) {
    let text = format!("refused a connection from {from}: {}", refusal.text);
    let draft = Draft::new(Level::Warn, "raft.peer.rejected", text).with("addr", from.to_string());
    events.emit(draft.with("reason", refusal.code).repeats(refusal.text.clone()));
}

/// Connections that have not finished their handshake, by the address that they come from.
#[derive(Default)]
struct PendingHandshakes(Mutex<BTreeMap<IpAddr, usize>>);

/// A slot in [`PendingHandshakes`], released on drop.
struct HandshakeSlot {
    unfinished: Arc<PendingHandshakes>,
    from: IpAddr,
    _place: OwnedSemaphorePermit,
}

impl PendingHandshakes {
    /// Reserves a slot. `None`: the address has reached [`UNFINISHED_OF_ONE_MAX`].
    fn enter(self: &Arc<Self>, from: IpAddr, place: OwnedSemaphorePermit) -> Option<HandshakeSlot> {
        let mut unfinished = self.0.lock();
        let count = unfinished.entry(from).or_default();
        if *count >= UNFINISHED_OF_ONE_MAX {
            return None;
        }
        *count += 1;
        Some(HandshakeSlot { unfinished: self.clone(), from, _place: place })
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        let mut unfinished = self.unfinished.0.lock();
        if let Entry::Occupied(mut count) = unfinished.entry(self.from) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

/// Accepts connections until the runtime stops.
pub(super) async fn accept<S: StateMachine>(state: Arc<State<S>>, listener: TcpListener, answer: RequestHandler<S>) {
    let places = Arc::new(Semaphore::new(UNFINISHED_MAX));
    let unfinished = Arc::new(PendingHandshakes::default());
    loop {
        let place = places.clone().acquire_owned().await.expect("it is never closed");
        match listener.accept().await {
            Ok((stream, from)) => {
                let from = from.ip();
                let Some(place) = unfinished.enter(from, place) else { continue };
                let state = state.clone();
                tokio::spawn(async move {
                    let met = timeout(HANDSHAKE_TIMEOUT, receive(&state, stream)).await;
                    drop(place);
                    match met {
                        Ok(Ok(met)) => {
                            if met.peer_kind == PeerKind::Removed {
                                log_refused(&removed(&met.theirs.greeting.me.name), from, &state.events);
                            }
                            if let Err(Failure::Refused(refusal)) = serve(state.clone(), met, answer).await {
                                log_refused(&refusal, from, &state.events);
                            }
                        }
                        Ok(Err(Failure::Refused(refusal))) => log_refused(&refusal, from, &state.events),
                        // The other side does not speak this protocol, or closed the connection.
                        Ok(Err(Failure::Network(_))) | Err(_) => {}
                    }
                });
            }
            // Most likely the process is out of file handles; they become free when connections close.
            Err(error) => {
                let text = format!("cannot accept a connection: {error}");
                let failed = Draft::new(Level::Warn, "raft.peer.accept_failed", text);
                state.events.emit(failed.unkept().repeats("port"));
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Serves a connection until it ends. Returns `Refused` if the other node refused this one, or if this node refused to
/// admit the other one or does not support its version.
async fn serve<S: StateMachine>(
    state: Arc<State<S>>,
    met: Connection,
    answer: RequestHandler<S>,
) -> Result<(), Failure> {
    let Connection { mut reader, mut writer, own, theirs, peer_kind } = met;
    let other = theirs.greeting.clone();
    if peer_kind == PeerKind::Removed {
        refuse(&mut writer, &removed(&other.me.name)).await;
        return Ok(());
    }
    if peer_kind == PeerKind::Foreign {
        // A recall follows if the other cluster has a member with this node's name.
        if let Ok(Ok((Kind::Recall, body))) = timeout(HANDSHAKE_TIMEOUT, reader.next()).await {
            recall::hear(&state, &other, &body)?;
        }
        return judge(&own.greeting, &state.membership.members(), &theirs).map(drop).map_err(Failure::Refused);
    }
    let PeerKind::Member(id) = peer_kind else {
        match timeout(HANDSHAKE_TIMEOUT, reader.next()).await {
            Ok(Ok((Kind::Ask, body))) => return answer_request(&state, &body, (&theirs, &own), writer).await,
            Ok(Ok((Kind::Refused, body))) => return Err(refused(&body)),
            // The other node only exchanged greetings. An error means that this node belongs to a cluster.
            _ => drop(state.membership.discovery.send(Discovery::Greeting(Box::new(other), None))),
        }
        return Ok(());
    };
    if id == state.me {
        // This node has connected to itself: the settings contain its own address.
        return Ok(());
    }
    if state.membership.members().get(id).is_none() {
        state.peers.links.introduce(&other.me);
    }
    let link = state.peers.links.get(id);
    if let Some(link) = &link {
        link.on_called();
        link.on_spoke(state.clock.now().mono);
        link.on_stated(&other.me);
    }
    let answers = Arc::new(Answers::new());
    let (pong, pongs) = tokio::sync::mpsc::unbounded_channel();
    let (receipt, receipts) = tokio::sync::mpsc::unbounded_channel();
    let (respond, responses) = tokio::sync::mpsc::unbounded_channel();
    let places = Arc::new(Semaphore::new(REQUESTS_MAX));
    let receive = async {
        let mut first_frames = read_until_report(&state, &other.me, &mut reader).await?.into_iter();
        loop {
            let (kind, body) = match first_frames.next() {
                Some(frame) => frame,
                None => next_frame(&state.clock, &mut reader).await?,
            };
            let now = state.clock.now().mono;
            answers.on_heard(now);
            if let Some(link) = state.peers.links.get(id) {
                link.on_spoke(now);
            }
            match kind {
                Kind::Messages => take_messages(&state, id, &body)?,
                Kind::Forward => take_forwards(&state, &answers, &body)?,
                Kind::Report => take_report(&state, id, &body)?,
                Kind::Chunk => take_piece(&state, Piece { body, answer: receipt.clone() }),
                Kind::Forget => {
                    if let Some((shard, wait)) = answers.unpark(Reader::new(&body).varint()?) {
                        state.inbox.control(Event::Forget { shard, wait });
                    }
                }
                Kind::Request => {
                    let (number, what, body) = requests::read(&body)?;
                    // Requests beyond the limit get no answer; the other node stops waiting after its timeout.
                    if let Ok(place) = places.clone().try_acquire_owned() {
                        let state = state.clone();
                        let respond = respond.clone();
                        tokio::spawn(async move {
                            if let Some(answer) = answer(state, what, body).await {
                                // The connection may have ended.
                                let _ = respond.send((number, answer));
                            }
                            drop(place);
                        });
                    }
                }
                Kind::Ping => {
                    // The receiver lives as long as this task.
                    let _ = pong.send(body);
                }
                Kind::Refused => return Err(refused(&body)),
                _ => return Err(Malformed.into()),
            }
        }
    };
    let ended: Result<(), Failure> = tokio::select! {
        ended = receive => ended,
        ended = send_answers(&state, &answers, &mut writer, Results { pongs, receipts, responses }) => {
            ended.map_err(Failure::from)
        }
        () = state.membership.removed(id) => {
            refuse(&mut writer, &removed(&other.me.name)).await;
            Ok(())
        }
    };
    if let Some(link) = link {
        link.on_hung_up();
        state.follow_closing(&link);
    }
    let (left, parked) = answers.close();
    for (shard, wait) in parked {
        state.inbox.control(Event::Forget { shard, wait });
    }
    left.into_iter().for_each(|(_, reply)| state.compensate(reply));
    if let Err(Failure::Network(failure)) = &ended {
        tracing::debug!(target: "raft", event = "raft.peer.disconnected", peer = %other.me.name, "{failure}");
    }
    if let Err(Failure::Refused(refusal @ Refusal { code: VERSION, .. })) = &ended {
        sleep(REFUSAL_DELAY).await;
        refuse(&mut writer, refusal).await;
    }
    ended
}

fn take_report<S: StateMachine>(state: &State<S>, from: u64, body: &[u8]) -> Result<(), Failure> {
    let report = Report::decode(body)?;
    let version = parse(&report.build);
    if let Some(receive) = state.health.on_notes.get() {
        receive(&report.notes);
    }
    state.on_report(from, report);
    if let Some(link) = state.peers.links.get(from) {
        link.on_reported(version);
    }
    Ok(())
}

/// Passes a piece of a snapshot to the thread that assembles snapshots.
fn take_piece<S: StateMachine>(state: &State<S>, piece: Piece) {
    if let Some(pieces) = &*state.peers.snapshot_pieces.lock() {
        // The thread ends only with the node.
        let _ = pieces.send(piece);
    }
}

fn take_messages<S: StateMachine>(state: &State<S>, from: u64, body: &Bytes) -> Result<(), Failure> {
    let mut reader = Reader::new(body);
    let mut messages = Vec::new();
    let me = state.me;
    state.events.hlc.merge(reader.u64()?, state.clock.now().wall.0);
    while !reader.is_empty() {
        let shard = ShardId(reader.u16()?);
        let message = Message::decode(&body.slice_ref(reader.bytes()?))?;
        // A member may send only its own messages, and only those for this node.
        if message.from() != from || message.to() != me {
            return Err(Malformed.into());
        }
        messages.push((shard, message));
    }
    state.inbox.deliver(messages);
    Ok(())
}

fn take_forwards<S: StateMachine>(state: &State<S>, answers: &Arc<Answers<S>>, body: &Bytes) -> Result<(), Failure> {
    let mut reader = Reader::new(body);
    while !reader.is_empty() {
        let request = reader.varint()?;
        let shard = ShardId(reader.u16()?);
        let wait = Some(reader.varint()?).filter(|wait| *wait > 0);
        let operations = Operations::decode(&mut reader)?;
        // The sender may be out of contact with an older member that this node knows.
        if let Err(why) = state.check_versions(&operations) {
            // The connection is open: this task has just read from it.
            let _ = answers.put(request, Reply::Unavailable(why));
            continue;
        }
        let wait = wait.map(|up_to| state.requests.new_wait(Millis(up_to)));
        if let Some(Wait { id, .. }) = wait {
            answers.park(request, shard, id);
        }
        let client = ReplyTo::Remote { answers: answers.clone(), request };
        let known = state.inbox.has(shard);
        if !known || !state.inbox.push(shard, Event::Submit { shard, operations, wait, client }) {
            // The connection is open: this task has just read from it.
            let _ = answers.put(request, Reply::Unavailable(Unavailable::Overloaded));
        }
    }
    Ok(())
}

/// What this node sends back besides replies to forwarded requests.
struct Results {
    pongs: UnboundedReceiver<Bytes>,
    receipts: UnboundedReceiver<(ShardId, Receipt)>,
    /// Answers to requests, by request number.
    responses: UnboundedReceiver<(u64, Vec<u8>)>,
}

async fn send_answers<S: StateMachine>(
    state: &State<S>,
    answers: &Answers<S>,
    writer: &mut Sink,
    results: Results,
) -> std::io::Result<()> {
    let Results { mut pongs, mut receipts, mut responses } = results;
    let mut frames = Frames::default();
    let mut bytes = Vec::new();
    loop {
        tokio::select! {
            Some((number, response)) = responses.recv() => frames.put(Kind::Response, |body| {
                body.put_varint(number);
                body.extend_from_slice(&response);
            }),
            () = answers.wake.notified() => {}
            Some(pong) = pongs.recv() => frames.put(Kind::Pong, |body| body.extend_from_slice(&pong)),
            Some((shard, receipt)) = receipts.recv() => frames.put(Kind::Received, |body| receipt.encode(shard, body)),
        }
        let taken = answers.take();
        if !taken.is_empty() {
            frames.put(Kind::Answer, |body| {
                for (request, reply) in &taken {
                    body.put_varint(*request);
                    bytes.clear();
                    reply.encode(&mut bytes);
                    body.put_bytes(&bytes);
                }
            });
        }
        if let Err(error) = writer.send(frames.bytes()).await {
            taken.into_iter().for_each(|(_, reply)| state.compensate(reply));
            return Err(error);
        }
        frames.clear();
    }
}
