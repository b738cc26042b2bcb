//! Converts the charts of this node to their shapes in the API.

use api::v1::dashboard::chart::{
    Chart, ChartBacklog, ChartPercentiles, ChartPoint, ChartRange, MissingHistory, MissingReason,
};
use observe::activity::Event;
use observe::charts::{self, Loss, Point, Tier};

pub(super) fn tier_of(range: ChartRange) -> Tier {
    match range {
        ChartRange::QuarterHour => Tier::QuarterHour,
        ChartRange::Hour => Tier::Hour,
        ChartRange::Day => Tier::Day,
        ChartRange::Week => Tier::Week,
        ChartRange::Month => Tier::Month,
    }
}

pub(super) fn chart_to_api(node: String, tier: Tier, chart: &charts::Chart) -> Chart {
    Chart {
        node,
        from: chart.from,
        to: chart.to,
        interval_ms: tier.interval_ms(),
        points: chart.points.iter().map(|(end, point)| point_to_api(chart.to.min(*end), point)).collect(),
        total: point_to_api(chart.to, &chart.total),
        missing: chart.loss.map(|(until, loss)| {
            let (reason, limit) = match loss {
                Loss::Queues(limit) => (MissingReason::Queues, Some(limit)),
                Loss::Tenants(limit) => (MissingReason::Tenants, Some(limit)),
                Loss::Bytes(limit) => (MissingReason::Bytes, Some(limit)),
                Loss::Damage => (MissingReason::Damage, None),
            };
            MissingHistory { until, reason, limit }
        }),
        saved: chart.is_saved,
    }
}

fn point_to_api(at: u64, Point { observed_ms, activity, backlog }: &Point) -> ChartPoint {
    let percentiles = |[p50, p95, p99]: [Option<u64>; 3]| Some(ChartPercentiles { p50: p50?, p95: p95?, p99: p99? });
    ChartPoint {
        at,
        observed_ms: *observed_ms,
        created: activity.count(Event::Created),
        claimed: activity.count(Event::Claimed),
        completed: activity.count(Event::Completed),
        failed_attempts: activity.failed_attempts(),
        failed: activity.count(Event::Failed),
        dead: activity.count(Event::Dead),
        cancelled: activity.count(Event::Cancelled),
        expired: activity.count(Event::Expired),
        wait_ms: percentiles(activity.waiting_times()),
        run_ms: percentiles(activity.run_times()),
        backlog: backlog.map(|backlog| {
            let [ready, delayed, retrying, leased, _] = backlog.tasks;
            ChartBacklog { ready, delayed, retrying, leased }
        }),
    }
}
