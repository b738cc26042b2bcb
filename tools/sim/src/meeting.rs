//! How nodes come together: they found a cluster or ask for admission, and find members that have moved. A node can
//! move, announce a wrong address, or lose its disk and found a cluster of its own. `replica` decides all this.

use base::{Incarnation, ScheduleTime};
use replica::admission::admit;
use replica::forming::{ClusterId, Greeting, Step};
use replica::leadership::RECORDS;
use replica::recall::{Recall, Verdict};
use replica::tokens::{Invalid, JoinToken, TokenKey, TokenStep};
use replica::{Joining, Member, MemberChange, Members};

use crate::process::{Caller, Control, ReplicaEvent, State};
use crate::world::World;

/// How long a join token is valid, ms. No clock jumps as far.
const TOKEN_VALID: u64 = 7_200_000;

/// No node listens on this port.
const UNUSED_PORT: u16 = 1;

impl World {
    /// The member record that the node announces.
    pub(crate) fn member(&self, n: usize) -> Member {
        let node = &self.nodes[n];
        let name = node.name.clone();
        let url = format!("http://{}:8080", node.name);
        Member { id: node.directory.id, peer: format!("{name}:{}", node.address.announced), name, url }
    }

    /// The address at which the node listens.
    pub(crate) fn address(&self, n: usize) -> String {
        format!("{}:{}", self.nodes[n].name, self.nodes[n].address.port)
    }

    /// The node that listens at an address.
    pub(crate) fn at(&self, address: &str) -> Option<usize> {
        (0..self.nodes.len()).find(|n| self.address(*n) == address)
    }

    /// The addresses in a node's settings.
    pub(crate) fn named_addresses(&self, n: usize) -> Vec<String> {
        let others = (0..self.nodes.len()).filter(|other| *other != n && self.nodes[n].address.knows_others);
        others.map(|other| self.address(other)).collect()
    }

    /// Dials a member at the next of its known addresses. Returns false if it does not answer there.
    pub(crate) fn dial(&mut self, from: usize, to: usize) -> bool {
        let own = self.member(from);
        let stated = self.member(to);
        let there = self.address(to);
        // A node that is not recorded yet has asked this one for admission.
        let Some(recorded) = self.members(from).and_then(|members| members.get(stated.id)).cloned() else {
            return true;
        };
        let whereabouts = self.process(from).whereabouts.entry(stated.id).or_default();
        let address = whereabouts.next_address(&recorded.peer);
        if address != there {
            whereabouts.on_failed(&recorded.peer, &address, "connection refused".into());
            return false;
        }
        whereabouts.on_reached(&address, &stated);
        if stated.peer != there {
            self.reach("K28");
        }
        self.process(to).whereabouts.entry(own.id).or_default().on_stated(&own);
        self.report_moves(from);
        true
    }

    /// Tells the other members the addresses of members that have moved, and corrects their records.
    fn report_moves(&mut self, n: usize) {
        let process = self.process(n);
        let mut corrections = Vec::new();
        let mut news = Vec::new();
        for recorded in process.node.runner.replica.members(RECORDS).iter() {
            if let Some(whereabouts) = process.whereabouts.get(&recorded.id) {
                corrections.extend(whereabouts.correction(recorded).cloned());
                news.extend(whereabouts.news(recorded).cloned());
            }
        }
        if news.is_empty() {
            return;
        }
        corrections.into_iter().for_each(|member| process.node.leadership.heard(member));
        for other in (0..self.nodes.len()).filter(|other| *other != n) {
            let news = news.clone();
            self.send(n, other, move |world, _| world.on_moved(other, news));
        }
        self.wake(n);
    }

    /// Another member has reached these members at addresses that differ from their records.
    fn on_moved(&mut self, n: usize, moved: Vec<Member>) {
        let own = self.member(n);
        for member in moved {
            let is_up = self.node_of(member.id).is_some_and(|other| self.links[n][other].up);
            let process = self.process(n);
            let Some(recorded) = process.node.runner.replica.members(RECORDS).get(member.id) else { continue };
            if member.id != own.id {
                if !is_up {
                    process.whereabouts.entry(member.id).or_default().on_told(&member);
                }
            } else if [&own.peer, &recorded.peer].contains(&&member.peer) {
                process.node.leadership.heard(member);
            }
        }
        self.wake(n);
    }

