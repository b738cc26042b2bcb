//! The members, and their health reports.

use base::Millis;
use schemars::JsonSchema;
use serde::Serialize;

use crate::health::report::{LAG_MAX, Report, is_late};
use crate::http::view::inspection::{Inspection, host_of, role};
use crate::http::view::quorum::QuorumView;
use crate::peer::wire::PROTOCOL;
use crate::status::{BUILD, Contact, Stage, Trouble};

/// The members of the cluster.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "Members")]
pub struct NodesView {
    /// The members, by name.
    pub nodes: Vec<NodeView>,
    /// The leader's name.
    pub leader: Option<String>,
    /// Term of group 0.
    pub term: u64,
    /// Source of this view. Always `local`.
    pub source: &'static str,
    /// Cluster id: 32 hexadecimal digits.
    pub cluster_id: Option<String>,
    /// Quorum and fault tolerance of the cluster.
    pub quorum: QuorumView,
}

/// A member.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "Member")]
pub struct NodeView {
    /// Node id: 16 hexadecimal digits.
    pub id: String,
    /// Node name from the configuration.
    pub name: String,
    /// Zone label.
    pub zone: Option<String>,
    /// `leader`, `follower`, `learner`, `unjoined`, `failed` or `standalone`.
    pub status: &'static str,
    /// `alive` or `failed`.
    pub alive: &'static str,
    /// Raft role in group 0, if this node knows it.
    pub role: Option<&'static str>,
    /// Whether the member is a voter.
    pub voter: bool,
    /// Whether this member is the node that answers the request.
    #[serde(rename = "self")]
    pub own: bool,
    /// Peer address that the node announces.
    pub raft_addr: String,
    /// Host and port of the public URL.
    pub http_addr: String,
    /// URL under which clients reach the node.
    pub public_url: String,
    /// Whether the member reaches all others, sends health reports, has caught up, and has a working disk with intact
    /// data.
    pub healthy: bool,
    /// Age of the member's last health report. Absent for this node.
    pub last_report_ms: Option<u64>,
    /// Time since the last two-way contact.
    pub last_contact_ms: Option<u64>,
    /// Term of group 0.
    pub term: Option<u64>,
    /// Last log index of group 0 at which the member's log matches the leader's.
    pub match_index: Option<u64>,
    /// Last applied index of group 0.
    pub applied_index: Option<u64>,
    /// Number of entries that the member is behind, in the group with the largest lag.
    pub lag: Option<u64>,
    /// Groups that the member leads, as known to this node.
    pub groups_led: Vec<u16>,
    /// The rest of the time for which it avoids leading, if it has stepped down. A transfer to it ends that time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold_ms: Option<u64>,
    /// Program version.
    pub build: Option<String>,
    /// Version of the peer protocol.
    pub protocol: Option<u16>,
    /// Time since the process started.
    pub uptime_ms: Option<u64>,
    /// Round-trip time to the member, in microseconds.
    pub rtt_micros: Option<u64>,
    /// How far the member's clock is ahead of this node's, in milliseconds. Includes the time that its last health
    /// report took to arrive.
    pub clock_offset_ms: Option<i64>,
    /// Duration within which 99 % of the latest syncs of the member's log ended, in microseconds.
    pub sync_p99_micros: Option<u64>,
    /// Storage of the node.
    pub storage: Option<StorageView>,
    /// State of the member as a sentence.
    pub message: String,
}

/// Storage of a node.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "MemberStorage")]
pub struct StorageView {
    /// `sqlite` or `memory`.
    pub kind: String,
    /// Data directories.
    pub paths: Vec<String>,
    /// Size of the checkpoints.
    pub bytes: Option<u64>,
    /// Size of the log.
    pub log_bytes: Option<u64>,
    /// Free space on the disk.
    pub free_bytes: Option<u64>,
}

/// The last health report of a member.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "HealthReport")]
pub struct ReportView {
    /// Name of the member that sent the report.
    pub member: String,
    /// Age of the report.
    pub age_ms: u64,
    /// Whether the report arrived within two report intervals.
    pub fresh: bool,
    /// Program version.
    pub build: String,
    /// Version of the peer protocol.
    pub protocol: u16,
    /// Time since the process started.
    pub uptime_ms: u64,
    /// Storage type: `sqlite` or `memory`.
    pub storage: String,
    /// Data directories.
    pub paths: Vec<String>,
    /// Size of the log on disk, in bytes.
    pub log_bytes: u64,
    /// Term of group 0.
    pub term: u64,
    /// Applied index of each group.
    pub applied: Vec<u64>,
}

