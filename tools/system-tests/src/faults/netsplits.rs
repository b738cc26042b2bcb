//! Cuts, delays and closes connections between nodes, under load.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base::rng::SplitMix;
use serde_json::json;

use crate::cluster::links::LinkMode;
use crate::cluster::{Cluster, NAMES, NODES, STEADY_ELECTION_TIMEOUT, wait_until};
use crate::faults::figures::{Figures, Watch};
use crate::faults::run::{Run, calm};
use crate::load::Shared;

/// How long a node is isolated: long enough for connections to time out and for several elections.
const ISOLATED: Duration = Duration::from_millis(3_500);

/// Duration of other faults, in a quick run and in a full one.
const CUT: [Duration; 2] = [Duration::from_millis(800), Duration::from_secs(3)];

/// Delay in each direction.
const DELAY: Duration = Duration::from_millis(20);

/// Interval between two closings of all connections.
const ENDS_EVERY: Duration = Duration::from_millis(150);

/// Runs each network fault in turn.
pub(super) fn links(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "links", true)?.steady();
    cluster.start_all()?;
    needless_elections(&mut cluster)?;
    cluster.restart_all()?;
    let mut rng = run.rng();
    let (steps, outages) = run.under_load(&mut cluster, |cluster, shared| {
        let [mut steps, mut outages] = [(); 2].map(|()| Figures::default());
        for round in 1..=run.rounds(1, 10) {
            calm(&mut rng);
            let (step, outage) = isolated_leader(cluster, shared)?;
            println!(
                "round {round}: isolated the leader, it stepped down after {} ms, first acknowledged write of another \
                 node after {} ms",
                step.as_millis(),
                outage.as_millis()
            );
            steps.add(step);
            outages.add(outage);
            for (mode, lasts) in [(LinkMode::Held, ISOLATED), (LinkMode::Closed, ISOLATED / 2)] {
                isolated_follower(cluster, mode, lasts)?;
                println!("round {round}: isolated a follower ({mode:?}), it returned");
            }
            let cut = CUT[usize::from(!run.quick)];
            one_way(cluster, shared, cut, round)?;
            all_ways(cluster, shared, cut, &mut rng, round)?;
        }
        Ok((steps, outages))
    })?;
    println!("from the isolation of the leader until it stepped down: {steps}");
    println!("from the isolation of the leader to the first acknowledged write of another node: {outages}");
    Ok(())
}

/// Returning nodes and slow links must cause no election. Each fault outlasts the election timeout. There is no load,
/// so the log of a returning follower is complete enough to win.
fn needless_elections(cluster: &mut Cluster) -> Result<()> {
    let open = |cluster: &mut Cluster| cluster.links().map(|links| links.set_all(LinkMode::Open));
    let former = cluster.leader()?;
    isolate(cluster, former)?;
    check_refuses(cluster, former)?;
    cluster.leader_of(&Cluster::others(former))?;
    cluster.without_election("the return of an isolated leader", open)?;
    for mode in [LinkMode::Held, LinkMode::Closed] {
        cluster.without_election(&format!("the return of an isolated follower ({mode:?})"), |cluster| {
            cluster.links()?.set_around(former, mode);
            wait_until("the follower to campaign", || {
                Ok(cluster.view(former).is_some_and(|view| view.role != "follower"))
            })?;
            open(cluster)
        })?;
    }
    cluster.without_election("a delay of all connections", |cluster| {
        cluster.links()?.set_all(LinkMode::Delayed(10 * DELAY));
        std::thread::sleep(2 * STEADY_ELECTION_TIMEOUT);
        open(cluster)
    })
}

/// Isolates the leader, and waits until it steps down.
fn isolate(cluster: &Cluster, leader: usize) -> Result<()> {
    cluster.links()?.set_around(leader, LinkMode::Held);
    wait_until("the isolated leader to step down", || {
        Ok(cluster.view(leader).is_some_and(|view| view.role != "leader"))
    })
}

/// Checks that an isolated former leader refuses writes and is not ready.
fn check_refuses(cluster: &Cluster, leader: usize) -> Result<()> {
    let answer =
        cluster.post(leader, "/v1/codeq/tasks", &json!({ "command": "load-0", "payload": { "number": 0 } }))?;
    let body = answer.json()?;
    let says = body["code"].as_str().unwrap_or_default();
    ensure!(
        answer.status == 503 && body["definite"] == true && matches!(says, "no_leader" | "isolated"),
        "{} is isolated and must reject a creation with no_leader or isolated; it returned {answer}",
        NAMES[leader]
    );
    let ready = cluster.get(leader, "/readyz")?;
    ensure!(ready.status == 503, "{} is isolated but reports ready: {ready}", NAMES[leader]);
    Ok(())
}

