//! `codeq cluster events|elections|timeline`: the history of a cluster, as text.

use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use serde_json::Value;

use crate::cluster::json::{parse, text};
use crate::cluster::time::reset_time;
use crate::cluster::timeline::draw_all;
use crate::output;
use crate::output::table::columns_from;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{report_failure, report_refusal};

#[derive(Subcommand)]
pub(crate) enum ClusterCommand {
    /// List the events of all nodes in chronological order.
    #[command(after_help = "Example:\n  codeq cluster events --level debug --since 10m")]
    Events(HistoryArgs),
    /// List completed elections.
    #[command(after_help = "Example:\n  codeq cluster elections --last 5")]
    Elections(HistoryArgs),
    /// Draw a timeline of each election.
    #[command(after_help = "Example:\n  codeq cluster timeline --last 1")]
    Timeline(HistoryArgs),
    /// Set the cluster's time to that of most voters, after wrong clocks have moved it. Correct the clocks first.
    #[command(after_help = "Example:\n  codeq cluster reset-time")]
    ResetTime(EndpointArgs),
}

#[derive(Args)]
pub(crate) struct HistoryArgs {
    /// Show only the last N items.
    #[arg(long, value_name = "N")]
    last: Option<usize>,
    /// Show only items of this period, for example 90s, 10m or 1h.
    #[arg(long, value_name = "DURATION")]
    since: Option<String>,
    /// Show only this term.
    #[arg(long)]
    term: Option<u64>,
    /// Show only this shard.
    #[arg(long = "shard", alias = "group", value_name = "SHARD")]
    group: Option<u16>,
    /// Show only this node.
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    /// Minimum level: debug, info, warn or error.
    #[arg(long)]
    level: Option<String>,
    /// Continue with new items until interrupted.
    #[arg(long)]
    follow: bool,
    /// Draw with ASCII characters only.
    #[arg(long)]
    ascii: bool,
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Table)]
    output: OutputFormat,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    /// Text.
    Table,
    /// JSON, as the server sent it.
    Json,
}

/// Runs a command of `codeq cluster`.
pub(crate) fn cluster(command: &ClusterCommand) -> ExitCode {
    match command {
        ClusterCommand::ResetTime(endpoint) => reset_time(endpoint),
        ClusterCommand::Events(args) if args.follow => args.follow("/cluster/events", |event| vec![line(event)]),
        ClusterCommand::Elections(args) if args.follow => {
            let mut is_first = true;
            args.follow("/cluster/elections", move |election| {
                let rows = table(std::slice::from_ref(election));
                rows.into_iter().skip(usize::from(!std::mem::take(&mut is_first))).collect()
            })
        }
        ClusterCommand::Timeline(args) if args.follow => {
            args.follow("/cluster/timeline", |timeline| draw_all(timeline, args.ascii))
        }
        ClusterCommand::Events(args) => {
            args.print("/cluster/events", |body| body.lines().map(|text| line(&parse(text))).collect())
        }
        ClusterCommand::Elections(args) => args.print("/cluster/elections", |body| {
            table(parse(body)["elections"].as_array().map(Vec::as_slice).unwrap_or_default())
        }),
        ClusterCommand::Timeline(args) => args.print("/cluster/timeline", |body| draw_all(&parse(body), args.ascii)),
    }
}

impl HistoryArgs {
    fn query(&self) -> String {
        let given = [
            ("last", self.last.map(|last| last.to_string())),
            ("since", self.since.clone()),
            ("term", self.term.map(|term| term.to_string())),
            ("group", self.group.map(|group| group.to_string())),
            ("node", self.node.clone()),
            ("level", self.level.clone()),
        ];
        let pairs = given.into_iter().filter_map(|(name, value)| Some(format!("{name}={}", value?)));
        pairs.collect::<Vec<_>>().join("&")
    }

    /// Prints the response of `page`.
    fn print(&self, page: &str, render: impl Fn(&str) -> Vec<String>) -> ExitCode {
        let response = match self.endpoint.get(&format!("{page}?{}", self.query())) {
            Ok(response) if response.status == 200 => response,
            Ok(response) => return report_refusal(&response),
            Err(error) => return report_failure(&error),
        };
        match self.output {
            OutputFormat::Json => output::data(response.body.trim_end()),
            OutputFormat::Table => render(&response.body).iter().for_each(|line| output::data(line)),
        }
        ExitCode::SUCCESS
    }

    /// Prints the events of `page` until the process ends.
    fn follow(&self, page: &str, mut render: impl FnMut(&Value) -> Vec<String>) -> ExitCode {
        self.endpoint.follow(&format!("{page}?{}", self.query()), |event| match self.output {
            OutputFormat::Json => output::item(event.data),
            OutputFormat::Table => render(&parse(event.data)).iter().for_each(|line| output::item(line)),
        })
    }
}

/// Time, Node, Group, Term, Event, Message.
fn line(event: &Value) -> String {
    let get = |name| text(event, name);
    format!(
        "{}  {:<12} {:>3} {:>5}  {:<26} {}",
        get("ts"),
        get("node"),
        get("group"),
        get("term"),
        get("event"),
        get("msg")
    )
}

/// Minimum column widths of elections, so that lines printed one by one are aligned.
const WIDTHS: [usize; 10] = [4, 4, 5, 27, 10, 10, 9, 5, 8, 7];

fn table(elections: &[Value]) -> Vec<String> {
    let headings =
        ["No", "Term", "Shard", "When", "Leader", "Previous", "Cause", "Votes", "Attempts", "Outage"].map(String::from);
    let mut rows = vec![headings.to_vec()];
    for election in elections {
        let get = |name| text(election, name);
        let votes = election["votes"].as_array().into_iter().flatten();
        let granted = votes.filter(|vote| vote["granted"] == true).count();
        let outage = election["outageMs"].as_u64().map_or("-".into(), |ms| format!("{ms} ms"));
        rows.push(vec![
            get("number"),
            get("term"),
            get("group"),
            get("wonAt"),
            get("leader"),
            get("previous"),
            get("cause"),
            format!("{granted}/{}", get("needed")),
            get("attempts"),
            outage,
        ]);
    }
    columns_from(&WIDTHS, &rows)
}
