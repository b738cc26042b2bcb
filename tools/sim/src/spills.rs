//! The entries that a leader keeps on disk for the recipients of snapshots. Only runs with paging have them.

use base::ShardId;
use base::log::{Entry, SpillJob};

use crate::process::Control;
use crate::world::World;

/// Mean time of a job, µs.
const JOB: u64 = 200;

/// In the storm, one of this number of writes and reads fails.
const FAILS_ONE_IN: u64 = 300;

impl World {
    /// Begins the jobs of a turn. They wait for the disk, but not for other jobs.
    pub(crate) fn begin_spills(&mut self, n: usize) {
        for (shard, job) in std::mem::take(&mut self.process(n).node.runner.effects.spills) {
            let length = self.duration(n, JOB + self.nodes[n].slow_disk.at(self.time).unwrap_or(0));
            self.after_disk(n, length, move |world| {
                let result = world.spill(n, shard, job);
                world.control(n, Control::Spilled(shard, result));
                Ok(())
            });
        }
    }

    fn spill(&mut self, n: usize, shard: ShardId, job: SpillJob) -> Option<Vec<Entry>> {
        if !self.quiet && !matches!(job, SpillJob::Clear) && self.rng.one_in(FAILS_ONE_IN) {
            return None;
        }
        self.reach_if(&[(matches!(job, SpillJob::Read(_)), "spill-read")]);
        let chunks = self.process(n).spills.entry(shard).or_default();
        match job {
            SpillJob::Append(entries) => chunks.push(entries),
            SpillJob::Read(chunk) => return Some(chunks[chunk].clone()),
            SpillJob::Clear => chunks.clear(),
        }
        Some(Vec::new())
    }
}
