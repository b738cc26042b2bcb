//! Alarms: lasting conditions that require an operator's attention. The affected member raises an alarm; for a
//! condition of the whole cluster, the leader of group 0 raises it. An alarm clears automatically when the condition
//! ends. Health reports carry the alarms to the other members.

use std::collections::BTreeMap;

use base::{Millis, Mono};
use parking_lot::Mutex;

use crate::events::{Draft, Events, Level};

/// A kind of alarm, with its number in a health report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
#[non_exhaustive]
pub enum AlarmKind {
    /// Free disk space is below `disk_low`. The cluster accepts new tasks while a majority of the voters has enough
    /// space.
    SpaceLow = 1,
    /// Free disk space is below `disk_critical`. The member gives up leadership, and accepts no new log entries while
    /// the other members form a quorum.
    SpaceCritical = 2,
    /// Disk syncs take longer than one second, or several times longer than those of a majority of the voters. The
    /// member leaves the leadership to a faster majority.
    SlowStorage = 3,
    /// The wall clock of the member differs from the time of the majority by more than one second.
    ClockSkew = 4,
    /// The leader has created no backup for two backup intervals.
    BackupOld = 5,
    /// The members run different versions.
    VersionMix = 6,
    /// A learner has been catching up for more than five minutes.
    LearnerStuck = 7,
    /// A certificate of the member is not valid yet, or expires soon.
    CertExpiry = 8,
    /// The member cannot fetch the keys with which it verifies tokens.
    KeysAway = 9,
    /// A checkpoint of the member is damaged. The member gives up leadership, and requests a snapshot from a member
    /// without damage.
    Damaged = 10,
    /// The member's memory is near its budget.
    MemoryLow = 11,
    /// The member's memory does not suffice for more state. Every replica holds the whole state, so one such member
    /// makes the cluster refuse new tasks, unless it needs far more memory than the others.
    MemoryCritical = 12,
    /// The member's disk does not respond.
    DiskHung = 13,
    /// Files of the member's log are missing or were shortened.
    LogIncomplete = 14,
    /// The schedule clock of a shard that the member leads differs from the time of the majority.
    ClusterTime = 15,
    /// The member has no working connection with another one, which is running.
    LinkBroken = 16,
    /// Background work of the program has failed with an internal error, and was started again.
    DutyFailed = 17,
    /// The program cannot write its log output.
    OutputBlocked = 18,
    /// The member's process stalls on and off. It leaves the leadership to a steady majority.
    Stalling = 19,
    /// The member's state differs from that of another one, and neither has a majority.
    ReplicasDiffer = 20,
    /// A limit of the program has refused new work for some time.
    LimitReached = 21,
    /// The quota of a tenant has refused requests to the member for some time.
    QuotaReached = 22,
}

impl AlarmKind {
    /// All variants.
    pub const ALL: &[AlarmKind] = &[
        AlarmKind::SpaceLow,
        AlarmKind::SpaceCritical,
        AlarmKind::SlowStorage,
        AlarmKind::ClockSkew,
        AlarmKind::BackupOld,
        AlarmKind::VersionMix,
        AlarmKind::LearnerStuck,
        AlarmKind::CertExpiry,
        AlarmKind::KeysAway,
        AlarmKind::Damaged,
        AlarmKind::MemoryLow,
        AlarmKind::MemoryCritical,
        AlarmKind::DiskHung,
        AlarmKind::LogIncomplete,
        AlarmKind::ClusterTime,
        AlarmKind::LinkBroken,
        AlarmKind::DutyFailed,
        AlarmKind::OutputBlocked,
        AlarmKind::Stalling,
        AlarmKind::ReplicasDiffer,
        AlarmKind::LimitReached,
        AlarmKind::QuotaReached,
    ];

    /// Name of the alarm in the API and in events.
    pub const fn name(self) -> &'static str {
        match self {
            AlarmKind::SpaceLow => "space-low",
            AlarmKind::SpaceCritical => "space-critical",
            AlarmKind::SlowStorage => "slow-storage",
            AlarmKind::ClockSkew => "clock-skew",
            AlarmKind::BackupOld => "backup-old",
            AlarmKind::VersionMix => "version-mix",
            AlarmKind::LearnerStuck => "learner-stuck",
            AlarmKind::CertExpiry => "cert-expiry",
            AlarmKind::KeysAway => "keys-away",
            AlarmKind::Damaged => "data-damaged",
            AlarmKind::MemoryLow => "memory-low",
            AlarmKind::MemoryCritical => "memory-critical",
            AlarmKind::DiskHung => "disk-hung",
            AlarmKind::LogIncomplete => "log-incomplete",
            AlarmKind::ClusterTime => "cluster-time",
            AlarmKind::LinkBroken => "link-broken",
            AlarmKind::DutyFailed => "duty-failed",
            AlarmKind::OutputBlocked => "output-blocked",
            AlarmKind::Stalling => "node-stalling",
            AlarmKind::ReplicasDiffer => "replicas-differ",
            AlarmKind::LimitReached => "limit-reached",
            AlarmKind::QuotaReached => "quota-reached",
        }
    }

    pub(crate) fn of_number(number: u8) -> Option<AlarmKind> {
        AlarmKind::ALL.iter().copied().find(|kind| *kind as u8 == number)
    }
}

struct ActiveAlarm {
    text: String,
    since: Mono,
}

/// The active alarms of this node.
#[derive(Default)]
pub(crate) struct Alarms {
    raised: Mutex<BTreeMap<AlarmKind, ActiveAlarm>>,
}

impl Alarms {
    /// Raises the alarm `kind` with `text`, updates its text, or clears it if `text` is `None`. Returns whether it was
    /// raised or cleared.
    pub(crate) fn set(&self, kind: AlarmKind, text: Option<String>, now: Mono, events: &Events) -> bool {
        let mut raised = self.raised.lock();
        let draft = match (text, raised.get_mut(&kind)) {
            (None, None) => return false,
            (Some(text), Some(raised)) => {
                raised.text = text;
                return false;
            }
            (Some(text), None) => {
                raised.insert(kind, ActiveAlarm { text: text.clone(), since: now });
                Draft::new(Level::Warn, "alarm.raised", format!("alarm {} raised: {text}", kind.name()))
            }
            (None, Some(_)) => {
                raised.remove(&kind);
                Draft::new(Level::Info, "alarm.cleared", format!("alarm {} cleared", kind.name()))
            }
        };
        drop(raised);
        events.emit(draft.with("kind", kind.name()));
        true
    }

    pub(crate) fn is_raised(&self, kind: AlarmKind) -> bool {
        self.raised.lock().contains_key(&kind)
    }

    /// The active alarms, by number: kind, text and age.
    pub(crate) fn all(&self, now: Mono) -> Vec<(AlarmKind, String, Millis)> {
        self.raised.lock().iter().map(|(kind, raised)| (*kind, raised.text.clone(), now - raised.since)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_known_by_number() {
        assert!((1..).zip(AlarmKind::ALL).all(|(number, kind)| AlarmKind::of_number(number) == Some(*kind)));
        assert_eq!(AlarmKind::of_number(0), None);
    }
}
