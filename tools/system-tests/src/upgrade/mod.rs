//! Upgrades a cluster of the last release node by node under load, as `docs/upgrade.md` says.
//!
//! Each scenario checks that no acknowledged operation is lost, that no request of a retrying client fails, that the
//! workers of the release keep running, that no replica is rebuilt, and that the replicas agree at the end. It prints
//! the longest pause of writes.
//!
//! Reading order: `release` (the old program), `operator` (the commands), `workers` (the old SDKs), `workflow` and
//! `repairs` (what must finish in a later state), `backlog`, `pause`.

mod backlog;
mod operator;
mod pause;
mod release;
mod repairs;
mod workers;
mod workflow;

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;

use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::features::Clients;
use crate::features::batches::{Plan, StartedBatch};
use crate::features::tasks;
use crate::load::verdict::{judge, wait_until_drained};
use crate::load::{self, Shared};
use crate::upgrade::operator::{Operator, Programs, Version};
pub use crate::upgrade::release::{RELEASE, Release};
use crate::upgrade::repairs::Repairs;
use crate::upgrade::workers::with_workers;
use crate::upgrade::workflow::Workflow;
use crate::variables;

/// An upgrade scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// Upgrade the leader last, and use the release's features after each node.
    OldLeader,
    /// Upgrade the leader first, let it lead again, and use the release's features after each node.
    NewLeader,
    /// Let nodes of both versions miss more than the log retains, and catch up by snapshots.
    Behind,
    /// Upgrade two nodes, then return both to the release while an upgraded node leads.
    Back,
    /// Upgrade with a long queue, which must stay on disk.
    Backlog,
}

/// Connections and queues of the load.
const CONNECTIONS: u16 = 3;
const COMMANDS: u64 = 6;

/// Runs a scenario from the last release to the program under test.
///
/// # Errors
/// Fails if a program is missing or a check fails.
pub fn test(scenario: Scenario) -> Result<()> {
    let new = variables::program()?;
    let old = variables::read::<PathBuf>(variables::RELEASED)?.unwrap_or_else(|| RELEASE.program());
    ensure!(old.exists(), "{} is missing; `cargo xtask upgrade` builds it", old.display());
    let value = scenario.to_possible_value().context("every scenario has a name")?;
    let name = format!("upgrade-{}", value.get_name());
    let failed = || format!("{name} failed; the logs are in {}", Cluster::logs(&name).display());
    let pause = under_load(&Programs { old, new }, scenario, &name).with_context(failed)?;
    println!("longest pause of writes: {} ms", pause.as_millis());
    Ok(())
}

/// Runs a scenario and returns the longest pause of writes.
fn under_load(programs: &Programs, scenario: Scenario, name: &str) -> Result<Duration> {
    let cluster = Cluster::new(&programs.old, name, false)?;
    // These scenarios choose the leader, and send requests that a client cannot retry after an election.
    let is_steady = matches!(scenario, Scenario::OldLeader | Scenario::NewLeader | Scenario::Back);
    let mut operator = Operator::found(programs, if is_steady { cluster.steady() } else { cluster })?;
    let servers = operator.cluster.addrs();
    let shared = Shared::new(COMMANDS, &servers).in_own_queues();
    let (pause, ledger) = load::run(&shared, 1, CONNECTIONS, || {
        let mut usage =
            Usage { servers: servers.clone(), states: 0, open: Vec::new(), workflows: VecDeque::new(), repairs: None };
        let pause = with_workers(&servers, &Cluster::logs(name), || {
            let pause = pause::longest_pause(&servers, || match scenario {
                Scenario::OldLeader => rolling(&mut operator, &mut usage, NODES - 1),
                Scenario::NewLeader => rolling(&mut operator, &mut usage, 0),
                Scenario::Behind => behind(&mut operator),
                Scenario::Back => back(&mut operator, &mut usage),
                Scenario::Backlog => backlog::upgrade(&mut operator),
            })?;
            usage.end().map(|()| pause)
        })?;
        shared.drain();
        wait_until_drained(servers[0], COMMANDS)?;
        Ok(pause)
    })?;
    judge(&ledger, &servers, COMMANDS)?;
    operator.check_versions()?;
    operator.check_replicas()?;
    operator.check_logs()?;
    Ok(pause)
}

