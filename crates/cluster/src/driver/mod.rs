//! The loop: the thread that runs a node's replica.
//!
//! Each turn takes the queued requests, runs the replica, passes its writes to the thread of the log, and sends the
//! replies. It waits for nothing else. The writes of the turns during a sync share the next one.
//!
//! The `pool` runs the steps of busy shards beside it. Other threads reach the loop through its `inbox`.

pub(crate) mod hooks;
mod illness;
pub(crate) mod inbox;
mod log;
mod pool;
mod recall;
mod reporting;
mod spills;
pub(crate) mod state;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base::log::SpillJob;
use base::machine::StateMachine;
use base::rows::Unreadable;
use base::{Index, Millis, Mono, ShardId};
use replica::forming::Proposal;
use replica::leadership::{Promotion, RECORDS};
use replica::node::Done;
use replica::recall::Recall;
use replica::{
    Event, FetchResult, Halt, Installed, LogJob, LogWriter, Logged, Members, Message, Node, NodeControl, Now,
    RestoreStep, Role, RunnerConfig, ShardThreads, Transition,
};
use storage::StorageError;
use storage::checkpoint::RowReader;
use storage::disk::Disk;
use storage::identity::Identity;

use crate::checkpoints::fetches::Fetches;
use crate::checkpoints::readers::{OnFailure, READERS, checkpoint_name};
use crate::checkpoints::reclaiming::Reclaimer;
use crate::checkpoints::rows::Rows;
use crate::checkpoints::scans::Scans;
use crate::checkpoints::scrub::Scrub;
use crate::checkpoints::writer::CheckpointJobs;
use crate::config::{Data, Durability, NodeConfig};
use crate::driver::hooks::{LoopHooks, SharedObserver};
use crate::driver::inbox::{Control, Saved};
use crate::driver::pool::Pool;
use crate::driver::recall::{ReceivedRecalls, refuse_requests};
use crate::errors::NodeError;
use crate::events::counts::Candidacies;
use crate::events::elections::Elections;
use crate::events::{Draft, Level};
use crate::health::alarms::Alarm;
use crate::health::exchange::announce;
use crate::peer::snapshots;
use crate::requests::replies::{Replies, ReplyTo};
use crate::start::open::{StoredData, lost_log, open};
use crate::state::State;
use crate::status::{NodeStatus, Stage};

/// Longest sleep of the loop, so that its last turn shows whether it is alive.
const SLEEP_MAX: Duration = Duration::from_millis(1_000);

/// Time from the start of a job of the log during which requests do not wake the loop. A fast disk is done by then, so
/// the requests form one batch. On a slow disk, reads wait no longer than this.
const DOZE_MAX: Duration = Duration::from_millis(2);

/// Time for which a stopping node keeps running after it has led. It still answers the operations that it has proposed,
/// and refuses those of members that do not know the new leader yet. A closed connection would leave both unknown.
const AFTER_HAND_OVER: Duration = Duration::from_millis(250);

/// The leader aborts a restore after this time without a report from the node that runs it.
const SILENCE_MAX: Millis = Millis(10_000);

/// What the loop's thread starts with.
pub(crate) struct Start<S: StateMachine> {
    pub(crate) config: NodeConfig,
    pub(crate) state: Arc<State<S>>,
    pub(crate) hooks: LoopHooks<S>,
    pub(crate) identity: Identity,
    /// The cluster proposal that this node has accepted.
    pub(crate) founding: Option<Proposal>,
    /// The cluster was founded just now.
    pub(crate) fresh: bool,
    /// The data directory still holds an incomplete log of an earlier identity, see [`crate::start::incomplete_log`].
    pub(crate) succeeds: bool,
}

/// What a node starts again with after it has left its own cluster to join another one.
pub(crate) struct RestartState<S: StateMachine> {
    pub(crate) start: Start<S>,
    /// The other cluster.
    pub(crate) recall: Recall,
}

/// A leadership transfer in progress.
struct LeadershipTransfer {
    to: u64,
    since: Mono,
    /// A word of [`crate::events::raft::why`].
    why: &'static str,
}

