//! `cargo xtask`: checks and maintenance tasks for this repository. `cargo xtask help` lists them.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a command-line tool prints its results")]

mod age;
mod audit;
mod backlog;
mod bench;
mod binary;
mod chart;
mod ci;
mod cross;
mod dashboard;
mod dist;
mod docker;
mod documents;
mod exceptions;
mod faults;
mod full;
mod fuzz;
mod image;
mod interop;
mod kubernetes;
mod machine;
mod nextest;
mod openapi;
mod passes;
mod pgo;
mod planted;
mod postgres;
mod programs;
#[cfg(test)]
mod reference;
mod relay;
mod release;
mod repository;
mod rust;
mod sdks;
mod sim;
mod site;
mod surface;
mod systemd;
mod tidy;
mod tools;
mod upgrade;
mod workflows;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Checks and maintenance tasks for this repository")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the quick checks, before a commit. Needs no root.
    Check(ci::TierArgs),
    /// Run every check that a change must pass. Needs root, and installs the programs that are missing.
    Ci(ci::TierArgs),
    /// Check the very file that is shipped, and build its packages. Continues where an earlier run has ended.
    Release(ci::ReleaseArgs),
    /// Search for faults with new seeds, fuzzing, long runs and the newest dependencies, on an idle machine.
    Explore(ci::ExploreArgs),
    /// Run release, explore and bench.
    Nightly(ci::ExploreArgs),
    /// Format the code and apply clippy's automatic fixes.
    Fix,
    /// Regenerate the pages of docs/reference/ from the code. A test fails while they differ.
    Reference,
    /// Check the repository's own rules, which no other tool covers.
    Tidy,
    /// Check that no review of an ignored advisory in deny.toml is overdue.
    Audit,
    /// Run a tool at its pinned version, and install it into the build folder if it is missing.
    Tool(tools::ToolArgs),
    /// Compile the program for macOS and for Linux on arm64, and run a task on arm64 in an emulator.
    Cross(cross::CrossArgs),
    /// Run real nodes under load and inject faults: killed and paused nodes, network partitions, full and lost disks.
    Faults(faults::FaultsArgs),
    /// Fill servers until they refuse tasks, and check that they restart, drain and accept tasks again.
    Full(full::FullArgs),
    /// Fill nodes that have little memory with millions of tasks, and drain them in order while leaders are killed.
    Backlog(backlog::BacklogArgs),
    /// Upgrade a cluster of the last release node by node under load, and return it to that release.
    Upgrade(upgrade::UpgradeArgs),
    /// Run random workflows with failures and repairs, and compare each with its sequential evaluation.
    Workflows(workflows::WorkflowsArgs),
    /// Turn rows of a real PostgreSQL into tasks while relays, the database and the leader are killed.
    Relay(relay::RelayArgs),
    /// Run a command with a temporary PostgreSQL, whose URL is in DATABASE_URL. Installs PostgreSQL if it is missing.
    Postgres(postgres::PostgresArgs),
    /// Compare the routes, messages, settings, commands, error codes and metrics with the last release.
    Surface(programs::Program),
    /// Take real nodes through a year on a shifted clock, and check the guarantees.
    #[command(alias = "soak")]
    Age(age::AgeArgs),
    /// Fuzz the parsers with coverage feedback. Requires a C++ compiler.
    Fuzz(fuzz::FuzzArgs),
    /// Build the container image without a registry or network, and test it.
    Image(programs::Program),
    /// Build the program with profile-guided optimisation, and print its path.
    Pgo,
    /// Build the archive, the packages and the image of a release in target/dist.
    Dist(dist::DistArgs),
    /// Test a running server against its OpenAPI description.
    Openapi(openapi::OpenApiArgs),
    /// Test the server with an OpenTelemetry Collector, with the tools of gRPC, and behind nginx.
    Interop(interop::InteropArgs),
    /// Check what the Helm chart renders.
    Chart(programs::Program),
    /// Start a Kubernetes in namespaces of its own, and run the manual's commands on it. Needs root and micromamba.
    Kubernetes(kubernetes::KubernetesArgs),
    /// Install and test the systemd unit on three containers that run Debian's systemd.
    Systemd(programs::Program),
    /// Run the commands in the documentation, in an isolated network.
    Documents(documents::DocumentsArgs),
    /// Build the manual as a site in target/site, with the reference of each SDK, and check its links.
    Site(site::SiteArgs),
    /// Build, install and test the SDK of each language, and run the programs of the manual.
    Sdks(sdks::SdksArgs),
    /// Check the dashboard's sources, and test it in a browser against a real cluster.
    Dashboard(dashboard::DashboardArgs),
    /// Run simulated clusters, one per seed.
    Sim(sim::SimArgs),
    /// Run the same seeds in two processes and compare the results.
    #[command(alias = "twice")]
    Determinism,
    /// Apply the planted bugs and report how many seeds it takes to find each.
    Planted(planted::PlantedArgs),
    /// Run the benchmarks and print the benchmark page as Markdown.
    Bench(bench::BenchArgs),
}

fn main() -> ExitCode {
    let done = match Arguments::parse().command {
        Command::Check(args) => ci::check(&args),
        Command::Ci(args) => ci::ci(&args),
        Command::Release(args) => ci::release(&args),
        Command::Explore(args) => ci::explore(&args),
        Command::Nightly(args) => ci::nightly(&args),
        Command::Fix => ci::shell(ci::FIX),
        Command::Reference => ci::shell(ci::REFERENCE),
        Command::Tidy => tidy::run(),
        Command::Audit => audit::run(),
        Command::Tool(args) => tools::run(&args),
        Command::Cross(args) => cross::run(&args),
        Command::Faults(args) => faults::run(&args),
        Command::Full(args) => full::run(&args),
        Command::Backlog(args) => backlog::run(&args),
        Command::Upgrade(args) => upgrade::run(&args),
        Command::Workflows(args) => workflows::run(&args),
        Command::Relay(args) => relay::run(&args),
        Command::Postgres(args) => postgres::run(&args),
        Command::Surface(args) => surface::run(&args),
        Command::Age(args) => age::run(&args),
        Command::Fuzz(args) => fuzz::run(&args),
        Command::Image(args) => image::run(&args),
        Command::Pgo => pgo::run(),
        Command::Dist(args) => dist::run(&args),
        Command::Openapi(args) => openapi::run(&args),
        Command::Interop(args) => interop::run(&args),
        Command::Chart(args) => chart::run(&args),
        Command::Kubernetes(args) => kubernetes::run(&args),
        Command::Systemd(args) => systemd::run(&args),
        Command::Documents(args) => documents::run(&args),
        Command::Site(args) => site::run(&args),
        Command::Sdks(args) => sdks::run(&args),
        Command::Dashboard(args) => dashboard::run(&args),
        Command::Sim(args) => sim::run(&args),
        Command::Determinism => sim::compare(),
        Command::Planted(args) => planted::run(&args),
        Command::Bench(args) => bench::run(&args),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
