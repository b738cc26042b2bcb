//! `codeq status`: the cluster's health and the server's status.

use std::process::ExitCode;

use clap::Args;
use serde_json::Value;

use crate::cluster::format::OutputFormat;
use crate::output;
use crate::output::table::columns;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{parse_or_report, report_failure, report_refusal};

#[derive(Args)]
pub(crate) struct StatusArgs {
    /// Output format. `wide` adds the leader's view of each member.
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Table)]
    output: OutputFormat,
    /// Show the status of all nodes, one per line.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Prints the status.
pub(crate) fn status(args: &StatusArgs) -> ExitCode {
    let ask = |path: &str| match args.endpoint.get(path) {
        // An unavailable cluster responds with 503 and its health.
        Ok(response) if response.status == 200 || (response.status == 503 && path.ends_with("health")) => Ok(response),
        Ok(response) => Err(report_refusal(&response)),
        Err(error) => Err(report_failure(&error)),
    };
    let page = if args.all { "/cluster/status?all" } else { "/cluster/status" };
    let (health, response) = match ask("/cluster/health").and_then(|health| Ok((health, ask(page)?))) {
        Ok(responses) => responses,
        Err(exit) => return exit,
    };
    if args.output == OutputFormat::Json {
        output::data(&response.body);
        return ExitCode::SUCCESS;
    }
    let (Some(health), Some(status)) = (parse_or_report::<Value>(&health), parse_or_report::<Value>(&response)) else {
        return ExitCode::FAILURE;
    };
    let text = match args.all {
        true => render_all(&health, &status),
        false => render(&health, &status, args.output == OutputFormat::Wide),
    };
    output::data(&text);
    ExitCode::SUCCESS
}

/// A value as the text of a table cell.
fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) if text.is_empty() => "-".into(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// The health of the cluster, followed by the reasons if it is not healthy.
fn sentence(health: &Value) -> Vec<String> {
    let mut lines = vec![format!("cluster {}: {}", cell(&health["status"]), cell(&health["summary"]))];
    lines.extend(health["reasons"].as_array().into_iter().flatten().map(|reason| format!("  {}", cell(reason))));
    lines
}

/// A row for each node. If a node does not respond, its row shows the error.
fn render_all(health: &Value, pages: &Value) -> String {
    let headings = ["Node", "Role", "Leader", "Term", "Commit", "Applied", "Uptime s", "Build", "Message"];
    let row = |(name, page): (&String, &Value)| {
        let uptime = page["uptimeMs"].as_u64().map_or(Value::Null, |ms| (ms / 1000).into());
        let leader = &page["leader"]["name"];
        let rest = [
            &page["role"],
            leader,
            &page["term"],
            &page["commitIndex"],
            &page["appliedIndex"],
            &uptime,
            &page["build"],
            &page["error"],
        ];
        [name.clone()].into_iter().chain(rest.map(cell)).collect::<Vec<String>>()
    };
    let rows = pages.as_object().into_iter().flatten().map(row);
    let table: Vec<Vec<String>> = [headings.map(str::to_owned).to_vec()].into_iter().chain(rows).collect();
    [sentence(health), columns(&table)].concat().join("\n")
}

fn render(health: &Value, status: &Value, wide: bool) -> String {
    let mut lines = sentence(health);
    let leader = cell(&status["leader"]["name"]);
    let seconds = status["uptimeMs"].as_u64().unwrap_or_default() / 1000;
    lines.push(format!(
        "{} is {} in term {}; leader {leader}; {}; up {seconds} s; codeq {}, {} ({})",
        cell(&status["name"]),
        cell(&status["role"]),
        cell(&status["term"]),
        cell(&status["stage"]),
        cell(&status["build"]),
        cell(&status["storage"]),
        cell(&status["durability"]),
    ));
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let row = |of: &Value, fields: &[&str]| fields.iter().map(|field| cell(&of[*field])).collect::<Vec<String>>();
    let table = |headings: &[&str], rows: Vec<Vec<String>>| {
        let headings = headings.iter().map(|heading| (*heading).to_owned()).collect();
        columns(&[vec![headings], rows].concat())
    };
    let fields =
        ["group", "role", "leader", "term", "lastIndex", "commitIndex", "appliedIndex", "checkpointIndex", "pending"];
    let headings = ["Shard", "Role", "Leader", "Term", "Last", "Commit", "Applied", "Checkpoint", "Pending"];
    lines.extend(table(&headings, list(&status["groups"]).iter().map(|group| row(group, &fields)).collect()));
    let fields = ["name", "match", "next", "lag", "state", "lastContactMs", "rttMs"];
    let headings = ["Member", "Match", "Next", "Lag", "State", "Contact ms", "Round trip ms"];
    let peers: Vec<Vec<String>> = list(&status["peers"]).iter().map(|peer| row(peer, &fields)).collect();
    if wide && !peers.is_empty() {
        lines.extend(table(&headings, peers));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Goal: the health comes first, with the reasons; then the server, its groups and, with `wide`, the members.
    #[test]
    fn a_sentence_and_then_the_numbers() {
        let health = json!({ "status": "degraded", "summary": "2 of 3", "reasons": ["node-c: not heard of"] });
        let group = json!({ "group": 0, "role": "leader", "leader": "node-a", "term": 8, "lastIndex": 12,
            "commitIndex": 12, "appliedIndex": 11, "checkpointIndex": 5, "pending": 1 });
        let peer = json!({ "name": "node-b", "match": 12, "next": 13, "lag": 0, "state": "replicating",
            "lastContactMs": 3, "rttMs": 0.5 });
        let status = json!({ "name": "node-a", "role": "leader", "term": 8, "stage": "running", "uptimeMs": 61_000,
            "build": "1.2.3", "storage": "sqlite", "durability": "fsync", "leader": { "name": "node-a" },
            "groups": [group], "peers": [peer] });
        let expected = "\
cluster degraded: 2 of 3
  node-c: not heard of
node-a is leader in term 8; leader node-a; running; up 61 s; codeq 1.2.3, sqlite (fsync)
Shard  Role    Leader  Term  Last  Commit  Applied  Checkpoint  Pending
0      leader  node-a  8     12    12      11       5           1";
        assert_eq!(render(&health, &status, false), expected);
        let wide = render(&health, &status, true);
        assert!(wide.ends_with("node-b  12     13    0    replicating  3           0.5"), "{wide}");
    }
}
