//! `codeq relay`: turns the committed rows of a PostgreSQL table into tasks. The crate `relay` does the work, and
//! `messages` prints its reports.

mod messages;

use std::cell::RefCell;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use relay::{DatabaseUrl, Relay, Table};
use tokio::sync::Notify;

use crate::remote::endpoint::{EndpointArgs, read_token};
use crate::remote::tokens::Side;
use crate::runtime::block_on;
use crate::signals::Signals;
use crate::tasks::relay::messages::Messages;
use crate::{exit, output};

#[derive(Args)]
pub(crate) struct RelayArgs {
    /// URL of the database, such as postgres://USER:PASSWORD@HOST/NAME?sslmode=require. Default: DATABASE_URL. Other
    /// users of this machine can see a password in a flag.
    #[arg(long, value_name = "URL")]
    database_url: Option<String>,
    /// File that contains the URL of the database.
    #[arg(long, value_name = "FILE", conflicts_with = "database_url")]
    database_url_file: Option<PathBuf>,
    /// Table with the rows, as NAME or SCHEMA.NAME.
    #[arg(long, value_name = "NAME", default_value = "codeq_outbox")]
    table: Table,
    /// Print the SQL that creates the table, and exit.
    #[arg(long, conflicts_with = "status")]
    print_schema: bool,
    /// Print the numbers of waiting, held and refused rows and the age of the oldest waiting row as JSON, and exit.
    #[arg(long)]
    status: bool,
    /// With --status, exit with status 6 if a row has waited longer than this, or is refused.
    #[arg(long, value_name = "DURATION", requires = "status", value_parser = crate::duration::duration)]
    max_lag: Option<Duration>,
    #[command(flatten)]
    endpoint: EndpointArgs,
    /// A URL without its flag. The parser's own error would print it, with its password.
    #[arg(hide = true)]
    stray: Vec<String>,
}

pub(crate) fn run(args: &RelayArgs) -> ExitCode {
    if !args.stray.is_empty() {
        return exit::usage_error("codeq relay takes only flags; pass the URL with --database-url or DATABASE_URL");
    }
    if args.print_schema {
        output::data(&args.table.schema());
        return ExitCode::SUCCESS;
    }
    let url = match database_url(args) {
        Ok(url) => url,
        Err(error) => return exit::usage_error(&format!("{error:#}")),
    };
    let done = block_on(async { if args.status { status(args, &url).await } else { until_stopped(args, &url).await } });
    done.flatten().unwrap_or_else(|error| exit::failed(&format!("{error:#}")))
}

fn database_url(args: &RelayArgs) -> Result<DatabaseUrl> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let url = match &args.database_url_file {
        Some(path) if path.to_string_lossy().contains("://") => bail!("--database-url-file takes a file, not a URL"),
        Some(path) => Some(read_token(path)?),
        None => args.database_url.clone().or_else(|| variable("DATABASE_URL")),
    };
    let url = url.context("name the database with DATABASE_URL, --database-url or --database-url-file")?;
    Ok(DatabaseUrl::parse(&url, variable)?)
}

async fn status(args: &RelayArgs, url: &DatabaseUrl) -> Result<ExitCode> {
    let lag = relay::lag(url, &args.table).await?;
    output::data(&serde_json::to_string(&lag)?);
    if args.max_lag.is_some_and(|longest| lag.refused > 0 || lag.lag_seconds > longest.as_secs_f64()) {
        output::note(&format!("error: {}", messages::of_lag(&lag)));
        return Ok(ExitCode::from(exit::CHECK_FAILED));
    }
    Ok(ExitCode::SUCCESS)
}

async fn until_stopped(args: &RelayArgs, url: &DatabaseUrl) -> Result<ExitCode> {
    let client = args.endpoint.client_with_patience(Side::Producer, Duration::ZERO)?;
    let mut signals = Signals::listen().context("cannot install signal handlers")?;
    let messages = RefCell::new(Messages::new(format!("table {} of {url}", args.table)));
    let report = |event: relay::Event<'_>| {
        messages.borrow_mut().line(event, Instant::now()).iter().for_each(|line| output::note(line));
    };
    let (relay, stop) = (Relay { url, table: &args.table, client: &client, report: &report }, Notify::new());
    let second_signal = async {
        signals.next().await;
        stop.notify_one();
        // `timeout` and some shells signal the process and then its group.
        let _ = tokio::time::timeout(Duration::from_millis(100), signals.next()).await;
        signals.next().await;
    };
    tokio::select! {
        stopped = relay.run(stop.notified()) => stopped?,
        () = second_signal => output::note("stopping immediately: the next relay repeats the current rows"),
    }
    output::note(&messages.borrow().summary());
    Ok(ExitCode::SUCCESS)
}
