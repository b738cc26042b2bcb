//! Routes that show and drain the workers of a tenant, and show the settings of this node.

use api::ApiResult;
use api::v1::NoBody;
use api::v1::resources::{self, Setting, WorkerInstance, Workers};
use auth::Action;
use config::settings::Settings;
use hyper::Method;
use service::filter::unknown_parameter;
use service::queues::{WorkerFilter, WorkerList};
use service::shards::Node;

use crate::call::Call;
use crate::reads::{check_parameters, list_id, next_page, page_request};
use crate::reply::Reply;
use crate::route::{Route, ready};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/workers", Action::Read, |ctx, call, _| {
            Box::pin(list(&ctx.service.queues.workers, call))
        })
        .named("listWorkers", "List workers")
        .query(&["oneCommand", "prefix", "page"])
        .returns::<Workers>(200),
        Route::new(Method::POST, "/v1/codeq/workers/{instance}/drain", Action::Administer, |ctx, call, instance| {
            Box::pin(drain(&ctx.service.queues.workers, call, instance))
        })
        .named("drainWorker", "Drain the process of a worker")
        .audited("worker")
        .may_take::<NoBody<'_>>()
        .returns::<WorkerInstance>(202),
        Route::new(Method::GET, "/cluster/settings", Action::ViewCluster, |ctx, call, _| {
            ready(settings(ctx.shards.node(), &ctx.state.settings, call))
        })
        .named("getSettings", "Read the settings of this node")
        .returns::<resources::Settings>(200),
    ]
}

async fn list(workers: &WorkerList, call: &Call) -> ApiResult<Reply> {
    let mut filter = WorkerFilter::default();
    let page = page_request(call, list_id(call, "/v1/codeq/workers"), |name, value| {
        match name {
            "command" => filter.command = Some(value.into()),
            "prefix" => filter.prefix = value.into(),
            _ => return Err(unknown_parameter(name)),
        }
        Ok(())
    })?;
    let found = workers.list(call.caller(), &filter, &page).await?;
    Ok(Reply::of(200, &found).link(next_page(call, found.next_cursor.as_deref())))
}

async fn drain(workers: &WorkerList, call: &Call, instance: &str) -> ApiResult<Reply> {
    check_parameters(call)?;
    call.no_body()?;
    Ok(Reply::of(202, &workers.drain(call.caller(), instance).await?))
}

fn settings(node: &Node, settings: &Settings, call: &Call) -> ApiResult<Reply> {
    check_parameters(call)?;
    let all = settings.shown.iter().map(|shown| Setting {
        section: shown.section.to_string(),
        name: shown.setting.name.into(),
        value: shown.value.to_string(),
        origin: shown.origin.to_string(),
        scope: shown.setting.scope.name(),
        meaning: shown.setting.meaning.into(),
    });
    Ok(Reply::of(200, &resources::Settings { node: node.identity().node.to_string(), settings: all.collect() }))
}
