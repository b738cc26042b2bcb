//! Finds and explains the usual mistakes in a command line.

use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Error};

use crate::output;
use crate::remote::conflict;

/// The last words of the commands that delete or cancel something.
const DESTRUCTIVE: [&str; 11] =
    ["cancel", "cancel-many", "cleanup", "delete", "leave", "purge", "remove", "replace", "restore", "revoke", "skip"];

/// The beginning of a command line, its error, and what the user should know.
const TIPS: [(&[&str], ErrorKind, &str); 3] = [
    (
        &["start"],
        ErrorKind::InvalidSubcommand,
        "codeq dev starts a server for a first try, and codeq serve one for production",
    ),
    (
        &["queue", "create"],
        ErrorKind::InvalidSubcommand,
        "the first task creates its queue: codeq task create QUEUE '{}'",
    ),
    (&["worker", "run"], ErrorKind::UnknownArgument, "a program follows after --: codeq worker run QUEUE -- PROGRAM"),
];

/// Parses a command line, whose first word is the program.
pub(crate) fn parse(mut definition: Command, args: &[OsString]) -> Result<ArgMatches, Error> {
    let matches = definition.try_get_matches_from_mut(args).map_err(|error| with_tip(error, args))?;
    let (mut command, mut own) = (&mut definition, &matches);
    while let Some((name, below)) = own.subcommand() {
        (command, own) = (command.find_subcommand_mut(name).expect("the subcommand was parsed"), below);
    }
    refuse_empty(command, own)?;
    check_profile(command, own)?;
    warn_of_dashboard(own);
    Ok(matches)
}

fn with_tip(mut error: Error, args: &[OsString]) -> Error {
    let tip =
        TIPS.iter().find(|(words, kind, _)| *kind == error.kind() && args.iter().skip(1).take(words.len()).eq(*words));
    if let Some((.., tip)) = tip.filter(|_| error.get(ContextKind::SuggestedArg).is_none()) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Returns whether the command line itself has an argument, which the command need not know.
fn is_typed(matches: &ArgMatches, id: &str) -> bool {
    matches.ids().any(|known| known == id) && matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// Stops a command that would delete or cancel at another server than that of its `--profile`, and warns any other.
/// A profile from `CODEQ_PROFILE` causes only a warning, and only about servers: both variables are defaults.
fn check_profile(command: &mut Command, matches: &ArgMatches) -> Result<(), Error> {
    let Ok(Some(name)) = matches.try_get_one::<String>("profile") else { return Ok(()) };
    let is_flag = is_typed(matches, "profile");
    let of_servers = conflict::of_servers(name).filter(|_| !is_typed(matches, "endpoints"));
    let is_destructive = DESTRUCTIVE.contains(&command.get_name()) && !is_typed(matches, "dry_run");
    if let Some(conflict) = of_servers.as_ref().filter(|_| is_flag && is_destructive) {
        return Err(command.error(ErrorKind::ArgumentConflict, format!("{conflict}, or choose with --endpoints")));
    }
    let of_tokens = conflict::of_tokens(name).filter(|_| is_flag && !is_typed(matches, "token_file"));
    of_servers.iter().chain(&of_tokens).for_each(|conflict| output::note(&format!("warning: {conflict}")));
    Ok(())
}

fn warn_of_dashboard(matches: &ArgMatches) {
    for url in matches.try_get_many::<String>("endpoints").ok().flatten().into_iter().flatten() {
        let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
        if let Some((server, _)) = format!("{rest}/").split_once("/ui/").filter(|_| !url.starts_with("unix:")) {
            output::note(&format!("warning: {url} looks like a page of the dashboard; the server is {scheme}{server}"));
        }
    }
}

/// Refuses an empty argument that would select something else: a required one, which is a part of a URL, and the server
/// or the tenant of a command that deletes data.
fn refuse_empty(command: &mut Command, matches: &ArgMatches) -> Result<(), Error> {
    let typed = || {
        command
            .get_arguments()
            .filter(|arg| matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine))
    };
    let deletes = typed().any(|arg| arg.get_long() == Some("yes"));
    let selects = |arg: &&Arg| {
        arg.get_long().map_or(arg.is_required_set(), |flag| deletes && ["endpoints", "tenant"].contains(&flag))
    };
    let empty = typed()
        .filter(selects)
        .find(|arg| matches.get_raw(arg.get_id().as_str()).into_iter().flatten().all(OsStr::is_empty));
    match empty.map(|arg| format!("{arg} is empty; if it is a variable, check that it is set")) {
        Some(text) => Err(command.error(ErrorKind::InvalidValue, text)),
        None => Ok(()),
    }
}
