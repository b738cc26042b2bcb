//! `cargo xtask ci`: the one definition of what a change must pass. Each step is a command that also runs alone.
//!
//! No step is optional: a step that lacks a program or a right fails.

use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::programs::target;
use crate::repository::{as_its_user, root};

#[derive(Args)]
pub(crate) struct CiArgs {
    /// Run only the steps whose command contains one of these texts. Default: all steps.
    only: Vec<String>,
}

/// The README's command.
pub(crate) const TEST: &str = "cargo test --workspace";

/// Steps that run in their order.
type Lane = &'static [&'static str];

/// Lanes that run side by side.
type Stage = &'static [Lane];

/// A stage begins when the one before it has ended, so that no compiler runs beside a cluster that elects a leader.
const STAGES: &[Stage] = &[SOURCES, TESTS, COMPILERS, CLUSTERS];

const SOURCES: Stage = &[&[
    "cargo fmt --all --check",
    "cargo xtask tidy",
    // This package is outside the workspace, so no other step checks it.
    "cargo tree --offline --depth 1 --manifest-path compat/cli/install/Cargo.toml",
    // Advisories change without a commit and need a download, so `make audit` checks them.
    "cargo deny --locked check bans licenses sources",
    "cargo clippy --workspace --all-targets --locked -- -D warnings",
]];

/// The later stages use the program that this one builds.
const TESTS: Stage = &[&[TEST]];

/// These compile, and start single servers at most.
const COMPILERS: Stage = &[
    &["cargo xtask sdks --quick"],
    &[
        "CODEQ_SCENARIOS=.txt CODEQ_MODEL_CASES=400 nice -n 19 cargo test --workspace \
            --config tools/sim/optimised.toml --test scenarios --test model",
        "nice -n 19 cargo xtask planted votes-are-not-synced dead-workers-use-up-limits --seeds 100 --unoptimised",
        "cargo xtask openapi",
        "go -C deploy/monitoring/test test -count=1 .",
        "cargo xtask chart --no-containers",
        "cargo xtask dist --check --no-image",
    ],
];

/// Real clusters run one at a time. The simulator, which is built by now and uses no disk, gets the idle time.
const CLUSTERS: Stage = &[
    &[
        "cargo xtask faults --quick",
        "cargo xtask soak --minutes 0 --calm-seconds 0 --memory-mib 192 --languages python",
        "cargo xtask upgrade --latest",
        "cargo xtask documents",
        "cargo xtask dashboard",
        "cargo xtask bench --quick --only table --only crawl --only batches",
    ],
    &[
        "nice -n 19 cargo xtask determinism",
        "nice -n 19 cargo xtask sim --regress --seed 1000 --seeds 200 --go-on --covered",
    ],
];

/// A step that has run.
struct Report {
    step: &'static str,
    took: Duration,
    passed: bool,
    printed: String,
}

/// Number of last lines of a failed step that the summary repeats. A long log is often cut in the middle.
const REPEATED_LINES: usize = 15;

/// Runs the steps, also after a failed one, and prints a summary. Until a step ends, its output is in `ci-LANE.log` in
/// the build folder.
///
/// # Errors
/// A step fails, or a text of `only` selects none.
pub(crate) fn run(args: &CiArgs) -> Result<()> {
    let all = || STAGES.iter().copied().flatten().copied().flatten();
    for text in &args.only {
        ensure!(all().any(|step| step.contains(text)), "no step contains {text:?}");
    }
    let is_chosen = |step: &&str| args.only.is_empty() || args.only.iter().any(|text| step.contains(text));
    let xtask = std::env::current_exe()?;
    let run_lane = |number: usize, lane: Lane| -> Vec<Report> {
        let log = target().join(format!("ci-{number}.log"));
        lane.iter().copied().filter(is_chosen).map(|step| run_step(step, &xtask, &log)).collect()
    };

    let begun = Instant::now();
    let mut reports = Vec::new();
    for stage in STAGES {
        std::thread::scope(|scope| {
            let start = |(number, lane): (usize, &'static Lane)| scope.spawn(move || run_lane(number, lane));
            let lanes: Vec<_> = stage.iter().enumerate().map(start).collect();
            reports.extend(lanes.into_iter().flat_map(|lane| lane.join().expect("a lane does not panic")));
        });
    }

    for Report { step, printed, .. } in reports.iter().filter(|report| !report.passed) {
        let lines: Vec<&str> = printed.trim_end().lines().collect();
        println!("== last lines of: {step}\n{}", lines[lines.len().saturating_sub(REPEATED_LINES)..].join("\n"));
    }
    println!("== summary");
    for Report { step, took, passed, .. } in &reports {
        println!("{:6} {:6.0} s  {step}", if *passed { "ok" } else { "FAILED" }, took.as_secs_f64());
    }
    println!("ran {} of {} steps in {:.1} min", reports.len(), all().count(), begun.elapsed().as_secs_f64() / 60.0);
    let failed = reports.iter().filter(|report| !report.passed).count();
    ensure!(failed == 0, "{failed} of the steps failed; see their output above");
    Ok(())
}

/// Runs a step, then prints its output.
fn run_step(step: &'static str, xtask: &Path, log: &Path) -> Report {
    let begun = Instant::now();
    println!("== started: {step}");
    let (passed, printed) = execute(step, xtask, log).unwrap_or_else(|error| (false, format!("{error:#}")));
    println!("== {}: {step}\n{printed}", if passed { "passed" } else { "FAILED" });
    Report { step, took: begun.elapsed(), passed, printed }
}

/// Returns whether the step passed, and its output.
fn execute(step: &str, xtask: &Path, log: &Path) -> Result<(bool, String)> {
    let printed = File::create(log).with_context(|| format!("cannot create {}", log.display()))?;
    let mut command = as_its_user(Command::new("bash"));
    // Through cargo, a step would wait for the builds of another lane.
    command.arg("-c").arg(step.replace("cargo xtask", "\"$XTASK\"")).env("XTASK", xtask);
    // The README's command runs as its readers run it.
    if step != TEST {
        command.env("CODEQ", target().canonicalize()?.join("debug/codeq"));
        // The free disk space of this machine must not matter.
        command.envs([("CODEQ_DISK_LOW", "0"), ("CODEQ_DISK_CRITICAL", "0"), ("CODEQ_DRAIN_DELAY", "0")]);
    }
    let status = command.current_dir(root()).stdout(printed.try_clone()?).stderr(printed).status()?;
    Ok((status.success(), String::from_utf8_lossy(&std::fs::read(log)?).into_owned()))
}

/// Formats, and applies what clippy can repair by itself.
pub(crate) const FIX: &str =
    "cargo clippy --fix --workspace --all-targets --allow-dirty --allow-staged && cargo fmt --all";

/// Writes the pages of the reference anew: by the tests that compare them.
pub(crate) const REFERENCE: &str =
    "UPDATE_GOLDENFILES=1 cargo test --quiet --locked -p server -p codeq --lib --bins reference::";

/// Runs a shell command in the root folder.
pub(crate) fn shell(command: &str) -> Result<()> {
    let status = as_its_user(Command::new("bash")).args(["-c", command]).current_dir(root()).status();
    ensure!(status.context("cannot run bash")?.success(), "`{command}` failed");
    Ok(())
}
