//! `cargo xtask check`, `ci`, `release`, `explore` and `nightly`: choose the steps of a tier, and run them.

mod inputs;
mod runner;
mod tiers;

use std::os::unix::fs::PermissionsExt;
use std::time::{Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::binary::Binary;
use crate::ci::runner::Runner;
pub(crate) use crate::ci::runner::bash;
pub(crate) use crate::ci::tiers::TEST;
use crate::ci::tiers::{BENCH, BUILD, CHECK, CI, RELEASE, SEARCHES, Stage, Step, steps};
use crate::passes::digest;
use crate::programs::{Program, target};

#[derive(Args)]
pub(crate) struct TierArgs {
    /// Run only these jobs. A text that names no job selects the steps whose command contains it. Default: all steps.
    #[arg(value_name = "JOB")]
    only: Vec<String>,
    /// Print the jobs and their steps instead of running them.
    #[arg(long)]
    list: bool,
}

#[derive(Args)]
pub(crate) struct ReleaseArgs {
    #[command(flatten)]
    steps: TierArgs,
    #[command(flatten)]
    program: Program,
}

#[derive(Args)]
pub(crate) struct ExploreArgs {
    #[command(flatten)]
    steps: TierArgs,
    /// Run the searches in turn for about this long, and leave out those that do not fit. Default: run each once.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    minutes: Option<u64>,
    /// Seed of the first search. Default: a new one.
    #[arg(long)]
    seed: Option<u64>,
}

/// Runs the tier `check`.
///
/// # Errors
/// A step fails, or a text of `only` selects none.
pub(crate) fn check(args: &TierArgs) -> Result<()> {
    args.with_steps(steps(CHECK), |chosen| play(&Runner::new("check")?, CHECK, chosen))
}

/// Like [`check`], for the tier `ci`.
pub(crate) fn ci(args: &TierArgs) -> Result<()> {
    let mut runner = Runner::new("ci")?;
    runner.program = Some(target().join("debug/codeq"));
    args.with_steps(steps(CI), |chosen| play(&runner, CI, chosen))
}

/// Like [`check`], for the tier `release`.
pub(crate) fn release(args: &ReleaseArgs) -> Result<()> {
    args.steps.with_steps(steps(RELEASE), |chosen| check_shipped(&args.program, chosen))
}

/// Like [`check`], for the searches.
pub(crate) fn explore(args: &ExploreArgs) -> Result<()> {
    args.steps.with_steps(searches(), |chosen| search(args, chosen))
}

/// Runs `release`, `explore` and `bench`. A failure of one does not stop the others.
pub(crate) fn nightly(args: &ExploreArgs) -> Result<()> {
    args.steps.with_steps([steps(RELEASE), searches(), steps(BENCH)].concat(), |chosen| {
        let has = |steps: Vec<Step>| steps.iter().any(|step| chosen.contains(step));
        let results = [
            has(steps(RELEASE)).then(|| check_shipped(&Program::default(), chosen)),
            has(searches()).then(|| search(args, chosen)),
            has(steps(BENCH)).then(|| play(&Runner::new("bench")?, BENCH, chosen)),
        ];
        results.into_iter().flatten().collect()
    })
}

fn play(runner: &Runner, stages: &[Stage], chosen: &[Step]) -> Result<()> {
    runner.finish(&runner.play(stages, chosen))
}

/// Writes the program as the packages contain it, and runs the steps that have not yet passed with it and these
/// sources.
fn check_shipped(program: &Program, chosen: &[Step]) -> Result<()> {
    let mut runner = Runner::new("release")?;
    let (shipped, new) = (target().join("shipped/codeq"), target().join("shipped/new"));
    std::fs::create_dir_all(target().join("shipped"))?;
    // Servers of an interrupted run may still run the old file.
    std::fs::write(&new, Binary::stripped(&program.optimised()?)?.bytes)?;
    std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o755))?;
    std::fs::rename(new, &shipped)?;
    println!("== checking {}, SHA-256 {}", shipped.display(), digest(&shipped)?);
    runner.program = Some(shipped);
    runner.inputs = Some(&["."]);
    play(&runner, RELEASE, chosen)
}

fn searches() -> Vec<Step> {
    SEARCHES.iter().map(|(_, step)| *step).collect()
}

