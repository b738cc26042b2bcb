//! The database and the cluster of a test, and the relays between them.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::{End, PATIENCE, Process, Signal, eventually, printed};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::postgres::{PASSWORD, Postgres};

const NAME: &str = "relay";

/// Creates the table that `codeq relay --print-schema` prints.
///
/// # Errors
/// Fails if PostgreSQL refuses it.
pub fn create_table(codeq: &Path, postgres: &Postgres) -> Result<()> {
    postgres.sql(&printed(Command::new(codeq).args(["relay", "--print-schema"]))?).map(drop)
}

/// Returns `codeq relay` for a database and these servers.
pub fn command(codeq: &Path, url: &str, servers: &[SocketAddr]) -> Command {
    let endpoints: Vec<String> = servers.iter().map(SocketAddr::to_string).collect();
    let mut command = Command::new(codeq);
    command.arg("relay").env_clear().env("DATABASE_URL", url).env("CODEQ_ENDPOINTS", endpoints.join(","));
    command
}

pub(super) struct Site {
    pub(super) codeq: PathBuf,
    pub(super) postgres: Postgres,
    pub(super) cluster: Cluster,
}

impl Site {
    pub(super) fn start(codeq: &Path) -> Result<Site> {
        let postgres = Postgres::start()?;
        create_table(codeq, &postgres)?;
        let mut cluster = Cluster::new(codeq, NAME, false)?.with_defaults();
        cluster.start_all()?;
        Ok(Site { codeq: codeq.to_owned(), postgres, cluster })
    }

    pub(super) fn logs(&self) -> PathBuf {
        Cluster::logs(NAME)
    }

    /// Starts a relay without waiting for it.
    pub(super) fn relay_at(&self, url: &str, arguments: &[&str]) -> Result<Process> {
        let mut command = command(&self.codeq, url, &self.cluster.addrs());
        command.args(arguments);
        Process::start(command, Some(&self.logs().join("relays.log")))
    }

    pub(super) fn relay(&self) -> Result<Process> {
        self.relay_at(&self.postgres.url(), &[])
    }

    /// Runs a relay that ends by itself, and checks its status and a `text` in its output.
    pub(super) fn expect(&self, url: &str, arguments: &[&str], status: i32, text: &str) -> Result<()> {
        let end = ended(self.relay_at(url, arguments)?)?;
        ensure!(end.status == Some(status) && end.output.contains(text), "{url} {arguments:?}: {end:?}");
        Ok(())
    }

    /// Inserts a row for each task that the SQL query `tasks` returns.
    pub(super) fn insert(&self, tasks: &str) -> Result<()> {
        self.postgres.sql(&format!("INSERT INTO codeq_outbox (task) {tasks}")).map(drop)
    }

    /// Waits until a query returns `expected`, for as long as it returns new results.
    pub(super) fn wait_for(&self, query: &str, expected: &str) -> Result<()> {
        let mut seen = BTreeSet::new();
        while !seen.contains(expected) {
            eventually(PATIENCE, || {
                let found = self.postgres.sql(query)?;
                ensure!(seen.insert(found.clone()), "{query} returns {found}, not {expected}");
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Waits until the table has exactly this number of held and of refused rows, and no others.
    pub(super) fn wait_for_rows(&self, held: usize, refused: usize) -> Result<()> {
        let query = "SELECT count(*), count(*) FILTER (WHERE held), count(error) FROM codeq_outbox";
        self.wait_for(query, &format!("{}|{held}|{refused}", held + refused))
    }

    /// Returns the payloads of the waiting tasks of a queue, in the order of their creation.
    pub(super) fn payloads(&self, queue: &str) -> Result<Vec<Value>> {
        let list = format!("/v1/codeq/tasks?command={queue}&state=READY&order=created&include=payload&limit=500");
        let (mut payloads, mut cursor) = (Vec::new(), String::new());
        loop {
            let path = format!("{list}&consistency=linearizable{cursor}");
            let page = self.cluster.ask(0, "GET", &path, &Value::Null)?.json()?;
            let tasks = page["tasks"].as_array().with_context(|| format!("{page} has no tasks"))?;
            payloads.extend(tasks.iter().map(|task| task["payload"].clone()));
            let Some(next) = page["nextCursor"].as_str() else { return Ok(payloads) };
            cursor = format!("&cursor={next}");
        }
    }

    /// Waits until the waiting tasks of a queue have these numbers as their payloads.
    pub(super) fn wait_for_tasks(&self, queue: &str, expected: impl IntoIterator<Item = usize>) -> Result<()> {
        let expected: Vec<Value> = expected.into_iter().map(Value::from).collect();
        eventually(PATIENCE, || {
            let found = self.payloads(queue)?;
            let start = Value::from(&found[..found.len().min(20)]);
            ensure!(found == expected, "{queue} has {} tasks, which begin with {start}", found.len());
            Ok(())
        })
    }
}

/// Stops a relay with SIGTERM, and checks that it ends cleanly.
pub(super) fn stop(relay: Process) -> Result<()> {
    // Before its first line, the relay may not have installed its signal handlers.
    relay.line(0, &[""], PATIENCE)?;
    relay.signal(Signal::SIGTERM)?;
    let end = ended(relay)?;
    ensure!(end.status == Some(0) && end.output.contains("stopped; rows relayed: "), "the relay has failed: {end:?}");
    Ok(())
}

fn ended(mut relay: Process) -> Result<End> {
    let end = relay.end(PATIENCE)?;
    ensure!(!end.output.contains(PASSWORD), "the relay has printed the password: {}", end.output);
    Ok(end)
}
