//! The thread that writes and syncs the log, so that the loop never waits for the disk.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use base::machine::StateMachine;
use replica::{LogJob, LogWriter};
use storage::StorageError;
use storage::disk::Disk;

use crate::driver::inbox::{Control, Inbox};
use crate::health::full_disk::FullDisk;

/// Time without a job after which the log records how far it is synced. Under load, the next write does that.
const SETTLE_AFTER: Duration = Duration::from_millis(1);

/// Starts the thread. It ends when the sender is dropped and all jobs are done. The loop has at most one job in
/// progress, and one more at its end.
///
/// # Errors
/// The operating system cannot start a thread.
pub(crate) fn start<S: StateMachine, D: Disk>(
    writer: LogWriter<D>,
    inbox: Arc<Inbox<S>>,
    disk: FullDisk,
) -> std::io::Result<(Sender<LogJob>, JoinHandle<()>)> {
    let (sender, jobs) = channel();
    let thread = std::thread::Builder::new().name("codeq-log".into()).spawn(move || {
        if let Err(failure) = run(writer, &jobs, &inbox, &disk) {
            inbox.control(Control::Failed(failure));
        }
    })?;
    Ok((sender, thread))
}

fn run<S: StateMachine, D: Disk>(
    mut writer: LogWriter<D>,
    jobs: &Receiver<LogJob>,
    inbox: &Inbox<S>,
    disk: &FullDisk,
) -> Result<(), StorageError> {
    loop {
        let job = match jobs.recv_timeout(SETTLE_AFTER) {
            Ok(job) => job,
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => {
                // The next record does the same, so a full disk need not be awaited.
                writer.settle().or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })?;
                let Ok(job) = jobs.recv() else { return Ok(()) };
                job
            }
        };
        let begun = Instant::now();
        writer.conserve(disk.is_critical())?;
        writer.write(job)?;
        inbox.control(Control::Logged(disk.retry(|| writer.sync())?, begun.elapsed()));
    }
}
