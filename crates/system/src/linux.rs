//! Linux, which reports most figures in `/proc` and `/sys`.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;

use nix::time::ClockId;
use rustix::fs::{FallocateFlags, fallocate};

use crate::Memory;

/// Only the hard limit bounds the soft one.
pub(crate) const DESCRIPTORS_MAX: Option<u64> = None;

pub(crate) const CLOCK_WITH_SLEEP: ClockId = ClockId::CLOCK_BOOTTIME;

const STATUS: &str = "/proc/self/status";

pub(crate) fn memory() -> Option<Memory> {
    let status = read(STATUS);
    let field = |name| kib_field(&status, name);
    let resident = field("VmRSS")?;
    // Some sandboxes report only the total.
    let used = field("RssAnon").unwrap_or(resident) + field("VmSwap").unwrap_or(0);
    Some(Memory { used, resident, mapped: field("VmSize")? })
}

pub(crate) fn machine_memory() -> Option<u64> {
    let machine = kib_field(&read("/proc/meminfo"), "MemTotal");
    let cgroup = cgroup_limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
    [machine, cgroup].into_iter().flatten().min()
}

pub(crate) fn disable_huge_pages() {
    // After a failure, the process only uses more memory.
    let _ = nix::sys::prctl::set_thp_disable(true);
}

pub(crate) fn open_descriptors() -> Option<u64> {
    const FOLDER: &str = "/proc/self/fd";
    // Since Linux 6.2, the size of the folder is the number of its entries.
    match std::fs::metadata(FOLDER).ok()?.len() {
        0 => Some(std::fs::read_dir(FOLDER).ok()?.count() as u64),
        count => Some(count),
    }
}

pub(crate) fn ignores_hangup() -> bool {
    let status = read(STATUS);
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    // The lowest bit is signal 1.
    ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).is_some_and(|mask| mask & 1 == 1)
}

pub(crate) fn punch_hole(file: &File, bytes: Range<u64>) -> io::Result<()> {
    let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
    Ok(fallocate(file, flags, bytes.start, bytes.end - bytes.start)?)
}

/// Returns the size in a line such as `MemTotal:  1024 kB` of a file in `/proc`, in bytes.
fn kib_field(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    value.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1 << 10)
}

/// Returns the smallest memory limit of the control groups in `memberships` and of their ancestors. A container may
/// see its own group as the root, so a group without a folder is skipped.
fn cgroup_limit(mount: &Path, memberships: &str) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (root, files): (_, &[&str]) = match controllers {
            // Version 2. Above `memory.high`, the kernel throttles a process without swap until it hardly runs.
            "" => (mount.to_owned(), &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (mount.join(controllers), &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let folders = Path::new(group.trim_start_matches('/')).ancestors().map(|group| root.join(group));
        let texts = folders.flat_map(|folder| files.iter().map(move |file| read(folder.join(file))));
        // A group without a limit has the text `max`.
        texts.filter_map(|text| text.trim().parse::<u64>().ok()).min()
    };
    memberships.lines().filter_map(limit_of).min()
}

/// Returns the text of a file, or an empty one if it cannot be read.
fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the smallest limit on the way to the root counts, in both versions, also if the group itself is hidden.
    #[test]
    fn the_limit_of_a_control_group_is_found() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pods/memory.max", "900\n"),
            ("pods/a/memory.max", "max\n"),
            ("pods/b/memory.max", "800\n"),
            ("pods/b/memory.high", "700\n"),
            ("memory/memory.limit_in_bytes", "500\n"),
        ] {
            let path = mount.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let limit = |memberships| cgroup_limit(mount.path(), memberships);
        assert_eq!(limit("0::/pods/a\n"), Some(900));
        assert_eq!(limit("0::/pods/b\n"), Some(700));
        assert_eq!(limit("5:cpu:/pods/b\n4:memory:/docker/1f\n0::/\n"), Some(500));
        assert_eq!(limit("0::/\n"), None);
    }

    #[test]
    fn sizes_in_proc_are_read() {
        let text = "MemTotalX: 1 kB\nMemTotal:\t  24 kB\nThreads: 3\n";
        assert_eq!(["MemTotal", "Threads", "VmSwap"].map(|name| kib_field(text, name)), [Some(24 << 10), None, None]);
    }
}
