//! Runs shell commands with a time limit.

use std::path::Path;
use std::process::Command;

/// Time limit of one script, in the format of `timeout`.
const SCRIPT_MAX: &str = "10m";

/// Returns a command that runs `script` in `folder` until its first failure, with the kubeconfig of that folder.
pub(super) fn bash(folder: impl AsRef<Path>, script: &str) -> Command {
    let mut command = Command::new("timeout");
    command.args([SCRIPT_MAX, "bash", "-ec", script]).current_dir(&folder);
    command.env("KUBECONFIG", folder.as_ref().join("kubeconfig.yaml"));
    command
}
