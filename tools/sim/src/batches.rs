//! What the leader of a shard does for batches, as in the server: it sends the outbox, leaves the rules of version 0.3,
//! wakes dormant batches and lets idle ones expire. It also changes batches, as clients do.

use base::{Index, Millis, ShardId};
use queue::batches::record::{Found, RESULTS_TABLE, key_of, read_result};
use queue::batches::{AddTasks, BatchDuties, BatchId, BatchLimits, BatchOf, BatchOp, NewPart, When, home_of, new_id};
use queue::op::Create;
use queue::options::StoredResult;
use queue::outbox::Dispatch;
use queue::{Answer, Op, Outcome, Query, Rejection, codec};

use crate::process::Process;
use crate::request::{Response, ResponseBody};
use crate::world::World;

/// Limits that a run reaches. Most waiting tasks have 19 bytes.
pub const LIMITS: BatchLimits = BatchLimits {
    tasks: 5,
    bytes: 120,
    tenant_batches: 3,
    tenant_tasks: 14,
    tenant_bytes: 190,
    idle_for: Millis(500),
    dormant_bytes: 80,
    kept_for: Millis(7_000),
};

/// Number of ids of batches in a shard.
const IDS: u64 = 12;

impl Process {
    /// What the leader of a shard must send to others.
    pub(crate) fn dispatches(&mut self, shard: ShardId) -> Vec<Dispatch> {
        if let Some(Answer::Outbox(found)) = self.query(shard, &Query::Outbox) { found } else { Vec::new() }
    }

    /// What the leader of a shard must do for its batches.
    pub(crate) fn batch_duties(&mut self, shard: ShardId) -> BatchDuties {
        match self.query(shard, &Query::BatchDuties) {
            Some(Answer::BatchDuties(duties)) => duties,
            other => panic!("asked for duties, got {other:?}"),
        }
    }
}

fn outcome_of(response: Response) -> Option<Outcome> {
    if let Ok((_, ResponseBody::Applied(mut outcomes))) = response { outcomes.pop() } else { None }
}

impl World {
    pub(crate) fn run_batches(&mut self, n: usize, shard: ShardId) {
        let duties = self.process(n).batch_duties(shard);
        if duties.is_legacy && self.rng.one_in(100) {
            self.reach_if(&[(duties.resident > 0, "batch-adopted")]);
            self.propose_op(n, shard, &Op::Batch(BatchOp::Adopt));
        }
        if self.healed.is_none() && self.rng.one_in(8) {
            self.change_batch(n, shard);
        }
        if self.rng.one_in(20) {
            self.expire_batches(n, shard);
        }
        for id in duties.to_wake {
            self.reach("batch-report-parked");
            self.wake_batch(n, id);
        }
        for Dispatch { to, operation, confirmation } in self.process(n).dispatches(shard) {
            self.propose(n, to, &operation, move |world, response| {
                if outcome_of(response) == Some(Outcome::Done) {
                    world.reach("dispatched");
                    world.propose(n, shard, &confirmation, |_, _| ());
                }
            });
        }
    }

    /// Finds a batch in the memory or the checkpoint of a node. A dormant one must be there with its results.
    fn find_batch(&mut self, n: usize, id: BatchId) -> Option<Found> {
        let home = home_of(&id);
        let query = Query::Batch(BatchOf { id, from: 0, limit: 0 });
        let Some(Answer::Batch(located)) = self.process(n).query(home, &query) else { return None };
        let stored = match located.table().map(|table| self.nodes[n].directory.reader(home).find(table, key_of(&id))) {
            Some(Err(_)) => return None,
            stored => stored.and_then(Result::ok).flatten(),
        };
        let is_dormant = located.is_dormant();
        let found = located.resolve(&id, stored.as_ref().map(|row| (row.slice, &*row.bytes))).ok().flatten();
        match &found {
            Some(Found::Dormant(batch)) => batch.results().into_iter().for_each(|of| self.check_result(n, id, of)),
            Some(Found::Closed(_)) => self.reach("batch-closed"),
            None if is_dormant => self.violate("batches", format!("node {n} cannot read a dormant batch")),
            Some(Found::Resident(_)) | None => {}
        }
        found
    }

