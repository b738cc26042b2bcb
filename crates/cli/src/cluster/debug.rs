//! `codeq debug`: inspects stored data and collects diagnostics.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use server::offline::NewFile;

use crate::exit::failed;
use crate::local::db::{DbCommand, db};
use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::remote::response::{report_failure, report_refusal};

#[derive(Subcommand)]
pub(crate) enum DebugCommand {
    /// Inspect the checkpoint of a shard, a SQLite database. Read-only; the server may be running.
    #[command(subcommand, after_help = "Example:\n  codeq debug db tables --shard 0")]
    Db(DbCommand),
    /// Save diagnostics of all nodes to a file.
    ///
    /// The file is a tar archive with the cluster events and, for each node that responds, its status, members,
    /// elections, settings, metrics and recent log lines. It contains no payloads and no secrets. Requires the role
    /// admin.
    #[command(after_help = "Example:\n  codeq debug bundle bundle.tar")]
    Bundle(BundleArgs),
}

#[derive(Args)]
pub(crate) struct BundleArgs {
    /// File to create.
    file: PathBuf,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

pub(crate) fn run(command: DebugCommand) -> ExitCode {
    match command {
        DebugCommand::Db(command) => db(command),
        DebugCommand::Bundle(args) => bundle(&args),
    }
}

fn bundle(args: &BundleArgs) -> ExitCode {
    let mut file = match NewFile::create(&args.file) {
        Ok(file) => file,
        Err(error) => return failed(&error.to_string()),
    };
    match args.endpoint.download("/cluster/debug-bundle", &mut file, Duration::ZERO) {
        Ok(response) if response.status == 200 => {}
        Ok(response) => return report_refusal(&response),
        Err(error) => return report_failure(&error),
    }
    match file.finish() {
        Ok(()) => {
            output::data(&args.file.display().to_string());
            ExitCode::SUCCESS
        }
        Err(error) => failed(&error.to_string()),
    }
}
