//! Runs tests of the crate `system-tests` with cargo-nextest.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use system_tests::variables;

use crate::repository::{as_its_user, root};
use crate::tools::NEXTEST;

/// The time limit of each test, as a profile of `.config/nextest.toml`.
#[derive(Clone, Copy)]
pub(crate) enum Limit {
    Short,
    Default,
    Unlimited,
}

/// Runs the tests with these names on `program`, with these variables.
///
/// # Errors
/// Fails if a test fails, or if the names select no test.
pub(crate) fn run(tests: &[String], program: &Path, limit: Limit, options: &[(&str, String)]) -> Result<()> {
    ensure!(!tests.is_empty(), "the options select no test");
    let profile = match limit {
        Limit::Short => "short",
        Limit::Default => "default",
        Limit::Unlimited => "unlimited",
    };
    let mut command = as_its_user(Command::new(NEXTEST.path()?));
    // With the whole workspace, the dependencies are those that the other tests have compiled.
    command.args(["nextest", "run", "--locked", "--workspace", "--test", "system"]);
    command.args(["--profile", profile, "--no-tests", "fail", "--retries", "0"]);
    if tests.len() == 1 {
        // Shows its output at once.
        command.arg("--no-capture");
    }
    command.args(["--", "--exact"]).args(tests).current_dir(root());
    command.env(variables::PROGRAM, program).envs(options.iter().map(|(name, value)| (name, value)));
    ensure!(command.status().context("cannot run cargo-nextest")?.success(), "the tests failed; see above");
    Ok(())
}

/// Returns the names of the tests in `module` for the scenarios `only`, or for all scenarios if it is empty.
pub(crate) fn names<Scenario: ValueEnum>(module: &str, only: &[Scenario]) -> Vec<String> {
    let chosen = if only.is_empty() { Scenario::value_variants() } else { only };
    let values = chosen.iter().filter_map(Scenario::to_possible_value);
    values.map(|value| format!("{module}::{}", value.get_name()).replace('-', "_")).collect()
}
