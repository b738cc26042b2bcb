//! `cargo xtask sdks`: builds, installs and tests the SDKs as their users do.
//!
//! Each SDK is a row of `languages::SDKS`. Its steps are shell commands that run in an empty folder outside the
//! checkout, with a server of their own:
//!
//! | variable | content |
//! |---|---|
//! | `SDK` | a copy of the SDK's files |
//! | `CHECKOUT` | the checkout, for the Rust SDK, whose workspace builds it |
//! | `PROFILE` | cargo's profile: `release` for measurements, otherwise `dev` |
//! | `MEASURED` | the length of a measurement in seconds |
//! | `CODEQ_ENDPOINTS` | the URL of the server |
//! | `CODEQ_PROGRAM` | the `codeq` binary, which is also on the `PATH` |
//!
//! The folder contains the programs that the README of the SDK and the manual print. Languages run side by side.

mod languages;

use std::path::Path;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::Value;

use crate::bench::machine;
use crate::documents::blocks;
use crate::programs::{self, Folder, Program, install};
use crate::repository::{as_its_user, output, root};
pub(crate) use crate::sdks::languages::SDK_DOCUMENTS;
use crate::sdks::languages::{GUIDES, SDKS, Sdk};

#[derive(Args)]
pub(crate) struct SdksArgs {
    /// Languages to test: rust, java, typescript, python, go. Default: all.
    languages: Vec<String>,
    #[command(flatten)]
    program: Program,
    /// Measure the workers instead, each for this number of seconds, and print a table.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "10")]
    measure: Option<u32>,
    /// Leave out the conformance scenarios.
    #[arg(long)]
    quick: bool,
    /// Number of languages that run side by side.
    #[arg(long, default_value_t = SIDE_BY_SIDE)]
    jobs: usize,
}

/// Most steps of a language wait for servers or the disk while another language compiles.
const SIDE_BY_SIDE: usize = 3;

/// Steps that download packages. They run a second time if they fail, because a registry may be out of reach for a
/// moment.
const DOWNLOADS: [&str; 5] = ["build", "install", "tools", "lint", "tests"];

/// Time limit of a step, in seconds.
const STEP_MAX: &str = "1200";

/// Runs the worker of the manual in the background, then the producer, and stops the worker. A Java program exits with
/// 143 after SIGTERM.
const MANUAL: &str = "timeout 60 $WORKER & worker=$!
trap 'kill -KILL $worker 2>/dev/null || true' EXIT
timeout 60 $PRODUCER | tee printed
grep -q ada@example.com printed
kill -TERM $worker
wait $worker || test $? = 143";

/// Runs the conformance scenarios.
const CONFORMANCE: &str = "python3 \"$SDKS/conformance/run.py\" --program \"$CODEQ_PROGRAM\" --subject \"$SUBJECT\"";

/// Measures the worker of an SDK.
const MEASURE: &str =
    "python3 \"$SDKS/conformance/run.py\" --program \"$CODEQ_PROGRAM\" --subject \"$SUBJECT\" --measure \"$MEASURED\"";

/// The same load from connections that claim and complete one task at a time.
const BENCH: &[&str] =
    &["bench", "--json", "--workload", "work", "--payload", "1000", "--connections", "32", "--prefill"];

/// Number of waiting tasks for each second of a measurement, as in `sdks/conformance/measurement.py`.
const TASKS_PER_SECOND: u32 = 20_000;

