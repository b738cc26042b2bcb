//! `cargo xtask pgo`: builds the program with profile-guided optimisation.
//!
//! An instrumented program runs the workloads of `codeq bench` on three nodes. The second build lays out and inlines
//! its code by the counts of that run.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use system_tests::cluster::{Cluster, NODES};

use crate::programs::{Folder, built_with, target};
use crate::repository::{output, root};

/// The arguments of `codeq bench` in each run of the training.
const WORKLOADS: [&str; 6] = [
    "--workload cycle --connections 64",
    "--workload long-poll --connections 8",
    "--workload read --connections 8",
    "--workload stream --connections 16 --commands 4",
    "--workload sdk --connections 512 --batch 1",
    "--workload sdk --connections 512 --batch 50",
];

/// Builds the program and prints its path.
///
/// # Errors
/// Fails if `llvm-profdata` is missing, or if a build or the training fails.
pub(crate) fn run() -> Result<()> {
    let profdata = find_profdata()?;
    let counts = Folder::new("pgo")?;
    let folder = counts.0.canonicalize()?;
    train(&build(&format!("-Cprofile-generate={}", folder.display()))?)?;
    let profile = folder.join("codeq.profdata");
    output(Command::new(profdata).args(["merge", "--output"]).arg(&profile).arg(&folder))?;
    let program = target().join("codeq-pgo");
    std::fs::copy(build(&format!("-Cprofile-use={}", profile.display()))?, &program)?;
    println!("{}", program.display());
    Ok(())
}

/// Returns the `llvm-profdata` of the compiler's version of LLVM.
fn find_profdata() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("LLVM_PROFDATA") {
        return Ok(path.into());
    }
    let libraries = output(Command::new("rustc").args(["--print", "target-libdir"]))?;
    let path = Path::new(libraries.trim()).with_file_name("bin").join("llvm-profdata");
    ensure!(path.exists(), "llvm-profdata is missing; run `rustup component add llvm-tools`, or set LLVM_PROFDATA");
    Ok(path)
}

fn build(flag: &str) -> Result<PathBuf> {
    // With a target, the flag does not apply to build scripts and macros.
    let host = output(Command::new("rustc").args(["--print", "host-tuple"]))?;
    let arguments = ["build", "--release", "--package", "codeq", "--bin", "codeq", "--target", host.trim()];
    // The time of this build does not matter, so all crates are optimised for speed.
    let speed = ("CARGO_PROFILE_RELEASE_OPT_LEVEL", "3");
    built_with(&root(), &arguments, "codeq", &[("CARGO_ENCODED_RUSTFLAGS", flag), speed])
}

fn train(codeq: &Path) -> Result<()> {
    let mut cluster = Cluster::new(codeq, "pgo", false)?.with_defaults();
    cluster.start_all()?;
    let urls: Vec<String> = cluster.addrs().iter().map(|addr| format!("http://{addr}")).collect();
    for workload in WORKLOADS {
        let mut command = Command::new(codeq);
        command.args(["bench", "--url", &urls.join(","), "--duration", "4s", "--payload", "100"]);
        output(command.args(workload.split(' '))).with_context(|| format!("the training with {workload} failed"))?;
    }
    // Only a process that exits by itself writes its counts.
    (0..NODES).try_for_each(|place| cluster.terminate(place).and_then(|()| cluster.wait_until_stopped(place)))
}
