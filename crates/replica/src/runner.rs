//! Runs a replica with its log and its checkpoints, in turns.
//!
//! This module defines the order of the steps. A driver provides a disk, a clock and a thread for slow jobs. In each
//! turn it calls [`Runner::begin`], [`Runner::write`], [`Runner::keep`] and [`Runner::checkpoint`], in this order. The
//! driver sends the messages, replies and transitions in [`Runner::effects`] after `begin` and before `write`. Messages
//! that depend on durable writes come from `keep`, after the sync. A crash between any two steps loses no acknowledged
//! write.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use base::machine::{ShardInfo, StateMachine};
use base::rows::Changes;
use base::{Index, Millis, Mono, ShardId, Term};
use storage::StorageError;
use storage::checkpoint::{Meta, Staged};
use storage::disk::Disk;
use storage::wal::{Spare, SpareJob, Wal};

use crate::cut::{CutSearch, Holds, OnCut};
use crate::event::{Client, Effects, Event, MustSync, Now, Swap, Write};
use crate::members::Members;
use crate::replica::Replica;
use crate::shard::Halt;
use consensus::Message;

/// Number of rows that one turn collects for a checkpoint. This takes about 0.2 ms.
const ROWS_PER_TURN: usize = 512;

/// The smallest size of the log behind a checkpoint in progress that stalls operations, in bytes.
const STALL_BYTES_MIN: u64 = 16 << 20;

/// When to write checkpoints, and which writes to sync.
#[derive(Clone, Copy, Debug)]
pub struct RunnerConfig {
    /// Time between two rounds of checkpoints, in which there were writes.
    pub checkpoint_interval: Millis,
    /// Size of the log since the last round that starts a new round early, in bytes.
    pub checkpoint_log_bytes: u64,
    /// If set, replies do not wait for a sync of their entries, and the log is synced at this interval. Votes are
    /// always synced.
    pub buffered: Option<Millis>,
}

/// Slow work that runs on another thread. Jobs run in order.
pub enum Job<D: Disk> {
    /// Write changes to the current checkpoint.
    Write(ShardId, Changes),
    /// Make the changes durable, then call [`Runner::saved`].
    Commit(ShardId, Meta),
    /// Make the changes visible to readers of the checkpoint, then call [`Runner::saved`].
    Show(ShardId, Meta),
    /// Load the state of a snapshot. Replace the checkpoint, and any incomplete changes to it, with the snapshot. Then
    /// call [`Runner::installed`]. An earlier job has dropped the old state, so that both are never in memory.
    Install(ShardInfo, Box<Staged>),
    /// Do the same with this file, which a restore has staged, then call [`Runner::restored`].
    Restore(PathBuf, Box<Swap>),
    /// Drop a value that takes long to drop.
    Drop(Box<dyn Send>),
    /// Create a spare file for the log, then call [`Runner::add_spare`].
    MakeSpare(SpareJob<D>),
}

/// A queue of [`Job`]s.
pub trait Jobs<D: Disk> {
    /// Adds a job if the queue has room.
    ///
    /// # Errors
    /// The queue is full. The job is returned.
    fn try_queue(&mut self, job: Job<D>) -> Result<(), Job<D>>;

    /// Adds a job, even if the queue is full. There are only a few such jobs for each shard.
    fn queue(&mut self, job: Job<D>);
}

/// A snapshot that was received and verified. Consensus decides whether to accept it.
pub struct Arrived {
    /// The shard, and the incarnation of the snapshot's state.
    pub info: ShardInfo,
    /// The consensus message that announced it.
    pub message: Message,
    /// Position and members of the snapshot.
    pub meta: Meta,
    /// The snapshot.
    pub staged: Staged,
    /// The members in the snapshot.
    pub members: Members,
    /// Called once the snapshot is installed, and dropped if it is not accepted.
    pub done: Box<dyn FnOnce() + Send>,
}

/// Called with the index of each shard's checkpoint.
pub type OnSaved = Box<dyn FnOnce(BTreeMap<ShardId, Index>) + Send>;

/// Called once readers of checkpoints see the state at the time of the request.
pub type OnShown = Box<dyn FnOnce() + Send>;

