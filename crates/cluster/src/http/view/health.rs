//! The health of the cluster, and its alarms.

use base::Millis;
use schemars::JsonSchema;
use serde::Serialize;

use crate::health::alarms::AlarmKind;
use crate::health::report::is_late;
use crate::http::view::inspection::Inspection;
use crate::http::view::quorum::QuorumView;

/// Advice for a cluster without a quorum.
pub(super) const IF_FOR_GOOD: &str = "restart the unreachable voters; if their disks are lost, stop the remaining \
    nodes and run `codeq recover plan DATA_DIR` on each of them";

/// The health of the cluster.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "ClusterHealth")]
pub struct HealthView {
    /// `healthy`, `degraded` or `unavailable`.
    pub status: &'static str,
    /// Quorum and fault tolerance of the cluster.
    #[serde(flatten)]
    pub quorum: QuorumView,
    /// Health of each member.
    pub members: Vec<MemberHealth>,
    /// Reasons why the status is not `healthy`.
    pub reasons: Vec<String>,
}

/// Health of a member.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberHealth {
    /// Its name.
    pub name: String,
    /// Whether the member reaches all others, sends health reports, has caught up, and has a working disk with intact
    /// data.
    pub healthy: bool,
    /// State of the member as a sentence.
    pub message: String,
}

/// An active alarm of a member.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "MemberAlarm")]
pub struct AlarmView {
    /// Name of the alarm.
    pub kind: &'static str,
    /// Name of the member that raised the alarm.
    pub member: String,
    /// Description of the problem.
    pub text: String,
    /// Time since the alarm was raised.
    pub since_ms: u64,
}

/// The active alarms of all members.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[schemars(rename = "MemberAlarms")]
pub struct AlarmsView {
    /// The alarms, by kind and member.
    pub alarms: Vec<AlarmView>,
}

impl Inspection {
    /// Health of the cluster, with the reasons if it is not healthy.
    pub fn health(&self) -> HealthView {
        let nodes = self.nodes();
        let quorum = nodes.quorum;
        let leaderless: Vec<String> = self
            .shards
            .iter()
            .filter(|shard| shard.consensus.leader == 0)
            .map(|shard| format!("shard {} has no leader", shard.shard))
            .collect();
        let members: Vec<MemberHealth> = nodes
            .nodes
            .into_iter()
            .map(|node| MemberHealth { name: node.name, healthy: node.healthy, message: node.message })
            .collect();
        let mut reasons: Vec<String> = members
            .iter()
            .filter(|member| !member.healthy)
            .map(|member| format!("{}: {}", member.name, member.message))
            .collect();
        let alarms = self.alarms();
        reasons.extend(alarms.iter().map(|alarm| format!("{}: {}: {}", alarm.member, alarm.kind, alarm.text)));
        // A tenant must not be able to make the cluster seem ill.
        let harmless = alarms.iter().filter(|alarm| alarm.kind == AlarmKind::QuotaReached.name()).count();
        let leads = |name: &str| self.shards.iter().any(|shard| self.name_of(shard.consensus.leader) == name);
        let is_stopped =
            alarms.iter().any(|alarm| alarm.kind == AlarmKind::ReplicasDiffer.name() && leads(&alarm.member));
        let works = quorum.needed > 0 && quorum.reachable >= quorum.needed && leaderless.is_empty() && !is_stopped;
        reasons.extend(leaderless);
        if quorum.reachable < quorum.needed || quorum.needed == 0 {
            reasons.push(quorum.summary.clone());
        }
        if quorum.needed > 0 && quorum.reachable < quorum.needed {
            reasons.push(IF_FOR_GOOD.into());
        }
        let status = match (works, reasons.len() == harmless) {
            (true, true) => "healthy",
            (true, false) => "degraded",
            (false, _) => "unavailable",
        };
        HealthView { status, quorum, members, reasons }
    }

    /// The active alarms of this node and those in recent health reports of other members.
    pub fn alarms(&self) -> Vec<AlarmView> {
        // The alarms in an outdated report may no longer be active.
        let recent = self.reports.iter().filter(|(_, (age, _))| !is_late(*age, self.report_interval));
        let reported = recent.map(|(id, (age, report))| (self.name_of(*id), &report.alarms, *age));
        let mut alarms = Vec::new();
        for (member, active, age) in reported.chain([(self.name.clone(), &self.alarms, Millis(0))]) {
            alarms.extend(active.iter().map(|(kind, text, since)| AlarmView {
                kind: kind.name(),
                member: member.clone(),
                text: text.clone(),
                since_ms: (*since + age).0,
            }));
        }
        alarms.sort_by(|a, b| (a.kind, &a.member).cmp(&(b.kind, &b.member)));
        alarms
    }
}
