//! The list of all commands, with their help texts, and the function that runs each one.

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use crate::cluster::{
    check, debug, health, history, join, leader, members, membership, monitor, snapshot, status, token, wait,
    which_endpoint,
};
use crate::headings::{Headings, with_headings};
use crate::local::flags::SettingFlags;
use crate::local::{certificates, config, credentials, dev, recover, serve, shell, test_server};
use crate::tasks::{
    batch, call, dlq, events, moving, operation, queue, relay, schedule, task, tenant, top, usage, value, webhook,
    worker,
};
use crate::{bench, exit, output};

const EXAMPLES: &str = "Examples:
  codeq dev                                            start a local test server
  codeq serve --data-dir /var/lib/codeq                start a production server
  codeq --endpoints node-a:8080,node-b:8080 status     query a cluster";

const HEADINGS: Headings = &[
    ("Run a server", &["dev", "serve", "test-server", "config", "credentials", "tls"]),
    (
        "Tasks and queues",
        &["task", "queue", "worker", "relay", "dlq", "schedule", "batch", "webhook", "value", "operation", "tenant"],
    ),
    ("Observe", &["status", "top", "usage", "events", "health", "cluster", "monitor"]),
    ("Operate a cluster", &["member", "leader", "join", "leave", "token", "check", "wait"]),
    ("Back up and move data", &["snapshot", "export", "import", "recover"]),
    ("Tools", &["bench", "debug", "which-endpoint", "completion", "man", "version"]),
];

