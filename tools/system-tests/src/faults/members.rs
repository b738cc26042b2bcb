//! Membership changes under load: nodes lose their disks one after the other, members change at random with kills in
//! between, and leadership is transferred repeatedly.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use base::rng::SplitMix;
use harness::PATIENCE;
use serde_json::{Value, json};

use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::faults::figures::{Figures, Watch};
use crate::faults::run::{Run, calm};

/// Exit status of a node that was removed from the cluster.
const RETIRED: i32 = 7;

/// Target for the duration of a transfer under load.
const TRANSFER_AIM: Duration = Duration::from_millis(300);

/// Deletes the data of each node in turn and restarts it under its name.
pub(super) fn wipe(run: &Run) -> Result<Vec<Duration>> {
    let mut cluster = Cluster::new(run.codeq(), "wipe", false)?;
    let mut rng = run.rng();
    let took = run.under_load(&mut cluster, |cluster, _| {
        let mut took = Figures::default();
        let mut ids = BTreeSet::new();
        for round in 0..run.rounds(2, 10) {
            let place = round as usize % NODES;
            let [witness, _] = Cluster::others(place);
            cluster.wait_until_whole()?;
            calm(&mut rng);
            ids.extend(members(cluster, witness)?.into_iter().map(|member| member.id));
            cluster.kill(place)?;
            cluster.wipe(place)?;
            let begun = Instant::now();
            cluster.spawn(place)?;
            wait_until("the node to vote again", || {
                let now = members(cluster, witness)?;
                let voters = now.iter().filter(|member| member.is_voter).count();
                ensure!(voters == NODES, "expected {NODES} voters, found {voters}: {now:?}");
                Ok(cluster.view(place).is_some_and(|view| view.voter))
            })?;
            let after = begun.elapsed();
            cluster.wait_until_whole()?;
            let now = members(cluster, witness)?;
            ensure!(now.len() == NODES, "{now:?}");
            let own = now.iter().find(|member| member.name == NAMES[place]).context("the node is not a member")?;
            ensure!(ids.insert(own.id.clone()), "{} has the member id of an earlier member", NAMES[place]);
            println!(
                "round {}: deleted the data of {}, votes again after {} ms",
                round + 1,
                NAMES[place],
                after.as_millis()
            );
            took.add(after);
        }
        Ok(took)
    })?;
    println!("from the start of a node without data until it votes: {took}");
    Ok(took.into_all())
}

#[derive(Debug)]
struct Member {
    name: String,
    id: String,
    is_voter: bool,
}

/// Returns the members, as a node reports them.
fn members(cluster: &Cluster, place: usize) -> Result<Vec<Member>> {
    let nodes = cluster.ask(place, "GET", "/cluster/nodes", &Value::Null)?.json()?;
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let nodes = nodes["nodes"].as_array().context("the response has no list of members")?;
    let member =
        |node: &Value| Member { name: text(&node["name"]), id: text(&node["id"]), is_voter: node["voter"] == true };
    Ok(nodes.iter().map(member).collect())
}

/// A random membership change.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// Remove the member; it rejoins with an empty data directory.
    Remove,
    /// Demote the member and promote it again.
    Demote,
    /// Transfer leadership to the member.
    Transfer,
    /// Make the leader step down in every group.
    StepDown,
    /// Remove the member while it is down. It learns this at its next start, and rejoins with an empty data directory.
    RemoveDead,
    /// Stop another member first: the removal would cost the quorum and must be rejected.
    Risk,
}

const CHANGES: [Change; 6] =
    [Change::Remove, Change::Demote, Change::Transfer, Change::StepDown, Change::RemoveDead, Change::Risk];

