//! Builds the binaries of this repository.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::Args;
pub(crate) use harness::{Folder, install, start, target};
use serde_json::Value;

use crate::repository::{cargo, output, root};

#[derive(Args, Default)]
pub(crate) struct Program {
    /// `codeq` binary to use. Default: the one in the variable CODEQ, or a new build, which is a release build for
    /// packages, measurements and long tests.
    #[arg(long)]
    program: Option<PathBuf>,
}

impl Program {
    /// Returns the absolute path of the binary, by default of the development build.
    ///
    /// # Errors
    /// Fails if the binary does not exist or does not build.
    pub(crate) fn path(&self) -> Result<PathBuf> {
        self.given_or(&["build"])
    }

    /// Like [`Program::path`], by default of the release build.
    pub(crate) fn optimised(&self) -> Result<PathBuf> {
        self.given_or(&["build", "--release"])
    }

    fn given_or(&self, build: &[&str]) -> Result<PathBuf> {
        let given = self.program.clone().or_else(|| std::env::var_os("CODEQ").map(PathBuf::from));
        let path = given.map_or_else(|| built(&root(), build, "codeq"), Ok)?;
        path.canonicalize().with_context(|| format!("cannot find {}", path.display()))
    }
}

/// Python with virtual environments, for [`install`].
pub(crate) const PYTHON: (&str, &str) =
    ("python3 -c 'import ensurepip, sys, venv; sys.exit(sys.version_info < (3, 15))'", "python3-venv");

/// The reverse proxies, for [`install`].
pub(crate) const HAPROXY: (&str, &str) = ("/usr/sbin/haproxy -v", "haproxy");
pub(crate) const NGINX: (&str, &str) = ("/usr/sbin/nginx -v", "nginx-light");

/// Builds the example application `hello-cluster` and returns its path.
pub(crate) fn build_hello() -> Result<PathBuf> {
    // Like the tests, so that CI builds it once.
    built(&root(), &["test", "--workspace", "--test", "three_nodes", "--no-run"], "hello-cluster")
}

/// Builds the example application `crawl` and returns its path.
pub(crate) fn build_crawl(is_optimised: bool) -> Result<PathBuf> {
    let like_tests = ["test", "--workspace", "--test", "sums", "--no-run"];
    built(&root(), if is_optimised { &["build", "--release", "--package", "crawl"] } else { &like_tests }, "crawl")
}

/// Builds a program from these sources and returns its path.
pub(crate) fn built(source: &Path, arguments: &[&str], target: &str) -> Result<PathBuf> {
    built_with(source, arguments, target, &[])
}

/// Like [`built`], with variables for cargo.
pub(crate) fn built_with(
    source: &Path,
    arguments: &[&str],
    target: &str,
    variables: &[(&str, &str)],
) -> Result<PathBuf> {
    let mut command = cargo();
    command.envs(variables.iter().copied());
    command.env("CARGO_TARGET_DIR", self::target());
    command.args(arguments).args(["--locked", "--message-format", "json-render-diagnostics"]);
    // The metric codeq_build_info names the commit. Other builds than releases would be repeated after each commit, and
    // sources without a repository have none.
    if arguments.contains(&"--release")
        && let Ok(commit) = output(Command::new("git").args(["rev-parse", "--short=12", "HEAD"]))
    {
        command.env("CODEQ_COMMIT", commit.trim());
    }
    let output = command.current_dir(source).stderr(Stdio::inherit()).output().context("cannot run cargo")?;
    ensure!(output.status.success(), "{target} does not build");
    let messages = String::from_utf8(output.stdout).context("cargo's output is not valid UTF-8")?;
    let executable = messages.lines().find_map(|line| {
        let message: Value = serde_json::from_str(line).ok()?;
        let is_it = message.get("target")?.get("name")?.as_str()? == target;
        is_it.then(|| message.get("executable")?.as_str().map(PathBuf::from)).flatten()
    });
    executable.with_context(|| format!("cargo did not report the path of {target}"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// Goal: `cargo test --workspace` uses each crate that `cargo run` has compiled.
    #[test]
    fn tests_enable_no_further_feature_of_the_program() {
        let features = |options: &[&str]| {
            let tree = output(cargo().args(["tree", "--locked", "--prefix=none", "--format={p} {f}"]).args(options));
            tree.unwrap().lines().map(|line| line.replace(" (*)", "")).collect::<BTreeSet<_>>()
        };
        let of_tests = features(&["--workspace", "--edges=no-proc-macro,normal,dev"]);
        for of_program in features(&["--edges=no-proc-macro,normal"]) {
            let name = of_program.split(' ').next();
            let others: Vec<_> = of_tests.iter().filter(|line| line.split(' ').next() == name).collect();
            assert!(
                of_tests.contains(&of_program),
                "crates/cli/Cargo.toml has {of_program}, but tests need {others:?}"
            );
        }
    }
}
