//! The threads that scan checkpoints for clients. The first thread runs short scans. It passes longer ones to the
//! second thread, so that they do not delay the short ones.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use base::{Index, Mono, Position, ShardId};
use parking_lot::Mutex;
use storage::StorageError;
use storage::checkpoint::RowReader;
use tokio::sync::{oneshot, watch};

use crate::checkpoints::damage::Damage;
use crate::checkpoints::readers::{OnFailure, RowsUnavailable, next_request, retry_while_locked};

/// The checkpoints of all shards.
pub type Readers = BTreeMap<ShardId, Reader>;

/// The checkpoint of a shard at one position.
pub struct Reader {
    /// The position.
    pub position: Position,
    /// Its rows.
    pub rows: Box<dyn RowReader>,
}

impl Reader {
    fn new(shard: ShardId, rows: Box<dyn RowReader>) -> Reader {
        Reader { position: Position { shard, ..Position::default() }, rows }
    }

    fn begin(&mut self) -> Result<(), StorageError> {
        if let Some(meta) = self.rows.begin()? {
            self.position = Position { term: meta.term, index: meta.index, ..self.position };
        }
        Ok(())
    }
}

/// Scans that may wait for one thread; more are refused.
const SCANS_MAX: usize = 1_000;

/// Longest time of a scan on the first thread.
const QUICK_MAX: Duration = Duration::from_millis(10);

/// Longest time of a scan on the second thread; then it must return what it has.
const SCAN_TIME_MAX: Duration = Duration::from_secs(2);

/// The time limit of a scan.
pub struct TimeLimit {
    until: Instant,
    is_last: bool,
}

impl TimeLimit {
    /// Whether time is left.
    pub fn is_left(&self) -> bool {
        Instant::now() < self.until
    }

    /// Whether this is the last call, which must return an answer.
    pub fn is_last(&self) -> bool {
        self.is_last
    }
}

/// A scan. It runs until it has answered its client or its time is over; then it is called again, with the checkpoints
/// as of that moment.
struct Scan {
    run: Box<dyn FnMut(&mut Readers, &TimeLimit) -> Result<ControlFlow<()>, StorageError> + Send>,
    /// Tells the client that the checkpoints could not be read.
    failed: oneshot::Sender<()>,
}

/// The queues of scans.
#[derive(Clone)]
pub(crate) struct Scans {
    quick: Queue,
    slow: Queue,
}

#[derive(Clone)]
struct Queue {
    sender: SyncSender<Scan>,
    /// New readers for replaced checkpoints.
    replaced: Arc<Mutex<Vec<(ShardId, Box<dyn RowReader>)>>>,
}

impl Scans {
    /// Starts the threads. They end when all clones are dropped.
    pub(crate) fn start(
        quick: BTreeMap<ShardId, Box<dyn RowReader>>,
        slow: BTreeMap<ShardId, Box<dyn RowReader>>,
        fail: &OnFailure,
        damage: &Arc<Damage>,
    ) -> std::io::Result<Scans> {
        let slow = Queue::start("codeq-scans", slow, SCAN_TIME_MAX, None, fail.clone(), damage.clone())?;
        let quick =
            Queue::start("codeq-lists", quick, QUICK_MAX, Some(slow.sender.clone()), fail.clone(), damage.clone())?;
        Ok(Scans { quick, slow })
    }

    /// Reads a shard's rows from its new checkpoint from now on.
    pub(crate) fn replace(&self, shard: ShardId, quick: Box<dyn RowReader>, slow: Box<dyn RowReader>) {
        for (queue, reader) in [(&self.quick, quick), (&self.slow, slow)] {
            queue.replaced.lock().push((shard, reader));
            // An empty scan makes an idle thread close the old file, which frees its space.
            let empty = Scan { run: Box::new(|_, _| Ok(ControlFlow::Break(()))), failed: oneshot::channel().0 };
            let _ = queue.sender.try_send(empty);
        }
    }

