//! `cargo xtask planted`: plants known bugs, and measures after how many seeds the simulator finds each.
//!
//! Each bug is a patch in `tools/sim/bugs/`, named after what it breaks. The command applies it to a copy of the
//! repository and builds that copy incrementally.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use clap::Args;
use harness::Signal;

use crate::programs::{built_with, target};
use crate::repository::{output, root};
use crate::sim;

#[derive(Args)]
pub(crate) struct PlantedArgs {
    /// Plant only these bugs: file names without `.patch`.
    only: Vec<String>,
    /// Report a bug as not found after this many seeds.
    #[arg(long, default_value_t = 2_000)]
    seeds: u64,
    /// Plant only five bugs, which this number selects.
    #[arg(long, value_name = "NUMBER")]
    sample: Option<usize>,
}

/// Folder of the patches.
pub(crate) const BUGS: &str = "tools/sim/bugs";

/// The simulator's options for a patch, by its first words. The first match counts. Paging needs a saved backlog.
const OPTIONS: [(&str, &str); 4] = [
    (
        "With a wrong replica",
        "upgrade_ms=1 paging=0 nodes=3 diverge_ms=5000 crash_ms=10000 transfer_ms=5000 checkpoint_ms=500",
    ),
    ("With paging of keys", "upgrade_ms=1 paging=1 floods=1 producers=4 workers=2 checkpoint_ms=500 bad_rows=5000"),
    ("With paging", "upgrade_ms=1 paging=1 producers=4 workers=2 checkpoint_ms=500 bad_rows=5000"),
    ("", "upgrade_ms=1 paging=0"),
];

/// With these variables, cargo compiles little more than what a patch changes. By default, it would also optimise
/// across the units of each crate again.
const INCREMENTAL: [(&str, &str); 3] =
    [("CARGO_INCREMENTAL", "1"), ("CARGO_PROFILE_CHECKED_CODEGEN_UNITS", "256"), ("CARGO_PROFILE_CHECKED_LTO", "off")];

/// First seed of each search.
const FROM: u64 = 100;

/// Number of seeds that one process of the simulator runs.
const SEEDS_PER_PROCESS: u64 = 10;

/// Processor time after which such a process counts as hung, in seconds. A busy machine does not use it up.
const PROCESSOR_SECONDS_MAX: u32 = 600;

/// Plants each bug in turn and prints after how many seeds the simulator finds it.
///
/// # Errors
/// A name is unknown, a bug does not build or is not found, or a seed fails without a bug.
pub(crate) fn run(args: &PlantedArgs) -> Result<()> {
    let mut chosen = choose(&args.only)?;
    if let Some(first) = args.sample.map(|number| number % chosen.len()) {
        chosen.rotate_left(first);
        chosen.truncate(5);
    }
    let copy = Worktree::new()?;
    println!("| bug | seeds | found by |\n|---|---|---|");
    let mut missed = Vec::new();
    // The number of seeds that the searches have needed, by the simulator's options.
    let mut needed: BTreeMap<&str, u64> = BTreeMap::new();
    for patch in &chosen {
        let text = std::fs::read_to_string(patch)?;
        let (_, options) = OPTIONS.into_iter().find(|(words, _)| text.starts_with(words)).expect("the last matches");
        let Ok(built) = copy.build(patch).inspect_err(|error| println!("| {} | 0 | {error} |", name(patch))) else {
            missed.push(name(patch));
            continue;
        };
        let found = first_red(&built, args.seeds, options)?;
        let most = needed.entry(options).or_insert(1);
        match &found {
            Some((seeds, _)) => *most = (*most).max(*seeds),
            None => missed.push(name(patch)),
        }
        let (seeds, id) = found.unwrap_or((args.seeds, "nothing".into()));
        println!("| {} | {seeds} | {id} |", name(patch));
    }
    for (options, most) in needed {
        let red = first_red(&sim::build()?, most, options)?;
        ensure!(red.is_none(), "red without any bug, with {options}: {red:?}");
        println!("{most} seeds without a bug are green, with {options}");
    }
    ensure!(missed.is_empty(), "not found: {}", missed.join(", "));
    Ok(())
}

