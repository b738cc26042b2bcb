//! A node whose state is replaced does not hold the old and the new one in memory together.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::Index;
use base::rows::Unreadable;
use codeq_cluster::{Freshness, Handle, NotRestored, Unavailable};
use harness::PATIENCE;
use parking_lot::{Condvar, Mutex};

use crate::register::Register;
use crate::restoring::{backup, restore};
use crate::three_nodes::{SHARD, Three, eventually, read, write};

/// The censuses of all tests, by the line that enters a register into one.
static CENSUSES: Mutex<BTreeMap<&str, Arc<Census>>> = Mutex::new(BTreeMap::new());

/// Counts the registers of one test, and controls how they load.
#[derive(Default)]
struct Census {
    counts: Mutex<Counts>,
    resumed: Condvar,
    refuses_loads: AtomicBool,
}

#[derive(Default)]
struct Counts {
    alive: usize,
    most: usize,
    /// Number of loads that have read their rows.
    loads: usize,
    /// Later loads wait.
    loads_max: Option<usize>,
}

impl Census {
    /// Starts three nodes whose registers are counted, from the line `name` on.
    async fn begin(name: &'static str) -> (Arc<Census>, Three) {
        let census = CENSUSES.lock().entry(name).or_default().clone();
        let three = Three::impatient().await;
        write(three.node(0), name).await.expect("it is written");
        for place in 0..3 {
            assert_eq!(read(three.node(place)).await, [name]);
        }
        (census, three)
    }

    fn limit_loads(&self, loads_max: Option<usize>) {
        self.counts.lock().loads_max = loads_max;
        self.resumed.notify_all();
    }

    /// Checks that a read during the load number `loads` gets no answer from an empty state: it fails in time, or waits
    /// for the new one. Lets all loads continue, and returns the answer.
    async fn read_during_load(&self, loads: usize, node: &Handle<Register>) -> Vec<String> {
        eventually("the load has begun", || self.counts.lock().loads == loads).await;
        let read = || node.ask(SHARD, (), Freshness::STALE, None, None);
        let early = read().await;
        let (late, ()) = tokio::join!(read(), async { self.limit_loads(None) });
        assert_eq!(early, Err(Unavailable::TooStale));
        late.expect("the state is loaded").1
    }
}

/// A register's part in a census.
pub(crate) struct Counted(Arc<Census>);

impl Counted {
    pub(crate) fn of(line: &str) -> Option<Counted> {
        let census = CENSUSES.lock().get(line)?.clone();
        let mut counts = census.counts.lock();
        counts.alive += 1;
        counts.most = counts.most.max(counts.alive);
        drop(counts);
        Some(Counted(census))
    }

    pub(crate) fn on_load(&self) -> Result<(), Unreadable> {
        let mut counts = self.0.counts.lock();
        counts.loads += 1;
        let number = counts.loads;
        let is_paused = |counts: &mut Counts| counts.loads_max.is_some_and(|most| number > most);
        // A test that has failed lets no load continue.
        self.0.resumed.wait_while_for(&mut counts, is_paused, PATIENCE);
        if self.0.refuses_loads.load(Ordering::Relaxed) {
            Err(Unreadable("a row makes no sense".into()))
        } else {
            Ok(())
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.counts.lock().alive -= 1;
    }
}

fn set_memory_low(node: &Handle<Register>) {
    node.set_memory(65 << 20, 100 << 20);
}

/// Goal: a member with little memory drops its state before it loads a snapshot.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snapshot_is_loaded_after_the_old_state_is_dropped() {
    let (census, mut three) = Census::begin("census of a snapshot").await;
    let leader = three.node(three.leader()).clone();
    let away = (three.leader() + 1) % 3;
    three.stop(away).await;
    let missed = Index(leader.inspect().shards[0].applied.0 + 3);
    while leader.inspect().shards[0].consensus.first <= missed {
        write(&leader, &"x".repeat(100_000)).await.expect("two of three go on");
    }
    // The first load is that of the member's start.
    census.limit_loads(Some(0));
    three.start(away);
    set_memory_low(three.node(away));
    census.limit_loads(Some(1));
    let lines = census.read_during_load(2, three.node(away)).await;
    assert!(lines.len() > 3, "{} lines", lines.len());
    assert_eq!(read(three.node(away)).await, read(&leader).await);
    assert_eq!(census.counts.lock().most, 3);
}

/// Goal: a member needs only one snapshot, although the leader has no memory for the entries that follow it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_entries_after_a_snapshot_wait_on_disk() {
    let (census, mut three) = Census::begin("census of a spill").await;
    let leader = three.node(three.leader()).clone();
    let status = || leader.inspect().shards[0];
    let away = (three.leader() + 1) % 3;
    three.stop(away).await;
    let missed = Index(status().applied.0 + 3);
    while status().consensus.first <= missed {
        write(&leader, &"x".repeat(100_000)).await.expect("two of three go on");
    }
    // The first load is that of the member's start.
    census.limit_loads(Some(0));
    three.start(away);
    set_memory_low(three.node(away));
    census.limit_loads(Some(1));
    eventually("the load has begun", || census.counts.lock().loads == 2).await;
    let last = Index(status().applied.0 + 25);
    for _ in 0..25 {
        write(&leader, &"y".repeat(100_000)).await.expect("two of three go on");
    }
    leader.set_memory(90 << 20, 100 << 20);
    eventually("the entries are saved", || status().checkpoint >= last).await;
    census.limit_loads(None);
    eventually("the member has caught up", || three.node(away).inspect().shards[0].applied >= last).await;
    assert_eq!(read(three.node(away)).await, read(&leader).await);
    assert_eq!(census.counts.lock().loads, 2);
}

/// Goal: members with little memory drop their states before they load a backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_loaded_after_the_old_state_is_dropped() {
    let (census, three) = Census::begin("census of a restore").await;
    let leader = three.node(three.leader());
    let bytes = backup(leader).await;
    write(leader, "later").await.expect("it is written");
    (0..3).for_each(|place| set_memory_low(three.node(place)));
    census.limit_loads(Some(0));
    let (restored, lines) = tokio::join!(restore(leader, &bytes), census.read_during_load(3, leader));
    restored.expect("all are there");
    assert_eq!(lines, ["census of a restore"]);
    assert_eq!(write(leader, "next").await, Ok(2));
    assert_eq!(census.counts.lock().most, 3);
}

/// Goal: members with enough memory refuse a backup that the state machine cannot load, and keep their states.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_cannot_be_loaded_changes_nothing() {
    let (census, three) = Census::begin("census of a bad backup").await;
    let leader = three.node(three.leader());
    let bytes = backup(leader).await;
    write(leader, "later").await.expect("it is written");
    census.refuses_loads.store(true, Ordering::Relaxed);
    let refused = restore(leader, &bytes).await;
    assert!(matches!(&refused, Err(NotRestored::Failed(why)) if why.to_string().contains("no sense")), "{refused:?}");
    assert_eq!(write(leader, "next").await, Ok(3));
}
