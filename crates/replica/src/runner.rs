//! Runs a replica with its log and its checkpoints, in turns.
//!
//! This module defines the order of the steps. A driver provides a clock, and threads for the log, jobs and fetches.
//! In each turn it calls [`Runner::begin`], [`Runner::write`] and [`Runner::checkpoint`], in this order, and sends the
//! messages, replies and transitions in [`Runner::effects`] after `write`. No step waits for the disk. Messages that
//! depend on durable writes appear in the effects after [`Runner::logged`]. A crash between any two steps loses no
//! acknowledged write.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use base::machine::{ShardInfo, StateMachine};
use base::rows::Changes;
use base::{Index, Millis, Mono, ShardId, Term};
use storage::checkpoint::{Meta, Staged};
use storage::wal::Spare;

use crate::cut::{CutSearch, Holds, OnCut};
use crate::disputes::Record;
use crate::event::{AfterSync, Client, Effects, Event, Now, Swap};
use crate::log::{LogJob, LogQueue, Logged, MakeSpare};
use crate::members::Members;
use crate::replica::Replica;
use crate::shard::Halt;
use crate::step::{Collected, Executor};
use crate::threads::ShardThreads;
use consensus::Message;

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
    /// The threads that perform [`Job`]s. Each saves one shard at a time.
    pub threads: ShardThreads,
}

/// Slow work that runs on another thread. The jobs of a [shard](Job::shard) run in order.
pub enum Job {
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
    /// Make the shard's part in disputes durable. The next start needs it as [`crate::RestoreShard::record`].
    Record(ShardId, Record),
    /// Drop a value that takes long to drop.
    Drop(ShardId, Box<dyn Send>),
    /// Create a spare file for the log, then call [`Runner::add_spare`].
    MakeSpare(MakeSpare),
}

impl Job {
    /// Returns the shard whose thread performs the job.
    pub fn shard(&self) -> ShardId {
        match self {
            Job::Write(shard, _) | Job::Commit(shard, _) | Job::Show(shard, _) | Job::Drop(shard, _) => *shard,
            Job::Record(shard, _) => *shard,
            Job::Install(info, _) => info.shard,
            Job::Restore(_, swap) => swap.shard,
            Job::MakeSpare(_) => ShardId(0),
        }
    }
}

/// The queues of [`Job`]s, one for each thread.
pub trait Jobs {
    /// Adds a job if the queue has room.
    ///
    /// # Errors
    /// The queue is full. The job is returned.
    fn try_queue(&mut self, job: Job) -> Result<(), Job>;

    /// Adds a job, even if the queue is full. There are only a few such jobs for each shard.
    fn queue(&mut self, job: Job);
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

impl Saving {
    fn wants_rows(&self) -> bool {
        !self.complete && self.waiting.is_none()
    }