/// Changes members at random, with kills in between.
pub(super) fn members_at_random(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "members", false)?;
    let mut rng = run.rng();
    let outages = run.under_load(&mut cluster, |cluster, shared| {
        let mut outages = Figures::default();
        let mut gone = BTreeSet::new();
        // Each change once, then random ones.
        let rounds = run.rounds(CHANGES.len() as u32, 100) as usize;
        for round in 0..rounds {
            cluster.wait_until_whole()?;
            calm(&mut rng);
            let change =
                CHANGES.get(round).copied().unwrap_or_else(|| CHANGES[rng.below(CHANGES.len() as u64) as usize]);
            let place = rng.below(NODES as u64) as usize;
            let mut watch = Watch::begin(shared);
            let begun = Instant::now();
            make(cluster, change, place, &mut gone).with_context(|| format!("{change:?} of {}", NAMES[place]))?;
            cluster.wait_until_whole()?;
            watch.first_after(Instant::now())?;
            let gap = watch.longest_gap(begun, Instant::now());
            let back: Vec<String> = members(cluster, 0)?.into_iter().map(|member| member.id).collect();
            ensure!(back.iter().all(|id| !gone.contains(id)), "a removed member id is a member again: {back:?}");
            println!("round {}: {change:?} of {}, longest gap {} ms", round + 1, NAMES[place], gap.as_millis());
            outages.add(gap);
        }
        Ok(outages)
    })?;
    println!("longest gap between acknowledged writes during membership changes: {outages}");
    Ok(())
}

fn make(cluster: &mut Cluster, change: Change, place: usize, gone: &mut BTreeSet<String>) -> Result<()> {
    let [other, third] = Cluster::others(place);
    let name = NAMES[place];
    match change {
        Change::Remove => {
            let id = id_of(cluster, other, name)?;
            act(cluster, other, "DELETE", &format!("/cluster/members/{name}"), &Value::Null)?;
            gone.insert(id);
            come_back(cluster, place)
        }
        Change::Demote => {
            act(cluster, other, "POST", &format!("/cluster/members/{name}/demote"), &json!({}))?;
            act(cluster, third, "POST", &format!("/cluster/members/{name}/promote"), &json!({}))
        }
        Change::Transfer => act(cluster, other, "POST", "/cluster/leader/transfer", &json!({ "to": name })),
        Change::StepDown => act(cluster, other, "POST", "/cluster/leader/step-down", &json!({ "holdMs": 500 })),
        Change::RemoveDead => {
            let id = id_of(cluster, other, name)?;
            cluster.kill(place)?;
            cluster.leader_of(&[other, third])?;
            act(cluster, other, "DELETE", &format!("/cluster/members/{name}"), &Value::Null)?;
            gone.insert(id);
            // Start the node with the data of a removed member.
            cluster.spawn(place)?;
            come_back(cluster, place)
        }
        Change::Risk => {
            cluster.kill(place)?;
            cluster.leader_of(&[other, third])?;
            wait_until("the quorum check to report the missing member", || {
                // Until the stopped member is considered dead, two of two members seem reachable.
                let check = cluster.get(other, &format!("/cluster/check/quorum?node={}", NAMES[third]))?;
                Ok(check.status == 409)
            })?;
            let refused = ask(cluster, other, "DELETE", &format!("/cluster/members/{}", NAMES[third]), &Value::Null)?;
            ensure!(
                refused.0 == 409 && refused.1["code"] == "quorum_guard",
                "expected a quorum_guard error, got {refused:?}"
            );
            cluster.spawn(place)
        }
    }
}

fn id_of(cluster: &Cluster, place: usize, name: &str) -> Result<String> {
    let members = members(cluster, place)?;
    Ok(members.into_iter().find(|member| member.name == name).with_context(|| format!("{name} is not a member"))?.id)
}

/// Checks that a removed node exits, refuses to start with its old data, and rejoins with an empty data directory.
fn come_back(cluster: &mut Cluster, place: usize) -> Result<()> {
    for _ in 0..2 {
        let (status, printed) = cluster.wait_until_ended(place)?;
        ensure!(status == Some(RETIRED), "{} exited with status {status:?}, not {RETIRED}:\n{printed}", NAMES[place]);
        cluster.spawn(place)?;
    }
    let (status, printed) = cluster.wait_until_ended(place)?;
    ensure!(status == Some(RETIRED), "{} exited with status {status:?}, not {RETIRED}:\n{printed}", NAMES[place]);
    cluster.wipe(place)?;
    cluster.spawn(place)
}

