//! `cargo xtask bench`: runs benchmarks on one machine and prints their figures as Markdown.
//!
//! Without `--only`, the output is the part "Results" of `docs/benchmarks.md`. The command does not check any figure,
//! because a shared machine is no reliable test.

mod batches;
mod crawl;
mod earlier;
mod failover;
mod instructions;
mod libraries;
mod load;
mod memory;
mod operations;
mod paging;
mod peers;
mod probe;
mod quotas;
mod relay;
mod setup;
mod shards;
mod slow_disks;
mod threads;
mod three;

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, ValueEnum};

use crate::bench::setup::{Bench, note};
use crate::machine::machine;
use crate::programs::{Folder, Program};
use crate::release;

#[derive(Args)]
pub(crate) struct BenchArgs {
    /// Section to run; may be repeated. Default: those of docs/benchmarks.md.
    #[arg(long, value_enum)]
    only: Vec<Section>,
    /// Use short runs and few tasks, as a smoke test. The figures are not meaningful.
    #[arg(long)]
    quick: bool,
    /// `codeq` binary of an earlier version, for the sections `earlier`, `instructions` and `memory`.
    #[arg(long, required_if_eq("only", "earlier"))]
    earlier: Option<PathBuf>,
    #[command(flatten)]
    sizes: paging::Sizes,
    #[command(flatten)]
    program: Program,
}

/// A benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Section {
    /// Measure an application with many producers in each language. Installs the languages if they are missing.
    Application,
    /// Compare codeq with Redis, beanstalkd, NATS and RabbitMQ, on one node and on three. Installs them if they are
    /// missing.
    Peers,
    /// Compare each SDK with the libraries of its language. Installs the languages if they are missing.
    Sdks,
    /// Compare Celery on codeq with Celery on Redis.
    Celery,
    /// Measure the processor time of a task, and the part of the shard's thread.
    Processor,
    /// Count the server's instructions for a task, against the last release. Installs Valgrind if it is missing.
    Instructions,
    /// Measure how long writes pause when the leader is killed or stopped.
    Failover,
    /// Measure three nodes of which the leader has a slow disk, and three with slow disks.
    SlowDisks,
    /// Measure the memory of waiting and of ended tasks.
    Memory,
    /// Compare the memory and the start with ten million waiting tasks with those of Redis and NATS.
    Waiting,
    /// Compare a drain from disk with one from memory.
    Drain,
    /// Measure other queues while a long queue is filled and drained, against a short one.
    OtherQueue,
    /// Compare the time and the memory of a batch of a million tasks with those of a tenth.
    Batches,
    /// Crawl 100,000 folders with a growing batch while leaders and workers are killed, and measure other requests.
    Crawl,
    /// Measure whether the relay keeps up with PostgreSQL, and its latency. Installs PostgreSQL if it is missing.
    Relay,
    /// Compare this version with an earlier one.
    Earlier,
    /// Measure joins, disk replacement, restores, the records of elections, and the processor time of idle nodes.
    Operations,
    /// Compare three nodes with one.
    Three,
    /// Compare four shards with one, with and without a processor quota for each thread. Requires root.
    Shards,
}

/// The sections of `docs/benchmarks.md`.
const PAGE: [Section; 17] = [
    Section::Application,
    Section::Peers,
    Section::Three,
    Section::Processor,
    Section::Instructions,
    Section::Shards,
    Section::Failover,
    Section::SlowDisks,
    Section::Memory,
    Section::Waiting,
    Section::Drain,
    Section::OtherQueue,
    Section::Batches,
    Section::Crawl,
    Section::Sdks,
    Section::Celery,
    Section::Relay,
];

/// Runs the selected sections. One that fails does not stop the others.
///
/// # Errors
/// Fails if a binary does not build or start, or if a run loses a task.
pub(crate) fn run(args: &BenchArgs) -> Result<()> {
    let codeq = args.program.optimised()?;
    println!("## Results\n\n{}", machine()?);
    if args.quick {
        println!("\nThis was a quick run (`--quick`). Its figures are not meaningful.");
    }
    let chosen = if args.only.is_empty() { &PAGE[..] } else { &args.only };
    let mut failed = Vec::new();
    for section in chosen {
        let bench = Bench { codeq: codeq.clone(), folder: Folder::new("bench")?, quick: args.quick };
        match measure(*section, &bench, args) {
            Ok(table) => println!("\n{}", table.trim_end()),
            Err(error) => {
                note(&format!("{section:?} has failed: {error:#}"));
                failed.push(section);
            }
        }
    }
    ensure!(failed.is_empty(), "these sections have failed: {failed:?}");
    Ok(())
}

/// Runs a section and returns its text.
fn measure(section: Section, bench: &Bench, args: &BenchArgs) -> Result<String> {
    match section {
        Section::Application => libraries::application(bench),
        Section::Peers => peers::peers(bench),
        Section::Processor => threads::processor(bench),
        Section::Instructions => {
            instructions::instructions(bench, &args.earlier.clone().map_or_else(release::optimised, Ok)?)
        }
        Section::Sdks => libraries::sdks(bench),
        Section::Celery => libraries::celery(bench),
        Section::Failover => failover::failover(bench),
        Section::SlowDisks => slow_disks::slow_disks(bench),
        Section::Memory => memory::memory(bench, args.earlier.as_deref()),
        Section::Waiting => peers::waiting(bench, args.sizes.tasks.unwrap_or(10 * bench.many())),
        Section::Drain => paging::drain(bench, &args.sizes),
        Section::OtherQueue => paging::other_queue(bench, &args.sizes),
        Section::Batches => batches::batches(bench),
        Section::Crawl => crawl::crawl(bench),
        Section::Relay => relay::relay(bench),
        Section::Earlier => earlier::earlier(bench, args.earlier.as_deref().context("--earlier is missing")?),
        Section::Operations => operations::operations(bench),
        Section::Three => three::against_one(bench),
        Section::Shards => shards::shards(bench),
    }
}
