//! The thread that writes and reads the entries which a leader keeps for slow members and for the recipients of
//! snapshots.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use base::ShardId;
use base::log::SpillJob;
use base::machine::StateMachine;
use replica::NodeControl;
use storage::spill::SpillFile;

use crate::driver::inbox::{Control, Inbox};

/// Starts the thread. It ends when the sender is dropped. Each shard has at most one job in the queue.
pub(super) fn start<S: StateMachine>(
    folder: Option<PathBuf>,
    inbox: Arc<Inbox<S>>,
) -> std::io::Result<(Sender<(ShardId, SpillJob)>, JoinHandle<()>)> {
    let (sender, jobs) = channel();
    let thread = std::thread::Builder::new().name("codeq-spill".into());
    Ok((sender, thread.spawn(move || run(folder.as_deref(), &jobs, &inbox))?))
}

fn run<S: StateMachine>(folder: Option<&Path>, jobs: &Receiver<(ShardId, SpillJob)>, inbox: &Inbox<S>) {
    let mut files: BTreeMap<ShardId, SpillFile> = BTreeMap::new();
    for (shard, job) in jobs {
        let folder = folder.expect("only a node with a data directory spills");
        let result = files.entry(shard).or_insert_with(|| SpillFile::new(folder, shard)).run(job);
        if let Err(error) = &result {
            tracing::warn!(
                event = "storage.spill_failed",
                shard = shard.0,
                %error,
                "cannot keep the entries that a member lacks on disk; the member may need a snapshot"
            );
        }
        inbox.control(Control::Node(NodeControl::Spilled(shard, result.ok())));
    }
}
