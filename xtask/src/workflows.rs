//! `cargo xtask workflows`: runs the property test of workflows of the crate `system-tests`.

use anyhow::Result;
use clap::Args;

use crate::programs::Program;

#[derive(Args)]
pub(crate) struct WorkflowsArgs {
    /// First seed.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Number of seeds.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    #[command(flatten)]
    program: Program,
}

/// Runs all seeds, also after a failure.
///
/// # Errors
/// Fails if a seed violates a property.
pub(crate) fn run(args: &WorkflowsArgs) -> Result<()> {
    system_tests::workflows::test(&args.program.path()?, (0..args.seeds).map(|index| args.seed.wrapping_add(index)))
}
