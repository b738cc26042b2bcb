//! Converts the live figures to their shapes in the API.

use std::cmp::Reverse;

use api::v1::dashboard::overview::{Alarm, Health, Overview, Scope, TenantTasks};
use auth::{Action, Principal};
use base::Position;
use observe::charts::Tier;
use observe::live::queues::Queues;
use observe::live::series::{COLUMNS, Sample};
use observe::live::{self, Figures};

/// Maximum number of tenants in an overview.
const TENANTS_MAX: usize = 1_000;

/// The resolution of an overview.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Range {
    /// The last 15 minutes by second.
    Seconds,
    /// The last day by minute.
    Minutes,
}

/// What an overview contains.
#[derive(Clone, Copy, Debug)]
pub struct OverviewRequest {
    /// The resolution of the samples.
    pub range: Range,
    /// Only samples that end after this time, in milliseconds since the Unix epoch.
    pub after: u64,
    /// Whether to list the tenants.
    pub with_tenants: bool,
}

/// Returns the overview of the principal's tenant, or of all if it has none. `minutes` are the samples for
/// [`Range::Minutes`], which the charts keep.
pub(super) fn overview(
    figures: &mut Figures,
    node: String,
    principal: &Principal,
    request: OverviewRequest,
    minutes: Vec<Sample>,
) -> Overview {
    let tenant = &principal.tenant;
    figures.series.touch(tenant, figures.now);
    let (samples, interval_ms) = match request.range {
        Range::Seconds => (figures.series.samples(tenant, request.after), 1_000),
        Range::Minutes => (minutes, Tier::DayByMinute.interval_ms()),
    };
    let health = health(figures, principal);
    let counted = || figures.queues.tenants().filter(|(name, _)| tenant.is_empty() || *name == tenant);
    Overview {
        node,
        now: live::now(),
        scope: if tenant.is_empty() { Scope::All } else { Scope::Tenant },
        queues: counted().map(|(_, queues)| queues.len() as u64).sum(),
        paused: counted().map(|(_, queues)| queues.paused).sum(),
        interval_ms,
        columns: &COLUMNS,
        rows: samples.iter().map(Sample::values).collect(),
        health,
        tenants: request.with_tenants.then(|| tenants(&figures.queues)),
        next: samples.last().map_or(request.after, |sample| sample.at).to_string(),
        partial: figures.queues.is_partial(),
    }
}

/// Returns the health, with the alarms that the principal sees: those of the cluster and of its own queues.
pub(super) fn health(figures: &mut Figures, principal: &Principal) -> Health {
    let health = figures.health();
    let of_queues = figures.queues.tenant(&principal.tenant).into_iter().flat_map(|tenant| &tenant.alarms);
    let of_queues = of_queues.filter(|alarm| principal.may_in(Action::Read, &alarm.command));
    let alarms = health.alarms.iter().chain(of_queues).map(|alarm| Alarm {
        kind: alarm.kind,
        member: alarm.member.clone(),
        command: alarm.command.clone(),
        text: alarm.text.clone(),
        since: alarm.since,
    });
    Health {
        status: health.status,
        summary: health.summary.clone(),
        leader: health.leader.clone(),
        alarms: alarms.collect(),
    }
}

/// Returns the tenants with the most ready tasks.
fn tenants(queues: &Queues) -> Vec<TenantTasks> {
    let mut tenants: Vec<_> = queues.tenants().collect();
    tenants.sort_by_key(|(name, tenant)| (Reverse(tenant.tasks[0]), *name));
    let converted = tenants.into_iter().take(TENANTS_MAX).map(|(name, tenant)| {
        let [ready, delayed, retrying, leased, dead] = tenant.tasks;
        TenantTasks {
            tenant_id: name.to_string(),
            queues: tenant.len() as u64,
            ready,
            delayed,
            retrying,
            leased,
            dead,
            oldest_ready_at: tenant.oldest_ready,
        }
    });
    converted.collect()
}

/// Returns the log positions that the figures reflect, separated by commas.
pub(super) fn positions(figures: &Figures) -> String {
    figures.positions.values().map(Position::to_string).collect::<Vec<_>>().join(",")
}
