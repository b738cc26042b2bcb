//! Finds and explains the usual mistakes in a command line.

use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Error};

/// The beginning of a command line, its error, and what the user should know.
const TIPS: [([&str; 2], ErrorKind, &str); 2] = [
    (
        ["queue", "create"],
        ErrorKind::InvalidSubcommand,
        "the first task creates its queue: codeq task create QUEUE '{}'",
    ),
    (["worker", "run"], ErrorKind::UnknownArgument, "a program follows after --: codeq worker run QUEUE -- PROGRAM"),
];

/// Parses a command line, whose first word is the program.
pub(crate) fn parse(mut definition: Command, args: &[OsString]) -> Result<ArgMatches, Error> {
    let matches = definition.try_get_matches_from_mut(args).map_err(|error| with_tip(error, args))?;
    refuse_empty(&mut definition, &matches)?;
    Ok(matches)
}

fn with_tip(mut error: Error, args: &[OsString]) -> Error {
    let tip = TIPS.iter().find(|(words, kind, _)| *kind == error.kind() && args.iter().skip(1).take(2).eq(words));
    if let Some((.., tip)) = tip.filter(|_| error.get(ContextKind::SuggestedArg).is_none()) {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

/// Refuses an empty argument that would select something else: a required one, which is a part of a URL, and the server
/// or the tenant of a command that deletes data.
fn refuse_empty(command: &mut Command, matches: &ArgMatches) -> Result<(), Error> {
    if let Some((name, below)) = matches.subcommand() {
        return refuse_empty(command.find_subcommand_mut(name).expect("the subcommand was parsed"), below);
    }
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
