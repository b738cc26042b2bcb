//! One case. The usual course: fill, kill, fill again, repeat a key, drain, and create tasks again.

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;

use crate::connections::{Servers, while_progressing};
use crate::full::drains::Drain;
use crate::full::floods::Flood;
use crate::full::kinds::{Kind, QUEUE};
use crate::full::producers::{Producers, REFUSED_FOR};
use crate::full::workers;
use crate::ledger::id;
use crate::nodes::Nodes;

const MEMORY_BYTES: u64 = 256 << 20;

/// The command that deletes large tasks if no refusal names one.
const CLEANUP: &str = "codeq task cleanup --older-than 0s";

/// What a case does.
#[derive(Clone, Copy)]
pub(super) enum Course {
    Fill(Kind),
    Flood(Flood),
    Drain(Drain),
}

impl Course {
    pub(super) fn all() -> impl Iterator<Item = Course> {
        let fills = Kind::value_variants().iter().copied().map(Course::Fill);
        let floods = Flood::value_variants().iter().copied().map(Course::Flood);
        fills.chain(floods).chain(Drain::value_variants().iter().copied().map(Course::Drain))
    }

    pub(super) fn name(self) -> String {
        match self {
            Course::Fill(kind) => kind.name(),
            Course::Flood(flood) => flood.name(),
            Course::Drain(drain) => drain.name(),
        }
    }
}

/// A course on a number of nodes with a size of disks.
pub(super) struct Case {
    pub(super) course: Course,
    pub(super) node_count: usize,
    pub(super) disk_mib: u64,
}

impl Case {
    pub(super) fn name(&self) -> String {
        format!("{}-{}x{}MiB", self.course.name(), self.node_count, self.disk_mib)
    }

    /// Runs the case and prints its figures. After a failure, also prints the ends of the logs.
    pub(super) fn run(&self, codeq: &Path) -> Result<()> {
        let name = format!("full-{}", self.name());
        println!("-- {name}");
        let mut nodes = Nodes::new(codeq, &name, self.node_count, MEMORY_BYTES)?.on_disks(self.disk_mib << 20)?;
        nodes.options.extend((self.node_count > 1).then_some("--election-timeout=3s"));
        nodes.start()?;
        let played = match self.course {
            Course::Fill(kind) => self.play(kind, &mut nodes),
            Course::Flood(flood) => flood.play(&nodes),
            Course::Drain(drain) => drain.play(&nodes),
        };
        nodes.cluster.check_running().and(played).inspect_err(|_| nodes.print_logs())
    }

    fn play(&self, kind: Kind, nodes: &mut Nodes) -> Result<()> {
        let producers = &Producers::new(Servers::new(nodes.addrs(), QUEUE), kind, self.disk_mib);
        let servers = &producers.servers;
        if kind == Kind::Retention {
            nodes.run(["queue", "policy", "set", QUEUE, "--retention", "5s"])?;
        }
        let first = producers.create_keyed(&mut servers.connection(0))?;
        servers.ledger().expected.push(id(&first)?);

        producers.begin_waves();
        let (refusal, _) = nodes.watch("fill", servers, || producers.fill())?;
        println!("full at {} tasks: {refusal}", producers.task_count());
        ensure!(producers.task_count() > kind.create_count(), "the empty servers refuse the first request");
        if kind == Kind::Delayed {
            let (delayed, _) = nodes.watch("due", servers, || wait_until_due(servers, producers))?;
            println!("{delayed} tasks became due afterwards");
        }

        nodes.kill_all()?;
        nodes.spawn_all()?;
        // A member with a full disk may stay behind, so this waits only until the nodes are ready.
        nodes.watch("restart", servers, || {
            servers.connections().iter_mut().try_for_each(|node| node.get("/readyz").map(drop))
        })?;
        nodes.watch("refill", servers, || producers.fill())?;
        nodes.watch("repeat", servers, || repeat_key(servers, producers, &first))?;
        nodes.watch("drain", servers, || workers::drain(kind, producers))?;
        nodes.watch("recover", servers, || recover(nodes, kind, self.disk_mib, producers))?;
        nodes.kill_all()
    }
}

/// Waits until no task is delayed, and returns how many were.
fn wait_until_due(servers: &Servers, producers: &Producers) -> Result<u64> {
    let mut connection = servers.connection(0);
    let [delayed] = connection.counts(["delayed"])?;
    let due = Instant::now() + producers.end_waves();
    while_progressing(|| {
        let seconds = due.saturating_duration_since(Instant::now()).as_secs();
        Ok(match connection.counts(["delayed"])? {
            [0] => ControlFlow::Break(delayed),
            [left] => ControlFlow::Continue(format!("{left} delayed tasks are due in {seconds} s")),
        })
    })
}

/// Checks that each node answers the repeated key with the task `first`, between two refusals of new tasks.
fn repeat_key(servers: &Servers, producers: &Producers, first: &str) -> Result<()> {
    for mut connection in servers.connections() {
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

/// Checks that the drained servers accept tasks, after at most one command.
fn recover(nodes: &Nodes, kind: Kind, disk_mib: u64, producers: &Producers) -> Result<()> {
    let begun = Instant::now();
    let named = wait_for_room(nodes, producers, |refusal| {
        let command = refusal.split('`').skip(1).step_by(2).find(|quoted| quoted.starts_with("codeq "))?;
        (kind != Kind::Retention && begun.elapsed() >= REFUSED_FOR).then(|| command.to_owned())
    })?;
    let command = match named {
        Some(command) => command,
        None if kind == Kind::Large => CLEANUP.to_owned(),
        None => return Ok(()),
    };
    println!("running `{command}`");
    nodes.run_advised(command.split_whitespace())?;
    if kind == Kind::Large {
        let used = while_progressing(|| {
            Ok(match nodes.used_mib()? {
                used if used <= disk_mib / 3 => ControlFlow::Break(used),
                used => ControlFlow::Continue(format!("{used} MiB of a disk are in use after `{command}`")),
            })
        })?;
        println!("the disks emptied to at most {used} MiB");
    }
    wait_for_room(nodes, producers, |_| None).map(drop)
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