/// Callbacks of requested checkpoints.
#[derive(Default)]
struct Callbacks {
    /// For durable checkpoints.
    saves: Vec<OnSaved>,
    /// For durable checkpoints of a consistent cut.
    cuts: Vec<OnCut>,
    /// For visible checkpoints.
    shows: Vec<OnShown>,
}

/// Showing new rows to readers takes at most 1/`SHOW_SHARE` of the time, subject to [`SHOW_PAUSE_MAX`].
const SHOW_SHARE: u64 = 20;

/// Maximum time that this limit delays new rows.
const SHOW_PAUSE_MAX: Millis = Millis(500);

/// A checkpoint that is being collected or written.
struct Saving {
    shard: ShardId,
    meta: Meta,
    /// When the saved state was the current one.
    at: Mono,
    /// Collected changes that wait for room in the job queue.
    waiting: Option<Changes>,
    /// Whether all changes are collected.
    complete: bool,
    /// Whether all changes are in the job queue.
    committed: bool,
}

/// A snapshot that was installed.
pub struct Installed {
    /// The last entry that the snapshot covers.
    pub index: Index,
    /// The term of that entry.
    pub term: Term,
    /// Time since consensus accepted the snapshot.
    pub took: Millis,
}

/// A snapshot that is being installed.
struct Installing {
    index: Index,
    term: Term,
    since: Mono,
    members: Members,
    done: Box<dyn FnOnce() + Send>,
}

/// A replica with its log and its checkpoints.
pub struct Runner<S: StateMachine, C, D: Disk> {
    config: RunnerConfig,
    /// The replica.
    pub replica: Replica<S, C>,
    /// The replica's output. A driver takes the replies, messages, transitions, signals and proposals after
    /// [`Runner::begin`].
    pub effects: Effects<S, C>,
    wal: Wal<D>,
    /// Snapshots that consensus may accept in this turn.
    arrived: BTreeMap<ShardId, Box<Arrived>>,
    /// Snapshots that are being installed.
    installing: BTreeMap<ShardId, Installing>,
    /// Shards whose staged files are being installed.
    swapping: BTreeSet<ShardId>,
    /// Which writes of this turn must be durable.
    must_sync: MustSync,
    last_sync: Mono,
    /// The shards that the current round of checkpoints has not saved yet.
    to_save: Vec<ShardId>,
    saving: Option<Saving>,
    /// The current round saves a cut, whose states are not all chosen yet.
    search: Option<CutSearch>,
    /// The shards in `to_save` that are frozen already, because they belong to a cut.
    frozen: BTreeMap<ShardId, Saving>,
    holds: Holds,
    /// Whether the current round makes its checkpoints durable or only visible to readers, and its start time.
    is_durable: bool,
    round_since: Mono,
    /// Earliest time of the next round for readers.
    show_from: Mono,
    /// The index that readers see of each shard, and when it was the current one.
    shown: BTreeMap<ShardId, (Index, Mono)>,
    /// Callbacks for the next round and for the current one.
    callbacks: [Callbacks; 2],
    last_checkpoint: Mono,
    log_bytes_at_checkpoint: u64,
    /// [`Replica::applied_entries`] at the start of the last durable round.
    applied_at_checkpoint: u64,
    /// The first entry of each shard that the log must keep.
    kept_from: BTreeMap<ShardId, Index>,
    /// Whether a round of checkpoints has begun since the node was asked to stop.
    saved_since_stop: bool,
}

impl<S: StateMachine, C: Client, D: Disk> Runner<S, C, D> {
    /// Returns a replica that writes to this log. The log must keep the entries of each shard from `kept_from` on.
    pub fn new(
        config: RunnerConfig,
        now: Now,
        replica: Replica<S, C>,
        wal: Wal<D>,
        kept_from: BTreeMap<ShardId, Index>,
    ) -> Runner<S, C, D> {
        let shown = replica.shards().into_iter().map(|shard| (shard, (replica.applied(shard), now.mono))).collect();
        Runner {
            config,
            replica,
            is_durable: true,
            round_since: now.mono,
            show_from: now.mono,
            shown,
            effects: Effects::default(),
            wal,
            arrived: BTreeMap::new(),
            installing: BTreeMap::new(),
            swapping: BTreeSet::new(),
            must_sync: MustSync::Nothing,
            last_sync: now.mono,
            to_save: Vec::new(),
            saving: None,
            search: None,
            frozen: BTreeMap::new(),
            holds: Holds::default(),
            callbacks: Default::default(),
            last_checkpoint: now.mono,
            log_bytes_at_checkpoint: 0,
            applied_at_checkpoint: 0,
            kept_from,
            saved_since_stop: false,
        }
    }

