//! Restores a backup into the cluster that it was made of, while nodes crash. In the end all groups have it, or none.
//!
//! This happens after the judgement, because the judge does not know changes of the state without operations.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use base::{Incarnation, ShardId};
use queue::QueueMachine;
use replica::leadership::RECORDS;
use replica::restores::renew;
use replica::{Members, RestoreId, RestoreStep, Restores};
use storage::checkpoint::MemoryCheckpoint;

use crate::checkpoint::copy_of;
use crate::process::{Caller, Control, Node, Replica, ReplicaEvent, State};
use crate::run::drain;
use crate::world::World;

/// Interval between checks of a restore and requests for its next step, µs.
const POLL_INTERVAL: u64 = 500_000;

/// Maximum time of each phase of a restore, µs.
const PHASE_MAX: u64 = 60_000_000;

/// Name of a staged backup in messages. In the server it is a path.
pub(crate) const IN_MEMORY: &str = "memory";

impl World {
    /// Copies the durable checkpoints of a leader as a backup.
    pub(crate) fn back_up(&mut self) {
        let Some(n) = self.leader(RECORDS) else { return };
        let parts = self.nodes[n].directory.checkpoints.iter();
        self.backup = parts.map(|(shard, file)| Some((*shard, copy_of(file.durable().0).ok()?))).collect();
    }

    /// Replaces the state of shards that have committed a restore. A node without the backup requests a snapshot.
    pub(crate) fn swap(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let State::Running(process) = &mut node.state else { return };
        for swap in std::mem::take(&mut process.node.runner.effects.swaps) {
            if node.directory.staged.get(&swap.shard).is_some_and(|(id, _)| *id == swap.id) {
                process.node.runner.swap(swap, PathBuf::from(IN_MEMORY), &mut process.jobs);
            } else {
                process.node.runner.replica.ask_for_snapshot(swap.shard);
            }
        }
    }

    /// Deletes staged backups that a node does not need any more.
    pub(crate) fn forget_staged(&mut self, n: usize) {
        let node = &mut self.nodes[n];
        let State::Running(process) = &node.state else { return };
        let restores = |shard| process.node.runner.replica.members(shard).restores();
        node.directory.staged.retain(|shard, (id, _)| restores(RECORDS).needs(*id, restores(*shard)));
    }

    /// Requests a step until a phase is complete, while the power of nodes fails. Returns false after the maximum time.
    fn until(&mut self, step: Option<RestoreStep>, is_complete: impl Fn(&World) -> bool) -> bool {
        let end = self.time + PHASE_MAX;
        while self.violation.is_none() && self.time < end && !is_complete(self) {
            // The request can be lost, and a repeated one has no effect.
            if let Some((step, leader)) = step.zip(self.leader(RECORDS)) {
                let event = ReplicaEvent::Restore { shard: RECORDS, step, client: Caller::default() };
                self.control(leader, Control::Event(event));
            }
            let is_down = |node: &Node| matches!(node.state, State::Down) && node.directory.cluster.is_some();
            if !self.nodes.iter().any(is_down) && self.rng.one_in(16) {
                self.inject("lose some nothing|any");
            }
            let look = self.time + self.rng.below(POLL_INTERVAL);
            self.run_until(look);
        }
        self.time < end
    }

    /// Restores the backup, and lets workers finish its tasks.
    pub(crate) fn restore_backup(&mut self) {
        let Some(backup) = self.backup.take() else { return };
        let incarnation = Incarnation(self.rng.next_u64().max(1));
        self.trace(|| "a backup is restored".into());
        // The export has ended all requests.
        self.start_clients();
        let restores = |world: &World| -> Option<Restores> {
            world.leading(RECORDS).map(|leader| *leader.members(RECORDS).restores())
        };
        let begun = |world: &World| {
            let first = restores(world)?;
            first.last.filter(|last| first.pending && last.incarnation == incarnation)
        };
        let has_begun = self.until(Some(RestoreStep::Begin(incarnation)), |world| begun(world).is_some());
        let Some(id) = begun(self).filter(|_| has_begun) else {
            return self.violate("L4", "a restore did not begin");
        };
        // Sometimes the operator aborts the restore, or cannot reach a node.
        let mut commits = !self.rng.one_in(4);
        for n in 0..self.nodes.len() {
            let wait = self.time + self.rng.below(POLL_INTERVAL);
            self.until(None, |world| world.time >= wait);
            commits &= self.stage_on(n, id, &backup);
        }
        let step = if commits { RestoreStep::Commit(id) } else { RestoreStep::Abort(id) };
        if !self.until(Some(step), |world| restores(world).is_some_and(|all| all.last == Some(id) && !all.pending)) {
            return self.violate("L4", "a restore was not decided");
        }
        if !self.until(None, |world| world.restored(id).len() == 1) {
            return self.violate("L4", "some groups have the restored backup, others do not");
        }
        if !commits && self.restored(id).contains(&true) {
            return self.violate("S2", "an aborted restore has taken effect");
        }
        self.reach(if commits { "restored" } else { "restore-aborted" });
        drain(self);
    }

    /// Stages a backup on a node. Returns false if the node has a vote and is not running.
    fn stage_on(&mut self, n: usize, id: RestoreId, backup: &BTreeMap<ShardId, MemoryCheckpoint>) -> bool {
        let me = self.nodes[n].directory.id;
        if self.nodes[n].process().is_none() {
            return !self.shards().any(|shard| self.group(shard).is_none_or(|group| group.voters.contains(&me)));
        }
        for (shard, saved) in backup {
            let mut part = copy_of(saved).expect("rows in memory can be copied");
            renew::<QueueMachine>(&mut part, IN_MEMORY, &Members::default(), id.incarnation)
                .expect("a backup can be staged");
            self.nodes[n].directory.staged.insert(*shard, (id, part));
        }
        true
    }

    /// Whether the groups of running members have completed this restore. Both values if they differ.
    fn restored(&self, id: RestoreId) -> BTreeSet<bool> {
        let is_member = |n: &usize| self.members(*n).is_some_and(|all| all.get(self.nodes[*n].directory.id).is_some());
        let members = (0..self.nodes.len()).filter(is_member).filter_map(|n| self.replica(n));
        let done = |(member, shard): (&Replica, ShardId)| member.members(shard).restores().done == Some(id);
        members.flat_map(|member| self.shards().map(move |shard| (member, shard))).map(done).collect()
    }
}
