//! Builds the program of the last release once, and keeps it by its commit.

use std::fs::read_to_string;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::printed;
pub(crate) use system_tests::upgrade::RELEASE;
use system_tests::upgrade::Release;

use crate::programs::{Folder, target};
use crate::repository::{cargo, root};

/// The tables of the manifest that decide how dependencies are compiled.
const SHARED: [&str; 2] = ["[profile.dev]", "[profile.dev.package]"];

/// Returns the program of the release without optimisation, and builds it from git if the build folder lacks it.
pub(crate) fn program() -> Result<PathBuf> {
    kept_or_built(RELEASE.program(), "debug", &[])
}

/// Like [`program`], as `cargo build --release` builds it.
pub(crate) fn optimised() -> Result<PathBuf> {
    kept_or_built(RELEASE.program().with_file_name("codeq-optimised"), "release", &["--release"])
}

fn kept_or_built(program: PathBuf, profile: &str, options: &[&str]) -> Result<PathBuf> {
    let Release { version, commit, .. } = RELEASE;
    if program.exists() {
        return Ok(program);
    }
    eprintln!("building version {version} from commit {commit}");
    let folder = Folder::new(&format!("release-{commit}"))?;
    let status = released_cargo(&folder.0)?.args(["build", "--quiet", "--bin", "codeq"]).args(options).status();
    ensure!(status.context("cannot run cargo")?.success(), "version {version} does not build");
    let built = folder.within(profile).join("codeq");
    let named = printed(Command::new(&built).arg("--version"))?;
    ensure!(named.contains(version), "the program of version {version} reports {named}");
    // A rename, so that an interrupted run leaves no partial program.
    std::fs::rename(built, &program).context("cannot keep the program")?;
    Ok(program)
}

/// Extracts the release, and returns a cargo for it that puts its programs into `folder`. It uses the dependencies that
/// this tree has compiled, as far as its lock file has the same versions.
fn released_cargo(folder: &Path) -> Result<Command> {
    // This folder never changes, because the outputs of build scripts name it.
    let sources = RELEASE.program().with_file_name("source");
    RELEASE.extract(&sources)?;
    let mut command = cargo();
    command.current_dir(&sources).env("CARGO_TARGET_DIR", folder);
    command.envs([("CARGO_PROFILE_DEV_DEBUG", "false"), ("CARGO_INCREMENTAL", "0")]);
    let manifest = sources.join("Cargo.toml");
    // A newer compiler finds more of what a release denies.
    let mut released = read_to_string(&manifest)?.replace("= \"deny\"", "= \"warn\"");
    let current = read_to_string(root().join("Cargo.toml"))?;
    for header in SHARED {
        released = format!("{}\n{}\n", released.replace(table(&released, header), ""), table(&current, header));
    }
    command.args(["--config", "profile.dev.package.queue.opt-level=0"]);
    // Only intermediate files go there, each with a hash in its name.
    command.env("CARGO_BUILD_BUILD_DIR", target());
    // The wrapper is part of the hashes of the release's own crates, so they differ from this tree's.
    command.env("RUSTC_WORKSPACE_WRAPPER", "/usr/bin/env");
    std::fs::write(manifest, released)?;
    Ok(command)
}

/// Returns a table of a manifest, from its header to the next empty line.
fn table<'a>(manifest: &'a str, header: &str) -> &'a str {
    manifest.find(header).and_then(|start| manifest[start..].split("\n\n").next()).unwrap_or_default()
}
