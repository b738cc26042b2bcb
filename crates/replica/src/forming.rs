//! Founds a cluster of new nodes exactly once.
//!
//! Nodes that know each other exchange greetings repeatedly. When all required nodes are present, have matching
//! settings and belong to no cluster, one of them proposes the cluster: its id and its founders. A node accepts the
//! first proposal that names it, and includes it in its greetings from then on. A node that has seen the acceptance of
//! all founders knows that the cluster is founded. All founders must accept, not only a majority: two nodes with wiped
//! disks could otherwise found an empty cluster beside the data of a third one.
//!
//! If there are more nodes than founders, proposals can compete for a node. A proposal is *void* when one of its
//! founders has accepted one with a lower id, or belongs to another cluster. A node gives up only a void proposal, and
//! only for a lower one or for a cluster. So a void proposal never gets all acceptances, and one competitor does.
//!
//! A node that can found a cluster alone and knows addresses of other nodes first looks for a cluster there, for at
//! most [`SEARCH`]. If several such nodes find each other, the one with the lowest name founds the cluster and the
//! others join it.
//!
//! This module is a plain value: greetings and time go in, steps come out. An acceptance is durable before any greeting
//! includes it.

use std::collections::{BTreeMap, BTreeSet};

use crate::Member;
use base::codec::{Malformed, Reader, Write};
use base::rng::mix_all;
use base::{Incarnation, Millis, Mono};

/// Maximum age of a greeting that counts as contact.
const CONTACT: Millis = Millis(2_000);

/// Time after which a conflict that has not recurred is forgotten.
const OBSTACLE_KEPT: Millis = Millis(60_000);

/// Maximum time that a node looks for an existing cluster before it founds one alone. It covers nodes that start one
/// after the other, and names that a resolver does not know yet.
pub const SEARCH: Millis = Millis(10_000);

/// Minimum time of the search, so that the greetings are newer than a founding by one of the other nodes.
const SETTLE: Millis = Millis(1_000);

/// Maximum number of founders.
pub const FOUNDERS_MAX: usize = 9;

/// Id of a cluster: a hash of its label and its founders, so that equal settings give different clusters each time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(pub u128);

/// A proposed cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proposal {
    /// Id of the cluster.
    pub cluster: ClusterId,
    /// Incarnation of the cluster, which is part of every task id.
    pub incarnation: Incarnation,
    /// Number of shards.
    pub shards: u16,
    /// The founders, ordered by name.
    pub founders: Vec<Member>,
    /// Name of the founder that campaigns at once.
    pub first: String,
}

/// The nodes with which a node founds a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    /// The nodes with these names.
    List(BTreeSet<String>),
    /// Any nodes, with this total number.
    Expect(usize),
    /// None: the node waits until a cluster admits it.
    Join,
}

impl Plan {
    /// Returns whether the plan is the node `name` alone.
    pub fn is_only(&self, name: &str) -> bool {
        matches!(self, Plan::List(names) if names.iter().eq([name]))
    }
}

/// A node's message about itself to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Greeting {
    /// Label of the cluster. Nodes with different labels do not form a cluster.
    pub label: String,
    /// The node's future record as a member.
    pub me: Member,
    /// Number of shards in the node's settings.
    pub shards: u16,
    /// The node's plan.
    pub plan: Plan,
    /// Whether the node's settings make it the proposer.
    pub bootstrap: bool,
    /// The proposal that the node has accepted.
    pub accepted: Option<Proposal>,
    /// The cluster that the node belongs to.
    pub cluster: Option<ClusterId>,
    /// Peer addresses of other nodes that the node knows.
    pub acquaintances: Vec<String>,
}

/// An action that follows from a greeting or from a tick.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Store this proposal durably, then call [`Forming::on_accepted`].
    Accept(Proposal),
    /// The cluster is founded, and this node is a member.
    Formed(Proposal),
    /// The node at this address belongs to a cluster that may admit this node. Request admission there.
    Ask(String),
    /// The settings make several nodes the proposer. This node has the lowest name of them and proposes.
    Several(Vec<String>),
    /// The settings of two nodes conflict, so no cluster is founded until an operator acts. Reported once for each
    /// change.
    Conflict(Conflict),
}

/// A conflict that prevents two nodes from founding a cluster together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// Name of the other node.
    pub other: String,
    /// Value at the other node.
    pub theirs: String,
    /// Value at this node.
    pub ours: String,
    /// Message with both values.
    pub text: String,
}

