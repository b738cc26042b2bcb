//! A single node whose operations and queries each need one row. The tests run its fetches.

use std::collections::BTreeSet;

use base::codec::Malformed;
use base::log::HardState;
use base::machine::{self, EntryInfo, Fetch, ShardInfo, UnknownOperation, WaitKey};
use base::rows::{Changes, IndexRange, Row, RowLookup, RowSource, RowVisitor, Schema, TableId};
use base::{Stamps, Term};

use super::*;
use crate::fetch::FetchWatch;
use crate::step::InOrder;
use crate::time::WallClocks;
use crate::{
    Client, Effects, Event, Freshness, Member, Members, Now, Operations, Replica, ReplicaConfig, Reply, RestoreShard,
    Unavailable,
};

const SHARD: ShardId = ShardId(0);

/// The row that is always in memory.
const RESIDENT: u8 = 0;

#[derive(Default)]
struct Cache {
    fetched: BTreeSet<u8>,
    missing: Option<u8>,
}

impl Cache {
    fn has(&self, key: u8) -> bool {
        key == RESIDENT || self.fetched.contains(&key)
    }
}

impl StateMachine for Cache {
    type Outcome = ();
    type Query = u8;
    type Answer = ();
    type Signal = ();

    fn schema() -> Schema {
        Schema { tables: &[], views: &[] }
    }

    fn restore(_: ShardInfo, _: &mut dyn RowSource) -> Result<Cache, Unreadable> {
        Ok(Cache::default())
    }

    fn stamps(&self) -> Stamps {
        Stamps::default()
    }

    fn prepare_entry<'a>(&mut self, _: &EntryInfo, mut operations: impl Iterator<Item = &'a [u8]>) -> bool {
        operations.all(|operation| self.prepare_query(&operation[0]))
    }

    fn prepare_query(&mut self, key: &u8) -> bool {
        if !self.has(*key) {
            self.missing = Some(*key);
        }
        self.has(*key)
    }

    fn page(&mut self) -> Option<Fetch<Cache>> {
        let key = self.missing?;
        Some(Box::new(move |rows| {
            let read = rows.get(0, 0, key.into()).map(|_| key);
            Box::new(move |cache: &mut Cache| {
                cache.missing = None;
                read.map(|key| cache.fetched.extend([key]))
            })
        }))
    }

    fn wants_to_page(&self) -> bool {
        self.missing.is_some()
    }

    fn begin_entry(&mut self, _: &EntryInfo, _: &mut machine::Effects<Self>) {}

    fn apply(&mut self, operation: &[u8], _: &mut machine::Effects<Self>) -> Result<(), UnknownOperation> {
        assert!(self.has(operation[0]));
        Ok(())
    }

    fn encode_outcome((): &(), _: &mut Vec<u8>) {}

    fn decode_outcome(_: &[u8]) -> Result<(), Malformed> {
        Ok(())
    }

    fn query(&self, key: &u8) -> ((), Option<WaitKey>) {
        assert!(self.has(*key));
        ((), None)
    }

    fn freeze(&mut self) {}

    fn collect(&mut self, _: usize, _: &mut Changes) -> bool {
        true
    }

    fn saved(&mut self) -> Box<dyn Send> {
        Box::new(())
    }
}

enum Disk {
    Intact,
    Damaged,
}

impl RowLookup for Disk {
    fn get(&mut self, _: TableId, _: u32, _: i64) -> Result<Option<Row<'_>>, Unreadable> {
        match self {
            Disk::Intact => Ok(None),
            Disk::Damaged => Err(Unreadable("wrong checksum".into())),
        }
    }

    fn walk(&mut self, _: &IndexRange<'_>, _: &mut RowVisitor<'_>) -> Result<(), Unreadable> {
        Ok(())
    }
}

/// The client of the request for this row.
struct Caller(u8);

impl Client for Caller {
    fn is_gone(&self) -> bool {
        false
    }
}

struct Single {
    replica: Replica<Cache, Caller>,
    fx: Effects<Cache, Caller>,
    now: Now,
}

impl Single {
    fn new() -> Single {
        let config = ReplicaConfig {
            id: 1,
            seed: 1,
            election_ticks: 10,
            heartbeat_ticks: 1,
            entry_operations_max: 1,
            entry_bytes_max: 1 << 10,
            message_bytes_max: 1 << 10,
            lease_renewal: Millis(100),
            leader_wait: Millis(100),
            trailing_bytes: 1 << 10,
            spill_bytes_max: 1 << 20,
        };
        let shard = RestoreShard {
            machine: Cache::default(),
            index: Index(1),
            term: Term(1),
            members: Members::of_voters([Member { id: 1, name: "a".into(), ..Member::default() }]),
            hard_state: HardState::default(),
            entries: Vec::new(),
            record: Default::default(),
            log_leads_here: true,
        };
        let replica = Replica::new(config, [(SHARD, shard)]).expect("the log is complete");
        let mut node = Single { replica, fx: Effects::default(), now: Now::default() };
        node.replica.agree(node.now, &WallClocks::new(Millis(1_000)));
        node.advance(Millis(0));
        node
    }

    /// Lets time pass, and runs turns until the replica would sleep.
    fn advance(&mut self, time: Millis) {
        self.now.mono = self.now.mono + time;
        let sleeps = (0..20).any(|_| {
            self.replica.poll(self.now, &mut InOrder(|| [0; 16]), &mut self.fx).expect("all operations are known");
            self.replica.on_synced(std::mem::take(&mut self.fx.after_sync));
            !self.replica.has_work(self.now)
        });
        assert!(sleeps, "the replica spins");
    }