    /// Returns the log.
    pub fn wal(&self) -> &Wal<D> {
        &self.wal
    }

    // Between turns.

    /// Handles an event in the next turn.
    pub fn on_event(&mut self, now: Now, event: Event<S, C>) {
        self.replica.on_event(now, event, &mut self.effects);
    }

    /// Handles a received snapshot in the next turn. Drops it if the shard's state is being replaced or another
    /// snapshot is waiting: consensus could accept it after it is gone.
    pub fn on_arrived(&mut self, now: Now, arrived: Box<Arrived>) {
        let shard = arrived.info.shard;
        if self.is_being_replaced(shard) || self.arrived.contains_key(&shard) {
            return;
        }
        self.on_event(now, Event::Message { shard, message: arrived.message.clone() });
        self.arrived.insert(shard, arrived);
    }

    /// Requests durable checkpoints. The next round begins as soon as the current one ends, and calls `done` once it is
    /// durable.
    pub fn request_save(&mut self, done: OnSaved) {
        self.callbacks[0].saves.push(done);
    }

    /// Requests durable checkpoints like [`Runner::request_save`], of states that fit together if the node finds them
    /// in time. The checkpoints then remain until `done` drops its argument.
    pub fn request_cut(&mut self, done: OnCut) {
        self.callbacks[0].cuts.push(done);
    }

    /// Requests that readers see the current state as soon as possible, and calls `done` once they do.
    pub fn request_show(&mut self, done: OnShown) {
        self.callbacks[0].shows.push(done);
    }

    /// Returns the index of a shard that readers see, and when it was the current one.
    pub fn shown(&self, shard: ShardId) -> Option<(Index, Mono)> {
        self.shown.get(&shard).copied()
    }

    /// Adds a file that [`Job::MakeSpare`] has created.
    pub fn add_spare(&mut self, spare: Spare) {
        self.wal.add_spare(spare);
    }

    // A turn.

    /// Performs all pending work. [`Runner::effects`] then holds the output that can be sent at once.
    ///
    /// # Errors
    /// A committed entry cannot be applied, or a part of the log is lost. The node must stop.
    ///
    /// # Panics
    /// Consensus accepted a snapshot that has not arrived.
    pub fn begin(&mut self, now: Now, seeds: impl FnMut() -> [u8; 16], jobs: &mut impl Jobs<D>) -> Result<(), Halt> {
        self.replica.poll(now, seeds, &mut self.effects)?;
        if let Some(search) = &self.search {
            search.advance(now, &mut self.replica, &mut self.effects)?;
        }
        self.install(now, jobs);
        Ok(())
    }

    /// Installs the snapshots that consensus has accepted.
    fn install(&mut self, now: Now, jobs: &mut impl Jobs<D>) {
        for install in std::mem::take(&mut self.effects.installs) {
            let shard = install.shard;
            let arrived = self.arrived.remove(&shard).expect("consensus accepts what has arrived");
            assert_eq!((arrived.meta.index, arrived.meta.term), (install.index, install.term));
            let Arrived { info, staged, members, done, .. } = *arrived;
            self.unload(shard, jobs);
            let (index, term) = (install.index, install.term);
            self.installing.insert(shard, Installing { index, term, since: now.mono, members, done });
            jobs.queue(Job::Install(info, Box::new(staged)));
        }
        // Consensus did not accept the others. Dropping them notifies their senders.
        self.arrived.clear();
    }

