//! `codeq`: the server and its command line.
//!
//! `commands` lists all commands and runs each one, `headings` groups them in the help, and `mistakes` explains wrong
//! arguments. The code of the commands is in folders by subject:
//!
//! | folder | commands |
//! |---|---|
//! | `tasks` | for producers, workers and administrators of queues: `task`, `queue`, `worker`, `dlq`, `top`, … |
//! | `cluster` | for operators of a running cluster: `member`, `leader`, `status`, `snapshot`, … |
//! | `local` | those that run a server or need none: `serve`, `dev`, `config`, `recover`, … |
//! | `bench` | the load generator |
//! | `compat` | codeQ's commands, which have a parser of their own |
//!
//! The commands share these modules, which import no command:
//!
//! | module | purpose |
//! |---|---|
//! | `remote` | finds a server and a token, and sends requests |
//! | `output` | writes to standard output and standard error; formats tables and fields |
//! | `pipes` | `-` and other pipes in the place of a file |
//! | `exit` | the exit statuses |
//! | `interrupt` | says at Ctrl-C what continues without the command |
//! | `duration`, `runtime`, `signals` | durations in flags, the asynchronous runtime, SIGINT and SIGTERM |
//!
//! Reading order: [`main`], `commands`, one small command (`tasks::queue`), what it uses (`tasks::call`,
//! `remote::endpoint`, `output`), then `local::serve`. The test in `reference` generates `docs/reference/cli.md`.

mod commands;
mod headings;
mod mistakes;

mod bench;
mod cluster;
mod compat;
mod local;
mod tasks;

mod duration;
mod exit;
mod interrupt;
mod output;
mod pipes;
mod remote;
mod runtime;
mod signals;

#[cfg(test)]
mod reference;

use std::ffi::OsString;
use std::process::ExitCode;

use clap::FromArgMatches;

use crate::commands::Cli;
use crate::local::flags;
use crate::remote::endpoint;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs the command in the arguments of this process.
pub fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().collect();
    let done = match compat::parse(&args) {
        Some(given) => given.map(|cli| compat::run(&cli)),
        None => {
            let args = flags::accept_single_dashes(endpoint::move_options_after_command(args.into_iter()));
            let matches = mistakes::parse(commands::definition(), &args);
            matches.and_then(|matches| Cli::from_arg_matches(&matches)).map(|cli| commands::run(cli.command))
        }
    };
    match done {
        Ok(status) => output::end(status),
        Err(answer) if !answer.use_stderr() => {
            // --help and --version.
            output::data(answer.render().to_string().trim_end());
            output::end(ExitCode::SUCCESS)
        }
        Err(error) => error.exit(),
    }
}
