//! codeQ's command line: the commands that its users have in scripts, with its options, output and exit statuses.
//!
//! | module | purpose |
//! |---|---|
//! | this file | recognizes, parses and dispatches the commands |
//! | `options`, `session` | the options of all commands, and the server and tokens that follow from them |
//! | `tasks`, `worker` | `codeq task`, `codeq queue inspect` and `codeq worker start` |
//! | `profiles`, `login`, `prompt` | `codeq init` and `codeq auth` |
//!
//! `docs/coming-from/codeq.md` lists the commands beside those of this program.

mod login;
mod options;
mod profiles;
mod prompt;
mod session;
mod tasks;
mod worker;

use std::ffi::OsString;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Parser, Subcommand};
use client::path_segment;

use crate::compat::login::LoginArgs;
use crate::compat::options::GlobalArgs;
use crate::compat::profiles::{ClearArgs, InitArgs, clear, init, set, show};
use crate::compat::tasks::{CreateArgs, create, inspect, read};
use crate::output;
use crate::remote::codeq_profile::are_in_use;

/// codeQ's options that take a value and can stand before the command.
const OPTIONS_WITH_VALUE: [&str; 6] =
    ["--base-url", "--iam-base-url", "--iam-api-key", "--producer-token", "--worker-token", "--profile"];

/// Commands of codeQ, with its options.
#[derive(Parser)]
#[command(name = "codeq", version, disable_help_subcommand = true)]
pub(crate) struct Cli {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Create or change a profile.
    Init(InitArgs),
    /// Manage the tokens of a profile.
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Create and read tasks.
    #[command(subcommand)]
    Task(TaskCommand),
    /// Claim tasks.
    #[command(subcommand)]
    Worker(WorkerCommand),
    /// Read queues.
    #[command(subcommand)]
    Queue(QueueCommand),
}

#[derive(Subcommand)]
enum AuthCommand {
    /// Store tokens.
    Set,
    /// Get a token from the identity server and store it.
    Login(Box<LoginArgs>),
    /// Show the profile. Tokens are masked.
    Show,
    /// Delete tokens.
    Clear(ClearArgs),
}

#[derive(Subcommand)]
enum TaskCommand {
    /// Create a task and print its ID.
    Create(CreateArgs),
    /// Print a task as JSON.
    Get {
        /// Task ID.
        id: String,
    },
    /// Print a task and its result as JSON.
    Result {
        /// Task ID.
        id: String,
    },
}

#[derive(Subcommand)]
enum WorkerCommand {
    /// Claim tasks and acknowledge them, until a signal stops the command.
    Start(worker::StartArgs),
}

#[derive(Subcommand)]
enum QueueCommand {
    /// Print the task counts of a queue.
    Inspect {
        /// Queue name.
        event: String,
    },
}

/// Parses the arguments of this process if they are a command of codeQ that this program's own commands do not include.
///
/// # Errors
/// The options are invalid, or request the help.
pub(crate) fn parse(args: &[OsString]) -> Option<Result<Cli, clap::Error>> {
    let args: Vec<&str> = args.iter().map(|arg| arg.to_str()).collect::<Option<_>>()?;
    let given = || Cli::try_parse_from(&args);
    match words(&args) {
        ["worker", "start"] | ["queue", "inspect"] | ["task", "result"] | ["init" | "auth", _] => Some(given()),
        ["task", "create"] if args.iter().any(|arg| *arg == "--event" || arg.starts_with("--event=")) => Some(given()),
        // Both programs have this command. codeQ's prints JSON.
        ["task", "get"] if are_in_use() => given().ok().map(Ok),
        _ => None,
    }
}

/// The first two arguments that are not options. An absent one is empty.
fn words<'a>(args: &[&'a str]) -> [&'a str; 2] {
    let mut words = [""; 2];
    let mut rest = args.iter().skip(1);
    let mut found = 0;
    while let Some(arg) = rest.next().filter(|_| found < words.len()) {
        if OPTIONS_WITH_VALUE.contains(arg) {
            rest.next();
        } else if !arg.starts_with('-') {
            words[found] = arg;
            found += 1;
        }
    }
    words
}

/// Runs a command. As in codeQ, the exit status of each failure is 1.
pub(crate) fn run(cli: &Cli) -> ExitCode {
    let done = match &cli.command {
        Command::Init(args) => init(&cli.global, args),
        Command::Auth(AuthCommand::Set) => set(&cli.global),
        Command::Auth(AuthCommand::Login(args)) => login::login(&cli.global, args),
        Command::Auth(AuthCommand::Show) => show(&cli.global),
        Command::Auth(AuthCommand::Clear(args)) => clear(&cli.global, args),
        Command::Task(TaskCommand::Create(args)) => create(&cli.global, args),
        Command::Task(TaskCommand::Get { id }) => read(&cli.global, &format!("tasks/{}", path_segment(id))),
        Command::Task(TaskCommand::Result { id }) => read(&cli.global, &format!("tasks/{}/result", path_segment(id))),
        Command::Worker(WorkerCommand::Start(args)) => worker::start(&cli.global, args),
        Command::Queue(QueueCommand::Inspect { event }) => inspect(&cli.global, event),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            output::note(&format!("[ERROR] {why:#}"));
            ExitCode::FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: codeQ's commands are recognized, wherever its options stand. Commands of this program are not.
    #[test]
    fn commands_of_codeq_are_recognized() {
        let is_one = |text: &str| {
            let args: Vec<OsString> = text.split(' ').map(OsString::from).collect();
            parse(&args).is_some()
        };
        for command in [
            "codeq worker start --events a --concurrency 5",
            "codeq --base-url http://a --admin worker start --events a",
            "codeq queue --profile p inspect a",
            "codeq task create --event a --payload {}",
            "codeq task create --payload {} --event=a",
            "codeq task result x",
            "codeq init --no-prompt",
            "codeq auth login --email a@b",
            "codeq auth",
        ] {
            assert!(is_one(command), "{command}");
        }
        for command in [
            "codeq worker run --queue start -- ./x",
            "codeq queue get inspect",
            "codeq task create a {}",
            "codeq task list",
            "codeq --endpoints a status",
            "codeq --help",
            "codeq",
        ] {
            assert!(!is_one(command), "{command}");
        }
    }

    #[test]
    fn the_definition_is_sound() {
        <Cli as clap::CommandFactory>::command().debug_assert();
    }
}
