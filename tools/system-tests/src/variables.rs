//! The environment variables that configure the tests. The flags of xtask set them.

use std::fmt::Display;
use std::path::PathBuf;
use std::str::FromStr;

use anyhow::{Context, Result, anyhow};
use harness::root;

/// The `codeq` binary under test. Required.
pub const PROGRAM: &str = "CODEQ";
/// Faults: `true` for one or two rounds with few tasks.
pub const QUICK: &str = "CODEQ_TEST_QUICK";
/// Faults: the rounds of each scenario.
pub const ROUNDS: &str = "CODEQ_TEST_ROUNDS";
/// Faults: the seed of the fault times and the load. Full servers: the seed of the first mix.
pub const SEED: &str = "CODEQ_TEST_SEED";
/// Full servers: the number of mixes.
pub const SEEDS: &str = "CODEQ_TEST_SEEDS";
/// Faults: the connections of the load.
pub const CONNECTIONS: &str = "CODEQ_TEST_CONNECTIONS";
/// Full servers: the names of the cases, separated by commas.
pub const ONLY: &str = "CODEQ_TEST_ONLY";
/// Full servers: the number of nodes.
pub const NODES: &str = "CODEQ_TEST_NODES";
/// Upgrade: the `codeq` binary of the last release. Default: the one in the build folder.
pub const RELEASED: &str = "CODEQ_TEST_RELEASED";
/// Upgrade: the conformance subjects with the SDKs of the last release, separated by colons. Required.
pub const SUBJECTS: &str = "CODEQ_TEST_SUBJECTS";
/// Full servers: the disk of each node.
pub const DISK_MIB: &str = "CODEQ_TEST_DISK_MIB";

/// Returns the value of a variable, or `None` if it is not set.
pub(crate) fn read<T: FromStr<Err: Display>>(name: &str) -> Result<Option<T>> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty());
    text.map(|text| text.parse().map_err(|error| anyhow!("{name}={text} is not valid: {error}"))).transpose()
}

/// Returns the binary under test. A relative path begins at the root of the workspace.
pub(crate) fn program() -> Result<PathBuf> {
    let missing = || format!("set {PROGRAM} to the codeq binary under test, such as target/release/codeq");
    let path = root().join(read::<PathBuf>(PROGRAM)?.with_context(missing)?);
    path.canonicalize().with_context(|| format!("cannot find {}; {}", path.display(), missing()))
}
