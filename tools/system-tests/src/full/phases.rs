//! The course of a mix: fill, kill, fill again, drain, kill, and create tasks again. A quiet tenant works throughout.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::connections::{Connection, Servers, lock, while_progressing};
use crate::full::mix::{Delay, LONG_LEASE_SECONDS, Mix, QUEUE, Workers};
use crate::full::producers::{Producers, REFUSED_FOR};
use crate::full::quiet::Quiet;
use crate::full::workers;
use crate::ledger::{id, text};
use crate::nodes::Nodes;

/// The time between two rounds of the quiet tenant. Its finished tasks stay a small part of the data.
const ROUND_PAUSE: Duration = Duration::from_millis(300);

/// The tasks that the operator has removed.
#[derive(Clone, Copy, Debug, Default)]
struct Removed {
    purged: u64,
    cancelled: u64,
}

/// Runs a mix on servers that have started. An error has the mix, and the command that replays it.
pub(super) fn play(mix: Mix, nodes: &mut Nodes) -> Result<()> {
    println!("{mix:?}");
    play_phases(&Producers::new(Servers::new(nodes.addrs(), QUEUE), mix), nodes).inspect_err(|_| {
        let Mix { seed, node_count, disk_mib, .. } = mix;
        println!("{mix:#?}");
        println!(
            "replay: cargo xtask full --only mixes --seed {seed} --seeds 1 --nodes {node_count} --disk-mib {disk_mib}"
        );
    })
}

fn play_phases(producers: &Producers, nodes: &mut Nodes) -> Result<()> {
    let (servers, mix) = (&producers.servers, producers.mix);
    let retention = mix.has_short_retention.then_some("--retention-completed=5s");
    nodes
        .run(["queue", "policy", "set", QUEUE, "--backoff=fixed", "--backoff-base=1s"].into_iter().chain(retention))?;
    let first = producers.create_keyed(&mut servers.connection(0))?;
    servers.ledger().expected.push(id(&first)?);

    let refusal = phase("fill", nodes, servers, || workers::while_filling(producers, || producers.fill()))?;
    println!("full at {} tasks: {refusal}", producers.task_count());
    ensure!(producers.task_count() > mix.create_count(), "the empty servers refuse the first request");
    if let Delay::Waves { seconds } = mix.delay {
        phase("due", nodes, servers, || wait_until_due(servers, seconds))?;
    }
    if let Workers::Silent { lease_seconds } = mix.workers {
        let claim = || workers::claim_silently(servers, lease_seconds, producers.task_count());
        println!("silent workers claimed {} tasks", phase("silence", nodes, servers, claim)?);
    }

    restart(nodes, servers)?;
    let refusal = phase("refill", nodes, servers, || producers.fill())?;
    phase("repeat", nodes, servers, || repeat_key(producers, &first))?;
    phase("drain", nodes, servers, || {
        let removed = remove_stuck(nodes, mix, &refusal)?;
        workers::while_draining(producers, || wait_until_ended(&mut servers.connection(0), producers, removed))?;
        check_unreported(servers, removed)
    })?;

    // The results can take more space than the backlog.
    restart(nodes, servers)?;
    phase("recover", nodes, servers, || recover(nodes, producers))?;
    nodes.kill_all()?;
    servers.ledger().check_responses()
}

/// Runs `work` beside the quiet tenant, and prints its figures. A failure of that tenant fails the case only at its
/// end, so that it hides no failure of a later phase.
fn phase<T>(name: &str, nodes: &Nodes, servers: &Servers, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let watched = nodes.watch(name, servers, || {
        let (outcome, rounds) = Quiet::new(nodes, ROUND_PAUSE).beside(work);
        if let Err(error) = rounds {
            println!("{name}: {error:#}");
            servers.ledger().wrong.push(format!("phase {name}: {error:#}"));
        }
        outcome
    });
    Ok(watched?.0)
}

fn restart(nodes: &mut Nodes, servers: &Servers) -> Result<()> {
    nodes.kill_all()?;
    nodes.spawn_all()?;
    // A member with a full disk may stay behind, so this waits only until the nodes are ready.
    let wait = || servers.connections().iter_mut().try_for_each(|node| node.get("/readyz").map(drop));
    nodes.watch("restart", servers, wait).map(drop)
}

/// Waits until no task is delayed. The last wave is due within `seconds`.
fn wait_until_due(servers: &Servers, seconds: u64) -> Result<()> {
    let (mut connection, begun) = (servers.connection(0), Instant::now());
    while_progressing(|| {
        let seconds = seconds.saturating_sub(begun.elapsed().as_secs());
        Ok(match connection.counts(["delayed"])? {
            [0] => ControlFlow::Break(()),
            [left] => ControlFlow::Continue(format!("{left} delayed tasks are due within {seconds} s")),
        })
    })
}

/// Checks that each node answers the repeated key with the task `first`, between two refusals of new tasks.
fn repeat_key(producers: &Producers, first: &str) -> Result<()> {
    for mut connection in producers.servers.connections() {
        loop {
            let was_full = producers.offer_one(&mut connection)?.is_some();
            let id = producers.create_keyed(&mut connection)?;
            ensure!(id == first, "the repeated key returned task {id} instead of {first}");
            if was_full && producers.offer_one(&mut connection)?.is_some() {
                break;
            }
            // A checkpoint can make room after the servers were full.
            producers.offer_many(&mut connection)?;
        }
    }
    Ok(())
}

