//! The state that the threads of a node share: the loop, the connections to other nodes, and the callers. A single node
//! without a peer address has all of it too, but no other members.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base::machine::StateMachine;
use base::{Incarnation, Millis, Mono, ScheduleTime, ShardId};
use parking_lot::Mutex;
use replica::forming::{ClusterId, Greeting};
use replica::observations::Findings;
use replica::time::Agreement;
use replica::triage::DiskHealth;
use replica::{Elections, Event, Member, Members, NodeControl, Reply, Unavailable, Wait};
use storage::identity::Identity;
use storage::space::Space;
use tokio::sync::{Semaphore, oneshot, watch};

use crate::admin::action::{ACTIONS_MAX, Retired};
use crate::backup::staging::Staging;
use crate::checkpoints::damage::Damage;
use crate::checkpoints::rows::Rows;
use crate::checkpoints::scans::Visibility;
use crate::checkpoints::writer::Copies;
use crate::clock::Clock;
use crate::config::{Compensate, Data, NodeConfig, PeerConfig, StartOptions};
use crate::driver::inbox::Inbox;
use crate::events::{Draft, Events, Level};
use crate::health::alarms::{Alarm, AlarmKind, Alarms};
use crate::health::report::{Diagnosis, Measured, Report, behind, is_late};
use crate::membership::discovery::Hearing;
use crate::membership::versions::Versions;
use crate::metrics::counters::{Counters, DamageCounters};
use crate::peer::handshake::Refusal;
use crate::peer::handshake::Secrets;
use crate::peer::links::{Forward, Link, Links};
use crate::peer::transfer::{Piece, SnapshotCopies};
use crate::requests::replies::{Queue, Replies, ReplyTo};
use crate::requests::routes::Routes;
use crate::status::{Cluster, NodeStatus, Stage};

/// Returns the diagnostics of a node for [`crate::bundle`]: file names and contents.
pub(crate) type Describe = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Vec<(String, Vec<u8>)>> + Send>> + Send + Sync>;

/// A member needs far more memory than another one if it needs more than this share of it, in percent. A start alone
/// can add a quarter.
const BLOATED_PERCENT: u64 = 150;

/// What the loop has observed at its last tick.
#[derive(Clone, Copy, Default)]
pub(crate) struct Observed {
    pub(crate) disk: DiskHealth,
    pub(crate) agreement: Agreement,
    /// See [`replica::Replica::schedule_ahead`].
    pub(crate) schedule_ahead: Option<i64>,
}