pub(crate) struct Driver<S: StateMachine> {
    /// The data directory; `None`: the data is in memory.
    folder: Option<PathBuf>,
    config: NodeConfig,
    state: Arc<State<S>>,
    prepare: Box<dyn Fn(&mut S) + Send>,
    observe: Arc<SharedObserver<S>>,
    /// When the node that runs the current restore last reported.
    restore_heard: Mono,
    node: Node<S, ReplyTo<S>>,
    pool: Pool<S>,
    background: CheckpointJobs,
    fetches: Fetches<S>,
    spills: Sender<(ShardId, SpillJob)>,
    log: Sender<LogJob>,
    /// When the job of the log in progress began.
    logging_since: Option<Instant>,
    /// The threads of the log, of the checkpoints, of the fetches and of the spills.
    threads: Vec<JoinHandle<()>>,
    /// Entries proposed here and not committed yet, by shard, with the time of the proposal.
    proposed: BTreeMap<ShardId, VecDeque<(Index, Instant)>>,
    /// Replies of this turn by lane.
    replies: Vec<Replies<S>>,
    /// When the leader of each shard last changed.
    leader_since: BTreeMap<ShardId, Mono>,
    /// How long elections take.
    elections: Elections,
    candidacies: Candidacies,
    next_status: Mono,
    /// Groups whose leadership this node is transferring.
    transfers: BTreeMap<ShardId, LeadershipTransfer>,
    /// Groups for which an operator has asked for a transfer.
    requested_transfers: BTreeSet<ShardId>,
    /// Groups whose configuration was logged.
    configured: BTreeSet<ShardId>,
    recall: ReceivedRecalls,
    /// The shards whose damage was reported.
    damaged: BTreeSet<ShardId>,
    /// Since when this node differs from another one without a majority for either.
    disputed_since: Option<Mono>,
    /// Files of the log are missing. The node stops with this error after a last checkpoint.
    incomplete: Option<StorageError>,
    stopping: bool,
    /// When this node last led a shard. `None` unless it led when it began to drain.
    last_led: Option<Instant>,
}

