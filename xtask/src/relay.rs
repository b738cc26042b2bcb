//! `cargo xtask relay`: runs the test of `codeq relay` of the crate `system-tests`.

use anyhow::Result;
use clap::Args;
use system_tests::relay::RelayOptions;

use crate::programs::Program;

#[derive(Args)]
pub(crate) struct RelayArgs {
    #[command(flatten)]
    options: RelayOptions,
    #[command(flatten)]
    program: Program,
}

/// Runs the test.
///
/// # Errors
/// Fails if a check fails.
pub(crate) fn run(args: &RelayArgs) -> Result<()> {
    system_tests::relay::test(&args.program.path()?, &args.options)
}
