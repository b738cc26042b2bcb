//! Compares the SDKs, and Celery on codeq, with other libraries. The scripts in `bench/peers/sdks` do the work.

use std::process::{Command, Stdio};

use anyhow::Result;

use crate::bench::peers::REDIS;
use crate::bench::setup::Bench;
use crate::programs::{PYTHON, install};
use crate::repository::output;
use crate::sdks::install_languages;

pub(super) fn application(bench: &Bench) -> Result<String> {
    install_languages()?;
    Ok(format!(
        "### What an application gets\n\n\
         Tasks per second of [one process](../bench/peers/README.md#applications) with 64 producers and 64 \
         handlers, on one node. Each call creates\none task of 1 KB. Medians of five rounds.\n\n{}",
        compare(bench, "application.py", &[])?
    ))
}

pub(super) fn sdks(bench: &Bench) -> Result<String> {
    install_languages()?;
    Ok(format!(
        "### SDKs\n\n\
         Each SDK and the [libraries of its language](../bench/peers/README.md#sdks): one worker process with an empty \
         handler, and a producer\nthat creates one task after the other. Medians of three rounds.\n\n{}",
        compare(bench, "compare.py", &["python", "typescript", "go", "java"])?
    ))
}

pub(super) fn celery(bench: &Bench) -> Result<String> {
    Ok(format!(
        "### Celery\n\n\
         One [Celery application](../bench/peers/README.md#celery) on one node of codeq, and on Redis. Medians of \
         three rounds.\n\n{}",
        compare(bench, "compare.py", &["celery"])?
    ))
}

/// Returns the tables of the comparison.
fn compare(bench: &Bench, script: &str, languages: &[&str]) -> Result<String> {
    install(&[PYTHON, REDIS])?;
    let mut command = Command::new("python3");
    command.arg(format!("bench/peers/sdks/{script}")).arg("--codeq").arg(&bench.codeq);
    output(command.args(bench.quick.then_some("--quick")).args(languages).stderr(Stdio::inherit()))
}
