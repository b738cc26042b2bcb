//! All shards of a node.

use std::collections::{BTreeMap, BTreeSet};

use base::log::HardState;
use base::machine::StateMachine;
use base::rows::Unreadable;
use base::{Index, Millis, Mono, ShardId, Term};
use consensus::{Configuration, Group, GroupConfig, LostLog, Message, Progress, Restored};

use crate::config::ReplicaConfig;
use crate::disputes::{Record, Testimony};
use crate::event::{AfterSync, Client, Effects, Event, Now, ShardStatus};
use crate::fetch::FetchResult;
use crate::members::{Members, encode_note};
use crate::shard::requests::ReadRequest;
use crate::shard::{Halt, Shard, Start};
use crate::step::{Collected, Executor, Step, Work};
use crate::time::{Agreement, WallClocks};

/// The group that records restores.
const RECORDS: ShardId = ShardId(0);

/// The state of one shard at start.
pub struct RestoreShard<S> {
    /// The state at `index`.
    pub machine: S,
    /// The last entry that the checkpoint covers.
    pub index: Index,
    /// Its term.
    pub term: Term,
    /// The members at `index`.
    pub members: Members,
    /// The last hard state in the log.
    pub hard_state: HardState,
    /// The entries in the log after `index`.
    pub entries: Vec<base::log::Entry>,
    /// The last record that a [`crate::Job::Record`] has saved.
    pub record: Record,
    /// Whether the log contains the entry at `index` or is empty up to it.
    pub(crate) log_leads_here: bool,
}

/// One replica of N shards. See the crate's documentation.
pub struct Replica<S: StateMachine, C> {
    /// Boxed, because steps move them.
    shards: BTreeMap<ShardId, Box<Shard<S, C>>>,
    /// Empty effects for the steps, whose memory is reused.
    spare_effects: BTreeMap<ShardId, Box<Effects<S, C>>>,
    /// Members of [`Event::Closed`]. The groups learn of them after the messages of the turn, which were sent earlier.
    closed: BTreeSet<u64>,
}

impl<S: StateMachine, C: Client> Replica<S, C> {
    /// Returns a replica that continues from the restored state.
    ///
    /// # Errors
    /// A shard's log lacks entries.
    pub fn new(
        config: ReplicaConfig,
        restored: impl IntoIterator<Item = (ShardId, RestoreShard<S>)>,
    ) -> Result<Replica<S, C>, (ShardId, LostLog)> {
        let mut shards = BTreeMap::new();
        for (id, shard) in restored {
            let group_config = GroupConfig {
                shard: id,
                id: config.id,
                seed: config.seed,
                election_ticks: config.election_ticks,
                heartbeat_ticks: config.heartbeat_ticks,
                uncommitted_bytes_max: base::limits::UNAPPLIED_BYTES_MAX,
                message_bytes_max: config.message_bytes_max,
            };
            let alone = shard.members.configuration == Configuration::of_one(config.id);
            let from = Restored {
                configuration: shard.members.configuration.clone(),
                applied: shard.index,
                applied_term: shard.term,
                hard_state: shard.hard_state,
                entries: shard.entries,
            };
            let group = Group::new(group_config, &from).map_err(|lost| (id, lost))?;
            let start = Start {
                machine: shard.machine,
                applied: (shard.index, shard.term),
                members: shard.members,
                hard_state: shard.hard_state,
                record: shard.record,
            };
            let mut shard = Shard::new(id, config, group, start);
            // No other node can lead, so there is no need to wait for a timeout.
            if alone {
                shard.group_mut().campaign();
            }
            shards.insert(id, Box::new(shard));
        }
        Ok(Replica { shards, spare_effects: BTreeMap::new(), closed: BTreeSet::new() })
    }