/// A search for an existing cluster.
struct Search {
    begun: Option<Mono>,
    /// Addresses that have not answered yet.
    silent: BTreeSet<String>,
}

impl Search {
    fn new(own: &Greeting) -> Option<Search> {
        let silent: BTreeSet<String> =
            own.acquaintances.iter().filter(|address| **address != own.me.peer).cloned().collect();
        (!silent.is_empty()).then_some(Search { begun: None, silent })
    }

    fn is_over(&mut self, now: Mono) -> bool {
        let longest = if self.silent.is_empty() { SETTLE } else { SEARCH };
        now - *self.begun.get_or_insert(now) >= longest
    }
}

/// A node that belongs to no cluster yet.
pub struct Forming {
    own: Greeting,
    /// The search for a cluster before this node founds one alone. `None` if it knows no address.
    search: Option<Search>,
    seen: BTreeMap<String, (Mono, Greeting)>,
    /// Names of the founders that have accepted the same proposal.
    acceptances: BTreeSet<String>,
    /// What last kept this node from another one, and when, by the name or the address of that node.
    obstacles: BTreeMap<String, (Mono, String)>,
}

impl Forming {
    /// Returns a node that greets with `own` and looks for a cluster at the addresses in `own.acquaintances`.
    pub fn new(own: Greeting) -> Forming {
        let acceptances = own.accepted.iter().map(|_| own.me.name.clone()).collect();
        let search = Search::new(&own);
        Forming { own, search, seen: BTreeMap::new(), acceptances, obstacles: BTreeMap::new() }
    }

    /// Returns this node's greeting.
    pub fn greeting(&self) -> &Greeting {
        &self.own
    }

    /// Adds the address of another node.
    pub fn meet(&mut self, address: &str) {
        if !self.own.acquaintances.iter().any(|known| known == address) && self.own.acquaintances.len() < 64 {
            self.own.acquaintances.push(address.into());
        }
    }

    /// Handles a greeting. `answered_at` is the address at which the other node has answered, if it has. The address
    /// that it announces may be unreachable.
    pub fn on_greeting(&mut self, now: Mono, other: Greeting, answered_at: Option<&str>) -> Vec<Step> {
        if let Some(search) = &mut self.search {
            search.silent.remove(&other.me.peer);
        }
        if other.me.id == self.own.me.id {
            return Vec::new();
        }
        if let Some(conflict) = self.disagreement(&other) {
            let is_new = self.on_obstacle(now, &conflict.other, &conflict.text);
            return is_new.then_some(Step::Conflict(conflict)).into_iter().collect();
        }
        self.meet(&other.me.peer);
        other.acquaintances.iter().for_each(|address| self.meet(address));
        self.seen.insert(other.me.name.clone(), (now, other.clone()));
        let own = self.own.accepted.as_ref();
        let is_free = own.is_none_or(|own| self.is_void(own));
        if let Some(proposal) = other.accepted {
            if own == Some(&proposal) {
                self.acceptances.insert(other.me.name);
                if other.cluster == Some(proposal.cluster) {
                    return vec![Step::Formed(proposal)];
                }
            } else if is_free && proposal.names(&self.own.me) && own.is_none_or(|own| proposal.cluster < own.cluster) {
                return vec![Step::Accept(proposal)];
            }
        }
        let asks = is_free && other.cluster.is_some();
        asks.then(|| Step::Ask(answered_at.unwrap_or(&other.me.peer).to_owned())).into_iter().collect()
    }

    /// Records why this node and another one refuse each other. Returns whether the reason is new.
    pub fn on_obstacle(&mut self, now: Mono, other: &str, text: &str) -> bool {
        self.obstacles.retain(|_, (when, _)| now - *when < OBSTACLE_KEPT);
        self.obstacles.insert(other.into(), (now, text.into())).is_none_or(|(_, known)| known != text)
    }

    /// Returns whether a greeting has shown that this proposal can never become a cluster.
    fn is_void(&self, proposal: &Proposal) -> bool {
        let mut founders = self.seen.values().map(|(_, other)| other).filter(|other| proposal.names(&other.me));
        founders.any(|founder| match founder.cluster {
            Some(cluster) => cluster != proposal.cluster,
            None => founder.accepted.as_ref().is_some_and(|theirs| theirs.cluster < proposal.cluster),
        })
    }

    /// Records that the proposal of [`Step::Accept`] is durable.
    pub fn on_accepted(&mut self, proposal: Proposal) {
        self.acceptances = BTreeSet::from([self.own.me.name.clone()]);
        self.own.accepted = Some(proposal);
    }

