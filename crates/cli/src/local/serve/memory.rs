//! Makes the allocator return freed memory to the operating system, and respect `ulimit -d`.

use std::os::unix::process::CommandExt;
use std::process::Command;
use std::time::Duration;

use config::Inputs;

/// Interval at which unused memory is returned to the operating system.
const RELEASE_INTERVAL: Duration = Duration::from_secs(2);

/// Larger than any block that the allocator keeps after it is freed.
const RELEASE_BYTES: usize = 4 << 20;

/// Variables that configure the allocator.
type Options = &'static [(&'static str, &'static str)];

/// The allocator maps memory only when it is used, and unmaps it when it is free. `ulimit -d` counts mapped memory, and
/// by default the allocator maps more than twice what large tasks use. The process would abort far below its budget.
const MAP_ON_DEMAND: Options = &[("MIMALLOC_DISALLOW_ARENA_ALLOC", "1"), ("MIMALLOC_PAGE_COMMIT_ON_DEMAND", "1")];

/// The allocator returns freed memory after 10 ms instead of a second. Workers that drain a backlog free over
/// 50 MiB within a second, for which a node with a budget below [`SMALL_BUDGET`] would refuse tasks.
const RETURN_EARLY: Options = &[("MIMALLOC_PURGE_DELAY", "10")];
const SMALL_BUDGET: u64 = 1 << 30;

/// Executes this program again if its limits need other options of the allocator, which reads them before `main`. The
/// user's own values stay.
pub(super) fn tune_allocator(inputs: &Inputs) {
    let is_small = inputs.budget_without_files().is_some_and(|budget| budget < SMALL_BUDGET);
    let is_unset = |options: &Options| options.iter().all(|(name, _)| std::env::var_os(name).is_none());
    let needed = [system::data_limit().map(|_| MAP_ON_DEMAND), is_small.then_some(RETURN_EARLY)];
    let options: Vec<_> = needed.into_iter().flatten().filter(is_unset).flatten().copied().collect();
    if options.is_empty() {
        return;
    }
    let mut args = std::env::args_os();
    if let (Ok(program), Some(name)) = (std::env::current_exe(), args.next()) {
        // `exec` returns only after a failure. The server then runs with the allocator's defaults.
        let _ = Command::new(program).arg0(name).args(args).envs(options).exec();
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
