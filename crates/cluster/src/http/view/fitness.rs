//! Which reachable members the cluster cannot rely on: those that are behind, and those with damaged data. Readiness,
//! the health of members and the check before a stop all use this module, so they agree.

use replica::observations::Findings;

use crate::health::{behind, is_late};
use crate::http::view::inspection::Inspection;

impl Inspection {
    /// Why the member `id` is behind, as the end of a sentence that begins with "the member is". The member knows
    /// whether it has caught up, and the leader of a shard knows whether it needs a snapshot.
    pub fn why_behind(&self, id: u64) -> Option<String> {
        let own = behind(self.id, &self.stage, &self.shards, &self.members.observed.shards_behind, &self.progress);
        let reported =
            self.findings_about(id).flat_map(|(from, findings)| findings.behind.iter().map(move |one| (from, one)));
        let known = own.iter().map(|one| (self.id, one)).chain(reported).filter(|(_, (member, _))| *member == id);
        // The leader's reason is the more exact one.
        known.min_by_key(|(from, _)| *from == id).map(|(_, (_, why))| why.clone())
    }

    /// Why the cluster cannot rely on the member `id` although it is reachable.
    pub(crate) fn why_unfit(&self, id: u64) -> Option<String> {
        let is_damaged = match id == self.id {
            true => self.own_damage().is_some(),
            false => self.findings_about(id).any(|(from, findings)| from == id && findings.damage.is_some()),
        };
        let connecting =
            || self.members.observed.unreported.contains(&id).then(|| "not connected in both directions".into());
        is_damaged.then(|| "its data is damaged".into()).or_else(|| self.why_behind(id)).or_else(connecting)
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
