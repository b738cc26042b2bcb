//! Queues to the other members, one for each. The loop and the clients add to them. The loop writes Raft messages to
//! the socket itself; a task of the peers' thread writes the rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use base::codec::Malformed;
use base::machine::StateMachine;
use base::{Millis, Mono, ShardId};
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use replica::whereabouts::Whereabouts;
use replica::{Member, Message, Operations, Unavailable};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::timeout;

use crate::admin::action::{Action, Actor, Done, Refused, decode_outcome};
use crate::health::report::{Report, UrgentFields};
use crate::membership::versions::Version;
use crate::peer::outgoing::{Outbox, SocketWriter};
use crate::peer::requests::{PendingRequests, RequestKind};
use crate::peer::stream::Sink;
use crate::peer::transfer::{Receipts, Transfers};
use crate::requests::replies::ReplyTo;
use crate::status::Contact;

/// Forwarded requests that may wait for answers from one member; more are refused.
const FORWARDED_MAX: usize = 100_000;

/// Longest time to wait for an action that the member performs; every action is shorter.
const ACTION_MAX: Duration = Duration::from_secs(60);

/// Links of one node. Beyond this number, a node that connects gets a link only when it is known as a member.
const LINKS_MAX: usize = 64;

/// A client's operations on their way to the leader.
pub(crate) struct Forward<S: StateMachine> {
    pub(crate) shard: ShardId,
    pub(crate) operations: Operations,
    /// How long a claim may wait for a task, in milliseconds; 0: it does not wait.
    pub(crate) wait: u64,
    pub(crate) client: ReplyTo<S>,
}

struct PendingForward<S: StateMachine> {
    shard: ShardId,
    sent: bool,
    client: ReplyTo<S>,
}

/// The queue to one member.
pub(crate) struct Link<S: StateMachine> {
    pub(crate) id: u64,
    outbox: Mutex<Outbox>,
    /// The socket; `None` without a connection.
    writing: Mutex<Option<SocketWriter>>,
    pending: Mutex<BTreeMap<u64, PendingForward<S>>>,
    pub(crate) transfers: Transfers,
    /// Requests to the member that wait for answers.
    waiting: Mutex<PendingRequests>,
    pub(crate) wake: Notify,
    /// Notified when the member connects to this node or another address of it becomes known: it is dialled at once.
    pub(crate) called: Notify,
    up: AtomicBool,
    /// Whether the last attempt to connect has failed.
    is_unreached: AtomicBool,
    /// The version in the member's last health report. `None`: it has sent none on its current connection.
    version: Mutex<Option<Version>>,
    /// The member's last reported version, if this node refuses it.
    pub(crate) unsupported: watch::Sender<Option<String>>,
    /// What the last health report to the member said, and `version` at that time.
    reported: Mutex<(UrgentFields, Option<Version>)>,
    next_request: AtomicU64,
    /// When the last frame arrived on the connection that the member made: milliseconds on this process's clock plus
    /// one; 0: never.
    spoke: AtomicU64,
    /// Open connections that the member has made.
    incoming: AtomicUsize,
    /// When the last frame arrived on the connection that this node made, in the same unit.
    answered: AtomicU64,
    /// Round trip of the last ping in microseconds; 0: none yet.
    pub(crate) rtt: AtomicU64,
    /// The member's record; `None` stops dialling it.
    pub(crate) target: watch::Sender<Option<Member>>,
    /// The addresses at which the member may answer.
    whereabouts: Mutex<Whereabouts>,
}

impl<S: StateMachine> Link<S> {
    pub(crate) fn new(member: Member) -> Link<S> {
        Link {
            id: member.id,
            outbox: Mutex::default(),
            writing: Mutex::new(None),
            pending: Mutex::new(BTreeMap::new()),
            transfers: Transfers::default(),
            waiting: Mutex::default(),
            wake: Notify::new(),
            called: Notify::new(),
            up: AtomicBool::new(false),
            is_unreached: AtomicBool::new(false),
            version: Mutex::default(),
            unsupported: watch::Sender::new(None),
            reported: Mutex::default(),
            next_request: AtomicU64::new(1),
            spoke: AtomicU64::new(0),
            incoming: AtomicUsize::new(0),
            answered: AtomicU64::new(0),
            rtt: AtomicU64::new(0),
            target: watch::Sender::new(Some(member)),
            whereabouts: Mutex::default(),
        }
    }

