//! Separates Kubernetes from the machine: it gets its own network, mounts, host name, processes and cgroup.
//!
//! The child process is the first of its PID namespace, so the kernel ends every server and container with it.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::{PATIENCE, eventually, printed};
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::Pid;

use crate::kubernetes::shell::bash;

/// The address of the servers, on the loopback interface. The files in `xtask/kubernetes` repeat it.
pub(super) const ADDRESS: &str = "10.200.0.1";

/// The addresses of services.
pub(super) const SERVICES: &str = "10.96.0.0/16";

/// The kubelet writes these settings of the whole machine. It gets plain files in their place.
const KERNEL_SETTINGS: &str = "vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops \
                               kernel/keys/root_maxkeys kernel/keys/root_maxbytes";

/// Runs this command again in new namespaces, with only these variables, and removes its cgroups afterwards.
pub(super) fn run_apart(folder: &Path, variables: &[(&str, OsString)]) -> Result<()> {
    let cgroups = cgroup_folders(&cgroup(folder)?)?;
    for cgroup in &cgroups {
        fs::create_dir(cgroup).with_context(|| format!("cannot create {}; run as root", cgroup.display()))?;
    }
    let result = run_child(folder, variables);
    for cgroup in &cgroups {
        // A cgroup is busy until the kernel has ended its processes.
        eventually(PATIENCE, || printed(Command::new("find").arg(cgroup).args(["-type", "d", "-delete"])))?;
    }
    result
}

fn run_child(folder: &Path, variables: &[(&str, OsString)]) -> Result<()> {
    let mut command = Command::new("setpriv");
    command.args([
        "--pdeathsig",
        "KILL",
        "unshare",
        "--net",
        "--mount",
        "--uts",
        "--pid",
        "--mount-proc",
        "--kill-child",
    ]);
    command.arg(std::env::current_exe()?).args(std::env::args_os().skip(1)).arg("--apart").arg(folder);
    let mut child = command.env_clear().envs(variables.iter().cloned()).spawn().context("install util-linux")?;
    fs::write(folder.join("parent"), child.id().to_string())?;
    // The child ignores these signals, and this process must outlive it to clean up.
    let signals = SigSet::from_iter([Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP]);
    signals.thread_block()?;
    let id = Pid::from_raw(child.id().try_into()?);
    std::thread::spawn(move || signals.wait().and_then(|_| kill(id, Signal::SIGKILL)));
    let status = child.wait()?;
    ensure!(status.code().is_some(), "interrupted");
    ensure!(status.success(), "see the error above; the logs of Kubernetes are in target/kubernetes");
    Ok(())
}

/// Returns the ID, on the machine, of the process that has created the namespaces.
pub(super) fn parent_id(folder: &Path) -> Result<String> {
    Ok(fs::read_to_string(folder.join("parent"))?)
}

/// Sets up the new namespaces, with `/var/lib` in `folder`. Returns the name of the cgroup for the pods.
pub(super) fn enter(folder: &Path) -> Result<String> {
    ensure!(std::process::id() == 1, "--apart requires new namespaces");
    let script = format!(
        "mkdir lib log
         mount --bind lib /var/lib
         mount --bind log /var/log
         mount -t tmpfs tmpfs /run
         for setting in {KERNEL_SETTINGS}; do
             copy=$(mktemp -p /run)
             cat /proc/sys/$setting > $copy
             mount --bind $copy /proc/sys/$setting
         done
         mount --make-rshared /
         hostname machine
         ip link set lo up
         ip address add {ADDRESS}/32 dev lo
         ip link add pods address 02:00:00:00:00:01 up type bridge
         ip route add {SERVICES} dev pods src {ADDRESS}"
    );
    printed(&mut bash(folder, &script))?;
    cgroup(folder)
}

/// The cgroup is named after the folder, which only this run uses.
fn cgroup(folder: &Path) -> Result<String> {
    Ok(folder.file_name().context("the folder has a name")?.display().to_string())
}

/// Returns the folder of a cgroup in each hierarchy.
fn cgroup_folders(name: &str) -> Result<Vec<PathBuf>> {
    let mounts =
        printed(Command::new("findmnt").args(["--list", "--noheadings", "--types=cgroup,cgroup2", "--output=TARGET"]))?;
    Ok(mounts.lines().map(|mount| Path::new(mount).join(name)).collect())
}
