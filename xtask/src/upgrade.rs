//! `cargo xtask upgrade`: builds the program and the SDKs of the last release, and runs the upgrade scenarios of the
//! crate `system-tests`.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use system_tests::upgrade::Scenario;
use system_tests::variables;

use crate::nextest::{self, Limit};
use crate::programs::Program;
use crate::{release, sdks};

#[derive(Args)]
pub(crate) struct UpgradeArgs {
    /// Scenario to run; may be repeated. Default: all scenarios.
    #[arg(long, value_enum)]
    only: Vec<Scenario>,
    /// `codeq` binary of the last release. Default: build it from git into target/upgrade.
    #[arg(long, value_name = "PATH")]
    released: Option<PathBuf>,
    #[command(flatten)]
    program: Program,
}

/// Runs the selected scenarios.
///
/// # Errors
/// Fails if a program cannot be built or a scenario fails.
pub(crate) fn run(args: &UpgradeArgs) -> Result<()> {
    let new = args.program.path()?;
    let old = args.released.clone().map_or_else(release::program, Ok)?;
    let old = old.canonicalize().with_context(|| format!("cannot find {}", old.display()))?;
    let subjects = std::env::join_paths(sdks::released_subjects(&new)?)?;
    let options =
        [(variables::RELEASED, old.display().to_string()), (variables::SUBJECTS, subjects.display().to_string())];
    nextest::run(&nextest::names("upgrade", &args.only), &new, Limit::Short, &options)
}
