//! `cargo xtask backlog`: runs the test of a backlog on disk of the crate `system-tests`.

use anyhow::Result;
use clap::Args;
use system_tests::backlog::BacklogOptions;

use crate::programs::Program;

#[derive(Args)]
pub(crate) struct BacklogArgs {
    #[command(flatten)]
    options: BacklogOptions,
    #[command(flatten)]
    program: Program,
}

/// Runs the test.
///
/// # Errors
/// Fails if a check fails.
pub(crate) fn run(args: &BacklogArgs) -> Result<()> {
    system_tests::backlog::test(&args.program.optimised()?, &args.options)
}