/// Returns the patches with these names, or all.
fn choose(only: &[String]) -> Result<Vec<PathBuf>> {
    let patches = std::fs::read_dir(root().join(BUGS))?.map(|entry| Ok(entry?.path()));
    let mut patches: Vec<PathBuf> = patches.collect::<Result<_>>()?;
    patches.sort();
    for wanted in only {
        ensure!(patches.iter().any(|patch| name(patch) == *wanted), "unknown bug {wanted}; {BUGS} has their patches");
    }
    patches.retain(|patch| only.is_empty() || only.contains(&name(patch)));
    Ok(patches)
}

/// The name of a bug.
fn name(patch: &Path) -> String {
    patch.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the number of seeds until one fails, and the id of the violated property. A seed that hangs violates `hang`.
fn first_red(sim: &Path, seeds: u64, options: &str) -> Result<Option<(u64, String)>> {
    for done in (0..seeds).step_by(SEEDS_PER_PROCESS as usize) {
        let count = SEEDS_PER_PROCESS.min(seeds - done);
        let mut command = Command::new("bash");
        command.args(["-c", &format!("ulimit -S -c 0 -t {PROCESSOR_SECONDS_MAX}; exec \"$0\" \"$@\"")]).arg(sim);
        // Pressure refuses requests, so these seeds would take longer to reach a bug.
        command.args(["--set", "pressure=0"]).args(options.split(' ').flat_map(|option| ["--set", option]));
        let ended = command.args(["--seed", &(FROM + done).to_string(), "--seeds", &count.to_string()]).output()?;
        let printed = String::from_utf8_lossy(&ended.stdout);
        let red = printed.lines().find_map(|line| {
            let (seed, rest) = line.strip_prefix("seed ")?.split_once(": ")?;
            Some((seed.parse::<u64>().ok()? + 1 - FROM, rest.split(' ').next()?.to_owned()))
        });
        let is_hung = ended.status.signal() == Some(Signal::SIGXCPU as i32);
        if let Some(found) = red.or_else(|| is_hung.then(|| (done + count, "hang".into()))) {
            return Ok(Some(found));
        }
        ensure!(ended.status.success(), "{command:?} ended with {} and named no seed:\n{printed}", ended.status);
    }
    Ok(None)
}

/// A git worktree in the build folder.
struct Worktree(PathBuf);

impl Worktree {
    /// Copies the repository with its uncommitted changes; untracked files are left out.
    fn new() -> Result<Worktree> {
        let path = target().join("planted/source");
        let changed = output(Command::new("git").args(["stash", "create"]))?;
        let commit = if changed.trim().is_empty() { "HEAD" } else { changed.trim() };
        if !path.exists() {
            output(Command::new("git").args(["worktree", "prune"]))?;
            let add = ["worktree", "add", "--quiet", "--detach"];
            output(Command::new("git").args(add).arg(&path).arg(commit))?;
        }
        let commit = output(Command::new("git").args(["rev-parse", commit]))?;
        let copy = Worktree(path);
        copy.git(&["checkout", "--quiet", "--force", "--detach", commit.trim()])?;
        Ok(copy)
    }

    fn git(&self, arguments: &[&str]) -> Result<()> {
        output(Command::new("git").arg("-C").arg(&self.0).args(arguments)).map(drop)
    }

    /// Builds the simulator with a bug and returns its path.
    fn build(&self, patch: &Path) -> Result<PathBuf> {
        self.git(&["apply", &patch.display().to_string()])?;
        // In a folder of its own, no file with a bug can take the place of one without.
        let folder = target().join("planted/target").display().to_string();
        let arguments = ["build", "--package", "sim", "--profile", "checked", "--target-dir", &folder];
        let built = built_with(&self.0, &arguments, "sim", &INCREMENTAL);
        self.git(&["checkout", "--quiet", "--", "."])?;
        built
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: a mistyped name is an error, not a run without bugs.
    #[test]
    fn an_unknown_bug_is_refused() {
        assert_eq!(choose(&["votes-are-not-synced".into()]).unwrap().len(), 1);
        assert!(choose(&["votes-are-not-synced".into(), "no-such-bug".into()]).is_err());
    }
}
