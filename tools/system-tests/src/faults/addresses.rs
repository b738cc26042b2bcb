//! Members with wrong addresses, with addresses that work in one direction only, and with new addresses, under load.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::cluster::{Cluster, NAMES, NODES, wait_until};
use crate::faults::run::{Run, calm};

/// Runs each case in turn.
pub(super) fn addresses(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "addresses", false)?;
    let mut rng = run.rng();
    run.under_load(&mut cluster, |cluster, _| {
        for round in 1..=run.rounds(1, 10) {
            calm(&mut rng);
            wrong_address(cluster)?;
            println!("round {round}: a member that announced a wrong address stayed reachable at its old one");
            calm(&mut rng);
            one_way(cluster)?;
            println!("round {round}: an unreachable member did not count towards the quorum");
            calm(&mut rng);
            all_changed(cluster)?;
            println!("round {round}: three members with new addresses formed a quorum again");
        }
        Ok(())
    })
}

/// A member announces an address where nothing listens, but still listens at its old one. The others must reach it
/// there and keep the old address on record.
fn wrong_address(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader()?;
    let [place, _] = Cluster::others(leader);
    let (listens, announces) = cluster.peer_addrs(place);
    let wrong = cluster.free_addrs(1)?[0];
    restart_at(cluster, place, listens, wrong)?;
    cluster.wait_until_ready(place)?;
    cluster.wait_until_whole()?;
    wait_until("the leader to report the wrong address", || {
        let seen = seen(cluster, leader, place)?;
        ensure!(
            seen.address == announces.to_string(),
            "the member announced the wrong address {wrong}; expected the old one on record, found {seen:?}"
        );
        Ok(seen.alive && seen.message.contains(&wrong.to_string()))
    })?;
    restart_at(cluster, place, listens, announces)?;
    cluster.wait_until_whole()
}

/// A member reaches the others, but they cannot reach it. It must not count towards the quorum, and both sides must
/// report the address.
fn one_way(cluster: &mut Cluster) -> Result<()> {
    let leader = cluster.leader()?;
    let [place, other] = Cluster::others(leader);
    let (listens, announces) = cluster.peer_addrs(place);
    let ports = cluster.free_addrs(2)?;
    restart_at(cluster, place, ports[0], ports[1])?;
    let address = ports[1].to_string();
    for witness in [leader, other] {
        wait_until("the others to report the unreachable member and its address", || {
            let seen = seen(cluster, witness, place)?;
            Ok(!seen.alive && seen.message.contains(&address) && seen.message.contains("connects to"))
        })?;
        let check =
            cluster.ask(witness, "GET", &format!("/cluster/check/quorum?node={}", NAMES[other]), &Value::Null)?;
        ensure!(check.status == 409, "{} reports that {} may stop safely: {check}", NAMES[witness], NAMES[other]);
    }
    wait_until("the node to report its unreachable address as the reason why it is not ready", || {
        // The node may not listen yet.
        let Ok(ready) = cluster.get(place, "/readyz") else { return Ok(false) };
        Ok(ready.status == 503 && String::from_utf8_lossy(&ready.body).contains(&address))
    })?;
    restart_at(cluster, place, listens, announces)?;
    cluster.wait_until_whole()
}

/// All members restart with new addresses and a new list of members.
fn all_changed(cluster: &mut Cluster) -> Result<()> {
    let ports = cluster.free_addrs(NODES)?;
    for (place, port) in ports.iter().enumerate() {
        cluster.kill(place)?;
        cluster.set_peer_addrs(place, *port, *port);
    }
    cluster.start_all()?;
    wait_until("all new addresses to be recorded", || {
        let recorded = |place: usize| Ok(seen(cluster, 0, place)?.address == ports[place].to_string());
        (0..NODES).map(recorded).collect::<Result<Vec<bool>>>().map(|all| all.into_iter().all(|is_new| is_new))
    })
}

/// Stops a node and starts it with other peer addresses.
fn restart_at(cluster: &mut Cluster, place: usize, listens: SocketAddr, announces: SocketAddr) -> Result<()> {
    cluster.stop(place)?;
    cluster.set_peer_addrs(place, listens, announces);
    cluster.spawn(place)
}

/// How one node reports another.
#[derive(Debug)]
struct PeerView {
    alive: bool,
    address: String,
    message: String,
}

fn seen(cluster: &Cluster, witness: usize, place: usize) -> Result<PeerView> {
    let node = cluster.ask(witness, "GET", &format!("/cluster/nodes/{}", NAMES[place]), &Value::Null)?.json()?;
    let text = |value: &Value| value.as_str().map(str::to_owned).context("expected a string");
    Ok(PeerView {
        alive: node["alive"] == "alive",
        address: text(&node["raftAddr"])?,
        message: text(&node["message"])?,
    })
}
