//! `cargo xtask sdks`: builds, installs and tests the SDKs as their users do.
//!
//! Each SDK is a row of `languages::SDKS`. Its steps are shell commands, which `site` runs. The conformance scenarios
//! follow, and then the checks with the last release (`released`). Languages run side by side.

mod languages;
mod maven;
mod released;
mod site;

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};
use serde_json::Value;

use crate::exceptions::extract_edited;
use crate::machine::machine;
use crate::passes::Pass;
use crate::programs::{self, Folder, HAPROXY, NGINX, Program, install};
use crate::repository::{output, root};
pub(crate) use crate::sdks::languages::SDK_DOCUMENTS;
use crate::sdks::languages::{SDKS, Sdk};
pub(crate) use crate::sdks::maven::with_maven;
use crate::sdks::site::{RELEASED_SOURCES, Site, Step, is_set, kept};

#[derive(Args)]
pub(crate) struct SdksArgs {
    /// Languages to test: rust, java, typescript, python, go. Default: all.
    languages: Vec<String>,
    #[command(flatten)]
    program: Program,
    /// Measure the workers instead, each for this number of seconds, and print a table.
    #[arg(long, value_name = "SECONDS", num_args = 0..=1, require_equals = true, default_missing_value = "10")]
    measure: Option<u32>,
    /// Run workers with tokens that expire instead, for this number of minutes. Tokens last a twentieth of it.
    #[arg(long, value_name = "MINUTES", num_args = 0..=1, require_equals = true, default_missing_value = "20")]
    #[arg(conflicts_with = "measure", value_parser = clap::value_parser!(u32).range(2..))]
    renewal: Option<u32>,
    /// Part to run; may be repeated. Default: all parts, or with --only the part `scenarios`.
    #[arg(long, value_enum)]
    part: Vec<Part>,
    /// Run only this conformance scenario. May be repeated.
    #[arg(long, value_name = "SCENARIO")]
    only: Vec<String>,
    /// Number of languages that run side by side. Default: 2, or 1 if the variable CODEQ_TEST_TIMED is set.
    #[arg(long)]
    jobs: Option<usize>,
}

/// A part of the tests of an SDK.
#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Part {
    /// The SDK's linters, packaging and own tests.
    Suite,
    /// The conformance scenarios, and the programs of the README and the guides.
    Scenarios,
    /// The conformance scenarios of the last release, with the SDK of that release.
    ReleasedSdk,
    /// The programs in the documents of the last release, with the new SDK.
    ReleasedManual,
    /// Celery's processes with the new SDK and that of the last release, side by side. Only for Python.
    MixedCelery,
}

/// What the subjects of the last release depend on, besides that release.
const KEPT_INPUTS: &[&str] = &[".python-version", "xtask/src/exceptions.rs", "xtask/src/sdks/released.rs"];

/// Most steps of a language wait for servers or the disk while another language compiles. Each runs six scenarios at a
/// time, and with three languages, two cores can miss the time limits of the clients.
const SIDE_BY_SIDE: usize = 2;

/// Runs the worker of the manual in the background, then the producer, and stops the worker. A Java program exits with
/// 143 after SIGTERM.
const MANUAL: &str = "timeout 600 $WORKER & worker=$!
trap 'kill -KILL $worker 2>/dev/null || true' EXIT
timeout 600 $PRODUCER | tee printed
grep -q ada@example.com printed
kill -TERM $worker
wait $worker || test $? = 143";

/// Runs the conformance scenarios.
const CONFORMANCE: &str =
    "python3 \"$SDKS/conformance/run.py\" --program \"$CODEQ_PROGRAM\" --subject \"$SUBJECT\" $ONLY";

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
    let program = if args.measure.is_some() { args.program.optimised()? } else { args.program.path()? };
    let outside = prepare(&program)?;
    let folder = &outside.0;
    if let Some(seconds) = args.measure {
        return measure(&chosen, seconds, folder, &program);
    }
    if let Some(minutes) = args.renewal {
        return renewal(&chosen, minutes, folder, &program);
    }
    let parts = match &args.part[..] {
        [] if args.only.is_empty() => Part::value_variants(),
        [] => &[Part::Scenarios],
        parts => parts,
    };
    if parts.contains(&Part::Scenarios) || parts.contains(&Part::ReleasedSdk) {
        install(&[HAPROXY, NGINX])?;
    }
    if parts.iter().any(|part| ![Part::Suite, Part::Scenarios].contains(part)) {
        extract_edited(&folder.join(RELEASED_SOURCES))?;
    }
    let site = Site { folder, program: &program, measured: 0, only: &args.only };
    let jobs = args.jobs.unwrap_or(if is_set("CODEQ_TEST_TIMED") { 1 } else { SIDE_BY_SIDE });
    side_by_side(&chosen, jobs, |sdk| test(sdk, &site, parts))
}