pub(crate) struct State<S: StateMachine> {
    pub(crate) clock: Clock,
    /// Time between the starts of two passes of the scrub. 0 disables it.
    pub(crate) scrub_interval: Millis,
    /// This node's Raft id.
    pub(crate) me: u64,
    /// The node has no peer address and is a cluster by itself.
    pub(crate) is_alone: bool,
    /// How it connects to other nodes.
    pub(crate) peers: PeerConfig,
    pub(crate) secrets: Secrets,
    pub(crate) routes: Routes,
    /// The cluster that this node belongs to, with its first incarnation.
    cluster: Mutex<Option<Cluster>>,
    /// The incarnation that the last restore began; 0: no restore yet.
    pub(crate) restored: AtomicU64,
    /// The greeting that this node sends to others.
    pub(crate) own: Mutex<Greeting>,
    /// Why the node has not founded or joined a cluster yet, as text.
    pub(crate) waiting: Mutex<String>,
    /// Messages for the task that founds or joins a cluster.
    pub(crate) heard: Hearing,
    /// The members of group 0, as of the last entry applied here.
    members: Mutex<Members>,
    /// Counts changes of the members.
    changes: watch::Sender<u64>,
    pub(crate) links: Links<S>,
    /// The last health report of each member, and when it arrived.
    reports: Mutex<BTreeMap<u64, (Mono, Report, Diagnosis)>>,
    /// How far the members' clocks are ahead of this node's, in milliseconds.
    skews: Mutex<BTreeMap<u64, i64>>,
    /// The versions of the other members.
    pub(crate) versions: Versions,
    /// Copies of checkpoints that are being sent to other members.
    pub(crate) sending: SnapshotCopies,
    /// Receives the pieces of snapshots.
    pub(crate) pieces: Mutex<Option<std::sync::mpsc::Sender<Piece>>>,
    /// The runtime of the thread that carries the connections.
    pub(crate) runtime: OnceLock<tokio::runtime::Handle>,
    /// Limits the actions that this node performs at the same time.
    pub(crate) actions: Semaphore,
    /// Conditions that need an operator's attention.
    pub(crate) alarms: Alarms,
    /// A member may be short of disk space: new tasks must be checked.
    pub(crate) lacks_room: AtomicBool,
    /// A member may be short of memory. Changes only while `reports` is locked.
    may_lack_memory: AtomicBool,
    /// This node must free memory, although the cluster refuses new tasks already.
    pub(crate) is_short_of_memory: AtomicBool,
    /// Memory in use at the last measurement, in bytes; 0: not measured.
    pub(crate) memory_used: AtomicU64,
    /// The budget of that measurement, in bytes.
    pub(crate) memory_budget: AtomicU64,
    pub(crate) observed: Mutex<Observed>,
    /// Disk space at the last check.
    pub(crate) space: Mutex<Space>,
    /// Other measurements of the disk at the last check.
    pub(crate) measured: Mutex<Measured>,
    /// Staged parts of a backup that is being restored.
    pub(crate) staging: Staging,
    pub(crate) copies: Copies,
    pub(crate) damage: Arc<Damage>,
    pub(crate) inbox: Arc<Inbox<S>>,
    pub(crate) lanes: Mutex<Vec<Arc<Queue<S>>>>,
    pub(crate) rows: Mutex<Option<Rows>>,
    pub(crate) shown: Visibility,
    pub(crate) counters: Counters,
    pub(crate) damage_counters: DamageCounters,
    pub(crate) events: Events,
    /// The recorded elections of the groups, as of the last entry applied here.
    pub(crate) elections: Mutex<BTreeMap<ShardId, Elections>>,
    /// The diagnostics that the server adds.
    pub(crate) describing: OnceLock<Describe>,
    /// Returns what the application tells the other members in each health report.
    pub(crate) notes: OnceLock<Box<dyn Fn() -> Vec<u8> + Send + Sync>>,
    /// Receives the notes of each health report of another member.
    pub(crate) on_notes: OnceLock<Box<dyn Fn(&[u8]) + Send + Sync>>,
    /// Returns this node's page `/cluster/status`, for members that collect the pages of all nodes.
    pub(crate) status_page: OnceLock<Box<dyn Fn() -> Vec<u8> + Send + Sync>>,
    pub(crate) status: watch::Sender<NodeStatus>,
    /// The shards in which this node is behind. The loop sets them before it publishes a status.
    pub(crate) shards_behind: Mutex<BTreeSet<ShardId>>,
    /// See [`replica::Replica::followers_behind`].
    pub(crate) followers_behind: Mutex<BTreeSet<(u64, ShardId)>>,
    /// The shards in which this node claims no leader's lease yet. Set before the status that it belongs to.
    pub(crate) shards_contested: Mutex<BTreeSet<ShardId>>,
    /// The storage provider and the data directories.
    pub(crate) kind: String,
    pub(crate) paths: Vec<String>,
    /// A member that has been silent for longer counts as down.
    pub(crate) contact_max: Millis,
    /// This node has asked to leave the cluster.
    pub(crate) leaving: AtomicBool,
    pub(crate) retired: watch::Sender<Option<Retired>>,
    compensate: Compensate<S>,
    next_wait: AtomicU64,
}