    /// Proposes the cluster if all required nodes are present and this node is the proposer. `random` becomes the
    /// cluster's incarnation.
    pub fn tick(&mut self, now: Mono, random: Incarnation) -> Vec<Step> {
        if let Some(own) = &self.own.accepted {
            let all = own.founders.iter().all(|founder| self.acceptances.contains(&founder.name));
            return if all { vec![Step::Formed(own.clone())] } else { Vec::new() };
        }
        let has_searched = self.search.as_mut().is_none_or(|search| search.is_over(now));
        let Some(founders) = self.complete(now) else { return Vec::new() };
        if founders.len() == 1 && !has_searched {
            return Vec::new();
        }
        let flagged: Vec<&str> =
            founders.iter().filter(|founder| founder.bootstrap).map(|founder| founder.me.name.as_str()).collect();
        let lowest = founders.iter().map(|founder| founder.me.name.as_str()).min().expect("this node is one of them");
        let first = flagged.iter().min().copied().unwrap_or(lowest);
        if first != self.own.me.name {
            return Vec::new();
        }
        let mut members: Vec<Member> = founders.iter().map(|founder| founder.me.clone()).collect();
        members.sort_by(|one, other| one.name.cmp(&other.name));
        let cluster = cluster_id(&self.own.label, members.iter().map(|member| member.id));
        let proposal =
            Proposal { cluster, incarnation: random, shards: self.own.shards, first: first.into(), founders: members };
        let several = (flagged.len() > 1).then(|| Step::Several(flagged.iter().map(|name| (*name).into()).collect()));
        several.into_iter().chain([Step::Accept(proposal)]).collect()
    }

    /// Returns the progress as text for operators: the known and missing nodes with an obstacle or, if there is a
    /// cluster, why it has not admitted this node. `refused` is the reason that the cluster has given.
    pub fn progress(&self, now: Mono, refused: &str) -> String {
        let formed = self.in_contact(now).find_map(|other| Some((&other.me.name, other.cluster?)));
        if let Some((name, cluster)) = formed {
            let why = if refused.is_empty() { String::new() } else { format!(": {refused}") };
            return format!("{name} belongs to cluster {cluster}, which has not admitted this node{why}");
        }
        match self.obstacles.values().find(|(when, _)| now - *when < CONTACT) {
            Some((_, obstacle)) => format!("{}; {obstacle}", self.attendance(now)),
            None => self.attendance(now),
        }
    }

    /// Returns the known and the missing nodes as text.
    fn attendance(&self, now: Mono) -> String {
        let known = 1 + self.in_contact(now).count();
        match &self.own.plan {
            Plan::List(names) => {
                let present = self.in_contact(now).chain([&self.own]).map(|node| node.me.name.clone()).collect();
                let missing: Vec<&str> = names.difference(&present).map(String::as_str).collect();
                let count = names.len();
                match missing.split_last() {
                    None => format!("{known} of {count} nodes known"),
                    Some((last, [])) => format!("{known} of {count} nodes known, {last} is missing"),
                    Some((last, rest)) => {
                        format!("{known} of {count} nodes known, {} and {last} are missing", rest.join(", "))
                    }
                }
            }
            Plan::Expect(1) => "looking for a cluster to join; founds one if there is none".into(),
            Plan::Expect(count) => format!("{known} of {count} nodes known"),
            Plan::Join => "waiting to be admitted".into(),
        }
    }

    /// Returns the number of required nodes (0 if unknown), the number of known nodes with this one, and the names of
    /// the missing nodes.
    pub fn known(&self, now: Mono) -> (usize, usize, Vec<String>) {
        let mut names: BTreeSet<&str> = self.in_contact(now).map(|greeting| greeting.me.name.as_str()).collect();
        names.insert(&self.own.me.name);
        match &self.own.plan {
            Plan::List(list) => {
                let missing = list.iter().filter(|name| !names.contains(name.as_str())).cloned();
                (list.len(), names.len(), missing.collect())
            }
            Plan::Expect(count) => (*count, names.len(), Vec::new()),
            Plan::Join => (0, names.len(), Vec::new()),
        }
    }

    fn in_contact(&self, now: Mono) -> impl Iterator<Item = &Greeting> {
        self.seen.values().filter(move |(when, _)| now - *when < CONTACT).map(|(_, greeting)| greeting)
    }