impl<S: StateMachine> Driver<S> {
    /// Opens the node's data and runs the node until it stops. Returns `Some` if the node leaves its cluster for
    /// another one. `disks`: see [`open`].
    pub(crate) fn run<D: Disk>(
        disks: [D; 2],
        folder: Option<&Path>,
        start: Start<S>,
    ) -> Result<Option<RestartState<S>>, NodeError> {
        let Start { config, state, hooks, identity, founding, fresh, .. } = start;
        let LoopHooks { prepare, observe } = hooks;
        let progress = |text: String| {
            state.published.status.send_modify(|status| status.stage = Stage::Starting(text));
        };
        // In memory, segments can be small: pre-zeroed segments only speed up syncs.
        let segment_bytes = if folder.is_some() { config.segment_bytes } else { config.segment_bytes.min(4 << 20) };
        let StoredData { wal, mut shards, checkpoints, readers, snapshots } =
            open::<S, D>(disks, folder, &identity, founding.as_ref(), segment_bytes, progress)?;
        for (shard, restored) in &shards {
            state.checkpoints.visibility.set(*shard, restored.index, state.clock.now().mono);
        }
        for restored in shards.values_mut() {
            prepare(&mut restored.machine);
        }
        let members = shards.iter().map(|(shard, restored)| (*shard, restored.members.clone())).collect();
        state.backups.staging.load(&members).map_err(NodeError::Storage)?;
        state.checkpoints.set_snapshots(snapshots);
        let now = state.clock.now_with_sleep();
        let founded = founding.as_ref().filter(|_| fresh);
        let threads = state.shard_threads;
        let node = Node::new(node_config(&config, identity.incarnation.0, threads), now, shards, founded)
            .map_err(|(shard, lost)| lost_log(folder, shard, lost))?;
        let failed =
            |cause| NodeError::Storage(StorageError::Failed { doing: "start", file: "a thread".into(), cause });
        let inbox = state.inbox.clone();
        let damage = state.checkpoints.damage.clone();
        let fail: OnFailure = Arc::new(move |failure| {
            if !damage.note(&failure) {
                inbox.control(Control::Failed(failure));
            }
        });
        let [fetching, single, quick, slow] = readers;
        let (fetches, fetch_threads) = Fetches::start(threads, fetching, &state.inbox).map_err(failed)?;
        let (spills, spill_thread) = spills::start(folder.map(Path::to_owned), state.inbox.clone()).map_err(failed)?;
        let scans = Scans::start(quick, slow, &fail, &state.checkpoints.damage).map_err(failed)?;
        let rows = Rows::start(threads, single, folder.map(Path::to_owned), fail, scans).map_err(failed)?;
        *state.checkpoints.rows.lock() = Some(rows);
        let reclaimer = Reclaimer::new(&config, state.health.clone());
        state.counters.on_logged(&wal.stats());
        let (log, log_thread) = log::start(LogWriter::new(wal), state.inbox.clone()).map_err(failed)?;
        let (background, checkpoint_threads) =
            CheckpointJobs::start(threads, checkpoints, &state.inbox, &state.checkpoints.damage, &reclaimer)
                .map_err(failed)?;
        let scrub = Scrub::start(state.clone(), state.checkpoints.scrub_interval).map_err(failed)?;
        let pool = Pool::start(threads, &observe).map_err(failed)?;
        let mut driver = Driver {
            folder: folder.map(Path::to_owned),
            config,
            state,
            prepare,
            observe,
            restore_heard: now.mono,
            node,
            pool,
            background,
            fetches,
            spills,
            log,
            logging_since: None,
            threads: [log_thread, spill_thread].into_iter().chain(checkpoint_threads).chain(fetch_threads).collect(),
            proposed: BTreeMap::new(),
            replies: Vec::new(),
            leader_since: BTreeMap::new(),
            elections: Elections::default(),
            candidacies: Candidacies::default(),
            next_status: now.mono,
            transfers: BTreeMap::new(),
            requested_transfers: BTreeSet::new(),
            configured: BTreeSet::new(),
            recall: ReceivedRecalls::default(),
            damaged: BTreeSet::new(),
            disputed_since: None,
            incomplete: None,
            stopping: false,
            last_led: None,
        };
        let records = driver.node.runner.replica.members(RECORDS);
        if driver.state.is_alone && records.configuration.members().len() > 1 {
            let names: Vec<&str> = records.iter().map(|member| member.name.as_str()).collect();
            tracing::warn!(
                target: "raft",
                event = "raft.no_peers",
                "this node belongs to a cluster with the members {}, but has no peer address and cannot reach them; \
                 set --raft-addr",
                names.join(", ")
            );
        }
        driver.follow_incarnation();
        for shard in driver.node.runner.replica.shards() {
            let status = driver.node.runner.replica.leader(shard);
            let members = driver.node.runner.replica.members(shard).clone();
            driver.state.requests.routes.set(shard, status, now.mono);
            driver.remember_elections(shard);
            driver.log_start(shard);
            if shard == RECORDS {
                driver.state.set_members(members);
            }
        }
        driver.state.repeat_reports();
        driver.node.lead_first(now, driver.state.peers.is_up());
        driver.publish(Stage::Running);
        let outcome = driver.turns();
        let gives_up = matches!(outcome, Ok(Some(_)));
        driver.publish(if gives_up { Stage::Starting("joining another cluster".into()) } else { Stage::Stopped });
        *driver.state.checkpoints.rows.lock() = None;
        let Driver {
            config, state, prepare, observe, node, background, fetches, spills, log, threads, incomplete, ..
        } = driver;
        drop((fetches, spills, scrub, node, background, log));
        let ended: Vec<_> = threads.into_iter().map(JoinHandle::join).collect();
        let failure = state.inbox.end_of_loop();
        // Whatever else has failed then is a consequence.
        incomplete.map_or(Ok(()), |incomplete| Err(NodeError::Storage(incomplete)))?;
        let recall = outcome?;
        failure.map_or(Ok(()), |failure| Err(NodeError::Storage(failure)))?;
        ended.into_iter().try_for_each(|ended| ended.map_err(|_| NodeError::Panicked))?;
        let hooks = LoopHooks { prepare, observe };
        let start = Start { config, state, hooks, identity, founding: None, fresh: false, succeeds: false };
        Ok(recall.map(|recall| RestartState { start, recall }))
    }

