//! `cargo xtask upgrade`: builds the released programs and runs the upgrade scenarios of the crate `system-tests`.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use system_tests::upgrade::Scenario;
use system_tests::variables;

use crate::nextest::{self, Limit};
use crate::programs::Program;
use crate::releases::{self, LATEST, RELEASES};

#[derive(Args)]
pub(crate) struct UpgradeArgs {
    /// Upgrade only from the latest release. Default: from every release.
    #[arg(long, conflicts_with = "from")]
    latest: bool,
    /// Upgrade only from this version.
    #[arg(long, value_name = "VERSION", value_parser = RELEASES.map(|release| release.version))]
    from: Option<String>,
    /// Scenario to run; may be repeated. Default: all scenarios.
    #[arg(long, value_enum)]
    only: Vec<Scenario>,
    /// Folder with the released programs, each as COMMIT/codeq. Default: build them from git into target/upgrade.
    #[arg(long, value_name = "DIR")]
    released: Option<PathBuf>,
    #[command(flatten)]
    program: Program,
}

/// Runs the selected scenarios from the selected releases.
///
/// # Errors
/// Fails if a program cannot be built or a scenario fails.
pub(crate) fn run(args: &UpgradeArgs) -> Result<()> {
    let new = args.program.path()?;
    let released = args.released.as_deref().map(std::path::absolute).transpose()?;
    let from = if args.latest { Some(LATEST.version) } else { args.from.as_deref() };
    let mut tests = Vec::new();
    for release in RELEASES.iter().filter(|release| from.is_none_or(|from| from == release.version)) {
        let mut scenarios = release.scenarios().to_vec();
        scenarios.retain(|scenario| args.only.is_empty() || args.only.contains(scenario));
        if scenarios.is_empty() {
            continue;
        }
        let old = if released.is_some() { release.program(released.as_deref()) } else { releases::program(release)? };
        ensure!(old.exists(), "--released lacks {}", old.display());
        tests.extend(nextest::names(&format!("upgrade::from_{}", release.version), &scenarios));
    }
    let released = released.map(|folder| folder.display().to_string()).unwrap_or_default();
    nextest::run(&tests, &new, Limit::Short, &[(variables::RELEASED, released)])
}
