//! Illnesses of nodes that keep running, and the reports from which the others learn of them. `replica` decides what
//! to do about them.

use base::{Millis, ShardId};
use replica::leadership::RECORDS;
use replica::triage::{Condition, HUNG_AFTER, Vitals};
use storage::disk::Disk;

use crate::disk::Survival;
use crate::process::Control;
use crate::world::World;

/// Longest time between two reports of a node.
pub(crate) const REPORT_INTERVAL: Millis = Millis(5_000);

/// Minimum number of voters that can outvote a wrong clock.
const VOTERS_MIN: usize = 3;

impl World {
    /// What the driver of a node knows at a tick.
    pub(crate) fn condition(&self, n: usize) -> Condition {
        let present = (0..self.nodes.len()).filter(|other| self.links[n][*other].up && self.links[*other][n].up);
        Condition {
            present: present.map(|other| self.nodes[other].directory.id).collect(),
            damaged: self.damaged(n),
            ..Condition::default()
        }
    }

    /// The flags that a node would report now.
    fn flags(&mut self, n: usize) -> Vitals {
        let disk = self.process(n).node.disk();
        let is_damaged = !self.damaged(n).is_empty();
        Vitals { is_slow: disk.is_slow, is_hung: disk.is_hung(), is_damaged, ..Vitals::default() }
    }

    /// Sends a node's report to all others, after the interval or a change.
    pub(crate) fn report_if_due(&mut self, n: usize) {
        let (flags, time, has_news) = (self.flags(n), self.time, self.process(n).node.take_news());
        let reported = &mut self.process(n).reported;
        if has_news || reported.0 != flags || time >= reported.1 {
            *reported = (flags, time + 1_000 * REPORT_INTERVAL.0);
            self.reach_if(&[(flags.is_hung, "reported-hung"), (flags.is_slow, "reported-slow")]);
            (0..self.nodes.len()).for_each(|other| self.report(n, other));
        }
    }

    /// Sends a node's report to another one, if it has a connection.
    pub(crate) fn report(&mut self, from: usize, to: usize) {
        let wall = self.nodes[from].clock.now(self.time).wall;
        let vitals = Vitals { wall, sync: self.process(from).node.disk().sync, ..self.flags(from) };
        let (id, testimonies) = (self.nodes[from].directory.id, self.process(from).node.runner.replica.testimonies());
        self.send(from, to, move |world, by| {
            world.arrive(to, 0, move |world| {
                if world.connection(from, to) == Some(by) {
                    let at = world.nodes[to].clock.now(world.time).mono;
                    world.control(to, Control::Reported(id, at, vitals, testimonies));
                }
            });
        });
    }

    /// H1: a node whose disk has hung for long, while the node itself ran, says so.
    pub(crate) fn check_hung(&mut self, n: usize) {
        let (time, node) = (self.time, &self.nodes[n]);
        let since = node.process().and_then(|process| process.logging_since).map(|since| since.max(node.paused_until));
        let is_long = since.is_some_and(|since| time > since + 2_000 * HUNG_AFTER.0);
        if is_long && !self.flags(n).is_hung {
            self.violate("H1", format!("n{} counts as healthy, although its disk does not respond", n + 1));
        }
    }

    /// Sets the wall clock of a node ahead or back by far, for the rest of the storm. Only one node of a run gets such
    /// a clock, and only among enough voters.
    pub(crate) fn set_wrong_clock(&mut self, n: usize, ms: i64) -> Result<(), String> {
        let has_enough = |shard| self.group(shard).is_some_and(|group| group.voters.len() >= VOTERS_MIN);
        let is_outvoted = self.shards().all(has_enough) && self.faults.leaving.is_empty();
        if !is_outvoted || self.faults.wrong_clock.is_some_and(|other| other != n) {
            return Err("the other clocks could not outvote it".into());
        }
        self.faults.wrong_clock = Some(n);
        self.nodes[n].clock.jumped += ms;
        Ok(())
    }

    /// Whether all checkpoints are intact, and enough voters could replace one.
    pub(crate) fn may_rot(&self) -> bool {
        let are_intact =
            self.nodes.iter().all(|node| node.directory.rotten.is_empty() && node.directory.wrong.is_empty());
        are_intact && self.group(RECORDS).is_some_and(|group| group.voters.len() >= VOTERS_MIN)
    }

    /// Lets a node find that one of its checkpoints is damaged, if all others are intact.
    pub(crate) fn rot(&mut self, n: usize) -> Result<(), String> {
        if !self.may_rot() {
            return Err("no intact member could replace it".into());
        }
        let shard = ShardId(self.faults.rng.below(self.options.shards) as u16);
        self.nodes[n].directory.rotten.insert(shard);
        Ok(())
    }

    /// Shortens the last segment of a node's log, deletes it, or deletes all segments, while the machine is off.
    pub(crate) fn shorten(&mut self, n: usize, how: &str) -> Result<(), String> {
        if !["cut", "last", "all"].contains(&how) {
            return Err(format!("unknown way {how}"));
        }
        self.lose_power(n, Survival::Everything);
        self.after(1_000_000, move |world| world.start(n));
        let directory = &mut self.nodes[n].directory;
        let mut logs = directory.disk.lengths();
        logs.retain(|(name, length)| name.starts_with("wal-") && *length > 0);
        let (last, length) = logs.last().ok_or("it has no log")?;
        match how {
            "cut" => directory.disk.truncate(last, self.faults.rng.below(*length)),
            "last" => directory.disk.remove(last).expect("it exists"),
            _ => logs.iter().for_each(|(name, _)| directory.disk.remove(name).expect("it exists")),
        }
        directory.disk.sync_names().expect("it never fails");
        Ok(())
    }

    /// Gives a node whose log is incomplete a new identity, with which it asks for admission.
    pub(crate) fn replace_incomplete(&mut self, n: usize) {
        let directory = &self.nodes[n].directory;
        if directory.extent().missing(&directory.disk).is_ok_and(|missing| missing.is_some()) {
            self.reach("incomplete-log");
            self.empty(n);
        }
    }
}
