//! `cargo xtask full`: runs the test of full servers of the crate `system-tests`.

use anyhow::Result;
use clap::Args;
use system_tests::full::{MIXES, QUICK_SEED, SEEDS, WRITES, names};
use system_tests::variables;

use crate::nextest::{self, Limit};
use crate::programs::Program;

#[derive(Args)]
pub(crate) struct FullArgs {
    #[arg(
        long,
        value_delimiter = ',',
        value_parser = parse_name,
        help = format!("Cases to run, separated by commas. Default: {}", names().join(","))
    )]
    only: Vec<String>,
    /// Seed of the first mix.
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Number of mixes.
    #[arg(long, default_value_t = SEEDS, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// Number of nodes. Default: a mix draws it, and the other cases run with both.
    #[arg(long, value_parser = ["1", "3"])]
    nodes: Option<String>,
    /// Disk of each node. Default: a mix draws 256 or 1024, and the other cases run with both.
    #[arg(long)]
    disk_mib: Option<u64>,
    #[command(flatten)]
    program: Program,
    /// Run only `writes`, and a mix of large tasks on three nodes with disks of 256 MiB.
    #[arg(long, conflicts_with_all = ["only", "seed", "seeds", "nodes", "disk_mib"])]
    quick: bool,
}

fn parse_name(text: &str) -> Result<String, String> {
    names().into_iter().find(|name| name == text).ok_or_else(|| format!("use one of {}", names().join(", ")))
}

/// Runs the selected cases. Mounting the disks requires root.
///
/// # Errors
/// Fails if a case fails.
pub(crate) fn run(args: &FullArgs) -> Result<()> {
    let (only, nodes, disk_mib, limit) = if args.quick {
        (format!("{MIXES},{WRITES}"), Some("3"), Some(256), Limit::Short)
    } else {
        (args.only.join(","), args.nodes.as_deref(), args.disk_mib, Limit::Unlimited)
    };
    let (seed, seeds) = if args.quick { (QUICK_SEED, 1) } else { (args.seed, args.seeds) };
    let options = [
        (variables::ONLY, only),
        (variables::SEED, seed.to_string()),
        (variables::SEEDS, seeds.to_string()),
        (variables::NODES, nodes.unwrap_or_default().to_owned()),
        (variables::DISK_MIB, disk_mib.map(|mib| mib.to_string()).unwrap_or_default()),
    ];
    let program = if args.quick { args.program.path()? } else { args.program.optimised()? };
    nextest::run(&["full".into()], &program, limit, &options)
}
