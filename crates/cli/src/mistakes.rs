//! Finds and explains the usual mistakes in a command line.

use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{ArgMatches, Command, Error};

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

/// Refuses a required argument that is empty. As a part of a URL, it would select another route.
fn refuse_empty(command: &mut Command, matches: &ArgMatches) -> Result<(), Error> {
    if let Some((name, below)) = matches.subcommand() {
        return refuse_empty(command.find_subcommand_mut(name).expect("the subcommand was parsed"), below);
    }
    let is_empty = |id: &str| matches.get_raw(id).is_some_and(|mut values| values.all(OsStr::is_empty));
    let empty = command.get_positionals().find(|arg| arg.is_required_set() && is_empty(arg.get_id().as_str()));
    match empty.map(|arg| format!("{arg} is empty; if it is a variable, check that it is set")) {
        Some(text) => Err(command.error(ErrorKind::InvalidValue, text)),
        None => Ok(()),
    }
}
