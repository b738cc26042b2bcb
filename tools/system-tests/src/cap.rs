//! The limit of a node's memory: a control group, as in a container.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

/// A limit that ends a node which exceeds it.
pub(crate) enum MemoryCap {
    /// The folder of a control group.
    Group(PathBuf),
    /// `ulimit -d`, in bytes. It also counts memory that is mapped and unused, which grows in a long run.
    Mappings(u64),
}

impl MemoryCap {
    /// Creates a control group. If this machine allows none, says so and limits the mappings instead.
    pub(crate) fn new(name: &str, bytes: u64) -> MemoryCap {
        create_group(name, bytes).unwrap_or_else(|why| {
            println!("{name} runs under ulimit -d, because it cannot have a control group: {why:#}");
            MemoryCap::Mappings(bytes)
        })
    }

    /// Returns a command that runs `program` within the limit.
    pub(crate) fn command(&self, program: &Path) -> Command {
        let mut command;
        match self {
            MemoryCap::Group(folder) => {
                command = Command::new("sh");
                command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(folder.join("cgroup.procs"));
            }
            MemoryCap::Mappings(bytes) => {
                command = Command::new("prlimit");
                command.arg(format!("--data={bytes}"));
            }
        }
        command.arg(program);
        command
    }
}

impl Drop for MemoryCap {
    fn drop(&mut self) {
        if let MemoryCap::Group(folder) = self {
            // An empty group that remains does no harm.
            let _ = std::fs::remove_dir(folder);
        }
    }
}

fn create_group(name: &str, bytes: u64) -> Result<MemoryCap> {
    let memberships = std::fs::read_to_string("/proc/self/cgroup")?;
    let own = |marker| memberships.lines().find_map(|line| Some(line.split_once(marker)?.1));
    let mount = Path::new("/sys/fs/cgroup");
    let (parent, limit) = if let Some(group) = own(":memory:/") {
        (mount.join("memory").join(group), "memory.limit_in_bytes")
    } else {
        // In version 2, a group with processes cannot give its children limits.
        let group = Path::new(own("0::/").context("this process has no control group")?);
        (mount.join(group.parent().unwrap_or(group)), "memory.max")
    };
    let folder = parent.join(format!("codeq-test-{}-{name}", std::process::id()));
    std::fs::create_dir(&folder).with_context(|| format!("cannot create {}", folder.display()))?;
    let group = MemoryCap::Group(folder.clone());
    std::fs::write(folder.join(limit), bytes.to_string()).with_context(|| format!("cannot write {limit}"))?;
    Ok(group)
}
