//! Readers of checkpoints, and retries while another program locks the files.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use base::ShardId;
use storage::StorageError;
use storage::aside::checkpoint_file;
use storage::checkpoint::{BUSY_MAX, Checkpoint, RowReader};

/// Threads that read checkpoints: for fetches, for single rows, for short scans and for long scans.
pub(crate) const READERS: usize = 4;

/// Time without a request after which a thread frees the caches of its readers if memory is scarce, and the number of
/// such pauses after which it frees them, and the filters, in any case.
const PAUSE: Duration = Duration::from_millis(50);
const PAUSES_MAX: u32 = 200;

/// Waits for the next request to the thread with these readers. Returns `None` when the thread must end.
pub(super) fn next_request<'a, T>(
    requests: &Receiver<T>,
    readers: impl Iterator<Item = &'a mut Box<dyn RowReader>>,
) -> Option<T> {
    let wait = || requests.recv_timeout(PAUSE).ok();
    wait().or_else(|| {
        let mut readers: Vec<_> = readers.collect();
        let pause = |_| {
            readers.iter_mut().for_each(|reader| reader.release_scarce_memory());
            wait()
        };
        (1..PAUSES_MAX).find_map(pause).or_else(|| {
            readers.iter_mut().for_each(|reader| reader.release_memory());
            requests.recv().ok()
        })
    })
}

/// Readers of one checkpoint, one for each thread.
///
/// # Errors
/// The checkpoint cannot be opened.
pub(crate) fn readers(checkpoint: &dyn Checkpoint) -> Result<[Box<dyn RowReader>; READERS], StorageError> {
    Ok([checkpoint.reader()?, checkpoint.reader()?, checkpoint.reader()?, checkpoint.reader()?])
}

/// Reports a failed read. The node continues with a damaged checkpoint file, and stops after any other failure.
pub(crate) type OnFailure = Arc<dyn Fn(StorageError) + Send + Sync>;

/// Why a row could not be read.
#[derive(Debug)]
pub enum RowsUnavailable {
    /// Too many requests wait for rows.
    Overloaded,
    /// The node has not opened its checkpoints yet, or has stopped.
    NotRunning,
    /// The checkpoint is damaged, and the node raises an alarm; or the disk failed, and the node stops.
    Failed,
}

/// The name of a shard's checkpoint in messages.
pub(crate) fn checkpoint_name(folder: Option<&Path>, shard: ShardId) -> String {
    folder.map_or_else(|| "memory".into(), |folder| checkpoint_file(folder, shard).display().to_string())
}

/// Repeats an attempt while another program holds a lock, so that an operator's tool does not stop a node.
pub(crate) fn retry_while_locked<T>(mut attempt: impl FnMut() -> Result<T, StorageError>) -> Result<T, StorageError> {
    let mut attempts: u64 = 0;
    loop {
        let outcome = attempt();
        let Err(busy @ StorageError::Busy { .. }) = &outcome else { return outcome };
        attempts += 1;
        // All attempts take equally long, so this logs at doubling intervals.
        if attempts.is_power_of_two() {
            let waited = BUSY_MAX.as_secs() * attempts;
            tracing::warn!(
                event = "storage.busy",
                waited,
                "{busy}; until it is released, no checkpoint is written and the log grows"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lock_of_another_program_is_retried() {
        let mut outcomes =
            vec![Ok(7), Err(StorageError::Busy { file: "f".into() }), Err(StorageError::Busy { file: "f".into() })];
        assert!(matches!(retry_while_locked(|| outcomes.pop().expect("it is not tried again")), Ok(7)));
        let damaged = || StorageError::Damaged { file: "f".into(), offset: None, what: "x".into() };
        let mut outcomes: Vec<Result<(), StorageError>> = vec![Err(damaged())];
        assert!(retry_while_locked(|| outcomes.pop().expect("it is not tried again")).is_err());
    }
}
