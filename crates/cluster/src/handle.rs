//! The interface of a node for the program that runs it. `requests`, `checkpoints`, `admin` and `backup` add the
//! methods of their subjects.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::machine::StateMachine;
use base::{Millis, Mono, Position, ScheduleTime, ShardId};
use replica::{Elections, Member, Members, NodeControl, ShardStatus};
use storage::identity::Identity;
use tokio::sync::watch;

use crate::admin::action::{Actor, AdminAction};
use crate::config::NodeConfig;
use crate::driver::inbox::Control;
use crate::events::collect::collect;
use crate::events::cursor::Cursor;
use crate::events::{Draft, Event, Level, timeline};
use crate::health::alarms::AlarmKind;
use crate::health::disk::{steps_back, who_lacks_room};
use crate::health::exchange::announce;
use crate::health::memory::{Memory, check_memory};
use crate::health::overdraft::Overdraft;
use crate::health::report::TURN_MAX;
use crate::http::view::{About, Inspection};
use crate::membership::discovery::Discovery;
use crate::metrics::counters::Counters;
use crate::peer::connection::introduce;
use crate::requests::replies::{Lane, LaneId, ReplyQueue};
use crate::state::State;
use crate::status::{Cluster, NodeStatus, Stage};

/// Longest time for newly introduced nodes to found a cluster and elect its leader. Clients wait 5 s for an answer, and
/// connecting takes up to a second.
const FOUNDING_MAX: Duration = Duration::from_secs(3);

/// A handle to a node. Cheap to clone.
pub struct Handle<S: StateMachine> {
    pub(crate) state: Arc<State<S>>,
    identity: Arc<Identity>,
    pub(crate) propose_timeout: Millis,
    pub(crate) leader_wait: Millis,
    lease: Millis,
    about: Arc<About>,
    /// The user on whose behalf actions are performed.
    pub(crate) actor: Arc<Actor>,
}

impl<S: StateMachine> Clone for Handle<S> {
    fn clone(&self) -> Self {
        Handle {
            state: self.state.clone(),
            identity: self.identity.clone(),
            about: self.about.clone(),
            actor: self.actor.clone(),
            ..*self
        }
    }
}

impl<S: StateMachine> Handle<S> {
    /// Creates the handle of a started node.
    pub(crate) fn new(state: Arc<State<S>>, identity: Identity, config: &NodeConfig, about: About) -> Handle<S> {
        Handle {
            state,
            identity: Arc::new(identity),
            propose_timeout: config.propose_timeout,
            leader_wait: config.leader_wait,
            lease: Millis(config.election_timeout.0 * 4 / 5),
            about: Arc::new(about),
            actor: Arc::new(Actor::node()),
        }
    }

    /// Creates a lane for the replies to one runtime. Its task, [`Lane::deliver`], must run from the first request that
    /// names the lane.
    pub fn lane(&self) -> Lane<S> {
        let queue = Arc::new(ReplyQueue::new());
        let mut lanes = self.state.requests.lanes.lock();
        lanes.push(queue.clone());
        let id = LaneId(lanes.len() - 1);
        let state = self.state.clone();
        Lane { id, queue, undelivered: Arc::new(move |reply| state.compensate(reply)) }
    }

    /// What the node is doing.
    pub fn stage(&self) -> Stage {
        self.state.published.status.borrow().stage.clone()
    }

    /// The node's current status.
    pub fn status(&self) -> NodeStatus {
        self.state.published.status.borrow().clone()
    }

    /// Whether this node can serve requests for this shard: it is the leader and accepts writes, or it can reach the
    /// leader.
    pub fn serves(&self, shard: &ShardStatus) -> bool {
        let leader = shard.consensus.leader;
        if leader == self.state.me { shard.ready } else { self.state.peers.is_up()(leader) }
    }

    /// Whether this node has caught up in every shard and can serve its requests.
    pub fn is_ready(&self) -> bool {
        let status = self.state.published.status.borrow();
        let running = status.stage == Stage::Running && !status.shards.is_empty();
        let has_caught_up = self.state.published.shards_behind.lock().is_empty();
        let works = self.state.clock.monotonic() - status.at <= TURN_MAX && !self.state.is_hung(self.state.me);
        running && works && has_caught_up && status.shards.iter().all(|shard| self.serves(shard))
    }

