//! The threads that read the rows which state machines have left in their checkpoints. Entries wait for them, so they
//! do nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use base::ShardId;
use base::machine::StateMachine;
use replica::{FetchJob, ShardThreads};
use storage::checkpoint::RowReader;

use crate::checkpoints::readers::next_request;
use crate::driver::inbox::{Control, Inbox};

/// Both kinds share a queue, so each state machine reads the file from which it was restored.
enum Request<S> {
    Fetch(FetchJob<S>),
    Replace(ShardId, Box<dyn RowReader>),
}

/// The queues of fetches from the loop. Each state machine has at most one fetch in them.
pub(crate) struct Fetches<S> {
    threads: ShardThreads,
    queues: Vec<Sender<Request<S>>>,
}

impl<S: StateMachine> Fetches<S> {
    /// Starts the threads. They end when the value is dropped.
    pub(crate) fn start(
        threads: ShardThreads,
        readers: BTreeMap<ShardId, Box<dyn RowReader>>,
        inbox: &Arc<Inbox<S>>,
    ) -> std::io::Result<(Fetches<S>, Vec<JoinHandle<()>>)> {
        let (mut queues, mut handles) = (Vec::new(), Vec::new());
        for readers in threads.split(readers) {
            let ((sender, requests), inbox) = (channel(), inbox.clone());
            let thread = std::thread::Builder::new().name("codeq-fetch".into());
            handles.push(thread.spawn(move || run(readers, &requests, &inbox))?);
            queues.push(sender);
        }
        Ok((Fetches { threads, queues }, handles))
    }

    pub(crate) fn queue(&self, job: FetchJob<S>) {
        self.send(job.shard, Request::Fetch(job));
    }

    /// Lets the later fetches of a shard read its new checkpoint.
    pub(crate) fn replace(&self, shard: ShardId, reader: Box<dyn RowReader>) {
        self.send(shard, Request::Replace(shard, reader));
    }

    fn send(&self, shard: ShardId, request: Request<S>) {
        // If the thread has ended, the next turn notices it.
        let _ = self.queues[self.threads.of(shard)].send(request);
    }
}

fn run<S: StateMachine>(
    mut readers: BTreeMap<ShardId, Box<dyn RowReader>>,
    requests: &Receiver<Request<S>>,
    inbox: &Inbox<S>,
) {
    while let Some(request) = next_request(requests, readers.values_mut()) {
        match request {
            Request::Fetch(job) => {
                let reader = readers.get_mut(&job.shard).expect("every shard has a checkpoint");
                let (result, read) = reader.fetch(|rows| job.run(rows));
                inbox.control(Control::Fetched(result, read.err()));
            }
            Request::Replace(shard, reader) => drop(readers.insert(shard, reader)),
        }
    }
}
