//! A process that serves HTTP requests.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::{Client, Process, eventually};

/// A running server. Dropping it kills the process.
#[derive(Debug)]
pub struct Server {
    /// The process of the server.
    pub process: Process,
    addr: SocketAddr,
}

/// Time limit for a server to become ready.
const START_MAX: Duration = Duration::from_secs(120);

impl Server {
    /// Creates a server for a process that will listen on `addr`. Does not wait.
    pub fn at(process: Process, addr: SocketAddr) -> Server {
        Server { process, addr }
    }

    /// Waits until the process prints an `http://` URL and is ready there.
    ///
    /// # Errors
    /// Fails if the process exits or does not become ready in time.
    pub fn ready(process: Process) -> Result<Server> {
        let mut server = Server::listening(process)?;
        server.wait_until_ready()?;
        Ok(server)
    }

    /// Waits until the process prints an `http://` URL.
    ///
    /// # Errors
    /// Fails if the process exits or prints no URL in time.
    pub fn listening(process: Process) -> Result<Server> {
        let mut after = 0;
        loop {
            let (place, line) =
                process.line(after, &["http://"], START_MAX).context("the server printed no address")?;
            if let Some(addr) = address(&line) {
                return Ok(Server { process, addr });
            }
            after = place;
        }
    }

    /// The address on which the server listens.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The URL of the server.
    pub fn url(&self) -> String {
        format!("http://{}", self.addr)
    }

    /// Waits until the server reports that it is ready.
    ///
    /// # Errors
    /// Fails if the server exits or does not become ready in time.
    pub fn wait_until_ready(&mut self) -> Result<()> {
        let ready = eventually(START_MAX, || {
            if self.process.has_ended()? {
                return Ok(false);
            }
            let answer = Client::connect(self.addr)?.get("/readyz")?;
            ensure!(answer.status == 200, "the server is not ready: {answer}");
            Ok(true)
        });
        let ready = ready.with_context(|| self.process.printed())?;
        ensure!(ready, "the server has exited:\n{}", self.process.printed());
        Ok(())
    }
}

/// Starts `codeq serve` on a free loopback port and waits until it is ready.
///
/// # Errors
/// Fails if the server exits or does not become ready in time.
pub fn start(codeq: &Path, data: &Path, options: &[&str]) -> Result<Server> {
    Server::ready(spawn(codeq, data, options)?)
}

/// Starts `codeq serve` without waiting.
///
/// # Errors
/// Fails if the binary cannot be started.
pub fn spawn(codeq: &Path, data: &Path, options: &[&str]) -> Result<Process> {
    let mut command = Command::new(codeq);
    // The free space of this machine's disk must not affect the test.
    command.args(["serve", "--disk-low", "0", "--disk-critical", "0", "--http-addr", "127.0.0.1:0"]);
    command.arg("--data-dir").arg(data).args(options);
    Process::start(command, None)
}

/// Returns the address in a line of output.
fn address(line: &str) -> Option<SocketAddr> {
    let (_, rest) = line.split_once("http://")?;
    let end = rest.find(|character: char| !(character.is_ascii_digit() || ".:[]".contains(character)));
    rest[..end.unwrap_or(rest.len())].trim_end_matches(['.', ':']).parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: finds the server's address in every format in which it is printed.
    #[test]
    fn an_address_is_found_in_a_line() {
        let found = |line| address(line).map(|addr| addr.to_string());
        for line in
            ["serves http://127.0.0.1:8080, data in a", "http://127.0.0.1:8080.", "{\"msg\":\"http://127.0.0.1:8080\"}"]
        {
            assert_eq!(found(line).as_deref(), Some("127.0.0.1:8080"));
        }
        assert_eq!(found("http://localhost:8080"), None);
    }
}
