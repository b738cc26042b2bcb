//! The options of `codeq dev`, and the layout of its data directory.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::local::dev::leader::PID_FILE;

/// Address at which commands look for a server by default.
pub(super) const HTTP_ADDR: &str = "127.0.0.1:8080";

#[derive(Args)]
pub(crate) struct DevArgs {
    /// Number of nodes. Three nodes tolerate the failure of one.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub(super) nodes: u16,
    /// Loopback address of the first node; the other nodes use the next ports. Port 0 selects free ports.
    #[arg(long, value_name = "ADDR", default_value = HTTP_ADDR)]
    pub(super) http_addr: String,
    /// Data directory, with a subdirectory for each node.
    #[arg(long, value_name = "PATH", default_value = "./codeq-dev")]
    pub(super) data_dir: PathBuf,
    /// Log level. At the level warn, a cluster prints its messages about members and elections without their fields.
    #[arg(long, value_name = "LEVEL", default_value = "warn")]
    pub(super) log_level: String,
}

/// Free disk space below which nodes report a full disk. Lower than the server's defaults, because the disk of a
/// workstation is often nearly full.
pub(super) const DISK_LIMITS: [(&str, &str); 2] = [("disk-low", "256MiB"), ("disk-critical", "64MiB")];

/// The name of a node and of its directory. `number` starts at 1.
pub(super) fn name(number: u16) -> String {
    format!("node-{number}")
}

/// Creates the data directory and makes Git ignore it, because it is in the user's repository by default. Leaves a
/// folder with other files unchanged: the user may want to commit them.
pub(super) fn hide_from_git(directory: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(directory)?;
    for entry in std::fs::read_dir(directory)? {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        let is_own = name == "peers" || name.starts_with("node-") || name.starts_with(PID_FILE);
        if !is_own {
            return Ok(());
        }
    }
    std::fs::write(directory.join(".gitignore"), "# Created by codeq dev.\n*\n")
}
