//! `codeq test-server`: a server without files, whose clock the test advances.

use std::io::Write;
use std::path::Path;
use std::process::{ChildStdin, Command};
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::{PATIENCE, Process, Server};

/// A running test server. Dropping it kills the process.
#[derive(Debug)]
pub struct TestServer {
    /// Its address and its process.
    pub server: Server,
    input: ChildStdin,
    /// The number of the last line of output that was read.
    read: usize,
}

impl TestServer {
    /// Starts the server with flags of `codeq serve`, and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the server exits or does not become ready in time.
    pub fn start(codeq: &Path, options: &[&str]) -> Result<TestServer> {
        let mut command = Command::new(codeq);
        command.arg("test-server").args(options);
        let (process, input) = Process::with_input(command, None)?;
        Ok(TestServer { server: Server::ready(process)?, input, read: 0 })
    }

    /// Moves the clock forward. Returns when the due delays and leases have ended.
    ///
    /// # Errors
    /// Fails if the server has exited or refuses the step.
    pub fn advance(&mut self, by: Duration) -> Result<()> {
        writeln!(self.input, "advance {}", by.as_millis()).context("cannot write to the server")?;
        loop {
            // The output also has the log.
            let (number, line) = self.server.process.line(self.read, &["ok", "error: "], PATIENCE)?;
            self.read = number;
            if line == "ok" {
                return Ok(());
            } else if let Some(error) = line.strip_prefix("error: ") {
                bail!("the server cannot advance its clock: {error}");
            }
        }
    }
}
