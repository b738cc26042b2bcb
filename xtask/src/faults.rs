//! `cargo xtask faults`: runs the fault scenarios of the crate `system-tests`.

use std::hash::{BuildHasher, RandomState};
use std::num::ParseIntError;

use anyhow::Result;
use clap::Args;
use system_tests::faults::{CONNECTIONS, SEED, Scenario};
use system_tests::variables;

use crate::nextest::{self, Limit};
use crate::programs::Program;

#[derive(Args)]
pub(crate) struct FaultsArgs {
    /// Scenario to run; may be repeated. Default: all scenarios.
    #[arg(long, value_enum)]
    only: Vec<Scenario>,
    /// Scenario to leave out; may be repeated.
    #[arg(long, value_enum)]
    skip: Vec<Scenario>,
    /// Rounds per scenario. Default: as many as the scenario's figures need.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rounds: Option<u32>,
    #[command(flatten)]
    program: Program,
    /// Run one or two rounds per scenario with few tasks, as a smoke test.
    #[arg(long)]
    quick: bool,
    /// Seed of the fault times and the load: a number, or `random`.
    #[arg(long, default_value_t = SEED, value_parser = parse_seed)]
    seed: u64,
    /// Connections that create and process tasks, spread over the nodes.
    #[arg(long, default_value_t = CONNECTIONS, value_parser = clap::value_parser!(u16).range(1..=1000))]
    connections: u16,
}

fn parse_seed(text: &str) -> Result<u64, ParseIntError> {
    if text == "random" { Ok(RandomState::new().hash_one(text) >> 32) } else { text.parse() }
}

/// Runs the selected scenarios.
///
/// # Errors
/// Fails if a scenario fails.
pub(crate) fn run(args: &FaultsArgs) -> Result<()> {
    let program = if args.quick { args.program.path()? } else { args.program.optimised()? };
    println!("seed {}", args.seed);
    let options = [
        (variables::QUICK, args.quick.to_string()),
        (variables::SEED, args.seed.to_string()),
        (variables::CONNECTIONS, args.connections.to_string()),
        (variables::ROUNDS, args.rounds.map(|rounds| rounds.to_string()).unwrap_or_default()),
    ];
    let limit = match args.rounds {
        Some(_) => Limit::Unlimited,
        None if args.quick => Limit::Short,
        None => Limit::Default,
    };
    let mut tests = nextest::names("faults", &args.only);
    if !args.skip.is_empty() {
        let skipped = nextest::names("faults", &args.skip);
        tests.retain(|test| !skipped.contains(test));
    }
    nextest::run(&tests, &program, limit, &options)
}