/// Removes the tasks that no worker can get for hours: the delayed ones as `refusal` advises, or the leased ones.
fn remove_stuck(nodes: &Nodes, mix: Mix, refusal: &str) -> Result<Removed> {
    let changed = |command: &str| -> Result<u64> {
        println!("running `{command}`");
        let printed = nodes.run_advised(command.split_whitespace().chain(["--field", "changed"]))?;
        printed.trim().parse().with_context(|| format!("`{command}` printed {printed}"))
    };
    let mut removed = Removed::default();
    if mix.delay == Delay::Day {
        let purge = advised(refusal).filter(|command| command.starts_with("codeq queue purge"));
        removed.purged = changed(&purge.with_context(|| format!("the refusal advises no purge: {refusal}"))?)?;
    } else if mix.workers == (Workers::Silent { lease_seconds: LONG_LEASE_SECONDS }) {
        removed.cancelled = changed(&format!("codeq task cancel-many {QUEUE} --state LEASED --force --rate 50000"))?;
    }
    Ok(removed)
}

/// Waits until all batches have succeeded and the queue is empty. Checks that all its tasks have ended as reported.
fn wait_until_ended(connection: &mut Connection<'_>, producers: &Producers, removed: Removed) -> Result<()> {
    let total = if producers.mix.fails { "deadTotal" } else { "completedTotal" };
    let batches = lock(&producers.batches).clone();
    let mut batches = batches.as_slice();
    while_progressing(|| {
        while let [id, later @ ..] = batches {
            let batch = connection.get(&format!("/v1/codeq/batches/{id}"))?.json()?;
            if batch["state"] == "RUNNING" {
                break;
            }
            let is_complete = batch["counts"]["completed"] == producers.mix.create_count();
            ensure!(batch["state"] == "SUCCEEDED" && is_complete, "a batch has ended as {batch}");
            batches = later;
        }
        let [ready, delayed, leased, claims, created, ended] =
            connection.counts(["ready", "delayed", "inProgress", "claimedTotal", "enqueuedTotal", total])?;
        if ready + delayed + leased > 0 || !batches.is_empty() {
            let tasks = format!("{ready} ready, {delayed} delayed and {leased} leased tasks");
            return Ok(ControlFlow::Continue(format!("{tasks} and {} batches after {claims} grants", batches.len())));
        }
        let acknowledged = producers.task_count() as u64;
        ensure!(
            ended + removed.purged + removed.cancelled == created && created >= acknowledged,
            "{acknowledged} tasks were acknowledged; the empty queue has enqueuedTotal {created} and {total} {ended}, \
             after {removed:?}"
        );
        Ok(ControlFlow::Break(()))
    })
}

/// Checks that the operator has removed the acknowledged tasks that no worker has reported.
fn check_unreported(servers: &Servers, removed: Removed) -> Result<()> {
    let ledger = servers.ledger().clone();
    let unreported = Vec::from_iter(ledger.expected.without(&ledger.delivered));
    if unreported.len() as u64 <= removed.purged + removed.cancelled {
        return Ok(());
    }
    let mut connection = servers.connection(0);
    for id in unreported.into_iter().map(text) {
        // A failing task also ends if both of its leases expire.
        let task = connection.send("GET", &format!("/v1/codeq/tasks/{id}"), "")?;
        let state = &task.json()?["state"];
        ensure!(state == "DEAD" || state == "CANCELLED", "no worker reported the acknowledged task {id}: {task}");
    }
    Ok(())
}

/// Checks that the drained servers accept tasks after at most one command, and that a cleanup empties their disks.
fn recover(nodes: &Nodes, producers: &Producers) -> Result<()> {
    let (mix, begun) = (producers.mix, Instant::now());
    let has_cancelled = mix.workers == Workers::Silent { lease_seconds: LONG_LEASE_SECONDS };
    let empties_itself = mix.has_short_retention && !(mix.fails || mix.has_idempotency_keys || has_cancelled);
    let remedy = |refusal: &str| advised(refusal).filter(|_| !empties_itself && begun.elapsed() >= REFUSED_FOR);
    if let Some(command) = wait_for_room(nodes, producers, remedy)? {
        println!("running `{command}`");
        nodes.run_advised(command.split_whitespace())?;
        wait_for_room(nodes, producers, |_| None)?;
    }
    nodes.run(["task", "cleanup", "--older-than", "0s", "--dead", "--keyed"])?;
    let used = while_progressing(|| {
        Ok(match nodes.used_mib()? {
            used if used <= mix.disk_mib / 3 => ControlFlow::Break(used),
            used => ControlFlow::Continue(format!("{used} MiB of a disk are in use after a cleanup")),
        })
    })?;
    println!("the disks emptied to at most {used} MiB");
    Ok(())
}

/// Returns the first command that a refusal advises.
fn advised(refusal: &str) -> Option<String> {
    let command = refusal.split('`').skip(1).step_by(2).find(|quoted| quoted.starts_with("codeq "))?;
    Some(command.replace("QUEUE", QUEUE))
}

/// Waits until each node accepts a request, or until `remedy` finds a command in a refusal. Returns that command.
fn wait_for_room(
    nodes: &Nodes,
    producers: &Producers,
    remedy: impl Fn(&str) -> Option<String>,
) -> Result<Option<String>> {
    for mut connection in producers.servers.connections() {
        let mut last = String::new();
        let command = while_progressing(|| {
            let Some(refusal) = producers.offer_many(&mut connection)? else { return Ok(ControlFlow::Break(None)) };
            last = refusal;
            Ok(match remedy(&last) {
                Some(command) => ControlFlow::Break(Some(command)),
                None => ControlFlow::Continue(format!("{} MiB of a disk are in use", nodes.used_mib()?)),
            })
        });
        let command = command.with_context(|| format!("the drained servers accept no tasks (\"{last}\")"))?;
        if command.is_some() {
            return Ok(command);
        }
    }
    Ok(None)
}
