//! Starts three new nodes in random order and at random times, and kills some of them before they form a cluster.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use base::rng::SplitMix;
use serde_json::Value;

use crate::cluster::{Cluster, NODES};
use crate::faults::figures::Figures;
use crate::faults::run::Run;

/// Kills before the cluster forms.
const KILLS: u32 = 4;

/// Maximum delay between two starts, and between a start and a kill, in milliseconds.
const DELAY_MS: u64 = 250;

/// Forms clusters, first without kills, then with kills.
pub(super) fn starts(run: &Run) -> Result<()> {
    let mut rng = run.rng();
    for kills in [0, KILLS] {
        let mut took = Figures::default();
        for _ in 0..run.rounds(3, 100) {
            took.add(found(run, &mut rng, kills)?);
        }
        println!("from the last start until three nodes vote, after {kills} kills: {took}");
    }
    Ok(())
}

fn found(run: &Run, rng: &mut SplitMix, kills: u32) -> Result<Duration> {
    let mut cluster = Cluster::new(run.codeq(), "starts", false)?.with_defaults();
    let first = rng.below(NODES as u64) as usize;
    let [second, third] = Cluster::others(first);
    for place in if rng.one_in(2) { [first, second, third] } else { [first, third, second] } {
        rest(rng);
        cluster.spawn(place)?;
    }
    for _ in 0..kills {
        let place = rng.below(NODES as u64) as usize;
        rest(rng);
        cluster.kill(place)?;
        rest(rng);
        cluster.spawn(place)?;
    }
    let begun = Instant::now();
    cluster.wait_until_whole()?;
    let took = begun.elapsed();
    let ids = (0..NODES)
        .map(|place| Ok(cluster.ask(place, "GET", "/cluster/nodes", &Value::Null)?.json()?["clusterId"].clone()));
    let ids = ids.collect::<Result<Vec<Value>>>()?;
    ensure!(
        ids[0].is_string() && ids.iter().all(|id| *id == ids[0]),
        "the nodes formed more than one cluster: {ids:?}"
    );
    Ok(took)
}

fn rest(rng: &mut SplitMix) {
    std::thread::sleep(Duration::from_millis(rng.below(DELAY_MS)));
}
