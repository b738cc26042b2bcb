//! The nemesis: the faults that hit the cluster while it works, and their repair. A fault is a line of a scenario, as
//! in [`crate::script`]. Its words can have alternatives, `kill|lose`, and ranges, `1..30s`.

use base::rng::SplitMix;
use history::record::{Event, Line};
use replica::leadership::RECORDS;
use replica::{Configuration, MemberChange};

use crate::directory::{Directory, WrittenLog};
use crate::options::FAULTS;
use crate::process::{Control, ReplicaEvent, Slowdown, State};
use crate::random::log_uniform;
use crate::world::World;

/// Interval of the periodic work of nodes and operators, µs.
const HOUSEKEEPING: u64 = 2_000_000;

/// Time from the damage of a node's data until an operator replaces it, µs.
const DAMAGED_MAX: u64 = 10_000_000;

/// Draws one of the alternatives of a word, and a number from its range.
fn draw(rng: &mut SplitMix, word: &str) -> String {
    let all: Vec<&str> = word.split('|').collect();
    let word = all[rng.below(all.len() as u64) as usize];
    let Some((low, high)) = word.split_once("..") else { return word.into() };
    let unit = high.trim_start_matches(|character: char| character.is_ascii_digit());
    let [low, high] = [low, &high[..high.len() - unit.len()]].map(|number| number.parse().expect("it is a number"));
    format!("{}{unit}", log_uniform(rng, low, high))
}

impl World {
    /// Plans the next fault of a kind.
    pub(crate) fn plan_fault(&mut self, kind: usize) {
        let mean = self.options.faults[kind];
        let delay = self.faults.rng.below(mean * 2_000 + 1) + 1_000;
        self.after(delay, move |world| {
            if mean > 0 && !world.quiet {
                world.inject(FAULTS[kind].line);
                world.plan_fault(kind);
            }
        });
    }

    /// Performs a line, whose words are drawn for each node.
    pub(crate) fn inject(&mut self, line: &str) {
        let words: Vec<&str> = line.split(' ').collect();
        let nodes = draw(&mut self.faults.rng, words[1]);
        for n in self.nodes_of(&nodes) {
            let drawn: Vec<String> = words.iter().map(|word| draw(&mut self.faults.rng, word)).collect();
            let mut words: Vec<&str> = drawn.iter().map(String::as_str).collect();
            let name = self.nodes[n].name.clone();
            words[1] = &name;
            let what = words.join(" ");
            self.trace(|| what.clone());
            // The fault may be impossible at the moment.
            if self.perform(n, &words).is_ok() {
                self.reach(words[0]);
                self.lines.push(Line::Fault(Event { t: self.time, what }));
            }
        }
    }

    /// The damage rule: in every shard, a majority of the voters must be undamaged and have all committed entries and
    /// all entries of this node, which a leader may count soon. A voter counts as damaged if it is down for good, is
    /// being removed, or has not caught up since its damage. A learner can get a vote before its leader notices it.
    pub(crate) fn may_damage(&self, n: usize) -> bool {
        let Some(members) = self.leader(RECORDS).and_then(|leader| self.members(leader)) else { return false };
        let me = self.nodes[n].directory.id;
        self.shards().all(|shard| {
            let Some(group) = self.group(shard).filter(|_| self.leader(shard) != Some(n)) else { return false };
            let own = self.nodes[n].directory.written.get(&shard).and_then(WrittenLog::last_durable);
            let is_sound = |id: &&u64| {
                let directory = self.node_of(**id).map(|other| &self.nodes[other].directory);
                let directory = directory.filter(|directory| directory.is_intact());
                let written = directory.and_then(|directory| directory.written.get(&shard));
                let has_own = |written: &WrittenLog| own.is_none_or(|(index, term)| written.has_durably(index, term));
                let leaves = members.was_removed(**id) || self.faults.leaving.contains(*id);
                **id != me && !leaves && written.is_some_and(|log| has_own(log) && self.observed.has_all(shard, log))
            };
            let votes_soon = group.learners.contains(&me);
            let sound = group.voters.iter().filter(is_sound).count();
            !group.is_changing() && 2 * sound > group.voters.len() + usize::from(votes_soon)
        })
    }

    /// The rule for a loss that the node notices, after which it never votes again: in every shard, the other voters
    /// have a majority and are undamaged. They may lack entries that only this node and one of them have.
    pub(crate) fn may_lose(&self, n: usize) -> bool {
        let is_sound = |id: &&u64| {
            let other = self.node_of(**id).filter(|other| *other != n).map(|other| &self.nodes[other].directory);
            other.is_some_and(Directory::is_intact)
        };
        let has_majority = |group: &Configuration| {
            let sound = group.voters.iter().filter(is_sound).count();
            !group.is_changing() && group.learners.is_empty() && sound > 1 && sound + 1 >= group.voters.len()
        };
        self.faults.leaving.is_empty() && self.shards().all(|shard| self.group(shard).is_some_and(has_majority))
    }