impl<S: StateMachine> State<S> {
    /// The state of a node that starts. `directory`: its data directory; `own`: its greeting.
    pub(crate) fn new(
        config: &NodeConfig,
        identity: &Identity,
        directory: Option<&Path>,
        own: Greeting,
        events: Events,
        compensate: Compensate<S>,
        options: StartOptions,
    ) -> State<S> {
        let StartOptions { scrub_interval, accepted_secret } = options;
        let secret = config.peers.as_ref().and_then(|peers| peers.secret.clone());
        let status = NodeStatus::new(Stage::Starting("starting".into()), config.clock.now().mono);
        State {
            clock: config.clock.clone(),
            scrub_interval,
            me: own.me.id,
            is_alone: config.peers.is_none(),
            peers: config.peers.clone().unwrap_or_else(PeerConfig::alone),
            secrets: Secrets { own: secret, accepted: accepted_secret },
            routes: Routes::new(config.shards),
            cluster: Mutex::new(cluster_of(identity)),
            restored: AtomicU64::new(0),
            own: Mutex::new(own),
            waiting: Mutex::default(),
            heard: Hearing::default(),
            members: Mutex::default(),
            changes: watch::Sender::new(0),
            links: Links::default(),
            reports: Mutex::default(),
            skews: Mutex::default(),
            versions: Versions::new(config.peers.is_none()),
            sending: SnapshotCopies::default(),
            pieces: Mutex::default(),
            runtime: OnceLock::new(),
            actions: Semaphore::new(ACTIONS_MAX),
            alarms: Alarms::default(),
            lacks_room: AtomicBool::new(false),
            may_lack_memory: AtomicBool::new(false),
            is_short_of_memory: AtomicBool::new(false),
            memory_used: AtomicU64::new(0),
            memory_budget: AtomicU64::new(0),
            observed: Mutex::default(),
            space: Mutex::default(),
            measured: Mutex::default(),
            staging: Staging::new(directory),
            copies: Copies::default(),
            damage: Arc::new(Damage::new(directory, config.shards)),
            inbox: Arc::new(Inbox::new(config.shards, config.inbox_depth)),
            lanes: Mutex::default(),
            rows: Mutex::default(),
            shown: Visibility::default(),
            counters: Counters::default(),
            damage_counters: DamageCounters::default(),
            shards_behind: Mutex::default(),
            followers_behind: Mutex::default(),
            shards_contested: Mutex::default(),
            events,
            elections: Mutex::default(),
            describing: OnceLock::new(),
            notes: OnceLock::new(),
            on_notes: OnceLock::new(),
            status_page: OnceLock::new(),
            status: watch::Sender::new(status),
            kind: identity.provider.clone(),
            paths: match &config.data {
                Data::Directory(path) => vec![path.display().to_string()],
                Data::Memory => Vec::new(),
            },
            contact_max: Millis(config.election_timeout.0 * 2),
            leaving: AtomicBool::new(false),
            retired: watch::Sender::new(None),
            compensate,
            next_wait: AtomicU64::new(1),
        }
    }

    // The cluster and its members.

    /// The cluster that the node belongs to, in its present incarnation.
    pub(crate) fn cluster(&self) -> Option<Cluster> {
        let cluster = (*self.cluster.lock())?;
        match self.restored.load(Ordering::Relaxed) {
            0 => Some(cluster),
            restored => Some(Cluster { incarnation: Incarnation(restored), ..cluster }),
        }
    }

    /// Sets the cluster to the one in the data directory's identity, or to none.
    pub(crate) fn belong_to(&self, identity: &Identity) {
        let cluster = cluster_of(identity);
        *self.cluster.lock() = cluster;
        if let Some(cluster) = cluster {
            self.events.joined(cluster.id);
        }
    }

    /// Forgets the cluster, of which this node was the only member. `greeting` is sent from now on.
    pub(crate) fn leave_cluster(&self, greeting: Greeting) {
        *self.members.lock() = Members::default();
        *self.own.lock() = greeting;
    }

    /// The time on which the voters agree, or this node's wall time while it knows no better.
    pub(crate) fn time(&self) -> ScheduleTime {
        let now = self.clock.now();
        self.observed.lock().agreement.time(now).unwrap_or(now.wall)
    }

    pub(crate) fn clock_ahead(&self) -> i64 {
        let now = self.clock.now();
        self.observed.lock().agreement.clock_ahead(now)
    }

    pub(crate) fn greeting(&self) -> Greeting {
        self.own.lock().clone()
    }

    /// The members as this node knows them; empty for a node without a peer address.
    pub(crate) fn members(&self) -> Members {
        self.members.lock().clone()
    }

    pub(crate) fn member(&self, id: u64) -> Option<Member> {
        self.members.lock().get(id).cloned()
    }

    /// The name of a member, or its id.
    pub(crate) fn name(&self, id: u64) -> String {
        self.member(id).map_or_else(|| Incarnation(id).to_string(), |member| member.name)
    }

    /// Whether another member can be reached.
    pub(crate) fn is_up(&self) -> impl Fn(u64) -> bool {
        move |id: u64| self.links.get(id).is_some_and(|link| link.is_up())
    }

    /// The link to the leader of a shard; `None`: requests go to this node's loop.
    ///
    /// # Errors
    /// No leader is known, or this node has no link to it.
    pub(crate) fn link_to_leader(&self, shard: ShardId) -> Result<Option<Arc<Link<S>>>, Unavailable> {
        let leader = self.routes.leader(shard);
        if self.is_alone || leader == self.me {
            return Ok(None);
        }
        self.links.get(leader).map(Some).ok_or(Unavailable::NoLeader)
    }

