//! The connections that this node makes: one to each member. It reconnects when one breaks.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::future::poll_fn;
use std::io::{Error, ErrorKind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use base::codec::{Malformed, Reader};
use base::machine::StateMachine;
use base::{Millis, Mono};
use bytes::Bytes;
use replica::transfer::Receipt;
use replica::{Event, Member, NodeControl, Reply, Unavailable};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::admin::action::Retired;
use crate::clock::interval;
use crate::events::{Draft, Level};
use crate::health::exchange::{report_to, report_to_all};
use crate::peer::connection::{Connection, Failure, dial, next_frame, refused, resolve};
use crate::peer::handshake::{PeerKind, REMOVED, Refusal};
use crate::peer::links::Link;
use crate::peer::stream::Source;
use crate::peer::version_check::{check_supported, until_unsupported};
use crate::peer::wire::{FrameReader, Kind};
use crate::state::State;

/// Pause between attempts to connect to a member; it doubles from the first value to the last.
const RETRY_FIRST: Duration = Duration::from_millis(50);
const RETRY_LAST: Duration = Duration::from_secs(1);

/// A connection that ends sooner is brief. After `BRIEF_MAX` brief ones in a row, the log has them at growing
/// intervals, and those without an answer count as failed attempts.
const BRIEF: Duration = Duration::from_secs(1);
const BRIEF_MAX: u32 = 3;

/// Longest pauses, doubled from `RETRY_LAST`: between attempts to connect to a member at its announced address while it
/// is connected at another one, and between searches for members that have moved.
const STATED_LAST: Duration = Duration::from_secs(60);
const FIND_LAST: Duration = Duration::from_secs(10);

/// Interval of pings on a connection.
const PING_INTERVAL: Duration = Duration::from_millis(250);

/// Longest time for which clients wait for a former leader. One that is well answers within a round trip and a sync.
const FORMER_LEADER_MAX: Millis = Millis(1_000);

/// Keeps a connection to every other member.
pub(super) async fn dial_members<S: StateMachine>(state: Arc<State<S>>) {
    let mut dialled: BTreeMap<u64, Arc<Link<S>>> = BTreeMap::new();
    loop {
        let links = state.peers.links.all();
        dialled.retain(|id, link| links.iter().any(|present| present.id == *id && Arc::ptr_eq(present, link)));
        for link in links {
            if let Entry::Vacant(place) = dialled.entry(link.id) {
                place.insert(link.clone());
                tokio::spawn(keep_connected(state.clone(), link));
            }
        }
        state.peers.links.changed.notified().await;
    }
}

async fn keep_connected<S: StateMachine>(state: Arc<State<S>>, link: Arc<Link<S>>) {
    let mut target = link.target.subscribe();
    let mut pause = RETRY_FIRST;
    let mut down_since: Option<Mono> = None;
    let mut brief_count = 0;
    loop {
        let Some(recorded) = target.borrow_and_update().clone() else { return };
        let id = recorded.id;
        let name = &recorded.name;
        let address = link.whereabouts().next_address(&recorded.peer);
        match reach(&state, &link, &address).await {
            Ok(met) => {
                let connected = Instant::now();
                let is_flapping = brief_count >= BRIEF_MAX;
                let up = Draft::new(Level::Info, "raft.peer.up", format!("peer {name} up"));
                let up = up.with("peer", &**name).with("addr", &*address);
                let mut up = Some(match down_since {
                    Some(since) => up.with("downMs", (state.clock.now().mono - since).0),
                    None => up,
                });
                if let Some(up) = up.take_if(|_| !is_flapping) {
                    state.events.emit(up);
                }
                let stated = met.theirs.greeting.me;
                link.on_answered(state.clock.now().mono);
                link.connected(met.writer);
                on_reached(&state, &link, &address, &stated);
                report_to(&state, &link);
                state.requests.routes.bump();
                let has_answered = AtomicBool::new(false);
                let ended = tokio::select! {
                    ended = talk(&state, &link, met.reader, &has_answered) => ended,
                    refused = until_unsupported(&link, name) => refused,
                    () = forgotten(&mut target) => Ok(()),
                    never = try_stated(&state, &link, &address, stated) => never,
                    never = log_if_lasting(&state, up) => never,
                };
                brief_count = if connected.elapsed() < BRIEF { brief_count + 1 } else { 0 };
                state.refuse(link.lost());
                state.inbox.control(Event::Unreachable { member: id });
                let why = ended.as_ref().err().map_or("it is no longer a member".into(), ToString::to_string);
                let down = Draft::new(Level::Warn, "raft.peer.down", format!("peer {name} down: {why}"));
                let down = down.with("peer", &**name).with("addr", &*address).with("reason", why);
                if brief_count > BRIEF_MAX {
                    state.events.emit(down.repeats(&**name));
                } else {
                    state.events.emit(down);
                    down_since = Some(state.clock.now().mono);
                }
                if brief_count <= BRIEF_MAX || has_answered.into_inner() {
                    // The next attempt repairs a reset, or shows that the member is gone.
                    pause = RETRY_FIRST;
                    sleep(RETRY_FIRST.saturating_sub(connected.elapsed())).await;
                    continue;
                }
            }
            Err(failure) => {
                fail(&state, &link, &recorded, &address, &failure);
                state.follow_closing(&link);
            }
        }
        tokio::select! {
            () = sleep(pause) => {}
            _ = target.changed() => {}
            // The member has connected to this node, so it is up.
            () = link.called.notified(), if brief_count <= BRIEF_MAX => {}
        }
        pause = (pause * 2).min(RETRY_LAST);
    }
}

/// Logs `up` once the connection has outlasted [`BRIEF`].
async fn log_if_lasting<S: StateMachine>(state: &State<S>, up: Option<Draft>) -> ! {
    if let Some(up) = up {
        sleep(BRIEF).await;
        state.events.emit(up);
    }
    std::future::pending().await
}

/// Notes that a member answered at `address`. If its announcement differs from its record, the leader must update the
/// record.
fn on_reached<S: StateMachine>(state: &State<S>, link: &Link<S>, address: &str, stated: &Member) {
    link.whereabouts().on_reached(address, stated);
    let Some(recorded) = state.membership.member(link.id) else { return };
    let correction = link.whereabouts().correction(&recorded).cloned();
    if let Some(correction) = correction {
        state.inbox.control(NodeControl::Heard(correction));
        // The leader may be another member that cannot reach this one, or the member itself.
        report_to_all(state);
    }
}

/// Connects to a member at one of its addresses.
async fn reach<S: StateMachine>(state: &State<S>, link: &Link<S>, address: &str) -> Result<Connection, Failure> {
    match dial(state, address, link.id).await? {
        met if met.peer_kind == PeerKind::Member(link.id) => {
            check_supported(link, &met.theirs.greeting.me.name).map(|()| met)
        }
        _ => Err(Error::new(ErrorKind::NotConnected, "the node at this address has not joined the cluster yet").into()),
    }
}

/// Notes and logs that a member does not answer at an address.
fn fail<S: StateMachine>(state: &State<S>, link: &Link<S>, member: &Member, address: &str, failure: &Failure) {
    link.on_failed();
    let is_news = link.whereabouts().on_failed(&member.peer, address, failure.to_string());
    // The end of the connection was logged at a higher level.
    failure.report(&state.events, &format!("{} at {address}", member.name), Level::Debug, is_news);
}

/// Waits until the node is no longer a member.
async fn forgotten(target: &mut watch::Receiver<Option<Member>>) {
    // An error means that the link has gone.
    let _ = target.wait_for(Option::is_none).await;
}

/// Tries the address that a member announces while the member is connected at another one. The announced address
/// replaces the recorded one only after the member has answered there.
async fn try_stated<S: StateMachine>(
    state: &Arc<State<S>>,
    link: &Link<S>,
    connected: &str,
    stated: Member,
) -> Result<(), Failure> {
    if stated.peer != connected {
        let mut pause = RETRY_LAST;
        while let Err(failure) = reach(state, link, &stated.peer).await {
            fail(state, link, &stated, &stated.peer, &failure);
            sleep(pause).await;
            pause = (pause * 2).min(STATED_LAST);
        }
        on_reached(state, link, &stated.peer, &stated);
    }
    std::future::pending().await
}

/// Searches for unreachable members at the addresses in this node's settings. All members may have moved while there
/// was no leader to record it, or this node may have moved before it received the list of members. The handshake
/// identifies the member at an address and announces this node's address to it.
pub(super) async fn find_members<S: StateMachine>(state: Arc<State<S>>) {
    let mut pause = RETRY_LAST;
    loop {
        sleep(pause).await;
        let knows_nobody = state.membership.members().configuration.members().is_empty();
        let misses = knows_nobody || state.peers.links.all().iter().any(|link| !link.is_up());
        if state.membership.greeting().cluster.is_none() || !misses {
            pause = RETRY_LAST;
            continue;
        }
        pause = (pause * 2).min(FIND_LAST);
        for given in &state.peers.config.addresses {
            for address in resolve(given).await {
                // `keep_connected` logs why a recorded address does not answer.
                let Ok(met) = dial(&state, &address, 0).await else { continue };
                if let PeerKind::Member(id) = met.peer_kind
                    && let Some(link) = state.peers.links.get(id).filter(|link| !link.is_up())
                {
                    link.on_found(&address, &met.theirs.greeting.me);
                }
            }
        }
    }
}

/// Sends the queued frames to a member and handles its answers. Sets `has_answered` at the first answer to a ping.
async fn talk<S: StateMachine>(
    state: &State<S>,
    link: &Link<S>,
    mut reader: FrameReader<Source>,
    has_answered: &AtomicBool,
) -> Result<(), Failure> {
    let started = Instant::now();
    // When the last frame arrived, in milliseconds on the monotonic clock.
    let answered = AtomicU64::new(state.clock.monotonic().0);
    let receive = async {
        loop {
            let (kind, body) = next_frame(&state.clock, &mut reader).await?;
            let now = state.clock.monotonic();
            link.on_answered(now);
            answered.store(now.0, Ordering::Relaxed);
            match kind {
                Kind::Answer => take_answers(state, link, &body)?,
                Kind::Received => {
                    let (shard, receipt) = Receipt::decode(&body)?;
                    link.transfers.on_receipt(shard, receipt);
                }
                Kind::Pong => {
                    has_answered.store(true, Ordering::Relaxed);
                    let sent = Reader::new(&body).u64()?;
                    let now = started.elapsed().as_micros() as u64;
                    link.rtt.store((now.saturating_sub(sent)).max(1), Ordering::Relaxed);
                }
                Kind::Refused => {
                    let failure = refused(&body);
                    if let Failure::Refused(Refusal { code: REMOVED, text }) = &failure {
                        let text = format!("{text}; to join it again, start this node with an empty data directory");
                        state.events.emit(Draft::new(Level::Warn, "raft.removed", text));
                        state.membership.retire(Retired::Removed);
                    }
                    return Err(failure);
                }
                Kind::Response => link.on_response(&body)?,
                _ => return Err(Malformed.into()),
            }
        }
    };
    tokio::select! {
        ended = receive => ended,
        ended = send(link, started) => ended,
        never = give_up_former(state, link, &answered) => never,
    }
}

/// Answers `Unknown` to clients whose requests were sent to a member that no longer leads their shard, and is late with
/// its answers. It may be paused, cut off or hung for a long time, while the clients can continue with the new leader.
async fn give_up_former<S: StateMachine>(state: &State<S>, link: &Link<S>, answered: &AtomicU64) -> ! {
    let election_timeout = Millis(state.peers.contact_max.0 / 2);
    let patience = election_timeout.min(FORMER_LEADER_MAX);
    let mut look = interval(PING_INTERVAL);
    loop {
        look.tick().await;
        let now = state.clock.monotonic();
        let is_silent = now - Mono(answered.load(Ordering::Relaxed)) >= FORMER_LEADER_MAX;
        let routes = &state.requests.routes;
        let is_late = |shard| is_silent || now - routes.since(shard) >= patience;
        let given_up = link.give_up(|shard| ![0, link.id].contains(&routes.leader(shard)) && is_late(shard));
        if !given_up.is_empty() {
            state.refuse(given_up.into_iter().map(|client| (client, Unavailable::Unknown)));
        }
    }
}

async fn send<S: StateMachine>(link: &Link<S>, started: Instant) -> Result<(), Failure> {
    let mut ping = interval(PING_INTERVAL);
    loop {
        tokio::select! {
            () = link.wake.notified() => {}
            _ = ping.tick() => link.ping(started.elapsed()),
        }
        loop {
            tokio::select! {
                flushed = poll_fn(|context| link.poll_flush(context)) => {
                    flushed?;
                    break;
                }
                // The loop found the socket full and replaced the socket's waker, so this task polls again to register
                // its own.
                () = link.wake.notified() => {}
            }
        }
    }
}

fn take_answers<S: StateMachine>(state: &State<S>, link: &Link<S>, body: &Bytes) -> Result<(), Failure> {
    let mut reader = Reader::new(body);
    let mut taken = Vec::new();
    while !reader.is_empty() {
        let request = reader.varint()?;
        let bytes = reader.bytes()?;
        let Some(client) = link.take_client(request) else {
            // The client no longer waits: undo the effect, for example release the lease.
            if let Ok(reply) = Reply::<S>::decode(bytes) {
                state.compensate(reply);
            }
            continue;
        };
        taken.push((client, Reply::decode(bytes)?));
    }
    state.hand_out(taken, &mut Vec::new());
    Ok(())
}