    /// Raises an alarm of this node, or clears it.
    pub fn set_alarm(&self, kind: AlarmKind, text: Option<String>) {
        announce(&self.state, kind, text);
    }

    /// The wall time on which a majority of the voters agrees. It is this node's unless that differs by more than a
    /// second.
    pub fn time(&self) -> ScheduleTime {
        self.state.time()
    }

    /// How far this node's clock is ahead of [`Handle::time`] in milliseconds. 0 while it agrees with the majority.
    #[doc(hidden)]
    pub fn clock_ahead(&self) -> i64 {
        self.state.clock_ahead()
    }

    /// How far the schedule clock is ahead of [`Handle::time`] in milliseconds: the largest difference among the shards
    /// that this node leads.
    #[doc(hidden)]
    pub fn schedule_ahead(&self) -> Option<i64> {
        self.state.health.observed.lock().schedule_ahead
    }

    /// The name of a member that is short of disk space, so that new tasks must be refused; `None`: no such member.
    #[doc(hidden)]
    pub fn lacks_room(&self) -> Option<String> {
        // Called for every new task.
        if !self.state.health.lacks_room.load(Ordering::Relaxed) {
            return None;
        }
        who_lacks_room(&self.state).map(|id| self.name_or_own(id))
    }

    /// The free space and the size of the disk at the last check, in bytes. `None`: the node has no data directory.
    #[doc(hidden)]
    pub fn disk_space(&self) -> Option<(u64, u64)> {
        let space = *self.state.health.space.lock();
        (space.total > 0).then_some((space.free, space.total))
    }

    /// Tells the node how many bytes of its memory budget are in use. It raises the alarm `memory-low` above 60 %, and
    /// `memory-critical` above 70 %. Each clears 5 % of the budget below its limit.
    #[doc(hidden)]
    pub fn set_memory(&self, used: u64, budget: u64) {
        check_memory(&self.state, Memory { used, budget });
    }

    /// Sets how many bytes of memory and of disk space the work that the node has accepted will still need. They
    /// count as used for `space-low` and for the alarms of memory.
    #[doc(hidden)]
    pub fn reserve(&self, memory: u64, disk: u64) {
        self.state.health.reserved_memory.store(memory, Ordering::Relaxed);
        self.state.health.reserved_disk.store(disk, Ordering::Relaxed);
    }

    /// Sets how many bytes of the [reserved](Handle::reserve) disk space are for rows that the checkpoints lack.
    #[doc(hidden)]
    pub fn set_unsaved_bytes(&self, bytes: u64) {
        self.state.health.unsaved_disk.store(bytes, Ordering::Relaxed);
    }

    /// Sets how many bytes of disk space accepted work will probably need beyond its reserve. They count as used for
    /// `space-low`, but not for the [`Overdraft`].
    #[doc(hidden)]
    pub fn expect_disk_use(&self, bytes: u64) {
        self.state.health.expected_disk.store(bytes, Ordering::Relaxed);
    }

    /// The free space of the disk at the last check that is not [reserved](Handle::reserve), in bytes.
    #[doc(hidden)]
    pub fn unreserved_disk_space(&self) -> u64 {
        self.state.health.space.lock().free.saturating_sub(self.state.health.reserved_disk.load(Ordering::Relaxed))
    }

    /// How far the disks have passed their limit, while [`Handle::lacks_room`] names a member.
    #[doc(hidden)]
    pub fn disk_overdraft(&self) -> Option<Overdraft> {
        self.lacks_room().map(|_| self.state.disk_overdraft())
    }

    /// The disk space that the work which this node admits may take before the disks reach their limit, in bytes.
    #[doc(hidden)]
    pub fn disk_headroom(&self) -> u64 {
        self.state.disk_headroom()
    }

    /// The size of the [margin](Overdraft) of this node's disk, in bytes.
    #[doc(hidden)]
    pub fn disk_margin(&self) -> u64 {
        self.state.health.disk_overdraft().margin
    }

