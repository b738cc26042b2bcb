//! Compares codeq with other task queues: their rates on one node and on three, and the cost of waiting tasks.
//! `bench/peers/README.md` describes the method.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use crate::bench::load::{median, thousands};
use crate::bench::setup::{Bench, note};
use crate::programs::install;
use crate::repository::output;

pub(super) const REDIS: (&str, &str) = ("redis-server --version", "redis-server");

/// The programs that the comparison starts, as a test and Debian's packages. NATS is built with the load generator.
const NEEDS: &[(&str, &str)] = &[
    ("go version", "golang-go"),
    REDIS,
    ("command -v beanstalkd", "beanstalkd"),
    ("test -x /usr/lib/rabbitmq/bin/rabbitmq-server", "rabbitmq-server"),
];

/// The other systems, each with a command that prints its version, in the folder of the load generator.
const VERSIONS: [(&str, &str); 4] = [
    ("Redis", "redis-server --version"),
    ("beanstalkd", "beanstalkd -v"),
    ("NATS", "./nats-server --version"),
    ("RabbitMQ", "ls -d /usr/lib/rabbitmq/lib/rabbitmq_server-*"),
];

/// The systems whose rates are divided, with their number of nodes and the title of the row.
const RATIOS: [(&str, &str, u8, &str); 4] = [
    ("codeq-go", "asynq", 1, "Go SDK ÷ asynq, one node"),
    ("codeq", "asynq", 1, "HTTP, one task in a request ÷ asynq, one node"),
    ("codeq-sdk", "redis-streams-batch", 1, "Rust SDK ÷ Redis Streams in batches, one node"),
    ("codeq-sdk", "nats-async", 3, "Rust SDK ÷ NATS JetStream, asynchronous, three nodes"),
];

const ROUNDS: usize = 5;

/// Length of a run in seconds, without its warm-up.
const SECONDS: u32 = 3;

/// A system with one way to use it: a row of the comparison.
struct System {
    /// Its name for the load generator.
    name: &'static str,
    title: &'static str,
    /// Tasks that a producer sends before it waits.
    at_once: &'static str,
    /// The numbers of nodes with which it runs.
    nodes: &'static [u8],
}

const SYSTEMS: [System; 12] = [
    System { name: "codeq-go", title: "codeq, Go SDK", at_once: "1", nodes: &[1, 3] },
    System { name: "codeq", title: "codeq, HTTP", at_once: "1", nodes: &[1, 3] },
    System { name: "asynq", title: "asynq on Redis", at_once: "1", nodes: &[1] },
    System { name: "redis-streams", title: "Redis Streams", at_once: "1", nodes: &[1] },
    System { name: "beanstalkd", title: "beanstalkd", at_once: "1", nodes: &[1] },
    System { name: "codeq-streams", title: "codeq, gRPC streams", at_once: "100", nodes: &[1, 3] },
    System { name: "codeq-sdk", title: "codeq, Rust SDK, 100 tasks in a call", at_once: "up to 256", nodes: &[1, 3] },
    System {
        name: "codeq-sdk-single",
        title: "codeq, Rust SDK, a call for each task",
        at_once: "up to 256",
        nodes: &[1, 3],
    },
    System { name: "redis-streams-batch", title: "Redis Streams", at_once: "100", nodes: &[1] },
    System { name: "nats-async", title: "NATS JetStream, asynchronous", at_once: "100", nodes: &[3] },
    System { name: "nats-batch", title: "NATS JetStream, atomic batches", at_once: "100", nodes: &[3] },
    System { name: "rabbitmq-batch", title: "RabbitMQ, quorum queue", at_once: "100", nodes: &[3] },
];

/// What `peers --json` prints.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report<T = Run> {
    fsync_ms: f64,
    results: BTreeMap<String, Vec<T>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Run {
    /// Cycles per second.
    cycles: f64,
    /// Median time in milliseconds until a producer has its acknowledgements. 0 if the client does not measure it.
    p50: f64,
    /// Lost or repeated tasks, and errors. Empty if the run is valid.
    wrong: String,
}

/// A run of `peers --waiting`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WaitingRun {
    #[serde(rename = "MiB")]
    mib: f64,
    #[serde(rename = "StartMiB")]
    start_mib: f64,
    start_seconds: f64,
    #[serde(rename = "StartCPU")]
    start_cpu: f64,
    wrong: String,
}

/// All runs, by system and number of nodes.
#[derive(Default)]
struct Runs(BTreeMap<(String, u8), Vec<Run>>);

/// Returns the number of rounds, and the seconds of a run.
fn length(bench: &Bench) -> (usize, u32) {
    if bench.quick { (1, 1) } else { (ROUNDS, SECONDS) }
}

