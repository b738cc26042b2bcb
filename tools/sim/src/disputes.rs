//! Replicas with a wrong state, the operator who decides their disputes, and the properties H2 to H4.
//!
//! A wrong state has another digest, and is otherwise right. Snapshots carry it like any difference, and
//! the judge can still check all responses. A run without `diverge_ms` draws no random number for any of this.

use std::collections::BTreeSet;

use base::ShardId;
use base::machine::{ShardInfo, StateMachine};
use base::rows::{Changes, Row, Value};
use queue::QueueMachine;
use replica::Reply;
use replica::disputes::Record;
use storage::checkpoint::Checkpoint;

use crate::disk::Survival;
use crate::world::World;
use crate::wrong_states::{Cause, Wrong};

/// Time after which the operator trusts an intact member, µs. After twice as long, any member will do.
const OPERATOR_AFTER: u64 = 20_000_000;

/// Maximum time from the heal until all members have one state, µs.
const AGREEMENT_MAX: u64 = 180_000_000;

/// The verification of a party's rows ends in one of this number of ticks.
const VERIFIED_ONE_IN: u64 = 20;

impl World {
    /// Plans the next wrong state. Often another node fails with it, because a majority would decide at once.
    pub(crate) fn plan_divergence(&mut self) {
        if self.options.diverge_ms == 0 || self.quiet {
            return;
        }
        let delay = self.faults.rng.below(self.options.diverge_ms * 2_000) + 1_000;
        self.after(delay, |world| {
            if !world.quiet && world.may_diverge() {
                world.inject("diverge some hidden|hidden|lost-row");
                if !world.faults.rng.one_in(3) {
                    world.inject("kill|cut some 1..30s");
                }
            }
            world.plan_divergence();
        });
    }

    /// Whether all data is intact, all earlier disputes have ended, and each shard has another voter to compare with.
    fn may_diverge(&self) -> bool {
        let is_clean = |record: &Record| !record.is_in_doubt() && record.overruled.is_empty();
        let are_intact = self.nodes.iter().map(|node| &node.directory).all(|directory| {
            directory.is_intact() && directory.rotten.is_empty() && directory.records.values().all(is_clean)
        });
        let has_two = |shard| {
            self.group(shard).is_some_and(|group| group.voters.iter().filter_map(|id| self.node_of(*id)).count() > 1)
        };
        are_intact && self.faults.leaving.is_empty() && self.shards().all(has_two)
    }

    /// Changes the digest in a node's checkpoint while its machine is off.
    pub(crate) fn diverge(&mut self, n: usize, cause: &str) -> Result<(), String> {
        let cause = match cause {
            "hidden" => Cause::Hidden,
            "lost-row" => Cause::LostRow,
            other => return Err(format!("unknown cause {other}")),
        };
        self.lose_power(n, Survival::Everything);
        self.after(1_000_000, move |world| world.start(n));
        let shard = ShardId(self.faults.rng.below(self.options.shards) as u16);
        let checkpoint = self.nodes[n].directory.checkpoint(shard);
        let changes = other_digest(checkpoint).ok_or("its checkpoint has no digest")?;
        checkpoint.change_unnoticed(&changes);
        self.mark_wrong(n, shard, cause);
        Ok(())
    }

    fn mark_wrong(&mut self, n: usize, shard: ShardId, cause: Cause) {
        let directory = &mut self.nodes[n].directory;
        directory.wrong.insert(shard, Wrong { cause, opponent: None });
        self.divergences.members.insert((shard, directory.id));
    }

    /// Returns the shards that the driver of a running node counts as damaged.
    pub(crate) fn damaged(&self, n: usize) -> BTreeSet<ShardId> {
        let directory = &self.nodes[n].directory;
        let found = directory.wrong.iter().filter(|(_, wrong)| wrong.cause == Cause::Found).map(|(shard, _)| *shard);
        let outvoted = self.records(n).filter(|(_, record)| record.outvoted_at.is_some()).map(|(shard, _)| shard);
        directory.rotten.iter().copied().chain(found).chain(outvoted).collect()
    }

    fn records(&self, n: usize) -> impl Iterator<Item = (ShardId, &Record)> {
        self.replica(n).into_iter().flat_map(|replica| replica.records())
    }

    fn disputed(&self, n: usize) -> Vec<ShardId> {
        self.records(n).filter(|(_, record)| record.is_disputed()).map(|(shard, _)| shard).collect()
    }

    fn is_wrong(&self, n: usize, shard: ShardId) -> bool {
        self.nodes[n].directory.wrong.contains_key(&shard)
    }