    /// How far the memory has passed its limit, while [`Handle::lacks_memory`] names a member.
    #[doc(hidden)]
    pub fn memory_overdraft(&self) -> Option<Overdraft> {
        self.state.who_lacks_memory().map(|id| self.state.memory_overdraft(id))
    }

    /// Whether this node's disk has less than half of the free space that its log and its checkpoints need.
    #[doc(hidden)]
    pub fn is_disk_exhausted(&self) -> bool {
        self.disk_space().is_some_and(|(free, total)| free < self.state.health.floor(total) / 2)
    }

    /// The size of the checkpoints at the last check, without SQLite's logs, in bytes.
    #[doc(hidden)]
    pub fn checkpoint_bytes(&self) -> u64 {
        self.state.health.measured.lock().checkpoint_bytes.unwrap_or(0).saturating_sub(self.sqlite_log_bytes())
    }

    /// The size of SQLite's logs at the last check, in bytes. They grow while a reader keeps a transaction open.
    #[doc(hidden)]
    pub fn sqlite_log_bytes(&self) -> u64 {
        self.state.health.sqlite_log_bytes.load(Ordering::Relaxed)
    }

    /// The memory in use at the last call of [`Handle::set_memory`], in bytes.
    #[doc(hidden)]
    pub fn memory_used(&self) -> Option<u64> {
        self.state.health.memory()
    }

    /// The budget of the last call of [`Handle::set_memory`], in bytes.
    #[doc(hidden)]
    pub fn memory_budget(&self) -> Option<u64> {
        Some(self.state.health.memory_budget.load(Ordering::Relaxed)).filter(|budget| *budget > 0)
    }

    /// The name of a member with the alarm `memory-critical`, so that operations which add state must be refused;
    /// `None`: no such member.
    #[doc(hidden)]
    pub fn lacks_memory(&self) -> Option<String> {
        self.state.who_lacks_memory().map(|id| self.name_or_own(id))
    }

    /// Whether this node has the alarm `memory-critical`, although a majority of the voters needs far less memory.
    #[doc(hidden)]
    pub fn is_bloated(&self) -> bool {
        self.state.is_bloated()
    }

    /// The name of the member `id`. A node that does not know the members yet can only mean itself.
    fn name_or_own(&self, id: u64) -> String {
        self.member(id).map_or_else(|| self.identity.node.clone(), |member| member.name)
    }

    /// See [`StateMachine::members_since`], as far as this node has applied the log of `shard`.
    pub fn members_since(&self, shard: ShardId) -> (u32, u32) {
        let status = self.state.published.status.borrow();
        status.shards.iter().find(|status| status.shard == shard).map_or((0, 0), |status| status.members_since)
    }

    /// A consistent view of this node and of what it knows about the others.
    pub fn inspect(&self) -> Inspection {
        let NodeStatus { stage, shards, progress, leader_since, at, .. } = self.state.published.status.borrow().clone();
        let now = self.state.clock.now().mono;
        let own = self.state.membership.greeting().me;
        let contested = self.state.published.shards_contested.lock().clone();
        let uncontested = shards.iter().filter(|shard| !contested.contains(&shard.shard));
        let confirmed = uncontested.filter_map(|shard| Some((shard.shard, now - shard.confirmed?))).collect();
        // Before the reports, so that a report which arrives in between is not missed.
        let links = self.state.peers.links.all();
        let unreported = links.iter().filter(|link| link.version().is_none()).map(|link| link.id).collect();
        let shards_behind = self.state.published.shards_behind.lock().clone();
        let followers_behind = self.state.published.followers_behind.lock().clone();
        let refused_snapshot = *self.state.health.refused_snapshot.lock();
        let (members, is_bloated) = (self.members(), self.state.is_bloated());
        // A lock that a field below took would stay held while the later fields take theirs.
        let free = self.state.health.space.lock().free;
        let measured = *self.state.health.measured.lock();
        let hold = *self.state.health.held_until.lock() - now;
        Inspection {
            id: self.state.me,
            name: self.identity.node.clone(),
            peer: own.peer,
            url: own.url,
            cluster: self.cluster(),
            stage,
            shards,
            progress,
            members,
            unreported,
            shards_behind,
            followers_behind,
            refused_snapshot,
            is_bloated,
            reports: self.state.reports(),
            report_interval: self.state.peers.config.health_interval,
            zone: self.state.peers.config.zone.clone(),
            alarms: self.state.health.alarms.all(now),
            free_bytes: Some(free).filter(|free| *free > 0),
            measured,
            hold,
            log_bytes: self.state.counters.log_size.load(Ordering::Relaxed),
            skews: self.state.health.skews(),
            contacts: self.state.contacts(),
            troubles: self.state.troubles(),
            confirmed,
            uptime: now - Mono(0),
            contact_max: self.state.peers.contact_max,
            last_turn: now - at,
            last_election: self.elections(ShardId(0)).iter().next_back().cloned(),
            leader_since: leader_since.into_iter().map(|(shard, since)| (shard, now - since)).collect(),
            provider: self.identity.provider.clone(),
            about: self.about.clone(),
        }
    }

