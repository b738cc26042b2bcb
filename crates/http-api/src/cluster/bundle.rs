//! The debug bundle: one file with diagnostics of all nodes. It contains no payloads and no secrets.

use api::ApiResult;
use auth::Action;
use cluster::bundle::Parts;
use config::show::text_of;
use hyper::Method;
use observe::log_lines::log_lines;
use service::shards::Shards;

use crate::call::Call;
use crate::cluster::actions::on_behalf_of;
use crate::cluster::backups::{no_backup, send_file};
use crate::cluster::status::render_metrics;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route};
use crate::state::HttpState;

/// Pages below `/cluster/` that show this node's view of the cluster.
const PAGES: [&str; 6] = ["status", "nodes", "groups", "health", "health-reports", "alarms"];

/// Diagnostics of the whole cluster: the file name in the bundle, and the page with its content.
const OF_ALL: [(&str, &str); 2] = [("events.jsonl", "/cluster/events"), ("timeline.json", "/cluster/timeline")];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/cluster/debug-bundle", Action::AdministerCluster, |ctx, call, _| {
            Box::pin(download(&ctx.shards, call))
        })
        .named("downloadDebugBundle", "Download diagnostics of all members")
        .audited("diagnostics")
        .responds(200, ResponseBody::Tar),
    ]
}

/// Creates a tar file with diagnostics of all nodes.
async fn download(shards: &Shards, call: &Call) -> ApiResult<Reply> {
    let node = shards.node();
    let mut more = Parts::new();
    for (name, page) in OF_ALL {
        let response = cluster::http::look_back(node, page, "").await;
        more.extend(response.map(|response| (name.to_owned(), response.body)));
    }
    let bundle = on_behalf_of(node, call).bundle(more).await.map_err(no_backup)?;
    let name = format!("codeq-debug-{}.tar", node.identity().node);
    let size = bundle.left();
    Ok(Reply::file(&name, send_file(bundle, size)))
}

/// Returns this server's own diagnostics.
pub(crate) async fn describe(state: &HttpState) -> Parts {
    let mut parts = vec![
        ("settings.txt".to_owned(), text_of(&state.settings.shown, true).into_bytes()),
        ("log.jsonl".to_owned(), log_lines().kept()),
    ];
    let inspection = state.node().inspect();
    let pages = PAGES.into_iter().filter_map(|page| {
        let response = cluster::http::get(&format!("/cluster/{page}"), &inspection, state.settings.leader_lease)?;
        Some((format!("{page}.json"), response.body))
    });
    parts.extend(pages);
    let elections = cluster::http::look_back(state.node(), "/cluster/elections", "").await;
    parts.extend(elections.map(|response| ("elections.json".to_owned(), response.body)));
    parts.extend(
        render_metrics(state, &state.shared.shards).await.map(|text| ("metrics.txt".to_owned(), text.into_bytes())),
    );
    parts
}
