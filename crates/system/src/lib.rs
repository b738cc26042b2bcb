//! What differs between operating systems. No other crate of the product asks on which system it runs.
//!
//! The modules `linux` and `macos` have the same functions, which this file documents and exports. The standard
//! library already turns each sync of a file into a full sync on macOS (`F_FULLFSYNC`), and `storage` asks the same of
//! SQLite.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("codeq runs on Linux and macOS. On Windows, use WSL or a container.");

use std::fs::File;
use std::io;
use std::ops::Range;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
use crate::linux as native;
#[cfg(target_os = "macos")]
use crate::macos as native;

/// The memory of the process, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// What counts against the budget. On Linux, that is anonymous memory, resident or swapped, because the kernel can
    /// drop the other pages. On macOS, it is the resident memory.
    pub used: u64,
    /// All resident memory, with the program's code.
    pub resident: u64,
    /// The size of the address space.
    pub mapped: u64,
}

/// Returns the memory of the process. `None`: the system does not report it, as Linux without `/proc`.
pub fn memory() -> Option<Memory> {
    native::memory()
}

/// Returns the memory of the machine in bytes, or the limit of the process's control groups if that is smaller.
pub fn machine_memory() -> Option<u64> {
    native::machine_memory()
}

/// Returns the limit of `ulimit -d`, in bytes. It counts all writable mappings, used or not. `None`: unlimited.
pub fn data_limit() -> Option<u64> {
    getrlimit(Resource::Data).current
}

/// Returns the limit of `ulimit -v`, in bytes. `None`: unlimited.
pub fn address_space_limit() -> Option<u64> {
    getrlimit(Resource::As).current
}

/// Asks the system not to back the memory of this process with huge pages, if it has any.
pub fn disable_huge_pages() {
    native::disable_huge_pages();
}

/// Returns the processor time of all threads, in user and system mode.
pub fn processor_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Reads a monotonic clock that continues while the machine sleeps. [`std::time::Instant`] does not.
pub fn time_with_sleep() -> Duration {
    native::CLOCK_WITH_SLEEP.now().map(Duration::from).unwrap_or_default()
}

/// Returns the number of open file descriptors.
pub fn open_descriptors() -> Option<u64> {
    native::open_descriptors()
}

/// Returns the number of file descriptors that this process can open. `None`: unlimited.
pub fn descriptor_limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises the soft limit of open files, which is often 1,024 or 256, as far as the system allows.
pub fn raise_descriptor_limit() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let highest = [maximum, native::DESCRIPTORS_MAX].into_iter().flatten().min();
    if current.unwrap_or(u64::MAX) < highest.unwrap_or(u64::MAX) {
        // After a failure, the server fits its connections to the limit that it has.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: highest, maximum });
    }
}

/// Whether this process ignores SIGHUP, as after `nohup`. Ask before installing a handler.
pub fn ignores_hangup() -> bool {
    native::ignores_hangup()
}

/// Frees the disk space of the range `bytes` of a file, which then reads as zeros. The file keeps its length.
///
/// # Errors
/// The file system has no holes, or failed. On macOS, the error is always [`io::ErrorKind::Unsupported`].
pub fn punch_hole(file: &File, bytes: Range<u64>) -> io::Result<()> {
    native::punch_hole(file, bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the system reports each figure, and the figures fit together.
    #[test]
    fn the_process_is_measured() {
        let memory = memory().expect("it is reported");
        assert!(0 < memory.used && memory.resident <= memory.mapped, "{memory:?}");
        assert!(machine_memory().expect("it is reported") > memory.resident);
        assert!(processor_time() > Duration::ZERO);
        let before = descriptor_limit().expect("there is a limit");
        raise_descriptor_limit();
        let (open, limit) = (open_descriptors().expect("it is reported"), descriptor_limit().unwrap_or(u64::MAX));
        assert!(3 <= open && open < before && before <= limit, "{open} of {before}, then of {limit}");
    }
}
