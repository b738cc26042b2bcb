//! `cargo xtask ci`: everything that must hold before a change is landed. Each step is a command that also runs alone.

use std::fs::File;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::programs::target;
use crate::repository::{as_its_user, root};

#[derive(Args)]
pub(crate) struct CiArgs {
    /// Leave out the tests and clippy.
    #[arg(long)]
    after_tests: bool,
    /// Lanes to run: 0 starts clusters, 1 tests clients, 2 computes.
    #[arg(long, value_delimiter = ',', default_value = "0,1,2", value_parser = clap::value_parser!(u8).range(..3))]
    lanes: Vec<u8>,
}

const TESTS: &[&str] =
    &["cargo test --workspace --locked", "cargo clippy --workspace --all-targets --locked -- -D warnings"];

/// The steps after the tests. The lanes run side by side, and the steps of a lane in their order.
const LANES: [&[&str]; 3] = [
    // These start clusters and wait for elections, so the other lanes have a lower priority. The documents test the image.
    &[
        "cargo xtask faults --quick",
        "cargo xtask documents",
        "cargo xtask dashboard @quick",
        "cargo xtask bench --quick --only table",
        "cargo xtask dist --check --no-image",
        // What `cargo test --workspace` leaves out, to stay quick.
        "CODEQ_FUZZ_CASES=2000 cargo test --workspace --locked --lib --bins --test definitions --test seeded",
        "cargo test --workspace --locked --doc",
    ],
    // These wait for downloads and for single servers.
    &[
        "nice -n 5 cargo xtask sdks --quick",
        "nice -n 5 cargo xtask openapi",
        "nice -n 5 go -C deploy/monitoring/test test -count=1 .",
    ],
    // These only compute. The builds lock the build folder, so they come early. The seeds use the time that the other steps leave.
    &[
        "nice -n 5 cargo fmt --all --check",
        "nice -n 5 cargo xtask tidy",
        // This package is outside the workspace, so no other step checks it.
        "cargo tree --offline --depth 1 --manifest-path compat/cli/install/Cargo.toml",
        // `cargo xtask tidy` checks the rest of deny.toml, without a network.
        "if cargo deny fetch db; then cargo deny --locked check; else echo 'skipped: no cargo-deny, or no advisories'; fi",
        "CODEQ_SCENARIOS=.txt CODEQ_MODEL_CASES=400 nice -n 5 cargo test --workspace --config crates/sim/optimised.toml \
            --test scenarios --test model",
        "nice -n 5 cargo xtask planted votes-are-not-synced dead-workers-use-up-limits --seeds 100 --unoptimised",
        "nice -n 5 cargo xtask twice",
        "nice -n 15 cargo xtask sim --regress --seed 1000 --seeds 200 --go-on --covered",
    ],
];

/// Runs all steps, also after a failed one. Until a step ends, its output is in `ci-LANE.log` in the build folder.
///
/// # Errors
/// A step fails.
pub(crate) fn run(args: &CiArgs) -> Result<()> {
    let begun = Instant::now();
    let mut failed = if args.after_tests { Vec::new() } else { failures(TESTS, 0) };
    std::thread::scope(|scope| {
        let start = |&lane: &u8| scope.spawn(move || failures(LANES[usize::from(lane)], lane));
        let lanes: Vec<_> = args.lanes.iter().map(start).collect();
        failed.extend(lanes.into_iter().flat_map(|lane| lane.join().expect("a lane does not panic")));
    });
    println!("== all steps: {:.1} s", begun.elapsed().as_secs_f64());
    ensure!(failed.is_empty(), "these steps failed; see their output above:\n{}", failed.join("\n"));
    Ok(())
}

/// Runs steps in their order and returns the failed ones.
fn failures<'a>(steps: &[&'a str], lane: u8) -> Vec<&'a str> {
    steps.iter().copied().filter(|step| !succeeds(step, lane).unwrap_or(false)).collect()
}

/// Runs a step and prints its time and its output.
fn succeeds(step: &str, lane: u8) -> Result<bool> {
    let (begun, log) = (Instant::now(), target().join(format!("ci-{lane}.log")));
    let printed = File::create(&log)?;
    let mut command = as_its_user(Command::new("bash"));
    // The tests have built both programs, and releases run the same code. The free disk space of this machine must not matter.
    command.arg("-c").arg(step.replace("cargo xtask", "\"$XTASK\"")).env("XTASK", std::env::current_exe()?);
    command.env("CODEQ", target().canonicalize()?.join("debug/codeq"));
    command.envs([("CODEQ_DISK_LOW", "0"), ("CODEQ_DISK_CRITICAL", "0"), ("CODEQ_DRAIN_DELAY", "0")]);
    let status = command.current_dir(root()).stdout(printed.try_clone()?).stderr(printed).status()?;
    let printed = String::from_utf8_lossy(&std::fs::read(&log)?).into_owned();
    println!("== {step}: {:.1} s, {status}\n{printed}", begun.elapsed().as_secs_f64());
    Ok(status.success())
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