    /// Members that answered at another address than the recorded one, or whose announcement differs from their record.
    pub(crate) fn moved(&self) -> Vec<Member> {
        let members = self.members();
        let moved = |link: Arc<Link<S>>| link.whereabouts().news(members.get(link.id)?).cloned();
        self.links.all().into_iter().filter_map(moved).collect()
    }

    /// Updates the members. While this node knows none, it keeps the nodes that have connected to it.
    pub(crate) fn follow(&self, members: Members) {
        // A newly admitted node knows only the nodes that have connected to it.
        if self.is_alone || members.configuration.members().is_empty() {
            return;
        }
        let mut own = self.own.lock();
        own.acquaintances =
            members.iter().filter(|member| !member.peer.is_empty()).map(|member| member.peer.clone()).collect();
        let stated = own.me.clone();
        drop(own);
        // Other members confirm an address by reaching it. A single member needs no confirmation.
        let me = self.me;
        if members.iter().all(|member| member.id == me) && members.get(me).is_some_and(|recorded| *recorded != stated) {
            self.inbox.control(NodeControl::Heard(stated));
        }
        let others = members.iter().filter(|member| member.id != me && !member.peer.is_empty());
        self.links.follow(others, |id| members.was_removed(id));
        self.reports.lock().retain(|id, _| members.get(*id).is_some());
        *self.members.lock() = members;
        self.compare_versions();
        self.changes.send_modify(|count| *count += 1);
    }

    /// Waits until a member has been removed.
    pub(crate) async fn removed(&self, id: u64) {
        let is_removed = |_: &u64| self.members.lock().was_removed(id);
        // The sender lives in `self`.
        let _ = self.changes.subscribe().wait_for(is_removed).await;
    }

    /// Logs why this node is not admitted, once per reason.
    pub(crate) fn wait_because(&self, refusal: &Refusal) {
        let mut waiting = self.waiting.lock();
        if *waiting != refusal.text {
            let refused = Draft::new(Level::Warn, "raft.join.refused", &*refusal.text);
            self.events.emit(refused.with("reason", refusal.code));
            waiting.clone_from(&refusal.text);
        }
    }

    /// Marks this node as no longer a member. The reason is `Left` if the node asked to leave, however it learns of its
    /// removal.
    pub(crate) fn retire(&self, how: Retired) {
        let how = if self.leaving.load(Ordering::Relaxed) { Retired::Left } else { how };
        self.retired.send_if_modified(|retired| retired.replace(how).is_none());
    }

    // Health reports.

    /// The last health report of each other member, and its age.
    pub(crate) fn reports(&self) -> BTreeMap<u64, (Millis, Report)> {
        let now = self.clock.now().mono;
        let reports = self.reports.lock();
        reports.iter().map(|(id, (at, report, _))| (*id, (now - *at, report.clone()))).collect()
    }

    /// The diagnosis in the last health report of each other member.
    pub(crate) fn diagnoses(&self) -> BTreeMap<u64, Diagnosis> {
        self.reports.lock().iter().map(|(id, (_, _, diagnosis))| (*id, diagnosis.clone())).collect()
    }

    /// Passes the last health reports to a loop that has just started.
    pub(crate) fn repeat_reports(&self) {
        for (id, (at, report, diagnosis)) in self.reports.lock().iter() {
            self.inbox.control(NodeControl::Reported(*id, *at, report.vitals(diagnosis)));
        }
    }

    /// This node's diagnosis.
    pub(crate) fn diagnosis(&self) -> Diagnosis {
        let now = self.clock.now().mono;
        let [damage, memory_low, memory_critical] =
            [Alarm::Damaged, Alarm::MemoryLow, Alarm::MemoryCritical].map(|alarm| self.alarms.get(alarm, now));
        let active = |alarm| self.alarms.get(alarm, now).map(|(text, age)| (alarm, text, age));
        let status = self.status.borrow();
        let (shards, followers) = (self.shards_behind.lock(), self.followers_behind.lock());
        let last_turn = now - status.at;
        let mut behind =
            behind(self.me, &status.stage, last_turn, &status.shards, &shards, &followers, &status.progress);
        if self.alarms.is_raised(Alarm::DiskHung) {
            // Members of version 0.4 do not know the alarm.
            behind.insert(0, (self.me, "blocked by its disk".into()));
        }
        Diagnosis {
            findings: Findings { behind, damage, memory_low, memory_critical },
            alarms: Alarm::LATER.into_iter().filter_map(active).collect(),
            sync: self.observed.lock().disk.sync,
            memory: self.memory(),
        }
    }

