//! Which members are present. Everything that counts members, for display or for a decision, uses this module.
//!
//! A member is present if frames arrive in both directions between it and this node, and between it and the leader of
//! group 0. One direction is not enough: a node sends its requests and Raft messages only on the connection that it
//! made. A member that no node can connect to gets no log entries, and the votes of a member that cannot connect to
//! others never arrive. A node knows its own connections; the leader's health reports list the members that the leader
//! cannot reach.

use std::collections::{BTreeMap, BTreeSet};

use base::machine::StateMachine;
use base::{Millis, Mono};
use replica::Event;
use replica::leadership::RECORDS;

use crate::health::report::{Missing, is_late};
use crate::peer::links::Link;
use crate::state::State;
use crate::status::{Contact, Trouble};

impl<S: StateMachine> State<S> {
    /// The contact of every other member with this node and with the leader.
    pub(crate) fn contacts(&self) -> BTreeMap<u64, Contact> {
        let now = self.clock.now().mono;
        let mut contacts: BTreeMap<u64, Contact> =
            self.peers.links.all().iter().map(|link| (link.id, link.contact(now))).collect();
        for (age, missing) in self.missed_by_leader() {
            contacts.entry(missing.id).and_modify(|contact| *contact = and_leader(*contact, age, &missing));
        }
        contacts
    }

    /// Whether a member is present. This node always is.
    pub(crate) fn is_present(&self, id: u64) -> bool {
        let contact = || self.contacts().get(&id).copied().unwrap_or_default();
        id == self.me || contact().is_present(self.peers.contact_max)
    }

    /// Whether a change of the members or of the leader may rely on a member. One that has died stays present for a
    /// moment after its connection has ended.
    pub(crate) fn is_available(&self, id: u64) -> bool {
        let is_connected = || id == self.me || self.contacts().get(&id).is_some_and(|contact| contact.connected);
        self.is_present(id) && is_connected() && !self.is_hung(id)
    }

    /// The other members that are present and connected.
    pub(crate) fn present(&self) -> BTreeSet<u64> {
        let is_present = |contact: &Contact| contact.connected && contact.is_present(self.peers.contact_max);
        self.contacts().into_iter().filter(|(_, contact)| is_present(contact)).map(|(id, _)| id).collect()
    }

    /// Lets the groups that a member leads elect another leader, if the member has closed all connections.
    pub(super) fn follow_closing(&self, link: &Link<S>) {
        if link.is_closed() {
            self.inbox.control(Event::Closed { member: link.id });
        }
    }

    /// The members that are not present for this node, for its health reports.
    pub(crate) fn missing(&self) -> Vec<Missing> {
        let now = self.clock.now().mono;
        let missing = self.peers.links.all().into_iter().filter_map(|link| {
            let contact = link.contact(now);
            let why = || self.trouble(&link, now).map_or_else(String::new, |trouble| trouble.text().to_owned());
            let is_missing = !contact.is_present(self.peers.contact_max) && self.membership.member(link.id).is_some();
            is_missing.then(|| Missing { id: link.id, heard: contact.heard, why: why() })
        });
        missing.collect()
    }

    /// The connection problem of each other member, including those that only the leader sees.
    pub(crate) fn troubles(&self) -> BTreeMap<u64, Trouble> {
        let now = self.clock.now().mono;
        let mut troubles = self.own_troubles(now);
        for (_, missing) in self.missed_by_leader().into_iter().filter(|(_, missing)| !missing.why.is_empty()) {
            let is_present = self
                .peers
                .links
                .get(missing.id)
                .is_some_and(|link| link.contact(now).is_present(self.peers.contact_max));
            if is_present {
                troubles.insert(missing.id, Trouble::OneWay(missing.why));
            }
        }
        troubles
    }

    /// The connection problems that this node sees.
    pub(crate) fn own_troubles(&self, now: Mono) -> BTreeMap<u64, Trouble> {
        self.peers.links.all().iter().filter_map(|link| Some((link.id, self.trouble(link, now)?))).collect()
    }

    fn trouble(&self, link: &Link<S>, now: Mono) -> Option<Trouble> {
        let me = self.membership.greeting().me;
        let is_recent = |age: Option<Millis>| age.is_some_and(|age| age <= self.peers.contact_max);
        let failures = Some(link.whereabouts().failures()).filter(|failures| !failures.is_empty());
        let unreached = |failures: String| format!("{} cannot reach it at {failures}", me.name);
        match (is_recent(link.spoke(now)), link.is_up()) {
            (true, true) => failures.map(|failures| {
                Trouble::Address(format!("does not answer at the address that it announces, {failures}"))
            }),
            (true, false) if link.is_calling() => failures
                .map(|failures| Trouble::OneWay(format!("connects to {}, but {}", me.name, unreached(failures)))),
            (false, true) if is_recent(link.answered(now)) => Some(Trouble::OneWay(format!(
                "answers {}, but does not connect to it at {} (cluster.raftAdvertise)",
                me.name, me.peer
            ))),
            (false, true) => None,
            (_, false) => failures.map(|failures| Trouble::Silent(unreached(failures))),
        }
    }

    /// The members that are not present for the leader, with the age of its report.
    fn missed_by_leader(&self) -> Vec<(Millis, Missing)> {
        let leader = self.requests.routes.leader(RECORDS);
        let Some((age, report)) = self.reports().remove(&leader) else { return Vec::new() };
        if is_late(age, self.peers.config.health_interval) {
            return Vec::new();
        }
        report.missing.into_iter().map(|missing| (age, missing)).collect()
    }
}

/// Combines this node's contact with the leader's. `age`: the age of the leader's report.
fn and_leader(own: Contact, age: Millis, missing: &Missing) -> Contact {
    Contact { heard: own.heard.zip(missing.heard).map(|(own, theirs)| own.max(theirs + age)), ..own }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a member that only this node reaches is not present. The leader counts the votes, and they do not reach
    /// it.
    #[test]
    fn a_member_that_the_leader_does_not_reach_is_not_present() {
        let present = |own: Option<u64>, theirs: Option<u64>, age: u64| {
            let own = Contact { connected: true, heard: own.map(Millis), rtt_micros: None };
            let missing = Missing { id: 3, heard: theirs.map(Millis), why: String::new() };
            and_leader(own, Millis(age), &missing).heard
        };
        assert_eq!(present(Some(10), Some(2_000), 500), Some(Millis(2_500)));
        assert_eq!(present(Some(9_000), Some(2_000), 500), Some(Millis(9_000)));
        assert_eq!(present(Some(10), None, 500), None);
        assert_eq!(present(None, Some(2_000), 500), None);
    }
}