    /// Runs `read` and returns its answer. `read` gets all checkpoints and its time limit. Until the last call, it may
    /// return `None` and continue at the next call.
    pub(crate) async fn look<T: Send + 'static>(
        &self,
        mut read: impl FnMut(&mut Readers, &TimeLimit) -> Result<Option<T>, StorageError> + Send + 'static,
    ) -> Result<T, RowsUnavailable> {
        let (reply, answer) = oneshot::channel();
        let mut reply = Some(reply);
        let look = move |readers: &mut Readers, time: &TimeLimit| {
            if reply.as_ref().is_none_or(oneshot::Sender::is_closed) {
                return Ok(ControlFlow::Break(()));
            }
            let Some(found) = read(readers, time)? else { return Ok(ControlFlow::Continue(())) };
            if let Some(reply) = reply.take() {
                // The caller may no longer wait.
                let _ = reply.send(found);
            }
            Ok(ControlFlow::Break(()))
        };
        let (failed, mut failure) = oneshot::channel();
        self.quick.sender.try_send(Scan { run: Box::new(look), failed }).map_err(|refused| match refused {
            TrySendError::Full(_) => RowsUnavailable::Overloaded,
            TrySendError::Disconnected(_) => RowsUnavailable::NotRunning,
        })?;
        answer
            .await
            .map_err(|_| if failure.try_recv().is_ok() { RowsUnavailable::Failed } else { RowsUnavailable::Overloaded })
    }
}

impl Queue {
    fn start(
        name: &str,
        readers: BTreeMap<ShardId, Box<dyn RowReader>>,
        longest: Duration,
        then: Option<SyncSender<Scan>>,
        fail: OnFailure,
        damage: Arc<Damage>,
    ) -> std::io::Result<Queue> {
        let (sender, receiver): (_, Receiver<Scan>) = sync_channel(SCANS_MAX);
        let replaced: Arc<Mutex<Vec<(ShardId, Box<dyn RowReader>)>>> = Arc::default();
        let replacements = replaced.clone();
        let run = move || {
            let named = |(shard, rows)| (shard, Reader::new(shard, rows));
            let mut readers: Readers = readers.into_iter().map(named).collect();
            while let Some(mut look) = next_request(&receiver, readers.values_mut().map(|reader| &mut reader.rows)) {
                readers.extend(replacements.lock().drain(..).map(named));
                readers.iter_mut().for_each(|(shard, reader)| reader.rows.verify_scans(damage.has(*shard)));
                let time = TimeLimit { until: Instant::now() + longest, is_last: then.is_none() };
                match retry_while_locked(|| scan_once(&mut readers, &mut look, &time)) {
                    Ok(ControlFlow::Break(())) => {}
                    // If the second queue is full, the client gets an error.
                    Ok(ControlFlow::Continue(())) => {
                        let _ = then.as_ref().map(|then| then.try_send(look));
                    }
                    Err(error) => {
                        fail(error);
                        // The caller may no longer wait.
                        let _ = look.failed.send(());
                    }
                }
            }
        };
        std::thread::Builder::new().name(name.into()).spawn(run)?;
        Ok(Queue { sender, replaced })
    }
}

fn scan_once(readers: &mut Readers, look: &mut Scan, time: &TimeLimit) -> Result<ControlFlow<()>, StorageError> {
    let mut begun = Ok(());
    for reader in readers.values_mut() {
        begun = begun.and_then(|()| reader.begin());
    }
    let looked = begun.and_then(|()| (look.run)(readers, time));
    // Ending a scan that did not begin has no effect.
    let ended = readers.values_mut().map(|reader| reader.rows.end()).fold(Ok(()), Result::and);
    looked.and_then(|looked| ended.map(|()| looked))
}

/// For each shard, the index that readers of its checkpoint see, and the time since which it may be outdated.
#[derive(Debug)]
pub(crate) struct Visibility(watch::Sender<VisibleIndexes>);

pub(crate) type VisibleIndexes = BTreeMap<ShardId, (Index, Mono)>;

impl Default for Visibility {
    fn default() -> Visibility {
        Visibility(watch::Sender::new(BTreeMap::new()))
    }
}

impl Visibility {
    /// Sets the index that readers see. It was the last applied one at `at`.
    pub(crate) fn set(&self, shard: ShardId, index: Index, at: Mono) {
        self.0.send_modify(|states| {
            states.insert(shard, (index, at));
        });
    }

    pub(crate) fn get(&self, shard: ShardId) -> Option<(Index, Mono)> {
        self.0.borrow().get(&shard).copied()
    }

    /// Notifies when readers see a new state.
    pub(crate) fn changes(&self) -> watch::Receiver<VisibleIndexes> {
        self.0.subscribe()
    }
}
