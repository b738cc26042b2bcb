//! `cargo xtask age`: runs the ageing test of the crate `system-tests`.

use anyhow::{Result, ensure};
use clap::Args;

use crate::programs::Program;
use crate::release;

#[derive(Args)]
pub(crate) struct AgeArgs {
    /// First seed. A multiple of three has three nodes, and an even one begins with the last release.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of seeds.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Days of each run on the shifted clock.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u64).range(1..=36_500))]
    days: u64,
    #[command(flatten)]
    program: Program,
}

/// Runs all seeds, also after a failure.
///
/// # Errors
/// Fails if a seed does.
pub(crate) fn run(args: &AgeArgs) -> Result<()> {
    let (program, released) = (args.program.optimised()?, release::program()?);
    let fails = |seed: &u64| {
        let result = system_tests::age::test(&program, &released, *seed, args.days);
        result.inspect_err(|why| println!("seed {seed} FAILED: {why:#}")).is_err()
    };
    let failed: Vec<u64> = (0..args.seeds).map(|index| args.seed.wrapping_add(index)).filter(fails).collect();
    ensure!(failed.is_empty(), "the seeds {failed:?} failed; the logs of their nodes are in target/faults/age-SEED");
    Ok(())
}
