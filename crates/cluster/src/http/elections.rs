//! JSON views of events, elections and timelines.

use base::ShardId;
use replica::{Cause, Election, Reason};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value as Json};

use crate::events::raft::{CAUSE_NAMES, cause_name, reason_name};
use crate::events::{Event, role_name};
use crate::http::values::value_json;

/// The recorded elections.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "Elections")]
pub struct ElectionsView {
    /// Oldest first.
    pub elections: Vec<ElectionView>,
}

/// An election that a candidate won.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "Election")]
pub struct ElectionView {
    /// Sequence number of the election in the group, from 1.
    pub number: u64,
    /// Group number.
    pub group: u16,
    /// The term that began with the election.
    pub term: u64,
    /// Time of the victory by the winner's clock, in UTC.
    pub won_at: String,
    /// Name of the new leader.
    pub leader: String,
    /// Id of the new leader.
    pub leader_id: String,
    /// Name of the previous leader.
    pub previous: Option<String>,
    /// `closed` (the leader's connections), `timeout`, `retry`, `transfer` or `bootstrap`.
    #[schemars(extend("enum" = CAUSE_NAMES))]
    pub cause: &'static str,
    /// The cause as a sentence.
    pub sentence: String,
    /// Number of votes required.
    pub needed: u64,
    /// Votes received before the victory.
    pub votes: Vec<VoteView>,
    /// Number of attempts by the winner.
    pub attempts: u64,
    /// Time from the last contact with the previous leader to the winner's first vote request.
    pub detect_ms: Option<u64>,
    /// Time from the first vote request to the victory.
    pub elect_ms: Option<u64>,
    /// Time from the victory until the new leader accepted writes.
    pub ready_ms: Option<u64>,
    /// Time during which the group accepted no writes.
    pub outage_ms: Option<u64>,
    /// Basis of the outage: `traffic` (measured between writes) or `contact` (the sum of the three durations).
    #[schemars(extend("enum" = ["traffic", "contact"]))]
    pub basis: &'static str,
}

/// A vote.
#[derive(Clone, Debug, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "Vote")]
pub struct VoteView {
    /// Name of the voter.
    pub node: String,
    /// Whether the voter granted its vote to the winner.
    pub granted: bool,
    /// Reason for the decision.
    pub reason: &'static str,
}

impl ElectionView {
    /// The view of an election.
    pub fn of(group: ShardId, election: &Election) -> ElectionView {
        let previous = Some(&election.previous.1).filter(|name| !name.is_empty());
        let sentence = match (election.cause, previous) {
            (_, Some(previous)) if election.is_early() => format!("the connections of leader {previous} closed"),
            (Cause::Bootstrap, _) => "first leader of a new shard".into(),
            (Cause::Transfer, Some(previous)) => format!("{previous} transferred leadership"),
            (Cause::Transfer, None) => "leadership transfer".into(),
            (_, Some(previous)) => format!("leader {previous} stopped or became unreachable"),
            (_, None) => "no contact with a leader".into(),
        };
        let vote = |vote: &replica::Vote| VoteView {
            node: vote.name.clone(),
            granted: vote.reason == Reason::Ok,
            reason: reason_name(vote.reason),
        };
        ElectionView {
            number: election.number,
            group: group.0,
            term: election.term.0,
            won_at: timestamp(election.won_at.0 * 1_000),
            leader: election.leader.1.clone(),
            leader_id: format!("{:016x}", election.leader.0),
            previous: previous.cloned(),
            cause: cause_name(election.cause, election.is_early()),
            sentence,
            needed: election.needed,
            votes: election.votes.iter().map(vote).collect(),
            attempts: election.attempts.max(1),
            detect_ms: election.detect.map(|ms| ms.0),
            elect_ms: election.elect.map(|ms| ms.0),
            ready_ms: election.ready.map(|ms| ms.0),
            outage_ms: election.outage().map(|ms| ms.0),
            basis: if election.traffic.is_some() { "traffic" } else { "contact" },
        }
    }
}