    /// Runs the loop. Returns `Some` if this node leaves its cluster for another one that has it as a member.
    fn turns(&mut self) -> Result<Option<Recall>, NodeError> {
        loop {
            let now = self.state.clock.now_with_sleep();
            self.node.read_clock(now);
            // A thread that ends with an error has queued it by now.
            let has_lost_thread = self.threads.iter().any(JoinHandle::is_finished);
            self.take_controls(now)?;
            if has_lost_thread {
                return Err(NodeError::Panicked);
            }
            // The acknowledgements that waited for a sync must not wait for this turn too.
            self.send_messages();
            self.tick(now);
            if let Some(recall) = self.follow_recall(now) {
                return Ok(Some(recall));
            }
            self.take_messages(now);
            self.take_requests(now);
            self.lead(now);
            let begun = Instant::now();
            let applied_before = self.node.runner.replica.applied_entries();
            let begun_turn = self.node.runner.begin(now, &mut self.pool, &mut self.background);
            begun_turn.map_err(|halt| match halt {
                Halt::Fault(fault) => NodeError::Fault(fault),
                Halt::Lost(shard, lost) => lost_log(self.folder.as_deref(), shard, lost),
            })?;
            self.write_log(now);
            self.node.runner.effects.fetches.drain(..).for_each(|job| self.fetches.queue(job));
            for job in self.node.runner.effects.spills.drain(..) {
                // If the thread has ended, the next turn notices it.
                let _ = self.spills.send(job);
            }
            self.swap();
            self.measure(begun, applied_before);
            self.state.counters.turns.fetch_add(1, Ordering::Relaxed);
            self.follow_transitions(now);
            self.hand_out_replies();
            self.send_messages();
            // A node that leads nothing stops after one round of checkpoints. If it waited for a checkpoint of all
            // entries, a constant stream of new ones would keep it from stopping.
            let saves_last = self.stopping && (self.leads() || !self.node.runner.has_saved_since_stop());
            // So would further rounds: on a slow disk, the next one is always due.
            if saves_last || !self.is_done() {
                self.node.runner.checkpoint(now, saves_last, &mut self.pool, &mut self.background);
            }
            if self.last_led.is_some() && self.leads() {
                self.last_led = Some(Instant::now());
            }
            if self.is_done() {
                // If the thread has ended, it has queued the reason.
                let _ = self.log.send(self.node.runner.finish());
                return Ok(None);
            }
            self.sleep_if_idle();
        }
    }

    /// Records how long this turn's apply took, and the commit time of entries committed by now.
    fn measure(&mut self, begun: Instant, applied_before: u64) {
        let counters = &self.state.counters;
        for (shard, index, operations) in self.node.runner.effects.proposed.drain(..) {
            counters.batch_operations.record(operations as u64);
            self.proposed.entry(shard).or_default().push_back((index, begun));
        }
        if self.node.runner.replica.applied_entries() == applied_before {
            return;
        }
        counters.apply_time.record_duration(begun.elapsed());
        for (shard, proposed) in &mut self.proposed {
            let applied = self.node.runner.replica.applied(*shard);
            let done = proposed.partition_point(|(index, _)| *index <= applied);
            for (_, at) in proposed.drain(..done) {
                counters.commit_time.record_duration(begun - at);
            }
        }
    }

    fn tick(&mut self, now: Now) {
        if !self.node.is_tick_due(now) {
            return;
        }
        self.examine(now);
        self.state.repeat_compensations(now.mono);
        self.abort_silent_restore(now);
        self.log_status(now);
        self.publish(self.stage());
    }

    /// Aborts a restore whose node no longer reports, if this node leads group 0.
    fn abort_silent_restore(&mut self, now: Now) {
        let restores = *self.node.runner.replica.members(RECORDS).restores();
        let Some(id) = restores.last.filter(|_| restores.pending) else {
            self.restore_heard = now.mono;
            return;
        };
        if self.node.runner.replica.leader(RECORDS) != self.state.me {
            // A new leader waits for the full time again.
            self.restore_heard = now.mono;
        } else if now.mono - self.restore_heard >= SILENCE_MAX {
            self.restore_heard = now.mono;
            tracing::warn!(
                target: "raft",
                event = "restore.given_up",
                "restore aborted: the node that runs it has stopped reporting"
            );
            let (sender, _nobody) = tokio::sync::oneshot::channel();
            let client = ReplyTo::Local { sender, lane: None };
            let event = Event::Restore { shard: RECORDS, step: RestoreStep::Abort(id), client };
            self.node.runner.on_event(now, event);
        }
    }

