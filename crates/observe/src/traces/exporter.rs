//! Forms batches of the recorded spans, and repeats their calls while the collector is away.

use std::time::{Duration, Instant};

use cluster::Handle;
use opentelemetry_sdk::trace::SpanData;
use queue::QueueMachine;
use tokio::time::{sleep, sleep_until, timeout};

use crate::traces::attempts::add_spans;
use crate::traces::collector::Client;
use crate::traces::recorder::{Item, SpanQueue};

/// Maximum number of spans in a call.
const BATCH_MAX: usize = 512;
/// Time for which the first span of a call waits for others.
const BATCH_DELAY: Duration = Duration::from_secs(1);
/// Time limit of the last calls when the server stops.
const LAST: Duration = Duration::from_secs(2);
/// The first and the longest pause after a failed call.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Sends the recorded spans to the collector.
pub struct Exporter {
    items: tokio::sync::mpsc::Receiver<Item>,
    node: Handle<QueueMachine>,
    /// The spans of the next call. It keeps them until the collector has answered.
    batch: Vec<SpanData>,
    collector: Client,
}

impl Exporter {
    /// Returns an exporter for the spans of `node`, whose name is `name`.
    pub fn new(recorded: SpanQueue, node: Handle<QueueMachine>, name: &str) -> Exporter {
        let SpanQueue { settings, items, counts } = recorded;
        let collector = Client::new(settings, name, counts);
        Exporter { items, node, batch: Vec::new(), collector }
    }

    /// Sends spans for as long as they are recorded. If the future is dropped, the unsent ones remain for
    /// [`Exporter::flush`].
    pub async fn export(&mut self) {
        while let Some(item) = self.items.recv().await {
            self.add(item);
            let due = Instant::now() + BATCH_DELAY;
            while self.batch.len() < BATCH_MAX {
                tokio::select! {
                    item = self.items.recv() => match item {
                        Some(item) => self.add(item),
                        None => break,
                    },
                    () = sleep_until(due.into()) => break,
                }
            }
            let mut pause = PAUSES.0;
            while !self.collector.send(&self.batch).await {
                sleep(pause).await;
                pause = (pause * 2).min(PAUSES.1);
            }
            self.batch.clear();
        }
    }

    /// Sends what waits, if the collector answers in time.
    pub async fn flush(&mut self) {
        let last = async {
            loop {
                while self.batch.len() < BATCH_MAX
                    && let Ok(item) = self.items.try_recv()
                {
                    self.add(item);
                }
                if self.batch.is_empty() || !self.collector.send(&self.batch).await {
                    return;
                }
                self.batch.clear();
            }
        };
        // Without an answer, the spans are lost.
        let _ = timeout(LAST, last).await;
    }

    fn add(&mut self, item: Item) {
        match item {
            Item::Span(span) => self.batch.push(*span),
            // Every member applies the end of a task.
            Item::Ended(task, parent) if self.node.leader(task.id.shard) == self.node.id() => {
                add_spans(&task, parent, &mut self.batch);
            }
            Item::Ended(..) => {}
        }
    }
}
