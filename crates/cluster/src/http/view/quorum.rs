//! The quorum and the fault tolerance.

use schemars::JsonSchema;
use serde::Serialize;

use crate::http::view::inspection::Inspection;

/// Quorum and fault tolerance of a cluster.
#[derive(Clone, Debug, Default, Serialize, PartialEq, Eq, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "Quorum")]
pub struct QuorumView {
    /// Number of voters.
    pub voters: usize,
    /// Number of voters required for a quorum.
    pub needed: usize,
    /// Number of reachable voters.
    pub reachable: usize,
    /// Number of further voters that may fail without loss of the quorum. Voters that are behind, damaged or hung do
    /// not count, and of two that cannot reach each other only one does.
    pub failure_tolerance: usize,
    /// The same as a sentence.
    pub summary: String,
}

impl Inspection {
    /// Quorum of group 0. Without a cluster, `voters` and `needed` are 0.
    pub fn quorum(&self) -> QuorumView {
        let configuration = &self.members.configuration;
        let voters = if self.cluster.is_some() && configuration.voters.is_empty() && self.peer.is_empty() {
            vec![self.id]
        } else {
            configuration.voters.clone()
        };
        let reachable = voters.iter().filter(|id| self.is_there(**id)).count();
        let needed = if voters.is_empty() { 0 } else { voters.len() / 2 + 1 };
        let reliable = self.reliable(None);
        let unfit = voters.iter().filter(|id| self.is_there(**id) && !reliable.contains(id)).count();
        let failure_tolerance = (reachable - unfit).saturating_sub(needed);
        let voters = voters.len();
        let summary = match (voters, reachable >= needed) {
            (0, _) => "this node is not a member of a cluster".into(),
            (1, true) => "single node, no fault tolerance".into(),
            (_, true) => {
                let tolerance = match failure_tolerance {
                    0 => "no fault tolerance".to_owned(),
                    1 => "tolerates 1 more failure".to_owned(),
                    more => format!("tolerates {more} more failures"),
                };
                let unready = if unfit > 0 { format!(" ({unfit} not ready)") } else { String::new() };
                format!("{reachable} of {voters} voters reachable{unready}, {needed} required; {tolerance}")
            }
            (_, false) => {
                format!("quorum lost: {reachable} of {voters} voters reachable, {needed} required")
            }
        };
        QuorumView { voters, needed, reachable, failure_tolerance, summary }
    }
}