    /// Installs a staged file as the shard's checkpoint, as [`Effects::swaps`] requests.
    pub fn swap(&mut self, swap: Swap, file: PathBuf, jobs: &mut impl Jobs<D>) {
        self.unload(swap.shard, jobs);
        self.swapping.insert(swap.shard);
        jobs.queue(Job::Restore(file, Box::new(swap)));
    }

    /// Drops the state of a shard that is being replaced, and cancels its save. The current round waits for the
    /// replacement, which is also a checkpoint.
    fn unload(&mut self, shard: ShardId, jobs: &mut impl Jobs<D>) {
        jobs.queue(Job::Drop(Box::new(self.replica.unload(shard, &mut self.effects))));
        self.frozen.remove(&shard);
        if self.saving.take_if(|saving| saving.shard == shard).is_some() {
            self.to_save.push(shard);
        }
    }

    /// Writes the entries and hard states of this turn to the log. Returns the number of entries, and whether
    /// [`Runner::keep`] must sync.
    ///
    /// # Errors
    /// The disk failed. The node must stop.
    pub fn write(&mut self, now: Now) -> Result<(usize, bool), StorageError> {
        let mut entries = 0;
        for write in self.effects.writes.drain(..) {
            match write {
                Write::Entry(shard, entry) => {
                    entries += 1;
                    self.wal.append(shard, entry);
                }
                Write::HardState(shard, state) => self.wal.append_hard_state(shard, state),
                Write::Restart(shard, index, term) => self.wal.restart(shard, index, term),
            }
        }
        self.must_sync = std::mem::take(&mut self.effects.must_sync);
        if self.must_sync > MustSync::Nothing {
            self.wal.flush(false)?;
        }
        Ok((entries, self.syncs(now)))
    }

    fn syncs(&self, now: Now) -> bool {
        match self.config.buffered {
            None => self.must_sync > MustSync::Nothing,
            Some(interval) => self.must_sync == MustSync::Vote || now.mono - self.last_sync >= interval,
        }
    }

    /// Syncs the log if messages depend on it. Returns the messages that can be sent.
    ///
    /// # Errors
    /// The disk failed. The node must stop.
    pub fn keep(&mut self, now: Now) -> Result<Vec<(ShardId, Message)>, StorageError> {
        if self.syncs(now) {
            self.last_sync = now.mono;
            self.wal.flush(true)?;
        }
        self.must_sync = MustSync::Nothing;
        let after_sync = std::mem::take(&mut self.effects.after_sync);
        Ok(self.replica.on_synced(after_sync))
    }

    /// Begins a due round of checkpoints, and continues the current one. A node that is stopping writes a last round of
    /// all shards.
    ///
    /// # Panics
    /// Never, because a job queue returns a refused job unchanged.
    pub fn checkpoint(&mut self, now: Now, stopping: bool, jobs: &mut impl Jobs<D>) {
        if let Some(job) = self.wal.spare_job()
            && let Err(Job::MakeSpare(job)) = jobs.try_queue(Job::MakeSpare(job))
        {
            self.wal.give_back(job);
        }
        if !self.is_saving() {
            self.end_round(now);
            if self.holds.is_empty() {
                self.maybe_begin_round(now, stopping);
            }
        }
        self.freeze_cut(now);
        if self.saving.is_none()
            && self.search.is_none()
            && let Some(place) = self.to_save.iter().rposition(|shard| !self.is_being_replaced(*shard))
        {
            let shard = self.to_save.remove(place);
            self.saving = Some(self.frozen.remove(&shard).unwrap_or_else(|| self.freeze(now, shard)));
        }
        self.collect(jobs);
        self.replica.stall(self.is_outrun());
    }

    /// Returns whether so much waits behind the checkpoint in progress that operations must wait too. A checkpoint
    /// needs its changes in memory, and twice on the disk.
    fn is_outrun(&self) -> bool {
        let written = self.wal.stats().bytes - self.log_bytes_at_checkpoint;
        let written_max = (self.config.checkpoint_log_bytes / 2).saturating_mul(3).max(STALL_BYTES_MIN);
        self.saving.is_some() && (written >= written_max || self.replica.is_save_overdue())
    }