    /// Every node reports moved members, and looks for unreachable members at the addresses in its settings. A node
    /// that knows no member looks for all of them.
    pub(crate) fn find_members(&mut self) {
        for n in self.running() {
            self.report_moves(n);
            let own = self.member(n);
            let knows_none = self.members(n).is_some_and(|members| members.iter().next().is_none());
            for address in self.process(n).addresses.clone() {
                let found = self.at(&address).filter(|other| self.nodes[*other].process().is_some());
                let Some(other) = found.filter(|other| self.links[n][*other].blocked_until <= self.time) else {
                    continue;
                };
                if knows_none || !self.links[n][other].up {
                    let stated = self.member(other);
                    self.process(n).whereabouts.entry(stated.id).or_default().on_found(&address, &stated);
                    self.process(other).whereabouts.entry(own.id).or_default().on_stated(&own);
                }
            }
        }
    }

    /// Stops a node, which gets another address for its next start.
    pub(crate) fn relocate(&mut self, n: usize) {
        self.kill(n);
        let address = &mut self.nodes[n].address;
        address.port += 1;
        address.announced = address.port;
        address.knows_others = true;
    }

    /// Stops a node, which announces a wrong address after its next start, or the right one again. No member would find
    /// a node whose address the leader has not recorded.
    pub(crate) fn misplace(&mut self, n: usize) -> Result<(), String> {
        let id = self.nodes[n].directory.id;
        let address = self.address(n);
        let recorded = self.leading(RECORDS).and_then(|leader| leader.members(RECORDS).get(id));
        let is_right = self.nodes[n].address.announced == self.nodes[n].address.port;
        if is_right && recorded.is_none_or(|recorded| recorded.peer != address) {
            return Err("the leader has not recorded its address".into());
        }
        self.kill(n);
        let address = &mut self.nodes[n].address;
        address.announced = if is_right { UNUSED_PORT } else { address.port };
        Ok(())
    }

    /// A member dials a node that has the name of a member and has founded a cluster of its own.
    pub(crate) fn recall(&mut self, from: usize, to: usize) {
        let Some((cluster, _)) = self.nodes[from].directory.cluster else { return };
        let Some(replica) = self.replica(from) else { return };
        let by = self.member(from);
        let leader = replica.leader(RECORDS);
        let decides = leader == by.id || self.node_of(leader).is_some_and(|leader| self.links[from][leader].up);
        let recall = Recall::of(&by, cluster, decides, replica.members(RECORDS), &self.nodes[to].name);
        if let Some(recall) = recall {
            self.send_datagram(from, to, move |world| world.on_recall(to, &recall));
        }
    }

    fn on_recall(&mut self, n: usize, recall: &Recall) {
        let State::WrongCluster(own) = self.nodes[n].state else { return };
        let me = self.member(n);
        let verdict = recall.judge(&me, (own, &Members::of_voters([me.clone()])), true);
        if verdict != Verdict::Return {
            return self.violate("B2", format!("n{} has no data of its own and does not return: {verdict:?}", n + 1));
        }
        self.trace(|| format!("n{} leaves its own cluster", n + 1));
        self.reach("K29");
        self.kill(n);
        let node = &mut self.nodes[n];
        node.directory.accepted = None;
        // The other member has sent the addresses of the members.
        node.address.begin_anew(false);
        self.start(n);
    }

    // Nodes without a cluster.

    /// A node without a cluster greets the others.
    pub(crate) fn greet(&mut self, n: usize) {
        let mono = self.nodes[n].clock.now(self.time).mono;
        let random = Incarnation(self.rng.next_u64().max(1));
        let State::Forming(forming) = &mut self.nodes[n].state else { return };
        let steps = forming.tick(mono, random);
        let greeting = forming.greeting().clone();
        let is_alone = self.nodes[n].address.is_alone;
        for other in (0..self.nodes.len()).filter(|other| *other != n && !is_alone) {
            let greeting = greeting.clone();
            self.send_datagram(n, other, move |world| world.on_greeting(n, other, greeting));
        }
        self.take_steps(n, steps);
        if matches!(self.nodes[n].state, State::Forming(_)) {
            self.after_on(n, 100_000, move |world| world.greet(n));
        }
    }

