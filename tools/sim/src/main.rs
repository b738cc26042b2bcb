//! Runs seeds and prints the results. `cargo xtask sim` calls it, and docs/internals/simulation.md explains the output.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::ExitCode;
use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use clap::Parser;
use sim::options::Options;
use sim::run::{finish, run};

/// Simulate clusters, one for each seed
#[derive(Parser)]
#[command(name = "sim")]
struct Arguments {
    /// First seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of seeds; 1 without --minutes
    #[arg(long)]
    seeds: Option<u64>,
    /// Run seeds for this time
    #[arg(long)]
    minutes: Option<f64>,
    /// Run the seeds that once failed first
    #[arg(long)]
    regress: bool,
    /// Set an option: name=number
    #[arg(long = "set")]
    sets: Vec<String>,
    /// Enable only these classes of faults, separated by commas; none: no faults
    #[arg(long, value_delimiter = ',')]
    focus: Vec<String>,
    /// Simplify the first failing run
    #[arg(long)]
    shrink: bool,
    /// Print the events of each run
    #[arg(long)]
    trace: bool,
    /// Continue after a failing seed
    #[arg(long)]
    go_on: bool,
    /// Fail if the runs do not reach all marks
    #[arg(long)]
    covered: bool,
    /// Number of threads; 0: one for each processor
    #[arg(long, default_value_t = 0)]
    threads: usize,
}

/// A run creates and drops many small values.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The marks that runs must reach to be conclusive, as docs/internals/simulation.md explains.
const MARKS: &str = "K01 K02 K03 K04 K05 K06-write K06-rows K06-commit K06-install K06-spare K07-expiry K07-nack K08 \
    K09-transfer K09-behind K10 K11 K12 K13 K14 K15 K16-happened K16-not K17 K19 K20 K21 K22 K23-moved K23-held \
    K23-dead K23-changed K24 K25-redrive K25-purge-dead K25-purge K25-cancel K26-leader K26-resumed K26-skipped \
    K26-again K27 K28 K29 beats callback callback-failed dispatched lost disordered checkpoint installed torn-tail \
    refused-damage admitted replayed redriven batch-closed batch-result batch-woken batch-report-parked \
    batch-repeated-late batch-expired-resident batch-expired-dormant batch-limit-Tasks batch-limit-Bytes \
    batch-limit-TenantBatches batch-limit-TenantTasks batch-limit-TenantBytes batch-limit-AfterAll \
    batch-limit-Depth batch-grown batch-child batch-parent-ended batch-page batch-behind \
    elected-early schedule-ended reported-hung reported-slow incomplete-log rebuilt \
    refused-memory refused-disk refused-quota left-out pressure-repeat pressure-drained conserving overdue-leader \
    overdue-follower overdue-waits K30-key K30-barred K30-room K30-delayed batch-held batch-rerun \
    batch-skipped batch-superseded batch-recognised evicted entry-waited query-waited paged-start paged-install \
    fetch-hung fetch-damaged fetch-outdated spill-read spread-task wrong-shard K06-threads";

/// The seeds that once failed. They have `pressure`, an `upgrade`, `paging`, `threads`, `spread`, `values` and `rules`
/// only if their lines say so.
const REGRESSIONS: &str = include_str!("../regressions.txt");

/// Returns these seeds, each with the rest of its line.
fn regressions() -> impl Iterator<Item = (u64, &'static str)> {
    let lines = REGRESSIONS.lines().map(|line| line.split_once(' ').unwrap_or((line, "")));
    lines.filter_map(|(seed, words)| Some((seed.parse::<u64>().ok()?, words)))
}

/// The results of all seeds.
#[derive(Default)]
struct Totals {
    seeds: u64,
    /// Simulated time in µs.
    time: u64,
    /// Answered requests.
    answered: u64,
    /// How often each mark was reached, and each fault happened.
    reached: BTreeMap<String, u64>,
    /// The violated property of each failed seed.
    failed: BTreeMap<u64, String>,
    /// Equal runs have equal digests.
    digest: u64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics")
}

fn print(text: &str) {
    // The reader may have closed the pipe.
    let _ = writeln!(std::io::stdout(), "{text}");
}

