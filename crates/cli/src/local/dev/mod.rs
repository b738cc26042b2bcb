//! `codeq dev`: runs a test server or cluster on this machine and prints three commands to start with.
//!
//! Each node has its own directory in the data directory, so that a single node keeps its data when it becomes a
//! cluster. The nodes of a cluster are separate processes of this program, so that users can kill one of them.
//!
//! Reading order: `options`, this file (one node), `cluster` (several), then what it uses: `plan`, `ports`, `node`,
//! `ready`, `leader`, `banner`.

mod banner;
mod cluster;
mod leader;
mod node;
pub(crate) mod options;
mod plan;
mod ports;
mod ready;

use std::process::ExitCode;

use config::Inputs;

use crate::local::config::report_invalid;
use crate::local::dev::banner::banner;
use crate::local::dev::options::{DISK_LIMITS, DevArgs, hide_from_git, name};
use crate::local::logs::Log;
use crate::local::serve;
use crate::output;

/// Runs the server or the cluster.
pub(crate) fn dev(args: &DevArgs) -> ExitCode {
    let further = args.data_dir.join(name(args.nodes + 1));
    if further.exists() {
        let present = (1..).take_while(|number| args.data_dir.join(name(*number)).exists()).count();
        output::note(&format!(
            "error: {} contains a cluster of {present} nodes and cannot run with fewer: run codeq dev --nodes \
             {present}, or choose another directory with --data-dir",
            args.data_dir.display()
        ));
        return ExitCode::FAILURE;
    }
    if std::process::id() == 1 {
        output::note(
            "warning: a published port does not reach the loopback address of this container; run the image without \
             the argument dev, or with --network host",
        );
    }
    if args.nodes == 1 { run_single(args) } else { cluster::run(args) }
}

fn run_single(args: &DevArgs) -> ExitCode {
    let directory = args.data_dir.join(name(1));
    let flags = [
        ("node-id", name(1)),
        ("http-addr", args.http_addr.clone()),
        ("data-dir", directory.display().to_string()),
        ("log-level", args.log_level.clone()),
        ("log-format", "text".into()),
    ];
    let disk_limits = DISK_LIMITS.map(|(flag, value)| (flag, value.to_owned()));
    let flags = flags.into_iter().chain(disk_limits).map(|(flag, value)| (flag.to_owned(), value)).collect();
    match (Inputs { flags, environment: Vec::new() }).read().configuration() {
        Ok(configuration) => {
            // The server reports a folder that cannot be written.
            let _ = hide_from_git(&args.data_dir);
            let log = Log::start(&configuration.log);
            serve::run(&configuration, &log, None, |server| output::data(&banner(server.addr(), &directory)))
        }
        Err(refused) => report_invalid(&refused),
    }
}
