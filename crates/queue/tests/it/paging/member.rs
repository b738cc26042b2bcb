//! A shard that evicts all that it can, and whose fetches a test runs step by step.

use base::Term;
use base::codec::Malformed;
use base::machine::{EntryInfo, Fetch, Fetched, StateMachine};
use base::rows::{IndexRange, Row, RowLookup, RowSource, RowVisitor, TableId, Unreadable};
use base::rowstore::{RowStore, StoreLook};
use queue::admission::ShardUsage;
use queue::op::{Claim, ClaimOrder};
use queue::{Answer, Op, Outcome, Query, QueueMachine, codec};

use crate::support::{INFO, Shard};

pub(super) const START: u64 = 1_767_225_600_000;
pub(super) const ALLOW_PAGING: Op<'static> = Op::AllowPaging { head: 2 };

/// A wait of more steps counts as endless.
pub(super) const STEPS_MAX: usize = 2_000;

pub(crate) struct Member {
    pub(crate) shard: Shard,
    /// The number of rows that each fetch has read.
    pub(super) fetches: Vec<usize>,
    fetch: Option<FetchStage>,
}

enum FetchStage {
    Created(Fetch<QueueMachine>),
    Read(Fetched<QueueMachine>),
}

impl Member {
    pub(crate) fn new() -> Member {
        let mut shard = Shard::new(START);
        shard.machine.limit_resident(0);
        Member { shard, fetches: Vec::new(), fetch: None }
    }

    /// Saves, and restores with a lookup. Returns the number of rows that the start has read.
    pub(crate) fn restart(&mut self) -> usize {
        self.shard.save(usize::MAX, |_| ());
        let mut rows = CountedRows { store: &mut self.shard.store, count: 0 };
        self.shard.machine = QueueMachine::restore(INFO, &mut rows).expect("the checkpoint reads back");
        self.shard.machine.limit_resident(0);
        self.fetch = None;
        rows.count
    }

    /// Returns whether the next entry can have these operations without a fetch.
    pub(super) fn prepare(&mut self, operations: &[Vec<u8>]) -> bool {
        let entry = EntryInfo { term: Term(1), index: self.shard.next, stamps: self.shard.stamps, seed: [0; 16] };
        self.shard.machine.prepare_entry(&entry, operations.iter().map(Vec::as_slice))
    }

    /// Fetches until `is_ready`.
    pub(crate) fn fetch_until(&mut self, mut is_ready: impl FnMut(&mut Member) -> bool) {
        for _ in 0..STEPS_MAX {
            if is_ready(self) {
                return;
            }
            self.step_fetch().expect("the rows are intact");
        }
        panic!("the fetches do not end");
    }

    /// Prepares an entry and applies it.
    pub(crate) fn run(&mut self, ops: &[Op<'_>]) -> Vec<Outcome> {
        let operations: Vec<_> = ops.iter().map(encoded).collect();
        self.fetch_until(|member| member.prepare(&operations));
        apply(&mut self.shard, &operations)
    }

    pub(super) fn is_fetching(&self) -> bool {
        self.fetch.is_some()
    }

    /// Evicts tasks and creates a fetch, or runs it, or delivers its rows.
    pub(crate) fn step_fetch(&mut self) -> Result<(), Unreadable> {
        match self.fetch.take() {
            None => self.fetch = self.shard.machine.page().map(FetchStage::Created),
            Some(FetchStage::Created(fetch)) => {
                assert!(self.shard.machine.page().is_none(), "a machine has one fetch at a time");
                let mut rows = CountedRows { store: &mut self.shard.store, count: 0 };
                self.fetch = Some(FetchStage::Read(fetch(&mut rows)));
                self.fetches.push(rows.count);
            }
            Some(FetchStage::Read(deliver)) => deliver(&mut self.shard.machine)?,
        }
        Ok(())
    }

    pub(crate) fn usage(&self) -> ShardUsage {
        let (Answer::Usage(usage), _) = self.shard.query(&Query::Usage) else { panic!("asked for the usage") };
        usage
    }
}

/// Applies an entry that is prepared.
pub(super) fn apply(shard: &mut Shard, operations: &[Vec<u8>]) -> Vec<Outcome> {
    shard.tick();
    operations.iter().map(|bytes| shard.machine.apply(bytes, &mut shard.effects).expect("it is known")).collect()
}

pub(crate) fn encoded(op: &Op<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    codec::encode(op, &mut bytes);
    bytes
}

/// Returns a claim from all queues of the tenant `acme`.
pub(crate) fn claim(count: u16) -> Claim<'static> {
    Claim {
        tenant: "acme",
        worker: "w1",
        instance: "",
        records_instances: false,
        free_slots: None,
        commands: Vec::new(),
        order: ClaimOrder::Fair,
        count,
        lease: None,
        bytes_max: None,
    }
}

/// A checkpoint with a lookup, which counts the rows that it returns.
struct CountedRows<'a> {
    store: &'a mut RowStore,
    count: usize,
}

impl RowSource for CountedRows<'_> {
    fn for_each(
        &mut self,
        table: TableId,
        visit: &mut dyn FnMut(u32, i64, Row<'_>) -> Result<(), Malformed>,
    ) -> Result<(), Unreadable> {
        self.count += self.store.count(table);
        self.store.for_each(table, visit)
    }

    fn lookup(&mut self) -> Option<&mut dyn RowLookup> {
        Some(self)
    }
}

impl RowLookup for CountedRows<'_> {
    fn get(&mut self, table: TableId, slice: u32, key: i64) -> Result<Option<Row<'_>>, Unreadable> {
        let found = self.store.find(table, key).filter(|(own, _)| *own == slice);
        self.count += usize::from(found.is_some());
        Ok(found.map(|(_, row)| row))
    }

    fn walk(&mut self, range: &IndexRange<'_>, visit: &mut RowVisitor<'_>) -> Result<(), Unreadable> {
        let mut rows = StoreLook { store: self.store, schema: queue::schema() };
        rows.walk(range, &mut |order, key, row| {
            self.count += 1;
            visit(order, key, row)
        })
    }
}