/// The last health report of each other member.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[schemars(rename = "HealthReports")]
pub struct ReportsView {
    /// The reports.
    pub reports: Vec<ReportView>,
}

impl Inspection {
    /// The members.
    pub fn nodes(&self) -> NodesView {
        let mut nodes: Vec<NodeView> = self.members.iter().map(|member| self.node(member.id)).collect();
        if self.members.get(self.id).is_none() {
            nodes.push(self.node(self.id));
        }
        nodes.sort_by(|one, other| one.name.cmp(&other.name));
        NodesView {
            nodes,
            leader: self.leader().map(|leader| leader.name),
            term: self.first().map_or(0, |first| first.consensus.term.0),
            source: "local",
            cluster_id: self.cluster.map(|cluster| cluster.id.to_string()),
            quorum: self.quorum(),
        }
    }

    fn node(&self, id: u64) -> NodeView {
        let own = id == self.id;
        let name = self.name_of(id);
        let contact = self.contacts.get(&id).copied().unwrap_or_default();
        let there = self.is_there(id);
        let learner = self.members.configuration.learners.contains(&id);
        let alone = self.peer.is_empty();
        let leads = self.first().is_some_and(|first| first.consensus.leader == id);
        let lag = self.lag(id);
        let status = match () {
            () if own && matches!(self.stage, Stage::Unjoined(_)) => "unjoined",
            () if !there => "failed",
            () if self.about.is_single => "standalone",
            () if leads => "leader",
            () if learner => "learner",
            () => "follower",
        };
        let (age, report) = self.reports.get(&id).map(|(age, report)| (*age, report)).unzip();
        let is_late = age.is_some_and(|age| is_late(age, self.report_interval));
        let apart = |(one, other): (u64, u64)| [(one, other), (other, one)].into_iter().find(|(end, _)| *end == id);
        let apart = || self.broken_links().into_iter().find_map(apart).map(|(_, other)| self.name_of(other));
        let unfit = self.why_unfit(id).or_else(|| Some(format!("not connected with {}", apart()?)));
        let message = match (&self.stage, status, lag, &unfit) {
            (Stage::Unjoined(what), "unjoined", ..) => format!("not a member of a cluster yet: {what}"),
            (_, "failed", ..) => self.absence(id, &contact),
            (.., Some(why)) => format!("reachable, but {why}"),
            (_, _, Some(lag), _) if lag > LAG_MAX => format!("reachable, but {lag} entries behind"),
            _ if learner && self.members.is_demoted(id) => {
                "reachable; remains a learner until an operator promotes it".into()
            }
            _ if is_late => format!("reachable, but no health report for {} s", age.unwrap_or_default().0 / 1000),
            _ => match self.troubles.get(&id) {
                Some(trouble) => format!("reachable, but {}", trouble.text()),
                None => "reachable".into(),
            },
        };
        let url = self.url_of(id);
        let first = self.first();
        let known = first.and_then(|first| self.progress.get(&first.shard)?.iter().find(|member| member.id == id));
        NodeView {
            id: base::Incarnation(id).to_string(),
            zone: own
                .then(|| self.zone.clone())
                .or(report.map(|report| report.zone.clone()))
                .filter(|zone| !zone.is_empty()),
            status,
            alive: if there { "alive" } else { "failed" },
            role: match own {
                true => first.map(|first| role(first.consensus.role)),
                false if leads => Some("leader"),
                false => None,
            },
            voter: self.members.configuration.voters.contains(&id) || (own && alone),
            own,
            raft_addr: match self.members.get(id) {
                Some(member) => member.peer.clone(),
                None => self.peer.clone(),
            },
            http_addr: host_of(&url),
            public_url: url,
            healthy: there
                && !is_late
                && unfit.is_none()
                && status != "unjoined"
                && lag.is_none_or(|lag| lag <= LAG_MAX),
            last_report_ms: age.map(|age| age.0),
            last_contact_ms: if own { Some(0) } else { contact.heard.map(|heard| heard.0) },
            term: first.filter(|_| own).map(|first| first.consensus.term.0).or(report.map(|report| report.term.0)),
            match_index: known.map(|member| member.matched.0),
            applied_index: first
                .filter(|_| own)
                .map(|first| first.applied.0)
                .or(report.and_then(|report| Some(report.applied.first()?.0))),
            // A new leader does not know the log of a member that has not answered yet.
            lag: lag.filter(|_| own || known.is_none_or(|member| member.matched.0 > 0)),
            groups_led: self.groups_led(id),
            hold_ms: if own {
                Some(self.hold)
            } else {
                report.map(|report| Millis(report.hold.0.saturating_sub(age.unwrap_or_default().0)))
            }
            .map(|hold| hold.0)
            .filter(|ms| *ms > 0),
            build: own.then(|| BUILD.to_owned()).or(report.map(|report| report.build.clone())),
            protocol: own.then_some(PROTOCOL).or(report.map(|report| report.protocol)),
            uptime_ms: own.then_some(self.uptime.0).or(report.map(|report| report.uptime.0)),
            rtt_micros: contact.rtt_micros,
            clock_offset_ms: self.skews.get(&id).copied(),
            sync_p99_micros: if own { Some(self.measured) } else { report.map(|report| report.measured) }
                .and_then(|measured| measured.sync_p99_micros),
            storage: match report {
                _ if own => Some(StorageView {
                    kind: self.provider.clone(),
                    paths: self.about.paths.clone(),
                    bytes: self.measured.checkpoint_bytes,
                    log_bytes: Some(self.log_bytes),
                    free_bytes: self.free_bytes,
                }),
                Some(report) => Some(StorageView {
                    kind: report.kind.clone(),
                    paths: report.paths.clone(),
                    bytes: report.measured.checkpoint_bytes,
                    log_bytes: Some(report.log_bytes),
                    free_bytes: Some(report.free_bytes).filter(|free| *free > 0),
                }),
                None => None,
            },
            name,
            message,
        }
    }