/// Runs systems in turn, on one node and on three, so that a change in the machine's speed affects all of them. Returns
/// the time of a sync too, in milliseconds.
fn measure(bench: &Bench) -> Result<(Runs, f64)> {
    let folder = build(bench)?;
    let (rounds, seconds) = length(bench);
    let mut runs = Runs::default();
    let mut fsyncs = Vec::new();
    for round in 1..=rounds {
        for nodes in [1, 3] {
            note(&format!("peers: round {round}, {nodes} node(s)"));
            let chosen = SYSTEMS.iter().filter(|system| system.nodes.contains(&nodes));
            let names: Vec<&str> = chosen.map(|system| system.name).collect();
            let mut command = Command::new(folder.join("peers"));
            command.args(["--json", "--rounds=1", &format!("--nodes={nodes}"), &format!("--seconds={seconds}")]);
            command.args(["--systems", &names.join(",")]).arg("--dir").arg(&folder).arg("--codeq").arg(&bench.codeq);
            let report: Report = serde_json::from_str(&output(&mut command)?).context("peers does not print JSON")?;
            fsyncs.push(report.fsync_ms);
            runs.add(nodes, report)?;
        }
    }
    Ok((runs, median(fsyncs)))
}

/// Runs all systems.
pub(super) fn peers(bench: &Bench) -> Result<String> {
    install(NEEDS)?;
    let ((rounds, seconds), (runs, fsync_ms)) = (length(bench), measure(bench)?);
    Ok(format!(
        "### Other task queues\n\n\
         Cycles per second: medians of {rounds} runs of {seconds} s. A sync takes {fsync_ms:.2} ms.\n{}.\n\n{}\n{}\n\
         ### The cost of three nodes\n\n\
         The same runs. The three nodes share the cores and the disk, and have no network between them.\n\
         The time to create is the median wait of a producer under this full load.\n\n{}",
        versions(bench, &VERSIONS)?,
        runs.comparison()?,
        runs.ratios()?,
        runs.cost_of_three()?,
    ))
}

/// Fills one server of each system with `tasks`, and restarts it.
pub(super) fn waiting(bench: &Bench, tasks: u64) -> Result<String> {
    install(&NEEDS[..2])?;
    let folder = build(bench)?;
    let mut rows = String::new();
    let systems =
        [("codeq-batch", "codeq"), ("redis-streams-batch", "Redis Streams"), ("nats-async", "NATS JetStream")];
    for (name, title) in systems {
        note(&format!("waiting: {title}"));
        let mut command = Command::new(folder.join("peers"));
        command.args(["--json", "--rounds=1", "--durability=buffered", "--systems", name]);
        command.arg(format!("--waiting={tasks}")).arg("--dir").arg(&folder).arg("--codeq").arg(&bench.codeq);
        // By default, the caches grow with the memory of the machine.
        command.env("CODEQ_MEMORY_BUDGET", "256MiB").stderr(Stdio::inherit());
        let report: Report<WaitingRun> =
            serde_json::from_str(&output(&mut command)?).context("peers prints no JSON")?;
        let WaitingRun { mib, start_mib, start_seconds, start_cpu, wrong } =
            report.results.into_values().flatten().next().context("peers reports no run")?;
        ensure!(wrong.is_empty() || title != "codeq", "{title}: {wrong}");
        let row = if wrong.is_empty() {
            format!("| {title} | {mib:.0} MiB | {start_mib:.0} MiB | {start_seconds:.2} s | {start_cpu:.2} s |")
        } else {
            format!("| {title} | failed: {wrong} | – | – | – |")
        };
        note(&row);
        writeln!(rows, "{row}")?;
    }
    Ok(format!(
        "### Waiting tasks\n\n\
         One server with {} waiting tasks is stopped and started. The start lasts until it reports their number.\n\
         codeq has a memory budget of 256 MiB. {}.\n\n\
         | system | resident memory after the fill | after the start | time to start | its processor time |\n\
         |---|--:|--:|--:|--:|\n{rows}",
        thousands(tasks),
        versions(bench, &[VERSIONS[0], VERSIONS[2]])?,
    ))
}

/// Builds the load generator and NATS, and returns their folder.
fn build(bench: &Bench) -> Result<PathBuf> {
    let folder = bench.folder.0.canonicalize()?;
    output(Command::new("go").args(["-C", "bench/peers", "build", "-o"]).arg(&folder).args([".", "tool"]))?;
    Ok(folder)
}

fn versions(bench: &Bench, systems: &[(&str, &str)]) -> Result<String> {
    let mut versions = Vec::new();
    for &(name, command) in systems {
        let printed = output(Command::new("env").arg("-C").arg(&bench.folder.0).args(["sh", "-c", command]))?;
        let mut numbers = printed.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
        let version = numbers.find(|number| number.contains('.'));
        versions.push(format!("{name} {}", version.with_context(|| format!("`{command}` prints no version"))?));
    }
    Ok(versions.join(", "))
}

