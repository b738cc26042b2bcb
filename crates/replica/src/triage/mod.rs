//! What a node does about its own illness and that of other members. Whatever is wrong with a minority, the others
//! carry on without it.
//!
//! | illness | the member | the others |
//! |---|---|---|
//! | slow disk | leaves the leadership to a faster majority | transfer no group to it |
//! | hung disk | the same; takes no entries, and refuses reads | the same; send it no entries |
//! | full disk | leaves the leadership to others, and refuses reads | the same |
//! | far more memory in use than others | leaves the leadership to others | accept new tasks |
//! | stalls on and off | leaves the leadership to a steady majority | transfer no group to it |
//! | wrong state, see [`crate::disputes`] | serves nothing, and counts as damaged | |
//! | damaged checkpoint | leaves the leadership to others, and requests a snapshot | transfer no group to it |
//!
//! Members learn about each other from [`Vitals`]. [`crate::time`] deals with wrong clocks.

mod disk;
mod rebuilds;

use std::collections::{BTreeMap, BTreeSet};

use base::machine::StateMachine;
use base::{Millis, ScheduleTime, ShardId};

pub use self::disk::{DiskHealth, HUNG_AFTER, SYNC_MAX};
use self::disk::{DiskWatch, SYNC_FAST};
use self::rebuilds::{Others, Rebuilds};
use crate::disputes::Testimony;
use crate::event::{Client, Now};
use crate::leadership::{Leadership, RECORDS, successor};
use crate::replica::Replica;

/// A disk is outpaced by disks that are more than this many times faster.
const OUTPACED_BY: u64 = 4;

/// Size of the entries that may wait behind a slow write of the log, in bytes. A follower ignores further ones.
const BACKLOG_BYTES_MAX: u64 = 32 << 20;

/// What a member tells the others about itself, at an interval and at each change of a flag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    /// Its wall clock.
    pub wall: ScheduleTime,
    /// See [`DiskHealth::sync`].
    pub sync: Option<Millis>,
    /// See [`DiskHealth::is_slow`].
    pub is_slow: bool,
    /// See [`DiskHealth::is_hung`].
    pub is_hung: bool,
    /// Its disk is full.
    pub is_full: bool,
    /// One of its checkpoints is damaged.
    pub is_damaged: bool,
    /// Its process stalls on and off.
    pub is_stalling: bool,
}

impl Vitals {
    fn can_store(&self) -> bool {
        !self.is_hung && !self.is_full
    }

    /// Returns whether the member's disk is hung or slow, or has just become far slower than one with `own_sync`.
    pub fn has_bad_disk(&self, own_sync: Option<Millis>) -> bool {
        let normal = SYNC_FAST.0.max(own_sync.unwrap_or_default().0.saturating_mul(OUTPACED_BY));
        self.is_hung || self.is_slow || self.sync.is_some_and(|sync| sync.0 > normal)
    }
}

/// What the driver knows about the node at a tick.
#[derive(Clone, Debug, Default)]
pub struct Condition {
    /// The other members with which it has connections in both directions.
    pub present: BTreeSet<u64>,
    /// Its disk has no space to spare for other members.
    pub is_low_on_space: bool,
    /// Its disk is full.
    pub is_full: bool,
    /// It has no memory to spare for ill members.
    pub is_low_on_memory: bool,
    /// It must free memory.
    pub is_short_of_memory: bool,
    /// Its memory is almost full, and a majority of the voters needs far less for the same state.
    pub is_bloated: bool,
    /// Its process stalls on and off.
    pub is_stalling: bool,
    /// The shards whose checkpoints are damaged.
    pub damaged: BTreeSet<ShardId>,
    /// Size of its checkpoints, in bytes.
    pub checkpoint_bytes: u64,
}

/// The write of the log that is in progress at a tick.
pub(crate) struct Backlog {
    /// See [`DiskHealth::waited`].
    pub(crate) waited: Millis,
    /// Size of the entries that wait behind it, in bytes.
    pub(crate) bytes: u64,
}

/// A node's knowledge of illnesses.
pub(crate) struct Triage {
    me: u64,
    /// Time after which a leader stops waiting for one write of its log.
    patience: Millis,
    /// The last report of each other member, however old.
    reports: BTreeMap<u64, Vitals>,
    disk: DiskWatch,
    rebuilds: Rebuilds,
}

impl Triage {
    pub(crate) fn new(me: u64, election_timeout: Millis) -> Triage {
        let patience = election_timeout.min(HUNG_AFTER);
        Triage { me, patience, reports: BTreeMap::new(), disk: DiskWatch::default(), rebuilds: Rebuilds::default() }
    }

    pub(crate) fn on_report(&mut self, member: u64, vitals: Vitals) {
        self.reports.insert(member, vitals);
    }

    pub(crate) fn on_sync(&mut self, took: Millis) {
        self.disk.on_sync(took);
    }

    pub(crate) fn disk(&self) -> DiskHealth {
        self.disk.health
    }

    fn reporting(&self, has: impl Fn(&Vitals) -> bool) -> BTreeSet<u64> {
        self.reports.iter().filter(|(_, vitals)| has(vitals)).map(|(id, _)| *id).collect()
    }

