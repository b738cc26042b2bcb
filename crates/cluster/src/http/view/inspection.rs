//! What a node knows about its cluster at one moment.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use base::{Millis, ScheduleTime, ShardId};
use replica::{Election, Members, Progress, Role, ShardStatus};

use crate::health::alarms::AlarmKind;
use crate::health::report::{Measured, Report, is_late};
use crate::status::{Cluster, Contact, Stage, Trouble};

/// Properties of a node that do not change while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct About {
    /// Random id of this run of the process.
    pub boot: u64,
    /// Start time of the process.
    pub started_at: ScheduleTime,
    /// Address on which the node accepts peer connections.
    pub listens: Option<SocketAddr>,
    /// Data directories. Empty: the node keeps its data in memory.
    pub paths: Vec<String>,
    /// The node is configured as a single node without peers.
    pub is_single: bool,
    /// The node acknowledges writes before they are synced.
    pub is_buffered: bool,
}

/// The state of a node at one moment, and what it knows about the other members.
#[derive(Clone, Debug)]
pub struct Inspection {
    /// This node's Raft id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Its peer address. Empty: the node has no peers.
    pub peer: String,
    /// Its URL.
    pub url: String,
    /// The cluster of which the node is a member.
    pub cluster: Option<Cluster>,
    /// Lifecycle stage of the node.
    pub stage: Stage,
    /// Status of the Raft groups on this node.
    pub shards: Vec<ShardStatus>,
    /// Replication progress of the members, for each group that this node leads.
    pub progress: BTreeMap<ShardId, Vec<Progress>>,
    /// The members of group 0, as of the last entry applied on this node.
    pub members: Members,
    /// Members that have sent no report on their current connection. Their last one may be that of an earlier process.
    pub unreported: BTreeSet<u64>,
    /// The shards in which this node is behind.
    pub shards_behind: BTreeSet<ShardId>,
    /// The members that lag in a shard that this node leads, each with that shard.
    pub followers_behind: BTreeSet<(u64, ShardId)>,
    /// The disk space that the last offered snapshot needs, in bytes, if this node lacked it.
    pub refused_snapshot: Option<u64>,
    /// Whether this node's memory is almost full, although a majority of the voters needs far less.
    pub is_bloated: bool,
    /// Connection state by member id.
    pub contacts: BTreeMap<u64, Contact>,
    /// Connection problems by member id.
    pub troubles: BTreeMap<u64, Trouble>,
    /// The last health report of each other member, with its age.
    pub reports: BTreeMap<u64, (Millis, Report)>,
    /// Interval between health reports.
    pub report_interval: Millis,
    /// This node's active alarms: kind, text and age. [`Inspection::alarms`] lists those of all members.
    pub alarms: Vec<(AlarmKind, String, Millis)>,
    /// Free space on this node's disk, in bytes.
    pub free_bytes: Option<u64>,
    /// Other measurements of this node's disk.
    pub measured: Measured,
    /// The rest of the time for which this node avoids leading, because it has stepped down.
    pub hold: Millis,
    /// Size of this node's log on disk, in bytes.
    pub log_bytes: u64,
    /// How far the clocks of the other members are ahead of this node's, in milliseconds.
    pub skews: BTreeMap<u64, i64>,
    /// Zone label of this node. Empty: no zone is configured.
    pub zone: String,
    /// Time since the start of the last leadership confirmation by a quorum, for each group that this node leads.
    pub confirmed: BTreeMap<ShardId, Millis>,
    /// Time since the process started.
    pub uptime: Millis,
    /// Longest time without two-way traffic after which a member still counts as reachable.
    pub contact_max: Millis,
    /// Time since each group gained or lost its leader. Absent: no change since this process started.
    pub leader_since: BTreeMap<ShardId, Millis>,
    /// Time since the last iteration of the main loop.
    pub last_turn: Millis,
    /// The last recorded election of group 0.
    pub last_election: Option<Election>,
    /// Storage type: `sqlite` or `memory`.
    pub provider: String,
    /// Properties that do not change while the node runs.
    pub about: Arc<About>,
}

