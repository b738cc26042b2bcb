//! `cargo xtask sdks`: builds, installs and tests the SDKs as their users do.
//!
//! Each SDK is a row of `languages::SDKS`. Its steps are shell commands, which `site` runs. The conformance scenarios
//! follow, and then the tests with the last release (`released`). Languages run side by side.

mod exceptions;
mod languages;
mod maven;
mod released;
mod site;

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use serde_json::Value;

use crate::machine::machine;
use crate::passes::Pass;
use crate::programs::{self, Folder, HAPROXY, NGINX, Program, install};
use crate::releases::{LATEST, RELEASES};
use crate::repository::{output, root};
pub(crate) use crate::sdks::languages::SDK_DOCUMENTS;
use crate::sdks::languages::{GUIDES, OCCASIONAL, OCCASIONAL_INPUTS, SDKS, Sdk};
pub(crate) use crate::sdks::maven::with_maven;
use crate::sdks::released::{Pairing, Released};
use crate::sdks::site::{Site, Step, is_set, write_program};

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
    /// Only build, lint and run the SDK's own tests, without conformance scenarios and releases.
    #[arg(long, conflicts_with_all = ["only", "all_releases"])]
    quick: bool,
    /// Only build the subject and run this conformance scenario. May be repeated.
    #[arg(long, value_name = "SCENARIO", conflicts_with = "all_releases")]
    only: Vec<String>,
    /// Test the compatibility with every release that has SDKs, not only with the last one.
    /// Today's SDKs then also run the tests of each release since 0.4.0.
    #[arg(long)]
    all_releases: bool,
    /// Do not test the compatibility with a release.
    #[arg(long, conflicts_with = "all_releases")]
    no_releases: bool,
    /// Leave out the linters, the packaging and the older frameworks of an SDK that has not changed since they passed.
    /// Do not run the released tests with today's SDK if its own tests include them unchanged.
    #[arg(long)]
    skip_unchanged: bool,
    /// Number of languages that run side by side. Default: 3, or 1 if the variable CODEQ_TEST_TIMED is set.
    #[arg(long)]
    jobs: Option<usize>,
}

/// Most steps of a language wait for servers or the disk while another language compiles.
const SIDE_BY_SIDE: usize = 3;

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
    let chosen = choose(&args.languages, if args.quick { harness::require } else { install })?;
    let program = if args.measure.is_some() { args.program.optimised()? } else { args.program.path()? };
    // Outside the checkout, so that no tool finds the checkout's settings or packages in a parent folder.
    let outside = Folder::below(&std::env::temp_dir(), "sdks")?;
    let folder = &outside.0;
    copy_sdks(folder)?;
    std::fs::create_dir(folder.join("bin"))?;
    symlink(&program, folder.join("bin/codeq"))?;

    if let Some(seconds) = args.measure {
        return measure(&chosen, seconds, folder, &program);
    }
    if let Some(minutes) = args.renewal {
        return renewal(&chosen, minutes, folder, &program);
    }
    if !args.quick {
        install(&[HAPROXY, NGINX])?;
    }
    let skips_releases = args.no_releases || args.quick || !args.only.is_empty();
    let releases = if skips_releases { Vec::new() } else { extract(args.all_releases, folder)? };
    let site = Site { folder, program: &program, measured: 0, only: &args.only };
    releases.iter().filter_map(Sources::defaults).try_for_each(|defaults| site.provide_defaults(defaults))?;
    let jobs = args.jobs.unwrap_or(if is_set("CODEQ_TEST_TIMED") { 1 } else { SIDE_BY_SIDE });
    let (next, begun) = (AtomicUsize::new(0), Instant::now());
    let failures = std::thread::scope(|scope| {
        let job = || {
            let mut failures = Vec::new();
            while let Some(sdk) = chosen.get(next.fetch_add(1, Ordering::Relaxed)) {
                let pair_all = |()| releases.iter().try_for_each(|release| pair(sdk, &site, release, args));
                failures.extend(test(sdk, &site, args).and_then(pair_all).with_context(|| sdk.name).err());
            }
            failures
        };
        let jobs: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(job)).collect();
        jobs.into_iter().flat_map(|job| job.join().expect("a job does not panic")).collect::<Vec<_>>()
    });
    println!("{} SDKs, {:.1} s", chosen.len(), begun.elapsed().as_secs_f64());
    let texts: Vec<String> = failures.iter().map(|failure| format!("{failure:#}")).collect();
    ensure!(texts.is_empty(), "{}", texts.join("\n\n"));
    Ok(())
}

/// The steps that are enough for the subject.
fn build_steps(sdk: &Sdk) -> impl Iterator<Item = Step> {
    sdk.steps.iter().copied().filter(|(name, _)| ["build", "install"].contains(name))
}

/// Returns the SDKs of these languages, or all without a language, and lets `provide` find their programs.
fn choose(languages: &[String], provide: fn(&[(&str, &str)]) -> Result<()>) -> Result<Vec<&'static Sdk>> {
    let names = || SDKS.iter().map(|sdk| sdk.name);
    if let Some(unknown) = languages.iter().find(|name| !names().any(|known| known == *name)) {
        bail!("unknown language {unknown}; expected one of {}", names().collect::<Vec<_>>().join(", "));
    }
    let is_chosen = |sdk: &&Sdk| languages.is_empty() || languages.iter().any(|name| name == sdk.name);
    let chosen: Vec<&Sdk> = SDKS.iter().filter(is_chosen).collect();
    provide(&chosen.iter().flat_map(|sdk| sdk.needs).copied().collect::<Vec<_>>())?;
    Ok(chosen)
}

