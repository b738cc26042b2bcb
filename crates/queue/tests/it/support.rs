//! A shard without replication. Each operation is an entry of its own, and the checkpoint is in memory.

use base::machine::{Effects, EntryInfo, ShardInfo, StateMachine, WaitKey};
use base::rows::Changes;
use base::rowstore::RowStore;
use base::{Incarnation, Index, LeaseTime, Millis, ScheduleTime, ShardId, Stamps, Term};
use proptest::test_runner::{Config, RngSeed};
use queue::account::{Account, Kind};
use queue::admission::{Footprint, ShardUsage};
use queue::batches::record::{Found, key_of, read_result};
use queue::batches::{BatchOf, BatchRow, batch_id};
use queue::op::{Claim, ClaimOrder, Create, Credential, LeaseRef};
use queue::options::{Dependency, LastAttempt, StoredResult, TaskMetadata};
use queue::outcome::{Grant, Outcome, TaskView};
use queue::{Answer, Op, Payload, Policy, Query, QueueMachine, TaskId, codec, record};

pub(crate) const INFO: ShardInfo = ShardInfo { shard: ShardId(0), incarnation: Incarnation(0xffff_c0de_c0de_c0de) };

/// The tables of ended tasks: completed, failed, dead.
const ENDED: [u8; 3] = [queue::checkpoint::COMPLETED, queue::checkpoint::FAILED, queue::checkpoint::DEAD];

/// Returns the settings of a property test with this number of cases. `CODEQ_MODEL_SEED` selects other cases.
#[expect(clippy::disallowed_methods, reason = "a variable sets the seed")]
pub(crate) fn seeded(cases: u32) -> Config {
    let seed = std::env::var("CODEQ_MODEL_SEED").map_or(1, |text| text.parse().expect("a number"));
    Config { cases, rng_seed: RngSeed::Fixed(seed), failure_persistence: None, ..Config::default() }
}

pub(crate) struct Shard {
    pub(crate) machine: QueueMachine,
    pub(crate) store: RowStore,
    pub(crate) stamps: Stamps,
    pub(crate) next: Index,
    pub(crate) effects: Effects<QueueMachine>,
}

impl Shard {
    /// Creates a shard whose wall clock is at `start`, in milliseconds since the Unix epoch.
    pub(crate) fn new(start: u64) -> Shard {
        let mut store = RowStore::default();
        let machine = QueueMachine::restore(INFO, &mut store).expect("no rows are the initial state");
        let stamps = Stamps { lease: LeaseTime(0), schedule: ScheduleTime(start) };
        let mut shard = Shard { machine, store, stamps, next: Index(2), effects: Effects::default() };
        shard.tick();
        shard
    }

    /// Returns another shard of the same cluster. It cannot restart.
    pub(crate) fn numbered(shard: ShardId) -> Shard {
        let machine = QueueMachine::restore(ShardInfo { shard, ..INFO }, &mut RowStore::default());
        Shard { machine: machine.expect("no rows are the initial state"), ..Shard::new(0) }
    }

    /// Applies one operation in a separate entry.
    pub(crate) fn apply(&mut self, op: &Op<'_>) -> Outcome {
        let mut outcomes = self.apply_all(std::slice::from_ref(op));
        outcomes.pop().expect("one operation has one outcome")
    }

