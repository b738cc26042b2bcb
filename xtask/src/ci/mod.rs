//! `cargo xtask check`, `ci` and `nightly`: run the steps of a tier, and report the result and the time of each.

mod tiers;

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use clap::Args;

pub(crate) use crate::ci::tiers::TEST;
use crate::ci::tiers::{Stage, Step, Tier};
use crate::programs::target;
use crate::repository::{as_its_user, root};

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
pub(crate) struct NightlyArgs {
    #[command(flatten)]
    steps: TierArgs,
    /// First seed of the randomised steps. Default: a new one.
    #[arg(long)]
    seed: Option<u64>,
}

/// Runs the tier `check`.
///
/// # Errors
/// A step fails, or a text of `only` selects none.
pub(crate) fn check(args: &TierArgs) -> Result<()> {
    run(&tiers::CHECK, args, None)
}

/// Like [`check`], for the tier `ci`.
pub(crate) fn ci(args: &TierArgs) -> Result<()> {
    run(&tiers::CI, args, None)
}

/// Like [`check`], for the tier `nightly`.
pub(crate) fn nightly(args: &NightlyArgs) -> Result<()> {
    // The simulator counts up from the seed, so those of two runs are far apart.
    let new = SystemTime::UNIX_EPOCH.elapsed()?.as_secs() * 1_000;
    run(&tiers::NIGHTLY, &args.steps, Some(args.seed.unwrap_or(new)))
}

/// A step that has run.
struct Report {
    step: Step,
    took: Duration,
    passed: bool,
    printed: String,
}

/// The job that builds the program.
const PROGRAM: &str = "program";

/// Number of last lines of a failed step that the summary repeats. A long log is often cut in the middle.
const REPEATED_LINES: usize = 40;

fn run(tier: &Tier, args: &TierArgs, seed: Option<u64>) -> Result<()> {
    let chosen = choose(tier, &args.only)?;
    if args.list {
        chosen.iter().for_each(|(job, command)| println!("{job:12}  {command}"));
        return Ok(());
    }
    std::fs::create_dir_all(target())?;
    let mut runner = Runner { tier: tier.name, xtask: std::env::current_exe()?, seed, program: None };
    let begun = Instant::now();
    let reports = play(tier, &chosen, &mut runner);

    for Report { step: (_, command), printed, .. } in reports.iter().filter(|report| !report.passed) {
        let lines: Vec<&str> = printed.trim_end().lines().collect();
        println!("== last lines of: {command}\n{}", lines[lines.len().saturating_sub(REPEATED_LINES)..].join("\n"));
    }
    println!("== summary{}", seed.map(|seed| format!(", with --seed {seed}")).unwrap_or_default());
    for Report { step: (job, command), took, passed, .. } in &reports {
        println!("{:6} {:6.0} s  {job:12}  {command}", if *passed { "ok" } else { "FAILED" }, took.as_secs_f64());
    }
    println!("ran {} of {} steps in {:.1} min", reports.len(), chosen.len(), begun.elapsed().as_secs_f64() / 60.0);
    let failed = reports.iter().filter(|report| !report.passed).count();
    ensure!(failed == 0, "{failed} of the steps failed; see their output above");
    Ok(())
}

/// Returns the steps that `only` selects, with the build of the program if one of them needs it.
fn choose(tier: &Tier, only: &[String]) -> Result<Vec<Step>> {
    let all = || tier.stages.iter().flat_map(Stage::steps);
    let is_job = |text: &str| all().any(|(job, _)| job == text);
    let selects = |text: &str, (job, command): Step| if is_job(text) { job == text } else { command.contains(text) };
    for text in only {
        let list = format!("`cargo xtask {} --list` prints them", tier.name);
        ensure!(all().any(|step| selects(text, step)), "{text:?} selects no job and no step; {list}");
    }
    let mut chosen = Vec::new();
    for stage in tier.stages.iter().rev() {
        let needed = (!chosen.is_empty()).then_some(PROGRAM);
        let is_chosen =
            |step: &Step| needed == Some(step.0) || only.is_empty() || only.iter().any(|text| selects(text, *step));
        chosen.splice(..0, stage.steps().into_iter().filter(is_chosen));
    }
    Ok(chosen)
}

/// Runs the chosen steps, until a gate fails.
fn play(tier: &Tier, chosen: &[Step], runner: &mut Runner) -> Vec<Report> {
    let mut reports = Vec::new();
    for stage in tier.stages {
        let is_gate = !matches!(stage, Stage::Lanes(_));
        let ends_run = |report: &Report| is_gate && !report.passed;
        let play_lane = &|(lane, steps): (usize, Vec<Step>)| {
            let mut ran = Vec::new();
            for step in steps.into_iter().filter(|step| chosen.contains(step)) {
                ran.push(runner.run(step, lane));
                if ran.last().is_some_and(ends_run) {
                    break;
                }
            }
            ran
        };
        let earlier = reports.len();
        std::thread::scope(|scope| {
            let lanes = stage.lanes().into_iter().enumerate();
            let lanes: Vec<_> = lanes.map(|lane| scope.spawn(move || play_lane(lane))).collect();
            reports.extend(lanes.into_iter().flat_map(|lane| lane.join().expect("a lane does not panic")));
        });
        if reports[earlier..].iter().any(ends_run) {
            break;
        }
        if let Stage::Program { profile, .. } = stage {
            runner.program = Some(target().join(profile).join("codeq"));
        }
    }
    reports
}

