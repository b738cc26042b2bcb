//! Runs the example `crawl` on three nodes with four shards: once undisturbed, and once while leaders and workers are
//! killed. Fails if a sum is wrong.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::{PATIENCE, Process};
use system_tests::cluster::Cluster;

use crate::bench::load::thousands;
use crate::bench::probe::{Waits, beside};
use crate::bench::setup::{Bench, note};
use crate::programs::build_crawl;

/// Subfolders of each folder.
const BRANCHES: u64 = 10;

/// Time between two kills.
const KILL_INTERVAL: Duration = Duration::from_millis(1_500);

/// Time limit of a crawl.
const CRAWL_MAX: Duration = Duration::from_secs(600);

pub(super) fn crawl(bench: &Bench) -> Result<String> {
    let folders = bench.many() / 10;
    let program = build_crawl(!bench.quick)?;
    let tree = bench.folder.within("tree");
    let expected = plant(&tree, folders)?;
    let mut cluster = Cluster::new(&bench.codeq, "crawl", false)?.with_defaults();
    cluster.option("--shards", "4");
    // A killed worker uses up an attempt of each task that it holds.
    cluster.option("--queue-max-attempts", "50");
    cluster.option("--queue-backoff-policy", "fixed");
    cluster.option("--queue-backoff-base", "100ms");
    cluster.start_all()?;
    let servers = cluster.addrs();
    let mut crawl = Crawl { program, tree, expected, cluster };

    let rest = bench.duration(Duration::from_secs(10));
    let ((), usual) = beside(&servers, || {
        std::thread::sleep(rest);
        Ok(())
    })?;
    let mut rows = row("idle", None, &usual, &usual);
    note("crawl: undisturbed");
    let ((took, _), waits) = beside(&servers, || crawl.run(false))?;
    rows += &row("crawl", Some(took), &waits, &usual);
    note("crawl: with kills");
    let ((took, kills), waits) = beside(&servers, || crawl.run(true))?;
    rows += &row(&format!("crawl, {kills} leaders and {kills} workers killed"), Some(took), &waits, &usual);
    Ok(format!(
        "### A growing batch\n\n\
         The example `crawl` sums up {} folders with two workers, on three nodes with four shards. Both sums were \
         right. Meanwhile, another\nclient creates one task at a time. The last two columns divide its waits by the \
         99th percentile of the idle cluster.\n\n\
         | | time | median | 99th percentile | longest | 99th percentile ÷ usual | longest ÷ usual |\n\
         |---|--:|--:|--:|--:|--:|--:|\n{rows}",
        thousands(folders)
    ))
}

fn row(name: &str, took: Option<Duration>, waits: &Waits, usual: &Waits) -> String {
    let mut row =
        format!("| {name} | {} |", took.map_or_else(String::new, |took| format!("{:.0} s", took.as_secs_f64())));
    for percent in [50, 99, 100] {
        write!(row, " {:.1} ms |", waits.ms(percent)).expect("a string takes all");
    }
    row + &format!(" {:.1} | {:.1} |\n", waits.ms(99) / usual.ms(99), waits.ms(100) / usual.ms(99))
}

/// Creates a tree in which some folders have a file. Returns the line that the example must print.
fn plant(root: &Path, folders: u64) -> Result<String> {
    let mut paths = vec![root.to_owned()];
    let (mut files, mut bytes) = (0, 0);
    for number in 0..folders {
        if number > 0 {
            paths.push(paths[((number - 1) / BRANCHES) as usize].join(number.to_string()));
        }
        let path = &paths[number as usize];
        std::fs::create_dir(path)?;
        if number.is_multiple_of(3) {
            // The file has a size, but takes no room on the disk.
            std::fs::File::create(path.join("file"))?.set_len(number)?;
            (files, bytes) = (files + 1, bytes + number);
        }
    }
    // The disk must not write the tree during the measurement.
    ensure!(Command::new("sync").arg("--file-system").arg(root).status()?.success(), "sync has failed");
    Ok(format!("{folders} folders, {files} files, {bytes} bytes"))
}

struct Crawl {
    program: PathBuf,
    tree: PathBuf,
    expected: String,
    cluster: Cluster,
}

impl Crawl {
    fn start(&self, arguments: &[&str]) -> Result<Process> {
        let urls: Vec<String> = self.cluster.addrs().iter().map(|addr| format!("http://{addr}")).collect();
        let mut command = Command::new(&self.program);
        command.args(arguments).env("CODEQ_ENDPOINTS", urls.join(","));
        Process::start(command, None)
    }

    fn worker(&self) -> Result<Process> {
        self.start(&["work", "--lease-seconds", "2"])
    }

    /// Crawls the tree. Returns the time, and how often it has killed the leader of shard 0 together with a worker.
    fn run(&mut self, kills_some: bool) -> Result<(Duration, usize)> {
        let mut workers = vec![self.worker()?, self.worker()?];
        let (begun, mut killed_at, mut kills) = (Instant::now(), None::<Instant>, 0);
        let mut measure = self.start(&["measure", &self.tree.display().to_string()])?;
        while !measure.has_ended()? {
            ensure!(begun.elapsed() < CRAWL_MAX, "the crawl has not ended after {CRAWL_MAX:?}");
            std::thread::sleep(Duration::from_millis(200));
            if kills_some && killed_at.is_none_or(|time| time.elapsed() >= KILL_INTERVAL) {
                let leader = self.cluster.leader()?;
                self.cluster.kill(leader)?;
                workers.remove(0).kill()?;
                workers.push(self.worker()?);
                self.cluster.start_all()?;
                (killed_at, kills) = (Some(Instant::now()), kills + 1);
            }
        }
        let (took, end) = (begun.elapsed(), measure.end(PATIENCE)?);
        ensure!(end.output.trim() == self.expected, "expected {}, but the crawl printed {}", self.expected, end.output);
        Ok((took, kills))
    }
}
