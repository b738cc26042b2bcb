//! Opens a node's data, starts the threads beside the loop, and ends them after the loop.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use base::machine::StateMachine;
use replica::leadership::{Promotion, RECORDS};
use replica::{LogWriter, Node, RunnerConfig, ShardThreads};
use storage::StorageError;
use storage::disk::Disk;

use crate::checkpoints::fetches::Fetches;
use crate::checkpoints::readers::OnFailure;
use crate::checkpoints::reclaiming::Reclaimer;
use crate::checkpoints::rows::Rows;
use crate::checkpoints::scans::Scans;
use crate::checkpoints::scrub::Scrub;
use crate::checkpoints::writer::CheckpointJobs;
use crate::config::{Data, Durability, NodeConfig};
use crate::driver::disputes::read_record;
use crate::driver::hooks::LoopHooks;
use crate::driver::inbox::Control;
use crate::driver::pool::Pool;
use crate::driver::recall::ReceivedRecalls;
use crate::driver::{Driver, RestartState, Start, log, spills};
use crate::errors::NodeError;
use crate::events::counts::Candidacies;
use crate::events::elections::Elections;
use crate::health::full_disk::FullDisk;
use crate::start::open::{StoredData, lost_log, open};
use crate::status::Stage;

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
        let disk = FullDisk::new(state.health.clone(), folder, config.disk_critical);
        let StoredData { wal, mut shards, checkpoints, readers, snapshots } =
            open::<S, D>(disks, &disk, &identity, founding.as_ref(), segment_bytes, progress)?;
        for (shard, restored) in &shards {
            state.checkpoints.visibility.set(*shard, restored.index, state.clock.now().mono);
        }
        for (shard, restored) in &mut shards {
            prepare(&mut restored.machine);
            restored.record = folder.map(|folder| read_record(folder, *shard)).unwrap_or_default();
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
        let (log, log_thread) = log::start(LogWriter::new(wal), state.inbox.clone(), disk.clone()).map_err(failed)?;
        let (background, checkpoint_threads) =
            CheckpointJobs::start(threads, checkpoints, &state.inbox, &state.checkpoints.damage, &reclaimer, &disk)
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
            scrub,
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
            disputed_since: BTreeMap::new(),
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
        driver.state.health.is_stopping.fetch_or(!gives_up, Ordering::Relaxed);
        let Driver {
            config,
            state,
            prepare,
            observe,
            node,
            background,
            fetches,
            scrub,
            spills,
            log,
            threads,
            incomplete,
            ..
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
