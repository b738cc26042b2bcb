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

pub(crate) const LATEST: Release = RELEASES[RELEASES.len() - 1];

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
pub(crate) fn build(release: &Release, program: &Path) -> Result<()> {
    let Release { version, commit, .. } = release;
    println!("building version {version} from commit {commit}");
    let folder = Folder::new(&format!("release-{commit}"))?;
    let mut build = released_cargo(release, "build", &folder.0)
        .context("cannot get the released sources; --released names built programs instead")?;
    build.args(["--bin", "codeq"]);
    if *version == LATEST.version {
        // With any test in the selection, the dependencies get the features that they have in tests.
        let tests = sources(release).join("crates/base/tests");
        std::fs::create_dir_all(&tests)?;
        std::fs::write(tests.join("empty.rs"), "//! No tests.\n")?;
        build.args(["--test", "empty"]);
    }
    ensure!(build.status().context("cannot run cargo")?.success(), "version {version} does not build");
    let built = folder.within("debug/codeq");
    let named = printed(Command::new(&built).arg("--version"))?;
    ensure!(named.contains(version), "the program of version {version} reports {named}");
    std::fs::create_dir_all(program.parent().context("the program is in a folder")?)?;
    // A rename, so that an interrupted run leaves no partial program.
    std::fs::rename(built, program).context("cannot keep the program")
}

/// The folder for the sources of a release. It never changes, because the outputs of build scripts name it.
fn sources(release: &Release) -> PathBuf {
    release.program(None).with_file_name("source")
}

/// Extracts a release, and returns a subcommand of cargo for it that puts its programs into `folder`.
///
/// The latest release uses the dependencies that `cargo test --workspace` has compiled for this tree. Older releases
/// have other profiles, and would only fill the build folder.
pub(crate) fn released_cargo(release: &Release, subcommand: &str, folder: &Path) -> Result<Command> {
    release.extract(&sources(release))?;
    let mut command = cargo();
    command.args([subcommand, "--locked"]).current_dir(sources(release)).env("CARGO_TARGET_DIR", folder);
    command.envs([("CARGO_PROFILE_DEV_DEBUG", "false"), ("CARGO_INCREMENTAL", "0")]);
    if release.version == LATEST.version {
        // Only intermediate files go there, each with a hash in its name.
        command.env("CARGO_BUILD_BUILD_DIR", target());
        // The wrapper is part of the hashes of the release's own crates, so they differ from this tree's.
        command.env("RUSTC_WORKSPACE_WRAPPER", "/usr/bin/env");
        // Without the features that this tree has added, cargo compiles these crates and their dependents again.
        command.args(["--workspace", "--features", "tokio/test-util,rustix/time"]);
    }
    Ok(command)
}
