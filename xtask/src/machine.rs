//! The machine on which figures are measured.

use std::process::Command;

use anyhow::Result;

use crate::repository::output;

/// Describes the machine, the date and the commit.
///
/// # Errors
/// Fails if git or rustc cannot be run.
pub(crate) fn machine() -> Result<String> {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let cpu_info = read("/proc/cpuinfo");
    let cpu = cpu_info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let memory = read("/proc/meminfo");
    let memory =
        memory.lines().find_map(|line| line.strip_prefix("MemTotal:")?.trim().strip_suffix("kB")?.trim().parse().ok());
    let gibibytes = memory.map_or(0, |kilobytes: u64| kilobytes >> 20);
    let kernel = read("/proc/sys/kernel/osrelease");
    let commit = output(Command::new("git").args(["describe", "--always", "--dirty"]))?;
    let rustc = output(Command::new("rustc").arg("--version"))?;
    let day = time::OffsetDateTime::now_utc().date();
    Ok(format!(
        "{day}, commit {}, {}. {cores} cores ({}), {gibibytes} GiB, Linux {}.",
        commit.trim(),
        rustc.trim(),
        cpu.map_or("unknown", |(_, model)| model),
        kernel.trim(),
    ))
}