/// Elections with their events.
#[derive(Clone, Debug, Serialize, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "Timeline")]
pub struct TimelineView {
    /// Ordered by the time of the victory. An election without a record comes last.
    pub elections: Vec<ToldView>,
    /// Nodes that did not respond. Their events may be missing.
    pub missing: Vec<String>,
}

/// An election with its events.
#[derive(Clone, Debug, Serialize, PartialEq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "ElectionEvents")]
pub struct ToldView {
    /// Record of the election. Absent: no candidate has won.
    pub election: Option<ElectionView>,
    /// Group number.
    pub group: u16,
    /// Last term of the election.
    pub term: u64,
    /// Events in causal order.
    #[schemars(with = "Vec<EventView>")]
    pub events: Vec<Json>,
}

/// An event of the cluster. Further members depend on its name.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "ClusterEvent")]
pub struct EventView {
    /// The time by the clock of its node, in UTC.
    pub ts: String,
    /// The stable name of the event.
    pub event: String,
    /// `debug`, `info`, `warn` or `error`.
    pub level: &'static str,
    /// The name of the node.
    pub node: String,
    /// The id of the node.
    pub node_id: String,
    /// The id of the cluster.
    pub cluster_id: Option<String>,
    /// The group that the event is about.
    pub group: Option<u16>,
    /// The term of this group.
    pub term: Option<u64>,
    /// The role of the node in this group.
    pub role: Option<&'static str>,
    /// The id of the node's run.
    pub boot: String,
    /// The event as a sentence.
    pub msg: String,
    /// The number of the event in this run.
    pub seq: u64,
    /// The reading of the hybrid logical clock. A string, because it does not fit a double.
    pub hlc: String,
    /// The further members.
    #[serde(flatten)]
    pub fields: Map<String, Json>,
}

/// Converts an event to JSON, in the shape of an [`EventView`].
pub fn event_json(event: &Event) -> Json {
    let view = EventView {
        ts: timestamp(event.at_micros),
        event: event.name.to_string(),
        level: event.level.name(),
        node: event.node.clone(),
        node_id: format!("{:016x}", event.node_id),
        cluster_id: event.cluster.map(|cluster| cluster.to_string()),
        group: event.group.map(|group| group.0),
        term: event.group.map(|_| event.term.0),
        role: event.role.map(role_name),
        boot: format!("{:016x}", event.boot),
        msg: event.text.clone(),
        seq: event.seq,
        hlc: event.hlc.to_string(),
        fields: event.fields.iter().map(|(name, value)| (name.to_string(), value_json(value))).collect(),
    };
    serde_json::to_value(view).expect("views are made of text, numbers and lists")
}

/// `2023-11-14T22:13:20.000123Z`
fn timestamp(micros: u64) -> String {
    let (seconds, rest) = (micros / 1_000_000, micros % 1_000_000);
    let (days, of_day) = ((seconds / 86_400) as i64, seconds % 86_400);
    // Days since 1 March of year 0 in the proleptic Gregorian calendar, in eras of 400 years.
    let shifted = days + 719_468;
    let (era, of_era) = (shifted.div_euclid(146_097), shifted.rem_euclid(146_097));
    let year_of_era = (of_era - of_era / 1_460 + of_era / 36_524 - of_era / 146_096) / 365;
    let of_year = of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let month_from_march = (5 * of_year + 2) / 153;
    let day = of_year - (153 * month_from_march + 2) / 5 + 1;
    let month = if month_from_march < 10 { month_from_march + 3 } else { month_from_march - 9 };
    let year = era * 400 + year_of_era + i64::from(month <= 2);
    let (hour, minute, second) = (of_day / 3_600, of_day / 60 % 60, of_day % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{rest:06}Z")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: timestamps have the RFC 3339 format, also on leap days.
    #[test]
    fn moments_are_written_as_utc() {
        let cases = [
            (0, "1970-01-01T00:00:00.000000Z"),
            (951_782_400_000_001, "2000-02-29T00:00:00.000001Z"),
            (1_700_000_000_000_123, "2023-11-14T22:13:20.000123Z"),
            (4_107_542_399_999_999, "2100-02-28T23:59:59.999999Z"),
        ];
        for (micros, expected) in cases {
            assert_eq!(timestamp(micros), expected);
        }
    }
}