    fn follow_incarnation(&self) {
        if let Some(id) = self.node.runner.replica.members(RECORDS).restores().done {
            self.state.membership.restored.store(id.incarnation.0, Ordering::Relaxed);
        }
    }

    /// Deletes staged parts that are no longer needed.
    fn forget_staged(&mut self) {
        let first = *self.node.runner.replica.members(RECORDS).restores();
        let needs = |id, shard| first.needs(id, self.node.runner.replica.members(shard).restores());
        if let Err(error) = self.state.backups.staging.forget(needs) {
            // The next start tries again.
            tracing::warn!(event = "restore.leftover", %error, "cannot remove a staged backup");
        }
    }

    /// Sends the messages of this turn together.
    fn send_messages(&mut self) {
        let messages = std::mem::take(&mut self.node.runner.effects.messages);
        if self.state.is_alone || messages.is_empty() {
            return;
        }
        let mut by_member: BTreeMap<u64, Vec<(ShardId, Message)>> = BTreeMap::new();
        for (shard, message) in messages {
            if message.snapshot().is_some() {
                snapshots::begin(&self.state, shard, self.node.runner.replica.first(shard), message);
                continue;
            }
            by_member.entry(message.to()).or_default().push((shard, message));
        }
        for (id, messages) in by_member {
            // Messages that cannot be sent are lost, as on any network; the leader probes the member when it is back.
            let hlc = self.state.events.hlc.last();
            let _ = self.state.peers.links.get(id).is_some_and(|link| link.send(messages, hlc));
        }
    }

    fn take_controls(&mut self, now: Now) -> Result<(), NodeError> {
        while let Some(control) = self.state.inbox.pop_control() {
            match control {
                Control::Node(control) => drop(self.take(now, control)),
                Control::Logged(logged, took) => self.on_logged(now, logged, took),
                Control::Fetched(result, failure) => self.on_fetched(now, result, failure)?,
                Control::Recalled(recall) => self.recall.heard = Some(*recall),
                Control::Transfer(shard, to) => {
                    self.requested_transfers.insert(shard);
                    self.node.runner.on_event(now, Event::Transfer { shard, to });
                }
                Control::Installed(shard, machine, readers) => self.on_installed(now, shard, machine, readers),
                Control::StillRestoring(id) => {
                    if self.node.runner.replica.members(RECORDS).restores().last == Some(id) {
                        self.restore_heard = now.mono;
                    }
                }
                Control::Restored(shard, machine, members, readers) => {
                    self.on_restored(now, shard, machine, members, readers);
                }
                Control::Stop => self.stop(now),
                Control::Saved(saved) => self.on_saved(now, &saved),
                Control::Failed(failure) => return Err(NodeError::Storage(failure)),
            }
        }
        Ok(())
    }

    fn take(&mut self, now: Now, control: NodeControl<S, ReplyTo<S>>) -> Option<Done> {
        if matches!(control, NodeControl::Drain) && self.leads() {
            self.last_led = Some(Instant::now());
        }
        self.node.take(now, control, &self.prepare, &mut self.background)
    }

    fn stop(&mut self, now: Now) {
        if !std::mem::replace(&mut self.stopping, true) {
            self.take(now, NodeControl::Drain);
            self.publish(Stage::Draining);
        }
    }

    fn follow_recall(&mut self, now: Now) -> Option<Recall> {
        let was_halted = self.recall.halted.is_some();
        let recall = if self.stopping { None } else { self.recall.follow(now, &mut self.node, &self.state) };
        if self.recall.halted.is_some() != was_halted {
            self.publish(self.stage());
        }
        recall
    }

    fn lead(&mut self, now: Now) {
        // A node without a peer address always leads.
        if self.state.is_alone {
            return;
        }
        let Some(moved) = self.node.lead(now) else { return };
        for record in moved {
            tracing::info!(
                target: "raft",
                event = "raft.member.address",
                member = %record.name,
                "the peer address of {} is now {}",
                record.name,
                record.peer
            );
        }
        // This node reports the transfer before any other node can see it.
        self.publish(self.stage());
    }

    fn take_messages(&mut self, now: Now) {
        while let Some((shard, message)) = self.state.inbox.pop_message() {
            if message.from() == self.state.requests.routes.leader(shard) {
                self.elections.on_contact(now, shard);
            }
            self.node.runner.on_event(now, Event::Message { shard, message });
        }
    }

