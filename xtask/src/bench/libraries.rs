//! Compares the SDKs, and Celery on codeq, with other libraries. `bench/peers/sdks/compare.py` does the work.

use std::process::{Command, Stdio};

use anyhow::Result;

use crate::bench::peers::REDIS;
use crate::bench::setup::Bench;
use crate::programs::{PYTHON, install};
use crate::repository::output;
use crate::sdks::install_languages;

pub(super) fn sdks(bench: &Bench) -> Result<String> {
    install_languages()?;
    Ok(format!(
        "### SDKs\n\n\
         Each SDK and the [libraries of its language](../bench/peers/README.md#sdks): one worker process with an empty \
         handler, and a producer\nthat creates one task after the other. Medians of three rounds.\n\n{}",
        compare(bench, &["python", "typescript", "go", "java"])?
    ))
}

pub(super) fn celery(bench: &Bench) -> Result<String> {
    Ok(format!(
        "### Celery\n\n\
         One [Celery application](../bench/peers/README.md#celery) on one node of codeq, and on Redis. Medians of \
         three rounds.\n\n{}",
        compare(bench, &["celery"])?
    ))
}

/// Returns the tables of the comparison.
fn compare(bench: &Bench, languages: &[&str]) -> Result<String> {
    install(&[PYTHON, REDIS])?;
    let mut command = Command::new("python3");
    command.args(["bench/peers/sdks/compare.py", "--codeq"]).arg(&bench.codeq);
    output(command.args(bench.quick.then_some("--quick")).args(languages).stderr(Stdio::inherit()))
}
