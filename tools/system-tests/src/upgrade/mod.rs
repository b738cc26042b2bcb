//! Upgrades clusters of the released programs node by node under load, as `docs/upgrade.md` says.
//!
//! Each scenario checks that no acknowledged operation is lost, that no request of a retrying client fails, and that
//! the replicas agree at the end. It prints the longest pause of writes.
//!
//! Reading order: `releases` (the old programs), `operator` (the commands), `requests` (what must keep
//! working), `workflow` (what must finish), `new_features` (what must wait for 0.4), `backlog`, `pause`.

mod backlog;
mod new_features;
mod operator;
mod pause;
mod releases;
mod requests;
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
use crate::features::tasks::{self, Features};
use crate::load::verdict::{judge, wait_until_drained};
use crate::load::{self, Shared};
use crate::upgrade::new_features::NewFeatures;
use crate::upgrade::operator::{Operator, Programs, Version, shorten_log};
pub use crate::upgrade::releases::{RELEASES, Release};
use crate::upgrade::workflow::Workflow;
use crate::variables;

/// An upgrade scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// Upgrade the leader last, and use the release's features after each node.
    OldLeader,
    /// Upgrade the leader first, let it lead again, and use the release's features after each node.
    NewLeader,
    /// Let nodes of both versions miss more than the log retains, and check the gates.
    Behind,
    /// Upgrade two nodes, then return both to the release while an upgraded node leads.
    Back,
    /// Upgrade with a long queue, which must leave memory exactly if all members support that.
    Backlog,
    /// Upgrade one node of a release that is too old and return it. Upgrade it again, then restart all nodes upgraded.
    Refused,
}

impl Release {
    /// Returns the scenarios that apply to the release.
    pub fn scenarios(&self) -> &'static [Scenario] {
        if self.features >= Features::LongTasks {
            &[Scenario::OldLeader, Scenario::NewLeader, Scenario::Behind, Scenario::Back, Scenario::Backlog]
        } else if self.rolls {
            &[Scenario::OldLeader, Scenario::NewLeader, Scenario::Behind, Scenario::Back]
        } else {
            &[Scenario::Refused]
        }
    }
}

/// Connections and queues of the load.
const CONNECTIONS: u16 = 3;
const COMMANDS: u64 = 6;

/// Runs a scenario from the release `version` to the program under test.
///
/// # Errors
/// Fails if a program is missing or a check fails.
pub fn test(version: &str, scenario: Scenario) -> Result<()> {
    let release =
        RELEASES.into_iter().find(|release| release.version == version).context("there is no such release")?;
    let new = variables::program()?;
    let old = release.program(variables::read::<PathBuf>(variables::RELEASED)?.as_deref());
    ensure!(old.exists(), "{} is missing; `cargo xtask upgrade --from {version}` builds it", old.display());
    let value = scenario.to_possible_value().context("every scenario has a name")?;
    let name = format!("upgrade-{version}-{}", value.get_name());
    let failed = || format!("{name} failed; the nodes' logs are in {}", Cluster::logs(&name).display());
    let pause = under_load(&Programs { release, old, new }, scenario, &name).with_context(failed)?;
    println!("longest pause of writes: {} ms", pause.as_millis());
    Ok(())
}

/// Runs a scenario and returns the longest pause of writes.
fn under_load(programs: &Programs, scenario: Scenario, name: &str) -> Result<Duration> {
    let mut operator = Operator::found(programs, prepare(programs, scenario, name)?)?;
    let servers = operator.cluster.addrs();
    let shared = Shared::new(COMMANDS, &servers).in_own_queues();
    let (pause, ledger) = load::run(&shared, 1, CONNECTIONS, || {
        let mut usage = Usage {
            release: programs.release,
            servers: servers.clone(),
            states: 0,
            open: Vec::new(),
            workflows: VecDeque::new(),
            prepared: None,
        };
        let pause = pause::longest_pause(&servers, || match scenario {
            Scenario::OldLeader => rolling(&mut operator, &mut usage, NODES - 1),
            Scenario::NewLeader => rolling(&mut operator, &mut usage, 0),
            Scenario::Behind => behind(&mut operator, programs.release),
            Scenario::Back => back(&mut operator, &mut usage),
            Scenario::Backlog => backlog::upgrade(&mut operator, programs.release),
            Scenario::Refused => refused(&mut operator, &mut usage),
        })?;
        usage.end()?;
        shared.drain();
        wait_until_drained(servers[0], COMMANDS)?;
        Ok(pause)
    })?;
    judge(&ledger, &servers, COMMANDS)?;
    operator.check_versions()?;
    operator.check_replicas()?;
    // A release that is too old cannot decode the health report that it receives before its refusal.
    for (place, name) in NAMES.iter().enumerate().filter(|_| programs.release.rolls) {
        let undecoded =
            operator.cluster.logged(place, "invalid message")? + operator.cluster.logged(place, "invalid frame")?;
        ensure!(undecoded == 0, "{name} could not decode {undecoded} messages of its peers");
    }
    Ok(pause)
}