    /// Time since the last turn of a running node's loop.
    pub fn last_turn(&self) -> Millis {
        let at = self.state.published.status.borrow().at;
        self.state.clock.now().mono - at
    }

    /// Waits until the node's status changes: at most one unit of consensus time, 50 ms.
    pub async fn changed(&self) {
        // The sender lives in `self`.
        let _ = self.state.published.status.subscribe().changed().await;
    }

    /// Waits until this node [is ready](Handle::is_ready), or stops.
    pub async fn ready(&self) {
        let mut status = self.state.published.status.subscribe();
        let mut changes = self.state.requests.routes.changes();
        while !self.is_ready() && self.stage() != Stage::Stopped {
            // The senders live in `self`.
            tokio::select! {
                _ = status.changed() => {}
                _ = changes.changed() => {}
            }
        }
    }

    /// Introduces this node, which must not belong to a cluster yet, to the nodes at these addresses. Returns the name
    /// of each node, or why it did not answer. If they found a cluster or admit this node to theirs, returns when
    /// requests can be served, after at most 3 s. A node with a cluster or without a peer address connects to no node.
    pub async fn meet(&self, addresses: &[String]) -> Vec<Result<String, String>> {
        // An error means that this node belongs to a cluster already.
        let _ = self.state.membership.discovery.send(Discovery::Addresses(addresses.to_vec()));
        let answers = introduce(&self.state, addresses).await;
        if answers.iter().any(Result::is_ok) {
            // The cluster may need more founders than these.
            let _ = tokio::time::timeout(FOUNDING_MAX, self.ready()).await;
        }
        answers
    }

    /// Transfers the leadership of a group to another voter, if this node is the leader. [`Handle::leader`] shows
    /// whether it worked.
    pub fn transfer(&self, shard: ShardId, to: u64) {
        self.state.inbox.control(Control::Transfer(shard, to));
    }

    /// How long a leader may serve reads after a quorum has answered it: four fifths of the election timeout.
    pub fn lease(&self) -> Millis {
        self.lease
    }

    /// The address on which this node listens for peers; `None` without one.
    pub fn peer_addr(&self) -> Option<std::net::SocketAddr> {
        self.about.listens
    }

    /// Counts since the start.
    pub fn counters(&self) -> &Counters {
        &self.state.counters
    }

    /// Requests that wait for the loop.
    pub fn queued(&self) -> usize {
        self.state.inbox.len()
    }

    /// Returns the last `max` events after number `after` that match `wanted`, oldest first.
    #[doc(hidden)]
    pub fn events(&self, after: u64, max: usize, wanted: impl Fn(&Event) -> bool) -> Vec<Arc<Event>> {
        self.state.events.after(after, max, wanted)
    }

    /// Returns the events of all nodes after `after`, a reading of the hybrid logical clock, as far as the nodes have
    /// kept them, in one order; and the names of the nodes that did not answer within a second.
    #[doc(hidden)]
    pub async fn collect_events(&self, after: u64) -> (Vec<Event>, Vec<String>) {
        self.collect_events_behind(&Cursor::from(after)).await
    }

    /// Like [`Handle::collect_events`], but with a start for each node.
    #[doc(hidden)]
    pub async fn collect_events_behind(&self, cursor: &Cursor) -> (Vec<Event>, Vec<String>) {
        let (mut events, missing) = collect(&self.state, cursor).await;
        let own = self.state.events.later(cursor.of(self.state.me));
        events.extend(own.iter().map(|event| Event::clone(event)));
        (timeline::merged(events), missing)
    }