    fn take_requests(&mut self, now: Now) {
        if self.recall.halted.is_some() || self.incomplete.is_some() {
            return refuse_requests(&self.state);
        }
        for number in 0..self.config.shards {
            let shard = ShardId(number);
            while self.node.runner.replica.has_room(shard)
                && let Some(event) = self.state.inbox.pop(shard)
            {
                self.node.runner.on_event(now, event);
            }
        }
    }

    fn follow_transitions(&mut self, now: Now) {
        if !self.node.runner.effects.transitions.is_empty() {
            for transition in std::mem::take(&mut self.node.runner.effects.transitions) {
                match transition {
                    Transition::Group { shard, group_event } => self.log_group_event(now, shard, &group_event),
                    Transition::Leader { shard, leader, .. } => {
                        self.node.leadership.changed(now);
                        self.leader_since.insert(shard, now.mono);
                        if leader != 0 {
                            self.state.counters.leader_changes.fetch_add(1, Ordering::Relaxed);
                        }
                        self.state.requests.routes.set(shard, leader, now.mono);
                        self.next_status = now.mono;
                    }
                    Transition::Ready { shard, term, index, resumed, counted, notice } => {
                        self.state.requests.routes.bump();
                        self.log_ready(now, shard, term, index);
                        let text =
                            format!("lease clock resumed at {} ms, {} ms after the last stamp", resumed.0, counted.0);
                        let clock = Draft::new(Level::Info, "raft.clock.resumed", text)
                            .with("lastStampMs", resumed.0 - counted.0)
                            .with("resumedAtMs", resumed.0)
                            .with("countedMs", counted.0);
                        self.log_vote(clock.of(shard, term, Role::Leader));
                        if let Some(notice) = notice {
                            let draft = Draft::new(Level::Info, notice.name, notice.text).of(shard, term, Role::Leader);
                            let with = |draft: Draft, (name, number)| draft.with(name, number);
                            self.state.events.emit(notice.fields.into_iter().fold(draft, with));
                        }
                    }
                    Transition::FirstWrite { shard, term, last } => {
                        let record = self.elections.on_first_write(now, shard, term, last);
                        self.record(now, shard, record);
                    }
                    Transition::Stepped { shard, by } => self.log_step(shard, by),
                    Transition::Elections { shard, .. } => self.remember_elections(shard),
                    Transition::Members { shard, members } => {
                        self.log_configuration(shard);
                        self.follow_incarnation();
                        self.forget_staged();
                        if shard == RECORDS {
                            self.log_changes(&self.state.membership.members(), &members);
                            self.state.set_members(*members);
                        }
                    }
                }
            }
            self.publish(self.stage());
        }
        self.observe.take(&mut self.node.runner.effects.signals);
    }

    fn hand_out_replies(&mut self) {
        if self.node.runner.effects.replies.is_empty() {
            return;
        }
        self.state.hand_out(self.node.runner.effects.replies.drain(..), &mut self.replies);
    }

    fn write_log(&mut self, now: Now) {
        if let Some(job) = self.node.runner.write(now) {
            self.logging_since = Some(Instant::now());
            // If the thread has ended, the next turn notices it.
            let _ = self.log.send(job);
        }
    }

    fn on_logged(&mut self, now: Now, mut logged: Logged, took: Duration) {
        self.logging_since = None;
        self.state.counters.entries.fetch_add(logged.entries as u64, Ordering::Relaxed);
        self.state.counters.on_logged(&logged.stats);
        if logged.has_synced {
            self.state.counters.sync_time.record_duration(took);
            self.log_slow(took);
        }
        if let Some(incomplete) = logged.incomplete.take() {
            // The state in memory is complete, so a last checkpoint keeps all that was applied.
            announce(&self.state, Alarm::LogIncomplete, Some(incomplete.to_string()));
            self.incomplete = Some(incomplete);
            self.stop(now);
        }
        self.take(now, NodeControl::Logged(logged, Millis(took.as_millis() as u64)));
    }