/// An isolated leader must step down and report it, while the other nodes elect a new one.
fn isolated_leader(cluster: &Cluster, shared: &Shared) -> Result<(Duration, Duration)> {
    cluster.wait_until_whole()?;
    let leader = cluster.leader()?;
    let mut watch = Watch::begin(shared);
    let isolated = Instant::now();
    isolate(cluster, leader)?;
    let step = isolated.elapsed();
    // If a stall has cost the node its leadership just before, it still waits for its successor.
    wait_until("the isolated node to report it", || Ok(cluster.get(leader, "/readyz")?.status == 503))?;
    check_refuses(cluster, leader)?;
    // The load has left the isolated node, so any acknowledged write is from the others.
    let outage = watch.first_after(isolated)?;
    std::thread::sleep(ISOLATED.saturating_sub(isolated.elapsed()));
    cluster.leader_of(&Cluster::others(leader))?;
    cluster.links()?.set_all(LinkMode::Open);
    cluster.wait_until_whole()?;
    Ok((step, outage))
}

/// An isolated follower must not increase its term.
fn isolated_follower(cluster: &Cluster, mode: LinkMode, lasts: Duration) -> Result<()> {
    let leader = cluster.leader()?;
    let follower = Cluster::others(leader)[0];
    cluster.links()?.set_around(follower, mode);
    let term = cluster.term()?;
    std::thread::sleep(lasts);
    let alone = cluster.view(follower).context("the isolated node does not respond")?;
    // A stall of the machine can begin an election just before the isolation. Without pre-votes, the follower would
    // begin one after each timeout.
    ensure!(
        alone.term <= term + 1,
        "{} is isolated and increased its term from {term} to {}",
        NAMES[follower],
        alone.term
    );
    cluster.links()?.set_all(LinkMode::Open);
    cluster.wait_until_whole()
}

/// Cuts each direction between the leader and its followers separately. Writes must continue each time.
fn one_way(cluster: &Cluster, shared: &Shared, lasts: Duration, round: u32) -> Result<()> {
    type Cut = (&'static str, fn([usize; NODES]) -> Vec<(usize, usize)>);
    let cuts: [Cut; 4] = [
        ("leader to one follower cut", |[leader, first, _]| vec![(leader, first)]),
        ("one follower to leader cut", |[leader, first, _]| vec![(first, leader)]),
        ("leader to both followers cut", |[leader, first, second]| vec![(leader, first), (leader, second)]),
        ("both followers to leader cut", |[leader, first, second]| vec![(first, leader), (second, leader)]),
    ];
    for (what, modes) in cuts {
        let leader = cluster.leader()?;
        let term = cluster.view(leader).context("the leader does not respond")?.term;
        let [first, second] = Cluster::others(leader);
        let cut = Instant::now();
        for (from, to) in modes([leader, first, second]) {
            cluster.links()?.set(from, to, LinkMode::Held);
        }
        let mut watch = Watch::begin(shared);
        let write = watch.first_after(cut)?;
        std::thread::sleep(lasts.saturating_sub(cut.elapsed()));
        let gap = watch.longest_gap(cut, Instant::now());
        cluster.links()?.set_all(LinkMode::Open);
        cluster.wait_until_whole()?;
        let next = cluster.leader()?;
        let after = cluster.view(next).context("the leader does not respond")?.term;
        println!(
            "round {round}: {what}: first acknowledged write after {} ms, longest gap {} ms, term {term} to {after}",
            write.as_millis(),
            gap.as_millis()
        );
    }
    Ok(())
}

/// Delays all directions, then closes all connections repeatedly.
fn all_ways(cluster: &Cluster, shared: &Shared, lasts: Duration, rng: &mut SplitMix, round: u32) -> Result<()> {
    let links = cluster.links()?;
    let mut watch = Watch::begin(shared);
    let begun = Instant::now();
    links.set_all(LinkMode::Delayed(DELAY));
    std::thread::sleep(lasts);
    let slow = watch.rate(begun, Instant::now());
    links.set_all(LinkMode::Open);
    cluster.wait_until_whole()?;

    let begun = Instant::now();
    while begun.elapsed() < lasts {
        let from = rng.below(NODES as u64) as usize;
        let to = (from + 1) % NODES;
        links.set(from, to, LinkMode::Closed);
        std::thread::sleep(ENDS_EVERY / 3);
        links.set(from, to, LinkMode::Open);
        std::thread::sleep(ENDS_EVERY * 2 / 3);
    }
    let breaking = watch.rate(begun, Instant::now());
    cluster.wait_until_whole()?;
    println!(
        "round {round}: {} ms delay in each direction, {slow:.0} writes/s; connections closed every {} ms, \
         {breaking:.0} writes/s",
        DELAY.as_millis(),
        ENDS_EVERY.as_millis()
    );
    Ok(())
}