    /// Logs an operator's action as an event.
    #[doc(hidden)]
    pub fn tell_action(&self, action: &AdminAction<'_>) {
        self.tell_action_with(action, &[]);
    }

    /// Like [`Handle::tell_action`], with further fields of the event.
    #[doc(hidden)]
    pub fn tell_action_with(&self, action: &AdminAction<'_>, fields: &[(&'static str, &str)]) {
        let AdminAction { who, from, action, target, result } = *action;
        let draft =
            Draft::new(Level::Info, "admin.action", format!("{who} from {from}: {action} at {target}: {result}"));
        let draft = draft.with("who", who).with("from", from).with("action", action);
        let draft = draft.with("member", target).with("result", result);
        self.state.events.emit(fields.iter().fold(draft, |draft, (name, value)| draft.with(name, *value)));
    }

    /// Events that were kept in memory only, because their file was too slow.
    #[doc(hidden)]
    pub fn events_lost(&self) -> u64 {
        self.state.events.lost()
    }

    /// Notifies of new events, with the number of the last one.
    #[doc(hidden)]
    pub fn event_changes(&self) -> watch::Receiver<u64> {
        self.state.events.changes()
    }

    /// The recorded elections of a group, as of the last entry applied here, oldest first.
    pub fn elections(&self, shard: ShardId) -> Elections {
        let all = self.state.published.elections.lock();
        all.get(&shard).cloned().unwrap_or_default()
    }

    /// The identity in the node's data directory.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// The cluster that the node belongs to; `None`: it belongs to none yet.
    pub fn cluster(&self) -> Option<Cluster> {
        self.state.membership.cluster()
    }

    /// The record of a member, as this node knows it.
    pub fn member(&self, id: u64) -> Option<Member> {
        self.state.membership.member(id)
    }

    /// The members as this node knows them; empty for a node without a peer address.
    pub fn members(&self) -> Members {
        self.state.membership.members()
    }

    /// The id of the leader that executed the operation at this position. `None`: a later term has begun here.
    pub fn executor(&self, position: Position) -> Option<u64> {
        let status = self.state.published.status.borrow();
        let shard = status.shards.iter().find(|shard| shard.shard == position.shard)?.consensus;
        Some(shard.leader).filter(|leader| *leader != 0 && shard.term == position.term)
    }

    /// The id of a shard's leader, as this node knows it; 0: unknown.
    pub fn leader(&self, shard: ShardId) -> u64 {
        self.state.requests.routes.leader(shard)
    }

    /// How old this node's knowledge of a shard may be. On the leader: the time since it asked a quorum that has
    /// confirmed it, or 0 if no other member could lead. On other members: the time since the last contact with the
    /// leader. `None`: no leader is known, or it has not answered yet.
    pub fn contact_age(&self, shard: ShardId) -> Option<Millis> {
        if self.state.is_alone {
            return Some(Millis(0));
        }
        let now = self.state.clock.now().mono;
        let leader = self.state.requests.routes.leader(shard);
        if leader != self.state.me {
            // A member with a full disk stays in contact with the leader but does not receive its entries.
            let steps_back = self.state.health.alarms.is_raised(AlarmKind::SpaceCritical) && steps_back(&self.state);
            return if steps_back { None } else { self.state.peers.links.get(leader)?.contact(now).heard };
        }
        let status = self.state.published.status.borrow();
        let shard = status.shards.iter().find(|known| known.shard == shard)?;
        if shard.alone { Some(Millis(0)) } else { Some(now - shard.confirmed?) }
    }

    /// This node's id among the members.
    pub fn id(&self) -> u64 {
        self.state.me
    }

    /// Ends all waiting claims, so that their clients ask another node, and refuses new waits. Other requests continue.
    pub fn drain(&self) {
        self.state.inbox.control(NodeControl::Drain);
    }

    /// Stops the node: waiting claims end, accepted requests finish, and the node writes a last checkpoint.
    pub fn stop(&self) {
        self.state.health.is_stopping.store(true, Ordering::Relaxed);
        self.state.inbox.control(Control::Stop);
    }
}
