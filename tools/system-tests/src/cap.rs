//! The limit of a node's memory: a control group, as in a container.

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::control_group::ControlGroup;

/// A limit that ends a node which exceeds it.
pub(crate) enum MemoryCap {
    Group(ControlGroup),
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
            MemoryCap::Group(group) => {
                command = Command::new("sh");
                command.args(["-c", r#"echo $$ > "$0" && exec "$@""#]).arg(group.file("cgroup.procs"));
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

fn create_group(name: &str, bytes: u64) -> Result<MemoryCap> {
    let group = ControlGroup::new("memory", name)?;
    group.write(if group.is_version_1 { "memory.limit_in_bytes" } else { "memory.max" }, bytes)?;
    Ok(MemoryCap::Group(group))
}