fn main() -> ExitCode {
    let mut arguments = Arguments::parse();
    let end = arguments.minutes.map(|minutes| Instant::now() + Duration::from_secs_f64(minutes * 60.0));
    let threads = match arguments.threads {
        0 => std::thread::available_parallelism().map_or(1, |count| count.get()),
        count => count,
    };
    let count = arguments.seeds.unwrap_or(if end.is_some() { u64::MAX / 2 } else { u64::from(!arguments.regress) });
    let regressions = regressions().map(|(seed, _)| seed);
    let seeds = regressions.filter(|_| arguments.regress).chain((arguments.seed..).take(count as usize));
    let seeds = Mutex::new(seeds);
    let totals = Mutex::new(Totals::default());
    let begun = Instant::now();
    if !arguments.trace {
        std::panic::set_hook(Box::new(|_| ()));
    }
    let is_over =
        || end.is_some_and(|end| Instant::now() > end) || !(arguments.go_on || lock(&totals).failed.is_empty());
    let next = || lock(&seeds).next().filter(|_| !is_over());
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(seed) = next() {
                    run_seed(seed, &arguments, &totals);
                }
            });
        }
    });
    let totals = lock(&totals);
    let is_covered = report(&totals, begun.elapsed(), count > 1);
    if let Some(seed) = totals.failed.keys().next().filter(|_| arguments.shrink) {
        shrink(*seed, &mut arguments);
    }
    let is_green = totals.failed.is_empty() && totals.seeds > 0 && (is_covered || !arguments.covered);
    if is_green { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn options(seed: u64, arguments: &Arguments) -> Options {
    let drawn = Options::draw(seed, &arguments.focus).and_then(|mut options| {
        if let Some((_, words)) = regressions().find(|(known, _)| *known == seed) {
            options.pressure *= u64::from(words.contains("pressure"));
            options.upgrade_ms *= u64::from(words.contains("upgrade"));
            options.paging *= u64::from(words.contains("paging"));
            options.threads *= u64::from(words.contains("threads"));
            options.spread *= u64::from(words.contains("spread"));
            options.values *= u64::from(words.contains("values"));
        }
        arguments.sets.iter().try_for_each(|set| options.set(set))?;
        Ok(options)
    });
    drawn.unwrap_or_else(|why| clap::Error::raw(clap::error::ErrorKind::InvalidValue, why).exit())
}

/// The command that repeats a run.
fn command(seed: u64, arguments: &Arguments) -> String {
    let focus = arguments.focus.iter().map(|class| format!(" --focus {class}"));
    let sets = arguments.sets.iter().map(|set| format!(" --set {set}"));
    format!("cargo xtask sim --seed {seed}{}", focus.chain(sets).collect::<String>())
}

/// Calms one option of a failing run after the other, then shortens the storm, while the same property is violated.
fn shrink(seed: u64, arguments: &mut Arguments) {
    let failure = |arguments: &Arguments| {
        let mut world = run(seed, &options(seed, arguments), None);
        finish(&mut world, String::new());
        world.violation.map(|violation| violation.id)
    };
    let violated = failure(arguments);
    let mut storm = options(seed, arguments).storm_ms;
    let mut try_to = |set: String| {
        arguments.sets.push(set);
        let still_fails = failure(arguments) == violated;
        if !still_fails {
            arguments.sets.pop();
        }
        still_fails
    };
    for set in Options::calm().to_string().split_whitespace().filter(|set| !set.starts_with("storm_ms")) {
        try_to(set.into());
    }
    while storm > 0 && try_to(format!("storm_ms={}", storm / 2)) {
        storm /= 2;
    }
    print(&format!("smallest: {}", command(seed, arguments)));
}

fn run_seed(seed: u64, arguments: &Arguments, totals: &Mutex<Totals>) {
    let options = options(seed, arguments);
    if arguments.trace {
        print(&format!("seed {seed}:{options}"));
    }
    let mut world = run(seed, &options, arguments.trace.then_some(print));
    let report = finish(&mut world, command(seed, arguments));
    let (time, answered) = world.progress();
    let mut totals = lock(totals);
    totals.seeds += 1;
    totals.digest ^= world.digest;
    totals.time += time;
    totals.answered += answered;
    world.reached.iter().for_each(|(mark, count)| *totals.reached.entry(mark.clone()).or_default() += count);
    if let Some(violation) = &world.violation {
        totals.failed.insert(seed, violation.id.clone());
        print(&format!("seed {seed}: {}", violation.text));
        report.filter(|_| !arguments.go_on).iter().for_each(|report| print(report));
        print(&format!("  {}", command(seed, arguments)));
    }
}

/// Prints the results of all seeds. Returns whether they have reached all marks.
fn report(totals: &Totals, took: Duration, has_several: bool) -> bool {
    let seconds = took.as_secs_f64();
    let time = totals.time as f64 / 1e6;
    print(&format!(
        "{} seeds in {seconds:.1} s: {:.2} cluster-hours, {:.0} x real time, {:.0} answers per simulated second",
        totals.seeds,
        time / 3_600.0,
        time / seconds,
        totals.answered as f64 / time
    ));
    let reached: Vec<String> = totals.reached.iter().map(|(mark, count)| format!("{mark} {count}")).collect();
    print(&format!("reached: {}\ndigest: {:016x}", reached.join(", "), totals.digest));
    let missing: Vec<&str> = MARKS.split_whitespace().filter(|mark| !totals.reached.contains_key(*mark)).collect();
    if has_several && !missing.is_empty() {
        print(&format!("never reached: {}", missing.join(", ")));
    }
    totals.failed.iter().for_each(|(seed, id)| print(&format!("RED {id}: seed {seed}")));
    missing.is_empty()
}