    /// Ends a fetch. The node continues with a damaged or locked checkpoint file, and stops after any other failure.
    fn on_fetched(&mut self, now: Now, result: FetchResult<S>, failure: Option<StorageError>) -> Result<(), NodeError> {
        let shard = result.shard;
        // A failure in a replaced file says nothing about the new one.
        let Some(Done::Fetched(loaded)) = self.take(now, NodeControl::Fetched(result)) else { return Ok(()) };
        let invalid = loaded.err().map(|Unreadable(what)| {
            let file = checkpoint_name(self.folder.as_deref(), shard);
            StorageError::Damaged { file, offset: None, what }
        });
        let Some(failure) = failure.or(invalid) else { return Ok(()) };
        if matches!(failure, StorageError::Busy { .. }) {
            tracing::warn!(event = "storage.busy", "{failure}; until it is released, requests that need its rows wait");
        } else if !self.state.checkpoints.damage.note(&failure) {
            return Err(NodeError::Storage(failure));
        }
        Ok(())
    }

    /// Lets all threads read a shard's new checkpoint. Call it before the new state machine can fetch.
    fn replace_readers(&self, shard: ShardId, [fetching, others @ ..]: [Box<dyn RowReader>; READERS]) {
        self.fetches.replace(shard, fetching);
        if let Some(rows) = &*self.state.checkpoints.rows.lock() {
            rows.replace(shard, others);
        }
    }

    /// Installs the staged parts of a backup that the log has committed.
    fn swap(&mut self) {
        for swap in std::mem::take(&mut self.node.runner.effects.swaps) {
            let shard = swap.shard;
            match self.state.backups.staging.claim(swap.id, shard) {
                Some(path) => self.node.runner.swap(swap, path, &mut self.background),
                None => {
                    tracing::warn!(
                        target: "raft",
                        event = "restore.missed",
                        shard = shard.0,
                        "shard {shard} was restored from a backup that this node has not staged; requesting a snapshot"
                    );
                    self.node.runner.replica.ask_for_snapshot(shard);
                }
            }
        }
    }

    fn on_restored(
        &mut self,
        now: Now,
        shard: ShardId,
        machine: Box<S>,
        members: Box<Members>,
        readers: [Box<dyn RowReader>; READERS],
    ) {
        self.replace_readers(shard, readers);
        self.on_replaced(shard);
        let Some(Done::Restored(index)) = self.take(now, NodeControl::Restored(shard, machine, members)) else {
            return;
        };
        self.note_shown(shard);
        let (term, role) = self.term_and_role(shard);
        let text = format!("shard {shard} was restored from a backup, at entry {index}");
        let restored = Draft::new(Level::Info, "raft.restored", text).with("index", index.0);
        self.state.events.emit(restored.of(shard, term, role));
    }

    fn on_installed(&mut self, now: Now, shard: ShardId, machine: Box<S>, readers: [Box<dyn RowReader>; READERS]) {
        self.replace_readers(shard, readers);
        self.on_replaced(shard);
        let Some(Done::Installed(Installed { index, term, took })) =
            self.take(now, NodeControl::Installed(shard, machine))
        else {
            return;
        };
        self.note_shown(shard);
        let installed =
            Draft::new(Level::Info, "raft.snapshot.installed", format!("installed a snapshot at index {index}"))
                .with("index", index.0)
                .with("snapshotTerm", term.0)
                .with("durationMs", took.0);
        let (own_term, role) = self.term_and_role(shard);
        self.state.events.emit(installed.of(shard, own_term, role));
    }

    /// Publishes the index that readers of a shard's checkpoint see.
    fn note_shown(&self, shard: ShardId) {
        if let Some((index, at)) = self.node.runner.shown(shard) {
            self.state.checkpoints.visibility.set(shard, index, at);
        }
    }

    fn on_saved(&mut self, now: Now, saved: &Saved) {
        let Saved { shard, index, took } = *saved;
        let done = self.take(now, NodeControl::Saved(shard, index));
        self.note_shown(shard);
        let Some(Done::Saved) = done else { return };
        self.state.counters.checkpoint_time.record_duration(took);
        let taken = Draft::new(Level::Debug, "raft.snapshot.taken", format!("checkpoint at {index}"))
            .with("index", index.0)
            .with("durationMs", took.as_millis() as u64);
        let (term, role) = self.term_and_role(shard);
        self.state.events.emit(taken.of(shard, term, role).unkept());
    }

    fn stage(&self) -> Stage {
        match &self.recall.halted {
            _ if self.stopping => Stage::Draining,
            Some(why) => Stage::Unjoined(why.clone()),
            None => Stage::Running,
        }
    }