    /// Returns the planned founders, this node included, if all are present and none of them has a cluster or has
    /// accepted one.
    fn complete(&self, now: Mono) -> Option<Vec<&Greeting>> {
        let mut present: BTreeMap<&str, &Greeting> =
            self.in_contact(now).map(|greeting| (greeting.me.name.as_str(), greeting)).collect();
        present.insert(&self.own.me.name, &self.own);
        let chosen: Vec<&Greeting> = match &self.own.plan {
            Plan::List(names) => names.iter().map(|name| present.get(name.as_str()).copied()).collect::<Option<_>>()?,
            Plan::Expect(count) => {
                // A node joins an existing cluster if it can reach one.
                if present.len() < *count || present.values().any(|greeting| greeting.cluster.is_some()) {
                    return None;
                }
                // A node that waits for admission does not found a cluster alone.
                let may_found = |greeting: &&Greeting| *count > 1 || greeting.plan == self.own.plan;
                // Take the lowest names, so that all nodes with the same contacts choose the same founders.
                present.into_values().filter(may_found).take(*count).collect()
            }
            Plan::Join => return None,
        };
        let fresh = |greeting: &&Greeting| greeting.accepted.is_none() && greeting.cluster.is_none();
        let own = chosen.iter().any(|greeting| greeting.me.name == self.own.me.name);
        (own && chosen.iter().all(fresh)).then_some(chosen)
    }

    /// Returns why this node and the other one can never found a cluster together, if that is so.
    fn disagreement(&self, other: &Greeting) -> Option<Conflict> {
        let own = &self.own;
        let name = &other.me.name;
        let here = &own.me.name;
        let conflict = |theirs: &str, ours: &str, text: String| {
            Some(Conflict { other: name.clone(), theirs: theirs.into(), ours: ours.into(), text })
        };
        if other.label != own.label {
            let text = format!(
                "{name} has cluster.clusterToken {}, {here} has {}; nodes with different tokens do not form a cluster",
                other.label, own.label
            );
            return conflict(&other.label, &own.label, text);
        }
        if name == here {
            let text = format!(
                "the node at {} also has the name {here}; every node needs a unique name (cluster.nodeId)",
                other.me.peer
            );
            return conflict(name, here, text);
        }
        if other.shards != own.shards {
            let text = format!("{name} was started with shards {}, {here} with {}", other.shards, own.shards);
            return conflict(&other.shards.to_string(), &own.shards.to_string(), text);
        }
        if other.cluster.is_some() {
            // The other node's cluster decides about the admission.
            return None;
        }
        let list = |names: &BTreeSet<String>| names.iter().cloned().collect::<Vec<_>>().join(", ");
        match (&own.plan, &other.plan) {
            (Plan::List(ours), Plan::List(theirs)) if ours != theirs => {
                let (theirs, ours) = (list(theirs), list(ours));
                let text = format!("cluster.initialCluster names {theirs} at {name} and {ours} at {here}");
                conflict(&theirs, &ours, text)
            }
            (Plan::Expect(ours), Plan::Expect(theirs)) if ours != theirs => {
                let text = format!("cluster.bootstrapExpect is {theirs} at {name} and {ours} at {here}");
                conflict(&theirs.to_string(), &ours.to_string(), text)
            }
            (Plan::List(names), _) if !names.contains(name) => {
                let text = format!("{name} at {} is not in cluster.initialCluster of {here}", other.me.peer);
                conflict(name, &list(names), text)
            }
            _ => match (&own.accepted, &other.accepted) {
                (Some(ours), Some(theirs)) if !ours.founders.iter().any(|founder| theirs.names(founder)) => {
                    let text = format!(
                        "{name} has accepted cluster {}, and {here} cluster {} with other founders, so two clusters \
                         may form; cluster.bootstrapExpect must be more than half of the nodes that start together",
                        theirs.cluster, ours.cluster
                    );
                    conflict(&theirs.cluster.to_string(), &ours.cluster.to_string(), text)
                }
                (Some(ours), None)
                    if ours.founders.iter().any(|founder| founder.name == *name && founder.id != other.me.id) =>
                {
                    let text = format!(
                        "{name} has a new data directory since {here} accepted cluster {} with it: start all founders; \
                         if one of them belongs to the cluster, the others join it, and only if none does, they have \
                         stored nothing and start again with empty data directories",
                        ours.cluster
                    );
                    conflict("a new data directory", &ours.cluster.to_string(), text)
                }
                _ => None,
            },
        }
    }
}