    /// Judges this node and the others, and acts on the result. Returns whether this node should give up the requests
    /// that wait for its disk, in the groups that it no longer leads.
    pub(crate) fn tick<S: StateMachine, C: Client>(
        &mut self,
        now: Now,
        condition: &Condition,
        backlog: &Backlog,
        testimonies: &BTreeMap<u64, Vec<Testimony>>,
        replica: &mut Replica<S, C>,
        leadership: &mut Leadership,
    ) -> bool {
        let members = replica.members(RECORDS);
        self.reports.retain(|id, _| !members.was_removed(*id));
        let reports = &self.reports;
        let sound = |id: u64| reports.get(&id).filter(|vitals| vitals.can_store() && condition.present.contains(&id));
        let others_suffice = members.configuration.is_majority(|id| sound(id).is_some());
        let is_outpaced = |own: Millis| {
            let is_faster = |vitals: &Vitals| vitals.sync.unwrap_or_default().0.saturating_mul(OUTPACED_BY) < own.0;
            others_suffice && members.configuration.is_majority(|id| sound(id).is_some_and(is_faster))
        };
        let lags_behind_majority = self.disk.health.sync.is_some_and(is_outpaced);
        // A slow disk does not recover because the members are gone with which it was compared.
        let stays_slow = self.disk.health.is_slow && !others_suffice;
        self.disk.tick(now.mono, backlog.waited, lags_behind_majority || stays_slow);
        let disk = self.disk.health;
        // Entries that are committed without this node show that the other disks still work.
        let holds_up = || replica.status().iter().any(|shard| shard.consensus.commit > shard.applied);
        let is_stuck = disk.waited >= self.patience && is_outpaced(disk.waited) && (disk.is_hung() || holds_up());

        let mut others = Others::default();
        for (id, vitals) in reports.keys().filter_map(|id| Some((*id, sound(*id)?))) {
            if vitals.is_damaged { &mut others.damaged } else { &mut others.intact }.insert(id);
        }
        let has_intact_voter = members.configuration.voters.iter().any(|id| others.intact.contains(id));
        let is_replaceable = has_intact_voter && (!condition.damaged.is_empty() || replica.is_blocked());
        let cannot_lead = condition.is_full || condition.is_bloated || is_stuck || is_replaceable;
        let are_steady = || members.configuration.is_majority(|id| sound(id).is_some_and(|other| !other.is_stalling));
        let is_slower = (disk.is_slow && lags_behind_majority) || (condition.is_stalling && are_steady());
        leadership.bar(cannot_lead || is_slower);
        let is_no_better = |other: &Vitals| (other.is_slow || other.is_stalling) && !cannot_lead;
        leadership.avoid(self.reporting(|other| other.is_damaged || other.is_hung || is_no_better(other)));

        let cannot_store = condition.is_full || disk.is_hung();
        let mut unable = self.reporting(|other| !other.can_store());
        unable.extend(cannot_store.then_some(self.me));
        replica.set_full(&unable);
        replica.step_back(cannot_store && others_suffice);
        replica.limit_spills(condition.is_low_on_space || condition.is_full);
        // The entries that an ill member lacks must not fill the memory of the others.
        let is_any_ill = self.reports.values().any(|other| other.is_hung || other.is_slow);
        replica.trim_logs(condition.is_short_of_memory || is_any_ill);
        let ill = self.reporting(|other| other.has_bad_disk(disk.sync));
        if condition.is_low_on_memory && !ill.is_empty() {
            replica.keep_no_log_for(&ill);
        }
        let rebuilding = self.rebuild(now, condition, &others, testimonies, replica);
        let is_flooded = backlog.bytes >= BACKLOG_BYTES_MAX;
        replica.set_congested(disk.is_hung() || is_flooded, &rebuilding);
        is_stuck || (disk.is_hung() && others_suffice)
    }

    /// Returns the shards that want a snapshot.
    fn rebuild<S: StateMachine, C: Client>(
        &mut self,
        now: Now,
        condition: &Condition,
        others: &Others,
        testimonies: &BTreeMap<u64, Vec<Testimony>>,
        replica: &mut Replica<S, C>,
    ) -> BTreeSet<ShardId> {
        let mut rebuilding = BTreeSet::new();
        self.rebuilds.retain(&condition.damaged);
        for shard in replica.shards() {
            let leader = replica.leader(shard);
            // Damage in another shard must not keep the winner of a dispute from leading and rebuilding this one.
            let has_lost = condition.damaged.contains(&shard) && replica.shard(shard).record().is_in_doubt();
            let is_right = |id: &u64| {
                let theirs = testimonies.get(id).and_then(|all| all.get(usize::from(shard.0)));
                theirs.is_some_and(|theirs| !theirs.is_damaged && !theirs.record.is_in_doubt())
            };
            let in_shard = has_lost.then(|| others.by(is_right));
            let others = in_shard.as_ref().unwrap_or(others);
            if has_lost && leader == self.me && !replica.is_transferring(shard) {
                let mut progress = replica.progress(shard);
                progress.retain(|member| others.intact.contains(&member.id));
                if let Some(heir) = successor(self.me, &progress, u64::MAX) {
                    replica.shard_mut(shard).group_mut().transfer_to(heir);
                }
            }
            // With outdated members, this node could wait for ever for a voter that was replaced.
            let may_wait = condition.damaged.contains(&shard)
                && (others.can_spare(self.me, leader, &replica.members(shard).configuration)
                    || (others.intact.contains(&leader) && replica.has_outdated_members(shard)));
            let is_wanted = self.rebuilds.is_on(now.mono, shard, may_wait, condition.checkpoint_bytes);
            replica.want_snapshot(shard, is_wanted);
            rebuilding.extend(is_wanted.then_some(shard));
        }
        rebuilding
    }
}
