//! The service.

use std::sync::Arc;

use api::v1::dashboard::chart::{Chart, ChartRange};
use api::v1::dashboard::overview::Overview;
use api::{ApiResult, Code, Problem};
use auth::{Action, Principal};
use base::Position;
use cluster::events::cursor::Cursor;
use config::settings::Names;
use observe::activity::Subject;
use observe::charts::Charts;
use observe::live::Live;
use observe::live::series::Sample;
use tokio::sync::mpsc::channel;
use tokio::task::JoinSet;

use crate::bulk::Bulk;
use crate::error::LegacyErrorText;
use crate::events::Events;
use crate::overview::chart::{chart_to_api, tier_of};
use crate::overview::figures::{OverviewRequest, Range, overview, positions};
use crate::overview::follow;
use crate::overview::resume::ResumeId;
use crate::overview::subscription::{StreamRequest, Subscription, Topic};
use crate::overview::viewer::Viewer;
use crate::shards::Shards;
use crate::shared_state::SharedState;
use crate::waiting::Waiting;

/// Maximum number of updates that wait for a subscriber.
const UPDATES_MAX: usize = 16;

/// Reads and follows the live figures.
pub struct Overviews {
    shards: Shards,
    names: Names,
    live: Arc<Live>,
    charts: Arc<Charts>,
    waiting: Arc<Waiting>,
    bulk: Bulk,
    events: Events,
}

impl Overviews {
    /// Returns the service for a thread that uses `shards`.
    pub fn new(shared: &SharedState, shards: &Shards) -> Overviews {
        Overviews {
            shards: shards.clone(),
            names: shared.settings.limits.names,
            live: shared.live.clone(),
            charts: shared.charts.clone(),
            waiting: shared.waiting.clone(),
            bulk: Bulk::new(shared, shards),
            events: Events::new(shared, shards),
        }
    }

    /// Returns the figures of the principal's tenant, or of all tenants if it has none.
    ///
    /// # Errors
    /// The server stops.
    pub async fn read(
        &self,
        principal: &Principal,
        mut request: OverviewRequest,
    ) -> ApiResult<(Vec<Position>, Overview)> {
        check_totals(principal)?;
        // Only operators of the cluster can read other tenants.
        request.with_tenants &= principal.may(Action::Operate);
        let principal = principal.clone();
        let node = self.shards.node().identity().node.clone();
        let minutes = match request.range {
            Range::Seconds => Vec::new(),
            Range::Minutes => self.minutes(&principal.tenant, request.after).await?,
        };
        let read = self.live.read(move |figures| {
            (figures.positions.values().copied().collect(), overview(figures, node, &principal, request, minutes))
        });
        read.await
    }

    /// Returns the samples of the last day that end after `after`.
    async fn minutes(&self, tenant: &Arc<str>, after: u64) -> ApiResult<Vec<Sample>> {
        let points = self.charts.minutes(Subject::of_tenant(tenant), after).await?;
        Ok(points.iter().filter_map(|(end, point)| Some(Sample::new(*end, &point.activity, point.backlog?))).collect())
    }

    /// Returns the chart of a queue. Without `command`, returns that of the principal's tenant, or of all tenants if it
    /// has none.
    ///
    /// # Errors
    /// The name of the queue is invalid, or this node cannot read its charts at the moment.
    pub async fn chart(&self, principal: &Principal, command: Option<&str>, range: ChartRange) -> ApiResult<Chart> {
        let command = command.map(|command| self.names.check(command)).transpose()?;
        command.map_or_else(|| check_totals(principal), |command| principal.check_queue(Action::Read, command))?;
        let subject = Subject { tenant: principal.tenant.clone(), command: command.unwrap_or_default().into() };
        let tier = tier_of(range);
        let chart = self.charts.chart(subject, tier).await?;
        Ok(chart_to_api(self.shards.node().identity().node.clone(), tier, &chart))
    }

    /// Subscribes to the changes of some topics.
    ///
    /// # Errors
    /// The request has an invalid id, or this node keeps too many lists of queues.
    pub async fn subscribe(&self, principal: &Principal, mut request: StreamRequest) -> ApiResult<Subscription> {
        request.list.commands = principal.narrow(Action::List, request.list.commands.take());
        let task = request.task.as_deref().filter(|_| request.topics.contains(&Topic::Task));
        let task = task.map(|id| self.shards.task_id(id, LegacyErrorText::Tasks)).transpose()?;
        let resume_id = request.after.as_deref().map(ResumeId::parse).transpose()?;
        let tenant = &principal.tenant;
        if request.topics.contains(&Topic::Rows) {
            self.reserve_list(tenant.clone(), &request).await?;
        }
        let (position, now) = self.live.read(|figures| (positions(figures), figures.now)).await?;
        let resume_id = resume_id.unwrap_or(ResumeId { sample: now, cluster: None });

        let (sender, updates) = channel(UPDATES_MAX);
        let mut producers = JoinSet::new();
        if request.topics.contains(&Topic::Cluster) {
            let cursor = resume_id.cluster.clone().unwrap_or_else(|| self.after_last_event());
            producers.spawn(follow::cluster(self.shards.node().clone(), self.live.clone(), cursor, sender.clone()));
        }
        if request.topics.contains(&Topic::Operation) {
            producers.spawn(follow::operations(
                self.bulk.clone(),
                self.live.clone(),
                principal.clone(),
                sender.clone(),
            ));
        }
        if let Some(id) = task {
            producers.spawn(follow::task(self.events.clone(), principal.clone(), id, sender.clone()));
        }
        let viewer = Viewer::new(principal.clone(), request, resume_id.sample, self.waiting.clone());
        producers.spawn(follow::figures(self.live.clone(), viewer, sender));
        Ok(Subscription { position, updates, resume_id, _producers: producers })
    }

    /// Makes the figures keep the list of queues that `request` selects.
    async fn reserve_list(&self, tenant: Arc<str>, request: &StreamRequest) -> ApiResult<()> {
        let list = request.list.clone();
        let limit = request.limit;
        let has_room =
            self.live.read(move |figures| figures.queues.shared(&tenant, &list, limit, figures.tick).is_some());
        if has_room.await? {
            return Ok(());
        }
        let detail = "dashboards show too many different lists of queues at this node; poll, or use another node";
        Err(Box::new(Problem::new(Code::TooManyViews, detail).retry_after(30_000)))
    }

    /// Returns the position after the last event of this node.
    fn after_last_event(&self) -> Cursor {
        Cursor::from(self.shards.node().events(0, 1, |_| true).last().map_or(0, |event| event.hlc))
    }
}

/// Checks that the principal may read the totals of its tenant, or of all tenants if it acts in none.
///
/// # Errors
/// It acts in no tenant, and may not view the cluster.
pub fn check_totals(principal: &Principal) -> ApiResult<()> {
    if principal.tenant.is_empty() && !principal.may(Action::ViewCluster) { Err(principal.no_tenant()) } else { Ok(()) }
}