    /// Begins a round of checkpoints if one is due or requested.
    fn maybe_begin_round(&mut self, now: Now, stopping: bool) {
        let is_requested = !self.callbacks[0].saves.is_empty() || !self.callbacks[0].cuts.is_empty();
        let written = self.wal.stats().bytes - self.log_bytes_at_checkpoint;
        let due = now.mono - self.last_checkpoint >= self.config.checkpoint_interval;
        let wanted = self.replica.wants_checkpoint();
        let worth = due || wanted || written >= self.config.checkpoint_log_bytes || stopping;
        // An entry can be applied without another write. If it adds a member, that member waits for this round.
        let is_awaited = wanted && self.replica.applied_entries() != self.applied_at_checkpoint;
        self.is_durable = is_requested || is_awaited || (written > 0 && worth);
        if self.is_durable {
            self.last_checkpoint = now.mono;
            self.log_bytes_at_checkpoint += written;
            self.applied_at_checkpoint = self.replica.applied_entries();
            self.to_save = self.replica.shards();
            self.saved_since_stop |= stopping;
            self.callbacks.swap(0, 1);
            if !self.callbacks[1].cuts.is_empty() {
                self.search = Some(CutSearch::begin(now, &mut self.replica));
            }
        } else if self.next_show().is_some_and(|moment| moment <= now.mono) {
            let is_new = |shard: &ShardId| self.shown[shard].0 < self.replica.applied(*shard);
            self.to_save = self.replica.shards().into_iter().filter(is_new).collect();
            self.callbacks.swap(0, 1);
            if self.to_save.is_empty() {
                self.end_round(now);
            }
        }
        self.round_since = now.mono;
    }

    /// Freezes the shards whose states the search for a cut has chosen.
    fn freeze_cut(&mut self, now: Now) {
        let Some(search) = &mut self.search else { return };
        let chosen = search.choose(now, &mut self.replica);
        if search.is_over(&self.replica) {
            self.search = None;
        }
        for shard in chosen {
            if self.to_save.contains(&shard) && !self.is_being_replaced(shard) {
                let saving = self.freeze(now, shard);
                self.frozen.insert(shard, saving);
            }
        }
    }

    fn freeze(&mut self, now: Now, shard: ShardId) -> Saving {
        let (index, term, configuration) = self.replica.freeze(shard);
        let meta = Meta { index, term, configuration };
        Saving { shard, meta, at: now.mono, waiting: None, complete: false, committed: false }
    }

    fn is_being_replaced(&self, shard: ShardId) -> bool {
        self.installing.contains_key(&shard) || self.swapping.contains(&shard)
    }

    /// Ends the current round and calls its callbacks.
    fn end_round(&mut self, now: Now) {
        if !self.is_durable && !self.callbacks[1].shows.is_empty() {
            let took = now.mono - self.round_since;
            self.show_from = now.mono + Millis(took.0 * (SHOW_SHARE - 1)).min(SHOW_PAUSE_MAX);
        }
        for done in self.callbacks[1].saves.drain(..) {
            let saved = self.kept_from.iter().map(|(shard, next)| (*shard, Index(next.0.saturating_sub(1))));
            done(saved.collect());
        }
        for done in self.callbacks[1].cuts.drain(..) {
            done(self.holds.add());
        }
        self.callbacks[1].shows.drain(..).for_each(|done| done());
    }

    /// Returns when the next requested round is due. Returns `None` if there is no request, or if a round is in
    /// progress.
    pub fn next_show(&self) -> Option<Mono> {
        let is_free = !self.is_saving() && self.holds.is_empty();
        (is_free && !self.callbacks[0].shows.is_empty()).then_some(self.show_from)
    }

    /// Collects some rows of the current checkpoint and adds them to the job queue.
    fn collect(&mut self, jobs: &mut impl Jobs<D>) {
        let Some(saving) = &mut self.saving else { return };
        if saving.committed {
            return;
        }
        if saving.waiting.is_none() && !saving.complete {
            let mut changes = Changes::default();
            saving.complete = self.replica.collect(saving.shard, ROWS_PER_TURN, &mut changes);
            saving.waiting = Some(changes);
        }
        if let Some(changes) = saving.waiting.take()
            && let Err(Job::Write(_, changes)) = jobs.try_queue(Job::Write(saving.shard, changes))
        {
            saving.waiting = Some(changes);
        }
        if saving.complete && saving.waiting.is_none() {
            let shard = saving.shard;
            let meta = saving.meta.clone();
            let job = if self.is_durable { Job::Commit(shard, meta) } else { Job::Show(shard, meta) };
            saving.committed = jobs.try_queue(job).is_ok();
        }
    }

