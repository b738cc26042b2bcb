//! What this process uses, as Linux reports it. Each function returns `None` without `/proc`.

use config::machine::kib_field;

/// Clock ticks per second in `/proc`, on every architecture that the server supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// The memory of the process, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// What counts against the budget: anonymous memory, resident or swapped. The kernel can drop the other pages.
    pub used: u64,
    /// All resident memory, with the program's code.
    pub resident: u64,
    /// The size of the address space.
    pub mapped: u64,
}

/// Returns the memory of the process.
pub fn memory() -> Option<Memory> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let field = |name| kib_field(&status, name);
    let resident = field("VmRSS")?;
    // Some sandboxes report only the total.
    let used = field("RssAnon").unwrap_or(resident) + field("VmSwap").unwrap_or(0);
    Some(Memory { used, resident, mapped: field("VmSize")? })
}

/// Returns the number of open file descriptors.
pub(crate) fn open_descriptors() -> Option<u64> {
    const FOLDER: &str = "/proc/self/fd";
    // Since Linux 6.2, the size of the folder is the number of its entries.
    match std::fs::metadata(FOLDER).ok()?.len() {
        0 => Some(std::fs::read_dir(FOLDER).ok()?.count() as u64),
        count => Some(count),
    }
}

/// Returns the CPU time of all threads, in user and system mode, in seconds.
pub(crate) fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The second field is the program's name, which may contain spaces. The times are fields 14 and 15.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    let ticks: Option<u64> = times.map(|ticks| ticks.parse::<u64>().ok()).sum();
    Some(ticks? as f64 / TICKS_PER_SECOND)
}