    fn publish(&self, stage: Stage) {
        let shards = self.node.runner.replica.status();
        let led = shards.iter().filter(|shard| shard.consensus.role == Role::Leader);
        let progress = led.map(|shard| (shard.shard, self.node.runner.replica.progress(shard.shard))).collect();
        let voters = |shard: ShardId| self.node.runner.replica.members(shard).configuration.voters.clone();
        let voters = self.node.runner.replica.shards().into_iter().map(|shard| (shard, voters(shard))).collect();
        let leader_since = self.leader_since.clone();
        let restores = self.node.runner.replica.shards().into_iter();
        let restores = restores.map(|shard| (shard, *self.node.runner.replica.members(shard).restores())).collect();
        let at = self.state.clock.now().mono;
        *self.state.published.shards_behind.lock() = self.node.runner.replica.shards_behind();
        *self.state.published.shards_contested.lock() = self.node.runner.replica.shards_contested();
        let is_joint = shards.iter().any(|of| self.node.runner.replica.members(of.shard).configuration.is_changing());
        self.state.published.is_joint.store(is_joint, Ordering::Release);
        self.state.published.status.send_replace(NodeStatus {
            stage,
            shards,
            progress,
            voters,
            restores,
            leader_since,
            at,
        });
    }

    fn leads(&self) -> bool {
        self.node
            .runner
            .replica
            .shards()
            .into_iter()
            .any(|shard| self.node.runner.replica.leader(shard) == self.state.me)
    }

    /// Whether a stopping node has finished all accepted requests and saved them in a checkpoint.
    fn is_done(&self) -> bool {
        let given_away =
            || self.node.leadership.is_given_away(self.state.clock.now(), self.state.me, &self.node.runner.replica);
        if !self.stopping || self.node.runner.is_saving() || !given_away() {
            return false;
        }
        let all_saved = self.node.runner.has_saved_all();
        if self.leads() {
            return all_saved && self.state.inbox.is_empty() && self.node.runner.replica.is_idle();
        }
        if self.last_led.is_some_and(|led| led.elapsed() < AFTER_HAND_OVER) {
            return false;
        }
        // Other members continue to write, so there would always be something to save. Those entries are in the log.
        (all_saved || self.node.runner.has_saved_since_stop()) && self.state.inbox.has_no_requests()
    }

    /// Sleeps until the next deadline or event if there is nothing to do.
    fn sleep_if_idle(&mut self) {
        let now = self.state.clock.now();
        let Some(wakeup) = self.node.next_wakeup(now).filter(|wakeup| *wakeup > now.mono) else { return };
        let idle = (wakeup - now.mono).to_std().min(SLEEP_MAX);
        match self.logging_since.and_then(|since| DOZE_MAX.checked_sub(since.elapsed())) {
            Some(left) => self.state.inbox.doze(idle.min(left)),
            None => self.state.inbox.sleep(idle),
        }
    }
}

fn node_config(config: &NodeConfig, id: u64, threads: ShardThreads) -> replica::node::NodeConfig {
    replica::node::NodeConfig {
        id,
        seed: getrandom::u64().expect("the operating system has random numbers"),
        election_timeout: config.election_timeout,
        heartbeat: config.heartbeat,
        entry_operations_max: config.entry_operations_max,
        entry_bytes_max: config.entry_bytes_max,
        message_bytes_max: base::limits::MESSAGE_BYTES_MAX,
        leader_wait: config.leader_wait,
        trailing_bytes: config.trailing_log_bytes,
        spill_bytes_max: if matches!(config.data, Data::Memory) { 0 } else { base::limits::SPILL_BYTES_MAX },
        runner: RunnerConfig {
            threads,
            checkpoint_interval: config.checkpoint_interval,
            checkpoint_log_bytes: config.checkpoint_log_bytes,
            buffered: match config.durability {
                Durability::Fsync => None,
                Durability::Buffered(interval) => Some(interval),
            },
        },
        promotion: config
            .peers
            .as_ref()
            .map_or(Promotion::default(), |peers| Promotion { lag: peers.promote_lag, after: peers.promote_after }),
        report_interval: config.peers.as_ref().map(|peers| peers.health_interval).unwrap_or_default(),
    }
}
