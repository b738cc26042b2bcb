//! The charts of a node: the activity of each queue, each tenant and all tenants over the last 30 days.
//!
//! They are this node's own observation, not replicated state. The sampler of the live figures passes each second to
//! the [`ChartWriter`], which has a thread of its own because it waits for the disk, and which answers the requests.
//!
//! Reading order: `tier` (resolutions), `point`, `catalog` (which queues have a history), `archive`.

mod archive;
mod catalog;
mod point;
mod tier;

use api::{ApiResult, Code, Problem};
use cluster::{Clock, Data};
use tokio::sync::{mpsc, oneshot};

use crate::activity::recent::Period;
use crate::activity::{Backlog, Subject};
use crate::charts::archive::{Archive, Observation};

pub use archive::{Chart, Loss};
pub use point::Point;
pub use tier::Tier;

/// Maximum number of seconds that wait for the writer. Further ones become a gap.
const SECONDS_WAITING_MAX: usize = 8;

/// Maximum number of requests that wait for the writer.
const READS_WAITING_MAX: usize = 100;

type Read = Box<dyn FnOnce(&mut Archive, u64) + Send>;

/// Access to the charts.
pub struct Charts {
    reads: mpsc::Sender<Read>,
}

impl Charts {
    /// Returns the access to the charts, their input, and the writer that must run to serve both.
    pub fn new(data: Data, clock: Clock) -> (Charts, Recorder, ChartWriter) {
        let (reads, requests) = mpsc::channel(READS_WAITING_MAX);
        let (sender, observations) = mpsc::channel(SECONDS_WAITING_MAX);
        let recorder = Recorder { clock: clock.clone(), sender, is_dropping: false };
        (Charts { reads }, recorder, ChartWriter { data, clock, archive: None, observations, requests })
    }

    /// Returns a chart.
    ///
    /// # Errors
    /// Too many requests wait, or the file cannot be read.
    pub async fn chart(&self, subject: Subject, tier: Tier) -> ApiResult<Chart> {
        self.read(move |archive, now| archive.chart(&subject, tier, now)).await
    }

    /// Returns the minutes of the last day that have ended after `after`, for a tenant or for all tenants.
    ///
    /// # Errors
    /// As for [`Charts::chart`].
    pub async fn minutes(&self, subject: Subject, after: u64) -> ApiResult<Vec<(u64, Point)>> {
        self.read(move |archive, now| archive.minutes(&subject, after, now)).await
    }

    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&mut Archive, u64) -> Option<T> + Send + 'static,
    ) -> ApiResult<T> {
        let (sender, answer) = oneshot::channel();
        let request: Read = Box::new(move |archive, now| {
            // The client may have disconnected.
            let _ = sender.send(read(archive, now));
        });
        let refused = |detail: &'static str| Box::new(Problem::new(Code::Overloaded, detail).retry_after(1000));
        let busy = || refused("too many dashboards read the charts of this node; retry, or use another node");
        self.reads.try_send(request).map_err(|_| busy())?;
        let unreadable = || refused("this node cannot read its charts; see its log, or use another node");
        answer.await.map_err(|_| busy())?.ok_or_else(unreadable)
    }
}

/// Passes what a node has observed to the writer.
pub struct Recorder {
    clock: Clock,
    sender: mpsc::Sender<Observation>,
    is_dropping: bool,
}

impl Recorder {
    /// Records a period that has just ended, and the backlogs at its end, as in [`Observation`]. Never waits.
    pub(crate) fn record(
        &mut self,
        period: Period,
        backlogs: Vec<(Subject, Backlog)>,
        census: Vec<(Subject, Backlog)>,
    ) {
        let is_dropped = self.sender.try_send(Observation { backlogs, census, ..self.observation(period) }).is_err();
        if is_dropped && !self.is_dropping {
            tracing::warn!(event = "charts.behind", "the disk is too slow for the charts; they get a gap");
        }
        self.is_dropping = is_dropped;
    }

    /// Records the last period before a stop.
    pub(crate) async fn record_last(&self, period: Period) {
        // The writer has ended only if it has panicked, which is logged.
        let _ = self.sender.send(self.observation(period)).await;
    }

    fn observation(&self, period: Period) -> Observation {
        // Periods end near the borders of intervals. Their middle is clearly inside of one.
        let at = self.clock.wall().0.saturating_sub(period.observed_ms / 2);
        Observation { at, period, backlogs: Vec::new(), census: Vec::new() }
    }
}

/// Owns the charts and their file.
pub struct ChartWriter {
    data: Data,
    clock: Clock,
    /// Opened by the writer's thread, so that the start of the server does not wait for it.
    archive: Option<Archive>,
    observations: mpsc::Receiver<Observation>,
    requests: mpsc::Receiver<Read>,
}

impl ChartWriter {
    /// Records and answers. Blocks its thread while it reads or writes the file.
    pub async fn serve(&mut self) {
        let archive = self.archive.get_or_insert_with(|| Archive::open(&self.data, self.clock.wall().0));
        loop {
            tokio::select! {
                biased;
                Some(observation) = self.observations.recv() => archive.record(&observation),
                Some(request) = self.requests.recv() => request(archive, self.clock.wall().0),
                else => return,
            }
        }
    }

    /// Writes what is not in the file yet.
    pub fn close(&mut self) {
        let Some(mut archive) = self.archive.take() else { return };
        while let Ok(observation) = self.observations.try_recv() {
            archive.record(&observation);
        }
        archive.save(self.clock.wall().0);
    }
}
