//! What a server divides among the threads of its shards: the steps of a turn, and the jobs of checkpoints.

use std::collections::VecDeque;

use base::rng::SplitMix;
use queue::QueueMachine;
use replica::node::JOBS_MAX;
use replica::{Client, Executor, InOrder, Job, Jobs, ShardThreads, Step};

/// Runs the steps of a turn. They share nothing, so threads can only change the order of their effects.
pub(crate) struct Shuffled {
    pub threads: ShardThreads,
    pub rng: SplitMix,
}

impl<C: Client> Executor<QueueMachine, C> for Shuffled {
    fn run(&mut self, steps: &mut Vec<Step<QueueMachine, C>>) {
        if self.threads.count() > 1 {
            (1..steps.len()).for_each(|place| steps.swap(place, self.rng.below(place as u64 + 1) as usize));
        }
        let seed = || (u128::from(self.rng.next_u64()) | u128::from(self.rng.next_u64()) << 64).to_le_bytes();
        InOrder(seed).run(steps);
    }
}

/// The jobs that wait for one thread, and the step of the first one if it is running.
#[derive(Default)]
pub(crate) struct JobQueue {
    pub waiting: VecDeque<Job>,
    pub running: Option<&'static str>,
}

/// The jobs of all threads. Each thread has its own pace.
pub(crate) struct JobQueues {
    threads: ShardThreads,
    pub queues: Vec<JobQueue>,
}

impl JobQueues {
    pub(crate) fn new(threads: ShardThreads) -> JobQueues {
        JobQueues { threads, queues: (0..threads.count()).map(|_| JobQueue::default()).collect() }
    }

    /// Returns the steps of the running jobs.
    pub(crate) fn running(&self) -> impl Iterator<Item = &'static str> {
        self.queues.iter().filter_map(|queue| queue.running)
    }
}

impl Jobs for JobQueues {
    fn try_queue(&mut self, job: Job) -> Result<(), Job> {
        if self.queues[self.threads.of(job.shard())].waiting.len() >= JOBS_MAX {
            return Err(job);
        }
        self.queue(job);
        Ok(())
    }

    fn queue(&mut self, job: Job) {
        self.queues[self.threads.of(job.shard())].waiting.push_back(job);
    }
}