/// Upgrades the nodes in their order. The node `leader` leads all shards whenever it runs.
fn rolling(operator: &mut Operator<'_>, usage: &mut Usage, leader: usize) -> Result<()> {
    operator.lead(leader)?;
    operator.back_up()?;
    usage.check()?;
    for (place, name) in NAMES.iter().enumerate() {
        operator.upgrade(place)?;
        operator.lead(leader)?;
        operator.check_versions()?;
        usage.check().with_context(|| format!("after the upgrade of {name}"))?;
    }
    Ok(())
}

/// An upgraded node takes snapshots from an old leader. The last old node takes them from an upgraded leader if it
/// reads their format. If not, it stays behind until it is upgraded.
fn behind(operator: &mut Operator<'_>) -> Result<()> {
    operator.lead(2)?;
    operator.stop(0)?;
    operator.outrun(2, 0)?;
    operator.catch_up(0, Version::New)?;
    operator.upgrade(1)?;
    // A leader that sees a member fall behind keeps the log for it on disk, so another one takes over after the stop.
    operator.lead(0)?;
    operator.stop(2)?;
    // The node that is asked must learn from the leader who is behind.
    operator.lead(1)?;
    operator.outrun(1, 2)?;
    if RELEASE.reads_new_data() {
        operator.catch_up(2, Version::Old)?;
        return operator.upgrade(2);
    }
    operator.start(2, Version::Old)?;
    wait_until("the check of the quorum to name the missing snapshot", || match operator.check_quorum(1) {
        Ok(passed) => bail!("a member is behind, but the check says {passed}"),
        Err(failed) => Ok(format!("{failed:#}").contains("waiting for a snapshot")),
    })?;
    wait_until("the leader's advice", || Ok(operator.cluster.logged(1, &format!("upgrade {}", NAMES[2]))? > 0))?;
    operator.upgrade(2)
}

/// Upgrades two nodes and returns them to the old version.
fn back(operator: &mut Operator<'_>, usage: &mut Usage) -> Result<()> {
    operator.upgrade(0)?;
    operator.upgrade(1)?;
    operator.lead(0)?;
    usage.check()?;
    operator.go_back(1)?;
    operator.go_back(0)?;
    usage.check().context("after the return to the release")
}

/// The use of a release's features in the states of one cluster.
struct Usage {
    servers: Vec<SocketAddr>,
    /// Number of states so far.
    states: usize,
    /// Batches that end after the last state.
    open: Vec<StartedBatch>,
    /// Workflows that have begun, oldest first.
    workflows: VecDeque<Workflow>,
    /// Data of the last state, which the next one repairs.
    repairs: Option<Repairs>,
}

impl Usage {
    /// Uses every feature through every node, and begins batches that outlast this state.
    fn check(&mut self) -> Result<()> {
        self.states += 1;
        let begun = Instant::now();
        for (first, plan) in [Plan::Finish, Plan::Extend, Plan::Cancel].into_iter().enumerate() {
            let clients = Clients::new(&self.servers, first, format!("{}-{first}", self.states));
            tasks::check(&clients)?;
            StartedBatch::new(&clients, "short", Plan::Finish)?.end(&clients)?;
            self.open.push(StartedBatch::new(&clients, "long", plan)?);
        }
        self.rotate_workflows()?;
        self.repairs.take().map_or_else(|| Repairs::prepare(&self.servers, 0), Ok)?.check_effects()?;
        self.repairs = Some(Repairs::prepare(&self.servers, self.states)?);
        println!("state {}: the release's features work ({:.1} s)", self.states, begun.elapsed().as_secs_f64());
        Ok(())
    }

    /// Ends the oldest workflow, and keeps one for each node. So one of the first state ends after each upgrade.
    fn rotate_workflows(&mut self) -> Result<()> {
        if let Some(oldest) = self.workflows.pop_front() {
            oldest.end(&Clients::new(&self.servers, self.states, String::new()))?;
        }
        for place in self.workflows.len()..NODES {
            let clients = Clients::new(&self.servers, self.states + place, format!("{}-{place}", self.states));
            self.workflows.push_back(Workflow::begin(&clients)?);
        }
        Ok(())
    }

    /// Ends the batches of all states.
    fn end(&self) -> Result<()> {
        self.repairs.iter().try_for_each(Repairs::check_effects)?;
        let clients = |number: usize| Clients::new(&self.servers, number, String::new());
        self.workflows.iter().enumerate().try_for_each(|(number, workflow)| workflow.end(&clients(number)))?;
        self.open.iter().enumerate().try_for_each(|(number, batch)| batch.end(&clients(number / NODES + number)))
    }
}
