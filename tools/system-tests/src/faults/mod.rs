//! Runs three real nodes with real fsyncs under load and injects faults: killed, stopped and paused processes, cut
//! connections, a full disk, a lost disk, power loss.
//!
//! `docs/internals/faults.md` lists what each scenario asserts. The same seed gives the same plan, not the same run.

mod addresses;
mod bodies;
mod canaries;
mod disk;
mod elections;
mod figures;
mod idle;
mod illnesses;
mod members;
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
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;

use crate::cluster::Cluster;
use crate::faults::run::Run;
use crate::variables::{self, read};

/// A fault scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Scenario {
    /// Kill a single server repeatedly with SIGKILL, also while it starts.
    KillServer,
    /// Start new nodes in random order and kill some of them before they form a cluster.
    Starts,
    /// Kill the leader with SIGKILL and restart it.
    KillLeader,
    /// The same with four shards.
    KillLeaderOfShards,
    /// The same with queues that are spread over the four shards.
    KillLeaderOfSpread,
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
    /// Give the leader and a follower a wrong clock, a slow or hung disk, an incomplete log and other illnesses.
    Illnesses,
    /// Send the widest and the deepest bodies to every route of a server with 256 MiB.
    Bodies,
    /// Freeze the leader's disk. Requires root.
    DiskFrozen,
    /// Cut the power of all nodes at once, on real file systems. Requires root.
    PowerLoss,
}

/// Default number of connections.
pub const CONNECTIONS: u16 = 12;

/// Default seed.
pub const SEED: u64 = 1;

/// Runs a scenario as the [`variables`] configure it.
///
/// # Errors
/// Fails if an assertion of the scenario fails.
pub fn test(scenario: Scenario) -> Result<()> {
    let run = Run {
        codeq: variables::program()?,
        seed: read(variables::SEED)?.unwrap_or(SEED),
        connections: read(variables::CONNECTIONS)?.unwrap_or(CONNECTIONS),
        rounds: read(variables::ROUNDS)?,
        quick: read(variables::QUICK)?.unwrap_or(false),
    };
    one(scenario, &run).map(drop)
}

/// Runs `rounds` rounds of one scenario, always with the same plan, and returns one duration per round. `KillLeader`,
/// its variants and `StopLeader`: the longest gap between acknowledged writes. `Transfers`: the
/// length of the transfer. `Elections`: with one group, from the election until its timeline is complete on every
/// running node. `Wipe`: from the start of a node without data until it votes. Other scenarios return nothing.
///
/// # Errors
/// Fails if an assertion of the scenario fails.
pub fn measure(codeq: &Path, scenario: Scenario, rounds: u32, size: Size) -> Result<Vec<Duration>> {
    let quick = size == Size::Small;
    one(scenario, &Run { codeq: codeq.to_owned(), seed: SEED, connections: CONNECTIONS, rounds: Some(rounds), quick })
}

/// The number of tasks and the duration of scenarios, apart from their rounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Size {
    /// As with `--quick`.
    Small,
    /// As in a full run.
    Full,
}

fn one(scenario: Scenario, run: &Run) -> Result<Vec<Duration>> {
    let name = scenario.name();
    println!("-- {name}: {} connections, seed {}", run.connections, run.seed);
    let nothing = |()| Vec::new();
    let done = match scenario {
        Scenario::KillServer => single::kill_server(run).map(nothing),
        Scenario::Starts => starts::starts(run).map(nothing),
        Scenario::KillLeader => elections::kill_leader(run, &name, &[]),
        Scenario::KillLeaderOfShards => elections::kill_leader(run, &name, &[("--shards", "4")]),
        Scenario::KillLeaderOfSpread => {
            elections::kill_leader(run, &name, &[("--shards", "4"), ("--spread-queues", "true")])
        }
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
        Scenario::Illnesses => illnesses::illnesses(run).map(nothing),
        Scenario::Bodies => bodies::bodies(run).map(nothing),
        Scenario::DiskFrozen => disk::disk_frozen(run).map(nothing),
        Scenario::PowerLoss => power::power_loss(run).map(nothing),
    };
    done.with_context(|| {
        let logs = Cluster::logs(&name);
        format!("{name} failed; repeat the plan with --seed {}; the nodes' logs are in {}", run.seed, logs.display())
    })
}

impl Scenario {
    /// The value of `--only` that selects this scenario.
    fn name(self) -> String {
        self.to_possible_value().map_or_else(String::new, |value| value.get_name().to_owned())
    }
}
