//! On which members the cluster can rely. Readiness, the health of members, the fault tolerance and the check before a
//! stop all use this module, so they agree.

use std::collections::BTreeSet;

use crate::health::alarms::AlarmKind;
use crate::health::report::{Report, behind, is_late};
use crate::http::view::inspection::Inspection;

impl Inspection {
    /// Why the member `id` is behind, as the end of a sentence that begins with "the member is". The member knows
    /// whether it has caught up, and the leader of a shard knows whether it needs a snapshot.
    pub fn why_behind(&self, id: u64) -> Option<String> {
        let (shards, followers) = (&self.shards_behind, &self.followers_behind);
        let own = behind(self.id, &self.stage, self.last_turn, &self.shards, shards, followers, &self.progress);
        let reported =
            self.reports_about(id).flat_map(|(from, report)| report.behind.iter().map(move |one| (from, one)));
        let known = own.iter().map(|one| (self.id, one)).chain(reported).filter(|(_, (member, _))| *member == id);
        // The leader's reason is the more exact one.
        let (_, (_, why)) = known.min_by_key(|(from, _)| *from == id)?;
        let refused_snapshot = match id == self.id {
            true => self.refused_snapshot,
            false => self.reports.get(&id).and_then(|(_, report)| report.refused_snapshot),
        };
        Some(match refused_snapshot {
            None => why.clone(),
            Some(bytes) => format!(
                "{why}; the snapshot needs {} MiB of free disk space there, or an empty data directory",
                bytes.div_ceil(1 << 20)
            ),
        })
    }

    /// Why the cluster cannot rely on the member `id` although it is reachable.
    pub(crate) fn why_unfit(&self, id: u64) -> Option<String> {
        let has = |alarm| (id == self.id || self.is_connected(id)) && self.alarm_of(id, alarm).is_some();
        let connecting = || self.unreported.contains(&id).then(|| "not connected in both directions".into());
        let hung = self.hung_disk(id).map(|_| "its disk does not respond".into());
        let damaged = has(AlarmKind::Damaged).then(|| "its data is damaged".into());
        let differs = has(AlarmKind::ReplicasDiffer).then(|| "its state differs from that of another member".into());
        // Leaders keep little log for a member with a slow disk, so it can need a snapshot at any time.
        let slow = || self.alarm_of(id, AlarmKind::SlowStorage).map(|_| "its disk is slow".into());
        let stalling = || self.alarm_of(id, AlarmKind::Stalling).map(|_| "it stalls on and off".into());
        hung.or(damaged).or(differs).or_else(|| self.why_behind(id)).or_else(slow).or_else(stalling).or_else(connecting)
    }

    /// The text of a member's alarm for a hung disk.
    pub(crate) fn hung_disk(&self, id: u64) -> Option<&String> {
        self.alarm_of(id, AlarmKind::DiskHung)
    }

    fn alarm_of(&self, id: u64, alarm: AlarmKind) -> Option<&String> {
        let alarms = if id == self.id { &self.alarms } else { &self.reports.get(&id)?.1.alarms };
        alarms.iter().find(|(kind, ..)| *kind == alarm).map(|(_, text, _)| text)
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
        self.alarm_of(self.id, AlarmKind::Damaged).filter(|_| has_substitute()).cloned()
    }

    fn is_connected(&self, id: u64) -> bool {
        self.contacts.get(&id).is_some_and(|contact| contact.connected)
    }

    /// The members that would have replaced their last report after a change.
    fn current_reporters(&self) -> impl Iterator<Item = u64> {
        let recent = self.reports.iter().filter(|(_, (age, _))| !is_late(*age, self.report_interval));
        recent.map(|(id, _)| *id).filter(|id| self.is_connected(*id))
    }

    /// The reports that count for the member `id`. Its own counts also when it is late: a stalled member has not
    /// caught up in the meantime.
    fn reports_about(&self, id: u64) -> impl Iterator<Item = (u64, &Report)> {
        let own = (id != self.id && self.is_connected(id)).then_some(id);
        let reporters = self.current_reporters().filter(move |from| *from != id).chain(own);
        reporters.filter_map(|from| Some((from, &self.reports.get(&from)?.1)))
    }
}
