//! `cargo xtask postgres`: runs a command with a temporary PostgreSQL.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use clap::Args;
use system_tests::postgres::Postgres;

#[derive(Args)]
pub(crate) struct PostgresArgs {
    /// Program to run, and its arguments.
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    command: Vec<String>,
}

/// Runs the command of the arguments.
///
/// # Errors
/// As [`with_database`].
pub(crate) fn run(args: &PostgresArgs) -> Result<()> {
    with_database(Command::new(&args.command[0]).args(&args.command[1..]))
}

/// Runs a command with the URL of an empty database in `DATABASE_URL`, and deletes the database afterwards.
///
/// # Errors
/// Fails if PostgreSQL does not start, or the command fails.
pub(crate) fn with_database(command: &mut Command) -> Result<()> {
    let (postgres, program) = (Postgres::start()?, command.get_program().display().to_string());
    let status =
        command.env("DATABASE_URL", postgres.url()).status().with_context(|| format!("cannot run {program}"))?;
    ensure!(status.success(), "{program} has failed: {status}");
    Ok(())
}