/// A durable, multi-tenant task queue over HTTP.
#[derive(Parser)]
#[command(
    name = "codeq",
    version,
    after_help = EXAMPLES,
    after_long_help = format!("{EXAMPLES}\n\n{}", exit::HELP)
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run a server until it receives SIGINT (Ctrl-C) or SIGTERM.
    ///
    /// Settings come from flags, environment variables and the configuration file (--config), in this order of
    /// precedence. Without credentials, the server accepts only connections from this machine. `codeq config template`
    /// describes every setting.
    #[command(after_help = "Example:\n  \
        codeq serve --config codeq.yaml --data-dir /var/lib/codeq --http-addr :8080\n\n\
        Exit status:\n  \
        0  stopped normally\n  \
        1  failed to start, or failed while running\n  \
        2  invalid settings\n  \
        3  not admitted to a cluster within cluster.joinTimeout\n  \
        7  removed from the cluster\n  \
        8  damaged data directory\n  \
        9  disk failure")]
    Serve(SettingFlags),
    /// Run a test server or cluster on this machine.
    ///
    /// The server listens on a loopback address and needs no token. It prints three commands that create, claim and
    /// complete a task. Its data persists between runs, and you can restart it with more nodes. It reads no environment
    /// variables and no configuration file.
    ///
    /// A cluster reports each new leader, and keeps its process ID in the file leader.pid in the data directory.
    #[command(after_help = "Examples:\n  codeq dev --http-addr 127.0.0.1:9090\n  codeq dev --nodes 3")]
    Dev(dev::options::DevArgs),
    /// Run a server for automated tests, with a clock that the test advances.
    ///
    /// The server needs no token, keeps its data in memory and reads no environment variables. It accepts the flags of
    /// `codeq serve`. When it is ready, it prints its URL, which has a free port. It stops when standard input ends.
    ///
    /// The input line `advance MILLISECONDS` moves its clock forward. The answer is the line `ok` when the due delays
    /// and leases have ended and the due schedules have run, or else `error: TEXT`.
    #[command(after_help = "Example:\n  echo 'advance 60000' | codeq test-server")]
    TestServer(SettingFlags),
    /// Create, inspect, claim and complete tasks.
    #[command(subcommand, after_help = "Example:\n  codeq task create greet '{\"name\":\"Ada\"}'")]
    Task(task::TaskCommand),
    /// Inspect, pause, purge and delete queues, and set their policies.
    #[command(
        subcommand,
        after_help = "Examples:\n  codeq queue get greet\n  codeq queue policy set greet --max-in-flight 10"
    )]
    Queue(queue::QueueCommand),
    /// List tenants, and set their limits and quotas.
    #[command(subcommand, after_help = "Example:\n  codeq tenant set acme --max-in-flight 100")]
    Tenant(tenant::TenantCommand),
    /// Create and inspect batches: tasks that belong together, or depend on each other.
    #[command(subcommand, after_help = "Example:\n  codeq batch create < batch.json")]
    Batch(batch::BatchCommand),
    /// Create tasks at certain times: cron expressions and intervals.
    #[command(
        subcommand,
        after_help = "Example:\n  codeq schedule set report nightly --cron '30 2 * * *' --time-zone Europe/Berlin"
    )]
    Schedule(schedule::ScheduleCommand),
    /// Inspect, redrive and delete dead letters.
    #[command(subcommand, after_help = "Example:\n  codeq dlq redrive --queue greet --dry-run")]
    Dlq(dlq::DlqCommand),
    /// Inspect and repeat the delivery of results to webhooks.
    #[command(subcommand, after_help = "Example:\n  codeq webhook list --state failed")]
    Webhook(webhook::WebhookCommand),
    /// Delete values, such as the results of Celery.
    #[command(subcommand, after_help = "Example:\n  codeq value cleanup --older-than 12h")]
    Value(value::ValueCommand),
    /// Manage background operations on many tasks.
    #[command(subcommand, after_help = "Example:\n  codeq operation list")]
    Operation(operation::OperationCommand),
    /// Write the live tasks, schedules and queue policies of a tenant, or of all, to a file.
    ///
    /// `codeq import` creates them in another cluster.
    #[command(after_help = "Examples:\n  codeq export tasks.jsonl\n  codeq export --all-tenants cluster.jsonl")]
    Export(moving::ExportArgs),
    /// Create the tasks, schedules and queue policies in the file of an export.
    ///
    /// Repeat an interrupted import: it continues, and creates no duplicates.
    #[command(after_help = "Example:\n  codeq import tasks.jsonl")]
    Import(moving::ImportArgs),
    /// Stream task and queue events.
    ///
    /// If the connection fails, the command reconnects and continues after the last event that it received.
    #[command(
        after_help = "Examples:\n  codeq events --queue mail --type task.dead\n  codeq events --field data.taskId"
    )]
    Events(events::EventsArgs),
    /// Process tasks with an external program, and list or drain workers.
    #[command(subcommand, after_help = "Example:\n  codeq worker run greet -- ./greet")]
    Worker(worker::WorkerCommand),
    /// Turn the committed rows of a PostgreSQL table into tasks, until a signal stops the relay.
    ///
    /// An application inserts a row in the transaction that changes its data. The relay creates one task for each row,
    /// in the order of its ordering key, and deletes the row. If the server refuses a task, the relay stores the reason
    /// in the column `error` and continues with the rows of other keys. Set `error` to NULL to retry the row.
    ///
    /// Several relays can serve a table; they take turns. A relay waits for PostgreSQL and the server while they are
    /// unavailable. SIGINT (Ctrl-C) or SIGTERM stops it after its current request.
    #[command(after_help = "Examples:\n  \
        codeq relay --print-schema | psql \"$DATABASE_URL\"\n  \
        codeq relay --database-url postgres://shop@db.example.com/shop?sslmode=require\n  \
        codeq relay --status --max-lag 1m\n\n\
        Exit status:\n  \
        0  stopped by a signal\n  \
        1  PostgreSQL refuses the first connection, or lacks the table; with --status, any failure\n  \
        2  invalid command line or URL\n  \
        6  with --max-lag: a row has waited longer, or is refused")]
    Relay(Box<relay::RelayArgs>),
    /// Consul's name for `codeq member list`.
    #[command(hide = true)]
    Members(members::MembersArgs),
    /// Connect a node that has no cluster to other nodes.
    #[command(after_help = "Example:\n  codeq join node-b node-c:7000")]
    Join(join::JoinArgs),
    /// Show the leader or transfer leadership.
    #[command(
        after_help = "Examples:\n  codeq leader\n  codeq leader transfer node-c\n  codeq leader step-down --hold 5m"
    )]
    Leader(leader::LeaderArgs),
    /// List, add, remove, promote, demote and trust cluster members.
    #[command(subcommand, after_help = "Examples:\n  codeq member list\n  codeq member remove node-c")]
    Member(membership::MemberCommand),
    /// Remove a server from its cluster permanently and stop it.
    #[command(after_help = "Example:\n  codeq leave --endpoints http://127.0.0.1:8082")]
    Leave(membership::LeaveArgs),
    /// Check whether an action is safe.
    #[command(subcommand, after_help = "Example:\n  codeq check quorum --node node-b")]
    Check(check::CheckCommand),
    /// Wait until the cluster reaches a state.
    ///
    /// On timeout, the exit status is 3 (no leader, or too few voters) or 6 (server not ready).
    #[command(after_help = "Example:\n  codeq wait --leader --voters 3 --for 2m")]
    Wait(wait::WaitArgs),
    /// Show which server the commands connect to.
    #[command(after_help = "Example:\n  codeq which-endpoint --endpoints node-a:8080,node-b:8080")]
    WhichEndpoint(which_endpoint::WhichEndpointArgs),
    /// Show the cluster's health and the server's status.
    #[command(after_help = "Example:\n  codeq status -o wide")]
    Status(status::StatusArgs),
    /// Show rates, task counts and queues live.
    ///
    /// Without a terminal, the command prints the overview once.
    #[command(after_help = "Examples:\n  codeq top --order dead\n  codeq top | head")]
    Top(top::TopArgs),
    /// Show the memory and disk space that a tenant takes, by kind of data and by queue.
    ///
    /// The figures are estimates for the node that answers, and include what accepted tasks have reserved.
    #[command(after_help = "Examples:\n  codeq usage\n  codeq usage --tenant '*'")]
    Usage(call::CallArgs),
    /// Check the health of a server. Exit status 6 if it is unhealthy.
    #[command(after_help = "Example:\n  codeq health --ready")]
    Health(health::HealthArgs),
    /// Back up and restore all tasks.
    #[command(subcommand, after_help = "Example:\n  codeq snapshot save backup.tar")]
    Snapshot(snapshot::SnapshotCommand),
    /// Recover a cluster that has permanently lost a majority of its nodes.
    #[command(subcommand, after_help = "Example:\n  codeq recover plan /var/lib/codeq")]
    Recover(recover::RecoverCommand),
    /// Explain an access token, or manage the tokens with which nodes join the cluster.
    #[command(
        subcommand,
        after_help = "Examples:\n  codeq token explain --token-file token\n  codeq token create --once --ttl 30m"
    )]
    Token(token::TokenCommand),
    /// Create access tokens and the cluster secret.
    #[command(subcommand, after_help = "Example:\n  codeq credentials create --tenant acme --out credentials")]
    Credentials(credentials::CredentialsCommand),
    /// Create TLS certificates.
    #[command(subcommand, after_help = "Example:\n  codeq tls init --nodes node-a,node-b,node-c --out certificates")]
    Tls(certificates::TlsCommand),
    /// Inspect stored data and collect diagnostics.
    #[command(subcommand, after_help = "Example:\n  codeq debug db check")]
    Debug(debug::DebugCommand),
    /// Show cluster events and elections, or reset the cluster's time.
    #[command(subcommand, after_help = "Example:\n  codeq cluster timeline --last 1")]
    Cluster(history::ClusterCommand),
    /// Stream the log of a server, at any level.
    #[command(after_help = "Example:\n  codeq monitor --level debug")]
    Monitor(monitor::MonitorArgs),
    /// Measure the performance of a running server and verify its results.
    #[command(after_help = "Example:\n  codeq bench --duration 10s --connections 64 --workload cycle")]
    Bench(bench::options::BenchArgs),
    /// Show, check and explain settings without starting a server.
    #[command(subcommand, after_help = "Example:\n  codeq config template > codeq.yaml")]
    Config(config::ConfigCommand),
    /// Generate a shell completion script.
    #[command(after_help = "Example:\n  codeq completion bash > /etc/bash_completion.d/codeq")]
    Completion(shell::CompletionArgs),
    /// Generate manual pages.
    #[command(after_help = "Example:\n  codeq man --out /usr/local/share/man/man1")]
    Man(shell::ManArgs),
    /// Print the version of this program or of all cluster members.
    #[command(after_help = "Example:\n  codeq version --all")]
    Version(members::VersionArgs),
}