/// Copies the files that git tracks or would add: the SDKs, and the programs that their linters also check.
fn copy_sdks(folder: &Path) -> Result<()> {
    let list = ["ls-files", "--cached", "--others", "--exclude-standard"];
    let paths = ["sdks", "package.json", "bench/peers/sdks", "xtask/interop", "xtask/site"];
    let listed = output(Command::new("git").args(list).args(paths))?;
    for file in listed.lines() {
        let to = folder.join(file);
        std::fs::create_dir_all(to.parent().context("a file is in a folder")?)?;
        std::fs::copy(root().join(file), to).with_context(|| format!("cannot copy {file}"))?;
    }
    Ok(())
}

/// The sources of a release.
struct Sources {
    version: &'static str,
    commit: &'static str,
    /// The two copies differ in their `exceptions`.
    for_todays_sdk: PathBuf,
    for_released_sdk: PathBuf,
}

impl Sources {
    /// The setting `defaults` that its programs need with today's SDK, unless they work without it.
    fn defaults(&self) -> Option<&'static str> {
        (self.version == "0.4.0").then_some("0.4")
    }
}

/// Extracts the last release, or all that have SDKs, into `folder`.
fn extract(is_all: bool, folder: &Path) -> Result<Vec<Sources>> {
    let mut extracted = Vec::new();
    for release in RELEASES.iter().rev().take(if is_all { usize::MAX } else { 1 }) {
        let version = release.version;
        let copy = |kind: &str, is_for_released_sdk: bool| {
            let folder = folder.join(format!("release-{version}-{kind}"));
            release.extract(&folder)?;
            exceptions::apply(version, &folder, is_for_released_sdk).map(|()| folder)
        };
        let (for_todays_sdk, for_released_sdk) = (copy("programs", false)?, copy("sdk", true)?);
        if for_todays_sdk.join("sdks/conformance").exists() {
            extracted.push(Sources { version, commit: release.commit, for_todays_sdk, for_released_sdk });
        }
    }
    ensure!(!extracted.is_empty(), "the last release has no SDKs");
    Ok(extracted)
}

/// The step that runs the programs of the manual, unless other tests run them.
fn manual(sdk: &Sdk) -> Option<Step> {
    (!sdk.producer.is_empty()).then_some(("manual", MANUAL))
}

/// Tests today's SDK.
fn test(sdk: &Sdk, site: &Site<'_>, args: &SdksArgs) -> Result<()> {
    let place = site.today(sdk)?;
    let conformance = (!args.quick).then_some(("conformance", CONFORMANCE));
    if !args.only.is_empty() {
        return site.run_steps(&place, build_steps(sdk).chain(conformance)).map(drop);
    }
    let pass = Pass::of(sdk.name, &[&[sdk.folder], OCCASIONAL_INPUTS].concat(), None)?;
    let is_unchanged = args.skip_unchanged && pass.is_recorded();
    let (skipped, own): (Vec<Step>, _) =
        sdk.steps.iter().partition(|step| is_unchanged && OCCASIONAL.contains(&step.0));
    skipped.iter().for_each(|(name, _)| println!("{:28} {name:12} unchanged", sdk.name));
    site.run_steps(&place, own.into_iter().chain(manual(sdk)).chain(conformance))?;
    if args.skip_unchanged { pass.record() } else { Ok(()) }
}

/// Tests the compatibility of an SDK with a release, in both directions at once.
fn pair(sdk: &Sdk, site: &Site<'_>, release: &Sources, args: &SdksArgs) -> Result<()> {
    let Released { suite, programs, sdk: released_sdk } = &sdk.released;
    let place = |kind: &str, pairing: &Pairing, sources: &Path| {
        let place = site.place(sdk, format!("{}-{}-{kind}", sdk.name, release.version), pairing.subject)?;
        symlink(sources, place.folder.join("release"))?;
        anyhow::Ok(place)
    };
    let if_latest = |step: Step| (release.version == LATEST.version).then_some(step);
    let with_todays_sdk = || {
        let mut place = place("programs", programs, &release.for_todays_sdk)?;
        place.defaults = release.defaults();
        // In 0.3.0, only the guides and the READMEs have programs.
        let is_released = |document: &str| {
            release.version != "0.3.0" || GUIDES.contains(&document) || document.starts_with(sdk.folder)
        };
        for (document, file) in sdk.programs.iter().filter(|(document, _)| is_released(document)) {
            write_program(sdk, &release.for_todays_sdk.join(document), &place.folder.join(file))?;
        }
        let mut steps = Vec::from_iter([("build", programs.build)].into_iter().chain(manual(sdk)));
        let changed = ["diff", "--name-only", "--diff-filter=a", release.commit, "--", "sdks/conformance"];
        if args.skip_unchanged && output(Command::new("git").args(changed).args(*suite))?.is_empty() {
            println!("{:28} has run the tests of {} as its own", sdk.name, release.version);
        } else {
            steps.push(("conformance", released::PROGRAM_SCENARIOS));
            steps.extend((release.version != "0.3.0").then_some(("tests", programs.tests)));
        }
        site.run_steps(&place, steps)
    };
    let with_released_sdk = || {
        let steps = [("build", released_sdk.build), ("conformance", released::SDK_SCENARIOS)];
        let place = place("sdk", released_sdk, &release.for_released_sdk)?;
        site.run_steps(&place, steps.into_iter().chain(if_latest(("tests", released_sdk.tests))))
    };
    if harness::is_timed() {
        return with_todays_sdk().and(with_released_sdk()).map(drop);
    }
    std::thread::scope(|scope| {
        let other = scope.spawn(with_released_sdk);
        with_todays_sdk().and(other.join().expect("a pairing does not panic")).map(drop)
    })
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