/// Tests the SDKs.
///
/// # Errors
/// Fails if a program cannot be installed or a step fails.
pub(crate) fn run(args: &SdksArgs) -> Result<()> {
    let chosen = choose(&args.languages)?;
    let program = args.program.path()?;
    // Outside the checkout, so that no tool finds the checkout's settings or packages in a parent folder.
    let outside = Folder::below(&std::env::temp_dir(), "sdks")?;
    let folder = &outside.0;
    copy_sdks(folder)?;
    std::fs::create_dir(folder.join("bin"))?;
    std::os::unix::fs::symlink(&program, folder.join("bin/codeq"))?;

    if let Some(seconds) = args.measure {
        return measure(&chosen, seconds, folder, &program);
    }
    let (next, begun) = (AtomicUsize::new(0), Instant::now());
    let failures = std::thread::scope(|scope| {
        let job = || {
            let mut failures = Vec::new();
            while let Some(sdk) = chosen.get(next.fetch_add(1, Ordering::Relaxed)) {
                failures.extend(test(sdk, args.quick, folder, &program).with_context(|| sdk.name).err());
            }
            failures
        };
        let jobs: Vec<_> = (0..args.jobs.max(1)).map(|_| scope.spawn(job)).collect();
        jobs.into_iter().flat_map(|job| job.join().expect("a job does not panic")).collect::<Vec<_>>()
    });
    println!("{} SDKs, {:.1} s", chosen.len(), begun.elapsed().as_secs_f64());
    let texts: Vec<String> = failures.iter().map(|failure| format!("{failure:#}")).collect();
    ensure!(texts.is_empty(), "{}", texts.join("\n\n"));
    Ok(())
}

/// Builds the conformance subjects of these languages in `folder`. Returns each language with the command of its
/// subject.
///
/// # Errors
/// Fails if a program cannot be installed or an SDK does not build.
pub(crate) fn build_subjects(
    languages: &[String],
    folder: &Path,
    program: &Path,
) -> Result<Vec<(&'static str, Command)>> {
    copy_sdks(folder)?;
    let build = |sdk: &Sdk| {
        run_steps(sdk, build_steps(sdk), 0, folder, program).context(sdk.name)?;
        let mut command = Command::new("bash");
        command.args(["-c", &format!("exec {}", sdk.subject)]).current_dir(folder.join(sdk.name));
        Ok((sdk.name, command))
    };
    choose(languages)?.into_iter().map(build).collect()
}

/// The steps that are enough for the subject.
fn build_steps(sdk: &Sdk) -> impl Iterator<Item = (&'static str, &'static str)> {
    sdk.steps.iter().copied().filter(|(name, _)| ["build", "install"].contains(name))
}

/// Returns the SDKs of these languages, or all without a language, and installs the programs that they need.
fn choose(languages: &[String]) -> Result<Vec<&'static Sdk>> {
    let names = || SDKS.iter().map(|sdk| sdk.name);
    if let Some(unknown) = languages.iter().find(|name| !names().any(|known| known == *name)) {
        bail!("unknown language {unknown}; expected one of {}", names().collect::<Vec<_>>().join(", "));
    }
    let is_chosen = |sdk: &&Sdk| languages.is_empty() || languages.iter().any(|name| name == sdk.name);
    let chosen: Vec<&Sdk> = SDKS.iter().filter(is_chosen).collect();
    install(&chosen.iter().flat_map(|sdk| sdk.needs).copied().collect::<Vec<_>>())?;
    Ok(chosen)
}

/// Copies the files of the SDKs that git tracks or would add.
fn copy_sdks(folder: &Path) -> Result<()> {
    let listed = output(Command::new("git").args(["ls-files", "--cached", "--others", "--exclude-standard", "sdks"]))?;
    for file in listed.lines() {
        let to = folder.join(file);
        std::fs::create_dir_all(to.parent().context("a file is in a folder")?)?;
        std::fs::copy(root().join(file), to).with_context(|| format!("cannot copy {file}"))?;
    }
    Ok(())
}

/// Tests an SDK. `quick`: without the conformance scenarios.
fn test(sdk: &Sdk, quick: bool, folder: &Path, program: &Path) -> Result<()> {
    let manual = (!sdk.producer.is_empty()).then_some(("manual", MANUAL));
    let conformance = (!quick).then_some(("conformance", CONFORMANCE));
    let steps = sdk.steps.iter().copied().chain(manual).chain(conformance);
    run_steps(sdk, steps, 0, folder, program).map(drop)
}

