//! What the leader of a shard does for batches, as in the server: it sends the outbox, adopts newer rules, wakes
//! dormant batches and lets idle ones expire. It also changes batches, as producers, running tasks and operators do.

use base::{Index, Millis, ShardId};
use queue::batches::record::{Found, Page, key_of, read_result};
use queue::batches::{
    AddTasks, Addition, BatchDuties, BatchId, BatchLimits, BatchOf, BatchOp, BatchRow, BatchView, DependsOn, IfFailed,
    NewPart, Parent, PartView, Standing, When, home_of, new_id,
};
use queue::op::Create;
use queue::outbox::Dispatch;
use queue::{Answer, Op, Outcome, Query, Rejection, State, codec};

use crate::process::Process;
use crate::request::{Response, ResponseBody};
use crate::reruns;
use crate::world::World;

/// Limits that a run reaches. Most waiting tasks have 19 bytes.
pub const LIMITS: BatchLimits = BatchLimits {
    tasks: 7,
    bytes: 140,
    after_all: 1,
    depth: 1,
    tenant_batches: 4,
    tenant_tasks: 19,
    tenant_bytes: 230,
    idle_for: Millis(500),
    dormant_bytes: 80,
    dormant_tasks: 5,
    step: 2,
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
        let has_requests = self.healed.is_none();
        if has_requests && self.rng.one_in(8) {
            self.change_batch(n, shard);
        }
        if has_requests && self.rng.one_in(2) {
            self.add_children(n, shard);
        }
        if has_requests && self.rng.one_in(4) {
            self.repair_batch(n, shard);
        }
        if self.rng.one_in(20) {
            self.expire_batches(n, shard);
        }
        for id in duties.to_wake {
            self.reach("batch-report-parked");
            self.wake_batch(n, id);
        }
        self.run_outbox(n, shard);
    }

    pub(crate) fn run_outbox(&mut self, n: usize, shard: ShardId) {
        for Dispatch { to, operation, confirmation } in self.process(n).dispatches(shard) {
            self.propose(n, to, &operation, move |world, response| {
                if outcome_of(response) == Some(Outcome::Done) {
                    world.reach("dispatched");
                    world.propose(n, shard, &confirmation, |_, _| ());
                }
            });
        }
    }

    /// Looks for a batch in the memory and the checkpoint of a node. Returns whether it is dormant, and the batch.
    fn locate_batch(&mut self, n: usize, id: BatchId) -> Option<(bool, Option<Found>)> {
        let home = home_of(&id);
        let query = Query::Batch(whole(id));
        let Some(Answer::Batch(located)) = self.process(n).query(home, &query) else { return None };
        let stored = match located.table().map(|table| self.nodes[n].directory.reader(home).find(table, key_of(&id))) {
            Some(Err(_)) => return None,
            stored => stored.and_then(Result::ok).flatten(),
        };
        let is_dormant = located.is_dormant();
        let found = located.resolve(&id, stored.as_ref().map(|row| (row.slice, &*row.bytes))).ok().flatten();
        Some((is_dormant, found))
    }

    /// Returns a batch as a node has it, which need not lead its home.
    pub(crate) fn read_batch(&mut self, n: usize, id: BatchId) -> Option<BatchView> {
        Some(self.locate_batch(n, id)?.1?.view(&whole(id)))
    }

    /// Finds a batch at the leader of its home. A dormant one must be there with its results, and a closed one with
    /// its pages.
    fn find_batch(&mut self, n: usize, id: BatchId) -> Option<Found> {
        let (is_dormant, found) = self.locate_batch(n, id)?;
        match &found {
            Some(dormant @ Found::Dormant(_)) => {
                dormant.view(&whole(id)).tasks.iter().for_each(|task| self.check_result(n, id, task));
            }
            Some(Found::Closed(batch)) => {
                self.reach("batch-closed");
                batch.pages(0).for_each(|page| self.check_page(n, id, page));
            }
            None if is_dormant => self.violate("batches", format!("node {n} cannot read a dormant batch")),
            Some(Found::Resident(batch)) => {
                self.reach_if(&[
                    (batch.is_cancelled && batch.counts.waiting > 0, "batch-behind"),
                    (batch.tasks.iter().any(|task| task.held.is_some()), "batch-held"),
                    (batch.tasks.iter().any(|task| task.standing == Standing::Superseded), "batch-superseded"),
                ]);
            }
            None => {}
        }
        found
    }

    /// Reads a row from the memory or the checkpoint of a node. `None`: its disk has failed.
    fn batch_row(&mut self, n: usize, home: ShardId, row: BatchRow) -> Option<Option<Vec<u8>>> {
        if let Some(Answer::BatchRow(Some(unsaved))) = self.process(n).query(home, &Query::BatchRow(row)) {
            return Some(Some(unsaved.to_vec()));
        }
        let (table, key) = row.place();
        Some(self.nodes[n].directory.reader(home).find(table, key).ok()?.map(|row| row.bytes))
    }

    fn check_result(&mut self, n: usize, id: BatchId, task: &PartView) {
        let Some(stored) = task.result else { return };
        let Some(row) = self.batch_row(n, home_of(&id), BatchRow::Result(stored.key)) else { return };
        let bytes = row.and_then(|row| Some(read_result(&row, &id, stored).ok()??.len()));
        if bytes == Some(stored.bytes as usize) {
            self.reach("batch-result");
        } else {
            self.violate("batches", format!("node {n} has lost the result of task {} of a batch", stored.number));
        }
    }

    fn check_page(&mut self, n: usize, id: BatchId, page: u32) {
        let Some(row) = self.batch_row(n, home_of(&id), BatchRow::Page(id, page)) else { return };
        if row.is_some_and(|row| matches!(Page::read(&row, &id), Ok(Some(_)))) {
            self.reach("batch-page");
        } else {
            self.violate("batches", format!("node {n} has lost page {page} of a closed batch"));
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
        let tenant = &format!("t{}", which % self.options.tenants);
        let what = self.rng.below(8);
        let op = if what == 7 {
            encoded(BatchOp::Cancel { tenant, id })
        } else {
            let is_closed = matches!(self.find_batch(n, id), Some(Found::Closed(_)));
            // The request of a client that has looked before the batch was created arrives late.
            let absent_at = if is_closed { Index(1) } else { self.process(n).batch_duties(home).applied };
            let key = self.rng.below(200) as u8;
            let (key, is_sealed) = ([key; 16], key < 130);
            let request = AddTasks { tenant, id, is_new: what < 5, absent_at, key, is_sealed, ..AddTasks::default() };
            self.with_tasks(request, None)
        };
        self.propose_change(n, id, id, &op, None);
    }

    /// Lets a task of a batch or of one of its child batches add tasks or a child batch. Most such tasks run, and some
    /// repeat an earlier request.
    fn add_children(&mut self, n: usize, home: ShardId) {
        let mut id = new_id(home, [self.rng.below(IDS) as u8; 16]);
        let (tenant, task) = loop {
            let Some(Found::Resident(batch)) = self.find_batch(n, id) else { return };
            let takes_any = self.rng.one_in(8);
            let mut tasks = batch.tasks;
            tasks.retain(|task| takes_any || (task.has_started && task.state.is_none()));
            if tasks.is_empty() {
                return;
            }
            let task = tasks.swap_remove(self.rng.below(tasks.len() as u64) as usize);
            match task.child {
                Some(child) => id = child,
                None => break (batch.tenant, task),
            }
        };
        let parent = Some(Parent { batch: id, number: task.number });
        let key = [200 + 2 * task.number as u8 + self.rng.below(2) as u8; 16];
        let mut request = AddTasks { tenant: &tenant, id, key, parent, ..AddTasks::default() };
        let mut mark = "batch-grown";
        if self.rng.one_in(3) {
            let random = u128::from(self.rng.next_u64()) << 64 | u128::from(self.rng.next_u64());
            request = AddTasks { id: new_id(home, random.to_be_bytes()), is_new: true, is_sealed: true, ..request };
            mark = "batch-child";
        }
        let target = request.id;
        let op = self.with_tasks(request, Some(task.run));
        self.propose_change(n, id, target, &op, Some(mark));
    }

    /// Skips a part of a batch or of one of its child batches, runs it again, or asks a meddler to redrive it.
    fn repair_batch(&mut self, n: usize, home: ShardId) {
        let mut id = new_id(home, [self.rng.below(IDS) as u8; 16]);
        let (batch, part) = loop {
            let Some(batch) = self.read_batch(n, id).filter(|batch| !batch.tasks.is_empty()) else { return };
            let part = batch.tasks[self.rng.below(batch.tasks.len() as u64) as usize].clone();
            match part.child.filter(|_| !self.rng.one_in(4)) {
                Some(child) => id = child,
                None => break (batch, part),
            }
        };
        let failed = part.task.filter(|_| part.state.is_some_and(|state| state != State::Completed));
        let (op, mark) = match (self.rng.below(4), failed) {
            (0, _) => (BatchOp::Skip { tenant: &batch.tenant, id, number: part.number }, "batch-skipped"),
            (1, _) => (reruns::rerun(&batch, &part), "batch-rerun"),
            (_, Some(task)) => {
                self.clients.to_redrive = Some((batch.tenant.to_string(), task));
                return;
            }
            (_, None) => return,
        };
        self.wake_batch(n, id);
        self.propose(n, home, &encoded(op), move |world, response| {
            world.reach_if(&[(outcome_of(response) == Some(Outcome::Done), mark)]);
        });
    }

    /// Proposes a change of the batch `id`, with tasks for `target`. If it succeeds, the run has reached `mark`.
    fn propose_change(&mut self, n: usize, id: BatchId, target: BatchId, op: &[u8], mark: Option<&'static str>) {
        let (home, epoch) = (home_of(&id), self.nodes[n].epoch);
        let leads = move |world: &World| world.nodes[n].epoch == epoch && world.led(n).contains(&home);
        self.propose(n, home, op, move |world, response| match outcome_of(response) {
            Some(Outcome::Added(Addition::Done { id, .. } | Addition::Unmatched(id) | Addition::Repeated(id)))
                if id != target =>
            {
                world.reach("batch-recognised");
            }
            Some(
                Outcome::Done | Outcome::Added(Addition::Done { .. } | Addition::Unmatched(_) | Addition::Repeated(_)),
            ) => {
                mark.into_iter().for_each(|mark| world.reach(mark));
            }
            Some(Outcome::Added(Addition::Dormant(child))) if leads(world) => world.wake_batch(n, child),
            Some(Outcome::Rejected(Rejection::BatchLimit(limit))) => world.reach(&format!("batch-limit-{limit:?}")),
            Some(Outcome::Rejected(Rejection::RecordChanged)) => world.reach("batch-repeated-late"),
            Some(Outcome::Rejected(Rejection::ParentEnded)) => world.reach("batch-parent-ended"),
            Some(Outcome::Rejected(Rejection::BatchDormant)) if leads(world) => {
                world.reach("batch-woken");
                world.wake_batch(n, id);
            }
            _ => {}
        });
    }

    /// Encodes a request with some tasks. Those of a new batch have names, and callback tasks follow them. Most
    /// depend on one of the first two tasks of the batch, and some on all. `run`: that of the adding task, under the
    /// rules of version 0.5. Some of its children have the same names.
    fn with_tasks(&mut self, request: AddTasks<'_>, run: Option<u32>) -> Vec<u8> {
        const NAMES: [&str; 2] = ["a", "b"];
        let AddTasks { tenant, is_new, .. } = request;
        let count = 1 + self.rng.below(if is_new { 8 } else { 3 }) as usize;
        let queues: Vec<_> = (0..30).map(|_| self.some_queue()).filter(|queue| queue.0 == tenant).take(count).collect();
        let payload = if self.rng.one_in(4) { r#""a part of a larger size""# } else { r#""part""# };
        let rng = &mut self.rng;
        let has_names = is_new || (run.is_some() && rng.one_in(2));
        let tasks = queues.iter().enumerate().map(|(place, (_, command, shard))| {
            let when = place.checked_sub(5).map(|place| When::NAMES[place].0);
            let if_failed = IfFailed::NAMES[rng.below(3) as usize].0;
            let name = NAMES[usize::from(place > 1 && rng.one_in(3))];
            let depends = when.is_none() && place > 0 && !rng.one_in(3);
            NewPart {
                name: NAMES.get(place).filter(|_| has_names).copied().unwrap_or_default(),
                depends_on: depends.then_some(DependsOn { name, if_failed }).into_iter().collect(),
                after_all: (when.is_none() && rng.one_in(5)).then_some(if_failed),
                when,
                shard: *shard,
                task: Create::new(tenant, command, payload.as_bytes()),
            }
        });
        let mut request = AddTasks { tasks: tasks.collect(), ..request };
        request.keeps_runs = is_new && request.parent.is_none() && count.is_multiple_of(3);
        if let Some(run) = run {
            reruns::identify_children(&mut request, run, self.rng.next_u64());
        }
        encoded(BatchOp::Add(request))
    }
}

fn whole(id: BatchId) -> BatchOf {
    BatchOf { id, from: 0, limit: usize::MAX }
}

fn encoded(op: BatchOp<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(&Op::Batch(op), &mut bytes);
    bytes
}
