//! Runs steps, and reports the result and the time of each.

use std::fs::File;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use crate::ci::tiers::{DIST, Stage, Step};
use crate::passes::Pass;
use crate::programs::target;
use crate::repository::{as_its_user, root};

/// Number of last lines of a failed step that the summary repeats. A long log is often cut in the middle.
const REPEATED_LINES: usize = 40;

/// What the steps of one run share.
pub(super) struct Runner {
    tier: &'static str,
    xtask: PathBuf,
    begun: Instant,
    /// The program under test. Without one, each step builds the program that it needs.
    pub(super) program: Option<PathBuf>,
    /// If set, each step has these paths and the program as its inputs.
    pub(super) inputs: Option<&'static [&'static str]>,
    /// The value of `$SEED`.
    pub(super) seed: u64,
}

/// What has become of a step.
pub(super) struct Report {
    job: &'static str,
    command: String,
    outcome: Outcome,
    took: Duration,
    /// Of all processes that the step has waited for.
    processor_seconds: u64,
}

impl Report {
    pub(super) fn has_passed(&self) -> bool {
        self.outcome == Outcome::Passed
    }
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Passed,
    /// It has passed with the same inputs in an earlier run.
    Unchanged,
    /// With its output.
    Failed(String),
}

impl Runner {
    pub(super) fn new(tier: &'static str) -> Result<Runner> {
        std::fs::create_dir_all(target())?;
        Ok(Runner {
            tier,
            xtask: std::env::current_exe()?,
            begun: Instant::now(),
            program: None,
            inputs: None,
            seed: 0,
        })
    }

    /// Runs the chosen steps of these stages, until a gate fails.
    pub(super) fn play(&self, stages: &[Stage], chosen: &[Step]) -> Vec<Report> {
        let mut reports = Vec::new();
        for stage in stages {
            let ends_run = |report: &Report| matches!((stage, &report.outcome), (Stage::Gate(_), Outcome::Failed(_)));
            let play_lane = &|(lane, steps): (usize, &&[Step])| {
                let mut ran = Vec::new();
                for step in steps.iter().filter(|step| chosen.contains(step)) {
                    ran.push(self.run(step, lane));
                    if ran.last().is_some_and(ends_run) {
                        break;
                    }
                }
                ran
            };
            let earlier = reports.len();
            std::thread::scope(|scope| {
                let lanes = stage.lanes().iter().enumerate();
                let lanes: Vec<_> = lanes.map(|lane| scope.spawn(move || play_lane(lane))).collect();
                reports.extend(lanes.into_iter().flat_map(|lane| lane.join().expect("a lane does not panic")));
            });
            if reports[earlier..].iter().any(ends_run) {
                break;
            }
        }
        reports
    }

    /// Runs a step, unless it has passed with the same inputs.
    pub(super) fn run(&self, step: &Step, lane: usize) -> Report {
        let (begun, command) = (Instant::now(), step.command.replace("$SEED", &self.seed.to_string()));
        let attempt = || -> Result<(Outcome, u64)> {
            let name = format!("{}: {command}", self.tier);
            let pass = match self.inputs {
                Some(_) if step.job == DIST => None,
                Some(paths) => Some(Pass::of(&name, paths, self.program.as_deref())?),
                None if step.inputs.is_empty() => None,
                None => Some(Pass::of(&name, &step.inputs.concat(), None)?),
            };
            if pass.as_ref().is_some_and(Pass::is_recorded) {
                return Ok((Outcome::Unchanged, 0));
            }
            let (outcome, seconds) = self.execute(&command, lane)?;
            pass.filter(|_| outcome == Outcome::Passed).map_or(Ok(()), |pass| pass.record())?;
            Ok((outcome, seconds))
        };
        let (outcome, processor_seconds) = attempt().unwrap_or_else(|error| (Outcome::Failed(format!("{error:#}")), 0));
        Report { job: step.job, command, outcome, took: begun.elapsed(), processor_seconds }
    }

