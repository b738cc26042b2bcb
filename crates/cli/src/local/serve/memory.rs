//! Makes the allocator return freed memory to the operating system, and respect `ulimit -d`.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

/// Interval at which unused memory is returned to the operating system.
const RELEASE_INTERVAL: Duration = Duration::from_secs(2);

/// Larger than any block that the allocator keeps after it is freed.
const RELEASE_BYTES: usize = 4 << 20;

/// Options with which the allocator maps memory only when it is used, and unmaps it when it is free.
const MAP_ON_DEMAND: [(&str, &str); 2] =
    [("MIMALLOC_DISALLOW_ARENA_ALLOC", "1"), ("MIMALLOC_PAGE_COMMIT_ON_DEMAND", "1")];

/// Under `ulimit -d`, executes this program again with [`MAP_ON_DEMAND`], unless the user has set one of those options.
///
/// That limit counts mapped memory, and by default the allocator maps more than twice what large tasks use. The process
/// would abort far below its budget. The allocator reads its options before `main`.
pub(super) fn respect_data_limit() {
    let is_set = MAP_ON_DEMAND.iter().any(|(name, _)| std::env::var_os(name).is_some());
    if is_set || system::data_limit().is_none() {
        return;
    }
    let mut args = std::env::args_os();
    if let (Ok(program), Some(name)) = (std::env::current_exe(), args.next()) {
        // `exec` returns only after a failure. The server then runs with the allocator's defaults.
        let _ = Command::new(program).arg0(name).args(args).envs(MAP_ON_DEMAND).exec();
    }
}

/// The allocator returns free pages to the operating system after a delay, but only when a thread frees a page. An idle
/// server frees none, so this thread frees one regularly.
pub(super) fn release_memory_regularly() {
    let release = || loop {
        std::thread::sleep(RELEASE_INTERVAL);
        drop(std::hint::black_box(Vec::<u8>::with_capacity(RELEASE_BYTES)));
    };
    // Without the thread, memory is returned later.
    let _ = std::thread::Builder::new().name("codeq-memory".into()).spawn(release);
}