    /// Handles an event. Its effects come from the next [`Replica::poll`], except refusals, which are in `fx` at once.
    ///
    /// Ignores events for shards that this node does not have. No client can name such a shard.
    pub fn on_event(&mut self, now: Now, event: Event<S, C>, fx: &mut Effects<S, C>) {
        match event {
            Event::Submit { shard, operations, wait, client } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.submit(now, operations, wait, client, fx);
                }
            }
            Event::Ask { shard, query, freshness, wait, client } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    let wait = wait.map(|wait| (wait.id, now.mono + wait.up_to));
                    shard.ask(now, ReadRequest { query, freshness, wait, client }, fx);
                }
            }
            Event::Forget { shard, wait } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.forget(wait);
                }
            }
            Event::Message { shard, message } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.group_mut().step(message);
                }
            }
            Event::Change { shard, changes, records, client } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.change(&changes, &encode_note(&records, None), client, fx);
                }
            }
            Event::Admit { changes, newcomer, admission, client } => {
                if let Some(shard) = self.shards.get_mut(&ShardId(0)) {
                    shard.change(&changes, &encode_note(&[newcomer], Some(&admission)), Some(client), fx);
                }
            }
            Event::Token { step, client } => {
                if let Some(shard) = self.shards.get_mut(&ShardId(0)) {
                    shard.token(&step, client, fx);
                }
            }
            Event::Elected { shard, election } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.elected(&election);
                }
            }
            Event::Restore { shard, step, client } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.restore(step, Some(client), fx);
                }
            }
            Event::Transfer { shard, to } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.transfer_to(now, to);
                }
            }
            Event::Unreachable { member } => {
                self.shards.values_mut().for_each(|shard| shard.group_mut().on_unreachable(member));
            }
            Event::Closed { member } => drop(self.closed.insert(member)),
            Event::SnapshotSent { shard, to, arrived } => {
                if let Some(shard) = self.shards.get_mut(&shard) {
                    shard.group_mut().on_snapshot_sent(to, arrived);
                }
            }
            Event::Tick => self.shards.values_mut().for_each(|shard| shard.group_mut().tick()),
            Event::Drain => self.shards.values_mut().for_each(|shard| shard.drain(now, fx)),
        }
    }

    /// Performs all pending work of all shards.
    ///
    /// # Errors
    /// A committed entry cannot be applied, or a part of the log is lost. The node must stop.
    pub fn poll(&mut self, now: Now, executor: &mut impl Executor<S, C>, fx: &mut Effects<S, C>) -> Result<(), Halt> {
        while let Some(member) = self.closed.pop_first() {
            self.shards.values_mut().for_each(|shard| shard.group_mut().on_closed(member));
        }
        let restores = *self.members(RECORDS).restores();
        let mut steps = Vec::with_capacity(self.shards.len());
        while let Some((id, shard)) = self.shards.pop_first() {
            let effects = self.spare_effects.remove(&id).unwrap_or_default();
            steps.push(Step { id, shard, work: Work::Poll { now, restores, effects, result: Ok(()) } });
        }
        executor.run(&mut steps);
        let mut polled = Ok(());
        for Step { id, shard, work } in steps {
            let Work::Poll { mut effects, result, .. } = work else { unreachable!("a step keeps its work") };
            fx.append(&mut effects);
            self.shards.insert(id, shard);
            self.spare_effects.insert(id, effects);
            polled = polled.and(result);
        }
        polled?;
        self.withhold_snapshots(&mut fx.messages);
        // The restores that group 0 has just applied affect all groups, itself included, before any further request.
        let first = *self.members(RECORDS).restores();
        self.shards.values_mut().for_each(|shard| shard.follow_restores(&first, fx));
        Ok(())
    }

    /// Requests a snapshot from the leader, because this node has no staged file for a restore in [`Effects::swaps`].
    ///
    /// # Panics
    /// The node does not have the shard.
    pub fn ask_for_snapshot(&mut self, shard: ShardId) {
        self.shard_mut(shard).ask_for_snapshot();
    }

    /// Sets whether this node waits for a snapshot of `shard` in place of a damaged checkpoint, see
    /// [`Group::want_snapshot`]. Call it with every tick.
    pub(crate) fn want_snapshot(&mut self, shard: ShardId, is_wanted: bool) {
        let shard = self.shard_mut(shard);
        let is_wanted = is_wanted && !shard.status().installing;
        shard.group_mut().want_snapshot(is_wanted);
    }

    /// Completes a restore from [`Effects::swaps`] after the staged file has become the shard's checkpoint. `machine`
    /// and `members` are the checkpoint's content. Call [`Replica::unload`] before the state is loaded.
    ///
    /// # Panics
    /// The node does not have the shard, or the shard has no restore to complete.
    pub fn restored(&mut self, now: Now, shard: ShardId, machine: S, members: Members, fx: &mut Effects<S, C>) {
        self.shard_mut(shard).restored(now, machine, members, fx);
    }

    /// Ends a job from [`Effects::fetches`]. An error means that the checkpoint is damaged. Returns `None` if the
    /// shard's state was replaced since the job began.
    pub fn on_fetched(&mut self, now: Now, result: FetchResult<S>) -> Option<Result<(), Unreadable>> {
        self.shards.get_mut(&result.shard)?.on_fetched(now, result)
    }

    /// Returns a number that grows while the fetches of some shards make progress, or `None` if they have no fetch.
    pub(crate) fn fetch_steps(&self, is_watched: impl Fn(ShardId) -> bool) -> Option<u64> {
        let watched = || self.shards.iter().filter(|(id, _)| is_watched(**id)).map(|(_, shard)| &shard.paging);
        watched().any(|paging| paging.is_fetching()).then(|| watched().map(|paging| paging.steps()).sum())
    }

    /// Returns whether a shard cannot serve, because of unreadable rows or a wrong state.
    pub(crate) fn is_blocked(&self) -> bool {
        self.shards.values().any(|shard| shard.is_blocked())
    }

    /// Returns whether this node cannot learn the current members of `shard` from its log.
    pub(crate) fn has_outdated_members(&self, shard: ShardId) -> bool {
        self.shard(shard).has_outdated_members()
    }

    /// Releases the effects of `after_sync` once all their writes are durable. Returns the messages that can be sent.
    pub fn on_synced(&mut self, mut after_sync: AfterSync) -> Vec<(ShardId, Message)> {
        for (shard, ticket) in after_sync.tickets {
            if let Some(shard) = self.shards.get_mut(&shard) {
                shard.on_synced(ticket);
            }
        }
        self.withhold_snapshots(&mut after_sync.messages);
        after_sync.messages
    }

    /// Sets whether this node avoids campaigning in all groups. It still votes, and leads if a leader transfers
    /// leadership to it.
    pub fn stay_out(&mut self, out: bool) {
        self.shards.values_mut().for_each(|shard| shard.group_mut().stay_out(out));
    }

    /// Sets the members whose disks are full or hung, see [`Group::set_full`]. Call it with every tick.
    pub(crate) fn set_full(&mut self, full: &BTreeSet<u64>) {
        self.shards.values_mut().for_each(|shard| shard.group_mut().set_full(full));
    }

    /// Sets whether this node stores no entries while the other voters suffice. If so, it refuses linearizable queries
    /// in groups that it does not lead.
    pub(crate) fn step_back(&mut self, steps_back: bool) {
        self.shards.values_mut().for_each(|shard| shard.step_back(steps_back));
    }

    /// See [`Group::set_congested`]. A shard whose saves or fetches cannot keep up is congested in any case.
    /// `rebuilding`: the shards that want a snapshot.
    pub(crate) fn set_congested(&mut self, is_congested: bool, rebuilding: &BTreeSet<ShardId>) {
        for (id, shard) in &mut self.shards {
            // Congestion would drop the request for the snapshot, which itself keeps further entries away.
            let lags = !rebuilding.contains(id) && (shard.is_behind_with_fetches() || shard.is_outrun_by_spill());
            let is_congested = is_congested || lags || shard.is_behind_with_saves();
            shard.group_mut().set_congested(is_congested);
        }
    }

    /// Ends the requests that wait for this node's disk in the groups that it no longer leads.
    pub(crate) fn give_up_proposals(&mut self, fx: &mut Effects<S, C>) {
        self.shards.values_mut().filter(|shard| !shard.leads()).for_each(|shard| shard.give_up_proposals(fx));
    }

    /// Follows the clocks of the voters. Call it with every tick and every report.
    pub(crate) fn agree(&mut self, now: Now, clocks: &WallClocks) {
        self.shards.values_mut().for_each(|shard| shard.agree(now, clocks));
    }

    /// Records a step of this node's wall clock, of which the machine has `slept` some or nothing.
    pub(crate) fn on_clock_step(&mut self, now: Now, slept: Millis) {
        self.shards.values_mut().for_each(|shard| shard.outages.on_step(now.mono, slept));
    }

    /// Returns what this node reports about each shard, in their order.
    pub fn testimonies(&self) -> Vec<Testimony> {
        self.shards.values().map(|shard| shard.testimony()).collect()
    }

    /// Compares all shards with the last [`Replica::testimonies`] of other members. Returns whether one differs.
    pub(crate) fn compare(&mut self, reported: &BTreeMap<u64, Vec<Testimony>>) -> bool {
        let mut has_difference = false;
        for (id, shard) in &mut self.shards {
            has_difference |= shard.compare(|member| reported.get(&member)?.get(usize::from(id.0)));
        }
        has_difference
    }

    /// Sets the shards whose checkpoints are damaged. Call it with every tick.
    pub(crate) fn set_damaged(&mut self, damaged: &BTreeSet<ShardId>) {
        self.shards.iter_mut().for_each(|(id, shard)| shard.is_damaged = damaged.contains(id));
    }

    /// Returns this node's part in the disputes of each shard.
    pub fn records(&self) -> impl Iterator<Item = (ShardId, &Record)> {
        self.shards.iter().map(|(id, shard)| (*id, shard.record()))
    }

    /// Removes the snapshots of states that are in doubt, because one could replace the only right state.
    fn withhold_snapshots(&mut self, messages: &mut Vec<(ShardId, Message)>) {
        messages.retain(|(shard, message)| {
            let is_withheld = message.snapshot().is_some() && self.shard(*shard).record().is_in_doubt();
            if is_withheld {
                self.shard_mut(*shard).group_mut().on_snapshot_sent(message.to(), false);
            }
            !is_withheld
        });
    }

    /// Slows the shards in which a new member cannot catch up. Call it with every tick.
    pub(crate) fn pace(&mut self, now: Now) {
        let records = self.members(RECORDS);
        let staying: Vec<u64> = records.iter().map(|member| member.id).filter(|id| records.is_demoted(*id)).collect();
        self.shards.values_mut().for_each(|shard| shard.pace(now.mono, |id| !staying.contains(&id)));
    }

    /// Returns a new member for which the writes of a shard wait.
    pub fn awaited_member(&self) -> Option<u64> {
        self.shards.values().find_map(|shard| shard.pacing.awaited())
    }

    /// Returns the time on which the voters of group 0 agree.
    pub fn agreement(&self) -> Agreement {
        self.shard(RECORDS).agreement()
    }

    /// Returns how far the schedule clock is ahead of the agreed time in milliseconds: the largest difference among the
    /// shards that this node leads.
    pub fn schedule_ahead(&mut self, now: Now) -> Option<i64> {
        self.shards.values_mut().filter_map(|shard| shard.schedule_ahead(now)).max_by_key(|ahead| ahead.unsigned_abs())
    }

    /// Campaigns in every group without waiting for a timeout. The first leader of a new cluster does this.
    pub fn campaign(&mut self) {
        self.shards.values_mut().for_each(|shard| shard.group_mut().campaign());
    }

    /// Returns whether another [`Replica::poll`] has immediate work.
    pub fn has_work(&self, now: Now) -> bool {
        self.shards.values().any(|shard| shard.has_work(now))
    }

    /// Returns whether all submitted requests were proposed and consensus has no pending work.
    pub fn is_idle(&self) -> bool {
        self.shards.values().all(|shard| shard.is_idle())
    }

    /// Returns when the next [`Replica::poll`] is due if no event arrives.
    pub fn next_wakeup(&mut self, now: Now) -> Option<Mono> {
        self.shards.values_mut().filter_map(|shard| shard.next_wakeup(now)).min()
    }

    /// Returns whether the shard accepts more operations before the next [`Replica::poll`]. The driver keeps further
    /// requests in its queue.
    pub fn has_capacity(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_none_or(|shard| shard.has_capacity())
    }

    /// Returns the status of all shards.
    pub fn status(&self) -> Vec<ShardStatus> {
        self.shards.values().map(|shard| shard.status()).collect()
    }

    /// Returns the shards in which this node has not caught up since its start, or has lacked committed entries for
    /// several seconds.
    pub fn shards_behind(&self) -> BTreeSet<ShardId> {
        self.shards.iter().filter(|(_, shard)| shard.is_behind()).map(|(id, _)| *id).collect()
    }

    /// Returns the members that have lacked committed entries for several seconds, each with a shard that this node
    /// leads. Call it with every tick.
    pub fn followers_behind(&mut self, now: Now) -> BTreeSet<(u64, ShardId)> {
        let of_shard = |(id, shard): (&ShardId, &mut Box<Shard<S, C>>)| {
            let id = *id;
            shard.followers_behind(now.mono).into_iter().map(move |member| (member, id))
        };
        self.shards.iter_mut().flat_map(of_shard).collect()
    }

    /// Returns the shards in which this node must not claim a leader's lease, see [`Group::is_contested`].
    pub fn shards_contested(&self) -> BTreeSet<ShardId> {
        self.shards.iter().filter(|(_, shard)| shard.is_contested()).map(|(id, _)| *id).collect()
    }

    /// Returns the ids of all shards.
    pub fn shards(&self) -> Vec<ShardId> {
        self.shards.keys().copied().collect()
    }

    /// Returns a shard's state machine. Returns `None` while a snapshot or a backup is loaded in its place.
    ///
    /// # Panics
    /// The node does not have the shard.
    pub fn machine(&self, shard: ShardId) -> Option<&S> {
        self.shard(shard).machine()
    }

    /// Returns the state of a shard in [`Effects::installs`] or [`Effects::swaps`], which can take long to drop. The
    /// shard has none until [`Replica::installed`] or [`Replica::restored`]. Cancels a save in progress.
    ///
    /// # Panics
    /// The node does not have the shard.
    pub fn unload(&mut self, shard: ShardId, fx: &mut Effects<S, C>) -> Option<S> {
        self.shard_mut(shard).unload(fx)
    }

    /// Returns whether the state of a shard changes faster than it is saved.
    pub(crate) fn is_save_overdue(&self) -> bool {
        self.shards.values().any(|shard| shard.is_save_overdue())
    }

    /// Makes the operations of all shards wait, or ends that. Elections, replication and reads continue.
    pub(crate) fn stall(&mut self, is_stalled: bool) {
        self.shards.values_mut().for_each(|shard| shard.is_stalled = is_stalled);
    }

    /// Drops the saved entries that all members have received since the last checkpoint. A node that is short of
    /// memory also keeps no more for a slow member than for an absent one. Call it with every tick.
    pub(crate) fn trim_logs(&mut self, is_short_of_memory: bool) {
        self.shards.values_mut().for_each(|shard| shard.trim_log(is_short_of_memory));
    }

    /// Ends the spills that are no longer needed, or all of them if the disk is low. Call it with every tick.
    pub(crate) fn limit_spills(&mut self, is_low_on_space: bool) {
        self.shards.values_mut().for_each(|shard| shard.limit_spill(is_low_on_space));
    }

    /// Ends a job from [`Effects::spills`].
    pub fn on_spilled(&mut self, shard: ShardId, result: Option<Vec<base::log::Entry>>) {
        if let Some(shard) = self.shards.get_mut(&shard) {
            shard.group_mut().on_spilled(result);
        }
    }

    /// Drops the saved entries that only these members lack. They get a snapshot instead.
    pub(crate) fn keep_no_log_for(&mut self, members: &BTreeSet<u64>) {
        self.shards.values_mut().for_each(|shard| shard.group_mut().keep_no_log_for(members));
    }

    /// Freezes a shard's current state for a checkpoint. Returns the checkpoint's index, term and members.
    ///
    /// # Panics
    /// The node does not have the shard.
    pub fn freeze(&mut self, shard: ShardId) -> (Index, Term, Vec<u8>) {
        self.shard_mut(shard).freeze()
    }

    /// Collects some more changes of the frozen states of these shards.
    pub(crate) fn collect(
        &mut self,
        shards: impl Iterator<Item = ShardId>,
        executor: &mut impl Executor<S, C>,
    ) -> Vec<(ShardId, Collected)> {
        let step = |id| {
            let shard = self.shards.remove(&id).expect("the node has this shard");
            Step { id, shard, work: Work::Collect(Collected::default()) }
        };
        let mut steps = shards.map(step).collect();
        executor.run(&mut steps);
        let end = |Step { id, shard, work }| {
            let Work::Collect(collected) = work else { unreachable!("a step keeps its work") };
            self.shards.insert(id, shard);
            (id, collected)
        };
        steps.into_iter().map(end).collect()
    }

    /// Ends the save of the frozen state after its checkpoint has become durable. Drops the entries that the checkpoint
    /// covers, except those that lagging members need. Returns a value that can take long to drop.
    ///
    /// # Panics
    /// The node does not have the shard, or its state is not frozen.
    pub fn saved(&mut self, shard: ShardId) -> Box<dyn Send> {
        self.shard_mut(shard).saved()
    }

    /// Ends the save of the frozen state after readers can see its checkpoint, which is not durable. Returns a value
    /// that can take long to drop.
    ///
    /// # Panics
    /// The node does not have the shard, or its state is not frozen.
    pub fn shown(&mut self, shard: ShardId) -> Box<dyn Send> {
        self.shard_mut(shard).shown()
    }

    /// Completes an installation from [`Effects::installs`] after the snapshot has become the shard's checkpoint.
    /// `machine` and `members` are the checkpoint's content. Call [`Replica::unload`] before the state is loaded.
    ///
    /// # Panics
    /// The node does not have the shard, or the shard has no snapshot to install.
    pub fn installed(&mut self, now: Now, shard: ShardId, machine: S, members: Members, fx: &mut Effects<S, C>) {
        self.shard_mut(shard).installed(now, machine, members, fx);
    }

    /// Returns the members of a group.
    ///
    /// # Panics
    /// The node does not have the shard.
    pub fn members(&self, shard: ShardId) -> &Members {
        self.shard(shard).members()
    }

    /// Returns the first entry of a group's log that this node can still send.
    ///
    /// # Panics
    /// The node does not have the shard.
    pub fn first(&self, shard: ShardId) -> Index {
        self.shard(shard).status().consensus.first
    }

    /// Returns the last entry that a shard has applied.
    pub fn applied(&self, shard: ShardId) -> Index {
        self.shard(shard).applied()
    }

    /// Returns the total number of entries that all shards have applied since the beginning of their logs.
    pub fn applied_entries(&self) -> u64 {
        self.shards.values().map(|shard| shard.applied().0).sum()
    }

    /// Returns whether a checkpoint should begin early: a member needs a newer snapshot, or a state machine can free
    /// much memory.
    pub fn wants_checkpoint(&self) -> bool {
        self.shards.values().any(|shard| shard.wants_checkpoint())
    }

    /// Returns the id of a group's leader, as far as this node knows. 0 if there is none.
    ///
    /// # Panics
    /// The node does not have the shard.
    pub fn leader(&self, shard: ShardId) -> u64 {
        self.shard(shard).status().consensus.leader
    }

    /// Returns the replication progress of the members of a group that this node leads.
    ///
    /// # Panics
    /// The node does not have the shard.
    pub fn progress(&self, shard: ShardId) -> Vec<Progress> {
        self.shard(shard).progress()
    }

    /// Returns whether this node is transferring the leadership of a group.
    ///
    /// # Panics
    /// The node does not have the shard.
    pub fn is_transferring(&self, shard: ShardId) -> bool {
        self.shard(shard).is_transferring()
    }

    pub(crate) fn shard(&self, shard: ShardId) -> &Shard<S, C> {
        self.shards.get(&shard).expect("the node has this shard")
    }

    pub(crate) fn shard_mut(&mut self, shard: ShardId) -> &mut Shard<S, C> {
        self.shards.get_mut(&shard).expect("the node has this shard")
    }
}