/// Returns the id of the cluster with these founders.
pub fn cluster_id(label: &str, founders: impl Iterator<Item = u64>) -> ClusterId {
    let mut words: Vec<u64> = label.bytes().map(u64::from).collect();
    let mut founders: Vec<u64> = founders.collect();
    founders.sort_unstable();
    words.push(founders.len() as u64);
    words.extend(founders);
    let half = |salt: u64| u128::from(mix_all(&[&[salt], words.as_slice()].concat()));
    ClusterId(half(1) << 64 | half(2))
}

/// Formats the id as 32 hexadecimal digits.
impl std::fmt::Display for ClusterId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl Proposal {
    /// Returns a proposal for a cluster of one node.
    pub fn alone(label: &str, me: Member, shards: u16, incarnation: Incarnation) -> Proposal {
        let cluster = cluster_id(label, std::iter::once(me.id));
        Proposal { cluster, incarnation, shards, first: me.name.clone(), founders: vec![me] }
    }

    /// Returns whether the node, with its present data directory, is a founder.
    fn names(&self, node: &Member) -> bool {
        self.founders.iter().any(|founder| founder.id == node.id)
    }

    /// Appends the proposal's bytes.
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.cluster.0.to_le_bytes());
        bytes.put_u64(self.incarnation.0);
        bytes.put_u16(self.shards);
        bytes.put_bytes(self.first.as_bytes());
        bytes.put_varint(self.founders.len() as u64);
        self.founders.iter().for_each(|founder| founder.put(bytes));
    }

    /// Reads the format of [`Proposal::encode`].
    ///
    /// # Errors
    /// The bytes have another format.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Proposal, Malformed> {
        let cluster = ClusterId(u128::from_le_bytes(reader.array()?));
        let incarnation = Incarnation(reader.u64()?);
        let shards = reader.u16()?;
        let first = reader.text()?.into();
        let founders = (0..reader.varint()?).map(|_| Member::read(reader)).collect::<Result<_, _>>()?;
        Ok(Proposal { cluster, incarnation, shards, founders, first })
    }
}

impl Greeting {
    /// Appends the greeting's bytes.
    pub fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.label.as_bytes());
        self.me.put(bytes);
        bytes.put_u16(self.shards);
        match &self.plan {
            Plan::List(names) => {
                bytes.put_u8(0);
                bytes.put_varint(names.len() as u64);
                names.iter().for_each(|name| bytes.put_bytes(name.as_bytes()));
            }
            Plan::Expect(count) => {
                bytes.put_u8(1);
                bytes.put_varint(*count as u64);
            }
            Plan::Join => bytes.put_u8(2),
        }
        bytes.put_u8(u8::from(self.bootstrap));
        bytes.put_u8(u8::from(self.accepted.is_some()));
        if let Some(proposal) = &self.accepted {
            proposal.encode(bytes);
        }
        bytes.put_u8(u8::from(self.cluster.is_some()));
        if let Some(cluster) = self.cluster {
            bytes.extend_from_slice(&cluster.0.to_le_bytes());
        }
        bytes.put_varint(self.acquaintances.len() as u64);
        self.acquaintances.iter().for_each(|address| bytes.put_bytes(address.as_bytes()));
    }

    /// Reads the format of [`Greeting::encode`].
    ///
    /// # Errors
    /// The bytes have another format.
    pub fn decode(reader: &mut Reader<'_>) -> Result<Greeting, Malformed> {
        let label = reader.text()?.into();
        let me = Member::read(reader)?;
        let shards = reader.u16()?;
        let plan = match reader.u8()? {
            0 => Plan::List((0..reader.varint()?).map(|_| reader.text().map(Into::into)).collect::<Result<_, _>>()?),
            1 => Plan::Expect(reader.narrow()?),
            2 => Plan::Join,
            _ => return Err(Malformed),
        };
        let bootstrap = flag(reader)?;
        let accepted = flag(reader)?.then(|| Proposal::decode(reader)).transpose()?;
        let cluster = match flag(reader)? {
            true => Some(ClusterId(u128::from_le_bytes(reader.array()?))),
            false => None,
        };
        let addresses = (0..reader.varint()?).map(|_| reader.text().map(Into::into));
        let acquaintances = addresses.collect::<Result<_, _>>()?;
        Ok(Greeting { label, me, shards, plan, bootstrap, accepted, cluster, acquaintances })
    }
}

fn flag(reader: &mut Reader<'_>) -> Result<bool, Malformed> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Malformed),
    }
}

#[cfg(test)]
mod tests;
