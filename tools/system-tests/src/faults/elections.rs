//! Kills the leader, stops the leader, and restarts every node in turn.

use std::time::{Duration, Instant};

use anyhow::Result;

use crate::cluster::{Cluster, NAMES, NODES};
use crate::faults::figures::{Figures, Watch};
use crate::faults::run::{Run, calm};

/// Time to watch the load after a stop, so that it includes the retries of rejected requests.
const AFTER_STOP: Duration = Duration::from_millis(300);

/// Kills the leader with SIGKILL. Returns the longest gap between acknowledged writes to a queue, for each round.
pub(super) fn kill_leader(run: &Run, scenario: &str, options: &[(&str, &str)]) -> Result<Vec<Duration>> {
    let mut cluster = Cluster::new(run.codeq(), scenario, false)?;
    for (flag, value) in options {
        cluster.option(flag, value);
    }
    let mut rng = run.rng();
    let outages = run.under_load(&mut cluster, |cluster, shared| {
        let mut outages = Figures::default();
        for round in 1..=run.rounds(2, 100) {
            cluster.wait_until_whole()?;
            calm(&mut rng);
            let leader = cluster.leader()?;
            let mut watch = Watch::begin(shared);
            let killed = Instant::now();
            cluster.kill(leader)?;
            watch.first_after(killed)?;
            let next = cluster.leader_of(&Cluster::others(leader))?;
            std::thread::sleep(AFTER_STOP);
            let outage = watch.longest_gap_of_a_queue(killed, Instant::now());
            cluster.spawn(leader)?;
            cluster.wait_until_ready(leader)?;
            println!(
                "round {round}: killed {}, longest gap {} ms, new leader {}",
                NAMES[leader],
                outage.as_millis(),
                NAMES[next]
            );
            outages.add(outage);
        }
        Ok(outages)
    })?;
    println!("longest gap between acknowledged writes, after SIGKILL of the leader: {outages}");
    Ok(outages.into_all())
}

/// Stops the leader with SIGTERM. Returns the longest gap between acknowledged writes for each round.
pub(super) fn stop_leader(run: &Run) -> Result<Vec<Duration>> {
    let mut cluster = Cluster::new(run.codeq(), "stop-leader", false)?;
    let mut rng = run.rng();
    let (before, gaps, returns) = run.under_load(&mut cluster, |cluster, shared| {
        let [mut before, mut gaps, mut returns] = [(); 3].map(|()| Figures::default());
        for round in 1..=run.rounds(1, 50) {
            cluster.wait_until_whole()?;
            let mut watch = Watch::begin(shared);
            let calm_begun = Instant::now();
            calm(&mut rng);
            let leader = cluster.leader()?;
            let stopped = Instant::now();
            before.add(watch.longest_gap(calm_begun, stopped));
            let gap = stop(cluster, leader, &mut watch)?;
            let begun = Instant::now();
            cluster.spawn(leader)?;
            cluster.wait_until_ready(leader)?;
            cluster.wait_until_whole()?;
            let back = watch.longest_gap(begun, Instant::now());
            println!(
                "round {round}: stopped {}, longest gap {} ms; {} ms when it restarted",
                NAMES[leader],
                gap.as_millis(),
                back.as_millis()
            );
            gaps.add(gap);
            returns.add(back);
        }
        Ok((before, gaps, returns))
    })?;
    println!("longest gap between acknowledged writes, without a fault: {before}");
    println!("longest gap between acknowledged writes, after SIGTERM of the leader: {gaps}");
    println!("longest gap between acknowledged writes, after its restart: {returns}");
    Ok(gaps.into_all())
}

/// Stops and restarts each node in turn with SIGTERM, the leader last.
pub(super) fn rolling(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "rolling", false)?;
    let (gaps, took) = run.under_load(&mut cluster, |cluster, shared| {
        let [mut gaps, mut took] = [(); 2].map(|()| Figures::default());
        for round in 1..=run.rounds(1, 20) {
            let leader = cluster.leader()?;
            let mut watch = Watch::begin(shared);
            let begun = Instant::now();
            let [first, second] = Cluster::others(leader);
            let order: [usize; NODES] = [first, second, leader];
            for place in order {
                stop(cluster, place, &mut watch)?;
                cluster.spawn(place)?;
                cluster.wait_until_ready(place)?;
                cluster.wait_until_whole()?;
            }
            let gap = watch.longest_gap(begun, Instant::now());
            println!(
                "round {round}: restarted all nodes in {:.1} s, longest gap {} ms",
                begun.elapsed().as_secs_f64(),
                gap.as_millis()
            );
            gaps.add(gap);
            took.add(begun.elapsed());
        }
        Ok((gaps, took))
    })?;
    println!("longest gap between acknowledged writes during a rolling restart: {gaps}");
    println!("duration of a rolling restart: {took}");
    Ok(())
}

/// Stops a node. Returns the longest gap between acknowledged writes during the stop.
fn stop(cluster: &mut Cluster, place: usize, watch: &mut Watch<'_>) -> Result<Duration> {
    let stopped = Instant::now();
    cluster.stop(place)?;
    std::thread::sleep(AFTER_STOP);
    Ok(watch.longest_gap(stopped, Instant::now()))
}
