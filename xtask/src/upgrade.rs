//! `cargo xtask upgrade`: builds the released programs and runs the upgrade scenarios of the crate `system-tests`.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use harness::printed;
pub(crate) use system_tests::upgrade::RELEASES;
use system_tests::upgrade::{Release, Scenario};
use system_tests::variables;

use crate::nextest::{self, Limit};
use crate::programs::{Folder, Program, target};
use crate::repository::cargo;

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

const LATEST: Release = RELEASES[RELEASES.len() - 1];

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
        let old = release.program(released.as_deref());
        if !old.exists() {
            ensure!(released.is_none(), "--released lacks {}", old.display());
            build(release, &old)?;
        }
        tests.extend(nextest::names(&format!("upgrade::from_{}", release.version), &scenarios));
    }
    let released = released.map(|folder| folder.display().to_string()).unwrap_or_default();
    nextest::run(&tests, &new, Limit::Short, &[(variables::RELEASED, released)])
}

/// Builds the program of a release from git, and keeps it as `program`.
fn build(release: &Release, program: &Path) -> Result<()> {
    let Release { version, commit, .. } = release;
    println!("building version {version} from commit {commit}");
    let source = Folder::new(&format!("release-{commit}"))?;
    release.extract(&source.0).context("cannot get the released sources; --released names built programs instead")?;
    let mut build = cargo();
    build.args(["build", "--locked", "--bin", "codeq"]).current_dir(&source.0);
    build.env("CARGO_TARGET_DIR", source.within("target"));
    build.envs([("CARGO_PROFILE_DEV_DEBUG", "false"), ("CARGO_INCREMENTAL", "0")]);
    // Older releases have other profiles, and would only fill the build folder.
    if *version == LATEST.version {
        share_dependencies(&mut build, &source)?;
    }
    ensure!(build.status().context("cannot run cargo")?.success(), "version {version} does not build");
    let built = source.within("target/debug/codeq");
    let named = printed(Command::new(&built).arg("--version"))?;
    ensure!(named.contains(version), "the program of version {version} reports {named}");
    std::fs::create_dir_all(program.parent().context("the program is in a folder")?)?;
    // A rename, so that an interrupted run leaves no partial program.
    std::fs::rename(built, program).context("cannot keep the program")
}

/// Lets a build use the dependencies that `cargo test --workspace` has compiled for this tree.
fn share_dependencies(build: &mut Command, source: &Folder) -> Result<()> {
    // Only intermediate files go there, each with a hash in its name. The program goes to CARGO_TARGET_DIR.
    build.env("CARGO_BUILD_BUILD_DIR", target());
    // The wrapper is part of the hashes of the release's own crates, so they differ from this tree's at any version.
    build.env("RUSTC_WORKSPACE_WRAPPER", "env");
    // With any test in the selection, the dependencies get the features that they have in tests.
    let tests = source.within("crates/base/tests");
    std::fs::create_dir_all(&tests)?;
    std::fs::write(tests.join("empty.rs"), "//! No tests.\n")?;
    build.args(["--workspace", "--test", "empty"]);
    Ok(())
}
