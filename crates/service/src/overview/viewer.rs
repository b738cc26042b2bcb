//! Finds what has changed in the figures since a subscriber last received them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::v1::dashboard::overview::{Alarm, Health};
use api::v1::dashboard::stream::{QueueRow, QueueRows, Samples};
use api::v1::resources::PerSecond;
use auth::Principal;
use observe::live::Figures;
use observe::live::queues::Row;
use observe::live::series::Sample;

use crate::overview::figures::{health, positions};
use crate::overview::subscription::{StreamRequest, Topic, Update};
use crate::waiting::Waiting;

/// Maximum number of queues whose changes a subscriber receives. It includes queues that have left the list.
const ROWS_MAX: usize = 200;

/// What a subscriber has received of the figures.
pub(super) struct Viewer {
    principal: Principal,
    request: StreamRequest,
    waiting: Arc<Waiting>,
    /// The end of the last sample.
    sample: u64,
    /// The sorted list that was sent last.
    order: Vec<Arc<str>>,
    total: usize,
    /// Whether the list was sent. An empty one is news only once.
    has_listed: bool,
    /// The values of each queue, and the number of its waiting claims.
    rows: BTreeMap<Arc<str>, (Row, u64)>,
    /// The health without the times of its alarms, which vary by a few milliseconds.
    health: Option<Health>,
}

impl Viewer {
    /// Returns a viewer that has received the samples up to the time `sample`, and nothing else.
    pub(super) fn new(principal: Principal, request: StreamRequest, sample: u64, waiting: Arc<Waiting>) -> Viewer {
        Viewer {
            principal,
            request,
            waiting,
            sample,
            order: Vec::new(),
            total: 0,
            has_listed: false,
            rows: BTreeMap::new(),
            health: None,
        }
    }

    /// Returns the updates since the previous call.
    pub(super) fn updates(&mut self, figures: &mut Figures) -> Vec<Update> {
        let mut updates = Vec::new();
        if self.request.topics.contains(&Topic::Sample) {
            updates.extend(self.samples(figures));
        }
        if self.request.topics.contains(&Topic::Rows) {
            updates.extend(self.rows(figures));
        }
        if self.request.topics.contains(&Topic::Alarm) {
            updates.extend(self.health(figures));
        }
        updates
    }

    fn samples(&mut self, figures: &mut Figures) -> Option<Update> {
        // The wall clock was set back.
        self.sample = self.sample.min(figures.now);
        figures.series.touch(&self.principal.tenant, figures.now);
        let samples = figures.series.samples(&self.principal.tenant, self.sample);
        self.sample = samples.last()?.at;
        let rows = samples.iter().map(Sample::values).collect();
        Some(Update::Samples { last: self.sample, samples: Samples { rows } })
    }

    fn rows(&mut self, figures: &mut Figures) -> Option<Update> {
        // Without room for another list, the dashboard keeps the queues that it shows.
        let listed =
            figures.queues.shared(&self.principal.tenant, &self.request.list, self.request.limit, figures.tick);
        let is_first = !std::mem::replace(&mut self.has_listed, true);
        let order: Option<Vec<Arc<str>>> =
            listed.as_ref().map(|listed| listed.places.iter().map(|(_, command)| command.clone()).collect());
        let total = listed.map_or(self.total, |listed| listed.total);
        let order = order.filter(|order| *order != self.order || is_first);
        let has_moved = order.is_some() || total != self.total;
        if let Some(order) = order {
            self.order = order;
        }
        self.total = total;
        if self.rows.len() > ROWS_MAX {
            let order: BTreeSet<&Arc<str>> = self.order.iter().collect();
            self.rows.retain(|command, _| order.contains(command));
        }
        let tenant = figures.queues.tenant(&self.principal.tenant);
        let commands: BTreeSet<Arc<str>> = self.order.iter().chain(self.rows.keys()).cloned().collect();
        let mut changed = Vec::new();
        for command in commands {
            let Some(queue) = tenant.and_then(|tenant| tenant.queue(&command)) else { continue };
            let row = (queue.row(), self.waiting.for_work_of(&self.principal.tenant, &command) as u64);
            if self.rows.get(&command) != Some(&row) {
                self.rows.insert(command.clone(), row);
                changed.push(row_to_api(&command, row));
            }
        }
        if changed.is_empty() && !has_moved {
            return None;
        }
        Some(Update::Rows(QueueRows {
            position: positions(figures),
            total: self.total,
            order: has_moved.then(|| self.order.iter().map(ToString::to_string).collect()),
            rows: changed,
            partial: figures.queues.is_partial(),
        }))
    }

    fn health(&mut self, figures: &mut Figures) -> Option<Update> {
        let health = health(figures, &self.principal);
        let alarms = health.alarms.iter().map(|alarm| Alarm { since: 0, ..alarm.clone() }).collect();
        let timeless = Some(Health { alarms, ..health.clone() });
        if self.health == timeless {
            return None;
        }
        self.health = timeless;
        Some(Update::Health(health))
    }
}

fn row_to_api(command: &str, (row, waiters): (Row, u64)) -> QueueRow {
    let [in_per_second, out_per_second] = row.rates.map(PerSecond);
    QueueRow {
        command: command.into(),
        ready: row.ready,
        delayed: row.delayed,
        retrying: row.retrying,
        leased: row.leased,
        dead: row.dead,
        in_per_second,
        out_per_second,
        oldest_ready_at: row.oldest_ready,
        consumers: row.consumers,
        waiters,
        paused: row.paused,
    }
}
