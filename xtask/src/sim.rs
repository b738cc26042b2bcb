//! `cargo xtask sim`: runs simulated clusters, one per seed. docs/internals/simulation.md explains the output.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;

use crate::programs::built;
use crate::repository::root;

#[derive(Args)]
pub(crate) struct SimArgs {
    /// Arguments of the simulator; `cargo xtask sim -- --help` lists them.
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<String>,
}

/// Builds the simulator and returns its path. Without optimisation, it would be twenty times slower.
pub(crate) fn build() -> Result<PathBuf> {
    built(&root(), &["test", "--profile", "checked", "--package", "sim", "--test", "scenarios", "--no-run"], "sim")
}

/// Runs the simulator.
///
/// # Errors
/// The simulator cannot be built, or a seed fails.
pub(crate) fn run(args: &SimArgs) -> Result<()> {
    let status = Command::new(build()?).args(&args.arguments).status()?;
    ensure!(status.success(), "a simulated cluster failed; see the output above");
    Ok(())
}

/// Number of seeds that run in two processes.
const TWICE: &str = "10";

/// Checks that the same seeds give the same digest in two processes.
///
/// # Errors
/// The digests differ, or the simulator cannot be built.
pub(crate) fn compare() -> Result<()> {
    let sim = build()?;
    let digest = |threads: &str| -> Result<Option<String>> {
        let mut command = Command::new(&sim);
        command.args(["--seeds", TWICE, "--go-on", "--threads", threads]);
        // Another size of the stack moves all addresses.
        let output = command.env("RUST_MIN_STACK", format!("{}", (2 << 20) + 4096 * threads.len())).output()?;
        Ok(String::from_utf8_lossy(&output.stdout).lines().find(|line| line.starts_with("digest")).map(Into::into))
    };
    let (one, other) = (digest("2")?, digest("10")?);
    ensure!(one.is_some() && one == other, "two processes differ: {one:?}, {other:?}");
    println!("{TWICE} seeds gave the same digest in two processes");
    Ok(())
}
