//! `cargo xtask faults`: runs three real nodes with real fsyncs under load and injects faults: killed, stopped and
//! paused processes, cut connections, a full disk, a lost disk, power loss.
//!
//! `docs/internals/faults.md` lists what each scenario asserts. Measured figures are printed, not asserted; only
//! generous deadlines are, so that a slow machine does not fail a run. The same seed gives the same plan, not the same
//! run.

mod addresses;
pub(crate) mod cluster;
mod disk;
mod elections;
mod figures;
mod idle;
mod links;
mod members;
mod names;
mod netsplits;
mod newcomer;
mod pauses;
mod power;
mod resets;
mod run;
mod samples;
mod single;
mod starts;
mod takeover;
mod timelines;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};

use crate::faults::cluster::Cluster;
use crate::faults::run::Run;
use crate::programs::Program;

#[derive(Args)]
pub(crate) struct FaultsArgs {
    /// Scenario to run; may be repeated. Default: all scenarios.
    #[arg(long, value_enum)]
    only: Vec<Scenario>,
    /// Rounds per scenario. Default: as many as the scenario's figures need.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rounds: Option<u32>,
    #[command(flatten)]
    program: Program,
    /// Run one or two rounds per scenario with few tasks, as a smoke test.
    #[arg(long)]
    quick: bool,
    /// Seed of the fault times and the load. Default: random.
    #[arg(long)]
    seed: Option<u64>,
    /// Connections that create and process tasks, spread over the nodes.
    #[arg(long, default_value_t = CONNECTIONS, value_parser = clap::value_parser!(u16).range(1..=1000))]
    connections: u16,
}

/// A fault scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Scenario {
    /// Kill a single server repeatedly with SIGKILL, also while it starts.
    KillServer,
    /// Start new nodes in random order and kill some of them before they form a cluster.
    Starts,
    /// Kill the leader with SIGKILL and restart it.
    KillLeader,
    /// The same with four shards.
    KillLeaderOfShards,
    /// Stop the leader with SIGTERM and restart it.
    StopLeader,
    /// Stop and restart each node in turn with SIGTERM, the leader last.
    Rolling,
    /// Pause nodes with SIGSTOP for longer than a lease, then resume them.
    Pause,
    /// Cut connections between nodes in one or both directions, delay them and close them.
    Links,
    /// Reset single connections, and close all connections of the leader.
    Resets,
    /// Announce a wrong address, make a member unreachable for the others, and change the addresses of all members.
    Addresses,
    /// Fill the leader's disk.
    DiskFull,
    /// Kill the leader while tasks are ready, delayed and leased, and no worker runs.
    TakeOver,
    /// Replace a node that lost its disk while the cluster holds many tasks.
    Snapshot,
    /// Kill, pause and transfer leaders, with one group and with four, and check the recorded elections and that at
    /// most one node claims to lead.
    Elections,
    /// Delete the data of each node in turn and restart it.
    Wipe,
    /// Remove, demote and promote members and transfer leadership at random, with kills in between.
    Members,
    /// Transfer leadership repeatedly.
    Transfers,
    /// Leave the cluster idle and check that it writes nothing.
    Idle,
    /// Freeze the leader's disk. Requires root.
    DiskFrozen,
    /// Cut the power of all nodes at once, on real file systems. Requires root.
    PowerLoss,
}

/// Default number of connections.
const CONNECTIONS: u16 = 12;

/// Runs the selected scenarios.
///
/// # Errors
/// Fails if an assertion of a scenario fails.
pub(crate) fn run(args: &FaultsArgs) -> Result<()> {
    let codeq = args.program.path()?;
    let seed = args.seed.unwrap_or_else(|| {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.map_or(1, |since| base::rng::mix(since.as_nanos() as u64) >> 32)
    });
    let run = Run { codeq, seed, connections: args.connections, rounds: args.rounds, quick: args.quick };
    println!("three nodes, {} connections, seed {seed}", args.connections);
    let all = Scenario::value_variants();
    let chosen = all.iter().filter(|scenario| args.only.is_empty() || args.only.contains(scenario));
    chosen.copied().try_for_each(|scenario| one(scenario, &run).map(drop))
}

/// Runs `rounds` rounds of one scenario, always with the same plan, and returns one duration per round. `KillLeader`,
/// `KillLeaderOfShards` and `StopLeader`: the longest gap between acknowledged writes. `Transfers`: the
/// length of the transfer. `Elections`: with one group, from the election until its timeline is complete on every
/// running node. `Wipe`: from the start of a node without data until it votes. Other scenarios return nothing.
///
/// # Errors
/// Fails if an assertion of the scenario fails.
pub(crate) fn measure(codeq: &Path, scenario: Scenario, rounds: u32, size: Size) -> Result<Vec<Duration>> {
    let quick = size == Size::Small;
    one(scenario, &Run { codeq: codeq.to_owned(), seed: 1, connections: CONNECTIONS, rounds: Some(rounds), quick })
}

/// The number of tasks and the duration of scenarios, apart from their rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Size {
    Small,
    Full,
}

fn one(scenario: Scenario, run: &Run) -> Result<Vec<Duration>> {
    let name = scenario.name();
    println!("-- {name}");
    let begun = Instant::now();
    let nothing = |()| Vec::new();
    let done = match scenario {
        Scenario::KillServer => single::kill_server(run).map(nothing),
        Scenario::Starts => starts::starts(run).map(nothing),
        Scenario::KillLeader => elections::kill_leader(run, &name, 1),
        Scenario::KillLeaderOfShards => elections::kill_leader(run, &name, 4),
        Scenario::StopLeader => elections::stop_leader(run),
        Scenario::Rolling => elections::rolling(run).map(nothing),
        Scenario::Pause => pauses::pause(run).map(nothing),
        Scenario::Links => netsplits::links(run).map(nothing),
        Scenario::Resets => resets::resets(run).map(nothing),
        Scenario::Addresses => addresses::addresses(run).map(nothing),
        Scenario::DiskFull => disk::disk_full(run).map(nothing),
        Scenario::TakeOver => takeover::take_over(run).map(nothing),
        Scenario::Snapshot => newcomer::snapshot(run).map(nothing),
        Scenario::Elections => timelines::elections(run),
        Scenario::Wipe => members::wipe(run),
        Scenario::Members => members::members_at_random(run).map(nothing),
        Scenario::Transfers => members::transfers(run),
        Scenario::Idle => idle::idle(run).map(nothing),
        Scenario::DiskFrozen => disk::disk_frozen(run).map(nothing),
        Scenario::PowerLoss => power::power_loss(run).map(nothing),
    };
    let figures = done.with_context(|| {
        let logs = Cluster::logs(&name);
        format!("{name} failed; repeat the plan with --seed {}; the nodes' logs are in {}", run.seed, logs.display())
    })?;
    println!("-- {name}: {:.1} s", begun.elapsed().as_secs_f64());
    Ok(figures)
}

impl Scenario {
    /// The value of `--only` that selects this scenario.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }
}