    /// Whether the member `id` has the right state of a shard, and is a voter for the node `n`.
    fn is_intact_voter(&self, n: usize, shard: ShardId, id: u64) -> bool {
        let votes = self.replica(n).is_some_and(|replica| replica.members(shard).configuration.voters.contains(&id));
        let is_outvoted = |other: usize| self.nodes[other].directory.records.get(&shard)?.outvoted_at;
        votes && self.node_of(id).is_some_and(|other| !self.is_wrong(other, shard) && is_outvoted(other).is_none())
    }

    /// Lets a party verify its rows. Call it with every tick.
    pub(crate) fn verify_disputed(&mut self, n: usize) {
        for shard in self.disputed(n) {
            if let Some(wrong) = self.nodes[n].directory.wrong.get_mut(&shard)
                && wrong.cause == Cause::LostRow
                && self.rng.one_in(VERIFIED_ONE_IN)
            {
                wrong.cause = Cause::Found;
                self.reach("dispute-verified");
            }
        }
    }

    /// Notes what the changes of members in a turn mean for the node's wrong states.
    pub(crate) fn follow_wrong(&mut self, n: usize) {
        for shard in self.nodes[n].directory.wrong.keys().copied().collect::<Vec<_>>() {
            let voters = &self.replica(n).expect("it is running").members(shard).configuration.voters;
            if !voters.is_empty() && !voters.iter().any(|id| self.is_intact_voter(n, shard, *id)) {
                self.divergences.overrun.insert(shard);
            }
            let opponent = self.nodes[n].directory.wrong[&shard].opponent;
            let opponent = opponent.filter(|id| self.is_intact_voter(n, shard, *id));
            self.nodes[n].directory.wrong.entry(shard).and_modify(|wrong| wrong.opponent = opponent);
        }
    }

    /// Saves a record. H2: equal members have no dispute, and the right state is not outvoted.
    pub(crate) fn save_record(&mut self, n: usize, shard: ShardId, record: &Record) {
        self.trace(|| format!("n{} saves {record:?} of shard {shard}", n + 1));
        let directory = &mut self.nodes[n].directory;
        let (me, before) = (directory.id, directory.records.insert(shard, record.clone()).unwrap_or_default());
        let was_wrong = |id: &u64| self.divergences.members.contains(&(shard, *id));
        let is_outvoted = record.outvoted_at.is_some() && before.outvoted_at.is_none();
        if !was_wrong(&me) && !record.opponents.keys().all(was_wrong) {
            self.violate("H2", format!("n{} has a dispute with an equal member in shard {shard}", n + 1));
        } else if is_outvoted && !self.is_wrong(n, shard) && !self.divergences.overrun.contains(&shard) {
            self.violate("H2", format!("n{} is outvoted with the right state of shard {shard}", n + 1));
        }
        let opponent = record.opponents.keys().copied().find(|id| self.is_intact_voter(n, shard, *id));
        self.nodes[n].directory.wrong.entry(shard).and_modify(|wrong| wrong.opponent = wrong.opponent.or(opponent));
        let is_disputed = record.is_disputed() && !before.is_disputed();
        let is_copy = is_disputed && record.copy_of.is_some();
        self.reach_if(&[(is_disputed, "dispute"), (is_copy, "dispute-copy"), (is_outvoted, "outvoted")]);
    }

    /// H3: a wrong member that knows of its dispute with an intact voter sends neither a reply nor a snapshot.
    fn check_silent(&mut self, n: usize, shard: ShardId, what: &str) {
        let has_opponent = self.nodes[n].directory.wrong.get(&shard).is_some_and(|wrong| wrong.opponent.is_some());
        if has_opponent && !self.divergences.overrun.contains(&shard) {
            self.violate("H3", format!("n{} sends {what} from the wrong state of shard {shard} in a dispute", n + 1));
        }
    }

    /// H3: see above. Entries about members have no outcomes, and do not depend on the state.
    pub(crate) fn check_undisputed(&mut self, n: usize, reply: &Reply<QueueMachine>) {
        match reply {
            Reply::Applied { position, outcomes } if !outcomes.is_empty() => {
                self.check_silent(n, position.shard, "an outcome");
            }
            Reply::Answered { position, .. } => self.check_silent(n, position.shard, "an answer"),
            _ => {}
        }
    }

    /// Verifies a checkpoint for a snapshot. Returns false if a row has vanished.
    pub(crate) fn may_copy(&mut self, n: usize, shard: ShardId) -> bool {
        self.check_silent(n, shard, "a snapshot");
        let directory = &mut self.nodes[n].directory;
        let Some(wrong) = directory.wrong.get_mut(&shard) else { return true };
        if wrong.cause != Cause::Hidden {
            wrong.cause = Cause::Found;
            return false;
        }
        let info = ShardInfo { shard, incarnation: self.observed.incarnation.unwrap_or_default() };
        let machine = QueueMachine::restore(info, &mut *directory.checkpoint(shard).rows());
        self.divergences.snapshots.insert((shard, machine.expect("rows in memory can be read").digest()));
        true
    }