    /// Applies an entry.
    pub(crate) fn apply_all(&mut self, ops: &[Op<'_>]) -> Vec<Outcome> {
        self.tick();
        ops.iter().map(|op| self.apply_here(op)).collect()
    }

    /// Applies another operation in the current entry.
    pub(crate) fn apply_here(&mut self, op: &Op<'_>) -> Outcome {
        let mut bytes = Vec::new();
        codec::encode(op, &mut bytes);
        assert_eq!(codec::decode(&bytes).as_ref(), Ok(op), "an operation reads back from its bytes");
        self.machine.apply(&bytes, &mut self.effects).expect("the operation is known")
    }

    /// Returns the current entry.
    pub(crate) fn entry(&self) -> Index {
        Index(self.next.0 - 1)
    }

    /// Begins an entry, which processes due work.
    pub(crate) fn tick(&mut self) {
        let index = self.next;
        self.next = index.next();
        self.effects = Effects::default();
        let mut seed = [0; 16];
        seed[..8].copy_from_slice(&base::rng::mix(index.0).to_le_bytes());
        let entry = EntryInfo { term: Term(1), index, stamps: self.stamps, seed };
        self.machine.begin_entry(&entry, &mut self.effects);
    }

    pub(crate) fn stamps(&self) -> Stamps {
        self.stamps
    }

    /// Advances both clocks.
    pub(crate) fn advance(&mut self, by: Millis) {
        self.stamps.lease = self.stamps.lease + by;
        self.stamps.schedule = self.stamps.schedule + by;
    }

    /// Advances only the wall clock.
    pub(crate) fn jump_wall_clock(&mut self, by: Millis) {
        self.stamps.schedule = self.stamps.schedule + by;
    }

    /// Returns the time until the state machine needs an entry, if it is within `limit`.
    pub(crate) fn next_due_within(&self, limit: Millis) -> Option<Millis> {
        let due = self.machine.next_due();
        let lease = due.lease.map(|time| time - self.stamps.lease);
        let schedule = due.schedule.map(|time| time - self.stamps.schedule);
        lease.into_iter().chain(schedule).min().filter(|wait| *wait <= limit)
    }

    /// Saves a checkpoint in small steps while `meanwhile` may apply further operations. The checkpoint contains the
    /// state at the time of the call.
    pub(crate) fn save(&mut self, rows: usize, mut meanwhile: impl FnMut(&mut Shard)) {
        self.machine.freeze();
        let mut changes = Changes::default();
        while !self.machine.collect(rows, &mut changes) {
            meanwhile(self);
        }
        self.store.apply(&changes).expect("stored rows exist");
        drop(self.machine.saved());
    }

    /// Saves a checkpoint and restores the state from it.
    pub(crate) fn restart(&mut self) {
        self.save(usize::MAX, |_| ());
        self.machine = QueueMachine::restore(INFO, &mut self.store).expect("the checkpoint reads back");
    }

    pub(crate) fn query(&self, query: &Query) -> (Answer, Option<WaitKey>) {
        self.machine.query(query)
    }

    pub(crate) fn usage(&self) -> ShardUsage {
        let (Answer::Usage(usage), _) = self.query(&Query::Usage) else { panic!("asked for the usage") };
        usage
    }

    /// Returns the account of the shard.
    pub(crate) fn account(&self) -> Account {
        let (mut account, mut next) = (Account::default(), Some(0));
        while let Some(first) = next {
            let (Answer::Account(page), _) = self.query(&Query::Account(first)) else {
                panic!("asked for the account")
            };
            page.items.into_iter().for_each(|item| account.add(item));
            next = page.next;
        }
        account
    }

    /// Returns what all tenants have of one kind.
    pub(crate) fn footprint(&self, kind: Kind) -> Footprint {
        let rows = self.account().tenants.into_values().flat_map(|tenant| tenant.rows);
        rows.filter(|((of, _), _)| *of == kind).map(|(_, footprint)| footprint).sum()
    }

    pub(crate) fn policy(&self) -> Policy {
        match self.query(&Query::Policy) {
            (Answer::Policy(policy), _) => policy,
            (other, _) => panic!("asked for the policy, got {other:?}"),
        }
    }

    /// Finds a task: live, ended and in memory, or ended and in the checkpoint.
    pub(crate) fn task(&self, id: TaskId) -> Option<TaskView> {
        self.find(id, |tenant| Query::Task { tenant: tenant.into(), id, until_ended: false })
    }

    /// Finds a task with its history.
    pub(crate) fn history(&self, id: TaskId) -> Option<TaskView> {
        self.find(id, |tenant| Query::History { tenant: tenant.into(), id, after: None })
    }

    fn find(&self, id: TaskId, query: impl Fn(&str) -> Query) -> Option<TaskView> {
        let mut over = Vec::new();
        for tenant in ["acme", "other"] {
            match self.query(&query(tenant)).0 {
                Answer::Task(view) => return Some(view.as_ref().clone()),
                Answer::NotLive { dropped } => over = dropped,
                other => panic!("asked for a task, got {other:?}"),
            }
        }
        let key = id.key.0 as i64;
        let (slice, row) = ENDED.iter().find_map(|table| self.store.find(*table, key))?;
        (!over.contains(&slice)).then(|| record::decode(row.0, id).expect("the row reads back"))
    }

    /// Finds a batch in memory or in the checkpoint.
    pub(crate) fn batch(&self, of: &BatchOf) -> Option<Found> {
        let (Answer::Batch(located), _) = self.query(&Query::Batch(of.clone())) else { panic!("asked for a batch") };
        let stored = located.table().and_then(|table| self.store.find(table, key_of(&of.id)));
        let is_dormant = located.is_dormant();
        let found = located.resolve(&of.id, stored.map(|(slice, row)| (slice, row.0))).expect("the row reads back");
        assert!(found.is_some() || !is_dormant, "a dormant batch has a row");
        found
    }

    /// Finds a row of a batch in memory or in the checkpoint.
    pub(crate) fn batch_row(&self, row: BatchRow) -> Option<Vec<u8>> {
        let (table, key) = row.place();
        match self.query(&Query::BatchRow(row)).0 {
            Answer::BatchRow(Some(row)) => Some(row.to_vec()),
            _ => Some(self.store.find(table, key)?.1.0.to_vec()),
        }
    }

    /// Returns the results that a task receives from those on which it depends. `None` for each that is not stored.
    pub(crate) fn inputs(&self, task: &TaskView) -> Vec<Option<String>> {
        let Some(part) = task.options.as_ref().and_then(|options| options.batch.as_ref()) else { return Vec::new() };
        let id = batch_id(&part.id).expect("the id is valid");
        let read = |stored: StoredResult| {
            let row = self.batch_row(BatchRow::Result(stored.key))?;
            read_result(&row, &id, stored).expect("the row reads back").map(str::to_owned)
        };
        let input = |on: &Dependency| on.result.as_deref().map(str::to_owned).or_else(|| read(on.stored?));
        part.depends_on.iter().map(input).collect()
    }

    /// Returns the payload of a task, from the checkpoint if necessary.
    pub(crate) fn payload(&self, task: &TaskView) -> Vec<u8> {
        match &task.payload {
            Payload::Resident(bytes) => bytes.to_vec(),
            Payload::Stored(_) => {
                let stored = self.store.find(queue::checkpoint::PAYLOADS, task.id.key.0 as i64);
                let (_, row) = stored.expect("a payload outside memory is in the checkpoint");
                row.reader().maybe_bytes().expect("the row reads back").expect("it has a payload").to_vec()
            }
        }
    }

    /// Returns the record of a task, as a redrive carries it.
    pub(crate) fn record(&self, mut task: TaskView) -> Vec<u8> {
        task.payload = Payload::Resident(self.payload(&task).into());
        let mut row = Vec::new();
        record::encode(&task, &mut base::rows::RowWriter::new(&mut row));
        row
    }

    pub(crate) fn tables(&self) -> String {
        let count = |(table, name): (usize, &str)| format!("{name} {}\n", self.store.count(table as u8));
        let schema = QueueMachine::schema();
        schema.tables.iter().map(|table| table.name).enumerate().map(count).collect()
    }
}

/// Claims a task of the tenant `acme` from any queue.
pub(crate) fn claim(shard: &mut Shard, worker: &str) -> Option<Grant> {
    let claim = Claim {
        tenant: "acme",
        worker,
        instance: "",
        records_instances: false,
        free_slots: None,
        commands: vec![],
        order: ClaimOrder::Fair,
        count: 1,
        lease: None,
        bytes_max: None,
    };
    let Outcome::Claimed(mut grants) = shard.apply(&Op::Claim(claim)) else { panic!("a claim is answered") };
    grants.pop()
}

/// The lease of a task that [`claim`] has returned.
pub(crate) fn lease(grant: &Grant) -> LeaseRef<'_> {
    LeaseRef { tenant: "acme", task: grant.task.id.key, credential: Credential::Token(grant.token) }
}

/// Returns `task` as a suspect before its last attempt.
pub(crate) fn suspect(mut task: Create<'_>) -> Create<'_> {
    let last = LastAttempt { number: 2, error: "LEASE_EXPIRED".into(), ..LastAttempt::default() };
    let options = task.options.as_deref().cloned().unwrap_or_default();
    task.options = TaskMetadata { last_attempt: Some(Box::new(last)), ..options }.stored();
    task.max_attempts = Some(3);
    task
}
