//! Which duties share a thread, and the order in which they stop.

use std::io;
use std::sync::Arc;

use auth::rate_limits::RateLimits;
use cluster::AlarmKind;
use config::reload::Reload;
use observe::charts::ChartWriter;
use observe::live::Sampler;
use observe::metrics::Metrics;
use observe::traces::{Exporter, SpanQueue};
use service::shared_state::SharedState;

use crate::backups::Backups;
use crate::batch_upkeep::{BatchReview, BatchWaking};
use crate::bulk::BulkSteps;
use crate::busy_workers::BusyWorkers;
use crate::local::{FileWatch, IssuerKeys, OutputWatch};
use crate::memory::{MemoryWatch, Shed};
use crate::outbox::Outbox;
use crate::pressure::PressureWatch;
use crate::runner::{Failures, Runner, Running};
use crate::schedules::ScheduleSteps;
use crate::sessions::SessionWatch;
use crate::signals::Signals;
use crate::webhooks::{Courier, Dispatcher, Keeper};

/// What the duties need of the server.
pub struct Dependencies<'a> {
    /// The shards, the settings, and what the services share with the duties.
    pub shared: &'a SharedState,
    /// One of the node's observers.
    pub signals: &'a Signals,
    /// Receives what the duties count.
    pub metrics: &'a Arc<Metrics>,
    /// Closes connections of clients when memory runs out.
    pub shed: Shed,
    /// Limits the calls to each webhook.
    pub rate_limits: &'a Arc<RateLimits>,
    /// The files to watch.
    pub reload: &'a Arc<Reload>,
    /// Keeps the live figures.
    pub sampler: Sampler,
    /// Keeps the charts.
    pub chart_writer: ChartWriter,
    /// The spans to send, if tracing is on.
    pub spans: Option<SpanQueue>,
}

/// The running duties. Dropping it stops them all, after the waiting spans have been sent.
///
/// Each duty that waits for something outside the cluster (a disk, a receiver, a name server) has a thread of its own,
/// so that it cannot delay schedules or the outbox. A duty that the settings disable has none.
pub struct Background {
    /// The duties that work for the shards that this node leads.
    of_leader: Vec<Running>,
    /// The duties on which requests depend, or which report about them.
    _of_node: Vec<Running>,
}

impl Background {
    /// Starts all duties.
    ///
    /// # Errors
    /// The operating system cannot create a thread.
    pub fn start(dependencies: Dependencies<'_>) -> io::Result<Background> {
        let Dependencies { shared, signals, metrics, rate_limits, reload, sampler, chart_writer, spans, shed } =
            dependencies;
        let SharedState { shards, settings, webhooks, .. } = shared;
        let node = shards.node();

        let growth = Arc::default();
        let steps = Runner::new("codeq-bulk")
            .with(BulkSteps::new(shards.clone(), shared.wake_bulk.clone().into(), settings.limits.bulk_rate_max))
            .with(ScheduleSteps::new(shards.clone(), signals.schedules.clone(), metrics.clone()))
            .with(Outbox::new(shards.clone(), signals.outbox.clone()))
            .with(BatchWaking::new(shards.clone(), signals.batches.clone(), metrics.clone()))
            .with(PressureWatch::new(shards.clone(), metrics.clone(), Arc::clone(&growth)))
            .with(SessionWatch::new(shards.clone(), settings.limits.memory_budget, metrics.clone()))
            .with(BatchReview::new(shards.clone(), settings.node.clock.clone()));
        let courier = Arc::new(Courier {
            shards: shards.clone(),
            webhooks: webhooks.clone(),
            rate_limits: rate_limits.clone(),
            metrics: metrics.clone(),
        });
        let dispatcher = Dispatcher::new(courier.clone(), signals.webhooks.clone());
        let backups = Backups::new(shards.clone(), &settings.backup, metrics.clone());
        let of_leader = [
            backups.map(|duty| Runner::new("codeq-backup").with(duty)),
            Some(steps),
            Some(Runner::new("codeq-webhooks").with(dispatcher).with(Keeper(courier))),
        ];

        let exporter = spans.map(|spans| Exporter::new(spans, node.clone(), &node.identity().node));
        let memory = MemoryWatch::new(node, &settings.limits, shed, growth);
        let busy_workers = BusyWorkers { shards: shards.clone(), workers: shared.workers.clone() };
        let of_node = [
            memory.map(|duty| Runner::new("codeq-budget").with(duty)),
            exporter.map(|duty| Runner::new("codeq-traces").with(duty)),
            FileWatch::new(reload, node).map(|duty| Runner::new("codeq-reload").with(duty)),
            IssuerKeys::new(&settings.auth, node).map(|duty| Runner::new("codeq-keys").with(duty)),
            Some(Runner::new("codeq-live").with(sampler).with(busy_workers).with(OutputWatch::new(node))),
            // It stops after the sampler, whose last second it writes.
            Some(Runner::new("codeq-charts").with(chart_writer)),
        ];
        let node = node.clone();
        let failures = Failures::new(move |text| node.set_alarm(AlarmKind::DutyFailed, text));
        Ok(Background { _of_node: start_all(of_node, &failures)?, of_leader: start_all(of_leader, &failures)? })
    }

    /// Stops the duties of a leader, before the node hands over its shards. The next leader repeats what is in
    /// progress.
    pub fn stop_leading(&mut self) {
        self.of_leader.clear();
    }
}

fn start_all(runners: impl IntoIterator<Item = Option<Runner>>, failures: &Arc<Failures>) -> io::Result<Vec<Running>> {
    runners.into_iter().flatten().map(|runner| runner.start(failures.clone())).collect()
}
