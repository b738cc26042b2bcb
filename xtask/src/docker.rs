//! Docker on this machine. Uses a running daemon, or installs Docker and starts one. Stops only the daemon that it
//! started.

use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use harness::{Process, Signal, eventually, install};
pub(crate) use harness::{ended, printed};

/// Time limit for the daemon to start, and to stop.
const DAEMON_MAX: Duration = Duration::from_secs(60);

/// A running Docker daemon. Dropping it stops the daemon if this process started it.
pub(crate) struct Engine {
    /// `None` if the daemon was already running.
    daemon: Option<Process>,
}

impl Engine {
    /// Finds a running daemon or starts one.
    ///
    /// # Errors
    /// Fails if no daemon is running and none can be installed or started.
    pub(crate) fn running() -> Result<Engine> {
        install(&NEEDS)?;
        if has_daemon() {
            return Ok(Engine { daemon: None });
        }
        let mut daemon = Process::start(Command::new("dockerd"), None)?;
        let answers = eventually(DAEMON_MAX, || Ok(!daemon.has_ended()? && daemon_version().map(|_| true)?));
        if !answers.with_context(|| daemon.printed())? {
            bail!("dockerd has exited:\n{}", daemon.end(DAEMON_MAX)?.output);
        }
        Ok(Engine { daemon: Some(daemon) })
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        let Some(daemon) = &mut self.daemon else { return };
        // On SIGTERM the daemon stops its containers. On SIGKILL it leaves them running. Ignore errors: it may already
        // have exited.
        let _ = daemon.signal(Signal::SIGTERM);
        let _ = daemon.end(DAEMON_MAX);
    }
}

/// Whether a daemon answers. Installs and starts nothing.
pub(crate) fn has_daemon() -> bool {
    daemon_version().is_ok()
}

fn daemon_version() -> Result<String> {
    docker(&["version", "--format", "{{.Server.Version}}"])
}

/// The programs that this module needs, each with the Debian package that contains it.
const NEEDS: [(&str, &str); 2] = [
    ("docker --version && { docker version || dockerd --version; }", "docker.io"),
    ("docker compose version || docker-compose --version", "docker-compose"),
];

/// Whether the `docker compose` plugin is installed, which supports `--wait`. The older program is `docker-compose`.
pub(crate) fn has_compose_plugin() -> bool {
    docker(&["compose", "version"]).is_ok()
}

/// Runs `docker` with these arguments and returns its output.
///
/// # Errors
/// Fails if the command fails.
pub(crate) fn docker(arguments: &[&str]) -> Result<String> {
    printed(Command::new("docker").args(arguments))
}

/// Returns the log lines of a container, all of them or those after `since`.
///
/// # Errors
/// Fails if there is no such container.
pub(crate) fn logs(container: &str, since: Option<&str>) -> Result<Vec<String>> {
    let mut command = Command::new("docker");
    command.arg("logs").args(since.iter().flat_map(|since| ["--since", *since])).arg(container);
    let Output { status, stdout, stderr } = ended(&mut command)?;
    ensure!(status.success(), "{command:?}: {}", String::from_utf8_lossy(&stderr));
    let both = [stdout, stderr].concat();
    Ok(String::from_utf8_lossy(&both).lines().map(str::to_owned).collect())
}
