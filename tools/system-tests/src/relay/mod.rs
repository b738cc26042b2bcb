//! Tests `codeq relay` between a real PostgreSQL and three nodes. `docs/internals/faults.md` lists the steps.
//!
//! Reading order: `site` (the servers and the relays), `cases` (one situation each), `transactions` (the seeded load),
//! `storm` (that load under faults), `encryption`. The benchmark of xtask uses [`create_table`] and [`command`].

mod cases;
mod encryption;
mod site;
mod storm;
mod transactions;

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::Args;

use crate::postgres::Pooler;
use crate::relay::site::Site;
pub use crate::relay::site::{command, create_table};

/// The options of a run.
#[derive(Args)]
pub struct RelayOptions {
    /// Use few transactions and faults, and do not wait for the time limit of a frozen relay.
    #[arg(long)]
    quick: bool,
    /// Seed of the transactions and the faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Runs all steps against `codeq`.
///
/// # Errors
/// Fails at the first step whose check fails.
pub fn test(codeq: &Path, options: &RelayOptions) -> Result<()> {
    let RelayOptions { quick, seed } = *options;
    let (transactions, rounds, held_rows) = if quick { (3_000, 1, 1_200) } else { (100_000, 5, 20_000) };
    let load = |queue| storm::Load { queue, seed, transactions, rounds };
    let mut site = Site::start(codeq)?;
    let mut step = |name: &str, run: &dyn Fn(&mut Site) -> Result<()>| {
        let begun = Instant::now();
        run(&mut site).with_context(|| format!("{name}; the logs are in {}", site.logs().display()))?;
        println!("{name}: passed in {:.1?}", begun.elapsed());
        anyhow::Ok(())
    };
    step("wrong setup", &cases::wrong_setup)?;
    step("late commit", &cases::late_commit)?;
    step("crash before the deletion", &cases::crash_before_deletion)?;
    step("late request", &cases::late_request)?;
    step("malformed rows", &cases::malformed_rows)?;
    step("open correction", &cases::open_correction)?;
    step("held rows", &|site| cases::held_rows(site, held_rows))?;
    if !quick {
        step("frozen relay", &cases::frozen_relay)?;
    }
    step("faults", &|site| storm::run(site, &load("direct"), None))?;
    step("faults behind PgBouncer", &|site| storm::run(site, &load("pooled"), Some(Pooler::start(&site.postgres)?)))?;
    step("TLS", &encryption::modes)
}