/// Returns a program for each SDK of the last release that runs its conformance subject. Builds the missing ones.
///
/// # Errors
/// Fails if a language cannot be installed or an SDK does not build.
pub(crate) fn released_subjects(program: &Path) -> Result<Vec<PathBuf>> {
    let (all, outside) = (choose(&[])?, prepare(program)?);
    extract_edited(&outside.within(RELEASED_SOURCES))?;
    let site = Site { folder: &outside.0, program, measured: 0, only: &[] };
    side_by_side(&all, SIDE_BY_SIDE, |sdk| keep_released_subject(sdk, &site))?;
    Ok(all.iter().map(|sdk| kept(sdk).join("subject")).collect())
}

/// Runs `check` for each SDK, also after a failure, and for up to `jobs` SDKs at a time.
fn side_by_side(sdks: &[&Sdk], jobs: usize, check: impl Fn(&Sdk) -> Result<()> + Sync) -> Result<()> {
    let (next, begun) = (AtomicUsize::new(0), Instant::now());
    let failures = std::thread::scope(|scope| {
        let job = || {
            let mut failures = Vec::new();
            while let Some(sdk) = sdks.get(next.fetch_add(1, Ordering::Relaxed)) {
                failures.extend(check(sdk).with_context(|| sdk.name).err());
            }
            failures
        };
        let jobs: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(job)).collect();
        jobs.into_iter().flat_map(|job| job.join().expect("a job does not panic")).collect::<Vec<_>>()
    });
    println!("{} SDKs, {:.1} s", sdks.len(), begun.elapsed().as_secs_f64());
    let texts: Vec<String> = failures.iter().map(|failure| format!("{failure:#}")).collect();
    ensure!(texts.is_empty(), "{}", texts.join("\n\n"));
    Ok(())
}

/// The steps that are enough for the subject.
fn build_steps(sdk: &Sdk) -> impl Iterator<Item = Step> {
    sdk.steps.iter().copied().filter(|(name, _)| ["build", "install"].contains(name))
}