    /// Whether a node votes, and the other voters of every group have a majority without it: they are running,
    /// connected to the leader and undamaged. Groups may not have followed group 0 yet.
    pub(crate) fn can_spare(&self, n: usize) -> bool {
        let Some(leader) = self.leader(RECORDS) else { return false };
        let id = self.nodes[n].directory.id;
        let replica = self.replica(leader).expect("it leads");
        let is_near = |voter: &&u64| {
            let is_up = |n: usize| n == leader || (self.nodes[n].process().is_some() && self.links[leader][n].up);
            self.node_of(**voter).is_some_and(|n| {
                is_up(n) && self.nodes[n].directory.damaged.is_none() && self.nodes[n].directory.wrong.is_empty()
            })
        };
        let voters = |shard| &replica.members(shard).configuration.voters;
        voters(RECORDS).contains(&id)
            && self.shards().all(|shard| {
                let rest = || voters(shard).iter().filter(|voter| **voter != id);
                2 * rest().filter(is_near).count() > rest().count()
            })
    }

    // Repair.

    /// Starts the next process of a node some time after the end of the last one, except in scenarios. Sometimes the
    /// power fails soon after that start: data that the process has found may be lost then.
    pub(crate) fn supervise(&mut self, n: usize) {
        let id = self.nodes[n].directory.id;
        if self.is_scripted || self.leading(RECORDS).is_some_and(|leader| leader.members(RECORDS).was_removed(id)) {
            return;
        }
        let rng = &mut self.faults.rng;
        let storms = !self.quiet;
        let mut delay = 10_000 + rng.below(self.options.restart_ms.max(1) * 1_000);
        match rng.below(10) {
            0..3 if storms => delay += log_uniform(rng, 1_000_000, 200_000_000),
            3..5 => self.nodes[n].fails_at_save = storms,
            5..7 => {
                let soon = delay + rng.below(1_000 * self.options.checkpoint_ms);
                self.after(soon, move |world| world.fail_power(n));
            }
            _ => {}
        }
        self.after(delay, move |world| world.start(n));
    }

    pub(crate) fn fail_power(&mut self, n: usize) {
        if !self.quiet {
            let line = "lose NODE nothing|prefix|suffix|any|everything";
            self.inject(&line.replace("NODE", &self.nodes[n].name.clone()));
        }
    }

    /// Performs the periodic work of nodes and operators: nodes look for members. Operators decide disputes, remove
    /// members, and empty the data directories of removed and damaged nodes.
    pub(crate) fn housekeeping(&mut self) {
        self.find_members();
        self.decide_disputes();
        if let Some(leader) = self.leader(RECORDS) {
            for id in self.faults.leaving.clone() {
                self.remove(leader, id);
            }
            for n in 0..self.nodes.len() {
                let Directory { id, damaged, .. } = self.nodes[n].directory;
                if damaged.is_some_and(|since| self.time > since + DAMAGED_MAX) && self.may_damage(n) {
                    self.empty(n);
                    self.after(1_000_000, move |world| world.start(n));
                } else if self.members(leader).is_some_and(|members| members.was_removed(id)) {
                    self.empty(n);
                }
            }
        }
        self.after(HOUSEKEEPING, World::housekeeping);
    }

    /// Takes the next step to remove a member: it loses its vote in all groups first.
    pub(crate) fn remove(&mut self, leader: usize, id: u64) {
        let replica = self.replica(leader).expect("it leads");
        let votes = |shard| replica.members(shard).configuration.voters.contains(&id);
        let change = if replica.members(RECORDS).get(id).is_none() {
            self.faults.leaving.remove(&id);
            return;
        } else if votes(RECORDS) {
            MemberChange::AddLearner(id)
        } else if self.shards().any(votes) {
            return;
        } else {
            MemberChange::Remove(id)
        };
        let change = ReplicaEvent::Change { shard: RECORDS, changes: vec![change], records: Vec::new(), client: None };
        self.control(leader, Control::Event(change));
    }

    /// Replaces the disk of a node with an empty one. The node keeps its name.
    pub(crate) fn empty(&mut self, n: usize) {
        self.kill(n);
        let node = &mut self.nodes[n];
        let lost =
            std::mem::replace(&mut node.directory, Directory { replaces: true, ..Directory::new(&mut self.rng) });
        self.observed.lost_logs.insert(lost.id, lost.written);
        node.address.begin_anew(false);
    }

    /// Ends all faults after the last pause or hang. From then on clients only finish their work.
    pub(crate) fn heal(&mut self) {
        self.quiet = true;
        self.run_until(self.nodes.iter().map(|node| node.paused_until.max(node.hung_until)).max().unwrap_or_default());
        self.healed = Some(self.time);
        self.is_scripted = false;
        self.trace(|| "all faults are healed".into());
        self.repair();
    }

    /// Repairs network, disks and clocks, and restarts all members.
    pub(crate) fn repair(&mut self) {
        self.links.iter_mut().flatten().for_each(|link| (link.blocked_until, link.refused_until) = (0, 0));
        self.options.jitter_us = self.options.jitter_us.min(2_000);
        self.options.spike = 0;
        self.options.disable("messages");
        for n in 0..self.nodes.len() {
            let node = &mut self.nodes[n];
            let mut disk = node.directory.disk.state();
            disk.syncs_left = None;
            disk.writes_left = None;
            disk.is_full = false;
            drop(disk);
            node.clock.jumped = 0;
            node.slow = Slowdown::default();
            node.slow_disk = Slowdown::default();
            node.dies_at = String::new();
            node.fails_at_save = false;
            let is_member = self.nodes[n].directory.cluster.is_some() || n < self.options.nodes as usize;
            if is_member && matches!(self.nodes[n].state, State::Down) {
                self.after(1_000 * (1 + n as u64), move |world| world.start(n));
            }
        }
    }
}