/// Searches count up from their seed, so two seeds are this far apart. It is a prime, because a seed also selects from
/// lists.
const SEED_DISTANCE: u64 = 10_007;

/// Runs the chosen searches, each with a seed of its own. The first seed decides which one begins.
fn search(args: &ExploreArgs, chosen: &[Step]) -> Result<()> {
    let mut runner = Runner::new("explore")?;
    runner.seed = args.seed.unwrap_or(SystemTime::UNIX_EPOCH.elapsed()?.as_secs() * SEED_DISTANCE);
    let mut waiting: Vec<_> = SEARCHES.iter().filter(|(_, step)| chosen.contains(step)).collect();
    let first = runner.seed % waiting.len() as u64;
    waiting.rotate_left(first as usize);
    let (begun, mut reports) = (Instant::now(), Vec::new());
    let fits = |minutes: u64| args.minutes.is_none_or(|all| begun.elapsed().as_secs() + 60 * minutes <= 60 * all);
    while let Some(next) = waiting.iter().position(|(minutes, _)| fits(*minutes)) {
        let search @ (_, step) = waiting.remove(next);
        let report = runner.run(step, 0);
        // Without a seed, a second run finds nothing new. A broken search would fail again and again.
        if args.minutes.is_some() && step.command.contains("$SEED") && report.has_passed() {
            waiting.push(search);
        }
        reports.push(report);
        runner.seed = runner.seed.wrapping_add(SEED_DISTANCE);
    }
    let shortest = waiting.iter().map(|(minutes, _)| *minutes).min().unwrap_or_default();
    ensure!(!reports.is_empty(), "the shortest of these searches needs --minutes {shortest}");
    runner.finish(&reports)
}

impl TierArgs {
    /// Lists the selected steps, or passes them to `run`.
    fn with_steps(&self, all: Vec<Step>, run: impl FnOnce(&[Step]) -> Result<()>) -> Result<()> {
        let chosen = choose(all, &self.only)?;
        if !self.list {
            return run(&chosen);
        }
        chosen.iter().for_each(|step| println!("{:12}  {}", step.job, step.command));
        Ok(())
    }
}

/// Returns the steps that `only` selects, with the build if one of them follows it.
fn choose(all: Vec<Step>, only: &[String]) -> Result<Vec<Step>> {
    let jobs: Vec<&str> = all.iter().map(|step| step.job).collect();
    let selects =
        |text: &str, step: &Step| if jobs.contains(&text) { step.job == text } else { step.command.contains(text) };
    for text in only {
        ensure!(all.iter().any(|step| selects(text, step)), "{text:?} selects no job and no step; --list prints them");
    }
    let mut chosen = Vec::new();
    for step in all.into_iter().rev() {
        if only.is_empty() || only.iter().any(|text| selects(text, &step)) || (step.job == BUILD && !chosen.is_empty())
        {
            chosen.insert(0, step);
        }
    }
    Ok(chosen)
}

/// Formats, and applies what clippy can repair by itself.
pub(crate) const FIX: &str =
    "cargo clippy --fix --workspace --all-targets --test '*' --allow-dirty --allow-staged && cargo fmt --all";

/// Writes the pages of the reference anew: by the tests that compare them.
pub(crate) const REFERENCE: &str =
    "UPDATE_GOLDENFILES=1 cargo test --quiet --locked --workspace --lib --bins reference::";

/// Runs a shell command in the root folder.
pub(crate) fn shell(command: &str) -> Result<()> {
    ensure!(bash(command).status().context("cannot run bash")?.success(), "`{command}` failed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ci::tiers::step;

    /// Goal: a job that uses the program builds it first, and a word that selects nothing is an error.
    #[test]
    fn a_selection_has_what_it_needs() {
        let all = [step("quick", "one"), step("quick", "two"), step(BUILD, "make"), step("slow", "quick three")];
        let chosen = |text: &str| {
            choose(all.into(), &[text.to_owned()]).map(|steps| Vec::from_iter(steps.iter().map(|step| step.command)))
        };
        assert_eq!(chosen("quick").unwrap(), ["one", "two"]);
        assert_eq!(chosen("slow").unwrap(), ["make", "quick three"]);
        assert_eq!(chosen("tw").unwrap(), ["two"]);
        assert!(chosen("unknown").is_err());
    }
}
