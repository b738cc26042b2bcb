//! `cargo xtask programs`: runs small programs of the releases on their own release and on the current server.
//!
//! The programs are the tests in `xtask/programs/`. They notice a request that keeps its name and changes its meaning,
//! which `surface` cannot see.

use std::os::unix::fs::symlink;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::ci::bash;
use crate::programs::{Folder, PYTHON, Program, install};
use crate::releases::{self, RELEASES};
use crate::tools::HELM;

#[derive(Args)]
pub(crate) struct ProgramsArgs {
    #[command(flatten)]
    program: Program,
    /// Arguments for pytest, for example `-k redrive`.
    #[arg(last = true)]
    pytest: Vec<String>,
}

/// The releases that have programs.
const VERSIONS: [&str; 2] = ["0.4.0", "0.5.0"];

/// Installs the tools, builds the TypeScript SDKs, lints the programs and runs them. All versions share the tools.
const RUN: &str = r#"programs=$PWD/xtask/programs tools=$VERSIONS/venv/bin
    export PYTHONPATH=$PWD/sdks/conformance PYTHONPYCACHEPREFIX=$VERSIONS/bytecode RUFF_NO_CACHE=true
    python3 -m venv "$VERSIONS/venv"
    "$tools/pip" install --quiet --no-compile --disable-pip-version-check --requirement "$programs/requirements.txt"
    (cd sdks/python; "$tools/ruff" check --config pyproject.toml "$programs")
    (cd sdks/python; "$tools/ruff" format --check --config pyproject.toml "$programs")

    git ls-files -z --cached --others --exclude-standard deploy/helm sdks/{python,typescript} |
        xargs -0 cp --parents --target-directory "$VERSIONS/current"
    cd "$VERSIONS/current/sdks/typescript"
    npm ci --silent --no-audit --no-fund --ignore-scripts
    ln -s "$PWD/node_modules" "$VERSIONS/0.4.0/sdks/typescript"
    for version in 0.4.0 current; do
        node_modules/.bin/tsc --noCheck --declaration false --project "$VERSIONS/$version/sdks/typescript"
    done

    cd "$programs"
    "$tools/pytest" --quiet --tb=short --numprocesses=4 -p no:cacheprovider --basetemp "$VERSIONS/tests" "$@""#;

/// Runs the programs.
///
/// # Errors
/// Fails if a release cannot be built, a tool cannot be installed, or a program fails.
pub(crate) fn run(args: &ProgramsArgs) -> Result<()> {
    install(&[PYTHON, ("npm --version", "npm")])?;
    // Inside the checkout, Node.js would take its `package.json` for the SDK.
    let versions = Folder::below(&std::env::temp_dir(), "programs")?;
    std::fs::create_dir(versions.within("current"))?;
    symlink(args.program.path()?, versions.within("current/codeq"))?;
    for release in RELEASES.iter().filter(|release| VERSIONS.contains(&release.version)) {
        let folder = versions.within(release.version);
        release.extract(&folder)?;
        symlink(releases::program(release)?, folder.join("codeq"))?;
    }
    symlink(HELM.path()?, versions.within("helm"))?;
    let status = bash(RUN).arg("programs").args(&args.pytest).env("VERSIONS", &versions.0).status();
    ensure!(status.context("cannot run bash")?.success(), "a program of a release fails; see above");
    Ok(())
}
