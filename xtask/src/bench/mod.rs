//! `cargo xtask bench`: runs the benchmarks on one machine and prints the benchmark page as Markdown.
//!
//! The command does not check the figures, because a shared machine is no reliable test. The page states a target next to each figure.

mod dashboards;
mod lists;
mod load;
mod memory;
mod pairs;
mod peers;
mod redrive;
mod sections;
mod three;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use harness::Server;
use serde_json::json;

use crate::bench::load::median;
use crate::load::fill;
use crate::programs::{self, Folder, Program};
use crate::repository::output;

#[derive(Args)]
pub(crate) struct BenchArgs {
    /// Section to run; may be repeated. Default: all sections except `dashboards` and `peers`.
    #[arg(long, value_enum)]
    only: Vec<Section>,
    /// Use short runs and few tasks, as a smoke test. The figures are not meaningful.
    #[arg(long)]
    quick: bool,
    /// `codeq` binary of an earlier version, for the sections `earlier` and `memory`.
    #[arg(long, required_if_eq("only", "earlier"))]
    earlier: Option<PathBuf>,
    #[command(flatten)]
    program: Program,
}

/// A section of the benchmark page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// Compare codeq with an HTTP server that returns fixed responses.
    Ratio,
    /// Compare the SDK's worker and producer with plain connections.
    Sdk,
    /// Compare this version with an earlier one.
    Earlier,
    /// Compare tasks that have limits with tasks that have none.
    Limits,
    /// Measure by number of connections, queues and shards.
    Table,
    /// Compare claims from a long queue with claims from a short one.
    Backlog,
    /// Measure the memory of waiting and of ended tasks.
    Memory,
    /// Measure the restart after SIGKILL with many waiting tasks.
    Restart,
    /// Measure the time from a task's creation to the response of the waiting worker.
    LongPoll,
    /// Measure list requests under load, and their effect on the load.
    Lists,
    /// Measure the redrive of 100,000 dead letters under load, and its effect on the load.
    Redrive,
    /// Measure the effect of three open dashboards on the load. Requires Chromium and Node.js.
    Dashboards,
    /// Compare three nodes with one.
    Three,
    /// Compare reads at a follower with reads at the leader.
    FollowerReads,
    /// Compare four shards with one.
    Shards,
    /// Compare codeq with Redis, beanstalkd, NATS and RabbitMQ. Installs them if they are missing.
    Peers,
}

/// Bytes per payload in sections with many waiting tasks.
const WAITING_PAYLOAD_BYTES: usize = 100;

/// Prints progress to standard error. Standard output has only the page.
fn note(text: &str) {
    eprintln!("{text}");
}

/// State that the sections share.
struct Bench {
    codeq: PathBuf,
    folder: Folder,
    quick: bool,
}

/// Runs the selected sections.
///
/// # Errors
/// Fails if a binary does not build or start, or if a run loses a task.
pub(crate) fn run(args: &BenchArgs) -> Result<()> {
    let codeq = args.program.path()?;
    println!("{} Client and server share the machine, and every write is synced.", machine()?);
    if args.quick {
        println!("\nThis was a quick run (`--quick`). Its figures are not meaningful.");
    }
    let is_chosen = |section: &&Section| match args.only.is_empty() {
        true => !matches!(section, Section::Dashboards | Section::Peers),
        false => args.only.contains(section),
    };
    for section in Section::value_variants().iter().filter(is_chosen) {
        let bench = Bench { codeq: codeq.clone(), folder: Folder::new("bench")?, quick: args.quick };
        let table = match section {
            Section::Ratio => pairs::bare(&bench)?,
            Section::Sdk => pairs::sdk(&bench)?,
            Section::Earlier => args.earlier.as_ref().map_or(Ok(String::new()), |path| pairs::earlier(&bench, path))?,
            Section::Limits => pairs::limits(&bench)?,
            Section::Table => sections::table(&bench)?,
            Section::Backlog => sections::backlog(&bench)?,
            Section::Memory => memory::memory(&bench, args.earlier.as_deref())?,
            Section::Restart => sections::restart(&bench)?,
            Section::LongPoll => sections::long_poll(&bench)?,
            Section::Lists => lists::lists(&bench)?,
            Section::Redrive => redrive::redrive(&bench)?,
            Section::Dashboards => dashboards::dashboards(&bench)?,
            Section::Three => three::against_one(&bench)?,
            Section::FollowerReads => three::follower_reads(&bench)?,
            Section::Shards => sections::shards(&bench)?,
            Section::Peers => peers::peers(&bench)?,
        };
        println!("\n{}", table.trim_end());
    }
    Ok(())
}

impl Bench {
    /// Starts a server with an empty data directory, default settings and `options`.
    fn start(&self, name: &str, options: &[&str]) -> Result<Server> {
        let data = self.folder.within(name);
        // Delete the data of the previous run.
        let _ = std::fs::remove_dir_all(&data);
        self.restart(name, options)
    }

    /// Starts a server on the existing data directory `name`.
    fn restart(&self, name: &str, options: &[&str]) -> Result<Server> {
        programs::start(&self.codeq, &self.folder.within(name), options)
    }

    /// Creates waiting tasks with payloads of `WAITING_PAYLOAD_BYTES` in the queue that the load generator also uses.
    fn fill(server: &Server, tasks: u64) -> Result<()> {
        let payload = "x".repeat(WAITING_PAYLOAD_BYTES - 2);
        fill(server.addr(), &json!({ "command": "bench-0", "payload": payload }), tasks)
    }

    /// Measures in several rounds; one in a quick run. A measurement is a ratio and the cells of a table. Returns the median ratio and the
    /// rows.
    fn rounds(
        &self,
        name: &str,
        count: usize,
        mut measure: impl FnMut(usize) -> Result<(f64, String)>,
    ) -> Result<(f64, String)> {
        let (mut ratios, mut rows) = (Vec::new(), String::new());
        for number in 1..=if self.quick { 1 } else { count } {
            note(&format!("{name}: round {number}"));
            let (ratio, cells) = measure(number)?;
            ratios.push(ratio);
            rows += &format!("| {number} | {cells} |\n");
        }
        Ok((median(ratios), rows))
    }

    /// Returns the length of a measurement: `long`, or one second in a quick run.
    fn duration(&self, long: Duration) -> Duration {
        if self.quick { Duration::from_secs(1) } else { long }
    }

    /// Returns the number of waiting tasks: a million, or few in a quick run.
    fn many(&self) -> u64 {
        if self.quick { 20_000 } else { 1_000_000 }
    }
}

/// Describes the machine, the date and the commit.
///
/// # Errors
/// Fails if git or rustc cannot be run.
pub(crate) fn machine() -> Result<String> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let cpu_info = read("/proc/cpuinfo");
    let cpu = cpu_info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let memory = read("/proc/meminfo");
    let memory =
        memory.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB")?.trim().parse().ok());
    let gibibytes = memory.map_or(0, |kilobytes: u64| kilobytes >> 20);
    let kernel = read("/proc/sys/kernel/osrelease");
    let commit = output(Command::new("git").args(["describe", "--always", "--dirty"]))?;
    let rustc = output(Command::new("rustc").arg("--version"))?;
    let day = time::OffsetDateTime::now_utc().date();
    Ok(format!(
        "{day}, commit {}, {}. {cores} cores ({}), {gibibytes} GiB, Linux {}.",
        commit.trim(),
        rustc.trim(),
        cpu.map_or("unknown", |(_, model)| model),
        kernel.trim(),
    ))
}