    pub(crate) fn whereabouts(&self) -> MutexGuard<'_, Whereabouts> {
        self.whereabouts.lock()
    }

    /// Notes the record that the member announced when it connected, and dials it there next.
    pub(crate) fn on_stated(&self, member: &Member) {
        self.whereabouts().on_stated(member);
        self.called.notify_one();
    }

    /// Notes an address at which another member has reached this one, and dials it there next.
    pub(crate) fn on_reported_address(&self, member: &Member) {
        self.whereabouts().on_told(member);
        self.called.notify_one();
    }

    /// Notes that the member answered at an address from this node's settings, and dials it there next.
    pub(crate) fn on_found(&self, address: &str, member: &Member) {
        self.whereabouts().on_found(address, member);
        self.called.notify_one();
    }

    /// Whether the connection that this node made to the member is up.
    pub(crate) fn is_up(&self) -> bool {
        self.up.load(Ordering::Acquire)
    }

    /// Notes a failed attempt to connect.
    pub(crate) fn on_failed(&self) {
        self.is_unreached.store(!self.is_up(), Ordering::Relaxed);
    }

    /// Whether all connections with the member have ended, and a new one could not be made.
    pub(crate) fn is_closed(&self) -> bool {
        self.is_unreached.load(Ordering::Relaxed) && !self.is_calling()
    }

    /// The version that the member runs. `None`: it has not reported it on its current connection.
    pub(crate) fn version(&self) -> Option<Version> {
        *self.version.lock()
    }

    /// Notes the supported version in a health report of the member.
    pub(crate) fn on_reported(&self, version: Version) {
        *self.version.lock() = Some(version);
        if self.unsupported.send_if_modified(|build| build.take().is_some()) {
            self.called.notify_one();
        }
    }

    /// Notes a frame on the connection that the member made.
    pub(crate) fn on_spoke(&self, now: Mono) {
        self.spoke.fetch_max(now.0 + 1, Ordering::Relaxed);
    }

    /// Counts a connection that the member has made.
    pub(crate) fn on_called(&self) {
        self.incoming.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts the end of a connection that the member has made.
    pub(crate) fn on_hung_up(&self) {
        if self.incoming.fetch_sub(1, Ordering::Relaxed) == 1 {
            *self.version.lock() = None;
        }
    }

    /// Whether the member has a connection to this node.
    pub(crate) fn is_calling(&self) -> bool {
        self.incoming.load(Ordering::Relaxed) > 0
    }

    /// Notes a frame on the connection that this node made.
    pub(crate) fn on_answered(&self, now: Mono) {
        self.answered.fetch_max(now.0 + 1, Ordering::Relaxed);
    }

    /// Time since the last frame on the member's connection and on this node's connection; `None`: never.
    fn ages(&self, now: Mono) -> (Option<Millis>, Option<Millis>) {
        let age = |at: &AtomicU64| at.load(Ordering::Relaxed).checked_sub(1).map(|at| now - Mono(at));
        (age(&self.spoke), age(&self.answered))
    }

    /// Time since the last frame from the member on any connection; `None`: never.
    pub(crate) fn silence(&self, now: Mono) -> Option<Millis> {
        let (spoke, answered) = self.ages(now);
        spoke.into_iter().chain(answered).min()
    }

    /// Time since the last frame on the connection that the member made; `None`: never.
    pub(crate) fn spoke(&self, now: Mono) -> Option<Millis> {
        self.ages(now).0
    }

    /// Time since the last frame on the connection that this node made; `None`: never.
    pub(crate) fn answered(&self, now: Mono) -> Option<Millis> {
        self.ages(now).1
    }

    /// The state of the connections between this node and the member.
    pub(crate) fn contact(&self, now: Mono) -> Contact {
        let is_up = self.is_up();
        let heard = match self.ages(now) {
            // While this node's connection is up, the member answers on it.
            (Some(spoke), Some(answered)) => Some(if is_up { spoke } else { spoke.max(answered) }),
            _ => None,
        };
        let rtt_micros = Some(self.rtt.load(Ordering::Relaxed)).filter(|rtt| *rtt > 0);
        Contact { connected: is_up, heard, rtt_micros }
    }

    /// Takes over the member's record.
    fn turn_to(&self, member: &Member) {
        self.target.send_if_modified(|target| {
            let differs = target.as_ref() != Some(member);
            *target = Some(member.clone());
            differs
        });
    }

    fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock()
    }

    fn pending(&self) -> MutexGuard<'_, BTreeMap<u64, PendingForward<S>>> {
        self.pending.lock()
    }

    /// Sends Raft messages. `hlc`: a reading of the hybrid logical clock not earlier than their cause. Returns false if
    /// some were dropped; the leader must then probe the member.
    pub(crate) fn send(&self, messages: Vec<(ShardId, Message)>, hlc: u64) -> bool {
        if !self.is_up() {
            return false;
        }
        let mut complete = true;
        let mut outbox = self.outbox();
        outbox.hlc = hlc;
        for (shard, message) in messages {
            complete &= outbox.put(shard, message);
        }
        drop(outbox);
        if !matches!(self.poll_flush(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(()))) {
            // The connection's task waits until the socket takes more, or handles its error.
            self.wake.notify_one();
        }
        complete
    }

    /// Writes the queued frames to the socket, if there is one. Pending: the socket is full, and wakes the last caller
    /// when it takes more.
    ///
    /// # Errors
    /// The connection has ended.
    pub(crate) fn poll_flush(&self, context: &mut Context<'_>) -> Poll<std::io::Result<()>> {
        let mut writing = self.writing.lock();
        writing.as_mut().map_or(Poll::Ready(Ok(())), |writing| writing.poll_flush(context, || self.take()))
    }

    /// Queues a ping; `now` comes back in the pong.
    pub(crate) fn ping(&self, now: Duration) {
        self.outbox().ping = Some(now.as_micros() as u64);
    }

    /// Forwards a client's operations to the member. Returns the request's number, for [`Link::forget`]. The answer
    /// goes to the client.
    ///
    /// # Errors
    /// The member cannot be reached or too many requests wait. Nothing was sent, and the caller must answer the client.
    pub(crate) fn forward(&self, forward: Forward<S>) -> Result<u64, (Forward<S>, Unavailable)> {
        let mut pending = self.pending();
        if !self.is_up() {
            return Err((forward, Unavailable::NoLeader));
        }
        if pending.len() >= FORWARDED_MAX {
            return Err((forward, Unavailable::Overloaded));
        }
        let Forward { shard, operations, wait, client } = forward;
        let request = self.next_request.fetch_add(1, Ordering::Relaxed);
        pending.insert(request, PendingForward { shard, sent: false, client });
        // Both steps under one lock: a request that `lost` has answered must not be sent on the next connection.
        self.outbox().forwards.push((request, shard, wait, operations));
        drop(pending);
        self.wake.notify_one();
        Ok(request)
    }

    fn waiting(&self) -> MutexGuard<'_, PendingRequests> {
        self.waiting.lock()
    }

    /// Sends a request to the member. `None`: the member cannot be reached, or too many requests wait. The receiver
    /// fails if the connection ends.
    pub(crate) fn request(&self, what: RequestKind, body: Vec<u8>) -> Option<oneshot::Receiver<Bytes>> {
        let mut waiting = self.waiting();
        if !self.is_up() {
            return None;
        }
        let (request, answer) = waiting.begin(what, body)?;
        // Both steps under one lock: a request that `lost` has dropped must not be sent on the next connection.
        self.outbox().requests.push(request);
        self.wake.notify_one();
        Some(answer)
    }

    /// Passes an answer to the request that waits for it.
    pub(crate) fn on_response(&self, bytes: &Bytes) -> Result<(), Malformed> {
        self.waiting().end(bytes)
    }

    /// Asks the member to perform an action, and waits for the outcome.
    pub(crate) async fn act(&self, actor: &Actor, action: &Action) -> Result<Done, Refused> {
        let mut body = Vec::new();
        actor.encode(&mut body);
        body.extend_from_slice(&action.encode());
        let answer = self.request(RequestKind::Act, body).ok_or(Refused::NoLeader)?;
        let answered = timeout(ACTION_MAX, answer).await;
        let bytes = answered.map_err(|_| Refused::Unknown)?.map_err(|_| Refused::Unknown)?;
        decode_outcome(&bytes).unwrap_or(Err(Refused::Unknown))
    }

    /// Cancels a forwarded request whose client no longer waits.
    pub(crate) fn forget(&self, request: u64) {
        if self.pending().remove(&request).is_some() {
            self.outbox().forgets.push(request);
            self.wake.notify_one();
        }
    }

    /// Removes the sent requests for the shards that `of` selects, and returns their clients.
    pub(crate) fn give_up(&self, of: impl Fn(ShardId) -> bool) -> Vec<ReplyTo<S>> {
        let mut pending = self.pending();
        pending
            .extract_if(.., |_, pending| pending.sent && of(pending.shard))
            .map(|(_, pending)| pending.client)
            .collect()
    }

    /// Starts the transfer of a shard's snapshot. `None`: one is running already, or the member cannot be reached.
    pub(crate) fn begin_transfer(&self, shard: ShardId) -> Option<Receipts> {
        self.transfers.begin(shard).filter(|_| self.is_up())
    }

    /// Queues a health report, if the member can be reached.
    pub(crate) fn put_report(&self, report: &Report) {
        if self.is_up() {
            // Both steps under one lock: `reported` must describe the report that is sent last.
            let mut reported = self.reported.lock();
            *reported = (UrgentFields::new(&report.missing, &report.behind), self.version());
            self.outbox().report = Some(report.encode());
            self.wake.notify_one();
        }
    }

    /// Whether the member's last health report from this node differs from `urgent`, or is older than the member's
    /// connection. A member drops reports until it knows this node as a member.
    pub(crate) fn lacks_report(&self, urgent: &UrgentFields) -> bool {
        let (said, version) = &*self.reported.lock();
        self.is_up() && (said != urgent || *version != self.version())
    }

    /// Queues a piece of a snapshot.
    pub(crate) fn put_chunk(&self, chunk: Vec<u8>) {
        self.outbox().chunks.push(chunk);
        self.wake.notify_one();
    }

    /// Takes what the next frames contain. From here on, forwarded requests count as sent.
    fn take(&self) -> Outbox {
        let taken = self.outbox().take();
        if !taken.forwards.is_empty() {
            let mut pending = self.pending();
            for (request, ..) in &taken.forwards {
                if let Some(pending) = pending.get_mut(request) {
                    pending.sent = true;
                }
            }
        }
        taken
    }

    /// Removes an answered request and returns its client; `None` if the request was cancelled.
    pub(crate) fn take_client(&self, request: u64) -> Option<ReplyTo<S>> {
        self.pending().remove(&request).map(|pending| pending.client)
    }

    /// Uses this socket from now on; the handshake is done.
    pub(crate) fn connected(&self, socket: Sink) {
        *self.writing.lock() = Some(SocketWriter::new(socket));
        self.is_unreached.store(false, Ordering::Relaxed);
        self.up.store(true, Ordering::Release);
    }

    /// Handles the end of the connection. Returns the waiting clients with their answer: `Unknown` if the request was
    /// sent, otherwise `NoLeader`.
    pub(crate) fn lost(&self) -> Vec<(ReplyTo<S>, Unavailable)> {
        // This comes first, so that nothing more is sent on the old connection.
        *self.writing.lock() = None;
        let mut pending = self.pending();
        self.up.store(false, Ordering::Release);
        let waiting = std::mem::take(&mut *pending);
        drop(pending);
        *self.outbox() = Outbox::default();
        self.transfers.abort_all();
        self.waiting().clear();
        let why = |sent: bool| if sent { Unavailable::Unknown } else { Unavailable::NoLeader };
        waiting.into_values().map(|pending| (pending.client, why(pending.sent))).collect()
    }
}

