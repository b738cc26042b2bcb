//! macOS, which has no control groups and no huge pages.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::process::Command;

use nix::time::ClockId;
use sysinfo::{MemoryRefreshKind, ProcessRefreshKind, ProcessesToUpdate, System};

use crate::Memory;

/// `OPEN_MAX`. The hard limit is usually infinite, but setrlimit(2) refuses a soft limit above this one.
pub(crate) const DESCRIPTORS_MAX: Option<u64> = Some(10_240);

pub(crate) const CLOCK_WITH_SLEEP: ClockId = ClockId::CLOCK_MONOTONIC;

pub(crate) fn memory() -> Option<Memory> {
    let id = sysinfo::get_current_pid().ok()?;
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(
        ProcessesToUpdate::Some(&[id]),
        false,
        ProcessRefreshKind::nothing().with_memory(),
    );
    let process = system.process(id)?;
    Some(Memory { used: process.memory(), resident: process.memory(), mapped: process.virtual_memory() })
}

pub(crate) fn machine_memory() -> Option<u64> {
    let mut system = System::new().ok()?;
    system.refresh_memory_specifics(MemoryRefreshKind::nothing().with_ram());
    Some(system.total_memory()).filter(|bytes| *bytes > 0)
}

pub(crate) fn disable_huge_pages() {}

pub(crate) fn open_descriptors() -> Option<u64> {
    Some(std::fs::read_dir("/dev/fd").ok()?.count() as u64)
}

/// A child inherits an ignored signal, and so survives sending it to itself.
pub(crate) fn ignores_hangup() -> bool {
    Command::new("/bin/sh").args(["-c", "kill -HUP $$"]).status().is_ok_and(|status| status.success())
}

/// `F_PUNCHHOLE` has no safe wrapper in rustix or nix.
pub(crate) fn punch_hole(_: &File, _: Range<u64>) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