    fn on_greeting(&mut self, from: usize, n: usize, greeting: Greeting) {
        let mono = self.nodes[n].clock.now(self.time).mono;
        let address = self.address(from);
        let is_alone = self.nodes[n].address.is_alone;
        match &mut self.nodes[n].state {
            State::Forming(forming) if !is_alone => {
                // Members only answer greetings.
                let answered_at = greeting.cluster.map(|_| address);
                let steps = forming.on_greeting(mono, greeting, answered_at.as_deref());
                self.take_steps(n, steps);
            }
            State::Running(_) if greeting.cluster.is_none() => {
                let own = self.greeting(n);
                self.send_datagram(n, from, move |world| world.on_greeting(n, from, own));
            }
            _ => {}
        }
    }

    fn take_steps(&mut self, n: usize, steps: Vec<Step>) {
        for step in steps {
            match step {
                Step::Accept(proposal) => {
                    self.nodes[n].directory.accepted = Some(proposal.clone());
                    if let State::Forming(forming) = &mut self.nodes[n].state {
                        forming.on_accepted(proposal);
                    }
                }
                Step::Formed(proposal) => {
                    self.trace(|| format!("n{} belongs to a new cluster", n + 1));
                    if self.nodes[n].address.is_alone {
                        self.nodes[n].state = State::WrongCluster(proposal.cluster);
                        return;
                    }
                    return self.join(n, &proposal);
                }
                Step::Ask(address) => {
                    let Some(to) = self.at(&address) else { continue };
                    let newcomer = self.member(n);
                    self.send_datagram(n, to, move |world| world.on_asked(n, to, newcomer));
                }
                Step::Several(_) | Step::Conflict(_) => {}
            }
        }
    }

    /// A node asks for admission. Every second one needs a join token, which its operator creates. Some are replicas.
    fn on_asked(&mut self, from: usize, n: usize, newcomer: Member) {
        let Some((cluster, incarnation)) = self.nodes[n].directory.cluster else { return };
        let Some(replica) = self.replica(n) else { return };
        let Some(at) = replica.agreement().time(self.nodes[n].clock.now(self.time)) else { return };
        let members = replica.members(RECORDS);
        if replica.leader(RECORDS) != self.nodes[n].directory.id {
            return;
        }
        let id = newcomer.id;
        if members.get(id).is_some() {
            return self.send_datagram(n, from, move |world| world.on_admitted(from, cluster, incarnation));
        }
        let is_up = |id: u64| self.node_of(id).is_some_and(|other| self.links[n][other].up);
        let Ok(changes): Result<Vec<MemberChange>, _> = admit(members, &newcomer, is_up) else { return };
        let is_replica = from >= self.options.nodes as usize && id.is_multiple_of(5);
        let admission = Joining { token: id.is_multiple_of(2).then_some(id), at, replica: is_replica };
        let client = Caller::default();
        let event = match members.tokens().judge(&admission) {
            Ok(()) => ReplicaEvent::Admit { changes, newcomer, admission, client },
            Err(Invalid::Unknown) => {
                let key = TokenKey([0; 32]);
                let expires = ScheduleTime(at.0 + TOKEN_VALID);
                let token = JoinToken { id, key, expires, once: true, replica: is_replica, uses: 0 };
                ReplicaEvent::Token { step: TokenStep::Create { token, at }, client }
            }
            Err(_) => ReplicaEvent::Token { step: TokenStep::Revoke(id), client },
        };
        self.control(n, Control::Event(event));
    }

    fn on_admitted(&mut self, n: usize, cluster: ClusterId, incarnation: Incarnation) {
        let node = &mut self.nodes[n];
        if !matches!(node.state, State::Forming(_)) {
            return;
        }
        node.directory.cluster = Some((cluster, incarnation));
        node.epoch += 1;
        let replaces = node.directory.replaces;
        self.trace(|| format!("n{} is admitted", n + 1));
        self.reach_if(&[(true, "admitted"), (replaces, "K20")]);
        self.open(n, true);
    }
}
