//! The limits that the operating system sets for this process: memory and file descriptors.

use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::kinds::{KIB, MIB};

/// The part of `RLIMIT_DATA` that is mapped and hardly used: the stacks of threads, and the ends of the allocator's
/// pages.
const UNUSED_BYTES: u64 = 60 * MIB;

/// The stack of the further thread that the server runs for each core.
const STACK_BYTES: u64 = 2 * MIB;

/// Returns the memory that this process can use, in bytes: the smallest of the limits of its control groups, its
/// resource limits and the machine's memory. `None`: the operating system reports none of them.
pub(crate) fn memory_limit() -> Option<u64> {
    let unused = || UNUSED_BYTES + STACK_BYTES * std::thread::available_parallelism().map_or(1, usize::from) as u64;
    let data = data_limit().map(|limit| limit.saturating_sub(unused()).max(limit / 4));
    // The allocators reserve much address space that they never use.
    let address_space = getrlimit(Resource::As).current.map(|limit| limit / 2);
    let machine = kib_field(&read("/proc/meminfo"), "MemTotal");
    let cgroup = cgroup_limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"));
    [data, address_space, machine, cgroup].into_iter().flatten().min()
}

/// Returns the limit of `ulimit -d`, in bytes. It counts all writable mappings, used or not. `None`: unlimited.
pub fn data_limit() -> Option<u64> {
    getrlimit(Resource::Data).current
}

/// Returns the number of file descriptors that this process can open. `None`: unlimited.
pub fn descriptor_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the soft limit of open files, which is often 1,024, to the hard limit.
pub fn raise_descriptor_limit() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // After a failure, the server fits its connections to the limit that it has.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
}

/// Returns the size in a line such as `MemTotal:  1024 kB` of a file in `/proc`, in bytes.
pub fn kib_field(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    value.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(KIB)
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
