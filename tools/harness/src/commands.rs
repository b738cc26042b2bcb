//! Runs programs to their end, and installs those that the machine lacks.

use std::process::{Command, Output, Stdio};

use anyhow::{Context, Result, ensure};

use crate::target;

/// Runs a command until it exits and returns its standard output.
///
/// # Errors
/// Fails if the command fails. The error contains its output.
pub fn printed(command: &mut Command) -> Result<String> {
    let Output { status, stdout, stderr } = ended(command)?;
    let both = || format!("{}{}", String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    ensure!(status.success(), "{command:?} exited with {status}:\n{}", both());
    String::from_utf8(stdout).context("the output is not valid UTF-8")
}

/// Runs a command until it exits, with any status.
///
/// # Errors
/// Fails if the command cannot be started.
pub fn ended(command: &mut Command) -> Result<Output> {
    command.stdin(Stdio::null());
    command.output().with_context(|| format!("cannot run {command:?}"))
}

/// Installs the programs that this machine lacks. `needs`: a command that looks for the program, and the Debian
/// packages that contain it.
///
/// # Errors
/// Fails if a program is missing and `apt-get` cannot install it, or installs a version that is too old.
#[expect(clippy::print_stderr, reason = "the user must learn what is installed on the machine")]
pub fn install(needs: &[(&str, &str)]) -> Result<()> {
    // Checks that run side by side take turns.
    let turn = std::fs::File::create(target().join("install.lock"))?;
    turn.lock()?;
    let missing = needs.iter().filter(|(test, _)| is_missing(test)).flat_map(|(_, packages)| packages.split(' '));
    let missing: Vec<&str> = missing.collect();
    if missing.is_empty() {
        return Ok(());
    }
    eprintln!("installing {}", missing.join(" "));
    for arguments in [&["update"][..], &[&["install", "--yes", "--no-install-recommends"][..], &missing].concat()] {
        let mut command = Command::new("apt-get");
        command.arg("--quiet=2").args(arguments).env("DEBIAN_FRONTEND", "noninteractive").stdout(Stdio::null());
        let status = command.status().context("apt-get is not available; install the packages above")?;
        ensure!(status.success(), "apt-get {} failed", arguments.join(" "));
    }
    require(needs).context("this system's packages are too old")
}

/// Like [`install`], but installs nothing.
///
/// # Errors
/// Fails if a program is missing.
pub fn require(needs: &[(&str, &str)]) -> Result<()> {
    for (test, packages) in needs {
        ensure!(!is_missing(test), "`{test}` fails; install a current version of {packages}");
    }
    Ok(())
}

/// Whether the shell command `test`, which looks for a program, fails.
fn is_missing(test: &str) -> bool {
    let status = Command::new("bash").args(["-c", test]).stdout(Stdio::null()).stderr(Stdio::null()).status();
    !status.is_ok_and(|status| status.success())
}
