//! `codeq member list` and `codeq version`: list the members of a cluster.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Deserialize;

use crate::cluster::format::OutputFormat;
use crate::exit::CHECK_FAILED;
use crate::output;
use crate::output::fields::{FieldArgs, items};
use crate::output::table::columns;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{parse_or_report, report_failure, report_refusal};

/// Interval between two queries of `--watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(crate) struct MembersArgs {
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Table, conflicts_with = "fields")]
    output: OutputFormat,
    #[command(flatten)]
    fields: FieldArgs,
    /// Print the list again after each change, until interrupted.
    #[arg(long)]
    watch: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// The fields of `/cluster/nodes` that are printed.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Nodes {
    nodes: Vec<Member>,
    cluster_id: Option<String>,
    quorum: Quorum,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Member {
    id: String,
    name: String,
    zone: Option<String>,
    status: String,
    alive: String,
    role: Option<String>,
    voter: bool,
    raft_addr: String,
    http_addr: String,
    public_url: String,
    healthy: bool,
    term: Option<u64>,
    match_index: Option<u64>,
    applied_index: Option<u64>,
    lag: Option<u64>,
    groups_led: Vec<u16>,
    build: Option<String>,
    protocol: Option<u16>,
    uptime_ms: Option<u64>,
    message: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Quorum {
    voters: usize,
    needed: usize,
    reachable: usize,
    summary: String,
}

/// The fields of `/cluster/alarms` that are printed.
#[derive(Deserialize)]
pub(super) struct Alarms {
    pub(super) alarms: Vec<Alarm>,
}

#[derive(Deserialize)]
pub(super) struct Alarm {
    pub(super) kind: String,
    pub(super) member: String,
}

/// Prints the members; with `--watch`, after each change.
pub(crate) fn members(args: &MembersArgs) -> ExitCode {
    let mut last = String::new();
    if args.watch {
        output::end_with_reader();
    }
    loop {
        let printed = match render(args) {
            Ok(printed) => printed,
            Err(exit) if !args.watch => return exit,
            // `render` has printed the error. The next query may succeed.
            Err(_) => String::new(),
        };
        if !args.watch {
            output::data(&printed);
            return ExitCode::SUCCESS;
        }
        if printed != last {
            output::item(&printed);
        }
        last = printed;
        std::thread::sleep(WATCH_INTERVAL);
    }
}

fn render(args: &MembersArgs) -> Result<String, ExitCode> {
    let get = |path| match args.endpoint.get(path) {
        Ok(response) if response.status == 200 => Ok(response),
        Ok(response) => Err(report_refusal(&response)),
        Err(error) => Err(report_failure(&error)),
    };
    let response = get("/cluster/nodes")?;
    if args.output == OutputFormat::Json {
        return Ok(response.body);
    }
    if args.fields.are_given() {
        let nodes = items(&response.body, "nodes");
        if !args.watch {
            args.fields.warn_about_absent(&nodes);
        }
        let lines: Vec<String> = nodes.iter().map(|node| args.fields.line(node)).collect();
        return Ok(lines.join("\n"));
    }
    let nodes = parse_or_report::<Nodes>(&response).ok_or(ExitCode::FAILURE)?;
    let Alarms { alarms } = parse_or_report(&get("/cluster/alarms")?).ok_or(ExitCode::FAILURE)?;
    Ok(table(&nodes, &alarms, args.output == OutputFormat::Wide))
}

#[derive(Args)]
pub(crate) struct VersionArgs {
    /// Print the versions of all cluster members. Exit status 6 if they differ.
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Prints the version of this program or of all members.
pub(crate) fn version(args: &VersionArgs) -> ExitCode {
    if !args.all {
        output::data(concat!("codeq ", env!("CARGO_PKG_VERSION")));
        return ExitCode::SUCCESS;
    }
    let response = match args.endpoint.get("/cluster/nodes") {
        Ok(response) if response.status == 200 => response,
        Ok(response) => return report_refusal(&response),
        Err(error) => return report_failure(&error),
    };
    let Some(nodes) = parse_or_report::<Nodes>(&response) else { return ExitCode::FAILURE };
    let (printed, is_one) = versions(&nodes.nodes);
    output::data(&printed);
    if is_one { ExitCode::SUCCESS } else { ExitCode::from(CHECK_FAILED) }
}

/// A line for each member, and whether all known builds are the same.
fn versions(nodes: &[Member]) -> (String, bool) {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".into());
    let mut rows = vec![["Node", "Build", "Protocol"].map(str::to_owned).to_vec()];
    rows.extend(nodes.iter().map(|node| {
        let protocol = node.protocol.map(|protocol| protocol.to_string());
        vec![node.name.clone(), or_dash(node.build.clone()), or_dash(protocol)]
    }));
    let mut builds: Vec<&String> = nodes.iter().filter_map(|node| node.build.as_ref()).collect();
    builds.dedup();
    (columns(&rows).join("\n"), builds.len() <= 1)
}

/// A table of the members, followed by the state of the cluster.
fn table(nodes: &Nodes, alarms: &[Alarm], wide: bool) -> String {
    let mut headings =
        vec!["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Role", "Voter", "Term", "Lag", "Health"];
    if wide {
        headings.extend(["Incarnation", "HTTP", "Public URL", "Match", "Applied", "Uptime", "Leads"]);
    }
    headings.push("Message");
    let mut rows = vec![headings.into_iter().map(str::to_owned).collect()];
    rows.extend(nodes.nodes.iter().map(|node| row(node, alarms, wide)));
    let mut lines = columns(&rows);
    let quorum = &nodes.quorum;
    // Scripts wait for "cluster healthy" between the nodes of an upgrade, when the versions must differ. A quota
    // concerns only its tenant.
    let has_fault = alarms.iter().any(|alarm| !["version-mix", "quota-reached"].contains(&&*alarm.kind));
    let is_degraded = has_fault || nodes.nodes.iter().any(|node| !node.healthy);
    lines.push(match () {
        () if quorum.voters == 0 && nodes.cluster_id.is_some() => {
            "this member is starting and has not found the other members yet".into()
        }
        () if quorum.voters == 0 => "no cluster yet: run codeq join ADDRESS… to connect this node to others".into(),
        () if quorum.reachable < quorum.needed => format!("cluster unavailable: {}", quorum.summary),
        () if is_degraded => format!("cluster degraded: {}", quorum.summary),
        () => format!("cluster healthy: {}", quorum.summary),
    });
    lines.join("\n")
}

fn row(node: &Member, alarms: &[Alarm], wide: bool) -> Vec<String> {
    let or_dash = |text: Option<String>| text.filter(|text| !text.is_empty()).unwrap_or_else(|| "-".into());
    let number = |number: Option<u64>| or_dash(number.map(|number| number.to_string()));
    let is_role = ["leader", "follower", "learner", "unjoined"].contains(&node.status.as_str());
    let role = if is_role { Some(node.status.clone()) } else { node.role.clone() };
    let health = match (node.healthy, node.alive.as_str()) {
        (true, _) => "ok",
        (false, "alive") => "-",
        (false, _) => "down",
    };
    let mut cells = vec![
        node.name.clone(),
        or_dash(Some(node.raft_addr.clone())),
        node.alive.clone(),
        "server".into(),
        or_dash(node.build.clone()),
        or_dash(node.protocol.map(|protocol| protocol.to_string())),
        or_dash(node.zone.clone()),
        or_dash(role),
        node.voter.to_string(),
        number(node.term),
        number(node.lag),
        health.into(),
    ];
    if wide {
        let led: Vec<String> = node.groups_led.iter().map(u16::to_string).collect();
        cells.extend([
            node.id.clone(),
            or_dash(Some(node.http_addr.clone())),
            or_dash(Some(node.public_url.clone())),
            number(node.match_index),
            number(node.applied_index),
            or_dash(node.uptime_ms.map(|ms| format!("{}s", ms / 1000))),
            or_dash(Some(led.join(","))),
        ]);
    }
    let mut problems = Vec::from_iter((!node.healthy).then(|| node.message.clone()));
    let raised = alarms.iter().filter(|alarm| alarm.member == node.name);
    problems.extend(raised.map(|alarm| format!("alarm {}", alarm.kind)));
    cells.push(problems.join("; "));
    cells
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, status: &str, healthy: bool) -> serde_json::Value {
        serde_json::json!({
            "id": "00000000000000a1", "name": name, "zone": "dc1", "protocol": 1, "status": status,
            "alive": if healthy { "alive" } else { "failed" }, "role": null, "voter": true, "self": false,
            "raftAddr": format!("{name}:7000"),
            "httpAddr": format!("{name}:8080"), "publicUrl": format!("http://{name}:8080"), "healthy": healthy,
            "lastContactMs": 12, "term": 8, "matchIndex": 5, "appliedIndex": null, "lag": 0, "groupsLed": [0, 2],
            "build": "1.2.3", "uptimeMs": 61_000, "message": "not heard of for 12 s",
        })
    }

    fn cluster(nodes: &[serde_json::Value], reachable: usize) -> Nodes {
        let body = serde_json::json!({
            "nodes": nodes, "leader": "node-b", "term": 8, "source": "local", "clusterId": null,
            "quorum": {
                "voters": nodes.len(), "needed": 2, "reachable": reachable, "failureTolerance": 0,
                "summary": "in words",
            },
        });
        serde_json::from_value(body).expect("it is what the route answers")
    }

    fn printed(nodes: &[serde_json::Value], reachable: usize, wide: bool) -> String {
        table(&cluster(nodes, reachable), &[], wide)
    }

    #[test]
    fn an_upgrade_alone_does_not_degrade_the_cluster() {
        let nodes = cluster(&[member("node-a", "follower", true), member("node-b", "leader", true)], 2);
        let alarms = ["version-mix", "space-low"].map(|kind| Alarm { kind: kind.into(), member: "node-b".into() });
        assert!(table(&nodes, &alarms[..1], false).ends_with("alarm version-mix\ncluster healthy: in words"));
        assert!(table(&nodes, &alarms, false).ends_with("cluster degraded: in words"));
    }

    /// Goal: every member has a line, even if its build is unknown. Different builds are detected.
    #[test]
    fn versions_of_all_and_whether_they_differ() {
        let nodes = |builds: [&str; 2]| -> Vec<Member> {
            let node = |(name, build): (&str, &str)| {
                let mut node = member(name, "follower", true);
                node["build"] = (!build.is_empty()).then_some(build).into();
                serde_json::from_value(node).expect("it is what the route answers")
            };
            ["node-a", "node-b"].into_iter().zip(builds).map(node).collect()
        };
        let expected = "Node    Build  Protocol\nnode-a  1.2.3  1\nnode-b  -      1";
        assert_eq!(versions(&nodes(["1.2.3", ""])), (expected.into(), true));
        assert!(!versions(&nodes(["1.2.3", "1.3.0"])).1);
    }

    /// Goal: the order of the columns is fixed, each is as wide as its longest cell, and the last line shows the state
    /// of the cluster.
    #[test]
    fn a_row_for_each_member_and_a_sentence() {
        let nodes = [member("node-a", "failed", false), member("node-b", "leader", true)];
        let expected = "\
Node    Address      Status  Type    Build  Protocol  DC   Role    Voter  Term  Lag  Health  Message
node-a  node-a:7000  failed  server  1.2.3  1         dc1  -       true   8     0    down    not heard of for 12 s
node-b  node-b:7000  alive   server  1.2.3  1         dc1  leader  true   8     0    ok
cluster unavailable: in words";
        assert_eq!(printed(&nodes, 1, false), expected);
        assert!(printed(&nodes, 2, false).ends_with("cluster degraded: in words"));
        assert!(printed(&nodes[1..], 2, false).ends_with("cluster healthy: in words"));
        assert!(printed(&[], 0, false).contains("codeq join"));
        let wide = printed(&nodes, 2, true);
        let row: Vec<&str> = wide.lines().nth(2).expect("it has a row").split_whitespace().collect();
        assert_eq!(row[12..], ["00000000000000a1", "node-b:8080", "http://node-b:8080", "5", "-", "61s", "0,2"]);
    }
}