    /// Whether the disk of a member does not respond, as far as this node knows.
    pub(crate) fn is_hung(&self, id: u64) -> bool {
        match id == self.me {
            true => self.alarms.is_raised(Alarm::DiskHung),
            false => self.reports.lock().get(&id).is_some_and(|(_, _, diagnosis)| diagnosis.is_hung()),
        }
    }

    fn memory(&self) -> Option<u64> {
        Some(self.memory_used.load(Ordering::Relaxed)).filter(|used| *used > 0)
    }

    /// Whether this node's memory is almost full, although a majority of the voters needs far less.
    pub(crate) fn is_bloated(&self) -> bool {
        self.alarms.is_raised(Alarm::MemoryCritical) && self.exceeds_majority(self.memory(), &self.reports.lock())
    }

    /// Whether `used` bytes are far more than a majority of the voters needs. All members hold the same state, so the
    /// rest has a cause that only this member has.
    fn exceeds_majority(&self, used: Option<u64>, reports: &BTreeMap<u64, (Mono, Report, Diagnosis)>) -> bool {
        let memory_of = |id: u64| if id == self.me { self.memory() } else { reports.get(&id)?.2.memory };
        let needs_less =
            |id: u64| memory_of(id).zip(used).is_some_and(|(other, used)| other / 100 * BLOATED_PERCENT < used);
        self.members.lock().configuration.is_majority(needs_less)
    }

    /// A member with the alarm `memory-critical`. Another member does not count if its report is outdated, or if it is
    /// a follower that is ill: it must not stop the others.
    pub(crate) fn who_lacks_memory(&self) -> Option<u64> {
        // Called for every new task.
        if !self.may_lack_memory.load(Ordering::Relaxed) {
            return None;
        }
        let now = self.clock.now().mono;
        let is_me = |_: &u64| self.alarms.is_raised(Alarm::MemoryCritical);
        let own_sync = self.observed.lock().disk.sync;
        let reports = self.reports.lock();
        let lacks = |id: u64, (at, report, diagnosis): &(Mono, Report, Diagnosis)| {
            let is_ill =
                || report.vitals(diagnosis).has_bad_disk(own_sync) || self.exceeds_majority(diagnosis.memory, &reports);
            let counts = || !is_late(now - *at, self.peers.health_interval) && (self.routes.leads(id) || !is_ill());
            diagnosis.findings.memory_critical.is_some() && counts()
        };
        let other = || reports.iter().find(|(id, reported)| lacks(**id, reported)).map(|(id, _)| *id);
        let who = Some(self.me).filter(is_me).or_else(other);
        self.may_lack_memory.store(who.is_some(), Ordering::Relaxed);
        who
    }

    /// Makes the next call of [`State::who_lacks_memory`] examine the alarms. Call it after this node's have changed.
    pub(crate) fn suspect_lack_of_memory(&self) {
        let _reports = self.reports.lock();
        self.may_lack_memory.store(true, Ordering::Relaxed);
    }

    /// Stores a member's health report. Reports of other nodes are dropped once the members are known.
    pub(crate) fn on_report(&self, from: u64, report: Report, diagnosis: Diagnosis) {
        let members = self.members();
        let own = self.greeting().me;
        for moved in &report.moved {
            let Some(recorded) = members.get(moved.id).filter(|recorded| *recorded != moved) else { continue };
            if moved.id == own.id {
                // Only other members can confirm that this node answers at the address that it announces.
                if [&own.peer, &recorded.peer].contains(&&moved.peer) {
                    self.inbox.control(NodeControl::Heard(moved.clone()));
                }
            } else if let Some(link) = self.links.get(moved.id).filter(|link| !link.is_up()) {
                link.on_reported_address(moved);
            }
        }
        let mut reports = self.reports.lock();
        let now = self.clock.now();
        self.may_lack_memory.fetch_or(diagnosis.findings.memory_critical.is_some(), Ordering::Relaxed);
        self.inbox.control(NodeControl::Reported(from, now.mono, report.vitals(&diagnosis)));
        if members.iter().next().is_none() {
            // This node has not loaded its members yet. The next report can take long.
            reports.insert(from, (now.mono, report, diagnosis));
            return;
        }
        reports.retain(|id, _| members.get(*id).is_some());
        let Some(member) = members.get(from) else { return };
        if report.has(AlarmKind::SpaceLow) {
            self.lacks_room.store(true, Ordering::Relaxed);
        }
        let applied = report.applied.first().copied().unwrap_or_default();
        let draft =
            Draft::new(Level::Debug, "cluster.health.report", format!("received a health report from {}", member.name))
                .with("member", &*member.name)
                .with("applied", applied.0)
                .with("bytes", report.log_bytes);
        self.events.emit(draft.unkept());
        let mut skews = self.skews.lock();
        skews.retain(|id, _| members.get(*id).is_some());
        skews.insert(from, report.wall.0 as i64 - now.wall.0 as i64);
        reports.insert(from, (now.mono, report, diagnosis));
        drop((skews, reports));
        self.compare_versions();
    }

