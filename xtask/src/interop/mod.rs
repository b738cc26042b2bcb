//! `cargo xtask interop`: tests the server with programs of other projects, all on loopback.
//!
//! The clients are in `xtask/interop`. CI does not run this command: the first build of the Collector takes minutes,
//! and the test of nginx waits for longer than its default time limits.

mod airflow;
mod grpc;
mod nginx;
mod setup;
mod traces;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};

use crate::interop::setup::Setup;
use crate::programs::{Folder, PYTHON, Program, install};

pub(crate) use grpc::PROTO_FILES;

#[derive(Args)]
pub(crate) struct InteropArgs {
    /// Run only these parts. Default: all.
    only: Vec<Part>,
    #[command(flatten)]
    program: Program,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Part {
    /// One trace from the Python SDK through the server to its handler, in an OpenTelemetry Collector.
    Traces,
    /// Reflection with grpcio's client, and the .proto files in Go and Java.
    Grpc,
    /// The configuration in deploy/nginx.
    Nginx,
    /// Apache Airflow and Flower on Celery, while nodes are killed and frozen.
    Airflow,
}

/// Runs the chosen parts.
///
/// # Errors
/// Fails if a program cannot be installed, or does not work with the server.
pub(crate) fn run(args: &InteropArgs) -> Result<()> {
    let setup = Setup { codeq: args.program.path()?, folder: Folder::new("interop")? };
    install(&[PYTHON, ("openssl version", "openssl")])?;
    setup.install_clients().context("cannot install the Python clients")?;
    setup.issue_certificate().context("cannot issue a certificate")?;
    for part in if args.only.is_empty() { Part::value_variants() } else { &args.only } {
        match part {
            Part::Traces => traces::check(&setup).context("traces")?,
            Part::Grpc => grpc::check(&setup).context("gRPC tools")?,
            Part::Nginx => nginx::check(&setup).context("nginx")?,
            Part::Airflow => airflow::check(&setup).context("Airflow")?,
        }
    }
    Ok(())
}