/// Measures the worker of each SDK, and the load generator's connections, which claim and complete one task at a time.
fn measure(sdks: &[&Sdk], seconds: u32, folder: &Path, program: &Path) -> Result<()> {
    ensure!(seconds > 0, "a measurement needs at least one second");
    let mut rows = Vec::new();
    for sdk in sdks {
        let printed = run_steps(sdk, build_steps(sdk).chain([("measure", MEASURE)]), seconds, folder, program)?;
        rows.push(format!("| {} | {} |", sdk.title, printed.trim()));
    }
    let server = programs::start(program, &folder.join("data"), &["--raft=false"])?;
    let (tasks, length) = ((seconds * TASKS_PER_SECOND).to_string(), format!("{seconds}s"));
    let output =
        Command::new(program).args(BENCH).args([&tasks, "--duration", &length, "--url", &server.url()]).output()?;
    ensure!(output.status.success(), "codeq bench failed:\n{}", String::from_utf8_lossy(&output.stderr));
    let report: Value = serde_json::from_slice(&output.stdout).context("codeq bench prints JSON")?;
    println!("\n| worker | tasks/s |\n|---|---|\n{}", rows.join("\n"));
    println!("| `codeq bench` | {:.0} |", report["cyclesPerSecond"].as_f64().unwrap_or_default());
    println!("\n{}", machine()?);
    server.process.kill()
}

/// Runs steps of an SDK and returns the output of the last one. `measured`: the length of a measurement in seconds; 0
/// for tests.
fn run_steps(
    sdk: &Sdk,
    steps: impl Iterator<Item = (&'static str, &'static str)>,
    measured: u32,
    folder: &Path,
    program: &Path,
) -> Result<String> {
    let here = folder.join(sdk.name);
    write_programs(sdk, &here)?;
    let server = programs::start(program, &here.join("data"), &["--raft=false"])?;
    let path = std::env::var("PATH").unwrap_or_default();
    let mut last = String::new();
    for (name, script) in steps {
        let begun = Instant::now();
        let log = here.join(format!("{name}.log"));
        let run = || -> Result<ExitStatus> {
            let printed = std::fs::File::create(&log)?;
            as_its_user(Command::new("timeout"))
                .args(["--kill-after=5", STEP_MAX, "bash", "-euo", "pipefail", "-c", script])
                .current_dir(&here)
                .env("PATH", format!("{}:{path}", folder.join("bin").display()))
                .env("SDKS", folder.join("sdks"))
                .env("SDK", folder.join(sdk.folder))
                .env("CHECKOUT", root())
                .env("PROFILE", if measured == 0 { "dev" } else { "release" })
                .env("MEASURED", measured.to_string())
                .env("CODEQ_PROGRAM", program)
                .env("CODEQ_ENDPOINTS", server.url())
                .envs([("PRODUCER", sdk.producer), ("WORKER", sdk.worker), ("SUBJECT", sdk.subject)])
                .stdin(Stdio::null())
                .stderr(printed.try_clone()?)
                .stdout(printed)
                .status()
                .context("cannot run timeout")
        };
        let mut status = run()?;
        if !status.success() && DOWNLOADS.contains(&name) {
            println!("{:10} {name:12} failed, trying again:\n{}", sdk.name, std::fs::read_to_string(&log)?);
            status = run()?;
        }
        last = String::from_utf8_lossy(&std::fs::read(&log)?).into_owned();
        ensure!(status.success(), "step `{name}` failed: {status}\n{last}");
        println!("{:10} {name:12} {:6.1} s", sdk.name, begun.elapsed().as_secs_f64());
    }
    server.process.kill()?;
    Ok(last)
}

/// Writes the programs of the README and the manual as files.
fn write_programs(sdk: &Sdk, here: &Path) -> Result<()> {
    std::fs::create_dir_all(here)?;
    for (document, file) in sdk.programs {
        let blocks = blocks(document)?;
        let printed: Vec<_> =
            blocks.iter().filter(|block| block.language.split(' ').next() == Some(sdk.language)).collect();
        let first = printed.first().with_context(|| format!("{document} has no block of language {}", sdk.language))?;
        // The manual has one program per language, so that each one runs.
        ensure!(!GUIDES.contains(document) || printed.len() == 1, "{document} has several blocks of {}", sdk.language);
        let path = here.join(file);
        std::fs::create_dir_all(path.parent().context("a file is in a folder")?)?;
        std::fs::write(path, &first.text)?;
    }
    Ok(())
}