    /// Updates the members' versions after a change of the members, their connections or their reports. A member that
    /// is down and was never heard of does not count.
    pub(crate) fn compare_versions(&self) {
        let members = self.members();
        // A node that was just admitted does not know the members yet.
        if self.is_alone || members.iter().next().is_none() {
            return;
        }
        let reports = self.reports.lock();
        let others = members.iter().filter(|member| member.id != self.me);
        let version = |member: &Member| match reports.get(&member.id) {
            Some((_, report, _)) => Some((member.name.clone(), Some(report.build.clone()))),
            None => {
                let link = self.links.get(member.id).filter(|link| !link.is_down());
                link.map(|_| (member.name.clone(), None))
            }
        };
        self.versions.set(others.filter_map(version).collect());
    }

    /// How far the other members' clocks were ahead of this node's at their last report, in milliseconds. The value
    /// includes the time that the report took to arrive.
    pub(crate) fn skews(&self) -> BTreeMap<u64, i64> {
        self.skews.lock().clone()
    }

    // Requests and replies.

    pub(crate) fn new_wait(&self, up_to: Millis) -> Wait {
        Wait { id: self.next_wait.fetch_add(1, Ordering::Relaxed), up_to }
    }

    /// Undoes the effect of a reply that no client has received, for example releases a lease.
    pub(crate) fn compensate(&self, reply: Reply<S>) {
        for (shard, operations) in (self.compensate)(reply) {
            let (sender, _nobody) = oneshot::channel();
            let client = ReplyTo::Local { sender, lane: None };
            // Without a leader or space in its queue, the lease expires on its own.
            match self.link_to_leader(shard) {
                Ok(None) => drop(self.inbox.push(shard, Event::Submit { shard, operations, wait: None, client })),
                Ok(Some(link)) => drop(link.forward(Forward { shard, operations, wait: 0, client })),
                Err(_) => {}
            }
        }
    }

    /// Sends replies to their clients, with one wake-up for each lane. `by_lane` must be empty, and is empty
    /// afterwards.
    pub(crate) fn hand_out(
        &self,
        replies: impl IntoIterator<Item = (ReplyTo<S>, Reply<S>)>,
        by_lane: &mut Vec<Replies<S>>,
    ) {
        let lanes = self.lanes.lock();
        by_lane.resize_with(lanes.len(), Vec::new);
        let mut lost = Vec::new();
        for (client, reply) in replies {
            match client {
                ReplyTo::Local { sender, lane: Some(lane) } => by_lane[lane.0].push((sender, reply)),
                // Without a lane, the effect of a lost reply is not undone.
                ReplyTo::Local { sender, lane: None } => drop(sender.send(reply)),
                ReplyTo::Remote { answers, request } => lost.extend(answers.put(request, reply).err()),
            }
        }
        for (lane, replies) in lanes.iter().zip(by_lane) {
            if !replies.is_empty() {
                lane.put(replies);
            }
        }
        drop(lanes);
        lost.into_iter().for_each(|reply| self.compensate(reply));
    }

    /// Answers clients with an error.
    pub(crate) fn refuse(&self, clients: impl IntoIterator<Item = (ReplyTo<S>, Unavailable)>) {
        let replies = clients.into_iter().map(|(client, why)| (client, Reply::Unavailable(why)));
        self.hand_out(replies, &mut Vec::new());
    }
}

/// The cluster that a data directory belongs to.
fn cluster_of(identity: &Identity) -> Option<Cluster> {
    let cluster = Cluster { id: ClusterId(identity.cluster), incarnation: identity.cluster_incarnation };
    (identity.cluster != 0).then_some(cluster)
}
