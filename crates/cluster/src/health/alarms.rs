//! Alarms: lasting conditions that require an operator's attention. The affected member raises an alarm; for a
//! condition of the whole cluster, the leader of group 0 raises it. An alarm clears automatically when the condition
//! ends. Health reports carry the alarms to the other members.

use std::collections::BTreeMap;

use base::{Millis, Mono};
use parking_lot::Mutex;
use replica::observations::Findings;

use crate::events::{Draft, Events, Level};

/// A kind of alarm. Programs match it exhaustively, so it lacks the alarms that are newer than 0.3; see
/// [`alarm_names`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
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
}

impl AlarmKind {
    /// All variants.
    pub const ALL: [AlarmKind; 9] = [
        AlarmKind::SpaceLow,
        AlarmKind::SpaceCritical,
        AlarmKind::SlowStorage,
        AlarmKind::ClockSkew,
        AlarmKind::BackupOld,
        AlarmKind::VersionMix,
        AlarmKind::LearnerStuck,
        AlarmKind::CertExpiry,
        AlarmKind::KeysAway,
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
        }
    }

    pub(crate) fn of_number(number: u8) -> Option<AlarmKind> {
        AlarmKind::ALL.into_iter().find(|kind| *kind as u8 == number)
    }
}

/// An alarm about the program that runs the node, see [`crate::Handle::set_program_alarm`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ProgramAlarm {
    /// Background work has failed with an internal error, and was started again.
    DutyFailed,
    /// The program cannot write its log output.
    OutputBlocked,
    /// A limit of the program has refused new work for some time.
    LimitReached,
}

/// Any alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Alarm {
    Kind(AlarmKind),
    /// A checkpoint of the member is damaged. The member gives up leadership, and requests a snapshot from a member
    /// without damage.
    Damaged,
    /// The member's memory is near its budget.
    MemoryLow,
    /// The member's memory does not suffice for more state. Every replica holds the whole state, so one such member
    /// makes the cluster refuse new tasks, unless it needs far more memory than the others.
    MemoryCritical,
    /// The member's disk does not respond.
    DiskHung,
    /// Files of the member's log are missing or were shortened.
    LogIncomplete,
    /// The schedule clock of a shard that the member leads differs from the time of the majority.
    ClusterTime,
    /// The member has no working connection with another one, which is running.
    LinkBroken,
    Program(ProgramAlarm),
    /// The member's process stalls on and off. It leaves the leadership to a steady majority.
    Stalling,
    /// The member's state differs from that of another one, and neither has a majority.
    ReplicasDiffer,
}

impl From<AlarmKind> for Alarm {
    fn from(kind: AlarmKind) -> Alarm {
        Alarm::Kind(kind)
    }
}