    /// Why a member is unreachable, and the command that restores fault tolerance if the member is lost.
    fn absence(&self, id: u64, contact: &Contact) -> String {
        let since = match contact.heard {
            Some(heard) => format!("no contact for {} s", heard.0 / 1000),
            None => "no contact since this node started".into(),
        };
        let why = match self.troubles.get(&id) {
            Some(Trouble::OneWay(text)) => text.clone(),
            Some(trouble) => format!("{since}, {}", trouble.text()),
            None => since,
        };
        if !self.is_superfluous(id) {
            return why;
        }
        format!(
            "{why}; if the node is lost, run `codeq member remove {}` to tolerate one more failure",
            self.name_of(id)
        )
    }

    /// Whether removing this unreachable voter increases the fault tolerance. This happens after a replacement: with an
    /// even number of voters, an unreachable voter only raises the size of the quorum.
    fn is_superfluous(&self, id: u64) -> bool {
        let QuorumView { voters, needed, reachable, .. } = self.quorum();
        let is_voter = self.members.configuration.voters.contains(&id);
        let without = voters.saturating_sub(1) / 2 + 1;
        is_voter && !self.is_there(id) && reachable >= needed && without < needed
    }

    /// Largest lag of a member over the groups that this node leads. For this node: its own largest number of unapplied
    /// entries.
    fn lag(&self, id: u64) -> Option<u64> {
        if id == self.id {
            return self.shards.iter().map(|shard| shard.consensus.commit.0.saturating_sub(shard.applied.0)).max();
        }
        let lags = self.shards.iter().filter_map(|shard| {
            let progress = self.progress.get(&shard.shard)?.iter().find(|member| member.id == id)?;
            Some(shard.consensus.last.0.saturating_sub(progress.matched.0))
        });
        lags.max()
    }

    /// The last health report of each other member.
    pub fn reports(&self) -> Vec<ReportView> {
        let view = |(id, (age, report)): (&u64, &(Millis, Report))| ReportView {
            member: self.name_of(*id),
            age_ms: age.0,
            fresh: !is_late(*age, self.report_interval),
            build: report.build.clone(),
            protocol: report.protocol,
            uptime_ms: report.uptime.0,
            storage: report.kind.clone(),
            paths: report.paths.clone(),
            log_bytes: report.log_bytes,
            term: report.term.0,
            applied: report.applied.iter().map(|index| index.0).collect(),
        };
        self.reports.iter().map(view).collect()
    }
}