/// The links of a node, by member id.
pub(crate) struct Links<S: StateMachine> {
    by_id: Mutex<BTreeMap<u64, Arc<Link<S>>>>,
    /// Notified when links are added or removed.
    pub(crate) changed: Notify,
}

impl<S: StateMachine> Default for Links<S> {
    fn default() -> Self {
        Links { by_id: Mutex::new(BTreeMap::new()), changed: Notify::new() }
    }
}

impl<S: StateMachine> Links<S> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<Link<S>>>> {
        self.by_id.lock()
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Link<S>>> {
        self.lock().get(&id).cloned()
    }

    pub(crate) fn all(&self) -> Vec<Arc<Link<S>>> {
        self.lock().values().cloned().collect()
    }

    /// Adds a link to a member that has connected and that this node does not know yet.
    pub(crate) fn introduce(&self, member: &Member) {
        let mut links = self.lock();
        if links.len() < LINKS_MAX || links.contains_key(&member.id) {
            links.entry(member.id).or_insert_with(|| Arc::new(Link::new(member.clone()))).turn_to(member);
        }
        drop(links);
        self.changed.notify_one();
    }

    /// Updates the links to the current members. Keeps links to nodes that have connected but are not among the
    /// members, unless they were removed: this node's list of members may be old.
    pub(crate) fn follow<'a>(&self, others: impl Iterator<Item = &'a Member>, was_removed: impl Fn(u64) -> bool) {
        let mut links = self.lock();
        let mut gone = std::mem::take(&mut *links);
        for member in others {
            let link = gone.remove(&member.id).unwrap_or_else(|| Arc::new(Link::new(member.clone())));
            link.turn_to(member);
            links.insert(member.id, link);
        }
        links.extend(gone.extract_if(.., |id, _| !was_removed(*id)));
        gone.into_values().for_each(|link| drop(link.target.send_replace(None)));
        drop(links);
        self.changed.notify_one();
    }
}
