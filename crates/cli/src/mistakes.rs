//! Finds and explains the usual mistakes in a command line.

use std::ffi::{OsStr, OsString};

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Command, Error};

use crate::output;
use crate::remote::endpoint::{SERVER_VARIABLES, TOKEN_VARIABLES};
use crate::remote::tokens::variable;

/// The beginning of a command line, its error, and what the user should know.
const TIPS: [(&[&str], ErrorKind, &str); 5] = [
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
    (&["topic"], ErrorKind::InvalidSubcommand, "codeq queue policy manages the policies of queues"),
    (&["queue", "stats"], ErrorKind::InvalidSubcommand, "codeq queue get shows the counts of a queue"),
    (&["worker", "run"], ErrorKind::UnknownArgument, "a program follows after --: codeq worker run QUEUE -- PROGRAM"),
];

/// Flags that users guess from the fields of the API, which call a label of dead letters a topic.
const LABEL_FLAGS: [&str; 2] = ["--topic", "--dead-letter-topic"];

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
    if error.get(ContextKind::InvalidArg).is_some_and(|flag| LABEL_FLAGS.contains(&flag.to_string().as_str())) {
        error.remove(ContextKind::Suggested);
        error.insert(ContextKind::SuggestedArg, ContextValue::String("--dead-letter-label".into()));
    }
    if error.get(ContextKind::InvalidArg).is_some_and(|flag| flag.to_string() == "--counts-from-start") {
        let tip = "an interval always counts from --start-at; to count from 1970, start at a multiple of the interval";
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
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

/// Refuses `CODEQ_PROFILE` beside a variable for the servers or the token, because either can be the intended one.
fn check_profile(command: &mut Command, matches: &ArgMatches) -> Result<(), Error> {
    let Ok(Some(name)) = matches.try_get_one::<String>("profile") else { return Ok(()) };
    let subjects = [("endpoints", &SERVER_VARIABLES[..]), ("token_file", &TOKEN_VARIABLES[..])];
    let mut rivals = subjects.into_iter().filter(|(flag, _)| !is_typed(matches, flag)).flat_map(|(_, names)| names);
    match rivals.find(|rival| variable(rival).is_some()) {
        Some(rival) if !name.is_empty() && !is_typed(matches, "profile") => {
            let text = format!("both CODEQ_PROFILE and {rival} are set; unset one, or choose with --profile {name}");
            Err(command.error(ErrorKind::ArgumentConflict, text))
        }
        _ => Ok(()),
    }
}

fn warn_of_dashboard(matches: &ArgMatches) {
    let Ok(typed) = matches.try_get_many::<String>("endpoints") else { return };
    let urls = typed.map(|urls| Vec::from_iter(urls.cloned()).join(",")).or_else(|| variable("CODEQ_ENDPOINTS"));
    for url in urls.unwrap_or_default().split(',') {
        let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
        if let Some((server, _)) = format!("{rest}/").split_once("/ui/").filter(|_| !url.starts_with("unix:")) {
            output::note(&format!("warning: {url} looks like a page of the dashboard; the server is {scheme}{server}"));
        }
    }
}

/// Refuses an empty argument that would select something else: a required one, which is a part of a URL, a profile,
/// and the server or the tenant of a command that deletes data.
fn refuse_empty(command: &mut Command, matches: &ArgMatches) -> Result<(), Error> {
    let typed = || {
        command
            .get_arguments()
            .filter(|arg| matches.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine))
    };
    let deletes = typed().any(|arg| arg.get_long() == Some("yes"));
    let selects = |arg: &&Arg| {
        let is_source = |flag| flag == "profile" || (deletes && ["endpoints", "tenant"].contains(&flag));
        arg.get_long().map_or(arg.is_required_set(), is_source)
    };
    let empty = typed()
        .filter(selects)
        .find(|arg| matches.get_raw(arg.get_id().as_str()).into_iter().flatten().all(OsStr::is_empty));
    match empty.map(|arg| format!("{arg} is empty; if it is a variable, check that it is set")) {
        Some(text) => Err(command.error(ErrorKind::InvalidValue, text)),
        None => Ok(()),
    }
}