    fn submit(&mut self, key: u8) {
        let mut operations = Operations::default();
        operations.push(|bytes| bytes.push(key));
        let event = Event::Submit { shard: SHARD, operations, wait: None, client: Caller(key) };
        self.replica.on_event(self.now, event, &mut self.fx);
        self.advance(base::limits::BATCH_HELD_MAX);
    }

    fn ask(&mut self, query: u8) {
        let event = Event::Ask { shard: SHARD, query, freshness: Freshness::STALE, wait: None, client: Caller(query) };
        self.replica.on_event(self.now, event, &mut self.fx);
        self.advance(Millis(0));
    }

    fn fetch(&mut self, mut disk: Disk) {
        assert_eq!(self.fx.fetches.len(), 1);
        let result = self.fx.fetches.remove(0).run(&mut disk);
        let loaded = self.replica.on_fetched(self.now, result).expect("the machine is the same");
        assert_eq!(loaded.is_ok(), matches!(disk, Disk::Intact));
        assert!(self.replica.has_work(self.now));
        self.advance(Millis(0));
    }

    /// Returns the row of each answered request, with the reason if it has failed.
    fn replies(&mut self) -> Vec<(u8, Option<Unavailable>)> {
        let replies = self.fx.replies.drain(..).map(|(Caller(key), reply)| match reply {
            Reply::Unavailable(why) => (key, Some(why)),
            _ => (key, None),
        });
        replies.collect()
    }
}

/// Goal: an entry waits for its rows, and later entries wait for it. Queries of other rows do not.
#[test]
fn entries_wait_in_order() {
    let mut node = Single::new();
    for key in [1, RESIDENT, 2] {
        node.submit(key);
    }
    node.ask(RESIDENT);
    assert_eq!(node.replies(), [(RESIDENT, None)]);
    assert!(!node.replica.is_idle());
    node.fetch(Disk::Intact);
    assert_eq!(node.replies(), [(1, None), (RESIDENT, None)]);
    node.fetch(Disk::Intact);
    assert_eq!(node.replies(), [(2, None)]);
    assert!(node.replica.is_idle() && node.fx.fetches.is_empty());
}

/// Goal: a shard reports when too many committed entries wait, so that a follower takes no more.
#[test]
fn waiting_entries_are_limited() {
    let mut node = Single::new();
    node.submit(1);
    assert!(!node.replica.shard(SHARD).is_behind_with_fetches());
    (0..40).for_each(|_| node.submit(RESIDENT));
    assert!(!node.replica.shard(SHARD).is_behind_with_fetches(), "the leader holds these operations back");
    (0..40).for_each(|_| node.advance(base::limits::BATCH_HELD_BY_FETCH_MAX));
    assert!(node.replica.shard(SHARD).is_behind_with_fetches());
    node.fetch(Disk::Intact);
    assert!(!node.replica.shard(SHARD).is_behind_with_fetches());
}

/// Goal: each query gets a reply: after its fetch, at once if too many wait, or at its deadline.
#[test]
fn waiting_queries_are_limited() {
    let mut node = Single::new();
    (0..QUERIES_MAX).for_each(|_| node.ask(1));
    node.ask(2);
    assert_eq!(node.replies(), [(2, Some(Unavailable::Overloaded))]);
    node.fetch(Disk::Intact);
    assert_eq!(node.replies(), vec![(1, None); QUERIES_MAX]);
    node.ask(2);
    node.advance(QUERY_WAIT_MAX);
    assert_eq!(node.replies(), [(2, Some(Unavailable::TooStale))]);
}

/// Goal: a shard with an unreadable row pauses between fetches, answers its clients, can stop, and can recover.
#[test]
fn damage_blocks_a_shard() {
    let mut node = Single::new();
    node.submit(1);
    for _ in 0..FAILURES_MAX {
        assert_eq!(node.replies(), []);
        node.fetch(Disk::Damaged);
        assert!(node.fx.fetches.is_empty());
        node.advance(RETRY_PAUSE);
    }
    node.submit(2);
    assert_eq!(node.replies(), [(1, Some(Unavailable::Unknown)), (2, Some(Unavailable::NoLeader))]);
    assert!(node.replica.is_blocked() && node.replica.is_idle());
    node.fetch(Disk::Intact);
    node.submit(1);
    assert_eq!(node.replies(), [(1, None)]);
}

/// Goal: a new machine neither waits for a fetch of its predecessor nor gets its rows.
#[test]
fn the_fetch_of_a_replaced_machine_is_dropped() {
    let mut paging = Paging::<()>::new();
    let lacking = |key| Cache { missing: Some(key), ..Cache::default() };
    let old = paging.page(Mono(0), SHARD, &mut lacking(1)).expect("a row is missing");
    paging.on_unloaded();
    let mut cache = lacking(2);
    let new = paging.page(Mono(0), SHARD, &mut cache).expect("a row is missing");
    assert_eq!(paging.on_fetched(Mono(0), &mut cache, old.run(&mut Disk::Intact)), None);
    assert!(paging.is_fetching());
    assert_eq!(paging.on_fetched(Mono(0), &mut cache, new.run(&mut Disk::Intact)), Some(Ok(())));
    assert_eq!(cache.fetched, BTreeSet::from([2]));
}

/// Goal: only the ticks in which a fetch reads nothing count towards a hung disk.
#[test]
fn a_fetch_hangs_while_it_reads_nothing() {
    let mut node = Single::new();
    let mut watch = FetchWatch::default();
    let mut ticks = |node: &Single| [(); 3].map(|()| watch.tick(node.replica.fetch_steps(|_| true)));
    assert_eq!(ticks(&node), [0, 0, 0]);
    node.ask(1);
    assert_eq!(ticks(&node), [0, 1, 2]);
    node.fx.fetches.remove(0).run(&mut Disk::Intact);
    assert_eq!(ticks(&node), [0, 1, 2]);
}