impl Runs {
    /// # Errors
    /// Fails if a run of codeq is not valid. Such a run of another system is only named in the page.
    fn add(&mut self, nodes: u8, report: Report) -> Result<()> {
        for (name, runs) in report.results {
            for run in runs {
                ensure!(run.wrong.is_empty() || !name.starts_with("codeq"), "{name}, {nodes} node(s): {}", run.wrong);
                self.0.entry((name.clone(), nodes)).or_default().push(run);
            }
        }
        Ok(())
    }

    fn of(&self, system: &System, nodes: u8) -> impl Iterator<Item = &Run> {
        self.0.get(&(system.name.to_owned(), nodes)).into_iter().flatten()
    }

    /// Returns the median of a figure over the valid runs, if there are any.
    fn median(&self, system: &System, nodes: u8, figure: fn(&Run) -> f64) -> Option<f64> {
        let values: Vec<f64> = self.of(system, nodes).filter(|run| run.wrong.is_empty()).map(figure).collect();
        (!values.is_empty()).then(|| median(values))
    }

    fn comparison(&self) -> Result<String> {
        let mut table = String::from("| system | tasks at once | one node | three nodes |\n|---|--:|--:|--:|\n");
        let mut failures = String::new();
        for system in &SYSTEMS {
            let [one, three] = [1, 3].map(|nodes| {
                let cycles = self.median(system, nodes, |run| run.cycles);
                cycles.map_or_else(|| "–".into(), |cycles| thousands(cycles.round() as u64))
            });
            writeln!(table, "| {} | {} | {one} | {three} |", system.title, system.at_once)?;
            let runs = system.nodes.iter().flat_map(|nodes| self.of(system, *nodes));
            for run in runs.filter(|run| !run.wrong.is_empty()) {
                writeln!(failures, "\nA run of {} failed and is not counted: {}.", system.title, run.wrong)?;
            }
        }
        Ok(table + &failures)
    }

    /// Divides the rates of the same round.
    fn ratios(&self) -> Result<String> {
        let mut table = String::from("| ratio of the same round | median | range |\n|---|--:|--:|\n");
        for (ours, theirs, nodes, title) in RATIOS {
            let runs = |name: &str| self.0.get(&(name.to_owned(), nodes)).into_iter().flatten();
            let valid = runs(ours).zip(runs(theirs)).filter(|(_, theirs)| theirs.wrong.is_empty());
            let mut ratios: Vec<f64> = valid.map(|(ours, theirs)| ours.cycles / theirs.cycles).collect();
            ratios.sort_by(f64::total_cmp);
            if let (Some(low), Some(high)) = (ratios.first(), ratios.last()) {
                writeln!(table, "| {title} | {:.2} | {low:.2}–{high:.2} |", median(ratios.clone()))?;
            }
        }
        Ok(table)
    }

    fn cost_of_three(&self) -> Result<String> {
        let mut table = String::from(
            "| client | cycles/s of three nodes, against one | time to create, one node | three nodes |\n\
             |---|--:|--:|--:|\n",
        );
        for system in SYSTEMS.iter().filter(|system| system.nodes == [1, 3]) {
            let both = |figure| self.median(system, 1, figure).zip(self.median(system, 3, figure));
            let (one, three) = both(|run| run.cycles).context("a system has no valid run")?;
            let (one_ms, three_ms) = both(|run| run.p50).context("a system has no valid run")?;
            let [one_ms, three_ms] =
                [one_ms, three_ms].map(|ms| if ms > 0.0 { format!("{ms:.1} ms") } else { "–".into() });
            writeln!(table, "| {} | {:.0} % | {one_ms} | {three_ms} |", system.title, 100.0 * three / one)?;
        }
        Ok(table)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(name: &str, runs: &[(f64, &str)]) -> Report {
        let runs = runs.iter().map(|(cycles, wrong)| Run { cycles: *cycles, p50: 1.0, wrong: (*wrong).into() });
        Report { fsync_ms: 0.1, results: [(name.to_owned(), runs.collect())].into() }
    }

    /// Goal: a failed run of another system is named and not counted; one of codeq ends the benchmark.
    #[test]
    fn failed_runs_do_not_become_figures() {
        let mut runs = Runs::default();
        runs.add(1, report("beanstalkd", &[(1200.0, ""), (9000.0, "3 tasks lost")])).expect("it is another system");
        let table = runs.comparison().expect("it is written to a string");
        assert!(table.contains("| beanstalkd | 1 | 1,200 | – |"), "{table}");
        assert!(table.contains("A run of beanstalkd failed and is not counted: 3 tasks lost."), "{table}");
        assert!(runs.add(3, report("codeq-sdk", &[(9000.0, "3 tasks lost")])).is_err());
    }
}