    /// Runs a command, then prints its output. Until then, that is in the file `TIER-LANE.log` of the build folder.
    fn execute(&self, command: &str, lane: usize) -> Result<(Outcome, u64)> {
        println!("== started: {command}");
        let log = target().join(format!("{}-{lane}.log", self.tier));
        let mut shell = bash(r#"set +e; TIMEFORMAT='%0U %0S'; time bash -ec "$0" 2>&1"#);
        // Through cargo, a step would wait for the builds of another lane.
        shell.arg(command.replace("cargo xtask", "\"$XTASK\"")).env("XTASK", &self.xtask);
        // No step tests a program that this run has not chosen.
        shell.env_remove("CODEQ").envs(self.program.iter().map(|program| ("CODEQ", program)));
        // The free disk space of this machine must not matter.
        shell.envs([("CODEQ_DISK_LOW", "0"), ("CODEQ_DISK_CRITICAL", "0"), ("CODEQ_DRAIN_DELAY", "0")]);
        let file = File::create(&log).with_context(|| format!("cannot create {}", log.display()))?;
        let ended = shell.stdout(file).output()?;
        let printed = String::from_utf8_lossy(&std::fs::read(&log)?).into_owned();
        println!("== {}: {command}\n{printed}", if ended.status.success() { "passed" } else { "FAILED" });
        let times = String::from_utf8_lossy(&ended.stderr);
        let seconds = times.split_whitespace().rev().take(2).filter_map(|time| time.parse::<u64>().ok()).sum();
        Ok((if ended.status.success() { Outcome::Passed } else { Outcome::Failed(printed) }, seconds))
    }

    /// Prints the summary.
    ///
    /// # Errors
    /// A step has failed.
    pub(super) fn finish(&self, reports: &[Report]) -> Result<()> {
        let mut failed = 0;
        for Report { command, outcome, .. } in reports {
            if let Outcome::Failed(printed) = outcome {
                let lines: Vec<&str> = printed.trim_end().lines().collect();
                let last = &lines[lines.len().saturating_sub(REPEATED_LINES)..];
                println!("== last lines of: {command}\n{}", last.join("\n"));
                failed += 1;
            }
        }
        println!("== summary\nresult      time  processor  job           command");
        for Report { job, command, outcome, took, processor_seconds } in reports {
            let word = match outcome {
                Outcome::Passed => "ok",
                Outcome::Unchanged => "unchanged",
                Outcome::Failed(_) => "FAILED",
            };
            println!("{word:9} {:4} s {processor_seconds:8} s  {job:12}  {command}", took.as_secs());
        }
        println!("{} steps in {:.1} min", reports.len(), self.begun.elapsed().as_secs_f64() / 60.0);
        ensure!(failed == 0, "{failed} of the steps failed; see their output above");
        Ok(())
    }
}

/// Returns a shell that runs `command` in the root folder, and ends at the first failure.
pub(crate) fn bash(command: &str) -> Command {
    let mut bash = as_its_user(Command::new("bash"));
    bash.args(["-ec", command]).current_dir(root());
    bash
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Failed, Passed, Unchanged};
    use super::*;
    use crate::ci::tiers::{step, steps};
    use crate::programs::Folder;

    const STEPS: &[Step] = &[step("a", "true 1"), step("a", "false; true"), step("a", "true 2")];
    const FAILED: Outcome = Failed(String::new());

    fn outcomes(runner: &Runner, stages: &[Stage]) -> Vec<Outcome> {
        runner.play(stages, &steps(stages)).into_iter().map(|report| report.outcome).collect()
    }

    /// Goal: the first failure in a gate ends the run, a failure in a lane does not, and no step runs twice.
    #[test]
    fn only_a_gate_stops_a_run() {
        let stages = [Stage::Lanes(&[STEPS]), Stage::Gate(STEPS), Stage::Lanes(&[STEPS])];
        assert_eq!(outcomes(&Runner::new("test-gate").unwrap(), &stages), [Passed, FAILED, Passed, Passed, FAILED]);
    }

    /// Goal: a second run has only the steps that have not passed, and all of them with another program.
    #[test]
    fn a_run_continues_with_the_same_program() {
        let folder = Folder::new("continued").unwrap();
        let program = folder.within("program");
        let runner = Runner { program: Some(program.clone()), inputs: Some(&[]), ..Runner::new("test-again").unwrap() };
        for content in [format!("{:?}", Instant::now()), "another".into()] {
            std::fs::write(&program, content).unwrap();
            assert_eq!(outcomes(&runner, &[Stage::Lanes(&[STEPS])]), [Passed, FAILED, Passed]);
            assert_eq!(outcomes(&runner, &[Stage::Lanes(&[STEPS])]), [Unchanged, FAILED, Unchanged]);
        }
    }
}
