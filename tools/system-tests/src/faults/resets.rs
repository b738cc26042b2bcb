//! Breaks connections while all nodes live. Single resets must cause no election, and a leader that loses all its
//! connections must stop claiming to lead before its successor begins.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use base::rng::SplitMix;

use crate::cluster::links::LinkMode;
use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::faults::figures::Watch;
use crate::faults::run::Run;
use crate::faults::samples::Samples;
use crate::load::Shared;

/// Interval between two resets.
const RESET_EVERY: Duration = Duration::from_millis(30);

pub(super) fn resets(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "resets", true)?.steady();
    cluster.start_all()?;
    let former = cluster.leader()?;
    cluster.links()?.set_around(former, LinkMode::Closed);
    cluster.leader_of(&Cluster::others(former))?;
    cluster.without_election("the return of a closed leader", |cluster| {
        cluster.links().map(|links| links.set_all(LinkMode::Open))
    })?;
    let samples = Samples::default();
    run.under_load(&mut cluster, |cluster, shared| {
        single_resets(cluster, shared, run.rounds(50, 1_000), &mut run.rng())?;
        cluster.restart_all()?;
        let turns = if run.quick { 1 } else { 20 };
        samples.of_leaders_during(&cluster.addrs(), || {
            (0..turns).try_for_each(|_| closed_leader(cluster, shared, &samples))
        })
    })?;
    samples.judge().map(drop)
}

fn single_resets(cluster: &Cluster, shared: &Shared, count: u32, rng: &mut SplitMix) -> Result<()> {
    let links = cluster.links()?;
    let before = cluster.term()?;
    let mut watch = Watch::begin(shared);
    let begun = Instant::now();
    for _ in 0..count {
        let from = rng.below(NODES as u64) as usize;
        let to = Cluster::others(from)[rng.below(2) as usize];
        wait_until("a node to connect again", || Ok(links.reset(from, to)))?;
        std::thread::sleep(RESET_EVERY);
    }
    let gap = watch.longest_gap(begun, Instant::now());
    cluster.wait_until_whole()?;
    let after = cluster.term()?;
    ensure!(after == before, "{count} resets of single connections raised the term from {before} to {after}");
    println!("{count} resets of single connections: no election, longest gap {} ms", gap.as_millis());
    Ok(())
}

/// Closes the leader's connections and refuses new ones, as a firewall does.
fn closed_leader(cluster: &Cluster, shared: &Shared, samples: &Samples) -> Result<()> {
    let term = cluster.term()?;
    let leader = samples.claiming_leader(cluster, &[0, 1, 2])?;
    let mut watch = Watch::begin(shared);
    let closed = Instant::now();
    cluster.links()?.set_around(leader, LinkMode::Closed);
    let others = Cluster::others(leader);
    cluster.leader_of(&others)?;
    let elected = closed.elapsed();
    watch.first_after(closed)?;
    let next = samples.claiming_leader(cluster, &others)?;
    samples.judge_succession(leader, next, closed)?;
    cluster.links()?.set_all(LinkMode::Open);
    cluster.wait_until_whole()?;
    samples.judge_return(cluster, term, [leader, next], closed)?;
    println!("closed the connections of {}: {} leads after {} ms", NAMES[leader], NAMES[next], elected.as_millis());
    Ok(())
}