/// All commands, with the headings of their help.
pub(crate) fn definition() -> clap::Command {
    with_headings(Cli::command().mut_subcommand("task", |task| with_headings(task, task::HEADINGS)), HEADINGS)
}

pub(crate) fn run(command: Command) -> ExitCode {
    match command {
        Command::Serve(flags) => serve::serve(flags),
        Command::Dev(args) => dev::dev(&args),
        Command::TestServer(flags) => test_server::run(flags),
        Command::Task(command) => task::run(command),
        Command::Queue(command) => queue::run(&command),
        Command::Usage(args) => usage::run(&args),
        Command::Value(command) => value::run(&command),
        Command::Tenant(command) => tenant::run(&command),
        Command::Export(args) => moving::export(&args),
        Command::Import(args) => moving::import(&args),
        Command::Batch(command) => batch::run(&command),
        Command::Schedule(command) => schedule::run(&command),
        Command::Dlq(command) => dlq::run(&command),
        Command::Webhook(command) => webhook::run(&command),
        Command::Operation(command) => operation::run(&command),
        Command::Events(args) => events::run(&args),
        Command::Worker(command) => worker::run(command),
        Command::Relay(args) => relay::run(&args),
        Command::Completion(args) => shell::completion(&args, Cli::command()),
        Command::Man(args) => shell::man(&args, Cli::command()),
        Command::Members(args) => members::members(&args),
        Command::Join(args) => join::join(&args),
        Command::Leader(args) => leader::leader(&args),
        Command::Member(command) => membership::member(&command),
        Command::Leave(args) => membership::leave(&args),
        Command::Check(command) => check::check(&command),
        Command::Wait(args) => wait::wait(&args),
        Command::WhichEndpoint(args) => which_endpoint::which_endpoint(&args),
        Command::Status(args) => status::status(&args),
        Command::Top(args) => top::run(&args),
        Command::Health(args) => health::health(&args),
        Command::Cluster(command) => history::cluster(&command),
        Command::Monitor(args) => monitor::monitor(&args),
        Command::Bench(args) => match bench::run(&args) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => {
                output::note(&format!("error: {error:#}"));
                ExitCode::FAILURE
            }
        },
        Command::Snapshot(command) => snapshot::run(command),
        Command::Recover(command) => recover::run(&command),
        Command::Token(command) => token::run(&command),
        Command::Credentials(command) => credentials::run(&command),
        Command::Tls(command) => certificates::run(&command),
        Command::Debug(command) => debug::run(command),
        Command::Config(command) => config::run(command),
        Command::Version(args) => members::version(&args),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_visible_command_is_under_one_heading() {
        let whole = Cli::command();
        for (command, headings) in [(&whole, HEADINGS), (whole.find_subcommand("task").unwrap(), task::HEADINGS)] {
            let visible = command.get_subcommands().filter(|below| !below.is_hide_set());
            let mut visible: Vec<&str> = visible.map(clap::Command::get_name).collect();
            let mut listed: Vec<&str> = headings.iter().flat_map(|(_, names)| *names).copied().collect();
            visible.sort_unstable();
            listed.sort_unstable();
            assert_eq!(listed, visible);
        }
    }
}