    /// Adds the collected changes to the job queue, and then the end of the checkpoint, as far as there is room.
    fn queue(&mut self, is_durable: bool, jobs: &mut impl Jobs) {
        if let Some(changes) = self.waiting.take()
            && let Err(Job::Write(_, changes)) = jobs.try_queue(Job::Write(self.shard, changes))
        {
            self.waiting = Some(changes);
        }
        if self.complete && self.waiting.is_none() && !self.committed {
            let end = if is_durable { Job::Commit } else { Job::Show };
            self.committed = jobs.try_queue(end(self.shard, self.meta.clone())).is_ok();
        }
    }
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
    /// The member that has sent it.
    source: u64,
    members: Members,
    done: Box<dyn FnOnce() + Send>,
}

/// A replica with its log and its checkpoints.
pub struct Runner<S: StateMachine, C> {
    config: RunnerConfig,
    /// The replica.
    pub replica: Replica<S, C>,
    /// The replica's output. A driver takes the fetches, replies, messages, transitions, signals and proposals after
    /// [`Runner::write`].
    pub effects: Effects<S, C>,
    pub(crate) log: LogQueue,
    /// Bytes that were written to the log since it was opened.
    log_bytes: u64,
    /// Snapshots that consensus may accept in this turn.
    arrived: BTreeMap<ShardId, Box<Arrived>>,
    /// Snapshots that are being installed.
    installing: BTreeMap<ShardId, Installing>,
    /// Shards whose staged files are being installed.
    swapping: BTreeSet<ShardId>,
    /// The last record of each shard that was found at the start or passed to a job.
    recorded: Vec<Record>,
    /// The shards that the current round of checkpoints has not saved yet.
    to_save: Vec<ShardId>,
    /// The checkpoint in progress on each thread.
    saving: Vec<Option<Saving>>,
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

impl<S: StateMachine, C: Client> Runner<S, C> {
    /// Returns the runner of a replica. The log must keep the entries of each shard from `kept_from` on.
    pub fn new(config: RunnerConfig, now: Now, replica: Replica<S, C>, kept_from: BTreeMap<ShardId, Index>) -> Self {
        let shown = replica.shards().into_iter().map(|shard| (shard, (replica.applied(shard), now.mono))).collect();
        Runner {
            config,
            recorded: replica.records().map(|(_, record)| record.clone()).collect(),
            replica,
            is_durable: true,
            round_since: now.mono,
            show_from: now.mono,
            shown,
            effects: Effects::default(),
            log: LogQueue::new(config.buffered, now.mono),
            log_bytes: 0,
            arrived: BTreeMap::new(),
            installing: BTreeMap::new(),
            swapping: BTreeSet::new(),
            to_save: Vec::new(),
            saving: (0..config.threads.count()).map(|_| None).collect(),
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
        self.log.add_spare(spare);
    }

    // A turn.

    /// Performs all pending work. [`Runner::effects`] then holds the output that can be sent at once.
    ///
    /// # Errors
    /// A committed entry cannot be applied, or a part of the log is lost. The node must stop.
    ///
    /// # Panics
    /// Consensus accepted a snapshot that has not arrived.
    pub fn begin(&mut self, now: Now, executor: &mut impl Executor<S, C>, jobs: &mut impl Jobs) -> Result<(), Halt> {
        self.replica.poll(now, executor, &mut self.effects)?;
        if let Some(search) = &self.search {
            search.advance(now, &mut self.replica, &mut self.effects)?;
        }
        self.install(now, jobs);
        self.save_records(|job| jobs.try_queue(job).is_ok());
        Ok(())
    }

    /// Passes a job for each changed record to `queue`, which returns whether it has taken the job.
    fn save_records(&mut self, mut queue: impl FnMut(Job) -> bool) {
        for ((shard, record), recorded) in self.replica.records().zip(&mut self.recorded) {
            if record != recorded && queue(Job::Record(shard, record.clone())) {
                recorded.clone_from(record);
            }
        }
    }

    /// Installs the snapshots that consensus has accepted.
    fn install(&mut self, now: Now, jobs: &mut impl Jobs) {
        for install in std::mem::take(&mut self.effects.installs) {
            let shard = install.shard;
            let arrived = self.arrived.remove(&shard).expect("consensus accepts what has arrived");
            assert_eq!((arrived.meta.index, arrived.meta.term), (install.index, install.term));
            let Arrived { info, message, staged, members, done, .. } = *arrived;
            self.unload(shard, jobs);
            let (index, term, source) = (install.index, install.term, message.from());
            // The copy must not be durable before the record that takes its vote.
            self.replica.shard_mut(shard).expect_copy(source, index);
            self.save_records(|job| {
                jobs.queue(job);
                true
            });
            self.installing.insert(shard, Installing { index, term, since: now.mono, source, members, done });
            jobs.queue(Job::Install(info, Box::new(staged)));
        }
        // Consensus did not accept the others. Dropping them notifies their senders.
        self.arrived.clear();
    }

    /// Installs a staged file as the shard's checkpoint, as [`Effects::swaps`] requests.
    pub fn swap(&mut self, swap: Swap, file: PathBuf, jobs: &mut impl Jobs) {
        self.unload(swap.shard, jobs);
        self.swapping.insert(swap.shard);
        jobs.queue(Job::Restore(file, Box::new(swap)));
    }

    /// Drops the state of a shard that is being replaced, and cancels its save. The current round waits for the
    /// replacement, which is also a checkpoint.
    fn unload(&mut self, shard: ShardId, jobs: &mut impl Jobs) {
        jobs.queue(Job::Drop(shard, Box::new(self.replica.unload(shard, &mut self.effects))));
        self.frozen.remove(&shard);
        if self.saving_of(shard).take_if(|saving| saving.shard == shard).is_some() {
            self.to_save.push(shard);
        }
    }

    /// Queues the writes of this turn. Returns a job for the [`crate::LogWriter`] if one is due and the last one has
    /// ended.
    pub fn write(&mut self, now: Now) -> Option<LogJob> {
        let Effects { writes, must_sync, after_sync, .. } = &mut self.effects;
        let free = self.log.add(now.mono, writes, std::mem::take(must_sync), std::mem::take(after_sync));
        self.on_synced(free);
        self.log.next_job(now.mono)
    }

    /// Handles the end of the job from [`Runner::write`].
    pub fn logged(&mut self, logged: Logged, jobs: &mut impl Jobs) {
        self.log_bytes = logged.stats.bytes;
        logged.make_spare.into_iter().for_each(|job| jobs.queue(Job::MakeSpare(job)));
        let free = self.log.on_logged();
        self.on_synced(free);
    }

    fn on_synced(&mut self, free: Option<AfterSync>) {
        if let Some(after_sync) = free {
            self.effects.messages.extend(self.replica.on_synced(after_sync));
        }
    }

    /// Begins a due round of checkpoints, and continues the current one. A node that is stopping writes a last round of
    /// all shards.
    pub fn checkpoint(&mut self, now: Now, stopping: bool, executor: &mut impl Executor<S, C>, jobs: &mut impl Jobs) {
        if !self.is_saving() {
            self.end_round(now);
            if self.holds.is_empty() {
                self.maybe_begin_round(now, stopping);
            }
        }
        self.freeze_cut(now);
        while self.search.is_none()
            && let Some(place) = self.to_save.iter().rposition(|shard| self.can_save(*shard))
        {
            let shard = self.to_save.remove(place);
            *self.saving_of(shard) = Some(self.frozen.remove(&shard).unwrap_or_else(|| self.freeze(now, shard)));
        }
        self.collect(executor, jobs);
        self.replica.stall(self.is_outrun());
    }

    /// Returns whether so much waits behind the checkpoint in progress that operations must wait too. A checkpoint
    /// needs its changes in memory, and twice on the disk.
    fn is_outrun(&self) -> bool {
        let written = self.log_bytes - self.log_bytes_at_checkpoint;
        let written_max = (self.config.checkpoint_log_bytes / 2).saturating_mul(3).max(STALL_BYTES_MIN);
        (self.saving.iter().any(Option::is_some) && written >= written_max) || self.replica.is_save_overdue()
    }

    /// Begins a round of checkpoints if one is due or requested.
    fn maybe_begin_round(&mut self, now: Now, stopping: bool) {
        let is_requested = !self.callbacks[0].saves.is_empty() || !self.callbacks[0].cuts.is_empty();
        let written = self.log_bytes - self.log_bytes_at_checkpoint;
        let due = now.mono - self.last_checkpoint >= self.config.checkpoint_interval;
        let wanted = self.replica.wants_checkpoint();
        let worth = due || wanted || written >= self.config.checkpoint_log_bytes || stopping;
        self.is_durable = is_requested || (worth && self.has_unsaved());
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

    /// Returns whether anything was written or applied since the last durable round began.
    fn has_unsaved(&self) -> bool {
        self.log_bytes != self.log_bytes_at_checkpoint || self.replica.applied_entries() != self.applied_at_checkpoint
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

    /// Returns the checkpoint in progress on the thread of `shard`.
    fn saving_of(&mut self, shard: ShardId) -> &mut Option<Saving> {
        &mut self.saving[self.config.threads.of(shard)]
    }

    fn can_save(&self, shard: ShardId) -> bool {
        self.saving[self.config.threads.of(shard)].is_none() && !self.is_being_replaced(shard)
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

    /// Collects some rows of the checkpoints in progress and adds them to the job queues.
    fn collect(&mut self, executor: &mut impl Executor<S, C>, jobs: &mut impl Jobs) {
        let shards = self.saving.iter().flatten().filter(|saving| saving.wants_rows()).map(|saving| saving.shard);
        for (shard, Collected { changes, is_complete }) in self.replica.collect(shards, executor) {
            let saving = self.saving_of(shard).as_mut().expect("it has wanted these rows");
            (saving.waiting, saving.complete) = (Some(changes), is_complete);
        }
        self.saving.iter_mut().flatten().for_each(|saving| saving.queue(self.is_durable, jobs));
    }

    // Completed jobs.

    /// Handles a checkpoint that is durable or visible. Returns false if it is not durable, or if a snapshot has
    /// replaced it.
    pub fn saved(&mut self, shard: ShardId, index: Index, jobs: &mut impl Jobs) -> bool {
        let of_this = |saving: &mut Saving| saving.shard == shard && saving.meta.index == index;
        let Some(saving) = self.saving_of(shard).take_if(of_this) else { return false };
        self.shown.insert(shard, (index, saving.at));
        let garbage = if self.is_durable { self.replica.saved(shard) } else { self.replica.shown(shard) };
        jobs.queue(Job::Drop(shard, garbage));
        if !self.is_durable {
            return false;
        }
        self.kept_from.insert(shard, index.next());
        self.log.release(&self.kept_from);
        true
    }

    /// Completes the installation of a snapshot, whose state is `machine`.
    ///
    /// # Panics
    /// No snapshot of the shard is being installed.
    pub fn installed(&mut self, now: Now, shard: ShardId, machine: S) -> Installed {
        let Installing { index, term, since, source, members, done } =
            self.installing.remove(&shard).expect("it was being installed");
        self.replica.installed(now, shard, machine, members, &mut self.effects);
        self.replica.shard_mut(shard).forget_disputes(Some(source));
        self.kept_from.insert(shard, index.next());
        self.replaced(now, shard, index);
        done();
        Installed { index, term, took: now.mono - since }
    }

    /// Completes the installation of a staged file, whose checkpoint has this state and these members. Returns its
    /// index.
    ///
    /// # Panics
    /// No staged file of the shard is being installed.
    pub fn restored(&mut self, now: Now, shard: ShardId, machine: S, members: Members) -> Index {
        assert!(self.swapping.remove(&shard), "it was being restored");
        self.replica.restored(now, shard, machine, members, &mut self.effects);
        self.replica.shard_mut(shard).forget_disputes(None);
        let index = self.replica.applied(shard);
        self.replaced(now, shard, index);
        self.kept_from.insert(shard, index.next());
        self.log.release(&self.kept_from);
        index
    }

    /// Records that another checkpoint has replaced the shard's. Readers see it, and it counts for the current round.
    fn replaced(&mut self, now: Now, shard: ShardId, index: Index) {
        self.shown.insert(shard, (index, now.mono));
        self.to_save.retain(|other| *other != shard);
    }

    // Stopping and sleeping.

    /// Returns whether a round of checkpoints is in progress.
    pub fn is_saving(&self) -> bool {
        self.saving.iter().any(Option::is_some) || self.search.is_some() || !self.to_save.is_empty()
    }

    /// Returns whether another turn has rows to collect at once.
    pub fn is_collecting(&self) -> bool {
        self.saving.iter().flatten().any(Saving::wants_rows)
    }

    /// Returns whether the last round of checkpoints covers all writes.
    pub fn has_saved_all(&self) -> bool {
        self.log.is_idle() && !self.has_unsaved()
    }

    /// Returns whether a round of checkpoints has begun since the node was asked to stop.
    pub fn has_saved_since_stop(&self) -> bool {
        self.saved_since_stop
    }

    /// Returns the last job of the log, which makes all writes durable. It may follow one that is in progress.
    pub fn finish(&mut self) -> LogJob {
        self.log.last_job()
    }
}