/// Returns the cluster of a scenario, before its start.
fn prepare(programs: &Programs, scenario: Scenario, name: &str) -> Result<Cluster> {
    let mut cluster = Cluster::new(&programs.old, name, false)?;
    // A leader of 0.4.0 can restart a large snapshot without end; see `docs/upgrade.md`.
    if scenario != Scenario::Backlog {
        shorten_log(&mut cluster);
    }
    // These scenarios choose the leader, and send requests that a client cannot retry after an election.
    let is_steady = matches!(scenario, Scenario::OldLeader | Scenario::NewLeader | Scenario::Back);
    Ok(if is_steady { cluster.steady() } else { cluster })
}

/// Upgrades the nodes in their order. The node `leader` leads all shards whenever it runs.
fn rolling(operator: &mut Operator<'_>, usage: &mut Usage, leader: usize) -> Result<()> {
    operator.lead(leader)?;
    operator.back_up()?;
    usage.check()?;
    let must_wait = usage.release.features == Features::LongTasks;
    let new_features = must_wait.then(|| NewFeatures::prepare(&usage.servers, 0)).transpose()?;
    for (place, name) in NAMES.iter().enumerate() {
        operator.upgrade(place)?;
        operator.lead(leader)?;
        if place < leader && usage.release.features >= Features::LongTasks {
            requests::check_empty_purge(usage.servers[place], &format!("purge-{name}"))?;
        }
        operator.check_versions()?;
        usage.check().with_context(|| format!("after the upgrade of {name}"))?;
        if place < NODES - 1 {
            requests::check_warnings(usage.release, usage.servers[place], &format!("warnings-{name}"))?;
            new_features.iter().try_for_each(|features| features.check_mixed(usage.servers[place]))?;
        }
    }
    new_features.iter().try_for_each(NewFeatures::check_upgraded)
}

/// An upgraded node takes snapshots from an old leader. The last old node takes them from an upgraded leader if it
/// reads their format. If not, it holds the gates shut until it is upgraded.
fn behind(operator: &mut Operator<'_>, release: Release) -> Result<()> {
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
    if release.reads_new_data() {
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

/// Takes both ways out of a direct upgrade from a release that is too old.
fn refused(operator: &mut Operator<'_>, usage: &mut Usage) -> Result<()> {
    operator.back_up()?;
    operator.lead(0)?;
    operator.upgrade_refused(0)?;
    operator.cluster.stop(0)?;
    operator.start_old_again(0)?;
    usage.check().context("after the return to the release")?;
    operator.upgrade_refused(0)?;
    (0..NODES).try_for_each(|place| operator.cluster.stop(place))?;
    (0..NODES).try_for_each(|place| operator.start(place, Version::New))?;
    (0..NODES).try_for_each(|place| operator.wait_for(place))?;
    usage.check().context("after the restart of all nodes")
}

/// The use of a release's features in the states of one cluster.
struct Usage {
    release: Release,
    servers: Vec<SocketAddr>,
    /// Number of states so far.
    states: usize,
    /// Batches that end after the last state.
    open: Vec<StartedBatch>,
    /// Workflows that have begun, oldest first.
    workflows: VecDeque<Workflow>,
    /// Data of the last state for the features of version 0.5, if the release has them.
    prepared: Option<NewFeatures>,
}

impl Usage {
    /// Uses every feature through every node, and begins batches that outlast this state.
    fn check(&mut self) -> Result<()> {
        self.states += 1;
        let begun = Instant::now();
        for (first, plan) in [Plan::Finish, Plan::Extend, Plan::Cancel].into_iter().enumerate() {
            let clients = Clients::new(&self.servers, first, format!("{}-{first}", self.states));
            tasks::check(self.release.features, &clients)?;
            if self.release.features >= Features::TaskOptions {
                StartedBatch::new(&clients, "short", Plan::Finish)?.end(&clients)?;
                self.open.push(StartedBatch::new(&clients, "long", plan)?);
            } else {
                requests::free_form_annotations(&clients)?;
            }
        }
        if self.release.features >= Features::LongTasks {
            self.rotate_workflows()?;
        }
        if self.release.features >= Features::Reruns {
            let earlier = self.prepared.take().map_or_else(|| NewFeatures::prepare(&self.servers, 0), Ok)?;
            earlier.check_effects()?;
            self.prepared = Some(NewFeatures::prepare(&self.servers, self.states)?);
        }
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
        self.prepared.iter().try_for_each(NewFeatures::check_effects)?;
        let clients = |number: usize| Clients::new(&self.servers, number, String::new());
        self.workflows.iter().enumerate().try_for_each(|(number, workflow)| workflow.end(&clients(number)))?;
        self.open.iter().enumerate().try_for_each(|(number, batch)| batch.end(&clients(number / NODES + number)))
    }
}
