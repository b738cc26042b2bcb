//! The working folder of the tests, with the Python clients and a certificate.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Result;

use crate::docker::printed;
use crate::programs::Folder;
use crate::repository::root;

/// Time limit for a program to start, or to show an effect.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(120);

/// What the parts share.
pub(super) struct Setup {
    pub(super) codeq: PathBuf,
    pub(super) folder: Folder,
}

/// Returns the path of a file in `xtask/interop`.
pub(super) fn source(name: &str) -> PathBuf {
    root().join("xtask/interop").join(name)
}

impl Setup {
    /// Returns the path of a file in the working folder, for a configuration.
    pub(super) fn path(&self, name: &str) -> String {
        self.folder.within(name).display().to_string()
    }

    /// Returns a command that runs in the working folder.
    pub(super) fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir(&self.folder.0);
        command
    }

    /// Returns a command that runs a Python client.
    pub(super) fn client(&self, name: &str) -> Command {
        let mut command = self.command(self.path("venv/bin/python"));
        // The clients must reach loopback directly, whatever proxy the machine uses for its packages.
        command.arg("-B").arg(source(name)).env("no_proxy", "127.0.0.1");
        // With these, `requests` would ignore the authority of the test.
        command.env_remove("REQUESTS_CA_BUNDLE").env_remove("CURL_CA_BUNDLE");
        command
    }

    pub(super) fn install_clients(&self) -> Result<()> {
        printed(self.command("python3").args(["-m", "venv", "venv"]))?;
        let mut pip = self.command(self.path("venv/bin/pip"));
        pip.args(["install", "--quiet", "--no-compile", "--disable-pip-version-check", "--requirement"]);
        printed(pip.arg(source("requirements.txt")).arg(root().join("sdks/python"))).map(drop)
    }

    /// Writes `ca.pem`, and `own.pem` with `own.key`, which servers on loopback and their clients can show.
    pub(super) fn issue_certificate(&self) -> Result<()> {
        let common = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1";
        for own in [
            "-subj /CN=authority -keyout ca.key -out ca.pem -addext keyUsage=critical,keyCertSign",
            "-subj /CN=loopback -keyout own.key -out own.pem -CA ca.pem -CAkey ca.key \
             -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1",
        ] {
            printed(self.command("openssl").args(common.split(' ')).args(own.split(' ')))?;
        }
        Ok(())
    }
}