fn ask(cluster: &Cluster, place: usize, method: &str, path: &str, body: &Value) -> Result<(u16, Value)> {
    let answer = cluster.ask(place, method, path, body)?;
    Ok((answer.status, answer.json().unwrap_or_default()))
}

/// Requests an action and repeats the request while there is no leader or another change is in progress.
fn act(cluster: &Cluster, place: usize, method: &str, path: &str, body: &Value) -> Result<()> {
    let mut last = (0, Value::Null);
    let done = wait_until("an action to succeed", || {
        last = ask(cluster, place, method, path, body)?;
        // If a response was lost, the first attempt may have removed the member.
        let is_gone = method == "DELETE" && last.0 == 404;
        ensure!(last.0 == 200 || is_gone || [409, 503, 504].contains(&last.0), "unexpected response {last:?}");
        Ok(last.0 == 200 || is_gone)
    });
    done.with_context(|| format!("{method} {path} last returned {last:?}"))
}

/// Transfers leadership repeatedly. Then makes the leader step down and checks that it does not lead again too early.
/// Returns the duration of each transfer.
pub(super) fn transfers(run: &Run) -> Result<Vec<Duration>> {
    let mut cluster = Cluster::new(run.codeq(), "transfers", false)?.steady();
    let mut rng = run.rng();
    let rounds = run.rounds(20, 1000);
    let (took, gaps) = run.under_load(&mut cluster, |cluster, shared| {
        cluster.wait_until_whole()?;
        let [mut took, mut gaps] = [(); 2].map(|()| Figures::default());
        let mut leader = cluster.leader()?;
        for round in 1..=rounds {
            let to = Cluster::others(leader)[rng.below(2) as usize];
            let asked = rng.below(NODES as u64) as usize;
            let mut watch = Watch::begin(shared);
            let begun = Instant::now();
            cluster.transfer(asked, to).with_context(|| format!("round {round}"))?;
            let after = begun.elapsed();
            watch.first_after(begun)?;
            gaps.add(watch.longest_gap(begun, Instant::now()));
            took.add(after);
            if after > TRANSFER_AIM {
                println!(
                    "round {round}: transfer from {} to {} took {} ms",
                    NAMES[leader],
                    NAMES[to],
                    after.as_millis()
                );
            }
            leader = to;
            pause(&mut rng);
        }
        cluster.restart_all()?;
        stays_out(cluster)?;
        Ok((took, gaps))
    })?;
    println!("{} of {rounds} transfers took more than {} ms", took.longer_than(TRANSFER_AIM), TRANSFER_AIM.as_millis());
    println!("duration of a transfer under load: {took}");
    println!("longest gap between acknowledged writes during a transfer: {gaps}");
    Ok(took.into_all())
}

/// A random pause between two transfers, short enough to hit a leader that has just been elected.
fn pause(rng: &mut SplitMix) {
    std::thread::sleep(Duration::from_millis(rng.below(40)));
}

/// A leader that stepped down leaves the leadership to the third node, even if its successor is killed. If that node
/// lacks entries, only the former leader can win the election. It then hands over as soon as the node has caught up.
fn stays_out(cluster: &mut Cluster) -> Result<()> {
    let former = cluster.leader()?;
    act(cluster, former, "POST", "/cluster/leader/step-down", &json!({ "holdMs": 2 * PATIENCE.as_millis() }))?;
    let next = cluster.leader_of(&Cluster::others(former))?;
    cluster.kill(next)?;
    let third: Vec<usize> = (0..NODES).filter(|place| ![former, next].contains(place)).collect();
    let last = cluster.leader_of(&third).with_context(|| format!("{} has stepped down", NAMES[former]))?;
    println!("{} stepped down, killed {}, new leader {}", NAMES[former], NAMES[next], NAMES[last]);
    cluster.spawn(next)
}