    /// Notes that a snapshot with this digest has replaced a node's checkpoint.
    pub(crate) fn on_copied(&mut self, n: usize, shard: ShardId, digest: Option<u64>) {
        if self.divergences.snapshots.contains(&(shard, digest)) {
            self.mark_wrong(n, shard, Cause::Hidden);
            self.reach("wrong-copied");
        } else if self.nodes[n].directory.wrong.remove(&shard).is_some() {
            self.reach("wrong-replaced");
        }
    }

    /// Decides a node's disputes for it.
    pub(crate) fn trust(&mut self, n: usize) -> Result<(), String> {
        let shards = self.disputed(n);
        let process = self.nodes[n].process_mut().filter(|_| !shards.is_empty()).ok_or("it has no dispute")?;
        process.node.trust(&shards).map_err(|why| format!("{why:?}"))?;
        self.trace(|| format!("n{} is trusted in {shards:?}", n + 1));
        let wrong = &self.nodes[n].directory.wrong;
        self.divergences.overrun.extend(shards.iter().filter(|shard| wrong.contains_key(shard)));
        self.reach("dispute-trusted");
        self.wake(n);
        Ok(())
    }

    /// Acts as the operator, if a dispute has stopped a shard for long.
    pub(crate) fn decide_disputes(&mut self) {
        self.remove_lost_voters();
        let is_party = |n: &usize| self.disputed(*n).iter().any(|shard| self.leader(*shard).is_none());
        let parties: Vec<usize> = self.running().into_iter().filter(is_party).collect();
        let since = self.divergences.disputed_since.unwrap_or(self.time);
        self.divergences.disputed_since = (!parties.is_empty() && !self.is_scripted).then_some(since);
        let is_desperate = self.healed.is_some_and(|healed| self.time > since.max(healed) + 2 * OPERATOR_AFTER);
        for n in parties {
            let may_trust = self.nodes[n].directory.wrong.is_empty() || is_desperate;
            if self.time > since + OPERATOR_AFTER && may_trust && self.trust(n).is_ok() {
                self.divergences.disputed_since = None;
                return;
            }
        }
    }

    /// After the heal, removes the lost voters for whose votes a learner waits. Its dispute stops no shard.
    fn remove_lost_voters(&mut self) {
        for n in self.running().into_iter().filter(|_| self.healed.is_some()).collect::<Vec<_>>() {
            let groups = self.disputed(n).into_iter().filter_map(|shard| self.group(shard));
            let waiting = groups.filter(|group| group.learners.contains(&self.nodes[n].directory.id));
            let lost = waiting.flat_map(|group| &group.voters).copied().find(|id| self.node_of(*id).is_none());
            self.faults.leaving.extend(lost);
        }
    }

    /// H4: after the heal, all members get one state and serve it.
    pub(crate) fn await_agreement(&mut self) {
        let agrees = |world: &World, shard| {
            let Some((leader, group)) = world.leader(shard).zip(world.group(shard)) else { return false };
            // A damaged member waits for its rebuild while the others cannot spare it.
            let lacks_voter = group.voters.iter().any(|id| world.node_of(*id).is_none());
            let may_wait = |n: &usize| lacks_voter && world.damaged(*n).contains(&shard);
            group.members().into_iter().filter_map(|id| world.node_of(id)).filter(|n| !may_wait(n)).all(|n| {
                let is_in_doubt = world.records(n).any(|(_, record)| record.is_in_doubt());
                world.replica(n).is_none()
                    || (!is_in_doubt && world.is_wrong(n, shard) == world.is_wrong(leader, shard))
            })
        };
        let is_over = |world: &World| world.shards().all(|shard| agrees(world, shard));
        if !self.divergences.members.is_empty() && !self.wait(AGREEMENT_MAX, 500_000, is_over) {
            self.violate("H4", "the members still differ after the heal");
        }
        self.reach_if(&[(!self.divergences.overrun.is_empty(), "wrong-overrun")]);
    }
}

/// Returns the change that flips a bit of the digest in a checkpoint, if that has one.
fn other_digest(checkpoint: &mut dyn Checkpoint) -> Option<Changes> {
    let (table, definition) = (0..).zip(queue::schema().tables).find(|(_, table)| table.name == "shard")?;
    let mut changes = None;
    let mut change = |slice, key, row: Row<'_>| {
        let (mut reader, mut values) = (row.reader(), Vec::new());
        while !reader.is_empty() {
            values.push(reader.value()?);
        }
        if let Some(Value::Int(digest)) = values.get_mut(definition.column("digest")) {
            *digest ^= 1;
            let changes: &mut Changes = changes.get_or_insert_default();
            changes.put(table, slice, key, |row| values.iter().for_each(|value| row.value(*value)));
        }
        Ok(())
    };
    checkpoint.rows().for_each(table, &mut change).expect("rows in memory can be read");
    changes
}