impl Alarm {
    /// The alarms that have neither an [`AlarmKind`] nor a field in [`Findings`].
    pub(crate) const LATER: [Alarm; 9] = [
        Alarm::DiskHung,
        Alarm::LogIncomplete,
        Alarm::ClusterTime,
        Alarm::LinkBroken,
        Alarm::Program(ProgramAlarm::DutyFailed),
        Alarm::Program(ProgramAlarm::OutputBlocked),
        Alarm::Stalling,
        Alarm::ReplicasDiffer,
        Alarm::Program(ProgramAlarm::LimitReached),
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Alarm::Kind(kind) => kind.name(),
            Alarm::Damaged => "data-damaged",
            Alarm::MemoryLow => "memory-low",
            Alarm::MemoryCritical => "memory-critical",
            Alarm::DiskHung => "disk-hung",
            Alarm::LogIncomplete => "log-incomplete",
            Alarm::ClusterTime => "cluster-time",
            Alarm::LinkBroken => "link-broken",
            Alarm::Program(ProgramAlarm::DutyFailed) => "duty-failed",
            Alarm::Program(ProgramAlarm::OutputBlocked) => "output-blocked",
            Alarm::Stalling => "node-stalling",
            Alarm::ReplicasDiffer => "replicas-differ",
            Alarm::Program(ProgramAlarm::LimitReached) => "limit-reached",
        }
    }

    /// The number of the alarm in a health report.
    pub(crate) const fn number(self) -> u8 {
        match self {
            Alarm::Kind(kind) => kind as u8,
            Alarm::Damaged => 10,
            Alarm::MemoryLow => 11,
            Alarm::MemoryCritical => 12,
            Alarm::DiskHung => 13,
            Alarm::LogIncomplete => 14,
            Alarm::ClusterTime => 15,
            Alarm::LinkBroken => 16,
            Alarm::Program(ProgramAlarm::DutyFailed) => 17,
            Alarm::Program(ProgramAlarm::OutputBlocked) => 18,
            Alarm::Stalling => 19,
            Alarm::ReplicasDiffer => 20,
            Alarm::Program(ProgramAlarm::LimitReached) => 21,
        }
    }

    /// The active alarms of a member, with text and age: those with a kind, and those in its findings.
    pub(crate) fn active<'a>(
        of_kinds: &'a [(AlarmKind, String, Millis)],
        findings: Option<&'a Findings>,
    ) -> impl Iterator<Item = (Alarm, &'a String, Millis)> {
        let found = findings.into_iter().flat_map(|findings| {
            [
                (Alarm::Damaged, &findings.damage),
                (Alarm::MemoryLow, &findings.memory_low),
                (Alarm::MemoryCritical, &findings.memory_critical),
            ]
        });
        let found = found.filter_map(|(alarm, raised)| raised.as_ref().map(|(text, age)| (alarm, text, *age)));
        of_kinds.iter().map(|(kind, text, age)| (Alarm::Kind(*kind), text, *age)).chain(found)
    }
}

/// Returns the names of all alarms that [`crate::view::Inspection::alarms`] can list.
pub fn alarm_names() -> impl Iterator<Item = &'static str> {
    let found = [Alarm::Damaged, Alarm::MemoryLow, Alarm::MemoryCritical];
    AlarmKind::ALL.into_iter().map(Alarm::Kind).chain(found).chain(Alarm::LATER).map(Alarm::name)
}

struct ActiveAlarm {
    text: String,
    since: Mono,
}

/// The active alarms of this node.
#[derive(Default)]
pub(crate) struct Alarms {
    raised: Mutex<BTreeMap<Alarm, ActiveAlarm>>,
}

impl Alarms {
    /// Raises the alarm `kind` with `text`, updates its text, or clears it if `text` is `None`. Returns whether it was
    /// raised or cleared.
    pub(crate) fn set(&self, kind: impl Into<Alarm>, text: Option<String>, now: Mono, events: &Events) -> bool {
        let kind = kind.into();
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

    pub(crate) fn is_raised(&self, kind: impl Into<Alarm>) -> bool {
        self.raised.lock().contains_key(&kind.into())
    }

    /// The active alarms that have an [`AlarmKind`]: kind, text and age.
    pub(crate) fn all(&self, now: Mono) -> Vec<(AlarmKind, String, Millis)> {
        let raised = self.raised.lock();
        let of_kind =
            |kind| raised.get(&Alarm::Kind(kind)).map(|raised| (kind, raised.text.clone(), now - raised.since));
        AlarmKind::ALL.into_iter().filter_map(of_kind).collect()
    }

    /// The text and the age of `alarm`, if it is active.
    pub(crate) fn get(&self, alarm: Alarm, now: Mono) -> Option<(String, Millis)> {
        self.raised.lock().get(&alarm).map(|raised| (raised.text.clone(), now - raised.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_are_known_by_number() {
        assert!(AlarmKind::ALL.iter().all(|kind| AlarmKind::of_number(*kind as u8) == Some(*kind)));
        assert_eq!(AlarmKind::of_number(0), None);
    }
}
