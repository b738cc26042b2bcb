//! The threads that read single rows of checkpoints for clients, because ended tasks are not kept in memory.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use base::ShardId;
use base::rows::TableId;
use parking_lot::Mutex;
use replica::ShardThreads;
use storage::StorageError;
use storage::checkpoint::{RowReader, StoredRow};
use tokio::sync::oneshot;

use crate::checkpoints::readers::{OnFailure, RowsUnavailable, checkpoint_name, next_request, retry_while_locked};
use crate::checkpoints::scans::Scans;

/// A request for a row.
struct RowRequest {
    shard: ShardId,
    /// Searched in this order; the first row found is the answer.
    tables: Vec<TableId>,
    key: i64,
    reply: oneshot::Sender<Result<Option<(TableId, StoredRow)>, RowsUnavailable>>,
}

/// Requests that may wait for one thread; more are refused.
const WANTED_MAX: usize = 10_000;

/// A search that finds nothing counts at most this number of rows. The scrub counts larger tables.
const COUNTED_MAX: u64 = 100_000;

/// Such a count is valid for this time, or for [`COUNT_SHARE`] times its duration if that is longer.
const COUNT_VALID_FOR: Duration = Duration::from_secs(1);
const COUNT_SHARE: u32 = 100;

/// The input of one thread.
struct RowQueue {
    sender: SyncSender<Option<RowRequest>>,
    /// New readers for replaced checkpoints.
    replaced: Arc<Mutex<Vec<(ShardId, Box<dyn RowReader>)>>>,
}

/// The queues of requests for rows.
#[derive(Clone)]
pub(crate) struct Rows {
    threads: ShardThreads,
    queues: Arc<[RowQueue]>,
    /// The directory of the checkpoints; `None`: in memory.
    folder: Option<PathBuf>,
    fail: OnFailure,
    pub(crate) scans: Scans,
}

impl Rows {
    /// Starts the threads. They end when all clones are dropped. `folder`: the directory of the checkpoints.
    pub(crate) fn start(
        threads: ShardThreads,
        readers: BTreeMap<ShardId, Box<dyn RowReader>>,
        folder: Option<PathBuf>,
        fail: OnFailure,
        scans: Scans,
    ) -> std::io::Result<Rows> {
        let start = |readers| {
            let (sender, receiver) = sync_channel(WANTED_MAX);
            let replaced = Arc::new(Mutex::new(Vec::new()));
            let (replacements, failed) = (replaced.clone(), fail.clone());
            let thread = std::thread::Builder::new().name("codeq-rows".into());
            thread.spawn(move || run(readers, &receiver, &replacements, &*failed))?;
            Ok(RowQueue { sender, replaced })
        };
        let queues = threads.split(readers).into_iter().map(start).collect::<std::io::Result<_>>()?;
        Ok(Rows { threads, queues, folder, fail, scans })
    }

    fn queue(&self, shard: ShardId) -> &RowQueue {
        &self.queues[self.threads.of(shard)]
    }

    /// Reads a shard's rows from its new checkpoint from now on.
    pub(crate) fn replace(&self, shard: ShardId, [single, quick, slow]: [Box<dyn RowReader>; 3]) {
        self.queue(shard).replaced.lock().push((shard, single));
        // The old file keeps its space until the thread wakes and closes it. With a full queue, it is awake.
        let _ = self.queue(shard).sender.try_send(None);
        self.scans.replace(shard, quick, slow);
    }

    /// Reports a row that is missing, or that has a valid checksum but cannot be decoded.
    pub(crate) fn damaged(&self, shard: ShardId, table: &str, key: i64) {
        let file = checkpoint_name(self.folder.as_deref(), shard);
        let what = format!("row {key} of table {table} cannot be decoded or is missing");
        (self.fail)(StorageError::Damaged { file, offset: None, what });
    }

    pub(crate) async fn find(
        &self,
        shard: ShardId,
        tables: &[TableId],
        key: i64,
    ) -> Result<Option<(TableId, StoredRow)>, RowsUnavailable> {
        let (reply, answer) = oneshot::channel();
        let request = RowRequest { shard, tables: tables.to_vec(), key, reply };
        self.queue(shard).sender.try_send(Some(request)).map_err(|refused| match refused {
            TrySendError::Full(_) => RowsUnavailable::Overloaded,
            TrySendError::Disconnected(_) => RowsUnavailable::NotRunning,
        })?;
        answer.await.unwrap_or(Err(RowsUnavailable::NotRunning))
    }
}

/// Until when the last counts of some tables are valid.
#[derive(Default)]
struct Counted(BTreeMap<(ShardId, Vec<TableId>), Instant>);

impl Counted {
    /// Verifies that a row is not absent because it has vanished. The caller acts for the whole cluster: it would run
    /// a finished batch again, or give up a webhook.
    fn verify(&mut self, shard: ShardId, tables: &[TableId], reader: &mut dyn RowReader) -> Result<(), StorageError> {
        let begun = Instant::now();
        let valid_until = self.0.entry((shard, tables.to_vec())).or_insert(begun);
        if *valid_until <= begun {
            reader.begin()?;
            let counted = reader.verify_row_counts(tables, COUNTED_MAX);
            reader.end()?;
            counted?;
            *valid_until = begun + (begun.elapsed() * COUNT_SHARE).max(COUNT_VALID_FOR);
        }
        Ok(())
    }
}

fn run(
    mut readers: BTreeMap<ShardId, Box<dyn RowReader>>,
    request: &Receiver<Option<RowRequest>>,
    replaced: &Mutex<Vec<(ShardId, Box<dyn RowReader>)>>,
    fail: &(dyn Fn(StorageError) + Send + Sync),
) {
    let mut counted = Counted::default();
    while let Some(next) = next_request(request, readers.values_mut()) {
        readers.extend(replaced.lock().drain(..));
        let Some(RowRequest { shard, tables, key, reply }) = next.filter(|next| !next.reply.is_closed()) else {
            continue;
        };
        let reader = readers.get_mut(&shard).expect("every shard has a checkpoint");
        let find = || -> Result<Option<(TableId, StoredRow)>, StorageError> {
            for &table in &tables {
                if let Some(row) = reader.find(table, key)? {
                    return Ok(Some((table, row)));
                }
            }
            counted.verify(shard, &tables, &mut **reader).map(|()| None)
        };
        let found = retry_while_locked(find).map_err(|error| {
            fail(error);
            RowsUnavailable::Failed
        });
        // The caller may no longer wait.
        let _ = reply.send(found);
    }
}