    // Completed jobs.

    /// Handles a checkpoint that is durable or visible. Returns false if it is not durable, or if a snapshot has
    /// replaced it.
    ///
    /// # Errors
    /// The disk failed. The node must stop.
    pub fn saved(&mut self, shard: ShardId, index: Index, jobs: &mut impl Jobs<D>) -> Result<bool, StorageError> {
        let of_this = |saving: &mut Saving| saving.shard == shard && saving.meta.index == index;
        let Some(saving) = self.saving.take_if(of_this) else { return Ok(false) };
        self.shown.insert(shard, (index, saving.at));
        let garbage = if self.is_durable { self.replica.saved(shard) } else { self.replica.shown(shard) };
        jobs.queue(Job::Drop(garbage));
        if !self.is_durable {
            return Ok(false);
        }
        self.kept_from.insert(shard, index.next());
        self.wal.release(&self.kept_from)?;
        Ok(true)
    }

    /// Completes the installation of a snapshot, whose state is `machine`.
    ///
    /// # Panics
    /// No snapshot of the shard is being installed.
    pub fn installed(&mut self, now: Now, shard: ShardId, machine: S) -> Installed {
        let Installing { index, term, since, members, done } =
            self.installing.remove(&shard).expect("it was being installed");
        self.replica.installed(now, shard, machine, members, &mut self.effects);
        self.kept_from.insert(shard, index.next());
        self.replaced(now, shard, index);
        done();
        Installed { index, term, took: now.mono - since }
    }

    /// Completes the installation of a staged file, whose checkpoint has this state and these members. Returns its
    /// index.
    ///
    /// # Errors
    /// The disk failed. The node must stop.
    ///
    /// # Panics
    /// No staged file of the shard is being installed.
    pub fn restored(&mut self, now: Now, shard: ShardId, machine: S, members: Members) -> Result<Index, StorageError> {
        assert!(self.swapping.remove(&shard), "it was being restored");
        self.replica.restored(now, shard, machine, members, &mut self.effects);
        let index = self.replica.applied(shard);
        self.replaced(now, shard, index);
        self.kept_from.insert(shard, index.next());
        self.wal.release(&self.kept_from)?;
        Ok(index)
    }

    /// Records that another checkpoint has replaced the shard's. Readers see it, and it counts for the current round.
    fn replaced(&mut self, now: Now, shard: ShardId, index: Index) {
        self.shown.insert(shard, (index, now.mono));
        self.to_save.retain(|other| *other != shard);
    }

    // Stopping and sleeping.

    /// Returns whether a round of checkpoints is in progress.
    pub fn is_saving(&self) -> bool {
        self.saving.is_some() || self.search.is_some() || !self.to_save.is_empty()
    }

    /// Returns whether another turn has rows to collect at once.
    pub fn is_collecting(&self) -> bool {
        self.saving.as_ref().is_some_and(|saving| !saving.complete && saving.waiting.is_none())
    }

    /// Returns whether the last round of checkpoints covers all writes.
    pub fn has_saved_all(&self) -> bool {
        self.wal.stats().bytes == self.log_bytes_at_checkpoint
    }

    /// Returns whether a round of checkpoints has begun since the node was asked to stop.
    pub fn has_saved_since_stop(&self) -> bool {
        self.saved_since_stop
    }

    /// Records in the log how far it is synced. Call it when the node is idle.
    ///
    /// # Errors
    /// The disk failed. The node must stop.
    pub fn settle(&mut self) -> Result<(), StorageError> {
        self.wal.settle()
    }

    /// Makes all writes durable before the node stops.
    ///
    /// # Errors
    /// The disk failed.
    pub fn finish(&mut self) -> Result<(), StorageError> {
        self.wal.flush(true)?;
        self.wal.settle()
    }
}
