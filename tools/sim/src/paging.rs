//! Tasks that are only in checkpoints: the operation that allows them, and the fetches that read them.
//!
//! A run without paging draws no random number and plans no event for any of this, so its seed keeps its meaning.

use base::codec::Malformed;
use base::rng::mix;
use base::rows::{IndexRange, Row, RowLookup, RowVisitor, TableId, Unreadable};
use base::{Index, ShardId};
use queue::{Op, QueueMachine};
use replica::{FetchJob, FetchResult, Reply};

use crate::process::{Control, Process, usage};
use crate::random::{happens, log_uniform};
use crate::world::World;

/// Number of tasks that each list keeps in memory.
const HEAD: u32 = 2;

/// Mean time of a fetch, and of one from a damaged checkpoint, µs.
const FETCH: u64 = 300;
const DAMAGED_FETCH: u64 = 200_000;

/// In the storm, one of this number of results is late, so that entries and saves overtake it.
const LATE_ONE_IN: u64 = 50;

/// Maximum delay of such a result, µs.
const LATE_MAX: u64 = 2_000_000;

/// Time between two checks whether a shard has a state again, µs.
const POLL_INTERVAL: u64 = 20_000;

impl World {
    /// Allows paging if any node wants it. Nodes that lag make the leader repeat the operation.
    pub(crate) fn run_paging(&mut self, n: usize, shard: ShardId) {
        let machines = self.nodes.iter().filter_map(|node| node.process()?.machine(shard));
        if self.healed.is_none() && machines.map(usage).any(|usage| usage.wants_paging) {
            self.propose_op(n, shard, &Op::AllowPaging { head: HEAD });
        }
    }

    /// Begins the fetches of a turn. They wait for the disk, but not for other jobs.
    pub(crate) fn begin_fetches(&mut self, n: usize) {
        for job in std::mem::take(&mut self.process(n).node.runner.effects.fetches) {
            if !self.quiet && happens(&mut self.rng, self.options.bad_rows) && self.may_rot() {
                self.trace(|| format!("n{} has damaged rows in shard {}", n + 1, job.shard));
                self.nodes[n].directory.rotten.insert(job.shard);
            }
            self.reach_if(&[(self.nodes[n].hung_until > self.time, "fetch-hung")]);
            let mean = if self.has_bad_rows(n, job.shard) { DAMAGED_FETCH } else { FETCH };
            let length = self.duration(n, mean + self.nodes[n].slow_disk.at(self.time).unwrap_or(0));
            self.after_disk(n, length, move |world| {
                world.fetch(n, job);
                Ok(())
            });
        }
    }

    /// After the storm, all rows can be read again: the members that could replace them may have left.
    fn has_bad_rows(&self, n: usize, shard: ShardId) -> bool {
        !self.quiet && self.nodes[n].directory.rotten.contains(&shard)
    }

    fn fetch(&mut self, n: usize, job: FetchJob<QueueMachine>) {
        let is_damaged = self.has_bad_rows(n, job.shard);
        let mut reader = self.nodes[n].directory.reader(job.shard);
        // The state machine reports each error that concerns it.
        let (result, _) = reader.fetch(|rows| if is_damaged { job.run(&mut DamagedRows(rows)) } else { job.run(rows) });
        let is_late = !self.quiet && self.rng.one_in(LATE_ONE_IN);
        let delay = if is_late { log_uniform(&mut self.rng, 1_000, LATE_MAX) } else { 0 };
        self.after_on(n, delay, move |world| world.end_fetch(n, result));
    }

    /// Passes a result to the loop. If its state is being replaced, it arrives afterwards, when it could do harm.
    fn end_fetch(&mut self, n: usize, result: FetchResult<QueueMachine>) {
        if self.process(n).machine(result.shard).is_some() {
            return self.control(n, Control::Fetched(result));
        }
        self.reach("fetch-outdated");
        self.after_on(n, POLL_INTERVAL, move |world| world.end_fetch(n, result));
    }

    /// fetch: only fetches from damaged checkpoints fail.
    pub(crate) fn check_failed_fetch(&mut self, n: usize, shard: ShardId, why: &str) {
        if self.nodes[n].directory.rotten.contains(&shard) {
            self.reach("fetch-damaged");
        } else {
            self.violate("fetch", format!("n{} cannot use its intact checkpoint of shard {shard}: {why}", n + 1));
        }
    }

    /// Records what has waited for a fetch, after a turn with no other input. See [`Process::sole_fetch`].
    pub(crate) fn note_resumed(&mut self, n: usize, (shard, applied): (ShardId, Index)) {
        let runner = &self.process(n).node.runner;
        let has_applied = runner.replica.applied(shard) > applied;
        let has_answered = runner.effects.replies.iter().any(|(_, reply)| matches!(reply, Reply::Answered { .. }));
        self.reach_if(&[(has_applied, "entry-waited"), (has_answered && !has_applied, "query-waited")]);
    }
}

impl Process {
    /// If only the result of a fetch waits for the loop, returns its shard and the last applied entry.
    pub(crate) fn sole_fetch(&self) -> Option<(ShardId, Index)> {
        let Control::Fetched(result) = self.inbox.controls.front()? else { return None };
        let is_sole = self.inbox.controls.len() == 1 && !self.inbox.has_traffic();
        is_sole.then(|| (result.shard, self.node.runner.replica.applied(result.shard)))
    }
}

/// A checkpoint in which half of the keys cannot be read.
struct DamagedRows<'a>(&'a mut dyn RowLookup);

fn is_readable(key: i64) -> bool {
    mix(key as u64).is_multiple_of(2)
}

impl RowLookup for DamagedRows<'_> {
    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Row<'_>>, Unreadable> {
        if is_readable(key) { self.0.get(table, slice, key) } else { Err(Unreadable(format!("row {key} is damaged"))) }
    }

    fn walk(&mut self, range: &IndexRange<'_>, visit: &mut RowVisitor<'_>) -> Result<(), Unreadable> {
        self.0
            .walk(range, &mut |order, key, row| if is_readable(key) { visit(order, key, row) } else { Err(Malformed) })
    }
}
