//! The HTML status page of a node: its identity, the cluster's health, and links to the other members. The page loads
//! no other resources, so it works without a network and during an outage.

use auth::{Action, ClusterRole};
use cluster::view::{Inspection, NodeView};
use hyper::Method;

use crate::call::Call;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route, ready};
use crate::state::HttpState;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/", Action::ViewStatus, |ctx, call, _| ready(Ok(page(&ctx.state, call))))
            .named("getHomePage", "Show the status page")
            .responds(200, ResponseBody::Html),
        Route::new(Method::GET, "/web/status", Action::ViewStatus, |ctx, call, _| ready(Ok(page(&ctx.state, call))))
            .named("getStatusPage", "Show the status page")
            .responds(200, ResponseBody::Html),
    ]
}

fn page(state: &HttpState, call: &Call) -> Reply {
    let settings = &state.settings;
    let subject = &call.principal.subject;
    let role = call.principal.cluster_role().map_or("no role in the cluster", ClusterRole::name);
    let viewer = if settings.auth.open.is_some() { "anybody".into() } else { format!("{subject}, {role}") };
    Reply::html(render(&state.node().inspect(), settings.raft, &viewer, settings.read_only))
}

/// Renders the page as HTML. `viewer` is the name and role of the viewer.
fn render(inspection: &Inspection, raft: bool, viewer: &str, read_only: bool) -> String {
    let nodes = inspection.nodes();
    let health = inspection.health();
    let own = nodes.nodes.iter().find(|node| node.own);
    let reasons: String = health.reasons.iter().map(|reason| format!("<li>{}</li>", escaped(reason))).collect();
    let rows: String = nodes.nodes.iter().map(row).collect();
    let mut facts = vec![("Node", inspection.name.clone()), ("Role", own.map(role).unwrap_or_default())];
    facts.push(("Mode", if raft { "cluster".into() } else { "single mode: no peers, no replicas".into() }));
    facts.push(("Actions", if read_only { "disabled (read-only)".into() } else { "enabled".into() }));
    facts.push(("You are", viewer.to_owned()));
    facts.push(("Cluster", nodes.cluster_id.clone().unwrap_or_else(|| "not in a cluster".into())));
    facts.push(("Term", nodes.term.to_string()));
    let durability =
        if inspection.about.is_buffered { "buffered: a power failure can lose recent writes" } else { "fsync" };
    facts.push(("Storage", format!("{} {}", inspection.provider, inspection.about.paths.join(", "))));
    facts.push(("Durability", durability.into()));
    facts.push(("Version", cluster::view::BUILD.into()));
    facts.push(("Uptime", duration(inspection.uptime.0)));
    let facts: String =
        facts.iter().map(|(name, value)| format!("<tr><th>{name}</th><td>{}</td></tr>\n", escaped(value))).collect();
    format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\">\
         <meta http-equiv=\"refresh\" content=\"5\">\n\
         <meta name=\"viewport\" content=\"width=device-width\"><title>{name}: codeq</title>\n\
         <style>{STYLE}</style></head><body>\n\
         <h1>codeq on {name}</h1>\n<p class=\"{status}\">The cluster is {status}: {summary}.</p>\n\
         <ul>{reasons}</ul>\n\
         <table id=\"nodes\"><thead><tr><th>Node</th><th>Peer address</th><th>Status</th><th>Voter</th>\
         <th>Lag</th><th>Health</th></tr></thead><tbody>\n{rows}</tbody></table>\n\
         <h2>This node</h2>\n<table>{facts}</table>\n\
         <p><a href=\"/cluster/nodes\">nodes</a> · <a href=\"/cluster/status\">status</a> · \
         <a href=\"/readyz?verbose\">readiness</a> · \
         <a href=\"/metrics\">metrics</a></p>\n</body></html>\n",
        name = escaped(&inspection.name),
        status = health.status,
        summary = escaped(&health.quorum.summary),
    )
}

const STYLE: &str = "body{font:16px system-ui,sans-serif;margin:2rem;max-width:70rem}table{border-collapse:collapse}\
                     th,td{text-align:left;padding:.3rem 1rem .3rem 0;border-bottom:1px solid #8884}\
                     .own{font-weight:bold}.unavailable{color:#b00}.degraded{color:#a60}:root{color-scheme:light dark}";

/// The table row of a member. The member's name links to its own page.
fn row(node: &NodeView) -> String {
    let name = match node.public_url.starts_with("http://") || node.public_url.starts_with("https://") {
        true => format!("<a href=\"{}/\">{}</a>", escaped(node.public_url.trim_end_matches('/')), escaped(&node.name)),
        false => escaped(&node.name),
    };
    let (class, own) = if node.own { (" class=\"own\"", " (this node)") } else { ("", "") };
    let leader = if node.status == "leader" { " ★" } else { "" };
    format!(
        "<tr{class}><td>{name}{own}</td><td>{}</td><td>{}{leader}</td><td>{}</td><td>{}</td><td>{}</td></tr>\n",
        escaped(&node.raft_addr),
        node.status,
        if node.voter { "yes" } else { "no" },
        node.lag.map(|lag| lag.to_string()).unwrap_or_default(),
        escaped(&node.message),
    )
}

fn role(node: &NodeView) -> String {
    format!("{}{}", node.status, if node.voter { ", voter" } else { ", non-voter" })
}

/// Formats a duration with its two largest units.
fn duration(ms: u64) -> String {
    let seconds = ms / 1000;
    match seconds {
        0..60 => format!("{seconds} s"),
        60..3600 => format!("{} min {} s", seconds / 60, seconds % 60),
        3600..86_400 => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
        _ => format!("{} d {} h", seconds / 86_400, seconds / 3600 % 24),
    }
}

/// Escapes HTML markup.
fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\'' => out.push_str("&#39;"),
            other => out.push(other),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::Stage;

    /// Goal: the page shows every node name as text, and loads no resources from other hosts.
    #[test]
    fn names_are_text() {
        let inspection = Inspection {
            stage: Stage::Unjoined("1 of 3 <nodes>".into()),
            ..Inspection::new("<script>alert(1)</script>")
        };
        let page = render(&inspection, true, "<b>", false);
        assert!(page.contains("&lt;script&gt;alert(1)&lt;/script&gt; (this node)"), "{page}");
        assert!(!page.contains("<b>") && page.contains("&lt;b&gt;"), "{page}");
        assert!(!page.contains("<script") && page.contains("1 of 3 &lt;nodes&gt;"), "{page}");
        assert!(!page.contains("src=") && !page.contains("//"), "the page loads a resource: {page}");
    }

    #[test]
    fn times_have_two_units() {
        let check = |ms: u64, expected: &str| assert_eq!(duration(ms), expected);
        check(59_999, "59 s");
        check(61_000, "1 min 1 s");
        check(3_660_000, "1 h 1 min");
        check(90_000_000, "1 d 1 h");
    }
}