impl Stage {
    fn lanes(&self) -> Vec<Vec<Step>> {
        match self {
            Stage::Gate(steps) => vec![steps.to_vec()],
            Stage::Program { build, beside, .. } => vec![beside.to_vec(), vec![(PROGRAM, build)]],
            Stage::Lanes(lanes) => lanes.iter().map(|steps| steps.to_vec()).collect(),
        }
    }

    fn steps(&self) -> Vec<Step> {
        self.lanes().concat()
    }
}

/// What the steps of one run share.
struct Runner {
    tier: &'static str,
    xtask: PathBuf,
    seed: Option<u64>,
    /// The program that this run has built.
    program: Option<PathBuf>,
}

impl Runner {
    /// Runs a step, then prints its output. Until then, the output is in the file `TIER-LANE.log` of the build folder.
    fn run(&self, step: Step, lane: usize) -> Report {
        let (begun, (_, command)) = (Instant::now(), step);
        let log = target().join(format!("{}-{lane}.log", self.tier));
        println!("== started: {command}");
        let execute = || -> Result<(bool, String)> {
            let printed = File::create(&log).with_context(|| format!("cannot create {}", log.display()))?;
            let status = self.shell(command)?.stdout(printed.try_clone()?).stderr(printed).status()?;
            Ok((status.success(), String::from_utf8_lossy(&std::fs::read(&log)?).into_owned()))
        };
        let (passed, printed) = execute().unwrap_or_else(|error| (false, format!("{error:#}")));
        println!("== {}: {command}\n{printed}", if passed { "passed" } else { "FAILED" });
        Report { step, took: begun.elapsed(), passed, printed }
    }

    fn shell(&self, command: &str) -> Result<Command> {
        // Through cargo, a step would wait for the builds of another lane.
        let mut shell = bash(&command.replace("cargo xtask", "\"$XTASK\""));
        shell.env("XTASK", &self.xtask).envs(self.seed.map(|seed| ("SEED", seed.to_string())));
        // No step tests a program that this run has not built.
        shell.env_remove("CODEQ");
        if let Some(program) = &self.program {
            shell.env("CODEQ", program.canonicalize().with_context(|| format!("cannot find {}", program.display()))?);
            // The free disk space of this machine must not matter.
            shell.envs([("CODEQ_DISK_LOW", "0"), ("CODEQ_DISK_CRITICAL", "0"), ("CODEQ_DRAIN_DELAY", "0")]);
        }
        Ok(shell)
    }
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

/// Returns a shell that runs `command` in the root folder, and ends at the first failure.
pub(crate) fn bash(command: &str) -> Command {
    let mut bash = as_its_user(Command::new("bash"));
    bash.args(["-ec", command]).current_dir(root());
    bash
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIER: Tier = Tier {
        name: "test",
        stages: &[
            Stage::Gate(&[("quick", "true 1"), ("broken", "false 1"), ("quick", "true 2")]),
            Stage::Program { build: "true build", profile: "none", beside: &[("beside", "exit 1")] },
            Stage::Lanes(&[&[("slow", "true slow")], &[("slower", "true slower")]]),
        ],
    };

    fn commands(steps: impl IntoIterator<Item = Step>) -> Vec<&'static str> {
        steps.into_iter().map(|(_, command)| command).collect()
    }

    /// Goal: a job that uses the program builds it first, and a word that selects nothing is an error.
    #[test]
    fn a_selection_has_what_it_needs() {
        let chosen = |text: &str| choose(&TIER, &[text.to_owned()]).map(commands).ok();
        assert_eq!(chosen("quick").unwrap(), ["true 1", "true 2"]);
        assert_eq!(chosen("slow").unwrap(), ["true build", "true slow"]);
        assert_eq!(chosen("false").unwrap(), ["false 1"]);
        assert_eq!(chosen("beside").unwrap(), ["exit 1"]);
        assert_eq!(chosen("unknown"), None);
    }

    /// Goal: the first failure in a gate ends the run, a failure in a lane does not, and no step runs twice.
    #[test]
    fn only_a_gate_stops_a_run() {
        let ran = |tier: &Tier| {
            let mut runner = Runner { tier: tier.name, xtask: PathBuf::new(), seed: None, program: None };
            let reports = play(tier, &choose(tier, &[]).unwrap(), &mut runner);
            reports.iter().map(|report| (report.step.1, report.passed)).collect::<Vec<_>>()
        };
        assert_eq!(ran(&TIER), [("true 1", true), ("false 1", false)]);
        assert_eq!(ran(&Tier { stages: &TIER.stages[1..], ..TIER }), [("exit 1", false), ("true build", true)]);
        let lanes = Tier { name: "test", stages: &[Stage::Lanes(&[&[("a", "false; true"), ("a", "true")]])] };
        assert_eq!(ran(&lanes), [("false; true", false), ("true", true)]);
    }
}
