//! Routes that show the workers of a tenant, the rights of a token, and the settings of this node.

use api::ApiResult;
use api::v1::resources::{self, Setting, Whoami, Workers};
use auth::{Access, EventTypes};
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
        Route::new(Method::GET, "/v1/codeq/workers", Access::Any, |ctx, call, _| {
            Box::pin(list(&ctx.service.queues.workers, call))
        })
        .named("listWorkers", "List workers")
        .query(&["oneCommand", "prefix", "page"])
        .returns::<Workers>(200),
        Route::new(Method::GET, "/v1/codeq/whoami", Access::Any, |ctx, call, _| ready(whoami(ctx.shards.node(), call)))
            .named("whoami", "Read the rights of the token")
            .returns::<Whoami>(200),
        Route::new(Method::GET, "/cluster/settings", Access::Viewer, |ctx, call, _| {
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

fn whoami(node: &Node, call: &Call) -> ApiResult<Reply> {
    check_parameters(call)?;
    let principal = &call.principal;
    let rights = Whoami {
        subject: principal.subject.to_string(),
        tenant_id: principal.tenant.to_string(),
        roles: principal.is_admin.then_some("admin").into_iter().collect(),
        cluster_role: principal.cluster_role.map(|role| role.name()),
        scopes: principal.scopes().map(str::to_owned).collect(),
        event_types: match &principal.event_types {
            EventTypes::Any => vec!["*".into()],
            EventTypes::Listed(listed) => listed.iter().cloned().collect(),
        },
        node: node.identity().node.to_string(),
    };
    Ok(Reply::of(200, &rights))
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