impl Inspection {
    /// Creates the inspection of a node that has no data, no members and no cluster. Tests change its fields as needed.
    ///
    /// ```
    /// use codeq_cluster::view::Inspection;
    ///
    /// let inspection = Inspection::new("a");
    /// assert_eq!(inspection.health().status, "unavailable");
    /// assert_eq!(inspection.nodes().nodes[0].name, "a");
    /// ```
    pub fn new(name: &str) -> Inspection {
        Inspection {
            id: 1,
            name: name.into(),
            peer: String::new(),
            url: String::new(),
            cluster: None,
            stage: Stage::Running,
            shards: Vec::new(),
            progress: BTreeMap::new(),
            members: Members::default(),
            unreported: BTreeSet::new(),
            shards_behind: BTreeSet::new(),
            followers_behind: BTreeSet::new(),
            refused_snapshot: None,
            is_bloated: false,
            contacts: BTreeMap::new(),
            troubles: BTreeMap::new(),
            reports: BTreeMap::new(),
            report_interval: Millis(5_000),
            alarms: Vec::new(),
            free_bytes: None,
            measured: Measured::default(),
            hold: Millis(0),
            log_bytes: 0,
            skews: BTreeMap::new(),
            zone: String::new(),
            confirmed: BTreeMap::new(),
            uptime: Millis(0),
            contact_max: Millis(1_000),
            leader_since: BTreeMap::new(),
            last_turn: Millis(0),
            last_election: None,
            provider: "memory".into(),
            about: Arc::default(),
        }
    }

    /// Whether this node can serve or forward requests for a group: it leads the group and accepts writes, or is
    /// connected to the leader.
    pub fn reaches(&self, shard: &ShardStatus) -> bool {
        let leader = shard.consensus.leader;
        match leader == self.id {
            true => shard.ready,
            false => self.contacts.get(&leader).is_some_and(|contact| contact.connected),
        }
    }

    /// The highest index of a group that this node knows to be committed, from its own log and from recent health
    /// reports.
    pub(crate) fn known(&self, shard: ShardId) -> u64 {
        let recent = self.reports.values().filter(|(age, _)| !is_late(*age, self.report_interval));
        let reported = recent.filter_map(|(_, report)| report.applied.get(usize::from(shard.0)));
        let own = self.shards.iter().find(|one| one.shard == shard).map(|one| &one.consensus.commit);
        reported.chain(own).map(|index| index.0).max().unwrap_or(0)
    }

    pub(super) fn first(&self) -> Option<&ShardStatus> {
        self.shards.first()
    }

    pub(super) fn leader_of(&self, shard: &ShardStatus) -> Option<u64> {
        Some(shard.consensus.leader).filter(|leader| *leader != 0)
    }

    /// A member's name, or its id if its name is not known here.
    pub fn name_of(&self, id: u64) -> String {
        match self.members.get(id) {
            Some(member) => member.name.clone(),
            None if id == self.id => self.name.clone(),
            None => base::Incarnation(id).to_string(),
        }
    }

    /// Public URL of a member. Empty if this node does not know it.
    pub fn url_of(&self, id: u64) -> String {
        match self.members.get(id) {
            _ if id == self.id => self.url.clone(),
            Some(member) => member.url.clone(),
            None => String::new(),
        }
    }

    pub(super) fn groups_led(&self, id: u64) -> Vec<u16> {
        let led = self.shards.iter().filter(|shard| shard.consensus.leader == id);
        led.map(|shard| shard.shard.0).collect()
    }

    pub(crate) fn is_there(&self, id: u64) -> bool {
        id == self.id || self.contacts.get(&id).is_some_and(|contact| contact.is_present(self.contact_max))
    }

    /// Remaining time for which this node is guaranteed to lead group 0. `lease`: validity of a leadership confirmation
    /// by a quorum.
    pub fn lease_valid(&self, lease: Millis) -> Millis {
        let Some(first) = self.first().filter(|first| first.ready) else { return Millis(0) };
        if first.alone {
            return lease;
        }
        let left = |ago: &Millis| Millis(lease.0.saturating_sub(ago.0));
        self.confirmed.get(&first.shard).map(left).unwrap_or_default()
    }
}

/// Host and port of a URL.
pub(super) fn host_of(url: &str) -> String {
    url.split_once("://").map(|(_, host)| host.trim_end_matches('/').to_owned()).unwrap_or_default()
}

pub(super) fn role(role: Role) -> &'static str {
    match role {
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    }
}
