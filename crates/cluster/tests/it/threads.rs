//! A node whose shards run on several threads.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use codeq_cluster::codec::Malformed;
use codeq_cluster::{
    Data, EntryInfo, Freshness, Handle, Hooks, Node, NodeConfig, NodeError, Operations, ShardId, Simple, SimpleMachine,
    StartOptions, UnknownOperation,
};

use crate::three_nodes::LONG;

const SHARDS: u16 = 4;

/// An operation that panics on a thread of the pool.
const POISON: &[u8] = b"poison";

/// Counts slow operations. The outcome of each is the name of its thread.
#[derive(Default)]
struct Slow(u64);

impl SimpleMachine for Slow {
    type Query = ();
    type Answer = u64;

    fn apply(&mut self, operation: &[u8], _: &EntryInfo) -> Result<Vec<u8>, UnknownOperation> {
        let (begun, thread) = (Instant::now(), std::thread::current());
        assert!(operation != POISON || thread.name() == Some("codeq-loop"), "the test asks for this panic");
        while begun.elapsed() < Duration::from_micros(500) {}
        self.0 += 1;
        Ok(thread.name().unwrap_or_default().into())
    }

    fn query(&self, (): &()) -> u64 {
        self.0
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_le_bytes().into()
    }

    fn restore(snapshot: &[u8]) -> Result<Slow, Malformed> {
        snapshot.try_into().map(|bytes| Slow(u64::from_le_bytes(bytes))).map_err(|_| Malformed)
    }
}

async fn start(folder: &Path, threads: usize) -> Node<Simple<Slow>> {
    let config = NodeConfig::new("a", Data::Directory(folder.join("a")));
    let config = NodeConfig { shards: SHARDS, leader_wait: LONG, propose_timeout: LONG, ..config };
    let mut options = StartOptions::default();
    options.shard_threads = Some(threads);
    let node = Node::start_with(config, Hooks::default(), options).expect("the node starts");
    node.handle().ready().await;
    node
}

/// Submits an operation to all shards at once. Returns the threads that have applied it, or `None` after a failure.
async fn round(node: &Handle<Simple<Slow>>, operation: &[u8]) -> Option<BTreeSet<String>> {
    let mut operations = Operations::default();
    operations.push(|bytes| bytes.extend_from_slice(operation));
    let calls: Vec<_> = (0..SHARDS).map(|shard| node.submit(ShardId(shard), operations.clone(), None, None)).collect();
    let mut threads = BTreeSet::new();
    for call in calls {
        threads.insert(String::from_utf8_lossy(&call.await.ok()?.1[0]).into_owned());
    }
    Some(threads)
}

/// Goal: busy shards use the pool unless there is one thread, and a restart with any other number finds all their data.
#[tokio::test]
async fn the_number_of_threads_changes_only_who_works() {
    let folder = tempfile::tempdir().unwrap();
    let mut rounds = 0;
    for (threads, kinds) in [(3, 2), (1, 1), (64, 2)] {
        let node = start(folder.path(), threads).await;
        let (mut seen, enough) = (BTreeSet::new(), rounds + 20);
        while rounds < enough || seen.len() < kinds {
            seen.extend(round(node.handle(), b"count").await.unwrap());
            rounds += 1;
            assert!(rounds < 10_000, "only {seen:?} applies entries");
        }
        assert_eq!(seen.len(), kinds, "{seen:?}");
        for shard in (0..SHARDS).map(ShardId) {
            assert_eq!(node.handle().read(shard, (), Freshness::Linearizable).await.unwrap().1, rounds);
        }
        node.shut_down().await.unwrap();
    }
}

/// Goal: the loop does not wait for ever for a thread that has panicked.
#[tokio::test]
async fn a_panic_in_the_pool_stops_the_node() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = start(folder.path(), 4).await;
    let handle = node.handle().clone();
    let load = async {
        for _ in 0..10_000 {
            if round(&handle, POISON).await.is_none() {
                std::future::pending::<()>().await;
            }
        }
    };
    tokio::select! {
        ended = node.ended() => assert!(matches!(ended, Err(NodeError::Panicked)), "{ended:?}"),
        () = load => panic!("the pool applies no entry"),
    }
}
