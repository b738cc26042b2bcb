//! `cargo xtask dashboard`: checks the sources of the dashboard, compares the committed files with a fresh build, and
//! tests them in a browser against a real cluster.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::programs::{Program, install, target};
use crate::repository::{as_its_user, root};

#[derive(Args)]
pub(crate) struct DashboardArgs {
    /// Run only the tests whose titles match this regular expression. Default: all.
    title: Option<String>,
    #[command(flatten)]
    program: Program,
}

/// Programs of the tests, with their Debian packages.
pub(crate) const NEEDS: &[(&str, &str)] = &[
    ("node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'", "nodejs"),
    ("npm --version", "npm"),
    ("chromium --version", "chromium"),
    ("python3 --version", "python3"),
];

/// Runs the checks and the tests.
///
/// # Errors
/// A check or a test fails.
pub(crate) fn run(args: &DashboardArgs) -> Result<()> {
    install(NEEDS)?;
    let program = args.program.path()?;
    npm(&program, &["ci", "--no-audit", "--no-fund"])?;
    npm(&program, &["run", "check"])?;
    let built = target().join("dashboard");
    let folder = built.to_str().context("the path of the build folder is not valid UTF-8")?;
    npm(&program, &["run", "build", "--", "--emptyOutDir", "--outDir", folder])?;
    let mut diff = Command::new("diff");
    let same = diff.args(["--recursive", "--brief"]).arg(&built).arg(root().join("dashboard/dist")).status()?;
    ensure!(same.success(), "dashboard/dist is outdated: run `npm run build` in dashboard/ and commit the result");
    match &args.title {
        Some(title) => npm(&program, &["test", "--", "--grep", title]),
        None => npm(&program, &["test"]),
    }
}

/// Runs a script of `dashboard/package.json`, or another command of npm.
pub(crate) fn npm(program: &Path, arguments: &[&str]) -> Result<()> {
    let mut command = as_its_user(Command::new("npm"));
    let status = command.args(arguments).env("CODEQ", program).current_dir(root().join("dashboard")).status();
    ensure!(status.context("cannot run npm: install Node.js")?.success(), "npm {} failed", arguments.join(" "));
    Ok(())
}
