//! The threads that write checkpoints, load snapshots, create log files, drop old data and return disk space: slow
//! work that the loop must not wait for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SendError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base::ShardId;
use base::machine::StateMachine;
use replica::node::JOBS_MAX;
use replica::{Job, Jobs, NodeControl, ShardThreads, transfer};
use storage::StorageError;
use storage::checkpoint::Checkpoint;

use crate::backup::staging;
use crate::checkpoints::damage::Damage;
use crate::checkpoints::readers::readers;
use crate::checkpoints::reclaiming::Reclaimer;
use crate::checkpoints::transaction::Transaction;
use crate::driver::inbox::{Control, Inbox, Saved};
use crate::health::full_disk::FullDisk;

/// The queues of jobs from the loop.
pub(crate) struct CheckpointJobs {
    threads: ShardThreads,
    /// For each thread, its queue and the number of jobs in it.
    queues: Vec<(Sender<Job>, Arc<AtomicUsize>)>,
}

impl CheckpointJobs {
    /// Starts the threads. They end when the value is dropped.
    pub(crate) fn start<S: StateMachine>(
        threads: ShardThreads,
        checkpoints: BTreeMap<ShardId, Box<dyn Checkpoint>>,
        inbox: &Arc<Inbox<S>>,
        damage: &Arc<Damage>,
        reclaimer: &Reclaimer,
        disk: &FullDisk,
    ) -> std::io::Result<(CheckpointJobs, Vec<JoinHandle<()>>)> {
        let (mut queues, mut handles) = (Vec::new(), Vec::new());
        for checkpoints in threads.split(checkpoints) {
            let (sender, receiver) = channel();
            let waiting = Arc::new(AtomicUsize::new(0));
            queues.push((sender, waiting.clone()));
            let (inbox, damage, reclaimer, disk) = (inbox.clone(), damage.clone(), reclaimer.clone(), disk.clone());
            handles.push(std::thread::Builder::new().name("codeq-checkpoint".into()).spawn(move || {
                if let Err(failure) = run(checkpoints, &receiver, &waiting, &inbox, &damage, reclaimer, &disk) {
                    inbox.control(Control::Failed(failure));
                }
            })?);
        }
        Ok((CheckpointJobs { threads, queues }, handles))
    }

    fn send(&self, job: Job, waiting_max: usize) -> Result<(), Job> {
        let (sender, waiting) = &self.queues[self.threads.of(job.shard())];
        if waiting.load(Ordering::SeqCst) >= waiting_max {
            return Err(job);
        }
        waiting.fetch_add(1, Ordering::SeqCst);
        sender.send(job).map_err(|SendError(job)| job)
    }
}

impl Jobs for CheckpointJobs {
    fn try_queue(&mut self, job: Job) -> Result<(), Job> {
        self.send(job, JOBS_MAX)
    }

    fn queue(&mut self, job: Job) {
        // The thread has ended: the job is dropped, and the reason is on its way to the loop.
        let _ = self.send(job, usize::MAX);
    }
}

fn run<S: StateMachine>(
    mut checkpoints: BTreeMap<ShardId, Box<dyn Checkpoint>>,
    jobs: &Receiver<Job>,
    waiting: &AtomicUsize,
    inbox: &Inbox<S>,
    damage: &Damage,
    mut reclaimer: Reclaimer,
    disk: &FullDisk,
) -> Result<(), StorageError> {
    let mut spent = Duration::ZERO;
    let mut transactions = BTreeMap::<ShardId, Transaction>::new();
    loop {
        let job = match jobs.recv_timeout(reclaimer.pause()) {
            Ok(job) => job,
            Err(RecvTimeoutError::Timeout) => {
                reclaimer.on_idle(&mut checkpoints, damage)?;
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        };
        waiting.fetch_sub(1, Ordering::SeqCst);
        let start = Instant::now();
        match job {
            Job::Write(shard, changes) => {
                let checkpoint = checkpoints.get_mut(&shard).expect("every shard has a checkpoint");
                transactions.entry(shard).or_default().write(&mut **checkpoint, changes, disk)?;
                if let Some(found) = checkpoint.take_damage() {
                    damage.note(&found);
                }
                spent += start.elapsed();
                // The loop may be waiting for space in the queue.
                inbox.wake();
            }
            Job::Commit(shard, meta) => {
                let checkpoint = checkpoints.get_mut(&shard).expect("every shard has a checkpoint");
                let transaction = transactions.remove(&shard).unwrap_or_default();
                transaction.end(&mut **checkpoint, disk, |checkpoint| checkpoint.commit(&meta))?;
                let took = std::mem::take(&mut spent) + start.elapsed();
                inbox.control(Control::Saved(Saved { shard, index: meta.index, took }));
                // Under load the thread may never be idle between two transactions.
                reclaimer.step(shard, &mut **checkpoint, damage)?;
            }
            Job::Show(shard, meta) => {
                let checkpoint = checkpoints.get_mut(&shard).expect("every shard has a checkpoint");
                let transaction = transactions.remove(&shard).unwrap_or_default();
                transaction.end(&mut **checkpoint, disk, |checkpoint| checkpoint.show(&meta))?;
                let took = std::mem::take(&mut spent) + start.elapsed();
                inbox.control(Control::Saved(Saved { shard, index: meta.index, took }));
            }
            Job::Install(info, mut staged) => {
                // A snapshot that cannot be loaded stops the node with its own checkpoint.
                let machine = Box::new(transfer::load(info, &mut staged)?);
                let shard = info.shard;
                let checkpoint = checkpoints.get_mut(&shard).expect("every shard has a checkpoint");
                transactions.remove(&shard);
                damage.keep_aside(shard);
                match checkpoint.install(*staged) {
                    Err(error) if error.is_full() => disk.retry(|| checkpoint.reopen())?,
                    installed => installed?,
                }
                inbox.control(Control::Installed(shard, machine, readers(&**checkpoint)?));
            }
            Job::Restore(path, swap) => {
                let checkpoint = checkpoints.get_mut(&swap.shard).expect("every shard has a checkpoint");
                transactions.remove(&swap.shard);
                damage.keep_aside(swap.shard);
                let (machine, members) = staging::install::<S>(&mut **checkpoint, &path, &swap)?;
                let readers = readers(&**checkpoint)?;
                inbox.control(Control::Restored(swap.shard, Box::new(machine), Box::new(members), readers));
            }
            Job::Record(shard, record) => disk.retry(|| damage.save_record(shard, &record))?,
            Job::Drop(_, garbage) => drop(garbage),
            Job::MakeSpare(job) => match job() {
                // The log makes a smaller segment itself.
                Err(error) if error.is_full() => {}
                spare => inbox.control(NodeControl::Spare(spare?)),
            },
        }
    }
}
