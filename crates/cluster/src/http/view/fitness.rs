//! On which members the cluster can rely. Readiness, the health of members, the fault tolerance and the check before a
//! stop all use this module, so they agree.

use std::collections::BTreeSet;

use replica::observations::Findings;

use crate::health::alarms::{Alarm, AlarmKind};
use crate::health::report::{behind, is_late};
use crate::http::view::inspection::Inspection;

impl Inspection {
    /// Why the member `id` is behind, as the end of a sentence that begins with "the member is". The member knows
    /// whether it has caught up, and the leader of a shard knows whether it needs a snapshot.
    pub fn why_behind(&self, id: u64) -> Option<String> {
        let (shards, followers) = (&self.members.observed.shards_behind, &self.members.observed.followers_behind);
        let own = behind(self.id, &self.stage, self.last_turn, &self.shards, shards, followers, &self.progress);
        let reported =
            self.findings_about(id).flat_map(|(from, findings)| findings.behind.iter().map(move |one| (from, one)));
        let known = own.iter().map(|one| (self.id, one)).chain(reported).filter(|(_, (member, _))| *member == id);
        // The leader's reason is the more exact one.
        let (_, (_, why)) = known.min_by_key(|(from, _)| *from == id)?;
        Some(match self.members.observed.findings.get(&id).and_then(|findings| findings.snapshot_bytes) {
            None => why.clone(),
            Some(bytes) => format!(
                "{why}; the snapshot needs {} MiB of free disk space there, or an empty data directory",
                bytes.div_ceil(1 << 20)
            ),
        })
    }

    /// Why the cluster cannot rely on the member `id` although it is reachable.
    pub(crate) fn why_unfit(&self, id: u64) -> Option<String> {
        let is_damaged = match id == self.id {
            true => self.own_damage().is_some(),
            false => self.findings_about(id).any(|(from, findings)| from == id && findings.damage.is_some()),
        };
        let connecting =
            || self.members.observed.unreported.contains(&id).then(|| "not connected in both directions".into());
        let hung = self.hung_disk(id).map(|_| "its disk does not respond".into());
        let damaged = is_damaged.then(|| "its data is damaged".into());
        let slow = || self.has_slow_disk(id).then(|| "its disk is slow".into());
        let stalling = || self.alarm_of(id, Alarm::Stalling).map(|_| "it stalls on and off".into());
        hung.or(damaged).or_else(|| self.why_behind(id)).or_else(slow).or_else(stalling).or_else(connecting)
    }

    /// Leaders keep little log for a member with a slow disk, so it can need a snapshot at any time.
    fn has_slow_disk(&self, id: u64) -> bool {
        match id == self.id {
            true => self.alarms.iter().any(|(kind, ..)| *kind == AlarmKind::SlowStorage),
            false => self.reports.get(&id).is_some_and(|(_, report)| report.has(AlarmKind::SlowStorage)),
        }
    }

    /// The text of a member's alarm for a hung disk.
    pub(crate) fn hung_disk(&self, id: u64) -> Option<&String> {
        self.alarm_of(id, Alarm::DiskHung)
    }

    fn alarm_of(&self, id: u64, alarm: Alarm) -> Option<&String> {
        let alarms = self.members.observed.alarms.get(&id)?;
        alarms.iter().find(|(name, ..)| *name == alarm.name()).map(|(_, text, _)| text)
    }

    /// The pairs of members that are both reachable, but have no working connections with each other. Each pair has
    /// the lower id first.
    pub(super) fn broken_links(&self) -> BTreeSet<(u64, u64)> {
        let reporters = self.current_reporters().filter(|id| self.is_there(*id));
        let missed = reporters.flat_map(|from| self.reports[&from].1.missing.iter().map(move |to| (from, to.id)));
        missed.filter(|(_, to)| self.is_there(*to)).map(|(from, to)| (from.min(to), from.max(to))).collect()
    }

    /// The members that could form a quorum now, without the member `except`: they are fit, and all voters among them
    /// reach each other.
    pub(crate) fn reliable(&self, except: Option<u64>) -> BTreeSet<u64> {
        let members = self.members.iter().map(|member| member.id).chain([self.id]);
        let mut reliable: BTreeSet<u64> = members.filter(|id| Some(*id) != except && self.is_fit(*id)).collect();
        let counts = |id: &u64| reliable.contains(id) && !self.members.configuration.learners.contains(id);
        let mut broken = self.broken_links();
        broken.retain(|(one, other)| counts(one) && counts(other));
        let ends = |broken: &BTreeSet<(u64, u64)>| broken.iter().flat_map(|(one, other)| [*one, *other]).collect();
        // The member with the most broken links goes first.
        loop {
            let ends: Vec<u64> = ends(&broken);
            let Some(worst) = ends.iter().max_by_key(|id| ends.iter().filter(|end| end == id).count()) else {
                return reliable;
            };
            reliable.remove(worst);
            broken.retain(|(one, other)| one != worst && other != worst);
        }
    }

    /// A voter that the leader reaches, but with which this process has never had contact. A restart of the leader
    /// would then leave the two without a quorum.
    pub(crate) fn never_reached(&self) -> Option<u64> {
        let leader =
            self.current_reporters().find(|id| self.first().is_some_and(|first| first.consensus.leader == *id))?;
        let is_missed = |id: &u64| self.reports[&leader].1.missing.iter().any(|missing| missing.id == *id);
        let is_unheard = |id: &u64| *id != self.id && self.contacts.get(id).is_some_and(|one| one.heard.is_none());
        self.members.configuration.voters.iter().copied().find(|id| is_unheard(id) && !is_missed(id))
    }

    /// Whether the member `id` could take part in a quorum now, without delaying writes.
    pub(crate) fn is_fit(&self, id: u64) -> bool {
        let is_connected = id == self.id || self.is_connected(id);
        is_connected && self.is_there(id) && self.why_unfit(id).is_none()
    }

    /// This node's damage, if another member can serve its clients. Otherwise the node stays in service for the sake of
    /// its undamaged data.
    pub(crate) fn avoidable_damage(&self) -> Option<String> {
        let has_substitute = || self.current_reporters().any(|id| self.is_fit(id));
        self.own_damage().filter(|_| has_substitute()).cloned()
    }

    fn own_damage(&self) -> Option<&String> {
        self.members.observed.findings.get(&self.id)?.damage.as_ref().map(|(text, _)| text)
    }

    fn is_connected(&self, id: u64) -> bool {
        self.contacts.get(&id).is_some_and(|contact| contact.connected)
    }

    /// The members that would have replaced their last report after a change.
    fn current_reporters(&self) -> impl Iterator<Item = u64> {
        let recent = self.reports.iter().filter(|(_, (age, _))| !is_late(*age, self.report_interval));
        recent.map(|(id, _)| *id).filter(|id| self.is_connected(*id))
    }

    /// The findings that count for the member `id`. Its own count also when they are late: a stalled member has not
    /// caught up in the meantime.
    fn findings_about(&self, id: u64) -> impl Iterator<Item = (u64, &Findings)> {
        let own = (id != self.id && self.is_connected(id)).then_some(id);
        let reporters = self.current_reporters().filter(move |from| *from != id).chain(own);
        reporters.filter_map(|from| Some((from, self.members.observed.findings.get(&from)?)))
    }
}