    fn check_result(&mut self, n: usize, id: BatchId, stored: StoredResult) {
        let home = home_of(&id);
        let row = match self.process(n).query(home, &Query::BatchResult(stored.key)) {
            Some(Answer::BatchResult(Some(row))) => Some(row.to_vec()),
            _ => {
                let row = self.nodes[n].directory.reader(home).find(RESULTS_TABLE, stored.key as i64);
                row.ok().flatten().map(|row| row.bytes)
            }
        };
        let bytes = row.and_then(|row| Some(read_result(&row, &id, stored).ok()??.len()));
        if bytes == Some(stored.bytes as usize) {
            self.reach("batch-result");
        } else {
            self.violate("batches", format!("node {n} has lost the result of task {} of a batch", stored.number));
        }
    }

    fn wake_batch(&mut self, n: usize, id: BatchId) {
        if let Some(Found::Dormant(batch)) = self.find_batch(n, id) {
            let wake = BatchOp::Wake { id, updated_at: batch.updated_at(), record: batch.record() };
            self.propose_op(n, home_of(&id), &Op::Batch(wake));
        }
    }

    /// Lets some of the idle batches expire, as if their tasks had been deleted.
    fn expire_batches(&mut self, n: usize, home: ShardId) {
        let Some(Answer::IdleBatches(page)) = self.process(n).query(home, &Query::IdleBatches(None)) else {
            return;
        };
        for id in page.found {
            let (updated_at, record, mark) = match self.find_batch(n, id) {
                Some(Found::Resident(batch)) => (batch.updated_at, Vec::new(), "batch-expired-resident"),
                Some(Found::Dormant(batch)) => (batch.updated_at(), batch.record().to_vec(), "batch-expired-dormant"),
                Some(Found::Closed(_)) | None => continue,
            };
            if self.rng.one_in(2) {
                self.reach(mark);
                self.propose_op(n, home, &Op::Batch(BatchOp::Expire { id, updated_at, record: &record }));
            }
        }
    }

    /// Creates a batch with tasks in any queues and with callback tasks, adds tasks to one, or cancels one.
    fn change_batch(&mut self, n: usize, home: ShardId) {
        let which = self.rng.below(IDS);
        let id = new_id(home, [which as u8; 16]);
        let tenant = format!("t{}", which % self.options.tenants);
        let what = self.rng.below(8);
        let op = if what == 7 {
            encoded(BatchOp::Cancel { tenant: &tenant, id })
        } else {
            let is_new = what < 5;
            let is_closed = matches!(self.find_batch(n, id), Some(Found::Closed(_)));
            // The request of a client that has looked before the batch was created arrives late.
            let absent_at = if is_closed { Index(1) } else { self.process(n).batch_duties(home).applied };
            self.addition(&tenant, id, is_new, absent_at)
        };
        let epoch = self.nodes[n].epoch;
        self.propose(n, home, &op, move |world, response| match outcome_of(response) {
            Some(Outcome::Rejected(Rejection::BatchLimit(limit))) => world.reach(&format!("batch-limit-{limit:?}")),
            Some(Outcome::Rejected(Rejection::RecordChanged)) => world.reach("batch-repeated-late"),
            Some(Outcome::Rejected(Rejection::BatchDormant))
                if world.nodes[n].epoch == epoch && world.led(n).contains(&home) =>
            {
                world.reach("batch-woken");
                world.wake_batch(n, id);
            }
            _ => {}
        });
    }

    /// Returns a request with up to three tasks, of which the second depends on the first of the batch, and with up to
    /// three callback tasks.
    fn addition(&mut self, tenant: &str, id: BatchId, is_new: bool, absent_at: Index) -> Vec<u8> {
        let count = 1 + self.rng.below(if is_new { 6 } else { 3 }) as usize;
        let queues: Vec<_> = (0..20).map(|_| self.some_queue()).filter(|queue| queue.0 == tenant).take(count).collect();
        let payload = if self.rng.one_in(4) { r#""a part of a larger size""# } else { r#""part""# };
        let tasks = queues.iter().enumerate().map(|(place, (_, command, shard))| NewPart {
            name: if is_new && place == 0 { "a" } else { "" },
            depends_on: vec!["a"; usize::from(place == 1)],
            when: place.checked_sub(3).map(|place| When::NAMES[place].0),
            shard: *shard,
            task: Create::new(tenant, command, payload.as_bytes()),
        });
        let key = self.rng.next_u64() as u8;
        let is_sealed = key < 128;
        let request = AddTasks {
            tenant,
            id,
            is_new,
            absent_at,
            key: [key; 16],
            body: [0; 16],
            is_sealed,
            tasks: tasks.collect(),
        };
        encoded(BatchOp::Add(request))
    }
}

fn encoded(op: BatchOp<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(&Op::Batch(op), &mut bytes);
    bytes
}
