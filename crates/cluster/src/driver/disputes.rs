//! Acts on [disputes](replica::disputes): has the rows verified, raises the alarm, and takes an operator's decision.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::Ordering;

use base::machine::StateMachine;
use base::{Millis, ShardId};
use replica::Now;
use replica::disputes::{Record, Untrustworthy};

use crate::admin::action::Refused;
use crate::driver::Driver;
use crate::events::{Draft, Level};
use crate::health::alarms::AlarmKind;
use crate::health::exchange::announce;

/// Time in which the reports of the other voters usually decide a dispute.
const ALARM_AFTER: Millis = Millis(3_000);

/// Returns the saved record of a shard.
pub(super) fn read_record(folder: &Path, shard: ShardId) -> Record {
    let record = match storage::dispute::read(folder, shard) {
        Ok(None) => return Record::default(),
        Ok(Some(bytes)) => Record::decode(&bytes).map_err(|_| "its format is unknown".to_owned()),
        Err(error) => Err(error.to_string()),
    };
    record.unwrap_or_else(|why| {
        tracing::warn!(
            event = "storage.dispute_file",
            "cannot read the disputes of shard {shard} ({why}); its state has no vote until other voters confirm it"
        );
        Record::lost()
    })
}

impl<S: StateMachine> Driver<S> {
    /// Follows the records of all shards. An outvoted state counts as damaged.
    pub(super) fn follow_disputes(&mut self, now: Now) {
        for (shard, record) in self.node.runner.replica.records() {
            if let Some(at) = record.outvoted_at {
                self.state.checkpoints.damage.note_divergence(shard, at);
            }
            if record.is_disputed() != self.disputed_since.contains_key(&shard) {
                self.scrub.set_urgent(shard, record.is_disputed());
                if self.disputed_since.remove(&shard).is_none() {
                    self.disputed_since.insert(shard, now.mono);
                }
            }
        }
        self.state.health.has_dispute.store(!self.disputed_since.is_empty(), Ordering::Relaxed);
        // The alarm about the damage has the advice for a damaged party.
        let lasts = |shard: &ShardId| {
            !self.damaged.contains(shard)
                && self.disputed_since.get(shard).is_some_and(|since| now.mono - *since >= ALARM_AFTER)
        };
        let text = self.node.runner.replica.records().find(|(shard, _)| lasts(shard)).map(|(shard, record)| {
            format!(
                "shard {shard} is stopped, because its state here differs from that on {} and no majority decides; \
                 start all voters with their data, and if this alarm stays, keep the state of one member with `codeq \
                 member trust NAME --shard {shard}` (\"Replicas differ\" in docs/operate/failures.md helps to choose)",
                self.names(record.opponents.keys())
            )
        });
        announce(&self.state, AlarmKind::ReplicasDiffer, text);
    }

    /// Decides the dispute of `only`, or all disputes, for this node's state. Returns the result as a sentence.
    pub(super) fn trust(&mut self, only: Option<ShardId>, who: &str) -> Result<String, Refused> {
        let me = self.state.membership.name(self.state.me);
        let refused = |why: String| Refused::NotTrusted(format!("{me} {why}"));
        let (mut shards, mut opponents) = (Vec::new(), BTreeSet::new());
        for (shard, record) in self.node.runner.replica.records() {
            if record.is_disputed() && only.is_none_or(|only| only == shard) {
                shards.push(shard);
                opponents.extend(record.opponents.keys());
            }
        }
        if shards.is_empty() {
            let place = only.map(|shard| format!(" in shard {shard}")).unwrap_or_default();
            return Err(refused(format!("has no dispute{place}; name a member that has the alarm replicas-differ")));
        }
        let is_unverified = |shard: &&ShardId| {
            let is_unreported = self.state.checkpoints.damage.has(**shard) && !self.damaged.contains(shard);
            !self.disputed_since.contains_key(shard) || self.scrub.is_urgent(**shard) || is_unreported
        };
        if let Some(shard) = shards.iter().find(is_unverified) {
            return Err(refused(format!(
                "is still verifying its rows of shard {shard}, which may decide; retry later"
            )));
        }
        self.node.trust(&shards).map_err(|(shard, why)| {
            refused(match why {
                Untrustworthy::Damaged => format!("has damaged data in shard {shard}; trust an intact member"),
                Untrustworthy::Learner => format!("is no voter of shard {shard}; trust a voter"),
                Untrustworthy::Behind => {
                    format!("has not caught up in shard {shard}; start a majority of the voters, or trust another one")
                }
            })
        })?;
        let shards = shards.iter().map(ShardId::to_string).collect::<Vec<_>>().join(", ");
        let note = format!("{me} keeps its state of shard {shards}, which replaces that of {}", self.names(&opponents));
        self.state.events.emit(Draft::new(Level::Warn, "storage.trusted", &*note).with("by", who));
        Ok(note)
    }

    fn names<'a>(&self, members: impl IntoIterator<Item = &'a u64>) -> String {
        members.into_iter().map(|id| self.state.membership.name(*id)).collect::<Vec<_>>().join(", ")
    }
}
