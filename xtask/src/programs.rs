//! Builds and starts the binaries of this repository, and creates folders for their data.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use clap::Args;
use harness::{Process, Server};
use serde_json::Value;

use crate::repository::{cargo, output, root};

#[derive(Args)]
pub(crate) struct Program {
    /// `codeq` binary to use. Default: the one in the variable CODEQ, or a new release build.
    #[arg(long)]
    program: Option<PathBuf>,
}

impl Program {
    /// Returns the absolute path of the binary.
    ///
    /// # Errors
    /// Fails if the binary does not exist or does not build.
    pub(crate) fn path(&self) -> Result<PathBuf> {
        let path = self.program.clone().map_or_else(codeq, Ok)?;
        path.canonicalize().with_context(|| format!("cannot find {}", path.display()))
    }
}

/// Starts `codeq serve` on a free loopback port and waits until it is ready.
///
/// # Errors
/// Fails if the server exits or does not become ready in time.
pub(crate) fn start(codeq: &Path, data: &Path, options: &[&str]) -> Result<Server> {
    Server::ready(spawn(codeq, data, options)?)
}

/// Starts `codeq serve` without waiting.
///
/// # Errors
/// Fails if the binary cannot be started.
pub(crate) fn spawn(codeq: &Path, data: &Path, options: &[&str]) -> Result<Process> {
    let mut command = Command::new(codeq);
    // The free space of this machine's disk must not affect the test.
    command.args(["serve", "--disk-low", "0", "--disk-critical", "0", "--http-addr", "127.0.0.1:0"]);
    command.arg("--data-dir").arg(data).args(options);
    Process::start(command, None)
}

/// A folder in the build folder. Dropping it deletes the folder. The system's temporary folder may be in memory, which
/// would make fsync meaningless.
pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    pub(crate) fn new(name: &str) -> Result<Folder> {
        Folder::below(&target(), name)
    }

    /// Creates the folder elsewhere than in the build folder.
    pub(crate) fn below(parent: &Path, name: &str) -> Result<Folder> {
        let path = parent.join(format!("xtask-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Folder(path))
    }

    /// Returns the path of an entry in the folder.
    pub(crate) fn within(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // Ignore errors: files that remain are in the build folder or the temporary one.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// The build folder.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Python with virtual environments, for [`install`].
pub(crate) const PYTHON: (&str, &str) = ("python3 -c 'import ensurepip, venv'", "python3-venv");

/// Whether the shell command `test`, which looks for a program, fails.
fn is_missing(test: &str) -> bool {
    let status = Command::new("bash").args(["-c", test]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    !status.is_ok_and(|status| status.success())
}

/// Installs the programs that this machine lacks. `needs`: a command that looks for the program, and the Debian
/// packages that contain it.
///
/// # Errors
/// Fails if a program is missing and `apt-get` cannot install it, or installs a version that is too old.
pub(crate) fn install(needs: &[(&str, &str)]) -> Result<()> {
    // Checks that run side by side take turns.
    let turn = std::fs::File::create(target().join("install.lock"))?;
    turn.lock()?;
    let missing = needs.iter().filter(|(test, _)| is_missing(test)).flat_map(|(_, packages)| packages.split(' '));
    let missing: Vec<&str> = missing.collect();
    if missing.is_empty() {
        return Ok(());
    }
    println!("installing {}", missing.join(" "));
    for arguments in [&["update"][..], &[&["install", "--yes", "--no-install-recommends"][..], &missing].concat()] {
        let mut command = Command::new("apt-get");
        command.arg("--quiet=2").args(arguments).env("DEBIAN_FRONTEND", "noninteractive").stdout(Stdio::null());
        let status = command.status().context("apt-get is not available; install the packages above")?;
        ensure!(status.success(), "apt-get {} failed", arguments.join(" "));
    }
    for (test, packages) in needs {
        ensure!(!is_missing(test), "`{test}` fails with this system's {packages}; install a newer version");
    }
    Ok(())
}

/// Returns the binary of the server: the one in the variable `CODEQ`, or a new release build.
pub(crate) fn codeq() -> Result<PathBuf> {
    let release = || built(&root(), &["build", "--release", "--package", "codeq", "--bin", "codeq"], "codeq");
    std::env::var_os("CODEQ").map_or_else(release, |path| Ok(path.into()))
}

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

/// Builds the benchmark server that returns fixed responses, and returns its path.
pub(crate) fn build_bare() -> Result<PathBuf> {
    built(&root(), &["bench", "--no-run", "--package", "codeq", "--bench", "bare"], "bare")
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
    // A copy with planted bugs is built many times. These settings also keep its files apart from those of the
    // repository.
    if source != root() {
        command.env("CARGO_INCREMENTAL", "1").env("CARGO_PROFILE_DEV_CODEGEN_UNITS", "256");
    }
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