/// The steps that run the programs of the README and the guides, unless other tests run them.
fn program_steps(sdk: &Sdk) -> impl Iterator<Item = Step> {
    let readme = sdk.steps.iter().copied().filter(|(name, _)| *name == "readme");
    readme.chain((!sdk.producer.is_empty()).then_some(("manual", MANUAL)))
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

/// Creates the folder of a [`Site`]. It is outside the checkout, so that no tool finds the checkout's settings or
/// packages in a parent folder.
fn prepare(program: &Path) -> Result<Folder> {
    let outside = Folder::below(&std::env::temp_dir(), "sdks")?;
    copy_sdks(&outside.0)?;
    std::fs::create_dir(outside.within("bin"))?;
    symlink(program, outside.within("bin/codeq"))?;
    Ok(outside)
}

/// Copies the files that git tracks or would add: the SDKs, the programs that their linters also check, and the file
/// from which a version manager selects Python.
fn copy_sdks(folder: &Path) -> Result<()> {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let paths = ["sdks", "package.json", ".python-version", "bench/peers/sdks", "xtask/interop", "xtask/site"];
    let listed = output(Command::new("git").args(list).args(paths))?;
    for file in listed.lines() {
        let to = folder.join(file);
        std::fs::create_dir_all(to.parent().context("a file is in a folder")?)?;
        std::fs::copy(root().join(file), to).with_context(|| format!("cannot copy {file}"))?;
    }
    Ok(())
}

/// Runs these parts of the tests of an SDK.
fn test(sdk: &Sdk, site: &Site<'_>, parts: &[Part]) -> Result<()> {
    let has = |part: Part| parts.contains(&part);
    if has(Part::Suite) || has(Part::Scenarios) {
        let mut steps: Vec<Step> = build_steps(sdk).collect();
        if has(Part::Scenarios) && site.only.is_empty() {
            steps.extend(program_steps(sdk));
        }
        if has(Part::Suite) {
            let others: Vec<Step> = sdk.steps.iter().copied().filter(|step| !steps.contains(step)).collect();
            steps.extend(others);
        }
        steps.extend(has(Part::Scenarios).then_some(("conformance", CONFORMANCE)));
        site.run_steps(&site.today(sdk)?, steps)?;
    }
    if has(Part::ReleasedSdk) {
        keep_released_subject(sdk, site)?;
        site.run_steps(&site.released(sdk, "sdk")?, [("conformance", released::SCENARIOS)])?;
    }
    if has(Part::ReleasedManual) {
        let steps = build_steps(sdk).chain(program_steps(sdk)).chain([("examples", sdk.released.examples)]);
        site.run_steps(&site.released(sdk, "manual")?, steps)?;
    }
    if has(Part::MixedCelery) && sdk.name == "python" {
        site.run_steps(&site.released(sdk, "celery")?, build_steps(sdk).chain([("mixed", released::MIXED_CELERY)]))?;
    }
    Ok(())
}

/// Builds the subject of the last release with the SDK of that release, unless the build folder has it.
fn keep_released_subject(sdk: &Sdk, site: &Site<'_>) -> Result<()> {
    let (folder, pass) = (kept(sdk), Pass::of(&format!("released subject of {}", sdk.name), KEPT_INPUTS, None)?);
    let script = folder.join("subject");
    if script.exists() && pass.is_recorded() {
        return Ok(());
    }
    // An interrupted or outdated build has left this folder, if it exists.
    let _ = std::fs::remove_dir_all(&folder);
    std::fs::create_dir_all(&folder)?;
    site.run_steps(&site.released(sdk, "subject")?, [("build", sdk.released.build)])?;
    std::fs::write(&script, format!("#!/bin/sh\nKEPT=$(dirname \"$0\")\nexec {}\n", sdk.released.subject))?;
    std::fs::set_permissions(script, std::fs::Permissions::from_mode(0o755))?;
    pass.record()
}

/// Installs the compilers and interpreters that the SDKs need, if they are missing.
///
/// # Errors
/// Fails if a package cannot be installed.
pub(crate) fn install_languages() -> Result<()> {
    SDKS.iter().try_for_each(|sdk| install(sdk.needs))
}

/// Runs the workers of all SDKs together, while their issuer rotates keys and fails, and the server restarts.
fn renewal(sdks: &[&Sdk], minutes: u32, folder: &Path, program: &Path) -> Result<()> {
    install(&[("openssl version", "openssl")])?;
    let site = Site { folder, program, measured: 0, only: &[] };
    let mut runner = Command::new("python3");
    runner.arg(folder.join("sdks/conformance/renewal.py")).arg("--program").arg(program);
    runner.args(["--minutes", &minutes.to_string()]).current_dir(folder);
    for sdk in sdks {
        site.run_steps(&site.today(sdk)?, build_steps(sdk))?;
        runner.args(["--subject", sdk.name, &format!("env --chdir={} {}", sdk.name, sdk.subject)]);
    }
    ensure!(runner.status().context("cannot run python3")?.success(), "a worker has ended, or a task is lost");
    Ok(())
}

/// Measures the worker of each SDK, and the load generator's connections, which claim and complete one task at a time.
fn measure(sdks: &[&Sdk], seconds: u32, folder: &Path, program: &Path) -> Result<()> {
    ensure!(seconds > 0, "a measurement needs at least one second");
    let site = Site { folder, program, measured: seconds, only: &[] };
    let mut rows = Vec::new();
    for sdk in sdks {
        let printed = site.run_steps(&site.today(sdk)?, build_steps(sdk).chain([("measure", MEASURE)]))?;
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
